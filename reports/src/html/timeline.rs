//! The data of the timeline. `script/data.js` has the types of the same data, and reads it.
//!
//! Times are microseconds since the start of the run. The data is compressed, and the complete values of operations and
//! log lines are separate, so that the page can open without them.

use std::collections::{BTreeMap, BTreeSet};
use std::io::BufWriter;

use base64::Engine as _;
use base64::prelude::BASE64_STANDARD;
use flate2::Compression;
use flate2::write::GzEncoder;
use serde::Serialize;
use serde_json::{Value as Json, json};
use tribunal_history::time::{Label, UNTIMED_NS, is_time};
use tribunal_history::{Ending, Event, Finding, NodeId, NodeState, Operation, Phase, Report, Value};

use super::context::{FindingContext, RunData};
use super::log_text::ShortLine;
use super::operations::{self, Annotation, brief};
use crate::words;

/// Maximum number of operations. Of a longer history, the page has those around the first finding.
const OPERATIONS_MAX: usize = 120_000;

/// Maximum number of faults, of leaders, and of changes of node states.
const SPANS_MAX: usize = 20_000;

/// Maximum lengths of texts, in characters.
const LABEL_CHARS_MAX: usize = 160;
const DETAIL_CHARS_MAX: usize = 2_000;

/// Number of bytes for the complete values of all operations. The longest values are truncated to fit.
const VALUES_BYTES_MAX: usize = 3 << 20;

/// Bounds for the length at which a value is truncated. Values in findings get the upper one.
const VALUE_BYTES: [usize; 2] = [300, 100_000];

/// Gives operations their labels and states, given a report and all operations of its history. It returns an annotation
/// for each operation, or none at all.
pub type Annotate = fn(&Report, &[Operation]) -> Vec<Annotation>;

/// The timeline's data, as compressed JSON in base64.
pub(crate) struct EncodedTimeline {
    pub data: String,
    pub details: String,
    /// Number of operations in it.
    pub operations: usize,
}

#[derive(Serialize)]
struct TimelineData {
    #[serde(flatten)]
    lanes: Json,
    keys: Vec<String>,
    operations: Vec<OperationRow>,
    lines: Vec<LineRow>,
}

/// Increase of `seq`, increase of the start, length, lane, process, node, ending, label, error, and ranges of keys.
type OperationRow = (
    u64,
    i64,
    Option<i64>,
    usize,
    u32,
    u16,
    u8,
    String,
    String,
    Vec<[usize; 2]>,
);

/// Time, node, level, text, and the number of the node's lines that are omitted before it.
type LineRow = (i64, u16, u8, String, u64);

