//! Validation of requests that are wrong in every state, before they are proposed.
//!
//! Source: etcd, `server/etcdserver/api/v3rpc/key.go`; the size limit is its flag `--max-request-bytes`, the limit of
//! operations its flag `--max-txn-ops`.

use std::collections::{BTreeMap, BTreeSet};

use prost::Message;
use tribunal_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use tribunal_proto::etcdserverpb::request_op::Request;
use tribunal_proto::etcdserverpb::{DeleteRangeRequest, PutRequest, RangeRequest, RequestOp, TxnRequest};

use super::RequestLimits;
use super::error::ApiError;
use crate::kv;

/// Maximum size in bytes of a request that changes something: etcd's default.
pub(crate) const REQUEST_BYTES_MAX: usize = 3 << 19;

/// Maximum number of compares, and of operations in a branch of a transaction: etcd's default.
pub(crate) const TXN_OPERATIONS_MAX: usize = 128;

/// Maximum number of operations in a transaction, including nested ones. Without nesting there are at most twice
/// [`TXN_OPERATIONS_MAX`].
pub(crate) const TXN_OPERATIONS_TOTAL_MAX: usize = 16_384;

/// Maximum nesting depth of transactions. Messages are decoded to a depth of 100, and the response of a transaction
/// needs two levels for each nested one, and a few around them.
pub const TXN_DEPTH_MAX: usize = 49;

/// Checks a range.
///
/// # Errors
/// The key is missing, or the sort order or target does not exist.
pub fn range(request: &RangeRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        return Err(ApiError::empty_key());
    }
    if SortOrder::try_from(request.sort_order).is_err() || SortTarget::try_from(request.sort_target).is_err() {
        return Err(ApiError::invalid_sort_option());
    }
    Ok(())
}

/// Checks a put.
///
/// # Errors
/// The key is missing, or a new value or lease is given although the current one should be kept.
pub fn put(request: &PutRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        return Err(ApiError::empty_key());
    }
    if request.ignore_value && !request.value.is_empty() {
        return Err(ApiError::value_provided());
    }
    if request.ignore_lease && request.lease != 0 {
        return Err(ApiError::lease_provided());
    }
    Ok(())
}

/// Checks a delete.
///
/// # Errors
/// The key is missing.
pub fn delete_range(request: &DeleteRangeRequest) -> Result<(), ApiError> {
    if request.key.is_empty() {
        Err(ApiError::empty_key())
    } else {
        Ok(())
    }
}

/// Checks a transaction. The limit on the total number of operations grows with `operations_max`.
///
/// # Errors
/// There are too many compares or operations, or they are nested too deep; a compare has no key; an operation is
/// invalid; a key is put twice, or put and deleted.
pub fn txn(request: &TxnRequest, operations_max: usize) -> Result<(), ApiError> {
    check_operations(request, operations_max, TXN_DEPTH_MAX)?;
    let total_max = operations_max.saturating_mul(TXN_OPERATIONS_TOTAL_MAX / TXN_OPERATIONS_MAX);
    if kv::count_operations(request) > total_max.max(TXN_OPERATIONS_TOTAL_MAX) {
        return Err(ApiError::too_many_operations());
    }
    WriteSet::from_operations(&request.success)?;
    WriteSet::from_operations(&request.failure)?;
    Ok(())
}

/// Checks the size of a request that changes something against the default limit.
///
/// # Errors
/// The request is too large.
pub fn size(request: &impl Message) -> Result<(), ApiError> {
    RequestLimits::default().check_size(request)
}

/// Checks operations. Nested transactions share the limit with the enclosing ones.
fn check_operations(request: &TxnRequest, max: usize, depth: usize) -> Result<(), ApiError> {
    let depth = depth.checked_sub(1).ok_or_else(ApiError::too_many_operations)?;
    let count = request
        .compare
        .len()
        .max(request.success.len())
        .max(request.failure.len());
    let left = max.checked_sub(count).ok_or_else(ApiError::too_many_operations)?;
    if request.compare.iter().any(|condition| condition.key.is_empty()) {
        return Err(ApiError::empty_key());
    }
    for operation in request.success.iter().chain(&request.failure) {
        match &operation.request {
            Some(Request::RequestRange(request)) => range(request)?,
            Some(Request::RequestPut(request)) => put(request)?,
            Some(Request::RequestDeleteRange(request)) => delete_range(request)?,
            Some(Request::RequestTxn(request)) => check_operations(request, left, depth)?,
            None => return Err(ApiError::key_not_found()),
        }
    }
    Ok(())
}

