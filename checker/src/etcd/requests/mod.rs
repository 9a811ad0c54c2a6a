//! Checks histories of the whole key-value API of etcd, by the sequential model [`EtcdKv`].
//!
//! Every change of the store creates the next revision, and every response carries the revision that it belongs to. So
//! the order of requests is known, and each response must be the one that the model gives at that position
//! ([`revision_order`]). A revision without a response belongs to an indeterminate request, which takes effect at most
//! once, and not before it was sent. In addition:
//!
//! - a refused request had no effect, and there was a reason to refuse it;
//! - a compaction is final (`compactions`).
//!
//! The specification `etcd-kv` ([`revisions`](crate::etcd::revisions)) has the same model and the same search, but another
//! check: its histories may lack revisions, have leases and share the store with others, so it falls back on values.
//! Only the histories here record refusals.
//!
//! The history must contain everything that changed the store since it was created.
//!
//! The specifications `watch`, `lock` and `lease` check their requests with this module too. Watches add their events
//! as observations. Locks and leases also change the store through other services, so their requests are replayed
//! with gaps (`sparse`).

mod compactions;
mod label;
mod lost_writes;
pub(crate) mod parse;
mod sparse;

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::operation::pair;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, Operation, Outcome, Revision, Text, text};

use crate::consistency::Consistency;
use crate::engines::linearizability::revision_order::{self, Conflict, IsKeyUnchanged, RejectedRequest, Verdict};
use crate::engines::linearizability::{Entry, Partition};
use crate::explanations::explain::{Anomaly, describe_node, labelled};
use crate::spec::ParseOperation;
use crate::spec::etcd_kv::{Answer, EtcdKv, Key, Kv, Op, RejectionReason, Request, Txn, TxnRet};
use crate::support::running_extrema::PrefixMax;
use crate::synthetic::sensitivity::windows::{self, window_containing};
use crate::synthetic::sensitivity::{Mutation, Sensitivity};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};
use compactions::Compaction;
pub(crate) use compactions::Compactions;
use parse::{KvCall, parse_call};

/// The name of the specification.
pub const SPECIFICATION: &str = "etcd-requests";

/// A description of the specification in one line.
pub const SUMMARY: &str = "all requests of etcd's key-value API, checked in revision order";

/// Default number of search steps. Nearly all searches that end take fewer; a step costs a few microseconds.
const STEPS: u64 = 3_000_000;

/// Number of write requests from which a store that never changed counts as untested.
const WRITES_MIN: usize = 20;

/// How a workload records its requests.
#[derive(Clone, Copy)]
pub(crate) struct RequestFormat {
    /// Parses an operation; `None` if it is not a request of the key-value API.
    pub parse: fn(&Operation) -> Result<Option<KvCall>, ParseOperation>,
    /// Describes an operation with its response in one line.
    pub describe: fn(&Operation) -> String,
}

/// The format of the workload `requests`.
const REQUESTS: RequestFormat = RequestFormat {
    parse: |operation| parse_call(SPECIFICATION, operation).map(Some),
    describe: |operation| describe(operation).unwrap_or_default(),
};

/// Describes a request with its answer in one line, for people; none if it is not of this specification.
pub fn describe(operation: &Operation) -> Option<String> {
    let call = parse_call(SPECIFICATION, operation).ok()?;
    Some(label::format_call(&operation.function, &call))
}

