//! Log matching: two logs that have an entry with the same index and term are identical up to it.
//!
//! Source: Raft paper §5.3, Log Matching. Evidence: the hash chains in persists, commits, purges, snapshots and
//! boots.
//!
//! Blind spot: chains are only known at the ends of batches. A difference between two of them is noticed at the next
//! one, since a chain covers everything before it.

use std::collections::BTreeMap;

use tribunal_history::evidence::Chain;
use tribunal_history::{Evidence, LogIndex, NodeId, Term};

use super::{Broken, Invariant, Scene, cluster_state};

/// The invariant that entries with equal index and term mean equal logs.
#[derive(Default)]
pub(crate) struct LogsMatch {
    chains: BTreeMap<(LogIndex, Term), (Chain, NodeId)>,
}

/// Number of entries that are remembered; the oldest are dropped first.
const ENTRIES_MAX: usize = 1 << 16;

impl Invariant for LogsMatch {
    const ID: &'static str = "logs-match";
    const TITLE: &'static str = "logs that share an entry are identical up to that entry";

    fn observe(&mut self, scene: &mut Scene<'_>, checked: &mut u64) -> Option<Broken> {
        let (index, term, chain) = match *scene.evidence {
            Evidence::Persist { to, term, chain, .. } => (to, term, chain),
            Evidence::Commit {
                index,
                term,
                chain: Some(chain),
            } => (index, term, chain),
            Evidence::Purge { upto: last }
            | Evidence::Snapshot { last, .. }
            | Evidence::Boot { last: Some(last), .. } => (last.index, last.term, last.chain),
            _ => return None,
        };
        let node = scene.moment.node;
        let of_committed = || {
            let committed = scene.view.committed();
            let chain = committed.chain(index)?;
            (committed.term(index) == Some(term)).then_some((chain, node))
        };
        let known = self.chains.get(&(index, term)).copied().or_else(of_committed);
        let Some((other, by)) = known else {
            self.chains.insert((index, term), (chain, node));
            if self.chains.len() > ENTRIES_MAX {
                self.chains.pop_first();
            }
            return None;
        };
        *checked += 1;
        (other != chain).then(|| {
            let one = cluster_state::abbreviate_chain_hash(chain);
            let two = cluster_state::abbreviate_chain_hash(other);
            let sentence = format!(
                "{node} and {by} both have entry {index} of term {term}, but their logs differ up to that entry \
                 (hashes {one} and {two})"
            );
            Broken::at_entry(index, Some(other), sentence)
        })
    }
}
