//! Committed entries are kept: no node truncates a committed entry, or any entry up to its own commit or applied index,
//! and no node purges entries that its own snapshot does not cover.
//!
//! Source: Raft paper §5.3 (a leader's commit is final), §7 for snapshots. Evidence: truncations (reported before the
//! first byte changes), purges, commits; for purges also the durable snapshot.
//!
//! Blind spots: a deposed leader must truncate its divergent tail, so an entry counts as committed only if it has the
//! term of the committed one; if that term is not known, the entry is not checked. A member whose log diverges from the
//! committed one at a later index was in none of the quorums that committed up to there, so its copies of earlier
//! entries are not needed. openraft truncates such a log from after the member's own commit index, including committed
//! entries, when it installs a snapshot that ends in the divergent part (see its
//! `FollowingHandler::install_full_snapshot`). Nor is the copy of a member needed that still follows an earlier leader
//! than the one that committed: that leader may lack the entry and truncates it, as exploring the protocol's model
//! shows.

use tribunal_history::{Evidence, LogIndex};

use super::{Broken, Invariant, Scene};

/// The invariant that no committed entry is truncated, and none is purged too early.
#[derive(Default)]
pub(crate) struct CommittedEntriesKept;

impl Invariant for CommittedEntriesKept {
    const ID: &'static str = "committed-kept";
    const TITLE: &'static str = "committed entries are never truncated, nor purged before a snapshot covers them";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        match *scene.evidence {
            Evidence::Truncate { after } => check_truncation(scene, after, checked),
            Evidence::Purge { upto } => {
                let member = scene.view.node(scene.moment.node)?;
                let durable = scene.witness.log(scene.moment.node).map(|log| log.snapshot());
                let snapshot = durable.unwrap_or(member.snapshot);
                *checked += 1;
                (snapshot.is_none_or(|snapshot| snapshot.index < upto.index)).then(|| {
                    let has = snapshot.map_or_else(
                        || "it has no durable snapshot".to_owned(),
                        |snapshot| format!("its durable snapshot only covers entries up to {}", snapshot.index),
                    );
                    let node = scene.moment.node;
                    let sentence = format!("{node} purged its log up to entry {}, but {has}", upto.index);
                    Broken::at_entry(upto.index, Some(upto.chain), sentence)
                })
            }
            _ => None,
        }
    }
}

fn check_truncation(scene: &Scene<'_>, after: Option<LogIndex>, checked: &mut u64) -> Option<Broken> {
    let node = scene.moment.node;
    let member = scene.view.node(node)?;
    *checked += 1;
    let own = [member.commit.map(|(index, _)| index), member.applied];
    let kept = after.map_or_else(|| "the beginning".to_owned(), |after| format!("entry {after}"));
    if let Some(own) = own.into_iter().flatten().max().filter(|own| Some(*own) > after) {
        let sentence =
            format!("{node} truncated its log after {kept}, although it knew that entry {own} was committed");
        return Some(Broken::at_entry(own, None, sentence));
    }
    let committed = scene.view.committed();
    let (last, committed_in, _) = committed.last()?;
    if member.vote.is_some_and(|vote| vote.term < committed_in) {
        return None;
    }
    let end = member.log.last()?.min(last);
    let first = after.map_or(0, |after| after.0 + 1);
    let mut cut = None;
    for index in (first..=end.0).map(LogIndex) {
        let Some(term) = committed.term(index) else {
            continue;
        };
        if member.log.term(index) != Some(term) {
            return None;
        }
        cut.get_or_insert((index, term));
    }
    let (index, term) = cut?;
    let sentence =
        format!("{node} truncated its log after {kept}, which removed committed entry {index} of term {term}");
    Some(Broken::at_entry(index, committed.chain(index), sentence))
}
