//! The manifest, which names the directory's owner: `member/identity`.
//!
//! The file is a magic with the format's version (8 bytes), the ids of the cluster, the member and the directory (8
//! bytes each, little-endian), the number of the watermark's note at the member's last start (8 bytes), one byte that
//! is 1 once the member has begun, the length of its name (2 bytes) and the name, then the id and the directory id of
//! each other known member (8 bytes each), and a crc32c of all that. It is written under a temporary name, synced and
//! renamed. Version 1 ends after the member's id.
//!
//! Version 3 has the roster after the name: its origin, the number of its directories, and each member with its
//! directory (8 bytes each). It is written only if there is a roster, which an earlier version must not ignore.

use std::collections::BTreeMap;

use tribunal_env::{Disk, DiskFile, OpenMode};
use tribunal_history::MemberId;

use super::{FOLDER, Roster};
use crate::consensus::Identity;
use crate::wal::WalError;
use crate::wal::record::{take, take_u64};

/// Path of the file.
pub const PATH: &str = "member/identity";
const UNFINISHED: &str = "member/unfinished";
const MAGIC: [u8; 7] = *b"TRIBMEM";
const VERSION_WITHOUT_ROSTER: u8 = 2;
const VERSION_WITH_ROSTER: u8 = 3;
/// Version 1 has only magic, cluster, member and checksum.
const FIRST_VERSION: u8 = 1;
const FIRST_VERSION_BYTES: usize = 28;
/// More than a cluster with many thousand members needs; a longer file is not a manifest.
const BYTES_MAX: usize = 1 << 20;

/// The content of the file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Manifest {
    /// The ids of the member and its cluster.
    pub identity: Identity,
    /// The member's name; empty if version 1 wrote the file.
    pub name: String,
    /// The directory's id, drawn when it was created: another directory of the same member has another one. 0 in
    /// version 1.
    pub instance: u64,
    /// The number of the watermark's note at the member's last start.
    pub note: u64,
    /// True if the member may have made promises: a vote, or an acknowledged entry.
    pub has_begun: bool,
    /// The directory ids of the other members, by member.
    pub others: BTreeMap<u64, u64>,
    /// The identity of the cluster, if it was restored from a snapshot.
    pub roster: Option<Roster>,
}

impl Manifest {
    /// Returns true if the file was written by version 1, which keeps only the ids.
    pub(crate) fn is_of_first_version(&self) -> bool {
        self.instance == 0
    }
}

/// Reads the file; returns `None` if it does not exist.
pub async fn load(disk: &impl Disk) -> Result<Option<Manifest>, WalError> {
    disk.create_dir(FOLDER)
        .await
        .map_err(|e| WalError::io("create", FOLDER, &e))?;
    let names = disk.list(FOLDER).await.map_err(|e| WalError::io("list", FOLDER, &e))?;
    if !names.iter().any(|name| name == "identity") {
        return Ok(None);
    }
    let read = async {
        let file = disk.open(PATH, OpenMode::Read).await?;
        file.read_at(0, BYTES_MAX).await
    };
    let bytes = read.await.map_err(|e| WalError::io("read", PATH, &e))?;
    decode(&bytes).map(Some)
}

/// Writes the file; durable when it returns.
pub async fn save(disk: &impl Disk, manifest: &Manifest) -> Result<(), WalError> {
    let names = disk.list(FOLDER).await.map_err(|e| WalError::io("list", FOLDER, &e))?;
    let write = async {
        if names.iter().any(|name| name == "unfinished") {
            disk.remove(UNFINISHED).await?;
        }
        let file = disk.open(UNFINISHED, OpenMode::Create).await?;
        file.write_at(0, encode(manifest).into()).await?;
        file.sync_data().await?;
        disk.rename(UNFINISHED, PATH).await?;
        disk.sync_dir(FOLDER).await
    };
    write.await.map_err(|e| WalError::io("write", PATH, &e))
}

fn encode(manifest: &Manifest) -> Vec<u8> {
    let mut bytes = MAGIC.to_vec();
    bytes.push(match manifest.roster {
        Some(_) => VERSION_WITH_ROSTER,
        None => VERSION_WITHOUT_ROSTER,
    });
    bytes.extend_from_slice(&manifest.identity.cluster.to_le_bytes());
    bytes.extend_from_slice(&manifest.identity.member.0.to_le_bytes());
    bytes.extend_from_slice(&manifest.instance.to_le_bytes());
    bytes.extend_from_slice(&manifest.note.to_le_bytes());
    bytes.push(u8::from(manifest.has_begun));
    // No real name is longer; a truncated name still tells members apart.
    let name = &manifest.name.as_bytes()[..manifest.name.len().min(usize::from(u16::MAX))];
    bytes.extend_from_slice(&(name.len() as u16).to_le_bytes());
    bytes.extend_from_slice(name);
    if let Some(roster) = &manifest.roster {
        bytes.extend_from_slice(&roster.origin.to_le_bytes());
        bytes.extend_from_slice(&(roster.directories.len() as u64).to_le_bytes());
    }
    let founders = manifest.roster.iter().flat_map(|roster| &roster.directories);
    for (member, instance) in founders.chain(&manifest.others) {
        bytes.extend_from_slice(&member.to_le_bytes());
        bytes.extend_from_slice(&instance.to_le_bytes());
    }
    let checksum = crc32c::crc32c(&bytes);
    bytes.extend_from_slice(&checksum.to_le_bytes());
    bytes
}

