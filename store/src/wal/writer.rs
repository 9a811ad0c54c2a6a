//! The task that writes the log.
//!
//! Requests arrive through a queue in the order in which consensus made them. The task takes everything in the queue,
//! up to a bound, encodes it into one batch, writes it, syncs once, records evidence of what became durable, and
//! completes the callbacks in order. A truncation is a batch of its own: the entries that it removes are durable, with
//! evidence recorded, before it is written, and it is durable before the next entry is written.
//!
//! ```text
//! queue     append 7, append 8, vote, truncate after 7, append 8'
//! batch 1   entry 7, entry 8, vote    one write, one sync, three callbacks
//! batch 2   truncate after 7
//! batch 3   entry 8'
//! ```

use std::collections::VecDeque;
use std::sync::atomic::{AtomicU64, Ordering};
use std::sync::{Arc, Mutex, PoisonError};
use std::time::Duration;

use openraft_rt::{
    Instant as _, Mpsc, MpscReceiver as _, MpscSender as _, TryRecvError, Watch, WatchReceiver as _, WatchSender as _,
};
use tribunal_env::{AsyncRuntime, Disk, DiskFile, Env, OpenMode};
use tribunal_history::{Evidence, LogIndex, Term};

use super::batch_effects::{BatchEffects, BatchKind, push_persist_evidence};
use super::frame::{self, SEGMENT_HEAD_BYTES};
use super::recovery::{self, LogImage, SegmentInfo, segment_path, term_of};
use super::{Ballot, Entry, FOLDER, Position, Record, Settings, WalError};
use crate::defect::Defect;
use crate::folder::{DurablePoint, Watermark};
use crate::points;

/// Called once, when a request is durable or cannot become so.
pub type DurableCallback = Box<dyn FnOnce(Result<(), WalError>) + Send>;

/// Maximum size of a batch in bytes, unless one request alone is larger: about what a disk writes within one heartbeat.
const BATCH_BYTES_MAX: usize = 4 << 20;

/// Bytes reserved for what usually follows the entries in a batch, a commit point and the end mark: growing would copy
/// them.
const BATCH_TRAILER_BYTES: usize = 64;

/// Maximum length of the queue; consensus itself keeps fewer requests in flight.
const QUEUE_LENGTH: usize = 65_536;

type Sender<E, T> = <<<E as Env>::Runtime as AsyncRuntime>::Mpsc as Mpsc>::Sender<T>;
type Receiver<E, T> = <<<E as Env>::Runtime as AsyncRuntime>::Mpsc as Mpsc>::Receiver<T>;
type WatchSender<E, T> = <<<E as Env>::Runtime as AsyncRuntime>::Watch as Watch>::Sender<T>;
type WatchReceiver<E, T> = <<<E as Env>::Runtime as AsyncRuntime>::Watch as Watch>::Receiver<T>;

/// The list of segments as of its last change, so the highest entry of the active one may be outdated.
type PublishedSegments = Arc<Mutex<Vec<SegmentInfo>>>;

/// A request in the writer's queue. Each variant corresponds to a method of [`Wal`].
enum Job {
    Append(Vec<Entry>, DurableCallback),
    Vote(Ballot, DurableCallback),
    Committed(LogIndex, Term),
    Truncate(Option<Position>, DurableCallback),
    Purge(Position, DurableCallback),
    Covered(LogIndex, DurableCallback),
    Flush(DurableCallback),
}

/// The source of the log's watermark, which records how far it was durable.
enum WatermarkSource<E: Env> {
    /// The log has no watermark.
    Absent,
    /// The log gets a watermark now.
    New,
    /// The log has this watermark.
    Existing(Watermark<E>),
}

/// A handle to an open log; cheap to clone. Requests take effect in the order in which they are made.
#[derive(Clone)]
pub struct Wal<E: Env> {
    queue: Sender<E, Job>,
    failure: WatchReceiver<E, Option<WalError>>,
    segments: PublishedSegments,
    durable_batch: Arc<AtomicU64>,
    start_note: u64,
}

