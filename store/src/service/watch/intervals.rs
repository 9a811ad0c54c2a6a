//! An index of key ranges that finds those containing a key.
//!
//! It is an interval tree (Cormen et al., "Introduction to Algorithms", §14.3): a search tree ordered by the start of
//! the ranges, in which each node also knows the greatest end below it. The tree is balanced as a treap whose
//! priorities are hashes of a counter, so its shape is deterministic.

use std::cmp::Ordering;

use bytes::Bytes;
use xxhash_rust::xxh3::xxh3_64;

use crate::kv::KeyRange;

/// The end of a range, which is not part of it.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
enum RangeEnd {
    Before(Bytes),
    Unbounded,
}

impl RangeEnd {
    fn is_after(&self, key: &[u8]) -> bool {
        match self {
            Self::Before(end) => key < &end[..],
            Self::Unbounded => true,
        }
    }
}

type Tree<T> = Option<Box<Node<T>>>;

struct Node<T> {
    start: Bytes,
    id: T,
    end: RangeEnd,
    /// The greatest end in this subtree.
    end_max: RangeEnd,
    priority: u64,
    left: Tree<T>,
    right: Tree<T>,
}

/// Key ranges, each with a unique id.
pub(super) struct IntervalTree<T> {
    root: Tree<T>,
    inserted: u64,
}

impl<T> Default for IntervalTree<T> {
    fn default() -> Self {
        Self {
            root: None,
            inserted: 0,
        }
    }
}

impl<T: Copy + Ord> IntervalTree<T> {
    /// Adds the range that `key` and `range_end` select in a request.
    pub(crate) fn insert(&mut self, key: &Bytes, range_end: &Bytes, id: T) {
        let end = match KeyRange::new(key, range_end) {
            KeyRange::One(key) => RangeEnd::Before([key, &[0]].concat().into()),
            KeyRange::From(_) => RangeEnd::Unbounded,
            KeyRange::Between(..) => RangeEnd::Before(range_end.clone()),
        };
        self.inserted += 1;
        let node = Node {
            start: key.clone(),
            id,
            end_max: end.clone(),
            end,
            priority: xxh3_64(&self.inserted.to_le_bytes()),
            left: None,
            right: None,
        };
        let (before, after) = split(self.root.take(), (key, id));
        self.root = merge(merge(before, Some(Box::new(node))), after);
    }

    /// Removes the range with this first key and id, if there is one.
    pub(crate) fn remove(&mut self, key: &Bytes, id: T) {
        remove(&mut self.root, (key, id));
    }

    /// Calls `found` for each range that contains `key`. Returns the number of ranges that it examined.
    pub(crate) fn for_each_containing(&self, key: &[u8], mut found: impl FnMut(T)) -> usize {
        for_each_containing(&self.root, key, &mut found)
    }
}

impl<T: Copy + Ord> Node<T> {
    fn sort_key(&self) -> (&Bytes, T) {
        (&self.start, self.id)
    }

    /// Recomputes `end_max` after a child has changed.
    fn update_end_max(&mut self) {
        let children = self.left.iter().chain(&self.right);
        self.end_max = children.map(|child| &child.end_max).fold(&self.end, Ord::max).clone();
    }
}

/// Splits a tree into the nodes before `place` and the others.
fn split<T: Copy + Ord>(tree: Tree<T>, place: (&Bytes, T)) -> (Tree<T>, Tree<T>) {
    let Some(mut node) = tree else { return (None, None) };
    if node.sort_key() < place {
        let (before, after) = split(node.right.take(), place);
        node.right = before;
        node.update_end_max();
        (Some(node), after)
    } else {
        let (before, after) = split(node.left.take(), place);
        node.left = after;
        node.update_end_max();
        (before, Some(node))
    }
}

/// Joins two trees. All nodes of the first must come before those of the second.
fn merge<T: Copy + Ord>(first: Tree<T>, second: Tree<T>) -> Tree<T> {
    let mut root = match (first, second) {
        (None, tree) | (tree, None) => return tree,
        (Some(mut first), Some(second)) if first.priority >= second.priority => {
            first.right = merge(first.right.take(), Some(second));
            first
        }
        (first, Some(mut second)) => {
            second.left = merge(first, second.left.take());
            second
        }
    };
    root.update_end_max();
    Some(root)
}

fn remove<T: Copy + Ord>(tree: &mut Tree<T>, place: (&Bytes, T)) {
    let Some(node) = tree else { return };
    match place.cmp(&node.sort_key()) {
        Ordering::Less => remove(&mut node.left, place),
        Ordering::Greater => remove(&mut node.right, place),
        Ordering::Equal => {
            *tree = merge(node.left.take(), node.right.take());
            return;
        }
    }
    node.update_end_max();
}

fn for_each_containing<T: Copy>(tree: &Tree<T>, key: &[u8], found: &mut impl FnMut(T)) -> usize {
    let Some(node) = tree.as_ref().filter(|node| node.end_max.is_after(key)) else {
        return 0;
    };
    let examined = 1 + for_each_containing(&node.left, key, found);
    if key < &node.start[..] {
        return examined;
    }
    if node.end.is_after(key) {
        found(node.id);
    }
    examined + for_each_containing(&node.right, key, found)
}

#[cfg(test)]
mod tests {
    use std::collections::BTreeMap;

    use rand_chacha::ChaCha8Rng;
    use rand_chacha::rand_core::{Rng as _, SeedableRng as _};

    use super::*;

    fn found(index: &IntervalTree<u32>, key: &[u8]) -> (Vec<u32>, usize) {
        let mut ids = Vec::new();
        let examined = index.for_each_containing(key, |id| ids.push(id));
        ids.sort_unstable();
        (ids, examined)
    }

    #[test]
    fn finds_the_same_ranges_as_a_linear_search() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let key =
            |rng: &mut ChaCha8Rng| -> Bytes { (0..rng.next_u32() % 4).map(|_| rng.next_u32() as u8 % 3).collect() };
        let mut index = IntervalTree::default();
        let mut ranges = BTreeMap::new();
        for _ in 0..3_000 {
            let id = rng.next_u32() % 100;
            match ranges.remove(&id) {
                Some((start, _)) => index.remove(&start, id),
                None => {
                    let start = key(&mut rng);
                    let end = key(&mut rng);
                    index.insert(&start, &end, id);
                    ranges.insert(id, (start, end));
                }
            }
            let key = key(&mut rng);
            let containing = ranges
                .iter()
                .filter(|(_, (start, end))| KeyRange::new(start, end).contains(&key));
            assert_eq!(found(&index, &key).0, containing.map(|(id, _)| *id).collect::<Vec<_>>());
        }
    }

    #[test]
    fn lookup_examines_few_ranges_in_large_index() {
        let mut index = IntervalTree::default();
        for id in 0..5_000 {
            index.insert(&format!("/{id:04}/").into(), &format!("/{id:04}0").into(), id);
        }
        for id in 0..5_000 {
            let (ids, examined) = found(&index, format!("/{id:04}x").as_bytes());
            assert!(ids.is_empty() && examined <= 40, "{ids:?} after {examined} ranges");
            let (ids, examined) = found(&index, format!("/{id:04}/x").as_bytes());
            assert!(ids == [id] && examined <= 40, "{ids:?} after {examined} ranges");
        }
    }
}
