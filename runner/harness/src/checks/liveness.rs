//! The property that every node recovers, and the circumstances that make a slow recovery inconclusive.

use std::collections::{BTreeMap, BTreeSet};
use std::fmt;
use std::ops::Range;
use std::time::Duration;

use tribunal_history::operation::pair;
use tribunal_history::text::listed;
use tribunal_history::time::moment;
use tribunal_history::{CauseCode, Operation, Text, text};
use tribunal_history::{Event, Incarnation, NodeId, NodeState, Outcome, Phase};
use tribunal_reports::outage::Inspection;
use tribunal_workload::{Obstacle, progress_property};

use super::observations::FollowerProbeResult;
use crate::checks::load::{MachineLoad, format_percent};
use crate::checks::observations::Observations;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty, Cause};

/// Longest stall of Tribunal after which a check of timing still proves something.
pub(crate) const STALL_MAX: Duration = Duration::from_secs(2);

/// The last part of the cause of a node that serves, apart from some keys.
pub const UNREADABLE_KEY: &str = "unreadable-key";

/// What a test has seen of its nodes after the faults.
#[derive(Clone, Copy)]
pub(crate) struct Recovery<'a> {
    pub bound: Duration,
    pub seen: &'a Observations,
    /// The nodes that served a request in the liveness phase.
    pub served: &'a [NodeId],
    pub unreadable_keys: Option<&'a BTreeMap<NodeId, BTreeSet<String>>>,
    /// A time before the end of the faults in which the healthy cluster did not serve.
    pub earlier_outage_ns: Option<&'a Range<u64>>,
    pub events: &'a [Event],
    pub load: &'a MachineLoad,
}

impl Recovery<'_> {
    /// Returns the property that the nodes serve again within the bound, and then return every key.
    pub(crate) fn assess(self) -> Assessed {
        let Self {
            bound,
            seen,
            served,
            events,
            load,
            ..
        } = self;
        if let Some(waited) = self.earlier_outage_ns.cloned().filter(|_| !seen.has_unrecovered_node()) {
            let violation = Assessment::violated(text!(
                "the nodes acknowledged no new write from {} until {}, although no fault was active",
                moment(waited.start),
                moment(waited.end)
            ));
            let mut property = BuiltInProperty::Recovery.property(violation.with_causes([Cause::named("not-serving")]));

            // The clients kept sending, so a store that is only slow may never get to a request before its timeout.
            if let Some(leader) = seen
                .statuses
                .advancing_leader(&(waited.start.midpoint(waited.end)..waited.end))
            {
                let reason = format!(
                    ", but {leader} kept committing, and may have had a backlog; lower --rate, or raise --op-timeout"
                );
                property.make_undecided(reason);
            }
            return inconclusive_if_machine_slow(property, waited, bound, seen, events, load);
        }

        let Some(progress) = &seen.progress else {
            return BuiltInProperty::Recovery.property(Assessment::untested("the run ended before its liveness phase"));
        };
        let row = progress_property(progress, bound);

        // The crashes are the violation, and the nodes that are left did not get their time.
        let has_exited = |node: &NodeId| matches!(stuck_state(*node, events), Some(StuckState::Exited { .. }));
        let exited = Vec::from_iter(progress.iter().map(|one| one.node).filter(has_exited));
        if row.verdict == Outcome::Fail
            && exited.len() > 1
            && !seen.unexpected_exits.is_empty()
            && exited.len() * 2 >= progress.len()
        {
            let reason = format!("no majority was left, since {} had crashed", listed(exited));
            return BuiltInProperty::Recovery.property(Assessment::untested(reason));
        }

        if let Some(violation) = self
            .unreadable_keys_violation()
            .filter(|_| row.verdict == Outcome::Pass)
        {
            let span_ns = start_of_phase(events, |phase| phase == Phase::FinalReads)..u64::MAX;
            let property = BuiltInProperty::Recovery.property(violation);
            return inconclusive_if_machine_slow(property, span_ns, bound, seen, events, load);
        }

        if row.verdict == Outcome::Pass && (1..progress.len()).contains(&served.len()) {
            let slowest = progress
                .iter()
                .filter_map(|node| node.read_after)
                .max()
                .unwrap_or_default();
            let detail = format!(
                "{} completed a write and a read within {:.2} s",
                listed(served),
                slowest.as_secs_f64()
            );
            let title = "The cluster serves after the faults end";
            return BuiltInProperty::Recovery.property_with_name(
                BuiltInProperty::Recovery.id(),
                title,
                Assessment::from_observation_count(served.len(), detail),
            );
        }

        let assessment = Assessment::from_external_verdict(row.verdict, served.len(), row.detail);
        let mut property = BuiltInProperty::Recovery.property(assessment);
        if row.verdict == Outcome::Fail {
            let late = progress
                .iter()
                .filter(|node| node.read_after.is_none() || node.write_after.is_none());
            let is_only_locked = late
                .clone()
                .all(|node| matches!(node.obstacle, Some(Obstacle::LockedKey(_))));
            let states = Vec::from_iter(late.filter_map(|node| Some((node.node, stuck_state(node.node, events)?))));
            for (node, state) in &states {
                property.add_to_note(format!("; {node} {state}"));
            }
            let is_unready = states
                .iter()
                .any(|(_, state)| matches!(state, StuckState::NotReady { .. }));
            property.set_causes(vec![Cause::named(match (is_only_locked, is_unready) {
                (true, _) => "locked-key",
                (false, true) => "not-ready",
                (false, false) => "not-serving",
            })]);
        }
        inconclusive_if_machine_slow(property, liveness_span_ns(events), bound, seen, events, load)
    }

    fn unreadable_keys_violation(self) -> Option<Assessment> {
        let nodes = self.unreadable_keys.filter(|nodes| !nodes.is_empty())?;
        let each = nodes.iter().map(|(node, keys)| {
            let seconds = self.bound.as_secs_f64();
            text!(
                "{node} served other keys, but did not return {} within {seconds:.0} s",
                listed(keys)
            )
        });
        Some(Assessment::violated(Text::join(each, "; ")).with_causes([Cause::named(UNREADABLE_KEY)]))
    }
}

