//! The files through which a disk is controlled from outside. They need no connection and survive a restart.

use std::collections::{BTreeMap, BTreeSet};
use std::os::unix::fs::MetadataExt as _;
use std::path::{Path, PathBuf};
use std::{fs, io};

use serde::Serialize;
use serde::de::DeserializeOwned;

use crate::faults::{Counts, Faults};
use crate::traps::{Held, Trap};

pub(crate) const FAULTS: &str = "faults.json";
pub(crate) const COUNTS: &str = "counts.json";
pub(crate) const TRAPS: &str = "traps.json";
pub(crate) const HELD: &str = "held.json";
pub(crate) const POINTS: &str = "points.json";
pub(crate) const WRITE_THROUGH: &str = "write-through";
pub(crate) const KILLED: &str = "killed";
pub(crate) const REJECTED: &str = "rejected.json";
pub(crate) const SEED: &str = "seed.json";
const POWER_REQUEST: &str = "cut-power";
pub(crate) const POWER_FAILURE: &str = "power-failure.json";
pub(crate) const DISCARDED: &str = "discarded.json";
pub(crate) const SYNC_REQUEST: &str = "sync";

/// The directory with the control files of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Control(PathBuf);

impl Control {
    /// Creates a control for this directory, which must exist.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self(folder.into())
    }

    /// Returns the directory.
    pub fn folder(&self) -> &Path {
        &self.0
    }

    /// Sets the faults from the disk's next operation on.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set(&self, faults: &Faults) -> io::Result<()> {
        self.write(FAULTS, faults)
    }

    /// Sets the seed from which power failures draw their losses.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_seed(&self, seed: u64) -> io::Result<()> {
        self.write(SEED, &seed)
    }

    /// Returns the calls that the disk has rejected although ext4 supports them, each with the [time](crate::monotonic_ns)
    /// of its first use.
    ///
    /// # Errors
    /// If the file cannot be read.
    pub fn rejected_calls(&self) -> io::Result<BTreeMap<String, u64>> {
        self.read(REJECTED)
    }

    /// Returns the faults injected so far; zeros if the disk has not written any counts yet.
    ///
    /// # Errors
    /// If the counts cannot be read.
    pub fn counts(&self) -> io::Result<Counts> {
        self.read(COUNTS)
    }

    /// Replaces the traps. Removing a trap releases the operation that it holds. From the first call on, even with no
    /// traps, the disk counts its [points](Control::points).
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set_traps(&self, traps: &[Trap]) -> io::Result<()> {
        self.write(TRAPS, &traps)
    }

    /// Returns the operation that a trap holds, or held when the disk was killed.
    pub fn held(&self) -> Option<Held> {
        self.read(HELD).ok().flatten()
    }

    /// Returns how often the disk has passed each kind of point, such as `before rename *.snap`. The counts may be a
    /// fraction of a second old.
    pub fn points(&self) -> BTreeMap<String, u64> {
        self.read(POINTS).unwrap_or_default()
    }

    /// Makes the disk keep every write from its next mount on, so that a kill loses nothing. Traps still work.
    ///
    /// # Errors
    /// If the setting cannot be written.
    pub fn keep_all_writes(&self) -> io::Result<()> {
        fs::write(self.0.join(WRITE_THROUGH), "")
    }

    /// Returns true after [`Control::keep_all_writes`].
    pub fn keeps_all_writes(&self) -> bool {
        self.0.join(WRITE_THROUGH).exists()
    }

    /// Tells a disk that outlives its program that the program is being killed. Until the next mount, traps hold
    /// nothing, so that the program can exit. An operation that is held before its effect fails.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn announce_kill(&self) -> io::Result<()> {
        fs::write(self.0.join(KILLED), "")
    }

    pub(crate) fn is_killed(&self) -> bool {
        self.0.join(KILLED).exists()
    }

    /// Asks the disk to make everything durable. It has done so once [`Control::is_sync_pending`] returns false.
    ///
    /// # Errors
    /// If the request cannot be written.
    pub fn request_sync(&self) -> io::Result<()> {
        fs::write(self.0.join(SYNC_REQUEST), "")
    }

    /// Returns true if a requested sync has not been completed.
    pub fn is_sync_pending(&self) -> bool {
        self.0.join(SYNC_REQUEST).exists()
    }

    /// Asks the disk to simulate a power failure. It then stops responding, and its process must be killed.
    ///
    /// # Errors
    /// If the request cannot be written.
    pub fn request_power_failure(&self) -> io::Result<()> {
        fs::write(self.0.join(POWER_REQUEST), "")
    }

    /// Removes the request for a power failure and its result, so that the next mount does not see them.
    pub fn end_power_failure(&self) {
        self.remove(POWER_REQUEST);
        self.remove(POWER_FAILURE);
        self.remove(DISCARDED);
    }

    pub(crate) fn is_power_failure_requested(&self) -> bool {
        self.0.join(POWER_REQUEST).exists()
    }

    /// Returns what a power failure has lost, once it has happened. It is empty if nothing was lost.
    pub fn power_failure(&self) -> Option<String> {
        self.read(POWER_FAILURE).ok().flatten()
    }

    /// Returns the changes that [`Control::power_failure`] describes.
    pub fn discarded_changes(&self) -> DiscardedChanges {
        // They only add detail to a finding.
        self.read(DISCARDED).unwrap_or_default()
    }

    /// Replaces a file atomically.
    pub(crate) fn write(&self, name: &str, value: &impl Serialize) -> io::Result<()> {
        let path = self.0.join(name);
        let unfinished = path.with_extension("new");
        fs::write(&unfinished, serde_json::to_vec(value)?)?;
        fs::rename(unfinished, path)
    }

    /// Writes a file from the disk's side. The run depends on it, so an error is a failure of the disk.
    pub(crate) fn write_or_fail_disk(&self, name: &str, value: &impl Serialize) {
        if let Err(error) = self.write(name, value) {
            crate::host::exit_on_disk_failure(format_args!("cannot write the disk's {name}: {error}"));
        }
    }

    pub(crate) fn remove(&self, name: &str) {
        // A file that remains makes its reader time out.
        let _ = fs::remove_file(self.0.join(name));
    }

    pub(crate) fn read<T: DeserializeOwned + Default>(&self, name: &str) -> io::Result<T> {
        match fs::read(self.0.join(name)) {
            Ok(text) => Ok(serde_json::from_slice(&text)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(T::default()),
            Err(error) => Err(error),
        }
    }
}

