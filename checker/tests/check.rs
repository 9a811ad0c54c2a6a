//! Verdicts as callers see them: outcomes, names, sentences, errors.

use crate::support::{History, cas, differs, read, swapped, write};
use tribunal_checker::{CheckError, HistoryVerdict, Options, check};
use tribunal_history::operation::PairError;
use tribunal_history::{
    AnomalyClass, Direction, Event, Fault, FaultKind, Finding, LeaderEvent, NemesisAction, NemesisEvent, NodeId,
    Outcome, ProcessId, Select, Seq, Term, Value,
};

fn check_registers(history: &History) -> HistoryVerdict {
    check("register", &history.events, &Options::default()).expect("a history of registers")
}

fn only_finding(history: &History) -> Finding {
    let mut verdict = check_registers(history);
    assert_eq!(verdict.outcome, Outcome::Fail, "{}", verdict.detail);
    assert_eq!(verdict.findings.len(), 1, "{:#?}", verdict.findings);
    verdict.findings.pop().expect("counted")
}

#[test]
fn valid_history_passes_with_operation_counts() {
    let mut history = History::default();
    history
        .write(0, "a", 1)
        .read(1, "a", 1)
        .cas(0, "a", 1, 2, swapped())
        .cas(1, "a", 1, 3, differs(2))
        .read(1, "b", Value::Null);
    let verdict = check_registers(&history);
    assert_eq!(verdict.outcome, Outcome::Pass);
    assert_eq!(
        verdict.detail,
        "5 operations on 2 keys (4 observed a value, 0 indeterminate, 0 failed); 2 linearizations verified by replay"
    );
}

#[test]
fn history_without_reads_is_vacuous() {
    let mut history = History::default();
    history.write(0, "a", 1);
    assert_eq!(check_registers(&history).outcome, Outcome::Vacuous);
    assert_eq!(check_registers(&History::default()).outcome, Outcome::Vacuous);
}

#[test]
fn an_indeterminate_operation_may_take_effect_late_or_never() {
    for seen in [1, 2] {
        let mut history = History::default();
        history
            .write(0, "a", 1)
            .invoke(1, "write", write("a", 2))
            .info(1)
            .read(0, "a", 1)
            .read(0, "a", seen);
        assert_eq!(check_registers(&history).outcome, Outcome::Pass, "{seen}");
    }
}

fn isolation_event(seq: u64, time_ns: u64, action: NemesisAction, detail: &str) -> Event {
    Event::Nemesis(NemesisEvent {
        seq: Seq(seq),
        time_ns,
        step: 0,
        action,
        kind: FaultKind::Isolate,
        fault: Fault::Isolate {
            select: Select::Leader { otherwise: NodeId(1) },
            direction: Direction::Both,
        },
        nodes: vec![NodeId(1)],
        detail: detail.to_owned(),
    })
}

fn leader_event(seq: u64, time_ns: u64, node: u16, term: u64) -> Event {
    Event::Leader(LeaderEvent {
        seq: Seq(seq),
        time_ns,
        node: NodeId(node),
        term: Term(term),
    })
}

/// Numbers the events in their order.
fn renumber(events: &mut [Event]) {
    for (index, event) in events.iter_mut().enumerate() {
        *event.seq_mut() = Seq(index as u64);
    }
}

