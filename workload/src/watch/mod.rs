//! The workload `watch`: changes of a few keys, and clients that watch them.
//!
//! Puts, deletes and transactions change the keys, and compactions remove old revisions. A watch covers one key, a
//! range or all keys. It begins in the past, at the present or in the future; a third of all watches begin at the
//! compacted revision or just before it, where stores have lost events. Some request the previous key-value pairs,
//! filter some kinds of events, or allow fragments. Their clients request progress notifications, cancel watches or
//! close the stream, and resume after the last revision that they have seen.
//!
//! Compactions often choose a revision that deleted a key, because a store keeps the least data for such a revision.
//!
//! Key-value requests are recorded in the format of the workload `requests`; [`recorded`] has the format of watches.

pub(crate) mod final_watch;
pub mod recorded;
pub mod stream;

use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::request_op::Request;

use crate::classify::Access;
use crate::client::{Call, Response, Service, ServiceResponse};
use crate::etcd;
use crate::generator::{BadReply, ClientIndex, Generator, Op, UniqueValues, key_name};
use crate::recorder::Completion;
use crate::requests::recorded::{self as requests, function, number_field};
use crate::requests::{END, list_keys_call, op_from_call};
use final_watch::{FINAL_WATCH, FinalWatch};
use recorded::{Plan, WATCH};
pub use stream::{WatchStream, listen};

/// Maximum distance of a watch's start or a compaction's revision before the newest one.
const REVISIONS_BACK_MAX: i64 = 30;

/// Maximum distance of a watch's start after the newest revision; some of these are written while the watch is open.
const REVISIONS_AHEAD_MAX: i64 = 15;

/// The time that a client listens, in milliseconds: long enough for some writes of other clients, and shorter than its
/// timeout.
const WATCH_DURATION_MS: std::ops::Range<u64> = 50..600;

/// Maximum number of watches on one stream.
const WATCHES_MAX: usize = 3;

/// Maximum number of progress requests on one stream.
const PROGRESS_MAX: i64 = 8;

/// The generator of one client.
#[derive(Clone, Debug)]
pub struct Watches {
    keys: NonZeroU32,
    values: UniqueValues,
    /// The newest revision that this client knows of.
    newest: i64,
    /// The newest revision that it knows to be compacted.
    compacted: i64,
    /// The last revision that deleted a key, as far as it knows.
    deleted: i64,
    /// A watch that ended and can be resumed with this request.
    ended: Option<pb::WatchCreateRequest>,
    final_watch: FinalWatch,
}

impl Watches {
    /// Creates the generator of one client, for this number of keys.
    pub fn new(keys: NonZeroU32, lane: ClientIndex) -> Self {
        Self {
            keys,
            values: UniqueValues::new(lane),
            newest: 1,
            compacted: 0,
            deleted: 0,
            ended: None,
            final_watch: FinalWatch::new(),
        }
    }

    fn random_key(&self, rng: &mut ChaCha8Rng) -> Bytes {
        key_name(rng.random_range(0..self.keys.get())).into()
    }

    fn put(&mut self, key: Bytes) -> pb::PutRequest {
        etcd::put(key, self.values.next_value().to_string())
    }

    /// Makes a transaction that changes several different keys.
    fn random_txn(&mut self, rng: &mut ChaCha8Rng) -> Call {
        let first = rng.random_range(0..self.keys.get());
        let count = rng.random_range(1..=4).min(self.keys.get());
        let mut success = Vec::new();
        for number in first..first + count {
            let key = Bytes::from(key_name(number % self.keys));
            let request = if rng.random_bool(0.7) {
                Request::RequestPut(self.put(key))
            } else {
                Request::RequestDeleteRange(delete_request(key, Bytes::new()))
            };
            success.push(request);
        }
        etcd::txn([], success, [])
    }

    /// Chooses a revision to compact: often one that deleted a key.
    fn draw_compaction_revision(&self, rng: &mut ChaCha8Rng) -> i64 {
        let back = rng.random_range(0..REVISIONS_BACK_MAX);
        let at_delete = rng.random_bool(0.5);
        if at_delete && self.deleted > self.compacted {
            return self.deleted;
        }
        (self.newest - back).max(1)
    }

    /// Chooses the start revision of a new watch; 0 for the present.
    fn draw_start_revision(&self, rng: &mut ChaCha8Rng) -> i64 {
        let back = rng.random_range(0..REVISIONS_BACK_MAX);
        let ahead = rng.random_range(1..=REVISIONS_AHEAD_MAX);
        match rng.random_range(0..12) {
            0..3 => self.compacted.max(1),
            3 => (self.compacted - 1).max(1),
            4..7 => (self.newest - back).max(1),
            7..9 => self.newest + ahead,
            _ => 0,
        }
    }

