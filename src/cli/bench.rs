//! `tribunal bench`: measures what operations cost, and compares two systems.
//!
//! The clients form a closed loop: each sends its next request when it has the answer to the last. The two clusters are
//! measured in turns, within the same minutes on the same machine, since nothing else makes their ratio meaningful.

#![expect(clippy::disallowed_methods, reason = "a measurement of real processes, in real time")]

use std::collections::BTreeMap;
use std::fmt;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::{Args, ValueEnum};
use tokio::task::JoinSet;
use tribunal_proto::etcdserverpb::{Compare, PutRequest, RangeRequest, RequestOp, TxnRequest, compare, request_op};
use tribunal_workload::{Call, Client as _};

use super::values::{nodes, positive_duration};
use super::{EXIT_HARNESS, complain};
use tribunal_runner::outcome::EXIT_USAGE;
use tribunal_runner::run_dir::RunDir;
use tribunal_world::NoRecorder;
use tribunal_world_process::{Cluster, ClusterConfig, System, TonicClient};

/// Number of keys that are written and read.
const KEYS: u64 = 10_000;

/// Size of a value, in bytes.
const VALUE_BYTES: usize = 100;

/// Time limit of an answer, far more than it takes.
const ANSWER_WITHIN: Duration = Duration::from_secs(30);

/// Time before each measurement in which connections are made and the processor reaches its speed.
const WARM_UP: Duration = Duration::from_millis(300);

