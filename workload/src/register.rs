//! The workload `register`: independent keys, each absent or holding an integer.
//!
//! | function | input | output | request |
//! |---|---|---|---|
//! | `read` | `{"key":"k3"}` | null or the number | linearizable range of one key |
//! | `write` | `{"key":"k3","value":7}` | null | put |
//! | `cas` | `{"key":"k3","expect":5,"value":7}`, `expect` null for absent | `{"swapped":true}` or `{"swapped":false,"actual":6}` | txn: compare, then put, else get |
//! | `delete` | `{"key":"k3"}` | `{"deleted":true}` or `{"deleted":false}` | delete range of one key |
//!
//! Every value is written at most once in a run, so that each read names the one write that it saw. A compare-and-set
//! whose compare fails reads the value in its else branch: it is a read, not a failure.
//!
//! Compare-and-sets mostly follow an operation of the same client on the same key and expect the value that it saw, so
//! that many succeed; a key that many clients use would otherwise have changed.
//!
//! Nothing is deleted unless the mix says so: a key that is absent again and again has states that are not all
//! different. The online checker follows such a key by the store's revisions, which cannot prove a violation; the final
//! check can.
//!
//! Values may be padded with spaces in the store, so that one fills several disk sectors; in the history each is a
//! number.
//!
//! Not covered: serializable reads.

use std::collections::BTreeMap;

