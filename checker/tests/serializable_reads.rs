//! etcd's serializable reads: the states that they may show, in hand-written histories.

use std::assert_matches;

use crate::support::History;
use tribunal_checker::{CheckError, Consistency, HistoryVerdict, Options, check};
use tribunal_history::{AnomalyClass, Event, Outcome, Revision, Value};

use Consistency::{Linearizable, SerializableReads};

fn check_under_model(history: &History, model: impl Into<Option<Consistency>>) -> HistoryVerdict {
    let options = Options {
        owns_store: true,
        consistency: model.into(),
        ..Options::default()
    };
    check("etcd-kv", &history.events, &options).expect("a history of etcd")
}

/// Returns the outcomes under this model and under linearizability.
fn outcomes(history: &History) -> (Outcome, Outcome) {
    let weak = check_under_model(history, SerializableReads);
    let strong = check_under_model(history, Linearizable);
    assert_eq!(
        (weak.consistency, strong.consistency),
        (SerializableReads, Linearizable)
    );
    for verdict in [&weak, &strong] {
        for finding in &verdict.findings {
            assert_eq!(finding.property, verdict.consistency.name());
        }
    }
    (weak.outcome, strong.outcome)
}

/// Sets the revision in the header of the last answer.
fn set_last_revision(history: &mut History, revision: impl Into<Option<i64>>) {
    match history.events.last_mut() {
        Some(Event::Ok(completion)) => completion.revision = revision.into().map(Revision),
        other => panic!("an answer, not {other:?}"),
    }
}

/// Builds a history that sets `x` to 1, `y` to 2, `x` to 3 and `y` to 4, at revisions 2 to 5.
fn four_writes() -> History {
    let mut history = History::default();
    for (revision, key) in (2..).zip(["x", "y", "x", "y"]) {
        set_last_revision(history.write(0, key, revision - 1), revision);
    }
    history
}

/// Returns a range request over `x` and `y`.
fn range_request(is_marked: bool) -> Value {
    Value::map([
        ("key", "x".into()),
        ("end", "z".into()),
        ("serializable", is_marked.into()),
    ])
}

fn range_response(kvs: &[(&str, i64)]) -> Value {
    let kv = |(key, value): &(&str, i64)| Value::map([("key", (*key).into()), ("value", (*value).into())]);
    Value::map([("kvs", Value::List(kvs.iter().map(kv).collect()))])
}

fn push_range_read(history: &mut History, kvs: &[(&str, i64)], revision: impl Into<Option<i64>>) {
    history
        .invoke(5, "range", range_request(true))
        .ok(5, range_response(kvs));
    set_last_revision(history, revision);
}

#[test]
fn serializable_read_may_return_past_state() {
    let mut history = four_writes();
    push_range_read(&mut history, &[("x", 1), ("y", 2)], 3);
    assert_eq!(outcomes(&history), (Outcome::Pass, Outcome::Fail));
    let refuted = check_under_model(&history, Linearizable);
    assert_eq!(refuted.findings[0].property, "linearizable");
    let inputs = refuted.findings[0].operations.iter().map(|operation| &operation.input);
    assert_eq!(
        inputs.filter(|input| **input == range_request(true)).count(),
        1,
        "shown as it was requested"
    );
    // Without a requested model, the reads determine it.
    assert_eq!(check_under_model(&history, None).consistency, SerializableReads);
    assert_eq!(check_under_model(&four_writes(), None).consistency, Linearizable);
    // The state before all writes.
    push_range_read(&mut history, &[], 1);
    assert_eq!(outcomes(&history).0, Outcome::Pass);
}

#[test]
fn read_without_serializable_flag_must_be_linearizable() {
    let mut history = four_writes();
    history
        .invoke(5, "range", range_request(false))
        .ok(5, range_response(&[("x", 1), ("y", 2)]));
    set_last_revision(&mut history, 3);
    assert_eq!(outcomes(&history), (Outcome::Fail, Outcome::Fail));
}

