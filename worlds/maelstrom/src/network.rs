//! The network between clients, nodes and services.
//!
//! Clients are next to their nodes, so their messages are neither delayed nor lost. Messages between nodes, and between
//! nodes and services, may be both. Partitions only separate nodes. The network holds a limited number of bytes:
//! messages that a node does not read in time, or sends in excess, are dropped and reported.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, mpsc, oneshot};
use tribunal_env::{Clock as _, Env as _, Purpose, Stream};
use tribunal_history::{NodeId, named_enum};
use tribunal_maelstrom::{Body, Message, Value, excerpt};
use tribunal_nemesis::links::Pair;
use tribunal_world_process::{ProtocolErrors, ToolClock, ToolEnv};

use crate::journal::{Entry, Journal, truncate_chars};
use crate::services::{Service, Services};
use crate::{Config, lock, numbers};

/// Most bytes that wait for one node to read them, and most bytes in transit.
const HELD_BYTES_MAX: usize = 128 << 20;

/// Most abandoned requests that a client remembers, to recognize late responses.
const ABANDONED_MAX: usize = 1_000;

/// Most characters that are printed of a message.
const PRINTED_CHARS_MAX: usize = 1_000;

/// Most lines that are written to a node at once.
const LINES_AT_ONCE: usize = 256;

named_enum! {
    /// The distribution of latencies.
    #[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Distribution {
        /// The mean for every message.
        #[default]
        Constant = "constant",
        /// From zero to twice the mean.
        Uniform = "uniform",
        /// Less than the mean for most messages, and much more for a few.
        Exponential = "exponential",
    }
}

impl Distribution {
    /// Returns a latency in nanoseconds.
    fn sample_ns(self, mean: Duration, rng: &mut ChaCha8Rng) -> u64 {
        let factor = match self {
            Self::Constant => 1.0,
            Self::Uniform => 2.0 * rng.random::<f64>(),
            // 1 − x is never 0.
            Self::Exponential => -(1.0 - rng.random::<f64>()).ln(),
        };
        (mean.as_nanos() as f64 * factor) as u64
    }
}

/// The counts of a network.
#[derive(Clone, Debug, Default)]
#[non_exhaustive]
pub struct Statistics {
    /// Number of messages from and to clients.
    pub clients: u64,
    /// Number of messages between nodes, and between nodes and services.
    pub servers: u64,
    /// Number of partitions.
    pub partitions: u64,
    /// Number of messages that partitions dropped.
    pub dropped: u64,
    /// The nodes' violations of the protocol, and how often each occurred.
    pub protocol_errors: ProtocolErrors,
}

/// A sender or receiver of messages.
#[derive(Clone, Copy)]
enum Address {
    Client(u32),
    Node(NodeId),
    Service(Service),
}

/// A handle on the network.
#[derive(Clone)]
pub(crate) struct Network(Arc<Mutex<State>>);

struct State {
    config: Config,
    clock: ToolClock,
    /// The time on `clock` at which the history begins, so that messages can be matched with operations.
    origin: Duration,
    rng: ChaCha8Rng,
    /// The sending end of the inbox of each node that is up, and the number of bytes in it.
    inboxes: BTreeMap<NodeId, (mpsc::UnboundedSender<String>, Arc<AtomicUsize>)>,
    clients: BTreeMap<u32, Client>,
    services: Services,
    /// Messages by their time of arrival, and then in the order in which they were sent.
    in_transit: BTreeMap<(u64, u64), Packet>,
    in_transit_bytes: usize,
    /// Notified when a message is sent that arrives before all others.
    earlier: Arc<Notify>,
    blocked: BTreeSet<Pair>,
    statistics: Statistics,
    journal: Journal,
}

/// The messages that wait for a node to read them.
pub(crate) struct Inbox(mpsc::UnboundedReceiver<String>, Arc<AtomicUsize>);

