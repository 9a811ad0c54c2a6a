//! Client requests: writes, linearizable reads, leases and health checks, and the limits on them.

mod deadlines;
mod health;
pub(super) mod lease;
pub(super) mod limits;
pub(super) mod quota;
pub(super) mod read;
mod write;
