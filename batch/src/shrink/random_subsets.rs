//! Random parts of a failing run, which may fail in the same way.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Fault, Finding, Moment, Outage, Seq, SimulatedPlan};
use tribunal_store::points;

use super::issued::{IssuedOperation, operation_indexes_by_client};
use super::{FailingRun, SEEDS_END};

/// Largest distance from a fault or the finding at which operations are kept for it, in milliseconds.
const AROUND_MS: u64 = 2_500;

/// Largest number of entries between snapshots that is tried: a failure that needs a snapshot needs as many operations.
const SNAPSHOT_COUNT_MAX: u64 = 30;

/// Probability of duplicated messages in half of the parts, if there are any, in parts per million.
const DUPLICATION_PPM: u32 = 300_000;

/// Largest number of passes of a point before a crash there.
const PASSES_MAX: u64 = 2;

/// Draws a part of a run, which is under another seed and may have more snapshots and duplicated messages.
pub(super) fn draw_smaller_plan(run: &FailingRun, finding: Option<&Finding>, rng: &mut ChaCha8Rng) -> SimulatedPlan {
    let mut plan = run.plan.clone();
    plan.schedule.steps = random_subset(&plan.schedule.steps, rng);
    let steps = plan.schedule.steps.iter();
    let mut moments: Vec<u64> = steps
        .flat_map(|step| [step.at_ms, step.at_ms + step.duration_ms])
        .collect();
    moments.extend(finding.map(|finding| run.ms_since_fault_phase_start(finding.time_ns)));
    // Small distances are tried as often as large ones.
    let around_ms = AROUND_MS >> rng.random_range(0..8);
    let is_near = |operation: &&IssuedOperation| {
        let issued_ms = run.ms_since_fault_phase_start(operation.time_ns);
        moments.iter().any(|moment| moment.abs_diff(issued_ms) <= around_ms)
    };
    let mut operations: Vec<IssuedOperation> = match rng.random_bool(0.5) {
        true => run.issued.iter().filter(is_near).cloned().collect(),
        false => random_subset(&run.issued, rng),
    };
    if rng.random_bool(0.5) {
        let shown = finding.iter().flat_map(|finding| &finding.operations);
        let shown: BTreeSet<Seq> = shown.map(|operation| operation.invoked).collect();
        let shown = run.issued.iter().filter(|operation| shown.contains(&operation.seq));
        operations.extend(shown.cloned());
    }
    plan.kept = Some(operation_indexes_by_client(operations.iter()));
    let environment = &mut plan.weather;
    if rng.random_bool(0.5) {
        environment.snapshot_count = (SNAPSHOT_COUNT_MAX >> rng.random_range(0..5)).min(environment.snapshot_count);
        environment.entries_kept = rng.random_range(0..=environment.snapshot_count);
    }
    if environment.duplication_ppm > 0 && rng.random_bool(0.5) {
        environment.duplication_ppm = environment.duplication_ppm.max(DUPLICATION_PPM);
    }
    vary_timing(&mut plan, rng);
    plan
}

/// Returns a random subset in the original order. Small subsets are as likely as large ones.
fn random_subset<T: Clone>(items: &[T], rng: &mut ChaCha8Rng) -> Vec<T> {
    let halvings = rng.random_range(0..=items.len().checked_ilog2().map_or(0, |log| log + 1));
    let mut chosen: Vec<usize> = (0..items.len()).collect();
    chosen = chosen.sample(rng, items.len() >> halvings).copied().collect();
    chosen.sort_unstable();
    chosen.into_iter().map(|index| items[index].clone()).collect()
}

/// Draws another seed, and other moments for crashes. The shorter a run, the fewer steps a node has taken before a
/// crash, and a crash while an entry is being written does not move away from that when something is left out.
pub(super) fn vary_timing(plan: &mut SimulatedPlan, rng: &mut ChaCha8Rng) {
    plan.seed = rng.random_range(0..SEEDS_END);
    for step in &mut plan.schedule.steps {
        if let Fault::Kill { select } | Fault::Crash { select, .. } = &step.fault
            && rng.random_bool(0.25)
        {
            step.fault = Fault::Crash {
                select: select.clone(),
                outage: Outage::Machine,
                moment: Moment::Point {
                    point: points::APPEND_BEFORE_SYNC.name.to_owned(),
                    passes: PASSES_MAX,
                },
            };
        }
        if let Fault::Crash { moment, .. } = &mut step.fault
            && let Moment::Polls { polls: count } | Moment::Point { passes: count, .. } = moment
        {
            *count = rng.random_range(0..=*count);
        }
    }
}
