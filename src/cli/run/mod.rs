//! `tribunal run`: tests a cluster, from the plan to the report.

use std::path::{Path, PathBuf};

use tribunal_history::Report;
use tribunal_history::report::RunOutcome;

use self::args::repeated;
use self::tally::Tally;
use super::exit::{Exit, usage};
use super::{complain, interrupt, output, progress, terminal};
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::{Plan, Progress, RunError, SystemUnderTest, simulated};
use tribunal_world_process::System;

mod args;
mod plan;
mod tally;

pub use self::args::RunArgs;
pub(super) use self::plan::draw_seed;
pub(super) use super::interrupt::interrupted;

/// Runs `tribunal run`.
pub fn run(args: RunArgs) -> Exit {
    let args = match &args.from {
        Some(from) => repeated(&args, from).map_err(usage)?,
        None => args,
    };
    let policy = ExitPolicy {
        fail_on: args.fail_on.iter().copied().collect(),
        expect_fail: args.expect_fail,
    };
    let mut tally = Tally::default();
    for round in 1..=args.repeat {
        let plan = args.plan().map_err(usage)?;
        match execute(&plan, &policy, args.json, args.trace.as_deref()) {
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

/// Runs one plan, shows its progress, and prints the result. The trace of a simulated run is written to `trace`.
pub fn execute(plan: &Plan, policy: &ExitPolicy, json: bool, trace: Option<&Path>) -> anyhow::Result<Report> {
    say!("seed {}", plan.seed);
    say!("run again: {}", plan.command());
    let (report, dir) = with_progress(plan, policy, trace)?;
    if json {
        output::record(&report);
    } else {
        terminal::closing(&tribunal_reports::last_lines(&report, &dir.display().to_string()));
    }
    Ok(report)
}

/// Runs one plan until its end or Ctrl-C, and shows its progress. Returns the report and its directory.
pub fn with_progress(plan: &Plan, policy: &ExitPolicy, trace: Option<&Path>) -> anyhow::Result<(Report, PathBuf)> {
    let shown = progress::Shown::new(plan.time_limit);
    let result = match &plan.defendant {
        SystemUnderTest::Process(system) => on_processes(plan, system, policy, &shown, interrupted()),
        SystemUnderTest::Simulation(_) => interrupt::flag().and_then(|interrupted| {
            let (report, dir, ended) = simulated::run(plan, policy, &shown, &interrupted, trace.is_some())?;
            if let (Some(path), Some(bytes)) = (trace, &ended.trace) {
                std::fs::write(path, bytes).map_err(RunError::write(path))?;
            }
            Ok((report, dir))
        }),
    };
    shown.finish();
    result
}

/// Runs a plan on processes, in a runtime of its own.
pub(super) fn on_processes(
    plan: &Plan,
    system: &System,
    policy: &ExitPolicy,
    shown: &(impl Progress + ?Sized),
    interrupt: impl Future<Output = ()> + Send + 'static,
) -> anyhow::Result<(Report, PathBuf)> {
    interrupt::block_on(tribunal_runner::run::run(plan, system, policy, shown, interrupt))
}
