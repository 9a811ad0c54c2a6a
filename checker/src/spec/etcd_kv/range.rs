//! Range reads.
//!
//! Source: etcd's `server/etcdserver/txn/range.go`, and `RangeRequest` in `api/etcdserverpb/rpc.proto`.

use std::collections::BTreeMap;

use super::{Answer, EtcdKv, Few, Key, Kv, Target, TxnRet};

/// A read of a key or of a range of keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Range {
    /// The key, or the first of the range.
    pub key: Key,
    /// The end of the range, exclusive; none for a single key.
    pub end: Option<Key>,
    /// The revision to read at; 0 for the newest.
    pub revision: u64,
    /// Maximum number of keys to return; 0 for all.
    pub limit: u64,
    /// True if only the number of keys is requested.
    pub count_only: bool,
    /// True if an earlier state is acceptable.
    pub serializable: bool,
}

/// A range with an order, with filters, or without values. Its response is a `TxnRet` that holds the response to the
/// range, and in `succeeded` whether the limit left out some keys.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Select {
    /// The range.
    pub range: Range,
    /// The sort order.
    pub order: Order,
    /// The field to sort by; none for the name.
    pub by: Option<Target>,
    /// True if values are left out.
    pub keys_only: bool,
    /// Minimum and maximum mod revision, then create revision; 0 for no bound.
    pub bounds: [u64; 4],
}

/// A sort order.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub enum Order {
    /// No explicit order: by name, or ascending if another field to sort by is given.
    #[default]
    None,
    /// Ascending.
    Ascend,
    /// Descending.
    Descend,
}

impl Range {
    /// Creates a read of the current state of one key.
    pub fn one(key: &str) -> Self {
        Self {
            key: key.into(),
            end: None,
            revision: 0,
            limit: 0,
            count_only: false,
            serializable: false,
        }
    }

    /// Reduces all keys in the range to those that are returned.
    pub(super) fn apply_limit(&self, kvs: Few<Kv>) -> Few<Kv> {
        match self.limit {
            _ if self.count_only => Few::default(),
            limit if limit > 0 && limit < kvs.len() as u64 => kvs.into_iter().take(limit as usize).collect(),
            _ => kvs,
        }
    }

    /// Returns the revision to read at if `next` is the newest.
    fn read_revision(&self, next: u64) -> u64 {
        if self.revision == 0 { next } else { self.revision }
    }
}

impl Select {
    /// Returns whether the limit is applied in the order of names, before the keys are filtered and sorted.
    pub(crate) fn limits_before_sorting(&self) -> bool {
        self.order == Order::None && self.bounds == [0; 4]
    }

    fn passes_filters(&self, kv: &Kv) -> bool {
        let [min_mod, max_mod, min_create, max_create] = self.bounds;
        let within = |number: Option<u64>, min, max| {
            number.is_none_or(|number| (min == 0 || min <= number) && (max == 0 || number <= max))
        };
        within(kv.modified, min_mod, max_mod) && within(kv.created, min_create, max_create)
    }
}

impl EtcdKv {
    /// Returns the response to a range inside the transaction that would create revision `next`.
    pub(super) fn range(&self, range: &Range, next: u64) -> Answer {
        let kvs = self.kvs_in_range(&range.key, range.end.as_ref(), range.read_revision(next));
        let count = Some(kvs.len() as u64);
        Answer::Range {
            kvs: range.apply_limit(kvs),
            count,
        }
    }

    /// Like [`EtcdKv::range`], for a [`Select`]. Keys that compare equal may come in any order; those in `seen` come
    /// first.
    pub(super) fn select_response(&self, select: &Select, next: u64, seen: Option<&Answer>) -> Answer {
        let range = &select.range;
        let found = self.kvs_in_range(&range.key, range.end.as_ref(), range.read_revision(next));
        let count = found.len() as u64;
        if range.count_only {
            return range_response(Few::default(), count, false);
        }
        let limit = usize::try_from(range.limit)
            .ok()
            .filter(|limit| *limit > 0)
            .unwrap_or(usize::MAX);
        // One key more than the limit shows whether there are more.
        let fetched = if select.limits_before_sorting() {
            limit.saturating_add(1)
        } else {
            usize::MAX
        };
        let mut kvs: Vec<Kv> = found
            .into_iter()
            .filter(|kv| select.passes_filters(kv))
            .take(fetched)
            .collect();
        if select.by.is_some() || select.order == Order::Descend {
            let seen = seen.map_or(&[][..], Answer::kvs);
            let seen: BTreeMap<&Key, usize> = seen.iter().map(|kv| &kv.key).zip(0..).collect();
            let index = |kv: &Kv| seen.get(&kv.key).copied().unwrap_or(usize::MAX);
            kvs.sort_by(|one, other| {
                let ordering = match select.by {
                    None => one.key.cmp(&other.key),
                    Some(Target::Value) => one.value.cmp(&other.value),
                    Some(Target::Modified) => one.modified.cmp(&other.modified),
                    Some(Target::Created) => one.created.cmp(&other.created),
                    Some(Target::Version) => one.version.cmp(&other.version),
                    Some(Target::Lease) => one.lease.cmp(&other.lease),
                };
                let ordering = match select.order {
                    Order::Descend => ordering.reverse(),
                    Order::None | Order::Ascend => ordering,
                };
                ordering.then_with(|| index(one).cmp(&index(other)))
            });
        }
        let more = kvs.len() > limit;
        kvs.truncate(limit);
        if select.keys_only {
            kvs.iter_mut().for_each(|kv| kv.value = None);
        }
        range_response(kvs.into(), count, more)
    }
}

/// Returns the response to a [`Select`].
pub(crate) fn range_response(kvs: Few<Kv>, count: u64, more: bool) -> Answer {
    let count = Some(count);
    Answer::Txn(Box::new(TxnRet::from_response(more, Answer::Range { kvs, count })))
}

impl Answer {
    /// Returns the number of keys in the response to a range, if it has one.
    pub(crate) fn count(&self) -> Option<u64> {
        match self {
            Self::Range { count, .. } => *count,
            Self::Txn(ret) => ret.answers.first()?.count(),
            _ => None,
        }
    }

    /// Returns the keys in the response to a range, whatever kind of range it was.
    pub(crate) fn kvs(&self) -> &[Kv] {
        match self {
            Self::Range { kvs, .. } => kvs,
            Self::Txn(ret) => ret.answers.first().map_or(&[], Self::kvs),
            _ => &[],
        }
    }
}
