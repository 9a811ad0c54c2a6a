//! The interface of a workload's generator, and the list of workloads.

use std::fmt::Display;
use std::str::FromStr;
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tribunal_history::{Cause, Value, named_enum};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request;

use crate::classify::Access;
use crate::client::{Call, Response, Service, ServiceResponse};
use crate::recorder::Completion;
use crate::write_kind::WriteKind;

/// An operation as it is recorded, with its first request, which is usually the only one.
#[derive(Clone, Debug, PartialEq)]
pub struct Op {
    /// The function's name in the specification.
    pub function: &'static str,
    /// The arguments, in the form that the specification parses.
    pub input: Value,
    /// The key of the operation.
    pub key: String,
    /// The effect that the first request may have.
    pub access: Access,
    /// The request.
    pub call: Call,
}

impl Op {
    /// Makes an operation of the key-value API; its access follows from the request.
    pub(crate) fn new(function: &'static str, key: impl Into<String>, input: Value, call: Call) -> Self {
        Self {
            function,
            input,
            key: key.into(),
            access: call_access(&call),
            call,
        }
    }

    /// Like [`Op::new`], for an operation whose only argument is its key.
    pub(crate) fn on_key(function: &'static str, key: &str, call: Call) -> Self {
        Self::new(function, key, Value::map([("key", key.into())]), call)
    }

    /// Makes an operation that sends a [`service`](Generator::service) request. Its call is never sent.
    pub(crate) fn for_service(function: &'static str, input: Value, access: Access) -> Self {
        Self {
            function,
            input,
            key: String::new(),
            access,
            call: Call::Range(pb::RangeRequest::default()),
        }
    }
}

/// The next step of an operation, given the responses so far.
#[derive(Clone, Debug, PartialEq)]
pub enum Next {
    /// The operation is complete, with this output.
    Done(Value),
    /// The operation needs one more request, which may have this effect. None of the earlier ones had an effect.
    Ask(Call, Access),
    /// The operation failed: none of its requests had an effect, and none will.
    Failed(Cause),
}

/// Generates the operations of one client. Equal random numbers and equal responses give equal operations.
pub trait Generator: Send + 'static {
    /// Generates the next operation.
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op;

    /// Returns the operations that one client performs before all others start.
    fn setup(&self) -> Vec<Op> {
        Vec::new()
    }

    /// Returns true if there is no next operation.
    fn is_exhausted(&self) -> bool {
        false
    }

    /// Returns true if the next operation belongs with the last one and should follow it without a pause.
    fn is_mid_sequence(&self) -> bool {
        false
    }

    /// Makes a linearizable read of `key`.
    fn read(&self, key: &str) -> Op;

    /// Makes an unconditional write to `key`, of a value that no other operation writes.
    fn write(&mut self, key: &str) -> Op;

    /// Makes a write to `key` that is conditional on the value that this client saw last, if the workload has those.
    #[doc(hidden)]
    fn conditional_write(&mut self, key: &str) -> Op {
        self.write(key)
    }

    /// Makes a compare-and-set that expects this value, if the client can send one without having read the key.
    #[doc(hidden)]
    fn swap_from(&mut self, _key: &str, _expect: i64) -> Option<Op> {
        None
    }

    /// Returns the kinds of write that the client has, the plain one first.
    #[doc(hidden)]
    fn write_kinds(&self) -> Vec<WriteKind> {
        vec![WriteKind::Plain]
    }

    /// Makes a write of one of those kinds, to the key or the element of `plain`. If the kind needs an earlier write, `plain`
    /// has succeeded. Otherwise it was not sent.
    #[doc(hidden)]
    fn write_of_kind(&mut self, _kind: WriteKind, plain: Op) -> Op {
        plain
    }

    /// Returns the output of `op` that `response` contains, in the form that the specification parses. An impossible
    /// value is still an output, and evidence; an error means that the response does not have the shape of a response
    /// to `op`.
    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply>;

    /// Returns the next step of an operation, given the responses to its requests so far, at least one. Most operations
    /// have only one request.
    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        match responses {
            [.., last] => self.understand(op, last).map(Next::Done),
            [] => Err(BadReply("no response".to_owned())),
        }
    }

    /// Returns the request that `op` sends in place of its call, if it is not part of the key-value API.
    fn service(&self, _op: &Op) -> Option<Service> {
        None
    }

    /// Returns the output of `op` that the response to its [`service`](Self::service) request contains.
    fn served(&self, op: &Op, _answer: &ServiceResponse) -> Result<Value, BadReply> {
        Err(BadReply(format!("{} is not a service", op.function)))
    }

    /// Returns whether `key` needs no further read after one that succeeded. A queue is read until it is empty.
    fn is_read_out(&self, _key: &str) -> bool {
        true
    }

    /// Makes the reads of a queue stop when it is empty, without recording that no value is left.
    fn defer_drain(&mut self) {}

    /// Returns the time to wait before a key that is not [drained](Self::is_read_out) is read again.
    fn reread_delay(&self) -> Duration {
        Duration::ZERO
    }

    /// Returns true if the success of `op` shows that the store accepts writes.
    fn is_write(&self, op: &Op) -> bool {
        op.access != Access::Read
    }

    /// Returns the keys that an operation accesses.
    fn touched(&self, op: &Op) -> Vec<String> {
        vec![op.key.clone()]
    }

    /// Tells the generator how an operation of its own client ended.
    fn observe(&mut self, op: &Op, completion: &Completion);

    /// Returns keys that exist from the start, for probing the cluster.
    fn keys(&self) -> Vec<String>;
}

/// Returns whether a request may change the store.
fn call_access(call: &Call) -> Access {
    match call {
        Call::Range(_) => Access::Read,
        Call::Txn(request) if is_read_only(request) => Access::Read,
        _ => Access::Write,
    }
}

