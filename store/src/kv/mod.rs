//! The state machine: keys, values and their history, with etcd's revisions.
//!
//! [`Kv::apply`] is a pure function of the state and the command: no clock, no randomness, no order that depends on
//! addresses. Members that apply the same log therefore hold the same state, which [`Kv::digest`] lets them check.
//!
//! The store has one revision, which starts at 1. A command that changes something creates the next one, however many
//! keys it changes (a sub revision numbers its changes); one that changes nothing creates none. Each key keeps a
//! version for every change, including deletes, so that any revision since the last compaction can be read. A key that
//! is put again after a delete begins a new generation, with a new create revision and version 1.
//!
//! ```text
//! command    revision   x afterward
//! put x=a    2          a, version 1, created at 2
//! put x=b    3          b, version 2, created at 2
//! delete x   4          absent; a read at revision 3 still returns b
//! put x=c    5          c, version 1, created at 5
//! ```
//!
//! Commands are checked against the state only here; everything that can be checked without the state is checked before
//! a command is proposed (`crate::service`).
//!
//! A compaction takes effect at once: earlier states are no longer readable, and a checkpoint omits the data that only
//! they need. The memory is freed step by step (`compaction`).
//!
//! Operations on many keys run in `slices`, on a `view` of the state.
//!
//! Source: etcd, `server/storage/mvcc` and `server/etcdserver/apply`; its documentation, "Data model".

mod alarms;
mod changes;
mod checkpoint;
mod compaction;
mod error;
mod etcd;
mod export;
mod hash;
mod history;
mod lease;
mod permissions;
mod range;
mod response_budget;
mod response_size;
mod slices;
mod txn;
mod view;

use std::collections::BTreeMap;
use std::collections::btree_map::Entry;

use bytes::Bytes;
use prost::Message as _;
use tribunal_history::Revision;
use tribunal_proto::etcdserverpb::{
    AlarmMember, PutRequest, PutResponse, RangeRequest, RangeResponse, ResponseHeader, TxnRequest, TxnResponse,
};
use tribunal_proto::peer::{AuthChange, AuthChanged, Command, CommandReply, command, command_reply};
use xxhash_rust::xxh3::{xxh3_64, xxh3_128};

pub use changes::Change;
pub use checkpoint::Part;
pub(crate) use checkpoint::{Decoder, FrozenKv};
pub use error::KvError;
pub(crate) use etcd::RaftMetadata;
pub use etcd::{Export, ImportError, Record};
pub(crate) use hash::KvHash;
pub(crate) use range::KeyRange;
pub(crate) use response_budget::ANSWER_BYTES_MAX;
pub(crate) use txn::count_operations;
pub use txn::is_read_only;

pub(crate) use compaction::ReclaimProgress;
pub(crate) use export::{ExportInterrupted, ExportLayout, ExportPages};
pub(crate) use response_size::{LARGE_BYTES, ResponseSize};
pub(crate) use slices::{SLICE, Session, StateAccess, StateAccessMut};

use crate::auth::Auth;
use changes::Changes;
use compaction::CompactedVersions;
use history::{History, Version};
use lease::Leases;
use slices::run_without_pausing;
use txn::Transaction;
use view::OpenViews;

/// The state: all keys with their histories.
#[derive(Clone, Debug, PartialEq)]
pub struct Kv {
    /// The newest revision.
    revision: i64,
    /// The oldest readable revision; [`NEVER_COMPACTED`] at first.
    compacted: i64,
    keys: BTreeMap<Bytes, History>,
    /// Hash of all changes, in order.
    digest: u128,
    size_bytes: u64,
    /// All changes from the compacted revision on.
    changes: Changes,
    leases: Leases,
    auth: Auth,
    alarms: Vec<AlarmMember>,
    garbage: CompactedVersions,
    views: OpenViews,
}

impl Eq for Kv {}

/// Size of an empty state: one page.
const EMPTY_BYTES: u64 = 4_096;

/// Size of a lease, as etcd estimates it.
pub(crate) const LEASE_BYTES: u64 = 64;

/// etcd's initial value, below any revision that can be requested.
const NEVER_COMPACTED: i64 = -1;

impl Default for Kv {
    fn default() -> Self {
        Self::new()
    }
}

