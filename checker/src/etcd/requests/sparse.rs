//! Replays puts and reads of single keys on the model, in a store in which other services create revisions too.
//!
//! The lock service and the expiry of leases create revisions that no client sees, so a gap needs no explanation here.
//! It works the other way around: if a read shows an unacknowledged change, that change needs a gap. It is an
//! indeterminate put of the value that was read, or the end of the key's lease. Each such change fits a range of
//! revisions, and assigning them by earliest deadline finds an assignment if there is one. No search is needed.
//!
//! Blind spot: revisions that neither a request nor a service can have created.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::Value;

use super::{History, revision_of};
use crate::engines::linearizability::revision_order::{self, Conflict};
use crate::engines::linearizability::{Entry, Partition};
use crate::explanations::explain::Anomaly;
use crate::spec::Spec;
use crate::spec::etcd_kv::{EtcdKv, Key, Op, Request, Txn};

/// An unacknowledged change, with the first and the last revision that it can have created.
struct UnacknowledgedChange {
    op: Op,
    first: u64,
    last: u64,
}

/// The state of a key as of the last response that showed it.
#[derive(Default)]
struct LastKnownState<'a> {
    /// `None` if the key is absent.
    value: Option<&'a Value>,
    lease: i64,
    revision: u64,
}

impl History<'_> {
    /// Returns the first violation among these requests. Without revisions, only unwritten values are found.
    pub(crate) fn find_sparse_history_violation(&self) -> Option<Anomaly> {
        if let Some(anomaly) = self.find_effect_of_rejected_request() {
            return Some(anomaly);
        }
        let entries = Partition::new(None, &self.entries).entries;
        let (conflict, why) = match revision_order::entries_in_revision_order(&entries)? {
            Ok(order) => self.find_replay_conflict(&entries, &order)?,
            Err(conflict) => (conflict, None),
        };
        Some(self.classify_conflict(conflict, &entries, &[], why))
    }

    /// Returns the first response that differs from the model's, with the reason.
    fn find_replay_conflict(&self, entries: &[&Entry<EtcdKv>], order: &[u32]) -> Option<(Conflict, Option<String>)> {
        let mut hidden = self.unacknowledged_changes(entries, order).into_iter().peekable();
        let mut state = EtcdKv::default();
        for &index in order {
            let entry = entries[index as usize];
            let before = revision_of(entry)?.saturating_sub(u64::from(!entry.class().is_read()));
            while let Some((revision, op)) = hidden.next_if(|(revision, _)| *revision <= before) {
                state.skip_to(revision - 1);
                state.invoke(&op);
            }
            state.skip_to(before);
            if !entry.step(&mut state) {
                state.revert_to(before);
                let why = state.explain_mismatch(&entry.op, entry.ret.as_ref()?);
                return Some((Conflict::Contents { entry: index }, why));
            }
        }
        None
    }

    /// Returns the unacknowledged changes that reads show, by revision. A change that fits no gap is left out,
    /// so the replay fails at the read that needs it.
    fn unacknowledged_changes(&self, entries: &[&Entry<EtcdKv>], order: &[u32]) -> BTreeMap<u64, Op> {
        // The indeterminate puts of each key, in order of call.
        let mut unused: BTreeMap<&Key, Vec<&Entry<EtcdKv>>> = BTreeMap::new();
        for entry in entries.iter().filter(|entry| !entry.is_required()) {
            if let Some((key, ..)) = as_put(entry) {
                unused.entry(key).or_default().push(entry);
            }
        }
        let mut keys: BTreeMap<&Key, LastKnownState> = BTreeMap::new();
        let mut needed = Vec::new();
        let mut taken = BTreeSet::new();
        for entry in order.iter().map(|index| entries[*index as usize]) {
            let revision = revision_of(entry).unwrap_or_default();
            if let Some((key, value, lease)) = as_put(entry) {
                let value = Some(value);
                keys.insert(key, LastKnownState { value, lease, revision });
                taken.insert(revision);
            }
            let Some((key, exists, shown)) = as_read(entry) else {
                continue;
            };
            let known = keys.entry(key).or_default();
            let first = std::mem::replace(&mut known.revision, revision) + 1;
            let last = revision;
            if !exists && known.value.is_some() && known.lease != 0 {
                known.value = None;
                let op = Op::Txn(Txn::delete(key));
                needed.push(UnacknowledgedChange { op, first, last });
            } else if exists && (known.value.is_none() || shown.is_some() && shown != known.value) {
                let writers = unused.entry(key).or_default();
                let fits =
                    |writer: &&Entry<EtcdKv>| shown.is_none() || as_put(writer).map(|(_, value, _)| value) == shown;
                let Some(writer) = writers.iter().position(fits).map(|index| writers.remove(index)) else {
                    continue;
                };
                (known.value, known.lease) = as_put(writer).map_or((None, 0), |(_, value, lease)| (Some(value), lease));
                let op = writer.op.clone();
                let first = first.max(self.newest_revision_before(writer.call) + 1);
                needed.push(UnacknowledgedChange { op, first, last });
            }
        }
        // They were found in the order of their deadlines.
        let assign = |change: UnacknowledgedChange| {
            let revision = (change.first.max(2)..=change.last).find(|revision| taken.insert(*revision))?;
            Some((revision, change.op))
        };
        needed.into_iter().filter_map(assign).collect()
    }
}

/// Returns the key, the value and the lease of a put.
fn as_put(entry: &Entry<EtcdKv>) -> Option<(&Key, &Value, i64)> {
    match entry.op.txn()?.then.first()? {
        Request::Put { key, value, lease } => Some((key, value, *lease)),
        _ => None,
    }
}

/// Returns the key of a read, whether it existed, and its value if that was recorded.
fn as_read(entry: &Entry<EtcdKv>) -> Option<(&Key, bool, Option<&Value>)> {
    let range = entry.op.txn()?.then.first()?.range()?;
    let answer = entry.response()?.answers.first()?;
    let kv = answer.kvs().first();
    let exists = if range.count_only {
        answer.count()? > 0
    } else {
        kv.is_some()
    };
    Some((&range.key, exists, kv.and_then(|kv| kv.value.as_ref())))
}
