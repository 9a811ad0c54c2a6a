//! Adds a search's journal to the summary of its campaign: the smallest test of each failure, and what was tried.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use tribunal_checker::convergence::EVENTUAL;
use tribunal_history::campaign::{CampaignSummary, Failure};
use tribunal_history::report::RunOutcome;
use tribunal_history::text::listed;
use tribunal_history::{Outcome, PropertyClass};
use tribunal_reports::campaign::Notes;
use tribunal_world_process::disk::ClusterNames;

use super::advice::{acceptance_note, describe_smallest_test};
use super::causes::{FailureCauses, FailureOccurrence};
use super::grid;
use super::ingredient::{Ingredient, Ingredients, format_by_kind, workload_of};
use super::journal::{JournalEntry, SmallestTest};
use super::load::ReachedLoad;
use super::observations::{is_undecided, leaves_workload_untested};
use super::requirements::{CoverageRequirements, IngredientCounts};
use crate::batch::record::RunRecord;
use crate::batch::results::BatchCoverage;
use tribunal_harness::config::nemesis::trigger::TOUR;
use tribunal_harness::config::search_table::ToleranceAssumption;
use tribunal_harness::output::sentence;
use tribunal_harness::support::counted;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::outcome::PropertySum;
use tribunal_harness::verdict::untested::allow_coverage_gaps;
use tribunal_harness::verdict::{Assessment, BuiltInProperty, FailureId, Note};

/// A search passes only if at least this share of its tests reached a verdict.
const DECIDED_MIN: f64 = 0.5;

/// Number of untried faults or crash points that the result names.
const NAMED_MAX: usize = 5;

/// The journal of a search, summed up.
#[derive(Default)]
pub(crate) struct SearchSummary {
    possible: BTreeSet<Ingredient>,
    exercised: IngredientCounts,
    /// The kinds of test that the search could not draw, each with the reason.
    left_out: Vec<String>,
    largest_load: Option<ReachedLoad>,
    smallest: BTreeMap<String, SmallestTest>,
    /// The failures that have also occurred without a heavy load.
    under_usual_load: BTreeSet<String>,
    causes: FailureCauses,
    /// The lost writes that are listed as failures of their own.
    losses: BTreeSet<String>,
    /// The notes that have only the grid so far.
    grid: Notes,
    /// For each workload, the number of tests that checked only eventual consistency.
    weak_tests: BTreeMap<String, usize>,
    /// The reason why the last crash test that could not try any state did so.
    obstacle: Option<String>,
    /// The kinds of file operation, each with whether any test crashed a node at it.
    crash_points: BTreeMap<String, bool>,
    /// The numbers of tests, and of those that were inconclusive or tested too little.
    tests: usize,
    undecided: usize,
    /// True if some test did not end at a violation.
    has_complete_test: bool,
    /// The headline of the last such test.
    last_undecided: Option<String>,
    /// The directories of the tests that were cut off, or could not run.
    undecided_dirs: Vec<String>,
    /// `None` in the journal of an earlier release.
    required: Option<CoverageRequirements>,
    /// The properties of all tests, added up.
    sum: PropertySum,
    /// The reason why the last test that said nothing about its workload did so.
    unexercised: Option<Note>,
}

