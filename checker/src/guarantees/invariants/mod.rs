//! Invariants of a workload as a whole, whatever the order of its operations: the checks of Jepsen's common workloads.
//!
//! Some workloads are not meant to show linearizability, and a store may guarantee less than that: money moves between
//! accounts and the total stays, or every value put into a queue comes out of it. Each check is one pass over the
//! history, without a search, and each violation is shown by a few operations that contradict each other.
//!
//! Each file is one invariant. It is registered in [`specifications`](crate::specifications) with [`check_invariant`].

use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::operation::pair;
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Event, Operation, Outcome, Text, Value};

use crate::consistency::Consistency;
use crate::explanations::explain::{Anomaly, labelled};
use crate::spec::ParseOperation;
use crate::spec::fields::describe_with_result;
use crate::verdict::{CheckError, HistoryVerdict, NOTHING_OBSERVED, Options, ensure_supported_model};

pub(crate) mod bank;
mod causal_reverse;
mod total_queue;

pub(crate) use bank::Bank;
pub(crate) use causal_reverse::CausalReverse;
pub(crate) use total_queue::TotalQueue;

/// A property of all operations on one object together.
pub(crate) trait Invariant {
    /// The name in flags and files.
    const NAME: &'static str;
    /// A description in one line.
    const SUMMARY: &'static str;

    /// Checks the operations on one object, which are in order of their invocations.
    fn check<'a>(operations: &[&'a Operation], found: &mut InvariantResults<'a>) -> Result<(), ParseOperation>;
}

/// The results for all objects.
#[derive(Debug, Default)]
pub(crate) struct InvariantResults<'a> {
    /// Operations whose result could have been wrong.
    pub reads: usize,
    /// The properties that hold, for people.
    pub holds: Vec<String>,
    /// The reason why the history cannot show a violation, if there is one.
    pub untested: Option<&'static str>,
    /// The number of values whose loss an indeterminate operation may hide.
    pub hidden: usize,
    key: Option<&'a str>,
    /// All operations of the history, in order of their invocations.
    operations: &'a [Operation],
    violations: Vec<Anomaly>,
}

impl<'a> InvariantResults<'a> {
    /// Records that these operations contradict each other.
    pub(crate) fn record_violation(&mut self, class: AnomalyClass, operations: &[&'a Operation], sentence: Text) {
        let index = |one: &&Operation| self.operations.partition_point(|other| other.invoked < one.invoked);
        let anomaly = Anomaly::new(class, operations.iter().map(index), sentence);
        self.violations.push(anomaly.with_key(self.key).with_confirmation(true));
    }
}

/// Checks a history by an invariant, each key separately.
pub(crate) fn check_invariant<I: Invariant>(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    let model = Consistency::Invariant;
    ensure_supported_model(&[model], I::NAME, options)?;
    let operations = pair(events)?;
    let (mut found, by_key) = check_each_key::<I>(&operations)?;
    found.violations.sort_by_key(|anomaly| anomaly.end(&operations));
    let findings = found.violations.iter().take(options.findings_max).map(|anomaly| {
        let from = by_key[&anomaly.key.as_deref()].len();
        let draw = |id| labelled(&operations[id], describe_with_result(&operations[id]));
        anomaly.clone().into_finding(model.name(), events, from, draw)
    });
    let mut verdict = HistoryVerdict {
        partitions: by_key.len(),
        reads: found.reads,
        engine: "invariant".to_owned(),
        findings: findings.collect(),
        ..HistoryVerdict::from_counts(I::NAME, model, &operations)
    };
    verdict.detail = verdict.describe_counts();
    match found.violations.len() {
        0 if let Some(why) = found.untested => verdict.set_outcome(Outcome::Vacuous, why),
        0 if found.reads == 0 => verdict.set_outcome(Outcome::Vacuous, NOTHING_OBSERVED),
        0 if found.holds.is_empty() => {}
        0 => verdict.set_outcome(Outcome::Pass, &found.holds.iter().dedup().take(3).join("; ")),
        count => verdict.set_outcome(Outcome::Fail, &plural(count, "violation")),
    }
    if found.hidden > 0 && verdict.outcome == Outcome::Pass {
        let values = plural(found.hidden, "value");
        verdict.add_gap(&format!("{values} may have been taken by dequeues that timed out"));
    }
    Ok(verdict)
}

/// Returns true if the operations violate an invariant.
pub(crate) fn is_violated<I: Invariant>(operations: &[Operation]) -> Result<bool, CheckError> {
    Ok(!check_each_key::<I>(operations)?.0.violations.is_empty())
}

type OperationsByKey<'a> = BTreeMap<Option<&'a str>, Vec<&'a Operation>>;

fn check_each_key<I: Invariant>(
    operations: &[Operation],
) -> Result<(InvariantResults<'_>, OperationsByKey<'_>), ParseOperation> {
    let mut by_key: OperationsByKey<'_> = BTreeMap::new();
    for operation in operations {
        let key = operation.input.get("key").and_then(Value::as_text);
        by_key.entry(key).or_default().push(operation);
    }
    let mut found = InvariantResults {
        operations,
        ..InvariantResults::default()
    };
    for (key, operations) in &by_key {
        found.key = *key;
        I::check(operations, &mut found)?;
    }
    Ok((found, by_key))
}
