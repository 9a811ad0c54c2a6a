//! Recovery of the log's state from its segment files.
//!
//! Recovery is a fold: [`LogImage::apply`] is called with each record in the order in which it was written, and the
//! result is what the node knew at its last sync. The writer runs the same fold, so the state at the start of a segment
//! is what recovery would find.
//!
//! ```text
//! record             entries afterward
//! entries 0, 1, 2    0 1 2
//! truncate after 1   0 1
//! entry 2'           0 1 2'
//! purge up to 0      1 2'
//! ```

use std::collections::VecDeque;

use tribunal_env::{Disk, DiskFile, Env, OpenMode};
use tribunal_history::{LogIndex, Term};

use super::frame::{self, Damage, Head, SEGMENT_HEAD_BYTES, Scan};
use super::record::State;
use super::{Ballot, Entry, FOLDER, Position, Record, WalError, chain};
use crate::defect::{Defect, Defects};
use crate::folder::DurablePoint;
use crate::points;

/// The result of applying a log's records.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct LogImage {
    /// The last vote.
    pub vote: Option<Ballot>,
    /// The last commit point that was written; a hint, which is true but may be old.
    pub committed: Option<(LogIndex, Term)>,
    /// The last purged entry.
    pub purged: Option<Position>,
    /// The last entry, which may be the last purged one.
    pub last: Option<Position>,
    /// The remaining entries, without gaps.
    pub entries: VecDeque<Entry>,
}

impl LogImage {
    /// Returns the state without the entries.
    pub fn state(&self) -> State {
        State {
            vote: self.vote,
            committed: self.committed,
            purged: self.purged,
            last: self.last,
        }
    }

    /// Applies the next record of the log. An error says how it contradicts the earlier ones.
    pub fn apply(&mut self, record: Record) -> Result<(), String> {
        match record {
            Record::Entry(entry) => {
                let Position {
                    index,
                    term,
                    chain: found,
                } = entry.position;
                let before = self.last.map(|last| last.chain).unwrap_or_default();
                self.advance_end(entry.position)?;
                if chain(before, term, index, &entry.payload) != found {
                    return Err(format!("the hash chain breaks at entry {index}"));
                }
                self.entries.push_back(entry);
            }
            Record::Vote(ballot) => self.vote = Some(ballot),
            Record::Committed { index, term } => self.committed = Some((index, term)),
            Record::Truncate(after) => {
                while self
                    .entries
                    .back()
                    .is_some_and(|entry| after.is_none_or(|after| entry.position.index > after.index))
                {
                    self.entries.pop_back();
                }

                // The check needs a remaining entry. `after` may be purged, and the writer's image holds no entries.
                let kept = self.entries.back().map(|entry| entry.position);
                if kept.is_some() && kept != after {
                    return Err(format!("truncation to {after:?} leaves {kept:?}"));
                }
                self.last = after;
            }
            Record::Purge(upto) => {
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
            Record::State(state) => {
                // The commit point may be newer than that of the records before, since no sync is made for it.
                let State {
                    vote,
                    committed,
                    purged,
                    last,
                } = state;

                // The oldest segment initializes the state. Each later one must agree with the records before it.
                if *self != Self::default() && (self.vote, self.purged, self.last) != (vote, purged, last) {
                    return Err(format!(
                        "the segment starts from {state:?}, but {:?} came before",
                        self.state()
                    ));
                }

                self.vote = vote;
                self.committed = committed;
                self.purged = purged;
                self.last = last;
            }
        }
        Ok(())
    }
}

impl LogImage {
    /// Like [`LogImage::apply`], for a node with planted defects.
    fn apply_with_defects(&mut self, record: Record, defects: &Defects) -> Result<(), String> {
        match record {
            Record::Entry(entry) if defects.contains(&Defect::TruncationNotLogged) => self.overwrite_entry(entry),
            Record::Entry(entry) if defects.contains(&Defect::TornRecordAccepted) => self.append_unchecked(entry),
            Record::State(state) if defects.contains(&Defect::TruncationNotLogged) && self.last.is_some() => {
                self.vote = state.vote;
                self.committed = state.committed;
                self.purged = state.purged;
                Ok(())
            }
            record => self.apply(record),
        }
    }

