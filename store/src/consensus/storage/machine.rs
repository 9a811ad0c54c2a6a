//! openraft's state machine: [`Kv`] in memory, snapshots on disk.

use std::collections::{BTreeMap, BTreeSet};
use std::io;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError, RwLock, RwLockReadGuard, RwLockWriteGuard};
use std::time::Duration;

use bytes::Bytes;
use futures_util::{Stream, TryStreamExt as _};
use openraft::storage::{EntryResponder, RaftStateMachine};
use openraft::{OptionalSend, RaftSnapshotBuilder};
use tribunal_env::{Clock as _, Env};
use tribunal_history::evidence::SnapshotOrigin;
use tribunal_history::{Evidence, LogIndex, Revision, Term};
use tribunal_proto::etcdserverpb::AlarmType;
use tribunal_proto::etcdserverpb::alarm_request::AlarmAction;
use tribunal_proto::peer::command::Request;
use tribunal_proto::peer::command_reply::Response;
use tribunal_proto::peer::{Command, CommandReply};

use super::countdowns::Countdowns;
use super::header::{
    HeaderExtensions, SnapshotHeader, encode_header, invalid_snapshot_error, log_digest_of, log_id_to_position,
    read_header,
};
use super::log::{LogStore, entry_bytes, to_log_id};
use super::space::LogLimits;
use super::{audit_log, planted};
use crate::auth::Caller;
use crate::consensus::divergence::digests::RecentDigests;
use crate::consensus::progress::WatchedCounter;
use crate::consensus::types::{
    LogId, Membership, Payload, Reply, Snapshot, SnapshotMeta, StoredMembership, Types, membership_to_configuration,
};
use crate::consensus::wire::MemberDetails;
use crate::defect::{Defect, Defects};
use crate::kv::{
    self, Decoder, ExportLayout, FrozenKv, Kv, LARGE_BYTES, Part, ReclaimProgress, StateAccess, StateAccessMut,
};
use crate::points;
use crate::service::{ApiError, Code};
use crate::wal::snapshot::{ContentId, SnapshotStore, StoredSnapshot};
use crate::wal::{self, Chain, Position, WalError};

/// The state machine; clones share it.
pub struct Machine<E: Env> {
    env: E,
    log: LogStore<E>,
    snapshots: SnapshotStore<E>,
    state: Arc<RwLock<AppliedState>>,
    /// Last applied index plus one; changes after the state has.
    applied: WatchedCounter<E>,
    /// Planted defects; those that concern snapshots act here.
    defects: Defects,
    limits: LogLimits,
    sizes: Arc<StorageSizes>,
    /// Increases whenever there is memory or disk to free; see [`super::space`].
    space_signal: WatchedCounter<E>,
    /// Entries before this index were committed before the start. They are replayed without being logged again.
    replayed_before: u64,
    /// The time of the start, and the last entry that the log had then.
    start: (Duration, Option<Position>),
    /// The number of I/O errors in saving or loading snapshots, and the last of them.
    snapshot_errors: Arc<Mutex<(u64, Option<WalError>)>>,
}

/// Sizes in bytes that requests read without the state's lock.
#[derive(Default)]
struct StorageSizes {
    used: AtomicU64,
    snapshot: AtomicU64,
}

#[derive(Default)]
struct AppliedState {
    kv: Kv,
    applied: Option<LogId>,
    membership: StoredMembership,
    /// Ids of the members that were removed.
    removed: BTreeSet<u64>,
    /// The members whose `NOSPACE` alarm was raised by their quota and not by a client. A compaction may end these.
    quota_alarms: BTreeSet<u64>,
    /// The names and client URLs in the log, by member.
    published: BTreeMap<u64, MemberDetails>,
    countdowns: Countdowns,
    digests: RecentDigests,
    /// Size of the state in the newest snapshot, plus that of the entries applied since.
    stored_bytes: u64,
}

