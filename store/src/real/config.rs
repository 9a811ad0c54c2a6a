//! Configuration of a process, and its errors.

use std::io;
use std::path::PathBuf;
use std::time::Duration;

use super::compactor::Retention;
use super::credentials::BCRYPT_COST;
use super::tls::{TlsError, TlsFiles, TlsPolicy};
use super::token_kind::TokenKind;
use super::wal_dir::WalDirError;
use crate::api::TOKEN_TTL;
use crate::consensus::{ENTRIES_KEPT, QUOTA_BYTES, StartError};
use crate::defect::Defects;
use crate::service::RequestLimits;
use crate::wal::WalError;

/// The fate of unsynced writes when the process dies.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum DiskKind {
    /// The system keeps them, unless it dies too.
    #[default]
    Real,
    /// They are lost, as if the machine had lost power: they stay in process memory until they are synced.
    Volatile,
}

/// Configuration of a member; the fields have the meaning of etcd's flags with the same names.
#[derive(Clone, Debug)]
pub struct NodeConfig {
    /// The member's name.
    pub name: String,
    /// The directory of the member's data.
    pub data_dir: PathBuf,
    /// The directory of the log; `None` for `wal` in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// URLs on which it listens for clients.
    pub listen_client_urls: Vec<String>,
    /// URLs that clients are told to use.
    pub advertise_client_urls: Vec<String>,
    /// URLs on which it listens for other members.
    pub listen_peer_urls: Vec<String>,
    /// URLs that other members are told to use; those in `initial_cluster` take precedence.
    pub advertise_peer_urls: Vec<String>,
    /// The names and peer URLs of all members, the same on each.
    pub initial_cluster: Vec<(String, Vec<String>)>,
    /// True if the cluster exists: this member was or will be added to it (`MemberAdd`), and asks the others in
    /// `initial_cluster` for its id.
    pub joins: bool,
    /// True if the member goes on alone from its directory: the others are permanently lost.
    pub forces_new_cluster: bool,
    /// Distinguishes clusters with the same URLs.
    pub cluster_token: String,
    /// Time between a leader's heartbeats in milliseconds.
    pub heartbeat_ms: u64,
    /// The election timeout in milliseconds. An election starts after 1.5 to 2 of these without a heartbeat.
    pub election_ms: u64,
    /// Entries between snapshots.
    pub snapshot_count: u64,
    /// Entries that stay in the log after a snapshot.
    pub entries_kept: u64,
    /// Bytes of keys and values with their history from which puts are refused.
    pub quota_bytes: u64,
    /// The fate of unsynced writes.
    pub disk: DiskKind,
    /// Planted defects.
    pub defects: Defects,
    /// The evidence file; `None` records no evidence.
    pub evidence: Option<PathBuf>,
    /// Number of earlier starts of this member.
    pub incarnation: u32,
    /// Seed of this process's random numbers; `None` draws it from the system.
    pub seed: Option<u64>,
    /// The part of the history to keep; everything if `None`.
    pub retention: Option<Retention>,

    /// URLs for the HTTP pages and the JSON gateway. If there are any, the client URLs serve only gRPC.
    pub client_http_urls: Vec<String>,
    /// True if the API is served as JSON too.
    pub has_gateway: bool,
    /// The hosts that HTTP requests without TLS may name. An empty list and `*` allow all.
    pub host_whitelist: Vec<String>,
    /// The origins from which cross-origin HTTP requests are allowed. `*` allows all.
    pub cors_origins: Vec<String>,
    /// Limits on clients' requests.
    pub limits: RequestLimits,
    /// Limit on the concurrent streams of each client connection.
    pub concurrent_streams_max: Option<u32>,
    /// The time of silence after which a client is pinged, and the time that it has to respond.
    pub keepalive: Option<(Duration, Duration)>,
    /// Interval of progress notifications for watches that request them; `None` for the default.
    pub progress_period: Option<Duration>,

    /// Additional URLs for health and metrics.
    pub metrics_urls: Vec<String>,
    /// True if the metrics leave out the durations of gRPC requests.
    pub basic_metrics: bool,
    /// True if the member sends `READY=1` to `$NOTIFY_SOCKET` when it is ready.
    pub notifies_systemd: bool,

