//! The gRPC services: thin adapters between tonic and [`crate::service`], which does not depend on tonic.
//!
//! Methods that are not registered here are answered with *unimplemented* and their name.
//!
//! The following metadata is read: `tribunal-operation` identifies the client's operation in evidence; `grpc-timeout`
//! becomes the deadline; `hasleader` requests a refusal while the member knows no leader (etcd's `WithRequireLeader`);
//! `token` identifies the user (`users`); `client-api-version` selects the code of a learner's rejection (`admission`).

mod adapter;
mod admission;
mod auth;
mod claim;
mod cluster;
mod cors;
mod denials;
pub(crate) mod early;
mod framing;
mod gate;
mod grpc_metrics;
mod health;
mod http;
pub(crate) mod jwt;
mod kv;
mod lease;
mod listener;
mod maintenance;
mod snapshot_stream;
mod stopping;
mod unary;
mod users;
mod watch;

use std::sync::Arc;
use std::time::Duration;

use axum::Router;
use axum::body::Body;
use tonic::codegen::http::{Response, Uri};
use tonic::service::Routes;
use tower::Service as _;
use tribunal_proto::etcdserverpb::auth_server::AuthServer;
use tribunal_proto::etcdserverpb::cluster_server::ClusterServer;
use tribunal_proto::etcdserverpb::lease_server::LeaseServer;
use tribunal_proto::etcdserverpb::maintenance_server::MaintenanceServer;
use tribunal_proto::etcdserverpb::watch_server::WatchServer;
use tribunal_proto::health::health_server::HealthServer;
use tribunal_proto::v3electionpb::election_server::ElectionServer;
use tribunal_proto::v3lockpb::lock_server::LockServer;

use crate::service::{
    ApiError, AuthService, ClaimService, ClusterService, Consensus, LeaseService, MaintenanceService, WatchSettings,
};

pub(crate) use gate::CertificateName;
pub use gate::OPERATION_KEY;
#[cfg(test)]
pub(crate) use http::gateway::{PATHS, PREFIXES};
pub(crate) use jwt::JwtKey;
pub(crate) use listener::ListenerService;
pub(crate) use stopping::StopSignal;
pub(crate) use users::BoxedFuture;
pub use users::{Credentials, TOKEN_TTL, UserSettings};

use adapter::GrpcAdapter;
use admission::AdmittingService;
use gate::RequestGate;
pub(crate) use grpc_metrics::GrpcMetrics;
use grpc_metrics::MeteredService;
use health::HealthService;
use kv::KvRouter;
use listener::GrpcServices;
use users::Authenticator;

/// Creates all services on a member's client URL. `now` is the node's [`tribunal_env::Clock::monotonic`].
pub fn router<C: Consensus>(
    consensus: C,
    now: impl Fn() -> Duration + Send + Sync + 'static,
    watches: WatchSettings,
    users: UserSettings,
) -> Routes {
    let settings = ApiSettings {
        watches,
        users,
        jwt: None,
        has_gateway: true,
        stopping: StopSignal::default(),
    };
    Routes::from(Router::new().fallback_service(client_service(consensus, now, settings)))
}

/// Settings of the API on a member's client URLs.
pub(crate) struct ApiSettings {
    pub watches: WatchSettings,
    pub users: UserSettings,
    /// The key of JSON Web Tokens; tokens are simple ones without it.
    pub jwt: Option<Arc<JwtKey>>,
    /// True if the API is also served as JSON.
    pub has_gateway: bool,
    pub stopping: StopSignal,
}

/// Creates the service of the client URLs. Its clones share the times at which tokens were last used.
pub(crate) fn client_service<C: Consensus>(
    consensus: C,
    now: impl Fn() -> Duration + Send + Sync + 'static,
    settings: ApiSettings,
) -> ListenerService {
    let users = Authenticator::new(settings.users, settings.jwt);
    let gate = RequestGate::new(consensus.clone(), now, users, settings.stopping);
    let bytes_max = consensus.request_limits().max_message_bytes();
    let kv = with_layers(&gate, KvRouter::new(&gate, bytes_max));
    let auth = AuthServer::new(GrpcAdapter::new(&gate, AuthService::new));
    let cluster = ClusterServer::new(GrpcAdapter::new(&gate, ClusterService::new));
    let lock = LockServer::new(GrpcAdapter::new(&gate, ClaimService::new));
    let election = ElectionServer::new(GrpcAdapter::new(&gate, ClaimService::new));
    let lease = LeaseServer::new(GrpcAdapter::new(&gate, LeaseService::new));
    let maintenance = MaintenanceServer::new(GrpcAdapter::new(&gate, MaintenanceService::new));
    let watch = WatchServer::new(watch::WatchAdapter::new(gate.clone(), settings.watches));
    let routes = Routes::new(kv.clone())
        .add_service(with_layers(&gate, HealthServer::new(HealthService::new(&gate))))
        .add_service(with_layers(&gate, auth.max_decoding_message_size(bytes_max)))
        .add_service(with_layers(&gate, cluster.max_decoding_message_size(bytes_max)))
        .add_service(with_layers(&gate, lock.max_decoding_message_size(bytes_max)))
        .add_service(with_layers(&gate, election.max_decoding_message_size(bytes_max)))
        .add_service(with_layers(&gate, lease.max_decoding_message_size(bytes_max)))
        .add_service(with_layers(&gate, maintenance.max_decoding_message_size(bytes_max)))
        .add_service(with_layers(&gate, watch.max_decoding_message_size(bytes_max)));
    let grpc = routes
        .into_axum_router()
        .fallback(unknown_service_response)
        .with_state(());
    let mut pages = http::client_routes(consensus.clone());
    if settings.has_gateway {
        pages = pages.merge(http::gateway::router(consensus, grpc.clone(), move || {
            gate.uses_certificate_names()
        }));
    }
    ListenerService {
        grpc: Some(Arc::new(GrpcServices {
            kv: Box::new(move |request| kv.clone().call(request)),
            all: grpc,
            bytes_max,
        })),
        pages: Some(http::with_not_found_fallback(pages)),
        hosts: None,
        cors: None,
    }
}

/// Makes a gRPC service count its requests, and serve only those that the member's state allows.
fn with_layers<C: Consensus, S>(gate: &RequestGate<C>, service: S) -> MeteredService<AdmittingService<C, S>> {
    let admitting = AdmittingService {
        gate: gate.clone(),
        service,
    };
    MeteredService::new(gate, admitting)
}

/// Creates the service of a `--listen-metrics-urls` listener: health checks and metrics only. Operators leave this
/// listener open to probes and scrapers that have no credentials, so it must never reach the API.
pub(crate) fn monitoring_service<C: Consensus>(consensus: C) -> ListenerService {
    ListenerService {
        grpc: None,
        pages: Some(http::with_not_found_fallback(http::monitoring_routes(consensus))),
        hosts: None,
        cors: None,
    }
}

/// Answers a method of an unknown service with its name, which tonic's own response lacks.
async fn unknown_service_response(uri: Uri) -> Response<Body> {
    let path = uri.path().trim_start_matches('/').replace('/', ".");
    let method = path.trim_prefix("etcdserverpb.");
    to_grpc_status(ApiError::unimplemented(method)).into_http()
}

/// Converts an error to tonic's; code and message stay the same.
fn to_grpc_status(error: ApiError) -> tonic::Status {
    tonic::Status::new(tonic::Code::from_i32(error.code as i32), error.text)
}
