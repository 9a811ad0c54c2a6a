//! The command line as scripts use it: exit codes, files, and the stable parts of the output.
//!
//! The runs are real and short, and do not depend on the speed of the machine.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tribunal_history::report::RunOutcome;
use tribunal_history::{AnomalyClass, Manifest, Outcome, Record as _, Report, Schedule};

/// The program as it is called here, with which the commands in its output begin.
const PROGRAM: &str = env!("CARGO_BIN_EXE_tribunal");

fn tribunal(arguments: &[&str]) -> Output {
    let mut command = Command::new(PROGRAM);
    // Cargo runs this test, not the program.
    command.args(arguments).env_remove("CARGO_PKG_NAME");
    command.output().expect("the binary runs")
}

fn code(output: &Output) -> i32 {
    output.status.code().expect("it ended by itself")
}

fn text(bytes: &[u8]) -> String {
    String::from_utf8_lossy(bytes).into_owned()
}

fn report(output: &Output) -> Report {
    Report::from_json(&text(&output.stdout))
        .unwrap_or_else(|error| panic!("{error}: {}\n{}", text(&output.stdout), text(&output.stderr)))
}

fn latest(runs: &Path, name: &str) -> PathBuf {
    runs.join(name).join("latest").canonicalize().expect("a run")
}

fn verdict(report: &Report, id: &str) -> Outcome {
    report
        .properties
        .iter()
        .find(|property| property.id == id)
        .unwrap_or_else(|| panic!("no property {id}"))
        .verdict
}

#[test]
fn usage_errors_exit_64_and_name_the_remedy() {
    for (arguments, expected) in [
        (&["run", "--nosuch"][..], "--nosuch"),
        (&["run", "--time-limit", "soon"], "30s"),
        (&["run", "--election-timeout", "1000"], "1000ms"),
        (&["check", "--spec", "./model.py", "x"], "--model ./model.py"),
        (&["run", "--workload", "nosuch"], "register"),
        (&["run", "--nemesis", "kil"], "kill"),
        (&["run", "--defect", "nosuch"], "list defects"),
        (&["run", "--defect", "stale-vote-counted"], "explore check --defect"),
        (&["explore", "check", "--defect", "lease-read"], "simulate --defect"),
        (
            &["explore", "check", "--layer=core", "--defect=stale-vote-counted"],
            "--layer messages",
        ),
        (
            &["explore", "walk", "--layer=core", "--defect=read-without-quorum"],
            "--layer reads",
        ),
        (&["explore", "replay", "--defect=events-by-key"], "-w watch"),
        (&["run", "-w", "register", "--defect=lock-held-twice"], "-w lock"),
        (&["quorum", "--defect=progress-ahead"], "-w watch"),
        (&["demo", "--defect=diverged-state-kept"], "--old-copies"),
        (
            &["explore", "replay", "--defect", "stale-vote-counted"],
            "explore check --defect stale-vote-counted",
        ),
        (&["run", "--system", "nosuch"], "list systems"),
        (&["run", "--system", "etcd:/nosuch/etcd"], "/nosuch/etcd"),
        (&["run", "--election-timeout", "100ms"], "--heartbeat-interval"),
        (&["run", "--from", "/nosuch/run"], "/nosuch/run"),
        (&["check", "/nosuch/history"], "/nosuch/history"),
        (&["check", "--consistency", "nosuch", "x"], "list consistency"),
        (&["report", "/nosuch/run"], "/nosuch/run"),
        (&["quorum", "--nodes", "7..1"], "1..7"),
        (&["node", "--data-dir", "/nosuch", "--initial-cluster", "x"], "NAME=URL"),
    ] {
        let output = tribunal(arguments);
        let said = text(&output.stderr);
        assert_eq!(code(&output), 64, "{arguments:?}: {said}");
        assert!(
            said.contains(expected) && !said.contains("panicked"),
            "{arguments:?}: {said}"
        );
    }
}

