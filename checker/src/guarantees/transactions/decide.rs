//! Decides a model of transactions, and says which weaker ones still hold.
//!
//! A history passes if it has no forbidden direct anomaly, no forbidden cycle in its dependency graph and, where the
//! graph alone cannot tell, a version order that explains every read. An order of all transactions is replayed before
//! it is trusted.

use std::cell::LazyCell;
use std::cmp::Reverse;
use std::collections::BTreeMap;

use itertools::Itertools;
use tribunal_history::text::{grouped, listed, plural};
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, text};

use super::certificate;
use super::cycles::{self, Cycle, ReportedAnomaly, view_for_model};
use super::direct_anomalies::DirectAnomalies;
use super::graph::{Graph, GraphBuilder, NO_KEY, kind, topological_order_by};
use super::lists::ListObservations;
use super::nodes::CommittedTransactions;
use super::order::{OrderResult, Refutation};
use super::parse::{ObjectKind, RecordedValues, Transactions};
use super::registers::RegisterObservations;
use super::versions::{Counterexample, VersionedTransactions, searched_models};
use super::visibility::VisibilityRelation;
use crate::consistency::Consistency;
use crate::explanations::explain::phrase_if_nonzero;
use crate::support::budget::Budget;
use crate::verdict::{self, HistoryVerdict, Options};

/// Returns the steps of a short search for an order of this many transactions. Most histories need a tenth of them.
pub(crate) fn short_search_steps(transactions: usize) -> u64 {
    1_000 * transactions as u64 + 5_000_000
}

/// What the reads of a history show.
pub(super) enum Observations<'a, 'p> {
    Lists(ListObservations<'a, 'p>),
    Registers(RegisterObservations<'a, 'p>),
}

impl<'a, 'p> Observations<'a, 'p> {
    /// Checks all reads, and adds what is wrong with them to `anomalies`.
    pub(super) fn new(parsed: &'p Transactions<'a>, anomalies: &mut DirectAnomalies) -> Self {
        match parsed.kind {
            ObjectKind::Lists => Self::Lists(ListObservations::from_transactions(parsed, anomalies)),
            ObjectKind::Registers => Self::Registers(RegisterObservations::from_transactions(parsed, anomalies)),
        }
    }

    /// Returns the transactions that took effect.
    pub(super) fn committed_transactions(&self, operations: &[Operation]) -> CommittedTransactions {
        match self {
            Self::Lists(lists) => CommittedTransactions::new(operations, &lists.seen),
            Self::Registers(registers) => CommittedTransactions::new(operations, &registers.seen),
        }
    }

    fn read_count(&self) -> usize {
        match self {
            Self::Lists(lists) => lists.external_read_count(),
            Self::Registers(registers) => registers.external_read_count(),
        }
    }
}

/// A parsed history, and the model that it is checked against.
pub(super) struct TransactionCheck<'a, 'p> {
    pub events: &'p [Event],
    pub operations: &'a [Operation],
    /// The inputs and outputs of the operations, which may have been paired without them; empty if they were not kept.
    pub values: &'p [RecordedValues<'a>],
    pub parsed: &'p Transactions<'a>,
    pub observations: &'p Observations<'a, 'p>,
    pub anomalies: &'p DirectAnomalies<'p>,
    pub nodes: &'p CommittedTransactions,
    /// The model, or read committed if the model adds rules of visibility to it.
    pub model: Consistency,
    pub options: &'p Options,
}

