//! The situations of a search: which ones a walk begins with, and how the result shows them.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::support::counted;
use tribunal_harness::verdict::{Assessed, Assessment, BuiltInProperty};
use tribunal_history::text::listed;
use tribunal_nemesis::walk::NODES_MIN;
use tribunal_nemesis::walk::situation::{Activity, Situation};

use super::coverage::Coverage;
use super::ingredient::{Ingredient, Ingredients};
use super::requirements::IngredientCounts;

/// The most situations that a walk begins with. Each takes about five failovers.
const PER_WALK: usize = 9;

/// The number of those that are crashes, even if other situations are rarer.
const CRASHES_PER_WALK: usize = 3;

impl Ingredient {
    pub(super) fn of_situation(situation: Situation) -> Self {
        Self::Situation(situation.to_string())
    }

    /// Returns `None` for other ingredients, and for a situation that this release does not know.
    pub(super) fn situation(&self) -> Option<Situation> {
        match self {
            Self::Situation(name) => name.parse().ok(),
            _ => None,
        }
    }
}

/// Returns the situations that walks of this system can reach, and a line for each reason why they cannot reach others.
pub(super) fn possible_and_left_out(usual: &RunSpec) -> (Vec<Situation>, Vec<String>) {
    let possible = Situation::all().filter(|one| usual.obstacle_to(*one).is_none());

    let mut by_reason = BTreeMap::<_, Vec<_>>::new();
    for situation in Situation::all() {
        if let Some(reason) = usual.obstacle_to(situation) {
            by_reason.entry(reason).or_default().push(situation);
        }
    }
    let lines = by_reason.into_iter();
    let lines = lines.map(|(reason, all)| format!("interruptions of {}: {reason}", listed(abbreviated(&all))));
    (possible.collect(), lines.collect())
}

/// Returns one situation of each activity that no test has interrupted, the rarest crashes, and then the rarest of all. Among
/// equals, those that no earlier search has reached come first. Beside a missing situation, only the crashes may be covered ones.
pub(super) fn rarest(possible: &[Situation], coverage: &Coverage) -> Vec<Situation> {
    let by_rarity = possible.iter().copied().sorted_by_cached_key(|situation| {
        let ingredient = Ingredient::of_situation(*situation);
        (coverage.tries(&ingredient), !coverage.is_new(&ingredient))
    });
    let by_rarity = by_rarity.collect_vec();

    let is_covered = |one: &Situation| coverage.has(&Ingredient::of_situation(*one));
    let is_reached = |activity| possible.iter().any(|one| one.activity == activity && is_covered(one));
    let is_due = |one: &&Situation| coverage.is_due(&Ingredient::of_situation(**one)) && !is_reached(one.activity);
    let firsts = possible.iter().filter(is_due).sorted_by_key(|one| one.activity);
    let firsts = firsts
        .dedup_by(|one, other| one.activity == other.activity)
        .copied()
        .collect_vec();

    let crashes = by_rarity.iter().filter(|one| one.is_crash()).take(CRASHES_PER_WALK);
    let crashes = crashes.copied().collect_vec();

    // Each node is upgraded once.
    let mut upgrades = 0..NODES_MIN;
    let all = firsts
        .iter()
        .chain(&crashes)
        .chain(&by_rarity)
        .copied()
        .unique_by(ToString::to_string);
    let all = all.filter(|one| one.activity != Activity::Upgrade || upgrades.next().is_some());
    let mut chosen = all.take(PER_WALK).collect_vec();

    // A walk takes them in a fixed order, and often ends before the last. Covered ones would always crowd out the same few.
    if !chosen.iter().all(is_covered) {
        chosen.retain(|one| !is_covered(one) || crashes.contains(one));
    }
    chosen
}

/// Returns the shortest values of `--interrupt` that stand for exactly these situations.
pub(super) fn abbreviated(situations: &[Situation]) -> Vec<String> {
    let names = situations.iter().sorted().map(|situation| {
        let full = situation.to_string();
        let prefixes = full.match_indices(':').map(|(end, _)| &full[..end]);
        let is_whole =
            |prefix: &&str| Situation::matching(prefix).is_ok_and(|all| all.iter().all(|one| situations.contains(one)));
        prefixes.into_iter().find(is_whole).unwrap_or(&full).to_owned()
    });
    names.dedup().collect()
}