#[test]
fn stale_read_finding_includes_full_context() {
    let mut history = History::default();
    history
        .write(1, "k2", 1844)
        .write(4, "k2", 1131)
        .read(0, "k2", 1844)
        .read(1, "k2", 1131);
    let mut events = history.events;
    events.insert(2, isolation_event(0, 1_500_000, NemesisAction::Start, ""));
    events.insert(
        3,
        isolation_event(0, 1_600_000, NemesisAction::Effective, "12 bytes held"),
    );
    events.insert(0, leader_event(0, 0, 1, 1));
    events.insert(5, leader_event(0, 1_900_000, 3, 2));
    renumber(&mut events);
    let history = History {
        events,
        ..History::default()
    };
    let finding = only_finding(&history);
    assert_eq!(finding.class, AnomalyClass::StaleRead);
    assert_eq!(finding.key.as_deref(), Some("k2"));
    assert_eq!(
        finding.sentence,
        "Client 0 on n1 read 1844 from k2 at 0.004 s, but 1.000 ms before that, client 4 on n2 wrote 1131 to k2 \
         (acknowledged at 0.003 s). This is a stale read."
    );
    assert_eq!(
        finding.context,
        "Active fault at 0.004 s: isolate n1 (since 0.002 s). Leadership moved from n1 to n3 at 0.002 s."
    );
    let labels: Vec<&str> = finding
        .operations
        .iter()
        .map(|operation| operation.label.as_str())
        .collect();
    assert_eq!(labels, ["write k2 = 1844", "write k2 = 1131", "read k2 → 1844"]);
    assert_eq!(finding.state_before, Value::Null);
    let states: Vec<&Value> = finding
        .longest_legal
        .iter()
        .map(|linearized| &linearized.state)
        .collect();
    assert_eq!(states, [&Value::Int(1844), &Value::Int(1131)]);
    assert_eq!(finding.blocked.len(), 1);
    assert_eq!(finding.blocked[0].why, "the value of k2 was 1131, not 1844");
    assert_eq!(finding.time_ns, 5_000_000);
}

#[test]
fn a_write_that_is_never_seen_again_is_lost() {
    let mut history = History::default();
    history
        .write(0, "a", 1)
        .write(1, "a", 2)
        .read(0, "a", 1)
        .read(1, "a", 1);
    let finding = only_finding(&history);
    assert_eq!(finding.class, AnomalyClass::LostWrite);
    assert!(
        finding.sentence.as_str().contains("The value 2 was never seen again"),
        "{}",
        finding.sentence
    );
}

#[test]
fn two_successful_cas_from_same_value_are_lost_update() {
    let mut history = History::default();
    history
        .write(0, "a", 1)
        .invoke(0, "cas", cas("a", 1, 2))
        .invoke(1, "cas", cas("a", 1, 3))
        .ok(0, swapped())
        .ok(1, swapped());
    let finding = only_finding(&history);
    assert_eq!(finding.class, AnomalyClass::LostUpdate);
    assert_eq!(finding.operations.len(), 3);
}

#[test]
fn read_of_unwritten_value_is_phantom() {
    let mut history = History::default();
    history.write(0, "a", 1).read(1, "a", 9).write(0, "a", 9);
    let finding = only_finding(&history);
    assert_eq!(finding.class, AnomalyClass::PhantomValue);
    assert_eq!(finding.operations.len(), 1);
    assert!(
        finding
            .sentence
            .as_str()
            .contains("client 0 on n1 was the first to do so, at 0.004 s"),
        "{}",
        finding.sentence
    );
}

/// Digits of one value that occur in another do not show where that comes from.
#[test]
fn finding_names_unwritten_value_that_cas_expected() {
    let cas = Value::map([("expect", "1".into()), ("value", "10".into())]);
    let mut history = History::default();
    history.invoke(0, "cas", cas).info(0);
    history.invoke(1, "read", Value::Null).ok(1, "10".into());
    let verdict = check("cas-register", &history.events, &Options::default()).expect("operations of a register");
    let sentence = verdict.findings[0].sentence.as_str();
    let said = "which can only derive from \"1\", but no client ever tried to write \"1\"";
    assert!(sentence.contains(said), "{sentence}");
}

#[test]
fn finding_names_the_key_that_an_unwritten_value_belongs_to() {
    let mut history = History::default();
    let write = Value::map([("key", "k5".into()), ("value", 7.into())]);
    history.invoke(0, "write", write).ok(0, Value::Null);
    history
        .invoke(1, "read", Value::map([("key", "k2".into())]))
        .ok(1, 7.into());
    let verdict = check("cas-register", &history.events, &Options::default()).expect("operations of a register");
    let sentence = verdict.findings[0].sentence.as_str();
    assert!(sentence.contains("sent it to k5"), "{sentence}");
}

