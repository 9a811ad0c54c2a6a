//! `tribunal run`: tests a cluster, from its settings to the report.

use std::path::{Path, PathBuf};

use clap::Args;
use tribunal_batch::batch::summary::Tally;
use tribunal_batch::batch::{StopRule, in_turn};
use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::run as simulated;
use tribunal_harness::config::RunConfig;
use tribunal_harness::output::RunError;
use tribunal_harness::verdict::outcome::{ExitPolicy, FailOn};
use tribunal_history::Report;
use tribunal_history::report::RunOutcome;
use tribunal_reports::campaign::failure_counts;
use tribunal_reports::printed;
use tribunal_runner::Registry;
use tribunal_runner::isolation::isolation_tests;
use tribunal_runner::run::TestRunner;
use tribunal_runner::run::run_processes;

use super::console::{progress, results, terminal};
use super::exit::{CommandResult, usage_error};
use super::process::interrupt;
use super::{ignored, print_error};

mod isolation;

pub(super) use tribunal_harness::config::settings::draw_seed;

pub(super) use super::process::interrupt::wait_for_interrupt;

/// Headings of the groups of flags in the help.
const VERDICT: &str = "Verdict";
const RESULTS: &str = "Results";

/// The flags that `tribunal crash-test` and `tribunal rerun` have replaced in the help.
const REPLACED: [&str; 4] = ["crash_test", "filesystem", "torn_sectors", "crash_state"];

/// Flags of `tribunal run`.
#[derive(Clone, Debug, Args)]
#[command(mut_args(|arg| if REPLACED.contains(&arg.get_id().as_str()) { arg.hide(true) } else { arg }))]
pub(crate) struct RunCommand {
    #[command(flatten)]
    settings: RunConfig,
    /// Use the settings and seed of this run directory; other flags, such as --system, replace its settings
    #[arg(hide = true, long, value_name = "DIR", conflicts_with_all = ["world", "nodes", "workload", "seed", "defect", "nemesis", "time_limit", "concurrency", "rate", "keys", "value_bytes"])]
    from: Option<PathBuf>,
    /// Run the test this many times, and count the failures; --open shows the first one
    #[arg(help_heading = RESULTS, long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "COUNT")]
    repeat: u32,
    /// Outcomes that cause a non-zero exit code
    #[arg(
        help_heading = VERDICT,
        hide_short_help = true,
        long,
        value_delimiter = ',',
        default_value = "violation,harness,coverage,inconclusive",
        value_name = "OUTCOMES"
    )]
    fail_on: Vec<FailOn>,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(help_heading = VERDICT, hide_short_help = true, long)]
    expect_fail: bool,
    /// In simulation, write the complete trace to this file, to compare runs byte for byte
    #[arg(long, value_name = "FILE", hide = true)]
    trace: Option<PathBuf>,
    /// Open the report in your browser
    #[arg(help_heading = RESULTS, long)]
    open: bool,
    /// Print the result as one JSON object
    #[arg(help_heading = RESULTS, long)]
    json: bool,
}

