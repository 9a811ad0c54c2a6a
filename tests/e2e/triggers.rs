//! Triggers and crash points, on a toy store whose crash window is two consecutive system calls.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::{Path, PathBuf};
use std::process::Command;

use serde_json::Value;
use tempfile::TempDir;
use tribunal_history::{FaultKind, Outcome, Property, Record as _, Report};
use tribunal_world_process::try_own_disks;

use crate::support;

/// Returns a directory with the toy, or `None` if this machine cannot run it.
fn toy(bug: &str, more: &str) -> Option<TempDir> {
    if let Err(reason) = try_own_disks(Path::new(support::program())) {
        support::skip(reason);
        return None;
    }
    let directory = tempfile::tempdir().expect("a directory");
    // The wrapper of a version manager would take most of the time of each restart.
    let python = Command::new("python3")
        .args(["-c", "import sys; print(sys.executable)"])
        .output()
        .expect("Python");
    let python = format!("'{}'", String::from_utf8_lossy(&python.stdout).trim());
    let file = include_str!("crash_window/store.toml")
        .replace("BUG", bug)
        .replace("python3", &python)
        + more;
    let server = include_str!("crash_window/server.py");
    let client = include_str!("toy/client.py");
    for (name, text) in [
        ("store.toml", file.as_str()),
        ("server.py", server),
        ("client.py", client),
    ] {
        fs::write(directory.path().join(name), text).expect("written");
    }
    Some(directory)
}

/// Runs Tribunal, and returns its exit code and its output.
fn tribunal(directory: &Path, arguments: &[&str]) -> (i32, String) {
    let output = Command::new(support::program())
        .args(arguments)
        .current_dir(directory)
        .output()
        .expect("it runs");
    let text = [output.stdout, output.stderr].map(String::from_utf8_lossy_owned);
    (output.status.code().expect("an exit code"), text.concat())
}

struct Run {
    code: i32,
    output: String,
    directory: PathBuf,
}

impl Run {
    /// Runs a test with a light load, under a name that no other run in this directory has.
    fn new(directory: &TempDir, name: &str, arguments: &[&str]) -> Self {
        let common = [
            "run",
            "--name",
            name,
            "--no-sensitivity",
            "--concurrency=2",
            "--rate=50",
            "--op-timeout=10s",
        ];
        let (code, output) = tribunal(directory.path(), &[&common, arguments].concat());
        let runs = fs::read_dir(directory.path().join("runs").join(name)).expect(&output);
        let directory = runs
            .flatten()
            .map(|entry| entry.path())
            .find(|path| !path.is_symlink())
            .expect("a run");
        Self {
            code,
            output,
            directory,
        }
    }

    fn of_toy(directory: &TempDir, name: &str, arguments: &[&str]) -> Self {
        Self::new(
            directory,
            name,
            &[&["--system=store.toml", "--min-ok=10"], arguments].concat(),
        )
    }

    /// Runs the toy, and repeats that with more time if the machine was too slow to inject `faults` faults and to
    /// complete enough operations.
    fn with_faults(faults: usize, directory: &TempDir, name: &str, arguments: &[&str]) -> Self {
        let run = |seconds: u32| {
            let limit = format!("--time-limit={seconds}s");
            Self::of_toy(
                directory,
                &format!("{name}-{seconds}"),
                &[&[&*limit], arguments].concat(),
            )
        };
        let is_complete = |run: &Self| run.code != 3 && run.report().faults.len() >= faults;
        [5, 15]
            .into_iter()
            .map(run)
            .find(is_complete)
            .unwrap_or_else(|| run(45))
    }

    fn report(&self) -> Report {
        Report::load_within(&self.directory, "report.json").expect("a report")
    }

    fn property(&self, id: &str) -> Property {
        self.report()
            .properties
            .into_iter()
            .find(|property| property.id == id)
            .expect(id)
    }

