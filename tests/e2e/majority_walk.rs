//! The walk between majorities, and the failover that a system file promises. `tests/scripts/full/62-search` has the rarer bugs.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::assert_matches;
use std::collections::{BTreeMap, BTreeSet};
use std::fs;
use std::path::Path;
use std::process::Command;

use tribunal_history::fault::FaultRole;
use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, FaultKind, Outcome, Phase, Record as _, Report, Schedule, jsonl};

use crate::reference_store::{copy_store, edit_system_file, tribunal};
use crate::support::program;

const WALK: &str = "run --nemesis majority-walk --rate 60 --concurrency 1n --seed 1 --no-sensitivity";

fn verdict_of(report: &Report, id: &str) -> Option<Outcome> {
    report.properties.iter().find(|one| one.id == id).map(|one| one.verdict)
}

#[test]
fn correct_store_passes_with_a_promised_failover() {
    let Some(dir) = copy_store("") else { return };
    edit_system_file(dir.path(), "[client]", "[client]\nfailover = true");

    let run = format!("{WALK} --system store.toml --time-limit 10s --liveness-bound 1m --json");
    let report = Report::from_json(&tribunal(dir.path(), 0, &run)).expect("a report");
    for id in ["followers", "members-agree", "faults-effective"] {
        assert_eq!(verdict_of(&report, id), Some(Outcome::Pass), "{id}");
    }
    assert_eq!(verdict_of(&report, "retries"), Some(Outcome::Vacuous));
}

#[test]
fn read_on_a_deposed_leader_fails_with_the_moves_before_it() {
    let Some(dir) = copy_store("") else { return };
    let run = format!("{WALK} --system store.toml:bug=local-reads --time-limit 4m --liveness-bound 8s --fail-fast");
    let output = tribunal(dir.path(), 1, &run);
    assert!(
        output.contains("The steps before the violation") && output.contains("cut off"),
        "{output}"
    );
}

#[test]
fn shrink_cuts_a_long_walk_to_its_budget() {
    let Some(dir) = copy_store("") else { return };
    // A leader that the walk has cut off goes on serving reads.
    let run = format!("{WALK} --system store.toml:bug=local-reads --time-limit 1h --fail-fast");
    tribunal(dir.path(), 1, &run);

    // A try with the original time limit would not end. Whether the failure recurs in so short a time is luck.
    let output = Command::new(program())
        .args(["shrink", "--trust", "--budget=15s"])
        .current_dir(dir.path())
        .output();
    let output = output.expect("the binary runs");
    assert_matches!(output.status.code(), Some(0 | 2), "{output:?}");
    for entry in fs::read_dir(dir.path().join("runs/shrink")).expect("tries") {
        let schedule = Schedule::load(&entry.expect("an entry").path().join("schedule.json"));
        assert!(
            schedule
                .iter()
                .flat_map(|one| &one.steps)
                .all(|step| step.duration_ms <= 15_000)
        );
    }
}

#[test]
fn walk_repeats_the_moves_of_a_sequence() {
    let Some(dir) = copy_store("") else { return };
    let moves = r#"
        rest = "1h"
        steps = [{ fault = "majority-walk", for = "5s" }]
        moves = [{ connect = "with-leader", cut = "link-hold", until = "nothing", linger = 0.5 }]
    "#;
    fs::write(dir.path().join("moves.toml"), moves).expect("written");
    let run = WALK.replace("majority-walk", "moves.toml");
    let run = format!("{run} --system store.toml --time-limit 8s --min-ok 1 --liveness-bound 1m --json");
    let report = Report::from_json(&tribunal(dir.path(), 0, &run)).expect("a report");

    // The walk begins with a kill of the leader.
    let inner = report.faults.iter().filter(|fault| fault.role() == FaultRole::WalkMove);
    let kinds = Vec::from_iter(
        inner
            .map(|fault| fault.kind)
            .skip_while(|kind| *kind == FaultKind::Kill),
    );
    assert!(
        kinds.len() > 1 && kinds.iter().all(|kind| *kind == FaultKind::LinkHold),
        "{kinds:?}"
    );
}

#[test]
fn store_without_failover_passes_only_if_it_promises_none() {
    let Some(dir) = copy_store("") else { return };
    let raft = include_str!("reference_store/raft.py");
    let raft = raft.replace(
        "if self.role is Role.LEADER or not may_lead:",
        "if self.role is Role.LEADER or self.name != 'n1':",
    );
    fs::write(dir.path().join("raft.py"), raft).expect("written");

    let walk = format!("{WALK} --system store.toml --time-limit 4s --min-ok 1");
    let pause = walk.replace("majority-walk", "pause");
    tribunal(dir.path(), 0, &pause);

    edit_system_file(dir.path(), "[client]", "[client]\nfailover = true");
    for (run, words) in [(walk, "with n1 cut off"), (pause, "with n1 paused")] {
        // An overloaded machine makes the timeout inconclusive, with the same words.
        let output = tribunal(
            dir.path(),
            0,
            &format!("{run} --liveness-bound 6s --fail-on harness --json"),
        );
        let report = Report::from_json(&output).expect("a report");
        let has_missed = matches!(verdict_of(&report, "followers"), Some(Outcome::Fail | Outcome::Unknown));
        assert!(has_missed && output.contains(words), "{output}");
    }
}

/// Returns the numbers of nodes through which the keys of the latest run were read at its end.
fn final_reader_counts(dir: &Path) -> BTreeSet<usize> {
    let events = jsonl::read(&dir.join("runs/run/latest/history.jsonl.gz")).expect("a history");
    let begins = events.iter().find_map(|event| match event {
        Event::Phase(event) if event.phase == Phase::FinalReads => Some(event.seq),
        _ => None,
    });
    let mut final_readers = BTreeMap::<_, BTreeSet<_>>::new();
    for operation in pair(&events).expect("a well-formed history") {
        let key = operation.input.get("key").expect("a key").clone();
        let is_final = operation.ending == Ending::Ok && operation.invoked > begins.expect("final reads");
        let readers = final_readers.entry(key).or_default();
        readers.extend(is_final.then_some(operation.node));
    }

    // A sample has at most 120 keys.
    assert!(final_readers.len() > 200, "{} keys", final_readers.len());
    final_readers.values().map(BTreeSet::len).collect()
}

#[test]
fn final_reads_cover_every_key_of_a_walk_through_every_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = "run --world simulation --nodes 3 --nemesis majority-walk --time-limit 14s --seed 1";
    tribunal(dir.path(), 0, run);
    assert_eq!(final_reader_counts(dir.path()), [3].into());
}

#[test]
#[ignore = "full tier: two walks of half a minute"]
fn nodes_divide_the_final_reads_only_if_the_replicas_were_compared() {
    let Some(dir) = copy_store("") else { return };
    let run = format!("{WALK} --system store.toml --time-limit 30s --liveness-bound 1m");
    tribunal(dir.path(), 0, &run);
    assert!(final_reader_counts(dir.path()).contains(&1));

    edit_system_file(dir.path(), "holds = \"@client\"", "holds = \"echo constant\"");
    tribunal(dir.path(), 3, &run);
    assert!(!final_reader_counts(dir.path()).contains(&1));
}

#[test]
fn simulated_walk_replays_exactly() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = "run --world simulation --nodes 3 --nemesis majority-walk --time-limit 8s --seed 1";
    assert!(tribunal(dir.path(), 0, run).contains("leader changes"));
    assert!(tribunal(dir.path(), 0, "replay runs/run/latest").contains("history: identical"));
}
