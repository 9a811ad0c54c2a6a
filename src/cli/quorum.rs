//! `tribunal quorum`: counts how many nodes a write needs, from outside, for any store.
//!
//! Nodes are stopped one after the other. As long as a majority is left, a write must be acknowledged; without one, no
//! new write may be. Earlier requests may still be answered, so every write uses a new client. With `--recall`, it
//! tests that each majority alone has every acknowledged write (`recall.rs`).

mod recall;

use std::cmp::Ordering;
use std::sync::Arc;
use std::time::{Duration, Instant};

use anyhow::{anyhow, bail};
use bytes::Bytes;
use clap::Args;
use tribunal_env::AsyncRuntime as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Fault, NodeId, Outcome, Property, Select};
use tribunal_nemesis::{Effect, Target as _};
use tribunal_proto::etcdserverpb::PutRequest;
use tribunal_reports::plural;
use tribunal_store::defect::Defect;
use tribunal_workload::{Call, Client as _};

use super::bare::{Bare, ReportArgs};
use super::exit::{Exit, Fatal, usage};
use super::interrupt::until_interrupted;
use super::values::{Seeds, positive_duration, sizes};
use tribunal_runner::judge::safety;
use tribunal_runner::plan::shell_word;
use tribunal_runner::program::program;
use tribunal_runner::run_dir::{self, RunDir, STAMP};
use tribunal_world::{NoRecorder, World as _};
use tribunal_world_process::{Cluster, ClusterConfig, ProcessWorld, System, ToolEnv, ToolRuntime};

/// Flags of `tribunal quorum`.
#[derive(Clone, Debug, Args)]
pub struct QuorumArgs {
    /// Sizes of the clusters, such as 3 or 1..5, both ends included
    #[arg(short, long, default_value = "1..7", value_parser = sizes, value_name = "A..B")]
    nodes: Seeds,
    /// System under test, as for `tribunal run`: `builtin`, `etcd`, `etcd:3.6.17` or `etcd:/path/to/etcd`
    #[arg(long, default_value = "builtin", value_name = "SYSTEM")]
    system: String,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    defect: Vec<String>,
    /// Time without a majority during which no write may be acknowledged
    #[arg(long, default_value = "4s", value_parser = positive_duration, value_name = "TIME")]
    silence: Duration,
    /// Test durability instead: after writes under faults, all nodes are killed
    /// at once, and each majority alone must have every acknowledged write
    #[arg(long)]
    recall: bool,
    #[command(flatten)]
    report: ReportArgs,
}

/// Largest cluster that is started, as etcd recommends.
const NODES_MAX: u64 = 7;

/// Time limit for a majority to elect a leader and acknowledge a write, on a busy machine too.
const SERVES_WITHIN: Duration = Duration::from_secs(30);

/// Time limit for a process to stop, on a busy machine too.
const STOPS_WITHIN: Duration = Duration::from_secs(10);

/// Time limit of one write.
const WRITE_WITHIN: Duration = Duration::from_secs(1);

/// Runs `tribunal quorum`.
pub fn run(args: &QuorumArgs) -> Exit {
    for name in &args.defect {
        name.parse::<Defect>().map_err(usage)?;
    }
    let system = System::parse(&args.system, "volatile", &args.defect).map_err(usage)?;
    if args.nodes.first == 0 || args.nodes.last > NODES_MAX {
        return Err(usage(anyhow!("--nodes must be from 1 to {NODES_MAX}")));
    }
    run_dir::writable(&args.report.runs_dir, "quorum")?;
    let started = jiff::Timestamp::now();
    let begun = Instant::now();
    let mut properties = Vec::new();
    let ended = until_interrupted(async {
        for nodes in args.nodes.first..=args.nodes.last {
            let property = count(args, &system, u16::try_from(nodes)?, &started).await?;
            say!("{}: {}", property.title, property.detail);
            properties.push(property);
        }
        Ok(())
    })?;
    let planted: String = args.defect.iter().map(|name| format!(" --defect {name}")).collect();
    let sizes = format!("{}..{}", args.nodes.first, args.nodes.last);
    let counted = match args.nodes {
        Seeds { first, last } if first == last => plural(last, "node"),
        Seeds { first, last } => format!("{first} to {last} nodes"),
    };
    let headline = |outcome| match outcome {
        RunOutcome::Pass if args.recall => {
            format!("with {counted} each majority alone knows what was acknowledged")
        }
        RunOutcome::Interrupted => "interrupted; nothing was found until then".to_owned(),
        _ if args.recall => "not every majority was shown to have all acknowledged writes".to_owned(),
        RunOutcome::Pass => format!("with {counted} a write needs a majority, and no more"),
        _ => "a write needs another number of nodes than a majority".to_owned(),
    };
    Bare {
        report: &args.report,
        name: "quorum",
        workload: "single writes".to_owned(),
        system: system.to_string(),
        nodes: usize::try_from(args.nodes.last)?,
        defect: args.defect.first().cloned(),
        started,
        took: begun.elapsed(),
        command: format!(
            "{} quorum --nodes {sizes} --system {}{planted}{}",
            program(),
            shell_word(&args.system),
            if args.recall { " --recall" } else { "" }
        ),
        properties,
        findings: Vec::new(),
        traces: Vec::new(),
        is_interrupted: ended.is_none(),
        headline: &headline,
    }
    .finish()
    .map_err(Fatal::from)
}

