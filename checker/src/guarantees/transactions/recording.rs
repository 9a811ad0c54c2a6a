//! Parses recorded transactions into a compact form.
//!
//! The input is a list of steps, alone or under `"value"`, each `[function, key, value]`: `append`, `w` or `r`, with or
//! without the colon of Jepsen's keywords. The output of a transaction that succeeded is the same list with the values
//! that each `r` returned.
//!
//! Nearly every read of a list is a prefix of the longest one, so only its length is stored. Memory then grows with the
//! number of steps, and not with the number of elements read.

use std::num::NonZeroU32;

use tribunal_history::phantom::RANGE_READ;
use tribunal_history::view::ValueView;
use tribunal_history::{Ending, Operation, Value};

use super::nodes::completion_position;
use super::parse::{ObjectKind, ReadResult, RecordedValues, Step};
use crate::consistency::Consistency;
use crate::engines::linearizability::FastHashMap;
use crate::spec::{Fields, ParseOperation};

/// The steps of all transactions of a history.
pub(super) struct PackedTransactions {
    pub kind: ObjectKind,
    /// The word for one of them in a finding.
    pub noun: &'static str,
    /// The keys, in the order of their first use.
    pub keys: Vec<Key>,
    /// The index of the first step of each operation, and the number of all steps.
    pub begins: Vec<u32>,
    steps: Vec<PackedStep>,
    /// The indexes of the steps that read their key as part of a range.
    range_reads: Vec<u32>,
    /// Values that were written, and those that were read unless they are in [`Key::longest`].
    values: Vec<Value>,
    /// The number of each key. Transactions with different `"key"` fields concern different objects, whatever the keys
    /// in their steps.
    numbers: FastHashMap<Option<Value>, FastHashMap<Value, u32>>,
    /// A cache of `numbers` for keys that are small integers, in transactions without a `"key"` field. It is a tenth of
    /// the size of the map, and is used twice for every step.
    small_numbers: Vec<Option<NonZeroU32>>,
}

/// Largest integer key in [`PackedTransactions::small_numbers`], which holds each number plus one.
const SMALL_KEY_MAX: i64 = 1 << 20;

fn small_integer_key(name: ValueView<'_>) -> Option<usize> {
    match name {
        ValueView::Int(number @ 0..=SMALL_KEY_MAX) => Some(number as usize),
        _ => None,
    }
}

/// A key of a step.
pub(super) struct Key {
    pub name: Value,
    /// The longest list that was read, among those that agree with the first.
    longest: Vec<Value>,
}

#[derive(Clone, Copy)]
struct PackedStep {
    key: u32,
    content: StepContent,
}

#[derive(Clone, Copy)]
enum StepContent {
    /// A write of the value at this index.
    Write(u32),
    /// A read without a response.
    Unknown,
    /// A read of this many elements of the longest list.
    Prefix(u32),
    /// A read of the values in this range.
    Values(u32, u32),
}

impl PackedTransactions {
    /// Creates an empty recording.
    pub(crate) fn new(kind: ObjectKind) -> Self {
        Self {
            kind,
            noun: "transaction",
            keys: Vec::new(),
            begins: vec![0],
            steps: Vec::new(),
            range_reads: Vec::new(),
            values: Vec::new(),
            numbers: FastHashMap::default(),
            small_numbers: Vec::new(),
        }
    }

