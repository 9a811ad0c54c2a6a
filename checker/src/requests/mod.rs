//! Judges histories of the whole key-value API of etcd, by the sequential model [`EtcdKv`].
//!
//! Every change of the store creates the next revision, and every answer carries the revision that it belongs to. So
//! the order of requests is known, and each answer must be the one that the model gives at that position
//! ([`revision_order`]). A revision without an answer belongs to an indeterminate request, which takes effect at most
//! once, and not before it was sent. In addition:
//!
//! - a refused request had no effect, and there was a reason to refuse it;
//! - a compaction is final (`compactions`).
//!
//! The specification `etcd-kv` ([`revisions`](crate::revisions)) has the same model and the same search, but another
//! judge: its histories may lack revisions, have leases and share the store with others, so it falls back on values.
//! Only the histories here record refusals.
//!
//! The history must contain everything that changed the store since it was created. Left out: existing leases, watches.

mod compactions;
mod label;
pub(crate) mod parse;

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::operation::pair;
use tribunal_history::{AnomalyClass, Ending, Event, Operation, Outcome};

use crate::consistency::Consistency;
use crate::explain::{Anomaly, labelled, seconds};
use crate::linearizability::revision_order::{self, Conflict, Refused, Verdict};
use crate::linearizability::{Entry, Partition};
use crate::running::Greatest;
use crate::spec::etcd_kv::{Answer, EtcdKv, Key, Kv, Op, Refusal, Request, Txn, TxnRet};
use crate::verdict::{JudgeError, Judgement, Options, only};
use compactions::{Compaction, Compactions};
use parse::{Call, parse};

/// The name of the specification.
pub const SPECIFICATION: &str = "etcd-requests";

/// A description of the specification in one line.
pub const SUMMARY: &str = "whatever the key-value API of etcd allows, in the order of its revisions";

/// Default number of search steps. Nearly all searches that end take fewer; a step costs a few microseconds.
const STEPS: u64 = 3_000_000;

/// Describes a request with its answer in one line, for people; none if it is not of this specification.
pub fn describe(operation: &Operation) -> Option<String> {
    let call = parse(operation).ok()?;
    Some(label::label(&operation.function, &call))
}

/// Judges a history of such requests.
///
/// # Errors
/// Returns an error if the events contradict each other, if an operation is not of this specification, or if another
/// model is requested.
pub fn judge(events: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
    only(&[Consistency::Linearizable], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let history = History::new(events, &operations)?;

    let counted = Judgement::counted(SPECIFICATION, Consistency::Linearizable, &operations);
    let (indeterminate, failed) = (counted.indeterminate, counted.failed);
    let reads = counted.operations - indeterminate - failed;
    let passed = match reads {
        0 => "no request was answered".to_owned(),
        _ => format!(
            "{reads} answers are those of a sequential model of the whole API, in the order of {} revisions; {failed} \
             requests were refused and had no effect, {indeterminate} are indeterminate",
            history.newest_by(u64::MAX)
        ),
    };
    let decided = history.decide(options);
    let draw = |id| labelled(&operations[id], history.label(id));
    let finding = |anomaly: Anomaly| anomaly.finding(Consistency::Linearizable.name(), events, operations.len(), draw);
    let findings = decided.iter().flatten().cloned().map(finding).collect();
    let mut judgement = counted.found("revisions", reads, findings, passed);
    judgement.findings.truncate(options.findings_max);
    if let Err(why) = decided {
        (judgement.outcome, judgement.detail) = (Outcome::Unknown, why);
    }
    Ok(judgement)
}

/// A refused request on keys.
struct RefusedTxn {
    id: usize,
    txn: Txn,
    /// The reason for the refusal, if it depends on keys.
    reason: Option<Refusal>,
    call: u64,
    end: u64,
}

/// A parsed history.
struct History<'a> {
    events: &'a [Event],
    operations: &'a [Operation],
    /// The requests that may have taken effect.
    entries: Vec<Entry<EtcdKv>>,
    refused: Vec<RefusedTxn>,
    compactions: Vec<Compaction>,
    /// By the sequence number of a response: the newest revision in any answer so far.
    newest: Greatest,
}

