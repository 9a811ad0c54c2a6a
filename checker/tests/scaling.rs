//! The steps of a check grow in proportion to the history, whatever its clients and timeouts are.

use tribunal_checker::budget::Budget;
use tribunal_checker::generate::{Shape, Wrong, hundred_values, unique_appends};
use tribunal_checker::linearizability::rounds::{Decision, decide};
use tribunal_checker::linearizability::{Entry, by_key};
use tribunal_checker::spec::Spec;

fn shape(operations: usize, clients: usize, wrong: Wrong) -> Shape {
    Shape {
        operations,
        clients,
        info: 5,
        wrong,
        seed: 1,
    }
}

/// Returns the decision on a single object, with a budget for each operation.
fn decide_within<S: Spec>(entries: &[Entry<S>], steps_each: u64) -> Decision {
    let mut budget = Budget::new(steps_each * entries.len() as u64, None, u64::MAX);
    decide(&by_key(entries), &mut budget).decisions.remove(0)
}

#[test]
fn timeouts_do_not_multiply_the_search_of_a_register() {
    for (operations, clients) in [(2_000, 10), (20_000, 10), (5_000, 20)] {
        let decision = decide_within(&hundred_values(&shape(operations, clients, Wrong::Nothing)), 100);
        assert!(matches!(decision, Decision::Linearizable(_)), "{decision:?}");
    }
}

#[test]
fn unique_appends_need_no_search() {
    let valid = decide_within(&unique_appends(&shape(5_000, 50, Wrong::Nothing)), 2);
    assert!(matches!(valid, Decision::Linearizable(_)), "{valid:?}");

    let stale = decide_within(&unique_appends(&shape(5_000, 50, Wrong::Stale)), 2);
    assert_eq!(stale, Decision::NotLinearizable);
}