/// The unsynced changes that a power failure has discarded.
#[derive(Clone, Debug, Default, Serialize, serde::Deserialize)]
#[non_exhaustive]
pub struct DiscardedChanges {
    /// A clause for each change, or for all lost writes of a file.
    pub clauses: Vec<String>,
    /// For each file, the decimal numbers in its lost writes. They tie the value of a client's write to the file.
    pub numbers: BTreeMap<String, BTreeSet<u64>>,
}

/// A control file that is parsed again whenever it was replaced.
#[derive(Debug)]
pub(crate) struct WatchedFile<T> {
    path: PathBuf,
    /// The file that was parsed last, and its inode number. While it is open, no newer version can get that number.
    parsed: Option<(fs::File, u64)>,
    value: Option<T>,
}

impl<T: DeserializeOwned> WatchedFile<T> {
    pub(crate) fn new(control: &Control, name: &str) -> Self {
        Self {
            path: control.0.join(name),
            parsed: None,
            value: None,
        }
    }

    /// Returns the latest valid value, or `None` if there has never been one.
    pub(crate) fn get(&mut self) -> Option<&T> {
        let inode = fs::metadata(&self.path).map(|metadata| metadata.ino()).ok();
        if inode != self.parsed.as_ref().map(|(_, inode)| *inode)
            && let Ok(file) = fs::File::open(&self.path)
            && let Ok(metadata) = file.metadata()
        {
            if let Ok(value) = serde_json::from_reader(io::BufReader::new(&file)) {
                self.value = Some(value);
            }
            self.parsed = Some((file, metadata.ino()));
        }
        self.value.as_ref()
    }
}
