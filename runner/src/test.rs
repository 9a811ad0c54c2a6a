//! A test with every name and default resolved.

use std::collections::BTreeSet;
use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tribunal_checker::Consistency;
use tribunal_history::FaultKind;
use tribunal_workload::definition::{GeneratorContext, Protocol};
use tribunal_workload::{Generator, Lane, RegisterSettings};
use tribunal_world_process::system::file::ClientKind;
use tribunal_world_process::{DiskMode, System, SystemFile};
use tribunal_world_simulation::swarm;

use crate::client::SystemClient;
use crate::extensions::Extensions;
use crate::nemesis::Composition;
use crate::plan::{Simulated, shell_word};
use crate::program::program;
use crate::{Check, ClientFactory, Fault, Plan, Registry, SystemUnderTest, Workload};

/// Number of members that a cluster of processes grows to: two of five may fail.
const GROWN_TO: u16 = 5;

/// Number of spare nodes if the cluster starts with [`GROWN_TO`] members or more.
const SPARES_MIN: u16 = 2;

/// A test that is ready to run: a system, a workload, checks, faults and settings. Start with [`Test::builder`].
#[derive(Clone)]
pub struct Test {
    /// The numbers and switches.
    pub(crate) plan: Plan<(), ()>,
    pub(crate) backend: Backend,
    pub(crate) workload: Arc<dyn Workload>,
    /// At least one check; the workload's own comes first.
    pub(crate) checks: Vec<Arc<dyn Check>>,
    pub(crate) client: Arc<dyn ClientFactory>,
    /// The faults that the schedule has by name, in addition to the kinds in the plan.
    pub(crate) faults: Vec<Arc<dyn Fault>>,
    /// How the faults overlap, what they avoid, and their order.
    pub(crate) composition: Composition,
    /// What the system file adds to the test.
    pub(crate) extensions: Extensions,
    /// The command that repeats the test, if it is not `tribunal run`.
    pub(crate) repeat_command: Option<String>,
}

/// The place where the cluster runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Backend {
    /// Real processes.
    Process(System),
    /// The bundled store in virtual time.
    Simulation(Box<Simulated>),
    /// Processes that were written for Maelstrom, on a network of messages.
    Maelstrom(Box<tribunal_world_maelstrom::Config>),
}

impl From<&Plan> for Test {
    fn from(plan: &Plan) -> Self {
        let backend = Backend::from(plan.defendant.clone());
        let check = Registry::default().checks().get(plan.workload.specification());
        Self {
            plan: plan.clone().with((), ()),
            workload: Arc::new(plan.workload),
            checks: vec![check.expect("every built-in workload has a specification")],
            client: Arc::new(SystemClient(backend.protocol())),
            backend,
            faults: Vec::new(),
            composition: Composition::default(),
            extensions: Extensions::default(),
            repeat_command: None,
        }
    }
}

impl fmt::Debug for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Test")
            .field("settings", &self.plan.config)
            .finish_non_exhaustive()
    }
}

impl Test {
    /// Returns the seed, from which all faults and requests derive.
    pub fn seed(&self) -> u64 {
        self.plan.seed
    }

    /// Returns the length of the phase under faults.
    pub fn time_limit(&self) -> Duration {
        self.plan.time_limit
    }

    /// Returns the place where the cluster runs.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Returns the command that runs this test again, with its seed.
    pub fn command(&self) -> String {
        self.repeat_command.clone().unwrap_or_else(|| {
            let flags = self
                .plan
                .given
                .iter()
                // A flag that was given several times has a line for each value.
                .flat_map(|(flag, value)| {
                    value
                        .split('\n')
                        .map(move |value| format!(" --{flag} {}", shell_word(value)))
                });
            format!("{} run{}", program(), flags.collect::<String>())
        })
    }

    /// Returns the same test as plain data, or `None` if it has parts that are not built in.
    pub fn to_plan(&self) -> Option<Plan> {
        let system = match self.backend.clone() {
            Backend::Process(system) => SystemUnderTest::Process(system),
            Backend::Simulation(simulated) => SystemUnderTest::Simulation(simulated),
            Backend::Maelstrom(_) => return None,
        };
        let name = self.workload.name();
        let workload = name.parse().ok().filter(|_| {
            self.faults.is_empty() && self.composition.triggers.is_empty() && self.extensions.is_empty_for(name)
        })?;
        let mut plan = self.plan.clone().with(workload, system);
        if self.composition.changes_schedule() {
            plan.faults = Some(self.schedule());
        }
        Some(plan)
    }

    /// Returns the number of clients of the whole run: those of the workload, and one for each node in each of the two
    /// phases after the heal.
    pub(crate) fn client_count(&self) -> u32 {
        self.plan.clients + self.nodes_max() * 2
    }

    /// Returns how many nodes can become members in addition to the first ones.
    pub(crate) fn spares(&self) -> u16 {
        match self.backend {
            Backend::Simulation(_) => swarm::spares(self.plan.seed, self.plan.nodes),
            _ if !self.plan.kinds.contains(&FaultKind::MemberGrow) => 0,
            _ => match GROWN_TO.saturating_sub(self.plan.nodes) {
                0 => SPARES_MIN,
                spares => spares,
            },
        }
    }

    /// Returns the largest number of members at a time.
    pub(crate) fn nodes_max(&self) -> u32 {
        u32::from(self.plan.nodes) + u32::from(self.spares())
    }