impl<E: Env> Wal<E> {
    /// Recovers the log from the disk and starts its writer. A missing end of the log goes unnoticed.
    pub async fn open(env: &E, settings: Settings) -> Result<(Self, LogImage), WalError> {
        Self::open_with_source(env, settings, WatermarkSource::Absent).await
    }

    /// Like [`Wal::open`], for a log with a watermark; without one, a new one is created.
    ///
    /// # Errors
    /// The log ends before the watermark.
    pub async fn open_watched(
        env: &E,
        settings: Settings,
        watermark: Option<Watermark<E>>,
    ) -> Result<(Self, LogImage), WalError> {
        Self::open_with_source(
            env,
            settings,
            watermark.map_or(WatermarkSource::New, WatermarkSource::Existing),
        )
        .await
    }

    async fn open_with_source(
        env: &E,
        settings: Settings,
        source: WatermarkSource<E>,
    ) -> Result<(Self, LogImage), WalError> {
        let reached = match &source {
            WatermarkSource::Existing(watermark) => watermark.reached(),
            WatermarkSource::Absent | WatermarkSource::New => DurablePoint::default(),
        };
        let recovered = recovery::recover(env, &settings.defects, reached).await?;
        let image = recovered.image.clone();

        let (queue, requests) = <E::Runtime as AsyncRuntime>::Mpsc::channel(QUEUE_LENGTH);
        let (failed, failure) = <E::Runtime as AsyncRuntime>::Watch::channel(None);
        let segments = PublishedSegments::default();
        let durable_batch = Arc::new(AtomicU64::new(0));

        let mut state = recovered.image;
        // The writer needs only the state that opens a segment, not the entries.
        state.entries = VecDeque::new();
        let mut writer = Writer {
            env: env.clone(),
            settings,
            state,
            segments: recovered.segments,
            active: recovered.active,
            next_batch: recovered.next_batch,
            last_checksum: recovered.mark,
            deferred_commit: Vec::new(),
            failed,
            unsynced: Vec::new(),
            published: Arc::clone(&segments),
            durable_batch: Arc::clone(&durable_batch),
            covered: 0,
            watermark: None,
            is_purging: false,
        };

        match writer.active {
            None => writer.add_segment(0).await?,
            Some((_, _, offset)) if offset == SEGMENT_HEAD_BYTES as u64 => writer.rewrite_opening_state().await?,
            Some(_) => {}
        }

        writer.watermark = match source {
            WatermarkSource::Absent => None,
            WatermarkSource::New => Some(Watermark::create(env, writer.durable_point()).await?),
            WatermarkSource::Existing(watermark) => Some(watermark),
        };
        let reached = writer.durable_point();
        if let Some(watermark) = &mut writer.watermark {
            // Includes what the previous process wrote but did not note.
            watermark.start(reached).await?;
        }

        writer.publish_segments();
        durable_batch.store(writer.next_batch - 1, Ordering::Relaxed);
        let start_note = writer.watermark.as_ref().map_or(0, Watermark::number);

        drop(E::Runtime::spawn(writer.run(requests)));
        Ok((
            Self {
                queue,
                failure,
                segments,
                durable_batch,
                start_note,
            },
            image,
        ))
    }

    /// Appends entries whose positions follow the log's last one.
    pub async fn append(&self, entries: Vec<Entry>, done: DurableCallback) {
        self.submit(Job::Append(entries, done)).await;
    }

    /// Saves a vote.
    pub async fn vote(&self, ballot: Ballot, done: DurableCallback) {
        self.submit(Job::Vote(ballot, done)).await;
    }

    /// Notes that entries up to `index` are committed. This is written with the next batch, without a sync of its own.
    pub async fn committed(&self, index: LogIndex, term: Term) {
        self.submit(Job::Committed(index, term)).await;
    }

    /// Removes everything after an entry.
    pub async fn truncate(&self, after: Option<Position>, done: DurableCallback) {
        self.submit(Job::Truncate(after, done)).await;
    }

    /// Removes everything up to an entry, and the segments that hold nothing else.
    pub async fn purge(&self, upto: Position, done: DurableCallback) {
        self.submit(Job::Purge(upto, done)).await;
    }

