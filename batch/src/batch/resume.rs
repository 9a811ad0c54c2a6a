//! Decides whether the results that a directory already holds still count, and sets them aside if they do not.

use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::{Deserialize, Serialize};
use tribunal_history::campaign::CampaignPlan;
use tribunal_history::{Record, file};
use tribunal_reports::campaign::SUMMARY_FILE;

use super::folder::{FolderError, LOG_FILE, PLAN_FILE, RUNS_DIR, io_error, load_plan, symlink_error};
use super::results::Results;
use super::stored;

const STATE_FILE: &str = "batch.json";

/// The directory with earlier results. `merge` does not look into it.
const PREVIOUS_DIR: &str = "previous";

/// The file in which a search describes its tests.
pub(crate) const JOURNAL_FILE: &str = "search.jsonl";

/// The results of a batch. The log comes last, because it holds the lock.
const RESULT_FILES: [&str; 7] = [
    "junit.xml",
    "summary.md",
    "index.html",
    RUNS_DIR,
    JOURNAL_FILE,
    SUMMARY_FILE,
    LOG_FILE,
];

/// The earlier results that a batch builds on.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Reuse {
    /// None.
    Nothing,
    /// Those of an unfinished batch of the same system.
    Unfinished,
    /// Those of the same system. A job that restarts a finished shard relies on this.
    SameSystem,
    /// All, whatever has happened to the system since.
    Everything,
}

/// What became of the earlier results in a directory.
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Earlier {
    /// There were none, or the batch adds to them.
    Continued,
    /// They are complete and still count, so nothing is left to run.
    Finished,
    /// They no longer count.
    SetAside {
        /// Their new directory.
        path: PathBuf,
        /// True if they belong to another version of the system.
        has_system_changed: bool,
    },
}

/// The contents of `batch.json`.
#[derive(Debug, Default, Serialize, Deserialize)]
struct BatchState {
    /// The fingerprint of the systems that were tested, if it is known.
    system: Option<String>,
    /// The number of results that the batch had when it finished.
    finished_with: Option<usize>,
}

impl Record for BatchState {
    const FORMAT: &'static str = "tribunal-batch";
    const VERSION: u32 = 1;
}

impl BatchState {
    /// Reads the state of a directory that has this many results.
    fn read(dir: &Path, results: usize) -> Result<Self, FolderError> {
        let path = dir.join(STATE_FILE);
        if path.exists() {
            return Self::load_within(dir, STATE_FILE).map_err(|error| FolderError::Damaged {
                path,
                what: format!("{error}; remove this file"),
            });
        }

        Ok(Self {
            system: None,
            finished_with: stored::has_finished(dir).then_some(results),
        })
    }

    fn write(&self, dir: &Path) -> Result<(), FolderError> {
        let path = dir.join(STATE_FILE);
        self.save(&path).map_err(io_error(&path))
    }
}

/// Returns true if the batch in `dir` ran to its end.
pub(crate) fn has_finished(dir: &Path) -> Result<bool, FolderError> {
    Ok(dir.join(SUMMARY_FILE).exists() && BatchState::read(dir, 0)?.finished_with.is_some())
}

/// Returns the fingerprint of the systems that the batch in `dir` has tested, if it is known.
pub(crate) fn tested_system_fingerprint(dir: &Path) -> Option<String> {
    BatchState::read(dir, 0).ok()?.system
}

impl Results {
    /// Opens a directory for a batch whose systems have this fingerprint.
    ///
    /// # Errors
    /// Returns an error if the directory holds something else, is in use, or cannot be written.
    pub fn start(
        dir: &Path,
        plan: CampaignPlan,
        system: Option<String>,
        reuse: Reuse,
    ) -> Result<(Self, Earlier), FolderError> {
        let mut state = BatchState {
            system,
            finished_with: None,
        };
        let mut earlier = Earlier::Continued;

        // Anything else in the directory suggests a wrong path, which `open` reports.
        let is_same_batch =
            |old: &CampaignPlan| (&old.name, old.block, old.shard) == (&plan.name, plan.block, plan.shard);
        if let Some(old_plan) = load_plan(dir).ok().filter(is_same_batch) {
            let old = Self::open(dir, old_plan)?;
            let old_state = BatchState::read(dir, old.finished())?;
            let is_finished = old_state.finished_with == Some(old.finished());
            let has_system_changed = old_state.system.is_some() && old_state.system != state.system;
            let is_outdated = match reuse {
                Reuse::Nothing => true,
                Reuse::Unfinished => has_system_changed || is_finished,
                Reuse::SameSystem => has_system_changed || is_finished && old.plan().cases != plan.cases,
                Reuse::Everything => false,
            };

            if is_outdated {
                earlier = Earlier::SetAside {
                    path: old.archive_results(&old_state, &plan)?,
                    has_system_changed,
                };
            } else if is_finished && reuse == Reuse::SameSystem {
                earlier = Earlier::Finished;
                state.finished_with = old_state.finished_with;
            } else if has_system_changed {
                // The results would otherwise pass for those of the new system next time.
                state.system = old_state.system;
            }
        }

        let results = Self::open(dir, plan)?;
        state.write(dir)?;
        Ok((results, earlier))
    }

