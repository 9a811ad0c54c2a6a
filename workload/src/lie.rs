//! A client that injects wrong responses occasionally, so that a team can see a violation detected in its own setup.
//!
//! No linearizable store could give such a response: a state that the same client has already seen replaced, or the
//! acknowledgement of a write that was never sent.

use std::collections::HashMap;
use std::str::FromStr;
use std::time::Duration;

use tribunal_history::names::UnknownName;
use tribunal_history::{NodeId, named_enum};
use tribunal_maelstrom::Body;
use tribunal_proto::etcdserverpb as pb;

use crate::client::{Call, Client, Exchange, Failure, Response, Service, ServiceResponse};

/// One in this many possible wrong responses is injected: rare enough to look like a bug, frequent enough for a run of
/// some seconds.
const INJECTION_INTERVAL: u64 = 20;

/// Maximum number of different reads whose responses are remembered.
const READS_MAX: usize = 10_000;

named_enum! {
    /// The kind of wrong response that a client injects.
    #[derive(Clone, Copy, Debug, PartialEq, Eq)]
    pub enum Lie {
        /// A read returns the result of an earlier one, though a newer state has been read since.
        StaleRead = "stale-read",
        /// A write is acknowledged but was never sent.
        LostWrite = "lost-write",
    }
}

impl FromStr for Lie {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let known = Self::ALL.into_iter().find(|lie| lie.name() == text);
        known.ok_or_else(|| UnknownName::new("lie", text, Self::ALL.map(Self::name)).to_string())
    }
}

/// A client that injects wrong responses of one kind, or none.
#[derive(Debug)]
pub struct FaultyClient<C> {
    client: C,
    lie: Option<Lie>,
    /// The last two different responses to each read, the older one first.
    seen: HashMap<String, [Response; 2]>,
    /// Number of responses that could have been replaced by wrong ones.
    chances: u64,
}

impl<C> FaultyClient<C> {
    /// Wraps `client`.
    pub fn new(client: C, lie: Option<Lie>) -> Self {
        Self {
            client,
            lie,
            seen: HashMap::new(),
            chances: 0,
        }
    }

    fn should_inject(&mut self) -> bool {
        self.chances += 1;
        self.chances.is_multiple_of(INJECTION_INTERVAL)
    }

    /// Returns the true response to a read, or an earlier one that has been replaced since.
    fn maybe_stale_response(&mut self, read: String, truth: Response) -> Response {
        let Some([older, newer]) = self.seen.get_mut(&read) else {
            if self.seen.len() < READS_MAX {
                self.seen.insert(read, [truth.clone(), truth.clone()]);
            }
            return truth;
        };
        if !has_same_data(newer, &truth) {
            *older = std::mem::replace(newer, truth.clone());
        }
        let lie = older.clone();
        match !has_same_data(&lie, &truth) && self.should_inject() {
            true => lie,
            false => truth,
        }
    }
}

/// Returns whether two answers to the same read show the same data; the store's revision may differ.
fn has_same_data(one: &Response, other: &Response) -> bool {
    match (one, other) {
        (Response::Range(one), Response::Range(other)) => one.kvs == other.kvs,
        (Response::Message(one), Response::Message(other)) => {
            let fields = |body: &Body| {
                let own = |name: &&str| !["msg_id", "in_reply_to"].contains(name);
                let names = body.0.keys().map(String::as_str).filter(own);
                names
                    .map(|name| (name.to_owned(), body.get(name).cloned()))
                    .collect::<Vec<_>>()
            };
            fields(one) == fields(other)
        }
        _ => one == other,
    }
}

/// Returns a key for the request if it is a read.
fn read_cache_key(call: &Call) -> Option<String> {
    match call {
        Call::Range(range) => Some(format!("{range:?}")),
        Call::Message(body) if ["read", "generate"].contains(&body.kind()?) => Some(format!("{body:?}")),
        _ => None,
    }
}

/// Returns the acknowledgement of a write, if it would reveal nothing of the state.
fn fake_acknowledgement(call: &Call) -> Option<Response> {
    match call {
        Call::Put(_) => Some(Response::Put(pb::PutResponse::default())),
        Call::Message(body) => match body.kind()? {
            kind @ ("write" | "add" | "enqueue" | "transfer") => {
                Some(Response::Message(Body::of_type(&format!("{kind}_ok"))))
            }
            "txn" => {
                let steps = body.get("txn")?.as_array()?;
                let is_append = steps
                    .iter()
                    .all(|step| step.get(0).is_some_and(|word| word == "append"));
                is_append.then(|| Response::Message(Body::of_type("txn_ok").with("txn", steps.clone())))
            }
            _ => None,
        },
        _ => None,
    }
}

impl<C: Client> Client for FaultyClient<C> {
    fn node(&self) -> NodeId {
        self.client.node()
    }

    fn redirected_to(&self) -> Option<NodeId> {
        self.client.redirected_to()
    }

    fn last_exchange(&self) -> Option<Exchange> {
        self.client.last_exchange()
    }

    fn stay_at_node(&mut self) {
        self.client.stay_at_node();
    }

    async fn connect(&mut self, within: Duration) -> Result<(), Failure> {
        self.client.connect(within).await
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        match self.lie {
            None => self.client.call(call, within).await,
            Some(Lie::LostWrite) => match fake_acknowledgement(&call) {
                Some(lie) if self.should_inject() => Ok(lie),
                _ => self.client.call(call, within).await,
            },
            Some(Lie::StaleRead) => {
                let read = read_cache_key(&call);
                let truth = self.client.call(call, within).await?;
                Ok(match read {
                    Some(read) => self.maybe_stale_response(read, truth),
                    None => truth,
                })
            }
        }
    }

    async fn serve(&mut self, service: Service, within: Duration) -> Result<ServiceResponse, Failure> {
        self.client.serve(service, within).await
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn value(number: i64) -> Response {
        Response::Message(
            Body::of_type("read_ok")
                .with("value", number)
                .with("in_reply_to", number),
        )
    }

    #[test]
    fn stale_read_returns_previously_overwritten_value() {
        let mut liar = FaultyClient::new((), Some(Lie::StaleRead));
        let mut answers = Vec::new();
        for round in 0..100 {
            let answer = liar.maybe_stale_response("k".to_owned(), value(round / 10));
            let Response::Message(body) = &answer else {
                panic!("a message")
            };
            answers.push(
                body.get("value")
                    .and_then(tribunal_maelstrom::Value::as_i64)
                    .expect("a value"),
            );
        }
        let lies: Vec<(usize, i64)> = (0..)
            .zip(answers)
            .filter(|(round, answer)| *answer != *round as i64 / 10)
            .collect();
        assert!(!lies.is_empty());
        assert!(
            lies.iter().all(|(round, answer)| *answer == *round as i64 / 10 - 1),
            "{lies:?}"
        );
    }

    #[test]
    fn fakes_acks_only_for_writes_that_return_no_state() {
        let message = |kind: &str| Call::Message(Body::of_type(kind).with("value", 1));
        assert!(
            ["write", "add", "enqueue"]
                .iter()
                .all(|kind| fake_acknowledgement(&message(kind)).is_some())
        );
        assert!(
            ["read", "cas", "dequeue"]
                .iter()
                .all(|kind| fake_acknowledgement(&message(kind)).is_none())
        );
        assert!("stale-reads".parse::<Lie>().is_err());
    }
}
