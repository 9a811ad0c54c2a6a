//! Nodes that are the services of a Compose file, under Docker or Podman.
//!
//! A `Project` is a private copy of the file's application: it has its own name, network, volumes and mounts, and
//! everything in it carries a label that names this process. The engine starts, kills and pauses the containers. The
//! switch is attached from outside, with a TUN device in each container, so the images need nothing.

mod container;
mod engine;
mod janitor;
mod mounts;
mod rewrite;

use std::collections::BTreeMap;
use std::io::Write as _;
use std::net::Ipv4Addr;
use std::path::{Path, PathBuf};
use std::sync::{Mutex, OnceLock, PoisonError};
use std::time::Duration;

use serde_json::Value;
use tribunal_history::{FaultKind, NodeId};

pub(crate) use self::container::Container;
use self::engine::Engine;
pub use self::engine::EngineKind;
use self::janitor::{Janitor, Owner};
pub use self::janitor::{remove_leftovers, serve_janitor};
pub(crate) use self::mounts::MountMode;
use self::mounts::PrivateMounts;
use self::rewrite::Rewritten;
use crate::error::WorldError;
use crate::network::{Site, try_private_network};
pub use crate::system::file::compose::{Compose, Service, services};
use crate::system::file::{SystemFile, SystemFileError};

/// Returns what a fault would need that a container does not have; none if the fault is possible.
pub fn lacks(fault: FaultKind) -> Option<String> {
    let is_possible = ["partition", "link", "client"].contains(&fault.group())
        || [FaultKind::Kill, FaultKind::Pause, FaultKind::Restart].contains(&fault);
    (!is_possible).then(|| "nodes that Tribunal runs itself, with [node] instead of `compose`".to_owned())
}

/// The containers of one run. Closing or dropping it removes them, with their network and volumes.
#[derive(Debug)]
pub(crate) struct Project {
    engine: Engine,
    name: String,
    settings: Compose,
    /// The system file.
    file: PathBuf,
    rewritten: Rewritten,
    /// The id of each node's container, once they have started.
    containers: OnceLock<BTreeMap<NodeId, String>>,
    /// Dropped in this order, so that the containers are gone before their files.
    cleanup: Mutex<Option<(Janitor, PrivateMounts)>>,
}

impl Project {
    /// Checks the engine, the images and the Compose file, and chooses the addresses. It starts no container.
    pub(crate) fn prepare(
        file: &SystemFile,
        settings: &Compose,
        nodes: u16,
        helper: &Path,
        run_dir: &Path,
    ) -> Result<Self, WorldError> {
        let project = settings
            .require_count(nodes)
            .and_then(|()| Self::check(file.path.clone(), settings, helper, run_dir));
        project.map_err(|message| error_in(&file.path, settings, message))
    }

    fn check(file: PathBuf, settings: &Compose, helper: &Path, run_dir: &Path) -> Result<Self, String> {
        if !nix::unistd::geteuid().is_root() {
            return Err("attaching the switch to containers needs root; run this command with sudo".to_owned());
        }
        try_private_network(helper).map_err(|error| error.to_string())?;
        let engine = Engine::find(settings.engine, helper)?;
        janitor::remove_abandoned(&engine)?;
        let owner = Owner::current().map_err(|error| format!("cannot identify this process: {error}"))?;
        let name = owner.project();
        let config = engine.compose(&name, &settings.file, &["config", "--format", "json"], engine::TIMEOUT)?;
        let mut config: Value = serde_json::from_str(&config)
            .map_err(|error| format!("`compose config` printed invalid JSON ({error}); install Compose 2 or later"))?;
        let mounts = PrivateMounts::create(&mut config, &settings.mounts, &run_dir.join("mounts"));
        let mounts = mounts.map_err(|error| error.to_string())?;
        let rewritten = rewrite::rewrite(config, &settings.services, &owner.to_string(), rewrite::free_subnet()?)?;
        for image in &rewritten.native_images {
            engine.check_architecture(image)?;
        }
        Ok(Self {
            cleanup: Mutex::new(Some((Janitor::start(&engine, &owner)?, mounts))),
            engine,
            name,
            settings: settings.clone(),
            file,
            rewritten,
            containers: OnceLock::new(),
        })
    }

    /// Returns the address of each node and of the clients.
    pub(crate) fn addresses(&self) -> &BTreeMap<Site, Ipv4Addr> {
        &self.rewritten.addresses
    }

    /// Returns the names by which clients reach the nodes.
    pub(crate) fn names(&self) -> &[(Ipv4Addr, String)] {
        &self.rewritten.names
    }

    /// Returns the port at which the nodes serve clients.
    pub(crate) fn port(&self) -> u16 {
        self.settings.port
    }

    /// Builds or pulls the images as the Compose file says, and starts every service in the order of its dependencies.
    pub(crate) fn up(&self, within: Duration) -> Result<(), WorldError> {
        let containers = self.start_services(within);
        let containers = containers.map_err(|message| error_in(&self.file, &self.settings, message))?;
        self.containers.get_or_init(|| containers);
        Ok(())
    }

    fn start_services(&self, within: Duration) -> Result<BTreeMap<NodeId, String>, String> {
        // It may contain secrets from the environment, so it does not go into the run's directory.
        let file = tempfile::Builder::new().suffix(".json").tempfile();
        let file = file.and_then(|mut file| write!(file, "{}", self.rewritten.config).map(|()| file));
        let file = file.map_err(|error| format!("cannot write a temporary file: {error}"))?;
        self.engine
            .compose(&self.name, file.path(), &["up", "--detach", "--build"], within)?;

        let filter = format!("label=com.docker.compose.project={}", self.name);
        let ids = self.engine.run(&["ps", "-aq", "--no-trunc", "--filter", &filter])?;
        let format = r#"{{index .Config.Labels "com.docker.compose.service"}} {{.Id}}"#;
        let inspect = ["inspect", "--format", format].into_iter().chain(ids.lines());
        let listed = self.engine.run(&inspect.collect::<Vec<_>>())?;
        let ids: BTreeMap<&str, &str> = listed.lines().filter_map(|line| line.split_once(' ')).collect();
        let containers = (1..).map(NodeId).zip(&self.settings.services).map(|(node, service)| {
            let id = ids.get(service.as_str());
            let id = id.ok_or_else(|| format!("Compose created no container for the service {service:?}"))?;
            Ok((node, (*id).to_owned()))
        });
        containers.collect()
    }

    fn container(&self, node: NodeId) -> Option<&str> {
        self.containers.get()?.get(&node).map(String::as_str)
    }

    /// Interrupts the engine's commands, removes everything that was created, and waits for that.
    pub(crate) fn close(&self) {
        self.engine.close();
        drop(self.cleanup.lock().unwrap_or_else(PoisonError::into_inner).take());
    }
}

/// Returns an error at the key `compose` of the system file.
fn error_in(path: &Path, settings: &Compose, message: String) -> WorldError {
    let text = SystemFile::text(path);
    SystemFileError::at(path, &text.unwrap_or_default(), settings.offset, message).into()
}
