//! Protocol events that a node reports: votes, persisted entries, commits, acknowledgements.
//!
//! A file covers one incarnation of a node (`evidence/<node>-<incarnation>.bin`): an 8-byte magic with the format's
//! version, then frames of length (u32), crc32c (u32) and a postcard-encoded [`Stamped`], all little-endian. The
//! position in the file is the event's number. A frame cut by a crash ends the file; a frame with a wrong checksum is
//! an error.
//!
//! Only nodes on real processes write files. In a simulation, the auditor receives each event directly. Times come from
//! `CLOCK_MONOTONIC`, so the events of different nodes on one machine can be ordered.
//!
//! - Events are written in batches. A node sends a response only after the events that it depends on are in the file.
//! - An event that reports data as durable is recorded after the sync.
//! - A truncation is recorded before it starts.
//!
//! The component that performs an action also records it. The exception is `Role`, which comes from openraft's metrics
//! and can miss brief changes, so no property depends on it.

use std::io::{self, Read};

use serde::{Deserialize, Serialize};

use crate::id::{LogIndex, MemberId, NodeId, Revision, Term};

mod log;
mod member;

pub use log::Log;
pub use member::Member;

/// First bytes of an evidence file; the last one is the version.
pub const MAGIC: [u8; 8] = *b"TRIBEVI\x04";

/// The same for version 3, which has the same events. Its times are from clocks of the nodes that agree to a tenth of a
/// second.
const MAGIC_3: [u8; 8] = *b"TRIBEVI\x03";

/// Size of a frame's header: length and checksum of the body.
const FRAME_HEAD_BYTES: usize = 8;

/// Longest frame in bytes; the events are small and of bounded size.
pub const FRAME_BYTES_MAX: usize = 64 << 10;

/// Rolling 128-bit hash over the terms and payloads of all entries up to one.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(transparent)]
pub struct Chain(pub u128);

/// An event with its time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct Stamped {
    /// Nanoseconds of the machine's monotonic clock, which is the same for all nodes on it.
    pub time_ns: u64,
    /// The event.
    pub evidence: Evidence,
}

/// A position in the log with the hash of everything up to it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Position {
    /// Index of the entry.
    pub index: LogIndex,
    /// Term of the entry.
    pub term: Term,
    /// Hash chain up to and including the entry.
    pub chain: Chain,
}

/// A vote as Raft persists it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Ballot {
    /// The term.
    pub term: Term,
    /// The candidate.
    pub voted_for: MemberId,
    /// True if a quorum is known to have voted the same, which makes `voted_for` the leader of the term.
    pub committed: bool,
}

/// The voters and learners of a cluster.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub struct Configuration {
    /// The sets of voters, each sorted: one, or two during a change (joint consensus); a quorum is a majority of each.
    pub voters: Vec<Vec<MemberId>>,
    /// Members without a vote, sorted.
    pub learners: Vec<MemberId>,
}

impl Configuration {
    /// Returns true if the `counted` members are a quorum: they include a majority of each set of voters.
    pub fn is_quorum(&self, mut counted: impl FnMut(MemberId) -> bool) -> bool {
        let mut is_majority = |voters: &Vec<MemberId>| {
            let count = voters.iter().filter(|voter| counted(**voter)).count();
            2 * count > voters.len()
        };
        !self.voters.is_empty() && self.voters.iter().all(&mut is_majority)
    }
}

/// Origin of a snapshot.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum SnapshotOrigin {
    /// The node built it from its own state.
    Built,
    /// The leader sent it.
    Received,
    /// It was on the node's disk when it started.
    Loaded,
}

