//! Serialization of the whole state, in chunks of bounded size.
//!
//! The format is a head with the version, the keys in order with their histories, and a tail with the number of chunks
//! and a hash of all bytes before it. [`Kv::decode`] accepts exactly the output of [`Kv::encode`]: a chunk that is
//! missing, repeated, out of order or damaged is an error, never another state. Equal states have equal encodings.
//!
//! Encoding neither blocks the store nor copies the state. The store keeps the versions of every key anyway, so an
//! earlier state can be read from a later one ([`FrozenKv`]), chunk by chunk, while commands are applied in between.
//! Only versions that a compaction would remove are kept until then.

use std::collections::BTreeSet;
use std::ops::Bound;

use bytes::Bytes;
use prost::Message as _;
use tribunal_proto::checkpoint::{self as pb, Chunk, Head, Keys, Tail, chunk::Content};
use tribunal_proto::etcdserverpb::AlarmMember;
use xxhash_rust::xxh3::Xxh3;

use super::history::{History, Version};
use super::lease::Lease;
use super::view::View;
use super::{Change, Kv};
use crate::auth::Auth;

/// A chunk is closed when its content reaches this size: large enough to be read and sent efficiently, small enough to
/// be held many times over. It can exceed this by one version.
pub(crate) const CHUNK_BYTES: usize = 1 << 20;

const FORMAT: u32 = 4;
/// The previous version, for a state without alarms: earlier versions of this program can read it.
const FORMAT_WITHOUT_ALARMS: u32 = 3;
/// The one before, for a state without users or roles.
const FORMAT_WITHOUT_USERS: u32 = 2;
/// The one before, for a state that has no leases either.
const FORMAT_WITHOUT_LEASES: u32 = 1;

/// An error in decoding a state.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum CheckpointError {
    /// A chunk cannot be decoded.
    #[error("chunk {chunk} of the checkpoint is damaged: {what}")]
    Damaged {
        /// Index of the chunk, from 0.
        chunk: usize,
        /// The kind of damage.
        what: String,
    },
    /// The state was written by another version.
    #[error("the checkpoint has format {found}; this program reads format {FORMAT}")]
    Format {
        /// The version in the head.
        found: u32,
    },
    /// The state ends before its tail.
    #[error("the checkpoint ends after {chunks} chunks without its tail")]
    Cut {
        /// The number of chunks.
        chunks: usize,
    },
    /// The bytes are not those that were written.
    #[error("the checkpoint's hash does not match its content")]
    Hash,
}

impl Kv {
    /// Encodes the state.
    pub fn encode(&self) -> Vec<Bytes> {
        let mut frozen = FrozenKv::from_kv(self);
        let next = || frozen.next(self).map(|part| frozen.seal(part));
        std::iter::from_fn(next).collect()
    }

    /// Begins to encode the current state. Its versions are kept until the result is dropped.
    pub fn freeze(&mut self) -> FrozenKv {
        FrozenKv::from_kv(self)
    }

    /// Decodes a state.
    ///
    /// # Errors
    /// The bytes are not the output of [`Kv::encode`].
    pub fn decode(chunks: impl IntoIterator<Item = Bytes>) -> Result<Self, CheckpointError> {
        let mut decoder = Decoder::default();
        for bytes in chunks {
            decoder.add(&bytes)?;
        }
        decoder.finish()
    }
}

impl Kv {
    /// Collects the changes from the compacted revision on, once all keys are loaded.
    pub(super) fn rebuild_changes(&mut self) {
        let mut changes = Vec::new();
        for (key, history) in &self.keys {
            let versions = history.versions().iter();
            let watched = versions.filter(|version| version.main >= self.compacted);
            changes.extend(watched.map(|version| Change {
                main: version.main,
                sub: version.sub,
                key: key.clone(),
            }));
        }
        changes.sort_unstable();
        self.changes = changes.into_iter().collect();
    }
}

/// The state of one moment while it is encoded; the store continues meanwhile.
pub struct FrozenKv {
    view: View,
    digest: u128,
    leases: Vec<pb::Lease>,
    auth: Option<pb::Auth>,
    alarms: Vec<AlarmMember>,
    hash: Xxh3,
    chunks: u64,
    next: NextPart,
}

/// The next part to encode.
enum NextPart {
    Head,
    /// Keys, from the first one on.
    First,
    /// Keys, after this version of this key.
    Behind(Bytes, (i64, i64)),
    Tail,
    Nothing,
}