impl<'a> TransactionCheck<'a, '_> {
    /// Checks a basic model.
    pub(super) fn check_graph_model(&self) -> HistoryVerdict {
        let model = self.model;
        let options = self.options;
        let mut budget = Budget::new(options.steps, options.time, options.memory_bytes);
        let versions = LazyCell::new(|| self.build_versions());
        let has_no_direct_anomaly = self.anomalies.forbidden_by(model).is_empty();

        // A short search settles most valid histories of registers, and costs less than their dependency graph. A long
        // one waits for the graph, since a cycle in it would make the search pointless.
        let is_searched_first =
            has_no_direct_anomaly && self.parsed.kind == ObjectKind::Registers && self.needs_search(model);
        let mut order =
            is_searched_first.then(|| versions.find_legal_order(model, &mut self.short_search_budget(&budget)));
        if let Some(OrderResult::Found(order)) = &order {
            return self.certify_pass(Some(order));
        }

        let graph = self.build_graph();
        if has_no_direct_anomaly && !self.needs_search(model) && model.implies(Consistency::Serializable) {
            // The graph is complete here, so any topological order of it is a serial order.
            if let Some(states) = topological_order_by(&graph, view_for_model(model), u64::from) {
                return self.certify_pass(Some(
                    &states.into_iter().filter(|node| !graph.is_helper(*node)).collect_vec(),
                ));
            }
        } else if has_no_direct_anomaly && cycles::has_no_forbidden_cycle(&graph, model) {
            if self.needs_search(model) && !matches!(order, Some(OrderResult::Refuted(_))) {
                order = Some(versions.find_legal_order(model, &mut budget));
            }
            match &order {
                None => return self.certify_pass(None),
                Some(OrderResult::Found(order)) => return self.certify_pass(Some(order)),
                Some(OrderResult::Undecided(limit)) => {
                    let steps = plural(budget.steps_used(), "step");
                    let why = format!(
                        "no anomaly was found, but the version order is still undecided after {steps}: raise {}",
                        limit.flag()
                    );
                    return self.verdict_with_outcome(Outcome::Unknown, &why);
                }
                Some(OrderResult::Refuted(_)) => {}
            }
        }

        // Every path that reaches this point has found a violation. The rest only explains it.
        if options.findings_max == 0 {
            // Finding the weakest violated model takes several times as long as the verdict.
            return self.verdict_with_outcome(Outcome::Fail, &format!("violated: {model}"));
        }

        let refutation = match order {
            Some(OrderResult::Refuted(refutation)) => Some(refutation),
            _ => None,
        };

        // The verdict is certain, and must not be lost to the time limit while it is explained.
        let time = budget.time_left().map(|left| left / 4);
        let budget = Budget::new(options.steps, time, options.memory_bytes);
        let (holds, counterexamples) = self.check_weaker_models(&graph, &|| &versions, refutation, &budget);
        self.failing_verdict(&graph, &holds, &counterexamples)
    }

    /// Checks a model that adds rules of visibility to read committed.
    pub(super) fn check_visibility_model(&self, model: Consistency) -> HistoryVerdict {
        // These models require repeatable reads. A non-repeatable read is recorded as an internal anomaly that snapshot
        // isolation forbids and read committed allows.
        let forbidden = self.anomalies.forbidden_by(Consistency::SnapshotIsolation);
        let is_repeatable = !forbidden.contains_key(&AnomalyClass::Internal);
        let mut violation = None;
        if is_repeatable && self.anomalies.forbidden_by(self.model).is_empty() {
            let (accesses, previous) = match self.observations {
                Observations::Registers(registers) => (registers.accesses(self.nodes), None),
                Observations::Lists(lists) => {
                    let accesses = lists.accesses(self.nodes, false);
                    let previous = lists.previous_writers(self.nodes, &accesses);
                    (accesses, Some(previous))
                }
            };

            let memory = self.options.memory_bytes;
            let visibility = VisibilityRelation::new(
                model,
                self.operations,
                self.nodes,
                &accesses,
                previous.as_deref(),
                memory,
            );
            violation = visibility.find_violation(self.direct_dependencies());
            if violation.is_none() {
                return self.passing_verdict("no read missed a write that was visible to it");
            }
        }

        // The model is violated. If read committed is violated too, report that, since it is the stronger statement.
        let committed = self.check_graph_model();
        if committed.outcome == Outcome::Fail {
            return committed;
        }

        let direct = self.anomalies.found.iter();
        let internal = direct.filter(|direct| direct.class == AnomalyClass::Internal);
        let missed = violation.map(|violation| self.visibility_finding(&violation, model));
        HistoryVerdict {
            findings: internal
                .map(|direct| self.direct_finding(direct))
                .chain(missed)
                .collect(),
            ..self.verdict_with_outcome(Outcome::Fail, &format!("{model} is violated, but read-committed holds"))
        }
    }

    /// Returns whether a history can violate a model although its dependency graph has no cycle.
    fn needs_search(&self, model: Consistency) -> bool {
        match self.parsed.kind {
            // Only the variants of snapshot isolation have a split view. They forbid overlapping appends to a key even
            // if no read shows them, and the graph leaves the order of such appends open.
            ObjectKind::Lists => view_for_model(model).is_split,
            ObjectKind::Registers => model.implies(Consistency::SnapshotIsolation),
        }
    }

    fn needs_real_time(&self) -> bool {
        self.model.implies(Consistency::StrongSnapshotIsolation)
    }

    fn short_search_budget(&self, budget: &Budget) -> Budget {
        budget.share(short_search_steps(self.nodes.operations.len()))
    }

    fn build_versions(&self) -> VersionedTransactions<'a> {
        let accesses = match self.observations {
            Observations::Lists(lists) => lists.accesses(self.nodes, true),
            Observations::Registers(registers) => registers.accesses(self.nodes),
        };
        VersionedTransactions::new(self.operations, self.nodes.clone(), accesses)
    }

    /// Returns the dependencies that follow from single observations.
    fn direct_dependencies(&self) -> GraphBuilder {
        let mut builder = GraphBuilder::new(self.nodes.operations.len());
        match self.observations {
            Observations::Lists(lists) => lists.add_dependencies(self.nodes, self.model, &mut builder),
            Observations::Registers(registers) => registers.add_dependencies(self.nodes, self.model, &mut builder),
        }
        builder
    }

    /// Returns the dependencies, with sessions and real time if the model has them.
    fn build_graph(&self) -> Graph {
        let mut builder = self.direct_dependencies();
        if self.model.implies(Consistency::StrongSessionSnapshotIsolation) {
            for (before, node) in self.nodes.session_pairs(self.operations, |_| true) {
                builder.add_edge(before, node, kind::PROCESS, NO_KEY);
            }
        }
        if self.needs_real_time() {
            self.nodes
                .add_real_time_edges(&self.nodes.times(self.operations), &mut builder);
        }
        builder.build()
    }

    /// Returns whether each model holds that the violated one implies, and counterexamples to those that only a search
    /// refutes. A model that a short search cannot decide is left out.
    fn check_weaker_models<'v>(
        &self,
        graph: &Graph,
        versions: &dyn Fn() -> &'v VersionedTransactions<'v>,
        mut refutation: Option<Refutation>,
        budget: &Budget,
    ) -> (BTreeMap<Consistency, bool>, Vec<Counterexample>) {
        let implied = Consistency::OF_TRANSACTIONS
            .into_iter()
            .filter(|model| self.model.implies(*model));
        let has_no_anomaly =
            |model| self.anomalies.forbidden_by(model).is_empty() && cycles::has_no_forbidden_cycle(graph, model);
        let mut holds: BTreeMap<Consistency, bool> = implied.map(|model| (model, has_no_anomaly(model))).collect();

        let mut satisfied = Vec::<Consistency>::new();
        let mut counterexamples = Vec::new();
        // The strongest model comes first, since its witness serves all weaker ones.
        for model in searched_models(self.model).rev() {
            // The refutation is of the requested model, so only the first iteration may use it.
            let known = refutation.take();
            if !holds[&model] || satisfied.iter().any(|stronger| stronger.implies(model)) {
                continue;
            }
            if !self.needs_search(model) {
                satisfied.push(model);
                continue;
            }

            let search = || versions().find_legal_order(model, &mut self.short_search_budget(budget));
            match known.map_or_else(search, OrderResult::Refuted) {
                OrderResult::Found(_) => satisfied.push(model),
                OrderResult::Undecided(_) => drop(holds.remove(&model)),
                OrderResult::Refuted(refutation) => {
                    let budget = Budget::new(self.options.minimise_steps, budget.time_left(), u64::MAX);
                    let counterexample = versions().shrink_to_counterexample(refutation, model, &budget);
                    let violated = holds
                        .iter_mut()
                        .filter(|(other, _)| other.implies(counterexample.model));
                    violated.for_each(|(_, holds)| *holds = false);
                    counterexamples.push(counterexample);
                }
            }
        }

        (holds, counterexamples)
    }

    fn failing_verdict(
        &self,
        graph: &Graph,
        holds: &BTreeMap<Consistency, bool>,
        counterexamples: &[Counterexample],
    ) -> HistoryVerdict {
        let model = self.model;
        let options = self.options;
        let direct = || {
            self.anomalies
                .found
                .iter()
                .filter(|direct| model.implies(direct.weakest))
        };

        // A lost update also forms a cycle, which should not be reported a second time.
        let lost_updates = direct().filter(|direct| direct.class == AnomalyClass::LostUpdate);
        let nodes = |operations: &[u32]| {
            operations
                .iter()
                .filter_map(|index| self.nodes.node_of_operation(*index))
                .collect()
        };
        let known: Vec<ReportedAnomaly> = lost_updates.map(|lost| (lost.class, nodes(&lost.operations))).collect();
        let times = self.nodes.times(self.operations);
        let (cycles, more) = cycles::find_forbidden_cycles(
            graph,
            &times,
            model,
            known,
            options.findings_max,
            options.minimise_steps,
        );

        let mut findings: Vec<Finding> = direct().map(|direct| self.direct_finding(direct)).collect();
        findings.extend(cycles.iter().map(|cycle| self.cycle_finding(cycle)));
        findings.extend(counterexamples.iter().map(|one| self.no_legal_order_finding(one)));

        // The smallest finding is the clearest. Of equal size, the one that more models forbid is worse.
        findings.sort_by_key(|finding| {
            let models = Consistency::OF_TRANSACTIONS.into_iter();
            let forbidding = models.filter(|model| model.forbids(finding.class)).count();
            (finding.operations.len(), Reverse(forbidding), finding.time_ns)
        });
        findings.truncate(options.findings_max);

        let found = self.list_anomalies(&cycles, counterexamples);
        let more = phrase_if_nonzero(more, |n| format!(" and {}", plural(n, "more cycle")));
        HistoryVerdict {
            findings,
            ..self.verdict_with_outcome(
                Outcome::Fail,
                &format!("{}; found {found}{more}", summarize_models(holds)),
            )
        }
    }

    /// Lists the classes of the anomalies with their numbers.
    fn list_anomalies(&self, cycles: &[Cycle], counterexamples: &[Counterexample]) -> String {
        let mut counts = self.anomalies.forbidden_by(self.model).into_iter().collect_vec();
        let classes = cycles.iter().map(|cycle| cycle.class);
        for class in classes.chain(counterexamples.iter().map(|one| one.class)) {
            match counts.iter_mut().find(|(known, _)| *known == class) {
                Some((_, count)) => *count += 1,
                None => counts.push((class, 1)),
            }
        }

        let mut named = counts
            .iter()
            .map(|(class, count)| format!("{} × {}", grouped(count), class.title()));
        named.join(", ")
    }

    /// Returns the verdict on a history without a violation. Its order, if it needs one, is replayed.
    fn certify_pass(&self, order: Option<&[u32]>) -> HistoryVerdict {
        let Some(order) = order.filter(|_| self.observations.read_count() > 0) else {
            let allowed = phrase_if_nonzero(self.anomalies.count(), |n| {
                format!("; {} allowed by this model", plural(n, "anomaly"))
            });
            return self.passing_verdict(&format!("no dependency cycle{allowed}"));
        };

        let times = self.needs_real_time().then(|| self.nodes.times(self.operations));
        let is_split = view_for_model(self.model).is_split;
        let mut verdict = self.initial_verdict();
        match certificate::verify_order_by_replay(self.parsed, self.nodes, order, is_split, times.as_ref()) {
            Err(error) => verdict.record_internal_disagreement(&error.to_string()),
            Ok(()) => {
                verdict.certificates_verified = 1;
                verdict.detail += match is_split {
                    true => "; an order of snapshots and commits was verified by replay",
                    false => "; a serial order was verified by replay",
                };
            }
        }
        verdict
    }

    fn passing_verdict(&self, why: &str) -> HistoryVerdict {
        match self.observations.read_count() {
            0 => self.verdict_with_outcome(Outcome::Vacuous, "nothing was read, so there was nothing to check"),
            _ => self.verdict_with_outcome(Outcome::Pass, why),
        }
    }

    fn verdict_with_outcome(&self, outcome: Outcome, why: &str) -> HistoryVerdict {
        let mut verdict = self.initial_verdict();
        verdict.set_outcome(outcome, why);
        verdict
    }

    /// Returns a passing verdict with the counts as its detail.
    fn initial_verdict(&self) -> HistoryVerdict {
        let reads = self.observations.read_count();
        let counted = HistoryVerdict::from_counts(self.parsed.kind.specification_name(), self.model, self.operations);
        HistoryVerdict {
            partitions: self.parsed.keys.len(),
            reads,
            engine: "dependencies".to_owned(),
            detail: text!(
                "{} on {} ({} of committed state, {} indeterminate, {} failed)",
                plural(self.operations.len(), "transaction"),
                verdict::format_key_count(self.parsed.keys.len()),
                plural(reads, "read"),
                grouped(counted.indeterminate),
                grouped(counted.failed)
            ),
            ..counted
        }
    }
}

/// Names the weakest models that are violated, and the strongest that hold.
fn summarize_models(holds: &BTreeMap<Consistency, bool>) -> String {
    let models_where = |wanted: bool| {
        holds
            .iter()
            .filter(move |(_, holds)| **holds == wanted)
            .map(|(model, _)| *model)
    };
    let is_stronger = |one: Consistency, other: Consistency| one != other && one.implies(other);
    let weakest =
        listed(models_where(false).filter(|model| !models_where(false).any(|other| is_stronger(*model, other))));
    let strongest =
        listed(models_where(true).filter(|model| !models_where(true).any(|other| is_stronger(other, *model))));
    match strongest.as_str() {
        "" => format!("not even {weakest} holds"),
        _ => format!("violates {weakest} and all stronger models, but satisfies {strongest}"),
    }
}
