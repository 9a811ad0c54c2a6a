//! Starts a cluster of processes, runs the phases on it, and collects what it observed.

use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::anyhow;
use tribunal_history::Phase;
use tribunal_history::{FaultKind, NodeId, jsonl};
use tribunal_nemesis::Target as _;
use tribunal_nemesis::triggers::Triggers;
use tribunal_workload::FaultyClient;
use tribunal_workload::definition::Demand;
use tribunal_world::{TaskLost, World};
use tribunal_world_process::{
    Cluster, ClusterConfig, ClusterTarget, Harness, ProcessWorld, System, ToolEnv, WorldError,
};

use crate::backend::process::bisect_divergence as narrow;
use crate::backend::process::start_notices::with_notices;
use crate::checks::agreement::MinimalRepro;
use crate::checks::evidence;
use crate::checks::evidence::Snapshots;
use crate::checks::load::{NodeThreads, SAMPLE_INTERVAL};
use crate::checks::observations::Observations;
use crate::config::nemesis::trigger_set::KILL;
use crate::config::spec::{OptionalFeature, RunSpec};
use crate::config::{BoxClient, ClientContext, Node};
use crate::execution::bursts::LoadControl;
use crate::execution::fault_target::RegistryTarget;
use crate::execution::phases::PhaseRunner;
use crate::execution::triggers::RunningTriggers;
use crate::execution::{ActiveRun, Stage};
use crate::support::nanos;
use crate::support::threads::run_blocking;
use crate::support::waiting::{unless_stopped, with_timeout};

/// Starts the cluster, runs the phases and shuts it down. A failure to start or stop is recorded as a harness error.
pub(super) async fn run(system: &System, run: ActiveRun<'_>) -> Observations {
    let spec = run.spec;
    let dir = run.dir.path();
    let mut seen = Observations::default();

    // `tribunal quorum` tests the bundled store like any other.
    let has_evidence = system.writes_evidence() && spec.config.quorum_experiment.is_none();

    run.progress.stage(Stage::Start);
    let config = ClusterConfig {
        heartbeat: spec.cluster.heartbeat,
        election: spec.cluster.election_timeout,
        spares: spec.spare_node_count(),
        seed: spec.seed,
        snapshots: spec.config.snapshots(),
        own_disks: spec.cluster.has_volatile_disks || spec.watches_disks(),
        no_evidence: !has_evidence,
        captures_traffic: true,
        upgrade_to: spec.cluster.upgrade_to.clone(),
        // The verdict decides later whether the data is kept.
        keep_data: true,
        network: spec.cluster.network,
        lacks_private_network: spec
            .unavailable
            .iter()
            .any(|one| one.request == OptionalFeature::PrivateNetwork),
        built_in: run.built_in.map(|active| Arc::clone(&active.client)),
        etcd_flags: spec.config.etcd_flag.clone(),
        workload: Some(spec.clients.workload.name().to_owned()),
        disturbs_member_changes: spec.checks.extensions.search.tolerates_member_changes,
        ..ClusterConfig::new(system.clone(), spec.cluster.nodes, dir)
    };

    let start = Cluster::start(config, Arc::new(run.recorder.clone()));
    let start = with_notices(start, |line| run.progress.notice(line));
    let cluster = match unless_stopped(run.stop, monitor_cluster(run, None, start)).await {
        Some(Ok(cluster)) => cluster,
        // The harness already has this error.
        Some(Err(WorldError::PortTaken { .. })) if Harness::current().has_failed() => {
            return seen;
        }
        Some(Err(error)) => {
            let overload = run
                .load
                .describe_overload()
                .filter(|_| matches!(error, WorldError::NotReady { .. }));
            let overload = overload.map_or_else(String::new, |overload| format!(", possibly because {overload}"));
            let error = format!("the system could not be started{overload}: {error}");
            seen.harness_errors.push(error);
            return seen;
        }
        // The run was interrupted. Dropping the future has stopped the nodes that had started.
        None => return seen,
    };
    seen.started = true;
    run.announce_setup();

    let refined = run.refined_spec();
    let phases = run_phases(&cluster, ActiveRun { spec: &refined, ..run }, &mut seen);
    monitor_cluster(run, Some(&cluster), phases).await;
    seen.exits = cluster.crashes();
    seen.blind_checks = cluster.target().blind_checks();
    seen.power_losses = cluster.power_losses();
    seen.traffic = cluster.take_capture(&|| run.recorder.elapsed());
    seen.nodes_without_files = cluster.nodes_without_files();
    if spec.cluster.has_volatile_disks {
        seen.files_outside_data = cluster.files_outside_data();
    }
    seen.troubles = cluster.troubles().all();
    seen.unexpected_exits = cluster.unexpected_exits().iter().map(|exit| exit.describe()).collect();
    seen.add_harness_errors(Vec::from_iter(cluster.exit_caused_by_disk()));

    if spec.config.is_part_of_search {
        drop(cluster);
    } else if let Err(error) = cluster.shutdown().await {
        let error = format!("the cluster did not shut down cleanly: {error}");
        seen.harness_errors.push(error);
    }

    // The nodes have stopped, so their evidence files no longer change.
    if has_evidence {
        let (property, finding) = evidence::check_acknowledged_writes(dir);
        seen.acknowledged = Some(crate::output::property(&property));
        seen.unproved_write = finding;
    }
    seen.snapshots = compacts_raft_logs(system, spec).then(|| Snapshots::count(dir));
    seen
}

