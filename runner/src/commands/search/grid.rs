//! The grid on a search's page: how many tests of each workload had each group of faults.

use std::collections::BTreeSet;

use tribunal_history::FaultKind;
use tribunal_reports::campaign::Notes;

use super::draw::{TestFeature, workload_of};
use super::journal::TestEntry;

/// Adds an empty cell for everything that the search can draw.
pub(super) fn add_empty_cells(notes: &mut Notes, possible: &BTreeSet<TestFeature>) {
    for feature in possible {
        if let TestFeature::Workload(workload) = feature {
            row_names(possible)
                .into_iter()
                .for_each(|row| notes.add_coverage(row, workload, 0, 0));
        }
    }
}

pub(super) fn add_test(notes: &mut Notes, test: &TestEntry) {
    let workload = workload_of(&test.exercised);
    if workload.is_empty() {
        return;
    }
    for row in row_names(&test.exercised) {
        notes.add_coverage(row, workload, 1, (!test.failures.is_empty()).into());
    }
}

fn row_names(features: &BTreeSet<TestFeature>) -> BTreeSet<&str> {
    let rows = features.iter().filter_map(|feature| match feature {
        TestFeature::Fault(name) => Some(name.parse::<FaultKind>().map_or(name.as_str(), |kind| kind.group())),
        TestFeature::Trigger(text) if text.contains(' ') => Some("single triggers"),
        TestFeature::Trigger(name) => Some(name),
        TestFeature::FinalRestart => Some("final restart"),
        TestFeature::CrashTest => Some("crash test"),
        TestFeature::HeavyLoad => Some("heavy load"),
        TestFeature::Workload(_) | TestFeature::Setting(_) | TestFeature::PosixState | TestFeature::Assumes(_) => None,
    });
    let rows: BTreeSet<&str> = rows.collect();
    if rows.is_empty() { ["no faults"].into() } else { rows }
}
