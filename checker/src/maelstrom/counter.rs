//! Eventually consistent counters. Each final read must be the sum of all acknowledged additions and any subset of the
//! indeterminate ones.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add` | `{"value":3}` | ignored |
//! | `read` | null | the sum |

use itertools::Itertools as _;
use tribunal_history::text::grouped;
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value};

use super::{FinalRead, Guarantee, History, Violations};
use crate::spec::{Fields, ParseOperation};

/// The guarantee of the `g-counter` workload.
pub(crate) type GCounter = Counter<false>;

/// The guarantee of the `pn-counter` workload.
pub(crate) type PnCounter = Counter<true>;

/// The guarantee of a counter. Both kinds are checked in the same way.
pub(crate) struct Counter<const SHRINKS: bool>;

/// Most sums that are listed. Beyond that, every value between the least and the greatest sum is accepted.
const SUMS_MAX: usize = 2_048;

impl<const SHRINKS: bool> Guarantee for Counter<SHRINKS> {
    const NAME: &'static str = if SHRINKS { "pn-counter" } else { "g-counter" };
    const SUMMARY: &'static str = match SHRINKS {
        true => "an eventually consistent counter that grows and shrinks: add, read",
        false => "an eventually consistent counter that only grows: add, read",
    };
    const PROPERTY: (&'static str, &'static str) = ("counter", "Every node counts all acknowledged additions");
    const IS_PER_KEY: bool = true;

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        let (mut acknowledged, mut indeterminate) = (Vec::new(), Vec::new());
        for operation in &history.operations {
            let fields = Fields::named(Self::NAME, operation);
            match operation.function.as_str() {
                "add" => {
                    let delta = fields.value()?.as_int();
                    let delta = i128::from(delta.ok_or_else(|| fields.wrong_input("an integer as \"value\""))?);
                    let is_early = history.finals_after.is_none() || operation.completed <= history.finals_after;
                    match operation.ending {
                        Ending::Ok if is_early => acknowledged.push(delta),
                        Ending::Ok | Ending::Info => indeterminate.push(delta),
                        Ending::Fail => {}
                    }
                }
                "read" if fields.is_done() && operation.output.as_int().is_none() => {
                    return Err(fields.wrong_output("an integer as output"));
                }
                "read" => {}
                _ => return Err(fields.wrong_function("add or read")),
            }
        }
        let sums = Sums::new(acknowledged.iter().sum(), &indeterminate);
        let only_grows = acknowledged.iter().all(|delta| *delta >= 0);
        let reads = history.final_reads(|before, read| before.output == read.output);
        let mut behind = Vec::new();
        for &FinalRead { read, is_changing } in &reads {
            let value = read.output.as_int().map_or(0, i128::from);
            let class = match sums.contains(value) {
                true => continue,
                // No update that is still in transit can correct this.
                false if only_grows && value > sums.greatest && indeterminate.iter().all(|delta| *delta >= 0) => {
                    AnomalyClass::WrongAnswer
                }
                false if is_changing => {
                    behind.push(read);
                    continue;
                }
                false => AnomalyClass::LostWrite,
            };
            found.add(class, &[read], || {
                format!(
                    "The {} returned {value}, but the additions sum to {sums}.",
                    history.final_read(read)
                )
            });
        }
        let passed = format!(
            "all final reads ({}) returned the correct sum, {sums}",
            grouped(reads.len())
        );
        let changes = acknowledged.iter().filter(|delta| **delta != 0).count();
        Ok(history.converged(changes, &behind, passed))
    }

    fn lost_twin(operation: &Operation) -> Option<Operation> {
        let delta = operation.input.get("value").and_then(Value::as_int)?;
        (operation.function == "add" && delta != 0).then(|| operation.clone())
    }
}

/// The values that a counter may have.
struct Sums {
    least: i128,
    greatest: i128,
    /// All values in order; `None` if there are too many.
    listed: Option<Vec<i128>>,
}

impl Sums {
    fn new(sum: i128, indeterminate: &[i128]) -> Self {
        let mut deltas = indeterminate.iter().filter(|delta| **delta != 0);
        Self {
            least: sum + indeterminate.iter().filter(|delta| **delta < 0).sum::<i128>(),
            greatest: sum + indeterminate.iter().filter(|delta| **delta > 0).sum::<i128>(),
            listed: deltas.try_fold(vec![sum], |sums, delta| {
                let shifted = sums.iter().map(|sum| sum + delta);
                (sums.len() <= SUMS_MAX).then(|| shifted.merge(sums.iter().copied()).dedup().collect())
            }),
        }
    }

    fn contains(&self, value: i128) -> bool {
        match &self.listed {
            Some(sums) => sums.binary_search(&value).is_ok(),
            None => (self.least..=self.greatest).contains(&value),
        }
    }
}

impl std::fmt::Display for Sums {
    fn fmt(&self, f: &mut std::fmt::Formatter<'_>) -> std::fmt::Result {
        match &self.listed {
            Some(sums) if sums.len() <= 4 => write!(f, "{}", sums.iter().format(" or ")),
            _ => write!(
                f,
                "one of the values from {} to {} that the indeterminate additions allow",
                self.least, self.greatest
            ),
        }
    }
}
