//! Text that the reports of a campaign show besides its summary.

use std::collections::BTreeMap;

use tribunal_history::campaign::{CampaignSummary, SeenFailure};

use crate::words::{grouped, plural};

/// Warnings, remarks on single failures, and further sections.
#[derive(Clone, Debug, Default)]
pub struct Notes {
    pub(super) warnings: Vec<String>,
    failures: BTreeMap<String, Vec<String>>,
    /// The sections for a terminal without `--verbose`.
    brief_sections: Vec<(String, Vec<String>)>,
    pub(super) sections: Vec<(String, Vec<String>)>,
    /// True if the cases are the strategies of a search, which differ in their names and not in their flags.
    pub(super) is_search: bool,
    /// The tests of a search, by what they did to the store and by their workload.
    pub(super) grid: Grid,
    /// The same, by the interruptions that they made and by the activities that those hit.
    pub(super) situations: Grid,
}

/// Cells by the names of their row and their column.
pub(super) type Grid = BTreeMap<String, BTreeMap<String, GridCell>>;

fn add_tests(grid: &mut Grid, row: &str, column: &str, tests: u64, failing: u64) {
    let cell = grid
        .entry(row.to_owned())
        .or_default()
        .entry(column.to_owned())
        .or_default();
    cell.tests += tests;
    cell.failing += failing;
}

/// The numbers of tests in one cell of the grid.
#[derive(Clone, Copy, Debug, Default)]
pub(super) struct GridCell {
    pub tests: u64,
    pub failing: u64,
}

impl Notes {
    /// Creates empty notes for the campaign of a search.
    pub fn of_search() -> Self {
        Self {
            is_search: true,
            ..Self::default()
        }
    }

    /// Adds warnings, which the page shows below the verdict.
    pub fn add_warnings(&mut self, warnings: impl IntoIterator<Item = String>) {
        self.warnings.extend(warnings);
    }

    /// Adds a line to the failure with this ID.
    pub fn add_to_failure(&mut self, id: &str, line: String) {
        self.failures.entry(id.to_owned()).or_default().push(line);
    }

    /// Adds a section after the failures, unless it has no lines.
    pub fn add_section(&mut self, heading: &str, lines: Vec<String>) {
        if !lines.is_empty() {
            self.sections.push((heading.to_owned(), lines));
        }
    }

    /// Adds a section that [`Notes::into_brief`] keeps.
    pub fn add_brief_section(&mut self, heading: &str, lines: Vec<String>) {
        if !lines.is_empty() {
            self.brief_sections.push((heading.to_owned(), lines));
        }
    }

    /// Replaces the sections with the brief ones.
    #[must_use]
    pub fn into_brief(mut self) -> Self {
        self.sections = std::mem::take(&mut self.brief_sections);
        self
    }

    /// Adds tests to the grid of what was covered. A cell without tests shows a gap.
    pub fn add_coverage(&mut self, fault: &str, workload: &str, tests: u64, failing: u64) {
        add_tests(&mut self.grid, fault, workload, tests, failing);
    }

    /// Adds tests to the grid of situations.
    pub fn add_situation(&mut self, interruption: &str, activity: &str, tests: u64, failing: u64) {
        add_tests(&mut self.situations, interruption, activity, tests, failing);
    }

    pub(super) fn lines_for_failure(&self, summary: &CampaignSummary, failure: &SeenFailure) -> Vec<String> {
        match summary.rate_of(failure).filter(|_| failure.runs == 0) {
            Some(rate) => vec![format!(
                "it showed in {} of {}, followed by {}{}",
                grouped(rate.failing),
                plural(rate.runs, "run"),
                plural(rate.clean, "clean run"),
                if rate.fixed.is_some() {
                    ""
                } else {
                    "; that is too few to call it fixed"
                }
            )],
            None => self.failures.get(&failure.id).cloned().unwrap_or_default(),
        }
    }
}
