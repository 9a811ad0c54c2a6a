//! The walk between majorities, and the failover that a system file promises. `.ci/full/62-search` has the rarer bugs.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::operation::pair;
use tribunal_history::{Ending, Event, Outcome, Phase, Record as _, Report, jsonl};

use crate::reference_store::{copy_store, edit_system_file, tribunal};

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
}

#[test]
fn vote_by_length_fails_with_the_moves_before_it() {
    let Some(dir) = copy_store("") else { return };
    let run = format!("{WALK} --system store.toml:bug=vote-by-length --time-limit 4m --liveness-bound 8s --fail-fast");
    let output = tribunal(dir.path(), 1, &run);
    assert!(
        output.contains("The walk before the violation") && output.contains("cut off"),
        "{output}"
    );
}

#[test]
fn store_without_failover_passes_only_if_it_promises_none() {
    let Some(dir) = copy_store("") else { return };
    let raft = include_str!("reference_store/raft.py");
    let raft = raft.replace(
        "if self.role is Role.LEADER:\n            self._postpone_election()\n        elif",
        "if self.role is Role.LEADER or self.name != 'n1':\n            self._postpone_election()\n        elif",
    );
    std::fs::write(dir.path().join("raft.py"), raft).expect("written");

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

#[test]
fn final_reads_cover_every_key_of_a_walk_through_every_node() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = "run --world simulation --nodes 3 --nemesis majority-walk --time-limit 8s --seed 1";
    tribunal(dir.path(), 0, run);

    let events = jsonl::read(&dir.path().join("runs/run/latest/history.jsonl.gz")).expect("a history");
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
    final_readers.retain(|_, nodes| nodes.len() != 3);
    assert_eq!(final_readers, BTreeMap::new());
}

#[test]
fn simulated_walk_replays_exactly() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = "run --world simulation --nodes 3 --nemesis majority-walk --time-limit 8s --seed 1";
    assert!(tribunal(dir.path(), 0, run).contains("leader changes"));
    assert!(tribunal(dir.path(), 0, "replay runs/run/latest").contains("history: identical"));
}
