//! A disk: the view of its node, the durable side, and the changes between the two.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::Arc;

use bytes::Bytes;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{OpenMode, Purpose, Stream, seeded};

use super::content::{FileContent, SECTOR, split_at_units};
use super::durable::DurableChanges;
use super::image::DiskImage;
use super::settings::{DiskCounters, DiskSettings};
use crate::host::Host;
use crate::random::{random_below, random_bool};

/// Purposes of a disk's random streams.
#[derive(Clone, Copy)]
pub(super) enum RngStream {
    Sync,
    Read,
    Write,
    ReadError,
    WriteError,
    SyncError,
    Lie,
    Rot,
    Latent,
    Crash,
}

/// Number of random streams.
const LOTS: usize = RngStream::Crash as usize + 1;

/// A host's disk.
pub(crate) struct DiskState {
    seed: u64,
    host: Host,
    pub(super) settings: DiskSettings,
    pub(super) counters: DiskCounters,
    pub(super) folders: BTreeSet<String>,
    pub(super) inodes: BTreeMap<u64, Inode>,
    inodes_made: u64,
    /// The file of each name, as the node sees it …
    pub(super) seen: BTreeMap<String, u64>,
    /// … and on the medium.
    pub(super) durable: BTreeMap<String, u64>,
    /// Name changes that are not durable yet, in order.
    pub(super) renames: Vec<NameChange>,
    pub(super) renames_made: u64,
    pub(super) changed: DurableChanges,
    rng_streams: [Option<ChaCha8Rng>; LOTS],
}

/// A file, independent of its names.
#[derive(Default)]
pub(super) struct Inode {
    pub seen: FileContent,
    pub durable: Arc<FileContent>,
    /// Changes of the content that are not durable yet, in order.
    pub unsynced: Vec<(u64, ContentChange)>,
    pub changes_made: u64,
    pub unreadable: BTreeSet<u64>,
    /// Flipped bits that were not overwritten since: byte and bit.
    pub flipped: Vec<(u64, u8)>,
    pub opens: u32,
}

#[derive(Clone)]
pub(super) enum ContentChange {
    Write(u64, Bytes),
    SetLen(u64),
}

impl ContentChange {
    pub(super) fn apply(&self, content: &mut FileContent) {
        match self {
            Self::Write(offset, bytes) => content.write(*offset, bytes.clone()),
            Self::SetLen(length) => content.set_len(*length),
        }
    }
}

/// A name change that is not durable yet.
#[derive(Clone, Debug)]
pub(super) struct NameChange {
    /// Number in the order of creation.
    pub number: u64,
    pub inode: u64,
    /// The old name; `None` for a new file.
    pub from: Option<String>,
    /// The new name; `None` for a removed file.
    pub to: Option<String>,
}

impl NameChange {
    /// Returns true if a sync of `folder` makes the change durable. A change in two directories becomes durable with a
    /// sync of either one, since file systems with a journal write it at once.
    fn is_synced_by_directory(&self, folder: &str) -> bool {
        [&self.from, &self.to]
            .into_iter()
            .flatten()
            .any(|path| parent_directory(path) == folder)
    }

    /// Returns the directory whose sequence of changes includes this one.
    pub(super) fn directory(&self) -> &str {
        parent_directory(self.to.as_ref().or(self.from.as_ref()).map_or("", String::as_str))
    }

    pub(super) fn apply(&self, names: &mut BTreeMap<String, u64>) {
        if let Some(from) = &self.from
            && names.get(from) == Some(&self.inode)
        {
            names.remove(from);
        }
        if let Some(to) = &self.to {
            names.insert(to.clone(), self.inode);
        }
    }
}

/// Outcomes of a sync.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum SyncOutcome {
    Done,
    Lied,
    Failed,
}

impl DiskState {
    pub(crate) fn new(seed: u64, host: Host) -> Self {
        Self {
            seed,
            host,
            settings: DiskSettings::default(),
            counters: DiskCounters::default(),
            folders: BTreeSet::from([String::new()]),
            inodes: BTreeMap::new(),
            inodes_made: 0,
            seen: BTreeMap::new(),
            durable: BTreeMap::new(),
            renames: Vec::new(),
            renames_made: 0,
            rng_streams: Default::default(),
            changed: DurableChanges::default(),
        }
    }

    /// Replaces the seed of all random streams.
    pub(crate) fn reseed(&mut self, seed: u64) {
        self.seed = seed;
        self.rng_streams = Default::default();
    }

    pub(super) fn rng(&mut self, lot: RngStream) -> &mut ChaCha8Rng {
        let seed = self.seed;
        let host = self.host.number();
        self.rng_streams[lot as usize].get_or_insert_with(|| {
            let stream = Stream {
                purpose: Purpose::Disk,
                a: host,
                b: lot as u64,
            };
            seeded(seed, 0, stream)
        })
    }

