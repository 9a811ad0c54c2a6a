//! Small histories, each with one thing that is wrong or only looks wrong.

use tribunal_history::AnomalyClass::{
    DuplicateElements, FailedTookEffect, LostWrite, NotLinearizable, PhantomValue, SessionGuarantee, StaleRead,
    WrongAnswer,
};
use tribunal_history::Ending::{Fail, Info, Ok};
use tribunal_history::{Completion, Invocation, NodeId, PhaseEvent};

use super::*;

/// An operation: its node, function, input, ending and output.
type Row<'a> = (u16, &'a str, &'a str, Ending, &'a str);

/// The start of the final reads.
const FINAL: Row<'static> = (0, "", "null", Ok, "null");

const PASS: (Outcome, Vec<AnomalyClass>) = (Outcome::Pass, Vec::new());

/// Returns the events of operations that follow each other at intervals of 2 ms. Each node has one client.
fn events(rows: &[Row<'_>]) -> Vec<Event> {
    let mut events = Vec::new();
    for (index, &(node, function, input, ending, output)) in (1..).zip(rows) {
        let seq = Seq(2 * index);
        let time_ns = 2_000_000 * index;
        let process = ProcessId(node.into());
        if function.is_empty() {
            let phase = Phase::FinalReads;
            events.push(Event::Phase(PhaseEvent { seq, time_ns, phase }));
            continue;
        }
        events.push(Event::Invoke(Invocation {
            seq,
            time_ns,
            process,
            node: NodeId(node),
            function: function.to_owned(),
            input: serde_json::from_str(input).expect("an input"),
        }));
        let mut end = Completion::new(Seq(seq.0 + 1), time_ns, process);
        end.output = serde_json::from_str(output).expect("an output");
        events.push(match ending {
            Ok => Event::Ok(end),
            Fail => Event::Fail(end),
            Info => Event::Info(end),
        });
    }
    events
}

/// Returns the outcome of a history and the classes of its findings.
fn check_history<G: Guarantee>(rows: &[Row<'_>]) -> (Outcome, Vec<AnomalyClass>) {
    let result = check_guarantee::<G>(&events(rows), &Options::default()).expect("a well-formed history");
    let classes = result.findings.iter().map(|finding| finding.class);
    (result.outcome, classes.collect())
}

fn violation(class: AnomalyClass) -> (Outcome, Vec<AnomalyClass>) {
    (Outcome::Fail, vec![class])
}

const ONE: Row<'static> = (1, "broadcast", r#"{"value":1}"#, Ok, "null");
const TWO: Row<'static> = (1, "broadcast", r#"{"value":2}"#, Ok, "null");

fn read(node: u16, result: &str) -> Row<'_> {
    (node, "read", "null", Ok, result)
}

#[test]
fn only_final_reads_must_have_every_message() {
    let broadcast = check_history::<Broadcast>;
    let has = read(2, "[1]");
    let lacks = read(2, "[]");
    assert_eq!(broadcast(&[ONE, read(2, "null"), FINAL, read(1, "[1]"), has]), PASS);
    assert_eq!(broadcast(&[ONE, FINAL, lacks, has]), PASS);
    assert_eq!(
        broadcast(&[ONE, has, FINAL, lacks, read(1, "[1]")]),
        violation(LostWrite)
    );
    assert_eq!(broadcast(&[ONE, FINAL, has, lacks]), violation(LostWrite));
    assert_eq!(broadcast(&[ONE, FINAL, read(1, "[1,1]")]), violation(DuplicateElements));
    assert_eq!(broadcast(&[has, ONE, FINAL, has]), violation(PhantomValue));
    let attempt = |ending| (1, "broadcast", r#"{"value":1}"#, ending, "null");
    assert_eq!(broadcast(&[attempt(Fail), FINAL, has]), violation(FailedTookEffect));
    assert_eq!(broadcast(&[attempt(Fail), ONE, FINAL, has]), PASS);
    for result in ["[2]", "[1,2]"] {
        assert_eq!(broadcast(&[TWO, attempt(Info), FINAL, read(2, result)]), PASS);
    }
    assert_eq!(
        broadcast(&[ONE, lacks, has]),
        PASS,
        "without phases, the last read decides"
    );
    assert_eq!(broadcast(&[ONE, has, lacks]), violation(LostWrite));
}

#[test]
fn broadcast_without_writes_or_final_reads_does_not_pass() {
    let outcome = |rows: &[Row<'_>]| check_history::<Broadcast>(rows).0;
    assert_eq!(outcome(&[FINAL, read(1, "[]")]), Outcome::Vacuous);
    assert_eq!(outcome(&[ONE, read(1, "[1]"), FINAL]), Outcome::Vacuous);
    assert_eq!(outcome(&[ONE, read(1, "[1]"), TWO]), Outcome::Vacuous);
    let silent = (2, "read", "null", Fail, "null");
    assert_eq!(outcome(&[ONE, FINAL, read(1, "[1]"), silent]), Outcome::Vacuous);
    assert_eq!(
        outcome(&[ONE, TWO, FINAL, read(1, "[]"), read(1, "[1]")]),
        Outcome::Unknown
    );
}

#[test]
fn stable_latencies_end_at_the_last_stale_read() {
    let rows = [ONE, TWO, read(2, "[2]"), read(2, "[2]"), FINAL, read(2, "[1,2]")];
    let result = check_guarantee::<Broadcast>(&events(&rows), &Options::default()).expect("a well-formed history");
    let expected = "stable-latencies {0 0, 0.5 6, 0.95 6, 0.99 6, 1 6} ms";
    assert!(result.detail.as_str().ends_with(expected), "{}", result.detail);
}

#[test]
fn a_counter_may_omit_only_indeterminate_additions() {
    let add = |delta, ending| (1, "add", delta, ending, "null");
    let three = add(r#"{"value":3}"#, Ok);
    let others = [add(r#"{"value":7}"#, Fail), add(r#"{"value":-2}"#, Info)];
    let outcome = |last| check_history::<PnCounter>(&[three, others[0], others[1], FINAL, read(2, last)]).0;
    let expected = [Outcome::Pass, Outcome::Pass, Outcome::Fail, Outcome::Fail];
    assert_eq!(["3", "1", "2", "10"].map(outcome), expected);
    assert_eq!(
        check_history::<GCounter>(&[three, FINAL, read(2, "0")]),
        violation(LostWrite)
    );
    assert_eq!(
        check_history::<GCounter>(&[three, FINAL, read(2, "6")]),
        violation(WrongAnswer)
    );

    // The sums of 40 powers of two are too many to list.
    let powers = (0..40)
        .map(|power| format!(r#"{{"value":{}}}"#, 1_u64 << power))
        .collect_vec();
    let mut rows = powers
        .iter()
        .map(|power| (1, "add", power.as_str(), Info, "null"))
        .collect_vec();
    rows.extend([three, FINAL, read(2, "123456"), read(3, "2")]);
    assert_eq!(check_history::<GCounter>(&rows), violation(LostWrite));
}

#[test]
fn echo_response_must_equal_request() {
    let echo = |response| check_history::<Echo>(&[(1, "echo", r#"{"value":"a"}"#, Ok, response)]);
    assert_eq!(echo(r#""a""#), PASS);
    assert_eq!(echo(r#""b""#), violation(WrongAnswer));
}

const FIRST: Row<'static> = (1, "send", r#"{"key":"k","message":10}"#, Ok, r#"{"offset":0}"#);
const SECOND: Row<'static> = (1, "send", r#"{"key":"k","message":11}"#, Ok, r#"{"offset":4}"#);
const BOTH: Row<'static> = poll(r#"{"messages":{"k":[[0,10],[4,11]]}}"#);

const fn poll(result: &str) -> Row<'_> {
    (2, "poll", r#"{"offsets":{"k":0}}"#, Ok, result)
}

#[test]
fn classifies_each_log_violation() {
    let kafka = check_history::<Kafka>;
    let head = poll(r#"{"messages":{"k":[[0,10]]}}"#);
    let tail = poll(r#"{"messages":{"k":[[4,11]]}}"#);
    let from_one = |result| (2, "poll", r#"{"offsets":{"k":1}}"#, Ok, result);
    assert_eq!(kafka(&[FIRST, SECOND, head, BOTH]), PASS);
    assert_eq!(kafka(&[FIRST, SECOND, head, FINAL]).0, Outcome::Vacuous);
    assert_eq!(kafka(&[FIRST, SECOND, FINAL, head]).0, Outcome::Unknown);
    for empty in [r#"{"messages":{}}"#, r#"{"messages":{"k":null}}"#] {
        assert_eq!(
            kafka(&[FIRST, SECOND, FINAL, head, from_one(empty)]),
            violation(LostWrite)
        );
    }
    assert_eq!(kafka(&[FIRST, SECOND, tail]), violation(LostWrite));
    assert_eq!(kafka(&[FIRST, SECOND, BOTH, tail]), violation(SessionGuarantee));
    assert_eq!(kafka(&[FIRST, SECOND, from_one(BOTH.4)]), violation(SessionGuarantee));
    assert_eq!(kafka(&[FIRST, BOTH]), violation(PhantomValue));
    let same_offset = (1, "send", SECOND.2, Ok, FIRST.4);
    assert_eq!(kafka(&[FIRST, same_offset, head]), violation(WrongAnswer));
    let twice = poll(r#"{"messages":{"k":[[0,10],[1,10]]}}"#);
    assert_eq!(kafka(&[FIRST, twice]), violation(DuplicateElements));
}

/// A final poll that shows the end of the log.
const END: Row<'static> = (2, "poll", r#"{"offsets":{"k":5}}"#, Ok, r#"{"messages":{}}"#);

#[test]
fn durable_log_must_keep_acknowledged_and_polled_messages() {
    let log = check_history::<DurableLog>;
    let head = poll(r#"{"messages":{"k":[[0,10]]}}"#);
    let ends_early = (2, "poll", r#"{"offsets":{"k":1}}"#, Ok, END.4);
    let on_n3 = |row: Row<'static>| (3, row.1, row.2, row.3, row.4);
    assert_eq!(log(&[FIRST, SECOND, FINAL, BOTH, END]), PASS);
    assert_eq!(log(&[FIRST, SECOND, BOTH, FINAL]).0, Outcome::Vacuous);
    assert_eq!(log(&[FIRST, SECOND, FINAL, head]).0, Outcome::Unknown);
    for send in [SECOND, (1, "send", SECOND.2, Info, "null")] {
        let truncated = [FIRST, send, BOTH, FINAL, head, ends_early];
        assert_eq!(log(&truncated), violation(LostWrite));
        assert_eq!(check_history::<Kafka>(&truncated), PASS);
    }
    // A replica that lags is not accused, whether or not the other one gets to the end.
    for other in [head, BOTH] {
        let lagging = [FIRST, SECOND, FINAL, head, ends_early, on_n3(other)];
        assert_eq!(log(&lagging).0, Outcome::Unknown);
    }
    // A run that ends early has no final polls.
    let tail = r#"{"messages":{"k":[[4,11]]}}"#;
    assert_eq!(log(&[FIRST, SECOND, poll(tail), FINAL]), violation(LostWrite));
    let from_one = (2, "poll", r#"{"offsets":{"k":1}}"#, Ok, tail);
    assert_eq!(log(&[FIRST, SECOND, from_one, FINAL]).0, Outcome::Vacuous);
    let replaced = (1, "send", SECOND.2, Ok, FIRST.4);
    let rows = [
        FIRST,
        replaced,
        FINAL,
        poll(r#"{"messages":{"k":[[0,11]]}}"#),
        ends_early,
    ];
    assert_eq!(log(&rows), (Outcome::Fail, vec![LostWrite, WrongAnswer]));
}

#[test]
fn offsets_follow_the_order_of_sends() {
    assert_eq!(
        check_history::<DurableLog>(&[SECOND, FIRST, FINAL, BOTH, END]),
        violation(NotLinearizable)
    );
    // The same sends may overlap.
    let mut overlapping = events(&[SECOND, (3, FIRST.1, FIRST.2, Ok, FIRST.4), FINAL, BOTH, END]);
    overlapping.swap(1, 2);
    if let [_, Event::Invoke(second), Event::Ok(first), ..] = &mut overlapping[..] {
        std::mem::swap(&mut second.seq, &mut first.seq);
        std::mem::swap(&mut second.time_ns, &mut first.time_ns);
    }
    let result = check_guarantee::<DurableLog>(&overlapping, &Options::default());
    assert_eq!(result.expect("a well-formed history").outcome, Outcome::Pass);
}

#[test]
fn a_consumer_group_may_repeat_messages_but_not_skip_them() {
    let log = |group: &[Row<'_>]| check_history::<DurableLog>(&[&[FIRST, SECOND], group, &[FINAL, BOTH, END]].concat());
    let head = (3, "consume", "null", Ok, r#"{"messages":{"k":[[0,10]]}}"#);
    let tail = (4, "consume", "null", Ok, r#"{"messages":{"k":[[4,11]]}}"#);
    let unanswered = |ending| (5, "consume", "null", ending, "null");
    assert_eq!(log(&[head]), PASS);
    assert_eq!(log(&[head, tail, head]), PASS);
    assert_eq!(log(&[tail]), violation(SessionGuarantee));
    assert_eq!(log(&[unanswered(Info), tail]), PASS);
    assert_eq!(log(&[unanswered(Fail), tail]), violation(SessionGuarantee));
    assert_eq!(log(&[tail, unanswered(Info)]), violation(SessionGuarantee));
}

#[test]
fn a_listed_offset_must_not_skip_uncommitted_messages() {
    let commit = (3, "commit_offsets", r#"{"offsets":{"k":0}}"#, Info, "null");
    for (offset, expected) in [(-1, PASS), (0, PASS), (1, PASS), (5, violation(WrongAnswer))] {
        let listed = format!(r#"{{"offsets":{{"k":{offset}}}}}"#);
        let list = (2, "list_committed_offsets", r#"{"keys":["k"]}"#, Ok, listed.as_str());
        assert_eq!(
            check_history::<Kafka>(&[FIRST, SECOND, BOTH, commit, list]),
            expected,
            "{offset}"
        );
    }
}

#[test]
fn offsets_may_be_strings() {
    for offset in [r#"{"offset":"4"}"#, r#"{"offset":"4.0"}"#] {
        assert_eq!(
            check_history::<Kafka>(&[FIRST, (1, "send", SECOND.2, Ok, offset), BOTH]),
            PASS
        );
    }
}

#[test]
fn accepts_jepsen_log_format() {
    let send = (
        1,
        "send",
        r#"{"value":[["send","p",5]]}"#,
        Ok,
        r#"[["send","p",[0,5]]]"#,
    );
    let other = (
        1,
        "send",
        r#"{"value":[["send","p",6]]}"#,
        Ok,
        r#"[["send","p",[0,6]]]"#,
    );
    let poll = |result| (2, "poll", r#"{"value":[["poll"]]}"#, Ok, result);
    let five = poll(r#"[["poll",{"p":[[0,5]]}]]"#);
    assert_eq!(check_history::<Kafka>(&[send, five]), PASS);
    assert_eq!(check_history::<Kafka>(&[send, other, five]), violation(WrongAnswer));
    assert_eq!(
        check_history::<Kafka>(&[send, poll(r#"[["poll",{}]]"#)]),
        violation(LostWrite)
    );
}

#[test]
fn each_element_of_a_listing_appears_and_disappears_once() {
    let listing = check_history::<ListingGuarantee>;
    let add = |ending| (1, "add", r#"{"value":1}"#, ending, "null");
    let remove = |ending| (1, "remove", r#"{"value":1}"#, ending, "null");
    let list = |result| (2, "list", "null", Ok, result);
    let with = list("[1]");
    let without = list("[]");
    assert_eq!(listing(&[without, add(Ok), with, remove(Ok), FINAL, without]), PASS);
    assert_eq!(listing(&[add(Ok), remove(Info), with, FINAL, without]), PASS);
    assert_eq!(listing(&[add(Info), without, FINAL, with]).0, Outcome::Vacuous);
    assert_eq!(listing(&[add(Ok), with, FINAL]).0, Outcome::Vacuous);
    for (rows, class) in [
        (&[add(Ok), without][..], LostWrite),
        (&[add(Info), with, without], LostWrite),
        (&[add(Ok), without, with], StaleRead),
        (&[add(Ok), without, remove(Ok)], StaleRead),
        (&[add(Ok), remove(Fail), without], StaleRead),
        (&[add(Ok), remove(Ok), with], StaleRead),
        (&[add(Ok), remove(Info), without, with], StaleRead),
        (&[add(Fail), with], FailedTookEffect),
        (&[with, add(Ok)], PhantomValue),
        (&[add(Ok), list("[1,1]")], DuplicateElements),
    ] {
        assert_eq!(listing(rows), violation(class), "{rows:?}");
    }
}

#[test]
fn injected_errors_are_caught_unless_indeterminate_writes_hide_them() {
    fn detection_counts<G: Guarantee>(rows: &[Row<'_>]) -> Vec<(usize, usize)> {
        let result = measure_sensitivity::<G>(&events(rows), 20, &Options::default());
        let kinds = result.expect("a well-formed history").expect("it has writes").caught;
        kinds.iter().map(|kind| (kind.caught, kind.tried)).collect()
    }
    assert_eq!(
        detection_counts::<Broadcast>(&[ONE, TWO, FINAL, read(2, "[1,2]")]),
        [(2, 2); 2]
    );
    assert_eq!(
        detection_counts::<Kafka>(&[FIRST, SECOND, FINAL, BOTH, END]),
        [(2, 2); 2]
    );
    assert_eq!(
        detection_counts::<DurableLog>(&[FIRST, SECOND, FINAL, BOTH, END]),
        [(2, 2); 2]
    );
    let add = |node, ending| (node, "add", r#"{"value":1}"#, ending, "null");
    let rows = [add(1, Ok), add(3, Info), FINAL, read(2, "2")];
    assert_eq!(detection_counts::<GCounter>(&rows), [(0, 1), (1, 1)]);
}
