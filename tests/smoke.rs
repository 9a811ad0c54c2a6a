//! A real cluster with a planted bug, from the command line to the finding. Longer runs are in `tests/e2e/`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::process::Command;

use tribunal_history::report::RunOutcome;
use tribunal_history::{Record as _, Report};

/// The run ends at the first violation, long before its time limit.
#[test]
fn a_planted_bug_is_found_in_a_real_cluster() {
    let runs = tempfile::tempdir().expect("a directory");
    let output = Command::new(crate::support::program())
        .args([
            "run",
            "--defect=txn-not-atomic",
            "--nemesis=none",
            "--seed=1",
            "--keys=1",
        ])
        .args(["--time-limit=60s", "--fail-fast", "--json", "--runs-dir"])
        .arg(runs.path())
        .output()
        .expect("the binary runs");
    let stderr = String::from_utf8_lossy(&output.stderr);
    assert_eq!(output.status.code(), Some(1), "{stderr}");
    let report = Report::from_json(&String::from_utf8_lossy(&output.stdout)).expect("a report");
    assert_eq!(report.verdict.outcome, RunOutcome::Violation, "{stderr}");
    assert!(!report.findings.is_empty(), "{:#?}", report.properties);
}
