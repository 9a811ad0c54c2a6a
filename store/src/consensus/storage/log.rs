//! openraft's log storage: entries are kept in memory for readers and written through [`Wal`].
//!
//! The state machine has its own copy of what is applied. The commands of older applied entries are therefore evicted
//! from memory, and read from the disk if a follower needs them.

use std::collections::VecDeque;
use std::fmt::Debug;
use std::io;
use std::ops::{Bound, Range, RangeBounds};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::Duration;

use bytes::{BufMut as _, Bytes, BytesMut};
use openraft::storage::{IOFlushed, LogState, RaftLogStorage};
use openraft::{OptionalSend, RaftLogReader};
use openraft_rt::{AsyncRuntime, Oneshot, OneshotSender as _};
use tribunal_env::{Clock as _, Env};
use tribunal_history::{Evidence, LogIndex, MemberId, Term};

use crate::consensus::divergence::log_digest::{LogCheckpoints, LogDigest, TERMS_REPORTED, sampled_indices};
use crate::consensus::progress::WatchedCounter;
use crate::consensus::types::{
    CommittedLeaderId, Entry, LeaderId, LogId, Membership, Payload, Proposal, Types, Vote, membership_to_configuration,
};
use crate::defect::{Defect, Defects};
use crate::points;
use crate::wal::{self, Ballot, DurableCallback, EntryReader, LogImage, Position, Wal, WalError};

/// Maximum bytes of entries in one replication message, unless a single entry is larger.
const READ_BYTES_MAX: usize = 1 << 20;

/// The log storage; clones share it.
pub struct LogStore<E: Env> {
    env: E,
    wal: Wal<E>,
    memory: Arc<Mutex<CachedLog>>,
    /// Last durable index of this member, plus one.
    durable: WatchedCounter<E>,
    /// True with the planted defect `other-log_digest-kept`, or one that makes members lose data: committed entries may
    /// be replaced like others.
    may_truncate_committed: bool,
    /// True if this member compares its committed log with that of others. False with any planted defect, which should
    /// be found from outside.
    compares_logs: bool,
    /// Not shared: each of openraft's replication tasks has a clone, and its own place in the log.
    reader: EntryReader,
}

struct CachedLog {
    vote: Option<Vote>,
    /// The time during which the last vote was saved.
    vote_saved: Range<Duration>,
    committed: Option<LogId>,
    purged: Option<Position>,
    last: Option<Position>,
    entries: VecDeque<CachedEntry>,
    /// The number of entries at the front that were considered for eviction.
    evicted: usize,
    /// The size of the entries after those.
    cached_bytes: u64,
    /// The last entry of the newest snapshot, which may be after the log's end.
    snapshot: Option<Position>,
    /// The first entries of the latest terms, even if they are purged.
    term_starts: Vec<Position>,
    /// Entries that the newest snapshot lists.
    inherited: Vec<Position>,
}

#[derive(Clone)]
struct CachedEntry {
    position: Position,
    /// `None` if it is only on the disk.
    payload: Option<Payload>,
    /// See [`entry_bytes`].
    bytes: u64,
}

impl CachedEntry {
    fn new(entry: Entry, position: Position) -> Self {
        Self {
            position,
            bytes: entry_bytes(&entry),
            payload: Some(entry.payload),
        }
    }
}

/// Number of terms whose first entries are kept: enough for each snapshot to list its own, although terms have begun
/// since.
const TERMS_KEPT: usize = 16 * TERMS_REPORTED;

