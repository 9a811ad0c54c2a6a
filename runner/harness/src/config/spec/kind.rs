//! The three kinds of test.

use tribunal_history::Schedule;
use tribunal_workload::Mix;

use super::RunSpec;
use crate::config::RunConfig;

/// The way in which a test exercises its system.
#[derive(Clone, Copy, Debug)]
pub enum TestKind {
    /// Real nodes serve a workload under faults, in real time.
    Live,
    /// Real nodes recover from the states in which a power failure could leave their disks.
    Crash,
    /// The bundled store runs in virtual time. The run is a function of its seed.
    Simulated(&'static SeededChoices),
}

/// The parts of a simulation that its seed chooses, and for which a real run has fixed rules.
#[derive(Debug)]
pub struct SeededChoices {
    pub schedule: fn(&RunSpec) -> Schedule,
    /// Returns the number of nodes that can join, for a seed and a number of members.
    pub spares: fn(u64, u16) -> u16,
    /// Returns the mix of operations, for a seed and the number of a client.
    pub client_mix: fn(u64, u32) -> Mix,
}

impl TestKind {
    /// Returns the kind of a test on real nodes.
    pub fn of_real_nodes(config: &RunConfig) -> Self {
        if config.crash_test { Self::Crash } else { Self::Live }
    }

    pub fn is_live(self) -> bool {
        matches!(self, Self::Live)
    }

    pub fn is_crash(self) -> bool {
        matches!(self, Self::Crash)
    }

    pub fn is_simulated(self) -> bool {
        matches!(self, Self::Simulated(_))
    }
}
