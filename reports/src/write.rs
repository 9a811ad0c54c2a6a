//! Writes the files of a report into a run directory, and makes them again from the recorded data.
//!
//! Each file is replaced atomically. `report.json` is written last, so that scripts can rely on the other files once it
//! exists.

use std::collections::BTreeMap;
use std::fs;
use std::io;
use std::path::{Path, PathBuf};

use tribunal_history::event::{Completion, Invocation};
use tribunal_history::file::{make_executable, replace, within};
use tribunal_history::finding::stored::StoredReasons;
use tribunal_history::{
    DrawnOperation, Ending, Event, Finding, Manifest, ProcessId, Record as _, RecordError, Report, Seq, Sequence, jsonl,
};

use crate::html::{self, Annotate};
use crate::tested_system::TestedSystem;
use crate::{JunitError, NodeLanes, TraceStates, junit, summary, svg};

/// Writes `report.html`, `junit.xml`, `summary.md`, `findings/<n>/…` (n from 1) and `report.json` into the run
/// directory `dir`, and returns their relative paths. They are added to the report's `files`. Findings of an earlier
/// check that no longer exist are removed.
///
/// `traces` has the steps that led to each finding, as far as there are any. They are drawn in place of operations, and
/// stored in the findings' directories. `annotate` gives labels and model states to the operations in the timeline.
///
/// Returns an error, with the name of the file, if a file cannot be written, or the error of the JUnit writer.
pub fn write(
    dir: &Path,
    report: &Report,
    events: &[Event],
    traces: &[Option<Sequence>],
    annotate: Annotate,
) -> io::Result<Vec<String>> {
    let mut report = report.clone();
    let mut names: Vec<String> = ["report.json", "report.html", "junit.xml", "summary.md"]
        .map(str::to_owned)
        .to_vec();
    for n in 1..=report.findings.len() {
        names.extend(FINDING_FILES.map(|name| format!("findings/{n}/{name}")));
        if let Some(Some(_)) = traces.get(n - 1) {
            names.extend(TRACE_FILES.map(|name| format!("findings/{n}/{name}")));
        }
    }
    for (index, finding) in report.findings.iter().enumerate() {
        if let Some(script) = crate::statements::script_for_finding(dir, finding) {
            let directory = finding_dir(dir, index + 1);
            with_path_context(&directory, fs::create_dir_all(&directory))?;
            replace_file(&directory.join(STATEMENTS_FILE), script.as_bytes())?;
            names.push(format!("findings/{}/{STATEMENTS_FILE}", index + 1));
        }
    }
    for name in &names {
        if !report.files.contains(name) {
            report.files.push(name.clone());
        }
    }
    for (index, finding) in report.findings.iter().enumerate() {
        let directory = finding_dir(dir, index + 1);
        write_finding(&directory, finding, &report)?;
        if let Some(Some(trace)) = traces.get(index) {
            replace_file(&directory.join(TRACE_FILES[0]), trace.to_json().as_bytes())?;
            replace_file(
                &directory.join(TRACE_FILES[1]),
                svg::sequence::standalone_svg(trace).as_bytes(),
            )?;
        }
    }
    remove_findings_from(dir, report.findings.len() + 1)?;
    write_pages(dir, &report, events, traces, annotate).map_err(|error| match error {
        RebuildError::Write(error) => error,
        error => io::Error::other(error),
    })?;
    replace_file(&dir.join("report.json"), report.to_json().as_bytes())?;
    Ok(names)
}

