//! Transactions as the checks see them: steps on numbered keys, and the writer of each value.

use std::cell::Cell;
use std::fmt;

use tribunal_history::{Ending, Event, Operation, Seq, Value};

use super::direct::{shown, shown_list};
use super::recording::{Reader, Recording};
use crate::linearizability::QuickMap;
use crate::spec::ParseOperation;

/// The type of the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Kind {
    /// Lists: append and read.
    Lists,
    /// Registers: write and read.
    Registers,
}

impl Kind {
    /// Returns the name of the specification.
    pub(super) fn name(self) -> &'static str {
        match self {
            Self::Lists => "list-append",
            Self::Registers => "rw-register",
        }
    }

    /// Returns the noun for a step that writes.
    pub(super) fn write_noun(self) -> &'static str {
        match self {
            Self::Lists => "append",
            Self::Registers => "write",
        }
    }

    /// Returns the function of a step that writes.
    pub(super) fn writes(self) -> &'static str {
        match self {
            Self::Lists => "append",
            Self::Registers => "w",
        }
    }
}

/// The input and the output of a transaction, borrowed from the recording.
#[derive(Clone, Copy, Debug)]
pub(super) struct Values<'a> {
    /// The steps requested.
    pub input: &'a Value,
    /// The steps with their results; null unless ok.
    pub output: &'a Value,
}

impl<'a> Values<'a> {
    /// Returns the values of operations that have them.
    pub(super) fn of(operations: &'a [Operation]) -> Vec<Self> {
        let of = |operation: &'a Operation| Self {
            input: &operation.input,
            output: &operation.output,
        };
        operations.iter().map(of).collect()
    }

    /// Returns the values of operations that were paired from `events`, borrowed from these.
    pub(super) fn in_events(events: &'a [Event], operations: &[Operation]) -> Vec<Self> {
        // Pairing has checked that the events are sorted.
        let at = |seq: Seq| {
            let index = events.binary_search_by_key(&seq, Event::seq);
            &events[index.expect("operations are made of these events")]
        };
        let of = |operation: &Operation| Self {
            input: match at(operation.invoked) {
                Event::Invoke(invocation) => &invocation.input,
                _ => &Value::Null,
            },
            output: match operation.completed.map(at) {
                Some(Event::Ok(completion) | Event::Fail(completion) | Event::Info(completion)) => &completion.output,
                _ => &Value::Null,
            },
        };
        operations.iter().map(of).collect()
    }
}

/// One step of a transaction.
#[derive(Clone, Copy, Debug)]
pub(super) enum Step<'a> {
    /// A write of a value, or an append.
    Write {
        /// Index of the key in [`Transactions::keys`].
        key: u32,
        /// The value.
        value: &'a Value,
    },
    /// A read.
    Read {
        /// Index of the key in [`Transactions::keys`].
        key: u32,
        /// The value read; none if it is not known.
        value: Option<Read<'a>>,
    },
}

/// The result of a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct Read<'a> {
    /// The type of the object.
    pub kind: Kind,
    /// The elements of a list, or the value of a register unless it is null.
    pub elements: &'a [Value],
}

impl<'a> Read<'a> {
    /// Returns the value of a register.
    pub(super) fn value(self) -> &'a Value {
        self.elements.first().unwrap_or(&Value::Null)
    }
}

/// For people; of a long list, its end.
impl fmt::Display for Read<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(&match self.kind {
            Kind::Lists => shown_list(self.elements),
            Kind::Registers => shown(self.value()),
        })
    }
}

impl Step<'_> {
    /// Index of the key in [`Transactions::keys`].
    pub(super) fn key(&self) -> u32 {
        match *self {
            Self::Write { key, .. } | Self::Read { key, .. } => key,
        }
    }
}

/// The transaction that wrote a value.
#[derive(Clone, Copy, Debug)]
pub(super) struct Writer {
    /// Index of the transaction among the operations.
    pub operation: u32,
    /// True if this is the last value that the transaction wrote to the key.
    pub is_final: bool,
}

/// All transactions of a history, with the writer of each value.
pub(super) struct Transactions<'a> {
    /// The type of the objects.
    pub kind: Kind,
    /// The recorded operations.
    pub operations: &'a [Operation],
    /// The keys, in the order of their first use.
    pub keys: Vec<&'a Value>,
    steps: Vec<Step<'a>>,
    /// The index of the first step of each operation, and the number of all steps.
    begins: &'a [u32],
    /// By key, so that the values of the keys in use stay in the cache.
    writers: Vec<QuickMap<&'a Value, Origin>>,
}

