//! A listener on a TCP port or a Unix socket, and the sockets that it accepts.

use std::fs;
use std::io::{self, IoSlice};
use std::net::{IpAddr, Ipv4Addr, SocketAddr};
use std::os::unix::fs::FileTypeExt as _;
use std::path::{Path, PathBuf};
use std::pin::Pin;
use std::task::{Context, Poll};
use std::time::{Duration, Instant};

use socket2::{SockRef, TcpKeepalive};
use tokio::io::{AsyncRead, AsyncWrite, ReadBuf};
use tokio::net::{TcpListener, TcpStream, UnixListener, UnixStream};
use tokio::sync::OwnedSemaphorePermit;
use tokio::time::sleep;

use super::config::NodeError;
use super::descriptors::Budget;

/// Pause after an error of the system, such as too many open files.
const PAUSE: Duration = Duration::from_millis(200);

/// Interval at which rejected connections are logged.
const WARNING_PERIOD: Duration = Duration::from_secs(10);

/// Idle time after which the system probes a connection. Without probes, one whose other end has vanished would keep its
/// descriptor permanently.
const KEEPALIVE: Duration = Duration::from_secs(30);

/// A listener that closes the connections for which its budget has no descriptor.
pub(super) struct Listener {
    socket: BoundListener,
    budget: Budget,
    warned_at: Option<Instant>,
}

enum BoundListener {
    Tcp(TcpListener),
    Unix(UnixListener, PathBuf),
}

/// An accepted socket.
pub(crate) struct Socket {
    stream: Stream,
    /// The client's address; the loopback address for a Unix socket.
    pub(super) from: SocketAddr,
    _descriptor: OwnedSemaphorePermit,
}

enum Stream {
    Tcp(TcpStream),
    Unix(UnixStream),
}

impl Listener {
    /// Listens on an `http`, `https`, `unix` or `unixs` URL.
    pub(crate) async fn bind(url: &str, budget: Budget) -> Result<Self, NodeError> {
        let (address, bound) = match socket_path(url) {
            Some(path) => (path.to_owned(), bind_unix(Path::new(path))),
            None => {
                let address = host_and_port(url)?;
                let bound = TcpListener::bind(&address).await.map(BoundListener::Tcp);
                (address, bound)
            }
        };
        let socket = bound.map_err(|source| match source.kind() {
            io::ErrorKind::AddrInUse => NodeError::AddressInUse { address },
            _ => NodeError::Listen { address, source },
        })?;
        Ok(Self::new(socket, budget))
    }

    /// Wraps a listener, without a limit on its connections.
    pub(crate) fn unlimited(listener: TcpListener) -> Self {
        Self::new(BoundListener::Tcp(listener), Budget::unlimited())
    }

    fn new(socket: BoundListener, budget: Budget) -> Self {
        Self {
            socket,
            budget,
            warned_at: None,
        }
    }

    /// Accepts the next connection, despite temporary errors of the system.
    pub(crate) async fn accept(&mut self) -> Socket {
        loop {
            let (stream, from) = match self.socket.accept().await {
                Ok(accepted) => accepted,
                Err(error) if error.kind() == io::ErrorKind::ConnectionAborted => continue,
                Err(error) => {
                    tracing::error!("cannot accept a connection: {error}");
                    sleep(PAUSE).await;
                    continue;
                }
            };
            if let Some(descriptor) = self.budget.try_acquire() {
                return Socket {
                    stream,
                    from,
                    _descriptor: descriptor,
                };
            }

            if self.warned_at.is_none_or(|at| at.elapsed() >= WARNING_PERIOD) {
                self.warned_at = Some(Instant::now());
                tracing::warn!(
                    %from,
                    "too many connections; new ones are closed until others end, or the hard limit on open files is raised"
                );
            }
        }
    }
}

impl BoundListener {
    async fn accept(&self) -> io::Result<(Stream, SocketAddr)> {
        match self {
            Self::Tcp(listener) => {
                let (tcp, from) = listener.accept().await?;
                // Without the first option, responses are delayed. Both can fail only if the client is gone.
                let _ = tcp.set_nodelay(true);
                let _ = SockRef::from(&tcp).set_tcp_keepalive(&TcpKeepalive::new().with_time(KEEPALIVE));
                Ok((Stream::Tcp(tcp), from))
            }
            Self::Unix(listener, _) => {
                let local = SocketAddr::new(IpAddr::V4(Ipv4Addr::LOCALHOST), 0);
                Ok((Stream::Unix(listener.accept().await?.0), local))
            }
        }
    }
}

