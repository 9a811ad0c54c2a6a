//! The waits for the statuses of a healthy cluster.
//!
//! The next election or restart would repair a follower that is stuck, so the run must wait for it on purpose. Only a
//! follower that keeps responding, while writes keep succeeding, is blamed. Any other that does not arrive is a gap.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::NodeId;
use tribunal_history::status::{Status, StatusSample};
use tribunal_nemesis::{Waited, Watch};
use tribunal_workload::Client as _;
use tribunal_world::World;

use super::{PhaseRunner, RunWorker};
use crate::checks::status::{CatchUpGap, StuckFollower};
use crate::config::spec::RunSpec;
use crate::execution::inspection::Expectation;
use crate::execution::recorder::Recorder;
use crate::support::nanos;

/// The whole wait, as a multiple of the bound. A follower that keeps making progress gets no longer.
const BOUNDS_MAX: u32 = 4;

/// The interval between writes after the faults. A follower may learn the commit index only from the next entry.
const WRITE_INTERVAL: Duration = Duration::from_millis(700);

pub(crate) struct CatchUpWait<'a> {
    recorder: &'a Recorder,
    bound: Duration,
    began: Duration,
    leader: StatusSample,
    /// The followers that are still awaited, each with its last progress.
    behind: BTreeMap<NodeId, Progress>,
}

struct Progress {
    /// Its last response with an index, since the start of the wait.
    sample: Option<StatusSample>,
    since: Duration,
}

impl<'a> CatchUpWait<'a> {
    /// Returns `None` unless the leader is known, and has reported an index.
    pub(crate) fn start(recorder: &'a Recorder, nodes: Vec<NodeId>, bound: Duration) -> Option<Self> {
        let (leader, _) = recorder.counts().leader?;
        let leader = recorder.with_statuses(|log| log.latest(leader).cloned())?;
        leader.status.progress()?;

        let began = recorder.elapsed();
        let has_gap = |node| recorder.with_statuses(|log| log.catch_ups.has_gap(node));
        let followers = nodes.into_iter().filter(|node| *node != leader.node && !has_gap(*node));
        let behind = followers.map(|node| {
            (
                node,
                Progress {
                    sample: None,
                    since: began,
                },
            )
        });
        Some(Self {
            behind: behind.collect(),
            recorder,
            bound,
            began,
            leader,
        })
    }

    /// Records the result of each follower that has one. Returns true while others are awaited.
    pub(crate) fn poll(&mut self) -> bool {
        let mut behind = std::mem::take(&mut self.behind);
        // The exit of a node is a violation of its own.
        behind.retain(|node, progress| !self.recorder.has_exited(*node) && self.is_awaited(*node, progress));
        self.behind = behind;
        !self.behind.is_empty()
    }

    fn is_awaited(&self, node: NodeId, progress: &mut Progress) -> bool {
        let recorder = self.recorder;
        let end = |result| {
            recorder.with_statuses(|log| log.catch_ups.add(node, result));
            false
        };

        let latest = recorder.with_statuses(|log| log.latest(node).cloned());

        // A follower that applies nothing may still advance its commit index.
        let has_index = |status: &Status| {
            status.applied.is_some() || status.commit.is_some() && self.leader.status.applied.is_none()
        };
        if let Some(latest) = latest.filter(|one| one.time_ns >= nanos(self.began) && has_index(&one.status)) {
            let position = |sample: &StatusSample| (sample.incarnation, sample.status.progress());
            if progress.sample.as_ref().map(position) != Some(position(&latest)) {
                progress.since = Duration::from_nanos(latest.time_ns);
            }
            progress.sample = Some(latest);
        }

        let now = recorder.elapsed();
        let responded_ns = progress.sample.as_ref().map_or(nanos(self.began), |one| one.time_ns);
        let responded = Duration::from_nanos(responded_ns);
        if now > responded + self.bound {
            return end(Err(CatchUpGap::Silent { since_ns: responded_ns }));
        }
        let Some(latest) = &progress.sample else { return true };

        let [index, target] = [latest, &self.leader].map(|one| one.status.progress().unwrap_or_default());
        let since_ns = nanos(progress.since);
        if index >= target {
            end(Ok(()))
        } else if responded < progress.since + self.bound {
            now < self.began + self.bound * BOUNDS_MAX || end(Err(CatchUpGap::Slow { index, target }))
        } else if recorder.has_acknowledged_write_since(recorder.start_time() + progress.since + self.bound / 2, &[]) {
            let stuck = StuckFollower {
                follower: latest.clone(),
                since_ns,
                leader: self.leader.clone(),
            };
            recorder.with_statuses(|log| _ = log.stuck.get_or_insert(stuck));
            false
        } else {
            end(Err(CatchUpGap::NoWrites { since_ns }))
        }
    }
}

impl<W: World> PhaseRunner<'_, W> {
    pub(super) fn start_catch_up_wait(&self) -> Option<CatchUpWait<'_>> {
        let is_checked = self.spec.system.status_checks.followers;
        is_checked.then(|| CatchUpWait::start(self.recorder, self.world.nodes(), self.spec.checks.liveness_bound))?
    }

    /// Waits for the followers after the faults have ended. `clients` have each been served.
    pub(super) async fn await_followers(&self, clients: &mut [RunWorker<W>]) {
        let Some(mut wait) = self.start_catch_up_wait() else {
            return;
        };
        let _expected = self.inspector.expect(Expectation::End, self.recorder);
        let leader = wait.leader.node;
        let mut writer = clients.iter_mut().find(|worker| worker.client.node() == leader);

        let mut written = self.recorder.elapsed();
        let write_and_poll = async || {
            if let Some(worker) = &mut writer
                && self.recorder.elapsed() >= written + WRITE_INTERVAL
            {
                tribunal_workload::liveness(worker, self.spec.config.op_timeout()).await;
                written = self.recorder.elapsed();
            }
            if wait.poll() { Err(()) } else { Ok(()) }
        };

        // Each follower has a bound of its own, and its result is in the log of the statuses.
        let _ = self.workload_watch().retry(Duration::MAX, write_and_poll).await;
    }

    pub(super) async fn sample_quiet_cluster(&self) {
        if self.spec.system.has_status() {
            let mut nodes = self.world.nodes();
            nodes.retain(|node| !self.recorder.has_exited(*node));
            sample_quiet_cluster(self.spec, self.recorder, &self.watch(), &nodes).await;
        }
    }
}

/// Samples the cluster after its last request, until that has refuted or confirmed each suspicion.
pub(crate) async fn sample_quiet_cluster(
    spec: &RunSpec,
    recorder: &Recorder,
    watch: &Watch<'_, impl Env>,
    nodes: &[NodeId],
) {
    let began_ns = nanos(recorder.elapsed());
    recorder.with_statuses(|log| log.quiet_since_ns = Some(began_ns));

    let is_settled = || recorder.with_statuses(|log| log.is_settled(nodes, spec.system.status_checks));
    let waited = watch.until(spec.checks.liveness_bound, is_settled).await;
    recorder.with_statuses(|log| match waited {
        Waited::Met(()) => {}
        Waited::Missed(()) => log.confirm_rivals(nodes),
        Waited::Blind => log.quiet_since_ns = None,
    });
}
