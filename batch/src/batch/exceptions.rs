//! The distinct exceptions that nodes have survived in the runs of a batch.

use std::collections::BTreeMap;

use tribunal_reports::plural;

use super::record::RunRecord;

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
    pub(crate) fn add(&mut self, run: &RunRecord) {
        for exception in &run.course.exceptions {
            let kind = exception.kind();
            if let Some(known) = self.0.get_mut(&kind) {
                known.runs += 1;
            } else if self.0.len() < KINDS_MAX {
                self.0.insert(
                    kind,
                    Example {
                        line: exception.to_string(),
                        dir: run.dir.clone(),
                        runs: 1,
                    },
                );
            }
        }
    }

    pub(crate) fn would_list_run(&self, run: &RunRecord) -> bool {
        self.0.len() < KINDS_MAX
            && run
                .course
                .exceptions
                .iter()
                .any(|one| !self.0.contains_key(&one.kind()))
    }

    pub(crate) fn lines(&self) -> Vec<String> {
        let lines = self.0.values().map(|Example { line, dir, runs }| {
            let logs = dir.as_ref().map(|dir| format!("; logs in {dir}")).unwrap_or_default();
            format!("{line} (in {}{logs})", plural(*runs, "run"))
        });
        lines.collect()
    }
}
