//! Tests whether this machine allows the private network.

use tribunal_world_process::helper;
use tribunal_world_process::network::{SetupError, Step, try_private_network};

/// The result of one step of setting up the private network.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct NetworkStep {
    /// The step, as a verb phrase.
    pub step: String,
    /// The cause and the remedy, if it failed.
    pub error: Option<SetupError>,
}

/// Sets up a private network. Returns its steps in order, up to the first one that fails.
pub fn check_network() -> Vec<NetworkStep> {
    let error = try_private_network(&helper::path()).err();
    let is_root = nix::unistd::geteuid().is_root();
    let steps = Step::ALL.iter().filter_map(|&step| {
        let is_reached = error.as_ref().is_none_or(|error| step <= error.step());
        let error = error.clone().filter(|error| step == error.step());
        // Root needs no user namespace, unless it lacks CAP_SYS_ADMIN.
        let is_needed = !is_root || error.is_some() || !matches!(step, Step::UserNamespace | Step::IdMap);
        (is_reached && is_needed).then(|| NetworkStep {
            step: step.to_string(),
            error,
        })
    });
    steps.collect()
}
