//! Keeps a leader without a quorum from blocking the election of another one.
//!
//! openraft's leader never steps down. Each of its messages renews the lease of the followers that it still reaches, and
//! they then neither stand nor vote. A connected majority that needs one of them could never elect a leader.
//!
//! Such a leader therefore falls silent until those leases have expired and an election has had its time. It cannot stay
//! silent, because it never stands again and may have the only log that can win. To the others, silence is only a loss of
//! messages, so it affects no guarantee.
//!
//! A silent leader pings the voters with a call that renews no lease. Once a quorum responds, it resumes at once, so that
//! the silence does not prolong an outage.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use tribunal_env::Env;
use tribunal_history::MemberId;

use crate::consensus::contact::LeaderContact;
use crate::consensus::settings::NodeSettings;

/// Heartbeats before the first silence, which tell the followers that the quorum is lost.
const ANNOUNCING_HEARTBEATS: u32 = 2;

/// Election timeouts of a silence. A follower stands after two, or after four if it has seen a longer log.
const SILENT_ELECTIONS: u32 = 5;

/// Election timeouts of sending if a quorum responds to pings. Its members may have to wait for slow disks.
const RESUMED_ELECTIONS: u32 = 4;

/// Decides when this member, as a leader, sends nothing.
pub(in crate::consensus) struct LeaderSilence<E: Env> {
    contact: Arc<LeaderContact<E>>,
    timers: Timers,
    is_disabled: AtomicBool,
    loss: Mutex<Option<QuorumLoss>>,
}

#[derive(Clone, Copy)]
struct Timers {
    heartbeat: Duration,
    election: Duration,
}

/// The time since the leader of a term has lost its quorum.
struct QuorumLoss {
    term: u64,
    is_silent: bool,
    /// The end of the current period of silence or sending.
    until: Duration,
    /// The members that have responded to a ping during the current silence.
    reachable: BTreeSet<u64>,
    /// True if a quorum responded during the last silence. If sending has not helped, some of it cannot accept entries,
    /// so the next silence must last its full time.
    was_quorum_reachable: bool,
}

impl<E: Env> LeaderSilence<E> {
    pub(crate) fn new(contact: Arc<LeaderContact<E>>, settings: &NodeSettings) -> Self {
        Self {
            contact,
            timers: Timers {
                heartbeat: settings.heartbeat,
                election: settings.election,
            },
            is_disabled: AtomicBool::new(false),
            loss: Mutex::new(None),
        }
    }

    /// Makes the leader send at all times.
    pub(crate) fn disable(&self) {
        self.is_disabled.store(true, Ordering::Relaxed);
    }

    /// Returns true if this member must not send as a leader at the time `now`.
    pub(crate) fn is_silent(&self, now: Duration) -> bool {
        let term = self.contact.term_led_without_quorum();
        let mut loss = self.lock();
        let Some(term) = term.filter(|_| !self.is_disabled.load(Ordering::Relaxed)) else {
            *loss = None;
            return false;
        };

        loss.take_if(|loss| loss.term != term);
        let loss = loss.get_or_insert_with(|| QuorumLoss::new(term, now, self.timers));
        let is_quorum_reachable = self.contact.is_quorum_with_leader(&loss.reachable);
        loss.advance(now, is_quorum_reachable, self.timers);
        loss.is_silent
    }

    /// Notes that a member has responded to a ping.
    pub(crate) fn note_reachable(&self, member: MemberId) {
        if let Some(loss) = self.lock().as_mut().filter(|loss| loss.is_silent) {
            loss.reachable.insert(member.0);
        }
    }

    fn lock(&self) -> MutexGuard<'_, Option<QuorumLoss>> {
        self.loss.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl QuorumLoss {
    fn new(term: u64, now: Duration, timers: Timers) -> Self {
        Self {
            term,
            is_silent: false,
            until: now + ANNOUNCING_HEARTBEATS * timers.heartbeat,
            reachable: BTreeSet::new(),
            was_quorum_reachable: false,
        }
    }

    /// Begins the next period, if the current one is over.
    fn advance(&mut self, now: Duration, is_quorum_reachable: bool, timers: Timers) {
        let has_quorum_returned = self.is_silent && is_quorum_reachable && !self.was_quorum_reachable;
        if now < self.until && !has_quorum_returned {
            return;
        }

        let elections = match (self.is_silent, is_quorum_reachable) {
            (false, _) => SILENT_ELECTIONS,
            (true, true) => RESUMED_ELECTIONS,
            (true, false) => 1,
        };
        if self.is_silent {
            self.was_quorum_reachable = is_quorum_reachable;
        }
        self.is_silent = !self.is_silent;
        self.until = now + elections * timers.election;
        self.reachable.clear();
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Returns the times in milliseconds at which a leader falls silent and resumes, in turn.
    fn changes_ms(quorum_reachable_from_ms: u64) -> Vec<u64> {
        let timers = Timers {
            heartbeat: Duration::from_millis(100),
            election: Duration::from_secs(1),
        };
        let mut loss = QuorumLoss::new(1, Duration::ZERO, timers);
        let changes = (0..14_000).step_by(100).filter(|&now_ms| {
            let was_silent = loss.is_silent;
            loss.advance(
                Duration::from_millis(now_ms),
                now_ms >= quorum_reachable_from_ms,
                timers,
            );
            loss.is_silent != was_silent
        });
        changes.collect()
    }

    #[test]
    fn leader_without_quorum_alternates_silence_and_sending() {
        assert_eq!(changes_ms(u64::MAX), [200, 5_200, 6_200, 11_200, 12_200]);
    }

    #[test]
    fn reachable_quorum_ends_only_one_silence_early() {
        assert_eq!(changes_ms(1_000), [200, 1_000, 5_000, 10_000]);
    }
}
