//! The summary of a campaign: its results, and which of its failures are new.
//!
//! Runs are added one by one and not kept. A failure counts unless it is accepted or, if only new ones are asked for,
//! was in an earlier campaign. Coverage is evaluated over all runs of a case, since one run may reach what another did
//! not. A shard leaves that to the merged campaign.

#[cfg(test)]
pub(crate) mod tests;

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::campaign::{
    CampaignPlan, CampaignRun, CampaignSummary, CaseSummary, FailingRun, Failure, FailureStatus, SeenFailure,
};
use tribunal_history::report::RunOutcome;
use tribunal_history::text::listed;
use tribunal_history::{Outcome, Property, PropertyClass};
use tribunal_reports::{failure, plural};

use super::failure::{is_failure, is_invariant_failure};
use super::matching::{current_system, is_lost_write, is_same_failure, matches_accepted_entry};
use crate::support::{counted, grouped};
use crate::verdict::outcome::{ExitPolicy, PropertySum, outcome};
use crate::verdict::untested::{CoverageGap, allow_coverage_gaps, describe_untested};
use crate::verdict::{Assessment, BuiltInProperty};

/// Largest number of runs that are named for each failure and case.
const EXAMPLES_MAX: usize = 3;

/// The accumulated results of a campaign's runs.
#[derive(Clone, Debug)]
pub struct Tally<'p> {
    plan: &'p CampaignPlan,
    cases: Vec<CaseSummary>,
    /// The properties of each case.
    sums: Vec<PropertySum>,
    failures: BTreeMap<FailureKey, TrackedFailure>,
    pub(super) allowed: Vec<CoverageGap>,
    /// For a search: the coverage of all tests together, and the words for its untested faults.
    search: Option<(Vec<Property>, String)>,
}

/// A failure, and the runs that it was seen in.
#[derive(Clone, Debug)]
struct TrackedFailure {
    failure: SeenFailure,
    /// The class of the property that it violates.
    class: PropertyClass,
    /// The ids of clearer failures that it was seen with.
    clearer: BTreeSet<String>,
    /// True if it was the clearest failure of a run.
    is_clearest: bool,
    /// True if it was a symptom of another one in the baseline.
    was_symptom: bool,
}

/// The system in which a failure occurred, and the failure's id.
type FailureKey = (String, String);

impl TrackedFailure {
    /// Returns its part in the outcome. The runs with a known failure are witnesses that there was no other one.
    fn as_property(&self) -> Option<Property> {
        let assessment = match self.failure.counts {
            true => Assessment::violated(""),
            false => Assessment::from_observation_count(self.failure.runs, String::new()),
        };
        (self.failure.runs > 0).then(|| assessment.into_property("", "", self.class))
    }

    fn new(class: PropertyClass, failure: SeenFailure) -> Self {
        Self {
            failure,
            class,
            clearer: BTreeSet::new(),
            is_clearest: false,
            was_symptom: false,
        }
    }
}

/// The baseline of a campaign, and the rules that decide which failures count.
#[derive(Clone, Debug)]
pub struct Comparison<'a> {
    /// The summary of an earlier campaign.
    pub baseline: Option<&'a CampaignSummary>,
    /// True if failures in the baseline do not count.
    pub only_new: bool,
    /// The current day, ISO 8601.
    pub today: &'a str,
    /// The policy for the exit code.
    pub policy: &'a ExitPolicy,
}

#[doc(hidden)]
pub use Comparison as Against;

impl<'p> Tally<'p> {
    /// Creates a tally without runs.
    pub fn new(plan: &'p CampaignPlan) -> Self {
        let mut cases: Vec<CaseSummary> = plan
            .cases
            .iter()
            .map(|case| CaseSummary {
                name: case.name.clone(),
                system: String::new(),
                flags: case.flags.clone(),
                planned: 0,
                runs: 0,
                failing: 0,
                ok: 0,
                took_ms: 0,
                properties: Vec::new(),
            })
            .collect();
        for (case, _) in super::plan::runs(plan) {
            cases[case].planned += 1;
        }
        Self {
            plan,
            sums: vec![PropertySum::default(); cases.len()],
            cases,
            failures: BTreeMap::new(),
            allowed: Vec::new(),
            search: None,
        }
    }

