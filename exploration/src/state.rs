//! A state of the model: the data of each node, and the knowledge of an observer outside of the cluster.
//!
//! It is small and flat, so that millions of states can be copied, hashed and compared in a second. Sets of nodes are
//! bits. Unused data is zero, so that equivalent states are equal.

use std::fmt;
use std::hash::{Hash, Hasher};

/// Most nodes in a state.
pub const NODES_MAX: usize = 5;
/// Most entries in a log.
pub const ENTRIES_MAX: usize = 7;
/// Largest term of an entry.
pub const TERMS_MAX: u8 = 7;

/// Index of a node: 0 is n1.
pub type NodeIndex = u8;

/// A set of nodes, a bit for each.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct Nodes(pub u8);

impl Nodes {
    /// Returns the first `count` nodes.
    pub fn first(count: u8) -> Self {
        Self(((1u16 << count) - 1) as u8)
    }

    /// Returns the set of one node.
    pub fn only(node: NodeIndex) -> Self {
        Self(1 << node)
    }

    /// Returns the set with a node added.
    #[must_use]
    pub fn with(self, node: NodeIndex) -> Self {
        Self(self.0 | 1 << node)
    }

    /// Returns the set with a node added if it is missing, and removed otherwise.
    #[must_use]
    pub(crate) fn toggled(self, node: NodeIndex) -> Self {
        Self(self.0 ^ 1 << node)
    }

    /// Returns true if a node is in the set.
    pub fn has(self, node: NodeIndex) -> bool {
        self.0 >> node & 1 == 1
    }

    /// Returns the number of nodes.
    pub fn count(self) -> u32 {
        self.0.count_ones()
    }

    /// Returns true if `others` include a majority of `self`, which are voters.
    pub(crate) fn majority_in(self, others: Self) -> bool {
        2 * (self.0 & others.0).count_ones() > self.count()
    }

    /// Returns each node in the set.
    pub fn iter(self) -> impl Iterator<Item = NodeIndex> {
        (0..NODES_MAX as NodeIndex).filter(move |node| self.has(*node))
    }
}

/// An entry of a log: its term and, if it changes the members, the new voters. Only one node proposes entries in a
/// term, so term and index identify an entry.
///
/// The low three bits hold the term. The high five bits hold the new voters, or zero for an ordinary entry.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Entry(u8);

impl Entry {
    /// Creates an entry that does not change the members.
    pub fn of(term: u8) -> Self {
        Self(term)
    }

    /// Creates an entry that changes the voters.
    pub fn change(term: u8, voters: Nodes) -> Self {
        Self(term | voters.0 << 3)
    }

    /// Returns the term.
    pub fn term(self) -> u8 {
        self.0 & 7
    }

    /// Returns the new voters, if the entry changes them.
    pub fn voters(self) -> Option<Nodes> {
        (self.0 >> 3 != 0).then_some(Nodes(self.0 >> 3))
    }
}

/// A log. Entries are counted from 1; the founding of the cluster precedes them, and is the same everywhere.
#[derive(Clone, Copy, Default, PartialEq, Eq, Hash)]
pub struct Log {
    entries: [Entry; ENTRIES_MAX],
    length: u8,
}

impl Log {
    /// Returns the index of the last entry; 0 if there is none.
    pub fn last(&self) -> u8 {
        self.length
    }

    /// Returns an entry, which must exist.
    pub fn entry(&self, index: u8) -> Entry {
        assert!((1..=self.length).contains(&index), "entry {index} of {}", self.length);
        self.entries[usize::from(index) - 1]
    }

    /// Returns the entries in order.
    pub fn entries(&self) -> &[Entry] {
        &self.entries[..usize::from(self.length)]
    }

    /// Returns the term of the last entry; 0 if there is none.
    pub fn last_term(&self) -> u8 {
        self.entries().last().map_or(0, |entry| entry.term())
    }

    /// Returns true if voters prefer the other log: the one with the later last term, then the longer one.
    pub fn is_behind(&self, other: &Self) -> bool {
        (self.last_term(), self.length) < (other.last_term(), other.length)
    }

