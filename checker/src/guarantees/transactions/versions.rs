//! Decides snapshot isolation and serializability where the reads leave the order of versions open, and shrinks a
//! refutation to a few transactions. The search itself is in [`super::order`].

use itertools::Itertools;
use tribunal_history::{AnomalyClass, Operation};

use super::accesses::Accesses;
use super::cycles::view_for_model;
use super::graph::{GraphBuilder, GraphView, NO_KEY, kind};
use super::nodes::CommittedTransactions;
use super::order::{OrderResult, Refutation, find_order};
use crate::consistency::Consistency;
use crate::explanations::minimise;
use crate::support::budget::Budget;

/// The transactions that took effect, with the versions that they read and wrote.
pub(super) struct VersionedTransactions<'a> {
    operations: &'a [Operation],
    nodes: CommittedTransactions,
    accesses: Accesses,
}

/// A few transactions that have no legal order.
pub(super) struct Counterexample {
    /// The weakest model that they violate.
    pub model: Consistency,
    /// The name of the anomaly.
    pub class: AnomalyClass,
    /// The transactions, as indexes into the operations.
    pub operations: Vec<u32>,
    /// True if a search of these transactions alone has confirmed it.
    pub is_proved: bool,
}

/// Number of transactions on each side of a refutation that lose their session order in the first round.
const FIRST_MARGIN: usize = 8;

impl<'a> VersionedTransactions<'a> {
    pub(super) fn new(operations: &'a [Operation], nodes: CommittedTransactions, accesses: Accesses) -> Self {
        Self {
            operations,
            nodes,
            accesses,
        }
    }

    /// Searches for an order of all transactions that satisfies a model.
    ///
    /// A model without sessions leaves so much open that the search gets lost. But most stores keep the order of each
    /// session anyway, and an order that keeps it is still a witness. So sessions are assumed. If that leads to a
    /// refutation that depends on them, they are dropped around it. The margin doubles each time, so after a
    /// logarithmic number of rounds no assumption is left.
    pub(super) fn find_legal_order(&self, model: Consistency, budget: &mut Budget) -> OrderResult {
        let view = view_for_model(model);
        let with_sessions = GraphView {
            kinds: view.kinds | kind::PROCESS,
            ..view
        };
        let estimates = self.nodes.estimate_order(self.operations, &self.accesses);
        let mut priority = estimates.into_iter().map(|estimate| [estimate; 2]).collect_vec();
        let mut in_session = vec![true; priority.len()];
        let mut margin = FIRST_MARGIN;

        loop {
            let result = self.search_in_view(with_sessions, &in_session, &mut priority, budget);
            let refutation = match &result {
                OrderResult::Refuted(refutation) if view != with_sessions && in_session.contains(&true) => refutation,
                _ => return result,
            };

            // The refutation stands only if its transactions also have no order without the assumed sessions.
            match self.search_among(&refutation.nodes, model, budget) {
                OrderResult::Found(_) => {}
                OrderResult::Refuted(_) => return result,
                undecided @ OrderResult::Undecided(_) => return undecided,
            }

            // Drop the session edges within `margin` of each refuted transaction, in the last order of commits.
            let sorted = self.accesses.nodes().sorted_by_key(|node| priority[*node as usize][1]);
            let sorted = sorted.collect_vec();
            let mut end = 0;
            for at in sorted
                .iter()
                .positions(|node| refutation.nodes.binary_search(node).is_ok())
            {
                let begin = at.saturating_sub(margin).max(end);
                end = sorted.len().min(at + margin);
                for node in &sorted[begin..end] {
                    in_session[*node as usize] = false;
                }
            }
            margin *= 2;
        }
    }

