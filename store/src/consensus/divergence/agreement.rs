//! Detection of members whose state differs from the others'.
//!
//! **An applied entry is final.** Raft never asks a member to give up a committed entry. If that happens all the same,
//! directories were replaced by older copies, or a majority has lost its data and founded the cluster anew. The others
//! do not share the history of such a member's state, so it stops taking part, and says why and how to recover.
//! openraft assumes that committed entries agree, and would go on with a state that no other member has.
//!
//! **Equal entries make equal states**, unless there is a bug or a memory error. So the leader regularly asks the
//! others whether their state after one of its entries equals its own. The majority's state is the correct one, or the
//! leader's if there is no majority. A member with another state raises etcd's alarm `CORRUPT`, names the revision, and
//! stops.

use std::collections::BTreeSet;
use std::sync::{MutexGuard, PoisonError};

use futures_util::future::{join, join_all};
use openraft::ServerState;
use openraft_rt::{AsyncRuntime, WatchReceiver as _};
use tribunal_env::Env;
use tribunal_history::{MemberId, Term};

use super::digests::StateDigest;
use super::log_digest::LogDigest;
use crate::consensus::node::Node;
use crate::consensus::types::{LogId, Vote};
use crate::consensus::wire::{self, CompareRequest};
use crate::service::Consensus as _;
use crate::wal::Position;

/// The possible causes of contradictory logs.
const CAUSES: &str = "folders were replaced by older copies, or a majority began anew without its data";

/// This member's committed log contradicts that of the others.
#[derive(Debug, thiserror::Error)]
#[error("{reason}. {remedy}")]
pub(in crate::consensus) struct LogDiverged {
    reason: String,
    remedy: String,
}

impl<E: Env> Node<E> {
    /// Checks that a leader does not claim the term that this member led before its restart. openraft would follow it,
    /// since it keeps such a vote as uncommitted, although their entries of that term can differ.
    ///
    /// # Errors
    /// The term has had two leaders: this member has stopped taking part.
    pub(in crate::consensus) fn check_term_has_one_leader(&self, claimed: &Vote) -> Result<(), LogDiverged> {
        let term = claimed.leader_id.term;
        let is_other = claimed.leader_id.voted_for != self.inner.own.0;
        let has_led = self.inner.log.vote().is_some_and(|vote| {
            vote.committed && vote.leader_id.term == term && vote.leader_id.voted_for == self.inner.own.0
        });

        // openraft rejects the request while this member leads, and planted defects should be found from outside.
        let still_leads = || self.raft().metrics().borrow_watched().state == ServerState::Leader;
        if is_other && has_led && !still_leads() && self.inner.settings.defects.is_empty() {
            return Err(self.stop_as_diverged(&format!(
                "this member and another one have both led term {term}: {CAUSES}"
            )));
        }
        Ok(())
    }

