//! Reads a node's disk from outside: the log that the node would have after losing power at this instant.
//!
//! The reader implements the formats of `store/src/wal/format.md` and shares no code with the store that writes
//! them, so that it does not repeat the store's errors. It is incremental: it continues after the last whole batch, and
//! starts over only after changes to the disk other than syncs. A batch that is incomplete, damaged, or inconsistent
//! with earlier ones ends the reading: nothing after it counts as durable.
//!
//! An entry is *held* if it is in the log or covered by a snapshot. After a purge, the log alone is not enough: without
//! a snapshot that covers the purged entries, the rest cannot be used.
//!
//! Approximation: a snapshot is assumed to cover an entry if its index is high enough. That it belongs to the right log
//! is checked by its chain, if the entry at its end is known.

use std::collections::VecDeque;

use tribunal_history::evidence::{Ballot, Chain, Position};
use tribunal_history::{LogIndex, MemberId, Term};
use xxhash_rust::xxh3::{Xxh3, xxh3_128};

/// Counts the changes to a disk, so that a reader can see whether there were any since it last read.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Changes {
    /// Number of syncs that made something durable.
    pub synced: u64,
    /// Number of syncs of directories.
    pub names: u64,
    /// Number of other changes, after which earlier contents may be gone.
    pub otherwise: u64,
}

/// The durable files of a node.
pub trait Files {
    /// Returns the number of changes so far.
    fn changes(&self) -> Changes;
    /// Returns the paths that begin with `start`, sorted.
    fn paths(&self, start: &str) -> Vec<String>;
    /// Returns the bytes of a file from `offset` on that are available at once; none at its end, or if only zeros
    /// follow.
    fn read_on(&self, path: &str, offset: u64) -> impl AsRef<[u8]>;
    /// Returns up to `length` bytes of a file at `offset`: fewer at its end, none if the file does not exist.
    fn read_at(&self, path: &str, offset: u64, length: usize) -> impl AsRef<[u8]>;
}

/// The location of an entry on a disk.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Location {
    /// In the log, accepted under the leader of this term.
    Log(Term),
    /// In a snapshot that ends at this index.
    Snapshot(LogIndex),
}

/// The state that a node's disk durably holds.
#[derive(Debug, Default)]
pub struct DurableLog {
    seen: Option<Changes>,
    /// The segment being read, with the offset and the number of its next batch.
    segment: Option<SegmentCursor>,
    vote: Option<Ballot>,
    last: Option<Position>,
    purged: Option<Position>,
    /// The entries, without gaps. The last one is `last`.
    entries: VecDeque<Entry>,
    snapshot: Option<Position>,
    /// The file of the snapshot.
    snapshot_path: Option<String>,
    /// True if there may be another segment.
    may_go_on: bool,
    /// The reason why reading stopped before the end.
    ends_early: Option<String>,
}

#[derive(Clone, Copy, Debug)]
struct SegmentCursor {
    number: u64,
    at: u64,
    next_batch: u64,
}

#[derive(Clone, Copy, Debug)]
struct Entry {
    position: Position,
    under: Term,
}

/// Damage after which the rest of a log is ignored.
#[derive(Debug, thiserror::Error)]
enum LogDamage {
    #[error("segment {0:x} is missing")]
    MissingSegment(u64),
    #[error("segment {0:x} does not follow the previous segment")]
    SegmentOutOfSequence(u64),
    #[error("entry {0} does not follow the previous entry")]
    EntryOutOfSequence(LogIndex),
    #[error("the hash chain breaks at entry {0}")]
    BrokenHashChain(LogIndex),
    #[error("a segment does not start with the state in which the previous one ended")]
    StateMismatch,
}

const SEGMENT_MAGIC: &[u8] = b"TRIBWAL\x01";
const SEGMENT_HEAD: u64 = 32;
const BATCH_MAGIC: &[u8] = b"WbAt";
const BATCH_HEAD: usize = 24;
const BATCH_END: u8 = 0xff;
const SNAPSHOT_MAGIC: &[u8] = b"TRIBSNP\x03";

impl DurableLog {
    /// Reads all changes since the last call.
    pub fn refresh(&mut self, files: &impl Files) {
        let changes = files.changes();
        if self.seen == Some(changes) {
            return;
        }
        if self.seen.is_none_or(|seen| seen.otherwise != changes.otherwise) {
            *self = Self::default();
        }
        let seen = self.seen.replace(changes);
        if seen.is_none_or(|seen| seen.names != changes.names) {
            self.may_go_on = true;
            self.find_snapshot(files);
        }
        self.ends_early = self
            .read_remaining_segments(files)
            .err()
            .map(|damage| damage.to_string());
    }

