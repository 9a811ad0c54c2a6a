//! A single-threaded executor with virtual time, in which the seed determines the order of tasks.
//!
//! While tasks are ready, one of them is drawn and polled, and time does not pass. When none is ready, time jumps to
//! the earliest timer, and all timers of that instant fire. So a run costs the computations of its tasks, and nothing
//! for waiting.
//!
//! All random choices come from the seed, and everything that happens is part of the [`trace`].
//!
//! Locks are held briefly, and never while foreign code runs (a poll, a waker, a drop). They exist only because the
//! traits require `Send` and `Sync`, and are never contended.

mod current;
mod finding;
mod lifecycle;
mod task;
pub(crate) mod timer;
pub mod trace;

use std::collections::BTreeMap;
use std::future::Future;
use std::panic::Location;
use std::pin::Pin;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::task::{Context, Poll, Waker};
use std::time::Duration;

use rand_chacha::ChaCha8Rng;
use tribunal_env::{Purpose, Stream, seeded};

pub(crate) use current::{current, enter, owner, with_current, with_owner};
use finding::{CatchOutcome, catch_panic, install_panic_hook};
pub use finding::{Finding, FindingKind};
pub(crate) use lifecycle::HostLifecycle;
use task::{PolledTask, ReadyQueue, Task, TaskFuture, TaskKey, TaskSlot, TaskWaker};
use timer::{TimerAction, Timers};
use trace::{Kind, Trace};

use crate::buggify::FaultPoints;
use crate::clock::HostClock;
use crate::disk::DiskState;
use crate::evidence::EvidenceBuffer;
use crate::host::{Host, HostIncarnation, HostMap};
use crate::network::Network;
use crate::random::random_below;

/// Number of findings that are kept. Further ones are only counted, so that one broken loop does not fill the memory.
const FINDINGS_KEPT: usize = 100;

/// Limits of a run.
#[derive(Clone, Copy, Debug)]
pub struct Limits {
    /// Total number of polls.
    pub polls: u64,
    /// Number of polls at one instant of virtual time; more means that tasks wake each other forever.
    pub polls_at_an_instant: u64,
}

impl Default for Limits {
    fn default() -> Self {
        Self {
            polls: u64::MAX,
            // A busy cluster polls some thousand times at an instant when a partition heals.
            polls_at_an_instant: 1_000_000,
        }
    }
}

/// Reason why a run ended early.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub enum StopReason {
    /// The awaited future can never become ready.
    #[error("deadlock: nothing is ready and no timer is set")]
    Deadlock,
    /// The awaited future was not ready in time.
    #[error("the future was not ready after {within:?} of virtual time")]
    NotInTime {
        /// The time limit.
        within: Duration,
    },
    /// The limit for the total number of polls was reached.
    #[error("{polls} polls were allowed and made")]
    Polls {
        /// The limit.
        polls: u64,
    },
    /// Time does not pass, since tasks wake each other forever.
    #[error(
        "livelock: {polls} polls without any time passing; the last one was of {place}, of the task spawned at {spawned}"
    )]
    Livelock {
        /// Number of polls.
        polls: u64,
        /// Host of the task that was polled last.
        place: String,
        /// Source file and line where that task was spawned.
        spawned: String,
    },
}

/// The executor of one simulation.
pub(crate) struct Kernel {
    pub seed: u64,
    ready: Arc<ReadyQueue>,
    state: Mutex<ExecutorState>,
    pub points: Mutex<FaultPoints>,
    pub disks: Mutex<BTreeMap<Host, DiskState>>,
    pub network: Mutex<Network>,
    pub evidence: Mutex<EvidenceBuffer>,
}

/// State of the executor, behind one lock.
pub(crate) struct ExecutorState {
    /// True time in nanoseconds since the start.
    pub now: u64,
    pub timers: Timers,
    slots: Vec<TaskSlot>,
    free: Vec<u32>,
    spawned: u64,
    mains: u32,
    pub lifecycles: HostMap<HostLifecycle>,
    scheduling: ChaCha8Rng,
    pub trace: Trace,
    findings: Vec<Finding>,
    findings_count: u64,
    polls: u64,
    polls_at_this_instant: u64,
    limits: Limits,
}

/// Returns the random stream that chooses among the ready tasks.
fn scheduler_rng(seed: u64) -> ChaCha8Rng {
    let stream = Stream {
        purpose: Purpose::Scheduling,
        a: 0,
        b: 0,
    };
    seeded(seed, 0, stream)
}

