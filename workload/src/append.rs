//! The workload `append`: transactions that append to lists and read them.
//!
//! | function | input | output |
//! |---|---|---|
//! | `txn` | `[["append","k1",7],["r","k2",null]]` | the same with the results of reads: `[["append","k1",7],["r","k2",[3,5]]]` |
//!
//! A list is one key of the store; its value is the elements in decimal, separated by spaces. A transaction first reads
//! all its keys at one moment. If it appends, a second request puts the longer lists, on the condition that no key that
//! was read has changed since (by its mod revision). If one has, the same request reads the keys again, and the
//! transaction is retried on the new lists, a few times in all. One that gives up has *failed*: none of its requests
//! had an effect. A second request without a response is indeterminate, like any write.
//!
//! Every element is appended once in a run, so that each read names all transactions that wrote the list, in their
//! order; the checker needs nothing else. After a while clients move on to fresh keys, so that lists stay short.
//!
//! Not covered: deletes, and reads of key ranges, so predicates.

use std::collections::BTreeMap;
use std::num::NonZeroU32;

use bytes::Bytes;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::text::plural;
use tribunal_history::{Cause, CauseCode, Value};
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::mvccpb;

use crate::classify::Access;
use crate::client::{Call, Response};
use crate::etcd;
use crate::generator::{BadReply, ClientIndex, Generator, Next, Op, UniqueValues, key_name};
use crate::recorder::Completion;

/// Settings of the workload.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct AppendSettings {
    /// Prefix of every key in the store; the history omits it.
    pub prefix: String,
    /// Number of keys in use at a time.
    pub keys: NonZeroU32,
    /// Number of transactions after which a client moves on to fresh keys. Bounds the length of a list, and so the cost
    /// of reading it.
    pub rotate_after: NonZeroU32,
    /// Maximum number of steps in a transaction.
    pub steps_max: NonZeroU32,
    /// Maximum number of requests that try to put a transaction's lists before it gives up.
    pub attempts_max: NonZeroU32,
}

impl Default for AppendSettings {
    /// Returns settings for lists of a few dozen elements with a handful of clients, and transactions that mostly
    /// access two keys.
    fn default() -> Self {
        let number = |number: u32| NonZeroU32::new(number).unwrap_or(NonZeroU32::MIN);
        Self {
            prefix: "/append/".to_owned(),
            keys: number(10),
            rotate_after: number(40),
            steps_max: number(4),
            attempts_max: number(3),
        }
    }
}

/// The generator of one client.
#[derive(Clone, Debug)]
pub struct Append {
    settings: AppendSettings,
    /// Number of transactions made by [`Generator::next`].
    made: u64,
    values: UniqueValues,
}