#[test]
fn repeat_command_keeps_the_limits_of_an_exploration() {
    let runs = tempfile::tempdir().expect("a directory");
    let runs = format!("--runs-dir={}", runs.path().display());
    for command in [
        "explore check --layer basic --nodes 1 --time-limit 1m30s --memory 1073741824",
        "explore walk --layer basic --steps 5 --time-limit 50ms --seed 1",
        "explore replay --nodes 2 --terms 1 --entries 1 --traces 1",
    ] {
        let words: Vec<&str> = command.split(' ').chain([&runs, "--json"]).collect();
        let json = text(&tribunal(&words).stdout);
        assert!(json.contains(command), "{command}\n{json}");
    }
}

#[test]
fn unwritable_directory_exits_4_before_start() {
    let folder = tempfile::tempdir().expect("a folder");
    let file = folder.path().join("file");
    std::fs::write(&file, "x").expect("writes");
    for verb in [
        &["run", "--time-limit", "1s"][..],
        &["simulate", "--seeds", "1..1000"],
        &["explore", "check"],
        &["quorum"],
    ] {
        let output = tribunal(&[verb, &["--runs-dir", &file.display().to_string()]].concat());
        let said = text(&output.stderr);
        assert_eq!(code(&output), 4, "{verb:?}: {said}");
        let last = said.lines().last().unwrap_or_default();
        assert!(
            last.starts_with("error: ") && last.contains("--runs-dir"),
            "{verb:?}: {said}"
        );
    }
}

#[test]
fn list_output_starts_each_line_with_name() {
    for (what, expected) in [
        (
            "workloads",
            &[
                "register",
                "append",
                "requests",
                "lease",
                "watch",
                "lock",
                "kubernetes",
                "set",
                "counter",
                "queue",
                "unique-ids",
                "bank",
                "rw-register",
                "log",
                "listing",
            ][..],
        ),
        (
            "specifications",
            &[
                "bank",
                "broadcast",
                "cas-register",
                "causal-reverse",
                "counter",
                "echo",
                "etcd-kv",
                "etcd-requests",
                "eventual-counter",
                "eventual-register",
                "eventual-set",
                "fifo-queue",
                "g-counter",
                "g-set",
                "kafka",
                "kv",
                "lease",
                "list-append",
                "listing",
                "lock",
                "log",
                "long-fork",
                "multi-register",
                "mutex",
                "named-mutex",
                "pn-counter",
                "reentrant-mutex",
                "register",
                "rw-register",
                "set",
                "total-queue",
                "unique-ids",
                "unordered-queue",
                "versioned-kv",
                "watch",
            ],
        ),
        (
            "consistency",
            &[
                "linearizable",
                "sequential",
                "monotonic-reads",
                "monotonic-writes",
                "read-your-writes",
                "writes-follow-reads",
                "serializable-reads",
                "invariant",
                "read-uncommitted",
                "read-committed",
                "snapshot-isolation",
                "strong-session-snapshot-isolation",
                "strong-snapshot-isolation",
                "serializable",
                "serializable-linearizable-per-key",
                "strong-session-serializable",
                "strict-serializable",
                "read-atomic",
                "strong-session-read-atomic",
                "causal",
                "repeatable-read",
                "counter-bounds",
                "eventual",
            ],
        ),
        (
            "systems",
            &[
                "builtin",
                "etcd",
                "etcd:VERSION",
                "kafka",
                "kine",
                "mariadb",
                "mongodb",
                "nats",
                "nats-synced",
                "patroni",
                "postgres",
                "redis",
                "redis-cluster",
                "redis-wait",
                "seaweedfs",
                "zookeeper",
                "zookeeper-local",
                "FILE.toml",
            ],
        ),
    ] {
        let output = tribunal(&["list", what]);
        let listed = text(&output.stdout);
        let names: Vec<&str> = listed
            .lines()
            .filter_map(|line| line.split_whitespace().next())
            // The versions of etcd on this machine are listed, too.
            .filter(|name| name.strip_prefix("etcd:").is_none_or(|version| version == "VERSION"))
            .collect();
        assert_eq!((code(&output), names.as_slice()), (0, expected), "{what}");
    }
}

