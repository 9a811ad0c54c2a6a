//! Computes a report's statistics on operations, faults and leaders.

use std::collections::{BTreeMap, BTreeSet};

use hdrhistogram::Histogram;
use tribunal_history::report::{FaultSummary, FunctionCounts, LeaderSpan};
use tribunal_history::time::is_time;
use tribunal_history::{Ending, Event, NemesisAction, NemesisEvent, NodeState, Operation, ProcessId, Select};

/// Counts operations by function, in alphabetical order, with the latencies of those that succeeded. The median and the
/// 99th percentile come from a histogram with three significant digits; the maximum is exact.
pub fn function_counts(operations: &[Operation]) -> Vec<FunctionCounts> {
    let mut tallies: BTreeMap<&str, FunctionTally> = BTreeMap::new();
    for operation in operations {
        tallies.entry(&operation.function).or_default().add(
            operation.ending,
            operation.invoked_ns,
            operation.completed_ns,
        );
    }
    tallies
        .into_iter()
        .map(|(function, tally)| tally.finish(function))
        .collect()
}

/// Counts the operations of a history while it is read, with the same result as [`function_counts`].
#[derive(Default)]
pub struct Counting {
    /// The index of each function's tally.
    functions: BTreeMap<String, usize>,
    tallies: Vec<FunctionTally>,
    /// The tally and the time of each process's open operation.
    open: BTreeMap<ProcessId, (usize, u64)>,
    processes: BTreeSet<ProcessId>,
    /// Number of processes whose operation was indeterminate.
    given_up: usize,
    clients: usize,
    nodes: usize,
}

impl Counting {
    /// Processes the next event.
    pub fn event(&mut self, event: &Event) {
        let (process, ending, time_ns) = match event {
            Event::Invoke(invocation) => {
                let tally = self.functions.get(&invocation.function).copied().unwrap_or_else(|| {
                    self.functions.insert(invocation.function.clone(), self.tallies.len());
                    self.tallies.push(FunctionTally::default());
                    self.tallies.len() - 1
                });
                self.open.insert(invocation.process, (tally, invocation.time_ns));
                self.nodes = self.nodes.max(usize::from(invocation.node.0));
                if self.processes.insert(invocation.process) {
                    self.clients = self.clients.max(self.processes.len().saturating_sub(self.given_up));
                }
                return;
            }
            Event::Ok(end) => (end.process, Ending::Ok, end.time_ns),
            Event::Fail(end) => (end.process, Ending::Fail, end.time_ns),
            Event::Info(end) => {
                self.given_up += 1;
                (end.process, Ending::Info, end.time_ns)
            }
            _ => return,
        };
        if let Some((tally, invoked_ns)) = self.open.remove(&process) {
            self.tallies[tally].add(ending, invoked_ns, Some(time_ns));
        }
    }

    /// Returns the maximum number of concurrent clients. A process ends with an indeterminate operation, and its client
    /// continues as another one, so there may be many more processes than clients.
    pub fn clients(&self) -> usize {
        self.clients
    }

    /// Returns the highest node number in a request; 0 if none is known.
    pub fn nodes(&self) -> usize {
        self.nodes
    }

    /// Returns the counts; open operations are indeterminate.
    pub fn finish(mut self) -> Vec<FunctionCounts> {
        for (tally, invoked_ns) in self.open.into_values() {
            self.tallies[tally].add(Ending::Info, invoked_ns, None);
        }
        let finish = |(function, tally): (String, usize)| std::mem::take(&mut self.tallies[tally]).finish(&function);
        self.functions.into_iter().map(finish).collect()
    }
}

/// The operations of one function so far.
#[derive(Default)]
struct FunctionTally {
    /// By ending.
    endings: [u64; 3],
    latencies_us: Vec<u64>,
}

impl FunctionTally {
    fn add(&mut self, ending: Ending, invoked_ns: u64, completed_ns: Option<u64>) {
        self.endings[ending as usize] += 1;
        if let (Ending::Ok, Some(completed_ns)) = (ending, completed_ns.filter(|_| is_time(invoked_ns))) {
            // The clock of an imported history may go backwards.
            self.latencies_us.push(completed_ns.saturating_sub(invoked_ns) / 1_000);
        }
    }

