//! Recognizes a failure when its test is repeated or made smaller.
//!
//! A store often has several bugs. [`ChosenFailure`] is the one that a command looks for, and [`Recurrence`] sorts the runs
//! into those that showed it, those that did not, and those that had no chance to.

use std::collections::BTreeMap;
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use tribunal_history::fault::FaultRole;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Finding, Outcome, PropertyClass, Report};
use tribunal_reports::{plural, visible};

use super::Totals;
use super::choice::{ChosenFailure, Violation, are_alike};
use tribunal_harness::backend::Test;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::{BuiltInProperty, FailureId};
use tribunal_runner::run::TestRunner;

/// The accepted probability that all repetitions miss the failure.
const MISS_PROBABILITY: f64 = 0.01;

/// Returns true if a test has shown the bug behind `failure`. See [`FailureId::may_recur_as`].
pub fn has_recurred(failure: &FailureId, test: &RenderedTest, has_status: bool) -> bool {
    let mut violations = test.failures.iter().filter(|one| one.class != PropertyClass::Harness);
    violations.any(|one| failure.may_recur_as(&one.id, has_status))
}

/// Returns the earliest finding that shows a failure.
pub fn first_finding<'a>(report: &'a Report, failure: &FailureId) -> Option<&'a Finding> {
    let findings = report.findings.iter().filter(|one| one.property == failure.property());
    findings.min_by_key(|finding| finding.time_ns)
}

/// What one run says about the chosen failure.
#[derive(Debug)]
pub(crate) enum Trial {
    Recurred(Violation),
    /// The run could have shown it, and did not.
    Absent,
    /// Nothing went wrong, but the run did not exercise the property.
    Unchecked,
    /// Another failure or a harness error took the run's chance to show it.
    Preempted,
}

/// How often a failure recurred.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct FailureRate {
    /// Number of runs with the same failure.
    pub failed: u32,
    /// Number of all runs that could have shown it.
    pub runs: u32,
    pub(crate) is_deterministic: bool,
}

impl FailureRate {
    /// Returns the number of runs that show the failure almost certainly.
    pub fn repetitions(self) -> u32 {
        if self.is_deterministic {
            return 1;
        }
        // Laplace's rule of succession, since a few runs prove neither "always" nor "never".
        let rate = f64::from(self.failed + 1) / f64::from(self.runs + 2);
        MISS_PROBABILITY.log(1.0 - rate).ceil() as u32
    }
}

/// The search for one failure in several runs, and whatever else they have met.
#[derive(Clone, Debug)]
pub struct Recurrence {
    pub failure: ChosenFailure,
    /// The number of runs with each other failure, and the first of them.
    other_failures: BTreeMap<FailureId, (u32, PathBuf)>,
    /// The number of runs with each kind of harness error, and the text of the first.
    errors: BTreeMap<String, (u32, String)>,
    /// The outcomes of all runs, and the last run that had the failure.
    totals: Totals,
    example: Option<PathBuf>,
    /// The number of runs that had no chance to show the failure.
    pub preempted: u32,
    /// True if the failure has recurred although a kind of fault had no effect.
    pub(crate) has_idle_fault: bool,
}

impl Recurrence {
    pub fn new(failure: ChosenFailure) -> Self {
        Self {
            failure,
            other_failures: BTreeMap::new(),
            errors: BTreeMap::new(),
            totals: Totals::default(),
            example: None,
            preempted: 0,
            has_idle_fault: false,
        }
    }

    /// Returns true if a run may end at its first violation. Then it has no final phases, in which other kinds of failure
    /// show, and another bug could end it too soon.
    pub(crate) fn may_fail_fast(&self, test: &Test) -> bool {
        let is_seen_at_once =
            FailureId::of_property("linearizable").may_recur_as(&self.failure.id, test.spec.system.has_status());
        let is_alone = self.failure.others.is_empty() && self.preempted == 0;
        is_alone && !test.has_virtual_time() && (is_seen_at_once || test.spec.kind.is_crash())
    }

    /// Resolves settings to a test that goes on after other failures.
    pub(crate) fn test(&self, settings: &RunConfig) -> anyhow::Result<Test> {
        let selection = CallerOptions {
            outlasts_crashes: true,
            ..CallerOptions::for_generated_test()
        };
        let resolve = |fail_fast| {
            let config = RunConfig {
                fail_fast,
                no_sensitivity: true,
                ..settings.clone()
            };
            Test::new(&config, &Registry::default(), &selection)
        };
        let test = resolve(false)?;
        if self.may_fail_fast(&test) {
            resolve(true)
        } else {
            Ok(test)
        }
    }

