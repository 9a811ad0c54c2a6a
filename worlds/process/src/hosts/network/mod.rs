//! The network between the nodes of a cluster.

mod cuts;
mod dialer;
mod placement;
mod ports;
mod private;
pub(crate) mod unix_sockets;
mod wiring;

use std::path::Path;

use tribunal_history::FaultKind;
pub use tribunal_switch::{Capture, Message, Payloads, SetupError, Step};

pub(crate) use self::cuts::ClientPartitions;
pub(crate) use self::dialer::Dialer;
pub(crate) use self::ports::{NodePorts, PortGuard, SharedNetwork};
pub use self::private::try_private_network;
pub(crate) use self::private::{NetworkHost, PrivateNetwork, RoutedAddresses, RuleGuard};
pub(crate) use self::wiring::{LinkLayer, NetworkWiring};
pub use crate::system::network_mode::NetworkMode;

/// The faults that the private network adds for every system.
pub const PRIVATE_FAULTS: [FaultKind; 3] = [FaultKind::LinkDuplicate, FaultKind::LinkReorder, FaultKind::CutClients];

impl NetworkMode {
    /// Returns the mode that a cluster gets on this machine, which is never [`NetworkMode::Auto`].
    ///
    /// # Errors
    /// Returns an error if the private network is required and this machine does not allow it.
    pub fn resolve(self, helper: &Path) -> Result<Self, SetupError> {
        match self {
            Self::Proxy => Ok(self),
            Self::Private => try_private_network(helper).map(|()| self),
            Self::Auto => Self::Private.resolve(helper).or(Ok(Self::Proxy)),
        }
    }
}
