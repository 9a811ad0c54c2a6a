//! The interface between the services and consensus, which keeps them independent of each other.

use std::future::Future;
use std::pin::Pin;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribunal_history::{LogIndex, MemberId, Revision, Term};
use tribunal_proto::peer;

use crate::auth::Caller;
use crate::bolt::Pages;
use crate::defect::Defect;
use crate::kv::{Kv, Record, StateAccess};
use crate::metrics::Metrics;
use crate::service::error::ApiError;
use crate::service::{MemberState, RequestLimits, SnapshotFile};

/// The origin and the deadline of a request, which are forwarded with it.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Context {
    /// Identifies the client's operation in evidence; 0 for none.
    pub operation: u64,
    /// The time of [`tribunal_env::Clock::monotonic`] after which no one waits for the response.
    pub deadline: Option<Duration>,
    /// True if the request came from another member. Such a request is not forwarded again.
    pub forwarded: bool,
    /// The user who sent the request.
    pub caller: Caller,
}

impl Context {
    /// A context without operation and deadline.
    pub fn of(caller: Caller) -> Self {
        Self {
            caller,
            ..Self::default()
        }
    }
}

/// The result of a committed command.
#[derive(Clone, Debug, PartialEq)]
pub struct Applied {
    /// The reply; its header has only the revision.
    pub reply: peer::CommandReply,
    /// Term of the command's entry.
    pub term: Term,
    /// Index of the command's entry.
    pub index: LogIndex,
}

/// A read index (Raft dissertation §6.4), applied locally.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Barrier {
    /// Term of the leader that confirmed the read index.
    pub term: Term,
    /// Everything up to this index is applied in the local state machine.
    pub index: LogIndex,
    /// Number of the read in evidence, counted from 1 in each incarnation of a node.
    pub read: u64,
}

/// The status of a member, with its view of the cluster.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct NodeStatus {
    /// The cluster's id.
    pub cluster: u64,
    /// The member's id.
    pub member: MemberId,
    /// The leader, if this member has recently heard from it and it has a quorum.
    pub leader: Option<MemberId>,
    /// The member's term.
    pub term: Term,
    /// The last applied entry.
    pub applied: LogIndex,
    /// The last entry that the member knows to be committed.
    pub committed: LogIndex,
    /// The last entry in the member's log.
    pub last: LogIndex,
    /// True if the member has no vote.
    pub is_learner: bool,
    /// Size of its database in bytes, including space that a defragmentation would free. The log is not counted.
    pub size_bytes: u64,
}

/// A member of the cluster.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct MemberInfo {
    /// The member's id.
    pub id: MemberId,
    /// The member's name, such as `n1`; empty until it has started.
    pub name: String,
    /// URLs for other members.
    pub peer_urls: Vec<String>,
    /// URLs for clients; empty until the member has started.
    pub client_urls: Vec<String>,
    /// True if the member has no vote.
    pub is_learner: bool,
}

/// A change of the membership.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum MemberChange {
    /// Adds a member. It gets an id that no member ever had.
    Add {
        /// The new member's peer URLs.
        peer_urls: Vec<String>,
        /// True if the member stays a learner until it is promoted on request. Otherwise it gets its vote by itself,
        /// once it has caught up.
        learner: bool,
    },
    /// Removes a member permanently.
    Remove {
        /// The member's id.
        member: u64,
    },
    /// Promotes a learner to a voter.
    Promote {
        /// The member's id.
        member: u64,
    },
    /// Changes the peer URLs of a member.
    Update {
        /// The member's id.
        member: u64,
        /// The new peer URLs.
        peer_urls: Vec<String>,
    },
}

/// The result of a membership change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct ChangedMembers {
    /// The id of the added member.
    pub added: Option<u64>,
    /// All members after the change.
    pub members: Vec<MemberInfo>,
}

