//! The commands for the bundled store in virtual time: runs are reproducible, a sweep finds a planted bug, which can be
//! replayed and shrunk, and invalid input is refused.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::collections::BTreeMap;
use std::fs;
use std::path::{Path, PathBuf};
use std::process::{Command, Output};

use tribunal_history::{CampaignSummary, Manifest, Record as _, SimulatedPlan, SweepSummary};

fn tribunal(words: &[&str]) -> Output {
    Command::new(crate::support::program())
        .args(words)
        .output()
        .expect("the binary runs")
}

fn text(output: &Output) -> String {
    format!(
        "{}{}",
        String::from_utf8_lossy(&output.stdout),
        String::from_utf8_lossy(&output.stderr)
    )
}

/// Returns the only run directory below `runs/<name>`.
fn run_dir(runs: &Path, name: &str) -> PathBuf {
    let link = runs.join(name).join("latest");
    fs::canonicalize(&link).unwrap_or_else(|error| panic!("{}: {error}", link.display()))
}

/// Returns every file of a run except `run.json`, with its bytes.
fn files(dir: &Path) -> BTreeMap<PathBuf, Vec<u8>> {
    fn walk(root: &Path, folder: &Path, found: &mut BTreeMap<PathBuf, Vec<u8>>) {
        for entry in fs::read_dir(folder).expect("a folder") {
            let path = entry.expect("an entry").path();
            if path.is_dir() {
                walk(root, &path, found);
            } else {
                let name = path.strip_prefix(root).expect("below").to_owned();
                found.insert(name, fs::read(&path).expect("a file"));
            }
        }
    }
    let mut found = BTreeMap::new();
    walk(dir, dir, &mut found);
    found.remove(Path::new("run.json")).expect("every run has one");
    found
}

/// A seed that is run in two processes leaves the same bytes; another seed leaves others.
#[test]
fn seed_determines_run_across_processes_and_directories() {
    let run = |seed: &str| {
        let runs = tempfile::tempdir().expect("a folder");
        let path = runs.path().display().to_string();
        let trace = runs.path().join("trace");
        let output = tribunal(&[
            "run",
            "--world=simulation",
            &format!("--seed={seed}"),
            "--time-limit=6s",
            &format!("--runs-dir={path}"),
            &format!("--trace={}", trace.display()),
            // Six seconds are too short for every fault to take effect.
            "--fail-on=violation,harness,inconclusive",
        ]);
        assert!(output.status.success(), "{}", text(&output));
        let files = files(&run_dir(runs.path(), "run"));
        (files, fs::read(&trace).expect("a trace"))
    };
    let first = run("11");
    let again = run("11");
    let other = run("12");
    assert!(
        first.1.len() > 100_000,
        "a trace of {} bytes tells little",
        first.1.len()
    );
    assert!(first.1 == again.1, "two traces of one seed differ");
    for (name, bytes) in &first.0 {
        assert!(again.0.get(name) == Some(bytes), "{} differs", name.display());
    }
    assert_eq!(first.0.len(), again.0.len());
    assert!(first.1 != other.1, "two seeds are one run");
}

