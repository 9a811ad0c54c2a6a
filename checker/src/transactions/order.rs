//! Searches for an order of transactions over registers that explains every read.
//!
//! The dependencies restrict the order. Where they leave it open, the search tries one choice after the other, depth
//! first. No value occurs twice, so a version is not overwritten while there are reads of it to come. In a correct
//! history this hardly ever needs backtracking, even if it is long.
//!
//! Under snapshot isolation a transaction reads its snapshot when it begins, and commits later.

use std::collections::{BTreeSet, HashSet};

use super::graph::{Graph, View, successors, waits};
use super::versions::{Accesses, INITIAL};

/// The result of a search.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum OrderResult {
    /// An order that explains everything: the transactions, or in a split view the begin (`2 * node`) and the commit of
    /// each.
    Order(Vec<u32>),
    /// There is no such order.
    None,
    /// The search ran out of steps.
    Open,
}

/// Maximum number of steps: per state of the graph, and in addition to that.
const STEPS: [usize; 2] = [64, 1 << 18];

/// Searches for an order that the graph allows. Transactions with a lower `priority` are tried first.
pub(super) fn search(accesses: &Accesses, graph: &Graph, view: View, priority: &[u64]) -> OrderResult {
    let mut search = Search::new(accesses, graph, view, priority);
    let mut steps = STEPS[0] * search.waits.len() + STEPS[1];
    let first = search.trail.len();
    let mut frames = vec![Frame {
        begin: first,
        tried: None,
    }];
    while search.order.len() < search.count {
        let Some(frame) = frames.last_mut() else {
            return OrderResult::None;
        };
        let next = match frame.tried {
            Some(tried) => search
                .ready
                .range((std::ops::Bound::Excluded(tried), std::ops::Bound::Unbounded)),
            None => search.ready.range(..),
        };
        let mut next = next.inspect(|_| steps = steps.saturating_sub(1));
        let found = next.find(|(.., state)| search.fits(*state)).copied();
        if steps == 0 {
            return OrderResult::Open;
        }
        match found {
            Some(candidate) => {
                frame.tried = Some(candidate);
                let begin = search.trail.len();
                search.put(candidate.2);
                if search.failed.contains(&search.fingerprint) {
                    search.undo(begin);
                } else {
                    frames.push(Frame { begin, tried: None });
                }
            }
            None => {
                let begin = frame.begin;
                frames.pop();
                search.failed.insert(search.fingerprint);
                let last = search.undo(begin);
                // If a transaction that changes nothing leads to a dead end, so does every other choice.
                if let (Some(last), Some(frame)) = (last, frames.last_mut())
                    && search.changes_nothing(last)
                {
                    frame.tried = Some((true, u64::MAX, u32::MAX));
                }
            }
        }
    }
    OrderResult::Order(search.order)
}

struct Frame {
    /// The length of the trail when the frame was made.
    begin: usize,
    /// The last choice.
    tried: Option<(bool, u64, u32)>,
}

/// A change to undo when backtracking.
#[derive(Clone, Copy)]
enum Step {
    /// This state was passed.
    State(u32),
    /// The key held this version before.
    Version(u32, u32),
    /// The key was being written by this transaction before.
    Open(u32, u32),
}

struct Search<'a> {
    accesses: &'a Accesses,
    graph: &'a Graph,
    view: View,
    priority: &'a [u64],
    waits: Vec<u32>,
    /// States of transactions that wait for nothing, in the order in which they are tried: by whether it writes, by
    /// priority, and by state.
    ready: BTreeSet<(bool, u64, u32)>,
    /// By key: the current version, and the transaction that has begun and will write the key.
    held: Vec<u32>,
    open: Vec<u32>,
    /// The number of reads of each version that are still to come, followed by those of the initial version of each
    /// key.
    unread: Vec<u32>,
    order: Vec<u32>,
    /// The number of transaction states.
    count: usize,
    trail: Vec<Step>,
    /// A hash of the states passed and of the current versions.
    fingerprint: u128,
    failed: HashSet<u128>,
}

/// Stands for no transaction.
const NOBODY: u32 = u32::MAX;

impl<'a> Search<'a> {
    fn new(accesses: &'a Accesses, graph: &'a Graph, view: View, priority: &'a [u64]) -> Self {
        let nodes = 0..accesses.len() as u32;
        let used = nodes.clone().flat_map(|node| {
            let read = accesses.reads(node).iter().map(|(key, _)| *key);
            read.chain(accesses.writes(node).iter().copied())
        });
        let keys = used.max().map_or(0, |last| last as usize + 1);
        let halves = if view.is_split { 2 } else { 1 };
        let mut search = Self {
            accesses,
            graph,
            view,
            priority,
            waits: waits(graph, view),
            ready: BTreeSet::new(),
            held: (0..keys).map(|key| (accesses.versions() + key) as u32).collect(),
            open: vec![NOBODY; keys],
            unread: vec![0; accesses.versions() + keys],
            order: Vec::with_capacity(accesses.len() * halves),
            count: accesses.len() * halves,
            trail: Vec::new(),
            fingerprint: 0,
            failed: HashSet::new(),
        };
        for node in nodes {
            for at in 0..accesses.reads(node).len() {
                let version = search.version(accesses.reads(node)[at]);
                search.unread[version as usize] += 1;
            }
        }
        let free: Vec<u32> = (0..search.waits.len() as u32)
            .filter(|state| search.waits[*state as usize] == 0)
            .collect();
        for state in free {
            search.free(state);
        }
        search
    }

