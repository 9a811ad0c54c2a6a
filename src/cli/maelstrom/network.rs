//! The network between clients, nodes and services: every message goes through it, and may be delayed, lost or cut off.
//!
//! Clients are next to the node that they use, so their messages are neither delayed nor lost. Messages that nodes send
//! to each other and to services are; partitions only separate nodes. The network holds a limited number of bytes:
//! messages that a node does not read in time, or sends in excess, are dropped and reported.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::{Arc, Mutex, MutexGuard};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tokio::sync::{Notify, mpsc, oneshot};
use tribunal_history::{NodeId, ProcessId, Value};
use tribunal_maelstrom::{Body, Message, excerpt};

use super::journal::{Entry, Journal, client_name, clipped};
use super::services::{Service, Services};
use super::values::value;
use tribunal_runner::nanos;
use tribunal_runner::recorder::Recorder;
use tribunal_runner::threads::lock;

/// Largest number of bytes that wait for one node to read them, and that are in transit between nodes.
const HELD_BYTES_MAX: usize = 128 << 20;

/// Largest number of different protocol errors that are listed; others are only counted.
const TROUBLES_MAX: usize = 20;

/// Largest number of unanswered requests that a client remembers, to recognise late answers.
const ABANDONED_MAX: usize = 1_000;

/// Largest number of characters that are printed of a message.
const PRINTED_CHARS_MAX: usize = 1_000;

/// The latency of messages.
#[derive(Clone, Copy, Debug, PartialEq)]
pub struct Latency {
    /// The mean.
    pub mean: Duration,
    /// The distribution around the mean.
    pub distribution: Distribution,
}

/// The distribution of latencies.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Distribution {
    /// The mean for every message
    Constant,
    /// From zero to twice the mean
    Uniform,
    /// Less than the mean for most messages, much more for a few
    Exponential,
}

impl Latency {
    fn draw(self, rng: &mut ChaCha8Rng) -> Duration {
        match self.distribution {
            _ if self.mean.is_zero() => Duration::ZERO,
            Distribution::Constant => self.mean,
            Distribution::Uniform => self.mean.mul_f64(2.0 * rng.random::<f64>()),
            // 1 − x is never 0.
            Distribution::Exponential => self.mean.mul_f64(-(1.0 - rng.random::<f64>()).ln()),
        }
    }
}

/// The behaviour of the network.
#[derive(Clone, Copy, Debug)]
pub struct Settings {
    /// The latency of messages.
    pub latency: Latency,
    /// The share of messages that are lost, from 0 to 1.
    pub loss: f64,
    /// True to print each message when it is sent.
    pub logs_sent: bool,
    /// True to print each message when it arrives.
    pub logs_received: bool,
}

/// A sender or receiver of messages.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Address {
    /// A client of the test.
    Client(ProcessId),
    /// A node.
    Node(NodeId),
    /// A service.
    Service(Service),
}

/// Counts of the messages that were sent.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Traffic {
    /// Messages from and to clients.
    pub clients: u64,
    /// Messages between nodes, and between nodes and services.
    pub servers: u64,
}

/// The network. Clones refer to the same network.
#[derive(Clone)]
pub struct Network(Arc<Shared>);

struct Shared {
    recorder: Recorder,
    settings: Settings,
    state: Mutex<State>,
    /// Notified when a message is sent that may arrive before all others.
    earlier: Notify,
}

struct State {
    rng: ChaCha8Rng,
    nodes: BTreeMap<NodeId, Inbox>,
    clients: BTreeMap<ProcessId, Client>,
    services: Services,
    /// Messages in transit, by their time of arrival and then in the order in which they were sent.
    under_way: BTreeMap<(u64, u64), Packet>,
    under_way_bytes: usize,
    sent: u64,
    /// Pairs of nodes; no message of the first reaches the second.
    cuts: BTreeSet<(NodeId, NodeId)>,
    stopped_by_cuts: u64,
    traffic: Traffic,
    journal: Journal,
    troubles: BTreeMap<String, u64>,
}

