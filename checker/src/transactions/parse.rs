//! Parses recorded transactions.
//!
//! The input is a list of steps, alone or under `"value"`, each `[function, key, value]`: `append`, `w` or `r`, with or
//! without the colon of Jepsen's keywords. The output of a transaction that ended ok is the same list with the values
//! that each `r` returned.

use std::cell::Cell;
use std::collections::HashMap;

use tribunal_history::{Ending, Event, Operation, Seq, Value};

use crate::spec::{Fields, ParseOperation, fields};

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
        /// Index of the key in [`Parsed::keys`].
        key: u32,
        /// The value.
        value: &'a Value,
    },
    /// A read.
    Read {
        /// Index of the key in [`Parsed::keys`].
        key: u32,
        /// The value read; none if it is not known.
        value: Option<&'a Value>,
    },
}

impl Step<'_> {
    /// Index of the key in [`Parsed::keys`].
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
pub(super) struct Parsed<'a> {
    /// The type of the objects.
    pub kind: Kind,
    /// The recorded operations.
    pub operations: &'a [Operation],
    /// The keys, in the order of their first use.
    pub keys: Vec<&'a Value>,
    steps: Vec<Step<'a>>,
    /// The index of the first step of each operation, and the number of all steps.
    begins: Vec<u32>,
    writers: HashMap<(u32, &'a Value), Origin>,
}

/// The writer and the position of a value.
struct Origin {
    writer: Writer,
    /// The position of the value in the reads of its key; [`NOWHERE`] if it was not seen.
    position: Cell<u32>,
}

const NOWHERE: u32 = u32::MAX;

impl<'a> Parsed<'a> {
    /// Parses all operations.
    pub(super) fn read(kind: Kind, operations: &'a [Operation], values: &[Values<'a>]) -> Result<Self, ParseOperation> {
        let mut parsed = Self {
            kind,
            operations,
            keys: Vec::new(),
            steps: Vec::new(),
            begins: vec![0],
            writers: HashMap::new(),
        };
        // Transactions with different `"key"` fields concern different objects, whatever the keys in their steps.
        let mut numbers: HashMap<(Option<&Value>, &Value), u32> = HashMap::new();
        for (index, (operation, values)) in operations.iter().zip(values).enumerate() {
            let reader = Reader { kind, operation };
            let under = values.input.get("key");
            let request = reader.steps(values.input, false)?;
            let answered = (operation.ending == Ending::Ok).then(|| reader.steps(values.output, true));
            let answered = answered.transpose()?;
            if answered.is_some_and(|answered| answered.len() != request.len()) {
                return Err(reader.wrong(true, "as many steps as were requested", values.output));
            }
            for (number, step) in request.iter().enumerate() {
                let request = reader.step(step, false)?;
                let answered = answered.map(|steps| reader.step(&steps[number], true)).transpose()?;
                let key = *numbers.entry((under, request.key)).or_insert_with(|| {
                    parsed.keys.push(request.key);
                    parsed.keys.len() as u32 - 1
                });
                let is_same = answered.is_none_or(|answered| {
                    answered.writes == request.writes
                        && answered.key == request.key
                        && (!request.writes || answered.value == request.value)
                });
                if !is_same {
                    return Err(reader.wrong(true, "the steps that were requested", values.output));
                }
                if request.writes {
                    let known = Origin {
                        writer: Writer {
                            operation: index as u32,
                            is_final: true,
                        },
                        position: Cell::new(NOWHERE),
                    };
                    if parsed.writers.insert((key, request.value), known).is_some() {
                        return Err(reader.wrong(
                            false,
                            "a value that nothing else writes to this key (by multi-register, values may repeat)",
                            step,
                        ));
                    }
                    parsed.steps.push(Step::Write {
                        key,
                        value: request.value,
                    });
                } else {
                    let value = answered.map(|answered| answered.value);
                    let is_list = value.is_none_or(|value| matches!(value, Value::List(_) | Value::Null));
                    if kind == Kind::Lists && !is_list {
                        return Err(reader.wrong(true, "a list, or null for an empty one", values.output));
                    }
                    parsed.steps.push(Step::Read { key, value });
                }
            }
            parsed.begins.push(parsed.steps.len() as u32);
            parsed.mark_overwritten(index);
        }
        Ok(parsed)
    }

    /// Marks all but the last of a transaction's writes to a key as overwritten.
    fn mark_overwritten(&mut self, operation: usize) {
        let begin = self.begins[operation] as usize;
        let mut last: HashMap<u32, &'a Value> = HashMap::new();
        for step in &self.steps[begin..] {
            if let Step::Write { key, value } = *step
                && let Some(before) = last.insert(key, value)
                && let Some(known) = self.writers.get_mut(&(key, before))
            {
                known.writer.is_final = false;
            }
        }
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
    pub(super) fn reads(&self, operation: u32) -> impl Iterator<Item = (u32, &'a Value)> {
        self.steps(operation as usize).iter().filter_map(|step| match *step {
            Step::Read { key, value } => Some((key, value?)),
            Step::Write { .. } => None,
        })
    }

    /// Returns the writer of `value` to `key`.
    pub(super) fn writer(&self, key: u32, value: &Value) -> Option<Writer> {
        self.writers.get(&(key, value)).map(|known| known.writer)
    }

    /// Records the position of a value in the reads of its key. Returns the previous position, if there is one.
    pub(super) fn note(&self, key: u32, value: &Value, position: usize) -> Option<usize> {
        let known = self.writers.get(&(key, value))?;
        let before = known.position.replace(position as u32);
        (before != NOWHERE).then_some(before as usize)
    }

    /// Returns the position of a value in the reads of its key.
    pub(super) fn position(&self, key: u32, value: &Value) -> Option<usize> {
        let position = self.writers.get(&(key, value))?.position.get();
        (position != NOWHERE).then_some(position as usize)
    }

    /// Returns how the writer's transaction ended.
    pub(super) fn ending(&self, writer: Writer) -> Ending {
        self.operations[writer.operation as usize].ending
    }
}

