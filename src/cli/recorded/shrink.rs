//! `tribunal shrink`: shrinks a failing run until it is small enough to read.

use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, anyhow};
use clap::Args;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Manifest, Record as _, Report, SimulatedPlan, Step};
use tribunal_reports::stored::Commands;
use tribunal_reports::tested_system::needs_line;
use tribunal_reports::{archive_command, shell_word};

use super::rerun;
use super::selection::{CRASH_STATE_FILE, RunSelectionArgs, SelectedRun};
use crate::cli::console::{results, terminal};
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::run::TerminalTestRunner;
use crate::cli::values::positive_duration;
use crate::cli::warn_if_debug_build;
use tribunal_batch::batch::choice::{ChoiceError, ChosenFailure, Violation};
use tribunal_batch::batch::recurrence::has_recurred;
use tribunal_batch::shrink::processes::ShrinkResult;
use tribunal_batch::shrink::{RunSize, TrialRun, processes, shrink};
use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::record;
use tribunal_harness::backend::simulation::run as simulated;
use tribunal_harness::backend::simulation::run::{InMemoryRun, RunOptions, run_in_memory};
use tribunal_harness::execution::Quiet;
use tribunal_harness::output::{RenderedTest, run_dir};
use tribunal_harness::support::counted;
use tribunal_harness::support::program::program;
use tribunal_harness::verdict::outcome::{ExitPolicy, exit_code};

/// Flags of `tribunal shrink`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ShrinkArgs {
    #[command(flatten)]
    run: RunSelectionArgs,
    /// Time limit [default: 60s for a simulated run, 15m for real processes]
    #[arg(long, value_parser = positive_duration, value_name = "TIME")]
    budget: Option<Duration>,
}

impl ShrinkArgs {
    /// Prints the smallest failing run, and returns the exit code. `failure` is its ID, unless it is the run's own choice.
    fn finish(&self, dir: &Path, report: &Report, failure: Option<&str>) -> u8 {
        let page = dir.join("report.html");
        if self.run.open {
            results::open_in_browser(&page);
        }

        let mut repeat = rerun::repeat_command(dir, report);
        repeat.extend(failure.map(|id| format!(" --failure {}", shell_word(id))));
        let mut lines = Vec::from_iter(needs_line(dir));
        lines.extend([format!("report: {}", page.display()), format!("repeat: {repeat}")]);

        // A campaign file cannot have a server's URL.
        let has_url = Manifest::load_within(dir, "run.json").is_ok_and(|run| run.config.contains_key("url"));
        if report.verdict.outcome == RunOutcome::Violation && !has_url && Commands::of(report).rust_test().is_none() {
            lines.push(format!("save: {repeat} --save regressions.toml"));
        }
        lines.push(archive_command(&dir.display().to_string()));

        let headline = failure.unwrap_or(&report.verdict.headline);
        let is_interrupted = interrupt::was_requested();
        lines.push(match is_interrupted {
            true => format!("INTERRUPTED  the smallest failure so far: {headline}"),
            false => format!("{}  {headline}", tribunal_reports::verdict(report)),
        });
        terminal::print_closing_lines(&lines.join("\n"));
        if is_interrupted {
            exit_code(RunOutcome::Interrupted)
        } else {
            0
        }
    }
}

/// Default time limits for simulated runs and for runs on processes.
const BUDGETS: [Duration; 2] = [Duration::from_secs(60), Duration::from_secs(15 * 60)];

/// Directory of the smaller runs, below that of all runs.
const FOLDER: &str = "shrink";

const NEEDS_NO_FAULTS: &str = "the failure occurs without any injected fault";

/// Runs `tribunal shrink`. Returns 0 even if no run is smaller.
pub(crate) fn run(args: ShrinkArgs) -> CommandResult {
    let SelectedRun { mut dir, failure } = args.run.first_selected_run().map_err(usage_error)?;
    if dir.join(CRASH_STATE_FILE).exists() {
        dir.push("../..");
    }
    let rejected = |error: anyhow::Error| usage_error(error.context(format!("cannot shrink {}", dir.display())));
    let is_quorum_test = rerun::is_quorum_test(&dir);
    if !processes::is_process_run(&dir) && !is_quorum_test {
        return shrink_simulation(&args, record::load_test(&dir).map_err(rejected)?, failure.as_deref());
    }

    let report = Report::load_within(&dir, "report.json").map_err(|error| rejected(error.into()))?;
    let (chosen, _) = match ChosenFailure::of_run(&report, &dir, failure.as_deref()) {
        // What is wrong with the command comes before what is wrong with the run.
        Err(ChoiceError::NoViolation(_)) if !is_quorum_test && let Err(error) = rerun::settings(&args.run, &dir) => {
            Err(error)
        }
        chosen => chosen.map_err(anyhow::Error::from),
    }
    .map_err(rejected)?;
    let flags = Manifest::load_within(&dir, "run.json")
        .map(|run| run.config)
        .unwrap_or_default();
    let reasons = [
        (
            is_quorum_test,
            "each probe of the quorum has only the faults that it needs",
        ),
        (
            flags.contains_key("crash-test"),
            "a crash test has already reduced each finding to its simplest state",
        ),
        (
            flags.contains_key("bandwidth"),
            "its only fault is the limit on every link",
        ),
        // The recorded run says nothing about another system.
        (report.faults.is_empty() && args.run.system.is_none(), NEEDS_NO_FAULTS),
    ];
    let named = id_unless_main(&chosen, &report, &dir);
    if let Some((_, reason)) = reasons.into_iter().find(|(applies, _)| *applies) {
        answer!("nothing to shrink: {reason}");
        return Ok(args.finish(&dir, &report, named.as_deref()));
    }

    let budget = args.budget.unwrap_or(BUDGETS[1]);
    let settings = rerun::settings(&args.run, &dir).map_err(rejected)?;
    let shrunk = processes::shrink(&dir, failure.as_deref(), &settings, budget, &mut TerminalTestRunner);
    let shrunk = shrunk.map_err(rejected)?;
    if let Some((report, dir)) = &shrunk.failure {
        print_smaller_test(&shrunk);
        for line in shrunk.recurrence.describe_others() {
            answer!("{line}");
        }
        let (chosen, _) = ChosenFailure::of_run(report, dir, None).context("the smaller test has not failed")?;
        return Ok(args.finish(dir, report, id_unless_main(&chosen, report, dir).as_deref()));
    }

    for line in shrunk.recurrence.describe_others() {
        answer!("{line}");
    }
    if shrunk.is_interrupted {
        return Ok(args.finish(&dir, &report, named.as_deref()));
    }
    answer!("INCONCLUSIVE  {}", explain_no_recurrence(&shrunk));
    Ok(exit_code(RunOutcome::Inconclusive))
}

