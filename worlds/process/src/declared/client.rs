//! A declared client during a run: its connections, time limits and redirects.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, LazyLock, Mutex, OnceLock, PoisonError};
use std::time::{Duration, UNIX_EPOCH};
use std::{fmt, io};

use serde_json::Value;
use sha2::{Digest as _, Sha256};
use tokio::time::{Instant, timeout_at};
use tribunal_clients::net::{Stream, Tls};
use tribunal_clients::{ClientError, Dial};
use tribunal_history::NodeId;
use tribunal_maelstrom::{Body, ErrorCode, excerpt};
use tribunal_workload::Failure;

use super::ClientDeclaration;
use super::function::{DeclaredFunction, OutputKind, RuleKind, unquote_value};
use super::request::Request;
use super::rule::json_to_text;
use super::template::{Arguments, Escaping, NODE_PLACEHOLDERS};
use super::wire::{Connection, Response, WireError};
use crate::system::template::Values;

/// Maximum number of exchanges that are kept for `tribunal doctor`.
const TRANSCRIPT_MAX: usize = 1_000;

/// A node that serves clients.
pub(crate) struct NodeEndpoint {
    placeholders: Arguments,
    dial: Dial,
}

impl NodeEndpoint {
    pub(crate) fn new(values: &Values, dial: Dial) -> Self {
        let placeholders = NODE_PLACEHOLDERS.map(|name| (name, unquote_value(values.get(name).into())));
        Self {
            placeholders: placeholders.into(),
            dial,
        }
    }
}

/// Finds a node by one of the names and addresses that Tribunal has given it.
type FindNode = Box<dyn Fn(&str) -> Option<NodeId> + Send + Sync>;

/// What the declared clients of a cluster share.
pub(crate) struct DeclaredCluster {
    declaration: Arc<ClientDeclaration>,
    nodes: BTreeMap<NodeId, NodeEndpoint>,
    find_node: FindNode,
    tls: OnceLock<Tls>,
    transcript: Mutex<Transcript>,
}

/// The first exchanges of a run. A repetition is left out, unless the lines were taken in between.
#[derive(Default)]
struct Transcript {
    seen: BTreeSet<String>,
    unread: Vec<String>,
}

impl DeclaredCluster {
    pub(crate) fn new(
        declaration: Arc<ClientDeclaration>,
        nodes: BTreeMap<NodeId, NodeEndpoint>,
        find_node: FindNode,
    ) -> Self {
        Self {
            declaration,
            nodes,
            find_node,
            tls: OnceLock::new(),
            transcript: Mutex::default(),
        }
    }

    /// Returns the TLS settings. Their files are read at the first call, because `build` may create them.
    pub(crate) fn tls(&self) -> Result<Option<&Tls>, ClientError> {
        if let (Some(options), None) = (&self.declaration.tls, self.tls.get()) {
            let tls = Tls::with_options(options)?;
            self.tls.get_or_init(|| tls);
        }
        Ok(self.tls.get())
    }

    /// Returns a line for each new exchange since the last call.
    pub(crate) fn take_transcript(&self) -> Vec<String> {
        let mut transcript = self.transcript.lock().unwrap_or_else(PoisonError::into_inner);
        let lines = std::mem::take(&mut transcript.unread);
        for line in &lines {
            transcript.seen.remove(line);
        }
        lines
    }

    fn record_exchange(&self, identity: fmt::Arguments<'_>, line: fmt::Arguments<'_>) {
        let mut transcript = self.transcript.lock().unwrap_or_else(PoisonError::into_inner);
        if transcript.seen.len() < TRANSCRIPT_MAX && transcript.seen.insert(identity.to_string()) {
            transcript.unread.push(line.to_string());
        }
    }

    async fn connect(&self, node: NodeId) -> io::Result<Stream> {
        let endpoint = &self.nodes[&node];
        let socket = (endpoint.dial)().await?;
        socket.set_nodelay(true)?;
        let Some(tls) = self.tls().map_err(io::Error::other)? else {
            return Ok(Box::new(socket));
        };

        let name = match &self.declaration.server_name {
            Some(name) => name.render(&endpoint.placeholders, Escaping::Plain),
            None => json_to_text(&endpoint.placeholders["host"]),
        };
        tls.connect(&name, socket).await
    }

