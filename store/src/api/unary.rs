//! The framing of a unary gRPC call: one message in, one message out.
//!
//! tonic treats both directions as streams, with a buffer of 8 KiB each, which costs more than a small read does. It
//! also encodes a response on the thread that polls it. For a million keys that takes a few hundred milliseconds,
//! during which the member could not replicate.
//!
//! Source: gRPC's documentation, "gRPC over HTTP2".

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use prost::Message;
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::header::CONTENT_TYPE;
use tonic::codegen::http::{HeaderMap, HeaderValue, Request, Response};

use super::framing::{PREFIX_BYTES, message_end};
use super::to_grpc_status;
use crate::service::ApiError;

/// Reads and decodes a request of at most `bytes_max` bytes. The errors are those of the other services.
pub(super) async fn decode_request<T: Message + Default>(
    request: Request<Body>,
    bytes_max: usize,
) -> Result<tonic::Request<T>, Status> {
    let (head, mut body) = request.into_parts();
    // A small request arrives in one frame, and is not copied.
    let mut received = Bytes::new();
    let mut end = None;
    while let Some(frame) = body.frame().await {
        // As in tonic, further messages are ignored.
        let (Ok(data), None) = (frame?.into_data(), end) else {
            continue;
        };
        if received.is_empty() {
            received = data;
        } else {
            let mut joined = BytesMut::from(received);
            joined.extend_from_slice(&data);
            received = joined.freeze();
        }
        if received.first().is_some_and(|is_compressed| *is_compressed != 0) {
            return Err(Status::unimplemented("the only supported compression is gzip"));
        }
        end = message_end(&received, bytes_max)?;
    }
    received.truncate(end.ok_or_else(|| Status::internal("the request's message is missing or incomplete"))?);
    received.advance(PREFIX_BYTES);
    let message = T::decode(received).map_err(|error| match error.to_string() {
        // The same error as for a transaction that is nested slightly less deeply.
        why if ApiError::is_too_deep(&why) => to_grpc_status(ApiError::too_many_operations()),
        why => Status::internal(why),
    })?;
    Ok(tonic::Request::from_http(Request::from_parts(head, message)))
}

/// Encodes a successful response, and frees the message.
pub(super) fn encode_response(message: impl Message) -> Result<Response<Body>, Status> {
    let length = message.encoded_len();
    let prefix = u32::try_from(length).map_err(|_| to_grpc_status(ApiError::answer_too_large()))?;
    let mut bytes = Vec::with_capacity(PREFIX_BYTES + length);
    bytes.put_u8(0);
    bytes.put_u32(prefix);
    message.encode_raw(&mut bytes);
    let mut trailers = HeaderMap::with_capacity(1);
    trailers.insert(Status::GRPC_STATUS, HeaderValue::from_static("0"));
    let frames = [Frame::data(Bytes::from(bytes)), Frame::trailers(trailers)];
    let body = StreamBody::new(stream::iter(frames.map(Ok::<_, !>)));
    let mut response = Response::new(Body::new(body));
    let grpc = HeaderValue::from_static("application/grpc");
    response.headers_mut().insert(CONTENT_TYPE, grpc);
    Ok(response)
}

#[cfg(test)]
mod tests {
    use futures_util::FutureExt as _;
    use proptest::prelude::*;
    use tonic::Code;
    use tribunal_proto::etcdserverpb::PutRequest;

    use super::*;

    fn put(value_bytes: usize) -> PutRequest {
        PutRequest {
            value: vec![7; value_bytes].into(),
            ..PutRequest::default()
        }
    }

    fn encoded(message: PutRequest) -> Bytes {
        let body = encode_response(message)
            .expect("small")
            .into_body()
            .collect()
            .now_or_never();
        body.expect("nothing waits").expect("no error").to_bytes()
    }

    /// Reads a body that arrives in frames of this size, with a limit of 100 bytes.
    fn decoded(body: &[u8], frame_bytes: usize) -> Result<PutRequest, Code> {
        let frame = |chunk| Ok::<_, !>(Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = body.chunks(frame_bytes).map(frame).collect();
        let request = Request::new(Body::new(StreamBody::new(stream::iter(frames))));
        let read = decode_request(request, 100).now_or_never().expect("nothing waits");
        read.map(tonic::Request::into_inner).map_err(|status| status.code())
    }

    proptest! {
        #[test]
        fn decodes_first_message_and_rejects_truncated_body(value_bytes in 0..=98_usize, frame_bytes in 1..120_usize) {
            let body = encoded(put(value_bytes));
            prop_assert_eq!(decoded(&body, frame_bytes), Ok(put(value_bytes)));
            prop_assert_eq!(decoded(&body[..body.len() - 1], frame_bytes), Err(Code::Internal));
            prop_assert_eq!(decoded(&body.repeat(2), frame_bytes), Ok(put(value_bytes)));
        }
    }

    #[test]
    fn rejects_invalid_frame_prefix_before_reading_body() {
        assert_eq!(
            decoded(&encoded(put(99))[..PREFIX_BYTES], 9),
            Err(Code::ResourceExhausted)
        );
        assert_eq!(decoded(&[1, 0, 0, 0, 9], 9), Err(Code::Unimplemented));
        assert_eq!(decoded(&[], 9), Err(Code::Internal));
    }
}
