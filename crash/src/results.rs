//! What the workers of a crash test have found and covered so far.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribunal_history::{Event, NodeId, Outcome};

use super::execution_record::{StepRecord, TourLog};
use super::finding::CrashFinding;
use super::history::build_history;
use super::plan::CrashPlan;
use super::recording::{CrashKind, Recording, valid_crash_positions};
use tribunal_harness::checks::evaluate::CrashTestTotals;
use tribunal_harness::execution::tour::NoEffectReason;
use tribunal_harness::verdict::{Assessed, BuiltInProperty};

/// The history of the last state whose check gave no verdict.
pub(super) const UNDECIDED_FILE: &str = "undecided.jsonl";

#[derive(Default)]
pub(super) struct SearchResults {
    pub tried: BTreeMap<CrashKind, u64>,
    /// The kinds of crash for which some state or recording was still waiting.
    pub waiting: BTreeSet<CrashKind>,
    /// Recovered states that had an acknowledged write, and whose reads were checked.
    pub witnesses: u64,
    /// The numbers of recordings of the workload that were used completely, and only in part.
    pub whole_recordings: u64,
    pub truncated_recordings: u64,
    /// Whether each workload has reached its end without a failure.
    pub workloads: AttemptCounts,
    /// The largest number of client operations in a recording, and the largest padded value.
    pub operations_max: usize,
    pub value_bytes_max: u32,
    /// The time for which the test went on after its time limit.
    pub overtime: Duration,
    /// The longest time that a worker has needed to record a workload.
    pub longest_recording: Duration,
    /// States that recovered only with more time or a new client.
    pub retried: Occurrences,
    /// States whose check gave no verdict.
    pub undecided: Occurrences,
    /// The last history whose check gave no verdict.
    pub undecided_history: Vec<Event>,
    pub failed: u64,
    /// The coverage of the workload's recordings, by the kind of the operation before the crash.
    pub coverage: BTreeMap<String, FileOperationCoverage>,
    /// The coverage of the tours, by the name of the step.
    pub tour: BTreeMap<String, StepCoverage>,
    /// Whether the store acknowledged writes while the tour kept nodes away.
    pub writes_without_some: AttemptCounts,
    /// Whether each bare quorum has served after a crash.
    pub quorums: BTreeMap<BTreeSet<NodeId>, AttemptCounts>,
    pub findings: Vec<CrashFinding>,
    /// The headlines of findings that have not been displayed yet.
    pub news: Vec<String>,
    /// The history of the first recording.
    pub history: Vec<Event>,
    /// For each check beside the workload's own, its row as long as no history has exercised it.
    pub unexercised_checks: BTreeMap<String, Option<Assessed>>,
    /// For the `status` and the `holds` of the system file, the best coverage that a tour has had so far.
    pub declared_checks: BTreeMap<BuiltInProperty, Option<Assessed>>,
    pub totals: CrashTestTotals,
    /// The reason why Tribunal cannot build or judge this system's crash states, with the remedy.
    pub obstacle: Option<String>,
    /// The calls that the disk rejects, and without which the store has kept working.
    pub dispensable_calls: BTreeSet<String>,
}

/// How often something happened, with the description of the last time.
#[derive(Default)]
pub(super) struct Occurrences {
    pub count: u64,
    pub last: String,
}

impl Occurrences {
    pub(crate) fn add(&mut self, description: &str) {
        self.count += 1;
        description.clone_into(&mut self.last);
    }
}

/// The results of waits for something that a correct store need not do.
#[derive(Clone, Copy, Default)]
pub(super) struct AttemptCounts {
    pub succeeded: u64,
    pub failed: u64,
}

impl AttemptCounts {
    pub(crate) fn add(&mut self, has_succeeded: bool) {
        self.succeeded += u64::from(has_succeeded);
        self.failed += u64::from(!has_succeeded);
    }

    /// Returns true if further waits would only waste time.
    pub(crate) fn never_succeeds(self) -> bool {
        self.succeeded == 0 && self.failed >= 3
    }
}

#[derive(Default)]
pub(super) struct FileOperationCoverage {
    /// True if a worker's first recording has it. A pass must have tried all of those.
    pub is_required: bool,
    pub points: u64,
    pub points_tried: u64,
    /// An estimate, since it is often too large to count.
    pub states: f64,
    pub states_tried: u64,
}

