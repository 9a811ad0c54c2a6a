//! The entry for a history that is given event by event: [`push`](IncrementalCheck::push) each one, then
//! [`finish`](IncrementalCheck::finish).
//!
//! The specification and the model determine the attempts. Each one that cannot go on yields to the next, which needs the
//! history again from its beginning:
//!
//! | Attempt | For | Yields if |
//! |---|---|---|
//! | a compact form | registers, transactions, `etcd-kv` | it has no form for an operation, or memory runs short |
//! | the events as they are | everything else | memory runs short |
//! | `online`, which keeps almost nothing | most objects | it meets an append, gives up a key, or needs too many steps |
//! | the compact form again | | it has no form for an operation |
//!
//! The first two are decided by the same engines as [`check`](crate::check()), so they get the same verdict. If no
//! attempt is left, or a violation needs an explanation, the caller loads the events and calls that function.

mod online;
mod registers;
mod ties;

use std::collections::VecDeque;

use tribunal_history::{Event, EventView, Outcome, Value, ValueView};

pub use self::online::OnlineCheck;
use self::registers::LongRegisters;
pub use self::ties::has_ties;
use crate::consistency::Consistency;
use crate::etcd::revisions;
use crate::guarantees::transactions;
use crate::spec::{EtcdKv, Recorded as _};
use crate::verdict::{HistoryVerdict, Options};

/// The memory limit is divided by this for the attempts that can yield to `online`. Deciding and explaining take several
/// times the memory that the operations do, and a run that lasts for days should not need the whole limit.
const MEMORY_SHARES: u64 = 32;

/// The memory that an event takes in the compact forms, in bytes, roughly.
const REGISTER_EVENT_BYTES: u64 = 48;
const ETCD_EVENT_BYTES: u64 = 128;

/// A check that takes one event at a time.
pub struct IncrementalCheck {
    specification: String,
    model: Option<Consistency>,
    engine: Engine,
    bytes_left: u64,
    /// Zero if it is not known.
    expected_events: u64,
    stop: Option<Stop>,
    later: VecDeque<Attempt>,
}

/// The result of an attempt.
pub enum Finished {
    /// The verdict that the loaded history would get.
    Decided {
        /// The verdict.
        verdict: HistoryVerdict,
        /// Valid parts of the history for injecting errors, if the attempt has chosen some.
        sample: Option<Vec<Event>>,
    },
    /// A violation without a counterexample. Its only finding names the key.
    Violated(HistoryVerdict),
    /// The attempt has yielded to this one, which needs all events again.
    Again(Box<IncrementalCheck>),
    /// The history must be checked by [`check`](crate::check()). These are its events, if the attempt has kept them.
    NeedsEvents(Option<Vec<Event>>),
}

#[derive(Clone, Copy)]
struct Attempt {
    form: Form,
    bytes_max: u64,
}

#[derive(Clone, Copy, PartialEq, Eq)]
enum Form {
    Compact,
    Events,
    Online,
}

/// The reason why an attempt yields.
#[derive(Clone, Copy)]
enum Stop {
    /// It cannot handle this history, and neither can a later attempt of its form.
    Unsupported,
    /// The history exceeds its memory, and that of the other limited attempts.
    TooLarge,
}

enum Engine {
    Registers(Box<LongRegisters>),
    Transactions(Box<transactions::LongHistory>),
    Revisions(Box<revisions::LongHistory>),
    Events(Vec<Event>),
    Online(Box<OnlineCheck>),
}

