//! Adapts the times of a schedule to a store whose election timeout is unknown.
//!
//! The steps, their order and their targets stay as they were drawn. The schedule's clock stops while the driver waits,
//! so every step keeps its duration and the run gets longer. The driver waits in three places:
//!
//! - Before a fault, until the store has recovered from the last one. A power failure can only lose acknowledged writes.
//! - At the end of a kill, pause or isolation of the leader, until another node has taken over and could write.
//! - While a fault is slow to undo, as when a node restarts slowly.
//!
//! ```text
//! planned   pause the leader from 1 s to 3 s; the next fault starts at 4 s
//! observed  another node takes over at 6 s
//! actual    the pause ends at 7 s, one second after the failover; the next fault starts at 8 s
//! ```
//!
//! A store that never fails over looks like one that is slow to. So each wait has a bound, and after the first timeout
//! the driver stops waiting for that event.

use std::collections::BTreeSet;
use std::sync::atomic::Ordering;
use std::time::Duration;

use tokio::sync::Notify;
use tribunal_env::Env;
use tribunal_history::{FaultKind, NodeId};

use super::Driver;
use crate::resolve::format_nodes;
use crate::target::Target;

/// The time for which a fault continues after a failover, so that clients use the old and the new leader at once.
const AFTER_FAILOVER: Duration = Duration::from_secs(1);

/// The time to undo a fault that a schedule allows for.
const UNDO_ALLOWANCE: Duration = Duration::from_secs(1);

/// The observations of the clients and the monitor. Times are those of the environment's monotonic clock.
pub trait StoreObserver: Sync {
    /// Returns the leader that was seen last; `None` if the store does not name one.
    fn leader(&self) -> Option<NodeId>;

    /// Returns true if a write that began after `since` was acknowledged by a node that is not in `except`.
    fn has_acknowledged(&self, since: Duration, except: &[NodeId]) -> bool;

    /// Returns true if a node has been started and is not ready yet.
    fn is_starting(&self) -> bool;

    /// Returns what is notified when one of these answers may have changed. Without it, a walk polls them.
    fn events(&self) -> Option<&Notify> {
        None
    }

    /// Tells the user about a change to the schedule.
    fn notice(&self, text: &str);
}

/// The bounds and the state of adaptive timing.
pub struct AdaptiveTiming<'a> {
    store: &'a dyn StoreObserver,
    /// The longest wait for a recovery; `None` after a timeout.
    recovery_within: Option<Duration>,
    /// The longest wait for a failover; `None` if none is expected, or after a timeout.
    failover_within: Option<Duration>,
    /// The kinds of faults that were kept active to wait for a failover.
    extended_kinds: BTreeSet<FaultKind>,
    /// The ends of the last fault and of the last kill.
    last_fault_end: Duration,
    last_kill_end: Duration,
    delay: Duration,
    delay_max: Duration,
    /// The delay up to which a walk may take longer. The other waits go beyond it, since the verdict needs them.
    allowance: Duration,
}

impl<'a> AdaptiveTiming<'a> {
    /// Creates the timing for a store that recovers within one bound, and that may fail over within the other.
    pub fn new(store: &'a dyn StoreObserver, recovery_within: Duration, failover_within: Option<Duration>) -> Self {
        Self {
            store,
            // A recovery may include an election.
            recovery_within: Some(recovery_within.max(failover_within.unwrap_or_default())),
            failover_within,
            extended_kinds: BTreeSet::new(),
            last_fault_end: Duration::ZERO,
            last_kill_end: Duration::ZERO,
            delay: Duration::ZERO,
            delay_max: Duration::MAX,
            allowance: Duration::MAX,
        }
    }

    /// Limits the time that all waits together add to the schedule.
    #[must_use]
    pub fn with_delay_max(self, delay_max: Duration) -> Self {
        Self { delay_max, ..self }
    }

    /// Lets a walk take longer only while all waits together stay within this time.
    #[must_use]
    pub fn with_allowance(self, allowance: Duration) -> Self {
        Self { allowance, ..self }
    }

    /// Returns the time that a walk of this length may add.
    pub(super) fn extension(&self, length: Duration) -> Option<Duration> {
        self.shortened(Some(length.min(self.allowance.saturating_sub(self.delay))))
    }

    /// Returns the part of a wait that the limit leaves.
    pub(super) fn shortened(&self, wait: Option<Duration>) -> Option<Duration> {
        let left = self.delay_max.saturating_sub(self.delay);
        wait.map(|wait| wait.min(left)).filter(|wait| !wait.is_zero())
    }

    pub(super) fn failover_within(&self) -> Option<Duration> {
        self.failover_within
    }

    pub(super) fn has_leader_in(&self, nodes: &[NodeId]) -> bool {
        self.store.leader().is_some_and(|leader| nodes.contains(&leader))
    }

    /// Returns the time by which the schedule was extended.
    pub fn delay(&self) -> Duration {
        self.delay
    }
}

