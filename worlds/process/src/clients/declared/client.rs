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
use tribunal_history::{CauseCode, NodeId};
use tribunal_maelstrom::{Body, ErrorCode, excerpt};
use tribunal_workload::{Exchange, Failure};

use super::advice::SentRequest;
use super::redirect::Hop;
use super::versions::{KnownVersions, VersionedRead};
use super::wire::{Connection, SurplusReplies, WireError, exchange_resp};
use crate::lifecycle::stop_windows::StopWindows;
use crate::system::declared::ClientDeclaration;
use crate::system::declared::function::{DeclaredFunction, OutputKind, RuleKind};
use crate::system::declared::request::Request;
use crate::system::declared::response::{Response, Status};
use crate::system::declared::template::{Arguments, Escaping, MEMBER_PLACEHOLDERS, NODE_PLACEHOLDERS};
use crate::system::declared::value::{Selection, integer_or_text, json_to_text};
use crate::system::template::Values;

/// Maximum number of exchanges that are kept for `tribunal doctor`.
const TRANSCRIPT_MAX: usize = 1_000;

/// Maximum number of requests for one operation. A cycle ends earlier, unless each redirect has a new path.
const HOPS_MAX: usize = 20;

/// The field of a request with the placeholders of the node that joins or leaves.
const MEMBER_FIELD: &str = "member";

fn member_placeholders() -> impl Iterator<Item = &'static str> {
    NODE_PLACEHOLDERS.into_iter().chain(MEMBER_PLACEHOLDERS)
}

/// Returns a request of `client.membership` about the node that has these values.
pub(crate) fn member_request(name: &str, values: &Values) -> Body {
    let value = |name| values.get(name).map_or(Value::Null, integer_or_text);
    let member = member_placeholders().map(|name| (name, value(name)));
    Body::of_type(name).with(MEMBER_FIELD, Value::from_iter(member))
}

/// A node that serves clients.
pub(crate) struct NodeEndpoint {
    placeholders: Arguments,
    dial: Dial,
}