/// Returns the ID of the chosen failure if the run has others too, which its headline and its exit code may be about.
fn id_unless_main(chosen: &ChosenFailure, report: &Report, dir: &Path) -> Option<String> {
    let all = Violation::load_all(report, dir);
    let is_main = all.first().is_some_and(|main| main.id == chosen.id) && !chosen.has_known_others();
    (!is_main && all.len() > 1).then(|| chosen.id.to_string())
}

/// Says what kept the tries from showing the failure, with the remedy.
fn explain_no_recurrence(shrunk: &ShrinkResult) -> String {
    let recurrence = &shrunk.recurrence;
    let id = &recurrence.failure.id;
    let decided = shrunk.runs.saturating_sub(recurrence.preempted);
    let mut clauses = vec![match decided {
        0 => format!("no try had the chance to show {id}"),
        runs => format!("{id} did not recur in {}", counted(runs as usize, "run")),
    }];

    let errors = recurrence.error_count();
    if errors > 0 {
        clauses.push(format!(
            "{} ended with a harness error, so fix that first",
            counted(errors as usize, "run")
        ));
    }
    if recurrence.has_met_other_failures() {
        clauses.push("the tries met other failures instead, so shrink or fix those first".to_owned());
    }
    if shrunk.ran_out_of_time {
        clauses.push("raise --budget to try more".to_owned());
    } else if clauses.len() == 1 {
        clauses.push(format!("`{} rerun --repeat 10` measures how rare it is", program()));
    }
    clauses.join("; ")
}

/// Prints the faults that are left, and how certain it is that all of them are needed.
fn print_smaller_test(shrunk: &ShrinkResult) {
    let runs = counted(shrunk.runs as usize, "run");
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
    match shrunk.walk {
        Some(_) if before == after => answer!("shortened the walk in {runs}"),
        _ => answer!("from {before} to {after} in {runs}{}", rate.unwrap_or_default()),
    }
    print_faults(&shrunk.steps);
    for trigger in &shrunk.triggers {
        answer!("  --trigger {}", shell_word(trigger));
    }
    if shrunk.steps.is_empty() && shrunk.triggers.is_empty() {
        match shrunk.needs_late_faults {
            true => answer!("the failure needs only the final restart or the probes after the workload"),
            false => answer!("{NEEDS_NO_FAULTS}"),
        }
    } else if let Some(walk) = shrunk.walk {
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
    } else if shrunk.is_interrupted && shrunk.ran_out_of_time {
        answer!("some of these faults may be unnecessary");
    } else if shrunk.ran_out_of_time {
        answer!("the budget ran out, so some of these faults may be unnecessary; raise --budget to go on");
    } else if shrunk.has_undecided_tries {
        answer!("some of these faults may be unnecessary, since other failures or errors ended the tries without them");
    } else {
        answer!(
            "removing any one of these faults gave {} passes in a row",
            processes::TRIES
        );
    }
}

fn shrink_simulation(args: &ShrinkArgs, test: Test, wanted: Option<&str>) -> CommandResult {
    run_dir::writable(args.run.runs_dir(), FOLDER).map_err(anyhow::Error::from)?;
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
    let violations = Violation::all_of(&first.test);
    if first.test.report.verdict.outcome != RunOutcome::Violation || violations.is_empty() {
        let headline = &first.test.report.verdict.headline;
        return Err(usage_error(anyhow!(
            "nothing to shrink, because the run does not fail: {headline}"
        )));
    }
    let position = wanted.map(|wanted| Violation::position_of(wanted, &violations, &first.test.report));
    let failure = violations[position.transpose().map_err(usage_error)?.unwrap_or(0)]
        .id
        .clone();
    status!("the run failed: {}", first.test.report.verdict.headline);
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
        let dir = dir.display();
        return Err(
            anyhow!("the smaller run in {dir} does not fail in the same way; this is a bug in Tribunal").into(),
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
    let mut others = Violation::load_all(&report, &dir).into_iter().enumerate();
    let shown = others.find(|(_, one)| failure.may_recur_as(&one.id, false));
    let named = shown
        .filter(|(position, _)| *position > 0)
        .map(|(_, one)| one.id.to_string());
    Ok(args.finish(&dir, &report, named.as_deref()))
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