/// Keys that a list of operations puts and deletes (etcd's `checkIntervals`).
#[derive(Default)]
struct WriteSet<'a> {
    puts: BTreeSet<&'a [u8]>,
    deletes: KeyRangeSet<'a>,
}

impl<'a> WriteSet<'a> {
    /// Collects the changes. Fails if a key would be put twice, or put and deleted. The branches of a nested
    /// transaction may put the same key, since only one is executed.
    fn from_operations(operations: &'a [RequestOp]) -> Result<Self, ApiError> {
        let mut all = Self::default();
        let requests = || operations.iter().filter_map(|operation| operation.request.as_ref());
        for request in requests() {
            if let Request::RequestDeleteRange(request) = request {
                all.deletes.insert(request);
            }
        }
        for request in requests() {
            if let Request::RequestTxn(request) = request {
                let success = Self::from_operations(&request.success)?;
                let failure = Self::from_operations(&request.failure)?;
                for key in &success.puts {
                    all.put(key)?;
                }
                for key in failure.puts.difference(&success.puts) {
                    all.put(key)?;
                }
                all.deletes.merge(success.deletes);
                all.deletes.merge(failure.deletes);
            }
        }
        for request in requests() {
            if let Request::RequestPut(request) = request {
                all.put(&request.key)?;
            }
        }
        Ok(all)
    }

    fn put(&mut self, key: &'a [u8]) -> Result<(), ApiError> {
        if self.deletes.contains(key) || !self.puts.insert(key) {
            return Err(ApiError::duplicate_key());
        }
        Ok(())
    }
}

/// A set of keys: single ones, and disjoint intervals, so that a lookup is fast however many there are.
#[derive(Default)]
struct KeyRangeSet<'a> {
    single: BTreeSet<&'a [u8]>,
    /// Exclusive ends by inclusive beginnings.
    intervals: BTreeMap<&'a [u8], &'a [u8]>,
}

impl<'a> KeyRangeSet<'a> {
    /// Adds the keys of a delete. A range that ends before it begins is empty. So is one to the end of all keys, whose
    /// end is written `"\0"`: etcd allows a put after such a delete, and then both happen, in order.
    fn insert(&mut self, request: &'a DeleteRangeRequest) {
        if request.range_end.is_empty() {
            self.single.insert(&request.key);
        } else if request.key < request.range_end {
            self.insert_interval(&request.key, &request.range_end);
        }
    }

    fn insert_interval(&mut self, mut begin: &'a [u8], mut end: &'a [u8]) {
        while let Some((&first, &last)) = self.intervals.range(..=end).next_back()
            && last >= begin
        {
            begin = begin.min(first);
            end = end.max(last);
            self.intervals.remove(first);
        }
        self.intervals.insert(begin, end);
    }

    fn merge(&mut self, other: Self) {
        self.single.extend(other.single);
        for (begin, end) in other.intervals {
            self.insert_interval(begin, end);
        }
    }

    fn contains(&self, key: &[u8]) -> bool {
        let interval = self.intervals.range(..=key).next_back();
        self.single.contains(key) || interval.is_some_and(|(_, end)| key < *end)
    }
}

#[cfg(test)]
mod tests {
    use bytes::Bytes;
    use tribunal_proto::etcdserverpb::Compare;

    use super::*;

    fn txn(request: &TxnRequest) -> Result<(), ApiError> {
        super::txn(request, TXN_OPERATIONS_MAX)
    }

    fn bytes(text: &str) -> Bytes {
        Bytes::copy_from_slice(text.as_bytes())
    }

    fn op_put(key: &str) -> RequestOp {
        let request = PutRequest {
            key: bytes(key),
            ..PutRequest::default()
        };
        RequestOp {
            request: Some(Request::RequestPut(request)),
        }
    }

