//! The clients of a tour. Each stays with one node, and works at the pace that the current step sets.

use std::cell::{Cell, RefCell};
use std::collections::BTreeSet;
use std::time::{Duration, Instant};

use rand::SeedableRng as _;
use rand_chacha::ChaCha8Rng;
use tokio::time::sleep;
use tribunal_history::NodeId;

use crate::client::CrashClient;
use crate::execute::{ClusterSession, WATCH_INTERVAL};

/// The gap between a client's operations while the tour waits for something else than writes.
const SLOW_GAP: Duration = Duration::from_millis(100);

/// The gap after each failure in a row. Every indeterminate write makes the history harder to check.
const FAILURE_GAP: Duration = Duration::from_millis(100);
const FAILURE_GAP_MAX: Duration = Duration::from_secs(1);

#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub(super) enum WritePace {
    Rest,
    #[default]
    Slow,
    /// Without gaps until so many writes have been acknowledged in all, and slow afterward.
    FastUntil(u64),
}

#[derive(Default)]
pub(super) struct ClientLoad {
    pub pace: Cell<WritePace>,
    /// A node whose clients rest.
    pub avoided: Cell<Option<NodeId>>,
    pub acknowledged_writes: Cell<u64>,
    pub in_flight: Cell<u32>,
    /// A key that one client is to write, also while they rest. Only the comparison of the replicas needs it.
    pub extra_write: Cell<Option<String>>,
    /// The nodes whose clients have not succeeded since the tour has put them here.
    pub awaited: RefCell<BTreeSet<NodeId>>,
}

impl ClientLoad {
    /// Runs a client until the future is dropped, or until it has no more operations.
    pub(crate) async fn run_client(
        &self,
        session: &ClusterSession<'_>,
        mut client: CrashClient<'_>,
        node: NodeId,
        seed: u64,
    ) {
        let is_routed = session.executor.spec.system.routes_to_leader();
        let mut rng = ChaCha8Rng::seed_from_u64(seed);
        let mut last = Instant::now();
        let mut failures = 0;

        while !client.worker.generator.is_exhausted() {
            let is_reachable = is_routed || session.nodes.is_up(node) && self.avoided.get() != Some(node);
            if is_reachable && let Some(key) = self.extra_write.take() {
                let op = client.worker.generator.write(&key);
                // Without this write, the comparison only takes lag for a difference.
                let _ = client.perform(&op).await;
            }

            let gap = match self.pace.get() {
                WritePace::Rest => Duration::MAX,
                _ if failures > 0 => (FAILURE_GAP * failures).min(FAILURE_GAP_MAX),
                WritePace::FastUntil(goal) if self.acknowledged_writes.get() < goal => Duration::ZERO,
                _ => SLOW_GAP,
            };
            if !is_reachable || last.elapsed() < gap {
                sleep(WATCH_INTERVAL).await;
                continue;
            }

            let op = client.next_operation(&mut rng);
            self.in_flight.update(|count| count + 1);
            let is_ok = client.perform(&op).await.is_ok();
            self.in_flight.update(|count| count - 1);

            last = Instant::now();
            failures = if is_ok { 0 } else { failures + 1 };
            if is_ok {
                let role = session.executor.spec.clients.roles.of(op.function, &op.input);
                self.awaited.borrow_mut().remove(&node);
                self.acknowledged_writes
                    .update(|count| count + u64::from(role.is_write()));
            }
        }
    }
}
