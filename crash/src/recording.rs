//! A recorded run of the nodes, and its crash states.
//!
//! The file operations of all nodes are in one order. A *position* is a number of operations, and stands for the last
//! instant before the next one. A crash state cuts every disk and every client at the same position. It never combines an
//! old disk with later peers: that node would forget votes and acknowledgments, which no correct store survives.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_world_process::disk::model::{DiskModel, Level, Loss, LossPattern, UnknownPath};
use tribunal_world_process::disk::{FileKinds, FileOperation};

use super::execution_record::{ExecutionRecord, RecoveryInput, StepRecord, TourLog};
use super::history::ClientOperation;
use super::nodes::ClusterFiles;
use super::plan::{CrashPlan, RestartOrder};
use tribunal_harness::execution::tour::TourStep;

/// Number of models that a recording keeps of each disk, so that the one at any position takes few operations to rebuild.
const CHECKPOINTS_MAX: usize = 64;

/// Number of file operations before the first response that do not count toward the limit of a recording.
const START_OPERATIONS_MAX: usize = 200_000;

/// The situation in which the power fails.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum CrashKind {
    /// During the workload.
    Workload,
    /// During the recovery from an earlier power failure.
    Recovery,
    /// During the recovery from a plain kill, which has left unsynced changes in the kernel's cache.
    AfterKill,
    /// During a workload in which a sync has failed.
    FailedSync,
}

/// The beginning of a run.
pub(super) struct RunStart {
    pub kind: CrashKind,
    /// The state that the run began with, unless it is a workload.
    pub origin: Option<CrashState>,
    pub disks: BTreeMap<NodeId, DiskModel>,
}

/// A run of the nodes.
pub(super) struct Recording {
    pub kind: CrashKind,
    pub origin: Option<CrashState>,
    pub operations: Vec<(NodeId, FileOperation)>,
    pub steps: Vec<Arc<ClientOperation>>,
    pub tour: TourLog,
    pub is_truncated: bool,
    /// The node whose member was replaced, in this run or an earlier one.
    pub joined: Option<NodeId>,
    /// The times at which the disks had seen every store to mapped memory; `None` if the nodes make no such stores.
    pub flushed_at: Option<Vec<u64>>,
    keys: BTreeSet<String>,
    setup_end_ns: u64,
    end_ns: u64,
    disks: BTreeMap<NodeId, NodeDiskRecording>,
}

/// The part of a recording that belongs to one node.
struct NodeDiskRecording {
    /// The indexes of its operations.
    indexes: Vec<usize>,
    /// The model before every `stride`-th of them.
    checkpoints: Vec<DiskModel>,
    stride: usize,
}

/// A crash of all nodes in a recording, and the order in which they restart.
#[derive(Clone)]
pub(super) struct CrashState {
    pub recording: Arc<Recording>,
    pub position: usize,
    /// The node whose operation the crash is aimed at, and what it loses.
    pub node: NodeId,
    pub loss: Loss,
    /// The other nodes that lose all their unsynced changes at this level. The rest lose nothing.
    pub others: BTreeMap<NodeId, Level>,
    pub order: RestartOrder,
}

