//! The recording of a program's file operations, from which the [model](crate::model) builds crash states.
//!
//! Each operation is appended to a file before the program gets its response. It has the time of the machine's
//! monotonic clock, which all processes share. Sorting by that time therefore puts the operations of several disks, and
//! the events of clients, into one order in which no effect precedes its cause.

use std::ffi::OsString;
use std::fmt;
use std::fs::{self, File, Metadata};
use std::io::{self, Read as _, Write as _};
use std::ops::Range;
use std::os::unix::fs::MetadataExt as _;
use std::path::Path;
use std::sync::Arc;
use std::time::{Duration, Instant, SystemTime};

use nix::time::ClockId;
use serde::{Deserialize, Serialize};

use crate::control::{Control, REJECTED};
use crate::kinds::FileKinds;
use crate::traps::file_kind_glob;

const SETTINGS: &str = "recording.json";
const FILE_KINDS: &str = "file-kinds.json";
const OPERATIONS: &str = "operations";
pub(crate) const WRITEBACK_REQUEST: &str = "write-back";

/// Returns the time of the machine's monotonic clock.
pub fn monotonic_ns() -> u64 {
    let now = ClockId::CLOCK_MONOTONIC.now().expect("Linux has this clock");
    Duration::from(now).as_nanos() as u64
}

/// The settings of a recording.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct RecordingSettings {
    /// True if syncs take a moment, so that a response that does not wait for its sync is seen before it, and if the disk
    /// serves [`Control::request_writeback`].
    pub is_paced: bool,
    /// The sync that fails: a [kind of operation](FileOperation::kind), and the number of such syncs before it.
    pub failing_sync: Option<(String, usize)>,
}

#[derive(Clone, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub(crate) enum FileKind {
    File,
    Directory,
    Symlink(OsString),
    /// A socket or a pipe.
    Other,
}

impl FileKind {
    pub(crate) fn from_metadata(path: &Path, metadata: &Metadata) -> io::Result<Self> {
        Ok(match metadata.file_type() {
            kind if kind.is_file() => Self::File,
            kind if kind.is_dir() => Self::Directory,
            kind if kind.is_symlink() => Self::Symlink(fs::read_link(path)?.into()),
            _ => Self::Other,
        })
    }
}

#[derive(Clone, Copy, Debug, Serialize, Deserialize)]
pub(crate) struct Attributes {
    pub(crate) mode: u32,
    pub(crate) user: u32,
    pub(crate) group: u32,
}

impl Attributes {
    pub(crate) fn from_metadata(metadata: &Metadata) -> Self {
        Self {
            mode: metadata.mode() & 0o7777,
            user: metadata.uid(),
            group: metadata.gid(),
        }
    }
}

/// What an operation does to its path. Other paths are `OsString`, since serde rejects a path that is not UTF-8.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) enum FileAction {
    Create(FileKind, Attributes),
    /// Creates a hard link to this file.
    Link(OsString),
    Delete,
    /// Moves this file to the path.
    Rename(OsString),
    Write {
        offset: u64,
        /// True for the writeback of a page of a shared mapping.
        is_mapped: bool,
    },
    Zero(Range<u64>),
    Resize(u64),
    SetAttributes(Attributes),
    Sync(SyncScope),
    FailedSync,
}

/// The part of a file that a sync protects.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) enum SyncScope {
    /// `fsync`.
    All,
    /// `fdatasync`.
    Data,
    /// The bytes of a write with `O_SYNC` or `O_DSYNC`.
    Range(Range<u64>),
}

/// A recorded operation.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FileOperation {
    path: OsString,
    pub(crate) action: FileAction,
    /// The time since the previous operation.
    pub(crate) delay: Duration,
    time_ns: u64,
    /// The file's modification time after the operation, if that may have changed it.
    pub(crate) modified: Option<SystemTime>,
    #[serde(skip)]
    pub(crate) file_kind: Option<Arc<str>>,
    #[serde(skip)]
    pub(crate) data: Vec<u8>,
    #[serde(skip)]
    end: u64,
}

impl FileOperation {
    pub(crate) fn new(path: &Path, action: FileAction) -> Self {
        Self {
            path: path.into(),
            action,
            delay: Duration::ZERO,
            time_ns: monotonic_ns(),
            modified: None,
            file_kind: None,
            data: Vec::new(),
            end: 0,
        }
    }

