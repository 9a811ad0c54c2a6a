//! Finds the time at which an outage began. A check proves it only for some part of its length, and often much later.

use std::collections::{BTreeMap, BTreeSet};
use std::ops::Range;

use tribunal_history::{Ending, Event, NemesisAction, NodeId, NodeState, Operation};

/// Longest time for which a request to a healthy cluster is taken to be open. A fault within it has interrupted it.
const IN_FLIGHT_NS: u64 = 250_000_000;

/// The beginning of an outage.
#[derive(Debug, PartialEq, Eq)]
pub(super) struct Onset {
    pub time_ns: u64,
    /// The nodes on which some function no longer succeeded.
    pub nodes: BTreeSet<NodeId>,
}

/// The requests of one function, or of one function on one node.
#[derive(Clone, Copy, Default)]
struct Streak {
    /// The invocation of the last one that succeeded.
    success_ns: Option<u64>,
    /// The invocations of the first and the last one since then.
    failures_ns: Option<(u64, u64)>,
}

impl Streak {
    fn add(&mut self, invoked_ns: u64, has_succeeded: bool) {
        if has_succeeded {
            self.success_ns = Some(invoked_ns);
            self.failures_ns = None;
        } else {
            self.failures_ns.get_or_insert((invoked_ns, invoked_ns)).1 = invoked_ns;
        }
    }

    /// Returns the first of the failures that last into the proved span. A function that never worked dates nothing.
    fn began_ns(&self, proved_ns: &Range<u64>) -> Option<u64> {
        let (first_ns, _) = self.failures_ns.filter(|(_, last_ns)| *last_ns >= proved_ns.start)?;
        Some(self.success_ns.map_or(first_ns.max(proved_ns.start), |_| first_ns))
    }
}

impl Onset {
    /// Returns the first of the requests that failed without interruption until the end of `proved_ns`.
    ///
    /// A node may serve reads while its writes fail, so each function counts separately. Single nodes count only if no
    /// function failed everywhere, since one that was cut off has failed earlier and for another reason.
    pub(super) fn find(operations: &[Operation], events: &[Event], proved_ns: &Range<u64>) -> Option<Self> {
        let mut of_cluster = BTreeMap::<&str, Streak>::new();
        let mut of_nodes = BTreeMap::<(NodeId, &str), Streak>::new();
        for one in operations.iter().take_while(|one| one.invoked_ns < proved_ns.end) {
            // The end of the outage completes the requests that have waited for it.
            let has_succeeded = one.ending == Ending::Ok && one.completed_ns.is_some_and(|ns| ns < proved_ns.end);
            let streaks = [
                of_cluster.entry(&one.function).or_default(),
                of_nodes.entry((one.node, &one.function)).or_default(),
            ];
            for streak in streaks {
                streak.add(one.invoked_ns, has_succeeded);
            }
        }

        let middle_ns = proved_ns.start.midpoint(proved_ns.end);
        let everywhere = of_cluster.values().filter(|streak| streak.success_ns < Some(middle_ns));
        let everywhere = everywhere.filter_map(|streak| streak.began_ns(proved_ns)).min();
        let nodes = of_nodes.iter();
        let nodes = Vec::from_iter(nodes.filter_map(|((node, _), streak)| Some((*node, streak.began_ns(proved_ns)?))));

        // The other nodes may only have been left without requests.
        let serving = of_nodes
            .iter()
            .filter(|(_, streak)| streak.success_ns >= Some(proved_ns.start));
        let is_partial = serving
            .map(|((node, _), _)| node)
            .any(|node| nodes.iter().all(|(stuck, _)| stuck != node));
        let on_a_node = nodes.iter().map(|(_, began_ns)| *began_ns).min();
        let first_ns = everywhere.filter(|_| !is_partial).or(on_a_node)?;

        // The lanes open at this time, and must show the fault that has interrupted the request.
        let soon_after = |time_ns: u64, is_wanted: fn(&Event) -> bool| {
            let mut times = events.iter().filter(|event| is_wanted(event)).map(Event::time_ns);
            times
                .find(|ns| (time_ns..time_ns + IN_FLIGHT_NS).contains(ns))
                .unwrap_or(time_ns)
        };
        let fault_ns = soon_after(
            first_ns,
            |event| matches!(event, Event::Nemesis(event) if event.action == NemesisAction::Start),
        );
        let stops_node = |event: &Event| matches!(event, Event::Node(event) if matches!(event.state, NodeState::Killed | NodeState::Paused));
        Some(Self {
            time_ns: soon_after(fault_ns, stops_node),
            nodes: nodes.into_iter().map(|(node, _)| node).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::operation::pair;
    use tribunal_history::{Completion, Invocation, ProcessId, Seq, Value};

    use super::*;

    const SECOND: u64 = 1_000_000_000;

    /// Returns the second and the nodes of the onset, in 20 seconds with a read and a write on each of three nodes.
    fn onset(proved: Range<u64>, fails: impl Fn(u64, u16, &str) -> bool) -> Option<(u64, Vec<u16>)> {
        let mut events = Vec::new();
        for (second, node, function) in itertools::iproduct!(0..20, 1..=3, ["read", "write"]) {
            let time_ns = second * SECOND;
            let process = ProcessId(0);
            let seq = Seq(events.len() as u64);
            events.push(Event::Invoke(Invocation {
                seq,
                time_ns,
                process,
                node: NodeId(node),
                function: function.to_owned(),
                input: Value::Null,
            }));
            let end = if fails(second, node, function) {
                Event::Fail
            } else {
                Event::Ok
            };
            events.push(end(Completion::new(Seq(seq.0 + 1), time_ns, process)));
        }

        let operations = pair(&events).expect("a history");
        let onset = Onset::find(&operations, &events, &(proved.start * SECOND..proved.end * SECOND))?;
        Some((onset.time_ns / SECOND, onset.nodes.iter().map(|node| node.0).collect()))
    }

    #[test]
    fn outage_begins_with_the_first_of_the_uninterrupted_failures() {
        // An earlier outage has ended, and n1 was cut off before this one.
        let writes = |second, node, function: &str| {
            second == 1 || (node == 1 && second >= 4) || (function == "write" && (6..16).contains(&second))
        };
        assert_eq!(onset(12..16, writes), Some((6, vec![1, 2, 3])));

        assert_eq!(
            onset(12..16, |second, node, _| node == 2 && second >= 5),
            Some((5, vec![2]))
        );
        assert_eq!(onset(12..16, |second, _, _| second >= 5), Some((5, vec![1, 2, 3])));
        assert_eq!(
            onset(12..16, |_, _, function| function == "write"),
            Some((12, vec![1, 2, 3]))
        );
        assert_eq!(onset(12..16, |second, _, _| second < 5), None);
    }
}