    fn version(&self, (key, writer): (u32, u32)) -> u32 {
        let initial = self.accesses.versions() as u32 + key;
        match writer {
            INITIAL => initial,
            writer => self.accesses.version(key, writer).unwrap_or(initial),
        }
    }

    fn node(&self, state: u32) -> u32 {
        if self.view.is_split { state / 2 } else { state }
    }

    fn begins(&self, state: u32) -> bool {
        !self.view.is_split || state.is_multiple_of(2)
    }

    fn commits(&self, state: u32) -> bool {
        !self.view.is_split || state % 2 == 1
    }

    fn entry(&self, state: u32) -> (bool, u64, u32) {
        let node = self.node(state);
        // Transactions that have begun should commit soon, since they keep others from writing.
        let is_later = self.begins(state) && !self.accesses.writes(node).is_empty();
        (is_later, self.priority[node as usize], state)
    }

    /// Makes a state that waits for nothing available. A helper is passed at once.
    fn free(&mut self, state: u32) {
        if self.graph.is_helper(self.node(state)) {
            self.go_through(state);
        } else {
            self.ready.insert(self.entry(state));
        }
    }

    fn go_through(&mut self, state: u32) {
        let mut through = vec![state];
        while let Some(state) = through.pop() {
            self.trail.push(Step::State(state));
            for to in successors(self.graph, self.view, state) {
                self.waits[to as usize] -= 1;
                if self.waits[to as usize] > 0 {
                    continue;
                }
                if self.graph.is_helper(self.node(to)) {
                    through.push(to);
                } else {
                    self.ready.insert(self.entry(to));
                }
            }
        }
    }

    /// Returns whether the transaction leaves every key unchanged, and so restricts no other.
    fn changes_nothing(&self, state: u32) -> bool {
        self.accesses.writes(self.node(state)).is_empty()
    }

    fn fits(&self, state: u32) -> bool {
        let node = self.node(state);
        let (reads, writes) = (self.accesses.reads(node), self.accesses.writes(node));
        if self.begins(state) {
            let is_held = |read: &(u32, u32)| self.held[read.0 as usize] == self.version(*read);
            let is_open = |key: &u32| self.open[*key as usize] != NOBODY;
            if !reads.iter().all(is_held) || writes.iter().any(is_open) {
                return false;
            }
        }
        // Its own read was removed from the count when it began.
        let own = |key: u32| u32::from(!self.view.is_split && reads.iter().any(|(read, _)| *read == key));
        let is_read = |key: &u32| self.unread[self.held[*key as usize] as usize] == own(*key);
        !self.commits(state) || writes.iter().all(is_read)
    }

    fn put(&mut self, state: u32) {
        let node = self.node(state);
        self.ready.remove(&self.entry(state));
        self.order.push(state);
        self.fingerprint ^= mixed(0, state);
        if self.begins(state) {
            for &read in self.accesses.reads(node) {
                let version = self.version(read);
                self.unread[version as usize] -= 1;
            }
        }
        for &key in self.accesses.writes(node) {
            if self.commits(state) {
                let version = self.version((key, node));
                let before = std::mem::replace(&mut self.held[key as usize], version);
                self.fingerprint ^= mixed(1, before) ^ mixed(1, version);
                self.trail.push(Step::Version(key, before));
            }
            if self.view.is_split {
                let open = if self.begins(state) { node } else { NOBODY };
                let before = std::mem::replace(&mut self.open[key as usize], open);
                self.trail.push(Step::Open(key, before));
            }
        }
        self.go_through(state);
    }

    /// Undoes all steps after the trail had this length. Returns the transaction state that was undone.
    fn undo(&mut self, begin: usize) -> Option<u32> {
        let mut last = None;
        while self.trail.len() > begin
            && let Some(step) = self.trail.pop()
        {
            match step {
                Step::Version(key, before) => {
                    let version = std::mem::replace(&mut self.held[key as usize], before);
                    self.fingerprint ^= mixed(1, before) ^ mixed(1, version);
                }
                Step::Open(key, before) => self.open[key as usize] = before,
                Step::State(state) => {
                    for to in successors(self.graph, self.view, state) {
                        if self.waits[to as usize] == 0 && !self.graph.is_helper(self.node(to)) {
                            self.ready.remove(&self.entry(to));
                        }
                        self.waits[to as usize] += 1;
                    }
                    if self.graph.is_helper(self.node(state)) {
                        continue;
                    }
                    self.order.pop();
                    self.fingerprint ^= mixed(0, state);
                    if self.begins(state) {
                        for &read in self.accesses.reads(self.node(state)) {
                            let version = self.version(read);
                            self.unread[version as usize] += 1;
                        }
                    }
                    last = Some(state);
                }
            }
        }
        if let Some(state) = last {
            self.ready.insert(self.entry(state));
        }
        last
    }
}

/// Returns a 128-bit hash for a passed state, or for a version that a key holds.
fn mixed(what: u8, number: u32) -> u128 {
    let [a, b, c, d] = number.to_le_bytes();
    xxhash_rust::xxh3::xxh3_128(&[what, a, b, c, d])
}