/// Returns the elements of a list that was read.
pub(super) fn elements(value: &Value) -> &[Value] {
    fields::list(value).unwrap_or_default()
}

/// A parsed step.
#[derive(Clone, Copy)]
struct Written<'a> {
    writes: bool,
    key: &'a Value,
    value: &'a Value,
}

struct Reader<'a> {
    kind: Kind,
    operation: &'a Operation,
}

impl<'a> Reader<'a> {
    fn wrong(&self, is_output: bool, expected: &'static str, found: &Value) -> ParseOperation {
        let fields = Fields::named(self.kind.name(), self.operation);
        let error = match is_output {
            true => fields.wrong_output(expected),
            false => fields.wrong_input(expected),
        };
        let found = shortened(found);
        ParseOperation { found, ..error }
    }

    fn steps(&self, value: &'a Value, is_output: bool) -> Result<&'a [Value], ParseOperation> {
        let expected = match is_output {
            false => "a list of steps such as [\"r\", \"x\", null] as input",
            true => "the list of steps with what was read as output",
        };
        fields::steps(value).ok_or_else(|| self.wrong(is_output, expected, value.get("value").unwrap_or(value)))
    }

    fn step(&self, step: &'a Value, is_output: bool) -> Result<Written<'a>, ParseOperation> {
        let expected = match self.kind {
            Kind::Lists => "a step [\"append\", key, value] or [\"r\", key, list]",
            Kind::Registers => "a step [\"w\", key, value] or [\"r\", key, value]",
        };
        let parts = fields::step(step).filter(|(function, ..)| ["r", self.kind.writes()].contains(function));
        let (function, key, value) = parts.ok_or_else(|| self.wrong(is_output, expected, step))?;
        let writes = function != "r";
        if writes && value.is_null() {
            return Err(self.wrong(is_output, "a value other than null to write", step));
        }
        Ok(Written { writes, key, value })
    }
}

fn shortened(value: &Value) -> String {
    const SHOWN: usize = 120;
    let text = value.to_string();
    match text.char_indices().nth(SHOWN) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text,
    }
}
