//! The workload `lock`: clients acquire a lock and change the keys that it guards.
//!
//! | function | input | output | request |
//! |---|---|---|---|
//! | `grant` | `{"ttl":2}` | `{"lease":5,"ttl":2}` | a lease is granted |
//! | `lock` | `{"name":"lock-0","lease":5}` | `{"key":"lock-0/5"}` | etcd's service `Lock` |
//! | `look` | `{"key":"compared-0"}` | its value, null if it is absent | linearizable range of one key |
//! | `change` | `{"key":"compared-0","expect":7,"value":9,"lock":"lock-0/5"}` | `{"changed":true}` | a transaction that puts the value if the lock's key exists |
//! | `change` | `{"key":"plain-0","expect":7,"value":9}` | `{"changed":true}` | a put |
//! | `unlock` | `{"key":"lock-0/5"}` | null | etcd's service `Lock` |
//! | `write`, `read` | `{"key":"k0"}` | null | a key without a lock, to see whether a node serves |
//!
//! `expect` is the value that the client read before; no request compares it. Each lock guards two keys: one that its
//! holders change only in transactions that compare the lock's key, and one that they change with a plain put. A lock's
//! lease is never renewed, and some holders take longer than it lasts, like a process that is paused. By then another
//! client may hold the lock.

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::v3lockpb;

use crate::classify::Access;
use crate::client::{Call, Response, Service, ServiceResponse};
use crate::etcd;
use crate::generator::{BadReply, ClientIndex, Generator, Op, UniqueValues};
use crate::lease::{GRANT, grant_op, grant_output};
use crate::recorder::Completion;
use crate::requests::recorded::{bytes_field, encode_text};

/// Number of clients that share a lock: enough to contend, few enough that most acquire it before they give up.
const CLIENTS_PER_LOCK: u32 = 4;

/// The fraction of holders that are slow, and the maximum number of requests that they make before their change. At the
/// usual rate of four operations per client in a quarter of a second the slowest take twice as long as the lock's
/// lease.
const SLOW_HOLDER_SHARE: f64 = 0.15;
const DELAY_MAX: u32 = 64;

/// The next step of a client.
#[derive(Clone, Debug, PartialEq)]
enum LockStep {
    Grant,
    Lock {
        lease: i64,
    },
    Look {
        lock: String,
    },
    /// Makes this many other requests before the change.
    Delay {
        lock: String,
        seen: Value,
        left: u32,
    },
    Unlock {
        lock: String,
    },
}

/// The generator of one client.
#[derive(Clone, Debug)]
pub(crate) struct Locks {
    values: UniqueValues,
    /// Number of locks in the run.
    locks: u32,
    step: LockStep,
    /// The number of the lock, and whether changes compare the lock's key.
    number: u32,
    compares: bool,
    delay: u32,
}

impl Locks {
    /// Creates the generator of one client.
    pub(crate) fn new(lane: ClientIndex) -> Self {
        Self {
            values: UniqueValues::new(lane),
            locks: (lane.count / CLIENTS_PER_LOCK).max(1),
            step: LockStep::Grant,
            number: 0,
            compares: true,
            delay: 0,
        }
    }

    fn protected_key(&self) -> String {
        let kind = if self.compares { "compared" } else { "plain" };
        format!("{kind}-{}", self.number)
    }

    fn write_under_lock(&mut self, lock: &str, seen: Value) -> Op {
        let value = self.values.next_value();
        let key = self.protected_key();
        let put = etcd::put(key.clone(), value.to_string());
        let mut input = vec![
            ("key", Value::from(key.as_str())),
            ("expect", seen),
            ("value", value.into()),
        ];
        let call = if self.compares {
            input.push(("lock", lock.into()));
            let exists = etcd::compare(lock.to_owned(), CompareResult::Greater, TargetUnion::CreateRevision(0));
            etcd::txn([exists], [Request::RequestPut(put)], [])
        } else {
            Call::Put(put)
        };
        Op::new("change", key, Value::Map(input.into_iter().collect()), call)
    }
}

