//! The keys of a walk, and how many of them each leader has shown.

use std::collections::{BTreeMap, BTreeSet, VecDeque};

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::NodeId;
use tribunal_workload::Counts;

use super::pool::Change;

/// The number of the first key, above those that `--keys` allows.
const FIRST: u64 = 200_000;

/// One in so many keys is contended. It changes, so that its indeterminate writes stay few.
const KEYS_PER_CONTENDED: u64 = 200;

/// Only one in so many indeterminate writes is audited. They are many, and a burst is lost or kept as a whole.
const INDETERMINATE_STRIDE: u64 = 3;

/// The number of keys that a node must show again after a restart.
const AUDITED_AGAIN: usize = 100;

/// The most keys that one audit reads.
const AUDIT_MAX: usize = 400;

/// The most acknowledged keys in the sample, and the most overwritten ones.
const SAMPLE_MAX: usize = 60;

/// The most writes that are followed up after one move.
const INTERRUPTED_MAX: usize = 6;

/// The number of recent keys that are kept for a second change.
const CHANGEABLE_MAX: usize = 16;

/// The number in the name of a key.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord)]
pub(super) struct Key(u64);

impl Key {
    pub(crate) fn name(self) -> String {
        format!("k{}", FIRST + self.0)
    }
}

#[derive(Default)]
pub(super) struct FreshKeys {
    last: u64,
    /// The keys that appear in the history.
    used: BTreeSet<Key>,
    acknowledged: Vec<Key>,
    /// The keys that may have a value, in the order in which their writes ended.
    to_audit: Vec<Key>,
    /// The number of those that were read under each leader. `None` stands for unknown leaders.
    audited: BTreeMap<Option<NodeId>, usize>,
    /// The keys whose writes to the current majority have no result.
    in_flight: BTreeSet<Key>,
    /// The keys whose writes a move has interrupted. The store may retry those, so each key is read and then overwritten.
    /// If its first value returns after that, the write was applied twice.
    interrupted: BTreeSet<Key>,
    overwritten: Vec<Key>,
    /// The latest keys that have had one acknowledged write, each with its value.
    changeable: VecDeque<(Key, i64)>,
    /// The value that the contended key probably has.
    contended_value: Option<i64>,
}

impl FreshKeys {
    pub(crate) fn fresh(&mut self) -> Key {
        self.last += 1;
        self.last += u64::from(self.last.is_multiple_of(KEYS_PER_CONTENDED));
        Key(self.last)
    }

    pub(crate) fn contended(&self) -> Key {
        Key(self.last - self.last % KEYS_PER_CONTENDED)
    }

    /// A new or a deposed leader is most likely to lack the latest writes. A bad snapshot loses older ones.
    pub(crate) fn recently_acknowledged(&self, rng: &mut ChaCha8Rng) -> Key {
        let age = match rng.random_bool(0.7) {
            true => rng.random_range(0..4) * rng.random_range(0..3),
            false => rng.random_range(0..AUDITED_AGAIN),
        };
        let key = self.acknowledged.iter().rev().nth(age);
        key.copied().unwrap_or(self.contended())
    }

    /// Returns a request other than a put. A condition that must be false shows a result that a retry has lost.
    pub(crate) fn next_change(&mut self, rng: &mut ChaCha8Rng) -> Option<(Key, Change)> {
        let draw = rng.random_range(0..100);
        if draw < 20 {
            return Some((self.contended(), Change::Swap(self.contended_value?)));
        }
        if draw < 30 {
            return Some((self.fresh(), Change::Create));
        }

        let (key, value) = self.changeable.pop_back()?;
        let change = match draw {
            ..60 => Change::Swap(value + 1),
            60..75 => Change::Create,
            75..90 => Change::Swap(value),
            _ => Change::Remove,
        };
        Some((key, change))
    }

    /// Notes the value of an acknowledged put.
    pub(crate) fn note_value(&mut self, key: Key, value: i64) {
        if key.0.is_multiple_of(KEYS_PER_CONTENDED) {
            self.contended_value = Some(value);
            return;
        }
        if self.changeable.len() == CHANGEABLE_MAX {
            self.changeable.pop_front();
        }
        self.changeable.push_back((key, value));
    }

    pub(crate) fn note_used(&mut self, key: Key) {
        self.used.insert(key);
    }

    pub(crate) fn note_sent(&mut self, key: Key) {
        self.in_flight.insert(key);
    }

    pub(crate) fn note_move(&mut self) {
        let in_flight = std::mem::take(&mut self.in_flight);
        self.interrupted.extend(in_flight.iter().rev().take(INTERRUPTED_MAX));
    }

    pub(crate) fn last_interrupted(&self) -> Option<Key> {
        self.interrupted.last().copied()
    }

    /// Notes a successful read, and returns true if the key is to be overwritten now.
    pub(crate) fn note_read(&mut self, key: Key) -> bool {
        let was_interrupted = self.interrupted.remove(&key);
        self.overwritten.extend(was_interrupted.then_some(key));
        was_interrupted
    }

