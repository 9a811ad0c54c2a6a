//! Transactions as the checks see them: steps on numbered keys, and the writer of each value.

use std::cell::Cell;
use std::collections::HashSet;
use std::fmt;
use std::hash::BuildHasher as _;

use tribunal_history::{Ending, Event, Operation, Seq, Value, text};

use super::direct_anomalies::{format_elements, format_value};
use super::groups::GroupedItems;
use super::recording::{PackedTransactions, StepParser};
use crate::spec::ParseOperation;

/// The type of the objects.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ObjectKind {
    /// Lists: append and read.
    Lists,
    /// Registers: write and read.
    Registers,
}

impl ObjectKind {
    /// Returns the name of the specification.
    pub(super) fn specification_name(self) -> &'static str {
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
    pub(super) fn write_function(self) -> &'static str {
        match self {
            Self::Lists => "append",
            Self::Registers => "w",
        }
    }
}

/// The input and the output of a transaction, borrowed from the recording.
#[derive(Clone, Copy, Debug)]
pub(super) struct RecordedValues<'a> {
    /// The steps requested.
    pub input: &'a Value,
    /// The steps with their results; null unless ok.
    pub output: &'a Value,
}

impl<'a> RecordedValues<'a> {
    /// Returns the values of operations that have them.
    pub(super) fn from_operations(operations: &'a [Operation]) -> Vec<Self> {
        let of = |operation: &'a Operation| Self {
            input: &operation.input,
            output: &operation.output,
        };
        operations.iter().map(of).collect()
    }

    /// Returns the values of operations that were paired from `events`, borrowed from these.
    pub(super) fn from_events(events: &'a [Event], operations: &[Operation]) -> Vec<Self> {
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
        value: Option<ReadResult<'a>>,
    },
}

/// The result of a read.
#[derive(Clone, Copy, Debug)]
pub(super) struct ReadResult<'a> {
    /// The type of the object.
    pub kind: ObjectKind,
    /// The elements of a list, or the value of a register unless it is null.
    pub elements: &'a [Value],
}

impl<'a> ReadResult<'a> {
    /// Returns the value of a register.
    pub(super) fn value(self) -> &'a Value {
        self.elements.first().unwrap_or(&Value::Null)
    }
}

/// For people; of a long list, its end.
impl fmt::Display for ReadResult<'_> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let text = match self.kind {
            ObjectKind::Lists => text!("[{}]", format_elements(self.elements)),
            ObjectKind::Registers => format_value(self.value()),
        };
        f.write_str(text.as_str())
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
    /// True if the transaction definitely failed.
    pub has_failed: bool,
}

/// All transactions of a history, with the writer of each value.
pub(super) struct Transactions<'a> {
    /// The type of the objects.
    pub kind: ObjectKind,
    /// The word for one of them in a finding.
    pub noun: &'static str,
    /// The recorded operations.
    pub operations: &'a [Operation],
    /// The keys, in the order of their first use.
    pub keys: Vec<&'a Value>,
    steps: Vec<Step<'a>>,
    /// The index of the first step of each operation, and the number of all steps.
    begins: &'a [u32],
    /// By key: its writes, sorted by the codes of their values.
    writes: GroupedItems<IndexedWrite>,
    /// For lists, in the order of `writes`: the position of each value in the reads of its key, or [`NOWHERE`].
    positions: Vec<Cell<u32>>,
}

/// A step that writes, with all that a lookup of its value needs.
#[derive(Clone, Copy, Default)]
struct IndexedWrite {
    code: u64,
    /// True if the value is an integer, so that its code identifies it.
    is_int: bool,
    step: u32,
    operation: u32,
    is_final: bool,
    has_failed: bool,
}

const NOWHERE: u32 = u32::MAX;

/// Returns a number that equal values share: an integer itself, or a hash. Comparing these instead of values saves a
/// cache miss per lookup.
fn value_fingerprint(value: &Value) -> u64 {
    match value {
        Value::Int(number) => number.cast_unsigned(),
        other => foldhash::fast::FixedState::default().hash_one(other),
    }
}

impl<'a> Transactions<'a> {
    /// Finds the writer of each value, which must be the only one.
    pub(super) fn new(recording: &'a PackedTransactions, operations: &'a [Operation]) -> Result<Self, ParseOperation> {
        let steps: Vec<Step<'a>> = recording.steps().collect();
        let begins = &recording.begins[..];
        let all_writes = || {
            let steps = &steps;
            (0..).zip(operations).flat_map(move |(operation, recorded)| {
                let has_failed = recorded.ending == Ending::Fail;
                (begins[operation as usize]..begins[operation as usize + 1]).filter_map(move |step| {
                    let Step::Write { key, value } = steps[step as usize] else {
                        return None;
                    };
                    let code = value_fingerprint(value);
                    let is_int = value.as_int().is_some();
                    Some((
                        key,
                        IndexedWrite {
                            code,
                            is_int,
                            step,
                            operation,
                            is_final: true,
                            has_failed,
                        },
                    ))
                })
            })
        };
        let mut writes = GroupedItems::new(recording.keys.len(), all_writes);
        for key in 0..writes.len() as u32 {
            let of_key = writes.get_mut(key);
            for at in 1..of_key.len() {
                of_key[at - 1].is_final = of_key[at - 1].operation != of_key[at].operation;
            }
            of_key.sort_by_key(|write| write.code);
        }
        let positions = match recording.kind {
            ObjectKind::Lists => vec![Cell::new(NOWHERE); writes.offset(writes.len() as u32)],
            ObjectKind::Registers => Vec::new(),
        };
        let parsed = Self {
            kind: recording.kind,
            noun: recording.noun,
            operations,
            keys: recording.keys.iter().map(|key| &key.name).collect(),
            steps,
            begins,
            writes,
            positions,
        };
        let Some(repeated) = parsed.first_repeated_write() else {
            return Ok(parsed);
        };
        let reader = StepParser {
            kind: parsed.kind,
            operation: &operations[repeated.operation as usize],
        };
        let expected = "a value that is written to this key only once (use multi-register if values repeat)";
        let step = parsed.step_to_value(&parsed.steps[repeated.step as usize], false);
        Err(reader.parse_error(false, expected, (&step).into()))
    }

