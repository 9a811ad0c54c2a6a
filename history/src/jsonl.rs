//! Histories as JSON Lines (`history.jsonl`, `docs/reference/formats/history.md`).
//!
//! The first line is the header, `{"format":"tribunal-history","version":4}`; each further line is an [`Event`].
//! Writers append whole lines, so a history stays readable after a crash: an incomplete last line is dropped, and
//! [`Reader::truncated`] returns true. A closed history may be compressed with gzip, which readers detect.

use std::io::{self, BufRead, BufReader, Read, Write};
use std::path::{Path, PathBuf};

use flate2::Compression;
use flate2::read::MultiGzDecoder;
use flate2::write::GzEncoder;
use serde::{Deserialize, Serialize};

use crate::check_settings::CheckSettings;
use crate::encoding::{decode, invalid_utf8_message};
use crate::event::Event;
use crate::record::{Record, RecordError};

/// Most nodes that get a number for their name. Any further ones are unknown.
const NODE_NAMES_MAX: usize = 64;

/// Longest line accepted, in bytes: a request at etcd's limit (1.5 MiB) fits even with the worst escaping.
pub const LINE_BYTES_MAX: usize = 16 << 20;

/// The first line of a history.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Header {}

impl Record for Header {
    const FORMAT: &'static str = "tribunal-history";
    /// Version 2 has more kinds of faults, version 3 faults that another tool recorded, version 4 values that JSON
    /// cannot express. Everything else is as in version 1.
    const VERSION: u32 = 4;
    const VERSION_MIN: u32 = 1;
}

/// The first line of a history that says how it is checked. Others keep [`Header`], which older releases can read.
#[derive(Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
struct HeaderWithSettings {
    check: CheckSettings,
}

impl Record for HeaderWithSettings {
    const FORMAT: &'static str = Header::FORMAT;
    const VERSION: u32 = 5;
}

/// Parses the first line of a history.
pub(crate) fn parse_header(line: &str) -> Result<CheckSettings, RecordError> {
    match line.contains("\"check\"") {
        true => HeaderWithSettings::from_json(line).map(|header| header.check),
        false => Header::from_json(line).map(|_| CheckSettings::default()),
    }
}

/// Appends events to a history.
#[derive(Debug)]
pub struct Writer<W: Write> {
    out: W,
    line: Vec<u8>,
}

impl<W: Write> Writer<W> {
    /// Creates a writer and writes the header.
    pub fn new(out: W) -> io::Result<Self> {
        Self::with_settings(out, &CheckSettings::default())
    }

    /// Like [`new`](Self::new), with a header that says how the history is checked.
    #[doc(hidden)]
    pub fn with_settings(mut out: W, settings: &CheckSettings) -> io::Result<Self> {
        let header = match *settings == CheckSettings::default() {
            true => Header {}.to_json_line(),
            false => HeaderWithSettings {
                check: settings.clone(),
            }
            .to_json_line(),
        };
        writeln!(out, "{header}")?;
        Ok(Self {
            out,
            line: Vec::with_capacity(512),
        })
    }

    /// Appends an event as a line.
    pub fn write(&mut self, event: &Event) -> io::Result<()> {
        self.line.clear();
        serde_json::to_writer(&mut self.line, event)?;
        self.line.push(b'\n');
        self.out.write_all(&self.line)
    }

    /// Flushes the sink.
    pub fn flush(&mut self) -> io::Result<()> {
        self.out.flush()
    }

    /// Flushes and returns the sink.
    pub fn into_inner(mut self) -> io::Result<W> {
        self.out.flush()?;
        Ok(self.out)
    }
}

/// An error from reading a history.
#[derive(Debug, thiserror::Error)]
#[non_exhaustive]
pub enum ReadError {
    /// The file cannot be opened or read.
    #[error("cannot read {path}: {source}", path = path.display())]
    Io {
        /// The file.
        path: PathBuf,
        /// The error of the system.
        source: io::Error,
    },
    /// The first line is not the header of a supported version.
    #[error("{path}:1: {source}", path = path.display())]
    Header {
        /// The file.
        path: PathBuf,
        /// The error in the header.
        source: RecordError,
    },
    /// A line is not an event.
    #[error("{path}:{line}:{column}: not an event: {what}", path = path.display())]
    Event {
        /// The file.
        path: PathBuf,
        /// Number of the line, from 1.
        line: usize,
        /// Column in bytes, from 1.
        column: usize,
        /// Description of the error.
        what: String,
    },
    /// A line is longer than [`LINE_BYTES_MAX`].
    #[error("{path}:{line}: the line is longer than {LINE_BYTES_MAX} bytes", path = path.display())]
    TooLong {
        /// The file.
        path: PathBuf,
        /// Number of the line, from 1.
        line: usize,
    },
}

/// Returns true if a line is a comment or a Markdown fence, as in histories that were pasted.
fn is_comment(line: &[u8]) -> bool {
    [&b"```"[..], b"~~~", b"//", b"#", b";"]
        .iter()
        .any(|begin| line.starts_with(begin))
}