    fn op_delete(key: &str, range_end: &str) -> RequestOp {
        let request = DeleteRangeRequest {
            key: bytes(key),
            range_end: bytes(range_end),
            prev_kv: false,
        };
        RequestOp {
            request: Some(Request::RequestDeleteRange(request)),
        }
    }

    fn op_get(key: &str) -> RequestOp {
        let request = RangeRequest {
            key: bytes(key),
            ..RangeRequest::default()
        };
        RequestOp {
            request: Some(Request::RequestRange(request)),
        }
    }

    fn op_txn(success: Vec<RequestOp>, failure: Vec<RequestOp>) -> RequestOp {
        RequestOp {
            request: Some(Request::RequestTxn(TxnRequest {
                compare: vec![],
                success,
                failure,
            })),
        }
    }

    fn check(success: Vec<RequestOp>) -> Result<(), ApiError> {
        txn(&TxnRequest {
            success,
            ..TxnRequest::default()
        })
    }

    #[test]
    fn range_requires_key_and_valid_sort_options() {
        let good = RangeRequest {
            key: bytes("k"),
            ..RangeRequest::default()
        };
        assert_eq!(range(&good), Ok(()));
        assert_eq!(range(&RangeRequest::default()), Err(ApiError::empty_key()));
        assert_eq!(
            range(&RangeRequest {
                sort_order: 3,
                ..good.clone()
            }),
            Err(ApiError::invalid_sort_option())
        );
        assert_eq!(
            range(&RangeRequest { sort_target: 5, ..good }),
            Err(ApiError::invalid_sort_option())
        );
    }

    #[test]
    fn put_rejects_value_or_lease_with_its_ignore_flag() {
        let good = PutRequest {
            key: bytes("k"),
            value: bytes("v"),
            lease: 1,
            ..PutRequest::default()
        };
        assert_eq!(put(&good), Ok(()));
        assert_eq!(put(&PutRequest::default()), Err(ApiError::empty_key()));
        assert_eq!(
            put(&PutRequest {
                ignore_value: true,
                ..good.clone()
            }),
            Err(ApiError::value_provided())
        );
        assert_eq!(
            put(&PutRequest {
                ignore_lease: true,
                ..good.clone()
            }),
            Err(ApiError::lease_provided())
        );
        let keeps = PutRequest {
            ignore_value: true,
            ignore_lease: true,
            value: bytes(""),
            lease: 0,
            ..good
        };
        assert_eq!(put(&keeps), Ok(()));
    }

    #[test]
    fn a_transaction_has_at_most_128_operations() {
        let many = |count: usize| {
            (0..count)
                .map(|number| op_put(&format!("k{number}")))
                .collect::<Vec<_>>()
        };
        assert_eq!(check(many(128)), Ok(()));
        assert_eq!(check(many(129)), Err(ApiError::too_many_operations()));
        let compares = |count| TxnRequest {
            compare: vec![
                Compare {
                    key: bytes("k"),
                    ..Compare::default()
                };
                count
            ],
            ..TxnRequest::default()
        };
        assert_eq!(txn(&compares(128)), Ok(()));
        assert_eq!(txn(&compares(129)), Err(ApiError::too_many_operations()));
        assert_eq!(
            check(vec![op_txn(many(127), vec![])]),
            Ok(()),
            "one for the outer, 127 for the inner"
        );
        assert_eq!(
            check(vec![op_txn(many(128), vec![])]),
            Err(ApiError::too_many_operations())
        );
    }

    #[test]
    fn each_operation_of_a_transaction_is_checked() {
        assert_eq!(check(vec![op_get("")]), Err(ApiError::empty_key()));
        assert_eq!(check(vec![op_put("")]), Err(ApiError::empty_key()));
        assert_eq!(check(vec![op_delete("", "a")]), Err(ApiError::empty_key()));
        assert_eq!(
            check(vec![op_txn(vec![], vec![op_put("")])]),
            Err(ApiError::empty_key())
        );
        assert_eq!(check(vec![RequestOp::default()]), Err(ApiError::key_not_found()));
        let compare = TxnRequest {
            compare: vec![Compare::default()],
            ..TxnRequest::default()
        };
        assert_eq!(txn(&compare), Err(ApiError::empty_key()));
        let failure = TxnRequest {
            failure: vec![op_put("")],
            ..TxnRequest::default()
        };
        assert_eq!(txn(&failure), Err(ApiError::empty_key()));
    }

