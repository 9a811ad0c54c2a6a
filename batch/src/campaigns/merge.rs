//! Merges and summarizes stored results, which may be those of a campaign or of a search.

use std::collections::BTreeSet;
use std::path::PathBuf;

use anyhow::bail;
use tribunal_history::campaign::{CampaignPlan, CampaignSummary, Shard};
use tribunal_reports::campaign::Notes;

use crate::batch::folder;
use crate::batch::folder::{FolderError, difference, load_plan};
use crate::batch::results::Results;
use crate::batch::resume::{has_finished, tested_system_fingerprint};
use crate::batch::summary::Comparison;
use crate::search::journal;
use crate::search::summary::SearchSummary;
use tribunal_harness::backend::fingerprint::source_fingerprint;

impl Results {
    /// Adds the runs of the shards, with their run directories. What cannot be read is listed in the summary.
    ///
    /// # Errors
    /// Returns an error if a result cannot be written.
    pub fn merge(&mut self, mut shards: Shards) -> Result<(), FolderError> {
        self.problems.append(&mut shards.problems);
        self.warnings.append(&mut shards.warnings);
        for (from, plan) in &shards.parts {
            let mut written = Ok(());
            let mut uncopied = Vec::new();
            // A search may run a seed again with other settings, so one shard can have it twice.
            let merged = self.done.clone();
            let read = folder::visit(from, plan, |mut run| {
                if written.is_err() || merged.contains(&(run.case, run.seed)) {
                    return;
                }
                if let Some(dir) = &run.dir
                    && let Err(error) = folder::copy_run(from, self.path(), dir)
                {
                    uncopied.push(error.to_string());
                    run.dir = None;
                }
                written = self.append(&run);
            });
            written?;
            self.problems
                .extend(read.unwrap_or_else(|error| vec![error.to_string()]));
            self.problems.append(&mut uncopied);
            if let Err(error) = journal::merge(from, self.path()) {
                self.problems.push(error.to_string());
            }
        }
        Ok(())
    }

    /// Compares the results with a baseline, and writes the reports beside them.
    ///
    /// # Errors
    /// Returns an error if the results cannot be read or the reports cannot be written.
    pub fn summarize(
        &self,
        comparison: &Comparison<'_>,
        interrupted: bool,
    ) -> anyhow::Result<(CampaignSummary, Notes)> {
        let mut search = journal::read(self.path())?.map(SearchSummary::new);
        self.write_summary(comparison, interrupted, search.as_mut().map(|search| search as _))
    }
}

/// The directories of the shards of one campaign.
#[derive(Debug)]
pub struct Shards {
    /// At least one directory, with its plan.
    parts: Vec<(PathBuf, CampaignPlan)>,
    problems: Vec<String>,
    warnings: Vec<String>,
}

impl Shards {
    /// Finds the shards of the campaign to which most of the directories belong.
    ///
    /// # Errors
    /// Returns an error if none of them belongs to a campaign.
    pub fn find(directories: &[PathBuf]) -> anyhow::Result<Self> {
        let mut parts = Vec::new();
        let mut problems = Vec::new();
        for path in directories {
            match load_plan(path) {
                Ok(plan) => parts.push((path.clone(), plan)),
                Err(error) => problems.push(format!("{:#}", anyhow::Error::new(error))),
            }
        }
        let plans = || parts.iter().map(|(_, plan)| plan);
        let differing = |plan: &&CampaignPlan| plans().filter_map(|other| difference(other, plan)).count();
        let Some(common) = plans().min_by_key(differing).cloned() else {
            bail!("nothing to merge: {}", problems.join("; "));
        };
        parts.retain(|(path, plan)| match difference(plan, &common) {
            None => true,
            Some(what) => {
                problems.push(format!("{} belongs to a different campaign: {what}", path.display()));
                false
            }
        });
        let there: BTreeSet<u64> = parts.iter().map(|(_, plan)| plan.shard.number).collect();
        let of = common.shard.of;
        for (path, _) in parts.iter().filter(|_| of > 1) {
            match has_finished(path) {
                Ok(true) => {}
                Ok(false) => problems.push(format!("{} did not finish; resume it", path.display())),
                Err(error) => problems.push(error.to_string()),
            }
        }
        problems.extend(
            (1..=of)
                .filter(|number| !there.contains(number))
                .map(|number| format!("shard {number}/{of} is missing")),
        );

        let mut warnings = Vec::new();
        let mut systems = parts
            .iter()
            .filter_map(|(path, _)| Some((path.display(), tested_system_fingerprint(path)?)));
        if let Some((first, expected)) = systems.next() {
            for (other, system) in systems.filter(|(_, system)| *system != expected) {
                match source_fingerprint(&system) == source_fingerprint(&expected) {
                    true => warnings.push(format!(
                        "{first} and {other} have tested different programs or settings"
                    )),
                    false => problems.push(format!(
                        "{first} and {other} have tested different versions of the system; run the older one again"
                    )),
                }
            }
        }
        Ok(Self {
            parts,
            problems,
            warnings,
        })
    }

    /// Returns the plan of the whole campaign.
    pub fn plan(&self) -> CampaignPlan {
        let started = self.parts.iter().map(|(_, plan)| &plan.started).min();
        CampaignPlan {
            shard: Shard::WHOLE,
            started: started.cloned().unwrap_or_default(),
            ..self.parts[0].1.clone()
        }
    }
}