    /// Returns the node that a response names. Clients connect only to its known address, never to one in a response.
    fn node_named(&self, name: &Value) -> Option<NodeId> {
        let name = json_to_text(&unquote_value(name.clone()));
        let by_id = self.declaration.node_id.as_ref().and_then(|id| {
            let mut nodes = self.nodes.iter();
            nodes.find_map(|(node, endpoint)| {
                (id.render(&endpoint.placeholders, Escaping::Plain) == name).then_some(*node)
            })
        });
        by_id
            .or_else(|| (self.find_node)(&name))
            .filter(|node| self.nodes.contains_key(node))
    }
}

impl fmt::Debug for DeclaredCluster {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "a declared {} client", self.declaration.protocol.name())
    }
}

/// One client of one node.
pub(crate) struct DeclaredClient {
    cluster: Arc<DeclaredCluster>,
    node: NodeId,
    pub(crate) workload: Option<String>,
    /// The node to which the last request was redirected.
    pub(crate) redirected_to: Option<NodeId>,
    /// The idle connections to `node` and to the targets of its redirects. The mutex is never contended, and keeps the
    /// released `MessageClient` `Sync`.
    idle: Mutex<BTreeMap<NodeId, Connection>>,
}

impl DeclaredClient {
    /// Returns `None` if the node does not serve clients.
    pub(crate) fn new(cluster: &Arc<DeclaredCluster>, node: NodeId) -> Option<Self> {
        cluster.nodes.contains_key(&node).then(|| Self {
            cluster: Arc::clone(cluster),
            node,
            workload: None,
            redirected_to: None,
            idle: Mutex::default(),
        })
    }

    pub(crate) async fn ensure_connected(&mut self, within: Duration) -> Result<(), Failure> {
        let node = self.node;
        let connection = self.take_connection(node, Instant::now() + within).await?;
        self.idle_connections().insert(node, connection);
        Ok(())
    }

    pub(crate) async fn send_request(&mut self, message: &Body, within: Duration) -> Result<Body, Failure> {
        let deadline = Instant::now() + within;
        let cluster = Arc::clone(&self.cluster);
        let name = message.kind().unwrap_or_default();
        let Some(function) = cluster.declaration.find_function(self.workload.as_deref(), name) else {
            return Ok(Body::error(
                ErrorCode::NOT_SUPPORTED,
                format!("[client] does not declare `{name}`"),
            ));
        };

        // Each node gets the request at most once, which also ends a cycle of redirects.
        self.redirected_to = None;
        let mut node = self.node;
        let mut visited = BTreeSet::from([node]);
        loop {
            let (kind, mut value, response) = self.call(node, function, message, deadline).await?;
            if kind == RuleKind::Redirect
                && let Some(target) = cluster.node_named(&value)
                && visited.insert(target)
            {
                node = target;
                self.redirected_to = Some(target);
                continue;
            }

            if function.signature.output == OutputKind::Leader
                && let Some(leader) = cluster.node_named(&value)
            {
                value = leader.to_string().into();
            }
            return Ok(function.to_reply_body(kind, value, &response));
        }
    }