fn decode(bytes: &[u8]) -> Result<Manifest, WalError> {
    let damaged = || WalError::Corrupt {
        path: PATH.to_owned(),
        offset: 0,
        what: "it is not an identity".to_owned(),
    };
    let (content, checksum) = bytes.split_last_chunk::<4>().ok_or_else(damaged)?;
    if crc32c::crc32c(content) != u32::from_le_bytes(*checksum) || !content.starts_with(&MAGIC) {
        return Err(damaged());
    }
    match content.get(7).copied() {
        Some(FIRST_VERSION) if bytes.len() == FIRST_VERSION_BYTES => {
            let mut rest = &content[8..];
            decode_v1(&mut rest).ok_or_else(damaged)
        }
        Some(version @ (VERSION_WITHOUT_ROSTER | VERSION_WITH_ROSTER)) => {
            let mut rest = &content[8..];
            decode_later_version(&mut rest, version).ok_or_else(damaged)
        }
        Some(found) if found > VERSION_WITH_ROSTER => Err(WalError::Version {
            path: PATH.to_owned(),
            found,
            expected: VERSION_WITH_ROSTER,
        }),
        _ => Err(damaged()),
    }
}

fn decode_v1(rest: &mut &[u8]) -> Option<Manifest> {
    Some(Manifest {
        identity: Identity {
            cluster: take_u64(rest)?,
            member: MemberId(take_u64(rest)?),
        },
        name: String::new(),
        instance: 0,
        note: 0,
        has_begun: false,
        others: BTreeMap::new(),
        roster: None,
    })
}

fn decode_later_version(rest: &mut &[u8], version: u8) -> Option<Manifest> {
    let mut manifest = decode_v1(rest)?;
    manifest.instance = take_u64(rest).filter(|instance| *instance != 0)?;
    manifest.note = take_u64(rest)?;
    manifest.has_begun = match take::<1>(rest)? {
        [0] => false,
        [1] => true,
        _ => return None,
    };
    let length = usize::from(u16::from_le_bytes(take(rest)?));
    let (name, others) = rest.split_at_checked(length)?;
    manifest.name = String::from_utf8_lossy(name).into_owned();
    *rest = others;
    if version == VERSION_WITH_ROSTER {
        let origin = take_u64(rest)?;
        let directories = (0..take_u64(rest)?).map(|_| take_u64(rest).zip(take_u64(rest)));
        let directories = directories.collect::<Option<_>>()?;
        manifest.roster = Some(Roster { origin, directories });
    }
    while !rest.is_empty() {
        manifest.others.insert(take_u64(rest)?, take_u64(rest)?);
    }
    Some(manifest)
}

#[cfg(test)]
mod tests {
    use super::*;

    const IDENTITY: Identity = Identity {
        cluster: 7,
        member: MemberId(u64::MAX),
    };

    #[test]
    fn manifest_round_trips_and_rejects_corruption() {
        let roster = Roster {
            origin: 5,
            directories: [(1, 10), (3, 30)].into(),
        };
        for (roster, version) in [(None, 2), (Some(roster), 3)] {
            let manifest = Manifest {
                identity: IDENTITY,
                name: "nœud".to_owned(),
                instance: 3,
                note: 9,
                has_begun: true,
                others: [(1, 10), (2, 20)].into(),
                roster,
            };
            let bytes = encode(&manifest);
            assert_eq!(bytes[7], version);
            assert_eq!(decode(&bytes).expect("reads back"), manifest);
            for at in 0..bytes.len() {
                let mut damaged = bytes.clone();
                damaged[at] ^= 2;
                assert!(decode(&damaged).is_err(), "byte {at}");
                assert!(decode(&bytes[..at]).is_err(), "cut at {at}");
            }
        }
    }

    #[test]
    fn reads_version_1_manifest() {
        let mut bytes = b"TRIBMEM\x01".to_vec();
        bytes.extend_from_slice(&IDENTITY.cluster.to_le_bytes());
        bytes.extend_from_slice(&IDENTITY.member.0.to_le_bytes());
        bytes.extend_from_slice(&crc32c::crc32c(&bytes).to_le_bytes());
        let manifest = decode(&bytes).expect("reads");
        assert_eq!(manifest.identity, IDENTITY);
        assert!(manifest.is_of_first_version() && !manifest.has_begun);
    }
}
