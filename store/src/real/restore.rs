//! Verifies a file that `etcdctl snapshot save` wrote, with this store or etcd, and restores a data directory from it.
//!
//! The file is a database and its sha256. A database that was copied from a data directory of etcd has no hash.
//!
//! Source: etcd, `etcdutl/snapshot/v3_snapshot.go`.

use std::fs::{self, File};
use std::io;
use std::os::unix::fs::FileExt as _;
use std::path::{Path, PathBuf};
use std::time::Duration;

use sha2::{Digest as _, Sha256};
use tribunal_history::Revision;

use super::config::{DiskKind, NodeError};
use super::disk::AnyDisk;
use super::env::RealEnv;
use super::layout::Layout;
use super::run::lock_data_dir;
use super::transport::GrpcTransport;
use super::wal_dir;
use crate::bolt::ReadAt;
use crate::consensus::{Identity, Peer, restore as restore_state};
use crate::folder::OpenError;
use crate::kv::{ImportError, Kv};

/// Length of the hash at the end in bytes.
const HASH_BYTES: u64 = 32;

/// The size of a database is a multiple of this, so a hash after it can be recognised.
const BLOCK_BYTES: u64 = 512;

/// Number of bytes hashed at a time.
const READ_BYTES: usize = 1 << 20;

/// The member whose directory is created; the fields have the meaning of the flags of `etcdctl snapshot restore`.
#[derive(Clone, Debug)]
pub struct RestoreConfig {
    /// The snapshot file.
    pub snapshot: PathBuf,
    /// The directory of the member's data. It must be empty, or not exist.
    pub data_dir: PathBuf,
    /// The directory of the log, which must not hold one yet; `None` for `wal` in the data directory.
    pub wal_dir: Option<PathBuf>,
    /// The member's name.
    pub name: String,
    /// URLs that other members are told to use.
    pub advertise_peer_urls: Vec<String>,
    /// The names and peer URLs of all members, the same on each.
    pub initial_cluster: Vec<(String, Vec<String>)>,
    /// Distinguishes clusters with the same URLs.
    pub cluster_token: String,
    /// True if a missing or wrong hash is ignored.
    pub skips_hash_check: bool,
    /// etcd's `--bump-revision` and `--mark-compacted`: unless this is 0, it is added to the revision, and all earlier
    /// revisions are compacted. Every member needs the same amount.
    pub revision_bump: u64,
}

/// The content of a restored directory.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Restored {
    /// The newest revision; the next write gets the one after it.
    pub revision: Revision,
    /// Number of keys at that revision.
    pub keys: u64,
}

/// The content of a verified snapshot file.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct SnapshotStatus {
    /// The SHA-256 of the database, in hexadecimal.
    pub hash: String,
    /// The newest revision.
    pub revision: Revision,
    /// Number of keys at that revision.
    pub keys: u64,
    /// Number of leases.
    pub leases: u64,
    /// Size of the file.
    pub size_bytes: u64,
}

/// An error that prevents a restore.
#[derive(Debug, thiserror::Error)]
pub enum RestoreError {
    /// The file cannot be read.
    #[error("cannot read {}: {source}", path.display())]
    Read {
        /// The file.
        path: PathBuf,
        /// The system's error.
        source: io::Error,
    },
    /// The file has no hash at its end.
    #[error(
        "{} has no hash at its end: it is cut, or was copied from a data folder and not saved by `etcdctl snapshot save`. If \
         you know that it is whole, restore it with `--skip-hash-check`",
        path.display()
    )]
    NoHash {
        /// The file.
        path: PathBuf,
    },
    /// The file was changed since it was saved.
    #[error("{} is damaged: its sha256 is {found}, and {expected} when it was saved. Use another snapshot", path.display())]
    Damaged {
        /// The file.
        path: PathBuf,
        /// The hash at the end of the file.
        expected: String,
        /// The hash of the content.
        found: String,
    },
    /// The file holds no state that this store can serve.
    #[error("cannot restore {}: {source}", path.display())]
    Content {
        /// The file.
        path: PathBuf,
        /// The cause.
        source: ImportError,
    },
    /// The member is not in the initial cluster.
    #[error(
        "`--initial-cluster` does not name this member, {name:?}, with the URLs of `--initial-advertise-peer-urls`, {urls}"
    )]
    NotAMember {
        /// The member's name.
        name: String,
        /// The member's URLs.
        urls: String,
    },
    /// The data directory is not empty.
    #[error("the data folder {} is not empty; a restore makes a new one: name another with `--data-dir`", path.display())]
    NotEmpty {
        /// The directory.
        path: PathBuf,
    },
    /// The data directory cannot be used.
    #[error(transparent)]
    Folder(#[from] NodeError),
    /// The data directory cannot be written.
    #[error("cannot write the data folder {}: {source}. Remove it before you try again", path.display())]
    Write {
        /// The directory.
        path: PathBuf,
        /// The cause.
        source: OpenError,
    },
}

