//! Binary format of segments and batches, and detection of torn writes.
//!
//! A segment is a head of 32 bytes (magic with the format's version, segment number, number of its first batch, four
//! zero bytes, crc32c), then batches, then zeros. A batch is a head of 24 bytes (magic, length of the rest, batch
//! number, crc32c, four bytes `ff`), records, and an end mark `ff`.
//!
//! A write torn by a crash leaves zeros where bytes are missing, because the segment was extended before: a suffix of
//! the batch, or whole sectors of it. Both marks exist so that a single flipped bit is never mistaken for that: a
//! missing mark is `00`, which is eight flips away. A batch is written only after the previous one is durable, so a bad
//! batch followed by a good one is damage, not a torn write.
//!
//! ```text
//! head | batch 1 | batch 2 | 0000000 | 000    intact
//! head | batch 1 | bat0000 | 0000000 | 000    torn write: batch 2 is dropped
//! head | batch 1 | bat0000 | batch 3 | 000    damage: batch 2 was durable, so recovery fails
//! ```

use super::Record;

/// First bytes of a segment; the last one is the format's version.
pub const MAGIC: [u8; 8] = *b"TRIBWAL\x01";
/// Length of a segment's head in bytes.
pub const SEGMENT_HEAD_BYTES: usize = 32;
/// Length of a batch's head in bytes.
pub(crate) const BATCH_HEAD_BYTES: usize = 24;
/// Length of a batch's end mark in bytes.
pub(crate) const BATCH_END_BYTES: usize = 1;

const BATCH_MAGIC: [u8; 4] = *b"WbAt";
const HEAD_MARK: [u8; 4] = [0xff; 4];
const END_MARK: u8 = 0xff;
/// The smallest unit that a disk writes atomically.
const SECTOR_BYTES: usize = 512;

/// Encodes the head of a segment.
pub(crate) fn segment_head(segment: u64, first_batch: u64) -> [u8; SEGMENT_HEAD_BYTES] {
    let mut head = [0; SEGMENT_HEAD_BYTES];
    head[..8].copy_from_slice(&MAGIC);
    head[8..16].copy_from_slice(&segment.to_le_bytes());
    head[16..24].copy_from_slice(&first_batch.to_le_bytes());
    let checksum = crc32c::crc32c(&head[..28]);
    head[28..].copy_from_slice(&checksum.to_le_bytes());
    head
}

/// The result of reading a segment's head.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Head {
    /// The head is valid.
    Valid {
        /// Number of the segment.
        segment: u64,
        /// Number of the segment's first batch.
        first_batch: u64,
    },
    /// The head has another format version.
    Version(u8),
    /// The bytes are not a head.
    Invalid,
}

/// Decodes the head of a segment.
pub(crate) fn read_segment_head(bytes: &[u8]) -> Head {
    let Some(head) = bytes.first_chunk::<SEGMENT_HEAD_BYTES>() else {
        return Head::Invalid;
    };
    if u32_at(head, 28) != crc32c::crc32c(&head[..28]) || head[..7] != MAGIC[..7] {
        return Head::Invalid;
    }
    if head[7] != MAGIC[7] {
        return Head::Version(head[7]);
    }

    Head::Valid {
        segment: u64_at(head, 8),
        first_batch: u64_at(head, 16),
    }
}

/// Starts a batch in `out`; returns the offset that [`end_batch`] needs.
pub(crate) fn begin_batch(out: &mut Vec<u8>) -> usize {
    let start = out.len();
    out.extend_from_slice(&[0; BATCH_HEAD_BYTES]);
    start
}

/// Ends the batch that [`begin_batch`] started at `start`.
pub(crate) fn end_batch(out: &mut Vec<u8>, start: usize, number: u64) {
    out.push(END_MARK);
    let length = out.len() - start - BATCH_HEAD_BYTES;
    let length = u32::try_from(length).unwrap_or_else(|_| panic!("a batch of {length} bytes"));

    let head = &mut out[start..start + BATCH_HEAD_BYTES];
    head[..4].copy_from_slice(&BATCH_MAGIC);
    head[4..8].copy_from_slice(&length.to_le_bytes());
    head[8..16].copy_from_slice(&number.to_le_bytes());
    let checksum = crc32c::crc32c(&head[..16]);
    head[16..20].copy_from_slice(&checksum.to_le_bytes());
    head[20..].copy_from_slice(&HEAD_MARK);
}