/// Flags of `tribunal bench`.
#[derive(Clone, Debug, Args)]
pub struct BenchArgs {
    /// System to measure, as for `tribunal run`
    #[arg(long, default_value = "builtin", value_name = "SYSTEM")]
    system: String,
    /// System to compare it with, such as `etcd:3.7.4`, or the path of another build of this program
    #[arg(long, value_name = "SYSTEM")]
    vs: Option<String>,
    /// Number of nodes in each cluster
    #[arg(short, long, default_value = "3", value_parser = nodes, value_name = "N")]
    nodes: u16,
    /// Operations to measure
    #[arg(
        long,
        value_delimiter = ',',
        default_value = "put,txn,get,serializable-get",
        value_name = "OPERATIONS"
    )]
    operations: Vec<Operation>,
    /// Numbers of concurrent requests to measure with
    #[arg(long, value_delimiter = ',', default_value = "1,64,256", value_parser = clap::value_parser!(u32).range(1..=10_000), value_name = "COUNTS")]
    outstanding: Vec<u32>,
    /// Length of one measurement
    #[arg(long, default_value = "2s", value_parser = positive_duration, value_name = "TIME")]
    time: Duration,
    /// Number of measurements of each kind and system; prints the median, the least and the most
    #[arg(long, default_value_t = 5, value_parser = clap::value_parser!(u32).range(1..=1000), value_name = "COUNT")]
    rounds: u32,
    /// Folder for logs and data
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// A kind of request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, ValueEnum)]
enum Operation {
    Put,
    /// Compare a key and put another
    Txn,
    /// Linearizable read
    Get,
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
    fn call(self, number: u64) -> Call {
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

/// Runs `tribunal bench`.
pub fn run(args: &BenchArgs) -> u8 {
    let systems = System::parse(&args.system, "real", &[]).and_then(|first| {
        let second = args
            .vs
            .as_ref()
            .map(|name| match name.contains('/') && !name.contains(':') {
                true => first.other_version(name),
                false => System::parse(name, "real", &[]),
            });
        Ok([Some(first), second.transpose()?].into_iter().flatten().collect())
    });
    let systems = match systems {
        Ok(systems) => systems,
        Err(error) => {
            complain(&error.into());
            return EXIT_USAGE;
        }
    };
    let measured = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("the runtime does not start")
        .and_then(|runtime| {
            let ended = runtime.block_on(async {
                tokio::select! {
                    measured = measure(args, systems) => measured,
                    () = super::run::interrupted() => bail!("interrupted"),
                }
            });
            runtime.shutdown_timeout(Duration::from_secs(2));
            ended
        });
    match measured {
        Ok(()) => 0,
        Err(error) => {
            complain(&error);
            EXIT_HARNESS
        }
    }
}

/// The result of one measurement.
#[derive(Clone, Copy, Debug)]
struct Cost {
    per_second: f64,
    median_us: f64,
    slow_us: f64,
    /// Processor time of all servers per operation.
    processor_us: f64,
}

async fn measure(args: &BenchArgs, systems: Vec<System>) -> anyhow::Result<()> {
    let stamp = jiff::Timestamp::now().strftime("%Y-%m-%dT%H-%M-%SZ").to_string();
    let mut clusters = Vec::new();
    for (number, system) in (0..).zip(systems) {
        let dir = RunDir::create(&args.runs_dir, "bench", &stamp, number)?;
        let title = format!("{} {}", system.name(), system.version());
        let config = ClusterConfig {
            bypass_links: true,
            no_evidence: true,
            ..ClusterConfig::new(system, args.nodes, dir.path())
        };
        let cluster = Cluster::start(config, Arc::new(NoRecorder)).await;
        clusters.push((
            title.clone(),
            cluster.with_context(|| format!("{title} does not start"))?,
        ));
    }
    for (_, cluster) in &clusters {
        // Reads must find every key.
        load(cluster, Operation::Put, 64, Until::Count(KEYS)).await?;
    }
    answer!(
        "{:<17}  {:>11}  {:<16}  {:>9}  {:>9}  {:>9}  {:>24}",
        "operation",
        "outstanding",
        "system",
        "per s",
        "median µs",
        "99 % µs",
        "servers' CPU µs, each"
    );
    for operation in &args.operations {
        for outstanding in &args.outstanding {
            let mut costs: BTreeMap<usize, Vec<Cost>> = BTreeMap::new();
            for round in 0..args.rounds as usize {
                for turn in 0..clusters.len() {
                    // The order changes, since the machine's speed does.
                    let index = (round + turn) % clusters.len();
                    let cost = load(&clusters[index].1, *operation, *outstanding, Until::Time(args.time)).await?;
                    costs.entry(index).or_default().push(cost);
                }
            }
            tell(*operation, *outstanding, &clusters, &costs);
        }
    }
    for (_, cluster) in clusters {
        cluster.shutdown().await?;
    }
    Ok(())
}

/// Prints a line for each system, and their ratio.
fn tell(operation: Operation, outstanding: u32, clusters: &[(String, Cluster)], costs: &BTreeMap<usize, Vec<Cost>>) {
    let of = |index: usize, field: fn(&Cost) -> f64| {
        let mut values: Vec<f64> = costs[&index].iter().map(field).collect();
        values.sort_by(f64::total_cmp);
        values
    };
    let middle = |values: &[f64]| values[values.len() / 2];
    for (index, (title, _)) in clusters.iter().enumerate() {
        let processor = of(index, |cost| cost.processor_us);
        let range = format!(
            "{:.0} ({:.0} to {:.0})",
            middle(&processor),
            processor[0],
            processor[processor.len() - 1]
        );
        answer!(
            "{operation:<17}  {outstanding:>11}  {title:<16}  {:>9.0}  {:>9.0}  {:>9.0}  {range:>24}",
            middle(&of(index, |cost| cost.per_second)),
            middle(&of(index, |cost| cost.median_us)),
            middle(&of(index, |cost| cost.slow_us)),
        );
    }
    if clusters.len() == 2 {
        let ratio = |field| middle(&of(0, field)) / middle(&of(1, field));
        answer!(
            "{:<17}  {:>11}  {:<16}  {:>8.2}×  {:>8.2}×  {:>8.2}×  {:>23.2}×",
            "",
            "",
            "first / second",
            ratio(|cost| cost.per_second),
            ratio(|cost| cost.median_us),
            ratio(|cost| cost.slow_us),
            ratio(|cost| cost.processor_us)
        );
    }
}

/// The end of a load.
#[derive(Clone, Copy)]
enum Until {
    Count(u64),
    Time(Duration),
}

/// Sends requests without a pause, from `outstanding` clients that are spread over the nodes.
async fn load(cluster: &Cluster, operation: Operation, outstanding: u32, until: Until) -> anyhow::Result<Cost> {
    let endpoints = cluster.endpoints();
    let (numbers, operations) = (Arc::new(AtomicU64::new(0)), Arc::<AtomicU64>::default());
    let mut clients = JoinSet::new();
    let connected = Arc::new(tokio::sync::Barrier::new(outstanding as usize + 1));
    for (_, (node, at)) in (0..outstanding).zip(endpoints.iter().cycle()) {
        let mut client = TonicClient::new(*node, &format!("http://{at}"), Arc::clone(&operations))?;
        let (numbers, connected) = (Arc::clone(&numbers), Arc::clone(&connected));
        clients.spawn(async move {
            let is_connected = client.connect(ANSWER_WITHIN).await;
            connected.wait().await;
            is_connected.map_err(|error| anyhow::anyhow!("{error:?}"))?;
            let began = Instant::now();
            let mut latencies = Vec::new();
            loop {
                let number = numbers.fetch_add(1, Ordering::Relaxed);
                let is_over = match until {
                    Until::Count(count) => number >= count,
                    Until::Time(time) => began.elapsed() >= time + WARM_UP,
                };
                if is_over {
                    return Ok::<_, anyhow::Error>(latencies);
                }
                let asked = Instant::now();
                let answer = client.call(operation.call(number), ANSWER_WITHIN).await;
                answer.map_err(|error| anyhow::anyhow!("a {operation} failed: {error:?}"))?;
                if began.elapsed() >= WARM_UP {
                    latencies.push(asked.elapsed());
                }
            }
        });
    }
    connected.wait().await;
    tokio::time::sleep(WARM_UP).await;
    let (began, before) = (Instant::now(), cluster.processor_time()?);
    let mut latencies = Vec::new();
    while let Some(ended) = clients.join_next().await {
        latencies.extend(ended??);
    }
    let (took, spent) = (began.elapsed(), cluster.processor_time()?.saturating_sub(before));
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
        slow_us: at(99),
        processor_us: spent.as_secs_f64() * 1e6 / count,
    })
}