impl Recording {
    /// Creates a recording, which ends `operations_max` file operations after the first response.
    pub(crate) fn new(
        start: RunStart,
        mut execution: ExecutionRecord,
        kinds: &FileKinds,
        operations_max: usize,
    ) -> Result<Self, UnknownPath> {
        let of_nodes = execution.disks.operations.into_iter();
        let of_nodes =
            of_nodes.map(|(node, operations)| operations.into_iter().map(move |operation| (node, operation)));
        let mut operations = of_nodes
            .kmerge_by(|one, other| one.1.time_ns() < other.1.time_ns())
            .collect_vec();

        let count_until = |time_ns| operations.partition_point(|(_, operation)| operation.time_ns() <= time_ns);
        let first_response_ns = execution.steps.first().map_or(0, |step| step.binding_ns);
        let limit = count_until(first_response_ns).min(START_OPERATIONS_MAX) + operations_max;
        let cut_ns = operations
            .get(limit)
            .map(|(_, first_dropped)| first_dropped.time_ns() - 1);
        let cut_ns = cut_ns.into_iter().chain(execution.disks.overflowed_at).min();
        let end_ns = cut_ns.unwrap_or(u64::MAX).min(execution.end_ns);
        operations.truncate(count_until(end_ns));
        operations.iter_mut().for_each(|(_, operation)| kinds.label(operation));

        // The disk sees a store to mapped memory only after the response that it preceded.
        for step in &mut execution.steps {
            let later =
                &operations[operations.partition_point(|(_, operation)| operation.time_ns() <= step.binding_ns)..];
            let mapped = later.iter().take_while(|(_, operation)| operation.is_mapped_write());
            step.binding_ns = mapped
                .last()
                .map_or(step.binding_ns, |(_, operation)| operation.time_ns());
        }

        let tracks = start
            .disks
            .into_iter()
            .map(|(node, model)| Ok((node, NodeDiskRecording::new(node, model, &operations)?)));
        let has_mappings = operations.iter().any(|(_, operation)| operation.is_mapped_write())
            || start
                .origin
                .as_ref()
                .is_some_and(|origin| origin.recording.flushed_at.is_some());
        let joined = execution.disks.joined.map(|(node, _)| node);
        Ok(Self {
            kind: start.kind,
            joined: joined.or(start.origin.as_ref().and_then(|origin| origin.recording.joined)),
            origin: start.origin,
            disks: tracks.try_collect()?,
            operations,
            steps: execution.steps.into_iter().map(Arc::new).collect(),
            tour: execution.tour,
            is_truncated: cut_ns.is_some(),
            flushed_at: has_mappings.then_some(execution.disks.flushed_at),
            keys: execution.keys,
            setup_end_ns: execution.setup_end_ns,
            end_ns,
        })
    }

    pub(crate) fn nodes(&self) -> impl Iterator<Item = NodeId> {
        self.disks.keys().copied()
    }

    pub(crate) fn is_cluster(&self) -> bool {
        self.disks.len() > 1
    }

    /// Returns the number of runs up to this one.
    pub(crate) fn run_count(&self) -> u32 {
        1 + self.origin.as_ref().map_or(0, |origin| origin.recording.run_count())
    }

    /// Returns the indexes of a node's operations before a position, and of those after it.
    pub(crate) fn split_operations_at(&self, node: NodeId, position: usize) -> (&[usize], &[usize]) {
        let indexes = &self.disks[&node].indexes;
        indexes.split_at(indexes.partition_point(|index| *index < position))
    }

    pub(crate) fn operation(&self, index: usize) -> &FileOperation {
        &self.operations[index].1
    }

    /// Returns a node's last operation before a position.
    pub(crate) fn last_operation(&self, node: NodeId, position: usize) -> Option<&FileOperation> {
        Some(self.operation(*self.split_operations_at(node, position).0.last()?))
    }

    pub(crate) fn operation_kind_before(&self, node: NodeId, position: usize) -> String {
        self.last_operation(node, position)
            .map_or("start".to_owned(), FileOperation::kind)
    }

    /// Returns a node's disk at a position.
    pub(crate) fn disk_model_at(&self, node: NodeId, position: usize) -> DiskModel {
        let track = &self.disks[&node];
        let (before, _) = self.split_operations_at(node, position);
        let checkpoint = before.len() / track.stride;
        let mut model = track.checkpoints[checkpoint].clone();
        for index in &before[checkpoint * track.stride..] {
            model.apply(self.operation(*index)).expect("it was applied before");
        }

        // Its kernel writes old changes back while the other nodes work.
        if let Some(last) = before.last() {
            let idle_ns = self.operation(position - 1).time_ns() - self.operation(*last).time_ns();
            model.wait(Duration::from_nanos(idle_ns));
        }
        model
    }