    fn draw_watch_request(&mut self, rng: &mut ChaCha8Rng) -> pb::WatchCreateRequest {
        let resumes = rng.random_bool(0.5);
        if let Some(ended) = self.ended.take().filter(|_| resumes) {
            return ended;
        }
        let one = rng.random_range(0..self.keys.get());
        let other = rng.random_range(0..self.keys.get());
        let (key, range_end) = match rng.random_range(0..10) {
            0..3 => (key_name(one), String::new()),
            3..6 => (key_name(0), END.to_owned()),
            6 => (key_name(one), "\0".to_owned()),
            _ if one == other => (key_name(one), String::new()),
            _ => {
                let one = key_name(one);
                let other = key_name(other);
                (one.clone().min(other.clone()), one.max(other))
            }
        };
        pb::WatchCreateRequest {
            key: key.into(),
            range_end: range_end.into(),
            start_revision: self.draw_start_revision(rng),
            progress_notify: rng.random_bool(0.2),
            filters: match rng.random_range(0..12) {
                0 => vec![0],
                1 => vec![1],
                _ => Vec::new(),
            },
            prev_kv: rng.random_bool(0.5),
            fragment: rng.random_bool(0.3),
            watch_id: 0,
        }
    }

    fn draw_plan(&mut self, rng: &mut ChaCha8Rng) -> Plan {
        let count = rng.random_range(1..=WATCHES_MAX);
        Plan {
            watches: (0..count).map(|_| self.draw_watch_request(rng)).collect(),
            progress: (rng.random_range(-PROGRESS_MAX..=PROGRESS_MAX)).max(0),
            cancels: rng.random_bool(0.3),
            listens: Duration::from_millis(rng.random_range(WATCH_DURATION_MS)),
        }
    }

    /// Updates the known revisions from the responses of a watch stream.
    fn observe_watch(&mut self, plan: Plan, responses: &[Value]) {
        let Some(mut first) = plan.watches.into_iter().next() else {
            return;
        };
        for response in responses {
            let revision = number_field(response, "revision");
            let compacted = number_field(response, "compacted");
            self.newest = self.newest.max(revision);
            self.compacted = self.compacted.max(compacted);
            if number_field(response, "watch") == 1 {
                if compacted > 0 {
                    // The remaining history begins there.
                    first.start_revision = compacted;
                } else if response.get("events").is_some() && response.get("fragment").is_none() {
                    first.start_revision = last_revision(response).map_or(first.start_revision, |last| last + 1);
                }
            }
        }
        self.ended = Some(first).filter(|first| first.start_revision > 0);
    }
}

/// Returns the revision of the last event of a response.
pub(crate) fn last_revision(response: &Value) -> Option<i64> {
    let Value::List(events) = response.get("events")? else {
        return None;
    };
    let last = events.last()?;
    let (kv, index) = last
        .get("put")
        .map(|kv| (kv, 3))
        .or(last.get("delete").map(|kv| (kv, 1)))?;
    match kv {
        Value::List(kv) => kv.get(index)?.as_int(),
        _ => None,
    }
}

/// Returns the responses of a recorded watch stream.
pub(crate) fn recorded_responses(output: &Value) -> &[Value] {
    match output.get("responses") {
        Some(Value::List(responses)) => responses,
        _ => &[],
    }
}

/// Returns the request that a recorded operation sends if it is not a key-value request.
pub(crate) fn service_request(op: &Op) -> Option<Service> {
    match op.function {
        WATCH => Plan::of(&op.input).map(|plan| Service::Watch(plan.watching())),
        _ => requests::service(op.function, &op.input),
    }
}

/// Returns the output of an operation that sends a [`service_request`] request.
pub(crate) fn parse_service_response(op: &Op, answer: &ServiceResponse) -> Result<Value, BadReply> {
    match (op.function, answer) {
        (WATCH, ServiceResponse::Watch(watched)) => Ok(recorded::output(watched)),
        (function::COMPACT, ServiceResponse::Compact(_)) => Ok(Value::Null),
        _ => Err(BadReply::wrong_kind()),
    }
}

/// Makes a delete that returns the deleted keys, so that each of its events is known.
pub(crate) fn delete_request(key: Bytes, range_end: Bytes) -> pb::DeleteRangeRequest {
    pb::DeleteRangeRequest {
        key,
        range_end,
        prev_kv: true,
    }
}

