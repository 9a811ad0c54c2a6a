//! [`Plan`], the description of a run as plain data, and its conversions from and to a [`Test`].

use std::collections::{BTreeMap, BTreeSet};
use std::path::{Path, PathBuf};
use std::sync::Arc;
use std::time::Duration;

use anyhow::Context as _;
use tribunal_history::{FaultKind, Schedule};
pub use tribunal_reports::shell_word;
use tribunal_workload::{ClientIndex, Generator, Lie, RegisterSettings, Workload};
use tribunal_world_process::{Snapshots, System, SystemFile};

// Variants cannot be imported through a type alias.
pub use self::SystemUnderTest as Defendant;
use crate::backend::process::compacts_raft_logs;
pub use crate::backend::simulation::Simulated;
use crate::backend::{Backend, Test};
use crate::config::client::SystemClient;
use crate::config::extensions::Extensions;
use crate::config::spec::{
    CheckSpec, ClientLimits, ClientSpec, ClusterSpec, ExplicitlyRequested, NemesisSpec, PileUpSpec, RunRecord, RunSpec,
};
use crate::config::{Registry, RunConfig};

/// The plan of a run: all settings that decide what it does. It converts into a [`Test`].
#[derive(Clone, Debug)]
pub struct Plan<W = Workload, S = SystemUnderTest> {
    /// The directory that holds the runs.
    pub runs_dir: PathBuf,
    /// The subdirectory of `runs_dir` for this run.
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
    /// Minimum number of operations that must succeed for the run to count as a test.
    pub ok_min: u64,
    /// Budgets of the checker.
    pub check: tribunal_checker::Options,
    /// True if errors are injected into a valid history, to measure how many would be detected.
    pub sensitivity: bool,
    /// True if nodes that are processes have disks of their own, which can lose writes and fail.
    pub own_disks: bool,
    /// Another version of the system, for the fault `upgrade`.
    pub upgrade_to: Option<System>,
    /// True if the data directories of the nodes are kept even if the run passes.
    pub keep_data: bool,
    /// True if a run on processes ends as soon as its history is certain to be invalid.
    pub fail_fast: bool,
    /// The false results that the clients record.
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

impl From<SystemUnderTest> for Backend {
    fn from(system: SystemUnderTest) -> Self {
        match system {
            SystemUnderTest::Process(system) => Self::Process(system),
            SystemUnderTest::Simulation(simulated) => Self::Simulation(simulated),
        }
    }
}

impl From<&Plan> for Test {
    fn from(plan: &Plan) -> Self {
        let backend = Backend::from(plan.defendant.clone());
        let registry = Registry::default();
        let system = backend.driver().traits();
        let simulated = plan.simulated();
        let check = registry.checks().get(plan.workload.specification());
        let schedule = simulated.and_then(|simulated| simulated.schedule.clone());
        let network = plan.config.get("network").and_then(|mode| mode.parse().ok());
        let spec = RunSpec {
            config: RunConfig {
                runs_dir: plan.runs_dir.clone(),
                name: plan.name.clone(),
                op_timeout: Some(plan.op_timeout),
                nemesis_interval: plan.interval,
                snapshot_count: plan.snapshots.count,
                snapshot_catchup_entries: plan.snapshots.catchup_entries,
                no_sensitivity: !plan.sensitivity,
                keep_data: plan.keep_data,
                fail_fast: plan.fail_fast,
                lie: plan.lie,
                ..RunConfig::default()
            },
            seed: plan.seed,
            time_limit: plan.time_limit,
            cluster: ClusterSpec {
                can_hold_syncs: false,
                nodes: plan.nodes,
                usual_nodes: plan.nodes,
                heartbeat: plan.heartbeat,
                election_timeout: plan.election,
                has_volatile_disks: plan.own_disks,
                network: network.unwrap_or_default(),
                upgrade_to: plan.upgrade_to.clone(),
            },
            clients: ClientSpec {
                roles: tribunal_workload::FunctionRoles::default(),
                pile_ups: PileUpSpec::default(),
                workload: Arc::new(plan.workload),
                factory: Arc::new(SystemClient(system.protocol)),
                count: plan.clients,
                keys: plan.keys,
                value_bytes: plan.value_bytes,
                rate: plan.rate,
                reads_followers: false,
                limits: ClientLimits::default(),
                kept_operations: simulated.and_then(|simulated| simulated.kept.clone()),
            },
            nemesis: NemesisSpec {
                fixed_schedule: schedule.or_else(|| plan.faults.clone()),
                ..NemesisSpec::new(registry.faults().clone(), plan.kinds.clone())
            },
            checks: CheckSpec {
                history: vec![check.expect("every built-in workload has a specification")],
                extensions: Extensions::default(),
                options: plan.check.clone(),
                extended_model: None,
                liveness_bound: plan.liveness_bound,
                stops_at_crash: plan.fail_fast,
                outlasts_crashes: false,
                ok_min: plan.ok_min,
            },
            record: RunRecord {
                argv: plan.argv.clone(),
                started: plan.started.clone(),
                flags: plan.config.clone(),
                changed_flags: plan.given.clone(),
                fault_list: plan.config.get("nemesis").cloned().unwrap_or_default(),
                command: None,
            },
            system,
            requested: ExplicitlyRequested::default(),
            unavailable: Vec::new(),
        };
        Self::from_spec(backend, spec)
    }
}

#[doc(hidden)]
impl Test {
    /// Returns the same test as plain data, or `None` if it has parts that are not built in.
    pub fn to_plan(&self) -> Option<Plan> {
        let spec = &self.spec.without_default_additions();
        let config = &spec.config;
        let nemesis = &spec.nemesis;
        let name = spec.clients.workload.name();
        if !nemesis.custom.is_empty() || !nemesis.triggers.is_empty() || !spec.checks.extensions.is_empty_for(name) {
            return None;
        }
        // A plan has no overlap or exclusions, so it carries their result.
        let is_composed = nemesis.overlap > 1 || !nemesis.exclusions.is_empty();
        let faults = is_composed.then(|| spec.schedule()).or(nemesis.fixed_schedule.clone());
        let (defendant, faults) = match self.backend.clone() {
            Backend::Process(_) if config.isolation.is_some() => return None,
            Backend::Process(system) => (SystemUnderTest::Process(system), faults),
            Backend::Simulation(simulated) => (SystemUnderTest::Simulation(simulated), None),
            Backend::Maelstrom(_) | Backend::Servers(_) => return None,
        };
        Some(Plan {
            runs_dir: config.runs_dir.clone(),
            name: config.name.clone(),
            seed: spec.seed,
            defendant,
            nodes: spec.cluster.nodes,
            workload: name.parse().ok()?,
            keys: spec.clients.keys,
            value_bytes: spec.clients.value_bytes,
            clients: spec.clients.count,
            rate: spec.clients.rate,
            time_limit: spec.time_limit,
            op_timeout: config.op_timeout(),
            kinds: nemesis.kinds.clone(),
            faults,
            interval: config.nemesis_interval,
            heartbeat: spec.cluster.heartbeat,
            election: spec.cluster.election_timeout,
            snapshots: config.snapshots(),
            liveness_bound: spec.checks.liveness_bound,
            ok_min: spec.checks.ok_min,
            check: spec.checks.options.clone(),
            sensitivity: !config.no_sensitivity,
            own_disks: spec.cluster.has_volatile_disks,
            upgrade_to: spec.cluster.upgrade_to.clone(),
            keep_data: config.keep_data,
            fail_fast: config.fail_fast,
            lie: config.lie,
            argv: spec.record.argv.clone(),
            config: spec.record.flags.clone(),
            given: spec.record.changed_flags.clone(),
            started: spec.record.started.clone(),
        })
    }
}

#[doc(hidden)]
impl RunConfig {
    pub fn plan(&self) -> anyhow::Result<Plan> {
        let test = self.test(&Registry::default())?;
        test.to_plan().context("the test has parts that a plan cannot describe")
    }
}

#[doc(hidden)]
impl SystemUnderTest {
    pub fn is_simulated(&self) -> bool {
        matches!(self, Self::Simulation(_))
    }

