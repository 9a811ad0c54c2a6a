//! Parses requests on keys and watches as the workloads `watch` and `kubernetes` record them, into the known changes of
//! keys and the responses of each watch.
//!
//! The format is documented where they are recorded (`workload/src/{watch,requests}/recorded.rs`); requests may also be
//! in the format of the specification `etcd-kv`. Only certain facts count: the revision in a response is that of its
//! change, and a key in a response was changed at its mod revision.

use std::collections::BTreeMap;
use std::fmt;
use std::ops::Bound::{Excluded, Unbounded};

use tribunal_history::{Ending, Operation, Value};

use super::{SPECIFICATION, describe_change};
use crate::spec::fields::{as_list, text_field_or_empty};
use crate::spec::{Fields, ParseOperation};

/// The watch id that stands for all watches of a stream.
const ALL: i64 = -1;

/// The options of a range that leave out keys or values.
const PARTS: [&str; 7] = [
    "limit",
    "keys_only",
    "count_only",
    "min_mod",
    "max_mod",
    "min_create",
    "max_create",
];

/// Maximum nesting of transactions.
const DEPTH_MAX: usize = 16;

/// A change of a key, as far as it is known.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct KnownChange {
    /// The new value; none for a delete.
    pub value: Option<Value>,
    /// Index of the operation that shows it.
    pub shown_by: usize,
}

/// All known changes of keys.
#[derive(Debug, Default)]
pub(crate) struct KnownChanges {
    /// The changes, by key and by revision.
    keys: BTreeMap<String, BTreeMap<i64, KnownChange>>,
    /// Revisions of which every change is known, with the operation that made them and the keys that it changed.
    pub whole: BTreeMap<i64, (usize, Vec<String>)>,
    /// The contents of ranges at a revision, from answers.
    pub lists: Vec<RangeSnapshot>,
}

/// All keys of a range at a revision.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct RangeSnapshot {
    /// Index of the operation that shows it.
    pub operation: usize,
    /// The range.
    pub range: Range,
    /// The revision.
    pub revision: i64,
    /// The values by key.
    pub values: BTreeMap<String, Value>,
}

/// A key or a range of keys, as in a request.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Range {
    /// The key, or the first of the range.
    pub key: String,
    /// The end of the range, exclusive; empty for a single key, `\0` for all following keys.
    pub end: String,
}

impl Range {
    /// Returns whether the range contains a key.
    pub(crate) fn contains(&self, key: &str) -> bool {
        match self.end.as_str() {
            "" => key == self.key,
            "\0" => key >= self.key.as_str(),
            end => key >= self.key.as_str() && key < end,
        }
    }
}

impl KnownChanges {
    /// Returns the change of a key at a revision.
    pub(crate) fn change_at(&self, key: &str, revision: i64) -> Option<&KnownChange> {
        self.keys.get(key)?.get(&revision)
    }

