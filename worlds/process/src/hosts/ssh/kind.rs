//! SSH hosts as a kind of host.

use std::io;

use tribunal_history::NodeId;

use super::{RemoteHost, SshError, SshFleet, map_concurrently};
use crate::hosts::host::{Deployment, Host, HostKind};
use crate::hosts::network::NetworkWiring;
use crate::support::error::WorldError;
use crate::system::config::ClusterConfig;
use crate::system::file::SshHosts;
use crate::system::layout::node_directory;
use crate::system::network_mode::NetworkMode;

impl HostKind for SshHosts {
    fn open(&self, config: &ClusterConfig, mode: NetworkMode, nodes: &[NodeId]) -> Result<Deployment, WorldError> {
        let fleet = SshFleet::of(&config.system)
            .map_err(to_world_error)?
            .ok_or(WorldError::Closed)?;
        let count = config.nodes.saturating_add(config.spares);
        let mode = fleet.fits(count).and(fleet.network(mode)).map_err(to_world_error)?;
        let wiring = NetworkWiring::across_machines(config, mode, nodes, || fleet.addresses().map_err(to_world_error))?;
        let network = wiring.links.dialer().network();
        let open = |&node: &NodeId| -> Result<Box<dyn Host>, SshError> {
            let directory = node_directory(&config.run_dir, node);
            Ok(Box::new(RemoteHost::open(
                &fleet,
                (node, nodes),
                &directory,
                network.as_ref(),
                config.own_disks,
            )?))
        };
        Ok(Deployment::new(
            wiring,
            map_concurrently(nodes, open).map_err(to_world_error)?,
        ))
    }
}

fn to_world_error(error: SshError) -> WorldError {
    WorldError::Spawn {
        program: "ssh".into(),
        source: io::Error::other(error),
    }
}
