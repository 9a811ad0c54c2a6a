//! Adds to a finding what the power failures before it have discarded.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, NodeId, NodeState, Operation};

use super::RealNodes;
use crate::verdict::BuiltInProperty;
use crate::verdict::is_from_probe;

/// Number of power failures that are shown for each node.
const PER_NODE_MAX: usize = 3;

/// A kill is recorded once the process is gone, which is after clients have noticed it.
const KILL_DELAY_NS: u64 = 2_000_000_000;

/// Number of files that a sentence names.
const FILES_MAX: usize = 3;

struct PowerFailure<'a> {
    node: NodeId,
    time_ns: u64,
    /// A clause for each loss. A plain kill has none.
    losses: &'a [String],
    /// The numbers that each file has lost.
    numbers: Option<&'a BTreeMap<String, BTreeSet<u64>>>,
}

/// The kills of a run, with what each has discarded.
pub(super) struct PowerFailures<'a> {
    all: Vec<PowerFailure<'a>>,
    operations: Vec<Operation>,
    nodes: usize,
}

impl<'a> PowerFailures<'a> {
    pub(crate) fn new(traces: RealNodes<'a>, nodes: usize) -> Self {
        let kills = traces.events.iter().filter_map(|event| match event {
            Event::Node(kill) if kill.state == NodeState::Killed => Some(kill),
            _ => None,
        });
        let all = Vec::from_iter(kills.map(|kill| {
            let mut losses = traces.power_losses.iter();
            let loss = losses.find(|loss| (loss.node, loss.incarnation) == (kill.node, kill.incarnation));
            PowerFailure {
                node: kill.node,
                time_ns: kill.time_ns,
                losses: loss.map_or(&[], |loss| &loss.changes.clauses),
                numbers: loss.map(|loss| &loss.changes.numbers),
            }
        }));

        // The checker has already reported a history that cannot be paired.
        let operations = (!all.is_empty()).then(|| pair(traces.events).ok()).flatten();
        Self {
            all,
            operations: operations.unwrap_or_default(),
            nodes,
        }
    }

    /// `crashed` is the node whose crash the finding describes.
    pub(crate) fn add_to(&self, finding: &mut Finding, crashed: Option<NodeId>) {
        if is_from_probe(finding) {
            return;
        }
        let relevant = relevant_to(finding, crashed, &self.all);
        let with_losses = relevant
            .iter()
            .filter(|one| !one.losses.is_empty())
            .unique_by(|one| one.node);

        // A recall has shown the loss, and its sentence says so.
        let needs_cause = finding.property != BuiltInProperty::MajorityRecall.id();
        if needs_cause && (self.nodes == 1 || with_losses.count() > self.nodes / 2) {
            let cause = describe_lost_write(finding, &relevant, &self.operations, self.nodes == 1);
            finding.sentence += cause.unwrap_or_default();
        }

        let lines = relevant.iter().flat_map(|one| {
            let losses = one.losses.iter();
            losses.map(|loss| format!("{} at {}: {loss}", one.node, moment(one.time_ns)))
        });
        finding.add_excerpt("Unsynced changes that power failures discarded", &lines.collect_vec());
    }
}

/// Returns the first and the last power failures of each node. A write is lost soon after it was made, while a node
/// fails soon after its files were damaged.
fn relevant_to<'a>(
    finding: &Finding,
    crashed: Option<NodeId>,
    all: &'a [PowerFailure<'a>],
) -> Vec<&'a PowerFailure<'a>> {
    let first_ns = finding
        .operations
        .iter()
        .map(|one| one.invoked_ns)
        .min()
        .filter(|_| finding.operations.len() > 1);
    let delay_ns = if finding.is_outage() && crashed.is_none() {
        KILL_DELAY_NS
    } else {
        0
    };
    let period = first_ns.unwrap_or(0)..=finding.time_ns.saturating_add(delay_ns);

    let mut groups: BTreeMap<_, Vec<&PowerFailure<'_>>> = BTreeMap::new();
    for one in all.iter().filter(|one| period.contains(&one.time_ns)) {
        if crashed.is_none_or(|node| node == one.node) {
            let group = groups.entry((one.node, one.losses.is_empty())).or_default();
            group.truncate(PER_NODE_MAX - 1);
            group.push(one);
        }
    }
    groups
        .into_values()
        .flatten()
        .sorted_by_key(|one| (one.time_ns, one.node))
        .collect()
}

/// A lost write is classed as a stale read if an older value has survived. It never shows again, unlike a late one.
fn describe_lost_write(
    finding: &Finding,
    failures: &[&PowerFailure<'_>],
    operations: &[Operation],
    is_only_node: bool,
) -> Option<String> {
    if !matches!(finding.class, AnomalyClass::StaleRead | AnomalyClass::LostWrite) {
        return None;
    }
    let write = finding
        .operations
        .iter()
        .rfind(|one| one.ending == Ending::Ok && one.input.get("value").is_some())?;
    let mut later = failures.iter().filter(|one| Some(one.time_ns) > write.completed_ns);
    let first = later.clone().next()?;
    let value = write.input.get("value")?;
    let is_read_again = operations.iter().any(|one| {
        one.completed_ns > Some(first.time_ns) && one.input.get("key") == write.input.get("key") && one.output == *value
    });
    if is_read_again || write.function != "write" && finding.class != AnomalyClass::LostWrite {
        return None;
    }

    // Most power failures discard something, so only a file that has lost this very value is a cause.
    let number = value.as_int().and_then(|number| u64::try_from(number).ok());
    let tied = later.find_map(|failure| {
        let files = failure.numbers?.iter();
        let files = files.filter(|(_, lost)| number.is_some_and(|number| lost.contains(&number)));
        let files = files.map(|(file, _)| file).take(FILES_MAX).collect_vec();
        (!files.is_empty()).then_some((failure, files))
    });
    match tied {
        Some((failure, files)) => Some(format!(
            " {}: when the power failed at {}, {} had not synced {}, which had this value.",
            match is_only_node {
                true => "The write was probably lost",
                false => "Either the read came from a node that had not caught up, or the write was lost",
            },
            moment(failure.time_ns),
            failure.node,
            listed(files)
        )),
        None => is_only_node.then(|| {
            let time = moment(first.time_ns);
            format!(
                " {} was killed at {time}, and has not returned the value since.",
                first.node
            )
        }),
    }
}
