//! All keys of an etcd as one object with one revision.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `range` | `{"key":"a"}`, optionally `"end"`, `"limit"`, `"revision"`, `"serializable"`, `"count_only"` | `{"kvs":[KV],"count":1}` |
//! | `put` | `{"key":"a","value":1}`, optionally `"lease"` | null, or `{"prev":KV or null}` |
//! | `delete` | `{"key":"a"}`, optionally `"end"` | `{"deleted":1}`, and if requested `"prev":[KV]` |
//! | `txn` | `{"if":[{"key":"a","target":"mod","is":"=","value":4}],"then":[REQUEST],"else":[REQUEST]}` | `{"succeeded":true,"responses":[OUTPUT]}` |
//! | `lease-grant`, `lease-revoke` | `{"lease":7}` | null |
//! | `compact` | `{"revision":4}` | null |
//! | `read`, `write`, `cas` | as in [`register`](super::register) | the same |
//!
//! A `REQUEST` is `{"range":INPUT}`, `{"put":INPUT}`, `{"delete":INPUT}` or `{"txn":INPUT}`; a `KV` is
//! `{"key":"a","value":1}` and, if known, `"mod"`, `"create"`, `"version"` and `"lease"`. Targets are `value`, `mod`,
//! `create`, `version` and `lease`; comparisons are `=`, `!=`, `<` and `>`. The completion holds the revision of the
//! response header. Fields that are not recorded are not checked.
//!
//! The contract (etcd's documentation, "KV API guarantees", and the behaviour of its servers): the store has one
//! revision, initially 1. A request that changes anything creates the next revision, however many keys it changes; one
//! that changes nothing, such as a delete of an absent key or a txn without writes, creates none. The header of its
//! response has the newest revision at the moment when it took effect. A key has a create revision, a mod revision, and
//! a version that counts its changes; a delete ends this generation.
//!
//! - **Header revisions** of ranges, puts, deletes and txns are trusted; those of lease requests and compactions are
//!   local to a member and say nothing ([`Spec::witness`]).
//! - **Serializable** ranges may show any earlier state: see [`Recorded::may_be_stale`](super::Recorded::may_be_stale),
//!   and the model [`SerializableReads`](crate::Consistency::SerializableReads).
//! - **A lease** may expire at any moment after its grant, without a limit: all its keys are deleted in one revision,
//!   which is not created if there are none. Whether it expires at the right time is left to the lease check.
//! - **A compaction** changes no state: it only makes reads of older revisions fail.
//!
//! ```
//! use tribunal_checker::spec::{EtcdKv, Spec, etcd_kv::{Op, Txn}};
//!
//! let mut etcd = EtcdKv::default();
//! let ret = etcd.invoke(&Op::Txn(Txn::put("a", 1)));
//! assert_eq!(ret.revision, Some(2), "the first change makes revision 2");
//! assert_eq!(etcd.invoke(&Op::Txn(Txn::delete("b"))).revision, Some(2), "nothing was deleted");
//! ```

use std::collections::BTreeMap;
use std::ops::Bound;
use std::sync::Arc;

use ecow::EcoString;
use tribunal_history::Value;

use super::{Class, Spec};
use crate::spec::Entry;

mod as_recorded;
mod change;
mod difference;
mod fast_path;
mod range;
mod record;
mod refusal;
mod small_list;
mod txn;
mod values;

pub(crate) use range::range_response;
pub use range::{Order, Range, Select};
pub(crate) use refusal::RejectionReason;
pub(crate) use small_list::Few;
pub(crate) use txn::TxnRet;
pub use txn::{Compare, Comparison, Keys, Target, Txn};
pub use values::Values;
pub(crate) use values::erasable;

/// The name of a key. Short names are stored inline, since a long history names its keys millions of times.
pub type Key = EcoString;

/// The keys, their histories, and the revision.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct EtcdKv {
    revision: u64,
    keys: BTreeMap<Key, Arc<Vec<KeyVersion>>>,
}

impl Default for EtcdKv {
    fn default() -> Self {
        Self {
            revision: 1,
            keys: BTreeMap::new(),
        }
    }
}

/// The state of a key after a change.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
struct KeyVersion {
    modified: u64,
    created: u64,
    /// 0 if the key was deleted.
    version: u64,
    value: Value,
    lease: i64,
}

/// An operation on the store.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Any request on keys. A plain one is a txn without comparisons.
    Txn(Txn),
    /// The end of a lease, which is revoked or expires.
    End {
        /// The lease.
        lease: i64,
    },
}

