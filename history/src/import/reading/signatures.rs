//! The inputs and outputs that a user's model sees.
//!
//! A model gets each operation as it was recorded. But a recorded value is not always what its place suggests: Jepsen
//! repeats the argument in the completion, Go writes a zero for a result that does not exist, and a table with one
//! `value` column has arguments and results in it. So each function has a [`ValueUse`], from the mapping or else from
//! all of its operations.

use crate::import::edn::Position;
use std::collections::BTreeMap;

use super::super::ambiguity::{Ambiguity, AmbiguityKind, Effect};
use super::super::edn::Edn;
use super::super::fields::is_go_zero_value;
use super::super::functions::canonical_name;
use super::super::interpretation::{Interpretation, MappingEntry};
use super::super::mapping::{Mapping, Section};
use super::Row;
use super::rows::{ProcessKey, Rows};
use super::values::{is_transaction, is_write, key_field, value_of};
use crate::event::Ending;
use crate::value::Value;

/// Functions that take a value and return none, besides those of the built-in specifications.
const TAKE_A_VALUE: [&str; 7] = ["push", "offer", "enq", "send", "produce", "publish", "store"];

/// Functions that take no value and return one.
const RETURN_A_VALUE: [&str; 12] = [
    "read", "get", "dequeue", "generate", "drain", "pop", "peek", "poll", "take", "deq", "size", "load",
];

/// The recorded values that a function really has.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(in super::super) enum ValueUse {
    Input,
    Output,
    Both,
    /// A change returns the value that it has replaced.
    Previous,
    /// A change returns the value that it has made.
    New,
    /// A delete reports whether there was a value.
    Found,
    /// Like [`Self::Found`], and a delete that only reports success has found one.
    Existed,
    /// The value of a delete is the number of keys that it found.
    Count,
    /// The value of an increment is its result.
    Total,
    /// The result of a read is a list, even without brackets.
    List,
    /// A string stands for the value that it spells, such as a number.
    Printed,
}

impl ValueUse {
    pub(crate) const ALL: [Self; 11] = [
        Self::Input,
        Self::Output,
        Self::Both,
        Self::Previous,
        Self::New,
        Self::Found,
        Self::Existed,
        Self::Count,
        Self::Total,
        Self::List,
        Self::Printed,
    ];

    pub(crate) fn named(name: &str) -> Option<Self> {
        Self::ALL.into_iter().find(|value_use| value_use.name() == name)
    }

    /// Returns true if it gives a meaning to the result of a change.
    pub(crate) fn is_detail(self) -> bool {
        !matches!(
            self,
            Self::Input | Self::Output | Self::Both | Self::List | Self::Printed
        )
    }

    /// Returns the member of an output that holds the result.
    pub(crate) fn output_member(self) -> &'static str {
        match self {
            Self::Existed | Self::Count => Self::Found.name(),
            Self::Total => Self::New.name(),
            other => other.name(),
        }
    }

    /// Returns its name in a mapping.
    pub(crate) fn name(self) -> &'static str {
        match self {
            Self::Input => "input",
            Self::Output => "output",
            Self::Both => "both",
            Self::Previous => "previous",
            Self::New => "new",
            Self::Found => "found",
            Self::Existed => "existed",
            Self::Count => "count",
            Self::Total => "total",
            Self::List => "list",
            Self::Printed => "printed",
        }
    }
}

/// The properties of all operations of one function.
struct FunctionUsage {
    first: Position,
    /// True if an operation has only one value, for its input and its output.
    has_one_value: bool,
    /// True if a successful operation has an output.
    has_outputs: bool,
    /// True if all outputs repeat the input.
    repeats_inputs: bool,
    /// True if all outputs are empty strings or zeros.
    has_only_zeros: bool,
}

impl FunctionUsage {
    /// Returns the likely use of the function's values, and another one that is possible.
    fn infer_value_use(&self, function: &str) -> (ValueUse, Option<ValueUse>) {
        let lowercase = function.to_ascii_lowercase();
        let name = canonical_name(function).unwrap_or(&lowercase);
        let takes = is_write(name) || TAKE_A_VALUE.contains(&name);
        let returns = RETURN_A_VALUE.contains(&name);
        match self.has_one_value {
            true if takes => (ValueUse::Input, None),
            true if returns => (ValueUse::Output, None),
            true => (ValueUse::Output, Some(ValueUse::Input)),
            false if self.has_outputs && !returns && (self.repeats_inputs || self.has_only_zeros) => {
                (ValueUse::Input, Some(ValueUse::Both))
            }
            false => (ValueUse::Both, None),
        }
    }
}

