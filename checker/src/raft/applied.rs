//! State machine safety: all nodes apply the same entry at an index, in order, once per incarnation, only if it was
//! committed, and reach the same revision. A snapshot has the revision that its last entry led to, and snapshots of one
//! index have the same content.
//!
//! Source: Raft paper §5.4.3 and §7; etcd's revision as a fingerprint of the state. Evidence: applied entries with
//! their revision and operation, snapshots with their revision and digest, commits.
//!
//! Blind spot: different states at the same revision are only noticed at the next snapshots of the same index.

use std::collections::BTreeMap;

use tribunal_history::{Evidence, LogIndex, NodeId, Revision, Term};

use super::{Broken, Invariant, Scene, Scope};

/// The invariant that all nodes apply the same entries to the same effect.
#[derive(Default)]
pub(crate) struct AppliedEntriesAgree {
    /// The applied entries by index.
    applied: BTreeMap<LogIndex, AppliedEntry>,
    digests: BTreeMap<LogIndex, (u128, NodeId)>,
}

#[derive(Clone, Copy, PartialEq, Eq)]
struct AppliedEntry {
    term: Term,
    revision: Revision,
    operation: u64,
    by: NodeId,
}

/// Number of entries that are remembered; a node that is further behind gets a snapshot, or is not compared.
const ENTRIES_MAX: usize = 1 << 20;

impl Invariant for AppliedEntriesAgree {
    const ID: &'static str = "applied-agree";
    const TITLE: &'static str = "all nodes apply the same entries with the same result";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let node = scene.moment.node;
        match *scene.evidence {
            Evidence::Apply {
                index,
                term,
                revision,
                operation,
            } => {
                *checked += 1;
                let member = scene.view.node(node)?;
                if let Some(before) = member.applied.filter(|before| before.0 + 1 != index.0) {
                    let sentence = format!("{node} applied entry {index} out of order, directly after entry {before}");
                    return Some(Broken::at_entry(index, None, sentence));
                }
                // A restarted node applies the entries that its log records as committed before it reports a commit.
                if scene.scope == Scope::Exact && !scene.view.committed().covers(index) {
                    let sentence = format!("{node} applied entry {index} of term {term} before it was committed");
                    return Some(Broken::at_entry(index, None, sentence));
                }
                let mine = AppliedEntry {
                    term,
                    revision,
                    operation,
                    by: node,
                };
                let Some(other) = self.applied.get(&index).copied() else {
                    self.applied.insert(index, mine);
                    if self.applied.len() > ENTRIES_MAX {
                        self.applied.pop_first();
                    }
                    return None;
                };
                (AppliedEntry { by: node, ..other } != mine).then(|| {
                    let text = |one: AppliedEntry| {
                        format!(
                            "{} applied operation {} of term {} and reached revision {}",
                            one.by, one.operation, one.term, one.revision
                        )
                    };
                    let sentence = format!(
                        "Nodes applied entry {index} differently: {}, but {}",
                        text(mine),
                        text(other)
                    );
                    Broken::at_entry(index, None, sentence)
                })
            }
            Evidence::Snapshot {
                last, digest, revision, ..
            } => {
                *checked += 1;
                let committed = scene.view.committed();
                if let Some(chain) = committed.chain(last.index).filter(|chain| *chain != last.chain) {
                    let sentence = format!(
                        "{node} has a snapshot up to entry {} that does not match the committed log",
                        last.index
                    );
                    return Some(Broken::at_entry(last.index, Some(chain), sentence));
                }
                if let Some(applied) = self
                    .applied
                    .get(&last.index)
                    .filter(|applied| applied.revision != revision)
                {
                    let sentence = format!(
                        "{node} has a snapshot up to entry {} at revision {revision}, but {} reached revision {} \
                         when it applied that entry",
                        last.index, applied.by, applied.revision
                    );
                    return Some(Broken::at_entry(last.index, Some(last.chain), sentence));
                }
                let (known, by) = *self.digests.entry(last.index).or_insert((digest, node));
                (known != digest).then(|| {
                    let sentence = format!("{node} and {by} have different snapshots up to entry {}", last.index);
                    Broken::at_entry(last.index, Some(last.chain), sentence)
                })
            }
            _ => None,
        }
    }
}
