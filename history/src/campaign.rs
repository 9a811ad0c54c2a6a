//! Campaigns: many runs that are defined in one file. `campaign.json` has the plan, `runs.jsonl` a line for each
//! finished run, and `summary.json` the results.

use std::collections::{BTreeMap, BTreeSet};

use serde::{Deserialize, Serialize};

use crate::FaultKind;
use crate::record::Record;
use crate::report::{Property, PropertyClass, RunOutcome};

/// The block of a sweep, whose seeds are in none.
pub const NO_BLOCK: u64 = 0;

/// Plan of a campaign (`campaign.json`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CampaignPlan {
    /// Name of the campaign, the same every night.
    pub name: String,
    /// Number of the block of seeds. Two blocks have no seed in common.
    pub block: u64,
    /// The part of the campaign that was run here.
    pub shard: Shard,
    /// Start time, UTC, ISO 8601.
    pub started: String,
    /// Version of Tribunal.
    pub tribunal_version: String,
    /// Settings to run, each with several seeds.
    pub cases: Vec<CampaignCase>,
    /// Known failures that do not count until they expire.
    pub accepted: Vec<Accepted>,
}

impl Record for CampaignPlan {
    const FORMAT: &'static str = "tribunal-campaign";
    const VERSION: u32 = 1;
}

/// One of several parts of a campaign.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Shard {
    /// Number of this part, from 1.
    pub number: u64,
    /// Number of all parts.
    pub of: u64,
}

impl Shard {
    /// The whole campaign.
    pub const WHOLE: Self = Self { number: 1, of: 1 };
}

/// Settings that are run with several seeds.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CampaignCase {
    /// Name that does not depend on the seeds, such as `builtin.register`.
    pub name: String,
    /// Flags of `tribunal run`, without the seed.
    pub flags: Vec<String>,
    /// Number of seeds.
    pub seeds: u64,
}

/// A known failure that is ignored for a limited time.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Accepted {
    /// Id of the failure, or its beginning up to a slash.
    pub failure: String,
    /// The affected system; none for any.
    pub system: Option<String>,
    /// Reason for accepting it.
    pub reason: String,
    /// Last day of the acceptance, ISO 8601.
    pub until: String,
}

/// Result of a run: a line of `runs.jsonl`. The line also has the run's `results`, from which a summary is computed.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CampaignRun {
    /// Index of the run's case in the plan.
    pub case: usize,
    /// The seed.
    pub seed: u64,
    /// The system under test with its version, for display.
    pub system: String,
    /// Outcome of the run.
    pub outcome: RunOutcome,
    /// Summary in one line.
    pub headline: String,
    /// Every property that was checked.
    pub properties: Vec<Property>,
    /// Failures without duplicates, the clearest first.
    pub failures: Vec<Failure>,
    /// Operations that succeeded.
    pub ok: u64,
    /// Duration in milliseconds of wall-clock time.
    pub took_ms: u64,
    /// Command that repeats the run.
    pub command: String,
    /// Run directory, relative to the campaign's; none if it was not kept.
    pub dir: Option<String>,
}

impl Record for CampaignRun {
    const FORMAT: &'static str = "tribunal-campaign-run";
    /// Version 2 has `results`.
    const VERSION: u32 = 2;
    const VERSION_MIN: u32 = 1;
}

/// A failure of a run.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct Failure {
    /// Id that does not depend on the seed: property, class, shape.
    pub id: String,
    /// Id of the violated property.
    pub property: String,
    /// Class of the property.
    pub class: PropertyClass,
    /// Description of what happened in this run.
    pub sentence: String,
    /// Id of the clearest failure of this run, if that is another one: this one may be a symptom of it.
    pub after: Option<String>,
}

/// Results of a campaign (`summary.json`).
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
pub struct CampaignSummary {
    /// Name of the campaign.
    pub name: String,
    /// Number of the block of seeds.
    pub block: u64,
    /// The part of the campaign that was run.
    pub shard: Shard,
    /// Start time, UTC, ISO 8601.
    pub started: String,
    /// The worst outcome, without accepted failures.
    pub outcome: RunOutcome,
    /// The corresponding exit code.
    pub exit_code: u8,
    /// Summary in one line: new failures, or what was shown.
    pub headline: String,
    /// Start time of the campaign that this one was compared with; none without a comparison.
    pub baseline: Option<String>,
    /// Every failure seen so far, new ones first. Fixed ones stay, so that a regression is recognized.
    pub failures: Vec<SeenFailure>,
    /// Results of each case.
    pub cases: Vec<CaseSummary>,
    /// Data that is missing or could not be read.
    pub problems: Vec<String>,
    /// How often each failure has shown, over a series of campaigns. The summaries of earlier releases have none.
    #[serde(default, skip_serializing_if = "Vec::is_empty")]
    pub rates: Vec<RecordedRate>,
    /// In a sweep: the faults that were tried, and those of them that took effect.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub faults: BTreeMap<FaultKind, [u64; 2]>,
    /// In a sweep: the counts of rare events, by name.
    #[serde(default, skip_serializing_if = "BTreeMap::is_empty")]
    pub counters: BTreeMap<String, u64>,
}

