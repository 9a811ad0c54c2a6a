//! The containers of a Compose file as a kind of host.

use std::sync::Arc;

use tribunal_history::NodeId;

use super::{Compose, Container, Project};
use crate::hosts::host::{Deployment, Host, HostKind};
use crate::hosts::network::{NetworkWiring, PrivateNetwork};
use crate::support::addresses::Addresses;
use crate::support::error::WorldError;
use crate::system::System;
use crate::system::config::ClusterConfig;
use crate::system::network_mode::NetworkMode;

impl HostKind for Compose {
    /// Creates the switch and the host of the clients. Each container is attached when it has started.
    fn open(&self, config: &ClusterConfig, _: NetworkMode, nodes: &[NodeId]) -> Result<Deployment, WorldError> {
        let System::File(file) = &config.system else {
            return Err(WorldError::Closed);
        };
        let count = config.nodes.saturating_add(config.spares);
        let project = Arc::new(Project::prepare(
            file,
            self,
            count,
            &config.trampoline,
            &config.run_dir,
        )?);
        let addresses = Addresses::claim_with_ports(config.nodes, config.base_port)?;
        let directory = config.run_dir.join("network");
        let chosen = project.addresses().clone();
        let network = PrivateNetwork::start_routed(
            &config.trampoline,
            &directory,
            chosen,
            project.host_names(),
            config.seed,
        );
        let wiring = NetworkWiring::from_private_network(network, addresses, nodes)?;
        let open = |&node| Box::new(Container::new(Arc::clone(&project), node, wiring.links.dialer())) as Box<dyn Host>;
        let hosts = nodes.iter().map(open).collect();
        let timeout = file.timeouts.build;
        let dialer = wiring.links.dialer();
        Ok(Deployment {
            // The nodes then take their containers over.
            after_build: Box::new(move || project.up(timeout, &dialer)),
            ..Deployment::new(wiring, hosts)
        })
    }
}
