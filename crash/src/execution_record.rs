//! What one run of the nodes starts from, and what it has done.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_workload::NodeProgress;

use super::history::ClientOperation;
use super::nodes::{ClusterFiles, DiskActivity};
use super::plan::RestartOrder;
use super::symptom::Symptom;
use tribunal_harness::checks::load::MachineLoad;
use tribunal_harness::checks::observations::Observations;
use tribunal_harness::execution::first_requests::SetupError;
use tribunal_harness::execution::tour::{NoEffectReason, TourStep};

/// Number of runs that a history may span: the workload, and the recoveries after it.
pub(super) const DEPTH_MAX: u32 = 3;

/// What one run of the nodes did.
#[derive(Default)]
pub(super) struct ExecutionRecord {
    pub steps: Vec<ClientOperation>,
    pub disks: DiskActivity,
    pub tour: TourLog,
    pub keys: BTreeSet<String>,
    /// The end of the workload's setup operations or of a member change, before which nothing is promised.
    pub setup_end_ns: u64,
    /// The reason why a member change is not complete. The members are then unknown, so the nodes cannot run again.
    pub open_change: Option<String>,
    pub end_ns: u64,
    /// True for a workload whose nodes have started.
    pub was_ready: bool,
    pub setup_error: Option<SetupError>,
    /// The time from the start of the nodes to the first operation that succeeded.
    pub first_success_after: Option<Duration>,
    /// For a recovery that began with a bare quorum: whether that has served.
    pub quorum_served: Option<bool>,
    /// True for a recovery that has ended before it started the nodes outside its bare quorum.
    pub is_rest_down: bool,
    /// True for a recovery whose checks could have found a lost write.
    pub is_witness: bool,
    /// The evidence that the nodes keep their state outside their data directories.
    pub outside_state: Option<String>,
    /// The start of the liveness check that ends a workload, and its result for each node.
    pub liveness_ns: Option<u64>,
    pub progress: Option<Vec<NodeProgress>>,
    /// The load of the machine, since the start of the liveness check if there was one.
    pub load: MachineLoad,
    /// The statuses that a tour has sampled.
    pub sampled: Option<Box<Observations>>,
    pub symptom: Option<Symptom>,
}

/// Everything that a recovery starts from.
#[derive(Clone)]
pub(super) struct RecoveryInput {
    pub files: ClusterFiles,
    pub order: RestartOrder,
    /// The operations before the crash, the keys that they used, and the number of runs that they span.
    pub before: Vec<Arc<ClientOperation>>,
    pub keys: BTreeSet<String>,
    pub depth: u32,
    /// The node that is not a founder.
    pub joined: Option<NodeId>,
}

/// The course of one tour.
#[derive(Default)]
pub(super) struct TourLog {
    pub visits: Vec<StepRecord>,
    /// What the tour has done to the nodes, and when. Each is a phrase such as `kills n1`.
    pub actions: Vec<(u64, String)>,
    /// The times at which it has restarted each node.
    pub restarts: Vec<(u64, NodeId)>,
}

/// One step of one tour.
pub(super) struct StepRecord {
    pub step: TourStep,
    /// The node that falls behind, or gets the command. Steady writes have none.
    pub node: Option<NodeId>,
    pub began_ns: u64,
    /// `None` until the step has ended. An error says why it had no effect.
    pub effect: Option<Result<(), NoEffectReason>>,
}

impl TourLog {
    pub(crate) fn step_at(&self, time_ns: u64) -> Option<&StepRecord> {
        self.visits.iter().rfind(|visit| visit.began_ns <= time_ns)
    }
}
