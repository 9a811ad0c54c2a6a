//! The commands for the workloads on etcd's services: the correct store passes, planted bugs are found, and invalid
//! runs are refused before anything starts.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::process::{Command, Output};

use tribunal_history::{AnomalyClass, Outcome, Record as _, Report, SweepSummary};

fn tribunal(words: &[&str]) -> Output {
    let mut command = Command::new(crate::support::program());
    command.args(words).output().expect("the binary runs")
}

fn text(output: &Output) -> String {
    let [out, err] = [&output.stdout, &output.stderr].map(|bytes| String::from_utf8_lossy(bytes).into_owned());
    format!("{out}{err}")
}

/// Sweeps over a few seeds until one fails, and returns the failing ones.
fn failing(workload: &str, more: &[&str]) -> Vec<u64> {
    let runs = tempfile::tempdir().expect("a folder");
    let at = format!("--runs-dir={}", runs.path().display());
    let mut words = vec![
        "simulate",
        "--workload",
        workload,
        "--time-limit=5s",
        "--fail-fast",
        "--json",
        &at,
    ];
    words.extend(more);
    let output = tribunal(&words);
    let summary = SweepSummary::from_json(&String::from_utf8_lossy(&output.stdout));
    let summary = summary.unwrap_or_else(|error| panic!("{error}: {}", text(&output)));
    summary.failing.iter().map(|failing| failing.seed).collect()
}

#[test]
fn simulated_requests_find_planted_bugs_without_false_alarms() {
    let none: Vec<u64> = Vec::new();
    assert_eq!(
        failing("requests", &["--seeds=1..4"]),
        none,
        "the healthy store, under every fault"
    );
    for defect in ["refused-by-one-member", "compacted-read-answered"] {
        let defect = format!("--defect={defect}");
        assert_ne!(failing("requests", &["--seeds=2..5", &defect]), none, "{defect}");
    }
}

#[test]
#[ignore = "full tier: many simulations"]
fn simulated_watches_and_locks_find_bugs_without_false_alarms() {
    let none: Vec<u64> = Vec::new();
    for workload in ["watch", "kubernetes", "lock", "lease"] {
        assert_eq!(
            failing(workload, &["--seeds=1..2"]),
            none,
            "{workload}, the healthy store"
        );
    }
    for (workload, defect) in [("watch", "revision-split"), ("lock", "lock-held-twice")] {
        let defect = format!("--defect={defect}");
        assert_ne!(failing(workload, &["--seeds=1..8", &defect]), none, "{defect}");
    }
}

/// Returns the report of a run on processes, which ends as soon as members differ.
fn run(more: &[&str]) -> Report {
    let runs = tempfile::tempdir().expect("a folder");
    let at = format!("--runs-dir={}", runs.path().display());
    let mut words = vec![
        "run",
        "--workload=requests",
        "--nemesis=none",
        "--seed=3",
        "--min-ok=20",
        "--json",
        &at,
    ];
    words.extend(more);
    let output = tribunal(&words);
    Report::from_json(&String::from_utf8_lossy(&output.stdout))
        .unwrap_or_else(|error| panic!("{error}: {}", text(&output)))
}

#[test]
fn divergence_is_reported_with_causing_request() {
    let report = run(&["--defect=refused-by-one-member", "--time-limit=60s"]);
    let first = report.findings.first().expect("it is found");
    assert_eq!(first.class, AnomalyClass::MembersDiffer, "{}", first.sentence);
    assert!(
        first.operations.len() <= 3,
        "{} operations are left",
        first.operations.len()
    );
    let parts = ["rejected txn(", " applied it. ", " on n"];
    assert!(
        parts.iter().all(|part| first.sentence.as_str().contains(part)),
        "{}",
        first.sentence
    );
}

/// Every etcd before 3.7 has the same bug as the planted one (issue 18667).
#[test]
#[ignore = "full tier: waits for a rare request"]
fn replicas_of_an_unmodified_etcd_diverge() {
    let version = Command::new("etcd").arg("--version").output();
    let version = version.map(|output| String::from_utf8_lossy(&output.stdout).into_owned());
    let is_known = |version: &String| ["3.4.", "3.5.", "3.6."].iter().any(|known| version.contains(known));
    if !version.as_ref().is_ok_and(is_known) {
        crate::support::skip(format!("it takes an etcd 3.4, 3.5 or 3.6: {version:?}"));
        return;
    }
    let report = run(&["--system=etcd", "--time-limit=60s"]);
    let first = report.findings.first().expect("it is found");
    assert_eq!(first.class, AnomalyClass::MembersDiffer, "{}", first.sentence);
}

#[test]
fn members_of_the_healthy_store_agree() {
    let report = run(&["--time-limit=6s"]);
    assert!(report.findings.is_empty(), "{}", report.findings[0].sentence);
    let verdict = |id: &str| {
        report
            .properties
            .iter()
            .find(|property| property.id == id)
            .map(|found| found.verdict)
    };
    assert_eq!(verdict("members-agree"), Some(Outcome::Pass));
    assert_eq!(verdict("linearizable"), Some(Outcome::Pass));
}

#[test]
fn rejects_unavailable_versions_before_start() {
    let output = tribunal(&["run", "--system=etcd:3.4.1"]);
    assert_eq!(output.status.code(), Some(64), "{}", text(&output));
    let expected = "only 3.5.0 and later can be built";
    assert!(text(&output).contains(expected), "{}", text(&output));
}