impl Inbox {
    /// Returns the next lines, or `None` once the node is disconnected.
    pub(crate) async fn next_lines(&mut self) -> Option<String> {
        let mut lines = Vec::new();
        self.0.recv_many(&mut lines, LINES_AT_ONCE).await;
        self.1.fetch_sub(lines.iter().map(String::len).sum(), Ordering::Relaxed);
        (!lines.is_empty()).then(|| lines.join("\n") + "\n")
    }
}

#[derive(Default)]
struct Client {
    /// The `msg_id` of the last request.
    last_id: i64,
    /// The node that received the last request, and the receiver of its response.
    waiting: Option<(NodeId, oneshot::Sender<String>)>,
    abandoned: BTreeSet<i64>,
}

impl Client {
    fn abandon_request(&mut self) {
        if self.waiting.take().is_some() {
            self.abandoned.insert(self.last_id);
            if self.abandoned.len() > ABANDONED_MAX {
                self.abandoned.pop_first();
            }
        }
    }
}

/// A request that was sent.
pub(crate) struct PendingRequest(oneshot::Receiver<String>);

impl PendingRequest {
    /// Waits for the body of the response. Returns `None` if the node goes down first.
    pub(crate) async fn response(self) -> Option<Body> {
        let line = self.0.await.ok()?;
        let mut message: Value = serde_json::from_str(&numbers::preserve_number_precision(&line)).unwrap_or_default();
        Some(match message.get_mut("body").map(Value::take) {
            Some(Value::Object(body)) => Body(body),
            _ => Body::default(),
        })
    }
}

struct Packet {
    from: Address,
    to: Address,
    message: Message,
    /// The message as it was written.
    text: String,
    sent_ns: u64,
}

impl Network {
    /// Creates a network in which no node is up.
    pub(crate) fn new(config: &Config, env: &ToolEnv, origin: Duration, journal: Journal) -> Self {
        let purpose = Purpose::Network;
        let a = 0;
        let b = 0;
        Self(Arc::new(Mutex::new(State {
            config: config.clone(),
            clock: *env.clock(),
            origin,
            rng: env.rng(Stream { purpose, a, b }),
            inboxes: BTreeMap::new(),
            clients: BTreeMap::new(),
            services: Services::default(),
            in_transit: BTreeMap::new(),
            in_transit_bytes: 0,
            earlier: Arc::default(),
            blocked: BTreeSet::new(),
            statistics: Statistics::default(),
            journal,
        })))
    }

    /// Gives a node a new inbox, whose first message is the request `init` of a client.
    pub(crate) fn connect(&self, client: u32, node: NodeId, init: Body) -> (Inbox, PendingRequest) {
        let (sender, receiver) = mpsc::unbounded_channel();
        let bytes = Arc::default();
        let mut state = lock(&self.0);
        state.inboxes.insert(node, (sender, Arc::clone(&bytes)));
        (Inbox(receiver, bytes), state.send_request(client, node, init))
    }

    /// Drops all further messages to a node, and ends the requests that wait for it.
    pub(crate) fn disconnect(&self, node: NodeId) {
        let mut state = lock(&self.0);
        state.inboxes.remove(&node);
        let waits = |client: &&mut Client| client.waiting.as_ref().is_some_and(|(asked, _)| *asked == node);
        state
            .clients
            .values_mut()
            .filter(waits)
            .for_each(Client::abandon_request);
    }

    /// Sends a client's request, and abandons its previous one.
    pub(crate) fn send_request(&self, client: u32, node: NodeId, body: Body) -> PendingRequest {
        lock(&self.0).send_request(client, node, body)
    }

    /// Sends a message that a node wrote.
    pub(crate) fn send_from(&self, node: NodeId, message: Message, text: String) {
        let mut state = lock(&self.0);
        match state.resolve_address(&message.dest) {
            Some(to) => state.send(Address::Node(node), to, message, Some(text)),
            None => {
                let name = excerpt(message.dest.as_bytes());
                state
                    .statistics
                    .protocol_errors
                    .note(format!("{node} sent a message to {name:?}, which does not exist"));
            }
        }
    }

