//! Every workload of system files passes a correct toy store and finds realistic bugs in it, with the default flags.
//!
//! The store and its bugs are in `toy/server.py`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::Command;

use tribunal_history::{AnomalyClass, Outcome, Record as _, Report};

use crate::support::{program, skip};

/// A copy of the toy store.
struct Toy {
    dir: tempfile::TempDir,
    workload: &'static str,
}

impl Toy {
    /// Returns `None` if the machine cannot run it.
    fn new(workload: &'static str, bug: &str, guarantee: Option<&str>) -> Option<Self> {
        if Command::new("python3").arg("--version").output().is_err() {
            skip("there is no python3");
            return None;
        }
        if bug == "no-fsync"
            && let Err(reason) = tribunal_world_process::try_own_disks(Path::new(program()))
        {
            skip(format!("there is no volatile disk: {reason}"));
            return None;
        }
        let dir = tempfile::tempdir().expect("a directory");
        // The server has only one workload at a time.
        let is_served =
            |line: &&str| !line.starts_with("functions.") || line.starts_with(&format!("functions.{workload} "));
        let lines = include_str!("toy/store.toml").split_inclusive('\n').filter(is_served);
        let mut file = String::from_iter(lines).replace("WORKLOAD BUG", &format!("{workload} {bug}"));
        file.extend(guarantee.map(|model| format!("[guarantees]\n{workload} = \"{model}\"\n")));
        for (name, text) in [
            ("store.toml", file.as_str()),
            ("server.py", include_str!("toy/server.py")),
            ("client.py", include_str!("toy/client.py")),
        ] {
            fs::write(dir.path().join(name), text).expect("written");
        }
        Some(Self { dir, workload })
    }

    /// Runs a command, and returns its report if it exits with `code`.
    #[track_caller]
    fn tribunal(&self, code: i32, arguments: &str) -> Report {
        let mut command = Command::new(program());
        let command = command.args(arguments.split_whitespace()).arg("--json");
        let output = command.current_dir(self.dir.path()).output().expect("the binary runs");
        let out = &output.stdout;
        let err = String::from_utf8_lossy(&output.stderr);
        let report = Report::from_json(&String::from_utf8_lossy(out)).unwrap_or_else(|error| panic!("{error}: {err}"));
        assert_eq!(output.status.code(), Some(code), "{:#?}\n{err}", report.properties);
        report
    }

    /// Runs the workload, and checks that `tribunal check` on the run directory agrees.
    #[track_caller]
    fn run(&self, code: i32, flags: &str) -> Report {
        let workload = self.workload;
        let run = format!("run --system store.toml -w {workload} --seed 1 {flags}");
        let report = self.tribunal(code, &run);
        let checked = self.tribunal(code, "check runs/run/latest --no-sensitivity");
        assert_eq!(first_class(&checked), first_class(&report));
        report
    }
}

fn first_class(report: &Report) -> Option<AnomalyClass> {
    report.findings.first().map(|finding| finding.class)
}

fn verdict(report: &Report, id: &str) -> Option<Outcome> {
    let property = report.properties.iter().find(|property| property.id == id);
    property.map(|property| property.verdict)
}

#[track_caller]
fn assert_final_reads(workload: &str, report: &Report) {
    let expected = match workload {
        // Unique IDs cannot be read back.
        "unique-ids" => Outcome::Vacuous,
        _ => Outcome::Pass,
    };
    assert_eq!(verdict(report, "final-reads"), Some(expected));
}

fn passes(workload: &'static str) {
    let Some(toy) = Toy::new(workload, "none", None) else {
        return;
    };
    // The periodic checks must not end the run either.
    // A dequeue of the toy that times out may have taken a value.
    let report = toy.run(0, "--fail-fast --allow-untested lost-writes");
    assert_eq!(verdict(&report, "progress-after-heal"), Some(Outcome::Pass));
    assert_final_reads(workload, &report);
    // A counter that was checked only by its bounds has no linearization to inject errors into.
    let is_reported = ["sensitivity", "counter-bounds"].map(|id| verdict(&report, id).is_some());
    assert!(is_reported.contains(&true), "{:#?}", report.properties);
}

