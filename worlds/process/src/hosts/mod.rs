//! The places where nodes run, and the network between them.
//!
//! `link/` has the proxies, and `network/` chooses between them and the private network. `links.rs` keeps the faults in
//! effect on either. `host/` is the interface to a place, which this machine, `ssh/` and `compose/` implement.
//!
//! On the private network, one thread of the crate `switch` forwards all packets. Tribunal's own etcd clients use
//! sockets in the node's network namespace, so their requests bypass the switch. Without the private network, each node
//! advertises the address of a TCP proxy, and `link/dialler.rs` identifies the sender.

pub mod compose;
pub(crate) mod host;
pub mod link;
pub(crate) mod links;
pub mod network;
pub mod ssh;

use tribunal_history::NodeId;

use self::host::{Deployment, HostKind, local};
use crate::support::error::WorldError;
use crate::system::config::ClusterConfig;
use crate::system::network_mode::NetworkMode;

/// Opens the hosts that the system file chooses. By default, the nodes run on this machine.
pub(crate) fn open_deployment(
    config: &ClusterConfig,
    mode: NetworkMode,
    nodes: &[NodeId],
) -> Result<Deployment, WorldError> {
    let kind: &dyn HostKind = match config.system.file() {
        Some(file) if let Some(ssh) = &file.ssh => ssh,
        Some(file) if let Some(compose) = &file.compose => compose,
        _ => &local::ThisMachine,
    };
    kind.open(config, mode, nodes)
}
