//! Reads a history event by event, in any format.

use std::collections::BTreeMap;
use std::fs::File;
use std::io::{self, BufReader, Read};
use std::path::{Path, PathBuf};

use super::client_results::ClientResults;
use super::encoded::{EncodedEvents, Encoder, EventPositions, OutcomeCounts};
use super::reading::{ImportMetadata, RowError};
use super::sessions::{SessionEvents, Sessions};
use super::{
    Format, Guess, HEAD_BYTES, ImportError, Interpretation, Mapping, ReadOptions, detect_format, etcd, for_each_event,
    merge, recorder_rows, text,
};
use crate::check_settings::CheckSettings;
use crate::event::Event;
use crate::id::ProcessId;
use crate::text::{grouped, plural};
use crate::view::{EventView, ValueView};
use crate::{binary, jsonl};

/// Reads the events of a history. Tribunal's own formats are read as a stream; foreign ones are read to the end first,
/// since the meaning of a row depends on later ones, and their events are held in compact form.
pub struct Stream {
    format: Format,
    guess: Guess,
    metadata: ImportMetadata,
    events: EventSource,
    /// Path and events of a foreign history.
    encoded: Option<(PathBuf, EncodedEvents)>,
    client_results: Option<ClientResults>,
}

enum EventSource {
    JsonLines(Box<jsonl::Reader>, Option<Event>),
    Binary(Box<binary::Reader>),
    Sessions(Box<SessionEvents>, Option<Event>),
}

impl Stream {
    /// Opens the history at `path`, plain or compressed.
    pub fn open(path: &Path) -> Result<Self, ImportError> {
        let file = File::open(path).map_err(|source| ImportError::io(path, source))?;
        Self::new(path, file)
    }

    /// Reads from `source`, which may still be written to; `path` is for messages.
    pub fn new(path: &Path, source: impl Read + Send + 'static) -> Result<Self, ImportError> {
        Self::with_options(path, source, &ReadOptions::default())
    }

    /// Like [`new`](Self::new), with options for the history of another tool.
    pub fn with_options(
        path: &Path,
        source: impl Read + Send + 'static,
        options: &ReadOptions,
    ) -> Result<Self, ImportError> {
        let (format, whole) = open_decompressed(path, source, &options.mapping)?;
        if !options.merged_files.is_empty() {
            return Self::from_encoded_events(path, format, options, |encoder| {
                merge::for_each_event(path, (format, whole), options, encoder)
            });
        }

        let needs_rows = options.reads_recording_as_rows || !options.mapping.is_empty();
        let events = match format {
            Format::JsonLines if options.converts_client_results && needs_rows => {
                let whole = BufReader::with_capacity(HEAD_BYTES, whole);
                return Self::from_encoded_events(path, Format::Json, options, |encoder| {
                    recorder_rows::for_each_event(whole, options, encoder).map_err(|wrong| wrong.with_path(path))
                });
            }
            Format::JsonLines => EventSource::JsonLines(Box::new(jsonl::Reader::new(path, whole)?), None),
            Format::Binary => EventSource::Binary(Box::new(binary::Reader::new(path, whole)?)),
            Format::Etcd => {
                return Self::from_encoded_events(path, format, options, |encoder| {
                    let has_watches = etcd::read_report_file(path, whole, &mut |event| encoder.add(&event))?;
                    Ok(ImportMetadata {
                        has_watches,
                        ..ImportMetadata::default()
                    })
                });
            }
            Format::Sessions(notation) => {
                let sessions = Sessions::read(notation, BufReader::with_capacity(HEAD_BYTES, whole));
                return Self::from_sessions(path, format, sessions.map_err(|wrong| wrong.with_path(path))?, options);
            }
            Format::Edn | Format::Json | Format::JepsenLog | Format::Table => {
                // Parsers look at each byte, which is slow through a trait object.
                let whole = BufReader::with_capacity(HEAD_BYTES, whole);
                return Self::from_encoded_events(path, format, options, |encoder| {
                    let metadata = for_each_event(format, whole, options, encoder);
                    metadata.map_err(|wrong| wrong.with_path(path))
                });
            }
        };
        // An export already has the forms of its specification.
        let is_recorded =
            matches!(&events, EventSource::JsonLines(reader, _) if reader.settings.specification.is_none());
        Ok(Self {
            client_results: (is_recorded && options.converts_client_results).then(ClientResults::default),
            format,
            guess: Guess::Ask(Vec::new()),
            metadata: ImportMetadata::default(),
            events,
            encoded: None,
        })
    }