impl Kernel {
    pub(crate) fn new(seed: u64, limits: Limits, keep_trace: bool) -> Arc<Self> {
        install_panic_hook();
        let mut lifecycles = HostMap::new();
        lifecycles.insert(Host::Harness, HostLifecycle::running());
        Arc::new(Self {
            seed,
            ready: Arc::new(ReadyQueue::new()),
            state: Mutex::new(ExecutorState {
                now: 0,
                timers: Timers::default(),
                slots: Vec::new(),
                free: Vec::new(),
                spawned: 0,
                mains: 0,
                lifecycles,
                scheduling: scheduler_rng(seed),
                trace: Trace::new(keep_trace),
                findings: Vec::new(),
                findings_count: 0,
                polls: 0,
                polls_at_this_instant: 0,
                limits,
            }),
            points: Mutex::default(),
            disks: Mutex::default(),
            network: Mutex::new(Network::new(seed)),
            evidence: Mutex::default(),
        })
    }

    /// Uses another seed from now on for the order of tasks, links and disks.
    pub(crate) fn reseed(&self, seed: u64) {
        self.state().scheduling = scheduler_rng(seed);
        lock(&self.network).reseed(seed);
        for disk in lock(&self.disks).values_mut() {
            disk.reseed(seed);
        }
    }

