//! The distinct exceptions that nodes have survived in the runs of a batch.

use std::collections::BTreeMap;

use tribunal_history::campaign::CampaignRun;
use tribunal_history::log;
use tribunal_reports::{EXCEPTIONS_PROPERTY, plural};

/// Largest number of exceptions that are listed. Each keeps a run directory.
const KINDS_MAX: usize = 20;

#[derive(Debug, Default)]
pub(super) struct SurvivedExceptions(BTreeMap<String, Example>);

#[derive(Debug)]
struct Example {
    line: String,
    dir: Option<String>,
    runs: u64,
}

impl SurvivedExceptions {
    pub fn add(&mut self, run: &CampaignRun) {
        for (kind, line) in exceptions_of(run) {
            if let Some(known) = self.0.get_mut(&kind) {
                known.runs += 1;
            } else if self.0.len() < KINDS_MAX {
                self.0.insert(
                    kind,
                    Example {
                        line: line.to_owned(),
                        dir: run.dir.clone(),
                        runs: 1,
                    },
                );
            }
        }
    }

    pub fn would_list_run(&self, run: &CampaignRun) -> bool {
        self.0.len() < KINDS_MAX && exceptions_of(run).any(|(kind, _)| !self.0.contains_key(&kind))
    }

    pub fn lines(&self) -> Vec<String> {
        let lines = self.0.values().map(|Example { line, dir, runs }| {
            let logs = dir.as_ref().map(|dir| format!("; logs in {dir}")).unwrap_or_default();
            format!("{line} (in {}{logs})", plural(*runs, "run"))
        });
        lines.collect()
    }
}

fn exceptions_of(run: &CampaignRun) -> impl Iterator<Item = (String, &str)> {
    let notes = run
        .properties
        .iter()
        .filter(|property| property.id == EXCEPTIONS_PROPERTY);
    notes
        .flat_map(|note| note.detail.lines())
        .filter_map(|line| Some((log::kind(line.split_once(": ")?.1), line)))
}
