//! Checks a set: first that no read has an element twice, then linearizability. Session guarantees have a check of
//! their own.

mod sessions;

use tribunal_history::operation::pair;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Outcome, Value, text};

use crate::consistency::Consistency;
use crate::explanations::explain::{Anomaly, describe_client, to_drawn_operation};
use crate::guarantees::objects::check_objects;
use crate::spec::Set;
use crate::spec::erased::reader;
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// Checks a history of sets. A duplicate violates every model, and comes first among the findings.
pub(crate) fn check_set_history(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    if let Some(verdict) = sessions::check_session_guarantee(events, options)? {
        return Ok(verdict);
    }
    let mut verdict = check_objects(reader::<Set>(), events, options)?;
    if verdict.outcome == Outcome::Pass {
        return Ok(verdict);
    }
    let operations = pair(events)?;
    let duplicate = operations.iter().enumerate().find_map(|(index, operation)| {
        let mut seen = foldhash::HashSet::default();
        let mut elements = operation.output.as_elements()?.iter();
        Some((index, operation, elements.find(|element| !seen.insert(*element))?))
    });
    let Some((index, operation, element)) = duplicate else {
        return Ok(verdict);
    };
    let who = describe_client(operation).capitalized();
    let at = moment(operation.invoked_ns);
    let sentence = text!("{who} read the set at {at} and found {element} in it more than once.");
    let key = operation.input.get("key").and_then(Value::as_text);
    let anomaly = Anomaly::new(AnomalyClass::DuplicateElements, [index], sentence)
        .with_key(key)
        .with_confirmation(true);
    let model = options.consistency.unwrap_or(Consistency::Linearizable);
    let finding = anomaly.into_finding(model.name(), events, operations.len(), |id| {
        to_drawn_operation(reader::<Set>(), &operations[id])
    });
    // The engines see the duplicate as an element that was never added.
    verdict
        .findings
        .retain(|other| other.key != finding.key || other.class != AnomalyClass::PhantomValue);
    verdict.findings.insert(0, finding);
    verdict.limit_findings(options.findings_max);
    verdict.detail = verdict.describe_counts();
    verdict.set_outcome(Outcome::Fail, "a read returned an element more than once");
    Ok(verdict)
}