use bytes::Bytes;
use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::compare::{CompareResult, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::mvccpb;

use crate::client::{Call, Response};
use crate::contended::RegisterOps;
use crate::etcd;
use crate::generator::{BadReply, ClientIndex, Generator, Op, UniqueValues, key_name};
use crate::recorder::Completion;
use crate::register_settings::{Mix, RegisterSettings};

/// Percentage of compare-and-sets on the key that the client used last.
const SWAPS_ON_LAST_KEY_PERCENT: u32 = 75;

/// The generator of one client.
#[derive(Clone, Debug)]
pub struct Register {
    settings: RegisterSettings,
    /// Number of operations made by [`Generator::next`].
    made: u64,
    values: UniqueValues,
    /// The state of each key as this client last saw it.
    seen: BTreeMap<String, Option<i64>>,
    /// The key of this client's last response that showed a value.
    last_key: Option<String>,
}

impl Register {
    /// Creates the generator of one client.
    pub fn new(settings: RegisterSettings, lane: ClientIndex) -> Self {
        Self {
            settings,
            made: 0,
            values: UniqueValues::new(lane),
            seen: BTreeMap::new(),
            last_key: None,
        }
    }

    fn random_key(&self, rng: &mut ChaCha8Rng) -> String {
        let keys = u64::from(self.settings.keys.get());
        let generation = self
            .settings
            .rotate_after
            .map_or(0, |operations| self.made / u64::from(operations.get()));
        key_name(generation * keys + rng.random_range(0..keys))
    }

    fn random_cas(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let any = self.random_key(rng);
        let on_last = rng.random_range(0..100) < SWAPS_ON_LAST_KEY_PERCENT;
        let key = self.last_key.clone().filter(|_| on_last).unwrap_or(any);
        self.cas_on_key(key)
    }

    /// Makes a compare-and-set that expects the state that this client saw last.
    fn cas_on_key(&mut self, key: String) -> Op {
        let expect = self.seen.get(&key).copied().flatten();
        let value = self.values.next_value();
        let wire = self.wire_key(&key);
        let expected = match expect {
            Some(expect) => TargetUnion::Value(self.encode(expect)),
            // A key that does not exist has the create revision 0.
            None => TargetUnion::CreateRevision(0),
        };
        let compare = etcd::compare(wire.clone(), CompareResult::Equal, expected);
        let put = Request::RequestPut(etcd::put(wire.clone(), self.encode(value)));
        let get = Request::RequestRange(etcd::get(wire));
        let input = Value::map([
            ("key", key.as_str().into()),
            ("expect", expect.into()),
            ("value", value.into()),
        ]);
        Op::new("cas", key, input, etcd::txn([compare], [put], [get]))
    }

    fn delete(&self, key: &str) -> Op {
        let request = pb::DeleteRangeRequest {
            key: self.wire_key(key),
            ..pb::DeleteRangeRequest::default()
        };
        Op::on_key("delete", key, Call::DeleteRange(request))
    }

    /// Encodes a value as decimal text, readable with etcdctl, with trailing padding.
    fn encode(&self, value: i64) -> Bytes {
        let mut text = value.to_string().into_bytes();
        text.resize(text.len().max(self.min_encoded_length(value)), b' ');
        text.into()
    }

    /// Returns the minimum length of a value's encoding, in bytes.
    fn min_encoded_length(&self, value: i64) -> usize {
        let length = u64::from(self.settings.value_bytes) * (value.unsigned_abs() % LENGTHS) / (LENGTHS - 1);
        usize::try_from(length).unwrap_or(0)
    }

    /// Returns the number if `bytes` is exactly its [`Register::encode`] form; otherwise the text, which no client
    /// wrote and which must not be taken for a number.
    fn decode(&self, bytes: &[u8]) -> Value {
        let digits = bytes.iter().position(|byte| *byte == b' ').unwrap_or(bytes.len());
        let (digits, padding) = bytes.split_at(digits);
        let number = std::str::from_utf8(digits)
            .ok()
            .and_then(|text| text.parse::<i64>().ok());
        let is_encoded = |number: &i64| {
            number.to_string().as_bytes() == digits
                && bytes.len() == digits.len().max(self.min_encoded_length(*number))
                && is_blank(padding)
        };
        match number.filter(is_encoded) {
            Some(number) => Value::Int(number),
            None => Value::Text(String::from_utf8_lossy(bytes).into_owned()),
        }
    }

    fn wire_key(&self, key: &str) -> Bytes {
        format!("{}{key}", self.settings.prefix).into()
    }

    /// Returns the value of `op`'s key in `kvs`, the result of reading it.
    fn parse_read_value(&self, op: &Op, kvs: &[mvccpb::KeyValue]) -> Result<Value, BadReply> {
        let kv = etcd::expect_single_key(&self.settings.prefix, &op.key, kvs)?;
        Ok(kv.map_or(Value::Null, |kv| self.decode(&kv.value)))
    }
}

/// Returns whether all bytes are spaces. Comparing chunks is faster than comparing single bytes.
fn is_blank(bytes: &[u8]) -> bool {
    bytes
        .chunks(64)
        .all(|chunk| chunk.iter().fold(0, |other, byte| other | (byte ^ b' ')) == 0)
}

impl RegisterOps for Register {
    fn update(&mut self, key: &str) -> Op {
        match self.settings.mix.swaps {
            0 => self.write(key),
            _ => self.cas_on_key(key.to_owned()),
        }
    }

    fn create(&mut self, key: &str) -> Op {
        self.seen.remove(key);
        self.cas_on_key(key.to_owned())
    }

    fn remove(&mut self, key: &str) -> Op {
        self.delete(key)
    }

    fn delete_share(&self) -> f64 {
        let Mix {
            writes, swaps, deletes, ..
        } = self.settings.mix;
        f64::from(deletes) / (f64::from(writes) + f64::from(swaps) + f64::from(deletes)).max(1.0)
    }
}

impl Generator for Register {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let Mix {
            reads,
            writes,
            swaps,
            deletes,
        } = self.settings.mix;
        let total = u64::from(reads) + u64::from(writes) + u64::from(swaps) + u64::from(deletes);
        let draw = rng.random_range(0..total.max(1));
        let op = if total == 0 || draw < u64::from(reads) {
            self.read(&self.random_key(rng))
        } else if draw < u64::from(reads) + u64::from(writes) {
            let key = self.random_key(rng);
            self.write(&key)
        } else if draw >= total - u64::from(deletes) {
            self.delete(&self.random_key(rng))
        } else {
            self.random_cas(rng)
        };
        self.made += 1;
        op
    }

    fn read(&self, key: &str) -> Op {
        Op::on_key("read", key, Call::Range(etcd::get(self.wire_key(key))))
    }

    fn write(&mut self, key: &str) -> Op {
        let value = self.values.next_value();
        let input = Value::map([("key", key.into()), ("value", value.into())]);
        let put = etcd::put(self.wire_key(key), self.encode(value));
        Op::new("write", key, input, Call::Put(put))
    }

    fn swap_from(&mut self, key: &str, expect: i64) -> Option<Op> {
        self.seen.insert(key.to_owned(), Some(expect));
        Some(self.cas_on_key(key.to_owned()))
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        use pb::response_op::Response as Part;
        match (op.function, response) {
            ("read", Response::Range(response)) => self.parse_read_value(op, &response.kvs),
            ("write", Response::Put(_)) => Ok(Value::Null),
            ("delete", Response::DeleteRange(response)) => match response.deleted {
                0 | 1 => Ok(Value::map([("deleted", (response.deleted == 1).into())])),
                several => Err(BadReply(format!("a delete of one key reported {several} deleted keys"))),
            },
            ("cas", Response::Txn(txn)) => {
                let [pb::ResponseOp { response: Some(part) }] = txn.responses.as_slice() else {
                    return Err(BadReply(format!(
                        "a txn with one operation returned {} results",
                        txn.responses.len()
                    )));
                };
                match (txn.succeeded, part) {
                    (true, Part::ResponsePut(_)) => Ok(Value::map([("swapped", true.into())])),
                    (false, Part::ResponseRange(range)) => Ok(Value::map([
                        ("swapped", false.into()),
                        ("actual", self.parse_read_value(op, &range.kvs)?),
                    ])),
                    (succeeded, _) => Err(BadReply(format!(
                        "a txn with succeeded = {succeeded} returned the result of the other branch"
                    ))),
                }
            }
            (function, _) => Err(BadReply(format!(
                "the response type does not match the {function} request"
            ))),
        }
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        let Completion::Ok(reply) = completion else {
            return;
        };
        let written = op.input.get("value");
        let shown = match op.function {
            "read" => Some(&reply.output),
            "write" => written,
            "delete" => Some(&Value::Null),
            _ if reply.output.get("swapped").and_then(Value::as_bool) == Some(true) => written,
            _ => reply.output.get("actual"),
        };
        let number = match shown {
            Some(Value::Null) => None,
            Some(Value::Int(number)) => Some(*number),
            // No client writes anything else, so there is nothing to expect.
            _ => return,
        };
        self.seen.insert(op.key.clone(), number);
        self.last_key = Some(op.key.clone());
    }

    fn keys(&self) -> Vec<String> {
        (0..u64::from(self.settings.keys.get())).map(key_name).collect()
    }
}

