//! Correct stores are not accused: faults stay within what Linux does and adapt to the store, and a system is checked
//! for what it promises. The store is `promises/server.py`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::path::Path;
use std::process::Command;

use tribunal_history::{AnomalyClass, Outcome, Record as _, Report};

use crate::support::{program, skip};

const QUIET: &str = "--nemesis none --time-limit 2s";

/// A copy of the store, with a system file.
struct Store(tempfile::TempDir);

impl Store {
    /// Returns `None` if the machine cannot run it. `keys` are further lines of the system file.
    fn new(mode: &str, nodes: u16, keys: &str) -> Option<Self> {
        if Command::new("python3").arg("--version").output().is_err() {
            skip("there is no python3");
            return None;
        }
        let file = format!(
            "node.count = {nodes}\nnode.command = 'python3 -S server.py {mode} {{name}} {{client}} {{data}}'\n\
             client.command = 'python3 -S client.py {{client}}'\ntimeouts.operation = '5s'\n{keys}"
        );
        // This client passes on the workload that `init` has named.
        let client = include_str!("toy/client.py")
            .replace(
                "        return {\"type\": \"init_ok\"}",
                "        init.update(body)\n        return {\"type\": \"init_ok\"}",
            )
            .replace("json.dumps(body), file", "json.dumps(init | body), file");
        let dir = tempfile::tempdir().expect("a directory");
        for (name, text) in [
            ("store.toml", file.as_str()),
            ("server.py", include_str!("promises/server.py")),
            ("client.py", &format!("init = {{}}\n{client}")),
            ("leader", "n1"),
        ] {
            fs::write(dir.path().join(name), text).expect("written");
        }
        Some(Self(dir))
    }

    /// Like [`Store::new`], for one node that needs FUSE.
    fn on_fuse(mode: &str, keys: &str) -> Option<Self> {
        if let Err(reason) = tribunal_world_process::try_own_disks(Path::new(program())) {
            skip(format!("there is no volatile disk: {reason}"));
            return None;
        }
        Self::new(mode, 1, keys)
    }

    #[track_caller]
    fn tribunal<'a>(&self, code: i32, arguments: impl Iterator<Item = &'a str>) -> Report {
        let mut command = Command::new(program());
        let output = command
            .args(arguments)
            .arg("--json")
            .current_dir(self.0.path())
            .output()
            .expect("it runs");
        let out = String::from_utf8_lossy(&output.stdout);
        let err = String::from_utf8_lossy(&output.stderr);
        let report = Report::from_json(&out).unwrap_or_else(|error| panic!("{error}: {err}"));
        assert_eq!(output.status.code(), Some(code), "{:#?}\n{err}", report.properties);
        report
    }

    /// Runs a test. Its flags are separated by ` --`, so that a value may have spaces.
    #[track_caller]
    fn run(&self, code: i32, flags: &str) -> Report {
        let flags = format!(" --system store.toml --rate 40 --min-ok 5 --no-sensitivity {flags}");
        let flags: Vec<String> = flags
            .split(" --")
            .skip(1)
            .map(|flag| format!("--{}", flag.replacen(' ', "=", 1)))
            .collect();
        self.tribunal(code, ["run"].into_iter().chain(flags.iter().map(String::as_str)))
    }
}

fn verdict(report: &Report, id: &str) -> Option<Outcome> {
    let property = report.properties.iter().find(|property| property.id == id);
    property.map(|property| property.verdict)
}

const SET: &str = "client.functions.set = ['add', 'read']\n";
const IDS: &str = "client.functions.unique-ids = ['generate']\n";

#[test]
fn kill_on_real_disk_preserves_mmap_writes() {
    let Some(store) = Store::on_fuse("mapped", SET) else {
        return;
    };
    let report = store.run(
        0,
        "--nemesis none --time-limit 6s --disk real --trigger kill before write tick",
    );
    assert!(report.faults.iter().any(|fault| fault.effective), "{:?}", report.faults);
}

