//! Writes events into blocks.

use std::io::{self, Write};

use flate2::write::DeflateEncoder;
use foldhash::HashMap;

use super::bytes::{put_two_bytes, put_varint, put_zigzag};
use super::{
    BLOCK_BYTES_MAX, DEPTH_MAX, EVENT_VALUES_MAX, MAGIC, NAMED_MEMBERS_MAX, NAMED_TEXT_BYTES_MAX, VERSION,
    VERSION_WITH_SETTINGS, block, cause_number, has, kind, tag,
};
use crate::check_settings::CheckSettings;
use crate::event::{Completion, Event, Invocation};
use crate::id::{NodeId, ProcessId, Seq};
use crate::jsonl::{Header, LINE_BYTES_MAX};
use crate::record::Record as _;
use crate::value::Value;
use crate::view::{InvocationView, ValueView};

/// Size at which a block is written, in bytes: large enough to compress well, small enough to be read in the cache.
const BLOCK_BYTES: usize = 1 << 16;

/// Compression of the blocks.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub enum Compression {
    /// No compression: fastest to read.
    #[default]
    None,
    /// Deflate, for each block by itself.
    Deflate,
}

/// Appends events to a history.
#[derive(Debug)]
pub struct Writer<W: Write> {
    pub(super) out: W,
    compression: Compression,
    block: Vec<u8>,
    texts: HashMap<String, u64>,
    members: Vec<u64>,
    seq: u64,
    time_ns: u64,
    revision: i64,
    events: u64,
    left: RemainingCapacity,
}

/// Remaining capacity of the current event.
#[derive(Debug)]
struct RemainingCapacity {
    text_bytes: usize,
    values: usize,
}

impl RemainingCapacity {
    const ALL: Self = Self {
        text_bytes: LINE_BYTES_MAX,
        values: EVENT_VALUES_MAX,
    };
}

impl<W: Write> Writer<W> {
    /// Creates a writer and writes the header.
    pub fn new(out: W, compression: Compression) -> io::Result<Self> {
        Self::with_settings(out, compression, &CheckSettings::default())
    }

    /// Like [`new`](Self::new), with a first block that says how the history is checked.
    #[doc(hidden)]
    pub fn with_settings(mut out: W, compression: Compression, settings: &CheckSettings) -> io::Result<Self> {
        let has_settings = *settings != CheckSettings::default();
        let layout = if has_settings { VERSION_WITH_SETTINGS } else { VERSION };
        let mut head = MAGIC.to_vec();
        head.extend_from_slice(&layout.to_le_bytes());
        head.extend_from_slice(&(Header::VERSION as u16).to_le_bytes());
        head.extend_from_slice(&crc32c::crc32c(&head).to_le_bytes());
        out.write_all(&head)?;
        if has_settings {
            let json = serde_json::to_vec(settings)?;
            write_block(&mut out, block::SETTINGS, json.len(), &json)?;
        }
        Ok(Self {
            out,
            compression,
            block: Vec::with_capacity(2 * BLOCK_BYTES),
            texts: HashMap::default(),
            members: Vec::new(),
            seq: 0,
            time_ns: 0,
            revision: 0,
            events: 0,
            left: RemainingCapacity::ALL,
        })
    }