impl Drop for BoundListener {
    fn drop(&mut self) {
        if let Self::Unix(_, path) = self {
            // The next start removes a socket that remains.
            let _ = fs::remove_file(path);
        }
    }
}

/// Returns the file of a `unix` or `unixs` URL. As in etcd, `unix://localhost:1` names a file in the working directory.
pub(super) fn socket_path(url: &str) -> Option<&str> {
    let path = url.strip_prefix("unix://").or_else(|| url.strip_prefix("unixs://"));
    path.filter(|path| !path.is_empty())
}

/// Replaces the socket that a killed process has left, but neither one that is in use nor any other file.
fn bind_unix(path: &Path) -> io::Result<BoundListener> {
    match fs::symlink_metadata(path) {
        Ok(file) if !file.file_type().is_socket() => {
            return Err(io::Error::other("this file exists, and is not a socket"));
        }
        Ok(_) => {
            let connected = std::os::unix::net::UnixStream::connect(path);
            if connected.is_err_and(|error| error.kind() == io::ErrorKind::ConnectionRefused) {
                fs::remove_file(path)?;
            }
        }
        // Binding reports any error that matters.
        Err(_) => {}
    }
    Ok(BoundListener::Unix(UnixListener::bind(path)?, path.to_owned()))
}

/// Returns the `HOST:PORT` of an `http` or `https` URL.
fn host_and_port(url: &str) -> Result<String, NodeError> {
    let invalid = || NodeError::Url { url: url.to_owned() };
    let address = url.strip_prefix("http://").or_else(|| url.strip_prefix("https://"));
    let address = address.ok_or_else(invalid)?.trim_end_matches('/');
    let (host, port) = address.rsplit_once(':').ok_or_else(invalid)?;
    if host.is_empty() || port.parse::<u16>().is_err() {
        return Err(invalid());
    }
    Ok(address.to_owned())
}

impl Socket {
    /// Waits for the next byte, and returns it without consuming it. Returns `None` at the end of the stream, and for a
    /// Unix socket.
    pub(super) async fn peek(&self) -> io::Result<Option<u8>> {
        let Stream::Tcp(tcp) = &self.stream else {
            return Ok(None);
        };
        let mut byte = [0];
        Ok((tcp.peek(&mut byte).await? > 0).then_some(byte[0]))
    }
}

/// Calls a method of either kind of stream.
macro_rules! either {
    ($socket:expr, $method:ident($($argument:expr),*)) => {
        match &mut $socket.get_mut().stream {
            Stream::Tcp(stream) => Pin::new(stream).$method($($argument),*),
            Stream::Unix(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Socket {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_read(context, buffer))
    }
}

impl AsyncWrite for Socket {
    fn poll_write(self: Pin<&mut Self>, context: &mut Context<'_>, bytes: &[u8]) -> Poll<io::Result<usize>> {
        either!(self, poll_write(context, bytes))
    }

    fn poll_write_vectored(
        self: Pin<&mut Self>,
        context: &mut Context<'_>,
        slices: &[IoSlice<'_>],
    ) -> Poll<io::Result<usize>> {
        either!(self, poll_write_vectored(context, slices))
    }

    fn is_write_vectored(&self) -> bool {
        true
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_shutdown(context))
    }
}

#[cfg(test)]
mod tests {

    use super::*;

    #[test]
    fn tcp_urls_need_host_and_port() {
        assert_eq!(host_and_port("http://127.0.0.1:2379").expect("a URL"), "127.0.0.1:2379");
        assert_eq!(host_and_port("https://[::1]:1/").expect("a URL"), "[::1]:1");
        for wrong in [
            "127.0.0.1:1",
            "http://127.0.0.1",
            "http://:1",
            "http://h:p",
            "ftp://h:1",
            "unix://",
        ] {
            assert!(host_and_port(wrong).is_err(), "{wrong}");
        }
    }

    #[tokio::test]
    async fn unix_listener_replaces_only_a_stale_socket() {
        let directory = tempfile::tempdir().expect("a directory");
        let path = directory.path().join("socket");
        let url = format!("unix://{}", path.display());
        let bind = || Listener::bind(&url, Budget::unlimited());

        drop(std::os::unix::net::UnixListener::bind(&path).expect("bound"));
        let listener = bind().await.expect("the socket is stale");
        assert!(matches!(bind().await, Err(NodeError::AddressInUse { .. })));
        drop(listener);
        assert!(!path.exists());

        fs::write(&path, "data").expect("written");
        assert!(matches!(bind().await, Err(NodeError::Listen { .. })));
        assert_eq!(fs::read(&path).expect("kept"), b"data");
    }
}
