//! Decides registers whose values are all different, in the time of sorting them.
//!
//! Gibbons and Korach, "Testing shared memories" (1997): if each value is made once, the operations on a value form a
//! cluster, and every legal order keeps a cluster together. A compare-and-set that took effect ties the cluster of the
//! value it found to the cluster of the value it made, so clusters become *blocks* with a forced order inside. A block
//! has a zone between the first end `f` and the last call `s` of its operations:
//!
//! - `f < s`, a forward zone: the object was in that block during all of it;
//! - otherwise a backward zone: all its operations overlap, and the block may take place at any moment of it.
//!
//! A legal order exists exactly if no block contradicts real time within itself, no two forward zones overlap, and no
//! backward zone lies within a forward one. Then forward blocks are placed at their `f`, backward ones at a moment of
//! theirs outside all forward zones.
//!
//! ```text
//! |- write 1 -|                                  |- read 1 -|
//!                |- write 2 -|    |- read 2 -|
//!             [=========== zone of 1 ============]
//!                            [====] zone of 2
//! ```
//!
//! These forward zones overlap: the register would have to hold 1 and 2 at once, so the history is not linearizable.
//!
//! An indeterminate operation whose value nothing depends on is left out, since any order is as good without it; one
//! whose value was observed took effect, and has a call but no end.
//!
//! The precondition is verified from the operations, never assumed: every effect is known by its [`Class`], and no
//! value is made twice, the initial one included. The verdict *not linearizable* rests on the classes alone. An order
//! is replayed before it is returned, so a specification that refuses more than its classes say goes to another engine.

use tribunal_history::Value;

use super::{Answer, Entry, FastHashMap, Linearization, initial};
use crate::spec::{Class, Spec};

/// Decides these entries, which are in order of invocation; returns `None` if the precondition does not hold.
pub fn decide<S: Spec>(entries: &[&Entry<S>]) -> Option<Answer<Linearization>> {
    let clusters = ValueClusters::new(entries)?;
    match clusters.build_blocks().and_then(|blocks| order_blocks(&blocks)) {
        None => Some(Answer::NotLinearizable),
        Some(order) => Linearization::new(entries, order).ok().map(Answer::Linearizable),
    }
}

/// The number of the initial value.
const INITIAL: u32 = 0;

/// Stands for "none" where a number is expected.
const NONE: u32 = u32::MAX;

/// The operations on one value.
#[derive(Clone, Copy, Debug)]
struct ValueCluster {
    /// The index of the operation that makes the value.
    writer: u32,
    /// The number of the value that its writer compared with.
    from: u32,
    /// The number of a value that an operation which took effect made from this one.
    next: u32,
    /// True if there are several such values.
    is_forked: bool,
    /// True if its writer took effect.
    took_effect: bool,
    /// The end of its reads in the list of all reads by value; they begin where those of the value before end.
    reads_end: u32,
}

impl ValueCluster {
    const EMPTY: Self = Self {
        writer: NONE,
        from: NONE,
        next: NONE,
        is_forked: false,
        took_effect: false,
        reads_end: 0,
    };
}

/// Assigns a number to each value.
struct ValueNumbering {
    clusters: Vec<ValueCluster>,
    /// The numbers of small integers, kept separately since most histories count their values.
    small: Vec<u32>,
    others: FastHashMap<Value, u32>,
}

impl ValueNumbering {
    fn new(initial: Value, operations: usize) -> Self {
        let mut numbers = Self {
            clusters: Vec::with_capacity(operations / 2),
            small: vec![NONE; 2 * operations],
            others: FastHashMap::default(),
        };
        numbers.number_of(initial);
        numbers
    }

    fn number_of(&mut self, value: Value) -> u32 {
        let next = self.clusters.len() as u32;
        let small = match value {
            Value::Int(number) => usize::try_from(number).ok().filter(|index| *index < self.small.len()),
            _ => None,
        };
        let number = match small {
            Some(index) if self.small[index] == NONE => {
                self.small[index] = next;
                next
            }
            Some(index) => self.small[index],
            None => *self.others.entry(value).or_insert(next),
        };

        if number == next {
            self.clusters.push(ValueCluster::EMPTY);
        }
        number
    }
}

