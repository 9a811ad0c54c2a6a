//! Contents of a file as readers see them, apart from what is durable.

use std::collections::{BTreeMap, BTreeSet};
use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

use nix::unistd::{Whence, lseek};

use crate::model::PAGE;

type Page = Box<[u8; PAGE as usize]>;

/// The contents of an open file. Durable data is in the underlying file, the rest in memory.
#[derive(Debug)]
pub(crate) struct FileContents {
    /// Pages written since the last sync.
    pages: BTreeMap<u64, Page>,
    /// Those of them that a failed sync has marked clean. Readers see them, and syncs skip them.
    dropped: BTreeSet<u64>,
    length: u64,
    /// Length of the part of the underlying file that is still valid. The rest was truncated and reads as zeros.
    kept: u64,
    is_changed: bool,
}

impl FileContents {
    /// Returns the contents of a file that is synced.
    pub(crate) fn from_synced_file(file: &File) -> io::Result<Self> {
        let length = file.metadata()?.len();
        Ok(Self {
            pages: BTreeMap::new(),
            dropped: BTreeSet::new(),
            length,
            kept: length,
            is_changed: false,
        })
    }

    pub(crate) fn length(&self) -> u64 {
        self.length
    }

    /// Returns true if a power failure would change the contents.
    pub(crate) fn is_dirty(&self) -> bool {
        self.is_changed
    }

    /// Returns the memory used, in bytes.
    pub(crate) fn memory_bytes(&self) -> u64 {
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
            let from = offset.max(start);
            let to = end.min(start + PAGE);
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
                let page = self.load_page(file, start, part.len())?;
                self.pages.insert(number, page);
            }
            if let Some(page) = self.pages.get_mut(&number) {
                page[(at - start) as usize..(to - start) as usize].copy_from_slice(part);
            }
            self.dropped.remove(&number);
            at = to;
        }
        self.length = self.length.max(end);
        self.is_changed = true;
        Ok(())
    }

    /// Reads a page from the underlying file, unless the write replaces all of it.
    fn load_page(&self, file: &File, start: u64, written: usize) -> io::Result<Page> {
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
            self.dropped.split_off(&(length / PAGE));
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
    pub(crate) fn zero_range(&mut self, file: &File, bytes: Range<u64>) -> io::Result<()> {
        let mut at = bytes.start;
        let end = bytes.end.min(self.length);
        while at < end {
            let to = end.min((at / PAGE + 1) * PAGE);
            if self.is_allocated(file, at..to) {
                self.write(file, at, &[0; PAGE as usize][..(to - at) as usize])?;
            }
            at = to;
        }
        Ok(())
    }

    /// Writes these bytes to the underlying file, and gives it this length, as a power failure might leave it. The contents
    /// must not be used afterwards.
    pub(crate) fn persist_ranges(&self, file: &File, ranges: Vec<Range<u64>>, length: u64) -> io::Result<()> {
        for range in ranges {
            let end = range.end.min(length).max(range.start);
            for (number, page) in self.pages.range(range.start / PAGE..end.div_ceil(PAGE)) {
                let start = number * PAGE;
                let from = range.start.max(start);
                let to = end.min(start + PAGE);
                file.write_all_at(&page[(from - start) as usize..(to - start) as usize], from)?;
            }
        }
        file.set_len(length)
    }

    /// Marks the unsynced pages clean, as Linux does when a sync fails.
    pub(crate) fn drop_pages(&mut self) {
        self.dropped = self.pages.keys().copied().collect();
    }

    /// Makes the next sync write the pages that a failed one has dropped.
    pub(crate) fn recover_pages(&mut self) {
        self.dropped.clear();
    }

    /// Makes the contents durable. If this fails or is interrupted, only a part of them is.
    pub(crate) fn sync(&mut self, file: &File) -> io::Result<()> {
        if !self.is_changed {
            return Ok(());
        }
        if self.kept < file.metadata()?.len() {
            file.set_len(self.kept)?;
        }
        let dirty = self.pages.keys().filter(|number| !self.dropped.contains(number));
        self.persist_ranges(
            file,
            dirty.map(|number| number * PAGE..(number + 1) * PAGE).collect(),
            self.length,
        )?;
        self.pages.retain(|number, _| self.dropped.contains(number));
        self.kept = self.length;
        self.is_changed = !self.pages.is_empty();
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
        /// Goal: readers see every write, and after a power failure what was synced last. Method: random steps,
        /// compared with two plain vectors.
        #[test]
        fn reads_see_all_writes_and_power_failure_keeps_synced_data(steps in prop::collection::vec(step(), 1..25)) {
            let file = tempfile::tempfile()?;
            let mut contents = FileContents::from_synced_file(&file)?;
            let mut seen = Vec::new();
            let mut durable = Vec::new();
            for step in steps {
                match step {
                    Step::Write { offset, bytes } => {
                        contents.write(&file, offset, &bytes)?;
                        let start = offset as usize;
                        let end = offset as usize + bytes.len();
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
                        contents.zero_range(&file, from..to)?;
                        seen.iter_mut().take(to as usize).skip(from as usize).for_each(|byte| *byte = 0);
                    }
                    Step::Sync => {
                        contents.sync(&file)?;
                        durable.clone_from(&seen);
                    }
                    Step::Fail => {
                        contents = FileContents::from_synced_file(&file)?;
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
