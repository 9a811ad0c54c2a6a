//! A recorded run of the node, its crash states, and the history that leads to each.

use std::collections::BTreeSet;
use std::sync::Arc;

use tribunal_history::{Cause, CauseCode, Event, Invocation, NodeId, Phase, PhaseEvent, ProcessId, Seq};
use tribunal_workload::Completion;
use tribunal_world_process::disk::FileOperation;
use tribunal_world_process::disk::model::{DiskModel, Level, Loss, UnknownPath};

use super::execute::{ClientStep, Execution};

/// Number of models that a recording keeps, so that the one at any position takes few operations to rebuild.
const CHECKPOINTS_MAX: usize = 64;

/// Number of file operations, from the first response on, after which the rest of a recording is ignored.
pub(super) const OPERATIONS_MAX: usize = 20_000;

/// Number of file operations before the first response that do not count toward that limit.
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

/// A run of the node.
pub(super) struct Recording {
    pub kind: CrashKind,
    /// The state that the run began with, unless it is a workload.
    pub origin: Option<CrashState>,
    pub operations: Vec<FileOperation>,
    pub steps: Vec<Arc<ClientStep>>,
    pub keys: BTreeSet<String>,
    pub is_truncated: bool,
    setup_end: u64,
    /// The model before every `stride`-th operation.
    checkpoints: Vec<DiskModel>,
    stride: usize,
}

/// A power failure in a recording.
#[derive(Clone)]
pub(super) struct CrashState {
    pub recording: Arc<Recording>,
    /// The number of file operations before it.
    pub position: usize,
    pub loss: Loss,
}

impl Recording {
    /// Creates the recording of a run that began with the disk `model`.
    pub fn new(
        kind: CrashKind,
        origin: Option<CrashState>,
        mut model: DiskModel,
        mut execution: Execution,
    ) -> Result<Self, UnknownPath> {
        let first_response = execution.steps.first().map_or(0, |step| step.span.1);
        let of_start = execution
            .operations
            .partition_point(|operation| operation.end() <= first_response);
        let limit = of_start.min(START_OPERATIONS_MAX) + OPERATIONS_MAX;
        let is_truncated = execution.operations.len() > limit;
        execution.operations.truncate(limit);

        let operations = execution.operations;
        let stride = operations.len().div_ceil(CHECKPOINTS_MAX).max(8);
        let mut checkpoints = vec![model.clone()];
        for chunk in operations.chunks(stride) {
            chunk.iter().try_for_each(|operation| model.apply(operation))?;
            checkpoints.push(model.clone());
        }
        // The disk sees a store to mapped memory only after the response that it preceded.
        for step in execution.steps.iter_mut().filter(|step| step.completion.is_some()) {
            let later = &operations[operations.partition_point(|operation| operation.end() <= step.span.1)..];
            let mapped = later.iter().take_while(|operation| operation.is_mapped_write());
            step.span.1 = mapped.last().map_or(step.span.1, FileOperation::end);
        }
        Ok(Self {
            kind,
            origin,
            operations,
            steps: execution.steps.into_iter().map(Arc::new).collect(),
            keys: execution.keys,
            is_truncated,
            setup_end: execution.setup_end,
            checkpoints,
            stride,
        })
    }

    /// Returns the number of runs up to this one.
    pub fn depth(&self) -> u32 {
        1 + self.origin.as_ref().map_or(0, |origin| origin.recording.depth())
    }

    /// Returns the model after `position` operations.
    pub fn model(&self, position: usize) -> DiskModel {
        let mut model = self.checkpoints[position / self.stride].clone();
        for operation in &self.operations[position / self.stride * self.stride..position] {
            model.apply(operation).expect("it was applied before");
        }
        model
    }

    /// Calls `visit` with each position at which the power may fail, and with the model there.
    pub fn for_each_position(&self, mut visit: impl FnMut(usize, &DiskModel)) {
        let mut model = self.model(0);
        for position in 0..=self.operations.len() {
            if self.clock(position) >= self.setup_end {
                visit(position, &model);
            }
            if let Some(operation) = self.operations.get(position) {
                model.apply(operation).expect("it was applied before");
            }
        }
    }

    /// Returns the size of the recording after `position` operations.
    pub fn clock(&self, position: usize) -> u64 {
        position.checked_sub(1).map_or(0, |last| self.operations[last].end())
    }