    pub(super) fn open(&mut self, path: &str, mode: OpenMode) -> io::Result<u64> {
        let known = self.seen.get(path).copied();
        let number = match (mode, known) {
            (OpenMode::Read | OpenMode::Write, Some(number)) => number,
            (OpenMode::Read | OpenMode::Write, None) => return Err(not_found(path)),
            (OpenMode::Create, Some(_)) => {
                return Err(io::Error::new(io::ErrorKind::AlreadyExists, format!("{path} exists")));
            }
            (OpenMode::Create, None) => {
                self.ensure_directory_exists(path)?;
                self.maybe_inject_write_error()?;
                self.inodes_made += 1;
                self.inodes.insert(self.inodes_made, Inode::default());
                self.rename_inode(self.inodes_made, None, Some(path.to_owned()));
                self.inodes_made
            }
        };
        self.inode(number)?.opens += 1;
        Ok(number)
    }

    pub(super) fn close(&mut self, number: u64) {
        if let Some(inode) = self.inodes.get_mut(&number) {
            inode.opens = inode.opens.saturating_sub(1);
        }
        self.drop_inode_if_unreachable(number);
    }

    pub(super) fn rename(&mut self, from: &str, to: &str) -> io::Result<()> {
        let number = *self.seen.get(from).ok_or_else(|| not_found(from))?;
        self.ensure_directory_exists(to)?;
        self.maybe_inject_write_error()?;
        let replaced = self.seen.get(to).copied();
        self.rename_inode(number, Some(from.to_owned()), Some(to.to_owned()));
        if let Some(replaced) = replaced {
            self.drop_inode_if_unreachable(replaced);
        }
        Ok(())
    }

    pub(super) fn remove(&mut self, path: &str) -> io::Result<()> {
        let number = *self.seen.get(path).ok_or_else(|| not_found(path))?;
        self.maybe_inject_write_error()?;
        self.rename_inode(number, Some(path.to_owned()), None);
        self.drop_inode_if_unreachable(number);
        Ok(())
    }

    /// Creates a directory. Directories are durable at once, since the [`Disk`](tribunal_env::Disk) interface cannot
    /// sync them.
    pub(super) fn create_dir(&mut self, path: &str) -> io::Result<()> {
        self.maybe_inject_write_error()?;
        for (end, _) in path.match_indices('/') {
            self.folders.insert(path[..end].to_owned());
        }
        self.folders.insert(path.to_owned());
        Ok(())
    }

    pub(super) fn list(&self, folder: &str) -> io::Result<Vec<String>> {
        if !self.folders.contains(folder) {
            return Err(not_found(folder));
        }
        let names = self.seen.keys().filter(|path| parent_directory(path) == folder);
        Ok(names
            .map(|path| path.rsplit('/').next().unwrap_or(path).to_owned())
            .collect())
    }

    pub(super) fn read(&mut self, number: u64, offset: u64, length: usize) -> io::Result<Bytes> {
        let settings = self.settings;
        let fails = random_bool(self.rng(RngStream::ReadError), settings.read_errors);
        let rots = random_bool(self.rng(RngStream::Rot), settings.bit_rot);
        let breaks = random_bool(self.rng(RngStream::Latent), settings.latent_sector_errors);
        let inode = self.inode(number)?;
        let there = inode.seen.len().saturating_sub(offset).min(length as u64);
        if rots && there > 0 {
            let word = random_below(self.rng(RngStream::Rot), there * 8);
            self.flip_bit(number, offset + word / 8, (word % 8) as u8)?;
        }
        if breaks && there > 0 {
            let byte = offset + random_below(self.rng(RngStream::Latent), there);
            self.inode(number)?.unreadable.insert(byte / SECTOR);
        }
        let inode = self.inode(number)?;
        let is_unreadable = split_at_units(offset, there, SECTOR).any(|piece| inode.unreadable.contains(&piece.unit));
        if fails || is_unreadable {
            self.counters.read_errors += 1;
            return Err(eio());
        }
        Ok(inode.seen.read(offset, length))
    }