/// The visible reason why a node does not serve.
enum StuckState {
    /// Its process has been running since this time.
    NotReady {
        since_ns: u64,
        refuses_connections: bool,
    },
    Exited {
        time_ns: u64,
    },
}

impl fmt::Display for StuckState {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match *self {
            Self::NotReady {
                since_ns,
                refuses_connections,
            } => {
                let what = match refuses_connections {
                    true => "accepted no connection on its client port",
                    false => "never became ready",
                };
                write!(f, "has been running since {}, but {what}", moment(since_ns))
            }
            Self::Exited { time_ns } => write!(f, "had exited at {}", moment(time_ns)),
        }
    }
}

fn stuck_state(node: NodeId, events: &[Event]) -> Option<StuckState> {
    // The shutdown follows the last request.
    let is_completion = |event: &Event| matches!(event, Event::Ok(_) | Event::Fail(_) | Event::Info(_));
    let end = events
        .iter()
        .rposition(|event| is_completion(event) || matches!(event, Event::Phase(one) if one.phase < Phase::End))?;
    let (index, last) = events[..end]
        .iter()
        .enumerate()
        .rev()
        .find_map(|(index, event)| match event {
            Event::Node(change) if change.node == node => Some((index, change)),
            _ => None,
        })?;

    match last.state {
        NodeState::Exited => Some(StuckState::Exited { time_ns: last.time_ns }),
        NodeState::Started => {
            let operations = pair(events).unwrap_or_default();
            let mut sent = operations
                .iter()
                .filter(|one| one.node == node && one.invoked > events[index].seq());
            let is_refused = |one: &Operation| {
                one.cause
                    .as_ref()
                    .is_some_and(|cause| cause.code == CauseCode::NotConnected)
            };
            Some(StuckState::NotReady {
                since_ns: last.time_ns,
                refuses_connections: sent.clone().next().is_some() && sent.all(is_refused),
            })
        }
        _ => None,
    }
}

