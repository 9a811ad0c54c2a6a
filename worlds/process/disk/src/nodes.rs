//! Files and folders by inode number.

use std::collections::BTreeMap;
use std::fs::{File, OpenOptions};
use std::io;
use std::path::{Path, PathBuf};

use fuser::{Errno, INodeNo};

use crate::contents::Contents;

/// A file or folder.
#[derive(Debug)]
pub(crate) struct Node {
    /// Path relative to the root; none once the file is deleted.
    pub(crate) path: Option<PathBuf>,
    /// The file, if it is open or has unsynced data.
    pub(crate) open: Option<Open>,
    handles: u64,
    /// References held by the kernel.
    lookups: u64,
}

/// An open file.
#[derive(Debug)]
pub(crate) struct Open {
    pub(crate) file: File,
    pub(crate) contents: Contents,
}

/// All inodes that the kernel knows.
#[derive(Debug)]
pub(crate) struct Nodes {
    /// The underlying folder.
    root: PathBuf,
    by_number: BTreeMap<u64, Node>,
    by_path: BTreeMap<PathBuf, u64>,
    last: u64,
}

impl Nodes {
    pub(crate) fn new(root: PathBuf) -> Self {
        let top = INodeNo::ROOT.0;
        let node = Node {
            path: Some(PathBuf::new()),
            open: None,
            handles: 0,
            lookups: 1,
        };
        Self {
            root,
            by_number: BTreeMap::from([(top, node)]),
            by_path: BTreeMap::from([(PathBuf::new(), top)]),
            last: top,
        }
    }

    /// Returns the location of `path` in the underlying folder.
    pub(crate) fn below(&self, path: &Path) -> PathBuf {
        self.root.join(path)
    }

    pub(crate) fn node(&mut self, number: INodeNo) -> Result<&mut Node, Errno> {
        self.by_number.get_mut(&number.0).ok_or(Errno::ENOENT)
    }

    pub(crate) fn path(&self, number: INodeNo) -> Result<&Path, Errno> {
        let node = self.by_number.get(&number.0).ok_or(Errno::ENOENT)?;
        node.path.as_deref().ok_or(Errno::ENOENT)
    }

    /// Returns the inode number of `path`; a new one if it has none yet.
    pub(crate) fn number(&mut self, path: &Path) -> INodeNo {
        if let Some(number) = self.by_path.get(path) {
            return INodeNo(*number);
        }
        self.last += 1;
        let node = Node {
            path: Some(path.to_owned()),
            open: None,
            handles: 0,
            lookups: 0,
        };
        self.by_number.insert(self.last, node);
        self.by_path.insert(path.to_owned(), self.last);
        INodeNo(self.last)
    }

    /// Counts one more reference held by the kernel.
    pub(crate) fn refer(&mut self, number: INodeNo) {
        if let Some(node) = self.by_number.get_mut(&number.0) {
            node.lookups += 1;
        }
    }

    pub(crate) fn forget(&mut self, number: INodeNo, lookups: u64) {
        if let Some(node) = self.by_number.get_mut(&number.0) {
            node.lookups = node.lookups.saturating_sub(lookups);
            self.tidy(number);
        }
    }

    /// Opens a file, or counts one more handle of an open one.
    pub(crate) fn open(&mut self, number: INodeNo) -> io::Result<()> {
        let gone = || io::Error::from(io::ErrorKind::NotFound);
        let node = self.by_number.get_mut(&number.0).ok_or_else(gone)?;
        if node.open.is_none() {
            let below = self.root.join(node.path.as_ref().ok_or_else(gone)?);
            let writable = OpenOptions::new().read(true).write(true).open(&below);
            // The kernel itself rejects writes to a file that was opened for reading.
            let file = writable.or_else(|_| File::open(&below))?;
            let contents = Contents::of(&file)?;
            node.open = Some(Open { file, contents });
        }
        node.handles += 1;
        Ok(())
    }

    pub(crate) fn close(&mut self, number: INodeNo) {
        if let Some(node) = self.by_number.get_mut(&number.0) {
            node.handles = node.handles.saturating_sub(1);
            self.tidy(number);
        }
    }

    /// Drops what is no longer needed: a file that is synced and closed, and inodes that the kernel has forgotten.
    fn tidy(&mut self, number: INodeNo) {
        let Some(node) = self.by_number.get_mut(&number.0) else {
            return;
        };
        let is_kept = node.path.is_some() && node.open.as_ref().is_some_and(|open| open.contents.is_changed());
        if node.handles == 0 && !is_kept {
            node.open = None;
            if node.lookups == 0 && number != INodeNo::ROOT {
                if let Some(path) = node.path.take() {
                    self.by_path.remove(&path);
                }
                self.by_number.remove(&number.0);
            }
        }
    }

    /// Removes what is at `path`. Open handles of it stay valid.
    pub(crate) fn remove(&mut self, path: &Path) {
        if let Some(number) = self.by_path.remove(path) {
            if let Some(node) = self.by_number.get_mut(&number) {
                node.path = None;
            }
            self.tidy(INodeNo(number));
        }
    }

    /// Moves `from` and everything in it to `to`, replacing what was there.
    pub(crate) fn rename(&mut self, from: &Path, to: &Path) {
        self.remove(to);
        let moved: Vec<PathBuf> = self
            .by_path
            .range(from.to_owned()..)
            .map(|(path, _)| path)
            .take_while(|path| path.starts_with(from))
            .cloned()
            .collect();
        for path in moved {
            let Some(number) = self.by_path.remove(&path) else {
                continue;
            };
            let rest = path.strip_prefix(from).unwrap_or(Path::new(""));
            let new = if rest.as_os_str().is_empty() {
                to.to_owned()
            } else {
                to.join(rest)
            };
            if let Some(node) = self.by_number.get_mut(&number) {
                node.path = Some(new.clone());
            }
            self.by_path.insert(new, number);
        }
    }

    /// Returns every file that is open or has unsynced data.
    pub(crate) fn files(&mut self) -> impl Iterator<Item = &mut Open> {
        self.by_number.values_mut().filter_map(|node| node.open.as_mut())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_folder_takes_its_files_along() {
        let mut nodes = Nodes::new(PathBuf::from("/nowhere"));
        let numbers = ["a", "a/x", "a/y/z", "ab"].map(|path| nodes.number(Path::new(path)));
        let replaced = nodes.number(Path::new("b"));
        nodes.refer(replaced);
        nodes.rename(Path::new("a"), Path::new("b"));
        let paths = numbers.map(|number| nodes.path(number).map(Path::to_owned).ok());
        assert_eq!(paths, ["b", "b/x", "b/y/z", "ab"].map(|path| Some(PathBuf::from(path))));
        assert!(nodes.path(replaced).is_err(), "it was replaced");
        assert_eq!(nodes.number(Path::new("b/x")), numbers[1]);
        assert_ne!(nodes.number(Path::new("a")), numbers[0]);
    }
}
