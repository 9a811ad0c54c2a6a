//! Judges a recorded history by the guarantees of its workload.
//!
//! The checker's specifications judge registers, transactions and ids. Eventually
//! consistent workloads (messages that arrive, sets and counters that converge) are judged
//! here, by the reads of each node after all faults have ended; so are echoes and logs.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_checker::explain::labelled;
use tribunal_checker::{Consistency, Options};
use tribunal_history::operation::pair;
use tribunal_history::{
    AnomalyClass, DrawnOperation, Ending, Event, Finding, Minimised, NodeId, Operation, Outcome, Phase, Property, Seq,
    Value,
};

use super::journal::clipped;
use super::workload::Workload;
use tribunal_runner::judge::{consistent, counted, safety, strongest};

mod counter;
mod growing;
mod kafka;

/// Largest number of findings of each kind.
const FINDINGS_MAX: usize = 3;

/// The properties and findings of a history.
#[derive(Debug, Default)]
pub struct Judged {
    /// The properties, the worst first.
    pub properties: Vec<Property>,
    /// The violations, the clearest first.
    pub findings: Vec<Finding>,
}

/// Returns the specification of the checker that judges a workload, if there is one.
pub fn specification(workload: Workload) -> Option<&'static str> {
    match workload {
        Workload::LinKv => Some("cas-register"),
        Workload::UniqueIds => Some("unique-ids"),
        Workload::TxnListAppend => Some("list-append"),
        Workload::TxnRwRegister => Some("rw-register"),
        Workload::Broadcast
        | Workload::Echo
        | Workload::GCounter
        | Workload::GSet
        | Workload::Kafka
        | Workload::PnCounter => None,
    }
}

/// Judges the events of a run; transactions by each of the models. Elements that the last reads of `unsettled` nodes
/// lack may have been on their way, and prove nothing.
pub fn judge(workload: Workload, events: &[Event], models: &[Consistency], unsettled: &BTreeSet<NodeId>) -> Judged {
    if let Some(specification) = specification(workload) {
        let models = match workload {
            Workload::TxnListAppend | Workload::TxnRwRegister => models.iter().copied().map(Some).collect(),
            _ => vec![None],
        };
        let (mut properties, mut findings) = (Vec::new(), Vec::new());
        for consistency in models {
            let options = Options {
                consistency,
                ..Options::default()
            };
            let judgement = tribunal_checker::judge(specification, events, &options);
            let model = consistency.unwrap_or_else(|| strongest(specification));
            properties.push(consistent(model, judgement, &mut findings));
        }
        return Judged { properties, findings };
    }
    let operations = match pair(events) {
        Ok(operations) => operations,
        Err(error) => {
            let detail = format!("the history could not be judged: {error}");
            let property = safety("history", "The history is well formed", Outcome::Error, detail);
            return Judged {
                properties: vec![property],
                findings: Vec::new(),
            };
        }
    };
    let is_final = |event: &&Event| matches!(event, Event::Phase(phase) if phase.phase == Phase::FinalReads);
    let healed = events.iter().find(is_final).map(Event::seq);
    let history = History {
        operations: &operations,
        healed,
        unsettled,
    };
    match workload {
        Workload::Broadcast => growing::judge(&history, &growing::MESSAGES),
        Workload::GSet => growing::judge(&history, &growing::ELEMENTS),
        Workload::GCounter | Workload::PnCounter => counter::judge(&history),
        Workload::Kafka => kafka::judge(&history),
        _ => echo(&history),
    }
}

/// The operations of a run.
struct History<'a> {
    /// All operations, in the order of their invocations.
    operations: &'a [Operation],
    /// The start of the final reads; none if the run ended before them.
    healed: Option<Seq>,
    /// Nodes that had not reached their final state at their last read.
    unsettled: &'a BTreeSet<NodeId>,
}

impl<'a> History<'a> {
    fn of(&self, function: &'static str) -> impl Iterator<Item = &'a Operation> {
        self.operations
            .iter()
            .filter(move |operation| operation.function == function)
    }

    /// Returns the last successful read of each node after all faults had ended, except for unsettled nodes.
    fn last_reads(&self) -> Vec<&'a Operation> {
        let Some(healed) = self.healed else { return Vec::new() };
        let is_last = |read: &&Operation| read.invoked > healed && !self.unsettled.contains(&read.node);
        let reads = self.of("read").filter(is_last).filter(|read| read.ending == Ending::Ok);
        let last: BTreeMap<NodeId, &Operation> = reads.map(|read| (read.node, read)).collect();
        last.into_values().collect()
    }
}

fn echo(history: &History<'_>) -> Judged {
    const ID: &str = "echo";
    let echoes = || history.of("echo").filter(|echo| echo.ending == Ending::Ok);
    let sent = |echo: &Operation| echo.input.get("value").cloned().unwrap_or_default();
    let wrong: Vec<&Operation> = echoes().filter(|echo| echo.output != sent(echo)).collect();
    let findings = wrong.iter().take(FINDINGS_MAX).map(|echo| {
        let sentence = format!(
            "{} was sent {} and answered {}.",
            echo.node,
            brief(&sent(echo)),
            brief(&echo.output)
        );
        finding(ID, AnomalyClass::WrongAnswer, sentence, &[echo])
    });
    let (all, wrong_count) = (echoes().count(), wrong.len());
    let (outcome, detail) = match (all, wrong_count) {
        (0, _) => (Outcome::Vacuous, "nothing was answered".to_owned()),
        (_, 0) => (
            Outcome::Pass,
            format!("{} came back as they were sent", counted(all, "text")),
        ),
        _ => (
            Outcome::Fail,
            format!("{wrong_count} of {} came back changed", counted(all, "text")),
        ),
    };
    Judged {
        findings: findings.collect(),
        properties: vec![safety(ID, "Each echo equals its request", outcome, detail)],
    }
}

/// Creates a finding with the operations that show it, in the order of their invocations.
fn finding(property: &str, class: AnomalyClass, sentence: String, operations: &[&Operation]) -> Finding {
    let mut operations = operations.to_vec();
    operations.sort_by_key(|operation| operation.invoked);
    operations.dedup_by_key(|operation| operation.invoked);
    let drawn: Vec<DrawnOperation> = operations
        .iter()
        .map(|operation| labelled(operation, label(operation)))
        .collect();
    let ends = operations.iter().filter_map(|operation| operation.completed_ns);
    Finding {
        time_ns: ends.max().unwrap_or_default(),
        minimised: Minimised {
            from: drawn.len(),
            to: drawn.len(),
            proved_again: false,
        },
        operations: drawn,
        ..Finding::new(property, class, sentence)
    }
}

/// Describes an operation: `add 3`, `read → [1 2 3]`.
fn label(operation: &Operation) -> String {
    let input = operation.input.get("value").unwrap_or(&operation.input);
    let mut label = operation.function.clone();
    if !input.is_null() {
        label = format!("{label} {}", brief(input));
    }
    if !operation.output.is_null() {
        label = format!("{label} → {}", brief(&operation.output));
    }
    label
}

/// Formats a value; a long list as its number of elements.
fn brief(value: &Value) -> String {
    const ELEMENTS_MAX: usize = 10;
    const CHARS_MAX: usize = 80;
    if let Some(elements) = value.as_elements().filter(|elements| elements.len() > ELEMENTS_MAX) {
        return counted(elements.len(), "element");
    }
    clipped(&value.to_string(), CHARS_MAX)
}

#[cfg(test)]
mod tests;
