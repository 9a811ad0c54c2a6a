//! `tribunal shrink`: shrinks a failing run until it is small enough to read.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Manifest, Record as _, Report, SimulatedPlan, Step};

use super::rerun;
use crate::cli::console::{results, terminal};
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::run::TerminalTestRunner;
use crate::cli::values::positive_duration;
use crate::cli::warn_if_debug_build;
use tribunal_batch::batch::recurrence::{has_recurred, main_failure};
use tribunal_batch::shrink::{RunSize, TrialRun, processes, shrink};
use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::record;
use tribunal_harness::backend::simulation::run as simulated;
use tribunal_harness::backend::simulation::run::{InMemoryRun, RunOptions, run_in_memory};
use tribunal_harness::execution::Quiet;
use tribunal_harness::output::{RenderedTest, run_dir};
use tribunal_harness::support::counted;
use tribunal_harness::verdict::outcome::{EXIT_USAGE, ExitPolicy, exit_code};

/// Flags of `tribunal shrink`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ShrinkArgs {
    #[command(flatten)]
    run: rerun::RunSelectionArgs,
    /// Time limit [default: 60s for a simulated run, 15m for real processes]
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    budget: Option<Duration>,
}

impl ShrinkArgs {
    /// Prints the smallest failing run, and returns the exit code.
    fn finish(&self, dir: &Path, repeat: &str, headline: &str) -> u8 {
        let (verdict, code) = match interrupt::was_requested() {
            true => (
                format!("INTERRUPTED  the smallest failure so far: {headline}"),
                exit_code(RunOutcome::Interrupted),
            ),
            false => (format!("FAIL  {headline}"), 0),
        };
        self.print_closing_lines(dir, repeat, &verdict);
        code
    }

    fn print_closing_lines(&self, dir: &Path, repeat: &str, verdict: &str) {
        let page = dir.join("report.html");
        if self.run.open {
            results::open_in_browser(&page);
        }
        terminal::print_closing_lines(&format!("report: {}\nrepeat: {repeat}\n{verdict}", page.display()));
    }
}

/// Default time limits for simulated runs and for runs on processes.
const BUDGETS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(15 * 60)];

/// Directory of the smaller runs, below that of all runs.
const FOLDER: &str = "shrink";

const NEEDS_NO_FAULTS: &str = "the failure occurs without any injected fault";

/// Runs `tribunal shrink`. Returns 0 even if no run is smaller.
pub(crate) fn run(args: ShrinkArgs) -> CommandResult {
    let dir = args.run.first_selected_run_dir().map_err(usage_error)?;
    let rejected = |error: anyhow::Error| usage_error(error.context(format!("cannot shrink {}", dir.display())));
    if !processes::is_process_run(&dir) {
        return Ok(shrink_simulation(&args, record::load_test(&dir).map_err(rejected)?)?);
    }
    let report = Report::load_within(&dir, "report.json").map_err(|error| rejected(error.into()))?;
    let reason = match Manifest::load_within(&dir, "run.json")?
        .config
        .contains_key("crash-test")
    {
        true => Some("a crash test has already reduced each finding to its simplest state"),
        // The recorded run says nothing about another system.
        false if args.run.system.is_some() => None,
        false => (report.faults.is_empty() && !report.findings.is_empty()).then_some(NEEDS_NO_FAULTS),
    };
    if let Some(reason) = reason {
        answer!("nothing to shrink: {reason}");
        args.print_closing_lines(
            &dir,
            &rerun::repeat_command(&dir, &report),
            &format!("{}  {}", tribunal_reports::verdict(&report), report.verdict.headline),
        );
        return Ok(0);
    }

    let budget = args.budget.unwrap_or(BUDGETS[1]);
    let settings = args.run.settings(&dir).map_err(rejected)?;
    let shrunk = processes::shrink(&dir, &settings, budget, &mut TerminalTestRunner);
    let (shrunk, is_interrupted) = shrunk.map_err(rejected)?;
    if is_interrupted && shrunk.failure.is_none() {
        return Ok(args.finish(&dir, &rerun::repeat_command(&dir, &report), &report.verdict.headline));
    }
    let runs = counted(shrunk.runs as usize, "run");
    let Some((headline, dir)) = &shrunk.failure else {
        answer!("INCONCLUSIVE  the failure did not recur in {runs}; raise --budget to try more");
        return Ok(exit_code(RunOutcome::Inconclusive));
    };
    let [before, after] = [
        (shrunk.faults_before, shrunk.triggers_before),
        (shrunk.steps.len(), shrunk.triggers.len()),
    ]
    .map(|(faults, triggers)| match shrunk.triggers_before {
        0 => counted(faults, "fault"),
        _ => format!("{} and {}", counted(faults, "fault"), counted(triggers, "trigger")),
    });
    let failed = shrunk.confirmed;
    let of = shrunk.confirmations;
    let rate = (of > 0).then(|| format!("; the smaller test failed {failed} of {of} times"));
    match shrunk.walk() {
        Some(_) if before == after => answer!("shortened the walk in {runs}"),
        _ => answer!("from {before} to {after} in {runs}{}", rate.unwrap_or_default()),
    }
    print_faults(&shrunk.steps);
    for trigger in &shrunk.triggers {
        answer!("  --trigger {}", tribunal_reports::shell_word(trigger));
    }
    if shrunk.steps.is_empty() && shrunk.triggers.is_empty() {
        answer!("{NEEDS_NO_FAULTS}");
    } else if let Some(walk) = shrunk.walk() {
        let rate = format!(
            "{} in {} s",
            counted(walk.failures as usize, "time"),
            walk.walked.as_secs().max(1)
        );
        match walk.moves {
            0 => answer!("no few moves failed sooner than the whole walk, which failed {rate}"),
            moves => answer!(
                "the walk repeats {} in rounds, which failed {rate}",
                counted(moves, "move")
            ),
        }
    } else if is_interrupted && shrunk.ran_out_of_time() {
        answer!("some of these faults may be unnecessary");
    } else if shrunk.ran_out_of_time() {
        answer!("the budget ran out, so some of these faults may be unnecessary; raise --budget to go on");
    } else {
        answer!(
            "removing any one of these faults gave {} passes in a row",
            processes::TRIES
        );
    }
    Ok(args.finish(dir, shrunk.command(), headline))
}

