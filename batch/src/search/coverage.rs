//! Which ingredients, and which pairs of them, a search has covered.

use std::collections::BTreeMap;

use itertools::Itertools as _;

use super::ingredient::{Ingredient, Ingredients};
use super::journal::{JournalEntry, TestEntry};

/// The search stops aiming at an ingredient once its misses add up to this. A test that a failure has ended says less
/// about it than a complete one.
const MISSES_MAX: u32 = 4;
const FULL_MISS: u32 = 2;

/// A test in progress counts as if all of its ingredients took effect, so that the tests beside it choose others.
#[derive(Clone, Default)]
pub(super) struct Coverage {
    /// The number of tests with each pair, the smaller ingredient first. A single ingredient is a pair with itself.
    pairs: BTreeMap<(Ingredient, Ingredient), u32>,
    misses: BTreeMap<Ingredient, u32>,
    /// What earlier searches have covered. It comes last, since the store may have changed.
    inherited: Ingredients,
}

impl Coverage {
    /// Continues the search with this journal. Once all `possible` ingredients are covered, a new pass begins.
    pub(crate) fn continuing(baseline: &[JournalEntry], possible: &Ingredients) -> Self {
        let mut earlier = Self::default();
        for entry in baseline {
            match entry {
                JournalEntry::Inherited(ingredients) => earlier.inherited.extend(ingredients.iter().cloned()),
                JournalEntry::Test(test) => earlier.finish(test),
                _ => {}
            }
        }

        let inherited = Ingredients::from_iter(possible.iter().filter(|one| !earlier.is_new(one)).cloned());
        earlier.pairs.retain(|(one, other), _| one != other);
        Self {
            pairs: earlier.pairs,
            misses: BTreeMap::new(),
            inherited: Some(inherited).filter(|all| all != possible).unwrap_or_default(),
        }
    }

    pub(crate) fn inherited(&self) -> &Ingredients {
        &self.inherited
    }

    pub(crate) fn start(&mut self, ingredients: &Ingredients) {
        for pair in pairs_of(ingredients) {
            *self.pairs.entry(pair).or_default() += 1;
        }
    }

    /// Undoes [`Coverage::start`].
    pub(crate) fn withdraw(&mut self, ingredients: &Ingredients) {
        for pair in pairs_of(ingredients) {
            self.pairs
                .entry(pair)
                .and_modify(|count| *count = count.saturating_sub(1));
        }
    }

    pub(crate) fn finish(&mut self, test: &TestEntry) {
        self.start(&test.exercised);
        for ingredient in test.features.difference(&test.exercised) {
            *self.misses.entry(ingredient.clone()).or_default() += if test.failures.is_empty() { FULL_MISS } else { 1 };
        }
    }

    /// Counts ingredients that a test was drawn for, but cannot have.
    pub(crate) fn miss<'a>(&mut self, ingredients: impl Iterator<Item = &'a Ingredient>) {
        for ingredient in ingredients {
            *self.misses.entry(ingredient.clone()).or_default() += FULL_MISS;
        }
    }

    pub(crate) fn has(&self, ingredient: &Ingredient) -> bool {
        self.has_pair(ingredient, ingredient)
    }

    /// Returns a key that is lower the more rarely tests had an ingredient, or have missed it.
    pub(crate) fn tries(&self, ingredient: &Ingredient) -> u32 {
        self.tests_with(ingredient) * MISSES_MAX + self.misses.get(ingredient).unwrap_or(&0)
    }

    pub(crate) fn tests_with(&self, ingredient: &Ingredient) -> u32 {
        let pair = (ingredient.clone(), ingredient.clone());
        self.pairs.get(&pair).copied().unwrap_or(0)
    }

    pub(crate) fn has_pair(&self, one: &Ingredient, other: &Ingredient) -> bool {
        let pair = (one.min(other).clone(), one.max(other).clone());
        self.pairs.get(&pair).is_some_and(|count| *count > 0)
    }

    /// Returns true if the search still aims at this ingredient.
    pub(crate) fn is_due(&self, ingredient: &Ingredient) -> bool {
        !self.has(ingredient) && !self.is_given_up(ingredient)
    }

    /// Returns true if it is due, and no earlier search has covered it either.
    pub(crate) fn is_new(&self, ingredient: &Ingredient) -> bool {
        self.is_due(ingredient) && !self.inherited.contains(ingredient)
    }

    pub(crate) fn is_given_up(&self, ingredient: &Ingredient) -> bool {
        !self.has(ingredient) && self.misses.get(ingredient) >= Some(&MISSES_MAX)
    }

    /// Returns a key that is higher the more an ingredient adds to a test with the `others`.
    pub(crate) fn gain(&self, ingredient: &Ingredient, others: &Ingredients) -> (bool, bool, usize) {
        let is_open = |other: &&Ingredient| {
            !self.is_given_up(ingredient) && !self.is_given_up(other) && !self.has_pair(ingredient, other)
        };
        let pairs = others.iter().filter(is_open).count();
        (self.is_new(ingredient), self.is_due(ingredient), pairs)
    }
}

fn pairs_of(ingredients: &Ingredients) -> impl Iterator<Item = (Ingredient, Ingredient)> {
    let singles = ingredients.iter().map(|one| (one.clone(), one.clone()));
    singles.chain(
        ingredients
            .iter()
            .cloned()
            .array_combinations()
            .map(|[one, other]| (one, other)),
    )
}

#[cfg(test)]
pub(super) mod tests {
    use super::*;

    pub(crate) fn faults(names: &str) -> Ingredients {
        let names = names.split_whitespace();
        names.map(|name| Ingredient::Fault(name.to_owned())).collect()
    }

    fn fault(name: &str) -> Ingredient {
        Ingredient::Fault(name.to_owned())
    }

    #[test]
    fn ingredient_is_due_until_it_takes_effect_or_has_missed_twice() {
        let mut coverage = Coverage::default();
        let planned = faults("kill pause");
        for is_due_again in [true, false] {
            coverage.start(&planned);
            assert!(!coverage.is_due(&fault("pause")), "its test is in progress");

            coverage.withdraw(&planned);
            coverage.finish(&TestEntry {
                features: planned.clone(),
                exercised: faults("kill"),
                ..TestEntry::default()
            });
            assert!(!coverage.is_due(&fault("kill")) && !coverage.has(&fault("pause")));
            assert_eq!(coverage.is_due(&fault("pause")), is_due_again);
        }
    }

    #[test]
    fn missing_ingredient_gains_more_than_a_missing_pair() {
        let mut coverage = Coverage::default();
        coverage.start(&faults("kill pause"));
        coverage.start(&faults("split"));

        let gains = ["pause", "split", "ring"].map(|name| coverage.gain(&fault(name), &faults("kill")));
        assert!(gains[0] < gains[1] && gains[1] < gains[2], "{gains:?}");
    }

    #[test]
    fn chain_of_baselines_covers_everything_and_then_starts_again() {
        let possible = faults("kill pause split");
        let mut coverage = Coverage::default();
        for (tested, inherited) in [("kill", "kill"), ("pause", "kill pause"), ("split", "")] {
            let test = TestEntry {
                exercised: faults(tested),
                ..TestEntry::default()
            };
            let journal = [JournalEntry::Inherited(coverage.inherited), JournalEntry::Test(test)];
            coverage = Coverage::continuing(&journal, &possible);

            assert_eq!(coverage.inherited, faults(inherited));
            assert!(possible.iter().all(|one| coverage.is_due(one)));
        }
    }
}
