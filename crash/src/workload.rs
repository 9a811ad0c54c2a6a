//! The run that a crash test records: one client that works without pauses, or several during a tour.

use std::sync::atomic::Ordering;
use std::time::{Duration, Instant};

use futures_util::future::join_all;
use itertools::Itertools as _;
use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;
use tribunal_history::NodeId;
use tribunal_world_process::disk::{RecordingSettings, monotonic_ns};

use super::client::CrashClient;
use super::execute::{AbortReason, ClusterExecutor, ClusterSession, WATCH_INTERVAL};
use super::execution_record::ExecutionRecord;
use super::history::{ClientOperation, effective_removals};
use super::nodes::ClusterFiles;
use super::symptom::SETUP_FAILS;
use super::tour;
use tribunal_harness::checks::exercised::ATTEMPTS_MIN;
use tribunal_harness::checks::load::MachineLoad;
use tribunal_harness::execution::first_requests::{FirstRequests, SetupError};
use tribunal_harness::support::threads::lock;

/// Number of failed operations in a row that end a sequence.
const FAILURES_MAX: u32 = 4;

/// Number of operations up to which a sequence goes on while it [lacks a witness](lacks_witness).
const EXTENDED_OPERATIONS_MAX: usize = 600;

#[derive(Clone, Debug)]
pub(super) struct WorkloadScript {
    pub seed: u64,
    pub shape: WorkloadShape,
    /// The time after which no further operation or step of the tour begins.
    pub time: Duration,
    pub failing_sync: Option<(String, usize)>,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum WorkloadShape {
    /// One client performs this many operations. Such a run can be repeated with a sync that fails.
    Sequence(usize),
    Tour,
}

impl ClusterExecutor<'_> {
    pub(crate) async fn run_workload(
        &self,
        files: &ClusterFiles,
        script: &WorkloadScript,
        patience: Duration,
    ) -> anyhow::Result<Option<ExecutionRecord>> {
        // A client that has lost its connection would fail the first operation.
        self.kept_client.take();
        self.cluster.set_joined(None);

        let settings = RecordingSettings {
            is_paced: true,
            failing_sync: script.failing_sync.clone(),
        };
        self.execute(files, settings, patience, async |session| {
            run_workload_script(session, script).await
        })
        .await
    }
}

async fn run_workload_script(session: &ClusterSession<'_>, script: &WorkloadScript) -> Result<(), AbortReason> {
    let nodes = &session.nodes;
    let all = nodes.all();
    let limit = match script.failing_sync {
        Some(_) => session.patience,
        None => nodes.cluster.start_timeout(),
    };
    let started_ns = monotonic_ns();
    nodes.start(&all)?;
    nodes.wait_until_ready(&all, limit).await?;
    session.execution.borrow_mut().was_ready = true;

    let node = nodes.client_facing_nodes(&all).first().copied().unwrap_or(NodeId(1));
    let mut client = CrashClient::for_workload(session, 0, node);
    if let Err(error) = send_first_requests(session, &mut client).await {
        session.execution.borrow_mut().setup_error = Some(error);
        return Ok(());
    }
    for op in client.worker.generator.setup() {
        client.retry(SETUP_FAILS, |_| op.clone()).await?;
        session.execution.borrow_mut().setup_end_ns = monotonic_ns();
    }

    match script.shape {
        WorkloadShape::Sequence(operations) => {
            run_sequence(session, &mut client, script, operations).await?;

            // After a failed sync, a program may refuse to go on.
            if script.failing_sync.is_none() {
                check_liveness(session, [client]).await;
            }
        }
        WorkloadShape::Tour => {
            tour::run(session, client, script.seed, script.time, started_ns).await?;
            let executor = session.executor;
            if session.execution.borrow().open_change.is_some() || executor.statuses.has_violation(&executor.spec) {
                return Ok(());
            }

            // No crash state includes these operations, so they can use the values of a recovery.
            let serving = nodes.client_facing_nodes(&all).into_iter();
            check_liveness(session, serving.map(|node| CrashClient::for_recovery(session, 1, node))).await;
        }
    }
    Ok(())
}

