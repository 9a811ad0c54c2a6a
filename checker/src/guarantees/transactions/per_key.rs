//! Serializable, and linearizable per key: the guarantee of stores that order conflicting transactions by clocks.
//!
//! The whole history is checked as serializable. Then the steps on each key are checked alone as strict serializable,
//! which for a single key is linearizable.

use std::collections::BTreeMap;

use tribunal_history::text::plural;
use tribunal_history::{Event, Operation, Outcome, Value, text};

use super::parse::{ObjectKind, RecordedValues};
use super::{check_operations, check_parsed};
use crate::consistency::Consistency;
use crate::spec::fields;
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// The model that is checked here.
const MODEL: Consistency = Consistency::SerializableLinearizablePerKey;

/// Checks the operations of the events.
pub(super) fn check_each_key(
    kind: ObjectKind,
    events: &[Event],
    (operations, values): (&[Operation], &[RecordedValues<'_>]),
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let mut whole = check_parsed(kind, events, (operations, values), Consistency::Serializable, options)?;
    whole.consistency = MODEL;
    let mut broken = 0;
    // A list that is only read after the reader's own append can still show a stale state.
    let by_key = if matches!(whole.outcome, Outcome::Pass | Outcome::Vacuous) {
        split_by_key(operations, values)
    } else {
        BTreeMap::new()
    };
    for on_key in by_key.into_values() {
        let checked = check_operations(kind, events, &on_key, Consistency::StrictSerializable, options)?;
        if checked.outcome == Outcome::Fail {
            broken += 1;
            whole.findings.extend(checked.findings);
        }
    }
    if broken > 0 {
        whole.outcome = Outcome::Fail;
        whole.detail = text!(
            "serializable, but not linearizable on {}; {}",
            plural(broken, "key"),
            whole.detail
        );
    }
    whole.findings.sort_by_key(|finding| finding.time_ns);
    whole.findings.truncate(options.findings_max);
    for finding in &mut whole.findings {
        finding.property = MODEL.name().to_owned();
    }
    Ok(whole)
}

/// Splits the transactions into one for each key.
fn split_by_key<'a>(
    operations: &[Operation],
    values: &[RecordedValues<'a>],
) -> BTreeMap<(Option<&'a Value>, &'a Value), Vec<Operation>> {
    let mut by_key: BTreeMap<(Option<&Value>, &Value), Vec<Operation>> = BTreeMap::new();
    for (operation, values) in operations.iter().zip(values) {
        let under = values.input.get("key");
        let mut on_keys: BTreeMap<&Value, [Vec<Value>; 2]> = BTreeMap::new();
        for (which, value) in [values.input, values.output].into_iter().enumerate() {
            for step in fields::transaction_steps(value).unwrap_or_default() {
                if let Some((_, key, _)) = fields::split_step(step) {
                    on_keys.entry(key).or_default()[which].push(step.clone());
                }
            }
        }
        for (key, [request, response]) in on_keys {
            let is_answered = !response.is_empty();
            by_key.entry((under, key)).or_default().push(Operation {
                input: Value::List(request),
                output: if is_answered {
                    Value::List(response)
                } else {
                    Value::Null
                },
                ..operation.clone()
            });
        }
    }
    by_key
}