    fn triggers(&self) -> Value {
        serde_json::from_slice(&fs::read(self.directory.join("triggers.json")).expect("a file")).expect("JSON")
    }

    /// Returns true if the run found lost writes. Any other outcome than a pass fails the test.
    fn lost_writes(&self) -> bool {
        assert!(
            self.code == 0 || self.code == 1 && self.output.contains("lost"),
            "{}",
            self.output
        );
        self.code == 1
    }
}

/// Calls `run` with each of the seeds at the same time.
fn side_by_side(seeds: &[u64], run: impl Fn(u64) -> Run + Sync) -> Vec<(u64, Run)> {
    let run = &run;
    std::thread::scope(|scope| {
        let threads: Vec<_> = seeds
            .iter()
            .map(|&seed| scope.spawn(move || (seed, run(seed))))
            .collect();
        threads
            .into_iter()
            .map(|thread| thread.join().expect("a run"))
            .collect()
    })
}

#[test]
#[ignore = "full tier: starts 21 clusters"]
fn crash_points_find_bug_that_random_kills_miss() {
    const AIMED: [&str; 2] = ["--nemesis=none", "--trigger=crash-points"];
    let (Some(broken), Some(correct)) = (toy("early-delete", ""), toy("none", "")) else {
        return;
    };
    let run = |toy: &TempDir, name: &str, seed: u64, faults: [&str; 2]| {
        let name = format!("{name}-{seed}");
        let seed = format!("--seed={seed}");
        // With this much company, a search may reach few of its points.
        let allowed = "--allow-untested=crash-points,power-failure";
        Run::of_toy(toy, &name, &[&seed, "--time-limit=30s", allowed, faults[0], faults[1]])
    };
    // More runs at once would starve each other, and then neither method finds the bug.
    let found = |name: &str, faults: [&str; 2]| {
        let batches = [[1, 2, 3, 4, 5], [6, 7, 8, 9, 10]].iter();
        let runs = batches.flat_map(|seeds| side_by_side(seeds, |seed| run(&broken, name, seed, faults)));
        runs.filter(|(_, run)| run.lost_writes()).count()
    };
    let aimed = found("aimed", AIMED);
    let random = found("random", ["--nemesis=kill", "--trigger=none"]);
    let fixed = run(&correct, "fixed", 1, AIMED);
    println!("found by crash points in {aimed} of 10 seeds, by random kills in {random}");
    assert!(
        aimed >= 9 && random <= 2,
        "crash points: {aimed}, random kills: {random}"
    );
    assert!(!fixed.lost_writes(), "{}", fixed.output);
    assert!(!fixed.report().faults.is_empty(), "{}", fixed.output);
    assert!(fixed.triggers()["points"]["after write log"]["seen"].as_u64() > Some(10));
}

#[test]
fn triggered_finding_reproduces_and_shrinks_to_one_trigger() {
    let Some(toy) = toy("early-delete", "") else { return };
    let triggers = [
        "--trigger=kill once for 100ms after delete log",
        "--trigger=pause on log never printed",
    ];
    let first = Run::with_faults(1, &toy, "first", &["--nemesis=none", triggers[0], triggers[1]]);
    assert!(first.lost_writes(), "{}", first.output);
    let detail = first.property("triggers").detail;
    assert!(
        detail.starts_with("not tried: `pause on log never printed` never fired"),
        "{detail}"
    );
    assert!(first.report().faults[0].detail.starts_with("after delete log on n1"));

    let directory = first.directory.to_str().expect("text");
    let (code, output) = tribunal(toy.path(), &["run", "--from", directory, "--system=store.toml"]);
    assert_eq!(code, 1, "{output}");
    // The budget ends the search for a smaller run, which by then has dropped the idle trigger or not.
    let (code, output) = tribunal(toy.path(), &["shrink", directory, "--system=store.toml", "--budget=8s"]);
    assert!(
        code == 0 && output.contains("--trigger 'kill for 100ms once after delete log'"),
        "{output}"
    );
}