/// Reads a history event by event, without holding all of it.
pub struct Reader {
    path: PathBuf,
    lines: Box<dyn BufRead + Send>,
    line: usize,
    text: Vec<u8>,
    truncated: bool,
    /// The names of the nodes that are not of the form `n1`.
    node_names: Vec<String>,
    pub(crate) settings: CheckSettings,
}

impl Reader {
    /// Opens the history at `path`, plain or compressed, and checks its header.
    pub fn open(path: &Path) -> Result<Self, ReadError> {
        let file = std::fs::File::open(path).map_err(|source| ReadError::Io {
            path: path.to_owned(),
            source,
        })?;
        Self::new(path, file)
    }

    /// Reads from `source`; `path` is for messages.
    pub fn new(path: &Path, source: impl Read + Send + 'static) -> Result<Self, ReadError> {
        let mut raw = BufReader::with_capacity(1 << 16, source);
        let head = raw.fill_buf().map_err(|source| ReadError::Io {
            path: path.to_owned(),
            source,
        })?;
        let lines: Box<dyn BufRead + Send> = if head.starts_with(&[0x1f, 0x8b]) {
            Box::new(BufReader::with_capacity(1 << 16, MultiGzDecoder::new(raw)))
        } else {
            Box::new(BufReader::with_capacity(1 << 16, decode(raw)))
        };
        let mut reader = Self {
            path: path.to_owned(),
            lines,
            line: 0,
            text: Vec::new(),
            truncated: false,
            node_names: Vec::new(),
            settings: CheckSettings::default(),
        };
        while reader.next_line()? && is_comment(&reader.text) {}
        let head = String::from_utf8_lossy(&reader.text);
        reader.settings = parse_header(&head).map_err(|source| ReadError::Header {
            path: path.to_owned(),
            source,
        })?;
        Ok(reader)
    }

    /// Returns true if the last line was incomplete and was dropped.
    pub fn truncated(&self) -> bool {
        self.truncated
    }

    /// Returns the line number of the last event, from 1.
    pub fn line(&self) -> usize {
        self.line
    }

    /// Returns the next event; `None` at the end.
    pub fn next_event(&mut self) -> Result<Option<Event>, ReadError> {
        loop {
            if !self.next_line()? {
                return Ok(None);
            }
            if self.text.iter().all(u8::is_ascii_whitespace) || is_comment(&self.text) {
                continue;
            }
            return match serde_json::from_slice(&self.text) {
                Ok(event) => Ok(Some(event)),
                // Some editors omit the last newline; if more is missing, the line was still being written.
                Err(_) if self.text.last() != Some(&b'\n') => {
                    self.truncated = true;
                    Ok(None)
                }
                Err(error) => self
                    .with_numbered_node()
                    .map(Some)
                    .ok_or_else(|| self.invalid_event_error(&error)),
            };
        }
    }

    /// Reads an invocation whose node has a name of its own, such as `db-1`. Nodes are numbered as they occur.
    fn with_numbered_node(&mut self) -> Option<Event> {
        let mut event: serde_json::Value = serde_json::from_slice(&self.text).ok()?;
        event.get("type").filter(|kind| *kind == "invoke")?;
        let node = event.get_mut("node")?;
        let name = node.to_string();
        let known = self.node_names.iter().position(|known| *known == name);
        let number = match known {
            Some(index) => index + 1,
            None if node.is_null() || self.node_names.len() == NODE_NAMES_MAX => 0,
            None => {
                self.node_names.push(name);
                self.node_names.len()
            }
        };
        *node = format!("n{number}").into();
        serde_json::from_slice(&serde_json::to_vec(&event).ok()?).ok()
    }

    /// Returns the error for the line in `text`. The parser gives no column for a member that it interprets late; the
    /// error then concerns the whole line.
    fn invalid_event_error(&self, error: &serde_json::Error) -> ReadError {
        let what = match std::str::from_utf8(&self.text) {
            Ok(_) => error.to_string(),
            Err(_) => invalid_utf8_message(&self.text),
        };
        let place = format!(" at line {} column {}", error.line(), error.column());
        ReadError::Event {
            path: self.path.clone(),
            line: self.line,
            column: error.column().max(1),
            what: what.strip_suffix(&place).map(str::to_owned).unwrap_or(what),
        }
    }

    /// Reads a line into `text`; returns false at the end.
    fn next_line(&mut self) -> Result<bool, ReadError> {
        self.text.clear();
        let limit = LINE_BYTES_MAX as u64 + 1;
        let read = (&mut self.lines)
            .take(limit)
            .read_until(b'\n', &mut self.text)
            .map_err(|source| ReadError::Io {
                path: self.path.clone(),
                source,
            })?;
        if read == 0 {
            return Ok(false);
        }
        self.line += 1;
        if self.text.last() == Some(&b'\n') {
            return Ok(true);
        }
        if read as u64 == limit {
            return Err(ReadError::TooLong {
                path: self.path.clone(),
                line: self.line,
            });
        }
        Ok(true)
    }
}

