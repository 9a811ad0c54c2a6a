//! Acknowledged writes must be present at the end of a run, whatever the consistency model.

use tribunal_checker::sensitivity::sensitivity;
use tribunal_checker::{Consistency, Options, check, durability};
use tribunal_history::{AnomalyClass, Event, Outcome, Phase, PhaseEvent, Seq, Value};

use crate::support::History;

fn json(text: &str) -> Value {
    serde_json::from_str(text).expect("a value")
}

/// Builds a history from lines of `PROCESS FUNCTION INPUT OUTPUT`, where the output may be `info` or `fail`. A line
/// `--` starts the final reads, `heal` ends the faults, and `liveness` starts that phase.
pub(crate) fn history(lines: &str) -> Vec<Event> {
    let mut history = History::default();
    for line in lines.lines().map(str::trim).filter(|line| !line.is_empty()) {
        let [process, function, input, output] = line.split(' ').collect::<Vec<_>>()[..] else {
            let seq = Seq(history.events.len() as u64);
            let time_ns = seq.0 * 1_000_000;
            let phase = match line {
                "heal" => Phase::Heal,
                "liveness" => Phase::Liveness,
                _ => Phase::FinalReads,
            };
            history.events.push(Event::Phase(PhaseEvent { seq, time_ns, phase }));
            continue;
        };
        let process = process.parse().expect("a process");
        history.invoke(process, function, json(input));
        match output {
            "info" => history.info(process),
            "fail" => history.fail(process),
            output => history.ok(process, json(output)),
        };
    }
    history.events
}

/// Checks the writes followed by each of the final reads, and compares the class of the first finding.
#[track_caller]
fn assert_findings(specification: &str, writes: &str, cases: &[(&str, Option<AnomalyClass>)]) {
    for (reads, expected) in cases {
        let events = history(&format!("{writes}\n--\n{reads}"));
        let checked = durability::check(specification, &events).expect("there are final reads");
        assert_eq!(
            checked.findings.first().map(|finding| finding.class),
            *expected,
            "{reads}"
        );
        let verdict = expected.map_or(Outcome::Pass, |_| Outcome::Fail);
        assert_eq!(checked.property.verdict, verdict, "{reads}");
    }
}

const LOST: Option<AnomalyClass> = Some(AnomalyClass::LostWrite);

