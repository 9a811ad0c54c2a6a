//! The released way to assemble a report from rendered properties.

use tribunal_history::report::{FaultSummary, FunctionCounts, LeaderSpan, RunOutcome, RunSummary};
use tribunal_history::{Event, FaultKind, Finding, Property, Report};

use super::outcome::outcome;
use super::verdict::headline;
use crate::verdict::outcome::ExitPolicy;

/// A report that has no verdict yet.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct ReportDraft {
    /// What was run.
    pub run: RunSummary,
    /// The properties that were checked.
    pub properties: Vec<Property>,
    /// The violations that were found.
    pub findings: Vec<Finding>,
    /// The counts of operations by function.
    pub operations: Vec<FunctionCounts>,
    /// The faults that were injected.
    pub faults: Vec<FaultSummary>,
    /// The leaders over time.
    pub leaders: Vec<LeaderSpan>,
    /// Requested kinds of faults that had no turn.
    pub not_tried: Vec<FaultKind>,
    /// The commands that repeat the run.
    pub commands: Vec<String>,
    /// True if the run was interrupted.
    pub interrupted: bool,
}

impl ReportDraft {
    /// Starts a report, with the faults and leaders in `events` until `end_ns`.
    pub fn new(run: RunSummary, events: &[Event], end_ns: u64) -> Self {
        Self {
            run,
            properties: Vec::new(),
            findings: Vec::new(),
            operations: Vec::new(),
            faults: tribunal_reports::fault_summaries(events, end_ns),
            leaders: tribunal_reports::leader_spans(events, end_ns),
            not_tried: Vec::new(),
            commands: Vec::new(),
            interrupted: false,
        }
    }

    /// Returns the worst outcome of the properties.
    pub fn outcome(&self) -> RunOutcome {
        outcome(&self.properties, self.interrupted)
    }

    /// Returns the usual headline: what failed, or `passed` if nothing did.
    pub fn headline(&self, passed: impl FnOnce() -> String) -> String {
        headline(self.outcome(), &self.properties, &self.findings, passed)
    }

    /// Adds the verdict.
    pub fn finish(self, policy: &ExitPolicy, headline: String) -> Report {
        Report {
            verdict: policy.verdict(self.outcome(), headline),
            run: self.run,
            properties: self.properties,
            findings: self.findings,
            operations: self.operations,
            faults: self.faults,
            leaders: self.leaders,
            not_tried: self.not_tried,
            commands: self.commands,
            files: Vec::new(),
        }
    }
}