    /// Appends an entry.
    pub fn push(&mut self, entry: Entry) {
        self.entries[usize::from(self.length)] = entry;
        self.length += 1;
    }

    /// Keeps the entries up to `last`.
    pub fn truncate(&mut self, last: u8) {
        if last < self.length {
            self.entries[usize::from(last)..].fill(Entry::default());
            self.length = last;
        }
    }

    /// Returns the log up to `last`.
    pub fn upto(mut self, last: u8) -> Self {
        self.truncate(last);
        self
    }

    /// Returns the index of the last entry up to which both logs are equal.
    pub fn common(&self, other: &Self) -> u8 {
        let pairs = self.entries().iter().zip(other.entries());
        pairs.take_while(|(one, another)| one == another).count() as u8
    }

    /// Returns true if the log begins with the other one.
    pub fn starts_with(&self, other: &Self) -> bool {
        self.common(other) == other.length
    }

    /// Returns the voters according to the last entry that changes them.
    pub fn voters(&self) -> Option<Nodes> {
        self.entries().iter().rev().find_map(|entry| entry.voters())
    }

    /// Returns the index of the last entry that changes the voters; 0 if none does.
    pub(crate) fn changed_at(&self) -> u8 {
        let index = self.entries().iter().rposition(|entry| entry.voters().is_some());
        index.map_or(0, |index| index as u8 + 1)
    }

    /// Returns the index of the first entry of a term.
    pub(crate) fn first_of(&self, term: u8) -> Option<u8> {
        let index = self.entries().iter().position(|entry| entry.term() == term);
        index.map(|index| index as u8 + 1)
    }

    pub(crate) fn rename_nodes(&mut self, names: &NodeRenaming) {
        // Most logs have no membership change, and this test needs no branch for each entry.
        if self.entries.iter().fold(0, |bits, entry| bits | entry.0) >> 3 == 0 {
            return;
        }

        for entry in &mut self.entries {
            if let Some(voters) = entry.voters() {
                *entry = Entry::change(entry.term(), names.of_all(voters));
            }
        }
    }
}

impl fmt::Debug for Log {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let entries = self.entries().iter().map(|entry| match entry.voters() {
            Some(voters) => format!("{}:{}", entry.term(), names_of(voters)),
            None => entry.term().to_string(),
        });
        write!(f, "[{}]", entries.collect::<Vec<_>>().join(" "))
    }
}

/// Returns the names of nodes, for display.
pub fn names_of(nodes: Nodes) -> String {
    let names: Vec<String> = nodes.iter().map(|node| format!("n{}", node + 1)).collect();
    match names.split_last() {
        Some((last, [])) => last.clone(),
        Some((last, others)) => format!("{} and {last}", others.join(", ")),
        None => "nobody".to_owned(),
    }
}

/// Stands for a vote without a candidate.
const NOBODY: NodeIndex = 7;

/// The last vote of a node. It is durable before others learn of it.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct Vote {
    /// The term.
    pub term: u8,
    candidate: NodeIndex,
    /// True if a quorum is known to have voted the same, so that the candidate leads the term.
    pub is_established: bool,
}

impl Vote {
    /// Creates a vote for a candidate.
    pub fn of(term: u8, candidate: NodeIndex) -> Self {
        Self {
            term,
            candidate,
            is_established: false,
        }
    }

    /// Returns the candidate, if there is one.
    pub fn candidate(self) -> Option<NodeIndex> {
        (self.candidate != NOBODY).then_some(self.candidate)
    }

    /// Returns the same term without a vote in it.
    #[must_use]
    pub fn forgotten(self) -> Self {
        Self {
            candidate: NOBODY,
            is_established: false,
            ..self
        }
    }

    /// Returns the vote with another value of `is_established`.
    #[must_use]
    pub fn established(self, is_established: bool) -> Self {
        Self { is_established, ..self }
    }

    /// Returns true if a node with the vote `other` adopts this one: it has a later term, or more information on the
    /// same one. A vote also replaces itself, so a follower accepts repeated messages from its leader.
    pub fn replaces(self, other: Self) -> bool {
        let wins_within_term = other.candidate == NOBODY
            || (self.candidate == other.candidate && self.is_established >= other.is_established)
            || (self.is_established && !other.is_established);
        self.term > other.term || (self.term == other.term && wins_within_term)
    }
}

