//! What a history from another tool leaves open: its model, the meaning of its values, and the numbers of its clients
//! and lines.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};

use anyhow::{Context as _, anyhow, bail};
use tribunal_checker::{CheckError, Consistency, ConsistencyModel, HistoryVerdict, Options};
use tribunal_history::import::edn::Position;
use tribunal_history::import::{self, EventPositions, ReadOptions, Stream};
use tribunal_history::text::{listed, plural};
use tribunal_history::time::moment;
use tribunal_history::{Event, Finding, Outcome, ProcessId, Seq, Value};
use tribunal_reports::shell_word;

/// Returns the model to check against; `None` for the default of the specification.
pub fn select_consistency_model(
    requested: Option<ConsistencyModel>,
    stream: &Stream,
    history: &Path,
) -> anyhow::Result<Option<ConsistencyModel>> {
    const STRONGEST: Consistency = Consistency::StrongSessionSerializable;
    match requested {
        _ if stream.has_real_time() => Ok(requested),
        Some(model) if STRONGEST.implies(model.nearest()) => {
            if let Some(with_sessions) = ConsistencyModel::named(&format!("strong-session-{model}")) {
                status!(
                    "{}: {model} ignores the order within a session, unlike the level of that name in Plume and \
                     dbcop; to include it, use --consistency {with_sessions}",
                    history.display()
                );
            }
            Ok(requested)
        }
        Some(model) => bail!(
            "{}: the history has no timestamps, so it cannot be checked against {model}; use --consistency \
             {STRONGEST} or a weaker model",
            history.display()
        ),
        None => {
            status!(
                "{}: the history has no timestamps, so it is checked against {STRONGEST}",
                history.display()
            );
            Ok(Some(STRONGEST.into()))
        }
    }
}

/// Returns an error if a history violates `mutex` only because its values were not taken for the names of locks.
/// `value_field` is the field with those values, if a mapping could state its role.
pub fn reject_conflated_locks(
    judgement: &HistoryVerdict,
    (events, options): (&[Event], &Options),
    history: &Path,
    value_field: Option<&str>,
) -> anyhow::Result<()> {
    let as_names = || tribunal_checker::check("named-mutex", events, options);
    if judgement.specification == "mutex"
        && judgement.outcome == Outcome::Fail
        && as_names().is_ok_and(|named| named.outcome != Outcome::Fail)
    {
        let ignoring =
            value_field.map(|field| format!(" --mapping {}", shell_word(&format!("fields.{field:?}=\"ignore\""))));
        bail!(
            "{}: the history is ambiguous. If the values in it are names of different locks, use --spec named-mutex. If \
             there is only one lock, use --spec mutex{}, which reports a violation",
            history.display(),
            ignoring.unwrap_or_default()
        );
    }
    Ok(())
}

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

/// Returns an error unless the arguments of `--merge` are different files.
pub fn require_distinct_files(files: &[PathBuf]) -> anyhow::Result<()> {
    let mut seen = BTreeSet::new();
    for file in files {
        if file.is_dir() || file == Path::new("-") {
            bail!(
                "{}: --merge takes files, not directories or standard input",
                file.display()
            );
        }
        if !seen.insert(
            file.canonicalize()
                .with_context(|| format!("cannot read {}", file.display()))?,
        ) {
            bail!("{}: pass each file to --merge only once", file.display());
        }
    }
    Ok(())
}

/// Returns true if a model constrains the order of each client's operations, but not real time.
fn is_session_order_model(model: ConsistencyModel) -> bool {
    model.nearest().is_weaker() || model == ConsistencyModel::Causal || model.name().starts_with("strong-session-")
}

/// Most lines that a finding lists.
const LINES_MAX: usize = 12;

/// The file that events came from, for messages in its own terms.
#[derive(Clone)]
pub struct HistorySource<'a> {
    history: &'a Path,
    positions: EventPositions,
    /// See [`Stream::origins`].
    clients: BTreeMap<ProcessId, ProcessId>,
    options: ReadOptions,
    lacks_clients: bool,
    has_ties: bool,
    overlaps: usize,
}

impl<'a> HistorySource<'a> {
    pub fn from_stream(stream: &Stream, history: &'a Path, options: &ReadOptions) -> Self {
        let positions = stream.positions();
        let clients = stream.origins();
        Self {
            history,
            positions,
            clients,
            options: options.clone(),
            lacks_clients: stream.lacks_clients(),
            has_ties: stream.has_ties(),
            overlaps: stream.overlaps(),
        }
    }

    /// Adds the file and the position to an error. `inserted` is the number of events that were put before the file's.
    pub fn add_location_to_error(&self, error: CheckError, inserted: u64) -> anyhow::Error {
        let seq = error.event().and_then(|seq| seq.0.checked_sub(inserted)).map(Seq);
        anyhow!(error).context(format!("{}: cannot be checked", self.format_location(seq)))
    }

    /// Returns the file, with the line and the column of an event if they are known.
    pub fn format_location(&self, seq: Option<Seq>) -> String {
        let position = seq.and_then(|seq| {
            let of_row = self.positions.iter().find(|(other, _)| *other == seq);
            of_row.map(|(_, at)| at).or_else(|| import::position(self.history, seq))
        });
        match position.map(|at| self.options.locate(self.history, at)) {
            Some((file, at)) => format!("{}:{at}", file.display()),
            None => self.history.display().to_string(),
        }
    }

