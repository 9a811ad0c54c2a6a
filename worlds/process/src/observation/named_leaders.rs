//! The leader of a system whose nodes name a leader without a term.
//!
//! A partitioned node may still believe for a while that it leads. So the leader is the node that most nodes name, and
//! in a tie the one that was first named more recently.

use std::collections::BTreeMap;

use tribunal_history::{Incarnation, NodeId, Term};

/// The leaders seen so far.
#[derive(Debug, Default)]
pub(super) struct ReportedLeaders {
    /// Number of polls so far.
    polls: u64,
    /// For each node that is named at present, the poll since which it has been named.
    since: BTreeMap<NodeId, u64>,
    /// The last recorded leader.
    recorded: Option<(NodeId, Incarnation)>,
    /// The last recorded term. Without terms, it is the number of recorded leaders.
    terms: u64,
    /// True once a leader has reported its term.
    has_terms: bool,
}

impl ReportedLeaders {
    /// Processes how many nodes name each leader at present, and returns the leader.
    pub(super) fn leader_from_votes(&mut self, votes: &BTreeMap<NodeId, usize>) -> Option<NodeId> {
        self.polls += 1;
        self.since.retain(|node, _| votes.contains_key(node));
        for node in votes.keys() {
            self.since.entry(*node).or_insert(self.polls);
        }
        let leader = votes.iter().max_by_key(|(node, votes)| (**votes, self.since.get(node)));
        leader.map(|(node, _)| *node)
    }

    /// Records the leader with its incarnation. Returns a new term if the leader has changed. A poll in which no
    /// node names a leader, as when all are paused, changes nothing.
    pub(super) fn observe(&mut self, leader: Option<(NodeId, Incarnation)>) -> Option<Term> {
        let is_new = leader.is_some() && leader != self.recorded && !self.has_terms;
        self.recorded = leader.or(self.recorded);
        self.terms += u64::from(is_new);
        is_new.then_some(Term(self.terms))
    }

    /// Records that a node claims to lead `term`, and returns that if it is later than all others.
    pub(super) fn observe_term(&mut self, term: Term) -> Option<Term> {
        let is_new = term.0 > self.terms || !self.has_terms;
        self.has_terms = true;
        if is_new {
            self.terms = term.0;
        }
        is_new.then_some(term)
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn votes<const N: usize>(votes: [(u16, usize); N]) -> BTreeMap<NodeId, usize> {
        votes.map(|(node, votes)| (NodeId(node), votes)).into()
    }

    #[test]
    fn ignores_claim_of_deposed_leader() {
        let mut leaders = ReportedLeaders::default();
        for (named, leader) in [
            (votes([(3, 1)]), Some(3)),
            (votes([(1, 1), (3, 1)]), Some(1)),
            (votes([(1, 1), (3, 1)]), Some(1)),
            (votes([(1, 1)]), Some(1)),
            (votes([(1, 1), (3, 1)]), Some(3)),
            (votes([(1, 2), (3, 1)]), Some(1)),
            (votes([]), None),
        ] {
            assert_eq!(leaders.leader_from_votes(&named), leader.map(NodeId), "{named:?}");
        }
    }

    #[test]
    fn leader_gets_new_term_after_restart_but_not_after_missed_probe() {
        let mut leaders = ReportedLeaders::default();
        let at = |node, incarnation| Some((NodeId(node), Incarnation(incarnation)));
        for (leader, term) in [
            (at(1, 0), Some(1)),
            (at(1, 0), None),
            (at(1, 1), Some(2)),
            (None, None),
            (at(1, 1), None),
            (at(2, 0), Some(3)),
        ] {
            assert_eq!(leaders.observe(leader), term.map(Term), "{leader:?}");
        }
    }
}