/// Number of lengths that values are padded to.
const LENGTHS: u64 = 8;

#[cfg(test)]
mod tests {
    use std::assert_matches;
    use std::collections::BTreeSet;
    use std::num::NonZeroU32;

    use proptest::prelude::*;
    use tribunal_env::{Purpose, Stream, seeded};

    use super::*;
    use crate::classify::Access;
    use crate::recorder::Reply;

    fn rng(seed: u64) -> ChaCha8Rng {
        seeded(
            seed,
            0,
            Stream {
                purpose: Purpose::Test,
                a: 0,
                b: 0,
            },
        )
    }

    fn register(settings: RegisterSettings) -> Register {
        Register::new(settings, ClientIndex { index: 0, count: 1 })
    }

    fn ok(output: Value) -> Completion {
        Completion::Ok(Reply {
            output,
            ..Reply::default()
        })
    }

    fn kv(key: &str, value: &str) -> mvccpb::KeyValue {
        mvccpb::KeyValue {
            key: Bytes::copy_from_slice(key.as_bytes()),
            value: Bytes::copy_from_slice(value.as_bytes()),
            ..mvccpb::KeyValue::default()
        }
    }

    fn range_response(kvs: Vec<mvccpb::KeyValue>) -> pb::RangeResponse {
        pb::RangeResponse {
            count: kvs.len() as i64,
            kvs,
            ..pb::RangeResponse::default()
        }
    }

    fn txn(succeeded: bool, parts: Vec<pb::response_op::Response>) -> Response {
        Response::Txn(pb::TxnResponse {
            succeeded,
            responses: parts
                .into_iter()
                .map(|part| pb::ResponseOp { response: Some(part) })
                .collect(),
            ..pb::TxnResponse::default()
        })
    }

    /// Returns a swap on k0 after k0 was seen to hold `seen`.
    fn swap_after(seen: Value) -> (Register, Op) {
        let mut register = register(RegisterSettings {
            keys: NonZeroU32::MIN,
            ..RegisterSettings::default()
        });
        register.observe(&register.read("k0"), &ok(seen));
        let op = register.random_cas(&mut rng(1));
        (register, op)
    }

    #[test]
    fn inputs_and_requests_have_expected_format() {
        let mut register = register(RegisterSettings::default());
        let read = register.read("k3");
        assert_eq!(read.input, Value::map([("key", "k3".into())]));
        assert_eq!((read.function, read.access), ("read", Access::Read));
        let Call::Range(request) = &read.call else {
            panic!("{read:?}")
        };
        assert_eq!((&request.key[..], request.serializable), (&b"/register/k3"[..], false));

        let write = register.write("k3");
        assert_eq!(write.input, Value::map([("key", "k3".into()), ("value", 1.into())]));
        assert_eq!((write.function, write.access), ("write", Access::Write));
        assert_matches!(&write.call, Call::Put(put) if put.value == "1", "{write:?}");
    }

