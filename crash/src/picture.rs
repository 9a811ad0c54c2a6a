//! The rows of a finding's picture. It has a lane for each node of a cluster, or for each file of a single node.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_history::fault::Injected;
use tribunal_history::report::FaultSummary;
use tribunal_reports::{FileOperationMark as Mark, FileOperationRow};

use super::history::{ClientOperation, DOWNTIME_NS};
use super::recording::{CrashKind, CrashState};

/// Number of rows that a picture shows before and after each lost operation, and before each crash.
const CONTEXT_ROWS: usize = 7;

/// Number of lost operations that a picture shows.
const LOST_ROWS_MAX: usize = 12;

const KILL: &str = "kill, and restart";

/// What a power failure did to the unsynced operations, by their node and their number in its model.
type UnsyncedOutcomes = BTreeMap<(NodeId, usize), Option<String>>;

struct TimedRow {
    time_ns: u64,
    /// True if it is shown however far it is from the crash.
    is_pinned: bool,
    shown: FileOperationRow,
}

impl TimedRow {
    fn across_lanes(time_ns: u64, is_pinned: bool, mark: Mark, text: &str) -> Self {
        Self {
            time_ns,
            is_pinned,
            shown: FileOperationRow::new(mark, "", text, ""),
        }
    }
}

pub(super) fn file_operation_rows(state: &CrashState) -> Vec<FileOperationRow> {
    let mut rows = omit_distant_rows(rows_until_crash(state, &UnsyncedOutcomes::new(), "power failure"));
    if state.recording.is_cluster() {
        rows.push(FileOperationRow::new(Mark::Response, "", state.order.describe(), ""));
    }
    rows
}

/// Returns every file operation and response up to a crash. `later` has what a later power failure did to them.
fn rows_until_crash(state: &CrashState, later: &UnsyncedOutcomes, crash: &str) -> Vec<TimedRow> {
    let recording = &state.recording;
    let mut outcomes = later.clone();
    let mut rows = Vec::new();

    for (node, model, loss) in state.disks() {
        // An operation may have made several changes, of which the lost ones count.
        for (number, outcome) in model.unsynced().outcomes(&loss).into_iter().filter(|_| crash != KILL) {
            let known = outcomes.entry((node, number)).or_default();
            *known = known.take().or(outcome);
        }

        let (before, _) = recording.split_operations_at(node, state.position);
        let pinned = if node == state.node { CONTEXT_ROWS } else { 1 };
        for (age, index) in before.iter().rev().enumerate() {
            let operation = recording.operation(*index);
            let (mark, note) = match outcomes.get(&(node, model.operations() - 1 - age)) {
                Some(Some(outcome)) => (Mark::Lost, outcome.as_str()),
                Some(None) => (Mark::Unsynced, "not synced, but on the disk"),
                None if operation.is_failed_sync() => (Mark::Lost, ""),
                None => (Mark::Durable, ""),
            };
            rows.push(TimedRow {
                time_ns: operation.time_ns(),
                is_pinned: recording.is_cluster() && age < pinned,
                shown: match recording.is_cluster() {
                    true => FileOperationRow::new(
                        mark,
                        node.to_string(),
                        format!("{}: {operation}", operation.name()),
                        note,
                    ),
                    false => FileOperationRow::new(mark, operation.name(), operation.to_string(), note),
                },
            });
        }
    }

    let now_ns = recording.time_ns(state.position);
    let step_began_ns = recording.tour.step_at(now_ns).map_or(0, |visit| visit.began_ns);
    let actions = recording.tour.actions.iter();
    rows.extend(actions.map(|(time_ns, action)| {
        let text = format!("the tour {action}");
        TimedRow::across_lanes(*time_ns, *time_ns >= step_began_ns, Mark::Response, &text)
    }));
    rows.extend(
        recording
            .steps
            .iter()
            .filter(|step| step.is_ok())
            .map(|step| response_row(step, recording.is_cluster())),
    );
    rows.retain(|row| row.time_ns <= now_ns);
    rows.sort_by_key(|row| row.time_ns);
    rows.push(TimedRow::across_lanes(now_ns, true, Mark::Crash, crash));

    let mut earlier = match &recording.origin {
        Some(origin) if recording.kind == CrashKind::AfterKill => rows_until_crash(origin, &outcomes, KILL),
        Some(origin) => rows_until_crash(origin, &UnsyncedOutcomes::new(), "power failure, and restart"),
        None => Vec::new(),
    };
    earlier.append(&mut rows);
    earlier
}

fn response_row(step: &ClientOperation, is_cluster: bool) -> TimedRow {
    let request = match step.input.is_null() {
        true => step.function.clone(),
        false => format!("{} {}", step.function, step.input),
    };
    let text = match is_cluster {
        true => format!("{} acknowledges {request}", step.node),
        false => format!("the client's {request} is acknowledged"),
    };
    TimedRow::across_lanes(step.binding_ns, false, Mark::Response, &text)
}

/// Leaves out the rows that are far from a lost operation and from a crash.
fn omit_distant_rows(rows: Vec<TimedRow>) -> Vec<FileOperationRow> {
    let with = |mark| rows.iter().positions(move |row| row.shown.mark == mark);
    let anchors = with(Mark::Lost).take(LOST_ROWS_MAX).chain(with(Mark::Crash));
    let near: BTreeSet<usize> = anchors
        .flat_map(|index| index.saturating_sub(CONTEXT_ROWS)..=index + CONTEXT_ROWS)
        .collect();

    let mut abridged = Vec::new();
    let mut omitted = 0;
    for (index, row) in rows.into_iter().enumerate() {
        if !row.is_pinned && !near.contains(&index) {
            omitted += 1;
            continue;
        }
        if omitted > 0 {
            let text = format!("{} more", std::mem::take(&mut omitted));
            abridged.push(FileOperationRow::new(Mark::Omitted, "", text, ""));
        }
        abridged.push(row.shown);
    }
    abridged
}

/// Returns the crash of a state, after the one whose recovery it interrupts. Their times are those of its history.
pub(super) fn crash_fault_summaries(state: &CrashState) -> Vec<FaultSummary> {
    let steps = state.client_operations(true);
    let origin_ns = steps.iter().map(|step| step.invoked_ns).min().unwrap_or(0);
    let crash = |crashed: &CrashState, step: u32, name: &str| {
        let before = crashed.client_operations(true);
        let start_ns = before
            .iter()
            .map(|step| step.completed_ns)
            .max()
            .unwrap_or(0)
            .saturating_sub(origin_ns);
        let next_ns = steps.get(before.len()).map(|next| next.invoked_ns - origin_ns);
        let fault = Injected::CrashState(name).to_fault();
        FaultSummary {
            step,
            kind: fault.kind(),
            fault,
            nodes: [&crashed.order.first[..], &crashed.order.rest].concat(),
            start_ns,
            stop_ns: Some(next_ns.unwrap_or(start_ns + DOWNTIME_NS)),
            effective: true,
            detail: super::explain::describe_cause(crashed),
            ok_meanwhile: 0,
        }
    };

    let first_name = if state.recording.kind == CrashKind::AfterKill {
        "kill"
    } else {
        "power failure"
    };
    let first = state.recording.origin.iter().map(|origin| crash(origin, 0, first_name));
    first.chain([crash(state, 1, "crash")]).collect()
}