impl<E: Env> Machine<E> {
    /// Creates a state machine that is empty until openraft loads the last snapshot into it.
    pub fn new(env: E, log: LogStore<E>, snapshots: SnapshotStore<E>) -> Self {
        let sizes = StorageSizes {
            used: Kv::new().used_bytes().into(),
            ..StorageSizes::default()
        };
        let last = log.next_index().checked_sub(1).and_then(|index| log.position(index));
        Self {
            replayed_before: log.next_uncommitted(),
            start: (env.clock().monotonic(), last),
            env,
            log,
            snapshots,
            state: Arc::default(),
            applied: WatchedCounter::new(0),
            defects: Defects::new(),
            limits: LogLimits::new(wal::Settings::default().segment_bytes),
            sizes: Arc::new(sizes),
            space_signal: WatchedCounter::new(0),
            snapshot_errors: Arc::default(),
        }
    }

    /// Sets the limits on the size of the log.
    pub(in crate::consensus) fn with_limits(self, limits: LogLimits) -> Self {
        Self { limits, ..self }
    }

    /// Plants the defects that act here.
    pub(in crate::consensus) fn with_defects(mut self, defects: &Defects) -> Self {
        self.defects.clone_from(defects);
        self
    }

    /// Runs `read` on the applied state, under its lock.
    pub fn with_state<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        read(&self.lock().kv)
    }

    /// Runs `read` on the applied state and the countdowns of its leases.
    pub(in crate::consensus) fn with_leases<R>(&self, read: impl FnOnce(&Kv, &Countdowns) -> R) -> R {
        let state = self.lock();
        read(&state.kv, &state.countdowns)
    }

    /// Returns the last applied membership, or `None` if there is none yet.
    pub(in crate::consensus) fn membership(&self) -> Option<StoredMembership> {
        let state = self.lock();
        state.membership.log_id().is_some().then(|| state.membership.clone())
    }

    /// Returns the membership of the newest snapshot on disk.
    pub(in crate::consensus) fn snapshot_membership(&self) -> Result<Option<Membership>, WalError> {
        let kept = self.snapshots.current().map(to_raft_snapshot).transpose();
        let kept = kept.map_err(|error| WalError::io("read", "the snapshot", &error))?;
        Ok(kept.map(|kept| kept.meta.last_membership.membership().clone()))
    }

    /// The last entry of the newest snapshot on disk.
    pub(in crate::consensus) fn snapshot_end(&self) -> Result<Option<Position>, io::Error> {
        let kept = self.snapshots.current().map(|kept| log_digest_of(&kept)).transpose()?;
        Ok(kept.and_then(|log_digest| log_digest.last))
    }

    /// Returns true if a member was removed, according to the entries applied here.
    pub(in crate::consensus) fn is_removed(&self, member: u64) -> bool {
        self.lock().removed.contains(&member)
    }

    /// Returns the number of removed members, according to the entries applied here.
    pub(in crate::consensus) fn count_removed(&self) -> usize {
        self.lock().removed.len()
    }

    /// Returns the members whose quota has raised an alarm that is still active.
    pub(in crate::consensus) fn quota_alarms(&self) -> BTreeSet<u64> {
        self.lock().quota_alarms.clone()
    }

    /// Returns the name and client URLs of a member, according to the entries applied here.
    pub(in crate::consensus) fn published_details(&self, member: u64) -> Option<MemberDetails> {
        self.lock().published.get(&member).cloned()
    }

    /// Returns a copy of the applied state, and the index of the next entry.
    pub(in crate::consensus) fn clone_state(&self) -> (Kv, u64) {
        let state = self.lock();
        (state.kv.clone(), state.applied.map_or(0, |last| last.index + 1))
    }

    /// Runs `read` on the marks of the last entries.
    pub(in crate::consensus) fn with_digests<R>(&self, read: impl FnOnce(&RecentDigests) -> R) -> R {
        read(&self.lock().digests)
    }

    /// Frees a bounded number of compacted versions.
    pub(in crate::consensus) fn reclaim_compacted(&self) -> ReclaimProgress {
        let mut state = self.lock_mut();
        if !state.kv.has_garbage() {
            return ReclaimProgress::All;
        }
        let reclaimed = state.kv.reclaim();
        self.sizes.used.store(state.kv.used_bytes(), Ordering::Relaxed);
        drop(state);
        if !self.with_state(Kv::has_garbage) {
            // The state is smaller now, so the log may be too large for it.
            self.signal_reclaimable_space();
        }
        reclaimed
    }

    /// Size of the database that is in use: etcd's `dbSizeInUse`.
    pub(in crate::consensus) fn used_bytes(&self) -> u64 {
        self.sizes.used.load(Ordering::Relaxed)
    }

    /// Size of the database including compacted data that its snapshot still holds: etcd's `dbSize`.
    pub(in crate::consensus) fn allocated_bytes(&self) -> u64 {
        self.used_bytes().max(self.sizes.snapshot.load(Ordering::Relaxed))
    }

    /// Returns true if the snapshot and the log hold too much data that is no longer live.
    pub(in crate::consensus) fn needs_snapshot(&self) -> bool {
        self.limits.needs_snapshot(self.lock().stored_bytes, self.used_bytes())
    }

    /// Returns the entry up to which the log must be purged to be within its limit, if it is not.
    pub(in crate::consensus) fn purge_point(&self) -> Option<u64> {
        self.log.purge_point(self.limits.kept_bytes(self.used_bytes()))
    }

    pub(in crate::consensus) fn space_signal(&self) -> &WatchedCounter<E> {
        &self.space_signal
    }

    fn signal_reclaimable_space(&self) {
        self.space_signal.increment();
    }

    /// Applies a command. `has_waiter` is true if a request waits for the reply on this member.
    async fn execute(&self, command: &Command, has_waiter: bool) -> CommandReply {
        if self.defects.is_empty() {
            kv::apply_in_slices(self, command).await
        } else {
            planted::apply_with_defects(&mut self.lock_mut().kv, command, has_waiter, &self.defects)
        }
    }

    /// Updates the countdowns of leases after a command.
    fn track_lease_command(&self, log_id: LogId, command: &Command, reply: &CommandReply) {
        match (&command.request, &reply.response) {
            (_, Some(Response::LeaseGrant(granted))) => self.lock_mut().countdowns.on_grant(granted.id, log_id.index),
            (Some(Request::LeaseRevoke(revoked)), Some(Response::LeaseRevoke(_))) => {
                self.lock_mut().countdowns.on_revoke(revoked.id);
            }
            (Some(Request::LeaseTick(tick)), _) if tick.term == log_id.leader_id.term => {
                let AppliedState { kv, countdowns, .. } = &mut *self.lock_mut();
                countdowns.on_tick(tick, self.known_since(log_id), |id| kv.lease_ttl(id).is_some());
            }
            _ => {}
        }
    }

    /// Returns a time at which an entry certainly existed. After a restart, the last ones are applied only once there is a
    /// leader again.
    fn known_since(&self, entry: LogId) -> Duration {
        match self.start {
            (time, Some(last)) if entry.leader_id.term == last.term.0 && entry.index <= last.index.0 => time,
            _ => self.env.clock().monotonic(),
        }
    }

    /// Logs an applied change of users or alarms, and tracks the quota's alarms and the members' details.
    fn record_admin_command(&self, index: u64, command: &Command, reply: &CommandReply) {
        match (&command.request, &reply.response) {
            (Some(Request::Alarm(request)), Some(Response::Alarm(_))) if request.alarm() == AlarmType::Nospace => {
                let quota_alarms = &mut self.lock_mut().quota_alarms;
                if request.action() == AlarmAction::Activate && command.caller == Caller::Member.number() {
                    quota_alarms.insert(request.member_id);
                } else {
                    quota_alarms.remove(&request.member_id);
                }
            }
            (Some(Request::Publish(member)), _) => {
                let details = MemberDetails {
                    member: member.id,
                    name: member.name.clone(),
                    client_urls: member.client_ur_ls.clone(),
                };
                self.lock_mut().published.insert(member.id, details);
                return;
            }
            (_, Some(Response::Alarm(_) | Response::Auth(_))) => {}
            _ => return,
        }
        if index >= self.replayed_before {
            audit_log::log_admin_command(self.lock().kv.auth(), index, command);
        }
    }

    /// Begins to export the applied state, and returns its place in the log too.
    pub(super) fn begin_export(&self) -> (ExportLayout, SnapshotMeta) {
        let state = self.lock();
        let meta = SnapshotMeta {
            last_log_id: state.applied,
            last_membership: state.membership.clone(),
        };
        (state.kv.begin_export(), meta)
    }

    /// Takes the applied state for a snapshot or an export.
    pub(in crate::consensus) fn freeze(&self) -> FrozenState<E> {
        let mut state = self.lock_mut();
        let mut last_log_id = state.applied;
        if self.defects.contains(&Defect::ApplyTwiceAfterRestart) {
            last_log_id = self.entry_before_applied(&state);
        }
        let last = last_log_id.and_then(|last| self.log.position(last.index));
        FrozenState {
            machine: self.clone(),
            // Read here, since the log may be purged while the snapshot is written.
            chain: last.map(|last| last.chain).unwrap_or_default(),
            extensions: HeaderExtensions {
                checkpoints: last.map(|last| self.log.checkpoints(last.index)).unwrap_or_default(),
                quota_alarms: state.quota_alarms.clone(),
                published: state.published.clone(),
                countdowns: state.countdowns.save(),
            },
            meta: SnapshotMeta {
                last_log_id,
                last_membership: state.membership.clone(),
            },
            removed: state.removed.clone(),
            revision: state.kv.revision(),
            content: state.kv.freeze(),
        }
    }

    pub(in crate::consensus) fn snapshots(&self) -> &SnapshotStore<E> {
        &self.snapshots
    }

    /// Returns the number of I/O errors in saving or loading snapshots, and the last of them.
    pub(in crate::consensus) fn snapshot_errors(&self) -> (u64, Option<WalError>) {
        let errors = self.snapshot_errors.lock().unwrap_or_else(PoisonError::into_inner);
        errors.clone()
    }

    fn note_snapshot_error(&self, error: &WalError) {
        if matches!(error, WalError::Io { .. }) {
            let mut errors = self.snapshot_errors.lock().unwrap_or_else(PoisonError::into_inner);
            *errors = (errors.0 + 1, Some(error.clone()));
        }
    }

    /// The index of the next entry to apply; changes whenever entries were applied.
    pub(in crate::consensus) fn applied_progress(&self) -> &WatchedCounter<E> {
        &self.applied
    }

    fn lock(&self) -> RwLockReadGuard<'_, AppliedState> {
        self.state.read().unwrap_or_else(PoisonError::into_inner)
    }

    fn lock_mut(&self) -> RwLockWriteGuard<'_, AppliedState> {
        self.state.write().unwrap_or_else(PoisonError::into_inner)
    }
}

