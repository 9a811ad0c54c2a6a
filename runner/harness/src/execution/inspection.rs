//! Looks inside the nodes while an outage lasts, since whatever ends it also removes its evidence.
//!
//! Only the checks decide whether an outage is a violation, and by then it is over. So the nodes are inspected whenever
//! the cluster is late by half of the liveness bound, and the finding later picks its inspection. That never changes a node.

use std::mem::DropGuard;
use std::sync::atomic::Ordering;
use std::sync::{Mutex, OnceLock};
use std::time::Duration;

use tribunal_history::file::replace;
use tribunal_reports::outage::{IdleStacks, InspectedNode, Inspection};
use tribunal_world_process::cluster::NodeInsight;
use tribunal_world_process::{Cluster, Harness};

use super::ActiveRun;
use crate::execution::recorder::Recorder;
use crate::support::nanos;
use crate::support::threads::lock;
use crate::support::waiting::watch;

/// Interval between checks whether the cluster is late.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// The directory of the stacks, within that of the run.
const DIRECTORY: &str = "stacks";

/// What a phase expects of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Expectation {
    /// Writes keep being acknowledged.
    Writes,
    /// The phase's wait ends soon.
    End,
}

/// Decides when the nodes of a run are inspected.
#[derive(Debug, Default)]
pub(crate) struct Inspector {
    /// The current expectation, and the time at which it began.
    expected: Mutex<Option<(Expectation, Duration)>>,
    idle: OnceLock<IdleStacks>,
}

impl Inspector {
    /// Reads the stacks with which those of an outage are compared. The cluster must be healthy, and have no requests.
    pub(crate) async fn read_idle_stacks(&self, cluster: Option<&Cluster>) {
        if let Some(cluster) = cluster.filter(|_| self.idle.get().is_none()) {
            let dumps = cluster.read_stacks().await;
            self.idle.get_or_init(|| IdleStacks::new(&dumps));
        }
    }

    /// Replaces the current expectation until the result is dropped.
    #[must_use = "the expectation ends with this"]
    pub(crate) fn expect(&self, expectation: Expectation, recorder: &Recorder) -> impl Sized + use<'_> {
        let outer = lock(&self.expected).replace((expectation, recorder.elapsed()));
        DropGuard::new(outer, move |outer| *lock(&self.expected) = outer)
    }

    /// Inspects the cluster whenever it is late. It never completes.
    pub(crate) async fn run(&self, run: ActiveRun<'_>, cluster: &Cluster, inspections: &mut Vec<Inspection>) {
        let recorder = run.recorder;
        let interval = run.spec.checks.liveness_bound / 2;

        // A short limit is waited out, so that an inspection cannot be what makes a failover exceed it.
        let patience = run.spec.config.max_outage.map_or(interval, |limit| limit.min(interval));

        let mut writes = 0;
        let mut written_at = Duration::ZERO;
        let mut inspected_at: Option<Duration> = None;
        loop {
            let is_late = || {
                let now = recorder.elapsed();
                if writes != recorder.acknowledged_writes() {
                    writes = recorder.acknowledged_writes();
                    written_at = now;
                }
                let (since, patience) = match *lock(&self.expected) {
                    Some((Expectation::Writes, since)) if writes > 0 => (since.max(written_at), patience),
                    Some((Expectation::End, since)) => (since, interval),
                    _ => return false,
                };
                match inspected_at {
                    Some(time) if time > since => now >= time + interval,
                    _ => now >= since + patience,
                }
            };
            if !watch(POLL_INTERVAL, || run.stop.load(Ordering::SeqCst))
                .until(Duration::MAX, is_late)
                .await
                .is_met()
            {
                return std::future::pending().await;
            }

            let began = recorder.elapsed();
            inspected_at = Some(began);
            let (mut inspection, stacks) = inspect(cluster, self.idle.get().unwrap_or(&IdleStacks::default())).await;
            inspection.span_ns = Some(nanos(began)..nanos(recorder.elapsed()));

            let file = format!("{DIRECTORY}/{:.1}s.txt", began.as_secs_f64());
            let directory = std::fs::create_dir_all(run.dir.path().join(DIRECTORY));
            match directory.and_then(|()| replace(&run.dir.path().join(&file), stacks.as_bytes())) {
                Ok(()) => inspection.file = Some(file),
                Err(error) => Harness::current().log(|| tracing::warn!("cannot write {file}: {error}")),
            }
            inspections.push(inspection);
        }
    }
}

/// Returns what the nodes are doing now, and the text of all their stacks.
pub async fn inspect(cluster: &Cluster, idle: &IdleStacks) -> (Inspection, String) {
    let nodes = cluster.inspect().await.into_iter().map(|(node, insight)| {
        let mut seen = InspectedNode {
            node,
            ..InspectedNode::default()
        };
        match insight {
            NodeInsight::Down => seen.absence = Some("down"),
            NodeInsight::Paused => seen.absence = Some("paused"),
            NodeInsight::Running {
                status,
                activity,
                own_stacks,
            } => {
                seen.status = status;
                seen.cpu_percent = activity.as_ref().map(|one| [one.cpu_percent, one.cpu_wait_percent]);
                match (own_stacks, activity.unwrap_or_default()) {
                    (Some(Ok(stacks)), _) => seen.stacks = stacks,
                    (own_stacks, activity) => {
                        seen.error = own_stacks.and_then(Result::err);
                        seen.stacks = activity.stacks;
                        seen.earlier_stacks = activity.earlier_stacks;
                    }
                }
            }
        }
        seen
    });
    Inspection::new(&Vec::from_iter(nodes), idle)
}
