//! Sensitivity: every injected error is caught if the history has reads, and none if it has not.

use crate::support::History;
use tribunal_checker::generate::{self, Shape, Wrong};
use tribunal_checker::sensitivity::{Mutation, Sensitivity, sensitivity};
use tribunal_checker::{CheckError, Options};
use tribunal_history::{Event, Phase, PhaseEvent, Revision, Seq, Value};

fn register_history(wrong: Wrong, operations: usize) -> Vec<Event> {
    let shape = Shape {
        operations,
        clients: 5,
        info: 1,
        wrong,
        seed: 4,
    };
    let mut events = Vec::new();
    let made = generate::stream(&shape, 3, |event| {
        events.push(event.clone());
        Ok::<_, CheckError>(())
    });
    made.expect("a sink that takes everything");
    events
}

fn register_sensitivity(events: &[Event]) -> Option<Sensitivity> {
    sensitivity("register", events, 10, &Options::default()).expect("a history of registers")
}

#[test]
fn detects_injected_errors_in_history_with_reads() {
    let sensitivity = register_sensitivity(&register_history(Wrong::Nothing, 3_000)).expect("it holds");
    assert_eq!(sensitivity.keys, 3);
    assert_eq!(sensitivity.unread_after_heal, None);
    let kinds: Vec<Mutation> = sensitivity.caught.iter().map(|caught| caught.mutation).collect();
    assert_eq!(kinds, Mutation::OF_OBJECTS);
    for caught in sensitivity.caught {
        assert_eq!((caught.tried, caught.undecided), (10, 0), "{caught:?}");
        // If a write was overwritten before any read, its loss is not noticed.
        assert!(caught.caught >= 5, "{caught:?}");
    }
}

#[test]
fn detects_nothing_without_reads() {
    let mut events = register_history(Wrong::Nothing, 600);
    let mut writes = std::collections::BTreeSet::new();
    events.retain(|event| match event {
        Event::Invoke(invocation) if invocation.function == "write" => {
            writes.insert(invocation.process);
            true
        }
        Event::Invoke(invocation) => {
            writes.remove(&invocation.process);
            false
        }
        Event::Ok(completion) | Event::Info(completion) | Event::Fail(completion) => {
            writes.contains(&completion.process)
        }
        _ => true,
    });
    let sensitivity = register_sensitivity(&events).expect("writes alone always hold");
    let caught: Vec<(usize, usize)> = sensitivity
        .caught
        .iter()
        .map(|caught| (caught.tried, caught.caught))
        .collect();
    assert_eq!(caught, [(0, 0), (10, 0), (10, 0)]);
}

#[test]
fn reports_keys_not_read_after_heal() {
    let mut events = register_history(Wrong::Nothing, 300);
    let heal = Seq(events.last().expect("events").seq().0 + 1);
    events.push(Event::Phase(PhaseEvent {
        seq: heal,
        time_ns: 0,
        phase: Phase::Heal,
    }));
    let sensitivity = register_sensitivity(&events).expect("it holds");
    let unread = sensitivity.unread_after_heal.expect("it was healed");
    assert_eq!(unread, ["k0", "k1", "k2"]);
}

#[test]
fn keys_first_used_after_heal_need_no_read() {
    let mut history = History::default();
    history.write(0, "early", 1).write(0, "late", 2);
    let mut events = history.events;
    let heal = PhaseEvent {
        seq: Seq(0),
        time_ns: events[1].time_ns(),
        phase: Phase::Heal,
    };
    events.insert(2, Event::Phase(heal));
    for (event, seq) in events.iter_mut().zip(0..) {
        *event.seq_mut() = Seq(seq);
    }
    let sensitivity = register_sensitivity(&events).expect("it holds");
    assert_eq!(sensitivity.unread_after_heal.expect("it was healed"), ["early"]);
}

#[test]
fn sensitivity_is_not_measured_for_failing_history() {
    assert_eq!(register_sensitivity(&register_history(Wrong::Stale, 3_000)), None);
    assert_eq!(
        sensitivity("nosuch", &register_history(Wrong::Nothing, 60), 10, &Options::default()),
        Ok(None)
    );
}

