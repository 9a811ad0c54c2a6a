//! Reads a Compose project for `tribunal init`, with as much help from Compose and an engine as this machine offers.

use std::cell::OnceCell;
use std::ffi::OsString;
use std::path::{Path, PathBuf};

use serde_json::Value;

use super::engine::Engine;
use super::error::ComposeError;
use crate::system::file::compose::EngineKind;
use crate::system::file::declared::{ComposeFileError, project_files, project_services};

/// The services that `docker compose up` would start.
#[derive(Debug)]
#[non_exhaustive]
pub struct ResolvedProject {
    /// Their names and settings, in the order of the files.
    pub services: Vec<(String, Value)>,
    /// The reason why `compose config` was not used. The settings are then as the files have them.
    pub unresolved: Option<String>,
    helper: PathBuf,
    engine: OnceCell<Option<Engine>>,
}

impl ResolvedProject {
    /// Reads the project of a Compose file.
    ///
    /// # Errors
    /// Returns an error if the file cannot be read, is not YAML, or has no active service.
    pub fn read(path: &Path, helper: &Path) -> Result<Self, String> {
        let declared = project_services(path).map_err(|error| error.to_string())?;
        let config = read_compose_config(path, helper);
        let services = declared.into_iter().filter_map(|service| match &config {
            Ok(config) => Some((service.name.clone(), config["services"].get(&service.name)?.clone())),
            Err(_) => service
                .profile
                .is_none()
                .then(|| (service.name, service.settings.into())),
        });
        let services: Vec<_> = services.collect();
        if services.is_empty() {
            return Err(ComposeFileError::NoServices(path.to_owned()).to_string());
        }
        Ok(Self {
            services,
            unresolved: config.err().map(|error| error.to_string()),
            helper: helper.to_owned(),
            engine: OnceCell::new(),
        })
    }

    /// Returns the TCP ports that an image exposes, if an engine has the image. It pulls nothing.
    pub fn exposed_ports(&self, image: &str) -> Vec<u16> {
        let engine = self.engine.get_or_init(|| Engine::find(None, &self.helper).ok());
        let format = "{{range $port, $_ := .Config.ExposedPorts}}{{$port}} {{end}}";
        let listed = engine
            .iter()
            .flat_map(|engine| engine.run(&["image", "inspect", "--format", format, "--", image]));
        let listed: String = listed.collect();
        let mut ports: Vec<u16> = listed
            .split(' ')
            .filter_map(|port| port.strip_suffix("/tcp")?.parse().ok())
            .collect();
        ports.sort_unstable();
        ports
    }
}

/// Returns the output of `compose config`, which needs no running engine.
fn read_compose_config(path: &Path, helper: &Path) -> Result<Value, ComposeError> {
    let files = project_files(path).into_iter();
    let options: Vec<OsString> = files.flat_map(|file| ["--file".into(), file.into()]).collect();
    Engine::new(EngineKind::Docker, helper).project_config(&options)
}