    /// Returns the path in the data directory. It is empty for the directory itself.
    pub fn path(&self) -> &Path {
        self.path.as_ref()
    }

    /// Returns the path for display.
    pub fn name(&self) -> String {
        if self.path.is_empty() {
            ".".to_owned()
        } else {
            self.path.to_string_lossy().into_owned()
        }
    }

    /// Returns the [size of the recording](Control::recorded_bytes) right after this operation.
    pub fn end(&self) -> u64 {
        self.end
    }

    /// Returns its [time](monotonic_ns).
    pub fn time_ns(&self) -> u64 {
        self.time_ns
    }

    /// Makes it the successor of an operation from an earlier mount, so that the model sees the time in between.
    pub fn follow(&mut self, previous: &Self) {
        self.delay = Duration::from_nanos(self.time_ns.saturating_sub(previous.time_ns));
    }

    /// Returns the offsets of the bytes that it writes, if it is a write.
    pub fn written(&self) -> Option<Range<u64>> {
        match self.action {
            FileAction::Write { offset, .. } => Some(offset..offset + self.data.len() as u64),
            _ => None,
        }
    }

    /// Returns `create`, `write`, `truncate`, `sync`, `failed sync`, `rename`, `delete` or `chmod`.
    pub fn verb(&self) -> &'static str {
        match self.action {
            FileAction::Create(..) | FileAction::Link(_) => "create",
            FileAction::Delete => "delete",
            FileAction::Rename(_) => "rename",
            FileAction::Write { .. } | FileAction::Zero(_) => "write",
            FileAction::Resize(_) => "truncate",
            FileAction::SetAttributes(_) => "chmod",
            FileAction::Sync(_) => "sync",
            FileAction::FailedSync => "failed sync",
        }
    }

    /// Returns a name that is the same for similar operations, such as `sync *.log`.
    pub fn kind(&self) -> String {
        match &self.file_kind {
            Some(kind) => format!("{} {kind}", self.verb()),
            None => format!("{} {}", self.verb(), file_kind_glob(&self.name())),
        }
    }

    /// Returns true for the writeback of stores to mapped memory, which the program made some time before.
    pub fn is_mapped_write(&self) -> bool {
        matches!(self.action, FileAction::Write { is_mapped: true, .. })
    }

    /// Returns true for a sync that succeeded.
    pub fn is_sync(&self) -> bool {
        matches!(self.action, FileAction::Sync(_))
    }

    /// Returns true for the sync that belongs to a write with `O_SYNC` or `O_DSYNC`.
    pub fn is_range_sync(&self) -> bool {
        matches!(self.action, FileAction::Sync(SyncScope::Range(_)))
    }

    /// Returns true for a sync that failed.
    pub fn is_failed_sync(&self) -> bool {
        matches!(self.action, FileAction::FailedSync)
    }
}

/// Describes the operation without its path.
impl fmt::Display for FileOperation {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match &self.action {
            FileAction::Write { offset, .. } => write!(f, "write {} bytes at {offset}", self.data.len()),
            FileAction::Zero(range) => write!(f, "zero {} bytes at {}", range.end - range.start, range.start),
            FileAction::Resize(length) => write!(f, "set length to {length}"),
            FileAction::Rename(from) => write!(f, "rename from {}", from.display()),
            FileAction::Link(original) => write!(f, "link to {}", original.display()),
            FileAction::Sync(SyncScope::Range(range)) => {
                write!(f, "sync only {} bytes at {}", range.end - range.start, range.start)
            }
            FileAction::SetAttributes(_) => f.write_str("change attributes"),
            _ => f.write_str(self.verb()),
        }
    }
}

/// Recording.
impl Control {
    /// Makes the disk record its operations from its next mount on, and discards the last recording. A recording disk
    /// loses nothing.
    ///
    /// # Errors
    /// If the files cannot be written.
    pub fn start_recording(&self, settings: &RecordingSettings) -> io::Result<()> {
        self.keep_all_writes()?;
        for name in [OPERATIONS, SETTINGS, WRITEBACK_REQUEST, REJECTED] {
            self.remove(name);
        }
        fs::write(self.folder().join(SETTINGS), serde_json::to_vec(settings)?)
    }

