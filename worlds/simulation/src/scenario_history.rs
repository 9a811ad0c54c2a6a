//! The history of a scenario that has its own clients and faults, for the timeline of its report.

use std::collections::BTreeMap;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use tribunal_history::event::{Completion, Invocation, LeaderEvent, NemesisEvent, NodeEvent};
use tribunal_history::{Event, Fault, Incarnation, NemesisAction, NodeId, NodeState, ProcessId, Seq, Term, Value};
use tribunal_simulation::World as Simulator;
use tribunal_workload::{Access, Completion as Classified, Failure, classify};
use tribunal_world::ClusterRecorder;

/// Records a scenario that sends one request at a time.
pub(crate) struct ScenarioHistory {
    simulator: Simulator,
    recording: Mutex<Recording>,
}

#[derive(Default)]
struct Recording {
    events: Vec<Event>,
    /// The process of each node's client. It retires with an indeterminate request.
    processes: BTreeMap<NodeId, ProcessId>,
    process_count: u32,
}

impl ScenarioHistory {
    pub(crate) fn new(simulator: &Simulator) -> Arc<Self> {
        Arc::new(Self {
            simulator: simulator.clone(),
            recording: Mutex::default(),
        })
    }

    pub(crate) fn take_events(&self) -> Vec<Event> {
        std::mem::take(&mut self.lock().events)
    }

    pub(crate) fn invoked(&self, node: NodeId, function: &str, input: Value) {
        let process = self.process_of(node);
        let function = function.to_owned();
        self.record(|seq, time_ns| {
            Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node,
                function,
                input,
            })
        });
    }

    /// Ends the request to `node`.
    pub(crate) fn completed(&self, node: NodeId, access: Access, result: Result<Value, &Failure>) {
        let process = self.process_of(node);
        let result = result.map_err(|failure| classify(access, failure));
        if matches!(result, Err(Classified::Info(_))) {
            self.lock().processes.remove(&node);
        }
        self.record(|seq, time_ns| {
            let end = Completion::new(seq, time_ns, process);
            match result {
                Ok(output) => Event::Ok(Completion { output, ..end }),
                Err(Classified::Ok(_)) => Event::Ok(end),
                Err(Classified::Fail(cause)) => Event::Fail(Completion {
                    cause: Some(cause),
                    ..end
                }),
                Err(Classified::Info(cause)) => Event::Info(Completion {
                    cause: Some(cause),
                    ..end
                }),
            }
        });
    }

    /// Records the scenario's only fault, which lasts to its end.
    pub(crate) fn fault_started(&self, fault: &Fault, nodes: &[NodeId], detail: &str) {
        for action in [NemesisAction::Start, NemesisAction::Effective] {
            self.record(|seq, time_ns| {
                Event::Nemesis(NemesisEvent {
                    seq,
                    time_ns,
                    step: 0,
                    action,
                    kind: fault.kind(),
                    fault: fault.clone(),
                    nodes: nodes.to_vec(),
                    detail: detail.to_owned(),
                })
            });
        }
    }

    fn process_of(&self, node: NodeId) -> ProcessId {
        let recording = &mut *self.lock();
        *recording.processes.entry(node).or_insert_with(|| {
            recording.process_count += 1;
            ProcessId(recording.process_count - 1)
        })
    }

    fn record(&self, event: impl FnOnce(Seq, u64) -> Event) {
        let time_ns = u64::try_from(self.simulator.now().as_nanos()).unwrap_or(u64::MAX);
        let events = &mut self.lock().events;
        events.push(event(Seq(events.len() as u64), time_ns));
    }

    fn lock(&self) -> MutexGuard<'_, Recording> {
        self.recording.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ClusterRecorder for ScenarioHistory {
    fn node(&self, node: NodeId, incarnation: Incarnation, state: NodeState, detail: &str) {
        let detail = detail.to_owned();
        self.record(|seq, time_ns| {
            Event::Node(NodeEvent {
                seq,
                time_ns,
                node,
                incarnation,
                state,
                detail,
            })
        });
    }

    fn leader(&self, node: NodeId, term: Term) {
        self.record(|seq, time_ns| {
            Event::Leader(LeaderEvent {
                seq,
                time_ns,
                node,
                term,
            })
        });
    }
}
