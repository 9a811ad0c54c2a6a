//! Checks that a member's directory is its own and complete.
//!
//! A member that has forgotten its promises must not go on as the same member: its vote could make others lose what it
//! had acknowledged. No log can tell that its own end is missing, or that it once existed. So there are two small files
//! beside it: the *manifest* ([`manifest`]) names the directory's owner and says whether the member has begun, and the
//! *watermark* ([`watermark`]) says how far log and snapshot were durable. If anything is missing, truncated or older
//! than that, the member notices at its start and refuses.
//!
//! An empty directory proves nothing, so the other members are asked (`cluster::admission`). They know a directory by
//! an id that is drawn when it is created: the same member with another directory has lost the previous one. The id is
//! in the manifest, together with those of the other members' directories. That of a restored cluster also has a
//! [`Roster`].
//!
//! A directory of an earlier version has no watermark; it gets one when it is opened.
//!
//! Limitations: a directory that is an older copy as a whole is consistent, and so are log and watermark if both were
//! copied after the last start. Only other members can notice that, and the leader does as long as it lives: see
//! `cluster::admission`. It also goes unnoticed if the log is replaced by an older copy after a power loss and before
//! the next start: the watermark may have lost its last notes.

pub mod manifest;
mod roster;
pub mod watermark;

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use openraft_rt::{AsyncRuntime, Mutex as _};
use rand_chacha::rand_core::Rng as _;
use tribunal_env::{Clock as _, Disk as _, Env, Purpose, Stream};
use tribunal_history::MemberId;

use crate::consensus::Identity;
use crate::wal::WalError;
use crate::wal::snapshot::UNFINISHED;
use manifest::Manifest;
pub use roster::Roster;
pub(crate) use watermark::DurablePoint;
pub use watermark::Watermark;

/// The directory of both files, relative to the data directory.
pub const FOLDER: &str = "member";

/// The reason why a directory is unfit for its member.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum DirectoryFault {
    /// A file is missing that must have existed.
    #[error("{path} is missing, and the rest of the folder shows that it was there")]
    Missing {
        /// The file.
        path: &'static str,
    },
    /// The directory belongs to another member.
    #[error("the folder belongs to member {owner}, and this is member {own}")]
    Foreign {
        /// The owner's name or id.
        owner: String,
        /// The name of the member that starts.
        own: String,
    },
    /// The manifest is older than the log.
    #[error("member/identity is older than the log beside it")]
    OldManifest,
    /// The watermark is older than the member's last start.
    #[error(
        "{} is older than the member's last start: it, and the log perhaps, are older copies",
        watermark::PATH
    )]
    OldWatermark,
}

/// A member's directory, opened once per start.
pub struct Folder<E: Env> {
    env: E,
    instance: u64,
    /// True if the member had begun when the directory was opened.
    had_begun: bool,
    manifest: <E::Runtime as AsyncRuntime>::Mutex<Manifest>,
    /// The manifest's roster, which every call reads without waiting for the disk.
    roster: Mutex<Option<Arc<Roster>>>,
    /// The members that this one has met, for the same purpose.
    met: Mutex<BTreeSet<u64>>,
    /// Directories, by member and id, that had not begun when this process first heard of them.
    new: Mutex<BTreeSet<(u64, u64)>>,
}