fn fails(workload: &'static str, bug: &str, guarantee: Option<&str>) {
    let Some(toy) = Toy::new(workload, bug, guarantee) else {
        return;
    };
    // Under a weak model, the final reads must call the loss a lost write.
    let report = toy.run(1, if guarantee.is_some() { "" } else { "--fail-fast" });
    assert!(!report.findings.is_empty(), "{:#?}", report.properties);
    if guarantee.is_some() {
        assert_eq!(first_class(&report), Some(AnomalyClass::LostWrite));
    }
    if bug == "read-then-write" {
        // This shows within seconds, so `--fail-fast` must have ended the workload.
        let results = fs::read(toy.dir.path().join("runs/run/latest/results.json")).expect("results");
        let results: serde_json::Value = serde_json::from_slice(&results).expect("JSON");
        assert_eq!(results["course"]["is_cut_short"], true);
        assert_final_reads(workload, &report);
    }
}

/// Defines a module of tests for each workload: one for the correct store, and one for each bug. An attribute of a
/// workload applies to the first.
macro_rules! workloads {
    ($($(#[$tier:meta])? $module:ident $workload:literal {
        $($(#[$test_tier:meta])? $test:ident: $bug:literal $(under $model:literal)?,)*
    })*) => {$(
        mod $module {
            #[test]
            $(#[$tier])?
            fn correct_store_passes() {
                super::passes($workload);
            }
            $(
                #[test]
                $(#[$test_tier])?
                fn $test() {
                    super::fails($workload, $bug, None$(.or(Some($model)))?);
                }
            )*
        }
    )*};
}

workloads! {
    register "register" {
        finds_a_missing_fsync: "no-fsync",
        finds_a_retry_that_is_applied_twice: "retries",
        finds_a_cas_that_is_not_atomic: "read-then-write",
        finds_stale_reads: "stale-reads",
        #[ignore = "full tier: a whole default run"]
        finds_lost_writes_under_a_weak_model: "no-fsync" under "monotonic-writes",
    }
    set "set" {
        finds_a_missing_fsync: "no-fsync",
        finds_lost_updates: "read-then-write",
        finds_timeouts_reported_as_failures: "timeout-is-failure",
    }
    #[ignore = "full tier: a whole default run"]
    counter "counter" {
        finds_a_missing_fsync: "no-fsync",
        finds_lost_updates: "read-then-write",
        finds_stale_reads: "stale-reads",
    }
    #[ignore = "full tier: a whole default run"]
    queue "queue" {
        #[ignore = "full tier: a whole default run"]
        finds_a_missing_fsync: "no-fsync",
        #[ignore = "full tier: a whole default run"]
        finds_dropped_values: "drops-when-full",
        finds_timeouts_reported_as_failures: "timeout-is-failure",
    }
    #[ignore = "full tier: a whole default run"]
    unique_ids "unique-ids" {
        finds_a_missing_fsync: "no-fsync",
        finds_a_race: "read-then-write",
        finds_a_counter_that_restarts: "ids-in-memory",
    }
    #[ignore = "full tier: a whole default run"]
    append "append" {
        #[ignore = "full tier: a whole default run"]
        finds_lost_appends_that_are_serializable: "no-fsync" under "serializable",
        finds_missing_isolation: "read-then-write",
        finds_a_retry_that_is_applied_twice: "retries",
    }
    #[ignore = "full tier: a whole default run"]
    bank "bank" {
        #[ignore = "full tier: a whole default run"]
        finds_a_missing_fsync: "no-fsync",
        finds_missing_isolation: "read-then-write",
        finds_a_transfer_that_only_credits: "only-credits",
    }
}

#[test]
fn a_client_may_block_for_as_long_as_a_partition_lasts() {
    let Some(toy) = Toy::new("register", "blocks", None) else {
        return;
    };
    let flags = "--nemesis isolate --nemesis-interval 12s --time-limit 13s --disk real";
    let report = toy.run(0, flags);
    assert!(report.faults.iter().any(|fault| fault.effective), "{:?}", report.faults);
    assert_eq!(verdict(&report, "power-failure"), Some(Outcome::Vacuous));
}

#[test]
fn store_that_stops_accepting_writes_fails_recovery_and_coverage() {
    let Some(toy) = Toy::new("bank", "one-write", None) else {
        return;
    };
    // The run also sees that the store makes no progress, and a check of its directory keeps that.
    let flags = "-w bank --nodes 1 --nemesis none --time-limit 2s --liveness-bound 5s";
    let run = toy.tribunal(1, &format!("run --system store.toml {flags}"));
    assert_eq!(verdict(&run, "progress-after-heal"), Some(Outcome::Fail));
    for report in [run, toy.tribunal(1, "check runs/run/latest")] {
        assert_eq!(verdict(&report, "exercised"), Some(Outcome::Fail));
    }
}
