//! Lifecycle of a host: start, pause, resume, crash.
//!
//! A node is killed by dropping all of its tasks between two polls. A real crash runs no `Drop`; here drops do run,
//! since they free memory, but they have no effect: the incarnation has ended before the first one runs, and any action
//! after that is a finding.

use std::sync::Arc;
use std::task::{Poll, Waker};

use super::finding::crash_here;
use super::task::{Task, TaskFuture, TaskKey};
use super::trace::Kind;
use super::{Kernel, enter};
use crate::clock::HostClock;
use crate::crash::Crash;
use crate::host::{Host, HostIncarnation};

/// Creates the first task of an incarnation, given its number.
pub(crate) type Program = Arc<dyn Fn(u32) -> TaskFuture + Send + Sync>;

/// State of a host in the executor.
pub(crate) struct HostLifecycle {
    pub is_alive: bool,
    pub incarnation: u32,
    pub host_clock: HostClock,
    /// The tasks that became ready while the host was paused, or `None` if it is not paused.
    pub(super) stopped: Option<Vec<TaskKey>>,
    pub(super) program: Option<Program>,
    armed: Option<ScheduledCrash>,
    /// Number of random streams that it requested without a label.
    pub streams: u64,
    ends: Vec<Waker>,
}

/// A scheduled crash.
struct ScheduledCrash {
    crash: Crash,
    moment: CrashTrigger,
}

enum CrashTrigger {
    /// After this many more polls of the host's tasks.
    Polls(u64),
    /// At a named point, after this many more passes.
    Point { point: &'static str, passes: u64 },
}

impl HostLifecycle {
    /// Creates a running host without a program.
    pub(crate) fn running() -> Self {
        Self {
            is_alive: true,
            incarnation: 0,
            host_clock: HostClock::default(),
            stopped: None,
            program: None,
            armed: None,
            streams: 0,
            ends: Vec::new(),
        }
    }

    /// Creates a host that waits for its program.
    pub(crate) fn not_booted() -> Self {
        Self {
            is_alive: false,
            ..Self::running()
        }
    }

    /// Returns true if the host crashes before this poll; otherwise counts the poll.
    pub(super) fn crashes_before_this_poll(&mut self) -> bool {
        match &mut self.armed {
            Some(ScheduledCrash {
                moment: CrashTrigger::Polls(0),
                ..
            }) => true,
            Some(ScheduledCrash {
                moment: CrashTrigger::Polls(polls),
                ..
            }) => {
                *polls -= 1;
                false
            }
            _ => false,
        }
    }
}

impl Kernel {
    /// Adds a host. Returns `false` if it exists already, and then does not change it.
    pub(crate) fn add_host(&self, host: Host, lifecycle: HostLifecycle) -> bool {
        let mut state = self.state();
        if state.lifecycles.get(host).is_some() {
            return false;
        }
        state.lifecycles.insert(host, lifecycle);
        true
    }

    /// Sets the program of a host that has none yet, and starts it.
    pub(crate) fn boot_program(self: &Arc<Self>, host: Host, program: Program) -> bool {
        let mut state = self.state();
        let Some(lifecycle) = state
            .lifecycles
            .get_mut(host)
            .filter(|lifecycle| lifecycle.program.is_none())
        else {
            return false;
        };
        lifecycle.program = Some(program);
        drop(state);
        self.start_incarnation(host, 0)
    }

    /// Starts a host's program again after its incarnation has ended.
    pub(crate) fn restart(self: &Arc<Self>, host: Host) -> bool {
        let state = self.state();
        let Some(lifecycle) = state.lifecycles.get(host).filter(|lifecycle| !lifecycle.is_alive) else {
            return false;
        };
        let incarnation = lifecycle.incarnation + 1;
        drop(state);
        self.start_incarnation(host, incarnation)
    }