/// A protocol event of one node.
///
/// Events about durable data are recorded after the sync that made it durable.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub enum Evidence {
    /// The node has recovered its log and starts. [`Evidence::Configured`] for each configuration in the log follows.
    Boot {
        /// The node.
        node: NodeId,
        /// Its member id.
        member: MemberId,
        /// The recovered vote.
        vote: Option<Ballot>,
        /// The last recovered entry, which may be the last purged one.
        last: Option<Position>,
        /// The last entry that was purged.
        purged: Option<Position>,
    },
    /// A vote is durable.
    Vote {
        /// Term of the vote.
        term: Term,
        /// The candidate.
        voted_for: MemberId,
        /// True if it is the vote of an established leader.
        committed: bool,
    },
    /// Entries of one term up to `to` are durable.
    Persist {
        /// First entry of the batch.
        from: LogIndex,
        /// Last entry of the batch.
        to: LogIndex,
        /// Term of all of them.
        term: Term,
        /// Hash chain up to the last one.
        chain: Chain,
        /// Term of the leader under which they were accepted: that of the last vote before them.
        under: Term,
    },
    /// All entries after this one are about to be removed; recorded (`write(2)`) before the first byte changes.
    Truncate {
        /// The last entry kept; none if all are removed.
        after: Option<LogIndex>,
    },
    /// All entries up to this one are durably removed.
    Purge {
        /// The last entry purged.
        upto: Position,
    },
    /// A configuration took effect: its entry was appended, but need not be committed or durable yet. A truncation that
    /// removes the entry restores the previous configuration.
    Configured {
        /// Index of its entry.
        index: LogIndex,
        /// Term of its entry.
        term: Term,
        /// The configuration.
        configuration: Configuration,
    },
    /// A snapshot is durable under its name, or was loaded from there; everything up to `last` is applied.
    Snapshot {
        /// Origin of the snapshot.
        origin: SnapshotOrigin,
        /// The last entry in it.
        last: Position,
        /// Hash of the content: equal for equal states.
        digest: u128,
        /// Revision of the store in it.
        revision: Revision,
        /// Index of the entry with the configuration in it; none if there was none yet.
        configured: Option<LogIndex>,
        /// The last configuration that was applied.
        configuration: Configuration,
    },
    /// The node's role changed. Taken from a summary that may skip a short-lived role.
    Role {
        /// The new role.
        role: Role,
        /// The term.
        term: Term,
    },
    /// The node learned that entries up to this one are committed.
    Commit {
        /// The last committed entry.
        index: LogIndex,
        /// Term of the entry.
        term: Term,
        /// Hash chain up to it, if the node still knows it.
        chain: Option<Chain>,
    },
    /// The node applied an entry.
    Apply {
        /// Index of the entry.
        index: LogIndex,
        /// Term of the entry.
        term: Term,
        /// Revision of the store after it.
        revision: Revision,
        /// Number of the operation in the entry; 0 for none.
        operation: u64,
    },
    /// The node is about to acknowledge a write.
    Ack {
        /// Number of the operation; 0 if it has none.
        operation: u64,
        /// The entry with the operation.
        index: LogIndex,
        /// Term of the entry.
        term: Term,
        /// Revision in the response.
        revision: Revision,
    },
    /// A linearizable read arrived, from a client or from a member that requests a read index.
    ReadBegun {
        /// Number of the read, counted from 1 in each incarnation.
        read: u64,
    },
    /// A member answered an append or a heartbeat of this node, the leader, without contradicting its term.
    Confirmed {
        /// The member.
        by: MemberId,
        /// Term of this leader.
        term: Term,
        /// Time at which the message was sent, in nanoseconds of this node's own monotonic clock.
        sent_ns: u64,
    },
    /// The node, as leader, determined the read index of a read.
    ReadIndex {
        /// Number of the read, from [`Evidence::ReadBegun`] on this node.
        read: u64,
        /// Term of this leader.
        term: Term,
        /// The read index.
        index: LogIndex,
        /// True if the leader relied on its lease instead of asking a quorum.
        lease: bool,
    },
    /// The node is about to answer a read.
    Read {
        /// Number of the operation; 0 if it has none.
        operation: u64,
        /// Number of the read, from [`Evidence::ReadBegun`] on this node; none for a serializable read.
        read: Option<u64>,
        /// Term of the leader that determined the read index.
        term: Term,
        /// The read index, up to which entries had to be applied first.
        read_index: LogIndex,
        /// Revision in the response.
        revision: Revision,
    },
    /// A sync failed; the node stops.
    SyncFailed {
        /// The error of the system.
        error: String,
    },
}

/// Raft roles.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, Serialize, Deserialize)]
pub enum Role {
    /// The leader of its term.
    Leader,
    /// A follower.
    Follower,
    /// A candidate in an election.
    Candidate,
    /// A member without a vote.
    Learner,
    /// A node that is shutting down.
    Shutdown,
}

/// Appends the frame of `stamped` to `out`.
pub fn encode(stamped: &Stamped, out: &mut Vec<u8>) {
    let start = out.len();
    out.extend_from_slice(&[0; FRAME_HEAD_BYTES]);
    postcard::to_extend(stamped, out).unwrap_or_else(|error| panic!("evidence serializes: {error}"));
    let (head, body) = out[start..].split_at_mut(FRAME_HEAD_BYTES);
    assert!(body.len() <= FRAME_BYTES_MAX, "a frame of {} bytes", body.len());
    head[..4].copy_from_slice(&(body.len() as u32).to_le_bytes());
    head[4..].copy_from_slice(&crc32c::crc32c(body).to_le_bytes());
}

