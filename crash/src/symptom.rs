//! The ways in which a store fails a crash test.

use std::fmt;
use std::time::Duration;

use tribunal_history::crash::NodeExit;
use tribunal_history::{Finding, NodeId};
use tribunal_reports::outage::Inspection;

use tribunal_harness::checks::replica_dumps::NodeDumps;
use tribunal_harness::output::describe_finding;
use tribunal_harness::verdict::Cause;

/// A way to fail. Its name is part of the IDs of failures, and so stays when its words change.
#[derive(Clone, Copy, Debug)]
pub(super) struct SymptomKind {
    name: &'static str,
    words: &'static str,
}

impl SymptomKind {
    pub(crate) const fn new(name: &'static str, words: &'static str) -> Self {
        Self { name, words }
    }
}

impl PartialEq for SymptomKind {
    fn eq(&self, other: &Self) -> bool {
        self.name == other.name
    }
}

impl fmt::Display for SymptomKind {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.write_str(self.words)
    }
}

pub(super) const EXITS: SymptomKind = SymptomKind::new("the-node-exits", "the node exits");
pub(super) const DIVERGES: SymptomKind = SymptomKind::new("the-replicas-diverge", "the replicas diverge");
pub(super) const FLOODS_DISK: SymptomKind = SymptomKind::new("the-node-floods-its-disk", "the node floods its disk");
pub(super) const BREAKS_PROTOCOL: SymptomKind = SymptomKind::new(
    "the-client-does-not-follow-the-protocol",
    "the client does not follow the protocol",
);
pub(super) const WRITES_FAIL: SymptomKind = SymptomKind::new("writes-fail", "writes fail");
pub(super) const READS_FAIL: SymptomKind = SymptomKind::new("reads-fail", "reads fail");
pub(super) const READS_NEVER_END: SymptomKind = SymptomKind::new("reads-never-end", "reads never end");
pub(super) const CHECK_FAILS: SymptomKind = SymptomKind::new("a-check-fails", "a check fails");
pub(super) const STOPS_SERVING: SymptomKind = SymptomKind::new("a-node-stops-serving", "a node stops serving");
pub(super) const REPORTS_PROBLEM: SymptomKind =
    SymptomKind::new("the-node-reports-a-problem", "the node reports a problem");
pub(super) const DOES_NOT_START: SymptomKind = SymptomKind::new("the-node-does-not-start", "the node does not start");
pub(super) const INTEGRITY_FAILS: SymptomKind =
    SymptomKind::new("the-integrity-check-fails", "the integrity check fails");
pub(super) const REVISION_GOES_BACK: SymptomKind = SymptomKind::new("the-revision-goes-back", "the revision goes back");
pub(super) const LAGS: SymptomKind = SymptomKind::new("a-replica-does-not-catch-up", "a replica does not catch up");
pub(super) const SETUP_FAILS: SymptomKind = SymptomKind::new("the-workload-setup-fails", "the workload's setup fails");
pub(super) const FLOODS_OUTPUT: SymptomKind =
    SymptomKind::new("the-node-floods-its-output", "the node floods its output");

/// The way in which a run of the nodes failed.
#[derive(Clone, Debug)]
pub(super) struct Symptom {
    pub kind: SymptomKind,
    pub detail: String,
    /// The node that has shown it, if it is a single one.
    pub node: Option<NodeId>,
    /// What the store's or a check's own message names, if there is one.
    pub cause: Option<Box<Cause>>,
    /// The exit, if a node has exited.
    pub exit: Option<Box<NodeExit>>,
    /// True if the nodes have only failed to serve. Nothing else can be excused by the absence of their peers.
    pub is_outage: bool,
    /// True if the nodes may only have been slow.
    pub is_timeout: bool,
    /// The overload of the machine that can explain such a timeout.
    pub starvation: Option<Box<str>>,
    /// The finding of a check of the history.
    pub finding: Option<Box<Finding>>,
    /// The contents of replicas that differ.
    pub dumps: Option<Box<NodeDumps>>,
    /// What the nodes were doing at the end of a timeout, and the text of all their stacks.
    pub inspection: Option<Box<(Inspection, String)>>,
}