    /// Takes a run of `test`. With `is_exact`, another anomaly of the same property is another bug from now on.
    pub(crate) fn observe(&mut self, test: &Test, run: &RenderedTest, dir: &Path, is_exact: bool) -> Trial {
        self.totals.add(Some(run.report.verdict.outcome));
        let violations = Violation::all_of(run);
        if is_exact {
            self.failure.others.extend(violations.iter().map(|one| one.id.clone()));
            self.failure.others.retain(|other| !are_alike(other, &self.failure.id));
        }

        // A crash test that ends at its first failure may show any symptom of the bug.
        let accepts_any = test.spec.kind.is_crash() && test.spec.config.fail_fast;
        let (same, others): (Vec<_>, Vec<_>) = (violations.into_iter())
            .partition(|one| accepts_any || self.failure.may_be(one, test.spec.system.has_status()));
        for other in others.iter().filter(|one| !one.follows_crash) {
            let entry = self.other_failures.entry(other.id.clone());
            entry.or_insert_with(|| (0, dir.to_owned())).0 += 1;
        }

        if let Some(violation) = same.into_iter().min_by_key(|one| !are_alike(&one.id, &self.failure.id)) {
            self.example = Some(dir.to_owned());
            self.has_idle_fault |= has_idle_fault(&run.report);
            return Trial::Recurred(violation);
        }
        if run.report.verdict.outcome == RunOutcome::HarnessError {
            return self.observe_error(&run.report.verdict.headline);
        }

        let property = match test.spec.kind.is_crash() {
            true => BuiltInProperty::CrashRecovery.id(),
            false => self.failure.id.property(),
        };
        let verdicts = |id: &str| {
            run.properties
                .iter()
                .filter(|one| one.id() == id)
                .map(|one| one.verdict())
                .collect_vec()
        };
        let is_undecided = |verdict: &Outcome| matches!(verdict, Outcome::Unknown | Outcome::Vacuous);
        let is_unchecked = verdicts(property).iter().any(is_undecided);
        let has_ended_early = run.course.is_cut_short
            || verdicts(BuiltInProperty::WholeRun.id())
                .iter()
                .any(|verdict| *verdict != Outcome::Pass);
        if !others.is_empty() && (has_ended_early || is_unchecked || verdicts(property).is_empty()) {
            self.preempted += 1;
            return Trial::Preempted;
        }
        if is_unchecked { Trial::Unchecked } else { Trial::Absent }
    }

    /// Takes a run that did not work.
    pub(crate) fn observe_error(&mut self, error: &str) -> Trial {
        let first_line = error.lines().next().unwrap_or_default().trim_end_matches(':');

        // The same error names another directory, port or node in each run.
        let kind = first_line.replace(|c: char| !c.is_alphabetic(), "");
        self.errors
            .entry(kind)
            .or_insert_with(|| (0, visible(first_line).to_string()))
            .0 += 1;
        self.preempted += 1;
        Trial::Preempted
    }

    /// Returns the outcome of all runs together.
    pub fn worst_outcome(&self) -> RunOutcome {
        self.totals.outcome()
    }

    /// Returns the directory of a run that had the failure.
    pub fn example(&self) -> Option<&Path> {
        self.example.as_deref()
    }

    pub fn has_met_other_failures(&self) -> bool {
        !self.other_failures.is_empty()
    }

    /// Returns the number of runs that ended with a harness error.
    pub fn error_count(&self) -> u32 {
        self.errors.values().map(|(count, _)| count).sum()
    }

    /// Returns a line for each other failure and each harness error.
    pub fn describe_others(&self) -> Vec<String> {
        let runs = |count: &u32| plural((*count).into(), "run");
        let failures = self.other_failures.iter();
        let failures = failures
            .map(|(id, (count, dir))| format!("another failure in {}: {id}, as in {}", runs(count), dir.display()));
        let errors = self.errors.values();
        let errors = errors.map(|(count, error)| format!("a harness error in {}: {error}", runs(count)));
        failures.chain(errors).collect()
    }

    /// Runs a test until `runs` runs had the chance to show the failure, but at most twice as often. Returns `None` if it
    /// was interrupted.
    pub fn measure(
        &mut self,
        settings: &RunConfig,
        runs: u32,
        runner: &mut dyn TestRunner,
    ) -> anyhow::Result<Option<FailureRate>> {
        let mut rate = FailureRate::default();
        for _ in 0..runs.saturating_mul(2) {
            if rate.runs >= runs || rate.is_deterministic {
                break;
            }
            let test = self.test(settings)?;
            rate.is_deterministic = test.has_virtual_time();
            let (report, dir) = runner.run(test.clone())?;
            if runner.is_interrupted() || report.verdict.outcome == RunOutcome::Interrupted {
                return Ok(None);
            }

            match self.observe(&test, &RenderedTest::load(report, &dir)?, &dir, false) {
                Trial::Recurred(_) => rate.failed += 1,
                Trial::Absent => {}
                Trial::Unchecked | Trial::Preempted => continue,
            }
            rate.runs += 1;
            let runs = plural(rate.runs.into(), "run");
            runner.status(&format!(
                "{} has recurred in {} of {runs}",
                self.failure.id, rate.failed
            ));
        }
        Ok(Some(rate))
    }
}

/// Returns true if some kinds of fault took effect, and another one never did.
fn has_idle_fault(report: &Report) -> bool {
    let faults = report.faults.iter().filter(|fault| fault.role() == FaultRole::Whole);
    let effects = faults.map(|fault| (fault.fault.injected().name(), fault.effective));
    !effects.into_grouping_map().max().values().all_equal()
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn rarer_failures_get_more_repetitions() {
        let of_five = |failed| FailureRate {
            failed,
            runs: 5,
            is_deterministic: false,
        };
        assert_eq!([5, 3, 1, 0].map(|failed| of_five(failed).repetitions()), [3, 6, 14, 30]);
    }
}
