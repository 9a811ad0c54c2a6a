//! Membership changes, one at a time, and their consequences.
//!
//! A change is one log entry whose membership differs from the previous one by at most one voter (Raft dissertation
//! §4.1). It is computed from the membership in force and proposed on the condition that this is still in force, so
//! that one of two concurrent changes is computed again. A follower forwards a change as it forwards a write: once,
//! unless the leader says that it appended nothing.
//!
//! The id of a new member depends on its URLs, the cluster's token, and the entry whose membership it was added to. No
//! two changes follow the same entry, so no id is given twice, and a removed member never comes back: the state machine
//! remembers the removed ids. Vote requests from such a member are refused. A leader sends nothing more to removed
//! members, so one may never learn of its removal. Members that do not lead therefore ask the others now and then
//! whether they are still members, and stop if they are not.
//!
//! In this store an added member always starts as a learner, even where etcd would make it a voter at once, and the
//! leader gives it its vote once it has caught up. So a new member that has not started yet cannot cost the cluster its
//! quorum. The checks of etcd's `--strict-reconfig-check` are made all the same, as in etcd 3.7.
//!
//! Source: etcd, `server/etcdserver/server.go` (`AddMember`, `mayAddMember`, `mayRemoveMember`, `isLearnerReady`) and
//! `membership/cluster.go` (`IsReadyToAddVotingMember` and its siblings).

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;
use std::time::Duration;

use openraft::errors::{ChangeMembershipError, ClientWriteError, RaftError};
use openraft::metrics::RaftMetrics;
use openraft::raft::Precondition;
use openraft::{ChangeMembers, ServerState};
use openraft_rt::{AsyncRuntime, Instant as _, Select2, WatchReceiver as _};
use tribunal_env::{CallError, Env, Transport as _};
use tribunal_history::{LogIndex, MemberId};

use super::identity::joining_member_id;
use crate::auth::Caller;
use crate::consensus::node::Node;
use crate::consensus::types::{Member, Membership, Payload, StoredMembership, Types};
use crate::consensus::wire::{self, ChangeResponse, ForwardedChange, MemberDetails, MemberStatus};
use crate::service::{ApiError, ChangedMembers, Code, Consensus as _, Context, MemberChange};

/// A learner gets its promised vote when it lacks at most this many entries, which are sent within a moment.
const LAG_MAX: u64 = 64;

/// The outcome of one attempt to change the membership.
enum ChangeAttemptOutcome {
    Changed(ChangedMembers),
    /// Nothing was appended, so the change may be tried again.
    NotAppended,
    /// A final failure; the change may have been appended, unless the error is a refusal.
    Failed(ApiError),
}

/// The effect of a change on the membership.
enum MembershipUpdate {
    /// A new membership, in one entry.
    Append { membership: Membership, added: Option<u64> },
    /// New data about a member; the membership stays the same.
    Describe(u64, Member),
}

impl<E: Env> Node<E> {
    pub(in crate::consensus) async fn change_membership(
        &self,
        context: Context,
        change: MemberChange,
    ) -> Result<ChangedMembers, ApiError> {
        let deadline = self.deadline(context);
        loop {
            let attempt = match self.leader() {
                Some(leader) if leader == self.id() => {
                    self.authorize_and_change(&change, context.caller, deadline).await
                }
                Some(leader) if !context.forwarded => {
                    self.forward_change(leader, &change, context.caller, deadline).await
                }
                _ => ChangeAttemptOutcome::NotAppended,
            };
            match attempt {
                ChangeAttemptOutcome::Changed(changed) => {
                    self.flush_evidence().await?;
                    return Ok(changed);
                }
                ChangeAttemptOutcome::Failed(error) => return Err(error),
                ChangeAttemptOutcome::NotAppended if self.pause_before_retry(deadline).await => {}
                ChangeAttemptOutcome::NotAppended => return Err(ApiError::no_leader()),
            }
        }
    }

