//! Conversion between the state and an etcd database.
//!
//! etcd stores every change under its revision in the bucket `key`, and its other data in `meta`. Compacted versions
//! are missing there as they are here.
//!
//! Source: etcd, `server/storage/mvcc/{revision,store}.go`, `server/storage/schema/`.

use std::collections::{BTreeMap, BTreeSet};

use bytes::{BufMut as _, Bytes, BytesMut};
use prost::Message as _;
use tribunal_proto::authpb::{Role, User};
use tribunal_proto::checkpoint::{self as pb, chunk::Content};
use tribunal_proto::mvccpb::KeyValue;
use xxhash_rust::xxh3::xxh3_128;

use super::checkpoint::Part;
use super::history::{History, Version};
use super::lease::Lease;
use super::{Kv, NEVER_COMPACTED};
use crate::auth::Auth;
use crate::bolt::{self, BoltError, Bucket, Entry, Pages, ReadAt};

/// Length of a revision in bytes: both numbers and the separator.
const REVISION_BYTES: usize = 17;
/// Suffix of the revision of a delete.
const DELETED: u8 = b't';

/// The data that etcd needs besides keys and values.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct RaftMetadata {
    /// Index of the last log entry in the state.
    pub index: u64,
    /// Term of that entry.
    pub term: u64,
    /// The voting members.
    pub voters: Vec<u64>,
    /// The members without a vote.
    pub learners: Vec<u64>,
}

/// An entry of the database.
#[derive(Clone, Debug)]
pub enum Record {
    /// A change of a key.
    Change {
        /// The revision, in etcd's encoding.
        revision: Revision,
        /// The key after the change.
        left: KeyValue,
    },
    /// Any other entry.
    Plain(Bytes, Bytes),
}

/// A revision in etcd's encoding, whose byte order is the order of revisions.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub struct Revision {
    bytes: [u8; REVISION_BYTES + 1],
    is_deleted: bool,
}

impl Revision {
    fn new(main: i64, sub: i64, is_deleted: bool) -> Self {
        let mut bytes = [DELETED; REVISION_BYTES + 1];
        bytes[..8].copy_from_slice(&main.to_be_bytes());
        bytes[8] = b'_';
        bytes[9..REVISION_BYTES].copy_from_slice(&sub.to_be_bytes());
        Self { bytes, is_deleted }
    }

    /// Decodes main and sub revision, and whether it is the revision of a delete.
    fn decode(bytes: &[u8]) -> Option<(i64, i64, bool)> {
        let (main, rest) = bytes.split_first_chunk()?;
        let (sub, rest) = rest.strip_prefix(b"_")?.split_first_chunk()?;
        let is_deleted = rest == [DELETED];
        (is_deleted || rest.is_empty()).then(|| (i64::from_be_bytes(*main), i64::from_be_bytes(*sub), is_deleted))
    }
}

impl AsRef<[u8]> for Revision {
    fn as_ref(&self) -> &[u8] {
        &self.bytes[..REVISION_BYTES + usize::from(self.is_deleted)]
    }
}

/// The key of either kind of entry.
enum EntryKey<'a> {
    Revision(&'a Revision),
    Name(&'a Bytes),
}

impl AsRef<[u8]> for EntryKey<'_> {
    fn as_ref(&self) -> &[u8] {
        match self {
            Self::Revision(revision) => revision.as_ref(),
            Self::Name(name) => name,
        }
    }
}

impl Record {
    pub(super) fn from_key_version(key: Bytes, version: Version) -> Self {
        let revision = Revision::new(version.main, version.sub, version.is_deleted());
        let left = if version.is_deleted() {
            KeyValue {
                key,
                ..KeyValue::default()
            }
        } else {
            version.key_value(&key)
        };
        Self::Change { revision, left }
    }
}

impl Entry for Record {
    fn key(&self) -> impl AsRef<[u8]> {
        match self {
            Self::Change { revision, .. } => EntryKey::Revision(revision),
            Self::Plain(name, _) => EntryKey::Name(name),
        }
    }

    fn value_len(&self) -> usize {
        match self {
            Self::Change { left, .. } => left.encoded_len(),
            Self::Plain(_, value) => value.len(),
        }
    }

    fn put_value(&self, page: &mut BytesMut) {
        match self {
            Self::Change { left, .. } => left.encode(page).expect("a buffer that grows has room"),
            Self::Plain(_, value) => page.put_slice(value),
        }
    }
}

/// Collects the parts of a frozen state for a database. They share keys and values with the store.
#[derive(Debug)]
pub struct Export {
    compacted: i64,
    leases: Vec<pb::Lease>,
    auth: Option<pb::Auth>,
    records: Vec<Record>,
}

impl Default for Export {
    fn default() -> Self {
        Self {
            compacted: NEVER_COMPACTED,
            leases: Vec::new(),
            auth: None,
            records: Vec::new(),
        }
    }
}

impl Export {
    /// Returns everything but the versions of the keys.
    pub(super) fn without_keys(compacted: i64, leases: Vec<pb::Lease>, auth: Option<pb::Auth>) -> Self {
        Self {
            compacted,
            leases,
            auth,
            records: Vec::new(),
        }
    }