impl Generator for Locks {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        // Always drawn, so that no response of a member shifts later random numbers.
        let number = rng.random_range(0..self.locks);
        let compares = rng.random_bool(0.7);
        let is_slow = rng.random_bool(SLOW_HOLDER_SHARE);
        let delay = rng.random_range(0..DELAY_MAX);
        match self.step.clone() {
            LockStep::Grant => {
                self.number = number;
                self.compares = compares;
                self.delay = if is_slow { delay } else { 0 };
                grant_op()
            }
            LockStep::Lock { lease } => {
                let name = format!("lock-{}", self.number);
                let input = Value::map([("name", name.into()), ("lease", lease.into())]);
                Op::for_service("lock", input, Access::Write)
            }
            LockStep::Look { .. } => read_key("look", &self.protected_key()),
            LockStep::Delay { lock, seen, left: 0 } => {
                let op = self.write_under_lock(&lock, seen);
                self.step = LockStep::Unlock { lock };
                op
            }
            LockStep::Delay { lock, seen, left } => {
                let left = left - 1;
                self.step = LockStep::Delay { lock, seen, left };
                read_key("read", "k0")
            }
            LockStep::Unlock { lock } => {
                self.step = LockStep::Grant;
                Op::for_service("unlock", Value::map([("key", lock.into())]), Access::Write)
            }
        }
    }

    fn read(&self, key: &str) -> Op {
        let is_guarded = key.starts_with("compared-") || key.starts_with("plain-");
        read_key(if is_guarded { "look" } else { "read" }, key)
    }

    fn write(&mut self, key: &str) -> Op {
        Op::on_key("write", key, Call::Put(etcd::put(key.to_owned(), "")))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        let changed = |changed: bool| Value::map([("changed", changed.into())]);
        match (op.function, response) {
            ("look", Response::Range(range)) => Ok(range.kvs.first().map_or(Value::Null, |kv| {
                let text = String::from_utf8_lossy(&kv.value);
                // A value that is not a number is not ours, and is recorded as it is.
                text.parse().map_or_else(|_| Value::Text(text.to_string()), Value::Int)
            })),
            ("read", Response::Range(_)) | ("write", Response::Put(_)) => Ok(Value::Null),
            ("change", Response::Txn(txn)) => Ok(changed(txn.succeeded)),
            ("change", Response::Put(_)) => Ok(changed(true)),
            _ => Err(BadReply::wrong_kind()),
        }
    }

    fn service(&self, op: &Op) -> Option<Service> {
        match op.function {
            "grant" => Some(GRANT),
            "lock" => Some(Service::Lock(v3lockpb::LockRequest {
                name: bytes_field(&op.input, "name"),
                lease: op.input.get("lease").and_then(Value::as_int)?,
            })),
            "unlock" => Some(Service::Unlock(v3lockpb::UnlockRequest {
                key: bytes_field(&op.input, "key"),
            })),
            _ => None,
        }
    }

    fn served(&self, op: &Op, answer: &ServiceResponse) -> Result<Value, BadReply> {
        match (op.function, answer) {
            ("grant", ServiceResponse::LeaseGrant(response)) => grant_output(response),
            ("lock", ServiceResponse::Lock(locked)) => Ok(Value::map([("key", encode_text(&locked.key))])),
            ("unlock", ServiceResponse::Unlock(_)) => Ok(Value::Null),
            _ => Err(BadReply::wrong_kind()),
        }
    }

    fn touched(&self, op: &Op) -> Vec<String> {
        let is_guarded = ["look", "change"].contains(&op.function);
        is_guarded.then(|| op.key.clone()).into_iter().collect()
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        let Completion::Ok(reply) = completion else {
            // The client may hold the lock, so it releases it; otherwise no other client would get it before the lease
            // ends. A change that is still in flight compares the key of a lock that is never acquired again.
            self.step = match (op.function, self.step.clone()) {
                ("lock", LockStep::Lock { lease }) => LockStep::Unlock {
                    lock: format!("lock-{}/{lease:x}", self.number),
                },
                ("look", LockStep::Look { lock }) => LockStep::Unlock { lock },
                ("grant", _) => LockStep::Grant,
                (_, step) => step,
            };
            return;
        };
        let output = &reply.output;
        let next = match (op.function, self.step.clone()) {
            ("grant", _) => output
                .get("lease")
                .and_then(Value::as_int)
                .map(|lease| LockStep::Lock { lease }),
            ("lock", _) => output
                .get("key")
                .and_then(Value::as_text)
                .map(|key| LockStep::Look { lock: key.to_owned() }),
            ("look", LockStep::Look { lock }) => Some(LockStep::Delay {
                lock,
                seen: output.clone(),
                left: self.delay,
            }),
            _ => return,
        };
        self.step = next.unwrap_or(LockStep::Grant);
    }

    fn keys(&self) -> Vec<String> {
        vec!["k0".to_owned()]
    }
}

