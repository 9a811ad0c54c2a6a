//! Everything that happened to the nodes of a run, in one order, and the cluster at any point of it.

use std::collections::BTreeMap;
use std::ops::Range;

use itertools::Itertools as _;
use tribunal_history::fault::FaultRole;
use tribunal_history::report::{FaultSummary, LeaderSpan};
use tribunal_history::status::{NodeRole, Status, StatusSample};
use tribunal_history::time::moment;
use tribunal_history::{Event, FaultKind, NemesisAction, NodeEvent, NodeId, NodeState};
use tribunal_nemesis::walk::is_walk;
use tribunal_reports::{LaneNode, ProcessState, StepKind, describe_fault};
use tribunal_world_process::cluster::PowerLoss;

use super::links::{LinkState, is_cut, link_states};

/// The number of losses that the step of a kill names.
const LOSSES_MAX: usize = 2;

/// Something that a reader should see.
#[derive(Clone, Debug)]
pub(super) struct Step {
    pub time_ns: u64,
    pub kind: StepKind,
    pub actors: Vec<NodeId>,
    pub text: String,
}

impl Step {
    pub(crate) fn on(node: NodeId, time_ns: u64, kind: StepKind, text: String) -> Self {
        Self {
            time_ns,
            kind,
            actors: vec![node],
            text,
        }
    }
}

pub(super) struct ClusterCourse<'a> {
    pub nodes: Vec<NodeId>,
    pub links: Vec<LinkState>,
    pub leaders: &'a [LeaderSpan],
    /// The changes of each node, in order of time.
    processes: BTreeMap<NodeId, Vec<(u64, ProcessState)>>,
    statuses: BTreeMap<NodeId, Vec<&'a StatusSample>>,
    /// The periods from an election until its leader's first status as such.
    unsampled_leads: Vec<(NodeId, Range<u64>)>,
    pub steps: Vec<Step>,
    /// The steps that a correct store can show too, but that often explain a violation.
    pub oddities: Vec<Step>,
}

/// The records of a run.
#[derive(Clone, Copy)]
pub(super) struct Records<'a> {
    pub events: &'a [Event],
    pub faults: &'a [FaultSummary],
    pub leaders: &'a [LeaderSpan],
    pub samples: &'a [StatusSample],
    pub power_losses: &'a [PowerLoss],
}

impl<'a> ClusterCourse<'a> {
    pub(crate) fn new(records: Records<'a>, node_count: usize) -> Self {
        let changes = records.events.iter().filter_map(|event| match event {
            Event::Node(change) => Some(change),
            _ => None,
        });
        let founders = (1..).map(NodeId).take(node_count);
        let nodes = founders
            .chain(changes.clone().map(|change| change.node))
            .sorted()
            .dedup()
            .collect_vec();

        let mut course = Self {
            links: link_states(records.faults, &nodes),
            leaders: records.leaders,
            processes: BTreeMap::new(),
            statuses: BTreeMap::new(),
            unsampled_leads: Vec::new(),
            steps: Vec::new(),
            oddities: Vec::new(),
            nodes,
        };
        course.add_faults(records.faults);
        course.add_interruptions(records.events);
        changes.for_each(|change| course.add_process_change(change, records));
        records.samples.iter().for_each(|sample| course.add_sample(sample));
        course.add_elections();
        course.steps.sort_by_key(|step| step.time_ns);
        course
    }

