//! The basics that every layer uses: errors, addresses, child processes, background tasks and small utilities.

pub(crate) mod active_faults;
pub mod addresses;
pub mod children;
pub mod embedded;
pub mod env;
pub mod error;
pub(crate) mod file_error;
pub(crate) mod harness;
pub mod helper;
pub(crate) mod log_tail;
pub(crate) mod procfs;
pub(crate) mod status_fields;
pub mod supervisor;

use std::sync::{Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tribunal_nemesis::FaultError;

/// Interval between checks for something that usually takes milliseconds, such as the exit of a killed node.
pub(crate) const POLL_INTERVAL: Duration = Duration::from_millis(5);

/// Locks a mutex, even if a thread panicked while it held it. The harness has that panic.
pub(crate) fn lock<T>(mutex: &Mutex<T>) -> MutexGuard<'_, T> {
    mutex.lock().unwrap_or_else(PoisonError::into_inner)
}

/// Polls a condition until it holds or the timeout has passed, and returns whether it holds.
pub(crate) async fn wait_until(timeout: Duration, condition: impl Fn() -> bool) -> bool {
    let deadline = Instant::now() + timeout;
    while !condition() {
        if Instant::now() > deadline {
            return false;
        }
        tokio::time::sleep(POLL_INTERVAL).await;
    }
    true
}

pub(crate) fn fault_error(cause: impl ToString) -> FaultError {
    FaultError(cause.to_string())
}