impl IncrementalCheck {
    /// Returns `None` if this specification and model need the events, however many they are.
    pub fn new(specification: &str, model: Option<Consistency>, memory_bytes: u64) -> Option<Self> {
        let share = memory_bytes / MEMORY_SHARES;
        let attempts = [
            (Form::Compact, share),
            (Form::Events, share),
            (Form::Online, u64::MAX),
            (Form::Compact, u64::MAX),
        ];
        // Without an online engine, there is nothing to yield to for lack of memory.
        let has_online = OnlineCheck::new(specification, model).is_some();
        let attempts = attempts
            .into_iter()
            .filter(|(_, bytes_max)| has_online || *bytes_max == u64::MAX)
            .map(|(form, bytes_max)| Attempt { form, bytes_max });
        Self::start(specification.to_owned(), model, attempts.collect())
    }

    /// Starts the first of the attempts that has an engine.
    fn start(specification: String, model: Option<Consistency>, mut later: VecDeque<Attempt>) -> Option<Self> {
        let (engine, bytes_left) = std::iter::from_fn(|| later.pop_front())
            .find_map(|attempt| Some((Engine::new(attempt.form, &specification, model)?, attempt.bytes_max)))?;
        Some(Self {
            specification,
            model,
            engine,
            bytes_left,
            expected_events: 0,
            stop: None,
            later,
        })
    }

    /// Returns the name of the specification.
    pub fn specification(&self) -> &str {
        &self.specification
    }

    /// Announces the number of events, so that an attempt can make room for them, or yield before it reads them.
    pub fn announce_length(&mut self, events: u64) {
        self.expected_events = events;
        let bytes_each_min = match &mut self.engine {
            Engine::Registers(_) => REGISTER_EVENT_BYTES,
            Engine::Revisions(_) => ETCD_EVENT_BYTES,
            Engine::Events(_) => size_of::<Event>() as u64,
            Engine::Transactions(history) => return history.reserve(events as usize),
            Engine::Online(_) => return,
        };
        if events.saturating_mul(bytes_each_min) > self.bytes_left {
            self.stop = Some(Stop::TooLarge);
        }
    }

    /// Adds the next event, with `value` in place of its input or output if there is one. Returns false once the attempt
    /// has yielded, so that the remaining events need not be read.
    pub fn push(&mut self, event: &Event, value: Option<ValueView<'_>>) -> bool {
        if self.stop.is_none() {
            match self.engine.push(event, value) {
                None => self.stop = Some(Stop::Unsupported),
                Some(bytes) if bytes > self.bytes_left => self.stop = Some(Stop::TooLarge),
                Some(bytes) => self.bytes_left -= bytes,
            }
        }
        self.stop.is_none()
    }

    /// Ends the attempt. `marks` are the events that are not part of operations, from which findings take the faults and
    /// leaders of their time.
    pub fn finish(mut self, marks: &[Event], options: &Options) -> Finished {
        let form = self.engine.form();
        match self.stop {
            Some(Stop::Unsupported) => self.later.retain(|attempt| attempt.form != form),
            Some(Stop::TooLarge) => self.later.retain(|attempt| attempt.bytes_max == u64::MAX),
            None => {
                if let Some(finished) = self.engine.finish(marks, options) {
                    return finished;
                }
            }
        }
        let Some(mut next) = Self::start(self.specification, self.model, self.later) else {
            return Finished::NeedsEvents(None);
        };
        next.announce_length(self.expected_events);
        Finished::Again(Box::new(next))
    }
}

impl Engine {
    fn new(form: Form, specification: &str, model: Option<Consistency>) -> Option<Self> {
        let is_linearizable = model.is_none_or(|model| model == Consistency::Linearizable);
        Some(match form {
            Form::Compact if specification == EtcdKv::NAME && model.is_none() => Self::Revisions(Box::default()),
            Form::Compact => match LongRegisters::new(specification).filter(|_| is_linearizable) {
                Some(registers) => Self::Registers(Box::new(registers)),
                None => Self::Transactions(Box::new(transactions::LongHistory::new(specification, model)?)),
            },
            Form::Events => Self::Events(Vec::new()),
            Form::Online => Self::Online(Box::new(OnlineCheck::new(specification, model)?)),
        })
    }

