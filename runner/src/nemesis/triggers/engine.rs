//! Arms triggers, detects their events, and offers the faults to the nemesis.
//!
//! One triggered fault is active at a time. While the cluster recovers from it, one more may start, so that recovery
//! itself is tested. Then all triggers rest until clients make progress again, or the run would check nothing.

use std::collections::BTreeMap;
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use rand::{RngExt as _, SeedableRng as _};
use rand_chacha::ChaCha8Rng;
use tribunal_history::log::{self, LogLine};
use tribunal_history::{Fault, FaultKind, NodeId, Select, Step};
use tribunal_nemesis::triggers::{Firing, Triggers};
use tribunal_world_process::cluster::observer::{Matcher, Observer, Trap};

use super::points::{LOG_PREFIX, Moment, Points};
use super::record::{FiringRecord, TriggerCount, TriggerRecord};
use super::sensors::{Observation, Sensors};
use super::syntax::{Event, Target, Trigger};
use crate::fault::surrounding;
use crate::recorder::Recorder;

/// Time at the start of a run in which crash points are only learned, and at its end in which nothing fires.
const MARGIN: Duration = Duration::from_secs(1);

/// Time after which an event is stale if the nemesis is still busy, and for which a disk may take to lose power.
const RESPONSE_MAX: Duration = Duration::from_secs(2);

/// Time for which triggers rest after an event that could not be used.
const BACKOFF: Duration = Duration::from_millis(200);

/// Head start of a trigger over the next one that has fired more often, so that frequent events starve no others.
const HEAD_START: Duration = Duration::from_millis(100);

/// Number of operations that must succeed after a restart before the cluster counts as recovered.
const RECOVERY_OPERATIONS: u64 = 20;

/// Longest wait for a recovery.
const RECOVERY_MAX: Duration = Duration::from_secs(10);

/// Interval at which the disks' counts of points are read.
const POINTS_INTERVAL: Duration = Duration::from_millis(100);

/// The settings of an [`Engine`].
#[derive(Debug)]
pub(super) struct Config {
    pub triggers: Vec<Trigger>,
    /// The steps of a sequence that wait for an event.
    pub steps: Vec<(Step, Event)>,
    pub seed: u64,
    pub nodes: Vec<NodeId>,
    /// For each trigger, the nodes that its fault may hit.
    pub permitted: Vec<Vec<NodeId>>,
    /// For each trigger, whether its fault must avoid the leader.
    pub spares_leader: Vec<bool>,
    pub may_kill_all: bool,
    /// False if the disks only observe, and a kill must lose nothing.
    pub is_volatile: bool,
    /// Time between the recovery from a trigger's fault and its next one.
    pub interval: Option<Duration>,
    /// Time after which another node has become the leader.
    pub failover: Duration,
    /// Number of successful operations that the run needs.
    pub ok_min: u64,
}

/// The triggers of a run.
pub(super) struct Engine(Mutex<State>);

struct State {
    config: Config,
    observer: Observer,
    recorder: Recorder,
    sensors: Sensors,
    rng: ChaCha8Rng,
    /// The first and the last moment at which triggers fire; `None` while they are closed.
    span: Option<(Duration, Duration)>,
    phase: Phase,
    /// The trigger that fired last.
    last: Option<usize>,
    /// The event that a step is waiting for, and its index in the record.
    awaited: Option<(Event, usize)>,
    pending: Option<Pending>,
    /// The id of each armed trap by the index in the record. Arming a trap again gives it a new id.
    ids: BTreeMap<usize, u64>,
    last_id: u64,
    /// The traps that each disk has.
    traps: BTreeMap<NodeId, Vec<Trap>>,
    points_read: Duration,
    record: TriggerRecord,
}

#[derive(Debug)]
enum Phase {
    /// No triggered fault has been active since this time, which may be in the future.
    Healthy(Duration),
    /// A triggered fault is active. `is_second` is true if it interrupted a recovery.
    Faulty { is_second: bool },
    Recovering {
        is_second: bool,
        since: Duration,
        nodes: Vec<NodeId>,
        /// Number of successful operations when the nodes were last seen not to be ready.
        ok_before: u64,
    },
}

