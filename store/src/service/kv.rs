//! Keys and values.
//!
//! A read waits for a barrier, unless it is serializable, and then reads the local state. Every request that may write
//! goes through the log. All are validated first, so that an invalid request costs no log entry.

use tribunal_history::Revision;
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::{
    CompactionRequest, CompactionResponse, DeleteRangeRequest, DeleteRangeResponse, PutRequest, PutResponse,
    RangeRequest, RangeResponse, TxnRequest, TxnResponse,
};
use tribunal_proto::peer::{Command, command, command_reply::Response};

use super::consensus::{Barrier, Consensus, Context, LocalState};
use super::error::{ApiError, Code};
use super::{header, validate};
use crate::kv::{self, Session};

/// etcd's service `KV`.
#[derive(Clone, Debug)]
pub struct KvService<C> {
    consensus: C,
}

impl<C: Consensus> KvService<C> {
    /// Creates the service of one member.
    pub fn new(consensus: C) -> Self {
        Self { consensus }
    }

    pub(super) fn consensus(&self) -> &C {
        &self.consensus
    }

    /// Reads keys.
    ///
    /// # Errors
    /// The request is invalid; its revision is compacted or in the future; there is no leader, or no response in time.
    pub async fn range(&self, context: Context, request: RangeRequest) -> Result<RangeResponse, ApiError> {
        validate::range(&request)?;
        let barrier = self.await_read_barrier(context, request.serializable).await?;

        // A large read pauses between slices. It starts over if a snapshot has replaced the state meanwhile.
        let (mut response, revision) = loop {
            let mut session = Session::new_checked(self.state(), |kv| kv.check_range(context.caller, &request))?;
            let response = session.range(&request).await;
            if session.is_view_valid() {
                break (response?, Revision(session.revision()));
            }
        };

        // Write the evidence of the read before the client can see the response.
        self.consensus.reading(context, barrier, revision).await?;
        header::fill_member_fields(&self.consensus, &mut response.header);
        Ok(response)
    }

    /// Writes a key.
    ///
    /// # Errors
    /// The request is invalid or too large; a key or lease that it requires does not exist; see also
    /// [`Consensus::propose`].
    pub async fn put(&self, context: Context, request: PutRequest) -> Result<PutResponse, ApiError> {
        validate::put(&request)?;
        self.consensus.request_limits().check_size(&request)?;

        match self.propose(context, command::Request::Put(request)).await? {
            Response::Put(mut response) => {
                header::fill_member_fields(&self.consensus, &mut response.header);
                Ok(response)
            }
            other => Err(unexpected_response_error(&other)),
        }
    }

    /// Deletes keys.
    ///
    /// # Errors
    /// The request is invalid or too large; see also [`Consensus::propose`].
    pub async fn delete_range(
        &self,
        context: Context,
        request: DeleteRangeRequest,
    ) -> Result<DeleteRangeResponse, ApiError> {
        validate::delete_range(&request)?;
        self.consensus.request_limits().check_size(&request)?;

        match self.propose(context, command::Request::DeleteRange(request)).await? {
            Response::DeleteRange(mut response) => {
                header::fill_member_fields(&self.consensus, &mut response.header);
                Ok(response)
            }
            other => Err(unexpected_response_error(&other)),
        }
    }

    /// Compares, then executes one of two lists of operations. A read-only transaction needs no log entry.
    ///
    /// # Errors
    /// An operation fails; there are too many, or a key is changed twice; the response would be too large.
    pub async fn txn(&self, context: Context, request: TxnRequest) -> Result<TxnResponse, ApiError> {
        // Checked first, since the size bounds the work of the other checks.
        self.consensus.request_limits().check_size(&request)?;
        validate::txn(&request, self.consensus.request_limits().txn_operations)?;

        let mut response = if kv::is_read_only(&request) {
            self.read_txn(context, &request).await?
        } else {
            // A transaction without permission is refused when it is applied.
            if let Ok(mut session) = Session::new_checked(self.state(), |kv| kv.check_txn(context.caller, &request)) {
                session
                    .check_response_size(&request)
                    .await
                    .map_err(|_| ApiError::too_large())?;
            }
            match self.propose(context, command::Request::Txn(request)).await? {
                Response::Txn(response) => response,
                other => return Err(unexpected_response_error(&other)),
            }
        };

        header::fill_member_fields(&self.consensus, &mut response.header);
        Ok(response)
    }

