//! Stalls, pile-ups, the live tour and the final restart: each finds its bug in the reference store, and none accuses the
//! correct store. `tests/scripts/full/62-search` finds the same bugs without flags.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::path::Path;

use tribunal_history::{AnomalyClass, Record as _, Report};

use crate::reference_store::{copy_store, edit_system_file, tribunal};

/// A run with these flags goes on until it has found the bug, so that a slow machine only makes it longer.
const UNTIL_FOUND: &str = "--fail-fast --time-limit 3m";

#[track_caller]
fn run(dir: &Path, code: i32, options: &str, flags: &str) -> Report {
    let run = format!(
        "run --system store.toml:{options} {flags} --concurrency 1n --min-ok 10 --seed 1 --no-sensitivity --json"
    );
    Report::from_json(&tribunal(dir, code, &run)).expect("a report")
}

fn has_fault(report: &Report, proof: &str) -> bool {
    report
        .faults
        .iter()
        .any(|fault| fault.effective && fault.detail.contains(proof))
}

#[test]
fn finds_non_atomic_cas_race() {
    let Some(dir) = copy_store("") else { return };

    // Clients that create and remove keys share one key for that, and a race on it would end the run too early.
    edit_system_file(dir.path(), r#", "create", "remove""#, "");

    // With so many keys, the workload's own clients hardly ever meet on the first one.
    let report = run(
        dir.path(),
        1,
        "bug=unlocked-compare",
        &format!("--nemesis none --keys 5000 --rate 100 {UNTIL_FOUND}"),
    );
    assert!(
        report
            .findings
            .iter()
            .any(|finding| finding.key.as_deref() == Some("k0")),
        "{:?}",
        report.findings
    );
}

#[test]
fn finds_stale_read_queued_at_paused_leader() {
    assert_finds_stale_read(
        r#"sequence.pause-leader.steps = [{ fault = "pause", target = "leader", for = "3s" }]"#,
        UNTIL_FOUND,
    );
}

#[test]
#[ignore = "full tier: its single read wins the race in about one round of four"]
fn finds_stale_read_at_leader_paused_during_another_fault() {
    // The isolation breaks the readers' connections, and the overlap leaves them no time to find the next leader.
    assert_finds_stale_read(
        r#"sequence.pause-leader.steps = [
            { fault = "isolate", target = "leader", for = "3s" },
            { fault = "pause", target = "leader", at = "2500ms", for = "4s" },
        ]"#,
        "--fail-fast --time-limit 10m",
    );
}

#[track_caller]
fn assert_finds_stale_read(sequence: &str, until_found: &str) {
    let Some(dir) = copy_store(sequence) else { return };

    // Routed clients follow the new leader, so only the waiting ones can get a stale read.
    edit_system_file(dir.path(), "[client]", "[client]\nroute = 'leader'");

    let report = run(
        dir.path(),
        1,
        "bug=lease-ignores-pauses",
        &format!("--nemesis pause-leader --keys 2 {until_found}"),
    );
    assert_eq!(report.findings[0].class, AnomalyClass::StaleRead);
}

#[test]
fn stalled_sync_reveals_snapshot_ordering_bug() {
    let more = "nemesis.triggers = ['tour', 'stall before sync snapshot.taken']";
    let Some(dir) = copy_store(more) else { return };
    let report = run(
        dir.path(),
        1,
        "bug=old-snapshot-wins,snapshot_every=4",
        &format!("--nemesis none --rate 60 {UNTIL_FOUND}"),
    );
    assert!(has_fault(&report, "before sync snapshot.taken"), "{:?}", report.faults);
}

#[test]
fn final_restart_reveals_incomplete_snapshot_file() {
    let Some(dir) = copy_store("") else { return };
    let options = "bug=snapshot-file-lacks-keys,snapshot_every=4";
    let flags = "--nemesis none --keys 200 --rate 40 --time-limit 3s --op-timeout 5s";

    let report = run(dir.path(), 1, options, &format!("{flags} --final-restart"));
    assert!(has_fault(&report, "the final restart"), "{:?}", report.faults);
    assert!(
        report
            .findings
            .iter()
            .all(|finding| finding.time_ns > report.faults[0].start_ns)
    );
}

#[test]
fn correct_store_survives_stalls_and_the_final_restart() {
    let Some(dir) = copy_store("nemesis.triggers = ['stall for 500ms before sync']") else {
        return;
    };
    let flags = "--nemesis none --rate 60 --time-limit 6s --op-timeout 5s --disk volatile --final-restart";
    let report = run(dir.path(), 0, "snapshot_every=4", flags);
    assert!(
        has_fault(&report, "the call waits") && has_fault(&report, "the final restart"),
        "{:?}",
        report.faults
    );
}

#[test]
#[ignore = "full tier: waits for the bound of a slow link twice"]
fn slow_links_reveal_fixed_append_deadline_defect() {
    let dir = tempfile::tempdir().expect("a directory");
    tribunal(dir.path(), 0, "run --bandwidth 64KiB --seed 1");

    let search = "search --defect fixed-append-deadline --nemesis link-slow --workload register --seed 1 --fail-fast";
    let out = tribunal(dir.path(), 1, search);
    assert!(out.contains("New: slow-links/"), "{out}");
}
