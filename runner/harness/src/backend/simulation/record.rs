//! The record from which a simulated run is replayed exactly.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::sync::Arc;
use std::time::Duration;

use anyhow::{Context as _, bail};
use tribunal_history::{Manifest, Record as _, RecordError, Schedule, SimulatedPlan};
use tribunal_workload::Workload;

use super::{Simulated, stored};
use crate::backend::{Backend, BackendDriver as _, Test};
use crate::config::settings::values::WorldName;
use crate::config::spec::RunSpec;
use crate::config::{Registry, RunConfig, planted};

/// Name of the record's file in a run directory.
pub const PLAN_FILE: &str = "simulation.json";

/// Name of the summary's file in a run directory.
pub const TRACE_FILE: &str = "trace.json";

/// Returns the name and version of this program.
pub fn program() -> String {
    format!("tribunal {}", env!("CARGO_PKG_VERSION"))
}

#[doc(hidden)]
impl Test {
    /// Returns the record from which this run can be replayed. Only a simulation of a built-in workload has one.
    pub fn simulation_record(&self) -> Option<SimulatedPlan> {
        let Backend::Simulation(simulated) = &self.backend else {
            return None;
        };
        simulated.to_replay_record(&self.spec, &self.schedule())
    }

    /// Returns the simulation that `record` describes, with the output directory and the checker options of this test.
    ///
    /// # Errors
    /// Returns an error if another version made the record, or if it has unknown names or numbers out of range.
    pub fn replaying(&self, record: &SimulatedPlan) -> anyhow::Result<Self> {
        let simulated = settings_from_record(record)?;
        let workload: Workload = record.workload.parse()?;
        let check = Registry::default().checks().get(workload.specification())?;
        let spec =
            self.spec
                .for_replay(record)
                .with_workload(Arc::new(workload), check, simulated.traits(), super::KIND);
        Ok(Self::from_spec(Backend::Simulation(Box::new(simulated)), spec))
    }

    /// Turns a simulation into the replay of its own record, which has rounded numbers. A later replay would otherwise
    /// differ from the run.
    pub(in crate::backend) fn into_replayable(mut self) -> anyhow::Result<Self> {
        if let Backend::Simulation(simulated) = &mut self.backend
            && self.spec.clients.workload.profile().needs_steady_clocks
        {
            simulated.weather.drift_max_ppm = 0;
        }
        let Some(record) = self.simulation_record() else {
            return Ok(self);
        };

        let simulated = Simulated {
            is_drawn: true,
            ..settings_from_record(&record)?
        };
        Ok(Self::from_spec(
            Backend::Simulation(Box::new(simulated)),
            self.spec.for_replay(&record),
        ))
    }

    /// Makes the test write its run directory into `runs_dir/name`.
    pub fn write_into(&mut self, runs_dir: &Path, name: &str) {
        *self = self.with_spec(self.spec.with_output_dir(runs_dir, name));
    }
}

impl Simulated {
    pub(crate) fn to_replay_record(&self, spec: &RunSpec, schedule: &Schedule) -> Option<SimulatedPlan> {
        let workload: Workload = spec.clients.workload.name().parse().ok()?;
        Some(SimulatedPlan {
            program: program(),
            seed: spec.seed,
            defects: self.defects.iter().map(ToString::to_string).collect(),
            workload: workload.to_string(),
            nodes: spec.cluster.nodes,
            clients: spec.clients.count,
            keys: spec.clients.keys,
            value_bytes: spec.clients.value_bytes,
            rate_milli: (spec.clients.rate * 1e3).round() as u64,
            time_limit_ms: millis(spec.time_limit),
            op_timeout_ms: millis(spec.config.op_timeout()),
            heartbeat_ms: millis(spec.cluster.heartbeat),
            election_ms: millis(spec.cluster.election_timeout),
            liveness_bound_ms: millis(spec.checks.liveness_bound),
            ok_min: spec.checks.ok_min,
            weather: self.weather.clone(),
            kept: self.kept.clone(),
            schedule: schedule.clone(),
            partial_partitions: spec.config.partial_partitions,
        })
    }
}

