//! A connection of a client or a member, with or without TLS.

use std::io::{self, IoSlice};
use std::pin::Pin;
use std::task::{Context, Poll};

use tokio::io::{AsyncBufReadExt as _, AsyncRead, AsyncWrite, ReadBuf};
use tokio_rustls::server::TlsStream;
use tonic::transport::server::Connected;

use super::name::common_name;
use crate::api::CertificateName;
use crate::real::listener::Socket;

/// An accepted connection.
pub(crate) enum Connection {
    /// A connection without encryption.
    Plain(Socket),
    /// A TLS connection after its handshake.
    Secure(Box<TlsStream<Socket>>),
}

impl Connection {
    /// Waits for the next byte, and returns it without consuming it. Returns `None` at the end of the stream.
    pub(crate) async fn peek(&mut self) -> io::Result<Option<u8>> {
        match self {
            Self::Plain(socket) => socket.peek().await,
            Self::Secure(stream) => Ok(stream.fill_buf().await?.first().copied()),
        }
    }
}

impl Connected for Connection {
    type ConnectInfo = CertificateName;

    fn connect_info(&self) -> CertificateName {
        let name = match self {
            Self::Plain(_) => None,
            Self::Secure(stream) => {
                let certificates = stream.get_ref().1.peer_certificates();
                certificates.and_then(|chain| common_name(chain.first()?))
            }
        };
        CertificateName(name.map(Into::into))
    }
}

/// Calls a method of either kind of stream.
macro_rules! either {
    ($connection:expr, $method:ident($($argument:expr),*)) => {
        match $connection.get_mut() {
            Self::Plain(stream) => Pin::new(stream).$method($($argument),*),
            Self::Secure(stream) => Pin::new(stream).$method($($argument),*),
        }
    };
}

impl AsyncRead for Connection {
    fn poll_read(self: Pin<&mut Self>, context: &mut Context<'_>, buffer: &mut ReadBuf<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_read(context, buffer))
    }
}

impl AsyncWrite for Connection {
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
        match self {
            Self::Plain(stream) => stream.is_write_vectored(),
            Self::Secure(stream) => stream.is_write_vectored(),
        }
    }

    fn poll_flush(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_flush(context))
    }

    fn poll_shutdown(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<io::Result<()>> {
        either!(self, poll_shutdown(context))
    }
}
