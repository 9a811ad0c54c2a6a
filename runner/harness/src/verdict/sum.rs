//! Adds up the results of several runs, for repeats, campaigns, shards, searches and sweeps.
//!
//! One violation decides a property, and so does one witness, except that none makes up for unusable responses. The
//! outcome then follows from the properties as it does for a single run. Every step is a count, a maximum or a minimum,
//! so the order of the runs does not matter.
//!
//! The end of a run excuses its gaps only within that run. In a sum, the failure that ended it may be known or accepted.

use std::cmp::Reverse;
use std::collections::BTreeMap;

use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, PropertyClass};
use tribunal_reports::grouped;

use super::Assessed;
use super::outcome::decide;
use super::{BuiltInProperty, severity};

/// The sum of the properties of several runs.
#[derive(Clone, Debug, Default)]
pub struct PropertySum {
    /// The verdicts of each property, by their [`weight`].
    properties: BTreeMap<(String, PropertyClass), BTreeMap<u8, VerdictCount>>,
    /// True if a repetition has passed, and so had every witness that the test needs.
    has_pass: bool,
    /// True if a repetition has exercised its workload. A report has that property only if it is missing.
    is_exercised: bool,
}

/// The runs in which a property had one verdict.
#[derive(Clone, Debug)]
struct VerdictCount {
    runs: u64,
    example: Assessed,
}

impl PropertySum {
    /// Adds a run of the same test as all the others.
    pub fn add_run(&mut self, ended: RunOutcome, properties: &[Assessed]) {
        self.add(properties);

        let has_passed = [ended, decide(properties, false)]
            .iter()
            .all(|one| *one == RunOutcome::Pass);
        self.has_pass |= has_passed;

        let has_operations =
            |one: &Assessed| BuiltInProperty::EnoughOperations.matches(one) && one.verdict() == Outcome::Pass;
        let is_otherwise_short = ended == RunOutcome::InsufficientCoverage
            && properties.iter().any(has_operations)
            && !properties.iter().any(|one| BuiltInProperty::Exercised.matches(one));
        self.is_exercised |= (has_passed || is_otherwise_short) && !properties.iter().any(lacks_function);
    }

    /// Adds a run that may have had other settings. It closes only the gaps for which it has a witness.
    pub fn add(&mut self, properties: &[Assessed]) {
        // Within one run, each row of a property has to hold.
        let properties = Vec::from_iter(properties.iter().map(Assessed::without_early_end));
        let mut worst = BTreeMap::new();
        for property in &properties {
            let known = worst
                .entry((property.id().to_owned(), property.class()))
                .or_insert(property);
            *known = std::cmp::min_by_key(*known, property, |one| severity(one.verdict()));
        }

        for (key, property) in worst {
            let verdicts = self.properties.entry(key).or_default();
            let count = verdicts.entry(weight(property)).or_insert_with(|| VerdictCount {
                runs: 0,
                example: property.clone(),
            });
            count.runs += 1;
            if example_rank(property) < example_rank(&count.example) {
                count.example = property.clone();
            }
        }
    }

    /// Returns the properties of all runs together, sorted by their IDs.
    pub fn properties(&self) -> Vec<Assessed> {
        let rows = self.properties.values().filter_map(|verdicts| {
            let deciding = verdicts.values().rfind(|count| !self.is_closed_gap(&count.example))?;
            let mut property = deciding.example.clone();
            if property.verdict() == Outcome::Pass && deciding.runs > 1 {
                property.add_to_note(format!(" (one of {} runs with a witness)", grouped(deciding.runs)));
            }
            Some(property)
        });
        rows.collect()
    }

    fn is_closed_gap(&self, property: &Assessed) -> bool {
        let is_gap = property.class() == PropertyClass::Coverage && property.verdict() == Outcome::Fail;
        match lacks_function(property) || is_gap && BuiltInProperty::Exercised.matches(property) {
            true => self.is_exercised,
            false => is_gap && self.has_pass && is_closed_by_witness(property),
        }
    }
}

/// The run with the most witnesses stands for all. The notes only make that choice independent of the order.
fn example_rank(property: &Assessed) -> impl Ord {
    (Reverse(property.witnesses()), property.note(), property.title())
}

/// Returns true if a function never succeeded in a run that was too short to require it.
pub fn lacks_function(property: &Assessed) -> bool {
    BuiltInProperty::EveryFunction.matches(property) && property.verdict() == Outcome::Vacuous
}