impl<E: Env> LogStore<E> {
    /// Creates the log storage from an open [`Wal`] and the data recovered from it.
    ///
    /// # Errors
    /// An entry has an unknown payload.
    pub fn new(env: E, wal: Wal<E>, image: LogImage) -> Result<Self, WalError> {
        let mut entries = VecDeque::with_capacity(image.entries.len());
        for entry in image.entries {
            let payload = decode_payload(&entry.payload).ok_or_else(|| unknown_payload_error(entry.position))?;
            let log_id = log_id_of(entry.position);
            entries.push_back(CachedEntry::new(Entry { log_id, payload }, entry.position));
        }
        let mut memory = CachedLog {
            vote: image.vote.map(ballot_to_vote),
            vote_saved: Range::default(),
            committed: image.committed.map(|(index, term)| to_log_id(term, index)),
            purged: image.purged,
            last: image.last,
            entries: VecDeque::new(),
            evicted: 0,
            cached_bytes: entries.iter().map(|entry| entry.bytes).sum(),
            snapshot: None,
            term_starts: Vec::new(),
            inherited: Vec::new(),
        };
        let mut before = memory.purged.map(|purged| purged.term);
        for CachedEntry { position, .. } in &entries {
            memory.note_term_start(before, *position);
            before = Some(position.term);
        }
        memory.entries = entries;
        let durable = WatchedCounter::new(memory.next_index());
        Ok(Self {
            env,
            wal,
            memory: Arc::new(Mutex::new(memory)),
            durable,
            may_truncate_committed: false,
            compares_logs: true,
            reader: EntryReader::default(),
        })
    }

    /// Plants the defects that act here.
    pub(in crate::consensus) fn with_defects(mut self, defects: &Defects) -> Self {
        self.compares_logs = defects.is_empty();
        self.may_truncate_committed = defects
            .iter()
            .any(|defect| defect.hides_data_loss() || *defect == Defect::DivergedStateKept);
        self
    }

    /// Returns an entry's position, if the log or the snapshot still has it.
    pub(in crate::consensus) fn position(&self, index: u64) -> Option<Position> {
        self.lock().position(index)
    }

    /// Summarizes the committed log for other members; empty with a planted defect.
    pub(in crate::consensus) fn log_digest(&self) -> LogDigest {
        let memory = self.lock();
        let last = memory
            .committed()
            .and_then(|committed| memory.committed_position(LogIndex(committed.index)));
        match last {
            Some(last) if self.compares_logs => LogDigest {
                checkpoints: memory.checkpoints(last.index),
                last: Some(last),
            },
            _ => LogDigest::default(),
        }
    }

    /// Returns true if another member has committed different entries at the same indices.
    pub(in crate::consensus) fn contradicts(&self, log_digest: &LogDigest) -> bool {
        let own = self.log_digest();
        let memory = self.lock();
        own.contradicts(log_digest, |index| Some(memory.committed_position(index)?.chain))
    }

    /// Returns true if the log differs from the leader's up to `before`, although both have the same term there.
    pub(in crate::consensus) fn diverges_at(&self, before: Position) -> bool {
        let known = self.lock().known_position(before.index);
        let is_other = |own: Position| own.term == before.term && own.chain != before.chain;
        self.compares_logs && known.is_some_and(is_other)
    }

    /// Returns the checkpoints of the log up to `last`, which tell it from other logs.
    pub(in crate::consensus) fn checkpoints(&self, last: LogIndex) -> LogCheckpoints {
        self.lock().checkpoints(last)
    }

    /// Adopts the checkpoints of a snapshot that ends at `last`, if it has any and there is no newer one: a member may
    /// finish its own snapshot while it installs one.
    pub(in crate::consensus) fn adopt_checkpoints(&self, last: LogIndex, checkpoints: LogCheckpoints) {
        if checkpoints == LogCheckpoints::default() {
            return;
        }
        let mut memory = self.lock();
        if memory.snapshot.is_some_and(|newest| newest.index > last) {
            return;
        }
        let LogCheckpoints {
            mut term_starts,
            entries,
        } = checkpoints;
        term_starts.extend(memory.term_starts.iter().filter(|term_start| term_start.index > last));
        memory.term_starts = term_starts;
        memory.inherited = entries;
    }

    /// Returns the first of these entries, named by the leader of term `under`, that contradicts a committed one here.
    /// A leader that was replaced since may name any entry, and is ignored.
    pub(in crate::consensus) fn first_conflict(
        &self,
        under: Term,
        entries: impl IntoIterator<Item = LogId>,
    ) -> Option<u64> {
        let memory = self.lock();
        let committed = memory.committed()?;
        if self.may_truncate_committed || memory.vote.is_some_and(|vote| vote.leader_id.term > under.0) {
            return None;
        }
        let is_other = |entry: &LogId| {
            let term = entry.leader_id.term;
            // Terms never decrease, so one may prove it even if the entry is purged.
            entry.index <= committed.index
                && (term > committed.leader_id.term
                    || memory
                        .committed_position(LogIndex(entry.index))
                        .is_some_and(|position| position.term.0 != term))
        };
        entries.into_iter().find(is_other).map(|entry| entry.index)
    }

