//! Clusters of real processes under each fault: the bundled store and etcd.
//!
//! Each wait is for an event, with a time limit that only a broken machine reaches.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

mod cluster;
mod effects;
mod life;
mod members;

use std::time::Duration;

/// Time limit of every wait, far more than anything here takes on a busy machine.
const BOUND: Duration = Duration::from_secs(30);

/// Returns the path of Tribunal's binary, which starts the child processes.
fn tribunal() -> std::path::PathBuf {
    crate::support::program().into()
}
