//! Files on the system's disk, under one directory.

use std::fs::{self, File, OpenOptions};
use std::io;
use std::os::unix::fs::{FileExt as _, MetadataExt as _, OpenOptionsExt as _};
use std::path::{Path, PathBuf};
use std::sync::Arc;

use bytes::Bytes;
use nix::sys::statvfs::statvfs;
use prometheus::proto::MetricFamily;
use tokio::runtime::Handle;
use tribunal_env::{Disk, DiskFile, OpenMode};

use super::config::DiskKind;
use super::layout::Layout;
use super::metrics::DiskMetrics;
use super::privacy;
use super::sync_thread::SyncThread;
use super::volatile::{VolatileDisk, VolatileFile};

/// The disk of a process, of either kind.
#[derive(Clone)]
pub enum AnyDisk {
    /// The system's disk.
    Real(RealDisk),
    /// A disk that loses unsynced writes.
    Volatile(VolatileDisk),
}

/// An open file of either kind.
pub enum AnyFile {
    /// A file of the system.
    Real(RealFile),
    /// A file that loses unsynced writes.
    Volatile(VolatileFile),
}

impl AnyDisk {
    /// Creates a disk of this kind in `root`, which must exist.
    pub fn new(kind: DiskKind, root: PathBuf) -> Self {
        Self::with_layout(kind, Layout::new(root, None))
    }

    pub(super) fn with_layout(kind: DiskKind, layout: Layout) -> Self {
        match kind {
            DiskKind::Real => Self::Real(RealDisk {
                layout,
                metrics: DiskMetrics::new(),
            }),
            DiskKind::Volatile => Self::Volatile(VolatileDisk::new(layout)),
        }
    }

    /// Returns the durations of syncs. A volatile disk has none.
    pub(super) fn metrics(&self) -> Vec<MetricFamily> {
        match self {
            Self::Real(disk) => disk.metrics.collect(),
            Self::Volatile(_) => Vec::new(),
        }
    }
}

impl Disk for AnyDisk {
    type File = AnyFile;

    async fn open(&self, path: &str, mode: OpenMode) -> io::Result<AnyFile> {
        match self {
            Self::Real(disk) => disk.open(path, mode).map(AnyFile::Real),
            Self::Volatile(disk) => disk.open(path, mode).map(AnyFile::Volatile),
        }
    }

    async fn rename(&self, from: &str, to: &str) -> io::Result<()> {
        match self {
            Self::Real(disk) => fs::rename(disk.layout.resolve(from), disk.layout.resolve(to)),
            Self::Volatile(disk) => disk.rename(from, to),
        }
    }

    async fn remove(&self, path: &str) -> io::Result<()> {
        match self {
            Self::Real(disk) => {
                let path = disk.layout.resolve(path);
                run_blocking(move || fs::remove_file(path)).await
            }
            Self::Volatile(disk) => disk.remove(path),
        }
    }

    async fn create_dir(&self, path: &str) -> io::Result<()> {
        match self {
            Self::Real(disk) => {
                privacy::create_dir(&disk.layout.resolve(path))?;

                // A killed process may have left names in it that are not durable, and a start relies on what it sees.
                File::open(disk.layout.resolve(path))?.sync_all()?;
                File::open(disk.layout.root())?.sync_all()
            }
            Self::Volatile(disk) => disk.create_dir(path),
        }
    }

    async fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        match self {
            Self::Real(disk) => list_file_names(&disk.layout.resolve(folder)),
            Self::Volatile(disk) => disk.list(folder),
        }
    }

    async fn sync_dir(&self, folder: &str) -> io::Result<()> {
        match self {
            Self::Real(disk) => {
                let folder = File::open(disk.layout.resolve(folder))?;
                run_blocking(move || folder.sync_all()).await
            }
            Self::Volatile(disk) => disk.sync_dir(folder),
        }
    }

    fn available_bytes(&self, folder: &str) -> Option<u64> {
        let Self::Real(disk) = self else { return None };
        // Some file systems report no sizes at all.
        let sizes = statvfs(&disk.layout.resolve(folder))
            .ok()
            .filter(|sizes| sizes.blocks() > 0)?;
        u64::try_from(u128::from(sizes.blocks_available()) * u128::from(sizes.fragment_size())).ok()
    }
}

