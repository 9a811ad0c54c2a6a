//! Names a violation a lost write if an acknowledged put left no trace.
//!
//! This only chooses the name of a violation that the model has found. A put is lost if every final read of its key
//! lacks it, or if the store later gave its revision to another change and never showed its value again.

use std::collections::BTreeMap;

use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Phase, Value, text};

use super::{History, revision_of};
use crate::engines::linearizability::Entry;
use crate::explanations::explain::{Anomaly, describe_node};
use crate::spec::etcd_kv::{Answer, EtcdKv, Key, Request, Txn, TxnRet, is_in_range};

/// Maximum number of puts for which the rest of the history is searched.
const CANDIDATES_MAX: usize = 200;

/// An acknowledged put.
struct AcknowledgedPut<'a> {
    entry: &'a Entry<EtcdKv>,
    revision: u64,
    key: &'a Key,
    value: &'a Value,
    has_lease: bool,
}

impl History<'_> {
    /// Returns a lost write, if there is one.
    pub(super) fn find_lost_write(&self) -> Option<Anomaly> {
        let mut puts = Vec::new();
        for entry in &self.entries {
            if let (Some(txn), Some(ret), Some(revision)) = (entry.op.txn(), entry.response(), revision_of(entry)) {
                for_each_executed_request(txn, ret, &mut |request| {
                    if let Request::Put { key, value, lease } = request {
                        let has_lease = *lease != 0;
                        puts.push(AcknowledgedPut {
                            entry,
                            revision,
                            key,
                            value,
                            has_lease,
                        });
                    }
                });
            }
        }
        self.find_put_missing_from_final_reads(&puts)
            .or_else(|| self.find_reused_revision(&puts))
    }

    /// Finds a key whose last put is missing from every final read.
    fn find_put_missing_from_final_reads(&self, puts: &[AcknowledgedPut<'_>]) -> Option<Anomaly> {
        let began = self.events.iter().find_map(|event| match event {
            Event::Phase(event) if event.phase == Phase::FinalReads => Some(event.seq.0),
            _ => None,
        })?;
        let finals: Vec<&Entry<EtcdKv>> = self.entries.iter().filter(|entry| entry.call > began).collect();
        let before = puts.iter().filter(|put| put.entry.end < Some(began));
        let last: BTreeMap<&Key, &AcknowledgedPut> = before.map(|put| (put.key, put)).collect();
        let lacking = last.into_values().filter_map(|put| {
            let reads: Vec<_> = finals.iter().filter(|read| is_current_read_of(read, put.key)).collect();
            let read = **reads.last()?;
            reads
                .iter()
                .all(|read| self.read_misses_put(read, put))
                .then_some((put, read))
        });
        let (put, read) = lacking.min_by_key(|(put, _)| put.entry.end)?;
        let sentence = text!(
            "{} with revision {}, but the write is missing at the end of the run: {}.",
            self.describe_completion(put.entry.id, "acknowledged"),
            put.revision,
            self.describe_completion(read.id, "responded to")
        );
        Some(
            Anomaly::new(AnomalyClass::LostWrite, [put.entry.id, read.id], sentence.capitalized())
                .with_key(Some(put.key)),
        )
    }

    /// Returns true if a read of a key shows a state without a put that had completed before.
    fn read_misses_put(&self, read: &Entry<EtcdKv>, put: &AcknowledgedPut<'_>) -> bool {
        let Some(answer) = read.response().and_then(|ret| ret.answers.first()) else {
            return false;
        };
        let Some(kv) = answer.kvs().iter().find(|kv| kv.key == *put.key) else {
            let deletes = |request: &Request| matches!(request, Request::Delete { key, end } if is_in_range(key, end.as_ref(), put.key));
            let may_delete = |entry: &Entry<EtcdKv>| {
                revision_of(entry).is_none_or(|revision| revision >= put.revision)
                    && entry.op.txn().is_some_and(|txn| txn.any_request(deletes))
            };
            let is_absent = match read.op.txn().and_then(|txn| txn.then[0].range()) {
                Some(range) if range.count_only => answer.count() == Some(0),
                _ => true,
            };
            return is_absent
                && (revision_of(read) < Some(put.revision) || !put.has_lease && !self.entries.iter().any(may_delete));
        };
        // Without a mod revision, the age of the value follows from its writer.
        let writes = |request: &Request| request.as_put() == Some((&kv.key, kv.value.as_ref()));
        let writer = || {
            self.entries
                .iter()
                .find(|entry| entry.op.txn().is_some_and(|txn| txn.any_request(writes)))
        };
        let modified = kv.modified.or_else(|| revision_of(writer()?));
        kv.value.as_ref() != Some(put.value) && modified.is_some_and(|modified| modified <= put.revision)
    }

    /// Finds a put whose revision the store gave to a later change, and that no read shows from then on.
    fn find_reused_revision(&self, puts: &[AcknowledgedPut<'_>]) -> Option<Anomaly> {
        let changes = self
            .entries
            .iter()
            .filter(|entry| entry.response().is_some_and(TxnRet::has_written));
        let last: BTreeMap<u64, &Entry<EtcdKv>> = changes.filter_map(|one| Some((revision_of(one)?, one))).collect();
        let reused = puts.iter().filter_map(|put| Some((put, *last.get(&put.revision)?)));
        let reused = reused.filter(|(put, later)| put.entry.precedes(later));
        let shown = self.returned_kvs();
        reused.take(CANDIDATES_MAX).find_map(|(put, later)| {
            let read = self
                .entries
                .iter()
                .find(|read| later.precedes(read) && is_current_read_of(read, put.key))?;
            let mut since = shown
                .iter()
                .filter(|(id, _)| self.operations[*id].invoked.0 > later.call);
            if since.any(|(_, kv)| kv.key == *put.key && kv.value.as_ref() == Some(put.value)) {
                return None;
            }
            let sentence = text!(
                "{} with revision {}, but the write was lost. At {}, {} assigned the same revision to {}, and no \
                 later response shows the write.",
                self.describe_completion(put.entry.id, "acknowledged"),
                put.revision,
                moment(self.operations[later.id].completed_ns.unwrap_or_default()),
                describe_node(&self.operations[later.id]),
                self.describe_request(later.id)
            );
            let shown = [put.entry.id, later.id, read.id];
            Some(Anomaly::new(AnomalyClass::LostWrite, shown, sentence.capitalized()).with_key(Some(put.key)))
        })
    }
}

/// Returns true if an entry is a successful read of the newest revision that shows whether a key exists.
fn is_current_read_of(entry: &Entry<EtcdKv>, key: &Key) -> bool {
    let Some(txn) = entry
        .op
        .txn()
        .filter(|txn| txn.compares.is_empty() && entry.response().is_some())
    else {
        return false;
    };
    let [request] = &txn.then[..] else { return false };
    let is_filtered = matches!(request, Request::Select(select) if select.keys_only || select.bounds != [0; 4]);
    request.range().is_some_and(|range| {
        let is_whole = range.limit == 0 && !is_filtered && (range.end.is_none() || !range.count_only);
        is_whole && range.revision == 0 && !range.serializable && is_in_range(&range.key, range.end.as_ref(), key)
    })
}

/// Calls `see` with each request that a transaction executed.
fn for_each_executed_request<'a>(txn: &'a Txn, ret: &TxnRet, see: &mut dyn FnMut(&'a Request)) {
    for (request, answer) in txn.branch(ret.succeeded).iter().zip(&ret.answers) {
        match (request, answer) {
            (Request::Txn(inner), Answer::Txn(ret)) => for_each_executed_request(inner, ret, see),
            _ => see(request),
        }
    }
}
