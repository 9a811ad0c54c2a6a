//! A stretch of a client's work: it has an end, reconnects, and counts its operations.

use std::sync::atomic::Ordering;
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{AsyncRuntime as _, Env, Purpose, Stream};

use crate::client::Client;
use crate::generator::Op;
use crate::recorder::Recorder;
use crate::worker::{Counts, Worker};

/// Longest sleep between two checks of the stop flag, short enough that an interrupted run seems to end at once.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// First and longest wait between two connection attempts. A node needs some hundred milliseconds to restart, and its
/// first operations afterwards reveal lost data, so the waits stay short.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

/// A worker with an end time.
pub(crate) struct Session<'a, E, C, R> {
    pub(crate) worker: &'a mut Worker<E, C, R>,
    until: Duration,
    backoff: ChaCha8Rng,
    /// Numbers of operations so far, by result.
    pub(crate) counts: Counts,
    /// Number of process numbers used, one after the other.
    pub(crate) processes: u32,
    /// Failed connection attempts.
    pub(crate) connects_failed: u64,
    /// The longest time by which a sleep overran: stalls of our own scheduling.
    pub(crate) stall: Duration,
    /// Number of operations so far, including skipped ones.
    index: u32,
}

impl<'a, E: Env, C: Client, R: Recorder> Session<'a, E, C, R> {
    /// Creates a session that lasts for `limit`, or until the worker is told to stop.
    pub(crate) fn new(worker: &'a mut Worker<E, C, R>, limit: Duration) -> Self {
        Self {
            until: worker.now().saturating_add(limit),
            // Separate from the pace, so that the number of failed connection attempts, which depends on timing, does
            // not change the pace.
            backoff: worker.env.rng(Stream {
                purpose: Purpose::Pace,
                a: u64::from(worker.lane.index),
                b: 1,
            }),
            processes: u32::from(worker.process.is_some()),
            worker,
            counts: Counts::default(),
            connects_failed: 0,
            stall: Duration::ZERO,
            index: 0,
        }
    }

    /// Makes the session last for `limit` from now.
    pub(crate) fn reset_deadline(&mut self, limit: Duration) {
        self.until = self.now().saturating_add(limit);
    }

    pub(crate) fn now(&self) -> Duration {
        self.worker.now()
    }

    /// Returns whether the session has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.worker.stop.load(Ordering::Relaxed) || self.now() >= self.until
    }

    /// Sleeps until `moment` or the end of the session.
    pub(crate) async fn sleep_until(&mut self, moment: Duration) {
        let moment = moment.min(self.until);
        while !self.is_over() {
            let now = self.now();
            let left = moment.saturating_sub(now);
            if left.is_zero() {
                return;
            }
            let requested = left.min(STOP_POLL_INTERVAL);
            E::Runtime::sleep(requested).await;
            let slept = self.now().saturating_sub(now);
            self.stall = self.stall.max(slept.saturating_sub(requested));
        }
    }

    /// Connects, with growing and jittered waits between attempts. Returns false if the session ended first.
    pub(crate) async fn connect(&mut self) -> bool {
        let mut wait = BACKOFF_FIRST;
        while !self.is_over() {
            if self.worker.connect().await.is_ok() {
                return true;
            }
            self.connects_failed += 1;
            let jittered = wait.mul_f64(self.backoff.random_range(0.5..=1.0));
            self.sleep_until(self.now().saturating_add(jittered)).await;
            wait = (wait * 2).min(BACKOFF_MAX);
        }
        false
    }

    /// Counts the next operation and returns whether it is skipped.
    pub(crate) fn skips_next(&mut self) -> bool {
        let index = self.index;
        self.index = index.saturating_add(1);
        self.worker.kept.as_ref().is_some_and(|kept| !kept.contains(&index))
    }

    /// Returns whether all remaining operations are skipped.
    pub(crate) fn skips_rest(&self) -> bool {
        let last = self.worker.kept.as_ref().map(|kept| kept.last());
        last.is_some_and(|last| last.is_none_or(|last| *last < self.index))
    }

    /// Performs one operation on the established connection, even if it outlasts the session. Returns whether it
    /// succeeded.
    pub(crate) async fn perform(&mut self, op: &Op) -> bool {
        self.processes += u32::from(self.worker.process.is_none());
        let performed = self.worker.perform(op).await;
        self.counts.count(&performed.completion);
        performed.is_ok()
    }
}
