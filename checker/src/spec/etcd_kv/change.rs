//! Puts, deletes, and the deletes that the end of a lease causes.
//!
//! A put of an existing key keeps its create revision and increments its version; a put of an absent key begins a new
//! generation, and a delete ends it. Source: `put` and `delete` in etcd's `server/storage/mvcc/kvstore_txn.go`,
//! `server/etcdserver/txn/put.go`, and `Revoke` in `server/lease/lessor.go`.

use std::ops::Range;
use std::sync::Arc;

use tribunal_history::Value;

use super::{Answer, EtcdKv, Key, KeyVersion};

impl EtcdKv {
    /// Puts a key. Without a value or a lease, the key keeps its own.
    pub(super) fn put(&mut self, key: &Key, value: Option<&Value>, lease: Option<i64>, next: u64) -> Answer {
        let before = self.version_at(key, next);
        let prev = before.map(|version| version.to_kv(key));
        let (created, version) = before.map_or((next, 1), |before| (before.created, before.version + 1));
        // A put without a value needs an existing key. If the same transaction deleted it, etcd itself fails.
        let kept = || before.map_or_else(|| "".into(), |before| before.value.clone());
        let version = KeyVersion {
            modified: next,
            created,
            version,
            value: value.cloned().unwrap_or_else(kept),
            lease: lease.or(before.map(|before| before.lease)).unwrap_or(0),
        };
        self.push_version(key, version);
        Answer::Put { prev: Some(prev) }
    }

    /// Deletes a key, or all keys from `key` up to but without `end`.
    pub(super) fn delete(&mut self, key: &Key, end: Option<&Key>, next: u64) -> Answer {
        let prev = self.kvs_in_range(key, end, next);
        prev.iter().for_each(|kv| self.push_tombstone(&kv.key, next));
        Answer::Delete {
            deleted: prev.len() as u64,
            prev: Some(prev),
        }
    }

    /// Deletes the keys of a lease. Returns whether there were any.
    pub(super) fn delete_lease_keys(&mut self, lease: i64, next: u64) -> bool {
        let all = self
            .keys
            .iter()
            .filter_map(|(key, versions)| Some((key, versions.last()?)));
        let attached = all.filter(|(_, last)| last.version > 0 && last.lease == lease);
        let keys: Vec<Key> = attached.map(|(key, _)| key.clone()).collect();
        keys.iter().for_each(|key| self.push_tombstone(key, next));
        !keys.is_empty()
    }

    fn push_tombstone(&mut self, key: &Key, next: u64) {
        let gone = KeyVersion {
            modified: next,
            ..KeyVersion::default()
        };
        self.push_version(key, gone);
    }

    fn push_version(&mut self, key: &Key, version: KeyVersion) {
        Arc::make_mut(self.keys.entry(key.clone()).or_default()).push(version);
    }

    /// Returns the values of a key, beginning with the one at revision `from`; null where the key was absent.
    pub(crate) fn values_since(&self, key: &Key, from: u64) -> impl Iterator<Item = &Value> {
        let versions = self.keys.get(key).map_or(&[][..], |versions| versions.as_slice());
        let behind = versions.partition_point(|version| version.modified <= from);
        versions[behind.saturating_sub(1)..]
            .iter()
            .map(|version| &version.value)
    }

    /// Returns whether a revision changed a key.
    pub(crate) fn has_changed(&self, key: &Key, revision: u64) -> bool {
        let versions = self.keys.get(key).map_or(&[][..], |versions| versions.as_slice());
        versions
            .binary_search_by_key(&revision, |version| version.modified)
            .is_ok()
    }

    /// Advances to a revision without changing a key. The revisions in between belong to keys that are not modeled.
    pub(crate) fn skip_to(&mut self, revision: u64) {
        self.revision = self.revision.max(revision);
    }

    /// Returns every change, by key and then by revision, with the new value; `None` for a delete.
    pub(crate) fn changes(&self) -> impl Iterator<Item = (&Key, u64, Option<&Value>)> {
        self.keys.iter().flat_map(|(key, versions)| {
            let all = versions.iter();
            all.map(move |one| (key, one.modified, (one.version > 0).then_some(&one.value)))
        })
    }

    /// Reverts every change after a revision.
    pub(crate) fn revert_to(&mut self, revision: u64) {
        self.revision = self.revision.min(revision);
        self.keys.retain(|_, versions| {
            if versions.last().is_some_and(|last| last.modified > revision) {
                let kept = versions.partition_point(|version| version.modified <= revision);
                Arc::make_mut(versions).truncate(kept);
            }
            !versions.is_empty()
        });
    }

    /// Replaces the changes in these revisions by those of `other`.
    pub(crate) fn replace_revisions(&mut self, other: &Self, revisions: Range<u64>) {
        let is_among = |version: &KeyVersion| revisions.contains(&version.modified);
        for own in self.keys.values_mut() {
            Arc::make_mut(own).retain(|version| !is_among(version));
        }
        for (key, theirs) in &other.keys {
            let own = Arc::make_mut(self.keys.entry(key.clone()).or_default());
            let at = own.partition_point(|version| version.modified < revisions.start);
            own.splice(at..at, theirs.iter().filter(|version| is_among(version)).cloned());
        }
        self.keys.retain(|_, versions| !versions.is_empty());
    }
}
