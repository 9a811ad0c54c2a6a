//! The changes that a power failure may lose, and the rules that limit which of them it loses together.

use std::collections::{BTreeMap, BTreeSet};
use std::ffi::OsString;
use std::ops::Range;
use std::path::PathBuf;
use std::sync::Arc;
use std::time::{Duration, SystemTime};

use super::{PAGE, SECTOR};
use crate::recording::Attributes;

/// Age at which ext4 has committed a name change or a truncation.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Age at which Linux writes data back.
const WRITEBACK_AGE: Duration = Duration::from_secs(30);

/// The file systems whose crash states are allowed.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Level {
    /// Only what ext4 and XFS do with their default options.
    Ext4,
    /// Whatever no sync forbids.
    Posix,
}

/// The part of a change that a power failure loses.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Fate {
    /// All of it.
    Lost,
    /// The bytes of a write from this offset on. If it is an append, the file ends there.
    Cut(u64),
    /// These bytes of a write. If it is an append, the file still has its new length.
    Holes(Vec<Range<u64>>),
    /// The bytes of an append from this offset on. The file has its new length, and shows what the blocks held before.
    Garbage(u64),
}

/// The fates of unsynced changes, by their index. All others reach the disk.
pub type Loss = BTreeMap<usize, Fate>;

pub(crate) type FileId = u64;

/// A name in a directory.
pub(crate) type DirectoryEntry = (FileId, OsString);

/// What a change does to its file.
#[derive(Clone, Debug)]
pub(crate) enum ChangeEffect {
    /// A creation, a deletion, or with both entries a rename.
    Names {
        removed: Option<DirectoryEntry>,
        added: Option<DirectoryEntry>,
    },
    Resize {
        length: u64,
        is_shrink: bool,
    },
    /// A change of the permissions, the owner or the modification time.
    Attributes(Attributes),
    Write {
        range: Range<u64>,
        /// The length of the file before the write.
        old_length: u64,
        /// The contents of the sectors that it touches, right after it. Empty if the caller keeps the contents.
        sectors: Arc<[u8]>,
        /// Offsets within sectors at which it may be torn.
        tears: Vec<u64>,
    },
}

/// The operation that made a change, for reports.
#[derive(Clone, Debug)]
pub(crate) struct ChangeOrigin {
    /// The number of operations before it.
    pub(crate) operation: usize,
    pub(crate) time: Duration,
    pub(crate) path: PathBuf,
    /// The old path of a rename.
    pub(crate) from: Option<PathBuf>,
    pub(crate) file_kind: Option<Arc<str>>,
    /// The modification time that the file has once the change is on the disk.
    pub(crate) modified: Option<SystemTime>,
}

/// A change that is not durable.
#[derive(Clone, Debug)]
pub(crate) struct UnsyncedChange {
    pub(crate) file: FileId,
    pub(crate) effect: ChangeEffect,
    pub(crate) label: ChangeOrigin,
    /// True if it is durable on ext4.
    pub(crate) is_committed: bool,
    /// True for a page that a failed sync has marked clean.
    pub(crate) is_dropped: bool,
    /// For a page whose sync has failed, the bytes in it that were not on the disk.
    pub(crate) dirty: Option<Range<u64>>,
}

impl UnsyncedChange {
    pub(crate) fn is_write(&self) -> bool {
        matches!(self.effect, ChangeEffect::Write { .. })
    }

    pub(crate) fn is_name_change(&self) -> bool {
        matches!(self.effect, ChangeEffect::Names { .. })
    }

    fn entries(&self) -> impl Iterator<Item = &DirectoryEntry> {
        match &self.effect {
            ChangeEffect::Names { removed, added } => [removed.as_ref(), added.as_ref()],
            _ => [None, None],
        }
        .into_iter()
        .flatten()
    }

