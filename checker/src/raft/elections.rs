//! Election safety: each term has one leader, elected by durable votes of a majority of each set of voters.
//!
//! Source: Raft paper §5.2. Evidence: durable votes; a vote that is marked committed names the leader of its term,
//! whichever node holds it. The majority is only checked if all events have one order; votes of learners do not count.
//!
//! Blind spot: recorded evidence only shows that no term has two leaders.

use std::collections::BTreeMap;

use tribunal_history::evidence::Configuration;
use tribunal_history::{Evidence, MemberId, NodeId, Term};

use super::{Broken, Invariant, Scene, Scope, format_voters};

/// The invariant that a term has one leader, elected by a majority.
#[derive(Default)]
pub(crate) struct OneLeaderPerTerm {
    leaders: BTreeMap<Term, (MemberId, NodeId)>,
    /// The candidate of each durable vote of the last terms, by term and voter.
    votes: BTreeMap<(Term, MemberId), MemberId>,
}

/// Number of votes that are remembered; elections of older terms are over.
const VOTES_MAX: usize = 512;

impl Invariant for OneLeaderPerTerm {
    const ID: &'static str = "one-leader";
    const TITLE: &'static str = "each term has at most one leader, elected by a majority";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let node = scene.moment.node;
        let (term, leader, is_committed, voter) = match *scene.evidence {
            Evidence::Vote {
                term,
                voted_for,
                committed,
            } => (term, voted_for, committed, scene.view.node(node)?.member),
            Evidence::Boot {
                member,
                vote: Some(vote),
                ..
            } => (vote.term, vote.voted_for, vote.committed, member),
            _ => return None,
        };
        self.votes.entry((term, voter)).or_insert(leader);
        if self.votes.len() > VOTES_MAX {
            self.votes.pop_first();
        }
        if !is_committed {
            return None;
        }
        match self.leaders.get(&term) {
            Some((known, said_by)) if *known != leader => {
                return Some(Broken::new(format!(
                    "Term {term} has two leaders: {} according to {said_by}, and {} according to {node}",
                    scene.view.member_name(*known),
                    scene.view.member_name(leader),
                )));
            }
            Some(_) => return None,
            None => {}
        }
        self.leaders.insert(term, (leader, node));
        *checked += 1;
        if scene.scope != Scope::Exact || leader != voter {
            return None;
        }
        let configuration: &Configuration = scene.view.node(node)?.configuration()?;
        let voted = |member| self.votes.get(&(term, member)) == Some(&leader);
        (!configuration.is_quorum(voted)).then(|| {
            let voters = format_voters(scene.view, configuration);
            let sentence =
                format!("{node} became leader of term {term} without durable votes from a majority of {voters}");
            Broken::new(sentence).with_configuration(configuration)
        })
    }
}