    /// Appends an event. An event beyond the limits of the reader is an error and leaves nothing behind.
    pub fn write(&mut self, event: &Event) -> io::Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        let begin = self.block.len();
        let mut put = self.put_event(event);
        if put.is_err() || self.block.len() > BLOCK_BYTES_MAX {
            // References to strings of this event must not remain. It may still fit into a block of its own.
            self.block.truncate(begin);
            self.end_block()?;
            self.begin_block();
            put = put.and_then(|()| self.put_event(event));
            if put.is_ok() && self.block.len() > BLOCK_BYTES_MAX {
                put = unreadable_event_error(format!("an event is larger than {BLOCK_BYTES_MAX} bytes"));
            }
            if put.is_err() {
                self.begin_block();
            }
        }
        self.events += u64::from(put.is_ok());
        put
    }

    /// Writes the buffered events as a block and flushes the sink.
    pub fn flush(&mut self) -> io::Result<()> {
        self.end_block()?;
        self.out.flush()
    }

    /// Ends the history, so that a reader knows that it is complete. Returns the sink, flushed.
    pub fn finish(mut self) -> io::Result<W> {
        self.end_block()?;
        let mut count = Vec::new();
        put_varint(&mut count, self.events);
        write_block(&mut self.out, block::END, count.len(), &count)?;
        self.out.flush()?;
        Ok(self.out)
    }

    fn end_block(&mut self) -> io::Result<()> {
        if self.block.is_empty() {
            return Ok(());
        }
        let plain = self.block.len();
        match self.compression {
            Compression::None => write_block(&mut self.out, block::PLAIN, plain, &self.block)?,
            Compression::Deflate => {
                let mut encoder = DeflateEncoder::new(Vec::with_capacity(plain / 2), flate2::Compression::default());
                encoder.write_all(&self.block)?;
                let packed = encoder.finish()?;
                if packed.len() < plain {
                    write_block(&mut self.out, block::DEFLATED, plain, &packed)?;
                } else {
                    write_block(&mut self.out, block::PLAIN, plain, &self.block)?;
                }
            }
        }
        self.begin_block();
        Ok(())
    }

    /// Resets the tables, since a block is read without those before it.
    fn begin_block(&mut self) {
        self.block.clear();
        self.texts.clear();
        self.members.clear();
        self.seq = 0;
        self.time_ns = 0;
        self.revision = 0;
    }

    fn put_event(&mut self, event: &Event) -> io::Result<()> {
        self.left = RemainingCapacity::ALL;
        match event {
            Event::Invoke(invocation) => self.put_invocation(invocation),
            Event::Ok(completion) => self.put_completion(kind::OK, completion),
            Event::Fail(completion) => self.put_completion(kind::FAIL, completion),
            Event::Info(completion) => self.put_completion(kind::INFO, completion),
            Event::Nemesis(_) | Event::Node(_) | Event::Leader(_) | Event::Phase(_) => {
                let json = serde_json::to_vec(event)?;
                self.block.push(kind::OTHER);
                put_varint(&mut self.block, json.len() as u64);
                self.block.extend_from_slice(&json);
                self.seq = event.seq().0;
                self.time_ns = event.time_ns();
                Ok(())
            }
        }
    }

    fn put_invocation(&mut self, invocation: &Invocation) -> io::Result<()> {
        self.put_invocation_head(invocation)?;
        self.put_value(&invocation.input, 0)
    }

    fn put_invocation_head(&mut self, invocation: &Invocation) -> io::Result<()> {
        let moment = (invocation.seq, invocation.time_ns);
        self.put_call(moment, (invocation.process, invocation.node), &invocation.function)
    }

    fn put_call(
        &mut self,
        (seq, time_ns): (Seq, u64),
        (process, node): (ProcessId, NodeId),
        function: &str,
    ) -> io::Result<()> {
        self.block.push(kind::INVOKE);
        self.put_seq_and_time(seq.0, time_ns);
        put_varint(&mut self.block, u64::from(process.0));
        put_varint(&mut self.block, u64::from(node.0));
        self.put_text(function)
    }

    fn put_completion(&mut self, kind: u8, completion: &Completion) -> io::Result<()> {
        let flag = |is: bool, flag: u8| if is { flag } else { 0 };
        self.block.push(
            kind | flag(!completion.output.is_null(), has::OUTPUT)
                | flag(completion.revision.is_some(), has::REVISION)
                | flag(completion.term.is_some(), has::TERM)
                | flag(completion.member.is_some(), has::MEMBER)
                | flag(completion.cause.is_some(), has::CAUSE),
        );
        self.put_seq_and_time(completion.seq.0, completion.time_ns);
        put_varint(&mut self.block, u64::from(completion.process.0));
        if !completion.output.is_null() {
            self.put_value(&completion.output, 0)?;
        }
        if let Some(revision) = completion.revision {
            put_zigzag(&mut self.block, revision.0.wrapping_sub(self.revision));
            self.revision = revision.0;
        }
        if let Some(term) = completion.term {
            put_varint(&mut self.block, term.0);
        }
        if let Some(member) = completion.member {
            match self.members.iter().position(|known| *known == member.0) {
                Some(index) => put_varint(&mut self.block, index as u64 + 1),
                None => {
                    put_varint(&mut self.block, 0);
                    self.block.extend_from_slice(&member.0.to_le_bytes());
                    if self.members.len() < NAMED_MEMBERS_MAX {
                        self.members.push(member.0);
                    }
                }
            }
        }
        if let Some(cause) = &completion.cause {
            self.block.push(cause_number(cause.code));
            self.put_text(&cause.text)?;
        }
        Ok(())
    }

    /// Appends sequence number and time as differences to the previous event.
    fn put_seq_and_time(&mut self, seq: u64, time_ns: u64) {
        put_zigzag(&mut self.block, seq.wrapping_sub(self.seq) as i64);
        put_zigzag(&mut self.block, time_ns.wrapping_sub(self.time_ns) as i64);
        self.seq = seq;
        self.time_ns = time_ns;
    }

    fn put_text(&mut self, text: &str) -> io::Result<()> {
        match self.left.text_bytes.checked_sub(text.len()) {
            Some(left) => self.left.text_bytes = left,
            None => return unreadable_event_error(format!("the strings of an event exceed {LINE_BYTES_MAX} bytes")),
        }
        if let Some(number) = self.texts.get(text) {
            put_varint(&mut self.block, *number);
            return Ok(());
        }
        put_varint(&mut self.block, 0);
        put_varint(&mut self.block, text.len() as u64);
        self.block.extend_from_slice(text.as_bytes());
        if text.len() <= NAMED_TEXT_BYTES_MAX {
            let number = self.texts.len() as u64 + 1;
            self.texts.insert(text.to_owned(), number);
        }
        Ok(())
    }

    fn put_value(&mut self, value: &Value, depth: usize) -> io::Result<()> {
        if depth > DEPTH_MAX {
            return unreadable_event_error(format!("a value is nested more than {DEPTH_MAX} levels deep"));
        }
        match self.left.values.checked_sub(1) {
            Some(left) => self.left.values = left,
            None => return unreadable_event_error(format!("an event has more than {EVENT_VALUES_MAX} values")),
        }
        match value {
            Value::Null => self.block.push(tag::NULL),
            Value::Bool(false) => self.block.push(tag::FALSE),
            Value::Bool(true) => self.block.push(tag::TRUE),
            Value::Int(number) => {
                self.block.push(tag::INT);
                put_zigzag(&mut self.block, *number);
            }
            Value::Text(text) => {
                self.block.push(tag::TEXT);
                self.put_text(text)?;
            }
            Value::Literal(text) => {
                self.block.push(tag::LITERAL);
                self.put_text(text)?;
            }
            Value::List(list) | Value::Set(list) => {
                let is_set = matches!(value, Value::Set(_));
                self.block.push(if is_set { tag::SET } else { tag::LIST });
                put_varint(&mut self.block, list.len() as u64);
                for value in list {
                    self.put_value(value, depth + 1)?;
                }
            }
            Value::Map(map) => {
                self.block.push(tag::MAP);
                put_varint(&mut self.block, map.len() as u64);
                for (name, value) in map.iter() {
                    self.put_text(name)?;
                    self.put_value(value, depth + 1)?;
                }
            }
        }
        Ok(())
    }
}