    /// Parses all operations.
    pub(crate) fn from_operations(
        kind: ObjectKind,
        operations: &[Operation],
        values: &[RecordedValues<'_>],
    ) -> Result<Self, ParseOperation> {
        let mut recording = Self::new(kind);
        for (index, (operation, values)) in operations.iter().zip(values).enumerate() {
            recording.add_invocation(operation, values.input.into())?;
            if operation.ending == Ending::Ok {
                recording.add_completion(index, operation, values.output.into())?;
            }
        }
        Ok(recording)
    }

    /// Makes room for this many operations, if the others are like those so far.
    pub(crate) fn reserve(&mut self, operations: usize) {
        let done = self.begins.len();
        let more = |length: usize| (length + length / 8).saturating_mul(operations.saturating_sub(done)) / done;
        // The estimate may be far too high, and the vectors can still grow without it.
        self.steps.try_reserve(more(self.steps.len())).ok();
        self.values.try_reserve(more(self.values.len())).ok();
    }

    /// Adds the next operation, with the steps that it requested.
    pub(crate) fn add_invocation(&mut self, operation: &Operation, input: ValueView<'_>) -> Result<(), ParseOperation> {
        let reader = StepParser {
            kind: self.kind,
            operation,
        };
        let object = input.get("key").map(ValueView::to_value);
        let is_cached = object.is_none();
        let numbers = self.numbers.entry(object).or_default();
        for step in reader.parse_steps(input, false)? {
            let (writes, name, value) = reader.parse_step(step, false)?;
            let index = small_integer_key(name).filter(|_| is_cached);
            let cached = index.and_then(|index| *self.small_numbers.get(index)?);
            let key = cached.map(|number| number.get() - 1).unwrap_or_else(|| {
                let key = *numbers.entry(name.to_value()).or_insert_with_key(|name| {
                    self.keys.push(Key {
                        name: name.clone(),
                        longest: Vec::new(),
                    });
                    self.keys.len() as u32 - 1
                });
                if let Some(index) = index {
                    self.small_numbers.resize(self.small_numbers.len().max(index + 1), None);
                    self.small_numbers[index] = NonZeroU32::new(key + 1);
                }
                key
            });
            let mut content = StepContent::Unknown;
            if writes {
                content = StepContent::Write(self.values.len() as u32);
                self.values.push(value.to_value());
            } else if value.as_text() == Some(RANGE_READ) {
                self.range_reads.push(self.steps.len() as u32);
            }
            self.steps.push(PackedStep { key, content });
        }
        self.begins.push(self.steps.len() as u32);
        Ok(())
    }

    /// Adds the results of the operation at `index`, which succeeded.
    pub(crate) fn add_completion(
        &mut self,
        index: usize,
        operation: &Operation,
        output: ValueView<'_>,
    ) -> Result<(), ParseOperation> {
        let reader = StepParser {
            kind: self.kind,
            operation,
        };
        let requested = &mut self.steps[self.begins[index] as usize..self.begins[index + 1] as usize];
        let returned = reader.parse_steps(output, true)?;
        if returned.len() != requested.len() {
            return Err(reader.parse_error(true, "as many steps as were requested", output));
        }
        for (packed, step) in requested.iter_mut().zip(returned) {
            let (writes, name, value) = reader.parse_step(step, true)?;
            let key = &mut self.keys[packed.key as usize];
            let is_requested = match packed.content {
                StepContent::Write(at) => writes && value.equals(&self.values[at as usize]),
                _ => !writes,
            };
            let cached = small_integer_key(name).and_then(|index| *self.small_numbers.get(index)?);
            if !is_requested || cached != NonZeroU32::new(packed.key + 1) && !name.equals(&key.name) {
                return Err(reader.parse_error(true, "the steps that were requested", output));
            }
            let begin = self.values.len() as u32;
            packed.content = match self.kind {
                _ if writes => continue,
                _ if value.is_null() => StepContent::Prefix(0),
                ObjectKind::Registers => {
                    self.values.push(value.to_value());
                    StepContent::Values(begin, begin + 1)
                }
                ObjectKind::Lists => {
                    let Some(mut elements) = value.as_list() else {
                        return Err(reader.parse_error(true, "a list, or null for an empty one", output));
                    };
                    let length = elements.len() as u32;
                    if key
                        .longest
                        .iter()
                        .zip(&mut elements)
                        .all(|(known, element)| element.equals(known))
                    {
                        key.longest.extend(elements.map(ValueView::to_value));
                        StepContent::Prefix(length)
                    } else {
                        self.values
                            .extend(value.as_list().into_iter().flatten().map(ValueView::to_value));
                        StepContent::Values(begin, begin + length)
                    }
                }
            };
        }
        Ok(())
    }

    /// Forgets the reads of registers that returned null, or that began before any write of their key had succeeded.
    /// No other read can have seen an initial value, so a violation among the rest holds whatever those values were.
    pub(crate) fn forget_initial_reads(&mut self, operations: &[Operation]) {
        let steps_of = |index: usize| self.begins[index] as usize..self.begins[index + 1] as usize;
        let mut written_by = vec![u64::MAX; self.keys.len()];
        // Operations are in order of invocation, so every write that precedes a read in real time is met before it.
        for (index, operation) in operations.iter().enumerate() {
            for step in &mut self.steps[steps_of(index)] {
                let written_by = &mut written_by[step.key as usize];
                match step.content {
                    StepContent::Write(_) => *written_by = completion_position(operation).min(*written_by),
                    StepContent::Values(..) if *written_by < operation.invoked.0 => {}
                    _ => step.content = StepContent::Unknown,
                }
            }
        }
    }

    /// Removes the reads that a model does not protect. Repeatable read protects the rows that a range returns, but not the
    /// absence of the others.
    pub(crate) fn allow_phantoms(&mut self, model: Consistency) {
        if model != Consistency::RepeatableRead {
            return;
        }

        let mut absent = std::mem::take(&mut self.range_reads);
        absent.retain(|step| matches!(self.steps[*step as usize].content, StepContent::Prefix(0)));
        for begin in &mut self.begins {
            *begin -= absent.partition_point(|step| step < begin) as u32;
        }
        let mut indexes = 0..;
        self.steps.retain(|_| {
            indexes
                .next()
                .is_some_and(|index| absent.binary_search(&index).is_err())
        });
    }

    /// Returns the number of different `"key"` fields.
    pub(crate) fn object_count(&self) -> usize {
        self.numbers.len()
    }

    /// Returns the steps of all operations.
    pub(crate) fn steps(&self) -> impl Iterator<Item = Step<'_>> {
        self.steps.iter().map(|&PackedStep { key, content }| {
            let elements = match content {
                StepContent::Write(at) => {
                    return Step::Write {
                        key,
                        value: &self.values[at as usize],
                    };
                }
                StepContent::Unknown => None,
                StepContent::Prefix(length) => Some(&self.keys[key as usize].longest[..length as usize]),
                StepContent::Values(begin, end) => Some(&self.values[begin as usize..end as usize]),
            };
            let value = elements.map(|elements| ReadResult {
                kind: self.kind,
                elements,
            });
            Step::Read { key, value }
        })
    }
}

