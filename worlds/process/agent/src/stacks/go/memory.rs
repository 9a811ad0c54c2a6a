//! The memory of another process. It keeps changing, so any read can fail or return nonsense.

use std::fs::File;
use std::io;
use std::ops::Range;
use std::os::unix::fs::FileExt as _;

/// The size of a pointer, in bytes.
pub(super) const WORD: u64 = 8;

/// Maximum size of one read, in bytes.
const READ_BYTES_MAX: u64 = 64 << 20;

/// Number of bytes that are read at once from a string or a table of unknown length.
const CHUNK_BYTES: u64 = 256;

/// Maximum length of a name, in bytes.
const NAME_BYTES_MAX: usize = 1024;

pub(super) struct Memory(File);

impl Memory {
    pub(super) fn open(pid: u32) -> io::Result<Self> {
        File::open(format!("/proc/{pid}/mem")).map(Self)
    }

    pub(super) fn array<const N: usize>(&self, address: u64) -> Option<[u8; N]> {
        let mut bytes = [0; N];
        self.0.read_exact_at(&mut bytes, address).ok().map(|()| bytes)
    }

    pub(super) fn word(&self, address: u64) -> Option<u64> {
        self.array(address).map(u64::from_le_bytes)
    }

    pub(super) fn half_word(&self, address: u64) -> Option<u32> {
        self.array(address).map(u32::from_le_bytes)
    }

    /// Returns the words in a range, as far as they are mapped.
    pub(super) fn words(&self, range: Range<u64>) -> Vec<u64> {
        let bytes = self.bytes(range);
        Vec::from_iter(bytes.as_chunks().0.iter().map(|word| u64::from_le_bytes(*word)))
    }

    /// Returns the bytes from an address on.
    pub(super) fn stream(&self, address: u64) -> impl Iterator<Item = u8> {
        let starts = (address..u64::MAX - CHUNK_BYTES).step_by(CHUNK_BYTES as usize);
        let chunks = starts.map(|start| self.bytes(start..start + CHUNK_BYTES));
        chunks.take_while(|chunk| !chunk.is_empty()).flatten()
    }

    /// Returns the string that ends with the next zero byte.
    pub(super) fn string(&self, address: u64) -> String {
        let bytes = self.stream(address).take_while(|byte| *byte != 0);
        String::from_utf8_lossy(&Vec::from_iter(bytes.take(NAME_BYTES_MAX))).into_owned()
    }

    fn bytes(&self, range: Range<u64>) -> Vec<u8> {
        let mut bytes = vec![0; range.end.saturating_sub(range.start).min(READ_BYTES_MAX) as usize];
        let length = self.0.read_at(&mut bytes, range.start).unwrap_or(0);
        bytes.truncate(length);
        bytes
    }
}