/// The use of the values of each function.
#[derive(Debug)]
pub(super) struct FunctionSignatures(BTreeMap<String, ValueUse>);

impl FunctionSignatures {
    /// Determines the signatures from rows that are in order, and adds them to `interpretation`.
    pub(crate) fn infer(rows: &Rows, mapping: &Mapping, interpretation: &mut Interpretation) -> Self {
        let mut signatures = BTreeMap::new();
        for (function, evidence) in usage_by_function(rows) {
            let stated = mapping.get(Section::Values, &function).and_then(ValueUse::named);
            let (value_use, other) =
                stated.map_or_else(|| evidence.infer_value_use(&function), |stated| (stated, None));
            interpretation
                .entries
                .extend((value_use != ValueUse::Both).then(|| MappingEntry {
                    section: Section::Values,
                    name: function.clone(),
                    meaning: value_use.name().to_owned(),
                    count: 0,
                }));
            interpretation.ambiguities.extend(other.map(|other| {
                let problem = format!("it is unclear whether the value of {function} is its input or its output");
                Ambiguity::new(
                    evidence.first,
                    (Section::Values, &function),
                    Some(value_use.name()),
                    problem,
                )
                .or(Effect::Changes, [other.name()])
                .of_kind(AmbiguityKind::Signature)
            }));
            signatures.insert(function, value_use);
        }
        Self(signatures)
    }

    fn value_use_of(&self, row: &Row) -> ValueUse {
        self.0.get(&row.function).copied().unwrap_or(ValueUse::Both)
    }

    /// Returns the input of an invocation.
    pub(crate) fn input(&self, row: &Row) -> Value {
        let values = match &row.value {
            _ if self.value_use_of(row) == ValueUse::Output => Vec::new(),
            Edn::List(pair) if is_cas(row) && pair.len() == 2 => vec![("expect", &pair[0]), ("value", &pair[1])],
            Edn::Nil if row.function != "write" => Vec::new(),
            value => vec![("value", value)],
        };
        let values = values.into_iter().map(|(name, value)| (name, value_of(value)));
        let fields: Vec<_> = key_field(row).into_iter().chain(values).collect();
        match fields.is_empty() {
            true => Value::Null,
            false => Value::Map(fields.into_iter().collect()),
        }
    }

    /// Returns the output of a successful completion.
    pub(crate) fn output(&self, row: &Row) -> Value {
        match &row.value {
            value if *value != Edn::Nil && self.value_use_of(row) != ValueUse::Input => value_of(value),
            // As in Tribunal's own histories.
            _ if is_cas(row) => Value::map([("swapped", true.into())]),
            _ => Value::Null,
        }
    }
}

fn is_cas(row: &Row) -> bool {
    canonical_name(&row.function) == Some("cas")
}

fn usage_by_function(rows: &Rows) -> BTreeMap<String, FunctionUsage> {
    let mut all: BTreeMap<String, FunctionUsage> = BTreeMap::new();
    let mut inputs: BTreeMap<ProcessKey, Edn> = BTreeMap::new();
    for head in rows.client_rows() {
        let row = rows.unpack_row(head);
        if is_transaction(&row.value) {
            continue;
        }
        let evidence = all.entry(row.function).or_insert(FunctionUsage {
            first: row.at,
            has_one_value: false,
            has_outputs: false,
            repeats_inputs: true,
            has_only_zeros: true,
        });
        evidence.has_one_value |= head.has_one_value && row.value != Edn::Nil;
        match row.ending {
            None => drop(inputs.insert(head.who, row.value)),
            Some(Ending::Ok) if row.value != Edn::Nil => {
                evidence.has_outputs = true;
                evidence.repeats_inputs &= inputs.get(&head.who) == Some(&row.value);
                evidence.has_only_zeros &= is_go_zero_value(&row.value);
            }
            Some(_) => {}
        }
    }
    all
}
