//! A simulation from start to end.

use std::future::Future;
use std::marker::PhantomData;
use std::pin::pin;
use std::rc::Rc;
use std::time::Duration;

use crate::executor::trace::Digest;
use crate::executor::{Kernel, Limits, StopReason, lock};
use crate::random::nanos;
use crate::world::World;

/// Settings of a simulation.
#[derive(Clone, Copy, Debug, Default)]
pub struct Settings {
    /// Seed of all random numbers.
    pub seed: u64,
    /// Limits of the run.
    pub limits: Limits,
    /// True to keep the whole trace in memory and not only its hash, for comparing runs byte by byte; tens of megabytes
    /// for a minute of a busy cluster.
    pub keep_trace: bool,
    /// True to keep no evidence for [`World::take_evidence`], so that memory does not grow with time; the listener
    /// still gets it.
    pub forget_evidence: bool,
}

/// Owns a world and lets time pass in it. It belongs to the thread that created it. Not for use inside a tokio runtime,
/// whose cooperative budget would interrupt tasks that use tokio's channels.
pub struct Simulation {
    world: World,
    /// Keeps the simulation on its thread, since wakes from other threads are detected by thread id.
    _thread: PhantomData<Rc<()>>,
}

impl Simulation {
    /// Creates a simulation of an empty world.
    pub fn new(settings: Settings) -> Self {
        let kernel = Kernel::new(settings.seed, settings.limits, settings.keep_trace);
        lock(&kernel.evidence).set_discard_events(settings.forget_evidence);
        Self {
            world: World { kernel },
            _thread: PhantomData,
        }
    }

    /// Returns a handle to the world.
    pub fn world(&self) -> World {
        self.world.clone()
    }

    /// Lets this much true time pass.
    pub fn run_for(&mut self, duration: Duration) -> Result<(), StopReason> {
        let until = self.world.kernel.now().saturating_add(nanos(duration));
        self.world.kernel.run::<()>(None, until).map(drop)
    }

    /// Lets time pass until the future is ready, but no longer than `within`.
    pub fn run_until<T>(&mut self, within: Duration, future: impl Future<Output = T>) -> Result<T, StopReason> {
        let until = self.world.kernel.now().saturating_add(nanos(within));
        let value = self.world.kernel.run(Some(pin!(future)), until)?;
        value.ok_or(StopReason::NotInTime { within })
    }

    /// Returns the hash of everything that happened so far.
    pub fn digest(&self) -> Digest {
        self.world.kernel.state().trace.digest()
    }

    /// Returns the trace so far, if it is kept. See [`lines`](crate::trace::lines).
    pub fn trace(&self) -> Option<Vec<u8>> {
        self.world.kernel.state().trace.bytes().map(<[u8]>::to_vec)
    }
}

impl Drop for Simulation {
    fn drop(&mut self) {
        self.world.kernel.tear_down();
    }
}
