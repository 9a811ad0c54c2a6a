//! The bytes of a file, stored sparsely: holes take no memory and read as zeros.
//!
//! Each write keeps its own buffer, which the node's view shares with the durable side. Reading the range of a single
//! write therefore copies nothing.

use std::ops::Range;

use bytes::Bytes;

use super::read_buffer::{LONG, LongReadBuffer};

/// Unit of allocation, in bytes.
const PAGE: u64 = 4096;

/// Size of a sector in bytes: a crash tears a write only between sectors.
pub(crate) const SECTOR: u64 = 512;

/// Adjacent extents shorter than this are merged …
const SMALL: usize = 1 << 10;

/// … up to this size.
const GATHERED_MAX: usize = 64 << 10;

/// The bytes of a file. Clones share them.
#[derive(Clone, Debug, Default)]
pub(crate) struct FileContent {
    length: u64,
    /// Sorted, not empty, and without overlaps.
    extents: Vec<Extent>,
}

/// Contiguous bytes.
#[derive(Clone, Debug)]
struct Extent {
    at: u64,
    bytes: Bytes,
}

impl Extent {
    fn end(&self) -> u64 {
        self.at + self.bytes.len() as u64
    }

    /// Returns the indexes of those bytes that lie in a range; empty if none do.
    fn indexes_in_range(&self, range: &Range<u64>) -> Range<usize> {
        let from = range.start.clamp(self.at, self.end());
        let to = range.end.clamp(from, self.end());
        (from - self.at) as usize..(to - self.at) as usize
    }

    /// Returns the part of the extent that lies in a range.
    fn clipped_to(&self, range: &Range<u64>) -> Self {
        let part = self.indexes_in_range(range);
        Self {
            at: self.at + part.start as u64,
            bytes: self.bytes.slice(part),
        }
    }
}

impl FileContent {
    pub(crate) fn len(&self) -> u64 {
        self.length
    }

    /// Returns the end of the last byte that was written.
    pub(crate) fn written_end_offset(&self) -> u64 {
        self.extents.last().map_or(0, Extent::end)
    }

    /// Reads up to `length` bytes; fewer only at the end.
    pub(crate) fn read(&self, offset: u64, length: usize) -> Bytes {
        let end = self.length.min(offset.saturating_add(length as u64));
        let range = offset..end.max(offset);
        let extents = self.overlapping_extents(&range);
        if let [extent] = extents
            && extent.at <= range.start
            && range.end <= extent.end()
        {
            return extent.clipped_to(&range).bytes;
        }
        let length = (range.end - range.start) as usize;
        let parts = extents.iter().map(|extent| {
            let part = extent.indexes_in_range(&range);
            ((extent.at + part.start as u64 - offset) as usize, &extent.bytes[part])
        });
        if length >= LONG {
            let mut bytes = LongReadBuffer::zeros(length);
            parts.for_each(|(from, part)| bytes.write(from, part));
            return bytes.freeze();
        }
        let mut bytes = vec![0; length];
        parts.for_each(|(from, part)| bytes[from..from + part.len()].copy_from_slice(part));
        bytes.into()
    }

    /// Returns contiguous bytes from `offset` on; empty in a hole.
    pub(crate) fn read_contiguous(&self, offset: u64) -> Bytes {
        let range = offset..self.length.max(offset);
        let extent = self
            .overlapping_extents(&range)
            .first()
            .filter(|extent| extent.at <= offset);
        extent.map(|extent| extent.clipped_to(&range).bytes).unwrap_or_default()
    }

    /// Merges small extents, so that reading the whole file is faster.
    pub(crate) fn coalesce(&mut self) {
        let mut gathered: Vec<Extent> = Vec::with_capacity(self.extents.len());
        let mut run: Vec<u8> = Vec::new();
        let mut extents = std::mem::take(&mut self.extents).into_iter().peekable();
        while let Some(extent) = extents.next() {
            let end = extent.end();
            let goes_on = |next: &Extent| next.at == end && next.bytes.len() < SMALL;
            let is_small = extent.bytes.len() < SMALL && run.len() < GATHERED_MAX;
            if is_small && (!run.is_empty() || extents.peek().is_some_and(goes_on)) {
                run.extend_from_slice(&extent.bytes);
                if extents.peek().is_some_and(goes_on) && run.len() < GATHERED_MAX {
                    continue;
                }
                let bytes = Bytes::from(std::mem::take(&mut run));
                let at = end - bytes.len() as u64;
                gathered.push(Extent { at, bytes });
            } else {
                gathered.push(extent);
            }
        }
        self.extents = gathered;
    }

