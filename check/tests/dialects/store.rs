//! A store that makes at most one mistake, and the operations that its clients see.

use std::collections::BTreeMap;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Workload {
    Register,
    CompareAndSet,
    Set,
    Transactions,
}

impl Workload {
    pub(crate) const ALL: [Self; 4] = [Self::Register, Self::CompareAndSet, Self::Set, Self::Transactions];
}

#[derive(Clone, Debug)]
pub(crate) struct Operation {
    pub client: u64,
    pub start: u64,
    pub end: u64,
    pub key: u64,
    pub action: Action,
    /// True if the client gave up. The operation may still have taken effect.
    pub has_timed_out: bool,
}

/// A request with its result. Each value is written once, and the first is 0.
#[derive(Clone, Debug)]
pub(crate) enum Action {
    Put(u64),
    /// The value that was returned, and the one that the store should have returned.
    Get(Option<u64>, Option<u64>),
    Cas {
        expected: u64,
        new: u64,
        is_swapped: bool,
    },
    Add(u64),
    ReadSet(Vec<u64>),
    /// Steps, each with its key.
    Transaction(Vec<(u64, Action)>),
}

/// Returns the operations of three clients on two keys. They take effect in this order, and only early ones overlap.
pub(crate) fn record(rng: &mut ChaCha8Rng, workload: Workload, is_valid: bool) -> Vec<Operation> {
    let length = rng.random_range(12..40);
    // The acknowledged values of each key, oldest first.
    let mut values: BTreeMap<u64, Vec<u64>> = BTreeMap::new();
    let mut is_mistake_due = !is_valid;
    let mut is_read_due = false;
    let mut has_swapped = false;
    let mut operations: Vec<Operation> = Vec::new();

    while operations.len() < length || is_mistake_due || is_read_due {
        let index = operations.len() as u64;
        let is_early = operations.len() < length / 2;
        let key = match operations.last() {
            Some(last) if is_read_due => last.key,
            _ if index == 0 || index == 3 => 0,
            _ => rng.random_range(0..2),
        };
        let other = values.get(&(1 - key)).and_then(|all| all.last().copied());
        let all = values.entry(key).or_default();
        let current = all.last().copied();
        let is_wrong = is_mistake_due && operations.len() > length / 2 + 1 && all.len() > 2 && !is_read_due;
        // Early neighbors may overlap, and then either can be the last.
        let is_wrong = is_wrong && all[all.len() - 1] > (all[all.len() - 2] + 1).min(length as u64 / 2);
        // The first operation writes, and the fourth is a witness.
        let is_read = std::mem::take(&mut is_read_due) || index == 3 || index > 0 && rng.random_bool(0.4);
        let has_timed_out =
            workload != Workload::Transactions && index > 3 && !is_wrong && !is_read && rng.random_bool(0.15);
        let stale = || Some(all[all.len() - 2]);

        let (action, is_applied) = match (workload, current) {
            (Workload::Set, _) if is_wrong => (Action::ReadSet([&all[..1], &all[2..]].concat()), false),
            (Workload::Set, _) if is_read => (Action::ReadSet(all.clone()), false),
            (Workload::Set, _) => (Action::Add(index), true),
            (Workload::Transactions, _) => {
                let seen = if is_wrong { stale() } else { current };
                let last = match is_read && !is_wrong {
                    true => (1 - key, Action::Get(other, other)),
                    false => (key, Action::Put(index)),
                };
                (
                    Action::Transaction(vec![(key, Action::Get(seen, current)), last]),
                    !is_read || is_wrong,
                )
            }
            (Workload::CompareAndSet, Some(current))
                if !is_read && (has_swapped || !is_wrong) && rng.random_bool(0.6) =>
            {
                // The mistake is a swap that takes effect although it is reported as rejected.
                // If a recorder omits false, only a successful swap shows that it has a flag for that.
                let is_swapped = !is_wrong && rng.random_bool(0.6) || !has_swapped;
                has_swapped |= !has_timed_out;
                let is_applied = is_swapped || is_wrong;
                let expected = if is_applied { current } else { 1_000 + index };
                is_read_due = is_wrong;
                let new = index;
                (
                    Action::Cas {
                        expected,
                        new,
                        is_swapped,
                    },
                    is_applied,
                )
            }
            _ if is_wrong => (Action::Get(stale().filter(|_| rng.random()), current), false),
            _ if is_read => (Action::Get(current, current), false),
            _ => (Action::Put(index), true),
        };
        if is_applied && !has_timed_out {
            all.push(index);
        }
        is_mistake_due &= !is_wrong;

        let start = 100 * index;
        let overlaps = is_early && workload != Workload::Transactions;
        operations.push(Operation {
            client: index % 3,
            start,
            end: start + rng.random_range(40..if overlaps { 180 } else { 90 }),
            key,
            action,
            has_timed_out,
        });
    }
    operations
}
