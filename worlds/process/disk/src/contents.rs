//! Contents of a file as readers see them, apart from what is durable.

use std::collections::BTreeMap;
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use nix::unistd::{Whence, lseek};

const PAGE: u64 = 4096;

/// The unit that a disk writes atomically.
const SECTOR: u64 = 512;

type Page = Box<[u8; PAGE as usize]>;

/// The contents of an open file. Durable data is in the underlying file, the rest in memory.
#[derive(Debug)]
pub(crate) struct Contents {
    /// Pages written since the last sync.
    pages: BTreeMap<u64, Page>,
    length: u64,
    /// Length of the part of the underlying file that is still valid. The rest was truncated and reads as zeros.
    kept: u64,
    is_changed: bool,
}

impl Contents {
    /// Returns the contents of a file that is synced.
    pub(crate) fn of(file: &File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        Ok(Self {
            pages: BTreeMap::new(),
            length,
            kept: length,
            is_changed: false,
        })
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns true if a power failure would change the contents.
    pub(crate) fn is_changed(&self) -> bool {
        self.is_changed
    }

    /// Returns the memory used, in bytes.
    pub(crate) fn bytes(&self) -> u64 {
        self.pages.len() as u64 * PAGE
    }

    /// Reads up to `length` bytes; fewer at the end.
    pub(crate) fn read(&self, file: &File, offset: u64, length: u64) -> io::Result<Vec<u8>> {
        let end = offset.saturating_add(length).min(self.length);
        if offset >= end {
            return Ok(Vec::new());
        }
        let mut bytes = vec![0; (end - offset) as usize];
        if offset < self.kept {
            let below = (end.min(self.kept) - offset) as usize;
            file.read_exact_at(&mut bytes[..below], offset)?;
        }
        for (number, page) in self.pages.range(offset / PAGE..=(end - 1) / PAGE) {
            let start = number * PAGE;
            let (from, to) = (offset.max(start), end.min(start + PAGE));
            let part = &page[(from - start) as usize..(to - start) as usize];
            bytes[(from - offset) as usize..(to - offset) as usize].copy_from_slice(part);
        }
        Ok(bytes)
    }

    /// Writes at any offset; a gap after the old end reads as zeros.
    pub(crate) fn write(&mut self, file: &File, offset: u64, bytes: &[u8]) -> io::Result<()> {
        // As everywhere on Linux, writing nothing does not extend a file.
        if bytes.is_empty() {
            return Ok(());
        }
        let end = offset
            .checked_add(bytes.len() as u64)
            .ok_or_else(|| io::Error::from(io::ErrorKind::FileTooLarge))?;
        let mut at = offset;
        while at < end {
            let number = at / PAGE;
            let start = number * PAGE;
            let to = end.min(start + PAGE);
            let part = &bytes[(at - offset) as usize..(to - offset) as usize];
            if !self.pages.contains_key(&number) {
                let page = self.load(file, start, part.len())?;
                self.pages.insert(number, page);
            }
            if let Some(page) = self.pages.get_mut(&number) {
                page[(at - start) as usize..(to - start) as usize].copy_from_slice(part);
            }
            at = to;
        }
        self.length = self.length.max(end);
        self.is_changed = true;
        Ok(())
    }

    /// Reads a page from the underlying file, unless the write replaces all of it.
    fn load(&self, file: &File, start: u64, written: usize) -> io::Result<Page> {
        let mut page: Page = Box::new([0; PAGE as usize]);
        if written < page.len() && start < self.kept {
            let below = (self.kept - start).min(PAGE) as usize;
            file.read_exact_at(&mut page[..below], start)?;
        }
        Ok(page)
    }

    /// Truncates the contents, or extends them with zeros.
    pub(crate) fn set_length(&mut self, length: u64) {
        if length < self.length {
            self.pages.split_off(&length.div_ceil(PAGE));
            if let Some(page) = self.pages.get_mut(&(length / PAGE)) {
                page[(length % PAGE) as usize..].fill(0);
            }
            self.kept = self.kept.min(length);
        }
        self.is_changed |= length != self.length;
        self.length = length;
    }

    /// Returns true if writing these bytes needs no new space, because they replace data that was written before.
    pub(crate) fn is_allocated(&self, file: &File, bytes: Range<u64>) -> bool {
        let is_durable = |start: u64| {
            let offset = start.cast_signed();
            start < self.kept && lseek(file, offset, Whence::SeekData) == Ok(offset)
        };
        bytes.end <= self.length
            && (bytes.start / PAGE..bytes.end.div_ceil(PAGE))
                .all(|number| self.pages.contains_key(&number) || is_durable(number * PAGE))
    }

    /// Fills a range with zeros without changing the length.
    pub(crate) fn zero(&mut self, file: &File, bytes: Range<u64>) -> io::Result<()> {
        let (mut at, end) = (bytes.start, bytes.end.min(self.length));
        while at < end {
            let to = end.min((at / PAGE + 1) * PAGE);
            if self.is_allocated(file, at..to) {
                self.write(file, at, &[0; PAGE as usize][..(to - at) as usize])?;
            }
            at = to;
        }
        Ok(())
    }

    /// Simulates a power failure during the write-back of the last write, which covered `written`: the file becomes
    /// durable up to a sector boundary near the middle of that write, or up to its end if it has no boundary. Returns
    /// the number of its bytes that are durable. The contents must not be used afterwards.
    pub(crate) fn tear(&mut self, file: &File, written: Range<u64>) -> io::Result<u64> {
        let middle = written.start.midpoint(written.end) / SECTOR * SECTOR;
        let boundary = [middle, middle + SECTOR]
            .into_iter()
            .find(|boundary| written.start < *boundary && *boundary < written.end);
        let end = boundary.unwrap_or(written.end);
        // The sector in which an untorn write ends is written completely.
        self.write_back(file, end.next_multiple_of(SECTOR).min(self.length))?;
        Ok(end - written.start)
    }

    /// Applies a pending truncation, and writes the unsynced bytes before `end` to the underlying file.
    fn write_back(&self, file: &File, end: u64) -> io::Result<()> {
        if self.kept < file.metadata()?.len() {
            file.set_len(self.kept)?;
        }
        for (number, page) in self.pages.range(..end.div_ceil(PAGE)) {
            let start = number * PAGE;
            file.write_all_at(&page[..(end - start).min(PAGE) as usize], start)?;
        }
        Ok(())
    }

    /// Makes the contents durable. If this fails or is interrupted, only a part of them is.
    pub(crate) fn sync(&mut self, file: &File) -> io::Result<()> {
        if !self.is_changed {
            return Ok(());
        }
        self.write_back(file, self.length)?;
        file.set_len(self.length)?;
        self.pages.clear();
        self.kept = self.length;
        self.is_changed = false;
        Ok(())
    }
}

#[cfg(test)]
mod tests {
    use proptest::prelude::*;