impl<E: Env, T: Target> Driver<'_, '_, E, T> {
    /// Waits until the store is ready for a step.
    pub(super) async fn await_recovery(&mut self, number: u32) {
        // An active fault may be what keeps the store from serving.
        let Some(timing) = self.timing.as_deref().filter(|_| self.active.is_empty()) else {
            return;
        };
        let (store, Some(within)) = (timing.store, timing.shortened(timing.recovery_within)) else {
            return;
        };

        let since = match self.step(number).fault.kind() {
            // A fault on the leader needs a leader.
            _ if timing.failover_within.is_some() => Some(timing.last_fault_end),
            FaultKind::Kill => Some(timing.last_kill_end),
            _ => None,
        };
        let has_recovered = || !store.is_starting() && since.is_none_or(|since| store.has_acknowledged(since, &[]));

        if !self.pause_schedule(within, has_recovered).await
            && let Some(timing) = &mut self.timing
        {
            timing.recovery_within = None;
            let seconds = within.as_secs();
            store.notice(&format!(
                "the store has not recovered after {seconds} s; faults no longer wait for it"
            ));
        }
    }

    /// Ends an active step whose time is over, after a failover if one is due.
    pub(super) async fn finish_expired_step(&mut self, index: usize) {
        let kind = self.step(self.active[index].number).fault.kind();
        self.await_failover(index, kind).await;

        let before = self.now();
        self.finish_step(index).await;
        let now = self.now();
        self.comparisons.note_end_of(kind, now);

        if let Some(timing) = &mut self.timing {
            timing.last_fault_end = now;
            if kind == FaultKind::Kill {
                timing.last_kill_end = now;
            }
            self.delay_schedule(now.saturating_sub(before + UNDO_ALLOWANCE));
        }
    }

    /// Keeps a fault on a single node active until another node has taken over.
    async fn await_failover(&mut self, index: usize, kind: FaultKind) {
        let Some(timing) = self.timing.as_deref() else { return };
        let (store, Some(within)) = (timing.store, timing.shortened(timing.failover_within)) else {
            return;
        };

        let active = &self.active[index];
        let nodes = active.handle.nodes().to_vec();
        let started = active.started;
        let hit_leader = active.hit_leader;
        let can_fail_over = matches!(kind, FaultKind::Kill | FaultKind::Pause | FaultKind::Isolate)
            && active.handle.is_proved()
            && nodes.len() == 1
            && self.nemesis.target.nodes().len() > 1;

        // The first fault of each kind may always be held. Later ones are held only while the total delay is less than
        // a third of the run so far. `began` moves with each delay, so `schedule_time` excludes the delays.
        let schedule_time = self.now().saturating_sub(self.began);
        let has_spare_time = timing.delay * 2 < schedule_time;
        let has_time = has_spare_time || !timing.extended_kinds.contains(&kind);

        // Either sign is enough. Clients may stay with a deposed leader, and an isolated one may keep naming itself.
        let has_written_elsewhere = || store.has_acknowledged(started, &nodes);
        let has_failed_over =
            || store.leader().is_some_and(|leader| !nodes.contains(&leader)) || has_written_elsewhere();
        if !can_fail_over || !has_time {
            return;
        }
        if has_failed_over() {
            // A successor that was elected at the last moment has no write yet that the old leader could miss.
            if hit_leader && has_spare_time {
                self.pause_schedule(AFTER_FAILOVER, has_written_elsewhere).await;
            }
            return;
        }

        let is_in_time = self.pause_schedule(within, has_failed_over).await;
        let took = self.now().saturating_sub(started).as_secs_f64();
        let nodes = format_nodes(&nodes);
        let Some(timing) = self.timing.as_mut().filter(|_| !self.stop.load(Ordering::Relaxed)) else {
            return;
        };

        timing.extended_kinds.insert(kind);
        if is_in_time {
            store.notice(&format!(
                "held {kind} {nodes} until the other nodes served again, after {took:.1} s"
            ));
            self.pause_schedule(AFTER_FAILOVER, || false).await;
        } else {
            timing.failover_within = None;
            store.notice(&format!(
                "no other node took over within {took:.0} s of {kind} {nodes}; faults no longer wait for a \
                 failover (if your store needs longer, raise timeouts.recovery)"
            ));
        }
    }

    /// Stops the schedule's clock until `is_done` returns true or the run is stopped. The time limit does not end the
    /// wait, since it moves with the schedule. Returns false after a timeout.
    async fn pause_schedule(&mut self, within: Duration, is_done: impl Fn() -> bool) -> bool {
        let began = self.now();
        let waited = self.watch().until(within, is_done).await;
        self.delay_schedule(self.now().saturating_sub(began));
        !waited.is_missed()
    }

    /// Moves all remaining times of the schedule.
    pub(super) fn delay_schedule(&mut self, by: Duration) {
        let ends = self.active.iter_mut().map(|active| &mut active.ends);
        let delay = self.timing.as_mut().map(|timing| &mut timing.delay);
        for time in ends.chain(delay).chain([&mut self.began, &mut self.end]) {
            *time = time.saturating_add(by);
        }
    }
}