    /// Returns the parts of a write's sectors that reach the disk, and the length that the file then has at least.
    pub(crate) fn surviving_ranges(&self, fate: Option<&Fate>) -> (Vec<Range<u64>>, u64) {
        let ChangeEffect::Write { range, old_length, .. } = &self.effect else {
            return (Vec::new(), 0);
        };
        let whole = range.start / SECTOR * SECTOR..range.end.next_multiple_of(SECTOR);
        let mut parts = Vec::new();
        let mut start = whole.start;
        let (end, length) = match fate {
            None => (whole.end, range.end),
            Some(Fate::Lost) => (whole.start, 0),
            Some(Fate::Cut(at)) => (*at, *at),
            Some(Fate::Garbage(at)) => (*at, range.end),
            Some(Fate::Holes(holes)) => {
                for hole in holes {
                    parts.push(start..hole.start);
                    start = hole.end;
                }
                (whole.end, range.end)
            }
        };
        parts.push(start..end);
        parts.retain(|part| !part.is_empty());
        (parts, if length > *old_length { length } else { 0 })
    }
}

/// The changes that are not durable, oldest first.
#[derive(Clone, Debug, Default)]
pub struct Unsynced {
    pub(crate) changes: Vec<Arc<UnsyncedChange>>,
    has_failed_sync: bool,
}

impl Unsynced {
    /// Adds a change.
    pub(crate) fn push(&mut self, file: FileId, effect: ChangeEffect, label: ChangeOrigin) {
        if self.has_failed_sync {
            let touched = match &effect {
                ChangeEffect::Write { range, .. } => range.clone(),
                ChangeEffect::Resize { length, is_shrink } if *is_shrink => *length..u64::MAX,
                _ => 0..0,
            };
            // The kernel tracks whole pages, so any change to a dropped page makes all of it dirty again.
            for change in self.changes.iter_mut().filter(|one| one.is_dropped && one.file == file) {
                if matches!(&change.effect, ChangeEffect::Write { range, .. }
                    if range.start < touched.end && touched.start < range.start + PAGE)
                {
                    Arc::make_mut(change).is_dropped = false;
                }
            }
        }
        self.changes.push(Arc::new(UnsyncedChange {
            file,
            effect,
            label,
            is_committed: false,
            is_dropped: false,
            dirty: None,
        }));
    }

    /// Commits the journal of ext4 up to the last change of a file's metadata, which is all that its sync waits for. An
    /// overwrite changes only the modification time, and `fdatasync` ignores that.
    pub(super) fn commit_journal_for(&mut self, file: FileId, includes_times: bool) {
        let last = self.changes.iter().filter(|change| {
            change.file == file && (includes_times || !change.is_write())
                || change.entries().any(|entry| entry.0 == file)
        });
        if let Some(last) = last.map(|change| change.label.operation).max() {
            self.commit(|change| !change.is_write() && change.label.operation <= last);
        }
    }

    /// Syncs the pages of a file that hold these bytes, and its metadata. Removes and returns the changes that become
    /// durable, oldest first.
    pub(super) fn sync_range(&mut self, file: FileId, bytes: &Range<u64>) -> Vec<Arc<UnsyncedChange>> {
        let mut covered = bytes.start / PAGE * PAGE..bytes.end.next_multiple_of(PAGE);

        // A change is never split. It takes the earlier changes of its sectors with it, which would otherwise undo it.
        let mut is_durable = |change: &UnsyncedChange| match &change.effect {
            ChangeEffect::Names { .. } => false,
            ChangeEffect::Write { range, .. } if range.end <= covered.start || covered.end <= range.start => false,
            ChangeEffect::Write { range, .. } => {
                covered.start = covered.start.min(range.start / SECTOR * SECTOR);
                covered.end = covered.end.max(range.end.next_multiple_of(SECTOR));
                true
            }
            ChangeEffect::Resize { is_shrink: true, .. } => {
                covered = 0..u64::MAX;
                true
            }
            ChangeEffect::Resize { .. } | ChangeEffect::Attributes(_) => true,
        };
        let newest_first = self.changes.drain(..).rev();
        let (mut durable, rest): (Vec<_>, Vec<_>) =
            newest_first.partition(|change| change.file == file && !change.is_dropped && is_durable(change));
        self.changes.extend(rest.into_iter().rev());
        durable.reverse();
        durable
    }

