//! A listing of objects that are each added once and removed at most once.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add`, `remove` | `{"value":3}` | null |
//! | `list` | null | a list of the elements |
//!
//! A listing that takes several requests is not a snapshot, so each element is checked as a linearizable object of its
//! own: it appears at one moment during its `add`, and disappears at one moment during its `remove`.

use std::collections::BTreeMap;

use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Ending, Operation, Outcome, Value, text};

use super::{Guarantee, History, Violations};
use crate::spec::fields::abbreviate_value;
use crate::spec::{Fields, ParseOperation};

/// The guarantee of the `listing` workload.
pub(crate) struct ListingGuarantee;

impl Guarantee for ListingGuarantee {
    const NAME: &'static str = "listing";
    const SUMMARY: &'static str = "a set whose reads are up to date, but need not be snapshots: add, remove, list";
    const PROPERTY: (&'static str, &'static str) = ("listing", "Listings reflect every earlier write and delete");

    fn check<'a>(history: &History<'a>, found: &mut Violations<'a>) -> Result<(Outcome, String), ParseOperation> {
        let mut elements: BTreeMap<&Value, ElementOperations<'a>> = BTreeMap::new();
        let mut reads = Vec::new();
        for &operation in &history.operations {
            let fields = Fields::with_specification_name(Self::NAME, operation);
            let earlier = match operation.function.as_str() {
                "add" => elements.entry(fields.value()?).or_default().add.replace(operation),
                "remove" => elements.entry(fields.value()?).or_default().remove.replace(operation),
                "list" if fields.is_done() => {
                    let listed = operation.output.as_elements();
                    for value in listed.ok_or_else(|| fields.wrong_output("a list as output"))? {
                        elements.entry(value).or_default().listed_by.push(reads.len());
                    }
                    reads.push(operation);
                    None
                }
                "list" => None,
                _ => return Err(fields.wrong_function("add, remove or list")),
            };
            if earlier.is_some() {
                return Err(fields.wrong_input("a value that is added and removed only once"));
            }
        }
        for (value, element) in &elements {
            if let Some(remove) = element.remove.filter(|_| !element.is_removed_after_add()) {
                let fields = Fields::with_specification_name(Self::NAME, remove);
                return Err(fields.wrong_input("a value whose `add` has been acknowledged"));
            }
            element.check_reads(history, value, &reads, found);
        }
        let count = |function| history.successful_operations(function).count();
        Ok(match history.missing_final_reads("list") {
            _ if count("add") == 0 => found.no_writes(),
            Some(reason) => (Outcome::Vacuous, reason),
            None => {
                let adds = plural(count("add"), "write");
                let removes = plural(count("remove"), "delete");
                let reads = plural(reads.len(), "listing");
                (Outcome::Pass, format!("{reads} agree with {adds} and {removes}"))
            }
        })
    }
}

/// The operations on one element.
#[derive(Default)]
struct ElementOperations<'a> {
    add: Option<&'a Operation>,
    remove: Option<&'a Operation>,
    /// The indexes of the successful reads that returned it, in ascending order.
    listed_by: Vec<usize>,
}

/// Returns true if `first` had succeeded when `second` began.
fn precedes(first: &Operation, second: &Operation) -> bool {
    first.ending == Ending::Ok && first.completed < Some(second.invoked)
}

impl<'a> ElementOperations<'a> {
    fn is_removed_after_add(&self) -> bool {
        self.add
            .zip(self.remove)
            .is_some_and(|(add, remove)| precedes(add, remove))
    }

    /// Reports the first read that contradicts the element's other operations. `reads` are in order of invocation.
    fn check_reads(&self, history: &History<'a>, value: &Value, reads: &[&'a Operation], found: &mut Violations<'a>) {
        let listings = || self.listed_by.iter().map(|index| reads[*index]);
        let mut report = |class, operations: &[&'a Operation], read: &Operation, (verb, rest): (&str, &str)| {
            let value = abbreviate_value(value);
            let sentence = || text!("A listing {} {verb} {value}{rest}.", history.describe_location(read));
            found.add(class, operations, sentence);
        };
        if let Some(pair) = self.listed_by.windows(2).find(|pair| pair[0] == pair[1]) {
            let read = reads[pair[0]];
            return report(
                AnomalyClass::DuplicateElements,
                &[read],
                read,
                ("has", " more than once"),
            );
        }
        let first = listings().min_by_key(|read| read.completed);
        match (first, self.add) {
            (Some(read), add) if add.is_none_or(|add| precedes(read, add)) => {
                let what = ("has", ", which no client had written");
                return report(AnomalyClass::PhantomValue, &[read], read, what);
            }
            (Some(read), Some(add)) if add.ending == Ending::Fail => {
                let what = ("has", ", although writing it had definitely failed");
                return report(AnomalyClass::FailedTookEffect, &[add, read], read, what);
            }
            _ => {}
        }
        // The operation that first proved the element to be present, and the one that first proved it to be gone.
        let proofs = self.add.filter(|add| add.ending == Ending::Ok).into_iter().chain(first);
        let Some(present) = proofs.min_by_key(|proof| proof.completed) else {
            return;
        };
        let remove = self.remove.filter(|remove| remove.ending != Ending::Fail);
        let mut gone = remove.filter(|remove| remove.ending == Ending::Ok);
        let first_later = reads.partition_point(|read| !precedes(present, read));
        for (index, &read) in reads.iter().enumerate().skip(first_later) {
            if gone.is_some_and(|gone| precedes(gone, read)) {
                break;
            }
            if self.listed_by.binary_search(&index).is_ok() {
                continue;
            }
            if remove.is_none_or(|remove| precedes(read, remove)) {
                let (class, what) = match self.listed_by.last().is_some_and(|last| *last > index) {
                    true => (
                        AnomalyClass::StaleRead,
                        ("lacks", ", which existed before and after it"),
                    ),
                    false if self.remove.is_some() => (AnomalyClass::StaleRead, ("lacks", ", which existed by then")),
                    false => (
                        AnomalyClass::LostWrite,
                        (
                            "lacks",
                            ", which existed by then and was never deleted. No later listing has it",
                        ),
                    ),
                };
                return report(class, &[present, read], read, what);
            }
            gone = gone.filter(|gone| gone.completed < read.completed).or(Some(read));
        }
        if let Some(gone) = gone
            && let Some(read) = listings().find(|read| precedes(gone, read))
        {
            let operations = Vec::from_iter(remove.into_iter().chain([gone, read]));
            let operations = &operations[usize::from(gone.function == "remove")..];
            report(
                AnomalyClass::StaleRead,
                operations,
                read,
                ("has", ", which had been deleted"),
            );
        }
    }
}
