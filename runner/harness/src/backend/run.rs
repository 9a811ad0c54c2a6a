//! One run in real time: start, the phases, the checks, the report.
//!
//! A run always ends in the same way, also after a failed start or Ctrl-C: faults are undone, every child process is
//! stopped, and the recorded history is checked and reported.
//!
//! ```text
//! RunConfig        the flags, as the user gave them
//!   | config::resolve      validates them and fills in the defaults
//! RunSpec
//!   | backend::files       creates the run directory and saves the fault schedule
//!   | Driver::run_cluster  starts the nodes and runs execution::phases on them
//! history and Observations
//!   | checks::evaluate     decides each property
//! properties
//!   | verdict::outcome     takes the worst result
//! outcome and exit code
//! ```

use std::future::Future;
use std::path::PathBuf;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use futures_util::future::{BoxFuture, LocalBoxFuture};
use tribunal_checker::Consistency;
use tribunal_env::{AsyncRuntime as _, Clock as _, Env as _};
use tribunal_history::Report;
use tribunal_world_process::logs::LogCapture;
use tribunal_world_process::{Harness, LOG_FILE, ToolEnv, ToolRuntime};

use crate::backend::{Test, files};
use crate::checks::liveness::{STALL_MAX, describe_stall};
use crate::checks::load::MachineLoad;
use crate::checks::run::FinishedRun;
use crate::config::spec::{OptionalFeature, RunSpec};
use crate::execution::built_in_client::ActiveClient;
use crate::execution::fail_fast::PeriodicCheck;
use crate::execution::recorder::Recorder;
use crate::execution::{ActiveRun, Progress, triggers};
use crate::output::{RunError, describe_finding};
use crate::support::waiting::{unless_stopped, with_timeout};
use crate::verdict::outcome::ExitPolicy;

/// Interval at which the history is flushed, the display refreshed, and stalls of Tribunal itself seen.
const TICK: Duration = Duration::from_millis(100);

/// Runs a test in real time, and writes its report. The future is boxed, so that only this crate compiles it.
pub fn run_test<'a>(
    test: &'a Test,
    policy: &'a ExitPolicy,
    progress: &'a dyn Progress,
    interrupt: BoxFuture<'static, ()>,
) -> LocalBoxFuture<'a, Result<(Report, PathBuf), RunError>> {
    Box::pin(run_and_report(test, policy, progress, interrupt))
}

async fn run_and_report(
    test: &Test,
    policy: &ExitPolicy,
    progress: &dyn Progress,
    interrupt: BoxFuture<'static, ()>,
) -> Result<(Report, PathBuf), RunError> {
    let spec = &test.spec;
    let driver = test.backend.driver();

    let (dir, schedule, digests) = files::create_run_dir(test)?;
    let env = ToolEnv::new(spec.seed);
    let recorder = Recorder::create(dir.path(), Box::new(*env.clock()), spec.total_clients())
        .map_err(RunError::write(dir.path().join("history.jsonl")))?;
    files::write_start_timestamp(&dir, recorder.elapsed())?;
    let harness = Harness::logging_to(dir.path()).map_err(RunError::write(dir.path().join(LOG_FILE)))?;
    announce_unavailable(spec, &harness, progress);

    // Log lines get their times from the history's clock, so that the two can be lined up.
    let history_clock = recorder.clone();
    let logs = harness.enter("the run", || {
        LogCapture::start(dir.path(), move || history_clock.elapsed())
    });

    // Ctrl-C and harness errors set `stop`, and so can a node's crash or diverged replicas. Only Ctrl-C sets
    // `interrupted`, which decides the outcome unless there is a violation or a harness error.
    let stop = Arc::<AtomicBool>::default();
    let interrupted = Arc::<AtomicBool>::default();
    ToolRuntime::spawn({
        let stop = stop.clone();
        let interrupted = interrupted.clone();
        async move {
            interrupt.await;
            interrupted.store(true, Ordering::SeqCst);
            stop.store(true, Ordering::SeqCst);
        }
    });

    let load = MachineLoad::default();
    let built_in = ActiveClient::for_run(spec, dir.path(), &recorder);
    let run = ActiveRun {
        spec,
        env: &env,
        dir: &dir,
        schedule: &schedule,
        recorder: &recorder,
        logs: &logs.feed(),
        load: &load,
        built_in: built_in.as_ref(),
        crash_points: test.crash_points.as_ref(),
        stop: &stop,
        ends_workload: &Arc::default(),
        progress,
    };

    // The driver starts the cluster, runs all phases and stops it. It returns its failures as observations, so even a
    // cluster that never started gets a report.
    let (mut seen, stall_max) = harness.scope(supervise(run, driver.run_cluster(run))).await;
    drop(logs);

    seen.statuses = recorder.with_statuses(std::mem::take);
    seen.output = spec.checks.extensions.read_node_output(dir.path());
    seen.properties.extend(triggers::record::properties(dir.path()));
    if let Some(client) = &built_in {
        let properties = client.finish(&mut seen).await;
        seen.properties.extend(properties);
        seen.overlapping_transactions = client.client.overlapping_transactions();
    }
    seen.add_harness_errors(harness.errors());
    seen.stall_max = stall_max;
    seen.interrupted = interrupted.load(Ordering::SeqCst);
    seen.is_cut_short = run.is_cut_short();

    // If the replicas diverged, look for the request that caused it. The divergence may have set `stop`, so only Ctrl-C
    // cancels this search.
    if !seen.interrupted {
        seen.narrowed = unless_stopped(&interrupted, driver.narrow(run, &seen)).await.flatten();
    }

    digests.wait_for_manifest()?;
    let finished = FinishedRun {
        spec: &run.refined_spec(),
        schedule: &schedule,
        seen: &seen,
        load: &load,
    };
    let report = files::check_and_report(test, &dir, &recorder, finished, policy, progress)?;
    if let Some(client) = &built_in {
        client.discard_unused_statements(&report)?;
    }
    Ok((report, dir.path().to_owned()))
}

