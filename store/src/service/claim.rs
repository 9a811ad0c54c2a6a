//! Locks and elections: the first to write holds the claim, until its key is gone.
//!
//! Each candidate writes its own key below the name, with a lease; the oldest key holds. Both services follow the
//! recipes of etcd's client library, so its `Mutex` and `Election` interoperate with them.
//!
//! A lease must be renewed. One that is created here is renewed until the claim succeeds; from then on that is up to
//! the holder.
//!
//! Source: etcd, `client/v3/concurrency/{key,mutex,election}.go`, `server/etcdserver/api/{v3lock,v3election}/`.

use std::future::Future;
use std::pin::pin;
use std::time::Duration;

use bytes::Bytes;
use futures_util::future::{Either, select};
use futures_util::{Stream, stream};
use tokio::sync::oneshot;
use tribunal_history::Revision;
use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tribunal_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::{
    Compare, DeleteRangeRequest, LeaseGrantRequest, LeaseKeepAliveRequest, PutRequest, RangeRequest, RangeResponse,
    RequestOp, ResponseHeader, TxnRequest, TxnResponse, response_op,
};
use tribunal_proto::mvccpb::KeyValue;
use tribunal_proto::v3electionpb::{
    CampaignRequest, CampaignResponse, LeaderKey, LeaderRequest, LeaderResponse, ProclaimRequest, ProclaimResponse,
    ResignRequest, ResignResponse,
};
use tribunal_proto::v3lockpb::{LockRequest, LockResponse, UnlockRequest, UnlockResponse};

use super::consensus::{Consensus, Context};
use super::error::{ApiError, Code};
use super::{KvService, LeaseService};
use crate::auth::Caller;
use crate::defect::Defect;

/// Time to live in seconds of the lease for a claim whose request names none: that of etcd's sessions.
const SESSION_TTL: i64 = 60;

/// etcd's services `Lock` and `Election`.
#[derive(Clone, Debug)]
pub(crate) struct ClaimService<C> {
    consensus: C,
    kv: KvService<C>,
}

/// The key written for a claim.
#[derive(Clone)]
struct ClaimKey {
    prefix: Bytes,
    key: Bytes,
    lease: i64,
    /// The revision at which the key was created.
    created: i64,
    /// The existing value, if the key already existed.
    found: Option<Bytes>,
    /// The candidate.
    caller: Caller,
}

impl<C: Consensus> ClaimService<C> {
    /// Creates the services of one member.
    pub(crate) fn new(consensus: C) -> Self {
        Self {
            kv: KvService::new(consensus.clone()),
            consensus,
        }
    }

    /// Waits until the lock is free, and takes it.
    ///
    /// # Errors
    /// The lease does not exist, or has ended meanwhile; see also [`Consensus::propose`].
    pub(crate) async fn lock(&self, context: Context, request: LockRequest) -> Result<LockResponse, ApiError> {
        let (claim, header) = self
            .acquire_claim(context.caller, request.name, request.lease, Bytes::new())
            .await?;
        Ok(LockResponse { header, key: claim.key })
    }

    /// Releases a lock.
    ///
    /// # Errors
    /// See [`Consensus::propose`].
    pub(crate) async fn unlock(&self, context: Context, request: UnlockRequest) -> Result<UnlockResponse, ApiError> {
        let request = DeleteRangeRequest {
            key: request.key,
            ..DeleteRangeRequest::default()
        };
        let header = self.kv.delete_range(context, request).await?.header;
        Ok(UnlockResponse { header })
    }

    /// Waits until this candidate is elected.
    ///
    /// # Errors
    /// The lease does not exist, or has ended meanwhile; see also [`Consensus::propose`].
    pub(crate) async fn campaign(
        &self,
        context: Context,
        request: CampaignRequest,
    ) -> Result<CampaignResponse, ApiError> {
        let name = request.name.clone();
        let (claim, header) = self
            .acquire_claim(context.caller, name, request.lease, request.value)
            .await?;
        let leader = LeaderKey {
            name: request.name,
            key: claim.key,
            rev: claim.created,
            lease: claim.lease,
        };
        Ok(CampaignResponse {
            header,
            leader: Some(leader),
        })
    }

