//! The walk uses what a store offers: a set, member changes, an empty disk and a second version.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::collections::BTreeSet;
use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tribunal_history::operation::pair;
use tribunal_history::{Ending, FaultKind, NodeId, Operation, Outcome, Record as _, Report, jsonl};

use crate::reference_store::{copy_store, edit_system_file, python, tribunal};
use crate::support::skip;

const RUN: &str = "run --rate 60 --concurrency 1n --seed 1 --no-sensitivity --min-ok 1 --fail-on harness";

/// Returns a reference store with a set and a status, which claims to survive the loss of a disk.
fn store() -> Option<TempDir> {
    let dir = copy_store("status = \"@client\"\nsearch.tolerates.data_loss = true")?;
    edit_system_file(
        dir.path(),
        "functions.listing",
        "functions.set = [\"add\", \"read\"]\nfunctions.listing",
    );
    Some(dir)
}

#[track_caller]
fn run(dir: &Path, flags: &str) -> Report {
    tribunal(dir, 0, &format!("{RUN} {flags}"));
    Report::load(&dir.join("runs/run/latest/report.json")).expect("a report")
}

/// Writes a sequence that repeats these moves, and returns its flags.
fn with_moves(dir: &Path, moves: &str) -> &'static str {
    let sequence = format!("rest = '1h'\nsteps = [{{ fault = 'majority-walk', for = '4s' }}]\nmoves = [{moves}]");
    fs::write(dir.join("moves.toml"), sequence).expect("written");
    "--nemesis moves.toml --time-limit 7s"
}

fn verdict_of(report: &Report, id: &str) -> Option<Outcome> {
    report.properties.iter().find(|one| one.id == id).map(|one| one.verdict)
}

/// Each key that the walk has written before an upgrade must be read on that node, before the next move.
fn assert_upgraded_nodes_were_read(dir: &Path, report: &Report) {
    let events = jsonl::read(&dir.join("runs/run/latest/history.jsonl.gz")).expect("a history");
    let operations = pair(&events).expect("operations");
    let keys = |is_wanted: &dyn Fn(&&Operation) -> bool| -> BTreeSet<&str> {
        let keys = operations
            .iter()
            .filter(is_wanted)
            .filter_map(|one| one.input.get("key")?.as_text());
        keys.filter(|key| key.starts_with("k200")).collect()
    };
    for upgrade in report.faults.iter().filter(|fault| fault.kind == FaultKind::Upgrade) {
        let starts = report.faults.iter().map(|fault| fault.start_ns);
        let next_ns = starts.filter(|ns| *ns > upgrade.start_ns).min().unwrap_or(u64::MAX);
        let written = keys(&|one| {
            one.function == "write" && one.ending == Ending::Ok && one.completed_ns < Some(upgrade.start_ns)
        });
        let read = keys(&|one| {
            one.function == "read"
                && upgrade.nodes == [one.node]
                && (upgrade.start_ns..next_ns).contains(&one.invoked_ns)
        });
        assert!(
            !written.is_empty() && written.is_subset(&read),
            "{:?}",
            written.difference(&read)
        );
    }
}

fn nodes_hit_by(report: &Report, kind: FaultKind) -> BTreeSet<NodeId> {
    let faults = report
        .faults
        .iter()
        .filter(|fault| fault.kind == kind && fault.effective);
    faults.flat_map(|fault| fault.nodes.clone()).collect()
}

#[test]
#[ignore = "full tier: an upgrade of every node"]
fn walk_upgrades_every_node_of_a_correct_store_beside_a_set() {
    let Some(dir) = store() else { return };
    let flags =
        "--system store.toml --nemesis majority-walk --time-limit 3s --liveness-bound 1m --upgrade-to version=2";
    let report = run(dir.path(), flags);

    assert_eq!(report.findings, []);
    assert_eq!(verdict_of(&report, "retries"), Some(Outcome::Pass));
    assert_eq!(nodes_hit_by(&report, FaultKind::Upgrade).len(), 3);
    let gaps = report
        .properties
        .iter()
        .filter(|one| one.detail.contains("had no turn"));
    assert_eq!(gaps.count(), 0, "{}", report.verdict.headline);
    assert_upgraded_nodes_were_read(dir.path(), &report);
    tribunal(dir.path(), 64, "run --system store.toml --upgrade-to version=1");
    for node in 1..=3 {
        let log = fs::read_to_string(dir.path().join(format!("runs/run/latest/nodes/n{node}/log"))).expect("a log");
        assert!(log.contains("migrated the data to version 2"), "{log}");
    }
}

