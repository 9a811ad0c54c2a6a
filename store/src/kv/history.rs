//! The history of one key.

use bytes::Bytes;
use tribunal_proto::mvccpb::KeyValue;

/// A key after one change.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Version {
    /// Revision of the change.
    pub main: i64,
    /// Index of the change within its revision.
    pub sub: i64,
    /// Revision that created the key's current generation; 0 for a delete.
    pub create_revision: i64,
    /// Number of puts in the key's current generation; 0 for a delete.
    pub version: i64,
    /// Lease that the key is attached to; 0 for none.
    pub lease: i64,
    /// The value; empty for a delete.
    pub value: Bytes,
}

impl Version {
    /// Returns the version that a delete creates.
    pub(crate) fn tombstone(main: i64, sub: i64) -> Self {
        Self {
            main,
            sub,
            create_revision: 0,
            version: 0,
            lease: 0,
            value: Bytes::new(),
        }
    }

    pub(crate) fn is_deleted(&self) -> bool {
        self.version == 0
    }

    pub(crate) fn key_value(&self, key: &Bytes) -> KeyValue {
        KeyValue {
            value: self.value.clone(),
            ..self.key_only(key)
        }
    }

    pub(crate) fn key_only(&self, key: &Bytes) -> KeyValue {
        KeyValue {
            key: key.clone(),
            create_revision: self.create_revision,
            mod_revision: self.main,
            version: self.version,
            value: Bytes::new(),
            lease: self.lease,
        }
    }

    /// Approximate size of this version in bytes.
    pub(crate) fn size_bytes(&self, key: &[u8]) -> u64 {
        (size_of::<Self>() + key.len() + self.value.len()) as u64
    }
}

/// All versions of one key since the last compaction; never empty.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct History {
    versions: Vec<Version>,
}

impl History {
    pub(crate) fn starting_with(version: Version) -> Self {
        Self {
            versions: vec![version],
        }
    }

    /// Returns the key's version at a revision, if it existed.
    pub(crate) fn version_at(&self, revision: i64) -> Option<&Version> {
        let newest = self.newest();
        let version = if newest.main <= revision {
            newest
        } else {
            let later = self.versions.partition_point(|version| version.main <= revision);
            &self.versions[later.checked_sub(1)?]
        };
        (!version.is_deleted()).then_some(version)
    }

    pub(crate) fn push(&mut self, version: Version) {
        let newest = self.newest();
        let before = (newest.main, newest.sub);
        let after = (version.main, version.sub);
        assert!(before < after, "a change at {after:?} follows one at {before:?}");
        self.versions.push(version);
    }

    pub(crate) fn newest(&self) -> &Version {
        self.versions.last().expect("a key that is known has a version")
    }

    /// Returns the versions visible at revision `compacted` or later.
    pub(crate) fn versions_since(&self, compacted: i64) -> &[Version] {
        &self.versions[self.compacted_version_count(compacted)..]
    }

    /// Returns the version that a change created.
    pub(crate) fn version_created_by(&self, change: (i64, i64)) -> Option<&Version> {
        let index = self
            .versions
            .binary_search_by_key(&change, |version| (version.main, version.sub));
        self.versions.get(index.ok()?)
    }

    /// Returns the number of versions that are invisible to reads and watchers from revision `compacted` on: all before
    /// the one visible there, and that one as well if it is a delete of an earlier revision.
    fn compacted_version_count(&self, compacted: i64) -> usize {
        let later = self.versions.partition_point(|version| version.main <= compacted);
        match later.checked_sub(1) {
            Some(seen) if !self.versions[seen].is_deleted() || self.versions[seen].main == compacted => seen,
            _ => later,
        }
    }

    /// Removes the versions that [`History::versions_since`] leaves out. The caller must remove an empty history.
    pub(crate) fn remove_compacted(&mut self, compacted: i64) -> Vec<Version> {
        match self.compacted_version_count(compacted) {
            0 => Vec::new(),
            forgotten => {
                // The kept versions move to a new allocation, so that the capacity shrinks with them.
                let kept = self.versions.split_off(forgotten);
                std::mem::replace(&mut self.versions, kept)
            }
        }
    }

    pub(crate) fn versions(&self) -> &[Version] {
        &self.versions
    }
}
