//! Shows what each node was doing on the way to a violation: as a story, as a list of steps, and as lanes for the page.
//!
//! All three come from one [`ClusterCourse`], so they use the same words.

mod course;
mod links;
mod messages;
mod story;
#[cfg(test)]
mod tests;

use std::ops::RangeInclusive;
use std::path::Path;

use itertools::Itertools as _;
use tribunal_history::fault::FaultRole;
use tribunal_history::finding::{Evidence, Heading};
use tribunal_history::operation::pair;
use tribunal_history::text::{listed, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, DrawnOperation, Ending, FaultKind, Finding, NodeId, Operation};
use tribunal_reports::log_clues::{announces_leader, election_lines};
use tribunal_reports::{LaneStep, NodeLanes, StepKind};

use self::course::{ClusterCourse, Records, Step};
use self::messages::MessageView;
use super::{ClusterTraces, Sources, TestResults};
use crate::checks::status::Conflict;
use crate::verdict::{Assessed, BuiltInProperty, is_from_probe};
use tribunal_history::status::StatusSample;

/// The number of steps before a finding's first event. The cause of an election often lies two moves back.
const LEAD_IN_STEPS: usize = 12;

/// The time after a violation in which an earlier election may still be recorded.
const RECORDING_DELAY_NS: u64 = 250_000_000;

/// The number of steps in the lanes, and in the text.
const LANE_STEPS_MAX: usize = 160;
const TEXT_STEPS_MAX: usize = 12;

/// The limits of the log lines of one node that are read for a finding, and of those in one step.
const LOG_LINES_MAX: usize = 20_000;
const STEP_LINES_MAX: usize = 8;

/// The number of a finding's operations that get steps, and of the further keys that it names.
const OPERATIONS_MAX: usize = 8;
const KEYS_MAX: usize = 5;

/// The course of a run on a cluster, from which each finding takes its part.
pub(super) struct ClusterView<'a> {
    course: ClusterCourse<'a>,
    traces: ClusterTraces<'a>,
    operations: Vec<Operation>,
    properties: &'a [Assessed],
    /// The start of each move of a walk.
    moves_ns: Vec<u64>,
    /// The run directory, if it has logs.
    dir: Option<&'a Path>,
    messages: Option<MessageView<'a>>,
    lacks_messages: bool,
    lacks_status: bool,
}

/// A finding, with the events that frame it.
struct Subject<'a> {
    finding: &'a Finding,
    /// The operation that shows the violation, and the earlier one that it contradicts.
    culprit: Option<&'a DrawnOperation>,
    origin: Option<&'a DrawnOperation>,
    /// The last operation between them that returned the value of the earlier one.
    last_sighting: Option<&'a Operation>,
    divergence: Option<&'a Conflict>,
    /// The steps of all these, in order of time. There is at least one.
    anchors: Vec<Step>,
}

impl<'a> ClusterView<'a> {
    /// Returns `None` unless the results are those of several nodes.
    pub(crate) fn new(results: &'a TestResults, sources: Sources<'a>) -> Option<Self> {
        let traces = sources.cluster.filter(|_| results.run.nodes > 1)?;
        let records = Records {
            events: traces.events,
            faults: &results.faults,
            leaders: &results.leaders,
            samples: traces.statuses.changes(),
            power_losses: sources.real_nodes.map_or(&[], |nodes| nodes.power_losses),
        };
        let moves = results
            .faults
            .iter()
            .filter(|fault| fault.role() == FaultRole::WalkMove);
        let moves = moves.filter(|fault| links::is_cut(fault) || fault.kind == FaultKind::Pause);
        let has_details = |sample: &StatusSample| sample.status.progress().or(sample.status.term).is_some();
        Some(Self {
            course: ClusterCourse::new(records, results.run.nodes),
            traces,
            // The checker has already reported a history that cannot be paired.
            operations: pair(traces.events).unwrap_or_default(),
            properties: &results.properties,
            moves_ns: moves
                .flat_map(|fault| [fault.start_ns].into_iter().chain(fault.stop_ns))
                .sorted()
                .collect(),
            dir: sources.real_nodes.map(|nodes| nodes.dir),
            messages: sources.real_nodes.and_then(|nodes| nodes.traffic).map(MessageView::new),
            lacks_messages: sources
                .file
                .and(sources.real_nodes)
                .is_some_and(|nodes| nodes.traffic.is_none()),
            lacks_status: sources.file.is_some() && !records.samples.iter().any(has_details),
        })
    }

