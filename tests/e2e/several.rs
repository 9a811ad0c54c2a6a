//! A run on a store with several bugs finds and lists each of them.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;

use crate::reference_store::{python, tribunal};

const SYSTEM: &str = r#"
network = "auto"
options.bugs = "none"
node = { count = 1, command = "python3 -S store.py {host} {client_port} {data} {option.bugs}" }
[client]
api = "line"
register.read = { send = "{key}", ok = '^(\d+)', absent = '^none' }
register.write = { send = "{key} {value}", ok = '^\d' }
[sequence.late]
rest = "1h"
steps = [{ fault = "kill", target = "n1", at = "5s", for = "200ms" }]
"#;

/// Returns the output of a run that fails.
fn run(bugs: &str, flags: &str) -> Option<String> {
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("toy.toml"), SYSTEM.replace("python3", &python()?)).expect("written");
    fs::write(dir.path().join("store.py"), include_str!("several/store.py")).expect("written");

    let light = "--keys 1 --rate 60 --op-timeout 5s --liveness-bound 3s --disk real --no-sensitivity --seed 1";
    let arguments = format!("run --system toy.toml:bugs={bugs} {light} {flags}");
    Some(tribunal(dir.path(), 1, &arguments))
}

#[test]
fn verdict_leads_with_the_failure_that_needs_no_fault() {
    let Some(output) = run("drops-writes+cannot-restart", "--nemesis late --time-limit 8s") else {
        return;
    };
    let verdict = output.lines().last().expect("a verdict");
    let (first, others) = verdict.split_once(" · also ").expect(verdict);
    assert!(first.contains("not linearizable"), "{verdict}");
    assert!(others.contains("cannot open the journal"), "{verdict}");
    assert!(output.contains("(finding 1, before any fault)"), "{output}");
    assert!(
        output.contains("no-crash/fatal-cannot-open-the-journal (finding 2, after 1 fault)"),
        "{output}"
    );
}

#[test]
fn run_restarts_a_crashed_node_and_finds_its_next_crash() {
    let Some(output) = run("crashes", "--nemesis none --time-limit 8s") else {
        return;
    };
    for id in [
        "no-crash/fatal-table-is-full (finding 1",
        "no-crash/fatal-bad-index (finding 2",
    ] {
        assert!(output.contains(id), "{id}: {output}");
    }
}
