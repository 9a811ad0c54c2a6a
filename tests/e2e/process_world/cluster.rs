//! Clusters: errors at the start, and real etcd under each fault.

use std::assert_matches;
use std::collections::BTreeSet;
use std::fs;
use std::os::unix::fs::PermissionsExt;
use std::path::{Path, PathBuf};
use std::sync::{Arc, Mutex};
use std::time::Duration;

use crate::start_fault;
use nix::sys::signal::{Signal, kill};
use nix::unistd::Pid;
use tribunal_history::evidence::decode_to_end;
use tribunal_history::{Direction, Fault, FaultKind, Incarnation, NodeId, NodeState, Select, Term};
use tribunal_nemesis::{Effect, Target};
use tribunal_world::{ClusterRecorder, NoRecorder};
use tribunal_world_process::{Builtin, Cluster, ClusterConfig, ClusterTarget, DiskMode, Etcd, System, WorldError};

use crate::process_world::{BOUND, tribunal};

/// Records events as text.
#[derive(Default)]
struct Lines(Mutex<Vec<String>>);

impl Lines {
    fn all(&self) -> Vec<String> {
        self.0.lock().expect("nobody panics with it").clone()
    }

    fn count(&self, text: &str) -> usize {
        self.all().iter().filter(|line| line.contains(text)).count()
    }
}

impl ClusterRecorder for Lines {
    fn node(&self, node: NodeId, incarnation: Incarnation, state: NodeState, detail: &str) {
        let line = format!("{node} {incarnation} {state:?} {detail}");
        self.0.lock().expect("nobody panics with it").push(line);
    }

    fn leader(&self, node: NodeId, term: Term) {
        self.0
            .lock()
            .expect("nobody panics with it")
            .push(format!("{node} leads {term}"));
    }
}

fn config(system: System, nodes: u16, directory: &Path) -> ClusterConfig {
    ClusterConfig {
        trampoline: tribunal(),
        ..ClusterConfig::new(system, nodes, directory)
    }
}