/// Messages that wait for a node to read them.
struct Inbox {
    lines: mpsc::UnboundedSender<String>,
    bytes: Arc<AtomicUsize>,
}

#[derive(Default)]
struct Client {
    requests: i64,
    waits: Option<(i64, oneshot::Sender<String>)>,
    /// Requests that were abandoned.
    abandoned: BTreeSet<i64>,
}

struct Packet {
    from: Address,
    to: Address,
    message: Message,
    /// The message as it was written.
    text: String,
    sent_ns: u64,
}

impl Packet {
    fn is_of_client(&self) -> bool {
        matches!(self.from, Address::Client(_)) || matches!(self.to, Address::Client(_))
    }

    fn entry(&self, received_ns: Option<u64>) -> Entry {
        Entry::of(&self.message, &self.text, self.sent_ns, received_ns)
    }
}

impl Network {
    /// Creates a network without nodes. It uses the clock of the recorder.
    pub fn new(settings: Settings, seed: u64, recorder: Recorder, journal: Journal) -> Self {
        Self(Arc::new(Shared {
            recorder,
            settings,
            state: Mutex::new(State {
                rng: ChaCha8Rng::seed_from_u64(seed),
                nodes: BTreeMap::new(),
                clients: BTreeMap::new(),
                services: Services::default(),
                under_way: BTreeMap::new(),
                under_way_bytes: 0,
                sent: 0,
                cuts: BTreeSet::new(),
                stopped_by_cuts: 0,
                traffic: Traffic::default(),
                journal,
                troubles: BTreeMap::new(),
            }),
            earlier: Notify::new(),
        }))
    }

    /// Adds a node. Returns the receiver of its messages, and a
    /// counter of their bytes, which the reader has to decrease.
    pub fn add_node(&self, node: NodeId) -> (mpsc::UnboundedReceiver<String>, Arc<AtomicUsize>) {
        let (lines, receiver) = mpsc::unbounded_channel();
        let bytes = Arc::new(AtomicUsize::new(0));
        let inbox = Inbox {
            lines,
            bytes: Arc::clone(&bytes),
        };
        self.lock().nodes.insert(node, inbox);
        (receiver, bytes)
    }

    /// Sends a message that a node wrote.
    pub fn send_from(&self, node: NodeId, message: Message, text: String) {
        let to = self.address(&message.dest);
        match to {
            Some(to) => self.send(Address::Node(node), to, message, text),
            None => {
                let name = excerpt(message.dest.as_bytes());
                self.trouble(format!("{node} sent a message to {name:?}, which does not exist"));
            }
        }
    }

    /// Sends a request of a client to a node, and returns the body of the answer; none if there is none in time.
    pub async fn ask(&self, client: ProcessId, node: NodeId, body: Body, within: Duration) -> Option<Value> {
        let (answer, answers) = oneshot::channel();
        let number = {
            let mut state = self.lock();
            let client = state.clients.entry(client).or_default();
            client.requests += 1;
            client.waits = Some((client.requests, answer));
            client.requests
        };
        let message = Message::new(client_name(client), node.to_string(), body.with("msg_id", number));
        let text = message.to_line();
        // Also abandons the request if this future is dropped.
        let _guard = GivenUp(self, client);
        self.send(
            Address::Client(client),
            Address::Node(node),
            message,
            text.trim_end().to_owned(),
        );
        let line = tokio::time::timeout(within, answers).await.ok()?.ok()?;
        let body = value(&line).and_then(|message| message.get("body").cloned());
        Some(body.unwrap_or_default())
    }

    /// Stops messages from the first node of each pair to the second.
    pub fn cut(&self, pairs: impl IntoIterator<Item = (NodeId, NodeId)>) {
        let mut state = self.lock();
        state.cuts.extend(pairs);
        state.stopped_by_cuts = 0;
    }

    /// Ends every cut, and returns how many messages the cuts stopped.
    pub fn heal(&self) -> u64 {
        let mut state = self.lock();
        state.cuts.clear();
        std::mem::take(&mut state.stopped_by_cuts)
    }

