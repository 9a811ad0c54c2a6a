//! Reads the services that a Compose project declares, without running Compose.
//!
//! A system file is checked on machines without an engine, and the number of nodes must be known by then. A run later
//! uses the output of `compose config`, which has the final word.

use std::io::{self, Read as _};
use std::path::{Path, PathBuf};

use serde_json::{Map, Value};

/// Maximum size of a Compose file.
const FILE_BYTES_MAX: u64 = 1 << 20;

/// Maximum number of files in a project, which also ends a cycle of includes.
const FILES_MAX: usize = 100;

/// The files for which `docker compose` looks for an override file, and the names that it tries for that.
const DEFAULT_FILES: [&str; 4] = [
    "compose.yaml",
    "compose.yml",
    "docker-compose.yml",
    "docker-compose.yaml",
];
const OVERRIDE_FILES: [&str; 4] = [
    "compose.override.yml",
    "compose.override.yaml",
    "docker-compose.override.yml",
    "docker-compose.override.yaml",
];

/// A Compose file that cannot be used.
#[derive(Debug, thiserror::Error)]
pub(crate) enum ComposeFileError {
    #[error("cannot read {}: {}", .0.display(), .1)]
    Unreadable(PathBuf, io::Error),
    #[error("{} is larger than 1 MiB", .0.display())]
    TooLarge(PathBuf),
    #[error("{}: {}", .0.display(), .1)]
    InvalidYaml(PathBuf, String),
    #[error("{}: expected a Compose file with at least one entry under `services`", .0.display())]
    NoServices(PathBuf),
    #[error("{} includes more than {FILES_MAX} files; do they include each other?", .0.display())]
    TooManyFiles(PathBuf),
}

/// A service, with the settings of all files that mention it.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct DeclaredService {
    pub(crate) name: String,
    pub(super) image: Option<String>,
    /// The first port inside the container that `expose` or `ports` names.
    pub(super) port: Option<u16>,
    /// A profile that enables the service, if it needs one.
    pub(crate) profile: Option<String>,
    /// The value of `deploy.replicas` or `scale`, which may be a variable.
    pub(super) replicas: Option<Value>,
    /// True if the project's first file declares it.
    pub(super) is_in_main_file: bool,
    /// Each setting as the last file that has it writes it.
    pub(crate) settings: Map<String, Value>,
}

/// Returns the files that `docker compose up` would merge: this one, and its override file if it has one.
pub(crate) fn project_files(path: &Path) -> Vec<PathBuf> {
    let is_default = DEFAULT_FILES.iter().any(|name| path.ends_with(name));
    let overrides = OVERRIDE_FILES.iter().map(|name| path.with_file_name(name));
    let overrides = overrides.filter(|path| is_default && path.is_file()).take(1);
    [path.to_owned()].into_iter().chain(overrides).collect()
}

/// Returns the services of a project, with those of its override file and its includes, in the order of the files.
pub(crate) fn project_services(path: &Path) -> Result<Vec<DeclaredService>, ComposeFileError> {
    let mut files = project_files(path);
    let mut services = Vec::new();
    for index in 0..=FILES_MAX {
        let Some(file) = files.get(index).cloned() else {
            return Ok(services);
        };
        let document = read_compose_file(&file)?;
        merge_services(&mut services, &document, index == 0);
        for entry in one_or_many(&document["include"]) {
            let paths = one_or_many(entry.get("path").unwrap_or(entry)).iter();
            let paths = paths.filter_map(|path| Some(file.parent()?.join(path.as_str()?)));
            // Only Compose can resolve a URL or a variable.
            files.extend(paths.filter(|path| path.is_file()));
        }
    }
    Err(ComposeFileError::TooManyFiles(path.to_owned()))
}

/// Returns the services of one file.
pub(super) fn file_services(path: &Path) -> Result<Vec<DeclaredService>, ComposeFileError> {
    let mut services = Vec::new();
    merge_services(&mut services, &read_compose_file(path)?, true);
    Ok(services)
}

