//! Checks etcd's contract, and says which part of it is violated.
//!
//! The specification `etcd-kv` is checked by the revisions first ([`revision_order`]). If that fails, the revisions and
//! versions are erased and the values are checked alone ([`Values`]). If these are not linearizable either, the findings
//! say so as for any register. Otherwise the *revision contract* is violated: two changes share a revision, a revision
//! goes back in time, nothing can have made it, or it does not show the right state.
//!
//! Reads that are marked serializable may be stale, unless linearizability is requested: see
//! [`Consistency::SerializableReads`].

use itertools::Itertools;
use tribunal_history::operation::pair;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, Text, Value, text};

use crate::consistency::Consistency;
use crate::engines::entries::entries;
use crate::engines::linearizability::revision_order::{self, Conflict, Verdict};
use crate::engines::linearizability::rounds::{Decision, decide};
use crate::engines::linearizability::{Entry, HardSpot, Partition, brute};
use crate::explanations::explain::{Anomaly, describe_client, fault_context, to_drawn_operation};
use crate::guarantees::objects::check_paired_operations;
use crate::guarantees::weaker::serializable_reads::{restore_serializable_marks, without_serializable_marks};
use crate::spec::Recorded;
use crate::spec::erased::{self, reader, restore};
use crate::spec::etcd_kv::{EtcdKv, Op, Values, erasable};
use crate::support::budget::{Budget, Limit};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};

mod streaming;

pub use streaming::LongHistory;

/// Checks `events` as the history of all keys of one etcd. The default model is linearizability, or
/// [`Consistency::SerializableReads`] if there are such reads.
pub fn check(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    ensure_supported_model(&Consistency::OF_ETCD, EtcdKv::NAME, options)?;
    let operations = pair(events)?;
    let entries = entries::<EtcdKv>(&operations)?;
    let Partition { entries, .. } = Partition::new(None, &entries.done);
    let own_model = default_model(&entries);
    let has_marks = own_model == Consistency::SerializableReads;
    let model = options.consistency.unwrap_or(own_model);
    let options = Options {
        consistency: None,
        ..options.clone()
    };
    if has_marks && model == Consistency::Linearizable {
        let mut verdict = check(&without_serializable_marks(events), &options)?;
        restore_serializable_marks(&mut verdict.findings, events);
        return Ok(verdict);
    }
    let case = RevisionCheck {
        events,
        operations: &operations,
        entries: &entries,
        options: &options,
    };
    let mut verdict = case.decide()?;
    verdict.consistency = model;
    for finding in &mut verdict.findings {
        finding.property = model.name().to_owned();
    }
    Ok(verdict)
}

/// Returns the default model for these operations, which are in order of their calls.
fn default_model(entries: &[&Entry<EtcdKv>]) -> Consistency {
    // Reads that are marked serializable are given a call at 0.
    let mut first = entries.iter().take_while(|entry| entry.call == 0);
    match first.any(|entry| EtcdKv::may_be_stale(&entry.op)) {
        true => Consistency::SerializableReads,
        false => Consistency::Linearizable,
    }
}

/// Returns a verdict that has only the counts of these operations.
fn verdict_with_counts(operations: &[Operation]) -> HistoryVerdict {
    HistoryVerdict::from_counts(EtcdKv::NAME, Consistency::Linearizable, operations)
}

/// Completes the `counted` verdict of these entries with the outcome by their revisions.
fn complete_verdict(
    entries: &[&Entry<EtcdKv>],
    counted: HistoryVerdict,
    outcome: Outcome,
    detail: &str,
) -> HistoryVerdict {
    let observes = |entry: &&&Entry<EtcdKv>| {
        entry.is_required() && entry.ret.as_ref().is_some_and(|ret| EtcdKv::observes(&entry.op, ret))
    };
    let reads = entries.iter().filter(observes).count();
    HistoryVerdict {
        outcome,
        reads,
        certificates_verified: usize::from(outcome == Outcome::Pass),
        steps: entries.len() as u64,
        engine: "revisions".to_owned(),
        detail: text!(
            "{detail}; {} on one store ({} observed a value, {} indeterminate, {} failed)",
            plural(counted.operations, "operation"),
            grouped(reads),
            grouped(counted.indeterminate),
            grouped(counted.failed)
        ),
        ..counted
    }
}