    /// Opens a directory with reports of etcd's robustness tests: see [`etcd::read_reports`].
    pub fn of_reports(directory: &Path) -> Result<Self, ImportError> {
        Self::from_encoded_events(directory, Format::Etcd, &ReadOptions::default(), |encoder| {
            etcd::for_each_report_event(directory, &mut |event| encoder.add(&event))?;
            Ok(ImportMetadata {
                has_watches: true,
                ..ImportMetadata::default()
            })
        })
    }

    fn from_sessions(
        path: &Path,
        format: Format,
        sessions: Sessions,
        options: &ReadOptions,
    ) -> Result<Self, ImportError> {
        let events = SessionEvents::new(sessions, options.has_labels);
        let counted = Self::from_encoded_events(path, format, options, |encoder| {
            for (at, is_committed) in events.transaction_outcomes() {
                encoder.count_transaction(at, is_committed);
            }
            Ok(ImportMetadata::default())
        })?;
        Ok(Self {
            events: EventSource::Sessions(Box::new(events), None),
            ..counted
        })
    }

    /// Holds the events that `read` passes on.
    fn from_encoded_events(
        path: &Path,
        format: Format,
        options: &ReadOptions,
        read: impl FnOnce(&mut Encoder) -> Result<ImportMetadata, ImportError>,
    ) -> Result<Self, ImportError> {
        let failed = |source| ImportError::io(path, source);
        let mut encoder = Encoder::new().map_err(failed)?;
        let mut metadata = read(&mut encoder)?;
        let (encoded, shape) = encoder.finish().map_err(failed)?;
        let eventual = shape.eventual_specification();
        metadata
            .notes
            .extend(eventual.filter(|_| !options.has_specification).map(|(name, strict)| {
                format!(
                    "it has :final? reads, so it is checked as an eventually consistent {name}; to check \
                 linearizability, use --spec {strict}"
                )
            }));
        Ok(Self {
            format,
            guess: match format {
                Format::Etcd => Guess::Certain("etcd-kv"),
                _ if metadata.interpretation.as_ref().is_some_and(|read| read.has_details) => {
                    Guess::Certain("versioned-kv")
                }
                Format::Sessions(_) => Guess::Certain("rw-register"),
                _ => eventual.map_or_else(|| shape.guess_specification(), |(name, _)| Guess::Certain(name)),
            },
            metadata,
            events: EventSource::Binary(Box::new(encoded.reader(path)?)),
            encoded: Some((path.to_owned(), encoded)),
            client_results: None,
        })
    }

    /// Returns the same history from its beginning, without reading its file again; `None` for Tribunal's own formats,
    /// whose events are not held.
    pub fn again(&self) -> Option<Self> {
        let (path, encoded) = self.encoded.as_ref()?;
        Some(Self {
            format: self.format,
            guess: self.guess.clone(),
            metadata: self.metadata.clone(),
            events: match &self.events {
                EventSource::Sessions(events, _) => EventSource::Sessions(Box::new(events.clone_at_start()), None),
                _ => EventSource::Binary(Box::new(encoded.reader(path).ok()?)),
            },
            encoded: self.encoded.clone(),
            client_results: None,
        })
    }

    /// Returns the number of events in the whole history, if it is known before they are read.
    pub fn length(&self) -> Option<u64> {
        self.encoded.as_ref().map(|(_, encoded)| encoded.count)
    }

    /// Returns the format of the history.
    pub fn format(&self) -> Format {
        self.format
    }