    /// Changes the leader's value.
    ///
    /// # Errors
    /// The caller does not lead any more; see also [`Consensus::propose`].
    pub(crate) async fn proclaim(
        &self,
        context: Context,
        request: ProclaimRequest,
    ) -> Result<ProclaimResponse, ApiError> {
        let leader = request.leader.ok_or_else(missing_leader_error)?;
        let response = self
            .execute_if_key_owned(context, &leader, put_op(&leader, request.value))
            .await?;
        if !response.succeeded {
            return Err(ApiError::new(Code::Unknown, "election: not leader"));
        }
        Ok(ProclaimResponse {
            header: response.header,
        })
    }

    /// Gives up leadership.
    ///
    /// # Errors
    /// See [`Consensus::propose`].
    pub(crate) async fn resign(&self, context: Context, request: ResignRequest) -> Result<ResignResponse, ApiError> {
        let leader = request.leader.ok_or_else(missing_leader_error)?;
        let response = self
            .execute_if_key_owned(context, &leader, delete_op(&leader.key))
            .await?;
        Ok(ResignResponse {
            header: response.header,
        })
    }

    /// Returns the current leader.
    ///
    /// # Errors
    /// There is no leader; there is no response in time.
    pub(crate) async fn leader(&self, context: Context, request: LeaderRequest) -> Result<LeaderResponse, ApiError> {
        let response = self
            .kv
            .range(context, oldest_key_request(&key_prefix(&request.name), 0))
            .await?;
        let kv = response.kvs.into_iter().next();
        let kv = kv.ok_or_else(|| ApiError::new(Code::Unknown, "election: no leader"))?;
        Ok(LeaderResponse {
            header: response.header,
            kv: Some(kv),
        })
    }

    /// Returns the leader's values from the current one on; one that is replaced at once may be missing.
    pub(crate) fn observe(
        self,
        caller: Caller,
        request: &LeaderRequest,
    ) -> impl Stream<Item = Result<LeaderResponse, ApiError>> + Send + use<C> {
        let range = oldest_key_request(&key_prefix(&request.name), 0);
        stream::try_unfold((self, range, None), move |(service, range, mut delivered)| async move {
            // The first read is linearizable, later ones follow this member's state.
            let mut response = match delivered {
                None => service.kv.range(Context::of(caller), range.clone()).await?,
                Some(_) => RangeResponse::default(),
            };
            loop {
                let kv = response.kvs.into_iter().next();
                let revision = response.header.as_ref().map_or(0, |header| header.revision);
                if let Some(kv) = kv.filter(|kv| delivered != Some(kv.mod_revision)) {
                    delivered = Some(kv.mod_revision);
                    let response = LeaderResponse {
                        header: response.header,
                        kv: Some(kv),
                    };
                    return Ok(Some((response, (service, range, delivered))));
                }
                service.consensus.revised(Revision(revision)).await;
                response = service.read_local(caller, &range)?;
            }
        })
    }

    /// Reads this member's own state.
    fn read_local(&self, caller: Caller, request: &RangeRequest) -> Result<RangeResponse, ApiError> {
        let read = self.consensus.with_state(|kv| {
            kv.check_range(caller, request)?;
            kv.range(request)
        });
        Ok(read?)
    }

