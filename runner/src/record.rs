//! Plans of simulated runs as records, and back.

use std::io;
use std::ops::RangeInclusive;
use std::path::Path;
use std::time::Duration;

use anyhow::{Context as _, bail};
use itertools::Itertools as _;
use tribunal_history::{Manifest, Record as _, RecordError, Schedule, SimulatedPlan};
use tribunal_store::defect::{Defect, Defects};
use tribunal_workload::Workload;

use super::plan::{Simulated, SystemUnderTest};
use super::{Plan, Settings};

/// Name of the plan's file in a run directory.
pub const PLAN_FILE: &str = "simulation.json";

/// Name of the summary's file in a run directory.
pub const TRACE_FILE: &str = "trace.json";

/// Returns the name and version of this program.
pub fn program() -> String {
    format!("tribunal {}", env!("CARGO_PKG_VERSION"))
}

/// Returns the record of a plan with this schedule; none for a run on processes.
pub fn of(plan: &Plan, schedule: &Schedule) -> Option<SimulatedPlan> {
    let simulated = plan.simulated()?;
    Some(SimulatedPlan {
        program: program(),
        seed: plan.seed,
        defects: simulated.defects.iter().map(ToString::to_string).collect(),
        workload: plan.workload.to_string(),
        nodes: plan.nodes,
        clients: plan.clients,
        keys: plan.keys,
        value_bytes: plan.value_bytes,
        rate_milli: (plan.rate * 1e3).round() as u64,
        time_limit_ms: millis(plan.time_limit),
        op_timeout_ms: millis(plan.op_timeout),
        heartbeat_ms: millis(plan.heartbeat),
        election_ms: millis(plan.election),
        liveness_bound_ms: millis(plan.liveness_bound),
        ok_min: plan.ok_min,
        weather: simulated.weather.clone(),
        kept: simulated.kept.clone(),
        schedule: schedule.clone(),
    })
}

/// Applies `record` to `plan`, except for the output folder and the options of the checker, which stay.
///
/// # Errors
/// If another version of the program made the record, or if it contains unknown names or numbers out of range.
pub fn apply(record: &SimulatedPlan, plan: &mut Plan) -> anyhow::Result<()> {
    if record.program != program() {
        bail!(
            "it was recorded by {}, but this is {}; different versions produce different runs from the same plan",
            record.program,
            program()
        );
    }
    let workload: Workload = record.workload.parse()?;
    let defects: Defects = record.defects.iter().map(|name| name.parse::<Defect>()).try_collect()?;
    for (name, value, possible) in numbers(record) {
        if !possible.contains(&value) {
            let (first, last) = possible.into_inner();
            bail!("its {name} is {value}, but must be between {first} and {last}");
        }
    }
    if !record.defects.is_empty() {
        plan.config.insert("defect".to_owned(), record.defects.join(","));
    }
    plan.seed = record.seed;
    plan.workload = workload;
    plan.nodes = record.nodes;
    plan.clients = record.clients;
    plan.keys = record.keys.max(1);
    plan.value_bytes = record.value_bytes;
    plan.rate = record.rate_milli.max(1) as f64 / 1e3;
    plan.time_limit = Duration::from_millis(record.time_limit_ms);
    plan.op_timeout = Duration::from_millis(record.op_timeout_ms.max(1));
    plan.heartbeat = Duration::from_millis(record.heartbeat_ms);
    plan.election = Duration::from_millis(record.election_ms);
    plan.liveness_bound = Duration::from_millis(record.liveness_bound_ms);
    plan.ok_min = record.ok_min;
    plan.defendant = SystemUnderTest::Simulation(Box::new(Simulated {
        defects,
        weather: record.weather.clone(),
        kept: record.kept.clone(),
        schedule: Some(record.schedule.clone()),
        is_drawn: false,
    }));
    Ok(())
}

/// The numbers in a record that decide the length and size of a run, with their valid ranges: what the command line
/// allows, and for the environment far more than a seed draws. Other numbers could make runs that never end or never
/// start.
fn numbers(record: &SimulatedPlan) -> [(&'static str, u64, RangeInclusive<u64>); 16] {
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
        let manifest = Manifest::load_within(dir, "run.json")
            .with_context(|| format!("{} is not a run directory", dir.display()))?;
        let name = dir.display();
        bail!(
            "{name} is a run on real processes ({}), which cannot be replayed exactly; repeat it with \
             `{tribunal} run --from {name} --repeat 10`, or check its history again with `{tribunal} check \
             {name}`",
            manifest.system_version,
            tribunal = super::program::program()
        );
    }
    Ok(saved?)
}

fn millis(duration: Duration) -> u64 {
    u64::try_from(duration.as_millis()).unwrap_or(u64::MAX)
}

/// Returns the plan that repeats the simulated run in `dir` exactly.
///
/// # Errors
/// Returns the errors of [`load`] and [`apply`].
pub fn load_plan(dir: &Path) -> anyhow::Result<Plan> {
    let saved = load(dir)?;
    let flags = ["--world=simulation".to_owned(), format!("--seed={}", saved.seed)];
    let mut plan = Settings::parse_words(flags)?.plan()?;
    apply(&saved, &mut plan)?;
    Ok(plan)
}
