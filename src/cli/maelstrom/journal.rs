//! Records every message of a run in `messages.jsonl`, one per line, for people and for the diagram.

use std::collections::VecDeque;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, BufWriter, Write as _};
use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};

use serde::{Deserialize, Serialize};
use tribunal_history::{DrawnOperation, ProcessId, file};
use tribunal_maelstrom::Message;
use tribunal_reports::SentMessage;

/// Name of the file in the run directory.
pub const FILE: &str = "messages.jsonl";

/// Largest size of the file, enough for about a million messages.
const BYTES_MAX: u64 = 256 << 20;

/// Largest number of characters that are kept of a message, since sets and logs grow without limit.
const TEXT_CHARS_MAX: usize = 600;

/// A message that was sent.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Entry {
    /// When it was sent, in nanoseconds since the start of the run.
    sent_ns: u64,
    /// When it arrived, likewise; none if it was lost.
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
    pub fn of(message: &Message, text: &str, sent_ns: u64, received_ns: Option<u64>) -> Self {
        Self {
            sent_ns,
            received_ns,
            src: clipped(&message.src, 40),
            dest: clipped(&message.dest, 40),
            kind: clipped(message.body.kind().unwrap_or_default(), 40),
            text: clipped(text, TEXT_CHARS_MAX),
        }
    }

    fn drawn(self, marked: &[DrawnOperation]) -> SentMessage {
        let is_of = |operation: &DrawnOperation| {
            let client = client_name(operation.process);
            let end = operation.completed_ns.unwrap_or(u64::MAX);
            (self.src == client || self.dest == client) && (operation.invoked_ns..=end).contains(&self.sent_ns)
        };
        let is_marked = marked.iter().any(is_of);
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

/// Cuts a text off after `chars_max` characters.
pub fn clipped(text: &str, chars_max: usize) -> String {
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
pub struct Journal {
    path: PathBuf,
    to: Option<BufWriter<File>>,
    written: u64,
    failed: Option<io::Error>,
}

impl Journal {
    /// Creates the file in a run directory.
    pub fn create(dir: &Path) -> io::Result<Self> {
        let path = dir.join(FILE);
        let to = Some(BufWriter::new(file::create(&path)?));
        Ok(Self {
            path,
            to,
            written: 0,
            failed: None,
        })
    }

    /// Writes the entry of a message, unless the file is full.
    pub fn note(&mut self, entry: &Entry) {
        let Some(to) = self.to.as_mut().filter(|_| self.written < BYTES_MAX) else {
            return;
        };
        let Ok(mut line) = serde_json::to_vec(entry) else {
            return;
        };
        line.push(b'\n');
        self.written += line.len() as u64;
        if let Err(error) = to.write_all(&line) {
            self.failed = Some(error);
            self.to = None;
        }
    }

    /// Closes the file.
    ///
    /// # Errors
    /// If anything could not be written.
    pub fn close(&mut self) -> io::Result<()> {
        if let Some(error) = self.failed.take() {
            let text = format!("{} cannot be written: {error}", self.path.display());
            return Err(io::Error::new(error.kind(), text));
        }
        self.to.take().map_or(Ok(()), |mut to| to.flush())
    }
}

/// Returns the name of a client in messages.
pub fn client_name(process: ProcessId) -> String {
    format!("c{process}")
}

/// Returns messages from a span of time, in nanoseconds since the start of the run: the first and the last in it, and
/// the last before it, at most `count` of each. Those that belong to the operations `marked` are marked.
pub fn around(
    dir: &Path,
    span: RangeInclusive<u64>,
    count: usize,
    marked: &[DrawnOperation],
) -> io::Result<Vec<SentMessage>> {
    let [mut before, mut last] = [(); 2].map(|()| VecDeque::new());
    let mut first = Vec::new();
    for line in BufReader::new(File::open(dir.join(FILE))?).lines() {
        let Ok(entry) = serde_json::from_str::<Entry>(&line?) else {
            break;
        };
        let ring = match entry.sent_ns {
            sent_ns if sent_ns < *span.start() => &mut before,
            sent_ns if sent_ns > *span.end() => continue,
            _ if first.len() < count => {
                first.push(entry);
                continue;
            }
            _ => &mut last,
        };
        ring.push_back(entry);
        if ring.len() > count {
            ring.pop_front();
        }
    }
    let all = before.into_iter().chain(first).chain(last);
    Ok(all.map(|entry| entry.drawn(marked)).collect())
}

#[cfg(test)]
mod tests {
    use tribunal_history::operation::pair;
    use tribunal_history::{Completion, Event, Invocation, NodeId, Operation, Seq, Value};
    use tribunal_maelstrom::Body;

    use super::*;

    fn operation(process: u32, [from, to]: [u64; 2]) -> Operation {
        let invoke = Invocation {
            seq: Seq(0),
            time_ns: from,
            process: ProcessId(process),
            node: NodeId(1),
            function: "read".to_owned(),
            input: Value::Null,
        };
        let end = Completion::new(Seq(1), to, ProcessId(process));
        let paired = pair(&[Event::Invoke(invoke), Event::Ok(end)]);
        paired.expect("a good history").remove(0)
    }

    #[test]
    fn the_first_and_the_last_messages_of_a_span_are_found() {
        let folder = tempfile::tempdir().expect("a folder");
        let mut journal = Journal::create(folder.path()).expect("a file");
        for number in 0..10 {
            let message = Message::new("c1", "n1", Body::of_type("read").with("msg_id", number));
            let text = message.to_line();
            journal.note(&Entry::of(&message, &text, number, Some(number)));
        }
        journal.close().expect("written");
        let read = tribunal_checker::explain::labelled(&operation(1, [5, 5]), "read".to_owned());
        let found = around(folder.path(), 3..=8, 2, &[]).expect("read");
        let seen: Vec<_> = found.iter().map(|message| message.sent_ns).collect();
        assert_eq!(seen, [1, 2, 3, 4, 7, 8]);
        let found = around(folder.path(), 5..=5, 1, &[read]).expect("read");
        let marked: Vec<_> = found.iter().map(|message| message.is_marked).collect();
        assert_eq!(marked, [false, true]);
    }
}
