//! The places where a cluster can run. Only this module knows which one a test has.
//!
//! Each backend describes itself with [`Capabilities`], and implements [`BackendDriver`] for the steps of a run that differ.

pub mod files;
pub mod fingerprint;
mod introduction;
mod maelstrom;
mod preflight;
pub mod process;
mod recording;
pub mod run;
mod servers;
#[cfg(feature = "bundled")]
pub mod simulation;
pub mod system_copy;
mod test;

use std::path::Path;

use futures_util::future::LocalBoxFuture;
use tribunal_history::{Report, Schedule};
use tribunal_reports::shell_word;
use tribunal_world_process::system::file::SystemFile;
use tribunal_world_process::{ClusterConfig, System};

pub use self::test::Test;
use crate::checks::agreement::MinimalRepro;
use crate::checks::observations::Observations;
use crate::config::capabilities::{Capabilities, SystemTraits};
use crate::config::extensions::Extensions;
use crate::config::settings::values::WorldName;
use crate::config::spec::{RunSpec, TestKind};
use crate::config::{Registry, RunConfig};
use crate::execution::ActiveRun;
use crate::output::RunError;
use crate::support::program::program;

/// The place where the cluster runs.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub enum Backend {
    /// Real processes.
    Process(System),
    /// The bundled store in virtual time.
    #[cfg(feature = "bundled")]
    Simulation(Box<simulation::Simulated>),
    /// Processes that were written for Maelstrom, on a network of messages.
    Maelstrom(Box<tribunal_world_maelstrom::Config>),
    /// Servers that are already running, as `--url` names them.
    Servers(servers::Servers),
}

impl Backend {
    /// Returns the name and version of the system.
    pub fn title(&self) -> String {
        self.driver().traits().title
    }

    /// Returns the backend that `--world` and `--system` name.
    #[cfg_attr(
        not(feature = "bundled"),
        expect(unused_variables, reason = "only a simulation needs the seed")
    )]
    pub(crate) fn from_config(config: &RunConfig, seed: u64) -> anyhow::Result<Self> {
        if !config.url.is_empty() {
            return Ok(Self::Servers(servers::Servers::new(config)?));
        }
        let system = process::parse_system(config)?;
        match config.world {
            WorldName::Process => Ok(Self::Process(system)),
            #[cfg(feature = "bundled")]
            WorldName::Simulation => Ok(Self::Simulation(Box::new(simulation::resolve_simulation_settings(
                &system, config, seed,
            )?))),
            #[cfg(not(feature = "bundled"))]
            WorldName::Simulation => anyhow::bail!("simulation needs the feature `bundled` of tribunal-runner"),
        }
    }

    pub fn system_file(&self) -> Option<&SystemFile> {
        match self {
            Self::Process(system) => system.file(),
            _ => None,
        }
    }

    pub fn driver(&self) -> &dyn BackendDriver {
        match self {
            Self::Process(system) => system,
            #[cfg(feature = "bundled")]
            Self::Simulation(simulated) => &**simulated,
            Self::Maelstrom(config) => &**config,
            Self::Servers(servers) => servers,
        }
    }
}

/// The steps of a run that depend on its backend, in the order in which they happen.
pub trait BackendDriver {
    /// Returns the kind of test that these settings have on this backend.
    fn kind(&self, config: &RunConfig) -> TestKind {
        TestKind::of_real_nodes(config)
    }

    /// Returns the facts about the system that do not depend on the machine.
    fn traits(&self) -> SystemTraits;

    /// Fills settings that the user left out from the system file, registers its workloads and faults, and returns its
    /// other extensions.
    fn apply_system_file(&self, _config: &mut RunConfig, _registry: &mut Registry) -> anyhow::Result<Extensions> {
        Ok(Extensions::default())
    }

    /// Finds out what the backend can do for this request on this machine.
    fn probe(&self, config: &RunConfig, seed: u64) -> anyhow::Result<Capabilities>;

    /// Writes the files that must be in the run directory before the cluster starts.
    fn prepare(&self, _spec: &RunSpec, _dir: &Path, _schedule: &Schedule) -> Result<(), RunError> {
        Ok(())
    }

    /// Starts the cluster in real time, runs the phases, and stops it.
    fn run_cluster<'a>(&'a self, run: ActiveRun<'a>) -> LocalBoxFuture<'a, Observations>;

    /// Returns true if two runs at the same time would get in each other's way.
    fn runs_collide(&self) -> bool {
        false
    }

    /// Checks that the backend can have the nodes of a crash test.
    fn require_crash_test(&self, _nodes: Option<u16>) -> anyhow::Result<()> {
        anyhow::bail!(
            "a crash test needs a real process that Tribunal starts; pass a system file to `tribunal crash-test`"
        )
    }

    /// Returns the configuration of a crash test's nodes in `dir`. Removes the system's `options` if they cannot apply.
    fn crash_test_cluster(
        &self,
        _spec: &RunSpec,
        _options: &mut Vec<String>,
        _dir: &Path,
    ) -> anyhow::Result<ClusterConfig> {
        anyhow::bail!("this backend has no recording disks")
    }

    /// Looks for the request that made the replicas diverge, if they did.
    fn narrow<'a>(&'a self, _run: ActiveRun<'a>, _seen: &'a Observations) -> LocalBoxFuture<'a, Option<MinimalRepro>> {
        Box::pin(async { None })
    }

    /// Returns the name of the run in `dir`, and the commands that repeat it.
    fn name_and_commands(&self, spec: &RunSpec, dir: &Path) -> (String, Vec<String>);

    /// Adds the backend's own files to the directory of a finished run.
    fn attach(&self, _spec: &RunSpec, _dir: &Path, _report: &Report, _seen: &Observations) -> Result<(), RunError> {
        Ok(())
    }
}

/// Returns the last component of the path of a run directory.
fn directory_name(dir: &Path) -> String {
    dir.file_name().unwrap_or_default().to_string_lossy().into_owned()
}

/// Returns a command such as `tribunal check DIR`.
fn command_for_run_dir(subcommand: &str, dir: &Path) -> String {
    format!("{} {subcommand} {}", program(), shell_word(&dir.display().to_string()))
}

/// The error for triggers on a backend that cannot observe its nodes.
const NO_TRIGGERS: &str = "triggers need processes that Tribunal starts; in simulation, use --nemesis crash-at-point";
