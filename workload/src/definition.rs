//! The interface through which a runner uses a workload, built in or your own.

use std::collections::BTreeSet;
use std::time::Duration;

use crate::generator::{ClientIndex, Generator};
use crate::register_settings::RegisterSettings;

/// A kind of test traffic. A runner knows a workload only through this trait.
///
/// For a workload of JSON requests, implement [`MessageWorkload`](crate::MessageWorkload) instead, which is shorter.
pub trait Workload: Send + Sync + 'static {
    /// Returns the name in flags and reports.
    fn name(&self) -> &str;

    /// Returns a one-line description.
    fn about(&self) -> &str {
        ""
    }

    /// Returns the name of the check that applies to its histories. Without one, a test must add its own checks.
    fn specification(&self) -> Option<&str> {
        None
    }

    /// Returns true if clients with this protocol can run it.
    fn supports(&self, protocol: Protocol) -> bool;

    /// Prepares a run on real processes, after the cluster has started and before the first generator is created. It
    /// may block.
    ///
    /// # Errors
    /// Returns a sentence for the report, which ends the run with a harness error.
    fn prepare(&self, _demand: &Demand) -> Result<(), String> {
        Ok(())
    }

    /// Returns the generator of one client's operations.
    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator>;

    /// Returns what the workload needs from a run.
    fn profile(&self) -> Profile {
        Profile::default()
    }

    /// Returns the words that follow "1,234 operations" in the headline of a passing run, or `None` to let the check
    /// choose them. `model` is the consistency model that was checked, as an adjective.
    fn summary(&self, _model: &str, _keys: u32) -> Option<String> {
        None
    }
}

/// What a run needs from its workload.
#[derive(Clone, Copy, Debug)]
#[non_exhaustive]
pub struct Demand {
    /// The seed of the run.
    pub seed: u64,
    /// The number of clients that work under faults.
    pub clients: u32,
    /// A number of operations that is enough for all of them together.
    pub operations: u64,
}

impl Demand {
    /// Creates the demand of `clients` that together start `rate` operations per second for `time`.
    pub fn new(seed: u64, clients: u32, rate: f64, time: Duration) -> Self {
        // The pace is random, so some clients get further than the average.
        let operations = (rate * time.as_secs_f64() * 1.25) as u64 + u64::from(clients) * 50;
        Self {
            seed,
            clients,
            operations,
        }
    }
}

/// The kind of requests that a client understands.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Protocol {
    /// etcd's v3 API.
    Etcd,
    /// JSON messages in Maelstrom's format.
    Messages,
}

/// The settings of one client's generator.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct GeneratorContext {
    /// The client's protocol.
    pub protocol: Protocol,
    /// The client's index among all clients of the run.
    pub lane: ClientIndex,
    /// The number of keys, the size of values, and the mix of operations.
    pub settings: RegisterSettings,
    /// A prefix that keeps this run's keys apart from older data in the store.
    pub key_prefix: String,
    /// The functions that the client supports, or `None` for all.
    pub functions: Option<BTreeSet<String>>,
    /// True in the simulator, where a seed must keep drawing the same operations.
    pub is_simulated: bool,
    /// True if the consistency model allows stale reads, so that only the final reads can show a lost write.
    pub allows_stale_reads: bool,
    /// The share of the operations that read, from 0 to 1, if the system file sets one.
    pub read_share: Option<f64>,
    /// The keys of transactions, if all clients of the run move to new ones together.
    #[doc(hidden)]
    pub key_rotation: Option<crate::rotation::KeyRotation>,
    /// The keys that all clients have left because transactions on them kept failing.
    #[doc(hidden)]
    pub retired_keys: crate::rotation::KeyRotation,
    /// Receives the roles of the functions of a user's workload.
    #[doc(hidden)]
    pub roles: crate::roles::FunctionRoles,
    /// True if the client sends a compare-and-set with the version that it has read, in place of the value.
    #[doc(hidden)]
    pub has_versions: bool,
    /// True if the client must use no more keys than its settings have.
    #[doc(hidden)]
    pub has_key_limit: bool,
}

