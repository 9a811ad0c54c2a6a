//! Measures what operations cost, and compares systems.
//!
//! The clients form a closed loop: each sends its next request when it has the answer to the last. The clusters are
//! measured in turns, within the same minutes on the same machine, since nothing else makes their ratio meaningful.

#![expect(clippy::disallowed_methods, reason = "a measurement of real processes, in real time")]

use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use clap::ValueEnum;
use tokio::task::JoinSet;
use tribunal_proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, compare, request_op};
use tribunal_workload::{Call, Client as _};
use tribunal_world::NoRecorder;
use tribunal_world_process::{Cluster, ClusterConfig, System};

use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::support::STAMP;
use tribunal_harness::support::threads::block_on_until;

/// Number of keys that are written and read.
const KEYS: u64 = 10_000;

/// Size of a value, in bytes.
const VALUE_BYTES: usize = 100;

/// Time limit of a response, far more than it takes.
const RESPONSE_TIMEOUT: Duration = Duration::from_secs(30);

/// Time before each measurement in which connections are made and the processor reaches its speed.
const WARM_UP: Duration = Duration::from_millis(300);

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
#[non_exhaustive]
pub enum Operation {
    /// Write
    Put,
    /// Compare a key and put another
    Txn,
    /// Linearizable read
    Get,
    /// Read from the local state of a node
    SerializableGet,
}

impl fmt::Display for Operation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.pad(match self {
            Self::Put => "put",
            Self::Txn => "txn",
            Self::Get => "get",
            Self::SerializableGet => "serializable get",
        })
    }
}

impl Operation {
    fn build_request(self, number: u64) -> Call {
        let key = |number: u64| format!("key-{}", number % KEYS).into_bytes();
        let put = PutRequest {
            key: key(number).into(),
            value: vec![b'x'; VALUE_BYTES].into(),
            ..PutRequest::default()
        };
        let range = |serializable| {
            Call::Range(RangeRequest {
                key: key(number).into(),
                serializable,
                ..RangeRequest::default()
            })
        };
        match self {
            Self::Put => Call::Put(put),
            Self::Get => range(false),
            Self::SerializableGet => range(true),
            Self::Txn => Call::Txn(TxnRequest {
                compare: vec![Compare {
                    result: compare::CompareResult::Greater.into(),
                    target: compare::CompareTarget::Version.into(),
                    key: key(number + 1).into(),
                    target_union: Some(compare::TargetUnion::Version(-1)),
                    ..Compare::default()
                }],
                success: vec![RequestOp {
                    request: Some(request_op::Request::RequestPut(put)),
                }],
                failure: Vec::new(),
            }),
        }
    }
}

/// The settings of a benchmark.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Benchmark {
    /// The systems to measure.
    pub systems: Vec<System>,
    /// Number of nodes in each cluster.
    pub nodes: u16,
    /// The operations to measure.
    pub operations: Vec<Operation>,
    /// The numbers of concurrent requests to measure with.
    pub outstanding: Vec<u32>,
    /// Length of one measurement.
    pub time: Duration,
    /// Number of measurements of each kind and system.
    pub rounds: u32,
    /// Directory for logs and data.
    pub runs_dir: PathBuf,
}

/// The result of one measurement.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Cost {
    /// Operations per second.
    pub per_second: f64,
    /// Median latency, in microseconds.
    pub median_us: f64,
    /// 99th percentile of the latency, in microseconds.
    pub p99_us: f64,
    /// CPU time of all servers per operation, in microseconds.
    pub cpu_us: f64,
}

/// The measurements of one operation with one number of concurrent requests.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Comparison {
    /// The operation.
    pub operation: Operation,
    /// Number of concurrent requests.
    pub outstanding: u32,
    /// The name and version of each system, and its cost in each round.
    pub systems: Vec<(String, Vec<Cost>)>,
}

impl Benchmark {
    /// Creates a benchmark of these systems, with the defaults of `tribunal bench`.
    pub fn new(systems: Vec<System>) -> Self {
        Self {
            systems,
            nodes: 3,
            operations: Operation::value_variants().to_vec(),
            outstanding: vec![1, 64, 256],
            time: Duration::from_secs(2),
            rounds: 5,
            runs_dir: "runs".into(),
        }
    }

    /// Starts a cluster of each system, and passes each comparison to `on_result` when it is complete.
    ///
    /// # Errors
    /// Returns an error if a cluster does not start, a request fails, or `interrupted` is set.
    pub fn run(&self, interrupted: &AtomicBool, on_result: &mut dyn FnMut(Comparison)) -> anyhow::Result<()> {
        block_on_until(interrupted, self.measure(on_result))?.context("interrupted")
    }

