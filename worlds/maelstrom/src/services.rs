//! The services that nodes may use: three key-value stores with different consistency, and a source of timestamps. They
//! respond at once; only the network delays them. Numbers longer than 64 bits lose their last digits.
//!
//! Source: `doc/services.md` of <https://github.com/jepsen-io/maelstrom>.

use std::collections::{BTreeMap, VecDeque};

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::named_enum;
use tribunal_maelstrom::{Body, ErrorCode, Value};

named_enum! {
    /// One of the services.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Service {
        /// A linearizable key-value store.
        LinKv = "lin-kv",
        /// A sequentially consistent key-value store: reads may be stale, but never go back for one node.
        SeqKv = "seq-kv",
        /// A key-value store of independent replicas in which the last write wins.
        LwwKv = "lww-kv",
        /// A source of increasing timestamps.
        LinTso = "lin-tso",
    }
}

/// The state of all services.
#[derive(Debug, Default)]
pub(crate) struct Services {
    lin: BTreeMap<String, Value>,
    seq: SequentialKv,
    lww: LastWriteWinsKv,
    timestamp: u64,
}

impl Services {
    /// Returns the response to a request of `client`, without `in_reply_to`.
    pub(crate) fn handle_request(
        &mut self,
        service: Service,
        client: &str,
        request: &Body,
        rng: &mut ChaCha8Rng,
    ) -> Body {
        if service == Service::LinTso {
            if request.kind() != Some("ts") {
                return not_supported(service, request);
            }
            let timestamp = self.timestamp;
            self.timestamp += 1;
            return Body::of_type("ts_ok").with("ts", timestamp);
        }
        let request = match KvRequest::parse(service, request) {
            Ok(request) => request,
            Err(refusal) => return refusal,
        };
        match service {
            Service::LinKv | Service::LinTso => {
                let (answer, change) = request.apply(self.lin.get(&request.key));
                if let Some(value) = change {
                    self.lin.insert(request.key, value);
                }
                answer
            }
            Service::SeqKv => self.seq.handle_request(client, request, rng),
            Service::LwwKv => self.lww.handle_request(request, rng),
        }
    }
}

fn not_supported(service: Service, request: &Body) -> Body {
    let kind = request.kind().unwrap_or("messages without a type");
    Body::error(
        ErrorCode::NOT_SUPPORTED,
        format!("{service} does not support {kind:.40}"),
    )
}

/// A request to a key-value store.
struct KvRequest {
    /// The key as JSON, since 1 and "1" are different keys.
    key: String,
    action: KvAction,
}

enum KvAction {
    Read,
    Write(Value),
    Cas { from: Value, to: Value, creates: bool },
}

impl KvRequest {
    fn parse(service: Service, request: &Body) -> Result<Self, Body> {
        let field = |name: &str| {
            let missing = || Body::error(ErrorCode::MALFORMED_REQUEST, format!("the request has no `{name}`"));
            request.get(name).cloned().ok_or_else(missing)
        };
        let action = match request.kind() {
            Some("read") => KvAction::Read,
            Some("write") => KvAction::Write(field("value")?),
            Some("cas") => KvAction::Cas {
                from: field("from")?,
                to: field("to")?,
                creates: request.get("create_if_not_exists") == Some(&Value::Bool(true)),
            },
            _ => return Err(not_supported(service, request)),
        };
        let key = field("key")?.to_string();
        Ok(Self { key, action })
    }

    /// Returns the response of a store whose value for the key is `stored`, and the new value if it changes.
    fn apply(&self, stored: Option<&Value>) -> (Body, Option<Value>) {
        let absent = || Body::error(ErrorCode::KEY_DOES_NOT_EXIST, "key does not exist");
        match (&self.action, stored) {
            (KvAction::Read, Some(value)) => (Body::of_type("read_ok").with("value", value.clone()), None),
            (KvAction::Write(value), _) => (Body::of_type("write_ok"), Some(value.clone())),
            (KvAction::Cas { from, to, .. }, Some(value)) if from == value => {
                (Body::of_type("cas_ok"), Some(to.clone()))
            }
            (KvAction::Cas { from, .. }, Some(value)) => {
                let text = format!("current value {value} is not {from}");
                (Body::error(ErrorCode::PRECONDITION_FAILED, text), None)
            }
            (KvAction::Cas { to, creates: true, .. }, None) => (Body::of_type("cas_ok"), Some(to.clone())),
            (KvAction::Read | KvAction::Cas { .. }, None) => (absent(), None),
        }
    }
}

/// Number of states that a read may see, including the newest.
const STATES: u64 = 32;

/// Keeps the last states. An operation that changes nothing may see any state that is not older than the last one its
/// client saw; a change applies to the newest state.
#[derive(Debug, Default)]
struct SequentialKv {
    /// Number of the newest state.
    newest: u64,
    /// The last state that each client saw.
    seen: BTreeMap<String, u64>,
    /// The values of each key, with the state in which each of them was written.
    values: BTreeMap<String, VecDeque<(u64, Value)>>,
}

