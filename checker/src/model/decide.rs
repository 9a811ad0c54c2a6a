//! Decides the partitions of a model's history: by the guided search first, and by the general engines if that fails.

use super::adapter::{ModelReader, PossibleStates};
use super::{History, Model, guided};
use crate::engines::linearizability::rounds::{self, Decision, Decisions, Engine};
use crate::engines::linearizability::{Linearization, greedy};
use crate::spec::erased::{Partition, restore};
use crate::support::budget::Budget;
use crate::synthetic::sensitivity::{Sensitivity, measure_with_decider};
use crate::verdict::Options;

/// Number of operations above which the greedy linearization is tried first, because its steps are cheaper.
const LONG: usize = 1 << 10;

pub(super) fn decide_partitions<M: Model>(partitions: &[Partition<'_>], budget: &mut Budget) -> Decisions {
    let found: Vec<_> = partitions.iter().map(|one| find_order::<M>(one, budget)).collect();
    let hard = partitions.iter().zip(&found).filter(|(_, order)| order.is_none());
    let hard: Vec<_> = hard.map(|(partition, _)| partition.clone()).collect();
    let Decisions { decisions, mut engines } = rounds::decide(&hard, budget);
    if hard.len() < partitions.len() {
        engines.insert(Engine::Greedy);
    }
    let mut searched = decisions.into_iter();
    let decisions = found.into_iter().map(|order| order.map(Decision::Linearizable));
    Decisions {
        decisions: decisions
            .filter_map(|found| found.or_else(|| searched.next()))
            .collect(),
        engines,
    }
}

/// Returns a replayed linearization, if a quick search finds one.
fn find_order<M: Model>(partition: &Partition<'_>, budget: &mut Budget) -> Option<Linearization> {
    if budget.reached(0).is_some() {
        return None;
    }
    let entries = &partition.entries;
    let greedy = (entries.len() > LONG).then(|| greedy::walk(entries));
    budget.spend(greedy.as_ref().map_or(0, |(_, steps)| *steps));
    let order = greedy.and_then(|(order, _)| order.ok()).or_else(|| {
        let typed: Vec<_> = entries
            .iter()
            .map(|entry| restore::<PossibleStates<M>>(entry))
            .collect();
        guided::find_linearization(&typed, budget)
    })?;
    Linearization::new(entries, order).ok()
}

/// Injects up to `each` errors of each kind into a linearizable history, and reports how many the model detects.
/// Returns `None` if the history is not linearizable, or cannot be decided within the limits of `options`.
pub fn sensitivity<M: Model>(
    model: &M,
    history: &History<M::Op, M::Ret>,
    each: usize,
    options: &Options,
) -> Option<Sensitivity> {
    let decide =
        |partitions: &[Partition<'_>], budget: &mut Budget| decide_partitions::<M>(partitions, budget).decisions;
    let measure = |reader: &ModelReader<'_, M>| measure_with_decider(reader, &history.events, each, options, &decide);
    ModelReader::run_check_with_fallback(model, history, measure, |_| false).ok()?
}
