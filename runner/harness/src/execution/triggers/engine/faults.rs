//! Turns the events that triggers have seen into faults, and follows those faults through the nemesis.

use std::time::Duration;

use itertools::Itertools as _;
use rand::RngExt as _;
use rand::seq::IteratorRandom as _;
use tribunal_history::{Fault, FaultKind, NodeId, Select, Step};
use tribunal_nemesis::requests::FaultRequests;
use tribunal_nemesis::triggers::{Firing, Triggers};

use super::{ClusterHealth, EngineState, FaultBurst, MARGIN, PendingFault, RESPONSE_MAX, TriggerEngine, step_name};
use crate::config::nemesis::trigger::{Event, Target, Trigger, draw_triggered_fault};
use crate::execution::triggers::record::FiringRecord;
use crate::execution::triggers::scenario::AwaitedEvent;

/// Duration of a short crash of the search.
const SHORT_CRASH: Duration = Duration::from_millis(100);

impl EngineState {
    /// Returns `trigger` with the target and the duration of its next fault, and with its event in place of a search.
    fn instantiate_trigger(&mut self, trigger: &Trigger, pending: &PendingFault) -> Trigger {
        let mut concrete = trigger.clone();
        let step = self
            .search
            .scenario_step(self.current_fault_burst().0.len())
            .filter(|_| trigger.is_crash_point_search());
        let kind = trigger.fault.kind();
        if crate::config::fault::untargeted_node_fault(kind).is_none() {
            concrete.fault = draw_triggered_fault(kind, self.rng.random()).unwrap_or(concrete.fault);
        }
        let is_kill = matches!(kind, FaultKind::Kill | FaultKind::Restart);
        let mut duration = if is_kill { MARGIN } else { self.config.failover };
        if let Some(step) = step {
            concrete.event = match (&pending.point, step.cue) {
                (Some(point), _) => point.parse().unwrap_or(Event::CrashPoints),
                (None, AwaitedEvent::CatchUp) => Event::CatchUp,
                (None, AwaitedEvent::LeaderChange) => Event::LeaderChange,
                (None, _) => Event::Restart,
            };
            concrete.delay = Some(pending.delay).filter(|delay| !delay.is_zero());
            concrete.is_in_recovery = self.current_fault_burst().1.contains(&pending.node);
            concrete.target = trigger.target.or((step.target != Target::Node).then_some(step.target));
            duration = if is_kill && !step.is_long {
                SHORT_CRASH
            } else {
                self.config.failover * step.failovers
            };
        }
        concrete.duration = trigger.duration.or(Some(duration));
        concrete
    }

    /// Returns the target of the trigger with this index when it fires on `node`, or `None` if there is none.
    fn target_of(&mut self, index: usize, trigger: &Trigger, node: NodeId) -> Option<Select> {
        let permitted = &self.config.permitted[index];
        let running = permitted
            .iter()
            .copied()
            .filter(|node| self.observer.incarnation(*node).is_some());
        let select = match trigger.target.unwrap_or(Target::Node) {
            Target::Node => Select::Nodes { nodes: vec![node] },
            Target::Other => {
                let spared = self.sensors.leader().filter(|_| self.config.spares_leader[index]);
                let others = running.filter(|other| *other != node && Some(*other) != spared);
                let recovering = self.current_fault_burst().1;
                let others = others.min_set_by_key(|other| recovering.contains(other));
                Select::Nodes {
                    nodes: vec![others.into_iter().choose(&mut self.rng)?],
                }
            }
            Target::Leader => Select::Leader { otherwise: node },
            Target::Majority => Select::Majority { first: node },
            // A node that is already down would make the fault conflict with the one that killed it.
            Target::All => match running.collect_vec() {
                nodes if nodes.is_empty() || nodes.len() == permitted.len() => Select::All,
                nodes => Select::Nodes { nodes },
            },
        };
        Some(select)
    }
}

impl Triggers for TriggerEngine {
    fn open(&self, time_limit: Duration) {
        let mut state = self.lock();
        let now = state.now();
        state.span = Some((now, now.saturating_add(time_limit.saturating_sub(MARGIN))));
        state.poll();
    }

    fn wait_for(&self, step: Option<&Step>) -> bool {
        let mut state = self.lock();
        let event = step.and_then(|step| state.config.steps.iter().find(|(other, _)| other == step));
        state.awaited = event.and_then(|(step, event)| {
            let name = step_name(step, event);
            let own = state.config.triggers.len();
            let index = state
                .record
                .triggers
                .iter()
                .skip(own)
                .position(|count| count.trigger == name)?;
            Some((event.clone(), own + index))
        });
        if state
            .pending
            .as_ref()
            .is_some_and(|pending| pending.index >= state.config.triggers.len())
        {
            state.skip_pending_fault();
        }
        state.set_traps();
        state.awaited.is_some()
    }

