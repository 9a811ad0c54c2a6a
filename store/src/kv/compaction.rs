//! Compaction: drops the states before a revision.
//!
//! Each key keeps the version visible at the compacted revision, and all later ones. If that version is a delete of an
//! earlier revision, it is removed too. Every removable version was changed before the compacted revision, so a
//! compaction needs to look only at the [`changes`](super::changes) before it. Since they may be many, they are freed
//! in bounded steps: one with each applied command, and the rest in the background. No response depends on the
//! progress, and checkpoints do not either.
//!
//! Source: etcd, `Compact` in `server/storage/mvcc/kvstore.go` and `compact` in `key_index.go`; its documentation,
//! "History compaction".

use bytes::Bytes;
use tribunal_proto::etcdserverpb::{CompactionRequest, CompactionResponse, ResponseHeader};

use super::history::Version;
use super::{Kv, KvError};

/// Number of changes and versions that one step frees.
const STEP: usize = 512;

/// The compacted versions of one key that are not freed yet. A key that is overwritten often can have millions.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub(super) struct CompactedVersions {
    key: Bytes,
    versions: Vec<Version>,
}

/// The result of a step that frees compacted versions.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum ReclaimProgress {
    All,
    /// Another step can free more.
    Part,
    /// The rest is in use by an open view.
    Blocked,
}

impl Kv {
    /// The oldest readable revision; -1 before the first compaction.
    pub fn compacted(&self) -> i64 {
        self.compacted
    }

    /// Drops the states before a revision. The memory is freed later.
    pub(super) fn compact(&mut self, request: &CompactionRequest) -> Result<CompactionResponse, KvError> {
        if request.revision <= self.compacted {
            return Err(KvError::Compacted);
        }
        if request.revision > self.revision {
            return Err(KvError::FutureRevision);
        }
        self.views.record_compaction(self.compacted);
        self.compacted = request.revision;
        Ok(CompactionResponse {
            header: Some(ResponseHeader {
                revision: self.revision,
                ..ResponseHeader::default()
            }),
        })
    }

    /// Frees all compacted versions that no open view needs.
    pub(super) fn reclaim_all(&mut self) {
        while self.reclaim() == ReclaimProgress::Part {}
    }

    /// Returns true if compacted versions may still be in memory.
    pub(crate) fn has_garbage(&self) -> bool {
        !self.garbage.versions.is_empty() || self.changes.has_before(self.compacted)
    }

    /// Frees a bounded number of compacted versions.
    pub(crate) fn reclaim(&mut self) -> ReclaimProgress {
        let floor = self.views.oldest_pinned_revision().unwrap_or(self.compacted);
        for _ in 0..STEP {
            if let Some(version) = self.garbage.versions.pop() {
                self.size_bytes -= version.size_bytes(&self.garbage.key);
                continue;
            }
            let Some(key) = self.changes.pop_compacted(floor) else {
                self.garbage = CompactedVersions::default();
                return if self.has_garbage() {
                    ReclaimProgress::Blocked
                } else {
                    ReclaimProgress::All
                };
            };
            // An earlier step may have removed the key.
            let Some(history) = self.keys.get_mut(&key) else {
                continue;
            };
            let versions = history.remove_compacted(floor);
            if history.versions().is_empty() {
                self.keys.remove(&key);
            }
            self.garbage = CompactedVersions { key, versions };
        }
        ReclaimProgress::Part
    }
}