    /// Returns, for each finding, the index of the one that tells its story. Violations of one kind from one move of a walk
    /// are one finding, and so is a divergence on the way to what a client saw.
    pub(crate) fn leading_findings(&self, findings: &[Finding]) -> Vec<usize> {
        let origins = findings.iter().map(|finding| {
            let origin = culprit_and_origin(finding).1?;
            let moves = self.moves_ns.partition_point(|ns| *ns <= origin.invoked_ns);
            (1..self.moves_ns.len())
                .contains(&moves)
                .then_some((&finding.property, finding.class, moves))
        });
        let origins = origins.collect_vec();
        let contains_divergence =
            |finding: &Finding, time_ns: u64| finding.operations.iter().any(|one| one.invoked_ns <= time_ns);

        let leading = findings.iter().zip(&origins).map(|(finding, origin)| match origin {
            Some(_) => origins.iter().position(|other| other == origin),
            None if self.is_sampled_divergence(finding) => {
                let first = findings.iter().position(|other| !other.operations.is_empty());
                first.filter(|first| contains_divergence(&findings[*first], finding.time_ns))
            }
            None => None,
        });
        leading
            .enumerate()
            .map(|(index, leading)| leading.unwrap_or(index))
            .collect()
    }

    /// Adds the story and the main steps to a finding, and returns its lanes. `merged` are the findings that it stands for.
    pub(crate) fn explain(&self, finding: &mut Finding, merged: &[&Finding]) -> Option<NodeLanes> {
        // A probe has its own picture, and an operation that was repeated on another cluster has no place in this one.
        let is_elsewhere =
            |drawn: &DrawnOperation| !self.course.nodes.contains(&drawn.node) || !self.has_operation(drawn);
        if is_from_probe(finding) || finding.operations.iter().any(is_elsewhere) {
            return None;
        }

        let subject = self.subject(finding, merged);
        let messages = self.messages.as_ref().map(|view| view.select(&self.course, &subject));
        let mut story = story::tell(&self.course, &subject, messages.iter().flat_map(|one| one.sentences()));
        let keys = merged
            .iter()
            .filter_map(|other| other.key.as_deref())
            .unique()
            .collect_vec();
        story.extend(
            self.dir
                .and_then(|_| story::describe_late_election(&self.course, &subject)),
        );
        if !keys.is_empty() {
            let more = (keys.len() > KEYS_MAX).then(|| plural(keys.len() - KEYS_MAX, "other key"));
            let named = keys.iter().take(KEYS_MAX).map(ToString::to_string).chain(more);
            story.push(format!(
                "Requests from the same move show the same on {}.",
                listed(named)
            ));
        }

        let steps = self.steps(&subject);
        // The start of the cluster explains nothing.
        let began_ns = self.operations.first().map_or(0, |first| first.invoked_ns);
        let main = steps
            .iter()
            .filter(|step| is_main_step(step, began_ns..=finding.time_ns))
            .cloned()
            .collect_vec();
        let lines = nearest_steps(main, &subject, TEXT_STEPS_MAX)
            .into_iter()
            .flat_map(|(omitted, step)| {
                let gap = (omitted > 0).then(|| format!("({})", plural(omitted, "more step")));
                gap.into_iter()
                    .chain([format!("{}  {}", moment(step.time_ns), step.text)])
            });
        let lines = lines.collect_vec();
        let mut lanes = self.lanes(nearest_steps(steps, &subject, LANE_STEPS_MAX), &subject);
        if let Some(messages) = messages {
            messages.add_to(&mut lanes);
        }

        finding.add_excerpt(Heading::Story, &story);
        finding.add_excerpt(Heading::Steps, &lines);
        Some(lanes)
    }

    fn has_operation(&self, drawn: &DrawnOperation) -> bool {
        let index = self.operations.binary_search_by_key(&drawn.invoked, |one| one.invoked);
        index.is_ok_and(|index| self.operations[index].invoked_ns == drawn.invoked_ns)
    }