    /// Ends the tally of a search, which plans no number of runs.
    pub(super) fn end_search(&mut self, coverage: Vec<Property>, untested_faults: String) {
        self.cases.iter_mut().for_each(|case| case.planned = case.runs);
        self.search = Some((coverage, untested_faults));
    }

    /// Adds a run.
    pub fn add(&mut self, run: &CampaignRun) {
        let case = &mut self.cases[run.case];
        case.runs += 1;
        case.failing += u64::from(!run.failures.is_empty());
        case.ok += run.ok;
        case.took_ms += run.took_ms;
        if !run.system.is_empty() && !case.system.split(", ").any(|system| system == run.system) {
            if !case.system.is_empty() {
                case.system.push_str(", ");
            }
            case.system.push_str(&run.system);
        }
        self.sums[run.case].add_repetition(run.outcome, &run.properties);
        let system = system_of(&case.flags).to_owned();
        for failure in &run.failures {
            self.add_failure(&system, failure, run);
        }
    }

    fn add_failure(&mut self, system: &str, failure: &Failure, run: &CampaignRun) {
        let case = &self.cases[run.case].name;
        let seen = self.failures.entry((system.to_owned(), failure.id.clone()));
        let seen = seen.or_insert_with(|| {
            TrackedFailure::new(
                failure.class,
                SeenFailure {
                    id: failure.id.clone(),
                    system: system.to_owned(),
                    status: FailureStatus::New,
                    counts: true,
                    property: failure.property.clone(),
                    sentence: failure.sentence.clone(),
                    runs: 0,
                    examples: Vec::new(),
                    first_seen: self.plan.started.clone(),
                    last_seen: self.plan.started.clone(),
                    accepted: None,
                },
            )
        });
        seen.is_clearest |= failure.after.is_none();
        seen.clearer.extend(failure.after.clone());
        let seen = &mut seen.failure;
        seen.runs += 1;
        if seen.examples.iter().filter(|example| example.case == *case).count() < EXAMPLES_MAX {
            seen.examples.push(FailingRun {
                case: case.clone(),
                seed: super::plan::fixed_seed(&self.plan.cases[run.case]).unwrap_or(run.seed),
                sentence: failure.sentence.clone(),
                command: run.command.clone(),
                dir: run.dir.clone(),
            });
        }
    }

    /// Returns the summary of the campaign. `problems` describes the results that are missing or could not be read.
    pub fn finish(mut self, comparison: &Comparison<'_>, problems: Vec<String>, interrupted: bool) -> CampaignSummary {
        let runs: u64 = self.cases.iter().map(|case| case.runs).sum();
        let planned: u64 = self.cases.iter().map(|case| case.planned).sum();
        let failures = self.compare_with_baseline(comparison, runs < planned);
        for (case, sum) in self.cases.iter_mut().zip(&self.sums) {
            case.properties = sum.properties();
            allow_coverage_gaps(&self.allowed, &mut case.properties);
        }

        let coverage = self.coverage_properties(runs, planned);
        let mut verdicts: Vec<Property> = failures.iter().filter_map(TrackedFailure::as_property).collect();
        verdicts.extend(
            problems
                .iter()
                .map(|problem| Assessment::error(problem).into_property("", "", PropertyClass::Harness)),
        );
        verdicts.extend_from_slice(&coverage);
        let outcome = outcome(&verdicts, interrupted);

        let failures: Vec<SeenFailure> = failures.into_iter().map(|seen| seen.failure).collect();
        let mut headline = format!(
            "{} · {}",
            self.headline(outcome, &failures, &coverage),
            self.describe_runs(runs, planned)
        );
        if !problems.is_empty() && !failures.iter().any(|failure| failure.counts) {
            headline = format!("{}; {headline}", problems[0]);
        }
        CampaignSummary {
            name: self.plan.name.clone(),
            block: self.plan.block,
            shard: self.plan.shard,
            started: self.plan.started.clone(),
            outcome,
            exit_code: if interrupted {
                comparison.policy.code_interrupted(outcome)
            } else {
                comparison.policy.code(outcome)
            },
            headline,
            baseline: comparison.baseline.map(|baseline| baseline.started.clone()),
            failures,
            cases: self.cases,
            problems,
        }
    }

