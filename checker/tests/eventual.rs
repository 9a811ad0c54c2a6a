//! Promises that are weaker than linearizability: eventual consistency, sessions on sets, and at-least-once queues.
//!
//! The processes 0 and 1 use different nodes.

use tribunal_checker::{Consistency, Options, check, convergence};
use tribunal_history::AnomalyClass::{self, FailedTookEffect, LostWrite, MembersDiffer, PhantomValue};
use tribunal_history::Outcome;

use crate::durability::history;

/// Checks the operations followed by each ending, and compares the class of the first finding.
#[track_caller]
fn assert_findings(specification: &str, operations: &str, cases: &[(&str, Option<AnomalyClass>)]) {
    for (ending, expected) in cases {
        let events = history(&format!("{operations}\n{}", ending.replace("; ", "\n")));
        let verdict = check(specification, &events, &Options::default()).expect("a history");
        let found = (verdict.outcome, verdict.findings.first().map(|finding| finding.class));
        assert_eq!(
            found,
            (expected.map_or(Outcome::Pass, |_| Outcome::Fail), *expected),
            "{ending}"
        );
    }
}

const ADDS: &str = r#"
    0 add {"value":1} null
    1 read null null
    2 add {"value":2} info
    3 add {"value":3} fail"#;

#[test]
fn eventual_set_must_converge_on_acknowledged_elements() {
    assert_findings(
        "eventual-set",
        ADDS,
        &[
            ("--; 0 read null [1]; 1 read null [1]", None),
            ("--; 0 read null [1,2]; 1 read null [2,1]", None),
            ("--; 0 read null [1,2]; 1 read null [1]", Some(MembersDiffer)),
            ("--; 0 read null [2]; 1 read null [2]", Some(LostWrite)),
            ("1 read null [3]; --; 0 read null [1]", Some(FailedTookEffect)),
            ("1 read null [9]; --; 0 read null [1]", Some(PhantomValue)),
            // A single stale read is allowed only once a run has seen the same nodes agree.
            (
                "0 read null [1]; 1 read null [1]; --; 0 read null [1]; 1 read null []",
                Some(MembersDiffer),
            ),
            (
                "heal; 0 read null [1]; 1 read null [1]; --; 0 read null [1]; 1 read null []",
                None,
            ),
            (
                "heal; 0 read null [1]; --; 0 read null [1]; 1 read null []",
                Some(MembersDiffer),
            ),
        ],
    );
    let unread = check("eventual-set", &history(&format!("{ADDS}\n--")), &Options::default());
    assert_eq!(unread.expect("a history").outcome, Outcome::Vacuous);
    for (second, missing) in [("[]", 1), ("[1]", 0)] {
        let events = history(&format!("{ADDS}\n0 read null [1]\n1 read null {second}"));
        assert_eq!(convergence::missing("eventual-set", &events), missing);
    }
}

#[test]
fn eventual_counter_must_converge_on_possible_sum() {
    assert_findings(
        "eventual-counter",
        ADDS,
        &[
            ("--; 0 read null 1; 1 read null 1", None),
            ("--; 0 read null 3; 1 read null 3", None),
            ("--; 0 read null 3; 1 read null 1", Some(MembersDiffer)),
            ("--; 0 read null 0; 1 read null 0", Some(LostWrite)),
            ("1 read null 4; --; 0 read null 1", Some(PhantomValue)),
        ],
    );
}

#[test]
fn a_register_may_converge_on_any_write_that_was_not_superseded() {
    let writes = r#"
        0 write {"key":"k","value":1} null
        1 write {"key":"k","value":2} null
        1 write {"key":"k","value":3} null
        2 write {"key":"k","value":4} null
        3 read {"key":"k"} 4
        3 write {"key":"k","value":5} null"#;
    for ([first, second], expected) in [
        (["1", "1"], None),
        (["3", "3"], None),
        (["2", "2"], Some(LostWrite)),
        (["4", "4"], Some(LostWrite)),
        (["null", "null"], Some(LostWrite)),
        (["1", "3"], Some(MembersDiffer)),
        (["6", "6"], Some(PhantomValue)),
    ] {
        let ending = format!(r#"--; 0 read {{"key":"k"}} {first}; 1 read {{"key":"k"}} {second}"#);
        assert_findings("eventual-register", writes, &[(&ending, expected)]);
    }
}

#[test]
fn each_session_guarantee_rejects_only_its_own_set_anomaly() {
    use Consistency::{MonotonicReads, MonotonicWrites, ReadYourWrites, WritesFollowReads};
    let anomalies = [
        (MonotonicReads, r#"1 read null [1]; 1 read null []"#),
        (ReadYourWrites, r#"0 read null []"#),
        (MonotonicWrites, r#"0 add {"value":2} null; 1 read null [2]"#),
        (
            WritesFollowReads,
            r#"1 read null [1]; 1 add {"value":2} info; 2 read null [2]"#,
        ),
    ];
    for (violated, ending) in anomalies {
        // Client 9 exercises every guarantee, and keeps them all.
        let exercise = r#"9 read null []; 9 add {"value":8} null; 9 add {"value":9} null; 9 read null [8,9]"#;
        let events = history(&format!("{exercise}; 0 add {{\"value\":1}} null; {ending}").replace("; ", "\n"));
        for (model, _) in anomalies {
            let options = Options {
                consistency: Some(model),
                ..Options::default()
            };
            let expected = if model == violated {
                Outcome::Fail
            } else {
                Outcome::Pass
            };
            assert_eq!(
                check("set", &events, &options).expect("a history").outcome,
                expected,
                "{model}: {ending}"
            );
        }
    }
}

#[test]
fn only_an_indeterminate_dequeue_can_hide_a_lost_value() {
    let enqueues = "0 enqueue {\"value\":1} null\n0 enqueue {\"value\":2} null";
    assert_findings(
        "total-queue",
        enqueues,
        &[
            ("1 dequeue null 1; 2 dequeue null info; 1 drain null []", None),
            (
                "1 receive null 1; 2 receive null info; 1 drain null []",
                Some(LostWrite),
            ),
            (
                r#"1 receive null 1; 1 ack {"value":1} info; 2 receive null 1; 2 receive null 2; 2 drain null []"#,
                None,
            ),
            (r#"2 drain {"via":"dequeue"} info; 1 drain null []"#, Some(LostWrite)),
            (
                r#"1 drain {"via":"dequeue"} [1]; 1 dequeue null 2; 1 drain null []"#,
                None,
            ),
        ],
    );
    let events = history(&format!("{enqueues}\n1 dequeue null 1\n1 dequeue null null"));
    assert_eq!(convergence::missing("total-queue", &events), 1);
}
