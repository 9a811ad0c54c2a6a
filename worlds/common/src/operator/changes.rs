//! Membership changes, one at a time.
//!
//! To replace a member, the operator removes it, wipes its disk, adds a new member on the same node, and has it
//! promoted once it has caught up: half of the time by a request, half of the time by the leader on its own. A node is
//! wiped only after its removal has been committed, and a removed member is never started again with its old data.
//!
//! The nemesis does not wait; a task of the harness does the work. A change that is cancelled is given up if it is
//! certain that nothing of it was appended. An indeterminate or partly applied change is completed, at the latest after
//! the heal.
//!
//! A removal waits until a majority of the remaining members is reachable, so no quorum is lost permanently.

use std::collections::VecDeque;
use std::sync::atomic::{AtomicBool, AtomicU64, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use prost::Message;
use rand::RngExt as _;
use tribunal_history::{FaultKind, MemberId, NodeId};
use tribunal_nemesis::{Effect, FaultError, OpenChange};
use tribunal_proto::etcdserverpb::{
    Member, MemberAddRequest, MemberAddResponse, MemberListRequest, MemberListResponse, MemberPromoteRequest,
    MemberPromoteResponse, MemberRemoveRequest, MemberRemoveResponse,
};
use tribunal_proto::{error::ApiError, method};

use super::requests::{AdminError, PendingEffect};
use super::{AdminApi, RETRY_INTERVAL, RemovalPermit, format_nodes};

/// Maximum number of election timeouts after the heal until pending changes are complete. Removals, catching up and
/// promotions take a few elections each, and the phase after the heal waits for them.
const SETTLED_WITHIN_ELECTIONS: u32 = 18;

/// Returns the time that pending changes may take after the heal; the nemesis allows it for each step of a real one.
/// Shorter election timeouts than a second do not shorten it, since starting a process and sending a snapshot do not
/// get faster with them.
pub fn settled_within(election: Duration) -> Duration {
    election
        .max(Duration::from_secs(1))
        .saturating_mul(SETTLED_WITHIN_ELECTIONS)
}

/// A membership change on a node.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Change {
    /// Removes the node's member and adds a new one on the same node.
    Replace,
    /// Like `Replace`, for a node that is down because it lost acknowledged data. Does nothing if its member has
    /// already been replaced.
    ReplaceLost,
    /// Adds a member on the node.
    Grow,
    /// Removes the node's member.
    Shrink,
}

/// Performs membership changes, one after the other, and the other tasks of an administrator.
#[derive(Debug)]
pub struct Operator<H> {
    admin: H,
    /// The next ticket to give out, and the ticket that is being served.
    given: AtomicU64,
    serving: AtomicU64,
    /// The changes that are not over, the current one first.
    open: Mutex<VecDeque<OpenChange>>,
    /// The tickets below this one are not repeated any more.
    given_up: AtomicU64,
}

/// A handle for a requested change.
#[derive(Clone, Debug, Default)]
pub struct ChangeHandle {
    /// The result so far.
    pub answer: PendingEffect,
    is_over: Arc<AtomicBool>,
}

impl ChangeHandle {
    /// Cancels the change, unless part of it may have been appended.
    pub fn end(&self) {
        self.is_over.store(true, Ordering::Relaxed);
    }

    fn is_cancelled(&self) -> bool {
        self.is_over.load(Ordering::Relaxed)
    }
}

/// The reason why a change was given up. Nothing of it was appended, or the cluster has been taken down.
struct ChangeAbandoned(String);

impl<H: AdminApi> Operator<H> {
    /// Creates an operator without any work.
    pub fn new(admin: H) -> Arc<Self> {
        Arc::new(Self {
            admin,
            given: AtomicU64::new(0),
            serving: AtomicU64::new(0),
            open: Mutex::default(),
            given_up: AtomicU64::new(0),
        })
    }

    pub(super) fn admin(&self) -> &H {
        &self.admin
    }

