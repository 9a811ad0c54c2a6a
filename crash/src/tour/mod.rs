//! Records a [tour](tribunal_harness::execution::tour), and compares the replicas after each of its steps.

mod load;

use std::cell::Cell;
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use super::execution_record::StepRecord;
use futures_util::future::join_all;
use itertools::Itertools as _;
use rand::seq::SliceRandom as _;
use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_harness::support::waiting::watch;
use tribunal_history::text::listed;
use tribunal_history::{Fault, FaultKind, NodeId};
use tribunal_nemesis::{Effect, PlacedFault, Target as _, fault_name};
use tribunal_world_process::ClusterTarget;
use tribunal_world_process::disk::monotonic_ns;

use self::load::{ClientLoad, WritePace};
use super::client::CrashClient;
use super::execute::{AbortReason, ClusterExecutor, ClusterSession, WATCH_INTERVAL};
use super::recover::compare_replicas;
use tribunal_harness::checks::coverage::may_be_a_log;
use tribunal_harness::checks::replica_dumps::NodeDumps;
use tribunal_harness::config::capabilities::ReplicaComparison;
use tribunal_harness::execution::tour::{
    FAILOVER_MAX, NoEffectReason, StepResult, Tour, TourHost, TourStep, perform_fault,
};
use tribunal_harness::support::threads::lock;
use tribunal_harness::verdict::BuiltInProperty;

/// The wait for a write while nodes are away, once the store has turned out to need all of them.
const STALL_MIN: Duration = Duration::from_secs(2);

/// Most steps restart nodes, so a tour may take this multiple of the time that the store needed to serve.
const STARTS_PER_TOUR: u32 = 10;

/// Runs a tour on nodes that were started at `started_ns`. `first_client` has performed the workload's setup.
pub(super) async fn run<'a>(
    session: &'a ClusterSession<'a>,
    first_client: CrashClient<'a>,
    seed: u64,
    time: Duration,
    started_ns: u64,
) -> Result<(), AbortReason> {
    let mut rng = ChaCha8Rng::seed_from_u64(seed);
    let load = ClientLoad::default();
    let roles = session.executor.roles();
    let initial_dumps = begin_declared_checks(session, roles.replicas.len()).await;

    let homes = (0..session.executor.spec.clients.count)
        .zip(roles.replicas.iter().copied().cycle())
        .collect_vec();
    let mut first_client = Some(first_client);
    let clients = join_all(homes.iter().map(|&(number, node)| {
        let client = first_client
            .take()
            .unwrap_or_else(|| CrashClient::for_workload(session, number, node));
        load.run_client(session, client, node, rng.random())
    }));

    let host = RecordingTourHost {
        session,
        load: &load,
        nodes_with_clients: homes.iter().map(|(_, node)| *node).collect(),
        time: Cell::new(time),
        initial_dumps,
    };
    let mut tour = Tour {
        host: &host,
        spec: &session.executor.spec,
        target: host.target(),
        replicas: roles.replicas,
        rng,
    };
    tokio::select! {
        ended = host.run_steps(&mut tour, started_ns) => ended,
        _ = clients => Ok(()),
        () = session.nodes.cluster.sample_statuses(), if session.executor.spec.system.has_status() => Ok(()),
    }
}

/// Makes a pass depend on the `status` and the `holds` of the system file. Returns the dumps from before the tour.
async fn begin_declared_checks(session: &ClusterSession<'_>, replicas: usize) -> Option<NodeDumps> {
    let executor = session.executor;
    let system = &executor.spec.system;
    let require = |check| _ = lock(&executor.shared.results).declared_checks.entry(check).or_default();
    if replicas < 2 {
        return None;
    }

    if system.has_status() {
        require(BuiltInProperty::Statuses);
        executor.statuses.begin(&executor.env);
    }
    if system.replica_comparison != ReplicaComparison::Never {
        return None;
    }
    let dumps = NodeDumps::at_rest(executor.cluster.cluster(), Duration::ZERO, async || ()).await;
    dumps.inspect(|_| require(BuiltInProperty::Replicas))
}