    /// Syncs a file or a directory. Removes and returns the changes that become durable, oldest first.
    pub(crate) fn sync(&mut self, file: FileId) -> Vec<Arc<UnsyncedChange>> {
        // A durable name change takes the earlier changes of its names with it, even those in other directories.
        let mut needed: BTreeSet<DirectoryEntry> = BTreeSet::new();
        let mut durable = Vec::new();
        let mut rest = Vec::new();
        for change in self.changes.drain(..).rev() {
            let is_durable = match change.is_name_change() {
                true => change.entries().any(|entry| entry.0 == file || needed.contains(entry)),
                false => change.file == file && !change.is_dropped,
            };
            if is_durable {
                needed.extend(change.entries().cloned());
                durable.push(change);
            } else {
                rest.push(change);
            }
        }
        self.changes.extend(rest.into_iter().rev());
        durable.reverse();
        durable
    }

    /// Fails a sync of a file of this length. Its dirty pages may or may not be on the disk, and later syncs skip them.
    /// `read` returns their contents.
    pub(crate) fn fail_sync(&mut self, file: FileId, length: u64, read: impl Fn(Range<u64>) -> Arc<[u8]>) {
        let is_dirty = |change: &mut Arc<UnsyncedChange>| change.file == file && change.is_write();
        let mut pages = BTreeMap::new();
        let mut grown = None;
        for change in self.changes.extract_if(.., is_dirty) {
            if let ChangeEffect::Write { range, old_length, .. } = &change.effect {
                for number in range.start / PAGE..range.end.min(length).div_ceil(PAGE) {
                    let part = range.start.max(number * PAGE)..range.end.min((number + 1) * PAGE);
                    let (label, dirty) = pages.entry(number).or_insert((change.label.clone(), part.clone()));
                    *label = change.label.clone();
                    *dirty = dirty.start.min(part.start)..dirty.end.max(part.end);
                }
                grown = (range.end > *old_length).then(|| change.label.clone()).or(grown);
            }
        }
        if let Some(label) = grown {
            let is_shrink = false;
            self.push(file, ChangeEffect::Resize { length, is_shrink }, label);
        }
        for (number, (label, dirty)) in pages.into_iter().filter(|(number, _)| number * PAGE < length) {
            let range = number * PAGE..length.min((number + 1) * PAGE);
            let effect = ChangeEffect::Write {
                sectors: read(range.clone()),
                range,
                old_length: length,
                tears: Vec::new(),
            };
            self.changes.push(Arc::new(UnsyncedChange {
                file,
                effect,
                label,
                is_committed: false,
                is_dropped: true,
                dirty: Some(dirty),
            }));
        }
        self.has_failed_sync = true;
    }

    /// Lets time pass.
    pub(crate) fn advance_time(&mut self, now: Duration) {
        // After a failed sync, the times are no longer in order. The journal must be, so it stops at a young change.
        let mut is_in_order = true;
        self.commit(|change| {
            let age = now.saturating_sub(change.label.time);
            is_in_order &= change.is_write() || age >= COMMIT_INTERVAL;
            is_in_order && (!change.is_write() || age >= WRITEBACK_AGE && !change.is_dropped)
        });
    }

    /// Marks changes as durable on ext4.
    pub(crate) fn commit(&mut self, mut is_due: impl FnMut(&UnsyncedChange) -> bool) {
        for change in &mut self.changes {
            if !change.is_committed && is_due(change) {
                Arc::make_mut(change).is_committed = true;
            }
        }
    }

    /// Returns the changes that a power failure may lose at this level, with their indexes.
    pub(super) fn losable_changes(&self, level: Level) -> impl DoubleEndedIterator<Item = (usize, &UnsyncedChange)> {
        let changes = self.changes.iter().map(|change| &**change).enumerate();
        changes.filter(move |(_, change)| level == Level::Posix || !change.is_committed)
    }

