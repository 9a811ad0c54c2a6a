//! The plan of a run: every setting resolved, and everything random derived from the seed.

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::time::Duration;

pub use tribunal_reports::shell_word;

use tribunal_history::{Environment, FaultKind, Schedule};
use tribunal_store::defect::Defects;
use tribunal_store::points;
use tribunal_workload::{Generator, Lane, Lie, MessageSettings, Messages, RegisterSettings, Workload};

use super::pauses;
use super::program::program;
use tribunal_world_process::system::file::ClientKind;
use tribunal_world_process::{DiskMode, Snapshots, System, SystemFile};
use tribunal_world_simulation::swarm;

/// Number of members that a cluster of processes grows to: two of five may fail.
const GROWN_TO: u16 = 5;

/// Number of spare nodes if the cluster starts with [`GROWN_TO`] members or more.
const SPARES_MIN: u16 = 2;

/// The plan of a run: all settings that decide what it does.
#[derive(Clone, Debug)]
pub struct Plan {
    /// Folder that run directories are made in.
    pub runs_dir: PathBuf,
    /// Name of the campaign: the folder between `runs_dir` and the run.
    pub name: String,
    /// The seed, from which everything random derives.
    pub seed: u64,
    /// The system under test, in its world.
    pub defendant: SystemUnderTest,
    /// Number of nodes that the cluster starts with.
    pub nodes: u16,
    /// The workload of the clients.
    pub workload: Workload,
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

// The former name. Variants cannot be imported through a deprecated type alias.
#[doc(hidden)]
pub use SystemUnderTest as Defendant;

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
    /// Returns the name and version of the system, for people.
    pub fn title(&self) -> String {
        match self {
            Self::Process(system) => format!("{} {}", system.name(), system.version()).trim_end().to_owned(),
            Self::Simulation(_) => format!("builtin {} in simulation", env!("CARGO_PKG_VERSION")),
        }
    }

    /// Returns the path of the system's program, if it has one of its own.
    pub fn program(&self) -> Option<&Path> {
        match self {
            Self::Process(system) => Some(system.program()),
            Self::Simulation(_) => None,
        }
    }

    /// Describes the disks of a run, for people. `own_disks` is [`Plan::own_disks`].
    pub fn disk_of(&self, own_disks: bool) -> &'static str {
        match self {
            Self::Process(_) if own_disks => {
                "volatile: un-synced writes are lost with the process, in a file system in user space"
            }
            Self::Process(System::Builtin(builtin)) if builtin.disk == DiskMode::Volatile => {
                "volatile: un-synced writes are lost with the process"
            }
            Self::Process(system) if system.is_running() => "that of machines which we did not start",
            Self::Process(_) => {
                "real: un-synced writes survive SIGKILL in the page cache, so durability was not tested"
            }
            Self::Simulation(_) => {
                "simulated: a kill takes the power, and un-synced writes are lost, torn or reordered"
            }
        }
    }

    /// Like [`Self::disk_of`] for nodes without disks of their own.
    #[deprecated(note = "use `disk_of`")]
    pub fn disk(&self) -> &'static str {
        self.disk_of(false)
    }

    /// Returns true if the nodes run already, so that they outlive the run.
    pub fn is_running(&self) -> bool {
        matches!(self, Self::Process(system) if system.is_running())
    }

    /// Returns the system file that describes the system, if there is one.
    pub fn file(&self) -> Option<&SystemFile> {
        match self {
            Self::Process(system) => system.file(),
            Self::Simulation(_) => None,
        }
    }

    /// Returns true if the system runs in virtual time.
    pub fn is_simulated(&self) -> bool {
        matches!(self, Self::Simulation(_))
    }
}

impl Plan {
    /// Returns the number of clients of the whole run: those of the workload, and one for each node in each of the two
    /// phases after the heal.
    pub fn lanes(&self) -> u32 {
        self.clients + self.nodes_max() * 2
    }

    /// Returns how many nodes can become members besides the first ones.
    pub fn spares(&self) -> u16 {
        match self.defendant {
            SystemUnderTest::Simulation(_) => swarm::spares(self.seed, self.nodes),
            SystemUnderTest::Process(_) if !self.kinds.contains(&FaultKind::MemberGrow) => 0,
            SystemUnderTest::Process(_) => match GROWN_TO.saturating_sub(self.nodes) {
                0 => SPARES_MIN,
                spares => spares,
            },
        }
    }

    /// Returns true if the nodes make snapshots and purge their logs in this run.
    pub fn shortens_logs(&self) -> bool {
        let is_ours = matches!(self.defendant, SystemUnderTest::Process(System::Builtin(_)));
        is_ours && (self.snapshots.count.is_some() || self.kinds.contains(&FaultKind::Snapshot))
    }

    /// Returns the largest number of members at a time.
    pub fn nodes_max(&self) -> u32 {
        u32::from(self.nodes) + u32::from(self.spares())
    }

