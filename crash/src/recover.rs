//! Recovers from a crash state, and checks the result.
//!
//! A bare quorum starts first, since a third node could repair what the other two have lost. The client reads every key
//! before it writes, since a write could do the same. Then the other nodes join, and all replicas are compared.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use tokio::time::sleep;
use tribunal_checker::{convergence, durability};
use tribunal_harness::verdict::Assessment;
use tribunal_history::{NodeId, Outcome};
use tribunal_world_process::disk::RecordingSettings;

use super::client::{CrashClient, generator_count};
use super::evaluate::HistoryChecks;
use super::execute::{AbortReason, ClusterExecutor, ClusterSession, WATCH_INTERVAL};
use super::execution_record::{ExecutionRecord, RecoveryInput};
use super::history::{ClientOperation, build_history};
use super::symptom::{DIVERGES, Symptom};
use super::symptom::{INTEGRITY_FAILS, LAGS, READS_FAIL, REVISION_GOES_BACK};
use tribunal_harness::checks::agreement::{Agreement, Members};
use tribunal_harness::checks::replica_dumps::NodeDumps;
use tribunal_harness::config::capabilities::ReplicaComparison;
use tribunal_harness::support::threads::lock;
use tribunal_harness::verdict::{Assessed, BuiltInProperty};

/// Time for replicas that may return stale data to show a write, as in an ordinary run.
const STALENESS_MAX: Duration = Duration::from_secs(3);

/// The workloads that are decided only if the final polls return every message, including that of the recovery.
const LOG_WORKLOADS: [&str; 2] = ["log", "kafka"];

impl ClusterExecutor<'_> {
    /// Starts the nodes on a crash state, and checks what they do. Returns `None` if the test was stopped.
    pub(crate) async fn recover(
        &self,
        recovery: &RecoveryInput,
        patience: Duration,
    ) -> anyhow::Result<Option<ExecutionRecord>> {
        self.cluster.set_joined(recovery.joined);
        let settings = RecordingSettings::default();
        let executed = self.execute(&recovery.files, settings, patience, async |session| {
            run_recovery(session, recovery).await
        });
        let Some(mut execution) = executed.await? else {
            return Ok(None);
        };

        // What was read before an outage counts too, unless the store was entitled to more time or to further reads.
        let may_be_stale = self.spec.checks.allows_stale_reads();
        let checks = if execution.symptom.is_none() || execution.quorum_served == Some(true) {
            HistoryChecks::All
        } else if may_be_stale
            || LOG_WORKLOADS.contains(&self.spec.clients.workload.name())
            || !execution.steps.iter().any(ClientOperation::is_ok)
        {
            HistoryChecks::None
        } else {
            HistoryChecks::BuiltIn
        };
        let verdict = self.evaluate(&execution, &build_history(&recovery.before, &execution.steps), checks)?;
        let had_write = recovery.before.iter().any(|step| step.is_acknowledged_write());
        execution.is_witness = checks == HistoryChecks::All && verdict.has_held && had_write;
        execution.symptom = verdict.symptom;

        if execution.symptom.as_ref().is_none_or(|symptom| symptom.is_outage) && !may_be_stale {
            execution.symptom = revision_regression(&recovery.before, &execution.steps).or(execution.symptom);
        }
        if execution.symptom.is_none() {
            execution.symptom = self.check_integrity().await;
        }
        Ok(Some(execution))
    }

    /// Runs the system file's `integrity` command.
    async fn check_integrity(&self) -> Option<Symptom> {
        let checks = &self.spec.checks;
        let cluster = self.cluster.cluster();
        for node in cluster.hosts().into_iter().filter(|node| cluster.serves_clients(*node)) {
            if let Some(error) = self.cluster.check_integrity(node, checks.liveness_bound).await {
                return Some(Symptom::with_message(INTEGRITY_FAILS, &error, Some(&error)));
            }
        }
        None
    }
}

