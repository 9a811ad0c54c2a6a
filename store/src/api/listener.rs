//! The service of a listener, which decides whether a request is gRPC or plain HTTP.
//!
//! Source: etcd, `server/embed/serve.go`.

use std::sync::Arc;
use std::task::{Context, Poll};

use axum::body::{Body, Bytes, HttpBody};
use axum::http::header::{CONTENT_TYPE, HOST};
use axum::http::uri::Authority;
use axum::http::{Method, Request, Response, StatusCode, Version};
use axum::routing::future::RouteFuture;
use axum::{BoxError, Router};
use futures_util::TryFutureExt as _;
use futures_util::future::{BoxFuture, Either, ready};
use tower::Service;

use super::{cors, framing, http, kv};

type GrpcFuture = BoxFuture<'static, Result<Response<tonic::body::Body>, !>>;

/// The gRPC services of a listener.
pub(super) struct GrpcServices {
    pub all: Router,
    /// The service `KV`. Most requests are for it, so they bypass the router unless they are compressed.
    pub kv: Box<dyn Fn(Request<tonic::body::Body>) -> GrpcFuture + Send + Sync>,
    /// Maximum size of a message from a client.
    pub bytes_max: usize,
}

/// Serves gRPC, HTTP pages, or both. A request of a kind that is not served gets a 404 page.
#[derive(Clone)]
pub(crate) struct ListenerService {
    pub(super) grpc: Option<Arc<GrpcServices>>,
    pub(super) pages: Option<Router>,
    /// The hosts that an HTTP request may name; all if `None`.
    pub(super) hosts: Option<Arc<[String]>>,
    /// The origins of web pages that may send HTTP requests; none if `None`.
    pub(super) cors: Option<Arc<[String]>>,
}

impl ListenerService {
    /// Stops serving gRPC.
    pub(crate) fn without_grpc(self) -> Self {
        Self { grpc: None, ..self }
    }

    /// Stops serving HTTP pages.
    pub(crate) fn without_http_routes(self) -> Self {
        Self { pages: None, ..self }
    }

    /// Rejects HTTP requests for other hosts, which protects a listener without TLS against DNS rebinding. An empty
    /// list and `*` allow all hosts.
    pub(crate) fn with_host_whitelist(self, hosts: &[String]) -> Self {
        let allows_all = hosts.is_empty() || hosts.iter().any(|host| host == "*");
        Self {
            hosts: (!allows_all).then(|| hosts.into()),
            ..self
        }
    }

    /// Allows cross-origin HTTP requests from these origins, or from all if one of them is `*`.
    pub(crate) fn with_cors(self, origins: &[String]) -> Self {
        Self {
            cors: (!origins.is_empty()).then(|| origins.into()),
            ..self
        }
    }

    /// Returns the response to a request for a host that is not on the whitelist.
    fn check_host<B>(&self, request: &Request<B>) -> Option<Response<Body>> {
        let allowed = self.hosts.as_ref()?;
        let header = || Authority::try_from(request.headers().get(HOST)?.as_bytes()).ok();
        let authority = request.uri().authority().cloned().or_else(header);
        let host = authority.as_ref().map_or("", Authority::host).trim_matches(['[', ']']);
        if allowed.iter().any(|known| known.eq_ignore_ascii_case(host)) {
            return None;
        }
        tracing::warn!(
            ?host,
            "rejected an HTTP request for a host that is not in --host-whitelist"
        );
        let text = format!(
            "The Host header was unrecognized, so the request was rejected to prevent DNS rebinding attacks.\n\
             Use TLS, or start the server with --host-whitelist {host:?}.\n"
        );
        Some(http::http_response(
            StatusCode::MISDIRECTED_REQUEST,
            "text/plain; charset=utf-8",
            text,
        ))
    }
}

impl<B> Service<Request<B>> for ListenerService
where
    B: HttpBody<Data = Bytes> + Send + 'static,
    B::Error: Into<BoxError>,
{
    type Response = Response<Body>;
    type Error = !;
    type Future = Either<RouteFuture<!>, BoxFuture<'static, Result<Response<Body>, !>>>;

    fn poll_ready(&mut self, _: &mut Context<'_>) -> Poll<Result<(), !>> {
        Poll::Ready(Ok(()))
    }

    fn call(&mut self, request: Request<B>) -> Self::Future {
        let respond = |response| -> Self::Future { Either::Right(Box::pin(ready(Ok(response)))) };
        if is_grpc(&request) {
            let Some(grpc) = &self.grpc else {
                return respond(http::not_found_response());
            };
            let request = request.map(tonic::body::Body::new);
            if kv::method_name(request.uri()).is_some() && !request.headers().contains_key(framing::ENCODING) {
                let response = (grpc.kv)(request);
                return Either::Right(Box::pin(response.map_ok(|response| response.map(Body::new))));
            }
            return Either::Left(
                grpc.all
                    .clone()
                    .call(framing::decompress_and_limit_request(request, grpc.bytes_max)),
            );
        }
        if let Some(rejection) = self.check_host(&request) {
            return respond(rejection);
        }
        let Some(router) = &mut self.pages else {
            return respond(http::not_found_response());
        };
        let Some(origins) = &self.cors else {
            return Either::Left(router.call(request));
        };
        let headers = cors::response_headers(origins, request.headers());
        // A browser's preflight request needs only the headers.
        let page = (request.method() != Method::OPTIONS).then(|| router.call(request));
        Either::Right(Box::pin(async move {
            let mut response = match page {
                Some(page) => page.await?,
                None => Response::default(),
            };
            response.headers_mut().extend(headers);
            Ok(response)
        }))
    }
}

/// Returns true for a gRPC call. Anything over HTTP/1 is not one, so it cannot bypass the checks of HTTP requests.
pub(super) fn is_grpc<B>(request: &Request<B>) -> bool {
    let kind = request.headers().get(CONTENT_TYPE);
    request.version() == Version::HTTP_2 && kind.is_some_and(|kind| kind.as_bytes().starts_with(b"application/grpc"))
}