/// All clusters, by the number of their value.
struct ValueClusters<'a, S: Spec> {
    entries: &'a [&'a Entry<S>],
    clusters: Vec<ValueCluster>,
    /// Indexes of all reads, by value and then by call.
    reads: Vec<u32>,
}

impl<'a, S: Spec> ValueClusters<'a, S> {
    /// Returns `None` if the precondition does not hold.
    fn new(entries: &'a [&'a Entry<S>]) -> Option<Self> {
        let mut numbers = ValueNumbering::new(initial::<S>(entries).value(), entries.len());
        // The number of the value that each operation reads.
        let mut reads_of: Vec<u32> = vec![NONE; entries.len()];
        for (index, entry) in entries.iter().enumerate() {
            if entry.is_required() && entry.ret.is_none() {
                return None;
            }

            let (from, to) = match entry.class() {
                Class::Opaque | Class::Grow(_) | Class::Differs(_) => return None,
                // An indeterminate read says nothing.
                Class::Read(_) if !entry.is_required() => continue,
                // It says nothing either, but must be linearized.
                Class::Read(None) => return None,
                Class::Read(Some(value)) => {
                    let value = numbers.number_of(value);
                    reads_of[index] = value;
                    numbers.clusters[value as usize].reads_end += 1;
                    continue;
                }
                Class::Write(to) => (NONE, to),
                Class::Update { from, to } => (numbers.number_of(from), to),
            };

            let to = numbers.number_of(to);
            let cluster = &mut numbers.clusters[to as usize];
            // With two writers of a value, a read no longer names its writer, and clusters are not defined.
            if to == INITIAL || cluster.writer != NONE {
                return None;
            }
            cluster.writer = index as u32;
            cluster.from = from;
        }

        let mut clusters = Self {
            entries,
            clusters: numbers.clusters,
            reads: Vec::new(),
        };
        clusters.sort_reads(&reads_of);
        clusters.mark_effective_writes();
        Some(clusters)
    }

    /// Groups the reads by value. Before that, `reads_end` is their count.
    fn sort_reads(&mut self, reads_of: &[u32]) {
        let mut begin = 0;
        for cluster in &mut self.clusters {
            // The beginning of the reads, which moves to their end as they are added.
            begin += std::mem::replace(&mut cluster.reads_end, begin);
        }

        self.reads = vec![NONE; begin as usize];
        for (index, value) in reads_of.iter().enumerate().filter(|(_, value)| **value != NONE) {
            let end = &mut self.clusters[*value as usize].reads_end;
            self.reads[*end as usize] = index as u32;
            *end += 1;
        }
    }

    /// Returns the indexes of the reads of a value.
    fn reads(&self, value: u32) -> &[u32] {
        let begin = match value.checked_sub(1) {
            Some(before) => self.clusters[before as usize].reads_end,
            None => 0,
        };
        &self.reads[begin as usize..self.clusters[value as usize].reads_end as usize]
    }

    /// Marks the writes that took effect: those that ended, and those that something which took effect depends on.
    fn mark_effective_writes(&mut self) {
        let ended =
            |cluster: &ValueCluster| cluster.writer != NONE && self.entries[cluster.writer as usize].is_required();
        let mut needed: Vec<u32> = (0..self.clusters.len() as u32)
            .filter(|&value| !self.reads(value).is_empty() || ended(&self.clusters[value as usize]))
            .collect();

        while let Some(value) = needed.pop() {
            let cluster = &mut self.clusters[value as usize];
            if std::mem::replace(&mut cluster.took_effect, true) || cluster.from == NONE {
                continue;
            }
            let from = cluster.from;
            needed.push(from);
            let from = &mut self.clusters[from as usize];
            from.is_forked |= from.next != NONE;
            from.next = value;
        }

        self.clusters[INITIAL as usize].took_effect = true;
    }

    /// Returns the blocks; `None` if the operations of one of them have no legal order.
    fn build_blocks(&self) -> Option<ValueBlocks> {
        let mut blocks = ValueBlocks {
            blocks: Vec::new(),
            order: Vec::with_capacity(self.entries.len()),
        };
        let mut made = 0;
        let mut in_blocks = 0;

        for (value, cluster) in (0u32..).zip(&self.clusters).filter(|(_, cluster)| cluster.took_effect) {
            made += 1;
            // The value was observed and never made, or two were made from it although it was there once.
            if value != INITIAL && cluster.writer == NONE || cluster.is_forked {
                return None;
            }
            // A value written by a compare-and-set belongs to the block of the value that it replaced.
            if cluster.from != NONE {
                continue;
            }

            let mut block = ValueBlock {
                begin: blocks.order.len(),
                is_initial: value == INITIAL,
                ..ValueBlock::default()
            };
            let mut at = value;
            while at != NONE {
                in_blocks += 1;
                let cluster = &self.clusters[at as usize];
                let writer = [cluster.writer];
                let writer = if cluster.writer == NONE { &[][..] } else { &writer[..] };
                for stage in [writer, self.reads(at)] {
                    if !block.try_append_operations(stage, self.entries) {
                        return None;
                    }
                    blocks.order.extend_from_slice(stage);
                }
                at = cluster.next;
            }

            block.end = blocks.order.len();
            blocks.blocks.push(block);
        }

        // A value that is in no block is on a cycle: each value is made from another one of them.
        (in_blocks == made).then_some(blocks)
    }
}