impl<E: Env> Folder<E> {
    /// Opens the directory of a member, or creates it. With `is_watched`, also opens the watermark if there is one.
    /// `names` are the known names of the other members.
    ///
    /// # Errors
    /// The disk fails, or the directory is incomplete or another member's.
    pub async fn open(
        env: &E,
        own: Identity,
        name: &str,
        names: &[&str],
        is_watched: bool,
    ) -> Result<(Self, Option<Watermark<E>>), OpenError> {
        let found = manifest::load(env.disk()).await?;
        let watermark = if is_watched { Watermark::open(env).await? } else { None };
        // A snapshot is begun only after the manifest is durable, so even an unfinished one shows that there was one.
        let is_snapshot = |name: &str| name.ends_with(".snap") || name.starts_with(UNFINISHED);
        let is_used = watermark.is_some()
            || has_file(env, "wal", |name| name.ends_with(".wal")).await?
            || has_file(env, "snap", is_snapshot).await?;
        let mut manifest = match found {
            None if is_used => return Err(DirectoryFault::Missing { path: manifest::PATH }.into()),
            // The cluster's id follows from the flags, which may change; the member's does not.
            Some(manifest) if manifest.identity.member == own.member => {
                let is_of_other = manifest.name != name && names.contains(&manifest.name.as_str());
                if is_of_other {
                    return Err(DirectoryFault::foreign(&manifest.name, name).into());
                }
                if manifest.has_begun && is_watched && watermark.is_none() {
                    return Err(DirectoryFault::Missing { path: watermark::PATH }.into());
                }
                if watermark
                    .as_ref()
                    .is_some_and(|watermark| watermark.number() < manifest.note)
                {
                    return Err(DirectoryFault::OldWatermark.into());
                }
                manifest
            }
            Some(manifest) if manifest.has_begun || manifest.is_of_first_version() && is_used => {
                let owner = match manifest.name.as_str() {
                    "" => manifest.identity.member.to_string(),
                    name => name.to_owned(),
                };
                return Err(DirectoryFault::foreign(&owner, name).into());
            }
            // The directory is new, or its previous owner never promised anything.
            _ => {
                let new = Manifest {
                    identity: own,
                    name: name.to_owned(),
                    instance: random_directory_id(env, own.member),
                    note: 0,
                    has_begun: false,
                    others: BTreeMap::new(),
                    roster: None,
                };
                manifest::save(env.disk(), &new).await?;
                new
            }
        };
        // A member belongs to a cluster only once it has begun.
        manifest.roster.take_if(|_| !manifest.has_begun);
        let folder = Self {
            env: env.clone(),
            instance: manifest.instance,
            had_begun: manifest.has_begun,
            met: Mutex::new(manifest.others.keys().copied().collect()),
            roster: Mutex::new(manifest.roster.clone().map(Arc::new)),
            manifest: <E::Runtime as AsyncRuntime>::Mutex::new(manifest),
            new: Mutex::default(),
        };
        Ok((folder, watermark))
    }

    /// The directory's id: another directory of the same member has another one.
    pub fn instance(&self) -> u64 {
        self.instance
    }

    /// True if the member had begun when the directory was opened.
    pub(crate) fn had_begun(&self) -> bool {
        self.had_begun
    }

    /// Checks the manifest against the log. A directory of an earlier version gets the missing fields; the directories
    /// of the other `members` in its log are unknown, except that they may have begun. `note` is the watermark's latest
    /// note: from now on no older watermark is accepted.
    ///
    /// # Errors
    /// The disk fails, or the log is gone, or newer than the manifest.
    pub async fn settle(&mut self, name: &str, is_new: bool, members: &[u64], note: u64) -> Result<(), OpenError> {
        let mut manifest = self.manifest.lock().await;
        let is_of_first_version = manifest.is_of_first_version();
        if is_new {
            // Version 1 wrote the log right after the identity.
            let missing = DirectoryFault::Missing { path: "wal" };
            return if is_of_first_version {
                Err(missing.into())
            } else {
                Ok(())
            };
        }
        if is_of_first_version {
            manifest.instance = random_directory_id(&self.env, manifest.identity.member);
            name.clone_into(&mut manifest.name);
            manifest.has_begun = true;
            manifest.others = members.iter().map(|member| (*member, 0)).collect();
            self.lock_met().extend(members);
        }
        if !manifest.has_begun {
            return Err(DirectoryFault::OldManifest.into());
        }
        manifest.note = manifest.note.max(note);
        manifest::save(self.env.disk(), &manifest).await?;
        self.instance = manifest.instance;
        self.had_begun = true;
        Ok(())
    }

    /// Notes that the member begins: from now on it may make promises. Durable when it returns.
    pub async fn begin(&self, is_founder: bool) -> Result<(), WalError> {
        let mut manifest = self.manifest.lock().await;
        if manifest.has_begun {
            return Ok(());
        }
        let mut next = manifest.clone();
        next.has_begun = true;
        if let Some(roster) = next.roster.as_mut().filter(|_| is_founder) {
            roster.directories.insert(next.identity.member.0, next.instance);
        }
        self.replace_manifest(&mut manifest, next).await
    }

    /// Returns the roster, if the member belongs to a restored cluster.
    pub(crate) fn roster(&self) -> Option<Arc<Roster>> {
        self.lock_roster().clone()
    }

