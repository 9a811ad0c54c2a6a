//! Models weaker than linearizability: sequential consistency ([`sequential`]) and the four session guarantees
//! ([`sessions`]), for any specification whose operations show their values; and [`serializable_reads`] for etcd, which
//! is checked by revisions.
//!
//! These checks require that each value is written once. If that does not hold, or if operations hide their values, a
//! linearization or a sequential order (`state_search`) is searched for, either of which implies the model. Without
//! one, sequential consistency is violated, and a session guarantee is unknown.

use itertools::Itertools;
use tribunal_history::operation::pair;
use tribunal_history::text::plural;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, Value};

use crate::consistency::Consistency;
use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::rounds::{Decision, decide};
use crate::explanations::explain::{self, Anomaly, describe_client, to_drawn_operation};
use crate::guarantees::transactions;
use crate::spec::erased::{Partition, Reader};
use crate::support::budget::Budget;
use crate::verdict::{CheckError, HistoryVerdict, Options};

mod sequential;
pub(crate) mod serializable_reads;
mod sessions;
mod state_search;
pub(crate) mod ties;
mod values;

use sequential::OrderResult;
use sessions::{OrderReason, VersionCycle};
use state_search::SearchResult;
use values::{Action, ValueHistory, ValueHistoryError};

/// Checks `events` by a specification under a model that is weaker than linearizability.
pub(crate) fn check_weak_model(
    reader: &dyn Reader,
    model: Consistency,
    events: &[Event],
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let operations = pair(events)?;
    let entries = parse_erased_entries(reader, &operations)?;
    let partitions = entries.partitions();
    let case = WeakModelCheck {
        model,
        events,
        operations: &operations,
        options,
        specification: reader,
    };
    let values = match ValueHistory::from_partitions(reader, &operations, &partitions) {
        Ok(values) => values,
        Err(ValueHistoryError::Open(why)) => {
            let observed = entries
                .done
                .iter()
                .filter_map(|entry| Some((&entry.op, entry.ret.as_ref()?)));
            let reads = observed.filter(|(op, ret)| reader.observes(op, ret)).count();
            let mut verdict = case.initial_verdict(partitions.len(), reads);
            case.check_by_state_search(&partitions, &why, &mut verdict);
            return Ok(verdict);
        }
        Err(ValueHistoryError::Unwritten {
            reader,
            failed,
            key,
            value,
        }) => {
            let mut verdict = case.initial_verdict(partitions.len(), 1);
            case.report_unwritten_value(&mut verdict, reader, failed, &key, &value);
            return Ok(verdict);
        }
    };
    let reads = values
        .done
        .iter()
        .filter(|done| done.action.observed_value().is_some())
        .count();
    let mut verdict = case.initial_verdict(partitions.len(), reads);
    match model {
        _ if reads == 0 => verdict.set_outcome(Outcome::Vacuous, "nothing was read, so there was nothing to check"),
        Consistency::Sequential => case.check_sequential(&values, &mut verdict),
        _ => case.check_session_guarantee(&values, &mut verdict),
    }
    Ok(verdict)
}

struct WeakModelCheck<'a> {
    model: Consistency,
    events: &'a [Event],
    operations: &'a [Operation],
    options: &'a Options,
    specification: &'a dyn Reader,
}

