//! Index of watched keys, which wakes only the streams that a change concerns.
//!
//! One task per member examines each change once and looks up the watches of its key. So a change costs nothing for ten
//! thousand streams that watch other keys. A stream that was not woken knows that nothing concerned it, up to the last
//! examined change.

use std::collections::BTreeMap;
use std::future::{Future, poll_fn};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Poll, Waker};

use bytes::Bytes;
use tribunal_history::Revision;

use super::intervals::IntervalTree;
use crate::kv::{Kv, SLICE};
use crate::service::consensus::Consensus;

/// The watched keys of all streams of a member.
#[derive(Clone, Default)]
pub(super) struct WatchedRanges(Arc<Mutex<State>>);

#[derive(Default)]
struct State {
    /// All changes up to this revision were examined.
    seen: i64,
    /// True if the task is running.
    is_followed: bool,
    next: u64,
    streams: BTreeMap<u64, StreamState>,
    /// The watches, by the number of their stream and their own id.
    watches: IntervalTree<(u64, i64)>,
}

#[derive(Default)]
struct StreamState {
    /// The revision of the first change that concerns the stream, since it last asked.
    changed: Option<i64>,
    waker: Option<Waker>,
}

/// The response to a stream that asks for changes.
#[derive(Clone, Copy, Debug)]
pub(super) struct PendingChanges {
    /// All changes up to this revision were examined.
    pub seen: i64,
    /// The revision of the first change that concerns the stream, if there is one.
    pub changed: Option<i64>,
}

/// The subscription of one stream.
pub(super) struct Subscription {
    interests: WatchedRanges,
    number: u64,
    /// The first key of each watch, by its id.
    watched: BTreeMap<i64, Bytes>,
}

impl WatchedRanges {
    fn state(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Adds a stream, which watches nothing yet.
    pub(crate) fn subscribe<C: Consensus>(&self, consensus: &C) -> Subscription {
        let newest = consensus.with_state(|kv| kv.revision().0);
        let (number, is_followed) = {
            let mut state = self.state();
            let number = state.next;
            state.next += 1;
            state.streams.insert(number, StreamState::default());
            let is_followed = std::mem::replace(&mut state.is_followed, true);
            if !is_followed {
                state.seen = newest;
            }
            (number, is_followed)
        };
        if !is_followed {
            consensus.spawn(Box::pin(self.clone().follow_changes(consensus.clone())));
        }
        Subscription {
            interests: self.clone(),
            number,
            watched: BTreeMap::new(),
        }
    }

    /// Examines all changes, until no stream is left.
    async fn follow_changes<C: Consensus>(self, consensus: C) {
        // Changes of the revision after `seen` that earlier slices have examined.
        let mut examined = 0;
        loop {
            let seen = {
                let mut state = self.state();
                if state.streams.is_empty() {
                    state.is_followed = false;
                    return;
                }
                state.seen
            };
            let mut woken = Vec::new();
            let step = consensus.with_state(|kv| self.state().notify_interested_streams(kv, &mut examined, &mut woken));
            woken.into_iter().for_each(Waker::wake);
            match step {
                ScanProgress::Idle => consensus.revised(Revision(seen)).await,
                ScanProgress::Paused => consensus.yield_now().await,
                ScanProgress::Done => {}
            }
        }
    }
}

/// The result of examining one slice of changes.
enum ScanProgress {
    /// There were no new changes.
    Idle,
    /// More changes are waiting.
    Paused,
    Done,
}

impl State {
    /// Marks the streams that the next changes concern, and collects their wakers.
    fn notify_interested_streams(&mut self, kv: &Kv, examined: &mut i64, woken: &mut Vec<Waker>) -> ScanProgress {
        let newest = kv.revision().0;
        let next = self.seen + 1;
        if newest < next {
            return ScanProgress::Idle;
        }
        let mut wake = |stream: &mut StreamState, revision: i64| {
            stream.changed.get_or_insert(revision);
            woken.extend(stream.waker.take());
        };
        if next < kv.compacted() {
            // The changed keys are unknown.
            self.streams.values_mut().for_each(|stream| wake(stream, next));
        } else {
            let mut work = 0;
            for change in kv.changes_from((next, *examined)) {
                if work >= SLICE {
                    self.seen = change.main - 1;
                    *examined = change.sub;
                    return ScanProgress::Paused;
                }
                work += 1 + self.watches.for_each_containing(&change.key, |(number, _)| {
                    if let Some(stream) = self.streams.get_mut(&number) {
                        wake(stream, change.main);
                    }
                });
            }
        }
        self.seen = newest;
        *examined = 0;
        ScanProgress::Done
    }
}

impl Subscription {
    /// Starts to wake the stream for the keys of a watch.
    pub(crate) fn add(&mut self, id: i64, key: &Bytes, range_end: &Bytes) {
        self.interests.state().watches.insert(key, range_end, (self.number, id));
        self.watched.insert(id, key.clone());
    }

    /// Stops waking the stream for the keys of a watch.
    pub(crate) fn remove(&mut self, id: i64) {
        if let Some(key) = self.watched.remove(&id) {
            self.interests.state().watches.remove(&key, (self.number, id));
        }
    }

    /// Returns the changes since the stream last asked.
    pub(crate) fn take_pending_changes(&self) -> PendingChanges {
        let mut state = self.interests.state();
        let changed = state.streams.get_mut(&self.number);
        PendingChanges {
            changed: changed.and_then(|stream| stream.changed.take()),
            seen: state.seen,
        }
    }

    /// Waits for a change that concerns the stream.
    pub(crate) fn wait_for_change(&self) -> impl Future<Output = ()> + Send + use<'_> {
        poll_fn(|context| {
            let mut state = self.interests.state();
            match state.streams.get_mut(&self.number) {
                Some(stream) if stream.changed.is_none() => {
                    stream.waker = Some(context.waker().clone());
                    Poll::Pending
                }
                _ => Poll::Ready(()),
            }
        })
    }
}

impl Drop for Subscription {
    fn drop(&mut self) {
        let mut state = self.interests.state();
        state.streams.remove(&self.number);
        for (id, key) in &self.watched {
            state.watches.remove(key, (self.number, *id));
        }
    }
}
