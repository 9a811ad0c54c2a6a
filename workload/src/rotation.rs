//! The keys that the transactions of all clients currently use.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

/// Number of acknowledged writes after which a key is replaced.
const WRITES_PER_KEY: u64 = 16;

/// Number of a client's failed transactions in a row after which a key is replaced.
const FAILURES_PER_KEY: u64 = 4;

/// The slot that counts the writes in ranges.
const RANGE_SLOT: u64 = u64::MAX;

/// Replaces a key for all clients at the same moment. They then race to create the new one, which some anomalies need,
/// such as the write skew of PostgreSQL 12.3. Keys `slot`, `slot + slots` and so on take turns in one slot.
#[derive(Clone, Debug, Default)]
pub struct KeyRotation {
    writes: Arc<Mutex<BTreeMap<u64, u64>>>,
    has_ranges: bool,
}

impl KeyRotation {
    /// Creates the rotation of a run. With `has_ranges`, some transactions read ranges of keys.
    pub fn new(has_ranges: bool) -> Self {
        let writes = Arc::default();
        Self { writes, has_ranges }
    }

    /// Returns the number of acknowledged writes in all ranges, if the run has ranges.
    pub(crate) fn range_writes(&self) -> Option<u64> {
        self.has_ranges
            .then(|| self.lock_write_counts().get(&RANGE_SLOT).copied().unwrap_or(0))
    }

    /// Counts an acknowledged write in a range.
    pub(crate) fn count_range_write(&self) {
        *self.lock_write_counts().entry(RANGE_SLOT).or_default() += 1;
    }

    /// Returns the number of acknowledged writes of each slot.
    fn lock_write_counts(&self) -> MutexGuard<'_, BTreeMap<u64, u64>> {
        self.writes.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the number of the current key of a slot.
    pub(crate) fn current_key(&self, slot: u64, slots: u64) -> u64 {
        slot + self.lock_write_counts().get(&slot).unwrap_or(&0) / WRITES_PER_KEY * slots
    }

    /// Counts an acknowledged write.
    pub(crate) fn count_write(&self, key: u64, slots: u64) {
        *self.lock_write_counts().entry(key % slots).or_default() += 1;
    }

    /// Replaces a key before its time, unless it has been replaced already.
    pub(crate) fn retire(&self, key: u64, slots: u64) {
        let mut counts = self.lock_write_counts();
        let writes = counts.entry(key % slots).or_default();
        *writes = (*writes).max((key / slots + 1) * WRITES_PER_KEY);
    }
}

/// One client's failed transactions in a row, for each slot.
///
/// A key that stays locked would fail most transactions for the rest of the run, and hide every other bug. The final reads
/// still report it. An outage looks the same, so the patience doubles with each key that fails too.
#[derive(Clone, Debug, Default)]
pub(crate) struct FailureStreaks(BTreeMap<u64, u64>);

impl FailureStreaks {
    /// Counts a transaction on the key of a slot. Returns true if the key should be retired.
    pub(crate) fn count(&mut self, slot: u64, is_ok: bool) -> bool {
        let streak = self.0.entry(slot).or_default();
        *streak = if is_ok { 0 } else { *streak + 1 };
        *streak >= FAILURES_PER_KEY && streak.is_power_of_two()
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn key_at_write_limit_rotates_for_all_clients() {
        let one = KeyRotation::default();
        let other = one.clone();
        for _ in 0..WRITES_PER_KEY {
            assert_eq!(other.current_key(3, 10), 3);
            one.count_write(3, 10);
        }
        assert_eq!((other.current_key(3, 10), other.current_key(4, 10)), (13, 4));
    }

    #[test]
    fn key_is_retired_once_however_many_clients_give_up() {
        let rotation = KeyRotation::default();
        rotation.retire(3, 10);
        rotation.retire(3, 10);
        assert_eq!((rotation.current_key(3, 10), rotation.current_key(4, 10)), (13, 4));
    }

    #[test]
    fn outage_retires_ever_fewer_keys() {
        let mut streaks = FailureStreaks::default();
        let retired = Vec::from_iter((1..=40).filter(|_| streaks.count(3, false)));
        assert_eq!(retired, [4, 8, 16, 32]);

        let is_ok = |number| number % 4 == 0;
        assert!(!(0..40).any(|number| streaks.count(3, is_ok(number))));
    }
}
