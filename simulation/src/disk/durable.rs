//! The durable side of a disk, read without copying.
//!
//! A listener that checks every disk at every acknowledgement can neither copy images nor read everything again. So the
//! disk counts its changes by kind, and a reader continues where it stopped.

use bytes::Bytes;

use super::content::FileContent;
use super::settings::DiskCounters;
use super::state::DiskState;

/// Number of changes to the durable side of a disk, by kind.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurableChanges {
    /// Syncs of files that made something durable.
    pub synced: u64,
    /// Syncs of directories.
    pub names: u64,
    /// All other changes: a power loss, a failed sync, bit rot, another disk. Everything that was read before is
    /// invalid.
    pub otherwise: u64,
}

/// The durable side of a disk, which does not change while this exists.
pub struct DurableView<'a> {
    disk: &'a DiskState,
}

impl<'a> DurableView<'a> {
    pub(super) fn new(disk: &'a DiskState) -> Self {
        Self { disk }
    }

    /// Returns the number of changes so far.
    pub fn changed(&self) -> DurableChanges {
        self.disk.changed
    }

    /// Returns the counters of the disk.
    pub fn counters(&self) -> DiskCounters {
        self.disk.counters
    }

    /// Returns the paths of all files, sorted.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        let is_there = |number: &u64| self.disk.inodes.contains_key(number);
        let names = self.disk.durable.iter();
        names
            .filter(move |(_, number)| is_there(number))
            .map(|(path, _)| path.as_str())
    }

    /// Returns the length of a file in bytes.
    pub fn len(&self, path: &str) -> Option<u64> {
        self.content(path).map(FileContent::len)
    }

    /// Returns true if there are no files.
    pub fn is_empty(&self) -> bool {
        self.paths().next().is_none()
    }

    /// Returns up to `length` bytes of a file at `offset`; fewer only at its end. Bytes of a single write are not
    /// copied.
    pub fn read_at(&self, path: &str, offset: u64, length: usize) -> Option<Bytes> {
        self.content(path).map(|content| content.read(offset, length))
    }

    /// Returns contiguous bytes of a file from `offset` on; empty in a hole.
    pub fn read_on(&self, path: &str, offset: u64) -> Option<Bytes> {
        self.content(path).map(|content| content.read_contiguous(offset))
    }

    fn content(&self, path: &str) -> Option<&FileContent> {
        let inode = self.disk.inodes.get(self.disk.durable.get(path)?)?;
        Some(&inode.durable)
    }
}