/// Scripts take the first word of each line.
#[test]
fn faults_and_defects_are_listed_in_groups() {
    let list = |arguments: &[&str]| {
        let listed = text(&tribunal(&[&["list"], arguments].concat()).stdout);
        Vec::from_iter(
            listed
                .lines()
                .map(|line| line.split_whitespace().collect::<Vec<_>>().join(" ")),
        )
    };
    for (what, count, expected) in [
        (
            "faults",
            49,
            "crash [power] cuts the power of machines simultaneously, which loses unsynced writes (simulation only)",
        ),
        ("faults", 49, "cut-file [old name] now truncate-file"),
        (
            "defects",
            45,
            "duplicate-event [watch] a watch receives the last change of each response again",
        ),
    ] {
        let lines = list(&[what]);
        assert!(
            lines.len() == count && lines.iter().any(|line| line == expected),
            "{lines:#?}"
        );
        let of_processes = list(&[what, "--world=process"]).concat();
        assert!(!of_processes.contains("[old name]") && !of_processes.contains("simulation only"));
    }
}

/// A run leaves all its files, and its history can be judged again.
#[test]
fn run_directory_can_be_rechecked_and_rerun() {
    let folder = tempfile::tempdir().expect("a folder");
    let runs = folder.path().display().to_string();
    let arguments = [
        "run",
        "--seed",
        "5",
        "--time-limit",
        "6s",
        "--nemesis",
        "kill",
        "--min-ok",
        "1",
        "--runs-dir",
        &runs,
        "--json",
    ];
    let output = tribunal(&arguments);
    let judged = report(&output);
    assert_eq!(code(&output), i32::from(judged.verdict.exit_code));
    let start = text(&output.stderr).lines().take(4).collect::<Vec<_>>().join("\n");
    assert!(start.starts_with("seed 5\ntesting "), "{start}");
    assert!(start.contains("the workload register\nfaults: "), "{start}");
    let progress = text(&output.stderr);
    assert!(progress.contains("\nthis takes about "), "{progress}");
    assert_eq!(verdict(&judged, "linearizable"), Outcome::Pass, "{judged:?}");
    assert_eq!(verdict(&judged, "harness"), Outcome::Pass, "{judged:?}");
    assert_eq!(verdict(&judged, "no-crash"), Outcome::Pass, "{judged:?}");

    let run = latest(folder.path(), "run");
    for file in [
        "run.json",
        "schedule.json",
        "check.json",
        "report.json",
        "report.html",
        "junit.xml",
        "summary.md",
        "history.jsonl.gz",
        "nodes/n1/log",
    ] {
        assert!(run.join(file).is_file(), "no {file}");
        assert!(
            judged.files.iter().any(|listed| listed == file) || file == "report.json",
            "{file} is not listed"
        );
    }
    assert!(!run.join("findings").exists() && !run.join("history.jsonl").exists());
    let manifest = Manifest::load(&run.join("run.json")).expect("a manifest");
    assert_eq!((manifest.seed, manifest.config["nemesis"].as_str()), (5, "kill"));

    let again = tribunal(&["check", &run.display().to_string(), "--runs-dir", &runs, "--json"]);
    let again = report(&again);
    assert_eq!(verdict(&again, "linearizable"), Outcome::Pass);
    assert_eq!(again.operations, judged.operations);
    assert_eq!(code(&tribunal(&["report", &run.display().to_string()])), 0);

    // A built-in specification does not silently replace a run's own model.
    let own_model = r#"{"format":"tribunal-check","version":1,"has_own_model":true}"#;
    std::fs::write(run.join("check.json"), own_model).expect("writes");
    let asked = tribunal(&["check", &run.display().to_string(), "--runs-dir", &runs]);
    assert_eq!(code(&asked), 64);
    assert!(text(&asked.stderr).contains("pass --model"), "{}", text(&asked.stderr));

    // The schedule depends only on the seed and the settings, so it is the same, byte for byte.
    let repeated = tribunal(&[
        "run",
        "--from",
        &run.display().to_string(),
        "--runs-dir",
        &runs,
        "--json",
    ]);
    assert_eq!(verdict(&report(&repeated), "linearizable"), Outcome::Pass);
    let other = latest(folder.path(), "run");
    assert_ne!(run, other);
    let schedule = |dir: &Path| std::fs::read(dir.join("schedule.json")).expect("a schedule");
    assert_eq!(schedule(&run), schedule(&other));
    assert!(
        !Schedule::load(&run.join("schedule.json"))
            .expect("a schedule")
            .steps
            .is_empty()
    );
}