impl<'a> History<'a> {
    fn new(events: &'a [Event], operations: &'a [Operation]) -> Result<Self, JudgeError> {
        let mut history = Self {
            events,
            operations,
            entries: Vec::with_capacity(operations.len()),
            refused: Vec::new(),
            compactions: Vec::new(),
            newest: Greatest::default(),
        };
        let mut newest = Vec::new();
        for (id, operation) in operations.iter().enumerate() {
            let call = operation.invoked.0;
            let end = operation
                .completed
                .filter(|_| operation.ending != Ending::Info)
                .map(|seq| seq.0);
            let refusal = operation.cause.as_ref().and_then(Refusal::of);
            let is_refused = operation.ending == Ending::Fail;
            match parse(operation)? {
                Call::Keys(txn, _) if is_refused => history.refused.push(RefusedTxn {
                    id,
                    txn,
                    reason: refusal,
                    call,
                    end: end.unwrap_or(u64::MAX),
                }),
                Call::Keys(txn, ret) => {
                    let revision = ret.as_ref().and_then(|ret| ret.revision);
                    newest.extend(end.zip(revision));
                    history.entries.push(Entry {
                        id,
                        call: if txn.may_be_stale() { 0 } else { call },
                        op: Op::Txn(txn),
                        ret,
                        end,
                    });
                }
                // A compaction that was refused for a reason other than its revision says nothing.
                Call::Compact(_) if is_refused && refusal.is_none() => {}
                Call::Compact(revision) => history.compactions.push(Compaction {
                    id,
                    revision,
                    call,
                    end,
                    refusal: refusal.filter(|_| is_refused),
                }),
                Call::Defragment => {}
            }
        }
        history.newest = Greatest::new(newest);
        Ok(history)
    }

    /// Returns the newest revision in any answer before a sequence number.
    fn newest_by(&self, seq: u64) -> u64 {
        self.newest.before(seq).unwrap_or(0).max(1)
    }

    /// Returns the newest revision that can have existed by a sequence number: each change sent so far creates at most
    /// one.
    fn possible_by(&self, seq: u64) -> u64 {
        let changes = |entry: &&Entry<EtcdKv>| entry.call < seq && !entry.class().is_read();
        1 + self.entries.iter().filter(changes).count() as u64
    }

    /// Returns the first violation, if there is one, or the reason why the verdict is unknown.
    fn decide(&self, options: &Options) -> Result<Option<Anomaly>, String> {
        let wrong = |anomaly| Ok(Some(anomaly));
        if let Some(broken) = self.effect_of_refused() {
            return wrong(broken);
        }
        let changes_twice = |entry: &&Entry<EtcdKv>| matches!(&entry.op, Op::Txn(txn) if txn.changes_twice());
        if let Some(entry) = self
            .entries
            .iter()
            .filter(changes_twice)
            .find(|entry| entry.is_required())
        {
            return wrong(self.wrong_answer(entry.id, "it changes a key twice"));
        }
        let compactions = Compactions::of(self);
        if let Some((id, why)) = self.against_compactions(&compactions) {
            return wrong(self.wrong_answer(id, &why));
        }
        let mut refused = Vec::new();
        for one in &self.refused {
            let Some(reason) = one.reason else { continue };
            if reason == Refusal::Twice {
                if !one.txn.changes_twice()
                    && !one
                        .txn
                        .has(|request| matches!(request, Request::Delete { end: Some(_), .. }))
                {
                    return wrong(self.wrong_answer(one.id, "it changes no key twice"));
                }
                continue;
            }
            refused.push(Refused {
                id: one.id,
                txn: &one.txn,
                reason,
                call: one.call,
                end: one.end,
                compacted: compactions.possible_by(one.end),
                first: 0,
                last: 0,
            });
        }
        let Partition { mut entries, .. } = Partition::new(None, &self.entries);
        // A request that changes a key twice is never executed.
        entries.retain(|entry| !changes_twice(entry));
        let is_said = options.steps != Options::default().steps;
        let steps = if is_said { options.steps } else { STEPS };
        let (verdict, why) = revision_order::decide_with(&entries, &mut refused, true, steps);
        match verdict {
            Verdict::Linearizable(_) => Ok(None),
            Verdict::Conflict(conflict) => {
                let id = |entry: u32| entries[entry as usize].id;
                let twice = self.executed_twice();
                wrong(twice.unwrap_or_else(|| self.broken(conflict, &id, &refused, why)))
            }
            Verdict::TooHard { steps, revision } => Err(format!(
                "after {steps} steps it is not known which indeterminate request made revision {revision}; raise \
                 --check-steps"
            )),
            Verdict::Unexplained { .. } | Verdict::NotApplicable => {
                Err("not every answer has its revision, so the order of requests is not known".to_owned())
            }
        }
    }