    pub fn title(&self) -> String {
        Backend::from(self.clone()).title()
    }

    pub fn program(&self) -> Option<&Path> {
        self.system().map(System::program)
    }

    pub fn disk_of(&self, own_disks: bool) -> &'static str {
        let disk = Backend::from(self.clone()).driver().traits().disk;
        disk.with_volatile_disks(own_disks).description()
    }

    #[deprecated(note = "use `disk_of`")]
    pub fn disk(&self) -> &'static str {
        self.disk_of(false)
    }

    pub fn is_running(&self) -> bool {
        self.system().is_some_and(System::is_running)
    }

    pub fn file(&self) -> Option<&SystemFile> {
        self.system()?.file()
    }

    fn system(&self) -> Option<&System> {
        match self {
            Self::Process(system) => Some(system),
            Self::Simulation(_) => None,
        }
    }
}

#[doc(hidden)]
impl Plan {
    pub fn simulated(&self) -> Option<&Simulated> {
        match &self.defendant {
            SystemUnderTest::Simulation(simulated) => Some(simulated),
            SystemUnderTest::Process(_) => None,
        }
    }

    pub fn schedule(&self) -> Schedule {
        Test::from(self).schedule()
    }

    pub fn command(&self) -> String {
        Test::from(self).command()
    }

    pub fn lanes(&self) -> u32 {
        Test::from(self).spec.total_clients()
    }

    pub fn spares(&self) -> u16 {
        Test::from(self).spec.spare_node_count()
    }

    pub fn shortens_logs(&self) -> bool {
        let system = self.defendant.system();
        system.is_some_and(|system| compacts_raft_logs(system, &Test::from(self).spec))
    }

    pub fn nodes_max(&self) -> u32 {
        Test::from(self).spec.nodes_max()
    }

    pub fn generator(&self, settings: &RegisterSettings, lane: ClientIndex) -> Box<dyn Generator> {
        Test::from(self).spec.generator(settings.clone(), lane)
    }

    pub fn kept_of(&self, number: u32) -> Option<BTreeSet<u32>> {
        Test::from(self).spec.clients.kept_operations_of(number)
    }
}
