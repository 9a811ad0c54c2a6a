//! The top-level keys of a system file. Each table has its own module, which checks it.

use std::collections::BTreeMap;
use std::path::Path;

use serde::Deserialize;
use serde::de::IgnoredAny;
use toml::Spanned;

use super::client::{ClientTable, workload_of};
use super::command::{Words, command};
use super::error::Mistake;
use super::faults::{self, FaultTable};
use super::node::{Disk, NodeTable, endpoints_of};
use super::{ClientKind, Details, Functions, Nodes, SystemFile};
use crate::NetworkMode;

/// A system file describes how to start a system, how to reach it, and what it guarantees.
#[derive(Deserialize)]
#[serde(deny_unknown_fields)]
pub(crate) struct Document {
    /// The name in reports. The default is the name of the file's directory.
    name: Option<Spanned<String>>,
    /// A command that builds the system, before each run.
    build: Option<Spanned<Words>>,

    /// The `HOST:PORT` of each node of a cluster that is already running, in place of `[node]`.
    endpoints: Option<Spanned<Vec<Spanned<String>>>>,
    /// The nodes that Tribunal starts.
    node: Option<Spanned<NodeTable>>,

    /// The network between the nodes: "private" gives each node its own host, "proxy" uses TCP proxies on loopback
    /// addresses, and "auto" is private where the machine allows it. Default: "proxy".
    network: Option<Spanned<NetworkMode>>,

    /// A command that exits 0 once a node is ready. Without it, a node is ready when its client port is open.
    ready: Option<Spanned<Words>>,
    /// A command that prints the leader, as one node sees it.
    leader: Option<Spanned<Words>>,
    /// A command that prints the data of one node, one element or key per line. The outputs are compared at the end.
    holds: Option<Spanned<Words>>,

    /// The client through which workloads reach the system.
    client: Option<ClientTable>,
    /// The consistency model that the system guarantees, by workload. The default is the workload's strongest model.
    #[serde(default)]
    guarantees: BTreeMap<Spanned<String>, Spanned<String>>,

    /// Faults that your own commands inject, by name.
    #[serde(default)]
    fault: BTreeMap<Spanned<String>, FaultTable>,

    // The runner reads these.
    #[serde(default, rename = "model")]
    _model: IgnoredAny,
    #[serde(default, rename = "workload")]
    _workload: IgnoredAny,
    #[serde(default, rename = "check")]
    _check: IgnoredAny,
    #[serde(default, rename = "logs")]
    _logs: IgnoredAny,
    #[serde(default, rename = "assertions")]
    _assertions: IgnoredAny,
    #[serde(default, rename = "nemesis")]
    _nemesis: IgnoredAny,
    #[serde(default, rename = "sequence")]
    _sequence: IgnoredAny,
}

impl Document {
    /// Checks every key, and how the keys fit together.
    pub(super) fn check(self, path: &Path, absolute: &Path) -> Result<(SystemFile, Details), Mistake> {
        let folder = absolute.parent().unwrap_or(Path::new("/")).to_owned();
        let has_volatile_disk = self.node.as_ref().and_then(|node| node.get_ref().disk) == Some(Disk::Volatile);
        let nodes = match (self.node, self.endpoints) {
            (Some(node), None) => Nodes::Started(node.into_inner().check()?),
            (None, Some(endpoints)) => Nodes::Running(endpoints_of(endpoints)?),
            (Some(node), Some(_)) => {
                let both = "nodes are started by a [node] or run already at `endpoints`: leave out one of the two";
                return Err((node.span(), both.to_owned()));
            }
            (None, None) => {
                let neither = "expected a table [node] with the `command` of a node, or `endpoints` that run already";
                return Err((0..0, neither.to_owned()));
            }
        };

        if let (Some(network), Nodes::Running(_)) = (&self.network, &nodes) {
            let message =
                "`network` applies to nodes that Tribunal starts; remove it, or replace `endpoints` with [node]";
            return Err((network.span(), message.to_owned()));
        }

        let name = match self.name {
            Some(name) if name.get_ref().trim().is_empty() => {
                return Err((name.span(), "the name is empty; enter one or remove the key".to_owned()));
            }
            Some(name) => name.into_inner(),
            None => folder.file_name().unwrap_or_default().to_string_lossy().into_owned(),
        };

        // A test that is written in Rust may bring its own client.
        let client = self.client.map(|client| client.check(&nodes)).transpose()?;
        let client = client.unwrap_or(ClientKind::Etcd(Functions::new()));
        let mut guarantees = BTreeMap::new();
        for (workload, model) in self.guarantees {
            guarantees.insert(workload_of(&workload)?, model.into_inner());
        }

        let faults = faults::check(self.fault)?;

        let details = Details {
            // The settings that `SystemFile` has no field for.
            has_volatile_disk,
            network: self.network.map(Spanned::into_inner),
        };
        let file = SystemFile {
            path: path.to_owned(),
            folder,
            name,
            build: self.build.map(command).transpose()?,
            nodes,
            ready: self.ready.map(command).transpose()?,
            leader: self.leader.map(command).transpose()?,
            holds: self.holds.map(command).transpose()?,
            client,
            guarantees,
            faults,
        };
        Ok((file, details))
    }
}
