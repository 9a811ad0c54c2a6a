//! The summary of a campaign: its results, and which of its failures are new.
//!
//! Runs are added one by one and not kept. A failure counts unless it is accepted or, if only new ones are asked for,
//! was in an earlier campaign. Coverage is evaluated over all runs of a case, since one run may reach what another did
//! not. A shard leaves that to the merged campaign.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::campaign::{
    CampaignPlan, CampaignRun, CampaignSummary, CaseSummary, FailingRun, Failure, FailureStatus, SeenFailure,
};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property, PropertyClass};
use tribunal_reports::failure;

use super::failure::names_invariant;
use super::matching::{accepts, current_system, without_faults};
use crate::support::{counted, grouped};
use crate::verdict::aspect::describe_untested;
use crate::verdict::outcome::{ExitPolicy, outcome};
use crate::verdict::property;

/// Largest number of runs that are named for each failure and case.
const EXAMPLES_MAX: usize = 3;

/// The accumulated results of a campaign's runs.
#[derive(Clone, Debug)]
pub struct Tally<'p> {
    plan: &'p CampaignPlan,
    cases: Vec<CaseSummary>,
    failures: BTreeMap<FailureKey, TrackedFailure>,
    /// A failed coverage property of the campaign as a whole.
    shortfall: Option<Property>,
    is_search: bool,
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
        for (case, _) in super::cases::runs(plan) {
            cases[case].planned += 1;
        }
        Self {
            plan,
            cases,
            failures: BTreeMap::new(),
            shortfall: None,
            is_search: false,
        }
    }

    /// Ends the tally of a search, which plans no number of runs.
    pub(super) fn end_search(&mut self, shortfall: Option<Property>) {
        self.cases.iter_mut().for_each(|case| case.planned = case.runs);
        (self.shortfall, self.is_search) = (shortfall, true);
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
        for property in &run.properties {
            match case.properties.iter_mut().find(|known| known.id == property.id) {
                Some(known) if rank(property) > rank(known) => *known = property.clone(),
                Some(_) => {}
                None => case.properties.push(property.clone()),
            }
        }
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
                seed: run.seed,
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
        let failures = self.compare(comparison, runs < planned);
        let counting = failures.iter().filter(|seen| seen.failure.counts);
        let mut verdicts: Vec<Property> = counting.map(|seen| verdict(seen.class, Outcome::Fail)).collect();
        let counting = verdicts.len();
        let failures: Vec<SeenFailure> = failures.into_iter().map(|seen| seen.failure).collect();
        verdicts.extend(problems.iter().map(|_| verdict(PropertyClass::Harness, Outcome::Error)));
        let is_whole = self.plan.shard.of == 1;
        let rest = self.cases.iter().flat_map(|case| &case.properties);
        let rest = rest.filter(|property| match property.verdict {
            Outcome::Unknown => true,
            Outcome::Fail => is_whole && property.class == PropertyClass::Coverage,
            Outcome::Pass | Outcome::Vacuous | Outcome::Error => false,
        });
        verdicts.extend(rest.cloned().chain(self.shortfall.take()));
        for case in &mut self.cases {
            case.properties.sort_by(|one, other| one.id.cmp(&other.id));
        }
        if runs == 0 && planned > 0 {
            verdicts.push(verdict(PropertyClass::Coverage, Outcome::Fail));
        }
        let outcome = outcome(&verdicts, interrupted);
        let mut headline = self.headline(outcome, &failures, &verdicts, (runs, planned));
        if counting == 0 && !problems.is_empty() {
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

    /// Returns the failures of this campaign and of the baseline: new, known, accepted, and gone ones, in this order.
    /// No failure is gone while runs are missing.
    fn compare(&mut self, comparison: &Comparison<'_>, is_unfinished: bool) -> Vec<TrackedFailure> {
        let mut failures = std::mem::take(&mut self.failures);
        if let Some(baseline) = comparison.baseline {
            for before in &baseline.failures {
                let system = current_system(&before.system, &baseline.cases, &self.cases);
                carry_over(&mut failures, before, system, is_unfinished);
            }
        }
        for TrackedFailure { failure, .. } in failures.values_mut().filter(|seen| seen.failure.runs > 0) {
            let matching = self
                .plan
                .accepted
                .iter()
                .filter(|accepted| accepts(accepted, failure, &self.cases));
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
        let symptoms = symptoms(&failures);
        for (key, seen) in failures.iter_mut().filter(|(_, seen)| seen.failure.runs > 0) {
            let mut clearer = seen.clearer.iter().map(|id| (key.0.clone(), id.clone()));
            let only_follows = !seen.is_clearest && clearer.all(|clearer| !accepted.contains(&clearer));
            // A failure that was listed on its own before stays so, whatever it occurs with.
            let may_follow = match seen.failure.status {
                FailureStatus::New => true,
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

    fn headline(
        &self,
        outcome: RunOutcome,
        failures: &[SeenFailure],
        verdicts: &[Property],
        (runs, planned): (u64, u64),
    ) -> String {
        let of = if runs == planned {
            String::new()
        } else {
            format!(" of {}", grouped(planned))
        };
        let all = match self.is_search {
            true => counted(runs as usize, "test"),
            false => format!(
                "{}{of} {} of {}",
                grouped(runs),
                if planned == 1 { "run" } else { "runs" },
                counted(self.cases.len(), "case")
            ),
        };
        let seen = || failures.iter().filter(|failure| failure.runs > 0);
        let number = |status| seen().filter(|failure| failure.status == status).count();
        let mut parts = Vec::new();
        match number(FailureStatus::New) {
            0 => {}
            new => parts.push(counted(new, "new failure")),
        }
        for (status, word) in [(FailureStatus::Known, "known"), (FailureStatus::Accepted, "accepted")] {
            match number(status) {
                0 => {}
                number => parts.push(format!("{} {word}", grouped(number as u64))),
            }
        }
        if parts.is_empty() {
            let wanted = |property: &&Property| match outcome {
                RunOutcome::Inconclusive => property.verdict == Outcome::Unknown,
                RunOutcome::InsufficientCoverage => property.verdict == Outcome::Fail && !property.title.is_empty(),
                _ => false,
            };
            parts.push(match verdicts.iter().find(wanted) {
                Some(property) if property.verdict == Outcome::Fail => {
                    format!("not enough was tested: {}", property.detail)
                }
                Some(property) => failure(property),
                None if runs == 0 => "nothing was run".to_owned(),
                None => {
                    let ok: u64 = self.cases.iter().map(|case| case.ok).sum();
                    let untested = describe_untested(self.cases.iter().flat_map(|case| &case.properties), "");
                    format!("no failure in {} successful operations{untested}", grouped(ok))
                }
            });
        }
        format!("{} · {all}", parts.join(", "))
    }
}

/// Marks the recurrences of a baseline's failure on `system` as known. If there are none, the failure is added without
/// runs, so that it is not new when it returns.
fn carry_over(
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
        if failure.runs == 0 || failure.system != system || without_faults(&failure.id) != without_faults(&before.id) {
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
fn symptoms(failures: &BTreeMap<FailureKey, TrackedFailure>) -> BTreeSet<FailureKey> {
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
                (!seen.clearer.is_empty(), Reverse(seen.failure.runs))
            });
            let is_own = |key: &FailureKey| names_invariant(&key.1) && failures[key].is_clearest;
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

/// Returns the rank of a property's verdict among several runs: the worst one decides, but for coverage the best.
fn rank(property: &Property) -> u8 {
    let worst_last = match property.verdict {
        Outcome::Vacuous => 0,
        Outcome::Pass => 1,
        Outcome::Unknown => 2,
        Outcome::Error => 3,
        Outcome::Fail => 4,
    };
    match (property.class, property.verdict) {
        (PropertyClass::Coverage, Outcome::Pass) => 5,
        _ => worst_last,
    }
}

/// Creates a property for [`outcome`], which only looks at the class and the verdict.
fn verdict(class: PropertyClass, verdict: Outcome) -> Property {
    property("", "", class, verdict, String::new())
}

#[cfg(test)]
mod tests {
    use tribunal_history::campaign::{Accepted, CampaignCase, Shard};

    use super::*;
    use crate::commands::campaigns::matching::unused_acceptances;
    use crate::verdict::outcome::FailOn;

    fn plan(accepted: &[(&str, &str)]) -> CampaignPlan {
        CampaignPlan {
            name: "nightly".to_owned(),
            block: 1,
            shard: Shard::WHOLE,
            started: "today".to_owned(),
            tribunal_version: String::new(),
            cases: vec![CampaignCase {
                name: "builtin.register".to_owned(),
                flags: Vec::new(),
                seeds: 3,
            }],
            accepted: accepted
                .iter()
                .map(|(failure, until)| Accepted {
                    failure: (*failure).to_owned(),
                    system: None,
                    reason: "issue 7".to_owned(),
                    until: (*until).to_owned(),
                })
                .collect(),
        }
    }

    fn run(seed: u64, failures: &[&str], coverage: Outcome) -> CampaignRun {
        let property = |id: &str, class, verdict| Property {
            id: id.to_owned(),
            title: id.to_owned(),
            class,
            verdict,
            detail: format!("of seed {seed}"),
        };
        let linearizable = if failures.is_empty() {
            Outcome::Pass
        } else {
            Outcome::Fail
        };
        CampaignRun {
            case: 0,
            seed,
            system: "builtin 0.1.0".to_owned(),
            outcome: RunOutcome::Pass,
            headline: "x".to_owned(),
            properties: vec![
                property("linearizable", PropertyClass::Safety, linearizable),
                property("faults", PropertyClass::Coverage, coverage),
            ],
            failures: failures
                .iter()
                .map(|id| Failure {
                    id: (*id).to_owned(),
                    property: "linearizable".to_owned(),
                    class: PropertyClass::Safety,
                    sentence: format!("seed {seed}"),
                    after: None,
                })
                .collect(),
            ok: 10,
            took_ms: 1000,
            command: format!("tribunal run --seed {seed}"),
            dir: None,
        }
    }

    fn summary(plan: &CampaignPlan, runs: &[CampaignRun], baseline: Option<&CampaignSummary>) -> CampaignSummary {
        let mut tally = Tally::new(plan);
        runs.iter().for_each(|run| tally.add(run));
        let comparison = Comparison {
            baseline,
            only_new: false,
            today: "2026-12-21",
            policy: &ExitPolicy::default(),
        };
        tally.finish(&comparison, Vec::new(), false)
    }

    fn reported(summary: &CampaignSummary) -> Vec<(&str, FailureStatus, u64)> {
        let failures = summary.failures.iter();
        failures
            .map(|failure| (failure.id.as_str(), failure.status, failure.runs))
            .collect()
    }

    #[test]
    fn failures_are_new_known_or_gone() {
        use FailureStatus::{Gone, Known, New};
        let plan = plan(&[]);
        let first = summary(
            &plan,
            &[run(1, &["a"], Outcome::Pass), run(2, &["a", "b"], Outcome::Pass)],
            None,
        );
        assert_eq!(reported(&first), [("a", New, 2), ("b", New, 1)]);
        assert_eq!(first.headline, "2 new failures · 2 of 3 runs of 1 case");
        let all = |ids: &[&str]| {
            [
                run(1, ids, Outcome::Pass),
                run(2, &[], Outcome::Pass),
                run(3, &[], Outcome::Pass),
            ]
        };
        let second = summary(&plan, &all(&["a", "c"]), Some(&first));
        assert_eq!(reported(&second), [("c", New, 1), ("a", Known, 1), ("b", Gone, 0)]);
        assert_eq!(second.exit_code, 1);
        let third = summary(&plan, &all(&["b"]), Some(&second));
        assert_eq!(reported(&third)[0], ("b", Known, 1), "it has come back");
    }

    #[test]
    fn symptoms_of_one_failure_are_one_failure_and_known_by_any_of_them() {
        use FailureStatus::{Follows, Known, New};
        let plan = plan(&[]);
        let with = |seed, ids: &[&str]| {
            let mut run = run(seed, ids, Outcome::Pass);
            run.failures[1..]
                .iter_mut()
                .for_each(|failure| failure.after = Some(ids[0].to_owned()));
            run
        };
        // Two workloads notice the same failure in different ways, and the least clear symptom also occurs alone.
        let runs = [
            with(1, &["lost", "unproved"]),
            with(2, &["cycle", "unproved"]),
            with(3, &["unproved"]),
        ];
        let first = summary(&plan, &runs, None);
        assert_eq!(
            reported(&first),
            [("cycle", New, 1), ("unproved", Follows, 3), ("lost", Follows, 1)]
        );
        assert_eq!(
            (first.exit_code, first.headline.as_str()),
            (1, "1 new failure · 3 runs of 1 case")
        );
        let alone = summary(&plan, &[with(4, &["unproved"])], Some(&first));
        assert_eq!(reported(&alone)[0], ("unproved", Known, 1), "the baseline had it");
        let new = summary(
            &plan,
            &[with(4, &["unproved"]), with(5, &["stale", "unproved"])],
            Some(&first),
        );
        assert_eq!(reported(&new)[0], ("stale", New, 1), "nothing that is known hides it");
    }

    #[test]
    fn no_failure_is_gone_while_runs_are_missing() {
        let plan = plan(&[]);
        let first = summary(&plan, &[run(1, &["a"], Outcome::Pass)], None);
        let unfinished = summary(&plan, &[run(2, &[], Outcome::Pass)], Some(&first));
        assert_eq!(reported(&unfinished), [("a", FailureStatus::Known, 0)]);
        assert!(
            unfinished.headline.starts_with("no failure in "),
            "{}",
            unfinished.headline
        );
        let all = [1, 2, 3].map(|seed| run(seed, &[], Outcome::Pass));
        assert_eq!(
            reported(&summary(&plan, &all, Some(&unfinished))),
            [("a", FailureStatus::Gone, 0)]
        );
    }

    #[test]
    fn a_symptom_is_not_a_new_failure() {
        let second = |seed| {
            let mut run = run(seed, &["a", "b"], Outcome::Pass);
            run.failures[1].after = Some("a".to_owned());
            run
        };
        let status = |plan: &CampaignPlan, runs: &[CampaignRun]| {
            let summary = summary(plan, runs, None);
            let status = summary
                .failures
                .iter()
                .find(|failure| failure.id == "b")
                .map(|failure| failure.status);
            (status.expect("it is there"), summary.exit_code)
        };
        assert_eq!(status(&plan(&[]), &[second(1), second(2)]), (FailureStatus::Follows, 1));
        let alone = run(3, &["b"], Outcome::Pass);
        assert_eq!(
            status(&plan(&[]), &[second(1), alone.clone()]),
            (FailureStatus::Follows, 1)
        );
        assert_eq!(status(&plan(&[]), &[alone, second(1)]), (FailureStatus::Follows, 1));
        // An accepted failure hides nothing.
        assert_eq!(
            status(&plan(&[("a", "2027-01-01")]), &[second(1)]),
            (FailureStatus::New, 1)
        );
    }

    #[test]
    fn an_accepted_failure_counts_again_after_its_date() {
        let runs = [run(1, &["linearizable/stale-read/x"], Outcome::Pass)];
        let until = |day| summary(&plan(&[("linearizable/stale-read", day)]), &runs, None);
        let accepted = until("2026-12-21");
        assert_eq!(
            (accepted.exit_code, accepted.failures[0].status),
            (0, FailureStatus::Accepted)
        );
        let over = until("2026-12-20");
        assert_eq!((over.exit_code, over.failures[0].status), (1, FailureStatus::New));
        assert!(over.failures[0].accepted.is_some(), "the report says that it was");
        let other = summary(&plan(&[("linearizable/stale", "2027-01-01")]), &runs, None);
        assert_eq!(other.exit_code, 1, "a prefix must end at a slash");
    }

    /// Returns the summary of a complete campaign on the system `toy`, in which each run has one failure.
    fn of_toy(plan: &mut CampaignPlan, path: &str, id: &str, baseline: Option<&CampaignSummary>) -> CampaignSummary {
        plan.cases[0].flags = vec![format!("--system={path}")];
        let runs = [1, 2, 3].map(|seed| CampaignRun {
            system: "toy".to_owned(),
            ..run(seed, &[id], Outcome::Pass)
        });
        summary(plan, &runs, baseline)
    }

    #[test]
    fn a_failure_stays_known_when_faults_are_added_or_the_system_file_moves() {
        use FailureStatus::{Gone, Known, New};
        let (stale, plan) = ("linearizable/stale-read/read/kill", &mut plan(&[]));
        let first = of_toy(plan, "toy/store.toml", stale, None);
        for (path, id, expected) in [
            (
                "toy/store.toml",
                "linearizable/stale-read/read/kill-pause",
                &[Known][..],
            ),
            ("./toy/store.toml", stale, &[Known]),
            ("systems/toy.toml", stale, &[Known]),
            ("toy/store.toml", "linearizable/stale-read/update/kill", &[New, Gone]),
            ("etcd", stale, &[New, Gone]),
        ] {
            let failures = of_toy(plan, path, id, Some(&first)).failures;
            let statuses = Vec::from_iter(failures.iter().map(|failure| failure.status));
            assert_eq!(statuses, expected, "{id} on {path}");
        }
    }

    #[test]
    fn an_accepted_entry_matches_by_name_or_path_and_is_a_warning_otherwise() {
        for (failure, system, matches) in [
            ("no-crash", "toy", true),
            ("no-crash", "./toy/store.toml", true),
            ("no-crash/kill-pause", "toy", true),
            ("no-crash/wal_rs", "toy", false),
            ("no-crash", "to", false),
        ] {
            let mut plan = plan(&[(failure, "2027-01-01")]);
            plan.accepted[0].system = Some(system.to_owned());
            let mut summary = of_toy(&mut plan, "toy/store.toml", "no-crash/kill", None);
            assert_eq!(summary.exit_code == 0, matches, "{failure} on {system}");
            assert_eq!(unused_acceptances(&plan, &summary).is_empty(), matches);
            summary.cases[0].planned += 1;
            assert_eq!(unused_acceptances(&plan, &summary), [""; 0], "a missing run may match");
        }
    }

    /// A Kubernetes pod that exits with 0 has completed its index, and is not started again.
    #[test]
    fn an_interrupted_shard_never_looks_complete() {
        let mut plan = plan(&[]);
        plan.shard = Shard { number: 1, of: 4 };
        let comparison = Comparison {
            baseline: None,
            only_new: false,
            today: "2026-12-21",
            policy: &ExitPolicy {
                fail_on: [FailOn::Harness].into(),
                expect_fail: false,
            },
        };
        let code = |is_interrupted| {
            let mut tally = Tally::new(&plan);
            tally.add(&run(1, &["a"], Outcome::Pass));
            tally.finish(&comparison, Vec::new(), is_interrupted).exit_code
        };
        assert_eq!([false, true].map(code), [0, 130]);
    }

    #[test]
    fn coverage_is_met_if_any_run_of_a_case_meets_it() {
        let plan = plan(&[]);
        let [poor, good] = [Outcome::Fail, Outcome::Pass].map(|coverage| run(1, &[], coverage));
        assert_eq!(summary(&plan, &[poor.clone(), good], None).outcome, RunOutcome::Pass);
        let alone = summary(&plan, std::slice::from_ref(&poor), None);
        assert_eq!(alone.outcome, RunOutcome::InsufficientCoverage);
        assert!(
            alone.headline.starts_with("not enough was tested: of seed 1 · "),
            "{}",
            alone.headline
        );
        let mut part = plan.clone();
        part.shard = Shard { number: 1, of: 3 };
        assert_eq!(
            summary(&part, &[poor], None).outcome,
            RunOutcome::Pass,
            "the merged campaign evaluates coverage"
        );
        assert_eq!(summary(&plan, &[], None).outcome, RunOutcome::InsufficientCoverage);
    }
}