impl<E: Env> StateAccess for &Machine<E> {
    fn read<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        self.with_state(read)
    }

    fn pause(&self) -> impl Future<Output = ()> + Send {
        self.env.yield_now()
    }

    fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
        self.env.offload(work)
    }
}

impl<E: Env> StateAccessMut for &Machine<E> {
    fn write<R>(&mut self, write: impl FnOnce(&mut Kv) -> R) -> R {
        write(&mut self.lock_mut().kv)
    }
}

impl<E: Env> RaftStateMachine<Types<E>> for Machine<E> {
    type SnapshotData = StoredSnapshot<E>;
    type SnapshotBuilder = FrozenState<E>;

    async fn applied_state(&mut self) -> Result<(Option<LogId>, StoredMembership), io::Error> {
        let state = self.lock();
        Ok((state.applied, state.membership.clone()))
    }

    async fn apply<S>(&mut self, mut entries: S) -> Result<(), io::Error>
    where
        S: Stream<Item = Result<EntryResponder<Types<E>>, io::Error>> + Unpin + OptionalSend,
    {
        while let Some((entry, responder)) = entries.try_next().await? {
            points::maybe_crash_or_delay(&self.env, points::APPLY_BEFORE).await;

            let log_id = entry.log_id;
            let (reply, operation) = match &entry.payload {
                Payload::Normal(proposal) => match proposal.command() {
                    Ok(command) => {
                        let reply = self.execute(&command, responder.is_some()).await;
                        self.track_lease_command(log_id, &command, &reply);
                        self.record_admin_command(log_id.index, &command, &reply);
                        (reply, command.operation)
                    }
                    Err(error) => (invalid_command_reply(log_id.index, &error), 0),
                },
                Payload::Blank | Payload::Membership(_) => (CommandReply::default(), 0),
            };

            // Do the entry's bookkeeping under one lock, so that the applied index, membership and digest agree.
            let (revision, has_space_to_free) = {
                let state = &mut *self.lock_mut();
                state.stored_bytes += entry_bytes(&entry);
                if let Payload::Membership(membership) = entry.payload {
                    let before = state.membership.nodes().map(|(id, _)| *id);
                    state
                        .removed
                        .extend(before.filter(|id| membership.get_node(id).is_none()));
                    state.published.retain(|id, _| membership.get_node(id).is_some());
                    state.membership = StoredMembership::new(Some(log_id), membership);
                }
                if state.applied.is_some_and(|last| last.leader_id != log_id.leader_id) {
                    state.countdowns.on_new_term();
                }
                state.applied = Some(log_id);
                state.digests.push(log_id.index, &state.kv);
                let has_garbage = state.kv.reclaim() != ReclaimProgress::All;
                let used = state.kv.used_bytes();
                self.sizes.used.store(used, Ordering::Relaxed);
                let needs_snapshot = self.limits.needs_snapshot(state.stored_bytes, used);
                (state.kv.revision(), has_garbage || needs_snapshot)
            };
            if has_space_to_free {
                self.signal_reclaimable_space();
            }

            self.env.record(Evidence::Apply {
                index: LogIndex(log_id.index),
                term: Term(log_id.leader_id.term),
                revision,
                operation,
            });

            // Published only after the state has changed, because linearizable reads wait for this index.
            self.applied.set(log_id.index + 1);
            self.log.evict(log_id.index + 1, self.limits.cached_bytes());

            points::maybe_crash(&self.env, points::APPLY_BEFORE_REPLY);
            match responder {
                Some(responder) => responder.send(Reply(reply)),
                None => (&*self).discard(reply).await,
            }
        }
        Ok(())
    }