/// A planted bug in virtual time, where the result depends only on
/// the seed, is a finding, and `--expect-fail` swaps the exit codes.
#[test]
fn planted_bug_produces_finding_and_report_files() {
    let folder = tempfile::tempdir().expect("a folder");
    let runs = folder.path().display().to_string();
    let arguments = [
        "run",
        "--world",
        "simulation",
        "--seed",
        "2",
        "--time-limit",
        "30s",
        "--defect",
        "txn-not-atomic",
        "--runs-dir",
        &runs,
    ];
    let output = tribunal(&arguments);
    let said = text(&output.stdout);
    assert_eq!(code(&output), 1, "{said}\n{}", text(&output.stderr));
    let last: Vec<&str> = said.lines().rev().take(5).collect();
    let repeat = format!("repeat: {PROGRAM} rerun ");
    let begins = ["FAIL  ", "bundle: ", "shrink: ", &repeat, "report: "];
    for (line, begin) in last.iter().zip(begins) {
        assert!(line.starts_with(begin), "{said}");
    }
    let run = latest(folder.path(), "run");
    let judged = Report::load(&run.join("report.json")).expect("a report");
    assert_eq!(judged.verdict.outcome, RunOutcome::Violation);
    assert!(judged.findings[0].operations.len() <= 6, "{:?}", judged.findings[0]);
    for file in ["finding.json", "minimal.jsonl", "timeline.svg", "repro.sh"] {
        assert!(run.join("findings/1").join(file).is_file(), "no {file}");
    }
    let minimal = run.join("findings/1/minimal.jsonl").display().to_string();
    let again = tribunal(&["check", &minimal, "--runs-dir", &runs]);
    assert_eq!(
        code(&again),
        1,
        "the counterexample alone is a violation: {}",
        text(&again.stdout)
    );
    let expected = tribunal(&[
        "check",
        &run.display().to_string(),
        "--runs-dir",
        &runs,
        "--expect-fail",
    ]);
    assert_eq!(code(&expected), 0);
}

#[test]
fn rejects_malformed_history_with_line_number() {
    let folder = tempfile::tempdir().expect("a folder");
    for (name, content, expected) in [
        ("foreign", "hello\n", "foreign:1"),
        (
            "broken",
            "{\"format\":\"tribunal-history\",\"version\":1}\n{\"seq\":0,\n",
            "broken:2",
        ),
        (
            "future",
            "{\"format\":\"tribunal-history\",\"version\":9}\n",
            "version 9",
        ),
        (
            "twice",
            "{\"format\":\"tribunal-history\",\"version\":1}\n{\"type\":\"ok\",\"seq\":0,\"time_ns\":0,\"process\":0}\n",
            "never invoked",
        ),
    ] {
        let path = folder.path().join(name);
        std::fs::write(&path, content).expect("writes");
        let runs = folder.path().join("runs").display().to_string();
        let output = tribunal(&["check", &path.display().to_string(), "--runs-dir", &runs]);
        assert_eq!(code(&output), 64, "{name}");
        assert!(
            text(&output.stderr).contains(expected),
            "{name}: {}",
            text(&output.stderr)
        );
    }
}

/// A write, and a later read that does not return it.
const STALE: &str = r#"{"format":"tribunal-history","version":4}
{"type":"invoke","seq":2,"time_ns":2100000,"process":0,"node":"n1","function":"write","input":{"key":"k1","value":1}}
{"type":"ok","seq":3,"time_ns":4300000,"process":0,"revision":2}
{"type":"invoke","seq":7,"time_ns":6000000,"process":1,"node":"n2","function":"read","input":{"key":"k1"}}
{"type":"ok","seq":8,"time_ns":7000000,"process":1,"revision":2}
"#;

