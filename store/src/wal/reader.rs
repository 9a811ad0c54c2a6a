//! Reads entries back from the segments of an open log.

use std::collections::BTreeMap;

use bytes::Bytes;
use tribunal_env::{Disk as _, Env, OpenMode};
use tribunal_history::LogIndex;

use super::frame::{self, Head};
use super::recovery::{read_all, segment_path};
use super::{Entry, FOLDER, Position, Record, Wal, WalError};

/// Finds entries by their position. It keeps the last segment that it has read, since readers move forward.
#[derive(Default)]
pub(crate) struct EntryReader {
    entries: BTreeMap<LogIndex, Entry>,
}

impl EntryReader {
    /// Returns the payload of an entry that was written and not purged.
    pub(crate) async fn read_payload<E: Env>(
        &mut self,
        env: &E,
        wal: &Wal<E>,
        position: Position,
    ) -> Result<Bytes, WalError> {
        let mut segments = wal.segments_reaching(position.index).into_iter();
        loop {
            // After a truncation, several records have the same index. The hash chain tells them apart.
            if let Some(entry) = self.entries.get(&position.index)
                && entry.position == position
            {
                return Ok(entry.payload.clone());
            }

            let Some(segment) = segments.next() else {
                return Err(WalError::Corrupt {
                    path: FOLDER.to_owned(),
                    offset: 0,
                    what: format!("entry {} is missing from its segment", position.index),
                });
            };
            self.entries.clear();
            self.entries = read_segment(env, segment).await?;
        }
    }
}

async fn read_segment<E: Env>(env: &E, segment: u64) -> Result<BTreeMap<LogIndex, Entry>, WalError> {
    let path = segment_path(segment);
    let file = env.disk().open(&path, OpenMode::Read).await;
    let file = file.map_err(|error| WalError::io("open", &path, &error))?;
    let bytes = read_all(&file, &path).await?;

    let decode = move || {
        let Head::Valid { first_batch, .. } = frame::read_segment_head(&bytes) else {
            return BTreeMap::new();
        };
        // The writer may be in the middle of a batch. Damage before a wanted entry shows as its absence.
        let records = frame::scan_up_to_damage(&bytes, first_batch).records;
        let mut entries = BTreeMap::new();
        for (_, record) in records {
            if let Record::Entry(entry) = record {
                entries.insert(entry.position.index, entry);
            }
        }
        entries
    };
    Ok(env.offload(decode).await)
}