    /// Returns the counts of messages so far.
    pub fn traffic(&self) -> Traffic {
        self.lock().traffic
    }

    /// Records a violation of the protocol.
    pub fn trouble(&self, what: String) {
        self.lock().trouble(what);
    }

    /// Returns the violations of the protocol, and how often each occurred.
    pub fn troubles(&self) -> BTreeMap<String, u64> {
        self.lock().troubles.clone()
    }

    /// Closes the journal.
    pub fn close_journal(&self) -> std::io::Result<()> {
        self.lock().journal.close()
    }

    /// Delivers messages when they are due. Never returns.
    pub async fn carry(&self) {
        loop {
            let now = self.now();
            let next = {
                let mut state = self.lock();
                while let Some(due) = state.under_way.first_entry().filter(|next| next.key().0 <= now) {
                    let packet = due.remove();
                    state.under_way_bytes -= packet.text.len();
                    self.arrive(&mut state, packet, now);
                }
                state.under_way.keys().next().map(|(arrives_ns, _)| *arrives_ns)
            };
            let wait = next.map_or(Duration::from_secs(3_600), |next| {
                Duration::from_nanos(next.saturating_sub(now))
            });
            // Woken early by a message that arrives before all others.
            let _ = tokio::time::timeout(wait, self.0.earlier.notified()).await;
        }
    }

    fn address(&self, name: &str) -> Option<Address> {
        if let Some(service) = Service::ALL.into_iter().find(|service| service.name() == name) {
            return Some(Address::Service(service));
        }
        let state = self.lock();
        if let Some(client) = name
            .strip_prefix('c')
            .and_then(|digits| digits.parse().ok())
            .map(ProcessId)
        {
            return state.clients.contains_key(&client).then_some(Address::Client(client));
        }
        let node = name.parse().ok()?;
        state.nodes.contains_key(&node).then_some(Address::Node(node))
    }

    fn send(&self, from: Address, to: Address, message: Message, text: String) {
        let sent_ns = self.now();
        let packet = Packet {
            from,
            to,
            message,
            text,
            sent_ns,
        };
        let mut state = self.lock();
        self.put(&mut state, packet, sent_ns);
    }

    /// Puts a message in transit.
    fn put(&self, state: &mut State, packet: Packet, now: u64) {
        let settings = &self.0.settings;
        state.sent += 1;
        let is_of_client = packet.is_of_client();
        match is_of_client {
            true => state.traffic.clients += 1,
            false => state.traffic.servers += 1,
        }
        if settings.logs_sent {
            say!("send {}", clipped(&packet.text, PRINTED_CHARS_MAX));
        }
        if !is_of_client && settings.loss > 0.0 && state.rng.random::<f64>() < settings.loss {
            return state.journal.note(&packet.entry(None));
        }
        let delay = match is_of_client {
            true => Duration::ZERO,
            false => settings.latency.draw(&mut state.rng),
        };
        if delay.is_zero() {
            return self.arrive(state, packet, now);
        }
        if state.under_way_bytes + packet.text.len() > HELD_BYTES_MAX {
            let what = "more messages were on their way than the network holds, so some were lost";
            return state.trouble(what.to_owned());
        }
        let arrives_ns = now.saturating_add(nanos(delay));
        let is_earlier = state
            .under_way
            .keys()
            .next()
            .is_none_or(|(next_ns, _)| arrives_ns < *next_ns);
        state.under_way_bytes += packet.text.len();
        state.under_way.insert((arrives_ns, state.sent), packet);
        if is_earlier {
            self.0.earlier.notify_one();
        }
    }

