//! Long operations in short slices.
//!
//! A member replicates and serves requests on one thread, so nothing may hold that thread or the state's lock for long.
//! Every operation whose cost depends on the data is therefore an `async` function of a [`Session`], which releases the
//! lock and pauses after [`SLICE`] keys. Work that needs no access to the state, such as sorting, runs on another
//! thread. An operation that fits into one slice never pauses.
//!
//! The synchronous methods of [`Kv`] run the same functions without pauses.
//!
//! | Work | How it runs |
//! |---|---|
//! | Ranges, transaction conditions, hashes, watch events, snapshots | In slices, on a view. |
//! | Large deletes, transactions and lease revocations | In slices. The new revision is visible after the last one. |
//! | Freeing compacted versions | In the background. A `physical` compaction waits for it. |
//! | Sorting, encoding and freeing large responses; decoding and exporting snapshots | Through `Env::offload`. |

use std::future::Future;
use std::ops::Bound;

use bytes::Bytes;
use futures_util::FutureExt as _;
use tribunal_proto::mvccpb::KeyValue;

use super::Kv;
use super::history::{History, Version};
use super::range::KeyRange;
use super::response_size::{LARGE_BYTES, ResponseSize, key_value_bytes};
use super::view::View;

/// Units of work in one slice. Visiting a key is one unit, so a slice takes a fraction of a millisecond.
pub(crate) const SLICE: usize = 2_048;

/// Bytes that can be hashed or compared for one unit of work.
pub(super) const BYTES_PER_UNIT: usize = 256;

/// Read access to a state that other tasks may change during a pause.
pub(crate) trait StateAccess: Send + Sync {
    /// Runs `read` under the state's lock.
    fn read<R>(&self, read: impl FnOnce(&Kv) -> R) -> R;

    /// Lets other tasks run.
    fn pause(&self) -> impl Future<Output = ()> + Send {
        async {}
    }

    /// Runs `work` where it does not delay other tasks.
    fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
        async { work() }
    }

    /// Frees a response that is no longer needed.
    fn discard(&self, response: impl ResponseSize + Send + 'static) -> impl Future<Output = ()> + Send {
        async {
            if response.is_large() {
                self.offload(move || drop(response)).await;
            }
        }
    }
}

/// Write access, for the only task that applies commands.
pub(crate) trait StateAccessMut: StateAccess {
    /// Runs `write` under the state's exclusive lock.
    fn write<R>(&mut self, write: impl FnOnce(&mut Kv) -> R) -> R;
}

impl StateAccess for &Kv {
    fn read<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        read(self)
    }
}

impl StateAccess for &mut Kv {
    fn read<R>(&self, read: impl FnOnce(&Kv) -> R) -> R {
        read(self)
    }
}

impl StateAccessMut for &mut Kv {
    fn write<R>(&mut self, write: impl FnOnce(&mut Kv) -> R) -> R {
        write(self)
    }
}

/// Completes an operation on a borrowed state.
pub(super) fn run_without_pausing<T>(operation: impl Future<Output = T>) -> T {
    operation.now_or_never().expect("a borrowed state never pauses")
}

/// What a scan does after it has visited a key.
pub(super) enum ScanControl {
    Next,
    /// Visits the same key again in the next slice.
    Again,
    Stop,
}

/// One request's consistent access to the state.
pub(crate) struct Session<A> {
    pub(super) access: A,
    pub(super) view: View,
    /// Units of work left in the current slice.
    left: usize,
}

impl<A: StateAccess> Session<A> {
    /// Starts a session at the newest revision.
    pub(crate) fn new(access: A) -> Self {
        Self {
            view: access.read(Kv::view),
            access,
            left: SLICE,
        }
    }

    /// Starts a session if `check` accepts the state that the session will read.
    pub(crate) fn new_checked<E>(access: A, check: impl FnOnce(&Kv) -> Result<(), E>) -> Result<Self, E> {
        Ok(Self {
            view: access.read(|kv| check(kv).map(|()| kv.view()))?,
            access,
            left: SLICE,
        })
    }