    /// Returns the usual specification of the operations, if the format is foreign and there is one.
    pub fn specification(&self) -> Option<&'static str> {
        self.guess.certain()
    }

    /// Returns the guessed specification of the operations, or the possible ones.
    pub fn guess(&self) -> &Guess {
        &self.guess
    }

    /// Returns notes for the user on how a foreign history was read, one sentence each.
    pub fn notes(&self) -> &[String] {
        &self.metadata.notes
    }

    /// Returns how the fields and words of the file were read; `None` if they have a fixed meaning in its format.
    pub fn interpretation(&self) -> Option<&Interpretation> {
        self.metadata.interpretation.as_ref()
    }

    /// Returns a phrase for each part of the file that the events so far lack.
    #[doc(hidden)]
    pub fn unchecked(&self) -> Vec<String> {
        let ignored = self.interpretation().map(Interpretation::unchecked).unwrap_or_default();
        let results = self.client_results.iter().flat_map(ClientResults::unchecked);
        ignored.iter().cloned().chain(results).collect()
    }

    /// Returns true if a recorder may have written the file, so that it can also be
    /// [read as rows](ReadOptions::read_recording_as_rows).
    #[doc(hidden)]
    pub fn may_be_recording(&self) -> bool {
        self.client_results.is_some()
    }

    /// Returns true if a recorder's inputs so far have members that no specification reads.
    #[doc(hidden)]
    pub fn has_ignored_inputs(&self) -> bool {
        self.client_results
            .as_ref()
            .is_some_and(ClientResults::has_other_inputs)
    }

    /// Returns a few lines that say how the file was read. Tribunal's and Jepsen's formats usually need none.
    pub fn summary(&self) -> Vec<String> {
        let Some((_, encoded)) = &self.encoded else {
            return Vec::new();
        };
        let mut lines = self.interpretation().map(Interpretation::summary).unwrap_or_default();
        let source = match self.format {
            Format::Etcd => "etcd's robustness report",
            Format::Sessions(_) => "sessions of transactions",
            _ if lines.is_empty() => return lines,
            Format::Table => "a table",
            Format::Json => "JSON",
            _ => "EDN",
        };
        let OutcomeCounts { all, ok, failed } = encoded.outcomes;
        let [ok, failed, indeterminate] = [ok, failed, all - ok - failed].map(grouped);
        let all = plural(all, "operation");
        lines.insert(
            0,
            format!("read as {source}, with {all}: {ok} succeeded, {failed} failed, {indeterminate} indeterminate"),
        );
        lines
    }

    /// Returns the position of each event's row, in a history from another tool.
    pub fn positions(&self) -> EventPositions {
        let encoded = self.encoded.as_ref();
        encoded
            .map(|(_, encoded)| encoded.positions.clone())
            .unwrap_or_default()
    }

    /// Returns false if the file only records the order within each session, so that the order of events from different
    /// processes means nothing.
    pub fn has_real_time(&self) -> bool {
        !self.settings().lacks_real_time
    }

    /// Returns what the file itself says about its check: the header of an export, or what an importer has found.
    #[doc(hidden)]
    pub fn settings(&self) -> CheckSettings {
        match &self.events {
            EventSource::JsonLines(reader, _) => reader.settings.clone(),
            EventSource::Binary(reader) if self.format.is_own() => reader.settings.clone(),
            _ => CheckSettings {
                specification: self.specification().map(str::to_owned),
                is_inferred: true,
                lacks_real_time: matches!(self.format, Format::Sessions(_)),
                lacks_clients: self.metadata.lacks_clients,
                overlaps: self.metadata.overlaps,
                is_excerpt: self.metadata.is_excerpt,
                ..CheckSettings::default()
            },
        }
    }

    /// Returns the row that leaves open whether the beginning of the history is missing, with the reason.
    #[doc(hidden)]
    pub fn doubt_about_beginning(&self) -> Option<&RowError> {
        self.metadata.doubt_about_beginning.as_ref()
    }

    /// Returns true if the history is whole, and its first events were added to set an unknown initial state.
    #[doc(hidden)]
    pub fn lacks_only_initial_state(&self) -> bool {
        self.metadata.lacks_only_initial_state
    }

    /// Returns true if this is a report of etcd's robustness tests whose watches need a check of their own.
    #[doc(hidden)]
    pub fn has_watches(&self) -> bool {
        self.metadata.has_watches
    }

    /// Returns the processes that are not in the file, each with the client of the file that it stands for. A client
    /// continues as a new process after an indeterminate operation, and when two of its operations overlap.
    pub fn origins(&self) -> BTreeMap<ProcessId, ProcessId> {
        let origins = self.metadata.origins.iter();
        origins.map(|(new, own)| (ProcessId(*new), ProcessId(*own))).collect()
    }

    /// Returns true if the history was cut off while it was written; known at its end.
    pub fn truncated(&self) -> bool {
        match &self.events {
            EventSource::JsonLines(reader, _) => reader.truncated(),
            EventSource::Binary(reader) => reader.truncated(),
            EventSource::Sessions(..) => false,
        }
    }

    /// Returns all remaining events, sorted by sequence number whatever their order in the file.
    pub fn read_all(&mut self) -> Result<Vec<Event>, ImportError> {
        let mut events = self.collect::<Result<Vec<Event>, _>>()?;
        if !events.is_sorted_by_key(Event::seq) {
            events.sort_by_key(Event::seq);
        }
        Ok(events)
    }

    /// Returns the next event; `None` at the end.
    pub fn next_event(&mut self) -> Result<Option<Event>, ImportError> {
        match &mut self.events {
            EventSource::JsonLines(reader, _) => next_line_event(reader, &mut self.client_results),
            EventSource::Binary(reader) => Ok(reader.next_event()?),
            EventSource::Sessions(events, _) => Ok(events.next_event()),
        }
    }

    /// Passes on the remaining events as long as `accept` returns true, and returns whether it always did. An event may
    /// come with a view of its steps in place of its input or output, since copying them takes longer than checking them.
    #[doc(hidden)]
    pub fn all_transactions(
        &mut self,
        accept: &mut dyn FnMut(&Event, Option<ValueView<'_>>) -> bool,
    ) -> Result<bool, ImportError> {
        let mut batch = binary::Batch::default();
        loop {
            let is_accepted = match &mut self.events {
                EventSource::JsonLines(reader, _) => {
                    next_line_event(reader, &mut self.client_results)?.map(|event| accept(&event, None))
                }
                EventSource::Sessions(events, _) => events
                    .next_with_steps()
                    .map(|(event, steps)| accept(&event, Some(steps))),
                EventSource::Binary(reader) => {
                    reader.next_batch(&mut batch)?;
                    (!batch.is_empty()).then(|| {
                        batch
                            .events_and_values()
                            .all(|(event, steps)| accept(&event, Some(steps)))
                    })
                }
            };
            if is_accepted != Some(true) {
                return Ok(is_accepted.is_none());
            }
        }
    }

    /// Returns the underlying reader, if the events are in the binary format, in a file or in memory.
    pub fn binary(&mut self) -> Option<&mut binary::Reader> {
        match &mut self.events {
            EventSource::Binary(reader) => Some(reader),
            EventSource::JsonLines(..) | EventSource::Sessions(..) => None,
        }
    }

    /// Returns a view of the next event; `None` at the end. See [`binary::Reader::next_view`].
    pub fn next_view(&mut self) -> Result<Option<EventView<'_>>, ImportError> {
        match &mut self.events {
            EventSource::JsonLines(reader, event) => {
                *event = next_line_event(reader, &mut self.client_results)?;
                Ok(event.as_ref().map(EventView::from))
            }
            EventSource::Binary(reader) => Ok(reader.next_view()?),
            EventSource::Sessions(events, event) => {
                *event = events.next_event();
                Ok(event.as_ref().map(EventView::from))
            }
        }
    }
}