    /// Returns true if the nodes make snapshots and purge their logs in this run.
    pub(crate) fn shortens_logs(&self) -> bool {
        let is_bundled = matches!(self.backend, Backend::Process(System::Builtin(_)));
        is_bundled && (self.plan.snapshots.count.is_some() || self.plan.kinds.contains(&FaultKind::Snapshot))
    }

    /// Returns the specification of the workload's own check, which can follow operations while they arrive.
    pub(crate) fn specification(&self) -> Option<&str> {
        self.checks.first()?.specification()
    }

    /// Returns true if the system guarantees a model under which a read need not show the latest writes.
    pub(crate) fn allows_stale_reads(&self) -> bool {
        let real_time = [Consistency::Linearizable, Consistency::StrongSnapshotIsolation];
        let model = self.plan.check.consistency;
        model.is_some_and(|model| !real_time.iter().any(|strong| model.implies(*strong)))
    }

    /// Returns the names of the faults that are not built-in kinds.
    pub(crate) fn fault_names(&self) -> Vec<&str> {
        self.faults.iter().map(|fault| fault.name()).collect()
    }

    /// Returns the generator of a client's operations.
    pub(crate) fn generator(&self, settings: RegisterSettings, lane: Lane) -> Box<dyn Generator> {
        let mut context = GeneratorContext::new(self.client.protocol(), lane, settings);
        context.functions = self.backend.functions(self.workload.name()).cloned();
        context.is_simulated = self.backend.is_simulated();
        context.allows_stale_reads = self.allows_stale_reads();
        if self.backend.is_running() {
            // Nodes that were not started for this run may hold keys of another one.
            context.key_prefix = format!("{}-{}/", self.plan.started, self.plan.seed);
        }
        self.workload.generator(&context)
    }

    /// Returns the indices of the operations that client `number` may issue, or `None` if it may issue all.
    pub(crate) fn kept_of(&self, number: u32) -> Option<BTreeSet<u32>> {
        let kept = self.backend.simulated()?.kept.as_ref()?;
        Some(kept.get(&number).into_iter().flatten().copied().collect())
    }
}

impl From<SystemUnderTest> for Backend {
    fn from(system: SystemUnderTest) -> Self {
        match system {
            SystemUnderTest::Process(system) => Self::Process(system),
            SystemUnderTest::Simulation(simulated) => Self::Simulation(simulated),
        }
    }
}

impl Backend {
    /// Returns the name and version of the system.
    pub fn title(&self) -> String {
        match self {
            Self::Process(system) => format!("{} {}", system.name(), system.version()).trim_end().to_owned(),
            Self::Simulation(_) => format!("builtin {} in simulation", env!("CARGO_PKG_VERSION")),
            Self::Maelstrom(config) => config.program.display().to_string(),
        }
    }

    /// Returns the system, if the process world runs it.
    pub(crate) fn system(&self) -> Option<&System> {
        match self {
            Self::Process(system) => Some(system),
            _ => None,
        }
    }

    /// Returns the settings that only simulated runs have.
    pub(crate) fn simulated(&self) -> Option<&Simulated> {
        match self {
            Self::Simulation(simulated) => Some(simulated),
            _ => None,
        }
    }

    pub(crate) fn is_simulated(&self) -> bool {
        self.simulated().is_some()
    }

    /// Returns the path of the system's program, if it has one of its own.
    pub(crate) fn program(&self) -> Option<&Path> {
        match self {
            Self::Maelstrom(config) => Some(&config.program),
            _ => self.system().map(System::program),
        }
    }

    pub(crate) fn is_maelstrom(&self) -> bool {
        matches!(self, Self::Maelstrom(_))
    }

    /// Returns true if the nodes can list all that they hold, so that replicas can be compared.
    pub(crate) fn compares_replicas(&self) -> bool {
        self.file().is_none() && !self.is_maelstrom()
    }

    /// Returns the system file that describes the system, if there is one.
    pub(crate) fn file(&self) -> Option<&SystemFile> {
        self.system()?.file()
    }

    /// Returns true if the nodes are already running, so that they outlive the run.
    pub(crate) fn is_running(&self) -> bool {
        self.system().is_some_and(System::is_running)
    }

    /// Returns the protocol of the system's own client.
    pub(crate) fn protocol(&self) -> Protocol {
        match self.file().map(|file| &file.client) {
            Some(ClientKind::Command(..)) => Protocol::Messages,
            _ => Protocol::Etcd,
        }
    }

    /// Returns the functions that the system file lists for a workload.
    pub(crate) fn functions(&self, workload: &str) -> Option<&BTreeSet<String>> {
        self.file()?.functions().get(&workload.parse().ok()?)
    }

    /// Returns true if the nodes lose unsynced writes without the help of a volatile file system.
    pub(crate) fn has_volatile_disks(&self) -> bool {
        match self {
            Self::Process(System::Builtin(builtin)) => builtin.disk == DiskMode::Volatile,
            _ => self.is_simulated(),
        }
    }

    /// Describes what a kill does to unsynced writes. `own_disks` is true if the nodes have volatile disks.
    pub(crate) fn disk(&self, own_disks: bool) -> &'static str {
        match self {
            Self::Simulation(_) => "simulated: a kill cuts the power, so unsynced writes are lost, torn or reordered",
            _ if own_disks => {
                "volatile: a kill loses unsynced writes. The disk cannot see sync(2) and syncfs(2), so test a store \
                 that relies on them with --disk real"
            }
            _ if self.has_volatile_disks() => "volatile: a kill loses unsynced writes",
            _ if self.is_running() => "unknown: Tribunal did not start these nodes",
            _ => "real: unsynced writes survive SIGKILL in the page cache, so durability was not tested",
        }
    }
}
