//! Restores a member's directory for a new cluster that begins with a saved state.
//!
//! Every member of the new cluster gets that state, with the new membership, as its snapshot of the same entry. The log
//! and the members of the old cluster are dropped. Each member must be restored from the same file, because the
//! cluster's [`Roster`] depends on the state.
//!
//! Source: etcd, `etcdutl/snapshot/v3_snapshot.go` (`saveWALAndSnap`).

use std::collections::{BTreeMap, BTreeSet};

use tribunal_env::Env;
use tribunal_history::{LogIndex, Term};
use xxhash_rust::xxh3::xxh3_64;

use super::header::{HeaderExtensions, encode_header};
use super::log::{LogStore, to_log_id};
use crate::consensus::cluster::identity::{Identity, Peer, member_id};
use crate::consensus::divergence::log_digest::LogCheckpoints;
use crate::consensus::node::initial_member;
use crate::consensus::types::{Membership, SnapshotMeta, StoredMembership};
use crate::consensus::wire;
use crate::folder::{Folder, OpenError, Roster};
use crate::kv::Kv;
use crate::wal::{self, Chain, Position, SnapshotStore, Wal, WalError};

/// The term of a restored snapshot. No member leads it.
pub(in crate::consensus) const RESTORED_TERM: Term = Term(1);

/// Creates the directory of the member at `index` of a new cluster that begins with `state`. The disk must be empty.
///
/// # Errors
/// The disk cannot be written, or is not empty.
///
/// # Panics
/// If there is no such member.
pub async fn restore<E: Env>(
    env: &E,
    peers: &[Peer],
    index: usize,
    token: &str,
    mut state: Kv,
) -> Result<(), OpenError> {
    let identity = Identity::of_founder(peers, index, token);
    let names: Vec<&str> = peers.iter().map(|peer| peer.name.as_str()).collect();
    let (folder, _) = Folder::open(env, identity, names[index], &names, true).await?;
    let (wal, image) = Wal::open_watched(env, wal::Settings::default(), None).await?;
    let log = LogStore::new(env.clone(), wal, image)?;
    let snapshots = SnapshotStore::open(env).await?;

    // As in etcd, as if each member had been added by an entry of its own.
    let term = RESTORED_TERM;
    let last = LogIndex(peers.len() as u64);
    let members: BTreeMap<u64, _> = peers
        .iter()
        .map(|peer| (member_id(peer, token).0, initial_member(peer)))
        .collect();
    let voters: BTreeSet<u64> = members.keys().copied().collect();
    let io = |error| WalError::io("write", "the snapshot", &error);
    let membership = Membership::new(vec![voters], members).map_err(|error| io(std::io::Error::other(error)))?;
    let last_log_id = Some(to_log_id(term, last));
    let meta = SnapshotMeta {
        last_log_id,
        last_membership: StoredMembership::new(last_log_id, membership),
    };
    let chain = wal::chain(Chain::default(), term, last, &state.digest().to_le_bytes());
    let term_start = Position {
        index: last,
        term,
        chain,
    };
    let checkpoints = LogCheckpoints {
        term_starts: vec![term_start],
        entries: vec![term_start],
    };
    let extensions = HeaderExtensions {
        checkpoints,
        ..HeaderExtensions::default()
    };
    let header = encode_header(meta, chain, BTreeSet::new(), &extensions).map_err(io)?;
    let mut frozen = state.freeze();
    let chunks = std::iter::from_fn(|| frozen.next(&state).map(|part| frozen.seal(part)));
    let stored = snapshots.write(&header, chunks).await?;
    let batch = log.wal().durable_batch();
    snapshots.keep(term, last, batch, stored).await?;
    log.record_durable_snapshot(last).await.map_err(io)?;

    folder.accept_roster(&initial_roster(identity.cluster, &state)).await?;
    // From here on, a member can start from the directory.
    folder.begin(true).await?;
    Ok(())
}

/// Returns the roster that all members derive from the same state. The state's digest covers only keys and users.
fn initial_roster(cluster: u64, state: &Kv) -> Roster {
    let leases: Vec<(i64, i64)> = state.leases().collect();
    Roster {
        origin: xxh3_64(&wire::encode(&(cluster, state.digest(), state.revision().0, leases))),
        directories: BTreeMap::new(),
    }
}
