//! Checks transactions without holding their events.

use tribunal_history::operation::{PairError, continued_session};
use tribunal_history::view::ValueView;
use tribunal_history::{Ending, Event, Operation, Outcome, ProcessId, Seq, Value};

use super::parse::{ObjectKind, Step};
use super::recording::PackedTransactions;
use super::{LIST_APPEND, RW_REGISTER, check_recording};
use crate::consistency::Consistency;
use crate::engines::linearizability::FastHashMap;
use crate::spec::{MultiRegister, Recorded as _};
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// Maximum number of operations of a `multi-register` whose violation is left to the general search. Its findings show
/// the states of the registers, but it rarely refutes a longer history.
const SEARCHED_MAX: usize = 1_000;

/// Number of operations from which the size of all steps is estimated.
const SAMPLE_OPERATIONS: usize = 1 << 12;

/// A history of transactions that is given event by event. It takes a fraction of the memory that the events would, and
/// gets the same verdict.
///
/// A history of `multi-register` is checked as strict serializable transactions, if its values are all different. Its
/// initial values are unknown, so this does not decide every history.
pub struct LongHistory {
    is_multi_register: bool,
    model: Consistency,
    recording: PackedTransactions,
    /// The operations, without their inputs and outputs.
    operations: Vec<Operation>,
    open: FastHashMap<ProcessId, usize>,
    previous: Option<Seq>,
}

impl LongHistory {
    /// Creates an empty history, or returns `None` if this specification and model need the events.
    pub fn new(specification: &str, model: Option<Consistency>) -> Option<Self> {
        let kind = match specification {
            LIST_APPEND => ObjectKind::Lists,
            RW_REGISTER => ObjectKind::Registers,
            MultiRegister::NAME if model.is_none_or(|model| model == Consistency::Linearizable) => {
                let is_multi_register = true;
                return Self::new(RW_REGISTER, None).map(|long| Self {
                    is_multi_register,
                    ..long
                });
            }
            _ => return None,
        };
        let model = model.unwrap_or(Consistency::StrictSerializable);
        Consistency::OF_TRANSACTIONS.contains(&model.of_graph()).then(|| Self {
            is_multi_register: false,
            model,
            recording: PackedTransactions::new(kind),
            operations: Vec::new(),
            open: FastHashMap::default(),
            previous: None,
        })
    }

    /// Makes room for this many events, which saves copying them later.
    pub fn reserve(&mut self, events: usize) {
        self.operations.reserve(events / 2 + events / 64);
    }

    /// Adds the next event.
    pub fn event(&mut self, event: &Event) -> Result<(), CheckError> {
        let steps = match event {
            Event::Invoke(invocation) => &invocation.input,
            Event::Ok(completion) => &completion.output,
            _ => &Value::Null,
        };
        self.event_with_steps(event, steps.into())
    }

    /// Adds the next event, with `steps` in place of its input or output. This saves copying them out of a binary history.
    pub fn event_with_steps(&mut self, event: &Event, steps: ValueView<'_>) -> Result<(), CheckError> {
        let seq = event.seq();
        if let Some(previous) = self.previous.replace(seq).filter(|previous| *previous >= seq) {
            return Err(PairError::OutOfOrder { seq, previous }.into());
        }
        let (ending, completion) = match event {
            Event::Invoke(invocation) => {
                let process = invocation.process;
                let index = self.operations.len();
                if let Some(open) = self.open.insert(process, index) {
                    let open = self.operations[open].invoked;
                    return Err(PairError::StillOpen { seq, process, open }.into());
                }
                self.operations.push(Operation {
                    process: continued_session(steps).unwrap_or(process),
                    node: invocation.node,
                    function: invocation.function.clone(),
                    input: Value::Null,
                    invoked: seq,
                    invoked_ns: invocation.time_ns,
                    ending: Ending::Info,
                    completed: None,
                    completed_ns: None,
                    output: Value::Null,
                    revision: None,
                    term: None,
                    member: None,
                    cause: None,
                });
                if index == SAMPLE_OPERATIONS {
                    self.recording.reserve(self.operations.capacity());
                }
                return Ok(self.recording.add_invocation(&self.operations[index], steps)?);
            }
            Event::Ok(completion) => (Ending::Ok, completion),
            Event::Fail(completion) => (Ending::Fail, completion),
            Event::Info(completion) => (Ending::Info, completion),
            _ => return Ok(()),
        };
        let process = completion.process;
        let index = self
            .open
            .remove(&process)
            .ok_or(PairError::NotInvoked { seq, process })?;
        let operation = &mut self.operations[index];
        operation.ending = ending;
        operation.cause = completion.cause.clone();
        operation.completed = Some(seq);
        operation.completed_ns = Some(completion.time_ns);
        operation.revision = completion.revision;
        operation.term = completion.term;
        if ending == Ending::Ok {
            self.recording.add_completion(index, operation, steps)?;
        }
        Ok(())
    }

    /// Checks the history. `marks` are its events that are not part of operations, from which findings take the faults
    /// and leaders of their time. Returns `None` if the events are needed after all.
    pub fn finish(mut self, marks: &[Event], options: &Options) -> Result<Option<HistoryVerdict>, CheckError> {
        self.recording.allow_phantoms(self.model);
        let check = |recording: &PackedTransactions, options: &Options| {
            check_recording(recording, marks, (&self.operations, &[]), self.model, options)
        };
        if !self.is_multi_register {
            return check(&self.recording, options).map(Some);
        }
        let with = |outcome| move |verdict: &HistoryVerdict| verdict.outcome == outcome;
        let unexplained = Options {
            findings_max: 0,
            ..options.clone()
        };
        // A read of null says nothing about such a register.
        let has_values = self
            .recording
            .steps()
            .any(|step| matches!(step, Step::Read { value: Some(read), .. } if !read.elements.is_empty()));
        let passed = check(&self.recording, &unexplained).ok().filter(with(Outcome::Pass));
        let mut verdict = passed.filter(|_| has_values);
        if verdict.is_none() && self.operations.len() > SEARCHED_MAX {
            self.recording.forget_initial_reads(&self.operations);
            verdict = check(&self.recording, options).ok().filter(with(Outcome::Fail));
        }
        Ok(verdict.map(|verdict| HistoryVerdict {
            specification: MultiRegister::NAME.to_owned(),
            partitions: self.recording.object_count(),
            ..verdict.for_model(Consistency::Linearizable)
        }))
    }
}