    #[test]
    fn cas_expects_last_seen_value_or_falls_back_to_read() {
        let (_, op) = swap_after(Value::Int(41));
        assert_eq!(
            op.input,
            Value::map([("key", "k0".into()), ("expect", 41.into()), ("value", 1.into())])
        );
        assert_eq!(op.access, Access::Write);
        let Call::Txn(request) = &op.call else { panic!("{op:?}") };
        let compare = &request.compare[0];
        assert_eq!(compare.target(), pb::compare::CompareTarget::Value);
        assert_eq!(compare.target_union, Some(TargetUnion::Value("41".into())));
        assert_matches!(request.success[0].request, Some(Request::RequestPut(_)));
        assert_matches!(request.failure[0].request, Some(Request::RequestRange(_)));

        let (_, op) = swap_after(Value::Null);
        assert_eq!(op.input.get("expect"), Some(&Value::Null));
        let Call::Txn(request) = &op.call else { panic!("{op:?}") };
        assert_eq!(request.compare[0].target_union, Some(TargetUnion::CreateRevision(0)));
    }

    #[test]
    fn parses_responses() {
        let (register, swap) = swap_after(Value::Int(41));
        let read = register.read("k0");
        let shown = |kvs| register.understand(&read, &Response::Range(range_response(kvs)));
        assert_eq!(shown(vec![]), Ok(Value::Null));
        assert_eq!(shown(vec![kv("/register/k0", "7")]), Ok(Value::Int(7)));

        use pb::response_op::Response as Part;
        let swapped = txn(true, vec![Part::ResponsePut(pb::PutResponse::default())]);
        assert_eq!(
            register.understand(&swap, &swapped),
            Ok(Value::map([("swapped", true.into())]))
        );
        let kept = |kvs| txn(false, vec![Part::ResponseRange(range_response(kvs))]);
        let actual = |value: Value| Ok(Value::map([("swapped", false.into()), ("actual", value)]));
        assert_eq!(
            register.understand(&swap, &kept(vec![kv("/register/k0", "5")])),
            actual(5.into())
        );
        assert_eq!(register.understand(&swap, &kept(vec![])), actual(Value::Null));
    }

    /// A phantom must reach the checker: a value that no client wrote is an output, and never taken for a number.
    #[test]
    fn unrecognized_values_are_recorded_verbatim() {
        let register = register(RegisterSettings::default());
        let read = register.read("k0");
        for text in ["", "WALUE0150", "007", "+7", " 7", "-0", "99999999999999999999"] {
            let response = Response::Range(range_response(vec![kv("/register/k0", text)]));
            assert_eq!(register.understand(&read, &response), Ok(Value::Text(text.to_owned())));
        }
    }

    #[test]
    fn rejects_responses_of_wrong_shape() {
        use pb::response_op::Response as Part;
        let (register, swap) = swap_after(Value::Int(41));
        let read = register.read("k0");
        let put = || Part::ResponsePut(pb::PutResponse::default());
        let bad = |op: &Op, response: Response| {
            register
                .understand(op, &response)
                .expect_err("not an answer to this")
                .to_string()
        };
        assert_eq!(
            bad(&read, Response::Range(range_response(vec![kv("/register/k1", "7")]))),
            "requested \"k0\", but the response has \"/register/k1\""
        );
        let two = vec![kv("/register/k0", "7"), kv("/register/k0", "8")];
        assert_eq!(
            bad(&read, Response::Range(range_response(two))),
            "requested one key, but the response has 2"
        );
        assert_eq!(
            bad(&read, Response::Put(pb::PutResponse::default())),
            "the response type does not match the read request"
        );
        assert_eq!(
            bad(&swap, txn(true, vec![])),
            "a txn with one operation returned 0 results"
        );
        assert_eq!(
            bad(&swap, txn(true, vec![put(), put()])),
            "a txn with one operation returned 2 results"
        );
        assert_eq!(
            bad(&swap, txn(false, vec![put()])),
            "a txn with succeeded = false returned the result of the other branch"
        );
    }