    /// Sets the kinds by which the disk finds the [sync that fails](RecordingSettings::failing_sync).
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_file_kinds(&self, kinds: &FileKinds) -> io::Result<()> {
        self.write(FILE_KINDS, kinds)
    }

    /// Returns the size of the recording so far.
    pub fn recorded_bytes(&self) -> u64 {
        fs::metadata(self.folder().join(OPERATIONS)).map_or(0, |metadata| metadata.len())
    }

    /// Returns the operations in the first `bytes_max` bytes of the recording.
    ///
    /// # Errors
    /// If the recording cannot be read.
    pub fn recorded_operations(&self, bytes_max: u64) -> io::Result<Vec<FileOperation>> {
        let size = self.recorded_bytes().min(bytes_max);
        let mut operations = Vec::new();
        let mut end = 0;
        if size == 0 {
            return Ok(operations);
        }
        let mut file = io::BufReader::new(File::open(self.folder().join(OPERATIONS))?);
        let mut next = |length: u32| -> io::Result<Option<Vec<u8>>> {
            end += u64::from(length);
            // A kill may have interrupted the last operation.
            let mut bytes = (end <= size).then(|| vec![0; length as usize]);
            bytes.as_mut().map_or(Ok(()), |bytes| file.read_exact(bytes))?;
            Ok(bytes)
        };
        let mut position = 0;
        while let Some(&[a, b, c, d, e, f, g, h]) = next(8)?.as_deref()
            && let Some(header) = next(u32::from_le_bytes([a, b, c, d]))?
            && let Some(data) = next(u32::from_le_bytes([e, f, g, h]))?
        {
            let mut operation: FileOperation = postcard::from_bytes(&header).map_err(io::Error::other)?;
            position += (8 + header.len() + data.len()) as u64;
            operation.data = data;
            operation.end = position;
            operations.push(operation);
        }
        Ok(operations)
    }

    /// Asks a paced disk to record the program's stores to mapped memory, which the kernel otherwise holds back until a
    /// sync. It has done so once [`Control::is_writeback_pending`] returns false.
    ///
    /// # Errors
    /// If the request cannot be written.
    pub fn request_writeback(&self) -> io::Result<()> {
        fs::write(self.folder().join(WRITEBACK_REQUEST), "")
    }

    /// Returns true if a requested writeback has not been completed.
    pub fn is_writeback_pending(&self) -> bool {
        self.folder().join(WRITEBACK_REQUEST).exists()
    }
}

/// The disk's side of a recording.
#[derive(Debug)]
pub(crate) struct OperationLog {
    pub(crate) settings: RecordingSettings,
    kinds: FileKinds,
    file: File,
    last: Instant,
}

impl OperationLog {
    /// Opens the recording, if the disk is to make one.
    pub(crate) fn open(control: &Control) -> io::Result<Option<Self>> {
        let Some(settings) = control.read(SETTINGS)? else {
            return Ok(None);
        };
        let file = File::options()
            .append(true)
            .create(true)
            .open(control.folder().join(OPERATIONS))?;
        Ok(Some(Self {
            settings,
            kinds: control.read(FILE_KINDS)?,
            file,
            last: Instant::now(),
        }))
    }

    pub(crate) fn append(&mut self, mut operation: FileOperation, data: &[u8]) -> io::Result<()> {
        operation.delay = std::mem::replace(&mut self.last, Instant::now()).elapsed();
        let header = postcard::to_vec(&operation).map_err(io::Error::other)?;
        let lengths = [header.len(), data.len()].map(|length| (length as u32).to_le_bytes());
        self.file.write_all(&[lengths.as_flattened(), &header, data].concat())
    }

    /// Counts a sync, and returns true if it is the one that fails.
    pub(crate) fn should_fail_sync(&mut self, path: &Path) -> bool {
        let kind = || {
            let mut sync = FileOperation::new(path, FileAction::Sync(SyncScope::All));
            self.kinds.label(&mut sync);
            sync.kind()
        };
        match &mut self.settings.failing_sync {
            Some((wanted, _)) if *wanted != kind() => false,
            Some((_, before @ 1..)) => {
                *before -= 1;
                false
            }
            failing => failing.take().is_some(),
        }
    }
}
