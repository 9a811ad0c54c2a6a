//! Checks transactions by the cycles in their dependency graph.
//!
//! A transaction is a list of steps on keys, which hold lists (`lists`: append and read) or registers (`registers`:
//! write and read). The values read determine the ww, wr and rw dependencies; with the order of each client's
//! transactions and with real time, they form a graph (`graph`). A cycle in it is an anomaly, named by its edges
//! (`cycles`), and each isolation model forbids some of them ([`Consistency::forbids`]). Other anomalies need no cycle
//! (`direct`). The names and the method are those of Adya (1999) and of Kingsbury and Alvaro (Elle, VLDB 2020).
//!
//! Read atomic and causal consistency are checked by what is visible to each transaction (`visibility`).
//!
//! While there is no anomaly, time and memory are linear in the number of steps and of elements read. The search for
//! short explanations has a budget.
//!
//! Left out: predicates, so of G2 there is only G2-item; deletes; registers in which a value is written twice.

use itertools::Itertools;
use tribunal_history::operation::pair_without_values;
use tribunal_history::reason::Dependency;
use tribunal_history::text::{grouped, listed, plural};
use tribunal_history::{AnomalyClass, Blocked, DrawnOperation, Ending, Event, Finding, Operation, Outcome, Value};

use crate::consistency::{Consistency, ConsistencyModel};
use crate::explain::{Anomaly, capital, client, if_any, labelled, seconds};
use crate::spec::{MultiRegister, ParseOperation, Recorded as _, fields};
use crate::verdict::{self, CheckError, HistoryVerdict, Options, only};

mod certificate;
mod cycles;
mod direct;
pub(crate) mod graph;
mod lists;
mod long;
mod nodes;
mod order;
mod parse;
mod per_key;
mod recording;
mod refute;
mod registers;
mod versions;
mod visibility;
mod words;

use cycles::{Cycle, ReportedAnomaly};
use direct::{DirectAnomalies, DirectAnomaly};
use graph::{Builder, Graph, NO_KEY, kind};
use lists::Lists;
pub use long::LongHistory;
use nodes::Nodes;
use order::OrderResult;
pub(crate) use parse::Kind;
use parse::{Step, Transactions, Values};
use recording::Recording;
use registers::Registers;
use versions::{Accesses, Versions};
use visibility::Visibility;
use words::EdgeExplainer;

/// The name of the specification for lists.
pub(crate) const LIST_APPEND: &str = "list-append";
/// The name of the specification for registers.
pub(crate) const RW_REGISTER: &str = "rw-register";

/// The name of the specification for registers whose transactions either write one or read several.
pub(crate) const LONG_FORK: &str = "long-fork";

/// Checks transactions over lists.
pub(crate) fn check_lists(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    check(Kind::Lists, events, options)
}

/// Checks transactions over registers.
pub(crate) fn check_registers(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    check(Kind::Registers, events, options)
}

/// Checks transactions over registers by snapshot isolation, unless another model is requested.
pub(crate) fn check_long_fork(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    let options = Options {
        consistency: options.consistency.or(Some(Consistency::SnapshotIsolation)),
        ..options.clone()
    };
    let result = check(Kind::Registers, events, &options).map_err(|error| match error {
        CheckError::Parse(error) => CheckError::Parse(ParseOperation {
            specification: LONG_FORK,
            ..error
        }),
        CheckError::NoSuchConsistency { consistency, known, .. } => CheckError::NoSuchConsistency {
            specification: LONG_FORK.to_owned(),
            consistency,
            known,
        },
        other => other,
    })?;
    Ok(HistoryVerdict {
        specification: LONG_FORK.to_owned(),
        ..result
    })
}

/// Returns the specification for these transactions, if their steps determine it.
pub fn recognise(events: &[Event]) -> Option<&'static str> {
    let mut found = None;
    for event in events {
        let Event::Invoke(invocation) = event else { continue };
        for step in fields::steps(&invocation.input)? {
            let specification = match fields::step(step)?.0 {
                "append" => LIST_APPEND,
                "w" => RW_REGISTER,
                "read" | "write" => MultiRegister::NAME,
                "r" => continue,
                _ => return None,
            };
            if found.is_some_and(|found| found != specification) {
                return None;
            }
            found = Some(specification);
        }
    }
    found
}