impl Default for Vote {
    fn default() -> Self {
        Self::of(0, NOBODY)
    }
}

impl fmt::Debug for Vote {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let leads = if self.is_established { " leads" } else { "" };
        match self.candidate() {
            Some(candidate) => write!(f, "{}:n{}{leads}", self.term, candidate + 1),
            None => write!(f, "{}:nobody", self.term),
        }
    }
}

/// Role of a node, as it sees itself.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub enum Role {
    /// Follows a leader, or waits for one.
    #[default]
    Follower,
    /// Stands for election.
    Candidate,
    /// Leads its term.
    Leader,
}

/// Content of a node's disk while a new snapshot is not durable yet.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct OnDisk {
    /// The log that the snapshot will replace.
    pub log: Log,
    /// The last entry in the previous snapshot.
    pub snapshot: u8,
}

/// A node. A crash loses everything that is not durable.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Node {
    /// Its last vote.
    pub vote: Vote,
    /// Its role, as it sees itself.
    pub role: Role,
    /// Its log. The node itself has dropped the entries in its snapshot; they are kept here to compare them with
    /// others.
    pub log: Log,
    /// Index of the last entry in its snapshot; 0 if it has none.
    pub snapshot: u8,
    /// Content of its disk while its snapshot is not durable.
    pub on_disk: Option<OnDisk>,
    /// Index of the last entry that is durable.
    pub durable: u8,
    /// Index of the last entry that it knows to be committed.
    pub commit: u8,
    /// As a candidate: the voters whose votes it has received.
    pub granted: Nodes,
    /// As a leader: the last entry that each node is known to have durably.
    pub matched: [u8; NODES_MAX],
}

impl Node {
    /// Returns true if it leads.
    pub fn leads(&self) -> bool {
        self.role == Role::Leader
    }

    /// Makes everything durable that was written.
    pub fn sync(&mut self) {
        self.on_disk = None;
        self.durable = self.log.last();
    }

    /// Returns the possible last log indexes after a crash. An index before the end of the snapshot means that the
    /// snapshot is lost.
    pub fn kept(&self) -> impl Iterator<Item = u8> + use<> {
        let if_snapshot_lost = self.on_disk.map(|_| self.durable);
        let first = if self.on_disk.is_some() {
            self.snapshot
        } else {
            self.durable
        };
        if_snapshot_lost.into_iter().chain(first..=self.log.last())
    }

    /// Becomes a follower, and resets the data of candidates and leaders.
    pub fn follow(&mut self) {
        self.role = Role::Follower;
        self.granted = Nodes::default();
        self.matched = [0; NODES_MAX];
    }
}

/// A linearizable read that waits for a quorum to confirm the leader.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Read {
    /// The leader that received the read.
    pub leader: NodeIndex,
    /// The read index.
    pub index: u8,
    /// The highest index that any leader had committed when the read began. A lower read index is stale.
    pub floor: u8,
    /// The nodes that have answered the leader since.
    pub confirmed: Nodes,
}

/// The cluster, and the knowledge of an observer.
#[derive(Clone, Copy, PartialEq, Eq)]
pub struct State {
    /// The nodes; those that the cluster does not have never change.
    pub nodes: [Node; NODES_MAX],
    /// The voters until an entry changes them.
    pub founders: Nodes,
    /// The longest log that any node knew to be committed.
    pub committed: Log,
    /// The current read.
    pub read: Option<Read>,
    /// Invariants that were violated on the way here, one bit each.
    pub violated: u16,
}

/// Size of a state when it is hashed, in bytes.
const BYTES: usize = NODES_MAX * NODE_BYTES + 16;
const NODE_BYTES: usize = 23 + NODES_MAX;

/// Limited because millions of states are in memory at a time.
const _: () = assert!(size_of::<State>() <= 256, "a state has become too large");

impl State {
    /// Creates a cluster that has just been founded.
    pub fn founded(founders: Nodes) -> Self {
        Self {
            nodes: [Node::default(); NODES_MAX],
            founders,
            committed: Log::default(),
            read: None,
            violated: 0,
        }
    }