    async fn measure(&self, on_result: &mut dyn FnMut(Comparison)) -> anyhow::Result<()> {
        let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
        let mut clusters = Vec::new();
        let mut empty = Vec::new();
        for (number, system) in (0..).zip(&self.systems) {
            let dir = RunDir::create(&self.runs_dir, "bench", &stamp, number)?;
            let title = format!("{} {}", system.name(), system.version());
            let config = ClusterConfig {
                bypass_links: true,
                no_evidence: true,
                ..ClusterConfig::new(system.clone(), self.nodes, dir.path())
            };
            let cluster = Cluster::start(config, Arc::new(NoRecorder)).await;
            clusters.push(cluster.with_context(|| format!("{title} failed to start"))?);
            empty.push((title, Vec::new()));
        }
        for cluster in &clusters {
            // Reads must find every key.
            measure_under_load(cluster, Operation::Put, 64, LoadLimit::Count(KEYS)).await?;
        }
        for &operation in &self.operations {
            for &outstanding in &self.outstanding {
                let mut systems = empty.clone();
                for round in 0..self.rounds as usize {
                    for turn in 0..clusters.len() {
                        // The order changes, since the machine's speed does.
                        let index = (round + turn) % clusters.len();
                        let cost =
                            measure_under_load(&clusters[index], operation, outstanding, LoadLimit::Time(self.time))
                                .await?;
                        systems[index].1.push(cost);
                    }
                }
                on_result(Comparison {
                    operation,
                    outstanding,
                    systems,
                });
            }
        }
        for cluster in clusters {
            cluster.shutdown().await?;
        }
        Ok(())
    }
}

/// The end of a load.
#[derive(Clone, Copy)]
enum LoadLimit {
    Count(u64),
    Time(Duration),
}

/// Sends requests without a pause, from `outstanding` clients that are spread over the nodes.
async fn measure_under_load(
    cluster: &Cluster,
    operation: Operation,
    outstanding: u32,
    until: LoadLimit,
) -> anyhow::Result<Cost> {
    let nodes = cluster.nodes();
    let numbers = Arc::new(AtomicU64::new(0));
    let operations = Arc::<AtomicU64>::default();
    let mut clients = JoinSet::new();
    let connected = Arc::new(tokio::sync::Barrier::new(outstanding as usize + 1));
    for (_, node) in (0..outstanding).zip(nodes.iter().cycle()) {
        let mut client = cluster.etcd_client(*node, Arc::clone(&operations));
        let numbers = Arc::clone(&numbers);
        let connected = Arc::clone(&connected);
        clients.spawn(async move {
            let is_connected = client.connect(RESPONSE_TIMEOUT).await;
            connected.wait().await;
            is_connected.map_err(|error| anyhow::anyhow!("{error:?}"))?;
            let began = Instant::now();
            let mut latencies = Vec::new();
            loop {
                let number = numbers.fetch_add(1, Ordering::Relaxed);
                let is_over = match until {
                    LoadLimit::Count(count) => number >= count,
                    LoadLimit::Time(time) => began.elapsed() >= time + WARM_UP,
                };
                if is_over {
                    return Ok::<_, anyhow::Error>(latencies);
                }
                let asked = Instant::now();
                let answer = client.call(operation.build_request(number), RESPONSE_TIMEOUT).await;
                answer.map_err(|error| anyhow::anyhow!("a {operation} failed: {error:?}"))?;
                if began.elapsed() >= WARM_UP {
                    latencies.push(asked.elapsed());
                }
            }
        });
    }
    connected.wait().await;
    tokio::time::sleep(WARM_UP).await;
    let began = Instant::now();
    let before = cluster.processor_time()?;
    let mut latencies = Vec::new();
    while let Some(ended) = clients.join_next().await {
        latencies.extend(ended??);
    }
    let took = began.elapsed();
    let spent = cluster.processor_time()?.saturating_sub(before);
    latencies.sort_unstable();
    let at = |share: usize| {
        latencies
            .get(latencies.len() * share / 100)
            .map_or(f64::NAN, |time| time.as_secs_f64() * 1e6)
    };
    let count = latencies.len() as f64;
    Ok(Cost {
        per_second: count / took.as_secs_f64(),
        median_us: at(50),
        p99_us: at(99),
        cpu_us: spent.as_secs_f64() * 1e6 / count,
    })
}