/// The first failing seed of a sweep has a run directory, which replays exactly and shrinks to a run that replays, too.
#[test]
#[ignore = "full tier: needs an optimized build to shrink within its budget"]
fn a_planted_bug_is_found_replayed_and_shrunk() {
    let runs = tempfile::tempdir().expect("a folder");
    let at = format!("--runs-dir={}", runs.path().display());
    let output = tribunal(&[
        "simulate",
        "--seeds=1..8",
        "--defect=ack-before-sync",
        "--nodes=3",
        "--nemesis=kill",
        "--time-limit=8s",
        "--fail-fast",
        "--json",
        &at,
    ]);
    assert_eq!(output.status.code(), Some(1), "{}", text(&output));
    // Only a development build prints that an optimized one is faster.
    let is_debug = crate::support::program() == env!("CARGO_BIN_EXE_tribunal") && cfg!(debug_assertions);
    assert_eq!(text(&output).contains("this is a debug build"), is_debug);
    let summary = SweepSummary::from_json(&String::from_utf8_lossy(&output.stdout)).expect("one JSON object");
    let kept = SweepSummary::load(&runs.path().join("simulate/summary.json")).expect("what was counted is kept");
    assert_eq!(kept, summary);
    let found = summary.failing.first().expect("a seed");
    assert_eq!(found.confirmed, Some(true), "{found:?}");
    let dir = found.dir.clone().expect("a run directory");

    let replayed = tribunal(&["replay", &dir, "-v"]);
    let said = text(&replayed);
    assert_eq!(replayed.status.code(), Some(1), "{said}");
    assert!(
        said.contains("history: identical") && said.contains("trace: identical"),
        "{said}"
    );
    assert!(said.contains("leads term"), "the timeline is there: {said}");

    let shrunk = tribunal(&["shrink", &dir, "--budget=20s", &at]);
    assert!(shrunk.status.success(), "{}", text(&shrunk));
    let small = run_dir(runs.path(), "shrink");
    let load = |dir: &Path| SimulatedPlan::load(&dir.join("simulation.json")).expect("a plan");
    let before = load(Path::new(&dir));
    let after = load(&small);
    assert!(after.schedule.steps.len() <= before.schedule.steps.len());
    let operations: usize = after.kept.expect("a list").values().map(Vec::len).sum();
    assert!(operations < 60, "{operations} operations are left: {}", text(&shrunk));
    let again = tribunal(&["replay", &small.display().to_string()]);
    assert_eq!(again.status.code(), Some(1), "{}", text(&again));
    assert!(text(&again).contains("history: identical"), "{}", text(&again));
}

#[test]
fn rejects_unreplayable_run_with_name_and_version() {
    let folder = tempfile::tempdir().expect("a folder");
    let path = folder.path().join("simulation.json");
    let dir = folder.path().display().to_string();
    let refused = |verb: &str| {
        let output = tribunal(&[verb, &dir]);
        assert_eq!(output.status.code(), Some(64), "{}", text(&output));
        text(&output)
    };
    assert!(refused("replay").contains("is not a run directory"));
    fs::write(folder.path().join("report.json"), "{}").expect("written");
    assert!(refused("replay").contains("has no schedule of faults"));
    let manifest = Manifest {
        argv: Vec::new(),
        config: BTreeMap::new(),
        seed: 1,
        started: String::new(),
        tribunal_version: String::new(),
        tribunal_sha256: String::new(),
        system: "etcd".to_owned(),
        system_version: "etcd 3.5.1".to_owned(),
        system_sha256: None,
        host: String::new(),
    };
    manifest.save(&folder.path().join("run.json")).expect("writes");
    let said = refused("replay");
    assert!(
        said.contains("is a run on real processes (etcd 3.5.1)") && said.contains("--repeat"),
        "{said}"
    );
    fs::write(&path, "{\"format\":\"tribunal-simulation\",\"version\":99}").expect("writes");
    for verb in ["replay", "shrink"] {
        let said = refused(verb);
        let expected = format!(
            "tribunal-simulation has version 99; this program reads version {}",
            SimulatedPlan::VERSION
        );
        assert!(said.contains(&expected), "{said}");
    }
    fs::write(&path, "{\"format\":\"tribunal-schedule\",\"version\":1}").expect("writes");
    assert!(refused("replay").contains("expected tribunal-simulation, found \"tribunal-schedule\""));
}

#[test]
fn rejects_invalid_seeds() {
    for words in [
        &["simulate", "--seeds=5..2"][..],
        &["simulate", "--seeds=a..b"],
        &["simulate", "--seeds=1..99999999999999999999999"],
        &["simulate"],
        &["simulate", "--seed=1", "--defect=no-such-bug"],
        &["run", "--world=simulation", "--system=etcd", "--seed=1"],
    ] {
        let output = tribunal(words);
        assert_eq!(output.status.code(), Some(64), "{words:?}: {}", text(&output));
    }
}

/// Returns the summary of a short sweep with these flags, in which no seed may fail.
fn passing_sweep_summary(flags: &[&str]) -> SweepSummary {
    let runs = tempfile::tempdir().expect("a folder");
    let runs_dir = format!("--runs-dir={}", runs.path().display());
    let output = tribunal(&[&["simulate", "--json", &runs_dir], flags].concat());
    let summary = SweepSummary::from_json(&String::from_utf8_lossy(&output.stdout)).expect("one JSON object");
    assert!(
        summary.failing.is_empty() && summary.undecided.is_empty(),
        "{}",
        text(&output)
    );
    summary
}

