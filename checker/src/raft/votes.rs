//! Votes are kept: over all incarnations of a member its term never decreases, and in each term it votes for one
//! candidate. When it learns who leads the term, it replaces its vote by one for that leader.
//!
//! Source: Raft paper §5.2 (`currentTerm` and `votedFor` are persistent). Evidence: durable votes, and the votes that
//! restarted nodes recover.
//!
//! Blind spot: a member whose disk lied may lose its vote, and is not checked.

use std::collections::BTreeMap;

use tribunal_history::evidence::Ballot;
use tribunal_history::{Evidence, MemberId};

use super::{Broken, Invariant, Scene};

/// The invariant that a member votes once in a term, and never in an earlier one.
#[derive(Default)]
pub(crate) struct OneVotePerTerm {
    votes: BTreeMap<MemberId, Ballot>,
}

impl Invariant for OneVotePerTerm {
    const ID: &'static str = "votes-kept";
    const TITLE: &'static str = "members vote once per term and never forget a vote";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let node = scene.moment.node;
        let known = scene.view.node(node);
        let (member, vote, verb) = match *scene.evidence {
            Evidence::Vote {
                term,
                voted_for,
                committed,
            } => {
                let vote = Ballot {
                    term,
                    voted_for,
                    committed,
                };
                (known?.member, Some(vote), "voted")
            }
            Evidence::Boot { member, vote, .. } => (member, vote, "restarted with its vote"),
            _ => return None,
        };
        let is_suspect = known.is_some_and(|known| known.suspect.is_some());
        let before = self.votes.get(&member).copied();
        if let Some(vote) = vote {
            self.votes.insert(member, vote);
        }
        let before = before.filter(|_| !is_suspect)?;
        *checked += 1;
        let text = |vote: Ballot| format!("for {} in term {}", scene.view.member_name(vote.voted_for), vote.term);
        let is_kept = vote.is_some_and(|vote| {
            let goes_on = vote.voted_for == before.voted_for && vote.committed >= before.committed;
            let follows = vote.committed && !before.committed;
            vote.term > before.term || (vote.term == before.term && (goes_on || follows))
        });
        (!is_kept).then(|| {
            let now = vote.map_or_else(|| "erased".to_owned(), text);
            Broken::new(format!(
                "{node} {verb} {now}, although it had already durably voted {}",
                text(before)
            ))
        })
    }
}
