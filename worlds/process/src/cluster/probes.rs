//! The commands that report the state of a node: `ready`, `leader` and `holds`.
//!
//! Each is a program, or `@client`: a request to a client process that is kept for the node. That process is separate
//! from the workload's clients, and nothing that it does is part of the history.

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;
use std::sync::{Arc, Mutex, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use serde_json::Value;
use tribunal_history::NodeId;
use tribunal_maelstrom::{Body, ErrorCode};

use super::shared::Shared;
use crate::messages::{KnownLeader, MessageClient, Troubles};
use crate::system::file::SystemFile;

/// What `leader` may print on the node that leads, in place of a name.
const IS_LEADER: [&str; 5] = ["true", "t", "leader", "primary", "master"];

/// A request of the client protocol that is not part of a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Request {
    Ready,
    Leader,
    Holds,
    Setup,
}

impl Request {
    fn name(self) -> &'static str {
        match self {
            Self::Ready => "ready",
            Self::Leader => "leader",
            Self::Holds => "holds",
            Self::Setup => "setup",
        }
    }
}

/// The state that the probes of a cluster share.
#[derive(Debug, Default)]
pub(super) struct Probes {
    clients: Mutex<BTreeMap<NodeId, Arc<tokio::sync::Mutex<MessageClient>>>>,
    /// Set once all nodes have been ready. Until then, only the start polls them.
    pub(super) has_started: OnceLock<()>,
    /// The leader of the last poll.
    pub(super) leader: KnownLeader,
    /// The first failure that waiting cannot fix, such as a missing program, with the name of the node's log for it.
    pub(super) fatal: OnceLock<(NodeId, String, &'static str)>,
}

impl Shared {
    /// Runs a probe on a node, and returns its output. The error is human-readable.
    pub(super) async fn query(&self, file: &SystemFile, request: Request, node: NodeId) -> Result<String, String> {
        let (role, timeouts) = (self.details.roles.of(node), &self.details.timeouts);
        let (command, within) = match request {
            Request::Ready => {
                let common = file.ready.as_ref().filter(|_| role.serves_clients);
                (role.ready.as_ref().or(common), timeouts.probe)
            }
            Request::Leader => (file.leader.as_ref(), timeouts.leader),
            Request::Holds => (file.holds.as_ref(), timeouts.holds),
            Request::Setup => (None, timeouts.start),
        };
        match command {
            None => self.accepts_connections(file, node).await.map(|()| String::new()),
            Some(command) if command.is_client() => self.ask_client(node, request, within).await,
            Some(command) => {
                self.run_probe(file, command, node, within, request == Request::Holds)
                    .await
            }
        }
    }

    /// Sends a request to the client that is kept for a node. Returns the response as a program would print it.
    pub(super) async fn ask_client(&self, node: NodeId, request: Request, within: Duration) -> Result<String, String> {
        let deadline = Instant::now() + within;
        let client = {
            let mut clients = self.probes.clients.lock().unwrap_or_else(PoisonError::into_inner);
            if let Entry::Vacant(entry) = clients.entry(node) {
                let client = self.pinned_client(node, 0, Troubles::default());
                entry.insert(Arc::new(client.ok_or("the system has no client")?.into()));
            }
            Arc::clone(&clients[&node])
        };
        let client = tokio::time::timeout(within, client.lock()).await;
        let mut client = client.map_err(|_| "the client is busy with another request")?;
        let name = request.name();
        let fatal = |reason: String| {
            let _ = self.probes.fatal.set((node, reason.clone(), "clients.log"));
            reason
        };
        let response = match client.request(Body::of_type(name), deadline).await {
            Ok(response) => response,
            Err(reason) if client.has_crashed() => return Err(fatal(format!("`{name}`: {reason}"))),
            Err(reason) => return Err(reason),
        };
        match response.as_error() {
            Some((ErrorCode::NOT_SUPPORTED, _)) => Err(fatal(format!(
                "the client does not support the request `{name}`; implement it, or replace @client by a command"
            ))),
            Some((code, text)) => Err(format!("the client returned error {code}: {text}")),
            None => Ok(match request {
                Request::Leader => response.get("leader").map(text_of).unwrap_or_default(),
                Request::Holds => {
                    let items = response.get("value").and_then(Value::as_array);
                    let items = items.ok_or("the response to `holds` has no list in its field `value`")?;
                    items.iter().map(text_of).collect::<Vec<_>>().join("\n")
                }
                Request::Ready | Request::Setup => String::new(),
            }),
        }
    }

    /// Returns the node that the output of `leader` on `asked` names, by its name or by one of its addresses.
    pub(super) fn named_leader(&self, file: &SystemFile, asked: NodeId, output: &str) -> Option<NodeId> {
        let word = output.split_whitespace().next()?;
        if IS_LEADER.contains(&word.to_ascii_lowercase().as_str()) {
            return Some(asked);
        }
        let nodes: Vec<_> = self
            .hosts()
            .into_iter()
            .map(|node| (node, self.own_values(file, node)))
            .collect();
        let only = |text: &str, names: &[&str]| {
            let mut found = nodes
                .iter()
                .filter(|(_, values)| names.iter().any(|name| values.get(name) == Some(text)));
            found.next().filter(|_| found.next().is_none()).map(|(node, _)| *node)
        };
        let host = word.rsplit_once(':').map_or(word, |(host, _)| host);
        only(word, &["client", "peer", "link"]).or_else(|| only(host, &["name", "host", "link_host"]))
    }
}

fn text_of(value: &Value) -> String {
    value.as_str().map_or_else(|| value.to_string(), str::to_owned)
}
