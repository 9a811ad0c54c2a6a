//! Applies a layer to a directory. No entry can write outside that directory, whatever links the image contains.

use std::collections::BTreeSet;
use std::ffi::{OsStr, OsString};
use std::fs::{self, Permissions};
use std::io::{self, Read};
use std::os::unix::ffi::OsStrExt as _;
use std::os::unix::fs::{PermissionsExt as _, lchown};
use std::path::{Path, PathBuf};

use sha2::{Digest as _, Sha256};
use tar::{Entry, EntryType};

use crate::archive::{decompress, normalize};
use crate::{invalid_data_error, with_context};

/// The prefix of an entry that deletes a file of a lower layer.
const WHITEOUT: &[u8] = b".wh.";

/// The name of an entry that deletes everything that lower layers have in its directory.
const OPAQUE: &str = ".wh..wh..opq";

/// Maximum number of symbolic links in one path, as in Linux.
const LINKS_MAX: usize = 40;

/// Applies the layer in `reader` to `root`, and checks that its uncompressed bytes have this digest.
pub(crate) fn apply(reader: impl Read, digest: &str, root: &Path) -> io::Result<()> {
    let mut archive = tar::Archive::new(HashingReader(decompress(reader)?, Sha256::new()));
    let mut written = BTreeSet::new();
    for entry in archive.entries()? {
        let mut entry = entry?;
        let path = normalize(&entry.path()?);
        apply_entry(&mut entry, &path, root, &mut written).map_err(with_context(format!("{path:?}")))?;
    }
    let mut rest = archive.into_inner();
    io::copy(&mut rest, &mut io::sink())?;
    if digest != format!("sha256:{}", hex::encode(rest.1.finalize())) {
        return Err(invalid_data_error("it does not match its digest; save the image again"));
    }
    Ok(())
}

/// Applies one entry. `written` has the paths of this layer, which its own whiteouts do not delete.
fn apply_entry(
    entry: &mut Entry<'_, impl Read>,
    path: &Path,
    root: &Path,
    written: &mut BTreeSet<PathBuf>,
) -> io::Result<()> {
    let (Some(parent), Some(name)) = (path.parent(), path.file_name()) else {
        return Ok(());
    };
    let parent = resolve_in_root(root, parent)?;
    fs::create_dir_all(&parent)?;
    if name == OPAQUE {
        return remove_lower_layer_files(&parent, written);
    }
    if let Some(deleted) = name.as_bytes().strip_prefix(WHITEOUT) {
        let deleted = Path::new(OsStr::from_bytes(deleted)).file_name();
        let deleted = parent.join(deleted.ok_or_else(|| invalid_data_error("this whiteout names no file"))?);
        return if written.contains(&deleted) {
            Ok(())
        } else {
            remove(&deleted)
        };
    }

    let target = parent.join(name);
    written.extend(target.ancestors().map(Path::to_owned));
    let kind = entry.header().entry_type();
    if !(kind.is_dir() && is_directory(&target)) {
        remove(&target)?;
    }
    match kind {
        EntryType::Directory => fs::create_dir_all(&target)?,
        EntryType::Link => {
            // Like link(2), this does not follow a symbolic link at the end of the path.
            let source = normalize(&entry.link_name()?.unwrap_or_default());
            let directory = resolve_in_root(root, source.parent().unwrap_or(&source))?;
            return fs::hard_link(directory.join(source.file_name().unwrap_or_default()), target);
        }
        EntryType::Regular | EntryType::Symlink | EntryType::GNUSparse => drop(entry.unpack(&target)?),
        // A node gets the machine's /dev.
        _ => return Ok(()),
    }

    let header = entry.header();
    let id = |id: io::Result<u64>| id.ok().and_then(|id| id.try_into().ok());
    // An ordinary user cannot change the owner. Then the user owns every file, and so does the node.
    let _ = lchown(&target, id(header.uid()), id(header.gid()));
    if kind.is_symlink() {
        return Ok(());
    }
    // The owner must be able to apply later layers and to delete the cache. Set-user-ID bits are dropped.
    let owner = if kind.is_dir() { 0o700 } else { 0o400 };
    fs::set_permissions(&target, Permissions::from_mode(header.mode()? & 0o1777 | owner))
}

/// Returns where `path` leads if `root` is the root directory. The result is inside `root` and contains no link.
pub(crate) fn resolve_in_root(root: &Path, path: &Path) -> io::Result<PathBuf> {
    let mut resolved = PathBuf::new();
    let mut remaining: Vec<OsString> = path.iter().rev().map(ToOwned::to_owned).collect();
    let mut links = 0;
    while let Some(name) = remaining.pop() {
        resolved = normalize(&resolved.join(name));
        if resolved.as_os_str().is_empty() {
            continue;
        }
        if let Ok(target) = fs::read_link(root.join(&resolved)) {
            links += 1;
            if links > LINKS_MAX {
                return Err(invalid_data_error("too many levels of symbolic links"));
            }
            resolved.pop();
            remaining.extend(target.iter().rev().map(ToOwned::to_owned));
        }
    }
    Ok(root.join(resolved))
}

/// Removes everything below `directory` that is not in `written`.
fn remove_lower_layer_files(directory: &Path, written: &BTreeSet<PathBuf>) -> io::Result<()> {
    for entry in fs::read_dir(directory)? {
        let path = entry?.path();
        if !written.contains(&path) {
            remove(&path)?;
        } else if is_directory(&path) {
            remove_lower_layer_files(&path, written)?;
        }
    }
    Ok(())
}

fn is_directory(path: &Path) -> bool {
    fs::symlink_metadata(path).is_ok_and(|metadata| metadata.is_dir())
}

fn remove(path: &Path) -> io::Result<()> {
    match fs::symlink_metadata(path) {
        Ok(metadata) if metadata.is_dir() => fs::remove_dir_all(path),
        Ok(_) => fs::remove_file(path),
        Err(_) => Ok(()),
    }
}

/// A reader that hashes the bytes that pass through it.
struct HashingReader<R>(R, Sha256);

impl<R: Read> Read for HashingReader<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        let count = self.0.read(buffer)?;
        self.1.update(&buffer[..count]);
        Ok(count)
    }
}
