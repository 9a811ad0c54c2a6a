//! Applies a schedule to a cluster and records what really happened.
//!
//! For each step: resolve its target, start the fault, look for proof of its effect until there is some, and stop it
//! when its time is over. Every fault that was started is stopped on every path, also when it could not be started
//! completely and when the run is told to stop early. At the end everything is healed once more. Every call to the
//! target has a time limit, so a target that hangs cannot hang the run.
//!
//! Steps overlap only where the schedule lets them. If undoing a step takes too long, the next one waits for it, starts
//! at once then, keeps at least half of its duration, and otherwise ends as planned. A step that could only start after
//! the time limit does not start. The target gets one call at a time, however many faults are active.
//!
//! Two active faults never share a [`Footprint`]: the newer one moves to a free node if its target allows that, and
//! otherwise the older one ends early. A fault gets no proof while other faults have killed or paused all of its nodes.
//!
//! [`Triggers`] add steps while the run goes on, numbered after those of the schedule. Such a step never ends another
//! fault; it is skipped instead. A step of the schedule may also wait for an event, which delays all later steps.
//!
//! With [`AdaptiveTiming`], the driver also waits for the store, which makes the run longer.
//!
//! If a future of [`drive()`] is dropped halfway, nothing is undone. The caller must then heal the target.

mod adapt;
mod requested;

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_env::{AsyncRuntime as _, Clock as _, Env};
use tribunal_history::{Fault, FaultKind, NemesisAction, NodeId, Schedule, Select, Step};

pub use self::adapt::{AdaptiveTiming, StoreObserver};
use crate::footprint::Footprint;
use crate::overlap::can_overlap;
use crate::placement::{Placement, PlacementError};
use crate::requests::{FaultRequests, RequestState, RequestedFault};
use crate::resolve::{View, list, needs_leader, targets_need_leader};
use crate::target::{Effect, FaultError, NemesisRecorder, Retarget, Target};
use crate::triggers::{Firing, Triggers};

/// Time between two checks of the stop flag: short enough that an interrupted run seems to end at once.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time between two checks for the events of triggers.
const TRIGGER_POLL_INTERVAL: Duration = Duration::from_millis(2);

/// Longest time for which a step of the schedule waits for its event.
const EVENT_WITHIN: Duration = Duration::from_secs(10);

/// Time between two checks for proof: well under the shortest fault, and cheap for the host.
const PROOF_POLL_INTERVAL: Duration = Duration::from_millis(100);

/// Time limit for finding the leader. After that the stand-in is used, since the fault must not be late.
const LEADER_WITHIN: Duration = Duration::from_secs(2);

/// Time limit for all other calls to the target: far longer than starting a process, shorter than a person's patience.
const TARGET_WITHIN: Duration = Duration::from_secs(20);

/// Results of a schedule.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct NemesisResult {
    /// Result of each step, in the order of the schedule, followed by those that triggers added.
    pub steps: Vec<StepOutcome>,
    /// Result of undoing everything at the end.
    pub healed: Result<(), FaultError>,
}

#[doc(hidden)]
pub use NemesisResult as Driven;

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
    /// The run ended before the step started.
    NotStarted,
}

/// Applies `schedule` to `target` until `time_limit` has passed or `stop` is set, then heals. Ends soon after either; a
/// fault that is active at that time is cut short and undone.
pub async fn drive<E: Env, T: Target, R: NemesisRecorder>(
    env: &E,
    target: &mut T,
    recorder: &R,
    schedule: &Schedule,
    time_limit: Duration,
    stop: &AtomicBool,
) -> NemesisResult {
    drive_with(env, target, recorder, (schedule, None), time_limit, stop).await
}