struct RecordingTourHost<'a> {
    session: &'a ClusterSession<'a>,
    load: &'a ClientLoad,
    nodes_with_clients: BTreeSet<NodeId>,
    /// The time after which no further step begins.
    time: Cell<Duration>,
    initial_dumps: Option<NodeDumps>,
}

impl RecordingTourHost<'_> {
    fn target(&self) -> ClusterTarget {
        self.session.nodes.cluster.cluster().target()
    }

    async fn run_steps(&self, tour: &mut Tour<'_, Self>, started_ns: u64) -> Result<(), AbortReason> {
        let mut began = Instant::now();
        let shared = self.session.executor.shared;
        let mut steps = tour.steps();
        steps.shuffle(&mut tour.rng);
        for step in &steps {
            lock(&shared.results).tour.entry(step.name()).or_default();
        }

        if !self.run_step(tour, TourStep::Steady).await? {
            return Ok(());
        }
        self.extend_for_slow_start(started_ns);
        if let Some(evidence) = self
            .describe_files_outside_data_dir()
            .filter(|_| shared.plan.is_cluster)
        {
            self.session.execution.borrow_mut().outside_state = Some(evidence);
            return Ok(());
        }

        // A member change ends the crash states before it, so it comes first or not at all.
        if let Some(change) = self.take_member_change(&mut steps) {
            if !self.run_step(tour, change).await? {
                return Ok(());
            }
            began = Instant::now();
        }

        while let Some(step) = self.take_least_run_step(&mut steps) {
            if !self.run_step(tour, step).await? {
                return Ok(());
            }
            if began.elapsed() > self.time.get() {
                break;
            }
        }
        Ok(())
    }

    /// A node may accept connections long before the cluster has a leader, so only a response shows what a start costs.
    fn extend_for_slow_start(&self, started_ns: u64) {
        let steps = lock(&self.session.steps);
        if let Some(first) = steps.iter().find(|step| step.is_ok()) {
            let needed = Duration::from_nanos(first.completed_ns - started_ns) * STARTS_PER_TOUR;
            self.time
                .update(|time| time.max(needed.min(self.session.executor.spec.time_limit / 4)));
        }
    }

    /// Begins a member change if the tour has one, and every other step has been begun at least as often.
    fn take_member_change(&self, steps: &mut Vec<TourStep>) -> Option<TourStep> {
        let change = steps.remove(steps.iter().position(|step| *step == TourStep::MemberChange)?);
        let mut visits = lock(&self.session.executor.shared.series.visits);
        let begun = visits.get(&change.name());
        if steps.iter().any(|step| visits.get(&step.name()) < begun) {
            return None;
        }
        *visits.entry(change.name()).or_default() += 1;
        Some(change)
    }

    /// Removes the step that has been begun least often, so that short tours complement each other.
    fn take_least_run_step(&self, steps: &mut Vec<TourStep>) -> Option<TourStep> {
        let coverage = &lock(&self.session.executor.shared.results).tour;
        let mut visits = lock(&self.session.executor.shared.series.visits);
        let rarest = steps.iter().position_min_by_key(|step| {
            let ended = coverage.get(&step.name()).map(|one| one.ended);
            (ended, visits.get(&step.name()).copied())
        })?;
        let step = steps.remove(rarest);
        *visits.entry(step.name()).or_default() += 1;
        Some(step)
    }

    /// Performs a step, and returns true if the tour can go on.
    async fn run_step(&self, tour: &mut Tour<'_, Self>, step: TourStep) -> Result<bool, AbortReason> {
        let cast = tour.assign_roles().await;
        self.session.execution.borrow_mut().tour.visits.push(StepRecord {
            step: step.clone(),
            node: tour.step_target_node(&step, &cast),
            began_ns: monotonic_ns(),
            effect: None,
        });

        let effect = tour.perform_step(&step, &cast).await?;
        if self.session.execution.borrow().open_change.is_some() {
            return Ok(false);
        }
        let serves = self.wait_until_all_serve().await?;
        if self.session.executor.shared.is_over() {
            return Ok(false);
        }
        if serves && tour.replicas.len() > 1 && !self.check_replicas(&tour.replicas).await? {
            return Ok(false);
        }

        if let Some(visit) = self.session.execution.borrow_mut().tour.visits.last_mut() {
            // The liveness check that follows the tour decides whether this is a violation.
            let stuck = || {
                Err(NoEffectReason(
                    "not all nodes served afterward, so the tour ended".to_owned(),
                ))
            };
            visit.effect = Some(if serves { effect } else { stuck() });
        }
        Ok(serves)
    }

    /// Waits for the followers, and compares the nodes at rest. Returns false if their statuses show a violation.
    async fn check_replicas(&self, replicas: &[NodeId]) -> Result<bool, AbortReason> {
        let ClusterExecutor {
            spec, statuses, shared, ..
        } = self.session.executor;
        let watch = watch(WATCH_INTERVAL, || shared.is_stopped());
        if spec.system.has_status()
            && let Some(leader) = self.target().leader().await
        {
            let writes = || self.load.acknowledged_writes.get();
            statuses.await_followers(spec, &watch, leader, replicas, writes).await;
        }

        if !statuses.has_violation(spec) && self.stop_clients().await {
            let write = async || {
                self.load
                    .extra_write
                    .set(spec.unused_key(self.load.acknowledged_writes.get()))
            };
            compare_replicas(self.session, self.initial_dumps.as_ref(), write).await?;
            statuses.sample_quiet_cluster(spec, &watch, replicas).await;
        }
        Ok(!statuses.has_violation(spec))
    }

    /// Files outside the data directories would keep their newest contents in every crash state.
    fn describe_files_outside_data_dir(&self) -> Option<String> {
        let cluster = self.session.nodes.cluster.cluster();
        if let Some(path) = cluster.files_outside_data().iter().find(|path| !may_be_a_log(path)) {
            return Some(format!("a node writes to {}", path.display()));
        }
        let empty = cluster.nodes_without_files();
        (empty.len() == cluster.hosts().len()).then(|| "no node created a file in {data}".to_owned())
    }

    fn log_action(&self, action: String) {
        self.session
            .execution
            .borrow_mut()
            .tour
            .actions
            .push((monotonic_ns(), action));
    }

    /// Waits for a condition, and returns false if the time or the test is over first.
    async fn wait_until(&self, limit: Duration, condition: impl Fn() -> bool) -> bool {
        let watch = watch(WATCH_INTERVAL, || self.session.executor.shared.is_over());
        watch.until(limit, condition).await.is_met()
    }

    /// Lets the clients write until `count` writes are acknowledged, or for half of the tour's time. Returns false if the
    /// store stops acknowledging them for `stall`.
    async fn write_unless_stalled(&self, count: u64, stall: Duration) -> Result<bool, AbortReason> {
        let writes = &self.load.acknowledged_writes;
        let goal = writes.get() + count;
        self.load.pace.set(WritePace::FastUntil(goal));

        // Responses that were on their way do not show that the store still works.
        let certain = writes.get() + u64::from(self.load.in_flight.get()) + 1;
        let began = Instant::now();
        while writes.get() < certain || writes.get() < goal && began.elapsed() < self.time.get() / 2 {
            let before = writes.get();
            if self.session.nodes.is_recording_full() || !self.wait_until(stall, || writes.get() > before).await {
                return Ok(false);
            }
        }

        self.load.pace.set(WritePace::Slow);
        if !self.session.executor.shared.plan.fails_power {
            self.session.nodes.flush_all().await?;
        }
        Ok(true)
    }

    /// Stops the clients, and returns true once they have their responses.
    async fn stop_clients(&self) -> bool {
        self.load.pace.set(WritePace::Rest);
        self.wait_until(self.session.patience, || self.load.in_flight.get() == 0)
            .await
    }

    async fn wait_until_all_serve(&self) -> Result<bool, AbortReason> {
        let nodes = &self.session.nodes;
        let patience = self.session.patience;
        self.load.pace.set(WritePace::Slow);
        self.load.avoided.set(None);
        self.load.awaited.replace(self.nodes_with_clients.clone());
        Ok(self
            .wait_until(patience, || self.load.awaited.borrow().is_empty())
            .await
            && nodes.wait_until_ready(&nodes.all(), patience).await.is_ok()
            && self.write(10).await?)
    }
}

