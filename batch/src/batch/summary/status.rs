//! Gives each failure its status, and decides whether it counts.
//!
//! A failure is new, then known, and then fixed. If it returns after that, it has regressed, and is treated as new.

use std::cmp::Reverse;
use std::collections::{BTreeMap, BTreeSet};
use std::sync::LazyLock;

use tribunal_checker::raft::{Auditor, Scope};
use tribunal_history::campaign::RecordedRate;
use tribunal_history::campaign::{CampaignSummary, FailingRun, Failure, FailureStatus, SeenFailure};
use tribunal_history::{AnomalyClass, PropertyClass};

use super::{BatchKind, Comparison, EXAMPLES_MAX, Tally};
use crate::batch::matching::{current_system, is_same_failure, matches_accepted_entry};
use crate::batch::plan::{fixed_seed, is_saved_test};
use crate::batch::rate;
use crate::batch::record::RunRecord;
use crate::batch::stored::FormerIds;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::{Assessment, FailureId};

/// Largest number of runs that are named for a failure of a repeated test, whose page has room for more.
const REPETITIONS_NAMED_MAX: usize = 50;

/// A failure, and the runs that it was seen in.
#[derive(Clone, Debug)]
pub(super) struct TrackedFailure {
    pub failure: SeenFailure,
    pub rate: RecordedRate,
    /// The class of the property that it violates.
    class: PropertyClass,
    /// The ids of clearer failures that it was seen with.
    clearer: BTreeSet<String>,
    /// True if it was the clearest failure of a run.
    is_clearest: bool,
    /// True if it was a symptom of another one in the baseline.
    was_symptom: bool,
    /// True if no baseline excuses it, because a saved regression test had it, or because the test itself has failed.
    always_counts: bool,
    former: FormerIds,
}

/// The system in which a failure occurred, and the failure's id.
pub(super) type FailureKey = (String, String);

impl TrackedFailure {
    /// Returns its part in the outcome. The runs with a known failure are witnesses that there was no other one.
    pub(crate) fn as_property(&self) -> Option<Assessed> {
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
            always_counts: false,
            former: FormerIds::default(),
            rate: RecordedRate::default(),
        }
    }
}

impl Tally {
    pub(super) fn add_failure(&mut self, system: &str, failure: &Failure, run: &RunRecord) {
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
        let (id, _) = FailureId::with_faults(&failure.id);
        let output = run.outputs.as_ref().and_then(|outputs| outputs.get(&id));
        seen.former.add(&id, &failure.property, output);
        seen.rate.has_current_id |= run.outputs.is_some();
        seen.is_clearest |= failure.after.is_none();
        seen.always_counts |= failure.class == PropertyClass::Harness || is_saved_test(&self.plan.cases[run.case]);
        seen.rate.cases.insert(case.clone());
        seen.clearer.extend(failure.after.clone());
        let seen = &mut seen.failure;
        seen.runs += 1;

        let examples_max = match self.kind {
            BatchKind::Repetitions { .. } => REPETITIONS_NAMED_MAX,
            _ => EXAMPLES_MAX,
        };
        if seen.examples.iter().filter(|example| example.case == *case).count() < examples_max {
            seen.examples.push(FailingRun {
                case: case.clone(),
                seed: fixed_seed(&self.plan.cases[run.case]).unwrap_or(run.seed),
                sentence: failure.sentence.clone(),
                command: run.command.clone(),
                dir: run.dir.clone(),
            });
        }
    }

    /// Returns the failures of this campaign and of the baseline, in the order of their statuses.
    pub(super) fn compare_with_baseline(&mut self, comparison: &Comparison<'_>) -> Vec<TrackedFailure> {
        if let Some(baseline) = comparison.baseline {
            self.carry_over(baseline);
        }
        self.apply_acceptances(comparison.today);

        let grouped = secondary_failures(&self.failures);
        let mut failures = Vec::new();
        for (key, seen) in &self.failures {
            let is_excused = self.follows_from_known_failures(seen);
            let counts = match seen.failure.status {
                FailureStatus::New => !is_excused,
                FailureStatus::Known => seen.failure.runs > 0 && (!comparison.only_new || seen.always_counts),
                FailureStatus::Follows | FailureStatus::Accepted | FailureStatus::Gone => false,
            };
            let is_symptom = is_excused || grouped.contains(key) || self.stays_a_symptom(seen);

            let mut seen = seen.clone();
            seen.failure.counts = counts;
            if is_symptom {
                seen.failure.status = FailureStatus::Follows;
            }
            self.update_rate(&mut seen);
            failures.push(seen);
        }
        failures.sort_by_key(|seen| (seen.failure.status, Reverse(seen.failure.runs)));
        failures
    }

    /// Takes over the failures of a baseline. One that has not recurred is added without runs.
    fn carry_over(&mut self, baseline: &CampaignSummary) {
        let earlier = Vec::from_iter(
            baseline
                .failures
                .iter()
                .map(|failure| self.without_runs(failure, baseline)),
        );
        let is_recurrence = |before: &TrackedFailure, now: &TrackedFailure| {
            now.failure.runs > 0
                && before.failure.system == now.failure.system
                && is_same_failure(&before.failure, before.rate.has_current_id, &now.failure, &now.former)
        };

        for seen in self.failures.values_mut() {
            // The baseline may have it under several lists of faults. It is fixed only if all of those are.
            let matching = earlier.iter().filter(|before| is_recurrence(before, seen));
            if let Some(before) =
                matching.max_by_key(|one| (one.rate.fixed.is_none(), one.failure.id == seen.failure.id))
            {
                if before.rate.fixed.is_none() {
                    seen.failure.status = FailureStatus::Known;
                }
                seen.failure.first_seen.clone_from(&before.failure.first_seen);
                seen.was_symptom = before.was_symptom;
                let tonight = std::mem::replace(&mut seen.rate, before.rate.clone());
                seen.rate.cases.extend(tonight.cases);
                seen.rate.has_current_id = tonight.has_current_id;
            }
        }
        for before in earlier {
            if !self.failures.values().any(|seen| is_recurrence(&before, seen)) {
                self.failures
                    .insert((before.failure.system.clone(), before.failure.id.clone()), before);
            }
        }
    }

