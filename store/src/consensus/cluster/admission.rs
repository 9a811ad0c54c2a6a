//! Decides whether a member may begin, or continue.
//!
//! **An empty directory** belongs to a new member, or to one that lost everything. Such a member makes no promises
//! before the others have said which it is. It introduces itself with its directory's id ([`crate::folder`]), and each
//! of them remembers the first id of every member permanently. It begins when more than half of the other voters know it
//! by its current directory: any two such groups share a member, so once it has begun, no other directory of the same member
//! ever gets that far. If any member knows another directory, the member has lost its data, and refuses. Learners are asked
//! too, but not counted, because one that was added and never started must not block a repair.
//!
//! **In a new cluster** no member knows any directory yet. There a majority of the founders is enough, itself included,
//! as long as none of them holds anything but the founding; it waits a little for the others. That leaves one gap,
//! which no member could close: two founders serve and a third was never started, one of the two loses its directory
//! and the other one is down. So every founder should be started once before a cluster is relied upon.
//!
//! A founder that was silent meanwhile may lead an earlier cluster with the same IDs, whose majority has lost its data. So
//! a founder follows another one only after a handshake.
//!
//! **A directory with a log** may be an older copy as a whole. A leader knows what a member has acknowledged to it, so
//! a starting member asks the others once, and refuses if it has less. It does not wait for those that do not answer at
//! once: when a whole cluster restarts, no one answers.
//!
//! Members of an earlier version do not support this. They count as if they knew the new member's directory.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use futures_util::future::join_all;
use openraft::ServerState;
use openraft_rt::{AsyncRuntime, Select2, WatchReceiver as _};
use tribunal_env::{CallError, Env, Transport as _};
use tribunal_history::{MemberId, Term};

use super::membership::match_index;
use super::replaced::{PeerDirectory, cluster_recreated_message};
use crate::consensus::node::Node;
use crate::consensus::peer::boundary::ClusterBoundary;
use crate::consensus::peer::handler::unknown_method_message;
use crate::consensus::progress::WatchedCounter;
use crate::consensus::wire::{self, HandshakeRequest, HandshakeResponse};
use crate::defect::Defect;
use crate::folder::Folder;
use crate::wal::WalError;

/// Number of election timeouts for which a founder waits for silent members, before it begins without them.
const FOUNDER_WAIT_ELECTIONS: u32 = 2;

/// The decision whether a member takes part.
pub(in crate::consensus) struct AdmissionGate<E: Env> {
    state: Mutex<AdmissionState>,
    /// [`DECIDED`], [`REFUSED`], or 0 before a decision.
    decided: WatchedCounter<E>,
}

/// The member takes part, or refuses to.
const DECIDED: u64 = 1;
/// The member refuses, perhaps after it took part for a while.
const REFUSED: u64 = 2;

enum AdmissionState {
    Waits(String),
    Begun,
    Refused(String),
}

impl<E: Env> AdmissionGate<E> {
    pub(in crate::consensus) fn new() -> Self {
        Self {
            state: Mutex::new(AdmissionState::Waits(
                "its first contact with the other members".to_owned(),
            )),
            decided: WatchedCounter::new(0),
        }
    }

    fn lock(&self) -> MutexGuard<'_, AdmissionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }

    pub(in crate::consensus) fn open(&self) {
        self.enter(AdmissionState::Begun);
    }

    /// Makes the member refuse to take part from now on; the first reason is kept.
    pub(in crate::consensus) fn refuse_participation(&self, why: String) {
        self.enter(AdmissionState::Refused(why));
    }

    fn set_waiting_reason(&self, what: String) {
        self.enter(AdmissionState::Waits(what));
    }

    /// Changes the state, unless the member has refused. It can do so at any time, also during a handshake that would
    /// admit it.
    fn enter(&self, next: AdmissionState) {
        let mut state = self.lock();
        if matches!(*state, AdmissionState::Refused(_)) {
            return;
        }

        *state = next;
        match *state {
            AdmissionState::Waits(_) => {}
            AdmissionState::Begun => self.decided.set(DECIDED),
            AdmissionState::Refused(_) => self.decided.set(REFUSED),
        }
    }
}