/// Decides what [`check`] would decide, without an explanation.
pub(crate) fn decide_partitions(
    partitions: &[erased::Partition<'_>],
    is_exclusive: bool,
    budget: &mut Budget,
) -> Vec<Decision> {
    let mut decided = Vec::with_capacity(partitions.len());
    for partition in partitions {
        let unknown = |limit, steps| Decision::Unknown {
            limit,
            steps,
            hard_spot: HardSpot::default(),
        };
        budget.spend(partition.entries.len() as u64);
        let steps = budget.steps_left().min(SEARCH_STEPS_MAX);
        let entries: Vec<Entry<EtcdKv>> = partition.entries.iter().map(|entry| restore(entry)).collect();
        match revision_order::decide(&entries.iter().collect::<Vec<_>>(), is_exclusive, steps) {
            Verdict::Linearizable(order) => decided.push(Decision::Linearizable(order)),
            Verdict::Conflict(_) => decided.push(Decision::NotLinearizable),
            Verdict::Unexplained { .. } => decided.push(unknown(None, 0)),
            Verdict::TooHard { steps, .. } => {
                budget.spend(steps);
                decided.push(unknown(Some(Limit::Steps), steps));
            }
            Verdict::NotApplicable => decided.extend(decide(std::slice::from_ref(partition), budget).decisions),
        }
    }
    decided
}

/// More steps than any search that ends takes; a step costs about a microsecond.
const SEARCH_STEPS_MAX: u64 = 50_000_000;

struct RevisionCheck<'a> {
    events: &'a [Event],
    operations: &'a [Operation],
    entries: &'a [&'a Entry<EtcdKv>],
    options: &'a Options,
}

