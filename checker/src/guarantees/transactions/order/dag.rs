//! A graph without cycles, with a topological order that is repaired as edges are added.
//!
//! An edge that agrees with the order costs nothing. For any other, only the states between its ends can be on a cycle
//! or need to move (Marchetti-Spaccamela, Nanni and Rohnert 1996). Removing an edge never breaks the order.

use std::cmp::Reverse;
use std::collections::{BinaryHeap, VecDeque};
use std::iter;

use super::super::groups::GroupedItems;

/// The label of an edge that is never removed.
pub(super) const FIXED: u32 = u32::MAX;

const NONE: u32 = u32::MAX;

/// Indexes of the two directions in which edges are followed.
const FORWARD: usize = 0;
const BACKWARD: usize = 1;

/// The states of a cycle in order, each with the label of the edge that leads to it.
pub(super) type LabeledCycle = Vec<(u32, u32)>;

/// An edge that can be removed again.
struct AddedEdge {
    /// By direction: the state that it leads to.
    ends: [u32; 2],
    /// By direction: the edge that was added before it at the same state.
    next: [u32; 2],
    label: u32,
}

/// A directed acyclic graph in topological order.
pub(super) struct OrderedDag {
    /// By direction and state: the neighbors over fixed edges.
    fixed: [GroupedItems<u32>; 2],
    added: Vec<AddedEdge>,
    /// By direction and state: the last edge that was added there.
    newest: [Vec<u32>; 2],
    order: Vec<u32>,
    positions: Vec<u32>,
    /// The first position that has changed since [`Self::take_unchanged_prefix_len`].
    first_change: u32,
    /// By direction and state: the number of the last search that reached it.
    reached: [Vec<u32>; 2],
    searches: u32,
    /// The state from which the last forward search reached each state, and the label of that edge.
    parents: Vec<(u32, u32)>,
    /// The number of edges followed and states moved.
    pub steps: u64,
}

impl OrderedDag {
    /// Orders `count` states. Where the edges leave a choice, the state with the lower `priority` comes first.
    pub(super) fn new(count: usize, edges: &[(u32, u32)], priority: impl Fn(u32) -> u64) -> Result<Self, LabeledCycle> {
        let forward = GroupedItems::new(count, || edges.iter().copied());
        let backward = GroupedItems::new(count, || edges.iter().map(|&(from, to)| (to, from)));
        let states = 0..count as u32;
        let mut waits: Vec<u32> = states.clone().map(|state| backward.get(state).len() as u32).collect();
        let entry = |state: u32| Reverse((priority(state), state));
        let mut ready: BinaryHeap<_> = states.filter(|state| waits[*state as usize] == 0).map(entry).collect();
        let mut order = Vec::with_capacity(count);
        let mut positions = vec![NONE; count];
        while let Some(Reverse((_, state))) = ready.pop() {
            positions[state as usize] = order.len() as u32;
            order.push(state);
            for &to in forward.get(state) {
                waits[to as usize] -= 1;
                if waits[to as usize] == 0 {
                    ready.push(entry(to));
                }
            }
        }
        if order.len() < count {
            return Err(cycle_among_unsorted(&backward, &waits));
        }
        Ok(Self {
            fixed: [forward, backward],
            added: Vec::new(),
            newest: [vec![NONE; count], vec![NONE; count]],
            order,
            positions,
            first_change: NONE,
            reached: [vec![0; count], vec![0; count]],
            searches: 0,
            parents: vec![(NONE, FIXED); count],
            steps: 0,
        })
    }

    /// Returns all states in order.
    pub(super) fn order(&self) -> &[u32] {
        &self.order
    }

    /// Returns the position of a state in the order.
    pub(super) fn position(&self, state: u32) -> u32 {
        self.positions[state as usize]
    }

    /// Returns the length of the prefix of the order that is unchanged since the last call.
    pub(super) fn take_unchanged_prefix_len(&mut self) -> usize {
        std::mem::replace(&mut self.first_change, NONE) as usize
    }

    /// Returns the number of added edges.
    pub(super) fn added_edge_count(&self) -> usize {
        self.added.len()
    }

    /// Removes all added edges but the first `count`.
    pub(super) fn truncate(&mut self, count: usize) {
        for edge in self.added.drain(count..).rev() {
            self.newest[FORWARD][edge.ends[BACKWARD] as usize] = edge.next[FORWARD];
            self.newest[BACKWARD][edge.ends[FORWARD] as usize] = edge.next[BACKWARD];
        }
    }