    use super::*;

    #[derive(Clone, Debug)]
    enum Step {
        Write {
            offset: u64,
            bytes: Vec<u8>,
        },
        SetLength(u64),
        Zero(u64, u64),
        Sync,
        /// A power failure.
        Fail,
    }

    fn step() -> impl Strategy<Value = Step> {
        // Offsets near page boundaries, where mistakes are likely.
        let place = || prop_oneof![0..40_u64, 4_080..4_110_u64, 8_180..8_200_u64, 0..20_000_u64];
        prop_oneof![
            4 => (place(), prop::collection::vec(1..=255_u8, 0..5_000))
                .prop_map(|(offset, bytes)| Step::Write { offset, bytes }),
            2 => place().prop_map(Step::SetLength),
            1 => (place(), place()).prop_map(|(from, to)| Step::Zero(from.min(to), from.max(to))),
            2 => Just(Step::Sync),
            1 => Just(Step::Fail),
        ]
    }

    proptest! {
        /// Goal: a torn write leaves every sector either old or new, and never damages other synced data.
        #[test]
        fn a_write_is_torn_only_between_sectors(synced in 0..9_000_usize, offset in 0..9_000_u64, length in 1..9_000_u64) {
            let file = tempfile::tempfile()?;
            let mut contents = Contents::of(&file)?;
            contents.write(&file, 0, &vec![1; synced])?;
            contents.sync(&file)?;
            contents.write(&file, offset, &vec![2; length as usize])?;
            let kept = contents.tear(&file, offset..offset + length)?;
            let crosses = offset / SECTOR != (offset + length - 1) / SECTOR;
            prop_assert_eq!(kept < length, crosses);
            prop_assert!(kept > 0 && (!crosses || (offset + kept).is_multiple_of(SECTOR)));
            let mut expected = vec![1; synced];
            expected.resize(synced.max((offset + kept) as usize), 0);
            expected[offset as usize..(offset + kept) as usize].fill(2);
            prop_assert!(Contents::of(&file)?.read(&file, 0, u64::MAX)? == expected);
        }

        /// Goal: readers see every write, and after a power failure what was synced last. Method: random steps,
        /// compared with two plain vectors.
        #[test]
        fn readers_see_all_and_a_power_failure_leaves_what_was_synced(steps in prop::collection::vec(step(), 1..25)) {
            let file = tempfile::tempfile()?;
            let mut contents = Contents::of(&file)?;
            let (mut seen, mut durable) = (Vec::new(), Vec::new());
            for step in steps {
                match step {
                    Step::Write { offset, bytes } => {
                        contents.write(&file, offset, &bytes)?;
                        let (start, end) = (offset as usize, offset as usize + bytes.len());
                        if !bytes.is_empty() {
                            seen.resize(seen.len().max(end), 0);
                            seen[start..end].copy_from_slice(&bytes);
                        }
                    }
                    Step::SetLength(length) => {
                        contents.set_length(length);
                        seen.resize(length as usize, 0);
                    }
                    Step::Zero(from, to) => {
                        contents.zero(&file, from..to)?;
                        seen.iter_mut().take(to as usize).skip(from as usize).for_each(|byte| *byte = 0);
                    }
                    Step::Sync => {
                        contents.sync(&file)?;
                        durable.clone_from(&seen);
                    }
                    Step::Fail => {
                        contents = Contents::of(&file)?;
                        seen.clone_from(&durable);
                    }
                }
                prop_assert_eq!(contents.length(), seen.len() as u64);
                prop_assert!(contents.read(&file, 0, u64::MAX)? == seen);
                let middle = seen.len() / 2;
                let part = contents.read(&file, middle as u64, 100)?;
                prop_assert_eq!(&part[..], &seen[middle..seen.len().min(middle + 100)]);
            }
        }
    }
}