/// An event whose fault has not started yet.
#[derive(Debug)]
struct Pending {
    /// The index in the record.
    index: usize,
    node: NodeId,
    description: String,
    /// The name of the crash point.
    point: Option<String>,
    /// The trap that holds a file operation.
    trap: Option<Trap>,
    due: Duration,
    /// The time at which the nemesis took it, and the trigger that repeats its fault.
    taken: Option<(Duration, Option<Trigger>)>,
}

impl Engine {
    pub fn new(config: Config, observer: Observer, recorder: Recorder) -> Self {
        let own = config.triggers.iter().map(ToString::to_string);
        let mut names: Vec<String> = own.collect();
        for name in config.steps.iter().map(|(step, event)| step_name(step, event)) {
            names.extend((!names.contains(&name)).then_some(name));
        }
        let count = |trigger| TriggerCount {
            trigger,
            fired: 0,
            skipped: 0,
        };
        let record = TriggerRecord {
            triggers: names.into_iter().map(count).collect(),
            sees_files: config.nodes.iter().any(|node| observer.disk(*node).is_some()),
            ..TriggerRecord::default()
        };
        Self(Mutex::new(State {
            rng: ChaCha8Rng::seed_from_u64(config.seed),
            config,
            observer,
            recorder,
            sensors: Sensors::default(),
            span: None,
            phase: Phase::Healthy(Duration::ZERO),
            last: None,
            awaited: None,
            pending: None,
            ids: BTreeMap::new(),
            last_id: 0,
            traps: BTreeMap::new(),
            points_read: Duration::ZERO,
            record,
        }))
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Looks for events, and updates the traps.
    pub fn poll(&self) {
        self.lock().poll();
    }

    /// Handles a line that a node has logged.
    pub fn line(&self, line: &LogLine) {
        let kind = log::kind(&line.text);
        let mut state = self.lock();
        let now = state.now();
        let point = format!("{LOG_PREFIX}{}", kind.trim());
        let is_point = !kind.trim().is_empty() && state.record.points.see_line(&point);
        let matches = |event: &Event, moment, points: &Points| match event {
            Event::Log(pattern) => pattern.is_match(&line.text),
            Event::LogKind(wanted) => wanted == kind.trim(),
            Event::CrashPoints => {
                is_point
                    && points
                        .unarmed(true, moment, now)
                        .is_some_and(|unarmed| !unarmed.contains(&point))
            }
            _ => false,
        };
        let armed = state.armed(line.node);
        let index = armed
            .iter()
            .find(|(_, event, moment)| matches(event, *moment, &state.record.points));
        if let Some(index) = index.map(|(index, ..)| *index) {
            let description = format!("when {} logged {:?}", line.node, format!("{:.120}", kind.trim()));
            state.fire(index, line.node, description, Some(point), None);
        }
    }

    /// Returns what has happened so far.
    pub fn record(&self) -> TriggerRecord {
        let mut state = self.lock();
        state.read_points();
        state.record.clone()
    }
}

fn step_name(step: &Step, event: &Event) -> String {
    match &step.fault {
        Fault::Recorded { name } => format!("{name} {event}"),
        fault => format!("{} {event}", fault.kind()),
    }
}

impl State {
    fn now(&self) -> Duration {
        self.recorder.elapsed()
    }

