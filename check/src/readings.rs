//! The rule that no verdict silently depends on a guess.
//!
//! Each guess has a flag that replaces it, so another reading of a history is the same check with another request.
//!
//! [`alternatives`](super::alternatives) compares the readings that the importer proposes. This module compares those
//! that change the specification or the beginning of the history.

use std::collections::BTreeMap;

use anyhow::bail;
use tribunal_checker::{HistoryVerdict, Options, initial};
use tribunal_history::import::{Ambiguity, ImportError};
use tribunal_history::{CheckSettings, Event, Outcome, Value};
use tribunal_reports::shell_word;

use super::decide::Decision;
use super::resolve::ResolvedHistory;
use super::{CheckMonitor, CheckRequest, HistoryCheck, InitialState};

/// Specifications that are inferred because the tool that writes such operations uses them, each with a stricter one.
const CONVENTIONS: [(&str, &str); 2] = [("long-fork", "rw-register"), ("kafka", "log")];

/// A monitor with the limits of another one, for a check that the user does not see.
pub(super) struct SilentMonitor<'a>(pub &'a dyn CheckMonitor);

impl CheckMonitor for SilentMonitor<'_> {
    fn limits(&self) -> Options {
        self.0.limits()
    }
}

impl HistoryCheck<'_> {
    /// Returns true if [`compare_readings`](Self::compare_readings) may reject the history.
    pub(super) fn has_other_readings(&self, history: &ResolvedHistory<'_>) -> bool {
        history
            .stream
            .interpretation()
            .is_some_and(|read| !read.ambiguities().is_empty())
            || history.stream.doubt_about_beginning().is_some()
            || self.may_have_named_locks(history, &history.settings)
            || guesses_initial_registers(&history.settings)
    }

    /// Returns an error unless the events and the settings of the history are all that its verdict depends on. Warns about
    /// the parts of the file that the events lack.
    pub(super) fn require_self_contained(&self, history: &ResolvedHistory<'_>, flag: &str) -> anyhow::Result<()> {
        if !history.stream.format().is_own() {
            self.warn_about_omissions(&history.stream, flag);
        }
        if self.has_other_readings(history) || self.checks_watches_too(history) {
            let monitor = &SilentMonitor(self.monitor);
            let decision = HistoryCheck { monitor, ..*self }.decide()?;
            if let Some(entries) = &decision.added_mapping {
                bail!(
                    "{}: it has a violation that {flag} would omit; add {entries}",
                    self.input
                );
            }
            if decision
                .other_verdicts
                .iter()
                .any(|other| other.outcome == Outcome::Fail)
            {
                bail!(
                    "{}: its watches have a violation that {flag} would omit; choose --spec watch or --spec etcd-kv",
                    self.input
                );
            }
        }
        Ok(())
    }

    /// Returns an error that asks for a flag if another reading of the history gets another verdict.
    pub(super) fn compare_readings(
        &self,
        history: &ResolvedHistory<'_>,
        decision: &mut Decision,
    ) -> anyhow::Result<()> {
        let outcome = decision.verdict.outcome;
        if matches!(outcome, Outcome::Unknown | Outcome::Error) {
            return Ok(());
        }

        if outcome == Outcome::Fail && self.may_have_named_locks(history, &decision.settings) {
            self.compare_locks(history)?;
        }
        let checked = self.compare_alternatives(history, decision)?;
        self.compare_beginnings(history, outcome)?;
        if outcome != Outcome::Fail && guesses_initial_registers(&decision.settings) {
            self.compare_initial_registers(&mut decision.verdict)?;
        }
        if outcome == Outcome::Pass && decision.settings.is_inferred && history.models.is_empty() {
            self.name_stricter_specification(&mut decision.verdict)?;
        }
        self.check_details(history, decision, &checked)
    }

    /// Checks the history with a changed request. Returns `None` if the file makes no sense under that reading.
    fn decide_with(&self, change: impl FnOnce(&mut CheckRequest)) -> anyhow::Result<Option<Decision>> {
        self.decide_briefly_with(false, change)
    }

    /// Like [`decide_with`](Self::decide_with). If `is_optional`, a hard search must not cost the verdict that exists.
    pub(super) fn decide_briefly_with(
        &self,
        is_optional: bool,
        change: impl FnOnce(&mut CheckRequest),
    ) -> anyhow::Result<Option<Decision>> {
        Ok(self
            .try_request(is_optional, change)?
            .ok()
            .map(|(decision, _)| decision))
    }

    /// Like [`decide_briefly_with`](Self::decide_briefly_with). Returns the ambiguities that are left, or the reason why the
    /// file makes no sense under that reading.
    pub(super) fn try_request(
        &self,
        is_optional: bool,
        change: impl FnOnce(&mut CheckRequest),
    ) -> anyhow::Result<anyhow::Result<(Decision, Vec<Ambiguity>)>> {
        let mut request = self.request.clone();
        request.measures_sensitivity = false;
        change(&mut request);

        let limits = self.monitor.limits();
        let share = Options {
            time: limits.time.map(|left| left / 8),
            ..limits
        };
        let silent = SilentMonitor(self.monitor);
        let other = HistoryCheck {
            request: &request,
            monitor: if is_optional { &share } else { &silent },
            ..*self
        };
        let decided = other.resolve(&request.read_options()).and_then(|mut history| {
            let decision = match request.parse_own_model()? {
                Some(model) => other.apply_own_model(&model, &mut history)?,
                None => other.decide_reading(&mut history)?,
            };
            let ambiguities = history.stream.interpretation().map(|read| read.ambiguities().to_vec());
            Ok((decision, ambiguities.unwrap_or_default()))
        });
        match decided {
            Err(error)
                if error.is::<std::io::Error>() || matches!(error.downcast_ref(), Some(ImportError::Io { .. })) =>
            {
                Err(error)
            }
            decided => Ok(decided),
        }
    }

    /// Returns the outcome with a changed request, if it contradicts `outcome` or makes a pass uncertain.
    fn other_outcome(
        &self,
        outcome: Outcome,
        change: impl FnOnce(&mut CheckRequest),
    ) -> anyhow::Result<Option<Outcome>> {
        let other = self.decide_with(change)?.map(|decision| decision.verdict.outcome);
        Ok(other.filter(|other| differs(outcome, *other)))
    }

    fn compare_beginnings(&self, history: &ResolvedHistory<'_>, outcome: Outcome) -> anyhow::Result<()> {
        let Some(doubt) = history.stream.doubt_about_beginning() else {
            return Ok(());
        };
        // An excerpt allows everything that a complete history does.
        let is_excerpt = history.settings.is_excerpt;
        let initial = match (is_excerpt, outcome == Outcome::Fail) {
            (true, false) => InitialState::Value(Value::Null),
            (false, true) => InitialState::Unknown,
            _ => return Ok(()),
        };
        let Some(other) = self.other_outcome(outcome, |request| request.initial = Some(initial))? else {
            if !is_excerpt {
                self.note(&format!(
                    "{doubt}; if the beginning of the history is missing, use --initial unknown"
                ));
            }
            return Ok(());
        };

        let [excerpt, complete] = if is_excerpt { [outcome, other] } else { [other, outcome] }.map(describe);
        let options = self.request.read_options();
        let (file, at) = options.locate(self.input.path(), doubt.at);
        bail!(
            "{}:{at}: {doubt}, so the beginning of the history may be missing. If it is, use --initial unknown, and the \
             history {excerpt}. If it is complete, use --initial nil, and it {complete}",
            file.display()
        )
    }

    fn may_have_named_locks(&self, history: &ResolvedHistory<'_>, settings: &CheckSettings) -> bool {
        settings.specification.as_deref() == Some("mutex")
            && self.input.manifest.is_none()
            && (settings.is_inferred || inferred_value_field(history).is_some())
    }

    /// Returns an error if a history violates `mutex` only because its values were not taken for the names of locks.
    fn compare_locks(&self, history: &ResolvedHistory<'_>) -> anyhow::Result<()> {
        let named = self.decide_with(|request| request.specification = Some("named-mutex".to_owned()))?;
        if named.is_none_or(|named| named.verdict.outcome == Outcome::Fail) {
            return Ok(());
        }
        let ignoring = inferred_value_field(history)
            .map(|field| format!(" --mapping {}", shell_word(&format!("fields.{field:?}=\"ignore\""))));
        bail!(
            "{}: the history is ambiguous. If the values in it are names of different locks, use --spec named-mutex. If \
             there is only one lock, use --spec mutex{}, which reports a violation",
            self.input,
            ignoring.unwrap_or_default()
        )
    }

    /// Compares Knossos' `multi-register` with registers that start empty, and whose reads of null mean that.
    fn compare_initial_registers(&self, verdict: &mut HistoryVerdict) -> anyhow::Result<()> {
        let strict = self.decide_with(|request| request.initial = Some(InitialState::Value(Value::Null)))?;
        let Some(strict) = strict.filter(|strict| {
            strict.verdict.outcome != Outcome::Pass && differs(verdict.outcome, strict.verdict.outcome)
        }) else {
            return Ok(());
        };
        let other = describe(strict.verdict.outcome);

        if let Some(events) = without_unknown_reads(strict.events) {
            let rest = initial::check_from(
                "multi-register",
                self.request.consistency,
                Some(&Value::Null),
                &events,
                &self.monitor.limits(),
            )?;
            if rest.outcome == Outcome::Pass {
                verdict.add_gap(&format!(
                    "reads of nil, which Knossos ignores; with --initial nil, the history {other}"
                ));
                return Ok(());
            }
        }
        bail!(
            "{}: the history is ambiguous. If the registers start empty and a read of null means that, use --initial nil, \
             and it {other}. If they start with a value, pass that to --initial. To accept any initial values and \
             ignore reads of null, use --spec multi-register, and it {}",
            self.input,
            describe(verdict.outcome)
        )
    }

    fn name_stricter_specification(&self, verdict: &mut HistoryVerdict) -> anyhow::Result<()> {
        if let Some((usual, stricter)) = CONVENTIONS
            .into_iter()
            .find(|(usual, _)| *usual == verdict.specification)
            && self.other_outcome(verdict.outcome, |request| {
                request.specification = Some(stricter.to_owned())
            })? == Some(Outcome::Fail)
        {
            verdict.add_gap(&format!(
                "more than {usual} requires; with --spec {stricter}, the history has a violation"
            ));
        }
        Ok(())
    }
}

