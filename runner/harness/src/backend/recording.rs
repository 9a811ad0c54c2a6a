//! Turns the recording of a run into its results, without loading a long history unless the report needs it.
//!
//! A history of more than 100,000 events is passed to the checker as it is read, if that is its only check. It is loaded
//! only if the checker needs that, or if the run fails or is inconclusive. A property that can prevent a pass must
//! therefore count what it needs in `ClientActivity`.

use std::collections::BTreeSet;
use std::path::Path;

use tribunal_checker::incremental::IncrementalCheck;
use tribunal_history::Event;
use tribunal_history::jsonl::{self, ReadError, Reader};
use tribunal_history::report::RunOutcome;

use crate::checks::activity::ClientActivity;
use crate::checks::history::{CheckedHistory, sole_specification};
use crate::checks::streamed::{self, EVENTS_HELD_MAX, StreamingResult, supersedes_stream};
use crate::config::CheckResult;
use crate::config::spec::RunSpec;
use crate::execution::recorder::ClosedRecording;
use crate::output::TestResults;

/// Number of operations on the page of a long run without a violation.
const OPERATIONS_SHOWN: u64 = EVENTS_HELD_MAX / 2;

/// Checks a recording, and returns its results with the events to show. A long history may keep only its first operations.
pub(super) fn evaluate(
    spec: &RunSpec,
    recording: ClosedRecording,
    evaluate_checked: impl Fn(CheckedHistory<'_>) -> TestResults,
) -> Result<(TestResults, Vec<Event>), ReadError> {
    let events = match recording {
        ClosedRecording::Memory(events) => events,
        ClosedRecording::File { path, count } => {
            if count > EVENTS_HELD_MAX
                && let Some(evaluated) = evaluate_as_stream(spec, &path, &evaluate_checked)?
            {
                return Ok(evaluated);
            }
            jsonl::read(&path)?
        }
    };

    let results = evaluate_checked(CheckedHistory::check_in_memory(spec, &events));
    Ok((results, events))
}

/// Returns `None` if the history must be loaded.
fn evaluate_as_stream(
    spec: &RunSpec,
    path: &Path,
    evaluate_checked: impl Fn(CheckedHistory<'_>) -> TestResults,
) -> Result<Option<(TestResults, Vec<Event>)>, ReadError> {
    let checks = &spec.checks;
    let incremental = |name| IncrementalCheck::new(name, checks.model(), checks.options.memory_bytes);
    let Some(check) = sole_specification(spec).and_then(incremental) else {
        return Ok(None);
    };

    let mut activity = ClientActivity::default();
    let result = streamed::check::<ReadError>(check, &|| checks.options.clone(), &mut |accept| {
        activity = ClientActivity::new(&spec.clients.roles);
        let mut reader = Reader::open(path)?;
        while let Some(event) = reader.next_event()? {
            activity.add(&event);
            if !accept(&event, None) {
                return Ok(false);
            }
        }
        Ok(true)
    })?;
    let streamed = match result {
        StreamingResult::Decided(streamed) | StreamingResult::Violated(streamed) => *streamed,
        StreamingResult::NeedsEvents(events) => {
            return Ok(events.map(|events| (evaluate_checked(CheckedHistory::check_in_memory(spec, &events)), events)));
        }
    };

    if !streamed.judgement.findings.is_empty() {
        let events = jsonl::read(path)?;
        let mut checked = CheckedHistory::check_in_memory(spec, &events);
        let loaded = &mut checked.results[0];
        if !loaded
            .model
            .is_some_and(|model| supersedes_stream(loaded.outcome(), model))
        {
            *loaded = streamed.judgement.into();
        }
        return Ok(Some((evaluate_checked(checked), events)));
    }

    let counts = streamed.counted.functions;
    let checks = vec![CheckResult::from(streamed.judgement)];
    let results = evaluate_checked(CheckedHistory {
        events: &streamed.marks,
        activity,
        fault_successes: streamed.fault_successes,
        counts: counts.clone(),
        results: checks.clone(),
    });
    if !matches!(results.outcome(), RunOutcome::Violation | RunOutcome::Inconclusive) {
        return Ok(Some((
            results,
            with_first_operations(streamed.marks, path, OPERATIONS_SHOWN)?,
        )));
    }

    // A run with a valid history can still fail, as in an outage. Only the operations can explain that.
    let events = jsonl::read(path)?;
    let results = evaluate_checked(CheckedHistory::new(spec, &events, counts, checks));
    Ok(Some((results, events)))
}

/// Adds the first `count` operations of the history in `path` to its other events.
fn with_first_operations(mut events: Vec<Event>, path: &Path, mut count: u64) -> Result<Vec<Event>, ReadError> {
    let mut reader = Reader::open(path)?;
    let mut open = BTreeSet::new();
    while (count > 0 || !open.is_empty())
        && let Some(event) = reader.next_event()?
    {
        let is_shown = match &event {
            Event::Invoke(invocation) if count > 0 => {
                count -= 1;
                open.insert(invocation.process)
            }
            Event::Ok(end) | Event::Fail(end) | Event::Info(end) => open.remove(&end.process),
            _ => false,
        };
        events.extend(is_shown.then_some(event));
    }
    events.sort_by_key(Event::seq);
    Ok(events)
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Outcome, Schedule};

    use super::*;
    use crate::checks::load::MachineLoad;
    use crate::checks::observations::Observations;
    use crate::checks::run::FinishedRun;
    use crate::fixtures::{describe, resolved};
    use crate::output::{Sources, report::evaluate_run};
    use crate::verdict::outcome::ExitPolicy;

    /// A write, and then two reads during a pause, of which one matches no rule.
    const HISTORY: &str = r#"{"format":"tribunal-history","version":4}
{"type":"phase","seq":0,"time_ns":0,"phase":"safety"}
{"type":"invoke","seq":1,"time_ns":1,"process":0,"node":"n1","function":"write","input":{"key":"k","value":1}}
{"type":"ok","seq":2,"time_ns":2,"process":0}
{"type":"nemesis","seq":3,"time_ns":3,"step":0,"action":"start","kind":"pause","fault":{"kind":"pause","select":{"who":"nodes","nodes":["n2"]}},"nodes":["n2"],"detail":""}
{"type":"invoke","seq":4,"time_ns":4,"process":0,"node":"n1","function":"read","input":{"key":"k"}}
{"type":"ok","seq":5,"time_ns":5,"process":0,"output":1}
{"type":"invoke","seq":6,"time_ns":6,"process":0,"node":"n1","function":"read","input":{"key":"k"}}
{"type":"fail","seq":7,"time_ns":7,"process":0,"cause":{"code":"bad-reply","text":"no rule matches: x7"}}
"#;

    /// Evaluates [`HISTORY`] as the recording of a declared client that has `count` events.
    fn evaluate_with_length(count: u64, seen: &Observations) -> (tribunal_history::Report, Vec<Event>) {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), HISTORY).expect("written");
        let path = file.path().to_owned();

        let spec = resolved(&["--min-ok=1", "--no-sensitivity"], |machine| {
            describe(machine, "client.api = 'resp'");
        });
        let spec = &spec.expect("valid flags");
        let finished = FinishedRun {
            spec,
            schedule: &Schedule::default(),
            seen,
            load: &MachineLoad::default(),
        };
        let evaluated = evaluate(spec, ClosedRecording::File { path, count }, |checked| {
            evaluate_run(finished, checked, String::new(), Vec::new(), &[])
        });
        let (results, events) = evaluated.expect("a history");
        (
            results.render(&ExitPolicy::default(), Sources::default()).report,
            events,
        )
    }

    #[test]
    fn long_run_counts_unmatched_reads_and_successes_like_a_short_one() {
        let seen = Observations {
            started: true,
            ..Observations::default()
        };

        for count in [8, EVENTS_HELD_MAX + 1] {
            let (report, events) = evaluate_with_length(count, &seen);
            let rules = report.properties.iter().find(|one| one.id == "response-rules");

            assert_eq!(events.len(), 8);
            assert_eq!(rules.map(|rules| rules.verdict), Some(Outcome::Fail));
            assert_eq!(report.faults[0].ok_meanwhile, 1);
        }
    }

    #[test]
    fn page_gets_the_first_operations_with_their_completions() {
        let file = tempfile::NamedTempFile::new().expect("a file");
        std::fs::write(file.path(), HISTORY).expect("written");

        let events = with_first_operations(Vec::new(), file.path(), 2).expect("a history");
        assert_eq!(Vec::from_iter(events.iter().map(|event| event.seq().0)), [1, 2, 4, 5]);
    }

    #[test]
    fn failed_long_run_keeps_the_operations_of_its_valid_history() {
        let seen = Observations {
            started: true,
            unexpected_exits: vec!["n1 exited".into()],
            ..Observations::default()
        };

        let (report, events) = evaluate_with_length(EVENTS_HELD_MAX + 1, &seen);
        assert_eq!(report.verdict.outcome, RunOutcome::Violation);
        assert_eq!(events.len(), 8);
    }
}
