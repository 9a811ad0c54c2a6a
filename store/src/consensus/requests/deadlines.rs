//! The deadlines of leases during one term of a leader, and the ticks that record them in the log.
//!
//! A renewal must stop the lease's countdown in the log before it is acknowledged, which costs a sync. So the countdown of
//! a renewed lease starts only once the next renewal is overdue. Short leases that are renewed on time never touch the
//! log, and a failover extends an abandoned lease by a few seconds at most.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use tribunal_proto::peer::LeaseTick;
use tribunal_proto::peer::lease_tick::Countdown;

use crate::consensus::storage::countdowns::Countdowns;
use crate::kv::Kv;

/// Interval between ticks while any lease counts down. A restart of the whole cluster extends leases by up to this much.
const TICK_INTERVAL: Duration = Duration::from_secs(1);

/// The longest time from a renewal to the start of a countdown. Clients renew after a third of the time to live, so the
/// renewals of leases up to 10 seconds come earlier.
const COUNTDOWN_DELAY_MAX: Duration = Duration::from_secs(4);

/// Election timeouts between two leaders that count against leases: a usual failover. During a longer outage no client
/// could have renewed its lease.
const FAILOVER_ELECTIONS_MAX: u32 = 3;

/// Number of countdowns that one tick starts, which keeps its entry below a megabyte.
const COUNTDOWNS_MAX: usize = 20_000;

/// The deadlines that the leader of a term keeps, by its own monotonic clock.
#[derive(Debug)]
pub(super) struct LeaderDeadlines {
    pub term: u64,
    deadlines: BTreeMap<i64, Deadline>,
    /// The leases whose countdowns the next tick stops.
    renewed: BTreeSet<i64>,
    /// The time up to which the ticks have counted.
    counted_until: Duration,
    next_tick: Duration,
}

/// The deadline of one lease.
#[derive(Clone, Copy, Debug)]
pub(super) struct Deadline {
    pub at: Duration,
    /// True once the revocation is under way. A renewal must not succeed any more.
    pub is_over: bool,
    /// True unless it is certain that the log has no countdown of this lease, and none is on its way there.
    pub may_count_down: bool,
    grant_index: u64,
    /// The time from which the lease needs a countdown.
    idle_from: Duration,
    /// The time until which the client may still be looking for the new leader.
    grace_until: Duration,
}

impl Deadline {
    fn new(grant_index: u64, at: Duration) -> Self {
        Self {
            at,
            is_over: false,
            may_count_down: false,
            grant_index,
            idle_from: Duration::ZERO,
            grace_until: Duration::ZERO,
        }
    }

    /// Gives the lease its full time from `received` on.
    pub(super) fn renew(&mut self, received: Duration, ttl: Duration) {
        self.at = self.at.max(received + ttl);
        self.idle_from = self.idle_from.max(received + COUNTDOWN_DELAY_MAX.min(ttl / 2));
    }
}

impl LeaderDeadlines {
    /// Takes over the leases of earlier leaders. All entries before `term` must be applied.
    pub(super) fn inherit(term: u64, kv: &Kv, countdowns: &Countdowns, now: Duration, election: Duration) -> Self {
        let failover = countdowns.time_since_tick(now);
        let counted_until = now - failover.min(TICK_INTERVAL + FAILOVER_ELECTIONS_MAX * election);

        let inherit = |(id, ttl)| {
            let (at, grace_until) = match countdowns.remaining(id) {
                // Without a limit on the grace period, frequent elections could keep a lease alive.
                Some(Duration::ZERO) => (counted_until, Duration::ZERO),
                Some(remaining) => (counted_until + remaining, now + election),
                // The previous leader may have renewed it at any time.
                None => (now + ttl_to_duration(ttl) + election, Duration::ZERO),
            };
            let deadline = Deadline {
                // Another member may have a countdown that this one's snapshot lacked.
                may_count_down: true,
                grace_until,
                ..Deadline::new(countdowns.grant_index(id), at)
            };
            (id, deadline)
        };
        Self {
            term,
            deadlines: kv.leases().map(inherit).collect(),
            renewed: BTreeSet::new(),
            counted_until,
            next_tick: Duration::ZERO,
        }
    }

