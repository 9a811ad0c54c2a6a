//! A node is a process tree: faults reach its daemons and end in them, and nothing outlives a run.
//!
//! Each process of `trees/tree.py` responds on a Unix socket, so the tests see every effect from outside.
#![expect(clippy::tests_outside_test_module, reason = "this file is a test")]
#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

use std::fs;
use std::io::{self, BufRead as _, BufReader, Write as _};
use std::net::TcpListener;
use std::os::unix::net::UnixStream;
use std::path::{Path, PathBuf};
use std::process::{Command, Stdio};
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use crate::start_fault;
use nix::time::ClockId;
use tribunal_history::{ClockEffect, Fault, NodeId, Select};
use tribunal_nemesis::{Effect, Target as _};
use tribunal_world::NoRecorder;
use tribunal_world_process::{Cluster, ClusterConfig, ClusterTarget, NetworkMode, System, SystemFiles};

use crate::network::{as_ordinary_user, has_private_network};
use crate::support::{program, skip};

/// Time limit of every wait.
const BOUND: Duration = Duration::from_secs(60);

/// Time for which something must not happen. A slow machine only makes such a check weaker.
const QUIET: Duration = Duration::from_millis(300);

const N1: &[NodeId] = &[NodeId(1)];

/// The processes of n1.
const TREE: [&str; 2] = ["n1", "n1-worker"];

const DAY_MS: i64 = 86_400_000;

/// The response of a process.
#[derive(Debug)]
struct Reading {
    /// The offsets of `time()`, the wall clock and the monotonic clock from ours, in days.
    days: [i64; 3],
    continued: u32,
}

/// A directory with `tree.py` and a system file.
struct Folder(tempfile::TempDir);

impl Folder {
    fn new(system: &str) -> Self {
        let directory = tempfile::tempdir().expect("a directory");
        fs::write(directory.path().join("store.toml"), system).expect("written");
        fs::write(directory.path().join("tree.py"), include_str!("trees/tree.py")).expect("written");
        Self(directory)
    }

    async fn start(&self, mode: NetworkMode, helper: &Path) -> Cluster {
        let file = SystemFiles::default()
            .load(&self.0.path().join("store.toml"))
            .expect("a system file");
        let config = ClusterConfig {
            network: mode,
            trampoline: helper.to_owned(),
            ..ClusterConfig::new(System::File(file), 2, self.0.path().join("run"))
        };
        let cluster = Cluster::start(config, Arc::new(NoRecorder)).await;
        cluster.expect("it starts")
    }

    fn ask(&self, process: &str, line: &str, within: Duration) -> io::Result<Reading> {
        let mut stream = UnixStream::connect(self.0.path().join(process))?;
        stream.set_read_timeout(Some(within))?;
        stream.write_all(format!("{line}\n").as_bytes())?;
        let mut response = String::new();
        BufReader::new(stream).read_line(&mut response)?;
        let numbers: Vec<f64> = response.split_whitespace().flat_map(str::parse).collect();
        let [time, wall, monotonic, continued] = numbers[..] else {
            return Err(io::ErrorKind::UnexpectedEof.into());
        };
        let now = SystemTime::UNIX_EPOCH.elapsed().expect("after 1970").as_secs_f64();
        let uptime = Duration::from(ClockId::CLOCK_MONOTONIC.now()?).as_secs_f64();
        Ok(Reading {
            days: [time - now, wall - now, monotonic - uptime].map(|seconds| (seconds / 86_400.0).round() as i64),
            continued: continued as u32,
        })
    }

    /// Waits until a process responds.
    fn read(&self, process: &str) -> Reading {
        let mut reading = None;
        eventually(process, || {
            reading = self.ask(process, "", BOUND).ok();
            reading.is_some()
        });
        reading.expect("it responded")
    }

    fn is_gone(&self, process: &str) -> bool {
        let connected = UnixStream::connect(self.0.path().join(process));
        connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused)
    }
}

fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + BOUND;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {BOUND:?}: {what}");
        std::thread::sleep(Duration::from_millis(10));
    }
}

/// Starts a fault on n1, and waits for its proof.
async fn inject(target: &mut ClusterTarget, fault: &Fault) {
    start_fault(target, fault, N1).await.expect("it starts");
    let deadline = Instant::now() + BOUND;
    while let Effect::NotYet(reason) = target.effect(fault, N1).await {
        assert!(Instant::now() < deadline, "{fault:?}: {reason}");
        tokio::time::sleep(Duration::from_millis(10)).await;
    }
}

