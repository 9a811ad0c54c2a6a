//! Events in memory in the binary format, which takes a tenth of the memory of [`Event`]s.

use std::io::{self, Cursor};
use std::path::Path;
use std::sync::Arc;

use super::guess::Shape;
use crate::binary::{BinaryError, Compression, Reader, Writer};
use crate::event::Event;

/// Events in memory that can be read repeatedly.
#[derive(Clone)]
pub(super) struct EncodedEvents {
    bytes: Arc<Vec<u8>>,
    /// The number of events.
    pub count: u64,
}

impl AsRef<[u8]> for EncodedEvents {
    fn as_ref(&self) -> &[u8] {
        &self.bytes
    }
}

impl EncodedEvents {
    /// Returns a reader for all events; `path` is for messages.
    pub fn reader(&self, path: &Path) -> Result<Reader, BinaryError> {
        Reader::new(path, Cursor::new(self.clone()))
    }
}

/// Collects events, and guesses their specification.
pub(super) struct Encoder {
    writer: Writer<Vec<u8>>,
    shape: Shape,
    count: u64,
}

impl Encoder {
    /// Creates an empty collection.
    pub fn new() -> io::Result<Self> {
        Ok(Self {
            writer: Writer::new(Vec::new(), Compression::None)?,
            shape: Shape::default(),
            count: 0,
        })
    }

    /// Adds an event; an error if it is beyond the limits of the format.
    pub fn put(&mut self, event: &Event) -> Result<(), String> {
        self.shape.event(event);
        self.count += 1;
        self.writer.write(event).map_err(|error| error.to_string())
    }

    /// Returns all events, and what they say about their specification.
    pub fn finish(self) -> io::Result<(EncodedEvents, Shape)> {
        let bytes = self.writer.finish()?;
        Ok((
            EncodedEvents {
                bytes: Arc::new(bytes),
                count: self.count,
            },
            self.shape,
        ))
    }
}