    pub(super) fn write(&mut self, number: u64, offset: u64, bytes: &Bytes) -> io::Result<()> {
        self.maybe_inject_write_error()?;
        let length = bytes.len() as u64;
        if let Some(capacity) = self.settings.capacity {
            let used: u64 = self
                .inodes
                .values()
                .map(|inode| inode.seen.allocated_page_count())
                .sum();
            let added = self.inode(number)?.seen.pages_needed_for_write(offset, length);
            if added > 0 && (used + added) * 4096 > capacity {
                self.counters.full += 1;
                return Err(io::Error::new(io::ErrorKind::StorageFull, "no space left on the disk"));
            }
        }
        let inode = self.inode(number)?;
        for piece in split_at_units(offset, length, SECTOR) {
            inode.unreadable.remove(&piece.unit);
            inode.flipped.retain(|(byte, _)| byte / SECTOR != piece.unit);
        }
        inode.apply_unsynced(ContentChange::Write(offset, bytes.clone()));
        Ok(())
    }

    pub(super) fn set_len(&mut self, number: u64, length: u64) -> io::Result<()> {
        self.maybe_inject_write_error()?;
        self.inode(number)?.apply_unsynced(ContentChange::SetLen(length));
        Ok(())
    }

    /// Draws the duration and the outcome of a sync that begins.
    pub(super) fn draw_sync(&mut self) -> (u64, SyncOutcome) {
        let settings = self.settings;
        let delay = settings.sync.draw(self.rng(RngStream::Sync));
        let fails = random_bool(self.rng(RngStream::SyncError), settings.sync_errors);
        let lies = random_bool(self.rng(RngStream::Lie), settings.lying_syncs);
        let end = match (fails, lies) {
            (true, _) => SyncOutcome::Failed,
            (false, true) => SyncOutcome::Lied,
            (false, false) => SyncOutcome::Done,
        };
        (delay, end)
    }

    pub(super) fn draw_read_delay(&mut self) -> u64 {
        let delay = self.settings.read;
        delay.draw(self.rng(RngStream::Read))
    }

    pub(super) fn draw_write_delay(&mut self) -> u64 {
        let delay = self.settings.write;
        delay.draw(self.rng(RngStream::Write))
    }

    /// Completes a sync of a file. It covers the changes with a sequence number below `upto`.
    pub(super) fn complete_sync(&mut self, number: u64, upto: u64, end: SyncOutcome) -> io::Result<()> {
        self.count_sync(end);
        let mut kept = Vec::new();
        if end == SyncOutcome::Failed {
            let count = self
                .inode(number)?
                .unsynced
                .iter()
                .filter(|(change, _)| *change < upto)
                .count();
            kept = (0..count)
                .map(|_| random_bool(self.rng(RngStream::SyncError), 0.5))
                .collect();
        }
        match end {
            SyncOutcome::Done => self.changed.synced += 1,
            SyncOutcome::Failed => self.changed.otherwise += 1,
            SyncOutcome::Lied => {}
        }
        let inode = self.inode(number)?;
        if end == SyncOutcome::Lied {
            return Ok(());
        }
        let rest = inode.unsynced.iter().position(|(change, _)| *change >= upto);
        let rest = rest.unwrap_or(inode.unsynced.len());
        let durable = Arc::make_mut(&mut inode.durable);
        for (index, (_, change)) in inode.unsynced.drain(..rest).enumerate() {
            if kept.get(index).copied().unwrap_or(end == SyncOutcome::Done) {
                change.apply(durable);
            }
        }
        if end == SyncOutcome::Failed { Err(eio()) } else { Ok(()) }
    }

    /// Completes a sync of a directory. It covers the name changes with a sequence number below `upto`.
    pub(super) fn complete_directory_sync(&mut self, folder: &str, upto: u64, end: SyncOutcome) -> io::Result<()> {
        self.count_sync(end);
        match end {
            SyncOutcome::Lied => return Ok(()),
            SyncOutcome::Failed => return Err(eio()),
            SyncOutcome::Done => {}
        }
        let mut left = Vec::new();
        for change in std::mem::take(&mut self.renames) {
            if change.number < upto && change.is_synced_by_directory(folder) {
                change.apply(&mut self.durable);
            } else {
                left.push(change);
            }
        }
        self.renames = left;
        self.changed.names += 1;
        self.drop_unreachable_inodes();
        Ok(())
    }

    /// Closes all files, since the node's process has ended.
    pub(super) fn close_all(&mut self) {
        for inode in self.inodes.values_mut() {
            inode.opens = 0;
        }
        self.drop_unreachable_inodes();
    }

    fn drop_unreachable_inodes(&mut self) {
        let numbers: Vec<u64> = self.inodes.keys().copied().collect();
        for number in numbers {
            self.drop_inode_if_unreachable(number);
        }
    }

    fn count_sync(&mut self, end: SyncOutcome) {
        match end {
            SyncOutcome::Done => self.counters.syncs += 1,
            SyncOutcome::Lied => self.counters.lying_syncs += 1,
            SyncOutcome::Failed => self.counters.sync_errors += 1,
        }
    }