impl GeneratorContext {
    /// Creates the context of a client that supports all functions of an empty store.
    pub fn new(protocol: Protocol, lane: ClientIndex, settings: RegisterSettings) -> Self {
        Self {
            protocol,
            lane,
            settings,
            key_prefix: String::new(),
            functions: None,
            is_simulated: false,
            allows_stale_reads: false,
            read_share: None,
            key_rotation: None,
            retired_keys: crate::rotation::KeyRotation::default(),
            has_versions: false,
            has_key_limit: false,
            roles: crate::roles::FunctionRoles::default(),
        }
    }
}

/// What a workload needs from a run. Start with `Profile::default()` and set the fields that differ.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Profile {
    /// The default of `--nemesis` on real processes, if the usual faults do not suit the workload.
    pub default_faults: Option<&'static str>,
    /// True if its guarantees hold only while the clocks of all nodes run at the same speed.
    pub needs_steady_clocks: bool,
    /// A duration that every pause must exceed, such as the TTL of a lease.
    pub pause_longer_than: Option<Duration>,
    /// True if the run ends when replicas diverge, and then replays requests to find the one that caused it.
    pub isolates_divergence: bool,
    /// The factor by which its clients fall short of the configured rate, because they wait.
    pub slowdown: f64,
    /// True if every write adds an element that stays, and every read returns all elements.
    pub is_grow_only_set: bool,
    /// True if all clients replace a key at the same moment, once it has had enough writes.
    #[doc(hidden)]
    pub rotates_keys: bool,
    /// True if every node must serve a write and a read after the faults have ended. Turn it off if a correct system may
    /// reject these operations.
    pub checks_liveness: bool,
    /// The time that nodes get to converge before the final reads.
    pub recovery_time: Duration,
    /// True if a run has tested too little unless every final read succeeds.
    pub needs_final_reads: bool,
    /// True if a system file's client can run the workload only if the file lists its functions.
    #[doc(hidden)]
    pub is_built_in: bool,
    /// True if further clients can pile up reads and conditional writes on its first keys.
    #[doc(hidden)]
    pub supports_pile_ups: bool,
    /// True if a read has no effect and shows the writes to its key, so that any client may send one after a write.
    #[doc(hidden)]
    pub can_read_after_write: bool,
    /// What a read returns.
    #[doc(hidden)]
    pub reads: ReadResult,
    /// True if its requests to etcd's API are plain writes and reads of the latest revision, so that anyone may compact.
    #[doc(hidden)]
    pub reads_only_latest: bool,
    /// Its rank among the workloads for a test of the quorum, the best first. Only a workload whose writes always change
    /// data has one. A unique ID, for example, may come from a range that is already reserved.
    #[doc(hidden)]
    pub quorum_rank: Option<u8>,
}

/// What the read of a built-in workload returns.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
#[doc(hidden)]
pub enum ReadResult {
    /// The value that was written last.
    Value,
    /// All values that were added.
    Elements,
    /// The values that were appended, within the result of a transaction.
    List,
    /// The sum of all values.
    Sum,
    /// The next value, which the read removes.
    Dequeued,
    /// The balances of all accounts.
    Balances,
    /// Anything else.
    Other,
}

impl ReadResult {
    /// Returns true if a later read can tell whether each single write has survived.
    pub fn shows_each_write(self) -> bool {
        matches!(self, Self::Value | Self::Elements | Self::List)
    }
}

impl Default for Profile {
    fn default() -> Self {
        Self {
            default_faults: None,
            needs_steady_clocks: false,
            pause_longer_than: None,
            isolates_divergence: false,
            slowdown: 1.0,
            is_grow_only_set: false,
            rotates_keys: false,
            checks_liveness: true,
            recovery_time: Duration::ZERO,
            needs_final_reads: true,
            is_built_in: false,
            supports_pile_ups: false,
            can_read_after_write: false,
            reads: ReadResult::Other,
            reads_only_latest: false,
            quorum_rank: None,
        }
    }
}