#[test]
fn run_without_a_walk_upgrades_every_node_and_its_files() {
    let Some(dir) = store() else { return };
    edit_system_file(
        dir.path(),
        "[node]\n",
        "[node]\nfiles.'node.conf' = 'version {option.version}'\n",
    );
    let show = "import pathlib, sys\nprint(*(path.read_text() for word in sys.argv for path in pathlib.Path(word).glob('node.conf')))\n";
    let server = dir.path().join("server.py");
    let code = fs::read_to_string(&server).expect("the store's code");
    fs::write(server, code.replace("if __name__", &format!("{show}if __name__"))).expect("written");

    let flags = "--system store.toml --nemesis none --time-limit 2s --liveness-bound 1m --upgrade-to version=2";
    let report = run(dir.path(), flags);
    assert_eq!(
        ["upgraded", "audited"].map(|id| verdict_of(&report, id)),
        [Some(Outcome::Pass); 2]
    );
    for node in 1..=3 {
        let log = fs::read_to_string(dir.path().join(format!("runs/run/latest/nodes/n{node}/log"))).expect("a log");
        assert!(log.lines().any(|line| line == "version 2"), "{log}");
    }
}

#[test]
fn default_run_finds_a_faulty_migration() {
    let Some(dir) = store() else { return };
    let system = "--system store.toml:bug=migration-drops-keys,snapshot_every=4,version=1 --upgrade-to version=2";
    let report = run(dir.path(), &format!("{system} --liveness-bound 8s --fail-fast"));
    assert!(!report.findings.is_empty(), "{}", report.verdict.headline);
    assert!(!nodes_hit_by(&report, FaultKind::Upgrade).is_empty());
}

#[test]
#[ignore = "full tier: a slow upgrade of every node"]
fn pause_for_a_slow_migration_is_no_outage() {
    let Some(dir) = store() else { return };
    let storage = dir.path().join("storage.py");
    let last_step = "    records.replace(VERSION_FILE, version)\n";
    let slow = format!("    import sys, time\n    time.sleep(15 if 'n1' in sys.argv else 0)\n{last_step}");
    let code = fs::read_to_string(&storage).expect("the store's code");
    assert!(code.contains(last_step));
    fs::write(storage, code.replace(last_step, &slow)).expect("written");

    let flags =
        "--system store.toml --nemesis majority-walk --time-limit 3s --liveness-bound 1m --upgrade-to version=2";
    let report = run(dir.path(), &format!("{flags} --max-outage 12s"));
    assert_eq!(verdict_of(&report, "max-outage"), Some(Outcome::Pass));
    assert_eq!(nodes_hit_by(&report, FaultKind::Upgrade).len(), 3);
}

#[test]
fn walk_finds_an_add_that_is_applied_twice() {
    let Some(dir) = store() else { return };
    let flags = "--system store.toml:bug=forward-repeated --nemesis majority-walk --time-limit 4m --liveness-bound 1m --fail-fast";
    let report = run(dir.path(), flags);
    assert_eq!(
        verdict_of(&report, "retries"),
        Some(Outcome::Fail),
        "{}",
        report.verdict.headline
    );
    tribunal(dir.path(), 1, "check --spec set runs/run/latest/set.jsonl");
}

#[test]
fn final_reads_of_clients_that_follow_the_leader_are_complete() {
    let Some(dir) = copy_store("") else { return };
    edit_system_file(dir.path(), "functions.listing", "route = \"leader\"\nfunctions.listing");
    let flags = "--system store.toml --nemesis majority-walk --time-limit 12s --liveness-bound 1m";
    tribunal(
        dir.path(),
        0,
        &format!("{} {flags}", RUN.replace("--rate 60", "--rate 300")),
    );
    let report = Report::load(&dir.path().join("runs/run/latest/report.json")).expect("a report");
    assert_eq!(verdict_of(&report, "final-reads"), Some(Outcome::Pass));
}

#[test]
#[ignore = "full tier: several walks"]
fn empty_node_must_catch_up() {
    let Some(dir) = store() else { return };
    let moves = with_moves(
        dir.path(),
        "{ connect = 'all', operator = 'wipe' }, { connect = 'all', operator = 'wipe' }",
    );
    let correct = run(dir.path(), &format!("--system store.toml {moves} --liveness-bound 1m"));
    assert_eq!(correct.findings, []);
    assert_eq!(nodes_hit_by(&correct, FaultKind::WipedFolder).len(), 1);

    // If the first move wipes the leader, the second wipes it as a follower. A snapshot would repair it.
    let broken = run(
        dir.path(),
        &format!("--system store.toml:bug=match-never-falls,snapshot_every=100000 {moves} --liveness-bound 4s"),
    );
    let has_missed = matches!(
        verdict_of(&broken, "followers-catch-up"),
        Some(Outcome::Fail | Outcome::Unknown)
    );
    assert!(has_missed, "{}", broken.verdict.headline);
}