    async fn get_snapshot_builder(&mut self) -> FrozenState<E> {
        // Reset now rather than when the snapshot is saved, so that entries applied meanwhile are counted.
        self.lock_mut().stored_bytes = self.used_bytes();
        self.freeze()
    }

    async fn install_snapshot(&mut self, meta: &SnapshotMeta, stored: StoredSnapshot<E>) -> Result<(), io::Error> {
        let (SnapshotHeader { chain, removed, .. }, mut extensions) = read_header(&stored)?;
        // Decode first: a damaged snapshot must not replace the one on disk.
        let kv = self.load_snapshot_state(&stored).await?;

        let content = stored.id();
        let length = stored.length();
        // After a restart it already is the current one.
        let is_known = self
            .snapshots
            .current()
            .is_some_and(|current| current.name() == stored.name());
        if !is_known {
            points::maybe_crash_or_delay(&self.env, points::SNAPSHOT_INSTALL_BEFORE_SAVE).await;
            self.make_snapshot_current(meta, stored).await?;
            points::maybe_crash_or_delay(&self.env, points::SNAPSHOT_INSTALL_AFTER_SAVE).await;
        }

        if let Some(last) = meta.last_log_id {
            let last = log_id_to_position(last, chain);
            self.log
                .adopt_checkpoints(last.index, std::mem::take(&mut extensions.checkpoints));
            self.log.note_snapshot(last);
            let origin = if is_known {
                SnapshotOrigin::Loaded
            } else {
                SnapshotOrigin::Received
            };
            self.record_snapshot(origin, last, (content, kv.revision()), meta);
        }

        self.sizes.snapshot.store(length, Ordering::Relaxed);
        self.replace_state(meta, kv, removed, extensions).await;
        if !is_known {
            let index = meta.last_log_id.map(|last| last.index);
            tracing::info!(index, bytes = length, "installed a snapshot from the leader");
        }
        points::maybe_crash(&self.env, points::SNAPSHOT_INSTALL_BEFORE_PURGE);
        Ok(())
    }

