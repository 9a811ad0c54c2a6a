//! The ingredients of a test, and their names in a search's result.

use std::collections::BTreeSet;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::FaultKind;

use tribunal_harness::config::search_table::ToleranceAssumption;

/// Something that a test has or lacks. The search reports which ingredients it tried, and which ones a failure needs.
#[derive(Clone, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub(crate) enum Ingredient {
    Workload(String),
    Fault(String),
    /// An opening of the walk.
    Move(String),
    /// An interruption of an activity, by its name.
    Situation(String),
    Sequence(String),
    FinalRestart,
    CrashTest,
    /// A crash state that level `ext4` does not allow. Only the example of a failure has it.
    PosixState,
    HeavyLoad,
    Quorum,
    SlowLinks,
    PartialPartitions,
    Trigger(String),
    /// A setting of the system, as `NAME=VALUE`.
    Setting(String),
    Assumes(ToleranceAssumption),
}

pub(super) type Ingredients = BTreeSet<Ingredient>;

impl Ingredient {
    pub(super) fn size(nodes: u16) -> Self {
        Self::Setting(format!("nodes={nodes}"))
    }

    /// Returns the group of a built-in fault, and any other ingredient as it is.
    pub(super) fn group(&self) -> Self {
        match self {
            Self::Fault(name) => Self::Fault(
                name.parse::<FaultKind>()
                    .map_or(name.as_str(), |kind| kind.group())
                    .to_owned(),
            ),
            other => other.clone(),
        }
    }

    pub(super) fn kind_and_name(&self) -> (&'static str, String) {
        let (kind, name) = match self {
            Self::Workload(name) => ("workloads", name.as_str()),
            Self::Fault(name) => ("faults", name.as_str()),
            Self::Move(name) => ("moves", name.as_str()),
            Self::Situation(name) => ("interruptions", name.as_str()),
            Self::Sequence(name) => ("sequences", name.as_str()),
            Self::FinalRestart => ("restarts", "at the end"),
            Self::CrashTest => ("restarts", "from the states of a crash test"),
            Self::PosixState => ("restarts", "from a state that ext4 rules out"),
            Self::HeavyLoad => ("load", "heavy"),
            Self::Quorum => ("probes", "quorum"),
            Self::SlowLinks => ("probes", "slow links"),
            Self::PartialPartitions => ("probes", "partial partitions"),
            Self::Trigger(name) => ("triggers", name.as_str()),
            Self::Setting(name) => ("settings", name.as_str()),
            Self::Assumes(assumption) => return ("claims", assumption.key_and_description().0.replace('_', " ")),
        };
        (kind, name.to_owned())
    }
}

/// Returns the workload among the ingredients of a test.
pub(super) fn workload_of(ingredients: &Ingredients) -> &str {
    match ingredients.first() {
        Some(Ingredient::Workload(name)) => name,
        _ => "",
    }
}

/// Returns a line for each kind of ingredient. The ingredients are sorted, and each has a suffix.
pub(super) fn format_by_kind<'a>(ingredients: impl Iterator<Item = (&'a Ingredient, String)>) -> Vec<String> {
    let kinds = ingredients.chunk_by(|(ingredient, _)| ingredient.kind_and_name().0);
    let lines = kinds.into_iter().map(|(kind, all)| {
        // There are too many situations to name each, and the grid has their numbers.
        let all = all.collect_vec();
        let situations = all.iter().filter_map(|(one, _)| one.situation()).collect_vec();
        let names = match situations.is_empty() {
            true => Vec::from_iter(all.iter().map(|(one, suffix)| one.kind_and_name().1 + suffix)),
            false => super::situations::abbreviated(&situations),
        };
        format!("{kind}: {}", names.join(", "))
    });
    lines.collect()
}