    /// Returns the events that start a fault if they occur on `node` now, each with its index in the record.
    fn armed(&self, node: NodeId) -> Vec<(usize, &Event, Moment)> {
        let now = self.now();
        let Some((opened, _)) = self.span.filter(|(_, end)| now < *end && self.pending.is_none()) else {
            return Vec::new();
        };
        let awaited = self
            .awaited
            .iter()
            .map(|(event, index)| (*index, event, Moment::Healthy(Duration::MAX)));
        let own = self.config.triggers.iter().enumerate().filter_map(|(index, trigger)| {
            let fired = self.record.triggers[index].fired;
            let is_spared = !self.config.permitted[index].contains(&node)
                || self.config.spares_leader[index] && self.sensors.leader() == Some(node);
            if trigger.is_once && fired > 0 || is_spared && matches!(trigger.target, None | Some(Target::Node)) {
                return None;
            }
            let (is_search, was_last) = (trigger.is_search(), self.last == Some(index));
            let moment = match self.phase {
                Phase::Healthy(since) => {
                    let default = if is_search { Duration::ZERO } else { MARGIN };
                    let rest = self.config.interval.unwrap_or(default) * u32::from(was_last);
                    let rivals = self
                        .record
                        .triggers
                        .iter()
                        .filter(|other| other.fired < fired)
                        .count()
                        .min(10);
                    let learned = if is_search { opened + MARGIN } else { opened };
                    Moment::Healthy(now.checked_sub(learned.max(since + rest + HEAD_START * rivals as u32))?)
                }
                Phase::Recovering {
                    is_second: false,
                    ok_before,
                    ..
                } if is_search || !was_last => Moment::Recovery {
                    rare: (ok_before / 50).max(3),
                },
                Phase::Recovering { .. } | Phase::Faulty { .. } => return None,
            };
            Some((index, &trigger.event, moment))
        });
        awaited.chain(own).collect()
    }

    fn poll(&mut self) {
        let (now, counts) = (self.now(), self.recorder.counts());
        if now >= self.points_read + POINTS_INTERVAL {
            self.read_points();
        }
        for (node, observed) in self
            .sensors
            .poll(&self.observer, &self.config.nodes, counts.leader, now)
        {
            let fired = self
                .armed(node)
                .into_iter()
                .find_map(|(index, event, _)| match (event, observed) {
                    (Event::Restart, Observation::Restart) => Some((index, format!("when {node} restarted"))),
                    (Event::LeaderChange, Observation::LeaderChange) => {
                        Some((index, format!("when {node} became the leader")))
                    }
                    (Event::CatchUp, Observation::Burst(bytes)) => {
                        Some((index, format!("when {node} received {bytes} bytes to catch up")))
                    }
                    _ => None,
                });
            if let Some((index, description)) = fired {
                self.fire(index, node, description, None, None);
            }
        }
        self.find_held();
        if self
            .pending
            .as_ref()
            .is_some_and(|pending| pending.taken.is_none() && now > pending.due + RESPONSE_MAX)
        {
            self.skip();
        }
        self.follow_recovery(now, counts.ok);
        self.set_traps();
        self.observer.hurry(self.pending.is_some());
    }

    fn read_points(&mut self) {
        self.points_read = self.now();
        let mut seen = BTreeMap::new();
        let disks = self.config.nodes.iter().filter_map(|node| self.observer.disk(*node));
        for (name, count) in disks.flat_map(|disk| disk.points()) {
            *seen.entry(name).or_default() += count;
        }
        for (name, count) in seen {
            self.record.points.0.entry(name).or_default().seen = count;
        }
    }

    /// Fires for a file operation that a disk holds.
    fn find_held(&mut self) {
        let mut armed = self
            .traps
            .iter()
            .filter(|(_, traps)| self.pending.is_none() && !traps.is_empty());
        let found = armed.find_map(|(node, traps)| {
            let held = self.observer.disk(*node)?.held()?;
            let trap = traps.iter().find(|trap| trap.id == held.trap)?;
            let (index, _) = self.ids.iter().find(|(_, id)| **id == trap.id)?;
            Some((*index, *node, trap.clone(), held))
        });
        if let Some((index, node, trap, held)) = found {
            self.fire(
                index,
                node,
                format!("{} on {node}", held.operation),
                Some(held.point),
                Some(trap),
            );
        }
    }

