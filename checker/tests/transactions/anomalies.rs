//! Each class of anomaly in the smallest history that shows it, and correct histories without any.

use std::assert_matches;

use tribunal_checker::{CheckError, Consistency, Options, check};
use tribunal_history::event::Invocation;
use tribunal_history::{AnomalyClass, Ending, Event, NodeId, Outcome, ProcessId, Seq, Value};

use super::history::{Txn, check_transactions, concurrent_txns, events, sequential_txns, txns_by_client};
use Consistency::{
    ReadCommitted, ReadUncommitted, Serializable, SnapshotIsolation, StrictSerializable, StrongSessionSerializable,
    StrongSessionSnapshotIsolation, StrongSnapshotIsolation,
};

/// Returns the class of the first finding and the number of its transactions, under the strongest model.
fn first_finding(txns: &[Txn]) -> (AnomalyClass, usize) {
    let result = check_transactions(txns, StrictSerializable);
    assert_eq!(result.outcome, Outcome::Fail, "{}", result.detail);
    let finding = &result.findings[0];
    assert!(finding.minimised.proved_again, "{}", finding.sentence);
    (finding.class, finding.operations.len())
}

/// Returns the strongest models that still hold, as the detail names them.
fn strongest_satisfied_models(txns: &[Txn]) -> String {
    let detail = check_transactions(txns, StrictSerializable).detail;
    let verdict = detail.as_str().split("; ").next().expect("the first part");
    let strongest = verdict.split(", but satisfies ").last().unwrap_or_default();
    strongest.replace(" and ", ", ")
}

fn holds(txns: &[Txn], model: Consistency) -> bool {
    match check_transactions(txns, model).outcome {
        Outcome::Pass => true,
        Outcome::Fail => false,
        other => panic!("{other:?}"),
    }
}

#[test]
fn serializable_history_is_valid() {
    let txns = sequential_txns(&["ax=1 ay=1", "rx=1 ax=2", "rx=1,2 ry=1", "ry=1 ay=2 ry=1,2", "rz="]);
    let result = check_transactions(&txns, StrictSerializable);
    assert_eq!(
        (result.outcome, result.certificates_verified),
        (Outcome::Pass, 1),
        "{}",
        result.detail
    );
    assert!(holds(
        &sequential_txns(&["wx=1", "rx=1 wx=2", "rx=2 ry="]),
        StrictSerializable
    ));
    // Nothing is read, so nothing can be wrong.
    assert_eq!(
        check_transactions(&concurrent_txns(&["ax=1", "ax=2"]), StrictSerializable).outcome,
        Outcome::Vacuous
    );
}

#[test]
fn detects_g0_write_cycle() {
    let txns = concurrent_txns(&["ax=1 ay=1", "ax=2 ay=2", "rx=1,2 ry=2,1"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::G0, 3));
    assert_eq!(strongest_satisfied_models(&txns), "not even read-uncommitted holds");
    let sentence = check_transactions(&txns, ReadUncommitted).findings[0]
        .full_sentence()
        .to_string();
    for part in [
        "T1 (client 0 on n1 at",
        "T1 must precede T2 (write-write on x): T1 appended 1 to x before T2 appended 2, as shown by a read of [1 2].",
        "T2 must precede T1 (write-write on y): T2 appended 2 to y before T1 appended 1, as shown by a read of [2 1].",
        "write cycle (G0)",
    ] {
        assert!(sentence.contains(part), "{part}: {sentence}");
    }
}

#[test]
fn detects_g1a_aborted_read() {
    let txns = concurrent_txns(&["fail ax=1", "rx=1"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::G1a, 2));
    assert_eq!(strongest_satisfied_models(&txns), "read-uncommitted");
    assert_eq!(
        first_finding(&concurrent_txns(&["fail wx=1", "rx=1"])).0,
        AnomalyClass::G1a
    );
    // Indeterminate is not failed: a transaction whose effect is seen has happened.
    assert!(holds(&concurrent_txns(&["info ax=1", "rx=1"]), StrictSerializable));
    assert!(holds(&concurrent_txns(&["info ax=1", "rx="]), StrictSerializable));
}