    /// Calls `visit` for the start and after each operation, with the position, and that node and its disk. It leaves out
    /// the workload's setup.
    pub(crate) fn for_each_position(&self, mut visit: impl FnMut(usize, NodeId, &DiskModel)) {
        for (&node, track) in &self.disks {
            let mut model = track.checkpoints[0].clone();
            if self.is_after_setup(0) {
                visit(0, node, &model);
            }
            for &index in &track.indexes {
                model.apply(self.operation(index)).expect("it was applied before");
                if self.is_after_setup(index + 1) {
                    visit(index + 1, node, &model);
                }
            }
        }
    }

    fn is_after_setup(&self, position: usize) -> bool {
        self.time_ns(position) >= self.setup_end_ns
    }

    pub(crate) fn time_ns(&self, position: usize) -> u64 {
        self.operations
            .get(position)
            .map_or(self.end_ns, |(_, next)| next.time_ns() - 1)
    }

    pub(crate) fn position_at(&self, time_ns: u64) -> usize {
        self.operations
            .partition_point(|(_, operation)| operation.time_ns() <= time_ns)
    }

    /// Returns the step of the tour in which the operation before a position happened.
    pub(crate) fn tour_step_at(&self, position: usize) -> Option<&StepRecord> {
        let time_ns = self.operation(position.checked_sub(1)?).time_ns();
        self.tour.step_at(time_ns)
    }

    /// Returns an estimate of the memory that it takes, in bytes.
    pub(crate) fn estimated_memory_bytes(&self) -> u64 {
        let written = self.operations.iter().filter_map(|(_, operation)| operation.written());
        let bytes = written.map(|range| range.end - range.start).sum::<u64>() + 100 * self.operations.len() as u64;
        ((self.disks.len() as u64) << 20) + 4 * bytes
    }
}

impl NodeDiskRecording {
    fn new(node: NodeId, mut model: DiskModel, operations: &[(NodeId, FileOperation)]) -> Result<Self, UnknownPath> {
        let indexes = operations.iter().positions(|(owner, _)| *owner == node).collect_vec();
        let stride = indexes.len().div_ceil(CHECKPOINTS_MAX).max(8);
        let mut checkpoints = vec![model.clone()];
        for chunk in indexes.chunks(stride) {
            chunk.iter().try_for_each(|index| model.apply(&operations[*index].1))?;
            checkpoints.push(model.clone());
        }
        Ok(Self {
            indexes,
            checkpoints,
            stride,
        })
    }
}

impl CrashState {
    /// Returns the disk of the node that the crash is aimed at, right before it.
    pub(crate) fn target_disk_model(&self) -> DiskModel {
        self.recording.disk_model_at(self.node, self.position)
    }

    /// Returns each node with its disk and its loss, starting with the one that the crash is aimed at.
    pub(crate) fn disks(&self) -> Vec<(NodeId, DiskModel, Loss)> {
        let nodes = self.recording.nodes().sorted_by_key(|node| *node != self.node);
        let disks = nodes.map(|node| {
            let model = self.recording.disk_model_at(node, self.position);
            let loss = match self.others.get(&node) {
                Some(level) => model.unsynced().loss(*level, &LossPattern::Everything),
                None if node == self.node => self.loss.clone(),
                None => Loss::new(),
            };
            (node, model, loss)
        });
        disks.collect()
    }

    pub(crate) fn files(&self) -> ClusterFiles {
        self.disks()
            .into_iter()
            .map(|(node, model, loss)| (node, model.state(&loss)))
            .collect()
    }

    /// Returns true if level `ext4` allows its files, and those of the crash before it.
    pub(crate) fn is_possible_on_ext4(&self) -> bool {
        let is_allowed = |(_, model, loss): (NodeId, DiskModel, Loss)| {
            let on_ext4 = model.unsynced().restrict(Level::Ext4, &loss);
            on_ext4 == loss || model.state(&on_ext4).digest() == model.state(&loss).digest()
        };
        self.disks().into_iter().all(is_allowed) && self.recording.origin.as_ref().is_none_or(Self::is_possible_on_ext4)
    }