    /// The cases were tested on etcd 3.4.23.
    #[test]
    fn transaction_rejects_duplicate_key_writes() {
        let twice = Err(ApiError::duplicate_key());
        for (what, operations, expected) in [
            ("nothing", vec![], Ok(())),
            ("two keys", vec![op_put("a"), op_put("b")], Ok(())),
            ("put twice", vec![op_put("a"), op_get("a"), op_put("a")], twice.clone()),
            (
                "put, then deleted",
                vec![op_put("a"), op_delete("a", "")],
                twice.clone(),
            ),
            (
                "deleted, then put",
                vec![op_delete("a", ""), op_put("a")],
                twice.clone(),
            ),
            (
                "in a deleted range",
                vec![op_delete("a", "c"), op_put("b")],
                twice.clone(),
            ),
            (
                "at the end of a deleted range",
                vec![op_delete("a", "c"), op_put("c")],
                Ok(()),
            ),
            (
                "in the first of two ranges",
                vec![op_delete("a", "c"), op_delete("e", "g"), op_put("b")],
                twice.clone(),
            ),
            (
                "between two ranges",
                vec![op_delete("a", "c"), op_delete("e", "g"), op_put("d")],
                Ok(()),
            ),
            (
                "in the union",
                vec![op_delete("e", "g"), op_delete("a", "f"), op_put("d")],
                twice.clone(),
            ),
            (
                "in a range around another",
                vec![op_delete("a", "g"), op_delete("b", "c"), op_put("f")],
                twice.clone(),
            ),
            (
                "deleted in the first branch",
                vec![op_txn(vec![op_delete("a", "")], vec![]), op_put("a")],
                twice.clone(),
            ),
            (
                "a delete to the end of all keys",
                vec![op_delete("a", "\0"), op_put("b")],
                Ok(()),
            ),
            ("deleted twice", vec![op_delete("a", ""), op_delete("a", "c")], Ok(())),
            (
                "in both branches",
                vec![op_txn(vec![op_put("a")], vec![op_put("a")])],
                Ok(()),
            ),
            (
                "in a branch and outside",
                vec![op_txn(vec![op_put("a")], vec![]), op_put("a")],
                twice.clone(),
            ),
            (
                "in two inner ones",
                vec![op_txn(vec![op_put("a")], vec![]), op_txn(vec![], vec![op_put("a")])],
                twice.clone(),
            ),
            (
                "put inside, deleted outside",
                vec![op_txn(vec![], vec![op_put("a")]), op_delete("a", "")],
                twice.clone(),
            ),
            (
                "deleted inside, put outside",
                vec![op_txn(vec![], vec![op_delete("a", "")]), op_put("a")],
                twice.clone(),
            ),
        ] {
            assert_eq!(check(operations.clone()), expected, "{what}");
            let failure = TxnRequest {
                failure: operations,
                ..TxnRequest::default()
            };
            assert_eq!(txn(&failure), expected, "{what}, in the other branch");
        }
    }

    /// Each branch of a tree is within the limit, but all together are not.
    #[test]
    fn limits_total_operations_in_nested_transactions() {
        let tree = |width: usize| {
            let leaves = vec![op_get("a"); width];
            let inner = vec![op_txn(leaves, vec![]); width];
            TxnRequest {
                success: vec![op_txn(inner, vec![]); width],
                ..TxnRequest::default()
            }
        };
        assert_eq!(txn(&tree(24)), Ok(()));
        assert_eq!(txn(&tree(40)), Err(ApiError::too_many_operations()));
    }

    #[test]
    fn rejects_request_above_size_limit() {
        let request = |length| PutRequest {
            value: vec![0; length].into(),
            ..PutRequest::default()
        };
        let overhead = request(REQUEST_BYTES_MAX).encoded_len() - REQUEST_BYTES_MAX;
        assert_eq!(size(&request(REQUEST_BYTES_MAX - overhead)), Ok(()));
        assert_eq!(
            size(&request(REQUEST_BYTES_MAX - overhead + 1)),
            Err(ApiError::too_large())
        );
    }
}