#[test]
fn detects_g1b_intermediate_read() {
    let txns = concurrent_txns(&["ax=1 ax=2", "rx=1", "rx=1,2"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::G1b, 2));
    assert_eq!(
        first_finding(&concurrent_txns(&["wx=1 wx=2", "rx=1"])),
        (AnomalyClass::G1b, 2)
    );
    assert!(holds(
        &concurrent_txns(&["ax=1 rx=1 ax=2", "rx=1,2"]),
        StrictSerializable
    ));
}

#[test]
fn detects_g1c_circular_information_flow() {
    let txns = concurrent_txns(&["ax=1 ry=1", "ay=1 rx=1"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::G1c, 2));
    assert_eq!(strongest_satisfied_models(&txns), "read-uncommitted");
    assert_eq!(
        first_finding(&concurrent_txns(&["wx=1 ry=1", "wy=1 rx=1"])),
        (AnomalyClass::G1c, 2)
    );
    // With an overwritten element instead of one of the reads.
    assert_eq!(
        first_finding(&concurrent_txns(&["ax=1 ry=1", "ax=2 ay=1", "rx=1,2"])).0,
        AnomalyClass::G1c
    );
}

#[test]
fn detects_g_single_read_skew() {
    let txns = concurrent_txns(&["ax=1 ay=1", "rx=1 ry="]);
    assert_eq!(first_finding(&txns), (AnomalyClass::GSingle, 2));
    assert_eq!(strongest_satisfied_models(&txns), "read-committed");
    assert!(!holds(&txns, SnapshotIsolation) && holds(&txns, ReadCommitted));
    assert_eq!(
        first_finding(&concurrent_txns(&["wx=1 wy=1", "rx=1 ry="])),
        (AnomalyClass::GSingle, 2)
    );
}

#[test]
fn detects_g_nonadjacent_long_fork() {
    let txns = concurrent_txns(&["ax=1", "ay=1", "rx=1 ry=", "rx= ry=1"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::GNonadjacent, 4));
    assert_eq!(strongest_satisfied_models(&txns), "read-committed");
    assert_eq!(
        first_finding(&concurrent_txns(&["wx=1", "wy=1", "rx=1 ry=", "rx= ry=1"])),
        (AnomalyClass::GNonadjacent, 4)
    );
}

/// None of these dependencies follows from a single observation.
#[test]
fn version_order_is_inferred_from_combined_constraints() {
    // The writes are concurrent with everything, and the reads go back.
    let at = |process, began, ended, steps: &str| Txn {
        process,
        began,
        ended,
        ending: Ending::Ok,
        steps: steps.to_owned(),
    };
    let back = [
        at(0, 0, 20, "wx=7"),
        at(1, 0, 21, "wx=8"),
        at(2, 1, 2, "rx=7"),
        at(3, 3, 4, "rx=8"),
        at(4, 5, 6, "rx=7"),
    ];
    assert!(holds(&back, Serializable) && holds(&back, StrongSessionSnapshotIsolation));
    assert!(!holds(&back, StrongSnapshotIsolation));
    let finding = &check_transactions(&back, StrictSerializable).findings[0];
    assert_eq!(
        (finding.class, finding.operations.len()),
        (AnomalyClass::GSingleRealtime, 5)
    );
    assert!(finding.minimised.proved_again);
    // By real time 7 comes first, by the order of the client last.
    let both = sequential_txns(&["wx=7", "rx=8", "rx=7"]);
    let both: Vec<Txn> = both.into_iter().chain([at(9, 0, 1, "wx=8")]).collect();
    let both: Vec<Txn> = both
        .into_iter()
        .map(|txn| Txn {
            process: if txn.steps.starts_with('r') { 5 } else { txn.process },
            ending: if txn.process == 9 { Ending::Info } else { txn.ending },
            ..txn
        })
        .collect();
    assert!(holds(&both, StrongSessionSerializable));
    assert_eq!(first_finding(&both).0, AnomalyClass::GSingleRealtime);
    // A transaction that read both versions of y shows the order in which those of x were written.
    let by_another_key = concurrent_txns(&["wx=1 wy=1", "ry=1 wx=2 wy=2", "ry=2 rx=1"]);
    assert!(holds(&by_another_key, ReadCommitted) && !holds(&by_another_key, SnapshotIsolation));
    // Later reads of a transaction count as well, as far as a model allows them to differ.
    assert!(!holds(&concurrent_txns(&["wx=1 wx=2", "rx= rx=1"]), ReadCommitted));
    assert!(!holds(
        &concurrent_txns(&["wx=1 ry= ry=1", "wy=1 rx= rx=1"]),
        ReadCommitted
    ));
    assert!(holds(&concurrent_txns(&["wx=1", "wx=2", "rx=1 rx=2"]), ReadCommitted));
}