/// Writes a value piece by piece, for a caller that does not have it as a [`Value`].
pub(crate) struct ValueWriter<'a>(&'a mut Writer<Vec<u8>>);

impl Writer<Vec<u8>> {
    /// Appends an invocation whose input is `{"value": v}`, or a successful completion whose output is `v`, where
    /// `put_value` writes `v`. The caller must keep `v` far below the limits of the reader.
    pub(crate) fn write_with(
        &mut self,
        event: &Event,
        put_value: impl FnOnce(&mut ValueWriter<'_>) -> io::Result<()>,
    ) -> io::Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        self.left = RemainingCapacity::ALL;
        match event {
            Event::Invoke(invocation) => {
                self.put_invocation_head(invocation)?;
                put_two_bytes(&mut self.block, [tag::MAP, 1]);
                self.put_text("value")?;
            }
            Event::Ok(completion) => {
                self.block.push(kind::OK | has::OUTPUT);
                self.put_seq_and_time(completion.seq.0, completion.time_ns);
                put_varint(&mut self.block, u64::from(completion.process.0));
            }
            _ => return unreadable_event_error("only invocations and successful completions have a value".to_owned()),
        }
        self.events += 1;
        put_value(&mut ValueWriter(self))
    }
}

impl Writer<Vec<u8>> {
    /// Appends an invocation without a node, whose input is a map with these sorted fields, or null if there are none.
    /// The caller must keep the values far below the limits of the reader.
    pub(crate) fn write_invocation(
        &mut self,
        call: InvocationView<'_>,
        fields: &[(&str, ValueView<'_>)],
    ) -> io::Result<()> {
        if self.block.len() >= BLOCK_BYTES {
            self.end_block()?;
        }
        self.left = RemainingCapacity::ALL;
        self.events += 1;
        self.put_call((call.seq, call.time_ns), (call.process, NodeId::UNKNOWN), call.function)?;
        match fields.len() {
            0 => self.block.push(tag::NULL),
            count => put_two_bytes(&mut self.block, [tag::MAP, count as u8]),
        }
        for (name, value) in fields {
            self.put_text(name)?;
            match *value {
                ValueView::Text(text) => ValueWriter(self).write_string(text, false)?,
                ValueView::Int(number) => ValueWriter(self).write_int(number),
                other => self.put_value(&other.to_value(), 1)?,
            }
        }
        Ok(())
    }
}

impl ValueWriter<'_> {
    #[inline]
    pub(crate) fn write_int(&mut self, number: i64) {
        match number {
            0..0x40 => put_two_bytes(&mut self.0.block, [tag::INT, (number as u8) << 1]),
            _ => {
                self.0.block.push(tag::INT);
                put_zigzag(&mut self.0.block, number);
            }
        }
    }

    pub(crate) fn write_null(&mut self) {
        self.0.block.push(tag::NULL);
    }

    /// Starts a list, whose elements must follow.
    #[inline]
    pub(crate) fn begin_list(&mut self, length: u64) {
        self.0.block.push(tag::LIST);
        put_varint(&mut self.0.block, length);
    }

    /// Writes a [`Value::Literal`] or a [`Value::Text`].
    pub(crate) fn write_string(&mut self, text: &str, is_literal: bool) -> io::Result<()> {
        self.0.block.push(if is_literal { tag::LITERAL } else { tag::TEXT });
        self.0.put_text(text)
    }

    pub(crate) fn write_value(&mut self, value: &Value) -> io::Result<()> {
        self.0.put_value(value, 0)
    }
}

/// Returns the error for an event that no reader accepts.
fn unreadable_event_error(what: String) -> io::Result<()> {
    Err(io::Error::new(io::ErrorKind::InvalidInput, what))
}

fn write_block(out: &mut impl Write, kind: u8, plain: usize, stored: &[u8]) -> io::Result<()> {
    let mut head = vec![kind];
    for number in [stored.len() as u32, plain as u32, crc32c::crc32c(stored)] {
        head.extend_from_slice(&number.to_le_bytes());
    }
    head.extend_from_slice(&crc32c::crc32c(&head).to_le_bytes());
    out.write_all(&head)?;
    out.write_all(stored)
}
