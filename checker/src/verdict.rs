//! What every check takes and returns: options, the verdict, and the reasons why a history cannot be checked.

use std::time::Duration;

use itertools::Itertools;
use tribunal_history::operation::PairError;
use tribunal_history::text::{ToText, grouped, plural};
use tribunal_history::{Ending, Finding, Operation, Outcome, Seq, Text, text};

use crate::consistency::Consistency;
use crate::spec::ParseOperation;

/// Limits and options of a verdict.
#[derive(Clone, Debug)]
pub struct Options {
    /// Maximum number of search steps for all partitions together; a step is one attempt to linearize an operation.
    pub steps: u64,
    /// Time limit for the search and for shrinking what it finds; `None` for no limit. At least one counterexample is
    /// shrunk for a twentieth of it, however long the search took.
    pub time: Option<Duration>,
    /// Memory limit of the search, in bytes, roughly.
    pub memory_bytes: u64,
    /// Maximum number of steps for shrinking one counterexample.
    pub minimise_steps: u64,
    /// Maximum number of counterexamples that are shrunk and explained.
    pub findings_max: usize,
    /// True if the history has every change since the store was created, so that a revision that no operation can have
    /// made is a violation. Otherwise such a revision leaves the verdict open. Only `etcd-kv` uses it.
    pub owns_store: bool,
    /// The model to check by; `None` for the strongest that the specification knows.
    pub consistency: Option<Consistency>,
}

impl Options {
    /// Returns the same limits, for a check against this model.
    #[must_use]
    pub fn under(&self, model: Consistency) -> Self {
        Self {
            consistency: Some(model),
            ..self.clone()
        }
    }
}

impl Default for Options {
    /// One minute, 4 GiB, and more steps than fit into a minute.
    fn default() -> Self {
        Self {
            steps: 10_000_000_000,
            time: Some(Duration::from_secs(60)),
            memory_bytes: 4 << 30,
            minimise_steps: 20_000_000,
            findings_max: 8,
            owns_store: false,
            consistency: None,
        }
    }
}

/// The verdict on a history, with its evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct HistoryVerdict {
    /// The outcome for the property that [`HistoryVerdict::consistency`] names.
    pub outcome: Outcome,
    /// The model that the history was checked by.
    pub consistency: Consistency,
    /// The specification that the history was checked by.
    pub specification: String,
    /// The number of objects, each checked separately.
    pub partitions: usize,
    /// The number of recorded operations.
    pub operations: usize,
    /// The number of operations that succeeded and observed a value.
    pub reads: usize,
    /// The number of indeterminate operations.
    pub indeterminate: usize,
    /// The number of definite failures.
    pub failed: usize,
    /// The number of partitions whose linearization was replayed and found right.
    pub certificates_verified: usize,
    /// Search steps, including those for shrinking.
    pub steps: u64,
    /// The engines that decided.
    pub engine: String,
    /// A summary for people: the counts, or why the verdict is open and which limit to raise.
    pub detail: Text,
    /// The parts of the history that could not be checked. `detail` names them too.
    pub unchecked: Option<String>,
    /// The findings, in the order in which they became complete; those without a narrow name come last.
    pub findings: Vec<Finding>,
}

impl From<HistoryVerdict> for Vec<HistoryVerdict> {
    fn from(only: HistoryVerdict) -> Self {
        vec![only]
    }
}

impl HistoryVerdict {
    /// Returns the part of a passing history that could not be checked, if there is one.
    pub fn gap(&self) -> Option<&str> {
        self.unchecked.as_deref().filter(|_| self.outcome == Outcome::Pass)
    }

    /// Records a part of the history that could not be checked.
    #[doc(hidden)]
    pub fn add_gap(&mut self, gap: &str) {
        let note = format!("; not checked: {gap}");
        self.detail += &note;
        self.unchecked = Some(
            self.unchecked
                .take()
                .map_or_else(|| gap.to_owned(), |earlier| earlier + &note),
        );
    }

    /// Makes this the verdict on `model`, for which another one has stood in.
    pub(crate) fn for_model(mut self, model: Consistency) -> Self {
        self.consistency = model;
        for finding in &mut self.findings {
            model.name().clone_into(&mut finding.property);
        }
        self
    }