/// Returns the property that every possible situation was observed, unless there are none.
pub(super) fn property(possible: &Ingredients, exercised: &IngredientCounts) -> Option<Assessed> {
    let situations = possible.iter().filter_map(Ingredient::situation);
    let (seen, missed): (Vec<_>, Vec<_>) =
        situations.partition(|one| exercised.contains_key(&Ingredient::of_situation(*one)));

    let never_began =
        |activity| missed.iter().any(|one| one.activity == activity) && seen.iter().all(|one| one.activity != activity);
    let remedy = match never_began(Activity::Snapshot) {
        true => "raise --budget, and make snapshots frequent through `search.vary`",
        false => "raise --budget",
    };
    let assessment = match missed.len() {
        0 => Assessment::from_observation_count(seen.len(), counted(seen.len(), "situation")),
        _ => {
            let activities = missed.iter().map(|one| one.activity).sorted().dedup();
            let counts = activities.map(|activity| {
                let count = missed.iter().filter(|one| one.activity == activity).count();
                format!("{} ({count})", activity.name())
            });
            Assessment::untested(format!("no test reached some interruptions of {}", listed(counts)))
                .with_remedy(remedy)
        }
    };
    (seen.len() + missed.len() > 0).then(|| BuiltInProperty::Interruptions.property(assessment))
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::*;

    fn named(patterns: &str) -> Vec<Situation> {
        let all = patterns
            .split(' ')
            .map(|pattern| Situation::matching(pattern).expect(pattern));
        all.concat()
    }

    #[test]
    fn walks_take_turns_through_all_situations_and_begin_with_each_activity() {
        let possible = Vec::from_iter(Situation::all());
        let mut coverage = Coverage::default();
        assert_eq!(
            rarest(&possible, &coverage)
                .iter()
                .map(|one| one.activity)
                .sorted()
                .dedup()
                .count(),
            8
        );

        for _ in 0..possible.len().div_ceil(PER_WALK - CRASHES_PER_WALK) {
            let next = rarest(&possible, &coverage);
            assert!(next.iter().filter(|one| one.is_crash()).count() >= CRASHES_PER_WALK);
            assert!(next.iter().filter(|one| one.activity == Activity::Upgrade).count() <= 3);
            coverage.start(&next.into_iter().map(Ingredient::of_situation).collect());
        }
        assert!(possible.iter().all(|one| coverage.has(&Ingredient::of_situation(*one))));
    }

    #[test]
    fn only_crashes_share_a_walk_with_the_last_missing_situation() {
        let possible = named("snapshot election file-operation");
        let (last, others) = possible.split_last().expect("situations");
        let mut coverage = Coverage::default();
        coverage.start(&others.iter().copied().map(Ingredient::of_situation).collect());

        let mut next = rarest(&possible, &coverage);
        next.retain(|one| !one.is_crash());
        assert_eq!(next, [*last]);

        coverage.start(&[Ingredient::of_situation(*last)].into());
        assert_eq!(rarest(&possible, &coverage).len(), PER_WALK);
    }

    #[test]
    fn abbreviations_stand_for_the_same_situations() {
        let names = ["snapshot:kill", "election", "recovery:pause:rest"];
        assert_eq!(abbreviated(&named(&names.join(" "))), names);
    }

    #[test]
    fn property_holds_only_once_every_situation_was_observed() {
        let possible = Ingredients::from_iter(named("snapshot election").into_iter().map(Ingredient::of_situation));
        let after = |seen: &str| {
            let exercised = named(seen).into_iter().map(|one| (Ingredient::of_situation(one), 1));
            property(&possible, &exercised.collect()).expect("a property")
        };
        assert_eq!(after("snapshot election").verdict(), Outcome::Pass);
        assert_eq!(after("snapshot election:kill").verdict(), Outcome::Vacuous);
        assert!(property(&Ingredients::new(), &IngredientCounts::new()).is_none());
    }
}
