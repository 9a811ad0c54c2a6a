//! Confirms a long history of registers without holding its events.
//!
//! Keys and values are numbered as they arrive, so an operation takes 56 bytes and no allocation. The usual engines decide
//! these operations, and their orders are replayed. Only a pass is reported: a violation needs the events for its
//! explanation, and so does a malformed operation.

use tribunal_history::text::plural;
use tribunal_history::{
    Completion, Ending, Event, EventView, Invocation, NodeId, Outcome, ProcessId, Seq, Value, ValueView, text,
};

use super::ties::TieDetector;
use crate::consistency::Consistency;
use crate::engines::linearizability::FastHashMap;
use crate::engines::linearizability::rounds::{Decision, Decisions, decide};
use crate::engines::online::value_id::ValueId;
use crate::spec::numbered::{ABSENT, Number, NumberedRegister, Operation, Return, to_value};
use crate::spec::words::{Request, Response, Words};
use crate::spec::{CasRegister, Entry, Kv, Partition, Recorded, Register, Spec};
use crate::support::budget::Budget;
use crate::verdict::{HistoryVerdict, Options};

/// Steps for each operation. A history that needs more is hard, and its search should be able to say where.
const STEPS_EACH: u64 = 300;

/// The number and the length of the parts that [`Confirmed::sample`] consists of.
const SAMPLE_PARTS: usize = 4;
const SAMPLE_PART_OPERATIONS: usize = 200;

/// The operations of a history so far.
pub(super) struct LongRegisters {
    dialect: Dialect,
    keys: FastHashMap<Box<str>, usize>,
    /// The object of operations without a key.
    unnamed: Option<usize>,
    values: FastHashMap<ValueId, Number>,
    /// The operations on each object, in order of their calls.
    objects: Vec<Vec<Entry<NumberedRegister>>>,
    /// The object and the index of each open operation.
    open: FastHashMap<ProcessId, (usize, usize)>,
    previous: Option<Seq>,
    ties: TieDetector,
    verdict: HistoryVerdict,
}

/// A valid history.
pub(super) struct Confirmed {
    /// The pass, with its counts.
    pub verdict: HistoryVerdict,
    /// A few valid parts from all over the history, each on a key of its own, for injecting errors.
    pub sample: Vec<Event>,
}

/// The specifications of registers. They differ in the operations that they accept.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Dialect {
    Register,
    CasRegister,
    /// Without appends, each string is a register.
    Kv,
}

/// The id of an entry whose operation failed, until it is removed.
const FAILED: usize = usize::MAX;

impl LongRegisters {
    /// Returns `None` unless the specification is one of registers.
    pub(super) fn new(specification: &str) -> Option<Self> {
        let dialect = match specification {
            Register::NAME => Dialect::Register,
            CasRegister::NAME => Dialect::CasRegister,
            Kv::NAME => Dialect::Kv,
            _ => return None,
        };
        Some(Self {
            dialect,
            keys: FastHashMap::default(),
            unnamed: None,
            values: [(ValueId::NULL, ABSENT)].into_iter().collect(),
            objects: Vec::new(),
            open: FastHashMap::default(),
            previous: None,
            ties: TieDetector::default(),
            verdict: HistoryVerdict::from_counts(specification, Consistency::Linearizable, &[]),
        })
    }

    /// Adds the next event. Returns `None` if the history needs the check of its events.
    pub(super) fn add(&mut self, event: EventView<'_>) -> Option<()> {
        self.ties.add(&event);
        (self.previous.replace(event.seq()) < Some(event.seq()) && !self.ties.has_tie).then_some(())?;
        match event {
            EventView::Invoke(call) => {
                let (key, request) = self.parse_request(call.function, call.input)?;
                let object = self.object_for(key);
                let op = match request {
                    Request::Read => Operation::Read,
                    Request::Write(value) => Operation::Write(self.number_of(value)?),
                    Request::Cas { expect, value } => Operation::Cas(self.number_of(expect)?, self.number_of(value)?),
                    Request::Delete => Operation::Delete,
                };
                let entries = &mut self.objects[object];
                entries.push(Entry::indeterminate(self.verdict.operations, op, call.seq.0));
                self.verdict.operations += 1;
                self.verdict.indeterminate += 1;
                self.open
                    .insert(call.process, (object, entries.len() - 1))
                    .is_none()
                    .then_some(())
            }
            EventView::End(end) => {
                let (object, index) = self.open.remove(&end.process)?;
                self.verdict.indeterminate -= usize::from(end.ending != Ending::Info);
                match end.ending {
                    Ending::Ok => {
                        let ret = self.parse_response(self.objects[object][index].op, end.output)?;
                        let entry = &mut self.objects[object][index];
                        entry.ret = Some(ret);
                        entry.end = Some(end.seq.0);
                        let is_blind = matches!(entry.op, Operation::Write(_));
                        self.verdict.reads += usize::from(!is_blind);
                    }
                    Ending::Fail => {
                        self.objects[object][index].id = FAILED;
                        self.verdict.failed += 1;
                    }
                    Ending::Info => {}
                }
                Some(())
            }
            EventView::Other(_) => Some(()),
        }
    }

