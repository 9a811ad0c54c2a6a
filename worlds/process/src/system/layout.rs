//! The nodes of a cluster, with their addresses and their files.

use std::fs::{self, DirBuilder};
use std::io;
use std::net::SocketAddr;
use std::os::unix::fs::DirBuilderExt as _;
use std::path::{Path, PathBuf};
use std::sync::Arc;

use tribunal_disk::{Control, Faults};
use tribunal_history::{Incarnation, NodeId};
use tribunal_world::operator::Membership;

use super::config::ClusterConfig;
use crate::support::addresses::Addresses;
use crate::support::error::WorldError;
use crate::system::System;
use crate::system::file::{Roles, Route, SystemFile, SystemFileError, Timeouts};

/// Start of the names of the files in a node's directory with the assertions of an Antithesis SDK.
pub const ASSERTIONS_PREFIX: &str = "assertions-";

/// The directory in a node's directory that holds the assertions of its processes while they run.
pub(crate) const ASSERTIONS_INBOX: &str = "assertions";

/// Normal settings of a disk, like those of many servers: on a faster disk a kill seldom interrupts a sync.
pub(crate) const HEALTHY: Faults = Faults {
    usual_sync_ms: (2, 20),
    sync_ms: None,
    sync_errors_percent: 0,
    write_errors_percent: 0,
    is_full: false,
    unreadable_sectors: 0,
};

/// The description of a cluster that all of its parts share. Only the membership changes.
#[derive(Debug)]
pub(crate) struct Layout {
    pub(crate) config: ClusterConfig,
    /// The role of each node.
    pub(crate) roles: Roles,
    /// The same for the version that nodes are upgraded to.
    pub(crate) upgraded_roles: Option<Roles>,
    pub(crate) addresses: Addresses,
    /// All nodes in order: the members and the spares.
    pub(crate) nodes: Vec<NodeId>,
    pub(crate) membership: Arc<Membership>,
}

impl Layout {
    pub(crate) fn system_file(&self) -> Option<&SystemFile> {
        self.config.system.file()
    }

    /// Returns the error for a built-in client that cannot use the nodes.
    pub(crate) fn client_error(&self, error: &tribunal_clients::ClientError) -> WorldError {
        SystemFileError::at(self.config.system.program(), "", 0, format!("[client]: {error}")).into()
    }

    /// Returns the system under test, or its other version.
    pub(crate) fn system(&self, is_upgraded: bool) -> &System {
        let other = self.config.upgrade_to.as_ref().filter(|_| is_upgraded);
        other.unwrap_or(&self.config.system)
    }

    /// Returns the system file of each version.
    pub(crate) fn system_files(&self) -> impl Iterator<Item = &SystemFile> {
        let other = self.config.upgrade_to.as_ref().and_then(System::file);
        self.system_file().into_iter().chain(other)
    }

    /// Returns the roles that one of those files gives the nodes.
    pub(crate) fn roles_of(&self, file: &SystemFile) -> &Roles {
        let is_first = self.system_file().is_some_and(|first| std::ptr::eq(first, file));
        self.upgraded_roles
            .as_ref()
            .filter(|_| !is_first)
            .unwrap_or(&self.roles)
    }

    /// Returns true if the system has a file, and that meets a condition.
    pub(crate) fn declares(&self, condition: impl FnOnce(&SystemFile) -> bool) -> bool {
        self.system_file().is_some_and(condition)
    }

    pub(crate) fn timeouts(&self) -> Timeouts {
        self.system_file().map(|file| file.timeouts).unwrap_or_default()
    }

    pub(crate) fn routes_to_leader(&self) -> bool {
        self.declares(|file| file.client.route == Route::Leader)
    }

    pub(crate) fn members(&self) -> Vec<NodeId> {
        self.membership.members().into_keys().collect()
    }

    /// Returns those of `nodes` to which clients connect.
    pub(crate) fn serving_nodes(&self, mut nodes: Vec<NodeId>) -> Vec<NodeId> {
        nodes.retain(|node| self.roles.serves_clients(*node));
        nodes
    }

    /// Returns the address that a node's peers use.
    pub(crate) fn advertised_address(&self, node: NodeId) -> SocketAddr {
        match self.config.bypass_links {
            true => self.addresses.peer(node),
            false => self.addresses.link(node),
        }
    }

    /// Returns the `HOST:PORT` at which a node listens for clients.
    pub(crate) fn client_address(&self, node: NodeId) -> String {
        let endpoint = self.system_file().and_then(|file| file.endpoint(node));
        endpoint.map_or_else(|| self.addresses.client(node).to_string(), str::to_owned)
    }

    pub(crate) fn directory(&self, node: NodeId) -> PathBuf {
        node_directory(&self.config.run_dir, node)
    }

    pub(crate) fn data_dir(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("data")
    }

    pub(crate) fn log_path(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("log")
    }

    pub(crate) fn command_log(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("commands.log")
    }

    pub(crate) fn client_log(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("clients.log")
    }

    /// Returns the directory with the copies and the originals of a node's damaged files.
    pub(crate) fn backup_dir(&self, node: NodeId) -> PathBuf {
        self.directory(node).join("set-aside")
    }

    pub(crate) fn evidence_path(&self, node: NodeId, incarnation: Incarnation) -> PathBuf {
        let name = format!("{node}-{incarnation}.bin");
        self.config.run_dir.join("evidence").join(name)
    }

    /// Returns the control files of a node's volatile disk.
    pub(crate) fn disk_control(&self, node: NodeId) -> Control {
        disk_control(&self.config.run_dir, node)
    }

    pub(crate) fn make_directories(&self, node: NodeId) -> Result<(), WorldError> {
        make_directory(&self.directory(node))?;
        if self.config.own_disks {
            let control = self.disk_control(node);
            make_directory(control.folder())?;
            control
                .set(&HEALTHY)
                .and_then(|()| control.set_seed(self.config.seed.wrapping_add(node.0.into())))
                .map_err(WorldError::file_error_mapper("write to", control.folder()))?;
        }
        // etcd warns about data that others may read.
        let data = self.data_dir(node);
        let created = DirBuilder::new().recursive(true).mode(0o700).create(&data);
        created.map_err(WorldError::file_error_mapper("make", data))
    }

    /// Removes the data of all nodes, unless it is to be kept.
    pub(crate) fn remove_data(&self) -> Result<(), WorldError> {
        let nodes = self.nodes.iter().filter(|_| !self.config.keep_data);
        let mut directories = nodes.flat_map(|node| [self.data_dir(*node), self.backup_dir(*node)]);
        directories.try_for_each(|directory| remove_directory(&directory))
    }
}

/// Returns the directory of a node in a run directory.
pub(crate) fn node_directory(run_dir: &Path, node: NodeId) -> PathBuf {
    run_dir.join("nodes").join(node.to_string())
}

pub(crate) fn disk_control(run_dir: &Path, node: NodeId) -> Control {
    Control::new(node_directory(run_dir, node).join("disk"))
}

pub(crate) fn make_directory(path: &Path) -> Result<(), WorldError> {
    fs::create_dir_all(path).map_err(WorldError::file_error_mapper("make", path))
}

pub(crate) fn remove_directory(path: &Path) -> Result<(), WorldError> {
    match fs::remove_dir_all(path) {
        Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(()),
        removed => removed.map_err(WorldError::file_error_mapper("remove", path)),
    }
}
