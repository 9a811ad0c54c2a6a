//! The effect and the end of each fault, as a client sees them.
//!
//! A fault is made so strong that a put through n1 cannot succeed; afterwards one must. Faults that a put does not
//! show are observed in other ways. Those of programs are in `life.rs`, and changes of members in `members.rs`.

use std::time::{Duration, Instant};

use crate::start_fault;
use tribunal_history::{
    ClockEffect, Direction, DiskEffect, Fault, FolderEffect, FolderPart, LinkEffect, NodeId, Select,
};
use tribunal_nemesis::{Effect, Target as _};
use tribunal_proto::etcdserverpb::{PutRequest, RangeRequest};
use tribunal_workload::{Call, Client as _, Failure, Response};
use tribunal_world_process::{ProcessWorld, ToolEnv, try_own_disks};

use super::life::{Running, builtin, start_with};
use super::{BOUND, tribunal};

const N1: NodeId = NodeId(1);
const N2: NodeId = NodeId(2);

/// Time that a request gets while it must not succeed. Every delay here is far longer.
const PATIENCE: Duration = Duration::from_millis(700);

/// A placeholder: the tests pass the nodes of each fault themselves.
const ANY: Select = Select::All;

fn put(key: &'static str) -> Call {
    Call::Put(PutRequest {
        key: key.into(),
        ..PutRequest::default()
    })
}

fn get(key: &'static str, revision: i64) -> Call {
    Call::Range(RangeRequest {
        key: key.into(),
        revision,
        ..RangeRequest::default()
    })
}

async fn start() -> Running {
    let run = start_with(builtin(tribunal()), |_| ()).await;
    run.succeeds(N1, put("k")).await;
    run
}

impl Running {
    async fn call(&self, node: NodeId, call: Call, within: Duration) -> Result<Response, Failure> {
        let mut client = ProcessWorld::new(ToolEnv::new(0), &self.cluster).honest_client(0, node);
        client.connect(within).await?;
        client.call(call, within).await
    }