#[test]
fn appends_of_one_transaction_keep_their_order() {
    for read in ["rx=2,1", "rx=2"] {
        let txns = concurrent_txns(&["ax=1 ax=2", read]);
        let result = check_transactions(&txns, SnapshotIsolation);
        let mut classes = result.findings.iter().map(|finding| finding.class);
        assert!(
            classes.any(|class| class == AnomalyClass::Internal),
            "{read}: {}",
            result.detail
        );
    }
    assert!(!holds(
        &concurrent_txns(&["ax=1 ax=2", "rx= rx=1", "rx=1,2"]),
        ReadCommitted
    ));
}

#[test]
fn detects_g2_item_write_skew() {
    let txns = concurrent_txns(&["rx= ay=1", "ry= ax=1"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::G2Item, 2));
    assert_eq!(strongest_satisfied_models(&txns), "strong-snapshot-isolation");
    assert!(holds(&txns, SnapshotIsolation) && !holds(&txns, Serializable));
    assert_eq!(
        first_finding(&concurrent_txns(&["rx= wy=1", "ry= wx=1"])),
        (AnomalyClass::G2Item, 2)
    );
}

#[test]
fn detects_lost_update() {
    let txns = concurrent_txns(&["ax=1", "rx=1 ax=2", "rx=1 ax=3", "rx=1,2,3"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::LostUpdate, 2));
    assert_eq!(strongest_satisfied_models(&txns), "read-committed");
    // The update is lost even if no transaction reads the result.
    assert_eq!(
        first_finding(&concurrent_txns(&["rx= ax=2", "rx= ax=3"])),
        (AnomalyClass::LostUpdate, 2)
    );
    assert_eq!(
        first_finding(&concurrent_txns(&["wx=1", "rx=1 wx=2", "rx=1 wx=3"])),
        (AnomalyClass::LostUpdate, 2)
    );
}

#[test]
fn detects_internal_inconsistency() {
    for steps in [
        "ax=1 rx=",
        "rx=1 rx=",
        "rx=1 ax=9 rx=1",
        "ax=9 rx=1",
        "rx=1 ax=9 rx=1,9,2",
    ] {
        let txns = concurrent_txns(&[steps, "ax=2", if steps.contains("ax=1 ") { "ay=1" } else { "ax=1" }]);
        let result = check_transactions(&txns, Serializable);
        let classes: Vec<_> = result.findings.iter().map(|finding| finding.class).collect();
        assert!(classes.contains(&AnomalyClass::Internal), "{steps}: {classes:?}");
    }
    assert_eq!(
        first_finding(&concurrent_txns(&["wx=1 rx="])),
        (AnomalyClass::Internal, 1)
    );
    assert_eq!(
        first_finding(&concurrent_txns(&["rx=1 wx=1"])),
        (AnomalyClass::Internal, 1)
    );
    // It reads an element that it appends later.
    assert_eq!(
        first_finding(&concurrent_txns(&["rx=1 ax=1"])),
        (AnomalyClass::Internal, 1)
    );
}

