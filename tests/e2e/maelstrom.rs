//! Nodes that speak Maelstrom's protocol: for each workload a correct node
//! passes and a wrong one fails, and a misbehaving node does no other harm.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(clippy::disallowed_methods, reason = "a process of the machine is waited for")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use tribunal_history::{AnomalyClass, FaultKind, Outcome, Record as _, Report};

use crate::support::program;

fn test(folder: &Path, arguments: &[&str]) -> Command {
    let mut command = Command::new(program());
    command
        .args(["maelstrom", "test", "--json", "--seed", "1", "--runs-dir"])
        .arg(folder)
        .args(arguments);
    command
}

fn code_and_report(output: &Output) -> (i32, Report) {
    let said = String::from_utf8_lossy(&output.stderr);
    let text = String::from_utf8_lossy(&output.stdout);
    let report = Report::from_json(&text).unwrap_or_else(|error| panic!("{error}: {text}\n{said}"));
    (output.status.code().expect("it ended by itself"), report)
}

fn detail<'a>(report: &'a Report, id: &str) -> (Outcome, &'a str) {
    let property = report.properties.iter().find(|property| property.id == id);
    let property = property.unwrap_or_else(|| panic!("no property {id}"));
    (property.verdict, &property.detail)
}

/// Tests the example node of a workload, and checks that `tribunal check` gives the same verdict on the run directory.
fn example(workload: &str, flags: &str, is_wrong: bool) -> (i32, Report) {
    let folder = tempfile::tempdir().expect("a directory");
    // Latency gives the bugs of nodes time to show.
    let common = "--node-count 3 --concurrency 2n --rate 150 --latency 3 --recovery-time 1 --time-limit 4";
    let wrong = if is_wrong { "--wrong" } else { "" };
    let words = format!("-w {workload} {common} {flags} -- maelstrom node -w {workload} {wrong}");
    let mut command = test(folder.path(), &["--bin", program()]);
    let (code, report) = code_and_report(
        &command
            .args(words.split_whitespace())
            .output()
            .expect("the binary runs"),
    );
    let dir = folder.path().join(format!("maelstrom-{workload}/latest"));
    for file in [
        "history.jsonl.gz",
        "report.html",
        "messages.svg",
        "messages.jsonl.gz",
        "node-logs/n0.log",
    ] {
        assert!(dir.join(file).is_file(), "{workload}: there is no {file}");
    }
    let drawing = fs::read_to_string(dir.join("messages.svg")).expect("a drawing");
    let is_marked = drawing.contains(r#"class="message wrong""#);
    assert_eq!(is_marked, code == 1, "{workload}: the messages of a finding are red");

    let mut check = Command::new(program());
    check
        .args(["check", "--json", "--runs-dir"])
        .args([folder.path(), &dir]);
    let (checked_code, checked) = code_and_report(&check.output().expect("the binary runs"));
    assert_eq!(
        checked_code, code,
        "{workload}: {:#?} {:#?}",
        report.properties, checked.properties
    );
    let first_class = |report: &Report| report.findings.first().map(|finding| finding.class);
    assert_eq!(first_class(&checked), first_class(&report), "{workload}");
    (code, report)
}

/// Asserts that a fault of this kind took effect.
fn assert_injected(report: &Report, kind: FaultKind) {
    let mut faults = report.faults.iter();
    assert!(
        faults.any(|fault| fault.kind == kind && fault.effective),
        "{:#?}",
        report.faults
    );
}

/// The classes of findings that the typical bug of each workload causes.
const MISTAKES: [(&str, &[AnomalyClass]); 10] = [
    ("broadcast", &[AnomalyClass::LostWrite]),
    ("echo", &[AnomalyClass::WrongAnswer]),
    ("g-counter", &[AnomalyClass::LostWrite]),
    ("g-set", &[AnomalyClass::LostWrite]),
    ("kafka", &[AnomalyClass::LostWrite, AnomalyClass::WrongAnswer]),
    ("lin-kv", &[]),
    ("pn-counter", &[AnomalyClass::LostWrite]),
    ("txn-list-append", &[]),
    ("txn-rw-register", &[]),
    ("unique-ids", &[]),
];

#[test]
fn only_buggy_nodes_fail_under_pauses_and_partitions() {
    const FLAGS: &str = "--nemesis pause,partition";
    for few in MISTAKES.chunks(5) {
        std::thread::scope(|scope| {
            for (workload, classes) in few {
                scope.spawn(move || {
                    let (code, report) = example(workload, FLAGS, false);
                    assert_eq!(code, 0, "{workload}: {:#?}", report.properties);
                    assert_injected(&report, FaultKind::Pause);
                    assert_injected(&report, FaultKind::Isolate);
                    // A busy machine makes so few operations in a run that the bug may not show.
                    let failed = (0..4)
                        .map(|_| example(workload, FLAGS, true))
                        .find(|(code, _)| *code != 0);
                    let (code, report) = failed.unwrap_or_else(|| panic!("{workload}: the buggy node passes"));
                    assert_eq!(code, 1, "{workload}, buggy: {:#?}", report.properties);
                    let found = report.findings.first().expect("a violation has a finding");
                    assert!(
                        classes.is_empty() || classes.contains(&found.class),
                        "{workload}: {found:?}"
                    );
                });
            }
        });
    }
}

#[test]
fn a_killed_node_is_initialized_again_and_loses_its_memory() {
    std::thread::scope(|scope| {
        // The first two keep their data in a service or have none. The third has it only in memory.
        for (workload, expected) in [
            ("kafka", None),
            ("unique-ids", None),
            ("broadcast", Some(AnomalyClass::LostWrite)),
        ] {
            scope.spawn(move || {
                let (code, report) = example(workload, "--nemesis kill", false);
                assert_injected(&report, FaultKind::Kill);
                assert_eq!(
                    code,
                    i32::from(expected.is_some()),
                    "{workload}: {:#?}",
                    report.properties
                );
                assert_eq!(
                    report.findings.first().map(|finding| finding.class),
                    expected,
                    "{workload}"
                );
            });
        }
    });
}

#[test]
fn recheck_uses_consistency_models_of_original_run() {
    // The buggy node loses updates, which read committed allows. With several keys, it would also lose whole writes.
    let (code, report) = example(
        "txn-rw-register",
        "--consistency-models read-uncommitted,read-committed --key-count 1 --max-writes-per-key 10000",
        true,
    );
    assert_eq!(detail(&report, "read-uncommitted").0, Outcome::Pass);
    assert_eq!((code, detail(&report, "read-committed").0), (0, Outcome::Pass));
}

/// Tests one node that keeps its logs in memory. `change` is Python code that may alter the response `r` to a request
/// `b`.
fn python(flags: &str, change: &str) -> (i32, Report) {
    let source = format!(
        r#"
import json, sys
logs, done = {{}}, {{}}
for line in sys.stdin:
    m = json.loads(line); b = m["body"]; t = b["type"]; r = {{}}
    if t == "send":
        log = logs.setdefault(b["key"], []); r["offset"] = len(log); log.append([len(log), b["msg"]])
    if t == "poll": r["msgs"] = {{k: logs.get(k, [])[o:] for k, o in b["offsets"].items()}}
    if t == "commit_offsets": done.update(b["offsets"])
    if t == "list_committed_offsets": r["offsets"] = {{k: done[k] for k in b["keys"] if k in done}}
    {change}
    r.update(type=t + "_ok", in_reply_to=b["msg_id"])
    print(json.dumps({{"src": m["dest"], "dest": m["src"], "body": r}}), flush=True)
"#
    );
    let folder = tempfile::tempdir().expect("a directory");
    let words = format!("--bin python3 --node-count 1 --rate 300 --time-limit 2 --recovery-time 0 {flags} -- -c");
    let mut command = test(folder.path(), &words.split(' ').collect::<Vec<_>>());
    code_and_report(&command.arg(source).output().expect("the binary runs"))
}

#[test]
fn quirks_of_real_nodes_get_correct_verdict() {
    let cases = [
        (
            "-w kafka",
            r#"if "keys" in b: r["offsets"] = {k: done.get(k, -1) for k in b["keys"]}"#,
            0,
            "",
        ),
        (
            "-w kafka",
            r#"if "keys" in b: r["offsets"] = {k: done.get(k, -1) + 1 for k in b["keys"]}"#,
            0,
            "",
        ),
        (
            "-w kafka",
            r#"if "msgs" in r: r["msgs"] = {k: v or None for k, v in r["msgs"].items()}"#,
            0,
            "",
        ),
        ("-w kafka", r#"r["msgs"] = {}"#, 1, "No poll returned it"),
        (
            "-w txn-rw-register",
            r#"r["txn"] = [[f, k, v or 0] for f, k, v in b.get("txn", [])]"#,
            1,
            "must be read as null",
        ),
        (
            "-w g-set",
            r#"r["value"] = None"#,
            1,
            "the final read on n0 does not contain it",
        ),
        ("-w echo", "pass", 3, ""),
        ("-w echo --availability 0.5", "pass", 1, ""),
    ];
    std::thread::scope(|scope| {
        for (flags, change, expected, said) in cases {
            scope.spawn(move || {
                let (code, report) = python(flags, change);
                assert_eq!(code, expected, "{flags}, {change}: {:#?}", report.properties);
                let sentence = report.findings.first().map_or("", |finding| finding.sentence.as_str());
                assert!(sentence.contains(said), "{flags}, {change}: {sentence}");
                assert!(
                    detail(&report, "network")
                        .1
                        .contains("msgs-per-op 0.00 between servers")
                );
            });
        }
    });
}

/// Writes a node that answers `init` and then runs these lines
/// of shell script; `$line` is a request, `reply` answers it.
fn script(folder: &Path, lines: &str) -> PathBuf {
    let text = format!(
        r#"#!/bin/sh
reply() {{
  client=$(printf '%s' "$line" | sed 's/.*"src":"\([a-z0-9]*\)".*/\1/')
  number=$(printf '%s' "$line" | sed 's/.*"msg_id":\([0-9]*\).*/\1/')
  printf '{{"src":"n1","dest":"%s","body":{{"type":"%s","in_reply_to":%s,"echo":"x"}}}}\n' "$client" "$1" "$number"
}}
read -r line
reply init_ok
{lines}
"#
    );
    let path = folder.join("node.sh");
    fs::write(&path, text).expect("written");
    fs::set_permissions(&path, fs::Permissions::from_mode(0o755)).expect("executable");
    path
}

/// Runs an echo test on a node with these lines.
fn misbehaving(lines: &str) -> (i32, Report) {
    let folder = tempfile::tempdir().expect("a folder");
    let node = script(folder.path(), lines);
    let node = node.to_str().expect("a path");
    let arguments = [
        "-w",
        "echo",
        "--bin",
        node,
        "--nodes",
        "n1",
        "--time-limit",
        "1",
        "--rate",
        "20",
    ];
    code_and_report(&test(folder.path(), &arguments).output().expect("the binary runs"))
}

#[test]
#[ignore = "full tier: many runs"]
fn node_misbehavior_is_contained_and_reported() {
    let (code, report) = misbehaving("read -r line; echo 'it fell over' >&2; exit 3");
    let (verdict, said) = detail(&report, "no-crash");
    assert_eq!((code, verdict), (1, Outcome::Fail), "{said}");
    assert!(
        said.contains("n1 stopped (exit status 3)") && said.contains("it fell over"),
        "{said}"
    );

    let (code, report) = misbehaving(r"echo hello; printf '\377\n[1]\n'; while read -r line; do :; done");
    let (_, said) = detail(&report, "left-out");
    assert_eq!(code, 3, "no operation succeeded: {said}");
    for expected in ["not JSON: hello", "not UTF-8", "not an object"] {
        assert!(said.contains(expected), "{said}");
    }

    let (code, report) = misbehaving("while read -r line; do reply echo_ok; reply echo_ok; done");
    let (_, said) = detail(&report, "left-out");
    assert_eq!(code, 1, "it does not echo");
    assert!(said.contains("n1 responded twice"), "{said}");

    let (code, report) = misbehaving("tr '\\0' x </dev/zero");
    let (_, said) = detail(&report, "left-out");
    assert_eq!(code, 3, "{:#?}", report.properties);
    assert!(said.contains("a line longer than"), "{said}");
    let (_, said) = detail(&report, "operations");
    assert!(said.contains("n1 responded to none of"), "{said}");

    let (code, report) = misbehaving(r#"yes '{"src":"n1","dest":"n7","body":{}}'"#);
    let (_, said) = detail(&report, "left-out");
    assert_eq!(code, 3, "{:#?}", report.properties);
    assert!(said.contains("\"n7\", which does not exist"), "{said}");
}

#[test]
fn interrupted_test_leaves_no_processes() {
    let folder = tempfile::tempdir().expect("a folder");
    let pid = folder.path().join("pid");
    let node = script(
        folder.path(),
        &format!("sleep 1000 & echo $$ $! >{}; wait", pid.display()),
    );
    let node = node.to_str().expect("a path");
    let mut running = test(
        folder.path(),
        &["-w", "echo", "--bin", node, "--nodes", "n1", "--time-limit", "600"],
    );
    let running = running
        .stdout(Stdio::piped())
        .stderr(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let deadline = Instant::now() + Duration::from_secs(60);
    let pids = loop {
        let text = fs::read_to_string(&pid).unwrap_or_default();
        if text.ends_with('\n') {
            break text;
        }
        assert!(Instant::now() < deadline, "the node did not start");
        std::thread::sleep(Duration::from_millis(20));
    };
    let signalled = Command::new("kill").args(["-INT", &running.id().to_string()]).status();
    assert!(signalled.expect("there is a `kill`").success());
    let (code, report) = code_and_report(&running.wait_with_output().expect("it ends"));
    assert_eq!(code, 130, "{:#?}", report.properties);
    // A process that was killed ends only when it gets a core.
    let deadline = Instant::now() + Duration::from_secs(30);
    for pid in pids.split_whitespace() {
        while let Ok(state) = fs::read_to_string(format!("/proc/{pid}/stat"))
            && !state.contains(") Z ")
        {
            assert!(Instant::now() < deadline, "{pid} still runs: {state}");
            std::thread::sleep(Duration::from_millis(20));
        }
    }
}

#[test]
fn startup_failure_reports_its_cause() {
    let folder = tempfile::tempdir().expect("a folder");
    for (arguments, expected) in [
        (&["--bin", "/nosuch/node"][..], "cannot find the program /nosuch/node"),
        (&["--bin", "sh", "-w", "nosuch"], "txn-list-append"),
        (
            &["--bin", "sh", "--consistency-models", "linearizable"],
            "not a transactional model",
        ),
        (&["--bin", "sh", "--nodes", "a"], "n1, n2"),
        (&["-w", "echo"], "--bin"),
    ] {
        let output = test(folder.path(), arguments).output().expect("the binary runs");
        let said = String::from_utf8_lossy(&output.stderr);
        assert_eq!(output.status.code(), Some(64), "{arguments:?}: {said}");
        assert!(said.contains(expected), "{arguments:?}: {said}");
    }
    let arguments = [
        "--bin",
        "sh",
        "--nodes",
        "n1",
        "--",
        "-c",
        "echo 'no such module' >&2; exit 1",
    ];
    let (code, report) = code_and_report(&test(folder.path(), &arguments).output().expect("the binary runs"));
    assert_eq!(code, 4, "a node that never worked was not tested");
    assert!(
        report.verdict.headline.contains("no such module"),
        "{}",
        report.verdict.headline
    );
}
