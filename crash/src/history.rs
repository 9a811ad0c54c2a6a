//! The operations of the clients, and the history that spans a crash.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use itertools::Itertools as _;
use tribunal_harness::support::secrets::without_secrets;
use tribunal_history::{Cause, CauseCode, Event, Invocation, NodeId, Phase, PhaseEvent, ProcessId, Seq, Value};
use tribunal_workload::{Completion, Role};

/// The time that a history shows between a crash and the recovery, which really runs much later.
pub(super) const DOWNTIME_NS: u64 = 100_000_000;

/// An operation of a client. Its times are on the clock of the file operations.
#[derive(Clone, Debug)]
pub(super) struct ClientOperation {
    pub client: u32,
    pub node: NodeId,
    pub function: String,
    pub input: Value,
    pub role: Role,
    /// The result; none if the nodes went down first.
    pub completion: Option<Completion>,
    pub invoked_ns: u64,
    pub completed_ns: u64,
    /// The time from which on a crash must respect the result. That is later than its completion if the disk has seen its
    /// stores to mapped memory only afterward.
    pub binding_ns: u64,
    /// True for the reads with which a recovery begins.
    pub is_read_back: bool,
    /// True for the operations of a recovery before its last round of reads, if the store is only eventually consistent.
    /// They may be stale, and a client that follows the leader may never return to their node.
    pub is_provisional: bool,
}

impl ClientOperation {
    pub(crate) fn is_ok(&self) -> bool {
        matches!(self.completion, Some(Completion::Ok(_)))
    }

    pub(crate) fn is_acknowledged_write(&self) -> bool {
        self.is_ok() && self.role.is_write()
    }

    /// Returns the operation as it stands if the nodes go down at this time, before its result counts.
    pub(crate) fn interrupted_at(&self, time_ns: u64) -> Self {
        Self {
            completion: None,
            completed_ns: self.completed_ns.min(time_ns),
            ..self.clone()
        }
    }

    /// Returns the reason if it has ended without success.
    pub(crate) fn error(&self) -> Option<&str> {
        match self.completion.as_ref()? {
            Completion::Fail(cause) | Completion::Info(cause) => Some(&cause.text),
            Completion::Ok(_) => None,
        }
    }

    pub(crate) fn revision(&self) -> Option<i64> {
        match &self.completion {
            Some(Completion::Ok(reply)) => Some(reply.revision?.0),
            _ => None,
        }
    }
}

/// Returns the history of the operations before a crash, and of those of the recovery.
pub(super) fn build_history(before: &[Arc<ClientOperation>], after: &[ClientOperation]) -> Vec<Event> {
    let mut builder = HistoryBuilder::default();
    builder.add_operations(before.iter().map(|step| &**step), 0);

    let (provisional, last) = after.split_at(after.partition_point(|step| step.is_provisional));
    for (phase, steps) in [(Phase::Heal, provisional), (Phase::FinalReads, last)] {
        if !steps.is_empty() {
            builder.add_phase(phase, steps);
        }
    }
    builder.events
}

/// Returns the history of a workload, and of the liveness check after it.
pub(super) fn build_workload_history(workload: &[ClientOperation], liveness: Option<&[ClientOperation]>) -> Vec<Event> {
    let mut builder = HistoryBuilder::default();
    builder.add_operations(workload.iter(), 0);
    if let Some(steps) = liveness {
        builder.add_phase(Phase::Liveness, steps);
    }
    builder.events
}

/// Returns the acknowledged removals of keys that had a value. Only these leave something for a crash to bring back.
pub(super) fn effective_removals<'a>(
    steps: impl Iterator<Item = &'a ClientOperation>,
) -> impl Iterator<Item = &'a ClientOperation> {
    let mut present = BTreeSet::new();
    steps.filter(|step| step.is_acknowledged_write()).filter(move |step| {
        // The elements of a collection have no key.
        let key = step.input.get("key").or(step.input.get("value"));
        if step.role == Role::Removal {
            return present.remove(&key);
        }
        present.insert(key);
        false
    })
}

#[derive(Default)]
struct HistoryBuilder {
    events: Vec<Event>,
    /// The current process of each client. An indeterminate operation retires it.
    processes: BTreeMap<u32, ProcessId>,
    process_count: u32,
}

impl HistoryBuilder {
    fn next_seq(&self) -> Seq {
        Seq(self.events.len() as u64)
    }

    fn add_phase(&mut self, phase: Phase, steps: &[ClientOperation]) {
        let time_ns = self.events.last().map_or(0, Event::time_ns) + DOWNTIME_NS;
        let seq = self.next_seq();
        self.events.push(Event::Phase(PhaseEvent { seq, time_ns, phase }));
        self.add_operations(steps.iter(), time_ns);
    }