    async fn get_current_snapshot(&mut self) -> Result<Option<Snapshot<E>>, io::Error> {
        let Some(stored) = self.snapshots.current() else {
            return Ok(None);
        };
        Ok(Some(to_raft_snapshot(stored)?))
    }
}

/// Wraps a stored snapshot for openraft.
pub(in crate::consensus) fn to_raft_snapshot<E: Env>(stored: StoredSnapshot<E>) -> Result<Snapshot<E>, io::Error> {
    Ok(Snapshot {
        meta: read_header(&stored)?.0.meta,
        snapshot: stored,
    })
}

impl<E: Env> Machine<E> {
    /// Planted defect `apply-twice-after-restart`: returns the entry before the last applied one. A membership change
    /// is not applied twice.
    fn entry_before_applied(&self, state: &AppliedState) -> Option<LogId> {
        let last = state.applied?;
        let before = last.index.checked_sub(1).and_then(|index| self.log.position(index));
        let is_change = state.membership.log_id().as_ref() == Some(&last);
        match before {
            Some(before) if !is_change => Some(to_log_id(before.term, before.index)),
            _ => Some(last),
        }
    }

    /// Planted defect `stale-snapshot-installed`: replaces the state with an older snapshot. A newer one is left to
    /// consensus.
    pub(in crate::consensus) async fn install_stale_snapshot(&self, snapshot: &Snapshot<E>) -> Result<(), io::Error> {
        if self.lock().applied > snapshot.meta.last_log_id {
            let kv = self.load_snapshot_state(&snapshot.snapshot).await?;
            let (header, extensions) = read_header(&snapshot.snapshot)?;
            self.replace_state(&snapshot.meta, kv, header.removed, extensions).await;
        }
        Ok(())
    }

