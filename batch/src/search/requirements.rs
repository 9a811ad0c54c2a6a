//! What a search has to test before it can pass.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};
use tribunal_history::text::listed;
use tribunal_history::{Fault, FaultKind, NodeId, Select};
use tribunal_nemesis::FaultContext;

use super::ingredient::{Ingredient, Ingredients};
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::support::counted;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::untested::CoverageGap;
use tribunal_harness::verdict::{Assessment, BuiltInProperty};

/// The groups of faults that every search must inject, if the system and the flags allow them.
const MAIN_GROUPS: [&str; 3] = ["kill", "partition", "pause"];

/// The number of tests in which each feature took effect.
pub(super) type IngredientCounts = BTreeMap<Ingredient, usize>;

/// The requirements of a search. They are stored with its results, so that a merge can apply them.
#[derive(Clone, Debug, Default, PartialEq, Serialize, Deserialize)]
pub(crate) struct CoverageRequirements {
    /// The main groups and the user's requests, each with the faults of which one must take effect.
    faults: BTreeMap<String, BTreeSet<String>>,
    workloads: Vec<String>,
    /// The options that the search is asked to vary, but that reach no command.
    unused_options: Vec<String>,
    /// The gaps that the user accepts, or that only a drawn setting can cause.
    pub allowed: Vec<CoverageGap>,
    /// True if the user has chosen the states of the crash tests.
    #[serde(default)]
    needs_crash_test: bool,
    /// True if the user has asked for the probes of the quorum.
    #[serde(default)]
    pub needs_quorum: bool,
}

impl CoverageRequirements {
    /// `usual` is the run that the user's settings describe, and `kinds` are those that the search can draw.
    pub(super) fn new(base: &RunConfig, usual: &RunSpec, kinds: &BTreeSet<FaultKind>) -> Self {
        let mut faults: BTreeMap<String, BTreeSet<String>> = BTreeMap::new();
        for kind in kinds.iter().filter(|kind| MAIN_GROUPS.contains(&kind.group())) {
            faults
                .entry(kind.group().to_owned())
                .or_default()
                .insert(kind.name().to_owned());
        }
        for fault in [
            Fault::Kill { select: Select::All },
            Fault::Pause { select: Select::All },
        ] {
            if is_excluded_on_every_node(usual, &fault) {
                faults.remove(fault.kind().group());
            }
        }
        for request in &usual.requested.faults {
            let names = request.kinds.iter().map(|kind| kind.name().to_owned());
            faults.insert(request.name.clone(), names.chain([request.name.clone()]).collect());
        }

        let workloads = base.workload.as_deref().unwrap_or(usual.clients.workload.name());
        let mut allowed = base.allow_untested.clone();
        allowed.extend((!usual.requested.has_volatile_disk).then_some(CoverageGap::PowerFailure));
        let varied = usual.checks.extensions.search.options.keys();
        let unused_options = varied.filter(|name| !usual.system.declares(|file| file.uses_option(name)));
        Self {
            faults,
            unused_options: unused_options.cloned().collect(),
            workloads: workloads.split(',').map(str::to_owned).collect(),
            allowed,
            needs_crash_test: base.filesystem.is_some() || base.torn_sectors,
            needs_quorum: base.quorum.is_some(),
        }
    }

    /// Returns ingredients that would meet the remaining requirements. Only the `possible` faults count.
    pub(super) fn missing(&self, exercised: &IngredientCounts, possible: &[String]) -> Ingredients {
        let groups = self.missing_faults(exercised).into_values();
        let faults = groups.filter_map(|names| names.iter().find(|name| possible.contains(name)));

        let mut missing = Ingredients::from_iter(faults.cloned().map(Ingredient::Fault));
        missing.extend(
            self.missing_workloads(exercised)
                .into_iter()
                .cloned()
                .map(Ingredient::Workload),
        );
        missing
            .extend((self.needs_quorum && !exercised.contains_key(&Ingredient::Quorum)).then_some(Ingredient::Quorum));
        missing
    }