#[test]
fn detects_lost_append_in_serializable_history() {
    let writes = r#"
        0 txn [["append","x",1]] [["append","x",1]]
        0 txn [["append","x",2]] [["append","x",2]]
        1 txn [["append","x",3]] info"#;
    let read = |process, list| format!(r#"{process} txn [["r","x",null]] [["r","x",{list}]]"#) + "\n";
    let lagging = read(2, "[1]") + &read(3, "[1,2]");
    let cases = [(&*read(2, "[1]"), LOST), (&read(2, "null"), LOST), (&lagging, None)];
    assert_findings("list-append", writes, &cases);

    let options = Options {
        consistency: Some(Consistency::Serializable),
        ..Options::default()
    };
    let events = history(&format!("{writes}\n--\n{}", read(2, "[1]")));
    assert_eq!(
        check("list-append", &events, &options).expect("checked").outcome,
        Outcome::Pass
    );
}

#[test]
fn store_that_has_not_recovered_has_lost_nothing_yet() {
    for (response, verdict) in [
        ("null", Outcome::Fail),
        ("fail", Outcome::Vacuous),
        ("info", Outcome::Vacuous),
    ] {
        let events = history(&format!(
            r#"0 write {{"key":"x","value":1}} null
            heal
            liveness
            1 write {{"key":"y","value":2}} {response}
            --
            2 read {{"key":"x"}} null"#
        ));
        let checked = durability::check("register", &events).expect("there are final reads");
        assert_eq!(checked.property.verdict, verdict, "{response}");
        assert_eq!(checked.findings.is_empty(), verdict != Outcome::Fail);
    }
}

#[test]
fn detects_lost_adds_in_sets_and_counters() {
    let writes =
        "0 add {\"value\":1} null\n0 add {\"value\":2} null\n1 add {\"value\":4} info\n2 add {\"value\":8} fail";
    assert_findings(
        "set",
        writes,
        &[("3 read null [2,1]", None), ("3 read null [1,4]", LOST)],
    );
    let cases = [
        ("3 read null 3", None),
        ("3 read null 7", None),
        ("3 read null 2", LOST),
    ];
    assert_findings("counter", writes, &cases);
}

#[test]
fn pass_claims_only_the_writes_whose_keys_were_read() {
    for (specification, write, read) in [
        (
            "register",
            r#"write {"key":"KEY","value":1} null"#,
            r#"read {"key":"x"} 1"#,
        ),
        ("set", r#"add {"key":"KEY","value":1} null"#, r#"read {"key":"x"} [1]"#),
        (
            "rw-register",
            r#"txn [["w","KEY",1]] [["w","KEY",1]]"#,
            r#"txn [["r","x",null]] [["r","x",1]]"#,
        ),
    ] {
        for (keys, verdict, detail) in [
            (&["x"][..], Outcome::Pass, "every acknowledged write (1)"),
            (&["x", "y", "z"], Outcome::Pass, "that they can show (1 of 3)"),
            (&["y"], Outcome::Vacuous, "no key with an acknowledged write"),
        ] {
            let writes: Vec<_> = keys
                .iter()
                .map(|key| format!("0 {}", write.replace("KEY", key)))
                .collect();
            let events = history(&format!("{}\n--\n1 {read}", writes.join("\n")));
            let property = durability::check(specification, &events)
                .expect("there are final reads")
                .property;
            assert_eq!(property.verdict, verdict, "{specification}: {keys:?}");
            assert!(property.detail.contains(detail), "{specification}: {}", property.detail);
        }
    }
}

#[test]
fn pass_does_not_claim_writes_to_a_key_with_a_delete() {
    let deleted = r#"0 write {"key":"x","value":1} null
        0 delete {"key":"x"} {"deleted":true}
        0 write {"key":"x","value":2} null"#;
    let reads = r#"1 read {"key":"x"} null
        1 read {"key":"y"} 1"#;
    let check = |other| durability::check("register", &history(&format!("{deleted}\n{other}\n--\n{reads}")));
    assert_eq!(check(r#"0 read {"key":"y"} 1"#), None);

    let property = check(r#"0 write {"key":"y","value":1} null"#).expect("y").property;
    assert_eq!(property.verdict, Outcome::Pass);
    assert!(property.detail.contains("(1 of 3)"), "{}", property.detail);
}

#[test]
fn final_read_of_overwritten_value_is_lost_write() {
    let writes = r#"
        0 write {"key":"x","value":1} null
        1 read {"key":"x"} 1
        1 write {"key":"x","value":2} null
        2 write {"key":"x","value":3} null
        2 cas {"key":"x","expect":2,"value":4} {"swapped":false,"actual":3}"#;
    let cases = [
        (r#"3 read {"key":"x"} null"#, LOST),
        (r#"3 read {"key":"x"} 1"#, LOST),
        // Under a weak model, 3 may have come first.
        (r#"3 read {"key":"x"} 2"#, None),
        ("3 read {\"key\":\"x\"} 1\n4 read {\"key\":\"x\"} 3", None),
    ];
    assert_findings("register", writes, &cases);
}

#[test]
fn final_balances_must_match_transfers() {
    let writes = r#"
        0 read null {"0":50,"1":50}
        0 transfer {"value":{"from":0,"to":1,"amount":5}} null
        1 transfer {"value":{"from":0,"to":1,"amount":2}} info
        2 transfer {"value":{"from":0,"to":1,"amount":9}} fail"#;
    let cases = [
        ("3 read null [45,55]", None),
        ("3 read null [43,57]", None),
        ("3 read null [50,50]\n4 read null [45,55]", None),
        ("3 read null [50,50]", LOST),
        ("3 read null [36,64]", Some(AnomalyClass::WrongAnswer)),
    ];
    assert_findings("bank", writes, &cases);
}

#[test]
fn durability_needs_writes_and_final_reads() {
    let check = |lines| durability::check("set", &history(lines)).map(|checked| checked.property.verdict);
    assert_eq!(
        check("0 add {\"value\":1} fail\n--\n1 read null []"),
        Some(Outcome::Vacuous)
    );
    assert_eq!(check("0 add {\"value\":1} null\n--\n1 read null info"), None);
    assert_eq!(check("0 add {\"value\":1} null\n1 read null []"), None);
}

#[test]
fn initially_empty_accounts_may_go_negative_but_sum_to_zero() {
    let transfer = r#"0 transfer {"value":{"from":0,"to":1,"amount":3}} null"#;
    for (read, expected) in [
        (r#"{"0":-3,"1":3}"#, Outcome::Pass),
        (r#"{"0":-3,"1":3,"2":null}"#, Outcome::Pass),
        (r#"{"0":0,"1":3}"#, Outcome::Fail),
        (r#"{"0":-3,"1":0}"#, Outcome::Fail),
        (r#"{"0":-3,"1":10}"#, Outcome::Fail),
        // More than the transfer could have created: the accounts were funded.
        (r#"{"0":47,"1":53}"#, Outcome::Pass),
    ] {
        let events = history(&format!("{transfer}\n1 read null {read}\n1 read null {read}"));
        let result = check("bank", &events, &Options::default()).expect("checked");
        assert_eq!(result.outcome, expected, "{read}");
    }
}

#[test]
fn imported_accounts_may_not_be_overdrawn() {
    let mut history = History::default();
    history.nodes.insert(0, 0);
    history.invoke(0, "read", Value::Null).ok(0, json("[-3,3]"));
    let result = check("bank", &history.events, &Options::default()).expect("checked");
    assert_eq!(result.outcome, Outcome::Fail);
}

#[test]
fn queue_durability_needs_drained_queue() {
    let enqueues = "0 enqueue {\"value\":1} null\n0 enqueue {\"value\":2} null\n1 dequeue null 1";
    for (lines, expected) in [
        (enqueues.to_owned(), Outcome::Vacuous),
        (format!("1 drain null []\n{enqueues}"), Outcome::Vacuous),
        (
            "0 enqueue {\"value\":1} fail\n1 drain null []".to_owned(),
            Outcome::Vacuous,
        ),
        (format!("{enqueues}\n1 dequeue null 2"), Outcome::Pass),
        (format!("{enqueues}\n1 drain null [2]"), Outcome::Pass),
    ] {
        let result = check("total-queue", &history(&lines), &Options::default()).expect("checked");
        assert_eq!(result.outcome, expected, "{lines}");
    }
}

#[test]
fn detects_injected_errors_in_banks_queues_and_ids() {
    let transfer = r#"0 transfer {"value":{"from":0,"to":1,"amount":3}} null"#;
    let bank = format!("0 read null [0,0]\n{transfer}\n0 read null [-3,3]");
    let queue = "0 enqueue {\"value\":1} null\n1 drain null [1]";
    for (specification, lines, expected) in [
        (
            "bank",
            format!("{bank}\n--\n0 read null [-3,3]"),
            &[true, true, true][..],
        ),
        ("bank", bank, &[true, false, false]),
        ("total-queue", queue.to_owned(), &[true, true]),
        ("total-queue", format!("2 dequeue null info\n{queue}"), &[false, true]),
        ("unique-ids", "0 generate null 1\n0 generate null 2".to_owned(), &[true]),
    ] {
        let found = sensitivity(specification, &history(&lines), 5, &Options::default());
        let found = found.expect("checked").expect("it passes").caught;
        assert!(found.iter().all(|kind| kind.tried > 0), "{lines}: {found:?}");
        let detected: Vec<bool> = found.iter().map(|kind| kind.caught == kind.tried).collect();
        assert_eq!(detected, expected, "{lines}");
    }
}

#[test]
fn transactional_register_must_not_end_empty_or_with_an_overwritten_value() {
    let writes = r#"0 txn [["w","x",1]] [["w","x",1]]
        1 txn [["r","x",null],["w","x",2]] [["r","x",1],["w","x",2]]
        1 txn [["w","x",3]] [["w","x",3]]
        2 txn [["r","x",null],["w","x",4]] info"#;
    let read = |value: &str| format!("3 txn [[\"r\",\"x\",null]] [[\"r\",\"x\",{value}]]\n");
    let lost = Some(AnomalyClass::LostWrite);
    assert_findings(
        "rw-register",
        writes,
        &[
            (&read("null"), lost),
            (&read("1"), lost),
            (&read("2"), None),
            (&read("3"), None),
            (&read("4"), None),
            (&(read("null") + &read("3")), None),
        ],
    );
}