    /// Notes that a snapshot that ends with this entry is durable: from now on the member needs it, or the log.
    pub async fn covered(&self, index: LogIndex, done: DurableCallback) {
        self.submit(Job::Covered(index, done)).await;
    }

    /// Writes everything pending, including commit points, and syncs.
    pub async fn flush(&self, done: DurableCallback) {
        self.submit(Job::Flush(done)).await;
    }

    /// Number of the watermark's note at this start; 0 without a watermark.
    pub(crate) fn start_note(&self) -> u64 {
        self.start_note
    }

    /// Number of the last durable batch.
    pub fn durable_batch(&self) -> u64 {
        self.durable_batch.load(Ordering::Relaxed)
    }

    /// Size of all segments in bytes, including unwritten parts.
    pub fn size_bytes(&self) -> u64 {
        let segments = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        segments.iter().map(|segment| segment.size).sum()
    }

    /// Returns the numbers of the segments that may hold an entry, in order.
    pub(super) fn segments_reaching(&self, index: LogIndex) -> Vec<u64> {
        let segments = self.segments.lock().unwrap_or_else(PoisonError::into_inner);
        let Some((active, closed)) = segments.split_last() else {
            return Vec::new();
        };
        let closed = closed.iter().filter(|segment| segment.index_max >= Some(index));
        closed.chain([active]).map(|segment| segment.number).collect()
    }

    /// The error that stopped the log, if any.
    pub fn failure(&self) -> Option<WalError> {
        self.failure.borrow_watched().clone()
    }

    /// Waits until the log fails.
    pub async fn failed(&self) -> WalError {
        let mut failure = self.failure.clone();
        loop {
            if let Some(error) = failure.borrow_and_update().clone() {
                return error;
            }
            if failure.changed().await.is_err() {
                return WalError::Stopped("its writer is gone".to_owned());
            }
        }
    }

    async fn submit(&self, job: Job) {
        if let Err(unsent) = self.queue.send(job).await {
            let error = self
                .failure()
                .unwrap_or_else(|| WalError::Stopped("its writer is gone".to_owned()));
            fail_job(unsent.0, &error);
        }
    }
}

fn fail_job(job: Job, error: &WalError) {
    match job {
        Job::Append(_, done)
        | Job::Vote(_, done)
        | Job::Truncate(_, done)
        | Job::Purge(_, done)
        | Job::Covered(_, done)
        | Job::Flush(done) => {
            done(Err(error.clone()));
        }
        Job::Committed(..) => {}
    }
}

/// The state of the task that writes all batches.
struct Writer<E: Env> {
    env: E,
    settings: Settings,
    /// The result of all records so far, without entries.
    state: LogImage,
    segments: Vec<SegmentInfo>,
    /// File, size, and offset of the next batch.
    active: Option<(<E::Disk as Disk>::File, u64, u64)>,
    next_batch: u64,
    /// The checksum of the last batch.
    last_checksum: u32,
    /// Encoded commit points that wait for the next batch.
    deferred_commit: Vec<u8>,
    failed: WatchSender<E, Option<WalError>>,
    /// With a planted defect: evidence of what is written but not synced yet.
    unsynced: Vec<Evidence>,
    published: PublishedSegments,
    durable_batch: Arc<AtomicU64>,
    /// One more than the last entry of the newest snapshot kept since the start.
    covered: u64,
    /// Records after each sync how far the log is durable.
    watermark: Option<Watermark<E>>,
    /// True if there may be segments to remove.
    is_purging: bool,
}