    /// Adds the next part.
    pub fn add(&mut self, part: Part) {
        match part.0 {
            Content::Head(head) => {
                self.compacted = head.compacted;
                self.leases = head.leases;
                self.auth = head.auth;
            }
            Content::Keys(keys) => {
                let changes = keys.keys.into_iter().flat_map(|pb::Key { key, versions }| {
                    let change = move |version| Record::from_key_version(key.clone(), version);
                    versions.into_iter().map(Version::from).map(change)
                });
                self.records.extend(changes);
            }
            Content::Tail(_) => {}
        }
    }

    /// Returns the database, which is generated while it is sent.
    pub fn finish(self, surroundings: &RaftMetadata) -> Pages<Record> {
        bolt::write(self.into_buckets(surroundings))
    }

    pub(super) fn into_buckets(self, surroundings: &RaftMetadata) -> Vec<Bucket<Record>> {
        let mut buckets = BTreeMap::from(BUCKETS.map(|name| (name, Vec::new())));
        buckets.insert(KEY_BUCKET, sorted_records(self.records));
        buckets.insert("lease", lease_records(&self.leases));
        let auth = self.auth.unwrap_or_default();
        buckets.insert("auth", auth_settings_records(&auth));
        buckets.insert("authUsers", user_records(&auth));
        buckets.insert("authRoles", role_records(&auth));
        buckets.insert("meta", meta_records(self.compacted, surroundings));
        let buckets = buckets.into_iter().map(|(name, entries)| Bucket { name, entries });
        buckets.collect()
    }
}

/// The bucket with the versions of all keys.
pub(super) const KEY_BUCKET: &str = "key";

/// The buckets that etcd expects, even if they are empty.
const BUCKETS: [&str; 10] = [
    "alarm",
    "auth",
    "authRoles",
    "authUsers",
    "cluster",
    KEY_BUCKET,
    "lease",
    "members",
    "members_removed",
    "meta",
];

fn meta_records(compacted: i64, surroundings: &RaftMetadata) -> Vec<Record> {
    let number = |number: u64| Bytes::copy_from_slice(&number.to_be_bytes());
    let ids = |ids: &[u64]| ids.iter().map(u64::to_string).collect::<Vec<_>>().join(",");
    let members = format!(
        r#"{{"voters":[{}],"learners":[{}],"auto_leave":false}}"#,
        ids(&surroundings.voters),
        ids(&surroundings.learners),
    );
    let mut meta = vec![
        named_record("confState", members.into()),
        named_record("consistent_index", number(surroundings.index)),
        named_record("term", number(surroundings.term)),
    ];
    if compacted != NEVER_COMPACTED {
        let revision = Revision::new(compacted, 0, false);
        for name in [FINISHED_COMPACTION, SCHEDULED_COMPACTION] {
            meta.push(named_record(name, Bytes::copy_from_slice(revision.as_ref())));
        }
    }
    sorted_records(meta)
}

/// Encodes the leases with their times to live. This store's message has the same fields as etcd's.
fn lease_records(leases: &[pb::Lease]) -> Vec<Record> {
    let record = |lease: &pb::Lease| {
        let id = Bytes::copy_from_slice(&lease.id.to_be_bytes());
        Record::Plain(id, lease.encode_to_vec().into())
    };
    sorted_records(leases.iter().map(record).collect())
}

/// The flag that enables authentication, and the revision of users and roles.
fn auth_settings_records(auth: &pb::Auth) -> Vec<Record> {
    vec![
        named_record(AUTH_ENABLED, Bytes::copy_from_slice(&[u8::from(auth.enabled)])),
        named_record(
            AUTH_REVISION,
            Bytes::copy_from_slice(&auth.revision.max(1).to_be_bytes()),
        ),
    ]
}

fn user_records(auth: &pb::Auth) -> Vec<Record> {
    let users = auth.users.iter().filter_map(|user| user.user.as_ref());
    let record = |user: &User| Record::Plain(user.name.clone(), user.encode_to_vec().into());
    sorted_records(users.map(record).collect())
}

fn role_records(auth: &pb::Auth) -> Vec<Record> {
    let record = |role: &Role| Record::Plain(role.name.clone(), role.encode_to_vec().into());
    sorted_records(auth.roles.iter().map(record).collect())
}

fn named_record(name: &'static str, value: Bytes) -> Record {
    Record::Plain(Bytes::from_static(name.as_bytes()), value)
}

fn sorted_records(mut records: Vec<Record>) -> Vec<Record> {
    records.sort_unstable_by(|a, b| a.key().as_ref().cmp(b.key().as_ref()));
    records
}

const AUTH_ENABLED: &str = "authEnabled";
const AUTH_REVISION: &str = "authRevision";
const FINISHED_COMPACTION: &str = "finishedCompactRev";
const SCHEDULED_COMPACTION: &str = "scheduledCompactRev";

