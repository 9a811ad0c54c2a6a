//! Inserts that must not be seen in the wrong order: a read that shows a value shows every value that had been
//! acknowledged before the write of that one began.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `write` or `insert` | `{"value":3}` | null |
//! | `read` | null | all values, as a list |
//!
//! Source: Jepsen's causal-reverse workload, which looks for a violation of strict serializability that occurs in
//! stores which order transactions by clocks. A read may be stale, but must be consistent. Blind spot: how stale a read
//! is; the specification `set` checks that.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Ending, Operation, Value, text};

use super::{Invariant, InvariantResults};
use crate::explanations::explain::describe_client;
use crate::spec::{Fields, ParseOperation};

/// The invariant of the causal-reverse workload.
pub(crate) struct CausalReverse;

impl Invariant for CausalReverse {
    const NAME: &'static str = "causal-reverse";
    const SUMMARY: &'static str = "inserts that become visible in real-time order: write, read all";

    fn check<'a>(operations: &[&'a Operation], found: &mut InvariantResults<'a>) -> Result<(), ParseOperation> {
        let mut writes: BTreeMap<&Value, &'a Operation> = BTreeMap::new();
        for operation in operations {
            let fields = Fields::with_specification_name(Self::NAME, operation);
            match operation.function.as_str() {
                "write" | "insert" | "add" => {
                    // Of several attempts to write one value, the first that may have taken effect counts.
                    let known = writes.entry(fields.value()?).or_insert(operation);
                    if known.ending == Ending::Fail {
                        *known = operation;
                    }
                }
                "read" => {}
                _ => return Err(fields.wrong_function("write, insert or read")),
            }
        }
        let mut acknowledged: Vec<&'a Operation> = writes
            .values()
            .copied()
            .filter(|write| write.ending == Ending::Ok)
            .collect();
        acknowledged.sort_by_key(|write| write.completed);
        let reads = operations
            .iter()
            .filter(|operation| operation.function == "read" && operation.ending == Ending::Ok);
        for read in reads {
            let seen = match &read.output {
                Value::List(seen) => seen.as_slice(),
                Value::Null => &[],
                _ => {
                    return Err(Fields::with_specification_name(Self::NAME, read)
                        .wrong_output("a list of all values as output"));
                }
            };
            found.reads += 1;
            find_reversed_inserts(read, seen, &writes, &acknowledged, found);
        }
        Ok(())
    }
}

fn find_reversed_inserts<'a>(
    read: &'a Operation,
    seen: &[Value],
    writes: &BTreeMap<&Value, &'a Operation>,
    acknowledged: &[&'a Operation],
    found: &mut InvariantResults<'a>,
) {
    let mut last: Option<(&Value, &'a Operation)> = None;
    for value in seen {
        let who = describe_client(read).capitalized();
        let when = moment(read.invoked_ns);
        match writes.get(value) {
            Some(write) if write.ending == Ending::Fail => found.record_violation(
                AnomalyClass::FailedTookEffect,
                &[write, read],
                text!(
                    "{who} read {value} at {when}, although the write of that value by {} had definitely failed.",
                    describe_client(write)
                ),
            ),
            Some(write) if write.invoked < read.completed.unwrap_or(read.invoked) => {
                if last.is_none_or(|(_, last)| last.invoked < write.invoked) {
                    last = Some((value, write));
                }
            }
            _ => found.record_violation(
                AnomalyClass::PhantomValue,
                &[read],
                text!("{who} read {value} at {when}, but no client had tried to write it by then."),
            ),
        }
    }
    let Some((value, last)) = last else { return };
    let before = acknowledged.partition_point(|write| write.completed < Some(last.invoked));
    let is_seen = |write: &Operation| write.completed < Some(last.invoked) && write.ending == Ending::Ok;
    let distinct: BTreeSet<&Value> = seen.iter().collect();
    let shown = distinct
        .iter()
        .filter_map(|value| writes.get(*value))
        .filter(|write| is_seen(write))
        .count();
    if shown == before {
        return;
    }
    let missing = acknowledged[..before].iter().find_map(|write| {
        let value = write.input.get("value").filter(|value| !distinct.contains(value))?;
        Some((value, *write))
    });
    if let Some((missing, write)) = missing {
        found.record_violation(
            AnomalyClass::GSingleRealtime,
            &[write, last, read],
            text!(
                "{} saw {value} but not {missing} at {}, although the write of {missing} was acknowledged to {} \
                 at {}, before {} started to write {value} at {}.",
                describe_client(read).capitalized(),
                moment(read.invoked_ns),
                describe_client(write),
                moment(write.completed_ns.unwrap_or(write.invoked_ns)),
                describe_client(last),
                moment(last.invoked_ns),
            ),
        );
    }
}