    fn is_sampled_divergence(&self, finding: &Finding) -> bool {
        let conflict = self.traces.statuses.digests.divergence();
        finding.class == AnomalyClass::MembersDiffer
            && conflict.is_some_and(|one| one.second.time_ns == finding.time_ns)
    }

    fn subject<'s>(&'s self, finding: &'s Finding, merged: &[&Finding]) -> Subject<'s> {
        let log = self.traces.statuses;
        let (culprit, origin) = culprit_and_origin(finding);
        let last_sighting = culprit
            .zip(origin)
            .and_then(|(culprit, origin)| self.last_sighting(origin, culprit));
        let tells_divergence = merged
            .iter()
            .copied()
            .chain([finding])
            .any(|one| self.is_sampled_divergence(one));
        let divergence = log.digests.first_difference().filter(|conflict| {
            self.traces.checks.digests && (tells_divergence || conflict.second.time_ns <= finding.time_ns)
        });

        let mut anchors = request_steps(finding);
        anchors.extend(last_sighting.map(|read| {
            let text = format!("{} returned the value {} for the last time", read.node, read.output);
            Step::on(read.node, answered_ns(read), StepKind::Request, text)
        }));
        if let Some(conflict) = divergence.filter(|_| tells_divergence) {
            anchors.extend(conflict_steps(conflict, |sample| {
                let digest = sample.status.digest.as_deref().unwrap_or_default();
                format!(
                    "had digest {digest} at applied index {}",
                    sample.status.applied.unwrap_or_default()
                )
            }));
        }
        if let Some(conflict) = log
            .leaders
            .confirmed
            .as_ref()
            .filter(|_| finding.property == BuiltInProperty::OneLeader.id())
        {
            anchors.extend(conflict_steps(conflict, |_| {
                format!("claimed to lead term {}", conflict.at)
            }));
        }
        if let Some(stuck) = log
            .stuck
            .as_ref()
            .filter(|_| finding.property == BuiltInProperty::FollowersCatchUp.id())
        {
            let node = stuck.follower.node;
            let index = stuck.follower.status.progress().unwrap_or_default();
            anchors.push(Step::on(
                node,
                stuck.since_ns,
                StepKind::Request,
                format!("{node} was behind, at index {index}"),
            ));
            anchors.push(Step::on(
                node,
                stuck.follower.time_ns,
                StepKind::Violation,
                format!("{node} was still at index {index}"),
            ));
        }
        if finding.evidence == Evidence::Outage {
            anchors.extend(self.outage_steps(finding));
        }
        if !anchors.iter().any(|step| step.kind == StepKind::Violation) {
            anchors.push(Step {
                time_ns: finding.time_ns,
                kind: StepKind::Violation,
                actors: Vec::new(),
                text: "the violation was detected".to_owned(),
            });
        }
        anchors.sort_by_key(|step| step.time_ns);
        Subject {
            finding,
            culprit,
            origin,
            last_sighting,
            divergence,
            anchors,
        }
    }

    /// Returns the beginning of an outage, and the last moment at which it is known to have lasted.
    fn outage_steps(&self, finding: &Finding) -> Vec<Step> {
        let property = self.properties.iter().find(|one| one.id() == finding.property);
        let last_ns = self.traces.events.last().map_or(0, tribunal_history::Event::time_ns);
        let end_ns = property
            .and_then(Assessed::span_ns)
            .map(|span_ns| span_ns.end.min(last_ns));

        let step = |time_ns, kind, text: &str| Step {
            time_ns,
            kind,
            actors: Vec::new(),
            text: text.to_owned(),
        };
        let end = end_ns.map(|ns| step(ns, StepKind::Request, "the outage had lasted until now"));
        Vec::from_iter(
            [step(finding.time_ns, StepKind::Violation, "the outage began")]
                .into_iter()
                .chain(end),
        )
    }

