//! Optional settings of a member.

use std::path::PathBuf;
use std::time::Duration;

use super::config::ServerSettings;
use super::tls::TlsPolicy;
use super::token_kind::TokenKind;
use crate::defect::TimingDefect;
use crate::service::RequestLimits;

/// The settings of a member that have defaults. [`ServerSettings`] holds some of them, and methods set the others. The
/// methods are named after etcd's flags.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    pub(super) server: ServerSettings,
    pub(super) basic_metrics: bool,
    pub(super) client_http_urls: Vec<String>,
    pub(super) host_whitelist: Vec<String>,
    pub(super) disables_gateway: bool,
    pub(super) tokens: TokenKind,
    pub(super) peer_client_identity: Option<(PathBuf, PathBuf)>,
    pub(super) tls_policy: TlsPolicy,
    pub(super) limits: RequestLimits,
    pub(super) cors_origins: Vec<String>,
    pub(super) concurrent_streams_max: Option<u32>,
    /// The interval and the timeout of pings to clients.
    pub(super) keepalive: Option<(Duration, Duration)>,
    pub(super) notifies_systemd: bool,
    pub(super) timing_defect: Option<TimingDefect>,
}

impl From<ServerSettings> for NodeOptions {
    fn from(server: ServerSettings) -> Self {
        Self {
            server,
            ..Self::default()
        }
    }
}

impl NodeOptions {
    /// Leaves the durations of gRPC requests out of the metrics, as etcd's `--metrics basic` does.
    #[must_use]
    pub fn basic_metrics(self, basic_metrics: bool) -> Self {
        Self { basic_metrics, ..self }
    }

    /// Moves the HTTP pages and the JSON gateway to these URLs. If there are any, the client URLs serve only gRPC.
    #[must_use]
    pub fn listen_client_http_urls(mut self, urls: Vec<String>) -> Self {
        self.client_http_urls = urls;
        self
    }

    /// Limits the hosts that HTTP requests without TLS may name. An empty list and `*` allow all, which is the default.
    #[must_use]
    pub fn host_whitelist(mut self, hosts: Vec<String>) -> Self {
        self.host_whitelist = hosts;
        self
    }

    /// Sets the limits on clients' requests.
    #[must_use]
    pub fn request_limits(self, limits: RequestLimits) -> Self {
        Self { limits, ..self }
    }

    /// Allows cross-origin HTTP requests from these origins, or from all with `*`. By default none is allowed.
    #[must_use]
    pub fn cors(mut self, origins: Vec<String>) -> Self {
        self.cors_origins = origins;
        self
    }

    /// Limits the number of concurrent streams on each client connection. 0, the default, means no limit.
    #[must_use]
    pub fn max_concurrent_streams(mut self, count: u32) -> Self {
        self.concurrent_streams_max = (count > 0).then_some(count);
        self
    }

    /// Pings each client after `interval` of silence, and closes its connection if it does not respond within `timeout`.
    /// As in etcd, a zero for either disables this.
    #[must_use]
    pub fn grpc_keepalive(mut self, interval: Duration, timeout: Duration) -> Self {
        self.keepalive = (!interval.is_zero() && !timeout.is_zero()).then_some((interval, timeout));
        self
    }

    /// Sets whether the API is served as JSON too, which is the default.
    #[must_use]
    pub fn enable_grpc_gateway(mut self, enable: bool) -> Self {
        self.disables_gateway = !enable;
        self
    }

    /// Sets whether the member sends `READY=1` to `$NOTIFY_SOCKET` when it is ready. By default it does not, because it
    /// may be only a part of the service.
    #[must_use]
    pub fn notify_systemd(mut self, notify: bool) -> Self {
        self.notifies_systemd = notify;
        self
    }

    /// Plants a defect of the kind that the configuration cannot hold.
    #[doc(hidden)]
    #[must_use]
    pub fn timing_defect(mut self, defect: Option<TimingDefect>) -> Self {
        self.timing_defect = defect;
        self
    }

    /// Sets the kind of token that a user gets for a password.
    #[must_use]
    pub fn auth_token(mut self, kind: TokenKind) -> Self {
        self.tokens = kind;
        self
    }

    /// Sets the certificate and key for connections to other members. The default is those of the peer listener.
    #[must_use]
    pub fn peer_client_certificate(mut self, cert_file: PathBuf, key_file: PathBuf) -> Self {
        self.peer_client_identity = Some((cert_file, key_file));
        self
    }

    /// Sets whether a member may connect from an address that its certificate does not name. By default it may not.
    #[must_use]
    pub fn peer_skip_client_san_verification(mut self, skip: bool) -> Self {
        self.tls_policy.skips_address_check = skip;
        self
    }

    /// Sets whether TLS 1.3 is disabled, as with `--tls-max-version TLS1.2`.
    #[must_use]
    pub fn only_tls12(mut self, only: bool) -> Self {
        self.tls_policy.only_tls12 = only;
        self
    }
}