    /// Planted defect `new-leader-ends-leases`.
    pub(super) fn end_all(&mut self, now: Duration) {
        for deadline in self.deadlines.values_mut() {
            *deadline = Deadline::new(deadline.grant_index, now);
        }
    }

    /// Returns the deadline of a lease, which is `whole` if the lease is new.
    pub(super) fn deadline(&mut self, id: i64, countdowns: &Countdowns, whole: Duration) -> &mut Deadline {
        let new = Deadline::new(countdowns.grant_index(id), whole);
        let deadline = self.deadlines.entry(id).or_insert(new);
        if deadline.grant_index != new.grant_index {
            *deadline = new;
        }
        deadline
    }

    /// Keeps a deadline for exactly the leases that exist.
    pub(super) fn refresh(&mut self, kv: &Kv, countdowns: &Countdowns, now: Duration) {
        self.deadlines.retain(|id, _| kv.lease_ttl(*id).is_some());
        for (id, ttl) in kv.leases() {
            self.deadline(id, countdowns, now + ttl_to_duration(ttl));
        }
    }

    /// Returns the leases that have expired. They can no longer be renewed.
    pub(super) fn take_expired(&mut self, now: Duration) -> Vec<i64> {
        let mut expired = Vec::new();
        for (id, deadline) in &mut self.deadlines {
            if deadline.at.max(deadline.grace_until) <= now {
                deadline.is_over = true;
                expired.push(*id);
            }
        }
        expired
    }

    /// Asks the next tick to stop the countdown of a lease. Returns false if it has none.
    pub(super) fn request_countdown_stop(&mut self, id: i64) -> bool {
        let may_count_down = self.deadlines.get(&id).is_some_and(|lease| lease.may_count_down);
        if may_count_down {
            self.renewed.insert(id);
        }
        may_count_down
    }

    /// Returns the regular tick, if one is due.
    pub(super) fn due_tick(&mut self, countdowns: &Countdowns, now: Duration) -> Option<LeaseTick> {
        if now < self.next_tick {
            return None;
        }
        let needs_countdown = |(id, deadline): &(&i64, &Deadline)| {
            deadline.idle_from <= now && countdowns.remaining(**id).is_none() && !self.renewed.contains(*id)
        };
        let idle = self.deadlines.iter().filter(needs_countdown).take(COUNTDOWNS_MAX);
        let idle: Vec<i64> = idle.map(|(id, _)| *id).collect();
        if idle.is_empty() && self.renewed.is_empty() && !countdowns.is_running() {
            return None;
        }

        if idle.len() < COUNTDOWNS_MAX {
            self.next_tick = now + TICK_INTERVAL;
        }
        let mut tick = self.tick(now);
        for id in idle {
            let Some(deadline) = self.deadlines.get_mut(&id) else {
                continue;
            };
            deadline.may_count_down = true;
            tick.started.push(Countdown {
                id,
                grant_index: deadline.grant_index,
                // Rounded up, so that the countdown cannot end before the deadline.
                remaining_ms: whole_millis(deadline.at.saturating_sub(self.counted_until)) + 1,
            });
        }
        Some(tick)
    }

    /// Returns a tick with the time since the previous one, and the renewals. If it is lost, that time is never counted.
    pub(super) fn tick(&mut self, now: Duration) -> LeaseTick {
        let elapsed_ms = whole_millis(now.saturating_sub(self.counted_until));
        self.counted_until += Duration::from_millis(elapsed_ms);
        LeaseTick {
            term: self.term,
            elapsed_ms,
            started: Vec::new(),
            renewed: std::mem::take(&mut self.renewed).into_iter().collect(),
        }
    }

    /// Notes that the latest tick, which stopped the countdowns of these leases, is committed.
    pub(super) fn on_tick_committed(&mut self, renewed: &[i64]) {
        for id in renewed {
            if let Some(deadline) = self.deadlines.get_mut(id) {
                deadline.may_count_down = false;
            }
        }
    }
}

pub(super) fn ttl_to_duration(ttl: i64) -> Duration {
    Duration::from_secs(u64::try_from(ttl).unwrap_or_default())
}

fn whole_millis(time: Duration) -> u64 {
    u64::try_from(time.as_millis()).unwrap_or(u64::MAX / 2)
}