fn guesses_initial_registers(settings: &CheckSettings) -> bool {
    settings.is_inferred && settings.specification.as_deref() == Some("multi-register") && settings.initial.is_none()
}

fn inferred_value_field<'a>(history: &'a ResolvedHistory<'_>) -> Option<&'a str> {
    history.stream.interpretation()?.inferred_value_field()
}

/// Removes the steps `[:read key nil]` from transactions that returned other values, since that is Knossos' notation for a
/// partly unknown result. Returns `None` if there are none.
fn without_unknown_reads(mut events: Vec<Event>) -> Option<Vec<Event>> {
    let is_nil_read = |step: &Value| match step.as_elements()? {
        [Value::Literal(function), _, value] if function == ":read" => Some(value.is_null()),
        _ => None,
    };

    let mut has_changed = false;
    let mut inputs = BTreeMap::new();
    for event in &mut events {
        match event {
            Event::Invoke(call) => drop(inputs.insert(call.process, &mut call.input)),
            Event::Ok(end) => {
                if let (Value::List(steps), Some(Value::Map(input))) = (&mut end.output, inputs.remove(&end.process))
                    && steps.iter().any(|step| is_nil_read(step) == Some(false))
                {
                    has_changed |= steps.extract_if(.., |step| is_nil_read(step) == Some(true)).count() > 0;
                    input.insert("value", Value::List(steps.clone()));
                }
            }
            _ => {}
        }
    }
    has_changed.then_some(events)
}

pub(super) fn differs(outcome: Outcome, other: Outcome) -> bool {
    match other {
        Outcome::Error => false,
        Outcome::Unknown => outcome == Outcome::Pass,
        Outcome::Vacuous => outcome == Outcome::Fail,
        _ => other != outcome,
    }
}

pub(super) fn describe(outcome: Outcome) -> &'static str {
    match outcome {
        Outcome::Pass => "passes",
        Outcome::Fail => "has a violation",
        Outcome::Vacuous => "tests nothing",
        Outcome::Unknown | Outcome::Error => "cannot be decided",
    }
}