    /// Writes a key and waits until it is the oldest one. This runs in a separate task, which deletes the key if the
    /// client has stopped waiting.
    async fn acquire_claim(
        &self,
        caller: Caller,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<(ClaimKey, Option<ResponseHeader>), ApiError> {
        let (mut sender, receiver) = oneshot::channel();
        let service = self.clone();
        self.consensus.spawn(Box::pin(async move {
            let claim = match service.write_claim_key(caller, name, lease, value.clone()).await {
                Ok(claim) => claim,
                Err(error) => {
                    let _ = sender.send(Err(error));
                    return;
                }
            };
            let ended = {
                let held = pin!(service.wait_for_ownership(&claim, value, lease == 0));
                let gone = pin!(sender.closed());
                match select(held, gone).await {
                    Either::Left((ended, _)) => Some(ended),
                    Either::Right(_) => None,
                }
            };
            let is_held = matches!(ended, Some(Ok(_)));
            let answer = ended.unwrap_or_else(|| Err(ApiError::stopped()));
            if sender.send(answer.map(|header| (claim.clone(), header))).is_err() || !is_held {
                // If this fails, the key ends with its lease.
                let _ = service.delete_claim_key(&claim).await;
            }
        }));
        receiver.await.unwrap_or_else(|_| Err(ApiError::stopped()))
    }

    async fn write_claim_key(
        &self,
        caller: Caller,
        name: Bytes,
        lease: i64,
        value: Bytes,
    ) -> Result<ClaimKey, ApiError> {
        let lease = if lease == 0 {
            let request = LeaseGrantRequest {
                ttl: SESSION_TTL,
                id: 0,
            };
            let leases = LeaseService::new(self.consensus.clone());
            leases.grant(Context::of(caller), request).await?.id
        } else {
            lease
        };
        let prefix = key_prefix(&name);
        let key = Bytes::from([&prefix[..], format!("{lease:x}").as_bytes()].concat());
        let leader = LeaderKey {
            name,
            key: key.clone(),
            rev: 0,
            lease,
        };
        let get = RangeRequest {
            key: key.clone(),
            ..RangeRequest::default()
        };
        let request = TxnRequest {
            compare: vec![create_revision_equals(&key, 0)],
            success: vec![put_op(&leader, value)],
            failure: vec![to_request_op(Request::RequestRange(get))],
        };
        let response = self.kv.txn(Context::of(caller), request).await?;
        let revision = response.header.as_ref().map_or(0, |header| header.revision);
        let existing = first_key_read(response);
        Ok(ClaimKey {
            prefix,
            key,
            lease,
            created: existing.as_ref().map_or(revision, |kv| kv.create_revision),
            found: existing.map(|kv| kv.value),
            caller,
        })
    }

    /// Waits until no older key is left.
    async fn wait_for_ownership(
        &self,
        claim: &ClaimKey,
        value: Bytes,
        renews: bool,
    ) -> Result<Option<ResponseHeader>, ApiError> {
        if claim.found.as_ref().is_some_and(|found| *found != value) {
            let leader = claim.to_leader_key();
            self.execute_if_key_owned(Context::of(claim.caller), &leader, put_op(&leader, value))
                .await?;
        }
        let older = oldest_key_request(&claim.prefix, claim.created - 1);
        let mut renewal = pin!(self.keep_lease_alive(claim, renews));
        // From then on this member's state contains every older key.
        self.consensus.revised(Revision(claim.created - 1)).await;
        loop {
            let response = self.read_local(claim.caller, &older)?;
            if response.kvs.is_empty() || self.consensus.has_defect(Defect::LockHeldTwice) {
                break;
            }
            let revision = response.header.map_or(0, |header| header.revision);
            let changed = pin!(self.consensus.revised(Revision(revision)));
            if let Either::Right((error, _)) = select(changed, renewal.as_mut()).await {
                return Err(error);
            }
        }
        // This member may be behind, or the lease may have expired.
        let own = RangeRequest {
            key: claim.key.clone(),
            ..RangeRequest::default()
        };
        let response = self.kv.range(Context::of(claim.caller), own).await?;
        if response
            .kvs
            .first()
            .is_none_or(|kv| kv.create_revision != claim.created)
        {
            return Err(ApiError::new(Code::Unknown, "mutex: session is expired"));
        }
        Ok(response.header)
    }

    /// Renews a lease that was created for this claim; returns only with an error.
    async fn keep_lease_alive(&self, claim: &ClaimKey, renews: bool) -> ApiError {
        let leases = LeaseService::new(self.consensus.clone());
        if !renews {
            return std::future::pending().await;
        }
        loop {
            self.consensus
                .sleep(Duration::from_secs(SESSION_TTL.unsigned_abs() / 3))
                .await;
            let request = LeaseKeepAliveRequest { id: claim.lease };
            // A failed renewal is repeated; there is enough time for that.
            if let Ok(response) = leases.keep_alive(Context::of(claim.caller), request).await
                && response.ttl == 0
            {
                return ApiError::lease_not_found();
            }
        }
    }

    async fn delete_claim_key(&self, claim: &ClaimKey) -> Result<TxnResponse, ApiError> {
        self.execute_if_key_owned(Context::of(claim.caller), &claim.to_leader_key(), delete_op(&claim.key))
            .await
    }

    /// Executes an operation if the key is still the one that was written.
    fn execute_if_key_owned(
        &self,
        context: Context,
        leader: &LeaderKey,
        operation: RequestOp,
    ) -> impl Future<Output = Result<TxnResponse, ApiError>> + Send {
        let request = TxnRequest {
            compare: vec![create_revision_equals(&leader.key, leader.rev)],
            success: vec![operation],
            failure: Vec::new(),
        };
        self.kv.txn(context, request)
    }
}

impl ClaimKey {
    fn to_leader_key(&self) -> LeaderKey {
        LeaderKey {
            name: Bytes::new(),
            key: self.key.clone(),
            rev: self.created,
            lease: self.lease,
        }
    }
}

fn missing_leader_error() -> ApiError {
    ApiError::new(Code::Unknown, r#""leader" field must be provided"#)
}

/// Returns the prefix of a claim's keys: the name and a slash.
fn key_prefix(name: &Bytes) -> Bytes {
    [&name[..], b"/"].concat().into()
}

/// Requests the oldest key with a prefix that was created up to a revision; 0 for any.
fn oldest_key_request(prefix: &Bytes, created_max: i64) -> RangeRequest {
    let mut range_end = prefix.to_vec();
    // The prefix ends with a slash.
    *range_end.last_mut().expect("a prefix has a slash") += 1;
    RangeRequest {
        key: prefix.clone(),
        range_end: range_end.into(),
        limit: 1,
        sort_order: SortOrder::Ascend as i32,
        sort_target: SortTarget::Create as i32,
        max_create_revision: created_max,
        ..RangeRequest::default()
    }
}

fn create_revision_equals(key: &Bytes, revision: i64) -> Compare {
    Compare {
        result: CompareResult::Equal as i32,
        target: CompareTarget::Create as i32,
        key: key.clone(),
        target_union: Some(TargetUnion::CreateRevision(revision)),
        ..Compare::default()
    }
}

fn to_request_op(request: Request) -> RequestOp {
    RequestOp { request: Some(request) }
}

fn put_op(leader: &LeaderKey, value: Bytes) -> RequestOp {
    to_request_op(Request::RequestPut(PutRequest {
        key: leader.key.clone(),
        value,
        lease: leader.lease,
        ..PutRequest::default()
    }))
}

fn delete_op(key: &Bytes) -> RequestOp {
    to_request_op(Request::RequestDeleteRange(DeleteRangeRequest {
        key: key.clone(),
        ..DeleteRangeRequest::default()
    }))
}

/// Returns the first key that a transaction has read.
fn first_key_read(response: TxnResponse) -> Option<KeyValue> {
    match response.responses.into_iter().next()?.response? {
        response_op::Response::ResponseRange(range) => range.kvs.into_iter().next(),
        _ => None,
    }
}