/// Nothing is lost while members are added and removed under other faults, disks lie, and their nodes are replaced. The
/// sweep is short and has only such faults.
#[test]
#[ignore = "full tier: many simulations"]
fn simulation_adds_and_removes_members() {
    let summary = passing_sweep_summary(&[
        "--seeds=1..3",
        "--nodes=3",
        "--time-limit=20s",
        "--nemesis=membership,lying-sync,kill",
    ]);
    for name in ["members-added", "members-promoted", "members-removed"] {
        assert!(summary.counters[name] > 0, "{name}: {:?}", summary.counters);
    }
}

/// The point at which a cut log is repaired is only passed in recovery after a crash has cut one: power fails, and
/// fails again during the repair. If the random draws ever change, another seed is needed.
#[test]
fn survives_power_failure_during_torn_log_repair() {
    let summary = passing_sweep_summary(&[
        "--seeds=12..12",
        "--nodes=3",
        "--time-limit=15s",
        "--nemesis=crash-at-point",
        "--nemesis-interval=1s",
        "--value-bytes=8000",
    ]);
    let counter = "crashes-at-wal.recovery.before-repair";
    assert!(summary.counters[counter] > 0, "{:?}", summary.counters);
}

/// The model explains all events of a run's nodes, unless the store has a planted bug.
#[test]
fn run_conforms_to_model_unless_bug_is_planted() {
    let runs = tempfile::tempdir().expect("a folder");
    let path = format!("--runs-dir={}", runs.path().display());
    let validate = |more: &[&str]| {
        let words = ["explore", "validate", "--seeds=1..2", "--time-limit=4s", &path];
        let output = tribunal(&[&words, more].concat());
        (output.status.code(), text(&output))
    };
    let (code, said) = validate(&[]);
    assert_eq!(code, Some(0), "{said}");
    assert!(said.contains("events of 2 runs"), "{said}");
    let (code, said) = validate(&["--defect=count-unsynced-follower"]);
    assert_eq!(code, Some(1), "{said}");
    let named = "is committed, but of the voters, only";
    assert!(said.contains("of incarnation") && said.contains(named), "{said}");
    let (code, said) = validate(&["--defect=count-unsynced-follower", "--expect-fail"]);
    assert_eq!(code, Some(0), "{said}");

    // The flags for simulations cannot be combined with run directories.
    let output = tribunal(&["explore", "validate", &runs.path().display().to_string(), "--nodes=3"]);
    assert_eq!(output.status.code(), Some(64), "{}", text(&output));
    let output = tribunal(&["explore", "validate", &runs.path().display().to_string(), &path]);
    assert_eq!(output.status.code(), Some(2), "{}", text(&output));
    assert!(text(&output).contains("there is no evidence"), "{}", text(&output));
}

#[test]
fn sweep_and_repeat_list_a_failure_under_one_id() {
    let runs = tempfile::tempdir().expect("a folder");
    let runs_dir = format!("--runs-dir={}", runs.path().display());
    let line = "failure: acknowledged-on-quorum/broken-promise/none in 2 runs";
    for command in ["simulate --seeds=1..2", "run --world=simulation --seed=1 --repeat=2"] {
        let words = format!("{command} --defect=ack-before-quorum --nemesis=none --nodes=3 --time-limit=2s");
        let output = tribunal(&Vec::from_iter(words.split(' ').chain([runs_dir.as_str()])));
        assert_eq!(output.status.code(), Some(1), "{}", text(&output));
        assert!(text(&output).contains(line), "{}", text(&output));
    }

    let sweep = run_dir(runs.path(), "sweep");
    let summary = CampaignSummary::load(&sweep.join("summary.json")).expect("a summary");
    assert!(summary.counters["elections"] > 0);
    for example in &summary.failures[0].examples {
        let dir = example.dir.as_ref().expect("a run directory");
        assert!(sweep.join(dir).join("report.html").exists(), "{dir}");
    }
}
