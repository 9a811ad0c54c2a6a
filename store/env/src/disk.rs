//! Files at the level of bytes, so that torn, lost and reordered writes can be modelled.
//!
//! Paths are relative to the node's data directory and use `/`. Written data is durable only after
//! [`DiskFile::sync_data`]; created, renamed and removed names only after [`Disk::sync_dir`].

use std::future::Future;
use std::io;

use bytes::Bytes;

/// The mode in which a file is opened.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum OpenMode {
    /// Opens an existing file for reading.
    Read,
    /// Opens an existing file for reading and writing.
    Write,
    /// Creates a new file; an error if it exists.
    Create,
}

/// A node's disk.
pub trait Disk: Send + Sync + 'static {
    /// An open file.
    type File: DiskFile;

    /// Opens a file.
    fn open(&self, path: &str, mode: OpenMode) -> impl Future<Output = io::Result<Self::File>> + Send;

    /// Renames a file within its directory and atomically replaces the target.
    fn rename(&self, from: &str, to: &str) -> impl Future<Output = io::Result<()>> + Send;

    /// Removes a file.
    fn remove(&self, path: &str) -> impl Future<Output = io::Result<()>> + Send;

    /// Creates a directory and its parents; no error if it exists.
    fn create_dir(&self, path: &str) -> impl Future<Output = io::Result<()>> + Send;

    /// Returns the names of the files in a directory, sorted.
    fn list(&self, folder: &str) -> impl Future<Output = io::Result<Vec<String>>> + Send;

    /// Makes the entries of a directory durable.
    fn sync_dir(&self, folder: &str) -> impl Future<Output = io::Result<()>> + Send;

    /// Returns the free space for the files of a directory, or `None` if it is unknown, as it is by default.
    fn available_bytes(&self, folder: &str) -> Option<u64> {
        let _ = folder;
        None
    }
}

/// An open file. Closing it syncs nothing.
#[expect(
    clippy::len_without_is_empty,
    reason = "asking is fallible and asynchronous; nobody asks whether it is empty"
)]
pub trait DiskFile: Send + Sync + 'static {
    /// Reads `length` bytes at `offset`; fewer only at the end of the file.
    fn read_at(&self, offset: u64, length: usize) -> impl Future<Output = io::Result<Bytes>> + Send;

    /// Writes all of `bytes` at `offset`, extending the file if needed; writing nothing does nothing.
    fn write_at(&self, offset: u64, bytes: Bytes) -> impl Future<Output = io::Result<()>> + Send;

    /// Makes all written data durable (`fdatasync`). After an error it is unknown what is durable; the node must stop.
    fn sync_data(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Truncates or extends the file; an extension reads as zeros.
    fn set_len(&self, length: u64) -> impl Future<Output = io::Result<()>> + Send;

    /// Returns the file's length in bytes.
    fn len(&self) -> impl Future<Output = io::Result<u64>> + Send;
}
