//! The clock of a node.

use std::time::Duration;

/// A node's clock.
pub trait Clock: Send + Sync + 'static {
    /// Returns the time since some fixed moment; never goes back. Leases, deadlines and evidence use this.
    fn monotonic(&self) -> Duration;

    /// Returns the time since the Unix epoch according to the node; for logs only.
    fn wall(&self) -> Duration;
}