/// One request of a transaction.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Request {
    /// Reads keys.
    Range(Range),
    /// Reads keys in an order, by filters, or without their values.
    Select(Box<Select>),
    /// Writes a key.
    Put {
        /// The key.
        key: Key,
        /// The new value.
        value: Value,
        /// The lease to attach; 0 for none.
        lease: i64,
    },
    /// A put that is refused if it keeps a field of an absent key, or if its lease does not exist.
    Edit {
        /// The key.
        key: Key,
        /// The new value; none to keep the current one.
        value: Option<Value>,
        /// The lease to attach, 0 for none; none to keep the current one.
        lease: Option<i64>,
    },
    /// Deletes keys.
    Delete {
        /// The key, or the first of a range.
        key: Key,
        /// The end of the range, exclusive; none for a single key.
        end: Option<Key>,
    },
    /// A nested transaction.
    Txn(Box<Txn>),
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Ret {
    /// The revision in the response header, if it is known and can be trusted.
    pub revision: Option<u64>,
    /// The response; none for the end of a lease, and for a refused request.
    pub txn: Option<TxnRet>,
}

/// The response to a request. None stands for an unknown field.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Answer {
    /// The response to a range.
    Range {
        /// The keys returned.
        kvs: Few<Kv>,
        /// The number of keys in the range, including those beyond the limit.
        count: Option<u64>,
    },
    /// The response to a put.
    Put {
        /// The previous state of the key; null if it was absent.
        prev: Option<Option<Kv>>,
    },
    /// The response to a delete.
    Delete {
        /// The number of deleted keys.
        deleted: u64,
        /// The deleted keys.
        prev: Option<Few<Kv>>,
    },
    /// The response to a transaction or to a [`Select`].
    Txn(Box<TxnRet>),
}

/// A key in a response. None stands for an unknown field.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Kv {
    /// The name of the key.
    pub key: Key,
    /// The value.
    pub value: Option<Value>,
    /// The mod revision: the last one that changed the key.
    pub modified: Option<u64>,
    /// The create revision.
    pub created: Option<u64>,
    /// The number of changes in this generation.
    pub version: Option<u64>,
    /// The lease that the key is attached to.
    pub lease: Option<i64>,
}

impl Op {
    /// Returns the transaction; none for the end of a lease.
    pub(crate) fn txn(&self) -> Option<&Txn> {
        match self {
            Self::Txn(txn) => Some(txn),
            Self::End { .. } => None,
        }
    }
}

impl Entry<EtcdKv> {
    /// Returns the response to the transaction, if there is one.
    pub(crate) fn response(&self) -> Option<&TxnRet> {
        self.ret.as_ref()?.txn.as_ref()
    }
}

impl Ret {
    /// Returns whether `seen` agrees with this result in all fields that it has.
    fn agrees_with(&self, seen: &Self) -> bool {
        agrees_if_recorded(&self.revision, &seen.revision)
            && match (&self.txn, &seen.txn) {
                (Some(now), Some(seen)) => now.agrees_with(seen),
                (now, seen) => now.is_none() == seen.is_none(),
            }
    }
}

impl Answer {
    fn agrees_with(&self, seen: &Self) -> bool {
        fn all_kvs_agree(now: &[Kv], seen: &[Kv]) -> bool {
            now.len() == seen.len() && now.iter().zip(seen).all(|(now, seen)| now.agrees_with(seen))
        }
        match (self, seen) {
            (
                Self::Range { kvs, count },
                Self::Range {
                    kvs: seen,
                    count: seen_count,
                },
            ) => all_kvs_agree(kvs, seen) && agrees_if_recorded(count, seen_count),
            (Self::Put { prev }, Self::Put { prev: seen }) => match (prev, seen) {
                (Some(Some(now)), Some(Some(seen))) => now.agrees_with(seen),
                (Some(now), Some(seen)) => now.is_none() == seen.is_none(),
                _ => true,
            },
            (
                Self::Delete { deleted, prev },
                Self::Delete {
                    deleted: count,
                    prev: seen,
                },
            ) => {
                let known = prev.as_ref().zip(seen.as_ref());
                deleted == count && known.is_none_or(|(now, seen)| all_kvs_agree(now, seen))
            }
            (Self::Txn(now), Self::Txn(seen)) => now.agrees_with(seen),
            _ => false,
        }
    }
}

/// Returns whether a key is in the range from `first` up to but without `end`.
pub(crate) fn is_in_range(first: &Key, end: Option<&Key>, key: &Key) -> bool {
    match end {
        None => key == first,
        // An end of one zero byte means all following keys.
        Some(end) => first <= key && (&**end == "\0" || key < end),
    }
}

/// Returns the bounds of the range from `first` up to but without `end`; see [`is_in_range`].
fn range_bounds<'a>(first: &'a Key, end: Option<&'a Key>) -> (Bound<&'a Key>, Bound<&'a Key>) {
    let end = match end {
        None => Bound::Included(first),
        Some(end) if &**end == "\0" => Bound::Unbounded,
        Some(end) => Bound::Excluded(end.max(first)),
    };
    (Bound::Included(first), end)
}

fn agrees_if_recorded<T: PartialEq>(now: &Option<T>, seen: &Option<T>) -> bool {
    seen.is_none() || now == seen
}