    fn finish(self, function: &str) -> FunctionCounts {
        let of = |ending: Ending| self.endings[ending as usize];
        FunctionCounts {
            function: function.to_owned(),
            ok: of(Ending::Ok),
            fail: of(Ending::Fail),
            info: of(Ending::Info),
            latency_us: quantiles(&self.latencies_us),
        }
    }
}

/// Returns median, 99th percentile and maximum; none for an empty slice.
fn quantiles(values: &[u64]) -> Option<[u64; 3]> {
    let max = *values.iter().max()?;
    // The histogram's maximum must be at least two; its size depends on it.
    let mut histogram: Histogram<u64> =
        Histogram::new_with_max(max.max(2), 3).expect("three digits and a maximum of at least 2 are allowed");
    for value in values {
        histogram.saturating_record(*value);
    }
    let quantile = |q| histogram.value_at_quantile(q).min(max);
    Some([quantile(0.5), quantile(0.99), max])
}

/// Returns the leaders that were seen, and for how long: until another leader was seen, its process ended, or `end_ns`, in
/// nanoseconds since the start of the run. A leader that restarts begins as a follower (Raft §5.2), so a span never
/// continues after a restart. A claim to lead an older term than one already seen comes from a deposed leader, and is
/// left out.
pub fn leader_spans(events: &[Event], end_ns: u64) -> Vec<LeaderSpan> {
    let mut spans: Vec<LeaderSpan> = Vec::new();
    let mut leads = false;
    for event in events {
        match event {
            Event::Leader(seen) => {
                if let Some(last) = spans.last_mut() {
                    if seen.term.0 < last.term || (seen.term.0, seen.node) == (last.term, last.node) {
                        continue;
                    }
                    if leads {
                        last.end_ns = seen.time_ns.max(last.start_ns);
                    }
                }
                spans.push(LeaderSpan {
                    node: seen.node,
                    term: seen.term.0,
                    start_ns: seen.time_ns,
                    end_ns: end_ns.max(seen.time_ns),
                });
                leads = true;
            }
            Event::Node(change) if matches!(change.state, NodeState::Killed | NodeState::Exited) => {
                if let Some(last) = spans.last_mut().filter(|last| leads && last.node == change.node) {
                    last.end_ns = change.time_ns.max(last.start_ns);
                    leads = false;
                }
            }
            _ => {}
        }
    }
    spans
}

/// Summarizes the nemesis events of each fault, in order of their start, with the number of operations that succeeded
/// while it was active. `end_ns` is the end of the run in nanoseconds since its start, for faults without an end.
///
/// A fault aimed at the leader before any was seen hit the substitute node, and is reported as aimed at that node.
pub fn fault_summaries(events: &[Event], end_ns: u64) -> Vec<FaultSummary> {
    let mut oks_ns: Vec<u64> = Vec::new();
    let mut faults: BTreeMap<u32, FaultSummary> = BTreeMap::new();
    let mut has_leader = false;
    for event in events {
        match event {
            Event::Ok(completion) => oks_ns.push(completion.time_ns),
            Event::Leader(_) => has_leader = true,
            Event::Nemesis(event) => {
                let fault = faults.entry(event.step).or_insert_with(|| new_fault_summary(event));
                add_nemesis_event(fault, event);
                if !has_leader && matches!(fault.fault.select(), Select::Leader { .. } | Select::Follower { .. }) {
                    fault.fault = event.fault.clone().aimed_at(fault.nodes.clone());
                }
            }
            _ => {}
        }
    }
    oks_ns.sort_unstable();
    let mut faults: Vec<FaultSummary> = faults.into_values().collect();
    for fault in &mut faults {
        let from = oks_ns.partition_point(|ns| *ns < fault.start_ns);
        let to = oks_ns.partition_point(|ns| *ns <= fault.stop_ns.unwrap_or(end_ns));
        fault.ok_meanwhile = to.saturating_sub(from) as u64;
    }
    faults.sort_by_key(|fault| (fault.start_ns, fault.step));
    faults
}

/// Counts the operations that succeed during each fault, for a history that is too long to keep its operations.
#[derive(Clone, Debug, Default)]
pub struct FaultSuccesses {
    total: u64,
    /// For each step, the total at its start and at its end.
    steps: BTreeMap<u32, (u64, Option<u64>)>,
}

