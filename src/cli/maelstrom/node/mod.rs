//! `tribunal maelstrom node`: an example node for each workload, to try a test before writing a node. With `--wrong` it
//! has a typical bug of that workload, to show how the test finds it.
//!
//! A node handles one message at a time. While it waits for a service, other messages wait, too.

use std::collections::{BTreeSet, VecDeque};
use std::io::BufRead as _;
use std::sync::mpsc::{Receiver, RecvTimeoutError, channel};
use std::time::{Duration, Instant};

use clap::Args;
use tribunal_maelstrom::{Body, ErrorCode, Lines, Message, Value};

use super::workload::Workload;
use crate::cli::output;

mod gossip;
mod simple;
mod stored;

/// Time limit for the answer of a service.
const SERVICE_WITHIN: Duration = Duration::from_secs(1);

/// Interval at which a node repeats to others what they may not know.
const TICK: Duration = Duration::from_millis(100);

/// Flags of `tribunal maelstrom node`.
#[derive(Clone, Debug, Args)]
pub struct NodeArgs {
    /// Workload to serve
    #[arg(short, long, value_name = "NAME")]
    workload: Workload,
    /// Make the typical mistake of that workload
    #[arg(long)]
    wrong: bool,
}

/// The behaviour of a node in a workload.
trait Program {
    /// Answers the request of a client.
    fn answer(&mut self, node: &mut Node, request: &Message) -> Result<Body, Body>;

    /// Handles a message from another node.
    fn hear(&mut self, _node: &mut Node, _message: &Message) {}

    /// Does regular work, called every [`TICK`].
    fn tick(&mut self, _node: &mut Node) {}
}

/// Runs `tribunal maelstrom node`, until standard input ends.
pub fn run(args: &NodeArgs) -> u8 {
    let mut program: Box<dyn Program> = match args.workload {
        Workload::Echo => Box::new(simple::Echo { is_wrong: args.wrong }),
        Workload::UniqueIds => Box::new(simple::Ids::new(args.wrong)),
        Workload::Broadcast => Box::new(gossip::Growing::new("message", "messages", args.wrong)),
        Workload::GSet => Box::new(gossip::Growing::new("element", "value", args.wrong)),
        Workload::GCounter | Workload::PnCounter => Box::new(gossip::Counter::new(args.wrong)),
        Workload::LinKv => Box::new(stored::Proxy { is_wrong: args.wrong }),
        Workload::TxnListAppend | Workload::TxnRwRegister => Box::new(stored::Transactions { is_wrong: args.wrong }),
        Workload::Kafka => Box::new(stored::Logs { is_wrong: args.wrong }),
    };
    let mut node = Node {
        name: String::new(),
        names: Vec::new(),
        inbox: incoming(),
        waiting: VecDeque::new(),
        sent: 0,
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
            Err(RecvTimeoutError::Disconnected) => return 0,
        };
        if message.body.kind() == Some("init") {
            node.is_called(&message.body);
            node.reply(&message, Body::of_type("init_ok"));
        } else if message.src.starts_with('c') {
            let answer = program.answer(&mut node, &message);
            node.reply(&message, answer.unwrap_or_else(|error| error));
        } else {
            program.hear(&mut node, &message);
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
    sent: i64,
}

impl Node {
    fn is_called(&mut self, init: &Body) {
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
        output::raw(&Message::new(self.name.as_str(), to, body).to_line());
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
