//! A watched number for waiters that need it to reach some value.

use std::sync::{Arc, Mutex, PoisonError};

use openraft_rt::{AsyncRuntime, RecvError, Watch, WatchReceiver as _, WatchSender as _};
use tribunal_env::Env;

type Sender<E> = <<<E as Env>::Runtime as AsyncRuntime>::Watch as Watch>::Sender<u64>;
type Receiver<E> = <<<E as Env>::Runtime as AsyncRuntime>::Watch as Watch>::Receiver<u64>;

/// A watched number; clones share it.
pub(super) struct WatchedCounter<E: Env> {
    // A runtime's senders need not be shareable between threads.
    sender: Arc<Mutex<Sender<E>>>,
    receiver: Receiver<E>,
}

impl<E: Env> WatchedCounter<E> {
    pub(super) fn new(value: u64) -> Self {
        let (sender, receiver) = <E::Runtime as AsyncRuntime>::Watch::channel(value);
        Self {
            sender: Arc::new(Mutex::new(sender)),
            receiver,
        }
    }

    pub(super) fn set(&self, value: u64) {
        let sender = self.sender.lock().unwrap_or_else(PoisonError::into_inner);
        sender.send_if_different(value);
    }

    pub(super) fn increment(&self) {
        let sender = self.sender.lock().unwrap_or_else(PoisonError::into_inner);
        sender.send_if_different(self.get() + 1);
    }

    pub(super) fn get(&self) -> u64 {
        *self.receiver.borrow_watched()
    }

    /// Waits until the number is at least `value`.
    pub(super) async fn wait_until_at_least(&self, value: u64) -> Result<u64, RecvError> {
        self.receiver.clone().wait_until_ge(&value).await
    }
}

impl<E: Env> Clone for WatchedCounter<E> {
    fn clone(&self) -> Self {
        Self {
            sender: Arc::clone(&self.sender),
            receiver: self.receiver.clone(),
        }
    }
}
