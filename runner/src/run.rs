//! One run on processes: start, the phases, judge, report.
//!
//! A run always ends in the same way, also after a failed start or Ctrl-C: faults are undone, every child process is
//! stopped, and the recorded history is judged and reported.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use tribunal_checker::Consistency;
use tribunal_env::{AsyncRuntime as _, Clock, Env as _};
use tribunal_history::{NodeId, Report, Schedule, jsonl};
use tribunal_nemesis::Target as _;
use tribunal_nemesis::triggers::Triggers;
use tribunal_workload::Liar;
use tribunal_workload::definition::Demand;
use tribunal_world::{TaskLost, World};

use super::evidence::{self, Snapshots};
use super::fail_fast::PeriodicCheck;
use super::fault::NamedFaults;
use super::holdings::Holdings;
use super::judge::Observed;
use super::narrow::{self, Small};
use super::nemesis::triggers::{self, RunningTriggers};
use super::outcome::ExitPolicy;
use super::phases::Phases;
use super::recorder::Recorder;
use super::run_dir::RunDir;
use super::threads::blocking;
use super::{Backend, BoxClient, ClientContext, Node, Progress, RunError, Stage, Test, files, maelstrom};
#[doc(hidden)]
pub use crate::compat::run;
use tribunal_world_process::logs::{LogCapture, LogFeed};
use tribunal_world_process::{
    Cluster, ClusterConfig, ClusterTarget, Harness, LOG_FILE, ProcessWorld, System, ToolEnv, ToolRuntime,
    UnexpectedExit,
};

/// Interval at which the history is flushed, the display refreshed, and stalls of Tribunal itself measured.
const TICK: Duration = Duration::from_millis(100);

impl Test {
    /// Runs the test on real processes, on the current Tokio runtime. When `interrupt` completes, the run ends early and
    /// is still reported. Returns the report and its directory.
    ///
    /// # Panics
    /// The future panics if the test is a simulation.
    pub fn run_processes<'a>(
        &'a self,
        policy: &'a ExitPolicy,
        shown: &'a dyn Progress,
        interrupt: BoxFuture<'static, ()>,
    ) -> LocalBoxFuture<'a, Result<(Report, PathBuf), RunError>> {
        // Boxed, so that the run loop is compiled in this crate and not again in each caller's.
        Box::pin(run_test(self, policy, shown, interrupt))
    }
}

async fn run_test(
    test: &Test,
    policy: &ExitPolicy,
    shown: &dyn Progress,
    interrupt: BoxFuture<'static, ()>,
) -> Result<(Report, PathBuf), RunError> {
    let plan = &test.plan;
    let (dir, schedule, digests) = files::begin(test)?;
    triggers::prepare_disks(test, dir.path()).map_err(RunError::write(dir.path()))?;
    let env = ToolEnv::new(plan.seed);
    let recorder = Recorder::create(dir.path(), Box::new(*env.clock()), test.client_count())
        .map_err(RunError::write(dir.path().join("history.jsonl")))?;
    files::write_origin(&dir, recorder.elapsed())?;
    let harness = Harness::logging_to(dir.path()).map_err(RunError::write(dir.path().join(LOG_FILE)))?;
    let history_clock = recorder.clone();
    let logs = harness.enter("the run", || {
        LogCapture::start(dir.path(), move || history_clock.elapsed())
    });
    // Online checkers decide linearizability, which would accuse a system that guarantees less.
    let is_linearizable = plan
        .check
        .consistency
        .is_none_or(|model| model == Consistency::Linearizable);
    if let Some(specification) = test.specification().filter(|_| is_linearizable) {
        recorder.follow(specification);
    }
    let periodic = test.specification().filter(|_| plan.fail_fast);
    let periodic = periodic.map(|name| PeriodicCheck::new(dir.path().join("history.jsonl"), name, &plan.check));
    for check in test
        .checks
        .iter()
        .skip(usize::from(periodic.is_some()))
        .filter(|_| plan.fail_fast)
    {
        let name = check.name();
        shown.notice(&format!(
            "--fail-fast does not apply to the check {name}, which runs only at the end"
        ));
    }
    let stop = Arc::new(AtomicBool::new(false));
    let interrupted = Arc::new(AtomicBool::new(false));
    ToolRuntime::spawn({
        let (stop, interrupted) = (stop.clone(), interrupted.clone());
        async move {
            interrupt.await;
            interrupted.store(true, Ordering::SeqCst);
            stop.store(true, Ordering::SeqCst);
        }
    });

    let clock = *env.clock();
    // What a world measures about itself is reported like the result of a check.
    let mut measured = test.clone();
    let running = async {
        let (files, control) = ((&dir, &schedule), (&recorder, &stop));
        match &test.backend {
            Backend::Process(system) => run_cluster(test, system, env, files, control, &logs.feed(), shown).await,
            Backend::Maelstrom(config) => {
                let (seen, properties) = maelstrom::run_cluster(test, config, env, files, control, shown).await;
                measured
                    .checks
                    .extend(properties.into_iter().map(|property| Arc::new(property) as _));
                seen
            }
            Backend::Simulation(_) => panic!("a simulation does not run on processes"),
        }
    };
    let mut seen = harness
        .scope(supervise(test, clock, (&recorder, &stop), periodic, shown, running))
        .await;
    drop(logs);
    seen.add_harness_errors(harness.errors());
    seen.interrupted = interrupted.load(Ordering::SeqCst);
    seen.is_cut_short = stop.load(Ordering::SeqCst);
    if let Some(system) = test.backend.system().filter(|_| !seen.interrupted) {
        let again = ask_again(test, system, &dir, &recorder, &seen, shown);
        seen.narrowed = unless(&interrupted, again).await.flatten();
        // Clusters that only repeated requests leave logs that nobody needs.
        let _ = std::fs::remove_dir_all(dir.path().join(narrow::FOLDER));
    }

    digests.end()?;
    let report = files::end(&measured, &dir, &schedule, &recorder, &seen, policy, shown)?;
    Ok((report, dir.path().to_owned()))
}