    /// Planted defect `truncation-not-logged`: an entry replaces the one with its index, and leaves the later ones in
    /// place.
    fn overwrite_entry(&mut self, entry: Entry) -> Result<(), String> {
        let index = entry.position.index;
        let taken = self.entries.iter_mut().find(|other| other.position.index == index);
        match taken {
            Some(slot) => *slot = entry,
            None => return self.apply(Record::Entry(entry)),
        }
        self.last = self.entries.back().map(|entry| entry.position);
        Ok(())
    }

    /// Moves the log's end to the next entry.
    pub(super) fn advance_end(&mut self, to: Position) -> Result<(), String> {
        if let Some(last) = self.last
            && to.index.0 != last.index.0 + 1
        {
            return Err(format!("entry {} follows entry {}", to.index, last.index));
        }
        self.last = Some(to);
        Ok(())
    }

    /// Planted defect `torn-record-accepted`: appends an entry without checking its hash chain.
    fn append_unchecked(&mut self, entry: Entry) -> Result<(), String> {
        self.advance_end(entry.position)?;
        self.entries.push_back(entry);
        Ok(())
    }

    /// Describes the gap between the last purged entry and the first one in the log, left by missing segments.
    fn describe_missing_prefix(&self) -> Option<String> {
        let next = self.purged.map_or(0, |purged| purged.index.0 + 1);
        let first = match self.entries.front() {
            Some(entry) => entry.position.index.0,
            None => self.last.map_or(0, |last| last.index.0 + 1),
        };
        (first != next)
            .then(|| format!("entry {next} is missing: the log starts with {first}, a segment before it is gone"))
    }
}

#[derive(Clone, Copy, Debug)]
pub(super) struct SegmentInfo {
    /// Number of the segment.
    pub number: u64,
    /// The highest entry in the segment.
    pub index_max: Option<LogIndex>,
    /// Size of the file in bytes.
    pub size: u64,
}

/// The recovered log.
pub(super) struct RecoveredLog<F> {
    /// The state and entries.
    pub image: LogImage,
    /// All segments, the active one last; empty for an empty log.
    pub segments: Vec<SegmentInfo>,
    /// File, size, and offset of the next batch.
    pub active: Option<(F, u64, u64)>,
    /// Number of the next batch.
    pub next_batch: u64,
    /// The checksum of the last batch ([`frame::mark`]).
    pub mark: u32,
}

pub(super) fn segment_path(segment: u64) -> String {
    format!("{FOLDER}/{segment:016x}.wal")
}

/// Reads all segments and removes what a crash left incomplete. Changes nothing if the log ends before the watermark's
/// batch (`reached`), or has another batch in its place.
pub(super) async fn recover<E: Env>(
    env: &E,
    defects: &Defects,
    reached: DurablePoint,
) -> Result<RecoveredLog<<E::Disk as Disk>::File>, WalError> {
    let disk = env.disk();
    disk.create_dir(FOLDER)
        .await
        .map_err(|e| WalError::io("create", FOLDER, &e))?;
    let mut numbers = segment_numbers(disk).await?;

    let mut recovered = RecoveredLog {
        image: LogImage::default(),
        segments: Vec::new(),
        active: None,
        next_batch: 1,
        mark: 0,
    };
    let torn_segment = pop_torn_segment(disk, &mut numbers).await?;

    let last = numbers.last().copied();
    let too_short = |found| WalError::Short {
        found,
        reached: reached.batch,
    };
    if last.is_none() && reached.batch > 0 {
        return Err(too_short(0));
    }

    for (index, &number) in numbers.iter().enumerate() {
        let path = segment_path(number);
        let corrupt = |offset: usize, what: String| WalError::Corrupt {
            path: path.clone(),
            offset: offset as u64,
            what,
        };
        if index > 0 && number != numbers[index - 1] + 1 {
            return Err(corrupt(0, format!("segment {:x} before it is missing", number - 1)));
        }

        let is_last = last == Some(number);
        let file = disk
            .open(&path, OpenMode::Write)
            .await
            .map_err(|e| WalError::io("open", &path, &e))?;
        let bytes = read_all(&file, &path).await?;

        // The head must match the file's name, and continue the batch numbers of the previous segment.
        match frame::read_segment_head(&bytes) {
            Head::Valid { segment, first_batch } => {
                if segment != number {
                    return Err(corrupt(8, format!("the head is that of segment {segment:x}")));
                }
                if index > 0 && first_batch != recovered.next_batch {
                    let expected = recovered.next_batch;
                    return Err(corrupt(
                        16,
                        format!("it starts with batch {first_batch}, expected {expected}"),
                    ));
                }
                recovered.next_batch = first_batch;
            }
            Head::Version(found) => {
                let expected = frame::MAGIC[7];
                return Err(WalError::Version { path, found, expected });
            }
            Head::Invalid => return Err(corrupt(0, "the head of the segment is wrong".to_owned())),
        }

        let mut scan = frame::scan(&bytes, recovered.next_batch, is_last);
        if is_last && !defects.is_empty() {
            scan = apply_planted_defects(scan, &bytes, recovered.next_batch, defects);
        }
        let scan = scan.map_err(|damage| corrupt(damage.offset, damage.what.to_owned()))?;

        let found = scan.next_batch - 1;
        // The watermark proves that this batch was durable, so its absence is data loss and not a torn write.
        if is_last && found < reached.batch {
            return Err(too_short(found));
        }
        if scan
            .mark(&bytes, reached.batch)
            .is_some_and(|mark| mark != reached.mark)
        {
            let what = "it has another batch in the place of the last one that was durable: the log is an older copy";
            return Err(corrupt(0, what.to_owned()));
        }

        // If a crash tore this segment's first batch, the checksum from the previous segment still applies.
        if let Some(mark) = scan.mark(&bytes, found) {
            recovered.mark = mark;
        }

        let size = bytes.len() as u64;
        // A segment is large, and the next steps wait for the disk.
        drop(bytes);
        recovered.next_batch = scan.next_batch;

        // Replay the segment's records.
        let mut segment = SegmentInfo {
            number,
            index_max: None,
            size,
        };
        for (offset, record) in scan.records {
            if let Record::Entry(entry) = &record {
                segment.index_max = segment.index_max.max(Some(entry.position.index));
            }
            let applied = if defects.is_empty() {
                recovered.image.apply(record)
            } else {
                recovered.image.apply_with_defects(record, defects)
            };
            applied.map_err(|what| corrupt(offset, what))?;
        }
        recovered.segments.push(segment);

        // The writer continues in the last segment, after its last complete batch.
        if is_last {
            let end = scan.end as u64;
            if scan.torn {
                points::maybe_crash(env, points::RECOVERY_BEFORE_REPAIR);
                let repair = async {
                    // Shrinking and regrowing zeroes the torn bytes, so that they cannot mix with the next batch.
                    file.set_len(end).await?;
                    file.set_len(size.max(end)).await?;
                    file.sync_data().await
                };
                repair
                    .await
                    .map_err(|e| WalError::io("cut the torn end of", &path, &e))?;
            }

            // The previous process may have died before its sync, while the system still shows what it wrote. That must
            // be made durable now, or this member would report entries that the next power failure loses.
            if !scan.torn {
                file.sync_data().await.map_err(|e| WalError::io("sync", &path, &e))?;
            }
            disk.sync_dir(FOLDER)
                .await
                .map_err(|e| WalError::io("sync", FOLDER, &e))?;
            recovered.active = Some((file, size.max(end), end));
        }
    }

    // This check needs the whole log: the purge that explains a missing prefix may be in any segment.
    if let Some(what) = recovered.image.describe_missing_prefix() {
        let first = numbers.first().copied().unwrap_or_default();
        let path = segment_path(first);
        return Err(WalError::Corrupt { path, offset: 0, what });
    }

    // The torn segment is deleted only now that the rest of the log is known to be valid.
    if let Some(path) = torn_segment {
        let remove = async {
            disk.remove(&path).await?;
            disk.sync_dir(FOLDER).await
        };
        remove
            .await
            .map_err(|e| WalError::io("remove the unfinished", &path, &e))?;
    }

    Ok(recovered)
}

/// Planted defects `torn-record-accepted` and `recovery-stops-at-corruption`: reinterprets the last segment.
fn apply_planted_defects(
    scan: Result<Scan, Damage>,
    bytes: &[u8],
    first_batch: u64,
    defects: &Defects,
) -> Result<Scan, Damage> {
    match scan {
        Ok(mut scan) if scan.torn && defects.contains(&Defect::TornRecordAccepted) => {
            frame::accept_torn(bytes, &mut scan);
            Ok(scan)
        }
        Err(_) if defects.contains(&Defect::RecoveryStopsAtCorruption) => {
            Ok(frame::scan_up_to_damage(bytes, first_batch))
        }
        scan => scan,
    }
}

/// Returns the numbers of the existing segments. Files with other names are ignored: if one of them were a segment,
/// recovery would notice the gap, or the missing end of the log.
async fn segment_numbers<D: Disk>(disk: &D) -> Result<Vec<u64>, WalError> {
    let names = disk.list(FOLDER).await.map_err(|e| WalError::io("list", FOLDER, &e))?;
    Ok(names.iter().filter_map(|name| segment_number(name)).collect())
}

/// Returns the number of the segment with this file name.
pub(crate) fn segment_number(name: &str) -> Option<u64> {
    let digits = name.strip_suffix(".wal").filter(|digits| digits.len() == 16)?;
    let number = u64::from_str_radix(digits, 16).ok()?;
    (format!("{number:016x}") == digits).then_some(number)
}

/// Pops the last segment from `numbers` if its head is torn and nothing follows, and returns its path. None of it was
/// reported as durable, since the first sync of a segment covers its head.
async fn pop_torn_segment<D: Disk>(disk: &D, numbers: &mut Vec<u64>) -> Result<Option<String>, WalError> {
    let Some(&number) = numbers.last() else {
        return Ok(None);
    };

    let path = segment_path(number);
    let file = disk
        .open(&path, OpenMode::Read)
        .await
        .map_err(|e| WalError::io("open", &path, &e))?;
    let head = file.read_at(0, SEGMENT_HEAD_BYTES).await;
    let head = head.map_err(|e| WalError::io("read", &path, &e))?;
    if frame::read_segment_head(&head) != Head::Invalid {
        return Ok(None);
    }

    let bytes = read_all(&file, &path).await?;
    if bytes.iter().skip(SEGMENT_HEAD_BYTES).any(|&byte| byte != 0) {
        return Ok(None);
    }

    numbers.pop();
    Ok(Some(path))
}

pub(super) async fn read_all<F: DiskFile>(file: &F, path: &str) -> Result<bytes::Bytes, WalError> {
    let length = file.len().await.map_err(|e| WalError::io("measure", path, &e))?;
    let length = usize::try_from(length).unwrap_or(usize::MAX);
    file.read_at(0, length)
        .await
        .map_err(|e| WalError::io("read", path, &e))
}

/// Returns the term of a vote, or 0 before the first one.
pub(super) fn term_of(vote: Option<Ballot>) -> Term {
    vote.map(|ballot| ballot.term).unwrap_or_default()
}