    fn last_sighting(&self, write: &DrawnOperation, culprit: &DrawnOperation) -> Option<&Operation> {
        let value = write.input.get("value").or(write.input.get("to"))?;
        let earlier = self.operations.iter().take_while(|one| one.invoked < culprit.invoked);
        let returned =
            earlier.filter(|one| one.invoked > write.invoked && one.ending == Ending::Ok && one.output == *value);
        returned
            .filter(|one| one.input.get("key") == write.input.get("key"))
            .last()
    }

    /// Returns all steps from a little before the first event of a finding until its violation.
    fn steps(&self, subject: &Subject<'_>) -> Vec<Step> {
        let (first_ns, last_ns) = subject.period_ns().into_inner();
        let all = &self.course.steps;
        let before = &all[..all.partition_point(|step| step.time_ns < first_ns)];
        let changes = before.iter().rev().filter(|step| step.kind != StepKind::Status);
        let lead_in = changes.take(LEAD_IN_STEPS).last();
        let from_ns = lead_in.map_or(0, |step| step.time_ns);
        let to_ns = last_ns.saturating_add(RECORDING_DELAY_NS);

        let is_shown = |step: &&Step| {
            (from_ns..=last_ns).contains(&step.time_ns)
                || step.kind == StepKind::Leader && (last_ns..=to_ns).contains(&step.time_ns)
        };
        let logs = self
            .course
            .nodes
            .iter()
            .flat_map(|node| self.log_steps(*node, from_ns..=to_ns));
        let steps = all
            .iter()
            .filter(is_shown)
            .cloned()
            .chain(logs)
            .chain(subject.anchors.iter().cloned());

        // Lines that one node has logged in a row are one step. A won election keeps its own time, after the votes.
        let mut joined = Vec::<Step>::new();
        for later in steps.sorted_by_key(|step| step.time_ns) {
            let continues = |earlier: &&mut Step| {
                let are_logs =
                    earlier.kind == StepKind::Log && later.kind == StepKind::Log && !announces_leader(&later.text);
                are_logs && earlier.actors == later.actors && earlier.text.lines().count() < STEP_LINES_MAX
            };
            match joined.last_mut().filter(continues) {
                Some(earlier) => earlier.text += &format!("\n{}", later.text),
                None => joined.push(later),
            }
        }
        joined
    }

    fn log_steps(&self, node: NodeId, period_ns: RangeInclusive<u64>) -> Vec<Step> {
        let lines = self
            .dir
            .into_iter()
            .flat_map(|dir| election_lines(dir, node, period_ns.clone()));
        let distinct = lines.dedup_by(|one, other| one.text == other.text).take(LOG_LINES_MAX);
        distinct
            .map(|line| Step::on(node, line.time_ns, StepKind::Log, line.text))
            .collect()
    }

    fn lanes(&self, steps: Vec<(usize, Step)>, subject: &Subject<'_>) -> NodeLanes {
        let steps = steps.into_iter().map(|(omitted, step)| {
            let mut shown = LaneStep::default();
            shown.nodes = Vec::from_iter(
                self.course
                    .nodes
                    .iter()
                    .map(|node| self.course.node_at(*node, step.time_ns)),
            );
            shown.omitted_before = omitted;
            shown.time_ns = step.time_ns;
            shown.kind = step.kind;
            shown.actors = step.actors;
            shown.text = step.text;
            shown
        });

        let mut lanes = NodeLanes::default();
        lanes.steps = steps.collect();
        lanes.first_shown = lanes.steps.partition_point(|step| step.time_ns < subject.start_ns());
        lanes.hint = self.lacks_status.then(|| {
            "These lanes show what Tribunal observed from outside. To see roles, terms and indexes, add `status` to the system file.".to_owned()
        });
        if self.lacks_messages {
            let hint = "Messages between the nodes are shown only on the private network (`--network private`).";
            lanes.hint = Some(
                lanes
                    .hint
                    .take()
                    .map_or_else(|| hint.to_owned(), |other| format!("{other} {hint}")),
            );
        }
        lanes
    }
}

