//! Decides when a failure counts as fixed: once the runs without it would very probably have shown it.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::campaign::RecordedRate;
use tribunal_history::campaign::{CampaignSummary, CaseSummary, SeenFailure};
use tribunal_history::{Outcome, PropertyClass};

use super::record::RunRecord;
use super::summary::system_of;
use tribunal_harness::verdict::{Assessed, FailureId};

/// The accepted probability that all of those runs have missed a failure that is still there.
const MISS_PROBABILITY: f64 = 0.01;

/// Bounds the work for a failure with very many runs. Leaving out factors only delays its fix.
const FACTORS_MAX: u64 = 100_000;

/// The runs of a case that could have shown a failure.
#[derive(Clone, Debug, Default)]
pub(super) struct Chances {
    /// For each property, the number of whole runs that checked it.
    checked: BTreeMap<String, u64>,
}

impl Chances {
    pub(crate) fn add(&mut self, run: &RunRecord) {
        if run.has_verdict() && !run.course.is_cut_short {
            let checked = run
                .properties
                .iter()
                .filter(|one| matches!(one.verdict(), Outcome::Pass | Outcome::Fail));
            for id in BTreeSet::from_iter(checked.map(Assessed::id)) {
                *self.checked.entry(id.to_owned()).or_default() += 1;
            }
        }
    }

    /// Returns the number for a failure. A case proves no fix if it has lost its faults, or has a gap such as a missing disk.
    pub(crate) fn of(&self, failure: &SeenFailure, case: &CaseSummary) -> u64 {
        let (_, faults) = FailureId::with_faults(&failure.id);
        let had_faults = !["", "all"].contains(&faults) && !faults.starts_with("none");
        let lacks_faults = had_faults && case.flags.iter().any(|flag| flag == "--nemesis=none");
        let mut coverage = case
            .properties
            .iter()
            .filter(|one| one.class == PropertyClass::Coverage);
        match lacks_faults || case.failing == 0 && coverage.any(|one| one.verdict == Outcome::Fail) {
            true => 0,
            false => self.checked.get(&failure.property).copied().unwrap_or(0),
        }
    }
}

/// Adds the runs of a campaign that has `started` then, of which `failing` had the failure.
pub(super) fn add_campaign(rate: &mut RecordedRate, failing: u64, runs: u64, started: &str) {
    if failing > 0 {
        // The runs in between lower the rate, so a rare failure that was wrongly called fixed needs more the next time.
        rate.runs = rate.runs.saturating_add(rate.clean).saturating_add(runs.max(failing));
        rate.failing = rate.failing.saturating_add(failing);
        rate.clean = 0;
        rate.fixed = None;
    } else if rate.fixed.is_none() {
        rate.clean = rate.clean.saturating_add(runs);
        rate.fixed = (miss_probability(rate) < MISS_PROBABILITY).then(|| started.to_owned());
    }
}

/// Returns the probability of the clean runs if nothing was fixed. A few runs say little about the true rate, so this
/// averages over all rates, weighted by how well each explains them (a beta-binomial distribution with a uniform prior).
fn miss_probability(rate: &RecordedRate) -> f64 {
    let factors = (0..=rate.failing.min(rate.runs).min(FACTORS_MAX)).map(|index| {
        let before = (rate.runs - index) as f64 + 1.0;
        before / (before + rate.clean as f64)
    });
    factors.product()
}

/// Estimates the rate in a baseline that has recorded none. A failure that it did not see is taken for a rare one.
pub(super) fn estimate(failure: &SeenFailure, baseline: &CampaignSummary) -> RecordedRate {
    let cases = baseline.cases.iter().filter(|case| match failure.runs {
        0 => system_of(&case.flags) == failure.system,
        _ => failure.examples.iter().any(|example| example.case == case.name),
    });

    let mut rate = RecordedRate::default();
    rate.failing = failure.runs.max(1);
    rate.runs = cases
        .clone()
        .map(|case| case.runs)
        .fold(0, u64::saturating_add)
        .max(rate.failing);
    rate.cases = cases.map(|case| case.name.clone()).collect();
    rate
}

/// Returns the current names of some cases of a baseline. One that was renamed or split continues as the new cases of
/// `system` that run the same kind of test.
pub(super) fn current_cases(
    names: &BTreeSet<String>,
    system: &str,
    baseline: &[CaseSummary],
    cases: &[CaseSummary],
) -> BTreeSet<String> {
    let is_in = |cases: &[CaseSummary], name: &str| cases.iter().any(|case| case.name == name);
    let kind = |case: &CaseSummary| {
        let is_kind = |flag: &&String| {
            ["--world=", "--workload=", "--command=", "--crash-test"]
                .iter()
                .any(|name| flag.starts_with(name))
        };
        BTreeSet::from_iter(case.flags.iter().filter(is_kind).cloned())
    };

    let removed = baseline
        .iter()
        .filter(|case| names.contains(&case.name) && !is_in(cases, &case.name));
    let kinds = BTreeSet::from_iter(removed.map(kind));
    let successors = cases
        .iter()
        .filter(|case| system_of(&case.flags) == system && kinds.contains(&kind(case)) && !is_in(baseline, &case.name));
    names.iter().chain(successors.map(|case| &case.name)).cloned().collect()
}

#[cfg(test)]
mod tests {
    use rand::rngs::StdRng;
    use rand::{RngExt as _, SeedableRng as _};

    use super::*;

    #[test]
    fn rarer_failure_needs_more_clean_runs() {
        let needed = |(failing, runs)| {
            let mut rate = RecordedRate::default();
            add_campaign(&mut rate, failing, runs, "");
            (0..1_000).for_each(|_| add_campaign(&mut rate, 0, 1, ""));
            rate.clean
        };
        assert_eq!(
            [(10, 10), (3, 3), (1, 1), (5, 50), (1, 50)].map(needed),
            [3, 5, 13, 56, 455]
        );
    }

    #[test]
    fn bug_in_one_run_of_fifty_is_rarely_called_regressed() {
        const NIGHTS: u32 = 100;
        const PROJECTS: u32 = 100;

        let mut rng = StdRng::seed_from_u64(1);
        for runs in [1, 3, 10, 50] {
            let mut regressions = 0;
            for _ in 0..PROJECTS {
                let mut rate = RecordedRate::default();
                for _ in 0..NIGHTS {
                    let failing = (0..runs).filter(|_| rng.random_ratio(1, 50)).count() as u64;
                    regressions += u32::from(failing > 0 && rate.fixed.is_some());
                    if failing + rate.failing > 0 {
                        add_campaign(&mut rate, failing, runs, "");
                    }
                }
            }
            println!("{runs} runs a night: {regressions} of {} nights", NIGHTS * PROJECTS);
            assert!(regressions * 100 < NIGHTS * PROJECTS);
        }
    }
}