impl SearchSummary {
    pub(crate) fn new(entries: Vec<JournalEntry>) -> Self {
        let mut summary = Self {
            grid: Notes::of_search(),
            ..Self::default()
        };
        let mut names = ClusterNames::default();
        let mut points = Vec::new();
        let mut examples = Vec::new();
        let mut occurrences: Vec<(String, Ingredients)> = Vec::new();
        for entry in entries {
            match entry {
                JournalEntry::Space(features) => summary.possible.extend(features),
                JournalEntry::Required(required) => summary.required = Some(required),
                JournalEntry::LeftOut(lines) => summary.left_out = lines,
                JournalEntry::Test(test) => {
                    summary.largest_load = summary.largest_load.max(test.load);
                    summary.causes.add_test(test.occurrence_ids());
                    let had = &test.features | &test.exercised;
                    occurrences.extend(test.failures.iter().map(|id| (id.clone(), had.clone())));
                    grid::add_test(&mut summary.grid, &test);
                    if test
                        .exercised
                        .contains(&Ingredient::Setting(format!("consistency={EVENTUAL}")))
                    {
                        *summary
                            .weak_tests
                            .entry(workload_of(&test.features).to_owned())
                            .or_default() += 1;
                    }
                    summary.obstacle = test.obstacle.or(summary.obstacle);
                    names.add(test.cluster_names);
                    points.extend(test.crash_points);
                    for feature in test.exercised {
                        // There are too many drawn triggers to list them.
                        let feature = match feature {
                            Ingredient::Trigger(_) if !summary.possible.contains(&feature) => {
                                Ingredient::Trigger("single events".to_owned())
                            }
                            feature => feature,
                        };
                        *summary.exercised.entry(feature).or_default() += 1;
                    }
                }
                JournalEntry::Smallest(test) => examples.push(test),
                JournalEntry::Inherited(_) | JournalEntry::CrashStates(_) => {}
            }
        }
        for (point, is_tried) in points {
            *summary.crash_points.entry(names.generalize(&point)).or_default() |= is_tried;
        }
        occurrences.extend(
            examples
                .iter()
                .map(|test| (test.failure.clone(), test.features.clone())),
        );
        summary.smallest = summary.causes.smallest_tests(examples);

        // One occurrence without a claim shows that the failure does not depend on it.
        for (id, had) in occurrences {
            if let Some(smallest) = summary.smallest.get_mut(&summary.causes.listed_id(&id)) {
                let is_assumption = |one: &Ingredient| matches!(one, Ingredient::Assumes(_) | Ingredient::PosixState);

                // The features of a crash test do not tell what its failing state has lost.
                let of_states = [
                    Ingredient::PosixState,
                    Ingredient::Assumes(ToleranceAssumption::PowerFailures),
                ];
                let is_unknown = |one: &Ingredient| had.contains(&Ingredient::CrashTest) && of_states.contains(one);
                smallest
                    .features
                    .retain(|one| !is_assumption(one) || had.contains(one) || is_unknown(one));
                if !had.contains(&Ingredient::HeavyLoad) {
                    summary.under_usual_load.insert(summary.causes.listed_id(&id));
                }
            }
        }
        grid::add_empty_cells(&mut summary.grid, &summary.possible);
        summary
    }

    /// Gives the failures of a run the IDs of their causes, which are known only now that all tests have ended.
    fn name_by_cause(&mut self, failures: &mut [Failure]) {
        let causes = &self.causes;
        causes.separate_unrelated_failures(failures);
        for failure in failures {
            // Which check sees a loss first is a matter of chance.
            if failure.after.is_none() && FailureId::with_faults(&failure.id).0.is_lost_write() {
                let is_same_loss =
                    |id: &str| is_from_final_reads(&failure.id) && causes.may_share_a_bug(id, &failure.id);
                failure.after = self.losses.iter().find(|id| is_same_loss(id)).cloned();
                self.losses.extend(failure.after.is_none().then(|| failure.id.clone()));
            }
            failure.id = causes.listed_id(&failure.id);
            failure.after = failure
                .after
                .as_ref()
                .map(|id| causes.listed_id(id))
                .filter(|id| *id != failure.id);
        }
    }

    /// Tells the user how to declare the weaker model, if the search has turned to it because of this failure.
    fn weaker_model_note(&self, smallest: &SmallestTest) -> Option<String> {
        let workload = workload_of(&smallest.features);
        let tests = self
            .weak_tests
            .get(workload)
            .filter(|_| FailureOccurrence::from_id(&smallest.failure).is_stale_read())?;
        Some(format!(
            "because of this, {} checked only eventual consistency; if the store allows stale reads, set \
             guarantees.{workload} = \"eventual\" in its system file",
            counted(*tests, "test")
        ))
    }