    /// Writes bytes, extending the file if needed; writing nothing does not extend it.
    pub(crate) fn write(&mut self, offset: u64, bytes: Bytes) {
        if bytes.is_empty() {
            return;
        }
        let written = Extent { at: offset, bytes };
        let end = written.end();
        if self.extents.last().is_none_or(|last| last.end() <= offset) {
            self.extents.push(written);
        } else {
            let within = self.overlapping_extent_indexes(&(offset..end));
            let covered = &self.extents[within.clone()];
            let before = covered.first().map(|first| first.clipped_to(&(0..offset)));
            let behind = covered.last().map(|last| last.clipped_to(&(end..u64::MAX)));
            let pieces = [before, Some(written), behind].into_iter().flatten();
            let pieces = pieces.filter(|piece| !piece.bytes.is_empty());
            self.extents.splice(within, pieces);
        }
        self.extend(end);
    }

    /// Extends the file to at least this length.
    pub(crate) fn extend(&mut self, length: u64) {
        self.length = self.length.max(length);
    }

    /// Truncates or extends the file.
    pub(crate) fn set_len(&mut self, length: u64) {
        if length < self.length {
            self.extents.truncate(self.overlapping_extent_indexes(&(0..length)).end);
            if let Some(last) = self.extents.last_mut() {
                *last = last.clipped_to(&(0..length));
            }
        }
        self.length = length;
    }

    /// Returns the number of allocated pages.
    pub(crate) fn allocated_page_count(&self) -> u64 {
        self.page_numbers().count() as u64
    }

    /// Returns the number of pages that a write would allocate.
    pub(crate) fn pages_needed_for_write(&self, offset: u64, length: u64) -> u64 {
        let missing = split_at_units(offset, length, PAGE).filter(|piece| !self.has_page(piece.unit));
        missing.count() as u64
    }

    /// Returns the numbers of the allocated sectors.
    pub(crate) fn sectors(&self) -> impl Iterator<Item = u64> {
        let in_page = PAGE / SECTOR;
        self.page_numbers()
            .flat_map(move |page| (page * in_page..(page + 1) * in_page).filter(|sector| sector * SECTOR < self.length))
    }

    /// Flips one bit, unless it is in a hole.
    pub(crate) fn flip_bit(&mut self, byte: u64, bit: u8) {
        if self.has_page(byte / PAGE) {
            let within = self.overlapping_extent_indexes(&(byte..byte + 1));
            // Bytes that were never written in an allocated page are zeros, which can be flipped like others.
            let (at, mut bytes) = match self.extents.get(within.start).filter(|_| !within.is_empty()) {
                Some(extent) => (extent.at, extent.bytes.to_vec()),
                None => (byte, vec![0]),
            };
            bytes[(byte - at) as usize] ^= 1 << (bit % 8);
            let bytes = bytes.into();
            self.extents.splice(within, [Extent { at, bytes }]);
        }
    }

    fn page_numbers(&self) -> impl Iterator<Item = u64> {
        let mut next = 0;
        self.extents.iter().flat_map(move |extent| {
            let first = next.max(extent.at / PAGE);
            next = extent.end().div_ceil(PAGE);
            first..next
        })
    }

    fn has_page(&self, page: u64) -> bool {
        !self.overlapping_extents(&(page * PAGE..(page + 1) * PAGE)).is_empty()
    }

    /// Returns the extents that overlap a range.
    fn overlapping_extents(&self, range: &Range<u64>) -> &[Extent] {
        &self.extents[self.overlapping_extent_indexes(range)]
    }

    /// Returns the indexes of these extents, or the position where they would be.
    fn overlapping_extent_indexes(&self, range: &Range<u64>) -> Range<usize> {
        let first = self.extents.partition_point(|extent| extent.end() <= range.start);
        let count = self.extents[first..].partition_point(|extent| extent.at < range.end);
        first..first + count
    }
}

impl PartialEq for FileContent {
    /// Compares the bytes that readers see, not the extents.
    fn eq(&self, other: &Self) -> bool {
        self.length == other.length && self.read(0, usize::MAX) == other.read(0, usize::MAX)
    }
}

impl Eq for FileContent {}

/// The part of a range that lies in one unit.
pub(crate) struct UnitRange {
    /// Number of the unit.
    pub unit: u64,
    /// Start of the part, relative to the range.
    pub from: usize,
    /// End of the part, relative to the range.
    pub to: usize,
}

