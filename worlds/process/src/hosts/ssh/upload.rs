//! Copies the files that `upload` names to a host.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tribunal_agent::wire::{Order, Reply};

use super::error::HostError;
use crate::hosts::host::{Connection, describe_unexpected_reply};
use crate::system::file::SshHosts;

/// Size of the parts in which a file is sent. One must arrive well within the agent's lease, also at 1 Mbit/s.
const PART_BYTES: u64 = 128 << 10;

/// Maximum number of files and directories, which also ends a cycle of symbolic links.
pub(super) const ENTRIES_MAX: usize = 10_000;

/// Copies the files.
pub(super) fn upload(connection: &Connection, settings: &SshHosts) -> Result<(), HostError> {
    for path in files_to_upload(settings)? {
        let unreadable = |error| HostError::Unreadable(path.clone(), error);
        let mut file = File::open(&path).map_err(unreadable)?;
        let mode = file.metadata().map_err(unreadable)?.permissions().mode();
        let name = path.trim_prefix(&settings.folder);
        loop {
            let mut part = Vec::new();
            let length = file
                .by_ref()
                .take(PART_BYTES)
                .read_to_end(&mut part)
                .map_err(unreadable)?;
            match connection.call_blocking(Order::Upload(name.into(), mode, part)) {
                Some(Reply::Done) if (length as u64) < PART_BYTES => break,
                Some(Reply::Done) => {}
                other => return Err(HostError::Upload(name.to_owned(), describe_unexpected_reply(other))),
            }
        }
    }
    Ok(())
}

/// Returns the files that the patterns match, and those in the directories that they match.
fn files_to_upload(settings: &SshHosts) -> Result<BTreeSet<PathBuf>, HostError> {
    let folder = glob::Pattern::escape(&settings.folder.to_string_lossy());
    let mut pending = Vec::new();
    for pattern in &settings.upload {
        let matches = glob::glob(&Path::new(&folder).join(pattern).to_string_lossy())?;
        let before = pending.len();
        pending.extend(matches.flatten().take(ENTRIES_MAX + 1));
        if pending.len() == before {
            return Err(HostError::NothingToUpload {
                pattern: pattern.clone(),
                directory: settings.folder.clone(),
            });
        }
    }
    let mut files = BTreeSet::new();
    for _ in 0..=ENTRIES_MAX {
        match pending.pop() {
            None => return Ok(files),
            Some(path) if path.is_file() => drop(files.insert(path)),
            Some(path) if path.is_dir() => {
                let entries = fs::read_dir(&path).and_then(Iterator::collect::<Result<Vec<_>, _>>);
                let entries = entries.map_err(|error| HostError::Unreadable(path, error))?;
                pending.extend(entries.iter().map(fs::DirEntry::path));
            }
            // Sockets and broken links have no contents.
            Some(_) => {}
        }
    }
    Err(HostError::TooManyUploads)
}
