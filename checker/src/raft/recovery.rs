//! Recovery: a restarted node recovers everything that it reported as durable, plus at most a tail that it had no time
//! to report; and it recovers exactly what its disk holds.
//!
//! Source: Raft paper §5.1 (the log and the vote are persistent). Evidence: persists, truncations (reported before the
//! first byte changes, so that a crash in between may leave either state), purges and snapshots of earlier
//! incarnations, compared with the boot event; and the durable bytes of the disk at that instant, if they can be read.
//! Recovered entries are applied again one by one, beginning after the snapshot.
//!
//! A node whose disk has corrupted data is checked by its own events too: checksums detect damage, so it may refuse to
//! start, but may not start with less.
//!
//! Blind spots: recovered votes are checked by `votes-kept`; a node whose disk lied is not checked; a new member on the
//! same machine starts empty.

use tribunal_history::evidence::{Ballot, Position};
use tribunal_history::{Evidence, LogIndex, NodeId};

use super::{Broken, Invariant, Scene};

/// The invariant that a node recovers everything that it reported as durable.
#[derive(Default)]
pub(crate) struct RecoversDurableState;

impl Invariant for RecoversDurableState {
    const ID: &'static str = "boot-is-fold";
    const TITLE: &'static str = "nodes recover everything that they reported as durable";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let node = scene.moment.node;
        if let Evidence::Boot { vote, last, .. } = *scene.evidence
            && let Some(broken) = check_recovery_against_disk(scene, vote, last, checked)
        {
            return Some(broken);
        }
        let known = scene.view.node(node).filter(|known| known.suspect.is_none())?;
        match *scene.evidence {
            Evidence::Boot {
                member, last, purged, ..
            } => {
                if known.member != member {
                    return None;
                }
                *checked += 1;
                let recovered = last.map(|last| last.index);
                if recovered < known.log.last() {
                    return Some(lost_entries_violation(node, known.log.last(), recovered));
                }
                if purged.map(|purged| purged.index) < known.purged {
                    let sentence = format!("{node} recovered log entries that it had already purged");
                    return Some(Broken::new(sentence));
                }
                let last = last.filter(|last| known.log.last() == Some(last.index) && !known.is_cutting)?;
                let is_same = known.log.term(last.index).is_none_or(|term| term == last.term)
                    && known.log.chain(last.index).is_none_or(|chain| chain == last.chain);
                (!is_same).then(|| {
                    let index = last.index;
                    let sentence = format!(
                        "{node} recovered a different entry {index} from the one that it had reported as durable"
                    );
                    Broken::at_entry(index, known.log.chain(index), sentence)
                })
            }
            Evidence::Apply { index, term, .. } if known.applied.is_none() => {
                // A state machine without a snapshot starts empty.
                let is_first = index.0 == 0;
                *checked += 1;
                (!is_first).then(|| {
                    let sentence = format!(
                        "{node} started applying at entry {index} of term {term} without a snapshot of the \
                         earlier entries"
                    );
                    Broken::at_entry(index, None, sentence)
                })
            }
            _ => None,
        }
    }
}

/// Compares the recovered state with the disk: it is durable before the node reports it, and an independent reader
/// finds it there.
fn check_recovery_against_disk(
    scene: &mut Scene<'_>,
    vote: Option<Ballot>,
    last: Option<Position>,
    checked: &mut u64,
) -> Option<Broken> {
    let node = scene.moment.node;
    let log = scene.witness.log(node)?;
    *checked += 1;
    let on_disk = log.end();
    let vote_on_disk = log.vote();
    if on_disk != last {
        let text = |end: Option<Position>| match end {
            Some(Position { index, term, .. }) => format!("with entry {index} of term {term}"),
            None => "with no entries".to_owned(),
        };
        let why = match log.ends_early() {
            Some(why) => format!(" ({why})"),
            None if on_disk.map(|end| (end.index, end.term)) == last.map(|end| (end.index, end.term)) => {
                " too, but the earlier entries differ".to_owned()
            }
            None => String::new(),
        };
        let sentence = format!(
            "{node} recovered a log that ends {}, but the log on its disk ends {}{why}",
            text(last),
            text(on_disk)
        );
        let end = last.or(on_disk)?;
        return Some(Broken::at_entry(end.index, None, sentence));
    }
    (vote != vote_on_disk).then(|| {
        let sentence = format!("{node} recovered a different vote from the one on its disk");
        Broken::new(sentence)
    })
}

fn lost_entries_violation(node: NodeId, durable: Option<LogIndex>, recovered: Option<LogIndex>) -> Broken {
    let index = durable.unwrap_or_default();
    let ends = recovered.map_or_else(
        || "an empty log".to_owned(),
        |last| format!("a log that ends at entry {last}"),
    );
    let sentence = format!("{node} recovered {ends}, although it had reported entry {index} as durable");
    Broken::at_entry(index, None, sentence)
}
