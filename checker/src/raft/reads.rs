//! Read indexes are fresh: a linearizable read waits for every entry that was acknowledged, or seen by another
//! linearizable read, before it arrived; and it is answered only after that index is applied.
//!
//! Source: Raft dissertation §6.4. Evidence: arrivals and answers of reads, acknowledgements, applied entries. The
//! arrival at the server counts, not the client's invocation, which is stricter by the time in between; a correct store
//! satisfies the stricter condition too, since it asks a quorum after the arrival.
//!
//! Blind spot: serializable reads guarantee nothing.

use std::collections::BTreeMap;
use std::fmt;

use tribunal_history::{Evidence, Incarnation, LogIndex, NodeId};

use super::{Broken, Invariant, Scene};

/// The invariant that a linearizable read waits for all that was acknowledged.
#[derive(Default)]
pub(crate) struct ReadIndexFresh {
    /// The highest index that a client has seen the effect of, with the operation that showed it.
    floor: Option<(LogIndex, ObservingOperation)>,
    /// The floor at the arrival of each read in progress.
    begun: BTreeMap<(NodeId, Incarnation, u64), Option<(LogIndex, ObservingOperation)>>,
}

/// The operation that showed an entry, and its node.
#[derive(Clone, Copy)]
enum ObservingOperation {
    Acknowledged(u64, NodeId),
    Read(u64, NodeId),
}

impl fmt::Display for ObservingOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Acknowledged(operation, node) => write!(f, "{node} had acknowledged operation {operation}"),
            Self::Read(operation, node) => write!(f, "read {operation} had seen it on {node}"),
        }
    }
}

/// Number of reads that are remembered per incarnation; one that is answered after so many others is not checked.
const READS_MAX: u64 = 4096;

impl Invariant for ReadIndexFresh {
    const ID: &'static str = "read-index-fresh";
    const TITLE: &'static str = "linearizable reads include all acknowledged writes";
    const NEEDS_ONE_ORDER: bool = true;

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let node = scene.moment.node;
        let key = |read| (node, scene.moment.incarnation, read);
        match *scene.evidence {
            Evidence::Ack { index, operation, .. } => {
                self.raise_minimum_index(index, ObservingOperation::Acknowledged(operation, node));
                None
            }
            Evidence::Boot { .. } => {
                self.begun.retain(|(of, _, _), _| *of != node);
                None
            }
            Evidence::ReadBegun { read } => {
                self.begun.insert(key(read), self.floor);
                self.begun.remove(&key(read.saturating_sub(READS_MAX)));
                None
            }
            Evidence::Read {
                read: Some(read),
                read_index,
                operation,
                ..
            } => {
                let applied = scene.view.node(node).and_then(|member| member.applied);
                let floor = self.begun.remove(&key(read))?;
                *checked += 1;
                if applied < Some(read_index) {
                    let has =
                        applied.map_or_else(|| "nothing".to_owned(), |applied| format!("only up to entry {applied}"));
                    let sentence = format!(
                        "{node} served a read (operation {operation}) too early: it had to wait for entry \
                         {read_index}, but had applied {has}"
                    );
                    return Some(Broken::at_entry(read_index, None, sentence));
                }
                let answer = applied.unwrap_or(read_index);
                self.raise_minimum_index(answer, ObservingOperation::Read(operation, node));
                let (index, why) = floor?;
                (read_index < index).then(|| {
                    let sentence = format!(
                        "{node} served a linearizable read (operation {operation}) from log index {read_index}, but entry \
                     {index} was visible before the read arrived ({why})"
                    );
                    Broken::at_entry(index, None, sentence)
                })
            }
            _ => None,
        }
    }
}

impl ReadIndexFresh {
    fn raise_minimum_index(&mut self, index: LogIndex, why: ObservingOperation) {
        if self.floor.is_none_or(|(floor, _)| floor < index) {
            self.floor = Some((index, why));
        }
    }
}