/// A step of a transaction.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum TxnStep<'a> {
    Append(&'a str, i64),
    Read(&'a str),
}

/// The state of a key in the store.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
struct KeyState {
    value: String,
    /// 0 for an absent key, as in etcd.
    mod_revision: i64,
}

impl Append {
    /// Creates the generator of one client.
    pub fn new(settings: AppendSettings, lane: ClientIndex) -> Self {
        Self {
            settings,
            made: 0,
            values: UniqueValues::new(lane),
        }
    }

    fn random_key(&self, rng: &mut ChaCha8Rng) -> String {
        let keys = u64::from(self.settings.keys.get());
        let generation = self.made / u64::from(self.settings.rotate_after.get());
        key_name(generation * keys + rng.random_range(0..keys))
    }

    fn wire_key(&self, key: &str) -> Bytes {
        format!("{}{key}", self.settings.prefix).into()
    }

    /// Makes a transaction of these steps; the first one's key becomes the operation's key.
    fn txn(&self, steps: &[Value]) -> Op {
        let input = Value::List(steps.to_vec());
        let keys = distinct_keys(&input);
        // A single key is read with a plain range request, which most clients use.
        let call = match keys.as_slice() {
            [key] => Call::Range(etcd::get(self.wire_key(key))),
            keys => etcd::txn([], self.range_requests(keys), []),
        };
        let key = keys.first().map_or_else(String::new, |key| (*key).to_owned());
        Op::new("txn", key, input, call)
    }

    fn range_requests(&self, keys: &[&str]) -> impl Iterator<Item = Request> {
        let ranges = keys.iter().map(|key| etcd::get(self.wire_key(key)));
        ranges.map(Request::RequestRange)
    }

    /// Puts the lists that result from `states`, on the condition that the keys have not changed since.
    fn conditional_put(&self, input: &Value, keys: &[&str], states: &BTreeMap<&str, KeyState>) -> Call {
        let mut lists: BTreeMap<&str, String> = BTreeMap::new();
        for step in parse_steps(input) {
            if let TxnStep::Append(key, element) = step {
                let list = lists
                    .entry(key)
                    .or_insert_with(|| states.get(key).map_or_else(String::new, |state| state.value.clone()));
                if !list.is_empty() {
                    list.push(' ');
                }
                list.push_str(&element.to_string());
            }
        }
        let unchanged = keys.iter().map(|key| {
            let revision = TargetUnion::ModRevision(states.get(key).map_or(0, |state| state.mod_revision));
            etcd::compare(self.wire_key(key), CompareResult::Equal, revision)
        });
        let puts = lists.into_iter().map(|(key, list)| etcd::put(self.wire_key(key), list));
        etcd::txn(unchanged, puts.map(Request::RequestPut), self.range_requests(keys))
    }

    /// Returns the state of the keys that a response shows.
    fn parse_key_states<'k>(
        &self,
        keys: &[&'k str],
        response: &Response,
    ) -> Result<BTreeMap<&'k str, KeyState>, BadReply> {
        use pb::response_op::Response as Part;
        match response {
            Response::Range(range) if keys.len() == 1 => {
                Ok([(keys[0], self.parse_key_state(keys[0], &range.kvs)?)].into())
            }
            Response::Txn(txn) => {
                if txn.responses.len() != keys.len() {
                    return Err(BadReply(format!(
                        "a txn with {} returned {}",
                        plural(keys.len(), "read"),
                        plural(txn.responses.len(), "result")
                    )));
                }
                let parts = keys.iter().zip(&txn.responses);
                let states = parts.map(|(key, part)| match &part.response {
                    Some(Part::ResponseRange(range)) => Ok((*key, self.parse_key_state(key, &range.kvs)?)),
                    _ => Err(BadReply(format!("the response has no result for the read of {key}"))),
                });
                states.collect()
            }
            _ => Err(BadReply::wrong_kind()),
        }
    }

    fn parse_key_state(&self, key: &str, kvs: &[mvccpb::KeyValue]) -> Result<KeyState, BadReply> {
        let kv = etcd::expect_single_key(&self.settings.prefix, key, kvs)?;
        Ok(kv.map_or_else(KeyState::default, |kv| KeyState {
            value: String::from_utf8_lossy(&kv.value).into_owned(),
            mod_revision: kv.mod_revision,
        }))
    }
}

impl Generator for Append {
    /// The first request of a transaction only reads.
    fn is_write(&self, op: &Op) -> bool {
        let steps = op.input.as_elements().unwrap_or_default().iter();
        steps
            .filter_map(|step| step.as_elements()?.first()?.as_text())
            .any(|function| function == "append")
    }

    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let count = rng.random_range(1..=self.settings.steps_max.get());
        let mut steps = Vec::new();
        for _ in 0..count {
            let key = self.random_key(rng);
            if rng.random_bool(0.5) {
                steps.push(append_step(&key, self.values.next_value()));
            } else {
                steps.push(read_step(&key));
            }
        }
        self.made += 1;
        self.txn(&steps)
    }

    fn read(&self, key: &str) -> Op {
        self.txn(&[read_step(key)])
    }

    fn write(&mut self, key: &str) -> Op {
        let element = self.values.next_value();
        self.txn(&[append_step(key, element)])
    }

    /// Only for transactions that just read; [`Generator::proceed`] handles all.
    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        let keys = distinct_keys(&op.input);
        Ok(steps_with_read_results(
            &op.input,
            &self.parse_key_states(&keys, response)?,
        ))
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        let keys = distinct_keys(&op.input);
        let Some((last, before)) = responses.split_last() else {
            return Err(BadReply("no response".to_owned()));
        };
        let appends = parse_steps(&op.input).any(|step| matches!(step, TxnStep::Append(..)));
        // The previous response has the lists to which the transaction appended.
        if let (Some(read), Response::Txn(txn)) = (before.last(), last)
            && txn.succeeded
        {
            return Ok(Next::Done(steps_with_read_results(
                &op.input,
                &self.parse_key_states(&keys, read)?,
            )));
        }
        let states = self.parse_key_states(&keys, last)?;
        if !appends {
            return Ok(Next::Done(steps_with_read_results(&op.input, &states)));
        }
        if before.len() as u64 >= u64::from(self.settings.attempts_max.get()) {
            return Ok(Next::Failed(Cause {
                code: CauseCode::Conflict,
                text: format!("a key that was read changed during each of {} attempts", before.len()),
            }));
        }
        Ok(Next::Ask(
            self.conditional_put(&op.input, &keys, &states),
            Access::Write,
        ))
    }

    fn observe(&mut self, _op: &Op, _completion: &Completion) {}

    fn keys(&self) -> Vec<String> {
        (0..u64::from(self.settings.keys.get())).map(key_name).collect()
    }

    fn touched(&self, op: &Op) -> Vec<String> {
        distinct_keys(&op.input).into_iter().map(str::to_owned).collect()
    }
}