    /// Returns a node.
    pub fn node(&self, node: NodeIndex) -> &Node {
        &self.nodes[usize::from(node)]
    }

    /// Returns a mutable reference to a node.
    pub(crate) fn node_mut(&mut self, node: NodeIndex) -> &mut Node {
        &mut self.nodes[usize::from(node)]
    }

    /// Returns the voters as a node sees them: by the last entry of its log that changes them, committed or not.
    pub fn voters(&self, node: NodeIndex) -> Nodes {
        self.node(node).log.voters().unwrap_or(self.founders)
    }

    /// Returns all data as bytes.
    fn encode(&self) -> [u8; BYTES] {
        let mut bytes = [0; BYTES];
        let (node_bytes, rest) = bytes.split_at_mut(NODES_MAX * NODE_BYTES);
        for (node, bytes) in self.nodes.iter().zip(node_bytes.as_chunks_mut::<NODE_BYTES>().0) {
            encode_log(&node.log, &mut bytes[..8]);
            bytes[8] = node.vote.term | node.vote.candidate << 3 | u8::from(node.vote.is_established) << 6;
            bytes[9] = node.role as u8;
            bytes[10] = node.durable;
            bytes[11] = node.commit;
            bytes[12] = node.granted.0;
            bytes[13] = node.snapshot;
            if let Some(on_disk) = node.on_disk {
                encode_log(&on_disk.log, &mut bytes[14..22]);
                bytes[22] = on_disk.snapshot + 1;
            }
            bytes[23..].copy_from_slice(&node.matched);
        }

        encode_log(&self.committed, &mut rest[..8]);
        rest[8] = self.founders.0;
        rest[9..11].copy_from_slice(&self.violated.to_le_bytes());
        if let Some(read) = self.read {
            rest[11..15].copy_from_slice(&[read.leader + 1, read.index, read.floor, read.confirmed.0]);
        }
        bytes
    }

    /// Returns a key that is equal for equal states.
    pub(crate) fn deduplication_key(&self) -> Vec<u8> {
        self.encode().into()
    }

    /// Returns the state with other names for the nodes.
    #[must_use]
    pub fn renamed(&self, names: &NodeRenaming) -> Self {
        // Most steps leave the canonical order of the nodes as it is.
        if *names == NodeRenaming::default() {
            return *self;
        }

        let mut renamed = *self;
        for (old, node) in self.nodes.iter().enumerate() {
            let mut node = *node;
            if let Some(candidate) = node.vote.candidate() {
                node.vote.candidate = names.of(candidate);
            }
            node.granted = names.of_all(node.granted);
            node.log.rename_nodes(names);
            if let Some(on_disk) = &mut node.on_disk {
                on_disk.log.rename_nodes(names);
            }
            let matched = node.matched;
            for (old, matched) in matched.into_iter().enumerate() {
                node.matched[usize::from(names.0[old])] = matched;
            }
            renamed.nodes[usize::from(names.0[old])] = node;
        }

        renamed.founders = names.of_all(self.founders);
        renamed.committed.rename_nodes(names);
        if let Some(read) = &mut renamed.read {
            read.leader = names.of(read.leader);
            read.confirmed = names.of_all(read.confirmed);
        }
        renamed
    }

    /// Returns names under which most states that differ only in the names of nodes are equal: nodes are sorted by
    /// their data. If two nodes have the same data, but others distinguish them, equivalent states may remain
    /// different.
    pub fn canonical_names(&self, count: u8) -> NodeRenaming {
        let mut order: [(u128, NodeIndex); NODES_MAX] = [(0, 0); NODES_MAX];
        for (index, (node, slot)) in (0..count).zip(self.nodes.iter().zip(&mut order)) {
            *slot = (self.symmetry_sort_key(index, node), index);
        }
        let order = &mut order[..usize::from(count)];
        order.sort_unstable();

        let mut names = NodeRenaming::default();
        for (new, (_, old)) in (0..).zip(order.iter()) {
            names.0[usize::from(*old)] = new;
        }
        names
    }

