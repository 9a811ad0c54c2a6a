//! The steps of transactions, and the transactions that read ranges.
//!
//! A range has a few known keys, named `r7k0`, `r7k1` and so on. Reading it reads each of them, present or absent, so the
//! checker of transactions applies as it is. All clients use one range, and leave it while it still has absent keys.
//!
//! Transactions insert into a range, sometimes only if it is empty, update the indexed column, and delete a row to
//! insert it again. After six writes, all clients move to a new range. Up to 24 ranges start in an empty table, which
//! some bugs need. On PostgreSQL, the reads also vary the kind of scan, and pause inside the statement.

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

/// The share of the transactions that use the range. While it is empty, more of them race to insert into it.
const RANGE_SHARE: f64 = 0.2;
const EMPTY_RANGE_SHARE: f64 = 0.6;

/// The number of acknowledged writes after which a range is replaced.
const WRITES_PER_RANGE: u64 = 6;

/// The number of keys in a range. The SQL clients need it to be at most ten.
const KEYS_PER_RANGE: u64 = 4;

/// The access of a transaction's step to its key.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum StepKind {
    Read,
    /// A read as part of a range.
    RangeRead,
    Write(i64),
}

/// One statement of a transaction.
#[derive(Clone, Copy)]
pub(crate) enum Statement {
    ReadRange,
    WriteInRange,
    /// A read or a write of an ordinary key, which connects the range with the rest of the history.
    Other,
}

/// Draws the statements of a transaction.
pub(crate) fn draw_statements(rng: &mut ChaCha8Rng) -> &'static [Statement] {
    use Statement::{Other, ReadRange, WriteInRange};
    match rng.random_range(0..100) {
        // Two of these are a write skew if both miss the other's row.
        ..55 => &[ReadRange, WriteInRange],
        // The second read may see a phantom.
        55..70 => &[ReadRange, ReadRange],
        70..78 => &[WriteInRange, ReadRange],
        78..86 => &[ReadRange, WriteInRange, ReadRange],
        86..93 => &[ReadRange, Other],
        _ => &[Other, WriteInRange],
    }
}

/// Decides whether a transaction uses the current range, and returns its keys if so. `writes` counts those of all ranges.
pub(crate) fn draw_range(writes: u64, rng: &mut ChaCha8Rng) -> Option<Vec<String>> {
    let range = writes / WRITES_PER_RANGE;
    let is_empty = writes.is_multiple_of(WRITES_PER_RANGE);
    let is_used = rng.random_bool(if is_empty { EMPTY_RANGE_SHARE } else { RANGE_SHARE });
    is_used.then(|| Vec::from_iter((0..KEYS_PER_RANGE).map(|row| format!("r{range}k{row}"))))
}