    /// Returns the request that put each value; none if several did.
    fn writers(&self) -> BTreeMap<&str, Option<usize>> {
        let mut writers: BTreeMap<&str, Option<usize>> = BTreeMap::new();
        let entries = self.entries.iter().filter_map(|one| Some((one.id, one.op.txn()?)));
        for (id, txn) in entries.chain(self.refused.iter().map(|refused| (refused.id, &refused.txn))) {
            txn.each(&mut |request| {
                if let Some((_, Some(value))) = request.put() {
                    let writer = writers.entry(value.as_text().unwrap_or_default()).or_insert(Some(id));
                    *writer = writer.filter(|writer| *writer == id);
                }
            });
        }
        writers
    }

    /// Returns the keys in all answers, each with the index of its operation, in the order of the answers.
    fn shown(&self) -> Vec<(usize, &Kv)> {
        let mut shown = Vec::new();
        for entry in &self.entries {
            if let Some(ret) = entry.response() {
                each(ret, &mut |kv| shown.push((entry.id, kv)));
            }
        }
        shown.sort_by_key(|(id, _)| self.operations[*id].completed);
        shown
    }

    /// Finds the first value in an answer that no request wrote, or only a refused one.
    fn effect_of_refused(&self) -> Option<Anomaly> {
        let writers = self.writers();
        let refused: BTreeSet<usize> = self.refused.iter().map(|refused| refused.id).collect();
        let shown = self.shown().into_iter();
        let mut values = shown.filter_map(|(id, kv)| Some((id, kv, kv.value.as_ref()?.as_text()?)));
        let is_wrong = |value: &str| {
            writers
                .get(value)
                .is_none_or(|writer| writer.is_some_and(|id| refused.contains(&id)))
        };
        let (reader, kv, value) = values.find(|(_, _, value)| is_wrong(value))?;
        let shows = &self.operations[reader];
        let at = seconds(shows.completed_ns.unwrap_or_default());
        let seen = format!("{} shows {} = {value} at {at}", shows.node, kv.key);
        let writer = writers.get(value).copied().flatten();
        let (class, sentence) = match writer.map(|writer| self.refusal(writer)) {
            Some(refusal) => (
                AnomalyClass::FailedTookEffect,
                format!("{refusal}, and yet {seen}, which only that request wrote."),
            ),
            None => (AnomalyClass::PhantomValue, format!("{seen}, which nobody wrote.")),
        };
        Some(Anomaly::new(class, writer.into_iter().chain([reader]), sentence).on(Some(&kv.key)))
    }

    /// Finds a value that a single request put and that appears with two revisions, although no request kept it.
    fn executed_twice(&self) -> Option<Anomaly> {
        let writers = self.writers();
        let mut kept: BTreeSet<&Key> = BTreeSet::new();
        for entry in &self.entries {
            let Op::Txn(txn) = &entry.op else { continue };
            txn.each(&mut |request| {
                if let Request::Edit { key, value: None, .. } = request {
                    kept.insert(key);
                }
            });
        }
        // The first revision of each request and key, with the operation that shows it.
        let mut seen: BTreeMap<(usize, &Key), (u64, usize)> = BTreeMap::new();
        for (reader, kv) in self.shown() {
            let writer = kv.value.as_ref().and_then(|value| *writers.get(value.as_text()?)?);
            let (Some(writer), Some(modified)) = (writer, kv.modified) else {
                continue;
            };
            if kept.contains(&kv.key) {
                continue;
            }
            let own = self.operations[writer]
                .revision
                .and_then(|revision| u64::try_from(revision.0).ok());
            let first = seen
                .entry((writer, &kv.key))
                .or_insert((own.unwrap_or(modified), reader));
            if first.0 != modified {
                let (request, early, late) = (self.request(writer), first.0.min(modified), first.0.max(modified));
                let sentence = format!("The {request} took effect twice, at revisions {early} and {late}.");
                let anomaly = Anomaly::new(AnomalyClass::ExecutedTwice, [writer, first.1, reader], sentence);
                return Some(anomaly.on(Some(&kv.key)));
            }
        }
        None
    }

    /// Describes a request without its answer, for people.
    fn request(&self, id: usize) -> String {
        let mut operation = self.operations[id].clone();
        operation.ending = Ending::Info;
        describe(&operation).unwrap_or_default()
    }