impl Symptom {
    pub(crate) fn new(kind: SymptomKind, detail: &str) -> Self {
        Self {
            kind,
            detail: detail.to_owned(),
            node: None,
            cause: None,
            exit: None,
            is_outage: false,
            is_timeout: false,
            starvation: None,
            finding: None,
            dumps: None,
            inspection: None,
        }
    }

    /// Creates a symptom whose message names its cause, so that different messages make different findings.
    pub(crate) fn with_message(kind: SymptomKind, detail: &str, message: Option<&str>) -> Self {
        Self {
            cause: message.map(|message| Box::new(Cause::of_error(Some(message)))),
            ..Self::new(kind, detail)
        }
    }

    pub(crate) fn from_exit(exit: NodeExit, detail: &str) -> Self {
        Self {
            cause: Some(Box::new(Cause::of_exit(&exit))),
            exit: Some(Box::new(exit)),
            ..Self::new(EXITS, detail)
        }
    }

    pub(crate) fn timeout(kind: SymptomKind, patience: Duration, last_error: &str) -> Self {
        let detail = format!("waited {:.0} s; {last_error}", patience.as_secs_f64());
        Self {
            is_outage: true,
            is_timeout: true,
            ..Self::new(kind, &detail)
        }
    }

    pub(crate) fn at(self, node: NodeId) -> Self {
        Self {
            node: Some(node),
            ..self
        }
    }

    pub(crate) fn into_outage(self) -> Self {
        Self {
            is_outage: true,
            ..self
        }
    }

    pub(crate) fn from_finding(finding: Finding) -> Self {
        let mut symptom = Self::new(
            SymptomKind::new(finding.class.name(), finding.class.title()),
            &describe_finding(&finding),
        );
        symptom.finding = Some(Box::new(finding));
        symptom
    }

    pub(crate) fn finding_kind(&self) -> FindingKind {
        match (&self.finding, self.exited_node().zip(self.cause.as_deref().cloned())) {
            (Some(finding), _) => FindingKind::History(finding.property.clone()),
            (None, Some((node, cause))) => FindingKind::Exit(node, cause),
            (None, None) if self.kind == DIVERGES => FindingKind::Divergence,
            (None, None) => FindingKind::Other(self.full_cause()),
        }
    }

    /// Returns what sets it apart from the other failures of a crash test.
    pub(crate) fn full_cause(&self) -> Cause {
        self.cause
            .as_deref()
            .into_iter()
            .fold(Cause::named(self.kind.name), Cause::and)
    }

    pub(crate) fn exited_node(&self) -> Option<NodeId> {
        self.exit.as_ref().map(|exit| exit.process().0)
    }

    pub(crate) fn is_same_symptom(&self, other: &Self) -> bool {
        self.kind == other.kind && self.cause == other.cause
    }

    /// Returns the reason why this symptom proves nothing, if the nodes could not run.
    pub(crate) fn inconclusive_reason(&self) -> Option<String> {
        Some(format!("{}, but {}", self.kind, self.starvation.as_ref()?))
    }

    /// Returns a clause that starts in lower case.
    pub(crate) fn describe(&self) -> String {
        format!("{} ({})", self.kind, self.detail)
    }
}

/// The way in which a finding of a crash test shows, in the terms of a live run where it has them.
#[derive(Clone, Debug)]
pub(super) enum FindingKind {
    /// The check with this ID has rejected the history.
    History(String),
    /// This node has exited.
    Exit(NodeId, Cause),
    Divergence,
    /// Anything else.
    Other(Cause),
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn symptom_comparison_ignores_numbers() {
        let exit = |message| Symptom::with_message(EXITS, "", Some(message));
        let first = exit("n1: exit code 1: cannot open /runs/a/1.snap at index 17");
        assert!(first.is_same_symptom(&exit("n3: exit code 1: cannot open /runs/b/f.snap at index 2a")));
        assert!(!first.is_same_symptom(&exit("n1: exit code 1: bad checksum at index 17")));
    }
}
