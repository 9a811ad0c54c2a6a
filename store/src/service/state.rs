//! The state of a member, and the requests that each state allows.
//!
//! Permissions are checked against the member's own copy of the data. After a start, that copy is empty or lacks the
//! last acknowledged entries, so it may even say that authentication is disabled. Nothing may be decided from it until
//! the member has caught up. Every request from a client passes through [`admit`] first, whatever its transport.
//!
//! A request that the state does not allow waits until its deadline, so that clients ride out a start or an election.

use tribunal_proto::method::Rpc;

use super::{ApiError, Consensus, Context};

/// The state of a member, which decides what it serves.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum MemberState {
    /// The member has not caught up with a leader since it started, or still waits for the vote that it was promised.
    Starting,
    /// The member has caught up, and is in contact with a leader that has a quorum.
    Serving,
    /// The member had caught up, and has lost that contact.
    WithoutQuorum,
    /// The member is shutting down, or has failed.
    Stopping,
}

/// What a request needs from the member that receives it.
#[derive(Clone, Copy)]
enum Requirement {
    Nothing,
    /// Data that was current at some time since the start.
    LocalData,
    Quorum,
}

/// The treatment of a request in a state.
#[derive(Clone, Copy, PartialEq, Eq)]
enum Admission {
    Serve,
    Wait,
    Reject,
}

impl MemberState {
    fn admission(self, rpc: Rpc) -> Admission {
        match (self, requirement(rpc)) {
            (_, Requirement::Nothing) | (Self::Serving, _) | (Self::WithoutQuorum, Requirement::LocalData) => {
                Admission::Serve
            }
            (Self::Starting, _) | (Self::WithoutQuorum, Requirement::Quorum) => Admission::Wait,
            (Self::Stopping, _) => Admission::Reject,
        }
    }
}

/// The table of requests. [`Rpc`] is generated, so a new method does not compile until it has a row here.
#[deny(clippy::wildcard_enum_match_arm, clippy::match_wildcard_for_single_variants)]
fn requirement(rpc: Rpc) -> Requirement {
    match rpc {
        Rpc::HealthCheck | Rpc::HealthWatch => Requirement::Nothing,

        Rpc::Watch
        | Rpc::MaintenanceStatus
        | Rpc::MaintenanceSnapshot
        | Rpc::MaintenanceHash
        | Rpc::MaintenanceHashKv
        | Rpc::MaintenanceDefragment => Requirement::LocalData,

        // These have a serializable form. Their other forms wait for a quorum when they read or propose.
        Rpc::KvRange | Rpc::KvRangeStream | Rpc::KvTxn | Rpc::ClusterMemberList | Rpc::MaintenanceAlarm => {
            Requirement::LocalData
        }

        Rpc::KvPut
        | Rpc::KvDeleteRange
        | Rpc::KvCompact
        | Rpc::LeaseGrant
        | Rpc::LeaseRevoke
        | Rpc::LeaseKeepAlive
        | Rpc::LeaseTimeToLive
        | Rpc::LeaseLeases
        | Rpc::ClusterMemberAdd
        | Rpc::ClusterMemberRemove
        | Rpc::ClusterMemberUpdate
        | Rpc::ClusterMemberPromote
        | Rpc::MaintenanceMoveLeader
        | Rpc::MaintenanceDowngrade
        | Rpc::AuthEnable
        | Rpc::AuthDisable
        | Rpc::AuthStatus
        | Rpc::Authenticate
        | Rpc::AuthUserAdd
        | Rpc::AuthUserGet
        | Rpc::AuthUserList
        | Rpc::AuthUserDelete
        | Rpc::AuthUserChangePassword
        | Rpc::AuthUserGrantRole
        | Rpc::AuthUserRevokeRole
        | Rpc::AuthRoleAdd
        | Rpc::AuthRoleGet
        | Rpc::AuthRoleList
        | Rpc::AuthRoleDelete
        | Rpc::AuthRoleGrantPermission
        | Rpc::AuthRoleRevokePermission
        | Rpc::Lock
        | Rpc::LockUnlock
        | Rpc::ElectionCampaign
        | Rpc::ElectionProclaim
        | Rpc::ElectionLeader
        | Rpc::ElectionObserve
        | Rpc::ElectionResign => Requirement::Quorum,
    }
}

/// Returns true for the requests that a learner accepts, as in etcd. Of the ranges, it serves only serializable ones.
fn is_for_learners(rpc: Rpc) -> bool {
    use Rpc::{HealthCheck, HealthWatch, KvRange, MaintenanceSnapshot, MaintenanceStatus};
    matches!(
        rpc,
        KvRange | MaintenanceStatus | MaintenanceSnapshot | HealthCheck | HealthWatch
    )
}

/// Returns true if this member is a voter, and [`admit`] would return at once.
pub(crate) fn is_served_at_once(consensus: &impl Consensus, rpc: Rpc) -> bool {
    consensus.state().admission(rpc) == Admission::Serve && !consensus.status().is_learner
}

/// Waits until the member's state allows a request.
///
/// # Errors
/// The member is stopping, has not caught up with a quorum by the deadline, or is a learner. The request has had no effect.
pub async fn admit(consensus: &impl Consensus, context: Context, rpc: Rpc) -> Result<(), ApiError> {
    match consensus.state().admission(rpc) {
        Admission::Serve => {}
        // A read barrier proves both that there is a quorum and that this member has caught up.
        Admission::Wait => _ = Box::pin(consensus.read_barrier(context)).await?,
        Admission::Reject => return Err(ApiError::stopped()),
    }

    if !is_for_learners(rpc) && consensus.status().is_learner {
        return Err(ApiError::not_supported_for_learner());
    }
    Ok(())
}
