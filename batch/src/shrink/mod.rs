//! Shrinks a failing simulated run: fewer faults, fewer operations,
//! less time, fewer losses and delays, the same failure.
//!
//! Every draw of a run has a labelled stream of its own, so leaving something out
//! changes little else, and a candidate is one more run of the simulator. A candidate
//! counts only if it fails in the same way, as `batch::recurrence` decides.
//!
//! When a message is left out, the next one on its link gets its delay, so a smaller run may miss the failure by
//! milliseconds, and most failures take luck. So the search draws small parts of the run at random (`random_subsets.rs`),
//! each under another seed, and continues with the first that fails. It draws from the smallest run so far and, since that
//! may lack what an even smaller one needs, from the original one in turn. At the end it leaves out every fault and
//! every operation once, under a few seeds each ([`smallest`]).
//!
//! Not attempted: fewer nodes, and faults at other times. The result is small, but not necessarily the smallest.
//!
//! Runs on real processes cannot be replayed, and are shrunk by [`processes`].

use std::collections::{BTreeMap, BTreeSet};
use std::sync::atomic::{AtomicBool, Ordering};

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tribunal_checker::minimise::smallest;
use tribunal_history::{Event, SimulatedPlan};
use tribunal_world_simulation::swarm::calm;

use self::issued::{IssuedOperation, issued_operations, operation_indexes_by_client};
use self::random_subsets::{draw_smaller_plan, vary_timing};
use crate::batch::recurrence::{first_finding, has_recurred};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::threads::{cores, find_first};
use tribunal_harness::verdict::FailureId;

mod issued;
pub mod processes;
mod random_subsets;
pub(crate) mod sequence;
#[cfg(test)]
mod tests;
mod tries;
mod walk;

/// Sizes at which a run is small enough to be read; a larger one is worth many runs.
const OPERATIONS_GOAL: usize = 10;
const FAULTS_GOAL: usize = 5;

/// Number of operations that a fault counts as.
const FAULT: usize = OPERATIONS_GOAL / FAULTS_GOAL;

/// Number of random parts of a run that are tried at a time, the smallest first.
const CUTS: usize = 32;

/// Number of times in a row that none of these fails before the search ends, for a run within the goals and for others.
const MISSES_MAX: [u32; 2] = [4, 40];

/// Number of seeds under which a run is tried without a single fault or operation, its own included.
const SEEDS: usize = 12;

/// Limit of the seeds that are tried, so that they are short enough to be read.
const SEEDS_END: u64 = 1_000_000_000;

/// Time that a run continues after the finding, in milliseconds: with other delays it may come a little later.
const AFTER_FINDING_MS: u64 = 500;

/// The result of a run, as far as shrinking needs it.
#[derive(Clone, Debug)]
pub struct TrialRun {
    /// The report and the results.
    pub test: RenderedTest,
    /// The history.
    pub events: Vec<Event>,
    /// The client of each process, by the process's number.
    pub clients: Vec<u32>,
}

/// The size of a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct RunSize {
    /// Number of faults.
    pub faults: usize,
    /// Number of clients that issue operations.
    pub clients: usize,
    /// Number of operations that were issued.
    pub operations: usize,
}

/// The result of shrinking.
#[derive(Clone, Debug)]
pub struct ShrinkResult {
    /// The smaller plan.
    pub plan: SimulatedPlan,
    /// The size of the original run.
    pub before: RunSize,
    /// The size of the smaller run.
    pub after: RunSize,
    /// Number of runs that it took.
    pub runs: u32,
}

/// Shrinks `plan`, of which `first` is a run with `failure`. `run` runs a plan, and may stop once it shows that failure;
/// it returns none when the time is over. It is called by several threads at a time, but the result does not depend on
/// which of them is first.
pub fn shrink(
    plan: &SimulatedPlan,
    first: &TrialRun,
    failure: &FailureId,
    run: impl Fn(&SimulatedPlan) -> Option<TrialRun> + Sync,
) -> ShrinkResult {
    let whole = FailingRun::new(plan.clone(), first.clone());
    let before = whole.size();
    let mut shrinker = Shrinker {
        run,
        failure: failure.clone(),
        rng: ChaCha8Rng::seed_from_u64(plan.seed),
        is_over: false,
        runs: 0,
        now: whole.clone(),
        whole,
    };
    shrinker.trim_after_failure();
    shrinker.whole = shrinker.now.clone();
    loop {
        let size = shrinker.now.size();
        shrinker.try_random_subsets();
        shrinker.remove_unneeded_steps();
        shrinker.trim_after_failure();
        if shrinker.is_over || shrinker.now.size() == size {
            break;
        }
    }
    shrinker.simplify_environment();
    let after = shrinker.now.size();
    let mut plan = shrinker.now.plan;
    // The kinds of faults that were not tried and the number of operations required concern the whole run.
    plan.schedule.not_tried.clear();
    plan.ok_min = 0;
    ShrinkResult {
        plan,
        before,
        after,
        runs: shrinker.runs,
    }
}

