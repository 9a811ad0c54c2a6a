//! `tribunal rerun --save`: keeps failures as regression tests in a campaign file.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use tribunal_batch::campaigns::Regression;
use tribunal_harness::support::program::program;
use tribunal_harness::verdict::outcome::exit_code;
use tribunal_history::report::RunOutcome;
use tribunal_reports::tested_system::needs_line;
use tribunal_reports::{plural, shell_word};

use super::rerun;
use super::selection::{CRASH_STATE_FILE, RunSelectionArgs, SelectedRun};
use crate::cli::run::TerminalTestRunner;

/// Number of runs that measure the rate of a failure, unless `--repeat` sets it.
const MEASURING_RUNS: u32 = 5;

/// Adds each of the chosen failures to a campaign file.
pub(super) fn save_regressions(choice: &RunSelectionArgs, runs: Option<u32>, campaign: &Path) -> anyhow::Result<u8> {
    let file = shell_word(&campaign.to_string_lossy());
    let mut needs = BTreeSet::new();
    for SelectedRun { mut dir, failure } in choice.selected_runs()? {
        // A fixed store writes other files, so the whole crash test is kept in place of one state.
        if dir.join(CRASH_STATE_FILE).exists() {
            dir.push("../..");
        }
        needs.extend(needs_line(&dir));

        let context = || format!("cannot save {}", dir.display());
        let mut regression = describe(choice, &dir, failure.as_deref(), campaign).with_context(context)?;
        let name = regression.name().to_owned();
        if regression.is_saved()? {
            answer!("{file} already has {name}");
            continue;
        }

        let measured = regression.measure(runs.unwrap_or(MEASURING_RUNS), &mut TerminalTestRunner);
        let Some(rate) = measured.with_context(context)? else {
            answer!("INTERRUPTED  {name} was not saved");
            return Ok(exit_code(RunOutcome::Interrupted));
        };
        regression.save(rate)?;

        let Some(recurrence) = regression.recurrence() else {
            answer!("added {name} to {file}");
            continue;
        };
        for line in recurrence.describe_others() {
            answer!("{line}");
        }
        if recurrence.has_met_other_failures() {
            say!("warning: the test passes only once these failures are fixed too");
        }
        if rate.failed == 0 {
            say!(
                "warning: {name} did not recur, so its test may miss it; unless it is already fixed, remove the table and raise --repeat"
            );
        }
        let repetitions = plural(rate.repetitions().into(), "run");
        answer!(
            "added {name} to {file} with {repetitions}; it recurred in {} of {}",
            rate.failed,
            rate.runs
        );
    }
    for line in needs {
        answer!("{line}");
    }
    answer!("next, run: {} campaign {file}", program());
    Ok(0)
}

fn describe(
    choice: &RunSelectionArgs,
    dir: &Path,
    failure: Option<&str>,
    campaign: &Path,
) -> anyhow::Result<Regression> {
    Ok(match rerun::quorum_arguments(choice, dir)? {
        Some(arguments) => Regression::of_quorum(dir, failure, &arguments, campaign)?,
        None => Regression::new(dir, failure, &rerun::settings(choice, dir)?, campaign)?,
    })
}