#[derive(Serialize)]
struct TimelineDetails {
    /// The names and values of each operation's properties.
    operations: Vec<Vec<(&'static str, String)>>,
    /// Each log line as it was written, unless that is its text in [`TimelineData`].
    lines: Vec<Option<String>>,
}

/// Returns the timeline of a run; `None` if nothing happened over time.
pub(crate) fn encode(run: &RunData<'_>, annotate: Annotate) -> Option<EncodedTimeline> {
    let report = run.report;
    if run.events.is_empty() && report.faults.is_empty() && run.logs.lines.is_empty() {
        return None;
    }
    let clock = PageClock::from_run(run);
    let shown = visible_operations(run);
    let annotations = annotations(run, annotate);
    let accesses: Vec<_> = shown
        .iter()
        .map(|index| operations::accessed_keys(&run.operations[*index].input))
        .collect();
    // The start of a range need not be a key.
    let keys = accesses
        .iter()
        .flatten()
        .filter(|(_, end)| end.is_none())
        .map(|(key, _)| key.as_str());
    let of_findings = run.findings.iter().flat_map(|finding| &finding.rendered.keys);
    let keys: BTreeSet<&str> = keys.chain(of_findings.map(String::as_str)).collect();
    let keys: Vec<&str> = keys.into_iter().collect();

    let mut previous = (0, 0);
    let rows = shown.iter().zip(&accesses).map(|(index, accesses)| {
        let one = &run.operations[*index];
        let seq = one.invoked.0;
        let start = clock.micros_since_start(one.invoked_ns);
        let (seq_before, start_before) = std::mem::replace(&mut previous, (seq, start));
        let label = annotations[*index]
            .label
            .clone()
            .unwrap_or_else(|| operations::label(one));
        let ranges: BTreeSet<_> = accesses.iter().map(|access| key_range(&keys, access)).collect();
        (
            seq - seq_before,
            start - start_before,
            one.completed_ns.map(|ns| (clock.micros_since_start(ns) - start).max(0)),
            run.lanes[*index],
            one.process.0,
            one.node.0,
            match one.ending {
                Ending::Ok => 0,
                Ending::Fail => 1,
                Ending::Info => 2,
            },
            sanitize(&label, LABEL_CHARS_MAX),
            one.cause
                .as_ref()
                .map_or_else(String::new, |cause| sanitize(&cause.text, DETAIL_CHARS_MAX)),
            ranges.into_iter().collect(),
        )
    });
    let rows = rows.collect();
    let (lines, raw_lines) = log_line_rows(run, &clock);
    let findings = run
        .findings
        .iter()
        .map(|context| finding_to_json(context, &shown, &keys, &clock));
    let mut lanes = lanes_to_json(run, &clock);
    lanes["findings"] = findings.collect();
    let data = TimelineData {
        lanes,
        keys: keys.iter().map(|key| sanitize(key, LABEL_CHARS_MAX)).collect(),
        operations: rows,
        lines,
    };
    let details = TimelineDetails {
        operations: operation_details(run, &shown, &annotations),
        lines: raw_lines,
    };
    Some(EncodedTimeline {
        data: compress(&data),
        details: compress(&details),
        operations: shown.len(),
    })
}

/// Converts the times of a history to those of the page.
struct PageClock {
    origin_ns: u64,
    end_ns: u64,
}

impl PageClock {
    fn from_run(run: &RunData<'_>) -> Self {
        let is_timed = run.events.first().is_none_or(|event| is_time(event.time_ns()));
        let report = run.report;
        let events = run.events.iter().map(Event::time_ns);
        let times = events.chain(run.logs.lines.last().map(|line| line.time_ns));
        let times = times.chain(report.findings.iter().map(|finding| finding.time_ns));
        let times = times
            .chain([report.run.duration_ns])
            .filter(|ns| is_time(*ns) == is_timed);
        let origin_ns = if is_timed { 0 } else { UNTIMED_NS };
        let end_ns = times
            .max()
            .unwrap_or(0)
            .clamp(origin_ns + 1_000_000, origin_ns + UNTIMED_NS);
        Self { origin_ns, end_ns }
    }

