//! Findings about append-only strings: missing tokens, and tokens that no operation can have appended.

use crate::support::History;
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
