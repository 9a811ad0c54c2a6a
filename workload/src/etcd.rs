//! Constructors of etcd's requests, and checks of its responses, for all workloads.

use bytes::Bytes;
use tribunal_proto::etcdserverpb as pb;
use tribunal_proto::etcdserverpb::compare::{CompareResult, CompareTarget, TargetUnion};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::mvccpb::KeyValue;

use crate::client::Call;
use crate::generator::BadReply;

/// Makes a linearizable read of one key.
pub(crate) fn get(key: impl Into<Bytes>) -> pb::RangeRequest {
    pb::RangeRequest {
        key: key.into(),
        ..pb::RangeRequest::default()
    }
}

/// Makes a put without options.
pub(crate) fn put(key: impl Into<Bytes>, value: impl Into<Bytes>) -> pb::PutRequest {
    pb::PutRequest {
        key: key.into(),
        value: value.into(),
        ..pb::PutRequest::default()
    }
}

/// Makes a condition on one key.
pub(crate) fn compare(key: impl Into<Bytes>, result: CompareResult, operand: TargetUnion) -> pb::Compare {
    let target = match operand {
        TargetUnion::Version(_) => CompareTarget::Version,
        TargetUnion::CreateRevision(_) => CompareTarget::Create,
        TargetUnion::ModRevision(_) => CompareTarget::Mod,
        TargetUnion::Value(_) => CompareTarget::Value,
        TargetUnion::Lease(_) => CompareTarget::Lease,
    };
    pb::Compare {
        result: result as i32,
        target: target as i32,
        key: key.into(),
        range_end: Bytes::new(),
        target_union: Some(operand),
    }
}

/// Makes a transaction.
pub(crate) fn txn(
    conditions: impl IntoIterator<Item = pb::Compare>,
    success: impl IntoIterator<Item = Request>,
    failure: impl IntoIterator<Item = Request>,
) -> Call {
    let operation = |request| pb::RequestOp { request: Some(request) };
    Call::Txn(pb::TxnRequest {
        compare: conditions.into_iter().collect(),
        success: success.into_iter().map(operation).collect(),
        failure: failure.into_iter().map(operation).collect(),
    })
}

/// Returns the result of reading the single key `key` below `prefix`; `None` if the key is absent.
pub(crate) fn expect_single_key<'a>(
    prefix: &str,
    key: &str,
    kvs: &'a [KeyValue],
) -> Result<Option<&'a KeyValue>, BadReply> {
    match kvs {
        [] => Ok(None),
        [kv] if kv.key.strip_prefix(prefix.as_bytes()) == Some(key.as_bytes()) => Ok(Some(kv)),
        [kv] => Err(BadReply(format!(
            "requested {key:?}, but the response has {:?}",
            String::from_utf8_lossy(&kv.key)
        ))),
        _ => Err(BadReply(format!(
            "requested one key, but the response has {}",
            kvs.len()
        ))),
    }
}
