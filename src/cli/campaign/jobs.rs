//! Executes the runs of a campaign, several at a time.

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tribunal_history::campaign::{CampaignRun, Failure};
use tribunal_history::report::RunOutcome;
use tribunal_history::{PropertyClass, Report};
use tribunal_reports::visible;

use super::resolve::Case;
use crate::cli::interrupt;
use crate::cli::progress::ManyRuns;
use crate::cli::run::on_processes;
use tribunal_runner::campaigns::cases::Planned;
use tribunal_runner::campaigns::failure::failures;
use tribunal_runner::campaigns::folder::{Folder, FolderError, RUNS_DIR};
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::threads::{lock, on_threads};
use tribunal_runner::{Plan, Quiet, SystemUnderTest, simulated};

/// Time that a run on processes is assumed to take besides its phase under faults, until one was measured.
const AROUND: Duration = Duration::from_secs(10);

/// Largest number of directories of simulated runs that are kept; the others can be repeated exactly by their seed.
const SIMULATED_DIRS_MAX: usize = 50;

/// Interval at which a run checks whether it is interrupted.
const TICK: Duration = Duration::from_millis(100);

/// A campaign under way.
struct Campaign<'a> {
    cases: &'a [Case],
    runs_dir: PathBuf,
    folder: Mutex<Folder>,
    shown: ManyRuns,
    interrupted: &'a Arc<AtomicBool>,
    began: Instant,
    budget: Option<Duration>,
    so_far: Mutex<SoFar>,
}

/// The results of the runs so far.
#[derive(Default)]
struct SoFar {
    ended: u64,
    failing: u64,
    /// Number of runs that did not fit into the budget.
    left_out: u64,
    simulated_dirs: usize,
    /// Longest time that a run on processes took besides its phase under faults.
    around: Option<Duration>,
}

/// Executes the planned runs, `jobs` at a time, and returns whether they were interrupted. A run that would not end
/// within the budget is not started.
pub fn run(
    folder: Folder,
    cases: &[Case],
    planned: &[Planned],
    jobs: usize,
    budget: Option<Duration>,
) -> anyhow::Result<bool> {
    let interrupted = &interrupt::flag()?;
    let campaign = Campaign {
        cases,
        runs_dir: folder.path().join(RUNS_DIR),
        folder: Mutex::new(folder),
        shown: ManyRuns::new(Some(planned.len() as u64), "runs"),
        interrupted,
        began: Instant::now(),
        budget,
        so_far: Mutex::default(),
    };
    let written = campaign.run(jobs, planned);
    drop(campaign.shown);
    let left_out = lock(&campaign.so_far).left_out;
    if left_out > 0 {
        say!("{left_out} of {} runs did not fit into the budget", planned.len());
    }
    for case in cases {
        tidy(&campaign.runs_dir.join(&case.name));
    }
    // Succeeds only if the folder is empty.
    let _ = std::fs::remove_dir(&campaign.runs_dir);
    written?;
    Ok(interrupted.load(Ordering::SeqCst))
}

/// Removes the link to the newest run, which means nothing among seeds, and which copies of the folder would duplicate.
fn tidy(case_dir: &Path) {
    let _ = std::fs::remove_file(case_dir.join("latest"));
    let _ = std::fs::remove_dir(case_dir);
}