impl<E: Env> Writer<E> {
    /// Writes and syncs one batch after another, until every handle is dropped or the disk fails.
    async fn run(mut self, mut requests: Receiver<E, Job>) {
        let mut sync_due = None;
        let mut waiting = VecDeque::new();
        loop {
            // Remove one purged segment per iteration, so that requests do not wait for the whole purge.
            if self.is_purging {
                if let Err(error) = self.remove_purged().await {
                    self.fail_all_jobs(error, waiting, requests).await;
                    return;
                }
                match requests.try_recv() {
                    Ok(job) => waiting.push_back(job),
                    Err(TryRecvError::Empty) if waiting.is_empty() && self.is_purging => continue,
                    Err(_) => {}
                }
            }

            // Wait for a request. `sync_due` is set only when a planted defect has postponed a sync.
            if waiting.is_empty() {
                let next = match sync_due {
                    None => requests.recv().await.ok_or(TryRecvError::Disconnected),
                    Some(due) => E::Runtime::mpsc_recv_deadline(&mut requests, due).await,
                };
                match next {
                    Ok(job) => waiting.push_back(job),
                    Err(TryRecvError::Empty) => {}
                    Err(TryRecvError::Disconnected) => return,
                }
            }

            // Group commit: everything that arrived during the previous sync shares the next one.
            while let Ok(job) = requests.try_recv() {
                waiting.push_back(job);
            }

            let (effects, written) = self.write_next_batch(&mut waiting).await;
            let result = match written {
                Err(error) => {
                    effects.fail_callbacks(&error);
                    Err(error)
                }
                // Three planted defects act here: the requests are answered before the batch is durable.
                Ok(()) if self.is_acknowledged_early(&effects) => {
                    self.unsynced.extend(effects.evidence);
                    for done in effects.callbacks {
                        done(Ok(()));
                    }
                    let now = <E::Runtime as AsyncRuntime>::Instant::now();
                    if !self.unsynced.is_empty() && now < *sync_due.get_or_insert(now + LATE_SYNC) {
                        continue;
                    }
                    sync_due = None;
                    self.sync(BatchEffects::default()).await
                }
                Ok(()) => {
                    sync_due = None;
                    self.sync(effects).await
                }
            };

            if let Err(error) = result {
                self.fail_all_jobs(error, waiting, requests).await;
                return;
            }
        }
    }

    /// Takes one truncation, or other jobs up to the bound or a truncation, and writes them as one batch.
    async fn write_next_batch(&mut self, waiting: &mut VecDeque<Job>) -> (BatchEffects, Result<(), WalError>) {
        let mut effects = BatchEffects::default();
        let before = self.state.state();
        let mut batch = Vec::new();
        frame::begin_batch(&mut batch);
        batch.extend_from_slice(&self.deferred_commit);
        let deferred_end = batch.len();
        let mut index_max = None;

        while batch.len() < BATCH_BYTES_MAX {
            // A truncation gets its own batch, so that the entries it removes are durable before it is written.
            let is_truncation = matches!(waiting.front(), Some(Job::Truncate(..)));
            if is_truncation && !effects.callbacks.is_empty() {
                break;
            }

            let Some(job) = waiting.pop_front() else { break };
            match job {
                Job::Append(entries, done) => {
                    self.append(entries, &mut batch, &mut index_max, &mut effects.evidence);
                    effects.callbacks.push(done);
                }
                Job::Vote(ballot, done) => {
                    self.add_record(Record::Vote(ballot), &mut batch);
                    effects.kind = effects.kind.max(BatchKind::Vote);
                    effects.evidence.push(Evidence::Vote {
                        term: ballot.term,
                        voted_for: ballot.voted_for,
                        committed: ballot.committed,
                    });
                    effects.callbacks.push(done);
                }
                Job::Committed(index, term) => self.add_record(Record::Committed { index, term }, &mut batch),
                Job::Truncate(after, done) => {
                    // Evidence of the removed entries must precede that of the truncation. They are already durable,
                    // unless a planted defect has postponed their sync.
                    if let Err(error) = self.sync(BatchEffects::default()).await {
                        done(Err(error.clone()));
                        return (effects, Err(error));
                    }

                    let record = Record::Truncate(after);
                    if self.has_defect(Defect::TruncationNotLogged) {
                        self.apply_record(record);
                    } else {
                        self.add_record(record, &mut batch);
                    }
                    effects.kind = BatchKind::Truncate;
                    effects.callbacks.push(done);

                    let after = after.map(|position| position.index);
                    // Recorded before the sync: a crash between the sync and its evidence would otherwise look like a
                    // loss.
                    self.env.record(Evidence::Truncate { after });
                    if let Err(error) = self.env.settle().await {
                        return (effects, Err(WalError::io("write", "the evidence", &error)));
                    }
                }
                Job::Purge(upto, done) => {
                    self.add_record(Record::Purge(upto), &mut batch);
                    effects.kind = effects.kind.max(BatchKind::Purge);
                    effects.purged = true;
                    effects.evidence.push(Evidence::Purge { upto });
                    effects.callbacks.push(done);
                }
                Job::Covered(index, done) => {
                    self.covered = self.covered.max(index.0 + 1);
                    effects.kind = effects.kind.max(BatchKind::Flush);
                    effects.syncs_watermark = true;
                    effects.callbacks.push(done);
                }
                Job::Flush(done) => {
                    effects.kind = effects.kind.max(BatchKind::Flush);
                    effects.syncs_watermark = true;
                    effects.callbacks.push(done);
                }
            }

            if is_truncation {
                break;
            }
        }

        if effects.callbacks.is_empty() {
            // Only commit points: they wait for the next batch, so that they need no sync of their own. A newer one
            // replaces an older one.
            if batch.len() > deferred_end {
                self.deferred_commit = batch.split_off(deferred_end);
            }
            return (effects, Ok(()));
        }

        let written = self.write_batch(batch, before, index_max).await;
        (effects, written)
    }