/// The operations of a finding leave out the write before them; the value that the object held is stored beside them.
#[test]
fn finding_excerpt_keeps_its_initial_state() {
    const STALE_AFTER_1: &str = r#"{"format":"tribunal-history","version":4}
{"type":"invoke","seq":3,"time_ns":3000000,"process":0,"node":"n1","function":"write","input":{"key":"k1","value":2}}
{"type":"ok","seq":4,"time_ns":4000000,"process":0}
{"type":"invoke","seq":5,"time_ns":5000000,"process":1,"node":"n2","function":"read","input":{"key":"k1"}}
{"type":"ok","seq":6,"time_ns":6000000,"process":1,"output":1}
"#;
    let folder = tempfile::tempdir().expect("a folder");
    let runs = folder.path().display().to_string();
    let history = folder.path().join("history.jsonl");
    std::fs::write(&history, STALE_AFTER_1).expect("writes");
    let class = |history: &Path| {
        let output = tribunal(&["check", &history.display().to_string(), "--runs-dir", &runs]);
        assert_eq!(code(&output), 1, "{}", text(&output.stderr));
        let report = latest(folder.path(), "check").join("report.json");
        Report::load(&report).expect("a report").findings[0].class
    };
    assert_eq!(class(&history), AnomalyClass::PhantomValue);
    let finding = latest(folder.path(), "check").join("findings/1");
    let known = std::fs::read_to_string(finding.join("finding.json")).expect("a finding");
    let known = known.replace("\"state_before\": 2", "\"state_before\": 1");
    std::fs::write(finding.join("finding.json"), known).expect("writes");
    std::fs::write(finding.join("minimal.jsonl"), STALE_AFTER_1).expect("writes");
    assert_eq!(class(&finding.join("minimal.jsonl")), AnomalyClass::StaleRead);
}

#[test]
fn follow_checks_stream_incrementally() {
    use std::io::{BufRead as _, BufReader, Write as _};
    use std::process::Stdio;
    let mut child = Command::new(env!("CARGO_BIN_EXE_tribunal"))
        .args(["check", "--follow", "-"])
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the binary runs");
    let mut input = child.stdin.take().expect("a pipe");
    input.write_all(STALE.as_bytes()).expect("it reads");
    let mut output = BufReader::new(child.stdout.take().expect("a pipe"));
    let mut first = String::new();
    // The pipe is still open, so the violation must be printed before the end of the history.
    output.read_line(&mut first).expect("it says something");
    assert!(
        first.starts_with("VIOLATED at 0.007 s, event 8: read k1 → nil: "),
        "{first}"
    );
    input
        .write_all(b"{\"type\":\"phase\",\"seq\":9,\"time_ns\":8000000,\"phase\":\"end\"}\n")
        .expect("it reads");
    drop(input);
    let mut last = String::new();
    output.read_line(&mut last).expect("it says something");
    assert_eq!(
        last,
        "FAIL  not linearizable: 2 operations on 1 key, of which 1 observed a value\n"
    );
    assert_eq!(child.wait().expect("it ends").code(), Some(1));
    for (arguments, expected) in [
        (&["check", "--follow", "a", "b"][..], "--follow takes one history"),
        (&["check", "a", "--export", "edn"], "--out"),
        (&["check", "/nosuch/a", "--export", "edn", "--out", "-"], "/nosuch/a"),
    ] {
        let output = tribunal(arguments);
        assert_eq!(code(&output), 64, "{arguments:?}");
        assert!(
            text(&output.stderr).contains(expected),
            "{arguments:?}: {}",
            text(&output.stderr)
        );
    }
}

/// A put of a string, and a later get that does not return it, while another client waits for ever.
const LOST: &str = r#"{"format":"tribunal-history","version":2}
{"type":"invoke","seq":1,"time_ns":1000000,"process":2,"node":"n3","function":"get","input":{"key":"k1"}}
{"type":"invoke","seq":2,"time_ns":2100000,"process":0,"node":"n1","function":"put","input":{"key":"k1","value":"a"}}
{"type":"ok","seq":3,"time_ns":4300000,"process":0}
{"type":"invoke","seq":7,"time_ns":6000000,"process":1,"node":"n2","function":"get","input":{"key":"k1"}}
{"type":"ok","seq":8,"time_ns":7000000,"process":1,"output":""}
"#;

