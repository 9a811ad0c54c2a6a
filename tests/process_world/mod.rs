//! The process world from outside: links, child processes and their disks. Clusters are in `tests/e2e/`.
//!
//! No test waits for a fixed time in the hope that something has happened by then: each wait is for an event, with a
//! time limit that only a broken machine reaches.

#![expect(
    clippy::disallowed_methods,
    reason = "these tests are about real processes and real time"
)]

mod children;
mod disks;
mod links;

use std::time::{Duration, Instant};

/// Time limit of every wait, far more than anything here takes on a busy machine.
const BOUND: Duration = Duration::from_secs(30);

/// Waits until `condition` holds.
#[track_caller]
fn eventually(what: &str, mut condition: impl FnMut() -> bool) {
    let deadline = Instant::now() + BOUND;
    while !condition() {
        assert!(Instant::now() < deadline, "not within {BOUND:?}: {what}");
        std::thread::sleep(Duration::from_millis(2));
    }
}

/// Returns the path of Tribunal's binary, which starts the child processes.
fn tribunal() -> std::path::PathBuf {
    crate::support::program().into()
}