impl CampaignSummary {
    /// Returns the rate of one of its failures.
    pub fn rate_of(&self, failure: &SeenFailure) -> Option<&RecordedRate> {
        self.rates
            .iter()
            .find(|rate| rate.id == failure.id && rate.system == failure.system)
    }
}

/// The runs with and without one failure. Only the cases that have shown it count.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecordedRate {
    /// The ID of the failure.
    pub id: String,
    /// Its system.
    pub system: String,
    /// The names of the cases that have shown it.
    pub cases: BTreeSet<String>,
    /// The number of runs with it.
    pub failing: u64,
    /// The number of runs from the first campaign with it to the last.
    pub runs: u64,
    /// The number of runs since then, until it counted as fixed.
    pub clean: u64,
    /// The start of the campaign since which it counts as fixed.
    pub fixed: Option<String>,
    /// False if the ID is that of an earlier release, in which several failures may share it.
    #[serde(default)]
    pub has_current_id: bool,
}

impl Record for CampaignSummary {
    const FORMAT: &'static str = "tribunal-campaign-summary";
    const VERSION: u32 = 1;
}

/// A failure across all runs and earlier campaigns.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct SeenFailure {
    /// See [`Failure::id`].
    pub id: String,
    /// Name of the system under test in the campaign's file.
    pub system: String,
    /// Status compared with earlier campaigns.
    pub status: FailureStatus,
    /// True if it makes the campaign fail.
    pub counts: bool,
    /// Id of the violated property.
    pub property: String,
    /// Description of what happened in the first run that had it.
    pub sentence: String,
    /// Number of runs of this campaign that had it.
    pub runs: u64,
    /// The first of these runs.
    pub examples: Vec<FailingRun>,
    /// Start time of the campaign that saw it first.
    pub first_seen: String,
    /// Start time of the campaign that saw it last.
    pub last_seen: String,
    /// Reason and end of its acceptance; kept after that day.
    pub accepted: Option<Accepted>,
}

/// Status of a failure compared with earlier campaigns.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord, Hash, Serialize, Deserialize)]
#[serde(rename_all = "kebab-case")]
pub enum FailureStatus {
    /// No earlier campaign had this failure, or it was fixed and has regressed. `first_seen` tells which.
    New,
    /// An earlier campaign had this failure, and it does not count as fixed yet.
    Known,
    /// It was seen with a clearer failure, and may be a symptom of that.
    Follows,
    /// It is accepted for a limited time.
    Accepted,
    /// It counts as fixed, because the runs since it was last seen would very probably have shown it.
    Gone,
}

/// A run that had a failure.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct FailingRun {
    /// Name of the case.
    pub case: String,
    /// The seed.
    pub seed: u64,
    /// Description of what happened in this run.
    pub sentence: String,
    /// Command that repeats the run.
    pub command: String,
    /// Run directory, relative to the campaign's; none if it was not kept.
    pub dir: Option<String>,
}

/// Results of all runs of a case.
#[derive(Clone, Debug, PartialEq, Eq, Serialize, Deserialize)]
#[serde(deny_unknown_fields)]
pub struct CaseSummary {
    /// See [`CampaignCase::name`].
    pub name: String,
    /// The systems under test with their versions, for display.
    pub system: String,
    /// Flags of `tribunal run`, without the seed.
    pub flags: Vec<String>,
    /// Number of planned runs.
    pub planned: u64,
    /// Number of finished runs.
    pub runs: u64,
    /// Number of runs with a failure.
    pub failing: u64,
    /// Operations that succeeded.
    pub ok: u64,
    /// Total duration of the runs in milliseconds of wall-clock time.
    pub took_ms: u64,
    /// Each property over all runs: the worst result, but for coverage the best, since one run may reach what another
    /// does not.
    pub properties: Vec<Property>,
}
