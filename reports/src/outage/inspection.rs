//! What the nodes were doing at one moment of an outage.

use std::fmt::Write as _;
use std::ops::Range;

use itertools::Itertools as _;
use tribunal_history::status::Status;
use tribunal_history::{Finding, NodeId};

use super::clip_to_one_line;
use super::stacks::{IdleStacks, NodeStacks};
use crate::words::moment;

/// Share of a CPU, in percent, that a node must use or wait for before one of its threads counts as spinning.
const BUSY_PERCENT: u32 = 50;

/// Share of the time, in percent, from which a node's wait for a CPU is mentioned.
const NOTABLE_WAIT_PERCENT: u32 = 20;

/// What was seen of one node. Its texts must have no secrets.
#[derive(Clone, Debug, Default)]
pub struct InspectedNode {
    /// The node.
    pub node: NodeId,
    /// The reason why it could not be inspected, such as `paused`.
    pub absence: Option<&'static str>,
    /// Its status, or the reason why it returned none.
    pub status: Option<Result<Status, String>>,
    /// Its use of a CPU and its wait for one, in percent.
    pub cpu_percent: Option<[u32; 2]>,
    /// Its stacks, as its runtime prints them.
    pub stacks: String,
    /// The same a moment before, or nothing.
    pub earlier_stacks: String,
    /// The error of the system file's `stacks`.
    pub error: Option<String>,
}

/// The lines that a finding shows of the nodes.
#[derive(Clone, Debug)]
pub struct Inspection {
    /// The time that the inspection took, if it belongs to a run's history.
    pub span_ns: Option<Range<u64>>,
    /// The file with all stacks, if there is one.
    pub file: Option<String>,
    nodes: Vec<String>,
    stacks: Vec<String>,
    /// A clause that names the nodes that were spinning, and where.
    spinning: Option<String>,
    has_idle_stacks: bool,
}

impl Inspection {
    /// Returns the inspection, and the text of a file with all stacks.
    pub fn new(nodes: &[InspectedNode], idle: &IdleStacks) -> (Self, String) {
        let mut text = String::new();
        for node in nodes {
            let _ = writeln!(text, "==== {}\n\n{}", node.describe(), node.stacks);
        }

        let stacks = nodes
            .iter()
            .filter(|node| !node.stacks.is_empty())
            .map(|node| NodeStacks {
                node: node.node,
                dump: &node.stacks,
                earlier: &node.earlier_stacks,
                is_busy: (node.cpu_percent).is_some_and(|[used, waited]| used.saturating_add(waited) >= BUSY_PERCENT),
            });
        let (stacks, spinning) = idle.describe_differences(&stacks.collect_vec());
        let inspection = Self {
            span_ns: None,
            file: None,
            nodes: nodes.iter().map(InspectedNode::describe).collect(),
            stacks,
            spinning,
            has_idle_stacks: !idle.is_empty(),
        };
        (inspection, text)
    }

    /// Returns the inspection that shows an outage best: the last one that ended during it, or else one that began.
    pub fn during<'a>(all: &'a [Self], outage_ns: &Range<u64>) -> Option<&'a Self> {
        let within = all.iter().filter_map(|one| Some((one, one.span_ns.as_ref()?)));
        let within = within.filter(|(_, span_ns)| outage_ns.contains(&span_ns.start));
        let best = within.max_by_key(|(_, span_ns)| (span_ns.end <= outage_ns.end, span_ns.start));
        best.map(|(inspection, _)| inspection)
    }

    /// Returns the clauses for an outage that has no finding, each after a semicolon. On a busy machine, a node that spins
    /// cannot be told from one that is starved.
    pub fn describe_briefly(&self) -> String {
        let file = self.file.as_ref().map(|file| format!("the stacks are in {file}"));
        String::from_iter(self.spinning.iter().chain(&file).map(|clause| format!("; {clause}")))
    }

    /// Adds the nodes and their stacks to a finding.
    pub fn add_to(&self, finding: &mut Finding) {
        let time = self
            .span_ns
            .as_ref()
            .map(|span_ns| format!(", at {}", moment(span_ns.start)));
        let heading = format!("The nodes during the outage{}", time.unwrap_or_default());
        finding.add_excerpt(&heading, &self.nodes);

        let mut heading = match self.has_idle_stacks {
            true => "Their stacks that differ from the idle ones".to_owned(),
            false => "Their stacks".to_owned(),
        };
        heading.extend(self.file.as_ref().map(|file| format!(" (all are in {file})")));
        finding.add_excerpt(&heading, &self.stacks);
    }
}

impl InspectedNode {
    fn describe(&self) -> String {
        let status = self.status.as_ref().map(|status| match status {
            Ok(status) => describe_status(self.node, status),
            Err(error) => format!("no status ({})", clip_to_one_line(error)),
        });
        let cpu = self.cpu_percent.map(|[used, waited]| match waited {
            0..NOTABLE_WAIT_PERCENT => format!("CPU {used}%"),
            _ => format!("CPU {used}%, and waited for another {waited}%"),
        });
        let error = self.error.as_ref();
        let error = error.map(|error| format!("`stacks` failed ({})", clip_to_one_line(error)));

        let parts = [self.absence.map(str::to_owned), status, cpu, error];
        let parts = parts.into_iter().flatten().filter(|part| !part.is_empty()).join(" · ");
        format!(
            "{}: {}",
            self.node,
            if parts.is_empty() { "not observed" } else { &parts }
        )
    }
}

fn describe_status(node: NodeId, status: &Status) -> String {
    let leader = status.leader.filter(|leader| *leader != node || status.role.is_none());
    let parts = [
        status.role.map(|role| role.to_string()),
        leader.map(|leader| format!("takes {leader} for the leader")),
        status.term.map(|term| format!("term {term}")),
    ];
    let indexes = status.indexes().map(|(name, index)| format!("{name} {index}"));
    parts.into_iter().flatten().chain(indexes).join(", ")
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn node_that_waits_for_a_cpu_can_spin() {
        let with_wait = |waited| {
            let node = InspectedNode {
                node: NodeId(2),
                cpu_percent: Some([10, waited]),
                stacks: "goroutine 1 [running]:\nmain.retry()\n\ta.go:1\nmain.main()\n\ta.go:2".to_owned(),
                ..InspectedNode::default()
            };
            Inspection::new(&[node], &IdleStacks::default()).0.describe_briefly()
        };
        assert_eq!(
            [85, 5].map(with_wait),
            ["; n2 spun in main.retry, called by main.main", ""]
        );
    }

    #[test]
    fn last_inspection_that_ended_during_the_outage_is_chosen() {
        let all = [1..2, 5..6, 7..8, 9..12].map(|span_ns| Inspection {
            span_ns: Some(span_ns),
            ..Inspection::new(&[], &IdleStacks::default()).0
        });
        let chosen = |outage_ns| Inspection::during(&all, &outage_ns).and_then(|one| one.span_ns.clone());
        assert_eq!([4..10, 8..10, 2..5].map(chosen), [Some(7..8), Some(9..12), None]);
    }
}
