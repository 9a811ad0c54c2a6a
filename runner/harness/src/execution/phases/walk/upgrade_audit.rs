//! Reads every key on a node that was just upgraded.
//!
//! A migration can damage any key, however old, and a restart or a snapshot may soon repair it. The clients stay at the node
//! whatever the route, since a store may answer from the data of the node that is asked.

use std::cell::RefCell;
use std::collections::VecDeque;
use std::time::Duration;

use tribunal_history::NodeId;
use tribunal_nemesis::{Waited, Watch};
use tribunal_workload::Completion;
use tribunal_world::World;

use crate::checks::coverage::upgrade::{Audit, AuditObstacle};
use crate::execution::phases::{POLL_INTERVAL, PhaseRunner, RunWorker};

/// The most clients of an audit, if each is a connection and if each is a program. A read may wait for a heartbeat.
const CONNECTIONS_MAX: usize = 16;
const CLIENT_PROGRAMS_MAX: usize = 3;

/// The fewest keys that are worth the start of another client.
const KEYS_PER_CLIENT_MIN: usize = 20;

/// The longest pause after a read that has failed, so that a node that rejects all reads does not fill the history.
const RETRY_INTERVAL_MAX: Duration = Duration::from_millis(500);

impl<W: World> PhaseRunner<'_, W> {
    /// Returns `None` if the node serves no clients, or if only the final reads can read the data of this workload.
    pub(super) async fn audit_upgrade(&self, node: NodeId) -> Option<Audit> {
        if !self.world.nodes().contains(&node) || !self.spec.clients.workload.profile().can_read_after_write {
            return None;
        }
        let keys = self.recorder.written_keys();
        if self.spec.system.has_stale_followers() {
            return Some(Audit::given_up(0, keys.len(), AuditObstacle::StaleFollowers));
        }

        // The clients only read, so they can share the numbers of the final reads, which come later.
        let clients_max = match self.spec.has_cheap_clients() {
            _ if !self.spec.takes_extra_clients() => 1,
            true => CONNECTIONS_MAX,
            false => CLIENT_PROGRAMS_MAX,
        };
        let first = self.spec.clients.count + self.spec.nodes_max();
        let numbers = (first..first + self.spec.nodes_max()).cycle();
        let numbers = numbers.take(keys.len().div_ceil(KEYS_PER_CLIENT_MIN).min(clients_max));
        let mut clients = Vec::from_iter(numbers.map(|number| self.new_pinned_worker(node, number)));
        self.start_clients(&mut clients).await;

        let count = keys.len();
        let unread = RefCell::new(VecDeque::from(keys));
        let reads = clients
            .into_iter()
            .map(|worker| self.read_until_served(worker, node, &unread));
        let obstacles = futures_util::future::join_all(reads).await;

        // A client that has given up leaves its keys to the others.
        let unread = unread.into_inner().len();
        Some(match obstacles.into_iter().flatten().next().filter(|_| unread > 0) {
            Some(obstacle) => Audit::given_up(count - unread, unread, obstacle),
            None => Audit::complete(count),
        })
    }

    /// Reads keys until none is left, or until the node has served this client none for the liveness bound.
    async fn read_until_served(
        &self,
        mut worker: RunWorker<W>,
        node: NodeId,
        unread: &RefCell<VecDeque<String>>,
    ) -> Option<AuditObstacle> {
        worker.retire_process();
        let is_over = || self.has_workload_ended() || self.recorder.has_exited(node);
        let watch = Watch::new(self.world.env(), POLL_INTERVAL, is_over).slowing_to(RETRY_INTERVAL_MAX);

        // A key that fails goes to the back, and so does not hold up the others.
        let mut read_next = async || {
            let Some(key) = unread.borrow_mut().pop_front() else {
                return Ok(());
            };
            let read = self.read_on(&mut worker, node, &key).await;
            read.inspect_err(|_| unread.borrow_mut().push_back(key))
        };
        while !is_over() {
            match watch.retry(self.spec.checks.liveness_bound, &mut read_next).await {
                Waited::Met(()) if unread.borrow().is_empty() => return None,
                Waited::Met(()) => {}
                Waited::Missed(error) => return Some(AuditObstacle::NotServed(error)),
                Waited::Blind => break,
            }
        }
        Some(match self.recorder.has_exited(node) {
            true => AuditObstacle::Crashed,
            false => AuditObstacle::RunEnded,
        })
    }

    /// Returns the error, unless the node itself has served the read.
    async fn read_on(&self, worker: &mut RunWorker<W>, node: NodeId, key: &str) -> Result<(), String> {
        if self.spec.clients.limits.binds_rate {
            self.wait_for_rate().await;
        }

        let read = worker.generator.read(key);
        let Ok(performed) = worker.connect_and_perform(&read).await else {
            return Err("no connection".to_owned());
        };
        match performed.completion {
            Completion::Ok(_) if performed.node == node => Ok(()),
            Completion::Ok(_) => Err(format!("redirected to {}", performed.node)),
            Completion::Fail(cause) | Completion::Info(cause) => Err(cause.text),
        }
    }
}
