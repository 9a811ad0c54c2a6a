//! Checks transactions without holding their events.

use tribunal_history::operation::{PairError, pair_without_values};
use tribunal_history::{Ending, Event, Operation, ProcessId, Seq};

use super::parse::Kind;
use super::recording::Recording;
use super::{LIST_APPEND, RW_REGISTER, judge_recording};
use crate::consistency::{Consistency, Model};
use crate::linearizability::QuickMap;
use crate::verdict::{JudgeError, Judgement, Options};

/// A history of transactions that is given event by event. It takes a fraction of the memory that the events would, and
/// gets the same verdict.
pub struct LongHistory {
    model: Model,
    recording: Recording,
    /// The operations, without their inputs and outputs.
    operations: Vec<Operation>,
    open: QuickMap<ProcessId, usize>,
    previous: Option<Seq>,
}

impl LongHistory {
    /// Creates an empty history, or returns `None` if this specification and model need the events.
    pub fn new(specification: &str, model: Option<Model>) -> Option<Self> {
        let kind = match specification {
            LIST_APPEND => Kind::Lists,
            RW_REGISTER => Kind::Registers,
            _ => return None,
        };
        let model = model.unwrap_or(Consistency::StrictSerializable.into());
        Consistency::OF_TRANSACTIONS.contains(&model.nearest()).then(|| Self {
            model,
            recording: Recording::new(kind),
            operations: Vec::new(),
            open: QuickMap::default(),
            previous: None,
        })
    }

    /// Adds the next event.
    pub fn event(&mut self, event: &Event) -> Result<(), JudgeError> {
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
    /// and leaders of their time.
    pub fn finish(self, marks: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
        judge_recording(&self.recording, marks, (&self.operations, &[]), self.model, options)
    }
}