    /// Reads the state from a snapshot.
    async fn load_snapshot_state(&self, stored: &StoredSnapshot<E>) -> Result<Kv, io::Error> {
        let mut decoder = Decoder::default();
        let mut chunks = stored.chunks();
        loop {
            let chunk = chunks
                .next()
                .await
                .inspect_err(|error| self.note_snapshot_error(error))?;
            self.env.yield_now().await;
            let Some(chunk) = chunk else { break };
            let add = move || decoder.add(&chunk).map(|()| decoder);
            // The last chunk makes the decoder sort all changes.
            let added = if stored.length() < LARGE_BYTES as u64 {
                add()
            } else {
                self.env.offload(add).await
            };
            decoder = added.map_err(|error| invalid_snapshot_error("state", &error))?;
        }
        let mut kv = decoder
            .finish()
            .map_err(|error| invalid_snapshot_error("state", &error))?;
        if self.defects.contains(&Defect::ReusedRevision) {
            kv.forget_deleted_keys();
        }
        Ok(kv)
    }

    /// Replaces the current state with that of a snapshot.
    async fn replace_state(&self, meta: &SnapshotMeta, kv: Kv, removed: BTreeSet<u64>, extensions: HeaderExtensions) {
        let before = {
            let mut state = self.lock_mut();
            state.stored_bytes = kv.used_bytes();
            self.sizes.used.store(kv.used_bytes(), Ordering::Relaxed);
            state.applied = meta.last_log_id;
            state.membership = meta.last_membership.clone();
            state.removed = removed;
            state.quota_alarms = extensions.quota_alarms;
            state.published = extensions.published;
            state.countdowns = Countdowns::load(extensions.countdowns, self.env.clock().monotonic());
            state.digests = RecentDigests::default();
            if let Some(last) = meta.last_log_id {
                state.digests.push(last.index, &kv);
            }
            std::mem::replace(&mut state.kv, kv)
        };
        self.applied.set(meta.last_log_id.map_or(0, |last| last.index + 1));
        if before.size_bytes() >= LARGE_BYTES as u64 {
            self.env.offload(move || drop(before)).await;
        }
    }

