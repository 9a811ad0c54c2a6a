//! Resolves the settings of a test, and finds its ingredients.

use std::collections::BTreeSet;

use tribunal_history::FaultKind;
use tribunal_nemesis::{fault_name, walk};

use super::ingredient::{Ingredient, Ingredients};
use super::space::{FaultChoice, SearchSpace};
use tribunal_harness::backend::Test;
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::search_table::ToleranceAssumption;
use tribunal_harness::config::variation::with_options;
use tribunal_harness::config::{Registry, RunConfig};

/// The settings of a test, with the options of its system apart, so that each can be removed.
#[derive(Clone, Debug)]
pub(super) struct TestSettings {
    pub config: RunConfig,
    /// Each as `NAME=VALUE`.
    pub options: Vec<String>,
}

/// A test of the search.
#[derive(Clone)]
pub(super) struct DrawnTest {
    /// The index of its strategy.
    pub case: usize,
    pub settings: TestSettings,
    pub test: Test,
    pub features: Ingredients,
}

impl SearchSpace {
    /// Resolves the settings. Returns an error if they do not fit together, or assume more than the system claims.
    pub(crate) fn resolve(&self, case: usize, mut settings: TestSettings) -> anyhow::Result<DrawnTest> {
        let mut config = settings.config.clone();
        if !settings.options.is_empty() {
            config.system = Some(with_options(config.system(), &settings.options));
        }

        // These timeouts are not among the settings, so that no simplification can remove them and keep the load.
        let has_heavy_load = match self.strategies[case].faults {
            FaultChoice::HeavyLoad(load) if load.is_applied_to(&config) => {
                load.extend_timeouts(&mut config);
                true
            }
            _ => false,
        };

        let test = Test::new(&config, &Registry::default(), &CallerOptions::for_generated_test())?;
        let spec = &test.spec;
        let applicable = tribunal_harness::config::spec::schedule::nemesis_plan(spec).applicable();
        if let Some(kind) = spec.nemesis.kinds.difference(&applicable).next() {
            anyhow::bail!("a cluster of {} is too small for {kind}", spec.cluster.nodes);
        }
        let mut features = BTreeSet::from([Ingredient::Workload(spec.clients.workload.name().to_owned())]);
        let triggered = spec
            .nemesis
            .triggers
            .triggers
            .iter()
            .map(|trigger| trigger.fault.kind());
        let kinds: BTreeSet<_> = applicable.into_iter().chain(triggered.clone()).collect();
        let schedule = spec.schedule();
        let is_scheduled = |name: &str| schedule.steps.iter().any(|step| fault_name(&step.fault) == name);
        let of_triggers = triggered.filter(|kind| *kind != FaultKind::Recorded);
        let listed = kinds.iter().map(|kind| kind.name()).chain(spec.nemesis.custom_names());
        let faults = listed.filter(|name| is_scheduled(name));
        let faults = faults.chain(of_triggers.map(|kind| kind.name()));
        features.extend(faults.map(|name| Ingredient::Fault(name.to_owned())));
        let situations = &spec.nemesis.first_situations;
        features.extend(situations.iter().copied().map(Ingredient::of_situation));
        if spec.has_walk() && situations.is_empty() {
            features.extend(walk::plan::opening_names().map(|name| Ingredient::Move(name.to_owned())));
        }
        if let FaultChoice::Fixed(name) = &self.strategies[case].faults
            && spec.nemesis.fixed_schedule.is_some()
        {
            features.insert(Ingredient::Sequence(name.clone()));
        }
        features.extend(config.trigger.iter().cloned().map(Ingredient::Trigger));
        features.extend(settings.options.iter().cloned().map(Ingredient::Setting));
        let flags = config.etcd_flag.iter().skip(self.base.etcd_flag.len());
        features.extend(flags.cloned().map(Ingredient::Setting));
        features.extend(config.final_restart.then_some(Ingredient::FinalRestart));
        features.extend(config.partial_partitions.then_some(Ingredient::PartialPartitions));
        features.extend(spec.config.quorum.map(|_| Ingredient::Quorum));
        features.extend(config.crash_test.then_some(Ingredient::CrashTest));
        features.extend(has_heavy_load.then_some(Ingredient::HeavyLoad));
        if let Some(model) = config.consistency.as_ref().filter(|_| self.base.consistency.is_none()) {
            features.insert(Ingredient::Setting(format!("consistency={model}")));
        }
        features.extend(config.bandwidth.map(|_| Ingredient::SlowLinks));
        if Some(spec.cluster.nodes) != self.crash_test.nodes {
            features.insert(Ingredient::size(config.nodes.unwrap_or(spec.cluster.nodes)));
        }
        let mut assumptions: BTreeSet<_> = kinds
            .iter()
            .filter_map(|kind| ToleranceAssumption::from_fault_kind(*kind))
            .collect();

        // After a restart of all nodes, a damaged one may be part of the first quorum.
        let damages_data =
            !assumptions.is_disjoint(&[ToleranceAssumption::Corruption, ToleranceAssumption::DataLoss].into());
        if damages_data && config.final_restart && !self.base.final_restart {
            settings.config.final_restart = false;
            return self.resolve(case, settings);
        }

        let may_kill = config.final_restart
            || spec.has_walk()
            || kinds.iter().any(|kind| ["kill", "disk"].contains(&kind.group()));
        if spec.disk_model().loses_unsynced_writes() && may_kill {
            assumptions.insert(ToleranceAssumption::PowerFailures);
        }
        if let Some(assumption) = assumptions.intersection(&self.forbidden).next() {
            anyhow::bail!(
                "the system does not claim to tolerate {}",
                assumption.key_and_description().1
            );
        }
        features.extend(assumptions.into_iter().map(Ingredient::Assumes));
        let wipes = spec.has_walk() && self.table.tolerates_data_loss && spec.may_operate();
        features.extend(wipes.then_some(Ingredient::Assumes(ToleranceAssumption::DataLoss)));
        Ok(DrawnTest {
            case,
            settings,
            test,
            features,
        })
    }
}