    /// Shrinks the refutation of a model within a budget, and names it after the weakest model that it violates.
    pub(super) fn shrink_to_counterexample(
        &self,
        refutation: Refutation,
        model: Consistency,
        budget: &Budget,
    ) -> Counterexample {
        let shrink = |nodes: Vec<u32>, model: Consistency| {
            let mut budget = budget.clone();
            minimise::smallest(nodes, |fewer| {
                let result = self.search_among(fewer, model, &mut budget);
                budget
                    .reached(0)
                    .is_none()
                    .then_some(matches!(result, OrderResult::Refuted(_)))
            })
        };
        let refute = |nodes: &[u32], model: Consistency| {
            // Shrinking may have used up the time, and these few transactions need hardly any.
            match self.search_among(nodes, model, &mut Budget::new(budget.steps_left(), None, u64::MAX)) {
                OrderResult::Refuted(refutation) => Some(refutation),
                _ => None,
            }
        };

        let nodes = shrink(refutation.nodes, model);
        let mut implied = searched_models(model);
        let weakest = implied
            .find(|weaker| refute(&nodes, *weaker).is_some())
            .unwrap_or(model);
        let nodes = if weakest == model {
            nodes
        } else {
            shrink(nodes, weakest)
        };

        let confirmed = refute(&nodes, weakest);
        let anti_dependencies = confirmed
            .as_ref()
            .map_or(refutation.anti_dependencies, |one| one.anti_dependencies);
        Counterexample {
            model: weakest,
            class: anomaly_class(weakest, anti_dependencies),
            operations: self.nodes.restrict_to(&nodes).operations,
            is_proved: confirmed.is_some(),
        }
    }

    /// Searches for an order of some transactions. Their reads from all others are ignored, which can only allow more.
    fn search_among(&self, kept: &[u32], model: Consistency, budget: &mut Budget) -> OrderResult {
        let few = Self::new(
            self.operations,
            self.nodes.restrict_to(kept),
            self.accesses.restrict_to(kept),
        );
        let estimates = few.nodes.estimate_order(self.operations, &few.accesses);
        let mut priority = estimates.into_iter().map(|estimate| [estimate; 2]).collect_vec();
        few.search_in_view(view_for_model(model), &vec![true; kept.len()], &mut priority, budget)
    }

    fn search_in_view(
        &self,
        view: GraphView,
        in_session: &[bool],
        priority: &mut [[u64; 2]],
        budget: &mut Budget,
    ) -> OrderResult {
        let mut builder = GraphBuilder::new(in_session.len());
        for (before, node) in self
            .nodes
            .session_pairs(self.operations, |node| in_session[node as usize])
        {
            builder.add_edge(before, node, kind::PROCESS, NO_KEY);
        }
        if view.includes_edge_kind(kind::TIME) {
            self.nodes
                .add_real_time_edges(&self.nodes.times(self.operations), &mut builder);
        }
        find_order(&self.accesses, &builder.build(), view, priority, budget)
    }
}

/// Returns snapshot isolation and the stronger models that `model` implies, weaker before stronger.
pub(super) fn searched_models(model: Consistency) -> impl DoubleEndedIterator<Item = Consistency> {
    let is_between = move |other: &Consistency| model.implies(*other) && other.implies(Consistency::SnapshotIsolation);
    Consistency::OF_TRANSACTIONS.into_iter().filter(is_between)
}

/// Names the anomaly of transactions that violate `model` and no weaker one: every version order gives them a cycle
/// with at most this many read-write dependencies.
fn anomaly_class(model: Consistency, anti_dependencies: usize) -> AnomalyClass {
    match (model, anti_dependencies) {
        (Consistency::SnapshotIsolation, ..=1) => AnomalyClass::GSingle,
        (Consistency::SnapshotIsolation, _) => AnomalyClass::GNonadjacent,
        (Consistency::StrongSessionSnapshotIsolation, ..=1) => AnomalyClass::GSingleProcess,
        (Consistency::StrongSessionSnapshotIsolation, _) => AnomalyClass::GNonadjacentProcess,
        (Consistency::StrongSnapshotIsolation, ..=1) => AnomalyClass::GSingleRealtime,
        (Consistency::StrongSnapshotIsolation, _) => AnomalyClass::GNonadjacentRealtime,
        (Consistency::Serializable, _) => AnomalyClass::G2Item,
        (Consistency::StrongSessionSerializable, _) => AnomalyClass::G2ItemProcess,
        _ => AnomalyClass::G2ItemRealtime,
    }
}