    async fn make_snapshot_current(&self, meta: &SnapshotMeta, stored: StoredSnapshot<E>) -> Result<bool, io::Error> {
        let (term, index) = meta.last_log_id.map_or((Term(0), LogIndex(0)), |last| {
            (Term(last.leader_id.term), LogIndex(last.index))
        });
        // The snapshot's name records this batch, so that a start can detect a log that is older than the snapshot.
        let batch = self.log.wal().durable_batch();
        let is_kept = self.snapshots.keep(term, index, batch, stored).await?;
        if is_kept && meta.last_log_id.is_some() {
            self.log.record_durable_snapshot(index).await?;
        }
        Ok(is_kept)
    }

    /// Records evidence of a snapshot on disk: the hash of its content, and its revision.
    fn record_snapshot(
        &self,
        origin: SnapshotOrigin,
        last: Position,
        content: (ContentId, Revision),
        meta: &SnapshotMeta,
    ) {
        let (digest, revision) = content;
        let membership = &meta.last_membership;
        self.env.record(Evidence::Snapshot {
            origin,
            last,
            digest,
            revision,
            configured: membership.log_id().map(|log_id| LogIndex(log_id.index)),
            configuration: membership_to_configuration(membership.membership()),
        });
    }
}

/// Returns the reply to an entry that holds no valid command. Earlier versions proposed transactions that cannot be
/// decoded. Every member refuses such an entry alike, so it changes nothing.
fn invalid_command_reply(index: u64, error: &prost::DecodeError) -> CommandReply {
    let why = format!("entry {index} holds no command that can be applied: {error}");
    CommandReply {
        response: Some(Response::Error(ApiError::new(Code::Internal, why).into())),
    }
}

/// Error: a newer snapshot from another member has replaced the state.
pub(in crate::consensus) struct StateReplaced;

/// The state as of one entry, while it is written to disk. It is read chunk by chunk while entries are applied.
pub struct FrozenState<E: Env> {
    machine: Machine<E>,
    meta: SnapshotMeta,
    chain: Chain,
    extensions: HeaderExtensions,
    removed: BTreeSet<u64>,
    revision: Revision,
    content: FrozenKv,
}

impl<E: Env> FrozenState<E> {
    /// Returns the next chunk, or `None` after the last one. Fails if the state was replaced.
    fn next_chunk(&mut self) -> Result<Option<Bytes>, StateReplaced> {
        let part = self.next_part()?;
        Ok(part.map(|part| self.content.seal(part)))
    }

    /// Returns the next part, not encoded.
    pub(in crate::consensus) fn next_part(&mut self) -> Result<Option<Part>, StateReplaced> {
        let state = self.machine.lock();
        if !self.content.was_frozen_from(&state.kv) {
            return Err(StateReplaced);
        }
        Ok(self.content.next(&state.kv))
    }

    pub(in crate::consensus) fn meta(&self) -> &SnapshotMeta {
        &self.meta
    }