    /// Returns the state at the same position with another loss.
    pub(crate) fn with_loss(&self, loss: Loss) -> Self {
        Self { loss, ..self.clone() }
    }

    /// Returns the earliest state of the workload that has led to this one. It loses nothing, and starts all nodes.
    pub(crate) fn state_before_workload(&self) -> Self {
        if let Some(origin) = &self.recording.origin {
            return origin.state_before_workload();
        }
        Self {
            position: self.recording.position_at(self.recording.setup_end_ns),
            others: BTreeMap::new(),
            order: self.order.all_at_once(),
            ..self.with_loss(Loss::new())
        }
    }

    /// Returns the closest state that level `ext4` allows.
    pub(crate) fn closest_ext4_state(&self) -> Self {
        Self {
            others: self.others.keys().map(|node| (*node, Level::Ext4)).collect(),
            ..self.with_loss(self.target_disk_model().unsynced().restrict(Level::Ext4, &self.loss))
        }
    }

    /// Returns the state with the same loss at an earlier position, if there is one.
    pub(crate) fn at_earlier_position(&self, position: usize, level: Level) -> Option<Self> {
        let earlier = self.recording.disk_model_at(self.node, position);
        let loss = self
            .target_disk_model()
            .unsynced()
            .backdate(&self.loss, earlier.unsynced())?;
        let is_possible = self.recording.is_after_setup(position) && earlier.unsynced().restrict(level, &loss) == loss;
        is_possible.then(|| Self {
            position,
            ..self.with_loss(loss)
        })
    }

    /// Returns the step of the tour in which its first crash happened.
    pub(crate) fn tour_step(&self) -> Option<&TourStep> {
        match &self.recording.origin {
            Some(origin) => origin.tour_step(),
            None => Some(&self.recording.tour_step_at(self.position)?.step),
        }
    }

    /// Returns the operations of the clients up to the crash. Those that were open are indeterminate.
    ///
    /// What a program reads after a plain kill may not be durable yet. Unless `trusts_reads`, those reads count as
    /// indeterminate, so that only the loss of an acknowledged write is a violation.
    pub(crate) fn client_operations(&self, trusts_reads: bool) -> Vec<Arc<ClientOperation>> {
        let recording = &self.recording;
        // After a flush, a store can acknowledge writes to mapped memory without any file operation.
        let flush = recording
            .flushed_at
            .iter()
            .flatten()
            .rfind(|time_ns| recording.position_at(**time_ns) == self.position);
        let now_ns = flush.copied().unwrap_or(u64::MAX).min(recording.time_ns(self.position));

        let mut steps =
            (recording.origin.as_ref()).map_or_else(Vec::new, |origin| origin.client_operations(trusts_reads));
        for step in recording.steps.iter().take_while(|step| step.invoked_ns <= now_ns) {
            let is_doubted = !trusts_reads && step.is_read_back && recording.kind == CrashKind::AfterKill;
            steps.push(match step.binding_ns > now_ns || is_doubted {
                true => Arc::new(step.interrupted_at(now_ns)),
                false => Arc::clone(step),
            });
        }
        steps
    }

    pub(crate) fn to_recovery_input(&self, level: Level) -> RecoveryInput {
        RecoveryInput {
            files: self.files(),
            order: self.order.clone(),
            before: self.client_operations(level == Level::Posix),
            keys: self.recording.keys.clone(),
            depth: self.recording.run_count(),
            joined: self.recording.joined,
        }
    }
}

/// Returns the only positions at which a recording may be cut, if not all are fair. Elsewhere, a state would lack stores to
/// mapped memory, which only a power failure loses.
pub(super) fn valid_crash_positions(recording: &Recording, plan: &CrashPlan) -> Option<BTreeSet<usize>> {
    let flushes = recording.flushed_at.as_ref().filter(|_| !plan.fails_power)?;
    Some(flushes.iter().map(|time_ns| recording.position_at(*time_ns)).collect())
}
