//! `--keys` and `--rate` bind the clients that a run adds.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::collections::BTreeSet;
use std::path::Path;

use tribunal_history::{Event, Phase, jsonl};

use crate::reference_store::{copy_store, tribunal};

const WALK: &str = "run --system store.toml --nemesis majority-walk --time-limit 5s --min-ok 1 --liveness-bound 60s \
                    --fail-on violation,harness";

fn history(dir: &Path) -> Vec<Event> {
    jsonl::read(&dir.join("runs/run/latest/history.jsonl.gz")).expect("a history")
}

#[test]
fn walk_and_probes_keep_to_the_given_keys() {
    let Some(dir) = copy_store("") else { return };
    let output = tribunal(dir.path(), 0, &format!("{WALK} --keys 2 --quorum replicated"));

    let keys = BTreeSet::from_iter(history(dir.path()).iter().filter_map(|event| match event {
        Event::Invoke(invocation) => Some(invocation.input.get("key")?.as_text()?.to_owned()),
        _ => None,
    }));
    assert!(keys.iter().eq(["k0", "k1"]), "{keys:?}\n{output}");
}

#[test]
fn walk_keeps_to_the_given_rate() {
    let Some(dir) = copy_store("") else { return };
    tribunal(dir.path(), 0, &format!("{WALK} --rate 40"));

    let events = history(dir.path());
    let begins = |phase| {
        let found = events
            .iter()
            .position(|event| matches!(event, Event::Phase(one) if one.phase == phase));
        found.expect("a phase")
    };
    let faults = &events[begins(Phase::Safety)..=begins(Phase::Heal)];
    let seconds = (faults[faults.len() - 1].time_ns() - faults[0].time_ns()) as f64 / 1e9;
    let sent = faults.iter().filter(|event| matches!(event, Event::Invoke(_))).count();

    // The last burst, and the sequences that clients have begun, are not paid back.
    assert!(sent as f64 <= 40.0 * seconds + 40.0, "{sent} in {seconds} s");
}