/// Awaits `future`. Meanwhile, samples the load of the machine, and at a crash restarts the node or ends the run.
async fn monitor_cluster<T>(run: ActiveRun<'_>, cluster: Option<&Cluster>, future: impl Future<Output = T>) -> T {
    let sample = || {
        let threads = cluster.map_or_else(NodeThreads::new, Cluster::thread_times);
        run.load.sample(nanos(run.recorder.elapsed()), threads);
    };

    let mut exclusions = run.spec.nemesis.exclusions.iter();
    let may_restart = run.spec.may_restart_nodes() && !exclusions.any(|exclusion| exclusion.applies_to(&KILL));

    let mut has_announced_crash = false;
    let mut last_had_majority = Duration::ZERO;
    let mut future = std::pin::pin!(future);
    loop {
        sample();
        if let Some(output) = with_timeout(SAMPLE_INTERVAL, future.as_mut()).await {
            sample();
            return output;
        }

        if cluster.and_then(Cluster::exit_caused_by_disk).is_some() {
            run.stop.store(true, Ordering::SeqCst);
        }
        if let Some(cluster) = cluster.filter(|_| !has_announced_crash && !run.stop.load(Ordering::SeqCst))
            && let Some(exit) = cluster.unexpected_exits().first()
        {
            has_announced_crash = true;
            run.stop.fetch_or(run.spec.checks.stops_at_crash, Ordering::SeqCst);
            run.progress.notice(&format!("VIOLATED: {exit}"));
        }

        // Otherwise, the rest of the run could find no bug that needs this node.
        let goes_on = has_announced_crash && may_restart && !run.is_cut_short() && run.recorder.is_in(Phase::Safety);
        if let Some(Err(error)) = cluster.filter(|_| goes_on).map(Cluster::restart_crashed) {
            Harness::current().report(format_args!("cannot restart a crashed node: {error}"));
        }

        // Further faults would only add outages to the report. The grace lets a restart that is under way finish.
        let now = run.recorder.elapsed();
        if !has_announced_crash || !cluster.is_some_and(|cluster| has_crashed_majority(run, cluster)) {
            last_had_majority = now;
        } else if now.saturating_sub(last_had_majority) > run.spec.config.op_timeout() * 2
            && !run.ends_workload.swap(true, Ordering::SeqCst)
        {
            run.progress.notice("ending the faults, since no majority is left");
        }
    }
}

/// The next kill restarts a crashed node, so a store with one or two nodes has much to show after a crash.
fn has_crashed_majority(run: ActiveRun<'_>, cluster: &Cluster) -> bool {
    let voters = cluster.voters();
    let crashed = voters.iter().filter(|node| run.recorder.has_exited(**node)).count();
    voters.len() > 2 && crashed * 2 >= voters.len() && !run.spec.checks.outlasts_crashes
}

async fn run_phases(cluster: &Cluster, run: ActiveRun<'_>, seen: &mut Observations) {
    let mut world = TestWorld {
        spec: run.spec,
        cluster,
        world: ProcessWorld::new(run.env.clone(), cluster),
        triggers: None,
        load: Arc::new(LoadControl::new(run.spec, run.recorder)),
    };

    let target = world.target();
    let triggers = RunningTriggers::start(run, cluster, |fault, node| target.may_hit(fault, node));
    world.triggers = triggers.as_ref().map(RunningTriggers::nemesis_handle);

    match prepare_workload(run.spec).await {
        Ok(()) => {
            let mut phases = PhaseRunner::new(run, &world);
            phases.load = Some(Arc::clone(&world.load));
            phases.cluster = Some(cluster);

            // The tour and the inspector never complete, so the phases alone decide when the run ends.
            let tour = async {
                if let Some(triggers) = &triggers {
                    triggers.run_tour(run, cluster, &world.load).await;
                }
                std::future::pending().await
            };
            let mut inspections = Vec::new();
            tokio::select! {
                () = phases.run(run.schedule, seen) => {}
                () = phases.inspector.run(run, cluster, &mut inspections) => {}
                never = tour => never,
            }
            seen.inspections = inspections;
        }
        Err(error) => {
            seen.harness_errors.push(error.to_string());
            run.stop.store(true, Ordering::SeqCst);
        }
    }

    if let Some(Err(error)) = triggers.map(|triggers| triggers.finish(run.dir.path())) {
        seen.harness_errors.push(error.to_string());
    }
}

