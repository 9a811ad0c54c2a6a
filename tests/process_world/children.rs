//! Child processes: signals to them are confirmed, and none outlives its parent.

use std::assert_matches;
use std::fs;
use std::io::{BufRead, BufReader};
use std::path::Path;
use std::process::{Command, Stdio};
use std::time::{Duration, Instant};

use nix::sys::signal::{Signal, kill};
use nix::unistd::{Pid, getpgid};
use tribunal_world_process::{CANNOT_EXECUTE, Child, ExitStatus, Launch, NOT_FOUND, Process, Spawner, WorldError};

use crate::process_world::{eventually, tribunal};

fn launch(directory: &Path, program: &str, arguments: &[&str]) -> Launch {
    Launch {
        program: program.into(),
        arguments: arguments.iter().map(Into::into).collect(),
        log: directory.join("log"),
    }
}

fn sleeper(spawner: &Spawner, directory: &Path) -> Child {
    spawner.start(launch(directory, "sleep", &["1000"])).expect("a child")
}

fn wait_for_exit(child: &mut Child) -> ExitStatus {
    eventually("the child ends", || child.poll().is_some());
    child.poll().expect("it has ended")
}

/// Returns true if a process exists and is not a zombie. Its command line would not tell: that is also empty for a
/// moment during `exec`, when the process already has its new name.
fn is_running(process: Process) -> bool {
    let status = fs::read_to_string(format!("/proc/{}/status", process.pid));
    status.is_ok_and(|status| !status.contains("State:\tZ")) && process.is_current()
}

/// Waits until the child process executes its program.
fn wait_until_started(process: Process, program: &str) {
    eventually("the trampoline becomes the program", || {
        fs::read_to_string(format!("/proc/{}/comm", process.pid)).is_ok_and(|name| name.trim() == program)
    });
}

#[test]
fn detects_stopped_and_killed_children() {
    let directory = tempfile::tempdir().expect("a directory");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let mut child = sleeper(&spawner, directory.path());
    let process = child.process();
    wait_until_started(process, "sleep");
    assert_eq!(process.stopped_threads().expect("it runs"), (0, 1));

    child.signal(Signal::SIGSTOP).expect("sent");
    eventually("it is stopped", || {
        process.stopped_threads().is_ok_and(|threads| threads == (1, 1))
    });
    child.signal(Signal::SIGCONT).expect("sent");
    eventually("it goes on", || {
        process.stopped_threads().is_ok_and(|threads| threads == (0, 1))
    });
    assert_eq!(child.poll(), None);

    child.signal(Signal::SIGKILL).expect("sent");
    assert_eq!(wait_for_exit(&mut child).signal(), Some(9));
    assert!(!process.is_current(), "its pid is free");
    assert_matches!(
        child.signal(Signal::SIGKILL),
        Err(WorldError::Signal { .. }),
        "a reaped pid is not ours"
    );
}

#[test]
fn a_child_has_a_process_group_of_its_own() {
    let directory = tempfile::tempdir().expect("a directory");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let child = sleeper(&spawner, directory.path());
    let pid = Pid::from_raw(i32::try_from(child.process().pid).expect("a pid"));
    assert_eq!(getpgid(Some(pid)), Ok(pid));
}

#[test]
fn exec_failure_is_written_to_child_log() {
    let directory = tempfile::tempdir().expect("a directory");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let not_executable = directory.path().join("text");
    fs::write(&not_executable, "text").expect("written");
    for (program, code) in [
        ("/no/such/program", NOT_FOUND),
        (not_executable.to_str().expect("text"), CANNOT_EXECUTE),
    ] {
        let mut child = spawner.start(launch(directory.path(), program, &[])).expect("a child");
        assert_eq!(wait_for_exit(&mut child).code(), Some(i32::from(code)), "{program}");
        let log = fs::read_to_string(directory.path().join("log")).expect("a log");
        assert!(log.lines().last().is_some_and(|line| line.contains(program)), "{log}");
    }
}

#[test]
fn child_output_is_appended_to_log_and_etcd_env_is_cleared() {
    let directory = tempfile::tempdir().expect("a directory");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    for life in ["one", "two"] {
        let script = format!("echo {life}; env | grep ^ETCD_; echo {life} >&2; exit 7");
        let mut child = spawner
            .start(launch(directory.path(), "sh", &["-c", &script]))
            .expect("a child");
        assert_eq!(wait_for_exit(&mut child).code(), Some(7));
    }
    let log = fs::read_to_string(directory.path().join("log")).expect("a log");
    assert_eq!(log, "one\none\ntwo\ntwo\n");
}

#[test]
fn log_open_error_includes_path() {
    let directory = tempfile::tempdir().expect("a directory");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let error = spawner
        .start(launch(&directory.path().join("missing"), "sleep", &["1"]))
        .expect_err("refused");
    assert!(error.to_string().contains("missing/log"), "{error}");
}

#[test]
fn trampoline_with_wrong_parent_does_not_exec() {
    let other = std::process::id() + 1;
    let output = Command::new(tribunal())
        .args(["__child", "--parent", &other.to_string(), "--", "echo", "started"])
        .output()
        .expect("it runs");
    assert_eq!(output.status.code(), Some(4));
    assert_eq!(String::from_utf8_lossy(&output.stdout), "");
}