impl Kv {
    /// Creates the state of a new cluster, at revision 1.
    pub fn new() -> Self {
        Self {
            revision: 1,
            compacted: NEVER_COMPACTED,
            keys: BTreeMap::new(),
            digest: 0,
            size_bytes: 0,
            changes: Changes::default(),
            leases: Leases::new(),
            auth: Auth::default(),
            alarms: Vec::new(),
            garbage: CompactedVersions::default(),
            views: OpenViews::default(),
        }
    }

    /// The newest revision.
    pub fn revision(&self) -> Revision {
        Revision(self.revision)
    }

    /// Returns the number of keys at the newest revision.
    pub fn count_keys(&self) -> u64 {
        self.keys
            .values()
            .filter(|history| history.version_at(self.revision).is_some())
            .count() as u64
    }

    /// Returns a hash of all changes ever made, in order: equal on all members at equal revisions.
    pub fn digest(&self) -> u128 {
        self.digest
    }

    /// Size of keys and values with all their history in bytes, plus a constant for each version. An approximation of
    /// the memory used.
    pub fn size_bytes(&self) -> u64 {
        self.size_bytes
    }

    /// The size that counts toward the quota: [`Kv::size_bytes`], the leases, and a constant, because etcd's tools
    /// divide by it.
    pub(crate) fn used_bytes(&self) -> u64 {
        EMPTY_BYTES + self.size_bytes + LEASE_BYTES * self.leases.len() as u64
    }

    /// Reads keys, at the newest or an earlier revision.
    ///
    /// # Errors
    /// The revision is compacted, or in the future; the response is too large.
    pub fn range(&self, request: &RangeRequest) -> Result<RangeResponse, KvError> {
        run_without_pausing(Session::new(self).range(request))
    }

    /// Executes a read-only transaction.
    ///
    /// # Errors
    /// A range requests a revision that is compacted, or in the future; the response is too large.
    ///
    /// # Panics
    /// If the transaction may write, see [`is_read_only`].
    pub fn read_txn(&self, request: &TxnRequest) -> Result<TxnResponse, KvError> {
        run_without_pausing(Session::new(self).read_txn(request))
    }

    /// Returns whether a transaction's conditions hold now; for the planted defect `txn-not-atomic`.
    pub(crate) fn conditions_hold(&self, request: &TxnRequest) -> bool {
        run_without_pausing(Session::new(self).conditions_hold(request))
    }

    /// Planted defect `reused-revision`: drops deleted keys, and takes the newest revision from the remaining ones.
    pub(crate) fn forget_deleted_keys(&mut self) {
        self.keys.retain(|_, history| !history.newest().is_deleted());
        let newest = self.keys.values().map(|history| history.newest().main).max();
        self.revision = newest.unwrap_or(1).max(self.compacted);
    }

    /// Applies a command from the log. The reply's headers hold only the newest revision, after this command. A command
    /// that is refused changes nothing, except one whose response is too large: it has taken effect.
    pub fn apply(&mut self, command: &Command) -> CommandReply {
        let reply = run_without_pausing(apply_in_slices(&mut *self, command));
        if is_physical_compaction(command) {
            self.reclaim_all();
        } else {
            self.reclaim();
        }
        reply
    }

    /// Planted defect `compacted-read-answered`: a compaction removes states but still accepts reads of them.
    pub(crate) fn apply_and_forget_compaction(&mut self, command: &Command) -> CommandReply {
        let before = self.compacted;
        let reply = self.apply(command);
        self.reclaim_all();
        self.compacted = before;
        reply
    }

    /// Applies a put that is not part of a transaction.
    fn put(&mut self, request: &PutRequest) -> Result<PutResponse, KvError> {
        self.check_lease(request.lease)?;
        self.check_ignore_flags(request)?;

        // A long value is most of the buffer that it came in, so it is not copied.
        let value = if request.value.len() < SHARED_VALUE_BYTES_MIN {
            Bytes::copy_from_slice(&request.value)
        } else {
            request.value.clone()
        };

        let response = self.stage_put(request, value, 0);
        self.revision += 1;
        Ok(response)
    }

    /// Changes users and roles, which creates no revision.
    fn change_auth(&mut self, change: &AuthChange) -> Result<AuthChanged, KvError> {
        if self.auth.apply(change)? {
            let hashes = [self.digest, xxh3_128(&change.encode_to_vec())].map(u128::to_le_bytes);
            self.digest = xxh3_128(&hashes.concat());
        }
        let header = ResponseHeader {
            revision: self.revision,
            ..ResponseHeader::default()
        };
        Ok(AuthChanged { header: Some(header) })
    }