    #[test]
    fn operations_follow_configured_mix() {
        let mut register = register(RegisterSettings::default());
        let rng = &mut rng(5);
        let mut counts: BTreeMap<&str, u32> = BTreeMap::new();
        for _ in 0..10_000 {
            *counts.entry(register.next(rng).function).or_default() += 1;
        }
        let near = |function, expected: u32| counts[function].abs_diff(expected) < 300;
        assert!(
            near("read", 5000) && near("write", 3000) && near("cas", 2000),
            "{counts:?}"
        );
    }

    #[test]
    fn all_zero_mix_generates_reads() {
        let mix = Mix {
            reads: 0,
            writes: 0,
            swaps: 0,
            deletes: 0,
        };
        let mut register = register(RegisterSettings {
            mix,
            ..RegisterSettings::default()
        });
        assert_eq!(register.next(&mut rng(1)).function, "read");
    }

    #[test]
    fn keys_rotate_and_never_come_back() {
        let mut register = register(RegisterSettings {
            keys: NonZeroU32::new(2).expect("not zero"),
            rotate_after: NonZeroU32::new(5),
            ..RegisterSettings::default()
        });
        let rng = &mut rng(1);
        let keys: Vec<String> = (0..20).map(|_| register.next(rng).key).collect();
        for (number, key) in keys.iter().enumerate() {
            let generation = number / 5;
            let allowed = [key_name(generation as u64 * 2), key_name(generation as u64 * 2 + 1)];
            assert!(allowed.contains(key), "operation {number} is about {key}");
        }
    }

    /// A store with one client that never loses anything: most swaps on the value just seen succeed.
    #[test]
    fn cas_succeeds_without_contention() {
        let mut register = register(RegisterSettings::default());
        let rng = &mut rng(3);
        let mut store: BTreeMap<String, Value> = BTreeMap::new();
        let mut swaps = 0;
        let mut swapped = 0;
        for _ in 0..2_000 {
            let op = register.next(rng);
            let held = store.get(&op.key).cloned().unwrap_or_default();
            let written = op.input.get("value").cloned().unwrap_or_default();
            let output = match op.function {
                "read" => held,
                "write" => {
                    store.insert(op.key.clone(), written);
                    Value::Null
                }
                _ => {
                    swaps += 1;
                    if op.input.get("expect") == Some(&held) {
                        swapped += 1;
                        store.insert(op.key.clone(), written);
                        Value::map([("swapped", true.into())])
                    } else {
                        Value::map([("swapped", false.into()), ("actual", held)])
                    }
                }
            };
            register.observe(&op, &ok(output));
        }
        assert!(swaps > 300, "{swaps} swaps");
        assert_eq!(swaps, swapped, "a lone client knows what the store holds");
    }

    proptest! {
        /// The checker relies on unique values.
        #[test]
        fn no_value_is_written_twice_in_a_run(seed: u64, lanes in 1_u32..20, operations in 1_usize..200) {
            let mut values = BTreeSet::new();
            for index in 0..lanes {
                let mut register = Register::new(RegisterSettings::default(), ClientIndex { index, count: lanes });
                let rng = &mut rng(seed.wrapping_add(u64::from(index)));
                for _ in 0..operations {
                    if let Some(value) = register.next(rng).input.get("value") {
                        prop_assert!(values.insert(value.clone()), "{} comes twice", value);
                    }
                }
                let probe = register.write("k0").input.get("value").cloned().expect("a value");
                prop_assert!(values.insert(probe.clone()), "{} comes twice", probe);
            }
        }

        #[test]
        fn seed_determines_operations(seed: u64) {
            let make = || {
                let mut register = register(RegisterSettings::default());
                let rng = &mut rng(seed);
                (0..50).map(|_| register.next(rng)).collect::<Vec<_>>()
            };
            prop_assert_eq!(make(), make());
        }

        /// Any response of a node is parsed or rejected, without a panic.
        #[test]
        fn parsing_arbitrary_response_never_panics(key in ".*", value in proptest::collection::vec(any::<u8>(), 0..40), succeeded: bool, parts in 0_usize..3) {
            let (register, swap) = swap_after(Value::Int(1));
            let read = register.read("k0");
            let one = mvccpb::KeyValue { key: key.into(), value: value.into(), ..mvccpb::KeyValue::default() };
            let range = range_response(vec![one]);
            let part = pb::response_op::Response::ResponseRange(range.clone());
            for response in [Response::Range(range), txn(succeeded, vec![part; parts])] {
                let _ = register.understand(&read, &response);
                let _ = register.understand(&swap, &response);
            }
        }
    }
}
