//! Decides from recent messages whether a member has a leader.
//!
//! openraft names the winner of the latest term until there is a later one. With pre-vote, a minority never starts one,
//! and a leader that has lost its quorum keeps sending heartbeats. So a leader counts only while a quorum responds to
//! it, and its heartbeats tell the followers when that has ended.
//!
//! This serves status, metrics, watches and the [silence](super::peer::silence) of a leader. Reads and writes never rely on
//! it for their correctness.

use std::collections::BTreeSet;
use std::sync::{Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::Duration;

use openraft::ServerState;
use openraft::metrics::RaftMetrics;
use openraft::type_config::alias::{InstantOf, WatchReceiverOf};
use openraft_rt::{Instant as _, WatchReceiver as _};
use tribunal_env::Env;
use tribunal_history::MemberId;

use super::settings::NodeSettings;
use super::types::Types;

type MetricsReceiver<E> = WatchReceiverOf<Types<E>, RaftMetrics<Types<E>>>;

/// A member's contact with its leader, or a leader's with its quorum.
pub(super) struct LeaderContact<E: Env> {
    timeout: Duration,
    /// Set once openraft runs. Its network needs this value before that.
    metrics: OnceLock<MetricsReceiver<E>>,
    last: Mutex<LastContact<E>>,
}

enum LastContact<E: Env> {
    Never,
    At(InstantOf<Types<E>>),
    /// The leader of this term has reported that it has no quorum.
    WithoutQuorum(u64),
}

impl<E: Env> LeaderContact<E> {
    pub(crate) fn new(settings: &NodeSettings) -> Self {
        Self {
            // By then a follower has tried an election, and the slowest usable link has carried another heartbeat.
            timeout: 2 * settings.election + settings.heartbeat,
            metrics: OnceLock::new(),
            last: Mutex::new(LastContact::Never),
        }
    }

    pub(crate) fn follow(&self, metrics: MetricsReceiver<E>) {
        self.metrics.get_or_init(|| metrics);
    }

    /// Notes a message from the leader of `term`. Only a heartbeat says whether that leader lacks a quorum.
    pub(crate) fn note_append(&self, term: u64, lacks_quorum: Option<bool>) {
        if self
            .metrics
            .get()
            .is_some_and(|metrics| term < metrics.borrow_watched().current_term)
        {
            return;
        }

        let mut last = self.lock();
        match (lacks_quorum, &*last) {
            (Some(true), _) => *last = LastContact::WithoutQuorum(term),
            (None, LastContact::WithoutQuorum(reported)) if *reported == term => {}
            _ => *last = LastContact::At(InstantOf::<Types<E>>::now()),
        }
    }

    /// Notes a vote for this member. If it wins, the votes are its contact until the first heartbeats return.
    pub(crate) fn note_granted_vote(&self) {
        *self.lock() = LastContact::At(InstantOf::<Types<E>>::now());
    }

    pub(crate) fn has_leader(&self) -> bool {
        self.metrics
            .get()
            .is_some_and(|metrics| self.leader(&metrics.borrow_watched()).is_some())
    }

    /// Returns the current term if this member leads it, and no quorum has responded recently.
    pub(crate) fn term_led_without_quorum(&self) -> Option<u64> {
        let metrics = self.metrics.get()?.borrow_watched();
        (metrics.state == ServerState::Leader && self.leader(&metrics).is_none()).then_some(metrics.current_term)
    }

    /// Returns true if this member and the `others` are a majority of each set of voters.
    pub(crate) fn is_quorum_with_leader(&self, others: &BTreeSet<u64>) -> bool {
        self.metrics.get().is_some_and(|metrics| {
            let metrics = metrics.borrow_watched();
            let is_counted = |voter: &&u64| **voter == metrics.id || others.contains(voter);
            let mut configs = metrics.membership_config.membership().get_joint_config().iter();
            configs.all(|voters| 2 * voters.iter().filter(is_counted).count() > voters.len())
        })
    }

    /// Returns the leader that these metrics name, if the contact is recent.
    pub(crate) fn leader(&self, metrics: &RaftMetrics<Types<E>>) -> Option<MemberId> {
        let leader = metrics.current_leader?;
        let leads = metrics.state == ServerState::Leader;
        let is_recent = |contact: &InstantOf<Types<E>>| contact.elapsed() < self.timeout;
        let is_only_voter = || {
            metrics
                .membership_config
                .membership()
                .get_joint_config()
                .iter()
                .flatten()
                .all(|voter| *voter == leader)
        };

        let has_quorum = leads && (is_only_voter() || metrics.last_quorum_acked.as_deref().is_some_and(is_recent));
        let has_contact = has_quorum || matches!(&*self.lock(), LastContact::At(contact) if is_recent(contact));
        has_contact.then_some(MemberId(leader))
    }

    fn lock(&self) -> MutexGuard<'_, LastContact<E>> {
        self.last.lock().unwrap_or_else(PoisonError::into_inner)
    }
}