impl SearchResults {
    /// Notes whether one history has exercised a check.
    pub(crate) fn add_check_result(&mut self, property: &Assessed) {
        let row = self
            .unexercised_checks
            .entry(property.id().to_owned())
            .or_insert_with(|| Some(property.clone()));
        row.take_if(|_| property.verdict() != Outcome::Vacuous);
    }

    /// Notes the coverage of a declared check in one tour. One that has covered every node is enough.
    pub(crate) fn add_declared_check(&mut self, check: BuiltInProperty, coverage: Option<Assessed>) {
        if let Some(best) = self.declared_checks.get_mut(&check) {
            *best = best
                .take()
                .filter(|best| coverage.is_none() || best.gap().is_none())
                .or(coverage);
        }
    }

    /// Counts the crash points of a recording of the workload.
    pub(crate) fn add_recording(&mut self, recording: &Recording, plan: &CrashPlan, is_required: bool) {
        let fair = valid_crash_positions(recording, plan);
        recording.for_each_position(|position, node, model| {
            let coverage = self
                .coverage
                .entry(recording.operation_kind_before(node, position))
                .or_default();
            let choices = if plan.fails_power {
                model.unsynced().choices(plan.level)
            } else {
                0
            };
            coverage.is_required |= is_required && fair.as_ref().is_none_or(|fair| fair.contains(&position));
            coverage.points += 1;
            coverage.states += 2_f64.powi(choices.min(200) as i32);
        });

        match recording.is_truncated {
            true => self.truncated_recordings += 1,
            false => self.whole_recordings += 1,
        }
        let end_ns = recording.time_ns(recording.operations.len());
        self.operations_max = self
            .operations_max
            .max(recording.steps.partition_point(|step| step.invoked_ns <= end_ns));
        if self.history.is_empty() {
            self.history = build_history(&recording.steps, &[]);
        }
        self.add_tour(recording, end_ns);
    }

    fn add_tour(&mut self, recording: &Recording, end_ns: u64) {
        for visit in recording.tour.visits.iter().filter(|visit| visit.began_ns < end_ns) {
            let Some(mut effect) = visit.effect.clone() else {
                continue;
            };
            if effect.is_ok() && visit.step.is_long_lag() && !has_special_catch_up(recording, &recording.tour, visit) {
                let remedy = "no file operation suggests a snapshot transfer; if the store has snapshots, list an option that \
                              makes them frequent in `search.vary`";
                effect = Err(NoEffectReason(remedy.to_owned()));
            }

            let coverage = self.tour.entry(visit.step.name()).or_default();
            coverage.ended += 1;
            match effect {
                Ok(()) => coverage.effective += 1,
                Err(miss) => coverage.miss = Some(miss),
            }
        }
    }
}

/// Returns true if the late node has created a kind of file that it did not need when it first started, and that was not just
/// the next part of its log. The only sign of a snapshot that all stores share is such a file.
fn has_special_catch_up(recording: &Recording, tour: &TourLog, visit: &StepRecord) -> bool {
    let is_during = |time_ns| {
        tour.step_at(time_ns)
            .is_some_and(|other| other.began_ns == visit.began_ns)
    };
    let Some((returned_ns, _)) = tour.actions.iter().rfind(|(time_ns, _)| is_during(*time_ns)) else {
        return false;
    };

    let creations = recording
        .operations
        .iter()
        .filter(|(_, operation)| ["create", "rename"].contains(&operation.verb()));
    let at_first = creations.clone().take_while(|(_, operation)| {
        tour.visits
            .get(1)
            .is_some_and(|second| operation.time_ns() < second.began_ns)
    });
    let usual: BTreeSet<String> = at_first.map(|(_, operation)| operation.kind()).collect();
    creations
        .filter(|(node, operation)| {
            Some(*node) == visit.node && operation.time_ns() > *returned_ns && is_during(operation.time_ns())
        })
        .any(|(_, operation)| !usual.contains(&operation.kind()))
}

/// What all tours of a test have achieved with one step.
#[derive(Default)]
pub(super) struct StepCoverage {
    pub ended: u64,
    pub effective: u64,
    pub miss: Option<NoEffectReason>,
    pub states_tried: u64,
}