    /// Returns a node at a time. Its status is the last one of the process that ran then, but a leader leads from its
    /// election on.
    pub(crate) fn node_at(&self, node: NodeId, time_ns: u64) -> LaneNode {
        let mut view = LaneNode::new(node);
        view.reaches = self.links_at(time_ns).reached_by(node, &self.nodes);

        let changes = self.processes.get(&node).map_or(&[][..], Vec::as_slice);
        let (before, after) = changes.split_at(changes.partition_point(|(ns, _)| *ns <= time_ns));
        // A spare node has not started yet.
        let initial = after.first().map_or(ProcessState::Up, |_| ProcessState::Down);
        view.process = before.last().map_or(initial, |(_, state)| *state);

        let ended = before.iter().rfind(|(_, state)| *state == ProcessState::Down);
        let samples = self.statuses.get(&node).map_or(&[][..], Vec::as_slice);
        let mut leads = self.unsampled_leads.iter();
        let lead = leads.find(|(leader, period_ns)| *leader == node && period_ns.contains(&time_ns));
        let sampled_ns = lead.map_or(time_ns, |(_, period_ns)| period_ns.end);
        let sample = samples[..samples.partition_point(|sample| sample.time_ns <= sampled_ns)].last();
        match sample {
            Some(sample) if ended.is_none_or(|(ns, _)| *ns < sample.time_ns) => view.status = sample.status.clone(),
            None if self.statuses.is_empty() => {
                view.status.leader = self
                    .leader_at(time_ns)
                    .map(|span| span.node)
                    .filter(|leader| *leader == node)
            }
            _ => {}
        }
        view
    }

    pub(crate) fn links_at(&self, time_ns: u64) -> &LinkState {
        &self.links[self.links.partition_point(|state| state.since_ns <= time_ns) - 1]
    }

