//! `tribunal cluster`: runs a store until Ctrl-C, with faults for the applications that must tolerate them.

mod control;

use std::collections::BTreeSet;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::{Context as _, bail};
use clap::Args;
use itertools::Itertools as _;
use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId};
use tribunal_nemesis::{NemesisRecorder, parse_kinds};
use tribunal_store::defect::Defect;

use self::control::ClusterCommand;
use crate::cli::exit::{CommandResult, usage_error};
use crate::cli::process::interrupt;
use crate::cli::run::{draw_seed, wait_for_interrupt};
use crate::cli::values::{duration_with_unit, nodes, positive_duration};
use tribunal_harness::output::run_dir::{RunDir, STAMP};
use tribunal_runner::control::{ActiveFaults, ControlSocket};
use tribunal_world::NoRecorder;
use tribunal_world_process::{
    Cluster, ClusterConfig, ClusterTarget, System, SystemFiles, ToolEnv, own_executable, try_own_disks,
};

/// Time for which faults are drawn in advance, which is longer than such a cluster is kept.
const DRAWN_FOR: Duration = Duration::from_secs(48 * 60 * 60);

/// Flags of `tribunal cluster`.
#[derive(Clone, Debug, Args)]
#[command(args_conflicts_with_subcommands = true)]
pub(crate) struct ClusterArgs {
    #[command(subcommand)]
    act: Option<ClusterCommand>,
    /// System to start: `builtin`, `etcd`, `etcd:3.6.17` or `etcd:/path/to/etcd`
    #[arg(long, default_value = "builtin", value_name = "SYSTEM")]
    system: String,
    /// Number of nodes [default: 3, or that of the system file]
    #[arg(short, long, value_parser = nodes, value_name = "N")]
    nodes: Option<u16>,
    /// Client port of n1 on 127.0.0.1; each further node adds 2 [default: each node gets its own address]
    #[arg(long, value_parser = clap::value_parser!(u16).range(1..), value_name = "PORT")]
    base_port: Option<u16>,
    /// Faults to inject continuously; see `tribunal list faults` [default: none]
    #[arg(long, value_name = "FAULTS")]
    nemesis: Option<String>,
    /// Mean time from the start of one fault to the next
    #[arg(long, default_value = "4s", value_parser = positive_duration, value_name = "TIME")]
    nemesis_interval: Duration,
    /// Seed for the faults [default: random]
    #[arg(long)]
    seed: Option<u64>,
    /// Whether killing a node of the bundled store loses its unsynced writes: `volatile` (lost) or `real` (kept)
    #[arg(long, default_value = "real", value_name = "KIND")]
    disk: String,
    /// Plant a bug in the bundled store; see `tribunal list defects`
    #[arg(long, value_delimiter = ',', value_name = "NAME")]
    defect: Vec<String>,
    /// Heartbeat interval of the nodes
    #[arg(long, default_value = "100ms", value_parser = duration_with_unit, value_name = "TIME")]
    heartbeat_interval: Duration,
    /// Election timeout of the nodes
    #[arg(long, default_value = "1s", value_parser = duration_with_unit, value_name = "TIME")]
    election_timeout: Duration,
    /// Directory that holds the runs
    #[arg(long, default_value = "runs", value_name = "DIR")]
    runs_dir: PathBuf,
}

/// Runs `tribunal cluster`.
pub(crate) fn run(args: ClusterArgs) -> CommandResult {
    if let Some(act) = &args.act {
        control::send(act).map_err(usage_error)?;
        return Ok(0);
    }
    let (system, kinds) = selected_faults(&args).map_err(usage_error)?;
    run_until_interrupted(args, system, kinds)?;
    Ok(0)
}

/// Returns the system, and the faults to inject.
fn selected_faults(args: &ClusterArgs) -> anyhow::Result<(System, BTreeSet<FaultKind>)> {
    for name in &args.defect {
        name.parse::<Defect>()?;
    }
    let system = System::parse(&args.system, &args.disk, &args.defect, &SystemFiles::default())?;
    if let Some(nodes) = args.nodes {
        system
            .require_size(nodes)
            .with_context(|| format!("cannot use --nodes {nodes}"))?;
    }
    let mut possible = system.kinds();
    // There is only one version, and nothing waits for a member that joins or leaves. The clients are not ours.
    possible.retain(|kind| *kind != FaultKind::Upgrade && !["membership", "client"].contains(&kind.group()));
    let names = args.nemesis.as_deref().unwrap_or("none");
    let mut kinds = parse_kinds(names, &possible)?;
    if kinds.iter().any(needs_volatile_disk)
        && let Err(reason) = try_own_disks(&own_executable())
    {
        if names != "all" {
            bail!("this machine does not support disk faults: {reason}");
        }
        kinds.retain(|kind| !needs_volatile_disk(kind));
    }
    Ok((system, kinds))
}