impl FaultSuccesses {
    /// Counts the next event of the history.
    pub fn add(&mut self, event: &Event) {
        match event {
            Event::Ok(_) => self.total += 1,
            Event::Nemesis(event) => {
                let (_, at_end) = self.steps.entry(event.step).or_insert((self.total, None));
                match event.action {
                    NemesisAction::Stop => *at_end = Some(self.total),
                    NemesisAction::Error => _ = at_end.get_or_insert(self.total),
                    NemesisAction::Start | NemesisAction::Effective | NemesisAction::NoEffect => {}
                }
            }
            _ => {}
        }
    }

    /// Corrects summaries that were made without all operations. Faults that were not counted here stay as they are.
    pub fn apply_to(&self, faults: &mut [FaultSummary]) {
        for fault in faults {
            if let Some((at_start, at_end)) = self.steps.get(&fault.step) {
                fault.ok_meanwhile = at_end.unwrap_or(self.total) - at_start;
            }
        }
    }
}

/// Creates the summary of a fault from its first event.
fn new_fault_summary(event: &NemesisEvent) -> FaultSummary {
    FaultSummary {
        step: event.step,
        kind: event.kind,
        fault: event.fault.clone(),
        nodes: event.nodes.clone(),
        start_ns: event.time_ns,
        stop_ns: None,
        effective: false,
        detail: "no evidence of an effect was recorded".to_owned(),
        ok_meanwhile: 0,
    }
}

