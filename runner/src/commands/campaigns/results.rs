//! The results of a campaign: resumes them, merges shards into them, and summarizes them.

use std::collections::BTreeSet;
use std::path::{Path, PathBuf};

use anyhow::{Context as _, bail};
use tribunal_history::campaign::{CampaignPlan, CampaignRun, CampaignSummary, Shard};
use tribunal_reports::campaign::Notes;

use super::cases::{Planned, runs};
use super::folder;
use super::folder::{Folder, FolderError, difference, load_plan};
use super::matching::unused_acceptances;
use super::summary::{Comparison, Tally};
use crate::commands::search::journal;
use crate::commands::search::summary::SearchSummary;

/// The directory with the results of a campaign. No other process can write to it while this exists.
#[derive(Debug)]
pub struct Results {
    folder: Folder,
    plan: CampaignPlan,
    done: BTreeSet<Planned>,
    /// Missing and damaged parts of merged shards.
    problems: Vec<String>,
}

impl Results {
    /// Creates the directory for this plan, or opens that of an interrupted campaign with the same plan.
    ///
    /// # Errors
    /// Returns an error if the directory contains anything else, is in use, or cannot be written.
    pub fn open(path: &Path, mut plan: CampaignPlan) -> Result<Self, FolderError> {
        let folder = Folder::open(path, &mut plan)?;
        let mut done = BTreeSet::new();
        folder::visit(path, &plan, |run| {
            done.insert((run.case, run.seed));
        })?;
        Ok(Self {
            folder,
            plan,
            done,
            problems: Vec::new(),
        })
    }

    /// Returns the path of the directory.
    pub fn path(&self) -> &Path {
        self.folder.path()
    }

    /// Returns the plan of the campaign.
    pub fn plan(&self) -> &CampaignPlan {
        &self.plan
    }

    /// Returns the number of runs that have a result.
    pub fn finished(&self) -> usize {
        self.done.len()
    }

    /// Returns the runs that have no result yet.
    pub fn pending(&self) -> Vec<Planned> {
        runs(&self.plan).filter(|run| !self.done.contains(run)).collect()
    }

    pub(crate) fn append(&mut self, run: &CampaignRun) -> Result<(), FolderError> {
        self.done.insert((run.case, run.seed));
        self.folder.append(run)
    }

    /// Adds the runs of the shards, with their run directories. What cannot be read is listed in the summary.
    ///
    /// # Errors
    /// Returns an error if a result cannot be written.
    pub fn merge(&mut self, mut shards: Shards) -> Result<(), FolderError> {
        self.problems.append(&mut shards.problems);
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
    pub fn summarize(&self, comparison: &Comparison<'_>, interrupted: bool) -> anyhow::Result<CampaignSummary> {
        self.summarize_with_notes(comparison, interrupted)
            .map(|(summary, _)| summary)
    }

    /// Like [`Results::summarize`], and also returns the notes that the reports show.
    ///
    /// # Errors
    /// Returns an error if the results cannot be read or the reports cannot be written.
    pub fn summarize_with_notes(
        &self,
        comparison: &Comparison<'_>,
        interrupted: bool,
    ) -> anyhow::Result<(CampaignSummary, Notes)> {
        let path = self.path();
        let mut search = journal::read(path)?.map(SearchSummary::new);
        let mut tally = Tally::new(&self.plan);
        let damaged = folder::visit(path, &self.plan, |mut run| {
            if let Some(search) = &mut search {
                search.count(&mut run);
            }
            tally.add(&run);
        })?;
        if let Some(search) = &search {
            tally.end_search(search.shortfall());
        }
        let mut summary = tally.finish(comparison, [self.problems.clone(), damaged].concat(), interrupted);
        let mut notes = search.map(|search| search.annotate(&mut summary)).unwrap_or_default();
        notes.add_warnings(self.warnings(&summary));
        tribunal_reports::campaign::write_with_notes(path, &summary, &notes)
            .with_context(|| format!("cannot write the report in {}", path.display()))?;
        Ok((summary, notes))
    }

    /// Returns warnings that do not affect the verdict: the `[[accepted]]` entries that match no failure of `summary`.
    pub fn warnings(&self, summary: &CampaignSummary) -> Vec<String> {
        unused_acceptances(&self.plan, summary)
    }
}

/// The directories of the shards of one campaign.
#[derive(Debug)]
pub struct Shards {
    /// At least one directory, with its plan.
    parts: Vec<(PathBuf, CampaignPlan)>,
    problems: Vec<String>,
}

impl Shards {
    /// Finds the shards of the campaign to which most of the directories belong.
    ///
    /// # Errors
    /// Returns an error if none of them belongs to a campaign.
    pub fn find(directories: &[PathBuf]) -> anyhow::Result<Self> {
        let (mut parts, mut problems) = (Vec::new(), Vec::new());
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
        // A shard writes its summary last, so one without a summary was killed or is still running.
        let unfinished = parts
            .iter()
            .filter(|(path, _)| of > 1 && !path.join(tribunal_reports::campaign::SUMMARY_FILE).exists());
        problems.extend(unfinished.map(|(path, _)| format!("{} did not finish; resume it", path.display())));
        problems.extend(
            (1..=of)
                .filter(|number| !there.contains(number))
                .map(|number| format!("shard {number}/{of} is missing")),
        );
        Ok(Self { parts, problems })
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
