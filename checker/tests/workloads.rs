//! Specifications for Jepsen's common workloads: objects under keys, and invariants of a whole workload.

use tribunal_checker::{HistoryVerdict, Options, check};
use tribunal_history::{AnomalyClass, Event, NodeId, Outcome, Value};

use crate::support::History;

fn check_as(specification: &str, history: &History) -> HistoryVerdict {
    check(specification, &history.events, &Options::default())
        .unwrap_or_else(|error| panic!("{specification}: {error}"))
}

fn list(values: &[i64]) -> Value {
    Value::List(values.iter().map(|value| Value::Int(*value)).collect())
}

fn value(value: impl Into<Value>) -> Value {
    Value::map([("value", value.into())])
}

fn keyed_input(key: &str, value: impl Into<Value>) -> Value {
    Value::map([("key", key.into()), ("value", value.into())])
}

#[test]
fn keys_are_independent_objects() {
    let key = |key: &str| Value::map([("key", key.into())]);
    for (specification, steps) in [
        ("mutex", [("acquire", Value::Null), ("acquire", Value::Null)]),
        ("counter", [("add", value(1)), ("read", 0.into())]),
        ("set", [("add", value(1)), ("read", list(&[]))]),
        ("fifo-queue", [("enqueue", value(1)), ("dequeue", Value::Null)]),
        ("unique-ids", [("generate", 7.into()), ("generate", 7.into())]),
    ] {
        let checked_with = |second: &str| {
            let mut history = History::default();
            for (process, (name, (function, step))) in (0..).zip(["a", second].into_iter().zip(&steps)) {
                let (input, output) = match step.get("value") {
                    Some(value) => (keyed_input(name, value.clone()), Value::Null),
                    None => (key(name), step.clone()),
                };
                history.invoke(process, function, input).ok(process, output);
            }
            check_as(specification, &history)
        };
        let apart = checked_with("b");
        assert_eq!(apart.outcome, Outcome::Pass, "{specification}: {}", apart.detail);
        let together = checked_with("a");
        assert_eq!(together.outcome, Outcome::Fail, "{specification}: {}", together.detail);
        let key = together.findings[0].key.clone().unwrap_or_default();
        assert!(key.starts_with('a'), "{specification}: {key}");
    }
}

#[test]
fn bank_total_is_conserved() {
    let transfer = || {
        let steps = [("from", 1.into()), ("to", 2.into()), ("amount", 5.into())];
        value(Value::map(steps))
    };
    let balances = |one: i64, other: i64| Value::map([("1", one.into()), ("2", other.into())]);
    let mut history = History::default();
    history.invoke(0, "read", Value::Null).ok(0, balances(10, 10));
    history.invoke(0, "transfer", transfer()).ok(0, Value::Null);
    history.invoke(0, "read", Value::Null).ok(0, balances(5, 15));
    assert_eq!(check_as("bank", &history).outcome, Outcome::Pass);
    history.invoke(1, "read", Value::Null).ok(1, balances(5, 10));
    let verdict = check_as("bank", &history);
    assert_eq!(verdict.outcome, Outcome::Fail);
    let sentence = verdict.findings[0].sentence.as_str();
    assert!(
        sentence.contains("add up to 15") && sentence.contains("add up to 20"),
        "{sentence}"
    );
}

#[test]
fn account_balance_must_not_be_negative() {
    for (second, said) in [
        (
            Value::map([("1", (-5).into()), ("2", 25.into())]),
            "that account 1 has a balance of -5",
        ),
        (
            Value::map([("1", Value::Null), ("2", 20.into())]),
            "that account 1 has no balance",
        ),
        (Value::map([]), "read no accounts"),
    ] {
        let mut history = History::default();
        let first = Value::map([("1", 0.into()), ("2", 20.into())]);
        history.invoke(0, "read", Value::Null).ok(0, first);
        history.invoke(0, "read", Value::Null).ok(0, second);
        let verdict = check_as("bank", &history);
        assert_eq!(verdict.outcome, Outcome::Fail, "{said}");
        let sentence = verdict.findings[0].sentence.as_str();
        assert!(sentence.contains(said), "{sentence}");
    }
}

