//! Commits end in the leader's own term: a leader never commits an entry of an older term by counting replicas alone.
//! It may still report a commit of an earlier leader that it learnt of before its election.
//!
//! Source: Raft paper §5.4.2 and figure 8. Evidence: commits, and votes that made the node a leader.
//!
//! Blind spots: on recorded evidence the first node to report a commit is not known, and the invariant is not checked. A
//! leader whose election in this incarnation was not seen counts as a follower here; its reads are checked by
//! `reads-confirmed`.

use tribunal_history::Evidence;

use super::{Broken, Invariant, Scene};

/// The invariant that a leader commits by counting only in its own term.
#[derive(Default)]
pub(crate) struct CommitsOwnTerm;

impl Invariant for CommitsOwnTerm {
    const ID: &'static str = "commits-own-term";
    const TITLE: &'static str = "a leader counts replicas only for entries of its own term";
    const NEEDS_ONE_ORDER: bool = true;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let Evidence::Commit { index, term, chain } = *scene.evidence else {
            return None;
        };
        let leads = scene.view.node(scene.moment.node)?.leads?;
        *checked += 1;
        (term != leads && !scene.view.committed().covers(index)).then(|| {
            let node = scene.moment.node;
            let sentence = format!(
                "{node}, the leader of term {leads}, committed entry {index} from the earlier term {term} by \
                     counting replicas"
            );
            Broken::at_entry(index, chain, sentence)
        })
    }
}
