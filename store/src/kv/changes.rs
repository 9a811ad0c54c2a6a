//! All changes since the last compaction, in order: for watchers, and for later compactions.
//!
//! Source: etcd, `syncWatchers` in `server/storage/mvcc/watchable_store.go`.

use std::collections::VecDeque;

use bytes::Bytes;
use tribunal_proto::mvccpb::event::EventType;
use tribunal_proto::mvccpb::{Event, KeyValue};

use super::{Kv, KvError};

/// A change of one key.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Change {
    /// The revision of the change.
    pub main: i64,
    /// Index of the change within its revision.
    pub sub: i64,
    /// The key.
    pub key: Bytes,
}

/// Number of changes below which the list does not give back its capacity.
const CAPACITY_MIN: usize = 1_024;

/// The changes of all revisions that are not compacted, the oldest first.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct Changes(VecDeque<Change>);

impl Changes {
    pub(crate) fn push(&mut self, change: Change) {
        self.0.push_back(change);
    }

    /// Removes the oldest change if its revision is older than `compacted`. That revision itself can still be watched.
    pub(crate) fn pop_compacted(&mut self, compacted: i64) -> Option<Bytes> {
        let change = self.0.pop_front_if(|change| change.main < compacted)?;
        if self.0.capacity() > 8 * self.0.len().max(CAPACITY_MIN) {
            self.0.shrink_to(2 * self.0.len());
        }
        Some(change.key)
    }

    /// Returns true if there is a change before `revision`.
    pub(crate) fn has_before(&self, revision: i64) -> bool {
        self.0.front().is_some_and(|change| change.main < revision)
    }
}

impl FromIterator<Change> for Changes {
    fn from_iter<T: IntoIterator<Item = Change>>(changes: T) -> Self {
        Self(changes.into_iter().collect())
    }
}

impl Kv {
    /// Returns all changes from revision `from` on, in order.
    ///
    /// # Errors
    /// That revision is compacted.
    pub fn changes(&self, from: i64) -> Result<impl Iterator<Item = &Change>, KvError> {
        if from < self.compacted {
            return Err(KvError::Compacted);
        }
        Ok(self.changes_from((from, 0)))
    }

    /// Returns the changes from a main and sub revision on. The caller must know that they are not freed, for example
    /// because it holds a view.
    pub(crate) fn changes_from(&self, from: (i64, i64)) -> impl Iterator<Item = &Change> {
        let older = self
            .changes
            .0
            .partition_point(|change| (change.main, change.sub) < from);
        // Later changes belong to a transaction that is still being applied.
        let later = self.changes.0.range(older..);
        later.take_while(|change| change.main <= self.revision)
    }

    /// Converts a change to an event for watchers, on request with the key's previous state unless that is compacted.
    pub fn event(&self, change: &Change, with_previous: bool) -> Event {
        let at = (change.main, change.sub);
        let version = self
            .keys
            .get(&change.key)
            .and_then(|history| history.version_created_by(at));
        let version = version.expect("a change that is not compacted has left a version");
        let (kind, kv) = if version.is_deleted() {
            let kv = KeyValue {
                key: change.key.clone(),
                mod_revision: change.main,
                ..KeyValue::default()
            };
            (EventType::Delete, kv)
        } else {
            (EventType::Put, version.key_value(&change.key))
        };
        let before = change.main - 1;
        let is_new = kind == EventType::Put && version.create_revision == version.main;
        let prev_kv = if with_previous && !is_new && before >= self.compacted {
            self.version_at(&change.key, before)
                .map(|version| version.key_value(&change.key))
        } else {
            None
        };
        Event {
            r#type: kind as i32,
            kv: Some(kv),
            prev_kv,
        }
    }
}
