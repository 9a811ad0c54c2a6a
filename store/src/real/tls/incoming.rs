//! The connections of a listener, each after its handshake.
//!
//! Handshakes run concurrently, so that a silent client delays no one.

use std::io;
use std::net::SocketAddr;
use std::time::Duration;

use futures_util::stream::{FuturesUnordered, StreamExt as _};
use futures_util::{Stream, stream};
use rustls::InvalidMessage;
use tokio::io::AsyncWriteExt as _;
use tokio::time::timeout;
use tokio_rustls::TlsAcceptor;
use tokio_rustls::server::TlsStream;

use super::rejection_log::RejectionLog;
use super::{Acceptor, Connection, Side, address};
use crate::real::listener::{Listener, Socket};

/// Maximum time of a handshake: more than one across the world takes.
const HANDSHAKE_MAX: Duration = Duration::from_secs(10);

/// Maximum number of concurrent handshakes. More clients wait in the system's queue.
const HANDSHAKES_MAX: usize = 1024;

/// The response to clients that do not use TLS.
const NO_TLS: &[u8] = b"HTTP/1.0 400 Bad Request\r\n\r\nClient sent an HTTP request to an HTTPS server.\n";

/// Returns the connections of a listener, with TLS if there is an acceptor.
pub(in crate::real) fn accept_connections(
    listener: Listener,
    side: Side,
    acceptor: Option<Acceptor>,
) -> impl Stream<Item = Result<Connection, !>> + Send {
    let refusals = RejectionLog::new(side);
    let state = (listener, acceptor, refusals, FuturesUnordered::new());
    stream::unfold(state, |(mut listener, acceptor, refusals, mut handshakes)| async move {
        loop {
            let has_room = handshakes.len() < HANDSHAKES_MAX;
            let socket = tokio::select! {
                socket = listener.accept(), if has_room => socket,
                Some(finished) = handshakes.next(), if !handshakes.is_empty() => {
                    match finished {
                        (_, Ok(connection)) => return Some((Ok(connection), (listener, acceptor, refusals, handshakes))),
                        (from, Err(error)) => refusals.log_incoming_failure(from, &error),
                    }
                    continue;
                }
            };
            match &acceptor {
                None => {
                    return Some((
                        Ok(Connection::Plain(socket)),
                        (listener, acceptor, refusals, handshakes),
                    ));
                }
                Some(acceptor) => handshakes.push(handshake_with_timeout(acceptor.clone(), socket)),
            }
        }
    })
}

async fn handshake_with_timeout(acceptor: Acceptor, socket: Socket) -> (SocketAddr, io::Result<Connection>) {
    let from = socket.from;
    let connection = match timeout(HANDSHAKE_MAX, handshake(&acceptor, socket)).await {
        Ok(Ok(stream)) => Ok(Connection::Secure(Box::new(stream))),
        Ok(Err(error)) => Err(error),
        Err(_) => Err(io::ErrorKind::TimedOut.into()),
    };
    (from, connection)
}

/// Performs the handshake. A connection that begins with a letter is HTTP, and gets a response in HTTP, as from a
/// server in Go.
async fn handshake(acceptor: &Acceptor, mut socket: Socket) -> io::Result<TlsStream<Socket>> {
    let from = socket.from;
    if socket.peek().await?.is_some_and(|first| first.is_ascii_uppercase()) {
        socket.write_all(NO_TLS).await?;
        return Err(io::Error::other(rustls::Error::InvalidMessage(
            InvalidMessage::InvalidContentType,
        )));
    }
    let stream = TlsAcceptor::from(acceptor.config()?).accept(socket).await?;
    let shown = stream.get_ref().1.peer_certificates().and_then(<[_]>::first);
    acceptor.limits.check_allowed_names(shown).map_err(io::Error::other)?;
    if let Some(certificate) = shown.filter(|_| acceptor.checks_address) {
        address::verify_peer_address(certificate, from.ip()).await?;
    }
    Ok(stream)
}
