//! Passes the seeds of a sweep to the sum of its batch, and counts what only simulations have.

use std::collections::BTreeMap;
use std::path::Path;

use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{CampaignSummary, FailingSeed, FaultKind, SweepSummary};

use super::{SeedResult, Sweep};
use crate::batch::record::RunRecord;
use crate::batch::summary::Tally;
use tribunal_harness::verdict::{Assessed, Assessment, BuiltInProperty};

const UNCONFIRMED: &str = "a separate process produced a different result";

pub(super) struct SweepTotals<'a> {
    sweep: &'a Sweep,
    tally: Tally,
    /// Its outcome and exit code are not known before the end.
    pub statistics: SweepSummary,
    last_seed: u64,
    /// The seeds that a second process did not repeat exactly.
    unconfirmed: Vec<u64>,
}

impl<'a> SweepTotals<'a> {
    pub(super) fn new(sweep: &'a Sweep) -> Self {
        let mut tally = Tally::of_repetitions("sweep", sweep.flags.clone());
        tally.allowed.clone_from(&sweep.allowed);

        let statistics = SweepSummary {
            outcome: RunOutcome::Inconclusive,
            exit_code: 0,
            seeds: 0,
            lasted_ns: 0,
            ok: 0,
            failing: Vec::new(),
            undecided: Vec::new(),
            faults: BTreeMap::new(),
            counters: BTreeMap::new(),
        };
        Self {
            sweep,
            tally,
            statistics,
            last_seed: *sweep.seeds.start(),
            unconfirmed: Vec::new(),
        }
    }

    /// Counts a seed that was run to its end.
    pub(super) fn count(&mut self, result: &SeedResult) {
        let statistics = &mut self.statistics;
        statistics.seeds += 1;
        statistics.lasted_ns = statistics.lasted_ns.saturating_add(result.lasted_ns);
        statistics.ok += result.run.ok;
        for (kind, [tried, effective]) in &result.faults {
            let sums = statistics.faults.entry(*kind).or_default();
            sums[0] += tried;
            sums[1] += effective;
        }
        for (name, count) in &result.counters {
            *statistics.counters.entry(name.clone()).or_default() += count;
        }
    }

    /// Adds the result of a seed, with a description if it did not pass.
    pub(super) fn add(&mut self, mut run: RunRecord, failing: Option<FailingSeed>) {
        // The sweep's own directory is as deep in the runs directory as those of its seeds.
        let dir = failing.as_ref().and_then(|failing| failing.dir.as_ref());
        let inside = dir.and_then(|dir| Path::new(dir).strip_prefix(&self.sweep.runs_dir).ok());
        run.dir = inside.map(|dir| format!("../../{}", dir.display()));
        self.tally.add(&run);
        self.last_seed = self.last_seed.max(run.seed);

        let Some(failing) = failing else { return };
        let is_unconfirmed = failing.confirmed == Some(false);
        self.unconfirmed.extend(is_unconfirmed.then_some(run.seed));
        if run.outcome != RunOutcome::Violation {
            return self.statistics.undecided.push(failing);
        }

        self.statistics.undecided.extend(is_unconfirmed.then(|| FailingSeed {
            headline: UNCONFIRMED.to_owned(),
            ..failing.clone()
        }));
        self.statistics.failing.push(failing);
    }

    pub(super) fn finish(mut self, is_interrupted: bool) -> (SweepSummary, CampaignSummary) {
        let mut statistics = self.statistics;
        if let Some(gap) = ineffective_faults(&statistics.faults) {
            self.tally.require(gap);
        }
        let problems = self
            .unconfirmed
            .iter()
            .min()
            .map(|seed| format!("seed {seed}: {UNCONFIRMED}"));
        let mut summary = self
            .tally
            .summarize(&self.sweep.policy, problems.into_iter().collect(), is_interrupted);

        // The jobs end in any order.
        statistics.failing.sort_by_key(|failing| failing.seed);
        statistics.undecided.sort_by_key(|undecided| undecided.seed);
        for failure in &mut summary.failures {
            failure.examples.sort_by_key(|example| example.seed);
        }

        statistics.outcome = summary.outcome;
        statistics.exit_code = summary.exit_code;
        summary.faults = statistics.faults.clone();
        summary.counters = statistics.counters.clone();
        let seeds = format!("--seeds={}..{}", self.sweep.seeds.start(), self.last_seed);
        summary.cases[0].flags.insert(0, seeds);
        (statistics, summary)
    }
}

