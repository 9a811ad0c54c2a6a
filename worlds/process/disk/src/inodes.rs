//! Files and directories by inode number.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};
use std::time::SystemTime;

use fuser::{Errno, INodeNo};

use crate::contents::FileContents;

/// A file, directory, symbolic link, socket or pipe.
#[derive(Debug)]
pub(crate) struct Inode {
    /// The known paths relative to the root: several for hard links, none for a deleted file.
    pub(crate) paths: Vec<PathBuf>,
    /// The file, if it is open or has unsynced data.
    pub(crate) open: Option<OpenFile>,
    /// The number of the underlying inode; none once its last link is deleted, since the number may be reused.
    below: Option<u64>,
    handles: u64,
    /// References held by the kernel.
    lookups: u64,
}

/// An open file.
#[derive(Debug)]
pub(crate) struct OpenFile {
    pub(crate) file: File,
    pub(crate) contents: FileContents,
    /// The modification time, if the underlying file does not have it yet.
    pub(crate) modified: Option<SystemTime>,
}

impl OpenFile {
    /// Makes the contents durable.
    pub(crate) fn sync(&mut self) -> io::Result<()> {
        self.contents.sync(&self.file)?;
        self.modified.take().map_or(Ok(()), |time| self.file.set_modified(time))
    }
}

/// All inodes that the kernel knows, and those with unsynced data.
#[derive(Debug)]
pub(crate) struct InodeTable {
    /// The underlying directory.
    root: PathBuf,
    by_number: BTreeMap<u64, Inode>,
    by_path: BTreeMap<PathBuf, u64>,
    by_below: BTreeMap<u64, u64>,
    last: u64,
}

impl InodeTable {
    pub(crate) fn new(root: PathBuf) -> Self {
        let top = INodeNo::ROOT.0;
        let node = Inode {
            paths: vec![PathBuf::new()],
            open: None,
            below: None,
            handles: 0,
            lookups: 1,
        };
        Self {
            root,
            by_number: BTreeMap::from([(top, node)]),
            by_path: BTreeMap::from([(PathBuf::new(), top)]),
            by_below: BTreeMap::new(),
            last: top,
        }
    }

    /// Returns the location of `path` in the underlying directory.
    pub(crate) fn backing_path(&self, path: &Path) -> PathBuf {
        self.root.join(path)
    }

    pub(crate) fn inode_mut(&mut self, number: INodeNo) -> Result<&mut Inode, Errno> {
        self.by_number.get_mut(&number.0).ok_or(Errno::ENOENT)
    }

    pub(crate) fn open_file_mut(&mut self, number: INodeNo) -> Result<&mut OpenFile, Errno> {
        self.inode_mut(number)?.open.as_mut().ok_or(Errno::EBADF)
    }

    pub(crate) fn path(&self, number: INodeNo) -> Result<&Path, Errno> {
        let node = self.by_number.get(&number.0).ok_or(Errno::ENOENT)?;
        node.paths.last().map(PathBuf::as_path).ok_or(Errno::ENOENT)
    }

    /// Returns the inode number of `path`, whose underlying inode is `below`. Hard links have the same number.
    pub(crate) fn inode_number_for(&mut self, path: &Path, below: u64) -> INodeNo {
        if let Some(number) = self.by_path.get(path) {
            return INodeNo(*number);
        }
        let number = *self.by_below.entry(below).or_insert_with(|| {
            self.last += 1;
            self.last
        });
        let node = self.by_number.entry(number).or_insert(Inode {
            paths: Vec::new(),
            open: None,
            below: Some(below),
            handles: 0,
            lookups: 0,
        });
        node.paths.push(path.to_owned());
        self.by_path.insert(path.to_owned(), number);
        INodeNo(number)
    }

    /// Counts one more reference held by the kernel.
    pub(crate) fn add_reference(&mut self, number: INodeNo) {
        if let Some(node) = self.by_number.get_mut(&number.0) {
            node.lookups += 1;
        }
    }

    pub(crate) fn forget(&mut self, number: INodeNo, lookups: u64) {
        if let Some(node) = self.by_number.get_mut(&number.0) {
            node.lookups = node.lookups.saturating_sub(lookups);
            self.drop_if_unused(number);
        }
    }

    /// Opens a file, or counts one more handle of an open one.
    pub(crate) fn open(&mut self, number: INodeNo) -> io::Result<()> {
        // Another process has replaced or deleted the file since the lookup. On this error, Linux looks the path up again.
        let gone = || io::Error::from_raw_os_error(nix::libc::ESTALE);
        let node = self.by_number.get_mut(&number.0).ok_or_else(gone)?;
        if node.open.is_none() {
            let below = self.root.join(node.paths.last().ok_or_else(gone)?);
            let writable = OpenOptions::new().read(true).write(true).open(&below);
            // The kernel itself rejects writes to a file that was opened for reading.
            let file = writable.or_else(|_| File::open(&below))?;
            let contents = FileContents::from_synced_file(&file)?;
            node.open = Some(OpenFile {
                file,
                contents,
                modified: None,
            });
        }
        node.handles += 1;
        Ok(())
    }