    fn fired(&self) -> Option<Firing> {
        let mut state = self.lock();
        let now = state.now();
        let mut pending = state
            .pending
            .take_if(|pending| pending.taken.is_none() && now >= pending.due)?;
        let trigger = state.config.triggers.get(pending.index).cloned();
        let trigger = trigger.map(|trigger| state.instantiate_trigger(&trigger, &pending));
        let firing = match &trigger {
            // The event is that of a step, which has its own fault.
            None => Some(Firing::new(pending.node, None)),
            Some(trigger) => state.target_of(pending.index, trigger, pending.node).map(|target| {
                let duration_ms = trigger.duration.unwrap_or_default().as_millis() as u64;
                Firing::aimed(pending.node, trigger.fault.clone(), target, duration_ms)
            }),
        };
        pending.taken = Some((now, trigger));
        state.pending = Some(pending);
        if firing.is_none() {
            state.skip_pending_fault();
            state.set_traps();
        }
        firing
    }

    fn skipped(&self) {
        let mut state = self.lock();
        state.skip_pending_fault();
        state.set_traps();
    }

    fn prepare(&self, fault: &Fault, nodes: &[NodeId]) -> Option<String> {
        let state = &mut *self.lock();
        let now = state.now();
        let Some(pending) = &mut state.pending else {
            return Some(String::new());
        };
        pending.victims = nodes.to_vec();
        let loses_power = state.config.is_volatile && fault.kind() == FaultKind::Kill && nodes.contains(&pending.node);
        if let Some(trap) = pending.trap.as_mut().filter(|_| loses_power) {
            trap.cuts_power = true;
            let held = state.observer.disk(pending.node).and_then(|disk| disk.held());
            match held.filter(|held| held.trap == trap.id).and_then(|held| held.damage) {
                Some(damage) if damage.is_empty() => {}
                Some(damage) => pending.description += &format!(", and {damage}"),
                None if pending
                    .taken
                    .as_ref()
                    .is_some_and(|(taken, _)| now > *taken + RESPONSE_MAX) => {}
                None => {
                    state.set_traps();
                    return None;
                }
            }
        }
        Some(pending.description.clone())
    }

    fn started(&self, has_succeeded: bool) {
        let state = &mut *self.lock();
        if state
            .pending
            .as_ref()
            .is_some_and(|pending| pending.index >= state.config.triggers.len())
        {
            state.awaited = None;
        }
        if !has_succeeded {
            state.skip_pending_fault();
        } else if let Some(pending) = state.pending.take() {
            let (taken, trigger) = pending.taken.unwrap_or_default();
            let in_recovery = matches!(state.phase, ClusterHealth::Disturbed(_));
            state.record.triggers[pending.index].fired += 1;
            if let Some(name) = pending.point {
                let point = state.record.points.0.entry(name.clone()).or_default();
                point.tried += 1;
                point.tried_in_recovery += u64::from(in_recovery);
                if in_recovery {
                    let is_restarted = state.current_fault_burst().1.contains(&pending.node);
                    state.search.mark_tried((is_restarted, name));
                }
            }
            if trigger.is_some() {
                let mut episode = match std::mem::replace(&mut state.phase, ClusterHealth::Healthy(taken)) {
                    ClusterHealth::Healthy(_) => FaultBurst::default(),
                    ClusterHealth::Disturbed(episode) => episode,
                };
                episode.fired.push(pending.index);
                episode.active += 1;
                episode.focus = pending.victims.iter().copied().min_by_key(|node| *node != pending.node);
                episode.recovering.retain(|node| !pending.victims.contains(node));
                state.phase = ClusterHealth::Disturbed(episode);
                state.last = Some(pending.index);
            }
            state.record.firings.push(FiringRecord {
                time_ns: taken.as_nanos() as u64,
                node: pending.node,
                event: pending.description,
                trigger: trigger.map(|trigger| trigger.to_string()),
                in_recovery,
            });
        }
        state.ids.clear();
        state.poll();
    }

    fn ending(&self, nodes: &[NodeId], is_own: bool) {
        let state = &mut *self.lock();
        let since = state.now();
        for &node in nodes {
            state
                .sensors
                .mark_lagging(node, state.observer.received_bytes(node), since);
        }
        if let (true, ClusterHealth::Disturbed(episode)) = (is_own, &mut state.phase) {
            episode.active = episode.active.saturating_sub(1);
            episode.recovering.extend(nodes);
            episode.since = since;
            episode.ok_before = state.recorder.counts().ok;
        }
        // The traps must be in place before the nodes restart.
        state.poll();
    }

    fn close(&self) {
        let mut state = self.lock();
        state.span = None;
        state.pending = None;
        state.awaited = None;
        state.poll();
    }

    fn requests(&self) -> Option<&FaultRequests> {
        Some(&self.requests)
    }
}
