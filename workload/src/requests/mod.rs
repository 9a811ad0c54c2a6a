//! The workload `requests`: arbitrary requests of the key-value API, generated from the seed.
//!
//! Ranges at past, current, compacted and future revisions, with limits, orders and filters; puts that keep the value,
//! or name a lease that does not exist; deletes of ranges; transactions with every comparison, nested, and with keys
//! that are changed twice; compactions and defragmentations in between. Many of the requests are rejected, and a
//! rejected request must have no effect. [`recorded`] describes their format in histories.
//!
//! There are few keys, so that requests contend for them. Every value is written by one request only, so that a read
//! identifies the request. A condition on a value uses the last one that the client wrote to the key.
//!
//! Not covered: leases that exist (they have a workload of their own), and watches.

pub mod recorded;

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bytes::Bytes;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::compare::{CompareTarget, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;

use crate::classify::Access;
use crate::client::{Call, Response, Service, ServiceResponse};
use crate::etcd;
use crate::generator::{BadReply, ClientIndex, Generator, Op, UniqueValues, key_name};
use crate::recorder::Completion;
use recorded::function;

/// A lease that is never granted.
const NO_SUCH_LEASE: i64 = 404;

/// Maximum distance of a request's or compaction's revision before the newest one.
const REVISIONS_BACK_MAX: i64 = 30;

/// Maximum distance of a request's revision after the newest one; some of these exist by the time the request arrives.
const REVISIONS_AHEAD_MAX: i64 = 5;

/// Maximum nesting depth of transactions.
const DEPTH_MAX: u32 = 2;

/// A range end after every key of the workload.
pub(crate) const END: &str = "l";

/// The generator of one client.
#[derive(Clone, Debug)]
pub struct Requests {
    keys: NonZeroU32,
    values: UniqueValues,
    /// The newest revision that this client knows of.
    newest: i64,
    /// The last revision that it compacted.
    compacted: i64,
    /// The last value that it wrote to each key.
    written: BTreeMap<String, String>,
}

impl Requests {
    /// Creates the generator of one client, for this number of keys.
    pub fn new(keys: NonZeroU32, lane: ClientIndex) -> Self {
        Self {
            keys,
            values: UniqueValues::new(lane),
            newest: 1,
            compacted: 0,
            written: BTreeMap::new(),
        }
    }

    fn random_key(&self, rng: &mut ChaCha8Rng) -> String {
        key_name(rng.random_range(0..self.keys.get()))
    }

    /// Chooses the end of a range: empty for a single key, another key, or the end of all keys.
    fn random_range_end(&self, rng: &mut ChaCha8Rng, alone: f64) -> Bytes {
        if rng.random_bool(alone) {
            Bytes::new()
        } else if rng.random_bool(0.5) {
            Bytes::from_static(END.as_bytes())
        } else {
            self.random_key(rng).into()
        }
    }

    /// Chooses a revision to read: the current one half of the time, or one that is past, newest, compacted or in the
    /// future.
    fn random_revision(&self, rng: &mut ChaCha8Rng) -> i64 {
        match rng.random_range(0..10) {
            0..5 => 0,
            5 | 6 => self.random_recent_revision(rng),
            7 => self.newest,
            8 => (self.compacted - rng.random_range(0..REVISIONS_AHEAD_MAX)).max(1),
            _ => self.newest + rng.random_range(1..=REVISIONS_AHEAD_MAX),
        }
    }

    fn random_range(&self, rng: &mut ChaCha8Rng) -> pb::RangeRequest {
        let key = self.random_key(rng);
        let mut request = pb::RangeRequest {
            range_end: self.random_range_end(rng, 0.5),
            key: key.into(),
            revision: self.random_revision(rng),
            serializable: rng.random_bool(0.2),
            ..pb::RangeRequest::default()
        };
        if rng.random_bool(0.2) {
            request.limit = rng.random_range(1..4);
        }
        if rng.random_bool(0.2) {
            request.sort_order = rng.random_range(0..3);
            request.sort_target = rng.random_range(0..5);
        }
        match rng.random_range(0..20) {
            0 => request.keys_only = true,
            1 => request.count_only = true,
            2 => request.min_mod_revision = self.random_recent_revision(rng),
            3 => request.max_mod_revision = self.random_recent_revision(rng),
            4 => request.min_create_revision = self.random_recent_revision(rng),
            5 => request.max_create_revision = self.random_recent_revision(rng),
            _ => {}
        }
        request
    }

    fn random_recent_revision(&self, rng: &mut ChaCha8Rng) -> i64 {
        (self.newest - rng.random_range(0..REVISIONS_BACK_MAX)).max(1)
    }

    fn random_put(&mut self, rng: &mut ChaCha8Rng) -> pb::PutRequest {
        let key = self.random_key(rng);
        let mut request = pb::PutRequest {
            prev_kv: rng.random_bool(0.3),
            ..pb::PutRequest::default()
        };
        match rng.random_range(0..20) {
            0 => request.ignore_value = true,
            1 => request.ignore_lease = true,
            2 => request.lease = NO_SUCH_LEASE,
            _ => {}
        }
        if !request.ignore_value {
            let value = self.values.next_value().to_string();
            self.written.insert(key.clone(), value.clone());
            request.value = value.into();
        }
        request.key = key.into();
        request
    }

    fn random_delete(&self, rng: &mut ChaCha8Rng) -> pb::DeleteRangeRequest {
        pb::DeleteRangeRequest {
            key: self.random_key(rng).into(),
            range_end: self.random_range_end(rng, 0.7),
            prev_kv: rng.random_bool(0.3),
        }
    }

    fn random_condition(&self, rng: &mut ChaCha8Rng) -> pb::Compare {
        let key = self.random_key(rng);
        let (target, target_union) = match rng.random_range(0..5) {
            0 => (CompareTarget::Version, TargetUnion::Version(rng.random_range(0..4))),
            1 => (
                CompareTarget::Create,
                TargetUnion::CreateRevision(self.random_recent_revision(rng) - 1),
            ),
            2 => (
                CompareTarget::Mod,
                TargetUnion::ModRevision(self.random_recent_revision(rng) - 1),
            ),
            3 => {
                let seen = self.written.get(&key).cloned().unwrap_or_default();
                (CompareTarget::Value, TargetUnion::Value(seen.into()))
            }
            _ => (CompareTarget::Lease, TargetUnion::Lease(rng.random_range(0..2))),
        };
        pb::Compare {
            result: rng.random_range(0..4),
            target: target as i32,
            key: key.into(),
            range_end: self.random_range_end(rng, 0.8),
            target_union: Some(target_union),
        }
    }

    fn random_txn(&mut self, rng: &mut ChaCha8Rng, depth: u32) -> pb::TxnRequest {
        let conditions = rng.random_range(0..3);
        let compare = (0..conditions).map(|_| self.random_condition(rng)).collect();
        let mut branch = || -> Vec<pb::RequestOp> {
            let count = rng.random_range(0..4);
            (0..count).map(|_| self.random_operation(rng, depth)).collect()
        };
        let success = branch();
        let failure = branch();
        pb::TxnRequest {
            compare,
            success,
            failure,
        }
    }

    fn random_operation(&mut self, rng: &mut ChaCha8Rng, depth: u32) -> pb::RequestOp {
        let request = match rng.random_range(0..20) {
            0..7 => Request::RequestRange(self.random_range(rng)),
            7..16 => Request::RequestPut(self.random_put(rng)),
            16 | 17 => Request::RequestDeleteRange(self.random_delete(rng)),
            _ if depth < DEPTH_MAX => Request::RequestTxn(self.random_txn(rng, depth + 1)),
            _ => Request::RequestRange(self.random_range(rng)),
        };
        pb::RequestOp { request: Some(request) }
    }
}

impl Generator for Requests {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let call = match rng.random_range(0..100) {
            0..50 => Call::Txn(self.random_txn(rng, 0)),
            50..67 => Call::Put(self.random_put(rng)),
            67..88 => Call::Range(self.random_range(rng)),
            88..95 => Call::DeleteRange(self.random_delete(rng)),
            95..99 => {
                let input = recorded::compaction(self.random_recent_revision(rng), rng.random_bool(0.3));
                return Op::for_service(function::COMPACT, input, Access::Write);
            }
            _ => return Op::for_service(function::DEFRAGMENT, Value::map([]), Access::Read),
        };
        op_from_call(String::new(), call)
    }

    fn read(&self, key: &str) -> Op {
        op_from_call(key.to_owned(), Call::Range(etcd::get(key.to_owned())))
    }

    fn write(&mut self, key: &str) -> Op {
        let request = etcd::put(key.to_owned(), self.values.next_value().to_string());
        op_from_call(key.to_owned(), Call::Put(request))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        recorded::output(&op.call, response)
    }

    fn service(&self, op: &Op) -> Option<Service> {
        recorded::service(op.function, &op.input)
    }

    fn served(&self, op: &Op, answer: &ServiceResponse) -> Result<Value, BadReply> {
        match (op.function, answer) {
            (function::COMPACT, ServiceResponse::Compact(_))
            | (function::DEFRAGMENT, ServiceResponse::Defragment(_)) => Ok(Value::Null),
            _ => Err(BadReply::wrong_kind()),
        }
    }

    /// Every request may access every key.
    fn touched(&self, _: &Op) -> Vec<String> {
        self.keys()
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        let Completion::Ok(reply) = completion else { return };
        if let Some(revision) = reply.revision {
            self.newest = self.newest.max(revision.0);
        }
        if let Some(Service::Compact(request)) = self.service(op) {
            self.compacted = self.compacted.max(request.revision);
        }
    }

    fn keys(&self) -> Vec<String> {
        (0..self.keys.get()).map(key_name).collect()
    }
}

