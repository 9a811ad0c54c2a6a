//! Released types that cannot gain fields or variants, and the functions that use them. They call [`Scope`].

use std::io;
use std::str::FromStr;

use tribunal_history::named_enum;

use crate::defect::ModelDefect;
use crate::invariant::Invariant;
use crate::scope::Scope;
use crate::search::{Progress, Search};
use crate::settings::{Layer, OutOfRange, Settings};
use crate::trace::{TraceEvent, TraceStep, Violation, without_delays};
use crate::walk::WalkOutcome;

/// Result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SearchResult {
    /// Progress at the end.
    pub progress: Progress,
    /// True if every state within the bounds was visited.
    pub is_complete: bool,
    /// The shortest trace to each violation that was found, the shortest first.
    pub violations: Vec<Counterexample>,
    /// Events that should be reachable, with true for those that happened.
    pub happened: Vec<(&'static str, bool)>,
}

/// Result of random traces.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct WalkResult {
    /// Number of traces.
    pub ways: u64,
    /// Number of steps in all traces.
    pub steps: u64,
    /// The first violation, without steps that it does not need.
    pub violation: Option<Counterexample>,
}

/// A trace to the violation of an invariant.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Counterexample {
    /// The violated invariant.
    pub invariant: Invariant,
    /// The steps from the founding of the cluster to the violation.
    pub steps: Vec<TraceStep>,
}

impl Violation {
    /// Converts the violation to the released type, which cannot hold a delayed message.
    pub fn to_counterexample(&self) -> Option<Counterexample> {
        Some(Counterexample {
            invariant: self.invariant,
            steps: without_delays(&self.trace)?,
        })
    }
}

/// Calls [`Scope::explore`].
///
/// # Errors
/// If the bounds exceed the capacity of the model.
pub fn explore(
    settings: &Settings,
    search: Search,
    should_continue: impl FnMut(Progress) -> bool + Send,
) -> Result<SearchResult, OutOfRange> {
    let outcome = Scope::from(settings.clone()).explore(search, should_continue)?;
    Ok(SearchResult {
        progress: outcome.progress,
        is_complete: outcome.is_complete,
        violations: outcome
            .violations
            .iter()
            .filter_map(Violation::to_counterexample)
            .collect(),
        happened: outcome.happened,
    })
}

/// Calls [`Scope::walk`].
///
/// # Errors
/// If the bounds exceed the capacity of the model.
pub fn walk(
    settings: &Settings,
    seed: u64,
    length: u64,
    mut should_continue: impl FnMut(&WalkResult) -> bool,
) -> Result<WalkResult, OutOfRange> {
    let convert = |outcome: &WalkOutcome| WalkResult {
        ways: outcome.traces,
        steps: outcome.steps,
        violation: outcome.violation.as_ref().and_then(Violation::to_counterexample),
    };
    let outcome = Scope::from(settings.clone()).walk(seed, length, |outcome| should_continue(&convert(outcome)))?;
    Ok(convert(&outcome))
}

/// Calls [`Scope::page`].
pub fn page(settings: &Settings, port: u16, trace: &[TraceStep]) -> String {
    let trace: Vec<TraceEvent> = trace.iter().map(TraceEvent::from).collect();
    Scope::from(settings.clone()).page(port, &trace)
}

/// Calls [`Scope::browse`].
pub fn browse(settings: &Settings, port: u16) -> io::Error {
    Scope::from(settings.clone()).browse(port)
}

named_enum! {
    /// The released subset of [`ModelDefect`].
    #[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
    pub enum Defect: ModelDefect {
        /// A restarted node remembers its term, but not its vote.
        VoteNotPersisted = "vote-not-persisted" => ModelDefect::VoteNotSynced,
        /// A leader commits an entry of an earlier term once a majority has it (Raft paper, figure 8).
        OlderTermByCount = "older-term-by-count" => ModelDefect::OlderTermByCount,
        /// A leader answers reads without checking that it still leads.
        ReadWithoutQuorum = "read-without-quorum" => ModelDefect::ReadWithoutQuorum,
        /// Entries are reported as durable before they are.
        AckBeforeSync = "ack-before-sync" => ModelDefect::AckBeforeSync,
        /// A leader changes the members before an entry of its own term is committed (Ongaro, "bug in single-server
        /// membership changes", raft-dev 2015).
        ChangeBeforeCommit = "change-before-commit" => ModelDefect::ChangeBeforeCommit,
        /// A leader counts its own copy twice.
        ProgressMiscounted = "progress-miscounted" => ModelDefect::ProgressMiscounted,
        /// A late snapshot replaces a log that continues after it.
        SnapshotOverNewerLog = "snapshot-over-newer-log" => ModelDefect::StaleSnapshotInstalled,
    }
}

impl Defect {
    /// Returns a description in one sentence.
    pub fn summary(self) -> &'static str {
        self.details().summary()
    }

    /// Returns the invariant that the defect finally violates, for which a search looks. Others are violated on the
    /// way.
    pub fn harm(self) -> Invariant {
        self.details().harm()
    }

    /// Returns the smallest bounds in which the defect causes that violation.
    pub fn settings(self) -> Settings {
        let (layer, nodes, terms, entries) = match self {
            Self::VoteNotPersisted => (Layer::Basic, 3, 1, 1),
            Self::OlderTermByCount => (Layer::Core, 3, 4, 2),
            Self::ReadWithoutQuorum => (Layer::Reads, 3, 2, 2),
            Self::AckBeforeSync | Self::ProgressMiscounted => (Layer::Core, 3, 2, 2),
            Self::ChangeBeforeCommit => (Layer::Members, 4, 3, 3),
            Self::SnapshotOverNewerLog => (Layer::Snapshots, 3, 2, 2),
        };
        Settings {
            nodes,
            founders: nodes,
            terms,
            entries,
            defect: Some(self),
            ..layer.settings()
        }
    }
}

impl FromStr for Defect {
    type Err = String;

    fn from_str(text: &str) -> Result<Self, String> {
        let names = Self::ALL.map(Self::name);
        let found = Self::ALL.into_iter().find(|defect| defect.name() == text);
        found.ok_or_else(|| tribunal_history::names::UnknownName::new("defect", text, names).to_string())
    }
}

impl From<Defect> for ModelDefect {
    fn from(defect: Defect) -> Self {
        defect.details()
    }
}

impl ModelDefect {
    /// Returns the same defect as a variant of the released enum, if that has it.
    pub(crate) fn released(self) -> Option<Defect> {
        Defect::ALL.into_iter().find(|defect| defect.details() == self)
    }
}
