//! `tribunal report`: shows, opens or regenerates a report.

use std::path::{Path, PathBuf};

use anyhow::Context as _;
use clap::Args;
use tribunal_history::{CampaignSummary, Record as _, Report};
use tribunal_reports::{campaign, index};

use crate::cli::console::{results, terminal};
use crate::cli::exit::{CommandResult, usage_error};

/// Flags of `tribunal report`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReportArgs {
    /// Run directory whose report to regenerate, or to open with --open [default: show the newest run]
    dir: Option<PathBuf>,
    /// Open the report in your browser
    #[arg(long)]
    open: bool,
    /// Update the page that lists all runs, and print its path
    #[arg(long, conflicts_with = "dir")]
    all: bool,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Runs `tribunal report`. The exit code does not depend on the verdict of the run.
pub(crate) fn run(args: ReportArgs) -> CommandResult {
    let page = match &args.dir {
        Some(dir) => find_or_regenerate_page(dir, args.open).map_err(usage_error)?,
        None => {
            let newest = results::newest_run(&args.runs_dir).map_err(usage_error)?;
            if args.all {
                let page = index::update(&args.runs_dir).context("cannot write the list of runs")?;
                answer!("{}", page.display());
                page
            } else {
                let dir = args.runs_dir.join(&newest.path);
                print_closing_lines(&dir, newest.is_campaign).map_err(usage_error)?;
                dir.join(newest.page())
            }
        }
    };
    if args.open {
        results::open_in_browser(&page);
    }
    Ok(0)
}

/// Returns the page in `dir`. It is regenerated, unless it is only to be opened, or is that of a batch.
fn find_or_regenerate_page(dir: &Path, open: bool) -> anyhow::Result<PathBuf> {
    let mut pages = ["report.html", "index.html"].into_iter().map(|name| dir.join(name));
    let is_batch = dir.join(campaign::SUMMARY_FILE).exists();
    if let Some(page) = pages.find(|page| (open || is_batch || page.ends_with("index.html")) && page.is_file()) {
        answer!("{}", page.display());
        return Ok(page);
    }
    if let Ok(summary) = CampaignSummary::load_within(dir, campaign::SUMMARY_FILE) {
        campaign::write(dir, &summary, &campaign::Notes::default())
            .with_context(|| format!("cannot write the page in {}", dir.display()))?;
        answer!("{}", dir.join("index.html").display());
        return Ok(dir.join("index.html"));
    }

    let written = tribunal_reports::rebuild(dir, tribunal_harness::output::report::annotate);
    for name in written.with_context(|| format!("cannot regenerate the report in {}", dir.display()))? {
        answer!("{}", dir.join(name).display());
    }
    Ok(dir.join("report.html"))
}

/// Prints the closing lines of a finished run or campaign again.
fn print_closing_lines(dir: &Path, is_campaign: bool) -> anyhow::Result<()> {
    if is_campaign {
        let summary = CampaignSummary::load_within(dir, campaign::SUMMARY_FILE)?;
        terminal::print_closing_lines(&campaign::last_lines(
            &summary,
            &dir.display().to_string(),
            &campaign::Notes::default(),
        ));
    } else {
        results::print_report(&Report::load_within(dir, "report.json")?, dir, false);
    }
    Ok(())
}