fn append_step(key: &str, element: i64) -> Value {
    Value::List(vec!["append".into(), key.into(), element.into()])
}

fn read_step(key: &str) -> Value {
    Value::List(vec!["r".into(), key.into(), Value::Null])
}

/// Returns the steps of an input that this generator made.
fn parse_steps(input: &Value) -> impl Iterator<Item = TxnStep<'_>> {
    let steps = match input {
        Value::List(steps) => steps.as_slice(),
        _ => &[],
    };
    steps.iter().filter_map(|step| {
        let Value::List(parts) = step else { return None };
        let [_, Value::Text(key), element] = parts.as_slice() else {
            return None;
        };
        Some(match element {
            Value::Int(element) => TxnStep::Append(key, *element),
            _ => TxnStep::Read(key),
        })
    })
}

/// Returns the keys of an input, each once, in the order of their first use.
fn distinct_keys(input: &Value) -> Vec<&str> {
    let mut keys: Vec<&str> = Vec::new();
    for step in parse_steps(input) {
        let (TxnStep::Append(key, _) | TxnStep::Read(key)) = step;
        if !keys.contains(&key) {
            keys.push(key);
        }
    }
    keys
}

/// Returns the steps of an input with the results of its reads, applied to the given state of the keys.
fn steps_with_read_results(input: &Value, states: &BTreeMap<&str, KeyState>) -> Value {
    let mut lists: BTreeMap<&str, Vec<Value>> = states
        .iter()
        .map(|(key, state)| (*key, parse_elements(&state.value)))
        .collect();
    let steps = parse_steps(input).map(|step| match step {
        TxnStep::Append(key, element) => {
            lists.entry(key).or_default().push(element.into());
            append_step(key, element)
        }
        TxnStep::Read(key) => {
            let list = lists.get(key).cloned().unwrap_or_default();
            Value::List(vec!["r".into(), key.into(), Value::List(list)])
        }
    });
    Value::List(steps.collect())
}

