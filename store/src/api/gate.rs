//! Request metadata, which is read before the service sees the request.

use std::pin::pin;
use std::sync::Arc;
use std::time::Duration;

use futures_util::future::{Either, select};
use tonic::metadata::MetadataMap;
use tonic::{Request, Status};
use tribunal_proto::method::Rpc;

use super::denials::DenialLog;
use super::stopping::StopSignal;
use super::to_grpc_status;
use super::users::{Authenticator, RequestCredentials};
use crate::auth::Caller;
use crate::service::{ApiError, Code, Consensus, Context, MemberState, admit};

/// Metadata key of the number that identifies an operation in evidence: decimal, 64 bits, unsigned.
pub const OPERATION_KEY: &str = "tribunal-operation";

/// etcd's `rpctypes.MetadataRequireLeaderKey`.
const REQUIRE_LEADER_KEY: &str = "hasleader";

/// The common name of the client's certificate, if any. Connections add it to their requests as an extension.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(crate) struct CertificateName(pub Option<Arc<str>>);

/// Builds a [`Context`] from metadata.
#[derive(Clone)]
pub(super) struct RequestGate<C> {
    pub consensus: C,
    pub users: Arc<Authenticator>,
    pub stopping: StopSignal,
    denials: Arc<DenialLog>,
    pub now: Arc<dyn Fn() -> Duration + Send + Sync>,
}

impl<C: Consensus> RequestGate<C> {
    pub(crate) fn new(
        consensus: C,
        now: impl Fn() -> Duration + Send + Sync + 'static,
        users: Authenticator,
        stopping: StopSignal,
    ) -> Self {
        Self {
            consensus,
            users: Arc::new(users),
            stopping,
            denials: Arc::default(),
            now: Arc::new(now),
        }
    }

    /// Waits until the member's state allows a request with this metadata.
    pub(crate) async fn wait_for_admission(&self, rpc: Rpc, metadata: &MetadataMap) -> Result<(), ApiError> {
        let mut context = self.parse_context(metadata)?;

        // Give up just before the client does, so that it learns the reason.
        let now = (self.now)();
        context.deadline = context
            .deadline
            .map(|deadline| deadline - deadline.saturating_sub(now) / 10);

        if self.consensus.state() != MemberState::Starting {
            self.check_leader(metadata)?;
            return admit(&self.consensus, context, rpc).await;
        }
        let stopping = pin!(self.stopping.clone().raised());
        match select(pin!(self.wait_for_start(rpc, context)), stopping).await {
            Either::Left((admitted, _)) => admitted,
            Either::Right(_) => Err(ApiError::stopped()),
        }
    }

    /// Waits for as long as the client does, even if that requires a leader: etcd accepts no connection before it is ready.
    async fn wait_for_start(&self, rpc: Rpc, context: Context) -> Result<(), ApiError> {
        loop {
            let error = match admit(&self.consensus, context, rpc).await {
                Err(error) if error == ApiError::no_leader() || error == ApiError::timed_out() => error,
                admitted => return admitted,
            };
            if context.deadline.is_some_and(|deadline| deadline <= (self.now)()) {
                // etcd's client closes a watch or a renewal of leases permanently after `no leader`.
                let is_resumed = matches!(rpc, Rpc::Watch | Rpc::LeaseKeepAlive);
                return Err(if is_resumed { ApiError::timed_out() } else { error });
            }
        }
    }

    /// Returns the request and its context.
    pub(crate) async fn admit_request<T>(&self, request: Request<T>) -> Result<(Context, T), Status> {
        let mut context = self.context_from_metadata(request.metadata()).map_err(to_grpc_status)?;
        if self.is_auth_enabled() {
            let claims = self
                .users
                .extract_credentials(request.metadata(), request.extensions().get());
            context.caller = self
                .authenticate_caller(context, &claims)
                .await
                .map_err(to_grpc_status)?;
        }
        Ok((context, request.into_inner()))
    }

    /// Like [`RequestGate::admit_request`], for a stream of requests. Everybody may open one. It can outlast a token or a
    /// password, so its credentials are checked for each request, with [`RequestGate::authenticate_stream_request`].
    pub(crate) fn admit_stream<T>(&self, request: Request<T>) -> Result<(RequestCredentials, T), Status> {
        self.context_from_metadata(request.metadata()).map_err(to_grpc_status)?;
        let claims = self
            .users
            .extract_credentials(request.metadata(), request.extensions().get());
        Ok((claims, request.into_inner()))
    }

    /// Returns the user of a stream's next request.
    pub(crate) async fn authenticate_stream_request(&self, claims: &RequestCredentials) -> Result<Caller, ApiError> {
        if !self.is_auth_enabled() {
            return Ok(Caller::Nobody);
        }
        self.authenticate_caller(Context::default(), claims).await
    }

    /// Returns true if the name in a client's certificate identifies a user at present.
    pub(crate) fn uses_certificate_names(&self) -> bool {
        self.users.settings.by_certificate && self.is_auth_enabled()
    }

    fn is_auth_enabled(&self) -> bool {
        self.consensus.with_state(|kv| kv.auth().is_enabled())
    }

