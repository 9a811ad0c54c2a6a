//! The runtime that openraft sees: the environment's, with longer timeouts.
//!
//! openraft cancels a heartbeat after one heartbeat interval, and a vote request after half an election timeout. Neither
//! limit can be configured. With a longer round trip, no response would ever count, and the leader would reject all
//! requests. [`super::peer::network`] sets its own deadline for every call, so openraft's limits are moved out of its
//! way.

use std::future::Future;
use std::io;
use std::time::Duration;

use openraft_rt::{AsyncRuntime, OptionalSend};

/// The time added to each timeout. It is finite, because openraft also uses one to wait for its own shutdown.
const EXTRA_TIME: Duration = Duration::from_secs(10);

/// The runtime `R`, with [`EXTRA_TIME`] for every relative timeout.
#[derive(Debug)]
pub struct RaftRuntime<R>(R);

impl<R: AsyncRuntime> AsyncRuntime for RaftRuntime<R> {
    type JoinError = R::JoinError;
    type JoinHandle<T: OptionalSend + 'static> = R::JoinHandle<T>;
    type Sleep = R::Sleep;
    type Instant = R::Instant;
    type TimeoutError = R::TimeoutError;
    type Timeout<T, F: Future<Output = T> + OptionalSend> = R::Timeout<T, F>;
    type ThreadLocalRng = R::ThreadLocalRng;
    type Mpsc = R::Mpsc;
    type Watch = R::Watch;
    type Oneshot = R::Oneshot;
    type Mutex<T: OptionalSend + 'static> = R::Mutex<T>;

    fn timeout<T, F: Future<Output = T> + OptionalSend>(duration: Duration, future: F) -> Self::Timeout<T, F> {
        R::timeout(duration.saturating_add(EXTRA_TIME), future)
    }

    fn timeout_at<T, F: Future<Output = T> + OptionalSend>(deadline: Self::Instant, future: F) -> Self::Timeout<T, F> {
        R::timeout_at(deadline, future)
    }

    fn spawn<T>(future: T) -> Self::JoinHandle<T::Output>
    where
        T: Future + OptionalSend + 'static,
        T::Output: OptionalSend + 'static,
    {
        R::spawn(future)
    }

    fn spawn_blocking<F, T>(work: F) -> impl Future<Output = Result<T, io::Error>> + Send
    where
        F: FnOnce() -> T + Send + 'static,
        T: Send + 'static,
    {
        R::spawn_blocking(work)
    }

    fn sleep(duration: Duration) -> Self::Sleep {
        R::sleep(duration)
    }

    fn sleep_until(deadline: Self::Instant) -> Self::Sleep {
        R::sleep_until(deadline)
    }

    fn is_panic(error: &Self::JoinError) -> bool {
        R::is_panic(error)
    }

    fn thread_rng() -> Self::ThreadLocalRng {
        R::thread_rng()
    }

    fn new(threads: usize) -> Self {
        Self(R::new(threads))
    }

    fn block_on<F: Future<Output = T>, T>(&mut self, future: F) -> T {
        self.0.block_on(future)
    }
}