    /// Notes the last entry of a snapshot, so that the log may be purged up to there even if it never held that entry.
    pub(in crate::consensus) fn note_snapshot(&self, position: Position) {
        let mut memory = self.lock();
        if memory.snapshot.is_none_or(|before| before.index <= position.index) {
            memory.snapshot = Some(position);
        }
    }

    /// Records evidence of the recovered configurations, after the evidence of the start.
    pub(in crate::consensus) fn record_configurations(&self) {
        for entry in &self.lock().entries {
            if let Some(payload) = &entry.payload {
                record_configuration(&self.env, entry.position, payload);
            }
        }
    }

    pub(in crate::consensus) fn vote(&self) -> Option<Vote> {
        self.lock().vote
    }

    /// The time during which the last vote was saved.
    pub(in crate::consensus) fn last_vote_save_span(&self) -> Range<Duration> {
        self.lock().vote_saved.clone()
    }

    /// The last membership in the log.
    pub(in crate::consensus) fn membership(&self) -> Option<Membership> {
        let memory = self.lock();
        let newest_first = memory.entries.iter().rev();
        newest_first
            .filter_map(|entry| entry.payload.as_ref())
            .find_map(|payload| match payload {
                Payload::Membership(membership) => Some(membership.clone()),
                Payload::Blank | Payload::Normal(_) => None,
            })
    }

    /// Notes durably that a snapshot that ends with this entry is durable.
    pub(in crate::consensus) async fn record_durable_snapshot(&self, index: LogIndex) -> Result<(), io::Error> {
        self.await_durable(|done| self.wal.covered(index, done)).await
    }

    /// The index after the last entry that is known to be committed.
    pub(in crate::consensus) fn next_uncommitted(&self) -> u64 {
        self.lock().committed().map_or(0, |last| last.index + 1)
    }

    pub(in crate::consensus) fn next_index(&self) -> u64 {
        self.lock().next_index()
    }

    /// The index after the last durable entry; changes whenever entries become durable.
    pub(in crate::consensus) fn durable_progress(&self) -> &WatchedCounter<E> {
        &self.durable
    }

    /// Finds this very proposal at index `from` or later. An equal proposal does not count, only one that shares its
    /// bytes.
    pub(in crate::consensus) fn position_of(&self, proposal: &Proposal, from: u64) -> Option<Position> {
        let memory = self.lock();
        let is_it = |entry: &CachedEntry| match &entry.payload {
            Some(Payload::Normal(other)) => std::ptr::eq(other.payload().as_ptr(), proposal.payload().as_ptr()),
            _ => false,
        };
        let newest_first = memory.entries.iter().rev();
        newest_first
            .take_while(|entry| entry.position.index.0 >= from)
            .find_map(|entry| is_it(entry).then_some(entry.position))
    }

    /// Returns the payloads from index `from` up to `last`, or `None` if the log does not hold exactly these entries.
    pub(in crate::consensus) fn payloads(&self, from: u64, last: Position) -> Option<Vec<Payload>> {
        let memory = self.lock();
        let holds = memory.position(from).is_some() && memory.position(last.index.0) == Some(last);
        let entries = holds.then(|| memory.read(from..=last.index.0, usize::MAX))?;
        entries.into_iter().map(|entry| entry.payload).collect()
    }

    /// Returns the entry up to which the log must be purged, so that at most `kept_bytes` of the entries that the
    /// newest snapshot covers remain. Returns `None` if there are no more than that.
    pub(in crate::consensus) fn purge_point(&self, kept_bytes: u64) -> Option<u64> {
        let memory = self.lock();
        let last = memory.snapshot?.index;
        let covered = memory.entries.partition_point(|entry| entry.position.index <= last);
        let mut bytes = 0;
        let mut newest_first = memory.entries.range(..covered).rev();
        newest_first.find_map(|entry| {
            bytes += entry.bytes;
            (bytes > kept_bytes).then_some(entry.position.index.0)
        })
    }

