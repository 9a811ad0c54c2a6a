//! Clients that send encoded requests over the simulated network.
//!
//! As with gRPC, a client has one connection to one node and drops it after anything but a response. A refused call was
//! not sent; a call without a response reached the client's own deadline or, before that, lost its connection; an error
//! of the node has the code and the message that gRPC would transmit. A client whose node has no member connects to the
//! next node that has one, until its own has one again.

use std::sync::Arc;
use std::sync::atomic::{AtomicU64, Ordering};
use std::time::Duration;

use bytes::Bytes;
use prost::Message;
use tribunal_env::{CallError, Clock as _, Env as _, Method, Transport as _};
use tribunal_history::{MemberId, NodeId};
use tribunal_simulation::SimEnv;
use tribunal_store::service::{ApiError, Code, method};
use tribunal_workload::recorder::Completion;
use tribunal_workload::watch::listen;
use tribunal_workload::{
    Access, Call, Client, Failure, Response, Service, ServiceResponse, WatchRequests, WatchResult, classify,
};

use super::audit::Audit;
use super::wire::{self, Request};
use tribunal_world::operator::Membership;

pub mod watch;

use watch::{SimWatchStream, WATCH, stream_error_to_failure};

/// A client of one node.
pub struct SimClient {
    env: SimEnv,
    /// The node that the client prefers.
    home: NodeId,
    /// The node that it is connected to.
    node: NodeId,
    member: MemberId,
    membership: Arc<Membership>,
    is_connected: bool,
    operations: Arc<AtomicU64>,
    audit: Audit,
}

impl SimClient {
    /// Creates a client of `node`, not connected yet. `operations` counts the operations of the whole run, and `audit`
    /// is notified of writes that failed.
    pub(crate) fn new(
        env: SimEnv,
        node: NodeId,
        membership: Arc<Membership>,
        operations: Arc<AtomicU64>,
        audit: Audit,
    ) -> Self {
        Self {
            env,
            home: node,
            node,
            member: membership.member(node).unwrap_or_default(),
            membership,
            is_connected: false,
            operations,
            audit,
        }
    }

    /// Sends a write, and notifies the auditor if it failed without effect.
    async fn write<M: Message + Default>(
        &self,
        method: Method,
        request: &impl Message,
        within: Duration,
    ) -> Result<M, Failure> {
        let operation = self.next_operation_number();
        let answer = self.send_request(operation, method, request, within).await;
        if let Err(failure) = &answer
            && let Completion::Fail(_) = classify(Access::Write, failure)
        {
            self.audit.failed(operation);
        }
        answer
    }

    /// Watches keys on a stream of its own.
    async fn watch(&self, mut watching: WatchRequests, within: Duration) -> Result<WatchResult, Failure> {
        watching.listens = watching.listens.min(within);
        let stream = self
            .env
            .transport()
            .stream(self.member, WATCH)
            .await
            .map_err(stream_error_to_failure)?;
        listen(&self.env, &mut SimWatchStream(stream), watching).await
    }

    /// Returns the number of the next operation. Numbers start at 1, since 0 means that a request has no operation.
    fn next_operation_number(&self) -> u64 {
        1 + self.operations.fetch_add(1, Ordering::Relaxed)
    }

    async fn send_request<M: Message + Default>(
        &self,
        operation: u64,
        method: Method,
        request: &impl Message,
        within: Duration,
    ) -> Result<M, Failure> {
        let request = Request {
            operation,
            within,
            message: request.encode_to_vec().into(),
        };
        let answer = self.send(method, request.encode(), within).await?;
        match wire::decode_answer(answer) {
            Some(Ok(message)) => M::decode(message)
                .map_err(|error| decode_failure(format!("failed to decode Protobuf message: {error}"))),
            Some(Err(error)) => Err(api_failure(error)),
            None => Err(decode_failure("protocol error: cannot read the response".to_owned())),
        }
    }

    async fn send(&self, method: Method, body: Bytes, within: Duration) -> Result<Bytes, Failure> {
        let deadline = self.env.clock().monotonic().saturating_add(within);
        let answer = self.env.transport().call(self.member, method, body, within).await;
        answer.map_err(|error| match error {
            CallError::Refused(why) => Failure::NotSent(why),
            CallError::TimedOut(_) if self.env.clock().monotonic() >= deadline => Failure::Deadline,
            CallError::TimedOut(why) => Failure::Broken(why),
        })
    }
}

