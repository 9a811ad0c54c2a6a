//! A cluster whose nodes are the services of a Compose file.

use std::io;
use std::sync::Arc;

use tribunal_history::NodeId;

use super::ClusterConfig;
use super::shared::Shared;
use super::wiring::Wiring;
use crate::addresses::Addresses;
use crate::compose::Project;
use crate::error::WorldError;
use crate::network::{PrivateNetwork, forward};

/// Returns the Compose project of a cluster, if its system has one. No container is started yet.
pub(super) fn project(config: &ClusterConfig) -> Result<Option<Arc<Project>>, WorldError> {
    let (Some(file), Some(settings)) = (config.system.file(), config.system.details()?.compose) else {
        return Ok(None);
    };
    let nodes = config.nodes.saturating_add(config.spares);
    Project::prepare(file, &settings, nodes, &config.trampoline, &config.run_dir).map(|project| Some(Arc::new(project)))
}

impl Wiring {
    /// Creates the switch and the host of the clients. Each container is attached when it has started.
    pub(super) fn of_containers(
        config: &ClusterConfig,
        project: &Project,
        nodes: &[NodeId],
    ) -> Result<Self, WorldError> {
        let addresses = Addresses::claim_with_ports(config.nodes, config.base_port)?;
        let directory = config.run_dir.join("network");
        let network = PrivateNetwork::between_containers(&config.trampoline, &directory, project, config.seed);
        let network = Arc::new(network.map_err(|error| WorldError::Links(io::Error::other(error)))?);
        let clients = nodes.iter().map(|node| network.client_address(*node)).collect();
        Ok(Self {
            forwarders: forward(&network, &addresses, nodes).map_err(WorldError::Links)?,
            addresses: addresses.in_containers(clients),
            links: None,
            network: Some(network),
        })
    }
}

impl Shared {
    /// Starts the services of the Compose file, if the system has one. The nodes then take their containers over.
    pub(super) async fn start_containers(&self) -> Result<(), WorldError> {
        let Some(project) = self.project.clone() else {
            return Ok(());
        };
        let within = self.details.timeouts.build;
        let started = self
            .harness
            .spawn_blocking("the start of the containers", move || project.up(within))
            .await;
        started.unwrap_or(Err(WorldError::Closed))
    }
}
