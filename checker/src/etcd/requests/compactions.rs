//! The compactions of a history, and the revisions that they make unreadable.
//!
//! A compaction removes all revisions before its own, on all members and permanently. Whether it affects a concurrent
//! request depends on their order: the request must be refused if every order requires it, and may be if one allows it.
//! A member that lags behind may still answer a serializable read of a compacted revision.
//!
//! Source: `updateCompactRev` in etcd's `server/storage/mvcc/kvstore.go`. Before the first compaction even revision 0
//! can be compacted.

use std::collections::BTreeMap;

use tribunal_history::{Event, FaultKind, NemesisAction};

use super::{History, revision_of};
use crate::spec::etcd_kv::{Answer, RejectionReason, Request, Txn, TxnRet};
use crate::support::running_extrema::{PrefixMax, SuffixMin};

/// A compaction request.
#[derive(Clone, Copy, Debug)]
pub(super) struct Compaction {
    /// Index of its operation.
    pub id: usize,
    pub revision: u64,
    pub call: u64,
    /// The time of the response; none if it is indeterminate.
    pub end: Option<u64>,
    /// The reason for the refusal, if it was refused.
    pub refusal: Option<RejectionReason>,
}

/// The compactions of a history.
#[derive(Debug)]
pub(crate) struct Compactions {
    /// By the sequence number of a response: all revisions before this one had been compacted by then.
    done: PrefixMax,
    /// By the sequence number of a request: all revisions before this one may have been compacted after that.
    begun: PrefixMax,
}

impl Compactions {
    pub(crate) fn from_history(history: &History<'_>) -> Self {
        let mut done = Vec::new();
        let mut begun = Vec::new();
        for one in &history.compactions {
            if one.refusal.is_none() {
                begun.push((one.call, one.revision));
            }
            if one.refusal.is_none_or(|refusal| refusal == RejectionReason::Compacted) {
                done.extend(one.end.map(|end| (end, one.revision)));
            }
        }
        for refused in history
            .refused
            .iter()
            .filter(|refused| refused.reason == Some(RejectionReason::Compacted))
        {
            done.extend(refused.txn.oldest_revision().map(|oldest| (refused.end, oldest + 1)));
        }
        // The revision that a fault compacts is not recorded, but it existed when the fault took effect. Without
        // that proof, the compaction may still be in flight, and can be of any revision.
        let shown = history
            .entries
            .iter()
            .filter_map(|one| Some((one.call, revision_of(one)?)));
        let shown = SuffixMin::new(shown.collect());
        let mut by_step = BTreeMap::new();
        for event in history.events {
            let Event::Nemesis(event) = event else { continue };
            if event.kind == FaultKind::Compact && event.action == NemesisAction::Start {
                by_step.insert(event.step, begun.len());
                begun.push((event.seq.0, u64::MAX));
            } else if event.action == NemesisAction::Effective
                && let Some(index) = by_step.remove(&event.step)
            {
                begun[index].1 = shown.min_after(event.seq.0);
            }
        }
        Self {
            done: PrefixMax::new(done),
            begun: PrefixMax::new(begun),
        }
    }

    /// Returns the revision before which everything had been compacted by a sequence number.
    pub(crate) fn certainly_compacted_by(&self, seq: u64) -> u64 {
        self.done.max_before(seq).unwrap_or(0)
    }

    /// Returns the revision before which everything may have been compacted by a sequence number.
    pub(crate) fn possibly_compacted_by(&self, seq: u64) -> u64 {
        self.begun.max_before(seq).unwrap_or(0)
    }
}

impl History<'_> {
    /// Returns the first response that contradicts a compaction, with an explanation.
    pub(super) fn find_compaction_violation(&self, compactions: &Compactions) -> Option<(usize, String)> {
        let reads = self.entries.iter().filter_map(|entry| {
            let txn = entry.op.txn()?;
            let ret = entry.response()?;
            // Requests that may see an earlier state have a call of 0, so they are never wrong here.
            let compacted = compactions.certainly_compacted_by(entry.call);
            let revision = oldest_read_revision(txn, ret).filter(|revision| *revision < compacted)?;
            let why = format!(
                "it reads revision {revision}, but all revisions before {compacted} had been compacted before \
                 the request was sent"
            );
            Some((entry.id, why))
        });
        let compacted = self.compactions.iter().enumerate().filter_map(|(index, one)| {
            let why = self.explain_wrong_compaction(one, &self.compactions[..index], compactions)?;
            Some((one.id, why))
        });
        reads
            .chain(compacted)
            .min_by_key(|(id, _)| self.operations[*id].completed)
    }

    /// Explains why the response to a compaction is wrong; none if it may be right.
    fn explain_wrong_compaction(
        &self,
        one: &Compaction,
        earlier: &[Compaction],
        compactions: &Compactions,
    ) -> Option<String> {
        let revision = one.revision;
        let end = one.end?;
        let newest = self.newest_revision_before(one.call);
        match one.refusal {
            Some(RejectionReason::Compacted) => (revision > compactions.possibly_compacted_by(end))
                .then(|| format!("revision {revision} had not been compacted")),
            Some(RejectionReason::Future) => {
                (revision <= newest).then(|| format!("revision {newest} already existed when the request was sent"))
            }
            Some(_) => None,
            None if revision > self.max_possible_revision(end) => {
                Some(format!("revision {revision} did not exist yet"))
            }
            None if revision == 0 => None,
            None if revision <= compactions.certainly_compacted_by(one.call) => Some(format!(
                "revision {revision} had been compacted before the request was sent"
            )),
            None => {
                let is_same =
                    |other: &Compaction| other.revision == revision && other.refusal.is_none() && other.end.is_some();
                let is_second = earlier.iter().any(is_same);
                is_second.then(|| {
                    format!(
                        "another compaction of revision {revision} also succeeded, and only the first of the two \
                         can"
                    )
                })
            }
        }
    }
}

/// Returns the oldest revision that a transaction read explicitly.
fn oldest_read_revision(txn: &Txn, ret: &TxnRet) -> Option<u64> {
    let parts = txn.branch(ret.succeeded).iter().zip(&ret.answers);
    let read = parts.filter_map(|(request, answer)| match (request, answer) {
        (Request::Txn(txn), Answer::Txn(ret)) => oldest_read_revision(txn, ret),
        _ => request.revision(),
    });
    read.min()
}
