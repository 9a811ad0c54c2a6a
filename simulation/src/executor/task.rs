//! Tasks and their wakers.

use std::future::Future;
use std::panic::Location;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex};
use std::task::{Wake, Waker};
use std::thread::{self, ThreadId};

use super::lock;
use crate::host::HostIncarnation;

/// The future of a task.
pub(super) type TaskFuture = Pin<Box<dyn Future<Output = ()> + Send>>;

/// Identifies a task: slots are reused, generations are not.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct TaskKey {
    pub index: u32,
    pub generation: u32,
}

impl TaskKey {
    /// Index of the future that the harness awaits.
    pub(super) const MAIN: u32 = u32::MAX;
}

/// A slot for a task; free if there is none.
pub(super) struct TaskSlot {
    pub generation: u32,
    pub task: Option<Task>,
}

/// A spawned task.
pub(super) struct Task {
    /// Number in order of spawning, never reused; identifies the task in the trace.
    pub number: u64,
    pub owner: HostIncarnation,
    /// None during a poll.
    pub awake: Option<PolledTask>,
    pub alarm: Arc<TaskWaker>,
    pub spawned: &'static Location<'static>,
    /// True for the host's main task. The incarnation ends when this task does.
    pub is_program: bool,
}

/// The part of a task that is taken out for a poll.
pub(super) struct PolledTask {
    pub future: TaskFuture,
    pub waker: Waker,
}

/// The tasks that are ready to be polled.
pub(super) struct ReadyQueue {
    thread: ThreadId,
    keys: Mutex<Vec<TaskKey>>,
    foreign_wakes: AtomicBool,
}

impl ReadyQueue {
    /// Creates a queue for the calling thread.
    pub(super) fn new() -> Self {
        Self {
            thread: thread::current().id(),
            keys: Mutex::default(),
            foreign_wakes: AtomicBool::new(false),
        }
    }

    pub(super) fn push(&self, key: TaskKey) {
        lock(&self.keys).push(key);
    }

    /// Takes the key at the index that `draw` returns for the number of keys; the last key moves there. `None` if there
    /// are no keys.
    pub(super) fn take_random(&self, draw: impl FnOnce(usize) -> usize) -> Option<TaskKey> {
        let mut keys = lock(&self.keys);
        if keys.is_empty() {
            return None;
        }
        let index = draw(keys.len());
        Some(keys.swap_remove(index))
    }

    pub(super) fn clear(&self) {
        lock(&self.keys).clear();
    }

    /// Returns true if another thread has woken a task since the last call.
    pub(super) fn take_foreign_wake_flag(&self) -> bool {
        self.foreign_wakes.load(Ordering::Relaxed) && self.foreign_wakes.swap(false, Ordering::Relaxed)
    }
}

/// The waker of a task.
pub(super) struct TaskWaker {
    pub key: TaskKey,
    pub ready: Arc<ReadyQueue>,
    /// True if the task is in the queue.
    pub queued: AtomicBool,
}

impl Wake for TaskWaker {
    fn wake(self: Arc<Self>) {
        Self::wake_by_ref(&self);
    }

    fn wake_by_ref(self: &Arc<Self>) {
        if thread::current().id() != self.ready.thread {
            self.ready.foreign_wakes.store(true, Ordering::Relaxed);
            panic!("a simulated task is woken by another thread: no seed controls threads, so use none");
        }
        if !self.queued.swap(true, Ordering::Relaxed) {
            self.ready.push(self.key);
        }
    }
}