#[test]
fn a_run_whose_only_trigger_never_fires_is_not_a_pass() {
    let Some(toy) = toy(
        "none",
        "[nemesis]\nfaults = []\ntriggers = ['kill before rename *.missing']\n",
    ) else {
        return;
    };
    let run = Run::of_toy(&toy, "idle", &["--time-limit=2s"]);
    assert_eq!(
        (run.code, run.property("triggers").verdict),
        (3, Outcome::Fail),
        "{}",
        run.output
    );
}

#[test]
fn triggered_kill_keeps_unsynced_writes_on_real_disk() {
    let Some(toy) = toy("none", "") else { return };
    let server = toy.path().join("server.py");
    let careless = fs::read_to_string(&server)
        .expect("read")
        .replace("os.fdatasync(log)", "pass");
    fs::write(server, careless).expect("written");
    let run = |disk: &str| {
        let trigger = "--trigger=kill for 100ms before 10th write log";
        Run::with_faults(1, &toy, disk, &["--disk", disk, "--nemesis=none", trigger])
    };
    std::thread::scope(|scope| {
        let volatile = scope.spawn(|| run("volatile"));
        assert!(!run("real").lost_writes());
        assert!(volatile.join().expect("a run").lost_writes());
    });
}

#[test]
fn sequence_step_waits_for_trigger_event() {
    let sequence = "[sequence.aimed]\nrest = '1h'\nsteps = [\
        { fault = 'kill', when = 'after delete log', target = 'triggered', for = '100ms' }, { fault = 'pause', for = '1s' }]\n";
    let Some(toy) = toy("early-delete", sequence) else {
        return;
    };
    let run = Run::with_faults(2, &toy, "sequence", &["--nemesis=aimed"]);
    assert!(run.lost_writes(), "{}", run.output);
    let kinds: Vec<FaultKind> = run.report().faults.iter().map(|fault| fault.kind).collect();
    assert_eq!(kinds, [FaultKind::Kill, FaultKind::Pause]);
}

#[test]
fn restart_and_log_triggers_fire_during_recovery() {
    let Some(toy) = toy("none", "") else { return };
    let check = |name: &str, event: &str, expected: &str| {
        let triggers = [
            "kill once for 100ms after 3rd sync log",
            &format!("pause once for 500ms {event}"),
        ]
        .join("\n");
        let run = Run::with_faults(2, &toy, name, &["--nemesis=none", "--trigger", &triggers]);
        assert!(!run.lost_writes(), "{}", run.output);
        assert_eq!(run.triggers()["firings"][1]["event"], expected);
    };
    std::thread::scope(|scope| {
        scope.spawn(|| check("restart", "on restart", "when n1 restarted"));
        check(
            "log",
            r"on log recovered [1-9]\d* elements",
            r#"when n1 logged "recovered # elements""#,
        );
    });
}

#[test]
fn trigger_kills_second_node_during_recovery_of_first() {
    let Some(directory) = toy("none", "") else { return };
    let triggers = [
        "--trigger=kill once for 500ms after sync *.wal",
        "--trigger=kill other for 500ms in-recovery on restart",
    ];
    let run = |seconds: u32| {
        let limit = format!("--time-limit={seconds}s");
        let arguments = ["--nemesis=none", "--min-ok=10", &limit, triggers[0], triggers[1]];
        Run::new(&directory, &format!("relay-{seconds}"), &arguments)
    };
    let mut runs = [6, 20, 60].into_iter().map(run);
    let run = runs
        .find(|run| run.code != 3 && run.report().faults.len() >= 2)
        .expect("two faults");
    assert_eq!(run.code, 0, "{}", run.output);
    let [first, second] = &run.report().faults[..] else {
        panic!("`in-recovery` fired on a healthy cluster: {}", run.triggers());
    };
    assert!(second.nodes.len() == 1 && second.nodes != first.nodes);
    assert_eq!(run.triggers()["firings"][1]["in_recovery"], true);
}