#[test]
fn reports_impossible_list_contents() {
    assert_eq!(
        first_finding(&concurrent_txns(&["ax=1", "rx=1,1"])).0,
        AnomalyClass::DuplicateElements
    );
    assert_eq!(
        first_finding(&concurrent_txns(&["ax=1", "rx=1,7"])).0,
        AnomalyClass::PhantomValue
    );
    assert_eq!(
        first_finding(&concurrent_txns(&["rx=7", "wy=1"])).0,
        AnomalyClass::PhantomValue
    );
    let txns = concurrent_txns(&["ax=1", "ax=2", "rx=1,2", "rx=2"]);
    assert_eq!(first_finding(&txns), (AnomalyClass::IncompatibleOrder, 2));
    assert_eq!(strongest_satisfied_models(&txns), "read-uncommitted");
    let txns = concurrent_txns(&["fail ax=1", "ax=2", "rx=1,2"]);
    let result = check_transactions(&txns, ReadCommitted);
    let classes: Vec<_> = result.findings.iter().map(|finding| finding.class).collect();
    assert!(classes.contains(&AnomalyClass::DirtyUpdate) && classes.contains(&AnomalyClass::G1a));
}

#[test]
fn a_stale_read_is_serializable_and_not_strict_serializable() {
    let txns = sequential_txns(&["ax=1", "rx=", "rx=1"]);
    assert!(holds(&txns, Serializable) && holds(&txns, StrongSessionSerializable));
    assert_eq!(first_finding(&txns), (AnomalyClass::GSingleRealtime, 2));
    assert_eq!(strongest_satisfied_models(&txns), "strong-session-serializable");
    let sentence = check_transactions(&txns, StrictSerializable).findings[0]
        .full_sentence()
        .to_string();
    let said = "Client 1 on n2 read x as [] at 2.501 s, although the append of 1 by client 0 on n1 had completed at \
                1.000 s. This is a stale read.";
    assert_eq!(sentence, said);
    let registers = sequential_txns(&["wx=1", "wx=2", "rx=1"]);
    assert!(holds(&registers, Serializable));
    assert_eq!(first_finding(&registers).0, AnomalyClass::GSingleRealtime);
    // An indeterminate transaction may take effect after its client gave up.
    assert!(holds(
        &sequential_txns(&["info ax=1", "rx=", "rx=1"]),
        StrictSerializable
    ));
}

#[test]
fn missing_own_write_violates_strong_session_models() {
    let txns = txns_by_client(&[&["ax=1", "rx="], &["rx=1"]]);
    assert!(holds(&txns, Serializable));
    assert!(!holds(&txns, StrongSessionSnapshotIsolation) && !holds(&txns, StrongSnapshotIsolation));
    let result = check_transactions(&txns, StrongSessionSerializable);
    assert_eq!(
        result.findings[0].class,
        AnomalyClass::GSingleProcess,
        "{}",
        result.detail
    );
}

#[test]
fn every_cycle_class_has_realtime_variant() {
    // The last read shows that the first two transactions, which were sequential, were applied in the wrong order.
    let found = |txns: &[Txn]| check_transactions(txns, StrictSerializable).findings[0].class;
    assert_eq!(
        found(&sequential_txns(&["ax=1", "ax=2", "rx=2,1"])),
        AnomalyClass::G0Realtime
    );
    assert_eq!(found(&sequential_txns(&["rx=1", "ax=1"])), AnomalyClass::G1cRealtime);
    // T0 misses T1, T1 misses T2, and T2 had ended before T0 began.
    let late = |process, began, ended, steps: &str| Txn {
        process,
        began,
        ended,
        ending: Ending::Ok,
        steps: steps.to_owned(),
    };
    let txns = [
        late(0, 0, 2, "ay=1"),
        late(1, 1, 6, "ry= ax=1"),
        late(2, 4, 8, "rx= rz="),
    ];
    assert_eq!(found(&txns), AnomalyClass::G2ItemRealtime);
    assert!(holds(&txns, StrongSnapshotIsolation) && holds(&txns, StrongSessionSerializable));
}

