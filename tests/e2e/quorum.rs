//! The probes of the quorum, on three nodes. `tests/scripts/full/86-evidence-and-quorum` has other sizes, and `--recall`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;

use tempfile::TempDir;
use tribunal_history::picture::Holding;
use tribunal_history::report::FaultSummary;
use tribunal_history::{Finding, Outcome, Record as _, Report};

use crate::reference_store::{copy_store, edit_system_file, tribunal};
use crate::support::{program, skip};

const SHORT_RUN: &str = "run --nemesis none --time-limit 2s --rate 20 --min-ok 1 --op-timeout 3s";

/// Its probes are as short as those of a default run.
const PROBING_RUN: &str = "run --nemesis none --time-limit 500ms --concurrency 1 --min-ok 1";

fn store_with_disks(more: &str) -> Option<TempDir> {
    tribunal_world_process::try_own_disks(program().as_ref())
        .map_err(skip)
        .ok()?;
    copy_store(more)
}

#[track_caller]
fn run(dir: &TempDir, code: i32, command: &str) -> Report {
    tribunal(dir.path(), code, command);
    let name = command.split(' ').next().expect("a command");
    Report::load(&dir.path().join("runs").join(name).join("latest/report.json")).expect("a report")
}

/// Asserts that a finding names its write, and that at least two of three lanes lack it.
#[track_caller]
fn assert_is_drawn(report: &Report, property: &str, dir: &Path) {
    let finding = report
        .findings
        .iter()
        .find(|one| one.property == property)
        .expect(property);
    let key = finding.key.as_ref().expect("a key");
    assert!(
        finding.sentence.as_str().contains(key) && finding.time_ns >= finding.operations[0].invoked_ns,
        "{finding:?}"
    );

    let lanes = &finding.picture.as_ref().expect("a picture").members;
    let lacking = lanes.iter().filter(|lane| lane.holds == Holding::No);
    assert!(lanes.len() == 3 && lacking.count() >= 2, "{lanes:?}");
    for file in ["report.html", "junit.xml", "summary.md"] {
        let text = fs::read_to_string(dir.join(file)).expect(file);
        assert!(text.contains(", leader") && text.contains(key), "{file}");
    }
}

#[test]
#[ignore = "full tier: several probes of the quorum"]
fn probes_catch_bundled_defects_without_evidence() {
    let Some(dir) = store_with_disks("") else { return };
    for (defect, words) in [
        ("ack-before-quorum", "could receive"),
        ("ack-before-sync", "could sync"),
        ("count-unsynced-follower", "could sync"),
    ] {
        let report = run(&dir, 1, &format!("quorum --nodes 3 --silence 1s --defect {defect}"));
        assert!(
            report.verdict.headline.contains(words),
            "{defect}: {:?}",
            report.verdict
        );
        assert_is_drawn(&report, "quorum-of-3", &dir.path().join("runs/quorum/latest"));
    }
}

#[test]
fn pass_states_the_promise_that_was_probed_and_counts_its_operations() {
    let Some(dir) = store_with_disks("") else { return };
    let report = run(&dir, 0, "quorum --nodes 3 --silence 1s");
    let headline = &report.verdict.headline;
    assert!(
        headline.contains("writes are durable") && !headline.contains("not tested"),
        "{headline}"
    );

    let latest = dir.path().join("runs/quorum/latest");
    let part = Report::load(&latest.join("3-nodes/report.json")).expect("the report of the run");
    assert!(
        part.operations.iter().any(|counts| counts.ok > 0),
        "{:?}",
        part.operations
    );
    assert_eq!(report.operations, part.operations);
}

#[test]
#[ignore = "full tier: several probes of the quorum"]
fn only_the_declared_promise_is_checked() {
    let command = "quorum --silence 1s --system store.toml:bug=leader-counts-unsynced";
    let Some(dir) = store_with_disks("quorum = 'replicated'") else {
        return;
    };

    // Clients that all followed the first leader could not reach its successor.
    edit_system_file(dir.path(), "[client]", "[client]\nroute = 'leader'");
    let headline = run(&dir, 0, command).verdict.headline;
    assert!(headline.contains("1 of 3 nodes to sync it"), "{headline}");
    let inner = Report::load(&dir.path().join("runs/quorum/latest/3-nodes/report.json")).expect("a report");
    let is_failover = |fault: &&FaultSummary| fault.nodes.len() == 1 && fault.detail == "paused";
    assert!(
        inner
            .faults
            .iter()
            .rfind(is_failover)
            .is_some_and(|fault| fault.ok_meanwhile > 0),
        "{:?}",
        inner.faults
    );

    // The one directory has the logs, and its page has the probes of both workloads.
    let latest = dir.path().join("runs/quorum/latest");
    let page = fs::read_to_string(latest.join("report.html")).expect("a page");
    for text in [
        "workload register",
        "workload listing",
        "compare-and-set",
        "the writes waited",
    ] {
        assert!(page.contains(text), "{text}");
    }
    assert!(latest.join("3-nodes/nodes/n1/log").is_file());

    edit_system_file(dir.path(), "'replicated'", "'durable'");
    let finding = run(&dir, 1, command).findings.remove(0);
    let lanes = finding.picture.expect("a picture").members;
    assert!(
        lanes
            .iter()
            .any(|lane| lane.leads.is_some() && lane.holds == Holding::No),
        "{lanes:?}"
    );
}

