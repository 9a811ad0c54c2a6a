//! Checks that a system can do what a command needs, before anything is started.
//!
//! The errors describe the system and name no flag, because the need may come from the command itself: a crash test
//! has one node by default.

use super::System;
use super::file::{ClientKind, Nodes};

/// The reason why a system does not fit a command.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum FitError {
    /// The supporting roles leave no node for the one that serves clients.
    #[error("the system file has several roles ({0}), which need at least {1} nodes")]
    Roles(String, u16),
    /// The main role would have fewer nodes than its `min_count`.
    #[error("the system file needs at least {0} nodes (`min_count`)")]
    MinCount(u16),
    /// Each service of a Compose file is one node.
    #[error("the system file has {0} services as nodes")]
    Services(usize),
    /// Each endpoint is one node.
    #[error("the system file lists {0} endpoints")]
    Endpoints(usize),
    /// Each node needs an entry in `hosts`.
    #[error("each node needs an entry in `hosts`, which has {0}; a host may be listed more than once")]
    TooFewHosts(usize),
    /// An engine owns the disks of containers.
    #[error("its nodes are the containers of a Compose file; run the image with `image` in [node] instead")]
    InContainers,
    /// The nodes run on other machines.
    #[error("its nodes run on SSH hosts; remove `hosts` from the system file")]
    OnSshHosts,
    /// Tribunal does not start the nodes.
    #[error("its nodes are already running; replace `endpoints` with a [node] table")]
    AlreadyRunning,
    /// The system has a client of its own, or that of another API.
    #[error("its client does not use etcd's API; test it with `tribunal run` instead")]
    NoEtcdApi,
}

impl System {
    /// Returns the number of nodes that a cluster has unless the user chooses one.
    pub fn default_size(&self) -> u16 {
        self.file().and_then(|file| file.count()).unwrap_or(3)
    }

    /// Checks that a cluster can have this many nodes, counting those of all roles.
    pub fn require_size(&self, nodes: u16) -> Result<(), FitError> {
        let Some(file) = self.file() else { return Ok(()) };
        let count = usize::from(nodes);

        if let Nodes::Running(endpoints) = &file.nodes
            && endpoints.len() != count
        {
            return Err(FitError::Endpoints(endpoints.len()));
        }
        if let Some(compose) = file.compose.as_ref().filter(|compose| compose.services.len() != count) {
            return Err(FitError::Services(compose.services.len()));
        }
        if let Some(ssh) = file.ssh.as_ref().filter(|ssh| ssh.destinations.len() < count) {
            return Err(FitError::TooFewHosts(ssh.destinations.len()));
        }

        let needed = file.roles.min_total_nodes();
        let names: Vec<&str> = file.roles.iter().map(|(role, _)| role.name.as_str()).collect();
        match names.len() {
            _ if nodes >= needed => Ok(()),
            1 => Err(FitError::MinCount(needed)),
            _ => Err(FitError::Roles(names.join(", "), needed)),
        }
    }

    /// Checks that the nodes are processes that Tribunal starts on this machine.
    pub fn require_local_nodes(&self) -> Result<(), FitError> {
        let Some(file) = self.file() else { return Ok(()) };
        if file.compose.is_some() {
            return Err(FitError::InContainers);
        }
        if file.ssh.is_some() {
            return Err(FitError::OnSshHosts);
        }
        if self.is_running() {
            return Err(FitError::AlreadyRunning);
        }
        Ok(())
    }

    /// Checks that the nodes serve etcd's API.
    pub fn require_etcd_api(&self) -> Result<(), FitError> {
        match self.file().map(|file| &file.client.kind) {
            None | Some(ClientKind::Etcd(_)) => Ok(()),
            Some(_) => Err(FitError::NoEtcdApi),
        }
    }
}
