//! What each transaction read from others and what it wrote, without the values.

use std::ops::Range;

use itertools::Itertools;

/// Stands for the writer of an initial value.
pub(super) const INITIAL: u32 = u32::MAX;

/// The reads and writes of transactions, by node. Reads of a transaction's own writes are left out.
///
/// A *version* is a key as one transaction left it. Versions are numbered in the order of their writers.
pub(super) struct Accesses {
    /// The key, and the writer of the version that was read. Those of one transaction are sorted.
    reads: Vec<(u32, u32)>,
    /// The key of each version. Those of one transaction are sorted.
    writes: Vec<u32>,
    /// The index of the first read and the first write of each transaction, followed by the totals.
    begins: Vec<(u32, u32)>,
    keys: usize,
}

impl Accesses {
    /// Creates an empty list of transactions over this many keys.
    pub(super) fn new(keys: usize) -> Self {
        Self {
            reads: Vec::new(),
            writes: Vec::new(),
            begins: vec![(0, 0)],
            keys,
        }
    }

    /// Appends a transaction, which has at most one read of each key.
    pub(super) fn push_transaction(
        &mut self,
        reads: impl Iterator<Item = (u32, u32)>,
        writes: impl Iterator<Item = u32>,
    ) {
        let first_read = self.reads.len();
        let first_write = self.writes.len();
        self.reads.extend(reads);
        self.reads[first_read..].sort_unstable();
        self.writes.extend(writes);
        self.writes[first_write..].sort_unstable();
        let mut end = first_write;
        for at in first_write..self.writes.len() {
            if end == first_write || self.writes[end - 1] != self.writes[at] {
                self.writes[end] = self.writes[at];
                end += 1;
            }
        }
        self.writes.truncate(end);
        self.begins.push((self.reads.len() as u32, end as u32));
    }

    /// Returns all transactions.
    pub(super) fn nodes(&self) -> Range<u32> {
        0..self.begins.len() as u32 - 1
    }

    /// Returns the number of keys.
    pub(super) fn key_count(&self) -> usize {
        self.keys
    }

    /// Returns the number of written versions.
    pub(super) fn version_count(&self) -> usize {
        self.writes.len()
    }

    /// Returns the reads of a transaction: the key, and the writer of the version.
    pub(super) fn reads(&self, node: u32) -> &[(u32, u32)] {
        &self.reads[self.begins[node as usize].0 as usize..self.begins[node as usize + 1].0 as usize]
    }

    /// Returns the keys that a transaction wrote.
    pub(super) fn writes(&self, node: u32) -> &[u32] {
        &self.writes[self.begins[node as usize].1 as usize..self.begins[node as usize + 1].1 as usize]
    }

    /// Returns the versions that a transaction wrote, each with its key.
    pub(super) fn written_versions(&self, node: u32) -> impl Iterator<Item = (u32, u32)> {
        (self.begins[node as usize].1..).zip(self.writes(node).iter().copied())
    }

    /// Returns the version of `key` that `writer` wrote, if it wrote one.
    pub(super) fn version(&self, key: u32, writer: u32) -> Option<u32> {
        let at = self.writes(writer).binary_search(&key).ok()?;
        Some(self.begins[writer as usize].1 + at as u32)
    }

    /// Returns the writer of the version of `key` that `reader` read, if it read one.
    pub(super) fn writer_read_by(&self, key: u32, reader: u32) -> Option<u32> {
        let reads = self.reads(reader);
        Some(reads[reads.binary_search_by_key(&key, |(key, _)| *key).ok()?].1)
    }

    /// Restricts the accesses to these transactions, which are sorted. Reads from all others are dropped, and the keys
    /// are renumbered.
    pub(super) fn restrict_to(&self, kept: &[u32]) -> Self {
        let written = kept.iter().flat_map(|node| self.writes(*node));
        let keys = written.copied().sorted_unstable().dedup().collect_vec();
        let index = |among: &[u32], one: u32| among.binary_search(&one).ok().map(|at| at as u32);
        let mut only = Self::new(keys.len());
        for &node in kept {
            let reads = self.reads(node).iter().filter_map(|&(key, writer)| match writer {
                INITIAL => Some((index(&keys, key)?, INITIAL)),
                writer => Some((index(&keys, key)?, index(kept, writer)?)),
            });
            only.push_transaction(reads, self.writes(node).iter().filter_map(|key| index(&keys, *key)));
        }
        only
    }
}