/// Converts an error of the node.
fn api_failure(error: ApiError) -> Failure {
    Failure::Status {
        code: error.code as i32,
        message: error.text,
        local: false,
    }
}

/// Returns the error for a response that the client cannot decode, with gRPC's code for that.
fn decode_failure(message: String) -> Failure {
    Failure::Status {
        code: Code::Internal as i32,
        message,
        local: true,
    }
}

impl Client for SimClient {
    fn node(&self) -> NodeId {
        self.node
    }

    async fn connect(&mut self, within: Duration) -> Result<(), Failure> {
        if self.is_connected {
            return Ok(());
        }
        if let Some((node, member)) = self.membership.member_from(self.home) {
            self.node = node;
            self.member = member;
        }
        match self.send(wire::CONNECT, Bytes::new(), within).await {
            Ok(_) => {
                self.is_connected = true;
                Ok(())
            }
            Err(Failure::NotSent(why) | Failure::Broken(why)) => Err(Failure::NotSent(why)),
            Err(_) => Err(Failure::NotSent(format!(
                "no connection within {} ms",
                within.as_millis()
            ))),
        }
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        // The connection is dropped if the call is abandoned or fails.
        self.is_connected = false;
        let answer = match &call {
            Call::Range(request) => self
                .send_request(self.next_operation_number(), method::RANGE, request, within)
                .await
                .map(Response::Range),
            Call::Put(request) => self.write(method::PUT, request, within).await.map(Response::Put),
            Call::DeleteRange(request) => self
                .write(method::DELETE_RANGE, request, within)
                .await
                .map(Response::DeleteRange),
            Call::Txn(request) => self.write(method::TXN, request, within).await.map(Response::Txn),
            _ => Err(Failure::NotSent(
                "the bundled store does not support the message protocol".to_owned(),
            )),
        };
        // A node that answers with an error of its own is still connected.
        self.is_connected = matches!(answer, Ok(_) | Err(Failure::Status { local: false, .. }));
        answer
    }

    async fn serve(&mut self, service: Service, within: Duration) -> Result<ServiceResponse, Failure> {
        self.is_connected = false;
        let answer = match &service {
            Service::Compact(request) => self
                .write(method::COMPACT, request, within)
                .await
                .map(ServiceResponse::Compact),
            Service::Defragment(request) => self
                .send_request(self.next_operation_number(), method::DEFRAGMENT, request, within)
                .await
                .map(ServiceResponse::Defragment),
            Service::Status(request) => self
                .send_request(self.next_operation_number(), method::STATUS, request, within)
                .await
                .map(ServiceResponse::Status),
            Service::HashKv(request) => self
                .send_request(self.next_operation_number(), method::HASH_KV, request, within)
                .await
                .map(ServiceResponse::HashKv),
            Service::LeaseGrant(request) => self
                .write(method::LEASE_GRANT, request, within)
                .await
                .map(ServiceResponse::LeaseGrant),
            Service::LeaseRevoke(request) => self
                .write(method::LEASE_REVOKE, request, within)
                .await
                .map(ServiceResponse::LeaseRevoke),
            Service::LeaseKeepAlive(request) => self
                .send_request(self.next_operation_number(), method::LEASE_KEEP_ALIVE, request, within)
                .await
                .map(ServiceResponse::LeaseKeepAlive),
            Service::Lock(request) => self
                .send_request(self.next_operation_number(), method::LOCK, request, within)
                .await
                .map(ServiceResponse::Lock),
            Service::Unlock(request) => self
                .write(method::UNLOCK, request, within)
                .await
                .map(ServiceResponse::Unlock),
            Service::Watch(watching) => self.watch(watching.clone(), within).await.map(ServiceResponse::Watch),
            _ => Err(api_failure(ApiError::unimplemented("this request"))),
        };
        self.is_connected = matches!(answer, Ok(_) | Err(Failure::Status { local: false, .. }));
        answer
    }
}