    /// Returns the data of a node, independent of all names.
    fn symmetry_sort_key(&self, index: NodeIndex, node: &Node) -> u128 {
        let mut bytes = [0; 16];
        bytes[15] = 2 - node.role as u8;
        bytes[14] = 7 - node.vote.term;
        bytes[13] = node.log.length;
        for (byte, entry) in bytes[6..13].iter_mut().zip(node.log.entries) {
            *byte = entry.term() | u8::from(entry.voters().is_some_and(|voters| voters.has(index))) << 3;
        }
        bytes[5] = node.durable | node.snapshot << 3;
        bytes[4] = node.commit | node.on_disk.map_or(0, |on_disk| on_disk.log.length + 1) << 3;

        let is_own = node.vote.candidate() == Some(index);
        let is_reader = self.read.is_some_and(|read| read.leader == index);
        let has_confirmed = self.read.is_some_and(|read| read.confirmed.has(index));
        bytes[3] = u8::from(is_own)
            | u8::from(node.vote.is_established) << 1
            | u8::from(is_reader) << 2
            | u8::from(has_confirmed) << 3
            | u8::from(self.founders.has(index)) << 4
            | u8::from(node.vote.candidate().is_none()) << 5;

        // References from other nodes are summed, because a sum does not depend on their order.
        for other in &self.nodes {
            bytes[2] += u8::from(other.granted.has(index));
            bytes[1] += other.matched[usize::from(index)];
            bytes[0] += u8::from(other.vote.candidate() == Some(index));
        }
        u128::from_le_bytes(bytes)
    }
}

impl Hash for State {
    fn hash<H: Hasher>(&self, state: &mut H) {
        state.write(&self.encode());
    }
}

impl fmt::Debug for State {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        for (index, node) in self.nodes.iter().enumerate() {
            if *node == Node::default() {
                continue;
            }
            write!(
                f,
                "n{} {:?} vote {:?} log {:?}",
                index + 1,
                node.role,
                node.vote,
                node.log
            )?;
            if node.durable < node.log.last() {
                write!(f, " durable {}", node.durable)?;
            }
            if node.snapshot > 0 {
                write!(f, " snapshot {}", node.snapshot)?;
            }
            if let Some(OnDisk { log, snapshot }) = node.on_disk {
                write!(f, " on disk {log:?} snapshot {snapshot}")?;
            }
            write!(f, " commit {}", node.commit)?;
            if node.granted.count() > 0 {
                write!(f, " votes {}", names_of(node.granted))?;
            }
            if node.leads() {
                write!(f, " matched {:?}", node.matched)?;
            }
            writeln!(f)?;
        }
        write!(f, "committed {:?}", self.committed)?;
        match self.read {
            Some(read) => write!(f, " {read:?}"),
            None => Ok(()),
        }
    }
}

fn encode_log(log: &Log, bytes: &mut [u8]) {
    for (byte, entry) in bytes.iter_mut().zip(log.entries) {
        *byte = entry.0;
    }
    bytes[7] = log.length;
}

/// A permutation of the nodes: the new index of each node, at its old index.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeRenaming(pub [NodeIndex; NODES_MAX]);

impl NodeRenaming {
    /// Returns the new name of a node.
    pub(crate) fn of(&self, node: NodeIndex) -> NodeIndex {
        self.0[usize::from(node)]
    }

    /// Returns the new names of several nodes.
    pub(crate) fn of_all(&self, nodes: Nodes) -> Nodes {
        let bits = self.0.iter().enumerate().map(|(old, new)| (nodes.0 >> old & 1) << new);
        Nodes(bits.fold(0, |all, bit| all | bit))
    }

    /// Returns the inverse permutation.
    #[must_use]
    pub(crate) fn undone(&self) -> Self {
        let mut undone = Self::default();
        for (old, new) in (0..).zip(self.0) {
            undone.0[usize::from(new)] = old;
        }
        undone
    }

    /// Returns the permutation that applies this one, and then `next`.
    #[must_use]
    pub(crate) fn then(&self, next: &Self) -> Self {
        Self(self.0.map(|name| next.of(name)))
    }
}

impl Default for NodeRenaming {
    fn default() -> Self {
        Self([0, 1, 2, 3, 4])
    }
}
