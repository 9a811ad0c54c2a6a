//! Explains a failing crash state: what was lost, which sync is missing, and whether ext4 can do that.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use regex_lite::Regex;
use tribunal_history::{AnomalyClass, Event, Finding};
use tribunal_reports::{FileOperationMark as Mark, FileOperationRow};
use tribunal_workload::Completion;
use tribunal_world_process::disk::model::FileTree;

use super::execute::{ClientStep, Symptom};
use super::recording::{CrashKind, CrashState};
use crate::verdict::BuiltIn;

/// The id of the property that every crash state recovers.
const PROPERTY: &str = BuiltIn::CrashRecovery.id();

/// Number of rows that a drawing shows before and after each lost operation, and before each crash.
const CONTEXT_ROWS: usize = 7;

/// Number of lost operations that a drawing shows.
const LOST_ROWS_MAX: usize = 12;

/// A crash state from which the node did not recover.
pub(super) struct FailedState {
    pub state: CrashState,
    pub symptom: Symptom,
    pub history: Vec<Event>,
    /// The end of the node's output during the recovery.
    pub log: String,
    pub conditions: BTreeSet<Condition>,
}

/// Something that a failure may depend on. A finding with fewer conditions is simpler or more serious.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Condition {
    /// This kind of change is lost.
    Loses(String),
    /// Level `ext4` does not allow the state.
    Posix,
    SecondCrash,
    /// No operation has been acknowledged.
    NoResponse,
    /// No acknowledged write is lost, only data that a read returned after a plain kill.
    ReadAfterKill,
}

impl FailedState {
    /// Returns true if it fails in the same way as `other`.
    pub fn is_like(&self, other: &Self) -> bool {
        let needs_reads = |failed: &Self| failed.conditions.contains(&Condition::ReadAfterKill);
        self.symptom.kind == other.symptom.kind && needs_reads(self) == needs_reads(other)
    }

    pub fn is_ext4(&self) -> bool {
        !self.conditions.contains(&Condition::Posix)
    }
}

/// The failing states that share a cause, with the smallest of them.
pub(super) struct CrashFinding {
    symptom: String,
    conditions: BTreeSet<Condition>,
    pub states: u64,
    pub headline: String,
    pub finding: Finding,
    pub files: FileTree,
    pub rows: Vec<FileOperationRow>,
    pub history: Vec<Event>,
    pub log: String,
}

impl CrashFinding {
    pub fn new(failed: FailedState) -> Self {
        let (is_ext4, model) = (failed.is_ext4(), failed.state.model());
        let FailedState { state, symptom, .. } = failed;
        let (unsynced, origin) = (model.unsynced(), state.recording.origin.as_ref());
        let is_after_kill = state.recording.kind == CrashKind::AfterKill;
        let mut sentences = Vec::new();
        let mut earlier_loss = String::new();
        if let Some(origin) = origin.filter(|_| is_after_kill) {
            sentences.push(format!("The node was killed {}, and restarted.", moment(origin)));
        } else if let Some(origin) = origin {
            earlier_loss = origin.model().unsynced().describe(&origin.loss);
            sentences.push(format!("The power failed {}{}.", moment(origin), and(&earlier_loss)));
        }
        let loss = unsynced.describe(&state.loss);
        let subject = match origin {
            Some(_) if is_after_kill => "Then the power failed",
            Some(_) => "After the restart, it failed again",
            None => "The power failed",
        };
        sentences.push(format!("{subject} {}{}.", moment(&state), and(&loss)));
        sentences.push(match state.loss.is_empty() {
            true => "That lost no unsynced change, so a plain kill would do the same.".to_owned(),
            false => unsynced.missing_sync(&state.loss),
        });
        if failed.conditions.contains(&Condition::NoResponse) {
            sentences.push("No operation had been acknowledged yet.".to_owned());
        }
        sentences.push(match is_ext4 {
            true => "This can happen on ext4 or XFS.".to_owned(),
            false => "POSIX allows this state, but ext4 and XFS do not produce it by default.".to_owned(),
        });
        if failed.conditions.contains(&Condition::ReadAfterKill) {
            let remark = "No acknowledged write was lost, only data that a read returned after the kill, which \
                          `--filesystem ext4` tolerates.";
            sentences.push(remark.to_owned());
        }
        let cause = [loss, earlier_loss].into_iter().find(|loss| !loss.is_empty());
        let cause = cause.unwrap_or_else(|| format!("the crash was {}", moment(&state)));
        let (effect, mut finding) = match symptom.finding {
            Some(finding) => (symptom.sentence, *finding),
            None => {
                let mut finding = Finding::new(PROPERTY, AnomalyClass::BrokenPromise, symptom.sentence);
                finding.time_ns = failed.history.last().map_or(0, Event::time_ns);
                (format!("{} after a crash", symptom.kind), finding)
            }
        };
        finding.property = PROPERTY.to_owned();
        // The edges of a cycle must stay at the end of its sentence.
        let (lead, edges) = finding.sentence.split_at(
            finding
                .sentence
                .find(" T1 must precede T")
                .unwrap_or(finding.sentence.len()),
        );
        finding.sentence = format!("{} {}{edges}", with_short_lists(lead), sentences.join(" "));
        Self {
            symptom: symptom.kind,
            conditions: failed.conditions,
            states: 1,
            headline: format!("{effect} · {cause}"),
            finding,
            files: model.state(&state.loss),
            rows: abridged(rows_of(&state, &BTreeMap::new(), "power failure")),
            history: failed.history,
            log: failed.log,
        }
    }

