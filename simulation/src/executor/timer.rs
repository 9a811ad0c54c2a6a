//! Timers in true time, and sleeping until a host's own clock shows a time.

use std::collections::BTreeMap;
use std::future::Future;
use std::pin::Pin;
use std::sync::Arc;
use std::task::{Context, Poll, Waker};

use super::Kernel;
use crate::host::Host;

/// Work of the simulator itself.
pub(crate) type TimerCallback = Box<dyn FnOnce(&Arc<Kernel>) + Send>;

/// Action of a timer.
pub(crate) enum TimerAction {
    /// Wakes a task.
    Wake(Waker),
    /// Runs work of the simulator itself, such as the arrival of a message.
    Run(TimerCallback),
}

/// Identifies a timer: its time, and its number among all timers.
pub(crate) type TimerKey = (u64, u64);

struct Timer {
    /// The host whose clock the timer follows, or `None` for true time.
    clock: Option<Host>,
    event: TimerAction,
}

/// All timers, ordered by time and then by creation.
#[derive(Default)]
pub(crate) struct Timers {
    set: BTreeMap<TimerKey, Timer>,
    count: u64,
}

impl Timers {
    pub(crate) fn insert(&mut self, at: u64, clock: Option<Host>, event: TimerAction) -> TimerKey {
        self.count += 1;
        let key = (at, self.count);
        self.set.insert(key, Timer { clock, event });
        key
    }

    /// Removes a timer. The returned event must be dropped without a lock.
    pub(crate) fn remove(&mut self, key: TimerKey) -> Option<TimerAction> {
        self.set.remove(&key).map(|timer| timer.event)
    }

    /// Removes all timers, and returns their events in order.
    pub(super) fn take_all(&mut self) -> Vec<TimerAction> {
        std::mem::take(&mut self.set)
            .into_values()
            .map(|timer| timer.event)
            .collect()
    }

    pub(super) fn next_deadline(&self) -> Option<u64> {
        self.set.first_key_value().map(|((at, _), _)| *at)
    }

    /// Removes the first timer, if it is due.
    pub(super) fn pop_due(&mut self, now: u64) -> Option<(u64, TimerAction)> {
        let entry = self.set.first_entry().filter(|entry| entry.key().0 <= now)?;
        let ((_, number), timer) = entry.remove_entry();
        Some((number, timer.event))
    }

    /// Makes every timer on this clock due now, since the clock has changed: each sleeper checks the time again.
    pub(super) fn wake_all_timers(&mut self, clock: Host, now: u64) {
        let keys: Vec<_> = self
            .set
            .iter()
            .filter(|(_, timer)| timer.clock == Some(clock))
            .map(|(key, _)| *key)
            .collect();
        for key in keys {
            if let Some(timer) = self.set.remove(&key) {
                self.set.insert((now, key.1), timer);
            }
        }
    }

    /// Returns true if the timer is still set; it then wakes this task from now on.
    fn update_waker(&mut self, key: TimerKey, waker: &Waker) -> bool {
        match self.set.get_mut(&key).map(|timer| &mut timer.event) {
            Some(TimerAction::Wake(old)) => {
                if !old.will_wake(waker) {
                    old.clone_from(waker);
                }
                true
            }
            _ => false,
        }
    }
}

/// A future that waits until a host's monotonic clock shows a time, however that clock is changed.
#[must_use = "futures do nothing unless polled"]
pub struct SimSleep {
    kernel: Arc<Kernel>,
    host: Host,
    deadline: u64,
    timer: Option<TimerKey>,
}

impl SimSleep {
    /// Creates a future that waits until the clock of `host` shows `deadline`, in nanoseconds.
    pub(crate) fn until(kernel: Arc<Kernel>, host: Host, deadline: u64) -> Self {
        Self {
            kernel,
            host,
            deadline,
            timer: None,
        }
    }
}

impl Future for SimSleep {
    type Output = ();

    fn poll(mut self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<()> {
        let this = &mut *self;
        let mut state = this.kernel.state();
        let host_clock = state
            .lifecycles
            .get(this.host)
            .map(|lifecycle| lifecycle.host_clock)
            .unwrap_or_default();
        if host_clock.monotonic(state.now) >= this.deadline {
            let event = this.timer.take().and_then(|key| state.timers.remove(key));
            drop(state);
            drop(event);
            return Poll::Ready(());
        }
        if let Some(key) = this.timer
            && state.timers.update_waker(key, context.waker())
        {
            return Poll::Pending;
        }
        // If the clock never shows the deadline, the timer is set to the end of time. Only a change of the clock can
        // then make it due, and that rechecks its sleepers.
        let at = host_clock.true_time(this.deadline);
        let event = TimerAction::Wake(context.waker().clone());
        this.timer = Some(state.timers.insert(at, Some(this.host), event));
        Poll::Pending
    }
}

impl Drop for SimSleep {
    fn drop(&mut self) {
        if let Some(key) = self.timer {
            let event = self.kernel.state().timers.remove(key);
            drop(event);
        }
    }
}
