//! The summary of a batch: its results, and which of its failures are new.
//!
//! Runs are added one by one and not kept. A failure counts unless it is accepted or, if only new ones are asked for,
//! is known from a baseline. Coverage is evaluated over all runs of a case, since one run may reach what another did
//! not. A shard leaves that to the merged campaign.

mod repetitions;
mod status;
#[cfg(test)]
pub(crate) mod tests;

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::campaign::{CampaignPlan, CampaignSummary, CaseSummary, FailureStatus, SeenFailure};
use tribunal_history::report::RunOutcome;
use tribunal_history::text::listed;
use tribunal_history::{Outcome, PropertyClass};
use tribunal_reports::campaign::is_regressed;
use tribunal_reports::{failure, plural};

use self::status::{FailureKey, TrackedFailure};
use super::plan::{is_exploration, is_saved_test};
use super::rate::Chances;
use super::record::RunRecord;
use tribunal_harness::output;
use tribunal_harness::support::{counted, grouped};
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::outcome::{ExitPolicy, PropertySum, decide};
use tribunal_harness::verdict::untested::{CoverageGap, allow_coverage_gaps, describe_untested};
use tribunal_harness::verdict::{Assessment, BuiltInProperty, Gap};

/// Largest number of runs that are named for each failure and case.
const EXAMPLES_MAX: usize = 3;

/// The sum of the runs of a batch.
#[derive(Clone, Debug)]
pub struct Tally {
    plan: CampaignPlan,
    kind: BatchKind,
    cases: Vec<CaseSummary>,
    /// The systems that the runs of each case have tested.
    systems: Vec<Vec<String>>,
    /// The properties of each case.
    sums: Vec<PropertySum>,
    /// Those sums, once all runs were added.
    properties: Vec<Vec<Assessed>>,
    chances: Vec<Chances>,
    failures: BTreeMap<FailureKey, TrackedFailure>,
    pub(crate) allowed: Vec<CoverageGap>,
}

/// The kinds of batch, which differ in the coverage that they need.
#[derive(Clone, Debug)]
enum BatchKind {
    /// Each case has to run, and to meet its own coverage.
    Campaign,
    /// Only the coverage of all tests together counts.
    Search {
        coverage: Vec<Assessed>,
        /// The words for the untested faults in the headline.
        untested_faults: String,
    },
    /// The only case has to meet its own coverage, and this further one.
    Repetitions { coverage: Vec<Assessed> },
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

impl Tally {
    /// Creates a tally without runs.
    pub(crate) fn new(plan: &CampaignPlan) -> Self {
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
            plan: plan.clone(),
            kind: BatchKind::Campaign,
            sums: vec![PropertySum::default(); cases.len()],
            properties: Vec::new(),
            systems: vec![Vec::new(); cases.len()],
            chances: vec![Chances::default(); cases.len()],
            cases,
            failures: BTreeMap::new(),
            allowed: Vec::new(),
        }
    }

    /// Ends the tally of a search.
    pub(super) fn end_search(&mut self, coverage: Vec<Assessed>, untested_faults: String) {
        self.kind = BatchKind::Search {
            coverage,
            untested_faults,
        };
    }

    pub(crate) fn add(&mut self, run: &RunRecord) {
        let case = &mut self.cases[run.case];
        case.runs += 1;
        case.failing += u64::from(!run.failures.is_empty());
        case.ok += run.ok;
        case.took_ms += run.took_ms;
        let systems = &mut self.systems[run.case];
        if !run.system.is_empty() && !systems.contains(&run.system) {
            systems.push(run.system.clone());
            case.system = systems.join(", ");
        }
        self.sums[run.case].add_run(run.outcome, &run.properties);
        self.chances[run.case].add(run);
        let system = system_of(&case.flags).to_owned();
        for failure in &run.failures {
            self.add_failure(&system, failure, run);
        }
    }