    /// Explains a contradiction to the order of revisions. `id` returns the operation of an entry.
    fn broken(
        &self,
        conflict: Conflict,
        id: &dyn Fn(u32) -> usize,
        refused: &[Refused<'_>],
        why: Option<String>,
    ) -> Anomaly {
        let operation = |entry| &self.operations[id(entry)];
        let revision = |entry| operation(entry).revision.unwrap_or_default();
        let at = |entry| seconds(operation(entry).completed_ns.unwrap_or_default());
        match conflict {
            Conflict::SameRevision { one, other } => {
                let by = |entry| format!("by {} to {}", operation(entry).node, self.label(id(entry)));
                let (first, second) = (by(one), by(other));
                let sentence = format!("Revision {} was given twice: {first} and {second}.", revision(one));
                Anomaly::new(AnomalyClass::RevisionContract, [id(one), id(other)], sentence)
            }
            Conflict::Backwards { first, second } => {
                let (answer, node) = (self.event(id(second), "answered"), operation(first).node);
                let sentence = format!(
                    "{answer} as of revision {}, although {node} had answered with revision {} before it was sent.",
                    revision(second),
                    revision(first)
                );
                Anomaly::new(AnomalyClass::StaleRead, [id(first), id(second)], sentence)
            }
            Conflict::Unmade { revision, shown_by } => {
                let sentence = format!(
                    "Revision {revision} belongs to no request: each that was answered has another one, and no indeterminate one can \
                     have made it. {} had gone past it at {}.",
                    operation(shown_by).node,
                    at(shown_by)
                );
                Anomaly::new(AnomalyClass::RevisionContract, [id(shown_by)], sentence)
            }
            Conflict::Contents { entry } => {
                let why = why.unwrap_or_else(|| "it is not what the changes up to that revision left".to_owned());
                self.wrong_answer(id(entry), &why)
            }
            Conflict::Refused { refusal } => {
                let refused = &refused[refusal as usize];
                let why = match refused.reason {
                    Refusal::Compacted => "nobody had compacted a revision that it asks for".to_owned(),
                    Refusal::Future => format!(
                        "revision {} had been there before the request was sent",
                        self.newest_by(refused.call)
                    ),
                    Refusal::NoKey => "each key that it keeps was there all the time".to_owned(),
                    Refusal::NoLease => "it names no lease".to_owned(),
                    Refusal::Twice => "it changes no key twice".to_owned(),
                };
                self.wrong_answer(refused.id, &why)
            }
        }
    }

    /// Returns the violation of a wrong answer or refusal.
    fn wrong_answer(&self, id: usize, why: &str) -> Anomaly {
        let operation = &self.operations[id];
        let answer = match (operation.ending, operation.revision) {
            (Ending::Fail, _) => self.refusal(id),
            (_, Some(revision)) => format!("{}, as of revision {revision}", self.event(id, "answered")),
            (_, None) => self.event(id, "answered"),
        };
        let sentence = format!("{answer}. That is wrong: {why}.");
        Anomaly::new(AnomalyClass::WrongAnswer, [id], sentence)
    }

    /// Describes a refusal for people.
    fn refusal(&self, id: usize) -> String {
        let cause = self.operations[id].cause.as_ref().map_or("", |cause| &cause.text);
        format!("{} ({cause})", self.event(id, "refused"))
    }

    /// Describes the end of a request: `n1 refused put k1 = 17 at 0.003 s`.
    fn event(&self, id: usize, verb: &str) -> String {
        let at = seconds(self.operations[id].completed_ns.unwrap_or_default());
        format!("{} {verb} {} at {at}", self.operations[id].node, self.label(id))
    }

    fn label(&self, id: usize) -> String {
        describe(&self.operations[id]).unwrap_or_default()
    }
}

/// Calls `see` with each key in an answer.
fn each<'a>(ret: &'a TxnRet, see: &mut dyn FnMut(&'a Kv)) {
    for answer in &ret.answers {
        match answer {
            Answer::Range { kvs, .. } => kvs.iter().for_each(&mut *see),
            Answer::Put { prev } => prev.iter().flatten().for_each(&mut *see),
            Answer::Delete { prev, .. } => prev.iter().flatten().for_each(&mut *see),
            Answer::Txn(ret) => each(ret, see),
        }
    }
}

#[cfg(test)]
mod tests;
