//! An export to an etcd database that reads the live state in small slices, and copies none of it.
//!
//! The file lists all versions by revision, and begins with its own size. So the versions of a [`View`] are visited twice
//! in that order: first to lay out the pages, and then to fill them.
//!
//! The versions from the compacted revision on are already in order, in [`changes`](super::changes). Each key may also have
//! one older version, and an index of those would take a fifth as much memory as a state of small keys. Instead, a few
//! scans of all keys each select the next oldest ones.

use std::collections::{BTreeMap, VecDeque};
use std::ops::Bound;

use bytes::Bytes;
use tribunal_proto::checkpoint as pb;

use super::etcd::{Export, KEY_BUCKET, RaftMetadata, Record};
use super::view::View;
use super::{Kv, NEVER_COMPACTED, SLICE};
use crate::bolt::{BucketLeaves, PageWriter};

/// Versions in one slice. Each needs a search for its key.
const SLICE_VERSIONS: usize = 256;

/// The most scans that select the older versions.
const SCANS_MAX: usize = 8;

/// A main and a sub revision.
type Position = (i64, i64);

/// Error: a snapshot from the leader has replaced the state that was being exported.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) struct ExportInterrupted;

/// The first pass of an export.
pub(crate) struct ExportLayout {
    versions: VersionCursor,
    leaves: BucketLeaves,
    /// The leases and the users, which have no history to read them from later.
    others: Export,
}

/// The second pass of an export.
pub(crate) struct ExportPages {
    versions: VersionCursor,
    writer: PageWriter,
    /// The entries of the next pages.
    pending: VecDeque<Record>,
    /// The entries of the buckets that follow the versions.
    last: Vec<Record>,
}

/// Visits the versions of a view in the order of their revisions.
struct VersionCursor {
    view: View,
    /// Every version before this has been visited.
    next: Position,
    stage: Stage,
    /// The keys of the next versions before the compacted revision.
    selected: BTreeMap<Position, Bytes>,
    selected_max: usize,
}

enum Stage {
    /// Selects older versions, from this key on.
    Scan(Bound<Bytes>),
    /// Visits those. If the selection was full, another scan follows.
    Selected {
        was_full: bool,
    },
    Changes,
    Done,
}

impl Kv {
    /// Begins to export the current state. Its versions are kept until the export is dropped.
    pub(crate) fn begin_export(&self) -> ExportLayout {
        let leases = self.leases().map(|(id, ttl)| pb::Lease { id, ttl });
        let selected_max = self.keys.len().div_ceil(SCANS_MAX).max(SLICE_VERSIONS) + 1;
        ExportLayout {
            versions: VersionCursor::new(self.view(), selected_max),
            leaves: BucketLeaves::default(),
            others: Export::without_keys(self.compacted, leases.collect(), self.auth.to_stored()),
        }
    }
}

impl ExportLayout {
    /// Reads a slice of the state, and returns true once all of it is measured.
    pub(crate) fn measure_slice(&mut self, kv: &Kv) -> Result<bool, ExportInterrupted> {
        self.versions.visit_slice(kv, |record| self.leaves.add(&record))
    }

    /// Lays out the file, after the last slice.
    pub(crate) fn finish(self, surroundings: &RaftMetadata) -> ExportPages {
        let mut versions_leaves = Some(self.leaves);
        let mut buckets = Vec::new();
        let mut pending = VecDeque::new();
        let mut last = Vec::new();
        for bucket in self.others.into_buckets(surroundings) {
            let leaves = versions_leaves.take_if(|_| bucket.name == KEY_BUCKET);
            buckets.push((bucket.name, leaves.unwrap_or_else(|| BucketLeaves::of(&bucket.entries))));
            match versions_leaves {
                Some(_) => pending.extend(bucket.entries),
                None => last.extend(bucket.entries),
            }
        }

        ExportPages {
            versions: VersionCursor::new(self.versions.view, self.versions.selected_max),
            writer: PageWriter::new(buckets),
            pending,
            last,
        }
    }
}

impl ExportPages {
    pub(crate) fn size_bytes(&self) -> u64 {
        self.writer.size_bytes()
    }