    fn enough_tests_property(&self) -> Assessed {
        let assessment = if self.undecided as f64 > self.tests as f64 * (1.0 - DECIDED_MIN) {
            let reason = self.last_undecided.as_deref().unwrap_or_default();
            Assessment::untested(format!(
                "{} of {} reached no verdict; the last one: {reason}",
                self.undecided,
                counted(self.tests, "test")
            ))
        } else {
            Assessment::pass_if_observed(
                self.tests - self.undecided,
                |tests| tests.format_with_noun("test"),
                "no test has ended",
            )
            .with_remedy("raise --budget")
        };
        BuiltInProperty::EnoughTests.property(assessment.fail_if_untested())
    }

    /// Returns a property for each kind of test that finds bugs which no other kind can, and one for the remaining
    /// ingredients. A short search may pass without them, but its verdict then names them.
    fn test_kind_properties(&self) -> Vec<Assessed> {
        let kinds = [
            (BuiltInProperty::CrashTests, Ingredient::CrashTest),
            (BuiltInProperty::Tours, Ingredient::Trigger(TOUR.to_owned())),
            (BuiltInProperty::HeavyLoad, Ingredient::HeavyLoad),
            (BuiltInProperty::QuorumProbes, Ingredient::Quorum),
            (BuiltInProperty::SlowLinks, Ingredient::SlowLinks),
            (BuiltInProperty::PartialPartitions, Ingredient::PartialPartitions),
        ];
        let of_tests = self.sum.properties();
        let needs_quorum = self.required.as_ref().is_some_and(|required| required.needs_quorum);

        let mut properties = Vec::new();
        for (built_in, ingredient) in kinds.iter().filter(|(_, one)| self.possible.contains(one)) {
            let assessment = Assessment::pass_if_observed(
                self.exercised.get(ingredient).copied().unwrap_or(0),
                |tests| tests.format_with_noun("test"),
                "no such test reached a verdict; raise --budget",
            );
            let is_required = needs_quorum && *ingredient == Ingredient::Quorum;
            if !of_tests.iter().any(|one| built_in.matches(one)) {
                properties.push(built_in.property(if is_required {
                    assessment.fail_if_untested()
                } else {
                    assessment
                }));
            }
        }

        let mut rest = self.possible.clone();
        rest.retain(|one| {
            !matches!(
                one,
                Ingredient::Workload(_) | Ingredient::Fault(_) | Ingredient::Situation(_)
            ) && kinds.iter().all(|(_, kind)| kind != one)
        });
        let missed = rest.iter().filter(|one| !self.exercised.contains_key(one));
        let missed = missed.map(|one| one.kind_and_name().1).collect_vec();
        let assessment = match missed.is_empty() {
            true => Assessment::from_observation_count(rest.len(), counted(rest.len(), "ingredient")),
            false => {
                Assessment::untested(format!("no test exercised {}", listed(missed))).with_remedy("raise --budget")
            }
        };
        properties.extend((!rest.is_empty()).then(|| BuiltInProperty::Ingredients.property(assessment)));
        properties.extend(super::situations::property(&self.possible, &self.exercised));
        properties
    }

    /// Describes the coverage properties that no test has met. Their titles would read as if they held.
    fn coverage_gaps(&self) -> Vec<String> {
        let has_lost_power = self
            .exercised
            .contains_key(&Ingredient::Assumes(ToleranceAssumption::PowerFailures));
        let gaps = self
            .sum
            .properties()
            .into_iter()
            .filter(|one| one.class() == PropertyClass::Coverage && one.verdict() != Outcome::Pass)
            .filter(|one| !(has_lost_power && BuiltInProperty::PowerFailure.matches(one)));

        // The remedy is advice for a single run.
        gaps.map(|gap| format!("{}: {}", gap.id(), sentence(gap.brief().unwrap_or(gap.note()))))
            .collect()
    }

    fn describe_exercised(&self, is_wanted: impl Fn(&Ingredient) -> bool) -> Vec<String> {
        let features = self.exercised.iter().filter(|(feature, _)| is_wanted(feature));
        format_by_kind(features.map(|(feature, tests)| (feature, format!(" ({tests})"))))
    }

