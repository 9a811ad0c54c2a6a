//! Reads events from blocks.

use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use flate2::read::DeflateDecoder;

use super::batch::{Batch, CompletionDetails, EventHeader};
use super::bytes::Cursor;
use super::{
    BLOCK_BYTES_MAX, BLOCK_HEAD_BYTES, CAUSE_CODES, DEPTH_MAX, EVENT_VALUES_MAX, HEAD_BYTES, MAGIC, NAMED_MEMBERS_MAX,
    NAMED_TEXT_BYTES_MAX, VERSION, VERSION_WITH_SETTINGS, block, has, kind, tag,
};
use crate::check_settings::CheckSettings;
use crate::event::{CauseCode, Ending, Event};
use crate::flat::{Span, ValueNode};
use crate::id::{MemberId, NodeId, ProcessId, Revision, Seq, Term};
use crate::jsonl::{Header, LINE_BYTES_MAX};
use crate::record::Record as _;
use crate::view::EventView;

/// An error from reading a binary history.
#[derive(Debug, thiserror::Error)]
pub enum BinaryError {
    /// The file cannot be opened or read.
    #[error("cannot read {path}: {source}", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The file is not a binary history, or has another version.
    #[error("{path}: byte 0: {what}", path = path.display())]
    Head {
        /// The file.
        path: PathBuf,
        /// The expected and the actual content.
        what: String,
    },
    /// A block is damaged.
    #[error("{path}: byte {within} of the block at byte {block}: {what}", path = path.display())]
    Corrupt {
        /// The file.
        path: PathBuf,
        /// Offset of the block in the file.
        block: u64,
        /// Offset in the uncompressed block; 0 if the block as a whole is damaged.
        within: usize,
        /// The expected and the actual content.
        what: String,
    },
}

/// The reason why the header of a file is rejected.
#[derive(Debug, thiserror::Error)]
enum HeaderError {
    #[error("not a Tribunal binary history")]
    WrongMagic,
    #[error("expected a header of {HEAD_BYTES} bytes, found {length}")]
    TooShort { length: usize },
    #[error("the header is corrupt (CRC-32C mismatch)")]
    ChecksumMismatch,
    #[error(
        "unsupported binary history version {layout} with event version {events}; this program reads \
         versions {VERSION} and {VERSION_WITH_SETTINGS} with event versions {min} to {max}",
        min = Header::VERSION_MIN,
        max = Header::VERSION
    )]
    UnsupportedVersion { layout: u16, events: u16 },
}

/// The reason why an event in a block cannot be decoded.
#[derive(Debug, thiserror::Error)]
enum DecodeError {
    #[error("expected the start of an event")]
    UnknownEventKind,
    #[error("not an event: {0}")]
    InvalidJson(serde_json::Error),
    /// The error that the [`Cursor`] recorded.
    #[error("{0}")]
    Malformed(&'static str),
}

/// Reads a history event by event, with at most one block in memory.
pub struct Reader {
    path: PathBuf,
    source: Box<dyn Read + Send>,
    /// Number of bytes read.
    offset: u64,
    /// Offset of the current block.
    block: u64,
    stored: Vec<u8>,
    plain: Vec<u8>,
    at: usize,
    tables: BlockTables,
    /// Events that were read, of which the first `taken` were returned.
    batch: Batch,
    taken: usize,
    /// Error that follows the events of the batch.
    wrong: Option<BinaryError>,
    events: u64,
    truncated: bool,
    is_at_end: bool,
    pub(crate) settings: CheckSettings,
}

/// Data that later events of a block refer to.
#[derive(Default)]
struct BlockTables {
    /// All strings written out in the block, concatenated.
    written: String,
    /// The strings among them that have a number.
    texts: Vec<Span>,
    members: Vec<u64>,
    seq: u64,
    time_ns: u64,
    revision: i64,
}

impl BlockTables {
    /// Resets the tables for a new block.
    fn clear(&mut self) {
        self.written.clear();
        self.texts.clear();
        self.members.clear();
        self.seq = 0;
        self.time_ns = 0;
        self.revision = 0;
    }
}

impl Reader {
    /// Opens the history at `path` and checks its header.
    pub fn open(path: &Path) -> Result<Self, BinaryError> {
        let file = std::fs::File::open(path).map_err(|source| BinaryError::Io {
            path: path.to_owned(),
            source,
        })?;
        Self::new(path, BufReader::with_capacity(1 << 17, file))
    }