    #[cfg(test)]
    pub fn example() -> Self {
        Self {
            symptom: String::new(),
            conditions: BTreeSet::new(),
            states: 1,
            headline: String::new(),
            finding: Finding::new(PROPERTY, AnomalyClass::LostWrite, ""),
            files: FileTree::load(tempfile::tempdir().expect("a directory").path()).expect("readable"),
            rows: Vec::new(),
            history: Vec::new(),
            log: String::new(),
        }
    }

    /// Says that the state does not always fail.
    pub fn note_rate(&mut self, failures: u32, recoveries: u32) {
        let rate = format!("failed in {failures} of {recoveries} recoveries from the same files");
        self.headline += &format!(" · it {rate}");
        let lead = format!("This state {rate}, which suggests a race, or state outside {{data}}. ");
        self.finding.sentence.insert_str(0, &lead);
    }

    /// Returns true if a state fails in the same way, and meets all conditions of this finding.
    pub fn explains(&self, failed: &FailedState) -> bool {
        self.symptom == failed.symptom.kind && self.conditions.is_subset(&failed.conditions)
    }

    /// Returns true if it explains all states that `other` does.
    pub fn replaces(&self, other: &Self) -> bool {
        self.symptom == other.symptom && self.conditions.is_subset(&other.conditions)
    }

    /// Returns a key that sorts the most serious finding first.
    pub fn rank(&self) -> impl Ord + use<> {
        use Condition::{NoResponse, Posix, ReadAfterKill, SecondCrash};
        let has = [ReadAfterKill, NoResponse, Posix, SecondCrash].map(|one| self.conditions.contains(&one));
        (has, self.conditions.len())
    }
}

/// Leaves out the middle of long lists. A recovery reads everything that the workload has written.
fn with_short_lists(sentence: &str) -> String {
    let list = Regex::new(r"\[((?:[^\s\[\]]+ ){4})(?:[^\s\[\]]+ ){4,}((?:[^\s\[\]]+ ){3}[^\s\[\]]+)\]");
    list.expect("a valid pattern")
        .replace_all(sentence, "[$1… $2]")
        .into_owned()
}

fn and(clause: &str) -> String {
    if clause.is_empty() {
        String::new()
    } else {
        format!(", and {clause}")
    }
}

/// Says where a crash happened.
fn moment(state: &CrashState) -> String {
    match state
        .position
        .checked_sub(1)
        .map(|last| &state.recording.operations[last])
    {
        Some(last) => format!("after \"{} {}\"", last.verb(), last.name()),
        None => "before the node changed any file".to_owned(),
    }
}

/// Returns every file operation and response up to a crash. `later` has what a later power failure did to the operations,
/// by their number in the model.
fn rows_of(state: &CrashState, later: &BTreeMap<usize, Option<String>>, crash: &str) -> Vec<FileOperationRow> {
    let (recording, model) = (&state.recording, state.model());
    let mut outcomes = later.clone();
    if crash != KILL {
        // An operation may have made several changes, of which the lost ones count.
        for (number, outcome) in model.unsynced().outcomes(&state.loss) {
            let known = outcomes.entry(number).or_default();
            *known = known.take().or(outcome);
        }
    }
    let mut rows = match &recording.origin {
        Some(origin) if recording.kind == CrashKind::AfterKill => rows_of(origin, &outcomes, KILL),
        Some(origin) => rows_of(origin, &BTreeMap::new(), "power failure, and restart"),
        None => Vec::new(),
    };
    let first = model.operations() - state.position;
    let mut steps = recording.steps.iter().peekable();
    for position in 0..=state.position {
        while let Some(step) = steps.next_if(|step| step.span.1 <= recording.clock(position)) {
            rows.extend(response(step));
        }
        if let Some(operation) = recording.operations[..state.position].get(position) {
            let (mark, note) = match outcomes.get(&(first + position)) {
                Some(Some(outcome)) => (Mark::Lost, outcome.clone()),
                Some(None) => (Mark::Unsynced, "not synced, but on the disk".to_owned()),
                None if operation.is_failed_sync() => (Mark::Lost, String::new()),
                None => (Mark::Durable, String::new()),
            };
            rows.push(FileOperationRow::new(
                mark,
                operation.name(),
                operation.to_string(),
                note,
            ));
        }
    }
    rows.push(FileOperationRow::new(Mark::Crash, "", crash, ""));
    rows
}

const KILL: &str = "kill, and restart";

fn response(step: &Arc<ClientStep>) -> Option<FileOperationRow> {
    let input = if step.input.is_null() {
        String::new()
    } else {
        format!(" {}", step.input)
    };
    let text = format!("the client's {}{input} is acknowledged", step.function);
    matches!(step.completion, Some(Completion::Ok(_))).then(|| FileOperationRow::new(Mark::Response, "", text, ""))
}

/// Leaves out the rows that are far from a lost operation and from a crash.
fn abridged(rows: Vec<FileOperationRow>) -> Vec<FileOperationRow> {
    let with = |mark| {
        (0..rows.len())
            .filter(|index| rows[*index].mark == mark)
            .collect::<Vec<_>>()
    };
    let anchors = with(Mark::Lost)
        .into_iter()
        .take(LOST_ROWS_MAX)
        .chain(with(Mark::Crash));
    let shown: BTreeSet<usize> = anchors
        .flat_map(|index| index.saturating_sub(CONTEXT_ROWS)..=index + CONTEXT_ROWS)
        .collect();
    let (mut abridged, mut omitted) = (Vec::new(), 0);
    for (index, row) in rows.into_iter().enumerate() {
        if !shown.contains(&index) {
            omitted += 1;
            continue;
        }
        if omitted > 0 {
            let text = format!("{} more", std::mem::take(&mut omitted));
            abridged.push(FileOperationRow::new(Mark::Omitted, "", text, ""));
        }
        abridged.push(row);
    }
    abridged
}
