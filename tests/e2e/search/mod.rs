//! `tribunal search` on the reference store. `tests/scripts/full/62-search` searches for each of its bugs.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

mod ingredients;
mod redis;

use std::fs;
use std::process::Command;

use tribunal_history::Record as _;
use tribunal_history::campaign::{CampaignSummary, FailureStatus};

use crate::reference_store::{copy_store, python, tribunal};
use crate::support::program;

#[test]
fn flags_and_tolerated_faults_restrict_search_space() {
    let Some(dir) = copy_store("search.tolerates.power_failures = false") else {
        return;
    };
    let list = |flags: &str| tribunal(dir.path(), 0, &format!("search -q --list --system store.toml{flags}"));
    let all = list(" --seed 7");
    assert_eq!(all, list(" --seed 7"));
    for wanted in [
        "mixed: ",
        "scenarios: ",
        "stalls: ",
        "pile-ups: ",
        "crash-test: ",
        "--final-restart",
        "snapshot_every=4",
        "--load bursts",
    ] {
        assert!(all.contains(wanted), "{wanted}\n{all}");
    }
    for unwanted in ["volatile", "clock-", "sync-error", "wipe-data"] {
        assert!(!all.contains(unwanted), "{unwanted}\n{all}");
    }
    let narrowed = list(":snapshot_every=100000 --seed 7 --nemesis pause --keys 4");
    // A listing has no keys to choose, so its command leaves the flag out.
    let has_right_keys = |line: &str| line.contains("--keys 4 ") != line.contains("--workload listing");
    let is_narrowed = |line: &str| line.contains("--nemesis pause ") && has_right_keys(line);
    assert!(
        narrowed.lines().all(is_narrowed) && !narrowed.contains("=4 "),
        "{narrowed}"
    );
}

#[test]
fn heavy_load_is_tried_early_unless_flags_rule_it_out() {
    let Some(dir) = copy_store("") else { return };
    let list = |flags: &str| tribunal(dir.path(), 0, &format!("search --list --seed 7 {flags}"));
    for (system, clients) in [("builtin", "--concurrency 100 "), ("store.toml", "--concurrency 24 ")] {
        let tests = list(&format!("--system {system}"));
        let heavy = tests.lines().take(8).find(|line| line.starts_with("heavy-load: "));
        let heavy = heavy.expect(&tests);
        assert!(heavy.contains(clients), "{tests}");
        // With the usual timeouts, the backlog of a slow store would look like a hang.
        assert!(
            heavy.contains("--op-timeout 8s") && heavy.contains("--liveness-bound 1m"),
            "{heavy}"
        );
        assert_eq!(tests.matches("heavy-load: ").count(), 1, "{tests}");
    }
    for flags in ["--rate 50", "--concurrency 3", "--nemesis kill"] {
        assert!(!list(flags).contains("heavy-load"), "{flags}");
    }
}

#[test]
#[ignore = "full tier: waits for a slow store"]
fn slow_store_passes_under_heavy_load() {
    let Some(python) = python() else { return };
    let dir = tempfile::tempdir().expect("a directory");
    let file = include_str!("slow.toml").replace("python3", &python);
    fs::write(dir.path().join("slow.toml"), file).expect("written");
    fs::write(dir.path().join("slow.py"), include_str!("slow.py")).expect("written");

    let tests = tribunal(dir.path(), 0, "search --list --system slow.toml --min-ok 5 --seed 7");
    let heavy = tests
        .lines()
        .find(|line| line.starts_with("heavy-load: "))
        .expect(&tests);
    let (_, flags) = heavy.rsplit_once(" run ").expect(heavy);
    tribunal(dir.path(), 0, &format!("run {flags}"));
}