    #[track_caller]
    fn start_incarnation(self: &Arc<Self>, host: Host, incarnation: u32) -> bool {
        let owner = HostIncarnation { host, incarnation };
        let mut state = self.state();
        let now = state.now;
        let Some(lifecycle) = state.lifecycles.get_mut(host) else {
            return false;
        };
        let Some(program) = lifecycle.program.clone() else {
            return false;
        };
        lifecycle.is_alive = true;
        lifecycle.incarnation = incarnation;
        lifecycle.streams = 0;
        lifecycle.stopped = None;
        state
            .trace
            .record(Kind::Life, now, host.number(), u64::from(incarnation), b"begin");
        drop(state);
        self.mark_host_up(host);
        let future: TaskFuture = Box::pin(async move { program(incarnation).await });
        self.spawn(owner, std::panic::Location::caller(), true, future)
    }

    /// Ends an incarnation: drops its tasks, and applies the effects of the crash to disk and network.
    pub(crate) fn end_incarnation(self: &Arc<Self>, host: Host, crash: Crash) -> bool {
        let mut guard = self.state();
        let state = &mut *guard;
        let Some(lifecycle) = state.lifecycles.get_mut(host).filter(|lifecycle| lifecycle.is_alive) else {
            return false;
        };
        let owner = HostIncarnation {
            host,
            incarnation: lifecycle.incarnation,
        };
        lifecycle.is_alive = false;
        lifecycle.stopped = None;
        // Keep a crash that is scheduled at a fault point, because some points are reached only during recovery.
        lifecycle
            .armed
            .take_if(|armed| matches!(armed.moment, CrashTrigger::Polls(_)));
        let ends = std::mem::take(&mut lifecycle.ends);
        let mut tasks: Vec<Task> = Vec::new();
        for (index, slot) in state.slots.iter_mut().enumerate() {
            if slot.task.as_ref().is_some_and(|task| task.owner.host == host) {
                tasks.extend(slot.task.take());
                state.free.push(u32::try_from(index).expect("fewer than 2^32 tasks"));
            }
        }
        state.trace.record(
            Kind::Life,
            state.now,
            host.number(),
            u64::from(owner.incarnation),
            b"end",
        );
        drop(guard);
        // This may be called outside of any run.
        let _entered = enter(self);
        self.apply_crash_effects(owner, crash);
        for task in tasks {
            self.drop_catching_panics(owner, task);
        }
        for waker in ends {
            waker.wake();
        }
        true
    }

    /// Ends an incarnation. If the running task belongs to it, this unwinds that task and does not return.
    pub(crate) fn end_incarnation_or_unwind(self: &Arc<Self>, host: Host, crash: Crash) -> bool {
        let is_own_task = self.live_incarnation(host) == Some(super::owner());
        let has_ended = self.end_incarnation(host, crash);
        // Unwinding twice at once would abort the process.
        if has_ended && is_own_task && !std::thread::panicking() {
            crash_here();
        }
        has_ended
    }

    /// Ends the process of a program that has returned or panicked.
    pub(super) fn exit_process(self: &Arc<Self>, owner: HostIncarnation) {
        if self.state().is_alive(owner) {
            self.end_incarnation(owner.host, Crash::PROCESS);
        }
    }

    /// Ends an incarnation with the crash that was scheduled.
    pub(super) fn crash_as_scheduled(self: &Arc<Self>, owner: HostIncarnation) {
        let mut state = self.state();
        let lifecycle = state.lifecycles.get_mut(owner.host);
        let armed = lifecycle.and_then(|lifecycle| lifecycle.armed.take());
        drop(state);
        self.end_incarnation(owner.host, armed.map_or(Crash::PROCESS, |armed| armed.crash));
    }

    /// Schedules a crash after this many more polls of the host's tasks: at any await point.
    pub(crate) fn schedule_crash_after_polls(&self, host: Host, polls: u64, crash: Crash) -> bool {
        self.schedule_crash(host, crash, CrashTrigger::Polls(polls))
    }

    /// Schedules a crash at a point, in this incarnation or a later one; the first pass is number 0.
    pub(crate) fn schedule_crash_at_point(&self, host: Host, point: &'static str, passes: u64, crash: Crash) -> bool {
        self.schedule_crash(host, crash, CrashTrigger::Point { point, passes })
    }

    fn schedule_crash(&self, host: Host, crash: Crash, moment: CrashTrigger) -> bool {
        let mut state = self.state();
        let outlives = matches!(moment, CrashTrigger::Point { .. });
        let lifecycle = state.lifecycles.get_mut(host);
        let lifecycle = lifecycle.filter(|lifecycle| lifecycle.is_alive || outlives);
        lifecycle.is_some_and(|lifecycle| {
            lifecycle.armed = Some(ScheduledCrash { crash, moment });
            true
        })
    }

