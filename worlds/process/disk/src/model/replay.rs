//! Replays recorded file operations, and builds crash states.

use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::Duration;

use super::tree::{FileTree, Inode};
use super::unsynced::{ChangeEffect, ChangeOrigin, DirectoryEntry, Fate, FileId, Loss, Unsynced, UnsyncedChange};
use super::{PAGE, SECTOR};
use crate::recording::{FileAction, FileOperation, SyncScope};

/// Number of unsynced changes that are kept. Older ones count as written back, which only leaves out states.
const CHANGES_MAX: usize = 1024;

/// Number of offsets at which one write is torn within a sector.
const TEARS_MAX: usize = 16;

/// The error for an operation on a file that the model does not know.
#[derive(Debug, thiserror::Error)]
#[error("{} was not created through the recording disk; does a command other than the node write to {{data}}?", .0.display())]
pub struct UnknownPath(PathBuf);

/// A disk and the kernel's cache of it, after some file operations.
#[derive(Clone, Debug)]
pub struct DiskModel {
    /// What is certain to be on the disk.
    durable: FileTree,
    /// What the program sees.
    cached: FileTree,
    unsynced: Unsynced,
    operations: usize,
    now: Duration,
    tears_sectors: bool,
}

impl DiskModel {
    /// Creates a disk on which `tree` is durable. With `tears_sectors`, its writes may also be torn within a sector.
    pub fn new(tree: FileTree, tears_sectors: bool) -> Self {
        Self {
            cached: tree.clone(),
            durable: tree,
            unsynced: Unsynced::default(),
            operations: 0,
            now: Duration::ZERO,
            tears_sectors,
        }
    }

    /// Returns the changes that a power failure may lose now.
    pub fn unsynced(&self) -> &Unsynced {
        &self.unsynced
    }

    /// Returns the number of operations so far.
    pub fn operations(&self) -> usize {
        self.operations
    }

    /// Returns true if a sync of this path has data to write.
    pub fn is_dirty(&self, path: &Path) -> bool {
        let file = self.cached.find(path);
        (self.unsynced.changes.iter()).any(|change| Some(change.file) == file && change.is_write())
    }

    /// Returns the contents of the disk after a power failure with this loss.
    pub fn state(&self, loss: &Loss) -> FileTree {
        let mut tree = self.durable.clone();
        for (index, change) in self.unsynced.changes.iter().enumerate() {
            apply_surviving_part(&mut tree, change, loss.get(&index));
        }
        for change in self.unsynced.changes.iter().filter(|change| change.is_write()) {
            // Data whose length was lost is not part of the file.
            let inode = tree.get_mut(change.file);
            inode.discard_from(inode.length);
        }
        tree
    }

    /// Lets time pass without an operation.
    pub fn wait(&mut self, time: Duration) {
        self.now += time;
        self.unsynced.advance_time(self.now);
    }

    /// Applies the next operation.
    ///
    /// # Errors
    /// Returns an error if its file does not exist.
    pub fn apply(&mut self, operation: &FileOperation) -> Result<(), UnknownPath> {
        self.now += operation.delay;
        let path = operation.path();
        let mut label = ChangeOrigin {
            operation: self.operations,
            time: self.now,
            path: path.to_owned(),
            from: None,
            file_kind: operation.file_kind.clone(),
            modified: operation.modified,
        };
        let names = |removed, added| ChangeEffect::Names { removed, added };
        match &operation.action {
            FileAction::Create(kind, attributes) => {
                let mut inode = Inode::new(kind.clone(), *attributes);
                inode.modified = label.modified.take();
                self.durable.add(inode.clone());
                let file = self.cached.add(inode);
                self.record_change(file, names(None, Some(self.directory_entry(path)?)), label);
            }
            FileAction::Link(original) => {
                self.record_change(
                    self.find(original.as_ref())?,
                    names(None, Some(self.directory_entry(path)?)),
                    label,
                );
            }
            FileAction::Delete => {
                self.record_change(self.find(path)?, names(Some(self.directory_entry(path)?), None), label)
            }
            FileAction::Rename(from) => {
                label.from = Some(from.into());
                let effect = names(
                    Some(self.directory_entry(from.as_ref())?),
                    Some(self.directory_entry(path)?),
                );
                self.record_change(self.find(from.as_ref())?, effect, label);
            }
            FileAction::Write { offset, .. } => self.write(self.find(path)?, *offset, &operation.data, label),
            FileAction::Zero(range) => {
                let file = self.find(path)?;
                for part in Vec::from_iter(self.cached.get(file).allocated_ranges(range.clone())) {
                    let end = part.end.min(self.cached.get(file).length).max(part.start);
                    self.write(file, part.start, &vec![0; (end - part.start) as usize], label.clone());
                }
            }
            FileAction::Resize(length) => {
                let file = self.find(path)?;
                let length = *length;
                let old_length = self.cached.get(file).length;
                if length != old_length {
                    let is_shrink = length < old_length;
                    self.record_change(file, ChangeEffect::Resize { length, is_shrink }, label);
                }
            }
            FileAction::SetAttributes(attributes) => {
                self.record_change(self.find(path)?, ChangeEffect::Attributes(*attributes), label)
            }
            FileAction::Sync(scope) => self.sync(self.find(path)?, scope),
            FileAction::FailedSync => {
                let file = self.find(path)?;
                let inode = self.cached.get(file);
                self.unsynced
                    .fail_sync(file, inode.length, |range| inode.read(range).into());
            }
        }
        let excess = self.unsynced.changes.len().saturating_sub(CHANGES_MAX);
        for change in self.unsynced.changes.drain(..excess) {
            apply_surviving_part(&mut self.durable, &change, None);
        }
        self.unsynced.advance_time(self.now);
        self.operations += 1;
        Ok(())
    }

