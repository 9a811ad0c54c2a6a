//! Shares work among the threads of this machine.

use std::panic::resume_unwind;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Mutex, MutexGuard, PoisonError};
use std::thread;
use std::time::Duration;

use anyhow::Context as _;
use tokio::task::JoinError;

/// Stack size of a thread, in bytes: that of the main thread, since it may run a simulation.
pub const STACK_BYTES: usize = 8 << 20;

/// Returns the number of cores that this process may use.
pub fn cores() -> usize {
    thread::available_parallelism().map_or(1, usize::from)
}

/// Locks a mutex, even if a thread panicked while it held it.
pub fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Runs a future to its end, in a runtime of its own.
///
/// # Errors
/// Returns the error of the future, or that of starting the runtime.
pub fn block_on<T, E: Into<anyhow::Error>>(future: impl Future<Output = Result<T, E>>) -> anyhow::Result<T> {
    let runtime = tokio::runtime::Builder::new_multi_thread()
        .worker_threads(2)
        .enable_all()
        .build()
        .context("cannot start the async runtime")?;
    let result = runtime.block_on(future);
    runtime.shutdown_timeout(Duration::from_secs(2));
    result.map_err(Into::into)
}

/// Calls a user's function on a thread on which it may block. It fails if the function panics.
#[expect(clippy::disallowed_methods, reason = "only runs on real processes call it")]
pub async fn run_blocking<T: Send + 'static>(work: impl FnOnce() -> T + Send + 'static) -> Result<T, JoinError> {
    tokio::task::spawn_blocking(work).await
}

/// Completes soon after the flag is set.
#[expect(clippy::disallowed_methods, reason = "an interruption comes in real time")]
pub async fn wait_until_set(flag: &AtomicBool) {
    while !flag.load(Ordering::SeqCst) {
        tokio::time::sleep(Duration::from_millis(50)).await;
    }
}

/// Like [`block_on`], but drops the future and returns `None` once `interrupted` is set.
pub fn block_on_until<T>(
    interrupted: &AtomicBool,
    future: impl Future<Output = anyhow::Result<T>>,
) -> anyhow::Result<Option<T>> {
    block_on(async {
        tokio::select! {
            result = future => result.map(Some),
            () = wait_until_set(interrupted) => Ok(None),
        }
    })
}

/// Calls `work` on a new thread, which is outside any runtime of the caller and has enough stack for a simulation.
pub fn run_on_new_thread<T: Send>(work: impl FnOnce() -> T + Send) -> std::io::Result<T> {
    thread::scope(|scope| {
        let thread = thread::Builder::new()
            .stack_size(STACK_BYTES)
            .spawn_scoped(scope, work)?;
        Ok(thread.join().unwrap_or_else(|panic| resume_unwind(panic)))
    })
}

/// Calls `work` on up to `threads` threads, and returns the results. The calling thread is always one of them, and does
/// all the work if no other can be started.
pub fn on_threads<T: Send>(threads: usize, work: impl Fn() -> T + Sync) -> Vec<T> {
    thread::scope(|scope| {
        let builder = || thread::Builder::new().stack_size(STACK_BYTES);
        let others: Vec<_> = (1..threads)
            .flat_map(|_| builder().spawn_scoped(scope, &work))
            .collect();
        let mut results = vec![work()];
        for other in others {
            results.push(other.join().unwrap_or_else(|panic| resume_unwind(panic)));
        }
        results
    })
}

/// Returns the first item for which `test` has a result, as its index with that result. Items are started in order and
/// each test runs to its end, so the response does not depend on which thread is faster.
pub fn find_first<I: Sync, T: Send>(
    items: &[I],
    threads: usize,
    test: impl Fn(&I) -> Option<T> + Sync,
) -> Option<(usize, T)> {
    let left = Mutex::new(0..items.len());
    let found = on_threads(threads.min(items.len()), || {
        let found = std::iter::from_fn(|| lock(&left).next()).find_map(|index| Some((index, test(&items[index])?)));
        *lock(&left) = 0..0;
        found
    });
    found.into_iter().flatten().min_by_key(|(index, _)| *index)
}

#[cfg(test)]
mod tests {
    use std::sync::Barrier;

    use super::*;

    #[test]
    fn find_first_returns_earliest_match_and_skips_later_items() {
        let both = Barrier::new(2);
        let found = find_first(&[0, 1, 2, 3], 2, |item| {
            assert!(*item < 3);
            (*item > 0).then(|| both.wait()).map(|_| item * 10)
        });
        assert_eq!(found, Some((1, 10)));
        assert_eq!(find_first(&[0; 0], 2, |_| Some(())), None);
    }
}