    /// Reads a slice of the state if the next pages need it. Returns true once they need no more.
    pub(crate) fn read_slice(&mut self, kv: &Kv) -> Result<bool, ExportInterrupted> {
        let wanted = self.writer.entries_of_next_part().max(2 * SLICE_VERSIONS);
        if self.pending.len() >= wanted || matches!(self.versions.stage, Stage::Done) {
            return Ok(true);
        }

        if self.versions.visit_slice(kv, |record| self.pending.push_back(record))? {
            self.pending.extend(self.last.drain(..));
        }
        Ok(false)
    }

    /// Returns the next pages, or `None` if their entries are not read yet or the file is complete.
    pub(crate) fn next_part(&mut self) -> Option<Bytes> {
        let count = self.writer.entries_of_next_part();
        let entries: Vec<Record> = (count <= self.pending.len()).then(|| self.pending.drain(..count).collect())?;
        self.writer.next_part(&entries)
    }
}

impl VersionCursor {
    fn new(view: View, selected_max: usize) -> Self {
        Self {
            stage: match view.compacted {
                NEVER_COMPACTED => Stage::Changes,
                _ => Stage::Scan(Bound::Unbounded),
            },
            view,
            next: (0, 0),
            selected: BTreeMap::new(),
            selected_max,
        }
    }

    /// Does a bounded amount of work, and returns true once all versions are visited.
    fn visit_slice(&mut self, kv: &Kv, mut visit: impl FnMut(Record)) -> Result<bool, ExportInterrupted> {
        if !kv.owns_view(&self.view) {
            return Err(ExportInterrupted);
        }

        let mut slice = Vec::new();
        match std::mem::replace(&mut self.stage, Stage::Done) {
            Stage::Scan(from) => self.stage = self.scan_slice(kv, from),
            Stage::Selected { was_full } => {
                slice.extend(std::iter::from_fn(|| self.selected.pop_first()).take(SLICE_VERSIONS));
                self.stage = match (self.selected.is_empty(), was_full) {
                    (false, _) => Stage::Selected { was_full },
                    (true, true) => Stage::Scan(Bound::Unbounded),
                    (true, false) => Stage::Changes,
                };
            }
            Stage::Changes => {
                let changes = kv.changes_from(self.next.max((self.view.compacted, 0)));
                let changes = changes.take_while(|change| change.main <= self.view.revision);
                let positions = changes.map(|change| ((change.main, change.sub), change.key.clone()));
                slice.extend(positions.take(SLICE_VERSIONS));
                if slice.len() == SLICE_VERSIONS {
                    self.stage = Stage::Changes;
                }
            }
            Stage::Done => {}
        }

        for ((main, sub), key) in slice {
            self.next = (main, sub + 1);
            let history = kv.keys.get(&key);
            let versions = history.map_or(&[][..], |history| history.versions_since(self.view.compacted));

            // Of several changes of a key in the compacted revision, only the last one is kept.
            if let Ok(index) = versions.binary_search_by_key(&(main, sub), |version| (version.main, version.sub)) {
                visit(Record::from_key_version(key, versions[index].clone()));
            }
        }
        Ok(matches!(self.stage, Stage::Done))
    }

    /// Adds the older versions of some keys to the selection, and returns the next stage.
    fn scan_slice(&mut self, kv: &Kv, from: Bound<Bytes>) -> Stage {
        let mut keys = kv.keys.range((from, Bound::Unbounded));
        for (key, history) in keys.by_ref().take(SLICE / 2) {
            let oldest = history.versions_since(self.view.compacted).first();
            let position = oldest.map(|version| (version.main, version.sub));
            let Some(position) = position.filter(|at| (self.next..(self.view.compacted, 0)).contains(at)) else {
                continue;
            };

            if self.selected.len() == self.selected_max {
                match self.selected.last_entry() {
                    Some(newest) if position < *newest.key() => drop(newest.remove()),
                    _ => continue,
                }
            }
            self.selected.insert(position, key.clone());
        }

        match keys.next() {
            Some((key, _)) => Stage::Scan(Bound::Included(key.clone())),
            None => Stage::Selected {
                was_full: self.selected.len() == self.selected_max,
            },
        }
    }
}