/// Generates reads and writes of a hundred keys of an etcd, whose responses have revisions.
fn etcd_history(operations: usize) -> Vec<Event> {
    let shape = Shape {
        operations,
        clients: 5,
        // An indeterminate operation would explain an additional revision.
        info: 0,
        wrong: Wrong::Nothing,
        seed: 4,
    };
    generate::events_with_revisions(&generate::revisions(&shape))
}

#[test]
fn detects_injected_errors_in_register_transactions() {
    let mut history = History::default();
    for value in 1..=100 {
        let key = if value % 2 == 0 { "x" } else { "y" };
        let steps = |function: &str, value: Value| Value::List(vec![step(function, key, value)]);
        let written = steps("w", value.into());
        history.invoke(0, "txn", written.clone()).ok(0, written);
        history
            .invoke(1, "txn", steps("r", Value::Null))
            .ok(1, steps("r", value.into()));
    }
    let sensitivity = sensitivity("rw-register", &history.events, 10, &Options::default()).expect("transactions");
    for (mutation, tried, caught, undecided) in detection_counts(&sensitivity.expect("it holds")) {
        assert_eq!((tried, caught, undecided), (10, 10, 0), "{mutation:?}");
    }
}

/// Returns the numbers of errors that were injected, caught and left undecided.
fn detection_counts(sensitivity: &Sensitivity) -> Vec<(Mutation, usize, usize, usize)> {
    let caught = sensitivity.caught.iter();
    caught
        .map(|one| (one.mutation, one.tried, one.caught, one.undecided))
        .collect()
}

fn etcd_sensitivity(events: &[Event], owns_store: bool) -> Sensitivity {
    let options = Options {
        owns_store,
        ..Options::default()
    };
    let sensitivity = sensitivity("etcd-kv", events, 10, &options).expect("a history of etcd");
    sensitivity.expect("it holds")
}

#[test]
fn revisions_reveal_injected_etcd_errors() {
    for owns_store in [false, true] {
        let sensitivity = etcd_sensitivity(&etcd_history(1_500), owns_store);
        assert_eq!((sensitivity.keys, &sensitivity.unread_after_heal), (1, &None));
        for (mutation, tried, caught, undecided) in detection_counts(&sensitivity) {
            assert_eq!(tried, 10, "{mutation:?}");
            // An additional revision may be explained by other clients, if there may be any.
            let (most, none) = match mutation {
                Mutation::DuplicatedEffect if !owns_store => (undecided, caught),
                _ => (caught, undecided),
            };
            assert!(most >= 9, "{mutation:?}: {caught} caught, {undecided} undecided");
            assert_eq!(none, 0, "{mutation:?}");
        }
    }
}

/// Sets the revision in the header of the last answer.
fn set_last_revision(history: &mut History, revision: i64) {
    match history.events.last_mut() {
        Some(Event::Ok(completion)) => completion.revision = Some(Revision(revision)),
        other => panic!("an answer, not {other:?}"),
    }
}

#[test]
fn injected_etcd_responses_use_only_recorded_fields() {
    use Mutation::{DuplicatedEffect, LostAcknowledgement, StaleRead};
    // No revision was recorded, and without reads nothing is noticed.
    let mut history = History::default();
    history.write(0, "x", 1).write(0, "x", 2).write(0, "y", 3);
    let silent = detection_counts(&etcd_sensitivity(&history.events, true));
    assert_eq!(
        silent,
        [
            (StaleRead, 0, 0, 0),
            (LostAcknowledgement, 3, 0, 0),
            (DuplicatedEffect, 2, 0, 0)
        ]
    );
    // The values do not show the loss of the first write, since the second one overwrote it.
    history.read(1, "x", 2);
    let read = detection_counts(&etcd_sensitivity(&history.events, true));
    assert_eq!(read[0], (StaleRead, 1, 1, 0));
    assert_eq!(read[1], (LostAcknowledgement, 3, 1, 0));
    // With revisions it shows: the next change gets the revision of the lost one. The last write has no next change.
    let mut history = History::default();
    for (revision, key) in [(2, "x"), (3, "x"), (4, "y")] {
        history.write(0, key, revision);
        set_last_revision(&mut history, revision);
    }
    let numbered = detection_counts(&etcd_sensitivity(&history.events, true));
    assert_eq!(numbered[1], (LostAcknowledgement, 3, 2, 0));
}

