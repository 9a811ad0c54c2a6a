//! Images of disks.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use super::content::FileContent;

/// The files of a disk at one moment. Cheap to create, since it shares its bytes with the disk.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct DiskImage {
    pub(super) folders: BTreeSet<String>,
    pub(super) files: BTreeMap<String, Arc<FileContent>>,
}

impl DiskImage {
    /// Returns the paths of all files, sorted.
    pub fn paths(&self) -> impl Iterator<Item = &str> {
        self.files.keys().map(String::as_str)
    }

    /// Returns the length of a file in bytes.
    pub fn len(&self, path: &str) -> Option<u64> {
        self.files.get(path).map(|content| content.len())
    }

    /// Returns the end of the last byte that was written to a file; only zeros follow.
    pub fn written(&self, path: &str) -> Option<u64> {
        self.files.get(path).map(|content| content.written_end_offset())
    }

    /// Removes a file.
    pub fn remove(&mut self, path: &str) {
        self.files.remove(path);
    }

    /// Truncates a file if it is longer than `length`.
    pub fn cut(&mut self, path: &str, length: u64) {
        if let Some(content) = self.files.get_mut(path).filter(|content| content.len() > length) {
            Arc::make_mut(content).set_len(length);
        }
    }

    /// Copies the file at this path from another image, if it has one.
    pub fn copy(&mut self, path: &str, from: &Self) {
        let content = from.files.get(path).map(Arc::clone);
        self.files.extend(content.map(|content| (path.to_owned(), content)));
    }

    /// Returns true if there are no files.
    pub fn is_empty(&self) -> bool {
        self.files.is_empty()
    }

    /// Returns up to `length` bytes of a file at `offset`; fewer only at its end.
    pub fn read_at(&self, path: &str, offset: u64, length: usize) -> Option<Vec<u8>> {
        let content = self.files.get(path)?;
        Some(content.read(offset, length).into())
    }

    /// Returns all bytes of a file, including holes.
    pub fn read(&self, path: &str) -> Option<Vec<u8>> {
        self.read_at(path, 0, usize::MAX)
    }
}
