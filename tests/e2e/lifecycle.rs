//! The lifecycle of a system file, its roles and the routing of its clients, with the store in `roles/`.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::assert_matches;
use std::fs;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tribunal_history::{NodeId, Record as _, Report};

/// A copy of the store, in which the system file has been edited.
struct Store(TempDir);

impl Store {
    /// Returns `None` if Python is not installed.
    fn new(edits: &[(&str, &str)]) -> Option<Self> {
        if Command::new("python3").arg("--version").output().is_err() {
            crate::support::skip("there is no python3".to_owned());
            return None;
        }
        let directory = tempfile::tempdir().expect("a directory");
        let mut text = include_str!("roles/store.toml").to_owned();
        for (from, to) in edits {
            assert!(text.contains(from), "{from}");
            text = text.replacen(from, to, 1);
        }
        let store = directory.path().join("store");
        fs::create_dir(&store).expect("created");
        fs::write(store.join("store.toml"), text).expect("written");
        fs::write(store.join("server.py"), include_str!("roles/server.py")).expect("written");
        fs::write(store.join("client.py"), include_str!("roles/client.py")).expect("written");
        Some(Self(directory))
    }

    /// Runs the store with these options and flags. Returns the exit code and the output.
    fn run(&self, options: &str, flags: &str) -> (Option<i32>, String) {
        let words = format!(
            "run --system store/store.toml{options} --seed 1 --concurrency 3 --rate 50 --min-ok 1 --op-timeout 3s \
             --liveness-bound 60s {flags}"
        );
        let mut command = Command::new(crate::support::program());
        let output = command
            .args(words.split_whitespace())
            .current_dir(self.0.path())
            .output();
        let output = output.expect("the binary runs");
        let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
        (output.status.code(), text)
    }

    fn latest(&self, file: impl AsRef<Path>) -> std::path::PathBuf {
        self.0.path().join("runs/run/latest").join(file)
    }

    fn report(&self) -> Report {
        Report::load(&self.latest("report.json")).expect("a report")
    }
}

#[test]
fn lifecycle_commands_run_once_and_faults_skip_exempt_role() {
    let Some(store) = Store::new(&[]) else { return };
    let (code, output) = store.run("", "--nemesis kill --time-limit 8s");
    // The toy never changes its leader, which may count as insufficient coverage.
    assert_matches!(code, Some(0 | 3), "{output}");
    let report = store.report();
    assert!(report.findings.is_empty(), "{output}");
    assert_eq!(report.leaders.first().map(|leader| leader.node), Some(NodeId(2)));
    let hit: Vec<NodeId> = report.faults.iter().flat_map(|fault| fault.nodes.clone()).collect();
    assert!(hit.contains(&NodeId(2)) && !hit.contains(&NodeId(1)), "{hit:?}");
    let log = |node| fs::read_to_string(store.latest(format!("nodes/{node}/log"))).expect("a log");
    assert!(
        log("n2").starts_with("bootstrap n2 with n3\n") && log("n2").contains("restart n2"),
        "{}",
        log("n2")
    );
    assert!(log("n3").starts_with("join n3 with n2\n"), "{}", log("n3"));
}

#[test]
fn leader_routed_clients_find_defect_enabled_by_option() {
    let Some(store) = Store::new(&[]) else { return };
    let (code, output) = store.run(":mode=forgetful", "--nemesis kill --time-limit 30s --fail-fast");
    assert_eq!(code, Some(1), "{output}");
    assert!(!store.report().findings.is_empty(), "{output}");
}

#[test]
fn clients_find_leader_without_leader_command() {
    let Some(store) = Store::new(&[("leader = \"@client\"\n", "")]) else {
        return;
    };
    let (code, output) = store.run("", "--nemesis none --time-limit 2s");
    assert_eq!(code, Some(0), "{output}");
}

#[test]
#[ignore = "full tier: many starts"]
fn a_failed_start_shows_its_cause() {
    for (from, to, expected) in [
        ("mkdir {data}/db", "mkdir {data}/no/db", "no/db"),
        ("server.py join", "server.py restart", "restart is the wrong command"),
        ("test {name} = n2", "test {name} = n3", "`setup`"),
        ("client.py {client}", "client.py", "IndexError"),
        ("ready = \"@client\"", "ready = \"no-such-probe\"", "no-such-probe"),
        (
            "network",
            "requires.python.no_such_driver = \"pip install it\"\nnetwork",
            "pip install it",
        ),
    ] {
        let Some(store) = Store::new(&[(from, to)]) else { return };
        let (code, output) = store.run("", "--nemesis none --time-limit 1s");
        assert!(
            matches!(code, Some(4 | 64)) && output.contains(expected),
            "{to}: {code:?} {output}"
        );
        assert!(
            !output.contains("not ready within"),
            "{to} waited for a timeout: {output}"
        );
    }
}
