//! Eventually consistent registers. One may end with any value that was not superseded: replicas may order concurrent
//! writes as they like, but a write is newer than the values that its client had read or written.

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::text::grouped;
use tribunal_history::{AnomalyClass, Ending, Operation, ProcessId, Value, text};

use super::replicas::{FinalReadViolation, ReplicatedObject};
use super::{History, Violations, impossible_source_violation, is_read, may_have_written, precedes, written_value};
use crate::spec::fields::abbreviate_value;
use crate::spec::{self, ParseOperation, Recorded as _};

/// A replicated register.
pub(crate) struct Register;

impl ReplicatedObject for Register {
    const EVENTUAL: (&'static str, &'static str) = (
        "eventual-register",
        "eventually consistent registers under many keys: read, write, cas, delete",
    );

    fn validate(specification: &'static str, operation: &Operation) -> Result<(), ParseOperation> {
        // Only `cas-register` accepts a single register without a key.
        let parsed = spec::Register::parse(operation)
            .map(drop)
            .or_else(|_| spec::CasRegister::parse(operation).map(drop));
        parsed.map_err(|error| ParseOperation { specification, ..error })
    }

    fn check_reads<'a>(history: &History<'a>, found: &mut Violations<'a>) {
        // For each value, the first write that may have taken effect, or else one that did not.
        let writes = history.writes().sorted_by_key(|write| !may_have_written(write)).rev();
        let writes: BTreeMap<&Value, &Operation> = writes.map(|write| (written_value(write), write)).collect();

        for read in history
            .successful_operations("read")
            .filter(|read| !read.output.is_null())
        {
            let write = writes.get(&read.output).copied();
            if let Some((class, why)) = impossible_source_violation(write, read) {
                let shown = write.into_iter().chain([read]).collect_vec();
                return found.add(class, &shown, || {
                    text!(
                        "{} {}{why}.",
                        history.describe_read_result(read),
                        abbreviate_value(&read.output)
                    )
                });
            }
        }
    }

    fn losses<'a>(history: &History<'a>) -> impl Fn(&'a Operation) -> Option<FinalReadViolation<'a>> {
        |read| find_superseding_write(history, read)
    }

    fn is_same(one: &Operation, other: &Operation) -> bool {
        one.output == other.output
    }

    fn describe_pass(_: &History<'_>, final_reads: usize) -> String {
        format!(
            "all final reads ({}) agree on a value that no write had replaced",
            grouped(final_reads)
        )
    }
}

/// Finds an acknowledged write that had replaced the value of a final read.
fn find_superseding_write<'a>(history: &History<'a>, read: &'a Operation) -> Option<FinalReadViolation<'a>> {
    // If a value has several sources, it is not known which of them a client saw.
    let value = &read.output;
    let sources = history
        .writes()
        .filter(|write| may_have_written(write) && written_value(write) == value);
    if sources.count() + usize::from(value.is_null()) > 1 {
        return None;
    }

    // The first operation in which each client saw the value.
    let mut seen: BTreeMap<ProcessId, &Operation> = BTreeMap::new();
    let mut successful = history
        .operations
        .iter()
        .copied()
        .filter(|one| one.ending == Ending::Ok && may_have_written(one));
    let newer = successful.find(|one| {
        let shown = if is_read(one) { &one.output } else { written_value(one) };
        if shown == value {
            seen.entry(one.process).or_insert(*one);
            return false;
        }
        let follows = value.is_null() || seen.contains_key(&one.process) || one.input.get("expect") == Some(value);
        !is_read(one) && follows && precedes(one, read)
    })?;

    let held = match value {
        Value::Null => "no value".into(),
        value => text!("{}, which that write had replaced", abbreviate_value(value)),
    };
    let acknowledged = text!(
        "{} the value {}",
        history.describe_acknowledged_write(newer),
        abbreviate_value(written_value(newer))
    );
    Some(FinalReadViolation {
        class: AnomalyClass::LostWrite,
        operations: seen
            .get(&newer.process)
            .copied()
            .into_iter()
            .chain([newer, read])
            .collect(),
        sentence: text!(
            "{acknowledged}, but the {} returned {held}.",
            history.describe_final_read(read)
        ),
    })
}