    pub(crate) fn close(&mut self, number: INodeNo) {
        if let Some(node) = self.by_number.get_mut(&number.0) {
            node.handles = node.handles.saturating_sub(1);
            self.drop_if_unused(number);
        }
    }

    /// Drops what is no longer needed: a file that is synced and closed, and inodes that the kernel has forgotten.
    fn drop_if_unused(&mut self, number: INodeNo) {
        let Some(node) = self.by_number.get_mut(&number.0) else {
            return;
        };
        let is_kept = node.below.is_some() && node.open.as_ref().is_some_and(|open| open.contents.is_dirty());
        if node.handles == 0 && !is_kept {
            node.open = None;
            if node.lookups == 0 && number != INodeNo::ROOT {
                for path in &node.paths {
                    self.by_path.remove(path);
                }
                if let Some(below) = node.below {
                    self.by_below.remove(&below);
                }
                self.by_number.remove(&number.0);
            }
        }
    }

    /// Removes the name `path`. Open handles and other links stay valid.
    pub(crate) fn remove(&mut self, path: &Path, is_last_link: bool) {
        let Some(number) = self.by_path.remove(path) else {
            return;
        };
        if let Some(node) = self.by_number.get_mut(&number) {
            node.paths.retain(|known| known != path);
            if let Some(below) = node.below.take_if(|_| is_last_link) {
                self.by_below.remove(&below);
            }
        }
        self.drop_if_unused(INodeNo(number));
    }

    /// Moves `from` and everything in it to `to`, which must have been removed.
    pub(crate) fn rename(&mut self, from: &Path, to: &Path) {
        let moved = self.by_path.range(from.to_owned()..).map(|(path, _)| path);
        let moved: Vec<PathBuf> = moved.take_while(|path| path.starts_with(from)).cloned().collect();
        for path in moved {
            let Some(number) = self.by_path.remove(&path) else {
                continue;
            };
            let rest = path.components().skip(from.components().count());
            let new: PathBuf = to.components().chain(rest).collect();
            if let Some(node) = self.by_number.get_mut(&number) {
                node.paths.retain(|known| *known != path);
                node.paths.push(new.clone());
            }
            self.by_path.insert(new, number);
        }
    }

    /// Returns every file that is open or has unsynced data.
    pub(crate) fn files(&mut self) -> impl Iterator<Item = &mut OpenFile> {
        self.by_number.values_mut().filter_map(|node| node.open.as_mut())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn renaming_directory_updates_paths_of_its_files() {
        let mut nodes = InodeTable::new(PathBuf::from("/nowhere"));
        let numbers = [("a", 1), ("a/x", 2), ("a/y/z", 3), ("ab", 4)]
            .map(|(path, below)| nodes.inode_number_for(Path::new(path), below));
        nodes.rename(Path::new("a"), Path::new("b"));
        let paths = numbers.map(|number| nodes.path(number).map(Path::to_owned).ok());
        assert_eq!(paths, ["b", "b/x", "b/y/z", "ab"].map(|path| Some(PathBuf::from(path))));
        assert_eq!(nodes.inode_number_for(Path::new("b/x"), 2), numbers[1]);
        assert_ne!(nodes.inode_number_for(Path::new("a"), 5), numbers[0]);
    }

    #[test]
    fn opening_file_replaced_after_lookup_is_not_a_host_error() {
        let mut nodes = InodeTable::new(PathBuf::from("/nowhere"));
        let number = nodes.inode_number_for(Path::new("a"), 7);
        nodes.add_reference(number);
        nodes.remove(Path::new("a"), true);
        assert_eq!(nodes.open(number).unwrap_err().raw_os_error(), Some(nix::libc::ESTALE));
    }

    #[test]
    fn hard_links_share_inode_until_last_is_deleted() {
        let mut nodes = InodeTable::new(PathBuf::from("/nowhere"));
        let first = nodes.inode_number_for(Path::new("a"), 7);
        nodes.add_reference(first);
        nodes.remove(Path::new("a"), false);
        assert_eq!(nodes.inode_number_for(Path::new("b"), 7), first);
        nodes.remove(Path::new("b"), true);
        assert_ne!(
            nodes.inode_number_for(Path::new("c"), 7),
            first,
            "the underlying number was reused"
        );
    }
}
