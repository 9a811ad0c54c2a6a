//! Adds to a finding what the power failures before it have discarded.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Event, Finding, NodeId, NodeState, Operation, Report};
use tribunal_reports::outage::{add_excerpt, is_outage};

use super::FINDINGS_MAX;
use crate::checks::quorum::is_from_probe;
use crate::verdict::BuiltInProperty;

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
    losses: Vec<&'a str>,
}

pub(super) fn add_to_findings(report: &mut Report, events: &[Event]) {
    let all = power_failures(events);
    if all.is_empty() || report.findings.is_empty() {
        return;
    }

    // The checker has already reported a history that cannot be paired.
    let operations = pair(events).unwrap_or_default();
    for finding in report
        .findings
        .iter_mut()
        .take(FINDINGS_MAX)
        .filter(|finding| !is_from_probe(finding))
    {
        let relevant = relevant_to(finding, &all);
        let with_losses = relevant
            .iter()
            .filter(|one| !one.losses.is_empty())
            .unique_by(|one| one.node)
            .count();
        // A recall has shown the loss, and its sentence says so.
        let needs_cause = finding.property != BuiltInProperty::MajorityRecall.id();
        if needs_cause && (report.run.nodes == 1 || with_losses > report.run.nodes / 2) {
            finding.sentence.extend(describe_lost_write(
                finding,
                &relevant,
                &operations,
                report.run.nodes == 1,
            ));
        }

        let lines = relevant.iter().flat_map(|one| {
            one.losses
                .iter()
                .map(|loss| format!("{} at {}: {loss}", one.node, moment(one.time_ns)))
        });
        add_excerpt(
            finding,
            "Unsynced changes that power failures discarded",
            &lines.collect_vec(),
        );
    }
}

/// The event of a kill has the exit status, and then the losses.
fn power_failures(events: &[Event]) -> Vec<PowerFailure<'_>> {
    let kills = events.iter().filter_map(|event| match event {
        Event::Node(kill) if kill.state == NodeState::Killed => Some(PowerFailure {
            node: kill.node,
            time_ns: kill.time_ns,
            losses: kill.detail.split("; ").skip(1).collect(),
        }),
        _ => None,
    });
    kills.collect()
}

/// Returns the first and the last power failures of each node. A write is lost soon after it was made, while a node
/// fails soon after its files were damaged.
fn relevant_to<'a>(finding: &Finding, all: &'a [PowerFailure<'a>]) -> Vec<&'a PowerFailure<'a>> {
    let is_crash = finding.property == BuiltInProperty::NoCrash.id();
    let first_ns = finding
        .operations
        .iter()
        .map(|one| one.invoked_ns)
        .min()
        .filter(|_| finding.operations.len() > 1);
    let delay_ns = if is_outage(finding) && !is_crash {
        KILL_DELAY_NS
    } else {
        0
    };
    let period = first_ns.unwrap_or(0)..=finding.time_ns.saturating_add(delay_ns);

    let mut groups: BTreeMap<_, Vec<&PowerFailure<'_>>> = BTreeMap::new();
    for one in all.iter().filter(|one| period.contains(&one.time_ns)) {
        if !is_crash || finding.sentence.starts_with(&format!("{} ", one.node)) {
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
    let failure = failures.iter().find(|one| Some(one.time_ns) > write.completed_ns)?;
    let is_read_again = operations.iter().any(|one| {
        one.completed_ns > Some(failure.time_ns)
            && one.input.get("key") == write.input.get("key")
            && Some(&one.output) == write.input.get("value")
    });

    let files = failure
        .losses
        .iter()
        .filter_map(|loss| loss.rsplit_once(" (offset ")?.0.split_once(" to "));
    let files = files.map(|(_, path)| path).unique().take(FILES_MAX).collect_vec();
    let is_lost = !is_read_again && (write.function == "write" || finding.class == AnomalyClass::LostWrite);
    let time = moment(failure.time_ns);
    let node = failure.node;
    match files[..] {
        _ if !is_lost => None,
        // The discarded changes may belong to later writes, which were not yet acknowledged.
        [_, ..] => {
            let cause = match is_only_node {
                true => "The write was probably lost",
                false => "Either the read came from a node that had not caught up, or the write was lost",
            };
            Some(format!(
                " {cause}: when the power failed at {time}, {node} had not synced {}.",
                listed(files)
            ))
        }
        [] => is_only_node.then(|| format!(" The write was probably lost when {node} was killed at {time}.")),
    }
}
