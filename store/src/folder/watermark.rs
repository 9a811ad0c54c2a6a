//! The watermark, which records outside of the log how far it is durable: `member/watermark`.
//!
//! A log cannot tell that its own end is missing. So after each sync, and before it completes the callbacks, the writer
//! notes which batch is durable. The note is written but seldom synced, so it costs a put no second sync: it survives a
//! killed process at once, and a power loss from its next sync on. It is therefore always true but may be old: a log
//! that holds less was truncated, replaced by an older copy, or deleted.
//!
//! Two slots are written in turn, each in its own sector. A sector is assumed to be written atomically, so opening
//! fails if either slot is invalid.
//!
//! A slot is a magic with the format's version (8 bytes), a running number, the last durable batch, one more than the
//! last entry of the newest snapshot (8 bytes each, little-endian), the crc32c of that batch, and one of the slot. A
//! copy of the log may hold batches that were written and lost before they were durable; others have reused their
//! numbers since, and the checksums tell them apart.

use tribunal_env::{Disk, DiskFile, Env, OpenMode};

use super::FOLDER;
use crate::wal::WalError;

pub(crate) const PATH: &str = "member/watermark";
const UNFINISHED: &str = "member/unfinished-watermark";
const MAGIC: [u8; 8] = *b"TRIBWMK\x01";
const SLOT_BYTES: usize = 40;
/// One slot per sector, which a disk writes atomically.
const SLOT_DISTANCE: u64 = 512;

/// Maximum number of unsynced notes. One more sync for so many is not noticeable.
const NOTES_UNSYNCED_MAX: u32 = 256;

/// The known durable part of log and snapshots.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct DurablePoint {
    /// The last batch of the log.
    pub batch: u64,
    /// The checksum of that batch.
    pub mark: u32,
    /// One more than the index of the last entry in the newest snapshot; 0 without one.
    pub covered: u64,
}

impl DurablePoint {
    /// Combines both; no field ever decreases.
    fn merge(self, to: Self) -> Self {
        let later = if to.batch >= self.batch { to } else { self };
        Self {
            covered: self.covered.max(to.covered),
            ..later
        }
    }
}

/// The open watermark file.
pub struct Watermark<E: Env> {
    file: <E::Disk as Disk>::File,
    number: u64,
    reached: DurablePoint,
    unsynced: u32,
}

impl<E: Env> Watermark<E> {
    /// Opens the file; returns `None` if it does not exist.
    pub async fn open(env: &E) -> Result<Option<Self>, WalError> {
        let disk = env.disk();
        let names = disk.list(FOLDER).await.map_err(|e| WalError::io("list", FOLDER, &e))?;
        if !names.iter().any(|name| name == "watermark") {
            return Ok(None);
        }
        let read = async {
            let file = disk.open(PATH, OpenMode::Write).await?;
            let bytes = file.read_at(0, SLOT_DISTANCE as usize + SLOT_BYTES + 1).await?;
            Ok((file, bytes))
        };
        let (file, bytes) = read.await.map_err(|e| WalError::io("read", PATH, &e))?;
        let mut slots = Vec::new();
        for slot in [0, SLOT_DISTANCE as usize] {
            let content = bytes.get(slot..slot + SLOT_BYTES);
            let read = content.and_then(decode).ok_or_else(|| WalError::Corrupt {
                path: PATH.to_owned(),
                offset: slot as u64,
                what: "it does not say how far the log was durable".to_owned(),
            })?;
            slots.push(read);
        }
        let newest = slots.into_iter().max_by_key(|(number, _)| *number);
        let (number, reached) = newest.unwrap_or_default();
        Ok(Some(Self {
            file,
            number,
            reached,
            unsynced: 0,
        }))
    }

    /// Creates the file; durable when it returns.
    pub async fn create(env: &E, reached: DurablePoint) -> Result<Self, WalError> {
        let disk = env.disk();
        let names = disk.list(FOLDER).await.map_err(|e| WalError::io("list", FOLDER, &e))?;
        let create = async {
            if names.iter().any(|name| name == "unfinished-watermark") {
                disk.remove(UNFINISHED).await?;
            }
            let file = disk.open(UNFINISHED, OpenMode::Create).await?;
            let mut both = encode(0, reached);
            both.resize(SLOT_DISTANCE as usize, 0);
            both.extend_from_slice(&encode(1, reached));
            file.write_at(0, both.into()).await?;
            file.sync_data().await?;
            disk.rename(UNFINISHED, PATH).await?;
            disk.sync_dir(FOLDER).await?;
            Ok(file)
        };
        let file = create.await.map_err(|e| WalError::io("create", PATH, &e))?;
        Ok(Self {
            file,
            number: 1,
            reached,
            unsynced: 0,
        })
    }

    /// The known durable part of log and snapshots.
    pub fn reached(&self) -> DurablePoint {
        self.reached
    }

    /// Number of the last note.
    pub fn number(&self) -> u64 {
        self.number
    }

    /// Notes a start of the member, durably: every later copy is newer than all earlier ones.
    pub async fn start(&mut self, reached: DurablePoint) -> Result<(), WalError> {
        self.write(self.reached.merge(reached)).await?;
        self.sync().await
    }

    /// Notes what is durable now.
    pub async fn raise(&mut self, to: DurablePoint) -> Result<(), WalError> {
        let reached = self.reached.merge(to);
        if reached == self.reached {
            return Ok(());
        }
        self.write(reached).await
    }

    async fn write(&mut self, reached: DurablePoint) -> Result<(), WalError> {
        self.number += 1;
        self.reached = reached;
        let slot = self.number % 2 * SLOT_DISTANCE;
        let written = self.file.write_at(slot, encode(self.number, reached).into()).await;
        written.map_err(|e| WalError::io("write", PATH, &e))?;
        self.unsynced += 1;
        Ok(())
    }

    /// Returns true if a power loss would take so many notes that a sync is due.
    pub(crate) fn is_sync_due(&self) -> bool {
        self.unsynced >= NOTES_UNSYNCED_MAX
    }

    /// Makes the notes durable.
    pub async fn sync(&mut self) -> Result<(), WalError> {
        if self.unsynced > 0 {
            let synced = self.file.sync_data().await;
            synced.map_err(|e| WalError::io("sync", PATH, &e))?;
            self.unsynced = 0;
        }
        Ok(())
    }
}

fn encode(number: u64, reached: DurablePoint) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    for field in [number, reached.batch, reached.covered] {
        bytes.extend_from_slice(&field.to_le_bytes());
    }
    bytes.extend_from_slice(&reached.mark.to_le_bytes());
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(slot: &[u8]) -> Option<(u64, DurablePoint)> {
    let (content, checksum) = slot.split_last_chunk::<4>()?;
    let (numbers, mark) = content.strip_prefix(&MAGIC)?.split_last_chunk::<4>()?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) {
        return None;
    }
    let mut fields = numbers.as_chunks::<8>().0.iter().map(|field| {
        let field = field.first_chunk::<8>().copied().unwrap_or_default();
        u64::from_le_bytes(field)
    });
    let number = fields.next()?;
    let batch = fields.next()?;
    let covered = fields.next()?;
    let mark = u32::from_le_bytes(*mark);
    Some((number, DurablePoint { batch, mark, covered }))
}
