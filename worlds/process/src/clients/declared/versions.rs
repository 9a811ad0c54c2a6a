//! The versions that a client has read, for a compare-and-set that sends `{version}`.
//!
//! The history records such a request like any other compare-and-set, as one that expects a value. That is sound because
//! the version came with that value in one response, and a correct store never gives a key's version to another value. Some
//! do after a delete, so the workload sends no version for a key that it deletes.

use std::collections::VecDeque;

use serde_json::Value;

/// Number of keys that are remembered. A compare-and-set directly follows its read, and some clients read thousands of keys.
const KEYS_MAX: usize = 16;

/// The last read of each recent key, the newest first.
#[derive(Default)]
pub(super) struct KnownVersions(VecDeque<VersionedRead>);

pub(super) struct VersionedRead {
    pub key: Value,
    pub value: Value,
    pub version: Value,
}

impl KnownVersions {
    pub(super) fn remember(&mut self, read: VersionedRead) {
        self.0.retain(|earlier| earlier.key != read.key);
        self.0.push_front(read);
        self.0.truncate(KEYS_MAX);
    }

    /// Returns the version with which a key was read, if that read returned this value.
    pub(super) fn find(&self, key: &Value, value: &Value) -> Option<&Value> {
        let read = self.0.iter().find(|read| read.key == *key && read.value == *value)?;
        Some(&read.version)
    }
}