/// An error from reading an evidence file.
#[derive(Debug, thiserror::Error)]
pub enum DecodeError {
    /// The file could not be read.
    #[error(transparent)]
    Io(#[from] io::Error),
    /// The file is not evidence, or has another version.
    #[error("not a supported evidence file: it starts with {0:02x?}")]
    Magic([u8; 8]),
    /// A frame is damaged.
    #[error("frame {frame} is corrupt: {what}")]
    Damaged {
        /// Index of the frame.
        frame: usize,
        /// Description of the damage.
        what: &'static str,
    },
}

/// Reads an evidence file; a last frame that was cut by a crash is dropped.
pub fn decode(from: impl Read) -> Result<Vec<Stamped>, DecodeError> {
    decode_to_end(from).map(|decoded| decoded.events)
}

/// Content of an evidence file.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Decoded {
    /// The events.
    pub events: Vec<Stamped>,
    /// True if the file ends in the middle of a frame or of the magic.
    pub is_cut: bool,
}

/// Like [`decode`], but also returns whether the file was cut.
pub fn decode_to_end(mut from: impl Read) -> Result<Decoded, DecodeError> {
    let mut bytes = Vec::new();
    from.read_to_end(&mut bytes)?;
    let Some((magic, mut rest)) = bytes.split_first_chunk::<8>() else {
        return Ok(Decoded {
            events: Vec::new(),
            is_cut: true,
        });
    };
    if ![MAGIC, MAGIC_3].contains(magic) {
        return Err(DecodeError::Magic(*magic));
    }
    let mut events = Vec::new();
    while let Some((head, after)) = rest.split_first_chunk::<8>() {
        let length = u32::from_le_bytes([head[0], head[1], head[2], head[3]]) as usize;
        let checksum = u32::from_le_bytes([head[4], head[5], head[6], head[7]]);
        let damaged = |what| DecodeError::Damaged {
            frame: events.len(),
            what,
        };
        if length > FRAME_BYTES_MAX {
            return Err(damaged("its length is out of range"));
        }
        let Some((body, after)) = after.split_at_checked(length) else {
            break;
        };
        if crc32c::crc32c(body) != checksum {
            return Err(damaged("its checksum does not match"));
        }
        events.push(postcard::from_bytes(body).map_err(|_| damaged("its content has an unknown format"))?);
        rest = after;
    }
    let is_cut = !rest.is_empty();
    Ok(Decoded { events, is_cut })
}

#[cfg(test)]
mod tests {
    use std::assert_matches;

    use super::*;

    fn sample_file() -> Vec<u8> {
        let mut bytes = MAGIC.to_vec();
        for index in 0..3 {
            let evidence = Evidence::Commit {
                index: LogIndex(index),
                term: Term(1),
                chain: Some(Chain(u128::from(index) << 64)),
            };
            encode(
                &Stamped {
                    time_ns: index,
                    evidence,
                },
                &mut bytes,
            );
        }
        bytes
    }

    #[test]
    fn frames_round_trip() {
        assert_eq!(decode(&sample_file()[..]).expect("reads").len(), 3);
    }

    #[test]
    fn reads_version_3_and_rejects_unsupported_versions() {
        let mut bytes = sample_file();
        let expected = decode(&bytes[..]).expect("reads");
        bytes[7] = 3;
        assert_eq!(decode(&bytes[..]).expect("reads"), expected);
        for version in [2, 5] {
            bytes[7] = version;
            assert_matches!(decode(&bytes[..]), Err(DecodeError::Magic(_)));
        }
    }

    #[test]
    fn drops_frame_truncated_at_any_offset() {
        let bytes = sample_file();
        let mut ends = vec![8];
        while let Some(length) = bytes.get(ends[ends.len() - 1]) {
            ends.push(ends[ends.len() - 1] + FRAME_HEAD_BYTES + usize::from(*length));
        }
        assert_eq!(ends.pop(), Some(bytes.len()));
        for cut in 8..bytes.len() {
            let Decoded { events, is_cut } = decode_to_end(&bytes[..cut]).expect("a prefix reads");
            assert!(events.len() < 3, "cut at {cut}");
            assert_eq!(is_cut, !ends.contains(&cut), "cut at {cut}");
        }
    }

    #[test]
    fn flipped_bit_fails_decoding() {
        let mut bytes = sample_file();
        bytes[17] ^= 1;
        assert_matches!(decode(&bytes[..]), Err(DecodeError::Damaged { frame: 0, .. }));
    }
}
