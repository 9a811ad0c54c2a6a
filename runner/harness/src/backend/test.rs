//! A test that is ready to run, and the steps that turn a [`RunConfig`] into one.

use std::fmt;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use tribunal_history::Schedule;
use tribunal_world_process::NetworkMode;

use crate::backend::Backend;
use crate::checks::history::CheckedHistory;
use crate::checks::run::FinishedRun;
use crate::config::nemesis::tables::SequenceFile;
use crate::config::resolve::{CallerOptions, RunRequest, crash_test, resolve};
use crate::config::settings::draw_seed;
use crate::config::spec::RunSpec;
use crate::config::{Registry, RunConfig};
use crate::execution::triggers::CrashPointHistory;
use crate::output::{Sources, TestResults, report};
use crate::support::STAMP;

/// A test that is ready to run: a system, a workload, checks, faults and settings.
#[derive(Clone)]
pub struct Test {
    pub backend: Backend,
    pub spec: Arc<RunSpec>,
    /// The crash points that related tests have tried; `None` for a test that stands alone.
    pub crash_points: Option<CrashPointHistory>,
}

impl RunConfig {
    /// Resolves the settings, with the names in `registry`.
    ///
    /// # Errors
    /// Returns an error if a name is unknown, or if the settings do not fit together.
    pub fn test(&self, registry: &Registry) -> anyhow::Result<Test> {
        Test::new(self, registry, &CallerOptions::default())
    }
}

impl Test {
    /// Creates the test that `config` describes.
    pub fn new(config: &RunConfig, registry: &Registry, selection: &CallerOptions) -> anyhow::Result<Self> {
        let seed = config.seed.map_or_else(draw_seed, Ok)?;
        Self::resolve_on_backend(Backend::from_config(config, seed)?, config, seed, registry, selection)
    }

    /// Gathers everything that depends on files, the machine or the time, so that [`resolve`] itself can be pure.
    pub fn resolve_on_backend(
        backend: Backend,
        config: &RunConfig,
        seed: u64,
        registry: &Registry,
        selection: &CallerOptions,
    ) -> anyhow::Result<Self> {
        let mut config = config.clone();
        let mut registry = registry.clone();
        let mut selection = selection.clone();

        if config.crash_test {
            // This comes first, or the error would blame a setting that the user has not made.
            backend.driver().require_crash_test(config.nodes)?;
            selection
                .command
                .get_or_insert_with(|| crash_test::repeat_command(&config.with_seed(seed)));
            crash_test::restrict_settings(&mut config, &backend.driver().traits())?;
        }

        let extensions = backend.driver().apply_system_file(&mut config, &mut registry)?;
        let mut capabilities = backend.driver().probe(&config, seed)?;
        if config.crash_test && config.nodes > Some(1) {
            capabilities.defaults.time_limit = crash_test::CLUSTER_TIME_LIMIT;
        }

        // `--nemesis` is either a list of faults or the path of one sequence file.
        let is_sequence_file = |name: &&str| name.to_ascii_lowercase().ends_with(".toml") && !name.contains(',');
        let sequence_file = config.nemesis.as_deref().map(str::trim).filter(is_sequence_file);
        let request = RunRequest {
            kind: backend.driver().kind(&config),
            sequence_file: sequence_file
                .map(|path| SequenceFile::load(path.as_ref()))
                .transpose()?,
            config,
            selection: &selection,
            extensions,
            seed,
            argv: std::env::args()
                .map(|word| tribunal_clients::without_secrets(&word))
                .collect(),
            started: jiff::Timestamp::now().strftime(STAMP).to_string(),
        };
        let test = Self::from_spec(backend, resolve(request, capabilities, &registry)?);

        // A simulation runs from its own record, so that a later replay matches it exactly.
        #[cfg(feature = "bundled")]
        let test = test.into_replayable()?;
        Ok(test)
    }

    pub(crate) fn from_spec(backend: Backend, spec: RunSpec) -> Self {
        Self {
            backend,
            spec: Arc::new(spec),
            crash_points: None,
        }
    }

    /// Returns another test on the same backend.
    pub fn with_spec(&self, spec: RunSpec) -> Self {
        Self::from_spec(self.backend.clone(), spec)
    }

    /// Evaluates the run in `dir`.
    pub(crate) fn evaluate(&self, dir: &Path, finished: FinishedRun<'_>, checked: CheckedHistory<'_>) -> TestResults {
        let (name, commands) = self.backend.driver().name_and_commands(finished.spec, dir);
        report::evaluate_run(finished, checked, name, commands, self.report_sources().node_names)
    }

    /// Returns what each report of this test draws on.
    pub(crate) fn report_sources(&self) -> Sources<'_> {
        let file = self.backend.system_file();
        let compose = file.and_then(|file| file.compose.as_ref());
        Sources {
            file,
            node_names: compose.map_or(&[][..], |compose| &compose.services),
            real_nodes: None,
            cluster: None,
            is_live: false,
        }
    }

    /// Returns the seed, from which all faults and requests derive.
    pub fn seed(&self) -> u64 {
        self.spec.seed
    }

    /// Returns the length of the phase under faults.
    pub fn time_limit(&self) -> Duration {
        self.spec.time_limit
    }

    /// Returns the place where the cluster runs.
    pub fn backend(&self) -> &Backend {
        &self.backend
    }

    /// Returns the network between the nodes.
    pub fn network(&self) -> NetworkMode {
        self.spec.cluster.network
    }

    /// Returns true if the test runs in virtual time, on the calling thread, and can be replayed exactly.
    pub fn has_virtual_time(&self) -> bool {
        self.spec.kind.is_simulated()
    }

    /// Returns the faults that the test injects, apart from those that triggers start.
    pub fn schedule(&self) -> Schedule {
        self.spec.schedule()
    }

    /// Returns the command that runs this test again, with its seed.
    pub fn command(&self) -> String {
        self.spec.record.command()
    }
}

impl fmt::Debug for Test {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Test")
            .field("settings", &self.spec.record.flags)
            .finish_non_exhaustive()
    }
}
