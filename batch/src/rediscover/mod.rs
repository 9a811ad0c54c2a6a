//! Reproduces published bugs with general workloads, and checks that their fixes work.
//!
//! The bugs are data: a campaign file in which each table of runs names a release with the bug and one without it. The
//! first must show a violation of the kind that the bug causes. The second must show nothing, except other bugs of the
//! file that were fixed later. No code here knows how a bug comes about.

pub(crate) mod file;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::path::PathBuf;
use std::time::Duration;

use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, CampaignSummary};

pub use self::file::Case;
use crate::batch::record::RunRecord;
use crate::batch::summary::Tally;
use crate::batch::{StopRule, in_turn};
use tribunal_harness::backend::Test;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::program::program;
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_runner::run::TestRunner;

/// The distance between the seeds of consecutive runs, so that searches with neighboring seeds share no run.
const SEED_STEP: u64 = 1_000;

/// The settings of a search for a bug.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Search {
    /// Time limit to find the bug.
    pub budget: Duration,
    /// Time for which the fixed release must not show the bug.
    pub silence: Duration,
    /// Seed of the faults and requests.
    pub seed: u64,
    /// Directory for run directories.
    pub runs_dir: PathBuf,
    /// The gaps in their coverage that the runs may have.
    coverage: CoverageFlags,
}

impl Search {
    /// Sets the gaps in their coverage that the runs may have.
    pub fn allow(&mut self, coverage: CoverageFlags) {
        self.coverage = coverage;
    }
}

impl Default for Search {
    fn default() -> Self {
        Self {
            budget: Duration::from_secs(180),
            silence: Duration::from_secs(60),
            seed: 1,
            runs_dir: "runs".into(),
            coverage: CoverageFlags::default(),
        }
    }
}

/// The result of a search for a bug.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Rediscovery {
    /// The time after which the affected release showed the bug, if it did.
    pub found_after: Option<Duration>,
    /// The issues of later bugs that the fixed release showed, or the headline of its run if it showed anything else.
    pub later_bugs: Result<BTreeSet<u32>, String>,
}

impl Search {
    /// Looks for the bug in its affected release and in its fixed one, as far as the case has them. `all` are the bugs
    /// that the fixed release may still have. Returns `None` if it was interrupted.
    ///
    /// # Errors
    /// Returns an error if a release is not available, or a test cannot be run.
    pub fn check(&self, case: &Case, all: &[Case], runner: &mut dyn TestRunner) -> anyhow::Result<Option<Rediscovery>> {
        let mut found_after = None;
        if let Some(system) = &case.affected {
            let summary =
                self.test_release_until_decided(case, system, self.budget, true, runner, |test, before| {
                    found_after = time_to_bug(case, test).map(|time| before + time);
                    found_after.is_some()
                })?;
            if summary.is_none() {
                return Ok(None);
            }
        }

        let mut later = Ok(BTreeSet::new());
        if let Some(system) = &case.fixed {
            // Without --fail-fast: a later bug must not end the run before this one could show.
            let summary = self.test_release_until_decided(case, system, self.silence, false, runner, |test, _| {
                let verdict = &test.report.verdict;
                match (
                    bugs_fixed_later(case, all, verdict.outcome, &anomalies(test)),
                    &mut later,
                ) {
                    // Another run may close the gap.
                    _ if verdict.outcome == RunOutcome::InsufficientCoverage => {}
                    (Some(more), Ok(later)) => later.extend(more),
                    _ => later = Err(verdict.headline.clone()),
                }
                later.is_err()
            })?;
            let Some(summary) = summary else { return Ok(None) };
            if later.is_ok() && summary.outcome == RunOutcome::InsufficientCoverage {
                later = Err(summary.headline);
            }
        }
        Ok(Some(Rediscovery {
            found_after,
            later_bugs: later,
        }))
    }

    /// Tests a release until `budget` is used up or `is_decided` returns true for a run and the time before it: in
    /// one run, or in several if the case limits their length. Returns their sum, or `None` if it was interrupted.
    fn test_release_until_decided(
        &self,
        case: &Case,
        system: &str,
        budget: Duration,
        fail_fast: bool,
        runner: &mut dyn TestRunner,
        mut is_decided: impl FnMut(&RenderedTest, Duration) -> bool,
    ) -> anyhow::Result<Option<CampaignSummary>> {
        let limit = case.time_limit.map_or(budget, |limit| limit.min(budget));

        // A case sets its keys and its rate to provoke the bug, and not as limits.
        let flags = RunConfig::parse_overriding(case.flag_arguments().map(Into::into))?;
        let limits = flags.limits.clone();
        let mut config = RunConfig {
            system: Some(system.to_owned()),
            time_limit: Some(Duration::from_secs(limit.as_secs().max(1))),
            name: format!("rediscover-{}", case.issue),
            runs_dir: self.runs_dir.clone(),
            no_sensitivity: true,
            fail_fast,
            ..flags.with_limits(limits)
        };
        config.allow_untested.extend(&self.coverage.allow_untested);

        // A crash may be another bug than the one that is looked for.
        let selection = CallerOptions {
            outlasts_crashes: true,
            ..CallerOptions::default()
        };
        let mut tally = Tally::of_repetitions(&case.name, Vec::new());
        let mut used = Duration::ZERO;
        let is_over = Cell::new(false);
        let seeds = std::iter::successors(Some(self.seed), |seed| Some(seed.wrapping_add(SEED_STEP)));
        let totals = in_turn(seeds.take_while(|_| !is_over.get()), StopRule::Never, |seed, _| {
            let test = Test::new(&config.with_seed(*seed), &Registry::default(), &selection)?;

            // Only the affected release stops at a failure, and it is tested first.
            if *seed == self.seed && (fail_fast || case.affected.is_none()) {
                for setting in config.ignored_by(&test) {
                    runner.status(&format!("warning: {}: {setting}", case.name));
                }
            }

            runner.status(&format!(
                "{} on {system}: {} run {}",
                case.name,
                program(),
                case.flags()
            ));
            let (report, dir) = runner.run(test.clone())?;
            runner.status(&format!("{}: {}", report.verdict.headline, dir.display()));
            let rendered = RenderedTest::load(report, &dir)?;
            let is_decided = is_decided(&rendered, used);

            // A cluster that does not start uses no time.
            let outcome = rendered.report.verdict.outcome;
            let is_broken = outcome == RunOutcome::HarnessError;
            used += Duration::from_nanos(rendered.report.run.duration_ns).max(limit * u32::from(is_broken));
            is_over.set(is_decided || used >= budget || case.time_limit.is_none());
            tally.add(&RunRecord::of_test(&test, rendered));
            anyhow::Ok(outcome)
        })?;

        let is_complete = totals.count(RunOutcome::Interrupted) == 0;
        Ok(is_complete.then(|| tally.summarize(&ExitPolicy::default(), Vec::new(), false)))
    }
}