    fn append(
        &mut self,
        entries: Vec<Entry>,
        records: &mut Vec<u8>,
        index_max: &mut Option<LogIndex>,
        evidence: &mut Vec<Evidence>,
    ) {
        let Some(last) = entries.last() else { return };
        *index_max = (*index_max).max(Some(last.position.index));
        records.reserve(entries.iter().map(Entry::record_bytes).sum::<usize>() + BATCH_TRAILER_BYTES);

        let vote_term = term_of(self.state.vote);
        for entry in entries {
            push_persist_evidence(evidence, entry.position, vote_term);
            self.add_record(Record::Entry(entry), records);
        }
    }

    /// Encodes a record into the batch, and applies it to the writer's state.
    fn add_record(&mut self, record: Record, records: &mut Vec<u8>) {
        record.encode(records);
        self.apply_record(record);
    }

    /// Applies a record to the state. The hash chain of an entry was just computed, so it is not checked.
    fn apply_record(&mut self, record: Record) {
        let folded = match record {
            Record::Entry(entry) => self.state.advance_end(entry.position),
            record => self.state.apply(record),
        };
        assert_eq!(folded, Ok(()), "consensus requested an impossible change of the log");
        self.state.entries.clear();
    }

    /// Ends a batch and writes it, in a new segment if it does not fit. `before` is the state before the batch.
    async fn write_batch(
        &mut self,
        mut batch: Vec<u8>,
        before: super::record::State,
        index_max: Option<LogIndex>,
    ) -> Result<(), WalError> {
        // The batch already starts with the deferred commit points.
        self.deferred_commit.clear();

        let bytes = batch.len() + frame::BATCH_END_BYTES;
        let free_bytes = self.active.as_ref().map_or(0, |(_, size, offset)| size - offset);
        if bytes as u64 > free_bytes {
            // The new segment must open with the state before this batch, because recovery replays the batch.
            let after = std::mem::replace(
                &mut self.state,
                LogImage {
                    vote: before.vote,
                    committed: before.committed,
                    purged: before.purged,
                    last: before.last,
                    entries: VecDeque::new(),
                },
            );

            // The old segment is already durable, unless a planted defect has postponed its sync.
            self.sync(BatchEffects::default()).await?;
            let added = self.add_segment(bytes as u64).await;
            self.state = after;
            added?;
        }

        frame::end_batch(&mut batch, 0, self.next_batch);
        let path = self.active_path();
        let (file, _, offset) = self.active.as_mut().unwrap_or_else(|| panic!("no active segment"));
        let length = batch.len() as u64;
        self.last_checksum = frame::mark(&batch);
        file.write_at(*offset, batch.into())
            .await
            .map_err(|e| WalError::io("write", &path, &e))?;

        *offset += length;
        self.next_batch += 1;
        if let Some(segment) = self.segments.last_mut() {
            segment.index_max = segment.index_max.max(index_max);
        }
        Ok(())
    }

