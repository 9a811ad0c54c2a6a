//! `tribunal crash-test`: tests a node or a cluster against the states that a power failure may leave on its disks.

use clap::Args;
use tribunal_harness::config::settings::CrashTestFlags;
use tribunal_runner::Registry;

use crate::cli::console::results;
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::{ignored, run};

/// The flags that only `--help` shows, because few crash tests need them.
const RARE: &str = "keys value_bytes read_share delete_share op_timeout liveness_bound consistency heartbeat_interval \
    election_timeout snapshot_count snapshot_catchup_entries defect";

/// Flags of `tribunal crash-test`.
#[derive(Clone, Debug, Args)]
#[command(mut_arg("system", |arg| arg.required(true)))]
#[command(mut_args(|arg| if RARE.split(' ').any(|name| arg.get_id() == name) { arg.hide_short_help(true) } else { arg }))]
pub(crate) struct CrashTestArgs {
    #[command(flatten)]
    settings: CrashTestFlags,
    /// Number of concurrent tests [default: follows the load]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..=256))]
    jobs: Option<u16>,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(long)]
    expect_fail: bool,
    #[command(flatten)]
    verdict: results::VerdictArgs,
    /// Print the result as one JSON object
    #[arg(long)]
    json: bool,
}

/// Runs `tribunal crash-test`.
pub(crate) fn run(args: &CrashTestArgs) -> CommandResult {
    let settings = args.settings.with_jobs(args.jobs.map(usize::from));
    let test = settings.test(&Registry::default()).map_err(usage_error)?;
    ignored::warn(&settings.ignored_by(&test));
    let (report, dir) = run::announce_and_run(test, &args.verdict.exit_policy(args.expect_fail), None)?;
    args.verdict.open_if_requested(&dir.join("report.html"));
    results::print_report(&report, &dir, args.json);
    Ok(report.verdict.exit_code)
}
