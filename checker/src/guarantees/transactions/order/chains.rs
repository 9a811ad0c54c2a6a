//! The part of the version order that the reads determine.
//!
//! A transaction that reads a version and then writes its key has written the very next version. This links the
//! versions of a key into *chains*, each of which starts with the initial value or with a blind write. Chains cannot
//! interleave, so only their order is unknown (Tan et al., Cobra, OSDI 2020).

use std::iter;

use super::super::accesses::{Accesses, INITIAL};
use super::super::groups::GroupedItems;
use super::StateNumbering;

const NONE: u32 = u32::MAX;

/// The versions of all keys. The initial version of each key is numbered after the written ones, and a chain is named
/// by its first version.
pub(super) struct VersionChains {
    /// By transaction: the versions that it read.
    pub reads: GroupedItems<u32>,
    /// By version: the transactions that read it.
    pub readers: GroupedItems<u32>,
    /// By version: its writer, or [`INITIAL`].
    pub writers: Vec<u32>,
    /// By version: the next one in its chain.
    next: Vec<u32>,
    /// By version: its chain.
    pub chain_of: Vec<u32>,
    /// By chain: its last version.
    pub last: Vec<u32>,
}

impl VersionChains {
    /// Links the versions. Fails with two transactions that both replaced the same version: a lost update.
    pub(super) fn new(accesses: &Accesses) -> Result<Self, [u32; 2]> {
        let written = accesses.version_count();
        let nodes = accesses.nodes();
        let count = written + accesses.key_count();
        let mut writers = vec![INITIAL; count];
        let mut next = vec![NONE; count];
        let mut is_first = vec![true; count];
        let mut reads = Vec::new();
        for node in nodes.clone() {
            for (version, _) in accesses.written_versions(node) {
                writers[version as usize] = node;
            }
            for &(key, writer) in accesses.reads(node) {
                let version = match writer {
                    INITIAL => written as u32 + key,
                    _ => accesses
                        .version(key, writer)
                        .expect("the source of a read wrote its key"),
                };
                reads.push((node, version));
                if let Some(own) = accesses.version(key, node) {
                    match std::mem::replace(&mut next[version as usize], own) {
                        NONE => is_first[own as usize] = false,
                        other => return Err([writers[other as usize], node]),
                    }
                }
            }
        }

        let mut chains = Self {
            reads: GroupedItems::new(nodes.len(), || reads.iter().copied()),
            readers: GroupedItems::new(count, || reads.iter().map(|&(node, version)| (version, node))),
            writers,
            next,
            chain_of: Vec::new(),
            last: Vec::new(),
        };

        let mut chain_of = vec![NONE; count];
        let mut last = vec![NONE; count];
        for chain in (0..count as u32).filter(|version| is_first[*version as usize]) {
            for version in chains.versions(chain) {
                chain_of[version as usize] = chain;
                last[chain as usize] = version;
            }
        }
        chains.chain_of = chain_of;
        chains.last = last;
        Ok(chains)
    }

    /// Returns the versions of a chain in order.
    pub(super) fn versions(&self, chain: u32) -> impl Iterator<Item = u32> {
        iter::successors(Some(chain), |version| {
            Some(self.next[*version as usize]).filter(|next| *next != NONE)
        })
    }

    /// Adds the edges that hold in every version order.
    pub(super) fn add_known_edges(&self, accesses: &Accesses, states: &StateNumbering, edges: &mut Vec<(u32, u32)>) {
        for version in 0..self.writers.len() as u32 {
            let writer = self.writers[version as usize];
            let next = self.next[version as usize];
            let replacer = self.writers.get(next as usize).copied();
            for &reader in self.readers.get(version) {
                if writer != INITIAL {
                    edges.push((states.commit_state(writer), states.begin_state(reader)));
                }
                if let Some(replacer) = replacer.filter(|replacer| *replacer != reader) {
                    edges.push((states.begin_state(reader), states.commit_state(replacer)));
                }
            }
        }

        // The chain of the initial value precedes all others. Two hubs per key keep the number of edges linear.
        let last_initial = |key: u32| self.last[accesses.version_count() + key as usize];
        for key in 0..accesses.key_count() as u32 {
            let last = last_initial(key);
            let [all_read, all_written] = states.chain_end_states(key);
            let readers = self.readers.get(last).iter();
            edges.extend(readers.map(|reader| (states.begin_state(*reader), all_read)));
            let writer = Some(self.writers[last as usize]).filter(|writer| *writer != INITIAL);
            edges.extend(writer.map(|writer| (states.commit_state(writer), all_written)));
        }

        for node in accesses.nodes() {
            let blind = accesses.written_versions(node);
            for (_, key) in blind.filter(|(version, _)| self.chain_of[*version as usize] == *version) {
                let last = last_initial(key);
                let [all_read, all_written] = states.chain_end_states(key);
                if !self.readers.get(last).is_empty() {
                    edges.push((all_read, states.commit_state(node)));
                }
                if self.writers[last as usize] != INITIAL {
                    edges.push((all_written, states.begin_state(node)));
                }
            }
        }
    }
}