    /// Frees the oldest commands that are applied and durable, until the log takes at most `bytes_max` of memory.
    pub(in crate::consensus) fn evict(&self, next_to_apply: u64, bytes_max: u64) {
        let memory = &mut *self.lock();
        while memory.cached_bytes > bytes_max
            && let Some(entry) = memory.entries.get_mut(memory.evicted)
            && entry.position.index.0 < next_to_apply.min(self.durable.get())
        {
            entry.payload.take_if(|payload| matches!(payload, Payload::Normal(_)));
            memory.cached_bytes -= entry.bytes;
            memory.evicted += 1;
        }
    }

    /// Returns the entries in `range`, up to about `bytes_max` but at least one if there is one.
    async fn read(&mut self, range: impl RangeBounds<u64>, bytes_max: usize) -> Result<Vec<Entry>, io::Error> {
        let cached = self.lock().read(range, bytes_max);
        if cached.iter().all(|entry| entry.payload.is_some()) {
            self.reader = EntryReader::default();
        }

        let mut entries = Vec::with_capacity(cached.len());
        for CachedEntry { position, payload, .. } in cached {
            let payload = match payload {
                Some(payload) => payload,
                None => match Box::pin(self.reader.read_payload(&self.env, &self.wal, position)).await {
                    Ok(bytes) => decode_payload(&bytes).ok_or_else(|| unknown_payload_error(position))?,
                    // Its segment was removed meanwhile. This happens only to a reader whose leadership has ended.
                    Err(_) if self.lock().purged.is_some_and(|purged| purged.index >= position.index) => break,
                    Err(error) => return Err(error.into()),
                },
            };
            let log_id = log_id_of(position);
            entries.push(Entry { log_id, payload });
        }
        Ok(entries)
    }

    pub(in crate::consensus) fn wal(&self) -> &Wal<E> {
        &self.wal
    }

    fn lock(&self) -> MutexGuard<'_, CachedLog> {
        self.memory.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Sends a request to the log's writer and waits until it is durable.
    async fn await_durable<F: Future<Output = ()>>(
        &self,
        ask: impl FnOnce(DurableCallback) -> F,
    ) -> Result<(), io::Error> {
        let (sender, answer) = <E::Runtime as AsyncRuntime>::Oneshot::channel::<Result<(), WalError>>();
        let done: DurableCallback = Box::new(move |result| {
            // No one waits any more if the node is stopping.
            let _ = sender.send(result);
        });
        ask(done).await;
        match answer.await {
            Ok(result) => result.map_err(io::Error::from),
            Err(_) => Err(WalError::Stopped("its writer is gone".to_owned()).into()),
        }
    }
}

impl CachedLog {
    fn next_index(&self) -> u64 {
        self.last.map_or(0, |last| last.index.0 + 1)
    }

    /// The last entry known to be committed, from the log or the newest snapshot.
    fn committed(&self) -> Option<LogId> {
        self.committed.max(self.snapshot.map(log_id_of))
    }

    /// Notes an entry if it is the first one of its term.
    fn note_term_start(&mut self, before: Option<Term>, position: Position) {
        if before == Some(position.term) {
            return;
        }
        if self.term_starts.len() == TERMS_KEPT {
            self.term_starts.remove(0);
        }
        self.term_starts.push(position);
    }

    fn checkpoints(&self, last: LogIndex) -> LogCheckpoints {
        let begun = self.term_starts.partition_point(|term_start| term_start.index <= last);
        LogCheckpoints {
            term_starts: self.term_starts[begun.saturating_sub(TERMS_REPORTED)..begun].to_vec(),
            entries: sampled_indices(last)
                .into_iter()
                .filter_map(|place| self.committed_position(place))
                .collect(),
        }
    }

    /// Returns the position of an entry, from the log or the newest snapshot.
    fn known_position(&self, index: LogIndex) -> Option<Position> {
        self.position(index.0).or_else(|| self.checkpoint_position(index))
    }

