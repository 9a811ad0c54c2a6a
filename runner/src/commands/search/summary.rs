//! Adds a search's journal to the summary of its campaign: the smallest test of each failure, and what was tried.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_history::campaign::{CampaignRun, CampaignSummary};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property, PropertyClass};
use tribunal_reports::campaign::Notes;

use super::draw::TestFeature;
use super::journal::{Entry, SmallestTest};
use crate::support::counted;
use crate::verdict::aspect::Aspect;
use crate::verdict::property;

/// A search passes only if at least this share of its tests reached a verdict.
const DECIDED_MIN: f64 = 0.5;

/// Number of untried crash points that the result names.
const NAMED_MAX: usize = 5;

/// The journal of a search, summed up.
#[derive(Default)]
pub(crate) struct SearchSummary {
    possible: BTreeSet<TestFeature>,
    /// The number of tests in which each feature took effect.
    exercised: BTreeMap<TestFeature, usize>,
    smallest: BTreeMap<String, SmallestTest>,
    /// The kinds of file operation, each with whether any test crashed a node at it.
    crash_points: BTreeMap<String, bool>,
    /// The numbers of tests, and of those that were inconclusive or tested too little.
    tests: usize,
    undecided: usize,
    /// The headline of the last such test.
    last_undecided: Option<String>,
    /// For each coverage property that no test has passed, its title and the reason.
    uncovered: BTreeMap<String, Option<String>>,
}

impl SearchSummary {
    pub fn new(entries: Vec<Entry>) -> Self {
        let mut summary = Self::default();
        for entry in entries {
            match entry {
                Entry::Space(features) => summary.possible.extend(features),
                Entry::Test(test) => {
                    for (name, is_tried) in test.crash_points {
                        *summary.crash_points.entry(name).or_default() |= is_tried;
                    }
                    for feature in test.exercised {
                        // There are too many drawn triggers to list them.
                        let feature = match feature {
                            TestFeature::Trigger(_) if !summary.possible.contains(&feature) => {
                                TestFeature::Trigger("single events".to_owned())
                            }
                            feature => feature,
                        };
                        *summary.exercised.entry(feature).or_default() += 1;
                    }
                }
                Entry::Smallest(test) => {
                    let rank = |test: &SmallestTest| (test.simplifications, test.tries);
                    if summary
                        .smallest
                        .get(&test.failure)
                        .is_none_or(|known| rank(known) <= rank(&test))
                    {
                        summary.smallest.insert(test.failure.clone(), test);
                    }
                }
            }
        }
        summary
    }

    /// Counts a run, and keeps it from deciding the verdict of the search if it has none itself. Short random tests
    /// often miss something, and the notes say what no test reached.
    pub fn count(&mut self, run: &mut CampaignRun) {
        self.tests += 1;
        // No short test tries most crash points, and a drawn event may never occur. These count for the search as a whole.
        let shared = [Aspect::CrashPoints.id(), Aspect::Triggers.id()];
        run.properties
            .retain(|property| !shared.contains(&property.id.as_str()));
        let is_short =
            |property: &Property| property.class == PropertyClass::Coverage && property.verdict == Outcome::Fail;
        if run.outcome == RunOutcome::Inconclusive
            || run.outcome == RunOutcome::InsufficientCoverage && run.properties.iter().any(is_short)
        {
            self.undecided += 1;
            self.last_undecided = Some(run.headline.clone());
        }
        for property in run
            .properties
            .iter()
            .filter(|property| property.class == PropertyClass::Coverage)
        {
            // What follows a semicolon is a list of details, and advice for a single run.
            let cause = property.detail.split("; ").next().unwrap_or_default();
            let reason = || Some(format!("{}: {cause}", property.title));
            match property.verdict {
                Outcome::Pass => _ = self.uncovered.insert(property.id.clone(), None),
                // It ended at its violation.
                _ if run.outcome == RunOutcome::Violation => {}
                _ => _ = self.uncovered.entry(property.id.clone()).or_insert_with(reason),
            }
        }
        run.properties
            .retain(|property| property.class != PropertyClass::Coverage || property.verdict == Outcome::Pass);
        for property in &mut run.properties {
            if property.verdict == Outcome::Unknown {
                property.verdict = Outcome::Vacuous;
            }
        }
    }

