//! Records every message of a run in `messages.jsonl`, one per line, for people and for the diagram.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::ops::RangeInclusive;
use std::path::Path;

use serde::{Deserialize, Serialize};
use tribunal_history::{DrawnOperation, file, jsonl};
use tribunal_maelstrom::Message;
use tribunal_reports::{MESSAGES_FILE, SentMessage, messages_json, messages_svg};

/// Name of the file in the run directory.
const FILE: &str = "messages.jsonl";

/// Name of the diagram in the run directory.
pub const DRAWING: &str = "messages.svg";

/// Maximum number of messages in the diagram before a finding, and at each end of the finding.
const DRAWN: usize = 60;

/// Largest size of the file, enough for about a million messages.
const BYTES_MAX: u64 = 256 << 20;

/// Largest number of characters that are kept of a message, since sets and logs grow without limit.
const TEXT_CHARS_MAX: usize = 600;

/// A message that was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Entry {
    /// When it was sent, in nanoseconds since the start of the run.
    sent_ns: u64,
    /// When it arrived, on the same clock; `None` if it was lost.
    received_ns: Option<u64>,
    /// The sender that the message names.
    src: String,
    /// The receiver.
    dest: String,
    /// The type of the body.
    kind: String,
    /// The text of the message, or its beginning.
    text: String,
}

impl Entry {
    /// Creates the entry for a message.
    pub(crate) fn from_message(message: &Message, text: &str, sent_ns: u64, received_ns: Option<u64>) -> Self {
        Self {
            sent_ns,
            received_ns,
            src: truncate_chars(&message.src, 40),
            dest: truncate_chars(&message.dest, 40),
            kind: truncate_chars(message.body.kind().unwrap_or_default(), 40),
            text: truncate_chars(text, TEXT_CHARS_MAX),
        }
    }

    fn into_sent_message(self, is_marked: bool) -> SentMessage {
        SentMessage {
            from: self.src,
            to: self.dest,
            kind: self.kind,
            text: self.text,
            sent_ns: self.sent_ns,
            received_ns: self.received_ns,
            is_marked,
        }
    }
}

/// Truncates a text to `chars_max` characters.
pub(crate) fn truncate_chars(text: &str, chars_max: usize) -> String {
    if text.len() <= chars_max {
        return text.to_owned();
    }
    match text.char_indices().nth(chars_max) {
        Some((end, _)) => format!("{}…", &text[..end]),
        None => text.to_owned(),
    }
}

/// The journal while it is being written.
#[derive(Debug)]
pub(crate) struct Journal {
    to: BufWriter<File>,
    written: u64,
    /// The first error, after which nothing more is written.
    error: Option<io::Error>,
}

impl Journal {
    /// Creates the file in a run directory.
    pub(crate) fn create(dir: &Path) -> io::Result<Self> {
        let to = BufWriter::new(file::create(&dir.join(FILE))?);
        Ok(Self {
            to,
            written: 0,
            error: None,
        })
    }

    /// Writes the entry of a message, unless the file is full or closed.
    pub(crate) fn append_entry(&mut self, entry: &Entry) {
        if self.error.is_none() && self.written < BYTES_MAX {
            let line = serde_json::to_string(entry).unwrap_or_default() + "\n";
            self.written += line.len() as u64;
            self.error = self.to.write_all(line.as_bytes()).err();
        }
    }

    /// Closes the file. Returns an error if anything could not be written.
    pub(crate) fn close(&mut self) -> io::Result<()> {
        self.written = BYTES_MAX;
        let written = self.error.take().map_or_else(|| self.to.flush(), Err);
        written.map_err(|error| io::Error::new(error.kind(), format!("cannot write {FILE}: {error}")))
    }
}

