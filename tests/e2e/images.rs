//! Nodes that run from an image: the toy store passes, and its missing fsync is found on a volatile disk.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]

use std::fs;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::process::Command;

use tempfile::TempDir;
use tribunal_history::{Record as _, Report};

use crate::support::{program, skip};

/// `/app/server.py` exists only in the image, and `test` only on this machine.
const SYSTEM: &str = r#"
build = "python3 make_image.py toy.tar"
setup = "test ! -e /app/server.py"

[node]
count = 1
image = "toy.tar"
user = "toy"
init = ["python3", "-S", "-c", "import os; assert os.getuid() == 4242 and 'OUTSIDE' not in os.environ; os.stat('/app')"]
command = "python3 -S /app/server.py register BUG {name} {client} {peer} {n1} /var/lib/toy"
data_path = "/var/lib/toy"
disk = "volatile"

[client]
command = "python3 -S client.py {client}"
functions.register = ["read", "write", "cas"]
"#;

/// Runs the toy with a bug, and returns its directory and its report. Returns `None` if the machine cannot run it.
fn run(bug: &str, flags: &str, code: i32) -> Option<(TempDir, Report)> {
    if Command::new("python3").arg("--version").output().is_err() {
        skip("there is no python3");
        return None;
    }
    if let Err(reason) = tribunal_world_process::try_own_disks(Path::new(program())) {
        skip(format!("there is no volatile disk: {reason}"));
        return None;
    }
    let directory = tempfile::tempdir().expect("a directory");
    for (name, text) in [
        ("store.toml", SYSTEM.replace("BUG", bug).as_str()),
        ("make_image.py", include_str!("toy/make_image.py")),
        ("server.py", include_str!("toy/server.py")),
        ("client.py", include_str!("toy/client.py")),
    ] {
        fs::write(directory.path().join(name), text).expect("written");
    }
    let output = Command::new(program())
        .args("run --system store.toml --seed 1 --min-ok 10 --keep-data --json".split(' '))
        .args(flags.split(' '))
        .current_dir(directory.path())
        .env("XDG_CACHE_HOME", directory.path())
        .env("OUTSIDE", "1")
        .output()
        .expect("the binary runs");
    let text = String::from_utf8_lossy(&[&output.stderr[..], &output.stdout].concat()).into_owned();
    assert_eq!(output.status.code(), Some(code), "{text}");
    let report = Report::from_json(&String::from_utf8_lossy(&output.stdout)).expect("a report");
    Some((directory, report))
}

#[test]
fn correct_store_image_passes() {
    let clock = if cfg!(target_arch = "x86_64") {
        ",clock-jump"
    } else {
        ""
    };
    let flags =
        format!("--nemesis kill,pause{clock} --nemesis-interval 2s --time-limit 12s --allow-untested power-failure");
    let Some((directory, report)) = run("none", &flags, 0) else {
        return;
    };
    assert!(report.not_tried.is_empty(), "{:?}", report.not_tried);
    if crate::support::has_root_for("checking the owner of the data") {
        let data = fs::metadata(directory.path().join("runs/run/latest/nodes/n1/data"));
        assert_eq!(data.expect("the data directory").uid(), 4242);
    }
}

/// Runs a scenario of `images/scenarios.sh`.
fn scenario(name: &str) {
    if !nix::unistd::geteuid().is_root() || Command::new("python3").arg("--version").output().is_err() {
        return skip("changing users and owners needs root and python3");
    }
    let mut script = Command::new(Path::new(env!("CARGO_MANIFEST_DIR")).join("tests/e2e/images/scenarios.sh"));
    let output = script.arg(name).env("TRIBUNAL", program()).output().expect("bash runs");
    let text = String::from_utf8_lossy_owned([output.stdout, output.stderr].concat());
    assert!(output.status.success(), "{text}");
}

#[test]
fn an_entry_point_does_not_change_the_users_files() {
    scenario("private_files");
}

#[test]
fn read_only_local_node_cannot_modify_user_files() {
    scenario("read_only_project");
}

#[test]
fn an_image_runs_with_its_own_settings() {
    scenario("own_settings");
}

#[test]
#[ignore = "full tier: a further cluster from an image"]
fn volumes_and_the_working_directory_outlast_a_kill() {
    scenario("lasting_files");
}

#[test]
fn a_missing_fsync_is_found() {
    if let Some((_, report)) = run("no-fsync", "--nemesis kill --time-limit 60s --fail-fast", 1) {
        assert!(!report.findings.is_empty(), "{:#?}", report.properties);
    }
}
