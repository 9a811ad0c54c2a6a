//! Turns anomalies of transactions into findings.

use itertools::Itertools;
use tribunal_history::finding::{self, CycleTransaction, Dependency, Evidence};
use tribunal_history::phantom::{self, Phantom};
use tribunal_history::text::grouped;
use tribunal_history::time::is_time;
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Blocked, DrawnOperation, Ending, Finding, Text, Value, format_short, text};

use super::cycles::{self, Cycle};
use super::decide::TransactionCheck;
use super::direct_anomalies::{DirectAnomaly, describe_capitalized, describe_position, describe_transaction};
use super::explain_edges::EdgeExplainer;
use super::graph::{NO_KEY, kind};
use super::parse::Step;
use super::versions::Counterexample;
use super::visibility::{self, VisibilityViolation, VisibleWrite};
use crate::consistency::Consistency;
use crate::explanations::explain::{Anomaly, describe_client, labelled, phrase_if_nonzero};

/// Maximum number of transactions without a legal order that a sentence spells out.
const DESCRIBED_MAX: usize = 12;

impl TransactionCheck<'_, '_> {
    /// Describes an anomaly without a cycle.
    pub(super) fn direct_finding(&self, direct: &DirectAnomaly) -> Finding {
        let sentence = match direct.class {
            // The names of these classes would only repeat the sentence.
            AnomalyClass::PhantomValue
            | AnomalyClass::IncompatibleOrder
            | AnomalyClass::DuplicateElements
            | AnomalyClass::Internal => direct.sentence.clone(),
            class => text!("{} Anomaly: {}.", direct.sentence, class.title()),
        };
        let mut finding = self.build_finding(direct.class, [direct.key], sentence, &direct.operations);
        // The transaction that saw the anomaly comes last. If two contradict each other, it is not known which one is
        // wrong.
        let is_one_wrong = !matches!(direct.class, AnomalyClass::LostUpdate | AnomalyClass::IncompatibleOrder);
        let wrong = direct.operations.last().filter(|_| is_one_wrong);
        if let Some(operation) = wrong.and_then(|wrong| self.index_in_finding(&finding, *wrong)) {
            let why = phantom::title(&finding).into();
            finding.blocked.push(Blocked { operation, why });
        }
        if let Some(phantom) = Phantom::of(&finding) {
            finding.sentence += &text!(" Anomaly: {}.", phantom.title());
        }
        finding
    }

    /// Describes a cycle of dependencies.
    pub(super) fn cycle_finding(&self, cycle: &Cycle) -> Finding {
        self.explain_cycle(cycle, self.model, &[], None)
    }

    /// Describes a violation of read atomic or causal consistency.
    pub(super) fn visibility_finding(&self, violation: &VisibilityViolation, model: Consistency) -> Finding {
        let missed = violation.missed.and_then(|missed| self.describe_missed_write(missed));
        self.explain_cycle(&violation.cycle, model, &violation.reasons, missed)
    }

    /// Returns the sentence that names a missed write.
    fn describe_missed_write(&self, missed: VisibleWrite) -> Option<Text> {
        let [reader, writer] = [missed.reader, missed.writer].map(|node| self.nodes.operations[node as usize]);
        let (read, value) = EdgeExplainer { parsed: self.parsed }.missed_value(reader, writer, missed.key)?;
        Some(text!(
            "{} read {} as {read} and missed the {} of {value} by {}, which was visible to it. ",
            describe_capitalized(self.parsed, reader),
            self.parsed.keys[missed.key as usize],
            self.parsed.kind.write_noun(),
            describe_transaction(self.parsed, writer),
        ))
    }