/// Checks the effect and the end of each fault in every process of n1, and that n2 is not affected.
async fn faults_reach_daemons(mode: NetworkMode) {
    let folder = Folder::new("[node]\ncommand = 'python3 -S tree.py {folder} {name} {client}'\n");
    let cluster = folder.start(mode, program().as_ref()).await;
    let mut target = cluster.target();
    let select = || Select::All;
    let continued = || TREE.map(|process| folder.read(process).continued);
    assert_eq!(continued(), [0, 0]);

    let pause = Fault::Pause { select: select() };
    inject(&mut target, &pause).await;
    for process in TREE {
        let error = folder.ask(process, "", QUIET).expect_err("it is paused");
        assert_eq!(error.kind(), io::ErrorKind::WouldBlock, "{process}");
    }
    assert_eq!(folder.read("n2-worker").continued, 0);
    target.stop(&pause, N1).await.expect("it ends");
    assert_eq!(continued(), [1, 1]);

    let slow = Fault::Slow {
        select: select(),
        percent: 50,
    };
    inject(&mut target, &slow).await;
    eventually("it is stopped again and again", || {
        continued().iter().all(|times| *times > 3)
    });
    target.stop(&slow, N1).await.expect("it ends");
    eventually("it is not stopped any more", || {
        let before = continued();
        std::thread::sleep(QUIET);
        continued() == before
    });

    let wall_jump = (ClockEffect::WallJump { by_ms: -DAY_MS }, [-1, -1, 0]);
    let jump = (ClockEffect::Jump { by_ms: DAY_MS as u64 }, [1, 1, 1]);
    for (effect, days) in [wall_jump, jump].into_iter().filter(|_| cfg!(target_arch = "x86_64")) {
        let select = select();
        let child = format!("child{}", days[0]);
        let clock = Fault::Clock { select, effect };
        inject(&mut target, &clock).await;
        folder
            .ask("n1-worker", &format!("fork {child}"), BOUND)
            .expect("it forks");
        for process in ["n1", "n1-worker", &child] {
            assert_eq!(folder.read(process).days, days, "{process}");
        }
        assert_eq!(folder.read("n2").days, [0; 3]);
        target.stop(&clock, N1).await.expect("it ends");
        assert_eq!(TREE.map(|process| folder.read(process).days), [[0; 3]; 2]);
        match effect {
            // A monotonic clock cannot go back, so the node was restarted.
            ClockEffect::Jump { .. } => assert!(folder.is_gone(&child)),
            _ => assert_eq!(folder.read(&child).days, [0; 3]),
        }
    }

    let kill = Fault::Kill { select: select() };
    inject(&mut target, &kill).await;
    assert!(TREE.iter().all(|process| folder.is_gone(process)));
    folder.read("n2-worker");
    target.stop(&kill, N1).await.expect("it ends");
    assert_eq!(continued(), [0, 0]);

    assert_eq!(cluster.unexpected_exits(), []);
    cluster.shutdown().await.expect("it stops");
    assert!(
        ["n1", "n1-worker", "n2", "n2-worker"]
            .iter()
            .all(|process| folder.is_gone(process))
    );
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_reach_daemons_with_proxies() {
    faults_reach_daemons(NetworkMode::Proxy).await;
}

#[tokio::test(flavor = "multi_thread")]
async fn faults_reach_daemons_on_the_private_network() {
    if has_private_network() {
        faults_reach_daemons(NetworkMode::Private).await;
    }
}

#[test]
fn faults_reach_daemons_of_an_ordinary_user_with_proxies() {
    as_ordinary_user("trees::faults_reach_daemons_with_proxies");
}

#[test]
fn faults_reach_daemons_of_an_ordinary_user_on_the_private_network() {
    as_ordinary_user("trees::faults_reach_daemons_on_the_private_network");
}

#[test]
fn faults_reach_daemons_without_namespaces() {
    let mut test = Command::new(std::env::current_exe().expect("this test"));
    test.args(["--exact", "trees::faults_reach_daemons_with_proxies"]);
    let output = test.env("TRIBUNAL_NAMESPACES", "off").output().expect("it runs");
    let text = String::from_utf8_lossy(&output.stdout);
    assert!(output.status.success() && text.contains(" 1 passed"), "{text}");
}

/// Without the `tribunal` program there is no keeper, but signals still reach children in other process groups.
#[tokio::test(flavor = "multi_thread")]
async fn an_embedded_runner_pauses_and_kills_through_setpriv() {
    let setpriv = PathBuf::from("/usr/bin/setpriv");
    if !setpriv.exists() {
        return skip("there is no setpriv");
    }
    let folder =
        Folder::new("ready = 'true'\n[node]\ncommand = ['sh', '-c', 'setsid sleep 600 & echo $! > {name}; wait']\n");
    let cluster = folder.start(NetworkMode::Proxy, &setpriv).await;
    let pid = || fs::read_to_string(folder.0.path().join("n1")).unwrap_or_default();
    eventually("the child starts", || pid().ends_with('\n'));
    let status = PathBuf::from(format!("/proc/{}/status", pid().trim()));
    let has_state = |state| fs::read_to_string(&status).is_ok_and(|text| text.contains(&format!("State:\t{state}")));
    let mut target = cluster.target();
    inject(&mut target, &Fault::Pause { select: Select::All }).await;
    assert!(has_state('T'));
    inject(&mut target, &Fault::Kill { select: Select::All }).await;
    eventually("the child is killed", || !status.exists() || has_state('Z'));
}

/// The test itself plays a server that the node's command had another service start.
#[tokio::test(flavor = "multi_thread")]
async fn kill_and_pause_are_unconfirmed_while_node_responds() {
    let folder = Folder::new("ready = 'true'\n[node]\ncommand = 'sleep 600'\ndetached = true\n");
    let cluster = folder.start(NetworkMode::Proxy, program().as_ref()).await;
    let mut target = cluster.target();
    let server = TcpListener::bind(target.endpoint(NodeId(1))).expect("the node's port is free");
    std::thread::spawn(move || server.incoming().for_each(drop));
    for fault in [
        Fault::Pause { select: Select::All },
        Fault::Kill { select: Select::All },
    ] {
        start_fault(&target, &fault, N1).await.expect("it starts");
        let deadline = Instant::now() + BOUND;
        loop {
            let effect = target.effect(&fault, N1).await;
            if matches!(&effect, Effect::NotYet(reason) if reason.contains("n1 still")) {
                break;
            }
            assert!(Instant::now() < deadline, "{fault:?}: {effect:?}");
        }
    }
}

/// The commands of this pause do nothing, and exit with 0.
#[tokio::test(flavor = "multi_thread")]
async fn custom_pause_is_unconfirmed_while_node_responds() {
    let folder = Folder::new(
        "[node]\ncommand = 'python3 -S tree.py {folder} {name} {client}'\n[fault.pause]\nstart = 'true'\nstop = 'true'\n",
    );
    let cluster = folder.start(NetworkMode::Proxy, program().as_ref()).await;
    let mut target = cluster.target();
    let pause = Fault::Pause { select: Select::All };
    start_fault(&target, &pause, N1).await.expect("it starts");
    let deadline = Instant::now() + BOUND;
    while !matches!(target.effect(&pause, N1).await, Effect::NotYet(reason) if reason.contains("still responds")) {
        assert!(Instant::now() < deadline, "the pause counts as proved");
    }
}

/// The node, its client and a fault's command each leave a daemon, and the node has shared memory of both kinds.
#[test]
fn killed_tribunal_leaves_no_processes_or_shared_memory() {
    let has_namespaces = Command::new("unshare").args(["-rpf", "--mount-proc", "true"]).status();
    // An ordinary user's nodes have no namespaces if the system has fault commands.
    let has_namespaces = has_namespaces.is_ok_and(|status| status.success())
        && crate::support::has_root_for("checking the shared memory");
    for namespaces in ["on", "off"] {
        let folder = Folder::new(
            "[node]\ncount = 1\ncommand = 'python3 -S tree.py {folder} {name} {client}'\n\
             [client]\nfunctions.register = ['read', 'write']\n\
             command = ['sh', '-c', 'test -e client || python3 -S tree.py . client; exec python3 -S client.py {client}']\n\
             [fault.pause]\nstart = 'python3 -S tree.py . hook'\nstop = 'true'\n",
        );
        fs::write(folder.0.path().join("client.py"), CLIENT_WITHOUT_STORE).expect("written");
        let key = 0x7400_0000 + std::process::id();
        let mut run = Command::new(program());
        run.args([
            "run",
            "--system=store.toml",
            "--nemesis=pause",
            "--nemesis-interval=1s",
            "--concurrency=1",
        ])
        .env("TRIBUNAL_NAMESPACES", namespaces)
        .envs((namespaces == "on" && has_namespaces).then(|| ("TREE_KEY", key.to_string())));
        let run = run.current_dir(&folder.0).stdout(Stdio::null()).stderr(Stdio::null());
        let mut run = run.spawn().expect("it starts");
        let daemons = ["n1", "n1-worker", "client", "hook"];
        let are_up = std::panic::catch_unwind(|| daemons.map(|daemon| folder.read(daemon)));
        run.kill().expect("killed");
        run.wait().expect("reaped");
        assert!(are_up.is_ok());
        for daemon in daemons {
            eventually(&format!("{daemon} exits"), || folder.is_gone(daemon));
        }
        let segments = fs::read_to_string("/proc/sysvipc/shm").unwrap_or_default();
        assert!(!segments.contains(&key.to_string()), "{segments}");
        assert!(!Path::new(&format!("/dev/shm/tree-{key}")).exists());
    }
}

/// No fault begins before a client has worked, and the nodes of these tests serve nothing.
const CLIENT_WITHOUT_STORE: &str = "
import json, sys
values = {}
for request in map(json.loads, sys.stdin):
    body = request['body']
    reply = {'type': body['type'] + '_ok', 'in_reply_to': body['msg_id']}
    if body['type'] == 'write':
        values[body['key']] = body['value']
    elif body['type'] == 'read':
        reply |= {'value': values[body['key']]} if body['key'] in values else {'type': 'error', 'code': 20}
    print(json.dumps({'src': request['dest'], 'dest': request['src'], 'body': reply}), flush=True)
";
