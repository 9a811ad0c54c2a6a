//! `tribunal replay`: repeats a simulated run exactly.

use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::Context as _;
use clap::Args;
use tribunal_check::first_existing_file;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, Record as _, Report, TraceSummary, jsonl};

use super::reseed;
use crate::cli::EXIT_HARNESS;
use crate::cli::console::{output, terminal};
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::values::positive_duration;
use tribunal_harness::backend::Test;
use tribunal_harness::backend::simulation::record;
use tribunal_harness::backend::simulation::run::{InMemoryRun, RunOptions, run_in_memory};
use tribunal_harness::output::RunError;
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_history::Outcome;

/// Flags of `tribunal replay`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ReplayArgs {
    /// Directory of a simulated run
    dir: PathBuf,
    /// Write the complete trace to this file, to compare runs byte for byte
    #[arg(long, value_name = "FILE", hide = true)]
    trace: Option<PathBuf>,
    /// Find when the failure became inevitable: branch from many points of the run with new randomness, and count how
    /// often it still fails
    #[arg(long, conflicts_with_all = ["trace", "expect_fail"])]
    reseed: bool,
    /// Time limit for --reseed
    #[arg(long, default_value = "2m", value_parser = positive_duration, value_name = "TIME", requires = "reseed")]
    budget: Duration,
    /// Expect a violation: swap exit codes 0 and 1
    #[arg(long)]
    expect_fail: bool,
}

/// Runs `tribunal replay`.
pub(crate) fn run(args: ReplayArgs) -> CommandResult {
    let test = record::load_test(&args.dir).with_context(|| format!("cannot replay {}", args.dir.display()));
    Ok(replay(&args, &test.map_err(usage_error)?)?)
}

fn replay(args: &ReplayArgs, test: &Test) -> anyhow::Result<u8> {
    let policy = ExitPolicy::new(args.expect_fail);
    let interrupted = interrupt::install_flag()?;
    if args.reseed {
        return reseed::run(test, args.budget, &interrupted, format_event);
    }
    let mut options = RunOptions::new(&interrupted);
    options.keep_trace = output::verbose_count() > 1 || args.trace.is_some();
    let replayed = run_in_memory(test, &policy, options);
    let trace = replayed.ended.trace.as_deref().unwrap_or_default();
    if let Some(path) = &args.trace {
        tribunal_history::output::write(path, &[&args.dir], trace).map_err(RunError::write(path))?;
    }
    if output::verbose_count() > 1 {
        output::print_lines(tribunal_simulation::trace::lines(trace).map(|line| line.to_string()));
    }
    if output::verbose_count() > 0 {
        output::print_lines(replayed.events.iter().map(format_event));
    }
    let verdict = &replayed.test.report.verdict;
    let recorded = Report::load_within(&args.dir, "report.json");
    // An interrupted run ends at a moment that no replay repeats.
    if interrupted.load(Ordering::SeqCst) {
        status!("the replay was interrupted, so it is not compared with the recorded run");
    } else if recorded.is_ok_and(|recorded| was_interrupted(&recorded, &replayed.test.report)) {
        status!("the recorded run was interrupted; this replay ran it to its end");
    } else if !compare_with_recorded_run(&args.dir, &replayed)? {
        let word = terminal::verdict(RunOutcome::HarnessError);
        let reason = "another build of Tribunal made the run, or its files were changed";
        terminal::print_closing_lines(&format!(
            "result of the replay: {}\n{word}  the replay differs: {reason}",
            verdict.headline
        ));
        return Ok(EXIT_HARNESS);
    }
    terminal::print_closing_lines(&format!(
        "{}  {}",
        tribunal_reports::verdict(&replayed.test.report),
        verdict.headline
    ));
    Ok(verdict.exit_code)
}

/// Returns true if the recorded run was interrupted. A violation hides that in its verdict, but then the run lacks the
/// final reads that its replay has.
fn was_interrupted(recorded: &Report, replayed: &Report) -> bool {
    let ended_early = |report: &Report| {
        report
            .properties
            .iter()
            .any(|one| one.id == "final-reads" && one.verdict == Outcome::Vacuous)
    };
    recorded.verdict.outcome == RunOutcome::Interrupted || ended_early(recorded) && !ended_early(replayed)
}

/// Prints and returns whether this run is identical to the recorded one.
fn compare_with_recorded_run(dir: &Path, replayed: &InMemoryRun) -> anyhow::Result<bool> {
    let again = encode_history(&replayed.events)?;
    let recorded = first_existing_file(dir, &["history.jsonl.gz", "history.jsonl"])?;
    let history = match recorded {
        Some(path) => {
            let before = jsonl::bytes(&path).with_context(|| format!("cannot read {}", path.display()))?;
            detail!(
                "history: {} ({} bytes recorded, {} now)",
                if before == again { "identical" } else { "DIFFERENT" },
                before.len(),
                again.len()
            );
            before == again
        }
        None => {
            detail!("history: none was recorded");
            true
        }
    };
    let trace = if let Some(path) = first_existing_file(dir, &[record::TRACE_FILE])? {
        let before = TraceSummary::load(&path)?;
        let is_same = before == replayed.ended.summary;
        detail!(
            "trace: {} ({} records, hash {})",
            if is_same { "identical" } else { "DIFFERENT" },
            replayed.ended.summary.records,
            replayed.ended.summary.hash
        );
        is_same
    } else {
        true
    };
    Ok(history && trace)
}

/// Encodes a history like its file.
fn encode_history(events: &[Event]) -> io::Result<Vec<u8>> {
    let mut writer = jsonl::Writer::new(Vec::new())?;
    for event in events {
        writer.write(event)?;
    }
    writer.into_inner()
}

/// Formats an event for people, with its virtual time.
fn format_event(event: &Event) -> String {
    let what = match event {
        Event::Invoke(invoked) => format!(
            "client {} to {}: {} {}",
            invoked.process, invoked.node, invoked.function, invoked.input
        ),
        Event::Ok(completion) => format!("client {} ok: {}", completion.process, completion.output),
        Event::Fail(completion) => format!("client {} failed: {}", completion.process, error_text(completion)),
        Event::Info(completion) => format!(
            "client {} indeterminate: {}",
            completion.process,
            error_text(completion)
        ),
        Event::Nemesis(nemesis) => {
            let action = format!("{:?}", nemesis.action).to_lowercase();
            format!("nemesis {action} {} {}", nemesis.fault, nemesis.detail)
        }
        Event::Node(node) => {
            let state = format!("{:?}", node.state).to_lowercase();
            format!("{}.{} {state} {}", node.node, node.incarnation, node.detail)
        }
        Event::Leader(leader) => format!("{} leads term {}", leader.node, leader.term),
        Event::Phase(phase) => format!("phase {:?}", phase.phase).to_lowercase(),
        _ => format!("{event:?}"),
    };
    format!("{:>12.6}  {}", event.time_ns() as f64 / 1e9, what.trim_end())
}

fn error_text(completion: &tribunal_history::Completion) -> &str {
    completion.cause.as_ref().map_or("", |cause| cause.text.as_str())
}