/// Draws the messages around the operations of a finding as `messages.svg`, or else the first and the last messages of
/// the run. Then compresses the journal. The run's clients have numbers below `clients`.
pub fn finish(dir: &Path, clients: u32, marked: &[DrawnOperation]) -> io::Result<()> {
    let begin = marked.iter().map(|operation| operation.invoked_ns).min();
    let end = marked.iter().filter_map(|operation| operation.completed_ns).max();
    let (span, heading) = match begin.zip(end) {
        Some((begin, end)) => {
            let heading = "Messages around the first finding; those of its operations are red";
            (begin..=end, heading.to_owned())
        }
        None => (0..=u64::MAX, format!("The first {DRAWN} messages and the last {DRAWN}")),
    };
    let messages = messages_around(dir, span, DRAWN, clients, marked)?;
    file::replace(&dir.join(DRAWING), messages_svg(&heading, &messages).as_bytes())?;
    if !marked.is_empty() {
        file::replace(&dir.join(MESSAGES_FILE), messages_json(&messages).as_bytes())?;
    }
    jsonl::compress(&dir.join(FILE))?;
    std::fs::remove_file(dir.join(FILE))
}

/// Returns the first and the last messages in a span of time, and the last before it, at most `count` of each. Those of
/// the operations `marked` are marked.
fn messages_around(
    dir: &Path,
    span: RangeInclusive<u64>,
    count: usize,
    clients: u32,
    marked: &[DrawnOperation],
) -> io::Result<Vec<SentMessage>> {
    // A client's first process has the client's number. A later one is recognized by its request.
    let name = |operation: &DrawnOperation| (operation.process.0 < clients).then(|| format!("c{}", operation.process));
    let mut marked: Vec<_> = marked.iter().map(|operation| (operation, name(operation))).collect();
    let [mut before, mut first, mut last] = [(); 3].map(|()| VecDeque::new());
    for line in BufReader::new(File::open(dir.join(FILE))?).lines() {
        let Ok(entry) = serde_json::from_str::<Entry>(&line?) else {
            break;
        };
        let mut is_marked = false;
        for (operation, client) in &mut marked {
            if (operation.invoked_ns..=operation.completed_ns.unwrap_or(u64::MAX)).contains(&entry.sent_ns) {
                if entry.src.starts_with('c')
                    && entry.kind == operation.function
                    && entry.dest.parse() == Ok(operation.node)
                {
                    client.get_or_insert_with(|| entry.src.clone());
                }
                is_marked |= client
                    .as_ref()
                    .is_some_and(|client| [&entry.src, &entry.dest].contains(&client));
            }
        }
        let kept = match entry.sent_ns {
            sent_ns if sent_ns < *span.start() => &mut before,
            sent_ns if sent_ns > *span.end() => continue,
            _ if first.len() < count => &mut first,
            _ => &mut last,
        };
        kept.push_back(entry.into_sent_message(is_marked));
        if kept.len() > count {
            kept.pop_front();
        }
    }
    Ok(before.into_iter().chain(first).chain(last).collect())
}

#[cfg(test)]
mod tests {
    use tribunal_maelstrom::{Body, from_value, json};

    use super::*;

    #[test]
    fn journal_returns_first_and_last_messages_in_time_range() {
        let dir = tempfile::tempdir().expect("a directory");
        let mut journal = Journal::create(dir.path()).expect("a file");
        for number in 0..10 {
            let message = Message::new("c1", "n1", Body::of_type("read").with("msg_id", number));
            let text = message.to_line();
            journal.append_entry(&Entry::from_message(&message, &text, number, Some(number)));
        }
        journal.close().expect("written");
        let found = messages_around(dir.path(), 3..=8, 2, 2, &[]).expect("read");
        let seen: Vec<_> = found.iter().map(|message| message.sent_ns).collect();
        assert_eq!(seen, [1, 2, 3, 4, 7, 8]);
        for (process, expected) in [(0, false), (1, true), (9, true)] {
            let read = json!({
                "process": process, "node": "n1", "function": "read", "input": null, "output": null, "label": "read",
                "ending": "ok", "invoked": 0, "invoked_ns": 5, "completed": 1, "completed_ns": 5,
            });
            let found =
                messages_around(dir.path(), 5..=5, 1, 2, &[from_value(read).expect("an operation")]).expect("read");
            let marked: Vec<_> = found.iter().map(|message| message.is_marked).collect();
            assert_eq!(marked, [false, expected], "process {process}");
        }
    }
}
