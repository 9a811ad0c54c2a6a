//! The remaining time of leases, as far as the log records it.
//!
//! Members share no clock, so the leader writes *ticks* into the log: how much time has passed, which leases begin to
//! count down from how much, and which were renewed. A lease without a countdown has its full time. A countdown never
//! ends before a deadline that a client was promised (`requests::lease`), so the next leader can continue it.
//!
//! A leader of an earlier version renews leases without a tick. A term without a tick therefore ends all countdowns. So
//! does a snapshot from such a version, which has none. Both only extend leases, and so the countdowns are no part of the
//! state that members compare.

use std::collections::BTreeMap;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribunal_proto::peer::LeaseTick;

/// The countdowns as of the last applied entry.
#[derive(Debug, Default)]
pub(in crate::consensus) struct Countdowns {
    /// The sum of the ticks since `saved` was loaded. Its deadlines count from then.
    clock_ms: u64,
    saved: SavedCountdowns,
    /// A time, by this member's clock, at which the last tick had been proposed.
    ticked_at: Option<Duration>,
}

/// The countdowns in a snapshot.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(in crate::consensus) struct SavedCountdowns {
    /// The index of the entry that granted each lease. Leases from a restore or an earlier version are missing.
    grant_indices: BTreeMap<i64, u64>,
    deadlines_ms: BTreeMap<i64, u64>,
    /// True if the term of the last entry has had a tick.
    has_ticked: bool,
}

impl SavedCountdowns {
    pub(super) fn is_empty(&self) -> bool {
        *self == Self::default()
    }
}

impl Countdowns {
    pub(super) fn load(saved: SavedCountdowns, now: Duration) -> Self {
        Self {
            clock_ms: 0,
            saved,
            ticked_at: Some(now),
        }
    }

    /// Returns the same value on all members that have applied the same entries, whenever they loaded a snapshot.
    pub(super) fn save(&self) -> SavedCountdowns {
        let deadlines = self.saved.deadlines_ms.iter();
        SavedCountdowns {
            grant_indices: self.saved.grant_indices.clone(),
            deadlines_ms: deadlines
                .map(|(id, at)| (*id, at.saturating_sub(self.clock_ms)))
                .collect(),
            has_ticked: self.saved.has_ticked && self.is_running(),
        }
    }

    /// Returns true if any lease counts down.
    pub(crate) fn is_running(&self) -> bool {
        !self.saved.deadlines_ms.is_empty()
    }

    /// Returns the time that a lease had left at the last tick, or `None` if it has no countdown.
    pub(crate) fn remaining(&self, id: i64) -> Option<Duration> {
        let deadline_ms = self.saved.deadlines_ms.get(&id)?;
        Some(Duration::from_millis(deadline_ms.saturating_sub(self.clock_ms)))
    }

    /// Returns the number that tells a lease from earlier ones with the same ID.
    pub(crate) fn grant_index(&self, id: i64) -> u64 {
        self.saved.grant_indices.get(&id).copied().unwrap_or_default()
    }

    /// Returns a lower bound on the time since the last tick was proposed.
    pub(crate) fn time_since_tick(&self, now: Duration) -> Duration {
        self.ticked_at.map_or(Duration::ZERO, |at| now.saturating_sub(at))
    }

    pub(super) fn on_grant(&mut self, id: i64, index: u64) {
        self.saved.grant_indices.insert(id, index);
    }

    pub(super) fn on_revoke(&mut self, id: i64) {
        self.saved.grant_indices.remove(&id);
        self.saved.deadlines_ms.remove(&id);
    }

    /// Notes the first entry of a term.
    pub(super) fn on_new_term(&mut self) {
        if !std::mem::take(&mut self.saved.has_ticked) {
            self.saved.deadlines_ms.clear();
        }
    }

    /// Applies a tick that was proposed by `known_since`. `exists` tells whether a lease does.
    pub(super) fn on_tick(&mut self, tick: &LeaseTick, known_since: Duration, exists: impl Fn(i64) -> bool) {
        self.saved.has_ticked = true;
        self.ticked_at = Some(known_since);
        self.clock_ms = self.clock_ms.saturating_add(tick.elapsed_ms);

        for countdown in &tick.started {
            if exists(countdown.id) && self.grant_index(countdown.id) == countdown.grant_index {
                let deadline_ms = self.clock_ms.saturating_add(countdown.remaining_ms);
                self.saved.deadlines_ms.insert(countdown.id, deadline_ms);
            }
        }
        for id in &tick.renewed {
            self.saved.deadlines_ms.remove(id);
        }
    }
}

#[cfg(test)]
mod tests {
    use tribunal_proto::peer::lease_tick::Countdown;

    use super::*;

    const SECOND: Duration = Duration::from_secs(1);

    fn tick(countdowns: &mut Countdowns, elapsed_ms: u64, started: Option<Countdown>) {
        let tick = LeaseTick {
            elapsed_ms,
            started: Vec::from_iter(started),
            ..LeaseTick::default()
        };
        countdowns.on_tick(&tick, Duration::ZERO, |_| true);
    }

    /// Returns a state in which lease 7, granted by entry 3, has five seconds left.
    fn running() -> Countdowns {
        let mut countdowns = Countdowns::default();
        countdowns.on_grant(7, 3);
        tick(&mut countdowns, 900, Some(COUNTDOWN));
        countdowns
    }

    const COUNTDOWN: Countdown = Countdown {
        id: 7,
        grant_index: 3,
        remaining_ms: 5_000,
    };

    #[test]
    fn countdown_continues_after_snapshot_and_new_term() {
        let mut original = running();
        let mut loaded = Countdowns::load(original.save(), Duration::ZERO);
        for countdowns in [&mut original, &mut loaded] {
            countdowns.on_new_term();
            tick(countdowns, 2_000, None);
            assert_eq!(countdowns.remaining(7), Some(3 * SECOND));
        }
        assert_eq!(original.save(), loaded.save());
    }

    #[test]
    fn term_without_tick_ends_countdowns() {
        let mut countdowns = running();
        countdowns.on_new_term();
        countdowns.on_new_term();
        assert_eq!(countdowns.remaining(7), None);
    }

    #[test]
    fn late_countdown_does_not_apply_to_new_lease_with_same_id() {
        let mut countdowns = running();
        countdowns.on_revoke(7);
        assert!(countdowns.save().is_empty());

        countdowns.on_grant(7, 9);
        tick(&mut countdowns, 0, Some(COUNTDOWN));
        assert_eq!(countdowns.remaining(7), None);
    }
}