    pub(crate) fn leader_at(&self, time_ns: u64) -> Option<&'a LeaderSpan> {
        self.leaders
            .iter()
            .rfind(|span| (span.start_ns..=span.end_ns).contains(&time_ns))
    }

    /// Returns the state in which a node has spent the whole period, if it did not change.
    pub(crate) fn process_during(&self, node: NodeId, from_ns: u64, to_ns: u64) -> Option<ProcessState> {
        let mut changes = self.processes.get(&node).into_iter().flatten();
        (!changes.any(|(ns, _)| (from_ns..=to_ns).contains(ns))).then(|| self.node_at(node, from_ns).process)
    }

    /// Returns the last status of a node, up to a time, that has an earlier term.
    pub(crate) fn status_before_term(&self, node: NodeId, term: u64, time_ns: u64) -> Option<&'a Status> {
        let samples = self.statuses.get(&node)?;
        let mut earlier = samples[..samples.partition_point(|sample| sample.time_ns <= time_ns)].iter();
        earlier
            .rfind(|sample| sample.status.term < Some(term))
            .map(|sample| &sample.status)
    }

    /// Returns the sample with the highest committed index before a time.
    pub(crate) fn furthest_before(&self, time_ns: u64) -> Option<(u64, &'a StatusSample)> {
        let samples = self
            .statuses
            .values()
            .flatten()
            .filter(|sample| sample.time_ns < time_ns);
        let indexes = samples.filter_map(|sample| Some((sample.status.commit.max(sample.status.applied)?, *sample)));
        indexes.min_by_key(|(index, sample)| (std::cmp::Reverse(*index), sample.time_ns))
    }

    fn add_faults(&mut self, faults: &[FaultSummary]) {
        for state in &self.links[1..] {
            self.steps.push(Step {
                time_ns: state.since_ns,
                kind: StepKind::Network,
                actors: Vec::new(),
                text: state.describe(&self.nodes),
            });
        }

        // The links and the processes show the others.
        let is_shown = |fault: &&FaultSummary| {
            !is_cut(fault) && !is_walk(&fault.fault) && !matches!(fault.kind, FaultKind::Kill | FaultKind::Pause)
        };
        for fault in faults.iter().filter(is_shown) {
            let name = match fault.role() {
                FaultRole::QuorumProbe => "a quorum probe".to_owned(),
                _ => describe_fault(fault),
            };
            let end = fault.stop_ns.map_or_else(|| "the end".to_owned(), moment);
            self.steps.push(Step {
                time_ns: fault.start_ns,
                kind: StepKind::Fault,
                actors: fault.nodes.clone(),
                text: format!("{name}, until {end}"),
            });
        }
    }

    /// Of the faults of a walk, only an interruption begins with a reason: the moment that it has hit.
    fn add_interruptions(&mut self, events: &[Event]) {
        for event in events {
            if let Event::Nemesis(start) = event
                && start.action == NemesisAction::Start
                && FaultRole::of(start.step, &start.fault) == FaultRole::WalkMove
                && !start.detail.is_empty()
            {
                let step = Step {
                    time_ns: start.time_ns,
                    kind: StepKind::Fault,
                    actors: start.nodes.clone(),
                    text: format!("{} {} came {}", start.kind, start.nodes.iter().join(", "), start.detail),
                };
                self.oddities.push(step.clone());
                self.steps.push(step);
            }
        }
    }

    fn add_process_change(&mut self, change: &NodeEvent, records: Records<'_>) {
        let node = change.node;
        let is_during = |kind| {
            records.faults.iter().any(|fault| {
                let span_ns = fault.start_ns..=fault.stop_ns.unwrap_or(u64::MAX);
                fault.kind == kind && fault.nodes.contains(&node) && span_ns.contains(&change.time_ns)
            })
        };
        let is_upgrade = change.state == NodeState::Killed && is_during(FaultKind::Upgrade);
        let (state, verb) = match change.state {
            NodeState::Ready => return,
            NodeState::Started if change.incarnation.0 == 0 => (ProcessState::Up, "started"),
            NodeState::Started => (ProcessState::Up, "restarted"),
            NodeState::Paused => (ProcessState::Paused, "was paused"),
            NodeState::Resumed => (ProcessState::Up, "resumed"),
            NodeState::Killed if is_upgrade => (ProcessState::Down, "was stopped for an upgrade"),
            NodeState::Killed if is_during(FaultKind::Restart) => (ProcessState::Down, "was stopped"),
            NodeState::Killed => (ProcessState::Down, "was killed"),
            NodeState::Exited => (ProcessState::Down, "exited"),
        };
        self.processes.entry(node).or_default().push((change.time_ns, state));

        let mut step = Step::on(node, change.time_ns, StepKind::Process, format!("{node} {verb}"));
        let mut losses = records.power_losses.iter();
        let loss = losses.find(|loss| (loss.node, loss.incarnation) == (node, change.incarnation));
        if let Some(loss) = loss.filter(|loss| state == ProcessState::Down && !loss.changes.clauses.is_empty()) {
            let clauses = loss.changes.clauses.iter().take(LOSSES_MAX).join("; ");
            step.text += &format!(", and lost unsynced data ({clauses})");
            self.oddities.push(step.clone());
        } else if is_upgrade {
            self.oddities.push(step.clone());
        }
        self.steps.push(step);
    }

    fn add_sample(&mut self, sample: &'a StatusSample) {
        let node = sample.node;
        let samples = self.statuses.entry(node).or_default();
        let previous = samples.last().copied();
        let is_same_term = |one: &&&StatusSample| {
            one.incarnation == sample.incarnation && one.status.term.is_some() && one.status.term == sample.status.term
        };
        let has_led_term = samples
            .iter()
            .rev()
            .take_while(is_same_term)
            .any(|one| one.status.leads(node));
        samples.push(sample);

        let mut view = LaneNode::new(node);
        view.status = sample.status.clone();
        let in_term = |status: &Status| status.term.map_or_else(String::new, |term| format!(" in term {term}"));
        let indexes = Some(view.indexes()).filter(|text| !text.is_empty());
        let indexes = indexes.map_or_else(String::new, |text| format!(" ({text})"));
        let step = |kind, text: String| Step::on(node, sample.time_ns, kind, text);

        let now = &sample.status;
        let before = previous
            .filter(|one| one.incarnation == sample.incarnation)
            .map(|one| &one.status);
        let led = before.filter(|before| before.leads(node));
        let was_candidate = before.is_some_and(|before| before.role == Some(NodeRole::Candidate));
        if now.leads(node) && led.is_none_or(|led| led.term != now.term) {
            // A leader that regains its quorum was not elected again.
            let (kind, verb) = match has_led_term {
                true => (StepKind::Status, "led again"),
                false => (StepKind::Leader, "was seen to lead"),
            };
            self.steps
                .push(step(kind, format!("{node} {verb}{}{indexes}", in_term(now))));
        } else if led.is_some() && !now.leads(node) {
            self.steps
                .push(step(StepKind::Status, format!("{node} no longer led{indexes}")));
        } else if now.role == Some(NodeRole::Candidate) && !was_candidate {
            self.steps.push(step(
                StepKind::Status,
                format!("{node} became candidate{}{indexes}", in_term(now)),
            ));
        } else if before.is_none() && previous.is_some() && (now.term.is_some() || !indexes.is_empty()) {
            self.steps.push(step(
                StepKind::Status,
                format!("{node} was back{}{indexes}", in_term(now)),
            ));
        }

        if let Some((text, is_odd)) = previous.and_then(|previous| describe_regression(previous, sample)) {
            self.oddities
                .extend(is_odd.then(|| step(StepKind::Status, text.clone())));
            self.steps.push(step(StepKind::Status, text));
        }

        let overrun = |status: &Status| status.commit.zip(status.last).filter(|(commit, last)| commit > last);
        if let (Some((commit, last)), None) = (overrun(now), before.and_then(overrun)) {
            let text = format!("{node}'s commit index {commit} was beyond its last index {last}");
            self.oddities.push(step(StepKind::Status, text.clone()));
            self.steps.push(step(StepKind::Status, text));
        }
    }

    /// Gives each election the time that the history has for it, which all other parts of a report show. A status only adds
    /// the details. A claim that the history lacks, such as that of a second leader in one term, keeps its own time.
    fn add_elections(&mut self) {
        let mut claims = self
            .steps
            .extract_if(.., |step| step.kind == StepKind::Leader)
            .collect_vec();
        let mut previous_ns = 0;
        for span in self.leaders {
            let node = span.node;
            let period_ns = std::mem::replace(&mut previous_ns, span.start_ns)..=span.end_ns;
            let own = claims
                .iter()
                .positions(|claim| claim.actors == [node] && period_ns.contains(&claim.time_ns));
            let nearest = own.min_by_key(|index| claims[*index].time_ns.abs_diff(span.start_ns));
            let text = match nearest.map(|index| claims.remove(index)) {
                Some(claim) => {
                    self.unsampled_leads.push((node, span.start_ns..claim.time_ns));
                    claim.text
                }
                None => format!("{node} was seen to lead"),
            };
            self.steps.push(Step::on(node, span.start_ns, StepKind::Leader, text));
        }
        self.steps.append(&mut claims);
    }
}

