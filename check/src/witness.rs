//! The rule that a pass needs a read that could have missed an acknowledged write.
//!
//! Without one, any store would have passed: one that rejects all writes, one whose reads use other keys, or one whose
//! operations all seem to be concurrent.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_checker::{Consistency, HistoryVerdict};
use tribunal_history::{Ending, EventView, Outcome, ProcessId, ValueView, text};

use super::HistoryCheck;
use super::decide::Decision;
use super::resolve::ResolvedHistory;

/// The specifications whose operations read and write objects.
const SPECIFICATIONS: [&str; 11] = [
    "register",
    "cas-register",
    "kv",
    "versioned-kv",
    "counter",
    "set",
    "fifo-queue",
    "unordered-queue",
    "multi-register",
    "rw-register",
    "list-append",
];

/// The reason why a history has no such read.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum MissingWitness {
    NoWrite,
    OtherKeys,
    NoLaterRead,
}

impl MissingWitness {
    fn reason(self) -> &'static str {
        match self {
            Self::NoWrite => "no write succeeded, and no read saw one",
            Self::OtherKeys => "no key was both written and read",
            Self::NoLaterRead => "no read began after a write to its key had ended; check the times in the file",
        }
    }

    /// Makes a pass untested.
    pub(crate) fn limit(self, verdict: &mut HistoryVerdict) {
        verdict.outcome = Outcome::Vacuous;
        verdict.detail = text!("{}, so no read could have missed a write", self.reason());
    }
}

/// Looks for a read that could have missed a write, one event at a time.
#[derive(Default)]
pub(super) struct WitnessSearch {
    open: BTreeMap<ProcessId, OpenOperation>,
    /// The keys that a write was sent to.
    attempted: BTreeSet<String>,
    /// The keys with a write that was acknowledged, or that a read has seen.
    written: BTreeSet<String>,
    read: BTreeSet<String>,
    is_found: bool,
}

#[derive(Default)]
struct OpenOperation {
    reads: Vec<String>,
    writes: Vec<String>,
    /// True if one of the keys that it reads was written when it began.
    follows_write: bool,
    /// True if it observes its key only if it returns something.
    may_be_blind: bool,
}

impl WitnessSearch {
    /// Returns true if the rule applies to a verdict: real time must order the operations on objects.
    pub(crate) fn applies_to(verdict: &HistoryVerdict) -> bool {
        let model = verdict.consistency;
        let has_real_time = model == Consistency::CounterBounds
            || matches!(model, Consistency::Linearizable | Consistency::StrictSerializable);
        verdict.outcome == Outcome::Pass && has_real_time && SPECIFICATIONS.contains(&verdict.specification.as_str())
    }

    /// Takes the next event. Returns true once the read is found.
    pub(crate) fn add(&mut self, event: EventView<'_>) -> bool {
        match event {
            _ if self.is_found => {}
            EventView::Invoke(call) => {
                let mut operation = accesses(call.function, call.input);
                operation.follows_write = operation.reads.iter().any(|key| self.written.contains(key));
                self.attempted.extend(operation.writes.iter().cloned());
                self.open.insert(call.process, operation);
            }
            EventView::End(end) => {
                let operation = self.open.remove(&end.process).filter(|_| end.ending == Ending::Ok);
                let Some(OpenOperation {
                    mut reads,
                    mut writes,
                    follows_write,
                    may_be_blind,
                }) = operation
                else {
                    return false;
                };
                if may_be_blind && end.output.is_null() {
                    reads.clear();
                }
                if matches!(end.output.get("swapped"), Some(ValueView::Bool(false))) {
                    writes.clear();
                }
                self.is_found = follows_write && !reads.is_empty();

                let seen = reads
                    .iter()
                    .filter(|key| self.attempted.contains(*key) && shows_value(end.output, key));
                self.written.extend(seen.cloned().chain(writes));
                self.read.extend(reads);
            }
            EventView::Other(_) => {}
        }
        self.is_found
    }

    /// Returns the reason why the events so far have no such read; `None` if they have one.
    pub(crate) fn missing(&self) -> Option<MissingWitness> {
        match self.is_found {
            true => None,
            false if self.written.is_empty() => Some(MissingWitness::NoWrite),
            false if self.written.is_disjoint(&self.read) => Some(MissingWitness::OtherKeys),
            false => Some(MissingWitness::NoLaterRead),
        }
    }
}

/// Returns the steps of a transaction, each as its name, its key and its value.
fn steps(value: ValueView<'_>) -> impl Iterator<Item = (&str, String, ValueView<'_>)> {
    value.as_list().into_iter().flatten().filter_map(|step| {
        let mut parts = step.as_list()?;
        Some((
            parts.next()?.as_name()?,
            parts.next()?.to_value().to_string(),
            parts.next()?,
        ))
    })
}

fn accesses(function: &str, input: ValueView<'_>) -> OpenOperation {
    let mut operation = OpenOperation::default();
    let transaction = input.get("value").or(input.get("txn")).unwrap_or(input);
    for (name, key, _) in steps(transaction) {
        match name {
            "r" | "read" => operation.reads.push(key),
            "w" | "write" | "append" => operation.writes.push(key),
            _ => {}
        }
    }
    if function == "txn" || !operation.reads.is_empty() || !operation.writes.is_empty() {
        return operation;
    }

    let key = input
        .get("key")
        .and_then(ValueView::as_text)
        .unwrap_or_default()
        .to_owned();
    let is_read = matches!(function, "read" | "get" | "dequeue");
    operation.may_be_blind = !is_read && input.get("expect").or(input.get("version")).is_none();
    // A delete that is lost goes unnoticed unless there was a value.
    operation
        .writes
        .extend((!is_read && !matches!(function, "delete" | "remove")).then(|| key.clone()));
    operation.reads.push(key);
    operation
}

/// Returns true if a result shows that a key is no longer empty.
fn shows_value(output: ValueView<'_>, key: &str) -> bool {
    let is_value = |value: ValueView<'_>| match value {
        ValueView::Null | ValueView::Text("") | ValueView::Int(0) => false,
        value => value.get("swapped").is_none() && value.to_value().as_elements().is_none_or(|all| !all.is_empty()),
    };
    match steps(output).next() {
        Some(_) => {
            steps(output).any(|(name, other, value)| matches!(name, "r" | "read") && other == key && is_value(value))
        }
        None => is_value(output.get("value").unwrap_or(output)),
    }
}

impl HistoryCheck<'_> {
    /// Returns why a pass has no witness. A run has its own rules for that, which its report keeps.
    pub(super) fn find_missing_witness(
        &self,
        history: &ResolvedHistory<'_>,
        decision: &Decision,
    ) -> anyhow::Result<Option<MissingWitness>> {
        if !WitnessSearch::applies_to(&decision.verdict) || self.input.manifest.is_some() {
            return Ok(None);
        }
        // In nearly every history, the search ends within the first few events.
        let mut search = WitnessSearch::default();
        if decision.is_whole {
            _ = decision.events.iter().any(|event| search.add(event.into()));
        } else {
            let mut stream = self.reopen(history)?;
            while stream.next_view()?.is_some_and(|event| !search.add(event)) {}
        }
        Ok(search.missing())
    }
}