    fn fire(&mut self, index: usize, node: NodeId, mut description: String, point: Option<String>, trap: Option<Trap>) {
        let trigger = self.config.triggers.get(index);
        let delay = trigger.and_then(|trigger| trigger.delay).unwrap_or_default();
        if !delay.is_zero() {
            description += &format!(", {} later", humantime::format_duration(delay));
        }
        self.pending = Some(Pending {
            index,
            node,
            description,
            point,
            trap: trap.filter(|_| delay.is_zero()),
            due: self.now() + delay,
            taken: None,
        });
    }

    fn skip(&mut self) {
        if let Some(pending) = self.pending.take() {
            self.record.triggers[pending.index].skipped += 1;
            self.ids.remove(&pending.index);
            if let Phase::Healthy(_) = self.phase {
                self.phase = Phase::Healthy(self.now() + BACKOFF);
            }
        }
    }

    fn follow_recovery(&mut self, now: Duration, ok: u64) {
        let (
            Phase::Recovering {
                since,
                nodes,
                ok_before,
                ..
            },
            Some((opened, end)),
        ) = (&mut self.phase, self.span)
        else {
            return;
        };
        if !nodes
            .iter()
            .all(|node| self.observer.running(*node).is_some_and(|running| running.is_ready))
        {
            *ok_before = ok;
        }
        // The run keeps ahead of the number of operations that it needs.
        let progress = now
            .saturating_sub(opened)
            .div_duration_f64(end.saturating_sub(opened).max(MARGIN));
        let is_ahead = ok as f64 >= self.config.ok_min as f64 * progress * 1.5;
        if is_ahead && (ok >= *ok_before + RECOVERY_OPERATIONS || now > *since + RECOVERY_MAX) {
            self.phase = Phase::Healthy(now);
        }
    }

    /// Gives each disk the traps of the armed triggers, or only the one that holds the pending operation.
    fn set_traps(&mut self) {
        let mut wanted = Vec::new();
        for &node in self.config.nodes.iter().filter(|_| self.record.sees_files) {
            let matchers = self.armed(node).into_iter().filter_map(|(index, event, moment)| {
                let matcher = match event {
                    Event::File {
                        is_before,
                        nth,
                        operation,
                        glob,
                    } => Matcher::Nth {
                        moment: format!("{} {operation}", if *is_before { "before" } else { "after" }),
                        glob: glob.clone(),
                        nth: *nth,
                    },
                    Event::CrashPoints => Matcher::AnyExcept(self.record.points.unarmed(false, moment, self.now())?),
                    _ => return None,
                };
                Some((index, matcher))
            });
            wanted.push((node, matchers.collect::<Vec<_>>()));
        }
        self.ids.retain(|index, _| {
            wanted
                .iter()
                .any(|(_, matchers)| matchers.iter().any(|(other, _)| other == index))
        });
        for (node, matchers) in wanted {
            let holding = self.pending.iter().filter(|pending| pending.node == node);
            let mut traps: Vec<Trap> = holding.filter_map(|pending| pending.trap.clone()).collect();
            for (index, matcher) in matchers {
                let id = *self.ids.entry(index).or_insert_with(|| {
                    self.last_id += 1;
                    self.last_id
                });
                traps.push(Trap::new(id, matcher));
            }
            // A spare node has no directory for its disk until it starts, so a failure is retried.
            if self.traps.get(&node) != Some(&traps)
                && self
                    .observer
                    .disk(node)
                    .is_some_and(|disk| disk.set_traps(&traps).is_ok())
            {
                self.traps.insert(node, traps);
            }
        }
    }

