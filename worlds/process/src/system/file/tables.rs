//! The tables that configure tests, as they are written. The runner checks their values, since it knows the names that a
//! test in Rust has registered.
#![allow(
    missing_docs,
    reason = "doc comments become descriptions in the schema, and the keys that hold these tables have them"
)]

use std::collections::BTreeMap;

use schemars::JsonSchema;
use serde::Deserialize;
use serde_json::Value as Json;

use super::moves::MoveTable;
use super::{Spanned, Words};

/// The top-level keys of a system file that hold these tables.
#[derive(Clone, Debug)]
pub struct TestTables {
    pub model: Option<Spanned<Words>>,
    pub workload: BTreeMap<Spanned<String>, WorkloadTable>,
    pub check: BTreeMap<Spanned<String>, CheckTable>,
    pub logs: Option<Spanned<LogsTable>>,
    pub assertions: Option<Spanned<AssertionsTable>>,
    pub nemesis: NemesisTable,
    pub sequence: BTreeMap<Spanned<String>, SequenceTable>,
    pub search: SearchTable,
    /// Each option, with the values that it lists apart from its default.
    pub other_values: BTreeMap<String, Vec<String>>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct WorkloadTable {
    /// The operations that clients choose from at random. Set either this or `command`.
    pub operations: Option<Spanned<Vec<Spanned<OperationTable>>>>,
    /// A program that prints the operations, one JSON object per line. It can use the placeholders `{seed}` and
    /// `{count}`.
    pub command: Option<Spanned<Words>>,
    /// The types of operations that change nothing. If one times out, it counts as failed, not indeterminate.
    #[serde(default)]
    pub reads: Vec<String>,
    /// Operations that one client runs before the workload starts.
    #[serde(default)]
    pub setup: Vec<Spanned<OperationTable>>,
    /// Operations that are sent through every node after the faults are repaired.
    #[serde(default, rename = "final")]
    pub last: Vec<Spanned<OperationTable>>,
    /// A program that implements the model for this workload. Default: the top-level `model`.
    pub model: Option<Spanned<Words>>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct CheckTable {
    /// The program that checks the history.
    pub command: Spanned<Words>,
    /// What the check verifies, as shown in reports. Default: its name.
    pub about: Option<String>,
    /// The workloads that the check applies to. Default: all.
    #[serde(default)]
    pub workloads: Vec<Spanned<String>>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct LogsTable {
    /// A log line that matches one of these is a violation.
    #[serde(default)]
    pub never: Vec<Spanned<String>>,
    /// Each of these must match a line of some node, or the run has insufficient coverage.
    #[serde(default)]
    pub at_least_once: Vec<Spanned<String>>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AssertionsTable {
    /// The messages of assertions that a run must exercise, or it has insufficient coverage.
    pub require: Vec<String>,
}

/// One operation, as written.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct OperationTable {
    /// The type of the request that the client receives.
    #[serde(rename = "type")]
    pub function: String,
    /// How often the operation is chosen, relative to the others, up to 10,000. Default: 1.
    pub weight: Option<Spanned<u32>>,
    /// The fields of the request. Each is a constant, `{ unique = true }`, `{ range = [1, 9] }`, `{ choice = ["a", "b"]
    /// }`, or `{ last = "TYPE.FIELD" }` for a field of an earlier response.
    #[serde(default)]
    pub args: BTreeMap<Spanned<String>, Spanned<Json>>,
}

/// The faults of a run with this system, unless flags say otherwise.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct NemesisTable {
    /// The faults to inject, as in `--nemesis`. Default: kills, pauses, isolations, `link-delay`, and the file's own.
    pub faults: Option<Vec<String>>,
    /// The largest number of simultaneous faults, from 1 to 4, as in `--overlap`. Default: 1.
    pub overlap: Option<Spanned<u16>>,
    /// Targets that faults must avoid, such as `kill:all`. `--exclude` adds to them. Default: none.
    #[serde(default)]
    pub exclude: Vec<Spanned<String>>,
    /// Faults that start on events, such as `kill before rename *.snap`. `--trigger` replaces them. Default: none.
    #[serde(default)]
    pub triggers: Vec<Spanned<String>>,
}

/// Faults in a fixed order, repeated in rounds. `--nemesis NAME` selects the sequence.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SequenceTable {
    /// The steps of one round.
    pub steps: Spanned<Vec<StepTable>>,
    /// The time without faults between two rounds, or a range such as `1s..3s`. Default: `2s`.
    pub rest: Option<Spanned<String>>,
    /// The moves that a `majority-walk` step repeats, with an audit after the last one. Default: the seed chooses them.
    #[serde(default)]
    pub moves: Vec<Spanned<MoveTable>>,
}

/// One fault of a sequence. The seed chooses the parameters that you leave out.
#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct StepTable {
    /// A kind of fault, or the name of one of your own.
    pub fault: Spanned<String>,
    /// `leader`, `follower`, `follower 2`, `majority`, `all`, `restarted`, `random`, nodes such as `n1,n2`, or
    /// `step 1` for the nodes that an earlier step hit. Default: as in a random schedule.
    pub target: Option<Spanned<String>>,
    /// The start within the round, or a range such as `0s..500ms`. Default: the end of the previous step.
    pub at: Option<Spanned<String>>,
    /// An event that the step waits for, such as `before rename *.snap` or `on restart`. The target `triggered` is the
    /// node on which it occurred. Default: none.
    pub when: Option<Spanned<String>>,
    /// The duration, or a range. Default: `2s`.
    #[serde(rename = "for")]
    pub duration: Option<Spanned<String>>,
    /// For a link fault on one link: the node that receives. `target` is the node that sends.
    pub to: Option<Spanned<String>>,
    /// For link faults and `isolate-clients`: `both`, `inbound` or `outbound`. Default: `both`.
    pub direction: Option<Spanned<String>>,
    /// The share of messages, disk operations or time that the fault affects; for `truncate-file`, the share that remains.
    pub percent: Option<Spanned<u32>>,
    /// For `link-delay`, `link-reorder` and `slow-sync`: the delay, or a range.
    pub delay: Option<Spanned<String>>,
    /// For `link-slow`: bytes per second.
    pub bandwidth: Option<Spanned<u64>>,
    /// For `clock-jump` and `wall-clock-jump`: the distance, such as `30s`. The wall clock can also go back, as in `-1h`.
    pub by: Option<Spanned<String>>,
}

