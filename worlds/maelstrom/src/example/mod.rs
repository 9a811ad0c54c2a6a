//! An example node for each workload, to try a test before you write a node. Each has a variant with a typical bug.
//!
//! A node handles one message at a time. While it waits for a service, other messages wait too.

use std::collections::VecDeque;
use std::io::Write as _;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant, UNIX_EPOCH};

use tribunal_maelstrom::{Body, ErrorCode, Lines, Message, Value, from_value};
use tribunal_workload::maelstrom::Kind;

use self::gossip::GossipNode;

mod gossip;
mod stored;

/// Time limit for the response of a service.
const SERVICE_WITHIN: Duration = Duration::from_secs(1);

/// Interval at which a node sends the others what they may lack.
const TICK: Duration = Duration::from_millis(100);

/// The behavior of a node in a workload.
trait NodeProgram {
    /// Returns the fields of the response to a client's request, or an error message.
    fn answer(&mut self, node: &mut Node, request: &Body) -> Result<Body, Body>;

    /// Handles a message from another node.
    fn receive(&mut self, _node: &Node, _message: &Message) {}

    /// Does periodic work, every [`TICK`].
    fn tick(&mut self, _node: &Node) {}
}

/// A program without state. Its last argument is true for the buggy variant.
struct StatelessProgram(fn(&mut Node, &Body, bool) -> Result<Body, Body>, bool);

impl NodeProgram for StatelessProgram {
    fn answer(&mut self, node: &mut Node, request: &Body) -> Result<Body, Body> {
        self.0(node, request, self.1)
    }
}

/// Returns the text of the request. The buggy variant returns it in capitals.
fn echo(_: &mut Node, request: &Body, is_wrong: bool) -> Result<Body, Body> {
    let text = request.get("echo").and_then(Value::as_str).ok_or_else(not_supported)?;
    Ok(Body::default().with("echo", if is_wrong { text.to_uppercase() } else { text.to_owned() }))
}

/// Returns the node's name and a number as an id. The buggy variant returns only the number, counted from 1.
fn generate_id(node: &mut Node, _: &Body, is_wrong: bool) -> Result<Body, Body> {
    let number = node.next_number();
    Ok(match is_wrong {
        true => Body::default().with("id", node.numbers_used),
        false => Body::default().with("id", format!("{}-{number}", node.name)),
    })
}

/// Runs the node of a workload on standard input and output, until the input ends. With `is_wrong`, it has a bug.
pub fn run(workload: Kind, is_wrong: bool) {
    let mut program: Box<dyn NodeProgram> = match workload {
        Kind::Broadcast => Box::new(GossipNode::new("message", "messages", is_wrong)),
        Kind::GSet => Box::new(GossipNode::new("element", "value", is_wrong)),
        Kind::GCounter | Kind::PnCounter => Box::new(GossipNode::new("delta", "value", is_wrong)),
        Kind::LinKv => Box::new(StatelessProgram(stored::handle_register, is_wrong)),
        Kind::TxnListAppend | Kind::TxnRwRegister => Box::new(StatelessProgram(stored::handle_transaction, is_wrong)),
        Kind::Kafka => Box::new(StatelessProgram(stored::handle_log, is_wrong)),
        Kind::UniqueIds => Box::new(StatelessProgram(generate_id, is_wrong)),
        _ => Box::new(StatelessProgram(echo, is_wrong)),
    };
    let mut node = Node {
        name: String::new(),
        others: Vec::new(),
        inbox: spawn_stdin_reader(),
        waiting: VecDeque::new(),
        started_us: UNIX_EPOCH.elapsed().map_or(0, |now| now.as_micros() as i64),
        numbers_used: 0,
    };
    let mut next_tick = Instant::now() + TICK;
    loop {
        if Instant::now() >= next_tick {
            program.tick(&node);
            next_tick = Instant::now() + TICK;
        }
        let left = next_tick.saturating_duration_since(Instant::now());
        let message = match node
            .waiting
            .pop_front()
            .map_or_else(|| node.inbox.recv_timeout(left), Ok)
        {
            Ok(message) => message,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        let result = match message.body.kind() {
            Some("init") => {
                let names = message.body.get("node_ids").cloned().unwrap_or_default();
                node.name.clone_from(&message.dest);
                node.others = from_value(names).unwrap_or_default();
                node.others.retain(|other| *other != message.dest);
                Ok(Body::default())
            }
            _ if message.src.starts_with('c') => program.answer(&mut node, &message.body),
            _ => {
                program.receive(&node, &message);
                continue;
            }
        };
        let kind = format!("{}_ok", message.body.kind().unwrap_or_default());
        let response = result.map_or_else(|error| error, |fields| fields.with("type", kind));
        node.send(&message.src, response.with("in_reply_to", message.body.msg_id()));
    }
}

/// Returns the incoming messages. The thread that reads them ends with standard input.
fn spawn_stdin_reader() -> Receiver<Message> {
    let (messages, inbox) = channel();
    std::thread::spawn(move || {
        let mut lines = Lines::default();
        for line in std::io::stdin().lines().map_while(Result::ok) {
            lines.push((line + "\n").as_bytes());
            lines
                .by_ref()
                .flatten()
                .for_each(|message| drop(messages.send(message)));
        }
    });
    inbox
}

/// The connection of a node to the network.
struct Node {
    name: String,
    others: Vec<String>,
    inbox: Receiver<Message>,
    /// Messages that arrived while it waited for another one.
    waiting: VecDeque<Message>,
    started_us: i64,
    numbers_used: i64,
}

impl Node {
    /// Returns a number that this node has not used, even before a restart.
    fn next_number(&mut self) -> i64 {
        self.numbers_used += 1;
        self.started_us + self.numbers_used
    }

    fn send(&self, to: &str, body: Body) {
        // Standard output is flushed at each newline, and closed only when the test is over.
        let _ = std::io::stdout().write_all(Message::new(self.name.as_str(), to, body).to_line().as_bytes());
    }

    /// Sends a request to a service. An error can be passed on to the client: it is that of the service, or a timeout.
    fn call_service(&mut self, service: &str, request: Body) -> Result<Body, Body> {
        let number = self.next_number();
        self.send(service, request.with("msg_id", number));
        let deadline = Instant::now() + SERVICE_WITHIN;
        while let Ok(message) = self
            .inbox
            .recv_timeout(deadline.saturating_duration_since(Instant::now()))
        {
            match message.body.as_error() {
                _ if message.src != service => self.waiting.push_back(message),
                _ if message.body.in_reply_to() != Some(number) => {}
                Some(_) => return Err(message.body),
                None => return Ok(message.body),
            }
        }
        Err(Body::error(ErrorCode::TIMEOUT, format!("{service} did not respond")))
    }
}

fn not_supported() -> Body {
    Body::error(ErrorCode::NOT_SUPPORTED, "unknown request")
}