fn shrink_simulation(args: &ShrinkArgs, test: Test) -> anyhow::Result<u8> {
    run_dir::writable(args.run.runs_dir(), FOLDER)?;
    if args.run.system.is_some() {
        say!("warning: --system has no effect: a simulation always runs the bundled store");
    }
    warn_if_debug_build("shrinking");
    let policy = ExitPolicy::default();
    let interrupted = interrupt::install_flag()?;
    let deadline = Instant::now() + args.budget.unwrap_or(BUDGETS[0]);
    let tried = |run: InMemoryRun| TrialRun {
        test: run.test,
        events: run.events,
        clients: run.clients,
    };
    let original = test.simulation_record().context("the run was not simulated")?;
    let first = tried(run_in_memory(&test, &policy, RunOptions::new(&interrupted)));
    if interrupt::was_requested() {
        answer!("INTERRUPTED  nothing was shrunk yet");
        return Ok(exit_code(RunOutcome::Interrupted));
    }
    let Some(failure) = main_failure(&first.test) else {
        say!(
            "error: nothing to shrink, because the run does not fail: {}",
            first.test.report.verdict.headline
        );
        return Ok(EXIT_USAGE);
    };
    status!("failure: {}", first.test.report.verdict.headline);
    status!("shrinking while preserving the violation of {}", failure.property());
    let shrunk = shrink(&original, &first, &failure, |smaller: &SimulatedPlan| {
        if Instant::now() >= deadline || interrupted.load(Ordering::SeqCst) {
            return None;
        }
        let options = RunOptions::until_violated(failure.property(), &interrupted);
        let run = run_in_memory(&test.replaying(smaller).ok()?, &policy, options);
        // A run that was cut short proves nothing.
        (!interrupted.load(Ordering::SeqCst)).then(|| tried(run))
    });
    let mut test = test.replaying(&shrunk.plan)?;
    test.write_into(args.run.runs_dir(), FOLDER);
    let (report, dir, _) = simulated::run_test(&test, &policy, &Quiet, &AtomicBool::new(false), false)?;
    if !has_recurred(&failure, &RenderedTest::load(report.clone(), &dir)?, false) {
        bail!(
            "the smaller run in {} does not fail in the same way; this is a bug in Tribunal",
            dir.display()
        );
    }
    answer!(
        "from {} to {} in {}",
        describe_size(shrunk.before),
        describe_size(shrunk.after),
        counted(shrunk.runs as usize, "run")
    );
    print_faults(&shrunk.plan.schedule.steps);
    if shrunk.plan.schedule.steps.is_empty() {
        answer!("{NEEDS_NO_FAULTS}");
    }
    results::update_index(args.run.runs_dir());
    Ok(args.finish(&dir, &rerun::repeat_command(&dir, &report), &report.verdict.headline))
}

/// Prints the faults that are left.
fn print_faults(steps: &[Step]) {
    for (index, step) in steps.iter().enumerate() {
        let fault = match &step.fault {
            fault if let Some(name) = fault.injected().own_name() => name.to_owned(),
            fault => fault.to_string(),
        };
        answer!(
            "  fault {}: {fault} at {:.1} s for {:.1} s",
            index + 1,
            step.at_ms as f64 / 1e3,
            step.duration_ms as f64 / 1e3
        );
    }
}

fn describe_size(size: RunSize) -> String {
    format!(
        "{}, {} and {}",
        counted(size.faults, "fault"),
        counted(size.clients, "client"),
        counted(size.operations, "operation")
    )
}
