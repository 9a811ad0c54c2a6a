//! The reference store passes when it is correct, and fails with a bug. `tests/scripts/full/62-search` tries every bug.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tribunal_history::{AnomalyClass, Outcome, Record as _, Report};

use crate::support::{program, skip};

/// Keys of the system file with which a follower falls behind. A run passes only if a node then installs a snapshot.
const FALL_BEHIND: &str = r#"
    logs.at_least_once = ["installed a snapshot"]
    sequence.fall-behind.steps = [{ fault = "kill", target = "follower", for = "2s" }]
"#;

/// Returns the quoted path of Python, or `None` if the machine has no recent one.
pub(crate) fn python() -> Option<String> {
    // The wrapper of a version manager would take more CPU time than the store, so look up the interpreter behind it.
    let script = "import sys; assert sys.version_info >= (3, 15); print(sys.executable)";
    let output = Command::new("python3").args(["-c", script]).output();
    let Some(output) = output.ok().filter(|output| output.status.success()) else {
        skip("the reference store needs Python 3.15 or later");
        return None;
    };
    Some(format!("'{}'", String::from_utf8_lossy(&output.stdout).trim()))
}

/// Returns a directory with the store, whose system file begins with `more`, or `None` if the machine cannot run it.
pub(crate) fn copy_store(more: &str) -> Option<TempDir> {
    let python = python()?;
    let dir = tempfile::tempdir().expect("a directory");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/reference_store");
    for entry in fs::read_dir(source).expect("the store's directory") {
        let entry = entry.expect("an entry");
        if entry.path().is_file() {
            fs::copy(entry.path(), dir.path().join(entry.file_name())).expect("copied");
        }
    }

    let file = include_str!("reference_store/store.toml").replace("python3", &python);
    fs::write(dir.path().join("store.toml"), format!("{more}\n{file}")).expect("written");
    Some(dir)
}

/// Replaces text in the system file of a copy of the store.
#[track_caller]
pub(crate) fn edit_system_file(dir: &Path, from: &str, to: &str) {
    let path = dir.join("store.toml");
    let text = fs::read_to_string(&path).expect("the system file");
    assert!(text.contains(from), "{text}");
    fs::write(path, text.replace(from, to)).expect("written");
}

/// Runs a command that must exit with `code`, and returns its standard output.
#[track_caller]
pub(crate) fn tribunal(dir: &Path, code: i32, arguments: &str) -> String {
    let output = Command::new(program())
        .args(arguments.split(' '))
        .current_dir(dir)
        .output()
        .expect("the binary runs");
    let [out, err] = [output.stdout, output.stderr].map(String::from_utf8_lossy_owned);
    assert_eq!(output.status.code(), Some(code), "{out}\n{err}");
    out
}

/// Runs the sequence of [`FALL_BEHIND`]. The log is compacted after every entry, so one missed write needs a snapshot.
#[track_caller]
fn run_with_snapshot_transfer(dir: &Path, code: i32, bug: &str) -> Report {
    // The system file does not list this value, because it would slow down a search.
    edit_system_file(dir, "values = [", "values = ['1', ");

    let run = format!(
        "run --system store.toml:snapshot_every=1,bug={bug} --nemesis fall-behind --time-limit 8s --rate 30 \
         --concurrency 1n --keys 3 --op-timeout 5s --min-ok 10 --seed 1 --no-sensitivity --json"
    );
    Report::from_json(&tribunal(dir, code, &run)).expect("a report")
}

#[test]
fn correct_store_passes_with_a_snapshot_transfer() {
    let Some(dir) = copy_store(FALL_BEHIND) else { return };
    let report = run_with_snapshot_transfer(dir.path(), 0, "none");

    let replicas = report.properties.iter().find(|property| property.id == "members-agree");
    assert_eq!(replicas.map(|property| property.verdict), Some(Outcome::Pass));
}

#[test]
fn snapshot_that_is_not_loaded_makes_replicas_diverge() {
    let Some(dir) = copy_store(FALL_BEHIND) else { return };
    let report = run_with_snapshot_transfer(dir.path(), 1, "snapshot-not-loaded");

    let classes: Vec<_> = report.findings.iter().map(|finding| &finding.class).collect();
    assert!(classes.contains(&&AnomalyClass::MembersDiffer), "{classes:?}");
}

#[test]
fn rejects_unknown_bug() {
    let Some(dir) = copy_store("") else { return };
    let out = tribunal(dir.path(), 4, "run --system store.toml:bug=no-fsync+no-such-bug");
    assert!(out.contains(r#"unknown bug "no-such-bug""#), "{out}");
}