    fn form(&self) -> Form {
        match self {
            Self::Registers(_) | Self::Transactions(_) | Self::Revisions(_) => Form::Compact,
            Self::Events(_) => Form::Events,
            Self::Online(_) => Form::Online,
        }
    }

    /// Returns the bytes that count toward the attempt's limit; `None` if the engine cannot go on.
    fn push(&mut self, event: &Event, value: Option<ValueView<'_>>) -> Option<u64> {
        let mut view = EventView::from(event);
        let value = match &mut view {
            EventView::Invoke(call) => {
                call.input = value.unwrap_or(call.input);
                Some(call.input)
            }
            EventView::End(end) => {
                end.output = value.unwrap_or(end.output);
                Some(end.output)
            }
            EventView::Other(_) => None,
        };

        match self {
            Self::Registers(registers) => registers.add(view).map(|()| REGISTER_EVENT_BYTES),
            // No other engine decides a long history of transactions, so their memory is no reason to yield.
            Self::Transactions(history) => {
                let steps = value.unwrap_or(ValueView::Null);
                history.event_with_steps(event, steps).ok().map(|()| 0)
            }
            Self::Revisions(_) if value.is_none() => Some(0),
            Self::Revisions(history) => history.event(with_value(event, value)).ok().map(|()| ETCD_EVENT_BYTES),
            Self::Events(events) => {
                let bytes = match events.push_mut(with_value(event, value)) {
                    Event::Invoke(call) => call.function.len() + heap_bytes(&call.input),
                    Event::Ok(end) => heap_bytes(&end.output),
                    _ => 0,
                };
                Some((size_of::<Event>() + bytes) as u64)
            }
            Self::Online(online) => online.advance(view).then_some(0),
        }
    }

    /// Returns `None` if the next attempt may decide the history.
    fn finish(self, marks: &[Event], options: &Options) -> Option<Finished> {
        let decided = match self {
            Self::Registers(registers) => registers
                .finish(options)
                .map(|valid| (valid.verdict, Some(valid.sample))),
            Self::Transactions(history) => history.finish(marks, options).ok().flatten().zip(Some(None)),
            Self::Revisions(history) => history.finish(options).ok().flatten().zip(Some(None)),
            Self::Events(events) => return Some(Finished::NeedsEvents(Some(events))),
            Self::Online(mut online) => {
                online.finish();
                let (mut verdict, _) = online.verdict();
                match verdict.outcome {
                    Outcome::Fail => return Some(Finished::Violated(verdict)),
                    Outcome::Pass => {
                        verdict.detail +=
                            "; checked as a stream to save memory, so no linearization was verified by replay";
                    }
                    _ => return None,
                }
                Some((verdict, None))
            }
        };
        Some(match decided {
            Some((verdict, sample)) => Finished::Decided { verdict, sample },
            None => Finished::NeedsEvents(None),
        })
    }
}

/// Returns a copy of an event, with `value` in place of its input or output if there is one.
pub fn with_value(event: &Event, value: Option<ValueView<'_>>) -> Event {
    let mut event = event.clone();
    let own = match &mut event {
        Event::Invoke(call) => &mut call.input,
        Event::Ok(end) | Event::Fail(end) | Event::Info(end) => &mut end.output,
        _ => return event,
    };
    if let Some(value) = value.filter(|_| own.is_null()) {
        *own = value.to_value();
    }
    event
}

/// Returns the memory that a value has allocated, roughly.
fn heap_bytes(value: &Value) -> usize {
    let with_content = |value| size_of::<Value>() + heap_bytes(value);
    match value {
        Value::Text(text) | Value::Literal(text) => text.len(),
        Value::List(items) | Value::Set(items) => items.iter().map(with_content).sum(),
        Value::Map(fields) => fields.iter().map(|(_, value)| 2 * with_content(value)).sum(),
        Value::Null | Value::Bool(_) | Value::Int(_) => 0,
    }
}