    /// Returns the changes in a range of keys at the revisions `from` to `to`, in order of the keys.
    pub(crate) fn changes_in_range<'a>(
        &'a self,
        range: &'a Range,
        from: i64,
        to: i64,
    ) -> impl Iterator<Item = (i64, &'a str, &'a KnownChange)> {
        let first = self.keys.range(range.key.clone()..);
        let keys = first.take_while(|(key, _)| range.contains(key));
        keys.flat_map(move |(key, changes)| {
            let to = to.max(from.saturating_sub(1));
            let changes = changes.range(from..to.saturating_add(1));
            changes.map(move |(revision, fact)| (*revision, key.as_str(), fact))
        })
    }

    /// Returns the first change of a key between two revisions, if it is known.
    pub(crate) fn first_change_between(&self, key: &str, after: i64, before: i64) -> Option<(i64, &KnownChange)> {
        let mut changes = self.keys.get(key)?.range((Excluded(after), Unbounded));
        let (revision, fact) = changes.next()?;
        (*revision < before).then_some((*revision, fact))
    }

    /// Returns the last revision before another one at which a key was set to a value, if it is known.
    pub(crate) fn last_revision_with_value(&self, key: &str, value: Option<&Value>, before: i64) -> Option<i64> {
        let mut changes = self.keys.get(key)?.range(..before).rev();
        changes
            .find(|(_, fact)| fact.value.as_ref() == value)
            .map(|(revision, _)| *revision)
    }

    /// Records a change, unless it is known already.
    pub(crate) fn add(&mut self, key: &str, revision: i64, value: Option<Value>, shown_by: usize) {
        if revision <= 0 {
            return;
        }
        let changes = self.keys.entry(key.to_owned()).or_default();
        changes.entry(revision).or_insert(KnownChange { value, shown_by });
    }

    /// Records a key in a response.
    fn record_kv(&mut self, kv: &Kv, shown_by: usize) {
        // A key without its value would look like a deleted one.
        if kv.value.is_some() {
            self.add(&kv.key, kv.modified, kv.value.clone(), shown_by);
        }
    }
}

/// A key with its value. Numbers that are not recorded are 0.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Kv {
    /// The key.
    pub key: String,
    /// The value; none if only the key is known.
    pub value: Option<Value>,
    /// The mod revision.
    pub modified: i64,
    /// The create revision.
    pub created: i64,
    /// The number of changes since the key was created.
    pub version: i64,
    /// The lease.
    pub lease: i64,
}

/// An event that a watch received.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct WatchEvent {
    /// The revision.
    pub revision: i64,
    /// The key.
    pub key: String,
    /// The new value; none for a delete.
    pub value: Option<Value>,
    /// The create revision, the version and the lease of the key after a put.
    pub created: i64,
    pub version: i64,
    pub lease: i64,
    /// The previous state of the key, if the event has it.
    pub before: Option<Kv>,
}

impl WatchEvent {
    /// Returns true if the event created the key.
    pub(crate) fn creates_key(&self) -> bool {
        self.version == 1
    }
}

impl fmt::Display for WatchEvent {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let what = describe_change(&self.key, self.value.as_ref());
        write!(f, "the event at revision {} ({what})", self.revision)
    }
}

/// A response to a watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) enum Response {
    /// The events of one response, or of all its fragments.
    Events(Vec<WatchEvent>),
    /// A progress notification: there are no other events up to this revision.
    Progress(i64),
    /// The watch was cancelled, because it needs revisions before this one, which is compacted.
    Compacted(i64),
}

/// A watch.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Watch {
    /// Index of the operation that opened its stream.
    pub operation: usize,
    /// Its ID in the stream.
    pub id: i64,
    /// The watched keys.
    pub range: Range,
    /// The revision at which the watch starts.
    pub first: i64,
    /// True if the request named no start revision.
    pub is_from_now: bool,
    /// The revision of the member when it confirmed the watch.
    pub created: i64,
    /// True if the request asked for previous values.
    pub wants_previous: bool,
    /// True if the client canceled the watch itself.
    pub is_canceled_by_client: bool,
    /// The highest revision that can have been compacted before the stream ended; `i64::MAX` if that is unknown.
    pub compacted_max: i64,
    /// True if puts are filtered out, and true if deletes are.
    pub without: [bool; 2],
    /// The responses.
    pub responses: Vec<Response>,
    /// True if the last events are from a response whose other fragments did not arrive.
    pub is_cut: bool,
    /// True if the watch was cancelled, so that progress notifications do not concern it.
    pub is_over: bool,
    /// The first event that arrived after the watch was cancelled.
    pub after_cancel: Option<WatchEvent>,
}

impl Watch {
    /// Returns the events in order.
    pub(crate) fn events(&self) -> impl DoubleEndedIterator<Item = &WatchEvent> {
        self.responses.iter().flat_map(|response| match response {
            Response::Events(events) => events.as_slice(),
            _ => &[],
        })
    }

