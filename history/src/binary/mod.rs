//! Compact binary histories (`history.bin`, specified in `format.md` in this directory).
//!
//! The events are the same as in JSON Lines ([`crate::jsonl`]), in about a tenth of the bytes. A file is a header and
//! blocks. Each block has a crc32c checksum and is read independently of the others, so a reader holds one at a time,
//! and a history stays readable after a crash: an incomplete last block is dropped, and [`Reader::truncated`] returns
//! true. Any other damage is an error that names its byte. Blocks are compressed one by one, if at all.
//!
//! The cost of a malicious file is bounded: a block has at most `BLOCK_BYTES_MAX` bytes, the strings of an event have
//! [`crate::jsonl::LINE_BYTES_MAX`] bytes together, an event has `EVENT_VALUES_MAX` values, and a value [`DEPTH_MAX`]
//! levels.

use crate::event::CauseCode;

mod batch;
pub(crate) mod bytes;
mod reader;
#[cfg(test)]
mod tests;
mod writer;

pub use batch::Batch;
pub use reader::{BinaryError, Reader};
#[cfg(feature = "import")]
pub(crate) use writer::ValueWriter;
pub use writer::{Compression, Writer};

/// First bytes of a file. No text begins with the first one, and tools that convert texts destroy the line ends.
pub const MAGIC: [u8; 8] = *b"\x89TRIB\r\n\x1a";

/// Version of the layout of blocks and events.
pub const VERSION: u16 = 1;

/// Version of the layout in which a block of settings comes first.
const VERSION_WITH_SETTINGS: u16 = 2;

/// Most bytes of a block, plain or compressed.
pub(crate) const BLOCK_BYTES_MAX: usize = 16 << 20;

/// Deepest nesting of a value, the same as for JSON.
pub const DEPTH_MAX: usize = 127;

/// Most values in one event.
pub(crate) const EVENT_VALUES_MAX: usize = 1 << 20;

/// Most members of a block that later events refer to by number.
const NAMED_MEMBERS_MAX: usize = 64;

/// Longest string that later events of a block refer to by number, in bytes.
const NAMED_TEXT_BYTES_MAX: usize = 255;

/// Size of a block's header: kind, stored length, plain length, crc32c of the stored bytes, crc32c of these fields.
const BLOCK_HEAD_BYTES: usize = 17;

/// Size of the file's header: magic, version of the layout, version of the events, crc32c of these fields.
const HEAD_BYTES: usize = MAGIC.len() + 8;

/// Kinds of blocks.
mod block {
    /// Uncompressed events.
    pub(crate) const PLAIN: u8 = 1;
    /// Events, compressed with deflate.
    pub(crate) const DEFLATED: u8 = 2;
    /// The end, with the number of events.
    pub(crate) const END: u8 = 3;
    /// The settings of the check, as JSON.
    pub(crate) const SETTINGS: u8 = 4;
}

/// Kinds of events, in the lower three bits of the first byte.
mod kind {
    pub(crate) const INVOKE: u8 = 0;
    pub(crate) const OK: u8 = 1;
    pub(crate) const FAIL: u8 = 2;
    pub(crate) const INFO: u8 = 3;
    /// Not an operation: JSON, as in a line of JSON Lines.
    pub(crate) const OTHER: u8 = 4;
    pub(crate) const MASK: u8 = 7;
}

/// Fields that a completion has, in the upper bits of its first byte.
mod has {
    pub(crate) const OUTPUT: u8 = 8;
    pub(crate) const REVISION: u8 = 16;
    pub(crate) const TERM: u8 = 32;
    pub(crate) const MEMBER: u8 = 64;
    pub(crate) const CAUSE: u8 = 128;
    /// All fields besides the output.
    pub(crate) const EXTRA: u8 = REVISION | TERM | MEMBER | CAUSE;
}

/// Types of values.
mod tag {
    pub(crate) const NULL: u8 = 0;
    pub(crate) const FALSE: u8 = 1;
    pub(crate) const TRUE: u8 = 2;
    pub(crate) const INT: u8 = 3;
    pub(crate) const TEXT: u8 = 4;
    pub(crate) const LIST: u8 = 5;
    pub(crate) const MAP: u8 = 6;
    pub(crate) const LITERAL: u8 = 7;
    pub(crate) const SET: u8 = 8;
}

/// Returns the number of a cause code. A new code gets the next number here and an entry in [`CAUSE_CODES`].
const fn cause_number(code: CauseCode) -> u8 {
    match code {
        CauseCode::NotConnected => 0,
        CauseCode::Timeout => 1,
        CauseCode::ConnectionLost => 2,
        CauseCode::Interrupted => 3,
        CauseCode::NoLeader => 4,
        CauseCode::Overloaded => 5,
        CauseCode::NoSpace => 6,
        CauseCode::InvalidRequest => 7,
        CauseCode::BadRevision => 8,
        CauseCode::Unauthorized => 9,
        CauseCode::BadReply => 10,
        CauseCode::Abandoned => 11,
        CauseCode::Unknown => 12,
        CauseCode::Conflict => 13,
    }
}

/// The cause codes, indexed by number.
const CAUSE_CODES: [CauseCode; 14] = [
    CauseCode::NotConnected,
    CauseCode::Timeout,
    CauseCode::ConnectionLost,
    CauseCode::Interrupted,
    CauseCode::NoLeader,
    CauseCode::Overloaded,
    CauseCode::NoSpace,
    CauseCode::InvalidRequest,
    CauseCode::BadRevision,
    CauseCode::Unauthorized,
    CauseCode::BadReply,
    CauseCode::Abandoned,
    CauseCode::Unknown,
    CauseCode::Conflict,
];

// Checked at compile time: the number of each code is its index, so codes are read back as they were written.
const _: () = {
    let mut index = 0;
    while index < CAUSE_CODES.len() {
        assert!(cause_number(CAUSE_CODES[index]) as usize == index);
        index += 1;
    }
};