    /// Returns the kind of the operation before a position.
    pub fn kind_before(&self, position: usize) -> String {
        position
            .checked_sub(1)
            .map_or("start".to_owned(), |last| self.operations[last].kind())
    }

    /// Returns an estimate of the memory that it takes, in bytes.
    pub fn bytes(&self) -> u64 {
        (1 << 20) + 4 * self.clock(self.operations.len())
    }
}

impl CrashState {
    /// Returns true if level `ext4` allows its files, and those of the crash before it.
    pub fn is_ext4(&self) -> bool {
        let model = self.model();
        let on_ext4 = model.unsynced().restrict(Level::Ext4, &self.loss);
        (on_ext4 == self.loss || model.state(&on_ext4).digest() == model.state(&self.loss).digest())
            && self.recording.origin.as_ref().is_none_or(Self::is_ext4)
    }

    /// Returns the disk right before the power failure.
    pub fn model(&self) -> DiskModel {
        self.recording.model(self.position)
    }

    /// Returns the state at the same position with another loss.
    pub fn with(&self, loss: Loss) -> Self {
        Self { loss, ..self.clone() }
    }

    /// Returns the state with the same loss at an earlier position, if there is one.
    pub fn backdated(&self, position: usize, level: Level) -> Option<Self> {
        let (recording, earlier) = (Arc::clone(&self.recording), self.recording.model(position));
        let loss = self.model().unsynced().backdate(&self.loss, earlier.unsynced())?;
        let is_possible =
            recording.clock(position) >= recording.setup_end && earlier.unsynced().restrict(level, &loss) == loss;
        is_possible.then_some(Self {
            recording,
            position,
            loss,
        })
    }

    /// Returns the client's operations up to the power failure, which is the last moment before the next file operation.
    ///
    /// What a program reads after a plain kill may not be durable yet. Unless `trusts_reads`, those reads count as
    /// indeterminate, so that only the loss of an acknowledged write is a violation.
    pub fn steps(&self, trusts_reads: bool) -> Vec<Arc<ClientStep>> {
        let (recording, now) = (&self.recording, self.recording.clock(self.position));
        let mut steps = (recording.origin.as_ref()).map_or_else(Vec::new, |origin| origin.steps(trusts_reads));
        for step in recording.steps.iter().take_while(|step| step.span.0 <= now) {
            let is_doubted = !trusts_reads && step.is_read_back && recording.kind == CrashKind::AfterKill;
            steps.push(match step.span.1 > now || is_doubted {
                true => Arc::new(ClientStep {
                    completion: None,
                    ..ClientStep::clone(step)
                }),
                false => Arc::clone(step),
            });
        }
        steps
    }
}

/// Returns the history of the operations before a crash, and of those of the recovery.
pub(super) fn history(before: &[Arc<ClientStep>], after: &[ClientStep]) -> Vec<Event> {
    let (mut events, mut process) = (Vec::new(), ProcessId(0));
    let seq = |events: &[Event]| Seq(events.len() as u64);
    for (index, step) in before.iter().map(|step| &**step).chain(after).enumerate() {
        let time_ns = step.times_ns.0;
        if index == before.len() {
            let (seq, phase) = (seq(&events), Phase::FinalReads);
            events.push(Event::Phase(PhaseEvent { seq, time_ns, phase }));
        }
        events.push(Event::Invoke(Invocation {
            seq: seq(&events),
            time_ns,
            process,
            node: NodeId(1),
            function: step.function.clone(),
            input: step.input.clone(),
        }));
        let mut end = tribunal_history::Completion::new(seq(&events), step.times_ns.1, process);
        let crashed = Completion::Info(Cause {
            code: CauseCode::ConnectionLost,
            text: "the node crashed".to_owned(),
        });
        events.push(match step.completion.clone().unwrap_or(crashed) {
            Completion::Ok(reply) => {
                (end.output, end.revision) = (reply.output, reply.revision);
                Event::Ok(end)
            }
            Completion::Fail(cause) => {
                end.cause = Some(cause);
                Event::Fail(end)
            }
            Completion::Info(cause) => {
                (end.cause, process) = (Some(cause), ProcessId(process.0 + 1));
                Event::Info(end)
            }
        });
    }
    events
}