    /// Returns the summary of the campaign. `problems` describes the results that are missing or could not be read.
    pub(crate) fn finish(
        mut self,
        comparison: &Comparison<'_>,
        problems: Vec<String>,
        interrupted: bool,
    ) -> CampaignSummary {
        // Only a campaign plans a number of runs.
        if !matches!(self.kind, BatchKind::Campaign) {
            self.cases.iter_mut().for_each(|case| case.planned = case.runs);
        }

        let runs: u64 = self.cases.iter().map(|case| case.runs).sum();
        let planned: u64 = self.cases.iter().map(|case| case.planned).sum();
        for (case, sum) in self.cases.iter_mut().zip(&self.sums) {
            let mut properties = sum.properties();
            allow_coverage_gaps(&self.allowed, &mut properties);
            case.properties = properties.iter().map(output::property).collect();
            self.properties.push(properties);
        }

        let failures = self.compare_with_baseline(comparison);
        let coverage = self.coverage_properties(runs, planned);
        let mut verdicts: Vec<Assessed> = failures.iter().filter_map(TrackedFailure::as_property).collect();
        verdicts.extend(
            problems
                .iter()
                .map(|problem| Assessment::error(problem).into_property("", "", PropertyClass::Harness)),
        );
        verdicts.extend_from_slice(&coverage);
        let outcome = decide(&verdicts, interrupted);

        let rates = failures.iter().map(|seen| seen.rate.clone()).collect();
        let failures: Vec<SeenFailure> = failures.into_iter().map(|seen| seen.failure).collect();
        let mut headline = self.headline(outcome, &failures, &coverage);
        headline.extend(self.describe_runs(runs, planned).map(|runs| format!(" · {runs}")));
        let mut cases = self.plan.cases.iter().zip(&self.cases);
        if let Some((saved, _)) = cases.find(|(planned, case)| case.failing > 0 && is_saved_test(planned))
            && comparison.only_new
            && outcome == RunOutcome::Violation
        {
            headline = format!("the regression test {} failed; {headline}", saved.name);
        }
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
            rates,
            faults: BTreeMap::new(),
            counters: BTreeMap::new(),
        }
    }

    fn all_coverage_properties(&self) -> Vec<Assessed> {
        let of_cases = self.properties.iter().flatten().cloned();
        let mut properties = match &self.kind {
            BatchKind::Campaign => of_cases.chain([self.every_case_ran_property()]).collect(),
            BatchKind::Search { coverage, .. } => coverage.clone(),
            BatchKind::Repetitions { coverage } => coverage.iter().cloned().chain(of_cases).collect(),
        };
        properties.retain(|property| !property.is_failure());
        allow_coverage_gaps(&self.allowed, &mut properties);
        properties
    }

    /// Returns the properties that decide the outcome beside the failures.
    fn coverage_properties(&self, runs: u64, planned: u64) -> Vec<Assessed> {
        let mut properties = self.all_coverage_properties();

        // A shard only has to do its part, which may be empty.
        if self.plan.shard.of > 1 && (runs > 0 || planned == 0) {
            properties.retain(|property| {
                property.verdict() != Outcome::Fail || BuiltInProperty::EnoughTests.matches(property)
            });
            properties.extend(
                (planned == 0).then(|| BuiltInProperty::Exercised.property(Assessment::untested("it has no runs"))),
            );
        }
        properties
    }

    fn every_case_ran_property(&self) -> Assessed {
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
            [first, rest @ ..] if rest.len() >= EXAMPLES_MAX => {
                Assessment::untested(format!("{first} and {} more cases had no run", rest.len()))
            }
            names => Assessment::untested(format!("{} had no run", listed(names))),
        };
        BuiltInProperty::Cases.property(assessment.with_remedy("raise the budget").fail_if_untested())
    }

    fn describe_runs(&self, runs: u64, planned: u64) -> Option<String> {
        let cases = counted(self.cases.len(), "case");
        Some(match &self.kind {
            BatchKind::Campaign if runs == planned => format!("{} of {cases}", plural(runs, "run")),
            BatchKind::Campaign => format!("{} of {} of {cases}", grouped(runs), plural(planned, "run")),
            BatchKind::Search { .. } => plural(runs, "test"),
            // Their commands count seeds or outcomes.
            BatchKind::Repetitions { .. } => return None,
        })
    }

    fn headline(&self, outcome: RunOutcome, failures: &[SeenFailure], coverage: &[Assessed]) -> String {
        let number = |status| {
            failures
                .iter()
                .filter(|failure| failure.runs > 0 && failure.status == status)
                .count()
        };
        let mut parts = Vec::new();
        let regressed = failures
            .iter()
            .filter(|failure| is_regressed(failure, &self.plan.started))
            .count();
        parts.extend((regressed > 0).then(|| counted(regressed, "regressed failure")));
        if let new @ 1.. = number(FailureStatus::New) - regressed {
            parts.push(counted(new, "new failure"));
        }
        for (status, word) in [(FailureStatus::Known, "known"), (FailureStatus::Accepted, "accepted")] {
            if let number @ 1.. = number(status) {
                parts.push(format!("{} {word}", grouped(number as u64)));
            }
        }

        let first = |verdict| coverage.iter().find(|property| property.verdict() == verdict);
        let has_run = self.cases.iter().any(|case| case.runs > 0);
        parts.extend(match outcome {
            _ if !has_run && !matches!(self.kind, BatchKind::Search { .. }) => Some("nothing was run".to_owned()),
            // What was undecided explains the gaps that follow from it.
            RunOutcome::Inconclusive => coverage
                .iter()
                .find(|one| one.verdict() == Outcome::Unknown && one.class() != PropertyClass::Coverage)
                .or(first(Outcome::Unknown))
                .map(|one| failure(&output::property(one))),
            RunOutcome::InsufficientCoverage => first(Outcome::Fail)
                .or(first(Outcome::Vacuous))
                .map(|gap| format!("not enough was tested: {}", output::property(gap).detail)),
            _ => None,
        });
        if parts.is_empty() {
            let ok: u64 = self.cases.iter().map(|case| case.ok).sum();
            parts.push(match ok {
                0 => "no failure".to_owned(),
                ok => format!("no failure in {} successful operations", grouped(ok)),
            });
        }

        let mut headline = parts.join(", ");
        if outcome == RunOutcome::Pass {
            headline += &self.describe_gaps(coverage);
            headline += &self.describe_gaps_of_shard();
        }
        headline
    }

    fn describe_gaps(&self, coverage: &[Assessed]) -> String {
        if let BatchKind::Search { untested_faults, .. } = &self.kind {
            return describe_untested(coverage, untested_faults);
        }

        // One case may test what another case of the same system leaves out.
        let mut by_system: BTreeMap<&str, PropertySum> = BTreeMap::new();
        for (case, properties) in self.cases.iter().zip(&self.properties) {
            by_system.entry(system_of(&case.flags)).or_default().add(properties);
        }
        let of_cases = coverage
            .iter()
            .filter(|one| BuiltInProperty::Cases.matches(one) || BuiltInProperty::Faults.matches(one));
        let of_systems: Vec<Assessed> = by_system.values().flat_map(PropertySum::properties).collect();
        describe_untested(of_systems.iter().chain(of_cases), &untested_faults(coverage))
    }

    /// Names the gaps that fail the merged campaign, unless another shard closes them.
    fn describe_gaps_of_shard(&self) -> String {
        let mut gaps = self.all_coverage_properties();
        gaps.retain(|one| one.verdict() == Outcome::Fail);
        match gaps.iter().map(Assessed::id).unique().join(", ").as_str() {
            "" => String::new(),
            ids => format!("; coverage not met in this shard: {ids}"),
        }
    }
}

/// Returns the kinds of fault that some case has left untested.
fn untested_faults(coverage: &[Assessed]) -> String {
    let gaps = coverage
        .iter()
        .filter(|one| BuiltInProperty::Faults.matches(one) && one.verdict() == Outcome::Vacuous);
    let names = gaps
        .filter_map(Assessed::gap)
        .flat_map(Gap::subjects)
        .unique()
        .cloned()
        .collect_vec();
    match names.len() {
        ..=EXAMPLES_MAX => names.join(", "),
        count => format!("{count} kinds of faults"),
    }
}

/// Returns the system that the flags of a run name.
pub(crate) fn system_of(flags: &[String]) -> &str {
    let named = flags.iter().find_map(|flag| flag.strip_prefix("--system="));
    named.unwrap_or(if is_exploration(flags) { "model" } else { "builtin" })
}

/// Returns the current day in UTC, for [`Comparison::today`].
pub fn today() -> String {
    jiff::Timestamp::now().strftime("%Y-%m-%d").to_string()
}
