//! Status and maintenance of one member.

use tribunal_history::MemberId;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction;
use tribunal_proto::etcdserverpb::{
    AlarmMember, AlarmRequest, AlarmResponse, AlarmType, DefragmentRequest, DefragmentResponse, HashKvRequest,
    HashKvResponse, HashRequest, HashResponse, MoveLeaderRequest, MoveLeaderResponse, SnapshotRequest, StatusRequest,
    StatusResponse,
};
use tribunal_proto::peer::{command, command_reply};

use super::consensus::{Consensus, Context, LocalState, MemberInfo};
use super::error::{ApiError, Code};
use super::snapshot::SnapshotFile;
use super::{KvService, header};
use crate::kv::{KvError, KvHash, Session};

/// The version of etcd whose API this store implements. etcd's clients request it and reject servers that are too old.
///
/// Kubernetes relies on watch progress requests only from 3.5.13 on. Version 3.6 would promise downgrades and a
/// versioned storage format, which this store does not have.
pub const ETCD_VERSION: &str = "3.5.24";

/// etcd's service `Maintenance`, except for methods that this store lacks.
#[derive(Clone, Debug)]
pub struct MaintenanceService<C> {
    consensus: C,
}

impl<C: Consensus> MaintenanceService<C> {
    /// Creates the service of one member.
    pub fn new(consensus: C) -> Self {
        Self { consensus }
    }