#[test]
fn children_die_with_their_spawner() {
    let directory = tempfile::tempdir().expect("a directory");
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let mut children = [(); 3].map(|()| sleeper(&spawner, directory.path()));
    for child in &children {
        wait_until_started(child.process(), "sleep");
    }
    drop(spawner);
    for child in &mut children {
        assert_eq!(wait_for_exit(child).signal(), Some(9));
    }
}

/// A tool that is killed leaves no child process behind, not even a stopped one. The test starts itself again as the
/// tool, which starts children and prints their pids, and then kills it.
#[test]
fn a_killed_tool_leaves_no_child() {
    if let Some(directory) = std::env::var_os(ACT_AS_TOOL) {
        return act_as_tool(directory.as_ref());
    }

    let directory = tempfile::tempdir().expect("a directory");
    let mut tool = Command::new(std::env::current_exe().expect("this test"))
        .args([
            "--exact",
            "process_world::children::a_killed_tool_leaves_no_child",
            "--nocapture",
        ])
        .env(ACT_AS_TOOL, directory.path())
        .stdout(Stdio::piped())
        .spawn()
        .expect("the tool");
    let output = BufReader::new(tool.stdout.take().expect("piped"));
    let children: Vec<Process> = output
        .lines()
        .map_while(Result::ok)
        .filter_map(|line| line.strip_prefix("child ").and_then(|pid| pid.parse().ok()))
        .map(|pid| Process::with_pid(pid).expect("the tool's child runs"))
        .take(TOOLS_CHILDREN)
        .collect();
    assert_eq!(children.len(), TOOLS_CHILDREN);
    assert!(children.iter().all(|child| is_running(*child)));

    let pid = Pid::from_raw(i32::try_from(tool.id()).expect("a pid"));
    kill(pid, Signal::SIGKILL).expect("sent");
    tool.wait().expect("reaped");
    for child in children {
        eventually("the child is gone", || !is_running(child));
    }
}

const ACT_AS_TOOL: &str = "TRIBUNAL_TEST_ACT_AS_TOOL";
const TOOLS_CHILDREN: usize = 4;

/// The other half of [`a_killed_tool_leaves_no_child`].
fn act_as_tool(directory: &Path) {
    let spawner = Spawner::new(tribunal()).expect("a thread");
    let mut children = [(); TOOLS_CHILDREN].map(|()| sleeper(&spawner, directory));
    for child in &mut children {
        wait_until_started(child.process(), "sleep");
    }
    children[0].signal(Signal::SIGSTOP).expect("sent");
    for child in &children {
        println!("\nchild {}", child.process().pid);
    }
    // Waits to be killed, with a time limit in case it is not.
    std::thread::sleep(crate::process_world::BOUND * 2);
}

/// Starts a sweep in virtual time whose only job works on a seed for hours, and returns both processes.
fn start_sweep(directory: &Path) -> (std::process::Child, Process) {
    let mut sweep = Command::new(tribunal())
        .args(["simulate", "--seeds=1..9", "--time-limit=4h", "--jobs=1", "--runs-dir"])
        .arg(directory)
        .stdout(Stdio::null())
        .stderr(Stdio::null())
        .spawn()
        .expect("a sweep");
    let parent = sweep.id().to_string();
    let job = || {
        let processes = fs::read_dir("/proc").ok()?.filter_map(Result::ok);
        let mut pids = processes.filter_map(|process| process.file_name().to_str()?.parse::<u32>().ok());
        let pid = pids.find(|pid| {
            let status = fs::read_to_string(format!("/proc/{pid}/stat")).unwrap_or_default();
            let fields = status.rsplit(')').next().unwrap_or_default();
            fields.split_whitespace().nth(1) == Some(&parent)
        })?;
        Process::with_pid(pid).ok()
    };
    let deadline = Instant::now() + Duration::from_secs(30);
    while Instant::now() < deadline {
        if let Some(job) = job() {
            return (sweep, job);
        }
        std::thread::sleep(Duration::from_millis(20));
    }
    // The test itself leaves no process behind either.
    sweep.kill().expect("killed");
    sweep.wait().expect("reaped");
    panic!("no job begins");
}

#[test]
fn a_killed_sweep_leaves_no_job_behind() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut sweep, job) = start_sweep(directory.path());
    sweep.kill().expect("killed");
    sweep.wait().expect("reaped");
    eventually("the job ends, long before its seed does", || !is_running(job));
}

/// The signal reaches only the sweep, as from a service manager; Ctrl-C would reach the jobs, too.
#[test]
fn terminated_sweep_stops_its_worker() {
    let directory = tempfile::tempdir().expect("a directory");
    let (mut sweep, job) = start_sweep(directory.path());
    let pid = Pid::from_raw(i32::try_from(sweep.id()).expect("a pid"));
    kill(pid, Signal::SIGTERM).expect("sent");
    let deadline = Instant::now() + Duration::from_secs(60);
    while sweep.try_wait().expect("a child").is_none() && Instant::now() < deadline {
        std::thread::sleep(Duration::from_millis(20));
    }
    sweep.kill().expect("killed, if it had not ended");
    let status = sweep.wait().expect("reaped");
    assert_eq!(status.code(), Some(130), "it ended by itself");
    assert!(!is_running(job));
}
