//! Executes the runs of a campaign, several at a time.
//!
//! Simulated runs come first, one on each core. Runs on processes follow, several at a time: they mostly wait, but a
//! concurrent simulation would take the time that their elections need.
#![expect(clippy::disallowed_methods, reason = "the budget of a campaign is real time")]

use std::panic::{AssertUnwindSafe, catch_unwind};
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::time::{Duration, Instant};

use tribunal_history::campaign::{CampaignPlan, CampaignRun, Failure, Shard};
use tribunal_history::report::RunOutcome;
use tribunal_history::{PropertyClass, Report};

use super::Results;
use super::cases::{Planned, cases, combinations};
use super::failure::failures;
use super::file::{CampaignFile, FileError};
use super::folder::{FolderError, RUNS_DIR};
use super::resolve::{Case, ignored, resolve};
use crate::backend::Test;
use crate::backend::simulation::run as simulated;
use crate::config::Registry;
use crate::config::resolve::ignored::IgnoredSetting;
use crate::execution::Quiet;
use crate::support::STAMP;
use crate::support::threads::{block_on, cores, lock, on_threads, until_set};
use crate::verdict::outcome::ExitPolicy;

/// Time that a run on processes is assumed to take besides its phase under faults, until one was measured.
const OVERHEAD: Duration = Duration::from_secs(10);

/// Largest number of directories of simulated runs that are kept; the others can be repeated exactly by their seed.
const SIMULATED_DIRS_MAX: usize = 50;

/// A campaign file in which every setting and every combination is valid.
#[derive(Debug)]
pub struct Campaign {
    /// The cases and their seeds.
    pub plan: CampaignPlan,
    /// Number of concurrent runs. The default is that of the file, or one for each core.
    pub jobs: usize,
    /// No run starts that would not end within this time. The default is that of the file.
    pub budget: Option<Duration>,
    cases: Vec<Case>,
    ignored: Vec<IgnoredSetting>,
}

/// The numbers of runs so far.
#[derive(Clone, Copy, Debug, Default)]
#[non_exhaustive]
pub struct RunCounts {
    /// Runs that have ended.
    pub finished: u64,
    /// Runs that did not fit into the budget.
    pub skipped: u64,
}

impl Campaign {
    /// Loads a campaign file, and plans one shard of it with the seeds of `block`.
    ///
    /// # Errors
    /// Returns the position of the first error in the file.
    pub fn load(path: &Path, block: u64, shard: Shard) -> Result<Self, FileError> {
        let file = CampaignFile::load(path)?;
        let combinations = combinations(&file)?;
        let named = cases(&file, &combinations)?;
        let cases = resolve(&file, &combinations, &named)?;
        Ok(Self {
            ignored: ignored(&file, &combinations, &cases),
            cases,
            jobs: file.jobs.map_or_else(cores, usize::from),
            budget: file.budget,
            plan: CampaignPlan {
                name: file.name.clone(),
                block,
                shard,
                started: jiff::Timestamp::now().strftime(STAMP).to_string(),
                tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
                cases: named,
                accepted: file.accepted.clone(),
            },
        })
    }

    /// Returns the settings that have no effect on any run of their table.
    pub fn ignored_settings(&self) -> &[IgnoredSetting] {
        &self.ignored
    }

    /// Executes the runs that `results` does not have yet, and passes each one to `on_run` when it has ended.
    ///
    /// # Errors
    /// Returns an error if a result cannot be written.
    pub fn run(
        &self,
        results: &mut Results,
        interrupted: &Arc<AtomicBool>,
        on_run: &(dyn Fn(&CampaignRun, RunCounts) + Sync),
    ) -> Result<RunCounts, FolderError> {
        let pending = results.pending();
        let execution = Execution {
            campaign: self,
            runs_dir: results.path().join(RUNS_DIR),
            results: Mutex::new(results),
            on_run,
            interrupted,
            began: Instant::now(),
            state: Mutex::default(),
        };
        let written: Result<(), FolderError> = [true, false].into_iter().try_for_each(|is_simulated| {
            let queue = pending.iter().copied();
            let queue = Mutex::new(queue.filter(|(case, _)| self.cases[*case].is_simulated == is_simulated));
            let workers = on_threads(self.jobs.min(pending.len()), || execution.work(&queue));
            workers.into_iter().collect()
        });
        remove_empty_case_dirs(&execution.runs_dir, &self.plan);
        written.map(|()| lock(&execution.state).counts)
    }
}

/// Removes the directories of the cases that have kept no run.
pub(crate) fn remove_empty_case_dirs(runs_dir: &Path, plan: &CampaignPlan) {
    for case in &plan.cases {
        // The link to the newest run means nothing among seeds, and copies of the directory would duplicate it.
        let _ = std::fs::remove_file(runs_dir.join(&case.name).join("latest"));
        let _ = std::fs::remove_dir(runs_dir.join(&case.name));
    }
    // Succeeds only if the directory is empty.
    let _ = std::fs::remove_dir(runs_dir);
}

/// A campaign in progress.
struct Execution<'a> {
    campaign: &'a Campaign,
    runs_dir: PathBuf,
    results: Mutex<&'a mut Results>,
    on_run: &'a (dyn Fn(&CampaignRun, RunCounts) + Sync),
    interrupted: &'a Arc<AtomicBool>,
    began: Instant,
    state: Mutex<Progress>,
}

#[derive(Default)]
struct Progress {
    counts: RunCounts,
    simulated_dirs: usize,
    /// Longest time that a run on processes took besides its phase under faults.
    overhead: Option<Duration>,
}

