//! The protocol between a simulated client and its node: the encoded message, and the metadata that gRPC would carry.
//!
//! A request is the operation's number and the client's timeout in nanoseconds, each as 8 bytes in little-endian order,
//! then the message. A response is a zero and the message, or a one, the status code in 4 bytes, and its text.

use std::time::Duration;

use bytes::{Buf as _, BufMut as _, Bytes, BytesMut};
use tribunal_store::service::{ApiError, Code};

/// Checks that the node is reachable; the response is empty. Stands for opening a TCP connection.
pub(crate) const CONNECT: &str = "tribunal/connect";

/// Stands for `etcdctl snapshot save`. The node leaves a copy of its state with the simulation, and the response is empty.
pub(crate) const SAVE_SNAPSHOT: &str = "tribunal/save-snapshot";

/// A request in encoded form.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(crate) struct Request {
    /// The operation's number in the nodes' events; 0 for none.
    pub operation: u64,
    /// The client's timeout.
    pub within: Duration,
    /// The encoded message.
    pub message: Bytes,
}

impl Request {
    /// Encodes the request.
    pub(crate) fn encode(&self) -> Bytes {
        let mut bytes = BytesMut::with_capacity(16 + self.message.len());
        bytes.put_u64_le(self.operation);
        bytes.put_u64_le(u64::try_from(self.within.as_nanos()).unwrap_or(u64::MAX));
        bytes.put_slice(&self.message);
        bytes.freeze()
    }

    /// Decodes a request; none if there are too few bytes.
    pub(crate) fn decode(mut bytes: Bytes) -> Option<Self> {
        (bytes.len() >= 16).then(|| Self {
            operation: bytes.get_u64_le(),
            within: Duration::from_nanos(bytes.get_u64_le()),
            message: bytes,
        })
    }
}

/// Encodes a response.
pub(crate) fn encode_answer(answer: Result<Bytes, ApiError>) -> Bytes {
    let length = answer.as_ref().map_or_else(|error| 4 + error.text.len(), Bytes::len);
    let mut bytes = BytesMut::with_capacity(1 + length);
    match answer {
        Ok(message) => {
            bytes.put_u8(0);
            bytes.put_slice(&message);
        }
        Err(error) => {
            bytes.put_u8(1);
            bytes.put_u32_le(error.code as u32);
            bytes.put_slice(error.text.as_bytes());
        }
    }
    bytes.freeze()
}

/// Decodes a response; none if the bytes are not a valid response.
pub(crate) fn decode_answer(mut bytes: Bytes) -> Option<Result<Bytes, ApiError>> {
    match bytes.try_get_u8().ok()? {
        0 => Some(Ok(bytes)),
        1 => {
            let code = Code::from_number(bytes.try_get_u32_le().ok()?);
            Some(Err(ApiError::new(code, String::from_utf8_lossy(&bytes))))
        }
        _ => None,
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn messages_round_trip_and_garbage_is_rejected() {
        let request = Request {
            operation: 7,
            within: Duration::from_millis(3),
            message: Bytes::from_static(b"message"),
        };
        assert_eq!(Request::decode(request.encode()), Some(request.clone()));
        assert_eq!(Request::decode(request.encode().slice(..15)), None);
        let refused = ApiError::too_many_requests();
        for answer in [Ok(Bytes::from_static(b"x")), Ok(Bytes::new()), Err(refused)] {
            assert_eq!(decode_answer(encode_answer(answer.clone())), Some(answer));
        }
        for garbage in [&b""[..], b"\x02", b"\x01\x00"] {
            assert_eq!(decode_answer(Bytes::copy_from_slice(garbage)), None);
        }
    }
}
