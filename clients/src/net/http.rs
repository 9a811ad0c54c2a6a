//! One HTTP/1.1 connection, which never repeats a request or follows a redirect.

use std::error::Error as _;
use std::pin::pin;

use bytes::Bytes;
use futures_util::FutureExt as _;
use futures_util::future::{Either, select};
use http_body_util::{BodyExt as _, Full, LengthLimitError, Limited};
use hyper::client::conn::http1;
use hyper::{Request, Response};
use hyper_util::rt::TokioIo;

use super::Stream;

/// Maximum size of a response. A page of 1,000 versions from S3, or a set of 100,000 numbers, has less than a megabyte.
pub const RESPONSE_BYTES_MAX: usize = 8 << 20;

/// The reason why there is no complete response.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum HttpError {
    /// The connection broke, or the server does not speak HTTP.
    #[error(transparent)]
    Protocol(#[from] hyper::Error),
    /// The body broke off.
    #[error(transparent)]
    Body(Box<dyn std::error::Error + Send + Sync>),
    /// The body exceeds [`RESPONSE_BYTES_MAX`].
    #[error("the response is larger than {} MiB", RESPONSE_BYTES_MAX >> 20)]
    TooLarge,
}

/// The reason why an idle connection cannot take another request.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum IdleEnd {
    Closed,
    UnrequestedData,
}

impl IdleEnd {
    fn of(result: &hyper::Result<()>) -> Self {
        match result {
            // hyper has no predicate for this error. That of a broken socket has a source.
            Err(error) if error.source().is_none() && !error.is_incomplete_message() => Self::UnrequestedData,
            _ => Self::Closed,
        }
    }
}

/// An open connection. It has no task of its own, so that dropping it closes the socket at once.
pub struct HttpConnection {
    sender: http1::SendRequest<Full<Bytes>>,
    driver: http1::Connection<TokioIo<Stream>, Full<Bytes>>,
}

impl HttpConnection {
    /// Starts HTTP on a stream.
    ///
    /// # Errors
    /// Returns an error if the stream is broken.
    pub async fn new(stream: Stream) -> Result<Self, HttpError> {
        // Handwritten servers often look for `Content-Length` in exactly that spelling.
        let handshake = http1::Builder::new()
            .title_case_headers(true)
            .handshake(TokioIo::new(stream));
        let (sender, driver) = handshake.await?;
        Ok(Self { sender, driver })
    }

    /// Returns the connection, unless the server has closed it.
    pub(crate) fn if_open(self) -> Option<Self> {
        self.check_idle().ok()
    }

    /// Like [`HttpConnection::if_open`], with the reason.
    pub fn check_idle(mut self) -> Result<Self, IdleEnd> {
        match (&mut self.driver).now_or_never() {
            None => Ok(self),
            Some(result) => Err(IdleEnd::of(&result)),
        }
    }

    /// Sends a request. Returns the response, and the connection if it can take another request.
    ///
    /// # Errors
    /// Returns an error if no complete response arrives. The server may still have received the request.
    pub async fn send(self, request: Request<Bytes>) -> Result<(Response<Bytes>, Option<Self>), HttpError> {
        let (response, connection) = self.exchange(request).await?;
        Ok((response, connection.ok()))
    }

    /// Like [`HttpConnection::send`], with the reason why the connection cannot take another request.
    pub async fn exchange(
        self,
        request: Request<Bytes>,
    ) -> Result<(Response<Bytes>, Result<Self, IdleEnd>), HttpError> {
        let Self { mut sender, driver } = self;
        let has_body = !request.body().is_empty();

        let (response, driver) = match select(pin!(send_and_read_response(&mut sender, request)), driver).await {
            Either::Left((response, driver)) => (response?, Ok(driver)),
            // The response may be complete even though the server has closed the connection.
            Either::Right((ended, exchange)) => (exchange.await?, Err(IdleEnd::of(&ended))),
        };

        // A server that rejects a request without reading its body may close the connection unannounced, as MinIO does.
        let is_reusable = response.status().is_success() || !has_body;
        let connection =
            driver.and_then(|driver| is_reusable.then_some(Self { sender, driver }).ok_or(IdleEnd::Closed));
        Ok((response, connection))
    }
}

async fn send_and_read_response(
    sender: &mut http1::SendRequest<Full<Bytes>>,
    request: Request<Bytes>,
) -> Result<Response<Bytes>, HttpError> {
    sender.ready().await?;
    let (head, body) = sender.send_request(request.map(Full::new)).await?.into_parts();

    match Limited::new(body, RESPONSE_BYTES_MAX).collect().await {
        Ok(body) => Ok(Response::from_parts(head, body.to_bytes())),
        Err(error) if error.is::<LengthLimitError>() => Err(HttpError::TooLarge),
        Err(error) => Err(HttpError::Body(error)),
    }
}