/// An unusable response may have hidden a violation, so a run without one makes up for nothing.
fn is_closed_by_witness(property: &Assessed) -> bool {
    property.class() == PropertyClass::Coverage && !BuiltInProperty::ResponseRules.matches(property)
}

/// Returns a number that is higher for the verdict that decides a property.
fn weight(property: &Assessed) -> u8 {
    let is_coverage = is_closed_by_witness(property);
    match property.verdict() {
        Outcome::Vacuous if BuiltInProperty::ResponseRules.matches(property) => 3,
        Outcome::Vacuous => 0,
        Outcome::Pass if !is_coverage => 1,
        Outcome::Unknown => 2,
        Outcome::Fail if is_coverage => 3,
        Outcome::Pass => 4,
        Outcome::Error => 5,
        Outcome::Fail => 6,
    }
}

#[cfg(test)]
mod tests {
    use itertools::Itertools as _;

    use super::*;
    use crate::verdict::Assessment;
    use crate::verdict::outcome::exit_code;

    /// Returns the properties of a run with these coverage rows. `+` holds, `-` fails, `~` is untested, `?` is undecided
    /// and `!` has an error. `safe` is the store's promise.
    fn run(rows: &str) -> Vec<Assessed> {
        let row = |word: &str| {
            let (sign, id) = word.split_at(1);
            let assessment = match sign {
                "+" => Assessment::from_observation_count(1, rows.to_owned()),
                "-" => Assessment::violated(rows),
                "~" => Assessment::untested(rows),
                "?" => Assessment::undecided(rows),
                _ => Assessment::error(rows),
            };
            assessment.into_property(
                id,
                id,
                if id == "safe" {
                    PropertyClass::Safety
                } else {
                    PropertyClass::Coverage
                },
            )
        };
        rows.split(' ').map(row).collect()
    }

    fn sum_of<'a>(runs: impl IntoIterator<Item = &'a str>) -> PropertySum {
        let mut sum = PropertySum::default();
        for properties in runs.into_iter().map(run) {
            sum.add_run(decide(&properties, false), &properties);
        }
        sum
    }

    #[test]
    fn sum_is_the_same_in_every_order() {
        for (runs, expected) in [
            ("+safe -exercised, +safe", 0),
            ("+safe -exercised, +safe ~operations", 3),
            ("+safe -exercised, +safe ~operations, +safe", 0),
            ("+safe -response-rules, +safe +response-rules, +safe ~response-rules", 3),
            ("+safe -faults, +safe ~faults", 0),
            ("+safe -faults +triggers, +safe +faults -triggers, ~safe", 0),
            ("+safe -exercised +faults, +safe -faults +enough-operations", 0),
            ("+safe -exercised +enough-operations, +safe -enough-operations", 3),
            ("+safe -faults -triggers, +safe -faults +triggers", 3),
            ("+safe +triggers -triggers", 3),
            ("~safe, ~safe +faults", 3),
            ("+safe, ?safe, +safe -faults", 2),
            ("+safe +faults, +safe !faults", 4),
            ("+safe, -safe, -safe -faults, !safe", 1),
        ] {
            let runs = runs.split(", ").collect_vec();
            for order in runs.iter().copied().permutations(runs.len()) {
                let sum = sum_of(order);
                assert_eq!(exit_code(decide(&sum.properties(), false)), expected, "{runs:?}");
                assert_eq!(sum.properties(), sum_of(runs.clone()).properties());
            }
        }
    }

    #[test]
    fn gap_of_a_run_that_ended_early_counts_in_the_sum() {
        let mut properties = run("+safe -quorum");
        properties[1].excuse(crate::verdict::Excuse::EndedEarly);
        assert_eq!(decide(&properties, false), RunOutcome::Pass);

        let mut sum = PropertySum::default();
        sum.add(&properties);
        assert_eq!(decide(&sum.properties(), false), RunOutcome::InsufficientCoverage);
    }

    #[test]
    fn sum_counts_runs_with_witness() {
        let properties = sum_of(["+safe", "~safe", "+safe"]).properties();
        assert_eq!(properties[0].detail(), "+safe (one of 2 runs with a witness)");
    }

    #[test]
    fn pass_of_another_test_closes_no_gap() {
        let mut sum = PropertySum::default();
        sum.add(&run("+safe -triggers"));
        sum.add(&run("+safe"));
        assert_eq!(decide(&sum.properties(), false), RunOutcome::InsufficientCoverage);
    }
}