/// A run that fails in the same way as the original one.
#[derive(Clone)]
struct FailingRun {
    plan: SimulatedPlan,
    tried: TrialRun,
    issued: Vec<IssuedOperation>,
}

impl FailingRun {
    fn new(plan: SimulatedPlan, tried: TrialRun) -> Self {
        let issued = issued_operations(&plan, &tried);
        Self { plan, tried, issued }
    }

    fn size(&self) -> RunSize {
        let clients: BTreeSet<u32> = self.issued.iter().map(|operation| operation.client).collect();
        RunSize {
            faults: self.plan.schedule.steps.len(),
            clients: clients.len(),
            operations: self.issued.len(),
        }
    }

    /// Returns the time since the phase under faults began, in milliseconds.
    fn ms_since_fault_phase_start(&self, time_ns: u64) -> u64 {
        let began = self.tried.events.iter().find_map(|event| match event {
            Event::Phase(phase) => Some(phase.time_ns),
            _ => None,
        });
        time_ns.saturating_sub(began.unwrap_or(0)) / 1_000_000
    }
}

/// Returns the size of a run as one number.
fn size_score(faults: usize, operations: usize) -> usize {
    FAULT * faults + operations
}

struct Shrinker<R> {
    run: R,
    failure: FailureId,
    rng: ChaCha8Rng,
    is_over: bool,
    /// Number of runs so far.
    runs: u32,
    /// The original run, up to the finding.
    whole: FailingRun,
    /// The smallest run so far.
    now: FailingRun,
}

impl<R: Fn(&SimulatedPlan) -> Option<TrialRun> + Sync> Shrinker<R> {
    /// Continues with the first of these plans that fails in the same way, and returns whether there is one. There are
    /// as many runs at a time as cores, and no plan after a failing one is started, so the result does not depend on
    /// which run ends first.
    fn adopt_first_failing(&mut self, plans: &[SimulatedPlan]) -> bool {
        let is_over = AtomicBool::new(self.is_over);
        let found = find_first(plans, cores(), |plan| {
            if is_over.load(Ordering::Relaxed) {
                return None;
            }
            let tried = (self.run)(plan);
            is_over.fetch_or(tried.is_none(), Ordering::Relaxed);
            tried.filter(|tried| has_recurred(&self.failure, &tried.test, false))
        });
        let runs = found.as_ref().map_or(plans.len(), |(nth, _)| nth + 1);
        self.runs += u32::try_from(runs).unwrap_or(u32::MAX);
        self.is_over = is_over.into_inner();
        let Some((nth, tried)) = found else { return false };
        self.now = FailingRun::new(plans[nth].clone(), tried);
        true
    }

    /// Continues with this plan if it fails in the same way under one of a few seeds; none if the time is over.
    fn adopt_if_failing(&mut self, plan: SimulatedPlan) -> Option<bool> {
        let mut plans = vec![plan; SEEDS];
        plans[1..].iter_mut().for_each(|plan| vary_timing(plan, &mut self.rng));
        let is_taken = self.adopt_first_failing(&plans);
        (!self.is_over).then_some(is_taken)
    }

    /// Leaves out everything after the finding, or else after the last
    /// fault and operation, and ends the run soon after it.
    fn trim_after_failure(&mut self) {
        let FailingRun { plan, issued, tried } = &self.now;
        let issued_ms = |operation: &IssuedOperation| self.now.ms_since_fault_phase_start(operation.time_ns);
        let found = first_finding(&tried.test.report, &self.failure);
        let end_ms = found.map_or_else(
            || {
                let steps = plan.schedule.steps.iter().map(|step| step.at_ms + step.duration_ms);
                steps.chain(issued.iter().map(issued_ms)).max().unwrap_or(0)
            },
            |finding| self.now.ms_since_fault_phase_start(finding.time_ns),
        );
        let ending_after = |ms| SimulatedPlan {
            time_limit_ms: plan.time_limit_ms.min(end_ms + ms),
            ..plan.clone()
        };
        let mut short = ending_after(AFTER_FINDING_MS);
        short.schedule.steps.retain(|step| step.at_ms <= end_ms);
        short.kept = Some(operation_indexes_by_client(
            issued.iter().filter(|operation| issued_ms(operation) <= end_ms),
        ));
        // Some failures depend on operations that are pending when the time is over.
        let long = ending_after(AFTER_FINDING_MS * 8);
        self.adopt_first_failing(&[short, long]);
    }