    /// Cancels a scheduled crash.
    pub(crate) fn cancel_scheduled_crash(&self, host: Host) -> bool {
        let mut state = self.state();
        let lifecycle = state.lifecycles.get_mut(host);
        lifecycle.is_some_and(|lifecycle| lifecycle.armed.take().is_some())
    }

    /// Called when a task passes a named point. If its host is to crash there, this does not return.
    pub(crate) fn pass_crash_point(&self, owner: HostIncarnation, passed: &'static str) {
        let mut state = self.state();
        let is_running = super::owner() == owner && state.is_alive(owner) && !std::thread::panicking();
        let lifecycle = state.lifecycles.get_mut(owner.host).filter(|_| is_running);
        let armed = lifecycle.and_then(|lifecycle| lifecycle.armed.as_mut());
        if let Some(ScheduledCrash {
            moment: CrashTrigger::Point { point, passes },
            ..
        }) = armed
            && *point == passed
        {
            if *passes == 0 {
                drop(state);
                crash_here();
            }
            *passes -= 1;
        }
    }

    /// Pauses a host, so that none of its tasks are polled (SIGSTOP), or resumes it (SIGCONT).
    pub(crate) fn set_paused(&self, host: Host, is_stopped: bool) -> bool {
        let mut guard = self.state();
        let state = &mut *guard;
        let Some(lifecycle) = state.lifecycles.get_mut(host).filter(|lifecycle| lifecycle.is_alive) else {
            return false;
        };
        let incarnation = u64::from(lifecycle.incarnation);
        let what: &[u8] = match (is_stopped, &mut lifecycle.stopped) {
            (true, stopped @ None) => {
                *stopped = Some(Vec::new());
                b"stop"
            }
            (false, stopped @ Some(_)) => {
                for key in stopped.take().unwrap_or_default() {
                    self.ready.push(key);
                }
                b"continue"
            }
            _ => return false,
        };
        state
            .trace
            .record(Kind::Life, state.now, host.number(), incarnation, what);
        true
    }

    /// Returns the current incarnation of a host, if it is running.
    pub(crate) fn live_incarnation(&self, host: Host) -> Option<HostIncarnation> {
        let state = self.state();
        let lifecycle = state.lifecycles.get(host).filter(|lifecycle| lifecycle.is_alive)?;
        Some(HostIncarnation {
            host,
            incarnation: lifecycle.incarnation,
        })
    }

    /// Returns ready if the host is not running, and keeps the waker otherwise.
    pub(crate) fn poll_host_stopped(&self, host: Host, waker: &Waker) -> Poll<()> {
        let mut state = self.state();
        match state.lifecycles.get_mut(host).filter(|lifecycle| lifecycle.is_alive) {
            None => Poll::Ready(()),
            Some(lifecycle) => {
                if !lifecycle.ends.iter().any(|known| known.will_wake(waker)) {
                    lifecycle.ends.push(waker.clone());
                }
                Poll::Pending
            }
        }
    }

    /// Changes a host's clock; its sleepers then check the time again.
    pub(crate) fn adjust_clock(&self, host: Host, change: impl FnOnce(&mut HostClock, u64)) -> bool {
        let mut guard = self.state();
        let state = &mut *guard;
        let Some(lifecycle) = state.lifecycles.get_mut(host) else {
            return false;
        };
        change(&mut lifecycle.host_clock, state.now);
        let shown = lifecycle.host_clock.monotonic(state.now);
        state.timers.wake_all_timers(host, state.now);
        state.trace.record(Kind::Clock, state.now, host.number(), shown, &[]);
        true
    }
}

impl Kernel {
    /// Applies the effects of a crash to network, evidence and disk.
    fn apply_crash_effects(self: &Arc<Self>, owner: HostIncarnation, crash: Crash) {
        self.break_connections(owner, crash.is_silent);
        self.drop_unflushed_evidence(owner);
        self.close_files(owner.host);
        if crash.loses_unsynced {
            self.lose_power(owner.host);
        }
    }
}