    /// Reads from `source`, which should be buffered; `path` is for messages.
    pub fn new(path: &Path, source: impl Read + Send + 'static) -> Result<Self, BinaryError> {
        let mut reader = Self {
            path: path.to_owned(),
            source: Box::new(source),
            offset: 0,
            block: 0,
            stored: Vec::new(),
            plain: Vec::new(),
            at: 0,
            tables: BlockTables::default(),
            batch: Batch::default(),
            taken: 0,
            wrong: None,
            events: 0,
            truncated: false,
            is_at_end: false,
            settings: CheckSettings::default(),
        };
        reader.read_stored_bytes(HEAD_BYTES)?;
        let layout = reader.validate_header().map_err(|error| BinaryError::Head {
            path: path.to_owned(),
            what: error.to_string(),
        })?;
        if layout == VERSION_WITH_SETTINGS {
            reader.next_block()?;
        }
        Ok(reader)
    }

    /// Returns true if the history was cut off: its last block is incomplete, or its end was never written. All
    /// complete blocks have been read.
    pub fn truncated(&self) -> bool {
        self.truncated
    }

    /// Returns the next event; `None` at the end.
    pub fn next_event(&mut self) -> Result<Option<Event>, BinaryError> {
        let next = self.next_event_header()?;
        Ok(next.map(|head| self.batch.to_event(&head)))
    }

    /// Returns a view of the next event, which is several times as fast; `None` at the end.
    pub fn next_view(&mut self) -> Result<Option<EventView<'_>>, BinaryError> {
        let next = self.next_event_header()?;
        Ok(next.map(|head| self.batch.view(&head)))
    }

    /// Replaces the contents of `batch` with the next events, some thousands of them; none at the end. This allows
    /// reading on one thread and processing on another.
    /// what is looked at on another.
    pub fn next_batch(&mut self, batch: &mut Batch) -> Result<(), BinaryError> {
        if self.taken == self.batch.heads.len() {
            return self.fill_batch(batch);
        }
        // Some events of the last batch were returned one by one; return the rest.
        std::mem::swap(batch, &mut self.batch);
        batch.heads.drain(..self.taken);
        self.batch.clear();
        self.taken = 0;
        Ok(())
    }

    #[inline]
    fn next_event_header(&mut self) -> Result<Option<EventHeader>, BinaryError> {
        if self.taken == self.batch.heads.len() {
            let mut batch = std::mem::take(&mut self.batch);
            let read = self.fill_batch(&mut batch);
            self.batch = batch;
            self.taken = 0;
            read?;
        }
        let head = self.batch.heads.get(self.taken).copied();
        self.taken += usize::from(head.is_some());
        Ok(head)
    }

    fn fill_batch(&mut self, batch: &mut Batch) -> Result<(), BinaryError> {
        batch.clear();
        while self.at == self.plain.len() {
            if let Some(wrong) = self.wrong.take() {
                return Err(wrong);
            }
            if !self.next_block()? {
                return Ok(());
            }
        }
        let mut decoder = Decoder {
            cursor: Cursor::new(&self.plain[self.at..]),
            tables: &mut self.tables,
            batch,
            text_bytes: 0,
            values: 0,
        };
        let (left, error) = decoder.decode_events();
        batch.store.texts.push_str(&self.tables.written);
        self.events += batch.heads.len() as u64;
        self.at = self.plain.len() - left;
        if let Some(error) = error {
            self.wrong = Some(BinaryError::Corrupt {
                path: self.path.clone(),
                block: self.block,
                within: self.at,
                what: error.to_string(),
            });
            // Nothing after an error can be interpreted.
            self.at = self.plain.len();
            self.is_at_end = true;
        }
        match self.wrong.take_if(|_| batch.is_empty()) {
            Some(wrong) => Err(wrong),
            None => Ok(()),
        }
    }

