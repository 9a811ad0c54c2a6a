//! Chooses the run and the failure that `tribunal rerun` and `tribunal shrink` work on.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use itertools::Itertools as _;
use tribunal_batch::batch::choice::{ChosenFailure, FailureList, Violation};
use tribunal_harness::verdict::FailureId;
use tribunal_history::{Record as _, Report};

use crate::cli::console::results;

/// The file that marks the directory of a finding whose crash state can be started again.
pub(super) const CRASH_STATE_FILE: &str = "crash-state.json";

const FAILURES_SHOWN: usize = 10;

/// The flags of `tribunal rerun` and `tribunal shrink` that choose a run.
#[derive(Clone, Debug, Args)]
pub(crate) struct RunSelectionArgs {
    /// Directory of a run, a search or a campaign [default: the newest]
    dir: Option<PathBuf>,
    /// Look for this failure, by its number or its ID, and run past the others [default: the first]
    #[arg(long, value_name = "ID")]
    pub(super) failure: Option<String>,
    /// Allow starting the programs that the run names, such as those of a system file
    #[arg(long)]
    pub(super) trust: bool,
    /// Test this system instead, for example a version with a fix
    #[arg(long, value_name = "SYSTEM")]
    pub(in crate::cli) system: Option<String>,
    /// Directory that holds the runs [default: runs; `rerun DIR` writes next to DIR]
    #[arg(long, value_name = "DIR")]
    pub(super) runs_dir: Option<PathBuf>,
    /// Open the report in your browser
    #[arg(long)]
    pub(in crate::cli) open: bool,
}

/// A run, with the number or the ID of one of its failures. Without that, the run chooses.
pub(super) struct SelectedRun {
    pub dir: PathBuf,
    pub failure: Option<String>,
}

impl RunSelectionArgs {
    /// Returns the directory that holds the runs.
    pub(crate) fn runs_dir(&self) -> &Path {
        self.runs_dir.as_deref().unwrap_or(Path::new("runs"))
    }

    /// Returns the run that `--failure` chooses, or else each run that shows a failure. There is at least one.
    pub(super) fn selected_runs(&self) -> anyhow::Result<Vec<SelectedRun>> {
        let runs = self.failing_runs()?;
        if let Some(wanted) = &self.failure {
            return Ok(vec![choose(runs, wanted)?]);
        }
        let dirs = runs.into_iter().map(|(dir, _)| dir).unique();
        Ok(dirs.map(|dir| SelectedRun { dir, failure: None }).collect())
    }

    /// Returns the first of [`RunSelectionArgs::selected_runs`], and lists the failures if there is a choice.
    pub(super) fn first_selected_run(&self) -> anyhow::Result<SelectedRun> {
        let mut runs = self.failing_runs()?;
        if let Some(wanted) = &self.failure {
            return choose(runs, wanted);
        }

        let (count, list) = match &runs[..] {
            [(dir, None)] => {
                let all = violations_of(dir);
                (all.len(), FailureList::of_run(&all))
            }
            runs => (runs.len(), list_of(runs)),
        };

        // `shrink` has already chosen among the failures of its result.
        if count > 1 && !runs[0].0.join(ChosenFailure::FILE).exists() {
            status!("using the first of {count} failures; --failure takes the number or the ID of another:");
            for line in list.to_string().lines().take(FAILURES_SHOWN) {
                status!("{line}");
            }
        }
        let (dir, _) = runs.remove(0);
        Ok(SelectedRun { dir, failure: None })
    }

    fn failing_runs(&self) -> anyhow::Result<Vec<(PathBuf, Option<String>)>> {
        if let Some(dir) = &self.dir {
            return results::failing_runs(dir);
        }
        let dir = self.runs_dir().join(results::newest_run(self.runs_dir())?.path);
        status!("using the newest run, {}", dir.display());
        results::failing_runs(&dir)
    }
}

fn violations_of(dir: &Path) -> Vec<Violation> {
    let report = Report::load_within(dir, "report.json");
    report.map_or_else(|_| Vec::new(), |report| Violation::load_all(&report, dir))
}

/// Lists the failures of a batch. An earlier release's sweep has only its runs.
fn list_of(runs: &[(PathBuf, Option<String>)]) -> FailureList {
    let names = runs.iter();
    FailureList::in_order(names.map(|(dir, id)| id.clone().unwrap_or_else(|| dir.display().to_string())))
}

fn choose(mut runs: Vec<(PathBuf, Option<String>)>, wanted: &str) -> anyhow::Result<SelectedRun> {
    if let [(dir, None)] = &runs[..] {
        let failure = Some(wanted.to_owned());
        return Ok(SelectedRun {
            dir: dir.clone(),
            failure,
        });
    }
    let position = list_of(&runs).position_of(wanted).context("cannot use this result")?;
    let (dir, id) = runs.remove(position);

    // A search may keep a smaller run in which the bug has shown as another anomaly.
    let id = id.map(|id| FailureId::with_faults(&id).0);
    let id = id.filter(|id| violations_of(&dir).iter().any(|one| one.id == *id));
    let failure = id.map(String::from);
    Ok(SelectedRun { dir, failure })
}