/// An indeterminate request can only have removed a value if it began before a drain missed it, and only a drain
/// removes several.
#[test]
fn only_early_indeterminate_drain_explains_several_lost_values() {
    for (taker, is_early, expected) in [
        ("dequeue", true, Outcome::Fail),
        ("drain", true, Outcome::Pass),
        ("drain", false, Outcome::Fail),
    ] {
        let mut history = History::default();
        for number in 1..=2 {
            history.invoke(0, "enqueue", value(number)).ok(0, Value::Null);
        }
        if is_early {
            history.invoke(1, taker, Value::Null).info(1);
        }
        history.invoke(2, "drain", Value::Null).ok(2, list(&[]));
        if !is_early {
            history.invoke(1, taker, Value::Null).info(1);
        }
        history.invoke(2, "drain", Value::Null).ok(2, list(&[]));
        assert_eq!(
            check_as("total-queue", &history).outcome,
            expected,
            "{taker} {is_early}"
        );
    }
}

#[test]
fn drained_queue_must_return_every_value() {
    let mut history = History::default();
    for number in 1..=3 {
        history.invoke(0, "enqueue", value(number)).ok(0, Value::Null);
    }
    history.invoke(1, "dequeue", Value::Null).ok(1, 2.into());
    let mut whole = History {
        events: history.events.clone(),
        ..History::default()
    };
    whole.invoke(2, "drain", Value::Null).ok(2, list(&[3, 1]));
    assert_eq!(check_as("total-queue", &whole).outcome, Outcome::Pass);
    let mut lossy = History {
        events: history.events.clone(),
        ..History::default()
    };
    lossy.invoke(2, "drain", Value::Null).ok(2, list(&[3]));
    let verdict = check_as("total-queue", &lossy);
    assert_eq!(
        (verdict.outcome, verdict.findings[0].class),
        (Outcome::Fail, AnomalyClass::LostWrite)
    );
    // An indeterminate dequeue and a drain may have removed the values.
    let mut indeterminate = History {
        events: history.events,
        ..History::default()
    };
    indeterminate.invoke(3, "dequeue", Value::Null).info(3);
    indeterminate.invoke(2, "drain", Value::Null).ok(2, list(&[3]));
    assert_eq!(check_as("total-queue", &indeterminate).outcome, Outcome::Pass);
}

#[test]
fn visible_insert_implies_earlier_inserts_are_visible() {
    let seen = |values: &[i64]| {
        let mut history = History::default();
        history.invoke(0, "write", value(1)).ok(0, Value::Null);
        history.invoke(0, "write", value(2)).ok(0, Value::Null);
        history.invoke(1, "read", Value::Null).ok(1, list(values));
        history
    };
    for (values, reverse, set) in [
        (&[1, 2][..], Outcome::Pass, Outcome::Pass),
        // The read is stale, but consistent.
        (&[1], Outcome::Pass, Outcome::Fail),
        (&[2], Outcome::Fail, Outcome::Fail),
        (&[1, 2, 3], Outcome::Fail, Outcome::Fail),
    ] {
        let history = seen(values);
        assert_eq!(check_as("causal-reverse", &history).outcome, reverse, "{values:?}");
        assert_eq!(check_as("set", &history).outcome, set, "{values:?}");
    }
}

#[test]
fn dequeue_before_enqueue_is_violation() {
    for overlaps in [true, false] {
        let mut history = History::default();
        history.invoke(0, "dequeue", Value::Null);
        if overlaps {
            history.invoke(1, "enqueue", value(1)).ok(0, 1.into());
        } else {
            history.ok(0, 1.into()).invoke(1, "enqueue", value(1));
        }
        history.info(1).invoke(0, "drain", Value::Null).ok(0, list(&[]));
        let verdict = check_as("total-queue", &history);
        assert_eq!(verdict.outcome == Outcome::Fail, !overlaps, "{}", verdict.detail);
    }
}

#[test]
fn rejects_imported_bank_read_without_balances() {
    let mut history = History::default();
    history.invoke(0, "read", Value::Null).ok(0, Value::Null);
    history.invoke(0, "read", Value::Null).ok(0, list(&[45, 55]));
    for event in &mut history.events {
        if let Event::Invoke(invocation) = event {
            invocation.node = NodeId::UNKNOWN;
        }
    }
    let error = check("bank", &history.events, &Options::default()).expect_err("null is no balance");
    assert!(error.to_string().contains("the balances of all accounts"), "{error}");
}