/// The other members' answers so far.
#[derive(Debug, Default)]
struct HandshakeResults {
    /// Members that know this one by its current directory.
    confirmed_by: BTreeSet<u64>,
    /// Members that confirmed this in the last round.
    present: BTreeSet<u64>,
    /// The members, after the index of the entry that lists them.
    members: (u64, Vec<u64>),
    /// Those of them that have no vote.
    learners: BTreeSet<u64>,
    has_data: bool,
    /// Members that did not answer, with the reason.
    unreachable: BTreeMap<u64, String>,
}

/// The decision that follows from the responses.
#[derive(Debug, PartialEq, Eq)]
enum AdmissionDecision {
    Begin,
    Wait,
}

impl HandshakeResults {
    fn decide(&self, others: &BTreeSet<u64>, founds: bool, in_grace_period: bool) -> AdmissionDecision {
        // Two majorities of the other voters overlap, so at most one directory per member ever passes this test. The
        // only voter of a cluster has just its learners to ask.
        let voters = others - &self.learners;
        let witnesses = if voters.is_empty() { others } else { &voters };
        let is_known = 2 * self.confirmed_by.intersection(witnesses).count() > witnesses.len();
        let present = self.present.intersection(others).count();
        let is_majority = 2 * (present + 1) > others.len() + 1;
        // In a new cluster nothing can have been lost yet, so a quorum that includes this member is enough.
        if is_known || founds && (others.is_empty() || is_majority && !self.has_data && !in_grace_period) {
            AdmissionDecision::Begin
        } else {
            AdmissionDecision::Wait
        }
    }
}

impl<E: Env> Node<E> {
    /// Returns true if the member takes part. Before that it makes no promises.
    pub fn has_begun(&self) -> bool {
        matches!(*self.inner.gate.lock(), AdmissionState::Begun)
    }

    /// Returns true if the member refuses to take part, because its directory or its data are not fit.
    pub fn has_refused(&self) -> bool {
        matches!(*self.inner.gate.lock(), AdmissionState::Refused(_))
    }

    /// Waits until the member takes part; never returns if it refuses to.
    pub async fn begun(&self) {
        // An error means that this member is gone.
        let _ = self.inner.gate.decided.wait_until_at_least(DECIDED).await;
        if !self.has_begun() {
            std::future::pending::<()>().await;
        }
    }

    /// Describes what the member waits for before it takes part, or returns `None` if it does not wait.
    pub(crate) fn waits_for(&self) -> Option<String> {
        match &*self.inner.gate.lock() {
            AdmissionState::Waits(what) => Some(what.clone()),
            AdmissionState::Begun | AdmissionState::Refused(_) => None,
        }
    }

    /// Waits until the member refuses to take part; never returns if it does not.
    pub(in crate::consensus) async fn wait_until_refused(&self) -> String {
        let _ = self.inner.gate.decided.wait_until_at_least(REFUSED).await;
        let refused = match &*self.inner.gate.lock() {
            AdmissionState::Refused(why) => Some(why.clone()),
            AdmissionState::Waits(_) | AdmissionState::Begun => None,
        };
        match refused {
            Some(why) => why,
            None => std::future::pending().await,
        }
    }