    /// Returns the last vote.
    pub fn vote(&self) -> Option<Ballot> {
        self.vote
    }

    /// Returns the last entry of the log, or the end of the snapshot if that is later.
    pub fn last(&self) -> Option<Position> {
        let end = |position: &Position| position.index;
        self.last.into_iter().chain(self.snapshot).max_by_key(end)
    }

    /// Returns the last entry of the log, which may be purged.
    pub fn end(&self) -> Option<Position> {
        self.last
    }

    /// Returns the end of the newest snapshot.
    pub fn snapshot(&self) -> Option<Position> {
        self.snapshot
    }

    /// Returns why reading stopped before the end of the log, if it did.
    pub fn ends_early(&self) -> Option<&str> {
        self.ends_early.as_deref()
    }

    /// Returns the entry at an index, if the disk identifies it.
    pub fn position(&self, index: LogIndex) -> Option<Position> {
        if let Some(entry) = self.entry(index) {
            return Some(entry.position);
        }
        let ends = [self.snapshot, self.purged, self.last];
        ends.into_iter().flatten().find(|position| position.index == index)
    }

    /// Returns how the disk holds the entry with this index and chain, if it does.
    pub fn holds(&self, index: LogIndex, chain: Chain) -> Option<Location> {
        if let Some(snapshot) = self.snapshot
            && snapshot.index >= index
        {
            let same = snapshot.index > index || snapshot.chain == chain;
            return same.then_some(Location::Snapshot(snapshot.index));
        }
        let is_whole = self.purged.is_none_or(|purged| {
            let covered = self.snapshot.is_some_and(|snapshot| snapshot.index >= purged.index);
            covered
                && self
                    .entries
                    .front()
                    .is_none_or(|first| first.position.index.0 <= purged.index.0 + 1)
        });
        let entry = self.entry(index)?;
        (is_whole && entry.position.chain == chain).then_some(Location::Log(entry.under))
    }

    fn entry(&self, index: LogIndex) -> Option<&Entry> {
        let first = self.entries.front()?.position.index.0;
        self.entries.get(usize::try_from(index.0.checked_sub(first)?).ok()?)
    }

    /// Finds the newest snapshot with a final name; recovery ignores all others.
    fn find_snapshot(&mut self, files: &impl Files) {
        let mut paths = files.paths("snap/");
        paths.retain(|path| path.ends_with(".snap"));
        let newest = paths.pop();
        if newest == self.snapshot_path {
            return;
        }
        self.snapshot = newest.as_ref().and_then(|path| {
            let (index, term) = parse_snapshot_name(path)?;
            let chain = snapshot_chain_hash(files.read_at(path, 0, usize::MAX).as_ref())?;
            Some(Position { index, term, chain })
        });
        self.snapshot_path = newest;
    }

    /// Reads the remaining segments. An error is damage after which nothing counts.
    fn read_remaining_segments(&mut self, files: &impl Files) -> Result<(), LogDamage> {
        loop {
            self.read_segment(files)?;
            if !self.may_go_on {
                return Ok(());
            }
            let read = self.segment.map(|segment| segment.number);
            let number_of = |path: &String| {
                let name = path.strip_circumfix("wal/", ".wal")?;
                u64::from_str_radix(name, 16).ok()
            };
            let paths = files.paths("wal/");
            let next = paths.iter().filter_map(number_of).find(|number| Some(*number) > read);
            let Some(number) = next else {
                self.may_go_on = false;
                return Ok(());
            };
            if read.is_some_and(|read| number != read + 1) {
                return Err(LogDamage::MissingSegment(number - 1));
            }
            let path = segment_path(number);
            let head = files.read_at(&path, 0, SEGMENT_HEAD as usize);
            let Some(first_batch) = parse_segment_header(head.as_ref(), number) else {
                // The segment is incomplete, and no write to it was acknowledged.
                return Ok(());
            };
            if self.segment.is_some_and(|segment| segment.next_batch != first_batch) {
                return Err(LogDamage::SegmentOutOfSequence(number));
            }
            self.segment = Some(SegmentCursor {
                number,
                at: SEGMENT_HEAD,
                next_batch: first_batch,
            });
        }
    }