    /// Returns true if `other` describes this member's cluster, and then adds it to the roster; durable when it returns.
    /// A member that has not begun, and has no roster yet, adopts it.
    pub(crate) async fn accept_roster(&self, other: &Roster) -> Result<bool, WalError> {
        if self.roster().is_some_and(|own| own.includes(other)) {
            return Ok(true);
        }

        let mut manifest = self.manifest.lock().await;
        let mut next = manifest.clone();
        match &mut next.roster {
            Some(own) if own.conflicts_with(other) => return Ok(false),
            Some(own) => own.directories.extend(&other.directories),
            None if manifest.has_begun => return Ok(false),
            None => next.roster = Some(other.clone()),
        }
        if next != *manifest {
            self.replace_manifest(&mut manifest, next).await?;
        }
        Ok(true)
    }

    async fn replace_manifest(&self, current: &mut Manifest, next: Manifest) -> Result<(), WalError> {
        manifest::save(self.env.disk(), &next).await?;
        *self.lock_roster() = next.roster.clone().map(Arc::new);
        self.lock_met().extend(next.others.keys());
        *current = next;
        Ok(())
    }

    fn lock_roster(&self) -> MutexGuard<'_, Option<Arc<Roster>>> {
        self.roster.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns true if a member has begun with another directory than the one with which it had begun before. A known
    /// directory that had not begun proves nothing: a paused member may hear of it before it receives earlier messages
    /// from the previous directory.
    pub async fn is_replaced(&self, member: u64, instance: u64) -> bool {
        let manifest = self.manifest.lock().await;
        // An earlier version did not know the directories' ids.
        let known = manifest.others.get(&member).filter(|known| **known != 0);
        manifest.has_begun
            && known.is_some_and(|known| {
                *known != instance && !self.lock_new_peer_directories().contains(&(member, *known))
            })
    }

    /// Returns true if a handshake has shown that a member belongs to this cluster.
    pub(crate) fn has_met(&self, member: u64) -> bool {
        self.lock_met().contains(&member)
    }

    /// Counts a member as met, although its version cannot name its directory.
    pub(crate) fn assume_met(&self, member: u64) {
        self.lock_met().insert(member);
    }

    fn lock_met(&self) -> MutexGuard<'_, BTreeSet<u64>> {
        self.met.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the directory that is known of another member.
    pub(crate) async fn instance_of(&self, member: u64) -> Option<u64> {
        let manifest = self.manifest.lock().await;
        // An earlier version did not know the directories' ids.
        manifest.others.get(&member).copied().filter(|known| *known != 0)
    }

    /// Notes which directory another member has; durable when it returns. Returns the directory known for that member:
    /// the first one heard of, unless the member has begun with another.
    pub async fn meet(&self, member: u64, instance: u64, has_begun: bool) -> Result<u64, WalError> {
        let mut manifest = self.manifest.lock().await;
        let known = manifest.others.get(&member).copied();
        if has_begun {
            self.lock_new_peer_directories().remove(&(member, instance));
        }
        if let Some(known) = known.filter(|known| *known == instance || !has_begun) {
            return Ok(known);
        }
        let mut next = manifest.clone();
        next.others.insert(member, instance);
        self.replace_manifest(&mut manifest, next).await?;
        if !has_begun {
            self.lock_new_peer_directories().insert((member, instance));
        }
        Ok(instance)
    }

    fn lock_new_peer_directories(&self) -> MutexGuard<'_, BTreeSet<(u64, u64)>> {
        self.new.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

/// An error in opening a directory.
#[derive(Clone, Debug, thiserror::Error)]
pub enum OpenError {
    /// A file cannot be read or written, or is damaged.
    #[error(transparent)]
    File(#[from] WalError),
    /// The directory is not the one that the member needs.
    #[error(transparent)]
    Unfit(#[from] DirectoryFault),
}

impl DirectoryFault {
    pub(crate) fn foreign(owner: &str, own: &str) -> Self {
        Self::Foreign {
            owner: owner.to_owned(),
            own: own.to_owned(),
        }
    }
}

async fn has_file<E: Env>(env: &E, folder: &'static str, is_wanted: fn(&str) -> bool) -> Result<bool, WalError> {
    let disk = env.disk();
    disk.create_dir(folder)
        .await
        .map_err(|e| WalError::io("create", folder, &e))?;
    let names = disk.list(folder).await.map_err(|e| WalError::io("list", folder, &e))?;
    Ok(names.iter().any(|name| is_wanted(name)))
}

/// Draws an id for a directory; 0 stands for none.
fn random_directory_id<E: Env>(env: &E, member: MemberId) -> u64 {
    let now = env.clock().monotonic();
    let mut rng = env.rng(Stream {
        purpose: Purpose::Identity,
        a: member.0,
        b: u64::try_from(now.as_nanos()).unwrap_or(u64::MAX),
    });
    rng.next_u64().max(1)
}
