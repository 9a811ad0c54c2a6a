//! Generates histories of the specification `etcd-requests` by its own model: correct ones, and ones with a violation.
//!
//! A request takes effect at most once, at any time after it was sent, even if its response is lost. Members may serve
//! serializable reads from an old state. Now and then a member restarts, and its unanswered requests stay open.

use std::mem;

use tribunal_history::{CauseCode, Completion, Event, ProcessId, Revision, Seq, Value};

use super::{Draw, cause, invocation};
use crate::etcd::requests::parse::{KvCall, function_and_input, parse_invocation};
use crate::spec::Spec;
use crate::spec::etcd_kv::{Answer, EtcdKv, Kv, Op, RejectionReason, Txn, TxnRet};
use crate::spec::fields::as_list;

/// The parameters of a generated history of requests.
#[derive(Clone, Copy, Debug)]
pub struct Requests {
    /// The number of requests.
    pub requests: usize,
    /// The number of clients that are busy at the same time.
    pub clients: usize,
    /// The number of keys.
    pub keys: u64,
    /// The percentage of lost answers. Half of those requests take effect in time, and some of the others later.
    pub lost: u32,
    /// The violation planted after a third of the history.
    pub wrong: Option<Planted>,
    /// The seed.
    pub seed: u64,
}

/// A violation to plant: something that etcd never does.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Planted {
    /// A change takes effect a second time.
    Twice,
    /// A change is acknowledged but not made.
    Forgotten,
    /// A change is refused but made.
    Refused,
    /// A read is refused because of a future revision that it did not ask for.
    Unfounded,
    /// A linearizable read returns an earlier state.
    Stale,
    /// A number or a value in a response is altered.
    Changed,
}

impl Planted {
    /// All violations.
    pub const ALL: [Self; 6] = [
        Self::Twice,
        Self::Forgotten,
        Self::Refused,
        Self::Unfounded,
        Self::Stale,
        Self::Changed,
    ];
}

/// The result of a request: its output and revision, or the error.
type RequestResult = Result<(Value, Option<u64>), &'static str>;

/// A request that was sent.
#[derive(Clone)]
struct PendingRequest {
    process: ProcessId,
    node: u16,
    function: &'static str,
    input: Value,
    is_lost: bool,
    done: Option<RequestResult>,
}

struct SimulatedStore {
    draw: Draw,
    keys: u64,
    /// Maximum nesting of transactions.
    depth: u32,
    state: EtcdKv,
    /// The revision of the last compaction, before which everything is gone.
    compacted: Option<u64>,
    values: u64,
    wrong: Option<Planted>,
    /// Requests that may take effect although their clients have given up.
    late: Vec<PendingRequest>,
}

/// Generates a history. The second value is true if the violation was planted.
pub fn requests(shape: &Requests) -> (Vec<Event>, bool) {
    let (events, is_planted, ..) = simulate_requests(shape, 2);
    (events, is_planted)
}

/// Generates a history from which the events of watches can be derived. Also returns the final state of the model, and
/// its revision at the time of each event. Transactions are not nested, so a revision changes a key at most once.
pub fn requests_with_model(shape: &Requests) -> (Vec<Event>, EtcdKv, Vec<u64>) {
    let (events, _, state, revisions) = simulate_requests(shape, 0);
    (events, state, revisions)
}