    /// Returns the version of the layout.
    fn validate_header(&self) -> Result<u16, HeaderError> {
        if !self.stored.starts_with(&MAGIC) {
            return Err(HeaderError::WrongMagic);
        }
        if self.stored.len() < HEAD_BYTES {
            return Err(HeaderError::TooShort {
                length: self.stored.len(),
            });
        }
        let (head, crc) = self.stored.split_at(HEAD_BYTES - 4);
        if crc != crc32c::crc32c(head).to_le_bytes() {
            return Err(HeaderError::ChecksumMismatch);
        }
        let number = |at: usize| u16::from_le_bytes([head[at], head[at + 1]]);
        let layout = number(MAGIC.len());
        let events = number(MAGIC.len() + 2);
        let known = Header::VERSION_MIN..=Header::VERSION;
        if ![VERSION, VERSION_WITH_SETTINGS].contains(&layout) || !known.contains(&u32::from(events)) {
            return Err(HeaderError::UnsupportedVersion { layout, events });
        }
        Ok(layout)
    }

    /// Reads up to `count` bytes into `stored`.
    fn read_stored_bytes(&mut self, count: usize) -> Result<(), BinaryError> {
        self.stored.clear();
        let read = (&mut self.source)
            .take(count as u64)
            .read_to_end(&mut self.stored)
            .map_err(|source| BinaryError::Io {
                path: self.path.clone(),
                source,
            })?;
        self.offset += read as u64;
        Ok(())
    }

    /// Reads the next block into `plain`; returns false at the end.
    fn next_block(&mut self) -> Result<bool, BinaryError> {
        self.at = 0;
        self.plain.clear();
        if self.is_at_end {
            return Ok(false);
        }
        self.tables.clear();
        self.block = self.offset;
        self.read_stored_bytes(BLOCK_HEAD_BYTES)?;
        if self.stored.len() < BLOCK_HEAD_BYTES {
            return Ok(self.mark_truncated());
        }
        let (head, crc) = self.stored.split_at(BLOCK_HEAD_BYTES - 4);
        if crc != crc32c::crc32c(head).to_le_bytes() {
            return self.corrupt_block_error("the block header is corrupt (CRC-32C mismatch)");
        }
        let number = |at: usize| u32::from_le_bytes([head[at], head[at + 1], head[at + 2], head[at + 3]]);
        let kind = head[0];
        let stored = number(1) as usize;
        let plain = number(5) as usize;
        let crc = number(9);
        if stored > BLOCK_BYTES_MAX || plain > BLOCK_BYTES_MAX {
            return self.corrupt_block_error(&format!("the block is larger than {BLOCK_BYTES_MAX} bytes"));
        }
        self.read_stored_bytes(stored)?;
        if self.stored.len() < stored {
            return Ok(self.mark_truncated());
        }
        if crc != crc32c::crc32c(&self.stored) {
            return self.corrupt_block_error("the block is corrupt (CRC-32C mismatch)");
        }
        match kind {
            block::PLAIN if stored == plain => std::mem::swap(&mut self.stored, &mut self.plain),
            block::DEFLATED => {
                let mut decoder = DeflateDecoder::new(self.stored.as_slice()).take(plain as u64 + 1);
                if decoder.read_to_end(&mut self.plain).is_err() || self.plain.len() != plain {
                    return self.corrupt_block_error(&format!("expected {plain} bytes compressed with deflate"));
                }
            }
            block::SETTINGS if self.block == HEAD_BYTES as u64 => match serde_json::from_slice(&self.stored) {
                Ok(settings) => self.settings = settings,
                Err(error) => return self.corrupt_block_error(&format!("invalid settings: {error}")),
            },
            block::END => {
                let mut cursor = Cursor::new(&self.stored);
                let count = cursor.read_varint();
                if cursor.first_error().is_some() || count != self.events {
                    let read = self.events;
                    let found = cursor
                        .first_error()
                        .map_or_else(|| count.to_string(), |(what, _)| what.to_owned());
                    return self.corrupt_block_error(&format!(
                        "read {read} events, but the trailer says that there are {found}"
                    ));
                }
                self.is_at_end = true;
                self.block = self.offset;
                self.read_stored_bytes(1)?;
                if !self.stored.is_empty() {
                    return self.corrupt_block_error("unexpected data after the end of the history");
                }
                return Ok(false);
            }
            _ => return self.corrupt_block_error(&format!("expected a block of kind 1, 2 or 3, found kind {kind}")),
        }
        Ok(true)
    }

