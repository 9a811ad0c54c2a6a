//! A part of Tribunal fails during a run on the correct store. The run must exit 4, name the cause, and blame no node.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(clippy::disallowed_methods, reason = "these tests are about real processes")]

use std::fs;
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use serde_json::Value;
use tribunal_agent::Process;
use tribunal_world_process::try_own_disks;

use crate::network::has_private_network;
use crate::support::{program, skip};

/// Time limit for the start of the cluster. The run's own limit is as long, so only the failure ends it.
const BOUND: Duration = Duration::from_secs(120);

/// Starts a run, and calls `sabotage` with a process of that run whose command line contains `command`.
fn assert_harness_error(flags: &str, command: &str, sabotage: impl FnOnce(u32), cause: &str) {
    let directory = tempfile::tempdir().expect("a directory");
    let arguments = format!("run --json --seed 1 --no-sensitivity --time-limit {BOUND:?} {flags}");
    let mut run = Command::new(program());
    run.args(arguments.split(' ')).current_dir(&directory);
    let mut run = run.stdout(Stdio::piped()).spawn().expect("it starts");

    let read = |name: &str| {
        let runs = fs::read_dir(directory.path().join("runs/run"))
            .into_iter()
            .flatten()
            .flatten();
        let mut texts = runs.filter_map(|run| fs::read_to_string(run.path().join(name)).ok());
        texts.next().unwrap_or_default()
    };
    let log = || read("tribunal.log");

    // Without an operation, `no-crash` would be vacuous.
    let began = Instant::now();
    while !read("history.jsonl").contains(r#""type":"invoke""#) {
        assert!(
            run.try_wait().expect("a child").is_none() && began.elapsed() < BOUND,
            "{}",
            log()
        );
        std::thread::sleep(Duration::from_millis(20));
    }
    let matches = |process: &Process| {
        let words = fs::read_to_string(format!("/proc/{}/cmdline", process.pid));
        words.is_ok_and(|words| words.replace('\0', " ").contains(command))
    };
    let descendants = Process::with_pid(run.id()).expect("it runs").descendants();
    sabotage(descendants.into_iter().find(matches).expect("a process").pid);

    let output = run.wait_with_output().expect("it exits");
    let report: Value = serde_json::from_slice(&output.stdout).expect("a report");
    let headline = report["verdict"]["headline"].to_string();
    let log = log();
    assert_eq!(output.status.code(), Some(4), "{headline}\n{log}");
    assert!(headline.contains(cause) && log.contains(cause), "{headline}\n{log}");
    assert!(!log.contains("Liveness"), "{log}");
    assert_eq!(report["findings"], Value::Array(Vec::new()));
    let mut properties = report["properties"].as_array().expect("a list").iter();
    assert!(properties.any(|property| property["id"] == "no-crash" && property["verdict"] == "pass"));
}

fn kill_process(pid: u32) {
    kill(Pid::from_raw(pid.cast_signed()), Signal::SIGKILL).expect("killed");
}

#[test]
fn deleted_device_on_the_private_network_is_harness_error() {
    if !has_private_network() {
        return;
    }
    let delete_device = |node: u32| {
        let namespace = format!("/proc/{node}/ns/net");
        let [theirs, ours] = [&namespace, "/proc/self/ns/net"].map(|path| fs::read_link(path).expect("a namespace"));
        assert_ne!(theirs, ours, "the device must belong to the run");
        let mut command = Command::new("nsenter");
        if !nix::unistd::geteuid().is_root() {
            command.args([&format!("--user=/proc/{node}/ns/user"), "--preserve-credentials"]);
        }
        command
            .arg(format!("--net={namespace}"))
            .args(["ip", "link", "delete", "eth0"]);
        assert!(command.status().expect("nsenter and ip are installed").success());
    };
    let cause = "the packet switch failed: cannot read from the device";
    assert_harness_error(
        "--nemesis none --network private",
        "__agent serve",
        delete_device,
        cause,
    );
}

#[test]
fn killed_disk_server_is_harness_error() {
    if let Err(reason) = try_own_disks(Path::new(program())) {
        return skip(reason);
    }
    assert_harness_error(
        "--nemesis slow-sync",
        "__agent disk",
        kill_process,
        "volatile disk failed",
    );
}

#[test]
fn killed_agent_is_harness_error() {
    assert_harness_error(
        "--nemesis none",
        "__agent serve",
        kill_process,
        "lost the connection to the agent of n",
    );
}

#[test]
fn killed_keeper_process_is_harness_error() {
    assert_harness_error("--nemesis none", "__agent keep", kill_process, "keeper process failed");
}
