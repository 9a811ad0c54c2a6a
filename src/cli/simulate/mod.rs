//! `tribunal simulate`: runs many seeds in virtual time.

mod summary;
mod worker;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use tribunal_batch::sweep::Sweep;
use tribunal_harness::config::resolve::ignored::IgnoredSetting;
use tribunal_harness::config::settings::{CoverageFlags, SimulationFlags};
use tribunal_harness::output::run_dir;
use tribunal_history::Record as _;
use tribunal_reports::campaign::{SUMMARY_FILE, failure_counts};
use tribunal_runner::Registry;
use tribunal_store::defect::Defect;
pub(crate) use worker::{WorkerArgs, run as run_worker};

use super::console::progress::BatchProgressDisplay;
use super::console::{output, results, terminal};
use super::exit::{CommandResult, usage_error_unless_unwritable};
use super::process::interrupt;
use super::run::draw_seed;
use super::values::{Seeds, positive_duration, seeds as parse_seeds};
use super::{ignored, warn_if_debug_build};

/// Flags of `tribunal simulate`.
#[derive(Clone, Debug, Args)]
pub(crate) struct SimulateArgs {
    /// Inclusive range of seeds, such as 1..1000
    #[arg(long, value_parser = parse_seeds, value_name = "A..B", conflicts_with = "seed")]
    seeds: Option<Seeds>,
    /// A single seed
    #[arg(long)]
    seed: Option<u64>,
    /// Stop after this much real time; without --seeds, start at a random seed
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    budget: Option<Duration>,
    #[command(flatten)]
    settings: SimulationFlags,
    #[command(flatten)]
    coverage: CoverageFlags,
    /// Check that serving nodes agree after restarts from older copies
    #[arg(long)]
    old_copies: bool,
    /// Check progress with large values on slow links
    #[arg(long, conflicts_with = "old_copies")]
    slow_links: bool,
    /// Stop at the first failing seed
    #[arg(long)]
    fail_fast: bool,
    /// Stop after this many failing seeds
    #[arg(long, value_name = "COUNT", value_parser = clap::value_parser!(u64).range(1..))]
    stop_after: Option<u64>,
    /// Number of parallel seeds [default: one per core]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Directory for the runs of the first 50 failing seeds
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
    #[command(flatten)]
    verdict: results::VerdictArgs,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(long)]
    expect_fail: bool,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

/// Directory for the run directories of sweeps, below that of all runs.
const FOLDER: &str = "simulate";

/// Flag for seeds in which older copies replace data directories.
const OLD_COPIES: &str = "--old-copies";

/// Flag for seeds that test only the progress on slow links.
const SLOW_LINKS: &str = "--slow-links";

/// Rejects settings that do not fit together, and returns those that have no effect.
pub(super) fn validate_flags(flags: &SimulationFlags) -> anyhow::Result<Vec<IgnoredSetting>> {
    if flags.defect().as_deref() == Some(Defect::FixedAppendDeadline.name()) {
        return Ok(Vec::new());
    }
    let config = flags.with_seed(0);
    Ok(config.ignored_by(&config.test(&Registry::default())?))
}

/// Runs `tribunal simulate`.
pub(crate) fn run(args: SimulateArgs) -> CommandResult {
    run_sweep(&args).map_err(usage_error_unless_unwritable)
}

fn run_sweep(args: &SimulateArgs) -> anyhow::Result<u8> {
    // A wrong flag is reported here, once, and not by every job.
    let ignored_flags = validate_flags(&args.settings)?;

    let defect = args.settings.defect().and_then(|name| name.parse().ok());
    let slow_links = args.slow_links || defect == Some(Defect::FixedAppendDeadline);
    if slow_links && args.old_copies {
        bail!("this defect shows only on slow links; remove {OLD_COPIES}");
    }
    if args.old_copies && defect == Some(Defect::OldLeaderBlocksMajority) {
        bail!("this defect shows only under partial partitions; remove {OLD_COPIES}");
    }

    // With a scenario of its own, there already is a warning for each of them.
    if !args.old_copies && !slow_links {
        ignored::warn(&ignored_flags);
    }
    if defect == Some(Defect::DivergedStateKept) && !args.old_copies {
        bail!("this defect shows only when data directories are replaced with older copies; add {OLD_COPIES}");
    }
    let (first, last) = match (args.seeds, args.seed, args.budget) {
        (Some(seeds), _, _) => (seeds.first, seeds.last),
        (None, Some(seed), _) => (seed, seed),
        (None, None, Some(_)) => (draw_seed()?, u64::MAX),
        (None, None, None) => bail!("choose the seeds with --seeds A..B, --seed N or --budget TIME"),
    };
    let total = (last < u64::MAX).then(|| last - first + 1);
    let mut sweep = Sweep::new(first..=last);
    sweep.flags = args.settings.words();
    sweep.flags.extend(args.old_copies.then(|| OLD_COPIES.to_owned()));
    sweep.flags.extend(slow_links.then(|| SLOW_LINKS.to_owned()));
    sweep.allow_untested(&args.coverage);
    sweep.budget = args.budget;
    sweep.fail_fast = args.fail_fast;
    sweep.stop_after = args.stop_after;
    sweep.runs_dir = args.runs_dir.clone();
    sweep.policy = args.verdict.exit_policy(args.expect_fail);
    // There are no more jobs than seeds.
    let jobs_max = total.and_then(|total| total.try_into().ok()).unwrap_or(usize::MAX);
    sweep.jobs = args.jobs.map_or(sweep.jobs, usize::from).min(jobs_max);

    let directory = run_dir::writable(&args.runs_dir, FOLDER)?;
    let interrupted = interrupt::install_flag()?;
    warn_if_debug_build("simulating");
    status!("starting at seed {first}, {} at a time", sweep.jobs);
    let began = Instant::now();
    let shown = BatchProgressDisplay::new(total, "seed");
    let (statistics, mut summary) = sweep.run(&interrupted, &|sums, failing| match failing {
        Some(failing) => shown.show_failing_run(&format!("seed {}: {}", failing.seed, failing.headline)),
        None => shown.show_counts(
            began.elapsed(),
            sums.seeds,
            &summary::format_progress(sums, began.elapsed()),
        ),
    });
    drop(shown);

    statistics.save(&directory.join(SUMMARY_FILE))?;
    summary.headline = summary::describe_seed_counts(&statistics, &summary.headline);
    let dir = sweep.write_reports(&statistics, &summary)?;
    results::update_index(&args.runs_dir);
    args.verdict.open_if_requested(&dir.join("index.html"));

    if args.json {
        output::print_json_record(&statistics);
    } else {
        let mut lines = summary::format_seeds(&statistics, began.elapsed(), &sweep.flags, &dir.join(SUMMARY_FILE));
        lines.extend(failure_counts(&summary));
        lines.push(format!("{}  {}", terminal::verdict(summary.outcome), summary.headline));
        terminal::print_closing_lines(&lines.join("\n"));
    }
    Ok(summary.exit_code)
}