#[test]
fn excluding_kill_all_disables_full_cluster_restarts() {
    let Some(dir) = copy_store("nemesis.exclude = ['kill:all']") else {
        return;
    };
    let all = tribunal(dir.path(), 0, "search -q --list --system store.toml --seed 7");
    for unwanted in ["--final-restart", "--trigger tour", "crash-test", "--bandwidth"] {
        assert!(!all.contains(unwanted), "{unwanted}\n{all}");
    }
}

#[test]
fn failure_of_a_search_becomes_a_regression_test() {
    let Some(dir) = copy_store("") else { return };
    // With both bugs, an isolated leader keeps serving reads and writes.
    let search = "search --system store.toml:bug=no-quorum+local-reads --nemesis isolate --workload register \
                  --keys 2 --rate 40 --concurrency 1n --liveness-bound 8s --seed 1 --jobs 1 --fail-fast --out found";
    let out = tribunal(dir.path(), 1, search);

    let summary = CampaignSummary::load(&dir.path().join("found/summary.json")).expect("a summary");
    let mut failures = summary.failures.iter();
    assert!(failures.any(|failure| failure.id.starts_with("linearizable/")), "{out}");
    assert_eq!(tribunal(dir.path(), 0, "report found"), "found/index.html\n");

    let save = "rerun found --trust --save regressions.toml --repeat 2";
    tribunal(dir.path(), 0, save);
    assert!(tribunal(dir.path(), 0, save).contains("already has"));
    tribunal(dir.path(), 1, "campaign regressions.toml --jobs 2");
    tribunal(dir.path(), 0, "campaign regressions.toml --jobs 2 --system store.toml");
}

#[test]
#[ignore = "full tier: a second search, with a merge"]
fn a_failure_is_reported_once_and_survives_a_merge() {
    let Some(dir) = copy_store("") else { return };
    // With `--lie`, every test fails, however slow the machine is.
    let search =
        "search --system store.toml --nemesis none --lie stale-read --seed 1 --fail-fast --shard 1/1 --out first";
    let out = tribunal(dir.path(), 1, search);
    assert!(
        out.contains("smallest test (workloads: register") && out.contains("assumes: nothing"),
        "{out}"
    );
    let summary = |name: &str| CampaignSummary::load(&dir.path().join(name).join("summary.json")).expect("a summary");
    let first = summary("first");
    assert_eq!(
        first
            .failures
            .iter()
            .filter(|failure| failure.status == FailureStatus::New)
            .count(),
        1,
        "{out}"
    );

    // On a slow machine, the only test is the one that the failure has ended early.
    let merge = "merge first --baseline first --only-new --allow-untested whole-run --out merged";
    let merged = tribunal(dir.path(), 0, merge);
    assert!(
        merged.contains("Known: ") && merged.contains("smallest test (workloads: register"),
        "{merged}"
    );
    let kept = summary("merged").failures[0].examples[0]
        .dir
        .clone()
        .expect("a run directory");
    assert!(dir.path().join("merged").join(kept).join("report.html").exists());
}

