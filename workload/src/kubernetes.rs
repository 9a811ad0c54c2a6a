//! The workload `kubernetes`: clients that keep a view of the store like Kubernetes' API server.
//!
//! A client lists all keys and watches them from the list's revision on. It creates, updates and deletes a key only if
//! the key has not changed since the client last saw it, in a transaction that compares the key's revision and reads
//! the key otherwise. Old revisions are compacted; a client whose watch is canceled for that reason lists again.
//!
//! Requests are recorded in the format of the workload [`watch`], and checked by the same specification.
//!
//! Source: `staging/src/k8s.io/apiserver/pkg/storage/etcd3/{store,watcher,compact}.go` in Kubernetes.

use std::collections::BTreeMap;
use std::num::NonZeroU32;
use std::time::Duration;

use bytes::Bytes;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;

use crate::classify::Access;
use crate::client::{Call, Response, Service, ServiceResponse};
use crate::etcd;
use crate::generator::{BadReply, ClientIndex, Generator, Op, UniqueValues, key_name};
use crate::recorder::Completion;
use crate::requests::recorded::{self as requests, function};
use crate::requests::{END, list_keys_call, op_from_call};
use crate::watch::final_watch::{FINAL_WATCH, FinalWatch};
use crate::watch::recorded::{Plan, WATCH};
use crate::watch::{self, delete_request, last_revision, recorded_responses};

/// The time that a client watches before it continues, in milliseconds.
const WATCH_DURATION_MS: std::ops::Range<u64> = 50..500;

/// Number of revisions that a compaction keeps.
const REVISIONS_KEPT: i64 = 40;

/// The generator of one client.
#[derive(Clone, Debug)]
pub struct Kubernetes {
    keys: NonZeroU32,
    values: UniqueValues,
    /// The revision up to which the view is complete; `None` before the first list.
    revision: Option<i64>,
    /// The mod revision of each existing key, as far as the client knows.
    view: BTreeMap<String, i64>,
    final_watch: FinalWatch,
}

impl Kubernetes {
    /// Creates the generator of one client, for this number of keys.
    pub fn new(keys: NonZeroU32, lane: ClientIndex) -> Self {
        Self {
            keys,
            values: UniqueValues::new(lane),
            revision: None,
            view: BTreeMap::new(),
            final_watch: FinalWatch::new(),
        }
    }

    fn put(&mut self, key: &str) -> pb::PutRequest {
        etcd::put(key.to_owned(), self.values.next_value().to_string())
    }

    /// Changes a key if it is unchanged since the client last saw it, and reads it otherwise.
    fn conditional_update(&mut self, key: &str, deletes: bool) -> Call {
        let known = self.view.get(key).copied().unwrap_or(0);
        let is_as_seen = etcd::compare(key.to_owned(), CompareResult::Equal, TargetUnion::ModRevision(known));
        let change = if deletes && known > 0 {
            Request::RequestDeleteRange(delete_request(Bytes::copy_from_slice(key.as_bytes()), Bytes::new()))
        } else {
            Request::RequestPut(self.put(key))
        };
        let read = Request::RequestRange(etcd::get(key.to_owned()));
        etcd::txn([is_as_seen], [change], [read])
    }

    /// Updates the view with the events of a watch.
    fn observe_watch(&mut self, responses: &[Value]) {
        for response in responses {
            if response.get("canceled").is_some() || requests::number_field(response, "compacted") > 0 {
                self.revision = None;
                return;
            }
            if let Some(Value::List(events)) = response.get("events") {
                events.iter().for_each(|event| self.apply_event(event));
                if response.get("fragment").is_none() {
                    self.revision = last_revision(response).or(self.revision);
                }
            }
        }
    }

    fn apply_event(&mut self, event: &Value) {
        let text = |value: &Value| value.as_text().map(str::to_owned);
        match (event.get("put"), event.get("delete")) {
            (Some(Value::List(kv)), _) => {
                if let [key, _, _, modified, ..] = &kv[..]
                    && let Some((key, modified)) = text(key).zip(modified.as_int())
                {
                    self.view.insert(key, modified);
                }
            }
            (_, Some(Value::List(deleted))) => {
                if let Some(key) = deleted.first().and_then(text) {
                    self.view.remove(&key);
                }
            }
            _ => {}
        }
    }
}