#[test]
fn read_mixing_two_revisions_is_violation() {
    for revision in [None, Some(2), Some(3), Some(4), Some(5)] {
        let mut history = four_writes();
        push_range_read(&mut history, &[("x", 1), ("y", 4)], revision);
        assert_eq!(outcomes(&history), (Outcome::Fail, Outcome::Fail), "{revision:?}");
    }
}

#[test]
fn header_revision_must_match_returned_state() {
    for (revision, expected) in [
        (2, Outcome::Fail),
        (3, Outcome::Pass),
        (4, Outcome::Fail),
        (5, Outcome::Fail),
    ] {
        let mut history = four_writes();
        push_range_read(&mut history, &[("x", 1), ("y", 2)], revision);
        assert_eq!(outcomes(&history).0, expected, "{revision}");
    }
}

#[test]
fn read_of_future_state_is_violation() {
    let mut history = four_writes();
    push_range_read(&mut history, &[("x", 5), ("y", 4)], 6);
    set_last_revision(history.write(0, "x", 5), 6);
    assert_eq!(outcomes(&history), (Outcome::Fail, Outcome::Fail));
    let finding = &check_under_model(&history, SerializableReads).findings[0];
    assert_eq!(finding.class, AnomalyClass::RevisionContract);
    assert!(finding.minimised.proved_again, "{}", finding.sentence);

    // A concurrent write may have taken effect.
    let mut history = four_writes();
    history.invoke(0, "write", crate::support::write("x", 5));
    push_range_read(&mut history, &[("x", 5), ("y", 4)], 6);
    history.ok(0, Value::Null);
    set_last_revision(&mut history, 6);
    assert_eq!(outcomes(&history), (Outcome::Pass, Outcome::Pass));

    // An indeterminate write may have too, and its value may be stale when it is read.
    let mut history = four_writes();
    history.invoke(9, "write", crate::support::write("x", 5)).info(9);
    set_last_revision(history.write(0, "x", 6), 7);
    push_range_read(&mut history, &[("x", 5), ("y", 4)], 6);
    assert_eq!(outcomes(&history), (Outcome::Pass, Outcome::Fail));
}

#[test]
fn serializable_reads_need_not_be_monotonic() {
    let mut history = four_writes();
    push_range_read(&mut history, &[("x", 3), ("y", 4)], 5);
    push_range_read(&mut history, &[("x", 1)], 2);
    assert_eq!(outcomes(&history), (Outcome::Pass, Outcome::Fail));
}

#[test]
fn txn_may_be_stale_only_if_all_steps_are_serializable_reads() {
    let get = |key: &str, is_marked: bool| {
        let range = Value::map([("key", key.into()), ("serializable", is_marked.into())]);
        Value::map([("range", range)])
    };
    let answer = Value::map([
        ("succeeded", true.into()),
        (
            "responses",
            Value::List(vec![range_response(&[("x", 1)]), range_response(&[("y", 2)])]),
        ),
    ]);
    for (marked, expected) in [(true, Outcome::Pass), (false, Outcome::Fail)] {
        let mut history = four_writes();
        let requests = Value::List(vec![get("x", true), get("y", marked)]);
        history
            .invoke(5, "txn", Value::map([("then", requests)]))
            .ok(5, answer.clone());
        set_last_revision(&mut history, 3);
        assert_eq!(outcomes(&history), (expected, Outcome::Fail));
    }
}

#[test]
fn serializable_reads_require_etcd_specification() {
    let options = Options {
        consistency: Some(SerializableReads),
        ..Options::default()
    };
    let refused = check("register", &[], &options);
    assert_matches!(refused, Err(CheckError::NoSuchConsistency { .. }));
    let sequential = Options {
        consistency: Some(Consistency::Sequential),
        ..Options::default()
    };
    let refused = check("etcd-kv", &[], &sequential).expect_err("not by revisions");
    assert!(
        refused.to_string().ends_with("linearizable, serializable-reads"),
        "{refused}"
    );
}