    /// Returns `trigger` with the target and the duration of its next fault, and with `point` in place of a search.
    fn settle(&mut self, trigger: &Trigger, point: Option<&str>) -> Trigger {
        let mut settled = trigger.clone();
        let is_replicated = self.config.nodes.len() > 1;
        let mut duration = if trigger.fault == FaultKind::Kill {
            MARGIN
        } else {
            self.config.failover
        };
        if let (Event::CrashPoints, Some(event)) = (&trigger.event, point.and_then(|point| point.parse().ok())) {
            settled.event = event;
            if trigger.fault == FaultKind::Kill {
                // Replicas hide what one node loses, and only a node that was down for a while has to catch up.
                let draw = if is_replicated { self.rng.random_range(0..6) } else { 5 };
                settled.target = trigger
                    .target
                    .or((draw < 2 && self.config.may_kill_all).then_some(Target::All));
                duration = if draw == 2 {
                    self.config.failover
                } else {
                    Duration::from_millis(100)
                };
            }
        }
        settled.duration = trigger.duration.or(Some(duration));
        settled
    }
}

/// Returns the fault of a trigger that fired on `node`.
fn fault_of(trigger: &Trigger, node: NodeId) -> Option<Fault> {
    let select = match trigger.target.unwrap_or(Target::Node) {
        Target::Node => Select::Nodes { nodes: vec![node] },
        Target::Leader => Select::Leader { otherwise: node },
        Target::Majority => Select::Majority { first: node },
        Target::All => Select::All,
    };
    Some(match surrounding(trigger.fault, &[])? {
        Fault::Pause { .. } => Fault::Pause { select },
        Fault::Isolate { direction, .. } => Fault::Isolate { select, direction },
        _ => Fault::Kill { select },
    })
}

impl Triggers for Engine {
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
            let (name, own) = (step_name(step, event), state.config.triggers.len());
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
            state.skip();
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
        let trigger = trigger.map(|trigger| state.settle(&trigger, pending.point.as_deref()));
        let fault = trigger
            .as_ref()
            .and_then(|trigger| Some((fault_of(trigger, pending.node)?, trigger.duration?.as_millis() as u64)));
        let firing = Firing::new(pending.node, fault);
        pending.taken = Some((now, trigger));
        state.pending = Some(pending);
        Some(firing)
    }

    fn skipped(&self) {
        let mut state = self.lock();
        state.skip();
        state.set_traps();
    }

    fn prepare(&self, fault: &Fault, nodes: &[NodeId]) -> Option<String> {
        let state = &mut *self.lock();
        let now = state.now();
        let Some(pending) = &mut state.pending else {
            return Some(String::new());
        };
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
        let mut state = self.lock();
        if state
            .pending
            .as_ref()
            .is_some_and(|pending| pending.index >= state.config.triggers.len())
        {
            state.awaited = None;
        }
        if !has_succeeded {
            state.skip();
        } else if let Some(pending) = state.pending.take() {
            let (taken, trigger) = pending.taken.unwrap_or_default();
            let is_second = matches!(state.phase, Phase::Recovering { .. });
            state.record.triggers[pending.index].fired += 1;
            if let Some(point) = pending.point {
                let point = state.record.points.0.entry(point).or_default();
                point.tried += 1;
                point.tried_in_recovery += u64::from(is_second);
            }
            if trigger.is_some() {
                (state.phase, state.last) = (Phase::Faulty { is_second }, Some(pending.index));
            }
            state.record.firings.push(FiringRecord {
                time_ns: taken.as_nanos() as u64,
                node: pending.node,
                event: pending.description,
                trigger: trigger.map(|trigger| trigger.to_string()),
            });
        }
        state.ids.clear();
        state.poll();
    }

    fn ending(&self, nodes: &[NodeId], is_own: bool) {
        let state = &mut *self.lock();
        let since = state.now();
        for &node in nodes {
            state.sensors.lags(node, state.observer.received_bytes(node), since);
        }
        if let (true, Phase::Faulty { is_second }) = (is_own, &state.phase) {
            let (is_second, nodes, ok_before) = (*is_second, nodes.to_vec(), state.recorder.counts().ok);
            state.phase = Phase::Recovering {
                is_second,
                since,
                nodes,
                ok_before,
            };
        }
        // The traps must be in place before the nodes restart.
        state.poll();
    }

    fn close(&self) {
        let mut state = self.lock();
        (state.span, state.pending, state.awaited) = (None, None, None);
        state.poll();
    }
}