/// Narrows a difference between the members down, if the requests that may have caused it can be sent again.
async fn ask_again(
    test: &Test,
    system: &System,
    dir: &RunDir,
    recorder: &Recorder,
    seen: &Observed,
    shown: &dyn Progress,
) -> Option<Small> {
    let agreement = seen
        .agreement
        .as_ref()
        .filter(|agreement| agreement.difference.is_some())?;
    if !test.workload.profile().isolates_divergence || recorder.flush().is_err() {
        return None;
    }
    shown.stage(Stage::Narrow);
    let events = jsonl::read(&dir.path().join("history.jsonl")).ok()?;
    let progress = |request, of| shown.narrowed(recorder.elapsed(), request, of);
    narrow::narrow_with(system, dir.path(), &events, agreement, &progress).await
}

/// Everything between the start and the end of the cluster.
async fn run_cluster(
    test: &Test,
    system: &System,
    env: ToolEnv,
    (dir, schedule): (&RunDir, &Schedule),
    (recorder, stop): (&Recorder, &Arc<AtomicBool>),
    logs: &LogFeed,
    shown: &dyn Progress,
) -> Observed {
    let (plan, mut seen) = (&test.plan, Observed::default());
    shown.stage(Stage::Start);
    let config = ClusterConfig {
        heartbeat: plan.heartbeat,
        election: plan.election,
        spares: test.spares(),
        seed: plan.seed,
        snapshots: plan.snapshots,
        own_disks: plan.own_disks || test.composition.triggers.needs_disks,
        upgrade_to: plan.upgrade_to.clone(),
        keep_data: true,
        ..ClusterConfig::new(system.clone(), plan.nodes, dir.path())
    };
    test.network_notice().inspect(|notice| shown.notice(notice));
    let start = Cluster::start_on(config, test.network(), Arc::new(recorder.clone()));
    match unless(stop, start).await {
        Some(Ok(cluster)) => {
            seen.started = true;
            let mut world = TestWorld {
                test,
                cluster: &cluster,
                world: ProcessWorld::new(env, &cluster),
                triggers: None,
            };
            let target = world.target();
            let triggers = RunningTriggers::start(test, &cluster, (recorder, logs), |fault, node| {
                target.may_hit(fault, node)
            });
            world.triggers = triggers.as_ref().map(RunningTriggers::handle);
            let phases = Phases {
                test,
                world: &world,
                recorder,
                stop,
                shown,
            };
            match prepare(test).await {
                Ok(()) => phases.run(schedule, &mut seen).await,
                Err(error) => {
                    seen.harness_errors.push(error);
                    stop.store(true, Ordering::SeqCst);
                }
            }
            seen.harness_errors
                .extend(triggers.and_then(|triggers| triggers.finish(dir.path()).err()));
            if !stop.load(Ordering::SeqCst) {
                seen.holdings = Holdings::at_rest(&cluster, plan.liveness_bound).await;
            }
            seen.troubles = cluster.troubles().all();
            seen.unexpected_exits = cluster.unexpected_exits().iter().map(exit_sentence).collect();
            if let Err(error) = cluster.shutdown().await {
                seen.harness_errors
                    .push(format!("the cluster did not shut down cleanly: {error}"));
            }
            if system.writes_evidence() {
                seen.acknowledged = Some(evidence::acknowledged(dir.path()));
            }
            if test.shortens_logs() {
                seen.snapshots = Some(Snapshots::count(dir.path()));
            }
        }
        Some(Err(error)) => seen
            .harness_errors
            .push(format!("the system could not be started: {error}")),
        // Interrupted while it started; what was started is gone with the future.
        None => {}
    }
    seen
}