    /// Like [`RequestGate::admit_request`], without checking the caller.
    pub(crate) fn admit_unauthenticated<T>(&self, request: Request<T>) -> Result<(Context, T), Status> {
        let context = self.context_from_metadata(request.metadata()).map_err(to_grpc_status)?;
        Ok((context, request.into_inner()))
    }

    /// Returns the user who sent a request. A user that this member does not know may have just been added through
    /// another member.
    async fn authenticate_caller(&self, context: Context, claims: &RequestCredentials) -> Result<Caller, ApiError> {
        let known = || {
            let now = (self.now)();
            self.consensus
                .with_state(|kv| self.users.identify_caller(kv.auth(), claims, now))
        };
        let caller = match known() {
            Some(caller) => caller,
            None => {
                self.consensus.read_barrier(context).await?;
                known().unwrap_or_else(|| Authenticator::resolve_unknown_credentials(claims))
            }
        };
        caller.inspect_err(|error| self.log_denial("rejected a token", "(unknown)", &error.text))
    }

    /// Converts the error of a request of type `T`, and logs it if the caller lacks a permission.
    pub(crate) fn error_status<T>(&self, caller: Caller, error: ApiError) -> Status {
        if error == ApiError::permission_denied() || error == ApiError::user_empty() {
            self.log_denied_request::<T>(caller, &error);
        }
        to_grpc_status(error)
    }

    pub(crate) fn log_denied_request<T>(&self, caller: Caller, error: &ApiError) {
        let request = std::any::type_name::<T>().rsplit("::").next().unwrap_or_default();
        let user = self.consensus.with_state(|kv| kv.auth().display_name(caller));
        self.log_denial(&format!("denied a request: {request}"), &user, &error.text);
    }

    pub(crate) fn log_denial(&self, message: &str, user: &str, error: &str) {
        self.denials.record((self.now)(), message, user, error);
    }

    /// Returns true if the client requires a leader for as long as a stream lasts.
    pub(crate) fn requires_leader(metadata: &MetadataMap) -> bool {
        metadata.get(REQUIRE_LEADER_KEY).is_some_and(|value| value == "true")
    }

    fn context_from_metadata(&self, metadata: &MetadataMap) -> Result<Context, ApiError> {
        self.check_leader(metadata)?;
        self.parse_context(metadata)
    }

    fn check_leader(&self, metadata: &MetadataMap) -> Result<(), ApiError> {
        if Self::requires_leader(metadata) && self.consensus.status().leader.is_none() {
            return Err(ApiError::no_leader());
        }
        Ok(())
    }

    fn parse_context(&self, metadata: &MetadataMap) -> Result<Context, ApiError> {
        let text = |key| metadata.get(key).map(|value| value.to_str().unwrap_or_default());
        let operation = match text(OPERATION_KEY) {
            None => 0,
            Some(text) => text.parse().map_err(|_| {
                ApiError::new(
                    Code::InvalidArgument,
                    format!("{OPERATION_KEY} is not a decimal number of 64 bits"),
                )
            })?,
        };
        let deadline = match text("grpc-timeout") {
            None => None,
            Some(text) => {
                let timeout = parse_timeout(text).ok_or_else(|| {
                    ApiError::new(
                        Code::InvalidArgument,
                        "grpc-timeout is not 1 to 8 digits and a unit of HMSmun",
                    )
                })?;
                Some((self.now)().saturating_add(timeout))
            }
        };
        Ok(Context {
            operation,
            deadline,
            ..Context::default()
        })
    }
}

/// Parses at most eight digits and a unit (gRPC over HTTP/2, "Timeout").
fn parse_timeout(text: &str) -> Option<Duration> {
    let (unit_at, unit) = text.char_indices().next_back()?;
    let digits = &text[..unit_at];
    if !(1..=8).contains(&digits.len()) || !digits.bytes().all(|byte| byte.is_ascii_digit()) {
        return None;
    }
    let count: u64 = digits.parse().ok()?;
    match unit {
        'H' => Some(Duration::from_secs(count * 3600)),
        'M' => Some(Duration::from_secs(count * 60)),
        'S' => Some(Duration::from_secs(count)),
        'm' => Some(Duration::from_millis(count)),
        'u' => Some(Duration::from_micros(count)),
        'n' => Some(Duration::from_nanos(count)),
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn parses_timeout_in_every_unit() {
        for (text, expected) in [
            ("1H", Some(Duration::from_secs(3600))),
            ("2M", Some(Duration::from_secs(120))),
            ("99999999S", Some(Duration::from_secs(99_999_999))),
            ("4999m", Some(Duration::from_millis(4999))),
            ("5u", Some(Duration::from_micros(5))),
            ("6n", Some(Duration::from_nanos(6))),
            ("", None),
            ("S", None),
            ("5", None),
            ("5s", None),
            ("+5S", None),
            ("-5S", None),
            ("999999999S", None),
            ("5µ", None),
        ] {
            assert_eq!(parse_timeout(text), expected, "{text:?}");
        }
    }
}