    /// Describes a cycle, after the sentence `lead`. `reasons` are those of [`VisibilityViolation`].
    fn explain_cycle(
        &self,
        cycle: &Cycle,
        model: Consistency,
        reasons: &[Vec<cycles::CycleEdge>],
        lead: Option<Text>,
    ) -> Finding {
        let nodes = self.nodes;
        let mut reasons = reasons.iter();
        let explainer = EdgeExplainer { parsed: self.parsed };
        let count = cycle.steps.len();
        let names: Vec<String> = (1..=count).map(|number| format!("T{number}")).collect();
        let sources = cycle.steps.iter().map(|step| nodes.operations[step.from as usize]);
        let named = sources.clone().zip(&names);
        let mut indexes: Vec<u32> = sources.collect();
        let mut edges: Vec<Dependency> = Vec::new();
        let mut is_proved = true;
        for (at, step) in cycle.steps.iter().enumerate() {
            let from = nodes.operations[step.from as usize];
            let to = nodes.operations[step.to as usize];
            let a = names[at].as_str();
            let b = names[(at + 1) % count].as_str();
            let path = (step.kind == visibility::OVERWRITTEN).then(|| reasons.next()).flatten();
            let path: Vec<u32> = path
                .into_iter()
                .flatten()
                .map(|step| nodes.operations[step.to as usize])
                .collect();
            indexes.extend(&path);
            let reason = match path.last() {
                Some(reader) => explainer.explain_by_visibility(*reader, step.key, path.len(), [a, b]),
                None => explainer.explain_edge(from, to, step.kind, step.key, [a, b]),
            };
            let (words, cited) = match reason {
                Some(reason) => {
                    indexes.extend(reason.shown_by);
                    (reason.words, reason.cited)
                }
                None => {
                    is_proved = false;
                    ("this follows from other reads".into(), Vec::new())
                }
            };
            let key = self.parsed.keys.get(step.key as usize).map(ToString::to_string);
            edges.push(Dependency {
                from: at + 1,
                to: (at + 1) % count + 1,
                kind: kind::dependency(step.kind),
                key,
                evidence: words,
                cited,
            });
        }

        let keys = cycle.steps.iter().map(|step| step.key).filter(|key| *key != NO_KEY);
        let mut finding = self.build_finding(cycle.class, keys, Text::default(), &indexes);
        finding.minimised.proved_again = is_proved;

        let stale_read = self.describe_stale_read(cycle);
        finding.evidence = Evidence::Cycle(finding::Cycle {
            transactions: self.mark_transactions(&mut finding, named.clone().map(|(index, _)| index), &edges),
            lists_edges: stale_read.is_none(),
        });

        let introduce = |(index, name): (u32, &String)| {
            let operation = &self.operations[index as usize];
            text!(
                "{name} ({} {})",
                describe_client(operation),
                describe_position(operation)
            )
        };
        finding.sentence = stale_read.unwrap_or_else(|| {
            let consequence = match self.model.implies(Consistency::Serializable) {
                true => ", so no serial order explains them".to_owned(),
                false => format!(" that {model} forbids"),
            };
            text!(
                "{}{}s {} form a dependency cycle{consequence}. Anomaly: {}.",
                lead.unwrap_or_default(),
                Text::from(self.parsed.noun).capitalized(),
                Text::listed(named.map(introduce)),
                phantom::title(&finding),
            )
        });
        finding
    }

    /// Gives each transaction of a cycle its name and its outgoing edge, and returns them.
    fn mark_transactions(
        &self,
        finding: &mut Finding,
        indexes: impl Iterator<Item = u32>,
        edges: &[Dependency],
    ) -> Vec<CycleTransaction> {
        let incoming = edges.last().into_iter().chain(edges);
        let mut transactions = Vec::new();
        for ((index, incoming), edge) in indexes.zip(incoming).zip(edges) {
            let Some(operation) = self.index_in_finding(finding, index) else {
                continue;
            };
            let label = &mut finding.operations[operation].label;
            *label = format!("T{}: {label}", edge.from);
            let why = edge.sentence();
            finding.blocked.push(Blocked { operation, why });

            let steps = self.parsed.steps(index as usize).iter().map(|step| {
                let is_read = matches!(step, Step::Read { .. });
                let is_on = |key: &str| self.parsed.keys[step.key() as usize].to_string() == key;
                (
                    self.describe_step(step),
                    Dependency::is_formed_by([incoming, edge], is_read, is_on),
                )
            });
            transactions.push(CycleTransaction {
                operation,
                steps: steps.collect(),
                edge: edge.clone(),
            });
        }
        transactions
    }

