//! The `log` workload passes a correct toy log, and finds each of the bugs in `log/server.py`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::process::{Command, Output};

use tribunal_history::{AnomalyClass, Record as _, Report};

use crate::support::{program, skip};

const SYSTEM: &str = concat!(env!("CARGO_MANIFEST_DIR"), "/tests/e2e/log/store.toml");

/// Runs a command in a new directory. Returns `None` if the machine cannot run the toy log.
fn tribunal(arguments: &[&str]) -> Option<Output> {
    if Command::new("python3").arg("--version").output().is_err() {
        skip("there is no python3");
        return None;
    }
    let dir = tempfile::tempdir().expect("a directory");
    let output = Command::new(program()).args(arguments).current_dir(&dir).output();
    Some(output.expect("the binary runs"))
}

/// Runs the workload with one client on one key, so that the seed alone decides the order of the operations.
#[track_caller]
fn finds(bug: &str, expected: Option<AnomalyClass>) {
    let flags = "--seed 1 --nemesis none --time-limit 2s --keys 1 --concurrency 1 --op-timeout 30s --min-ok 1 --json";
    let system = format!("--system={SYSTEM}:bug={bug}");
    let arguments: Vec<&str> = ["run", &system].into_iter().chain(flags.split(' ')).collect();
    let Some(output) = tribunal(&arguments) else { return };
    let out = &output.stdout;
    let err = String::from_utf8_lossy(&output.stderr);
    let report = Report::from_json(&String::from_utf8_lossy(out)).unwrap_or_else(|error| panic!("{error}: {err}"));
    let classes: Vec<AnomalyClass> = report.findings.iter().map(|finding| finding.class).collect();
    let code = i32::from(expected.is_some());
    assert_eq!(output.status.code(), Some(code), "{:#?}", report.properties);
    assert!(expected.is_none_or(|class| classes.contains(&class)), "{classes:?}");
}

#[test]
fn a_correct_log_passes() {
    finds("none", None);
}

#[test]
fn finds_a_lost_message() {
    finds("loses", Some(AnomalyClass::LostWrite));
}

#[test]
fn finds_a_duplicate() {
    finds("duplicates", Some(AnomalyClass::DuplicateElements));
}

#[test]
fn finds_an_offset_with_two_messages() {
    finds("reuses-offset", Some(AnomalyClass::WrongAnswer));
}

#[test]
fn finds_consumer_group_that_skips_messages() {
    finds("group-skips", Some(AnomalyClass::SessionGuarantee));
}

#[test]
fn doctor_checks_log_workload() {
    for (bug, is_correct) in [("none", true), ("loses", false)] {
        let Some(output) = tribunal(&["doctor", &format!("{SYSTEM}:bug={bug}"), "--op-timeout=30s"]) else {
            return;
        };
        let text = String::from_utf8_lossy(&output.stdout);
        assert_eq!(output.status.success(), is_correct, "{text}");
        assert_eq!(text.contains("log: a short run passes"), is_correct, "{text}");
    }
}