    /// Compacts the history before a revision.
    ///
    /// # Errors
    /// The revision is already compacted, or in the future; see also [`Consensus::propose`].
    pub async fn compact(&self, context: Context, request: CompactionRequest) -> Result<CompactionResponse, ApiError> {
        match self.propose(context, command::Request::Compact(request)).await? {
            Response::Compact(mut response) => {
                header::fill_member_fields(&self.consensus, &mut response.header);
                Ok(response)
            }
            other => Err(unexpected_response_error(&other)),
        }
    }

    async fn read_txn(&self, context: Context, request: &TxnRequest) -> Result<TxnResponse, ApiError> {
        let barrier = self.await_read_barrier(context, is_serializable(request)).await?;

        // A large read pauses between slices. It starts over if a snapshot has replaced the state meanwhile.
        let (response, revision) = loop {
            let mut session = Session::new_checked(self.state(), |kv| kv.check_txn(context.caller, request))?;
            let response = session.read_txn(request).await;
            if session.is_view_valid() {
                break (response?, Revision(session.revision()));
            }
        };

        // Write the evidence of the read before the client can see the response.
        self.consensus.reading(context, barrier, revision).await?;
        Ok(response)
    }

    fn state(&self) -> LocalState<'_, C> {
        LocalState(&self.consensus)
    }

    /// Waits until the local state is recent enough for a linearizable read.
    async fn await_read_barrier(&self, context: Context, serializable: bool) -> Result<Option<Barrier>, ApiError> {
        if serializable {
            return Ok(None);
        }
        if self.consensus.status().is_learner {
            return Err(ApiError::not_supported_for_learner());
        }

        self.consensus.read_barrier(context).await.map(Some)
    }

    /// Commits a request through the log, and returns the state machine's response.
    pub(super) async fn propose(&self, context: Context, request: command::Request) -> Result<Response, ApiError> {
        if self.consensus.status().is_learner {
            return Err(ApiError::not_supported_for_learner());
        }

        let command = Command {
            operation: context.operation,
            request: Some(request),
            caller: context.caller.number(),
        };
        match self.consensus.propose(context, command).await?.reply.response {
            Some(Response::Error(error)) => Err(error.into()),
            Some(response) => Ok(response),
            None => Err(ApiError::new(Code::Internal, "the command was applied without a reply")),
        }
    }
}

/// Returns true if every range of a read-only transaction may use local state. One with compares but no range cannot
/// request that.
fn is_serializable(txn: &TxnRequest) -> bool {
    let serializable = |request: &Option<Request>| match request {
        Some(Request::RequestRange(range)) => range.serializable,
        _ => false,
    };
    let mut operations = txn.success.iter().chain(&txn.failure).peekable();
    (operations.peek().is_some() || txn.compare.is_empty())
        && operations.all(|operation| serializable(&operation.request))
}

/// Another member's reply is of the wrong kind; the request may have taken effect.
pub(super) fn unexpected_response_error(response: &Response) -> ApiError {
    let kind = match response {
        Response::Error(_) => "an error",
        Response::Put(_) => "a put",
        Response::DeleteRange(_) => "a delete",
        Response::Txn(_) => "a txn",
        Response::Compact(_) => "a compaction",
        Response::LeaseGrant(_) => "a lease",
        Response::LeaseRevoke(_) => "a revocation",
        Response::Auth(_) => "a change of users",
        Response::Alarm(_) => "an alarm",
    };
    ApiError::new(
        Code::Internal,
        format!("the reply of the state machine is that of {kind}, not of this request"),
    )
}
