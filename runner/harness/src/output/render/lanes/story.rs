//! Tells in a few sentences how a violation came about. Each states only what was observed.

use std::collections::BTreeSet;
use std::ops::RangeInclusive;

use itertools::Itertools as _;
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, DrawnOperation, Ending, NodeId};
use tribunal_reports::{LaneNode, ProcessState, StepKind};

use super::course::{ClusterCourse, Step};
use super::links::SWITCH_NS;
use super::{RECORDING_DELAY_NS, Subject, answered_ns};

/// The number of sentences about elections, and about oddities.
const ELECTIONS_MAX: usize = 3;
const ODDITIES_MAX: usize = 3;

/// The time before a story in which an oddity still belongs to it, such as the restart of a voter before its leader writes.
const ODDITY_LEAD_NS: u64 = 1_000_000_000;

/// Returns the sentences in order of time. `further` are those about messages, each with its time.
pub(super) fn tell(
    course: &ClusterCourse<'_>,
    subject: &Subject<'_>,
    further: impl Iterator<Item = (u64, String)>,
) -> Vec<String> {
    let period_ns = subject.start_ns()..=*subject.period_ns().end();
    let mut sentences = Vec::new();
    sentences.extend(subject.last_sighting.map(|read| {
        let time_ns = answered_ns(read);
        let server = describe_node(course, read.node, time_ns);
        (
            time_ns,
            format!("Its value was last read at {}, on {server}.", moment(time_ns)),
        )
    }));
    sentences.extend(describe_elections(course, subject, &period_ns));

    let period_ns = period_ns.start().saturating_sub(ODDITY_LEAD_NS)..=*period_ns.end();
    let oddities = course.oddities.iter().filter(|step| period_ns.contains(&step.time_ns));
    let oddities = oddities
        .sorted_by_key(|step| subject.distance_ns(step.time_ns))
        .take(ODDITIES_MAX);
    sentences.extend(oddities.map(|step| (step.time_ns, format!("At {}, {}.", moment(step.time_ns), step.text))));

    if let Some(conflict) = subject.divergence {
        sentences.extend(conflict.last_agreement.as_ref().map(|agreed| {
            let index = agreed.status.applied.unwrap_or_default();
            let text = format!(
                "{} was last seen to agree with another node at {}, at applied index {index}.",
                agreed.node,
                moment(agreed.time_ns)
            );
            (agreed.time_ns, text)
        }));
        let text = format!(
            "The first difference between replicas that was seen: {}.",
            conflict.describe_digests()
        );
        sentences.push((conflict.second.time_ns, text));
    }

    sentences.extend(further);

    let operations = subject.origin.into_iter().chain(subject.culprit);
    let times_ns = operations.clone().flat_map(|one| [one.invoked_ns, ended_ns(one)]);
    let times_ns = times_ns
        .chain(sentences.iter().map(|(time_ns, _)| *time_ns))
        .collect_vec();
    let requests = operations.flat_map(|one| describe_request(course, one, &times_ns));
    let spread = subject
        .origin
        .and_then(|write| Some((write.invoked_ns, describe_spread(course, write)?)));
    // The conclusion rests on the response, and on the elections before it.
    let conclusion = subject
        .culprit
        .and_then(|culprit| Some((ended_ns(culprit), describe_leader(course, subject, culprit)?)));

    let mut sentences = requests.chain(spread).chain(sentences).chain(conclusion).collect_vec();
    sentences.sort_by_key(|(time_ns, _)| *time_ns);
    sentences.into_iter().map(|(_, text)| text).collect()
}

/// Describes an election that was seen just after a response. Real nodes are polled, so it may have come before.
pub(super) fn describe_late_election(course: &ClusterCourse<'_>, subject: &Subject<'_>) -> Option<String> {
    let end_ns = *subject.period_ns().end();
    let late_ns = end_ns + 1..=ended_ns(subject.culprit?).saturating_add(RECORDING_DELAY_NS);
    let mut steps = course.steps.iter();
    let step = steps.find(|step| step.kind == StepKind::Leader && late_ns.contains(&step.time_ns))?;
    Some(format!(
        "At {}, {}. Leaders are seen with a delay, so it may have led before the response.",
        moment(step.time_ns),
        step.text
    ))
}