    /// Returns a failure of the baseline, with the names that its system and its cases have now.
    fn without_runs(&self, before: &SeenFailure, baseline: &CampaignSummary) -> TrackedFailure {
        let system = current_system(&before.system, &baseline.cases, &self.cases);
        let mut rate = baseline
            .rate_of(before)
            .cloned()
            .unwrap_or_else(|| rate::estimate(before, baseline));
        rate.cases = rate::current_cases(&rate.cases, system, &baseline.cases, &self.cases);

        let failure = SeenFailure {
            system: system.to_owned(),
            status: rate
                .fixed
                .as_ref()
                .map_or(FailureStatus::Known, |_| FailureStatus::Gone),
            counts: false,
            runs: 0,
            examples: Vec::new(),
            accepted: None,
            ..before.clone()
        };
        TrackedFailure {
            rate,
            was_symptom: before.status == FailureStatus::Follows,
            ..TrackedFailure::new(PropertyClass::Safety, failure)
        }
    }

    fn apply_acceptances(&mut self, today: &str) {
        for TrackedFailure { failure, former, .. } in self.failures.values_mut().filter(|seen| seen.failure.runs > 0) {
            let matching = self
                .plan
                .accepted
                .iter()
                .filter(|accepted| matches_accepted_entry(accepted, failure, former, &self.cases));
            // If several match, the one that lasts longest; days in ISO 8601 sort as text.
            failure.accepted = matching.max_by(|one, other| one.until.cmp(&other.until)).cloned();
            if failure.accepted.iter().any(|accepted| accepted.until.as_str() >= today) {
                failure.status = FailureStatus::Accepted;
            }
        }
    }

    fn clearer_failures(&self, seen: &TrackedFailure) -> Vec<&SeenFailure> {
        let found = seen
            .clearer
            .iter()
            .filter_map(|id| self.failures.get(&(seen.failure.system.clone(), id.clone())));
        found.map(|clearer| &clearer.failure).collect()
    }

    /// Returns true for a new failure that a known one explains in each of its runs.
    fn follows_from_known_failures(&self, seen: &TrackedFailure) -> bool {
        let failure = &seen.failure;
        let is_known_property = self.failures.values().map(|other| &other.failure).any(|other| {
            other.status == FailureStatus::Known && other.system == failure.system && other.property == failure.property
        });
        // Another cause or another promise is another bug.
        let (id, _) = FailureId::with_faults(&failure.id);
        let is_only_a_symptom =
            id.promise().is_none() && (id.cause().is_empty() || seen.class == PropertyClass::Liveness);

        let explains = |clearer: &&SeenFailure| {
            // Which anomaly shows a violation is a matter of chance, but stale reads do not explain damaged data.
            let is_variant = is_known_property
                && is_only_a_symptom
                && seen.rate.fixed.is_none()
                && damage(&failure.id).is_none_or(|own| damage(&clearer.id) == Some(own));
            clearer.status == FailureStatus::Known && (is_variant || is_protocol_invariant(&clearer.property))
        };

        let clearer = self.clearer_failures(seen);
        failure.status == FailureStatus::New && !seen.is_clearest && !clearer.is_empty() && clearer.iter().all(explains)
    }

    /// Returns true for a known symptom that still has not occurred alone. An accepted failure hides none.
    fn stays_a_symptom(&self, seen: &TrackedFailure) -> bool {
        seen.failure.status == FailureStatus::Known
            && seen.was_symptom
            && !seen.is_clearest
            && self
                .clearer_failures(seen)
                .iter()
                .all(|clearer| clearer.status != FailureStatus::Accepted)
    }

    fn update_rate(&self, TrackedFailure { failure, rate, .. }: &mut TrackedFailure) {
        let own = self
            .cases
            .iter()
            .zip(&self.chances)
            .filter(|(case, _)| rate.cases.contains(&case.name));
        let runs = own.map(|(case, chances)| chances.of(failure, case)).sum();
        rate::add_campaign(rate, failure.runs, runs, &self.plan.started);
        rate.id.clone_from(&failure.id);
        rate.system.clone_from(&failure.system);
        if rate.fixed.is_some() {
            failure.status = FailureStatus::Gone;
        }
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
            let is_own =
                |key: &FailureKey| FailureId::with_faults(&key.1).0.names_the_bug() && failures[key].is_clearest;
            let others = group.iter().filter(|key| Some(*key) != clearest && !is_own(key));
            symptoms.extend(others.cloned());
        }
    }
    symptoms
}

/// Returns the anomaly of a failure in which data was lost or made up.
fn damage(id: &str) -> Option<AnomalyClass> {
    use AnomalyClass::{ExecutedTwice, FailedTookEffect, LostWrite, PhantomValue};
    let anomaly = FailureId::with_faults(id).0.anomaly();
    anomaly.filter(|class| [LostWrite, PhantomValue, FailedTookEffect, ExecutedTwice].contains(class))
}

/// Returns true for an invariant of Raft, after whose violation any other property may fail too.
fn is_protocol_invariant(property: &str) -> bool {
    static IDS: LazyLock<Vec<&str>> = LazyLock::new(|| {
        Auditor::new(Scope::Exact)
            .results()
            .iter()
            .map(|result| result.id)
            .collect()
    });
    IDS.contains(&property)
}