impl DiskFile for AnyFile {
    async fn read_at(&self, offset: u64, length: usize) -> io::Result<Bytes> {
        match self {
            Self::Real(file) => read_at(file.file(), offset, length),
            Self::Volatile(file) => file.read_at(offset, length),
        }
    }

    async fn write_at(&self, offset: u64, bytes: Bytes) -> io::Result<()> {
        match self {
            Self::Real(file) => file.file().write_all_at(&bytes, offset),
            Self::Volatile(file) => file.write_at(offset, bytes),
        }
    }

    async fn sync_data(&self) -> io::Result<()> {
        match self {
            Self::Real(file) => file.sync_thread.sync_data(Arc::clone(file.file())).await,
            Self::Volatile(file) => file.sync_data(),
        }
    }

    async fn set_len(&self, length: u64) -> io::Result<()> {
        match self {
            Self::Real(file) => file.file().set_len(length),
            Self::Volatile(file) => file.set_len(length),
        }
    }

    async fn len(&self) -> io::Result<u64> {
        match self {
            Self::Real(file) => Ok(file.file().metadata()?.len()),
            Self::Volatile(file) => file.len(),
        }
    }
}

/// Files of the system; data are durable once `fdatasync` has returned.
#[derive(Clone)]
pub struct RealDisk {
    layout: Layout,
    metrics: DiskMetrics,
}

impl RealDisk {
    fn open(&self, path: &str, mode: OpenMode) -> io::Result<RealFile> {
        let mut options = OpenOptions::new();
        options.read(true);
        match mode {
            OpenMode::Read => {}
            OpenMode::Write => {
                options.write(true);
            }
            OpenMode::Create => {
                options.write(true).create_new(true).mode(privacy::FILE_MODE);
            }
        }
        let file = Arc::new(options.open(self.layout.resolve(path))?);
        Ok(RealFile {
            file: Some(file),
            sync_thread: SyncThread::new(self.metrics.histogram_for_file(path)),
        })
    }
}

/// An open file of the system.
pub struct RealFile {
    /// `None` only while this is dropped.
    file: Option<Arc<File>>,
    sync_thread: SyncThread,
}

impl RealFile {
    fn file(&self) -> &Arc<File> {
        self.file.as_ref().expect("the file is open until it is dropped")
    }
}

impl Drop for RealFile {
    /// Closes a removed file on another thread, because the last close frees all of its blocks.
    fn drop(&mut self) {
        if let (Some(file), Ok(runtime)) = (self.file.take(), Handle::try_current())
            && file.metadata().is_ok_and(|file| file.nlink() == 0)
        {
            runtime.spawn_blocking(move || drop(file));
        }
    }
}

/// Runs blocking work on another thread.
async fn run_blocking(work: impl FnOnce() -> io::Result<()> + Send + 'static) -> io::Result<()> {
    tokio::task::spawn_blocking(work).await.map_err(io::Error::other)?
}

/// Reads until `length` bytes or the end of the file.
pub(super) fn read_at(file: &File, offset: u64, length: usize) -> io::Result<Bytes> {
    let left = file.metadata()?.len().saturating_sub(offset);
    let length = length.min(usize::try_from(left).unwrap_or(usize::MAX));
    let mut bytes = vec![0; length];
    let mut read = 0;
    while read < length {
        match file.read_at(&mut bytes[read..], offset + read as u64) {
            Ok(0) => break,
            Ok(count) => read += count,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => {}
            Err(error) => return Err(error),
        }
    }
    bytes.truncate(read);
    Ok(bytes.into())
}

/// Returns the names of the files in a directory, sorted.
pub(super) fn list_file_names(folder: &Path) -> io::Result<Vec<String>> {
    let mut names = Vec::new();
    for entry in fs::read_dir(folder)? {
        let entry = entry?;
        if entry.file_type()?.is_file() {
            names.push(entry.file_name().to_string_lossy().into_owned());
        }
    }
    names.sort();
    Ok(names)
}
