//! The bundled store in virtual time.

pub mod record;
pub mod run;
mod stored;

use std::collections::BTreeMap;
use std::path::Path;
use std::time::Duration;

use anyhow::ensure;
use futures_util::future::LocalBoxFuture;
use tribunal_history::{Environment, FaultKind, Record as _, Schedule};
use tribunal_nemesis::{Plan, draw, together};
use tribunal_store::defect::Defects;
use tribunal_store::points;
use tribunal_world_process::System;
use tribunal_world_simulation::{ABILITIES, swarm};

use super::{BackendDriver, NO_TRIGGERS, command_for_run_dir};
use crate::checks::observations::Observations;
use crate::config::capabilities::{BackendFeature, Capabilities, Defaults, DiskModel, ReplicaComparison, SystemTraits};
use crate::config::settings::values::PerNode;
use crate::config::spec::{RunSpec, SeededChoices, TestKind};
use crate::config::{RunConfig, planted};
use crate::execution::ActiveRun;
use crate::output::RunError;

const KIND: TestKind = TestKind::Simulated(&SeededChoices {
    schedule: draw_schedule,
    spares: swarm::spares,
    client_mix: swarm::role,
});

/// The features that a simulation lacks, each with the error for requesting it.
const MISSING_FEATURES: [(BackendFeature, &str); 4] = [
    (
        BackendFeature::SnapshotSettings,
        "in simulation, the seed chooses the snapshot settings; remove the --snapshot-* flags",
    ),
    (
        BackendFeature::FaultComposition,
        "--overlap, --exclude and sequence files need real processes; the simulation overlaps faults by default",
    ),
    (BackendFeature::Triggers, NO_TRIGGERS),
    (BackendFeature::CustomParts, "needs real processes"),
];

/// The settings that only simulated runs have.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Simulated {
    /// The planted bugs.
    pub defects: Defects,
    /// The behavior of the network, the disks and the clocks without any fault.
    pub weather: Environment,
    /// See [`tribunal_history::SimulatedPlan::kept`].
    pub kept: Option<BTreeMap<u32, Vec<u32>>>,
    /// The faults, if they are not those that the seed draws.
    pub schedule: Option<Schedule>,
    /// True if the flags and the seed reproduce the run. Otherwise, its record is needed.
    pub is_drawn: bool,
}

/// Returns the simulation of a seed.
pub(super) fn resolve_simulation_settings(system: &System, config: &RunConfig, seed: u64) -> anyhow::Result<Simulated> {
    ensure!(
        matches!(system, System::Builtin(_)),
        "only the bundled store can be simulated; remove --system or --world"
    );
    Ok(Simulated {
        defects: planted::parse(&config.defect)?,
        weather: swarm::environment(seed),
        kept: None,
        schedule: None,
        is_drawn: true,
    })
}

impl BackendDriver for Simulated {
    fn kind(&self, _config: &RunConfig) -> TestKind {
        KIND
    }

    fn traits(&self) -> SystemTraits {
        SystemTraits {
            // Until the end, the auditor compares them at every step.
            replica_comparison: ReplicaComparison::AtEnd,
            disk: DiskModel::Simulated,
            ..SystemTraits::new(format!("builtin {} in simulation", env!("CARGO_PKG_VERSION")))
        }
    }

    fn probe(&self, _config: &RunConfig, seed: u64) -> anyhow::Result<Capabilities> {
        let shape = swarm::shape(seed);
        Ok(Capabilities {
            defaults: Defaults {
                nodes: shape.nodes,
                keys: shape.keys,
                value_bytes: shape.value_bytes,
                rate: shape.rate,
                heartbeat: shape.heartbeat,
                election_timeout: shape.election,
                depend_on_seed: true,
                concurrency: PerNode::all(5),
                time_limit: Duration::from_secs(60),
                nemesis: "all",
                workload_chooses_faults: false,
                ..Defaults::default()
            },
            missing_features: MISSING_FEATURES
                .map(|(feature, error)| (feature, error.to_owned()))
                .into(),
            ..Capabilities::new(self.traits(), ABILITIES.into())
        })
    }

    fn prepare(&self, spec: &RunSpec, dir: &Path, schedule: &Schedule) -> Result<(), RunError> {
        let path = dir.join(record::PLAN_FILE);
        let saved = self
            .to_replay_record(spec, schedule)
            .map_or(Ok(()), |record| record.save(&path));
        saved.map_err(RunError::write(path))
    }

    fn run_cluster<'a>(&'a self, _run: ActiveRun<'a>) -> LocalBoxFuture<'a, Observations> {
        let seen = Observations {
            harness_errors: vec!["a simulation does not run on processes; use `Test::run`".to_owned()],
            ..Observations::default()
        };
        Box::pin(async { seen })
    }

    /// The files of a simulated run depend only on its settings, not on where or when it is written. Only a run that
    /// was changed after it was drawn is named by its directory.
    fn name_and_commands(&self, spec: &RunSpec, dir: &Path) -> (String, Vec<String>) {
        if self.is_drawn {
            return (format!("seed {}", spec.seed), vec![spec.record.command()]);
        }
        let commands = ["replay", "check"].map(|subcommand| command_for_run_dir(subcommand, dir));
        (format!("seed {}, modified", spec.seed), commands.into())
    }
}

/// Draws overlapping faults of some of the requested kinds.
fn draw_schedule(spec: &RunSpec) -> Schedule {
    let mix = swarm::faults(spec.seed, &spec.nemesis.kinds);
    let rare_points = points::ALL.iter().filter(|point| point.is_rare);
    let faults = draw(
        &Plan {
            kinds: mix.kinds,
            tracks: mix.tracks,
            interval: spec.config.nemesis_interval.or(Some(mix.interval)),
            points: points::ALL.iter().map(|point| point.name.to_owned()).collect(),
            rare_points: rare_points.map(|point| point.name.to_owned()).collect(),
            ..crate::config::spec::schedule::nemesis_plan(spec)
        },
        &[],
    );
    match spec.nemesis.kinds.contains(&FaultKind::Compact) {
        true => together([faults, swarm::upkeep(spec.seed, spec.time_limit)]),
        false => faults,
    }
}
