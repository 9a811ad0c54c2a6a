//! The requests of clients in each workload, and how their answers are recorded.
//!
//! Source: `doc/workloads.md` of <https://github.com/jepsen-io/maelstrom>. Functions and inputs are recorded in the
//! form of the checker's specifications, if there is one for the workload.

use std::fmt;
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, ErrorCode};

mod kafka;
mod register;
mod simple;
mod txn;

/// The workloads.
#[derive(Clone, Copy, Debug, PartialEq, Eq, clap::ValueEnum)]
pub enum Workload {
    /// Broadcast messages to all nodes
    Broadcast,
    /// Return each request as it was sent
    Echo,
    /// A counter that only grows, eventually consistent
    GCounter,
    /// A set that only grows, eventually consistent
    GSet,
    /// Logs with offsets, as in Kafka
    Kafka,
    /// A linearizable key-value store
    LinKv,
    /// A counter that grows and shrinks, eventually consistent
    PnCounter,
    /// Transactions that append to lists and read them
    TxnListAppend,
    /// Transactions that write registers and read them
    TxnRwRegister,
    /// Ids that are never given out twice
    UniqueIds,
}

impl Workload {
    /// Returns true if each node is read again after all faults have ended.
    pub fn has_final_reads(self) -> bool {
        matches!(
            self,
            Self::Broadcast | Self::GCounter | Self::GSet | Self::Kafka | Self::PnCounter
        )
    }

    /// Returns how long a client waits for an answer, with this latency between nodes.
    pub fn patience(self, latency: Duration) -> Duration {
        match self {
            Self::LinKv => (latency * 10).max(Duration::from_secs(1)),
            _ => Duration::from_secs(5),
        }
    }

    /// Returns the generator of its operations.
    pub fn load(self, shape: Shape) -> Box<dyn Load> {
        match self {
            Self::Echo => Box::new(simple::Echo),
            Self::UniqueIds => Box::new(simple::UniqueIds),
            Self::Broadcast => Box::new(simple::Growing::new("broadcast", "message", "messages")),
            Self::GSet => Box::new(simple::Growing::new("add", "element", "value")),
            Self::GCounter => Box::new(simple::Counter::new(0)),
            Self::PnCounter => Box::new(simple::Counter::new(-5)),
            Self::LinKv => Box::new(register::Registers::new(shape)),
            Self::TxnListAppend => Box::new(txn::Transactions::new("append", shape)),
            Self::TxnRwRegister => Box::new(txn::Transactions::new("w", shape)),
            Self::Kafka => Box::new(kafka::Kafka::new(shape)),
        }
    }
}

impl fmt::Display for Workload {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let value = clap::ValueEnum::to_possible_value(self).expect("no workload is hidden");
        f.pad(value.get_name())
    }
}

/// The use of keys, and the size of transactions.
#[derive(Clone, Copy, Debug)]
pub struct Shape {
    /// Number of keys in use at a time; none for the workload's default.
    pub keys: Option<u32>,
    /// Largest number of operations in a transaction.
    pub txn_length: u32,
    /// Number of writes to a key before it is replaced by a new one.
    pub writes_per_key: u32,
}

/// An operation that is about to be sent.
#[derive(Clone, Debug)]
pub struct Op {
    /// The input, as it is recorded.
    pub input: Value,
    /// The request.
    pub request: Body,
    /// True if it changes nothing, so that without an answer it counts as failed.
    pub is_read: bool,
}

impl Op {
    fn read(input: Value, request: Body) -> Self {
        Self {
            input,
            request,
            is_read: true,
        }
    }

    fn update(input: Value, request: Body) -> Self {
        Self {
            input,
            request,
            is_read: false,
        }
    }

    /// Returns its name in the history, which is the type of its request.
    pub fn function(&self) -> &str {
        self.request.kind().unwrap_or_default()
    }
}

/// Draws the operations of a workload, and interprets their answers.
pub trait Load: Send {
    /// Returns the next operation of a worker.
    fn next(&mut self, worker: usize, rng: &mut ChaCha8Rng) -> Op;

    /// Returns the output in an answer, as it is recorded.
    ///
    /// # Errors
    /// The expected form, if the answer has another one.
    fn answered(&mut self, worker: usize, op: &Op, answer: &Value) -> Result<Value, &'static str>;

    /// Returns the output of an error that is a valid answer, such as a comparison that failed or a key that is absent.
    fn output_of_error(&self, _op: &Op, _error: ErrorCode) -> Option<Value> {
        None
    }

    /// Returns the next final read of a worker that has had `answers` answers since all faults ended, and the time to
    /// wait before it; none if the worker has read everything.
    fn last(&mut self, _worker: usize, _answers: usize) -> Option<(Duration, Op)> {
        None
    }
}

/// Time between two reads of a node that may still receive updates from others.
const READ_AGAIN_AFTER: Duration = Duration::from_secs(1);

/// The keys in use. After a number of writes a key is replaced by a new one, so that the history of each stays short.
#[derive(Debug)]
struct Keys {
    /// Each key in use, with the number of values that were written to it.
    in_use: Vec<(i64, i64)>,
    next: i64,
    writes_max: i64,
}

impl Keys {
    fn new(count: u32, writes_max: u32) -> Self {
        let next = i64::from(count.max(1));
        Self {
            in_use: (0..next).map(|key| (key, 0)).collect(),
            next,
            writes_max: i64::from(writes_max.max(1)),
        }
    }

    fn any(&self, rng: &mut ChaCha8Rng) -> i64 {
        self.in_use[rng.random_range(0..self.in_use.len())].0
    }

    /// Returns a key, with a value that was never written to it.
    fn fresh_value(&mut self, rng: &mut ChaCha8Rng) -> (i64, i64) {
        let index = rng.random_range(0..self.in_use.len());
        let (key, written) = &mut self.in_use[index];
        *written += 1;
        let drawn = (*key, *written);
        if *written >= self.writes_max {
            self.in_use[index] = (self.next, 0);
            self.next += 1;
        }
        drawn
    }
}