impl Execution<'_> {
    /// Executes runs from the queue until it is empty or the campaign is interrupted.
    fn work(&self, queue: &Mutex<impl Iterator<Item = Planned>>) -> Result<(), FolderError> {
        let registry = Registry::default();
        while !self.interrupted.load(Ordering::SeqCst) {
            let Some((case, seed)) = lock(queue).next() else { break };
            let began = Instant::now();
            let run = match self.campaign.cases[case].settings.with_seed(seed).test(&registry) {
                // A shorter run of another case may still fit.
                Ok(test) if !self.fits_budget(&test) => {
                    lock(&self.state).counts.skipped += 1;
                    continue;
                }
                Ok(test) => catch_unwind(AssertUnwindSafe(|| self.execute(test, began)))
                    .unwrap_or_else(|_| Err(anyhow::anyhow!("tribunal panicked; see its standard error"))),
                Err(error) => Err(error),
            };
            // A run that was cut short proves nothing, and is repeated when the campaign is resumed.
            let Some(run) = run.transpose() else { continue };
            let mut run = run.unwrap_or_else(|error| harness_error(&format!("{error:#}")));
            (run.case, run.seed) = (case, seed);
            run.took_ms = u64::try_from(began.elapsed().as_millis()).unwrap_or(u64::MAX);
            let mut state = lock(&self.state);
            state.counts.finished += 1;
            (self.on_run)(&run, state.counts);
            drop(state);
            if let Err(error) = lock(&self.results).append(&run) {
                // No result can be kept any more.
                lock(queue).by_ref().for_each(drop);
                return Err(error);
            }
        }
        Ok(())
    }

    /// Returns true if a run would end within the budget.
    fn fits_budget(&self, test: &Test) -> bool {
        let takes = match test.has_virtual_time() {
            true => Duration::ZERO,
            false => test.time_limit() + lock(&self.state).overhead.unwrap_or(OVERHEAD),
        };
        let budget = self.campaign.budget;
        budget.is_none_or(|budget| self.began.elapsed() + takes <= budget)
    }

    /// Executes one test. Returns `None` if it was interrupted without a violation.
    fn execute(&self, mut test: Test, began: Instant) -> anyhow::Result<Option<CampaignRun>> {
        test.spec.config.runs_dir.clone_from(&self.runs_dir);
        let (report, dir) = if test.has_virtual_time() {
            self.simulate(&test)?
        } else {
            let interrupted = Arc::clone(self.interrupted);
            let interrupt = Box::pin(async move { until_set(&interrupted).await });
            let ended = block_on(test.run_processes(&ExitPolicy::default(), &Quiet, interrupt));
            let longest = &mut lock(&self.state).overhead;
            *longest = (*longest).max(Some(began.elapsed().saturating_sub(test.time_limit())));
            ended.map(|(report, dir)| (report, Some(dir)))?
        };
        let outcome = report.verdict.outcome;
        let dir = dir.and_then(|dir| self.keep(&test, outcome, dir));
        Ok((outcome != RunOutcome::Interrupted).then(|| run_record(&test, report, dir)))
    }

    /// Runs a seed in virtual time. If it does not pass, it is run again to write its directory.
    fn simulate(&self, test: &Test) -> anyhow::Result<(Report, Option<PathBuf>)> {
        let first = simulated::run_in_memory(
            test,
            &ExitPolicy::default(),
            simulated::RunOptions::new(self.interrupted),
        );
        let is_fine = matches!(
            first.report.verdict.outcome,
            RunOutcome::Pass | RunOutcome::InsufficientCoverage | RunOutcome::Interrupted
        );
        if is_fine || lock(&self.state).simulated_dirs >= SIMULATED_DIRS_MAX {
            return Ok((first.report, None));
        }
        lock(&self.state).simulated_dirs += 1;
        let (report, dir, ended) = simulated::run_test(test, &ExitPolicy::default(), &Quiet, self.interrupted, false)?;
        if ended.summary.hash != first.ended.summary.hash && !self.interrupted.load(Ordering::SeqCst) {
            anyhow::bail!(
                "the simulation is not deterministic: the same seed gave a different result: {}",
                dir.display()
            );
        }
        Ok((report, Some(dir)))
    }

    /// Removes the directory of a run that passed without `keep-data`. Returns that of any other, relative to the
    /// campaign's directory.
    fn keep(&self, test: &Test, outcome: RunOutcome, dir: PathBuf) -> Option<String> {
        let keeps_data = test.spec.config.keep_data && !test.spec.config.crash_test;
        if outcome == RunOutcome::Interrupted || outcome == RunOutcome::Pass && !keeps_data {
            // A directory that cannot be removed only takes space.
            let _ = std::fs::remove_dir_all(&dir);
            return None;
        }
        let inside = dir.strip_prefix(self.runs_dir.parent()?).ok()?;
        Some(inside.to_str()?.to_owned())
    }
}

pub(crate) fn run_record(test: &Test, report: Report, dir: Option<String>) -> CampaignRun {
    CampaignRun {
        case: 0,
        seed: 0,
        failures: failures(&report, &test.spec.record.fault_list),
        system: report.run.system,
        outcome: report.verdict.outcome,
        headline: report.verdict.headline,
        ok: report.operations.iter().map(|count| count.ok).sum(),
        properties: report.properties,
        took_ms: 0,
        command: test.command(),
        dir,
    }
}

/// Creates the record of a run without a report.
pub(crate) fn harness_error(why: &str) -> CampaignRun {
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