/// The writer and the position of a value.
struct Origin {
    writer: Writer,
    /// The position of the value in the reads of its key; [`NOWHERE`] if it was not seen.
    position: Cell<u32>,
}

const NOWHERE: u32 = u32::MAX;

impl<'a> Transactions<'a> {
    /// Finds the writer of each value, which must be the only one.
    pub(super) fn new(recording: &'a Recording, operations: &'a [Operation]) -> Result<Self, ParseOperation> {
        let mut parsed = Self {
            kind: recording.kind,
            operations,
            keys: recording.keys.iter().map(|key| &key.name).collect(),
            steps: recording.steps().collect(),
            begins: &recording.begins,
            writers: Vec::new(),
        };
        let mut counts = vec![0; parsed.keys.len()];
        for step in &parsed.steps {
            counts[step.key() as usize] += usize::from(matches!(step, Step::Write { .. }));
        }
        let with_capacity = |count| QuickMap::with_capacity_and_hasher(count, Default::default());
        let mut writers: Vec<_> = counts.into_iter().map(with_capacity).collect();
        // The last operation that wrote each key. Steps are visited backwards, so its first write is the final one.
        let mut last = vec![u32::MAX; parsed.keys.len()];
        for operation in 0..operations.len() as u32 {
            for step in parsed.steps(operation as usize).iter().rev() {
                let Step::Write { key, value } = *step else { continue };
                let is_final = std::mem::replace(&mut last[key as usize], operation) != operation;
                let origin = Origin {
                    writer: Writer { operation, is_final },
                    position: Cell::new(NOWHERE),
                };
                if writers[key as usize].insert(value, origin).is_some() {
                    let reader = Reader {
                        kind: parsed.kind,
                        operation: &operations[operation as usize],
                    };
                    let expected =
                        "a value that is written to this key only once (use multi-register if values repeat)";
                    return Err(reader.wrong(false, expected, &parsed.recorded(step, false)));
                }
            }
        }
        parsed.writers = writers;
        Ok(parsed)
    }

    /// Returns a step as it is recorded in an input or an output.
    pub(super) fn recorded(&self, step: &Step<'_>, is_output: bool) -> Value {
        let (function, value) = match (*step, self.kind) {
            (Step::Write { value, .. }, kind) => (kind.writes(), value.clone()),
            (Step::Read { value: Some(read), .. }, Kind::Lists) if is_output => {
                ("r", Value::List(read.elements.to_vec()))
            }
            (Step::Read { value: Some(read), .. }, Kind::Registers) if is_output => ("r", read.value().clone()),
            (Step::Read { .. }, _) => ("r", Value::Null),
        };
        Value::List(vec![function.into(), self.keys[step.key() as usize].clone(), value])
    }

    /// Returns the steps of an operation.
    pub(super) fn steps(&self, operation: usize) -> &[Step<'a>] {
        &self.steps[self.begins[operation] as usize..self.begins[operation + 1] as usize]
    }

    /// Returns the keys and values that an operation writes.
    pub(super) fn writes(&self, operation: u32) -> impl Iterator<Item = (u32, &'a Value)> {
        self.steps(operation as usize).iter().filter_map(|step| match *step {
            Step::Write { key, value } => Some((key, value)),
            Step::Read { .. } => None,
        })
    }

    /// Returns the keys and values that an operation read; nothing unless it ended ok.
    pub(super) fn reads(&self, operation: u32) -> impl Iterator<Item = (u32, Read<'a>)> {
        self.steps(operation as usize).iter().filter_map(|step| match *step {
            Step::Read { key, value } => Some((key, value?)),
            Step::Write { .. } => None,
        })
    }

    /// Returns the writer of `value` to `key`.
    pub(super) fn writer(&self, key: u32, value: &Value) -> Option<Writer> {
        self.writers[key as usize].get(value).map(|known| known.writer)
    }

    /// Records the position of a value in the reads of its key. Returns the previous position, if there is one.
    pub(super) fn note(&self, key: u32, value: &Value, position: usize) -> Option<usize> {
        let known = self.writers[key as usize].get(value)?;
        let before = known.position.replace(position as u32);
        (before != NOWHERE).then_some(before as usize)
    }

    /// Returns the position of a value in the reads of its key.
    pub(super) fn position(&self, key: u32, value: &Value) -> Option<usize> {
        let position = self.writers[key as usize].get(value)?.position.get();
        (position != NOWHERE).then_some(position as usize)
    }

    /// Returns how the writer's transaction ended.
    pub(super) fn ending(&self, writer: Writer) -> Ending {
        self.operations[writer.operation as usize].ending
    }
}
