//! The gRPC services: thin adapters between tonic and [`crate::service`], which does not depend on tonic.
//!
//! Methods that are not registered here are answered with *unimplemented* and their name.
//!
//! The following metadata is read: `tribunal-operation` identifies the client's operation in evidence; `grpc-timeout`
//! becomes the deadline; `hasleader` requests a refusal while the member knows no leader (etcd's `WithRequireLeader`);
//! `token` identifies the user (`users`).

mod adapter;
mod auth;
mod claim;
mod cluster;
mod depth;
mod gate;
mod http;
mod kv;
mod large;
mod lease;
mod maintenance;
mod observed;
mod users;
mod watch;

use std::time::Duration;

use axum::body::Body;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderMap, HeaderValue, Response, Uri};
use tonic::service::Routes;
use tribunal_proto::etcdserverpb::auth_server::AuthServer;
use tribunal_proto::etcdserverpb::cluster_server::ClusterServer;
use tribunal_proto::etcdserverpb::kv_server::KvServer;
use tribunal_proto::etcdserverpb::lease_server::LeaseServer;
use tribunal_proto::etcdserverpb::maintenance_server::MaintenanceServer;
use tribunal_proto::etcdserverpb::watch_server::WatchServer;
use tribunal_proto::v3electionpb::election_server::ElectionServer;
use tribunal_proto::v3lockpb::lock_server::LockServer;

use crate::service::{
    ApiError, AuthService, ClaimService, ClusterService, Consensus, KvService, LeaseService, MaintenanceService,
    WatchSettings,
};

pub use gate::{CertificateName, OPERATION_KEY};
pub use users::{Credentials, Later, TOKEN_TTL, UserSettings};

use adapter::Adapter;
use depth::Bounded;
use gate::Gate;
use large::Offloaded;
pub(crate) use observed::GrpcMetrics;
use observed::Observed;

/// Maximum size in bytes of a message from a client: etcd's limit of a request and its allowance for overhead, so that
/// a request slightly above the limit gets etcd's own error.
pub const MESSAGE_BYTES_MAX: usize = crate::service::validate::REQUEST_BYTES_MAX + (512 << 10);

/// Creates all services on a member's client URL. `now` is the node's [`tribunal_env::Clock::monotonic`].
pub fn router<C: Consensus>(consensus: C, now: impl Fn() -> Duration + Send + Sync + 'static) -> Routes {
    router_with(consensus, now, WatchSettings::default(), UserSettings::default())
}

/// Like [`router`], with settings for watches and users.
pub fn router_with<C: Consensus>(
    consensus: C,
    now: impl Fn() -> Duration + Send + Sync + 'static,
    watches: WatchSettings,
    users: UserSettings,
) -> Routes {
    let gate = Gate::new(consensus.clone(), now, users);
    let kv = KvServer::new(Adapter::new(&gate, KvService::new));
    let auth = AuthServer::new(Adapter::new(&gate, AuthService::new));
    let cluster = ClusterServer::new(Adapter::new(&gate, ClusterService::new));
    let lock = LockServer::new(Adapter::new(&gate, ClaimService::new));
    let election = ElectionServer::new(Adapter::new(&gate, ClaimService::new));
    let lease = LeaseServer::new(Adapter::new(&gate, LeaseService::new));
    let maintenance = MaintenanceServer::new(Adapter::new(&gate, MaintenanceService::new));
    let watch = WatchServer::new(watch::Adapter::new(gate.clone(), watches));
    let kv = Offloaded(
        consensus.clone(),
        Bounded(kv.max_decoding_message_size(MESSAGE_BYTES_MAX)),
    );
    let routes = Routes::new(Observed::new(&gate, kv))
        .add_service(Observed::new(&gate, auth.max_decoding_message_size(MESSAGE_BYTES_MAX)))
        .add_service(Observed::new(
            &gate,
            cluster.max_decoding_message_size(MESSAGE_BYTES_MAX),
        ))
        .add_service(Observed::new(&gate, lock.max_decoding_message_size(MESSAGE_BYTES_MAX)))
        .add_service(Observed::new(
            &gate,
            election.max_decoding_message_size(MESSAGE_BYTES_MAX),
        ))
        .add_service(Observed::new(&gate, lease.max_decoding_message_size(MESSAGE_BYTES_MAX)))
        .add_service(Observed::new(
            &gate,
            maintenance.max_decoding_message_size(MESSAGE_BYTES_MAX),
        ))
        .add_service(Observed::new(&gate, watch.max_decoding_message_size(MESSAGE_BYTES_MAX)));
    Routes::from(http::add_to(routes.into_axum_router(), consensus).fallback(unknown))
}

/// Creates the routes of a `--listen-metrics-urls` listener: health checks and metrics only. Operators leave this
/// listener open to probes and scrapers that have no credentials, so it must never reach the API.
pub(crate) fn monitoring_router<C: Consensus>(consensus: C) -> Routes {
    Routes::from(http::monitoring(consensus).fallback(|| std::future::ready(http::no_page())))
}

/// Answers a method of an unknown service with its name, which tonic's own answer lacks. A request that is not gRPC
/// gets a 404 page.
async fn unknown(uri: Uri, headers: HeaderMap) -> Response<Body> {
    let is_grpc = |value: &HeaderValue| value.as_bytes().starts_with(b"application/grpc");
    if !headers.get(CONTENT_TYPE).is_some_and(is_grpc) {
        return http::no_page();
    }
    let path = uri.path().trim_start_matches('/').replace('/', ".");
    let method = path.strip_prefix("etcdserverpb.").unwrap_or(&path);
    status(ApiError::unimplemented(method)).into_http()
}

/// Converts an error to tonic's; code and message stay the same.
fn status(error: ApiError) -> tonic::Status {
    tonic::Status::new(tonic::Code::from_i32(error.code as i32), error.text)
}
