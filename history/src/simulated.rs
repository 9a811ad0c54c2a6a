//! Simulated runs as data: the plan that determines a run, its results, and the results of a sweep over many seeds.
//!
//! A simulated run is a function of its [`SimulatedPlan`]. The plan is drawn from a seed, but does not depend on it
//! later: parts of it (steps of the schedule, operations of clients, the environment) can be removed without changing
//! the rest, since every draw of a run has a labelled stream of its own. So a plan can be replayed and shrunk.

use std::collections::BTreeMap;

use serde::{Deserialize, Serialize};

use crate::fault::{FaultKind, Schedule};
use crate::record::Record;
use crate::report::RunOutcome;

/// Everything that determines a simulated run (`simulation.json`). Times are in milliseconds of virtual time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SimulatedPlan {
    /// Name and version of Tribunal; another version may run the same plan differently.
    pub program: String,
    /// The seed of all random numbers.
    pub seed: u64,
    /// Names of planted bugs, sorted.
    pub defects: Vec<String>,
    /// Name of the workload.
    pub workload: String,
    /// Number of nodes.
    pub nodes: u16,
    /// Number of concurrent clients.
    pub clients: u32,
    /// Number of keys.
    pub keys: u32,
    /// Length of the longest values, in bytes.
    pub value_bytes: u32,
    /// Operations in a thousand seconds, for all clients together.
    pub rate_milli: u64,
    /// Length of the phase with faults.
    pub time_limit_ms: u64,
    /// Time after which a client gives up an operation.
    pub op_timeout_ms: u64,
    /// Time between heartbeats of a leader.
    pub heartbeat_ms: u64,
    /// Time without a heartbeat after which a follower becomes a candidate.
    pub election_ms: u64,
    /// Time within which each node must serve after all faults are undone.
    pub liveness_bound_ms: u64,
    /// Least number of operations that have to succeed.
    pub ok_min: u64,
    /// Behaviour of the environment without faults.
    pub weather: Environment,
    /// The operations that each client issues, as indexes into the sequence that it would issue. A client that is
    /// missing issues none. None if every client issues all.
    pub kept: Option<BTreeMap<u32, Vec<u32>>>,
    /// The faults.
    pub schedule: Schedule,
    /// True if partial partitions follow the faults. Version 3 has this only in the flags of `run.json`.
    #[serde(default)]
    pub partial_partitions: bool,
}

impl Record for SimulatedPlan {
    const FORMAT: &'static str = "tribunal-simulation";
    const VERSION: u32 = 4;
    const VERSION_MIN: u32 = 3;
}

/// Behaviour of the simulated environment without faults, and settings of the store. Times are in microseconds,
/// probabilities in parts per million.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Environment {
    /// Size of a log segment in bytes.
    pub segment_bytes: u64,
    /// Number of entries between snapshots.
    pub snapshot_count: u64,
    /// Number of entries that stay in the log after a snapshot.
    pub entries_kept: u64,
    /// Shortest delay of a message.
    pub delay_min_us: u64,
    /// Longest usual delay of a message.
    pub delay_max_us: u64,
    /// Probability of a longer delay.
    pub delay_tail_ppm: u32,
    /// Longest delay of all.
    pub delay_tail_max_us: u64,
    /// Probability that a message is lost.
    pub loss_ppm: u32,
    /// Probability that a call between nodes arrives twice.
    pub duplication_ppm: u32,
    /// Probability that a call is overtaken by later ones.
    pub reordering_ppm: u32,
    /// Shortest duration of a sync.
    pub sync_min_us: u64,
    /// Longest usual duration of a sync.
    pub sync_max_us: u64,
    /// Probability of a longer duration.
    pub sync_tail_ppm: u32,
    /// Longest duration of all.
    pub sync_tail_max_us: u64,
    /// Probability that a named fault point is enabled.
    pub points_enabled_ppm: u32,
    /// Probability that an enabled point is triggered when it is passed.
    pub points_act_ppm: u32,
    /// The same for an enabled point that is rarely passed.
    pub points_seldom_ppm: u32,
    /// Largest drift of a node's clocks, fast or slow; each node draws its own rate.
    pub drift_max_ppm: u32,
    /// Largest lead of a node's clocks at the start, in milliseconds; each node draws its own.
    pub skew_max_ms: u32,
}

/// Results of a simulated run besides its history (`trace.json`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct TraceSummary {
    /// Hash of everything that happened, hexadecimal. Equal hashes mean equal runs.
    pub hash: String,
    /// Number of hashed records.
    pub records: u64,
    /// Duration in nanoseconds of virtual time.
    pub lasted_ns: u64,
    /// Counts of rare events, by name.
    pub counters: BTreeMap<String, u64>,
}

impl Record for TraceSummary {
    const FORMAT: &'static str = "tribunal-trace-summary";
    const VERSION: u32 = 1;
}

/// Results of a sweep over seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SweepSummary {
    /// The worst outcome of its seeds; insufficient coverage of a single seed does not count.
    pub outcome: RunOutcome,
    /// The corresponding exit code.
    pub exit_code: u8,
    /// Number of seeds that were run to the end.
    pub seeds: u64,
    /// Virtual time of all seeds together, in nanoseconds.
    pub lasted_ns: u64,
    /// Operations that succeeded.
    pub ok: u64,
    /// Seeds that failed, in order.
    pub failing: Vec<FailingSeed>,
    /// Seeds that could not be run or decided, in order.
    pub undecided: Vec<FailingSeed>,
    /// Faults that were tried, and those of them that took effect.
    pub faults: BTreeMap<FaultKind, [u64; 2]>,
    /// Counts of rare events, by name.
    pub counters: BTreeMap<String, u64>,
}

impl Record for SweepSummary {
    const FORMAT: &'static str = "tribunal-sweep";
    const VERSION: u32 = 1;
}

/// A seed that did not pass.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailingSeed {
    /// The seed.
    pub seed: u64,
    /// Summary in one line.
    pub headline: String,
    /// Run directory; none if it was not written.
    pub dir: Option<String>,
    /// True if a separate process gave the same result; none if there was none.
    pub confirmed: Option<bool>,
}