/// Tells the user which optional features are unavailable. The faults that `all` leaves out can be many, so they are only logged.
fn announce_unavailable(spec: &RunSpec, harness: &Harness, progress: &dyn Progress) {
    for unavailable in &spec.unavailable {
        harness.log(|| tracing::warn!("{unavailable}"));
        if !matches!(unavailable.request, OptionalFeature::Fault(_)) {
            progress.unavailable(&unavailable.to_string());
        }
    }
}

/// Starts the checks that look for violations while the run goes on. Returns the one that must be polled.
fn start_online_checks(run: ActiveRun<'_>) -> Option<PeriodicCheck> {
    let checks = &run.spec.checks;

    // Online checkers decide linearizability, which would report false violations for a system that guarantees less.
    let model = checks.options.consistency.unwrap_or(Consistency::Linearizable);
    if let Some(specification) = checks.specification().filter(|_| model == Consistency::Linearizable) {
        run.recorder.follow(specification);
    }

    if !run.spec.config.fail_fast {
        return None;
    }

    // Only the first check can run periodically, and only if it has a specification.
    let history = run.dir.path().join("history.jsonl");
    let periodic = checks.specification();
    for check in checks.history.iter().skip(usize::from(periodic.is_some())) {
        let name = check.name();
        run.progress.notice(&format!(
            "--fail-fast does not apply to the check {name}, which runs only at the end"
        ));
    }
    periodic.map(|specification| PeriodicCheck::new(history, specification, &checks.options))
}

/// Awaits `running` while the history is written and the display refreshed. Also returns the longest time for which
/// the machine did not let this task run.
async fn supervise<T>(run: ActiveRun<'_>, running: impl Future<Output = T>) -> (T, Duration) {
    let recorder = run.recorder;
    let progress = run.progress;
    let clock = run.env.clock();
    let harness = Harness::current();
    let mut periodic = start_online_checks(run);
    let mut running = std::pin::pin!(running);
    let mut stall_max = Duration::ZERO;
    let mut has_status_conflict = false;
    let end_workload = || run.ends_workload.store(true, Ordering::SeqCst);

    loop {
        // Any time beyond one tick is a stall of Tribunal itself. The checks use it to avoid blaming the system under
        // test for an overloaded machine.
        let before = clock.monotonic();
        let done = with_timeout(TICK, running.as_mut()).await;
        let stall = clock.monotonic().saturating_sub(before).saturating_sub(TICK);
        stall_max = stall_max.max(stall);
        run.load.add_stall(crate::support::nanos(recorder.elapsed()), stall);
        if stall > STALL_MAX {
            harness.log(|| tracing::warn!("{}", describe_stall(stall)));
        }

        if let Err(error) = recorder.flush() {
            harness.report(format_args!("cannot write the history: {error}; is the disk full?"));
        }
        if harness.has_failed() {
            run.stop.store(true, Ordering::SeqCst);
        }
        if run.stop.load(Ordering::SeqCst) {
            end_workload();
        }

        // `--fail-fast` ends only the workload, so that the final reads still happen.
        for violation in recorder.violations() {
            progress.violated(&violation);
            if run.spec.config.fail_fast {
                end_workload();
            }
        }

        let conflict = recorder.with_statuses(|log| log.safety_findings(run.spec.system.status_checks).next());
        if let Some(finding) = conflict.filter(|_| !has_status_conflict) {
            has_status_conflict = true;
            progress.notice(&format!("VIOLATED: {}", describe_finding(&finding)));
            if run.spec.config.fail_fast {
                end_workload();
            }
        }

        let periodic = periodic.as_mut().filter(|_| !run.is_cut_short());
        if let Some(violation) =
            periodic.and_then(|periodic| periodic.poll(recorder.elapsed(), run.consistency(), run.server_checks()))
        {
            progress.notice(&format!("VIOLATED: {violation}"));
            end_workload();
        }

        if let Some(output) = done {
            return (output, stall_max);
        }
        progress.counts(recorder.elapsed(), &recorder.counts());
    }
}