fn simulate_requests(shape: &Requests, depth: u32) -> (Vec<Event>, bool, EtcdKv, Vec<u64>) {
    let mut revisions = Vec::new();
    let mut world = SimulatedStore {
        depth,
        draw: Draw::new(shape.seed),
        keys: shape.keys,
        state: EtcdKv::default(),
        compacted: None,
        values: 0,
        wrong: None,
        late: Vec::new(),
    };
    let mut events: Vec<Event> = Vec::new();
    let mut open: Vec<Option<PendingRequest>> = vec![None; shape.clients];
    let mut begun = 0;
    let mut is_planted = false;
    while begun < shape.requests || open.iter().any(Option::is_some) {
        let seq = Seq(events.len() as u64);
        let time_ns = seq.0 * 1_000_000;
        if !world.late.is_empty() && world.draw.percent(10) {
            let late = world.draw.below(world.late.len() as u64) as usize;
            let mut late = world.late.swap_remove(late);
            world.serve_request(&mut late);
        }
        if shape.lost > 0 && world.draw.below(200) == 0 {
            let node = 1 + world.draw.below(3) as u16;
            let of_node = open.iter_mut().flatten().filter(|open| open.node == node);
            of_node.for_each(|open| open.is_lost = true);
        }
        if !is_planted && begun > shape.requests / 3 {
            is_planted = shape.wrong.is_some();
            world.wrong = shape.wrong;
        }
        let client = world.draw.below(shape.clients as u64) as usize;
        match open[client].take() {
            None if begun == shape.requests => {}
            None => {
                let (function, input) = world.random_request();
                let request = PendingRequest {
                    process: ProcessId(begun as u32),
                    node: 1 + world.draw.below(3) as u16,
                    function,
                    input,
                    is_lost: world.draw.percent(shape.lost),
                    done: None,
                };
                begun += 1;
                let recorded = (function, request.input.clone());
                events.push(invocation(seq, time_ns, request.process, request.node, recorded));
                open[client] = Some(request);
            }
            Some(mut request) if request.done.is_none() && !(request.is_lost && world.draw.percent(50)) => {
                world.serve_request(&mut request);
                open[client] = Some(request);
            }
            Some(request) => {
                let mut completion = Completion::new(seq, time_ns, request.process);
                events.push(match &request.done {
                    Some(Ok((output, revision))) if !request.is_lost => {
                        completion.output = output.clone();
                        completion.revision = revision.map(|revision| Revision(revision as i64));
                        Event::Ok(completion)
                    }
                    Some(Err(why)) if !request.is_lost => {
                        completion.cause = Some(cause(CauseCode::InvalidRequest, why));
                        Event::Fail(completion)
                    }
                    _ => {
                        completion.cause = Some(cause(CauseCode::Timeout, "timed out"));
                        Event::Info(completion)
                    }
                });
                if request.done.is_none() && world.draw.percent(50) {
                    world.late.push(request);
                }
            }
        }
        revisions.resize(events.len(), world.state.revision());
    }
    (events, is_planted && world.wrong.is_none(), world.state, revisions)
}

impl SimulatedStore {
    /// Lets a request take effect, and plants the violation that is due if it fits here.
    fn serve_request(&mut self, open: &mut PendingRequest) {
        let before = self.state.clone();
        let mut done = self.respond(open.function, &open.input);
        let has_changed = self.state.revision() > before.revision();
        let is_answered = !open.is_lost;
        match self.wrong {
            Some(Planted::Twice) if has_changed => {
                let between = self.state.revision();
                let _ = self.respond(open.function, &open.input);
                self.mark_planted_if(self.state.revision() > between);
            }
            Some(Planted::Forgotten) if has_changed && is_answered => {
                self.state = before;
                self.mark_planted_if(true);
            }
            Some(Planted::Refused) if has_changed && is_answered => {
                done = Err("refused");
                self.mark_planted_if(true);
            }
            Some(Planted::Unfounded) if is_answered && done.is_ok() && open.function == "range" => {
                done = Err(RejectionReason::Future.message());
                self.mark_planted_if(true);
            }
            Some(Planted::Stale) if is_answered && !has_changed && before.revision() > 12 => {
                let mut past = before.clone();
                past.revert_to(before.revision() - 10);
                let now = mem::replace(&mut self.state, past);
                let stale = self.respond(open.function, &open.input);
                self.state = now;
                let is_plain = open.function == "range" && open.input.get("serializable").is_none() && stale.is_ok();
                if is_plain {
                    done = stale;
                }
                self.mark_planted_if(is_plain);
            }
            Some(Planted::Changed) if is_answered => {
                if let Ok((output, revision)) = &mut done {
                    let is_changed = corrupt_output(&mut self.draw, output);
                    *revision = revision.map(|revision| revision + u64::from(!is_changed && has_changed));
                    self.mark_planted_if(is_changed || has_changed);
                }
            }
            _ => {}
        }
        open.done = Some(done);
    }

    fn mark_planted_if(&mut self, is_planted: bool) {
        self.wrong = self.wrong.filter(|_| !is_planted);
    }

    /// Answers a request as etcd does.
    fn respond(&mut self, function: &str, input: &Value) -> RequestResult {
        match parse_invocation(function, input).expect("it is made as it is read") {
            KvCall::Defragment => Ok((Value::Null, None)),
            KvCall::Compact(revision) if self.compacted.is_some_and(|compacted| revision <= compacted) => {
                Err(RejectionReason::Compacted.message())
            }
            KvCall::Compact(revision) if revision > self.state.revision() => Err(RejectionReason::Future.message()),
            KvCall::Compact(revision) => {
                self.compacted = Some(revision);
                Ok((Value::Null, None))
            }
            KvCall::Keys(txn, _) if txn.changes_key_twice() => Err(RejectionReason::Twice.message()),
            KvCall::Keys(txn, _) if txn.may_be_stale() => {
                // The member may lag behind, also with its compactions.
                let mut member = self.state.clone();
                member.revert_to(member.revision().saturating_sub(self.draw.below(4)).max(1));
                let compacted = if self.draw.percent(50) { self.compacted } else { None };
                execute_request(function, input, &txn, &mut member, compacted)
            }
            KvCall::Keys(txn, _) => execute_request(function, input, &txn, &mut self.state, self.compacted),
        }
    }

