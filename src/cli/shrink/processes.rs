//! Shrinks the faults of a failing run on real processes.
//!
//! Such a run cannot be replayed: when it is repeated, it may fail or not. So a smaller schedule counts as failing if
//! one of a few runs fails in the same way, and the result consists of counts: how often the smaller schedule failed,
//! and how often each run without one of its faults did not.

use std::path::Path;
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use tribunal_checker::minimise::smallest;
use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Record as _, Report, Schedule, Step};

use super::{ShrinkArgs, list};
use crate::cli::run::{RunArgs, with_progress};
use tribunal_runner::Plan;
use tribunal_runner::judge::counted;
use tribunal_runner::outcome::{ExitPolicy, exit_code};

/// Number of runs without a failure after which a schedule counts as passing.
const TRIES: u32 = 3;

/// Number of runs of the smaller schedule at the end.
const CONFIRMATIONS: u32 = 5;

/// Time between the last fault and the end of a run, in which its effects show.
const AFTERMATH: Duration = Duration::from_secs(3);

/// Shrinks the run in `args.dir`, and prints the remaining faults. Returns 0 if it still fails.
pub(super) fn shrink(args: &ShrinkArgs, budget: Duration) -> anyhow::Result<u8> {
    let dir = &args.dir;
    let report = Report::load_within(dir, "report.json")?;
    let schedule = Schedule::load_within(dir, "schedule.json")?;
    let Some(class) = report.findings.first().map(|finding| finding.class) else {
        bail!(
            "the run does not fail, so there is nothing to shrink: {}",
            report.verdict.headline
        );
    };
    let settings = RunArgs::of_run(dir, args.system.clone(), args.runs_dir.clone())?;
    let began = Instant::now();
    let mut shrinker = Shrinker {
        plan: settings.plan()?,
        class,
        deadline: began + budget * 2 / 3,
        runs: 0,
        is_interrupted: false,
    };
    shrinker.plan.name = super::FOLDER.to_owned();
    shrinker.plan.fail_fast = true;
    shrinker.plan.sensitivity = false;
    say!("it failed: {}", report.verdict.headline);
    say!("each try is a run of up to {} s", shrinker.plan.time_limit.as_secs());

    let before = schedule.steps.len();
    let Some(mut failure) = shrinker.fails(&schedule.steps)? else {
        if shrinker.is_interrupted {
            return Ok(exit_code(RunOutcome::Interrupted));
        }
        answer!(
            "it did not fail again in {}; more may: --budget",
            counted(shrinker.runs as usize, "run")
        );
        return Ok(exit_code(RunOutcome::Inconclusive));
    };
    let steps = shrinker.smaller(schedule.steps, &mut failure)?;
    // The remaining time is spent on measuring how reliably it fails.
    shrinker.deadline = began + budget;
    let (failed, of) = shrinker.confirm(&steps)?;
    if shrinker.is_interrupted {
        return Ok(exit_code(RunOutcome::Interrupted));
    }
    answer!(
        "from {} to {} in {}; with these, {failed} of {of} runs failed",
        counted(before, "fault"),
        counted(steps.len(), "fault"),
        counted(shrinker.runs as usize, "run")
    );
    list(&steps);
    if !steps.is_empty() {
        answer!("without any one of them, {TRIES} runs did not fail, unless time ran out before");
    }
    answer!("{}", failure.headline);
    answer!("report: {}/report.html", failure.dir);
    Ok(0)
}

/// A run that failed in the same way.
struct Failure {
    headline: String,
    dir: String,
}

struct Shrinker {
    plan: Plan,
    /// The class of finding that counts as the same failure.
    class: AnomalyClass,
    deadline: Instant,
    runs: u32,
    is_interrupted: bool,
}

impl Shrinker {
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
                say!("{} left", counted(fewer.len(), "fault"));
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
        let mut plan = self.plan.clone();
        let last = steps.iter().map(|step| step.at_ms + step.duration_ms).max();
        if let Some(last) = last {
            plan.time_limit = plan.time_limit.min(Duration::from_millis(last) + AFTERMATH);
        }
        plan.faults = Some(Schedule {
            seed: plan.seed,
            steps: steps.to_vec(),
            not_tried: Vec::new(),
        });
        let (report, dir) = with_progress(&plan, &ExitPolicy::default(), None)?;
        self.is_interrupted = report.verdict.outcome == RunOutcome::Interrupted;
        let is_same = report.findings.iter().any(|finding| finding.class == self.class);
        Ok(is_same.then(|| Failure {
            headline: report.verdict.headline.clone(),
            dir: dir.display().to_string(),
        }))
    }
}

/// Returns true if the run directory belongs to a run on processes.
pub(super) fn is_one(dir: &Path) -> bool {
    let manifest = tribunal_history::Manifest::load_within(dir, "run.json").context("no run");
    manifest.is_ok_and(|manifest| manifest.config.get("world").is_none_or(|world| world != "simulation"))
        && !dir.join(tribunal_runner::record::PLAN_FILE).exists()
}