    fn describe_tried(&self) -> Vec<String> {
        let mut lines = self.describe_exercised(|_| true);
        lines.extend(self.largest_load.map(|load| format!("largest test: {load}")));

        if let seen @ 1.. = self.crash_points.len() {
            let count = self.crash_points.values().filter(|is_tried| **is_tried).count();
            lines.push(format!(
                "crash points: {count} of {seen} kinds of file operation seen so far"
            ));
        }

        if self.undecided > 0 {
            let undecided = counted(self.undecided, "test");
            lines.push(format!(
                "{undecided} of {} ended inconclusive or with too little coverage",
                self.tests
            ));
        }
        let dirs = self.undecided_dirs.iter().take(NAMED_MAX);
        lines.extend(dirs.map(|dir| format!("no verdict: {dir}")));
        lines
    }

    fn describe_unreached(&self) -> Vec<String> {
        let features = self
            .possible
            .iter()
            .filter(|feature| !self.exercised.contains_key(feature));
        let mut lines = format_by_kind(features.map(|feature| (feature, String::new())));

        let untried = self.crash_points.iter().filter(|(_, is_tried)| !**is_tried);
        let untried = untried.map(|(name, _)| format!("`{name:.60}`")).collect_vec();
        match untried.split_at_checked(NAMED_MAX) {
            Some((named, more @ [_, ..])) => {
                lines.push(format!("crash points: {} and {} more", named.join(", "), more.len()));
            }
            _ if untried.is_empty() => {}
            _ => lines.push(format!("crash points: {}", untried.join(", "))),
        }

        if let Some(reason) = &self.obstacle {
            lines.push(format!("a crash test could not run: {reason}"));
        }
        if self.has_complete_test {
            lines.extend(self.coverage_gaps());
        }
        lines
    }

    /// Returns the names of the features of one kind that could have been drawn, and never took effect.
    fn unexercised_features(&self, kind: &str) -> Vec<String> {
        let missed = self
            .possible
            .iter()
            .filter(|feature| !self.exercised.contains_key(feature));
        missed
            .map(Ingredient::kind_and_name)
            .filter(|(other, _)| *other == kind)
            .map(|(_, name)| name)
            .collect()
    }
}

impl BatchCoverage for SearchSummary {
    fn count(&mut self, run: &mut RunRecord) {
        self.tests += 1;
        self.name_by_cause(&mut run.failures);
        self.has_complete_test |= run.outcome != RunOutcome::Violation;

        // Some other test may supply any other missing witness.
        let unexercised = run.properties.iter().find(|one| leaves_workload_untested(one));
        if is_undecided(run) {
            self.undecided += 1;
            self.last_undecided = Some(run.headline.clone());
            self.undecided_dirs.extend(run.dir.clone());
        }
        self.unexercised = unexercised.map(|one| one.note().clone()).or(self.unexercised.take());

        // The journal accounts for these. Earlier releases also stored the triggers that the search had drawn.
        let mut journaled = vec![
            BuiltInProperty::Faults,
            BuiltInProperty::FaultsEffective,
            BuiltInProperty::Exercised,
            BuiltInProperty::EveryFunction,
            BuiltInProperty::CrashPoints,
            BuiltInProperty::Interruptions,
        ];
        journaled.extend(self.required.is_none().then_some(BuiltInProperty::Triggers));
        run.properties
            .retain(|one| !journaled.iter().any(|built_in| built_in.matches(one)));
        for property in run
            .properties
            .iter_mut()
            .filter(|one| one.verdict() == Outcome::Unknown)
        {
            let gap = property.to_gap();
            property.amend(|_| gap);
        }
        self.sum.add(&run.properties);
        run.properties
            .retain(|one| one.class() != PropertyClass::Coverage || one.verdict() == Outcome::Pass);
    }

    fn properties(&self) -> Vec<Assessed> {
        let required = self.required.clone().unwrap_or_default();
        let mut workloads =
            required.workload_coverage_property(&self.exercised, &self.unexercised_features("workloads"));
        if let Some(reason) = self
            .unexercised
            .as_ref()
            .filter(|_| workloads.verdict() == Outcome::Fail)
        {
            workloads.amend(|gap| gap.with_remedy(Note::from("raise --budget, or fix the cause: ").then(reason)));
        }

        let mut properties = vec![self.enough_tests_property(), workloads];
        properties.extend(required.fault_coverage_property(&self.exercised, &self.unexercised_features("faults")));
        properties.extend(required.unused_option_property());
        properties.extend(required.crash_test_coverage_property(&self.exercised, self.obstacle.as_deref()));
        properties.extend(self.sum.properties());
        properties.extend(self.test_kind_properties());
        allow_coverage_gaps(&required.allowed, &mut properties);
        properties
    }