impl WeakModelCheck<'_> {
    /// Returns a passing verdict with the counts as its detail.
    fn initial_verdict(&self, keys: usize, reads: usize) -> HistoryVerdict {
        let mut verdict = HistoryVerdict {
            partitions: keys,
            reads,
            engine: match self.model {
                Consistency::Sequential => "dependencies, depth first".to_owned(),
                _ => "versions".to_owned(),
            },
            ..HistoryVerdict::from_counts(self.specification.name(), self.model, self.operations)
        };
        verdict.detail = verdict.describe_counts();
        verdict
    }

    fn report_unwritten_value(
        &self,
        verdict: &mut HistoryVerdict,
        reader: usize,
        failed: Option<usize>,
        key: &str,
        value: &Value,
    ) {
        let read = self.describe_operation(reader);
        let (class, sentence) = match failed {
            Some(failed) => (
                AnomalyClass::FailedTookEffect,
                format!(
                    "The operation {read} saw a value from {}, which had definitely failed.",
                    self.describe_operation(failed)
                ),
            ),
            None => (
                AnomalyClass::PhantomValue,
                format!("The operation {read} saw {value}, but no client wrote that value."),
            ),
        };
        let anomaly = Anomaly::new(class, failed.into_iter().chain([reader]), sentence);
        let finding = self.anomaly_to_finding(anomaly.with_key(Some(key)).with_confirmation(true));
        verdict.set_outcome(Outcome::Fail, &format!("{key}: {}", class.title()));
        verdict.findings.push(finding);
    }

    fn check_session_guarantee(&self, values: &ValueHistory, verdict: &mut HistoryVerdict) {
        let cycles = sessions::find_version_cycles(values, self.model);
        if cycles.is_empty() {
            let why = "each key has a version order that agrees with what every client saw";
            return verdict.set_outcome(Outcome::Pass, why);
        }
        verdict.set_outcome(Outcome::Fail, &format!("violated on {}", plural(cycles.len(), "key")));
        verdict.findings = cycles.iter().map(|cycle| self.cycle_finding(values, cycle)).collect();
        verdict.findings.sort_by_key(|finding| finding.time_ns);
        verdict.findings.truncate(self.options.findings_max);
    }

    fn cycle_finding(&self, values: &ValueHistory, cycle: &VersionCycle) -> Finding {
        let key = &values.keys[cycle.key as usize];
        let all = &values.values[cycle.key as usize];
        let mut ids = Vec::new();
        let mut sentences = Vec::new();
        for (at, (version, why)) in cycle.steps.iter().enumerate() {
            let next = cycle.steps[(at + 1) % cycle.steps.len()].0;
            let old = &all[*version as usize];
            let new = &all[next as usize];
            let because = match *why {
                OrderReason::Initial => format!("{old} is the initial value of {key}"),
                OrderReason::Swapped(id) => {
                    ids.push(id);
                    self.describe_operation(id)
                }
                OrderReason::Session(one, other) => {
                    ids.extend([one, other]);
                    match one == other {
                        true => self.describe_operation(one),
                        false => format!(
                            "{} was followed by the same client's {}",
                            self.describe_operation(one),
                            self.specification.label(&self.operations[other])
                        ),
                    }
                }
            };
            sentences.push(format!("The value {old} precedes {new}, because {because}."));
        }
        let sentence = format!(
            "{} No version order of {key} satisfies all of these: {}.",
            sentences.join(" "),
            self.model.violated()
        );
        let anomaly = Anomaly::new(AnomalyClass::SessionGuarantee, ids, sentence);
        self.anomaly_to_finding(anomaly.with_key(Some(key)).with_confirmation(true))
    }

    fn check_sequential(&self, values: &ValueHistory, verdict: &mut HistoryVerdict) {
        let steps = self.as_transactions(values);
        // This check only looks for a short explanation, so it must leave the time to the search below.
        let options = Options {
            steps: self.options.steps.min(transactions::short_search_steps(steps.len())),
            ..self.options.clone()
        };
        let refuted = transactions::check_operations(
            transactions::ObjectKind::Registers,
            self.events,
            &steps,
            Consistency::StrongSessionSerializable,
            &options,
        );
        if let Ok(refuted) = refuted
            && refuted.outcome == Outcome::Fail
        {
            verdict.set_outcome(Outcome::Fail, "operations depend on each other in a cycle");
            verdict.findings = refuted
                .findings
                .into_iter()
                .map(|finding| self.to_operation_finding(finding))
                .collect();
            return;
        }
        let mut budget = Budget::new(self.options.steps, self.options.time, self.options.memory_bytes);
        let answer = sequential::find_sequential_order(values, self.operations, &mut budget);
        verdict.steps = verdict.steps.saturating_add(budget.steps_used());
        match answer {
            OrderResult::Order(order) => match sequential::verify_order_by_replay(values, &order) {
                Ok(()) => {
                    verdict.certificates_verified = 1;
                    verdict.set_outcome(Outcome::Pass, "a total order was verified by replay");
                }
                Err(error) => verdict.record_internal_disagreement(&error.to_string()),
            },
            OrderResult::None(blocked) => {
                let ids = blocked.iter().map(|index| values.done[*index].id);
                self.report_not_sequential(ids.collect(), verdict);
            }
            OrderResult::Open(limit) => {
                let why = format!(
                    "undecided after {}: raise {}",
                    plural(budget.steps_used(), "step"),
                    limit.flag()
                );
                verdict.set_outcome(Outcome::Unknown, &why);
            }
        }
    }

    /// Checks a history whose values do not determine the dependencies, for the reason `why`.
    fn check_by_state_search(&self, partitions: &[Partition<'_>], why: &str, verdict: &mut HistoryVerdict) {
        /// Steps for the attempt to linearize: in all, and for each operation.
        const STEPS: [u64; 2] = [1 << 20, 64];
        if verdict.reads == 0 {
            return verdict.set_outcome(Outcome::Vacuous, "nothing was read, so there was nothing to check");
        }
        let mut budget = Budget::new(self.options.steps, self.options.time, self.options.memory_bytes);
        let mut share = budget.share(STEPS[0] + STEPS[1] * self.operations.len() as u64);
        let decisions = decide(partitions, &mut share).decisions;
        // A read that may be stale keeps no order, not even that of its client.
        let is_ordered = partitions
            .iter()
            .flat_map(|one| &one.entries)
            .all(|entry| !self.specification.may_be_stale(&entry.op));
        if is_ordered
            && decisions
                .iter()
                .all(|decision| matches!(decision, Decision::Linearizable(_)))
        {
            verdict.certificates_verified = decisions.len();
            return verdict.set_outcome(Outcome::Pass, "the history is linearizable, which implies this model");
        }
        match state_search::find_session_preserving_order(self.operations, partitions, false, &mut budget) {
            SearchResult::Order => {
                verdict.set_outcome(Outcome::Pass, "found a total order that preserves each client's order")
            }
            SearchResult::None(ids) if self.model == Consistency::Sequential => {
                self.report_not_sequential(ids, verdict)
            }
            SearchResult::None(_) => {
                verdict.set_outcome(Outcome::Unknown, &format!("not sequentially consistent, and {why}"))
            }
            SearchResult::Open(limit) => {
                verdict.set_outcome(Outcome::Unknown, &format!("{why}; raise {}", limit.flag()))
            }
        }
        verdict.steps += budget.steps_used() + share.steps_used();
    }

    /// Reports that no order exists, and that the search got stuck at these operations.
    fn report_not_sequential(&self, ids: Vec<usize>, verdict: &mut HistoryVerdict) {
        verdict.set_outcome(Outcome::Fail, "an exhaustive search found no valid order");
        let sentence = format!(
            "No total order that preserves each client's order explains the results. In every order, at least \
             one of these operations is illegal: {}.",
            ids.iter().map(|id| self.describe_operation(*id)).join("; ")
        );
        verdict
            .findings
            .push(self.anomaly_to_finding(Anomaly::new(AnomalyClass::NotSequential, ids, sentence)));
    }

    /// Converts the operations to transactions of one step, or of two for a compare-and-set.
    fn as_transactions(&self, values: &ValueHistory) -> Vec<Operation> {
        let step =
            |function: &str, key: &str, value: &Value| Value::List(vec![function.into(), key.into(), value.clone()]);
        values
            .done
            .iter()
            .map(|done| {
                let key = values.keys[done.key as usize].as_str();
                let value = |number: u32| match (number, &values.values[done.key as usize][number as usize]) {
                    (0, _) => Value::Null,
                    (_, Value::Null) => Value::Text("null".to_owned()),
                    (_, value) => value.clone(),
                };
                let (input, output) = match done.action {
                    Action::Read(read) => (vec![step("r", key, &Value::Null)], vec![step("r", key, &value(read))]),
                    Action::Write(made) => (vec![step("w", key, &value(made))], vec![step("w", key, &value(made))]),
                    Action::Update(found, made) => (
                        vec![step("r", key, &Value::Null), step("w", key, &value(made))],
                        vec![step("r", key, &value(found)), step("w", key, &value(made))],
                    ),
                };
                let is_ok = done.is_certain;
                Operation {
                    input: Value::List(input),
                    output: if is_ok { Value::List(output) } else { Value::Null },
                    ..self.operations[done.id].clone()
                }
            })
            .collect()
    }

    /// Converts a finding about transactions to one about the original operations.
    fn to_operation_finding(&self, finding: Finding) -> Finding {
        let drawn = finding.operations.iter().filter_map(|drawn| {
            let operation = self
                .operations
                .iter()
                .find(|operation| operation.invoked == drawn.invoked);
            let mut original = to_drawn_operation(self.specification, operation?);
            // The operations of a cycle keep their names.
            if let Some((name, _)) = drawn.label.split_once(": ").filter(|_| drawn.label.starts_with('T')) {
                original.label.insert_str(0, &format!("{name}: "));
            }
            Some(original)
        });
        Finding {
            property: self.model.name().to_owned(),
            operations: drawn.collect(),
            sentence: (finding.sentence.replace("transaction by", "operation by")).replacen(
                "Transactions T",
                "Operations T",
                1,
            ),
            ..finding
        }
    }

    /// Describes the request and its time for people.
    fn describe_operation(&self, id: usize) -> String {
        let operation = &self.operations[id];
        let client = describe_client(operation);
        let at = explain::seconds(operation.invoked_ns);
        format!("{} by {client} at {at}", self.specification.label(operation))
    }

    fn anomaly_to_finding(&self, anomaly: Anomaly) -> Finding {
        let on_key = |operation: &&Operation| match &anomaly.key {
            Some(key) => operation.input.get("key").and_then(Value::as_text) == Some(key),
            None => true,
        };
        let from = self.operations.iter().filter(on_key).count();
        let draw = |id| to_drawn_operation(self.specification, &self.operations[id]);
        anomaly.into_finding(self.model.name(), self.events, from, draw)
    }
}