/// Returns the gap if some kind of fault was tried and never took effect, although it always can.
fn ineffective_faults(faults: &BTreeMap<FaultKind, [u64; 2]>) -> Option<Assessed> {
    let dead = faults
        .iter()
        .filter(|(kind, [tried, effective])| *tried > 0 && *effective == 0 && tribunal_nemesis::is_certain(**kind));
    let names = dead.map(|(kind, _)| kind.name()).join(", ");

    (!names.is_empty()).then(|| {
        let gap = Assessment::untested(format!("these faults never took effect: {names}"));
        BuiltInProperty::FaultsEffective.property(gap.with_remedy("raise --time-limit or --seeds").fail_if_untested())
    })
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;
    use crate::batch::stored::read_run;
    use crate::batch::summary::tests::run;
    use tribunal_harness::verdict::untested::CoverageGap;

    fn add_seed(totals: &mut SweepTotals<'_>, seed: u64, failures: &[&str], confirmed: bool) {
        let mut record = read_run(&run(seed, failures, Outcome::Pass));
        let failing = FailingSeed {
            seed,
            headline: format!("headline {}", "x".repeat(seed as usize)),
            dir: Some(format!("runs/simulate/{seed}")),
            confirmed: Some(confirmed),
        };
        record.outcome = match failures {
            [] => RunOutcome::Inconclusive,
            _ => RunOutcome::Violation,
        };
        totals.add(record, Some(failing));
    }

    #[test]
    fn seeds_are_grouped_by_failure_id_and_link_to_their_runs() {
        let sweep = Sweep::new(1..=9);
        let mut totals = SweepTotals::new(&sweep);
        for (seed, id) in [(3, "a/all"), (2, "b/all"), (1, "a/all")] {
            add_seed(&mut totals, seed, &[id], true);
        }

        let (statistics, summary) = totals.finish(false);
        assert_eq!((statistics.exit_code, statistics.failing.len()), (1, 3));
        let listed = summary.failures.iter().map(|failure| {
            let mut dirs = failure.examples.iter().filter_map(|run| run.dir.as_ref());
            format!("{} {}", failure.id, dirs.join(" "))
        });
        assert_eq!(
            listed.collect_vec(),
            ["a/all ../../simulate/1 ../../simulate/3", "b/all ../../simulate/2"]
        );
    }

    #[test]
    fn result_not_reproduced_by_second_process_fails_sweep() {
        let sweep = Sweep::new(1..=1);
        for (failures, expected) in [(&["a/all"][..], RunOutcome::Violation), (&[], RunOutcome::HarnessError)] {
            let mut totals = SweepTotals::new(&sweep);
            add_seed(&mut totals, 1, failures, false);

            let (statistics, _) = totals.finish(false);
            assert_eq!((statistics.outcome, statistics.undecided.len()), (expected, 1));
        }
    }

    #[test]
    fn fault_that_took_effect_in_no_seed_is_a_gap() {
        for (effective, allowed, expected) in [(1, None, 0), (0, None, 3), (0, Some(CoverageGap::FaultsEffective), 0)] {
            let mut sweep = Sweep::new(1..=1);
            sweep.allowed.extend(allowed);
            let mut totals = SweepTotals::new(&sweep);
            totals.add(read_run(&run(1, &[], Outcome::Pass)), None);
            totals.statistics.faults.insert(FaultKind::Pause, [2, effective]);

            let (_, summary) = totals.finish(false);
            assert_eq!(summary.exit_code, expected, "{}", summary.headline);
            assert!(expected == 0 || summary.headline.contains("never took effect: pause; raise"));
        }
    }
}