    /// Returns the key's version at a revision that is not compacted.
    fn version_at(&self, key: &[u8], revision: i64) -> Option<&Version> {
        self.keys.get(key)?.version_at(revision)
    }

    /// Adds a new version of a key.
    fn record_version(&mut self, key: &[u8], version: Version) {
        self.digest = next_digest(self.digest, key, &version);
        self.size_bytes += version.size_bytes(key);

        let main = version.main;
        let sub = version.sub;
        let (key, lease) = match self.keys.get_key_value(key) {
            Some((key, history)) => (key.clone(), history.newest().lease),
            None => (Bytes::copy_from_slice(key), 0),
        };
        self.reattach_key_to_lease(&key, lease, &version);

        match self.keys.entry(key.clone()) {
            Entry::Occupied(history) => history.into_mut().push(version),
            Entry::Vacant(place) => {
                place.insert(History::starting_with(version));
            }
        }
        self.changes.push(Change { main, sub, key });
    }
}

/// Like [`Kv::apply`], but pauses during a large command and frees no compacted versions. Only one command may be
/// applied at a time.
pub(crate) async fn apply_in_slices<A: StateAccessMut>(access: A, command: &Command) -> CommandReply {
    let response = try_apply(access, command).await;
    CommandReply {
        response: Some(response.unwrap_or_else(|error| command_reply::Response::Error(error.into()))),
    }
}

async fn try_apply<A: StateAccessMut>(mut access: A, command: &Command) -> Result<command_reply::Response, KvError> {
    use command::Request;
    use command_reply::Response;

    // Permissions and alarms are replicated state, so every member reaches the same decision here.
    if let Some(error) = access.read(|kv| kv.check_command(command).map(|()| kv.blocking_alarm_error(command)))? {
        return Ok(Response::Error(error.into()));
    }

    Ok(match command.request.as_ref().ok_or(KvError::EmptyCommand)? {
        Request::Put(request) => Response::Put(access.write(|kv| kv.put(request))?),
        Request::DeleteRange(request) => {
            Response::DeleteRange(Transaction::begin(access).apply_standalone_delete(request).await)
        }
        Request::Txn(request) => Response::Txn(Transaction::begin(access).apply_txn(request).await?),
        Request::Compact(request) => Response::Compact(access.write(|kv| kv.compact(request))?),
        Request::LeaseGrant(request) => Response::LeaseGrant(access.write(|kv| kv.grant_lease(request))?),
        Request::LeaseRevoke(request) => Response::LeaseRevoke(Transaction::begin(access).revoke(request).await?),
        Request::Auth(change) => Response::Auth(access.write(|kv| kv.change_auth(change))?),
        Request::Alarm(request) => Response::Alarm(access.write(|kv| kv.change_alarm(request))),
        // Consensus keeps members and countdowns. Here the command must do what it does in versions that cannot decode it.
        Request::Publish(_) | Request::LeaseTick(_) => return Err(KvError::EmptyCommand),
    })
}

/// Returns true for a compaction whose response must wait until the compacted versions are freed.
pub(crate) fn is_physical_compaction(command: &Command) -> bool {
    matches!(&command.request, Some(command::Request::Compact(request)) if request.physical)
}

/// Length in bytes from which a value keeps its buffer and is not copied.
const SHARED_VALUE_BYTES_MIN: usize = 512;

/// Chains a change to the hash of all changes before it.
fn next_digest(digest: u128, key: &[u8], version: &Version) -> u128 {
    let Version {
        main,
        sub,
        create_revision,
        version,
        lease,
        value,
    } = version;
    let mut bytes = [0_u8; 72];
    bytes[..16].copy_from_slice(&digest.to_le_bytes());
    let numbers = [*main, *sub, *create_revision, *version, *lease].map(i64::to_le_bytes);
    let hashes = [xxh3_64(key), xxh3_64(value)].map(u64::to_le_bytes);
    for (slot, number) in bytes[16..]
        .as_chunks_mut::<8>()
        .0
        .iter_mut()
        .zip(numbers.into_iter().chain(hashes))
    {
        slot.copy_from_slice(&number);
    }
    xxh3_128(&bytes)
}

#[cfg(test)]
mod tests;