    pub(crate) fn state(&self) -> MutexGuard<'_, ExecutorState> {
        lock(&self.state)
    }

    pub(crate) fn now(&self) -> u64 {
        self.state().now
    }

    /// Adds a record to the trace.
    pub(crate) fn trace(&self, kind: Kind, a: u64, b: u64, data: &[u8]) {
        let mut state = self.state();
        let now = state.now;
        state.trace.record(kind, now, a, b, data);
    }

    /// Reads a host's clock, given the true time.
    pub(crate) fn with_clock<R>(&self, host: Host, read: impl FnOnce(&HostClock, u64) -> R) -> R {
        let state = self.state();
        match state.lifecycles.get(host) {
            Some(lifecycle) => read(&lifecycle.host_clock, state.now),
            None => read(&HostClock::default(), state.now),
        }
    }

    /// Spawns a task, unless the incarnation has ended.
    pub(crate) fn spawn(
        &self,
        owner: HostIncarnation,
        spawned: &'static Location<'static>,
        is_program: bool,
        future: TaskFuture,
    ) -> bool {
        let mut state = self.state();
        if !state.is_alive(owner) {
            state.add_finding(owner, 0, FindingKind::ActsAfterDeath { what: "spawn a task" });
            drop(state);
            drop(future);
            return false;
        }
        let index = state.free.pop().unwrap_or_else(|| {
            state.slots.push(TaskSlot {
                generation: 0,
                task: None,
            });
            u32::try_from(state.slots.len() - 1).expect("fewer than 2^32 tasks")
        });
        state.spawned += 1;
        let number = state.spawned;
        let slot = &mut state.slots[index as usize];
        slot.generation = slot.generation.wrapping_add(1);
        let key = TaskKey {
            index,
            generation: slot.generation,
        };
        let alarm = Arc::new(TaskWaker {
            key,
            ready: Arc::clone(&self.ready),
            queued: AtomicBool::new(true),
        });
        slot.task = Some(Task {
            number,
            owner,
            awake: Some(PolledTask {
                future,
                waker: Waker::from(Arc::clone(&alarm)),
            }),
            alarm,
            spawned,
            is_program,
        });
        let now = state.now;
        state.trace.record(Kind::Spawn, now, number, owner.host.number(), &[]);
        self.ready.push(key);
        true
    }

    /// Runs until `main` is ready, or until this true time, whichever is first.
    pub(crate) fn run<T>(
        self: &Arc<Self>,
        mut main: Option<Pin<&mut dyn Future<Output = T>>>,
        until: u64,
    ) -> Result<Option<T>, StopReason> {
        let _entered = enter(self);
        let main_alarm = main.is_some().then(|| self.wake_main());
        loop {
            self.note_foreign_wakes();
            let Some((key, state)) = self.draw_ready_task()? else {
                if self.fire_next_timers(until) {
                    continue;
                }
                let is_deadlock = main.is_some() && self.state().timers.next_deadline().is_none_or(|at| at == u64::MAX);
                if is_deadlock {
                    return Err(StopReason::Deadlock);
                }
                return Ok(None);
            };
            if key.index != TaskKey::MAIN {
                self.poll_task(key, state);
                continue;
            }
            drop(state);
            if let (Some(main), Some(alarm)) = (main.as_mut(), &main_alarm)
                && alarm.key == key
            {
                alarm.queued.store(false, Ordering::Relaxed);
                self.trace(Kind::Poll, 0, 0, &[]);
                let waker = Waker::from(Arc::clone(alarm));
                if let Poll::Ready(value) = main.as_mut().poll(&mut Context::from_waker(&waker)) {
                    return Ok(Some(value));
                }
            }
        }
    }

    /// Creates the waker of the future that the harness awaits, and queues the future for its first poll.
    fn wake_main(&self) -> Arc<TaskWaker> {
        let mut state = self.state();
        state.mains = state.mains.wrapping_add(1);
        let key = TaskKey {
            index: TaskKey::MAIN,
            generation: state.mains,
        };
        drop(state);
        self.ready.push(key);
        Arc::new(TaskWaker {
            key,
            ready: Arc::clone(&self.ready),
            queued: AtomicBool::new(true),
        })
    }

    /// Draws the next task to poll, if one is ready. Also returns the lock that was taken for it.
    fn draw_ready_task(&self) -> Result<Option<(TaskKey, MutexGuard<'_, ExecutorState>)>, StopReason> {
        let mut guard = self.state();
        let state = &mut *guard;
        let limits = state.limits;
        let drawn = self.ready.take_random(|count| match count {
            1 => 0,
            _ => random_below(&mut state.scheduling, count as u64) as usize,
        });
        let Some(key) = drawn else {
            return Ok(None);
        };
        if state.polls >= limits.polls {
            // Keep the task ready, so that the run can continue with a higher limit.
            self.ready.push(key);
            return Err(StopReason::Polls { polls: limits.polls });
        }
        state.polls += 1;
        state.polls_at_this_instant += 1;
        if state.polls_at_this_instant > limits.polls_at_an_instant {
            let task = state.slots.get(key.index as usize).and_then(|slot| slot.task.as_ref());
            return Err(StopReason::Livelock {
                polls: limits.polls_at_an_instant,
                place: task.map_or(Host::Harness, |task| task.owner.host).to_string(),
                spawned: task.map(|task| task.spawned.to_string()).unwrap_or_default(),
            });
        }
        Ok(Some((key, guard)))
    }

    /// Polls a task, unless it is gone or its host is paused.
    fn poll_task(self: &Arc<Self>, key: TaskKey, mut guard: MutexGuard<'_, ExecutorState>) {
        let state = &mut *guard;
        let slot = &mut state.slots[key.index as usize];
        let Some(task) = slot.task.as_mut().filter(|_| slot.generation == key.generation) else {
            return;
        };
        let owner = task.owner;
        let lifecycle = state.lifecycles.get_mut(owner.host).expect("a task's host is known");
        if let Some(stopped) = &mut lifecycle.stopped {
            stopped.push(key);
            return;
        }
        if lifecycle.crashes_before_this_poll() {
            drop(guard);
            self.crash_as_scheduled(owner);
            return;
        }
        let mut awake = task.awake.take().expect("a ready task is not being polled");
        task.alarm.queued.store(false, Ordering::Relaxed);
        let number = task.number;
        let spawned = task.spawned;
        let is_program = task.is_program;
        state
            .trace
            .record(Kind::Poll, state.now, number, owner.host.number(), &[]);
        drop(guard);

        let tried = with_owner(owner, || {
            catch_panic(|| awake.future.as_mut().poll(&mut Context::from_waker(&awake.waker)))
        });
        let is_done = match tried {
            CatchOutcome::Done(poll) => poll.is_ready(),
            CatchOutcome::Crashed => {
                // The rest of the future is dropped with its node.
                self.return_polled_task(key, awake, false);
                self.crash_as_scheduled(owner);
                return;
            }
            CatchOutcome::Panicked(caught) => {
                let mut state = self.state();
                let now = state.now;
                let text = format!("{} at {}", caught.message, caught.location);
                state
                    .trace
                    .record(Kind::Panic, now, number, owner.host.number(), text.as_bytes());
                state.add_finding(
                    owner,
                    number,
                    FindingKind::Panic {
                        message: caught.message,
                        location: caught.location,
                        spawned: spawned.to_string(),
                        backtrace: caught.backtrace,
                    },
                );
                true
            }
        };
        with_owner(owner, || self.return_polled_task(key, awake, is_done));
        if is_done && is_program {
            self.exit_process(owner);
        }
    }

    /// Returns a future to its task, or drops it if the task is done or gone.
    fn return_polled_task(&self, key: TaskKey, awake: PolledTask, is_done: bool) {
        let mut state = self.state();
        let slot = &mut state.slots[key.index as usize];
        let mut leftover = (None, Some(awake));
        if slot.generation == key.generation && slot.task.is_some() {
            if is_done {
                leftover.0 = slot.task.take();
                state.free.push(key.index);
            } else if let Some(task) = &mut slot.task {
                task.awake = leftover.1.take();
            }
        }
        drop(state);
        if leftover.0.is_some() || leftover.1.is_some() {
            self.drop_catching_panics(owner(), leftover);
        }
    }

    /// Fires the timers of the next instant; returns false if there is none up to `until`.
    fn fire_next_timers(self: &Arc<Self>, until: u64) -> bool {
        let mut state = self.state();
        let instant = match state.timers.next_deadline() {
            // A timer at `u64::MAX` has a deadline that its clock never reaches, so it must not fire.
            Some(at) if at <= until && at != u64::MAX => at.max(state.now),
            _ => {
                if until != u64::MAX {
                    state.now = state.now.max(until);
                }
                return false;
            }
        };
        state.now = instant;
        state.polls_at_this_instant = 0;
        drop(state);
        loop {
            let mut state = self.state();
            let Some((number, event)) = state.timers.pop_due(instant) else {
                return true;
            };
            state.trace.record(Kind::Timer, instant, number, 0, &[]);
            drop(state);
            match event {
                TimerAction::Wake(waker) => waker.wake(),
                TimerAction::Run(work) => with_owner(HostIncarnation::HARNESS, || work(self)),
            }
        }
    }

    /// Runs `work` after a delay in true time.
    pub(crate) fn schedule_after(&self, delay: u64, work: impl FnOnce(&Arc<Self>) + Send + 'static) {
        let mut state = self.state();
        let at = state.now.saturating_add(delay);
        state.timers.insert(at, None, TimerAction::Run(Box::new(work)));
    }

    /// Drops a value of `owner`. A `Drop` that panics is a finding and must not end the sweep.
    fn drop_catching_panics<T>(&self, owner: HostIncarnation, value: T) {
        if let CatchOutcome::Panicked(caught) = with_owner(owner, || catch_panic(move || drop(value))) {
            let kind = FindingKind::Panic {
                message: caught.message,
                location: caught.location,
                spawned: "a drop".to_owned(),
                backtrace: caught.backtrace,
            };
            self.state().add_finding(owner, 0, kind);
        }
    }

    fn note_foreign_wakes(&self) {
        if self.ready.take_foreign_wake_flag() {
            self.state()
                .add_finding(HostIncarnation::HARNESS, 0, FindingKind::ForeignWake);
        }
    }

    /// Adds a finding about an action of an incarnation that has ended.
    pub(crate) fn report_action_after_crash(&self, owner: HostIncarnation, what: &'static str) {
        self.state().add_finding(owner, 0, FindingKind::ActsAfterDeath { what });
    }

    /// Returns the findings so far, at most a hundred, and their total number.
    pub(crate) fn findings(&self) -> (Vec<Finding>, u64) {
        self.note_foreign_wakes();
        let state = self.state();
        (state.findings.clone(), state.findings_count)
    }

    /// Returns the number of polls.
    pub(crate) fn poll_count(&self) -> u64 {
        self.state().polls
    }

    /// Drops all tasks and timers. They may hold this kernel, and would then keep it forever.
    pub(crate) fn tear_down(self: &Arc<Self>) {
        let _entered = enter(self);
        loop {
            let mut state = self.state();
            for lifecycle in state.lifecycles.values_mut() {
                lifecycle.is_alive = false;
            }
            let tasks: Vec<_> = state.slots.iter_mut().filter_map(|slot| slot.task.take()).collect();
            let timers = state.timers.take_all();
            let services = self.take_services();
            let programs: Vec<_> = state
                .lifecycles
                .values_mut()
                .filter_map(|lifecycle| lifecycle.program.take())
                .collect();
            drop(state);
            self.ready.clear();
            self.drop_listener();
            if tasks.is_empty() && timers.is_empty() && programs.is_empty() && services.is_empty() {
                lock(&self.disks).clear();
                return;
            }
            for task in tasks {
                self.drop_catching_panics(task.owner, task);
            }
            self.drop_catching_panics(HostIncarnation::HARNESS, (timers, programs, services));
        }
    }
}

impl ExecutorState {
    pub(crate) fn is_alive(&self, owner: HostIncarnation) -> bool {
        self.lifecycles
            .get(owner.host)
            .is_some_and(|lifecycle| lifecycle.is_alive && lifecycle.incarnation == owner.incarnation)
    }

    fn add_finding(&mut self, owner: HostIncarnation, task: u64, kind: FindingKind) {
        self.findings_count += 1;
        if self.findings.len() < FINDINGS_KEPT {
            self.findings.push(Finding {
                at: Duration::from_nanos(self.now),
                place: owner.host,
                incarnation: owner.incarnation,
                task,
                kind,
            });
        }
    }
}

/// Locks a mutex and ignores poisoning, since the simulator looks for panics and continues after them.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}