    /// Answers a follower that forwarded a change, which is not forwarded again.
    pub(in crate::consensus) async fn handle_forwarded_change(
        &self,
        forwarded: ForwardedChange,
        caller: Caller,
    ) -> ChangeResponse {
        let deadline = self.now() + Duration::from_millis(forwarded.within_ms);
        let began = self.now();
        let attempt = loop {
            match self.authorize_and_change(&forwarded.change, caller, deadline).await {
                ChangeAttemptOutcome::NotAppended if self.wait_for_quorum_contact(began, deadline).await => {}
                attempt => break attempt,
            }
        };

        match attempt {
            ChangeAttemptOutcome::Changed(changed) => ChangeResponse::Changed(changed),
            ChangeAttemptOutcome::NotAppended => ChangeResponse::NotAppended,
            ChangeAttemptOutcome::Failed(error) => ChangeResponse::Failed {
                code: error.code as u32,
                text: error.text,
            },
        }
    }

    async fn forward_change(
        &self,
        leader: MemberId,
        change: &MemberChange,
        caller: Caller,
        deadline: Duration,
    ) -> ChangeAttemptOutcome {
        let left = deadline.saturating_sub(self.now());
        let forwarded = ForwardedChange {
            within_ms: u64::try_from(left.as_millis()).unwrap_or(u64::MAX),
            change: change.clone(),
        };
        let forwarded = wire::encode(&(forwarded, Some(caller.number())));
        let answer = self.boundary().call(leader, wire::CHANGE, forwarded, left).await;
        let answer = match answer {
            Ok(bytes) => wire::decode_with_trailer::<_, u64>(wire::CHANGE, &bytes),
            // The change was not executed, so it may be sent again.
            Err(CallError::Refused(_)) => return ChangeAttemptOutcome::NotAppended,
            Err(CallError::TimedOut(_)) => return ChangeAttemptOutcome::Failed(ApiError::timed_out()),
        };
        match answer {
            Ok((ChangeResponse::Changed(changed), next)) => {
                // The client may list the members here next. A member that was removed receives nothing more.
                let is_member = changed.members.iter().any(|member| member.id == self.id());
                if let Some(index) = next.checked_sub(1).filter(|_| is_member)
                    && let Err(error) = self.wait_until_applied(LogIndex(index), deadline).await
                {
                    return ChangeAttemptOutcome::Failed(error);
                }
                ChangeAttemptOutcome::Changed(changed)
            }
            Ok((ChangeResponse::NotAppended, _)) => ChangeAttemptOutcome::NotAppended,
            Ok((ChangeResponse::Failed { code, text }, _)) => {
                ChangeAttemptOutcome::Failed(ApiError::new(Code::from_number(code), text))
            }
            Err(error) => ChangeAttemptOutcome::Failed(ApiError::new(Code::Unknown, error.to_string())),
        }
    }

    /// Makes a client's change as the leader. The member that received it may not know the current permissions.
    async fn authorize_and_change(
        &self,
        change: &MemberChange,
        caller: Caller,
        deadline: Duration,
    ) -> ChangeAttemptOutcome {
        if self.leader() != Some(self.id()) {
            return ChangeAttemptOutcome::NotAppended;
        }

        // A new leader may not have applied them yet either.
        let context = Context {
            deadline: Some(deadline),
            ..Context::default()
        };
        if let Err(error) = self.read_barrier(context).await {
            return ChangeAttemptOutcome::Failed(error);
        }
        match self.with_state(|kv| kv.auth().check_admin(caller)) {
            Ok(()) => self.change_as_leader(change, deadline).await,
            Err(error) => ChangeAttemptOutcome::Failed(error.into()),
        }
    }