fn ended_ns(operation: &DrawnOperation) -> u64 {
    operation.completed_ns.unwrap_or(operation.invoked_ns)
}

/// Describes an operation. Its response gets a sentence of its own if one of the story's `times_ns` comes between.
fn describe_request(course: &ClusterCourse<'_>, operation: &DrawnOperation, times_ns: &[u64]) -> Vec<(u64, String)> {
    let DrawnOperation {
        invoked_ns, ref label, ..
    } = *operation;
    let server = describe_node(course, operation.node, invoked_ns);
    let request = format!("The operation {label} was sent to {server} at {}", moment(invoked_ns));
    let outcome = match operation.ending {
        Ending::Ok => "succeeded",
        Ending::Fail => "failed",
        Ending::Info => return vec![(invoked_ns, format!("{request}, and got no definite response."))],
    };

    let end_ns = ended_ns(operation);
    let end = moment(end_ns);
    match times_ns.iter().any(|ns| invoked_ns < *ns && *ns < end_ns) {
        true => vec![
            (invoked_ns, format!("{request}.")),
            (end_ns, format!("At {end}, {label} {outcome}.")),
        ],
        false => vec![(invoked_ns, format!("{request}, and {outcome} at {end}."))],
    }
}

/// Returns a node's name, with its last status and whether it was cut off.
fn describe_node(course: &ClusterCourse<'_>, node: NodeId, time_ns: u64) -> String {
    let view = course.node_at(node, time_ns);
    let cut_off = if view.reaches.is_empty() { "cut off" } else { "" };
    let parts = [view.role_and_term(), view.indexes(), cut_off.to_owned()];
    match parts.iter().filter(|part| !part.is_empty()).join(", ").as_str() {
        "" => node.to_string(),
        state => format!("{node} ({state})"),
    }
}

/// Says which nodes could have a write when its response came.
fn describe_spread(course: &ClusterCourse<'_>, write: &DrawnOperation) -> Option<String> {
    let (could, could_not) = spread(course, write, SWITCH_NS)?;
    if could_not.is_empty() {
        let (_, hardly) = spread(course, write, 0)?;
        return Some(match hardly.is_empty() {
            true => "While it was in progress, it could have reached every node.".to_owned(),
            false => format!(
                "While it was in progress, it probably could not reach {}, but a fault began or ended within {} ms of it.",
                listed(hardly),
                SWITCH_NS / 1_000_000
            ),
        });
    }

    let reasons = could_not.iter().map(|node| {
        let reason = match course.node_at(*node, write.invoked_ns).process {
            ProcessState::Paused => "was paused",
            ProcessState::Down => "was down",
            _ => "was out of reach",
        };
        format!("{node} {reason}")
    });
    Some(format!(
        "While it was in progress, it could reach only {}: {}.",
        listed(could),
        listed(reasons)
    ))
}

/// Splits the nodes into those that a write could reach by its response, directly or through others, and the rest.
///
/// A fault takes effect a little after its recorded start, and ends a little before its recorded end. `margin_ns` allows for that.
fn spread(course: &ClusterCourse<'_>, write: &DrawnOperation, margin_ns: u64) -> Option<(Vec<NodeId>, Vec<NodeId>)> {
    let from_ns = write.invoked_ns.saturating_sub(margin_ns);
    let to_ns = write.completed_ns.filter(|_| write.ending != Ending::Info)? + margin_ns;
    let later = course
        .links
        .iter()
        .filter(|state| (from_ns..=to_ns).contains(&state.since_ns));
    let has_run = |node: &NodeId| {
        course
            .process_during(*node, from_ns, to_ns)
            .is_none_or(|state| state == ProcessState::Up)
    };

    let mut reached = BTreeSet::from([write.node]);
    for state in [course.links_at(from_ns)].into_iter().chain(later) {
        for _ in &course.nodes {
            let next = reached.iter().flat_map(|node| state.reached_by(*node, &course.nodes));
            reached.extend(next.filter(has_run).collect_vec());
        }
    }
    Some(course.nodes.iter().partition(|node| reached.contains(node)))
}

