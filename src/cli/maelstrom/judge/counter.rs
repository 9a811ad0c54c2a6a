//! Eventually consistent counters: the last read of every node must be the
//! sum of all acknowledged additions and any of the indeterminate ones.

use std::collections::BTreeSet;

use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value};

use super::{History, Judged, finding, safety};
use tribunal_runner::judge::counted;

const ID: &str = "counter";

/// Largest number of indeterminate additions for which all possible sums are computed. With more, everything between
/// the least and the greatest sum counts as possible.
const EXACT_MAX: usize = 500;

fn delta(add: &Operation) -> i64 {
    add.input.get("value").and_then(Value::as_int).unwrap_or(0)
}

/// Judges the history of a counter.
pub fn judge(history: &History<'_>) -> Judged {
    let deltas = |ending| history.of("add").filter(move |add| add.ending == ending).map(delta);
    let sum: i64 = deltas(Ending::Ok).sum();
    let possible = Possible::of(sum, &deltas(Ending::Info).collect::<Vec<_>>());
    let reads = history.last_reads();
    let wrong = reads
        .iter()
        .filter(|read| !read.output.as_int().is_some_and(|value| possible.has(value)));
    let findings: Vec<_> = wrong
        .map(|read| {
            let sentence = format!(
                "{} counts {} in its last read, but what was acknowledged makes {}.",
                read.node,
                read.output,
                possible.described()
            );
            finding(ID, AnomalyClass::LostWrite, sentence, &[read])
        })
        .collect();
    let (outcome, detail) = if !findings.is_empty() {
        let detail = format!(
            "the last reads of {} of {} are not {}",
            findings.len(),
            counted(reads.len(), "node"),
            possible.described()
        );
        (Outcome::Fail, detail)
    } else if reads.is_empty() {
        (Outcome::Unknown, "no node had settled at its last read".to_owned())
    } else if deltas(Ending::Ok).next().is_none() {
        (Outcome::Vacuous, "no addition was acknowledged".to_owned())
    } else {
        let detail = format!(
            "the last reads of {} are {}",
            counted(reads.len(), "node"),
            possible.described()
        );
        (Outcome::Pass, detail)
    };
    Judged {
        properties: vec![safety(ID, "Every node counts what was acknowledged", outcome, detail)],
        findings,
    }
}

/// The possible values of a counter.
enum Possible {
    /// Any of these values.
    Any(BTreeSet<i64>),
    /// Any value from the first to the last.
    Between(i64, i64),
}

impl Possible {
    fn of(sum: i64, indeterminate: &[i64]) -> Self {
        if indeterminate.len() > EXACT_MAX {
            let of = |wanted: fn(&i64) -> bool| indeterminate.iter().copied().filter(wanted).sum::<i64>();
            return Self::Between(sum + of(|delta| *delta < 0), sum + of(|delta| *delta > 0));
        }
        let mut sums = BTreeSet::from([sum]);
        for delta in indeterminate {
            let more: Vec<i64> = sums.iter().map(|sum| sum + delta).collect();
            sums.extend(more);
        }
        Self::Any(sums)
    }

    fn has(&self, value: i64) -> bool {
        match self {
            Self::Any(sums) => sums.contains(&value),
            Self::Between(first, last) => (*first..=*last).contains(&value),
        }
    }

    fn described(&self) -> String {
        let (first, last) = match self {
            Self::Any(sums) => (sums.first().copied(), sums.last().copied()),
            Self::Between(first, last) => (Some(*first), Some(*last)),
        };
        match (first.unwrap_or(0), last.unwrap_or(0)) {
            (first, last) if first == last => first.to_string(),
            (first, last) => format!("{first} to {last}, since some additions are indeterminate"),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn each_indeterminate_addition_may_have_happened() {
        let possible = Possible::of(10, &[4, -5]);
        let held: Vec<i64> = (0..20).filter(|value| possible.has(*value)).collect();
        assert_eq!(held, [5, 9, 10, 14]);
        let many = Possible::of(0, &[2; 501]);
        assert!(many.has(3) && !many.has(1_003) && !many.has(-1));
    }
}
