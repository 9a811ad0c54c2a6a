//! Maelstrom's ten workloads, with the keys and values that its tutorials expect.
//!
//! Unlike other generators, those of one run share their state, because Maelstrom numbers values without gaps and
//! retires a key after a number of writes by all clients. So create a new [`MaelstromWorkload`] for each run.
//!
//! Source: `doc/workloads.md` of <https://github.com/jepsen-io/maelstrom>.

use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Value, named_enum};
use tribunal_maelstrom::{Body, ErrorCode};

use crate::classify::Access;
use crate::client::{Call, Response};
use crate::definition::{GeneratorContext, Profile, Protocol, Workload};
use crate::generator::{BadReply, Generator, Next, Op};
use crate::recorder::Completion;
use crate::rpc;

pub(crate) mod kafka;
mod keyed;
mod keyless;
#[cfg(test)]
mod tests;

named_enum! {
    /// The names of Maelstrom's workloads.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    #[non_exhaustive]
    pub enum Kind: &'static str {
        /// Messages that must reach all nodes.
        Broadcast = "broadcast" => "Broadcast messages to all nodes",
        /// Requests that must come back unchanged.
        Echo = "echo" => "Return each request unchanged",
        /// A counter that only grows.
        GCounter = "g-counter" => "A counter that only grows, eventually consistent",
        /// A set that only grows.
        GSet = "g-set" => "A set that only grows, eventually consistent",
        /// Logs with offsets.
        Kafka = "kafka" => "Logs with offsets, as in Kafka",
        /// Linearizable registers.
        LinKv = "lin-kv" => "A linearizable key-value store",
        /// A counter that grows and shrinks.
        PnCounter = "pn-counter" => "A counter that grows and shrinks, eventually consistent",
        /// Transactions over lists.
        TxnListAppend = "txn-list-append" => "Transactions that append to lists and read them",
        /// Transactions over registers.
        TxnRwRegister = "txn-rw-register" => "Transactions that write registers and read them",
        /// An id generator.
        UniqueIds = "unique-ids" => "Generate unique IDs",
    }
}

impl Kind {
    /// Returns a one-line description.
    pub fn about(self) -> &'static str {
        self.details()
    }

    /// Returns the name of the specification that its histories are checked against.
    pub fn specification(self) -> &'static str {
        match self {
            Self::LinKv => "cas-register",
            Self::TxnListAppend => "list-append",
            Self::TxnRwRegister => "rw-register",
            other => other.name(),
        }
    }

    /// Returns true if its operations are transactions.
    pub fn is_transactional(self) -> bool {
        matches!(self, Self::TxnListAppend | Self::TxnRwRegister)
    }

    /// Returns true if nodes may take time to converge after the last write.
    pub fn is_eventually_consistent(self) -> bool {
        use Kind::{Broadcast, GCounter, GSet, Kafka, PnCounter};
        matches!(self, Broadcast | GCounter | GSet | Kafka | PnCounter)
    }

    /// Returns Maelstrom's timeout for an operation, given the mean latency between nodes.
    pub fn timeout(self, latency: Duration) -> Duration {
        match self {
            Self::LinKv => latency.saturating_mul(10).max(Duration::from_secs(1)),
            _ => Duration::from_secs(5),
        }
    }
}

/// One of Maelstrom's workloads, for one run.
pub struct MaelstromWorkload {
    kind: Kind,
    recovery_time: Duration,
    traffic: Arc<Mutex<dyn WorkloadState>>,
}

impl MaelstromWorkload {
    /// Creates the workload. `keys` are in use at a time (`None` for the default), and a new one replaces each after
    /// `writes_per_key` writes. A transaction has up to `txn_length_max` steps.
    pub fn new(kind: Kind, keys: Option<u32>, writes_per_key: u32, txn_length_max: u32) -> Self {
        fn share_state(traffic: impl WorkloadState) -> Arc<Mutex<dyn WorkloadState>> {
            Arc::new(Mutex::new(traffic))
        }
        let keys = |default| ActiveKeys::new(keys.unwrap_or(default), writes_per_key);
        let transactions = |write| keyed::TxnWorkload::new(write, keys(10), txn_length_max);
        Self {
            kind,
            recovery_time: Duration::ZERO,
            traffic: match kind {
                Kind::Echo => share_state(keyless::Echo),
                Kind::UniqueIds => share_state(keyless::UniqueIds),
                Kind::Broadcast => share_state(keyless::SetWorkload::new("broadcast", "message", "messages")),
                Kind::GSet => share_state(keyless::SetWorkload::new("add", "element", "value")),
                Kind::GCounter => share_state(keyless::CounterWorkload::new(0)),
                Kind::PnCounter => share_state(keyless::CounterWorkload::new(-5)),
                Kind::LinKv => share_state(keyed::RegisterWorkload::new(keys(5))),
                Kind::TxnListAppend => share_state(transactions("append")),
                Kind::TxnRwRegister => share_state(transactions("w")),
                Kind::Kafka => share_state(kafka::KafkaWorkload::new(keys(4))),
            },
        }
    }

    /// Sets the time from the end of the faults to the final reads.
    pub fn set_recovery_time(&mut self, time: Duration) {
        self.recovery_time = time;
    }
}

impl Workload for MaelstromWorkload {
    fn name(&self) -> &str {
        self.kind.name()
    }

    fn about(&self) -> &str {
        self.kind.about()
    }

    fn specification(&self) -> Option<&str> {
        Some(self.kind.specification())
    }

    fn supports(&self, protocol: Protocol) -> bool {
        protocol == Protocol::Messages
    }

    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator> {
        Box::new(ClientGenerator {
            client: context.lane.index,
            traffic: Arc::clone(&self.traffic),
            last: Convergence::Complete,
            unchanged: 0,
            waits: 0,
        })
    }

