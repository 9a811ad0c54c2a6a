//! Presents the result of a command: prints it, adds it to the list of runs, and opens it in a browser.

use std::io::ErrorKind;
use std::path::{Component, Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use itertools::Itertools as _;
use tribunal_harness::support::program::program;
use tribunal_harness::verdict::outcome::{ExitPolicy, FailOn};
use tribunal_history::campaign::{FailureStatus, NO_BLOCK};
use tribunal_history::{CampaignSummary, Record as _, Report, SweepSummary};
use tribunal_reports::campaign::SUMMARY_FILE;
use tribunal_reports::{closing_lines, index};

use super::{browser, output, terminal};
use crate::cli::recorded::rerun;

/// The flags of every command that ends with a verdict and a page.
#[derive(Clone, Debug, Args)]
pub(crate) struct VerdictArgs {
    /// Outcomes that cause a non-zero exit code
    #[arg(
        hide_short_help = true,
        long,
        value_delimiter = ',',
        default_value = "violation,harness,coverage,inconclusive",
        value_name = "OUTCOMES"
    )]
    fail_on: Vec<FailOn>,
    /// Open the report in your browser
    #[arg(long)]
    open: bool,
}

impl VerdictArgs {
    pub(crate) fn exit_policy(&self, expect_fail: bool) -> ExitPolicy {
        ExitPolicy {
            fail_on: self.fail_on.iter().copied().collect(),
            expect_fail,
        }
    }

    pub(crate) fn open_if_requested(&self, page: &Path) {
        if self.open {
            open_in_browser(page);
        }
    }
}

/// Returns a run for each failure of the search, campaign or sweep in `dir`, with the failure's ID if the summary has one.
/// Any other directory stands for itself.
pub(crate) fn failing_runs(dir: &Path) -> anyhow::Result<Vec<(PathBuf, Option<String>)>> {
    let itself = vec![(dir.to_owned(), None)];
    if !dir.join(SUMMARY_FILE).exists() {
        return Ok(itself);
    }

    if let Ok(sweep) = SweepSummary::load_within(dir, SUMMARY_FILE) {
        let seeds = if dir.join("report.json").exists() {
            dir.join("../../simulate").canonicalize()?
        } else {
            dir.to_owned()
        };
        let names = sweep
            .failing
            .iter()
            .filter_map(|seed| Path::new(seed.dir.as_ref()?).file_name());
        let runs = names.map(|name| (seeds.join(name), None)).collect_vec();
        return Ok(if runs.is_empty() { itself } else { runs });
    }

    let summary = CampaignSummary::load_within(dir, SUMMARY_FILE)?;
    let distinct = summary.failures.iter().filter(|failure| {
        !matches!(failure.status, FailureStatus::Follows | FailureStatus::Gone) && failure.property != "harness"
    });
    let runs = distinct.filter_map(|failure| {
        let run = failure.examples.iter().find_map(|run| run.dir.as_deref())?;
        Some((Path::new(run), &failure.id))
    });

    // The runs of a sweep are beside its directory, and all others inside.
    let (root, way_up) = match summary.block {
        NO_BLOCK => (dir.join("../..").canonicalize()?, "../.."),
        _ => (dir.to_owned(), ""),
    };
    let runs = runs.filter_map(|(run, id)| Some((run.strip_prefix(way_up).ok()?, id)));

    // The summary may come from another person.
    let inside = runs.filter(|(run, _)| run.components().all(|part| matches!(part, Component::Normal(_))));
    let runs = inside.map(|(run, id)| (root.join(run), Some(id.clone()))).collect_vec();
    anyhow::ensure!(
        !runs.is_empty(),
        "{} has no failing run: {}",
        dir.display(),
        summary.headline
    );
    Ok(runs)
}

/// Prints the report that was written to `dir`, as JSON or as its closing lines.
pub(crate) fn print_report(report: &Report, dir: &Path, json: bool) {
    if json {
        return output::print_json_record(report);
    }
    let repeat = rerun::repeat_command(dir, report);
    let shrink = rerun::shrink_command(dir, report);
    let commands = [("repeat", Some(repeat.as_str())), ("shrink", shrink.as_deref())];
    let commands = commands
        .into_iter()
        .filter_map(|(label, command)| Some((label, command?)));
    let dir = dir.display().to_string();
    terminal::print_closing_lines(&closing_lines(
        report,
        &dir,
        output::verbosity(),
        &commands.collect_vec(),
    ));
}

/// Returns the run or campaign that finished last.
pub(crate) fn newest_run(runs_dir: &Path) -> anyhow::Result<index::Entry> {
    index::newest(runs_dir).with_context(|| {
        let dir = runs_dir.display();
        let program = program();
        format!("{dir} has no finished runs; start one with `{program} run`, or pass --runs-dir")
    })
}

/// Updates `index.html` in the runs directory. A failure is only a warning, since the result itself is safe.
pub(crate) fn update_index(runs_dir: &Path) {
    match index::update(runs_dir) {
        // The directory has a page of its own, or no run has created it.
        Err(error) if !matches!(error.kind(), ErrorKind::AlreadyExists | ErrorKind::NotFound) => {
            say!(
                "warning: cannot update the list of runs in {}: {error}",
                runs_dir.display()
            );
        }
        _ => {}
    }
}

/// Updates the list of runs that the run directory `dir` belongs to.
pub(crate) fn add_to_index(dir: &Path) {
    if let Some(runs_dir) = dir.parent().and_then(Path::parent) {
        update_index(runs_dir);
    }
}

/// Opens a page. A failure is only a warning, so that the exit code still reports the verdict.
pub(crate) fn open_in_browser(page: &Path) {
    if let Err(error) = browser::open(page) {
        say!("warning: {error:#}");
    }
}