/// The content of a segment.
#[derive(Debug)]
pub struct Scan {
    /// The records with their offsets.
    pub records: Vec<(usize, Record)>,
    /// The offset of the next batch.
    pub end: usize,
    /// Number of the next batch.
    pub next_batch: u64,
    /// True if a torn batch was dropped at `end`.
    pub torn: bool,
    /// The offset of each batch.
    starts: Vec<usize>,
}

impl Scan {
    /// Returns the checksum of a batch, or `None` if the segment does not hold it.
    pub(crate) fn mark(&self, bytes: &[u8], batch: u64) -> Option<u32> {
        let first = self.next_batch.checked_sub(self.starts.len() as u64)?;
        let index = usize::try_from(batch.checked_sub(first)?).ok()?;
        let start = *self.starts.get(index)?;
        let end = self.starts.get(index + 1).copied().unwrap_or(self.end);
        bytes.get(start..end).map(mark)
    }
}

/// Returns the checksum of a whole batch, which identifies its content.
pub fn mark(batch: &[u8]) -> u32 {
    crc32c::crc32c(batch)
}

/// Damage that makes a segment unreadable.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Damage {
    /// The offset of the damage.
    pub offset: usize,
    /// The kind of damage.
    pub what: &'static str,
}

/// Reads the batches of a segment (`bytes` is the whole file). A torn batch is accepted only if `last` says that no
/// segment follows.
pub fn scan(bytes: &[u8], first_batch: u64, last: bool) -> Result<Scan, Damage> {
    let (scan, damage) = scan_batches(bytes, first_batch, last);
    damage.map_or(Ok(scan), Err)
}

/// Like [`scan`], but treats damage and everything after it as a torn write. Recovery does that only with the planted
/// defect `recovery-stops-at-corruption`.
pub(crate) fn scan_up_to_damage(bytes: &[u8], first_batch: u64) -> Scan {
    let (mut scan, damage) = scan_batches(bytes, first_batch, true);
    scan.torn |= damage.is_some();
    scan
}

/// Planted defect `torn-record-accepted`: accepts the readable part of the torn batch, whatever its checksums say.
pub(crate) fn accept_torn(bytes: &[u8], scan: &mut Scan) {
    let Some((_, length)) = batch_at(bytes, scan.end) else {
        return;
    };

    let body = scan.end + BATCH_HEAD_BYTES;
    let end = bytes.len().min(body + length);
    let mut at = body;
    while let Ok((record, length)) = Record::decode_unchecked(&bytes[at..end]) {
        scan.records.push((at, record));
        at += length;
    }

    scan.starts.push(scan.end);
    scan.end = end;
    scan.torn = false;
    scan.next_batch += 1;
}

/// Reads batches up to the end, or up to the damage.
fn scan_batches(bytes: &[u8], first_batch: u64, is_last_segment: bool) -> (Scan, Option<Damage>) {
    let mut scan = Scan {
        records: Vec::new(),
        end: SEGMENT_HEAD_BYTES,
        next_batch: first_batch,
        torn: false,
        starts: Vec::new(),
    };

    // Searches for the end of the data once, instead of once per batch.
    let data_end = data_end(bytes);
    while scan.end < data_end {
        let start = scan.end;
        match batch_at(bytes, start) {
            Some((number, length)) if number == scan.next_batch => {
                let body = start + BATCH_HEAD_BYTES;
                let end = body + length;
                let records_before = scan.records.len();
                match add_records(bytes, body, end, &mut scan.records) {
                    Ok(()) => {
                        scan.starts.push(start);
                        scan.end = end;
                        scan.next_batch += 1;
                    }
                    Err(damage) => {
                        // A batch is atomic, so drop the records that were read before the damage.
                        scan.records.truncate(records_before);
                        // Only the final write can be torn. A bad batch before a valid one was durable, so it is
                        // damage.
                        if is_last_segment && !has_later_batch(bytes, end, number) && may_be_torn(bytes, body, end) {
                            scan.torn = true;
                            break;
                        }
                        return (scan, Some(damage));
                    }
                }
            }
            Some(_) => {
                let what = "a batch is missing";
                return (scan, Some(Damage { offset: start, what }));
            }
            None => {
                // Without a valid head the batch's length is unknown, so a later batch may begin at any byte.
                let looks_torn = may_be_torn(bytes, start, start + BATCH_HEAD_BYTES);
                if is_last_segment && looks_torn && !has_later_batch(bytes, start + 1, scan.next_batch) {
                    scan.torn = true;
                    break;
                }
                let what = "the head of a batch is wrong";
                return (scan, Some(Damage { offset: start, what }));
            }
        }
    }

    (scan, None)
}

