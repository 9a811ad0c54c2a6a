//! Measures what the bundled store costs: evidence for each put, and a snapshot for concurrent puts.
//!
//! `cargo run --release -p tribunal-world-process --example store_costs -- target/release/tribunal evidence [ROUNDS]`
//! `cargo run --release -p tribunal-world-process --example store_costs -- target/release/tribunal snapshot [MEGABYTES]`
//!
//! `.ci/evidence/store-costs` runs both.
#![expect(
    clippy::disallowed_methods,
    reason = "a measurement of real processes, on the clock of their machine"
)]

use std::error::Error;
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use tempfile::TempDir;
use tribunal_history::{Incarnation, NodeId};
use tribunal_proto::etcdserverpb::{DefragmentRequest, PutRequest};
use tribunal_workload::{Call, Client as _, Service};
use tribunal_world_process::system::NodeStart;
use tribunal_world_process::{Addresses, Child, Launch, Snapshots, Spawner, System, TonicClient};

const CLIENTS: u64 = 32;

/// Number of requests before a measurement, so that a leader is elected and connections exist.
const BEFORE: u64 = 2_000;

/// Number of puts for which the cost of evidence is measured.
const PUTS: u64 = 20_000;

/// Duration of the puts before the snapshot.
const QUIET: Duration = Duration::from_secs(10);

const ANSWER_WITHIN: Duration = Duration::from_secs(60);

type Failed = Box<dyn Error + Send + Sync>;

fn main() -> Result<(), Failed> {
    let mut arguments = std::env::args().skip(1);
    let binary = PathBuf::from(arguments.next().ok_or("which binary? target/release/tribunal")?);
    let what = arguments.next().ok_or("what? evidence or snapshot")?;
    let much = arguments.next().map(|text| text.parse::<u64>()).transpose()?;
    let runtime = tokio::runtime::Runtime::new()?;
    match what.as_str() {
        "evidence" => evidence(&runtime, &binary, much.unwrap_or(10)),
        "snapshot" => runtime.block_on(snapshot(&binary, much.unwrap_or(300))),
        other => Err(format!("{other:?} is neither evidence nor snapshot").into()),
    }
}

/// A cluster whose nodes connect to each other directly.
struct Nodes {
    children: Vec<Child>,
    urls: Vec<String>,
    // The children die with the thread that started them, before their folder is removed.
    _spawner: Spawner,
    _dir: TempDir,
}

impl Nodes {
    fn start(binary: &Path, count: u16, records: bool) -> Result<Self, Failed> {
        let dir = tempfile::tempdir()?;
        let addresses = Addresses::claim(count)?;
        let spawner = Spawner::new(binary.to_owned())?;
        let system = System::parse("builtin", "real", &[])?;
        let nodes = || (1..=count).map(NodeId);
        let advertised: Vec<_> = nodes().map(|node| (node, addresses.peer(node))).collect();
        let mut children = Vec::new();
        for (node, peer) in &advertised {
            let data = dir.path().join(node.to_string());
            std::fs::create_dir(&data)?;
            let mut arguments = system.arguments(&NodeStart {
                node: *node,
                incarnation: Incarnation(0),
                data: &data,
                evidence: &dir.path().join(format!("{node}.bin")),
                client: addresses.client(*node),
                peer: *peer,
                advertised: &advertised,
                token: "store-costs",
                heartbeat: Duration::from_millis(100),
                election: Duration::from_secs(1),
                joins: false,
                snapshots: Snapshots::default(),
            });
            if !records && let Some(place) = arguments.iter().position(|word| word == "--evidence") {
                arguments.drain(place..place + 2);
            }
            children.push(spawner.start(Launch {
                program: binary.to_owned(),
                arguments,
                log: dir.path().join(format!("{node}.log")),
            })?);
        }
        Ok(Self {
            children,
            urls: nodes()
                .map(|node| format!("http://{}", addresses.client(node)))
                .collect(),
            _spawner: spawner,
            _dir: dir,
        })
    }

    /// Returns the processor time that the nodes have used so far, in seconds.
    fn taken(&self) -> Result<f64, Failed> {
        let mut ticks = 0.0;
        for child in &self.children {
            let text = std::fs::read_to_string(format!("/proc/{}/stat", child.process().pid))?;
            // The name in parentheses may contain spaces; user and system time are the 12th and 13th field after it.
            let behind = text.rsplit(')').next().unwrap_or_default();
            for field in behind.split_whitespace().skip(11).take(2) {
                ticks += field.parse::<f64>()?;
            }
        }
        // Always 100 ticks per second, whatever the kernel uses internally.
        Ok(ticks / 100.0)
    }

    /// Returns a memory field of `/proc` for the first node, in megabytes.
    fn megabytes(&self, name: &str) -> Result<u64, Failed> {
        let text = std::fs::read_to_string(format!("/proc/{}/status", self.children[0].process().pid))?;
        let line = text.lines().find_map(|line| line.strip_prefix(name));
        let kilobytes = line
            .and_then(|line| line.split_whitespace().nth(1))
            .ok_or("no such line")?;
        Ok(kilobytes.parse::<u64>()? / 1024)
    }
}