    /// Records that the batch has run to its end.
    pub(crate) fn mark_finished(&self) -> Result<(), FolderError> {
        let state = BatchState {
            finished_with: Some(self.finished()),
            ..BatchState::read(self.path(), 0)?
        };
        state.write(self.path())
    }

    /// Moves the results into a directory of their own, and leaves only the `next` plan. If this is cut short, the
    /// old state is still in place, so the next start moves the rest.
    fn archive_results(self, state: &BatchState, next: &CampaignPlan) -> Result<PathBuf, FolderError> {
        let dir = self.path();
        let previous = dir.join(PREVIOUS_DIR);
        if file::is_linked(dir, Path::new(PREVIOUS_DIR)) {
            return Err(symlink_error(&previous));
        }
        let mut names = (1..u32::MAX).map(|number| previous.join(number.to_string()));
        let target = names
            .find(|path| path.symlink_metadata().is_err())
            .expect("a directory has fewer entries");
        fs::create_dir_all(&target).map_err(io_error(&target))?;

        state.write(dir)?;
        state.write(&target)?;
        self.plan().save(&target.join(PLAN_FILE)).map_err(io_error(&target))?;
        for name in RESULT_FILES {
            match fs::rename(dir.join(name), target.join(name)) {
                Err(error) if error.kind() == io::ErrorKind::NotFound => {}
                moved => moved.map_err(io_error(&dir.join(name)))?,
            }
        }
        next.save(&dir.join(PLAN_FILE)).map_err(io_error(dir))?;
        Ok(target)
    }
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use tribunal_history::campaign::CampaignSummary;
    use tribunal_history::report::RunOutcome;

    use super::*;
    use crate::batch::summary::tests::{plan, run, summary};

    fn start(dir: &Path, system: &str, reuse: Reuse) -> (Results, Earlier) {
        Results::start(dir, plan(&[]), Some(system.to_owned()), reuse).expect("a usable directory")
    }

    fn with_one_result(dir: &Path) -> Results {
        let (mut results, _) = start(dir, "old", Reuse::Unfinished);
        results
            .append(&stored::read_run(&run(1, &[], tribunal_history::Outcome::Pass)))
            .expect("written");
        results
    }

    #[test]
    fn resume_keeps_results_according_to_reuse_policy() {
        for (is_finished, system, reuse, kept) in [
            (false, "old", Reuse::Unfinished, 1),
            (false, "new", Reuse::Unfinished, 0),
            (true, "old", Reuse::Unfinished, 0),
            (true, "old", Reuse::SameSystem, 1),
            (true, "new", Reuse::SameSystem, 0),
            (true, "new", Reuse::Everything, 1),
            (false, "old", Reuse::Nothing, 0),
        ] {
            let dir = tempfile::tempdir().expect("a directory");
            let first = with_one_result(dir.path());
            if is_finished {
                first.mark_finished().expect("written");
            }
            drop(first);
            fs::write(dir.path().join("notes.txt"), "").expect("written");

            let (second, earlier) = start(dir.path(), system, reuse);
            assert_eq!(second.finished(), kept, "{is_finished} {system} {reuse:?}");
            assert_eq!(earlier == Earlier::Finished, reuse == Reuse::SameSystem && kept == 1);
            assert!(dir.path().join("notes.txt").exists());
            let previous = Results::open(&dir.path().join("previous/1"), plan(&[])).expect("readable");
            assert_eq!(previous.finished(), 1 - kept, "no result is lost");
        }
    }

    #[test]
    fn campaign_from_older_release_resumes_only_if_interrupted() {
        for (outcome, kept) in [(RunOutcome::Pass, 0), (RunOutcome::Interrupted, 1)] {
            let dir = tempfile::tempdir().expect("a directory");
            drop(with_one_result(dir.path()));
            fs::remove_file(dir.path().join(STATE_FILE)).expect("removed");
            let summary = CampaignSummary {
                rates: Vec::new(),
                outcome,
                ..summary(&plan(&[]), &[], None)
            };
            summary.save(&dir.path().join(SUMMARY_FILE)).expect("written");
            assert_eq!(start(dir.path(), "new", Reuse::Unfinished).0.finished(), kept);
        }
    }

    #[test]
    fn rejects_results_directory_in_use() {
        let dir = tempfile::tempdir().expect("a directory");
        let _running = with_one_result(dir.path());
        let second = Results::start(dir.path(), plan(&[]), None, Reuse::Nothing);
        assert_matches!(second, Err(FolderError::Busy { .. }));
    }
}