#[test]
fn reports_failed_write_that_took_effect() {
    let mut history = History::default();
    history
        .write(0, "a", 1)
        .invoke(1, "write", write("a", 2))
        .fail(1)
        .read(0, "a", 2);
    let finding = only_finding(&history);
    assert_eq!(finding.class, AnomalyClass::FailedTookEffect);
    let labels: Vec<&str> = finding
        .operations
        .iter()
        .map(|operation| operation.label.as_str())
        .collect();
    assert_eq!(labels, ["write a = 2", "read a → 2"]);

    // Without an effect it is ignored, and no violation is reported.
    let mut history = History::default();
    history
        .write(0, "a", 1)
        .invoke(1, "write", write("a", 2))
        .fail(1)
        .read(0, "a", 1);
    assert_eq!(check_registers(&history).outcome, Outcome::Pass);
}

#[test]
fn hard_to_check_key_does_not_hide_violation_on_other_key() {
    let mut history = hard_history();
    history.write(100, "b", 1).read(100, "b", Value::Null);
    let verdict = check_registers(&history);
    assert_eq!(verdict.outcome, Outcome::Fail, "{}", verdict.detail);
    assert_eq!(verdict.findings[0].key.as_deref(), Some("b"));
    assert!(verdict.detail.as_str().contains("1 undecided"), "{}", verdict.detail);
}

/// Builds the hardest kind of history: indeterminate compare-and-sets offer twenty ways from 1 to 2, and the reads need
/// one more. A search finds that out for each subset of the ways.
fn hard_history() -> History {
    let mut history = History::default();
    history.write(90, "a", 1);
    let ways = (10..30).flat_map(|between| [(1, between), (between, 2), (2, 1)]);
    for (process, (from, to)) in (0..).zip(ways) {
        history.invoke(process, "cas", cas("a", Some(from), to)).info(process);
    }
    for _ in 0..21 {
        history.read(90, "a", 1).read(90, "a", 2);
    }
    history
}

#[test]
fn exhausted_budget_is_unknown_and_names_limit() {
    let options = Options {
        steps: 50,
        ..Options::default()
    };
    let verdict = check("register", &hard_history().events, &options).expect("a history of registers");
    assert_eq!(verdict.outcome, Outcome::Unknown);
    assert!(verdict.detail.as_str().contains("a is undecided"), "{}", verdict.detail);
    assert!(
        verdict.detail.as_str().contains("raise --check-steps"),
        "{}",
        verdict.detail
    );
}

fn check_error(history: &History) -> CheckError {
    check("register", &history.events, &Options::default()).expect_err("a history that contradicts itself")
}

#[test]
fn malformed_history_error_names_event() {
    let mut history = History::default();
    history.invoke(3, "read", read("a")).invoke(3, "read", read("a"));
    assert_eq!(
        check_error(&history),
        CheckError::Pair(PairError::StillOpen {
            seq: Seq(1),
            process: ProcessId(3),
            open: Seq(0)
        })
    );
    let mut history = History::default();
    history.ok(3, Value::Null);
    assert!(
        check_error(&history)
            .to_string()
            .starts_with("event 0: process 3 completes")
    );
}

#[test]
fn invalid_register_operation_error_says_what_is_expected() {
    let message = |function: &str, input: Value, output: Value| {
        let mut history = History::default();
        history.invoke(0, function, input).ok(0, output);
        check_error(&history).to_string()
    };
    assert_eq!(
        message("push", read("a"), Value::Null),
        "event 0: \"push\" of specification register: expected read, write, cas or delete, found push"
    );
    assert_eq!(
        message("read", Value::Null, Value::Null),
        "event 0: \"read\" of specification register: expected an input with \"key\", a string, found nil"
    );
    assert_eq!(
        message("read", read("a"), Value::Bool(true)),
        "event 1: \"read\" of specification register: expected a value or null as output, found true"
    );
    assert!(message("cas", cas("a", 1, 2), Value::Null).starts_with("event 1: \"cas\""));
    assert!(message("write", read("a"), Value::Null).contains("expected an input with \"value\""));
}

#[test]
fn an_unknown_specification_is_rejected() {
    let error = check("stack", &[], &Options::default()).expect_err("no such specification");
    assert_eq!(
        error.to_string(),
        "unknown specification \"stack\"; see `tribunal list specifications`"
    );
}