impl Kv {
    /// Creates a key of which only the value is known.
    pub(crate) fn with_value_only(key: &Key, value: &Value) -> Self {
        Self {
            key: key.clone(),
            value: Some(value.clone()),
            modified: None,
            created: None,
            version: None,
            lease: None,
        }
    }

    /// Returns whether `seen` agrees with this key in all fields that it has.
    pub(crate) fn agrees_with(&self, seen: &Self) -> bool {
        self.key == seen.key
            && agrees_if_recorded(&self.value, &seen.value)
            && agrees_if_recorded(&self.modified, &seen.modified)
            && agrees_if_recorded(&self.created, &seen.created)
            && agrees_if_recorded(&self.version, &seen.version)
            && agrees_if_recorded(&self.lease, &seen.lease)
    }
}

impl EtcdKv {
    /// Returns the newest revision.
    pub fn revision(&self) -> u64 {
        self.revision
    }

    /// Returns the current state of a key, if it exists.
    pub(crate) fn kv(&self, key: &Key) -> Option<Kv> {
        self.version_at(key, self.revision).map(|version| version.to_kv(key))
    }

    /// Returns the state of a key at a revision, if it existed.
    fn version_at(&self, key: &Key, revision: u64) -> Option<&KeyVersion> {
        let versions = self.keys.get(key)?;
        let version = match versions.last() {
            Some(last) if last.modified <= revision => last,
            _ => versions[..versions.partition_point(|version| version.modified <= revision)].last()?,
        };
        (version.version > 0).then_some(version)
    }

    /// Returns the keys from `key` up to but without `end` that existed at a revision.
    fn versions_in_range<'a>(
        &'a self,
        key: &'a Key,
        end: Option<&'a Key>,
        revision: u64,
    ) -> impl Iterator<Item = (&'a Key, &'a KeyVersion)> {
        let keys = self.keys.range::<Key, _>(range_bounds(key, end));
        keys.filter_map(move |(key, _)| Some((key, self.version_at(key, revision)?)))
    }

    fn kvs_in_range(&self, key: &Key, end: Option<&Key>, revision: u64) -> Few<Kv> {
        if end.is_none() {
            return Few::from_iter(self.version_at(key, revision).map(|version| version.to_kv(key)));
        }
        let versions = self.versions_in_range(key, end, revision);
        versions.map(|(key, version)| version.to_kv(key)).collect()
    }

    /// Applies `op` and returns whether `ret` agrees with its answer in all fields that it has.
    fn step_and_compare_response(&mut self, op: &Op, ret: &Ret) -> bool {
        self.apply_operation(op, ret.txn.as_ref()).agrees_with(ret)
    }

    /// Applies `op`. `seen` is the response that the client got, if there was one: see [`EtcdKv::select_response`].
    fn apply_operation(&mut self, op: &Op, seen: Option<&TxnRet>) -> Ret {
        let next = self.revision + 1;
        let (has_written, txn) = match op {
            Op::Txn(txn) if self.rejection_reason(txn, 0).is_some() => (false, None),
            Op::Txn(txn) => {
                let ret = self.apply_txn(txn, next, seen);
                (ret.has_written(), Some(ret))
            }
            Op::End { lease } => (self.delete_lease_keys(*lease, next), None),
        };
        if has_written {
            self.revision = next;
        }
        Ret {
            revision: matches!(op, Op::Txn(_)).then_some(self.revision),
            txn,
        }
    }
}

impl KeyVersion {
    fn to_kv(&self, key: &Key) -> Kv {
        Kv {
            key: key.clone(),
            value: Some(self.value.clone()),
            modified: Some(self.modified),
            created: Some(self.created),
            version: Some(self.version),
            lease: Some(self.lease),
        }
    }
}

impl Spec for EtcdKv {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        self.apply_operation(op, None)
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        self.try_fast_step(op, ret)
            .unwrap_or_else(|| self.step_and_compare_response(op, ret))
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        let reads = match (op, ret) {
            (Op::Txn(_), Some(Ret { txn: Some(txn), .. })) => !txn.has_written(),
            (Op::Txn(txn), None) => txn.is_read_only(),
            _ => false,
        };
        if reads { Class::Read(None) } else { Class::Opaque }
    }

    fn witness(_: &Op, ret: &Ret) -> Option<u64> {
        ret.revision
    }

    fn looks_back(op: &Op) -> bool {
        let looks_back = |range: &Range| range.revision > 0 || range.serializable;
        matches!(op, Op::Txn(txn) if txn.any_request(|request| request.range().is_some_and(looks_back)))
    }

    fn forget_past(&mut self) {
        self.keys.retain(|_, versions| {
            if versions.len() > 1 {
                *versions = Arc::new(versions.last().cloned().into_iter().collect());
            }
            versions.last().is_some_and(|version| version.version > 0)
        });
    }

    fn value(&self) -> Value {
        let shown = |(key, _): (&Key, _)| Some((key.to_string(), self.version_at(key, u64::MAX)?.value.clone()));
        Value::Map(self.keys.iter().filter_map(shown).collect())
    }
}
