//! Control of hosts, incarnations and clocks by the harness.

use std::collections::BTreeMap;
use std::future::Future;
use std::sync::Arc;
use std::time::Duration;

use tribunal_env::Stream;
use tribunal_history::NodeId;

use crate::buggify::Buggify;
use crate::clock::HostClock;
use crate::crash::Crash;
use crate::env::SimEnv;
use crate::executor::trace::Kind;
use crate::executor::{Finding, HostLifecycle, Kernel, lock};
use crate::host::{Host, HostIncarnation};
use crate::runtime::{JoinHandle, sleep_in_true_time, spawn_with_owner};

/// The harness's handle to the simulated world; clones refer to the same world.
///
/// Everything takes effect at once, between two polls. A method that takes a host returns `false` if there is no such
/// host, or if it is not in the required state.
#[derive(Clone)]
pub struct World {
    pub(crate) kernel: Arc<Kernel>,
}

impl World {
    /// Returns the seed.
    pub fn seed(&self) -> u64 {
        self.kernel.seed
    }

    /// Uses another seed from now on for the order of tasks, the delays of messages and disks, and losses. The random
    /// streams of clients, nodes and the harness are not affected.
    pub fn reseed(&self, seed: u64) {
        self.kernel.reseed(seed);
    }

    /// Returns the true time since the start, which does not depend on any node's clock.
    pub fn now(&self) -> Duration {
        Duration::from_nanos(self.kernel.now())
    }

    /// Waits in true time.
    pub async fn sleep(&self, duration: Duration) {
        sleep_in_true_time(&self.kernel, duration).await;
    }

    /// Adds a running client, and returns its environment.
    pub fn client(&self, client: u32) -> SimEnv {
        let host = Host::Client(client);
        self.kernel.add_host(host, HostLifecycle::running());
        SimEnv::new(&self.kernel, HostIncarnation { host, incarnation: 0 })
    }

    /// Returns the environment of a running host, in its current incarnation.
    pub fn env(&self, host: Host) -> Option<SimEnv> {
        let owner = self.kernel.live_incarnation(host)?;
        Some(SimEnv::new(&self.kernel, owner))
    }

    /// Runs a task on a host, in its current incarnation, with which it is killed. If the host is not running, neither
    /// is the task, and the handle says so.
    #[track_caller]
    pub fn spawn<T>(&self, host: Host, future: T) -> JoinHandle<T::Output>
    where
        T: Future + Send + 'static,
        T::Output: Send + 'static,
    {
        match self.kernel.live_incarnation(host) {
            Some(owner) => spawn_with_owner(&self.kernel, owner, future),
            None => JoinHandle::killed(),
        }
    }

    /// Starts the first incarnation of a node. The program is kept: each later incarnation runs it again, on the disk
    /// that the last one left. When its future is ready, the process exits and its tasks end with it.
    #[track_caller]
    pub fn boot<P, F>(&self, node: NodeId, program: P) -> bool
    where
        P: Fn(SimEnv) -> F + Send + Sync + 'static,
        F: Future<Output = ()> + Send + 'static,
    {
        let host = Host::Node(node);
        self.kernel.add_host(host, HostLifecycle::not_booted());
        let kernel = Arc::downgrade(&self.kernel);
        let program = move |incarnation| -> std::pin::Pin<Box<dyn Future<Output = ()> + Send>> {
            match kernel.upgrade() {
                Some(kernel) => Box::pin(program(SimEnv::new(&kernel, HostIncarnation { host, incarnation }))),
                None => Box::pin(std::future::ready(())),
            }
        };
        self.kernel.boot_program(host, Arc::new(program))
    }

    /// Crashes a node now. Does not return if it is called by the node itself, or by a listener to its evidence:
    /// nothing more of that task runs.
    pub fn crash(&self, node: NodeId, crash: Crash) -> bool {
        self.kernel.end_incarnation_or_unwind(Host::Node(node), crash)
    }

    /// Crashes a node after `polls` more polls of its tasks: at any await point.
    pub fn crash_after_polls(&self, node: NodeId, polls: u64, crash: Crash) -> bool {
        self.kernel.schedule_crash_after_polls(Host::Node(node), polls, crash)
    }