/// Returns the offset of the zeros at the end of `bytes`. Most of a fresh segment is zeros, so they are skipped in
/// pages.
fn data_end(bytes: &[u8]) -> usize {
    const ZEROS: [u8; 4096] = [0; 4096];
    let mut end = bytes.len();
    while end >= ZEROS.len() && bytes[end - ZEROS.len()..end] == ZEROS {
        end -= ZEROS.len();
    }
    bytes[..end].iter().rposition(|&byte| byte != 0).map_or(0, |at| at + 1)
}

/// Returns the number and length of the batch whose head is at `start`.
fn batch_at(bytes: &[u8], start: usize) -> Option<(u64, usize)> {
    let head = bytes.get(start..)?.first_chunk::<BATCH_HEAD_BYTES>()?;
    let is_valid =
        head[..4] == BATCH_MAGIC && head[20..] == HEAD_MARK && u32_at(head, 16) == crc32c::crc32c(&head[..16]);
    is_valid.then(|| (u64_at(head, 8), u32_at(head, 4) as usize))
}

/// Reads the records between `body` and the end mark before `end`.
fn add_records(bytes: &[u8], body: usize, end: usize, records: &mut Vec<(usize, Record)>) -> Result<(), Damage> {
    let damage = |offset, what| Damage { offset, what };
    let content = bytes.get(body..end).ok_or(damage(body, "a batch is cut"))?;
    let (&mark, content) = content.split_last().ok_or(damage(body, "a batch has no end mark"))?;

    let mut at = 0;
    while at < content.len() {
        let (record, length) = Record::decode(&content[at..]).map_err(|what| damage(body + at, what))?;
        records.push((body + at, record));
        at += length;
    }

    if mark != END_MARK {
        return Err(damage(end - 1, "the end mark of a batch is wrong"));
    }
    Ok(())
}

/// Returns true if a write of `start..end` may be torn: its last byte, which is never zero, is missing, or its part of
/// one sector is.
fn may_be_torn(bytes: &[u8], start: usize, end: usize) -> bool {
    if bytes.len() < end || bytes[end - 1] == 0 {
        return true;
    }

    let mut from = start;
    while from < end {
        let to = end.min((from / SECTOR_BYTES + 1) * SECTOR_BYTES);
        if bytes[from..to].iter().all(|&byte| byte == 0) {
            return true;
        }
        from = to;
    }
    false
}

/// Returns true if a batch with a higher number than `number` begins at or after `from`.
fn has_later_batch(bytes: &[u8], from: usize, number: u64) -> bool {
    let from = from.min(bytes.len());
    bytes[from..]
        .windows(BATCH_MAGIC.len())
        .enumerate()
        .filter(|(_, window)| *window == BATCH_MAGIC)
        .any(|(at, _)| batch_at(bytes, from + at).is_some_and(|(found, _)| found > number))
}

fn u32_at(bytes: &[u8], at: usize) -> u32 {
    u32::from_le_bytes([bytes[at], bytes[at + 1], bytes[at + 2], bytes[at + 3]])
}

fn u64_at(bytes: &[u8], at: usize) -> u64 {
    u64::from(u32_at(bytes, at)) | u64::from(u32_at(bytes, at + 4)) << 32
}