fn is_read_only(txn: &pb::TxnRequest) -> bool {
    let mut operations = txn.success.iter().chain(&txn.failure);
    operations.all(|operation| match &operation.request {
        Some(Request::RequestTxn(nested)) => is_read_only(nested),
        Some(Request::RequestRange(_)) | None => true,
        Some(_) => false,
    })
}

/// A response that does not fit the request, with a description of the mismatch.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{0}")]
pub struct BadReply(pub String);

impl BadReply {
    pub(crate) fn wrong_kind() -> Self {
        Self("the response type does not match the request".to_owned())
    }
}

/// The index of one generator among those of a run. Generators share no state, so they use this index to keep their
/// values unique across the run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ClientIndex {
    /// The index, from 0.
    pub index: u32,
    /// The number of clients in the run, including those of the liveness phase. Greater than `index`.
    pub count: u32,
}

/// A source of values that no other client uses: 1 + index, and then every `count`-th number.
#[derive(Clone, Debug)]
pub(crate) struct UniqueValues {
    lane: ClientIndex,
    used: i64,
}

impl UniqueValues {
    pub(crate) fn new(lane: ClientIndex) -> Self {
        assert!(lane.index < lane.count, "lane {} of {}", lane.index, lane.count);
        Self { lane, used: 0 }
    }

    /// Returns the next value.
    pub(crate) fn next_value(&mut self) -> i64 {
        let value = 1 + i64::from(self.lane.index) + self.used * i64::from(self.lane.count);
        self.used += 1;
        value
    }
}

/// Returns the name of a numbered key.
pub(crate) fn key_name(number: impl Display) -> String {
    format!("k{number}")
}

named_enum! {
    /// The built-in workloads.
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    #[non_exhaustive]
    #[doc(hidden)]
    pub enum Workload: &'static str {
        /// Independent registers: read, write, compare-and-set.
        Register = "register" => "reads, writes and compare-and-sets of unique values on independent keys",
        /// Transactions over append-only lists.
        Append = "append" => "transactions that append to lists and read them, several keys at once",
        /// Arbitrary requests of the key-value API.
        Requests = "requests"
            => "random requests from the whole key-value API, including edge cases, checked against a model of \
                 the API",
        /// Leases that are renewed, and leases that are left to expire.
        Lease = "lease" => "leases that are renewed or left to expire while the leader is paused",
        /// Changes of a few keys, and watches of them.
        Watch = "watch"
            => "writes to a few keys, with watches from past, current, future and compacted revisions",
        /// Locks, and changes of the keys that they guard.
        Lock = "lock" => "clients acquire a lock and update the data that it guards",
        /// Lists, watches and guarded updates, like those of Kubernetes.
        Kubernetes = "kubernetes"
            => "lists, watches, guarded updates and compactions, as Kubernetes uses them",
        /// A grow-only set.
        Set = "set" => "adds unique elements to a set and reads it to find lost ones (needs a system file)",
        /// A counter.
        Counter = "counter" => "increments a counter and reads it (needs a system file)",
        /// A queue that must not lose elements.
        Queue = "queue"
            => "enqueues and dequeues unique values, and drains the queue at the end (needs a system file)",
        /// Unique id generation.
        UniqueIds = "unique-ids" => "generates IDs, which must be unique (needs a system file)",
        /// Bank accounts with a constant total.
        Bank = "bank" => "transfers money between accounts and checks that the total is constant (needs a system file)",
        /// Transactions over registers. Unlike those of `Append`, they overwrite values without reading them.
        RwRegister = "rw-register" => "transactions that write and read registers",
        /// Logs with offsets and consumer groups.
        Log = "log" => "appends to logs, and reads them from an offset or as a consumer group (needs a system file)",
        /// Objects that a listing must show.
        Listing = "listing" => "creates and deletes objects, and lists them after each change (needs a system file)",
    }
}

impl Workload {
    /// Returns a one-line description.
    pub fn about(self) -> &'static str {
        self.details()
    }

    /// Returns the name by which the checker knows the workload's specification.
    pub fn specification(self) -> &'static str {
        match self {
            Self::Register => "register",
            Self::Append => "list-append",
            Self::Requests => "etcd-requests",
            Self::Lease => "lease",
            Self::Watch | Self::Kubernetes => "watch",
            Self::Lock => "lock",
            Self::Set => "set",
            Self::Counter => "counter",
            Self::Queue => "total-queue",
            Self::UniqueIds => "unique-ids",
            Self::Bank | Self::Log | Self::Listing | Self::RwRegister => self.name(),
        }
    }

    /// Returns whether clients of etcd's API can run it.
    pub fn is_for_etcd(self) -> bool {
        matches!(self, Self::Register | Self::Append) || self.functions().is_empty()
    }
}

/// The error for an unknown workload name.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("{}", tribunal_history::names::UnknownName::new("workload", .name, Workload::ALL.map(Workload::name)))]
#[doc(hidden)]
pub struct ParseWorkload {
    name: String,
}

impl FromStr for Workload {
    type Err = ParseWorkload;

    fn from_str(text: &str) -> Result<Self, Self::Err> {
        Self::ALL
            .into_iter()
            .find(|workload| workload.name() == text)
            .ok_or_else(|| ParseWorkload { name: text.to_owned() })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn workloads_are_found_by_name() {
        for workload in Workload::ALL {
            assert_eq!(workload.name().parse(), Ok(workload));
        }
        let error = "registre".parse::<Workload>().expect_err("no such workload");
        assert_eq!(
            error.to_string(),
            "unknown workload \"registre\"; did you mean \"register\"?"
        );
    }
}