    fn untested_faults(&self) -> String {
        match self.unexercised_features("faults") {
            names if names.len() > NAMED_MAX => format!("{} kinds of faults", names.len()),
            names => names.join(", "),
        }
    }

    /// Makes the smallest test of each failure its first example, and returns the notes for the reports.
    fn annotate(&self, summary: &mut CampaignSummary) -> Notes {
        let mut notes = self.grid.clone();
        for failure in summary.failures.iter_mut().filter(|failure| failure.runs > 0) {
            let Some(smallest) = self.smallest.get(&failure.id) else {
                continue;
            };
            failure
                .examples
                .retain(|example| example.command != smallest.run.command);
            failure.examples.insert(0, smallest.run.clone());
            failure.sentence.clone_from(&smallest.run.sentence);
            for note in describe_smallest_test(smallest, self.under_usual_load.contains(&failure.id))
                .into_iter()
                .chain(self.weaker_model_note(smallest))
            {
                notes.add_to_failure(&failure.id, note);
            }
        }

        // The advice is the same for every failure, so only the first one has it.
        let mut new_failures = summary.failures.iter().filter(|failure| failure.counts);
        if let Some(first) = new_failures.find(|failure| self.smallest.contains_key(&failure.id)) {
            notes.add_section("How to accept a failure", vec![acceptance_note(first)]);
        }

        // The faults say how much a pass is worth. After a failure, they are only noise.
        let heading = "Tried (number of tests)";
        if summary.outcome != RunOutcome::Violation {
            let faults = self.describe_exercised(|feature| matches!(feature, Ingredient::Fault(_)));
            notes.add_brief_section(heading, faults);
        }
        notes.add_section(heading, self.describe_tried());
        notes.add_section("Never reached", self.describe_unreached());
        notes.add_section("Left out", self.left_out.clone());
        notes
    }
}

fn is_from_final_reads(id: &str) -> bool {
    [BuiltInProperty::Durability.id(), EVENTUAL].contains(&FailureId::with_faults(id).0.property())
}

#[cfg(test)]
mod tests {
    use tribunal_history::FaultKind;

    use super::*;
    use crate::batch::summary::tests::run;
    use tribunal_harness::fixtures::resolved;
    use tribunal_harness::verdict::outcome::{decide, exit_code};
    use tribunal_harness::verdict::untested::describe_untested;

    /// Returns the properties of a search of registers in which these faults took effect. The user's trigger fired in
    /// each test as often as `firings` says.
    fn search_properties(flags: &[&str], faults: &str, firings: &[u64]) -> Vec<Assessed> {
        let spec = resolved(flags, |_| {}).expect("valid flags");
        let kinds = [
            FaultKind::Kill,
            FaultKind::Pause,
            FaultKind::Isolate,
            FaultKind::Bridge,
            FaultKind::LinkDelay,
        ];
        let required = CoverageRequirements::new(&spec.config, &spec, &kinds.into());
        let mut summary = SearchSummary::new(vec![JournalEntry::Required(required)]);

        summary.exercised.insert(Ingredient::Workload("register".to_owned()), 1);
        summary
            .exercised
            .extend(faults.split(' ').map(|name| (Ingredient::Fault(name.to_owned()), 1)));
        for count in firings {
            let mut test = crate::batch::stored::read_run(&run(1, &[], Outcome::Fail));
            test.properties.push(
                BuiltInProperty::Triggers
                    .property(Assessment::from_observation_count(*count, String::new()).fail_if_untested()),
            );
            summary.count(&mut test);
        }
        summary.properties()
    }

