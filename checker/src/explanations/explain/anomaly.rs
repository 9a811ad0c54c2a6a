//! Anomalies that a few operations show without a search, and their findings.

use itertools::Itertools;
use tribunal_history::finding::{Evidence, WatchViolation};
use tribunal_history::{AnomalyClass, Blocked, DrawnOperation, Event, Finding, Minimised, Operation, Seq, Text};

use super::fault_context;

/// A violation, before its operations are drawn.
#[derive(Clone, Debug)]
pub(crate) struct Anomaly {
    pub class: AnomalyClass,
    pub key: Option<String>,
    pub sentence: Text,
    /// Indexes of the operations that show it, sorted.
    pub shown: Vec<usize>,
    /// The index of the operation that is at fault, with the reason.
    pub blamed: Option<(usize, Text)>,
    /// The place at which a watch of that operation went wrong.
    pub watch: Option<WatchViolation>,
    is_proved: bool,
}

impl Anomaly {
    /// Returns a key that orders anomalies by the moment at which they were complete.
    pub(crate) fn end(&self, operations: &[Operation]) -> Option<Seq> {
        let shown = self.shown.iter().map(|index| &operations[*index]);
        shown.map(|one| one.completed.unwrap_or(one.invoked)).max()
    }

    /// Creates an anomaly that the operations with these indexes show.
    pub(crate) fn new(class: AnomalyClass, shown: impl IntoIterator<Item = usize>, sentence: impl Into<Text>) -> Self {
        Self {
            class,
            key: None,
            sentence: sentence.into(),
            watch: None,
            shown: shown.into_iter().sorted().dedup().collect(),
            blamed: None,
            is_proved: false,
        }
    }

    /// Sets the key that it concerns.
    pub(crate) fn with_key(self, key: Option<impl ToString>) -> Self {
        let key = key.map(|key| key.to_string());
        Self { key, ..self }
    }

    /// Marks the operation with this index as the one that is at fault.
    pub(crate) fn with_culprit(self, operation: usize, why: impl Into<Text>) -> Self {
        let blamed = Some((operation, why.into()));
        Self { blamed, ..self }
    }

    /// Marks a watch of the stream with this index as the one that is at fault.
    pub(crate) fn with_watch(self, stream: usize, violation: WatchViolation) -> Self {
        let blamed = self.with_culprit(stream, violation.clause());
        let watch = Some(violation);
        Self { watch, ..blamed }
    }

    /// Sets whether its operations were confirmed to be illegal in isolation.
    pub(crate) fn with_confirmation(self, is_proved: bool) -> Self {
        Self { is_proved, ..self }
    }

    /// Returns the finding, with the faults and leaders of its time. Its operations were chosen from `from` in all.
    pub(crate) fn into_finding(
        self,
        property: &str,
        events: &[Event],
        from: usize,
        draw: impl Fn(usize) -> DrawnOperation,
    ) -> Finding {
        let blocked = self.blamed.and_then(|(index, why)| {
            let operation = self.shown.binary_search(&index).ok()?;
            Some(Blocked { operation, why })
        });
        let drawn = self.shown.into_iter().map(draw).collect_vec();
        let begins = drawn.iter().map(|operation| operation.invoked_ns);
        let (begun_ns, last_ns) = begins.minmax().into_option().unwrap_or_default();
        let ends = drawn.iter().filter_map(|operation| operation.completed_ns);
        Finding {
            key: self.key,
            evidence: match blocked.as_ref().zip(self.watch) {
                Some((blocked, violation)) => Evidence::Watch(blocked.operation, violation),
                None => Evidence::Order,
            },
            context: fault_context::context(events, begun_ns, begun_ns, last_ns),
            minimised: Minimised {
                from,
                to: drawn.len(),
                proved_again: self.is_proved,
            },
            time_ns: ends.max().unwrap_or(last_ns),
            operations: drawn,
            blocked: blocked.into_iter().collect(),
            ..Finding::new(property, self.class, self.sentence)
        }
    }
}
