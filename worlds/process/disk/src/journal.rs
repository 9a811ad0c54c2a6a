//! The means to revert the name changes that a power failure loses.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};

/// A name change, with paths in the underlying directory.
#[derive(Debug)]
pub(crate) enum NameChange {
    Created(PathBuf),
    Deleted(PathBuf, File),
    Renamed {
        from: PathBuf,
        to: PathBuf,
        replaced: Option<File>,
    },
}

/// The name changes that are not durable yet, oldest first.
#[derive(Debug, Default)]
pub(crate) struct Journal(VecDeque<NameChange>);

impl Journal {
    pub(crate) fn push(&mut self, change: NameChange) {
        self.0.push_back(change);
    }

    pub(crate) fn len(&self) -> usize {
        self.0.len()
    }

    /// Forgets all changes but the newest `count`.
    pub(crate) fn keep_newest(&mut self, count: usize) {
        self.0.drain(..self.0.len().saturating_sub(count));
    }

    /// Reverts the newest `count` changes. After every step the directory is in a state that a power failure could
    /// leave, so the process may be killed at any time.
    pub(crate) fn revert(&mut self, count: usize) -> io::Result<()> {
        for change in self.0.drain(..).rev().take(count) {
            match change {
                NameChange::Created(path) => fs::remove_file(path)?,
                NameChange::Deleted(path, file) => restore_deleted_file(&path, &file, || Ok(()))?,
                NameChange::Renamed { from, to, replaced } => match replaced {
                    Some(file) => restore_deleted_file(&to, &file, || fs::hard_link(&to, from))?,
                    None => fs::rename(to, from)?,
                },
            }
        }
        Ok(())
    }
}

/// Atomically gives `path` the contents of a deleted file. `before` runs once the copy is complete.
fn restore_deleted_file(path: &Path, mut deleted: &File, before: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let unfinished = path.with_file_name(".tribunal-restored");
    let metadata = deleted.metadata()?;
    let mut file = File::create(&unfinished)?;
    io::copy(&mut deleted, &mut file)?;
    fchown(&file, Some(metadata.uid()), Some(metadata.gid()))?;
    file.set_permissions(metadata.permissions())?;
    file.set_modified(metadata.modified()?)?;
    before()?;
    fs::rename(unfinished, path)
}