    /// Decides the history. Returns `None` unless it is valid, and has an operation that observed a value.
    pub(super) fn finish(mut self, options: &Options) -> Option<Confirmed> {
        self.values = FastHashMap::default();
        for entries in &mut self.objects {
            entries.retain(|entry| entry.id != FAILED);
        }
        let partitions: Vec<Partition<'_, NumberedRegister>> = self
            .objects
            .iter()
            .map(|entries| Partition {
                key: None,
                entries: entries.iter().collect(),
            })
            .collect();

        // The check of the events must still have time if this one gives up.
        let mut verdict = self.verdict;
        let steps = options.steps.min(STEPS_EACH * verdict.operations as u64);
        let mut budget = Budget::new(steps, options.time.map(|time| time / 2), options.memory_bytes);
        let Decisions { decisions, engines } = decide(&partitions, &mut budget);
        let orders = decisions.iter().map(|decision| match decision {
            Decision::Linearizable(order) => Some(&order[..]),
            _ => None,
        });
        let orders: Vec<&[u32]> = orders.collect::<Option<_>>().filter(|_| verdict.reads > 0)?;

        verdict.outcome = Outcome::Pass;
        verdict.partitions = partitions.len();
        verdict.certificates_verified = partitions.len();
        verdict.steps = budget.steps_used();
        verdict.engine = engines.iter().map(ToString::to_string).collect::<Vec<_>>().join(", ");
        let verified = plural(partitions.len(), "linearization");
        verdict.detail = text!("{}; {verified} verified by replay", verdict.describe_counts());
        Some(Confirmed {
            verdict,
            sample: sample(&partitions, &orders),
        })
    }

    fn parse_request<'a>(
        &self,
        function: &str,
        input: ValueView<'a>,
    ) -> Option<(Option<&'a str>, Request<ValueView<'a>>)> {
        match (self.dialect, function) {
            (Dialect::Register, _) => Register::asked(function, input, |value| value).ok(),
            (Dialect::CasRegister, _) => CasRegister::asked(function, input, |value| value).ok(),
            (Dialect::Kv, "get" | "put" | "delete") => {
                let (key, request) = CasRegister::asked(function, input, |value| value).ok()?;
                let lacks_value = function == "put" && matches!(request, Request::Write(ValueView::Null));
                (!lacks_value).then_some((key.or(Some("")), request))
            }
            (Dialect::Kv, _) => None,
        }
    }

    fn parse_response(&mut self, op: Operation, output: ValueView<'_>) -> Option<Return> {
        let request = match op {
            Operation::Read => Request::Read,
            Operation::Write(value) => Request::Write(value),
            Operation::Cas(expect, value) => Request::Cas { expect, value },
            Operation::Delete => Request::Delete,
        };
        let response = match self.dialect {
            Dialect::Register => Register::told(&request, output),
            Dialect::CasRegister | Dialect::Kv => CasRegister::told(&request, output),
        };
        Some(match response.ok()? {
            Response::Value(value) | Response::Differs(Some(value)) => Return::Found(self.number_of(value)?),
            Response::Written | Response::Swapped | Response::Deleted(true) => Return::Changed,
            Response::Differs(None) => Return::Rejected,
            Response::Deleted(false) => Return::Found(ABSENT),
        })
    }

    fn object_for(&mut self, key: Option<&str>) -> usize {
        let known = key.map_or(self.unnamed, |key| self.keys.get(key).copied());
        known.unwrap_or_else(|| {
            let object = self.objects.len();
            self.objects.push(Vec::new());
            match key {
                Some(key) => _ = self.keys.insert(key.into(), object),
                None => self.unnamed = Some(object),
            }
            object
        })
    }

    fn number_of(&mut self, value: ValueView<'_>) -> Option<Number> {
        let value = match value {
            _ if self.dialect != Dialect::Kv => value,
            // `kv` compares the texts of values.
            ValueView::Text("") | ValueView::Literal("") => ValueView::Null,
            ValueView::Text(text) | ValueView::Literal(text) => match text.parse::<i64>() {
                Ok(number) if number.to_string() == text => ValueView::Int(number),
                _ => ValueView::Text(text),
            },
            ValueView::Null | ValueView::Int(_) => value,
            ValueView::Bool(_) | ValueView::Tree(_) | ValueView::Flat(_) => return None,
        };
        let next = Number::try_from(self.values.len()).ok()?;
        Some(*self.values.entry(ValueId::from_value(value)).or_insert(next))
    }
}

