//! Decides who stops when a member has begun with another directory than the one that is known of it.
//!
//! Two clusters then have the same IDs, and no [roster](crate::folder::Roster) that tells them apart: a majority has lost
//! its data and founded the cluster again, or an earlier version has restored it from a snapshot.
//!
//! The directories do not say which cluster is the newer one, so the majority wins. A member stops unless most voters
//! still have the directories that it knows. One that continues responds to the handshake, from which the other member
//! learns that it has to stop.

use std::collections::BTreeSet;

use futures_util::FutureExt as _;
use openraft_rt::WatchReceiver as _;
use tribunal_env::{CallError, Env};
use tribunal_history::MemberId;

use super::admission::handshake_with_all;
use crate::consensus::node::Node;
use crate::consensus::wire::{HandshakeRequest, HandshakeResponse, KnownDirectories};
use crate::folder::Folder;
use crate::service::{Consensus as _, MemberState};

type HandshakeResult = (u64, Result<HandshakeResponse, CallError>);

/// The standing of a member that has introduced itself.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum PeerDirectory {
    /// Its directory is the known one, or nothing contradicts it.
    Accepted,
    /// It has another directory, and the majority is with this member.
    Outvoted,
    /// It has another directory, and this member is already counting its majority because of an earlier handshake.
    Undecided,
    /// It has another directory, and this member has stopped taking part.
    Prevailed,
}

impl<E: Env> Node<E> {
    /// Compares another member's directory with the known one, and stops this member if it is in the minority.
    pub(super) async fn check_peer_directory(&self, folder: &Folder<E>, other: &HandshakeRequest) -> PeerDirectory {
        if !is_replaced(folder, other).await {
            return PeerDirectory::Accepted;
        }

        // Members of both clusters would otherwise ask each other without end.
        let Some(_counting) = self.inner.majority_count.try_lock() else {
            return PeerDirectory::Undecided;
        };
        if self.has_majority_without(folder, other.member).await {
            tracing::warn!(
                member = %MemberId(other.member),
                "ignoring a member that runs with a data directory of another cluster, such as one from before a restore"
            );
            return PeerDirectory::Outvoted;
        }

        self.stop_as_diverged(&cluster_recreated_message(other.member));
        PeerDirectory::Prevailed
    }

    async fn has_majority_without(&self, folder: &Folder<E>, suspect: u64) -> bool {
        // A leader with a quorum proves it, even if another voter is too slow for a handshake.
        let has_other_leader = self.status().leader.is_some_and(|leader| leader.0 != suspect);
        if self.state() == MemberState::Serving && has_other_leader {
            return true;
        }

        let own = self.inner.own.0;
        let voters: BTreeSet<u64> = {
            let metrics = self.raft().server_metrics();
            let metrics = metrics.borrow_watched();
            metrics.membership_config.membership().voter_ids().collect()
        };
        let witnesses = Vec::from_iter(voters.iter().copied().filter(|voter| ![own, suspect].contains(voter)));
        let introduction = HandshakeRequest {
            member: own,
            instance: folder.instance(),
            has_begun: true,
        };

        let within = self.inner.settings.election / 2;
        // Type-erased, because a transport that calls the handler directly would have a future that contains itself.
        let answers = handshake_with_all(self.boundary(), &witnesses, introduction, within)
            .boxed()
            .await;
        is_confirmed_by_majority(folder, own, &voters, &answers).await
    }

    /// Returns the directories that accompany the news that `member` was removed.
    pub(in crate::consensus) async fn known_directories(&self, member: u64) -> Option<KnownDirectories> {
        let folder = self.inner.folder.as_ref()?;
        Some(KnownDirectories {
            responder: folder.instance(),
            caller: folder.instance_of(member).await,
        })
    }

    /// Returns true if a response comes from another cluster, whose removals say nothing about this member.
    pub(super) async fn is_from_other_cluster(&self, responder: MemberId, known: Option<KnownDirectories>) -> bool {
        let (Some(folder), Some(known)) = (&self.inner.folder, known) else {
            return false;
        };
        let knows_other_directory = known.caller.is_some_and(|instance| instance != folder.instance());
        self.has_begun() && knows_other_directory || folder.is_replaced(responder.0, known.responder).await
    }
}

/// Returns a member that has begun with another directory, unless a majority confirms the directory of this one.
pub(in crate::consensus) async fn prevailing_member<E: Env>(
    folder: &Folder<E>,
    own: u64,
    voters: &BTreeSet<u64>,
    answers: &[HandshakeResult],
) -> Option<u64> {
    for answer in answers.iter().filter_map(|(_, answer)| answer.as_ref().ok()) {
        if is_replaced(folder, &answer.own).await && !is_confirmed_by_majority(folder, own, voters, answers).await {
            return Some(answer.own.member);
        }
    }
    None
}

async fn is_replaced<E: Env>(folder: &Folder<E>, other: &HandshakeRequest) -> bool {
    other.has_begun && folder.is_replaced(other.member, other.instance).await
}

/// Returns true if this member and those that agree with it on both directories are a majority of the voters.
async fn is_confirmed_by_majority<E: Env>(
    folder: &Folder<E>,
    own: u64,
    voters: &BTreeSet<u64>,
    answers: &[HandshakeResult],
) -> bool {
    let mut agreeing = BTreeSet::from([own]);
    for (other, answer) in answers {
        // A member that has not begun has lost its data, and would confirm any directory.
        if let Ok(answer) = answer
            && answer.own.has_begun
            && answer.known == folder.instance()
            && !is_replaced(folder, &answer.own).await
        {
            agreeing.insert(*other);
        }
    }
    2 * agreeing.intersection(voters).count() > voters.len()
}

/// Returns the refusal of a member that no majority confirms.
pub(in crate::consensus) fn cluster_recreated_message(other: u64) -> String {
    format!(
        "member {other:x} has lost its data and founded the cluster anew with others while this member was away, or the \
         cluster was restored. If it is {other:x} that has an outdated directory, stop it and start this member again"
    )
}
