//! The plan of a run: its resolved settings as plain data, which campaigns and shrinking can change and record.

use std::collections::{BTreeMap, BTreeSet};
use std::path::PathBuf;
use std::time::Duration;

pub use tribunal_reports::shell_word;

use tribunal_history::{Environment, FaultKind, Schedule};
use tribunal_store::defect::Defects;
use tribunal_workload::{Lie, Workload};
use tribunal_world_process::{Snapshots, System};

use crate::Test;

/// The plan of a run: all settings that decide what it does. It converts into a [`Test`].
///
/// By default it names a built-in workload and system. A [`Test`] keeps both as trait objects beside a `Plan<(), ()>`.
#[derive(Clone, Debug)]
pub struct Plan<W = Workload, S = SystemUnderTest> {
    /// Folder that run directories are made in.
    pub runs_dir: PathBuf,
    /// Name of the campaign: the folder between `runs_dir` and the run.
    pub name: String,
    /// The seed, from which everything random derives.
    pub seed: u64,
    /// The system under test, in its world.
    pub defendant: S,
    /// Number of nodes that the cluster starts with.
    pub nodes: u16,
    /// The workload of the clients.
    pub workload: W,
    /// Number of keys that the workload uses.
    pub keys: u32,
    /// Length of the longest values, in bytes; 0 for no longer than it takes to make them unique.
    pub value_bytes: u32,
    /// Number of concurrent clients, spread over the nodes.
    pub clients: u32,
    /// Operations per second of all clients together.
    pub rate: f64,
    /// Length of the safety phase.
    pub time_limit: Duration,
    /// Time after which a client gives an operation up as indeterminate.
    pub op_timeout: Duration,
    /// The kinds of faults to inject; empty for a run without a nemesis.
    pub kinds: BTreeSet<FaultKind>,
    /// The faults of a run on processes; drawn from the seed if absent.
    pub faults: Option<Schedule>,
    /// Mean time between the starts of two faults; derived from the time limit if absent.
    pub interval: Option<Duration>,
    /// Raft's heartbeat interval.
    pub heartbeat: Duration,
    /// Raft's election timeout; the random timers are between it and twice that.
    pub election: Duration,
    /// When nodes that are processes make snapshots and purge their logs.
    pub snapshots: Snapshots,
    /// Time within which every node must serve again after the heal.
    pub liveness_bound: Duration,
    /// Least number of operations that must end ok for the run to count as a test.
    pub ok_min: u64,
    /// Budgets of the checker.
    pub check: tribunal_checker::Options,
    /// True if errors are injected into a valid history, to measure how many would be detected.
    pub sensitivity: bool,
    /// True if nodes that are processes have disks of their own, which can lose writes and fail.
    pub own_disks: bool,
    /// Another version of the system, for the fault `upgrade`.
    pub upgrade_to: Option<System>,
    /// True if the data folders of the nodes are kept even if the run passes.
    pub keep_data: bool,
    /// True if a run on processes ends as soon as its history is certain to be invalid.
    pub fail_fast: bool,
    /// The false answers that the clients record.
    pub lie: Option<Lie>,
    /// The command line, word by word.
    pub argv: Vec<String>,
    /// Every setting by the name of its flag, so that the run can be repeated.
    pub config: BTreeMap<String, String>,
    /// The settings in `config` that differ from the defaults.
    pub given: BTreeMap<String, String>,
    /// Start time of the run, UTC, ISO 8601.
    pub started: String,
}

/// The system under test and its world.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum SystemUnderTest {
    /// A system whose nodes are real processes.
    Process(System),
    /// The bundled store in virtual time.
    Simulation(Box<Simulated>),
}

#[doc(hidden)]
pub use crate::compat::Defendant;

/// The settings that only simulated runs have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Simulated {
    /// The planted bugs.
    pub defects: Defects,
    /// How the world behaves without any fault.
    pub weather: Environment,
    /// See [`tribunal_history::SimulatedPlan::kept`].
    pub kept: Option<BTreeMap<u32, Vec<u32>>>,
    /// The faults, if they are not those that the seed draws.
    pub schedule: Option<Schedule>,
    /// True if the flags and the seed reproduce the run; otherwise its record is needed (see [`super::record`]).
    pub is_drawn: bool,
}

impl SystemUnderTest {
    /// Returns true if the system runs in virtual time.
    pub fn is_simulated(&self) -> bool {
        matches!(self, Self::Simulation(_))
    }
}

impl<W, S> Plan<W, S> {
    /// Returns the same settings for another workload and system.
    pub(crate) fn with<V, T>(self, workload: V, system: T) -> Plan<V, T> {
        Plan {
            workload,
            defendant: system,
            runs_dir: self.runs_dir,
            name: self.name,
            seed: self.seed,
            nodes: self.nodes,
            keys: self.keys,
            value_bytes: self.value_bytes,
            clients: self.clients,
            rate: self.rate,
            time_limit: self.time_limit,
            op_timeout: self.op_timeout,
            kinds: self.kinds,
            faults: self.faults,
            interval: self.interval,
            heartbeat: self.heartbeat,
            election: self.election,
            snapshots: self.snapshots,
            liveness_bound: self.liveness_bound,
            ok_min: self.ok_min,
            check: self.check,
            sensitivity: self.sensitivity,
            own_disks: self.own_disks,
            upgrade_to: self.upgrade_to,
            keep_data: self.keep_data,
            fail_fast: self.fail_fast,
            lie: self.lie,
            argv: self.argv,
            config: self.config,
            given: self.given,
            started: self.started,
        }
    }
}

impl Plan {
    /// Returns the settings that only simulated runs have.
    pub fn simulated(&self) -> Option<&Simulated> {
        match &self.defendant {
            SystemUnderTest::Simulation(simulated) => Some(simulated),
            SystemUnderTest::Process(_) => None,
        }
    }

    /// Returns the faults of the run: those of the plan, or else those that the seed draws.
    pub fn schedule(&self) -> Schedule {
        Test::from(self).schedule()
    }

    /// Returns the command that runs this plan again, with its seed.
    pub fn command(&self) -> String {
        Test::from(self).command()
    }
}
