//! A built-in client during one run.

use std::fmt;
use std::hash::{BuildHasher as _, RandomState};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::time::timeout;

use crate::{Api, ClientError, Connection, Endpoint, Options, ServerProfile, Service, Setup};

/// Time limit for a login.
const LOGIN_TIMEOUT: Duration = Duration::from_secs(15);

/// Time limit for the check before the run, which takes about fifty round trips.
const CHECK_TIMEOUT: Duration = Duration::from_secs(30);

/// Time limit for the setup, and for the removal of the run's data.
const SETUP_TIMEOUT: Duration = Duration::from_secs(60);

/// The start of the name of every run. Twelve hexadecimal digits follow it.
pub(crate) const NAME_PREFIX: &str = "tribunal_";

/// Maximum number of other runs that a notice names.
#[cfg(any(feature = "postgres", feature = "mysql", feature = "s3"))]
const LEFTOVERS_SHOWN: usize = 5;

/// Returns a notice about the tables or objects among `names` that belong to other runs than `own`.
#[cfg(any(feature = "postgres", feature = "mysql", feature = "s3"))]
pub(crate) fn leftovers_notice<'a>(kind: &str, own: &str, names: impl Iterator<Item = &'a str>) -> Option<String> {
    let runs = names.filter_map(|name| name.get(..NAME_PREFIX.len() + 12));
    let runs = runs.filter(|run| {
        let digits = run.strip_prefix(NAME_PREFIX);
        *run != own && digits.is_some_and(|digits| digits.bytes().all(|digit| digit.is_ascii_hexdigit()))
    });
    let runs = std::collections::BTreeSet::from_iter(runs);

    let mut shown = Vec::from_iter(runs.iter().take(LEFTOVERS_SHOWN).map(|run| format!("{run}*")));
    shown.extend((runs.len() > LEFTOVERS_SHOWN).then(|| "and more".to_owned()));
    (!runs.is_empty()).then(|| {
        let shown = shown.join(", ");
        format!("found {kind} of other runs: {shown}; a killed run leaves them, so remove them if no run is active")
    })
}

/// Receives a client's number and the statements of its current operation.
pub(crate) type StatementSink = Box<dyn Fn(u32, Vec<String>) + Send + Sync>;

/// The state that the connections of a run share. The run creates it before its servers have addresses, and keeps it
/// to clean up after a start that failed or was interrupted.
pub struct BuiltInClient {
    api: &'static Api,
    options: Options,
    statements: Option<StatementSink>,
    service: OnceLock<Arc<dyn Service>>,
    profile: OnceLock<ServerProfile>,
}

impl BuiltInClient {
    /// Creates the client of a run, and replaces [`Options::name`] with a unique one.
    pub fn new(api: &'static Api, options: Options, statements: Option<StatementSink>) -> Self {
        // Not from the seed: two runs with one seed may use the same server at the same time.
        let name = format!(
            "{NAME_PREFIX}{:012x}",
            RandomState::new().hash_one(std::process::id()) >> 16
        );
        Self {
            api,
            options: Options { name, ..options },
            statements,
            service: OnceLock::new(),
            profile: OnceLock::new(),
        }
    }

    /// Sets the servers. Only the first call has an effect.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid.
    pub fn open(&self, endpoints: Vec<Endpoint>) -> Result<(), ClientError> {
        let service = (self.api.open)(endpoints, &self.options)?;
        self.service.get_or_init(|| service);
        Ok(())
    }

    fn service(&self) -> Result<&dyn Service, ClientError> {
        let service = self.service.get().map(Arc::as_ref);
        service.ok_or_else(|| ClientError::Setting("the client has no server yet".to_owned()))
    }

    /// Calls [`Service::check`].
    ///
    /// # Errors
    /// Returns an error if it fails or takes too long.
    pub async fn check(&self) -> Result<String, ClientError> {
        with_timeout(CHECK_TIMEOUT, self.service()?.check()).await
    }

    /// Calls [`Service::round_trip`].
    pub fn round_trip(&self) -> Option<Duration> {
        self.service.get()?.round_trip()
    }

    /// Calls [`Service::set_up`], and keeps its result.
    ///
    /// # Errors
    /// Returns an error if it fails or takes too long.
    pub async fn set_up(&self) -> Result<(), ClientError> {
        let profile = with_timeout(SETUP_TIMEOUT, self.service()?.set_up_with_profile()).await?;
        self.profile.get_or_init(|| profile);
        Ok(())
    }

    /// Returns the result of the setup, once it has succeeded.
    pub fn setup(&self) -> Option<&Setup> {
        Some(&self.profile()?.setup)
    }

    /// Returns the profile of the server, once the setup has succeeded.
    pub fn profile(&self) -> Option<&ServerProfile> {
        self.profile.get()
    }

    /// Removes the run's data, unless the servers themselves belong to the run.
    ///
    /// # Errors
    /// Returns an error that names what may be left.
    pub async fn tear_down(&self) -> Result<(), ClientError> {
        let Some(service) = self.service.get().filter(|_| !self.options.owns_servers) else {
            return Ok(());
        };
        with_timeout(SETUP_TIMEOUT, service.tear_down()).await.map_err(|error| {
            let name = &self.options.name;
            ClientError::Server(format!(
                "cannot remove the run's data: {error}; remove everything whose name starts with {name}"
            ))
        })
    }

    /// Calls [`Service::connect`].
    ///
    /// # Errors
    /// Returns an error if the server does not accept the connection.
    pub async fn connect(&self, endpoint: usize, client: Option<u32>) -> Result<Box<dyn Connection>, ClientError> {
        with_timeout(LOGIN_TIMEOUT, self.service()?.connect(endpoint, client)).await
    }

    /// Calls [`Service::overlapping_transactions`].
    pub fn overlapping_transactions(&self) -> Option<u64> {
        self.service.get()?.overlapping_transactions()
    }

    /// Calls [`Service::fatal_error`].
    pub fn fatal_error(&self) -> Option<ClientError> {
        self.service.get()?.fatal_error()
    }

    /// Records the statements of a client's current operation.
    pub fn record(&self, client: u32, statements: Vec<String>) {
        if let Some(sink) = self.statements.as_ref().filter(|_| !statements.is_empty()) {
            sink(client, statements);
        }
    }
}

impl fmt::Debug for BuiltInClient {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_tuple(self.api.name).field(&self.options).finish()
    }
}

async fn with_timeout<T>(
    limit: Duration,
    step: impl Future<Output = Result<T, ClientError>>,
) -> Result<T, ClientError> {
    let late = |_| ClientError::Server(format!("the server did not respond within {limit:?}"));
    timeout(limit, step).await.map_err(late)?
}
