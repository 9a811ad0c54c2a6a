//! Applies a schedule to a cluster and records what really happened.
//!
//! The driver is one loop that sleeps until the earliest of three actions is due: starting a step, checking an active
//! fault for proof of its effect, or stopping a fault. For a step that isolates the leader at 1 s for 2 s:
//!
//! ```text
//! time   action                                           recorded
//! 1.0 s  resolve "the leader" to n2, and start the fault  Start
//! 1.0 s  check: no traffic has been blocked yet
//! 1.1 s  check: traffic was blocked, so the checks end    Effective
//! 3.0 s  stop the fault                                   Stop
//! ```
//!
//! The driver only decides when and where. The [`Nemesis`] starts, proves, undoes and records each fault. At the end, the
//! whole cluster is healed once more.
//!
//! Steps overlap only where the schedule says so. If a step is slow to undo, the next one starts late. It then ends as
//! planned, but keeps at least half of its duration. No step starts after the time limit, except to
//! complete an upgrade. The target gets one call at
//! a time, however many faults are active.
//!
//! Two active faults never share a [`Footprint`]: the newer one moves to a free node if its target allows that, and
//! otherwise the older one ends early. A fault gets no proof while other faults have killed or paused all of its nodes.
//!
//! [`Triggers`] add steps while the run goes on, numbered after those of the schedule. Such a step never ends another
//! fault; it is skipped instead. A step of the schedule may also wait for an event, which delays all later steps.
//!
//! A step that an [`Exclusion`] forbids is skipped, wherever it comes from.
//!
//! With [`AdaptiveTiming`], the driver also waits for the store, which makes the run longer.
//!
//! If a future of [`drive()`] is dropped halfway, nothing is undone. The caller must then call [`Nemesis::heal`].

mod adapt;
mod compare;
mod requested;
mod rollout;
mod settle;
mod walk;

use std::collections::BTreeMap;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_env::{AsyncRuntime as _, Clock as _, Env};
use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId, Schedule, Select, Step};

pub use self::adapt::{AdaptiveTiming, StoreObserver};
pub use self::settle::StalledChange;
use crate::exclude::{Exclusion, FaultContext};
use crate::footprint::Footprint;
use crate::handle::{FaultHandle, Nemesis, PlacedFault, StartError};
use crate::overlap::can_overlap;
use crate::placement::{PlacementContext, PlacementError};
use crate::requests::{FaultRequests, RequestState, RequestedFault};
use crate::resolve::{View, format_nodes, needs_leader, targets_need_leader};
use crate::target::{Effect, FaultError, Retarget, Target};
use crate::triggers::{Firing, Triggers};
use crate::wait::Watch;
use crate::walk::{WalkLink, is_walk};

/// Time between two checks of the stop flag: short enough that an interrupted run seems to end at once.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time between two checks for the events of triggers.
const TRIGGER_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Longest time for which a step of the schedule waits for its event.
const EVENT_TIMEOUT: Duration = Duration::from_secs(10);

/// Time between two checks for proof: well under the shortest fault, and cheap for the host.
const PROOF_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Timeout for finding the leader. After it, the step's fallback node is used, since the fault must not be late.
const LEADER_TIMEOUT: Duration = Duration::from_secs(2);

/// Results of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NemesisResult {
    /// Result of each step, in the order of the schedule, followed by those that triggers added.
    pub steps: Vec<StepOutcome>,
    /// Result of undoing everything at the end.
    pub healed: Result<(), FaultError>,
    /// The member change that has ended the faults, if any.
    pub stalled_change: Option<StalledChange>,
}

/// Result of a step.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct StepOutcome {
    /// Index of the step in the schedule.
    pub step: u32,
    /// Kind of its fault.
    pub kind: FaultKind,
    /// The affected nodes; empty if it did not start.
    pub nodes: Vec<NodeId>,
    /// The outcome.
    pub end: StepEnd,
    /// The proof, or the reason why there is none.
    pub detail: String,
}

/// Outcomes of a step.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum StepEnd {
    /// The effect of the fault was proved.
    Effective,
    /// The fault was applied, but no effect was proved.
    NoEffect,
    /// The fault could not be applied.
    Error,
    /// The run ended before the step started, an exclusion forbade it, or its wait for an event timed out.
    NotStarted,
}

