//! Comparison of the committed logs of two members.
//!
//! Raft assumes that committed entries agree. They do not if directories were replaced by older copies, or if a
//! majority lost its data and began anew. A candidate from the smaller side may then have the later term, and would win
//! by Raft's rules. The response to a pre-vote therefore summarizes the voter's committed log, and a candidate does not
//! count voters whose log contradicts its own. A candidate that no majority can follow stops; the others elect one of
//! their own.
//!
//! Two logs are equal up to some entry. After it their hash chains differ, and usually the leaders of one side begin
//! terms that the other side does not know. So a member reports the chains at some of its entries, and at the first
//! entries of the latest terms. Snapshots contain these checkpoints, since the log before them is purged.

use std::collections::BTreeSet;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use serde::{Deserialize, Serialize};
use tribunal_history::LogIndex;

use crate::wal::{Chain, Position};

/// Number of terms whose first entries are reported.
pub(in crate::consensus) const TERMS_REPORTED: usize = 64;

/// Spacing of the other reported entries: dense at the end of the log, sparse further back.
const DISTANCES: [u64; 3] = [1, 32, 1024];

/// Entries reported for each spacing. Two logs share one if their ends are no further apart than these span.
const SAMPLES_PER_DISTANCE: u64 = 32;

/// Positions that tell a log from others. They depend only on the log up to some entry.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) struct LogCheckpoints {
    /// The first entries of the latest terms, in order.
    pub term_starts: Vec<Position>,
    /// The entries at [`sampled_indices`], in order.
    pub entries: Vec<Position>,
}

/// Returns the indices of the reported entries, other than the first ones of terms, for a log that ends at `last`.
pub(in crate::consensus) fn sampled_indices(last: LogIndex) -> BTreeSet<LogIndex> {
    let at = |distance: u64| {
        let newest = last.0 / distance;
        (newest.saturating_sub(SAMPLES_PER_DISTANCE - 1)..=newest).map(move |place| LogIndex(place * distance))
    };
    DISTANCES.into_iter().flat_map(at).collect()
}

/// A summary of the committed entries in a member's log.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) struct LogDigest {
    pub checkpoints: LogCheckpoints,
    /// The last committed entry, or `None` if none is known to be committed.
    pub last: Option<Position>,
}

impl LogDigest {
    /// Returns true if the log begins with a restored snapshot. The first term of any other log begins right after the
    /// founding entry.
    pub(crate) fn begins_with_restore(&self) -> bool {
        let first = self.checkpoints.term_starts.first();
        first.is_some_and(|first| first.term.0 == 1 && first.index.0 > 1)
    }

    /// Returns true if different entries are committed at the same indices. `chain_at` returns this member's hash chain
    /// at an entry, if it is known.
    pub(crate) fn contradicts(&self, other: &Self, chain_at: impl Fn(LogIndex) -> Option<Chain>) -> bool {
        let (Some(own), Some(their)) = (self.last, other.last) else {
            return false;
        };
        let shared = own.index.min(their.index);
        let mut listed = other.checkpoints.entries.iter().chain(&other.last);
        let differs = |position: &Position| {
            position.index <= shared && chain_at(position.index).is_some_and(|chain| chain != position.chain)
        };
        listed.any(differs) || self.lacks_term(other, shared) || other.lacks_term(self, shared)
    }

    /// Returns true if the other log begins a term that this one should contain and does not.
    fn lacks_term(&self, other: &Self, shared: LogIndex) -> bool {
        let own = &self.checkpoints.term_starts;
        let Some(first) = own.first() else {
            return false;
        };
        let listed = first.index..=shared;
        let mut term_starts = other.checkpoints.term_starts.iter();
        term_starts.any(|term_start| listed.contains(&term_start.index) && !own.contains(term_start))
    }
}

/// Members whose committed log contradicts this one's; clones share the set.
#[derive(Clone, Debug, Default)]
pub(in crate::consensus) struct DivergedPeers(Arc<Mutex<BTreeSet<u64>>>);

