//! Built-in clients, which test a server through its own wire protocol.
//!
//! Each client is an [`Api`] behind a cargo feature. It turns the requests of the client protocol into calls to the
//! server, and never retries one. Its caller applies all timeouts.
#![doc(hidden)]
#![cfg_attr(
    not(all(feature = "postgres", feature = "mysql", feature = "s3")),
    allow(dead_code, unused_imports, reason = "the other clients use the rest")
)]
#![expect(
    clippy::disallowed_methods,
    reason = "these clients talk to real servers, in real time"
)]

#[cfg(feature = "net")]
pub mod net;
mod redact;
mod run;
#[cfg(feature = "s3")]
mod s3;
#[cfg(any(feature = "postgres", feature = "mysql"))]
mod sql;
mod url;

use std::sync::Arc;
use std::time::Duration;
use std::{fmt, io};

use futures_util::future::BoxFuture;
use tokio::net::TcpStream;
use tribunal_maelstrom::Body;
pub use tribunal_secrets::Secret;

pub use self::redact::{has_secret, is_redacted_option, redact_argument, redact_message, without_secrets};
pub use self::run::BuiltInClient;
pub use self::url::{Url, UrlError};

/// The clients in this build.
pub static APIS: &[&Api] = &[
    #[cfg(feature = "postgres")]
    &sql::postgres::API,
    #[cfg(feature = "mysql")]
    &sql::mysql::API,
    #[cfg(feature = "s3")]
    &s3::API,
];

/// A protocol for which Tribunal has a client.
#[derive(Debug)]
pub struct Api {
    /// The value of `api` in a system file.
    pub name: &'static str,
    /// The schemes of its URLs.
    pub schemes: &'static [&'static str],
    /// The default of `url` in a system file.
    pub node_url: &'static str,
    /// The workloads that it runs, each with its functions. The first is the default.
    pub workloads: &'static [(&'static str, &'static [&'static str])],
    /// The default number of operations per second.
    pub rate: f64,
    /// The default number of keys.
    pub keys: u32,
    /// The default number of clients.
    pub clients: u32,
    /// Reads the settings and credentials of the endpoints, without connecting to them.
    pub open: Open,
}

/// The type of [`Api::open`].
pub type Open = fn(Vec<Endpoint>, &Options) -> Result<Arc<dyn Service>, ClientError>;

impl Api {
    /// Returns the client with this name.
    pub fn named(name: &str) -> Option<&'static Self> {
        APIS.iter().copied().find(|api| api.name == name)
    }

    /// Returns true if its requests have an isolation level.
    pub fn has_isolation(&self) -> bool {
        self.workloads.iter().any(|(_, functions)| functions.contains(&"txn"))
    }

    /// Returns the client for a URL.
    ///
    /// # Errors
    /// Returns an error if no client has its scheme.
    pub fn of(url: &Url) -> Result<&'static Self, UrlError> {
        let found = APIS.iter().find(|api| api.schemes.contains(&url.scheme.as_str()));
        found.copied().ok_or(UrlError::Scheme)
    }
}

/// The settings of a run that a client needs.
#[derive(Clone, Debug, Default)]
pub struct Options {
    /// The seed, from which a client derives its variations.
    pub seed: u64,
    /// A name that no other run has. The name of everything that the run creates starts with it.
    pub name: String,
    /// The name of the workload.
    pub workload: String,
    /// The isolation level that transactions request, if the user chose one.
    pub isolation: Option<Isolation>,
    /// True if Tribunal started the servers for this run.
    pub owns_servers: bool,
    /// True if clients move to the leader, so that a replica must reject them.
    pub needs_primary: bool,
}

/// An isolation level of SQL.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub enum Isolation {
    /// `READ UNCOMMITTED`
    ReadUncommitted,
    /// `READ COMMITTED`
    ReadCommitted,
    /// `REPEATABLE READ`
    RepeatableRead,
    /// `SERIALIZABLE`
    Serializable,
}

impl Isolation {
    /// All levels, from the weakest to the strongest.
    pub const ALL: [Self; 4] = [
        Self::ReadUncommitted,
        Self::ReadCommitted,
        Self::RepeatableRead,
        Self::Serializable,
    ];

    /// Returns the name in flags.
    pub fn name(self) -> &'static str {
        match self {
            Self::ReadUncommitted => "read-uncommitted",
            Self::ReadCommitted => "read-committed",
            Self::RepeatableRead => "repeatable-read",
            Self::Serializable => "serializable",
        }
    }

    /// Returns the name in SQL.
    pub fn sql(self) -> String {
        self.name().replace('-', " ").to_uppercase()
    }

    /// Returns the level with this name in flags or in SQL.
    pub fn named(name: &str) -> Option<Self> {
        let name = name.to_lowercase().replace([' ', '_'], "-");
        Self::ALL.into_iter().find(|level| level.name() == name)
    }
}

/// A function that returns the value of an environment variable.
#[cfg(any(feature = "postgres", feature = "mysql", feature = "s3"))]
type EnvVarLookup<'a> = &'a dyn Fn(&str) -> Option<String>;