    /// Introduces this member to all others, including later ones, and lets it begin when they agree.
    pub(in crate::consensus) async fn run_handshakes(self) {
        let Some(folder) = &self.inner.folder else { return };
        let own = self.inner.own.0;
        let election = self.inner.settings.election;
        let founds = self.inner.settings.joining.is_none();
        let grace_period_end = self.now() + FOUNDER_WAIT_ELECTIONS * election;
        let mut metrics = self.inner.server_changes.clone();
        let mut results = HandshakeResults::default();
        while !self.has_refused() {
            let others = self.other_members(&results);
            let introduction = HandshakeRequest {
                member: own,
                instance: folder.instance(),
                has_begun: self.has_begun(),
            };
            // Until it is admitted, it asks every member again, because they may have received data since.
            let is_met = |other: &u64| introduction.has_begun && results.confirmed_by.contains(other);
            let unmet: Vec<u64> = others.iter().copied().filter(|other| !is_met(other)).collect();
            let answers = handshake_with_all(self.boundary(), &unmet, introduction, election).await;
            results.present.clear();
            for (other, answer) in answers {
                if let Ok(answer) = &answer {
                    match self.check_peer_directory(folder, &answer.own).await {
                        PeerDirectory::Accepted => {}
                        PeerDirectory::Outvoted | PeerDirectory::Undecided => continue,
                        PeerDirectory::Prevailed => return,
                    }
                }
                match answer {
                    Ok(answer) if answer.known == introduction.instance => {
                        results.has_data |= answer.has_data;
                        if answer.members > results.members {
                            results.members.clone_from(&answer.members);
                            results.learners.clear();
                        }
                        if answer.members.0 == results.members.0 {
                            results.learners.extend(answer.learners);
                        }
                        // Record the peer's directory too, so that this member can detect if that one is wiped.
                        let HandshakeRequest {
                            member,
                            instance,
                            has_begun,
                        } = answer.own;
                        match folder.meet(member, instance, has_begun).await {
                            Ok(_) => {
                                results.confirmed_by.insert(other);
                                results.present.insert(other);
                                results.unreachable.remove(&other);
                            }
                            // A full disk is no reason to stop: the member is asked again later, and noted then.
                            Err(error) => {
                                results.unreachable.insert(other, error.to_string());
                            }
                        }
                    }
                    Ok(_) if !introduction.has_begun => {
                        let why = format!(
                            "its folder is empty, and member {own:x} has been there before: {other:x} remembers another \
                             folder of it. {}",
                            self.inner.settings.unusable_data_advice(Some(self.inner.own))
                        );
                        return self.inner.gate.refuse_participation(why);
                    }
                    Ok(_) => {}
                    Err(CallError::Refused(why)) if why == unknown_method_message(wire::INTRODUCE) => {
                        folder.assume_met(other);
                        results.confirmed_by.insert(other);
                    }
                    Err(error) => {
                        results.unreachable.insert(other, error.to_string());
                    }
                }
            }
            let others = self.other_members(&results);
            let (_, members) = &results.members;
            if !self.has_begun() && founds && !members.is_empty() && !members.contains(&own) {
                let remedy = self.inner.settings.unusable_data_advice(Some(self.inner.own));
                return self
                    .inner
                    .gate
                    .refuse_participation(format!("member {own:x} was removed. {remedy}"));
            }
            if self.waits_for().is_some() {
                match results.decide(&others, founds, self.now() < grace_period_end) {
                    AdmissionDecision::Begin => {
                        if let Err(error) = self.begin_participation().await {
                            return self.inner.gate.refuse_participation(error.to_string());
                        }
                    }
                    AdmissionDecision::Wait => self.inner.gate.set_waiting_reason(results.describe_missing(&others)),
                }
            }
            let is_done = others.is_subset(&results.confirmed_by);
            let pause = if self.has_begun() {
                election
            } else {
                self.inner.settings.heartbeat
            };
            let changed = async { metrics.changed().await.is_ok() };
            let goes_on = if is_done && self.has_begun() {
                changed.await
            } else {
                match E::Runtime::select2(changed, E::Runtime::sleep(pause)).await {
                    Select2::First(goes_on) => {
                        // Pause anyway, so that a burst of changes does not cause a burst of handshakes.
                        E::Runtime::sleep(pause).await;
                        goes_on
                    }
                    Select2::Second(()) => true,
                }
            };
            if !goes_on {
                return;
            }
        }
    }

    /// Notes the directory of a member that has introduced itself, and returns the one that is known of it.
    async fn note_directory(&self, folder: &Folder<E>, other: HandshakeRequest) -> Result<u64, WalError> {
        // If both have begun before they meet, the caller may have a directory of an earlier cluster. Only the response to
        // this member's own handshake shows that, so the directory is noted then.
        let have_begun = other.has_begun && self.has_begun();
        if have_begun && self.is_founder(other.member) && folder.instance_of(other.member).await.is_none() {
            return Ok(other.instance);
        }
        folder.meet(other.member, other.instance, other.has_begun).await
    }

