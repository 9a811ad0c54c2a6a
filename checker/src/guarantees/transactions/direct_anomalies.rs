//! Anomalies without a cycle, which one or a few transactions show.

use std::collections::BTreeMap;

use tribunal_history::text::plural;
use tribunal_history::time::{Label, moment};
use tribunal_history::{AnomalyClass, Operation, Text, Value, text};

use super::parse::{ObjectKind, Transactions};
use crate::consistency::Consistency;
use crate::explanations::explain::{describe_client, phrase_if_nonzero};

/// An anomaly without a cycle.
#[derive(Clone, Debug)]
pub(super) struct DirectAnomaly {
    /// The name of the anomaly.
    pub class: AnomalyClass,
    /// The weakest model that forbids it.
    pub weakest: Consistency,
    /// The key that it concerns.
    pub key: u32,
    /// The transactions that show it, as indexes into the operations.
    pub operations: Vec<u32>,
    /// A description for people.
    pub sentence: Text,
}

/// All such anomalies: the first few of each class, and their number.
pub(super) struct DirectAnomalies<'p> {
    parsed: &'p Transactions<'p>,
    /// The anomalies to report.
    pub found: Vec<DirectAnomaly>,
    /// The number of anomalies, by class and by the weakest model that forbids them.
    counts: BTreeMap<(AnomalyClass, Consistency), usize>,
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

    /// Returns the number of anomalies of each class that a model forbids.
    pub(super) fn forbidden_by(&self, model: Consistency) -> BTreeMap<AnomalyClass, usize> {
        let mut forbidden = BTreeMap::new();
        for ((class, _), count) in self.counts.iter().filter(|((_, weakest), _)| model.implies(*weakest)) {
            *forbidden.entry(*class).or_default() += count;
        }
        forbidden
    }

    /// Returns the number of all anomalies.
    pub(super) fn count(&self) -> usize {
        self.counts.values().sum()
    }

    /// Adds an anomaly.
    pub(super) fn add(&mut self, class: AnomalyClass, key: u32, operations: &[u32], sentence: impl FnOnce() -> Text) {
        let mut models = Consistency::OF_TRANSACTIONS.into_iter();
        let weakest = models.find(|model| model.forbids(class));
        self.add_with_weakest_model(
            (class, weakest.expect("some model forbids it")),
            key,
            operations,
            sentence,
        );
    }

    /// Adds a read that contradicts the order of a transaction's own steps: it misses an earlier write of the same
    /// transaction, or shows a later one. Read committed allows two reads to differ, but not this (Adya 1999).
    pub(super) fn add_own_write_anomaly(&mut self, key: u32, operations: &[u32], sentence: impl FnOnce() -> Text) {
        self.add_with_weakest_model(
            (AnomalyClass::Internal, Consistency::ReadCommitted),
            key,
            operations,
            sentence,
        );
    }

    /// Like [`Self::add_own_write_anomaly`], for a read by that same transaction. The sentence goes on as in [`Self::add_read_anomaly`].
    pub(super) fn add_internal_read_anomaly(&mut self, key: u32, reader: u32, rest: impl FnOnce() -> Text) {
        let parsed = self.parsed;
        self.add_own_write_anomaly(key, &[reader], || describe_read(parsed, reader, key, rest()));
    }

    fn add_with_weakest_model(
        &mut self,
        (class, weakest): (AnomalyClass, Consistency),
        key: u32,
        operations: &[u32],
        sentence: impl FnOnce() -> Text,
    ) {
        let count = self.counts.entry((class, weakest)).or_insert(0);
        *count += 1;
        if *count <= self.max {
            self.found.push(DirectAnomaly {
                class,
                weakest,
                key,
                operations: operations.to_vec(),
                sentence: sentence(),
            });
        }
    }

    /// Adds a wrong read by the last of `operations`. The sentence names it and the key, and goes on with `rest`.
    pub(super) fn add_read_anomaly(
        &mut self,
        class: AnomalyClass,
        key: u32,
        operations: &[u32],
        rest: impl FnOnce() -> Text,
    ) {
        let parsed = self.parsed;
        let reader = operations[operations.len() - 1];
        self.add(class, key, operations, || describe_read(parsed, reader, key, rest()));
    }

    /// Adds a lost update if several `operations` read the same `state` of a key and then changed it.
    pub(super) fn add_lost_update(&mut self, key: u32, operations: &[u32], state: impl FnOnce() -> Text) {
        let (parsed, &[one, other, ..]) = (self.parsed, operations) else {
            return;
        };
        self.add(AnomalyClass::LostUpdate, key, &[one, other], || {
            let both = text!(
                "{} and {} both",
                describe_capitalized(parsed, one),
                describe_transaction(parsed, other)
            );
            let name = parsed.keys[key as usize];
            let state = state();
            let did = match parsed.kind {
                ObjectKind::Lists => "appended",
                ObjectKind::Registers => "wrote",
            };
            let more = phrase_if_nonzero(operations.len() - 2, |n| {
                format!(" So did {n}.", n = plural(n, "other transaction"))
            });
            text!("{both} read {name} as {state} and then {did} to it, so neither saw the other's write.{more}")
        });
    }
}

fn describe_read(parsed: &Transactions<'_>, reader: u32, key: u32, rest: Text) -> Text {
    text!(
        "{} read {} {rest}.",
        describe_capitalized(parsed, reader),
        parsed.keys[key as usize]
    )
}

/// Describes a transaction for people.
pub(super) fn describe_transaction(parsed: &Transactions<'_>, operation: u32) -> Text {
    let operation = &parsed.operations[operation as usize];
    let client = describe_client(operation);
    match Label::of(operation.invoked_ns) {
        Some(Label::Transaction) => text!("{} by {client}", moment(operation.invoked_ns)),
        _ => text!("the {} by {client} {}", parsed.noun, describe_position(operation)),
    }
}

/// Says when a transaction began or, if the history has no times, where its file has it.
pub(super) fn describe_position(operation: &Operation) -> String {
    let moment = moment(operation.invoked_ns);
    match Label::of(operation.invoked_ns) {
        Some(Label::Transaction) => format!("in {moment}"),
        Some(Label::Line) => format!("on {moment}"),
        _ => format!("at {moment}"),
    }
}

/// Like [`describe_transaction`], for the beginning of a sentence.
pub(super) fn describe_capitalized(parsed: &Transactions<'_>, operation: u32) -> Text {
    describe_transaction(parsed, operation).capitalized()
}

/// Maximum number of list elements that are shown.
pub(super) const ELEMENTS_MAX: usize = 8;

/// Formats a value for people; of a long list, its end.
pub(super) fn format_value(value: &Value) -> Text {
    match value {
        Value::List(list) => text!("[{}]", format_elements(list)),
        other => text!("{other}"),
    }
}

/// Formats the elements of a list for people; of a long one, the last ones.
pub(super) fn format_elements(list: &[Value]) -> Text {
    let first = list.len().saturating_sub(ELEMENTS_MAX);
    let before = if first > 0 { "… " } else { "" };
    text!("{before}{}", Text::join(&list[first..], " "))
}