/// Splits a range at the multiples of `unit`.
pub(crate) fn split_at_units(offset: u64, length: u64, unit: u64) -> impl Iterator<Item = UnitRange> {
    let end = offset.saturating_add(length);
    let mut at = offset;
    std::iter::from_fn(move || {
        if at >= end {
            return None;
        }
        let next = end.min((at / unit + 1) * unit);
        let piece = UnitRange {
            unit: at / unit,
            from: (at - offset) as usize,
            to: (next - offset) as usize,
        };
        at = next;
        Some(piece)
    })
}

#[cfg(test)]
mod tests {
    use super::*;

    /// Compares it with a plain vector, over writes, truncations and flips around the edges of pages.
    #[test]
    fn content_behaves_like_byte_vector() {
        let mut content = FileContent::default();
        let mut twin: Vec<u8> = Vec::new();
        for step in 0..400_u64 {
            let offset = step * 2_741 % 20_000;
            match step % 7 {
                4 => {
                    content.set_len(offset);
                    twin.resize(offset as usize, 0);
                }
                6 if offset < content.len() && content.has_page(offset / PAGE) => {
                    content.flip_bit(offset, 3);
                    twin[offset as usize] ^= 8;
                }
                _ => {
                    let bytes: Vec<u8> = (0..step * 37 % 9_000).map(|byte| (byte + step) as u8).collect();
                    let end = offset as usize + bytes.len();
                    if !bytes.is_empty() {
                        twin.resize(twin.len().max(end), 0);
                        twin[offset as usize..end].copy_from_slice(&bytes);
                    }
                    content.write(offset, bytes.into());
                }
            }
            assert_eq!(content.len(), twin.len() as u64, "step {step}");
            assert_eq!(content.read(0, usize::MAX), twin, "step {step}");
            let ordered = content.extents.windows(2).all(|pair| pair[0].end() <= pair[1].at);
            assert!(ordered, "step {step}");
        }
        let end = twin.len().min(107);
        assert_eq!(content.read(100, 7), twin[100.min(end)..end]);
        assert!(content.read(1 << 40, 7).is_empty());
    }

    #[test]
    fn holes_are_unallocated_and_clones_share_memory() {
        let mut content = FileContent::default();
        content.set_len(64 << 20);
        assert_eq!(content.allocated_page_count(), 0);
        content.write(5_000_000, "x".into());
        assert_eq!(content.allocated_page_count(), 1);
        assert_eq!(content.pages_needed_for_write(5_000_000, 5_000), 1);
        let before = content.clone();
        content.flip_bit(5_000_000, 0);
        assert_eq!(before.read(5_000_000, 1), "x");
        assert_eq!(content.read(5_000_000, 1), "y");
        content.flip_bit(6_000_000, 0);
        assert_eq!(content.read(6_000_000, 1), [0_u8][..], "a hole has no bits");
    }

    #[test]
    fn small_writes_are_coalesced() {
        let mut content = FileContent::default();
        let mut twin = content.clone();
        let sizes = [3, 1, 2_000, 5, 5, 0, 700, 900, 3_000, 3_000, 9];
        let mut at = 10;
        for (number, size) in (1_u64..).zip(sizes.into_iter().cycle().take(900)) {
            content.write(at, vec![number as u8; size].into());
            twin.write(at, vec![number as u8; size].into());
            // A hole occasionally.
            at += size as u64 + u64::from(number % 40 == 0);
        }
        content.coalesce();
        assert_eq!(content, twin);
        assert_eq!(
            (content.len(), content.allocated_page_count()),
            (twin.len(), twin.allocated_page_count())
        );
        assert!(
            content.extents.len() * 3 < twin.extents.len() * 2,
            "{}",
            content.extents.len()
        );
        assert!(content.extents.windows(2).all(|pair| pair[0].end() <= pair[1].at));
        assert_eq!(content.read_contiguous(10).len(), 4);
        assert!(content.read_contiguous(0).is_empty() && content.read_contiguous(1 << 40).is_empty());
    }

    #[test]
    fn single_write_is_read_without_copying() {
        let mut content = FileContent::default();
        content.write(0, "head".into());
        let written = Bytes::from(vec![7; 10_000]);
        content.write(4, written.clone());
        assert_eq!(content.read(5, 9_000).as_ptr(), written[1..].as_ptr());
        content.write(100, "over".into());
        let read = content.read(98, 8);
        assert_eq!(read, [7, 7, b'o', b'v', b'e', b'r', 7, 7][..]);
        assert_eq!(content.allocated_page_count(), 3);
        assert_eq!(content.sectors().count(), 20);
    }
}