    /// Compares entries named by the leader of a term with those committed here.
    ///
    /// # Errors
    /// They contradict each other: this member has stopped taking part.
    pub(in crate::consensus) fn check_committed_entries(
        &self,
        under: Term,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Result<(), LogDiverged> {
        let Some(index) = self.inner.log.first_conflict(under, entries) else {
            return Ok(());
        };
        Err(self.stop_as_diverged(&format!(
            "this member has applied another entry {index} than the leader has: {CAUSES}"
        )))
    }

    /// Compares the leader's log up to an entry with this member's. Two sides that were separated may have begun terms
    /// with the same number; hash chains tell them apart.
    ///
    /// # Errors
    /// They contradict each other: this member has stopped taking part.
    pub(in crate::consensus) fn check_log_prefix(&self, before: Position) -> Result<(), LogDiverged> {
        if self.inner.log.diverges_at(before) {
            return Err(self.stop_as_diverged(&format!(
                "this member has other entries up to {} than the leader has: {CAUSES}",
                before.index
            )));
        }
        Ok(())
    }

    /// Compares the committed log that a leader's snapshot covers with this member's.
    ///
    /// # Errors
    /// They contradict each other: this member has stopped taking part.
    pub(in crate::consensus) fn check_log_digest(&self, log_digest: &LogDigest) -> Result<(), LogDiverged> {
        if self.inner.log.contradicts(log_digest) {
            return Err(self.stop_as_diverged(&format!(
                "this member has applied other entries than the leader has: {CAUSES}"
            )));
        }
        Ok(())
    }

    /// Stops taking part, since the others have a different committed log.
    pub(in crate::consensus) fn stop_as_diverged(&self, reason: &str) -> LogDiverged {
        let error = LogDiverged {
            reason: reason.to_owned(),
            remedy: self.inner.settings.divergence_advice(self.inner.own),
        };
        self.inner.gate.refuse_participation(error.to_string());
        error
    }

    /// Members whose state is known to differ from the others'.
    pub(in crate::consensus) fn corrupt_members(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.inner.corrupt.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Regularly compares the others with this member while it leads. Does nothing with planted defects, which may make
    /// states differ and should be found from outside.
    pub(in crate::consensus) async fn compare_members_periodically(self) {
        while self.inner.settings.defects.is_empty() && !self.has_refused() {
            E::Runtime::sleep(self.inner.settings.election).await;
            let members = {
                let metrics = self.raft().metrics();
                let metrics = metrics.borrow_watched();
                if metrics.running_state.is_err() {
                    return;
                }
                let membership = metrics.membership_config.membership();
                let voters: BTreeSet<u64> = membership.voter_ids().collect();
                if voters.contains(&self.inner.own.0) && self.inner.diverged.prevent_quorum(&voters) {
                    self.stop_as_diverged(&format!(
                        "most members have applied other entries than this one: {CAUSES}"
                    ));
                    return;
                }
                let nodes = membership.nodes().map(|(id, _)| (*id, voters.contains(id)));
                (metrics.state == ServerState::Leader).then(|| nodes.collect::<Vec<_>>())
            };
            let newest = self.inner.machine.with_digests(super::digests::RecentDigests::newest);
            if let (Some(members), Some(newest)) = (members, newest) {
                self.compare_state_digests(&members, newest).await;
            }
        }
    }

    /// Compares all members' state after an entry, and tells those that differ. `members` says who votes.
    async fn compare_state_digests(&self, members: &[(u64, bool)], own: StateDigest) {
        let others = members.iter().filter(|(id, _)| *id != self.inner.own.0);
        let requests = others.map(|(id, votes)| async move {
            let corrupt = self.corrupt_members().iter().copied().collect();
            let digests = vec![own];
            let comparison = CompareRequest {
                digests,
                is_authoritative: false,
                corrupt,
            };
            (*id, *votes, self.request_state_digest(*id, &comparison).await)
        });
        let answers: Vec<(u64, bool, StateDigest)> = join_all(requests)
            .await
            .into_iter()
            .filter_map(with_known_digest)
            .collect();
        let voters = members.iter().filter(|(_, votes)| *votes).count();
        let has = |mark: StateDigest| {
            answers
                .iter()
                .filter(|(_, votes, other)| *votes && *other == mark)
                .count()
        };
        // If a majority agrees on a different state, the leader is the corrupt one.
        if answers
            .iter()
            .any(|(_, _, other)| *other != own && has(*other) > voters / 2)
        {
            let comparison = CompareRequest {
                digests: Vec::new(),
                is_authoritative: false,
                corrupt: vec![self.inner.own.0],
            };
            let tell = answers
                .iter()
                .map(|(id, ..)| self.request_state_digest(*id, &comparison));
            join_all(tell).await;
            return self.stop_as_corrupt(own, false);
        }
        // Removing a corrupt member from the cluster ends its alarm.
        self.corrupt_members()
            .retain(|known| members.iter().any(|(id, _)| id == known));
        for (id, _, other) in answers {
            if other == own {
                self.corrupt_members().remove(&id);
                continue;
            }
            self.corrupt_members().insert(id);
            let comparison = CompareRequest {
                digests: self.inner.machine.with_digests(super::digests::RecentDigests::all),
                is_authoritative: true,
                corrupt: self.corrupt_members().iter().copied().collect(),
            };
            // The others are told at once: a member that has stopped tells the next leader nothing.
            join(
                self.announce_corrupt_members(),
                self.request_state_digest(id, &comparison),
            )
            .await;
        }
    }

    /// Ends the alarm for a member. Returns whether there was one. If the member still differs, the next comparison
    /// raises it again.
    pub(in crate::consensus) async fn clear_corruption_alarm(&self, member: u64) -> bool {
        let was_corrupt = self.corrupt_members().remove(&member);
        if was_corrupt {
            self.announce_corrupt_members().await;
        }
        was_corrupt
    }

    /// Tells all other members which members are known to differ.
    async fn announce_corrupt_members(&self) {
        let comparison = CompareRequest {
            digests: Vec::new(),
            is_authoritative: false,
            corrupt: self.corrupt_members().iter().copied().collect(),
        };
        let others: Vec<u64> = self.members().into_iter().map(|other| other.id.0).collect();
        let others = others.into_iter().filter(|other| *other != self.inner.own.0);
        join_all(others.map(|other| self.request_state_digest(other, &comparison))).await;
    }

    async fn request_state_digest(&self, member: u64, comparison: &CompareRequest) -> Option<StateDigest> {
        let within = self.inner.settings.election;
        let answer = self
            .boundary()
            .call(MemberId(member), wire::COMPARE, wire::encode(comparison), within)
            .await;
        wire::decode(wire::COMPARE, &answer.ok()?).ok()?
    }

    /// Answers the leader with this member's state after the leader's last mark, or `None` if it is not known soon.
    pub(in crate::consensus) async fn handle_compare(&self, comparison: CompareRequest) -> Option<StateDigest> {
        *self.corrupt_members() = comparison.corrupt.into_iter().collect();
        let last = comparison.digests.last()?.index;
        let applied = self.inner.machine.applied_progress().wait_until_at_least(last + 1);
        E::Runtime::timeout(self.inner.settings.election / 2, applied)
            .await
            .ok()?
            .ok()?;
        let (own, first) = self
            .inner
            .machine
            .with_digests(|digests| (digests.digest_at(last), digests.first_difference(&comparison.digests)));
        if let Some((first, agreed)) = first.filter(|_| comparison.is_authoritative) {
            self.stop_as_corrupt(first, agreed);
        }
        own
    }

    /// Stops with an alarm: the state here differs from the others' since `first` or earlier.
    fn stop_as_corrupt(&self, first: StateDigest, agreed_before: bool) {
        self.corrupt_members().insert(self.inner.own.0);
        let since = if agreed_before { "since" } else { "at the latest since" };
        let remedy = self.inner.settings.unusable_data_advice(Some(self.inner.own));
        self.inner.gate.refuse_participation(format!(
            "alarm CORRUPT: the state of this member differs from that of the others {since} revision {} (entry {}). {remedy}",
            first.revision, first.index
        ));
    }
}

fn with_known_digest((id, votes, mark): (u64, bool, Option<StateDigest>)) -> Option<(u64, bool, StateDigest)> {
    Some((id, votes, mark?))
}