/// A function that connects to the client port of a node.
pub type Dial = Arc<dyn Fn() -> BoxFuture<'static, io::Result<TcpStream>> + Send + Sync>;

/// One server, and the way to reach it.
#[derive(Clone)]
pub struct Endpoint {
    /// Its address and settings.
    pub url: Url,
    /// Replaces the address in the URL, for a node of a system file.
    pub node: Option<Dial>,
}

impl Endpoint {
    /// Opens a connection to the node, or else to `host` and `port`.
    ///
    /// # Errors
    /// Returns an error if the server does not accept it.
    pub async fn dial(&self, host: &str, port: u16) -> io::Result<TcpStream> {
        let stream = match &self.node {
            Some(dial) => dial().await?,
            None => TcpStream::connect((host, port)).await?,
        };
        stream.set_nodelay(true)?;
        Ok(stream)
    }
}

impl fmt::Debug for Endpoint {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.url.fmt(f)
    }
}

/// The servers of one run.
pub trait Service: Send + Sync {
    /// Checks the login and the permissions, and leaves nothing behind. Returns the server's name and version.
    fn check(&self) -> BoxFuture<'_, Result<String, ClientError>>;

    /// Returns the time of a round trip to the primary, if [`Service::check`] has measured it.
    fn round_trip(&self) -> Option<Duration> {
        None
    }

    /// Finds out what the server supports, and creates what the run needs. It is safe to repeat.
    fn set_up(&self) -> BoxFuture<'_, Result<Setup, ClientError>>;

    /// Does the same as [`Service::set_up`], and returns more about the server.
    fn set_up_with_profile(&self) -> BoxFuture<'_, Result<ServerProfile, ClientError>> {
        Box::pin(async {
            Ok(ServerProfile {
                setup: self.set_up().await?,
                ..ServerProfile::default()
            })
        })
    }

    /// Removes everything that [`Service::set_up`] and the connections may have created.
    fn tear_down(&self) -> BoxFuture<'_, Result<(), ClientError>>;

    /// Returns how many transactions began while the server had another one open, or `None` if the workload does not
    /// test isolation.
    fn overlapping_transactions(&self) -> Option<u64> {
        None
    }

    /// Returns the reason why the run cannot go on although the server is healthy, such as a quota that it has used up.
    fn fatal_error(&self) -> Option<ClientError> {
        None
    }

    /// Connects a client of the workload to the endpoint with this index. Without a client number, the connection is
    /// for the requests `ready`, `leader` and `holds`.
    fn connect(&self, endpoint: usize, client: Option<u32>) -> BoxFuture<'_, Result<Box<dyn Connection>, ClientError>>;
}

/// A connection that performs one request at a time. It is dropped if a call does not finish.
pub trait Connection: Send {
    /// Performs a request of the client protocol, and returns its response or error.
    fn call<'a>(&'a mut self, request: &'a Body) -> BoxFuture<'a, Body>;

    /// Returns false if the next request needs a new connection.
    fn is_open(&self) -> bool;

    /// Returns true if the call that did not finish can have no effect, once the connection is dropped.
    fn is_harmless_to_abandon(&self) -> bool {
        false
    }

    /// Returns the statements that were sent since the last call of this method.
    fn take_statements(&mut self) -> Vec<String> {
        Vec::new()
    }
}

/// What a client found out about the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Setup {
    /// The server's name and version.
    pub server: String,
    /// The consistency model that the server promises for the workload, unless it is the strongest one.
    pub consistency: Option<&'static str>,
    /// Facts for the report, such as the statements that the server supports.
    pub notes: Vec<String>,
    /// The optional functions of the workload that the run does without.
    pub unsupported: Vec<&'static str>,
}

/// A [`Setup`], with what else a run needs to know about the server.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
#[non_exhaustive]
pub struct ServerProfile {
    /// The server's name, promise and functions.
    pub setup: Setup,
    /// Lines that the user should see when the run starts, such as the names of its tables.
    pub notices: Vec<String>,
    /// True if transactions can read ranges of keys.
    pub has_ranges: bool,
    /// True if the server may reject a conditional write only when its condition is false.
    pub has_exact_conditions: bool,
    /// Present if some read-only transactions run on replicas.
    pub replica_reads: Option<ReplicaReads>,
}

/// The replicas of a run, whose reads may be stale.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct ReplicaReads {
    /// For each endpoint, true if it is a replica.
    pub is_replica: Vec<bool>,
    /// The consistency model of the transactions that run on primaries.
    pub primary_consistency: &'static str,
}

/// The reason why a server cannot be used. No variant contains a secret.
#[derive(Debug, thiserror::Error)]
pub enum ClientError {
    /// The URL is invalid.
    #[error(transparent)]
    Url(#[from] UrlError),
    /// A setting is invalid, or a file that it names cannot be read.
    #[error("{0}")]
    Setting(String),
    /// The server does not have the requested isolation level.
    #[error("{0}")]
    UnsupportedLevel(String),
    /// The server cannot be reached, or rejected a request.
    #[error("{0}")]
    Server(String),
}
