//! Eventually consistent counters. Each final read must be the sum of all acknowledged additions and any subset of the
//! indeterminate ones.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add` | `{"value":3}` | ignored |
//! | `read` | null | the sum |

use itertools::Itertools as _;
use tribunal_history::text::grouped;
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value, text};

use super::replicas::{self, FinalReadViolation, ReplicatedObject};
use super::{Guarantee, History, Violations, precedes, written_value};
use crate::spec::{Fields, ParseOperation};

/// The guarantee of the `g-counter` workload.
pub(crate) type GCounter = MaelstromCounter<false>;

/// The guarantee of the `pn-counter` workload.
pub(crate) type PnCounter = MaelstromCounter<true>;

/// A replicated counter.
pub(crate) struct Counter;

/// The guarantee of a counter in Maelstrom. Both kinds are checked in the same way.
pub(crate) struct MaelstromCounter<const SHRINKS: bool>;

/// Most ranges of sums that are kept apart. Beyond that, the gaps between them are accepted too.
const RANGES_MAX: usize = 2_048;

impl<const SHRINKS: bool> Guarantee for MaelstromCounter<SHRINKS> {
    const NAME: &'static str = if SHRINKS { "pn-counter" } else { "g-counter" };
    const SUMMARY: &'static str = match SHRINKS {
        true => "an eventually consistent counter that grows and shrinks: add, read",
        false => "an eventually consistent counter that only grows: add, read",
    };
    const PROPERTY: (&'static str, &'static str) = ("counter", "Every node counts all acknowledged additions");
    const IS_PER_KEY: bool = true;

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        replicas::check_replicated_object::<Counter>(Self::NAME, Self::MUST_AGREE, history, found)
    }

    fn make_lost_write(operation: &Operation) -> Option<Operation> {
        let delta = operation.input.get("value").and_then(Value::as_int)?;
        (operation.function == "add" && delta != 0).then(|| operation.clone())
    }
}

/// Returns a sum or an addend. A store that has no value before the first addition returns null.
fn parse_amount(value: &Value) -> i128 {
    value.as_int().unwrap_or(0).into()
}

fn additions<'a>(history: &History<'a>) -> impl Iterator<Item = &'a Operation> {
    history.writes().filter(|add| add.ending != Ending::Fail)
}

impl ReplicatedObject for Counter {
    const EVENTUAL: (&'static str, &'static str) = ("eventual-counter", "an eventually consistent counter: add, read");

    fn validate(specification: &'static str, operation: &Operation) -> Result<(), ParseOperation> {
        let fields = Fields::with_specification_name(specification, operation);
        match operation.function.as_str() {
            "add" if fields.value()?.as_int().is_none() => Err(fields.wrong_input("an integer as \"value\"")),
            "read" if !matches!(operation.output, Value::Int(_) | Value::Null) => {
                Err(fields.wrong_output("an integer as output"))
            }
            "add" | "read" => Ok(()),
            _ => Err(fields.wrong_function("add or read")),
        }
    }