impl SequentialKv {
    fn handle_request(&mut self, client: &str, request: KvRequest, rng: &mut ChaCha8Rng) -> Body {
        let oldest = (self.newest + 1).saturating_sub(STATES);
        let seen = self.seen.get(client).copied().unwrap_or(0).max(oldest);
        let state = rng.random_range(seen..=self.newest);
        let (answer, change) = request.apply(self.value_at(&request.key, state));
        if change.is_none() {
            self.seen.insert(client.to_owned(), state);
            return answer;
        }
        let (answer, change) = request.apply(self.value_at(&request.key, self.newest));
        if let Some(value) = change {
            self.newest += 1;
            let oldest = (self.newest + 1).saturating_sub(STATES);
            let values = self.values.entry(request.key).or_default();
            values.push_back((self.newest, value));
            while values.get(1).is_some_and(|(since, _)| *since <= oldest) {
                values.pop_front();
            }
        }
        self.seen.insert(client.to_owned(), self.newest);
        answer
    }

    fn value_at(&self, key: &str, state: u64) -> Option<&Value> {
        let values = self.values.get(key)?;
        values
            .iter()
            .rev()
            .find(|(since, _)| *since <= state)
            .map(|(_, value)| value)
    }
}

/// Number of replicas of the store in which the last write wins.
const REPLICAS: usize = 2;

/// Replicas with Lamport clocks. Each request goes to a random
/// replica, after a random one has merged the state of another.
#[derive(Debug, Default)]
struct LastWriteWinsKv {
    replicas: [Replica; REPLICAS],
}

#[derive(Clone, Debug, Default)]
struct Replica {
    clock: u64,
    values: BTreeMap<String, (u64, Value)>,
}

impl LastWriteWinsKv {
    fn handle_request(&mut self, request: KvRequest, rng: &mut ChaCha8Rng) -> Body {
        let [from, to, at] = [(); 3].map(|()| rng.random_range(0..REPLICAS));
        if from != to {
            let source = std::mem::take(&mut self.replicas[from]);
            self.replicas[to].merge_from(&source);
            self.replicas[from] = source;
        }
        let replica = &mut self.replicas[at];
        let (answer, change) = request.apply(replica.values.get(&request.key).map(|(_, value)| value));
        if let Some(value) = change {
            replica.values.insert(request.key, (replica.clock, value));
            replica.clock += 1;
        }
        answer
    }
}

impl Replica {
    fn merge_from(&mut self, source: &Self) {
        self.clock = self.clock.max(source.clock);
        for (key, (written, value)) in &source.values {
            let is_newer = self.values.get(key).is_none_or(|(known, _)| known < written);
            if is_newer {
                self.values.insert(key.clone(), (*written, value.clone()));
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use tribunal_maelstrom::json;

    use super::*;

    struct TestServices(Services, ChaCha8Rng);

    impl TestServices {
        fn new() -> Self {
            Self(Services::default(), ChaCha8Rng::seed_from_u64(7))
        }

        fn ask(&mut self, service: Service, client: &str, request: Value) -> Value {
            let Value::Object(request) = request else {
                panic!("a request is an object");
            };
            Value::Object(self.0.handle_request(service, client, &Body(request), &mut self.1).0)
        }
    }

    #[test]
    fn linearizable_store_supports_cas_and_create() {
        let mut services = TestServices::new();
        let mut ask = |request| services.ask(Service::LinKv, "n1", request);
        assert_eq!(ask(json!({"type":"read","key":1}))["code"], 20);
        assert_eq!(ask(json!({"type":"cas","key":1,"from":0,"to":2}))["code"], 20);
        let create = json!({"type":"cas","key":1,"from":0,"to":2,"create_if_not_exists":true});
        assert_eq!(ask(create)["type"], "cas_ok");
        assert_eq!(ask(json!({"type":"cas","key":1,"from":3,"to":4}))["code"], 22);
        assert_eq!(ask(json!({"type":"read","key":1}))["value"], 2);
        assert_eq!(
            ask(json!({"type":"read","key":"1"}))["code"],
            20,
            "a text is another key"
        );
        assert_eq!(ask(json!({"type":"write","key":1}))["code"], 12);
        assert_eq!(ask(json!({"type":"shout","key":1}))["code"], 10);
        let first = services.ask(Service::LinTso, "n1", json!({"type":"ts"}));
        let second = services.ask(Service::LinTso, "n2", json!({"type":"ts"}));
        assert!(first["ts"].as_u64() < second["ts"].as_u64(), "{first} {second}");
    }

    /// Reads may see old states, but never an older one after a newer one, and a client sees its own writes.
    #[test]
    fn sequential_store_is_monotonic_per_client() {
        let mut services = TestServices::new();
        let mut last = -1;
        let mut is_ever_old = false;
        for number in 0..200 {
            services.ask(Service::SeqKv, "n1", json!({"type":"write","key":"x","value":number}));
            let own = services.ask(Service::SeqKv, "n1", json!({"type":"read","key":"x"}));
            assert_eq!(own["value"], number);
            let read = services.ask(Service::SeqKv, "n2", json!({"type":"read","key":"x"}));
            let read = read["value"].as_i64().unwrap_or(-1);
            assert!(read >= last, "{read} after {last}");
            assert!(number - read <= STATES as i64, "{read} is too old at {number}");
            is_ever_old |= read < number;
            last = read;
        }
        assert!(is_ever_old, "it is as good as linearizable");
    }

    #[test]
    fn lww_replicas_converge_to_last_write() {
        let mut services = TestServices::new();
        let mut is_ever_old = false;
        for number in 0..200 {
            services.ask(Service::LwwKv, "n1", json!({"type":"write","key":"x","value":number}));
            let read = services.ask(Service::LwwKv, "n1", json!({"type":"read","key":"x"}));
            is_ever_old |= read["value"] != number;
        }
        assert!(is_ever_old, "its replicas never differ");
    }
}