    fn random_request(&mut self) -> (&'static str, Value) {
        match self.draw.below(100) {
            0..45 => ("txn", self.random_txn(self.depth)),
            45..65 => ("put", self.random_put()),
            65..88 => ("range", self.random_range()),
            88..94 => ("delete", self.random_delete()),
            94..99 => ("compact", map_value(vec![("revision", self.random_revision().into())])),
            _ => ("defragment", map_value(Vec::new())),
        }
    }

    /// Returns a revision that is past, current, compacted or in the future.
    fn random_revision(&mut self) -> i64 {
        let newest = self.state.revision() as i64;
        (newest + 3 - self.draw.below(12) as i64).max(0)
    }

    fn random_key(&mut self) -> Value {
        format!("k{}", self.draw.below(self.keys)).into()
    }

    /// Returns the fields for one key, with a probability of `one` in a hundred, or for a range.
    fn random_key_span(&mut self, one: u32) -> Vec<(&'static str, Value)> {
        let mut fields = vec![("key", self.random_key())];
        if !self.draw.percent(one) {
            let end = match self.draw.below(3) {
                0 => self.random_key(),
                _ => "l".into(),
            };
            fields.push(("end", end));
        }
        fields
    }

    fn random_range(&mut self) -> Value {
        let mut fields = self.random_key_span(40);
        if fields.len() > 1 && self.draw.percent(20) {
            fields[1].1 = "\0".into();
        }
        if self.draw.percent(40) {
            fields.push(("revision", self.random_revision().into()));
        }
        if self.draw.percent(20) {
            fields.push(("serializable", true.into()));
        }
        if self.draw.percent(20) {
            fields.push(("limit", (1 + self.draw.below(3) as i64).into()));
        }
        if self.draw.percent(20) {
            let by = ["key", "version", "create", "mod", "value"][self.draw.below(5) as usize];
            let order = ["none", "ascend", "descend"][self.draw.below(3) as usize];
            fields.extend([("by", by.into()), ("order", order.into())]);
        }
        match self.draw.below(12) {
            0 => fields.push(("keys_only", true.into())),
            1 => fields.push(("count_only", true.into())),
            2 => fields.push(("min_mod", self.random_revision().into())),
            3 => fields.push(("max_create", self.random_revision().into())),
            _ => {}
        }
        map_value(fields)
    }

    fn random_put(&mut self) -> Value {
        let mut fields = vec![("key", self.random_key())];
        match self.draw.below(20) {
            0 | 1 => fields.push(("ignore_value", true.into())),
            kind => {
                self.values += 1;
                fields.push(("value", format!("v{}", self.values).into()));
                match kind {
                    2 => fields.push(("ignore_lease", true.into())),
                    3 => fields.push(("lease", 404.into())),
                    _ => {}
                }
            }
        }
        if self.draw.percent(30) {
            fields.push(("prev", true.into()));
        }
        map_value(fields)
    }

    fn random_delete(&mut self) -> Value {
        let mut fields = self.random_key_span(60);
        if self.draw.percent(30) {
            fields.push(("prev", true.into()));
        }
        map_value(fields)
    }

    fn random_txn(&mut self, depth: u32) -> Value {
        let conditions = (0..self.draw.below(3)).map(|_| self.random_condition()).collect();
        let mut branch = || {
            let parts = (0..self.draw.below(4)).map(|_| match self.draw.below(20) {
                0..7 => map_value(vec![("range", self.random_range())]),
                7..15 => map_value(vec![("put", self.random_put())]),
                15..17 => map_value(vec![("delete", self.random_delete())]),
                _ if depth > 0 => map_value(vec![("txn", self.random_txn(depth - 1))]),
                _ => map_value(vec![("put", self.random_put())]),
            });
            Value::List(parts.collect())
        };
        let then = branch();
        let otherwise = branch();
        map_value(vec![
            ("if", Value::List(conditions)),
            ("then", then),
            ("else", otherwise),
        ])
    }