impl Generator for Kubernetes {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let key = key_name(rng.random_range(0..self.keys.get()));
        let what = rng.random_range(0..100);
        let listens = rng.random_range(WATCH_DURATION_MS);
        let Some(revision) = self.revision else {
            return op_from_call(String::new(), list_keys_call());
        };
        let call = match what {
            0..30 => {
                let plan = Plan {
                    watches: vec![pb::WatchCreateRequest {
                        key: key_name(0).into(),
                        range_end: END.into(),
                        start_revision: revision + 1,
                        prev_kv: true,
                        progress_notify: true,
                        ..pb::WatchCreateRequest::default()
                    }],
                    progress: i64::from(what < 10),
                    cancels: false,
                    listens: Duration::from_millis(listens),
                };
                return Op::for_service(WATCH, plan.input(), Access::Read);
            }
            30..32 => {
                let input = requests::compaction((revision - REVISIONS_KEPT).max(1), false);
                return Op::for_service(function::COMPACT, input, Access::Write);
            }
            // Lists again occasionally, like a process that restarts.
            32..40 => list_keys_call(),
            _ => self.conditional_update(&key, what < 60),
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
        let request = self.put(key);
        op_from_call(key.to_owned(), Call::Put(request))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        requests::output(&op.call, response)
    }

    fn service(&self, op: &Op) -> Option<Service> {
        watch::service_request(op)
    }

    fn served(&self, op: &Op, answer: &ServiceResponse) -> Result<Value, BadReply> {
        watch::parse_service_response(op, answer)
    }

    fn is_read_out(&self, key: &str) -> bool {
        key != FINAL_WATCH || self.final_watch.is_done()
    }

    /// Every list covers all keys. The final reads also include a watch.
    fn touched(&self, _: &Op) -> Vec<String> {
        self.keys().into_iter().chain([FINAL_WATCH.to_owned()]).collect()
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        self.final_watch.observe(op, completion);
        let Completion::Ok(reply) = completion else { return };
        match &op.call {
            _ if op.function == WATCH => self.observe_watch(recorded_responses(&reply.output)),
            Call::Range(request) if op.function == function::RANGE && !request.range_end.is_empty() => {
                let Some(Value::List(kvs)) = reply.output.get("kvs") else {
                    return;
                };
                self.view.clear();
                kvs.iter()
                    .for_each(|kv| self.apply_event(&Value::map([("put", kv.clone())])));
                self.revision = reply.revision.map(|revision| revision.0);
            }
            _ => {}
        }
    }

    fn keys(&self) -> Vec<String> {
        (0..self.keys.get()).map(key_name).collect()
    }
}

#[cfg(test)]
mod tests {
    use tribunal_env::{Purpose, Stream, seeded};
    use tribunal_history::Revision;

    use super::*;
    use crate::recorder::Reply;

    #[test]
    fn client_lists_watches_and_relists_after_compaction() {
        let mut generator = Kubernetes::new(NonZeroU32::MIN, ClientIndex { index: 0, count: 1 });
        let stream = Stream {
            purpose: Purpose::Workload,
            a: 0,
            b: 0,
        };
        let mut rng = seeded(1, 0, stream);
        let list = generator.next(&mut rng);
        assert_eq!(list.function, "range");
        let kv = Value::List(vec!["k0".into(), "1".into(), 3.into(), 4.into(), 2.into(), 0.into()]);
        let mut hear = |op: &Op, output| {
            let reply = Reply {
                output,
                revision: Some(Revision(9)),
                ..Reply::default()
            };
            generator.observe(op, &Completion::Ok(reply));
            (generator.revision, generator.view.get("k0").copied())
        };
        let listed = Value::map([("kvs", Value::List(vec![kv]))]);
        assert_eq!(hear(&list, listed), (Some(9), Some(4)));
        let watch = Op::for_service(WATCH, Plan::default().input(), Access::Read);
        let deleted = Value::map([("delete", Value::List(vec!["k0".into(), 12.into()]))]);
        let response = Value::map([("events", Value::List(vec![deleted]))]);
        let output_of = |response| Value::map([("responses", Value::List(vec![response]))]);
        assert_eq!(hear(&watch, output_of(response)), (Some(12), None));
        let compacted = Value::map([("canceled", true.into()), ("compacted", 20.into())]);
        assert_eq!(hear(&watch, output_of(compacted)), (None, None));
        assert_eq!(generator.next(&mut rng).function, "range");
    }
}
