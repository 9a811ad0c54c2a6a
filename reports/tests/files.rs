//! The files in a run directory: written atomically, read back, checked again, made again.

use crate::support;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt as _;
use std::path::Path;

use tribunal_history::operation::pair;
use tribunal_history::{
    DrawnOperation, Ending, Event, Finding, NodeId, Operation, Record as _, Report, Sequence, SequenceStep, jsonl,
};
use tribunal_reports::{TraceNode, TraceState, TraceStates, rebuild, write};

/// Returns the relative paths of all files in a directory.
fn files(dir: &Path) -> BTreeSet<String> {
    let mut names = BTreeSet::new();
    let mut directories = vec![dir.to_owned()];
    while let Some(directory) = directories.pop() {
        for entry in fs::read_dir(directory).expect("lists") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                directories.push(path);
            } else {
                let name = path.strip_prefix(dir).expect("it is in there");
                names.insert(name.to_str().expect("our names are text").to_owned());
            }
        }
    }
    names
}

#[test]
fn writes_exactly_the_listed_files() {
    let (report, events) = support::failing();
    let dir = tempfile::tempdir().expect("a directory");
    let names = write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS).expect("writes");
    assert_eq!(names.iter().cloned().collect::<BTreeSet<_>>(), files(dir.path()));
    let saved = Report::load(&dir.path().join("report.json")).expect("reads back");
    assert_eq!(
        (&saved.findings, &saved.properties),
        (&report.findings, &report.properties)
    );
    for name in &names {
        assert!(saved.files.contains(name), "{name} is listed");
    }
    let finding = Finding::load(&dir.path().join("findings/1/finding.json")).expect("reads back");
    assert_eq!(finding, report.findings[0]);
    let script = dir.path().join("findings/1/repro.sh");
    let mode = fs::metadata(&script).expect("it is there").permissions().mode();
    assert_eq!(mode & 0o100, 0o100, "it can be started");
    let script = fs::read_to_string(script).expect("reads");
    assert!(script.starts_with("#!/bin/sh\n") && script.lines().last().is_some_and(|line| line.contains(" rerun ")));
}

#[test]
fn passing_report_removes_stale_finding_files() {
    let dir = tempfile::tempdir().expect("a directory");
    let (report, events) = support::failing();
    write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS).expect("writes");
    fs::write(dir.path().join("notes.txt"), "mine").expect("writes");
    let (report, events) = support::passing();
    let mut names: BTreeSet<String> = write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS)
        .expect("writes")
        .into_iter()
        .collect();
    names.insert("notes.txt".to_owned());
    assert_eq!(files(dir.path()), names, "those of an earlier judgement are gone");
    assert!(!dir.path().join("findings").exists());
}

fn drawn(operation: &Operation) -> (Ending, u64, Option<u64>, String) {
    let input = serde_json::to_string(&(&operation.input, &operation.output)).expect("JSON");
    (operation.ending, operation.invoked_ns, operation.completed_ns, input)
}

fn as_drawn(operation: &DrawnOperation) -> (Ending, u64, Option<u64>, String) {
    let input = serde_json::to_string(&(&operation.input, &operation.output)).expect("JSON");
    (operation.ending, operation.invoked_ns, operation.completed_ns, input)
}

#[test]
fn minimal_history_has_operations_of_finding() {
    let (mut report, events) = support::failing();
    let mut cut_short = support::lost_write();
    // When a finding is minimized, an operation may lose its completion while its client continues.
    cut_short.operations[0].process = cut_short.operations[3].process;
    cut_short.operations[0].completed = None;
    cut_short.operations[0].completed_ns = None;
    cut_short.operations[0].ending = Ending::Info;
    report.findings.push(support::lost_write());
    report.findings.push(cut_short);
    let dir = tempfile::tempdir().expect("a directory");
    write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS).expect("writes");
    for (n, finding) in (1..).zip(&report.findings) {
        let path = dir.path().join(format!("findings/{n}/minimal.jsonl"));
        let events = jsonl::read(&path).expect("a history");
        let operations = pair(&events).expect("a history without contradictions");
        assert_eq!(
            operations.iter().map(drawn).collect::<Vec<_>>(),
            finding.operations.iter().map(as_drawn).collect::<Vec<_>>(),
            "finding {n}"
        );
    }
}

fn save_history(dir: &Path, events: &[Event]) {
    let file = fs::File::create(dir.join("history.jsonl")).expect("creates");
    let mut writer = jsonl::Writer::new(file).expect("writes");
    for event in events {
        writer.write(event).expect("writes");
    }
    writer.into_inner().expect("writes");
}