    /// Adds an edge from each of `sources` to `target`. If one of them would close a cycle, adds none and returns a
    /// cycle with as few added edges as possible.
    pub(super) fn try_add_edges(&mut self, sources: &[u32], target: u32, label: u32) -> Result<(), LabeledCycle> {
        let low = self.position(target);
        let high = sources.iter().map(|source| self.position(*source)).max();
        if let Some(high) = high.filter(|high| *high > low) {
            self.searches += 1;
            let descendants = self.mark_reachable(FORWARD, &[target], (low, high), sources, usize::MAX);
            if let Some(&source) = sources.iter().find(|source| self.is_reached(FORWARD, **source)) {
                let parent = |state: &u32| (*state != target).then(|| self.parents[*state as usize].0);
                let labeled = |state: u32| (state, self.parents[state as usize].1);
                let mut cycle: LabeledCycle = iter::successors(Some(source), parent).map(labeled).collect();
                cycle.reverse();
                cycle[0].1 = label;
                return Err(cycle);
            }
            // Either the descendants of the target move behind the sources, or the ancestors of the sources move in
            // front of the target. The smaller set disturbs less of an order that was mostly right.
            let ancestors = self.mark_reachable(BACKWARD, sources, (low, high), &[], descendants);
            self.move_reached_states(if ancestors < descendants { BACKWARD } else { FORWARD }, low, high);
        }
        for &source in sources {
            let index = self.added.len() as u32;
            let next = [(FORWARD, source), (BACKWARD, target)]
                .map(|(direction, state)| std::mem::replace(&mut self.newest[direction][state as usize], index));
            let ends = [target, source];
            self.added.push(AddedEdge { ends, next, label });
        }
        self.steps += sources.len() as u64;
        Ok(())
    }

    fn is_reached(&self, direction: usize, state: u32) -> bool {
        self.reached[direction][state as usize] == self.searches
    }

    /// Marks the states between two positions that `starts` lead to, and returns their number. Stops early after
    /// `count_max` states, or soon after one of `goals` is reached.
    ///
    /// An added edge is followed only when the fixed ones lead no further, so each path has as few as possible.
    fn mark_reachable(
        &mut self,
        direction: usize,
        starts: &[u32],
        (low, high): (u32, u32),
        goals: &[u32],
        count_max: usize,
    ) -> usize {
        let mut over_fixed: VecDeque<_> = starts.iter().map(|start| (*start, NONE, FIXED)).collect();
        let mut over_added = VecDeque::new();
        let reached = &mut self.reached[direction];
        let searches = self.searches;
        let is_between = |state: u32| (low..=high).contains(&self.positions[state as usize]);
        let mut count = 0;
        while count < count_max
            && let Some((state, parent, label)) = over_fixed.pop_front().or_else(|| over_added.pop_front())
        {
            if reached[state as usize] == searches || !is_between(state) {
                continue;
            }
            reached[state as usize] = searches;
            self.parents[state as usize] = (parent, label);
            count += 1;
            // Looking at every goal for every state would be quadratic if a version has many readers.
            if count % goals.len().max(1) == 0 && goals.iter().any(|goal| reached[*goal as usize] == searches) {
                break;
            }
            let is_new = |state: u32| is_between(state) && reached[state as usize] != searches;
            let neighbors = self.fixed[direction].get(state);
            over_fixed.extend(neighbors.iter().filter(|to| is_new(**to)).map(|to| (*to, state, FIXED)));
            self.steps += 1 + neighbors.len() as u64;
            let mut next = self.newest[direction][state as usize];
            while let Some(edge) = self.added.get(next as usize) {
                if is_new(edge.ends[direction]) {
                    over_added.push_back((edge.ends[direction], state, edge.label));
                }
                next = edge.next[direction];
                self.steps += 1;
            }
        }
        count
    }

    /// Moves the states that the last search reached to one end of a range of positions.
    fn move_reached_states(&mut self, direction: usize, low: u32, high: u32) {
        let range = low as usize..=high as usize;
        let comes_first = |state: &u32| self.is_reached(direction, *state) == (direction == BACKWARD);
        let (first, last): (Vec<u32>, Vec<u32>) = self.order[range].iter().copied().partition(comes_first);
        for (position, state) in (low..).zip(first.into_iter().chain(last)) {
            self.order[position as usize] = state;
            self.positions[state as usize] = position;
        }
        self.first_change = self.first_change.min(low);
        self.steps += u64::from(high - low);
    }
}

/// Returns a cycle among the states that a topological sort left over. Each of them waits for another one, so walking
/// backward must repeat a state.
fn cycle_among_unsorted(backward: &GroupedItems<u32>, waits: &[u32]) -> LabeledCycle {
    let is_waiting = |state: &u32| waits[*state as usize] > 0;
    let mut path = Vec::new();
    let mut indexes = vec![NONE; waits.len()];
    let mut next = (0..waits.len() as u32).find(is_waiting);
    while let Some(state) = next.filter(|state| indexes[*state as usize] == NONE) {
        indexes[state as usize] = path.len() as u32;
        path.push((state, FIXED));
        next = backward.get(state).iter().copied().find(is_waiting);
    }
    let repeated = next.expect("a waiting state has a waiting predecessor");
    path.drain(indexes[repeated as usize] as usize..).rev().collect()
}
