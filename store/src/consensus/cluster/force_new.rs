//! `--force-new-cluster`: a member goes on alone with the data in its directory, after a majority is permanently lost.
//!
//! The log gets one more entry, whose membership is this member alone, in a new term. The member then elects itself and
//! commits its whole log, acknowledged or not: no one is left who could tell. The others count as removed, so none of
//! them can return with its old directory; they have to be added again. If they are still running, there are two
//! clusters.
//!
//! Source: etcd, `--force-new-cluster` ("Disaster recovery" in its documentation).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use openraft::storage::{IOFlushed, RaftLogStorage as _};
use openraft_rt::{AsyncRuntime, Oneshot as _, WatchReceiver as _};
use tribunal_env::Env;
use tribunal_history::MemberId;

use crate::consensus::node::Node;
use crate::consensus::storage::log::LogStore;
use crate::consensus::storage::machine::Machine;
use crate::consensus::types::{CommittedLeaderId, Entry, LeaderId, LogId, Member, Membership, Payload, Vote};

impl<E: Env> Node<E> {
    /// Returns true if a removed member would become this one's leader. It may have led a term that this member never saw
    /// before it was forced to go on alone. One with an older term is left to consensus, which makes it step down.
    pub(in crate::consensus) fn is_removed_leader(&self, claimed: &Vote) -> bool {
        let leader = claimed.leader_id;
        let own = self.inner.log.vote().map(|vote| vote.leader_id);
        if own.is_some_and(|own| own == leader || own.term > leader.term) {
            return false;
        }

        // The removal is applied only after the first election.
        let is_forced_out = || {
            let metrics = self.raft().metrics();
            let membership = &metrics.borrow_watched().membership_config;
            membership.nodes().all(|(id, _)| *id == self.inner.own.0)
        };
        self.inner.machine.is_removed(leader.voted_for) || self.inner.settings.forces_new_cluster && is_forced_out()
    }
}

/// Makes this member the only one; does nothing if it already is.
pub(in crate::consensus) async fn force_new_cluster<E: Env>(
    log: &mut LogStore<E>,
    machine: &Machine<E>,
    own: MemberId,
    initial_member: Member,
) -> Result<(), io::Error> {
    tracing::warn!("--force-new-cluster removes all other members; omit it at the next start");
    if let Some(end) = machine.snapshot_end()? {
        let last = log.get_log_state().await?.last_log_id;
        if last.is_none_or(|last| last.index < end.index.0) {
            log.note_snapshot(end);
            log.purge(crate::consensus::storage::log::to_log_id(end.term, end.index))
                .await?;
        }
    }
    let known = log.membership().or(machine.snapshot_membership()?);
    let alone = BTreeSet::from([own.0]);
    let is_alone = |known: &Membership| known.nodes().all(|(id, _)| *id == own.0);
    if known.as_ref().is_some_and(is_alone) {
        return Ok(());
    }
    let member = known
        .and_then(|known| known.get_node(&own.0).cloned())
        .unwrap_or(initial_member);
    let membership = Membership::new(vec![alone], BTreeMap::from([(own.0, member)])).map_err(io::Error::other)?;
    let state = log.get_log_state().await?;
    let voted = log.vote().map_or(0, |vote| vote.leader_id.term);
    // A term that this member has never seen, so that no old entry has the new entry's log id.
    let term = 1 + state.last_log_id.map_or(0, |last| last.leader_id.term).max(voted);
    let vote = Vote {
        leader_id: LeaderId { term, voted_for: own.0 },
        committed: false,
    };
    log.save_vote(&vote).await?;
    let log_id = LogId {
        leader_id: CommittedLeaderId { term },
        index: state.last_log_id.map_or(0, |last| last.index + 1),
    };
    let payload = Payload::Membership(membership);
    let (sender, written) = <E::Runtime as AsyncRuntime>::Oneshot::channel();
    log.append([Entry { log_id, payload }], IOFlushed::signal(sender))
        .await?;
    written.await.map_err(|_| io::Error::other("the log has stopped"))?
}
