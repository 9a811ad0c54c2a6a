//! The statuses of the nodes during the tours of a crash test, with the waits that a run has for them.

use std::sync::Mutex;
use std::time::Duration;

use tribunal_env::Env as _;
use tribunal_history::status::Status;
use tribunal_history::{Incarnation, NodeId, NodeState, Term};
use tribunal_nemesis::Watch;
use tribunal_workload::Recorder as _;
use tribunal_world::ClusterRecorder;
use tribunal_world_process::ToolEnv;

use crate::checks::observations::Observations;
use crate::config::spec::RunSpec;
use crate::execution::phases::catch_up::{CatchUpWait, sample_quiet_cluster};
use crate::execution::recorder::Recorder;
use crate::support::threads::lock;

/// Records the statuses of one tour at a time. Each tour starts on the initial files, so its indexes and terms start anew.
#[derive(Default)]
pub struct TourStatuses(Mutex<Option<Recorder>>);

impl TourStatuses {
    /// Begins to record a tour.
    pub fn begin(&self, env: &ToolEnv) {
        *lock(&self.0) = Some(Recorder::in_memory(Box::new(*env.clock()), 0));
    }

    /// Ends the recording, and returns what the evaluator needs of it. Returns `None` if there was none.
    pub fn end(&self, members: impl FnOnce() -> Vec<NodeId>) -> Option<Observations> {
        let recorder = lock(&self.0).take()?;
        let statuses = recorder.with_statuses(std::mem::take);
        Some(Observations {
            is_cut_short: statuses.quiet_since_ns.is_none(),
            statuses,
            members: members(),
            ..Observations::default()
        })
    }

    /// Waits for the followers of a connected cluster. `writes` returns the number of acknowledged writes so far.
    pub async fn await_followers(
        &self,
        spec: &RunSpec,
        watch: &Watch<'_, ToolEnv>,
        leader: NodeId,
        nodes: &[NodeId],
        writes: impl Fn() -> u64,
    ) {
        let Some(recorder) = self.recorder().filter(|_| spec.system.status_checks.followers) else {
            return;
        };
        recorder.leader(leader, Term(0));
        let Some(mut wait) = CatchUpWait::start(&recorder, nodes.to_vec(), spec.checks.liveness_bound) else {
            return;
        };

        let mut known_writes = writes();
        let has_ended = || {
            if std::mem::replace(&mut known_writes, writes()) < writes() {
                recorder.write_acknowledged(leader, recorder.start_time() + recorder.elapsed());
            }
            !wait.poll()
        };

        // Each follower has a bound of its own, and its result is in the log of the statuses.
        let _ = watch.until(Duration::MAX, has_ended).await;
    }

    /// Samples a cluster without requests, until that has refuted or confirmed each suspicion.
    pub async fn sample_quiet_cluster(&self, spec: &RunSpec, watch: &Watch<'_, ToolEnv>, nodes: &[NodeId]) {
        if let Some(recorder) = self.recorder() {
            sample_quiet_cluster(spec, &recorder, watch, nodes).await;
        }
    }

    /// Returns true if the statuses so far show a violation.
    pub fn has_violation(&self, spec: &RunSpec) -> bool {
        let checks = spec.system.status_checks;
        self.recorder().is_some_and(|recorder| {
            recorder.with_statuses(|log| log.stuck.is_some() || log.safety_findings(checks).next().is_some())
        })
    }

    fn recorder(&self) -> Option<Recorder> {
        lock(&self.0).clone()
    }
}

impl ClusterRecorder for TourStatuses {
    fn node(&self, _: NodeId, _: Incarnation, _: NodeState, _: &str) {}

    fn leader(&self, _: NodeId, _: Term) {}

    fn status(&self, node: NodeId, incarnation: Incarnation, status: &Status) {
        if let Some(recorder) = self.recorder() {
            recorder.status(node, incarnation, status);
        }
    }
}