    /// Returns the revision up to which the watch claims to have delivered every event.
    pub(crate) fn delivered_revision(&self) -> i64 {
        let last = self
            .events()
            .next_back()
            .map(|event| event.revision.saturating_sub(i64::from(self.is_cut)));
        self.progress_revisions().chain(last).max().unwrap_or(0)
    }

    /// Returns the revisions of its progress notifications.
    pub(crate) fn progress_revisions(&self) -> impl Iterator<Item = i64> {
        self.responses.iter().filter_map(|response| match response {
            Response::Progress(revision) => Some(*revision),
            _ => None,
        })
    }

    /// Returns whether the filters of the watch let a change with this value pass.
    pub(crate) fn passes_filters(&self, value: Option<&Value>) -> bool {
        !self.without[usize::from(value.is_none())]
    }
}

/// Parses a history.
///
/// # Errors
/// Returns an error if an operation is not of this specification.
pub(crate) fn parse_changes_and_watches(
    operations: &[Operation],
) -> Result<(KnownChanges, Vec<Watch>), ParseOperation> {
    let mut known = KnownChanges::default();
    let mut watches = Vec::new();
    for (index, operation) in operations.iter().enumerate() {
        let fields = Fields::with_specification_name(SPECIFICATION, operation);
        let is_answered = operation.ending == Ending::Ok;
        let read = match operation.function.as_str() {
            "watch" if is_answered => parse_stream(operation, index).map(|mut read| watches.append(&mut read)),
            "put" | "delete" | "txn" | "range" if is_answered => {
                let mut answered = KeyResponse {
                    operation: index,
                    revision: operation.revision.map_or(0, |revision| revision.0),
                    changed: Some(Vec::new()),
                };
                let request = (operation.function.as_str(), &operation.input);
                let read = record_response_changes(&mut known, &mut answered, request, &operation.output, DEPTH_MAX);
                if let Some(changed) = answered.changed.filter(|changed| !changed.is_empty()) {
                    known.whole.insert(answered.revision, (index, changed));
                }
                read
            }
            "put" | "delete" | "txn" | "range" | "watch" => Some(()),
            "compact" | "defragment" | "lease-grant" | "lease-revoke" => Some(()),
            _ => {
                let expected = "one of watch, range, put, delete, txn, compact, defragment, lease-grant, lease-revoke";
                return Err(fields.wrong_input(expected));
            }
        };
        read.ok_or_else(|| fields.wrong_output("a request and its response in the format of the `watch` workload"))?;
    }
    // Answers to writers come first, since they are more reliable than other watches.
    for watch in &watches {
        for event in watch.events() {
            known.add(&event.key, event.revision, event.value.clone(), watch.operation);
            if let Some(before) = &event.before {
                known.record_kv(before, watch.operation);
            }
        }
    }
    Ok((known, watches))
}

/// A response to a request on keys.
struct KeyResponse {
    operation: usize,
    revision: i64,
    /// The keys that the request changed; none if they are not all known.
    changed: Option<Vec<String>>,
}

impl KeyResponse {
    fn record_change(&mut self, known: &mut KnownChanges, key: &str, value: Option<Value>) {
        known.add(key, self.revision, value, self.operation);
        if let Some(changed) = &mut self.changed {
            changed.push(key.to_owned());
        }
    }
}

