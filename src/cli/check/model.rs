//! `tribunal check --model`: checks a history against a model that is a program.

use std::path::Path;

use anyhow::anyhow;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, import};
use tribunal_runner::ExternalModel;
use tribunal_runner::again::{self, Source};
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::run_dir::{self, STAMP};

use super::{CheckArgs, Turn, locate, open, say_if_truncated, watch};
use crate::cli::exit::{Fatal, usage};
use crate::cli::limits::Limits;
use crate::cli::results;

pub(super) fn check(
    args: &CheckArgs,
    model: &ExternalModel,
    given: &Path,
    policy: &ExitPolicy,
    turn: Turn,
) -> Result<(RunOutcome, u8), Fatal> {
    let (history, manifest) = locate(given).map_err(usage)?;
    run_dir::writable(&args.runs_dir, "check")?;
    let limits = Limits::new(args.check_memory, args.check_time);
    let watched = watch(limits, &history, String::new(), policy, turn);
    let events = read(&history).map_err(usage)?;
    // The model enforces the time limit, and reports whether it was slow or hung.
    watched.is_judged();
    let options = tribunal_checker::Options {
        time: Some(limits.time_left()),
        memory_bytes: limits.memory_left(),
        steps: args.check_steps,
        ..Default::default()
    };
    let result = model.judge(&events, &options, !args.no_sensitivity).map_err(|error| {
        let position = error.event().and_then(|seq| import::position(&history, seq));
        let position = position.map_or_else(String::new, |position| format!(":{position}"));
        usage(anyhow!(error).context(format!("{}{position}: cannot be checked", history.display())))
    })?;
    let source = Source {
        history: &history,
        specification: args.model.as_deref().unwrap_or_default(),
        initial: None,
        manifest: manifest.as_ref(),
        sensitivity: None,
        stamp: &jiff::Timestamp::now().strftime(STAMP).to_string(),
    };
    let (report, dir) = again::write_for_model(&args.runs_dir, &source, &events, result, policy)?;
    drop(watched);
    results::print(&report, &dir, args.json);
    Ok((report.verdict.outcome, report.verdict.exit_code))
}

fn read(history: &Path) -> anyhow::Result<Vec<Event>> {
    let mut stream = open(history)?;
    for note in stream.notes() {
        status!("{}: {note}", history.display());
    }
    let mut events = Vec::new();
    while let Some(event) = stream.next_event()? {
        events.push(event);
    }
    events.sort_by_key(Event::seq);
    say_if_truncated(&stream, history);
    Ok(events)
}
