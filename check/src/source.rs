//! The clients and lines of the file that events came from, and what they leave open.

use std::collections::{BTreeMap, BTreeSet};
use std::path::Path;

use anyhow::anyhow;
use tribunal_checker::{CheckError, Consistency, HistoryVerdict};
use tribunal_history::import::{self, EventPositions, ReadOptions, Stream};
use tribunal_history::text::{listed, plural};
use tribunal_history::time::Label;
use tribunal_history::{Event, Finding, Outcome, ProcessId, Seq, Value, text};

/// Returns true if the clients of a history look like the IDs of requests. A short example may be meant that way.
fn has_one_client_per_operation(events: &[Event]) -> bool {
    const OPERATIONS_MIN: usize = 20;

    let mut clients = BTreeSet::new();
    let are_distinct = events.iter().all(|event| match event {
        Event::Invoke(call) => clients.insert(call.process),
        _ => true,
    });
    are_distinct && clients.len() >= OPERATIONS_MIN
}

/// Returns true if all operations of a history belong to the same client.
pub(super) fn has_single_client(events: &[Event]) -> bool {
    let mut clients = events.iter().filter_map(|event| match event {
        Event::Invoke(call) => Some(call.process),
        _ => None,
    });
    clients
        .next()
        .is_some_and(|first| clients.all(|client| client == first))
}

/// Returns true if a model constrains the order of each client's operations, but not real time.
fn is_session_order_model(model: Consistency) -> bool {
    model.is_weaker() || model == Consistency::Causal || model.name().starts_with("strong-session-")
}

/// Most lines that a finding lists.
const LINES_MAX: usize = 12;

/// The file that events came from, for messages in its own terms.
#[derive(Clone)]
pub(crate) struct HistorySource<'a> {
    history: &'a Path,
    positions: EventPositions,
    /// See [`Stream::origins`].
    clients: BTreeMap<ProcessId, ProcessId>,
    options: ReadOptions,
    lacks_clients: bool,

    overlaps: usize,
}

impl<'a> HistorySource<'a> {
    pub(crate) fn from_stream(stream: &Stream, history: &'a Path, options: &ReadOptions) -> Self {
        let positions = stream.positions();
        let clients = stream.origins();
        let settings = stream.settings();
        Self {
            history,
            positions,
            clients,
            options: options.clone(),
            lacks_clients: settings.lacks_clients,

            overlaps: settings.overlaps,
        }
    }

    /// Adds the file and the position to an error.
    pub(crate) fn add_location_to_error(&self, error: CheckError) -> anyhow::Error {
        let seq = error.event();
        anyhow!(error).context(format!("{}: cannot be checked", self.format_location(seq)))
    }

    /// Returns the file, with the line and the column of an event if they are known.
    pub(crate) fn format_location(&self, seq: Option<Seq>) -> String {
        let position = seq.and_then(|seq| {
            let of_row = self.positions.iter().find(|(other, _)| *other == seq);
            // Opening a named pipe again would wait for a writer.
            of_row
                .map(|(_, at)| at)
                .or_else(|| self.history.is_file().then(|| import::position(self.history, seq))?)
        });
        match position.map(|at| self.options.locate(self.history, at)) {
            Some((file, at)) => format!("{}:{at}", file.display()),
            None => self.history.display().to_string(),
        }
    }

    /// Returns true if the verdict on a history that begins with `first` depends on the clients of all its operations.
    pub(crate) fn needs_all_clients(&self, specification: &str, model: Option<Consistency>, first: &[Event]) -> bool {
        let may_lack_sessions = model.is_some_and(is_session_order_model) && has_one_client_per_operation(first);
        let has_renumbered_owners = specification == "reentrant-mutex" && !self.clients.is_empty();
        has_renumbered_owners || (may_lack_sessions && !self.lacks_clients)
    }

    /// Limits a verdict to what the file says about the order of each client's operations.
    pub(crate) fn limit_verdict_to_known_sessions(&self, verdict: &mut HistoryVerdict, events: &[Event]) {
        let is_pass = verdict.outcome == Outcome::Pass;
        if !is_session_order_model(verdict.consistency) {
            return;
        }

        let is_untested = verdict.outcome == Outcome::Vacuous && verdict.reads > 0;
        if (is_pass || is_untested) && (self.lacks_clients || has_one_client_per_operation(events)) {
            let cause = match self.lacks_clients {
                true => "the file does not say which client ran each operation",
                false => "no client ran more than one operation",
            };
            verdict.outcome = Outcome::Vacuous;
            verdict.detail = text!(
                "{cause}, so {} was not tested; name the field with --mapping 'fields.NAME=\"client\"'",
                verdict.consistency
            );
            return;
        }

        if is_pass && verdict.consistency == Consistency::MonotonicReads {
            verdict.add_gap("the order in which the values were written, which `sequential` checks");
        }
        if is_pass && self.overlaps > 0 {
            verdict.add_gap(&format!(
                "the order across {} in which a client's operations overlap",
                plural(self.overlaps, "place")
            ));
        }
    }

    /// Keeps a client the owner of its reentrant locks after it continued as another process.
    pub(crate) fn assign_lock_owners(&self, specification: &str, events: &mut [Event]) {
        for event in events.iter_mut().filter(|_| specification == "reentrant-mutex") {
            if let Event::Invoke(call) = event
                && let Some(client) = self.clients.get(&call.process)
                && call.input.get("value").is_none()
            {
                let key = call.input.get("key").map(|key| ("key", key.clone()));
                let owner = ("value", Value::Int(i64::from(client.0)));
                call.input = Value::Map(key.into_iter().chain([owner]).collect());
            }
        }
    }

    /// Names the clients in the findings as the file does, and adds the lines of their operations.
    pub(crate) fn annotate_findings(&self, judgement: &mut HistoryVerdict) {
        let number = |process: ProcessId| self.clients.get(&process).copied();
        for finding in &mut judgement.findings {
            finding.renumber_clients(number);
            if let Some(lines) = self.describe_source_lines(finding) {
                finding.context += if finding.context.is_empty() { "" } else { " " };
                finding.context += lines;
            }
        }
        judgement.detail = judgement.detail.with_client_numbers(number);
    }

    /// Returns a sentence with the lines on which a finding's operations start, unless it would add nothing.
    fn describe_source_lines(&self, finding: &Finding) -> Option<String> {
        let operations = finding.operations.iter();
        let starts: BTreeSet<u64> = operations.map(|one| one.invoked.0).collect();
        let rows = self.positions.iter().filter(|(seq, _)| starts.contains(&seq.0));
        if !self.options.merged_files().is_empty() {
            let places = rows.map(|(_, at)| self.options.locate(self.history, at));
            let places = places.map(|(file, at)| format!("{}:{}", file.display(), at.line));
            return (1..=LINES_MAX)
                .contains(&starts.len())
                .then(|| format!("The operations start at {}.", listed(places)));
        }

        let lines: BTreeSet<usize> = rows.map(|(_, at)| at.line).collect();
        let is_needed = Label::of(finding.time_ns) != Some(Label::Line) && (2..=LINES_MAX).contains(&lines.len());
        is_needed.then(|| format!("The operations start on lines {} of the file.", listed(lines)))
    }
}
