//! Copies the files that `upload` names to a host.

use std::collections::BTreeSet;
use std::fs::{self, File};
use std::io::Read as _;
use std::os::unix::fs::PermissionsExt as _;
use std::path::{Path, PathBuf};

use tribunal_agent::wire::{Order, Reply};

use crate::host::{Connection, reason};
use crate::system::file::SshHosts;

/// Size of the parts in which a file is sent. One must arrive well within the agent's lease, also at 1 Mbit/s.
const PART_BYTES: u64 = 128 << 10;

/// Maximum number of files and directories, which also ends a cycle of symbolic links.
const ENTRIES_MAX: usize = 10_000;

/// Copies the files. The errors are human-readable.
pub(super) fn upload(connection: &Connection, settings: &SshHosts) -> Result<(), String> {
    for path in files(settings)? {
        let unreadable = |error| format!("cannot read {path:?}: {error}");
        let mut file = File::open(&path).map_err(unreadable)?;
        let mode = file.metadata().map_err(unreadable)?.permissions().mode();
        let name = path.strip_prefix(&settings.folder).unwrap_or(&path);
        loop {
            let mut part = Vec::new();
            let length = file
                .by_ref()
                .take(PART_BYTES)
                .read_to_end(&mut part)
                .map_err(unreadable)?;
            match connection.call(Order::Upload(name.into(), mode, part)) {
                Some(Reply::Done) if (length as u64) < PART_BYTES => break,
                Some(Reply::Done) => {}
                other => return Err(format!("cannot upload {name:?}: {}", reason(other))),
            }
        }
    }
    Ok(())
}

/// Returns the files that the patterns match, and those in the directories that they match.
fn files(settings: &SshHosts) -> Result<BTreeSet<PathBuf>, String> {
    let folder = glob::Pattern::escape(&settings.folder.to_string_lossy());
    let mut left = Vec::new();
    for pattern in &settings.upload {
        let matches =
            glob::glob(&Path::new(&folder).join(pattern).to_string_lossy()).map_err(|error| error.to_string())?;
        let before = left.len();
        left.extend(matches.flatten().take(ENTRIES_MAX + 1));
        if left.len() == before {
            return Err(format!(
                "`upload` has {pattern:?}, which matches no file in {:?}",
                settings.folder
            ));
        }
    }
    let mut files = BTreeSet::new();
    for _ in 0..=ENTRIES_MAX {
        match left.pop() {
            None => return Ok(files),
            Some(path) if path.is_file() => drop(files.insert(path)),
            Some(path) => left.extend(
                fs::read_dir(path)
                    .into_iter()
                    .flatten()
                    .flatten()
                    .map(|entry| entry.path()),
            ),
        }
    }
    Err(format!(
        "`upload` matches more than {ENTRIES_MAX} files; install large programs on the hosts instead"
    ))
}
