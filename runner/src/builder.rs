//! Builds and runs a test from Rust.

use std::ffi::{OsStr, OsString};
use std::path::{Path, PathBuf};
use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Report, Schedule};
use tribunal_reports::shell_word;
use tribunal_workload::definition::Workload;
use tribunal_world_process::helper;

use tribunal_harness::backend;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::settings::draw_seed;
use tribunal_harness::config::{Check, ClientFactory, Fault, Registry, RunConfig};

use crate::run::run_quietly;

/// The environment variable that sets the seed of tests that have none.
const SEED_VARIABLE: &str = "TRIBUNAL_SEED";

/// Builds a [`Test`]. Settings have the names and defaults of the flags of `tribunal run`, and are validated by
/// [`TestBuilder::build`].
#[derive(Clone, Debug, Default)]
#[must_use]
pub struct TestBuilder {
    flags: Vec<OsString>,
    registry: Registry,
    selection: CallerOptions,
}

impl TestBuilder {
    /// Sets the system under test: the path of a system file, `builtin`, `etcd`, or a shipped system.
    pub fn system(self, system: impl AsRef<OsStr>) -> Self {
        self.set("system", system)
    }

    /// Registers a workload and runs it. To run a registered one, use `set("workload", name)`.
    pub fn workload(mut self, workload: impl Workload) -> Self {
        let name = workload.name().to_owned();
        self.registry.add_workload(workload);
        self.set("workload", name)
    }

    /// Registers a check and applies it, in addition to the workload's own check and to earlier ones.
    pub fn check(mut self, check: impl Check) -> Self {
        self.selection.checks.push(check.name().to_owned());
        self.registry.add_check(check);
        self
    }

    /// Registers a fault and injects it, in addition to those of [`TestBuilder::nemesis`].
    pub fn fault(mut self, fault: impl Fault) -> Self {
        self.selection.faults.push(fault.name().to_owned());
        self.registry.add_fault(fault);
        self
    }

    /// Registers a kind of client and uses it instead of the system's own.
    pub fn client(mut self, client: impl ClientFactory) -> Self {
        self.selection.client = Some(client.name().to_owned());
        self.registry.add_client(client);
        self
    }

    /// Creates a builder that looks names up in `registry`, so that several tests can share their parts.
    pub fn with_registry(registry: Registry) -> Self {
        Self {
            registry,
            ..Self::default()
        }
    }

    /// Selects faults by name, such as `kill,partition`, `all` or `none`.
    pub fn nemesis(self, faults: &str) -> Self {
        self.set("nemesis", faults)
    }

    /// Tests one node against simulated power failures, as `tribunal crash-test` does.
    pub fn crash_test(self) -> Self {
        self.enable("crash-test")
    }

    /// Sets the length of the phase under faults.
    pub fn time_limit(self, time: Duration) -> Self {
        self.set("time-limit", humantime::format_duration(time).to_string())
    }

    /// Sets the seed. The default is the environment variable `TRIBUNAL_SEED`, or else a random one.
    pub fn seed(self, seed: u64) -> Self {
        self.set("seed", seed.to_string())
    }

    /// Sets the directory in which run directories are created. The default is `runs`.
    pub fn runs_dir(self, directory: impl AsRef<Path>) -> Self {
        self.set("runs-dir", directory.as_ref())
    }

    /// Sets any flag of `tribunal run` that takes a value, such as `set("nodes", "5")`.
    pub fn set(mut self, flag: &str, value: impl AsRef<OsStr>) -> Self {
        let mut word = OsString::from(format!("--{flag}="));
        word.push(value);
        self.flags.push(word);
        self
    }

    /// Turns on a flag of `tribunal run` that takes no value, such as `fail-fast`.
    pub fn enable(mut self, flag: &str) -> Self {
        self.flags.push(format!("--{flag}").into());
        self
    }