/// Describes the numbers that have fallen between two samples of a node. After a restart, the commit and the applied
/// index usually do. Also returns false if the node has only dropped uncommitted entries, as every deposed leader does.
fn describe_regression(before: &StatusSample, after: &StatusSample) -> Option<(String, bool)> {
    let has_restarted = before.incarnation != after.incarnation;
    let numbers = |status: &Status| {
        let volatile = [("commit index", status.commit), ("applied index", status.applied)];
        let durable = [("term", status.term), ("last index", status.last)];
        durable
            .into_iter()
            .chain(volatile.into_iter().filter(move |_| !has_restarted))
    };
    let fallen = numbers(&before.status)
        .zip(numbers(&after.status))
        .filter_map(|((name, from), (_, to))| {
            let (from, to) = from.zip(to).filter(|(from, to)| to < from)?;
            Some(format!("{name} fell from {from} to {to}"))
        });

    let fallen = fallen.collect_vec();
    let when = if has_restarted { " across its restart" } else { "" };
    let has_dropped_tail = !has_restarted && (before.status.commit..before.status.last).contains(&after.status.last);
    let is_odd = fallen.len() > usize::from(has_dropped_tail);
    (!fallen.is_empty()).then(|| (format!("{}'s {}{when}", after.node, fallen.join(", and its ")), is_odd))
}