    /// Returns a verdict that passes and has only the counts of the operations.
    #[doc(hidden)]
    pub fn from_counts(specification: &str, consistency: Consistency, operations: &[Operation]) -> Self {
        let count = |ending| operations.iter().filter(|operation| operation.ending == ending).count();
        Self {
            outcome: Outcome::Pass,
            consistency,
            specification: specification.to_owned(),
            partitions: 1,
            operations: operations.len(),
            reads: 0,
            indeterminate: count(Ending::Info),
            failed: count(Ending::Fail),
            certificates_verified: 0,
            steps: operations.len() as u64,
            engine: String::new(),
            detail: Text::default(),
            unchecked: None,
            findings: Vec::new(),
        }
    }

    /// Describes the numbers of operations and keys.
    pub(crate) fn describe_counts(&self) -> Text {
        let keys = format_key_count(self.partitions);
        text!(
            "{} on {keys} ({} observed a value, {} indeterminate, {} failed)",
            plural(self.operations, "operation"),
            grouped(self.reads),
            grouped(self.indeterminate),
            grouped(self.failed)
        )
    }

    /// Sets the outcome, and puts its reason before the detail.
    pub(crate) fn set_outcome(&mut self, outcome: Outcome, why: &(impl ToText + ?Sized)) {
        self.outcome = outcome;
        self.detail = why.to_text() + "; " + &self.detail;
    }

    /// Records that two parts of the checker disagree.
    pub(crate) fn record_internal_disagreement(&mut self, error: &str) {
        self.outcome = Outcome::Error;
        self.detail = text!("internal error in the checker, please report it: {error}");
    }

    /// Concludes from the findings of an engine that checked `reads` results. The detail is the sentence of the first
    /// finding, or `passed` if there is none.
    pub(crate) fn conclude_from_findings(
        self,
        engine: &str,
        reads: usize,
        findings: Vec<Finding>,
        passed: String,
    ) -> Self {
        let (outcome, detail) = match findings.first() {
            Some(first) => (Outcome::Fail, first.sentence.clone()),
            None if reads == 0 => (Outcome::Vacuous, passed.into()),
            None => (Outcome::Pass, passed.into()),
        };
        Self {
            outcome,
            reads,
            engine: engine.to_owned(),
            detail,
            findings,
            ..self
        }
    }

    /// Keeps the first findings. The earliest violation is always among them, since it may have caused the others.
    pub(crate) fn limit_findings(&mut self, count: usize) {
        let earliest = (0..self.findings.len()).min_by_key(|index| self.findings[*index].time_ns);
        if let Some(earliest) = earliest.filter(|earliest| (1..=*earliest).contains(&count)) {
            self.findings.swap(count - 1, earliest);
        }
        self.findings.truncate(count);
    }
}

/// Reasons why a history cannot be checked.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
#[non_exhaustive]
pub enum CheckError {
    /// No specification has this name.
    #[error("{}", tribunal_history::names::UnknownName::new("specification", .name, .known.split(", ")).listed_as("specifications"))]
    NoSuchSpecification {
        /// The name.
        name: String,
        /// The names that exist.
        known: String,
    },
    /// The specification cannot be checked by this model.
    #[error("{specification} cannot be checked against {consistency}; it supports: {known}")]
    NoSuchConsistency {
        /// The specification.
        specification: String,
        /// The model.
        consistency: String,
        /// The models that it can be checked by.
        known: String,
    },
    /// The events contradict each other.
    #[error(transparent)]
    Pair(#[from] PairError),
    /// The specification cannot read an operation.
    #[error(transparent)]
    Parse(#[from] ParseOperation),
}

impl CheckError {
    /// Returns the event that is at fault, if there is one.
    pub fn event(&self) -> Option<Seq> {
        match self {
            Self::Pair(error) => Some(error.event()),
            Self::Parse(error) => Some(error.seq),
            Self::NoSuchSpecification { .. } | Self::NoSuchConsistency { .. } => None,
        }
    }
}

/// Returns an error if the requested model is not one of `known`.
pub(crate) fn ensure_supported_model(
    known: &[Consistency],
    specification: &str,
    options: &Options,
) -> Result<(), CheckError> {
    match options.consistency.filter(|model| !known.contains(model)) {
        None => Ok(()),
        Some(other) => Err(CheckError::NoSuchConsistency {
            specification: specification.to_owned(),
            consistency: other.to_string(),
            known: known.iter().map(|model| model.name()).join(", "),
        }),
    }
}

/// The reason why a history of objects proves nothing.
pub(crate) const NOTHING_OBSERVED: &str = "no operation observed a value, so there was nothing to check";

/// Returns "1 key" or "N keys".
pub(crate) fn format_key_count(count: usize) -> String {
    plural(count, "key")
}