#[test]
#[ignore = "full tier: probes through every node"]
fn run_probes_a_store_without_a_leader_command() {
    let Some(dir) = store_with_disks("") else { return };
    edit_system_file(dir.path(), "leader = \"@client\"", "");
    for (flags, code, verdict) in [
        (" --quorum durable", 0, Outcome::Pass),
        (":bug=follower-skips-sync --quorum durable", 1, Outcome::Fail),
        (
            ":bug=follower-skips-sync --quorum durable --exclude majority",
            0,
            Outcome::Vacuous,
        ),
        (":bug=follower-skips-sync", 0, Outcome::Vacuous),
    ] {
        let report = run(&dir, code, &format!("{SHORT_RUN} --system store.toml{flags}"));
        let property = report.properties.iter().find(|one| one.id == "acknowledged-on-quorum");
        assert_eq!(property.map(|one| one.verdict), Some(verdict), "{flags}");
    }
}

#[test]
#[ignore = "full tier: several probes of the quorum"]
fn each_kind_of_write_is_probed() {
    let Some(dir) = store_with_disks("") else { return };
    // An entry that commits alone also commits the earlier ones, so any of their writes may be acknowledged first.
    for (bug, flags, words) in [
        ("overwrite-skips-quorum", "replicated", ["could receive", ""]),
        ("create-skips-quorum", "replicated", ["could receive", ""]),
        ("cas-skips-sync", "durable", ["could sync", "`cas "]),
        ("remove-skips-sync", "durable", ["could sync", "`remove k"]),
        (
            "remove-skips-sync",
            "durable --workload listing",
            ["could sync", "`remove "],
        ),
    ] {
        let report = run(
            &dir,
            1,
            &format!("{PROBING_RUN} --system store.toml:bug={bug} --quorum {flags}"),
        );
        let is_found = |finding: &Finding| words.iter().all(|word| finding.sentence.as_str().contains(word));
        assert!(report.findings.iter().any(is_found), "{bug}: {:?}", report.findings);
    }
}

#[test]
fn degradation_after_a_timeout_is_found_by_a_run() {
    let Some(dir) = copy_store("") else { return };
    let flags = "--system store.toml:bug=quorum-of-live-nodes --quorum replicated";
    let report = run(&dir, 1, &format!("{PROBING_RUN} {flags}"));
    assert_is_drawn(&report, "acknowledged-on-quorum", &dir.path().join("runs/run/latest"));
}

#[test]
fn quorum_is_answered_beside_another_violation() {
    let Some(dir) = copy_store("quorum = 'replicated'") else {
        return;
    };
    edit_system_file(dir.path(), "functions.listing", "# functions.listing");
    let path = dir.path().join("machine.py");
    let source = fs::read_to_string(&path).expect("the source");
    fs::write(path, source.replace("self.values[key]}", "self.values[key] + 1}")).expect("written");

    let report = run(&dir, 1, "quorum --nodes 1 --silence 100ms --system store.toml");
    let headline = report.verdict.headline;
    assert!(
        headline.starts_with("not linearizable") && headline.contains("the quorum test itself passed"),
        "{headline}"
    );
}

#[test]
fn write_that_a_majority_misses_has_a_finding() {
    let Some(dir) = store_with_disks("") else { return };
    let report = run(
        &dir,
        1,
        "quorum --recall --system store.toml:bug=no-fsync,snapshot_every=100000",
    );
    let finding = &report.findings[0];
    let functions = finding.operations.iter().map(|one| one.function.as_str());
    assert!(
        finding.property == "majority-recall-of-3" && functions.eq(["write", "read"]),
        "{finding:?}"
    );
}

#[test]
fn store_with_files_elsewhere_is_not_accused() {
    let Some(dir) = store_with_disks("") else { return };
    edit_system_file(dir.path(), "{name} {data}", "{name} {data}/..");
    let headline = run(&dir, 3, "quorum --silence 1s --system store.toml").verdict.headline;
    assert!(headline.contains("the files are elsewhere"), "{headline}");
}

#[test]
fn evidence_and_simulation_give_the_same_finding() {
    let dir = tempfile::tempdir().expect("a directory");
    for (world, property) in [
        ("process", "acknowledged-writes-proved"),
        ("simulation", "acknowledged-on-quorum"),
    ] {
        let flags = "--defect ack-before-sync --nodes 3";
        let report = run(&dir, 1, &format!("{SHORT_RUN} --seed 1 --world {world} {flags}"));
        assert_is_drawn(&report, property, &dir.path().join("runs/run/latest"));
    }
}
