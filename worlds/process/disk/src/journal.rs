//! Name changes that a power failure may still revert.
//!
//! The model is the journal of ext4: name changes become durable in order, at the next sync of any file or directory, or
//! after five seconds. POSIX promises less, so a program that is correct on any Linux file system is correct here.

use std::collections::VecDeque;
use std::fs::{self, File};
use std::io;
use std::os::unix::fs::{MetadataExt as _, fchown};
use std::path::{Path, PathBuf};
use std::time::{Duration, Instant};

/// Age at which a change is durable without a sync.
const COMMIT_INTERVAL: Duration = Duration::from_secs(5);

/// Number of changes that are kept. Older ones are durable.
const CHANGES_MAX: usize = 256;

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
pub(crate) struct Journal(VecDeque<(Instant, NameChange)>);

impl Journal {
    /// Adds a change. `None` stands for one that cannot be reverted, which makes all earlier ones durable.
    pub(crate) fn record(&mut self, change: Option<NameChange>) {
        let Some(change) = change else {
            return self.commit();
        };
        if self.0.len() == CHANGES_MAX {
            self.0.pop_front();
        }
        self.0.push_back((Instant::now(), change));
    }

    pub(crate) fn is_empty(&self) -> bool {
        self.0.is_empty()
    }

    /// Makes all changes durable.
    pub(crate) fn commit(&mut self) {
        self.0.clear();
    }

    /// Reverts the changes that are not durable, newest first, and returns their number. After every step the
    /// directory is in a state that a power failure could leave, so the process may be killed at any time.
    pub(crate) fn revert(&mut self) -> io::Result<usize> {
        let mut count = 0;
        while let Some((_, change)) = self.0.pop_back().filter(|(at, _)| at.elapsed() < COMMIT_INTERVAL) {
            match change {
                NameChange::Created(path) => fs::remove_file(path)?,
                NameChange::Deleted(path, file) => restore(&path, &file, || Ok(()))?,
                NameChange::Renamed { from, to, replaced } => match replaced {
                    Some(file) => restore(&to, &file, || fs::hard_link(&to, from))?,
                    None => fs::rename(to, from)?,
                },
            }
            count += 1;
        }
        Ok(count)
    }
}

/// Atomically gives `path` the contents of a deleted file. `before` runs once the copy is complete.
fn restore(path: &Path, mut deleted: &File, before: impl FnOnce() -> io::Result<()>) -> io::Result<()> {
    let (unfinished, metadata) = (path.with_file_name(".tribunal-restored"), deleted.metadata()?);
    let mut file = File::create(&unfinished)?;
    io::copy(&mut deleted, &mut file)?;
    fchown(&file, Some(metadata.uid()), Some(metadata.gid()))?;
    file.set_permissions(metadata.permissions())?;
    file.set_modified(metadata.modified()?)?;
    before()?;
    fs::rename(unfinished, path)
}