/// Follows `schedule` until `time_limit` has passed or `stop` is set, then heals. Ends soon after either; a
/// fault that is active at that time is cut short and undone. A member change that stalls sets `stop`.
///
/// With a timing, the schedule and its time limit are extended by the time that the store needs. With a link to the
/// clients, the schedule may have [walks](crate::walk).
pub async fn drive<E: Env, T: Target>(
    nemesis: &mut Nemesis<E, T>,
    (schedule, timing): (&Schedule, Option<&mut AdaptiveTiming<'_>>),
    link: Option<&WalkLink<'_>>,
    time_limit: Duration,
    stop: &AtomicBool,
) -> NemesisResult {
    let env = nemesis.env().clone();
    let began = env.clock().monotonic();
    let mut driver = Driver {
        env: &env,
        triggers: nemesis.target.triggers(),
        nemesis,
        steps: schedule.steps.clone(),
        scheduled_count: u32::try_from(schedule.steps.len()).unwrap_or(u32::MAX),
        seed: schedule.seed,
        inner_steps: 0,
        comparisons: compare::Comparisons::default(),
        rollout: rollout::Rollout::default(),
        waiting_since: None,
        timing,
        stop,
        began,
        end: began.saturating_add(time_limit),
        active: Vec::new(),
        requested: BTreeMap::new(),
        outcomes: BTreeMap::new(),
        stalled_change: None,
    };

    driver.run(link).await;
    let healed = driver.heal().await;
    NemesisResult {
        steps: driver.outcomes.into_values().collect(),
        healed,
        stalled_change: driver.stalled_change,
    }
}

/// The state of the nemesis loop. A step's `number` is its index in `steps`; an `index` refers to `active`.
struct Driver<'a, 't, E, T> {
    env: &'a E,
    nemesis: &'a mut Nemesis<E, T>,
    triggers: Option<Arc<dyn Triggers>>,
    /// The steps of the schedule, followed by those that triggers added.
    steps: Vec<Step>,
    /// Number of steps in the schedule.
    scheduled_count: u32,
    seed: u64,
    /// Number of faults that walks have started.
    inner_steps: u32,
    comparisons: compare::Comparisons,
    rollout: rollout::Rollout,
    /// The time since which the next step has been waiting for its event.
    waiting_since: Option<Duration>,
    timing: Option<&'a mut AdaptiveTiming<'t>>,
    stop: &'a AtomicBool,
    /// The time from which the steps' times count. Both event waits and adaptive timing move it forward.
    began: Duration,
    /// The time limit. Only adaptive timing extends it, so an event wait can push later steps out of the run.
    end: Duration,
    /// Active steps, in order of their start.
    active: Vec<ActiveStep>,
    /// The active steps that were requested, by their numbers.
    requested: BTreeMap<u32, Arc<RequestedFault>>,
    outcomes: BTreeMap<u32, StepOutcome>,
    stalled_change: Option<StalledChange>,
}

/// A step whose fault has been started and not yet stopped.
struct ActiveStep {
    number: u32,
    handle: FaultHandle,
    footprint: Footprint,
    /// The time from which it was fully applied.
    started: Duration,
    /// True if adaptive timing knew one of its nodes as the leader at that time.
    hit_leader: bool,
    ends: Duration,
    next_check: Duration,
}

/// An action of the nemesis loop.
enum NextAction {
    /// Starts the step with this number.
    Start(u32),
    /// Checks for proof that the active step at this index has taken effect.
    CheckEffect(usize),
    /// Stops the active step at this index.
    Stop(usize),
}

impl<'a, E: Env, T: Target> Driver<'a, '_, E, T> {
    /// Runs the nemesis loop, and then undoes the faults that are still active.
    async fn run(&mut self, link: Option<&WalkLink<'_>>) {
        let mut next_step = 0;
        self.notify_triggers(|triggers| triggers.open(self.end.saturating_sub(self.began)));

        loop {
            if let Some(link) = link {
                self.audit_upgrades(link).await;
            }

            // A trigger can fire after the last scheduled step, so with triggers the loop runs until the time limit.
            let next = self.next_action(next_step);
            let triggers_end = self.triggers.as_ref().map(|_| self.end);
            let Some(moment) = next.as_ref().map(|(moment, _)| *moment).or(triggers_end) else {
                break;
            };

            let firing = self.sleep_until(moment).await;
            if self.is_run_over() {
                break;
            }

            // A firing goes before a request, because it has been taken from the triggers and must be handled now.
            if firing.is_none()
                && let Some(request) = self.requests().and_then(FaultRequests::pop_request)
            {
                self.handle_request(request).await;
                continue;
            }

            match (firing, next.map(|(_, next)| next)) {
                // A trigger with its own fault has fired.
                (
                    Some(Firing {
                        fault: Some(fault),
                        node,
                        target,
                    }),
                    _,
                ) => self.start_triggered(fault, node, target).await,
                // The next scheduled step was waiting for this event.
                (Some(Firing { fault: None, node, .. }), _) => {
                    self.end_event_wait();
                    self.start_scheduled(next_step, Some(node)).await;
                    next_step += 1;
                }
                (None, Some(NextAction::Start(number))) => {
                    // A step whose event did not occur is only dropped, so it needs no recovery.
                    if self.waiting_since.is_none() {
                        self.await_recovery(number).await;
                    }
                    if let Some(link) = link {
                        self.compare_after_restart(link).await;
                        if link.has_found_violation() {
                            break;
                        }
                    }
                    // The run may have been stopped during the wait for recovery.
                    let was_stopped = self.timing.is_some() && self.is_run_over();
                    if let Some(link) = link.filter(|_| !was_stopped && is_walk(&self.step(number).fault)) {
                        next_step = self.walk(number, link).await;
                        if link.has_found_violation() {
                            break;
                        }
                    } else if !was_stopped && self.start_or_wait(number).await {
                        next_step += 1;
                    }
                }
                (None, Some(NextAction::CheckEffect(index))) => self.check_effect(index).await,
                (None, Some(NextAction::Stop(index))) => self.finish_expired_step(index).await,
                (None, None) => {}
            }
        }

        // However the loop ended, every active fault is undone and every scheduled step gets an outcome.
        self.notify_triggers(|triggers| triggers.close());
        self.finish_active_steps().await;
        for number in next_step..self.scheduled_count {
            let detail = "the run ended before its turn".to_owned();
            self.set_outcome(number, Vec::new(), StepEnd::NotStarted, detail);
        }
        if let Some(link) = link {
            self.finish_rollout(link).await;
        }
    }

    /// Returns the earliest action and its time. In a tie, stops come first, then checks, then starts.
    fn next_action(&self, next_step: u32) -> Option<(Duration, NextAction)> {
        let active_steps = || self.active.iter().enumerate();
        let stops = active_steps().map(|(index, active)| (active.ends, NextAction::Stop(index)));
        let checks = active_steps()
            .filter(|(_, active)| !active.handle.is_proved() && active.next_check < active.ends)
            .map(|(index, active)| (active.next_check, NextAction::CheckEffect(index)));

        // A step waits for every active step that was planned to end before it, so that delays add no overlap.
        let start = (next_step < self.scheduled_count)
            .then(|| self.planned_interval(next_step))
            .filter(|(starts, _)| {
                self.active
                    .iter()
                    .all(|active| self.planned_interval(active.number).1 > *starts)
            })
            .map(|(starts, _)| self.waiting_since.map_or(starts, |since| since + EVENT_TIMEOUT))
            .map(|moment| (moment, NextAction::Start(next_step)));

        // `min_by_key` returns the first of several equal elements.
        stops.chain(checks).chain(start).min_by_key(|(moment, _)| *moment)
    }

    /// Returns the planned start and end of a step.
    fn planned_interval(&self, number: u32) -> (Duration, Duration) {
        let step = self.step(number);
        let starts = self.began.saturating_add(Duration::from_millis(step.at_ms));
        (starts, starts.saturating_add(Duration::from_millis(step.duration_ms)))
    }

    fn step(&self, number: u32) -> &Step {
        &self.steps[number as usize]
    }

    fn notify_triggers(&self, call: impl FnOnce(&dyn Triggers)) {
        if let Some(triggers) = &self.triggers {
            call(&**triggers);
        }
    }

    /// Handles a step whose time has come. Returns true if the schedule can move on to the next step, even if this
    /// one failed or timed out. Returns false if the step begins to wait for an event.
    async fn start_or_wait(&mut self, number: u32) -> bool {
        if self.end_event_wait() {
            // A waiting step only becomes due again when its wait has timed out. `None` cancels the wait.
            self.notify_triggers(|triggers| _ = triggers.wait_for(None));
            let detail = format!("its event did not occur within {} s", EVENT_TIMEOUT.as_secs());
            self.set_outcome(number, Vec::new(), StepEnd::NotStarted, detail);
        } else if self
            .triggers
            .as_ref()
            .is_some_and(|triggers| triggers.wait_for(Some(self.step(number))))
        {
            self.waiting_since = Some(self.now());
        } else {
            self.start_scheduled(number, None).await;
        }
        self.waiting_since.is_none()
    }

    /// Delays the schedule by the time that a step has waited. Returns false if none has.
    fn end_event_wait(&mut self) -> bool {
        let waited = self.waiting_since.take().map(|since| self.now().saturating_sub(since));
        self.began += waited.unwrap_or_default();
        waited.is_some()
    }

    /// Starts the fault of a trigger as a new step, unless another fault is in the way.
    async fn start_triggered(&mut self, (fault, duration_ms): (Fault, u64), node: NodeId, target: Option<Select>) {
        let at_ms = self.now().saturating_sub(self.began).as_millis() as u64;
        let step = Step {
            at_ms,
            duration_ms,
            fault,
        };

        let is_member = self.nemesis.target.nodes().contains(&node);
        let placed = match &target {
            Some(select) => self.resolve_selection(&step.fault, select).await,
            None => self.choose_nodes(&step, Some(node)).await,
        };

        // Placement moves a custom fault away from a busy node, but on another node it would miss its event.
        let has_moved = |nodes: &[NodeId]| matches!(&target, Some(Select::Nodes { nodes: aimed }) if aimed != nodes);
        match placed {
            Ok(nodes) if is_member && !has_moved(&nodes) && self.can_start_without_conflict(&step.fault, &nodes) => {
                self.steps.push(step);
                self.inject_fault(self.steps.len() as u32 - 1, nodes, true).await;
            }
            _ => self.notify_triggers(|triggers| triggers.skipped()),
        }
    }

    /// Returns true if a fault can start without ending an active one.
    fn can_start_without_conflict(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        let all_can_overlap = self
            .active
            .iter()
            .all(|active| can_overlap(self.step(active.number).fault.kind()));
        all_can_overlap
            && self
                .find_conflict(&self.nemesis.target.footprint(fault, nodes))
                .is_none()
    }

    /// Starts a step of the schedule. `event_node` is the node of the event that it has waited for.
    async fn start_scheduled(&mut self, number: u32, event_node: Option<NodeId>) {
        let step = self.step(number).clone();
        let nodes = match self.choose_nodes(&step, event_node).await {
            Ok(nodes) => nodes,
            Err(error) => {
                let reason = error.to_string();
                self.notify_triggers(|triggers| _ = triggers.wait_for(None));
                self.record_step(number, NemesisAction::Error, &reason);
                self.set_outcome(number, Vec::new(), StepEnd::Error, reason);
                return;
            }
        };

        // The schedule has priority: it ends conflicting faults early. A fault that must run alone also ends all
        // triggered and requested faults.
        let footprint = self.nemesis.target.footprint(&step.fault, &nodes);
        let scheduled = self.scheduled_count;
        let must_end = |active: &ActiveStep| {
            active.footprint.conflicts_with(&footprint)
                || (active.number >= scheduled && !can_overlap(step.fault.kind()))
        };
        while let Some(index) = self.active.iter().position(must_end) {
            self.finish_step(index).await;
        }

        self.inject_fault(number, nodes, event_node.is_some()).await;
    }

    /// Starts the fault of a step on `nodes`, and makes the step active if that succeeds.
    ///
    /// `follows_event` is true for the fault of a trigger, and for a scheduled step that waited for an event.
    async fn inject_fault(&mut self, number: u32, nodes: Vec<NodeId>, follows_event: bool) {
        let step = self.step(number).clone();

        let triggers = self.triggers.clone().filter(|_| follows_event);
        if let Some(exclusion) = self.forbidding_exclusion(number, &nodes).await {
            match triggers {
                Some(triggers) if number < self.scheduled_count => _ = triggers.wait_for(None),
                Some(triggers) => triggers.skipped(),
                None => {}
            }
            let detail = format!("the exclusion {exclusion} rules it out");
            return self.set_outcome(number, Vec::new(), StepEnd::NotStarted, detail);
        }

        let mut cause = String::new();

        // The event has already occurred, but a power failure may have to wait for the disk to report its damage.
        // The triggers limit this wait.
        while let Some(triggers) = &triggers {
            if let Some(event) = triggers.prepare(&step.fault, &nodes) {
                cause = event;
                break;
            }
            E::Runtime::sleep(TRIGGER_POLL_INTERVAL).await;
        }

        // A late step still ends as planned, unless that would leave it less than half of its duration.
        let duration = Duration::from_millis(step.duration_ms);
        let ends = self
            .planned_interval(number)
            .1
            .max(self.now().saturating_add(duration / 2));

        let placed = PlacedFault::new(step.fault.clone(), nodes.clone());
        let result = self.nemesis.start(placed.in_step(number).because(cause)).await;
        if let Some(triggers) = triggers {
            triggers.started(result.is_ok());
        }

        match result {
            Ok(handle) => {
                self.active.push(ActiveStep {
                    number,
                    footprint: self.nemesis.target.footprint(&step.fault, &nodes),
                    hit_leader: self.timing.as_ref().is_some_and(|timing| timing.has_leader_in(&nodes)),
                    handle,
                    started: self.now(),
                    ends,
                    next_check: self.now(),
                });
                self.check_effect(self.active.len() - 1).await;
            }
            Err(StartError { handle, error }) => {
                self.undo_fault(number, &handle).await;
                self.set_outcome(number, nodes, StepEnd::Error, error.0);
            }
        }
    }

    /// Returns the exclusion that keeps a step from starting on `nodes` now, if there is one.
    async fn forbidding_exclusion(&mut self, number: u32, nodes: &[NodeId]) -> Option<Exclusion> {
        let mut exclusions = self.nemesis.target.exclusions(number < self.scheduled_count);
        exclusions.retain(|exclusion| exclusion.applies_to(&self.step(number).fault));
        let leader = self.leader_if(exclusions.iter().any(Exclusion::is_leader)).await;

        let members = self.nemesis.target.nodes();
        let active: Vec<_> = self
            .active
            .iter()
            .map(|active| (active.handle.fault(), active.handle.nodes()))
            .collect();
        let context = FaultContext::new(&members, leader, &active);
        exclusions
            .into_iter()
            .find(|exclusion| exclusion.forbids(&self.step(number).fault, nodes, context))
    }

    /// Asks for the leader only if it is needed, since that takes time.
    async fn leader_if(&mut self, is_needed: bool) -> Option<NodeId> {
        match is_needed {
            true => E::Runtime::timeout(LEADER_TIMEOUT, self.nemesis.target.leader())
                .await
                .unwrap_or(None),
            false => None,
        }
    }

    /// Returns the nodes that a step hits if it starts now.
    async fn choose_nodes(&mut self, step: &Step, event_node: Option<NodeId>) -> Result<Vec<NodeId>, PlacementError> {
        let fault = &step.fault;

        // An override applies only if its nodes are known. Otherwise, the cluster chooses the nodes of a custom fault,
        // and any other fault uses its own selection.
        let select = match self.nemesis.target.retarget(step) {
            Some(Retarget::To(select)) => select,
            Some(Retarget::Triggered) if let Some(node) = event_node => Select::Nodes { nodes: vec![node] },
            Some(Retarget::SameAs(earlier)) if let Some(nodes) = self.nodes_hit_by(&earlier) => Select::Nodes { nodes },
            _ if let Some(name) = fault.injected().own_name()
                && let Some(nodes) = self.nemesis.target.choose(name) =>
            {
                Select::Nodes { nodes }
            }
            _ => fault.select().clone(),
        };
        self.resolve_selection(fault, &select).await
    }

    /// Resolves `select` against the current members and leader.
    async fn resolve_selection(&mut self, fault: &Fault, select: &Select) -> Result<Vec<NodeId>, PlacementError> {
        let leader = self.leader_if(targets_need_leader(fault) || needs_leader(select)).await;
        let view = View {
            members: self.nemesis.target.nodes(),
            spares: self.nemesis.target.spares(),
            leader,
            restarted: self.nemesis.target.restarted(),
        };
        let members = view.members.iter().copied();
        let placement = PlacementContext {
            permitted: members
                .filter(|node| self.nemesis.target.may_hit(fault, *node))
                .collect(),
            is_busy: &|node| {
                self.find_conflict(&self.nemesis.target.footprint(fault, &[node]))
                    .is_some()
            },
            view,
        };
        placement.choose_target_nodes(fault, select)
    }

    /// Returns the nodes that a step hit, or the sender of its link; `None` if it has not started.
    fn nodes_hit_by(&self, step: &Step) -> Option<Vec<NodeId>> {
        let active = self.active.iter().map(|active| (active.number, active.handle.nodes()));
        let ended = self
            .outcomes
            .values()
            .rev()
            .map(|outcome| (outcome.step, &outcome.nodes[..]));
        let (_, nodes) = active.chain(ended).find(|(number, _)| self.step(*number) == step)?;

        let count = match step.fault {
            Fault::DirectedLink { .. } => 1,
            _ => nodes.len(),
        };
        (!nodes.is_empty()).then(|| nodes[..count].to_vec())
    }

    /// Returns the index of an active step that cannot continue beside a fault with this footprint.
    fn find_conflict(&self, footprint: &Footprint) -> Option<usize> {
        self.active
            .iter()
            .position(|active| active.footprint.conflicts_with(footprint))
    }

    /// Checks for proof once.
    async fn check_effect(&mut self, index: usize) {
        let active = &self.active[index];
        let others = self.active.iter().filter(|other| other.number != active.number);
        if active.footprint.is_masked_by(others.map(|other| &other.footprint)) {
            let nodes = format_nodes(active.handle.nodes());
            active
                .handle
                .set_unproved(format!("another fault killed or paused {nodes}"));
        } else {
            self.nemesis.look_for_proof(&active.handle).await;
        }

        if let Some(requested) = self.requested.get(&active.number) {
            requested.set_state(RequestState::Active(active.handle.effect()));
        }
        self.active[index].next_check = self.now().saturating_add(PROOF_POLL_INTERVAL);
    }

    async fn finish_active_steps(&mut self) {
        while !self.active.is_empty() {
            self.finish_step(0).await;
        }
    }

    /// Ends an active step. If it has no proof yet, checks one last time, unless the run is over.
    async fn finish_step(&mut self, index: usize) {
        if !self.active[index].handle.is_proved() && !self.is_run_over() {
            self.check_effect(index).await;
        }

        let ActiveStep { number, handle, .. } = self.active.remove(index);
        self.undo_fault(number, &handle).await;
        if handle.is_proved() && handle.fault().kind() == FaultKind::Upgrade {
            handle.nodes().iter().for_each(|node| self.rollout.note_upgrade(*node));
        }
        let (end, detail) = match handle.effect() {
            Effect::Proved(proof) => (StepEnd::Effective, proof),
            Effect::NotYet(reason) => (StepEnd::NoEffect, reason),
        };
        self.set_outcome(number, handle.nodes().to_vec(), end, detail);
    }

    async fn undo_fault(&mut self, number: u32, handle: &FaultHandle) {
        let was_added_by_trigger = number >= self.scheduled_count && !self.requested.contains_key(&number);
        self.notify_triggers(|triggers| triggers.ending(handle.nodes(), was_added_by_trigger));

        // The history has any error, and the heal at the end decides whether an effect has remained.
        let _ = self.nemesis.undo(handle).await;
    }

    fn set_outcome(&mut self, number: u32, nodes: Vec<NodeId>, end: StepEnd, detail: String) {
        if let Some(requested) = self.requested.remove(&number) {
            requested.set_state(RequestState::Ended(detail.clone()));
        }

        let outcome = StepOutcome {
            step: number,
            kind: self.step(number).fault.kind(),
            nodes,
            end,
            detail,
        };
        self.outcomes.insert(number, outcome);
    }

    /// Records a stage of a step that starts no fault itself.
    fn record_step(&self, number: u32, action: NemesisAction, detail: &str) {
        let recorder = self.nemesis.recorder();
        recorder.nemesis(number, action, &self.step(number).fault, &[], detail);
    }

    /// Returns a watch for waits that stop the schedule's clock, and so outlast the time limit.
    fn watch(&self) -> Watch<'a, E> {
        let stop = self.stop;
        Watch::new(self.env, STOP_POLL_INTERVAL, move || stop.load(Ordering::Relaxed))
    }

    fn now(&self) -> Duration {
        self.env.clock().monotonic()
    }

    /// Returns true if the run was stopped or has reached its time limit.
    fn is_run_over(&self) -> bool {
        self.stop.load(Ordering::Relaxed) || self.now() >= self.end
    }

    /// Sleeps until the clock shows `moment`, a trigger fires, a request arrives, or the run is over.
    async fn sleep_until(&self, moment: Duration) -> Option<Firing> {
        let moment = moment.min(self.end);
        let interval = if self.triggers.is_some() {
            TRIGGER_POLL_INTERVAL
        } else {
            STOP_POLL_INTERVAL
        };

        while !self.is_run_over() {
            let firing = self.triggers.as_ref().and_then(|triggers| triggers.fired());
            let remaining = moment.saturating_sub(self.now());
            if firing.is_some() || remaining.is_zero() || self.requests().is_some_and(|requests| !requests.is_empty()) {
                return firing;
            }
            E::Runtime::sleep(remaining.min(interval)).await;
        }
        None
    }
}