fn check(kind: Kind, events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    let operations = pair_without_values(events)?;
    let model = options.consistency.unwrap_or(Consistency::StrictSerializable);
    let per_key = [Consistency::SerializableLinearizablePerKey];
    let models = [&Consistency::OF_TRANSACTIONS[..], &per_key].concat();
    only(&models, kind.name(), options)?;
    let values = Values::in_events(events, &operations);
    if model == Consistency::SerializableLinearizablePerKey {
        return per_key::check(kind, events, (&operations, &values), options);
    }
    check_parsed(kind, events, (&operations, &values), model, options)
}

/// Checks transactions against a model that is not basic.
pub(crate) fn check_under(
    kind: Kind,
    events: &[Event],
    model: ConsistencyModel,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let operations = pair_without_values(events)?;
    let values = Values::in_events(events, &operations);
    check_recording(
        &Recording::of(kind, &operations, &values)?,
        events,
        (&operations, &values),
        model,
        options,
    )
}

/// Checks operations as transactions. They may differ from the recorded ones.
pub(crate) fn check_operations(
    kind: Kind,
    events: &[Event],
    operations: &[Operation],
    model: Consistency,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let values = Values::of(operations);
    check_parsed(kind, events, (operations, &values), model, options)
}

fn check_parsed(
    kind: Kind,
    events: &[Event],
    (operations, values): (&[Operation], &[Values<'_>]),
    model: Consistency,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let recording = Recording::of(kind, operations, values)?;
    check_recording(&recording, events, (operations, values), model.into(), options)
}

fn check_recording(
    recording: &Recording,
    events: &[Event],
    (operations, values): (&[Operation], &[Values<'_>]),
    requested: ConsistencyModel,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let parsed = Transactions::new(recording, operations)?;
    let model = requested.nearest();
    let mut anomalies = DirectAnomalies::new(&parsed, options.findings_max);
    let case = TransactionCheck {
        events,
        operations,
        values,
        parsed: &parsed,
        model,
        options,
    };
    let (nodes, builder, reads, accesses) = match parsed.kind {
        Kind::Lists => {
            let lists = Lists::read(&parsed, &mut anomalies);
            let nodes = Nodes::new(operations, &lists.seen);
            let mut builder = Builder::new(nodes.operations.len());
            lists.depend(&nodes, &mut builder);
            (nodes, builder, lists.reads(), None)
        }
        Kind::Registers => {
            let registers = Registers::read(&parsed, &mut anomalies);
            let nodes = Nodes::new(operations, &registers.seen);
            let mut builder = Builder::new(nodes.operations.len());
            let times = case.needs_time().then(|| nodes.times(operations));
            registers.depend(&nodes, times.as_ref(), &mut builder);
            // Only under snapshot isolation and stronger models does more follow from the order of versions.
            let accesses = model
                .implies(Consistency::SnapshotIsolation)
                .then(|| registers.accesses(&nodes));
            (nodes, builder, registers.reads(), accesses)
        }
    };
    let result = match requested {
        ConsistencyModel::ReadAtomic | ConsistencyModel::StrongSessionReadAtomic | ConsistencyModel::Causal => {
            case.conclude_visibility(requested, &nodes, builder, &anomalies, reads)
        }
        _ => case.conclude(&nodes, &mut { builder }, &anomalies, reads, accesses),
    };
    Ok(result.under(requested))
}

struct TransactionCheck<'a, 'p> {
    events: &'p [Event],
    operations: &'a [Operation],
    /// The inputs and outputs of the operations, which may have been paired without them; empty if they were not kept.
    values: &'p [Values<'a>],
    parsed: &'p Transactions<'a>,
    model: Consistency,
    options: &'p Options,
}

impl<'a> TransactionCheck<'a, '_> {
    /// Returns whether the model respects real time.
    fn needs_time(&self) -> bool {
        self.model.implies(Consistency::StrongSnapshotIsolation)
    }

    /// Checks by the dependencies that follow from single observations, and, if the `accesses` of registers are given,
    /// by those that follow from all observations together.
    fn conclude(
        &self,
        nodes: &Nodes,
        builder: &mut Builder,
        anomalies: &DirectAnomalies,
        reads: usize,
        accesses: Option<Accesses>,
    ) -> HistoryVerdict {
        nodes.order_of_clients(self.operations, builder);
        let times = nodes.times(self.operations);
        if self.needs_time() {
            nodes.order_of_time(&times, builder);
        }
        let mut result = self.initial_verdict(reads);
        let is_forbidden = |class: &AnomalyClass| self.model.forbids(*class);
        let is_clean = !anomalies.counts.keys().any(is_forbidden);
        let mut versions = accesses.map(|accesses| Versions::new(accesses, &times, builder));
        let graph = match &mut versions {
            Some(versions) => versions.complete(builder, self.model),
            None => builder.build(),
        };
        let mut is_acyclic = cycles::allows(&graph, self.model);
        if is_clean && is_acyclic {
            let order = versions.as_ref().map(|versions| versions.order(&graph, self.model));
            if order != Some(OrderResult::None) {
                self.passed(&mut result, nodes, &graph, &times, anomalies, order);
                return result;
            }
        }
        if self.options.findings_max == 0 {
            // Finding the weakest violated model takes several times as long as the verdict.
            result.conclude(Outcome::Fail, &format!("violated: {}", self.model));
            return result;
        }
        let (graph, broken) = match &mut versions {
            Some(versions) => versions.complete_by_model(builder, self.model),
            None => (graph, Vec::new()),
        };
        is_acyclic = is_acyclic && cycles::allows(&graph, self.model);
        let known: Vec<ReportedAnomaly> = anomalies
            .found
            .iter()
            .filter(|direct| direct.class == AnomalyClass::LostUpdate)
            .map(|direct| {
                let nodes = direct.operations.iter().filter_map(|index| nodes.of(*index));
                (direct.class, nodes.collect())
            })
            .collect();
        let (cycles, more) = if is_acyclic {
            (Vec::new(), 0)
        } else {
            cycles::find(
                &graph,
                &times,
                self.model,
                known,
                self.options.findings_max,
                self.options.minimise_steps,
            )
        };
        let mut findings: Vec<Finding> = anomalies
            .found
            .iter()
            .filter(|direct| self.model.forbids(direct.class))
            .map(|direct| self.direct_finding(direct))
            .collect();
        let explained = cycles.iter().map(|cycle| {
            let finding = self.cycle_finding(cycle, nodes, &[]);
            let versions = versions.as_ref().filter(|_| !finding.minimised.proved_again);
            let whole = versions.and_then(|versions| {
                let support = versions.support(cycle, builder);
                self.orderless_finding(cycle.class, support, nodes, versions)
            });
            whole.unwrap_or(finding)
        });
        findings.extend(explained);
        if let (Some(versions), Some(weakest), true) = (&versions, broken.first(), findings.is_empty()) {
            let all = 0..nodes.operations.len() as u32;
            findings.extend(self.orderless_finding(refute::class_of(*weakest), all, nodes, versions));
        }
        // The smallest finding is the clearest. Of equal size, the one that more models forbid is worse.
        findings.sort_by_key(|finding| {
            let forbidding = Consistency::OF_TRANSACTIONS
                .into_iter()
                .filter(|model| model.forbids(finding.class))
                .count();
            (finding.operations.len(), std::cmp::Reverse(forbidding), finding.time_ns)
        });
        findings.truncate(self.options.findings_max);
        result.findings = findings;
        let stands = |model: Consistency| cycles::allows(&graph, model) && !broken.contains(&model);
        result.conclude(Outcome::Fail, &self.failed(&stands, anomalies, &cycles, more));
        result
    }

    /// Checks a model that adds rules of visibility to read committed.
    fn conclude_visibility(
        &self,
        model: ConsistencyModel,
        nodes: &Nodes,
        mut builder: Builder,
        anomalies: &DirectAnomalies,
        reads: usize,
    ) -> HistoryVerdict {
        let committed = self.conclude(nodes, &mut builder, anomalies, reads, None);
        if committed.outcome == Outcome::Fail {
            return committed;
        }
        let mut result = self.initial_verdict(reads);
        let internal = anomalies
            .found
            .iter()
            .filter(|direct| direct.class == AnomalyClass::Internal);
        result.findings = internal.map(|direct| self.direct_finding(direct)).collect();
        if !anomalies.counts.contains_key(&AnomalyClass::Internal) {
            match visibility::check(self.parsed, nodes, builder, model) {
                Visibility::Violated(cycle, reasons) => {
                    result.findings.push(self.cycle_finding(&cycle, nodes, &reasons))
                }
                Visibility::Holds if committed.outcome == Outcome::Vacuous => return committed,
                Visibility::Holds => {
                    result.conclude(Outcome::Pass, "no read missed a write that was visible to it");
                    return result;
                }
                Visibility::TooWide => {
                    let why = "read committed holds, but there are too many concurrent sessions to check causality";
                    result.conclude(Outcome::Unknown, why);
                    return result;
                }
            }
        }
        result.conclude(Outcome::Fail, &format!("{model} is violated, but read-committed holds"));
        result
    }

    /// Returns a passing verdict with the counts as its detail.
    fn initial_verdict(&self, reads: usize) -> HistoryVerdict {
        let counted = HistoryVerdict::counted(self.parsed.kind.name(), self.model, self.operations);
        HistoryVerdict {
            partitions: self.parsed.keys.len(),
            reads,
            engine: "dependencies".to_owned(),
            detail: format!(
                "{} on {} ({reads} of committed state, {} indeterminate, {} failed)",
                plural(self.operations.len(), "transaction"),
                verdict::keys(self.parsed.keys.len()),
                grouped(counted.indeterminate),
                grouped(counted.failed),
                reads = plural(reads, "read")
            ),
            ..counted
        }
    }

    fn passed(
        &self,
        result: &mut HistoryVerdict,
        nodes: &Nodes,
        graph: &Graph,
        times: &cycles::Times,
        anomalies: &DirectAnomalies,
        order: Option<OrderResult>,
    ) {
        if result.reads == 0 {
            return result.conclude(Outcome::Vacuous, "nothing was read, so there was nothing to check");
        }
        let times = self.needs_time().then_some(times);
        let view = cycles::view_of(self.model);
        let order = match order {
            Some(OrderResult::Order(order)) => order,
            Some(_) => {
                let why = "no anomaly was found, but the version order is partly unknown, and the search for a serial \
                     order ran out of steps";
                return result.conclude(Outcome::Unknown, why);
            }
            None if self.parsed.kind == Kind::Lists && self.model.implies(Consistency::Serializable) => {
                // Without an order the replay reports that transactions are left out.
                let states = graph::topological(graph, view).unwrap_or_default();
                states.into_iter().filter(|node| !graph.is_helper(*node)).collect()
            }
            None => {
                let tolerated = anomalies.counts.values().sum();
                let tolerated = if_any(tolerated, |n| {
                    format!("; {n} allowed by this model", n = plural(n, "anomaly"))
                });
                return result.conclude(Outcome::Pass, &format!("no dependency cycle{tolerated}"));
            }
        };
        if let Err(error) = certificate::replay(self.parsed, nodes, &order, view.is_split, times) {
            return result.contradicted(&error);
        }
        result.certificates_verified = 1;
        result.detail += "; a serial order was verified by replay";
    }

    /// Describes the violated models, the anomalies with their numbers, and the models that still hold.
    fn failed(
        &self,
        stands: &dyn Fn(Consistency) -> bool,
        anomalies: &DirectAnomalies,
        cycles: &[Cycle],
        more: usize,
    ) -> String {
        let stands =
            |model: &Consistency| anomalies.counts.keys().all(|class| !model.forbids(*class)) && stands(*model);
        let models = Consistency::OF_TRANSACTIONS.into_iter();
        let (standing, broken): (Vec<_>, Vec<_>) = models.filter(|model| self.model.implies(*model)).partition(stands);
        let is_stronger = |one: &Consistency, other: &Consistency| one != other && one.implies(*other);
        let is_strongest = |model: &&Consistency| !standing.iter().any(|other| is_stronger(other, model));
        let is_weakest = |model: &&Consistency| !broken.iter().any(|other| is_stronger(model, other));
        let mut found: Vec<String> = anomalies
            .counts
            .iter()
            .filter(|(class, _)| self.model.forbids(**class))
            .map(|(class, count)| format!("{} × {}", grouped(count), class.title()))
            .collect();
        for cycle in cycles {
            let title = cycle.class.title();
            if !found.iter().any(|named| named.ends_with(title)) {
                let count = cycles.iter().filter(|other| other.class == cycle.class).count();
                found.push(format!("{count} × {title}"));
            }
        }
        let more = if_any(more, |n| format!(" and {}", plural(n, "more cycle")));
        let weakest = listed(broken.iter().filter(is_weakest));
        let verdict = match listed(standing.iter().filter(is_strongest)).as_str() {
            "" => format!("not even {weakest} holds"),
            strongest => format!("violates {weakest} and all stronger models, but satisfies {strongest}"),
        };
        format!("{verdict}; found {}{more}", found.join(", "))
    }

    fn direct_finding(&self, direct: &DirectAnomaly) -> Finding {
        let sentence = match direct.class {
            // The names of these classes would only repeat the sentence.
            AnomalyClass::PhantomValue
            | AnomalyClass::IncompatibleOrder
            | AnomalyClass::DuplicateElements
            | AnomalyClass::Internal => direct.sentence.clone(),
            class => format!("{} Anomaly: {}.", direct.sentence, class.title()),
        };
        let mut finding = self.finding(direct.class, [direct.key], sentence, &direct.operations);
        // The transaction that saw the anomaly comes last. If two contradict each other, it is not known which one is
        // wrong.
        let is_one_wrong = !matches!(direct.class, AnomalyClass::LostUpdate | AnomalyClass::IncompatibleOrder);
        let wrong = direct.operations.last().filter(|_| is_one_wrong);
        if let Some(operation) = wrong.and_then(|wrong| self.position(&finding, *wrong)) {
            let why = direct.class.title().to_owned();
            finding.blocked.push(Blocked { operation, why });
        }
        finding
    }

    /// Describes a cycle. `reasons` are those of [`Visibility::Violated`].
    fn cycle_finding(&self, cycle: &Cycle, nodes: &Nodes, reasons: &[Vec<cycles::Step>]) -> Finding {
        let mut reasons = reasons.iter();
        let records = EdgeExplainer { parsed: self.parsed };
        let count = cycle.steps.len();
        let names: Vec<String> = (1..=count).map(|number| format!("T{number}")).collect();
        let sources = cycle.steps.iter().map(|step| nodes.operations[step.from as usize]);
        let named = sources.clone().zip(&names);
        let mut indexes: Vec<u32> = sources.collect();
        let mut edges: Vec<Dependency> = Vec::new();
        let mut is_proved = true;
        for (at, step) in cycle.steps.iter().enumerate() {
            let (from, to) = (nodes.operations[step.from as usize], nodes.operations[step.to as usize]);
            let (a, b) = (names[at].as_str(), names[(at + 1) % count].as_str());
            let path = (step.kind == visibility::OVERWRITTEN).then(|| reasons.next()).flatten();
            let path: Vec<u32> = path
                .into_iter()
                .flatten()
                .map(|step| nodes.operations[step.to as usize])
                .collect();
            indexes.extend(&path);
            let reason = match path.last() {
                Some(reader) => records.visible(*reader, step.key, path.len(), [a, b]),
                None => records.reason(from, to, step.kind, step.key, [a, b]),
            };
            let words = match reason {
                Some(reason) => {
                    indexes.extend(reason.shown_by);
                    reason.words
                }
                None => {
                    is_proved = false;
                    "this follows from other reads".to_owned()
                }
            };
            let key = self.parsed.keys.get(step.key as usize).map(ToString::to_string);
            edges.push(Dependency::new(
                [at + 1, (at + 1) % count + 1],
                kind::name(step.kind),
                key,
                words,
            ));
        }
        let introduce = |(index, name): (u32, &String)| {
            let operation = &self.operations[index as usize];
            format!("{name} ({} at {})", client(operation), seconds(operation.invoked_ns))
        };
        let sentence = self.stale_read(cycle, nodes).unwrap_or_else(|| {
            format!(
                "Transactions {} form a dependency cycle, so no serial order explains them. Anomaly: {}. {}",
                listed(named.clone().map(introduce)),
                cycle.class.title(),
                edges.iter().join(" ")
            )
        });
        let keys = cycle.steps.iter().map(|step| step.key).filter(|key| *key != NO_KEY);
        let mut finding = self.finding(cycle.class, keys, sentence, &indexes);
        finding.minimised.proved_again = is_proved;
        // Each transaction carries its name and its outgoing edge, from which the report draws the graph.
        for ((index, name), edge) in named.zip(edges) {
            if let Some(operation) = self.position(&finding, index) {
                finding.operations[operation].label.insert_str(0, &format!("{name}: "));
                let why = edge.to_string();
                finding.blocked.push(Blocked { operation, why });
            }
        }
        finding
    }

    /// Describes a cycle of two transactions in which one missed a write of the other that had ended before it began: a
    /// stale read.
    fn stale_read(&self, cycle: &Cycle, nodes: &Nodes) -> Option<String> {
        let [one, other] = cycle.steps.as_slice() else {
            return None;
        };
        let missed = [one, other].into_iter().find(|step| step.kind & kind::RW != 0)?;
        let before = [one, other]
            .into_iter()
            .find(|step| step.kind & (kind::TIME | kind::PROCESS) != 0)?;
        let index = |node: u32| nodes.operations[node as usize];
        let (reader, writer) = (index(missed.from), index(missed.to));
        let records = EdgeExplainer { parsed: self.parsed };
        let read = records.reads(reader, missed.key).next()?;
        let what = match self.parsed.kind {
            Kind::Lists => "append",
            Kind::Registers => "write",
        };
        let (late, early) = (&self.operations[reader as usize], &self.operations[writer as usize]);
        let who = match before.kind & kind::PROCESS {
            0 => client(early),
            _ => "the same client".to_owned(),
        };
        Some(format!(
            "{} read {} as {read} at {}, although the {what} of {} by {who} had completed at {}. This is a stale read.",
            capital(&client(late)),
            self.parsed.keys[missed.key as usize],
            seconds(late.invoked_ns),
            records.writes(writer, missed.key).join(" and "),
            seconds(early.completed_ns?),
        ))
    }

    /// Returns a finding about as few as possible of these transactions that have no legal order; none if there is an
    /// order, or if there are too many to try.
    fn orderless_finding(
        &self,
        class: AnomalyClass,
        among: impl IntoIterator<Item = u32>,
        nodes: &Nodes,
        versions: &Versions,
    ) -> Option<Finding> {
        let weakest = refute::weakest_forbidding(class)?;
        let few = refute::smallest(self.operations, nodes, &versions.accesses, weakest, among)?;
        let indexes: Vec<u32> = few.iter().map(|node| nodes.operations[*node as usize]).collect();
        let keys = indexes
            .iter()
            .flat_map(|index| self.parsed.steps(*index as usize))
            .map(Step::key);
        let mut described = indexes.iter().map(|index| {
            let operation = &self.operations[*index as usize];
            let at = seconds(operation.invoked_ns);
            format!("{} ran {} at {at}", client(operation), self.label(*index))
        });
        let sentence = format!(
            "No order of these {} transactions explains what they read: {}. Anomaly: {}.",
            indexes.len(),
            described.join("; "),
            class.title()
        );
        Some(self.finding(class, keys, sentence, &indexes))
    }

    /// Returns a finding about the operations at `indexes`. It names a key if all of `keys` are the same.
    fn finding(
        &self,
        class: AnomalyClass,
        keys: impl IntoIterator<Item = u32>,
        sentence: String,
        indexes: &[u32],
    ) -> Finding {
        let key = keys.into_iter().all_equal_value().ok();
        let concerns = |index: &usize| self.parsed.steps(*index).iter().any(|step| Some(step.key()) == key);
        let from = (0..self.operations.len()).filter(|index| key.is_none() || concerns(index));
        Anomaly::new(class, indexes.iter().map(|index| *index as usize), sentence)
            .on(key.map(|key| self.parsed.keys[key as usize]))
            .proved(true)
            .finding(self.model.name(), self.events, from.count(), |id| self.draw(id as u32))
    }

    /// Returns the position of an operation among those of a finding.
    fn position(&self, finding: &Finding, index: u32) -> Option<usize> {
        let invoked = self.operations[index as usize].invoked;
        finding.operations.iter().position(|drawn| drawn.invoked == invoked)
    }

    fn draw(&self, index: u32) -> DrawnOperation {
        let operation = &self.operations[index as usize];
        let steps = self.parsed.steps(index as usize).iter();
        let recorded = |is_output| {
            Value::List(
                steps
                    .clone()
                    .map(|step| self.parsed.recorded(step, is_output))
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
            ..labelled(operation, self.label(index))
        }
    }

    /// Describes the steps for people, such as `append x 3, r y → [1 2]`.
    fn label(&self, index: u32) -> String {
        let mut steps = self.parsed.steps(index as usize).iter().map(|step| {
            let name = self.parsed.keys[step.key() as usize];
            match *step {
                Step::Write { value, .. } => format!("{} {name} {value}", self.parsed.kind.writes()),
                Step::Read { value: None, .. } => format!("r {name}"),
                Step::Read { value: Some(read), .. } => format!("r {name} → {read}"),
            }
        });
        steps.join(", ")
    }
}