    /// Drops the messages on these links, and on no others.
    pub(crate) fn partition(&self, blocked: BTreeSet<Pair>) {
        let mut state = lock(&self.0);
        let is_new = !blocked.is_subset(&state.blocked);
        state.statistics.partitions += u64::from(is_new);
        state.blocked = blocked;
    }

    pub(crate) fn record_protocol_error(&self, what: String) {
        lock(&self.0).statistics.protocol_errors.note(what);
    }

    /// Closes the journal and returns the counts.
    pub(crate) fn close(&self) -> io::Result<Statistics> {
        let mut state = lock(&self.0);
        state.journal.close()?;
        Ok(state.statistics.clone())
    }

    /// Delivers messages when they are due. Never returns.
    pub(crate) async fn run_delivery_loop(self) {
        let earlier = Arc::clone(&lock(&self.0).earlier);
        loop {
            let wait = lock(&self.0).deliver_due();
            // The timeout and the notification both mean that a message may be due.
            let _ = tokio::time::timeout(wait, earlier.notified()).await;
        }
    }
}

impl State {
    fn now_ns(&self) -> u64 {
        u64::try_from(self.clock.monotonic().saturating_sub(self.origin).as_nanos()).unwrap_or(u64::MAX)
    }

    fn resolve_address(&self, name: &str) -> Option<Address> {
        if let Some(service) = Service::ALL.into_iter().find(|service| service.name() == name) {
            return Some(Address::Service(service));
        }
        if let Some(client) = name.strip_prefix('c').and_then(|digits| digits.parse().ok()) {
            return self.clients.contains_key(&client).then_some(Address::Client(client));
        }
        let node = name.parse().ok()?;
        self.config.nodes.contains(&node).then_some(Address::Node(node))
    }

    fn send_request(&mut self, number: u32, node: NodeId, body: Body) -> PendingRequest {
        let (sender, response) = oneshot::channel();
        let client = self.clients.entry(number).or_default();
        client.abandon_request();
        client.last_id += 1;
        client.waiting = self.inboxes.contains_key(&node).then_some((node, sender));
        let message = Message::new(
            format!("c{number}"),
            node.to_string(),
            body.with("msg_id", client.last_id),
        );
        self.send(Address::Client(number), Address::Node(node), message, None);
        PendingRequest(response)
    }

    /// Puts a message in transit. `text` is the line that a node wrote.
    fn send(&mut self, from: Address, to: Address, message: Message, text: Option<String>) {
        let packet = Packet {
            from,
            to,
            text: text.unwrap_or_else(|| message.to_line().trim_end().to_owned()),
            message,
            sent_ns: self.now_ns(),
        };
        if let Some(print) = self.config.log_sent {
            print(&format!("send {}", truncate_chars(&packet.text, PRINTED_CHARS_MAX)));
        }
        if matches!((from, to), (Address::Client(_), _) | (_, Address::Client(_))) {
            self.statistics.clients += 1;
            return self.deliver_packet(packet);
        }
        self.statistics.servers += 1;
        if self.config.loss > 0.0 && self.rng.random::<f64>() < self.config.loss {
            return self.record_in_journal(&packet, None);
        }
        let delay_ns = self.config.distribution.sample_ns(self.config.latency, &mut self.rng);
        if delay_ns == 0 {
            return self.deliver_packet(packet);
        }
        if self.in_transit_bytes + packet.text.len() > HELD_BYTES_MAX {
            return self
                .statistics
                .protocol_errors
                .note("more messages were in transit than the network holds, so some were lost".to_owned());
        }
        let arrives_ns = packet.sent_ns.saturating_add(delay_ns);
        if self
            .in_transit
            .keys()
            .next()
            .is_none_or(|(next_ns, _)| arrives_ns < *next_ns)
        {
            self.earlier.notify_one();
        }
        self.in_transit_bytes += packet.text.len();
        self.in_transit.insert((arrives_ns, self.statistics.servers), packet);
    }