    fn random_condition(&mut self) -> Value {
        let (of, to) = match self.draw.below(5) {
            0 => ("version", Value::Int(self.draw.below(4) as i64)),
            1 => ("create", self.random_revision().into()),
            2 => ("mod", self.random_revision().into()),
            3 => ("value", format!("v{}", self.draw.below(self.values + 1)).into()),
            _ => ("lease", Value::Int(self.draw.below(2) as i64)),
        };
        let is = ["=", "!=", "<", ">"][self.draw.below(4) as usize];
        let mut fields = self.random_key_span(80);
        fields.extend([("of", of.into()), ("is", is.into()), ("to", to)]);
        map_value(fields)
    }
}

fn map_value(fields: Vec<(&'static str, Value)>) -> Value {
    Value::Map(fields.into_iter().collect())
}

fn execute_request(
    function: &str,
    input: &Value,
    txn: &Txn,
    state: &mut EtcdKv,
    compacted: Option<u64>,
) -> RequestResult {
    if let Some(refusal) = state.rejection_reason(txn, compacted.unwrap_or(0)) {
        return Err(refusal.message());
    }
    let ret = state.invoke(&Op::Txn(txn.clone()));
    let answered = ret.txn.expect("it is not refused");
    let output = match function {
        "txn" => encode_txn_response(input, &answered),
        _ => encode_response(function, input, &answered.answers[0]),
    };
    Ok((output, ret.revision))
}

/// Converts a response to its recorded form.
fn encode_response(function: &str, input: &Value, answer: &Answer) -> Value {
    let tells_before = input.get("prev").is_some();
    let kvs = |kvs: &[Kv]| Value::List(kvs.iter().map(encode_kv).collect());
    match answer {
        Answer::Put { prev: Some(Some(prev)) } if tells_before => encode_kv(prev),
        Answer::Put { .. } => Value::Null,
        Answer::Delete { deleted, prev } => {
            let prev = prev.iter().filter(|_| tells_before).map(|prev| kvs(prev)).next();
            let prev = prev.unwrap_or(Value::List(Vec::new()));
            map_value(vec![("deleted", (*deleted as i64).into()), ("prev", prev)])
        }
        Answer::Txn(ret) if function == "txn" => encode_txn_response(input, ret),
        Answer::Txn(_) | Answer::Range { .. } => Value::map([
            ("kvs", kvs(answer.kvs())),
            ("count", (answer.count().unwrap_or_default() as i64).into()),
            ("more", matches!(answer, Answer::Txn(ret) if ret.succeeded).into()),
        ]),
    }
}

fn encode_txn_response(input: &Value, ret: &TxnRet) -> Value {
    let parts = input.get(if ret.succeeded { "then" } else { "else" }).and_then(as_list);
    let parts = parts
        .expect("both branches are there")
        .iter()
        .filter_map(function_and_input);
    let answers = parts
        .zip(&ret.answers)
        .map(|((function, input), answer)| encode_response(function, input, answer));
    let answers = Value::List(answers.collect());
    map_value(vec![("succeeded", ret.succeeded.into()), ("answers", answers)])
}

fn encode_kv(kv: &Kv) -> Value {
    let number = |number: Option<u64>| Value::Int(number.unwrap_or_default() as i64);
    Value::List(vec![
        kv.key.as_str().into(),
        // Values are empty if only keys were requested.
        kv.value.clone().unwrap_or_else(|| "".into()),
        number(kv.created),
        number(kv.modified),
        number(kv.version),
        kv.lease.unwrap_or_default().into(),
    ])
}

/// Alters a number or a value in an output; returns false if there is none.
fn corrupt_output(draw: &mut Draw, output: &mut Value) -> bool {
    match output {
        Value::List(list) if list.len() == 6 && matches!(list[2], Value::Int(_)) => {
            match &mut list[1 + draw.below(5) as usize] {
                Value::Int(number) => *number += 1,
                Value::Text(text) if !text.is_empty() => text.push('x'),
                _ => return false,
            }
            true
        }
        Value::List(list) => list.iter_mut().any(|value| corrupt_output(draw, value)),
        Value::Map(fields) => {
            let mut all: Vec<(String, Value)> = fields
                .iter()
                .map(|(name, value)| (name.to_owned(), value.clone()))
                .collect();
            let is_changed = all.iter_mut().any(|(name, value)| match value {
                Value::Int(number) => {
                    *number += 1;
                    true
                }
                Value::Bool(_) => false,
                _ => name != "more" && corrupt_output(draw, value),
            });
            *fields = all.iter().map(|(name, value)| (name.as_str(), value.clone())).collect();
            is_changed
        }
        _ => false,
    }
}
