//! The checks of the nodes' statuses, on a store whose history shows none of its bugs, and on a correct Raft store.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;

use tempfile::TempDir;
use tribunal_history::{Event, Outcome, Phase, Record as _, Report, jsonl};

use crate::reference_store::{copy_store, edit_system_file, python, tribunal};
use tribunal_history::report::RunOutcome;

/// A low rate leaves time to sample each node at the same index. The quiet end of the run does so too.
const RUN: &str = "run --rate 20 --min-ok 1 --op-timeout 5s --no-sensitivity --seed 1 --fail-on harness";
const WITHOUT_FAULTS: &str = "--nemesis none --time-limit 4s --liveness-bound 4s";

pub(crate) fn store() -> Option<TempDir> {
    let file = include_str!("status/store.toml").replace("python3", &python()?);
    let dir = tempfile::tempdir().expect("a directory");
    fs::write(dir.path().join("store.toml"), file).expect("written");
    fs::write(dir.path().join("server.py"), include_str!("status/server.py")).expect("written");
    Some(dir)
}

#[track_caller]
pub(crate) fn run(dir: &TempDir, flags: &str, bug: &str) -> Report {
    tribunal(dir.path(), 0, &format!("{RUN} {flags} --system store.toml:bug={bug}"));
    Report::load(&dir.path().join("runs/run/latest/report.json")).expect("a report")
}

pub(crate) fn verdict_of(report: &Report, id: &str) -> Option<Outcome> {
    report.properties.iter().find(|one| one.id == id).map(|one| one.verdict)
}

/// An overloaded machine makes a missed time limit inconclusive.
fn has_missed_limit(report: &Report, id: &str) -> bool {
    matches!(verdict_of(report, id), Some(Outcome::Fail | Outcome::Unknown))
}

fn heal_ns(dir: &TempDir) -> u64 {
    let events = jsonl::read(&dir.path().join("runs/run/latest/history.jsonl.gz")).expect("a history");
    let heal = events
        .iter()
        .find(|event| matches!(event, Event::Phase(event) if event.phase == Phase::Heal));
    heal.expect("a heal").time_ns()
}

#[test]
fn correct_statuses_pass_even_if_they_lag_or_have_no_terms() {
    let Some(dir) = store() else { return };
    for (kind, one_leader) in [("lagging", Outcome::Pass), ("no-terms", Outcome::Vacuous)] {
        let report = run(&dir, "--nemesis none --time-limit 4s", kind);
        assert!(
            report.findings.is_empty() && report.verdict.outcome == RunOutcome::Pass,
            "{kind}: {report:?}"
        );
        assert_eq!(verdict_of(&report, "one-leader"), Some(one_leader), "{kind}");
        assert_eq!(verdict_of(&report, "followers-catch-up"), Some(Outcome::Pass), "{kind}");
        assert!(verdict_of(&report, "members-agree").is_some(), "{kind}");
    }
}

#[test]
fn correct_store_passes_under_each_convention_and_under_all() {
    let conventions = [
        "lagging-term",
        "last-known-leader",
        "several-leaders",
        "late-digest",
        "minus-one",
        "floats",
    ];
    let Some(dir) = store() else { return };
    for convention in conventions.into_iter().chain([conventions.join("+").as_str()]) {
        let report = run(
            &dir,
            "--nemesis none --time-limit 4s",
            &format!("elections+{convention}"),
        );
        assert_eq!(report.verdict.outcome, RunOutcome::Pass, "{convention}: {report:?}");
        assert_eq!(verdict_of(&report, "statuses"), Some(Outcome::Pass), "{convention}");
    }
}