    /// Certificates for `https` URLs of clients.
    pub client_tls: TlsFiles,
    /// Certificates for `https` URLs between members.
    pub peer_tls: TlsFiles,
    /// The certificate and key for connections to other members; `None` for those of `peer_tls`.
    pub peer_client_identity: Option<(PathBuf, PathBuf)>,
    /// Settings for all TLS connections.
    pub tls_policy: TlsPolicy,
    /// The kind of token that a user gets for a password.
    pub tokens: TokenKind,
    /// Time after its last use at which a user's token expires.
    pub token_ttl: Duration,
    /// Cost of a password's bcrypt hash.
    pub bcrypt_cost: u32,
}

impl NodeConfig {
    /// Returns the only member of a new cluster, with etcd's defaults.
    pub fn alone(name: &str, data_dir: PathBuf, client_urls: Vec<String>, peer_urls: Vec<String>) -> Self {
        Self {
            name: name.to_owned(),
            data_dir,
            wal_dir: None,
            listen_client_urls: client_urls.clone(),
            advertise_client_urls: client_urls,
            listen_peer_urls: peer_urls.clone(),
            advertise_peer_urls: peer_urls.clone(),
            initial_cluster: vec![(name.to_owned(), peer_urls)],
            joins: false,
            forces_new_cluster: false,
            cluster_token: "etcd-cluster".to_owned(),
            heartbeat_ms: 100,
            election_ms: 1_000,
            snapshot_count: 100_000,
            entries_kept: ENTRIES_KEPT,
            quota_bytes: QUOTA_BYTES,
            disk: DiskKind::Real,
            defects: Defects::new(),
            evidence: None,
            incarnation: 0,
            seed: None,
            retention: None,
            client_http_urls: Vec::new(),
            has_gateway: true,
            host_whitelist: Vec::new(),
            cors_origins: Vec::new(),
            limits: RequestLimits::default(),
            concurrent_streams_max: None,
            keepalive: None,
            progress_period: None,
            metrics_urls: Vec::new(),
            basic_metrics: false,
            notifies_systemd: false,
            client_tls: TlsFiles::default(),
            peer_tls: TlsFiles::default(),
            peer_client_identity: None,
            tls_policy: TlsPolicy::default(),
            tokens: TokenKind::default(),
            token_ttl: TOKEN_TTL,
            bcrypt_cost: BCRYPT_COST,
        }
    }
}

/// An error that prevents or ends a member's run.
#[derive(Debug, thiserror::Error)]
pub enum NodeError {
    /// The address is in use.
    #[error("cannot listen on {address}: the address is in use; is another node running there?")]
    AddressInUse {
        /// Host and port.
        address: String,
    },
    /// The system does not allow the member to listen there.
    #[error("cannot listen on {address}: {source}")]
    Listen {
        /// Host and port.
        address: String,
        /// The system's error.
        source: io::Error,
    },
    /// The text is not a URL to listen on or connect to.
    #[error("{url:?} is not a URL of the form http://HOST:PORT or https://HOST:PORT")]
    Url {
        /// The text.
        url: String,
    },
    /// Certificates are missing or unusable.
    #[error(transparent)]
    Tls(#[from] TlsError),
    /// The data directory cannot be created or written.
    #[error("cannot use the data folder {}: {source}", path.display())]
    DataDir {
        /// The directory.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// Another process uses the data directory.
    #[error(
        "the data folder {} is in use by another process: stop the node that runs there, or give this one another \
         `--data-dir`",
        path.display()
    )]
    DataDirLocked {
        /// The directory.
        path: PathBuf,
    },
    /// The separate directory of the log cannot be used.
    #[error("cannot use --wal-dir {}: {source}", path.display())]
    WalDir {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: WalDirError,
    },
    /// The evidence file cannot be created.
    #[error("cannot create the file of evidence {}: {source}", path.display())]
    Evidence {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file with the member's identity cannot be read or written.
    #[error("cannot use the member's identity in the data folder {}: {source}", path.display())]
    Identity {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: WalError,
    },
    /// The member joins a cluster, but knows no other member.
    #[error(
        "this member joins a cluster (`--initial-cluster-state existing`) and knows nobody in it: name the members that are \
         there in `--initial-cluster`, as `etcdctl member add` prints them"
    )]
    NobodyToJoin,
    /// Recovery or consensus failed.
    #[error("cannot start from the data folder {}: {source}", path.display())]
    Start {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: StartError,
    },
    /// The running member cannot go on because of a failed disk or server.
    #[error("the node stops: {0}")]
    Failed(String),
}
