//! An example node for each workload, to try a test before you write a node. Each has a variant with a typical bug.
//!
//! A node handles one message at a time. While it waits for a service, other messages wait, too.

use std::collections::{BTreeSet, VecDeque};
use std::io::{BufRead as _, Write as _};
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant, UNIX_EPOCH};

use tribunal_maelstrom::{Body, ErrorCode, Lines, Message, Value};
use tribunal_workload::maelstrom::Kind;

mod gossip;
mod simple;
mod stored;

/// Time limit for the answer of a service.
const SERVICE_WITHIN: Duration = Duration::from_secs(1);

/// Interval at which a node repeats to others what they may not know.
const TICK: Duration = Duration::from_millis(100);

/// The behavior of a node in a workload.
trait Program {
    /// Answers the request of a client.
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body>;

    /// Handles a message from another node.
    fn receive(&mut self, _node: &mut Node, _message: &Message) {}

    /// Does regular work, called every [`TICK`].
    fn tick(&mut self, _node: &mut Node) {}
}

/// Runs the node of a workload on standard input and output, until the input ends. With `is_wrong`, it has a bug.
pub fn run(workload: Kind, is_wrong: bool) {
    let mut program: Box<dyn Program> = match workload {
        Kind::UniqueIds => Box::new(simple::Ids::new(is_wrong)),
        Kind::Broadcast => Box::new(gossip::Growing::new("message", "messages", is_wrong)),
        Kind::GSet => Box::new(gossip::Growing::new("element", "value", is_wrong)),
        Kind::GCounter | Kind::PnCounter => Box::new(gossip::Counter::new(is_wrong)),
        Kind::LinKv => Box::new(stored::Proxy { is_wrong }),
        Kind::TxnListAppend | Kind::TxnRwRegister => Box::new(stored::Transactions { is_wrong }),
        Kind::Kafka => Box::new(stored::Logs { is_wrong }),
        _ => Box::new(simple::Echo { is_wrong }),
    };
    let mut node = Node {
        name: String::new(),
        names: Vec::new(),
        inbox: incoming(),
        waiting: VecDeque::new(),
        // A restarted node must not reuse a number, so it starts at the current time.
        sent: UNIX_EPOCH.elapsed().map_or(0, |now| now.as_micros() as i64),
    };
    let mut next_tick = Instant::now() + TICK;
    loop {
        if Instant::now() >= next_tick {
            program.tick(&mut node);
            next_tick = Instant::now() + TICK;
        }
        let message = match node.next(next_tick) {
            Ok(message) => message,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return,
        };
        if message.body.kind() == Some("init") {
            node.initialize(&message.body);
            node.reply(&message, Body::of_type("init_ok"));
        } else if message.src.starts_with('c') {
            let answer = program.answer(&mut node, &message);
            node.reply(&message, answer.unwrap_or_else(|error| error));
        } else {
            program.receive(&mut node, &message);
        }
    }
}

/// Returns the incoming messages. The thread that reads them ends with standard input.
fn incoming() -> Receiver<Message> {
    let (messages, inbox) = channel();
    std::thread::spawn(move || {
        let mut lines = Lines::default();
        let mut input = std::io::stdin().lock();
        while let Ok(bytes @ [_, ..]) = input.fill_buf() {
            lines.push(bytes);
            let length = bytes.len();
            input.consume(length);
            for message in lines.by_ref().flatten() {
                if messages.send(message).is_err() {
                    return;
                }
            }
        }
    });
    inbox
}

/// The connection of a node to the network.
struct Node {
    name: String,
    /// The names of all nodes, including this one.
    names: Vec<String>,
    inbox: Receiver<Message>,
    /// Messages that arrived while it waited for another one.
    waiting: VecDeque<Message>,
    /// The number of the last request or id.
    sent: i64,
}

impl Node {
    fn initialize(&mut self, init: &Body) {
        let text = |value: &Value| value.as_str().unwrap_or_default().to_owned();
        self.name = init.get("node_id").map(text).unwrap_or_default();
        let names = init.get("node_ids").and_then(Value::as_array);
        self.names = names.map(|names| names.iter().map(text).collect()).unwrap_or_default();
    }

    fn others(&self) -> BTreeSet<String> {
        self.names.iter().filter(|name| **name != self.name).cloned().collect()
    }

    fn next(&mut self, until: Instant) -> Result<Message, RecvTimeoutError> {
        match self.waiting.pop_front() {
            Some(message) => Ok(message),
            None => self.inbox.recv_timeout(until.saturating_duration_since(Instant::now())),
        }
    }

    fn send(&self, to: &str, body: Body) {
        let line = Message::new(self.name.as_str(), to, body).to_line();
        // Standard output is flushed at each newline, and closed only when the test is over.
        let _ = std::io::stdout().write_all(line.as_bytes());
    }

    fn reply(&self, request: &Message, body: Body) {
        if let Some(number) = request.body.msg_id() {
            self.send(&request.src, body.with("in_reply_to", number));
        }
    }

    /// Sends a request to a service. An error can be passed on to the client: it
    /// is that of the service, or a timeout, after which the result is unknown.
    fn ask(&mut self, service: &str, request: Body) -> Result<Body, Body> {
        self.sent += 1;
        let number = self.sent;
        self.send(service, request.with("msg_id", number));
        let deadline = Instant::now() + SERVICE_WITHIN;
        loop {
            let left = deadline.saturating_duration_since(Instant::now());
            let Ok(message) = self.inbox.recv_timeout(left) else {
                return Err(Body::error(ErrorCode::TIMEOUT, format!("{service} did not answer")));
            };
            if message.src != service {
                self.waiting.push_back(message);
            } else if message.body.in_reply_to() == Some(number) {
                let Message { mut body, .. } = message;
                body.0.shift_remove("in_reply_to");
                return match body.as_error() {
                    Some(_) => Err(body),
                    None => Ok(body),
                };
            }
        }
    }
}

fn not_supported() -> Body {
    Body::error(ErrorCode::NOT_SUPPORTED, "no such request")
}