/// Consensus as the services use it; implemented by `crate::consensus`.
pub trait Consensus: Clone + Send + Sync + 'static {
    /// Proposes a command and waits until it is committed, and applied by this member.
    ///
    /// A follower forwards the command once, and again only if it was certainly not appended. An error does not say
    /// whether the command takes effect, unless it was refused before it was appended. A command that is applied but
    /// refused by the state machine is not an error here: see [`Applied::reply`].
    fn propose(
        &self,
        context: Context,
        command: peer::Command,
    ) -> impl Future<Output = Result<Applied, ApiError>> + Send;

    /// Refuses the first change of users while a member does not support them: it would apply the same entries to
    /// another state. Allows it by default.
    fn can_have_users(&self, _context: Context) -> impl Future<Output = Result<(), ApiError>> + Send {
        async { Ok(()) }
    }

    /// Rejects raising an alarm while a member cannot apply that. Allows it by default.
    fn can_raise_alarms(&self, _context: Context) -> impl Future<Output = Result<(), ApiError>> + Send {
        async { Ok(()) }
    }

    /// Waits until everything that was acknowledged before this call is applied in the local state machine: on the
    /// leader by ReadIndex, on a follower by asking the leader for the index.
    fn read_barrier(&self, context: Context) -> impl Future<Output = Result<Barrier, ApiError>> + Send;

    /// Runs `read` on the applied state at once, under its lock.
    fn with_state<R>(&self, read: impl FnOnce(&Kv) -> R) -> R;

    /// Returns true if this defect is planted in the member. False by default.
    fn has_defect(&self, _defect: Defect) -> bool {
        false
    }

    /// Returns an unused lease id. 0, which is invalid, by default.
    fn new_lease_id(&self) -> i64 {
        0
    }

    /// The minimum time to live of a lease in seconds: longer than an election takes.
    fn lease_ttl_min(&self) -> i64 {
        1
    }

    /// Renews a lease and returns its full time in seconds, or `None` if it does not exist. Not implemented by default.
    fn renew_lease(&self, _context: Context, _id: i64) -> impl Future<Output = Result<Option<i64>, ApiError>> + Send {
        async { Err(ApiError::unimplemented("renewing a lease")) }
    }

    /// Returns the remaining time of a lease in seconds, or `None` if it does not exist. Not implemented by default.
    fn lease_time_left(
        &self,
        _context: Context,
        _id: i64,
    ) -> impl Future<Output = Result<Option<i64>, ApiError>> + Send {
        async { Err(ApiError::unimplemented("the time that a lease has left")) }
    }

    /// Waits until the state has a later revision than this one. Never returns by default.
    fn revised(&self, _after: Revision) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Sleeps for `duration`. Never returns by default.
    fn sleep(&self, _duration: Duration) -> impl Future<Output = ()> + Send {
        std::future::pending()
    }

    /// Spawns a task that outlives the request. Does nothing by default.
    fn spawn(&self, _task: Pin<Box<dyn Future<Output = ()> + Send>>) {}

    /// Lets other tasks run between the slices of a long request. Returns at once by default.
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs a long computation without delaying consensus. Runs it in place by default.
    fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
        async { work() }
    }

    /// Called before a read is answered from the state at `revision`; `barrier` is `None` for a serializable read. The
    /// answer waits for this, so that evidence of the read is written first. Does nothing by default.
    fn reading(
        &self,
        _context: Context,
        _barrier: Option<Barrier>,
        _revision: Revision,
    ) -> impl Future<Output = Result<(), ApiError>> + Send {
        async { Ok(()) }
    }

    /// Changes the membership and waits until the change is committed and applied by the leader. Changes are made one
    /// at a time. A follower forwards them, as in [`Consensus::propose`]. Not implemented by default.
    fn change_members(
        &self,
        _context: Context,
        _change: MemberChange,
    ) -> impl Future<Output = Result<ChangedMembers, ApiError>> + Send {
        async { Err(ApiError::unimplemented("changing the membership")) }
    }

    /// Transfers leadership to another voter and waits until this member follows it. Not implemented by default.
    fn move_leader(&self, _context: Context, _to: MemberId) -> impl Future<Output = Result<(), ApiError>> + Send {
        async { Err(ApiError::unimplemented("moving leadership")) }
    }

    /// Saves a snapshot of the applied state and removes the part of the log that it covers. Not implemented by
    /// default.
    fn defragment(&self, _context: Context) -> impl Future<Output = Result<(), ApiError>> + Send {
        async { Err(ApiError::unimplemented("defragmentation")) }
    }

    /// Exports the applied state as an etcd database. Not implemented by default.
    fn export(&self) -> impl Future<Output = Result<Pages<Record>, ApiError>> + Send {
        async { Err(ApiError::unimplemented("saving a snapshot")) }
    }

    /// Returns the applied state as the file of `snapshot save`. By default, this is the result of [`Consensus::export`].
    fn snapshot_file(&self) -> impl Future<Output = Result<SnapshotFile, ApiError>> + Send {
        async { self.export().await.map(SnapshotFile::new) }
    }

    /// Waits briefly until a pending write is committed and applied here, and fails if none is. Succeeds at once if no
    /// write is pending, and by default.
    fn await_commit_progress(&self) -> impl Future<Output = Result<(), ApiError>> + Send {
        async { Ok(()) }
    }

    /// Members whose state is known to differ from the others'. None by default.
    fn corrupt_members(&self) -> Vec<MemberId> {
        Vec::new()
    }

    /// Ends the alarm for a corrupt member, on all members. Returns whether there was one. Does nothing by default.
    fn end_corrupt_alarm(&self, _member: MemberId) -> impl Future<Output = bool> + Send {
        async { false }
    }

    /// Returns true while the alarm `NOSPACE` is raised, so that puts are rejected. False by default.
    fn lacks_space(&self) -> bool {
        false
    }

    /// Returns the member that raised the alarm `NOSPACE`, while it lasts. This member by default.
    fn space_alarm_member(&self) -> Option<MemberId> {
        self.lacks_space().then(|| self.status().member)
    }

    /// Ends the alarm `NOSPACE` on all members. Does nothing by default.
    fn end_space_alarm(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Returns this member's metrics. None by default.
    fn metrics(&self) -> Option<&Metrics> {
        None
    }

    /// The limits on requests to this member. etcd's defaults by default.
    fn request_limits(&self) -> RequestLimits {
        RequestLimits::default()
    }

    /// The limit on the size of this member's database in bytes. 0, for unknown, by default.
    fn quota_bytes(&self) -> u64 {
        0
    }

    /// Returns the state of this member. Always serving by default.
    fn state(&self) -> MemberState {
        MemberState::Serving
    }

    /// Returns the status of this member.
    fn status(&self) -> NodeStatus;

    /// Returns the members of the cluster, in order of their ids.
    fn members(&self) -> Vec<MemberInfo>;
}

/// A member's applied state, for reads in slices.
pub(super) struct LocalState<'a, C>(pub &'a C);

impl<C: Consensus> StateAccess for LocalState<'_, C> {
    fn read<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        self.0.with_state(read)
    }

    fn pause(&self) -> impl Future<Output = ()> + Send {
        self.0.yield_now()
    }

    fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
        self.0.offload(work)
    }
}