/// Creates the data directory of a member whose cluster begins with the state of a snapshot.
///
/// # Errors
/// The snapshot is damaged or holds data that this store does not support, the directory is not empty, or the flags
/// contradict each other.
pub async fn restore(config: &RestoreConfig) -> Result<Restored, RestoreError> {
    let (peers, index) = initial_peers(config)?;
    if fs::read_dir(&config.data_dir).is_ok_and(|mut entries| entries.next().is_some()) {
        let path = config.data_dir.clone();
        return Err(RestoreError::NotEmpty { path });
    }
    let database = Database::open(&config.snapshot)?;
    if !config.skips_hash_check {
        database.verify_hash()?;
    }
    let mut state = database.load()?;
    if config.revision_bump > 0 {
        state.bump_revision(config.revision_bump);
    }
    let restored = Restored {
        revision: state.revision(),
        keys: state.count_keys(),
    };
    // First, so that a log of the old cluster is reported while the data directory is still empty.
    let wal_lock = wal_dir::prepare(&config.data_dir, config.wal_dir.as_deref())?;
    let locks = lock_data_dir(&config.data_dir)?;
    let own = Identity::of_founder(&peers, index, &config.cluster_token).member;
    let layout = Layout::new(config.data_dir.clone(), config.wal_dir.clone());
    let disk = AnyDisk::with_layout(DiskKind::Real, layout);
    // The transport is never used.
    let transport = GrpcTransport::start(own, 0, [], Duration::from_secs(1), None);
    let env = RealEnv::new(disk, transport, None, None, 0);
    let made = restore_state(&env, &peers, index, &config.cluster_token, state).await;
    drop((locks, wal_lock));
    made.map_err(|source| RestoreError::Write {
        path: config.data_dir.clone(),
        source,
    })?;
    Ok(restored)
}

/// Verifies the hash of a snapshot file, and loads it as a restore would.
///
/// # Errors
/// The snapshot is truncated or damaged, or holds data that this store does not support.
pub fn snapshot_status(path: &Path) -> Result<SnapshotStatus, RestoreError> {
    let database = Database::open(path)?;
    let hash = database.verify_hash()?;
    let size_bytes = database.length + HASH_BYTES;

    let state = database.load()?;
    Ok(SnapshotStatus {
        hash,
        revision: state.revision(),
        keys: state.count_keys(),
        leases: state.leases().count() as u64,
        size_bytes,
    })
}

/// Returns the members of the new cluster, and the index of this one.
fn initial_peers(config: &RestoreConfig) -> Result<(Vec<Peer>, usize), RestoreError> {
    let sorted = |urls: &[String]| {
        let mut urls = urls.to_vec();
        urls.sort();
        urls
    };
    let own = sorted(&config.advertise_peer_urls);
    let is_own = |(name, urls): &(String, Vec<String>)| *name == config.name && sorted(urls) == own;
    let index = config.initial_cluster.iter().position(is_own);
    let index = index.ok_or_else(|| RestoreError::NotAMember {
        name: config.name.clone(),
        urls: own.join(","),
    })?;
    let peers = config.initial_cluster.iter().cloned();
    let peers = peers.map(|(name, peer_urls)| Peer { name, peer_urls });
    Ok((peers.collect(), index))
}

/// The database in a file, without the hash.
struct Database {
    path: PathBuf,
    file: File,
    length: u64,
    has_hash: bool,
}

impl Database {
    fn open(path: &Path) -> Result<Self, RestoreError> {
        let path = path.to_owned();
        let opened = File::open(&path).and_then(|file| Ok((file.metadata()?.len(), file)));
        let (length, file) = match opened {
            Ok(opened) => opened,
            Err(source) => return Err(RestoreError::Read { path, source }),
        };

        let has_hash = length % BLOCK_BYTES == HASH_BYTES;
        Ok(Self {
            path,
            file,
            length: if has_hash { length - HASH_BYTES } else { length },
            has_hash,
        })
    }

    /// Returns the hash of the database, if it is the one at the end of the file.
    fn verify_hash(&self) -> Result<String, RestoreError> {
        let path = self.path.clone();
        if !self.has_hash {
            return Err(RestoreError::NoHash { path });
        }
        match self.stored_and_actual_hashes() {
            Ok((expected, found)) if expected == found => Ok(found),
            Ok((expected, found)) => Err(RestoreError::Damaged { path, expected, found }),
            Err(source) => Err(RestoreError::Read { path, source }),
        }
    }

    fn load(self) -> Result<Kv, RestoreError> {
        let path = self.path.clone();
        Kv::from_etcd(self).map_err(|source| RestoreError::Content { path, source })
    }

    /// Returns the hash after the database, and the actual one.
    fn stored_and_actual_hashes(&self) -> io::Result<(String, String)> {
        let mut hash = Sha256::new();
        let mut buffer = vec![0; READ_BYTES];
        let mut at = 0;
        while at < self.length {
            let size = usize::try_from(self.length - at).map_or(READ_BYTES, |left| left.min(READ_BYTES));
            self.file.read_exact_at(&mut buffer[..size], at)?;
            hash.update(&buffer[..size]);
            at += size as u64;
        }
        let mut stored = [0; HASH_BYTES as usize];
        self.file.read_exact_at(&mut stored, self.length)?;
        Ok((hex::encode(stored), hex::encode(hash.finalize())))
    }
}

impl ReadAt for Database {
    fn len(&self) -> u64 {
        self.length
    }

    fn read_exact_at(&self, bytes: &mut [u8], offset: u64) -> io::Result<()> {
        let end = offset.checked_add(bytes.len() as u64);
        if end.is_none_or(|end| end > self.length) {
            return Err(io::ErrorKind::UnexpectedEof.into());
        }
        self.file.read_exact_at(bytes, offset)
    }
}