/// A revision can go back although every value is right, for example if the last write was a delete.
fn revision_regression(before: &[Arc<ClientOperation>], after: &[ClientOperation]) -> Option<Symptom> {
    let writes = before.iter().filter(|step| step.is_acknowledged_write());
    let acknowledged = writes.filter_map(|step| step.revision()).max()?;
    let reads = after.iter().filter(|step| step.is_read_back && step.function == "read");
    let found = reads.filter_map(ClientOperation::revision).min()?;

    let detail = format!("a read returned revision {found}, but {acknowledged} had been acknowledged");
    (found < acknowledged).then(|| Symptom::new(REVISION_GOES_BACK, &detail))
}

async fn run_recovery(session: &ClusterSession<'_>, recovery: &RecoveryInput) -> Result<(), AbortReason> {
    let nodes = &session.nodes;
    let order = &recovery.order;
    let all = order.all_at_once().first;
    let serving = nodes.client_facing_nodes(&all).into_iter();
    let mut clients = serving
        .map(|node| CrashClient::for_recovery(session, recovery.depth, node))
        .collect_vec();

    let mut keys = recovery.keys.clone();
    let written_key = clients[0]
        .worker
        .generator
        .keys()
        .into_iter()
        .next()
        .unwrap_or_default();
    keys.insert(written_key.clone());
    session.execution.borrow_mut().keys.clone_from(&keys);

    session.execution.borrow_mut().is_rest_down = !order.rest.is_empty();
    let start_rest = || {
        session.execution.borrow_mut().is_rest_down = false;
        nodes.start(&order.rest)
    };

    nodes.start(&order.first)?;
    let served = read_and_write(session, &mut clients[0], &order.first, &keys, &written_key).await;
    if !order.rest.is_empty() {
        session.execution.borrow_mut().quorum_served = Some(served.is_ok());
    }

    // Unless the store promises that any majority serves, it may wait for all of its nodes. So may any cluster that has
    // not formed yet, as Consul does.
    let has_formed = recovery.before.iter().any(|step| step.is_acknowledged_write());
    let must_serve = session.executor.shared.plan.promises_failover && has_formed;
    if served.is_err() && !order.rest.is_empty() && !must_serve {
        start_rest()?;
        read_and_write(session, &mut clients[0], &all, &keys, &written_key).await?;
    } else {
        served?;
    }

    if all.len() > 1 {
        start_rest()?;
        nodes.wait_until_ready(&order.rest, session.patience).await?;

        // Without a comparison, only reads show what the other nodes have. Clients that follow the leader cannot ask them.
        if session.executor.spec.system.routes_to_leader() {
            clients.truncate(1);
        }
        // The recovery has already written this key, so another write hides nothing.
        let may_write = session.executor.spec.clients.workload.profile().supports_pile_ups;
        let write = async || {
            if may_write {
                let _ = clients[0].write(&written_key).await;
            }
        };
        if !compare_replicas(session, None, write).await? {
            for client in clients.iter_mut().skip(1) {
                client.read_all(&keys).await?;
            }
        }
    }
    await_convergence(session, &mut clients, recovery, &keys).await?;

    if all.len() == 1 {
        session
            .executor
            .kept_client
            .replace(clients.pop().map(|client| client.worker.client));
    }
    Ok(())
}

async fn read_and_write(
    session: &ClusterSession<'_>,
    client: &mut CrashClient<'_>,
    started: &[NodeId],
    keys: &BTreeSet<String>,
    written_key: &str,
) -> Result<(), Symptom> {
    session.nodes.wait_until_ready(started, session.patience).await?;
    client.read_all(keys).await?;
    for step in lock(&session.steps).iter_mut() {
        step.is_read_back = true;
    }

    let workload = &session.executor.spec.clients.workload;
    if !workload.profile().checks_liveness {
        return Ok(());
    }
    if !LOG_WORKLOADS.contains(&workload.name()) {
        return client.write(written_key).await;
    }

    // A restarted leader may hide the end of a log until its followers have confirmed it, as Kafka's does. Only a new
    // message shows where each log really ends.
    for key in keys {
        send_and_poll(session, client, key).await?;
    }
    Ok(())
}

