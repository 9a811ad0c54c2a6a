//! The metadata of a snapshot (`store/src/wal/format.md`).

use std::collections::{BTreeMap, BTreeSet};
use std::io;

use serde::{Deserialize, Serialize};
use tribunal_env::Env;
use tribunal_history::{LogIndex, Term};

use super::countdowns::SavedCountdowns;
use crate::consensus::divergence::log_digest::{LogCheckpoints, LogDigest};
use crate::consensus::types::{LogId, SnapshotMeta};
use crate::consensus::wire::{MemberDetails, take_trailer};
use crate::wal::snapshot::StoredSnapshot;
use crate::wal::{Chain, Position};

/// Metadata of a snapshot; its chunks hold the state.
#[derive(Serialize, Deserialize)]
pub(super) struct SnapshotHeader {
    /// The log's hash chain at the last entry. It comes first, so that a reader can find it that knows no other field.
    pub chain: Chain,
    pub meta: SnapshotMeta,
    /// Ids of the members that were removed.
    pub removed: BTreeSet<u64>,
}

/// The metadata that later versions append to [`SnapshotHeader`]. A field is empty if the snapshot lacks it.
#[derive(Default)]
pub(in crate::consensus) struct HeaderExtensions {
    pub checkpoints: LogCheckpoints,
    /// The members whose quota has raised an alarm.
    pub quota_alarms: BTreeSet<u64>,
    /// The names and client URLs in the log, by member.
    pub published: BTreeMap<u64, MemberDetails>,
    pub countdowns: SavedCountdowns,
}

/// Reads a snapshot's metadata.
pub(super) fn read_header<E: Env>(stored: &StoredSnapshot<E>) -> Result<(SnapshotHeader, HeaderExtensions), io::Error> {
    let malformed = |error| invalid_snapshot_error("metadata", &error);
    let (header, mut rest) = postcard::take_from_bytes(stored.meta()).map_err(malformed)?;
    let extensions = HeaderExtensions {
        checkpoints: take_trailer(&mut rest).map_err(malformed)?,
        quota_alarms: take_trailer(&mut rest).map_err(malformed)?,
        published: take_trailer(&mut rest).map_err(malformed)?,
        countdowns: take_trailer(&mut rest).map_err(malformed)?,
    };
    Ok((header, extensions))
}

/// Encodes a snapshot's metadata.
pub(in crate::consensus) fn encode_header(
    meta: SnapshotMeta,
    chain: Chain,
    removed: BTreeSet<u64>,
    extensions: &HeaderExtensions,
) -> Result<Vec<u8>, io::Error> {
    let header = SnapshotHeader { chain, meta, removed };
    let HeaderExtensions {
        checkpoints,
        quota_alarms,
        published,
        countdowns,
    } = extensions;

    // Empty fields at the end are omitted, so that the snapshot is identical to the one that an earlier version writes.
    let bytes = match (quota_alarms.is_empty(), published.is_empty()) {
        _ if !countdowns.is_empty() => postcard::to_vec(&(header, checkpoints, quota_alarms, published, countdowns)),
        (_, false) => postcard::to_vec(&(header, checkpoints, quota_alarms, published)),
        (false, true) => postcard::to_vec(&(header, checkpoints, quota_alarms)),
        (true, true) => postcard::to_vec(&(header, checkpoints)),
    };
    bytes.map_err(io::Error::other)
}

/// Returns the committed log that a snapshot describes.
pub(in crate::consensus) fn log_digest_of<E: Env>(stored: &StoredSnapshot<E>) -> Result<LogDigest, io::Error> {
    let (SnapshotHeader { chain, meta, .. }, HeaderExtensions { checkpoints, .. }) = read_header(stored)?;
    let last = meta.last_log_id.map(|last| log_id_to_position(last, chain));
    Ok(LogDigest { checkpoints, last })
}

pub(super) fn invalid_snapshot_error(what: &str, error: &dyn std::fmt::Display) -> io::Error {
    io::Error::new(io::ErrorKind::InvalidData, format!("a snapshot's {what}: {error}"))
}

pub(super) fn log_id_to_position(last: LogId, chain: Chain) -> Position {
    Position {
        index: LogIndex(last.index),
        term: Term(last.leader_id.term),
        chain,
    }
}