    /// Adds the events of these steps in their real order, with times that begin at `start_ns`.
    fn add_operations<'a>(&mut self, steps: impl Iterator<Item = &'a ClientOperation>, start_ns: u64) {
        let ends = steps.flat_map(|step| [(step.invoked_ns, false, step), (step.completed_ns, true, step)]);
        let ends = ends.sorted_by_key(|(time_ns, ..)| *time_ns).collect_vec();
        for &(time_ns, is_completion, step) in &ends {
            let time_ns = start_ns + (time_ns - ends[0].0);
            let process = *self.processes.entry(step.client).or_insert_with(|| {
                self.process_count += 1;
                ProcessId(self.process_count - 1)
            });
            let event = match is_completion {
                true => self.completion_event(step, process, time_ns),
                false => Event::Invoke(Invocation {
                    seq: self.next_seq(),
                    time_ns,
                    process,
                    node: step.node,
                    function: step.function.clone(),
                    input: step.input.clone(),
                }),
            };
            self.events.push(without_secrets(event));
        }
    }

    fn completion_event(&mut self, step: &ClientOperation, process: ProcessId, time_ns: u64) -> Event {
        let mut end = tribunal_history::Completion::new(self.next_seq(), time_ns, process);
        let crashed = || {
            Completion::Info(Cause {
                code: CauseCode::ConnectionLost,
                text: "the node crashed".to_owned(),
            })
        };
        match step.completion.clone().unwrap_or_else(crashed) {
            Completion::Ok(reply) => {
                end.output = reply.output;
                end.revision = reply.revision;
                Event::Ok(end)
            }
            Completion::Fail(cause) => {
                end.cause = Some(cause);
                Event::Fail(end)
            }
            Completion::Info(cause) => {
                end.cause = Some(cause);
                self.processes.remove(&step.client);
                Event::Info(end)
            }
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Ending;
    use tribunal_history::operation::pair;

    use super::*;

    #[test]
    fn history_keeps_concurrency_and_marks_open_requests_indeterminate() {
        let step = |client, invoked_ns, completed_ns, is_done: bool| ClientOperation {
            client,
            node: NodeId(1),
            function: "write".to_owned(),
            input: Value::Null,
            role: Role::Write,
            completion: is_done.then(|| Completion::Ok(Default::default())),
            invoked_ns,
            completed_ns,
            binding_ns: completed_ns,
            is_read_back: false,
            is_provisional: false,
        };
        let before = [step(0, 10, 40, false), step(1, 20, 30, true)].map(Arc::new);
        let operations = pair(&build_history(&before, &[step(0, 5, 6, true)])).expect("a valid history");

        let summary = operations.iter().map(|one| (one.process.0, one.invoked.0, one.ending));
        assert_eq!(
            summary.collect_vec(),
            [(0, 0, Ending::Info), (1, 1, Ending::Ok), (2, 5, Ending::Ok)]
        );
    }

    #[test]
    fn only_the_last_round_of_reads_is_final() {
        let step = |time_ns: u64, node, function: &str, value: i64, is_provisional| {
            let is_read = function == "read";
            let input = match is_read {
                true => serde_json::json!({"key": "k"}),
                false => serde_json::json!({"key": "k", "value": value}),
            };
            ClientOperation {
                client: u32::from(is_read),
                node: NodeId(node),
                function: function.to_owned(),
                input: serde_json::from_value(input).expect("a value"),
                role: if is_read { Role::Read } else { Role::Write },
                completion: Some(Completion::Ok(tribunal_workload::Reply {
                    output: if is_read { value.into() } else { Value::Null },
                    ..Default::default()
                })),
                invoked_ns: time_ns,
                completed_ns: time_ns + 1,
                binding_ns: time_ns + 1,
                is_read_back: false,
                is_provisional,
            }
        };
        let before = [step(10, 1, "write", 1, false), step(20, 1, "write", 2, false)].map(Arc::new);
        let outcome = |last_value| {
            // n2 is still replaying its log when the client moves on to the leader.
            let after = [step(30, 2, "read", 1, true), step(40, 3, "read", last_value, false)];
            let verdict = tribunal_checker::check(
                "eventual-register",
                &build_history(&before, &after),
                &Default::default(),
            );
            verdict.expect("a valid history").outcome
        };
        assert_eq!(outcome(2), tribunal_history::Outcome::Pass);
        assert_eq!(outcome(1), tribunal_history::Outcome::Fail);
    }
}