impl Campaign<'_> {
    /// Executes the planned runs, the simulated ones first.
    fn run(&self, jobs: usize, planned: &[Planned]) -> Result<(), FolderError> {
        for is_simulated in [true, false] {
            let queue = planned.iter().copied();
            let queue = Mutex::new(queue.filter(|(case, _)| self.cases[*case].is_simulated == is_simulated));
            on_threads(jobs.min(planned.len()), || self.work(&queue))
                .into_iter()
                .collect::<Result<(), _>>()?;
        }
        Ok(())
    }

    /// Executes runs from the queue until it is empty, the time is over, or the campaign is interrupted.
    fn work(&self, queue: &Mutex<impl Iterator<Item = Planned>>) -> Result<(), FolderError> {
        while !self.interrupted.load(Ordering::SeqCst) {
            let Some((case, seed)) = lock(queue).next() else { break };
            let settings = &self.cases[case];
            let began = Instant::now();
            let run = match settings.args.with_seed(seed).plan() {
                // A shorter run of another case may still fit.
                Ok(plan) if !self.fits(&plan) => {
                    lock(&self.so_far).left_out += 1;
                    continue;
                }
                Ok(plan) => catch_unwind(AssertUnwindSafe(|| self.one(plan, began)))
                    .unwrap_or_else(|_| Some(broken("tribunal panicked; see its standard error"))),
                Err(error) => Some(broken(&format!("{error:#}"))),
            };
            // A run that was cut short proves nothing, and is repeated when the campaign is resumed.
            let Some(mut run) = run else { continue };
            (run.case, run.seed) = (case, seed);
            run.took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            self.show(&settings.name, &run);
            let written = lock(&self.folder).append(&run);
            if written.is_err() {
                // No result can be kept any more.
                lock(queue).by_ref().for_each(drop);
                return written;
            }
        }
        Ok(())
    }

    /// Shows that a run has ended.
    fn show(&self, case: &str, run: &CampaignRun) {
        let mut counts = lock(&self.so_far);
        counts.ended += 1;
        if !matches!(run.outcome, RunOutcome::Pass | RunOutcome::InsufficientCoverage) {
            counts.failing += 1;
            let headline = visible(&run.headline);
            self.shown.failing(&format!("{case}, seed {}: {headline}", run.seed));
        }
        let text = format!("{} failing", counts.failing);
        self.shown
            .counts(self.began.elapsed(), counts.ended + counts.left_out, &text);
    }

    /// Returns true if a run would end within the budget.
    fn fits(&self, plan: &Plan) -> bool {
        let takes = if plan.defendant.is_simulated() {
            Duration::ZERO
        } else {
            plan.time_limit + lock(&self.so_far).around.unwrap_or(AROUND)
        };
        self.budget.is_none_or(|budget| self.began.elapsed() + takes <= budget)
    }

    /// Executes one plan; none if it was interrupted without a violation.
    fn one(&self, mut plan: Plan, began: Instant) -> Option<CampaignRun> {
        plan.runs_dir.clone_from(&self.runs_dir);
        let policy = ExitPolicy::default();
        let ran = match plan.defendant.clone() {
            SystemUnderTest::Process(system) => {
                let interrupted = Arc::clone(self.interrupted);
                let interrupt = async move {
                    while !interrupted.load(Ordering::SeqCst) {
                        tokio::time::sleep(TICK).await;
                    }
                };
                let ran = on_processes(&plan, &system, &policy, &Quiet, interrupt);
                let around = began.elapsed().saturating_sub(plan.time_limit);
                let longest = &mut lock(&self.so_far).around;
                *longest = (*longest).max(Some(around));
                ran.map(|(report, dir)| (report, Some(dir)))
            }
            SystemUnderTest::Simulation(_) => self.simulate(&plan, &policy),
        };
        let (report, dir) = match ran {
            Ok(ran) => ran,
            Err(error) => return Some(broken(&format!("{error:#}"))),
        };
        let outcome = report.verdict.outcome;
        let dir = dir.and_then(|dir| self.keep(outcome, dir));
        (outcome != RunOutcome::Interrupted).then(|| recorded(&plan, report, dir))
    }

    /// Runs a seed in virtual time. If it does not pass, it is run again to write its directory.
    fn simulate(&self, plan: &Plan, policy: &ExitPolicy) -> anyhow::Result<(Report, Option<PathBuf>)> {
        let looked = simulated::look(plan, policy, &Quiet, self.interrupted, false);
        let is_fine = matches!(
            looked.report.verdict.outcome,
            RunOutcome::Pass | RunOutcome::InsufficientCoverage | RunOutcome::Interrupted
        );
        if is_fine || lock(&self.so_far).simulated_dirs >= SIMULATED_DIRS_MAX {
            return Ok((looked.report, None));
        }
        lock(&self.so_far).simulated_dirs += 1;
        let (report, dir, ended) = simulated::run(plan, policy, &Quiet, self.interrupted, false)?;
        if ended.summary.hash != looked.ended.summary.hash && !self.interrupted.load(Ordering::SeqCst) {
            anyhow::bail!(
                "the same seed ended in another way when it was run again: {}",
                dir.display()
            );
        }
        Ok((report, Some(dir)))
    }

    /// Removes the directory of a run that passed, and returns that of any other, relative to the campaign's folder.
    fn keep(&self, outcome: RunOutcome, dir: PathBuf) -> Option<String> {
        if matches!(outcome, RunOutcome::Pass | RunOutcome::Interrupted) {
            // A directory that cannot be removed only takes space.
            let _ = std::fs::remove_dir_all(&dir);
            return None;
        }
        let inside = dir.strip_prefix(self.runs_dir.parent()?).ok()?;
        Some(inside.to_str()?.to_owned())
    }
}

fn recorded(plan: &Plan, report: Report, dir: Option<String>) -> CampaignRun {
    let nemesis = plan.config.get("nemesis").map_or("", String::as_str);
    CampaignRun {
        case: 0,
        seed: 0,
        failures: failures(&report, nemesis),
        system: report.run.system,
        outcome: report.verdict.outcome,
        headline: report.verdict.headline,
        ok: report.operations.iter().map(|count| count.ok).sum(),
        properties: report.properties,
        took_ms: 0,
        command: plan.command(),
        dir,
    }
}

/// Creates the record of a run without a report.
fn broken(why: &str) -> CampaignRun {
    CampaignRun {
        case: 0,
        seed: 0,
        system: String::new(),
        outcome: RunOutcome::HarnessError,
        headline: why.to_owned(),
        properties: Vec::new(),
        failures: vec![Failure {
            id: "harness".to_owned(),
            property: "harness".to_owned(),
            class: PropertyClass::Harness,
            sentence: why.to_owned(),
            after: None,
        }],
        ok: 0,
        took_ms: 0,
        command: String::new(),
        dir: None,
    }
}