/// Parses a list as stored. An element that is not a number in our format stays a string, which no client appended and
/// which must not be taken for a number.
fn parse_elements(value: &str) -> Vec<Value> {
    if value.is_empty() {
        return Vec::new();
    }
    value
        .split(' ')
        .map(|text| match text.parse::<i64>() {
            Ok(number) if number.to_string() == text => Value::Int(number),
            _ => Value::Text(text.to_owned()),
        })
        .collect()
}

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeSet;

    use tribunal_env::{Purpose, Stream, seeded};

    use super::*;

    fn generator() -> Append {
        Append::new(AppendSettings::default(), ClientIndex { index: 1, count: 4 })
    }

    fn kv(key: &str, value: &str, mod_revision: i64) -> mvccpb::KeyValue {
        mvccpb::KeyValue {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            mod_revision,
            ..mvccpb::KeyValue::default()
        }
    }

    fn ranges(succeeded: bool, parts: Vec<Vec<mvccpb::KeyValue>>) -> Response {
        let responses = parts.into_iter().map(|kvs| pb::ResponseOp {
            response: Some(pb::response_op::Response::ResponseRange(pb::RangeResponse {
                kvs,
                ..pb::RangeResponse::default()
            })),
        });
        Response::Txn(pb::TxnResponse {
            succeeded,
            responses: responses.collect(),
            ..pb::TxnResponse::default()
        })
    }

    fn put() -> Response {
        Response::Txn(pb::TxnResponse {
            succeeded: true,
            responses: vec![pb::ResponseOp {
                response: Some(pb::response_op::Response::ResponsePut(pb::PutResponse::default())),
            }],
            ..pb::TxnResponse::default()
        })
    }

    /// Returns a transaction that appends to k1, reads it, and reads k2.
    fn op() -> (Append, Op) {
        let generator = generator();
        let op = generator.txn(&[append_step("k1", 9), read_step("k1"), read_step("k2")]);
        (generator, op)
    }

    #[test]
    fn put_is_conditional_on_revisions_read() {
        let (generator, op) = op();
        assert_eq!(op.access, Access::Read);
        let first = ranges(true, vec![vec![kv("/append/k1", "3 5", 17)], vec![]]);
        let Ok(Next::Ask(Call::Txn(second), Access::Write)) = generator.proceed(&op, std::slice::from_ref(&first))
        else {
            panic!("a second request")
        };
        let guards: Vec<_> = second
            .compare
            .iter()
            .map(|compare| compare.target_union.clone())
            .collect();
        use TargetUnion::ModRevision;
        assert_eq!(guards, [Some(ModRevision(17)), Some(ModRevision(0))]);
        let [put_op] = second.success.as_slice() else {
            panic!("one put")
        };
        assert_matches!(&put_op.request, Some(Request::RequestPut(put)) if put.value == "3 5 9",
            "{put_op:?}");
        assert_eq!(second.failure.len(), 2);

        let done = generator.proceed(&op, &[first, put()]);
        let list = |numbers: &[i64]| Value::List(numbers.iter().map(|number| (*number).into()).collect());
        let step = |key: &str, list| Value::List(vec!["r".into(), key.into(), list]);
        assert_eq!(
            done,
            Ok(Next::Done(Value::List(vec![
                append_step("k1", 9),
                step("k1", list(&[3, 5, 9])),
                step("k2", list(&[])),
            ])))
        );
    }

    #[test]
    fn failed_guard_retries_with_current_revision_then_gives_up() {
        let (generator, op) = op();
        let read = |revision| ranges(false, vec![vec![kv("/append/k1", "3", revision)], vec![]]);
        let mut answers = vec![ranges(true, vec![vec![], vec![]])];
        for revision in [4, 5] {
            answers.push(read(revision));
            let Ok(Next::Ask(Call::Txn(request), _)) = generator.proceed(&op, &answers) else {
                panic!("another attempt")
            };
            assert_eq!(
                request.compare[0].target_union,
                Some(TargetUnion::ModRevision(revision))
            );
        }
        answers.push(read(6));
        let Ok(Next::Failed(cause)) = generator.proceed(&op, &answers) else {
            panic!("given up")
        };
        assert_eq!(cause.code, CauseCode::Conflict);
    }

    #[test]
    fn read_only_transaction_takes_one_request() {
        let generator = generator();
        let op = generator.read("k3");
        assert_matches!(&op.call, Call::Range(range) if range.key == "/append/k3");
        let answer = Response::Range(pb::RangeResponse {
            kvs: vec![kv("/append/k3", "7 007 x", 2)],
            ..pb::RangeResponse::default()
        });
        let list = Value::List(vec![Value::Int(7), "007".into(), "x".into()]);
        let expected = Value::List(vec![Value::List(vec!["r".into(), "k3".into(), list])]);
        assert_eq!(generator.proceed(&op, &[answer]), Ok(Next::Done(expected)));
        let other = Response::Put(pb::PutResponse::default());
        assert!(generator.proceed(&op, &[other]).is_err());
        let foreign = Response::Range(pb::RangeResponse {
            kvs: vec![kv("/append/k4", "7", 2)],
            ..pb::RangeResponse::default()
        });
        assert!(generator.proceed(&op, &[foreign]).is_err());
    }

    #[test]
    fn elements_are_unique_and_keys_rotate() {
        let mut rng = seeded(
            7,
            0,
            Stream {
                purpose: Purpose::Test,
                a: 0,
                b: 0,
            },
        );
        let mut elements = BTreeSet::new();
        let mut keys = BTreeSet::new();
        for index in 0..2 {
            let mut generator = Append::new(AppendSettings::default(), ClientIndex { index, count: 2 });
            for _ in 0..200 {
                let op = generator.next(&mut rng);
                for step in parse_steps(&op.input) {
                    if let TxnStep::Append(_, element) = step {
                        assert!(elements.insert(element), "{element} twice");
                    }
                }
                assert_eq!(generator.touched(&op).first(), Some(&op.key));
                keys.extend(generator.touched(&op));
            }
        }
        assert!(elements.len() > 200, "{}", elements.len());
        assert!(keys.len() > 40, "{}", keys.len());
    }
}
