//! Anomalies without a cycle, which one or a few transactions show.

use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Value};

use super::parse::{Kind, Transactions};
use crate::explain::{client, if_any, seconds};

/// An anomaly without a cycle.
#[derive(Clone, Debug)]
pub(super) struct DirectAnomaly {
    /// The name of the anomaly.
    pub class: AnomalyClass,
    /// The key that it concerns.
    pub key: u32,
    /// The transactions that show it, as indexes into the operations.
    pub operations: Vec<u32>,
    /// A description for people.
    pub sentence: String,
}

/// All such anomalies: the first few of each class, and their number.
pub(super) struct DirectAnomalies<'p> {
    parsed: &'p Transactions<'p>,
    /// The anomalies to report.
    pub found: Vec<DirectAnomaly>,
    /// The number of anomalies of each class.
    pub counts: BTreeMap<AnomalyClass, usize>,
    max: usize,
}

impl<'p> DirectAnomalies<'p> {
    /// Creates a collection that reports at most `max` anomalies of each class.
    pub(super) fn new(parsed: &'p Transactions<'p>, max: usize) -> Self {
        Self {
            parsed,
            found: Vec::new(),
            counts: BTreeMap::new(),
            max,
        }
    }

    /// Adds an anomaly.
    pub(super) fn add(&mut self, class: AnomalyClass, key: u32, operations: &[u32], sentence: impl FnOnce() -> String) {
        let count = self.counts.entry(class).or_insert(0);
        *count += 1;
        if *count <= self.max {
            self.found.push(DirectAnomaly {
                class,
                key,
                operations: operations.to_vec(),
                sentence: sentence(),
            });
        }
    }

    /// Adds a wrong read by the last of `operations`. The sentence names it and the key, and goes on with `rest`.
    pub(super) fn read(&mut self, class: AnomalyClass, key: u32, operations: &[u32], rest: impl FnOnce() -> String) {
        let (parsed, reader) = (self.parsed, operations[operations.len() - 1]);
        let name = parsed.keys[key as usize];
        let sentence = || format!("{} read {name} {}.", describe_first(parsed, reader), rest());
        self.add(class, key, operations, sentence);
    }

    /// Adds a lost update if several `operations` read the same `state` of a key and then changed it.
    pub(super) fn updates(&mut self, key: u32, operations: &[u32], state: impl FnOnce() -> String) {
        let (parsed, &[one, other, ..]) = (self.parsed, operations) else {
            return;
        };
        self.add(AnomalyClass::LostUpdate, key, &[one, other], || {
            let both = format!("{} and {} both", describe_first(parsed, one), describe(parsed, other));
            let (name, state) = (parsed.keys[key as usize], state());
            let did = match parsed.kind {
                Kind::Lists => "appended",
                Kind::Registers => "wrote",
            };
            let more = if_any(operations.len() - 2, |n| {
                format!(" So did {n}.", n = plural(n, "other transaction"))
            });
            format!("{both} read {name} as {state} and then {did} to it, so neither saw the other's write.{more}")
        });
    }
}

/// Describes a transaction for people.
pub(super) fn describe(parsed: &Transactions<'_>, operation: u32) -> String {
    let operation = &parsed.operations[operation as usize];
    let at = seconds(operation.invoked_ns);
    format!("the transaction by {} at {at}", client(operation))
}

/// Like [`describe`], for the beginning of a sentence.
pub(super) fn describe_first(parsed: &Transactions<'_>, operation: u32) -> String {
    describe(parsed, operation).replacen('t', "T", 1)
}

/// Maximum number of list elements that are shown.
pub(super) const ELEMENTS_MAX: usize = 8;

/// Formats a value for people; of a long list, its end.
pub(super) fn shown(value: &Value) -> String {
    match value {
        Value::Null => "nil".to_owned(),
        Value::List(list) => shown_list(list),
        other => other.to_string(),
    }
}

/// Formats a list for people; of a long one, its end.
pub(super) fn shown_list(list: &[Value]) -> String {
    let first = list.len().saturating_sub(ELEMENTS_MAX);
    let before = if first > 0 { "… " } else { "" };
    format!("[{before}{}]", list[first..].iter().join(" "))
}