impl Generator for Watches {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let key = self.random_key(rng);
        let call = match rng.random_range(0..100) {
            0..22 => return Op::for_service(WATCH, self.draw_plan(rng).input(), Access::Read),
            22..25 => {
                let input = requests::compaction(self.draw_compaction_revision(rng), rng.random_bool(0.3));
                return Op::for_service(function::COMPACT, input, Access::Write);
            }
            25..50 => Call::Put(self.put(key)),
            50..66 => Call::DeleteRange(delete_request(key, Bytes::new())),
            66..70 => Call::DeleteRange(delete_request(key, self.random_key(rng))),
            70..90 => self.random_txn(rng),
            _ => list_keys_call(),
        };
        op_from_call(String::new(), call)
    }

    fn read(&self, key: &str) -> Op {
        if key == FINAL_WATCH {
            return self.final_watch.next_op();
        }
        op_from_call(key.to_owned(), Call::Range(etcd::get(key.to_owned())))
    }

    fn write(&mut self, key: &str) -> Op {
        let request = self.put(Bytes::copy_from_slice(key.as_bytes()));
        op_from_call(key.to_owned(), Call::Put(request))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        requests::output(&op.call, response)
    }

    fn service(&self, op: &Op) -> Option<Service> {
        service_request(op)
    }

    fn served(&self, op: &Op, answer: &ServiceResponse) -> Result<Value, BadReply> {
        parse_service_response(op, answer)
    }

    fn is_read_out(&self, key: &str) -> bool {
        key != FINAL_WATCH || self.final_watch.is_done()
    }

    /// Every request may access every key. The final reads also include a watch.
    fn touched(&self, _: &Op) -> Vec<String> {
        self.keys().into_iter().chain([FINAL_WATCH.to_owned()]).collect()
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        self.final_watch.observe(op, completion);
        let Completion::Ok(reply) = completion else { return };
        if let Some(revision) = reply.revision {
            self.newest = self.newest.max(revision.0);
            let deleted = reply.output.get("deleted").and_then(Value::as_int);
            if deleted.is_some_and(|deleted| deleted > 0) {
                self.deleted = revision.0;
            }
        }
        match op.function {
            WATCH => {
                if let Some(plan) = Plan::of(&op.input) {
                    self.observe_watch(plan, recorded_responses(&reply.output));
                }
            }
            function::COMPACT => self.compacted = self.compacted.max(number_field(&op.input, "revision")),
            _ => {}
        }
    }

    fn keys(&self) -> Vec<String> {
        (0..self.keys.get()).map(key_name).collect()
    }
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeSet;

    use tribunal_env::{Purpose, Stream, seeded};
    use tribunal_history::Revision;

    use super::*;
    use crate::recorder::Reply;

    fn rng(seed: u64) -> ChaCha8Rng {
        let stream = Stream {
            purpose: Purpose::Workload,
            a: 1,
            b: 0,
        };
        seeded(seed, 0, stream)
    }

    fn generator() -> Watches {
        let mut generator = Watches::new(NonZeroU32::MIN.saturating_add(7), ClientIndex { index: 1, count: 4 });
        generator.newest = 100;
        generator.compacted = 80;
        generator.deleted = 90;
        generator
    }

    #[test]
    fn one_third_of_watches_start_at_oldest_revision() {
        let mut generator = generator();
        let mut rng = rng(3);
        let plans = (0..1_000).map(|_| generator.draw_plan(&mut rng));
        let starts: Vec<i64> = plans
            .flat_map(|plan| plan.watches)
            .map(|watch| watch.start_revision)
            .collect();
        let count = |is: fn(i64) -> bool| starts.iter().filter(|start| is(**start)).count() * 100 / starts.len();
        assert!((30..40).contains(&count(|start| start == 80 || start == 79)));
        assert!(count(|start| start > 100) > 10 && count(|start| start == 0) > 10 && count(|start| start > 80) > 30);
    }

    #[test]
    fn every_request_kind_is_generated_and_round_trips() {
        let mut generator = generator();
        let mut rng = rng(5);
        let ops: Vec<Op> = (0..1_000).map(|_| generator.next(&mut rng)).collect();
        let functions: BTreeSet<&str> = ops.iter().map(|op| op.function).collect();
        let all = ["compact", "delete", "put", "range", "txn", "watch"];
        assert_eq!(functions.into_iter().collect::<Vec<_>>(), all);
        for op in &ops {
            match op.function {
                "watch" | "compact" => assert!(generator.service(op).is_some(), "{op:?}"),
                _ => assert_eq!(
                    requests::call(op.function, &op.input).as_ref(),
                    Some(&op.call),
                    "{op:?}"
                ),
            }
        }
    }

    #[test]
    fn watch_resumes_after_last_event_or_at_compacted_revision() {
        let mut generator = generator();
        let plan = Plan {
            watches: vec![pb::WatchCreateRequest {
                key: Bytes::from_static(b"k1"),
                start_revision: 70,
                ..pb::WatchCreateRequest::default()
            }],
            ..Plan::default()
        };
        let op = Op::for_service(WATCH, plan.input(), Access::Read);
        let mut hear = |response| {
            let reply = Reply {
                output: Value::map([("responses", Value::List(vec![response]))]),
                revision: Some(Revision(1)),
                ..Reply::default()
            };
            generator.observe(&op, &Completion::Ok(reply));
            generator.ended.as_ref().map(|ended| ended.start_revision)
        };
        let deleted = Value::map([("delete", Value::List(vec!["k1".into(), 85.into()]))]);
        let events = Value::map([("watch", 1.into()), ("events", Value::List(vec![deleted]))]);
        assert_eq!(hear(events), Some(86));
        assert_eq!(
            hear(Value::map([("watch", 1.into()), ("compacted", 95.into())])),
            Some(95)
        );
        assert_eq!(generator.compacted, 95);
    }
}