    /// Syncs, then records evidence and completes the callbacks. Does nothing if no callback or evidence is waiting.
    async fn sync(&mut self, effects: BatchEffects) -> Result<(), WalError> {
        if effects.callbacks.is_empty() && self.unsynced.is_empty() {
            return Ok(());
        }

        let (before, after) = effects.kind.fault_points();
        points::maybe_crash_or_delay(&self.env, before).await;
        let path = self.active_path();
        // A failed sync is never retried: the kernel may have dropped the dirty pages and would then report success.
        if let Some((file, _, _)) = &self.active
            && let Err(error) = file.sync_data().await
        {
            let error = WalError::io("sync", &path, &error);
            effects.fail_callbacks(&error);
            return Err(error);
        }
        if let Some(after) = after {
            points::maybe_crash(&self.env, after);
        }

        // Raise the watermark before the callbacks, so that recovery can detect the loss of an acknowledged batch.
        // The watermark is usually not synced here, so a power failure may leave an older value there.
        if let Err(error) = self.raise_watermark(effects.syncs_watermark).await {
            effects.fail_callbacks(&error);
            return Err(error);
        }

        for evidence in std::mem::take(&mut self.unsynced).into_iter().chain(effects.evidence) {
            self.env.record(evidence);
        }
        for done in effects.callbacks {
            done(Ok(()));
        }

        self.is_purging |= effects.purged;
        if self.watermark.as_ref().is_some_and(Watermark::is_sync_due) {
            self.raise_watermark(true).await?;
        }
        Ok(())
    }

    /// Records in the watermark that everything written so far is durable.
    async fn raise_watermark(&mut self, should_sync: bool) -> Result<(), WalError> {
        let reached = self.durable_point();
        self.durable_batch.store(reached.batch, Ordering::Relaxed);
        let Some(watermark) = &mut self.watermark else {
            return Ok(());
        };

        watermark.raise(reached).await?;
        if should_sync {
            watermark.sync().await?;
        }
        Ok(())
    }

    fn durable_point(&self) -> DurablePoint {
        DurablePoint {
            batch: self.next_batch - 1,
            mark: self.last_checksum,
            covered: self.covered,
        }
    }

    /// Starts a segment with room for a batch of `bytes`; its first record is the current state.
    async fn add_segment(&mut self, bytes: u64) -> Result<(), WalError> {
        let number = self.segments.last().map_or(1, |segment| segment.number + 1);
        let path = segment_path(number);

        let mut content = frame::segment_head(number, self.next_batch).to_vec();
        let start = frame::begin_batch(&mut content);
        Record::State(self.state.state()).encode(&mut content);
        frame::end_batch(&mut content, start, self.next_batch);
        let offset = content.len() as u64;
        let checksum = frame::mark(&content[start..]);
        let size = self.settings.segment_bytes.max(offset + bytes);

        let syncs_folder = !self.has_defect(Defect::LostDirectorySync);
        let disk = self.env.disk();
        let create = async {
            let file = disk.open(&path, OpenMode::Create).await?;
            // Preallocating makes unwritten bytes read as zeros, which is how recovery recognizes a torn write.
            file.set_len(size).await?;
            file.write_at(0, content.into()).await?;
            file.sync_data().await?;
            points::maybe_crash(&self.env, points::SEGMENT_BEFORE_DIR_SYNC);

            // Without this sync, a power failure could lose the file's name and with it acknowledged entries.
            if syncs_folder {
                disk.sync_dir(FOLDER).await?;
            }
            points::maybe_crash(&self.env, points::SEGMENT_AFTER_DIR_SYNC);
            Ok(file)
        };
        let file = create.await.map_err(|e| WalError::io("create", &path, &e))?;
        debug_assert!(offset > SEGMENT_HEAD_BYTES as u64, "a segment opens with a batch");

        self.active = Some((file, size, offset));
        self.next_batch += 1;
        self.last_checksum = checksum;
        self.segments.push(SegmentInfo {
            number,
            index_max: None,
            size,
        });
        self.publish_segments();
        self.raise_watermark(true).await
    }