fn next_line_event(
    reader: &mut jsonl::Reader,
    results: &mut Option<ClientResults>,
) -> Result<Option<Event>, ImportError> {
    Ok(match (reader.next_event()?, results) {
        (Some(event), Some(results)) => Some(results.convert(event)),
        (event, _) => event,
    })
}

impl Iterator for Stream {
    type Item = Result<Event, ImportError>;

    fn next(&mut self) -> Option<Self::Item> {
        self.next_event().transpose()
    }
}

/// Returns the format of a source and all of its content, decompressed; `path` is for messages.
pub(super) fn open_decompressed(
    path: &Path,
    source: impl Read + Send + 'static,
    mapping: &Mapping,
) -> Result<(Format, text::DecodedSource), ImportError> {
    let mut source = text::open_decoded(path, source)?;
    let head = read_format_prefix(&mut source).map_err(|source| ImportError::io(path, source))?;
    let format = detect_format(&head, mapping).ok_or_else(|| {
        let path = path.to_owned();
        match head.trim_ascii() {
            [] => ImportError::Unreadable {
                path,
                what: "the file contains only whitespace".to_owned(),
            },
            _ => ImportError::Unknown { path },
        }
    })?;
    if format == Format::Binary {
        return Ok((format, text::prepend_bytes(head, source)));
    }
    Ok((format, text::normalize_line_endings(head, source)))
}

/// Reads the part of the beginning from which the format is detected. Does not wait for more once it is known to be one
/// of Tribunal's own, since the file may still be written to.
fn read_format_prefix(source: &mut impl Read) -> io::Result<Vec<u8>> {
    let mut head = vec![0; HEAD_BYTES];
    let mut length = 0;
    while length < HEAD_BYTES {
        let read = match source.read(&mut head[length..]) {
            Ok(0) => break,
            Ok(read) => read,
            Err(error) if error.kind() == io::ErrorKind::Interrupted => continue,
            Err(error) => return Err(error),
        };
        let has_new_line = head[length..length + read].contains(&b'\n');
        length += read;
        let known = &head[..length];
        let is_ours = |line: &[u8]| jsonl::parse_header(&String::from_utf8_lossy(line)).is_ok();
        if known.starts_with(&binary::MAGIC)
            || known[0] == b'{' && has_new_line && known.split(|byte| *byte == b'\n').next().is_some_and(is_ours)
        {
            break;
        }
    }
    head.truncate(length);
    Ok(head)
}