    fn first_repeated_write(&self) -> Option<&IndexedWrite> {
        let same_code = (0..self.writes.len() as u32)
            .flat_map(|key| self.writes.get(key).chunk_by(|one, other| one.code == other.code));
        let repeated = same_code.filter(|same| same.len() > 1).filter_map(|same| {
            let mut values = HashSet::new();
            same.iter().find(|write| !values.insert(self.written_value(write)))
        });
        repeated.min_by_key(|write| write.step)
    }

    fn written_value(&self, write: &IndexedWrite) -> &'a Value {
        match self.steps[write.step as usize] {
            Step::Write { value, .. } => value,
            Step::Read { .. } => unreachable!("only writes are indexed"),
        }
    }

    /// Returns the write of a value with its index among those of all keys.
    fn find_write(&self, key: u32, value: &Value) -> Option<(usize, &IndexedWrite)> {
        self.find_by_fingerprint(key, (value_fingerprint(value), value.as_int().is_some()), || value)
    }

    fn find_by_fingerprint<'v>(
        &self,
        key: u32,
        (code, is_int): (u64, bool),
        value: impl Fn() -> &'v Value,
    ) -> Option<(usize, &IndexedWrite)> {
        let writes = self.writes.get(key);
        let first = writes.partition_point(|write| write.code < code);
        let candidates = (self.writes.offset(key) + first..).zip(&writes[first..]);
        let mut candidates = candidates.take_while(|(_, write)| write.code == code);
        candidates.find(|(_, write)| write.is_int && is_int || self.written_value(write) == value())
    }

    /// Returns an item for each step of each operation: the writer of the value, if the step read one from a register.
    ///
    /// The reads are looked up key by key. In the order of the history, nearly every lookup would miss the cache.
    pub(super) fn read_sources(&self) -> impl Iterator<Item = Option<Writer>> + use<> {
        let value = |step: u32| match self.steps[step as usize] {
            Step::Read { value, .. } => value?.elements.first(),
            Step::Write { .. } => None,
        };
        let reads = GroupedItems::new(self.keys.len(), || {
            (0..).zip(&self.steps).filter_map(|(index, step)| {
                let value = value(index)?;
                Some((step.key(), (value_fingerprint(value), value.as_int().is_some(), index)))
            })
        });
        let mut sources = vec![None; self.steps.len()];
        for key in 0..reads.len() as u32 {
            for &(code, is_int, step) in reads.get(key) {
                let found = self.find_by_fingerprint(key, (code, is_int), || value(step).unwrap_or(&Value::Null));
                sources[step as usize] = found.map(|(_, write)| write.into());
            }
        }
        sources.into_iter()
    }

    /// Returns a step as it is recorded in an input or an output.
    pub(super) fn step_to_value(&self, step: &Step<'_>, is_output: bool) -> Value {
        let (function, value) = match (*step, self.kind) {
            (Step::Write { value, .. }, kind) => (kind.write_function(), value.clone()),
            (Step::Read { value: Some(read), .. }, ObjectKind::Lists) if is_output => {
                ("r", Value::List(read.elements.to_vec()))
            }
            (Step::Read { value: Some(read), .. }, ObjectKind::Registers) if is_output => ("r", read.value().clone()),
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

    /// Returns the keys and values that an operation read; nothing unless it succeeded.
    pub(super) fn reads(&self, operation: u32) -> impl Iterator<Item = (u32, ReadResult<'a>)> {
        self.steps(operation as usize).iter().filter_map(|step| match *step {
            Step::Read { key, value } => Some((key, value?)),
            Step::Write { .. } => None,
        })
    }

    /// Returns the writer of `value` to `key`.
    pub(super) fn writer(&self, key: u32, value: &Value) -> Option<Writer> {
        self.find_write(key, value).map(|(_, write)| write.into())
    }

    /// Records the position of a value in the reads of its list. Returns the previous position, if there is one.
    pub(super) fn record_position(&self, key: u32, value: &Value, position: usize) -> Option<usize> {
        let before = self.positions[self.find_write(key, value)?.0].replace(position as u32);
        (before != NOWHERE).then_some(before as usize)
    }

    /// Returns the position of a value in the reads of its list.
    pub(super) fn position_in_list(&self, key: u32, value: &Value) -> Option<usize> {
        let position = self.positions[self.find_write(key, value)?.0].get();
        (position != NOWHERE).then_some(position as usize)
    }
}

impl From<&IndexedWrite> for Writer {
    fn from(write: &IndexedWrite) -> Self {
        Self {
            operation: write.operation,
            is_final: write.is_final,
            has_failed: write.has_failed,
        }
    }
}