    /// Validates the settings and looks up every name. Prints a warning for each setting that has no effect.
    ///
    /// # Errors
    /// Returns an error if a setting is invalid, a name is unknown, or the parts do not fit together.
    pub fn build(&self) -> anyhow::Result<Test> {
        helper::discover().map_err(|remedy| anyhow!("cannot start child processes: {remedy}"))?;
        let seed = std::env::var(SEED_VARIABLE)
            .ok()
            .map(|seed| seed.parse::<u64>())
            .transpose();
        let seed = seed.with_context(|| format!("{SEED_VARIABLE} must be a number"))?;
        let seed = seed.map(|seed| OsString::from(format!("--seed={seed}")));
        let settings = RunConfig::parse_overriding(seed.into_iter().chain(self.flags.iter().cloned()))?;
        let seed = settings.seed.map_or_else(draw_seed, Ok)?;

        // Cargo names the thread of a test after it.
        let thread = std::thread::current();
        let name = thread.name().filter(|name| *name != "main").map(shell_word);
        let command = format!("{SEED_VARIABLE}={seed} cargo test {}", name.unwrap_or_default());
        let selection = CallerOptions {
            command: Some(command.trim_end().to_owned()),
            ..self.selection.clone()
        };

        let test = backend::Test::new(&settings.with_seed(seed), &self.registry, &selection)?;
        for setting in settings.ignored_by(&test) {
            eprintln!("warning: {}", tribunal_reports::printed(&setting.to_string()));
        }
        Ok(Test(test))
    }

    /// Builds the test and runs it; see [`Test::run`].
    ///
    /// # Errors
    /// Returns the errors of [`TestBuilder::build`] and [`Test::run`].
    pub fn run(&self) -> anyhow::Result<TestResult> {
        self.build()?.run()
    }
}

/// A test that is ready to run: a system, a workload, checks, faults and settings. Start with [`Test::builder`].
#[derive(Clone, Debug)]
pub struct Test(backend::Test);

impl Test {
    /// Returns a builder with the defaults of `tribunal run`.
    pub fn builder() -> TestBuilder {
        TestBuilder::default()
    }

    /// Returns the faults that the test injects, apart from those that triggers start.
    #[doc(hidden)]
    pub fn schedule(&self) -> Schedule {
        self.0.schedule()
    }

    /// Runs the test to its end and writes its report. It blocks, on a runtime of its own, and installs no signal
    /// handler. If the process is killed, the kernel kills the nodes.
    ///
    /// # Errors
    /// Returns an error if the run directory cannot be written. Every other failure is in the report.
    pub fn run(&self) -> anyhow::Result<TestResult> {
        let (report, dir) = run_quietly(&self.0)?;
        Ok(TestResult { report, dir })
    }
}

/// A finished run.
#[derive(Clone, Debug)]
#[must_use = "a violation is not an error: call `assert_passed`, or inspect the outcome"]
pub struct TestResult {
    report: Report,
    dir: PathBuf,
}

impl TestResult {
    /// Returns the outcome.
    pub fn outcome(&self) -> RunOutcome {
        self.report.verdict.outcome
    }

    /// Returns the contents of `report.json`.
    pub fn report(&self) -> &Report {
        &self.report
    }

    /// Returns the run directory, which has `report.html`, the history and the logs.
    pub fn dir(&self) -> &Path {
        &self.dir
    }

    /// Asserts that the run passed. An inconclusive run, or one that tested too little, has not passed.
    ///
    /// # Panics
    /// Panics with the verdict and the path of the report otherwise.
    #[track_caller]
    pub fn assert_passed(&self) {
        assert!(self.outcome() == RunOutcome::Pass, "the run did not pass\n{self}");
    }

    /// Asserts that the run found a violation, for example of a bug that you planted.
    ///
    /// # Panics
    /// Panics with the verdict and the path of the report otherwise.
    #[track_caller]
    pub fn assert_violated(&self) {
        assert!(
            self.outcome() == RunOutcome::Violation,
            "the run found no violation\n{self}"
        );
    }
}

/// Displays the lines with which `tribunal run` ends.
impl std::fmt::Display for TestResult {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        let lines = tribunal_reports::last_lines(&self.report, &self.dir.display().to_string());
        f.write_str(&tribunal_reports::printed(&lines))
    }
}