    fn micros_since_start(&self, ns: u64) -> i64 {
        ((ns.clamp(self.origin_ns, self.end_ns) - self.origin_ns) / 1_000) as i64
    }
}

/// Returns the indexes of the operations on the page, in order.
fn visible_operations(run: &RunData<'_>) -> Vec<usize> {
    let all = run.operations.len();
    let middle = run.findings.first().and_then(|finding| finding.operations.first());
    let first = middle
        .unwrap_or(&0)
        .saturating_sub(OPERATIONS_MAX / 2)
        .min(all.saturating_sub(OPERATIONS_MAX));
    let of_findings = run
        .findings
        .iter()
        .flat_map(|finding| finding.operations.iter().copied());
    let shown: BTreeSet<usize> = (first..all.min(first + OPERATIONS_MAX)).chain(of_findings).collect();
    shown.into_iter().collect()
}

/// Returns an annotation for each operation. Those of findings agree with the finding's picture.
fn annotations(run: &RunData<'_>, annotate: Annotate) -> Vec<Annotation> {
    let mut annotations = annotate(run.report, &run.operations);
    annotations.resize_with(run.operations.len(), Annotation::default);
    // In reverse, so that the states of the first finding overwrite those of the others.
    for finding in run.report.findings.iter().take(run.findings.len()).rev() {
        // A reduced history lacks operations, so its states can differ from those of the whole run.
        let is_reduced = finding.minimised.to < finding.minimised.from;
        let scope = if is_reduced {
            " (counting only the finding's operations)"
        } else {
            ""
        };
        let mut state = brief_state(&finding.state_before);
        for step in &finding.longest_legal {
            let after = brief_state(&step.state);
            if let Some(index) = finding
                .operations
                .get(step.operation)
                .and_then(|one| run.operation_index(one))
            {
                annotations[index].states = Some([state + scope, after.clone()]);
            }
            state = after;
        }
        for blocked in finding.blocked.iter().filter(|_| has_states(finding)) {
            if let Some(index) = finding
                .operations
                .get(blocked.operation)
                .and_then(|one| run.operation_index(one))
            {
                annotations[index].states = Some([state.clone() + scope, format!("not possible: {}", blocked.why)]);
            }
        }
    }
    annotations
}

fn brief_state(state: &Value) -> String {
    words::alternatives(state).unwrap_or_else(|| brief(state))
}

fn has_states(finding: &Finding) -> bool {
    !finding.longest_legal.is_empty() || !finding.state_before.is_null()
}

/// Returns the indexes of the first key of an access and of the key after its last one.
fn key_range(keys: &[&str], (first, end): &operations::KeyAccess) -> [usize; 2] {
    let index = |key: &str| keys.partition_point(|other| *other < key);
    match end.as_deref() {
        None => [index(first), index(first) + 1],
        Some("\0") => [index(first), keys.len()],
        Some(end) => [index(first), index(end)],
    }
}

fn finding_to_json(context: &FindingContext, shown: &[usize], keys: &[&str], clock: &PageClock) -> Json {
    let on_page = |indexes: &[usize]| -> Vec<usize> {
        let found = indexes.iter().filter_map(|index| shown.binary_search(index).ok());
        found.collect()
    };
    let labels = context.labels.iter();
    let labels =
        labels.filter_map(|(index, label)| Some((shown.binary_search(index).ok()?, sanitize(label, LABEL_CHARS_MAX))));
    let own_keys = context.rendered.keys.iter();
    json!({
        "summary": sanitize(&context.rendered.title, LABEL_CHARS_MAX),
        "at": clock.micros_since_start(context.time_ns),
        "from": clock.micros_since_start(context.range_ns.0),
        "to": clock.micros_since_start(context.range_ns.1),
        "keys": own_keys.filter_map(|key| keys.binary_search(&key.as_str()).ok()).collect::<Vec<_>>(),
        "operations": on_page(&context.operations),
        "guilty": on_page(&context.guilty),
        "lines": context.lines,
        "labels": labels.collect::<Vec<_>>(),
    })
}

/// Returns everything but operations, log lines and findings.
fn lanes_to_json(run: &RunData<'_>, clock: &PageClock) -> Json {
    let report = run.report;
    let faults = report.faults.iter().take(SPANS_MAX).map(|fault| {
        json!({
            "from": clock.micros_since_start(fault.start_ns),
            "to": clock.micros_since_start(fault.stop_ns.unwrap_or(u64::MAX).max(fault.start_ns)),
            "name": words::fault(fault),
            "group": fault.kind.group(),
            "nodes": fault.nodes.iter().map(|node| node.0).collect::<Vec<_>>(),
            "effective": fault.effective,
            "detail": sanitize(&fault.detail, DETAIL_CHARS_MAX),
        })
    });
    // For a system without terms, the history numbers the leaders instead.
    let has_terms = run.operations.iter().any(|one| one.term.is_some());
    let leaders = report.leaders.iter().take(SPANS_MAX).map(|span| {
        json!({
            "from": clock.micros_since_start(span.start_ns),
            "to": clock.micros_since_start(span.end_ns),
            "node": span.node.0,
            "term": has_terms.then_some(span.term),
        })
    });
    let mut nodes: BTreeMap<NodeId, Vec<Json>> = run.logs.lines.iter().map(|line| (line.node, Vec::new())).collect();
    let mut phases = Vec::new();
    for event in run.events {
        match event {
            Event::Node(change) => {
                let states = nodes.entry(change.node).or_default();
                let state = match change.state {
                    NodeState::Started => "starting",
                    NodeState::Ready | NodeState::Resumed => "up",
                    NodeState::Paused => "paused",
                    NodeState::Killed => "killed",
                    NodeState::Exited => "exited",
                };
                let detail = sanitize(&change.detail, DETAIL_CHARS_MAX);
                let state =
                    json!({ "from": clock.micros_since_start(change.time_ns), "state": state, "detail": detail });
                states.extend((states.len() < SPANS_MAX).then_some(state));
            }
            Event::Phase(phase) if phases.len() < SPANS_MAX => {
                let name = match phase.phase {
                    Phase::Safety | Phase::End => continue,
                    Phase::Heal => "heal",
                    Phase::Liveness => "liveness",
                    Phase::FinalReads => "final reads",
                };
                phases.push(json!({ "at": clock.micros_since_start(phase.time_ns), "name": name }));
            }
            _ => {}
        }
    }
    let nodes = nodes
        .into_iter()
        .map(|(node, states)| json!({ "id": node.0, "states": states }));
    json!({
        "end": clock.micros_since_start(u64::MAX),
        "timed": clock.origin_ns == 0,
        "nouns": Label::nouns(run.events.first().map_or(0, Event::time_ns)),
        "faults": faults.collect::<Json>(),
        "leaders": leaders.collect::<Json>(),
        "nodes": nodes.collect::<Json>(),
        "phases": phases,
    })
}

fn log_line_rows(run: &RunData<'_>, clock: &PageClock) -> (Vec<LineRow>, Vec<Option<String>>) {
    let mut expected: BTreeMap<NodeId, u64> = BTreeMap::new();
    let lines = run.logs.lines.iter().map(|line| {
        let readable = ShortLine::parse(&line.text);
        let omitted = line
            .number
            .saturating_sub(expected.insert(line.node, line.number + 1).unwrap_or(0));
        let text = sanitize(&readable.text, DETAIL_CHARS_MAX);
        let raw = words::visible(&line.text);
        let raw = (raw != text).then_some(raw);
        (
            (
                clock.micros_since_start(line.time_ns),
                line.node.0,
                readable.level as u8,
                text,
                omitted,
            ),
            raw,
        )
    });
    lines.unzip()
}

fn operation_details(
    run: &RunData<'_>,
    shown: &[usize],
    annotations: &[Annotation],
) -> Vec<Vec<(&'static str, String)>> {
    let [shortest, longest] = VALUE_BYTES;
    let of_findings: BTreeSet<&usize> = run.findings.iter().flat_map(|finding| &finding.operations).collect();
    // Each value may use a few times the average of what is left, since most values are short.
    let mut bytes_left = VALUES_BYTES_MAX;
    let details = shown.iter().enumerate().map(|(done, index)| {
        let one = &run.operations[*index];
        let bytes_max = match of_findings.contains(index) {
            true => longest,
            false => (8 * bytes_left / (shown.len() - done)).clamp(shortest, longest),
        };
        let mut value = |value| {
            let mut text = operations::format_in_full(value);
            if text.len() > bytes_max {
                text.truncate(text.floor_char_boundary(bytes_max));
                text += &format!("…\n(truncated; see seq {} in the history)", one.invoked);
            }
            bytes_left = bytes_left.saturating_sub(text.len());
            text
        };
        let states = annotations[*index].states.as_ref();
        let state = |index: usize| states.map(|states| sanitize(&states[index], DETAIL_CHARS_MAX));
        let properties = [
            ("State before", state(0)),
            ("State after", state(1)),
            ("Request", (!one.input.is_null()).then(|| value(&one.input))),
            ("Response", (!one.output.is_null()).then(|| value(&one.output))),
            ("Revision", one.revision.map(|revision| revision.to_string())),
            ("Term", one.term.map(|term| term.to_string())),
            ("Member", one.member.map(|member| member.to_string())),
        ];
        let properties = properties.into_iter();
        properties.filter_map(|(name, text)| Some((name, text?))).collect()
    });
    details.collect()
}

fn sanitize(text: &str, chars_max: usize) -> String {
    words::visible(&words::clip(text, chars_max))
}

fn compress(data: &impl Serialize) -> String {
    let mut writer = BufWriter::new(GzEncoder::new(Vec::new(), Compression::new(4)));
    serde_json::to_writer(&mut writer, data).expect("the data has only text as keys, and is written to memory");
    let compressed = writer.into_inner().ok().and_then(|encoder| encoder.finish().ok());
    BASE64_STANDARD.encode(compressed.expect("writing to memory does not fail"))
}