#[test]
fn reports_shortest_cycle_of_each_graph_component() {
    let txns = concurrent_txns(&[
        "ax=1 ay=1",
        "rx=1 ry=",
        // Three transactions in a cycle, two of which form a shorter one.
        "au=1 rv=1",
        "av=1 rw=1",
        "aw=1 ru=1 rv=",
    ]);
    let result = check_transactions(&txns, Serializable);
    let found: Vec<_> = result
        .findings
        .iter()
        .map(|finding| (finding.class, finding.operations.len()))
        .collect();
    assert_eq!(
        found,
        [(AnomalyClass::GSingle, 2), (AnomalyClass::G1c, 3)],
        "{result:?}"
    );
}

/// Figure 2 of the Elle paper: T3 misses the 8 of T1, T2 sees it, and the 3 of T3 comes after what T2 saw.
#[test]
fn elle_paper_example_is_read_skew() {
    let txns = concurrent_txns(&[
        "a253=1 a253=3 a253=4 a255=2 a255=3 a255=4 a255=5 a256=1 a256=2",
        "a255=8 r253=1,3,4",
        "a256=4 r255=2,3,4,5,8 r256=1,2,4 r253=1,3,4",
        "a250=10 r253=1,3,4 r255=2,3,4,5 a256=3",
    ]);
    assert_eq!(first_finding(&txns), (AnomalyClass::GSingle, 3));
    assert_eq!(strongest_satisfied_models(&txns), "read-committed");
    let sentence = check_transactions(&txns, Serializable).findings[0]
        .full_sentence()
        .to_string();
    assert!(
        sentence.contains("read \"255\" as [2 3 4 5], without the 8 that"),
        "{sentence}"
    );
}

/// The case studies of the same paper: TiDB retried a transaction on a newer state, YugaByte DB lost the record of a
/// read when the leader changed, FaunaDB did not see its own append, and Dgraph read one of two values written
/// together, but not the other.
#[test]
fn elle_paper_case_studies_get_published_verdicts() {
    let tidb = concurrent_txns(&["a34=2", "a34=1", "r34=2,1 a36=5 a34=4", "a34=5", "r34=2,1,5,4"]);
    assert_eq!(first_finding(&tidb).0, AnomalyClass::GSingle);
    let yugabyte = concurrent_txns(&["a3=837 r4=", "a4=885 r3=", "r3=837 r4=885"]);
    assert_eq!(first_finding(&yugabyte).0, AnomalyClass::G2Item);
    let fauna = concurrent_txns(&["a0=6 r0="]);
    assert_eq!(first_finding(&fauna).0, AnomalyClass::Internal);
    let dgraph = concurrent_txns(&["w2432=10 r2434=", "w2434=10 r2432=10", "r2432= r2434=10"]);
    assert!(!holds(&dgraph, Serializable));
}

/// A history from Elle's tests: long fork and write skew at once, which snapshot isolation forbids although there is no
/// G-single in it.
#[test]
fn snapshot_isolation_can_be_violated_without_read_skew() {
    let txns = sequential_txns(&["a9=2", "a8=1 r9=", "r6= r8= a9=5", "a6=2 r9=2"]);
    assert!(!holds(&txns, StrongSnapshotIsolation));
    assert!(!holds(&txns, Serializable));
    let concurrent_txns = concurrent_txns(&["a9=2", "a8=1 r9=", "r6= r8= a9=5", "a6=2 r9=2"]);
    let classes: Vec<_> = check_transactions(&concurrent_txns, SnapshotIsolation)
        .findings
        .iter()
        .map(|finding| finding.class)
        .collect();
    assert_eq!(classes, [], "two that missed something are neighbours in every cycle");
}

