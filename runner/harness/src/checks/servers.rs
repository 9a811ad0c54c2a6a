//! The checks that a run adds once its built-in client has found out what the servers promise.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::Arc;

use itertools::Itertools as _;
use tribunal_checker::{Consistency, Options};
use tribunal_clients::{ReplicaReads, ServerProfile};
use tribunal_history::phantom::RANGE_READ;
use tribunal_history::{Ending, Event, NodeId, Operation, Phase, Value};

use super::conditions::{CasCoverageCheck, ConditionCheck};
use super::exercised::ATTEMPTS_MIN;
use crate::config::spec::RunSpec;
use crate::config::{Check, CheckResult, History};
use crate::support::counted;
use crate::verdict::{Assessment, BuiltInProperty};

/// Returns the checks for the servers of a run. `spec` has the model that the user requested, if any.
pub(crate) fn checks(spec: &RunSpec, profile: &ServerProfile) -> Vec<Arc<dyn Check>> {
    let mut checks: Vec<Arc<dyn Check>> = Vec::new();
    let requested = spec.checks.options.consistency;
    let Some(specification) = spec.checks.specification() else {
        return checks;
    };

    // Only a workload of transactions has a promise.
    if profile.setup.consistency.is_some() {
        checks.push(Arc::new(RangeReadCoverageCheck));
    }

    if profile.has_exact_conditions && specification == "register" {
        if requested.is_none_or(|model| model == Consistency::Linearizable) {
            checks.push(Arc::new(ConditionCheck));
        }
        if !profile.setup.unsupported.contains(&"cas") {
            checks.push(Arc::new(CasCoverageCheck));
        }
    }

    let Some(ReplicaReads {
        is_replica,
        primary_consistency,
    }) = &profile.replica_reads
    else {
        return checks;
    };
    // If some nodes serve no clients, the endpoints do not identify the nodes. Any node may then be a replica.
    let is_known = is_replica.len() == usize::from(spec.cluster.nodes);
    let nodes = (1..=spec.cluster.nodes).map(NodeId);
    let replicas = BTreeSet::from_iter(nodes.filter(|node| !is_known || is_replica[usize::from(node.0) - 1]));

    let is_stronger = requested.is_none() && profile.setup.consistency != Some(primary_consistency);
    if let Some(model) = Consistency::named(primary_consistency).filter(|_| is_stronger) {
        checks.push(Arc::new(PrimaryConsistencyCheck {
            specification: specification.to_owned(),
            model,
            replicas: replicas.clone(),
        }));
    }
    checks.extend(is_known.then(|| Arc::new(ReplicaLagCheck { replicas }) as _));
    checks
}

/// Returns the steps of a transaction, each as its function, its key and its value.
fn transaction_steps(value: &Value) -> impl Iterator<Item = &[Value]> {
    let steps = value.as_elements().unwrap_or_default().iter();
    steps.filter_map(Value::as_elements).filter(|step| step.len() == 3)
}

/// The witness that phantoms were tested. Other transactions may succeed while every read of a range fails.
struct RangeReadCoverageCheck;

impl Check for RangeReadCoverageCheck {
    fn name(&self) -> &str {
        BuiltInProperty::Ranges.id()
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let has_range =
            |txn: &&Operation| transaction_steps(&txn.input).any(|step| step[2].as_text() == Some(RANGE_READ));
        let attempts = history.operations().iter().filter(has_range).count();
        let assessment = Assessment::pass_if_observed(
            history.successful("txn").filter(has_range).count(),
            |count| format!("{} with a range committed", count.format_with_noun("transaction")),
            format!(
                "no transaction with a range committed in {}, so phantoms were not tested",
                counted(attempts, "attempt")
            ),
        );
        BuiltInProperty::Ranges
            .property(
                assessment
                    .with_remedy("see their errors in the report")
                    .fail_if_required_and_untested(attempts as u64 >= ATTEMPTS_MIN),
            )
            .into()
    }
}

/// Holds the transactions on the primary to its own model, which is stronger than that of its replicas. Leaving out
/// read-only transactions cannot create an anomaly.
struct PrimaryConsistencyCheck {
    specification: String,
    model: Consistency,
    /// The nodes whose clients run their read-only transactions on a replica, and all others on the primary.
    replicas: BTreeSet<NodeId>,
}

impl Check for PrimaryConsistencyCheck {
    fn name(&self) -> &str {
        self.model.name()
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let mut on_replica = BTreeSet::new();
        let events = history.events().iter().filter(|event| match event {
            Event::Invoke(invocation) => {
                let is_read_only = transaction_steps(&invocation.input).all(|step| step[0].as_text() == Some("r"));
                !(is_read_only && self.replicas.contains(&invocation.node) && on_replica.insert(invocation.process))
            }
            Event::Ok(end) | Event::Fail(end) | Event::Info(end) => !on_replica.remove(&end.process),
            _ => true,
        });
        let events = Vec::from_iter(events.cloned());

        let options = Options {
            consistency: Some(self.model),
            ..history.options().clone()
        };
        let result = CheckResult::from_checker_result(
            self.model,
            tribunal_checker::check(&self.specification, &events, &options),
        );
        result.with_id_and_title(self.model.name(), format!("{}, on the primary", self.model.title()))
    }
}

