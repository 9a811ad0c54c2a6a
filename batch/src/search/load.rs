//! The load of a search's tests: the heavy one that it tries early, and the largest one that it has reached.
//!
//! Most tests have a light load, which leaves CPU time for more clusters. They cannot show what a store does when a
//! queue, a pool or its memory is full.

use std::fmt;
use std::time::Duration;

use serde::{Deserialize, Serialize};
use tribunal_reports::plural;

use tribunal_harness::config::RunConfig;
use tribunal_harness::config::settings::values::PerNode;
use tribunal_harness::config::spec::RunSpec;

/// Factor by which a heavy load exceeds the rate and the keys of a default run. More keys keep the check fast, because
/// its cost depends on the number of concurrent operations on one key.
const FACTOR: u32 = 10;

/// Number of clients if each is only a connection.
const CHEAP_CLIENTS: u32 = 100;

/// Number of clients if each needs a process, on our side or in a database server.
const COSTLY_CLIENTS: u32 = 24;

/// Time in which even a store that completes two requests a second gets through one request of every client.
const LIVENESS_BOUND_MIN: Duration = Duration::from_secs(60);

/// The settings that put a system under heavy load.
#[derive(Clone, Copy)]
pub(super) struct HeavyLoad {
    clients: u32,
    keys: u32,
    rate: f64,
    usual_op_timeout: Duration,
    usual_liveness_bound: Duration,
}

impl HeavyLoad {
    /// Scales up the load of `usual`, the run that the user's settings describe.
    pub(crate) fn new(usual: &RunSpec) -> Self {
        let clients = if usual.has_cheap_clients() {
            CHEAP_CLIENTS
        } else {
            COSTLY_CLIENTS
        };
        Self {
            clients: clients.max(usual.clients.count),
            keys: usual.clients.keys.saturating_mul(FACTOR),
            rate: usual.clients.rate * f64::from(FACTOR),
            usual_op_timeout: usual.config.op_timeout(),
            usual_liveness_bound: usual.checks.liveness_bound,
        }
    }

    pub(crate) fn apply_to(self, config: &mut RunConfig) {
        config.concurrency = Some(PerNode::all(self.clients));
        config.rate = Some(self.rate);
        config.keys.get_or_insert(self.keys);
    }

    /// Keeps a slow store from looking like one that hangs.
    ///
    /// A client that times out sends its next request, while the store still queues the last one. That backlog could
    /// outlast any bound. If the timeout is as long as the test, each client leaves at most one request behind.
    pub(crate) fn extend_timeouts(self, config: &mut RunConfig) {
        config.op_timeout = config.time_limit.max(Some(self.usual_op_timeout));
        config.liveness_bound = Some(self.usual_liveness_bound.max(LIVENESS_BOUND_MIN));
    }

    /// Returns the flags that give every test of a search as many clients and requests.
    pub(crate) fn flags(self) -> String {
        format!("--concurrency {} --rate {}", self.clients, self.rate)
    }

    /// Returns false once the simplification of a failure has returned to the usual load.
    pub(crate) fn is_applied_to(self, config: &RunConfig) -> bool {
        config.concurrency == Some(PerNode::all(self.clients))
    }
}

/// The load that a live test has put on the store.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
pub(crate) struct ReachedLoad {
    pub clients: u32,
    /// The number of successful operations. A slow store completes far fewer than the rate asks for.
    pub ok: u64,
}

impl fmt::Display for ReachedLoad {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let clients = plural(self.clients.into(), "client");
        write!(f, "{clients}, with {}", plural(self.ok, "successful operation"))
    }
}