    /// Starts a change, which waits for those that were requested before it.
    pub fn order(self: &Arc<Self>, change: Change, node: NodeId) -> ChangeHandle {
        let order = ChangeHandle::default();
        let ticket = self.given.fetch_add(1, Ordering::Relaxed);
        self.admin.membership().set_changing(node, true);
        let kind = match change {
            Change::Replace | Change::ReplaceLost => FaultKind::MemberReplace,
            Change::Grow => FaultKind::MemberGrow,
            Change::Shrink => FaultKind::MemberShrink,
        };
        self.open().push_back(OpenChange::new(kind, node));
        let operator = Arc::clone(self);
        let given = order.clone();
        let task = async move {
            while operator.serving.load(Ordering::Relaxed) != ticket {
                operator.admin.sleep(RETRY_INTERVAL).await;
            }
            let work = ChangeTask {
                operator: &operator,
                admin: &operator.admin,
                ticket,
                order: &given,
            };
            let effect = match work.apply_change(change, node).await {
                Ok(proof) => Effect::Proved(proof),
                Err(ChangeAbandoned(why)) => Effect::NotYet(why),
            };
            given.answer.set(effect);
            operator.admin.membership().set_changing(node, false);
            operator.open().pop_front();
            operator.serving.fetch_add(1, Ordering::Relaxed);
        };
        self.admin.spawn(task);
        order
    }

    /// Returns whether no change is pending.
    pub fn is_idle(&self) -> bool {
        self.serving.load(Ordering::Relaxed) == self.given.load(Ordering::Relaxed)
    }

    /// Returns the change whose turn it is.
    pub fn open_change(&self) -> Option<OpenChange> {
        self.open().front().cloned()
    }

    /// Stops repeating the requests of the pending changes.
    pub fn give_up(&self) {
        self.given_up
            .store(self.given.load(Ordering::Relaxed), Ordering::Relaxed);
    }

    fn open(&self) -> MutexGuard<'_, VecDeque<OpenChange>> {
        self.open.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Waits until no change is pending.
    ///
    /// # Errors
    /// Returns an error if that takes too long, with the condition that is waited for.
    pub async fn settle(&self) -> Result<(), FaultError> {
        let within = self.settles_within();
        let limit = self.admin.now().saturating_add(within);
        while let Some(OpenChange { reason: why, .. }) = self.open_change() {
            if self.admin.now() >= limit {
                let within = within.as_secs();
                return Err(FaultError(format!(
                    "a membership change was still in progress {within} s after all other faults were healed: \
                     {why}"
                )));
            }
            self.admin.sleep(RETRY_INTERVAL).await;
        }
        Ok(())
    }

    /// Returns the time limit of [`Operator::settle`].
    pub fn settles_within(&self) -> Duration {
        settled_within(self.admin.election_timeout())
    }
}

/// A change in progress.
struct ChangeTask<'a, H> {
    operator: &'a Operator<H>,
    admin: &'a H,
    ticket: u64,
    order: &'a ChangeHandle,
}

