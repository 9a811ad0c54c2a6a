//! One run on processes: start, the phases, judge, report.
//!
//! A run always ends in the same way, also after a failed start or Ctrl-C: faults are undone, every child process is
//! stopped, and the recorded history is judged and reported.

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_env::{AsyncRuntime as _, Clock, Env as _};
use tribunal_history::{Report, Schedule, jsonl};
use tribunal_workload::Workload;

use super::evidence::{self, Snapshots};
use super::holdings::Holdings;
use super::judge::Observed;
use super::narrow::{self, Small};
use super::outcome::ExitPolicy;
use super::phases::Phases;
use super::recorder::Recorder;
use super::run_dir::RunDir;
use super::{Plan, Progress, RunError, Stage, files};
use tribunal_world_process::{Cluster, ClusterConfig, ProcessWorld, System, ToolEnv, ToolRuntime, UnexpectedExit};

/// Interval at which the history is flushed, the display refreshed, and stalls of Tribunal itself measured.
const TICK: Duration = Duration::from_millis(100);

/// Runs `plan` on processes of `system`. When `interrupt` completes, the run ends early and is still reported.
pub async fn run(
    plan: &Plan,
    system: &System,
    policy: &ExitPolicy,
    shown: &(impl Progress + ?Sized),
    interrupt: impl Future<Output = ()> + Send + 'static,
) -> Result<(Report, PathBuf), RunError> {
    let (dir, schedule, digests) = files::begin(plan)?;
    let env = ToolEnv::new(plan.seed);
    let recorder = Recorder::create(dir.path(), Box::new(*env.clock()), plan.lanes())
        .map_err(RunError::write(dir.path().join("history.jsonl")))?;
    recorder.follow(plan.workload.specification());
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
    let running = run_cluster(plan, system, env, (&dir, &schedule), (&recorder, &stop), shown);
    let mut seen = supervise(plan, clock, (&recorder, &stop), shown, running).await;
    seen.interrupted = interrupted.load(Ordering::SeqCst);
    seen.is_cut_short = stop.load(Ordering::SeqCst);
    if !seen.interrupted {
        let again = ask_again(plan, system, &dir, &recorder, &seen, shown);
        seen.narrowed = unless(&interrupted, again).await.flatten();
        // Clusters that only repeated requests leave logs that nobody needs.
        let _ = std::fs::remove_dir_all(dir.path().join(narrow::FOLDER));
    }

    digests.end()?;
    let report = files::end(plan, &dir, &schedule, &recorder, &seen, policy, shown)?;
    Ok((report, dir.path().to_owned()))
}

/// Narrows a difference between the members down, if the requests that may have caused it can be sent again.
async fn ask_again(
    plan: &Plan,
    system: &System,
    dir: &RunDir,
    recorder: &Recorder,
    seen: &Observed,
    shown: &(impl Progress + ?Sized),
) -> Option<Small> {
    let agreement = seen
        .agreement
        .as_ref()
        .filter(|agreement| agreement.difference.is_some())?;
    if plan.workload != Workload::Requests || recorder.flush().is_err() {
        return None;
    }
    shown.stage(Stage::Narrow);
    let events = jsonl::read(&dir.path().join("history.jsonl")).ok()?;
    let progress = |request, of| shown.narrowed(recorder.elapsed(), request, of);
    narrow::narrow_with(system, dir.path(), &events, agreement, &progress).await
}

/// Everything between the start and the end of the cluster.
async fn run_cluster(
    plan: &Plan,
    system: &System,
    env: ToolEnv,
    (dir, schedule): (&RunDir, &Schedule),
    (recorder, stop): (&Recorder, &Arc<AtomicBool>),
    shown: &(impl Progress + ?Sized),
) -> Observed {
    let mut seen = Observed::default();
    shown.stage(Stage::Start);
    let config = ClusterConfig {
        heartbeat: plan.heartbeat,
        election: plan.election,
        spares: plan.spares(),
        seed: plan.seed,
        snapshots: plan.snapshots,
        own_disks: plan.own_disks,
        upgrade_to: plan.upgrade_to.clone(),
        keep_data: true,
        ..ClusterConfig::new(system.clone(), plan.nodes, dir.path())
    };
    let start = Cluster::start(config, Arc::new(recorder.clone()));
    match unless(stop, start).await {
        Some(Ok(cluster)) => {
            seen.started = true;
            let phases = Phases {
                plan,
                world: &ProcessWorld::new(env, &cluster).lying(plan.lie),
                recorder,
                stop,
                shown,
            };
            phases.run(schedule, &mut seen).await;
            if !stop.load(Ordering::SeqCst) {
                seen.holdings = Holdings::at_rest(&cluster, plan.liveness_bound).await;
            }
            seen.troubles = cluster.troubles().all();
            seen.unexpected_exits = cluster.unexpected_exits().iter().map(exit_sentence).collect();
            if let Err(error) = cluster.shutdown().await {
                seen.harness_errors
                    .push(format!("the cluster did not stop in good order: {error}"));
            }
            if system.writes_evidence() {
                seen.acknowledged = Some(evidence::acknowledged(dir.path()));
            }
            if plan.shortens_logs() {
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

/// Describes a node that exited by itself.
fn exit_sentence(exit: &UnexpectedExit) -> String {
    format!(
        "{} ended by itself ({}); the last line of its log: {}",
        exit.node, exit.ending, exit.last_line
    )
}

/// Awaits `future`, or drops it when `stop` is set.
async fn unless<T>(stop: &AtomicBool, future: impl Future<Output = T>) -> Option<T> {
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
    plan: &Plan,
    clock: impl Clock,
    (recorder, stop): (&Recorder, &AtomicBool),
    shown: &(impl Progress + ?Sized),
    running: impl Future<Output = Observed>,
) -> Observed {
    let mut running = std::pin::pin!(running);
    let (mut stall_max, mut write_error) = (Duration::ZERO, None);
    loop {
        let before = clock.monotonic();
        let done = within(TICK, running.as_mut()).await;
        let late = clock.monotonic().saturating_sub(before).saturating_sub(TICK);
        stall_max = stall_max.max(late);
        if let Err(error) = recorder.flush() {
            write_error.get_or_insert_with(|| format!("the history cannot be written: {error}; is the disk full?"));
            stop.store(true, Ordering::SeqCst);
        }
        for violation in recorder.violations() {
            shown.violated(&violation);
            if plan.fail_fast {
                stop.store(true, Ordering::SeqCst);
            }
        }
        if let Some(mut seen) = done {
            seen.stall_max = stall_max;
            seen.harness_errors.extend(write_error);
            return seen;
        }
        shown.counts(recorder.elapsed(), &recorder.counts());
    }
}