/// Writes a program that answers like etcd when asked for its version, and otherwise runs `script`.
fn fake_etcd(directory: &Path, script: &str) -> System {
    let file = directory.join("etcd");
    let text = format!("#!/bin/sh\n[ \"$1\" = --version ] && echo etcd Version: 0 && exit\n{script}\n");
    // A child writes it: one that another test spawns would inherit our descriptor, and keep the file busy.
    let mut write = std::process::Command::new("sh");
    write.args(["-c", r#"printf %s "$1" >"$0""#]).arg(&file).arg(text);
    assert!(write.status().expect("there is a shell").success());
    fs::set_permissions(&file, fs::Permissions::from_mode(0o755)).expect("executable");
    let etcd = Etcd::at(&file).expect("it says that it is one");
    System::Etcd(etcd)
}

/// Returns the pid of a node's first process.
fn first_pid(recorder: &Lines, node: &str) -> i32 {
    let started = format!("{node} 0 Started process ");
    let pid_in = |line: String| line.split_once(&started)?.1.split(' ').next()?.parse().ok();
    recorder.all().into_iter().find_map(pid_in).expect("it was started")
}

/// Repeats a question until it is answered: a busy node may let one time out.
async fn retry_until_response<T>(what: &str, mut ask: impl AsyncFnMut() -> Option<T>) -> T {
    let repeated = async {
        loop {
            if let Some(answer) = ask().await {
                return answer;
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    };
    tokio::time::timeout(BOUND, repeated).await.expect(what)
}

#[tokio::test]
async fn startup_crash_error_includes_last_log_lines() {
    let directory = tempfile::tempdir().expect("a directory");
    let system = fake_etcd(directory.path(), "echo the disk is on fire >&2; exit 3");
    let error = Cluster::start(config(system, 3, directory.path()), Arc::new(NoRecorder))
        .await
        .expect_err("it died");
    let WorldError::DiedAtStart { status, tail, log, .. } = &error else {
        panic!("{error}");
    };
    assert_eq!(status, "exit status 3");
    assert_eq!(tail, "the disk is on fire");
    assert!(log.starts_with(directory.path()));
}

#[tokio::test]
async fn node_that_exits_without_output_leaves_evidence_file() {
    let directory = tempfile::tempdir().expect("a directory");
    let system = System::Builtin(Builtin {
        executable: "/bin/false".into(),
        disk: DiskMode::Volatile,
        defects: Vec::new(),
    });
    let error = Cluster::start(config(system, 1, directory.path()), Arc::new(NoRecorder))
        .await
        .expect_err("it ended");
    assert_matches!(error, WorldError::DiedAtStart { .. }, "{error}");
    let evidence = fs::File::open(directory.path().join("evidence/n1-0.bin")).expect("a file");
    let read = decode_to_end(evidence).expect("it is whole");
    assert_eq!((read.events.len(), read.is_cut), (0, false));
}

#[tokio::test]
async fn unresponsive_node_times_out_and_is_killed() {
    let directory = tempfile::tempdir().expect("a directory");
    let recorder = Arc::new(Lines::default());
    let mut config = config(fake_etcd(directory.path(), "exec sleep 1000"), 2, directory.path());
    config.start_timeout = Duration::from_millis(200);
    let error = Cluster::start(config, recorder.clone())
        .await
        .expect_err("it does nothing");
    assert_matches!(error, WorldError::NotReady { .. }, "{error}");
    for node in ["n1", "n2"] {
        let pid = first_pid(&recorder, node);
        assert!(!Path::new(&format!("/proc/{pid}")).exists(), "{node} is process {pid}");
        assert!(!directory.path().join("nodes").join(node).join("data").exists());
    }
}

#[tokio::test]
async fn run_directory_creation_error_includes_path() {
    let directory = tempfile::tempdir().expect("a directory");
    let system = fake_etcd(directory.path(), "exit 3");
    let file = directory.path().join("file");
    fs::write(&file, "").expect("written");
    let error = Cluster::start(config(system, 1, &file), Arc::new(NoRecorder))
        .await
        .expect_err("it is a file");
    assert_matches!(&error, WorldError::File { path, .. } if path.starts_with(&file),
        "{error}");
}

#[tokio::test]
async fn rejects_empty_cluster() {
    let directory = tempfile::tempdir().expect("a directory");
    let system = fake_etcd(directory.path(), "exit 3");
    let error = Cluster::start(config(system, 0, directory.path()), Arc::new(NoRecorder))
        .await
        .expect_err("none");
    assert_matches!(error, WorldError::NodeCount { asked: 0, .. }, "{error}");
}

/// Returns the installed etcd, or none after printing why; panics if etcd is required.
fn etcd() -> Option<System> {
    System::parse("etcd", "volatile", &[], &Default::default())
        .map_err(crate::support::skip)
        .ok()
}

struct Running {
    cluster: Cluster,
    target: ClusterTarget,
    recorder: Arc<Lines>,
    directory: PathBuf,
    _temporary: tempfile::TempDir,
}

impl Running {
    async fn start(system: System, nodes: u16) -> Self {
        let temporary = tempfile::tempdir().expect("a directory");
        let recorder = Arc::new(Lines::default());
        let config = config(system, nodes, temporary.path());
        let cluster = Cluster::start(config, recorder.clone()).await.expect("etcd starts");
        Self {
            target: cluster.target(),
            cluster,
            recorder,
            directory: temporary.path().to_owned(),
            _temporary: temporary,
        }
    }

    async fn leader(&mut self) -> NodeId {
        retry_until_response("somebody leads", async || self.target.leader().await).await
    }

    async fn term(&self, node: NodeId) -> Term {
        retry_until_response("it answers", async || Some(self.target.status(node).await.ok()?.term)).await
    }

    async fn start_and_prove(&mut self, fault: &Fault, nodes: &[NodeId]) -> String {
        start_fault(&self.target, fault, nodes).await.expect("it starts");
        let mut reason = String::new();
        let proved = async {
            loop {
                match self.target.effect(fault, nodes).await {
                    Effect::Proved(proof) => return proof,
                    Effect::NotYet(why) => reason = why,
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        let proof = tokio::time::timeout(BOUND, proved).await;
        proof.unwrap_or_else(|_| panic!("{fault} of {nodes:?} has no effect: {reason}"))
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) {
        self.target.stop(fault, nodes).await.expect("it stops");
        self.target.wait_until_ready(BOUND).await.expect("they recover");
    }

    /// Shuts the cluster down, and checks that it leaves no processes and files behind.
    async fn end(self) {
        self.cluster.shutdown().await.expect("it is taken down");
        for line in self.recorder.all() {
            let Some((_, rest)) = line.split_once("Started process ") else {
                continue;
            };
            let pid = rest.split(' ').next().expect("a pid");
            assert!(!Path::new("/proc").join(pid).exists(), "left behind: {line}");
        }
        for node in fs::read_dir(self.directory.join("nodes")).expect("logs are kept") {
            let left: Vec<_> = fs::read_dir(node.expect("listed").path())
                .expect("a directory")
                .flatten()
                .collect();
            assert_eq!(left.iter().map(|file| file.file_name()).collect::<Vec<_>>(), ["log"]);
        }
    }
}

fn select(nodes: &[NodeId]) -> Select {
    Select::Nodes { nodes: nodes.to_vec() }
}

fn isolate(nodes: &[NodeId], direction: Direction) -> Fault {
    Fault::Isolate {
        select: select(nodes),
        direction,
    }
}

/// Returns the faults of processes, except for these groups, those that need disks of their own, and upgrades.
fn supported_faults(without: &[&str]) -> BTreeSet<FaultKind> {
    let of_disks = [
        FaultKind::SlowSync,
        FaultKind::SyncError,
        FaultKind::WriteError,
        FaultKind::DiskFull,
        FaultKind::LatentSector,
    ];
    let mut possible = tribunal_nemesis::kinds_in("process");
    possible.retain(|kind| !without.contains(&kind.group()) && !of_disks.contains(kind) && *kind != FaultKind::Upgrade);
    possible
}

/// The other nodes replace an isolated leader by a new one with
/// a higher term, which the old one follows after the heal.
#[tokio::test(flavor = "multi_thread")]
async fn an_isolated_leader_is_replaced_and_comes_back() {
    let Some(system) = etcd() else { return };
    let mut run = Running::start(system, 3).await;
    let possible = supported_faults(&[]);
    assert_eq!(run.target.abilities(), possible);
    assert_eq!(run.recorder.count("Ready"), 3);

    let (old, old_term, recorded) = retry_until_response("the leader is recorded", async || {
        let leader = run.leader().await;
        let term = run.term(leader).await;
        let recorded = run.recorder.count(&format!("{leader} leads {term}"));
        (recorded > 0).then_some((leader, term, recorded))
    })
    .await;
    assert_eq!(recorded, 1);

    let fault = isolate(&[old], Direction::Both);
    let proof = run.start_and_prove(&fault, &[old]).await;
    assert!(
        proof.contains(&format!("to {old}")) && proof.contains(&format!("from {old}")),
        "{proof}"
    );
    let replaced = async {
        loop {
            let now = run.target.leader().await;
            // etcd shows the term of an election only after applying the first entry of that term.
            if let Some(new) = now.filter(|new| *new != old)
                && run.term(new).await > old_term
            {
                return;
            }
        }
    };
    tokio::time::timeout(BOUND, replaced)
        .await
        .expect("the others elect a leader of a higher term");
    assert_eq!(
        run.term(old).await,
        old_term,
        "clients reach it, and it has heard of nothing"
    );

    run.stop(&fault, &[old]).await;
    let heard = async { while run.term(old).await <= old_term {} };
    tokio::time::timeout(BOUND, heard)
        .await
        .expect("it hears of the new term");
    assert_eq!(run.cluster.unexpected_exits(), []);
    run.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn one_way_isolation_blocks_only_that_direction() {
    let Some(system) = etcd() else { return };
    let mut run = Running::start(system, 3).await;
    for direction in [Direction::Inbound, Direction::Outbound] {
        let leader = run.leader().await;
        let fault = isolate(&[leader], direction);
        let proof = run.start_and_prove(&fault, &[leader]).await;
        assert_eq!(
            proof.contains(&format!("to {leader}")),
            direction == Direction::Inbound,
            "{proof}"
        );
        assert_eq!(
            proof.contains(&format!("from {leader}")),
            direction == Direction::Outbound,
            "{proof}"
        );
        run.stop(&fault, &[leader]).await;
    }
    run.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn all_nodes_restart_after_simultaneous_kill() {
    let Some(system) = etcd() else { return };
    let mut run = Running::start(system, 3).await;
    let nodes = run.target.nodes();
    let fault = Fault::Kill { select: Select::All };
    let proof = run.start_and_prove(&fault, &nodes).await;
    assert_eq!(proof.matches("killed by signal 9").count(), 3, "{proof}");
    assert_eq!(run.target.leader().await, None);
    assert!(
        start_fault(&run.target, &fault, &nodes).await.is_err(),
        "nobody is left to kill"
    );

    run.stop(&fault, &nodes).await;
    for node in nodes {
        for life in ["0 Started", "0 Ready", "0 Killed", "1 Started", "1 Ready"] {
            assert_eq!(run.recorder.count(&format!("{node} {life}")), 1, "{node} {life}");
        }
    }
    assert_eq!(run.cluster.unexpected_exits(), []);
    run.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn pause_stops_all_threads_until_resume() {
    let Some(system) = etcd() else { return };
    let mut run = Running::start(system, 3).await;
    let leader = run.leader().await;
    let fault = Fault::Pause {
        select: select(&[leader]),
    };
    let proof = run.start_and_prove(&fault, &[leader]).await;
    assert!(proof.contains("threads stopped"), "{proof}");
    assert!(run.target.status(leader).await.is_err(), "a paused node answers");
    run.stop(&fault, &[leader]).await;
    assert_eq!(run.recorder.count(&format!("{leader} 0 Paused")), 1);
    assert_eq!(run.recorder.count(&format!("{leader} 0 Resumed")), 1);

    // A paused node can be killed, and a cluster with a paused node can be shut down.
    run.start_and_prove(&fault, &[leader]).await;
    run.end().await;
}

/// `heal` undoes every fault, whatever happened in between, and a node that exited by itself is reported and restarted.
#[tokio::test(flavor = "multi_thread")]
async fn heal_undoes_everything() {
    let Some(system) = etcd() else { return };
    let mut run = Running::start(system, 3).await;
    let [n1, n2, n3] = [1, 2, 3].map(NodeId);
    let pid = first_pid(&run.recorder, "n1");
    // A SIGKILL from elsewhere, such as the kernel's when memory runs out.
    kill(Pid::from_raw(pid), Signal::SIGKILL).expect("sent");
    let exited = async {
        while run.cluster.unexpected_exits().is_empty() {
            tokio::time::sleep(Duration::from_millis(5)).await;
        }
    };
    tokio::time::timeout(BOUND, exited).await.expect("it is noticed");
    let exits = run.cluster.unexpected_exits();
    assert_eq!(exits.len(), 1);
    assert_eq!((exits[0].node, exits[0].ending.signal()), (n1, Some(9)));
    assert_eq!(run.recorder.count("n1 0 Exited"), 1);
    run.target
        .stop(&Fault::Kill { select: select(&[n1]) }, &[n1])
        .await
        .expect("nothing to do");
    assert_eq!(run.recorder.count("n1 1 Started"), 0, "it stays down until the heal");

    start_fault(&run.target, &Fault::Pause { select: select(&[n2]) }, &[n2])
        .await
        .expect("it starts");
    start_fault(&run.target, &isolate(&[n3], Direction::Both), &[n3])
        .await
        .expect("it starts");
    start_fault(&run.target, &Fault::Kill { select: select(&[n3]) }, &[n3])
        .await
        .expect("it starts");
    run.target.heal().await.expect("healed");
    run.target.wait_until_ready(BOUND).await.expect("they recover");
    assert_eq!(run.recorder.count("n1 1 Ready"), 1);
    assert_eq!(run.recorder.count("n3 1 Ready"), 1);
    run.end().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn isolation_is_unsupported_without_link_proxies() {
    let Some(system) = etcd() else { return };
    let directory = tempfile::tempdir().expect("a directory");
    let mut config = config(system, 3, directory.path());
    config.bypass_links = true;
    let cluster = Cluster::start(config, Arc::new(NoRecorder)).await.expect("etcd starts");
    let mut target = cluster.target();
    let possible = supported_faults(&["partition", "link"]);
    assert_eq!(target.abilities(), possible);
    let nodes = [NodeId(1)];
    assert!(
        start_fault(&target, &isolate(&nodes, Direction::Both), &nodes)
            .await
            .is_err()
    );
    cluster.shutdown().await.expect("it is taken down");
    assert!(target.heal().await.is_err(), "nothing is started after the end");
}
