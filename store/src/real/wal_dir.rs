//! Prepares the directory that `--wal-dir` names.
//!
//! A log that is still in the data directory is moved there, because earlier versions ignored the flag. The segments are
//! removed only after all copies are durable, so the next start completes a move that was interrupted.

use std::collections::BTreeSet;
use std::fs::{self, File, TryLockError};
use std::io;
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};

use super::config::NodeError;
use super::disk::list_file_names;
use super::privacy;
use crate::folder::manifest;
use crate::wal;
use crate::wal::recovery::segment_number;

/// The name of a segment while it is copied.
const UNFINISHED: &str = ".moving";

/// The reason why a directory cannot hold the member's log.
#[derive(Debug, thiserror::Error)]
pub enum WalDirError {
    /// Another process uses the directory.
    #[error("it is in use by another process")]
    Locked,
    /// The directory holds a log that does not go with the data directory.
    #[error(
        "it holds a log that does not belong to the data directory {}, such as one from before a restore. Move that log \
         away, or name an empty directory",
        data_dir.display()
    )]
    OtherLog {
        /// The data directory.
        data_dir: PathBuf,
    },
    /// The directory cannot be read or written.
    #[error(transparent)]
    Io(#[from] io::Error),
}

/// Creates the separate directory of the log, if there is one, and moves the log there. Returns its lock.
pub(super) fn prepare(data_dir: &Path, wal_dir: Option<&Path>) -> Result<Option<File>, NodeError> {
    let prepared = wal_dir.map(|wal_dir| {
        lock_and_fill(data_dir, wal_dir).map_err(|source| NodeError::WalDir {
            path: wal_dir.to_owned(),
            source,
        })
    });
    prepared.transpose()
}

fn lock_and_fill(data_dir: &Path, wal_dir: &Path) -> Result<File, WalDirError> {
    privacy::create_dir(wal_dir)?;
    let lock = File::open(wal_dir)?;
    // The data directory has a lock already. Some file systems cannot lock a directory at all.
    if !is_same_directory(wal_dir, data_dir) && matches!(lock.try_lock(), Err(TryLockError::WouldBlock)) {
        return Err(WalDirError::Locked);
    }

    let other_log = || WalDirError::OtherLog {
        data_dir: data_dir.to_owned(),
    };
    // etcd's segments have this suffix too.
    let has_log = list_file_names(wal_dir)?.iter().any(|name| name.ends_with(".wal"));
    if has_log && !data_dir.join(manifest::PATH).exists() {
        return Err(other_log());
    }

    let usual = data_dir.join(wal::FOLDER);
    let to_move = segments(&usual)?;
    if to_move.is_empty() || is_same_directory(wal_dir, &usual) {
        return Ok(lock);
    }

    // An interrupted move has left some of the copies, or some of the originals.
    let present = segments(wal_dir)?;
    if !present.is_subset(&to_move) && !to_move.is_subset(&present) {
        return Err(other_log());
    }
    for name in to_move.intersection(&present) {
        if fs::read(usual.join(name))? != fs::read(wal_dir.join(name))? {
            return Err(other_log());
        }
    }

    for name in to_move.difference(&present) {
        let unfinished = wal_dir.join(UNFINISHED);
        fs::copy(usual.join(name), &unfinished)?;
        File::open(&unfinished)?.sync_all()?;
        fs::rename(unfinished, wal_dir.join(name))?;
    }
    lock.sync_all()?;
    for name in &to_move {
        fs::remove_file(usual.join(name))?;
    }
    File::open(&usual)?.sync_all()?;
    tracing::info!("moved the log from {} to {}", usual.display(), wal_dir.display());
    Ok(lock)
}

/// Returns the names of the log's segments in a directory, which need not exist.
fn segments(directory: &Path) -> io::Result<BTreeSet<String>> {
    if !directory.exists() {
        return Ok(BTreeSet::new());
    }
    let names = list_file_names(directory)?.into_iter();
    Ok(names.filter(|name| segment_number(name).is_some()).collect())
}

fn is_same_directory(one: &Path, other: &Path) -> bool {
    let id = |path: &Path| fs::metadata(path).ok().map(|found| (found.dev(), found.ino()));
    id(one) == id(other)
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    /// Segments, as their numbers and contents.
    type Log<'a> = &'a [(u64, &'a str)];

    /// Prepares a `--wal-dir` that holds `present`, for a data directory that holds `to_move`. Returns the number of
    /// segments in each afterward.
    fn prepare_with(to_move: Log<'_>, present: Log<'_>) -> Result<(usize, usize), WalDirError> {
        let root = tempfile::tempdir()?;
        let data_dir = root.path().join("data");
        let usual = data_dir.join(wal::FOLDER);
        let wal_dir = root.path().join("log");
        fs::create_dir_all(data_dir.join(crate::folder::FOLDER))?;
        fs::write(data_dir.join(manifest::PATH), "")?;
        for (directory, log) in [(&usual, to_move), (&wal_dir, present)] {
            fs::create_dir(directory)?;
            for (number, content) in log {
                fs::write(directory.join(format!("{number:016x}.wal")), content)?;
            }
        }

        let _lock = lock_and_fill(&data_dir, &wal_dir)?;
        assert_matches!(lock_and_fill(&data_dir, &wal_dir), Err(WalDirError::Locked));
        Ok((segments(&usual)?.len(), segments(&wal_dir)?.len()))
    }

    #[test]
    fn moves_log_and_completes_interrupted_move() {
        let whole: Log<'_> = &[(1, "a"), (2, "b")];
        for (to_move, present) in [
            (whole, &[][..]),
            (whole, &whole[..1]),
            (&whole[1..], whole),
            (&[], whole),
        ] {
            assert_eq!(prepare_with(to_move, present).expect("is moved"), (0, 2));
        }
    }

    #[test]
    fn rejects_directory_with_another_log() {
        for present in [&[(1, "other")], &[(5, "a")]] {
            assert_matches!(prepare_with(&[(1, "a")], present), Err(WalDirError::OtherLog { .. }));
        }
    }
}