fn anomalies(test: &RenderedTest) -> Vec<AnomalyClass> {
    test.failures
        .iter()
        .filter_map(|failure| failure.id.anomaly())
        .collect()
}

/// Returns the time at which a run showed the bug, if it did.
fn time_to_bug(case: &Case, test: &RenderedTest) -> Option<Duration> {
    let report = &test.report;
    let mut classes = anomalies(test);
    classes.retain(|class| case.shows.is_empty() || case.shows.contains(class));
    let of_bug = report
        .findings
        .iter()
        .filter(|finding| classes.contains(&finding.class));

    // A cluster that never recovers is a violation without an anomaly.
    let at_the_end = case.shows.is_empty().then_some(report.run.duration_ns);
    let time_ns = of_bug.map(|finding| finding.time_ns).min().or(at_the_end)?;
    (report.verdict.outcome == RunOutcome::Violation).then(|| Duration::from_nanos(time_ns))
}

/// Returns the issues of the bugs that a run showed on the release that fixed `case`, and that were fixed after it.
/// Returns `None` if the run showed anything else, or proves nothing.
fn bugs_fixed_later(case: &Case, all: &[Case], outcome: RunOutcome, classes: &[AnomalyClass]) -> Option<BTreeSet<u32>> {
    match outcome {
        RunOutcome::Pass => return Some(BTreeSet::new()),
        RunOutcome::Violation if !classes.is_empty() => {}
        _ => return None,
    }
    let (store, release) = case.fixed_release()?;
    let is_later = |other: &&Case| {
        let fix = other.fixed_release().filter(|(other, _)| *other == store);
        other.name != case.name
            && other.flag_arguments().eq(case.flag_arguments())
            && fix.is_some_and(|(_, fix)| release < fix)
    };
    let cause = |class| all.iter().filter(is_later).find(|other| other.shows.contains(class));
    let unexplained = classes.iter().filter(|class| !case.unfixed.contains(class));
    unexplained.map(|class| Some(cause(class)?.issue)).collect()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_bug_has_valid_run_flags() {
        for case in Case::built_in() {
            RunConfig::parse_words(case.flag_arguments()).unwrap_or_else(|error| panic!("{}: {error}", case.name));
        }
    }

    #[test]
    fn fixed_release_may_fail_only_on_bugs_fixed_later() {
        use AnomalyClass::{StaleRead, WatchBeforeStart, WatchNotResumed, WatchProgressAhead};
        use RunOutcome::{HarnessError, Inconclusive, InsufficientCoverage, Pass, Violation};

        let all = Case::built_in();
        let later = |release, outcome, classes: &[AnomalyClass]| {
            let mut case = all.iter().find(|case| case.issue == 15220).expect("a case").clone();
            case.set_releases(None, Some(release));
            bugs_fixed_later(&case, &all, outcome, classes).map(Vec::from_iter)
        };
        assert_eq!(later("3.5.8", Pass, &[]), Some(vec![]));
        let both = [WatchBeforeStart, WatchNotResumed];
        assert_eq!(later("3.5.8", Violation, &both), Some(vec![18089, 20221]));
        assert_eq!(later("3.5.16", Violation, &both[..1]), Some(vec![20221]));
        assert_eq!(later("3.5.16", Violation, &both), None, "it has the fix of 18089");
        assert_eq!(later("3.5.7", Violation, &[WatchProgressAhead]), None, "the bug itself");
        assert_eq!(
            later("3.5.23", Violation, &[AnomalyClass::WatchWrongPrevious]),
            Some(vec![]),
            "no release has a fix"
        );
        assert_eq!(later("3.5.8", Violation, &[StaleRead]), None, "no bug of watches");
        for outcome in [Violation, HarnessError, Inconclusive, InsufficientCoverage] {
            assert_eq!(later("3.5.8", outcome, &[]), None, "{outcome:?}");
        }
    }
}