#[test]
fn conflicts_that_the_history_does_not_show_are_violations_unless_turned_off() {
    for (bug, property, key) in [
        ("diverged", "members-agree", "digests"),
        ("two-leaders", "one-leader", "leaders"),
    ] {
        let Some(dir) = store() else { return };
        let report = run(&dir, WITHOUT_FAULTS, bug);
        assert_eq!(verdict_of(&report, "linearizable"), Some(Outcome::Pass), "{bug}");
        assert_eq!(
            report.findings.first().map(|one| one.property.as_str()),
            Some(property),
            "{report:?}"
        );

        let page = fs::read_to_string(dir.path().join("runs/run/latest/report.html")).expect("a page");
        assert!(
            page.contains("What each node was doing") && page.contains("<th>Digest</th>"),
            "{bug}"
        );

        edit_system_file(
            dir.path(),
            "[client]",
            &format!("status_checks.{key} = false\n[client]"),
        );
        assert_eq!(run(&dir, WITHOUT_FAULTS, bug).findings, [], "{bug}");
    }
}

#[test]
fn stuck_follower_is_a_violation_unless_turned_off() {
    let Some(dir) = store() else { return };
    let report = run(&dir, WITHOUT_FAULTS, "stuck");
    assert_eq!(verdict_of(&report, "linearizable"), Some(Outcome::Pass));
    assert!(has_missed_limit(&report, "followers-catch-up"), "{report:?}");

    edit_system_file(dir.path(), "[client]", "status_checks.followers = false\n[client]");
    assert_eq!(
        verdict_of(&run(&dir, WITHOUT_FAULTS, "stuck"), "followers-catch-up"),
        None
    );
}

#[test]
fn walk_waits_for_a_stuck_follower() {
    let Some(dir) = store() else { return };
    let report = run(
        &dir,
        "--nemesis majority-walk --time-limit 90s --liveness-bound 4s --fail-fast",
        "stuck",
    );
    assert!(has_missed_limit(&report, "followers-catch-up"), "{report:?}");
    assert!(heal_ns(&dir) < 80_000_000_000, "the walk went on");
}

#[test]
fn replicas_are_compared_after_a_restart_before_the_next_one_repairs_them() {
    let Some(dir) = store() else { return };
    edit_system_file(dir.path(), "[client]", "[client]\nholds = { send = \"GET /dump\" }");

    // A comparison needs nodes that serve, so the next kill must wait for them on a slow machine.
    let flags = "--nemesis kill --time-limit 2m --nemesis-interval 1s --fault-timing adaptive --liveness-bound 10s";

    let report = run(&dir, flags, "damaged-by-restart");
    let finding = report.findings.first().expect("a finding");
    assert!(
        finding.property == "members-agree" && finding.time_ns < heal_ns(&dir),
        "{finding:?}"
    );
}

#[test]
fn run_says_when_replicas_were_never_compared_or_the_status_never_came() {
    let Some(dir) = store() else { return };
    let flags = "--nemesis none --time-limit 1s";
    edit_system_file(dir.path(), "GET /status", "GET /wrong");
    let report = run(&dir, flags, "none");
    assert!(
        report.verdict.headline.contains("no node returned a `status`"),
        "{report:?}"
    );

    edit_system_file(dir.path(), "status = {", "# {");
    assert!(run(&dir, flags, "none").verdict.headline.contains("the replicas' data"));
}

#[test]
fn raft_store_passes_a_walk_with_a_status_from_its_client() {
    let Some(dir) = copy_store("") else { return };
    edit_system_file(
        dir.path(),
        "leader = \"@client\"\nholds = \"@client\"",
        "status = \"@client\"",
    );

    let walk = "--nemesis majority-walk --rate 60 --concurrency 1n --time-limit 10s --liveness-bound 1m";
    let output = tribunal(
        dir.path(),
        0,
        &format!("run {walk} --seed 1 --no-sensitivity --system store.toml --json"),
    );
    let report = Report::from_json(&output).expect("a report");
    for id in ["one-leader", "members-agree", "followers-catch-up", "leader-change"] {
        assert_eq!(verdict_of(&report, id), Some(Outcome::Pass), "{id}");
    }
}

#[test]
fn doctor_names_the_fields_that_a_status_command_lacks() {
    let Some(dir) = store() else { return };
    edit_system_file(dir.path(), "status = {", "# {");
    edit_system_file(dir.path(), "[client]", "status = \"echo leader=n1 term=4\"\n[client]");
    let output = tribunal(dir.path(), 0, "doctor store.toml");
    assert!(
        output.contains("`status` has a leader and `term`, and lacks `last`"),
        "{output}"
    );
}