    async fn change_as_leader(&self, change: &MemberChange, deadline: Duration) -> ChangeAttemptOutcome {
        let left = deadline.saturating_sub(self.now());
        if left.is_zero() {
            return ChangeAttemptOutcome::Failed(ApiError::timed_out());
        }
        let (next, before) = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            if metrics.state != ServerState::Leader {
                return ChangeAttemptOutcome::NotAppended;
            }
            match self.next_membership(change, &metrics) {
                Ok(next) => (next, *metrics.membership_config.log_id()),
                Err(error) => return ChangeAttemptOutcome::Failed(error),
            }
        };
        // Two single-voter changes computed from the same membership could have disjoint quorums.
        let condition = Precondition::LastMembershipLogId {
            last_membership_log_id: before,
        };
        let raft = self.raft().clone();
        let (added, written) = match next {
            MembershipUpdate::Append { membership, added } => {
                let append = raft.append_membership(membership, Payload::Blank, [condition]);
                (added, E::Runtime::timeout(left, append).await)
            }
            MembershipUpdate::Describe(id, member) => {
                let set = ChangeMembers::SetNodes(BTreeMap::from([(id, member)]));
                let change = raft.change_membership_if(set, false, [condition]);
                (None, E::Runtime::timeout(left, change).await)
            }
        };
        match written {
            Ok(Ok(_)) => ChangeAttemptOutcome::Changed(ChangedMembers {
                added,
                members: self.members(),
            }),
            Ok(Err(error)) => classify_raft_error(error),
            Err(_) => ChangeAttemptOutcome::Failed(ApiError::timed_out()),
        }
    }

    /// Returns the membership that results from a change, if the change is allowed at the moment.
    fn next_membership(
        &self,
        change: &MemberChange,
        metrics: &RaftMetrics<Types<E>>,
    ) -> Result<MembershipUpdate, ApiError> {
        let stored = &metrics.membership_config;
        let membership = stored.membership();
        let mut voters: BTreeSet<u64> = membership.voter_ids().collect();
        let mut nodes: BTreeMap<u64, Member> = membership.nodes().map(|(id, node)| (*id, node.clone())).collect();
        let pending = |(id, node): (&u64, &Member)| !voters.contains(id) && !node.stays_learner;
        let is_strict = self.inner.limits.strict_reconfig_check;
        let mut added = None;
        match change {
            MemberChange::Add { peer_urls, learner } => {
                if is_url_taken(&nodes, None, peer_urls) {
                    return Err(ApiError::peer_url_exists());
                }
                if *learner {
                    let learners = membership.non_write_voter_ids().filter(|id| nodes[id].stays_learner);
                    if learners.count() >= self.inner.limits.learners {
                        return Err(ApiError::too_many_learners());
                    }
                } else if is_strict {
                    // A learner that waits for its vote counts as a voter that has not started.
                    let started = voters.len();
                    let all = started + nodes.iter().filter(|node| pending(*node)).count() + 1;
                    // As in etcd, growing from one member to two is the exception; otherwise it would be impossible.
                    if started < all / 2 + 1 && (started, all) != (1, 2) {
                        return Err(ApiError::not_enough_started());
                    }
                }
                // As in etcd, a quorum must be active even if the new member never starts. While all voters are active, it
                // cannot cost one here, because it starts as a learner.
                let promised = nodes.iter().filter(|node| pending(*node)).map(|(id, _)| *id);
                let promised: BTreeSet<u64> = voters.iter().copied().chain(promised).collect();
                let keeps_quorum = 2 * self.count_active_members(metrics, &promised) > promised.len() + 1;
                if is_strict && !keeps_quorum && self.count_active_members(metrics, &voters) < voters.len() {
                    return Err(ApiError::unhealthy());
                }
                let id = self.unused_member_id(peer_urls, stored);
                let member = Member {
                    name: Arc::default(),
                    peer_urls: peer_urls.as_slice().into(),
                    stays_learner: *learner,
                };
                nodes.insert(id, member);
                added = Some(id);
            }
            MemberChange::Remove { member } => {
                nodes.remove(member).ok_or_else(ApiError::member_not_found)?;
                if voters.contains(member) {
                    if voters.len() == 1 {
                        return Err(ApiError::not_enough_started());
                    }
                    let left: BTreeSet<u64> = voters.iter().copied().filter(|id| id != member).collect();
                    // A member that cannot be reached is not part of the active quorum.
                    let is_active = self.count_active_members(metrics, &BTreeSet::from([*member])) > 0;
                    if is_strict && is_active && self.count_active_members(metrics, &left) < left.len() / 2 + 1 {
                        return Err(ApiError::unhealthy());
                    }
                    voters = left;
                }
            }
            MemberChange::Promote { member } => {
                if !nodes.contains_key(member) {
                    return Err(ApiError::member_not_found());
                }
                if voters.contains(member) {
                    return Err(ApiError::member_not_learner());
                }
                let last = metrics.last_log_index.unwrap_or_default();
                let matched = match_index(metrics, *member).unwrap_or_default();
                // etcd requires nine tenths of the leader's log.
                if matched.saturating_mul(10) < last.saturating_mul(9) {
                    return Err(ApiError::learner_not_ready());
                }
                voters.insert(*member);
            }
            MemberChange::Update { member, peer_urls } => {
                let known = nodes.get(member).ok_or_else(ApiError::member_not_found)?;
                if is_url_taken(&nodes, Some(*member), peer_urls) {
                    return Err(ApiError::peer_url_exists());
                }
                let initial_member = Member {
                    peer_urls: peer_urls.as_slice().into(),
                    ..known.clone()
                };
                return Ok(MembershipUpdate::Describe(*member, initial_member));
            }
        }
        let membership = Membership::new(vec![voters], nodes);
        let membership = membership.map_err(|error| ApiError::new(Code::Internal, error.to_string()))?;
        Ok(MembershipUpdate::Append { membership, added })
    }

    /// Returns an id that no member has or had.
    fn unused_member_id(&self, peer_urls: &[String], stored: &StoredMembership) -> u64 {
        let token = &self.inner.settings.token;
        let entry = stored.log_id().map_or((0, 0), |last| (last.leader_id.term, last.index));
        let is_known = |id: u64| stored.membership().get_node(&id).is_some() || self.inner.machine.is_removed(id);
        (0_u64..)
            .map(|attempt| joining_member_id(peer_urls, token, entry, attempt).0)
            .find(|id| !is_known(*id))
            .unwrap_or_else(|| unreachable!("2^64 ids are not all taken"))
    }

    /// Counts those members that the leader has heard from within two election timeouts, including itself.
    fn count_active_members(&self, metrics: &RaftMetrics<Types<E>>, members: &BTreeSet<u64>) -> usize {
        let recent = 2 * self.inner.settings.election;
        let heard = |id: u64| {
            let acknowledged = metrics.heartbeat.as_ref()?.get(&id)?.as_ref()?;
            Some(acknowledged.elapsed() < recent)
        };
        let is_active = |id: &&u64| **id == self.inner.own.0 || heard(**id).unwrap_or_default();
        members.iter().filter(is_active).count()
    }

    /// Returns true if this member was promised a vote, and has not applied its promotion yet.
    pub(in crate::consensus) fn awaits_promotion(&self) -> bool {
        let own = self.inner.own.0;
        let is_waiting = |stored: &StoredMembership| {
            let membership = stored.membership();
            let is_promised = membership.get_node(&own).is_some_and(|member| !member.stays_learner);
            is_promised && membership.non_write_voter_ids().any(|id| id == own)
        };
        // The status comes from the metrics, which may be published after the entry is applied.
        self.inner
            .machine
            .membership()
            .is_some_and(|applied| is_waiting(&applied))
            || is_waiting(&self.raft().metrics().borrow_watched().membership_config)
    }

    /// Promotes learners that were promised a vote and have caught up, as long as this member leads.
    pub(in crate::consensus) async fn promote_caught_up_learners(self) {
        loop {
            E::Runtime::sleep(self.inner.settings.election / 2).await;
            let ready = {
                let metrics = self.raft().metrics();
                let metrics = metrics.borrow_watched();
                learner_ready_for_promotion(&metrics)
            };
            if let Some(member) = ready {
                let deadline = self.deadline(Context::default());
                // A failure is tried again.
                let _ = self.change_as_leader(&MemberChange::Promote { member }, deadline).await;
            }
        }
    }

    /// Follows the membership: tells the transport the members' URLs, and exchanges member info.
    pub(in crate::consensus) async fn watch_membership_changes(self) {
        let mut metrics = self.inner.server_changes.clone();
        let mut known = BTreeMap::<u64, Vec<String>>::new();
        loop {
            let membership = Arc::clone(&metrics.borrow_and_update().membership_config);
            let now: BTreeMap<u64, Vec<String>> = membership
                .nodes()
                .filter(|(id, _)| **id != self.inner.own.0)
                .map(|(id, member)| (*id, member.peer_urls.to_vec()))
                .collect();
            let transport = self.env().transport();
            for (id, urls) in now.iter().filter(|(id, urls)| known.get(*id) != Some(*urls)) {
                transport.learn(MemberId(*id), urls);
            }
            for id in known.keys().filter(|id| !now.contains_key(*id)) {
                transport.forget(MemberId(*id));
                self.forget_member_details(*id);
            }
            known = now;
            self.exchange_member_details(known.keys()).await;
            // Members that have not answered are asked again; the others send their changes on their own.
            let pause = self.inner.settings.election;
            let changed = async { metrics.changed().await.is_ok() };
            let goes_on = if self.has_details_of_all(known.keys()) {
                changed.await
            } else {
                match E::Runtime::select2(changed, E::Runtime::sleep(pause)).await {
                    Select2::First(goes_on) => goes_on,
                    Select2::Second(()) => true,
                }
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Sends this member's info to members whose info is missing, and receives theirs.
    async fn exchange_member_details(&self, members: impl Iterator<Item = &u64>) {
        let own = wire::encode(&(self.own_details(), self.inner.capability));
        for id in members.filter(|id| !self.has_details_of_all(std::iter::once(*id))) {
            let within = self.inner.settings.election;
            let answer = self
                .boundary()
                .call(MemberId(*id), wire::MEET, own.clone(), within)
                .await;
            if let Ok(Ok((details, level))) =
                answer.map(|bytes| wire::decode_with_trailer::<MemberDetails, u32>(wire::MEET, &bytes))
            {
                self.store_member_details(details, level);
            }
        }
    }

    /// Waits until this member knows that it was removed: from its own log, or from the others, which it asks in turn.
    /// A follower that receives nothing cannot tell removal from a leader with nothing to send (openraft keeps naming
    /// the last leader), so it asks now and then in any case.
    pub(in crate::consensus) async fn wait_until_removed(&self) {
        let own = self.inner.own.0;
        let election = self.inner.settings.election;
        let mut attempts = 0;
        loop {
            E::Runtime::sleep(election).await;
            if self.inner.machine.is_removed(own) {
                return;
            }
            let others: Vec<u64> = {
                let metrics = self.raft().server_metrics();
                let metrics = metrics.borrow_watched();
                if metrics.state == ServerState::Leader {
                    continue;
                }
                let nodes = metrics.membership_config.nodes();
                nodes.map(|(id, _)| *id).filter(|id| *id != own).collect()
            };
            if others.is_empty() {
                continue;
            }
            attempts += 1;
            let other = MemberId(others[attempts % others.len()]);
            let question = wire::encode(&own);
            let answer = self.boundary().call(other, wire::STANDING, question, election).await;
            let standing = answer.map(|bytes| wire::decode_with_trailer(wire::STANDING, &bytes));
            if let Ok(Ok((MemberStatus::Removed, directories))) = standing
                && !self.is_from_other_cluster(other, directories).await
            {
                return;
            }
        }
    }

    /// Returns whether a member was removed, according to the entries committed here.
    pub(in crate::consensus) fn member_status(&self, member: u64) -> MemberStatus {
        if self.inner.machine.is_removed(member) {
            MemberStatus::Removed
        } else {
            MemberStatus::NotRemoved
        }
    }

    /// Saves a snapshot of the applied state and removes the part of the log that it covers.
    pub(in crate::consensus) async fn snapshot_and_purge_log(&self, context: Context) -> Result<(), ApiError> {
        let deadline = self.deadline(context);
        let applied = self.inner.machine.applied_progress().get();
        let (errors_before, _) = self.inner.machine.snapshot_errors();
        let trigger = || async {
            let triggered = self.raft().trigger().snapshot().await;
            triggered.map_err(|_| ApiError::stopped())?;
            Ok::<_, ApiError>(self.now() + self.inner.settings.election)
        };
        let mut again_at = trigger().await?;
        let covered = loop {
            if let (errors, Some(error)) = self.inner.machine.snapshot_errors()
                && errors > errors_before
            {
                let code = if error.is_out_of_space() {
                    Code::ResourceExhausted
                } else {
                    Code::Internal
                };
                return Err(ApiError::new(
                    code,
                    format!("cannot defragment: {}", error.message_with_advice()),
                ));
            }

            let covered = self.raft().metrics().borrow_watched().snapshot.map(|last| last.index);
            match covered {
                Some(covered) if covered + 1 >= applied => break covered,
                _ if applied == 0 => return Ok(()),
                // Openraft ignores the request while it builds another snapshot, which may cover less.
                _ if (again_at..deadline).contains(&self.now()) => again_at = trigger().await?,
                _ if self.pause_before_retry(deadline).await => {}
                _ => return Err(ApiError::timed_out()),
            }
        };
        self.raft()
            .trigger()
            .purge_log(covered)
            .await
            .map_err(|_| ApiError::stopped())
    }
}

/// Returns true if another member has one of these URLs.
fn is_url_taken(nodes: &BTreeMap<u64, Member>, but: Option<u64>, urls: &[String]) -> bool {
    let mut others = nodes.iter().filter(|(id, _)| Some(**id) != but);
    others.any(|(_, member)| member.peer_urls.iter().any(|url| urls.contains(url)))
}

/// Returns the last entry that a member is known to share with the leader.
pub(in crate::consensus) fn match_index<E: Env>(metrics: &RaftMetrics<Types<E>>, member: u64) -> Option<u64> {
    let replicated = metrics.replication.as_ref()?.get(&member)?;
    replicated.map(|last| last.index)
}

/// Returns a learner that was promised a vote and has caught up.
fn learner_ready_for_promotion<E: Env>(metrics: &RaftMetrics<Types<E>>) -> Option<u64> {
    let membership = metrics.membership_config.membership();
    let last = metrics.last_log_index?;
    let promised = |id: &u64| membership.get_node(id).is_some_and(|member| !member.stays_learner);
    let is_ready = |id: &u64| match_index(metrics, *id).is_some_and(|matched| matched + LAG_MAX >= last);
    membership.non_write_voter_ids().find(|id| promised(id) && is_ready(id))
}

/// Translates an error of openraft, which tells whether the change was appended.
fn classify_raft_error<E: Env>(error: RaftError<Types<E>, ClientWriteError<Types<E>>>) -> ChangeAttemptOutcome {
    match error {
        RaftError::APIError(
            // Another change came first or is not committed yet, or the leader has committed nothing in its term yet.
            ClientWriteError::ForwardToLeader(_)
            | ClientWriteError::PreconditionFailed(_)
            | ClientWriteError::ChangeMembershipError(
                ChangeMembershipError::InProgress(_) | ChangeMembershipError::UncommittedLeaderLog(_),
            ),
        ) => ChangeAttemptOutcome::NotAppended,
        RaftError::APIError(ClientWriteError::LogEntryDiscarded(_)) => {
            ChangeAttemptOutcome::Failed(ApiError::leader_changed())
        }
        RaftError::APIError(error) => ChangeAttemptOutcome::Failed(ApiError::new(Code::Internal, error.to_string())),
        RaftError::Fatal(_) => ChangeAttemptOutcome::Failed(ApiError::stopped()),
    }
}