/// Checks a history of such requests.
///
/// # Errors
/// Returns an error if the events contradict each other, if an operation is not of this specification, or if another
/// model is requested.
pub fn check(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    ensure_supported_model(&[Consistency::Linearizable], SPECIFICATION, options)?;
    let operations = pair(events)?;
    let history = History::new(events, &operations, REQUESTS)?;

    let counted = HistoryVerdict::from_counts(SPECIFICATION, Consistency::Linearizable, &operations);
    let indeterminate = counted.indeterminate;
    let failed = counted.failed;
    let reads = counted.operations - indeterminate - failed;
    let passed = match reads {
        0 => "no request succeeded".to_owned(),
        _ => format!(
            "{reads} matched a sequential model of the API over {}; {failed} rejected without effect, \
             {indeterminate} indeterminate",
            plural(history.newest_revision_before(u64::MAX), "revision"),
            reads = plural(reads, "response"),
            failed = grouped(failed),
            indeterminate = grouped(indeterminate)
        ),
    };
    let decision = history.check_against_model(&|_, _| false, options);
    let draw = |id| labelled(&operations[id], history.operation_label(id));
    let finding =
        |anomaly: Anomaly| anomaly.into_finding(Consistency::Linearizable.name(), events, operations.len(), draw);
    let findings = decision.violation().cloned().map(finding).into_iter().collect();
    let mut result = counted.conclude_from_findings("revisions", reads, findings, passed);
    result.findings.truncate(options.findings_max);
    let writes = history.refused.iter().filter(|one| !one.txn.is_read_only()).count() + history.changes.len();
    match decision {
        Decision::Unknown(why) => (result.outcome, result.detail) = (Outcome::Unknown, why.into()),
        Decision::Valid(_) if writes >= WRITES_MIN && history.newest_revision_before(u64::MAX) == 1 => {
            let why = format!(
                "no write request changed the store ({writes} sent), so only an empty store was tested",
                writes = grouped(writes)
            );
            result.outcome = Outcome::Vacuous;
            result.detail = why.into();
        }
        Decision::Valid(_) | Decision::Violation(_) => {}
    }
    Ok(result)
}

/// Measures sensitivity. A window cannot be replayed without the history before it, so only the order of its revisions
/// is checked. The full check detects at least as much.
pub(crate) fn measure_sensitivity(
    events: &[Event],
    each: usize,
    _: &Options,
) -> Result<Option<Sensitivity>, CheckError> {
    let operations = pair(events)?;
    let is_violated = |window: &[Operation]| {
        let history = History::new(&[], window, REQUESTS)?;
        let entries = Partition::new(None, &history.entries).entries;
        Ok(matches!(
            revision_order::entries_in_revision_order(&entries),
            Some(Err(_))
        ))
    };
    let errors: [windows::Injection; 2] = [
        (Mutation::StaleRead, inject_stale_read),
        (Mutation::LostAcknowledgement, inject_lost_write),
    ];
    let window = |at| window_containing(&operations, at).to_vec();
    windows::measure_in_windows(operations.len(), each, &window, &errors, &is_violated)
}

/// Returns the first acknowledged put.
fn first_put(window: &[Operation]) -> Option<(usize, Revision)> {
    let put = windows::find_injection_site(window, |one| one.function == "put")?;
    Some((put, window[put].revision?))
}

/// Makes a linearizable read respond from the revision before a put that had completed.
fn inject_stale_read(window: &mut [Operation]) -> Option<()> {
    let (put, revision) = first_put(window)?;
    let end = window[put].completed?;
    let is_read = |one: &&mut Operation| one.function == "range" && one.input.get("serializable").is_none();
    let mut reads = window.iter_mut().filter(is_read);
    let read = reads.find(|one| one.ending == Ending::Ok && one.invoked > end)?;
    read.revision = Some(Revision(revision.0 - 1));
    Some(())
}

/// Drops the effect of an acknowledged put, so that every later revision is one lower.
fn inject_lost_write(window: &mut [Operation]) -> Option<()> {
    let (put, lost) = first_put(window)?;
    for (_, one) in window.iter_mut().enumerate().filter(|(index, _)| *index != put) {
        one.revision = one.revision.map(|now| Revision(now.0 - i64::from(now >= lost)));
    }
    Some(())
}

/// The result of checking requests against the model.
pub(crate) enum Decision {
    /// The entries with these indexes, in this order, explain every response.
    Valid(Vec<usize>),
    /// The first violation.
    Violation(Anomaly),
    /// The search gave up, for this reason.
    Unknown(String),
}

impl Decision {
    /// Returns the violation, if there is one.
    pub(crate) fn violation(&self) -> Option<&Anomaly> {
        match self {
            Self::Violation(anomaly) => Some(anomaly),
            Self::Valid(_) | Self::Unknown(_) => None,
        }
    }
}

