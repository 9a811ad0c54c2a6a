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
    /// The last leader that has reported its term.
    claimant: Option<NodeId>,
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
        let is_new = leader.is_some() && leader != self.recorded && self.claimant.is_none();
        self.recorded = leader.or(self.recorded);
        self.terms += u64::from(is_new);
        is_new.then_some(Term(self.terms))
    }

    /// Records that `node` claims to lead `term`, and returns that if the leader is new. Within a term, that needs the
    /// last one to have stepped down.
    pub(super) fn observe_term(
        &mut self,
        term: Term,
        node: NodeId,
        has_stepped_down: impl Fn(NodeId) -> bool,
    ) -> Option<Term> {
        let is_new = self
            .claimant
            .is_none_or(|last| term.0 > self.terms || term.0 == self.terms && last != node && has_stepped_down(last));
        if is_new {
            self.terms = term.0;
            self.claimant = Some(node);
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
    fn leader_changes_within_a_term_once_the_last_has_stepped_down() {
        let mut leaders = ReportedLeaders::default();
        for (term, node, has_stepped_down, is_new) in [
            (4, 1, false, true),
            (4, 2, false, false),
            (4, 2, true, true),
            (4, 2, true, false),
            (3, 1, true, false),
            (5, 2, false, true),
        ] {
            let observed = leaders.observe_term(Term(term), NodeId(node), |_| has_stepped_down);
            assert_eq!(observed, is_new.then_some(Term(term)));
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