/// The reason why an etcd database cannot be imported.
#[derive(Debug, thiserror::Error)]
pub enum ImportError {
    /// The database cannot be read.
    #[error(transparent)]
    Database(#[from] BoltError),
    /// The database is inconsistent.
    #[error("revision {main}.{sub} of the database is damaged: {what}")]
    Change {
        /// The main revision.
        main: i64,
        /// The sub revision.
        sub: i64,
        /// The kind of damage.
        what: &'static str,
    },
    /// The database has data that the import would lose.
    #[error("the database has {what}, which this store does not know yet")]
    Unknown {
        /// The kind of data.
        what: &'static str,
    },
}

/// Reads the users and roles of a database.
fn import_auth<R: ReadAt>(file: &bolt::File<R>) -> Result<Auth, ImportError> {
    let mut is_enabled = false;
    let mut revision = 1;
    file.for_each("auth", |name, value| {
        if name == AUTH_ENABLED {
            is_enabled = value[..] == [1];
        } else if name == AUTH_REVISION {
            revision = value[..].try_into().map_or(revision, u64::from_be_bytes);
        }
        Ok::<_, ImportError>(())
    })?;
    let damaged = |_| ImportError::Unknown {
        what: "a user or a role that cannot be read",
    };
    let mut users = Vec::new();
    let mut roles = Vec::new();
    file.for_each("authUsers", |_, value| {
        users.push(User::decode(value).map_err(damaged)?);
        Ok::<_, ImportError>(())
    })?;
    file.for_each("authRoles", |_, value| {
        roles.push(Role::decode(value).map_err(damaged)?);
        Ok::<_, ImportError>(())
    })?;
    Auth::from_etcd(is_enabled, revision, &users, &roles).map_err(|what| ImportError::Unknown { what })
}

impl Kv {
    /// Imports the state from an etcd database.
    ///
    /// # Errors
    /// The database is damaged, or has data that this store cannot keep.
    pub(crate) fn from_etcd(database: impl ReadAt) -> Result<Self, ImportError> {
        let file = bolt::File::open(database)?;
        let mut kv = Self::new();
        file.for_each("meta", |name, value| {
            // etcd completes a compaction that was scheduled.
            if name == FINISHED_COMPACTION || name == SCHEDULED_COMPACTION {
                let (main, ..) = Revision::decode(&value).ok_or(ImportError::Unknown {
                    what: "a compaction of no revision",
                })?;
                kv.compacted = kv.compacted.max(main);
            }
            Ok::<_, ImportError>(())
        })?;
        file.for_each("lease", |_, value| {
            let lease = pb::Lease::decode(value).map_err(|_| ImportError::Unknown {
                what: "a lease that cannot be read",
            })?;
            let keys = BTreeSet::new();
            kv.leases.insert(lease.id, Lease { ttl: lease.ttl, keys });
            Ok::<_, ImportError>(())
        })?;
        kv.auth = import_auth(&file)?;
        if let Some(auth) = kv.auth.to_stored() {
            kv.digest = xxh3_128(&auth.encode_to_vec());
        }
        file.for_each(KEY_BUCKET, |revision, value| kv.import_change(&revision, value))?;
        kv.revision = kv.revision.max(kv.compacted);
        kv.keys
            .retain(|_, history| !history.versions_since(kv.compacted).is_empty());
        kv.rebuild_changes();
        kv.attach_keys_to_leases();
        Ok(kv)
    }

    /// Raises the revision and compacts everything before it. After a restore, this makes clients discard what they
    /// have cached from the revisions that were lost.
    pub(crate) fn bump_revision(&mut self, amount: u64) {
        self.revision = self.revision.saturating_add_unsigned(amount);
        self.compacted = self.revision;
        // Members that were restored with different amounts must not accept each other.
        self.digest = xxh3_128(&[self.digest, amount.into()].map(u128::to_le_bytes).concat());
    }

    /// Adds a change from the database; changes must come in the order of their revisions.
    fn import_change(&mut self, revision: &[u8], value: Bytes) -> Result<(), ImportError> {
        let Some((main, sub, is_deleted)) = Revision::decode(revision) else {
            let what = "it is no revision";
            return Err(ImportError::Change { main: 0, sub: 0, what });
        };
        let damaged = |what| ImportError::Change { main, sub, what };
        let left = KeyValue::decode(value).map_err(|_| damaged("it is no key with its value"))?;
        let version = if is_deleted {
            Version::tombstone(main, sub)
        } else {
            if left.mod_revision != main || left.version < 1 {
                return Err(damaged("its key is of another revision"));
            }
            Version {
                main,
                sub,
                create_revision: left.create_revision,
                version: left.version,
                lease: left.lease,
                value: Bytes::copy_from_slice(&left.value),
            }
        };
        self.revision = self.revision.max(main);
        self.digest = super::next_digest(self.digest, &left.key, &version);
        self.size_bytes += version.size_bytes(&left.key);
        match self.keys.get_mut(&left.key) {
            Some(history) => history.push(version),
            None => {
                let key = Bytes::copy_from_slice(&left.key);
                self.keys.insert(key, History::starting_with(version));
            }
        }
        Ok(())
    }
}
