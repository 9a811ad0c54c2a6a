//! Appended strings: their rewriting as a register, and findings about missing tokens and about tokens that no operation
//! can have appended.

use crate::small::{HistoryOdds, rounds, small_history_with_size};
use crate::support::History;
use tribunal_checker::budget::Budget;
use tribunal_checker::generate::Draw;
use tribunal_checker::linearizability::rounds::{Decision, decide};
use tribunal_checker::linearizability::{Entry, Partition, brute, strings};
use tribunal_checker::spec::{Kv, kv};
use tribunal_checker::{Options, check};
use tribunal_history::{AnomalyClass, Finding, Value};

/// Builds a history from steps: the function, the client, and the string that is put, appended or read.
fn history(steps: &[(&str, u32, &str)]) -> History {
    let mut history = History::default();
    for &(function, process, text) in steps {
        let key = ("key", "k".into());
        match function {
            "get" => history
                .invoke(process, "get", Value::map([key]))
                .ok(process, text.into()),
            "append fails" => history
                .invoke(process, "append", Value::map([key, ("value", text.into())]))
                .fail(process),
            _ => history
                .invoke(process, function, Value::map([key, ("value", text.into())]))
                .ok(process, Value::Null),
        };
    }
    history
}

/// Returns the only finding.
fn only_finding(steps: &[(&str, u32, &str)]) -> Finding {
    let verdict = check("kv", &history(steps).events, &Options::default()).expect("strings under keys");
    let [finding] = verdict.findings.as_slice() else {
        panic!("one finding, not {:#?}", verdict.findings);
    };
    assert!(finding.minimised.proved_again, "{finding:#?}");
    finding.clone()
}

#[test]
fn read_missing_appended_token_is_stale_read() {
    let steps = [
        ("append", 0, "a"),
        ("append", 0, "b"),
        ("get", 1, "ab"),
        ("get", 1, "a"),
    ];
    let finding = only_finding(&steps);
    assert_eq!(finding.class, AnomalyClass::StaleRead);
    assert_eq!(
        finding.sentence,
        "Client 1 on n2 read k at 0.006 s without \"b\", which client 0 on n1 had appended 3.000 ms earlier. This \
         is a stale read."
    );
    assert_eq!(finding.blocked[0].why, "\"b\" is missing");
}

#[test]
fn permanently_missing_token_is_lost_write() {
    let steps = [
        ("put", 0, "a"),
        ("append", 0, "b"),
        ("get", 1, "a"),
        ("append", 2, "c"),
        ("get", 1, "ac"),
    ];
    let finding = only_finding(&steps);
    assert_eq!(finding.class, AnomalyClass::LostWrite);
    assert_eq!(
        finding.sentence,
        "Client 1 on n2 read k at 0.004 s without \"b\", which client 0 on n1 had appended 1.000 ms earlier. Later \
         reads do not contain it either. This is a lost write."
    );
}

#[test]
fn only_unwritten_token_is_phantom() {
    let steps = [
        ("put", 0, "a"),
        ("append", 2, "b"),
        ("get", 1, "abx"),
        ("append", 0, "x"),
    ];
    let finding = only_finding(&steps);
    assert_eq!(finding.class, AnomalyClass::PhantomValue);
    assert_eq!(
        finding.sentence,
        "Client 1 on n2 read abx from k at 0.004 s, which contains \"x\", but no client had tried to write x by then; \
         client 0 on n1 was the first to do so, at 0.006 s."
    );
}

#[test]
fn reports_failed_append_that_took_effect() {
    // With an append that succeeded, and without any.
    for second in [("append", 0, "c"), ("put", 0, "a")] {
        let text = if second.0 == "put" { "ab" } else { "acb" };
        let finding = only_finding(&[("put", 0, "a"), second, ("append fails", 2, "b"), ("get", 1, text)]);
        assert_eq!(finding.class, AnomalyClass::FailedTookEffect, "{finding:#?}");
        let said = "which contains \"b\", but append k b by client 2 on n3 had definitely failed";
        assert!(finding.sentence.as_str().contains(said), "{}", finding.sentence);
    }
}

/// If one token is a prefix of another, or one was appended twice, a string cannot be split into its tokens.
#[test]
fn ambiguous_tokens_give_generic_finding() {
    let two_ways: [&[(&str, u32, &str)]; 2] = [
        &[
            ("put", 0, "a"),
            ("append", 2, "ab"),
            ("append", 2, "c"),
            ("get", 1, "aab"),
        ],
        &[("append", 0, "a"), ("append", 2, "a"), ("get", 1, "a")],
    ];
    for steps in two_ways {
        let finding = only_finding(steps);
        assert_eq!(finding.class, AnomalyClass::NotLinearizable, "{steps:?}");
        assert_eq!(finding.operations.len(), steps.len());
    }
}

/// Returns a history in which appends are unique, and some reads are stale or have their parts mixed up.
fn random_strings(draw: &mut Draw) -> Vec<Entry<Kv>> {
    // Tokens that end themselves, tokens that begin other ones, and tokens that consist of other ones.
    let style = draw.below(3);
    let token = |number: usize| match style {
        0 => format!("{number},"),
        1 => format!(",{}", "1".repeat(number)),
        _ => format!("{number:b}"),
    };
    let operations = 2 + draw.below(9);
    let clients = 1 + draw.below(4);
    let odds = HistoryOdds::any(draw);
    let mut entries = small_history_with_size::<Kv>(draw, operations, clients, odds, |draw, number| kv::Op {
        key: "k".into(),
        action: match draw.below(12) {
            0..4 => kv::Action::Get,
            4 => kv::Action::Put(token(number).into()),
            5 => kv::Action::Put(token(draw.below(3) as usize).into()),
            6 => kv::Action::Delete,
            _ => kv::Action::Append(token(number).into()),
        },
    });

    let spoils = draw.percent(50);
    for entry in &mut entries {
        if spoils && matches!(entry.ret, Some(kv::Ret::Text(_))) && draw.percent(50) {
            let parts: String = (0..draw.below(4))
                .map(|_| token(draw.below(operations) as usize))
                .collect();
            entry.ret = Some(kv::Ret::Text(parts.into()));
        }
    }
    entries
}

#[test]
fn string_as_register_matches_brute_force() {
    let mut draw = Draw::new(1);
    let mut rewritten = [0, 0];
    for round in 0..2 * rounds() {
        let entries = random_strings(&mut draw);
        let partitions = [Partition::new(None, &entries)];
        let Some(register) = strings::as_register(&partitions[0].entries) else {
            continue;
        };
        let Some(expected) = brute::by_sets(&entries, 20_000) else {
            continue;
        };
        rewritten[usize::from(expected)] += 1;
        assert_eq!(
            brute::by_sets(&register, usize::MAX),
            Some(expected),
            "round {round}: {entries:#?}"
        );

        // This also replays the register's order on the string.
        let decided = decide(&partitions, &mut Budget::new(u64::MAX, None, u64::MAX));
        match &decided.decisions[0] {
            Decision::Linearizable(_) if expected => {}
            Decision::NotLinearizable if !expected => {}
            other => panic!("round {round}: {other:?} for {entries:#?}"),
        }
    }
    assert!(rewritten.iter().all(|count| *count > rounds() / 8), "{rewritten:?}");
}