    fn check_reads<'a>(history: &History<'a>, found: &mut Violations<'a>) {
        let adds = additions(history).collect_vec();
        let mut later = adds.iter();
        let mut sums = PossibleSums::from_history(history, |_| None);
        for read in history.successful_operations("read") {
            for add in later.peeking_take_while(|add| add.invoked < read.invoked) {
                sums.add_optional(parse_amount(written_value(add)));
            }

            let sum = parse_amount(&read.output);
            let with_concurrent = || {
                let mut sums = sums.clone();
                let concurrent = later.clone().take_while(|add| Some(add.invoked) < read.completed);
                for add in concurrent.filter(|add| !precedes(read, add)) {
                    sums.add_optional(parse_amount(written_value(add)));
                }
                sums
            };
            if !sums.contains(sum) && !with_concurrent().contains(sum) {
                let class = if history.is_final(read) {
                    AnomalyClass::WrongAnswer
                } else {
                    AnomalyClass::PhantomValue
                };
                return found.add(class, &[read], || {
                    text!(
                        "{} {sum}, but no subset of the additions sent by then has that sum.",
                        history.describe_read_result(read)
                    )
                });
            }
        }
    }

    fn losses<'a>(history: &History<'a>) -> impl Fn(&'a Operation) -> Option<FinalReadViolation<'a>> {
        let is_ok = |add: &Operation| add.ending == Ending::Ok;
        let possible = PossibleSums::from_history(history, |_| Some(false));
        let after_all = PossibleSums::from_history(history, |add| Some(is_ok(add)));
        // Additions that overlap the final reads need not be in all of them.
        let overlapping =
            PossibleSums::from_history(history, |add| Some(is_ok(add) && add.completed <= history.finals_after));
        let last = additions(history)
            .filter(|add| is_ok(add))
            .max_by_key(|add| add.completed);

        move |read| {
            let sums = if last.is_none_or(|last| last.completed < Some(read.invoked)) {
                &after_all
            } else {
                &overlapping
            };
            let sum = parse_amount(&read.output);
            // No loss explains an impossible sum, which `check_reads` reports.
            (possible.contains(sum) && !sums.contains(sum)).then(|| FinalReadViolation {
                class: AnomalyClass::LostWrite,
                operations: vec![read],
                sentence: text!(
                    "The {} returned {sum}, but the additions sum to {sums}.",
                    history.describe_final_read(read)
                ),
            })
        }
    }

    fn is_same(one: &Operation, other: &Operation) -> bool {
        parse_amount(&one.output) == parse_amount(&other.output)
    }

    fn has_effect(add: &Operation) -> bool {
        parse_amount(written_value(add)) != 0
    }

    fn describe_pass(history: &History<'_>, final_reads: usize) -> String {
        let sums = PossibleSums::from_history(history, |add| Some(add.ending == Ending::Ok));
        format!(
            "all final reads ({}) returned the correct sum, {sums}",
            grouped(final_reads)
        )
    }
}

/// The values that a counter may have.
#[derive(Clone)]
struct PossibleSums {
    /// The sum of the additions that certainly count.
    certain: i128,
    /// A divisor of all additions. Counting in this unit keeps equal additions from leaving gaps.
    unit: i128,
    /// The sums of the subsets of the other additions, in units, as sorted inclusive ranges.
    ranges: Vec<(i128, i128)>,
}

impl PossibleSums {
    /// Returns the sums of a history's additions. `is_certain` returns `None` for those to leave out.
    fn from_history(history: &History<'_>, is_certain: impl Fn(&Operation) -> Option<bool>) -> Self {
        fn gcd(one: i128, other: i128) -> i128 {
            if other == 0 { one.abs() } else { gcd(other, one % other) }
        }

        let unit = additions(history)
            .map(|add| parse_amount(written_value(add)))
            .fold(0, gcd)
            .max(1);
        let mut sums = Self {
            certain: 0,
            unit,
            ranges: vec![(0, 0)],
        };
        for add in additions(history) {
            match is_certain(add) {
                Some(true) => sums.certain += parse_amount(written_value(add)),
                Some(false) => sums.add_optional(parse_amount(written_value(add))),
                None => {}
            }
        }
        sums
    }

    fn add_optional(&mut self, addend: i128) {
        let units = addend / self.unit;
        let shifted = self.ranges.iter().map(|(low, high)| (low + units, high + units));
        let join = |one: (i128, i128), next: (i128, i128)| match next.0 <= one.1 + 1 {
            true => Ok((one.0, one.1.max(next.1))),
            false => Err((one, next)),
        };
        self.ranges = shifted.merge(self.ranges.iter().copied()).coalesce(join).collect();

        if self.ranges.len() > RANGES_MAX {
            self.ranges = vec![self.bounds()];
        }
    }

    fn bounds(&self) -> (i128, i128) {
        (self.ranges[0].0, self.ranges[self.ranges.len() - 1].1)
    }

    fn contains(&self, sum: i128) -> bool {
        let rest = sum - self.certain;
        let units = rest / self.unit;
        let range = self.ranges.get(self.ranges.partition_point(|(_, high)| *high < units));
        rest % self.unit == 0 && range.is_some_and(|(low, _)| *low <= units)
    }
}

impl std::fmt::Display for PossibleSums {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        const LISTED_MAX: usize = 4;
        let sum = |units: i128| self.certain + units * self.unit;
        let all = || self.ranges.iter().flat_map(|(low, high)| *low..=*high).map(sum);
        if all().nth(LISTED_MAX).is_none() {
            return write!(f, "{}", all().format(" or "));
        }

        let (least, greatest) = self.bounds();
        write!(
            f,
            "one of the values from {} to {} that the indeterminate additions allow",
            sum(least),
            sum(greatest)
        )
    }
}