/// Runs `tribunal run`.
pub(crate) fn run(args: RunCommand) -> CommandResult {
    let settings = match &args.from {
        Some(from) => args.settings.repeating(from).map_err(usage_error)?,
        None => args.settings.clone(),
    };
    let policy = ExitPolicy {
        fail_on: args.fail_on.iter().copied().collect(),
        expect_fail: args.expect_fail,
    };

    if let Some(levels) = isolation_tests(&settings, &Registry::default()).map_err(usage_error)? {
        if args.repeat > 1 {
            return Err(usage_error(anyhow::anyhow!(
                "--isolation all runs each level once; use --time-limit instead of --repeat"
            )));
        }
        ignored::warn(&args.settings.ignored_by(&levels.tests[0]));
        return isolation::run(&levels, &policy, args.json, args.open);
    }

    let mut should_open = args.open;
    let mut tally = Tally::of_repetitions("run", Vec::new());
    let totals = in_turn(1..=args.repeat, StopRule::Never, |&round, totals| {
        if interrupt::was_requested() {
            return Ok(RunOutcome::Interrupted);
        }
        if round > 1 {
            status!("{totals}; starting run {round} of {}", args.repeat);
        }

        // Each round resolves the settings again, so it draws a new seed unless they fix one.
        let test = settings.test(&Registry::default()).map_err(usage_error)?;
        if round == 1 {
            // The settings from a run directory include defaults, so only those of this command line count.
            ignored::warn(&args.settings.ignored_by(&test));
            let needs_coverage = policy.fail_on.contains(&FailOn::Coverage) && !policy.expect_fail;
            for warning in settings.preflight(&test, needs_coverage).map_err(usage_error)? {
                say!("warning: {warning}");
            }
        }
        if args.trace.is_some() && !test.has_virtual_time() {
            return Err(usage_error(anyhow::anyhow!("--trace requires --world simulation")));
        }

        let ended = announce_and_run(test.clone(), &policy, args.trace.as_deref()).and_then(|(report, dir)| {
            let outcome = report.verdict.outcome;
            if should_open && (outcome == RunOutcome::Violation || round == args.repeat) {
                results::open_in_browser(&dir.join("report.html"));
                should_open = false;
            }
            results::print_report(&report, &dir, args.json);
            tally.add_test(&test, report, &dir).map(|()| outcome)
        });
        Ok(ended.unwrap_or_else(|error| {
            print_error(&error);
            tally.add_error(&error);
            RunOutcome::HarnessError
        }))
    })?;
    if args.repeat == 1 {
        return Ok(policy.code(totals.outcome()));
    }

    let summary = tally.summarize(&policy, Vec::new(), totals.count(RunOutcome::Interrupted) > 0);
    let mut lines = failure_counts(&summary);
    lines.push(format!("{}  {totals}", terminal::verdict(summary.outcome)));
    match args.json {
        true => lines.iter().for_each(|line| status!("{line}")),
        false => terminal::print_closing_lines(&lines.join("\n")),
    }
    Ok(summary.exit_code)
}

/// Like [`run_with_progress`], but first introduces the test. Its seed lets you repeat even a run that hangs.
pub(crate) fn announce_and_run(
    test: Test,
    policy: &ExitPolicy,
    trace: Option<&Path>,
) -> anyhow::Result<(Report, PathBuf)> {
    status!("seed {}", test.seed());
    for line in test.introduction() {
        status!("{}", printed(&line));
    }
    let display = progress::ProgressDisplay::new(test.time_limit(), true);
    run_with_display(&test, policy, trace, &display)
}

/// Runs one test until its end or Ctrl-C, and shows its progress. Returns the report and its directory.
pub(crate) fn run_with_progress(
    test: impl Into<Test>,
    policy: &ExitPolicy,
    trace: Option<&Path>,
) -> anyhow::Result<(Report, PathBuf)> {
    let test = test.into();
    let display = progress::ProgressDisplay::new(test.time_limit(), false);
    run_with_display(&test, policy, trace, &display)
}

fn run_with_display(
    test: &Test,
    policy: &ExitPolicy,
    trace: Option<&Path>,
    display: &progress::ProgressDisplay,
) -> anyhow::Result<(Report, PathBuf)> {
    interrupt::install_flag()?;
    let result = match test.has_virtual_time() {
        true => interrupt::install_flag().and_then(|interrupted| {
            let (report, dir, ended) = simulated::run_test(test, policy, display, &interrupted, trace.is_some())?;
            if let (Some(path), Some(bytes)) = (trace, &ended.trace) {
                tribunal_history::output::write(path, &[], bytes).map_err(RunError::write(path))?;
            }
            Ok((report, dir))
        }),
        false => interrupt::block_on(run_processes(test, policy, display, Box::pin(wait_for_interrupt()))),
    };

    display.finish();
    result.inspect(|(_, dir)| results::add_to_index(dir))
}

/// Runs the tests of a longer command, and shows their progress on standard error.
pub(super) struct TerminalTestRunner;

impl TestRunner for TerminalTestRunner {
    fn run(&mut self, test: Test) -> anyhow::Result<(Report, PathBuf)> {
        run_with_progress(test, &ExitPolicy::default(), None)
    }

    fn is_interrupted(&self) -> bool {
        interrupt::was_requested()
    }

    fn status(&mut self, line: &str) {
        status!("{line}");
    }
}