/// Makes `report.html`, `junit.xml` and `summary.md` again from `report.json` and the history in the run directory
/// `dir`, and returns their names.
pub fn rebuild(dir: &Path, annotate: Annotate) -> Result<Vec<String>, RebuildError> {
    let mut report = Report::load_within(dir, "report.json")?;
    StoredReasons::restore(&mut report.findings, dir);

    let inside = |name: &str| {
        let path = dir.join(name);
        within(dir, name).map_err(|source| jsonl::ReadError::Io { path, source })
    };
    let events = match inside("history.jsonl")?.map_or_else(|| inside("history.jsonl.gz"), |path| Ok(Some(path)))? {
        Some(history) => jsonl::read(&history)?,
        // Runs of the model explorer have no clients and record no history.
        None if report.run.clients == 0 => Vec::new(),
        None => jsonl::read(&dir.join("history.jsonl"))?,
    };
    let trace = |n: usize| match Sequence::load_within(dir, format!("findings/{n}/{}", TRACE_FILES[0])) {
        Err(RecordError::Read { source, .. }) if source.kind() == io::ErrorKind::NotFound => Ok(None),
        read => read.map(Some),
    };
    let traces = (1..=report.findings.len()).map(trace).collect::<Result<Vec<_>, _>>()?;
    write_pages(dir, &report, &events, &traces, annotate)?;
    Ok(["report.html", "junit.xml", "summary.md"].map(str::to_owned).to_vec())
}