    /// Repeats a request until it succeeds.
    async fn succeeds(&self, node: NodeId, call: Call) -> Response {
        let deadline = Instant::now() + BOUND;
        loop {
            match self.call(node, call.clone(), Duration::from_secs(3)).await {
                Ok(response) => return response,
                Err(failure) => assert!(Instant::now() < deadline, "{node} does not serve: {failure:?}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
    }

    async fn has(&self, node: NodeId, key: &'static str) -> bool {
        matches!(self.succeeds(node, get(key, 0)).await, Response::Range(range) if range.count == 1)
    }

    /// Repeats a request of the operator until its result is seen: a busy machine may let one time out.
    async fn applies(&self, fault: Fault, node: NodeId, is_seen: impl AsyncFn() -> bool) {
        let mut target = self.target.clone();
        let deadline = Instant::now() + BOUND;
        assert!(!is_seen().await, "before {fault}");
        while !is_seen().await {
            assert!(Instant::now() < deadline, "{fault} has no effect");
            start_fault(&target, &fault, &[node]).await.expect("it begins");
            tokio::time::sleep(PATIENCE).await;
            target.stop(&fault, &[node]).await.expect("it ends");
        }
    }

    /// Asserts that puts through n1 fail until the fault is proved, and that one succeeds after its end.
    async fn blocks_puts(&mut self, fault: Fault, nodes: &[NodeId]) {
        let mut target = self.target.clone();
        // A client writes meanwhile, so that copies of files get old.
        let write = async {
            loop {
                self.succeeds(N1, put("k")).await;
            }
        };
        let start = async {
            let deadline = Instant::now() + BOUND;
            start_fault(&target, &fault, nodes).await.expect("it begins");
            // On a busy machine, no put may have come between the copy and the kill.
            while format!("{:?}", target.effect(&fault, nodes).await).contains("has changed") {
                assert!(Instant::now() < deadline, "{fault}: no file changes");
                target.stop(&fault, nodes).await.expect("it ends");
                self.succeeds(N1, put("k")).await;
                start_fault(&target, &fault, nodes).await.expect("it begins");
            }
        };
        tokio::select! {
            biased;
            () = start => {}
            () = write => {}
        }
        let deadline = Instant::now() + BOUND;
        loop {
            // A full disk still accepts a write that fits into the log's last page.
            let large = Call::Put(PutRequest {
                key: "k".into(),
                value: vec![1; 8 << 10].into(),
                ..PutRequest::default()
            });
            let response = self.call(N1, large, PATIENCE).await;
            assert!(response.is_err(), "{fault}: {response:?}");
            match target.effect(&fault, nodes).await {
                Effect::Proved(_) => break,
                effect => assert!(Instant::now() < deadline, "{fault}: {effect:?}"),
            }
            tokio::time::sleep(Duration::from_millis(20)).await;
        }
        self.end(&fault, nodes).await;
        self.succeeds(N1, put("k")).await;
    }
}

#[tokio::test(flavor = "multi_thread")]
async fn kill_pause_and_partition_block_puts_until_healed() {
    let mut run = start().await;
    for fault in [
        Fault::Kill { select: ANY },
        Fault::Pause { select: ANY },
        Fault::Split { select: ANY },
    ] {
        run.blocks_puts(fault, &[N1]).await;
    }
    for direction in [Direction::Both, Direction::Inbound, Direction::Outbound] {
        run.blocks_puts(Fault::Isolate { select: ANY, direction }, &[N1]).await;
        run.blocks_puts(Fault::CutClients { select: ANY, direction }, &[N1])
            .await;
    }
    run.close().await;
}

/// With halves of all five nodes, the three members would stay connected.
#[tokio::test(flavor = "multi_thread")]
async fn bridge_partitions_members_despite_spare_nodes() {
    let mut run = start_with(builtin(tribunal()), |config| config.spares = 2).await;
    let fault = Fault::Bridge { select: ANY };
    start_fault(&run.target, &fault, &[N1]).await.expect("it begins");
    // Without n1, the others have to talk to each other, whichever node leads.
    let pause = Fault::Pause { select: ANY };
    run.begin(&pause, &[N1]).await;
    run.proof(&fault, &[N1]).await;
    run.target.stop(&pause, &[N1]).await.expect("it ends");
    run.end(&fault, &[N1]).await;
    run.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn link_faults_block_puts_until_healed() {
    let mut run = start().await;
    for effect in [
        LinkEffect::Delay {
            min_ms: 5_000,
            max_ms: 5_000,
        },
        LinkEffect::Loss { percent: 100 },
        LinkEffect::Slow { bytes_per_second: 20 },
        LinkEffect::Hold,
        LinkEffect::Refuse,
    ] {
        let direction = Direction::Both;
        run.blocks_puts(
            Fault::Link {
                select: ANY,
                direction,
                effect,
            },
            &[N1],
        )
        .await;
    }
    run.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn disk_faults_block_puts_until_healed() {
    if let Err(reason) = try_own_disks(&tribunal()) {
        crate::support::skip(reason);
        return;
    }
    let mut run = start_with(builtin(tribunal()), |config| {
        (config.own_disks, config.nodes) = (true, 1)
    })
    .await;
    for effect in [
        DiskEffect::SlowSync {
            min_ms: 4_000,
            max_ms: 4_000,
        },
        DiskEffect::SyncError { percent: 100 },
        DiskEffect::WriteError { percent: 100 },
        DiskEffect::Full,
        DiskEffect::LatentSector { sectors: 1_000 },
    ] {
        run.succeeds(N1, put("k")).await;
        run.blocks_puts(Fault::Disk { select: ANY, effect }, &[N1]).await;
    }
    run.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn node_with_truncated_or_old_log_accepts_no_put_until_restored() {
    let mut run = start().await;
    let part = FolderPart::Log;
    for effect in [FolderEffect::Cut { part, percent: 0 }, FolderEffect::Restored { part }] {
        run.blocks_puts(Fault::Folder { select: ANY, effect }, &[N1]).await;
    }
    run.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn blocking_responses_applies_put_and_blocking_requests_delays_it() {
    let mut run = start().await;
    for (key, direction) in [("a", Direction::Outbound), ("b", Direction::Inbound)] {
        let mut client = ProcessWorld::new(ToolEnv::new(0), &run.cluster).honest_client(0, N1);
        client.connect(BOUND).await.expect("connected");
        client.call(get(key, 0), BOUND).await.expect("answered");
        let fault = Fault::CutClients { select: ANY, direction };
        start_fault(&run.target, &fault, &[N1]).await.expect("it begins");
        let pending = tokio::spawn(async move { client.call(put(key), BOUND).await });
        run.proof(&fault, &[N1]).await;
        let deadline = Instant::now() + BOUND;
        while run.has(N2, key).await != (direction == Direction::Outbound) {
            assert!(Instant::now() < deadline, "{fault}");
        }
        assert!(!pending.is_finished(), "{fault}");
        run.end(&fault, &[N1]).await;
        pending.await.expect("no panic").expect("answered after the cut");
        assert!(run.has(N2, key).await);
    }
    run.close().await;
}

/// The times that a skewed process reads are tested in `worlds/process/agent/src/vdso.rs`.
#[cfg(target_arch = "x86_64")]
#[tokio::test(flavor = "multi_thread")]
async fn clock_fault_restarts_node_only_if_monotonic_time_would_regress() {
    let mut run = start().await;
    for (effect, is_restarted) in [
        (ClockEffect::WallJump { by_ms: 60_000 }, false),
        (ClockEffect::Drift { ppm: -300_000 }, true),
        (ClockEffect::Drift { ppm: 300_000 }, true),
        (ClockEffect::Jump { by_ms: 60_000 }, true),
    ] {
        let fault = Fault::Clock { select: ANY, effect };
        let proof = run.begin(&fault, &[N1]).await;
        let is_slow = matches!(effect, ClockEffect::Drift { ppm: ..0 });
        assert_eq!(
            proof.starts_with("the clocks of n2 and n3 run faster"),
            is_slow,
            "{proof}"
        );
        run.succeeds(N1, put("k")).await;
        run.end(&fault, &[N1]).await;
        let pid = proof.rsplit(' ').next().expect("a pid");
        assert_eq!(
            std::fs::metadata(format!("/proc/{pid}")).is_err(),
            is_restarted,
            "{fault}"
        );
    }
    run.close().await;
}

/// Otherwise a node whose clocks are ahead would seem to sync entries after they were acknowledged.
#[cfg(target_arch = "x86_64")]
#[tokio::test(flavor = "multi_thread")]
async fn evidence_timestamps_ignore_node_clock_skew() {
    use tribunal_env::Clock as _;
    use tribunal_history::evidence;
    use tribunal_store::real::RealClock;

    let mut run = start_with(builtin(tribunal()), |config| config.nodes = 1).await;
    let now_ns = || RealClock::new().monotonic().as_nanos();
    let fault = Fault::Clock {
        select: ANY,
        effect: ClockEffect::Jump { by_ms: 3_600_000 },
    };
    run.begin(&fault, &[N1]).await;
    let before_ns = now_ns();
    run.succeeds(N1, put("k")).await;
    let file = std::fs::File::open(run.folder.path().join("evidence/n1-0.bin")).expect("evidence");
    let events = evidence::decode(file).expect("readable");
    let last_ns = u128::from(events.last().expect("an event").time_ns);
    let margin_ns = 1_000_000;
    let after_ns = now_ns();
    assert!(
        before_ns - margin_ns <= last_ns && last_ns <= after_ns + margin_ns,
        "{before_ns} {last_ns} {after_ns}"
    );
    run.end(&fault, &[N1]).await;
    run.close().await;
}

#[tokio::test(flavor = "multi_thread")]
async fn leader_transfer_compaction_and_snapshot_take_effect() {
    let mut run = start().await;
    run.succeeds(N1, put("k")).await;
    let is_compacted = async || format!("{:?}", run.call(N1, get("k", 2), BOUND).await).contains("has been compacted");
    run.applies(Fault::Compact { select: ANY, keep: 0 }, N1, is_compacted)
        .await;

    let folder = run.folder.path().join("nodes/n1/data/snap");
    let has_snapshot = async || std::fs::read_dir(&folder).is_ok_and(|files| files.count() > 0);
    run.applies(Fault::Snapshot { select: ANY }, N1, has_snapshot).await;

    let deadline = Instant::now() + BOUND;
    let follower = loop {
        match run.target.leader().await {
            Some(leader) => break if leader == N1 { N2 } else { N1 },
            None => assert!(Instant::now() < deadline, "nobody leads"),
        }
    };
    let leads = async || run.target.status(follower).await.is_ok_and(|status| status.leads());
    run.applies(Fault::TransferLeader { select: ANY }, follower, leads)
        .await;
    run.close().await;
}
