//! Removes the marked secrets from the files that programs have written.

use std::convert::identity;
use std::fs::{self, File};
use std::io::{self, BufWriter, ErrorKind, Read, Write};
use std::os::unix::fs::OpenOptionsExt as _;
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;

use crate::HIDDEN;
use crate::search::{Reach, SecretSet, merged};

/// Number of bytes that are read at once.
const CHUNK_BYTES: u64 = 1 << 20;

/// Number of bytes on each side of a secret that decide whether it is hidden.
const CONTEXT_BYTES: usize = 64;

/// Hides the marked secrets in each file below `directory` that `selects` accepts, and returns the files that it changed.
/// Paths are relative to the directory. It follows no links, and reads nothing if no secret is marked.
///
/// # Errors
/// Returns the first error with a file that may still have a secret. The other files are cleaned all the same.
pub fn hide_in_files(directory: &Path, selects: impl Fn(&Path) -> bool) -> io::Result<Vec<PathBuf>> {
    let mut changed = Vec::new();
    let Some(secrets) = crate::marked() else {
        return Ok(changed);
    };

    let mut first_error = None;
    let mut pending = vec![PathBuf::new()];
    while let Some(name) = pending.pop() {
        let path = directory.join(&name);
        let visited = fs::symlink_metadata(&path).and_then(|metadata| {
            if metadata.is_dir() || name.as_os_str().is_empty() {
                for entry in fs::read_dir(&path)? {
                    pending.push(name.join(entry?.file_name()));
                }
            } else if metadata.is_file() && selects(&name) && hide_in_file(&secrets, &path)? {
                changed.push(name.clone());
            }
            Ok(())
        });
        if let Some(error) = visited.err().filter(|error| error.kind() != ErrorKind::NotFound) {
            first_error.get_or_insert_with(|| io::Error::new(error.kind(), format!("{}: {error}", path.display())));
        }
    }
    first_error.map_or(Ok(changed), Err)
}

/// Returns true if the file had a secret, also within a compressed one such as a rotated log.
fn hide_in_file(secrets: &SecretSet, path: &Path) -> io::Result<bool> {
    let is_compressed = path.extension().is_some_and(|extension| extension == "gz");
    let decode = |file| UntilDamage(MultiGzDecoder::new(file));
    let encode = |file| GzEncoder::new(file, Compression::fast());
    Ok(is_compressed && rewrite(secrets, path, decode, encode)? || rewrite(secrets, path, identity, BufWriter::new)?)
}

/// Returns true if the file had a secret. It is replaced, not overwritten, since it may be a hard link to a user's file.
fn rewrite<R: Read, W: Write>(
    secrets: &SecretSet,
    path: &Path,
    reader: impl Fn(File) -> R,
    writer: impl Fn(File) -> W,
) -> io::Result<bool> {
    if !copy_without_secrets(secrets, reader(File::open(path)?), io::sink())? {
        return Ok(false);
    }

    // The original is gone first, so that a full disk cannot leave the secret behind.
    let original = File::open(path)?;
    fs::remove_file(path)?;
    let copy = File::options().write(true).create_new(true).mode(0o600).open(path)?;
    copy.set_permissions(original.metadata()?.permissions())?;
    copy_without_secrets(secrets, reader(original), writer(copy))
}

/// Ends a compressed stream where it cannot be decoded. Kills and power failures leave such files.
struct UntilDamage<R>(R);

impl<R: Read> Read for UntilDamage<R> {
    fn read(&mut self, buffer: &mut [u8]) -> io::Result<usize> {
        match self.0.read(buffer) {
            Err(error) if error.raw_os_error().is_none() => Ok(0),
            result => result,
        }
    }
}

/// Copies a stream in bounded memory, and returns true if it had a secret.
pub(crate) fn copy_without_secrets(secrets: &SecretSet, mut from: impl Read, mut to: impl Write) -> io::Result<bool> {
    let mut has_secret = false;
    let mut buffer = Vec::new();
    // The bytes of the buffer before this position have been written, and are only kept as context.
    let mut written = 0;
    loop {
        let is_end = from.by_ref().take(CHUNK_BYTES).read_to_end(&mut buffer)? == 0;

        // A secret that begins later may continue in the next chunk.
        let held_back = if is_end {
            0
        } else {
            secrets.match_bytes_max() + CONTEXT_BYTES
        };
        let settled = buffer.len().saturating_sub(held_back);
        let mut ranges = secrets.find(&buffer, Reach::AfterLabel);
        ranges.retain(|range| range.start < settled && range.end > written);
        for range in merged(ranges) {
            to.write_all(&buffer[written..range.start.max(written)])?;
            to.write_all(HIDDEN.as_bytes())?;
            written = range.end;
            has_secret = true;
        }
        to.write_all(&buffer[written..settled.max(written)])?;
        if is_end {
            return to.flush().map(|()| has_secret);
        }

        let dropped = settled.saturating_sub(CONTEXT_BYTES);
        buffer.drain(..dropped);
        written = written.max(settled) - dropped;
    }
}