impl NodeEndpoint {
    pub(crate) fn new(values: &Values, dial: Dial) -> Self {
        let placeholders = NODE_PLACEHOLDERS.map(|name| (name, values.get(name).map_or(Value::Null, integer_or_text)));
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
    stops: Arc<StopWindows>,
    surplus: SurplusReplies,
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
        stops: Arc<StopWindows>,
    ) -> Self {
        Self {
            declaration,
            nodes,
            find_node,
            stops,
            surplus: SurplusReplies::default(),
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

    /// Opens a connection, and sends the commands that must precede a request.
    async fn connect(&self, hop: &Hop) -> io::Result<Stream> {
        let mut stream = self.open_stream(hop.node).await?;
        for command in &self.declaration.on_connect {
            if let Ok(Request::Resp(words)) = command.render(&self.nodes[&hop.node].placeholders) {
                let sent = send_opening_command(&mut stream, &words).await;
                sent.map_err(|error| io::Error::other(format!("in `on_connect`, {error}")))?;
            }
        }
        if hop.needs_asking {
            send_opening_command(&mut stream, &["ASKING".to_owned()]).await?;
        }
        Ok(stream)
    }

    async fn open_stream(&self, node: NodeId) -> io::Result<Stream> {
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

    /// Returns the fields of a status, with the leader under Tribunal's name for it. Without any, returns the response.
    fn select_status(&self, selected: &Selection, response: &Response, arguments: &Arguments) -> Selection {
        let mut fields = self.declaration.status_fields.select(selected, response, arguments);
        if let Some(leader) = fields.get_mut("leader")
            && let Some(node) = self.node_named(&Selection::Json(leader.clone()))
        {
            *leader = node.to_string().into();
        }
        match fields.as_object().is_some_and(|fields| fields.is_empty()) {
            true => Selection::Json(response.to_string().into()),
            false => Selection::Json(fields),
        }
    }

    /// Returns the store's own name for a node, if the file has `node_id`.
    pub(crate) fn id_of(&self, node: NodeId) -> Option<String> {
        let placeholders = &self.nodes.get(&node)?.placeholders;
        Some(self.declaration.node_id.as_ref()?.render(placeholders, Escaping::Plain))
    }

    /// Returns the node that a response names. Clients connect only to its known address, never to one in a response.
    fn node_named(&self, name: &Selection) -> Option<NodeId> {
        let name = json_to_text(&name.clone().into_value());
        let has_id = |node: &NodeId| self.id_of(*node).is_some_and(|id| id == name);
        let by_id = self.nodes.keys().copied().find(has_id);
        by_id
            .or_else(|| (self.find_node)(&name))
            .filter(|node| self.nodes.contains_key(node))
    }
}

/// The error leaves out the arguments, which may be a password.
async fn send_opening_command(stream: &mut Stream, words: &[String]) -> io::Result<()> {
    let (response, _) = exchange_resp(stream, words).await.map_err(io::Error::other)?;
    match response.status {
        Status::RespError => Err(io::Error::other(format!("{} returned {response}", words[0]))),
        Status::Plain | Status::Http(_) => Ok(()),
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
    /// The idle connections to `node` and to the targets of its redirects. The mutex is never contended, and keeps
    /// `MessageClient` `Sync`.
    idle: Mutex<BTreeMap<NodeId, Connection>>,
    versions: KnownVersions,
    last: Option<Box<SentRequest>>,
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
            versions: KnownVersions::default(),
            last: None,
        })
    }

    pub(crate) async fn ensure_connected(&mut self, within: Duration) -> Result<(), Failure> {
        let node = self.node;
        let connection = self
            .take_connection(&Hop::direct(node), Instant::now() + within)
            .await?;
        self.idle_connections().insert(node, connection);
        Ok(())
    }

    pub(crate) fn last_exchange(&self) -> Option<Exchange> {
        self.last.as_ref()?.explain(&self.cluster.declaration)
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

        self.redirected_to = None;
        self.last = None;
        let mut hop = Hop::direct(self.node);
        let mut visited = Vec::new();
        let mut may_have_effect = false;
        loop {
            let Some(arguments) = self.arguments(function, message, hop.node) else {
                return Ok(Body::error(
                    ErrorCode::ABORT,
                    "not sent, because no read has returned a version with this value",
                ));
            };
            let request = function.request.render(&arguments);
            let mut request = request.map_err(|error| Failure::NotSent(format!("the request is invalid: {error}")))?;
            hop.adapt(&mut request);
            let called = self.call(&hop, function, &request, &arguments, deadline).await;
            let (kind, mut selected, response) = called.map_err(|failure| match failure {
                Failure::NotSent(reason) if may_have_effect => indeterminate_after_see_other(&reason),
                failure => failure,
            })?;

            let is_see_other = kind == RuleKind::Redirect && response.status == Status::Http(303);
            may_have_effect |= is_see_other && function.signature.is_mutation();
            if kind == RuleKind::Redirect
                && let Some(next) = hop.follow(&request, &response, &selected.to_text(), cluster.node_named(&selected))
                && (!next.fetches_result || function.signature.returns_data())
            {
                visited.push(hop.clone());
                if visited.len() < HOPS_MAX && !visited.contains(&next) {
                    self.redirected_to = Some(next.node);
                    hop = next;
                    continue;
                }
            }

            // A result that is missing may have expired, so it does not show that a queue was empty.
            let has_failed = matches!(kind, RuleKind::Rejected | RuleKind::Redirect);
            if may_have_effect && (has_failed || hop.fetches_result && kind != RuleKind::Ok) {
                return Err(indeterminate_after_see_other(&response));
            }

            if kind == RuleKind::Ok {
                self.remember_version(function, &arguments, &selected, &response);
            }
            if function.signature.output == OutputKind::Leader
                && let Some(leader) = cluster.node_named(&selected)
            {
                selected = Selection::Text(leader.to_string());
            }
            if function.signature.output == OutputKind::Status {
                selected = cluster.select_status(&selected, &response, &arguments);
            }
            return Ok(function.to_reply_body(kind, selected, &response));
        }
    }

    /// Returns the values of the placeholders, or `None` if the function needs a version that this client has not read.
    fn arguments(&self, function: &DeclaredFunction, message: &Body, node: NodeId) -> Option<Arguments> {
        let mut arguments = placeholder_arguments(message);
        arguments.extend(self.cluster.nodes[&node].placeholders.clone());
        if let Some(member) = message.get(MEMBER_FIELD) {
            arguments.extend(member_placeholders().map(|name| (name, member[name].clone())));
        }
        if function.sends_version {
            arguments.insert(
                "version",
                self.versions.find(message.get("key")?, message.get("from")?)?.clone(),
            );
        }
        Some(arguments)
    }

    fn remember_version(
        &mut self,
        function: &DeclaredFunction,
        arguments: &Arguments,
        value: &Selection,
        response: &Response,
    ) {
        let version = function.select_version(response, arguments);
        if let Some(last) = &mut self.last {
            last.lacks_version = version.is_none() && !function.version_rules.is_empty();
        }
        if let Some((key, version)) = arguments.get("key").zip(version) {
            self.versions.remember(VersionedRead {
                key: key.clone(),
                value: value.clone().into_value(),
                version,
            });
        }
    }

    /// Sends a function's request to one node, and classifies the response.
    async fn call(
        &mut self,
        hop: &Hop,
        function: &DeclaredFunction,
        request: &Request,
        arguments: &Arguments,
        deadline: Instant,
    ) -> Result<(RuleKind, Selection, Response), Failure> {
        let node = hop.node;
        let exchanged = self.exchange(hop, request, deadline).await;
        let last = self.last.insert(Box::new(SentRequest {
            signature: function.signature,
            request: request.clone(),
            response: exchanged.clone(),
            rule: None,
            lacks_version: false,
        }));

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

        match function.classify(&response, arguments) {
            Ok((kind, value)) => {
                last.rule = Some(kind);
                match function.signature.output {
                    OutputKind::Leader => {
                        record(&response, &format_args!("ok: {}", excerpt(value.to_text().as_bytes())))
                    }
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

    async fn exchange(&mut self, hop: &Hop, request: &Request, deadline: Instant) -> Result<Response, Failure> {
        let began = std::time::Instant::now();

        // After a timeout or an error, the connection is gone, so a late response cannot answer a later request.
        let connection = self.take_connection(hop, deadline).await?;
        let exchange = connection.exchange(request, self.cluster.declaration.ignore.as_ref(), &self.cluster.surplus);
        let exchanged = timeout_at(deadline, exchange).await.map_err(|_| Failure::Deadline)?;

        let (mut response, connection) = exchanged.map_err(WireError::into_failure)?;
        response.may_be_cut = response.may_be_cut && self.cluster.stops.may_have_stopped(hop.node, began);
        self.idle_connections()
            .extend(connection.map(|connection| (hop.node, connection)));
        Ok(response)
    }

    async fn take_connection(&mut self, hop: &Hop, deadline: Instant) -> Result<Connection, Failure> {
        let node = hop.node;
        let idle = self.idle_connections().remove(&node).filter(|_| !hop.needs_asking);
        if let Some(connection) = idle.and_then(|idle| idle.into_usable(&self.cluster.surplus)) {
            return Ok(connection);
        }
        match timeout_at(deadline, self.cluster.connect(hop)).await {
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

/// A 303 can mean that a request took effect (RFC 9110, 15.4.4), and a later failure is only that of the follow-up request.
fn indeterminate_after_see_other(failure: &dyn fmt::Display) -> Failure {
    Failure::Indefinite {
        code: CauseCode::Unknown,
        text: format!("the request may have taken effect: {failure}"),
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