#[test]
fn rebuilt_report_is_identical() {
    let (report, events) = support::failing();
    let dir = tempfile::tempdir().expect("a directory");
    save_history(dir.path(), &events);
    write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS).expect("writes");
    let pages = ["report.html", "junit.xml", "summary.md"];
    let read = |name: &str| fs::read_to_string(dir.path().join(name)).expect("reads");
    let before = pages.map(read);
    for packed in [false, true] {
        if packed {
            let plain = dir.path().join("history.jsonl");
            jsonl::compress(&plain).expect("compresses");
            fs::remove_file(plain).expect("removes");
        }
        for name in pages {
            fs::remove_file(dir.path().join(name)).expect("removes");
        }
        assert_eq!(
            rebuild(dir.path(), tribunal_reports::NO_ANNOTATIONS).expect("makes it again"),
            pages
        );
        assert!(pages.map(read) == before, "packed: {packed}");
    }
}

/// Returns a trace of two steps with hostile text.
fn hostile_trace() -> Sequence {
    let [n1, n2] = [1, 2].map(NodeId);
    let step = |to, is_crash, text: &str| SequenceStep {
        from: n1,
        to,
        is_crash,
        leaders: vec![n2],
        text: text.to_owned(),
    };
    Sequence {
        nodes: vec![n1, n2],
        steps: vec![
            step(None, true, "n1 loses power"),
            step(Some(n2), false, "n1 says </text><script>alert(1)</script>"),
        ],
    }
}

/// The model explorer has no clients and no history; the trace to its finding is stored with the finding and drawn
/// again.
#[test]
fn trace_diagram_is_written_and_removed_with_its_finding() {
    let (mut report, _) = support::failing();
    report.run.clients = 0;
    report.findings = vec![support::violated_invariant(), support::violated_invariant()];
    let dir = tempfile::tempdir().expect("a directory");
    let names = write(
        dir.path(),
        &report,
        &[],
        &[Some(hostile_trace())],
        tribunal_reports::NO_ANNOTATIONS,
    )
    .expect("writes");
    assert_eq!(names.iter().cloned().collect::<BTreeSet<_>>(), files(dir.path()));
    assert!(names.contains(&"findings/1/sequence.svg".to_owned()));
    assert!(!names.contains(&"findings/2/sequence.svg".to_owned()));
    let page = || fs::read_to_string(dir.path().join("report.html")).expect("reads");
    let before = page();
    assert!(
        before.contains("n1 loses power") && !before.contains("<script>alert"),
        "{before}"
    );
    rebuild(dir.path(), tribunal_reports::NO_ANNOTATIONS).expect("makes it again");
    assert!(page() == before);
    write(
        dir.path(),
        &support::passing().0,
        &[],
        &[],
        tribunal_reports::NO_ANNOTATIONS,
    )
    .expect("writes");
    assert!(!dir.path().join("findings").exists(), "a way goes with its finding");
}

#[test]
fn trace_states_are_escaped_and_shown_only_if_they_match_the_trace() {
    let (mut report, _) = support::failing();
    report.findings = vec![support::violated_invariant()];
    let dir = tempfile::tempdir().expect("a directory");
    let finding = dir.path().join("findings/1");
    fs::create_dir_all(&finding).expect("creates");

    let markup = "<script>alert(2)</script>".to_owned();
    let mut node = TraceNode::default();
    node.role.clone_from(&markup);
    node.log = vec![markup.clone()];
    let state = TraceState::new(vec![node], vec![markup]);

    for count in [2, 3] {
        let states = TraceStates::new(vec![state.clone(); count]);
        fs::write(finding.join(TraceStates::FILE), states.to_json()).expect("writes");
        write(
            dir.path(),
            &report,
            &[],
            &[Some(hostile_trace())],
            tribunal_reports::NO_ANNOTATIONS,
        )
        .expect("writes");
        let page = fs::read_to_string(dir.path().join("report.html")).expect("reads");
        assert_eq!(page.contains("alert(2)"), count == 2);
        assert!(!page.contains("<script>alert"));
    }
}

#[test]
fn rebuild_error_names_its_cause() {
    let dir = tempfile::tempdir().expect("a directory");
    let error = rebuild(dir.path(), tribunal_reports::NO_ANNOTATIONS)
        .expect_err("nothing is there")
        .to_string();
    assert!(
        error.contains("report.json") && error.contains("tribunal check"),
        "{error}"
    );
    let (report, events) = support::failing();
    write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS).expect("writes");
    let error = rebuild(dir.path(), tribunal_reports::NO_ANNOTATIONS)
        .expect_err("no history is there")
        .to_string();
    assert!(error.contains("history.jsonl"), "{error}");
    save_history(dir.path(), &events);
    fs::write(
        dir.path().join("report.json"),
        "{\"format\":\"tribunal-report\",\"version\":9}",
    )
    .expect("writes");
    let error = rebuild(dir.path(), tribunal_reports::NO_ANNOTATIONS)
        .expect_err("an unknown version")
        .to_string();
    assert!(error.contains("version 9"), "{error}");
}

#[test]
fn unwritable_directory_is_an_error() {
    let (report, events) = support::failing();
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("findings"), "in the way").expect("writes");
    let error = write(dir.path(), &report, &events, &[], tribunal_reports::NO_ANNOTATIONS)
        .expect_err("a file is in the way")
        .to_string();
    assert!(error.contains("findings/1: "), "{error}");
    assert!(!dir.path().join("report.json").exists(), "no report without its parts");
}