#[test]
fn follow_checks_entire_kv_history() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("history.jsonl").display().to_string();
    std::fs::write(&path, LOST).expect("writes");
    let output = tribunal(&["check", "--follow", "--spec", "kv", &path]);
    assert_eq!(code(&output), 1, "{}", text(&output.stderr));
    let printed = text(&output.stdout);
    assert!(
        printed.starts_with("VIOLATED at 0.007 s, event 8: get k1 → \"\": "),
        "{printed}"
    );
    assert!(
        printed.contains("not linearizable: 3 operations on 1 key, of which 1 observed a value"),
        "{printed}"
    );
    let output = tribunal(&["check", "--follow", "--spec", "list-append", &path]);
    assert_eq!(code(&output), 64);
    let printed = text(&output.stderr);
    assert!(printed.contains("needs the complete history"), "{printed}");
}

#[test]
fn verdict_is_same_in_every_export_format() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = |name: &str| folder.path().join(name).display().to_string();
    std::fs::write(path("first.jsonl"), STALE).expect("writes");
    let forms = [
        ("binary", "history.bin"),
        ("binary-plain", "plain.bin"),
        ("edn", "history.edn"),
        ("jsonl", "again.jsonl"),
    ];
    for (form, name) in forms {
        let output = tribunal(&["check", &path("first.jsonl"), "--export", form, "--out", &path(name)]);
        assert_eq!(code(&output), 0, "{form}: {}", text(&output.stderr));
        let runs = path("runs");
        let output = tribunal(&["check", &path(name), "--json", "--runs-dir", &runs]);
        assert_eq!(code(&output), 1, "{form}: {}", text(&output.stderr));
        let report = report(&output);
        assert_eq!(verdict(&report, "linearizable"), Outcome::Fail, "{form}");
        assert_eq!(report.findings.len(), 1, "{form}");
    }
    // Neither an export onto its input nor one that fails may change a file, which the comparison below would show.
    for (from, more, expected) in [
        ("again.jsonl", &["jsonl"][..], "would overwrite the input"),
        ("first.jsonl", &["edn", "--key", "no-such-key"], "no-such-key"),
    ] {
        let output = tribunal(&[&["check", &path(from), "--out", &path("again.jsonl"), "--export"], more].concat());
        assert_eq!(code(&output), 64, "{more:?}");
        assert!(text(&output.stderr).contains(expected), "{}", text(&output.stderr));
    }
    assert_eq!(
        std::fs::read(path("first.jsonl")).expect("reads"),
        std::fs::read(path("again.jsonl")).expect("reads")
    );
}

#[test]
fn broken_pipe_does_not_panic() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("history.jsonl");
    std::fs::write(&path, STALE).expect("writes");
    let path = path.display().to_string();
    let runs = folder.path().display().to_string();
    for (arguments, expected) in [
        (&["list", "faults"][..], 0),
        (&["check", &path, "--runs-dir", &runs], 1),
        (&["check", "--follow", &path], 1),
        (&["check", "/nosuch/history"], 64),
    ] {
        // Both outputs are pipes without a reader.
        let gone = || std::io::pipe().expect("a pipe").1;
        let status = Command::new(env!("CARGO_BIN_EXE_tribunal"))
            .args(arguments)
            .stdout(gone())
            .stderr(gone())
            .status()
            .expect("the binary runs");
        assert_eq!(status.code(), Some(expected), "{arguments:?}");
    }
}

#[test]
fn exceeding_memory_limit_is_inconclusive() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("history.edn");
    let row = |number: u32, kind: &str| format!("{{:process 0, :type :{kind}, :f :write, :value {number}}}\n");
    let rows: String = (0..50_000)
        .map(|number| row(number, "invoke") + &row(number, "ok"))
        .collect();
    std::fs::write(&path, rows).expect("writes");
    let runs = folder.path().display().to_string();
    let output = tribunal(&[
        "check",
        &path.display().to_string(),
        "--check-memory",
        "8MiB",
        "--json",
        "--runs-dir",
        &runs,
    ]);
    assert_eq!(code(&output), 2, "{}", text(&output.stderr));
    assert_eq!(report(&output).verdict.exit_code, 2);
    assert!(
        text(&output.stderr).contains("raise --check-memory"),
        "{}",
        text(&output.stderr)
    );
}