    fn checkpoint_position(&self, index: LogIndex) -> Option<Position> {
        let at = self
            .inherited
            .binary_search_by_key(&index, |inherited| inherited.index)
            .ok()?;
        Some(self.inherited[at])
    }

    /// Like `known_position`, for a committed entry. A snapshot from the leader takes precedence until the log is truncated,
    /// since the log's end may come from a leader that was replaced.
    fn committed_position(&self, index: LogIndex) -> Option<Position> {
        let Some(snapshot) = self.snapshot.filter(|snapshot| index <= snapshot.index) else {
            return self.known_position(index);
        };
        let is_committed = self.committed.is_some_and(|committed| index.0 <= committed.index);
        let reaches = self.last.is_some_and(|last| snapshot.index <= last.index);
        if is_committed || reaches && self.position(snapshot.index.0) == Some(snapshot) {
            return self.known_position(index);
        }
        (index == snapshot.index)
            .then_some(snapshot)
            .or_else(|| self.checkpoint_position(index))
    }

    fn position(&self, index: u64) -> Option<Position> {
        let at = |position: Option<Position>| position.filter(|position| position.index.0 == index);
        if let Some(CachedEntry { position: first, .. }) = self.entries.front()
            && index >= first.index.0
            && let Some(CachedEntry { position, .. }) = self.entries.get(usize::try_from(index - first.index.0).ok()?)
        {
            return Some(*position);
        }
        at(self.last).or(at(self.purged)).or(at(self.snapshot))
    }

    /// Returns the entries in `range`, up to about `bytes_max` but at least one if there is one.
    fn read(&self, range: impl RangeBounds<u64>, bytes_max: usize) -> Vec<CachedEntry> {
        let Some(first) = self.entries.front() else {
            return Vec::new();
        };
        let first = first.position.index.0;
        let start = match range.start_bound() {
            Bound::Included(&start) => start,
            Bound::Excluded(&start) => start + 1,
            Bound::Unbounded => 0,
        };
        let end = match range.end_bound() {
            Bound::Included(&end) => end.saturating_add(1),
            Bound::Excluded(&end) => end,
            Bound::Unbounded => u64::MAX,
        };
        let skipped = usize::try_from(start.saturating_sub(first)).unwrap_or(usize::MAX);
        let count = usize::try_from(end.saturating_sub(start.max(first))).unwrap_or(usize::MAX);
        let mut bytes = 0;
        self.entries
            .iter()
            .skip(skipped)
            .take(count)
            .take_while(|entry| {
                // Tested before the entry is counted, so that one oversized entry is still returned.
                let fits = bytes < bytes_max as u64;
                bytes += entry.bytes;
                fits
            })
            .cloned()
            .collect()
    }

    fn push(&mut self, entry: CachedEntry) {
        self.cached_bytes += entry.bytes;
        self.entries.push_back(entry);
    }

    /// Removes the entries at the end for which `keeps` returns false.
    fn truncate(&mut self, keeps: impl Fn(&Position) -> bool) {
        while let Some(entry) = self.entries.pop_back_if(|entry| !keeps(&entry.position)) {
            if self.evicted > self.entries.len() {
                self.evicted -= 1;
            } else {
                self.cached_bytes -= entry.bytes;
            }
        }
    }

    /// Removes the entries up to and including an index.
    fn purge(&mut self, upto: LogIndex) {
        while let Some(entry) = self.entries.pop_front_if(|entry| entry.position.index <= upto) {
            if self.evicted > 0 {
                self.evicted -= 1;
            } else {
                self.cached_bytes -= entry.bytes;
            }
        }
    }
}

impl<E: Env> RaftLogReader<Types<E>> for LogStore<E> {
    async fn try_get_log_entries<RB>(&mut self, range: RB) -> Result<Vec<Entry>, io::Error>
    where
        RB: RangeBounds<u64> + Clone + Debug + OptionalSend,
    {
        self.read(range, usize::MAX).await
    }

    async fn limited_get_log_entries(&mut self, start: u64, end: u64) -> Result<Vec<Entry>, io::Error> {
        self.read(start..end, READ_BYTES_MAX).await
    }

