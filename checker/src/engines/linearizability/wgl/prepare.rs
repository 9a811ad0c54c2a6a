//! Indexes a partition before the search: identical operations, classes of indeterminate ones, and the operations that
//! make and observe each value.

use tribunal_history::Value;

use super::lookahead::ValueUses;
use crate::engines::linearizability::{FastHashMap, Partition, initial};
use crate::spec::{Class, Spec};
use crate::support::random::Draw;
use crate::support::sort::sort_by_number;

/// Stands for "no value".
pub(crate) const NONE: u32 = u32::MAX;

/// An indexed partition.
#[derive(Debug)]
pub(crate) struct IndexedPartition {
    /// The required entries, numbered in order of their ends: of two numbers the lower one ends first.
    pub required: Vec<RequiredOperation>,
    /// Their numbers, in order of their calls.
    pub by_call: Vec<u32>,
    /// The indeterminate entries, with equal operations grouped.
    pub unknown: Vec<IndeterminateClass>,
    /// The classes that make each value, in order of their first calls.
    classes_by_value: FastHashMap<u32, Vec<u32>>,
    /// True if an operation adds to the current value.
    pub grows: bool,
    /// The makers and observers of each value; `None` if the effect of an operation is not known.
    pub values: Option<ValueUses>,
}

/// An operation that must be linearized.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RequiredOperation {
    /// Index into the partition's entries.
    pub entry: u32,
    /// Position of its completion.
    pub end: u64,
    /// Equal for operations with equal input and output.
    pub twin: u32,
    /// True if it leaves every state as it is.
    pub reads: bool,
    /// True if the state after it does not depend on the state before it.
    pub overwrites: bool,
    /// The value that it observes, or `NONE`.
    pub observes: u32,
    /// The value that it makes, or `NONE`.
    pub makes: u32,
}

impl RequiredOperation {
    /// Returns the number that stands for the operation in the number of a set: two outputs of splitmix64 (Steele, Lea
    /// and Flood 2014), the same in every run. Computing it costs less than looking it up.
    pub(crate) fn zobrist_hash(&self) -> u128 {
        let half = |seed| Draw::new(seed).bits();
        let index = u64::from(self.entry);
        u128::from(half(index)) << 64 | u128::from(half(index | 1 << 40))
    }
}

/// Equal indeterminate operations. They are linearized in order of call. This loses no order, since none of them
/// has an end, so an earlier one can always take the place of a later one.
#[derive(Debug)]
pub(crate) struct IndeterminateClass {
    /// Indexes into the partition's entries, in order of call.
    pub entries: Vec<u32>,
    /// Their calls.
    pub calls: Vec<u64>,
    /// The value that they need to take effect, or `NONE`.
    pub observes: u32,
    /// The value that they make if they take effect, or `NONE`.
    pub makes: u32,
    /// True if the state after one does not depend on the state before it.
    pub overwrites: bool,
}

impl IndexedPartition {
    /// Indexes a partition.
    pub(crate) fn new<S: Spec>(partition: &Partition<'_, S>) -> Self {
        let mut numbers = ValueNumbering::default();
        let initial = numbers.intern(&initial::<S>(&partition.entries).value());
        let mut known = true;
        let mut grows = false;
        let mut required = Vec::with_capacity(partition.entries.len());
        let mut unknown: Vec<IndeterminateClass> = Vec::new();
        let mut classes_by_value: FastHashMap<u32, Vec<u32>> = FastHashMap::default();

        // Operations with the same input and result are classified once, and share an entry here.
        let mut kinds: Vec<RequiredOperation> = Vec::new();
        let mut twins: FastHashMap<(&S::Op, &Option<S::Ret>), u32> = FastHashMap::default();
        let mut classes: FastHashMap<&S::Op, usize> = FastHashMap::default();
        for (index, entry) in partition.entries.iter().enumerate() {
            let twin = *twins.entry((&entry.op, &entry.ret)).or_insert_with(|| {
                let class = entry.class();
                known &= !class.hides_values();
                grows |= matches!(class, Class::Grow(_));
                kinds.push(RequiredOperation {
                    entry: NONE,
                    end: 0,
                    twin: kinds.len() as u32,
                    reads: class.is_read(),
                    overwrites: matches!(class, Class::Write(_)),
                    makes: class.made().map_or(NONE, |value| numbers.intern(value)),
                    observes: class.observed().map_or(NONE, |value| numbers.intern(value)),
                });
                kinds.len() as u32 - 1
            });

            let kind = kinds[twin as usize];
            if let Some(end) = entry.end {
                // A compare-and-set without a result may or may not have written, so values cannot be tracked.
                known &= entry.ret.is_some() || kind.observes == NONE || kind.makes == NONE;
                let entry = index as u32;
                required.push(RequiredOperation { entry, end, ..kind });
            } else if !kind.reads {
                // An indeterminate read changes nothing and says nothing.
                let class = *classes.entry(&entry.op).or_insert_with(|| {
                    let makers = classes_by_value.entry(kind.makes).or_default();
                    makers.push(unknown.len() as u32);
                    unknown.push(IndeterminateClass {
                        entries: Vec::new(),
                        calls: Vec::new(),
                        observes: kind.observes,
                        makes: kind.makes,
                        overwrites: kind.overwrites,
                    });
                    unknown.len() - 1
                });
                unknown[class].entries.push(index as u32);
                unknown[class].calls.push(entry.call);
            }
        }

        // Number the required operations by end, then list those numbers by call.
        sort_by_number(&mut required, |operation| operation.end);
        let mut by_entry = vec![NONE; partition.entries.len()];
        for (r, operation) in (0u32..).zip(&required) {
            by_entry[operation.entry as usize] = r;
        }
        by_entry.retain(|r| *r != NONE);
        sort_by_number(&mut by_entry, |r| {
            partition.entries[required[*r as usize].entry as usize].call
        });

        let values = known.then(|| ValueUses::new(&required, &by_entry, numbers.0.len(), initial));
        Self {
            required,
            by_call: by_entry,
            unknown,
            classes_by_value,
            grows,
            values,
        }
    }

    /// Returns the classes of indeterminate operations that make a value, in order of their first calls.
    pub(crate) fn classes_that_make(&self, value: u32) -> &[u32] {
        self.classes_by_value.get(&value).map_or(&[], Vec::as_slice)
    }
}

/// Assigns a number to each value.
#[derive(Default)]
struct ValueNumbering(FastHashMap<Value, u32>);

impl ValueNumbering {
    fn intern(&mut self, value: &Value) -> u32 {
        if let Some(number) = self.0.get(value) {
            return *number;
        }
        let number = self.0.len() as u32;
        self.0.insert(value.clone(), number);
        number
    }
}