/// All blocks, each a range of one list.
#[derive(Debug)]
struct ValueBlocks {
    blocks: Vec<ValueBlock>,
    /// Indexes of operations in the forced order of their block.
    order: Vec<u32>,
}

/// Values that every legal order keeps together.
#[derive(Debug, Default)]
struct ValueBlock {
    /// The start of its operations in the list of all blocks.
    begin: usize,
    /// The end of its operations in that list.
    end: usize,
    /// True if it begins with the initial value, and so comes before everything.
    is_initial: bool,
    /// The first end; `None` if nothing in it has ended.
    first_end: Option<u64>,
    /// The last call; `None` if it has no operation.
    last_call: Option<u64>,
}

impl ValueBlock {
    /// Adds operations that come after those in the block, in order of invocation. Returns false if one of them ended
    /// before another one began that must precede it.
    fn try_append_operations<S: Spec>(&mut self, stage: &[u32], entries: &[&Entry<S>]) -> bool {
        let before = self.last_call;
        for &index in stage {
            let entry = &entries[index as usize];
            if let (Some(end), Some(call)) = (entry.end, before)
                && end < call
            {
                return false;
            }
            if let Some(end) = entry.end {
                self.first_end = Some(self.first_end.map_or(end, |first| first.min(end)));
            }
            self.last_call = self.last_call.max(Some(entry.call));
        }
        true
    }

    /// Returns the first end and the last call, both as moments; the initial value was there before all of them.
    fn zone(&self) -> Option<(u64, u64)> {
        // Moments are shifted by one, which leaves 0 for the initial value.
        let last_call = self.last_call? + 1;
        let first_end = if self.is_initial { 0 } else { self.first_end? + 1 };
        Some((first_end, last_call))
    }
}

/// Returns an order of all blocks; `None` if there is none.
fn order_blocks(all: &ValueBlocks) -> Option<Vec<u32>> {
    let mut forward: Vec<(u64, u64)> = all
        .blocks
        .iter()
        .filter_map(ValueBlock::zone)
        .filter(|(first_end, last_call)| first_end < last_call)
        .collect();
    forward.sort_unstable();

    // The register holds a block's values throughout its forward zone, and cannot hold those of two blocks at once.
    if forward.windows(2).any(|pair| pair[1].0 < pair[0].1) {
        return None;
    }

    let mut ordered: Vec<(u64, &ValueBlock)> = Vec::with_capacity(all.blocks.len());
    for block in &all.blocks {
        // A block without operations needs no position.
        let Some((first_end, last_call)) = block.zone() else {
            continue;
        };

        let mut moment = first_end;
        if last_call <= first_end {
            moment = last_call;
            let begun = forward.partition_point(|(begin, _)| *begin < last_call);
            if let Some((_, end)) = begun.checked_sub(1).map(|last| forward[last])
                && last_call < end
            {
                // It can only come after the forward zone in which it begins.
                if first_end < end {
                    return None;
                }
                moment = end;
            }
        }
        ordered.push((moment, block));
    }

    ordered.sort_by_key(|(moment, _)| *moment);
    let mut order = Vec::with_capacity(all.order.len());
    for (_, block) in ordered {
        order.extend_from_slice(&all.order[block.begin..block.end]);
    }
    Some(order)
}
