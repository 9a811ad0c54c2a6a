//! Waiting for the result of a task.

use std::future::Future;
use std::panic::Location;
use std::pin::Pin;
use std::sync::{Arc, Mutex};
use std::task::{Context, Poll, Waker};

use crate::executor::{Kernel, lock};
use crate::host::HostIncarnation;

/// Reason why a task has no result.
#[derive(Clone, Copy, Debug, PartialEq, Eq, thiserror::Error)]
pub enum JoinError {
    /// The task panicked.
    #[error("the task panicked")]
    Panicked,
    /// The node of the task was killed.
    #[error("the task was killed with its node")]
    Killed,
}

/// A handle for the result of a task. Dropping it does not affect the task.
pub struct JoinHandle<T> {
    shared: Arc<Mutex<JoinState<T>>>,
}

impl<T> JoinHandle<T> {
    /// Creates the handle of a task that never ran.
    pub(crate) fn killed() -> Self {
        let shared = JoinState {
            result: Some(Err(JoinError::Killed)),
            waiting: None,
        };
        Self {
            shared: Arc::new(Mutex::new(shared)),
        }
    }
}

struct JoinState<T> {
    result: Option<Result<T, JoinError>>,
    waiting: Option<Waker>,
}

/// Reports the result of a task in any case: if it is dropped without one, the task panicked or was killed.
struct ResultGuard<T> {
    kernel: Arc<Kernel>,
    owner: HostIncarnation,
    shared: Arc<Mutex<JoinState<T>>>,
}

impl<T> ResultGuard<T> {
    fn set_result(&self, result: Result<T, JoinError>) {
        let waiting = {
            let mut shared = lock(&self.shared);
            if shared.result.is_none() {
                shared.result = Some(result);
            }
            shared.waiting.take()
        };
        if let Some(waker) = waiting {
            waker.wake();
        }
    }
}

impl<T> Drop for ResultGuard<T> {
    fn drop(&mut self) {
        // The handle was dropped, so the result is not needed.
        if Arc::strong_count(&self.shared) == 1 {
            return;
        }
        let is_alive = self.kernel.state().is_alive(self.owner);
        self.set_result(Err(if is_alive {
            JoinError::Panicked
        } else {
            JoinError::Killed
        }));
    }
}

pub(super) fn spawn<T>(
    kernel: &Arc<Kernel>,
    owner: HostIncarnation,
    spawned: &'static Location<'static>,
    future: T,
) -> JoinHandle<T::Output>
where
    T: Future + Send + 'static,
    T::Output: Send + 'static,
{
    let shared = Arc::new(Mutex::new(JoinState {
        result: None,
        waiting: None,
    }));
    let promise = ResultGuard {
        kernel: Arc::clone(kernel),
        owner,
        shared: Arc::clone(&shared),
    };
    let task = async move {
        let promise = promise;
        let value = future.await;
        promise.set_result(Ok(value));
    };
    kernel.spawn(owner, spawned, false, Box::pin(task));
    JoinHandle { shared }
}

impl<T> Future for JoinHandle<T> {
    type Output = Result<T, JoinError>;

    fn poll(self: Pin<&mut Self>, context: &mut Context<'_>) -> Poll<Self::Output> {
        let mut shared = lock(&self.shared);
        match shared.result.take() {
            Some(result) => Poll::Ready(result),
            None => {
                shared.waiting = Some(context.waker().clone());
                Poll::Pending
            }
        }
    }
}