    /// Writes the state to a temporary file, which is removed unless it is returned. Returns `None` if the state was
    /// replaced meanwhile.
    async fn write_file(&mut self, header: &[u8]) -> Result<Option<StoredSnapshot<E>>, WalError> {
        let snapshots = self.machine.snapshots.clone();
        let mut outgoing = snapshots.begin(header).await?;
        let name = outgoing.name().to_owned();

        let write = async {
            loop {
                match self.next_chunk() {
                    Ok(Some(chunk)) => outgoing.add(&chunk).await?,
                    Ok(None) => return outgoing.finish().await.map(Some),
                    Err(StateReplaced) => return Ok(None),
                }
            }
        };
        let written = write.await;
        if !matches!(written, Ok(Some(_))) {
            snapshots.discard(&name).await?;
        }
        written
    }

    /// Planted defect `snapshot-without-log-tail`: labels the snapshot with the last entry applied by now.
    fn label_with_latest_applied(&mut self) {
        let applied = self.machine.lock().applied;
        if let Some(position) = applied.and_then(|last| self.machine.log.position(last.index)) {
            self.meta.last_log_id = applied;
            self.chain = position.chain;
            self.extensions.checkpoints = self.machine.log.checkpoints(position.index);
        }
    }
}

impl<E: Env> RaftSnapshotBuilder<Types<E>> for FrozenState<E> {
    type SnapshotData = StoredSnapshot<E>;

    async fn build_snapshot(&mut self) -> Result<Snapshot<E>, io::Error> {
        points::maybe_crash_or_delay(&self.machine.env, points::SNAPSHOT_BUILD_FROZEN).await;
        if self.machine.defects.contains(&Defect::SnapshotWithoutLogTail) {
            self.label_with_latest_applied();
        }
        let meta = self.meta.clone();
        let chain = self.chain;
        let header = encode_header(meta.clone(), chain, std::mem::take(&mut self.removed), &self.extensions)?;
        let stored = match self.write_file(&header).await {
            Ok(Some(stored)) => stored,
            Ok(None) => {
                let current = self.machine.get_current_snapshot().await?;
                return current.ok_or_else(|| io::Error::other("a snapshot took the state's place and is gone"));
            }
            // Only a temporary file was affected, and the log still has every entry. openraft would stop after an
            // error, but it ignores a snapshot that is no newer than its last one.
            Err(error @ WalError::Io { .. }) => {
                tracing::error!(
                    "cannot save a snapshot, so the log is kept: {}",
                    error.message_with_advice()
                );
                self.machine.note_snapshot_error(&error);
                return Ok(Snapshot {
                    meta: SnapshotMeta::default(),
                    snapshot: StoredSnapshot::placeholder(),
                });
            }
            Err(error) => return Err(error.into()),
        };

        let is_kept = self.machine.make_snapshot_current(&meta, stored.clone()).await?;
        if let Some(last) = meta.last_log_id
            && is_kept
        {
            let last = log_id_to_position(last, chain);
            // The entries that its checkpoints list may be purged from here on.
            self.machine
                .log
                .adopt_checkpoints(last.index, std::mem::take(&mut self.extensions.checkpoints));
            self.machine.log.note_snapshot(last);
            let content = (stored.id(), self.revision);
            self.machine
                .record_snapshot(SnapshotOrigin::Built, last, content, &meta);
            self.machine.sizes.snapshot.store(stored.length(), Ordering::Relaxed);
            if self.machine.purge_point().is_some() {
                self.machine.signal_reclaimable_space();
            }
        }
        Ok(Snapshot { meta, snapshot: stored })
    }
}

impl<E: Env> Clone for Machine<E> {
    fn clone(&self) -> Self {
        Self {
            env: self.env.clone(),
            log: self.log.clone(),
            snapshots: self.snapshots.clone(),
            state: Arc::clone(&self.state),
            applied: self.applied.clone(),
            defects: self.defects.clone(),
            limits: self.limits,
            sizes: Arc::clone(&self.sizes),
            space_signal: self.space_signal.clone(),
            replayed_before: self.replayed_before,
            start: self.start,
            snapshot_errors: Arc::clone(&self.snapshot_errors),
        }
    }
}
