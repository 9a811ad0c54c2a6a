//! State of a node according to its own evidence: that of a node in the model, for logs of any length.

use std::collections::BTreeMap;
use std::mem;
use std::ops::Deref;

use tribunal_history::evidence::{Configuration, Member, SnapshotOrigin, Stamped};
use tribunal_history::{Evidence, LogIndex, MemberId, Term};

/// A node in its current or last incarnation.
#[derive(Clone, Debug, Default)]
pub(super) struct Node {
    state: Member,
    /// The last entry that it knew to be committed in this incarnation, from its snapshot too.
    pub committed: Option<LogIndex>,
    /// The last entry that it knew to be committed in any incarnation, which its disk may still show.
    pub committed_ever: Option<LogIndex>,
    /// Reads that have begun, with the time by its own clock.
    pub reads: BTreeMap<u64, u64>,
    /// The last response of each member: its term, and the time of the request.
    pub answers: BTreeMap<MemberId, (Term, u64)>,
}

impl Deref for Node {
    type Target = Member;

    fn deref(&self) -> &Member {
        &self.state
    }
}

/// Number of reads that are remembered; earlier ones were given up.
const READS_MAX: usize = 4096;

impl Node {
    /// Returns the term of its last vote.
    pub(crate) fn term(&self) -> Term {
        self.vote.map(|vote| vote.term).unwrap_or_default()
    }

    /// Returns the configurations that may have been active at the node's last decision. It may have appended a newer
    /// one since.
    pub(crate) fn possible_configurations(&self) -> impl Iterator<Item = &Configuration> {
        self.configurations
            .iter()
            .rev()
            .take(2)
            .map(|(_, configuration)| configuration)
    }

    /// Updates the state with an event.
    pub(crate) fn observe(&mut self, stamped: &Stamped) {
        match &stamped.evidence {
            Evidence::Boot { member, .. } => {
                let before = mem::take(self);
                if before.member == *member {
                    self.committed_ever = before.committed_ever;
                }
                self.state = before.state;
            }
            Evidence::Snapshot { origin, last, .. } if *origin != SnapshotOrigin::Built => {
                self.mark_committed(last.index);
            }
            Evidence::Commit { index, .. } => self.mark_committed(*index),
            Evidence::ReadBegun { read } => {
                self.reads.insert(*read, stamped.time_ns);
                if self.reads.len() > READS_MAX {
                    self.reads.pop_first();
                }
            }
            Evidence::Confirmed { by, term, sent_ns } => {
                let answer = self.answers.entry(*by).or_default();
                *answer = (*answer).max((*term, *sent_ns));
            }
            _ => {}
        }
        self.state.hear(&stamped.evidence);
    }

    fn mark_committed(&mut self, index: LogIndex) {
        self.committed = self.committed.max(Some(index));
        self.committed_ever = self.committed_ever.max(self.committed);
    }
}