/// Lets the workload prepare the run, on a thread on which it may block.
async fn prepare(test: &Test) -> Result<(), String> {
    let (workload, plan) = (Arc::clone(&test.workload), &test.plan);
    let demand = Demand::new(plan.seed, plan.clients, plan.rate, plan.time_limit);
    blocking(move || workload.prepare(&demand)).await?
}

/// The process world with the clients and the named faults of a test.
struct TestWorld<'a> {
    test: &'a Test,
    cluster: &'a Cluster,
    world: ProcessWorld<'a>,
    triggers: Option<Arc<dyn Triggers>>,
}

impl World for TestWorld<'_> {
    type Env = ToolEnv;
    type Client = Liar<BoxClient>;
    type Target = NamedFaults<ClusterTarget>;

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
        let nodes = self.cluster.hosts().into_iter().map(|id| Node::of(self.cluster, id));
        NamedFaults::new(self.world.target(), self.test, nodes).with_triggers(self.triggers.clone())
    }

    fn client(&self, number: u32, node: NodeId) -> (ToolEnv, Self::Client) {
        let (world, node) = (&self.world, Node::of(self.cluster, node));
        let client = self.test.client.client(&ClientContext { world, number, node });
        (self.env().clone(), Liar::new(client, self.test.plan.lie))
    }

    fn spawn<T>(&self, number: u32, task: T) -> impl Future<Output = Result<T::Output, TaskLost>>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        self.world.spawn(number, task)
    }
}

/// Describes a node that exited by itself.
fn exit_sentence(exit: &UnexpectedExit) -> String {
    format!(
        "{} exited unexpectedly ({}); the last line of its log: {}",
        exit.node, exit.ending, exit.last_line
    )
}

/// Awaits `future`, or drops it when `stop` is set.
pub(crate) async fn unless<T>(stop: &AtomicBool, future: impl Future<Output = T>) -> Option<T> {
    let mut future = std::pin::pin!(future);
    loop {
        if let Some(output) = within(TICK, future.as_mut()).await {
            return Some(output);
        }
        if stop.load(Ordering::SeqCst) {
            return None;
        }
    }
}

/// Polls `future` for at most `time`. Unlike the runtime's timeout, it takes a future that is not `Send`.
async fn within<T>(time: Duration, future: impl Future<Output = T>) -> Option<T> {
    tokio::select! {
        biased;
        output = future => Some(output),
        () = ToolRuntime::sleep(time) => None,
    }
}

/// Awaits `running` while the history is written and the display refreshed.
async fn supervise(
    test: &Test,
    clock: impl Clock,
    (recorder, stop): (&Recorder, &AtomicBool),
    mut periodic: Option<PeriodicCheck>,
    shown: &dyn Progress,
    running: impl Future<Output = Observed>,
) -> Observed {
    let mut running = std::pin::pin!(running);
    let (harness, mut stall_max) = (Harness::current(), Duration::ZERO);
    loop {
        let before = clock.monotonic();
        let done = within(TICK, running.as_mut()).await;
        let late = clock.monotonic().saturating_sub(before).saturating_sub(TICK);
        stall_max = stall_max.max(late);
        if let Err(error) = recorder.flush() {
            harness.report(format_args!("cannot write the history: {error}; is the disk full?"));
        }
        if harness.has_failed() {
            stop.store(true, Ordering::SeqCst);
        }
        for violation in recorder.violations() {
            shown.violated(&violation);
            if test.plan.fail_fast {
                stop.store(true, Ordering::SeqCst);
            }
        }
        let periodic = periodic.as_mut().filter(|_| !stop.load(Ordering::SeqCst));
        if let Some(violation) = periodic.and_then(|periodic| periodic.poll(recorder.elapsed())) {
            shown.notice(&format!("VIOLATED: {violation}"));
            stop.store(true, Ordering::SeqCst);
        }
        if let Some(mut seen) = done {
            seen.stall_max = stall_max;
            return seen;
        }
        shown.counts(recorder.elapsed(), &recorder.counts());
    }
}