/// Records the changes in the response to a request, or to a part of a transaction. None if it is not in the recorded
/// format.
fn record_response_changes(
    known: &mut KnownChanges,
    answered: &mut KeyResponse,
    (function, input): (&str, &Value),
    output: &Value,
    depth: usize,
) -> Option<()> {
    match function {
        "put" => {
            if let Value::List(_) = output {
                known.record_kv(&parse_kv(output)?, answered.operation);
            }
            if input.get("ignore_value").is_some() {
                // The response does not hold the value that was kept.
                answered.changed = None;
            } else {
                let value = input.get("value").cloned().unwrap_or_else(|| "".into());
                answered.record_change(known, text_field_or_empty(input, "key")?, Some(value));
            }
        }
        "delete" => {
            let previous = output.get("prev").map_or(Some(&[][..]), as_list)?;
            for before in previous {
                let before = parse_kv(before)?;
                known.record_kv(&before, answered.operation);
                answered.record_change(known, &before.key, None);
            }
            if number_field(output, "deleted") > 0 && previous.is_empty() {
                match text_field_or_empty(input, "end")? {
                    "" => answered.record_change(known, text_field_or_empty(input, "key")?, None),
                    _ => answered.changed = None,
                }
            }
        }
        "range" => {
            let kvs: Vec<Kv> = as_list(output.get("kvs")?)?
                .iter()
                .map(parse_kv)
                .collect::<Option<_>>()?;
            if input.get("keys_only").is_none() {
                kvs.iter().for_each(|kv| known.record_kv(kv, answered.operation));
            }
            // In a transaction, a range may see earlier changes of the transaction. Reports of other tools do not hold
            // the revision of a serializable range.
            let at = match number_field(input, "revision") {
                0 => answered.revision,
                requested => requested,
            };
            if at > 0 && depth == DEPTH_MAX && PARTS.iter().all(|name| input.get(name).is_none()) {
                known.lists.push(RangeSnapshot {
                    operation: answered.operation,
                    range: parse_range(input)?,
                    revision: at,
                    values: kvs.into_iter().filter_map(|kv| Some((kv.key, kv.value?))).collect(),
                });
            }
        }
        "txn" => {
            let depth = depth.checked_sub(1)?;
            let succeeded = output.get("succeeded")?.as_bool()?;
            let parts = as_list(input.get(if succeeded { "then" } else { "else" })?)?;
            let answers = output.get("answers").or_else(|| output.get("responses"))?;
            for (part, output) in parts.iter().zip(as_list(answers)?) {
                let Value::Map(part) = part else { return None };
                record_response_changes(known, answered, part.iter().next()?, output, depth)?;
            }
        }
        _ => return None,
    }
    Some(())
}

/// Returns the watches of a stream with their responses. Watches that were never created are left out.
pub(crate) fn parse_stream(operation: &Operation, index: usize) -> Option<Vec<Watch>> {
    let requested = as_list(operation.input.get("watches")?)?;
    let mut watches: Vec<Option<Watch>> = vec![None; requested.len()];
    for response in as_list(operation.output.get("responses")?)? {
        let id = number_field(response, "watch");
        let revision = number_field(response, "revision");
        if id == ALL && response.get("created").is_none() && response.get("canceled").is_none() {
            let open = watches.iter_mut().flatten().filter(|watch| !watch.is_over);
            open.for_each(|watch| watch.responses.push(Response::Progress(revision)));
            continue;
        }
        let number_of = usize::try_from(id).ok().and_then(|id| id.checked_sub(1));
        let Some((number_of, input)) = number_of.and_then(|index| Some((index, requested.get(index)?))) else {
            continue;
        };
        let compacted = number_field(response, "compacted");
        let Some(watch) = &mut watches[number_of] else {
            if response.get("created").is_some() && response.get("canceled").is_none() {
                watches[number_of] = Some(Watch {
                    is_canceled_by_client: operation.input.get("cancel").is_some(),
                    ..new_watch(input, (index, id), revision)?
                });
            }
            continue;
        };
        let was_over = watch.is_over;
        watch.is_over |= response.get("canceled").is_some() || compacted > 0;
        if compacted > 0 {
            watch.responses.push(Response::Compacted(compacted));
        } else if let Some(events) = response.get("events") {
            let mut events: Vec<WatchEvent> = as_list(events)?.iter().map(parse_event).collect::<Option<_>>()?;
            if was_over && watch.after_cancel.is_none() {
                watch.after_cancel = events.first().cloned();
            }
            // Etcd reads the revision for its response after it has started the watch, so "now" may be earlier.
            if let (0, [], Some(event)) = (number_field(input, "revision"), &watch.responses[..], events.first()) {
                // The first change of a store has revision 2.
                watch.first = watch.first.min(event.revision.max(2));
            }
            // A client that did not request fragments takes each one for a whole response.
            let joins_fragments = input.get("fragment").and_then(Value::as_bool) == Some(true);
            match watch.responses.last_mut() {
                Some(Response::Events(before)) if watch.is_cut => before.append(&mut events),
                _ => watch.responses.push(Response::Events(events)),
            }
            watch.is_cut = joins_fragments && response.get("fragment").is_some();
        } else if !watch.is_over && response.get("created").is_none() {
            watch.responses.push(Response::Progress(revision));
        }
    }
    Some(watches.into_iter().flatten().collect())
}