    /// Reads the remaining whole batches of the current segment. An error is damage after which nothing counts.
    fn read_segment(&mut self, files: &impl Files) -> Result<(), LogDamage> {
        let Some(mut segment) = self.segment else { return Ok(()) };
        let path = segment_path(segment.number);
        loop {
            // Usually several whole batches are available at once, or one large one.
            let bytes = files.read_on(&path, segment.at);
            let mut rest = bytes.as_ref();
            let mut has_read = false;
            while let Some((number, length)) = parse_batch_header(rest)
                && let Some(batch) = rest.get(BATCH_HEAD..BATCH_HEAD + length)
            {
                if !self.read_batch(&mut segment, number, batch)? {
                    return Ok(());
                }
                rest = &rest[BATCH_HEAD + length..];
                has_read = true;
            }
            if has_read {
                continue;
            }
            let head = files.read_at(&path, segment.at, BATCH_HEAD);
            let Some((number, length)) = parse_batch_header(head.as_ref()) else {
                return Ok(());
            };
            let batch = files.read_at(&path, segment.at + BATCH_HEAD as u64, length);
            if batch.as_ref().len() < length || !self.read_batch(&mut segment, number, batch.as_ref())? {
                return Ok(());
            }
        }
    }

    /// Applies the next batch. Returns false if it is another one, or incomplete.
    fn read_batch(&mut self, segment: &mut SegmentCursor, number: u64, batch: &[u8]) -> Result<bool, LogDamage> {
        let records = parse_complete_batch(batch).filter(|_| number == segment.next_batch);
        let Some(records) = records else { return Ok(false) };
        for record in records {
            self.apply_record(&record)?;
        }
        segment.at += (BATCH_HEAD + batch.len()) as u64;
        segment.next_batch += 1;
        self.segment = Some(*segment);
        Ok(true)
    }

    fn apply_record(&mut self, record: &Record<'_>) -> Result<(), LogDamage> {
        match *record {
            Record::Entry(position, payload) => {
                if self.last.is_some_and(|last| last.index.0 + 1 != position.index.0) {
                    return Err(LogDamage::EntryOutOfSequence(position.index));
                }
                let before = self.last.map(|last| last.chain).unwrap_or_default();
                if next_chain_hash(before, position, payload) != position.chain {
                    return Err(LogDamage::BrokenHashChain(position.index));
                }
                let under = self.vote.map(|vote| vote.term).unwrap_or_default();
                self.last = Some(position);
                self.entries.push_back(Entry { position, under });
            }
            Record::Vote(ballot) => self.vote = Some(ballot),
            Record::Committed => {}
            Record::Truncate(after) => {
                let goes = |entry: &Entry| after.is_none_or(|after| entry.position.index > after.index);
                while self.entries.back().is_some_and(goes) {
                    self.entries.pop_back();
                }
                self.last = after;
            }
            Record::Purge(upto) => self.purge(upto),
            Record::State { vote, purged, last } => {
                self.vote = vote;
                if self.last.is_none() {
                    self.last = last;
                }
                if let Some(upto) = purged {
                    self.purge(upto);
                }
                if self.last != last {
                    return Err(LogDamage::StateMismatch);
                }
            }
        }
        Ok(())
    }

    fn purge(&mut self, upto: Position) {
        while self
            .entries
            .front()
            .is_some_and(|entry| entry.position.index <= upto.index)
        {
            self.entries.pop_front();
        }
        self.purged = Some(upto);
        if self.last.is_none_or(|last| last.index < upto.index) {
            self.last = Some(upto);
        }
    }
}

/// Returns the chain after an entry: `xxh3_128(chain before, term, index, payload)`.
fn next_chain_hash(before: Chain, position: Position, payload: &[u8]) -> Chain {
    let mut hash = Xxh3::new();
    hash.update(&before.0.to_le_bytes());
    hash.update(&position.term.0.to_le_bytes());
    hash.update(&position.index.0.to_le_bytes());
    hash.update(payload);
    Chain(hash.digest128())
}

fn segment_path(segment: u64) -> String {
    format!("wal/{segment:016x}.wal")
}

/// Returns the number of the first batch of a segment, if the header is valid.
fn parse_segment_header(bytes: &[u8], number: u64) -> Option<u64> {
    let mut rest = ByteReader(bytes);
    let is_right = rest.take(8)? == SEGMENT_MAGIC && rest.u64()? == number;
    let first_batch = rest.u64()?;
    rest.take(4)?;
    let checksum = rest.u32()?;
    (is_right && checksum == crc32c::crc32c(bytes.get(..28)?)).then_some(first_batch)
}

/// Returns the number of a batch, and the length of the data after its header.
fn parse_batch_header(head: &[u8]) -> Option<(u64, usize)> {
    let mut rest = ByteReader(head);
    let magic = rest.take(4)?;
    let length = rest.u32()?;
    let number = rest.u64()?;
    let checksum = rest.u32()?;
    let is_right = magic == BATCH_MAGIC && rest.take(4)? == [0xff; 4] && checksum == crc32c::crc32c(head.get(..16)?);
    is_right.then_some((number, length as usize))
}