    /// Crashes a node inside `Env::buggify` with this point, after `passes` more passes: 0 for the next one. If the
    /// node ends before that, the crash waits for a later incarnation, since some points are passed only during
    /// recovery.
    pub fn crash_at(&self, node: NodeId, point: &'static str, passes: u64, crash: Crash) -> bool {
        // A node that was not booted yet may pass the point before this is disarmed.
        self.kernel.add_host(Host::Node(node), HostLifecycle::not_booted());
        self.kernel
            .schedule_crash_at_point(Host::Node(node), point, passes, crash)
    }

    /// Undoes [`World::crash_after_polls`] and [`World::crash_at`]; returns `false` if no crash was scheduled.
    pub fn disarm(&self, node: NodeId) -> bool {
        self.kernel.cancel_scheduled_crash(Host::Node(node))
    }

    /// Starts the program of a node again after its end.
    #[track_caller]
    pub fn restart(&self, node: NodeId) -> bool {
        self.kernel.restart(Host::Node(node))
    }

    /// Stops polling a node's tasks until [`World::resume`] (SIGSTOP). Its clock and the network go on.
    pub fn pause(&self, node: NodeId) -> bool {
        self.kernel.set_paused(Host::Node(node), true)
    }

    /// Undoes [`World::pause`] (SIGCONT).
    pub fn resume(&self, node: NodeId) -> bool {
        self.kernel.set_paused(Host::Node(node), false)
    }

    /// Returns true if a node is running or paused.
    pub fn is_up(&self, node: NodeId) -> bool {
        self.kernel.live_incarnation(Host::Node(node)).is_some()
    }

    /// Waits until a node is not running.
    pub async fn ended(&self, node: NodeId) {
        std::future::poll_fn(|context| self.kernel.poll_host_stopped(Host::Node(node), context.waker())).await;
    }

    /// Makes a host's clocks run fast (positive) or slow from now on, in parts per million, at most 900,000.
    pub fn set_drift(&self, host: Host, drift_ppm: i32) -> bool {
        self.kernel
            .adjust_clock(host, |host_clock, now| host_clock.set_drift(now, drift_ppm))
    }

    /// Moves a host's monotonic clock forward, and its wall clock with it. Before anything has run, this is skew.
    pub fn leap(&self, host: Host, by: Duration) -> bool {
        self.kernel
            .adjust_clock(host, |host_clock, _| host_clock.jump_forward(by))
    }

    /// Sets a host's wall clock forward or, if negative, back, in nanoseconds. The monotonic clock does not change.
    pub fn set_wall(&self, host: Host, by_nanos: i64) -> bool {
        self.kernel
            .adjust_clock(host, |host_clock, _| host_clock.shift_wall_clock(by_nanos))
    }

    /// Returns how fast (positive) or slow a host's clocks run, in parts per million.
    pub fn drift(&self, host: Host) -> i32 {
        self.kernel.with_clock(host, |host_clock, _| host_clock.drift_ppm())
    }

    /// Returns the monotonic and the wall clock of a host, whether it is running or not.
    pub fn clocks(&self, host: Host) -> (Duration, Duration) {
        let shown = |host_clock: &HostClock, now| (host_clock.monotonic(now), host_clock.wall(now));
        let (monotonic, wall) = self.kernel.with_clock(host, shown);
        (Duration::from_nanos(monotonic), Duration::from_nanos(wall))
    }

    /// Sets the probabilities of named fault points from now on.
    pub fn set_buggify(&self, buggify: Buggify) {
        lock(&self.kernel.points).set_probabilities(buggify);
    }

    /// Returns how often each named fault point was triggered; points that never were are left out.
    pub fn buggified(&self) -> BTreeMap<&'static str, u64> {
        lock(&self.kernel.points).trigger_counts().clone()
    }

    /// Returns a random stream for the harness.
    pub fn rng(&self, stream: Stream) -> rand_chacha::ChaCha8Rng {
        tribunal_env::seeded(self.kernel.seed, 0, stream)
    }

    /// Adds bytes to the trace, so that they count when runs are compared.
    pub fn note(&self, bytes: &[u8]) {
        self.kernel.trace(Kind::Note, 0, 0, bytes);
    }

    /// Returns the findings so far (the first hundred are kept), and their total number.
    pub fn findings(&self) -> (Vec<Finding>, u64) {
        self.kernel.findings()
    }

    /// Returns the number of polls.
    pub fn polls(&self) -> u64 {
        self.kernel.poll_count()
    }
}
