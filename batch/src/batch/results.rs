//! The results of a campaign or a search, and the failures among them that are already known.

use std::collections::BTreeSet;
use std::path::Path;

use anyhow::Context as _;
use tribunal_history::campaign::{CampaignPlan, CampaignSummary, FailureStatus};
use tribunal_reports::EXCEPTIONS_TITLE;
use tribunal_reports::campaign::Notes;

use super::exceptions::SurvivedExceptions;
use super::folder;
use super::folder::{Folder, FolderError};
use super::matching::unused_acceptances;
use super::plan::{Planned, runs};
use super::record::RunRecord;
use super::summary::{Comparison, Tally, today};
use tribunal_harness::config::RunConfig;
use tribunal_harness::config::settings::CoverageFlags;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_harness::verdict::untested::CoverageGap;

/// The directory with the results of a campaign. No other process can write to it while this exists.
#[derive(Debug)]
pub struct Results {
    folder: Folder,
    plan: CampaignPlan,
    pub(crate) done: BTreeSet<Planned>,
    /// Missing and damaged parts of merged shards.
    pub(crate) problems: Vec<String>,
    pub(crate) warnings: Vec<String>,
    /// The earlier batch whose failures do not count.
    baseline: Option<CampaignSummary>,
    exceptions: SurvivedExceptions,
    allowed: Vec<CoverageGap>,
}

impl Results {
    /// Creates the directory for this plan, or opens one with the same plan and keeps its results. [`Results::start`]
    /// checks whether they still count.
    ///
    /// # Errors
    /// Returns an error if the directory contains anything else, is in use, or cannot be written.
    pub fn open(path: &Path, mut plan: CampaignPlan) -> Result<Self, FolderError> {
        let folder = Folder::open(path, &mut plan)?;
        let mut done = BTreeSet::new();
        let mut exceptions = SurvivedExceptions::default();
        folder::visit(path, &plan, |run| {
            exceptions.add(&run);
            done.insert((run.case, run.seed));
        })?;
        Ok(Self {
            folder,
            plan,
            done,
            problems: Vec::new(),
            warnings: Vec::new(),
            baseline: None,
            exceptions,
            allowed: Vec::new(),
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

    pub(crate) fn append(&mut self, run: &RunRecord) -> Result<(), FolderError> {
        self.done.insert((run.case, run.seed));
        self.exceptions.add(run);
        self.folder.append(run)
    }

    /// Returns true if the logs of a run are the first with some exception.
    pub(crate) fn has_new_exception(&self, run: &RunRecord) -> bool {
        self.exceptions.would_list_run(run)
    }

    /// Treats the failures of `baseline` like accepted ones while the batch runs.
    pub fn tolerate(&mut self, baseline: CampaignSummary) {
        self.baseline = Some(baseline);
    }

    /// Lets the summary pass despite the gaps in its coverage that `flags` allow.
    pub fn allow_untested(&mut self, flags: &CoverageFlags) {
        self.allowed.clone_from(&flags.allow_untested);
    }

    /// Makes a test write into this directory, and keeps a known failure from hiding others in it.
    pub(crate) fn configure_run(&self, config: &mut RunConfig) {
        config.runs_dir = self.path().join(folder::RUNS_DIR);

        let has_baseline = self
            .baseline
            .as_ref()
            .is_some_and(|baseline| !baseline.failures.is_empty());
        if has_baseline || !self.plan.accepted.is_empty() {
            config.fail_fast = false;
            config.ends_at_crash = false;
            config.prefer_write_once_keys();
        }
    }

    /// Returns the IDs of the failures of a run that would fail the batch.
    pub(crate) fn unexpected_failures(&self, run: &RunRecord) -> Vec<String> {
        if run.failures.is_empty() {
            return Vec::new();
        }

        let comparison = Comparison {
            baseline: self.baseline.as_ref(),
            only_new: true,
            today: &today(),
            policy: &ExitPolicy::default(),
        };
        let mut tally = Tally::new(self.plan());
        tally.add(run);
        let failures = tally.finish(&comparison, Vec::new(), false).failures.into_iter();
        failures
            .filter(|failure| failure.counts && failure.status != FailureStatus::Follows)
            .map(|failure| failure.id)
            .collect()
    }

    /// Adds up the results, and writes the summary and its pages.
    pub(crate) fn write_summary(
        &self,
        comparison: &Comparison<'_>,
        interrupted: bool,
        mut own: Option<&mut dyn BatchCoverage>,
    ) -> anyhow::Result<(CampaignSummary, Notes)> {
        let path = self.path();
        let mut tally = Tally::new(self.plan());
        let damaged = folder::visit(path, &self.plan, |mut run| {
            if let Some(own) = &mut own {
                own.count(&mut run);
            }
            tally.add(&run);
        })?;
        tally.allowed.clone_from(&self.allowed);
        if let Some(own) = &own {
            tally.end_search(own.properties(), own.untested_faults());
        }

        let mut summary = tally.finish(comparison, [self.problems.clone(), damaged].concat(), interrupted);
        let mut notes = own.map(|own| own.annotate(&mut summary)).unwrap_or_default();
        notes.add_section(EXCEPTIONS_TITLE, self.exceptions.lines());
        notes.add_brief_section(EXCEPTIONS_TITLE, self.exceptions.lines());
        notes.add_warnings(self.warnings(&summary));
        tribunal_reports::campaign::write(path, &summary, &notes)
            .with_context(|| format!("cannot write the report in {}", path.display()))?;
        if !interrupted {
            self.mark_finished()?;
        }
        Ok((summary, notes))
    }

    /// Returns warnings that do not affect the verdict, such as for an `[[accepted]]` entry that matches nothing.
    pub fn warnings(&self, summary: &CampaignSummary) -> Vec<String> {
        [self.warnings.clone(), unused_acceptances(&self.plan, summary)].concat()
    }
}

/// The part of the summary of a batch whose tests are drawn, and so have no coverage to meet one by one.
pub(crate) trait BatchCoverage {
    /// Takes over the coverage properties of a run.
    fn count(&mut self, run: &mut RunRecord);

    /// Returns the coverage of all runs together.
    fn properties(&self) -> Vec<Assessed>;

    /// Returns the words for the untested faults in the headline.
    fn untested_faults(&self) -> String;

    /// Completes the summary, and returns the notes for its pages.
    fn annotate(&self, summary: &mut CampaignSummary) -> Notes;
}