    /// Returns the status of this member, without asking others.
    ///
    /// # Errors
    /// The user lacks the permission.
    pub async fn status(&self, context: Context, _request: StatusRequest) -> Result<StatusResponse, ApiError> {
        self.consensus.with_state(|kv| kv.auth().check_known(context.caller))?;
        let status = self.consensus.status();
        let in_use = self.consensus.with_state(|kv| kv.used_bytes());
        let no_leader = status.leader.is_none().then(|| ApiError::no_leader().text);
        // etcd's text ends with a space.
        let alarm = |alarm: AlarmMember| format!("memberID:{} alarm:{} ", alarm.member_id, alarm.alarm().as_str_name());
        let alarms = self.alarms().into_iter().map(alarm);
        Ok(StatusResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            version: ETCD_VERSION.to_owned(),
            db_size: status.size_bytes as i64,
            leader: status.leader.map_or(0, |leader| leader.0),
            raft_index: status.committed.0,
            raft_term: status.term.0,
            raft_applied_index: status.applied.0,
            errors: no_leader.into_iter().chain(alarms).collect(),
            db_size_in_use: in_use as i64,
            db_size_quota: i64::try_from(self.consensus.quota_bytes()).unwrap_or(i64::MAX),
            is_learner: status.is_learner,
            ..StatusResponse::default()
        })
    }

    /// Returns the hash of this member's keys and their history up to a revision: equal on all members with equal
    /// revisions and compactions.
    ///
    /// # Errors
    /// The revision is compacted, or in the future.
    pub async fn hash_kv(&self, context: Context, request: HashKvRequest) -> Result<HashKvResponse, ApiError> {
        self.check_admin(context)?;
        let hash = self.hash_up_to(request.revision).await?;
        Ok(HashKvResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            hash: hash.hash,
            compact_revision: hash.compacted,
            hash_revision: hash.revision.0,
        })
    }

    /// Returns the hash of this member's whole current state.
    ///
    /// # Errors
    /// The user lacks the permission.
    pub async fn hash(&self, context: Context, _request: HashRequest) -> Result<HashResponse, ApiError> {
        self.check_admin(context)?;
        let hash = self.hash_up_to(0).await?;
        Ok(HashResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            hash: hash.hash,
        })
    }

    /// Transfers leadership to another voter; only the leader can do this.
    ///
    /// # Errors
    /// This member does not lead; the other one is not a voter, lags behind, or did not take over in time.
    pub async fn move_leader(
        &self,
        context: Context,
        request: MoveLeaderRequest,
    ) -> Result<MoveLeaderResponse, ApiError> {
        self.check_admin(context)?;
        let status = self.consensus.status();
        if status.leader != Some(status.member) {
            return Err(ApiError::not_leader());
        }
        let to = MemberId(request.target_id);
        let is_voter = |member: MemberInfo| member.id == to && !member.is_learner;
        if !self.consensus.members().into_iter().any(is_voter) {
            return Err(ApiError::bad_leader_transferee());
        }
        self.consensus.move_leader(context, to).await?;
        Ok(MoveLeaderResponse {
            header: Some(header::without_revision(&self.consensus)),
        })
    }

    /// Returns the state as a file for etcd's tools.
    ///
    /// # Errors
    /// The user lacks the permission.
    pub async fn snapshot(&self, context: Context, _request: SnapshotRequest) -> Result<SnapshotFile, ApiError> {
        self.check_admin(context)?;
        self.consensus.snapshot_file().await
    }

    /// Frees space on the member's disk: saves a snapshot and removes the part of the log that it covers. Requests are
    /// served meanwhile.
    ///
    /// # Errors
    /// The disk failed, or it took too long.
    pub async fn defragment(
        &self,
        context: Context,
        _request: DefragmentRequest,
    ) -> Result<DefragmentResponse, ApiError> {
        self.check_admin(context)?;
        self.consensus.defragment(context).await?;
        Ok(DefragmentResponse {
            header: Some(header::without_revision(&self.consensus)),
        })
    }

    /// Lists alarms, raises one, or ends one.
    ///
    /// The store itself raises `CORRUPT` for a member whose state differs from the others', and `NOSPACE` for a
    /// member that has reached its quota. These also end when their cause does. An alarm that a client raises restricts
    /// all members until a client ends it.
    ///
    /// # Errors
    /// The user lacks the permission; a member's version cannot apply an alarm; see also [`Consensus::propose`].
    pub async fn alarm(&self, context: Context, request: AlarmRequest) -> Result<AlarmResponse, ApiError> {
        let action = AlarmAction::try_from(request.action)
            .map_err(|_| ApiError::new(Code::InvalidArgument, "etcdserver: unknown alarm action"))?;
        if action == AlarmAction::Get {
            self.consensus.with_state(|kv| kv.auth().check_known(context.caller))?;
        } else {
            self.check_admin(context)?;
        }
        if self.consensus.status().leader.is_some() {
            // An alarm may have been raised through another member. Without a quorum, the local ones are still useful.
            let _ = self.consensus.read_barrier(context).await;
        }
        let is_requested = |alarm: &AlarmMember| {
            let is_of_kind = request.alarm == AlarmType::None as i32 || request.alarm == alarm.alarm;
            // As in etcd, a list has the alarms of all members.
            let is_of_member =
                action == AlarmAction::Get || request.member_id == 0 || request.member_id == alarm.member_id;
            is_of_kind && is_of_member
        };
        let mut alarms: Vec<AlarmMember> = self.alarms().into_iter().filter(is_requested).collect();
        match action {
            AlarmAction::Get => {}
            AlarmAction::Activate if request.alarm() == AlarmType::None => alarms.clear(),
            AlarmAction::Activate => {
                if self.consensus.with_state(|kv| kv.alarms().is_empty()) {
                    self.consensus.can_raise_alarms(context).await?;
                }
                alarms = self.change_alarm(context, request).await?;
            }
            AlarmAction::Deactivate => {
                for alarm in &alarms {
                    self.end_alarm(context, *alarm).await?;
                }
                if alarms.iter().any(|alarm| alarm.alarm == AlarmType::Nospace as i32) {
                    self.consensus.end_space_alarm().await;
                }
            }
        }
        Ok(AlarmResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            alarms,
        })
    }

    async fn hash_up_to(&self, revision: i64) -> Result<KvHash, KvError> {
        loop {
            let mut session = Session::new(LocalState(&self.consensus));
            let hash = session.hash(revision).await;
            if session.is_view_valid() {
                return hash;
            }
        }
    }

    async fn end_alarm(&self, context: Context, alarm: AlarmMember) -> Result<(), ApiError> {
        // Only an alarm in the state needs an entry, and all members can apply that one.
        if self.consensus.with_state(|kv| kv.alarms().contains(&alarm)) {
            let request = AlarmRequest {
                action: AlarmAction::Deactivate.into(),
                member_id: alarm.member_id,
                alarm: alarm.alarm,
            };
            self.change_alarm(context, request).await?;
        }
        if alarm.alarm() == AlarmType::Corrupt {
            self.consensus.end_corrupt_alarm(MemberId(alarm.member_id)).await;
        }
        Ok(())
    }

    async fn change_alarm(&self, context: Context, request: AlarmRequest) -> Result<Vec<AlarmMember>, ApiError> {
        let kv = KvService::new(self.consensus.clone());
        match kv.propose(context, command::Request::Alarm(request)).await? {
            command_reply::Response::Alarm(response) => Ok(response.alarms),
            other => Err(super::kv::unexpected_response_error(&other)),
        }
    }

    fn check_admin(&self, context: Context) -> Result<(), ApiError> {
        Ok(self.consensus.with_state(|kv| kv.auth().check_admin(context.caller))?)
    }

    /// Returns the active alarms that this member knows, without asking others.
    pub(crate) fn alarms(&self) -> Vec<AlarmMember> {
        let alarm = |member: MemberId, alarm: AlarmType| AlarmMember {
            member_id: member.0,
            alarm: alarm as i32,
        };
        let corrupt = self.consensus.corrupt_members().into_iter();
        let mut alarms: Vec<AlarmMember> = corrupt.map(|member| alarm(member, AlarmType::Corrupt)).collect();
        let full = self.consensus.space_alarm_member();
        alarms.extend(full.map(|member| alarm(member, AlarmType::Nospace)));
        let raised = self.consensus.with_state(|kv| kv.alarms().to_vec());
        alarms.retain(|alarm| !raised.contains(alarm));
        alarms.extend(raised);
        alarms
    }
}