/// Returns why an error about the form of a request cannot apply to this one. Source: `checkPutRequest` and its
/// neighbors in etcd's `server/etcdserver/api/v3rpc/key.go`.
fn refute_validation_error(txn: &Txn, message: &str) -> Option<&'static str> {
    let keeps_value = |request: &Request| matches!(request, Request::Edit { value: None, .. });
    let keeps_lease = |request: &Request| matches!(request, Request::Edit { lease: None, .. });
    match message.rsplit_once("etcdserver: ")?.1 {
        "key is not provided" if txn.key_ranges().iter().all(|(key, _)| !key.is_empty()) => {
            Some("no key in the request is empty")
        }
        "value is provided" if !txn.any_request(keeps_value) => Some("the request does not set ignore_value"),
        "lease is provided" if !txn.any_request(keeps_lease) => Some("the request does not set ignore_lease"),
        _ => None,
    }
}

/// A refused request on keys.
struct RejectedTxn {
    id: usize,
    txn: Txn,
    /// The reason for the refusal, if it depends on keys.
    reason: Option<RejectionReason>,
    call: u64,
    end: u64,
}

/// A parsed history.
pub(crate) struct History<'a> {
    format: RequestFormat,
    events: &'a [Event],
    operations: &'a [Operation],
    /// The requests that may have taken effect.
    pub entries: Vec<Entry<EtcdKv>>,
    /// The calls of those that may have changed the store, sorted.
    changes: Vec<u64>,
    refused: Vec<RejectedTxn>,
    compactions: Vec<Compaction>,
    /// By the sequence number of a response: the newest revision in any answer so far.
    newest: PrefixMax,
}