    /// Returns the loss of the same changes at an earlier position, unless one of them was not made yet.
    pub fn backdate(&self, loss: &Loss, earlier: &Self) -> Option<Loss> {
        let identity = |change: &UnsyncedChange| match &change.effect {
            ChangeEffect::Write { range, .. } => (change.label.operation, Some(range.clone()), change.is_dropped),
            _ => (change.label.operation, None, false),
        };
        let moved = loss.iter().map(|(index, fate)| {
            let wanted = identity(&self.changes[*index]);
            let found = earlier.changes.iter().position(|change| identity(change) == wanted);
            Some((found?, fate.clone()))
        });
        moved.collect()
    }

    /// Returns the loss closest to `wanted` that this level allows: durable changes stay, and a change that depends on a
    /// lost one is lost too.
    pub fn restrict(&self, level: Level, wanted: &Loss) -> Loss {
        let is_ext4 = level == Level::Ext4;
        let mut loss = Loss::new();
        let mut lost_entries = BTreeSet::new();
        let mut lost_shrinks = BTreeSet::new();
        let mut is_journal_cut = false;
        let mut gaps: BTreeMap<FileId, Vec<Range<u64>>> = BTreeMap::new();
        for (index, change) in self.losable_changes(level) {
            let mut fate = wanted.get(&index).cloned();
            match &change.effect {
                ChangeEffect::Names { .. } | ChangeEffect::Resize { .. } | ChangeEffect::Attributes(_) => {
                    if is_ext4 && is_journal_cut || change.entries().any(|entry| lost_entries.contains(entry)) {
                        fate = Some(Fate::Lost);
                    }
                    if fate.is_some() {
                        is_journal_cut = true;
                        lost_entries.extend(change.entries());
                        if matches!(change.effect, ChangeEffect::Resize { is_shrink: true, .. }) {
                            lost_shrinks.insert(change.file);
                        }
                    }
                }
                ChangeEffect::Write { range, old_length, .. } if is_ext4 => {
                    let is_append = range.end > *old_length;
                    // New data after a truncation goes to new blocks, and a new length is an entry of the journal.
                    if lost_shrinks.contains(&change.file) || is_append && is_journal_cut {
                        fate = Some(Fate::Lost);
                    }
                    if is_append {
                        let appended = range.start.max(*old_length)..range.end;
                        fate = allowed_append_fate(change, appended, fate, gaps.entry(change.file).or_default());
                    }
                }
                ChangeEffect::Write { .. } => {}
            }
            loss.extend(fate.map(|fate| (index, fate)));
        }
        loss
    }
}

/// Returns the fate of an append on ext4. `gaps` has the appended bytes of its file that are missing so far.
fn allowed_append_fate(
    change: &UnsyncedChange,
    appended: Range<u64>,
    fate: Option<Fate>,
    gaps: &mut Vec<Range<u64>>,
) -> Option<Fate> {
    let add = |gaps: &mut Vec<Range<u64>>, gap: Range<u64>| match gaps.last_mut() {
        _ if gap.is_empty() => {}
        Some(last) if last.end == gap.start => last.end = gap.end,
        _ => gaps.push(gap),
    };
    let fate = match fate {
        // The kernel extends a file a page at a time.
        Some(Fate::Cut(at) | Fate::Garbage(at)) => match at / PAGE * PAGE {
            at if at > appended.start => Some(Fate::Cut(at)),
            _ => Some(Fate::Lost),
        },
        fate => fate,
    };
    let (parts, length) = change.surviving_ranges(fate.as_ref());
    let mut after = gaps.clone();
    let mut start = appended.start;
    for part in parts {
        add(&mut after, start..part.start.min(appended.end));
        start = start.max(part.end);
    }
    add(&mut after, start..appended.end);
    let is_hidden_or_paged = |gap: &Range<u64>| {
        gap.start >= length || gap.start.is_multiple_of(PAGE) && gap.end.is_multiple_of(PAGE) && gap.end < length
    };
    // If an append ends in a block that is already allocated, ext4 journals the new length without waiting for the data.
    let is_zero_tail = |gap: &Range<u64>| gap.end >= length && length <= gap.start.next_multiple_of(PAGE);
    if after.iter().all(|gap| is_hidden_or_paged(gap) || is_zero_tail(gap)) {
        *gaps = after;
        return fate;
    }
    add(gaps, appended);
    Some(Fate::Lost)
}
