//! Traits for everything that code needs from its environment.
//!
//! Store, workload and nemesis are generic over [`Env`] and reach the outside only through it: tasks, time and channels
//! ([`Env::Runtime`]), the clock, the disk, the network, randomness. One implementation is real (`store/src/real/`),
//! another is simulated; the code that runs on them is the same. This crate has only traits and the types in their
//! signatures.
//!
//! No `Drop` of code that runs on an [`Env`] may write or send: a crash runs no destructors.
#![doc(hidden)]

pub mod clock;
pub mod disk;
pub mod stream;
pub mod transport;

use std::future::Future;
use std::io;
use std::task::Poll;

use rand_chacha::ChaCha8Rng;
use tribunal_history::Evidence;

pub use clock::Clock;
pub use disk::{Disk, DiskFile, OpenMode};
pub use openraft_rt::AsyncRuntime;
pub use stream::{Purpose, Stream, seeded};
pub use transport::{CallError, Method, PeerStream, Transport};

/// The environment of one node, one client or the nemesis.
pub trait Env: Clone + Send + Sync + 'static {
    /// Tasks, timers and channels.
    type Runtime: AsyncRuntime;
    /// The type of the disk.
    type Disk: Disk;
    /// The connection to the other nodes.
    type Transport: Transport;
    /// The type of the clock.
    type Clock: Clock;

    /// Returns this node's disk.
    fn disk(&self) -> &Self::Disk;

    /// Returns this node's connection to the others.
    fn transport(&self) -> &Self::Transport;

    /// Returns this node's clock.
    fn clock(&self) -> &Self::Clock;

    /// Returns a stream of random numbers that depends only on the seed, the incarnation and the label: a draw that is
    /// removed elsewhere does not change it.
    fn rng(&self, stream: Stream) -> ChaCha8Rng;

    /// Returns true if the named fault point is triggered this time; always false outside simulation.
    fn buggify(&self, point: &'static str) -> bool;

    /// Adds an event to this node's evidence; buffered.
    fn record(&self, evidence: Evidence);

    /// Waits until all evidence recorded so far is written (`write(2)`), so that it survives a kill of the process. A
    /// reply that depends on evidence awaits this.
    fn settle(&self) -> impl Future<Output = io::Result<()>> + Send;

    /// Lets the node's other tasks run, including those that wait for the network or a timer. Long work calls this
    /// between its slices.
    fn yield_now(&self) -> impl Future<Output = ()> + Send {
        let mut has_yielded = false;
        std::future::poll_fn(move |context| {
            if std::mem::replace(&mut has_yielded, true) {
                return Poll::Ready(());
            }
            context.waker().wake_by_ref();
            Poll::Pending
        })
    }

    /// Runs a long computation without delaying the node's other tasks: on another thread in a real process, and as a
    /// task in simulation.
    ///
    /// # Panics
    /// If `work` panics.
    fn offload<T: Send + 'static>(&self, work: impl FnOnce() -> T + Send + 'static) -> impl Future<Output = T> + Send {
        async {
            let result = Self::Runtime::spawn_blocking(work).await;
            result.unwrap_or_else(|error| panic!("offloaded work failed: {error}"))
        }
    }
}