/// Measures the processor time of each put, alternately with and without evidence.
fn evidence(runtime: &tokio::runtime::Runtime, binary: &Path, rounds: u64) -> Result<(), Failed> {
    let mut costs = [Vec::new(), Vec::new()];
    for round in 0..rounds {
        // The order alternates, since the speed of the machine changes.
        for turn in 0..2 {
            let records = (round + turn) % 2 == 0;
            let cost = runtime.block_on(async {
                let nodes = Nodes::start(binary, 3, records)?;
                put_all(&nodes.urls, BEFORE).await?;
                let before = nodes.taken()?;
                put_all(&nodes.urls, PUTS).await?;
                Ok::<_, Failed>((nodes.taken()? - before) * 1e6 / PUTS as f64)
            })?;
            costs[usize::from(records)].push(cost);
        }
    }
    let [without, with] = costs.map(|mut costs| {
        costs.sort_by(f64::total_cmp);
        costs[costs.len() / 2]
    });
    println!(
        "a put takes {without:.1} µs of processor time on three nodes without evidence and {with:.1} with it: {:+.1} % \
         (medians of {rounds})",
        100.0 * (with / without - 1.0)
    );
    Ok(())
}

fn small(number: u64) -> Call {
    Call::Put(PutRequest {
        key: format!("key-{number}").into(),
        value: vec![b'x'; 100].into(),
        ..PutRequest::default()
    })
}

/// Puts `count` values through all nodes.
async fn put_all(urls: &[String], count: u64) -> Result<(), Failed> {
    let left = Arc::new(AtomicU64::new(count));
    let operations: Arc<AtomicU64> = Arc::default();
    let mut clients = tokio::task::JoinSet::new();
    for (number, url) in (0..CLIENTS).zip(urls.iter().cycle()) {
        let mut client = TonicClient::new(NodeId(1), url, Arc::clone(&operations))?;
        let left = Arc::clone(&left);
        clients.spawn(async move {
            connect(&mut client).await?;
            while left
                .fetch_update(Ordering::SeqCst, Ordering::SeqCst, |left| left.checked_sub(1))
                .is_ok()
            {
                // A put that fails is not retried: at the start there may be no leader.
                let _ = client.call(small(number), ANSWER_WITHIN).await;
            }
            Ok::<_, Failed>(())
        });
    }
    while let Some(ended) = clients.join_next().await {
        ended??;
    }
    Ok(())
}

async fn connect(client: &mut TonicClient) -> Result<(), Failed> {
    let deadline = Instant::now() + ANSWER_WITHIN;
    while client.connect(Duration::from_secs(1)).await.is_err() {
        if Instant::now() > deadline {
            return Err("a node does not start".into());
        }
        tokio::time::sleep(Duration::from_millis(20)).await;
    }
    Ok(())
}

/// Measures the duration of small sequential puts before and during a snapshot, and the peak memory.
async fn snapshot(binary: &Path, megabytes: u64) -> Result<(), Failed> {
    let nodes = Nodes::start(binary, 1, false)?;
    let operations: Arc<AtomicU64> = Arc::default();
    let mut client = TonicClient::new(NodeId(1), &nodes.urls[0], Arc::clone(&operations))?;
    connect(&mut client).await?;
    put_all(&nodes.urls, BEFORE).await?;
    for number in 0..megabytes {
        let value: Vec<u8> = (0..1_000_000_u64).map(|at| (at * 31 + number) as u8).collect();
        let put = Call::Put(PutRequest {
            key: format!("large-{number}").into(),
            value: value.into(),
            ..PutRequest::default()
        });
        client
            .call(put, ANSWER_WITHIN)
            .await
            .map_err(|error| format!("{error:?}"))?;
    }
    let held = nodes.megabytes("VmRSS")?;
    let began = Instant::now();
    let quiet = put_while(&mut client, || began.elapsed() < QUIET).await?;
    let mut other = TonicClient::new(NodeId(1), &nodes.urls[0], operations)?;
    connect(&mut other).await?;
    let began = Instant::now();
    let taking = tokio::spawn(async move {
        let snapshot = Service::Defragment(DefragmentRequest {});
        other.serve(snapshot, ANSWER_WITHIN).await
    });
    let during = put_while(&mut client, || !taking.is_finished()).await?;
    let took = began.elapsed();
    taking.await?.map_err(|error| format!("{error:?}"))?;
    println!(
        "{megabytes} MB: a put takes {} ms at the most in {} s without a snapshot, {} ms during one of {:.1} s; memory {held} MB \
         before, {} at the most",
        quiet.as_millis(),
        QUIET.as_secs(),
        during.as_millis(),
        took.as_secs_f64(),
        nodes.megabytes("VmHWM")?
    );
    Ok(())
}

/// Puts as long as `goes_on` returns true, and returns the longest duration.
async fn put_while(client: &mut TonicClient, goes_on: impl Fn() -> bool) -> Result<Duration, Failed> {
    let mut longest = Duration::ZERO;
    while goes_on() {
        let began = Instant::now();
        let put = client.call(small(0), ANSWER_WITHIN).await;
        put.map_err(|error| format!("{error:?}"))?;
        longest = longest.max(began.elapsed());
    }
    Ok(longest)
}