/// Returns the property that a majority serves without the leader.
pub(crate) fn follower_liveness_property(
    bound: Duration,
    probe: &FollowerProbeResult,
    seen: &Observations,
    events: &[Event],
    load: &MachineLoad,
) -> Assessed {
    let assessment = match probe {
        FollowerProbeResult::Bypassed { nodes } => Assessment::untested(format!(
            "the clients of {} were served while their node was down; connect them only to {{client}}",
            listed(nodes)
        )),
        FollowerProbeResult::Skipped { followers, reason } => {
            Assessment::untested(format!("{} acknowledged no write; {reason}", listed(followers)))
        }
        FollowerProbeResult::Failed { paused, running, .. } => Assessment::violated(text!(
            "with {} paused, {} did not complete a write and a read within {:.0} s",
            Text::listed(paused),
            Text::listed(running),
            bound.as_secs_f64()
        )),
        FollowerProbeResult::NoFailover { reason } => Assessment::untested(*reason),
        FollowerProbeResult::FailedUnderFault {
            cut_off,
            connected,
            span_ns,
        } => {
            let situation = match cut_off.is_empty() {
                true => "all nodes connected".into(),
                false => text!("{} cut off or down", Text::listed(cut_off)),
            };
            Assessment::violated(text!(
                "with {situation}, {} did not acknowledge a new write within {:.0} s, from {} on",
                Text::listed(connected),
                bound.as_secs_f64(),
                moment(span_ns.start)
            ))
        }
        FollowerProbeResult::Passed { followers } => Assessment::from_observation_count(
            followers.len(),
            format!("a write succeeded while a majority needed {}", listed(followers)),
        ),
    };
    let property = BuiltInProperty::Followers.property(assessment);
    match probe.outage() {
        Some((majority, span_ns)) => {
            inconclusive_if_machine_slow(property, span_ns.clone(), bound, seen, events, &load.of_nodes(majority))
        }
        None => property,
    }
}

fn liveness_span_ns(events: &[Event]) -> Range<u64> {
    start_of_phase(events, |phase| phase == Phase::Liveness)..start_of_phase(events, |phase| phase > Phase::Liveness)
}

fn start_of_phase(events: &[Event], is_wanted: impl Fn(Phase) -> bool) -> u64 {
    let mut phases = events
        .iter()
        .filter(|event| matches!(event, Event::Phase(event) if is_wanted(event.phase)));
    phases.next().map_or(u64::MAX, Event::time_ns)
}

/// Notes the time in which a bound was missed, and makes that inconclusive if the machine can explain it.
pub(super) fn inconclusive_if_machine_slow(
    mut property: Assessed,
    span_ns: Range<u64>,
    bound: Duration,
    seen: &Observations,
    events: &[Event],
    load: &MachineLoad,
) -> Assessed {
    property.set_span_ns(span_ns.clone());

    // No load explains why a node that has crashed does not serve.
    if property.verdict() != Outcome::Fail || !seen.unexpected_exits.is_empty() {
        return property;
    }
    // Clients notice only a lack of CPU time. The recorder also waits for the disk, as the nodes do.
    let stall = load.longest_stall(&span_ns).unwrap_or(seen.stall_max);
    let stall = (stall > STALL_MAX.max(bound / 4)).then(|| describe_stall(stall));
    let explanation = stall.or_else(|| load.describe_cpu_starvation(&span_ns));
    if let Some(explanation) = explanation.or_else(|| describe_slow_start(events, bound)) {
        make_inconclusive(&mut property, &explanation, "--liveness-bound");
        if let Some(inspection) = Inspection::during(&seen.inspections, &span_ns) {
            property.add_to_note(inspection.describe_briefly());
        }
    } else if let Some(spinning) = load.describe_spinning(&span_ns) {
        property.add_to_note(format!("; {spinning}"));
    } else if let Some((_, share)) = load
        .most_cpu_starved_node(&span_ns)
        .filter(|_| load.describe_overload().is_some())
    {
        let share = format_percent(share);
        property.add_to_note(format!(
            "; the machine was busy, but other programs kept no node from a CPU for more than {share} of that time"
        ));
    }
    property
}

pub(crate) fn describe_stall(stall: Duration) -> String {
    format!("Tribunal itself was stalled for {:.1} s", stall.as_secs_f64())
}

/// Makes the failure of a time limit inconclusive. `flag` sets that limit.
pub(crate) fn make_inconclusive(property: &mut Assessed, explanation: &str, flag: &str) {
    let build = if cfg!(debug_assertions) {
        ", use a release build"
    } else {
        ""
    };
    property.make_undecided(format!(", but {explanation}; reduce the load{build} or raise {flag}"));
}

