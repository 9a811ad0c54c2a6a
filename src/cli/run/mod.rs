//! `tribunal run`: tests a cluster, from the plan to the report.

use std::path::{Path, PathBuf};

use clap::Args;
use tribunal_history::Report;
use tribunal_history::report::RunOutcome;
use tribunal_runner::outcome::{ExitPolicy, FailOn};
use tribunal_runner::{Backend, Registry, RunError, Settings, Test, TestRunner, simulated};

use self::tally::Tally;
use super::exit::{Exit, usage};
use super::{complain, interrupt, output, progress, terminal};

mod tally;

pub(super) use super::interrupt::interrupted;
pub(super) use tribunal_runner::Settings as RunArgs;
pub(super) use tribunal_runner::settings::draw_seed;

/// Headings of the groups of flags in the help.
const VERDICT: &str = "Verdict";
const RESULTS: &str = "Results";

/// Flags of `tribunal run`.
#[derive(Clone, Debug, Args)]
pub struct RunCommand {
    #[command(flatten)]
    settings: Settings,
    /// Use the settings of an earlier run, given by its run directory; --system replaces the system that it tested
    #[arg(help_heading = RESULTS, long, value_name = "RUN", conflicts_with_all = ["world", "nodes", "workload", "seed", "defect", "nemesis", "time_limit", "concurrency", "rate", "keys", "value_bytes"])]
    from: Option<PathBuf>,
    /// Number of runs, to see how often a violation recurs
    #[arg(help_heading = RESULTS, long, default_value_t = 1, value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "TIMES")]
    repeat: u32,
    /// Outcomes that cause a non-zero exit code: violation, harness, coverage, inconclusive
    #[arg(
        help_heading = VERDICT,
        long,
        value_delimiter = ',',
        default_value = "violation,harness,coverage,inconclusive",
        value_name = "OUTCOMES"
    )]
    fail_on: Vec<FailOn>,
    /// Expect a violation: swap the exit codes 0 and 1
    #[arg(help_heading = VERDICT, long)]
    expect_fail: bool,
    /// In simulation, write the complete trace to this file, to compare runs byte for byte
    #[arg(long, value_name = "FILE", hide = true)]
    trace: Option<PathBuf>,
    /// Print the report as one JSON object instead of text
    #[arg(help_heading = RESULTS, long)]
    json: bool,
}

/// Runs `tribunal run`.
pub fn run(args: RunCommand) -> Exit {
    let settings = match &args.from {
        Some(from) => args.settings.repeating(from).map_err(usage)?,
        None => args.settings,
    };
    let policy = ExitPolicy {
        fail_on: args.fail_on.iter().copied().collect(),
        expect_fail: args.expect_fail,
    };
    let mut tally = Tally::default();
    for round in 1..=args.repeat {
        let test = settings.test(&Registry::default()).map_err(usage)?;
        if args.trace.is_some() && !matches!(test.backend(), Backend::Simulation(_)) {
            return Err(usage(anyhow::anyhow!("--trace needs --world simulation")));
        }
        match execute(test, &policy, args.json, args.trace.as_deref()) {
            Ok(report) => {
                tally.count(report.verdict.outcome, policy.code(report.verdict.outcome));
                if report.verdict.outcome == RunOutcome::Interrupted {
                    break;
                }
            }
            Err(error) => {
                complain(&error);
                tally.count(RunOutcome::HarnessError, policy.code(RunOutcome::HarnessError));
            }
        }
        if args.repeat > 1 {
            say!("{} after {round} of {} runs", tally.sentence(), args.repeat);
        }
    }
    if args.repeat > 1 && !args.json {
        answer!("{}", tally.sentence());
    }
    Ok(tally.code)
}

/// Runs one test, shows its progress, and prints the result. The trace of a simulated run is written to `trace`.
pub fn execute(test: impl Into<Test>, policy: &ExitPolicy, json: bool, trace: Option<&Path>) -> anyhow::Result<Report> {
    let test = test.into();
    say!("seed {}", test.seed());
    say!("run again: {}", test.command());
    let (report, dir) = with_progress(test, policy, trace)?;
    if json {
        output::record(&report);
    } else {
        terminal::closing(&tribunal_reports::last_lines(&report, &dir.display().to_string()));
    }
    Ok(report)
}

/// Runs one test until its end or Ctrl-C, and shows its progress. Returns the report and its directory.
pub fn with_progress(
    test: impl Into<Test>,
    policy: &ExitPolicy,
    trace: Option<&Path>,
) -> anyhow::Result<(Report, PathBuf)> {
    let test = test.into();
    let shown = progress::Shown::new(test.time_limit());
    let result = match test.backend() {
        Backend::Simulation(_) => interrupt::flag().and_then(|interrupted| {
            let (report, dir, ended) = simulated::run_test(&test, policy, &shown, &interrupted, trace.is_some())?;
            if let (Some(path), Some(bytes)) = (trace, &ended.trace) {
                std::fs::write(path, bytes).map_err(RunError::write(path))?;
            }
            Ok((report, dir))
        }),
        _ => interrupt::block_on(test.run_processes(policy, &shown, Box::pin(interrupted()))),
    };
    shown.finish();
    result
}

/// Runs the tests of a longer command, and shows their progress on standard error.
pub(super) struct Terminal;

impl TestRunner for Terminal {
    fn run(&mut self, test: Test) -> anyhow::Result<(Report, PathBuf)> {
        with_progress(test, &ExitPolicy::default(), None)
    }

    fn status(&mut self, line: &str) {
        say!("{line}");
    }
}
