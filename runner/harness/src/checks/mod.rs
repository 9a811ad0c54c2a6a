//! Turns a history and the runner's own observations into properties. Every command does that through
//! `evaluate`.
//!
//! | Subject | Observed in `execution/phases/` by | Checked by |
//! |---|---|---|
//! | quorum | `quorum/`, with the disk's `sync_gate.rs` | `quorum/` |
//! | the set beside the registers of a walk | `walk/`, with a second recorder | `retries.rs` |
//! | partial partitions | `partial_partitions/` | `partial_partitions.rs` |
//! | statuses | `catch_up.rs`, and the cluster through the recorder | `status/`, on arrival |

pub mod activity;
pub mod agreement;
pub(crate) mod availability;
mod conditions;
pub mod coverage;
pub mod evaluate;
pub mod evidence;
pub mod exercised;
pub(crate) mod follower_reads;
pub mod history;
pub mod liveness;
pub mod load;
pub mod observations;
mod operations;
pub(crate) mod partial_partitions;
pub(crate) mod quorum;
pub mod replica_dumps;
pub mod responses;
pub(crate) mod retries;
pub(crate) mod run;
pub(crate) mod servers;
mod skipped_claims;
pub(crate) mod status;
pub mod streamed;
#[cfg(test)]
pub(crate) mod tests;