/// Reports the replicas whose final reads differ from the primary's. No model limits their lag, so it is no violation.
struct ReplicaLagCheck {
    replicas: BTreeSet<NodeId>,
}

impl Check for ReplicaLagCheck {
    fn name(&self) -> &str {
        BuiltInProperty::ReplicasCaughtUp.id()
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let is_final = |event: &&Event| matches!(event, Event::Phase(event) if event.phase == Phase::FinalReads);
        let begins = history.events().iter().find(is_final).map(Event::seq);
        let is_final_read =
            |read: &&Operation| read.ending == Ending::Ok && begins.is_some_and(|seq| read.invoked > seq);

        let mut on_primary = BTreeMap::new();
        let mut on_replicas = BTreeMap::new();
        for read in history.operations().iter().filter(is_final_read) {
            for step in transaction_steps(&read.output) {
                match self.replicas.contains(&read.node) {
                    true => on_replicas.insert((read.node, &step[1]), &step[2]),
                    false => on_primary.insert(&step[1], &step[2]),
                };
            }
        }

        // For each replica, the numbers of keys that differ and that were compared.
        let mut counts = BTreeMap::<NodeId, (usize, usize)>::new();
        for ((node, key), value) in on_replicas {
            if let Some(expected) = on_primary.get(key) {
                let (differing, compared) = counts.entry(node).or_default();
                *differing += usize::from(value != *expected);
                *compared += 1;
            }
        }

        let lagging = counts.iter().filter(|(_, (differing, _))| *differing > 0);
        let mut lagging = lagging.map(|(node, (differing, compared))| {
            let keys = counted(*compared, "key");
            format!("{node} still lagged at the end: it differed from the primary on {differing} of {keys}")
        });
        let assessment = match lagging.join("; ") {
            lag if !lag.is_empty() => Assessment::untested(lag),
            _ => Assessment::pass_if_observed(
                counts.values().map(|(_, compared)| compared).sum::<usize>(),
                |reads| format!("{} matched the primary", reads.format_with_noun("final read")),
                "no key was read on both a replica and the primary at the end",
            ),
        };
        BuiltInProperty::ReplicasCaughtUp.property(assessment).into()
    }
}

#[cfg(test)]
pub(crate) mod tests {
    use tribunal_history::Outcome;

    use super::*;
    use crate::fixtures::events;

    pub(crate) fn result_of(check: &dyn Check, lines: &[&str]) -> CheckResult {
        crate::config::check::run_check(check, &History::new(&events(lines), &Options::default()))
    }

    #[test]
    fn only_reads_on_replicas_are_exempt_from_serializability() {
        let check = PrimaryConsistencyCheck {
            specification: "list-append".to_owned(),
            model: Consistency::Serializable,
            replicas: [NodeId(2)].into(),
        };
        let write_skew = [
            r#"0 n1 txn [["r","x",null],["append","y",1]]"#,
            r#"1 n2 txn [["r","y",null],["append","x",2]]"#,
            r#"0 ok [["r","x",[]],["append","y",1]]"#,
            r#"1 ok [["r","y",[]],["append","x",2]]"#,
        ];
        assert_eq!(result_of(&check, &write_skew).outcome(), Outcome::Fail);

        // The reader sees the second writer without the first, which must precede it.
        for (reader, expected) in [("n1", Outcome::Fail), ("n2", Outcome::Pass)] {
            let read_only_anomaly = [
                write_skew[0],
                r#"1 n1 txn [["append","x",2]]"#,
                r#"1 ok [["append","x",2]]"#,
                &format!(r#"2 {reader} txn [["r","x",null],["r","y",null]]"#),
                r#"2 ok [["r","x",[2]],["r","y",[]]]"#,
                write_skew[2],
            ];
            assert_eq!(result_of(&check, &read_only_anomaly).outcome(), expected);
        }
    }

    #[test]
    fn ranges_that_always_fail_are_untested() {
        let cases = [r#"0 ok [["r","x",[]]]"#, "0 fail 11"].map(|ending| {
            let lines = [r#"0 n1 txn [["r","x","range"]]"#, ending].repeat(ATTEMPTS_MIN as usize);
            result_of(&RangeReadCoverageCheck, &lines).property
        });
        assert_eq!(cases[1].verdict(), Outcome::Fail);
        BuiltInProperty::Ranges.assert_expected_outcomes(cases);
    }

    #[test]
    fn lagging_replica_is_reported() {
        let check = ReplicaLagCheck {
            replicas: [NodeId(2)].into(),
        };
        let cases = ["[1,2]", "[1]"].map(|list| {
            let lines = [
                "final",
                r#"0 n1 txn [["r","x",null]]"#,
                r#"0 ok [["r","x",[1,2]]]"#,
                r#"1 n2 txn [["r","x",null]]"#,
                &format!(r#"1 ok [["r","x",{list}]]"#),
            ];
            result_of(&check, &lines).property
        });
        assert!(cases[1].detail().contains("n2 still lagged"), "{cases:?}");
        BuiltInProperty::ReplicasCaughtUp.assert_expected_outcomes(cases);
    }
}