    /// Returns true if both members are founders, and no handshake has shown yet that they founded the same cluster.
    pub(in crate::consensus) fn is_unmet_founder(&self, member: u64) -> bool {
        let is_unmet = self.inner.folder.as_ref().is_some_and(|folder| !folder.has_met(member));
        is_unmet
            && self.inner.settings.joining.is_none()
            && self.is_founder(member)
            && !self.has_planted_defect(Defect::OldClusterObeyed)
    }

    fn is_founder(&self, member: u64) -> bool {
        self.inner.settings.initial_members().any(|(id, _)| id.0 == member)
    }

    /// Returns the other members: from the log, else from the others' answers, else from the settings.
    fn other_members(&self, results: &HandshakeResults) -> BTreeSet<u64> {
        let own = self.inner.own.0;
        let by_log: BTreeSet<u64> = {
            let metrics = self.raft().server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.nodes().map(|(id, _)| *id).collect()
        };
        let mut others = if !by_log.is_empty() {
            by_log
        } else if !results.members.1.is_empty() {
            results.members.1.iter().copied().collect()
        } else if self.inner.settings.joining.is_none() {
            self.inner.settings.initial_members().map(|(id, _)| id.0).collect()
        } else {
            self.env()
                .transport()
                .members()
                .into_iter()
                .map(|member| member.0)
                .collect()
        };
        others.remove(&own);
        others
    }

    /// Answers a member that introduces itself; `None` if this one keeps no record of directories.
    pub(in crate::consensus) async fn handle_handshake(
        &self,
        other: HandshakeRequest,
    ) -> Result<Option<HandshakeResponse>, WalError> {
        let Some(folder) = &self.inner.folder else {
            return Ok(None);
        };
        let known = match self.check_peer_directory(folder, &other).await {
            PeerDirectory::Accepted => self.note_directory(folder, other).await?,
            PeerDirectory::Outvoted => folder.instance_of(other.member).await.unwrap_or_default(),
            // A response would make the caller stop, although it may belong to the majority.
            PeerDirectory::Undecided | PeerDirectory::Prevailed => {
                return Err(WalError::Stopped(cluster_recreated_message(other.member)));
            }
        };
        let own = HandshakeRequest {
            member: self.inner.own.0,
            instance: folder.instance(),
            has_begun: self.has_begun(),
        };
        let metrics = self.raft().metrics();
        let metrics = metrics.borrow_watched();
        let membership = &metrics.membership_config;
        let leads = metrics.state == ServerState::Leader;
        let acknowledged = match_index(&metrics, other.member).filter(|_| leads);
        Ok(Some(HandshakeResponse {
            known,
            own,
            has_data: self.inner.log.next_index() > 1,
            members: (
                membership.log_id().map_or(0, |entry| entry.index + 1),
                membership.nodes().map(|(id, _)| *id).collect(),
            ),
            learners: membership.membership().non_write_voter_ids().collect(),
            acknowledged: acknowledged.map(|index| (metrics.current_term, index)),
        }))
    }
}

impl HandshakeResults {
    /// Describes the responses that are missing.
    fn describe_missing(&self, others: &BTreeSet<u64>) -> String {
        if others.is_empty() {
            return "a member that can confirm that it is new, but knows of none".to_owned();
        }
        let unreachable = others.difference(&self.confirmed_by).map(|other| {
            let why = self.unreachable.get(other).map_or("not contacted yet", String::as_str);
            format!("{other:x} ({why})")
        });
        let unreachable: Vec<String> = unreachable.collect();
        format!("these members to confirm that it is new: {}", unreachable.join(", "))
    }
}