    pub(crate) fn note_write(&mut self, key: Key, ended: Counts) {
        if ended.info == 0 {
            self.in_flight.remove(&key);
            self.interrupted.remove(&key);
        }
        self.acknowledged.extend((ended.ok > 0).then_some(key));
        let is_sampled = ended.info > 0 && key.0.is_multiple_of(INDETERMINATE_STRIDE);
        if (ended.ok > 0 || is_sampled) && !key.0.is_multiple_of(KEYS_PER_CONTENDED) {
            self.to_audit.push(key);
        }
    }

    pub(crate) fn next_unaudited(&mut self, leader: Option<NodeId>) -> Option<Key> {
        let audited = self.audited.entry(leader).or_default();
        *audited = self.to_audit.len().saturating_sub(AUDIT_MAX).max(*audited);
        self.to_audit.get(*audited).copied()
    }

    pub(crate) fn mark_audited(&mut self, leader: Option<NodeId>) {
        *self.audited.entry(leader).or_default() += 1;
    }

    pub(crate) fn audit_again(&mut self, leader: Option<NodeId>) {
        let audited = self.audited.entry(leader).or_default();
        *audited = self.to_audit.len().saturating_sub(AUDITED_AGAIN).min(*audited);
    }

    /// Returns the names of a sample from the whole walk, and those of all other keys.
    pub(crate) fn sample_and_rest(&self) -> (BTreeSet<String>, Vec<String>) {
        let stride = self.acknowledged.len().div_ceil(SAMPLE_MAX).max(1);
        let acknowledged = self.acknowledged.iter().rev().step_by(stride);
        let overwritten = self.overwritten.iter().rev().take(SAMPLE_MAX);
        let sample: BTreeSet<Key> = acknowledged.chain(overwritten).copied().collect();
        (
            sample.iter().map(|key| key.name()).collect(),
            self.used.difference(&sample).map(|key| key.name()).collect(),
        )
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn write(keys: &mut FreshKeys, count: usize, ok: u64) {
        for _ in 0..count {
            let key = keys.fresh();
            assert_ne!(key, keys.contended());
            keys.note_used(key);
            keys.note_write(
                key,
                Counts {
                    ok,
                    fail: 1 - ok,
                    info: 0,
                },
            );
        }
    }

    fn audit(keys: &mut FreshKeys, leader: u16) -> usize {
        let leader = Some(NodeId(leader));
        std::iter::from_fn(|| keys.next_unaudited(leader).inspect(|_| keys.mark_audited(leader))).count()
    }

    #[test]
    fn each_leader_shows_each_key_once_until_it_restarts() {
        let keys = &mut FreshKeys::default();
        write(keys, 250, 1);
        assert_eq!(audit(keys, 1), 250);

        write(keys, 10, 1);
        write(keys, 10, 0);
        assert_eq!([1, 2, 1].map(|leader| audit(keys, leader)), [10, 260, 0]);

        keys.audit_again(Some(NodeId(1)));
        assert_eq!([1, 2].map(|leader| audit(keys, leader)), [AUDITED_AGAIN, 0]);
    }

    #[test]
    fn interrupted_write_is_overwritten_once_and_read_at_the_end() {
        let keys = &mut FreshKeys::default();
        let [open, acknowledged] = [keys.fresh(), keys.fresh()];
        keys.note_sent(open);
        keys.note_sent(acknowledged);
        assert!(!keys.note_read(open));

        keys.note_move();
        keys.note_write(
            acknowledged,
            Counts {
                ok: 1,
                fail: 0,
                info: 0,
            },
        );
        assert_eq!(keys.last_interrupted(), Some(open));
        assert_eq!(
            [open, open, acknowledged].map(|key| keys.note_read(key)),
            [true, false, false]
        );
        assert!(keys.sample_and_rest().0.contains(&open.name()));
    }

    #[test]
    fn acknowledged_key_gets_at_most_one_further_change() {
        let keys = &mut FreshKeys::default();
        let rng = &mut <ChaCha8Rng as rand::SeedableRng>::seed_from_u64(1);
        let mut changes = Vec::new();
        for _ in 0..150 {
            let key = keys.fresh();
            keys.note_value(key, 7);
            changes.extend(keys.next_change(rng).into_iter().chain(keys.next_change(rng)));
        }

        assert!(itertools::Itertools::all_unique(
            &mut changes.iter().map(|(key, _)| key.name())
        ));
        for wanted in [Change::Swap(7), Change::Swap(8), Change::Create, Change::Remove] {
            assert!(changes.iter().any(|(_, change)| *change == wanted), "{wanted:?}");
        }
    }

    #[test]
    fn audit_and_sample_are_bounded_in_a_long_walk() {
        let keys = &mut FreshKeys::default();
        write(keys, 30_000, 1);
        assert_eq!(audit(keys, 1), AUDIT_MAX);
        let (sample, rest) = keys.sample_and_rest();
        assert_eq!((sample.len(), rest.len()), (SAMPLE_MAX, 30_000 - SAMPLE_MAX));
    }
}
