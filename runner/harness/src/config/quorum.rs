//! The settings of the probes that test whether writes commit only on a quorum.

use std::time::Duration;

use itertools::Itertools as _;

use super::Registry;

/// The shortest time for which a run's probes keep writing. It exceeds one second, which is a common timeout for replicas.
pub(crate) const SILENCE_MIN: Duration = Duration::from_millis(1_500);

/// The time that a budget sets aside for the probes of a run.
pub const PROBE_TIME: Duration = Duration::from_secs(15);

/// The values of `--quorum`. The second includes the first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, clap::ValueEnum, serde::Serialize)]
#[serde(rename_all = "lowercase")]
pub enum QuorumPromise {
    Replicated,
    Durable,
}

impl QuorumPromise {
    pub(crate) const ALL: [Self; 2] = [Self::Replicated, Self::Durable];

    pub fn name(self) -> &'static str {
        match self {
            Self::Replicated => "replicated",
            Self::Durable => "durable",
        }
    }

    /// Returns what a majority must do with a write.
    pub(crate) fn verb(self) -> &'static str {
        match self {
            Self::Replicated => "receive",
            Self::Durable => "sync",
        }
    }
}

/// What `tribunal quorum` adds to a run.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum QuorumExperiment {
    /// Finds the fewest nodes for both promises. Each set of nodes gets writes for `silence`.
    Measure { silence: Duration },
    /// Checks only the declared promise in the same way, with the writes of a further workload.
    Confirm { silence: Duration },
    /// Restarts each majority alone.
    Recall,
}

/// Returns the workloads that can be used, the best first. A recall must also find each value in a read.
pub fn suitable_workloads(experiment: Option<QuorumExperiment>) -> Vec<String> {
    let registry = Registry::default();
    let ranked = registry.workloads().iter().filter_map(|workload| {
        let profile = workload.profile();
        let is_suitable = experiment != Some(QuorumExperiment::Recall) || profile.reads.shows_each_write();
        Some((profile.quorum_rank.filter(|_| is_suitable)?, workload.name().to_owned()))
    });
    ranked.sorted().map(|(_, name)| name).collect()
}