/// A part of a frozen state, not encoded yet. It shares keys and values with the store.
pub struct Part(pub(super) Content);

impl From<pb::Version> for Version {
    fn from(version: pb::Version) -> Self {
        Self {
            main: version.main,
            sub: version.sub,
            create_revision: version.create_revision,
            version: version.version,
            lease: version.lease,
            value: version.value,
        }
    }
}

impl FrozenKv {
    fn from_kv(kv: &Kv) -> Self {
        Self {
            view: kv.view(),
            digest: kv.digest,
            leases: kv.leases().map(|(id, ttl)| pb::Lease { id, ttl }).collect(),
            auth: kv.auth.to_stored(),
            alarms: kv.alarms.clone(),
            hash: Xxh3::new(),
            chunks: 0,
            next: NextPart::Head,
        }
    }

    /// Returns the next part, read from the current store, or `None` after the last one. Each part must be sealed
    /// before the next.
    pub(crate) fn next(&mut self, kv: &Kv) -> Option<Part> {
        match std::mem::replace(&mut self.next, NextPart::Nothing) {
            NextPart::Head => {
                self.next = NextPart::First;
                let leases = std::mem::take(&mut self.leases);
                let auth = self.auth.take();
                let format = match (&auth, &leases[..]) {
                    _ if !self.alarms.is_empty() => FORMAT,
                    (Some(_), _) => FORMAT_WITHOUT_ALARMS,
                    (None, []) => FORMAT_WITHOUT_LEASES,
                    (None, _) => FORMAT_WITHOUT_USERS,
                };
                Some(Part(Content::Head(Head {
                    format,
                    leases,
                    auth,
                    alarms: std::mem::take(&mut self.alarms),
                    revision: self.view.revision,
                    compacted: self.view.compacted,
                    digest: Bytes::copy_from_slice(&self.digest.to_le_bytes()),
                })))
            }
            NextPart::First => Some(self.next_keys_part(kv, None)),
            NextPart::Behind(key, version) => Some(self.next_keys_part(kv, Some((key, version)))),
            NextPart::Tail => Some(self.tail_part()),
            NextPart::Nothing => None,
        }
    }

    /// Returns false if `kv` has replaced the state that was frozen.
    pub(crate) fn was_frozen_from(&self, kv: &Kv) -> bool {
        kv.owns_view(&self.view)
    }

    /// Encodes a part.
    pub(crate) fn seal(&mut self, part: Part) -> Bytes {
        let bytes = Bytes::from(Chunk { content: Some(part.0) }.encode_to_vec());
        self.hash.update(&bytes);
        self.chunks += 1;
        bytes
    }

    fn tail_part(&self) -> Part {
        Part(Content::Tail(Tail {
            chunks: self.chunks,
            hash: Bytes::copy_from_slice(&self.hash.digest128().to_le_bytes()),
        }))
    }

    /// Returns one chunk of keys with their versions, or the tail if there are none left.
    fn next_keys_part(&mut self, kv: &Kv, behind: Option<(Bytes, (i64, i64))>) -> Part {
        let mut keys: Vec<pb::Key> = Vec::new();
        let mut bytes = 0;
        let from = behind
            .as_ref()
            .map_or(Bound::Unbounded, |(key, _)| Bound::Included(key));
        for (key, history) in kv.keys.range::<Bytes, _>((from, Bound::Unbounded)) {
            let seen = history.versions_since(self.view.compacted);
            let done = match &behind {
                Some((last, done)) if last == key => {
                    seen.partition_point(|version| (version.main, version.sub) <= *done)
                }
                _ => 0,
            };
            for version in seen[done..]
                .iter()
                .take_while(|version| version.main <= self.view.revision)
            {
                if bytes >= CHUNK_BYTES {
                    let last = keys
                        .last()
                        .and_then(|key| Some((key.key.clone(), key.versions.last()?)));
                    if let Some((key, version)) = last {
                        self.next = NextPart::Behind(key, (version.main, version.sub));
                    }
                    return Part(Content::Keys(Keys { keys }));
                }
                if keys.last().is_none_or(|last| last.key != key) {
                    bytes += key.len();
                    keys.push(pb::Key {
                        key: key.clone(),
                        versions: Vec::new(),
                    });
                }
                bytes += size_of::<pb::Version>() + version.value.len();
                let versions = &mut keys.last_mut().expect("a key was pushed").versions;
                versions.push(pb::Version {
                    main: version.main,
                    sub: version.sub,
                    create_revision: version.create_revision,
                    version: version.version,
                    lease: version.lease,
                    value: version.value.clone(),
                });
            }
        }
        if keys.is_empty() {
            return self.tail_part();
        }
        self.next = NextPart::Tail;
        Part(Content::Keys(Keys { keys }))
    }
}

