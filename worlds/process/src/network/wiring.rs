//! Connects the nodes of a cluster, with proxies or with the private network.

use std::io;
use std::net::IpAddr;
use std::sync::Arc;

use tokio::task::JoinSet;
use tribunal_history::NodeId;

use super::dialer::forward;
use super::{Dialer, NetworkMode, PrivateNetwork, SetupError};
use crate::addresses::Addresses;
use crate::cluster::ClusterConfig;
use crate::error::WorldError;
use crate::link::{LinkEnd, Links};

/// The addresses of a cluster's nodes, and the links between them.
#[derive(Debug)]
pub(crate) struct Wiring {
    pub(crate) addresses: Addresses,
    pub(crate) links: LinkLayer,
}

/// The mechanism that carries the traffic between nodes.
#[derive(Debug, Default)]
pub(crate) enum LinkLayer {
    /// The nodes reach each other directly, so their links cannot be impaired.
    #[default]
    Direct,
    Proxies(Links),
    Switch {
        network: Arc<PrivateNetwork>,
        /// The tasks that forward loopback addresses into the network.
        _forwarders: JoinSet<()>,
    },
}

impl Wiring {
    /// Connects nodes that run on this machine.
    pub(crate) fn new(config: &ClusterConfig, mode: NetworkMode, nodes: &[NodeId]) -> Result<Self, WorldError> {
        Self::across_machines(config, mode, nodes, || Ok(Vec::new()))
    }

    /// Like [`Wiring::new`]. Without the private network, the nodes use the addresses that `machines` returns.
    pub(crate) fn across_machines(
        config: &ClusterConfig,
        mode: NetworkMode,
        nodes: &[NodeId],
        machines: impl FnOnce() -> Result<Vec<IpAddr>, WorldError>,
    ) -> Result<Self, WorldError> {
        let addresses = Addresses::claim_with_ports(config.nodes.saturating_add(config.spares), config.base_port)?;
        let mode = match mode {
            _ if config.system.is_running() => NetworkMode::Proxy,
            NetworkMode::Auto => mode.resolve(&config.trampoline).map_err(setup_failed)?,
            mode => mode,
        };
        if mode != NetworkMode::Proxy {
            let network =
                PrivateNetwork::start(&config.trampoline, &config.run_dir.join("network"), nodes, config.seed);
            return Self::private(network, addresses, nodes);
        }
        let machines = machines()?;
        let is_direct = config.bypass_links || !machines.is_empty();
        let addresses = addresses.on_machines(machines);
        let links = match is_direct {
            true => LinkLayer::Direct,
            false => LinkLayer::Proxies(proxies(config, &addresses, nodes).map_err(WorldError::Links)?),
        };
        Ok(Self { addresses, links })
    }

    /// Connects nodes through a private network, if that could be started.
    pub(crate) fn private(
        network: Result<PrivateNetwork, SetupError>,
        addresses: Addresses,
        nodes: &[NodeId],
    ) -> Result<Self, WorldError> {
        let network = Arc::new(network.map_err(setup_failed)?);
        let _forwarders = forward(&network, &addresses, nodes).map_err(WorldError::Links)?;
        Ok(Self {
            addresses: addresses.on_private_network(nodes.iter().map(|node| network.client_address(*node)).collect()),
            links: LinkLayer::Switch { network, _forwarders },
        })
    }
}

impl LinkLayer {
    pub(crate) fn dialer(&self) -> Dialer {
        match self {
            Self::Switch { network, .. } => Dialer::new(Some(network)),
            Self::Direct | Self::Proxies(_) => Dialer::default(),
        }
    }

    pub(crate) fn proxies(&self) -> Option<&Links> {
        match self {
            Self::Proxies(proxies) => Some(proxies),
            Self::Direct | Self::Switch { .. } => None,
        }
    }
}

fn setup_failed(error: SetupError) -> WorldError {
    WorldError::Links(io::Error::other(error))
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
