//! Faults of a node's process and files, checked from outside by `/proc` and the answers of nodes.

use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use crate::start_fault;
use tribunal_history::{DiskEffect, Fault, FaultKind, NodeId, Select};
use tribunal_nemesis::{Effect, Target as _};
use tribunal_world::NoRecorder;
use tribunal_world_process::{Builtin, Cluster, ClusterConfig, ClusterTarget, DiskMode, System, try_own_disks};

use crate::process_world::{BOUND, tribunal};

const N1: NodeId = NodeId(1);

pub(super) fn builtin(executable: PathBuf) -> System {
    System::Builtin(Builtin {
        executable,
        disk: DiskMode::Real,
        defects: Vec::new(),
    })
}

pub(super) struct Running {
    pub(super) cluster: Cluster,
    pub(super) target: ClusterTarget,
    pub(super) folder: tempfile::TempDir,
}

/// Starts three nodes of the bundled store, which may also run the program `other`.
async fn start(other: Option<PathBuf>) -> Running {
    start_with(builtin(tribunal()), |config| config.upgrade_to = other.map(builtin)).await
}

pub(super) async fn start_with(system: System, change: impl FnOnce(&mut ClusterConfig)) -> Running {
    let folder = tempfile::tempdir().expect("a folder");
    let mut config = ClusterConfig {
        trampoline: tribunal(),
        ..ClusterConfig::new(system, 3, folder.path())
    };
    change(&mut config);
    let cluster = Cluster::start(config, Arc::new(NoRecorder)).await.expect("it starts");
    Running {
        target: cluster.target(),
        cluster,
        folder,
    }
}

impl Running {
    pub(super) async fn begin(&mut self, fault: &Fault, nodes: &[NodeId]) -> String {
        start_fault(&self.target, fault, nodes).await.expect("it begins");
        self.proof(fault, nodes).await
    }

    pub(super) async fn proof(&mut self, fault: &Fault, nodes: &[NodeId]) -> String {
        let proved = async {
            loop {
                if let Effect::Proved(proof) = self.target.effect(fault, nodes).await {
                    return proof;
                }
                tokio::time::sleep(Duration::from_millis(20)).await;
            }
        };
        tokio::time::timeout(BOUND, proved).await.expect("it has an effect")
    }

    pub(super) async fn end(&mut self, fault: &Fault, nodes: &[NodeId]) {
        self.target.stop(fault, nodes).await.expect("it is undone");
        self.target.wait_until_ready(BOUND).await.expect("all serve again");
    }

    pub(super) async fn close(self) {
        assert_eq!(self.cluster.unexpected_exits(), [], "nobody ended by itself");
        self.cluster.shutdown().await.expect("it is taken down");
    }
}

fn select(nodes: &[NodeId]) -> Select {
    Select::Nodes { nodes: nodes.to_vec() }
}

/// Returns the id of the process that a proof names.
fn pid(proof: &str) -> u32 {
    let (_, rest) = proof.split_once("as process ").expect("it names a process");
    let digits: String = rest.chars().take_while(char::is_ascii_digit).collect();
    digits.parse().expect("a number")
}

/// Returns the state of a process as a letter, as in `/proc`: `T` if it is stopped.
fn state(pid: u32) -> char {
    let stat = std::fs::read_to_string(format!("/proc/{pid}/stat")).expect("it runs");
    let (_, rest) = stat.rsplit_once(") ").expect("a name in parentheses");
    rest.chars().next().expect("a state")
}

/// A rolling restart gives each node a new process. A slow process stops and continues until the fault is undone.
#[tokio::test(flavor = "multi_thread")]
async fn rolling_restart_and_slowdown_take_effect_and_end() {
    let mut run = start(None).await;
    let all = [N1, NodeId(2), NodeId(3)];
    assert_eq!(run.target.restarted(), None);
    let restart = Fault::Restart { select: Select::All };
    let proof = run.begin(&restart, &all).await;
    assert_eq!(proof.matches("runs as process").count(), 3, "{proof}");
    assert_eq!(run.target.restarted(), Some(NodeId(3)), "the last one");
    run.end(&restart, &all).await;

    let pid = pid(&proof);
    let slow = Fault::Slow {
        select: select(&[N1]),
        percent: 80,
    };
    run.begin(&slow, &[N1]).await;
    let mut seen = [false; 2];
    let both = async {
        while seen != [true; 2] {
            seen[usize::from(state(pid) == 'T')] = true;
            tokio::time::sleep(Duration::from_millis(3)).await;
        }
    };
    tokio::time::timeout(BOUND, both).await.expect("it stops, and goes on");
    run.end(&slow, &[N1]).await;
    assert_ne!(state(pid), 'T', "it goes on");
    run.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn upgraded_node_keeps_the_other_binary() {
    let folder = tempfile::tempdir().expect("a folder");
    let other = folder.path().join("tribunal-of-tomorrow");
    std::fs::copy(tribunal(), &other).expect("copied");
    let mut run = start(Some(other.clone())).await;
    assert!(run.target.abilities().contains(&FaultKind::Upgrade));
    let upgrade = Fault::Upgrade { select: select(&[N1]) };
    let proof = run.begin(&upgrade, &[N1]).await;
    let program = |pid: u32| std::fs::read_link(format!("/proc/{pid}/exe")).expect("it runs");
    assert_eq!(
        program(pid(&proof)),
        std::fs::canonicalize(&other).expect("it is there")
    );
    run.end(&upgrade, &[N1]).await;
    run.target.heal().await.expect("healed");
    assert!(
        Path::new(&format!("/proc/{}", pid(&proof))).exists(),
        "it was restarted again"
    );
    run.close().await;

    let run = start(None).await;
    assert!(!run.target.abilities().contains(&FaultKind::Upgrade), "to what?");
    run.close().await;
}

/// Synced data of the store survives a kill of all nodes, even if each has a disk of its own that may fail.
#[tokio::test(flavor = "multi_thread")]
async fn synced_writes_survive_kill_on_volatile_disk() {
    if let Err(reason) = try_own_disks(&tribunal()) {
        crate::support::skip(reason);
        return;
    }
    let System::Builtin(store) = builtin(tribunal()) else {
        unreachable!("it is the bundled store")
    };
    let volatile = System::Builtin(Builtin {
        disk: DiskMode::Volatile,
        ..store
    });
    let mut run = start_with(volatile, |config| config.own_disks = true).await;
    let all = [N1, NodeId(2), NodeId(3)];
    let kill = Fault::Kill { select: Select::All };
    run.begin(&kill, &all).await;
    run.end(&kill, &all).await;

    let restart = Fault::Restart { select: Select::All };
    let proof = run.begin(&restart, &all).await;
    let took = proof.split(" ended after ").skip(1).map(|rest| rest.split(' ').next());
    let took: Vec<u64> = took
        .map(|took| took.and_then(|took| took.parse().ok()).expect("a time"))
        .collect();
    assert!(
        took.iter().all(|took| *took < 5_000),
        "they end when they are asked to: {proof}"
    );
    run.end(&restart, &all).await;
    run.close().await;
}

/// However a node reacts to a damaged log, all nodes serve again after the fault is undone.
#[tokio::test(flavor = "multi_thread")]
async fn cluster_recovers_after_bit_rot_is_undone() {
    let mut run = start(None).await;
    let rot = Fault::Disk {
        select: select(&[N1]),
        effect: DiskEffect::BitRot { sectors: 2 },
    };
    let proof = run.begin(&rot, &[N1]).await;
    assert!(proof.contains("bits flipped in"), "{proof}");
    run.end(&rot, &[N1]).await;
    run.close().await;
}
