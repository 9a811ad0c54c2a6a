//! Checks the size of the messages in a gRPC request, and decompresses them.
//!
//! tonic rejects a large message with `OUT_OF_RANGE`, which etcd's clients take for a compacted revision. gRPC specifies
//! `RESOURCE_EXHAUSTED`. Requests therefore pass through here first, and reach the services uncompressed.
//!
//! Source: gRPC's documentation, "gRPC over HTTP2" and "Status codes".

use std::io::Read as _;

use bytes::{BufMut as _, Bytes, BytesMut};
use flate2::read::MultiGzDecoder;
use futures_util::stream;
use http_body::Frame;
use http_body_util::{BodyExt as _, StreamBody};
use tonic::Status;
use tonic::body::Body;
use tonic::codegen::http::Request;

/// Length of what precedes a message: a flag for compression, and the message's length.
pub(super) const PREFIX_BYTES: usize = 5;

/// The header that names the compression of a request.
pub(super) const ENCODING: &str = "grpc-encoding";

/// Returns the request with uncompressed messages. Its body fails at a message of more than `bytes_max` bytes.
pub(super) fn decompress_and_limit_request(request: Request<Body>, bytes_max: usize) -> Request<Body> {
    let (mut head, body) = request.into_parts();
    // The services reject any other compression.
    let is_gzip = head.headers.get(ENCODING).is_some_and(|name| name == "gzip");
    if is_gzip {
        head.headers.remove(ENCODING);
    }

    let reader = MessageReader {
        body,
        received: BytesMut::new(),
        bytes_max,
        is_gzip,
    };
    let messages = stream::try_unfold(reader, |mut reader| async move {
        let message = reader.next_message().await?;
        Ok::<_, Status>(message.map(|message| (Frame::data(message), reader)))
    });
    Request::from_parts(head, Body::new(StreamBody::new(messages)))
}

/// Checks the length of the first message in `received`, and returns where it ends if it is complete.
pub(super) fn message_end(received: &[u8], bytes_max: usize) -> Result<Option<usize>, Status> {
    let Some((&[_, length @ ..], message)) = received.split_first_chunk::<PREFIX_BYTES>() else {
        return Ok(None);
    };
    let length = u32::from_be_bytes(length) as usize;
    if length > bytes_max {
        let why = format!("grpc: received message larger than max ({length} vs. {bytes_max})");
        return Err(Status::resource_exhausted(why));
    }
    Ok((message.len() >= length).then_some(PREFIX_BYTES + length))
}

struct MessageReader {
    body: Body,
    received: BytesMut,
    bytes_max: usize,
    is_gzip: bool,
}

impl MessageReader {
    /// Returns the next message with its prefix, or `None` at the end of the request.
    async fn next_message(&mut self) -> Result<Option<Bytes>, Status> {
        loop {
            if let Some(end) = message_end(&self.received, self.bytes_max)? {
                let message = self.received.split_to(end).freeze();
                if self.is_gzip && message[0] == 1 {
                    return decompress(&message[PREFIX_BYTES..], self.bytes_max).map(Some);
                }
                return Ok(Some(message));
            }

            match self.body.frame().await.transpose()? {
                Some(frame) => self
                    .received
                    .extend_from_slice(frame.data_ref().map_or(&[], |data| data)),
                None if self.received.is_empty() => return Ok(None),
                None => return Err(Status::internal("the request's message is incomplete")),
            }
        }
    }
}

/// Returns a decompressed message with its prefix. Reads no more than the limit, whatever the message expands to.
fn decompress(compressed: &[u8], bytes_max: usize) -> Result<Bytes, Status> {
    let mut message = vec![0; PREFIX_BYTES];
    let mut decoder = MultiGzDecoder::new(compressed).take(bytes_max as u64 + 1);
    let length = decoder.read_to_end(&mut message);
    let length =
        length.map_err(|error| Status::internal(format!("grpc: failed to decompress the message: {error}")))?;

    let Some(length) = u32::try_from(length).ok().filter(|_| length <= bytes_max) else {
        let why = format!("grpc: received message after decompression larger than max {bytes_max}");
        return Err(Status::resource_exhausted(why));
    };
    (&mut message[1..]).put_u32(length);
    Ok(message.into())
}

#[cfg(test)]
mod tests {
    use std::io::Write as _;

    use flate2::Compression;
    use flate2::write::GzEncoder;
    use futures_util::FutureExt as _;
    use proptest::prelude::*;
    use tonic::Code;

    use super::*;

    const BYTES_MAX: usize = 200;

    fn framed(message: &[u8], compress: bool) -> Vec<u8> {
        let mut message = message.to_vec();
        if compress {
            let mut encoder = GzEncoder::new(Vec::new(), Compression::fast());
            encoder.write_all(&message).expect("written");
            message = encoder.finish().expect("finished");
        }
        [&[compress.into()][..], &(message.len() as u32).to_be_bytes(), &message].concat()
    }

    /// Returns what a service reads if a request with gzip arrives in frames of this size.
    fn plain(body: &[u8], frame_bytes: usize) -> Result<Vec<u8>, Code> {
        let frame = |chunk| Ok::<_, !>(Frame::data(Bytes::copy_from_slice(chunk)));
        let frames: Vec<_> = body.chunks(frame_bytes).map(frame).collect();
        let body = Body::new(StreamBody::new(stream::iter(frames)));
        let request = Request::builder().header(ENCODING, "gzip").body(body).expect("valid");

        let read = decompress_and_limit_request(request, BYTES_MAX)
            .into_body()
            .collect()
            .now_or_never();
        let read = read.expect("nothing waits").map_err(|status| status.code())?;
        Ok(read.to_bytes().into())
    }

    proptest! {
        #![proptest_config(ProptestConfig::with_cases(64))]

        #[test]
        fn messages_arrive_decompressed(
            messages in prop::collection::vec((prop::collection::vec(any::<u8>(), 0..100), any::<bool>()), 0..4),
            frame_bytes in 1..300_usize,
        ) {
            let sent: Vec<u8> = messages.iter().flat_map(|(message, compress)| framed(message, *compress)).collect();
            let expected = messages.iter().flat_map(|(message, _)| framed(message, false)).collect();
            prop_assert_eq!(plain(&sent, frame_bytes), Ok(expected));
        }
    }

    #[test]
    fn rejects_large_and_malformed_messages() {
        for compress in [false, true] {
            assert!(plain(&framed(&[0; BYTES_MAX], compress), 9).is_ok());
            assert_eq!(
                plain(&framed(&[0; BYTES_MAX + 1], compress), 9),
                Err(Code::ResourceExhausted)
            );
        }
        assert_eq!(plain(&[1, 0, 0, 0, 1, 7], 9), Err(Code::Internal));
        assert_eq!(plain(&[0, 0, 0, 0, 2, 7], 9), Err(Code::Internal));
    }
}
