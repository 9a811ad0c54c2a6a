//! Models weaker than linearizability: sequential consistency ([`sequential`]) and the four session guarantees
//! ([`sessions`]), for any specification whose operations show their values; and [`serializable_reads`] for etcd, which
//! is checked by revisions.
//!
//! The cheap checks come first, and can refute any key. They prove a model only for keys whose values are each written
//! once. For the others, a linearization or a sequential order (`state_search`) is searched for, either of which implies
//! the model. Without one, sequential consistency is violated, and a session guarantee is unknown for that key.

use std::slice;

use itertools::Itertools;
use tribunal_history::finding::Evidence;
use tribunal_history::operation::pair;
use tribunal_history::text::plural;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, Text, Value, text};

use crate::consistency::Consistency;
use crate::engines::entries::parse_erased_entries;
use crate::engines::linearizability::rounds::{Decision, decide};
use crate::explanations::explain::{Anomaly, describe_client, to_drawn_operation};
use crate::guarantees::transactions;
use crate::spec::erased::{Partition, Reader};
use crate::support::budget::Budget;
use crate::verdict::{CheckError, HistoryVerdict, Options};

mod sequential;
pub(crate) mod serializable_reads;
mod session_scan;
mod sessions;
mod state_search;
pub(crate) mod ties;
mod values;

use sequential::OrderResult;
pub(crate) use session_scan::untested_reason;
use sessions::{OrderReason, VersionCycle};
use state_search::SearchResult;
use values::{Action, UnwrittenValue, ValueHistory};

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
    let results = entries
        .done
        .iter()
        .filter_map(|entry| Some((&entry.op, entry.ret.as_ref()?)));
    let reads = results.filter(|(op, ret)| reader.observes(op, ret)).count();
    let mut verdict = case.initial_verdict(partitions.len(), reads);
    match ValueHistory::from_partitions(reader, &operations, &partitions) {
        Err(unwritten) => case.report_unwritten_value(&mut verdict, unwritten),
        Ok(_) if reads == 0 => verdict.set_outcome(Outcome::Vacuous, "nothing was read, so there was nothing to check"),
        Ok(values) => case.check_values(&values, &partitions, &mut verdict),
    }
    Ok(verdict)
}

