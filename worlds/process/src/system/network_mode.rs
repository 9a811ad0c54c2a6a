//! The choice of the network between the nodes.

use std::fmt;
use std::str::FromStr;

use schemars::JsonSchema;
use serde::Deserialize;

use super::System;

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
        system.file()?.network
    }

    /// Returns the name in flags and system files.
    pub fn name(self) -> &'static str {
        match self {
            Self::Private => "private",
            Self::Auto => "auto",
            Self::Proxy => "proxy",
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
