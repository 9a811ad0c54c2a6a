//! Connects the nodes of a cluster, with proxies or with the private network.

use std::io;
use std::sync::Arc;

use tokio::task::JoinSet;
use tribunal_history::NodeId;

use super::ClusterConfig;
use super::places::ssh_failed;
use super::shared::Shared;
use crate::addresses::Addresses;
use crate::children::Spawner;
use crate::error::WorldError;
use crate::link::{LinkEnd, Links};
use crate::network::{NetworkMode, PrivateNetwork, Site, forward};
use crate::ssh::Survey;

/// The addresses of the nodes, and either the proxies or the private network between them.
pub(super) struct Wiring {
    pub(super) addresses: Addresses,
    pub(super) links: Option<Links>,
    pub(super) network: Option<Arc<PrivateNetwork>>,
    pub(super) forwarders: JoinSet<()>,
}

impl Wiring {
    pub(super) fn new(config: &ClusterConfig, mode: NetworkMode, nodes: &[NodeId]) -> Result<Self, WorldError> {
        let count = config.nodes.saturating_add(config.spares);
        let addresses = Addresses::claim_with_ports(count, config.base_port)?;
        let failed = |error| WorldError::Links(io::Error::other(error));
        let survey = Survey::of(&config.system).map_err(ssh_failed)?;
        let mode = match &survey {
            Some(survey) => survey.fits(count).and(survey.network(mode)).map_err(ssh_failed)?,
            None => mode,
        };
        let mode = match mode {
            _ if config.system.is_running() => NetworkMode::Proxy,
            NetworkMode::Auto => mode.resolve(&config.trampoline).map_err(failed)?,
            mode => mode,
        };
        if mode == NetworkMode::Proxy {
            let machines = survey.map(|survey| survey.addresses()).transpose();
            let machines = machines.map_err(ssh_failed)?.unwrap_or_default();
            let has_proxies = !config.bypass_links && machines.is_empty();
            let addresses = addresses.on_machines(machines);
            let links = has_proxies.then(|| proxies(config, &addresses, nodes));
            return Ok(Self {
                links: links.transpose().map_err(WorldError::Links)?,
                addresses,
                network: None,
                forwarders: JoinSet::new(),
            });
        }
        let directory = config.run_dir.join("network");
        let network = PrivateNetwork::start(&config.trampoline, &directory, nodes, config.seed);
        let network = Arc::new(network.map_err(failed)?);
        Ok(Self {
            forwarders: forward(&network, &addresses, nodes).map_err(WorldError::Links)?,
            addresses: addresses.on_private_network(),
            links: None,
            network: Some(network),
        })
    }
}

fn proxies(config: &ClusterConfig, addresses: &Addresses, nodes: &[NodeId]) -> io::Result<Links> {
    let first = nodes.iter().map(|&node| LinkEnd {
        node,
        listen: addresses.link(node),
        forward: addresses.peer(node),
    });
    // Only systems that a file describes can use a second peer port.
    let described = nodes.iter().filter(|_| config.system.file().is_some());
    let second = described.map(|&node| LinkEnd {
        node,
        listen: addresses.second_link(node),
        forward: addresses.second_peer(node),
    });
    Links::new(&first.chain(second).collect::<Vec<_>>())
}

impl Shared {
    /// Returns the spawner of client processes, which have their own host on the private network.
    pub(super) fn client_spawner(&self) -> Arc<Spawner> {
        Arc::new(self.spawner.on_host(self.dialer.ticket(Site::Clients)))
    }

    /// Returns the number of bytes that a node has received from other nodes so far.
    pub(super) fn received_bytes(&self, node: NodeId) -> u64 {
        let state = self.lock();
        match (&state.network, &state.links) {
            (Some(network), _) => {
                let routes = state.nodes.keys().map(|from| (Site::Node(*from), Site::Node(node)));
                routes.map(|route| network.delivered_bytes(route)).sum()
            }
            (None, links) => links.as_ref().map_or(0, |links| links.received_bytes(node)),
        }
    }

    /// Returns true if the links between the nodes can be impaired.
    pub(super) fn has_links(&self) -> bool {
        let state = self.lock();
        state.links.is_some() || state.network.is_some()
    }
}
