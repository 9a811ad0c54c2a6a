//! Executes the runs of a campaign, several at a time.
//!
//! Simulated runs come first, one on each core. Runs on processes follow, several at a time: they mostly wait, but a
//! concurrent simulation would take the time that their elections need.

use std::collections::VecDeque;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicUsize, Ordering};
use std::time::Duration;

use tribunal_history::campaign::{CampaignPlan, CampaignRun, Shard};
use tribunal_history::report::RunOutcome;
use tribunal_runner::run::run_until_aborted;

use super::Results;
use super::cases::{Planned, cases, combinations};
use super::file::{CampaignFile, FileError};
use super::folder::{FolderError, RUNS_DIR};
use super::resolve::{ResolvedCase, ignored, resolve};
use crate::batch::plan::is_saved_test;
use crate::batch::record::{RunRecord, remove_empty_case_dirs};
use crate::batch::{Batch, FinishedTest, StopRule, TestSource};
use tribunal_harness::backend::Test;
use tribunal_harness::backend::fingerprint::fingerprint;
use tribunal_harness::backend::simulation::run as simulated;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::resolve::ignored::IgnoredSetting;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::execution::Quiet;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::support::STAMP;
use tribunal_harness::support::threads::cores;
use tribunal_harness::verdict::outcome::ExitPolicy;

/// Time that a run on processes is assumed to take beyond its planned time, until one was measured.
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
    cases: Vec<ResolvedCase>,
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
    /// Default runs that fit only without their walk, their quorum probes and their final restart.
    pub shortened: u64,
}

impl Campaign {
    /// Loads a campaign file, and plans one shard of it with the seeds of `block`. `system` replaces those of the file.
    ///
    /// # Errors
    /// Returns the position of the first error in the file.
    pub fn load(path: &Path, block: u64, shard: Shard, system: Option<&str>) -> Result<Self, FileError> {
        let mut file = CampaignFile::load(path)?;
        file.resolve_paths();
        if let Some(system) = system {
            file.replace_system(system);
        }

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
        let mut pending = results.pending();
        pending.sort_by_key(|(case, _)| !self.cases[*case].is_simulated);
        let mut source = CampaignSource {
            campaign: self,
            results,
            on_run,
            pending: pending.into(),
            simulations: 0,
            overhead: None,
            counts: RunCounts::default(),
        };
        let batch = Batch {
            budget: self.budget,
            stop: StopRule::Never,
            broken_starts_max: None,
            interrupted,
        };

        let simulated_dirs = AtomicUsize::new(0);
        let ended = batch.run(&mut source, |((case, seed), config), abort| {
            match &self.cases[*case].command {
                Some(command) => command.run(&command_dir(config, *seed), abort),
                None => execute_run(config, &simulated_dirs, abort),
            }
        });
        remove_empty_case_dirs(&source.results.path().join(RUNS_DIR), &self.plan);
        if !interrupted.load(Ordering::SeqCst) {
            source.counts.skipped += source.pending.len() as u64;
        }
        ended.map(|_| source.counts)
    }

    /// Returns a text that changes when one of the campaign's systems does.
    pub fn fingerprint(&self) -> String {
        fingerprint(self.cases.iter().map(|case| &case.backend))
    }
}

/// The runs of a campaign that have no result yet.
struct CampaignSource<'a> {
    campaign: &'a Campaign,
    results: &'a mut Results,
    on_run: &'a dyn Fn(&CampaignRun, RunCounts),
    pending: VecDeque<Planned>,
    /// Number of simulations in progress.
    simulations: usize,
    /// Longest time that a run on processes took beyond its planned time.
    overhead: Option<Duration>,
    counts: RunCounts,
}

impl CampaignSource<'_> {
    fn expected_time(&self, case: &ResolvedCase, is_short_of_time: bool) -> Duration {
        case.planned_time(is_short_of_time) + self.overhead.unwrap_or(OVERHEAD)
    }

    /// Returns true if a default run must do without its additions.
    fn must_shorten(&self, case: &ResolvedCase, time_left: Duration) -> bool {
        if case.additions.is_zero() || time_left == Duration::MAX {
            return false;
        }

        let others = || {
            let pending = self.pending.iter().map(|(index, _)| &self.campaign.cases[*index]);
            let times = pending
                .filter(|other| !other.is_simulated)
                .map(|other| self.expected_time(other, true));
            times.sum::<Duration>() / self.campaign.jobs.max(1) as u32
        };
        let [short, long] = [true, false].map(|is_short| self.expected_time(case, is_short));
        needs_short_run(short, long, others, time_left)
    }
}

/// Returns true if only the short form of a run lets it, or the `others` after it, fit. If those cannot fit anyway, the budget
/// cuts seeds instead.
fn needs_short_run(short: Duration, long: Duration, others: impl FnOnce() -> Duration, time_left: Duration) -> bool {
    long > time_left || (short..long).contains(&time_left.saturating_sub(others()))
}