/// Decodes a state from successive chunks.
#[derive(Default)]
pub(crate) struct Decoder {
    kv: Option<Kv>,
    hash: Xxh3,
    chunks: usize,
    complete: bool,
}

impl Decoder {
    /// Adds the next chunk.
    ///
    /// # Errors
    /// The chunk is not the output of [`Kv::encode`], or out of place.
    pub(crate) fn add(&mut self, bytes: &Bytes) -> Result<(), CheckpointError> {
        let decoded = Chunk::decode(bytes.clone()).map_err(|error| self.damaged_error(error.to_string()))?;
        let content = decoded.content.ok_or_else(|| self.damaged_error("it is empty"))?;
        match (content, &mut self.kv) {
            _ if self.complete => return Err(self.damaged_error("it follows the tail")),
            (Content::Head(head), None) => self.kv = Some(self.decode_head(&head)?),
            (Content::Keys(keys), Some(kv)) => {
                if let Err(what) = keys.keys.iter().try_for_each(|key| add_key_history(kv, key)) {
                    return Err(self.damaged_error(what));
                }
            }
            (Content::Tail(tail), Some(kv)) => {
                let hash = self.hash.digest128().to_le_bytes();
                if tail.chunks != self.chunks as u64 || tail.hash[..] != hash {
                    return Err(CheckpointError::Hash);
                }
                kv.rebuild_changes();
                kv.attach_keys_to_leases();
                self.complete = true;
            }
            (Content::Head(_), Some(_)) => return Err(self.damaged_error("it is a second head")),
            (_, None) => return Err(self.damaged_error("it comes before the head")),
        }
        self.hash.update(bytes);
        self.chunks += 1;
        Ok(())
    }

    /// Returns the state, after the last chunk.
    ///
    /// # Errors
    /// The tail is missing.
    pub(crate) fn finish(self) -> Result<Kv, CheckpointError> {
        match self.kv {
            Some(kv) if self.complete => Ok(kv),
            _ => Err(CheckpointError::Cut { chunks: self.chunks }),
        }
    }

    fn decode_head(&self, head: &Head) -> Result<Kv, CheckpointError> {
        if !(FORMAT_WITHOUT_LEASES..=FORMAT).contains(&head.format) {
            return Err(CheckpointError::Format { found: head.format });
        }
        let digest = head.digest[..]
            .try_into()
            .map_err(|_| self.damaged_error("its digest is not 16 bytes long"))?;
        let digest = u128::from_le_bytes(digest);
        let lease = |lease: &pb::Lease| {
            let keys = BTreeSet::new();
            (lease.id, Lease { ttl: lease.ttl, keys })
        };
        Ok(Kv {
            revision: head.revision,
            compacted: head.compacted,
            digest,
            leases: head.leases.iter().map(lease).collect(),
            auth: match &head.auth {
                None => Auth::default(),
                Some(auth) => Auth::from_stored(auth).map_err(|what| self.damaged_error(what))?,
            },
            alarms: head.alarms.clone(),
            ..Kv::new()
        })
    }

    fn damaged_error(&self, what: impl Into<String>) -> CheckpointError {
        CheckpointError::Damaged {
            chunk: self.chunks,
            what: what.into(),
        }
    }
}

/// Adds a key, or a later part of the last key's history.
fn add_key_history(kv: &mut Kv, key: &pb::Key) -> Result<(), &'static str> {
    if kv.keys.last_key_value().is_some_and(|(last, _)| last > &key.key) {
        return Err("its keys are out of order");
    }
    for version in &key.versions {
        // A shared slice would keep the whole chunk in memory for the smallest value in it.
        let value = Bytes::copy_from_slice(&version.value);
        let version = Version::from(pb::Version { value, ..*version });
        let main = version.main;
        let sub = version.sub;
        if main > kv.revision {
            return Err("a change is newer than the state");
        }
        kv.size_bytes += version.size_bytes(&key.key);
        match kv.keys.get_mut(&key.key) {
            Some(history) if (history.newest().main, history.newest().sub) >= (main, sub) => {
                return Err("the changes of a key are out of order");
            }
            Some(history) => history.push(version),
            None => {
                kv.keys
                    .insert(Bytes::copy_from_slice(&key.key), History::starting_with(version));
            }
        }
    }
    Ok(())
}