    /// Returns the failed property if the search has tested too little for a pass.
    pub fn shortfall(&self) -> Option<Property> {
        let detail = if self.tests == 0 {
            "no test has ended".to_owned()
        } else if self.undecided as f64 > self.tests as f64 * (1.0 - DECIDED_MIN) {
            let reason = self.last_undecided.as_deref().unwrap_or_default();
            format!(
                "{} of {} reached no verdict; the last one: {reason}",
                self.undecided,
                counted(self.tests, "test")
            )
        } else {
            return None;
        };
        Some(property(
            "search",
            "Enough tests",
            PropertyClass::Coverage,
            Outcome::Fail,
            detail,
        ))
    }

    /// Makes the smallest test of each failure its first example, and returns the notes for the reports.
    pub fn annotate(&self, summary: &mut CampaignSummary) -> Notes {
        let mut notes = Notes::of_search();
        for failure in summary.failures.iter_mut().filter(|failure| failure.runs > 0) {
            let Some(smallest) = self.smallest.get(&failure.id) else {
                continue;
            };
            failure
                .examples
                .retain(|example| example.command != smallest.run.command);
            failure.examples.insert(0, smallest.run.clone());
            failure.sentence.clone_from(&smallest.run.sentence);
            for note in describe(smallest) {
                notes.add_to_failure(&failure.id, note);
            }
        }
        let tried = self
            .exercised
            .iter()
            .map(|(feature, tests)| (feature, format!(" ({tests})")));
        let mut tried = by_kind(tried);
        let untried = self.crash_points.iter().filter(|(_, is_tried)| !**is_tried);
        let untried = untried.map(|(name, _)| format!("`{name:.60}`")).collect_vec();
        if let seen @ 1.. = self.crash_points.len() {
            let count = seen - untried.len();
            tried.push(format!("crash points: {count} of {seen} kinds of file operation"));
        }
        if self.undecided > 0 {
            let undecided = counted(self.undecided, "test");
            tried.push(format!(
                "{undecided} of {} ended inconclusive or with too little coverage",
                self.tests
            ));
        }
        notes.add_section("Tried (number of tests)", tried);
        let missed = self
            .possible
            .iter()
            .filter(|feature| !self.exercised.contains_key(feature));
        let mut missed = by_kind(missed.map(|feature| (feature, String::new())));
        match untried.split_at_checked(NAMED_MAX) {
            Some((named, more @ [_, ..])) => {
                missed.push(format!("crash points: {} and {} more", named.join(", "), more.len()));
            }
            _ if untried.is_empty() => {}
            _ => missed.push(format!("crash points: {}", untried.join(", "))),
        }
        missed.extend(self.uncovered.values().flatten().cloned());
        notes.add_section("Never reached", missed);
        notes
    }
}

fn describe(smallest: &SmallestTest) -> Vec<String> {
    let rate = match smallest.tries {
        0 => "the search ended before it was repeated".to_owned(),
        tries => format!(
            "it failed again in {} of {}",
            smallest.repeats,
            counted(tries as usize, "repetition")
        ),
    };
    let needed = smallest
        .features
        .iter()
        .filter(|feature| !matches!(feature, TestFeature::Assumes(_)));
    let needed = by_kind(needed.map(|feature| (feature, String::new()))).join("; ");
    let mut notes = vec![format!("smallest test ({needed}): {rate}")];
    notes.extend(smallest.features.iter().filter_map(|feature| match feature {
        TestFeature::Assumes(assumption) => {
            let (key, what) = assumption.words();
            Some(format!(
                "assumes: the store tolerates {what}; if not, set search.tolerates.{key} = false"
            ))
        }
        _ => None,
    }));
    if notes.len() == 1 {
        notes.push("assumes: nothing about disks or clocks".to_owned());
    }
    notes
}

/// Returns the kind of a feature, and its name.
fn name(feature: &TestFeature) -> (&'static str, String) {
    match feature {
        TestFeature::Workload(name) => ("workloads", name.clone()),
        TestFeature::Fault(name) => ("faults", name.clone()),
        TestFeature::Trigger(name) => ("triggers", name.clone()),
        TestFeature::Setting(name) => ("settings", name.clone()),
        TestFeature::Assumes(assumption) => ("claims", assumption.words().0.replace('_', " ")),
    }
}

/// Returns a line for each kind of feature. The features are sorted, and each has a suffix.
fn by_kind<'a>(features: impl Iterator<Item = (&'a TestFeature, String)>) -> Vec<String> {
    let named = features.map(|(feature, suffix)| (name(feature), suffix));
    let kinds = named.chunk_by(|((kind, _), _)| *kind);
    let lines = kinds
        .into_iter()
        .map(|(kind, names)| format!("{kind}: {}", names.map(|((_, name), suffix)| name + &suffix).join(", ")));
    lines.collect()
}