impl<H: AdminApi> ChangeTask<'_, H> {
    async fn apply_change(&self, change: Change, node: NodeId) -> Result<String, ChangeAbandoned> {
        let membership = self.admin.membership();
        if self.order.is_cancelled() && change != Change::ReplaceLost {
            return Err(ChangeAbandoned(
                "earlier membership changes used up its time".to_owned(),
            ));
        }
        match change {
            Change::Grow => {
                if membership.member(node).is_some() {
                    return Err(ChangeAbandoned(format!("{node} is already a member")));
                }
                let member = self.add_voter(node, true).await?;
                Ok(format!("{node} is member {member}; {}", self.members_text()))
            }
            Change::Shrink => {
                let least = self.admin.members_min();
                if membership.members().len() <= least {
                    return Err(ChangeAbandoned(format!(
                        "the cluster is already at its minimum of {}",
                        tribunal_history::text::plural(least, "member")
                    )));
                }
                let gone = self.remove_and_wipe(node).await?;
                Ok(format!(
                    "{node} (member ID {gone}) was removed; {}",
                    self.members_text()
                ))
            }
            Change::ReplaceLost if !self.admin.is_lost(node) => {
                Err(ChangeAbandoned(format!("{node} was already replaced")))
            }
            Change::Replace | Change::ReplaceLost => {
                let gone = self.remove_and_wipe(node).await?;
                let member = self.add_voter(node, false).await?;
                let members = self.members_text();
                Ok(format!("{node} is member {member}, replacing {gone}; {members}"))
            }
        }
    }

    fn members_text(&self) -> String {
        let nodes: Vec<NodeId> = self.admin.membership().members().into_keys().collect();
        format!("members: {}", format_nodes(&nodes))
    }

    /// Removes a member, and wipes its node once the removal is certain.
    async fn remove_and_wipe(&self, node: NodeId) -> Result<MemberId, ChangeAbandoned> {
        let admin = self.admin;
        let Some(member) = admin.membership().member(node) else {
            return Err(ChangeAbandoned(format!("{node} is not a member")));
        };
        self.begin("removing the member");
        loop {
            match admin.may_leave(node) {
                RemovalPermit::Now => break,
                RemovalPermit::Never(why) => return Err(ChangeAbandoned(why)),
                RemovalPermit::Later(why) => self.wait_to_retry(&why, false).await?,
            }
        }
        admin.set_leaving(node, true);
        let mut is_indeterminate = false;
        for attempt in 0.. {
            let request = MemberRemoveRequest { id: member.0 };
            let answer: Result<MemberRemoveResponse, AdminError> =
                self.send_request(attempt, method::MEMBER_REMOVE, request).await;
            let Err(mut refusal) = answer else { break };
            if refusal.is(&ApiError::member_not_found()) {
                // The removal may be appended but not committed; a linearizable read of the member list decides.
                match self.list_members(attempt, &mut refusal).await {
                    Some(members) if members.iter().all(|known| known.id != member.0) => break,
                    _ => is_indeterminate = true,
                }
            }
            is_indeterminate |= !refusal.is_certain();
            if self.wait_after_request(&refusal, is_indeterminate).await.is_err() {
                admin.set_leaving(node, is_indeterminate);
                return Err(ChangeAbandoned(format!("{node} was not removed: {refusal}")));
            }
        }
        admin.membership().remove(node);
        admin.count("members-removed");
        self.begin("wiping the data of a removed member");
        while let Err(why) = admin.wipe(node, member).await {
            self.wait_to_retry(&why, true).await?;
        }
        Ok(member)
    }

    /// Adds a member on a node with an empty disk, and waits until it has a vote.
    async fn add_voter(&self, node: NodeId, may_give_up: bool) -> Result<MemberId, ChangeAbandoned> {
        let admin = self.admin;
        let is_learner = admin.draws(self.ticket).random_bool(0.5);
        let member = self.add_member(node, is_learner, may_give_up).await?;
        admin.count("members-added");
        admin.membership().add(node, member);
        self.begin("starting the new member");
        while let Err(why) = admin.join(node, member).await {
            self.wait_to_retry(&why, true).await?;
        }
        self.begin("promoting the new member");
        for attempt in 0.. {
            let mut refusal = if is_learner {
                let request = MemberPromoteRequest { id: member.0 };
                let answer: Result<MemberPromoteResponse, AdminError> =
                    self.send_request(attempt, method::MEMBER_PROMOTE, request).await;
                match answer {
                    Ok(_) => break,
                    Err(refusal) => refusal,
                }
            } else {
                AdminError::from("it is still a learner".to_owned())
            };
            if !is_learner || refusal.is(&ApiError::member_not_learner()) {
                let members = self.list_members(attempt, &mut refusal).await.unwrap_or_default();
                if members.iter().any(|known| known.id == member.0 && !known.is_learner) {
                    break;
                }
            }
            self.wait_after_request(&refusal, true).await?;
        }
        admin.membership().promote(node);
        admin.count("members-promoted");
        Ok(member)
    }

    /// Adds a member to the cluster and returns its id.
    async fn add_member(&self, node: NodeId, is_learner: bool, may_give_up: bool) -> Result<MemberId, ChangeAbandoned> {
        let urls = self.admin.peer_urls(node);
        let is_it = |known: &&Member| known.peer_ur_ls == urls && known.name.is_empty();
        let mut is_indeterminate = !may_give_up;
        let mut has_lost_response = false;
        self.begin("adding the member");
        for attempt in 0.. {
            let request = MemberAddRequest {
                peer_ur_ls: urls.clone(),
                is_learner,
            };
            let answer: Result<MemberAddResponse, AdminError> =
                self.send_request(attempt, method::MEMBER_ADD, request).await;
            let mut refusal = match answer {
                Ok(MemberAddResponse {
                    member: Some(added), ..
                }) => return Ok(MemberId(added.id)),
                Ok(_) => AdminError::from("the response names no member".to_owned()),
                Err(refusal) => refusal,
            };

            // An earlier attempt may have been appended after all; its id is known once it is committed. etcd checks its
            // quorum before the URL, so that member, which has not started, can also be the reason for another refusal.
            if refusal.is(&ApiError::peer_url_exists()) || has_lost_response && refusal.is_certain() {
                is_indeterminate = true;
                if let Some(members) = self.list_members(attempt, &mut refusal).await
                    && let Some(added) = members.iter().find(is_it)
                {
                    return Ok(MemberId(added.id));
                }
            }
            has_lost_response |= !refusal.is_certain();
            is_indeterminate |= has_lost_response;
            if self.wait_after_request(&refusal, is_indeterminate).await.is_err() {
                return Err(ChangeAbandoned(format!("{node} was not added: {refusal}")));
            }
        }
        unreachable!("attempts have no end")
    }

    /// Returns the committed members, which show whether `refusal` only means that the change has already been made.
    /// Without them, it does not count against the store.
    async fn list_members(&self, attempt: u64, refusal: &mut AdminError) -> Option<Vec<Member>> {
        let request = MemberListRequest { linearizable: true };
        let answer: Result<MemberListResponse, AdminError> =
            self.send_request(attempt, method::MEMBER_LIST, request).await;
        if answer.is_err() {
            *refusal = AdminError::unknown(refusal.to_string());
        }
        answer.ok().map(|answer| answer.members)
    }

    /// Sends a request to the leader, or in every other attempt to the next member in turn.
    async fn send_request<M, R>(&self, attempt: u64, method: &'static str, request: R) -> Result<M, AdminError>
    where
        M: Message + Default + 'static,
        R: Message + 'static,
    {
        let leader = if attempt.is_multiple_of(2) {
            self.admin.leader().await
        } else {
            None
        };
        let members = self.admin.membership().members();
        let next = members.iter().nth(attempt as usize % members.len().max(1));
        let target = leader.and_then(|leader| members.get_key_value(&leader)).or(next);
        let Some((node, member)) = target else {
            return Err(AdminError::unknown("there is no member to send the request to"));
        };
        self.admin.ask((*node, *member), method, request).await
    }

    fn begin(&self, step: &'static str) {
        self.update(|change| change.begin(step));
    }

    fn update<T>(&self, update: impl FnOnce(&mut OpenChange) -> T) -> T {
        update(self.operator.open().front_mut().expect("the change whose turn it is"))
    }

    /// Waits before the next attempt at something that does not depend on the store's consent.
    async fn wait_to_retry(&self, why: &str, is_indeterminate: bool) -> Result<(), ChangeAbandoned> {
        self.wait(why, false, is_indeterminate).await
    }

    async fn wait_after_request(&self, error: &AdminError, is_indeterminate: bool) -> Result<(), ChangeAbandoned> {
        self.wait(&error.to_string(), error.is_refusal(), is_indeterminate)
            .await
    }

    /// Returns an error if the cluster has been taken down, if the change was given up, or if it was cancelled and it is
    /// certain that no attempt had an effect.
    async fn wait(&self, why: &str, is_refused: bool, is_indeterminate: bool) -> Result<(), ChangeAbandoned> {
        let reason = self.update(|change| {
            change.reason = format!("{} did not complete; {why}", change.step);
            change.is_refused = is_refused;
            change.reason.clone()
        });
        self.order.answer.set(Effect::NotYet(reason.clone()));

        let is_given_up = self.ticket < self.operator.given_up.load(Ordering::Relaxed);
        if self.admin.is_closed() || is_given_up || self.order.is_cancelled() && !is_indeterminate {
            return Err(ChangeAbandoned(reason));
        }
        self.admin.sleep(RETRY_INTERVAL).await;
        Ok(())
    }
}
