//! The addresses at which a connection string reaches its server.

use std::fmt;
use std::io;
use std::os::linux::net::SocketAddrExt as _;
use std::os::unix::net::SocketAddr;
use std::path::PathBuf;
use std::sync::atomic::{AtomicUsize, Ordering};
use std::time::Duration;

use tokio::net::UnixStream;
use tokio::time::timeout;

use super::wire::{SqlError, broken_connection_error};
use crate::net::Stream;
use crate::{ClientError, Endpoint};

/// Time limit for a login, which all addresses of a server share.
const CONNECT_TIMEOUT: Duration = Duration::from_secs(10);

/// One way to reach a server.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) enum Address {
    Tcp {
        /// The name that the certificate must have.
        host: String,
        /// The IP address to connect to, or else the same name.
        dialed: String,
        port: u16,
    },
    /// A Unix socket. A name that starts with `@` is in the abstract namespace.
    Socket(PathBuf),
}

impl Address {
    pub(crate) fn tcp(host: &str, port: u16) -> Self {
        Self::Tcp {
            host: host.to_owned(),
            dialed: host.to_owned(),
            port,
        }
    }

    pub(crate) fn is_socket(&self) -> bool {
        matches!(self, Self::Socket(_))
    }

    /// Returns the name of the host, for TLS.
    pub(crate) fn host(&self) -> &str {
        match self {
            Self::Tcp { host, .. } => host,
            Self::Socket(_) => "localhost",
        }
    }

    pub(crate) async fn dial(&self, endpoint: &Endpoint) -> io::Result<Stream> {
        match self {
            Self::Tcp { dialed, port, .. } => Ok(Box::new(endpoint.dial(dialed, *port).await?)),
            Self::Socket(path) => {
                let path = match path.to_str().and_then(|path| path.strip_prefix('@')) {
                    Some(name) => SocketAddr::from_abstract_name(name)?,
                    None => SocketAddr::from_pathname(path)?,
                };
                Ok(Box::new(UnixStream::connect_addr(&path.into()).await?))
            }
        }
    }
}

impl fmt::Display for Address {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self {
            Self::Tcp { dialed, port, .. } => write!(f, "{dialed}:{port}"),
            Self::Socket(path) => path.display().fmt(f),
        }
    }
}

/// Pairs a list of hosts with a list of ports. One port applies to all hosts.
pub(super) fn hosts_with_ports<'a>(
    hosts: &'a str,
    ports: &str,
    usual: u16,
) -> Result<Vec<(&'a str, u16)>, ClientError> {
    let port = |text: &str| match text.trim() {
        "" => Some(usual),
        digits => digits.parse().ok().filter(|port| *port != 0),
    };
    let ports: Option<Vec<u16>> = ports.split(',').map(port).collect();
    let ports = ports.ok_or_else(|| ClientError::Setting("the port must be a number from 1 to 65535".to_owned()))?;

    let hosts = Vec::from_iter(hosts.split(',').map(str::trim));
    if ports.len() != 1 && ports.len() != hosts.len() {
        return Err(ClientError::Setting("give one port, or one for each host".to_owned()));
    }
    Ok(hosts.into_iter().zip(ports.into_iter().cycle()).collect())
}

/// The addresses of one connection string, of which the first suitable one is used.
pub(super) struct CandidateAddresses {
    pub addresses: Vec<Address>,
    /// The user's time limit for each address.
    pub timeout: Option<Duration>,
    /// The index of the last address that worked. It is tried first, so that all clients use the same server.
    last_used: AtomicUsize,
}

/// The result of a login at one address.
#[cfg_attr(not(feature = "postgres"), expect(dead_code, reason = "MySQL uses the first server"))]
pub(super) enum LoginAttempt<T> {
    Suitable(T),
    /// The connection is used only if no other server is suitable.
    SecondChoice(T),
    Unsuitable(&'static str),
}

impl CandidateAddresses {
    pub(crate) fn new(addresses: Vec<Address>, timeout: Option<Duration>) -> Self {
        Self {
            addresses,
            timeout,
            last_used: AtomicUsize::new(0),
        }
    }

    /// Calls `log_in` with the index of each address, until one is suitable.
    pub(crate) async fn connect<T, F>(&self, log_in: impl Fn(usize) -> F) -> Result<T, SqlError>
    where
        F: Future<Output = Result<LoginAttempt<T>, SqlError>>,
    {
        let count = self.addresses.len();
        let share = CONNECT_TIMEOUT / count as u32;
        let limit = self.timeout.map_or(share, |own| own.min(share));
        let first = self.last_used.load(Ordering::Relaxed);

        let mut second_choice = None;
        let mut errors = Vec::new();
        for index in (first..count).chain(0..first) {
            let result = timeout(limit, log_in(index)).await;
            let error = match result
                .unwrap_or_else(|_| Err(broken_connection_error(format!("no response within {limit:?}"))))
            {
                Ok(LoginAttempt::Suitable(connection)) => {
                    self.last_used.store(index, Ordering::Relaxed);
                    return Ok(connection);
                }
                Ok(LoginAttempt::SecondChoice(connection)) => {
                    second_choice = second_choice.or(Some(connection));
                    continue;
                }
                Ok(LoginAttempt::Unsuitable(reason)) => broken_connection_error(reason),
                // As in libpq, a rejected login ends the search, unless the server is only starting or stopping.
                Err(error @ SqlError::Server { .. }) if !error.is_one_of(&["57P03"]) && second_choice.is_none() => {
                    return Err(error);
                }
                Err(error) => error,
            };
            errors.push(format!("{}: {error}", self.addresses[index]));
        }
        second_choice.ok_or_else(|| broken_connection_error(errors.join("; ")))
    }
}