    /// Delivers a message, unless it is cut off.
    fn arrive(&self, state: &mut State, packet: Packet, now: u64) {
        let is_cut = match (packet.from, packet.to) {
            (Address::Node(from), Address::Node(to)) => state.cuts.contains(&(from, to)),
            _ => false,
        };
        let received_ns = (!is_cut).then_some(now);
        state.journal.note(&packet.entry(received_ns));
        if is_cut {
            state.stopped_by_cuts += 1;
            return;
        }
        if self.0.settings.logs_received {
            say!("receive {}", clipped(&packet.text, PRINTED_CHARS_MAX));
        }
        match packet.to {
            Address::Client(client) => state.answer_client(client, packet),
            Address::Node(node) => state.hand_to(node, packet.text),
            Address::Service(service) => {
                // Services only answer requests, or two of them could exchange messages for ever.
                let (Some(number), Some(from)) = (packet.message.body.msg_id(), state.known(&packet)) else {
                    return;
                };
                let State { services, rng, .. } = state;
                let answer = services.answer(service, &packet.message.src, &packet.message.body, rng);
                let message = packet.message.reply(answer.with("in_reply_to", number));
                let text = message.to_line().trim_end().to_owned();
                let answer = Packet {
                    from: packet.to,
                    to: from,
                    message,
                    text,
                    sent_ns: now,
                };
                self.put(state, answer, now);
            }
        }
    }

    fn now(&self) -> u64 {
        nanos(self.0.recorder.elapsed())
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        lock(&self.0.state)
    }
}

/// Marks the request of a client as abandoned when dropped, if it is still unanswered.
struct GivenUp<'a>(&'a Network, ProcessId);

impl Drop for GivenUp<'_> {
    fn drop(&mut self) {
        let mut state = self.0.lock();
        let Some(client) = state.clients.get_mut(&self.1) else {
            return;
        };
        if let Some((number, _)) = client.waits.take() {
            client.abandoned.insert(number);
            if client.abandoned.len() > ABANDONED_MAX {
                client.abandoned.pop_first();
            }
        }
    }
}

impl State {
    fn trouble(&mut self, what: String) {
        let is_new = !self.troubles.contains_key(&what);
        let what = match is_new && self.troubles.len() >= TROUBLES_MAX {
            true => "something else".to_owned(),
            false => what,
        };
        *self.troubles.entry(what).or_default() += 1;
    }

    /// Returns the receiver of a service's answer: the node that
    /// the message names as its sender, or else the real sender.
    fn known(&self, packet: &Packet) -> Option<Address> {
        let named = packet
            .message
            .src
            .parse()
            .ok()
            .filter(|node| self.nodes.contains_key(node));
        match (named, packet.from) {
            (Some(node), _) => Some(Address::Node(node)),
            (None, Address::Service(_)) => None,
            (None, from) => Some(from),
        }
    }

    fn hand_to(&mut self, node: NodeId, text: String) {
        let Some(inbox) = self.nodes.get(&node) else { return };
        let length = text.len();
        if inbox.bytes.load(Ordering::Relaxed) + length > HELD_BYTES_MAX {
            return self.trouble(format!("{node} does not read its input, so messages to it were lost"));
        }
        inbox.bytes.fetch_add(length, Ordering::Relaxed);
        // A node that has ended receives nothing.
        let _ = inbox.lines.send(text);
    }

    /// Passes an answer to the client that waits for it.
    fn answer_client(&mut self, name: ProcessId, packet: Packet) {
        let Some(client) = self.clients.get_mut(&name) else {
            return;
        };
        let answers = packet.message.body.in_reply_to();
        if let Some((_, waits)) = client.waits.take_if(|(number, _)| Some(*number) == answers) {
            let _ = waits.send(packet.text);
            return;
        }
        let is_late = answers.is_some_and(|number| client.abandoned.remove(&number));
        if is_late {
            return;
        }
        let requests = client.requests;
        let from = match packet.from {
            Address::Node(node) => node.to_string(),
            _ => packet.message.src,
        };
        let kind = excerpt(
            packet
                .message
                .body
                .kind()
                .unwrap_or("a message without a type")
                .as_bytes(),
        );
        self.trouble(match answers {
            None => format!("{from} sent {kind} to a client, which answers nothing: it has no in_reply_to"),
            Some(number) if (1..=requests).contains(&number) => {
                format!("{from} answered a request of a client twice, by {kind}")
            }
            Some(_) => format!("{from} answered a request that no client had sent, by {kind}"),
        });
    }
}