    fn summary(&self, _: &str, _: u32) -> Option<String> {
        let words = match self.kind {
            Kind::Echo => "echoed",
            Kind::UniqueIds => "with unique IDs",
            Kind::Kafka => "on logs that kept every message in order",
            kind if kind.is_eventually_consistent() => "on nodes that converged",
            _ => return None,
        };
        Some(words.to_owned())
    }

    fn profile(&self) -> Profile {
        Profile {
            checks_liveness: false,
            recovery_time: self.recovery_time,
            // Maelstrom allows a node to reject requests permanently, for example if it is not the leader.
            needs_final_reads: self.kind.is_eventually_consistent(),
            ..Profile::default()
        }
    }
}

/// The state of a workload, which all of its clients share.
trait WorkloadState: Send + 'static {
    /// Returns the next operation of a client.
    fn next(&mut self, client: u32, rng: &mut ChaCha8Rng) -> Op;

    /// Returns a client's next final read of `key`.
    fn read(&self, _client: u32, _key: &str) -> Op {
        build_op(Access::Read, "read", Value::Null, |body| body)
    }

    /// Returns the output in a successful response.
    fn output(&self, op: &Op, body: &Body) -> Result<Value, BadReply>;

    /// Returns the output for an error that is a result, such as a comparison that failed.
    fn output_of_error(&self, _op: &Op, _code: ErrorCode) -> Option<Value> {
        None
    }

    /// Takes note of a successful operation, and returns whether the node needs another final read after it.
    fn observe(&mut self, _client: u32, _op: &Op, _output: &Value) -> Convergence {
        Convergence::Complete
    }

    /// Returns the keys of an operation that must be read at the end.
    fn final_read_keys(&self, op: &Op) -> Vec<String> {
        vec![op.key.clone()]
    }
}

/// What a final read shows about its node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Convergence {
    /// It has every acknowledged write.
    Complete,
    /// It returned a part of its data, and the next part can be read at once.
    Partial,
    /// It lacks writes, but has changed since the previous read.
    Changed,
    /// It lacks writes and has not changed.
    Unchanged,
}

/// Time between two final reads of a node that lacks writes.
const REREAD_INTERVAL: Duration = Duration::from_secs(1);

/// Number of unchanged final reads after which a node counts as settled.
const UNCHANGED_MAX: u32 = 3;

/// Maximum number of repetitions of the final read of a node that keeps changing.
const WAITS_MAX: u32 = 20;

/// The generator of one client.
struct ClientGenerator {
    client: u32,
    traffic: Arc<Mutex<dyn WorkloadState>>,
    last: Convergence,
    /// Number of consecutive reads that were [`Convergence::Unchanged`].
    unchanged: u32,
    /// Number of reads that lacked writes.
    waits: u32,
}

impl ClientGenerator {
    fn lock_state(&self) -> MutexGuard<'_, dyn WorkloadState> {
        self.traffic.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Generator for ClientGenerator {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        self.lock_state().next(self.client, rng)
    }

    fn read(&self, key: &str) -> Op {
        self.lock_state().read(self.client, key)
    }

    /// Only the liveness phase calls this, and these workloads have none.
    fn write(&mut self, key: &str) -> Op {
        self.read(key)
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        self.lock_state().output(op, rpc::expect_ok_body(op, response)?)
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        rpc::complete_single_request(self, op, responses, |code| self.lock_state().output_of_error(op, code))
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        let Completion::Ok(reply) = completion else { return };
        let last = self.lock_state().observe(self.client, op, &reply.output);
        self.last = last;
        self.unchanged = if last == Convergence::Unchanged {
            self.unchanged + 1
        } else {
            0
        };
        self.waits = self.waits.saturating_add(u32::from(last != Convergence::Partial));
    }

    fn is_read_out(&self, _: &str) -> bool {
        self.last == Convergence::Complete || self.unchanged >= UNCHANGED_MAX || self.waits >= WAITS_MAX
    }

    fn reread_delay(&self) -> Duration {
        match self.last {
            Convergence::Complete | Convergence::Partial => Duration::ZERO,
            Convergence::Changed | Convergence::Unchanged => REREAD_INTERVAL,
        }
    }

    fn touched(&self, op: &Op) -> Vec<String> {
        self.lock_state().final_read_keys(op)
    }

    fn keys(&self) -> Vec<String> {
        vec![OBJECT.to_owned()]
    }
}

/// The key of operations that concern all data of a node.
const OBJECT: &str = "object";

/// Creates an operation. `fields` adds the arguments to its request.
fn build_op(access: Access, function: &'static str, input: Value, fields: impl FnOnce(Body) -> Body) -> Op {
    Op {
        function,
        input,
        key: OBJECT.to_owned(),
        access,
        call: Call::Message(fields(Body::of_type(function))),
    }
}

/// Returns the error for a response that is not as `expected`.
fn malformed_reply_error(op: &Op, expected: &str) -> BadReply {
    BadReply(format!("{}_ok must have {expected}", op.function))
}

/// The keys in use. A new key replaces one that has had its writes, so that the history of each key stays short.
struct ActiveKeys {
    /// Each key in use, with the number of values that were written to it.
    in_use: Vec<(i64, i64)>,
    next: i64,
    writes_max: i64,
}

impl ActiveKeys {
    fn new(count: u32, writes_max: u32) -> Self {
        let next = i64::from(count.max(1));
        Self {
            in_use: (0..next).map(|key| (key, 0)).collect(),
            next,
            writes_max: writes_max.into(),
        }
    }

    fn random_key(&self, rng: &mut ChaCha8Rng) -> i64 {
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