fn read_compose_file(path: &Path) -> Result<Value, ComposeFileError> {
    let mut text = String::new();
    let read = std::fs::File::open(path).and_then(|file| file.take(FILE_BYTES_MAX + 1).read_to_string(&mut text));
    if read.map_err(|error| ComposeFileError::Unreadable(path.to_owned(), error))? as u64 > FILE_BYTES_MAX {
        return Err(ComposeFileError::TooLarge(path.to_owned()));
    }
    serde_saphyr::from_str(&text).map_err(|error| {
        let first_line = error.to_string().lines().next().unwrap_or_default().to_owned();
        ComposeFileError::InvalidYaml(path.to_owned(), first_line)
    })
}

fn merge_services(services: &mut Vec<DeclaredService>, document: &Value, is_in_main_file: bool) {
    for (name, settings) in document["services"].as_object().into_iter().flatten() {
        let index = services.iter().position(|service| service.name == *name);
        let index = index.unwrap_or_else(|| {
            services.push(DeclaredService {
                name: name.clone(),
                is_in_main_file,
                ..DeclaredService::default()
            });
            services.len() - 1
        });
        let service = &mut services[index];
        let text = |value: &Value| value.as_str().map(str::to_owned);
        let ports = [&settings["expose"][0], &settings["ports"][0]];
        let replicas = [&settings["deploy"]["replicas"], &settings["scale"]];
        // A later file replaces single values, and appends to lists.
        service.image = text(&settings["image"]).or(service.image.take());
        service.replicas = replicas
            .into_iter()
            .find(|it| !it.is_null())
            .cloned()
            .or(service.replicas.take());
        service.port = service.port.or(ports.into_iter().find_map(container_port));
        service
            .settings
            .extend(settings.as_object().cloned().unwrap_or_default());
        service.profile = service.profile.take().or(text(&settings["profiles"][0]));
    }
}

fn one_or_many(value: &Value) -> &[Value] {
    value.as_array().map_or(std::slice::from_ref(value), Vec::as_slice)
}

/// Reads `6379`, `"7001:6379/tcp"` or `{target: 6379}`.
fn container_port(entry: &Value) -> Option<u16> {
    let entry = entry.get("target").unwrap_or(entry);
    let text = entry.as_str().map_or_else(|| entry.to_string(), str::to_owned);
    text.rsplit(':').next()?.split(['/', '-']).next()?.parse().ok()
}

#[cfg(test)]
mod tests {
    use std::fs;

    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    const FILE: &str = r#"
x-node: &node {image: db, expose: [7000]}
include: [{path: [more.yaml]}]
services:
  z: *node
  b: {<<: *node, command: run}
  c: {ports: ["127.0.0.1:7001:6379/tcp"]}
  d: {ports: [{target: 80, published: 8080}]}
  e:
"#;

    #[test]
    fn merges_compose_files_in_order_and_uses_container_ports() {
        let directory = tempfile::tempdir().expect("a directory");
        let write = |name, text| fs::write(directory.path().join(name), text).expect("written");
        write("compose.yaml", FILE);
        write("other.yaml", FILE);
        write(
            "compose.override.yaml",
            "services: {e: {expose: [1]}, z: {ports: !override [2]}, d: {ports: !reset []}}",
        );
        write("more.yaml", "services: {f: {expose: [3]}}");
        let ports = |name| {
            let services = project_services(&directory.path().join(name)).map_err(|error| error.to_string())?;
            let ports = services
                .iter()
                .map(|it| format!("{}={}", it.name, it.port.unwrap_or(0)));
            Ok::<_, String>(ports.collect::<Vec<_>>().join(" "))
        };
        assert_eq!(
            ports("compose.yaml").as_deref(),
            Ok("z=7000 b=7000 c=6379 d=80 e=1 f=3")
        );
        assert_eq!(ports("other.yaml").as_deref(), Ok("z=7000 b=7000 c=6379 d=80 e=0 f=3"));
        write("more.yaml", "include: [other.yaml]");
        assert!(ports("other.yaml").is_err_and(|error| error.contains("include each other")));
    }

    #[test]
    fn a_damaged_file_causes_no_panic() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        let mut rng = rand_chacha::ChaCha8Rng::seed_from_u64(1);
        for _ in 0..300 {
            let mut bytes = FILE.as_bytes().to_vec();
            bytes[rng.random_range(0..FILE.len())] = b"{}[]:*&-\" \n0"[rng.random_range(0..12)];
            fs::write(&file, bytes).expect("written");
            // Either result is fine.
            let _ = project_services(file.path());
        }
    }
}
