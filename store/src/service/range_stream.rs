//! Ranges sent in parts, so that no message is large.
//!
//! Source: etcd 3.7, `rangeStream` in `server/etcdserver/v3_server.go`.

use bytes::{BufMut as _, Bytes, BytesMut};
use futures_util::{Stream, stream};
use prost::Message as _;
use tribunal_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use tribunal_proto::etcdserverpb::{RangeRequest, RangeResponse, RangeStreamResponse};

use super::consensus::{Consensus, Context};
use super::error::{ApiError, Code};
use super::validate::REQUEST_BYTES_MAX;
use super::{KvService, header};

/// Number of keys in the first part. That of the next ones depends on its size.
const FIRST_KEYS: i64 = 10;

/// The state of a stream.
struct RangeCursor<C> {
    service: KvService<C>,
    context: Context,
    /// The remaining part of the range.
    request: RangeRequest,
    /// Number of keys that may still be sent; `None` without a limit.
    left: Option<i64>,
    sent: i64,
    /// The revision of the whole response.
    revision: i64,
}

/// Reads keys at one revision, in parts.
///
/// # Errors
/// Those of a range; sorting and filters by revision are not supported.
pub(crate) fn range_stream<C: Consensus>(
    service: KvService<C>,
    context: Context,
    mut request: RangeRequest,
) -> Result<impl Stream<Item = Result<RangeStreamResponse, ApiError>> + Send, ApiError> {
    super::validate::range(&request)?;
    let unsupported = |what| ApiError::new(Code::Unimplemented, format!("RangeStream does not support {what}"));
    let is_by_key = request.sort_target == SortTarget::Key as i32
        && [SortOrder::None as i32, SortOrder::Ascend as i32].contains(&request.sort_order);
    if !is_by_key {
        return Err(unsupported("custom sort orders"));
    }
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    if filters != [0; 4] {
        return Err(unsupported("revision filters"));
    }
    let left = (request.limit > 0).then_some(request.limit);
    if !request.count_only {
        request.limit = left.map_or(FIRST_KEYS, |left| left.min(FIRST_KEYS));
    }
    let parts = RangeCursor {
        service,
        context,
        request,
        left,
        sent: 0,
        revision: 0,
    };
    Ok(stream::try_unfold(Some(parts), |parts| async move {
        match parts {
            Some(parts) => parts.next().await.map(Some),
            None => Ok(None),
        }
    }))
}

impl<C: Consensus> RangeCursor<C> {
    /// Returns the next part, and the remaining stream.
    async fn next(mut self) -> Result<(RangeStreamResponse, Option<Self>), ApiError> {
        let response = self.service.range(self.context, self.request.clone()).await?;
        if self.revision == 0 {
            self.revision = response.header.as_ref().map_or(0, |header| header.revision);
            // The other parts must have the same revision, whatever is written meanwhile.
            if self.request.revision == 0 {
                self.request.revision = self.revision;
            }
            self.request.serializable = true;
        }
        self.sent += response.kvs.len() as i64;
        let is_last = !response.more || self.left == Some(self.sent);
        if is_last {
            let mut head = Some(tribunal_proto::etcdserverpb::ResponseHeader {
                revision: self.revision,
                ..Default::default()
            });
            header::fill_member_fields(self.service.consensus(), &mut head);
            let before = self.sent - response.kvs.len() as i64;
            let last = RangeResponse {
                header: head,
                // The count of a part includes all keys to the end of the range.
                count: before + response.count,
                ..response
            };
            return Ok((to_stream_response(last), None));
        }
        let size = response.encoded_len();
        if let Some(last) = response.kvs.last() {
            self.request.key = successor_key(&last.key);
        }
        if size < REQUEST_BYTES_MAX / 2 {
            self.request.limit *= 2;
        } else if size > REQUEST_BYTES_MAX * 2 {
            self.request.limit = (self.request.limit / 2).max(1);
        }
        if let Some(left) = self.left {
            self.request.limit = self.request.limit.min(left - self.sent);
        }
        let kvs = response.kvs;
        let next = RangeResponse {
            kvs,
            ..RangeResponse::default()
        };
        Ok((to_stream_response(next), Some(self)))
    }
}

fn to_stream_response(response: RangeResponse) -> RangeStreamResponse {
    RangeStreamResponse {
        range_response: Some(response),
    }
}

/// Returns the next key in order.
fn successor_key(key: &[u8]) -> Bytes {
    let mut next = BytesMut::with_capacity(key.len() + 1);
    next.put_slice(key);
    next.put_u8(0);
    next.freeze()
}