fn read_key(function: &'static str, key: &str) -> Op {
    Op::on_key(function, key, Call::Range(etcd::get(key.to_owned())))
}

#[cfg(test)]
mod tests {
    use tribunal_env::{Purpose, Stream, seeded};
    use tribunal_history::{Cause, CauseCode};

    use super::*;
    use crate::recorder::Reply;

    fn ok(output: Value) -> Completion {
        Completion::Ok(Reply {
            output,
            ..Reply::default()
        })
    }

    /// Returns the response of a store with one client.
    fn mock_response(op: &Op) -> Completion {
        ok(match op.function {
            "grant" => Value::map([("lease", 5.into())]),
            "lock" => Value::map([("key", "lock-0/5".into())]),
            "look" => 7.into(),
            "change" => Value::map([("changed", true.into())]),
            _ => Value::Null,
        })
    }

    fn rng() -> ChaCha8Rng {
        let stream = Stream {
            purpose: Purpose::Workload,
            a: 0,
            b: 0,
        };
        seeded(2, 0, stream)
    }

    #[test]
    fn lock_holder_updates_value_read_under_lock() {
        let mut generator = Locks::new(ClientIndex { index: 0, count: 4 });
        let mut rng = rng();
        let mut functions = Vec::new();
        let mut changes = [0, 0];
        for _ in 0..2_000 {
            let op = generator.next(&mut rng);
            if op.function == "change" {
                assert_eq!(op.input.get("expect"), Some(&7.into()));
                let compares = op.input.get("lock").is_some();
                assert_eq!(compares, matches!(op.call, Call::Txn(_)), "{op:?}");
                changes[usize::from(compares)] += 1;
            }
            if op.function != "read" {
                functions.push(op.function);
            }
            let completion = mock_response(&op);
            generator.observe(&op, &completion);
        }
        assert!(
            functions
                .as_chunks::<5>()
                .0
                .iter()
                .all(|round| *round == ["grant", "lock", "look", "change", "unlock"])
        );
        assert!(changes[0] > 10 && changes[1] > changes[0], "{changes:?}");
    }

    #[test]
    fn lock_is_released_after_failure() {
        let mut generator = Locks::new(ClientIndex { index: 0, count: 1 });
        let mut rng = rng();
        for _ in 0..2 {
            let op = generator.next(&mut rng);
            let completion = mock_response(&op);
            generator.observe(&op, &completion);
        }
        let op = generator.next(&mut rng);
        assert_eq!(op.function, "look");
        let cause = Cause {
            code: CauseCode::Timeout,
            text: String::new(),
        };
        generator.observe(&op, &Completion::Fail(cause));
        let op = generator.next(&mut rng);
        assert_eq!(op.function, "unlock");
        let completion = mock_response(&op);
        generator.observe(&op, &completion);
        assert_eq!(generator.next(&mut rng).function, "grant");
    }
}
