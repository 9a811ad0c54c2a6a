//! Shrinks the faults of a failing run on real processes.
//!
//! Such a run cannot be replayed: when it is repeated, it may fail or not. So a smaller schedule counts as failing if
//! one of a few runs fails in the same way, and the result consists of counts: how often the smaller schedule failed,
//! and how often each run without one of its faults did not.
#![expect(clippy::disallowed_methods, reason = "the budget is real time")]

use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

use anyhow::bail;
use tribunal_checker::minimise::smallest;
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Manifest, Record as _, Report, Schedule, Step};

use crate::judge::counted;
use crate::{Registry, Settings, Test, TestRunner, record};

/// Number of runs without a failure after which a schedule counts as passing.
pub const TRIES: u32 = 3;

/// Number of runs of the smaller schedule at the end.
const CONFIRMATIONS: u32 = 5;

/// Time between the last fault and the end of a run, in which its effects show.
const AFTERMATH: Duration = Duration::from_secs(3);

/// The result of [`shrink`].
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Shrunk {
    /// Number of faults in the original run.
    pub faults_before: usize,
    /// The faults that are left.
    pub steps: Vec<Step>,
    /// Number of runs in all.
    pub runs: u32,
    /// Number of final runs with the faults that are left.
    pub confirmations: u32,
    /// Number of those runs that failed in the same way.
    pub confirmed: u32,
    /// The headline and the directory of a failing run with the faults that are left. `None` if the original faults
    /// did not cause the failure again.
    pub failure: Option<(String, PathBuf)>,
}

/// Shrinks the faults of the failing run in `dir`. `system` replaces its system, as with `tribunal run --from`.
/// Returns `None` if it was interrupted.
///
/// # Errors
/// Returns an error if the run did not fail or cannot be repeated.
pub fn shrink(
    dir: &Path,
    system: Option<String>,
    runs_dir: &Path,
    budget: Duration,
    runner: &mut dyn TestRunner,
) -> anyhow::Result<Option<Shrunk>> {
    let report = Report::load_within(dir, "report.json")?;
    let mut steps = Schedule::load_within(dir, "schedule.json")?.steps;
    let Some(class) = report.findings.first().map(|finding| finding.class) else {
        bail!(
            "the run does not fail, so there is nothing to shrink: {}",
            report.verdict.headline
        );
    };
    let mut test = Settings::of_run(dir, system, runs_dir.to_owned())?.test(&Registry::default())?;
    (test.plan.name, test.plan.fail_fast, test.plan.sensitivity) = ("shrink".to_owned(), true, false);
    runner.status(&format!("it failed: {}", report.verdict.headline));
    runner.status(&format!("each try is a run of up to {} s", test.time_limit().as_secs()));
    let (began, faults_before) = (Instant::now(), steps.len());
    let mut shrinker = Shrinker {
        test,
        runner,
        class,
        deadline: began + budget * 2 / 3,
        runs: 0,
        is_interrupted: false,
    };
    let mut failure = shrinker.fails(&steps)?;
    let (mut confirmed, mut confirmations) = (0, 0);
    if let Some(failure) = &mut failure {
        steps = shrinker.smaller(steps, failure)?;
        // The remaining time is spent on measuring how reliably it fails.
        shrinker.deadline = began + budget;
        (confirmed, confirmations) = shrinker.confirm(&steps)?;
    }
    Ok((!shrinker.is_interrupted).then_some(Shrunk {
        faults_before,
        steps,
        runs: shrinker.runs,
        confirmations,
        confirmed,
        failure,
    }))
}

/// The headline and the directory of a run that failed in the same way.
type Failure = (String, PathBuf);

struct Shrinker<'a> {
    test: Test,
    runner: &'a mut dyn TestRunner,
    /// The class of finding that counts as the same failure.
    class: AnomalyClass,
    deadline: Instant,
    runs: u32,
    is_interrupted: bool,
}

impl Shrinker<'_> {
    /// Leaves out faults as long as the others still cause the failure, which is replaced by the newest one.
    fn smaller(&mut self, steps: Vec<Step>, failure: &mut Failure) -> anyhow::Result<Vec<Step>> {
        let mut broken = Ok(());
        let steps = smallest(steps, |fewer| {
            if self.is_over() {
                return None;
            }
            let again = self.fails(fewer).map_err(|error| broken = Err(error)).ok()?;
            Some(again.is_some_and(|again| {
                *failure = again;
                self.runner.status(&format!("{} left", counted(fewer.len(), "fault")));
                true
            }))
        });
        broken.map(|()| steps)
    }

    /// Repeats a run with these faults until it fails in the same way, a few times at most.
    fn fails(&mut self, steps: &[Step]) -> anyhow::Result<Option<Failure>> {
        for _ in 0..TRIES {
            if self.is_over() {
                return Ok(None);
            }
            if let Some(failure) = self.run(steps)? {
                return Ok(Some(failure));
            }
        }
        Ok(None)
    }

    /// Repeats a run with these faults, and returns how many runs failed, and how many there were.
    fn confirm(&mut self, steps: &[Step]) -> anyhow::Result<(u32, u32)> {
        let (mut failed, mut of) = (0, 0);
        while of < CONFIRMATIONS && !self.is_interrupted && (of == 0 || !self.is_over()) {
            failed += u32::from(self.run(steps)?.is_some());
            of += 1;
        }
        Ok((failed, of))
    }

    fn is_over(&self) -> bool {
        self.is_interrupted || Instant::now() >= self.deadline
    }

    fn run(&mut self, steps: &[Step]) -> anyhow::Result<Option<Failure>> {
        self.runs += 1;
        let mut test = self.test.clone();
        let plan = &mut test.plan;
        let last = steps.iter().map(|step| step.at_ms + step.duration_ms).max();
        if let Some(last) = last {
            plan.time_limit = plan.time_limit.min(Duration::from_millis(last) + AFTERMATH);
        }
        plan.faults = Some(Schedule {
            seed: plan.seed,
            steps: steps.to_vec(),
            not_tried: Vec::new(),
        });
        let (report, dir) = self.runner.run(test)?;
        self.is_interrupted = report.verdict.outcome == RunOutcome::Interrupted;
        let is_same = report.findings.iter().any(|finding| finding.class == self.class);
        Ok(is_same.then_some((report.verdict.headline, dir)))
    }
}

/// Returns true if the run directory belongs to a run on processes.
pub fn is_process_run(dir: &Path) -> bool {
    let manifest = Manifest::load_within(dir, "run.json");
    manifest.is_ok_and(|manifest| manifest.config.get("world").is_none_or(|world| world != "simulation"))
        && !dir.join(record::PLAN_FILE).exists()
}
