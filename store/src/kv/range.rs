//! Range requests: selection, revision, limit and order of keys.
//!
//! Source: etcd, `Range` in `server/etcdserver/apply` and `rangeKeys` in `server/storage/mvcc`.

use std::ops::Bound;

use bytes::Bytes;
use tribunal_proto::etcdserverpb::range_request::{SortOrder, SortTarget};
use tribunal_proto::etcdserverpb::{RangeRequest, RangeResponse, ResponseHeader};
use tribunal_proto::mvccpb::KeyValue;

use super::KvError;
use super::history::Version;
use super::response_budget::ResponseBudget;
use super::slices::{CollectedKeys, Session, StateAccess};

/// The keys that a request selects by `key` and `range_end`.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum KeyRange<'a> {
    /// Only this key.
    One(&'a [u8]),
    /// From this key to the end (`range_end` is one zero byte).
    From(&'a [u8]),
    /// From the first key up to but excluding the second. Empty if they are not in order.
    Between(&'a [u8], &'a [u8]),
}

impl<'a> KeyRange<'a> {
    /// Interprets the two fields as etcd does (`mkGteRange`).
    pub(crate) fn new(key: &'a [u8], range_end: &'a [u8]) -> Self {
        match range_end {
            [] => Self::One(key),
            [0] => Self::From(key),
            _ => Self::Between(key, range_end),
        }
    }

    /// Returns true if the range contains `key`.
    pub(crate) fn contains(&self, key: &[u8]) -> bool {
        match *self {
            Self::One(only) => key == only,
            Self::From(first) => first <= key,
            Self::Between(first, end) => first <= key && key < end,
        }
    }

    pub(super) fn bounds(self) -> (Bound<&'a [u8]>, Bound<&'a [u8]>) {
        match self {
            Self::One(key) => (Bound::Included(key), Bound::Included(key)),
            Self::From(first) => (Bound::Included(first), Bound::Unbounded),
            // `BTreeMap::range` panics if the end is before the start.
            Self::Between(first, end) => (Bound::Included(first), Bound::Excluded(end.max(first))),
        }
    }
}

impl<A: StateAccess> Session<A> {
    /// See [`super::Kv::range`].
    pub(crate) async fn range(&mut self, request: &RangeRequest) -> Result<RangeResponse, KvError> {
        self.range_at(request, self.view.revision, &mut ResponseBudget::new())
            .await
    }

    /// Reads with `current` as the newest revision: in a transaction that has written, that is the revision it creates.
    pub(super) async fn range_at(
        &mut self,
        request: &RangeRequest,
        current: i64,
        budget: &mut ResponseBudget,
    ) -> Result<RangeResponse, KvError> {
        if request.revision > current {
            return Err(KvError::FutureRevision);
        }
        let revision = if request.revision > 0 {
            request.revision
        } else {
            current
        };
        if revision < self.view.compacted {
            return Err(KvError::Compacted);
        }

        let limit = usize::try_from(request.limit)
            .ok()
            .filter(|limit| *limit > 0)
            .unwrap_or(usize::MAX);

        // One key beyond the limit is enough to set `more`. The scan still visits every key, for `count`.
        let fetch_limit = if request.count_only {
            0
        } else if needs_all_keys(request) {
            usize::MAX
        } else {
            limit.saturating_add(1)
        };

        let target = request.sort_target();
        let order = request.sort_order();
        let keys_only = request.keys_only;
        let needs_values = !keys_only || target == SortTarget::Value;

        let mut count = 0;
        let mut found = CollectedKeys::default();
        let collect = |key: &Bytes, version: &Version| {
            count += 1;
            if found.kvs.len() < fetch_limit && passes_revision_filters(request, version) {
                found.push(if needs_values {
                    version.key_value(key)
                } else {
                    version.key_only(key)
                });
            }
        };
        self.scan(KeyRange::new(&request.key, &request.range_end), revision, collect)
            .await;

        let more = found.kvs.len() > limit;
        let mut budget_left = *budget;
        let sort_and_limit = move |mut kvs: Vec<KeyValue>| {
            sort(target, order, &mut kvs);
            kvs.truncate(limit);
            if keys_only {
                kvs.iter_mut().for_each(|kv| kv.value = Bytes::new());
            }
            (budget_left.reserve(&kvs).map(|()| kvs), budget_left)
        };
        let (kvs, budget_left) = self.process_collected_keys(found, sort_and_limit).await;
        *budget = budget_left;

        Ok(RangeResponse {
            header: Some(ResponseHeader {
                revision: current,
                ..ResponseHeader::default()
            }),
            kvs: kvs?,
            more,
            count,
        })
    }
}

/// Returns true if sorting or filters apply before the limit. With a sort target but no order, sorting comes after the
/// limit, as in etcd.
fn needs_all_keys(request: &RangeRequest) -> bool {
    let filters = [
        request.min_mod_revision,
        request.max_mod_revision,
        request.min_create_revision,
        request.max_create_revision,
    ];
    request.sort_order != SortOrder::None as i32 || filters.iter().any(|bound| *bound != 0)
}

fn passes_revision_filters(request: &RangeRequest, version: &Version) -> bool {
    let within = |value, min, max| (min == 0 || min <= value) && (max == 0 || value <= max);
    within(version.main, request.min_mod_revision, request.max_mod_revision)
        && within(
            version.create_revision,
            request.min_create_revision,
            request.max_create_revision,
        )
}

/// Sorts keys, which must be in ascending order. The sort is stable.
fn sort(target: SortTarget, order: SortOrder, kvs: &mut [KeyValue]) {
    let compare: fn(&KeyValue, &KeyValue) -> std::cmp::Ordering = match target {
        SortTarget::Key => |a, b| a.key.cmp(&b.key),
        SortTarget::Version => |a, b| a.version.cmp(&b.version),
        SortTarget::Create => |a, b| a.create_revision.cmp(&b.create_revision),
        SortTarget::Mod => |a, b| a.mod_revision.cmp(&b.mod_revision),
        SortTarget::Value => |a, b| a.value.cmp(&b.value),
    };
    match order {
        SortOrder::None if target == SortTarget::Key => {}
        SortOrder::None | SortOrder::Ascend => kvs.sort_by(compare),
        SortOrder::Descend => kvs.sort_by(|a, b| compare(b, a)),
    }
}
