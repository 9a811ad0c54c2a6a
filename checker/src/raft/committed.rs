//! Committed on quorum: when an entry is first reported as committed, a majority of each set of voters durably holds
//! it, accepted under the leader that counted them.
//!
//! Source: Raft paper §5.3; dissertation §4.3. Evidence: commits with their chains, configurations, and the durable
//! bytes of every disk at that instant; for a leader, the last configuration that it appended counts.
//!
//! Blind spot: a follower may report a commit before its leader does, if the leader died in between. Then the
//! configuration of the leader of the latest term, or that of the follower, must be satisfied.

use tribunal_history::Evidence;

use super::{Broken, Invariant, Scene, format_holders, format_voters, holds_durably};

/// The invariant that a committed entry is durable on a quorum.
#[derive(Default)]
pub(crate) struct CommittedOnQuorum;

impl Invariant for CommittedOnQuorum {
    const ID: &'static str = "committed-on-quorum";
    const TITLE: &'static str = "committed entries are durable on a quorum";
    const NEEDS_ONE_ORDER: bool = true;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let Evidence::Commit { index, term, chain } = *scene.evidence else {
            return None;
        };
        let view = scene.view;
        if view.committed().covers(index) {
            let known = view.committed().term(index).filter(|known| *known != term)?;
            let node = scene.moment.node;
            let sentence = format!(
                "{node} committed entry {index} of term {term}, but an entry of term {known} was already \
                 committed at that index"
            );
            return Some(Broken::at_entry(index, chain, sentence));
        }
        let member = view.node(scene.moment.node)?;
        let own = member.configuration()?;
        let of_leader = view.leader().and_then(|leader| leader.configuration());
        let candidates = match member.leads {
            Some(_) => vec![own],
            None => of_leader.into_iter().chain([own]).collect(),
        };
        *checked += 1;
        let mut holds = |member_id| holds_durably(view, scene.witness, member_id, (index, term, chain), member.leads);
        if candidates
            .iter()
            .any(|configuration| configuration.is_quorum(&mut holds))
        {
            return None;
        }
        let who = format_holders(own, view, holds);
        let node = scene.moment.node;
        let voters = format_voters(view, own);
        let sentence = format!(
            "{node} committed entry {index} of term {term} before it was durable on a majority of {voters} ({who})"
        );
        Some(Broken::at_entry(index, chain, sentence).with_configuration(own))
    }
}