#[test]
fn staleness_is_not_an_error_for_serializable_reads() {
    let request = Value::map([("key", "x".into()), ("serializable", true.into())]);
    let kv = Value::map([("key", "x".into()), ("value", 2.into())]);
    let mut history = History::default();
    history.write(0, "x", 1);
    set_last_revision(&mut history, 2);
    history.write(0, "x", 2);
    set_last_revision(&mut history, 3);
    history
        .invoke(1, "range", request)
        .ok(1, Value::map([("kvs", Value::List(vec![kv]))]));
    set_last_revision(&mut history, 3);
    assert_eq!(
        detection_counts(&etcd_sensitivity(&history.events, true))[0],
        (Mutation::StaleRead, 0, 0, 0)
    );
}

fn list_append_history(wrong: Wrong, operations: usize) -> Vec<Event> {
    generate::list_transactions(&Shape {
        operations,
        clients: 5,
        info: 1,
        wrong,
        seed: 4,
    })
}

fn list_append_sensitivity(events: &[Event]) -> Option<Sensitivity> {
    sensitivity("list-append", events, 10, &Options::default()).expect("transactions")
}

#[test]
fn detects_injected_errors_in_transactions_with_reads() {
    let sensitivity = list_append_sensitivity(&list_append_history(Wrong::Nothing, 1_000)).expect("it holds");
    let counts = detection_counts(&sensitivity);
    let kinds: Vec<Mutation> = counts.iter().map(|(mutation, ..)| *mutation).collect();
    assert_eq!(kinds, Mutation::OF_TRANSACTIONS);
    for (mutation, tried, caught, undecided) in counts {
        assert_eq!((tried, undecided), (10, 0), "{mutation:?}");
        assert!(caught >= 9, "{mutation:?}: {caught}");
    }
    assert_eq!(list_append_sensitivity(&list_append_history(Wrong::Lost, 1_000)), None);
}

fn step(function: &str, key: &str, value: Value) -> Value {
    Value::List(vec![function.into(), key.into(), value])
}

fn append(history: &mut History, process: u32, key: &str, element: i64) {
    let steps = Value::List(vec![step("append", key, element.into())]);
    history.invoke(process, "txn", steps.clone()).ok(process, steps);
}

fn read(history: &mut History, process: u32, key: &str, list: &[i64]) {
    let list = Value::List(list.iter().map(|element| (*element).into()).collect());
    history
        .invoke(process, "txn", Value::List(vec![step("r", key, Value::Null)]))
        .ok(process, Value::List(vec![step("r", key, list)]));
}

#[test]
fn detects_nothing_in_unread_transactions() {
    use Mutation::{FalseFailure, LostAcknowledgement, StaleRead};
    let mut history = History::default();
    append(&mut history, 0, "x", 1);
    append(&mut history, 1, "y", 2);
    let silent = list_append_sensitivity(&history.events).expect("appends alone always hold");
    assert_eq!(
        detection_counts(&silent),
        [
            (StaleRead, 0, 0, 0),
            (LostAcknowledgement, 2, 0, 0),
            (FalseFailure, 2, 0, 0)
        ]
    );
    // One of the two is read.
    read(&mut history, 2, "x", &[1]);
    let read = list_append_sensitivity(&history.events).expect("it holds");
    assert_eq!(
        detection_counts(&read),
        [
            (StaleRead, 1, 1, 0),
            (LostAcknowledgement, 2, 1, 0),
            (FalseFailure, 2, 1, 0)
        ]
    );
}