/// Returns true if a fault needs nodes with disks of their own.
fn needs_volatile_disk(kind: &FaultKind) -> bool {
    kind.group() == "disk" && *kind != FaultKind::BitRot
}

fn run_until_interrupted(args: ClusterArgs, system: System, kinds: BTreeSet<FaultKind>) -> anyhow::Result<()> {
    let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
    let dir = RunDir::create_unlinked(&args.runs_dir, "cluster", &stamp, u64::from(std::process::id()))?;
    let nodes = args.nodes.unwrap_or(system.default_size());
    let config = ClusterConfig {
        heartbeat: args.heartbeat_interval,
        election: args.election_timeout,
        own_disks: kinds.iter().any(needs_volatile_disk),
        base_port: args.base_port,
        keep_data: true,
        ..ClusterConfig::new(system, nodes, dir.path())
    };
    let seed = args.seed.map_or_else(draw_seed, Ok)?;
    interrupt::block_on(async {
        let cluster = Cluster::start(config, Arc::new(NoRecorder)).await?;
        // Only now, so that a cluster that fails to start does not hide one that is running.
        let socket = ControlSocket::bind(dir.path());
        dir.link_latest()?;
        let endpoints: Vec<String> = cluster.endpoints().iter().map(|(_, at)| at.to_string()).collect();
        answer!("endpoints: {}", endpoints.join(","));
        status!(
            "logs and data: {}\npress Ctrl-C to stop the cluster",
            dir.path().display()
        );
        if !kinds.is_empty() {
            status!("seed {seed}");
        }
        let stop = AtomicBool::new(false);
        let began = Instant::now();
        let active = ActiveFaults::default();
        let printer = FaultPrinter { began, active };
        let faults = async {
            if !kinds.is_empty() {
                let mut plan = tribunal_nemesis::Plan::new(seed, nodes, kinds, DRAWN_FOR);
                plan.interval = Some(args.nemesis_interval);
                plan.election_timeout_max = args.election_timeout * 2;
                inject_faults(cluster.target(), &plan, &printer, &stop).await;
            }
        };
        let commands = async {
            let print = |change: &str| printer.print(&format!("on request: {change}"));
            let served = async { socket?.serve(cluster.target(), &printer.active, print).await };
            if let Err(error) = served.await {
                say!("warning: this cluster cannot receive commands: {error}");
                std::future::pending::<()>().await;
            }
        };
        let ends = async {
            tokio::select! {
                () = wait_for_interrupt() => {}
                () = commands => {}
                () = cluster.wait_for_failure() => {}
            }
            stop.store(true, Ordering::SeqCst);
        };
        tokio::join!(faults, ends);

        let failure = cluster.lost_host();
        cluster.shutdown().await?;
        failure.map_or(Ok(()), |error| Err(anyhow::Error::msg(error)))
    })
}

/// Injects faults until `stop` is set.
async fn inject_faults(
    target: ClusterTarget,
    plan: &tribunal_nemesis::Plan,
    printer: &FaultPrinter,
    stop: &AtomicBool,
) {
    let schedule = tribunal_nemesis::draw(plan, &[]);
    let mut nemesis = tribunal_nemesis::Nemesis::new(ToolEnv::new(plan.seed), target, printer.clone());
    tribunal_nemesis::drive(&mut nemesis, (&schedule, None), None, plan.time_limit, stop).await;
}

/// Prints the actions of the nemesis.
#[derive(Clone)]
struct FaultPrinter {
    began: Instant,
    active: ActiveFaults,
}

impl FaultPrinter {
    fn print(&self, line: &str) {
        status!("{:7.1} s  {line}", self.began.elapsed().as_secs_f64());
    }
}

impl NemesisRecorder for FaultPrinter {
    fn nemesis(&self, _: u32, action: NemesisAction, fault: &Fault, nodes: &[NodeId], detail: &str) {
        let word = match action {
            NemesisAction::Start => "started",
            NemesisAction::Stop => "ended",
            NemesisAction::Error => "failed",
            NemesisAction::Effective | NemesisAction::NoEffect => return,
        };
        self.active.set(fault.kind(), nodes, action == NemesisAction::Start);
        let nodes = nodes.iter().join(" ");
        let colon = if detail.is_empty() { "" } else { ": " };
        self.print(&format!("{} {nodes} {word}{colon}{detail}", fault.kind()));
    }
}
