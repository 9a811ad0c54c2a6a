//! Checks the history so far from time to time, for `--fail-fast`.
//!
//! Online checkers exist only for linearizability, and may give up on a key. This works for every specification and
//! model, because a violation in the beginning of a history stays one whatever follows. The intervals grow with the
//! history, so all checks together cost a fixed multiple of the last one.

use std::path::PathBuf;
use std::sync::Arc;
use std::thread::JoinHandle;
use std::time::Duration;

use tribunal_checker::{Consistency, Options, initial};
use tribunal_history::{Event, Outcome, Phase, jsonl};

use crate::config::{Check, History};

/// Shortest interval between two checks.
const INTERVAL_MIN: Duration = Duration::from_secs(2);

/// The interval as a fraction of the time so far.
const INTERVAL_DIVISOR: u32 = 4;

/// A periodic check of a history file that is being written.
pub(crate) struct PeriodicCheck {
    history: PathBuf,
    specification: String,
    options: Options,
    due: Duration,
    running: Option<JoinHandle<Option<String>>>,
}

impl PeriodicCheck {
    pub(crate) fn new(history: PathBuf, specification: &str, options: &Options) -> Self {
        Self {
            history,
            specification: specification.to_owned(),
            // The check at the end explains the violation.
            options: Options {
                findings_max: 1,
                minimise_steps: 1_000,
                ..options.clone()
            },
            due: INTERVAL_MIN,
            running: None,
        }
    }

    /// Starts a check if one is due, and returns a description of the violation if the last one found any. The model
    /// and the further checks are passed each time, because a server may reveal them only after the run has started.
    pub(crate) fn poll(
        &mut self,
        elapsed: Duration,
        model: Option<Consistency>,
        checks: Vec<Arc<dyn Check>>,
    ) -> Option<String> {
        let interval = INTERVAL_MIN.max(elapsed / INTERVAL_DIVISOR);
        if let Some(finished) = self.running.take_if(|thread| thread.is_finished()) {
            self.due = elapsed + interval;
            return finished.join().ok().flatten();
        }
        if self.running.is_none() && elapsed >= self.due {
            let history = self.history.clone();
            let specification = self.specification.clone();
            let options = Options {
                time: Some(interval),
                consistency: model,
                ..self.options.clone()
            };
            // The check at the end reports a history that cannot be read.
            let check = move || find_violation(&specification, model, &checks, &jsonl::read(&history).ok()?, &options);
            self.running = tribunal_world_process::Harness::current()
                .spawn_thread("the periodic check", check)
                .ok();
        }
        None
    }
}

fn find_violation(
    specification: &str,
    model: Option<Consistency>,
    checks: &[Arc<dyn Check>],
    events: &[Event],
    options: &Options,
) -> Option<String> {
    // After the heal the run is about to end, and some checks need all of its final reads.
    let is_heal = |event: &Event| matches!(event, Event::Phase(event) if event.phase >= Phase::Heal);
    if events.iter().any(is_heal) {
        return None;
    }
    let judgement = initial::check_from(specification, model, None, events, options).ok()?;
    if judgement.outcome == Outcome::Fail {
        return Some(judgement.detail.into());
    }

    let history = History::new(events, options);
    let mut results = checks.iter().map(|check| check.check(&history));
    Some(crate::output::sentence(
        results.find(|result| !result.findings.is_empty())?.property.note(),
    ))
}