    /// Returns the positions of the rows that complete a finding's operations.
    pub fn completion_positions(&self, finding: &Finding, inserted: u64) -> Vec<Position> {
        let ends: BTreeSet<u64> = finding
            .operations
            .iter()
            .filter_map(|one| one.completed?.0.checked_sub(inserted))
            .collect();
        self.positions
            .iter()
            .filter(|(seq, _)| ends.contains(&seq.0))
            .map(|(_, at)| at)
            .collect()
    }

    /// Returns true if the verdict on a history that begins with `first` depends on the clients of all its operations.
    pub fn needs_all_clients(&self, specification: &str, model: Option<ConsistencyModel>, first: &[Event]) -> bool {
        let may_lack_sessions = model.is_some_and(is_session_order_model) && has_one_client_per_operation(first);
        let has_renumbered_owners = specification == "reentrant-mutex" && !self.clients.is_empty();
        has_renumbered_owners || (may_lack_sessions && !self.lacks_clients)
    }

    /// Limits a verdict to what the file says about the order of each client's operations. Returns true if that leaves
    /// its model untested.
    pub fn limit_verdict_to_known_sessions(
        &self,
        verdict: &mut HistoryVerdict,
        events: &[Event],
        is_loaded: bool,
    ) -> bool {
        let is_pass = verdict.outcome == Outcome::Pass;
        if !is_session_order_model(verdict.model()) {
            if is_pass && self.has_ties && !is_loaded && verdict.consistency == Consistency::Linearizable {
                verdict.add_gap("the order of a client's operations with equal times");
            }
            return false;
        }

        if is_pass && (self.lacks_clients || has_one_client_per_operation(events)) {
            let cause = match self.lacks_clients {
                true => "the file does not say which client ran each operation",
                false => "no client ran more than one operation",
            };
            verdict.outcome = Outcome::Vacuous;
            verdict.detail = format!(
                "{cause}, so {} was not tested; name the field with --mapping 'fields.NAME=\"client\"'",
                verdict.model()
            );
            return true;
        }

        if is_pass && verdict.model() == Consistency::MonotonicReads.into() {
            verdict.add_gap("the order in which the values were written, which `sequential` checks");
        }
        if is_pass && self.overlaps > 0 {
            verdict.add_gap(&format!(
                "the order across {} in which a client's operations overlap",
                plural(self.overlaps, "place")
            ));
        }
        false
    }

    /// Keeps a client the owner of its reentrant locks after it continued as another process.
    pub fn assign_lock_owners(&self, specification: &str, events: &mut [Event]) {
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
    pub fn annotate_findings(&self, judgement: &mut HistoryVerdict, inserted: u64) {
        for finding in &mut judgement.findings {
            for operation in &mut finding.operations {
                operation.process = *self.clients.get(&operation.process).unwrap_or(&operation.process);
            }
            finding.sentence = restore_client_numbers(&finding.sentence, &self.clients);
            if let Some(lines) = self.describe_source_lines(finding, inserted) {
                finding.context = format!("{} {lines}", finding.context).trim_start().to_owned();
            }
        }
        judgement.detail = restore_client_numbers(&judgement.detail, &self.clients);
    }

    /// Returns a sentence with the lines on which a finding's operations start, unless it would add nothing.
    fn describe_source_lines(&self, finding: &Finding, inserted: u64) -> Option<String> {
        let operations = finding.operations.iter();
        let starts: BTreeSet<u64> = operations
            .filter_map(|one| one.invoked.0.checked_sub(inserted))
            .collect();
        let rows = self.positions.iter().filter(|(seq, _)| starts.contains(&seq.0));
        if !self.options.merged_files().is_empty() {
            let places = rows.map(|(_, at)| self.options.locate(self.history, at));
            let places = places.map(|(file, at)| format!("{}:{}", file.display(), at.line));
            return (1..=LINES_MAX)
                .contains(&starts.len())
                .then(|| format!("The operations start at {}.", listed(places)));
        }

        let lines: BTreeSet<usize> = rows.map(|(_, at)| at.line).collect();
        let is_needed = !moment(finding.time_ns).starts_with("line") && (2..=LINES_MAX).contains(&lines.len());
        is_needed.then(|| format!("The operations start on lines {} of the file.", listed(lines)))
    }
}

fn restore_client_numbers(text: &str, origins: &BTreeMap<ProcessId, ProcessId>) -> String {
    // A sentence may begin with the word, so its first letter is not matched.
    let mut parts = text.split_inclusive("lient ");
    let mut renumbered = parts.next().unwrap_or_default().to_owned();
    for part in parts {
        let (number, rest) = part.split_at(part.bytes().take_while(u8::is_ascii_digit).count());
        match number.parse().ok().and_then(|number| origins.get(&ProcessId(number))) {
            Some(origin) => renumbered += &format!("{origin}{rest}"),
            None => renumbered += part,
        }
    }
    renumbered
}