/// Makes an operation of one request.
pub(crate) fn op_from_call(key: String, call: Call) -> Op {
    let (function, input) = recorded::input(&call);
    Op::new(function, key, input, call)
}

/// Makes a read of all keys of the workload.
pub(crate) fn list_keys_call() -> Call {
    Call::Range(pb::RangeRequest {
        range_end: END.into(),
        ..etcd::get(key_name(0))
    })
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tribunal_env::{Purpose, Stream, seeded};

    use super::*;

    fn generate_ops(seed: u64, count: usize) -> Vec<Op> {
        let lane = ClientIndex { index: 1, count: 4 };
        let mut generator = Requests::new(NonZeroU32::MIN.saturating_add(7), lane);
        let mut rng = seeded(
            seed,
            0,
            Stream {
                purpose: Purpose::Workload,
                a: 1,
                b: 0,
            },
        );
        generator.newest = 100;
        generator.compacted = 80;
        (0..count).map(|_| generator.next(&mut rng)).collect()
    }

    #[test]
    fn seed_determines_requests() {
        assert_eq!(generate_ops(7, 200), generate_ops(7, 200));
        assert_ne!(generate_ops(7, 200), generate_ops(8, 200));
    }

    #[test]
    fn every_request_kind_is_generated_and_round_trips() {
        let ops = generate_ops(3, 3_000);
        let functions: BTreeSet<&str> = ops.iter().map(|op| op.function).collect();
        let all = ["compact", "defragment", "delete", "put", "range", "txn"];
        assert_eq!(functions.into_iter().collect::<Vec<_>>(), all);
        for op in &ops {
            match recorded::service(op.function, &op.input) {
                Some(_) => assert_eq!(recorded::call(op.function, &op.input), None, "{op:?}"),
                None => assert_eq!(
                    recorded::call(op.function, &op.input).as_ref(),
                    Some(&op.call),
                    "{op:?}"
                ),
            }
        }
        let shows = |what: &str| ops.iter().any(|op| format!("{:?}", op.call).contains(what));
        for what in [
            "revision: 105",
            "revision: 80",
            "limit: 2",
            "ignore_value: true",
            "ignore_lease: true",
            "lease: 404",
            "count_only: true",
            "RequestTxn",
        ] {
            assert!(shows(what), "no request has {what}");
        }
    }

    #[test]
    fn written_values_are_unique() {
        let mut seen = BTreeSet::new();
        for op in generate_ops(5, 2_000) {
            let mut texts = Vec::new();
            values(&op.input, &mut texts);
            for text in texts {
                assert!(seen.insert(text.clone()), "{text} is written twice");
            }
        }
        assert!(seen.len() > 1_000);
    }

    /// Collects every value that is put, at any depth.
    fn values(input: &Value, found: &mut Vec<String>) {
        match input {
            Value::Map(fields) => {
                for (name, value) in fields.iter() {
                    match value {
                        Value::Text(text) if name == "value" => found.push(text.clone()),
                        other => values(other, found),
                    }
                }
            }
            Value::List(list) => list.iter().for_each(|value| values(value, found)),
            _ => {}
        }
    }

    #[test]
    fn rejects_response_of_wrong_kind() {
        let generator = Requests::new(NonZeroU32::MIN, ClientIndex { index: 0, count: 1 });
        let compaction = Op::for_service(function::COMPACT, recorded::compaction(7, false), Access::Write);
        let request = pb::CompactionRequest {
            revision: 7,
            physical: false,
        };
        assert_eq!(generator.service(&compaction), Some(Service::Compact(request)));
        let answer = ServiceResponse::Defragment(pb::DefragmentResponse::default());
        assert!(generator.served(&compaction, &answer).is_err());
        let answer = ServiceResponse::Compact(pb::CompactionResponse::default());
        assert_eq!(generator.served(&compaction, &answer), Ok(Value::Null));
        let answer = Response::Put(pb::PutResponse::default());
        assert!(generator.understand(&generator.read("k1"), &answer).is_err());
    }
}