    async fn read_vote(&mut self) -> Result<Option<Vote>, io::Error> {
        Ok(self.lock().vote)
    }
}

impl<E: Env> RaftLogStorage<Types<E>> for LogStore<E> {
    type LogReader = Self;

    async fn get_log_state(&mut self) -> Result<LogState<Types<E>>, io::Error> {
        let memory = self.lock();
        Ok(LogState {
            last_purged_log_id: memory.purged.map(log_id_of),
            last_log_id: memory.last.map(log_id_of),
        })
    }

    async fn get_log_reader(&mut self) -> Self {
        self.clone()
    }

    async fn save_vote(&mut self, vote: &Vote) -> Result<(), io::Error> {
        let ballot = Ballot {
            term: Term(vote.leader_id.term),
            voted_for: MemberId(vote.leader_id.voted_for),
            committed: vote.committed,
        };
        // The vote must be durable before anyone sees it, or a restarted member could vote twice in one term.
        let began = self.env.clock().monotonic();
        self.await_durable(|done| self.wal.vote(ballot, done)).await?;

        let ended = self.env.clock().monotonic();
        let mut memory = self.lock();
        memory.vote = Some(*vote);
        memory.vote_saved = began..ended;
        Ok(())
    }

    async fn save_committed(&mut self, committed: Option<LogId>) -> Result<(), io::Error> {
        let (before, chain) = {
            let mut memory = self.lock();
            let position = committed.and_then(|log_id| memory.position(log_id.index));
            let before = std::mem::replace(&mut memory.committed, committed);
            (before, position.map(|position| position.chain))
        };

        if let Some(log_id) = committed
            && before != committed
        {
            let index = LogIndex(log_id.index);
            let term = Term(log_id.leader_id.term);
            self.env.record(Evidence::Commit { index, term, chain });
            points::maybe_crash(&self.env, points::COMMIT_BEFORE_WRITE);
            // No sync is needed: if the commit point is lost, the leader sends it again.
            self.wal.committed(index, term).await;
        }
        Ok(())
    }

    async fn read_committed(&mut self) -> Result<Option<LogId>, io::Error> {
        Ok(self.lock().committed)
    }

    async fn append<I>(&mut self, entries: I, callback: IOFlushed<Types<E>>) -> Result<(), io::Error>
    where
        I: IntoIterator<Item = Entry> + OptionalSend,
        I::IntoIter: OptionalSend,
    {
        let mut wal_entries = Vec::new();
        let mut membership_changes = Vec::new();

        // Extend the hash chain and cache the entries. They are readable from here on, before they are durable.
        let next = {
            let mut memory = self.lock();
            for entry in entries {
                let payload = encode_payload(&entry.payload);
                let index = LogIndex(entry.log_id.index);
                let term = Term(entry.log_id.leader_id.term);
                let previous_chain = memory.last.map(|last| last.chain).unwrap_or_default();
                let chain = wal::chain(previous_chain, term, index, &payload);
                let position = Position { index, term, chain };

                let previous_term = memory.last.map(|last| last.term);
                memory.note_term_start(previous_term, position);
                memory.last = Some(position);
                if let Payload::Membership(_) = &entry.payload {
                    membership_changes.push((position, entry.payload.clone()));
                }
                memory.push(CachedEntry::new(entry, position));
                wal_entries.push(wal::Entry { position, payload });
            }
            memory.next_index()
        };

        for (position, payload) in &membership_changes {
            record_configuration(&self.env, *position, payload);
        }

        let durable = self.durable.clone();
        let done = Box::new(move |result: Result<(), WalError>| {
            if result.is_ok() {
                durable.set(next);
            }
            callback.io_completed(result.map_err(io::Error::from));
        });

        // Returning before the sync lets replication overlap with it. Only the callback counts toward a quorum.
        self.wal.append(wal_entries, done).await;
        Ok(())
    }