    fn sync(&mut self, file: FileId, scope: &SyncScope) {
        // Blocks are allocated only when their data is written out, which makes this the journal's newest entry. A page
        // of zeros may be a hole.
        let inode = self.durable.get(file);
        let allocates = self.unsynced.changes.iter().any(|change| match &change.effect {
            ChangeEffect::Write { range, old_length, .. } if change.file == file => {
                let pages = range.end.div_ceil(PAGE) - range.start / PAGE;
                range.end > *old_length || (inode.allocated_ranges(range.clone()).count() as u64) < pages
            }
            _ => false,
        });
        match allocates {
            true => self.unsynced.commit(|change| !change.is_write()),
            false => self.unsynced.commit_journal_for(file, *scope != SyncScope::Data),
        }

        let durable = match scope {
            SyncScope::Range(bytes) => self.unsynced.sync_range(file, bytes),
            SyncScope::All | SyncScope::Data => self.unsynced.sync(file),
        };
        for change in durable {
            apply_surviving_part(&mut self.durable, &change, None);
        }

        // The range may lie in a hole that only an unsynced append has added to the file.
        if let SyncScope::Range(bytes) = scope {
            let inode = self.durable.get_mut(file);
            inode.length = inode.length.max(bytes.end.min(self.cached.get(file).length));
        }
    }

    fn record_change(&mut self, file: FileId, effect: ChangeEffect, label: ChangeOrigin) {
        self.unsynced.push(file, effect, label);
        apply_surviving_part(
            &mut self.cached,
            self.unsynced.changes.last().expect("it was just added"),
            None,
        );
    }

    fn write(&mut self, file: FileId, offset: u64, bytes: &[u8], label: ChangeOrigin) {
        if bytes.is_empty() {
            return;
        }
        let inode = self.cached.get(file);
        let range = offset..offset + bytes.len() as u64;
        let start = offset / SECTOR * SECTOR;
        let mut sectors = inode.read(start..range.end.next_multiple_of(SECTOR).min(inode.length).max(range.end));
        let replaced = &mut sectors[(offset - start) as usize..][..bytes.len()];
        let tears = if self.tears_sectors {
            tear_offsets(offset, replaced, bytes)
        } else {
            Vec::new()
        };
        replaced.copy_from_slice(bytes);
        let effect = ChangeEffect::Write {
            range,
            old_length: inode.length,
            sectors: sectors.into(),
            tears,
        };
        self.record_change(file, effect, label);
    }

    fn find(&self, path: &Path) -> Result<FileId, UnknownPath> {
        self.cached.find(path).ok_or_else(|| UnknownPath(path.to_owned()))
    }

    fn directory_entry(&self, path: &Path) -> Result<DirectoryEntry, UnknownPath> {
        let directory = self.find(path.parent().unwrap_or(path))?;
        Ok((directory, path.file_name().unwrap_or_default().to_owned()))
    }
}

/// Returns offsets in the first sector's worth of a write that separate two of the fields that it changes.
fn tear_offsets(offset: u64, old: &[u8], new: &[u8]) -> Vec<u64> {
    let differs = |index: usize| old[index] != new[index];
    let indexes = 0..new.len().min(SECTOR as usize);
    let changed = indexes.filter(|index| differs(*index)).skip(1);
    let starts: Vec<usize> = changed.filter(|index| !differs(index - 1) || index % 16 == 0).collect();
    let step = starts.len().div_ceil(TEARS_MAX).max(1);
    starts
        .into_iter()
        .step_by(step)
        .map(|index| offset + index as u64)
        .collect()
}

/// Applies the part of a change that its fate leaves.
fn apply_surviving_part(tree: &mut FileTree, change: &UnsyncedChange, fate: Option<&Fate>) {
    if fate == Some(&Fate::Lost) {
        return;
    }
    if change.label.modified.is_some() {
        tree.get_mut(change.file).modified = change.label.modified;
    }

    match &change.effect {
        ChangeEffect::Attributes(attributes) => {
            let inode = tree.get_mut(change.file);
            inode.attributes = *attributes;
            inode.attribute_changes += 1;
        }
        ChangeEffect::Names { removed, added } => {
            if let Some((directory, name)) = removed {
                tree.get_mut(*directory).entries.remove(name);
            }
            if let Some((directory, name)) = added {
                tree.get_mut(*directory).entries.insert(name.clone(), change.file);
            }
        }
        ChangeEffect::Resize { length, is_shrink } => {
            let inode = tree.get_mut(change.file);
            match is_shrink {
                true => inode.discard_from(*length),
                false => inode.length = inode.length.max(*length),
            }
        }
        ChangeEffect::Write {
            range,
            old_length,
            sectors,
            ..
        } => {
            let inode = tree.get_mut(change.file);
            let start = range.start / SECTOR * SECTOR;
            let (parts, length) = change.surviving_ranges(fate);
            for part in parts {
                let rest = sectors.get((part.start - start) as usize..).unwrap_or_default();
                inode.write(part.start, &rest[..rest.len().min((part.end - part.start) as usize)]);
            }
            if let Some(Fate::Garbage(at)) = fate {
                let from = range.start.max(*at).max(*old_length);
                inode.write(from, &garbage_bytes(from..range.end));
            }
            inode.length = inode.length.max(length);
        }
    }
}

/// Returns bytes that stand for the former contents of a block.
fn garbage_bytes(range: Range<u64>) -> Vec<u8> {
    range
        .map(|offset| ((offset + 1).wrapping_mul(0x9e37_79b9_7f4a_7c15) >> 56) as u8)
        .collect()
}
