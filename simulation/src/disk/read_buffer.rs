//! Reusable memory for long reads.
//!
//! A node that starts reads its whole log, megabytes that are mostly zeros. Fresh memory for each read would cost more
//! than the read: the system clears and maps it page by page, and takes it back at once.

use std::cell::Cell;
use std::ops::Range;

use bytes::Bytes;

/// Size from which a read is long, in bytes.
pub(super) const LONG: usize = 64 << 10;

thread_local! {
    /// The memory that was returned last, filled with zeros.
    static SPARE: Cell<Vec<u8>> = const { Cell::new(Vec::new()) };
}

/// A zeroed buffer for one long read. Its memory is reused after the last reader drops it.
pub(super) struct LongReadBuffer {
    bytes: Vec<u8>,
    length: usize,
    written: Vec<Range<usize>>,
}

impl LongReadBuffer {
    pub(super) fn zeros(length: usize) -> Self {
        let mut bytes = SPARE.take();
        if bytes.len() < length {
            bytes = vec![0; length];
        }
        Self {
            bytes,
            length,
            written: Vec::new(),
        }
    }

    pub(super) fn write(&mut self, from: usize, bytes: &[u8]) {
        let range = from..from + bytes.len();
        self.bytes[range.clone()].copy_from_slice(bytes);
        match self.written.last_mut() {
            Some(last) if last.end == from => last.end = range.end,
            _ => self.written.push(range),
        }
    }

    pub(super) fn freeze(self) -> Bytes {
        Bytes::from_owner(self)
    }
}

impl AsRef<[u8]> for LongReadBuffer {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..self.length]
    }
}

impl Drop for LongReadBuffer {
    fn drop(&mut self) {
        for range in self.written.drain(..) {
            self.bytes[range].fill(0);
        }
        let bytes = std::mem::take(&mut self.bytes);
        // A thread that is ending cannot keep the memory.
        let _ = SPARE.try_with(|spare| {
            let other = spare.take();
            spare.set(if other.len() > bytes.len() { other } else { bytes });
        });
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn reused_buffer_is_zeroed() {
        let mut long = LongReadBuffer::zeros(LONG);
        long.write(3, b"abc");
        long.write(6, b"def");
        long.write(100, b"x");
        let read = long.freeze();
        assert_eq!(&read[..10], b"\0\0\0abcdef\0");
        let first = read.as_ptr();
        let beside = LongReadBuffer::zeros(LONG).freeze();
        assert_ne!(beside.as_ptr(), first, "what is read is not lent twice");
        drop(beside);
        drop(read);
        let again = LongReadBuffer::zeros(100).freeze();
        assert_eq!(again, [0; 100][..]);
    }
}