    /// Returns the groups and the requests that no test has met, with their faults.
    fn missing_faults(&self, exercised: &IngredientCounts) -> BTreeMap<&String, &BTreeSet<String>> {
        let took_effect = |name: &String| exercised.contains_key(&Ingredient::Fault(name.clone()));
        self.faults
            .iter()
            .filter(|(_, names)| !names.iter().any(took_effect))
            .collect()
    }

    fn missing_workloads(&self, exercised: &IngredientCounts) -> Vec<&String> {
        let is_missing = |name: &&String| !exercised.contains_key(&Ingredient::Workload((*name).clone()));
        self.workloads.iter().filter(is_missing).collect()
    }

    /// Returns the property for the faults. `unreached` are all that could have been drawn, and never took effect.
    pub(super) fn fault_coverage_property(
        &self,
        exercised: &IngredientCounts,
        unreached: &[String],
    ) -> Option<Assessed> {
        let missing = Vec::from_iter(self.missing_faults(exercised).into_keys());
        let count = exercised
            .keys()
            .filter(|feature| matches!(feature, Ingredient::Fault(_)))
            .count();
        let has_faults = count + missing.len() + unreached.len() > 0;
        has_faults.then(|| BuiltInProperty::Faults.property(assess_coverage(count, "fault", &missing, unreached)))
    }

    pub(super) fn unused_option_property(&self) -> Option<Assessed> {
        let name = self.unused_options.first()?;
        let reason = format!("search.vary names {name}, which has no effect; add {{option.{name}}} to a command");
        Some(BuiltInProperty::Exercised.property(Assessment::untested(reason).fail_if_untested()))
    }

    pub(super) fn crash_test_coverage_property(
        &self,
        exercised: &IngredientCounts,
        obstacle: Option<&str>,
    ) -> Option<Assessed> {
        let reason = format!("no crash state was tried: {}", obstacle.unwrap_or("raise --budget"));
        (self.needs_crash_test && !exercised.contains_key(&Ingredient::CrashTest))
            .then(|| BuiltInProperty::CrashPoints.property(Assessment::untested(reason).fail_if_untested()))
    }

    pub(super) fn workload_coverage_property(&self, exercised: &IngredientCounts, unreached: &[String]) -> Assessed {
        let count = exercised
            .keys()
            .filter(|feature| matches!(feature, Ingredient::Workload(_)))
            .count();
        BuiltInProperty::Workloads.property(assess_coverage(
            count,
            "workload",
            &self.missing_workloads(exercised),
            unreached,
        ))
    }
}

fn is_excluded_on_every_node(spec: &RunSpec, fault: &Fault) -> bool {
    let nodes = Vec::from_iter((1..=spec.cluster.nodes).map(NodeId));
    let context = FaultContext::new(&nodes, None, &[]);
    let exclusions = &spec.nemesis.exclusions;
    nodes
        .iter()
        .all(|node| exclusions.iter().any(|one| one.forbids(fault, &[*node], context)))
}

fn assess_coverage(count: usize, noun: &str, missing: &[&String], unreached: &[String]) -> Assessment {
    let untested = |names| Assessment::untested(format!("no test exercised {names}")).with_remedy("raise --budget");
    match (missing, unreached) {
        ([], []) => Assessment::from_observation_count(count, counted(count, noun)),
        ([], unreached) => untested(listed(unreached)),
        (missing, _) => untested(listed(missing)).fail_if_untested(),
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn fault_that_is_excluded_everywhere_is_not_required() {
        for (nodes, expected) in [("--nodes=1", &["pause"][..]), ("--nodes=3", &["kill", "pause"])] {
            let spec =
                tribunal_harness::fixtures::resolved(&[nodes, "--exclude=kill:all"], |_| {}).expect("valid flags");
            let required = CoverageRequirements::new(&spec.config, &spec, &[FaultKind::Kill, FaultKind::Pause].into());
            assert_eq!(Vec::from_iter(required.faults.keys()), expected);
        }
    }
}