/// Returns parts of the orders as a history. Each part begins with an indeterminate write of the value before it.
fn sample(partitions: &[Partition<'_, NumberedRegister>], orders: &[&[u32]]) -> Vec<Event> {
    let total: usize = orders.iter().map(|order| order.len()).sum();
    let mut parts = Vec::new();
    let mut begin = 0;
    let mut due = 0;
    for (partition, order) in partitions.iter().zip(orders) {
        let entry = |index: &u32| partition.entries[*index as usize];
        let mut state = NumberedRegister::default();
        let mut replayed = 0;
        // Short keys are taken whole, until the sample has its length.
        while due < SAMPLE_PARTS * SAMPLE_PART_OPERATIONS {
            let position = (due * total / (SAMPLE_PARTS * SAMPLE_PART_OPERATIONS)).saturating_sub(begin);
            if position.max(replayed) >= order.len() {
                break;
            }
            let from = position
                .min(order.len().saturating_sub(SAMPLE_PART_OPERATIONS))
                .max(replayed);
            order[replayed..from]
                .iter()
                .for_each(|index| _ = state.invoke(&entry(index).op));
            let part = &order[from..order.len().min(from + SAMPLE_PART_OPERATIONS)];
            parts.push((state.0, part.iter().map(entry).collect::<Vec<_>>()));
            part.iter().for_each(|index| _ = state.invoke(&entry(index).op));
            replayed = from + part.len();
            due += part.len();
        }
        begin += order.len();
    }

    let mut events = Vec::new();
    for (key, (before, entries)) in parts.into_iter().enumerate() {
        let first = Entry::indeterminate(0, Operation::Write(before), 0);
        // Every operation has a process of its own, and the parts follow each other.
        let mut moments: Vec<(u64, Event)> = Vec::new();
        for (process, entry) in (events.len() as u32..).zip([&first].into_iter().chain(entries)) {
            let (function, input, output) = to_recorded(&key.to_string(), entry);
            let process = ProcessId(process);
            let invocation = Invocation {
                seq: Seq(0),
                time_ns: 0,
                process,
                node: NodeId::UNKNOWN,
                function: function.to_owned(),
                input,
            };
            moments.push((entry.call, Event::Invoke(invocation)));
            let completion = Completion {
                output,
                ..Completion::new(Seq(0), 0, process)
            };
            moments.extend(entry.end.map(|end| (end, Event::Ok(completion))));
        }
        moments.sort_by_key(|(moment, _)| *moment);
        for (_, mut event) in moments {
            *event.seq_mut() = Seq(events.len() as u64);
            events.push(event);
        }
    }
    events
}

/// Returns the function, the input and the output of an entry, in a form that the specification of its history reads.
fn to_recorded(key: &str, entry: &Entry<NumberedRegister>) -> (&'static str, Value, Value) {
    let input = |values: &[(&'static str, Number)]| {
        let values = values.iter().map(|(name, value)| (*name, to_value(*value)));
        Value::Map(values.chain([("key", key.into())]).collect())
    };
    match (entry.op, entry.ret) {
        (_, Some(Return::Found(value))) => ("get", input(&[]), to_value(value)),
        (Operation::Read, _) => ("get", input(&[]), Value::Null),
        (Operation::Write(value), _) => ("put", input(&[("value", value)]), Value::Null),
        (Operation::Delete, _) => ("put", input(&[("value", ABSENT)]), Value::Null),
        (Operation::Cas(expect, value), ret) => (
            "cas",
            input(&[("expect", expect), ("value", value)]),
            Value::map([("swapped", (ret != Some(Return::Rejected)).into())]),
        ),
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::registry::check;

    /// Returns a short history with few values, in which a result is sometimes wrong.
    fn random_history(specification: &str, seed: u64) -> Vec<Event> {
        let mut state = seed.wrapping_mul(0x9E37_79B9_7F4A_7C15) | 1;
        let mut draw = |count: u64| {
            state ^= state << 13;
            state ^= state >> 7;
            state ^= state << 17;
            state % count
        };
        let mut held = [Value::Null, Value::Null];
        let mut open: [Option<(Ending, Value)>; 3] = [None, None, None];
        let mut events = Vec::new();
        for seq in (0..30).map(Seq) {
            let client = draw(3) as usize;
            let process = ProcessId(client as u32);
            if let Some((ending, output)) = open[client].take() {
                let completion = Completion {
                    output,
                    ..Completion::new(seq, 0, process)
                };
                events.push(match ending {
                    Ending::Ok => Event::Ok(completion),
                    Ending::Fail => Event::Fail(completion),
                    Ending::Info => Event::Info(completion),
                });
                continue;
            }

            let key = draw(2) as usize;
            let [value, expect, wrong] = [(); 3].map(|()| Value::Int(draw(3) as i64));
            let seen = if draw(8) == 0 { wrong } else { held[key].clone() };
            let (function, output) = match (draw(5), specification) {
                (0 | 1, _) => ("get", seen),
                (2, "register") => ("delete", Value::map([("deleted", (!seen.is_null()).into())])),
                (2, _) => ("delete", Value::Null),
                (3, "kv") | (4, _) => ("put", Value::Null),
                _ if seen == expect => ("cas", Value::map([("swapped", true.into())])),
                (_, "register") => ("cas", Value::map([("actual", seen), ("swapped", false.into())])),
                _ => ("cas", Value::map([("swapped", false.into())])),
            };
            match function {
                "delete" => held[key] = Value::Null,
                "put" => held[key] = value.clone(),
                "cas" if held[key] == expect => held[key] = value.clone(),
                _ => {}
            }
            let ending = [Ending::Fail, Ending::Info].get(draw(16) as usize).copied();
            open[client] = Some(ending.map_or((Ending::Ok, output), |ending| (ending, Value::Null)));
            events.push(Event::Invoke(Invocation {
                seq,
                time_ns: 0,
                process,
                node: NodeId::UNKNOWN,
                function: function.to_owned(),
                input: Value::map([("expect", expect), ("key", key.to_string().into()), ("value", value)]),
            }));
        }
        events
    }

    #[test]
    fn confirms_exactly_the_histories_that_pass() {
        let options = Options::default();
        for specification in ["register", "cas-register", "kv"] {
            let mut outcomes = [0, 0];
            for seed in 0..300 {
                let events = random_history(specification, seed);
                let mut long = LongRegisters::new(specification).expect("registers");
                events
                    .iter()
                    .try_for_each(|event| long.add(event.into()))
                    .expect("well formed");
                let confirmed = long.finish(&options);

                let whole = check(specification, &events, &options).expect("well formed");
                let detail = confirmed.as_ref().map(|confirmed| &confirmed.verdict.detail);
                let expected = (whole.outcome == Outcome::Pass).then_some(&whole.detail);
                assert_eq!(detail, expected, "{specification}, seed {seed}");
                outcomes[usize::from(confirmed.is_some())] += 1;

                if let Some(Confirmed { sample, .. }) = confirmed {
                    let sampled = check(specification, &sample, &options).expect("well formed");
                    assert_ne!(sampled.outcome, Outcome::Fail, "{specification}, seed {seed}");
                }
            }
            assert!(
                outcomes.iter().all(|count| *count > 30),
                "{specification}: {outcomes:?}"
            );
        }
    }
}
