//! The evaluator, which turns what a test has observed into its properties.
//!
//! Commands observe, and do not choose what is checked. Each source of [`ObservedTest`] has a constructor that says, for
//! every kind of observation, what it has or why it has none. [`ObservedTest::evaluate`] then goes through the one list
//! in `rules`. It does no I/O, and does not know the source.

mod rules;
mod sources;

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::crash::NodeExit;
use tribunal_history::report::RunOutcome;
use tribunal_history::text::listed;
use tribunal_history::{Event, Finding, Outcome, PropertyClass, Report};

pub use self::sources::CrashTestTotals;
pub use self::sources::RecordedExecution;
pub(crate) use self::sources::StoredHistory;
use super::activity::ClientActivity;
use super::load::MachineLoad;
use super::observations::Observations;
use super::responses::Responses;
use super::run::LiveRun;
use crate::config::CheckResult;
use crate::config::extensions::NodeOutput;
use crate::config::spec::RunSpec;
use crate::verdict::Assessed;
use crate::verdict::outcome::decide;
use crate::verdict::sort_causes_first;
use crate::verdict::untested::{CoverageGap, allow_coverage_gaps};
use crate::verdict::{Assessment, BuiltInProperty, Excuse, caveat_property};

/// Everything that a test has observed, with what the system promises and what the user has asked for.
pub struct ObservedTest<'a> {
    spec: Observed<&'a RunSpec>,
    history: Observed<HistoryResults<'a>>,
    responses: Observed<&'a Responses>,
    output: Observed<&'a NodeOutput>,
    nodes: Observed<NodeStates<'a>>,
    recovery: Observed<RecoveryProbe<'a>>,
    live_run: Observed<&'a LiveRun<'a>>,
    /// The results of experiments that only this source makes, such as crash states. They add to the list.
    experiments: &'a [Assessed],
    /// The report of the run that has recorded a stored history.
    original: Option<&'a Report>,
    /// The gaps that a pass may have; `None` if no flag accepts any at this point.
    allowed_gaps: Option<&'a [CoverageGap]>,
}

type Observed<T> = Result<T, Unobserved>;

/// The reason why a test lacks one kind of observation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum Unobserved {
    /// Another evaluation of the same test has it.
    EvaluatedElsewhere,
    /// The history comes from another tool.
    NoSystem,
    NotStored,
    NoSchedule,
    NoUsableRecording,
}

impl Unobserved {
    /// Returns `None` if nothing is missing that a user could expect.
    fn describe(self) -> Option<&'static str> {
        match self {
            Self::EvaluatedElsewhere | Self::NoSystem => None,
            Self::NotStored => Some("only the run itself could observe them"),
            Self::NoSchedule => Some("they need the fault schedule of a run"),
            Self::NoUsableRecording => Some("this test has no usable recording"),
        }
    }
}

/// A history, and what its checks have found.
#[derive(Clone, Copy)]
struct HistoryResults<'a> {
    events: &'a [Event],
    specification: Option<&'a str>,
    /// Each of these needs a witness. The workload's own comes first.
    required: &'a [CheckResult],
    optional: &'a [CheckResult],
}

/// The exits and the data of nodes that were sent so many requests.
#[derive(Clone, Copy)]
struct NodeStates<'a> {
    seen: &'a Observations,
    exits: &'a [NodeExit],
    count: usize,
    requests: u64,
}

/// The circumstances of the requests that each node got after the faults.
#[derive(Clone, Copy)]
struct RecoveryProbe<'a> {
    events: &'a [Event],
    activity: &'a ClientActivity,
    load: &'a MachineLoad,
}

/// The properties of a test, and the violations among them from cause to symptom.
#[derive(Default)]
pub struct Evaluation {
    pub properties: Vec<Assessed>,
    pub findings: Vec<Finding>,
    /// The gap of the first property that needs a witness and has none.
    missing_witness: Option<Assessment>,
}

impl ObservedTest<'_> {
    /// Decides every property.
    pub fn evaluate(&self) -> Evaluation {
        let mut evaluation = Evaluation::default();
        let mut skipped = BTreeMap::<_, Vec<_>>::new();
        for (subject, rule) in rules::RULES {
            if let Err(reason) = rule(self, &mut evaluation) {
                skipped.entry(reason).or_default().push(*subject);
            }
        }

        self.withdraw_passes_of_failed_setup(&mut evaluation.properties);
        evaluation.properties.extend(skipped_property(&skipped));
        self.waive_missing_coverage(&mut evaluation.properties);
        sort_causes_first(&mut evaluation.findings);
        evaluation
    }

    /// The first requests may have succeeded on some nodes, but they are no witness if another node has failed them.
    fn withdraw_passes_of_failed_setup(&self, properties: &mut [Assessed]) {
        if self.live_run.is_ok_and(|live| !live.run.seen.started) {
            let claims = properties
                .iter_mut()
                .filter(|one| one.class() != PropertyClass::Harness);
            for claim in claims.filter(|one| one.verdict() == Outcome::Pass) {
                claim.amend(|_| Assessment::untested("the run ended before its workload"));
            }
        }
    }

    /// Keeps missing coverage from deciding the outcome if the user accepts it, or if it is only a symptom.
    fn waive_missing_coverage(&self, properties: &mut Vec<Assessed>) {
        if let Some(allowed) = self.allowed_gaps {
            allow_coverage_gaps(allowed, properties);
        }

        // A cluster that is too slow to recover also completes too little. That would outrank its cause.
        let is_undecided = |one: &Assessed| one.class() == PropertyClass::Liveness && one.verdict() == Outcome::Unknown;
        if properties.iter().any(is_undecided) {
            missing_coverage(properties).for_each(|gap| gap.excuse(Excuse::Undecided));
        }

        let live = self.live_run.ok();
        let seen = live.map(|live| live.run.seen);
        let verdict = decide(properties, seen.is_some_and(|seen| seen.interrupted));
        if verdict == RunOutcome::Pass {
            properties.extend(live.and_then(LiveRun::undetected_defect_property));
        }

        // A run that ended early is expected to lack coverage. If that lack decides the outcome, it must remain a
        // failure, or the run could pass.
        if verdict != RunOutcome::InsufficientCoverage {
            let is_cut_short = seen.is_some_and(|seen| seen.is_cut_short || !seen.started);
            for gap in missing_coverage(properties) {
                if is_cut_short || BuiltInProperty::WholeRun.matches(&*gap) {
                    gap.excuse(Excuse::EndedEarly);
                }
            }
        }
    }
}

fn missing_coverage(properties: &mut [Assessed]) -> impl Iterator<Item = &mut Assessed> {
    let all = properties.iter_mut();
    all.filter(|one| one.verdict() == Outcome::Fail && one.class() == PropertyClass::Coverage)
}

/// Returns the row that says what was not checked, and why.
fn skipped_property(skipped: &BTreeMap<Unobserved, Vec<&str>>) -> Option<Assessed> {
    let mut clauses = skipped.iter().filter_map(|(reason, subjects)| {
        let reason = reason.describe()?;
        Some(format!("{}: {reason}", listed(subjects.iter().unique())))
    });
    let detail = clauses.join("; ");
    (!detail.is_empty()).then(|| caveat_property("not-applicable", "Checks that do not apply", detail))
}