/// Returns a share of a budget for a search that must leave time for others.
fn short_budget(budget: &Budget, partitions: &[Partition<'_>]) -> Budget {
    /// Steps in all, and for each operation.
    const STEPS: [u64; 2] = [1 << 16, 64];

    let operations: usize = partitions.iter().map(|one| one.entries.len()).sum();
    budget.share(STEPS[0] + STEPS[1] * operations as u64)
}

/// Returns true if a short search finds a linearization that keeps each client's order, which implies every model here.
fn is_linearizable(
    reader: &dyn Reader,
    operations: &[Operation],
    partitions: &[Partition<'_>],
    budget: &Budget,
) -> bool {
    /// Hard spots take many steps, even in a short history.
    const EXTRA_STEPS: u64 = 1 << 20;

    // A read that may be stale keeps no order, not even that of its client.
    let entries = || partitions.iter().flat_map(|one| &one.entries);
    if entries().any(|entry| reader.may_be_stale(&entry.op)) {
        return false;
    }

    let mut share = budget.share(EXTRA_STEPS + short_budget(budget, partitions).steps_left());
    if ties::has_same_client_overlap(entries().map(|entry| entry.id).sorted().map(|id| &operations[id])) {
        return matches!(
            ties::find_linearization(operations, partitions.to_vec(), budget),
            SearchResult::Order
        );
    }
    let decisions = decide(partitions, &mut share).decisions;
    decisions
        .iter()
        .all(|decision| matches!(decision, Decision::Linearizable(_)))
}

/// Searches each key for a sequential order, which implies the session guarantees. Each comes with the reason why it
/// needs a search. Returns a description of the first key that stays undecided.
pub(crate) fn first_undecided_key<'a>(
    reader: &dyn Reader,
    operations: &[Operation],
    keys: impl IntoIterator<Item = (&'a Partition<'a>, &'static str)>,
    options: &Options,
) -> Option<String> {
    let mut budget = Budget::new(options.steps, options.time, options.memory_bytes);
    keys.into_iter().find_map(|(partition, why)| {
        let key = partition.key.as_deref().unwrap_or("the object");
        let alone = slice::from_ref(partition);
        if is_linearizable(reader, operations, alone, &budget) {
            return None;
        }
        match state_search::find_session_preserving_order(operations, alone, false, &mut budget) {
            SearchResult::Order => None,
            SearchResult::None(_) => Some(format!("{key} is not sequentially consistent, and {why}")),
            SearchResult::Open(limit) => Some(format!("{key}: {why}; raise {}", limit.flag())),
        }
    })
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

    fn check_values(&self, values: &ValueHistory, partitions: &[Partition<'_>], verdict: &mut HistoryVerdict) {
        let mut inexact = values.inexact.keys().map(|key| &partitions[*key]);
        if let Some(finding) = inexact.find_map(|partition| self.replaced_value_finding(partition)) {
            verdict.set_outcome(Outcome::Fail, "a client read a value that it had seen replaced");
            verdict.findings.push(finding);
        } else if self.model != Consistency::Sequential {
            self.check_session_guarantee(values, partitions, verdict);
        } else if !values.inexact.is_empty() {
            self.check_by_state_search(values, partitions, verdict);
        } else if !self.report_dependency_cycles(values, verdict) {
            self.check_sequential(values, verdict);
        }
    }

    /// Returns the findings of the checks of sequential consistency that take about linear time, if they refute it.
    fn refute_without_search(&self, partitions: &[Partition<'_>]) -> Option<Vec<Finding>> {
        if let Some(finding) = partitions.iter().find_map(|one| self.replaced_value_finding(one)) {
            return Some(vec![finding]);
        }
        let values = ValueHistory::from_partitions(self.specification, self.operations, partitions).ok()?;
        let mut verdict = self.initial_verdict(partitions.len(), 0);
        self.report_dependency_cycles(&values, &mut verdict)
            .then_some(verdict.findings)
    }

    fn replaced_value_finding(&self, partition: &Partition<'_>) -> Option<Finding> {
        let [earlier, read] = session_scan::find_return_to_replaced_value(self.model, self.operations, partition)?;
        let sentence = text!(
            "The operation {} saw a value that was already replaced at the same client's earlier {}, and no \
             write can have restored it: {}.",
            self.describe_operation(read),
            self.specification.label(&self.operations[earlier]),
            self.model.violated()
        );
        let anomaly = Anomaly::new(AnomalyClass::SessionGuarantee, [earlier, read], sentence);
        Some(self.anomaly_to_finding(anomaly.with_key(partition.key.as_ref())))
    }

    fn report_unwritten_value(&self, verdict: &mut HistoryVerdict, unwritten: UnwrittenValue) {
        let UnwrittenValue {
            reader,
            failed,
            ref key,
            value,
        } = unwritten;
        let read = self.describe_operation(reader);
        let (class, sentence) = match failed {
            Some(failed) => (
                AnomalyClass::FailedTookEffect,
                text!(
                    "The operation {read} saw a value from {}, which had definitely failed.",
                    self.describe_operation(failed)
                ),
            ),
            None => (
                AnomalyClass::PhantomValue,
                text!("The operation {read} saw {value}, but no client wrote that value."),
            ),
        };
        let anomaly = Anomaly::new(class, failed.into_iter().chain([reader]), sentence);
        let finding = self.anomaly_to_finding(anomaly.with_key(Some(key)).with_confirmation(true));
        verdict.set_outcome(Outcome::Fail, &text!("{key}: {}", class.title()));
        verdict.findings.push(finding);
    }

    fn check_session_guarantee(
        &self,
        values: &ValueHistory,
        partitions: &[Partition<'_>],
        verdict: &mut HistoryVerdict,
    ) {
        let cycles = sessions::find_version_cycles(values, self.model);
        if cycles.is_empty() {
            if let Some(why) = untested_reason(self.specification, self.model, self.operations, partitions) {
                return verdict.set_outcome(Outcome::Vacuous, &why);
            }
            let inexact = values.inexact.iter().map(|(key, why)| (&partitions[*key], *why));
            if let Some(why) = first_undecided_key(self.specification, self.operations, inexact, self.options) {
                return verdict.set_outcome(Outcome::Unknown, &why);
            }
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
        let name = Text::data(key);
        let all = &values.values[cycle.key as usize];
        let mut ids = Vec::new();
        let mut sentences = Vec::new();
        for (at, (version, why)) in cycle.steps.iter().enumerate() {
            let next = cycle.steps[(at + 1) % cycle.steps.len()].0;
            let old = &all[*version as usize];
            let new = &all[next as usize];
            let because = match *why {
                OrderReason::Initial => text!("{old} is the initial value of {name}"),
                OrderReason::Swapped(id) => {
                    ids.push(id);
                    self.describe_operation(id)
                }
                OrderReason::Session(one, other) => {
                    ids.extend([one, other]);
                    match one == other {
                        true => self.describe_operation(one),
                        false => text!(
                            "{} was followed by the same client's {}",
                            self.describe_operation(one),
                            self.specification.label(&self.operations[other])
                        ),
                    }
                }
            };
            sentences.push(text!("The value {old} precedes {new}, because {because}."));
        }
        let sentence = text!(
            "{} No version order of {name} satisfies all of these: {}.",
            Text::join(sentences, " "),
            self.model.violated()
        );
        let anomaly = Anomaly::new(AnomalyClass::SessionGuarantee, ids, sentence);
        self.anomaly_to_finding(anomaly.with_key(Some(key)).with_confirmation(true))
    }

    /// Fails the verdict and returns true if the dependencies between operations rule out a sequential order.
    fn report_dependency_cycles(&self, values: &ValueHistory, verdict: &mut HistoryVerdict) -> bool {
        let steps = self.as_transactions(values);
        // This check only looks for a short explanation, so it must leave the time to the searches.
        let options = Options {
            steps: self.options.steps.min(transactions::short_search_steps(steps.len())),
            ..self.options.clone()
        };
        let refuted = transactions::check_single_operations(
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
            return true;
        }
        false
    }

    fn check_sequential(&self, values: &ValueHistory, verdict: &mut HistoryVerdict) {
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

    /// Checks the sequential consistency of a history whose values do not determine all dependencies.
    fn check_by_state_search(&self, values: &ValueHistory, partitions: &[Partition<'_>], verdict: &mut HistoryVerdict) {
        let mut budget = Budget::new(self.options.steps, self.options.time, self.options.memory_bytes);
        if is_linearizable(self.specification, self.operations, partitions, &budget) {
            verdict.certificates_verified = partitions.len();
            return verdict.set_outcome(Outcome::Pass, "the history is linearizable, which implies this model");
        }
        if self.report_dependency_cycles(values, verdict) {
            return;
        }

        // An order of all keys contains one of each key, and those are much cheaper to rule out.
        let search = |partitions, budget: &mut Budget| {
            state_search::find_session_preserving_order(self.operations, partitions, false, budget)
        };
        for alone in partitions.chunks(1).filter(|_| partitions.len() > 1) {
            if let SearchResult::None(ids) = search(alone, &mut short_budget(&budget, alone)) {
                return self.report_not_sequential(ids, verdict);
            }
        }

        match search(partitions, &mut budget) {
            SearchResult::Order => {
                verdict.set_outcome(Outcome::Pass, "found a total order that preserves each client's order")
            }
            SearchResult::None(ids) => self.report_not_sequential(ids, verdict),
            SearchResult::Open(limit) => {
                let why = values
                    .inexact
                    .iter()
                    .take(1)
                    .map(|(key, why)| format!("{}: {why}", values.keys[*key]))
                    .join("");
                verdict.set_outcome(Outcome::Unknown, &format!("{why}; raise {}", limit.flag()));
            }
        }
        verdict.steps += budget.steps_used();
    }

    /// Reports that no order exists, and that the search got stuck at these operations.
    fn report_not_sequential(&self, ids: Vec<usize>, verdict: &mut HistoryVerdict) {
        verdict.set_outcome(Outcome::Fail, "an exhaustive search found no valid order");
        let sentence = text!(
            "No total order that preserves each client's order explains the results. In every order, at least \
             one of these operations is illegal: {}.",
            Text::join(ids.iter().map(|id| self.describe_operation(*id)), "; ")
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
    fn to_operation_finding(&self, mut finding: Finding) -> Finding {
        self.model.name().clone_into(&mut finding.property);
        for drawn in &mut finding.operations {
            if let Some(original) = self.operations.iter().find(|one| one.invoked == drawn.invoked) {
                *drawn = to_drawn_operation(self.specification, original);
            }
        }

        if let Evidence::Cycle(cycle) = &mut finding.evidence {
            for one in &mut cycle.transactions {
                let label = &mut finding.operations[one.operation].label;
                let forms_edge = one.steps.iter().any(|(_, forms_edge)| *forms_edge);
                one.steps = vec![(label.clone(), forms_edge)];
                *label = format!("T{}: {label}", one.edge.from);
            }
        }
        finding
    }

    /// Describes the request and its time for people.
    fn describe_operation(&self, id: usize) -> Text {
        let operation = &self.operations[id];
        let client = describe_client(operation);
        let at = moment(operation.invoked_ns);
        text!("{} by {client} at {at}", self.specification.label(operation))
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