/// Validates a record, and returns the part of it that belongs to the backend.
fn settings_from_record(record: &SimulatedPlan) -> anyhow::Result<Simulated> {
    if record.program != program() {
        bail!(
            "it was recorded by {}, but this is {}; different versions produce different runs from the same plan",
            record.program,
            program()
        );
    }
    let defects = planted::parse(&record.defects)?;
    for (name, value, possible) in bounded_fields(record) {
        if !possible.contains(&value) {
            let (first, last) = possible.into_inner();
            bail!("its {name} is {value}, but must be between {first} and {last}");
        }
    }
    Ok(Simulated {
        defects,
        weather: record.weather.clone(),
        kept: record.kept.clone(),
        schedule: Some(record.schedule.clone()),
        is_drawn: false,
    })
}

/// The numbers in a record that decide the length and size of a run, with their valid ranges: what the command line
/// allows, and for the environment far more than a seed draws. Other numbers could make runs that never end or never
/// start.
fn bounded_fields(record: &SimulatedPlan) -> [(&'static str, u64, RangeInclusive<u64>); 16] {
    const MONTH_MS: u64 = 30 * 24 * 3_600_000;
    const MINUTE_US: u64 = 60_000_000;
    let world = &record.weather;
    [
        ("nodes", record.nodes.into(), 1..=9),
        ("clients", record.clients.into(), 0..=90_000),
        ("keys", record.keys.into(), 0..=100_000),
        ("value_bytes", record.value_bytes.into(), 0..=1 << 16),
        ("rate_milli", record.rate_milli, 0..=1_000_000_000),
        ("time_limit_ms", record.time_limit_ms, 0..=MONTH_MS),
        ("op_timeout_ms", record.op_timeout_ms, 0..=MONTH_MS),
        ("liveness_bound_ms", record.liveness_bound_ms, 0..=MONTH_MS),
        ("heartbeat_ms", record.heartbeat_ms, 1..=MONTH_MS),
        ("election_ms", record.election_ms, record.heartbeat_ms..=MONTH_MS),
        ("segment_bytes", world.segment_bytes, 1 << 10..=1 << 30),
        ("snapshot_count", world.snapshot_count, 1..=u64::MAX),
        (
            "delay_tail_max_us",
            world.delay_tail_max_us.max(world.delay_max_us),
            0..=MINUTE_US,
        ),
        (
            "sync_tail_max_us",
            world.sync_tail_max_us.max(world.sync_max_us),
            0..=MINUTE_US,
        ),
        (
            "delay_min_us and sync_min_us",
            world.delay_min_us.max(world.sync_min_us),
            0..=MINUTE_US,
        ),
        // Half the speed at most: a clock that is slower by all of it would stand still.
        ("drift_max_ppm", world.drift_max_ppm.into(), 0..=500_000),
    ]
}

/// Reads the record in a run directory.
///
/// # Errors
/// If it is no run directory, belongs to a run on processes, or was written by another version.
pub fn load(dir: &Path) -> anyhow::Result<SimulatedPlan> {
    let saved = SimulatedPlan::load_within(dir, PLAN_FILE);
    if let Err(RecordError::Read { source, .. }) = &saved
        && source.kind() == io::ErrorKind::NotFound
    {
        if !dir.join("run.json").exists() && dir.join("report.json").exists() {
            bail!(
                "{} has no schedule of faults to replay or shrink; its report.html has the command that repeats it",
                dir.display()
            );
        }
        let manifest = Manifest::load_within(dir, "run.json")
            .with_context(|| format!("{} is not a run directory", dir.display()))?;
        let name = dir.display();
        bail!(
            "{name} is a run on real processes ({}), which cannot be replayed exactly; repeat it with \
             `{tribunal} rerun {name} --repeat 10`, or check its history again with `{tribunal} check \
             {name}`",
            manifest.system_version,
            tribunal = crate::support::program::program()
        );
    }
    stored::upgrade_plan(saved?, dir)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the test that repeats the simulated run in `dir` exactly.
///
/// # Errors
/// Returns the errors of [`load`] and [`Test::replaying`].
pub fn load_test(dir: &Path) -> anyhow::Result<Test> {
    let saved = load(dir)?;

    let config = RunConfig {
        world: WorldName::Simulation,
        partial_partitions: saved.partial_partitions,
        seed: Some(saved.seed),
        ..RunConfig::default()
    };
    config.test(&Registry::default())?.replaying(&saved)
}