/// The error for a report that cannot be made again.
#[derive(Debug, thiserror::Error)]
pub enum RebuildError {
    /// `report.json` is missing or cannot be read.
    #[error("the run directory has no usable report.json; check its history with `tribunal check`: {}", format_error_chain(.0))]
    Report(#[from] RecordError),
    /// The history is missing or cannot be read.
    #[error(transparent)]
    History(#[from] jsonl::ReadError),
    /// The report cannot be written as JUnit.
    #[error(transparent)]
    Junit(#[from] JunitError),
    /// A file cannot be written; the error names it.
    #[error(transparent)]
    Write(#[from] io::Error),
}

/// Formats an error and its sources in one line.
fn format_error_chain(error: &RecordError) -> String {
    let mut text = error.to_string();
    let mut next = std::error::Error::source(error);
    while let Some(cause) = next {
        let cause_text = cause.to_string();
        if !text.ends_with(&cause_text) {
            text = format!("{text}: {cause_text}");
        }
        next = cause.source();
    }
    text
}

fn write_pages(
    dir: &Path,
    report: &Report,
    events: &[Event],
    traces: &[Option<Sequence>],
    annotate: Annotate,
) -> Result<(), RebuildError> {
    // Only a run has a manifest.
    let manifest = Manifest::load_within(dir, "run.json").ok();
    let page = html::render_run_page(report, events, traces, Some(dir), annotate);
    replace_file(&dir.join("report.html"), page.as_bytes())?;
    replace_file(&dir.join("junit.xml"), junit(report)?.as_bytes())?;
    replace_file(
        &dir.join("summary.md"),
        summary::with_manifest(report, manifest.as_ref(), TestedSystem::of_run(dir).as_ref()).as_bytes(),
    )?;
    Ok(())
}

/// Replaces a file; the error has its name.
fn replace_file(path: &Path, bytes: &[u8]) -> io::Result<()> {
    with_path_context(path, replace(path, bytes))
}

fn with_path_context<T>(path: &Path, result: io::Result<T>) -> io::Result<T> {
    result.map_err(|error| io::Error::new(error.kind(), format!("cannot write {}: {error}", path.display())))
}

/// The files in the directory of a finding.
const FINDING_FILES: [&str; 4] = ["finding.json", "minimal.jsonl", "timeline.svg", "repro.sh"];

/// The additional files of a finding with a trace.
const TRACE_FILES: [&str; 2] = ["sequence.json", "sequence.svg"];

/// The additional file of a finding whose client recorded its statements.
const STATEMENTS_FILE: &str = "statements.sql";

fn finding_dir(dir: &Path, n: usize) -> PathBuf {
    dir.join("findings").join(n.to_string())
}

fn write_finding(dir: &Path, finding: &Finding, report: &Report) -> io::Result<()> {
    with_path_context(dir, fs::create_dir_all(dir))?;
    replace_file(&dir.join("finding.json"), finding.to_json().as_bytes())?;
    replace_file(&dir.join("minimal.jsonl"), &minimal_history(finding)?)?;
    let drawing = svg::timeline::standalone(finding, &report.faults, &report.leaders);
    replace_file(&dir.join("timeline.svg"), drawing.as_bytes())?;
    let script = dir.join("repro.sh");
    replace_file(&script, repro_script(report).as_bytes())?;
    with_path_context(&script, make_executable(&script))
}

/// Removes the directories of findings from number `n` on, except files that are not ours.
fn remove_findings_from(dir: &Path, n: usize) -> io::Result<()> {
    for n in n.. {
        let dir = finding_dir(dir, n);
        if !dir.join("finding.json").exists() {
            break;
        }
        for name in
            FINDING_FILES
                .into_iter()
                .chain(TRACE_FILES)
                .chain([STATEMENTS_FILE, TraceStates::FILE, NodeLanes::FILE])
        {
            match fs::remove_file(dir.join(name)) {
                Err(error) if error.kind() != io::ErrorKind::NotFound => return Err(error),
                _ => {}
            }
        }
        // Fails if the directory contains other files, which are kept.
        let _ = fs::remove_dir(&dir);
    }
    // Only succeeds if the directory is empty.
    let _ = fs::remove_dir(dir.join("findings"));
    Ok(())
}

/// Returns a script that repeats the run. It passes `--trust`, because running the script already trusts the directory.
fn repro_script(report: &Report) -> String {
    let program = crate::stored::Commands::of(report).program();
    let arguments = r#"rerun "$(dirname "$0")/../.." --trust "$@""#;
    let mut script =
        "#!/bin/sh\n# Repeats this run, with its copy of the system file if yours is not here.\n".to_owned();
    if program.starts_with(['/', '\'']) {
        // Another machine has Tribunal in another place.
        script += &format!("[ -x {program} ] || exec tribunal {arguments}\n");
    }
    script + &format!("exec {program} {arguments}\n")
}

/// Returns the operations of a finding as a history that can be checked again.
fn minimal_history(finding: &Finding) -> io::Result<Vec<u8>> {
    let mut writer = jsonl::Writer::new(Vec::new())?;
    for event in operations_to_events(&finding.operations) {
        writer.write(&event)?;
    }
    writer.into_inner()
}

/// Returns the operations as events, in order. A process can have only one open operation; where an operation lost its
/// completion when the finding was minimized, a new process continues, as in a run.
fn operations_to_events(operations: &[DrawnOperation]) -> Vec<Event> {
    let mut in_order: Vec<&DrawnOperation> = operations.iter().collect();
    in_order.sort_by_key(|operation| operation.invoked);
    let mut fresh = operations
        .iter()
        .map(|operation| operation.process.0)
        .max()
        .unwrap_or(0);
    // For each process of the finding, the process that currently replaces it, and the end of that one's operation.
    let mut now: BTreeMap<ProcessId, (ProcessId, Option<Seq>)> = BTreeMap::new();
    let mut events = Vec::with_capacity(2 * operations.len());
    for operation in in_order {
        let process = match now.get(&operation.process) {
            None => operation.process,
            Some((process, Some(until))) if *until < operation.invoked => *process,
            Some(_) => {
                fresh += 1;
                ProcessId(fresh)
            }
        };
        now.insert(operation.process, (process, operation.completed));
        events.push(Event::Invoke(Invocation {
            seq: operation.invoked,
            time_ns: operation.invoked_ns,
            process,
            node: operation.node,
            function: operation.function.clone(),
            input: operation.input.clone(),
        }));
        events.extend(completion_event(operation, process));
    }
    events.sort_by_key(Event::seq);
    events
}

fn completion_event(operation: &DrawnOperation, process: ProcessId) -> Option<Event> {
    let completion = Completion {
        seq: operation.completed?,
        time_ns: operation.completed_ns.unwrap_or(operation.invoked_ns),
        process,
        output: operation.output.clone(),
        revision: operation.revision,
        term: operation.term,
        member: None,
        cause: operation.cause.clone(),
    };
    Some(match operation.ending {
        Ending::Ok => Event::Ok(completion),
        Ending::Fail => Event::Fail(completion),
        Ending::Info => Event::Info(completion),
    })
}
