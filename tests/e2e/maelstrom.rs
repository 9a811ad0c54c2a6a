//! Nodes that speak Maelstrom's protocol: for each workload a correct node
//! passes and a wrong one fails, and a misbehaving node does no other harm.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(clippy::disallowed_methods, reason = "a process of the machine is waited for")]

use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};
use std::process::{Command, Output, Stdio};
use std::time::{Duration, Instant};

use tribunal_history::{AnomalyClass, Outcome, Record as _, Report};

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

/// Runs the example node of a workload in a new folder.
fn example(workload: &str, is_wrong: bool) -> (i32, Report) {
    let folder = tempfile::tempdir().expect("a folder");
    // Latency gives the bugs of nodes time to show.
    let mut arguments = vec![
        "-w",
        workload,
        "--bin",
        program(),
        "--node-count",
        "3",
        "--concurrency",
        "2n",
    ];
    arguments.extend([
        "--time-limit",
        "4",
        "--rate",
        "150",
        "--latency",
        "3",
        "--recovery-time",
        "1",
    ]);
    arguments.extend(["--nemesis", "partition", "--nemesis-interval", "1"]);
    arguments.extend(["--", "maelstrom", "node", "-w", workload]);
    if is_wrong {
        arguments.push("--wrong");
    }
    let (code, report) = code_and_report(&test(folder.path(), &arguments).output().expect("the binary runs"));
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
    (code, report)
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
fn right_nodes_pass_and_wrong_ones_are_found_out() {
    for few in MISTAKES.chunks(5) {
        std::thread::scope(|scope| {
            for (workload, classes) in few {
                scope.spawn(move || {
                    let (code, report) = example(workload, false);
                    assert_eq!(code, 0, "{workload}: {:#?}", report.properties);
                    assert_eq!(report.findings, [], "{workload}");
                    // A busy machine makes so few operations in a run that the bug may not strike.
                    let failed = (0..4).map(|_| example(workload, true)).find(|(code, _)| *code != 0);
                    let (code, report) = failed.unwrap_or_else(|| panic!("{workload}: the wrong node passes"));
                    assert_eq!(code, 1, "{workload}, wrong: {:#?}", report.properties);
                    let found = report
                        .findings
                        .first()
                        .unwrap_or_else(|| panic!("{workload}: no finding"));
                    assert!(
                        classes.is_empty() || classes.contains(&found.class),
                        "{workload}: {found:?}"
                    );
                });
            }
        });
    }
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
fn what_a_node_does_wrong_stays_with_it_and_is_named() {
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
    assert!(said.contains("n1 answered a request of a client twice"), "{said}");

    let (code, report) = misbehaving("tr '\\0' x </dev/zero");
    let (_, said) = detail(&report, "left-out");
    assert_eq!(code, 3, "{:#?}", report.properties);
    assert!(said.contains("a line of more than"), "{said}");
    let (_, said) = detail(&report, "operations");
    assert!(said.contains("n1 answered none of"), "{said}");

    let (code, report) = misbehaving(r#"yes '{"src":"n1","dest":"n7","body":{}}'"#);
    let (_, said) = detail(&report, "left-out");
    assert_eq!(code, 3, "{:#?}", report.properties);
    assert!(said.contains("\"n7\", which does not exist"), "{said}");
}

#[test]
fn nothing_outlives_an_interrupted_test() {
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
fn a_test_that_cannot_begin_says_why() {
    let folder = tempfile::tempdir().expect("a folder");
    for (arguments, expected) in [
        (&["--bin", "/nosuch/node"][..], "there is no program /nosuch/node"),
        (&["--bin", "sh", "-w", "nosuch"], "txn-list-append"),
        (
            &["--bin", "sh", "--consistency-models", "linearizable"],
            "no model of transactions",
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