    /// Delivers the messages that are due, and returns the time until the next one is.
    fn deliver_due(&mut self) -> Duration {
        let now_ns = self.now_ns();
        while let Some(due) = self.in_transit.first_entry().filter(|next| next.key().0 <= now_ns) {
            let packet = due.remove();
            self.in_transit_bytes -= packet.text.len();
            self.deliver_packet(packet);
        }
        let next = self.in_transit.keys().next();
        let wait = next.map(|(next_ns, _)| Duration::from_nanos(next_ns.saturating_sub(self.now_ns())));
        wait.unwrap_or(Duration::from_secs(3_600))
    }

    fn record_in_journal(&mut self, packet: &Packet, received_ns: Option<u64>) {
        let entry = Entry::from_message(&packet.message, &packet.text, packet.sent_ns, received_ns);
        self.journal.append_entry(&entry);
    }

    /// Delivers a message, unless its link is blocked or its receiver is down.
    fn deliver_packet(&mut self, packet: Packet) {
        match (packet.from, packet.to) {
            (Address::Node(from), Address::Node(to)) if self.blocked.contains(&(from, to)) => {
                self.statistics.dropped += 1;
                return self.record_in_journal(&packet, None);
            }
            (_, Address::Node(to)) if !self.inboxes.contains_key(&to) => return self.record_in_journal(&packet, None),
            _ => self.record_in_journal(&packet, Some(self.now_ns())),
        }
        if let Some(print) = self.config.log_received {
            print(&format!("receive {}", truncate_chars(&packet.text, PRINTED_CHARS_MAX)));
        }
        match packet.to {
            Address::Client(client) => self.deliver_to_client(client, packet),
            Address::Node(node) => self.deliver_to_node(node, packet.text),
            Address::Service(service) => {
                let Message { src, body, .. } = &packet.message;
                let Some(id) = body.msg_id() else { return };
                let response = self.services.handle_request(service, src, body, &mut self.rng);
                // A node may send a request in the name of another node, which then gets the response.
                let named = self
                    .resolve_address(src)
                    .filter(|named| matches!(named, Address::Node(_)));
                let response = packet.message.reply(response.with("in_reply_to", id));
                self.send(packet.to, named.unwrap_or(packet.from), response, None);
            }
        }
    }

    fn deliver_to_node(&mut self, node: NodeId, text: String) {
        let Some((inbox, bytes)) = self.inboxes.get(&node) else {
            return;
        };
        if bytes.load(Ordering::Relaxed) + text.len() > HELD_BYTES_MAX {
            return self
                .statistics
                .protocol_errors
                .note(format!("{node} does not read its input, so messages to it were lost"));
        }
        bytes.fetch_add(text.len(), Ordering::Relaxed);
        // A node that has just exited loses the message, as on a real network.
        let _ = inbox.send(text);
    }

    fn deliver_to_client(&mut self, number: u32, packet: Packet) {
        let Some(client) = self.clients.get_mut(&number) else {
            return;
        };
        let Message { src, body, .. } = &packet.message;
        let id = body.in_reply_to();
        if let Some((_, waiting)) = client.waiting.take_if(|_| id == Some(client.last_id)) {
            // The client may have timed out.
            let _ = waiting.send(packet.text);
            return;
        }
        let from = match packet.from {
            Address::Node(node) => node.to_string(),
            _ => src.clone(),
        };
        let kind = excerpt(body.kind().unwrap_or("a message without a type").as_bytes());
        let error = match id {
            Some(id) if client.abandoned.remove(&id) => return,
            Some(id) if (1..=client.last_id).contains(&id) => {
                format!("{from} responded twice to a request, with {kind}")
            }
            Some(_) => format!("{from} responded with {kind} to a request that no client had sent"),
            None => format!("{from} sent {kind} to a client without `in_reply_to`"),
        };
        self.statistics.protocol_errors.note(error);
    }
}
