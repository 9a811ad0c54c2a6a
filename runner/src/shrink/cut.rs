//! Random parts of a failing run, which may fail in the same way.

use std::collections::BTreeSet;

use rand::RngExt as _;
use rand::seq::IndexedRandom as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::{Fault, Finding, Moment, Outage, Seq, SimulatedPlan};
use tribunal_store::points;

use super::issued::{Issued, kept};
use super::{Failing, SEEDS_END};

/// Largest distance from a fault or the finding at which operations are kept for it, in milliseconds.
const AROUND_MS: u64 = 2_500;

/// Largest number of entries between snapshots that is tried: a failure that needs a snapshot needs as many operations.
const SNAPSHOT_COUNT_MAX: u64 = 30;

/// Probability of duplicated messages in half of the parts, if there are any, in parts per million.
const DUPLICATION_PPM: u32 = 300_000;

/// Largest number of passes of a point before a crash there.
const PASSES_MAX: u64 = 2;

/// Draws a part of a run, which is under another seed and may have more snapshots and duplicated messages.
pub(super) fn cut(run: &Failing, finding: Option<&Finding>, dice: &mut ChaCha8Rng) -> SimulatedPlan {
    let mut plan = run.plan.clone();
    plan.schedule.steps = some(&plan.schedule.steps, dice);
    let steps = plan.schedule.steps.iter();
    let mut moments: Vec<u64> = steps
        .flat_map(|step| [step.at_ms, step.at_ms + step.duration_ms])
        .collect();
    moments.extend(finding.map(|finding| run.since_ms(finding.time_ns)));
    // Small distances are tried as often as large ones.
    let around_ms = AROUND_MS >> dice.random_range(0..8);
    let is_near = |operation: &&Issued| {
        let issued_ms = run.since_ms(operation.time_ns);
        moments.iter().any(|moment| moment.abs_diff(issued_ms) <= around_ms)
    };
    let mut operations: Vec<Issued> = match dice.random_bool(0.5) {
        true => run.issued.iter().filter(is_near).cloned().collect(),
        false => some(&run.issued, dice),
    };
    if dice.random_bool(0.5) {
        let shown = finding.iter().flat_map(|finding| &finding.operations);
        let shown: BTreeSet<Seq> = shown.map(|operation| operation.invoked).collect();
        let shown = run.issued.iter().filter(|operation| shown.contains(&operation.seq));
        operations.extend(shown.cloned());
    }
    plan.kept = Some(kept(operations.iter()));
    let environment = &mut plan.weather;
    if dice.random_bool(0.5) {
        environment.snapshot_count = (SNAPSHOT_COUNT_MAX >> dice.random_range(0..5)).min(environment.snapshot_count);
        environment.entries_kept = dice.random_range(0..=environment.snapshot_count);
    }
    if environment.duplication_ppm > 0 && dice.random_bool(0.5) {
        environment.duplication_ppm = environment.duplication_ppm.max(DUPLICATION_PPM);
    }
    vary(&mut plan, dice);
    plan
}

/// Returns some of these items in their order: none, all, or any number between, small ones as often as large ones.
fn some<T: Clone>(items: &[T], dice: &mut ChaCha8Rng) -> Vec<T> {
    let halvings = dice.random_range(0..=items.len().checked_ilog2().map_or(0, |log| log + 1));
    let mut chosen: Vec<usize> = (0..items.len()).collect();
    chosen = chosen.sample(dice, items.len() >> halvings).copied().collect();
    chosen.sort_unstable();
    chosen.into_iter().map(|index| items[index].clone()).collect()
}

/// Draws another seed, and other moments for crashes. The shorter a run, the fewer steps a node has taken before a
/// crash, and a crash while an entry is being written does not move away from that when something is left out.
pub(super) fn vary(plan: &mut SimulatedPlan, dice: &mut ChaCha8Rng) {
    plan.seed = dice.random_range(0..SEEDS_END);
    for step in &mut plan.schedule.steps {
        if let Fault::Kill { select } | Fault::Crash { select, .. } = &step.fault
            && dice.random_bool(0.25)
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
            *count = dice.random_range(0..=*count);
        }
    }
}
