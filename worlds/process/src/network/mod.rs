//! The network between the nodes of a cluster.

mod dialer;
mod placement;
mod ports;
mod private;
pub(crate) mod unix_sockets;
mod wiring;

use std::fmt;
use std::path::Path;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::Deserialize;
use tribunal_history::FaultKind;
pub use tribunal_switch::{SetupError, Step};

pub(crate) use self::dialer::{Dialer, accept};
pub(crate) use self::ports::{NodePorts, PortGuard};
pub use self::private::try_private_network;
pub(crate) use self::private::{NetworkHost, PrivateNetwork, RoutedAddresses, RuleGuard};
pub(crate) use self::wiring::{LinkLayer, NetworkWiring};
use crate::system::System;

/// The faults that the private network adds for every system.
pub const PRIVATE_FAULTS: [FaultKind; 3] = [FaultKind::LinkDuplicate, FaultKind::LinkReorder, FaultKind::CutClients];

/// How the nodes of a cluster are connected.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Deserialize, JsonSchema)]
#[serde(rename_all = "lowercase")]
#[non_exhaustive]
pub enum NetworkMode {
    /// Each node has its own network namespace, and all traffic passes a packet switch.
    Private,
    /// The private network if this machine allows it, and otherwise proxies.
    Auto,
    /// Nodes listen on loopback addresses and reach each other through TCP proxies.
    #[default]
    Proxy,
}

impl NetworkMode {
    /// Returns the mode that a system asks for in its file, if any.
    pub fn of(system: &System) -> Option<Self> {
        let details = system.file()?.details().ok()?;
        details.network.or_else(|| details.hosts?.default_network())
    }

    /// Returns the name in flags and system files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Auto => "auto",
            Self::Proxy => "proxy",
        }
    }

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

impl fmt::Display for NetworkMode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.name())
    }
}

impl FromStr for NetworkMode {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        [Self::Private, Self::Auto, Self::Proxy]
            .into_iter()
            .find(|mode| mode.name() == text)
            .ok_or_else(|| {
                tribunal_history::names::UnknownName::new("network", text, ["private", "auto", "proxy"]).to_string()
            })
    }
}
