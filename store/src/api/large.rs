//! Large responses, which are encoded and freed on another thread.
//!
//! tonic encodes a message in one piece when the response's body is polled. For a million keys that takes a few hundred
//! milliseconds, during which the member could not replicate.

use std::convert::Infallible;
use std::task::{Context, Poll};

use futures_util::future::BoxFuture;
use futures_util::{FutureExt as _, Stream, stream};
use http_body_util::{BodyExt as _, StreamBody};
use tonic::body::Body;
use tonic::codegen::{Service, http};
use tonic::server::NamedService;

use super::adapter::Reply;
use crate::kv::ResponseSize;
use crate::service::Consensus;

/// The extension that marks a large unary response.
#[derive(Clone, Copy)]
struct LargeResponse;

/// Marks a response for [`OffloadingService`] if it is large.
pub(super) fn mark_if_large<T: ResponseSize>(reply: Reply<T>) -> Reply<T> {
    let mut response = reply?;
    if response.get_ref().is_large() {
        response.extensions_mut().insert(LargeResponse);
    }
    Ok(response)
}

/// A gRPC service whose marked responses are encoded on another thread.
#[derive(Clone)]
pub(super) struct OffloadingService<C, S>(pub C, pub S);

impl<C, S: NamedService> NamedService for OffloadingService<C, S> {
    const NAME: &'static str = S::NAME;
}

type Response = http::Response<Body>;

impl<C: Consensus, S> Service<http::Request<Body>> for OffloadingService<C, S>
where
    S: Service<http::Request<Body>, Response = Response, Error = Infallible>,
    S::Future: Send + 'static,
{
    type Response = Response;
    type Error = Infallible;
    type Future = BoxFuture<'static, Result<Response, Infallible>>;

    fn poll_ready(&mut self, context: &mut Context<'_>) -> Poll<Result<(), Infallible>> {
        self.1.poll_ready(context)
    }

    fn call(&mut self, request: http::Request<Body>) -> Self::Future {
        let (consensus, response) = (self.0.clone(), self.1.call(request));
        Box::pin(async move {
            let response = response.await?;
            if response.extensions().get::<LargeResponse>().is_none() {
                return Ok(response);
            }
            let (head, mut body) = response.into_parts();
            let encode = move || {
                // The body of a unary response holds its message already, so it never waits.
                let frames: Vec<_> = std::iter::from_fn(|| body.frame().now_or_never().flatten()).collect();
                Body::new(StreamBody::new(stream::iter(frames)))
            };
            Ok(Response::from_parts(head, consensus.offload(encode).await))
        })
    }
}

/// Streams the items of an iterator that holds much memory, and frees it on another thread.
pub(super) fn drop_in_background<C: Consensus, I>(consensus: C, items: I) -> impl Stream<Item = I::Item>
where
    I: Iterator + Send + 'static,
{
    stream::iter(OffloadedDrop {
        consensus,
        items: Some(items),
    })
}

struct OffloadedDrop<C: Consensus, I: Send + 'static> {
    consensus: C,
    /// `None` only while this is dropped.
    items: Option<I>,
}

impl<C: Consensus, I: Iterator + Send> Iterator for OffloadedDrop<C, I> {
    type Item = I::Item;

    fn next(&mut self) -> Option<I::Item> {
        self.items.as_mut()?.next()
    }
}

impl<C: Consensus, I: Send> Drop for OffloadedDrop<C, I> {
    fn drop(&mut self) {
        let (consensus, items) = (self.consensus.clone(), self.items.take());
        let free = async move { consensus.offload(move || drop(items)).await };
        self.consensus.spawn(Box::pin(free));
    }
}
