//! Divides the process's file descriptors, so that connections cannot take those that the log and the peers need.

use std::sync::Arc;

use nix::sys::resource::{Resource, getrlimit, setrlimit};
use tokio::sync::{OwnedSemaphorePermit, Semaphore};

/// Descriptors for files, listeners, the runtime and connections to peers. A member of seven needs about forty.
const OWN_DESCRIPTORS: usize = 96;

/// The usual limit, for a system that does not tell its own.
const LIMIT_DEFAULT: u64 = 1_024;

/// The descriptors for each kind of accepted connection.
pub(super) struct Budgets {
    pub clients: Budget,
    pub peers: Budget,
    /// For `--listen-metrics-urls`, so that health checks work while the clients have used up their share.
    pub monitoring: Budget,
}

/// The pools from which a listener takes descriptors, in this order.
#[derive(Clone)]
pub(super) struct Budget(Vec<Arc<Semaphore>>);

impl Budgets {
    /// Raises the soft limit on open files to the hard limit, as etcd does, and divides it.
    pub(crate) fn from_process_limit() -> Self {
        let (soft, hard) = getrlimit(Resource::RLIMIT_NOFILE).unwrap_or((LIMIT_DEFAULT, LIMIT_DEFAULT));
        let limit = match setrlimit(Resource::RLIMIT_NOFILE, hard, hard) {
            Ok(()) => hard,
            Err(error) => {
                tracing::warn!(%error, soft, hard, "cannot raise the limit on open files");
                soft
            }
        };
        Self::new(usize::try_from(limit).unwrap_or(usize::MAX))
    }

    fn new(limit: usize) -> Self {
        let limit = limit.min(Semaphore::MAX_PERMITS);
        let own = OWN_DESCRIPTORS.min(limit / 2);
        let peers = (limit / 16).min(256);
        let monitoring = (limit / 64).min(64);

        let pool = |count| Arc::new(Semaphore::new(count));
        let shared = pool(limit - own - peers - monitoring);
        Self {
            peers: Budget(vec![pool(peers), Arc::clone(&shared)]),
            monitoring: Budget(vec![pool(monitoring), Arc::clone(&shared)]),
            clients: Budget(vec![shared]),
        }
    }
}

impl Budget {
    /// Returns a budget that never runs out.
    pub(crate) fn unlimited() -> Self {
        Self(vec![Arc::new(Semaphore::new(Semaphore::MAX_PERMITS))])
    }

    /// Takes a descriptor until the permit is dropped, or returns `None` if there is none left.
    pub(crate) fn try_acquire(&self) -> Option<OwnedSemaphorePermit> {
        self.0.iter().find_map(|pool| Arc::clone(pool).try_acquire_owned().ok())
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn client_budget_reserves_descriptors_for_peers_and_files() {
        let budgets = Budgets::new(1_024);
        let take_all = |budget: &Budget| Vec::from_iter(std::iter::from_fn(|| budget.try_acquire()));

        let clients = take_all(&budgets.clients);
        let peers = take_all(&budgets.peers);
        let monitoring = take_all(&budgets.monitoring);
        assert_eq!([clients.len(), peers.len(), monitoring.len()], [848, 64, 16]);

        drop(clients);
        assert_eq!(take_all(&budgets.peers).len(), 848, "peers may use the clients' share");
    }
}