/// Introduces a member to several others concurrently.
pub(in crate::consensus) async fn handshake_with_all<E: Env>(
    boundary: &ClusterBoundary<E>,
    others: &[u64],
    introduction: HandshakeRequest,
    within: Duration,
) -> Vec<(u64, Result<HandshakeResponse, CallError>)> {
    let body = wire::encode(&introduction);
    let ask = |other: u64| {
        let body = body.clone();
        async move {
            let answer = boundary.call(MemberId(other), wire::INTRODUCE, body, within).await;
            let answer = answer.and_then(|bytes| {
                let met = wire::decode_with_trailer::<HandshakeResponse, _>(wire::INTRODUCE, &bytes);
                let met = met.map(|(response, learners)| HandshakeResponse { learners, ..response });
                met.map_err(|error| CallError::TimedOut(error.to_string()))
            });
            (other, answer)
        }
    };
    join_all(others.iter().map(|other| ask(*other))).await
}

/// Returns the reason if a leader has an acknowledgement that this directory lacks. The directory has its last vote in
/// `term`, and every entry before `next`. A deposed leader does not know what was truncated since.
pub(in crate::consensus) fn missing_acknowledged_entry(
    term: Term,
    next: u64,
    answers: &[(u64, Result<HandshakeResponse, CallError>)],
) -> Option<String> {
    answers.iter().find_map(|(other, answer)| {
        let (under, index) = answer.as_ref().ok()?.acknowledged?;
        // A leader of an older term is ignored: a later one may have truncated what was acknowledged to it.
        (Term(under) >= term && index >= next).then(|| {
            format!(
                "its log ends before entry {next}, and it acknowledged entry {index} to {other:x}: the folder is an older \
                 copy"
            )
        })
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    fn results(confirmed_by: &[u64], has_data: bool) -> HandshakeResults {
        HandshakeResults {
            confirmed_by: confirmed_by.iter().copied().collect(),
            present: confirmed_by.iter().copied().collect(),
            has_data,
            ..HandshakeResults::default()
        }
    }

    #[test]
    fn new_member_is_admitted_once_most_peers_know_it() {
        let others = BTreeSet::from([1, 2]);
        let decide = |confirmed_by: &[u64], founds, in_grace_period| {
            results(confirmed_by, true).decide(&others, founds, in_grace_period)
        };
        assert_eq!(decide(&[1, 2], true, true), AdmissionDecision::Begin);
        assert_eq!(decide(&[1, 2], false, false), AdmissionDecision::Begin);
        assert_eq!(
            decide(&[1], true, false),
            AdmissionDecision::Wait,
            "the other one may know better"
        );
        assert_eq!(decide(&[1, 9], true, false), AdmissionDecision::Wait, "9 is no member");
        let four = BTreeSet::from([1, 2, 3, 4]);
        assert_eq!(
            results(&[1, 2], true).decide(&four, true, false),
            AdmissionDecision::Wait
        );
        assert_eq!(
            results(&[1, 2, 4], true).decide(&four, true, false),
            AdmissionDecision::Begin
        );
    }

    #[test]
    fn learners_neither_block_nor_confirm_a_new_member() {
        let decide = |confirmed_by: &[u64]| {
            let results = HandshakeResults {
                learners: [2, 3].into(),
                ..results(confirmed_by, true)
            };
            results.decide(&[1, 2, 3].into(), false, false)
        };
        assert_eq!(decide(&[1]), AdmissionDecision::Begin);
        assert_eq!(decide(&[2, 3]), AdmissionDecision::Wait);
    }

    #[test]
    fn initial_members_start_without_a_late_member() {
        let others = BTreeSet::from([1, 2]);
        assert_eq!(
            results(&[1], false).decide(&others, true, true),
            AdmissionDecision::Wait,
            "for a moment"
        );
        assert_eq!(
            results(&[1], false).decide(&others, true, false),
            AdmissionDecision::Begin
        );
        assert_eq!(
            results(&[], false).decide(&others, true, false),
            AdmissionDecision::Wait
        );
        assert_eq!(
            results(&[1], false).decide(&others, false, false),
            AdmissionDecision::Wait,
            "it joins a cluster"
        );
        assert_eq!(
            results(&[], false).decide(&BTreeSet::new(), true, true),
            AdmissionDecision::Begin
        );
        assert_eq!(
            results(&[], false).decide(&BTreeSet::new(), false, false),
            AdmissionDecision::Wait
        );
    }
}