/// Counts how many nodes a write needs in a cluster of this size.
async fn count(args: &QuorumArgs, system: &System, nodes: u16, started: &jiff::Timestamp) -> anyhow::Result<Property> {
    let stamp = started.strftime(STAMP).to_string();
    let dir = RunDir::create(&args.report.runs_dir, "quorum-nodes", &stamp, u64::from(nodes))?;
    let config = ClusterConfig {
        bypass_links: !args.recall,
        ..ClusterConfig::new(system.clone(), nodes, dir.path())
    };
    let cluster = Cluster::start(config, Arc::new(NoRecorder)).await?;
    if args.recall {
        let property = recall::recall(&cluster, dir.path(), system.writes_evidence()).await?;
        cluster.shutdown().await?;
        return Ok(property);
    }
    let world = ProcessWorld::new(ToolEnv::new(0), &cluster);
    let mut target = world.target();
    let majority = nodes / 2 + 1;
    let mut living: Vec<NodeId> = cluster.nodes();
    while let Some(&first) = living.first() {
        let may_write = living.len() >= usize::from(majority);
        let within = if may_write { SERVES_WITHIN } else { args.silence };
        if !is_acknowledged(&world, &living, within).await {
            break;
        }
        // The leader first, so that the remaining nodes have to elect another one.
        let leader = target.leader().await.filter(|leader| living.contains(leader));
        let next = leader.unwrap_or(first);
        let fault = Fault::Pause {
            select: Select::Nodes { nodes: vec![next] },
        };
        target.start(&fault, &[next]).await?;
        let begun = Instant::now();
        while let Effect::NotYet(why) = target.effect(&fault, &[next]).await {
            if begun.elapsed() > STOPS_WITHIN {
                bail!("{next} could not be stopped: {why}");
            }
            ToolRuntime::sleep(Duration::from_millis(10)).await;
        }
        living.retain(|node| *node != next);
    }
    target.heal().await?;
    cluster.shutdown().await?;
    let (too_few, needed) = (living.len(), living.len() + 1);
    let silent = |time| format!("within {} by {too_few}", humantime::format_duration(time));
    let (verdict, detail) = match needed.cmp(&usize::from(majority)) {
        Ordering::Equal if nodes == 1 => (Outcome::Pass, "acknowledged by the only one".to_owned()),
        Ordering::Equal => (
            Outcome::Pass,
            format!("acknowledged by {needed}, and not {}", silent(args.silence)),
        ),
        Ordering::Less => (Outcome::Fail, format!("acknowledged by {needed} alone")),
        Ordering::Greater => (Outcome::Fail, format!("not acknowledged {}", silent(SERVES_WITHIN))),
    };
    let title = format!("With {} a write needs {majority}", plural(nodes.into(), "node"));
    Ok(safety(&format!("quorum-of-{nodes}"), &title, verdict, detail))
}

/// Returns true if any of these nodes acknowledges a new write.
async fn is_acknowledged(world: &ProcessWorld<'_>, living: &[NodeId], within: Duration) -> bool {
    let begun = Instant::now();
    while begun.elapsed() < within {
        for node in living {
            let (_, mut client) = world.client(0, *node);
            let put = Call::Put(PutRequest {
                key: Bytes::from_static(b"quorum"),
                value: Bytes::from_static(b"1"),
                ..PutRequest::default()
            });
            if client.connect(WRITE_WITHIN).await.is_ok() && client.call(put, WRITE_WITHIN).await.is_ok() {
                return true;
            }
        }
        ToolRuntime::sleep(Duration::from_millis(20)).await;
    }
    false
}