    /// The revision that the session reads.
    pub(crate) fn revision(&self) -> i64 {
        self.view.revision
    }

    /// Returns false if a snapshot has replaced the state. The session's results are then meaningless, and the read
    /// must start over.
    pub(crate) fn is_view_valid(&self) -> bool {
        self.access.read(|kv| kv.owns_view(&self.view))
    }

    /// Accounts for work, and pauses if the slice is used up.
    pub(super) async fn spend_work_units(&mut self, units: usize) {
        self.left = self.left.saturating_sub(units);
        if self.left == 0 {
            self.access.pause().await;
            self.left = SLICE;
        }
    }

    /// Visits the histories of a range in key order. `visit` may subtract additional work from the units that are left.
    pub(super) async fn scan_histories(
        &mut self,
        range: KeyRange<'_>,
        mut visit: impl FnMut(&Bytes, &History, &mut usize) -> ScanControl + Send,
    ) {
        let (start, end) = range.bounds();
        let mut resume: Option<Bytes> = None;
        loop {
            let from = resume.as_deref().map_or(start, Bound::Included);
            let left = &mut self.left;
            resume = self.access.read(|kv| {
                for (key, history) in kv.keys.range::<[u8], _>((from, end)) {
                    if *left == 0 {
                        return Some(key.clone());
                    }
                    *left -= 1;
                    match visit(key, history, left) {
                        ScanControl::Next => {}
                        ScanControl::Again => return Some(key.clone()),
                        ScanControl::Stop => break,
                    }
                }
                None
            });
            if resume.is_none() {
                return;
            }
            self.spend_work_units(SLICE).await;
        }
    }

    /// Visits the keys of a range that exist at `revision`, in order.
    pub(super) async fn scan(
        &mut self,
        range: KeyRange<'_>,
        revision: i64,
        mut visit: impl FnMut(&Bytes, &Version) + Send,
    ) {
        let existing = |key: &Bytes, history: &History, _: &mut usize| {
            if let Some(version) = history.version_at(revision) {
                visit(key, version);
            }
            ScanControl::Next
        };
        self.scan_histories(range, existing).await;
    }

    /// Joins the collected keys and passes them to `finish`, on another thread if they are large.
    pub(super) async fn process_collected_keys<T: Send + 'static>(
        &self,
        found: CollectedKeys,
        finish: impl FnOnce(Vec<KeyValue>) -> T + Send + 'static,
    ) -> T {
        if found.bytes < LARGE_BYTES {
            return finish(found.kvs.into_vec());
        }
        self.access.offload(move || finish(found.kvs.into_vec())).await
    }
}

/// A list that grows without ever copying more than one slice of its items.
pub(super) struct ChunkedList<T> {
    full: Vec<Vec<T>>,
    last: Vec<T>,
}

impl<T> Default for ChunkedList<T> {
    fn default() -> Self {
        Self {
            full: Vec::new(),
            last: Vec::new(),
        }
    }
}

impl<T> ChunkedList<T> {
    pub(crate) fn push(&mut self, item: T) {
        if self.last.len() == SLICE {
            let next = Vec::with_capacity(SLICE);
            self.full.push(std::mem::replace(&mut self.last, next));
        }
        self.last.push(item);
    }

    pub(crate) fn len(&self) -> usize {
        self.full.len() * SLICE + self.last.len()
    }

    pub(crate) fn into_items(self) -> impl Iterator<Item = T> {
        self.full.into_iter().flatten().chain(self.last)
    }

    fn into_vec(self) -> Vec<T> {
        if self.full.is_empty() {
            return self.last;
        }
        let mut all = Vec::with_capacity(self.len());
        all.extend(self.into_items());
        all
    }
}

/// Keys and values that are collected for a response.
#[derive(Default)]
pub(super) struct CollectedKeys {
    pub kvs: ChunkedList<KeyValue>,
    pub bytes: usize,
}

impl CollectedKeys {
    pub(crate) fn push(&mut self, kv: KeyValue) {
        self.bytes += key_value_bytes(&kv);
        self.kvs.push(kv);
    }
}
