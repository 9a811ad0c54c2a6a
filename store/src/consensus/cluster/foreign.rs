//! What a member does about peers that belong to another cluster since a restore.
//!
//! The [boundary](crate::consensus::peer::boundary) keeps the two clusters apart, so safety does not depend on this
//! module. A member names such peers in its log. It stops only if most of its voters were restored without it, so that
//! its clients move on. Members that were never restored therefore cannot stop a restored one, and a single restored
//! member cannot stop the cluster around it.

use std::collections::BTreeSet;

use openraft_rt::WatchReceiver as _;
use tribunal_env::Env;
use tribunal_history::MemberId;

use crate::consensus::node::Node;
use crate::consensus::peer::boundary::ForeignCluster;
use crate::consensus::storage::restore::RESTORED_TERM;
use crate::service::Consensus as _;

impl<E: Env> Node<E> {
    /// Reports each foreign member once, and stops this member if a restored cluster has replaced its own.
    pub(in crate::consensus) async fn watch_foreign_members(&self) {
        let mut reported = BTreeSet::new();
        let mut seen = 0;
        while let Ok(count) = self.boundary().rejections().wait_until_at_least(seen + 1).await {
            seen = count;
            // A member with an empty directory is rejected until its cluster has contacted it.
            if !self.has_begun() {
                continue;
            }
            if let Some(why) = self.describe_replacement() {
                return self.inner.gate.refuse_participation(why);
            }

            for (member, cluster) in self.boundary().foreign_members() {
                if reported.insert((member, cluster == ForeignCluster::Restored)) {
                    tracing::error!("{}", self.describe_foreign_member(member, cluster));
                }
            }
        }
    }

    /// Returns true if a member rejected the latest call to it, because it belongs to another cluster.
    pub(crate) fn is_foreign(&self, member: MemberId) -> bool {
        self.boundary().foreign_members().contains_key(&member)
    }

    /// Describes the members that belong to another cluster, or returns `None` if there are none.
    pub(crate) fn describe_foreign_members(&self) -> Option<String> {
        let foreign = self.boundary().foreign_members().into_iter();
        let sentences: Vec<String> = foreign
            .map(|(member, cluster)| self.describe_foreign_member(member, cluster))
            .collect();
        (!sentences.is_empty()).then(|| sentences.join("; "))
    }

    fn describe_foreign_member(&self, member: MemberId, cluster: ForeignCluster) -> String {
        let member = self.name_with_id(member);
        match (cluster, self.boundary().is_restored()) {
            (ForeignCluster::NeverRestored, _) => format!(
                "member {member} runs with its data from before the restore, and is ignored: stop it, and restore it \
                 from the same snapshot as this member"
            ),
            (ForeignCluster::Restored, false) => {
                format!("member {member} was restored from a snapshot, and has left this cluster")
            }
            (ForeignCluster::Restored, true) => format!(
                "member {member} comes from another restore than this member, and is ignored. If one of the two \
                 belongs to a cluster that you want to keep, stop the other one, and replace it there with \
                 `etcdctl member remove` and `etcdctl member add`"
            ),
        }
    }

    /// Returns the reason to stop, if most voters belong to a restored cluster that has replaced this member's.
    fn describe_replacement(&self) -> Option<String> {
        let (voters, applied) = {
            let metrics = self.raft().metrics();
            let metrics = metrics.borrow_watched();
            let voters: BTreeSet<u64> = metrics.membership_config.voter_ids().collect();
            (voters, metrics.last_applied)
        };

        // The first member of a later restore is outnumbered by those of the earlier one, until they are restored too.
        let has_had_leader = applied.is_some_and(|last| last.leader_id.term > RESTORED_TERM.0);
        if self.boundary().is_restored() && !has_had_leader || self.inner.contact.has_leader() {
            return None;
        }

        let foreign = self.boundary().foreign_members().into_iter();
        let restored: Vec<String> = foreign
            .filter(|(member, cluster)| *cluster == ForeignCluster::Restored && voters.contains(&member.0))
            .map(|(member, _)| self.name_with_id(member))
            .collect();
        (2 * restored.len() > voters.len()).then(|| {
            format!(
                "the cluster was restored from a snapshot, and this member still has its data from before: members {} \
                 now form a new cluster. Move this member's data directory away, and restore it from the same snapshot",
                restored.join(", ")
            )
        })
    }

    fn name_with_id(&self, id: MemberId) -> String {
        let members = self.members();
        match members.iter().find(|member| member.id == id && !member.name.is_empty()) {
            Some(member) => format!("{} ({id})", member.name),
            None => id.to_string(),
        }
    }
}