    async fn truncate_after(&mut self, last: Option<LogId>) -> Result<(), io::Error> {
        let after = {
            let mut memory = self.lock();
            let after = last.and_then(|last| memory.position(last.index));
            if memory.last.map(|end| end.index.0) <= last.map(|last| last.index) {
                // The log ends here already.
                return Ok(());
            }
            assert_eq!(
                after.map(log_id_of),
                last,
                "truncation to an entry that the log does not hold"
            );

            let keeps = |position: &Position| last.is_some_and(|last| position.index.0 <= last.index);
            memory.truncate(keeps);
            memory.term_starts.retain(keeps);
            memory.last = after;
            after
        };

        // Wait for the sync, so that a crash cannot bring the removed entries back behind their replacements.
        self.await_durable(|done| self.wal.truncate(after, done)).await?;
        self.durable.set(after.map_or(0, |after| after.index.0 + 1));
        Ok(())
    }

    async fn purge(&mut self, upto: LogId) -> Result<(), io::Error> {
        let upto = {
            let mut memory = self.lock();
            // Only a received snapshot lets the log be purged beyond its end, and that snapshot's end was noted.
            let upto = memory.position(upto.index).unwrap_or(Position {
                index: LogIndex(upto.index),
                term: Term(upto.leader_id.term),
                chain: wal::Chain::default(),
            });
            memory.purge(upto.index);
            memory.purged = Some(upto);
            if memory.last.is_none_or(|last| last.index < upto.index) {
                memory.last = Some(upto);
            }
            upto
        };

        self.await_durable(|done| self.wal.purge(upto, done)).await
    }
}

impl<E: Env> Clone for LogStore<E> {
    fn clone(&self) -> Self {
        Self {
            env: self.env.clone(),
            wal: self.wal.clone(),
            memory: Arc::clone(&self.memory),
            durable: self.durable.clone(),
            may_truncate_committed: self.may_truncate_committed,
            compares_logs: self.compares_logs,
            reader: EntryReader::default(),
        }
    }
}

/// Records evidence of an entry if it changes the configuration.
fn record_configuration<E: Env>(env: &E, position: Position, payload: &Payload) {
    if let Payload::Membership(membership) = payload {
        env.record(Evidence::Configured {
            index: position.index,
            term: position.term,
            configuration: membership_to_configuration(membership),
        });
    }
}

/// Returns the approximate size of an entry, in memory and on disk.
pub(in crate::consensus) fn entry_bytes(entry: &Entry) -> u64 {
    let payload = match &entry.payload {
        Payload::Normal(proposal) => proposal.command_bytes(),
        Payload::Blank | Payload::Membership(_) => 0,
    };
    (size_of::<Position>() + payload) as u64
}

pub(in crate::consensus) fn to_log_id(term: Term, index: LogIndex) -> LogId {
    LogId {
        leader_id: CommittedLeaderId { term: term.0 },
        index: index.0,
    }
}

fn log_id_of(position: Position) -> LogId {
    to_log_id(position.term, position.index)
}

fn ballot_to_vote(ballot: Ballot) -> Vote {
    Vote {
        leader_id: LeaderId {
            term: ballot.term.0,
            voted_for: ballot.voted_for.0,
        },
        committed: ballot.committed,
    }
}

/// Encodes a payload: one byte for the kind, then the content.
fn encode_payload(payload: &Payload) -> Bytes {
    match payload {
        Payload::Blank => Bytes::from_static(&[0]),
        Payload::Normal(proposal) => proposal.payload().clone(),
        Payload::Membership(membership) => {
            let encoded =
                postcard::to_vec(membership).unwrap_or_else(|error| panic!("a membership serializes: {error}"));
            let mut bytes = BytesMut::with_capacity(1 + encoded.len());
            bytes.put_u8(2);
            bytes.put_slice(&encoded);
            bytes.freeze()
        }
    }
}

fn unknown_payload_error(position: Position) -> WalError {
    WalError::Corrupt {
        path: wal::FOLDER.to_owned(),
        offset: 0,
        what: format!("entry {} has an unknown payload", position.index),
    }
}

fn decode_payload(bytes: &Bytes) -> Option<Payload> {
    match *bytes.first()? {
        0 if bytes.len() == 1 => Some(Payload::Blank),
        Proposal::KIND => Proposal::from_payload(bytes).map(Payload::Normal),
        2 => postcard::from_bytes(&bytes[1..]).ok().map(Payload::Membership),
        _ => None,
    }
}
