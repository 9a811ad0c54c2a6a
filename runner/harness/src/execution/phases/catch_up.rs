//! Waits for the followers of a healthy cluster to reach their leader's index.
//!
//! The next election or restart would repair a follower that is stuck, so the run must wait for it on purpose. Only a
//! follower that keeps responding, while writes keep succeeding, is blamed.

use std::collections::BTreeMap;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_history::status::StatusSample;
use tribunal_workload::Client as _;
use tribunal_world::World;

use super::{PhaseRunner, RunWorker};
use crate::checks::status::StuckFollower;
use crate::execution::recorder::Recorder;
use crate::support::nanos;

/// A node that has not responded for this long is down, or cannot be judged. It is several slow samples.
const SILENCE_MAX: Duration = Duration::from_secs(4);

/// The whole wait, as a multiple of the bound. A follower that keeps making progress gets no longer.
const BOUNDS_MAX: u32 = 4;

/// The interval between writes after the faults. A follower may learn the commit index only from the next entry.
const WRITE_INTERVAL: Duration = Duration::from_millis(700);

pub(super) struct CatchUpWait<'a> {
    recorder: &'a Recorder,
    bound: Duration,
    began: Duration,
    leader: StatusSample,
    /// The followers that are still awaited, each with its last progress.
    behind: BTreeMap<NodeId, Progress>,
}

struct Progress {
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
        let followers = nodes.into_iter().filter(|node| *node != leader.node);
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

    /// Records the followers that have caught up or are stuck. Returns true while others are awaited.
    pub(crate) fn poll(&mut self) -> bool {
        let mut behind = std::mem::take(&mut self.behind);
        behind.retain(|node, progress| self.is_awaited(*node, progress));
        self.behind = behind;
        !self.behind.is_empty() && self.recorder.elapsed() < self.began + self.bound * BOUNDS_MAX
    }

    fn is_awaited(&self, node: NodeId, progress: &mut Progress) -> bool {
        let recorder = self.recorder;
        let now = recorder.elapsed();
        let Some(latest) = recorder.with_statuses(|log| log.latest(node).cloned()) else {
            return false;
        };
        let responded = Duration::from_nanos(latest.time_ns);
        if responded < self.began {
            return now < self.began + SILENCE_MAX;
        }
        if latest.status.progress().is_none() || now > responded + SILENCE_MAX {
            return false;
        }
        if latest.status.progress() >= self.leader.status.progress() {
            recorder.with_statuses(|log| log.catch_ups += 1);
            return false;
        }

        let position = |sample: &StatusSample| (sample.incarnation, sample.status.progress());
        if progress.sample.as_ref().map(position) != Some(position(&latest)) {
            progress.since = responded;
            progress.sample = Some(latest.clone());
        }
        if responded < progress.since + self.bound {
            return true;
        }

        let recently = recorder.start_time() + progress.since + self.bound / 2;
        if recorder.has_acknowledged_write_since(recently, &[]) {
            let stuck = StuckFollower {
                follower: latest,
                since_ns: nanos(progress.since),
                leader: self.leader.clone(),
            };
            recorder.with_statuses(|log| _ = log.stuck.get_or_insert(stuck));
        }
        false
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
}
