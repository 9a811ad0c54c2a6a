//! Leases: granted and revoked through the log, renewed and looked up at the leader.
//!
//! Source: etcd, `server/etcdserver/api/v3rpc/lease.go` and `LeaseRenew` in `server/etcdserver/v3_server.go`.

use tribunal_proto::etcdserverpb::{
    LeaseGrantRequest, LeaseGrantResponse, LeaseKeepAliveRequest, LeaseKeepAliveResponse, LeaseLeasesRequest,
    LeaseLeasesResponse, LeaseRevokeRequest, LeaseRevokeResponse, LeaseStatus, LeaseTimeToLiveRequest,
    LeaseTimeToLiveResponse,
};
use tribunal_proto::peer::command;
use tribunal_proto::peer::command_reply::Response;

use super::consensus::{Consensus, Context};
use super::error::ApiError;
use super::{KvService, header};
use crate::auth::Access;
use crate::kv::KvError;

/// etcd's service `Lease`.
#[derive(Clone, Debug)]
pub struct LeaseService<C> {
    consensus: C,
}

impl<C: Consensus> LeaseService<C> {
    /// Creates the service of one member.
    pub fn new(consensus: C) -> Self {
        Self { consensus }
    }

    /// Grants a lease. Its time is at least the minimum that outlives an election; the response contains it.
    ///
    /// # Errors
    /// The id already exists, or the time is too long; see also [`Consensus::propose`].
    pub async fn grant(
        &self,
        context: Context,
        mut request: LeaseGrantRequest,
    ) -> Result<LeaseGrantResponse, ApiError> {
        if request.id == 0 {
            request.id = self.consensus.new_lease_id();
        }
        request.ttl = request.ttl.max(self.consensus.lease_ttl_min());
        match self.propose(context, command::Request::LeaseGrant(request)).await? {
            Response::LeaseGrant(mut response) => {
                header::fill_member_fields(&self.consensus, &mut response.header);
                Ok(response)
            }
            other => Err(super::kv::unexpected_response_error(&other)),
        }
    }

    /// Ends a lease and deletes its keys.
    ///
    /// # Errors
    /// The lease does not exist; see also [`Consensus::propose`].
    pub(crate) async fn revoke(
        &self,
        context: Context,
        request: LeaseRevokeRequest,
    ) -> Result<LeaseRevokeResponse, ApiError> {
        match self.propose(context, command::Request::LeaseRevoke(request)).await? {
            Response::LeaseRevoke(mut response) => {
                header::fill_member_fields(&self.consensus, &mut response.header);
                Ok(response)
            }
            other => Err(super::kv::unexpected_response_error(&other)),
        }
    }

    /// Renews a lease for its full time; a time of 0 in the response means that it does not exist.
    ///
    /// # Errors
    /// No leader could renew the lease in time.
    pub(crate) async fn keep_alive(
        &self,
        context: Context,
        request: LeaseKeepAliveRequest,
    ) -> Result<LeaseKeepAliveResponse, ApiError> {
        self.consensus
            .with_state(|kv| kv.check_lease_of(context.caller, Access::Write, request.id))?;
        // Taken before the renewal, so that a later revocation has a later revision.
        let header = header::with_current_revision(&self.consensus);
        let ttl = self.consensus.renew_lease(context, request.id).await?;
        Ok(LeaseKeepAliveResponse {
            header: Some(header),
            id: request.id,
            ttl: ttl.unwrap_or(0),
        })
    }

    /// Returns the remaining time of a lease; -1 if it does not exist.
    ///
    /// # Errors
    /// No leader answered in time.
    pub async fn time_to_live(
        &self,
        context: Context,
        request: LeaseTimeToLiveRequest,
    ) -> Result<LeaseTimeToLiveResponse, ApiError> {
        self.consensus.with_state(|kv| kv.auth().check_known(context.caller))?;
        let left = self.consensus.lease_time_left(context, request.id).await?;
        if left.is_some() {
            // The rest is read here, and a follower may not have applied the grant or the puts of its keys yet.
            self.consensus.read_barrier(context).await?;
        }
        let read = self.consensus.with_state(|kv| {
            if request.keys {
                kv.check_lease_of(context.caller, Access::Read, request.id)?;
            }
            let keys = kv.lease_keys(request.id).filter(|_| request.keys).cloned();
            Ok::<_, KvError>((kv.lease_ttl(request.id), keys.collect()))
        });
        let (granted_ttl, keys) = read?;
        let header = Some(header::with_current_revision(&self.consensus));
        Ok(match left.zip(granted_ttl) {
            Some((ttl, granted_ttl)) => LeaseTimeToLiveResponse {
                header,
                id: request.id,
                ttl,
                granted_ttl,
                keys,
            },
            None => LeaseTimeToLiveResponse {
                header,
                id: request.id,
                ttl: -1,
                ..LeaseTimeToLiveResponse::default()
            },
        })
    }

    /// Lists all leases.
    ///
    /// # Errors
    /// There is no leader, or no response in time.
    pub async fn leases(
        &self,
        context: Context,
        _request: LeaseLeasesRequest,
    ) -> Result<LeaseLeasesResponse, ApiError> {
        self.consensus.read_barrier(context).await?;
        let leases = self.consensus.with_state(|kv| {
            let mut leases = kv.leases().map(|(id, _)| id);
            leases.try_for_each(|id| kv.check_lease_of(context.caller, Access::Read, id))?;
            kv.auth().check_known(context.caller)?;
            Ok::<_, KvError>(kv.leases().map(|(id, _)| LeaseStatus { id }).collect())
        })?;
        Ok(LeaseLeasesResponse {
            header: Some(header::with_current_revision(&self.consensus)),
            leases,
        })
    }

    async fn propose(&self, context: Context, request: command::Request) -> Result<Response, ApiError> {
        KvService::new(self.consensus.clone()).propose(context, request).await
    }
}