impl TourHost for RecordingTourHost<'_> {
    type Abort = AbortReason;

    async fn kill(&self, nodes: &[NodeId]) -> Result<(), AbortReason> {
        self.session.nodes.kill(nodes).await?;
        if !nodes.is_empty() {
            self.log_action(format!("kills {}", listed(nodes)));
        }
        Ok(())
    }

    async fn restart(&self, nodes: &[NodeId]) -> Result<(), AbortReason> {
        if !nodes.is_empty() {
            self.log_action(format!("restarts {}", listed(nodes)));
        }
        let restarts = nodes.iter().map(|node| (monotonic_ns(), *node));
        self.session.execution.borrow_mut().tour.restarts.extend(restarts);
        Ok(self.session.nodes.start(nodes)?)
    }

    async fn start_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), NoEffectReason> {
        self.log_action(match fault.kind() {
            FaultKind::Isolate => format!("isolates {}", listed(nodes)),
            FaultKind::MemberReplace => format!("replaces {} by a new member", listed(nodes)),
            _ => format!("runs {} on {}", fault_name(fault), listed(nodes)),
        });
        let placed = PlacedFault::new(fault.clone(), nodes.to_vec());
        let started = self.session.nemesis.lock().await.start(placed).await;
        started.map(drop).map_err(|failed| NoEffectReason(failed.error.0))
    }

    async fn effect(&self, fault: &Fault, nodes: &[NodeId]) -> Effect {
        let mut nemesis = self.session.nemesis.lock().await;
        let handle = nemesis.find(fault, nodes).expect("the tour has started it");
        nemesis.look_for_proof(&handle).await
    }

    async fn stop_fault(&self, fault: &Fault, nodes: &[NodeId]) -> Result<(), AbortReason> {
        if fault.kind() == FaultKind::Isolate {
            self.log_action(format!("reconnects {}", listed(nodes)));
        }
        let mut nemesis = self.session.nemesis.lock().await;
        let handle = nemesis.find(fault, nodes).expect("the tour has started it");
        nemesis.undo(&handle).await.map_err(anyhow::Error::new)?;
        Ok(())
    }

    /// Few stores promise to survive a crash of all nodes during the change, so the crash states begin at its end. The new
    /// member then still has all that it has not synced.
    async fn replace_member(&self, fault: &Fault, node: NodeId, within: Duration) -> StepResult<Self> {
        let session = self.session;
        session.execution.borrow_mut().open_change = Some("the store failed during it".to_owned());
        session.nodes.begin_replacement(node);

        let nodes = [node];
        let effect = tokio::select! {
            effect = perform_fault(self, fault, &nodes, within) => effect?,
            _ = self.wait_until(Duration::MAX, || false) => Err(NoEffectReason("the test was over".to_owned())),
        };
        if effect.is_ok() {
            session.nodes.end_replacement(node)?;
        }
        let mut execution = session.execution.borrow_mut();
        execution.open_change = effect.clone().err().map(|NoEffectReason(reason)| reason);
        execution.setup_end_ns = monotonic_ns();
        Ok(effect)
    }

    async fn write(&self, count: u64) -> Result<bool, AbortReason> {
        self.write_unless_stalled(count, self.session.patience).await
    }

    async fn write_without_some(&self, count: u64) -> Result<bool, AbortReason> {
        let results = &self.session.executor.shared.results;
        let stall = match lock(results).writes_without_some.never_succeeds() {
            true => STALL_MIN,
            false => self.session.patience.min(FAILOVER_MAX),
        };
        let has_written = self.write_unless_stalled(count, stall).await?;
        lock(results).writes_without_some.add(has_written);
        Ok(has_written)
    }

    fn start_writing(&self, count: u64) {
        self.load
            .pace
            .set(WritePace::FastUntil(self.load.acknowledged_writes.get() + count));
    }

    async fn rest(&self) {
        self.stop_clients().await;
    }

    fn avoid(&self, node: NodeId) {
        self.load.avoided.set(Some(node));
    }
}
