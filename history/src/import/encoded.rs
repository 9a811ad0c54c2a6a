//! Events in memory in the binary format, which takes a tenth of the memory of [`Event`]s.

use super::edn::Position;
use std::io::{self, Cursor};
use std::path::Path;
use std::sync::Arc;

use super::guess::HistoryShape;
use super::reading::packed::{PackedTransaction, StepNames};
use super::reading::{EventSink, with_transaction};
use crate::binary::bytes::{self, put_varint, put_zigzag};
use crate::binary::{BinaryError, Compression, Reader, Writer};
use crate::event::Event;
use crate::id::Seq;
use crate::view::{InvocationView, ValueView};

/// Events in memory that can be read repeatedly.
#[derive(Clone)]
pub(super) struct EncodedEvents {
    bytes: Arc<Vec<u8>>,
    /// The number of events.
    pub count: u64,
    pub outcomes: OutcomeCounts,
    pub positions: EventPositions,
}

/// The numbers of operations, by outcome.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct OutcomeCounts {
    pub all: u64,
    pub ok: u64,
    pub failed: u64,
}

/// The position of each event's row in a history from another tool, in about three bytes each.
#[derive(Clone, Debug, Default)]
pub struct EventPositions(Arc<Vec<u8>>);

impl EventPositions {
    /// Returns the sequence number and the position of each event, in order. It is empty if events have no rows.
    pub fn iter(&self) -> impl Iterator<Item = (Seq, Position)> {
        let mut cursor = bytes::Cursor::new(&self.0);
        let mut line = 0_usize;
        (0..).map_while(move |seq| {
            (cursor.remaining() > 0).then(|| {
                line = line.wrapping_add_signed(cursor.read_zigzag() as isize);
                let column = cursor.read_varint() as usize;
                let file = cursor.read_varint() as usize;
                (Seq(seq), Position { file, line, column })
            })
        })
    }
}

impl AsRef<[u8]> for EncodedEvents {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl EncodedEvents {
    /// Returns a reader for all events; `path` is for messages.
    pub(crate) fn reader(&self, path: &Path) -> Result<Reader, BinaryError> {
        Reader::new(path, Cursor::new(self.clone()))
    }
}

/// Collects events, and guesses their specification.
pub(super) struct Encoder {
    writer: Writer<Vec<u8>>,
    shape: HistoryShape,
    count: u64,
    outcomes: OutcomeCounts,
    positions: Vec<u8>,
    last_line: usize,
    /// The names of steps that `shape` has seen, in completions and in invocations.
    seen_steps: [StepNames; 2],
}

impl Encoder {
    /// Creates an empty collection.
    pub(crate) fn new() -> io::Result<Self> {
        Ok(Self {
            writer: Writer::new(Vec::new(), Compression::None)?,
            shape: HistoryShape::default(),
            count: 0,
            outcomes: OutcomeCounts::default(),
            positions: Vec::new(),
            last_line: 0,
            seen_steps: Default::default(),
        })
    }

    /// Adds an event; an error if it is beyond the limits of the format.
    pub(crate) fn add(&mut self, event: &Event) -> io::Result<()> {
        self.shape.record_event(event);
        self.count_event(event);
        self.writer.write(event)
    }

    fn count_event(&mut self, event: &Event) {
        self.count += 1;
        match event {
            Event::Invoke(_) => self.outcomes.all += 1,
            Event::Ok(_) => self.outcomes.ok += 1,
            Event::Fail(_) => self.outcomes.failed += 1,
            _ => {}
        }
    }

    /// Counts a transaction whose events are generated elsewhere.
    pub(crate) fn count_transaction(&mut self, at: Position, is_committed: bool) {
        self.count += 2;
        self.outcomes.all += 1;
        self.outcomes.ok += u64::from(is_committed);
        self.outcomes.failed += u64::from(!is_committed);
        self.add_position(at);
        self.add_position(at);
    }

    fn add_position(&mut self, at: Position) {
        put_zigzag(&mut self.positions, at.line as i64 - self.last_line as i64);
        put_varint(&mut self.positions, at.column as u64);
        put_varint(&mut self.positions, at.file as u64);
        self.last_line = at.line;
    }

    /// Returns all events, and what they say about their specification.
    pub(crate) fn finish(self) -> io::Result<(EncodedEvents, HistoryShape)> {
        let bytes = self.writer.finish()?;
        Ok((
            EncodedEvents {
                bytes: Arc::new(bytes),
                count: self.count,
                outcomes: self.outcomes,
                positions: EventPositions(Arc::new(self.positions)),
            },
            self.shape,
        ))
    }
}

impl EventSink for Encoder {
    fn put(&mut self, event: Event, at: Position) -> io::Result<()> {
        self.add_position(at);
        self.add(&event)
    }

    fn put_plain_invocation(
        &mut self,
        call: InvocationView<'_>,
        fields: &[(&str, ValueView<'_>)],
        at: Position,
    ) -> io::Result<()> {
        self.add_position(at);
        self.count += 1;
        self.outcomes.all += 1;
        self.writer.write_invocation(call, fields)
    }

    fn put_transaction(&mut self, event: Event, value: PackedTransaction<'_>, at: Position) -> io::Result<()> {
        // A transaction changes the guessed specification only if it has a new kind of step.
        let seen = &mut self.seen_steps[usize::from(matches!(event, Event::Invoke(_)))];
        if seen.union(value.steps) != *seen {
            *seen = seen.union(value.steps);
            return self.put(with_transaction(event, value), at);
        }
        self.add_position(at);
        self.count_event(&event);
        self.writer.write_with(&event, |out| value.write(out))
    }
}