    /// Sends a function's request to one node, and classifies the response.
    async fn call(
        &mut self,
        node: NodeId,
        function: &DeclaredFunction,
        message: &Body,
        deadline: Instant,
    ) -> Result<(RuleKind, Value, Response), Failure> {
        let mut arguments = placeholder_arguments(message);
        arguments.extend(self.cluster.nodes[&node].placeholders.clone());
        let request = function.request.render(&arguments);
        let request = request.map_err(|error| Failure::NotSent(format!("the request is invalid: {error}")))?;

        let exchanged = self.exchange(node, &request, deadline).await;
        let record = |response: &dyn fmt::Display, result: &dyn fmt::Display| {
            // The response to a probe often has counters, so only its result tells it from the one before.
            let line = format_args!("{node}  {request}  ->  {response}  [{result}]");
            match function.signature.workload {
                Some(_) => self.cluster.record_exchange(line, line),
                None => self
                    .cluster
                    .record_exchange(format_args!("{node} {} {result}", function.signature.name), line),
            }
        };
        let response = exchanged.inspect_err(|failure| match failure {
            Failure::Deadline => record(&"no complete response in time", &"indeterminate"),
            Failure::Broken(reason) | Failure::Indefinite { text: reason, .. } => record(reason, &"indeterminate"),
            _ => {}
        })?;

        match function.classify(&response, &arguments) {
            Ok((kind, value)) => {
                match function.signature.output {
                    OutputKind::Leader => record(
                        &response,
                        &format_args!("ok: {}", excerpt(value.to_string().as_bytes())),
                    ),
                    _ => record(&response, &kind.name()),
                }
                Ok((kind, value, response))
            }
            Err(unmatched) => {
                record(&response, &unmatched);
                Err(Failure::Indefinite {
                    code: function.cause_of_unmatched(&response, unmatched),
                    text: format!("{unmatched}: {response}"),
                })
            }
        }
    }

    async fn exchange(&mut self, node: NodeId, request: &Request, deadline: Instant) -> Result<Response, Failure> {
        // After a timeout or an error, the connection is gone, so a late response cannot answer a later request.
        let connection = self.take_connection(node, deadline).await?;
        let exchange = connection.exchange(request, self.cluster.declaration.ignore.as_ref());
        let exchanged = timeout_at(deadline, exchange).await.map_err(|_| Failure::Deadline)?;

        let (response, connection) = exchanged.map_err(WireError::into_failure)?;
        self.idle_connections()
            .extend(connection.map(|connection| (node, connection)));
        Ok(response)
    }

    async fn take_connection(&mut self, node: NodeId, deadline: Instant) -> Result<Connection, Failure> {
        if let Some(connection) = self.idle_connections().remove(&node).and_then(Connection::into_usable) {
            return Ok(connection);
        }
        match timeout_at(deadline, self.cluster.connect(node)).await {
            Ok(Ok(stream)) => Ok(Connection::New(stream)),
            Ok(Err(error)) => Err(Failure::NotSent(format!("cannot connect to {node}: {error}"))),
            Err(_) => Err(Failure::NotSent(format!(
                "{node} did not accept the connection in time"
            ))),
        }
    }

    fn idle_connections(&mut self) -> &mut BTreeMap<NodeId, Connection> {
        self.idle.get_mut().unwrap_or_else(PoisonError::into_inner)
    }
}

impl fmt::Debug for DeclaredClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        write!(f, "{:?} of {}", self.cluster, self.node)
    }
}

/// Returns the values of the placeholders for a request of the client protocol.
fn placeholder_arguments(message: &Body) -> Arguments {
    // A store may remember the IDs of an earlier run, so they start from the time.
    static NEXT_ID: LazyLock<AtomicU64> =
        LazyLock::new(|| (UNIX_EPOCH.elapsed().unwrap_or_default().as_micros() as u64).into());
    let mut arguments = Arguments::from([("unique", NEXT_ID.fetch_add(1, Ordering::Relaxed).into())]);

    for (field, placeholder) in [
        ("key", "key"),
        ("value", "value"),
        ("element", "value"),
        ("from", "from"),
        ("to", "to"),
    ] {
        arguments.extend(message.get(field).map(|value| (placeholder, value.clone())));
    }
    if let Some(Value::String(key)) = message.get("key") {
        arguments.insert("key_number", key_number(key).into());
    }
    arguments
}

/// Returns 7 for the key `k7`. Keys with another prefix are numbered from its hash, which stays within 31 bits.
pub(super) fn key_number(key: &str) -> u64 {
    let prefix = key.trim_end_matches(|c: char| c.is_ascii_digit());
    let number = u64::from(key[prefix.len()..].parse::<u32>().unwrap_or(0));
    if prefix == "k" {
        return number;
    }

    let hash = Sha256::digest(prefix);
    let offset = u32::from_le_bytes([hash[0], hash[1], hash[2], hash[3]]) >> 2;
    (1 << 29) + u64::from(offset) + number
}