/// Returns true if the nodes make snapshots and purge their logs in this run, and record that they do.
pub(crate) fn compacts_raft_logs(system: &System, spec: &RunSpec) -> bool {
    let has_snapshots = spec.config.snapshot_count.is_some() || spec.nemesis.kinds.contains(&FaultKind::Snapshot);
    matches!(system, System::Builtin(_)) && has_snapshots
}

/// Lets the workload prepare the run, on a thread on which it may block.
async fn prepare_workload(spec: &RunSpec) -> anyhow::Result<()> {
    let workload = Arc::clone(&spec.clients.workload);

    // Adaptive timing holds a kill, a pause and an isolation, and waits for a recovery.
    let failover = spec.nemesis.adaptive_timing.and_then(|bounds| bounds.failover);
    let time = spec.time_limit + failover.unwrap_or_default() * 4;
    let demand = Demand::new(spec.seed, spec.clients.count, spec.clients.rate, time);

    let prepared = run_blocking(move || workload.prepare(&demand)).await?;
    prepared.map_err(|error| anyhow!(error))
}

/// Sends the requests of the run again, to find the one that made the replicas diverge.
pub(super) async fn find_diverging_request(
    system: &System,
    run: ActiveRun<'_>,
    seen: &Observations,
) -> Option<MinimalRepro> {
    let dir = run.dir.path();
    let agreement = seen.agreement.as_ref()?;
    let isolates_divergence =
        run.spec.clients.workload.profile().isolates_divergence && !run.spec.config.skips_narrowing;

    // The checks read the history next, and report it if that fails.
    if agreement.difference.is_none() || !isolates_divergence || run.recorder.flush().is_err() {
        return None;
    }

    run.progress.stage(Stage::Narrow);
    let events = jsonl::read(&dir.join("history.jsonl")).ok()?;
    let progress = |request, of| run.progress.narrowed(run.recorder.elapsed(), request, of);
    let _scratch = ScratchDir(dir.join(narrow::FOLDER));
    narrow::narrow(system, dir, &events, agreement, &progress).await
}

/// A directory that is removed when this is dropped, also after an interruption.
struct ScratchDir(std::path::PathBuf);

impl Drop for ScratchDir {
    fn drop(&mut self) {
        // If it cannot be removed, it stays in the run directory and is listed with the other files.
        let _ = std::fs::remove_dir_all(&self.0);
    }
}

/// The process world with the clients and the faults of a run.
struct TestWorld<'a> {
    spec: &'a RunSpec,
    cluster: &'a Cluster,
    world: ProcessWorld<'a>,
    triggers: Option<Arc<dyn Triggers>>,
    load: Arc<LoadControl>,
}

impl World for TestWorld<'_> {
    type Env = ToolEnv;
    type Client = FaultyClient<BoxClient>;
    type Target = RegistryTarget<ClusterTarget>;

    fn nodes(&self) -> Vec<NodeId> {
        self.world.nodes()
    }

    fn homes(&self) -> Vec<NodeId> {
        self.world.homes()
    }

    fn env(&self) -> &ToolEnv {
        self.world.env()
    }

    fn target(&self) -> Self::Target {
        let nodes = self
            .cluster
            .hosts()
            .into_iter()
            .map(|id| Node::from_cluster(self.cluster, id));
        RegistryTarget::new(self.world.target(), self.spec, nodes, self.triggers.clone(), &self.load)
    }

    fn client(&self, number: u32, node: NodeId) -> (ToolEnv, Self::Client) {
        self.client_for(self.spec.clients.workload.name(), number, node)
    }

    fn client_for(&self, workload: &str, number: u32, node: NodeId) -> (ToolEnv, Self::Client) {
        let world = &self.world;
        let node = Node::from_cluster(self.cluster, node);
        let client = self.spec.clients.factory.client(&ClientContext {
            world,
            number,
            node,
            workload,
        });
        (self.env().clone(), FaultyClient::new(client, self.spec.config.lie))
    }

    fn spawn<T>(&self, number: u32, task: T) -> impl Future<Output = Result<T::Output, TaskLost>>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        self.world.spawn(number, task)
    }
}