    /// Writes the first batch of the active segment again after a crash has torn it. Once the earlier segments are
    /// purged, it is the only record of the vote and of the hash chain.
    async fn rewrite_opening_state(&mut self) -> Result<(), WalError> {
        let mut batch = Vec::new();
        frame::begin_batch(&mut batch);
        Record::State(self.state.state()).encode(&mut batch);
        self.write_batch(batch, self.state.state(), None).await?;

        let path = self.active_path();
        if let Some((file, _, _)) = &self.active {
            file.sync_data().await.map_err(|e| WalError::io("sync", &path, &e))?;
        }
        Ok(())
    }

    fn publish_segments(&self) {
        let mut published = self.published.lock().unwrap_or_else(PoisonError::into_inner);
        published.clone_from(&self.segments);
    }

    /// Removes the oldest segment if its entries are all purged. The removal is durable before the next one, so that no
    /// gap can appear. A large log has many segments: an append in between waits for one removal, not for all.
    async fn remove_purged(&mut self) -> Result<(), WalError> {
        let upto = self.state.purged.map(|position| position.index);
        let is_purged = |segment: &SegmentInfo| segment.index_max <= upto;
        self.is_purging = self.segments.len() > 1 && upto.is_some() && is_purged(&self.segments[0]);
        if self.is_purging {
            let path = segment_path(self.segments.remove(0).number);
            let disk = self.env.disk();
            points::maybe_crash(&self.env, points::PURGE_BEFORE_REMOVE);
            disk.remove(&path)
                .await
                .map_err(|e| WalError::io("remove", &path, &e))?;
            points::maybe_crash(&self.env, points::PURGE_BEFORE_DIR_SYNC);
            disk.sync_dir(FOLDER)
                .await
                .map_err(|e| WalError::io("sync", FOLDER, &e))?;
        }

        self.publish_segments();
        Ok(())
    }

    /// Fails permanently: answers all pending and future requests with the error.
    async fn fail_all_jobs(self, error: WalError, waiting: VecDeque<Job>, mut requests: Receiver<E, Job>) {
        self.env.record(Evidence::SyncFailed {
            error: error.to_string(),
        });
        // The node is about to end; an error here would hide the original one.
        let _ = self.env.settle().await;

        let _ = self.failed.send(Some(error.clone()));
        for job in waiting {
            fail_job(job, &error);
        }
        while let Some(job) = requests.recv().await {
            fail_job(job, &error);
        }
    }

    fn has_defect(&self, defect: Defect) -> bool {
        self.settings.defects.contains(&defect)
    }

    /// Planted defects `ack-before-sync` and `count-unsynced-follower` (for entries), and `vote-not-synced` (for
    /// votes).
    fn is_acknowledged_early(&self, effects: &BatchEffects) -> bool {
        let only_votes = || {
            let mut events = effects.evidence.iter();
            events.all(|event| matches!(event, Evidence::Vote { .. }))
        };
        let is_follower = || {
            self.state
                .vote
                .is_some_and(|vote| vote.voted_for != self.settings.member)
        };
        !self.settings.defects.is_empty()
            && match effects.kind {
                BatchKind::Entries => {
                    self.has_defect(Defect::AckBeforeSync)
                        || self.has_defect(Defect::CountUnsyncedFollower) && is_follower()
                }
                BatchKind::Vote => self.has_defect(Defect::VoteNotSynced) && only_votes(),
                BatchKind::Flush | BatchKind::Purge | BatchKind::Truncate => false,
            }
    }

    fn active_path(&self) -> String {
        segment_path(self.segments.last().map_or(0, |segment| segment.number))
    }
}

/// Maximum time by which a planted defect that acknowledges early postpones the sync.
const LATE_SYNC: Duration = Duration::from_millis(250);