    /// Returns the properties that decide the outcome beside the failures.
    fn coverage_properties(&self, runs: u64, planned: u64) -> Vec<Property> {
        let mut properties = match &self.search {
            Some((properties, _)) => properties.clone(),
            None => {
                let of_cases = self.cases.iter().flat_map(|case| &case.properties);
                of_cases.cloned().chain([self.every_case_ran_property()]).collect()
            }
        };
        properties.retain(|property| !is_failure(property));
        allow_coverage_gaps(&self.allowed, &mut properties);

        // A shard only has to do its part, which may be empty.
        if self.plan.shard.of > 1 && (runs > 0 || planned == 0) {
            properties
                .retain(|property| property.verdict != Outcome::Fail || BuiltInProperty::EnoughTests.matches(property));
            properties.extend(
                (planned == 0).then(|| BuiltInProperty::Exercised.property(Assessment::untested("it has no runs"))),
            );
        }
        properties
    }

    fn every_case_ran_property(&self) -> Property {
        let planned = self.cases.iter().filter(|case| case.planned > 0);
        let skipped: Vec<_> = planned
            .clone()
            .filter(|case| case.runs == 0)
            .map(|case| &case.name)
            .collect();
        let assessment = match &skipped[..] {
            [] => Assessment::pass_if_observed(
                planned.count(),
                |cases| cases.format_with_noun("case"),
                "there are no cases",
            ),
            [first, rest @ ..] if rest.len() >= EXAMPLES_MAX => Assessment::untested(format!(
                "{first} and {} more cases had no run; raise the budget",
                rest.len()
            )),
            names => Assessment::untested(format!("{} had no run; raise the budget", listed(names))),
        };
        BuiltInProperty::Cases.property(assessment.fail_if_untested())
    }

    fn describe_runs(&self, runs: u64, planned: u64) -> String {
        let cases = counted(self.cases.len(), "case");
        match &self.search {
            Some(_) => plural(runs, "test"),
            None if runs == planned => format!("{} of {cases}", plural(runs, "run")),
            None => format!("{} of {} of {cases}", grouped(runs), plural(planned, "run")),
        }
    }

    fn headline(&self, outcome: RunOutcome, failures: &[SeenFailure], coverage: &[Property]) -> String {
        let number = |status| {
            failures
                .iter()
                .filter(|failure| failure.runs > 0 && failure.status == status)
                .count()
        };
        let mut parts = Vec::new();
        if let new @ 1.. = number(FailureStatus::New) {
            parts.push(counted(new, "new failure"));
        }
        for (status, word) in [(FailureStatus::Known, "known"), (FailureStatus::Accepted, "accepted")] {
            if let number @ 1.. = number(status) {
                parts.push(format!("{} {word}", grouped(number as u64)));
            }
        }

        let first = |verdict| coverage.iter().find(|property| property.verdict == verdict);
        let has_run = self.cases.iter().any(|case| case.runs > 0);
        parts.extend(match outcome {
            _ if !has_run && self.search.is_none() => Some("nothing was run".to_owned()),
            RunOutcome::Inconclusive => first(Outcome::Unknown).map(failure),
            RunOutcome::InsufficientCoverage => first(Outcome::Fail)
                .or(first(Outcome::Vacuous))
                .map(|gap| format!("not enough was tested: {}", gap.detail)),
            _ => None,
        });
        if parts.is_empty() {
            let ok: u64 = self.cases.iter().map(|case| case.ok).sum();
            parts.push(format!("no failure in {} successful operations", grouped(ok)));
        }

        let mut headline = parts.join(", ");
        if outcome == RunOutcome::Pass {
            headline += &self.describe_gaps(coverage);
        }
        headline
    }