impl<'a> History<'a> {
    /// Parses the requests of a history.
    pub(crate) fn new(
        events: &'a [Event],
        operations: &'a [Operation],
        format: RequestFormat,
    ) -> Result<Self, CheckError> {
        let mut history = Self {
            format,
            changes: Vec::new(),
            events,
            operations,
            entries: Vec::with_capacity(operations.len()),
            refused: Vec::new(),
            compactions: Vec::new(),
            newest: PrefixMax::default(),
        };
        let mut newest = Vec::new();
        for (id, operation) in operations.iter().enumerate() {
            let call = operation.invoked.0;
            let end = operation
                .completed
                .filter(|_| operation.ending != Ending::Info)
                .map(|seq| seq.0);
            let refusal = operation.cause.as_ref().and_then(RejectionReason::from_cause);
            let is_refused = operation.ending == Ending::Fail;
            let Some(request) = (format.parse)(operation)? else {
                continue;
            };
            match request {
                KvCall::Keys(txn, _) if is_refused => history.refused.push(RejectedTxn {
                    id,
                    txn,
                    reason: refusal,
                    call,
                    end: end.unwrap_or(u64::MAX),
                }),
                KvCall::Keys(txn, ret) => {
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
                KvCall::Compact(_) if is_refused && refusal.is_none() => {}
                KvCall::Compact(revision) => history.compactions.push(Compaction {
                    id,
                    revision,
                    call,
                    end,
                    refusal: refusal.filter(|_| is_refused),
                }),
                KvCall::Defragment => {}
            }
        }
        history.newest = PrefixMax::new(newest);
        let changes = history.entries.iter().filter(|entry| !entry.class().is_read());
        history.changes = changes.map(|entry| entry.call).collect();
        history.changes.sort_unstable();
        Ok(history)
    }

    /// Returns the newest revision in any answer before a sequence number.
    fn newest_revision_before(&self, seq: u64) -> u64 {
        self.newest.max_before(seq).unwrap_or(0).max(1)
    }

    /// Returns the newest revision that can have existed by a sequence number: each change sent so far creates at most
    /// one.
    fn max_possible_revision(&self, seq: u64) -> u64 {
        1 + self.changes.partition_point(|call| *call < seq) as u64
    }

    /// Checks the requests against the model. They must be all that changed the store.
    pub(crate) fn check_against_model(&self, unchanged: &IsKeyUnchanged<'_>, options: &Options) -> Decision {
        let wrong = Decision::Violation;
        if let Some(broken) = self.find_effect_of_rejected_request() {
            return wrong(broken);
        }
        let changes_twice = |entry: &&Entry<EtcdKv>| matches!(&entry.op, Op::Txn(txn) if txn.changes_key_twice());
        if let Some(entry) = self
            .entries
            .iter()
            .filter(changes_twice)
            .find(|entry| entry.is_required())
        {
            return wrong(self.wrong_response_violation(
                entry.id,
                "the request changes a key twice, so it should have been rejected",
            ));
        }
        let compactions = Compactions::from_history(self);
        if let Some((id, why)) = self.find_compaction_violation(&compactions) {
            return wrong(self.wrong_response_violation(id, &why));
        }
        let mut refused = Vec::new();
        for one in &self.refused {
            let cause = self.operations[one.id].cause.as_ref();
            if let Some(why) = cause.and_then(|cause| refute_validation_error(&one.txn, &cause.text)) {
                return wrong(self.wrong_response_violation(one.id, why));
            }
            let Some(reason) = one.reason else { continue };
            if reason == RejectionReason::Twice {
                if !one.txn.changes_key_twice()
                    && !one
                        .txn
                        .any_request(|request| matches!(request, Request::Delete { end: Some(_), .. }))
                {
                    return wrong(self.wrong_response_violation(one.id, "the request does not change any key twice"));
                }
                continue;
            }
            refused.push(RejectedRequest {
                id: one.id,
                txn: &one.txn,
                reason,
                call: one.call,
                end: one.end,
                compacted: compactions.possibly_compacted_by(one.end),
                first: 0,
                last: 0,
            });
        }
        // A request that changes a key twice is never executed.
        let mut indexes: Vec<usize> = (0..self.entries.len()).collect();
        indexes.retain(|index| !changes_twice(&&self.entries[*index]));
        indexes.sort_by_key(|index| self.entries[*index].call);
        let entries: Vec<&Entry<EtcdKv>> = indexes.iter().map(|index| &self.entries[*index]).collect();
        let is_said = options.steps != Options::default().steps;
        let steps = if is_said { options.steps } else { STEPS };
        let (verdict, why) = revision_order::decide_with_rejections(&entries, &mut refused, unchanged, true, steps);
        match verdict {
            Verdict::Linearizable(order) => Decision::Valid(order.iter().map(|at| indexes[*at as usize]).collect()),
            Verdict::Conflict(conflict) => wrong(self.classify_conflict(conflict, &entries, &refused, why)),
            Verdict::TooHard { steps, revision } => Decision::Unknown(format!(
                "could not determine within {steps} which indeterminate request created revision {revision}; \
                 raise --check-steps",
                steps = plural(steps, "step")
            )),
            Verdict::Unexplained { .. } | Verdict::NotApplicable => {
                Decision::Unknown("some responses have no revision, so the order of the requests is unknown".to_owned())
            }
        }
    }

    /// Returns the most specific anomaly that explains a conflict among `entries`.
    fn classify_conflict(
        &self,
        conflict: Conflict,
        entries: &[&Entry<EtcdKv>],
        refused: &[RejectedRequest<'_>],
        why: Option<String>,
    ) -> Anomaly {
        let named = self.find_lost_write().or_else(|| self.find_duplicate_execution());
        named.unwrap_or_else(|| self.explain_conflict(conflict, entries, refused, why))
    }

    /// Returns the request that put each value; none if several did.
    fn writers_by_value(&self) -> BTreeMap<&str, Option<usize>> {
        let mut writers: BTreeMap<&str, Option<usize>> = BTreeMap::new();
        let entries = self.entries.iter().filter_map(|one| Some((one.id, one.op.txn()?)));
        for (id, txn) in entries.chain(self.refused.iter().map(|refused| (refused.id, &refused.txn))) {
            txn.for_each_request(&mut |request| {
                if let Some((_, Some(value))) = request.as_put() {
                    let writer = writers.entry(value.as_text().unwrap_or_default()).or_insert(Some(id));
                    *writer = writer.filter(|writer| *writer == id);
                }
            });
        }
        writers
    }

    /// Returns the keys in all responses, each with the index of its operation, in the order of the responses.
    fn returned_kvs(&self) -> Vec<(usize, &Kv)> {
        let mut shown = Vec::new();
        for entry in &self.entries {
            if let Some(ret) = entry.response() {
                for_each_kv(ret, &mut |kv| shown.push((entry.id, kv)));
            }
        }
        shown.sort_by_key(|(id, _)| self.operations[*id].completed);
        shown
    }

    /// Finds the first value in a response that no request wrote, or only a refused one.
    fn find_effect_of_rejected_request(&self) -> Option<Anomaly> {
        let writers = self.writers_by_value();
        let refused: BTreeSet<usize> = self.refused.iter().map(|refused| refused.id).collect();
        let shown = self.returned_kvs().into_iter();
        let mut values = shown.filter_map(|(id, kv)| Some((id, kv, kv.value.as_ref()?.as_text()?)));
        let is_wrong = |value: &str| {
            writers
                .get(value)
                .is_none_or(|writer| writer.is_some_and(|id| refused.contains(&id)))
        };
        let (reader, kv, value) = values.find(|(_, _, value)| is_wrong(value))?;
        let shows = &self.operations[reader];
        let at = moment(shows.completed_ns.unwrap_or_default());
        let seen = text!("{} returned {} = {value} at {at}", describe_node(shows), kv.key);
        let writer = writers.get(value).copied().flatten();
        let (class, sentence) = match writer.map(|writer| self.describe_rejection(writer)) {
            Some(refusal) => (
                AnomalyClass::FailedTookEffect,
                text!("{refusal}, but {seen}, a value that only this request wrote."),
            ),
            None => (
                AnomalyClass::PhantomValue,
                text!("{seen}, but no client wrote that value."),
            ),
        };
        Some(Anomaly::new(class, writer.into_iter().chain([reader]), sentence.capitalized()).with_key(Some(&kv.key)))
    }

    /// Finds a value that a single request put and that appears with two revisions, although no request kept it.
    fn find_duplicate_execution(&self) -> Option<Anomaly> {
        let writers = self.writers_by_value();
        let mut kept: BTreeSet<&Key> = BTreeSet::new();
        for entry in &self.entries {
            let Op::Txn(txn) = &entry.op else { continue };
            txn.for_each_request(&mut |request| {
                if let Request::Edit { key, value: None, .. } = request {
                    kept.insert(key);
                }
            });
        }
        // The first revision of each request and key, with the operation that shows it.
        let mut seen: BTreeMap<(usize, &Key), (u64, usize)> = BTreeMap::new();
        for (reader, kv) in self.returned_kvs() {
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
                let request = self.describe_request(writer);
                let early = first.0.min(modified);
                let late = first.0.max(modified);
                let sentence = format!("The request {request} took effect twice, at revisions {early} and {late}.");
                let anomaly = Anomaly::new(AnomalyClass::ExecutedTwice, [writer, first.1, reader], sentence);
                return Some(anomaly.with_key(Some(&kv.key)));
            }
        }
        None
    }

    /// Describes a request without its response, for people.
    fn describe_request(&self, id: usize) -> String {
        let mut operation = self.operations[id].clone();
        operation.ending = Ending::Info;
        (self.format.describe)(&operation)
    }

    /// Explains a contradiction to the order of revisions.
    fn explain_conflict(
        &self,
        conflict: Conflict,
        entries: &[&Entry<EtcdKv>],
        refused: &[RejectedRequest<'_>],
        why: Option<String>,
    ) -> Anomaly {
        let id = |entry: u32| entries[entry as usize].id;
        let operation = |entry| &self.operations[id(entry)];
        let revision = |entry: u32| revision_of(entries[entry as usize]).unwrap_or_default();
        let at = |entry| moment(operation(entry).completed_ns.unwrap_or_default());
        match conflict {
            Conflict::SameRevision { one, other } => {
                let by = |entry| {
                    text!(
                        "{} assigned it to {}",
                        describe_node(operation(entry)),
                        self.operation_label(id(entry))
                    )
                };
                let first = by(one);
                let second = by(other);
                let sentence = text!("Revision {} was assigned twice: {first}, and {second}.", revision(one));
                Anomaly::new(AnomalyClass::RevisionContract, [id(one), id(other)], sentence)
            }
            Conflict::Backwards { first, second } => {
                let answer = self.describe_completion(id(second), "responded to");
                let node = describe_node(operation(first));
                let sentence = text!(
                    "{answer} with revision {}, although {node} had returned revision {} before the request was \
                     sent.",
                    revision(second),
                    revision(first)
                );
                Anomaly::new(AnomalyClass::StaleRead, [id(first), id(second)], sentence.capitalized())
            }
            Conflict::Unmade { revision, shown_by } => {
                let sentence = text!(
                    "No request created revision {revision}. Every successful write has a different revision, \
                     and no indeterminate write can account for it, but {} had passed it at {}.",
                    describe_node(operation(shown_by)),
                    at(shown_by)
                );
                Anomaly::new(AnomalyClass::RevisionContract, [id(shown_by)], sentence)
            }
            Conflict::Contents { entry } => {
                let why = why.unwrap_or_else(|| "the result does not match the writes up to that revision".to_owned());
                self.wrong_response_violation(id(entry), &why)
            }
            Conflict::Refused { refusal } => {
                let refused = &refused[refusal as usize];
                let why = match refused.reason {
                    RejectionReason::Compacted => "the requested revision had not been compacted".to_owned(),
                    RejectionReason::Future => format!(
                        "revision {} already existed when the request was sent",
                        self.newest_revision_before(refused.call)
                    ),
                    RejectionReason::NoKey => "the key existed the whole time".to_owned(),
                    RejectionReason::NoLease => "the request does not refer to a lease".to_owned(),
                    RejectionReason::Twice => "the request does not change any key twice".to_owned(),
                };
                self.wrong_response_violation(refused.id, &why)
            }
        }
    }

    /// Returns the violation of a wrong response or refusal.
    fn wrong_response_violation(&self, id: usize, why: &str) -> Anomaly {
        let operation = &self.operations[id];
        let answer = match (operation.ending, operation.revision) {
            (Ending::Fail, _) => self.describe_rejection(id),
            (_, Some(revision)) => text!(
                "{} with revision {revision}",
                self.describe_completion(id, "responded to")
            ),
            (_, None) => self.describe_completion(id, "responded to"),
        };
        let sentence = text!("{answer}. This response is wrong, because {why}.");
        Anomaly::new(AnomalyClass::WrongAnswer, [id], sentence.capitalized())
    }

    /// Describes a refusal for people.
    fn describe_rejection(&self, id: usize) -> Text {
        let cause = self.operations[id].cause.as_ref().map_or("", |cause| &cause.text);
        text!("{} ({cause})", self.describe_completion(id, "rejected"))
    }

    /// Describes the end of a request: `n1 rejected put k1 = 17 at 0.003 s`.
    fn describe_completion(&self, id: usize, verb: &str) -> Text {
        let at = moment(self.operations[id].completed_ns.unwrap_or_default());
        text!(
            "{} {verb} {} at {at}",
            describe_node(&self.operations[id]),
            self.operation_label(id)
        )
    }

    fn operation_label(&self, id: usize) -> String {
        (self.format.describe)(&self.operations[id])
    }
}

/// Returns the revision in the response to a request.
pub(crate) fn revision_of(entry: &Entry<EtcdKv>) -> Option<u64> {
    entry.ret.as_ref()?.revision
}

/// Calls `see` with each key in a response.
fn for_each_kv<'a>(ret: &'a TxnRet, see: &mut dyn FnMut(&'a Kv)) {
    for answer in &ret.answers {
        match answer {
            Answer::Range { kvs, .. } => kvs.iter().for_each(&mut *see),
            Answer::Put { prev } => prev.iter().flatten().for_each(&mut *see),
            Answer::Delete { prev, .. } => prev.iter().flatten().for_each(&mut *see),
            Answer::Txn(ret) => for_each_kv(ret, see),
        }
    }
}

#[cfg(test)]
mod tests;