/// Like [`drive()`]. With a timing, the schedule and its time limit are extended by the time that the store needs.
pub async fn drive_with<E: Env, T: Target, R: NemesisRecorder>(
    env: &E,
    target: &mut T,
    recorder: &R,
    (schedule, timing): (&Schedule, Option<&mut AdaptiveTiming<'_>>),
    time_limit: Duration,
    stop: &AtomicBool,
) -> NemesisResult {
    let began = env.clock().monotonic();
    let mut driver = Driver {
        env,
        triggers: target.triggers(),
        target,
        recorder,
        steps: schedule.steps.clone(),
        scheduled: u32::try_from(schedule.steps.len()).unwrap_or(u32::MAX),
        waits_since: None,
        timing,
        stop,
        began,
        end: began.saturating_add(time_limit),
        running: Vec::new(),
        requested: BTreeMap::new(),
        outcomes: BTreeMap::new(),
    };
    driver.run().await;
    let healed = driver.heal().await;
    NemesisResult {
        steps: driver.outcomes.into_values().collect(),
        healed,
    }
}

struct Driver<'a, 't, E, T, R> {
    env: &'a E,
    target: &'a mut T,
    recorder: &'a R,
    triggers: Option<Arc<dyn Triggers>>,
    /// The steps of the schedule, followed by those that triggers added.
    steps: Vec<Step>,
    /// Number of steps in the schedule.
    scheduled: u32,
    /// The time since which the next step has been waiting for its event.
    waits_since: Option<Duration>,
    timing: Option<&'a mut AdaptiveTiming<'t>>,
    stop: &'a AtomicBool,
    /// The time from which the steps' times count. Waiting for an event moves it.
    began: Duration,
    end: Duration,
    /// Active steps, in order of their start.
    running: Vec<ActiveStep>,
    /// The active steps that were requested, by their numbers.
    requested: BTreeMap<u32, Arc<RequestedFault>>,
    outcomes: BTreeMap<u32, StepOutcome>,
}

/// An active step.
struct ActiveStep {
    number: u32,
    nodes: Vec<NodeId>,
    footprint: Footprint,
    /// The event that started it; empty if it started at its time.
    cause: String,
    /// The time from which it was fully applied.
    started: Duration,
    ends: Duration,
    /// The proof, or the reason why there is none so far.
    effect: Effect,
    next_check: Duration,
}

/// The next action.
enum NextAction {
    Start(u32),
    /// Check for proof; the number is an index in `running`, as for `Stop`.
    CheckEffect(usize),
    Stop(usize),
}

impl<E: Env, T: Target, R: NemesisRecorder> Driver<'_, '_, E, T, R> {
    async fn run(&mut self) {
        let count = self.scheduled;
        let mut started = 0;
        self.notify(|triggers| triggers.open(self.end.saturating_sub(self.began)));
        loop {
            let next = self.next(started, count);
            let until = self.triggers.as_ref().map(|_| self.end);
            let Some(moment) = next.as_ref().map(|(moment, _)| *moment).or(until) else {
                break;
            };
            let firing = self.sleep_until(moment).await;
            if self.stopped() {
                break;
            }
            if firing.is_none()
                && let Some(request) = self.requests().and_then(FaultRequests::take)
            {
                self.serve(request).await;
                continue;
            }
            match (firing, next.map(|(_, next)| next)) {
                (
                    Some(Firing {
                        fault: Some(fault),
                        node,
                        target,
                    }),
                    _,
                ) => self.add(fault, node, target).await,
                (Some(Firing { fault: None, node, .. }), _) => {
                    self.end_wait();
                    self.start(started, Some(node)).await;
                    started += 1;
                }
                (None, Some(NextAction::Start(number))) => {
                    self.await_recovery(number).await;
                    if self.timing.is_none() || !self.stopped() {
                        started += u32::from(self.start_or_wait(number).await);
                    }
                }
                (None, Some(NextAction::CheckEffect(index))) => self.check_effect(index).await,
                (None, Some(NextAction::Stop(index))) => self.finish_on_time(index).await,
                (None, None) => {}
            }
        }
        self.notify(|triggers| triggers.close());
        while !self.running.is_empty() {
            self.finish(0).await;
        }
        for number in started..count {
            let detail = "the run ended before its turn".to_owned();
            self.outcome(number, Vec::new(), StepEnd::NotStarted, detail);
        }
    }

    /// Returns the earliest action and its time. At the same time, stops come before checks, and these before starts.
    fn next(&self, started: u32, count: u32) -> Option<(Duration, NextAction)> {
        let stop = self.running.iter().enumerate();
        let stop = stop.map(|(index, running)| (running.ends, 0, NextAction::Stop(index)));
        let check = self.running.iter().enumerate();
        let check = check
            .filter(|(_, running)| matches!(running.effect, Effect::NotYet(_)) && running.next_check < running.ends);
        let check = check.map(|(index, running)| (running.next_check, 1, NextAction::CheckEffect(index)));
        let start = (started < count)
            .then(|| self.planned(started))
            .filter(|(starts, _)| {
                self.running
                    .iter()
                    .all(|running| self.planned(running.number).1 > *starts)
            })
            .map(|(starts, _)| self.waits_since.map_or(starts, |since| since + EVENT_WITHIN))
            .map(|moment| (moment, 2, NextAction::Start(started)));
        let all = stop.chain(check).chain(start);
        all.min_by_key(|(moment, rank, _)| (*moment, *rank))
            .map(|(moment, _, next)| (moment, next))
    }

    /// Returns the planned start and end of a step.
    fn planned(&self, number: u32) -> (Duration, Duration) {
        let step = self.step(number);
        let starts = self.began.saturating_add(Duration::from_millis(step.at_ms));
        (starts, starts.saturating_add(Duration::from_millis(step.duration_ms)))
    }

    fn step(&self, number: u32) -> &Step {
        &self.steps[number as usize]
    }

    fn notify(&self, call: impl FnOnce(&dyn Triggers)) {
        if let Some(triggers) = &self.triggers {
            call(&**triggers);
        }
    }

    /// Handles a step whose time has come. Returns false if it begins to wait for an event.
    async fn start_or_wait(&mut self, number: u32) -> bool {
        if self.end_wait() {
            self.notify(|triggers| _ = triggers.wait_for(None));
            let detail = format!("its event did not occur within {} s", EVENT_WITHIN.as_secs());
            self.outcome(number, Vec::new(), StepEnd::NotStarted, detail);
        } else if self
            .triggers
            .as_ref()
            .is_some_and(|triggers| triggers.wait_for(Some(self.step(number))))
        {
            self.waits_since = Some(self.now());
        } else {
            self.start(number, None).await;
        }
        self.waits_since.is_none()
    }

    /// Delays the schedule by the time that a step has waited. Returns false if none has.
    fn end_wait(&mut self) -> bool {
        let waited = self.waits_since.take().map(|since| self.now().saturating_sub(since));
        self.began += waited.unwrap_or_default();
        waited.is_some()
    }

    /// Starts the fault of a trigger as a new step, unless another fault is in the way.
    async fn add(&mut self, (fault, duration_ms): (Fault, u64), node: NodeId, target: Option<Select>) {
        let at_ms = self.now().saturating_sub(self.began).as_millis() as u64;
        let step = Step {
            at_ms,
            duration_ms,
            fault,
        };
        let is_member = self.target.nodes().contains(&node);
        let placed = match &target {
            Some(select) => self.place_on(&step.fault, select).await,
            None => self.place(&step, Some(node)).await,
        };
        // Placement moves a custom fault away from a busy node, but on another node it would miss its event.
        let has_moved = |nodes: &[NodeId]| matches!(&target, Some(Select::Nodes { nodes: aimed }) if aimed != nodes);
        match placed {
            Ok(nodes) if is_member && !has_moved(&nodes) && self.has_room_for(&step.fault, &nodes) => {
                self.steps.push(step);
                self.inject(self.steps.len() as u32 - 1, nodes, true).await;
            }
            _ => self.notify(|triggers| triggers.skipped()),
        }
    }

    /// Returns true if a fault can start without ending an active one.
    fn has_room_for(&self, fault: &Fault, nodes: &[NodeId]) -> bool {
        let mut active = self
            .running
            .iter()
            .map(|running| self.step(running.number).fault.kind());
        active.all(can_overlap) && self.conflict(&self.target.footprint(fault, nodes)).is_none()
    }

    /// Starts a step of the schedule. `event_node` is the node of the event that it has waited for.
    async fn start(&mut self, number: u32, event_node: Option<NodeId>) {
        let step = self.step(number).clone();
        let nodes = match self.place(&step, event_node).await {
            Ok(nodes) => nodes,
            Err(error) => {
                let reason = error.to_string();
                self.notify(|triggers| _ = triggers.wait_for(None));
                self.record(number, NemesisAction::Error, &[], &reason);
                self.outcome(number, Vec::new(), StepEnd::Error, reason);
                return;
            }
        };
        let footprint = self.target.footprint(&step.fault, &nodes);
        let scheduled = self.scheduled;
        let is_in_the_way = |running: &ActiveStep| {
            running.footprint.conflicts_with(&footprint)
                || running.number >= scheduled && !can_overlap(step.fault.kind())
        };
        while let Some(index) = self.running.iter().position(is_in_the_way) {
            self.finish(index).await;
        }
        self.inject(number, nodes, event_node.is_some()).await;
    }

    async fn inject(&mut self, number: u32, nodes: Vec<NodeId>, is_triggered: bool) {
        let step = self.step(number).clone();
        let triggers = self.triggers.clone().filter(|_| is_triggered);
        let mut cause = String::new();
        // The triggers limit this wait.
        while let Some(triggers) = &triggers {
            if let Some(event) = triggers.prepare(&step.fault, &nodes) {
                cause = event;
                break;
            }
            E::Runtime::sleep(TRIGGER_POLL_INTERVAL).await;
        }
        self.record(number, NemesisAction::Start, &nodes, &cause);
        let lasts = Duration::from_millis(step.duration_ms);
        let ends = self.planned(number).1.max(self.now().saturating_add(lasts / 2));
        let started = within::<E, _>(
            TARGET_WITHIN,
            "starting the fault",
            self.target.start(&step.fault, &nodes),
        )
        .await;
        if let Some(triggers) = triggers {
            triggers.started(started.is_ok());
        }
        match started {
            Ok(()) => {
                self.running.push(ActiveStep {
                    number,
                    footprint: self.target.footprint(&step.fault, &nodes),
                    nodes,
                    cause,
                    started: self.now(),
                    ends,
                    effect: Effect::NotYet(String::new()),
                    next_check: self.now(),
                });
                self.check_effect(self.running.len() - 1).await;
            }
            Err(FaultError(reason)) => {
                self.record(number, NemesisAction::Error, &nodes, &reason);
                self.undo(number, &nodes).await;
                self.outcome(number, nodes, StepEnd::Error, reason);
            }
        }
    }

    /// Returns the nodes that a step hits if it starts now.
    async fn place(&mut self, step: &Step, event_node: Option<NodeId>) -> Result<Vec<NodeId>, PlacementError> {
        let fault = &step.fault;
        let select = match self.target.retarget(step) {
            Some(Retarget::To(select)) => select,
            Some(Retarget::Triggered) if let Some(node) = event_node => Select::Nodes { nodes: vec![node] },
            Some(Retarget::SameAs(earlier)) if let Some(nodes) = self.nodes_of(&earlier) => Select::Nodes { nodes },
            _ if let Fault::Recorded { name } = fault
                && let Some(nodes) = self.target.choose(name) =>
            {
                Select::Nodes { nodes }
            }
            _ => fault.select().clone(),
        };
        self.place_on(fault, &select).await
    }

    async fn place_on(&mut self, fault: &Fault, select: &Select) -> Result<Vec<NodeId>, PlacementError> {
        let leader = if targets_need_leader(fault) || needs_leader(select) {
            E::Runtime::timeout(LEADER_WITHIN, self.target.leader())
                .await
                .unwrap_or(None)
        } else {
            None
        };
        let view = View {
            members: self.target.nodes(),
            spares: self.target.spares(),
            leader,
            restarted: self.target.restarted(),
        };
        let members = view.members.iter().copied();
        let placement = Placement {
            permitted: members.filter(|node| self.target.may_hit(fault, *node)).collect(),
            is_busy: &|node| self.conflict(&self.target.footprint(fault, &[node])).is_some(),
            view,
        };
        placement.nodes(fault, select)
    }

    /// Returns the nodes that a step hit, or the sender of its link; `None` if it has not started.
    fn nodes_of(&self, step: &Step) -> Option<Vec<NodeId>> {
        let active = self.running.iter().map(|running| (running.number, &running.nodes));
        let ended = self
            .outcomes
            .values()
            .rev()
            .map(|outcome| (outcome.step, &outcome.nodes));
        let (_, nodes) = active.chain(ended).find(|(number, _)| self.step(*number) == step)?;
        let count = match step.fault {
            Fault::DirectedLink { .. } => 1,
            _ => nodes.len(),
        };
        (!nodes.is_empty()).then(|| nodes[..count].to_vec())
    }

    /// Returns the index of an active step that cannot continue beside a fault with this footprint.
    fn conflict(&self, footprint: &Footprint) -> Option<usize> {
        let mut active = self.running.iter();
        active.position(|running| running.footprint.conflicts_with(footprint))
    }

    /// Checks for proof once.
    async fn check_effect(&mut self, index: usize) {
        let running = &self.running[index];
        let fault = &self.steps[running.number as usize].fault;
        let others = self.running.iter().filter(|other| other.number != running.number);
        let effect = if running.footprint.is_masked_by(others.map(|other| &other.footprint)) {
            Effect::NotYet(format!("another fault killed or paused {}", list(&running.nodes)))
        } else {
            let answered = E::Runtime::timeout(TARGET_WITHIN, self.target.effect(fault, &running.nodes)).await;
            answered.unwrap_or_else(|_| Effect::NotYet(too_long("looking for proof", TARGET_WITHIN)))
        };
        let effect = match effect {
            Effect::Proved(proof) if !running.cause.is_empty() => Effect::Proved(format!("{}: {proof}", running.cause)),
            effect => effect,
        };
        if let Effect::Proved(proof) = &effect {
            self.record(running.number, NemesisAction::Effective, &running.nodes, proof);
        }
        if let Some(requested) = self.requested.get(&running.number) {
            requested.set_state(RequestState::Active(effect.clone()));
        }
        let next_check = self.now().saturating_add(PROOF_POLL_INTERVAL);
        let running = &mut self.running[index];
        running.effect = effect;
        running.next_check = next_check;
    }

    /// Ends an active step; checks for proof a last time if there is none and its time is over.
    async fn finish(&mut self, index: usize) {
        if matches!(self.running[index].effect, Effect::NotYet(_)) && !self.stopped() {
            self.check_effect(index).await;
        }
        let ActiveStep {
            number, nodes, effect, ..
        } = self.running.remove(index);
        let (end, detail) = match effect {
            Effect::Proved(proof) => (StepEnd::Effective, proof),
            Effect::NotYet(reason) => {
                self.record(number, NemesisAction::NoEffect, &nodes, &reason);
                (StepEnd::NoEffect, reason)
            }
        };
        self.undo(number, &nodes).await;
        self.outcome(number, nodes, end, detail);
    }

    /// Stops the fault; if that fails, undoes everything instead. A recorded error means that an effect may remain.
    async fn undo(&mut self, number: u32, nodes: &[NodeId]) {
        let is_triggered = number >= self.scheduled && !self.requested.contains_key(&number);
        self.notify(|triggers| triggers.ending(nodes, is_triggered));
        let fault = &self.steps[number as usize].fault;
        let stopped = within::<E, _>(TARGET_WITHIN, "stopping the fault", self.target.stop(fault, nodes)).await;
        let detail = match stopped {
            Ok(()) => String::new(),
            Err(FaultError(reason)) => {
                let healed = self.heal().await;
                let reason = match healed {
                    Ok(()) => format!("{reason}; everything was healed instead"),
                    Err(FaultError(worse)) => format!("{reason}; healing failed too: {worse}"),
                };
                self.record(number, NemesisAction::Error, nodes, &reason);
                reason
            }
        };
        self.record(number, NemesisAction::Stop, nodes, &detail);
    }

    /// Undoes everything, and gives the cluster time to settle.
    async fn heal(&mut self) -> Result<(), FaultError> {
        let limit = TARGET_WITHIN.saturating_add(self.target.settles_within());
        within::<E, _>(limit, "healing", self.target.heal()).await
    }

    fn outcome(&mut self, number: u32, nodes: Vec<NodeId>, end: StepEnd, detail: String) {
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

    fn record(&self, number: u32, action: NemesisAction, nodes: &[NodeId], detail: &str) {
        self.recorder
            .nemesis(number, action, &self.step(number).fault, nodes, detail);
    }

    fn now(&self) -> Duration {
        self.env.clock().monotonic()
    }

    /// Returns true if the run is over.
    fn stopped(&self) -> bool {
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
        while !self.stopped() {
            let firing = self.triggers.as_ref().and_then(|triggers| triggers.fired());
            let left = moment.saturating_sub(self.now());
            if firing.is_some() || left.is_zero() || self.requests().is_some_and(|requests| !requests.is_empty()) {
                return firing;
            }
            E::Runtime::sleep(left.min(interval)).await;
        }
        None
    }
}

/// Waits for `action`, but no longer than `limit`.
async fn within<E: Env, F: Future<Output = Result<(), FaultError>> + Send>(
    limit: Duration,
    what: &str,
    action: F,
) -> Result<(), FaultError> {
    match E::Runtime::timeout(limit, action).await {
        Ok(result) => result,
        Err(_) => Err(FaultError(too_long(what, limit))),
    }
}

fn too_long(what: &str, limit: Duration) -> String {
    format!("{what} took longer than {} s", limit.as_secs())
}