    /// Continues with random parts of the run that fail, until there was none for long.
    fn try_random_subsets(&mut self) {
        let mut misses = 0;
        while !self.is_over {
            let RunSize { faults, operations, .. } = self.now.size();
            let is_small = faults <= FAULTS_GOAL && operations <= OPERATIONS_GOAL;
            if misses >= MISSES_MAX[usize::from(!is_small)] {
                return;
            }
            let from = if misses % 2 == 0 { &self.now } else { &self.whole };
            let finding = first_finding(&from.tried.test.report, &self.failure);
            let cost_of = |plan: &SimulatedPlan| {
                let operations = plan.kept.iter().flat_map(BTreeMap::values).map(Vec::len).sum();
                size_score(plan.schedule.steps.len(), operations)
            };
            let mut cuts: Vec<SimulatedPlan> = (0..CUTS)
                .map(|_| draw_smaller_plan(from, finding, &mut self.rng))
                .collect();
            cuts.retain(|cut| cost_of(cut) < size_score(faults, operations));
            cuts.sort_by_key(cost_of);
            if self.adopt_first_failing(&cuts) {
                self.trim_after_failure();
                misses = 0;
            } else {
                misses += 1;
            }
        }
    }

    /// Leaves out every fault and every operation without which the run still fails.
    fn remove_unneeded_steps(&mut self) {
        let steps = self.now.plan.schedule.steps.iter().map(|step| step.at_ms).collect();
        smallest(steps, |fewer: &[u64]| {
            let mut plan = self.now.plan.clone();
            plan.schedule.steps.retain(|step| fewer.contains(&step.at_ms));
            self.adopt_if_failing(plan)
        });
        smallest(self.now.issued.clone(), |fewer| {
            self.adopt_if_failing(SimulatedPlan {
                kept: Some(operation_indexes_by_client(fewer.iter())),
                ..self.now.plan.clone()
            })
        });
    }

    /// Calms every part of the environment that does not matter to the failure.
    fn simplify_environment(&mut self) {
        let rough = self.now.plan.clone();
        smallest(PARTS.to_vec(), |kept| {
            let mut plan = SimulatedPlan {
                weather: calm(),
                value_bytes: 0,
                ..self.now.plan.clone()
            };
            kept.iter().for_each(|copy| copy(&rough, &mut plan));
            let is_taken = self.adopt_first_failing(&[plan]);
            (!self.is_over).then_some(is_taken)
        });
    }
}

/// The parts of the environment, each as a function that copies it from one plan to another.
const PARTS: [fn(&SimulatedPlan, &mut SimulatedPlan); 9] = [
    |from, to| to.value_bytes = from.value_bytes,
    |from, to| {
        to.weather.snapshot_count = from.weather.snapshot_count;
        to.weather.entries_kept = from.weather.entries_kept;
    },
    |from, to| {
        to.weather.delay_min_us = from.weather.delay_min_us;
        to.weather.delay_max_us = from.weather.delay_max_us;
        to.weather.delay_tail_ppm = from.weather.delay_tail_ppm;
        to.weather.delay_tail_max_us = from.weather.delay_tail_max_us;
    },
    |from, to| to.weather.loss_ppm = from.weather.loss_ppm,
    |from, to| to.weather.duplication_ppm = from.weather.duplication_ppm,
    |from, to| to.weather.reordering_ppm = from.weather.reordering_ppm,
    |from, to| {
        to.weather.sync_min_us = from.weather.sync_min_us;
        to.weather.sync_max_us = from.weather.sync_max_us;
        to.weather.sync_tail_ppm = from.weather.sync_tail_ppm;
        to.weather.sync_tail_max_us = from.weather.sync_tail_max_us;
    },
    |from, to| {
        to.weather.points_enabled_ppm = from.weather.points_enabled_ppm;
        to.weather.points_act_ppm = from.weather.points_act_ppm;
        to.weather.points_seldom_ppm = from.weather.points_seldom_ppm;
    },
    |from, to| {
        to.weather.drift_max_ppm = from.weather.drift_max_ppm;
        to.weather.skew_max_ms = from.weather.skew_max_ms;
    },
];
