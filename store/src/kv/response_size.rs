//! The size of responses.

use tribunal_proto::etcdserverpb::{DeleteRangeResponse, RangeResponse, ResponseOp, TxnResponse, response_op};
use tribunal_proto::mvccpb::KeyValue;
use tribunal_proto::peer::{CommandReply, command_reply};

/// Size from which a response is sorted, encoded and freed on another thread.
pub(crate) const LARGE_BYTES: usize = 1 << 20;

/// Returns the size of a key in a response, with a constant for its numbers.
pub(super) fn key_value_bytes(kv: &KeyValue) -> usize {
    size_of::<KeyValue>() + kv.key.len() + kv.value.len()
}

/// A response that may be too large to encode or free on the replicating thread.
pub(crate) trait ResponseSize {
    /// Returns the size in bytes. Counting may stop once the response is known to be large.
    fn weight(&self) -> usize;

    /// Returns true if the response should be handled on another thread.
    fn is_large(&self) -> bool {
        self.weight() >= LARGE_BYTES
    }
}

fn sum_until_large(weights: impl Iterator<Item = usize>) -> usize {
    let mut sum = 0;
    for weight in weights {
        sum += weight;
        if sum >= LARGE_BYTES {
            break;
        }
    }
    sum
}

impl ResponseSize for [KeyValue] {
    fn weight(&self) -> usize {
        sum_until_large(self.iter().map(key_value_bytes))
    }
}

impl ResponseSize for RangeResponse {
    fn weight(&self) -> usize {
        self.kvs.weight()
    }
}

impl ResponseSize for DeleteRangeResponse {
    fn weight(&self) -> usize {
        self.prev_kvs.weight()
    }
}

impl ResponseSize for TxnResponse {
    fn weight(&self) -> usize {
        let weight = |operation: &ResponseOp| match &operation.response {
            Some(response_op::Response::ResponseRange(range)) => range.weight(),
            Some(response_op::Response::ResponsePut(put)) => put.prev_kv.as_slice().weight(),
            Some(response_op::Response::ResponseDeleteRange(delete)) => delete.weight(),
            Some(response_op::Response::ResponseTxn(txn)) => txn.weight(),
            None => 0,
        };
        sum_until_large(self.responses.iter().map(weight))
    }
}

impl ResponseSize for CommandReply {
    fn weight(&self) -> usize {
        match &self.response {
            Some(command_reply::Response::DeleteRange(delete)) => delete.weight(),
            Some(command_reply::Response::Txn(txn)) => txn.weight(),
            _ => 0,
        }
    }
}
