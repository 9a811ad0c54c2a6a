//! A history whose operations and results have the types of a model.

use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, Operation};

use crate::spec::ParseOperation;
use crate::verdict::CheckError;

/// The name of every model in verdicts and errors.
pub(super) const NAME: &str = "model";

/// Operations with their results, from a [`Recorder`](super::Recorder) or from [recorded events](Self::parse).
#[derive(Clone, Debug)]
pub struct History<Op, Ret> {
    pub(super) events: Vec<Event>,
    /// In order of invocation.
    pub(super) operations: Vec<Operation>,
    /// The typed form of each operation. Only successful ones have a result.
    pub(super) calls: Vec<(Op, Option<Ret>)>,
    /// True if the results were converted from a file, so that they may not have the model's shape.
    pub(super) is_parsed: bool,
}

impl<Op, Ret> History<Op, Ret> {
    /// Converts recorded events. `parse` is called in order of invocation. It returns an operation and, if that
    /// succeeded, its result; or `None` if it does not know the operation.
    ///
    /// # Errors
    /// Returns an error if the events contradict each other, or if an operation cannot be parsed.
    pub fn parse(
        events: Vec<Event>,
        mut parse: impl FnMut(&Operation) -> Option<(Op, Option<Ret>)>,
    ) -> Result<Self, CheckError> {
        let operations = pair(&events)?;
        let calls = operations.iter().map(|operation| {
            let unknown = |expected, found: &dyn ToString| ParseOperation {
                seq: operation.invoked,
                specification: NAME,
                function: operation.function.clone(),
                expected,
                found: found.to_string(),
            };
            match (parse(operation), operation.ending) {
                (None, _) => Err(unknown("an operation of the model", &operation.input)),
                (Some((_, None)), Ending::Ok) => Err(unknown("a result of the model", &operation.output)),
                (Some((op, ret)), ending) => Ok((op, ret.filter(|_| ending == Ending::Ok))),
            }
        });
        Ok(Self {
            calls: calls.collect::<Result<_, _>>()?,
            events,
            operations,
            is_parsed: true,
        })
    }

    /// Returns the events, for example to save them with `tribunal_history::jsonl`.
    pub fn events(&self) -> &[Event] {
        &self.events
    }

    /// Returns the operations in order of invocation, each with its result if it succeeded.
    pub fn calls(&self) -> &[(Op, Option<Ret>)] {
        &self.calls
    }

    /// Returns the typed form of one of this history's operations.
    pub(super) fn typed_call(&self, operation: &Operation) -> &(Op, Option<Ret>) {
        &self.calls[self
            .operations
            .partition_point(|other| other.invoked < operation.invoked)]
    }
}