/// What `tribunal search` and `tribunal crash-test` may do with this system.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct SearchTable {
    /// The options that the search varies. Each must list its `values`, and the system must be correct with all of
    /// them. Default: none.
    #[serde(default)]
    pub vary: Vec<Spanned<String>>,
    /// The option that sets the election timeout. Most walks take one of its other `values`, which must be shorter.
    /// Default: none.
    pub election: Option<Spanned<String>>,
    /// The numbers of nodes that the search tries. Default: the number in the file.
    #[serde(default)]
    pub nodes: Vec<Spanned<u16>>,
    /// The names of `[fault.NAME]` tables that perform maintenance, such as a compaction. The search runs them beside
    /// other faults. Default: none.
    #[serde(default)]
    pub maintenance: Vec<Spanned<String>>,
    #[serde(default)]
    pub tolerates: ToleratesTable,
    /// A known failure that does not fail the search until a given date.
    #[serde(default)]
    pub accepted: Vec<AcceptedTable>,
}

/// The faults that the system claims to tolerate. Searches and walks leave out the others, unless `--nemesis` or
/// `--disk` names them.
#[derive(Clone, Debug, Default, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct ToleratesTable {
    /// Kills that lose unsynced writes. Default: true.
    pub power_failures: Option<bool>,
    /// Flipped bits in the files that `damage` names, on a minority of the nodes. Default: true.
    pub corruption: Option<bool>,
    /// Failed reads, writes and syncs, and a full disk. Default: false.
    pub disk_errors: Option<bool>,
    /// The loss of synced data, or of whole files, on a minority of the nodes. A walk then empties the disk of one node.
    /// Default: false.
    pub data_loss: Option<bool>,
    /// Clocks that drift or jump. Default: false.
    pub clock_faults: Option<bool>,
    /// Jumps of the wall clock alone. Default: the same as `clock_faults`.
    pub wall_jumps: Option<bool>,
    /// Member changes during faults. A walk then goes on during a change, its commands reach a leader that is cut off, a removed
    /// node keeps running for two seconds, and a new one is killed once. Default: false.
    pub member_changes: Option<bool>,
    /// Progress while all links have little bandwidth, as `--bandwidth` checks it. Default: false.
    pub slow_links: Option<bool>,
    /// Progress while a majority is connected, as `--partial-partitions` checks it. Default: false.
    pub partial_partitions: Option<bool>,
}

#[derive(Clone, Debug, Deserialize, JsonSchema)]
#[serde(deny_unknown_fields)]
pub struct AcceptedTable {
    /// The ID of the failure in the report, or its beginning up to a slash, such as `"linearizable/stale-read"`.
    pub failure: Spanned<String>,
    /// The system on which the failure is accepted: its name, or the path of its system file. Default: any system.
    pub system: Option<Spanned<String>>,
    /// Why the failure is accepted. Reports show this text.
    pub reason: Spanned<String>,
    /// The last day on which the failure is accepted, such as `2027-03-31`.
    #[schemars(with = "String", title = "date")]
    pub until: Spanned<toml::Value>,
}