/// Parses the steps of one operation.
pub(super) struct StepParser<'a> {
    pub kind: ObjectKind,
    pub operation: &'a Operation,
}

impl StepParser<'_> {
    /// Returns the error for a malformed input or output.
    #[cold]
    pub(crate) fn parse_error(&self, is_output: bool, expected: &'static str, found: ValueView<'_>) -> ParseOperation {
        let fields = Fields::with_specification_name(self.kind.specification_name(), self.operation);
        let error = match is_output {
            true => fields.wrong_output(expected),
            false => fields.wrong_input(expected),
        };
        let found = format_truncated(&found.to_value());
        ParseOperation { found, ..error }
    }

    fn parse_steps<'v>(
        &self,
        value: ValueView<'v>,
        is_output: bool,
    ) -> Result<impl ExactSizeIterator<Item = ValueView<'v>>, ParseOperation> {
        let expected = match is_output {
            false => "a list of steps such as [\"r\", \"x\", null] as input",
            true => "the list of steps with the values read as output",
        };
        let steps = value.get("value").unwrap_or(value);
        steps
            .as_list()
            .ok_or_else(|| self.parse_error(is_output, expected, steps))
    }

    /// Returns whether a step writes, its key and its value.
    #[inline(always)]
    fn parse_step<'v>(
        &self,
        step: ValueView<'v>,
        is_output: bool,
    ) -> Result<(bool, ValueView<'v>, ValueView<'v>), ParseOperation> {
        let expected = match self.kind {
            ObjectKind::Lists => "a step [\"append\", key, value] or [\"r\", key, list]",
            ObjectKind::Registers => "a step [\"w\", key, value] or [\"r\", key, value]",
        };
        let parts = step.as_list().filter(|parts| parts.len() == 3).and_then(|mut parts| {
            let writes = match (self.kind, parts.next()?.as_name()?) {
                (_, "r") | (ObjectKind::Registers, "read") => false,
                (ObjectKind::Lists, "append") | (ObjectKind::Registers, "w" | "write") => true,
                _ => return None,
            };
            Some((writes, parts.next()?, parts.next()?))
        });
        let (writes, key, value) = parts.ok_or_else(|| self.parse_error(is_output, expected, step))?;
        if writes && value.is_null() {
            return Err(self.parse_error(is_output, "a value other than null to write", step));
        }
        Ok((writes, key, value))
    }
}

fn format_truncated(value: &Value) -> String {
    const SHOWN: usize = 120;
    let text = value.to_string();
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
