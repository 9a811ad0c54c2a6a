//! Disk faults, set through one file and counted in another, so that no connection is needed.

use std::fs::{self, File};
use std::io::{self, Write as _};
use std::ops::Range;
use std::path::{Path, PathBuf};
use std::time::{Duration, SystemTime};

use rand_chacha::ChaCha8Rng;
use rand_chacha::rand_core::{Rng as _, SeedableRng as _};
use serde::{Deserialize, Serialize};

/// The faults of a disk. By default nothing fails and nothing takes time.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Faults {
    /// Shortest and longest normal sync, in milliseconds. Memory is faster than any disk, and a power failure should
    /// also hit what a program does while it waits for a sync.
    pub usual_sync_ms: (u64, u64),
    /// Shortest and longest slow sync, in milliseconds; replaces `usual_sync_ms`.
    pub sync_ms: Option<(u64, u64)>,
    /// Percentage of syncs that fail (EIO).
    pub sync_errors_percent: u32,
    /// Percentage of writes and name changes that fail (EIO).
    pub write_errors_percent: u32,
    /// True if no space is left (ENOSPC).
    pub is_full: bool,
    /// Number of sectors that cannot be read (EIO). They are drawn from those that the program reads.
    pub unreadable_sectors: u32,
}

/// Number of faults that a disk has injected, over all starts of its program.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(default, deny_unknown_fields)]
pub struct Counts {
    /// Syncs that were slowed down.
    pub slow_syncs: u64,
    /// Syncs that failed.
    pub failed_syncs: u64,
    /// Writes and name changes that failed.
    pub failed_writes: u64,
    /// Writes and name changes refused for lack of space.
    pub refused_writes: u64,
    /// Reads that failed.
    pub failed_reads: u64,
}

/// The folder with the files that set and count the faults of a disk.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Control(PathBuf);

impl Control {
    /// Creates a control for this folder, which must exist.
    pub fn new(folder: impl Into<PathBuf>) -> Self {
        Self(folder.into())
    }

    /// Returns the folder.
    pub fn folder(&self) -> &Path {
        &self.0
    }

    /// Sets the faults from the disk's next operation on.
    ///
    /// # Errors
    /// If the file cannot be written.
    pub fn set(&self, faults: &Faults) -> io::Result<()> {
        replace(&self.faults(), &serde_json::to_vec(faults)?)
    }

    /// Returns the faults injected so far; zeros if the disk has not written any counts yet.
    ///
    /// # Errors
    /// If the counts cannot be read.
    pub fn counts(&self) -> io::Result<Counts> {
        match fs::read(self.0.join("counts.json")) {
            Ok(text) => Ok(serde_json::from_slice(&text)?),
            Err(error) if error.kind() == io::ErrorKind::NotFound => Ok(Counts::default()),
            Err(error) => Err(error),
        }
    }

    fn faults(&self) -> PathBuf {
        self.0.join("faults.json")
    }
}

/// Replaces a file atomically: readers find the old or the new text.
fn replace(path: &Path, text: &[u8]) -> io::Result<()> {
    let unfinished = path.with_extension("new");
    File::create(&unfinished)?.write_all(text)?;
    fs::rename(unfinished, path)
}

/// Fault injection on the disk's side.
#[derive(Debug)]
pub(crate) struct Misbehaviour {
    control: Control,
    read_at: Option<SystemTime>,
    faults: Faults,
    counts: Counts,
    /// The unreadable sectors: inode and offset.
    unreadable: Vec<(u64, u64)>,
    rng: ChaCha8Rng,
}

impl Misbehaviour {
    pub(crate) fn new(control: Control) -> Self {
        Self {
            counts: control.counts().unwrap_or_default(),
            control,
            read_at: None,
            faults: Faults::default(),
            unreadable: Vec::new(),
            // Each incarnation fails at other places.
            rng: ChaCha8Rng::seed_from_u64(std::process::id().into()),
        }
    }