/// Adds an event to the summary of its fault.
fn add_nemesis_event(fault: &mut FaultSummary, event: &NemesisEvent) {
    if !event.nodes.is_empty() {
        fault.nodes.clone_from(&event.nodes);
    }
    match event.action {
        NemesisAction::Start => {}
        NemesisAction::Effective => {
            fault.effective = true;
            fault.detail.clone_from(&event.detail);
        }
        NemesisAction::NoEffect => fault.detail = format!("no effect ({})", event.detail),
        NemesisAction::Error => {
            fault.detail = format!("not injected ({})", event.detail);
            fault.stop_ns.get_or_insert(event.time_ns);
        }
        NemesisAction::Stop => fault.stop_ns = Some(event.time_ns),
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::event::{Completion, Invocation, LeaderEvent, NodeEvent};
    use tribunal_history::{Fault, Incarnation, NodeId, ProcessId, Seq, Term, Value};

    use super::*;

    fn operation(function: &str, ending: Ending, latency_us: Option<u64>) -> Operation {
        Operation {
            process: ProcessId(0),
            node: NodeId(1),
            function: function.to_owned(),
            input: Value::Null,
            invoked: Seq(0),
            invoked_ns: 1_000,
            ending,
            completed: latency_us.map(|_| Seq(1)),
            completed_ns: latency_us.map(|us| 1_000 + us * 1_000),
            output: Value::Null,
            revision: None,
            term: None,
            member: None,
            cause: None,
        }
    }

    #[test]
    fn latency_counts_only_ok_operations() {
        let mut operations: Vec<Operation> = (1..=100)
            .map(|us| operation("write", Ending::Ok, Some(us * 10)))
            .collect();
        operations.push(operation("write", Ending::Info, Some(9_000_000)));
        operations.push(operation("read", Ending::Fail, None));
        let counts = function_counts(&operations);
        assert_eq!(counts.len(), 2);
        assert_eq!(
            (counts[0].function.as_str(), counts[0].fail, counts[0].latency_us),
            ("read", 1, None)
        );
        assert_eq!((counts[1].ok, counts[1].info, counts[1].total()), (100, 1, 101));
        assert_eq!(counts[1].latency_us, Some([500, 990, 1_000]));
    }

    #[test]
    fn handles_empty_and_zero_latencies() {
        assert_eq!(function_counts(&[]), []);
        let counts = function_counts(&[operation("read", Ending::Ok, Some(0))]);
        assert_eq!(counts[0].latency_us, Some([0, 0, 0]));
    }

    #[test]
    fn client_with_new_process_id_is_counted_once() {
        let invoke = |seq, process| {
            Event::Invoke(Invocation {
                seq: Seq(seq),
                time_ns: seq,
                process: ProcessId(process),
                node: NodeId(1),
                function: "read".to_owned(),
                input: Value::Null,
            })
        };
        let info = |seq, process| Event::Info(Completion::new(Seq(seq), seq, ProcessId(process)));
        let events = [
            invoke(0, 0),
            invoke(1, 1),
            info(2, 0),
            invoke(3, 2),
            info(4, 2),
            invoke(5, 3),
        ];
        let mut counting = Counting::default();
        for event in &events {
            counting.event(event);
        }
        assert_eq!((counting.clients(), counting.nodes()), (2, 1));
    }

    fn leader(time_ns: u64, node: u16, term: u64) -> Event {
        Event::Leader(LeaderEvent {
            seq: Seq(time_ns),
            time_ns,
            node: NodeId(node),
            term: Term(term),
        })
    }

    #[test]
    fn leader_span_ends_at_new_leader_or_process_exit() {
        let killed = Event::Node(NodeEvent {
            seq: Seq(60),
            time_ns: 60,
            node: NodeId(3),
            incarnation: Incarnation(0),
            state: NodeState::Killed,
            detail: String::new(),
        });
        let events = [
            leader(10, 1, 1),
            leader(20, 1, 1),
            leader(50, 3, 2),
            leader(55, 1, 1), // from the deposed leader
            killed,
            leader(80, 2, 3),
        ];
        let spans: Vec<_> = leader_spans(&events, 100)
            .iter()
            .map(|span| (span.node.0, span.term, span.start_ns, span.end_ns))
            .collect();
        assert_eq!(spans, [(1, 1, 10, 50), (3, 2, 50, 60), (2, 3, 80, 100)]);
    }

    fn nemesis(time_ns: u64, step: u32, action: NemesisAction, detail: &str) -> Event {
        let fault = Fault::Kill {
            select: Select::Leader { otherwise: NodeId(1) },
        };
        Event::Nemesis(NemesisEvent {
            seq: Seq(time_ns),
            time_ns,
            step,
            action,
            kind: fault.kind(),
            fault,
            nodes: vec![NodeId(2)],
            detail: detail.to_owned(),
        })
    }

    fn ok(time_ns: u64) -> Event {
        Event::Ok(Completion::new(Seq(time_ns), time_ns, ProcessId(0)))
    }

    #[test]
    fn fault_summary_has_start_end_and_effect() {
        use NemesisAction::{Effective, Error, NoEffect, Start, Stop};
        let events = [
            ok(5),
            nemesis(10, 0, Start, ""),
            ok(11),
            nemesis(12, 0, Effective, "exit status: killed by signal 9"),
            ok(15),
            nemesis(20, 0, Stop, "started again"),
            nemesis(30, 1, Start, ""),
            nemesis(31, 1, NoEffect, "no bytes were blocked"),
            ok(40),
            nemesis(50, 2, Error, "not permitted"),
        ];
        let faults = fault_summaries(&events, 100);
        let reported: Vec<_> = faults
            .iter()
            .map(|fault| {
                (
                    fault.start_ns,
                    fault.stop_ns,
                    fault.effective,
                    fault.ok_meanwhile,
                    fault.detail.as_str(),
                )
            })
            .collect();
        assert_eq!(
            reported,
            [
                (10, Some(20), true, 2, "exit status: killed by signal 9"),
                (30, None, false, 1, "no effect (no bytes were blocked)"),
                (50, Some(50), false, 0, "not injected (not permitted)"),
            ]
        );

        // A history that keeps no operations gets the same summaries.
        let mut successes = FaultSuccesses::default();
        events.iter().for_each(|event| successes.add(event));
        let kept = Vec::from_iter(events.into_iter().filter(|event| !matches!(event, Event::Ok(_))));
        let mut streamed = fault_summaries(&kept, 100);
        successes.apply_to(&mut streamed);
        assert_eq!(streamed, faults);
    }

    #[test]
    fn only_observed_leader_is_labeled_leader() {
        let events = [
            nemesis(10, 0, NemesisAction::Start, ""),
            leader(20, 2, 1),
            nemesis(30, 1, NemesisAction::Start, ""),
        ];
        let faults = fault_summaries(&events, 100);
        let aims: Vec<&Select> = faults.iter().map(|fault| fault.fault.select()).collect();
        let nodes = vec![NodeId(2)];
        let otherwise = NodeId(1);
        assert_eq!(aims, [&Select::Nodes { nodes }, &Select::Leader { otherwise }]);
    }
}
