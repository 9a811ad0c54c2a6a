//! The member `rates` of `summary.json`: how often each failure has shown, over a series of campaigns.

use std::collections::BTreeSet;

use serde::{Deserialize, Serialize};
use tribunal_history::campaign::{CampaignSummary, SeenFailure};
use tribunal_history::record::Record;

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

/// The rates in a summary. Those of earlier releases have none.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
#[non_exhaustive]
pub struct RecordedRates {
    /// A rate for each failure.
    #[serde(default)]
    pub rates: Vec<RecordedRate>,
}

impl Record for RecordedRates {
    const FORMAT: &'static str = CampaignSummary::FORMAT;
    const VERSION: u32 = CampaignSummary::VERSION;
}

impl RecordedRates {
    /// Returns the rate of a failure in the same summary.
    pub fn of(&self, failure: &SeenFailure) -> Option<&RecordedRate> {
        self.rates
            .iter()
            .find(|rate| rate.id == failure.id && rate.system == failure.system)
    }

    /// Returns the whole content of `summary.json`.
    pub fn with_summary(&self, summary: &CampaignSummary) -> serde_json::Value {
        let mut whole = summary.to_value();
        if !self.rates.is_empty() {
            whole["rates"] = self.to_value()["rates"].take();
        }
        whole
    }
}