    fn mark_truncated(&mut self) -> bool {
        self.truncated = true;
        self.is_at_end = true;
        false
    }

    fn corrupt_block_error(&mut self, what: &str) -> Result<bool, BinaryError> {
        self.plain.clear();
        self.is_at_end = true;
        Err(BinaryError::Corrupt {
            path: self.path.clone(),
            block: self.block,
            within: 0,
            what: what.to_owned(),
        })
    }
}

impl Iterator for Reader {
    type Item = Result<Event, BinaryError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_event().transpose()
    }
}

/// Reads the events of a block.
struct Decoder<'a> {
    cursor: Cursor<'a>,
    tables: &'a mut BlockTables,
    batch: &'a mut Batch,
    /// Bytes of strings and number of values in the current event.
    text_bytes: usize,
    values: usize,
}

impl Decoder<'_> {
    /// Reads events until the batch is full. Returns the number of bytes left after the last one or at an error, and
    /// the error.
    fn decode_events(&mut self) -> (usize, Option<DecodeError>) {
        while self.cursor.remaining() > 0 && !self.batch.is_full() {
            self.text_bytes = 0;
            self.values = 1;
            let head = match self.decode_event() {
                Ok(head) => head,
                Err(error) => return (self.cursor.remaining(), Some(error)),
            };
            if self.text_bytes > LINE_BYTES_MAX {
                self.cursor
                    .record_error("the strings of an event exceed the size limit");
            }
            if let Some((what, left)) = self.cursor.first_error() {
                return (left, Some(DecodeError::Malformed(what)));
            }
            self.batch.heads.push(head);
        }
        (self.cursor.remaining(), None)
    }

    #[inline]
    fn decode_event(&mut self) -> Result<EventHeader, DecodeError> {
        let first = self.cursor.read_byte();
        let ending = match first & kind::MASK {
            kind::OK => Some(Ending::Ok),
            kind::FAIL => Some(Ending::Fail),
            kind::INFO => Some(Ending::Info),
            kind::INVOKE if first == kind::INVOKE => None,
            kind::OTHER if first == kind::OTHER => return self.decode_json_event(),
            _ => return Err(DecodeError::UnknownEventKind),
        };
        let (seq, time_ns) = self.decode_seq_and_time();
        let process = self.decode_process();
        Ok(match ending {
            None => EventHeader::Invoke {
                seq,
                time_ns,
                process,
                node: self.decode_node(),
                function: self.decode_text(),
                input: self.decode_root_value(true),
            },
            Some(ending) => EventHeader::End {
                ending,
                seq,
                time_ns,
                process,
                output: self.decode_root_value(first & has::OUTPUT != 0),
                extra: (first & has::EXTRA != 0).then(|| self.decode_completion_details(first)),
            },
        })
    }

    fn decode_json_event(&mut self) -> Result<EventHeader, DecodeError> {
        let length = self.cursor.read_varint();
        let json = self.cursor.read_bytes(length);
        if let Some((what, _)) = self.cursor.first_error() {
            return Err(DecodeError::Malformed(what));
        }
        let event: Event = serde_json::from_slice(json).map_err(DecodeError::InvalidJson)?;
        self.tables.seq = event.seq().0;
        self.tables.time_ns = event.time_ns();
        self.batch.others.push(event);
        Ok(EventHeader::Other(self.batch.others.len() as u32 - 1))
    }

    /// Reads the fields of a completion besides its output, and returns their index.
    fn decode_completion_details(&mut self, first: u8) -> u32 {
        let mut extra = CompletionDetails::default();
        if first & has::REVISION != 0 {
            self.tables.revision = self.tables.revision.wrapping_add(self.cursor.read_zigzag());
            extra.revision = Some(Revision(self.tables.revision));
        }
        extra.term = (first & has::TERM != 0).then(|| Term(self.cursor.read_varint()));
        extra.member = (first & has::MEMBER != 0).then(|| self.decode_member());
        extra.cause = (first & has::CAUSE != 0).then(|| (self.decode_cause(), self.decode_text()));
        self.batch.extras.push(extra);
        self.batch.extras.len() as u32 - 1
    }

    #[inline(always)]
    fn decode_seq_and_time(&mut self) -> (Seq, u64) {
        let tables = &mut *self.tables;
        tables.seq = tables.seq.wrapping_add(self.cursor.read_zigzag() as u64);
        tables.time_ns = tables.time_ns.wrapping_add(self.cursor.read_zigzag() as u64);
        (Seq(tables.seq), tables.time_ns)
    }

    #[inline(always)]
    fn decode_process(&mut self) -> ProcessId {
        ProcessId(u32::try_from(self.cursor.read_varint()).unwrap_or_else(|_| {
            self.cursor.record_error("expected a 32-bit process number");
            0
        }))
    }

    #[inline(always)]
    fn decode_node(&mut self) -> NodeId {
        NodeId(u16::try_from(self.cursor.read_varint()).unwrap_or_else(|_| {
            self.cursor.record_error("expected a 16-bit node number");
            0
        }))
    }

    fn decode_member(&mut self) -> MemberId {
        let number = self.cursor.read_varint();
        if number == 0 {
            let mut id = [0; 8];
            let bytes = self.cursor.read_bytes(8);
            id[..bytes.len()].copy_from_slice(bytes);
            let id = u64::from_le_bytes(id);
            if self.tables.members.len() < NAMED_MEMBERS_MAX {
                self.tables.members.push(id);
            }
            return MemberId(id);
        }
        MemberId(get_one_based(&self.tables.members, number).unwrap_or_else(|| {
            self.cursor
                .record_error("reference to a member that the block has not defined");
            0
        }))
    }

    fn decode_cause(&mut self) -> CauseCode {
        let code = CAUSE_CODES.get(usize::from(self.cursor.read_byte()));
        code.copied().unwrap_or_else(|| {
            self.cursor.record_error("expected a cause code");
            CauseCode::Unknown
        })
    }

    #[inline(always)]
    fn decode_text(&mut self) -> Span {
        let number = self.cursor.read_varint();
        let known = if number == 0 {
            Some(self.decode_new_text())
        } else {
            get_one_based(&self.tables.texts, number)
        };
        let Some(span) = known else {
            self.cursor
                .record_error("reference to a string that the block has not defined");
            return Span::default();
        };
        self.text_bytes += span.len();
        span
    }

    #[cold]
    fn decode_new_text(&mut self) -> Span {
        let length = self.cursor.read_varint();
        let bytes = self.cursor.read_bytes(length);
        let text = std::str::from_utf8(bytes).unwrap_or_else(|_| {
            self.cursor.record_error("expected a UTF-8 string");
            ""
        });
        // Fits, since a block has fewer bytes than that.
        let begin = self.tables.written.len() as u32;
        self.tables.written.push_str(text);
        let span = Span {
            begin,
            end: begin + text.len() as u32,
        };
        if text.len() <= NAMED_TEXT_BYTES_MAX {
            self.tables.texts.push(span);
        }
        span
    }

    /// Reads the value of an event, or null if it has none, and returns its index.
    #[inline(always)]
    fn decode_root_value(&mut self, is_there: bool) -> u32 {
        let begin = self.batch.store.nodes.len() as u32;
        if is_there {
            self.decode_value(0);
        } else {
            self.batch.store.nodes.push(ValueNode::Null);
        }
        begin
    }

    /// Reads a value into the store.
    #[inline(always)]
    fn decode_value(&mut self, depth: usize) {
        let node = match self.cursor.read_byte() {
            tag::NULL => ValueNode::Null,
            tag::FALSE => ValueNode::Bool(false),
            tag::TRUE => ValueNode::Bool(true),
            tag::INT => ValueNode::Int(self.cursor.read_zigzag()),
            tag::TEXT => ValueNode::Text(self.decode_text()),
            tag::LITERAL => ValueNode::Literal(self.decode_text()),
            tag @ (tag::LIST | tag::SET | tag::MAP) => return self.decode_collection(depth, tag),
            _ => return self.cursor.record_error("expected the start of a value"),
        };
        self.batch.store.nodes.push(node);
    }

    /// Reads a list, a set or a map into the store.
    #[inline(never)]
    fn decode_collection(&mut self, depth: usize, tag: u8) {
        let is_map = tag == tag::MAP;
        let count = self.decode_element_count();
        if depth == DEPTH_MAX && count > 0 {
            return self.cursor.record_error("a value exceeds the nesting limit");
        }
        let head = self.batch.store.nodes.len();
        self.batch.store.nodes.push(ValueNode::Null);
        let mut last = None;
        // Long lists are mostly of small integers, which need no checks.
        let small = self
            .cursor
            .read_tagged_small_numbers(tag::INT, if is_map { 0 } else { count as usize });
        if !small.is_empty() {
            let number = |[_, zigzag]: &[u8; 2]| ValueNode::Int(i64::from(zigzag >> 1) ^ -i64::from(zigzag & 1));
            self.batch.store.nodes.extend(small.iter().map(number));
        }
        for _ in small.len()..count as usize {
            if is_map {
                let name = self.decode_text();
                let texts = self.tables.written.as_str();
                if last.is_some_and(|last: Span| !sorts_before(last.bytes(texts), name.bytes(texts))) {
                    self.cursor.record_error("expected sorted, unique map keys");
                }
                last = Some(name);
                self.batch.store.nodes.push(ValueNode::Text(name));
            }
            self.decode_value(depth + 1);
            if self.cursor.first_error().is_some() {
                return;
            }
        }
        // At most two nodes per value, so the number fits.
        let nodes = (self.batch.store.nodes.len() - head - 1) as u32;
        self.batch.store.nodes[head] = match tag {
            tag::MAP => ValueNode::Map { count, nodes },
            tag::SET => ValueNode::Set { count, nodes },
            _ => ValueNode::List { count, nodes },
        };
    }

    /// Reads the number of values that follow; each takes at least one byte.
    fn decode_element_count(&mut self) -> u32 {
        let count = u32::try_from(self.cursor.read_varint()).ok();
        let count = count.filter(|count| *count as usize <= self.cursor.remaining());
        let count = count.unwrap_or_else(|| {
            self.cursor
                .record_error("the number of values exceeds the remaining data");
            0
        });
        self.values += count as usize;
        if self.values > EVENT_VALUES_MAX {
            self.cursor.record_error("an event has too many values");
            return 0;
        }
        count
    }
}

/// Returns true if one name sorts before another. Most differ in their first byte.
fn sorts_before(one: &[u8], other: &[u8]) -> bool {
    match (one, other) {
        ([first, ..], [second, ..]) if first != second => first < second,
        _ => one < other,
    }
}

/// Returns the item with this number, counted from 1.
#[inline]
fn get_one_based<T: Copy>(known: &[T], number: u64) -> Option<T> {
    known.get(usize::try_from(number - 1).ok()?).copied()
}