/// Returns a reference store whose members can change.
fn store_with_members() -> Option<TempDir> {
    let dir = copy_store("")?;
    let table = include_str!("reference_store/membership.toml").replace("python3", &python()?.replace('\'', ""));
    edit_system_file(
        dir.path(),
        "[fault.compact-now]",
        &format!("{table}\n[fault.compact-now]"),
    );
    Some(dir)
}

#[test]
fn walk_lets_a_spare_node_join_and_ends_with_the_first_members() {
    let Some(dir) = store_with_members() else { return };
    let moves = "{ connect = 'all', operator = 'join' }, { connect = 'without-leader' }, { connect = 'all', operator = 'leave' }";
    let moves = with_moves(dir.path(), moves);
    let report = run(dir.path(), &format!("--system store.toml {moves} --liveness-bound 1m"));

    assert_eq!(report.findings, []);
    let joined = nodes_hit_by(&report, FaultKind::MemberGrow);
    assert!(joined.contains(&NodeId(4)));
    assert_eq!(nodes_hit_by(&report, FaultKind::MemberShrink), joined);
}

#[test]
fn walk_finds_a_snapshot_without_the_members() {
    let Some(dir) = store_with_members() else { return };
    // A second change would wait for the broken member.
    let rest = "{ connect = 'all', until = 'nothing', linger = 10 }, ".repeat(8);
    let moves = with_moves(
        dir.path(),
        &format!("{{ connect = 'all', operator = 'replace' }}, {rest}"),
    );
    let flags = format!("{moves} --final-restart --system store.toml:snapshot_every=4");

    let correct = run(dir.path(), &format!("{flags} --liveness-bound 1m"));
    assert_eq!(correct.findings, []);
    let broken = run(
        dir.path(),
        &format!("{flags},bug=snapshot-lacks-members --liveness-bound 4s"),
    );
    let has_failed = |id| matches!(verdict_of(&broken, id), Some(Outcome::Fail | Outcome::Unknown));
    assert!(has_failed("progress-after-heal"), "{}", broken.verdict.headline);
}

#[test]
fn declared_member_requests_work_in_go() {
    let dir = tempfile::tempdir().expect("a directory");
    let source = Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/paxos-bugs");
    let mut build = Command::new("go");
    build
        .args(["build", "-buildvcs=false", "-o"])
        .arg(dir.path().join("bin/store"))
        .arg("./store");
    let Ok(built) = build.current_dir(&source).status() else {
        return skip("this store needs Go");
    };
    assert!(built.success());
    fs::copy(source.join("store.toml"), dir.path().join("store.toml")).expect("copied");

    let moves = with_moves(dir.path(), "{ connect = 'all', operator = 'replace' }");
    let report = run(
        dir.path(),
        &format!("--system store.toml --disk real {moves} --liveness-bound 1m"),
    );
    assert_eq!(report.findings, []);
    let replaced = report
        .faults
        .iter()
        .find(|fault| fault.kind == FaultKind::MemberReplace);
    let proof = &replaced.expect("a replacement").detail;
    assert!(
        proof.contains("no longer has") && proof.contains("then the list of members has"),
        "{proof}"
    );
}

#[test]
fn crash_test_replaces_a_member() {
    let Some(dir) = store_with_members() else { return };
    let command =
        "crash-test --system store.toml --nodes 3 --jobs 1 --time-limit 30s --seed 1 --fail-on harness --json";
    let report = Report::from_json(&tribunal(dir.path(), 0, command)).expect("a report");
    assert_eq!(report.findings, []);
    assert_eq!(verdict_of(&report, "tour-a-member-is-replaced"), Some(Outcome::Pass));
}

#[test]
fn walk_replaces_a_member_of_the_bundled_store_and_hands_over() {
    let dir = tempfile::tempdir().expect("a directory");
    let moves = "{ connect = 'all', operator = 'replace' }, { connect = 'all', operator = 'hand-over' }, { connect = 'without-leader' }";
    let report = run(
        dir.path(),
        &format!("{} --liveness-bound 1m", with_moves(dir.path(), moves)),
    );

    assert_eq!(report.findings, []);
    assert!(!nodes_hit_by(&report, FaultKind::MemberReplace).is_empty());
    assert!(
        report
            .faults
            .iter()
            .any(|fault| fault.kind == FaultKind::TransferLeader)
    );
}
