//! Checks transactions without holding their events.

use tribunal_history::operation::{PairError, pair_without_values};
use tribunal_history::{Ending, Event, Operation, Outcome, ProcessId, Seq};

use super::parse::{Kind, Step};
use super::recording::Recording;
use super::{LIST_APPEND, RW_REGISTER, check_recording};
use crate::consistency::{Consistency, ConsistencyModel};
use crate::linearizability::QuickMap;
use crate::spec::{MultiRegister, Recorded as _};
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// A history of transactions that is given event by event. It takes a fraction of the memory that the events would, and
/// gets the same verdict.
///
/// A history of `multi-register` can only be confirmed: it is linearizable if its values are all different and its
/// transactions are strict serializable.
pub struct LongHistory {
    is_multi_register: bool,
    model: ConsistencyModel,
    recording: Recording,
    /// The operations, without their inputs and outputs.
    operations: Vec<Operation>,
    open: QuickMap<ProcessId, usize>,
    previous: Option<Seq>,
}

impl LongHistory {
    /// Creates an empty history, or returns `None` if this specification and model need the events.
    pub fn new(specification: &str, model: Option<ConsistencyModel>) -> Option<Self> {
        let kind = match specification {
            LIST_APPEND => Kind::Lists,
            RW_REGISTER => Kind::Registers,
            MultiRegister::NAME if model.is_none_or(|model| model == Consistency::Linearizable.into()) => {
                let is_multi_register = true;
                return Self::new(RW_REGISTER, None).map(|long| Self {
                    is_multi_register,
                    ..long
                });
            }
            _ => return None,
        };
        let model = model.unwrap_or(Consistency::StrictSerializable.into());
        Consistency::OF_TRANSACTIONS.contains(&model.nearest()).then(|| Self {
            is_multi_register: false,
            model,
            recording: Recording::new(kind),
            operations: Vec::new(),
            open: QuickMap::default(),
            previous: None,
        })
    }

    /// Makes room for this many events, which saves copying them later.
    pub fn reserve(&mut self, events: usize) {
        self.operations.reserve(events / 2 + events / 64);
    }

    /// Adds the next event.
    pub fn event(&mut self, event: &Event) -> Result<(), CheckError> {
        let seq = event.seq();
        if let Some(previous) = self.previous.replace(seq).filter(|previous| *previous >= seq) {
            return Err(PairError::OutOfOrder { seq, previous }.into());
        }
        let (ending, completion) = match event {
            Event::Invoke(invocation) => {
                let (process, index) = (invocation.process, self.operations.len());
                if let Some(open) = self.open.insert(process, index) {
                    let open = self.operations[open].invoked;
                    return Err(PairError::StillOpen { seq, process, open }.into());
                }
                self.operations.extend(pair_without_values([event])?);
                return Ok(self.recording.invoke(&self.operations[index], &invocation.input)?);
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
        (operation.ending, operation.cause) = (ending, completion.cause.clone());
        (operation.completed, operation.completed_ns) = (Some(seq), Some(completion.time_ns));
        (operation.revision, operation.term) = (completion.revision, completion.term);
        if ending == Ending::Ok {
            self.recording.complete(index, operation, &completion.output)?;
        }
        Ok(())
    }

    /// Checks the history. `marks` are its events that are not part of operations, from which findings take the faults
    /// and leaders of their time. Returns `None` if the events are needed after all.
    pub fn finish(self, marks: &[Event], options: &Options) -> Result<Option<HistoryVerdict>, CheckError> {
        let check =
            |options: &Options| check_recording(&self.recording, marks, (&self.operations, &[]), self.model, options);
        if !self.is_multi_register {
            return check(options).map(Some);
        }
        let verdict = check(&Options {
            findings_max: 0,
            ..options.clone()
        })
        .ok();
        // A read of null says nothing about such a register.
        let has_values = self
            .recording
            .steps()
            .any(|step| matches!(step, Step::Read { value: Some(read), .. } if !read.elements.is_empty()));
        let passed = verdict.filter(|verdict| verdict.outcome == Outcome::Pass && has_values);
        Ok(passed.map(|verdict| HistoryVerdict {
            specification: MultiRegister::NAME.to_owned(),
            consistency: Consistency::Linearizable,
            partitions: self.recording.objects(),
            ..verdict
        }))
    }
}
