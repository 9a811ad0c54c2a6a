//! Deprecated names of engines, and of functions that other engines serve.

use super::rounds::{Decision, decide as decide_all};
use super::{Answer, Entry, Linearization, Partition, Wgl, initial, window};
use crate::spec::Spec;
use crate::spec::erased::{self, Erased, erase};
use crate::support::budget::Budget;

/// The greedy linearization.
#[deprecated(note = "it is called `greedy`")]
pub mod straight {
    pub use crate::engines::linearizability::greedy::*;
}

/// The order of revisions.
#[deprecated(note = "it is called `revision_order`")]
pub mod witness {
    pub use crate::engines::linearizability::revision_order::*;
}

/// Two operations that contradict each other.
#[deprecated(note = "it is called `prefix_conflict`")]
pub mod grown {
    pub use crate::engines::linearizability::prefix_conflict::*;
}

/// A part of the history that begins with a write.
#[deprecated(note = "it is called `window`")]
pub mod since {
    pub use crate::engines::linearizability::window::*;
}

/// Objects that only grow.
pub mod lists {
    use super::*;

    /// Decides these entries, which are in order of invocation.
    #[deprecated(note = "`rounds::decide` decides objects of all kinds")]
    pub fn decide<S: Spec>(entries: &[&Entry<S>]) -> Option<Answer<Linearization>> {
        let object = Partition::new(None, entries.iter().copied());
        let mut decided = decide_all(&[object], &mut Budget::new(u64::MAX, None, u64::MAX));
        match decided.decisions.pop()? {
            Decision::Linearizable(order) => Some(Answer::Linearizable(order)),
            Decision::NotLinearizable => Some(Answer::NotLinearizable),
            Decision::Refuted(_) | Decision::Unknown { .. } => None,
        }
    }
}

/// The breadth-first search.
pub mod frontier {
    use super::*;

    /// Maximum number of operations open at one moment.
    #[deprecated(note = "`Wgl` has no such limit")]
    pub const OPEN_MAX: usize = 128;

    /// Maximum number of configurations at one moment.
    #[deprecated(note = "`Wgl` has no such limit")]
    pub const CONFIGURATIONS_MAX: usize = 1 << 20;

    /// The depth-first search, which decides the same partitions.
    #[deprecated(note = "use `Wgl`")]
    pub type Frontier<'a, S> = Wgl<'a, S>;

    impl<S: Spec> Wgl<'_, S> {
        /// Returns true if the search is worth beginning.
        #[deprecated(note = "it always is")]
        pub fn suits(_: &Partition<'_, S>) -> bool {
            true
        }

        /// Returns the largest number of configurations that were held at one moment.
        #[deprecated(note = "a depth-first search goes on from one at a time")]
        pub fn configurations_max(&self) -> usize {
            1
        }
    }

    /// Refutes a part of the history.
    pub mod late {
        use super::*;

        /// Returns whether a part of the history around the entry `blocked` cannot be explained, and the steps taken.
        #[deprecated(note = "`window::refutes` needs no states")]
        pub fn refutes<S: Spec>(
            partition: &Partition<'_, S>,
            _states: &[S],
            blocked: u32,
            _events: usize,
            steps_max: u64,
        ) -> (bool, u64) {
            let (part, steps) = window::refutes(&partition.entries, blocked, window::WRITES_MAX, steps_max);
            (part.is_some(), steps)
        }
    }
}

/// Objects with few states.
pub mod table {
    use super::*;

    /// Maximum number of states of a table.
    pub const STATES_MAX: usize = 16;

    /// Maximum number of different operations of a table.
    #[deprecated(note = "there may be any number")]
    pub const OPERATIONS_MAX: usize = 1 << 10;

    /// The state of any object.
    #[deprecated(note = "searches take the entries as they are")]
    pub type Table = Erased;

    /// An operation.
    #[deprecated(note = "searches take the entries as they are")]
    pub type Row = erased::Op;

    impl Erased {
        /// Returns the operations of the partition; `None` if the object has more than [`STATES_MAX`] states.
        #[deprecated(note = "searches take the entries as they are")]
        pub fn of<S: Spec>(partition: &Partition<'_, S>) -> Option<Vec<erased::Entry>> {
            let entries: Vec<_> = partition.entries.iter().map(|entry| erase(entry)).collect();
            reachable(&Partition::new(None, &entries)).map(|_| entries)
        }

        /// Returns all states that the object can be in, or an empty list if there are more than [`STATES_MAX`].
        #[deprecated(note = "no search asks for them")]
        pub fn states(partition: &erased::Partition<'_>) -> Vec<Self> {
            reachable(partition).unwrap_or_default()
        }
    }

    fn reachable(partition: &erased::Partition<'_>) -> Option<Vec<Erased>> {
        let mut states = vec![initial(&partition.entries)];
        let mut at = 0;
        while at < states.len() {
            for entry in &partition.entries {
                let mut state = states[at].clone();
                if entry.step(&mut state) && !states.contains(&state) {
                    states.push(state);
                }
            }
            if states.len() > STATES_MAX {
                return None;
            }
            at += 1;
        }
        Some(states)
    }
}

#[cfg(test)]
#[expect(deprecated, reason = "who calls it goes on to get answers")]
mod tests {
    use super::*;
    use crate::engines::linearizability::Search;
    use crate::spec::kv::{Action, Op, Ret};
    use crate::spec::{CasRegister, Kv, cas_register};

    #[test]
    fn deprecated_list_engine_still_decides() {
        let entry = |action, ret, call| Entry::<Kv> {
            id: 0,
            op: Op {
                key: "k".into(),
                action,
            },
            ret: Some(ret),
            call,
            end: Some(call + 1),
        };
        let appended = entry(Action::Append("a".into()), Ret::Done, 0);
        let read = |value: &str| entry(Action::Get, Ret::Text(value.into()), 2);
        let answer = lists::decide(&[&appended, &read("a")]);
        assert!(matches!(answer, Some(Answer::Linearizable(order)) if *order == [0, 1]));
        assert_eq!(lists::decide(&[&appended, &read("")]), Some(Answer::NotLinearizable));
    }

    /// A register is written 1 and 2, and then read.
    fn register(read: i64) -> Vec<Entry<CasRegister>> {
        use cas_register::{Action, Op, Ret};
        let entry = |action, ret, call| Entry {
            id: 0,
            op: Op { key: None, action },
            ret: Some(ret),
            call,
            end: Some(call + 1),
        };
        vec![
            entry(Action::Write(1.into()), Ret::Written, 0),
            entry(Action::Write(2.into()), Ret::Written, 2),
            entry(Action::Read, Ret::Value(read.into()), 4),
        ]
    }

    #[test]
    fn deprecated_register_engines_still_decide() {
        for (read, expected) in [(2, Answer::Linearizable(vec![0, 1, 2])), (1, Answer::NotLinearizable)] {
            let entries = register(read);
            let partition = Partition::new(None, &entries);
            assert!(frontier::Frontier::suits(&partition));
            assert_eq!(frontier::Frontier::new(&partition).advance(100), Some(expected.clone()));
            let table = table::Table::of(&partition).expect("three states");
            let table = Partition::new(None, &table);
            assert_eq!(frontier::Frontier::new(&table).advance(100), Some(expected.clone()));
            let states = table::Table::states(&table);
            assert_eq!(states.len(), 3);
            let (is_refuted, _) = frontier::late::refutes(&table, &states, 2, 1, 100);
            assert_eq!(is_refuted, expected == Answer::NotLinearizable);
        }
    }
}
