//! Where a member's files are in the file system.

use std::path::{Path, PathBuf};

use crate::wal;

/// A data directory, and the separate directory of its log if there is one.
#[derive(Clone, Debug)]
pub(super) struct Layout {
    root: PathBuf,
    wal_dir: Option<PathBuf>,
}

impl Layout {
    pub(super) fn new(root: PathBuf, wal_dir: Option<PathBuf>) -> Self {
        Self { root, wal_dir }
    }

    pub(super) fn root(&self) -> &Path {
        &self.root
    }

    /// Returns the place of a path that the store gives relative to its data directory.
    pub(super) fn resolve(&self, path: &str) -> PathBuf {
        match (&self.wal_dir, Path::new(path).strip_prefix(wal::FOLDER)) {
            (Some(wal_dir), Ok(name)) => wal_dir.join(name),
            _ => self.root.join(path),
        }
    }
}