impl Iterator for Reader {
    type Item = Result<Event, ReadError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_event().transpose()
    }
}

/// Reads the whole history at `path`.
pub fn read(path: &Path) -> Result<Vec<Event>, ReadError> {
    Reader::open(path)?.collect()
}

/// Returns the content of a history file, decompressed.
pub fn bytes(path: &Path) -> io::Result<Vec<u8>> {
    let mut bytes = std::fs::read(path)?;
    if bytes.starts_with(&[0x1f, 0x8b]) {
        let mut plain = Vec::new();
        MultiGzDecoder::new(bytes.as_slice()).read_to_end(&mut plain)?;
        bytes = plain;
    }
    Ok(bytes)
}

/// Compresses the closed history at `path` into `path` + `.gz`, and keeps the original. Fast rather than small, since
/// the user is waiting.
pub fn compress(path: &Path) -> io::Result<PathBuf> {
    let mut to = path.as_os_str().to_owned();
    to.push(".gz");
    let to = PathBuf::from(to);
    let mut from = std::fs::File::open(path)?;
    let mut beside = to.as_os_str().to_owned();
    beside.push(".partial");
    let mut encoder = GzEncoder::new(crate::file::create(Path::new(&beside))?, Compression::new(3));
    io::copy(&mut from, &mut encoder)?;
    encoder.finish()?.sync_data()?;
    std::fs::rename(&beside, &to)?;
    Ok(to)
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::event::{Phase, PhaseEvent};
    use crate::id::Seq;

    fn event(seq: u64) -> Event {
        Event::Phase(PhaseEvent {
            seq: Seq(seq),
            time_ns: seq * 10,
            phase: Phase::Safety,
        })
    }

    fn encode(events: &[Event]) -> Vec<u8> {
        let mut writer = Writer::new(Vec::new()).expect("a vector takes everything");
        for event in events {
            writer.write(event).expect("a vector takes everything");
        }
        writer.into_inner().expect("a vector takes everything")
    }

    fn read_bytes(bytes: &[u8]) -> Result<(Vec<Event>, bool), ReadError> {
        let mut reader = Reader::new(Path::new("x.jsonl"), io::Cursor::new(bytes.to_vec()))?;
        let events = reader.by_ref().collect::<Result<_, _>>()?;
        Ok((events, reader.truncated()))
    }

    #[test]
    fn events_round_trip() {
        let events = [event(0), event(1)];
        assert_eq!(read_bytes(&encode(&events)).expect("reads"), (events.to_vec(), false));
    }

    #[test]
    fn truncated_last_line_is_dropped_and_reported() {
        let bytes = encode(&[event(0), event(1)]);
        let (events, truncated) = read_bytes(&bytes[..bytes.len() - 3]).expect("reads");
        assert_eq!((events, truncated), (vec![event(0)], true));
        let (events, truncated) = read_bytes(&bytes[..bytes.len() - 1]).expect("reads");
        assert_eq!(
            (events, truncated),
            (vec![event(0), event(1)], false),
            "only its newline is missing"
        );
    }

    #[test]
    fn malformed_line_error_has_line_number() {
        let mut bytes = encode(&[event(0)]);
        bytes.extend_from_slice(b"{broken\n");
        let error = read_bytes(&bytes).expect_err("a broken line").to_string();
        assert_eq!(error, "x.jsonl:3:2: not an event: key must be a string");
        let mut bytes = encode(&[event(0)]);
        bytes.extend_from_slice(b"{\"type\":\"phase\",\"seq\":-1,\"time_ns\":1,\"phase\":\"heal\"}\n");
        let error = read_bytes(&bytes).expect_err("a negative number").to_string();
        assert!(
            error.starts_with("x.jsonl:3:1: not an event: invalid value: integer `-1`"),
            "{error}"
        );
    }

    #[test]
    fn skips_byte_order_mark() {
        let bytes = [b"\xef\xbb\xbf".to_vec(), encode(&[event(0)])].concat();
        assert_eq!(read_bytes(&bytes).expect("reads").0, [event(0)]);
    }

    #[test]
    fn rejects_foreign_file() {
        let error = read_bytes(b"hello\n").expect_err("no header").to_string();
        assert!(error.starts_with("x.jsonl:1: "), "{error}");
    }

    #[test]
    fn compressed_history_round_trips() {
        let folder = tempfile::tempdir().expect("a folder");
        let path = folder.path().join("history.jsonl");
        std::fs::write(&path, encode(&[event(5)])).expect("writes");
        let packed = compress(&path).expect("compresses");
        assert!(packed.ends_with("history.jsonl.gz"));
        assert_eq!(read(&packed).expect("reads"), read(&path).expect("reads"));
        assert_eq!(read(&packed).expect("reads"), [event(5)]);
    }
}