#[test]
fn reports_malformed_transactions() {
    let error = |text: &str| {
        let options = Options::default();
        check("list-append", &events(&concurrent_txns(&[text])), &options).expect_err("malformed")
    };
    let said = error("ax=1 ax=1").to_string();
    assert!(said.contains("a value that is written to this key only once"), "{said}");
    let said = error("wx=1").to_string();
    assert!(said.contains("[\"append\", key, value]"), "{said}");
    let options = Options {
        consistency: Some(Consistency::Linearizable),
        ..Options::default()
    };
    assert_matches!(
        check("list-append", &[], &options),
        Err(CheckError::NoSuchConsistency { .. })
    );
    let options = Options {
        consistency: Some(Serializable),
        ..Options::default()
    };
    assert_matches!(
        check("register", &[], &options),
        Err(CheckError::NoSuchConsistency { .. })
    );
}

#[test]
fn transactions_are_recognised_by_their_steps() {
    let recognised = |strings: &[&str]| tribunal_checker::transactions::recognise(&events(&concurrent_txns(strings)));
    assert_eq!(recognised(&["ax=1", "rx=1"]), Some("list-append"));
    assert_eq!(recognised(&["wx=1", "rx=1"]), Some("rw-register"));
    assert_eq!(recognised(&["rx="]), None, "reads alone do not tell");
    assert_eq!(recognised(&["ax=1", "wx=1"]), None);
}

#[test]
fn knossos_transactions_are_multi_register_operations() {
    let step = |function: &str| Value::List(vec![function.into(), ":x".into(), Value::Null]);
    let invoked = |functions: &[&str]| {
        Event::Invoke(Invocation {
            seq: Seq(0),
            time_ns: 0,
            process: ProcessId(0),
            node: NodeId(0),
            function: "txn".to_owned(),
            input: Value::map([(
                "value",
                Value::List(functions.iter().map(|function| step(function)).collect()),
            )]),
        })
    };
    let recognised = |functions: &[&str]| tribunal_checker::transactions::recognise(&[invoked(functions)]);
    assert_eq!(recognised(&[":read", ":write"]), Some("multi-register"));
    assert_eq!(recognised(&[":read", ":append"]), None);
}

#[test]
fn read_committed_forbids_contradicting_own_writes() {
    for steps in [
        "rx=2 wx=2",
        "rx= rx=2 wx=2",
        "wx=2 rx=",
        "wx=2 wx=3 rx=2",
        "rx=2 ax=2",
        "rx= rx=2 ax=2",
        "ax=2 rx=",
    ] {
        let verdict = check_transactions(&concurrent_txns(&[steps]), ReadCommitted);
        assert_eq!(
            verdict.findings.first().map(|finding| finding.class),
            Some(AnomalyClass::Internal),
            "{steps}"
        );
        assert_ne!(
            check_transactions(&concurrent_txns(&[steps]), ReadUncommitted).outcome,
            Outcome::Fail,
            "{steps}"
        );
    }
    assert!(holds(&concurrent_txns(&["ax=1", "rx= ax=2 rx=1,2"]), ReadCommitted));
}

#[test]
fn a_completion_must_repeat_the_keys_of_its_invocation() {
    let read = |key: i64| Value::List(vec!["r".into(), key.into(), Value::Null]);
    for (keys, returned, is_accepted) in [
        ([1, 2], [1, 2], true),
        ([1, 2], [2, 1], false),
        ([-1, 1 << 40], [-1, 1 << 40], true),
    ] {
        let mut history = crate::support::History::default();
        let steps = |keys: [i64; 2]| Value::List(keys.map(read).into());
        history.invoke(0, "txn", steps(keys)).ok(0, steps(returned));
        assert_eq!(
            check("rw-register", &history.events, &Options::default()).is_ok(),
            is_accepted,
            "{returned:?}"
        );
    }
}