    /// Returns the settings that only simulated runs have.
    pub fn simulated(&self) -> Option<&Simulated> {
        match &self.defendant {
            SystemUnderTest::Simulation(simulated) => Some(simulated),
            SystemUnderTest::Process(_) => None,
        }
    }

    /// Returns the generator of a client's operations: requests of etcd's API, or messages if the system has a client
    /// of its own.
    pub fn generator(&self, settings: &RegisterSettings, lane: Lane) -> Box<dyn Generator> {
        let file = match &self.defendant {
            SystemUnderTest::Process(System::File(file)) => file,
            _ => return self.workload.generator(settings, lane),
        };
        let functions = file.functions().get(&self.workload).cloned();
        if let ClientKind::Etcd(_) = file.client {
            let mut settings = settings.clone();
            if functions.is_some_and(|functions| !functions.contains("cas")) {
                settings.mix.swaps = 0;
            }
            return self.workload.generator(&settings, lane);
        }
        let settings = MessageSettings {
            // Nodes that were not started for this run may hold keys of another one.
            prefix: match self.defendant.is_running() {
                true => format!("{}-{}/", self.started, self.seed),
                false => String::new(),
            },
            keys: settings.keys,
            functions,
        };
        Box::new(Messages::new(self.workload, settings, lane))
    }

    /// Returns the operations that client `number` may issue, by their index; `None` if it may issue all.
    pub fn kept_of(&self, number: u32) -> Option<BTreeSet<u32>> {
        let kept = self.simulated()?.kept.as_ref()?;
        Some(kept.get(&number).into_iter().flatten().copied().collect())
    }

    /// Returns the faults of the run: those of the plan, or else those that the seed draws.
    pub fn schedule(&self) -> Schedule {
        if let Some(schedule) = self.simulated().and_then(|simulated| simulated.schedule.clone()) {
            return schedule;
        }
        if let Some(schedule) = &self.faults {
            return schedule.clone();
        }
        let kinds = self.kinds.iter().copied().collect();
        let mut drawn = tribunal_nemesis::Plan::new(self.seed, self.nodes, kinds, self.time_limit);
        drawn.interval = self.interval;
        drawn.election_timeout_max = self.election * 2;
        drawn.spares = self.spares();
        if self.defendant.is_simulated() {
            let mix = swarm::faults(self.seed, &self.kinds);
            drawn.kinds = mix.kinds;
            drawn.tracks = mix.tracks;
            drawn.interval = self.interval.or(Some(mix.interval));
            let named =
                |points: &mut dyn Iterator<Item = &points::Point>| points.map(|point| point.name.to_owned()).collect();
            drawn.points = named(&mut points::ALL.iter());
            drawn.rare_points = named(&mut points::ALL.iter().filter(|point| point.is_rare));
            let faults = tribunal_nemesis::draw(&drawn);
            if !self.kinds.contains(&FaultKind::Compact) {
                return faults;
            }
            return tribunal_nemesis::together([faults, swarm::upkeep(self.seed, self.time_limit)]);
        }
        // Keeps the schedules of the usual faults independent of the other kinds.
        let is_usual = |kind: &FaultKind| ["kill", "pause", "partition", "membership"].contains(&kind.group());
        drawn.aims_at_restarted = !self.kinds.iter().all(is_usual);
        drawn.aims_at_single_links = true;
        if self.workload == Workload::Lease && drawn.kinds.remove(&FaultKind::Pause) {
            if drawn.kinds.is_empty() {
                return pauses::schedule(self.seed, self.nodes, self.time_limit);
            }
            // Other faults have no effect on a paused node, so they get the second half of the time.
            let half = self.time_limit / 2;
            drawn.time_limit = half;
            let mut others = tribunal_nemesis::draw(&drawn);
            for step in &mut others.steps {
                step.at_ms += half.as_millis() as u64;
            }
            return tribunal_nemesis::together([pauses::schedule(self.seed, self.nodes, half), others]);
        }
        // Membership changes run beside the other faults, not in turn with them.
        let (changes, others): (BTreeSet<FaultKind>, BTreeSet<FaultKind>) =
            drawn.kinds.iter().partition(|kind| kind.group() == "membership");
        if changes.is_empty() {
            return tribunal_nemesis::draw(&drawn);
        }
        drawn.aims_at_spares = drawn.spares > 0;
        let beside = tribunal_nemesis::Plan {
            kinds: changes,
            climbs: true,
            first_track: 1,
            ..drawn.clone()
        };
        drawn.kinds = others;
        tribunal_nemesis::together([&drawn, &beside].map(tribunal_nemesis::draw))
    }

    /// Returns the command that runs this plan again, with its seed.
    pub fn command(&self) -> String {
        let mut command = format!("{} run", program());
        for (flag, value) in &self.given {
            command.push_str(&format!(" --{flag} {}", shell_word(value)));
        }
        command
    }
}
