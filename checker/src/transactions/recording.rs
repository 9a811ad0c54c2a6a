//! Parses recorded transactions into a compact form.
//!
//! The input is a list of steps, alone or under `"value"`, each `[function, key, value]`: `append`, `w` or `r`, with or
//! without the colon of Jepsen's keywords. The output of a transaction that succeeded is the same list with the values
//! that each `r` returned.
//!
//! Nearly every read of a list is a prefix of the longest one, so only its length is stored. Memory then grows with the
//! number of steps, and not with the number of elements read.

use tribunal_history::{Ending, Operation, Value};

use super::parse::{Kind, Read, Step, Values};
use crate::linearizability::QuickMap;
use crate::spec::{Fields, ParseOperation, fields};

/// The steps of all transactions of a history.
pub(super) struct Recording {
    pub kind: Kind,
    /// The keys, in the order of their first use.
    pub keys: Vec<Key>,
    /// The index of the first step of each operation, and the number of all steps.
    pub begins: Vec<u32>,
    steps: Vec<PackedStep>,
    /// Values that were written, and those that were read unless they are in [`Key::longest`].
    values: Vec<Value>,
    /// The number of each key. Transactions with different `"key"` fields concern different objects, whatever the keys
    /// in their steps.
    numbers: QuickMap<Option<Value>, QuickMap<Value, u32>>,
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

impl Recording {
    /// Creates an empty recording.
    pub fn new(kind: Kind) -> Self {
        Self {
            kind,
            keys: Vec::new(),
            begins: vec![0],
            steps: Vec::new(),
            values: Vec::new(),
            numbers: QuickMap::default(),
        }
    }

    /// Parses all operations.
    pub fn of(kind: Kind, operations: &[Operation], values: &[Values<'_>]) -> Result<Self, ParseOperation> {
        let mut recording = Self::new(kind);
        for (index, (operation, values)) in operations.iter().zip(values).enumerate() {
            recording.invoke(operation, values.input)?;
            if operation.ending == Ending::Ok {
                recording.complete(index, operation, values.output)?;
            }
        }
        Ok(recording)
    }

    /// Adds the next operation, with the steps that it requested.
    pub fn invoke(&mut self, operation: &Operation, input: &Value) -> Result<(), ParseOperation> {
        let reader = Reader {
            kind: self.kind,
            operation,
        };
        let numbers = self.numbers.entry(input.get("key").cloned()).or_default();
        for step in reader.steps(input, false)? {
            let (writes, name, value) = reader.step(step, false)?;
            let key = numbers.get(name).copied().unwrap_or_else(|| {
                numbers.insert(name.clone(), self.keys.len() as u32);
                self.keys.push(Key {
                    name: name.clone(),
                    longest: Vec::new(),
                });
                self.keys.len() as u32 - 1
            });
            let mut content = StepContent::Unknown;
            if writes {
                content = StepContent::Write(self.values.len() as u32);
                self.values.push(value.clone());
            }
            self.steps.push(PackedStep { key, content });
        }
        self.begins.push(self.steps.len() as u32);
        Ok(())
    }

    /// Adds the results of the operation at `index`, which succeeded.
    pub fn complete(&mut self, index: usize, operation: &Operation, output: &Value) -> Result<(), ParseOperation> {
        let reader = Reader {
            kind: self.kind,
            operation,
        };
        let requested = &mut self.steps[self.begins[index] as usize..self.begins[index + 1] as usize];
        let returned = reader.steps(output, true)?;
        if returned.len() != requested.len() {
            return Err(reader.wrong(true, "as many steps as were requested", output));
        }
        for (packed, step) in requested.iter_mut().zip(returned) {
            let (writes, name, value) = reader.step(step, true)?;
            let key = &mut self.keys[packed.key as usize];
            let written = match packed.content {
                StepContent::Write(at) => Some(&self.values[at as usize]),
                _ => None,
            };
            if *name != key.name || written != writes.then_some(value) {
                return Err(reader.wrong(true, "the steps that were requested", output));
            }
            let read = match (self.kind, value) {
                _ if writes => continue,
                (_, Value::Null) => &[],
                (Kind::Lists, Value::List(list)) => list.as_slice(),
                (Kind::Lists, _) => return Err(reader.wrong(true, "a list, or null for an empty one", output)),
                (Kind::Registers, value) => std::slice::from_ref(value),
            };
            let common = read.len().min(key.longest.len());
            packed.content = if self.kind == Kind::Lists && read[..common] == key.longest[..common] {
                key.longest.extend_from_slice(&read[common..]);
                StepContent::Prefix(read.len() as u32)
            } else {
                self.values.extend_from_slice(read);
                StepContent::Values((self.values.len() - read.len()) as u32, self.values.len() as u32)
            };
        }
        Ok(())
    }

    /// Returns the number of different `"key"` fields.
    pub fn objects(&self) -> usize {
        self.numbers.len()
    }

    /// Returns the steps of all operations.
    pub fn steps(&self) -> impl Iterator<Item = Step<'_>> {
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
            let value = elements.map(|elements| Read {
                kind: self.kind,
                elements,
            });
            Step::Read { key, value }
        })
    }
}

/// Parses the steps of one operation.
pub(super) struct Reader<'a> {
    pub kind: Kind,
    pub operation: &'a Operation,
}

impl Reader<'_> {
    /// Returns the error for a malformed input or output.
    pub fn wrong(&self, is_output: bool, expected: &'static str, found: &Value) -> ParseOperation {
        let fields = Fields::named(self.kind.name(), self.operation);
        let error = match is_output {
            true => fields.wrong_output(expected),
            false => fields.wrong_input(expected),
        };
        let found = shortened(found);
        ParseOperation { found, ..error }
    }

    fn steps<'v>(&self, value: &'v Value, is_output: bool) -> Result<&'v [Value], ParseOperation> {
        let expected = match is_output {
            false => "a list of steps such as [\"r\", \"x\", null] as input",
            true => "the list of steps with the values read as output",
        };
        fields::steps(value).ok_or_else(|| self.wrong(is_output, expected, value.get("value").unwrap_or(value)))
    }

    /// Returns whether a step writes, its key and its value.
    fn step<'v>(&self, step: &'v Value, is_output: bool) -> Result<(bool, &'v Value, &'v Value), ParseOperation> {
        let expected = match self.kind {
            Kind::Lists => "a step [\"append\", key, value] or [\"r\", key, list]",
            Kind::Registers => "a step [\"w\", key, value] or [\"r\", key, value]",
        };
        let parts = fields::step(step).and_then(|(function, key, value)| match (self.kind, function) {
            (_, "r") | (Kind::Registers, "read") => Some((false, key, value)),
            (Kind::Lists, "append") | (Kind::Registers, "w" | "write") => Some((true, key, value)),
            _ => None,
        });
        let (writes, key, value) = parts.ok_or_else(|| self.wrong(is_output, expected, step))?;
        if writes && value.is_null() {
            return Err(self.wrong(is_output, "a value other than null to write", step));
        }
        Ok((writes, key, value))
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