    /// Describes a cycle of two transactions in which one missed a write of the other that had ended before it began: a
    /// stale read.
    fn describe_stale_read(&self, cycle: &Cycle) -> Option<Text> {
        let [one, other] = cycle.steps.as_slice() else {
            return None;
        };
        let missed = [one, other].into_iter().find(|step| step.kind & kind::RW != 0)?;
        let before = [one, other]
            .into_iter()
            .find(|step| step.kind & (kind::TIME | kind::PROCESS) != 0)?;
        let index = |node: u32| self.nodes.operations[node as usize];
        let reader = index(missed.from);
        let writer = index(missed.to);
        let explainer = EdgeExplainer { parsed: self.parsed };
        let read = explainer.reads(reader, missed.key).next()?;
        let what = self.parsed.kind.write_noun();
        let late = &self.operations[reader as usize];
        let early = &self.operations[writer as usize];
        let who = match before.kind & kind::PROCESS {
            0 => describe_client(early),
            _ => "the same client".into(),
        };
        // In a file that only lists sessions, a transaction has one place, and no separate completion.
        let completed = match early.completed_ns? {
            same if same == early.invoked_ns && !is_time(same) => text!("came earlier, {}", describe_position(early)),
            completed_ns => text!("had completed at {}", moment(completed_ns)),
        };
        Some(text!(
            "{} read {} as {read} {}, although the {what} of {} by {who} {completed}. This is a stale read.",
            describe_client(late).capitalized(),
            self.parsed.keys[missed.key as usize],
            describe_position(late),
            Text::join(explainer.writes(writer, missed.key), " and "),
        ))
    }

    /// Describes transactions that have no legal order.
    pub(super) fn no_legal_order_finding(&self, counterexample: &Counterexample) -> Finding {
        let Counterexample {
            class,
            operations: indexes,
            ..
        } = counterexample;
        let steps = indexes.iter().flat_map(|index| self.parsed.steps(*index as usize));
        let described = indexes.iter().take(DESCRIBED_MAX).map(|index| {
            let operation = &self.operations[*index as usize];
            text!(
                "{} ran {} {}",
                describe_client(operation),
                self.describe_steps(*index),
                describe_position(operation)
            )
        });
        let more = phrase_if_nonzero(indexes.len().saturating_sub(DESCRIBED_MAX), |n| {
            format!("; and {} more", grouped(n))
        });
        let sentence = text!(
            "No order of these {} transactions explains what they read: {}{more}. Anomaly: {}.",
            grouped(indexes.len()),
            Text::join(described, "; "),
            class.title()
        );
        let mut finding = self.build_finding(*class, steps.map(Step::key), sentence, indexes);
        finding.minimised.proved_again = counterexample.is_proved;
        finding
    }

    /// Returns a finding about the operations at `indexes`. It names a key if all of `keys` are the same.
    fn build_finding(
        &self,
        class: AnomalyClass,
        keys: impl IntoIterator<Item = u32>,
        sentence: Text,
        indexes: &[u32],
    ) -> Finding {
        let key = keys.into_iter().all_equal_value().ok();
        let concerns = |index: &usize| self.parsed.steps(*index).iter().any(|step| Some(step.key()) == key);
        let from = (0..self.operations.len()).filter(|index| key.is_none() || concerns(index));
        Anomaly::new(class, indexes.iter().map(|index| *index as usize), sentence)
            .with_key(key.map(|key| self.parsed.keys[key as usize]))
            .with_confirmation(true)
            .into_finding(self.model.name(), self.events, from.count(), |id| {
                self.drawn_operation(id as u32)
            })
    }

    /// Returns the position of an operation among those of a finding.
    fn index_in_finding(&self, finding: &Finding, index: u32) -> Option<usize> {
        let invoked = self.operations[index as usize].invoked;
        finding.operations.iter().position(|drawn| drawn.invoked == invoked)
    }

    fn drawn_operation(&self, index: u32) -> DrawnOperation {
        let operation = &self.operations[index as usize];
        let steps = self.parsed.steps(index as usize).iter();
        let recorded = |is_output| {
            Value::List(
                steps
                    .clone()
                    .map(|step| self.parsed.step_to_value(step, is_output))
                    .collect(),
            )
        };
        let (input, output) = match self.values.get(index as usize) {
            Some(values) => (values.input.clone(), values.output.clone()),
            None if operation.ending == Ending::Ok => (recorded(false), recorded(true)),
            None => (recorded(false), Value::Null),
        };
        DrawnOperation {
            input,
            output,
            ..labelled(operation, self.describe_steps(index))
        }
    }

    /// Describes the steps for people, such as `append x 3, r y → [1 2]`.
    fn describe_steps(&self, index: u32) -> String {
        let steps = self.parsed.steps(index as usize).iter();
        steps.map(|step| self.describe_step(step)).join(", ")
    }

    fn describe_step(&self, step: &Step<'_>) -> String {
        let name = self.parsed.keys[step.key() as usize];
        match *step {
            Step::Write { value, .. } => format_short!("{} {name} {value}", self.parsed.kind.write_function()),
            Step::Read { value: None, .. } => format_short!("r {name}"),
            Step::Read { value: Some(read), .. } => format_short!("r {name} → {read}"),
        }
    }
}