/// Describes a node that was restarted, and whose first start had already taken longer than `bound`.
fn describe_slow_start(events: &[Event], bound: Duration) -> Option<String> {
    let mut started_ns = BTreeMap::new();
    let mut first_starts = BTreeMap::new();
    events.iter().find_map(|event| {
        let Event::Node(event) = event else { return None };
        match (event.state, event.incarnation == Incarnation(0)) {
            (NodeState::Started, true) => drop(started_ns.insert(event.node, event.time_ns)),
            (NodeState::Ready, true) => {
                let took = Duration::from_nanos(event.time_ns.saturating_sub(*started_ns.get(&event.node)?));
                first_starts.insert(event.node, took);
            }
            (NodeState::Started, false) => {
                let took = first_starts.get(&event.node).filter(|took| **took > bound)?;
                return Some(format!(
                    "even the first start of {} took {:.0} s",
                    event.node,
                    took.as_secs_f64()
                ));
            }
            _ => {}
        }
        None
    })
}

#[cfg(test)]
mod tests {
    use tribunal_history::{NodeEvent, NodeId, PhaseEvent, Seq};
    use tribunal_workload::{Counts, NodeProgress};

    use super::*;
    use crate::checks::load::tests::{SECOND, busy_machine};

    /// Returns the property for a node that does not recover within 10 s, after these events of its incarnations.
    fn of_late_node(load: &MachineLoad, stall_max: Duration, life: &[(u64, u32, NodeState)]) -> Assessed {
        let seen = Observations {
            progress: Some(vec![NodeProgress {
                node: NodeId(1),
                write_after: None,
                read_after: None,
                obstacle: None,
                counts: Counts::default(),
                stall: Duration::ZERO,
            }]),
            stall_max,
            ..Observations::default()
        };
        let life = life.iter().map(|&(second, incarnation, state)| {
            Event::Node(NodeEvent {
                seq: Seq(0),
                time_ns: second * SECOND,
                node: NodeId(1),
                incarnation: Incarnation(incarnation),
                state,
                detail: String::new(),
            })
        });
        let phases = [(15, Phase::Liveness), (25, Phase::FinalReads)].map(|(second, phase)| {
            let seq = Seq(0);
            let time_ns = second * SECOND;
            Event::Phase(PhaseEvent { seq, time_ns, phase })
        });
        let recovery = Recovery {
            earlier_outage_ns: None,
            bound: Duration::from_secs(10),
            seen: &seen,
            served: &[],
            unreadable_keys: None,
            events: &Vec::from_iter(life.chain(phases)),
            load,
        };
        recovery.assess()
    }

    #[test]
    fn slow_recovery_fails_unless_overload_or_slow_startup_explains_it() {
        use NodeState::{Ready, Started};
        use Outcome::{Fail, Unknown};
        let idle = MachineLoad::default();
        let none = Duration::ZERO;
        let slow = [(0, 0, Started), (12, 0, Ready), (14, 1, Started)];
        let quick = [(0, 0, Started), (1, 0, Ready), (14, 1, Started)];
        let stalled_until = |second: u64| {
            let load = MachineLoad::default();
            let stall = Duration::from_secs(4);
            load.add_stall(second * SECOND, stall);
            of_late_node(&load, stall, &[])
        };
        for (property, verdict, expected) in [
            (stalled_until(10), Fail, "within 10 s"),
            (stalled_until(20), Unknown, "stalled for 4.0 s"),
            (of_late_node(&idle, none, &quick), Fail, "within 10 s"),
            (
                of_late_node(&idle, none, &quick),
                Fail,
                "n1 has been running since 14.000 s, but never became ready",
            ),
            (
                of_late_node(&idle, none, &[(14, 0, NodeState::Exited)]),
                Fail,
                "n1 had exited at 14.000 s",
            ),
            (of_late_node(&idle, none, &slow[..2]), Fail, "within 10 s"),
            (
                of_late_node(&busy_machine(Some(0.1)), none, &[]),
                Fail,
                "more than 10% of that time",
            ),
            (
                of_late_node(&busy_machine(Some(0.9)), none, &[]),
                Unknown,
                "the machine was overloaded",
            ),
            (
                of_late_node(&idle, Duration::from_secs(3), &[]),
                Unknown,
                "stalled for 3.0 s",
            ),
            (
                of_late_node(&idle, none, &slow),
                Unknown,
                "the first start of n1 took 12 s",
            ),
        ] {
            assert!(
                property.verdict() == verdict && property.detail().contains(expected),
                "{property:?}"
            );
        }
    }
}