/// Returns a new watch without responses.
fn new_watch(input: &Value, (operation, id): (usize, i64), revision: i64) -> Option<Watch> {
    let filters = input.get("without").map_or(Some(&[][..]), as_list)?;
    let is_without = |kind: &str| filters.iter().any(|filter| filter.as_text() == Some(kind));
    Some(Watch {
        operation,
        id,
        range: parse_range(input)?,
        // Without a start revision, a watch starts after the revision in the answer at the latest.
        first: match number_field(input, "revision") {
            0 => revision.saturating_add(1),
            first => first,
        },
        is_from_now: number_field(input, "revision") == 0,
        created: revision,
        wants_previous: input.get("prev").and_then(Value::as_bool) == Some(true),
        is_canceled_by_client: false,
        compacted_max: i64::MAX,
        without: [is_without("put"), is_without("delete")],
        responses: Vec::new(),
        is_cut: false,
        is_over: false,
        after_cancel: None,
    })
}

fn parse_event(event: &Value) -> Option<WatchEvent> {
    let before = event
        .get("prev")
        .map_or(Some(None), |before| parse_kv(before).map(Some))?;
    if let Some(put) = event.get("put") {
        let kv = parse_kv(put)?;
        return Some(WatchEvent {
            revision: kv.modified,
            created: kv.created,
            version: kv.version,
            lease: kv.lease,
            key: kv.key,
            value: kv.value,
            before,
        });
    }
    let [key, revision] = as_list(event.get("delete")?)? else {
        return None;
    };
    Some(WatchEvent {
        revision: revision.as_int()?,
        key: key.as_text()?.to_owned(),
        value: None,
        created: 0,
        version: 0,
        lease: 0,
        before,
    })
}

fn parse_kv(value: &Value) -> Option<Kv> {
    if let Value::Map(fields) = value {
        return Some(Kv {
            key: text_field_or_empty(value, "key")?.to_owned(),
            value: fields.get("value").cloned(),
            modified: number_field(value, "mod"),
            created: number_field(value, "create"),
            version: number_field(value, "version"),
            lease: number_field(value, "lease"),
        });
    }
    let [key, value, Value::Int(created), modified, version, lease] = as_list(value)? else {
        return None;
    };
    Some(Kv {
        key: key.as_text()?.to_owned(),
        value: Some(value.clone()),
        modified: modified.as_int()?,
        created: *created,
        version: version.as_int()?,
        lease: lease.as_int().unwrap_or(0),
    })
}

fn parse_range(input: &Value) -> Option<Range> {
    // An empty key stands for the smallest one.
    let key = match text_field_or_empty(input, "key")? {
        "" => "\0",
        key => key,
    };
    Some(Range {
        key: key.to_owned(),
        end: text_field_or_empty(input, "end")?.to_owned(),
    })
}

/// Returns the number in a field; 0 if it is absent.
pub(crate) fn number_field(value: &Value, name: &str) -> i64 {
    value.get(name).and_then(Value::as_int).unwrap_or(0)
}