impl RevisionCheck<'_> {
    fn decide(&self) -> Result<HistoryVerdict, CheckError> {
        let steps = self.options.steps.min(SEARCH_STEPS_MAX);
        match revision_order::decide(self.entries, self.options.owns_store, steps) {
            Verdict::Linearizable(_) => Ok(self.passing_verdict()),
            Verdict::Conflict(conflict) => self.explain_conflict(&conflict),
            Verdict::Unexplained { revision } => self.check_undecided(&format!(
                "no request in this history created revision {revision}; this is a violation unless another \
                 client used the store"
            )),
            Verdict::TooHard { steps, revision } => self.check_undecided(&format!(
                "could not determine within {steps} which request created revision {revision}; raise --check-steps",
                steps = plural(steps, "step")
            )),
            Verdict::NotApplicable => self.check_by_search(),
        }
    }

    fn verdict_with_outcome(&self, outcome: Outcome, detail: &str) -> HistoryVerdict {
        complete_verdict(self.entries, verdict_with_counts(self.operations), outcome, detail)
    }

    fn passing_verdict(&self) -> HistoryVerdict {
        let mut verdict = self.verdict_with_outcome(Outcome::Pass, "the revision order was verified by replay");
        if verdict.reads == 0 {
            verdict.outcome = Outcome::Vacuous;
        }
        verdict
    }

    /// Checks the values alone; none if some result cannot be checked without revisions.
    fn check_values_only(&self) -> Option<Result<HistoryVerdict, CheckError>> {
        let parsed = self.operations.iter().filter_map(|one| EtcdKv::parse(one).ok());
        let checked = match erasable(parsed)? {
            true => check_paired_operations(reader::<Values<true>>(), self.events, self.operations, self.options),
            false => check_paired_operations(reader::<Values<false>>(), self.events, self.operations, self.options),
        };
        Some(checked.map(|mut verdict| {
            verdict.engine = format!("revisions, {}", verdict.engine);
            verdict
        }))
    }

    /// Explains why the revisions have no legal order.
    fn explain_conflict(&self, conflict: &Conflict) -> Result<HistoryVerdict, CheckError> {
        let values = self.check_values_only().transpose()?;
        let about_values = match &values {
            Some(values) if values.outcome == Outcome::Fail => return Ok(values.clone()),
            Some(values) if matches!(values.outcome, Outcome::Pass | Outcome::Vacuous) => {
                "the values are linearizable, but the revisions are inconsistent"
            }
            _ => "the revisions are inconsistent; it is unknown whether the values alone are linearizable",
        };
        let mut verdict = self.verdict_with_outcome(Outcome::Fail, about_values);
        if let Some(values) = values {
            verdict.engine = values.engine;
            verdict.steps += values.steps;
        }
        verdict.findings.push(self.conflict_to_finding(conflict));
        Ok(verdict)
    }

    /// Checks the values alone when the revisions are undecided; the values may be wrong all the same.
    fn check_undecided(&self, why: &str) -> Result<HistoryVerdict, CheckError> {
        match self.check_values_only().transpose()? {
            Some(values) if values.outcome == Outcome::Fail => Ok(values),
            _ => Ok(self.verdict_with_outcome(Outcome::Unknown, why)),
        }
    }

    /// Searches for an order, because the revisions do not give one.
    fn check_by_search(&self) -> Result<HistoryVerdict, CheckError> {
        let mut checked = check_paired_operations(reader::<EtcdKv>(), self.events, self.operations, self.options)?;
        if checked.outcome == Outcome::Fail {
            if let Some(values) = self.check_values_only().transpose()?
                && values.outcome == Outcome::Fail
            {
                return Ok(values);
            }
            for finding in &mut checked.findings {
                finding.class = AnomalyClass::RevisionContract;
            }
        }
        Ok(checked)
    }

    fn operation(&self, entry: u32) -> &Operation {
        &self.operations[self.entries[entry as usize].id]
    }

    /// Describes the request and its times for people.
    fn describe_entry(&self, entry: u32) -> Text {
        let operation = self.operation(entry);
        let begin = moment(operation.invoked_ns);
        let label = EtcdKv::label(operation);
        let end = operation.completed_ns.map_or_else(|| "open".to_owned(), moment);
        text!("{label} by {} ({begin} to {end})", describe_client(operation))
    }

    fn revision(&self, entry: u32) -> u64 {
        let ret = self.entries[entry as usize].ret.as_ref();
        ret.and_then(|ret| ret.revision).unwrap_or_default()
    }

    fn conflict_to_finding(&self, conflict: &Conflict) -> Finding {
        let (shown, sentence) = match *conflict {
            Conflict::SameRevision { one, other } => (
                vec![one, other],
                text!(
                    "Two writes were acknowledged with the same revision, {}: {}, and {}. Each write must create \
                     its own revision.",
                    self.revision(one),
                    self.describe_entry(one),
                    self.describe_entry(other)
                ),
            ),
            Conflict::Backwards { first, second } => (
                vec![first, second],
                text!(
                    "The revision went backward: {} returned revision {}, but the later request {} returned \
                     revision {}{}.",
                    self.describe_entry(first),
                    self.revision(first),
                    self.describe_entry(second),
                    self.revision(second),
                    match self.revision(first) == self.revision(second) {
                        true => ", although it is a write and must create a new one",
                        false => "",
                    }
                ),
            ),
            Conflict::Unmade { revision, shown_by } => (
                vec![shown_by],
                text!(
                    "No request can have created revision {revision}, but {} returned revision {}.",
                    self.describe_entry(shown_by),
                    self.revision(shown_by)
                ),
            ),
            Conflict::Refused { .. } => unreachable!("what was refused is not checked here"),
            Conflict::Contents { entry } => (
                self.with_revision_creator(entry),
                text!(
                    "The request {} returned revision {}, but its result does not match the writes up to that \
                     revision.",
                    self.describe_entry(entry),
                    self.revision(entry)
                ),
            ),
        };
        let key = |entry: &u32| self.operation(*entry).input.get("key").and_then(Value::as_text);
        let ids = shown.iter().map(|entry| self.entries[*entry as usize].id);
        let draw = |id| to_drawn_operation(reader::<EtcdKv>(), &self.operations[id]);
        let mut finding = Anomaly::new(AnomalyClass::RevisionContract, ids, sentence)
            .with_key(shown.iter().map(key).all_equal_value().ok().flatten())
            .with_confirmation(self.is_directly_provable(conflict))
            .into_finding("linearizable", self.events, self.entries.len(), draw);
        // A revision is given with the response, so the faults up to the last one matter.
        let invocations = finding.operations.iter().map(|operation| operation.invoked_ns);
        let begun_ns = invocations.min().unwrap_or_default();
        finding.context = fault_context::context(self.events, begun_ns, begun_ns, finding.time_ns);
        finding
    }

    /// Returns an operation, and the one that made its revision.
    fn with_revision_creator(&self, entry: u32) -> Vec<u32> {
        let revision = self.revision(entry);
        let made_it = |other: &u32| {
            let response = self.entries[*other as usize].response();
            response.is_some_and(|txn| txn.has_written()) && self.revision(*other) == revision
        };
        let mut shown = vec![entry];
        shown.extend((0..self.entries.len() as u32).find(made_it));
        shown
    }

    /// Returns whether the conflict is proved by the recorded operations alone.
    fn is_directly_provable(&self, conflict: &Conflict) -> bool {
        match *conflict {
            Conflict::SameRevision { one, other } => {
                let one = self.operation(one);
                let other = self.operation(other);
                one.invoked != other.invoked && one.revision.is_some() && one.revision == other.revision
            }
            Conflict::Backwards { first, second } => {
                let before = self.operation(first);
                let after = self.operation(second);
                // A serializable read may be arbitrarily stale; then the other operation is wrong.
                let is_stale = matches!(&self.entries[second as usize].op, op @ Op::Txn(_) if EtcdKv::may_be_stale(op));
                !is_stale
                    && before.completed.is_some_and(|end| end < after.invoked)
                    && before.revision.is_some_and(|revision| Some(revision) >= after.revision)
            }
            Conflict::Unmade { .. } | Conflict::Contents { .. } | Conflict::Refused { .. } => {
                let entries = || self.entries.iter().copied().cloned().collect::<Vec<_>>();
                self.entries.len() <= 64 && brute::by_sets(&entries(), 1 << 14) == Some(false)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn empty_history_is_vacuous() {
        let checked = check(&[], &Options::default()).expect("no operations are well formed");
        assert_eq!(checked.outcome, Outcome::Vacuous);
        assert_eq!(EtcdKv::default().revision(), 1);
    }
}