/// Describes the first and the last elections of the period, and each leader whose log was too short.
fn describe_elections(
    course: &ClusterCourse<'_>,
    subject: &Subject<'_>,
    period_ns: &RangeInclusive<u64>,
) -> Vec<(u64, String)> {
    let is_election = |step: &&Step| step.kind == StepKind::Leader && period_ns.contains(&step.time_ns);
    let nearest = course
        .steps
        .iter()
        .filter(is_election)
        .sorted_by_key(|step| subject.distance_ns(step.time_ns));

    let described = nearest.take(ELECTIONS_MAX).map(|step| {
        let leader = course.node_at(step.actors[0], step.time_ns);
        let mut text = format!("At {}, {}", moment(step.time_ns), step.text);
        if leader.reaches.len() + 1 < course.nodes.len() && !leader.reaches.is_empty() {
            text += &format!(", connected to {}", listed(&leader.reaches));
        }
        let furthest = leader
            .status
            .last
            .and_then(|last| course.furthest_before(step.time_ns).filter(|(index, _)| last < *index));
        text.extend(furthest.map(|(index, sample)| format!(", although {} had committed index {index}", sample.node)));
        (
            step.time_ns,
            text + "." + &describe_logs_before(course, &leader, step.time_ns).unwrap_or_default(),
        )
    });
    described.collect()
}

/// Describes the logs with which a leader and the nodes that it reaches went into its election.
fn describe_logs_before(course: &ClusterCourse<'_>, leader: &LaneNode, elected_ns: u64) -> Option<String> {
    let term = leader.status.term.filter(|_| leader.status.last.is_some())?;
    let logs = [&leader.node].into_iter().chain(&leader.reaches).filter_map(|node| {
        let status = course.status_before_term(*node, term, elected_ns)?;
        let commit = status
            .commit
            .map(|index| format!(" and commit {index}"))
            .unwrap_or_default();
        Some(format!("{node} had last {}{commit}", status.last?))
    });
    let logs = logs.collect_vec();
    (logs.len() > 1).then(|| format!(" Before that term, {}.", logs.join(", ")))
}

/// Names the leader under which a request missed a write.
fn describe_leader(course: &ClusterCourse<'_>, subject: &Subject<'_>, culprit: &DrawnOperation) -> Option<String> {
    let write = subject.origin?;
    let server = course.node_at(culprit.node, culprit.invoked_ns);
    let span = course.leader_at(ended_ns(culprit))?;
    let leader = span.node;

    if leader != server.node && server.status.leads(server.node) && span.start_ns < culprit.invoked_ns {
        let since = moment(span.start_ns);
        return Some(format!(
            "{} still claimed to lead, although {leader} had led since {since}.",
            server.node
        ));
    }
    let is_new = span.start_ns > ended_ns(write);
    let has_served = leader == server.node || server.reaches.contains(&leader);
    if subject.finding.class != AnomalyClass::LostWrite || !is_new || !has_served {
        return None;
    }

    let has_missed = spread(course, write, SWITCH_NS).is_some_and(|(_, could_not)| could_not.contains(&leader));
    let reason = if has_missed {
        ", which had not reached it by the response"
    } else {
        ""
    };

    // The write may have been lost in an earlier term, in which nobody read it.
    let seen_ns = subject.last_sighting.map_or(write.invoked_ns, answered_ns);
    let unread = course
        .leaders
        .iter()
        .find(|earlier| earlier.node != leader && (seen_ns..span.start_ns).contains(&earlier.start_ns));
    let doubt = unread.map(|earlier| {
        format!(
            " No read shows whether {} had it when it led from {}.",
            earlier.node,
            moment(earlier.start_ns)
        )
    });
    Some(format!(
        "So {leader} is the first leader that was seen to lack the write{reason}.{}",
        doubt.unwrap_or_default()
    ))
}
