//! `tribunal search`: runs short random tests until its budget ends, and reports each distinct failure once.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use clap::Args;
use clap::builder::Resettable;
use tribunal_batch::campaigns::Earlier;
use tribunal_batch::search::{Search, SearchEvent};
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::settings::secrets::redacted_command_line;
use tribunal_harness::support::counted;
use tribunal_harness::support::program::program;
use tribunal_history::campaign::Shard;
use tribunal_reports::visible;

use super::finish::{FinishArgs, ResultArgs};
use super::{command_with_out_dir, parse_shard, reuse_policy};
use crate::cli::console::progress::BatchProgressDisplay;
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::ignored;
use crate::cli::process::interrupt;
use crate::cli::values::positive_duration;

/// Number of tests that `--list` prints.
const LISTED: usize = 30;

/// Number of tests that a short search has time for. `--list` says what these lack.
const COVERING: usize = 8;

/// Flags of `tribunal search`.
#[derive(Clone, Debug, Args)]
#[command(
    mut_arg("workload", |arg| arg.help("Workloads to draw from, separated by commas [default: all that the system supports]").long_help(None)),
    mut_arg("nemesis", |arg| arg.help("Faults to draw from; see `tribunal list faults` [default: all that the system claims to tolerate]").long_help(None)),
    mut_arg("time_limit", |arg| arg.help("Length of each test [default: 8s to 90s]")),
    mut_arg("disk", |arg| arg.help("Whether killing a node loses its unsynced writes: `volatile` or `real` [default: both]")),
    mut_arg("seed", |arg| arg.help("Seed of the tests; all shards need the same one [default: random]")),
    mut_arg("fail_fast", |arg| arg.help("End the search at the first violation that is not accepted")),
    mut_arg("filesystem", |arg| arg.requires(Resettable::Reset).help("Level of the crash tests: `ext4` or `posix` [default: ext4]")),
    mut_arg("torn_sectors", |arg| arg.requires(Resettable::Reset)),
    mut_arg("crash_test", |arg| arg.hide(true)),
    mut_arg("crash_state", |arg| arg.hide(true)),
    mut_arg("bandwidth", |arg| arg.hide(true)),
    mut_arg("partial_partitions", |arg| arg.hide(true)),
    mut_arg("name", |arg| arg.hide(true)),
    mut_arg("no_sensitivity", |arg| arg.hide(true))
)]
pub(crate) struct SearchArgs {
    /// How long to search
    #[arg(long, default_value = "10m", value_parser = positive_duration, value_name = "TIME")]
    budget: Duration,
    /// Number of concurrent tests [default: follows the load]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Run only part I of N, such as 1/3; combine the parts with `tribunal merge`
    #[arg(long, value_parser = parse_shard, value_name = "I/N")]
    shard: Option<Shard>,
    /// Print the first tests, but run nothing
    #[arg(long)]
    list: bool,
    #[command(flatten)]
    config: RunConfig,
    #[command(flatten, next_help_heading = "Results")]
    results: ResultArgs,
}

/// Runs `tribunal search`.
pub(crate) fn run(args: SearchArgs) -> CommandResult {
    let shard = args.shard.unwrap_or(Shard::WHOLE);
    let mut search = Search::new(&args.config, args.budget, shard, args.results.out_dir()).map_err(usage_error)?;
    if let Some(jobs) = args.jobs {
        search.set_jobs(jobs.into());
    }
    if let Some(baseline) = args.results.baseline() {
        search.continue_from(baseline).map_err(usage_error)?;
    }
    let first = search
        .first_tests(if args.list { LISTED } else { 1 })
        .map_err(usage_error)?;
    ignored::warn(&search.ignored_settings());
    if args.list {
        for (strategy, command) in first {
            answer!("{strategy}: {}", visible(&command));
        }
        let count = COVERING.div_ceil(shard.of as usize) + usize::from(shard.of > 1);
        for gap in search.gaps_of_first_tests(count).map_err(usage_error)? {
            status!("{}", visible(&gap));
        }
        return Ok(0);
    }
    let finish = FinishArgs::new(args.results, search.runs_dir().to_owned());
    let baseline = finish.load_baseline().map_err(usage_error)?;
    let (mut results, earlier) = finish.open_results(
        search.plan().clone(),
        Some(search.fingerprint()),
        reuse_policy(args.shard),
        baseline.as_ref(),
    )?;
    if earlier == Earlier::Finished {
        return finish.report_results(&results, baseline.as_ref(), false);
    }

    let path = results.path().display().to_string();
    let budget = humantime::format_duration(args.budget);
    let seed = search.plan().block;
    status!("searching for {budget} with seed {seed}; results go to {path}");
    let interrupted = interrupt::install_flag()?;
    let shown = BatchProgressDisplay::with_budget(args.budget, "test");
    let began = Instant::now();
    search.run(&mut results, &interrupted, &|event| match event {
        SearchEvent::NewFailure(failure) => {
            let seconds = began.elapsed().as_secs();
            shown.show_failing_run(&format!("found after {seconds} s: {}", visible(&failure.sentence)));
        }
        SearchEvent::Counts {
            tests,
            failures,
            follow_ups,
        } => {
            let mut text = format!("{} of failure", counted(failures, "kind"));
            if follow_ups > 0 {
                text += &format!(", {} to simplify them", counted(follow_ups as usize, "more test"));
            }
            shown.show_counts(began.elapsed(), tests, &text);
        }
        SearchEvent::Running { time_left, test } => shown.show_time_left(time_left, &visible(test)),
        _ => {}
    })?;
    drop(shown);
    let is_interrupted = interrupted.load(Ordering::SeqCst);
    if is_interrupted {
        say!(
            "resume: {} {}",
            program(),
            command_with_out_dir(redacted_command_line().skip(1), &path).join(" ")
        );
    }
    finish.report_results(&results, baseline.as_ref(), is_interrupted)
}
