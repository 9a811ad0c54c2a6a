//! `tribunal simulate`: runs many seeds in virtual time.

mod summary;
mod worker;

use std::path::PathBuf;
use std::time::{Duration, Instant};

use anyhow::bail;
use clap::Args;
use tribunal_batch::sweep::{Scenario, Sweep};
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
    #[command(flatten)]
    scenario: ScenarioFlags,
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

/// The flags that replace a seed's workload and faults with a scenario.
#[derive(Clone, Copy, Debug, Args)]
#[group(multiple = false)]
struct ScenarioFlags {
    /// Check that serving nodes agree after restarts from older copies
    #[arg(long)]
    old_copies: bool,
    /// Check that restored nodes ignore the old ones
    #[arg(long)]
    restores: bool,
    /// Check progress with large values on slow links
    #[arg(long)]
    slow_links: bool,
}

impl ScenarioFlags {
    fn selected(self) -> Option<Scenario> {
        let flags = [
            (self.old_copies, Scenario::OldCopies),
            (self.restores, Scenario::Restores),
            (self.slow_links, Scenario::SlowLinks),
        ];
        flags
            .into_iter()
            .find_map(|(is_set, scenario)| is_set.then_some(scenario))
    }
}

/// Directory for the run directories of sweeps, below that of all runs.
const FOLDER: &str = "simulate";

/// Rejects settings that do not fit together, and returns those that have no effect.
pub(super) fn validate_flags(flags: &SimulationFlags) -> anyhow::Result<Vec<IgnoredSetting>> {
    if flags
        .defect()
        .is_some_and(|defect| Scenario::implied_by(&defect).is_some())
    {
        return Ok(Vec::new());
    }
    let config = flags.with_seed(0);
    Ok(config.ignored_by(&config.test(&Registry::default())?))
}

/// Runs `tribunal simulate`.
pub(crate) fn run(args: SimulateArgs) -> CommandResult {
    run_sweep(&args).map_err(usage_error_unless_unwritable)
}

/// Returns the scenario that the flags select, and rejects one in which the planted bug cannot show.
fn choose_scenario(args: &SimulateArgs) -> anyhow::Result<Option<Scenario>> {
    let selected = args.scenario.selected();
    let name = args.settings.defect().unwrap_or_default();
    let implied = Scenario::implied_by(&name);

    match (name.parse().ok(), selected) {
        (_, Some(selected)) if let Some(implied) = implied.filter(|implied| *implied != selected) => {
            bail!(
                "this defect shows only with {}; remove {}",
                implied.flag(),
                selected.flag()
            )
        }
        (Some(Defect::OldLeaderBlocksMajority), Some(selected @ (Scenario::OldCopies | Scenario::Restores))) => {
            bail!(
                "this defect shows only under partial partitions; remove {}",
                selected.flag()
            )
        }
        (Some(Defect::DivergedStateKept), _) if selected != Some(Scenario::OldCopies) => bail!(
            "this defect shows only when data directories are replaced with older copies; add {}",
            Scenario::OldCopies.flag()
        ),
        _ => Ok(selected.or(implied)),
    }
}

fn run_sweep(args: &SimulateArgs) -> anyhow::Result<u8> {
    // A wrong flag is reported here, once, and not by every job.
    let ignored_flags = validate_flags(&args.settings)?;

    let scenario = choose_scenario(args)?;

    // With a scenario of its own, there already is a warning for each of them.
    if scenario.is_none() {
        ignored::warn(&ignored_flags);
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
    sweep.flags.extend(scenario.map(Scenario::flag));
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