    #[test]
    fn verdict_names_possible_kinds_of_test_that_did_not_run() {
        let kinds = [
            Ingredient::CrashTest,
            Ingredient::Trigger(TOUR.to_owned()),
            Ingredient::HeavyLoad,
            Ingredient::Quorum,
            Ingredient::size(5),
        ];
        let gaps = |summary: &SearchSummary| describe_untested(&summary.properties(), "");
        let mut summary = SearchSummary::new(Vec::new());
        summary.exercised.insert(Ingredient::Workload("set".to_owned()), 1);
        assert_eq!(gaps(&summary), "");

        summary.possible.extend(kinds.clone());
        let untested = summary.test_kind_properties();
        assert_eq!(
            gaps(&summary),
            "; not tested: the quorum, crash states, tours of catch-ups and leader changes, heavy load, some other ingredients"
        );

        summary.exercised.extend(kinds.map(|kind| (kind, 1)));
        let tested = summary.test_kind_properties();
        assert_eq!(gaps(&summary), "");

        let cases = |index: usize| [tested[index].clone(), untested[index].clone()];
        BuiltInProperty::CrashTests.assert_expected_outcomes(cases(0));
        BuiltInProperty::Tours.assert_expected_outcomes(cases(1));
        BuiltInProperty::HeavyLoad.assert_expected_outcomes(cases(2));
        BuiltInProperty::Ingredients.assert_expected_outcomes(cases(4));
    }

    #[test]
    fn failure_assumes_only_what_every_occurrence_had() {
        let power = Ingredient::Assumes(ToleranceAssumption::PowerFailures);
        let clocks = Ingredient::Assumes(ToleranceAssumption::ClockFaults);
        let id = "no-crash/bad-index/all";
        let example = serde_json::json!({
            "failure": id, "features": [power, clocks], "simplifications": 0, "tries": 0, "repeats": 0,
            "run": { "case": "mixed", "seed": 1, "sentence": "", "command": "" },
        });
        let other = |feature| {
            JournalEntry::Test(super::super::journal::TestEntry {
                features: [feature].into(),
                failures: vec![id.to_owned()],
                ..Default::default()
            })
        };

        let example = JournalEntry::Smallest(serde_json::from_value(example).expect("valid"));
        let assumed = |entries| SearchSummary::new(entries).smallest[id].features.clone();
        assert_eq!(assumed(vec![example.clone()]), [power.clone(), clocks].into());
        for feature in [power.clone(), Ingredient::CrashTest] {
            assert_eq!(assumed(vec![example.clone(), other(feature)]), [power.clone()].into());
        }
    }

    #[test]
    fn power_failures_are_a_gap_only_if_no_test_exercised_them() {
        let mut summary = SearchSummary::new(Vec::new());
        let gap = Assessment::untested("no read succeeded").with_remedy("kill earlier");
        summary.sum.add(&[BuiltInProperty::PowerFailure.property(gap)]);
        assert_eq!(summary.coverage_gaps(), ["power-failure: no read succeeded"]);

        summary
            .exercised
            .insert(Ingredient::Assumes(ToleranceAssumption::PowerFailures), 1);
        assert_eq!(summary.coverage_gaps(), [""; 0]);
    }

    #[test]
    fn search_passes_only_if_main_and_requested_faults_were_tested() {
        let main = "kill pause bridge";
        for (flags, faults, firings, expected) in [
            (&[][..], main, [0, 1], 0),
            (&[], "kill pause", [1, 1], 3),
            (&["--allow-untested=faults"], "kill", [1, 1], 0),
            (&["--nemesis=kill,link-delay"], main, [1, 1], 3),
            (&["--workload=lock"], main, [1, 1], 3),
            (&[], main, [0, 0], 3),
            (&["--allow-untested=triggers"], main, [0, 0], 0),
        ] {
            let properties = search_properties(flags, faults, &firings);
            assert_eq!(
                exit_code(decide(&properties, false)),
                expected,
                "{flags:?} {properties:?}"
            );
        }

        let cases = [
            search_properties(&[], main, &[1]),
            search_properties(&["--workload=lock"], main, &[]),
        ];
        BuiltInProperty::EnoughTests.assert_expected_outcomes(cases.clone().map(|all| all[0].clone()));
        BuiltInProperty::Workloads.assert_expected_outcomes(cases.map(|all| all[1].clone()));
    }
}