/// Shows that the client works, unless an earlier recording has.
async fn send_first_requests<'a>(
    session: &'a ClusterSession<'a>,
    first: &mut CrashClient<'a>,
) -> Result<(), SetupError> {
    let executor = session.executor;
    let has_worked = &executor.shared.has_client_worked;
    let notice = |line: &str| _ = executor.shared.start_notice.get_or_init(|| line.to_owned());
    let requests = FirstRequests::of_run(&executor.spec, Some(executor.cluster.cluster()), &notice);
    let Some(mut requests) = requests.filter(|_| !has_worked.load(Ordering::SeqCst)) else {
        return Ok(());
    };

    // A crash test has its own check for state outside the data directories, which its workers would share.
    requests.starts_empty = false;

    let nodes = session.nodes.client_facing_nodes(&session.nodes.all());
    let others = (0..).zip(&nodes).take(requests.client_count(nodes.len())).skip(1);
    let mut others = others
        .map(|(number, node)| CrashClient::for_workload(session, number, *node))
        .collect_vec();
    let keys = requests
        .send([first].into_iter().chain(&mut others).map(CrashClient::patient_worker))
        .await?;

    session.execution.borrow_mut().keys.extend(keys);
    has_worked.store(true, Ordering::SeqCst);
    Ok(())
}

/// Asks each client's node for a write and a read, as a run does after its faults.
async fn check_liveness<'a>(session: &ClusterSession<'_>, clients: impl IntoIterator<Item = CrashClient<'a>>) {
    let executor = session.executor;
    let has_served = lock(&session.steps).iter().any(ClientOperation::is_ok);
    let is_cut_short = executor.shared.is_over() || session.nodes.is_recording_full();
    if !executor.spec.clients.workload.profile().checks_liveness || !has_served || is_cut_short {
        return;
    }

    session.execution.borrow_mut().liveness_ns = Some(monotonic_ns());
    session.execution.borrow_mut().load = MachineLoad::default();
    let checks = clients
        .into_iter()
        .map(|mut client| async move { client.check_liveness().await });
    let progress = join_all(checks).await;
    session.execution.borrow_mut().progress = Some(progress);
}

/// Returns true if more operations could show what a short sequence may miss: whether a function ever succeeds, and the
/// removal of a key that exists.
fn lacks_witness(session: &ClusterSession<'_>) -> bool {
    let Some(functions) = session.executor.spec.supported_functions() else {
        return false;
    };
    let steps = lock(&session.steps);

    let is_undecided = |function: &String| {
        let attempts = steps.iter().filter(|step| step.function == *function).collect_vec();
        (1..ATTEMPTS_MIN).contains(&(attempts.len() as u64)) && !attempts.iter().any(|step| step.is_ok())
    };
    functions.iter().any(is_undecided)
        || functions.contains("remove") && effective_removals(steps.iter()).next().is_none()
}

async fn run_sequence(
    session: &ClusterSession<'_>,
    client: &mut CrashClient<'_>,
    script: &WorkloadScript,
    operations: usize,
) -> Result<(), AbortReason> {
    let mut rng = ChaCha8Rng::seed_from_u64(script.seed);
    let ready = Instant::now();
    let mut began: Option<Instant> = None;
    let mut failures = 0;
    let mut has_mappings = false;

    let is_extended =
        |number| script.failing_sync.is_none() && number < EXTENDED_OPERATIONS_MAX && lacks_witness(session);
    for number in (0..).take_while(|number| *number < operations || is_extended(*number)) {
        let is_late = began.is_some_and(|began| began.elapsed() > script.time);
        if client.worker.generator.is_exhausted()
            || failures == FAILURES_MAX
            || is_late
            || session.nodes.is_recording_full()
        {
            break;
        }
        let op = client.next_operation(&mut rng);
        let is_ok = client.perform(&op).await.is_ok();

        // A node that accepts connections may not serve yet.
        if !is_ok && began.is_none() && script.failing_sync.is_none() && ready.elapsed() < session.patience {
            sleep((ready.elapsed() / 2).max(WATCH_INTERVAL)).await;
            continue;
        }
        began.get_or_insert_with(Instant::now);
        failures = if is_ok { 0 } else { failures + 1 };

        // Most programs have no stores to mapped memory, and asking for them takes longer than an operation.
        if has_mappings || number < 4 || number % 32 == 0 {
            has_mappings |= session.nodes.flush_mappings(NodeId(1)).await?;
        }
    }
    Ok(())
}