/// Returns the records of a batch, if the batch is complete.
fn parse_complete_batch(batch: &[u8]) -> Option<Vec<Record<'_>>> {
    let (&mark, content) = batch.split_last()?;
    let mut rest = ByteReader(content);
    let mut records = Vec::new();
    while !rest.0.is_empty() {
        let length = rest.u32()? as usize;
        let checksum = rest.u32()?;
        let body = rest.take(length)?;
        if crc32c::crc32c(body) != checksum {
            return None;
        }
        records.push(Record::decode(body)?);
    }
    (mark == BATCH_END).then_some(records)
}

enum Record<'a> {
    Entry(Position, &'a [u8]),
    Vote(Ballot),
    Committed,
    Truncate(Option<Position>),
    Purge(Position),
    State {
        vote: Option<Ballot>,
        purged: Option<Position>,
        last: Option<Position>,
    },
}

impl<'a> Record<'a> {
    fn decode(body: &'a [u8]) -> Option<Self> {
        let (&kind, rest) = body.split_first()?;
        let mut rest = ByteReader(rest);
        let record = match kind {
            1 => Self::Entry(rest.read_position()?, std::mem::take(&mut rest.0)),
            2 => Self::Vote(rest.read_ballot()?),
            3 => {
                rest.take(16)?;
                Self::Committed
            }
            4 => Self::Truncate(rest.read_option(ByteReader::read_position)?),
            5 => Self::Purge(rest.read_position()?),
            6 => {
                let vote = rest.read_option(ByteReader::read_ballot)?;
                rest.read_option(|rest| rest.take(16).map(drop))?;
                Self::State {
                    vote,
                    purged: rest.read_option(ByteReader::read_position)?,
                    last: rest.read_option(ByteReader::read_position)?,
                }
            }
            _ => return None,
        };
        rest.0.is_empty().then_some(record)
    }
}

/// Parses the index and the term in the name of a snapshot. The member may add anything after them.
fn parse_snapshot_name(path: &str) -> Option<(LogIndex, Term)> {
    let name = path.strip_circumfix("snap/", ".snap")?;
    let mut numbers = name.split('-').map(|text| u64::from_str_radix(text, 16).ok());
    Some((LogIndex(numbers.next()??), Term(numbers.next()??)))
}

/// Returns the chain at the end of a snapshot, if its hash is valid. The first frame begins with the chain in LEB128.
fn snapshot_chain_hash(bytes: &[u8]) -> Option<Chain> {
    let (content, hash) = bytes.split_last_chunk::<16>()?;
    if u128::from_le_bytes(*hash) != xxh3_128(content) {
        return None;
    }
    let mut rest = ByteReader(content);
    if rest.take(8)? != SNAPSHOT_MAGIC {
        return None;
    }
    let length = rest.u32()? as usize;
    rest.take(4)?;
    let mut about = ByteReader(rest.take(length)?);
    let mut chain = 0_u128;
    // 128 bits in groups of seven.
    for group in 0..19 {
        let byte = about.take(1)?[0];
        chain |= u128::from(byte & 0x7f) << (7 * group);
        if byte & 0x80 == 0 {
            return Some(Chain(chain));
        }
    }
    None
}

/// Parses numbers from a byte slice; none at its end.
struct ByteReader<'a>(&'a [u8]);

impl<'a> ByteReader<'a> {
    fn take(&mut self, length: usize) -> Option<&'a [u8]> {
        let (taken, rest) = self.0.split_at_checked(length)?;
        self.0 = rest;
        Some(taken)
    }

    fn take_array<const N: usize>(&mut self) -> Option<[u8; N]> {
        self.take(N)?.try_into().ok()
    }

    fn u32(&mut self) -> Option<u32> {
        self.take_array().map(u32::from_le_bytes)
    }

    fn u64(&mut self) -> Option<u64> {
        self.take_array().map(u64::from_le_bytes)
    }

    fn u128(&mut self) -> Option<u128> {
        self.take_array().map(u128::from_le_bytes)
    }

    fn read_position(&mut self) -> Option<Position> {
        Some(Position {
            index: LogIndex(self.u64()?),
            term: Term(self.u64()?),
            chain: Chain(self.u128()?),
        })
    }

    fn read_ballot(&mut self) -> Option<Ballot> {
        Some(Ballot {
            term: Term(self.u64()?),
            voted_for: MemberId(self.u64()?),
            committed: self.take(1)? == [1],
        })
    }

    fn read_option<T>(&mut self, value: impl FnOnce(&mut Self) -> Option<T>) -> Option<Option<T>> {
        match self.take(1)? {
            [0] => Some(None),
            [1] => value(self).map(Some),
            _ => None,
        }
    }
}
