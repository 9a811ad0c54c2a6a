//! The table of the anomalies that a server shows at each isolation level, as text and as a page.

use std::collections::{BTreeMap, BTreeSet};

use minijinja::{Value as TemplateValue, context};
use serde::Serialize;
use tribunal_history::AnomalyClass;
use tribunal_history::phantom::Phantom;
use tribunal_history::report::RunOutcome;

use crate::html::{self, outcome_css_class};
use crate::words::{grouped, run_outcome, visible};

/// The anomalies that have a row even if no level shows them.
const ALWAYS_LISTED: [AnomalyClass; 7] = [
    AnomalyClass::G0,
    AnomalyClass::G1a,
    AnomalyClass::G1b,
    AnomalyClass::G1c,
    AnomalyClass::LostUpdate,
    AnomalyClass::GSingle,
    AnomalyClass::G2Item,
];

const LEGEND: &str = "A number counts the examples that were found. \
                      The promise allows them, unless the number is marked as forbidden.";

/// The results of `--isolation all`.
#[derive(Clone, Debug, Default, Serialize)]
pub struct IsolationTable {
    /// The levels that were run, from the weakest to the strongest.
    pub levels: Vec<LevelResult>,
    /// The phantoms of each level. It is empty if the workload read no ranges.
    pub phantoms: Vec<BTreeMap<Phantom, Sighting>>,
}

/// The result of the run at one level.
#[derive(Clone, Debug, Serialize)]
pub struct LevelResult {
    /// The level's name in SQL.
    pub level: String,
    /// The server's name and version.
    pub server: String,
    /// The consistency model that was checked.
    pub promise: String,
    /// The outcome of that check.
    pub outcome: RunOutcome,
    /// The number of committed transactions.
    pub committed: u64,
    /// The anomalies in the history.
    pub anomalies: BTreeMap<AnomalyClass, Sighting>,
    /// The run directory, relative to the directory of all runs.
    pub run: String,
}

/// The examples of one anomaly in one history.
#[derive(Clone, Copy, Debug, Serialize)]
pub struct Sighting {
    /// Their number.
    pub count: usize,
    /// True if they violate the promise.
    pub is_forbidden: bool,
}

/// The text of a cell, and its CSS class.
type Cell = (String, &'static str);

impl IsolationTable {
    /// Returns the name of the server.
    pub fn server(&self) -> String {
        visible(self.levels.first().map_or("", |level| &level.server))
    }
}

fn anomaly_cell(sighting: Option<&Sighting>) -> Cell {
    match sighting {
        None => ("-".to_owned(), "neutral"),
        Some(seen) if seen.is_forbidden => (format!("{} forbidden", grouped(seen.count as u64)), "violation"),
        Some(seen) => (grouped(seen.count as u64), "doubt"),
    }
}

impl IsolationTable {
    /// Returns the rows below the names of the levels, each with its title.
    fn rows(&self) -> Vec<(&'static str, Vec<Cell>)> {
        let row = |title, cell: &dyn Fn(&LevelResult) -> Cell| (title, self.levels.iter().map(cell).collect());
        let mut rows = vec![
            row("promise", &|level| (level.promise.clone(), "")),
            row("verdict", &|level| {
                (run_outcome(level.outcome).to_owned(), outcome_css_class(level.outcome))
            }),
            row("committed transactions", &|level| (grouped(level.committed), "")),
        ];
        let seen: BTreeSet<_> = self
            .levels
            .iter()
            .flat_map(|level| level.anomalies.keys().copied())
            .collect();
        let others = seen.into_iter().filter(|class| !ALWAYS_LISTED.contains(class));
        let of_class = |class: AnomalyClass| row(class.title(), &|level| anomaly_cell(level.anomalies.get(&class)));
        rows.extend(ALWAYS_LISTED.map(of_class));
        for phantom in Phantom::ALL.into_iter().filter(|_| !self.phantoms.is_empty()) {
            let cells = self.phantoms.iter().map(|level| anomaly_cell(level.get(&phantom)));
            rows.push((phantom.title(), cells.collect()));
        }
        rows.extend(others.map(of_class));
        rows
    }

    /// Returns the table for a terminal, with its legend.
    pub fn text(&self) -> String {
        let names = self.levels.iter().map(|level| (level.level.clone(), "")).collect();
        let rows: Vec<_> = [("", names)].into_iter().chain(self.rows()).collect();
        let title_width = rows.iter().map(|(title, _)| title.len()).max().unwrap_or(0);
        let width = |column: usize| rows.iter().map(|(_, cells)| cells[column].0.len()).max().unwrap_or(0);
        let lines = rows.iter().map(|(title, cells)| {
            let cells = cells.iter().enumerate();
            let cells: String = cells
                .map(|(column, (text, _))| format!("  {text:>0$}", width(column)))
                .collect();
            format!("{title:title_width$}{cells}\n")
        });
        format!("{}\n\n{}\n{LEGEND}", self.server(), lines.collect::<String>())
    }

    /// Returns the page, for a directory two levels below that of all runs.
    pub fn page(&self) -> String {
        let levels = self
            .levels
            .iter()
            .map(|level| context! { name => level.level.clone(), run => level.run.clone() });
        let rows = self.rows().into_iter().map(|(title, cells)| {
            let cells = cells.into_iter().map(|(text, tone)| context! { text, tone });
            context! { title, cells => TemplateValue::from_iter(cells) }
        });
        let data = context! {
            style => TemplateValue::from_safe_string(html::STYLE.to_owned()),
            server => self.server(),
            levels => TemplateValue::from_iter(levels),
            rows => TemplateValue::from_iter(rows),
            legend => LEGEND,
        };
        html::render(include_str!("isolation.html"), data)
    }
}