impl Subject<'_> {
    fn period_ns(&self) -> RangeInclusive<u64> {
        let time_ns = |step: Option<&Step>| step.map_or(self.finding.time_ns, |step| step.time_ns);
        time_ns(self.anchors.first())..=time_ns(self.anchors.last())
    }

    /// Returns the time at which the story begins. An earlier operation only provides a value.
    fn start_ns(&self) -> u64 {
        self.origin
            .map_or(*self.period_ns().start(), |origin| origin.invoked_ns)
    }

    fn distance_ns(&self, time_ns: u64) -> u64 {
        let distances = self.anchors.iter().map(|step| step.time_ns.abs_diff(time_ns));
        distances.min().unwrap_or_default()
    }
}

/// Returns the last operation at fault, and the last earlier one that it contradicts. That is a write if there is one.
fn culprit_and_origin(finding: &Finding) -> (Option<&DrawnOperation>, Option<&DrawnOperation>) {
    let culprits = finding.culprits().into_iter().map(|index| &finding.operations[index]);
    let culprit = culprits.max_by_key(|one| one.invoked);
    let earlier = finding
        .operations
        .iter()
        .filter(|one| culprit.is_some_and(|culprit| one.invoked < culprit.invoked));
    let writes = |one: &&DrawnOperation| one.input.get("value").or(one.input.get("to")).is_some();
    (culprit, earlier.max_by_key(|one| (writes(one), one.invoked)))
}

fn answered_ns(operation: &Operation) -> u64 {
    operation.completed_ns.unwrap_or(operation.invoked_ns)
}

fn request_steps(finding: &Finding) -> Vec<Step> {
    let culprits = finding.culprits();
    let mut steps = Vec::new();
    for (index, one) in finding.operations.iter().enumerate().rev().take(OPERATIONS_MAX).rev() {
        let DrawnOperation { node, ref label, .. } = *one;
        steps.push(Step::on(
            node,
            one.invoked_ns,
            StepKind::Request,
            format!("{label} was sent to {node}"),
        ));

        let kind = if culprits.contains(&index) {
            StepKind::Violation
        } else {
            StepKind::Request
        };
        let outcome = match one.ending {
            Ending::Ok => "succeeded",
            Ending::Fail => "failed",
            Ending::Info => "got no definite response",
        };
        steps.extend(
            one.completed_ns
                .map(|ns| Step::on(node, ns, kind, format!("{label} {outcome}"))),
        );
    }
    steps
}

fn conflict_steps(conflict: &Conflict, describe: impl Fn(&StatusSample) -> String) -> Vec<Step> {
    let agreed = conflict
        .last_agreement
        .iter()
        .map(|sample| (sample, StepKind::Request, ", like another node"));
    let samples = agreed.chain([
        (&conflict.first, StepKind::Request, ""),
        (&conflict.second, StepKind::Violation, ""),
    ]);
    let steps = samples.map(|(sample, kind, end)| {
        Step::on(
            sample.node,
            sample.time_ns,
            kind,
            format!("{} {}{end}", sample.node, describe(sample)),
        )
    });
    steps.collect()
}

/// Returns true for a step that the text lists too. The story has the requests.
fn is_main_step(step: &Step, period_ns: RangeInclusive<u64>) -> bool {
    let is_change = matches!(
        step.kind,
        StepKind::Network | StepKind::Process | StepKind::Fault | StepKind::Leader
    );
    is_change && period_ns.contains(&step.time_ns)
}

/// Keeps the steps that are nearest to the events of the finding, each with the number that were left out before it.
/// An election counts as nearer than a fault, and a fault as nearer than the rest.
fn nearest_steps(steps: Vec<Step>, subject: &Subject<'_>, count: usize) -> Vec<(usize, Step)> {
    let rank = |step: &Step| {
        let weight = match step.kind {
            StepKind::Request | StepKind::Violation => 0,
            StepKind::Leader => 1,
            StepKind::Log if announces_leader(&step.text) => 1,
            StepKind::Network | StepKind::Process => 2,
            _ => 3,
        };
        subject.distance_ns(step.time_ns).saturating_mul(weight)
    };
    let kept = steps
        .into_iter()
        .enumerate()
        .sorted_by_cached_key(|(_, step)| rank(step))
        .take(count);

    let mut next = None;
    let in_order = kept.sorted_by_key(|(index, _)| *index).map(|(index, step)| {
        let omitted = index - next.replace(index + 1).unwrap_or(index);
        (omitted, step)
    });
    in_order.collect()
}