impl TestSource for CampaignSource<'_> {
    type Test = (Planned, RunConfig);
    type Output = anyhow::Result<(RunRecord, Option<PathBuf>)>;
    type Error = FolderError;

    fn next(&mut self, time_left: Duration) -> Result<Option<Self::Test>, FolderError> {
        let cases = &self.campaign.cases;
        let may_start = |(case, _): &mut Planned| cases[*case].is_simulated || self.simulations == 0;
        while let Some((index, seed)) = self.pending.pop_front_if(may_start) {
            let case = &cases[index];
            let is_short_of_time = self.must_shorten(case, time_left);
            let spare_time = time_left.checked_sub(self.expected_time(case, is_short_of_time));
            if !case.is_simulated && spare_time.is_none() {
                // A shorter run of another case may still fit.
                self.counts.skipped += 1;
                continue;
            }

            let mut config = case.settings.with_seed(case.settings.seed.unwrap_or(seed));
            config.is_short_of_time = is_short_of_time;
            config.spare_time = spare_time;
            self.counts.shortened += u64::from(is_short_of_time);
            self.results.configure_run(&mut config);
            if is_saved_test(&self.campaign.plan.cases[index]) {
                // Other requests might not show its failure.
                config.write_once_keys = case.settings.write_once_keys;
                config = config.with_limits(case.settings.limits.clone());
            } else if !case.is_simulated && !config.crash_test {
                // These keys change the class of a failure, so the campaign that becomes the baseline needs them too.
                config.prefer_write_once_keys();
            }
            self.simulations += usize::from(case.is_simulated);
            return Ok(Some(((index, seed), config)));
        }
        Ok(None)
    }

    fn finish(&mut self, ended: FinishedTest<Self::Test, Self::Output>) -> Result<Option<RunOutcome>, FolderError> {
        let ((index, seed), config) = ended.test;
        let case = &self.campaign.cases[index];
        if case.is_simulated {
            self.simulations -= 1;
        } else if case.command.is_none() {
            let planned = case.planned_time(config.is_short_of_time);
            self.overhead = self.overhead.max(Some(ended.took.saturating_sub(planned)));
        }

        let (mut run, dir) = ended
            .output
            .unwrap_or_else(|error| (RunRecord::of_harness_error(&format!("{error:#}")), None));
        run.case = index;
        run.seed = seed;
        run.took_ms = ended.took.as_millis() as u64;

        let is_kept = match run.outcome {
            RunOutcome::Pass => config.keep_data && !config.crash_test || self.results.has_new_exception(&run),
            outcome => outcome != RunOutcome::Interrupted,
        };
        if is_kept {
            run.dir = dir.and_then(|dir| Some(dir.strip_prefix(self.results.path()).ok()?.to_str()?.to_owned()));
        } else if let Some(dir) = case.command.as_ref().map(|_| command_dir(&config, seed)).or(dir) {
            // A directory that cannot be removed only takes space.
            let _ = std::fs::remove_dir_all(dir);
        }

        // A run that was cut short proves nothing, and is repeated when the campaign is resumed.
        if run.outcome != RunOutcome::Interrupted {
            self.counts.finished += 1;
            (self.on_run)(&run.to_campaign_run(), self.counts);
            self.results.append(&run)?;
        }
        Ok(Some(run.outcome))
    }

    fn jobs(&mut self, _: usize) -> usize {
        self.campaign.jobs.max(1)
    }
}

fn execute_run(
    config: &RunConfig,
    simulated_dirs: &AtomicUsize,
    abort: &Arc<AtomicBool>,
) -> anyhow::Result<(RunRecord, Option<PathBuf>)> {
    let test = Test::new(config, &Registry::default(), &CallerOptions::for_generated_test())?;
    let (rendered, dir) = match test.has_virtual_time() {
        true => simulate(&test, simulated_dirs, abort)?,
        false => {
            let (report, dir) = run_until_aborted(&test, abort)?;
            (RenderedTest::load(report, &dir)?, Some(dir))
        }
    };
    Ok((RunRecord::of_test(&test, rendered), dir))
}

/// Runs a seed in virtual time. If it does not pass, it is run again to write its directory.
fn simulate(
    test: &Test,
    dirs: &AtomicUsize,
    interrupted: &AtomicBool,
) -> anyhow::Result<(RenderedTest, Option<PathBuf>)> {
    let first = simulated::run_in_memory(test, &ExitPolicy::default(), simulated::RunOptions::new(interrupted));
    let is_fine = matches!(
        first.test.report.verdict.outcome,
        RunOutcome::Pass | RunOutcome::InsufficientCoverage | RunOutcome::Interrupted
    );
    if is_fine || dirs.fetch_add(1, Ordering::SeqCst) >= SIMULATED_DIRS_MAX {
        return Ok((first.test, None));
    }
    let (report, dir, ended) = simulated::run_test(test, &ExitPolicy::default(), &Quiet, interrupted, false)?;
    if ended.summary.hash != first.ended.summary.hash && !interrupted.load(Ordering::SeqCst) {
        anyhow::bail!(
            "the simulation is not deterministic: the same seed gave a different result: {}",
            dir.display()
        );
    }
    Ok((RenderedTest::load(report, &dir)?, Some(dir)))
}

/// Returns the directory for all runs of a command other than `run`.
fn command_dir(config: &RunConfig, seed: u64) -> PathBuf {
    config.runs_dir.join(&config.name).join(seed.to_string())
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn default_run_is_shortened_only_if_that_saves_runs() {
        for (others, time_left, expected) in [
            (0, 59, true),
            (0, 61, false),
            (80, 120, true),
            (80, 150, false),
            (4_000, 900, false),
        ] {
            let [short, long, others, time_left] = [40, 60, others, time_left].map(Duration::from_secs);
            assert_eq!(
                needs_short_run(short, long, || others, time_left),
                expected,
                "{others:?} {time_left:?}"
            );
        }
    }
}
