//! Leader completeness: an elected leader holds every entry that was committed in an earlier term.
//!
//! Source: Raft paper §5.4, figure 3. Evidence: votes that make a node a leader, its durable log according to its own
//! events (votes and entries are one ordered stream, so all that it accepted before is durable by then), and commits. A
//! commit by a deposed leader that is reported later is checked against every leader elected since.
//!
//! The newest committed entry is of the term in which it was committed, since a leader commits by counting only in its
//! own term. If that term is not before the new leader's, which happens if the leader learns late of its election,
//! nothing is required of it.
//!
//! Blind spot: such a late leader is not checked at its election. On recorded evidence the order of events is not known,
//! and the invariant is not checked.

use tribunal_history::evidence::Chain;
use tribunal_history::{Evidence, LogIndex, NodeId, Term};

use super::{Broken, Invariant, Member, Scene};

/// The invariant that a leader holds all entries that were committed before.
#[derive(Default)]
pub(crate) struct LeaderCompleteness;

impl Invariant for LeaderCompleteness {
    const ID: &'static str = "leader-completeness";
    const TITLE: &'static str = "every leader has all previously committed entries";
    const NEEDS_ONE_ORDER: bool = true;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let view = scene.view;
        match *scene.evidence {
            Evidence::Vote {
                term,
                voted_for,
                committed: true,
            } => {
                let member = view.node(scene.moment.node)?;
                if member.member != voted_for || member.leads == Some(term) {
                    return None;
                }
                let (index, of_term, chain) = view.committed().last()?;
                if of_term >= term {
                    return None;
                }
                *checked += 1;
                missing_entry_violation(scene.moment.node, member, term, (index, of_term, chain))
            }
            Evidence::Commit { index, term, chain } if !view.committed().covers(index) => {
                let by = view.node(scene.moment.node)?.leads?;
                let later = view.nodes().find(|(node, member)| {
                    scene.witness.is_up(*node) != Some(false)
                        && member.leads.is_some_and(|leads| leads > by)
                        && !member.says_it_holds(index, term, chain)
                });
                *checked += 1;
                let (node, member) = later?;
                missing_entry_violation(node, member, member.leads?, (index, term, chain))
            }
            _ => None,
        }
    }
}

fn missing_entry_violation(
    node: NodeId,
    member: &Member,
    leads: Term,
    entry: (LogIndex, Term, Option<Chain>),
) -> Option<Broken> {
    let (index, term, chain) = entry;
    if member.says_it_holds(index, term, chain) {
        return None;
    }
    let last = member
        .log
        .last()
        .map_or_else(|| "nothing".to_owned(), |last| format!("entry {last}"));
    let sentence = format!(
        "{node} became leader of term {leads} without committed entry {index} of term {term}; its log ends with \
         {last}"
    );
    Some(Broken::at_entry(index, chain, sentence))
}
