//! One seed of a sweep, as a job runs it.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::atomic::AtomicBool;

use serde::{Deserialize, Serialize};
use tribunal_history::report::RunOutcome;
use tribunal_history::{FaultKind, Record};

use crate::batch::record::RunRecord;
use tribunal_harness::backend::simulation::run as simulated;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::execution::Quiet;
use tribunal_harness::output::RenderedTest;
use tribunal_harness::verdict::outcome::ExitPolicy;

/// The response of a job to one seed.
#[derive(Debug, Serialize, Deserialize)]
pub struct SeedResult {
    pub(super) run: RunRecord,
    /// The hash of everything that happened, in hexadecimal.
    pub(super) hash: String,
    /// The duration in virtual time.
    pub(super) lasted_ns: u64,
    /// The faults that were tried, and those of them that took effect.
    pub(super) faults: BTreeMap<FaultKind, [u64; 2]>,
    /// The counts of rare events, by name.
    pub(super) counters: BTreeMap<String, u64>,
}

impl Record for SeedResult {
    const FORMAT: &'static str = "tribunal-seed-result";
    /// It only passes through a pipe between two processes of one program, so no earlier version is read.
    const VERSION: u32 = 2;
}

impl SeedResult {
    /// Returns the outcome of the seed.
    pub fn outcome(&self) -> RunOutcome {
        self.run.outcome
    }

    /// Adds the test of slow links to a seed's ordinary run. It has its own cluster, so that run stays the same.
    #[must_use]
    pub fn with_slow_links(mut self, slow: Self) -> Self {
        let has_no_failure = matches!(self.outcome(), RunOutcome::Pass | RunOutcome::InsufficientCoverage);
        if has_no_failure && slow.outcome() != RunOutcome::Pass {
            return slow;
        }
        self.counters.extend(slow.counters);
        self
    }
}

/// Runs one seed of a simulation in this process. With `runs_dir`, it writes a run directory.
///
/// # Errors
/// Returns an error if the settings are invalid or the directory cannot be written.
///
/// # Panics
/// If the settings are not those of a simulation.
pub fn run_seed(
    settings: &RunConfig,
    seed: u64,
    runs_dir: Option<&Path>,
    interrupted: &AtomicBool,
) -> anyhow::Result<SeedResult> {
    let config = RunConfig {
        runs_dir: runs_dir.unwrap_or(&settings.runs_dir).to_owned(),
        ..settings.with_seed(seed)
    };
    let test = config.test(&Registry::default())?;
    let policy = ExitPolicy::default();
    let (rendered, dir, ended) = if runs_dir.is_some() {
        let (report, dir, ended) = simulated::run_test(&test, &policy, &Quiet, interrupted, false)?;
        (RenderedTest::load(report, &dir)?, Some(dir), ended)
    } else {
        let run = simulated::run_in_memory(&test, &policy, simulated::RunOptions::new(interrupted));
        (run.test, None, run.ended)
    };

    let mut faults: BTreeMap<FaultKind, [u64; 2]> = BTreeMap::new();
    for fault in &rendered.report.faults {
        let [tried, effective] = faults.entry(fault.kind).or_default();
        *tried += 1;
        *effective += u64::from(fault.effective);
    }

    Ok(SeedResult {
        run: RunRecord {
            dir: dir.map(|dir| dir.display().to_string()),
            ..RunRecord::of_test(&test, rendered)
        },
        hash: ended.summary.hash,
        lasted_ns: ended.summary.lasted_ns,
        faults,
        counters: ended.summary.counters,
    })
}
