//! The grids on a search's page: how many tests of each workload had each group of ingredients, and each situation.

use std::collections::BTreeSet;

use tribunal_reports::campaign::Notes;

use super::ingredient::{Ingredient, workload_of};
use super::journal::TestEntry;

/// Adds an empty cell for everything that the search can draw.
pub(super) fn add_empty_cells(notes: &mut Notes, possible: &BTreeSet<Ingredient>) {
    add_situations(notes, possible, 0, 0);
    for feature in possible {
        if let Ingredient::Workload(workload) = feature {
            row_names(possible)
                .into_iter()
                .for_each(|row| notes.add_coverage(&row, workload, 0, 0));
        }
    }
}

pub(super) fn add_test(notes: &mut Notes, test: &TestEntry) {
    let workload = workload_of(&test.exercised);
    if workload.is_empty() {
        return;
    }
    add_situations(notes, &test.exercised, 1, (!test.failures.is_empty()).into());
    for row in row_names(&test.exercised) {
        notes.add_coverage(&row, workload, 1, (!test.failures.is_empty()).into());
    }
}

fn add_situations(notes: &mut Notes, ingredients: &BTreeSet<Ingredient>, tests: u64, failing: u64) {
    for situation in ingredients.iter().filter_map(Ingredient::situation) {
        notes.add_situation(&situation.interruption(), situation.activity.name(), tests, failing);
    }
}

fn row_names(ingredients: &BTreeSet<Ingredient>) -> BTreeSet<String> {
    let rows = ingredients.iter().filter_map(|ingredient| {
        Some(match ingredient.group() {
            Ingredient::Workload(_) | Ingredient::PosixState | Ingredient::Situation(_) => return None,
            Ingredient::Trigger(text) if text.contains(' ') => "single triggers".to_owned(),
            Ingredient::Move(name) => format!("move: {name}"),
            Ingredient::Setting(name) => format!("setting: {name}"),
            Ingredient::FinalRestart => "final restart".to_owned(),
            Ingredient::CrashTest => "crash test".to_owned(),
            Ingredient::HeavyLoad => "heavy load".to_owned(),
            other => other.kind_and_name().1,
        })
    });
    let rows: BTreeSet<String> = rows.collect();
    if rows.is_empty() {
        ["no faults".to_owned()].into()
    } else {
        rows
    }
}
