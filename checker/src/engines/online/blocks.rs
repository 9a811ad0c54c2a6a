//! Finds conflicts between blocks of values without comparing all pairs.
//!
//! Two blocks are in conflict exactly if each has its first end before the other's last call. The blocks are sorted by
//! their first ends, each with the maximum last call of all up to it. So a block that grows needs one number for the
//! blocks before it, and must be compared only with those after it whose first end is before its own last call. These
//! were all open at its first end, or they are in conflict.

/// The blocks of one key. Moments are defined as in [`key`](super::key).
#[derive(Clone, Debug, Default)]
pub(crate) struct ValueBlocks {
    /// The blocks that may still matter, sorted by their first ends.
    blocks: Vec<ValueBlock>,
    /// The number of the first block in `blocks`.
    first: u64,
}

#[derive(Clone, Copy, Debug)]
struct ValueBlock {
    first_end: u64,
    last_call: u64,
    /// The maximum last call of the blocks up to this one.
    furthest: u64,
}

/// The blocks that no operation can join without a conflict, as of some moment.
#[derive(Clone, Copy, Debug)]
pub(crate) struct ClosedBlocks {
    /// The maximum last call of all blocks with a first end before the moment, and the index of that block.
    furthest: (u64, usize),
    /// The maximum last call of the other blocks.
    second: u64,
}

impl ValueBlocks {
    /// Adds a block whose first end is now and whose last call is before that, so that it has no conflict. Returns its
    /// number.
    pub(crate) fn start_block(&mut self, now: u64, last_call: u64) -> u64 {
        let furthest = self.blocks.last().map_or(0, |last| last.furthest);
        self.blocks.push(ValueBlock {
            first_end: now,
            last_call,
            furthest: furthest.max(last_call),
        });
        self.first + self.blocks.len() as u64 - 1
    }

    /// Adds an operation that was called at `call` to a block. Returns whether the block is in conflict with another
    /// one.
    pub(crate) fn add_and_detect_conflict(&mut self, number: u64, call: u64) -> bool {
        let index = self.index_of(number);
        let ValueBlock {
            first_end, last_call, ..
        } = self.blocks[index];
        if call <= last_call {
            return false;
        }
        self.blocks[index].last_call = call;
        for block in &mut self.blocks[index..] {
            if block.furthest >= call {
                break;
            }
            block.furthest = call;
        }
        let reaches = |end: usize| end > 0 && self.blocks[end - 1].furthest > first_end;
        if call < first_end {
            return reaches(self.blocks.partition_point(|block| block.first_end < call));
        }
        let behind = self.blocks[index + 1..].iter();
        reaches(index)
            || behind
                .take_while(|block| block.first_end < call)
                .any(|block| block.last_call > first_end)
    }

    /// Returns the blocks that are dead if every operation that ends later was called at `watermark` or later: another
    /// block has its first end before that, and its last call after the first end of this one.
    pub(crate) fn closed_blocks(&self, watermark: u64) -> ClosedBlocks {
        let mut dead = ClosedBlocks {
            furthest: (0, usize::MAX),
            second: 0,
        };
        let before = self.blocks.iter().take_while(|block| block.first_end < watermark);
        for (index, block) in before.enumerate() {
            if block.last_call > dead.furthest.0 {
                dead.second = dead.furthest.0;
                dead.furthest = (block.last_call, index);
            } else {
                dead.second = dead.second.max(block.last_call);
            }
        }
        dead
    }

    /// Returns whether the block with this number is dead.
    pub(crate) fn is_closed(&self, number: u64, dead: &ClosedBlocks) -> bool {
        self.is_closed_at(self.index_of(number), dead)
    }

    fn is_closed_at(&self, index: usize, dead: &ClosedBlocks) -> bool {
        let others = if index == dead.furthest.1 {
            dead.second
        } else {
            dead.furthest.0
        };
        self.blocks[index].first_end < others
    }

    /// Drops the oldest dead blocks. Those after a live one are few: they were open at its first end.
    pub(crate) fn drop_closed_blocks(&mut self, dead: &ClosedBlocks) {
        let count = (0..self.blocks.len())
            .take_while(|index| self.is_closed_at(*index, dead))
            .count();
        self.blocks.drain(..count);
        self.first += count as u64;
    }

    fn index_of(&self, number: u64) -> usize {
        (number - self.first) as usize
    }
}