    /// Returns the faults that are set. A file that cannot be parsed changes nothing.
    fn now(&mut self) -> Faults {
        let path = self.control.faults();
        let changed = fs::metadata(&path).and_then(|metadata| metadata.modified()).ok();
        if changed != self.read_at {
            self.read_at = changed;
            if let Some(faults) = fs::read(&path).ok().and_then(|text| serde_json::from_slice(&text).ok()) {
                self.faults = faults;
            }
        }
        self.faults
    }

    /// Returns the duration of the next sync, or an error if it fails.
    pub(crate) fn of_sync(&mut self) -> Result<Duration, ()> {
        let faults = self.now();
        if self.is_drawn(faults.sync_errors_percent) {
            self.count(|counts| &mut counts.failed_syncs);
            return Err(());
        }
        let (least, most) = match faults.sync_ms {
            None => faults.usual_sync_ms,
            Some(late) => {
                self.count(|counts| &mut counts.slow_syncs);
                late
            }
        };
        let range = most.saturating_sub(least).saturating_add(1);
        Ok(Duration::from_millis(least.saturating_add(self.rng.next_u64() % range)))
    }

    /// Returns an error if the next write or name change fails.
    pub(crate) fn of_write(&mut self) -> Result<(), fuser::Errno> {
        let faults = self.now();
        if faults.is_full {
            self.count(|counts| &mut counts.refused_writes);
            return Err(fuser::Errno::ENOSPC);
        }
        if self.is_drawn(faults.write_errors_percent) {
            self.count(|counts| &mut counts.failed_writes);
            return Err(fuser::Errno::EIO);
        }
        Ok(())
    }

    /// Returns an error if these bytes of a file include an unreadable sector.
    pub(crate) fn of_read(&mut self, inode: u64, bytes: Range<u64>) -> Result<(), fuser::Errno> {
        let sectors = self.now().unreadable_sectors;
        self.unreadable.truncate(sectors as usize);
        if self.unreadable.len() < sectors as usize && !bytes.is_empty() && self.is_drawn(sectors.saturating_mul(25)) {
            self.unreadable.push((inode, bytes.start));
        }
        if self
            .unreadable
            .iter()
            .any(|(file, offset)| *file == inode && bytes.contains(offset))
        {
            self.count(|counts| &mut counts.failed_reads);
            return Err(fuser::Errno::EIO);
        }
        Ok(())
    }

    pub(crate) fn is_full(&mut self) -> bool {
        self.now().is_full
    }

    fn is_drawn(&mut self, percent: u32) -> bool {
        percent > 0 && self.rng.next_u32() % 100 < percent
    }

    fn count(&mut self, which: impl FnOnce(&mut Counts) -> &mut u64) {
        *which(&mut self.counts) += 1;
        // If this fails, the fault is reported as one without effect.
        if let Ok(text) = serde_json::to_vec(&self.counts) {
            let _ = replace(&self.control.0.join("counts.json"), &text);
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn a_disk_does_what_it_is_told_and_says_so() {
        let folder = tempfile::tempdir().expect("a folder");
        let control = Control::new(folder.path());
        let mut disk = Misbehaviour::new(control.clone());
        assert_eq!((disk.of_sync(), disk.of_write()), (Ok(Duration::ZERO), Ok(())));
        assert_eq!(control.counts().expect("nothing yet"), Counts::default());

        let faults = Faults {
            sync_errors_percent: 100,
            is_full: true,
            ..Faults::default()
        };
        control.set(&faults).expect("written");
        assert_eq!(disk.of_sync(), Err(()));
        assert_eq!(
            disk.of_write().map_err(|errno| errno.code()),
            Err(fuser::Errno::ENOSPC.code())
        );
        let counts = control.counts().expect("written");
        assert_eq!((counts.failed_syncs, counts.refused_writes), (1, 1));

        fs::write(control.faults(), "{").expect("written");
        assert_eq!(disk.of_sync(), Err(()), "half a text changes nothing");
    }
}