    fn describe_gaps(&self, coverage: &[Property]) -> String {
        if let Some((_, faults)) = &self.search {
            return describe_untested(coverage, faults);
        }

        // One case may test what another case of the same system leaves out.
        let mut by_system: BTreeMap<&str, PropertySum> = BTreeMap::new();
        for case in &self.cases {
            by_system
                .entry(system_of(&case.flags))
                .or_default()
                .add(&case.properties);
        }
        let of_cases = coverage
            .iter()
            .filter(|one| BuiltInProperty::Cases.matches(one) || BuiltInProperty::Faults.matches(one));
        let of_systems: Vec<Property> = by_system.values().flat_map(PropertySum::properties).collect();
        describe_untested(of_systems.iter().chain(of_cases), "")
    }

    /// Returns the failures of this campaign and of the baseline: new, known, accepted, and gone ones, in this order.
    /// No failure is gone while runs are missing.
    fn compare_with_baseline(&mut self, comparison: &Comparison<'_>, is_unfinished: bool) -> Vec<TrackedFailure> {
        let mut failures = std::mem::take(&mut self.failures);
        if let Some(baseline) = comparison.baseline {
            for before in &baseline.failures {
                let system = current_system(&before.system, &baseline.cases, &self.cases);
                carry_over_baseline_failure(&mut failures, before, system, is_unfinished);
            }
        }
        for TrackedFailure { failure, .. } in failures.values_mut().filter(|seen| seen.failure.runs > 0) {
            let matching = self
                .plan
                .accepted
                .iter()
                .filter(|accepted| matches_accepted_entry(accepted, failure, &self.cases));
            // If several match, the one that lasts longest; days in ISO 8601 sort as text.
            let accepted = matching.max_by(|one, other| one.until.cmp(&other.until)).cloned();
            if accepted
                .iter()
                .any(|accepted| accepted.until.as_str() >= comparison.today)
            {
                failure.status = FailureStatus::Accepted;
            }
            failure.accepted = accepted;
        }
        // An accepted failure does not hide those that follow it.
        let is_accepted = |(_, seen): &(&FailureKey, &TrackedFailure)| seen.failure.status == FailureStatus::Accepted;
        let accepted: BTreeSet<FailureKey> = failures
            .iter()
            .filter(is_accepted)
            .map(|(key, _)| key.clone())
            .collect();
        let symptoms = secondary_failures(&failures);
        for (key, seen) in failures.iter_mut().filter(|(_, seen)| seen.failure.runs > 0) {
            let mut clearer = seen.clearer.iter().map(|id| (key.0.clone(), id.clone()));
            let only_follows = !seen.is_clearest && clearer.all(|clearer| !accepted.contains(&clearer));
            // A baseline that has only stale reads, for example, does not explain a loss of data.
            let is_new_loss = comparison.only_new
                && is_lost_write(&key.1)
                && !seen
                    .clearer
                    .iter()
                    .any(|id| is_lost_write(id) || is_invariant_failure(id));

            // A failure that was listed on its own before stays so, whatever it occurs with.
            let may_follow = match seen.failure.status {
                FailureStatus::New => !is_new_loss,
                FailureStatus::Known => seen.was_symptom,
                FailureStatus::Follows | FailureStatus::Accepted | FailureStatus::Gone => false,
            };
            if may_follow && only_follows || symptoms.contains(key) {
                seen.failure.status = FailureStatus::Follows;
            }
            seen.failure.counts = match seen.failure.status {
                FailureStatus::New => true,
                FailureStatus::Known => !comparison.only_new,
                FailureStatus::Follows | FailureStatus::Accepted | FailureStatus::Gone => false,
            };
        }
        let mut failures: Vec<TrackedFailure> = failures.into_values().collect();
        failures.sort_by_key(|seen| (seen.failure.status, Reverse(seen.failure.runs)));
        failures
    }
}