#[test]
#[ignore = "full tier: two searches"]
fn resumed_search_shrinks_failure_and_keeps_baseline_crash_states() {
    let Some(dir) = copy_store("") else { return };
    let states = r#"{"format":"tribunal-search-entry","version":3,"entry":{"crash-states":{"Workload sync log":2}}}"#;
    fs::create_dir(dir.path().join("earlier")).expect("created");
    fs::write(dir.path().join("earlier/search.jsonl"), format!("{states}\n")).expect("written");

    let search = "search --system store.toml --nemesis pause --workload register --lie stale-read --time-limit 5s --jobs 1 --seed 1 --out found";
    let first = tribunal(dir.path(), 1, &format!("{search} --budget 1s --baseline earlier"));
    assert!(
        first.contains("smallest test (workloads: register; faults: pause"),
        "{first}"
    );

    // Every drawn test has a pause, so only a reduction can do without.
    let resumed = tribunal(dir.path(), 1, &format!("{search} --budget 50s --resume"));
    assert!(resumed.contains("smallest test (workloads: register)"), "{resumed}");
    let journal = fs::read_to_string(dir.path().join("found/search.jsonl")).expect("a journal");
    assert_eq!(journal.matches(r#""Workload sync log":2"#).count(), 1);
}

#[test]
#[ignore = "full tier: waits for several bursts of load"]
fn search_generated_flags_take_effect_in_run() {
    let dir = tempfile::tempdir().expect("a directory");
    let run = "run --nodes 1 --nemesis none --time-limit 5s --op-timeout 10s --min-ok 20 --seed 1 --no-sensitivity";
    // The clients of pile-ups have their own mix of operations.
    let shape = "--load bursts --read-share 0.2 --delete-share 0.5 --no-pile-ups --name shaped";
    tribunal(dir.path(), 0, &format!("{run} {shape}"));
    let export = "check runs/shaped/latest/history.jsonl.gz --export jsonl --out plain.jsonl";
    tribunal(dir.path(), 0, export);
    let history = fs::read_to_string(dir.path().join("plain.jsonl")).expect("a history");
    let events = history.lines().take_while(|line| !line.contains(r#""phase":"heal""#));
    let events = events.map(|line| serde_json::from_str::<serde_json::Value>(line).expect("JSON"));
    let invokes: Vec<_> = events.filter(|event| event["type"] == "invoke").collect();
    let share = |function: &str| {
        let count = invokes.iter().filter(|event| event["function"] == function).count();
        count as f64 / invokes.len() as f64
    };
    assert!(share("read") < 0.35, "{}", share("read"));
    assert!((0.25..0.55).contains(&share("delete")), "{}", share("delete"));
    let times: Vec<u64> = invokes.iter().filter_map(|event| event["time_ns"].as_u64()).collect();
    assert!(times.windows(2).any(|pair| pair[1] - pair[0] > 300_000_000), "no pause");

    // The node rejects the flag, which shows that it received it.
    let out = tribunal(dir.path(), 4, &format!("{run} --etcd-flag=--no-such-flag"));
    assert!(out.contains("unexpected argument '--no-such-flag'"), "{out}");
}

#[test]
fn search_varies_node_count_only_for_etcd_and_bundled_store() {
    let dir = tempfile::tempdir().expect("a directory");
    let file = "name = 'sql'\nclient.api = 'postgres'\nnode = { count = 1, command = 'sleep 9' }";
    fs::write(dir.path().join("sql.toml"), file).expect("written");
    let list = |system: &str| tribunal(dir.path(), 0, &format!("search --list --seed 1 --system {system}"));
    assert!(list("builtin").contains("--nodes 5"));
    let sql = list("sql.toml");
    assert!(!sql.contains("--nodes 5") && !sql.contains("--snapshot-count"), "{sql}");
}

#[test]
#[ignore = "full tier: waits for a slow maintenance command"]
fn trigger_kills_node_during_maintenance_command() {
    let Some(dir) = copy_store("") else { return };
    // The command keeps running after the snapshot, so that the trigger fires before it ends.
    let admin = format!(
        "{}\nimport time\ntime.sleep(6)\n",
        include_str!("../reference_store/admin.py")
    );
    fs::write(dir.path().join("admin.py"), admin).expect("written");

    let run = "run --system store.toml:snapshot_every=100000 --nemesis compact-now --nemesis-interval 6s \
               --time-limit 9s --rate 40 --json";
    let mut command = Command::new(program());
    command.args(run.split(' ')).current_dir(dir.path());
    command.args(["--seed=1", "--trigger=kill once on log took a snapshot"]);
    let report = command.output().expect("it runs").stdout;
    let report: serde_json::Value = serde_json::from_slice(&report).expect("a report");
    let [request, kill] = [0, 1].map(|index| &report["faults"][index]);
    assert!(
        request.to_string().contains("was running when a trigger fired"),
        "{request}"
    );
    assert_eq!((&kill["kind"], &kill["nodes"]), (&"kill".into(), &request["nodes"]));
}