impl DivergedPeers {
    fn lock(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Notes the result of a comparison, and returns it.
    pub(crate) fn record_comparison(&self, member: u64, has_diverged: bool) -> bool {
        let mut diverged = self.lock();
        if has_diverged {
            diverged.insert(member);
        } else {
            diverged.remove(&member);
        }
        has_diverged
    }

    pub(crate) fn contains(&self, member: u64) -> bool {
        self.lock().contains(&member)
    }

    /// Returns true if so many of these voters are in the set that the others are no majority.
    pub(crate) fn prevent_quorum(&self, voters: &BTreeSet<u64>) -> bool {
        let with = voters.difference(&self.lock()).count();
        2 * with <= voters.len()
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::{LogIndex, Term};

    use super::*;
    use crate::wal::chain;

    /// Builds a log of entries with these terms and contents.
    fn log(entries: &[(u64, &str)]) -> Vec<Position> {
        let mut log: Vec<Position> = Vec::new();
        for (index, (term, content)) in (0..).zip(entries) {
            let before = log.last().map(|last| last.chain).unwrap_or_default();
            let index = LogIndex(index);
            let term = Term(*term);
            let chain = chain(before, term, index, content.as_bytes());
            log.push(Position { index, term, chain });
        }
        log
    }

    /// Summarizes a log, with the first entries of the last `kept` terms.
    fn log_digest(log: &[Position], kept: usize) -> LogDigest {
        let is_first = |at: &usize| *at == 0 || log[at - 1].term != log[*at].term;
        let term_starts: Vec<Position> = (0..log.len()).filter(is_first).map(|at| log[at]).collect();
        let last = log.last().copied();
        let listed = last.map(|last| sampled_indices(last.index)).unwrap_or_default();
        LogDigest {
            checkpoints: LogCheckpoints {
                term_starts: term_starts[term_starts.len().saturating_sub(kept)..].to_vec(),
                entries: listed.into_iter().map(|index| log[index.0 as usize]).collect(),
            },
            last,
        }
    }

    #[test]
    fn diverged_logs_have_contradicting_digests() {
        let terms = |terms: &[u64]| log(&terms.iter().map(|term| (*term, "")).collect::<Vec<_>>());
        let longer = terms(&[0, 1, 1, 1, 2, 2, 4, 4]);
        for (other, contradicts) in [
            (&[0, 1, 1][..], false),
            (&[0, 1, 1, 1, 2, 2, 4, 4, 4, 5], false),
            (&[0, 1, 3], true),
            (&[0, 1, 1, 1, 2, 3], true),
            (&[0, 1, 1, 1, 2, 2, 4, 4, 5], false),
            (&[0, 1, 1, 1, 2, 2, 2, 2, 2], true),
            (&[], false),
        ] {
            let other = terms(other);
            for kept in [9, 2] {
                let one = log_digest(&longer, 9);
                let two = log_digest(&other, kept);
                // By their terms alone, as if both logs were purged.
                assert_eq!(one.contradicts(&two, |_| None), contradicts, "{other:?}");
                assert_eq!(two.contradicts(&one, |_| None), contradicts, "{other:?}");
            }
        }
    }

    #[test]
    fn detects_divergence_within_a_term() {
        let one = log(&[(1, "a"); 40]);
        let two = log(&[&[(1, "a"); 20][..], &[(1, "b"); 40][..]].concat());
        for (one, two) in [(&one, &two), (&two, &one)] {
            let known = log_digest(one, 9).checkpoints.entries;
            let chain_at = |index| {
                let known = known.iter().find(|position| position.index == index);
                known.map(|position| position.chain)
            };
            assert!(log_digest(one, 9).contradicts(&log_digest(two, 9), chain_at));
            assert!(!log_digest(one, 9).contradicts(&log_digest(&two[..20], 9), chain_at));
        }
    }

    #[test]
    fn longer_log_samples_no_new_indices_in_old_prefix() {
        for (earlier, later) in [(5, 7), (40, 90), (1_000, 5_000), (40_000, 40_001)] {
            let known = sampled_indices(LogIndex(earlier));
            let listed = sampled_indices(LogIndex(later));
            assert!(listed.iter().all(|place| place.0 > earlier || known.contains(place)));
        }
    }

    #[test]
    fn member_diverged_from_majority_has_no_quorum() {
        let diverged = DivergedPeers::default();
        let voters = BTreeSet::from([1, 2, 3]);
        assert!(diverged.record_comparison(2, true) && !diverged.prevent_quorum(&voters));
        assert!(diverged.record_comparison(3, true) && diverged.prevent_quorum(&voters));
        assert!(!diverged.record_comparison(3, false) && !diverged.prevent_quorum(&voters));
        diverged.record_comparison(9, true);
        assert!(!diverged.prevent_quorum(&voters), "9 is no voter");
    }
}