/// Marks the recurrences of a baseline's failure on `system` as known. If there are none, the failure is added without
/// runs, so that it is not new when it returns.
fn carry_over_baseline_failure(
    failures: &mut BTreeMap<FailureKey, TrackedFailure>,
    before: &SeenFailure,
    system: &str,
    is_unfinished: bool,
) {
    let was_symptom = before.status == FailureStatus::Follows;
    let mut has_recurred = false;
    for TrackedFailure {
        failure,
        was_symptom: inherited,
        ..
    } in failures.values_mut()
    {
        if failure.runs == 0 || failure.system != system || !is_same_failure(&before.id, &failure.id) {
            continue;
        }
        has_recurred = true;
        // If the baseline has it under several lists of faults, the entry with the same list wins.
        if failure.status == FailureStatus::New || failure.id == before.id {
            failure.status = FailureStatus::Known;
            failure.first_seen.clone_from(&before.first_seen);
            *inherited = was_symptom;
        }
    }
    if !has_recurred {
        let failure = SeenFailure {
            system: system.to_owned(),
            status: match before.status == FailureStatus::Gone || !is_unfinished {
                true => FailureStatus::Gone,
                false => FailureStatus::Known,
            },
            counts: false,
            runs: 0,
            examples: Vec::new(),
            accepted: None,
            ..before.clone()
        };
        let key = (system.to_owned(), before.id.clone());
        failures.insert(key, TrackedFailure::new(PropertyClass::Safety, failure));
    }
}

/// Returns the failures that are symptoms of a clearer one although they occurred alone in some run: failures linked by
/// runs with several of them are taken for one failure. A new failure is never taken for a symptom of a known one.
fn secondary_failures(failures: &BTreeMap<FailureKey, TrackedFailure>) -> BTreeSet<FailureKey> {
    let mut symptoms = BTreeSet::new();
    for status in [FailureStatus::New, FailureStatus::Known] {
        let is_open = |key: &FailureKey| {
            let seen = failures.get(key).map(|seen| &seen.failure);
            seen.is_some_and(|failure| failure.status == status && failure.runs > 0)
        };
        let mut groups: Vec<BTreeSet<FailureKey>> = Vec::new();
        for (key, seen) in failures.iter().filter(|(key, _)| is_open(key)) {
            let clearer = seen.clearer.iter().map(|id| (key.0.clone(), id.clone()));
            let mut group: BTreeSet<FailureKey> = clearer.filter(is_open).chain([key.clone()]).collect();
            let linked = groups.extract_if(.., |other| !other.is_disjoint(&group));
            for linked in linked.collect::<Vec<_>>() {
                group.extend(linked);
            }
            groups.push(group);
        }
        for group in groups {
            let clearest = group.iter().min_by_key(|key| {
                let seen = &failures[*key];
                (!seen.is_clearest, !seen.clearer.is_empty(), Reverse(seen.failure.runs))
            });
            let is_own = |key: &FailureKey| is_invariant_failure(&key.1) && failures[key].is_clearest;
            let others = group.iter().filter(|key| Some(*key) != clearest && !is_own(key));
            symptoms.extend(others.cloned());
        }
    }
    symptoms
}

/// Returns the system that the flags of a run name.
pub fn system_of(flags: &[String]) -> &str {
    let named = flags.iter().find_map(|flag| flag.strip_prefix("--system="));
    named.unwrap_or("builtin")
}

/// Returns the current day in UTC, for [`Comparison::today`].
pub fn today() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%d").to_string()
}