    /// Flips a bit, on the medium and in the view of the node.
    pub(super) fn flip_bit(&mut self, number: u64, byte: u64, bit: u8) -> io::Result<()> {
        let inode = self.inode(number)?;
        inode.seen.flip_bit(byte, bit);
        inode.flipped.push((byte, bit));
        Arc::make_mut(&mut inode.durable).flip_bit(byte, bit);
        self.changed.otherwise += 1;
        self.counters.bits_flipped += 1;
        Ok(())
    }

    /// Undoes all flipped bits, and makes every sector readable.
    pub(super) fn repair_corruption(&mut self) {
        self.changed.otherwise += 1;
        for inode in self.inodes.values_mut() {
            inode.unreadable.clear();
            for (byte, bit) in std::mem::take(&mut inode.flipped) {
                inode.seen.flip_bit(byte, bit);
                Arc::make_mut(&mut inode.durable).flip_bit(byte, bit);
            }
        }
    }

    pub(super) fn inode(&mut self, number: u64) -> io::Result<&mut Inode> {
        self.inodes.get_mut(&number).ok_or_else(|| not_found("the file"))
    }

    /// Returns the disk as it would be if all unsynced data were lost.
    pub(super) fn durable_image(&self) -> DiskImage {
        self.build_image(&self.durable, |inode| Arc::clone(&inode.durable))
    }

    /// Returns the disk as the node sees it.
    pub(super) fn visible_image(&self) -> DiskImage {
        self.build_image(&self.seen, |inode| Arc::new(inode.seen.clone()))
    }

    fn build_image(&self, names: &BTreeMap<String, u64>, content: impl Fn(&Inode) -> Arc<FileContent>) -> DiskImage {
        let files = names.iter().filter_map(|(path, number)| {
            let inode = self.inodes.get(number)?;
            Some((path.clone(), content(inode)))
        });
        DiskImage {
            folders: self.folders.clone(),
            files: files.collect(),
        }
    }

    /// Replaces the whole content of the disk.
    pub(super) fn restore_from_image(&mut self, image: DiskImage) {
        self.changed.otherwise += 1;
        self.folders = image.folders;
        self.folders.insert(String::new());
        self.renames.clear();
        self.inodes.clear();
        self.durable.clear();
        for (path, content) in image.files {
            self.inodes_made += 1;
            let inode = Inode {
                seen: (*content).clone(),
                durable: content,
                ..Inode::default()
            };
            self.inodes.insert(self.inodes_made, inode);
            self.durable.insert(path, self.inodes_made);
        }
        self.seen.clone_from(&self.durable);
    }

    fn rename_inode(&mut self, inode: u64, from: Option<String>, to: Option<String>) {
        let number = self.renames_made;
        self.renames_made += 1;
        let change = NameChange {
            number,
            inode,
            from,
            to,
        };
        change.apply(&mut self.seen);
        self.renames.push(change);
    }

    /// Drops a file that cannot be reached anymore.
    fn drop_inode_if_unreachable(&mut self, number: u64) {
        let is_open = self.inodes.get(&number).is_some_and(|inode| inode.opens > 0);
        let is_named = |names: &BTreeMap<String, u64>| names.values().any(|named| *named == number);
        let is_pending = self.renames.iter().any(|change| change.inode == number);
        if !is_open && !is_pending && !is_named(&self.seen) && !is_named(&self.durable) {
            self.inodes.remove(&number);
        }
    }

    fn ensure_directory_exists(&self, path: &str) -> io::Result<()> {
        let folder = parent_directory(path);
        if self.folders.contains(folder) {
            return Ok(());
        }
        Err(not_found(folder))
    }

    fn maybe_inject_write_error(&mut self) -> io::Result<()> {
        let probability = self.settings.write_errors;
        if random_bool(self.rng(RngStream::WriteError), probability) {
            self.counters.write_errors += 1;
            return Err(eio());
        }
        Ok(())
    }
}

impl Inode {
    fn apply_unsynced(&mut self, change: ContentChange) {
        if let ContentChange::SetLen(length) = change {
            // Truncated bytes are gone; if the file grows again, they are zeros.
            self.flipped.retain(|(byte, _)| *byte < length);
        }
        change.apply(&mut self.seen);
        self.unsynced.push((self.changes_made, change));
        self.changes_made += 1;
    }
}

fn parent_directory(path: &str) -> &str {
    path.rsplit_once('/').map_or("", |(folder, _)| folder)
}

fn not_found(path: &str) -> io::Error {
    io::Error::new(io::ErrorKind::NotFound, format!("{path} is not there"))
}

fn eio() -> io::Error {
    // EIO on Linux.
    io::Error::from_raw_os_error(5)
}
