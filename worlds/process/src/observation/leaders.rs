//! Finds the leader from the status of the nodes.
//!
//! A status has a leader and a term, and the two need not belong together: etcd (up to 3.5 at least) reports the term
//! of the last entry that it *applied*, so a new leader reports the term of its predecessor until its first entry is
//! applied. Raft elects at most one leader in a term. So if a node claims a term that belongs to another node, it leads
//! a later term that is not visible yet. Before the first leader, no term belongs to any node, so that claim is only
//! recorded once it has lasted for a while. Later ones are recorded at once, since reports date an election by its event.
//!
//! Not covered: two leaders in one term. The status could not prove them; the nodes' own evidence can.

use std::collections::BTreeMap;
use std::time::{Duration, Instant};

use tribunal_history::{NodeId, Term};

/// Time that the first claim must last: far longer than a healthy leader needs to apply its first entry, and shorter than two
/// intervals of the monitor.
const CLAIM_DURATION_MIN: Duration = Duration::from_millis(60);

/// The leaders known so far.
#[derive(Debug, Default)]
pub(super) struct LeaderTracker {
    /// The leader of each term; never changed once recorded.
    terms: BTreeMap<Term, NodeId>,
    /// The last claim, and the time since which it has been made.
    claim: Option<(LeaderClaim, Instant)>,
}

/// A node's claim to lead a term.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct LeaderClaim {
    pub(super) term: Term,
    pub(super) node: NodeId,
}

impl LeaderTracker {
    /// Returns the most likely of these claims.
    pub(super) fn most_likely_claim(&self, claims: impl IntoIterator<Item = LeaderClaim>) -> Option<LeaderClaim> {
        claims
            .into_iter()
            .max_by_key(|claim| (claim.term, self.term_has_other_leader(*claim), claim.node))
    }

    /// Processes the present claims, and returns a claim that is to be recorded.
    pub(super) fn observe(
        &mut self,
        claims: impl IntoIterator<Item = LeaderClaim>,
        now: Instant,
    ) -> Option<LeaderClaim> {
        let Some(current) = self.most_likely_claim(claims) else {
            self.claim = None;
            return None;
        };
        let since = match self.claim {
            Some((claim, since)) if claim == current => since,
            _ => now,
        };
        self.claim = Some((current, since));
        let is_confirmed = match self.terms.last_key_value() {
            Some((last, _)) => current.term > *last,
            None => now.duration_since(since) >= CLAIM_DURATION_MIN,
        };
        if is_confirmed {
            self.terms.insert(current.term, current.node);
        }
        is_confirmed.then_some(current)
    }

    /// Returns whether the last claim has been recorded.
    pub(super) fn is_recorded(&self) -> bool {
        self.claim
            .is_some_and(|(claim, _)| self.terms.get(&claim.term) == Some(&claim.node))
    }

    fn term_has_other_leader(&self, claim: LeaderClaim) -> bool {
        self.terms.get(&claim.term).is_some_and(|node| *node != claim.node)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn claim(node: u16, term: u64) -> LeaderClaim {
        LeaderClaim {
            term: Term(term),
            node: NodeId(node),
        }
    }

    /// Processes each set of claims for long enough, and returns the recorded ones.
    fn recorded_claims(polls: &[&[LeaderClaim]]) -> Vec<LeaderClaim> {
        let mut leaders = LeaderTracker::default();
        let began = Instant::now();
        let times = (0..).map(|poll| began + CLAIM_DURATION_MIN * poll);
        let twice = polls.iter().flat_map(|claims| [claims, claims]);
        times
            .zip(twice)
            .filter_map(|(now, claims)| leaders.observe(claims.iter().copied(), now))
            .collect()
    }

    #[test]
    fn terms_are_recorded_once_in_increasing_order() {
        let noted = recorded_claims(&[
            &[claim(1, 2)],
            &[claim(1, 2)],
            &[],
            &[claim(3, 4)],
            &[claim(2, 3)],
            &[claim(3, 4)],
        ]);
        assert_eq!(noted, [claim(1, 2), claim(3, 4)]);
    }

    #[test]
    fn only_first_leader_claim_has_to_last() {
        let mut leaders = LeaderTracker::default();
        let began = Instant::now();
        for (after_ms, claims, noted) in [
            (0, claim(1, 1), None),
            (59, claim(1, 2), None),
            (118, claim(1, 2), None),
            (119, claim(1, 2), Some(claim(1, 2))),
            (120, claim(2, 3), Some(claim(2, 3))),
        ] {
            let now = began + Duration::from_millis(after_ms);
            assert_eq!(leaders.observe([claims], now), noted, "after {after_ms} ms");
            assert_eq!(leaders.is_recorded(), noted.is_some());
        }
    }

    #[test]
    fn new_leader_reporting_stale_term_is_recorded_with_its_own_term() {
        let noted = recorded_claims(&[&[claim(3, 2)], &[claim(3, 2), claim(1, 2)], &[claim(3, 2), claim(1, 3)]]);
        assert_eq!(noted, [claim(3, 2), claim(1, 3)]);

        let mut leaders = LeaderTracker::default();
        leaders.terms.insert(Term(2), NodeId(3));
        assert_eq!(leaders.most_likely_claim([claim(3, 2), claim(1, 2)]), Some(claim(1, 2)));
    }
}