/// Appends to a log that the client has read to its end, and reads on. The new message may take a while to show.
async fn send_and_poll(session: &ClusterSession<'_>, client: &mut CrashClient<'_>, key: &str) -> Result<(), Symptom> {
    client.write_as_other_process(key).await?;

    let began = Instant::now();
    loop {
        client.retry(READS_FAIL, |generator| generator.read(key)).await?;
        if !client.worker.generator.is_read_out(key) || began.elapsed() > session.executor.spec.checks.liveness_bound {
            return client.read_all(&[key.to_owned()].into()).await;
        }
        sleep((began.elapsed() / 4).max(WATCH_INTERVAL)).await;
    }
}

/// Waits until the replicas have caught up, and compares them. Returns false if the system offers no way to do that.
/// No client may be writing. A tour has `initial` dumps, and so can tell whether `holds` shows its writes.
pub(super) async fn compare_replicas(
    session: &ClusterSession<'_>,
    initial: Option<&NodeDumps>,
    write: impl AsyncFnOnce(),
) -> Result<bool, Symptom> {
    let executor = session.executor;
    let began = Instant::now();
    let mut dumps = None;
    let property = if executor.spec.system.replica_comparison == ReplicaComparison::Never {
        dumps = NodeDumps::at_rest(executor.cluster.cluster(), session.patience, write)
            .await
            .map(Box::new);
        let Some(dumps) = &mut dumps else { return Ok(false) };
        if let Some(initial) = initial {
            dumps.compare_with_start(initial);
            let coverage = dumps.coverage_property(executor.spec.clients.workload.name());
            lock(&executor.shared.results).add_declared_check(BuiltInProperty::Replicas, coverage);
        }

        // A node that cannot return its data may not have recovered.
        let property = dumps.assess();
        match dumps.has_errors() && !property.is_failure() {
            true => BuiltInProperty::MembersAgree.property(Assessment::undecided(property.note())),
            false => property,
        }
    } else {
        let nodes = session.nodes.all();
        let clients = nodes
            .iter()
            .map(|node| executor.connect(generator_count(&executor.spec), *node));
        let mut agreement = Agreement::default();
        let mut members = Members::new(clients, session.patience);
        members.rest(&executor.env, session.patience, &mut agreement).await;
        agreement.assess(nodes.len())
    };

    replica_comparison_result(&property, began.elapsed() >= session.patience)
        .map_err(|symptom| Symptom { dumps, ..symptom })
}

pub(super) fn replica_comparison_result(property: &Assessed, is_timeout: bool) -> Result<bool, Symptom> {
    let kind = match property.verdict() {
        Outcome::Fail => DIVERGES,
        Outcome::Unknown => LAGS,
        verdict => return Ok(verdict == Outcome::Pass),
    };
    Err(Symptom {
        is_outage: kind != DIVERGES,
        is_timeout,
        ..Symptom::new(kind, &tribunal_harness::output::sentence(property.note()))
    })
}

/// Reads from a store that may return stale data until it shows every write, or until it has had its time. Only reads
/// that follow the last write can show a loss in an eventually consistent store.
async fn await_convergence(
    session: &ClusterSession<'_>,
    clients: &mut [CrashClient<'_>],
    recovery: &RecoveryInput,
    keys: &BTreeSet<String>,
) -> Result<(), Symptom> {
    let checks = &session.executor.spec.checks;
    let Some(specification) = checks.specification().filter(|_| checks.allows_stale_reads()) else {
        return Ok(());
    };
    let is_eventual = convergence::is_eventual(specification);
    let is_behind = || {
        let events = build_history(&recovery.before, &lock(&session.steps));
        match is_eventual {
            true => convergence::missing(specification, &events) > 0,
            false => durability::check(specification, &events).is_some_and(|result| !result.findings.is_empty()),
        }
    };
    if !is_eventual && (recovery.files.len() == 1 || !is_behind()) {
        return Ok(());
    }

    let limit = if is_eventual {
        checks.liveness_bound
    } else {
        STALENESS_MAX
    };
    let began = Instant::now();
    loop {
        for step in lock(&session.steps).iter_mut() {
            step.is_provisional = is_eventual;
        }
        for client in &mut *clients {
            client.read_all(keys).await?;
        }
        if !is_behind() || began.elapsed() > limit {
            return Ok(());
        }
        sleep(began.elapsed().clamp(WATCH_INTERVAL, Duration::from_secs(1))).await;
    }
}