#[test]
fn commands_see_the_sockets_and_files_on_the_volatile_disk() {
    let connect = "import os, socket, sys; os.chdir(sys.argv[1]); socket.socket(socket.AF_UNIX).connect('admin.sock'); os.stat('pid')";
    let keys = format!(
        "{IDS}node.disk = 'volatile'\nready = \"\"\"python3 -S -c \"{connect}\" {{data}}\"\"\"\nsetup = 'test -S {{data}}/admin.sock'"
    );
    if let Some(store) = Store::on_fuse("socket", &keys) {
        store.run(0, QUIET);
    }
}

#[cfg(target_arch = "x86_64")]
#[test]
fn clock_drift_never_ends_sleep_early() {
    let Some(store) = Store::new("sleeps", 2, IDS) else {
        return;
    };
    let report = store.run(0, "--nemesis clock-drift --time-limit 6s --seed 3");
    let faults = format!("{:?}", report.faults);
    assert!(faults.contains("run faster"), "{faults}");
}

#[test]
fn collects_assertions_from_all_processes_of_another_user() {
    if !crate::support::has_root_for("changing the user") {
        return;
    }
    let user = "node.user = 'nobody'";
    let Some(store) = Store::new("asserts", 1, &format!("{IDS}path = ['/usr/bin']\n{user}")) else {
        return;
    };
    let report = store.run(1, QUIET);
    let of = |title: &str| {
        report
            .properties
            .iter()
            .find(|one| one.title.contains(title))
            .map(|one| one.verdict)
    };
    assert_eq!(
        [of("first process"), of("second process")],
        [Some(Outcome::Fail), Some(Outcome::Pass)]
    );
}

#[test]
fn leader_fault_lasts_until_failover() {
    let keys = format!("{IDS}client.route = 'leader'\nleader = 'cat leader'");
    let Some(store) = Store::new("elects", 2, &keys) else {
        return;
    };
    // The schedule has one pause of at most three seconds.
    let report = store.run(0, "--nemesis pause --time-limit 6s --fault-timing adaptive --seed 1");
    assert_eq!(verdict(&report, "leader-change"), Some(Outcome::Pass));
}

#[test]
fn queue_may_redeliver_or_return_empty() {
    for functions in ["'dequeue'", "'receive', 'ack'"] {
        if let Some(store) = Store::new(
            "correct",
            1,
            &format!("client.functions.queue = ['enqueue', {functions}]"),
        ) {
            store.run(0, QUIET);
        }
    }
}

#[test]
fn indeterminate_receives_do_not_hide_a_lost_message() {
    let keys = "client.functions.queue = ['enqueue', 'receive', 'ack']\ntimeouts.recovery = '3s'";
    let Some(store) = Store::new("lossy", 1, keys) else {
        return;
    };
    assert_eq!(store.run(1, QUIET).findings[0].class, AnomalyClass::LostWrite);
}

#[test]
fn eventual_consistency_allows_stale_reads_but_not_lost_writes() {
    let keys = format!(
        "{SET}client.functions.counter = ['add', 'read']\nclient.read_share = 0.3\n\
         guarantees = {{ set = 'eventual', counter = 'eventual' }}"
    );
    let Some(store) = Store::new("stale", 1, &keys) else {
        return;
    };
    let report = store.run(0, &format!("{QUIET} --workload counter"));
    assert!(
        report.verdict.headline.contains("eventually consistent"),
        "{}",
        report.verdict.headline
    );
    let again = store.tribunal(0, "check runs/run/latest".split(' '));
    assert_eq!(verdict(&again, "eventual"), Some(Outcome::Pass));
    store.tribunal(1, "check runs/run/latest --consistency linearizable".split(' '));

    let Some(store) = Store::new("lossy", 1, &keys) else {
        return;
    };
    let report = store.run(1, &format!("{QUIET} --workload set --liveness-bound 2s"));
    assert_eq!(report.findings[0].class, AnomalyClass::LostWrite);
}
