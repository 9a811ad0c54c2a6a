//! Checks a history of objects for linearizability: split by key, search, re-check, shrink, explain.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::time::Duration;

use itertools::Itertools;
use tribunal_history::operation::pair;
use tribunal_history::text::{Part, grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{AnomalyClass, Event, Finding, Operation, Outcome, Text, text};

use crate::consistency::Consistency::{self, Linearizable};
use crate::engines::entries::{Entries, entries, parse_erased_entries};
use crate::engines::linearizability::rounds::{Decision, Decisions, Engine, decide};
use crate::engines::linearizability::{HardSpot, Partition};
use crate::explanations::explain::{self, ErasedCase, phrase_if_nonzero};
use crate::explanations::minimise::{Minimal, minimise_erased, violation_end};
use crate::guarantees::weaker;
use crate::spec::erased::{self, Reader, erase};
use crate::spec::{CasRegister, Erased, Kv, ParseOperation, Recorded, Register, Spec};
use crate::support::budget::{Budget, Limit};
use crate::support::sort::sort_by_number;
use crate::verdict::{CheckError, HistoryVerdict, NOTHING_OBSERVED, Options, ensure_supported_model, format_key_count};

/// Steps for finding the time of an object's violation, which takes a binary search over its prefixes. They are added to
/// the steps for shrinking, so that a long object is reduced as far as a short one.
const ORDERING_STEPS_PER_OPERATION: u64 = 300;

/// Checks a history of objects against linearizability or a weaker model.
pub(crate) fn check_objects(
    reader: &dyn Reader,
    events: &[Event],
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    if let Some(model) = options.consistency.filter(|model| model.is_weaker()) {
        return weaker::check_weak_model(reader, model, events, options);
    }
    ensure_supported_model(&Consistency::OF_OBJECTS, reader.name(), options)?;
    check_paired_operations(reader, events, &pair(events)?, options)
}

/// Checks linearizability, given the `operations` that were paired from `events`.
pub(crate) fn check_paired_operations(
    reader: &dyn Reader,
    events: &[Event],
    operations: &[Operation],
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let clock = Budget::new(options.steps, options.time, options.memory_bytes);
    check_within_budget(reader, events, operations, options, clock)
}

/// Like [`check_paired_operations`], with `clock` in place of the limits of the search in `options`.
pub(crate) fn check_within_budget(
    reader: &dyn Reader,
    events: &[Event],
    operations: &[Operation],
    options: &Options,
    clock: Budget,
) -> Result<HistoryVerdict, CheckError> {
    let checked = match COMPILED.iter().find(|(own, _)| own() == reader.specification()) {
        Some((_, decide)) => decide(operations, clock.clone())?,
        None => {
            let observes = |op: &erased::Op, ret: &erased::Ret| reader.observes(op, ret);
            ObjectDecisions::new(
                &parse_erased_entries(reader, operations)?,
                observes,
                decide,
                clock.clone(),
            )
        }
    };

    let mut verdict = verdict_with_findings(reader, events, operations, options, &checked, &clock, &minimise_erased);
    weaker::ties::check_client_order(reader, events, operations, &clock, &mut verdict)?;
    Ok(verdict)
}

/// Shrinks the operations on one object that is not linearizable, within a number of steps and a time limit.
pub(crate) type MinimiseFn<'a> = dyn Fn(&[erased::Entry], u64, Duration) -> Minimal<Erased> + 'a;

/// Turns decisions into a verdict, with a finding for each object that is not linearizable.
pub(crate) fn verdict_with_findings(
    reader: &dyn Reader,
    events: &[Event],
    operations: &[Operation],
    options: &Options,
    checked: &ObjectDecisions,
    clock: &Budget,
    minimise: &MinimiseFn<'_>,
) -> HistoryVerdict {
    let mut verdict = HistoryVerdict {
        partitions: checked.objects.len(),
        reads: checked.reads,
        steps: checked.steps,
        engine: checked.engines.iter().join(", "),
        ..HistoryVerdict::from_counts(reader.name(), Linearizable, operations)
    };
    let mut errors: Vec<String> = Vec::new();
    let mut open: Vec<Text> = Vec::new();
    let mut illegal: Vec<&ObjectDecision> = Vec::new();
    for object in &checked.objects {
        match &object.decision {
            // Only a replay makes this decision.
            Decision::Linearizable(_) => verdict.certificates_verified += 1,
            Decision::Refuted(error) => errors.push(format!("{}: {error}", object.name())),
            Decision::NotLinearizable => illegal.push(object),
            Decision::Unknown {
                limit,
                steps,
                hard_spot,
            } => open.push(object.describe_undecided(reader, operations, *limit, *steps, hard_spot)),
        }
    }
    let shown = illegal.len().min(options.findings_max);
    if (1..illegal.len()).contains(&shown) {
        // The earliest violation may have caused the others, so the limit must not drop it.
        let share = options.minimise_steps / illegal.len() as u64;
        illegal.sort_by_cached_key(|object| {
            let steps = share.saturating_add(ORDERING_STEPS_PER_OPERATION * object.entries.len() as u64);
            let has_time = clock.time_left() != Some(Duration::ZERO);
            has_time
                .then(|| violation_end(&object.entries, steps))
                .flatten()
                .unwrap_or(u64::MAX)
        });
    }
    for (index, object) in illegal.iter().take(shown).enumerate() {
        let time = match (options.time, clock.time_left()) {
            (Some(_), Some(Duration::ZERO)) if index > 0 => break,
            (Some(time), Some(left)) => (left / (shown - index) as u32).max(time / 20),
            _ => Duration::MAX,
        };
        let steps = options.minimise_steps;
        let steps = steps.saturating_add(steps.min(ORDERING_STEPS_PER_OPERATION) * object.entries.len() as u64);
        let minimal = minimise(&object.entries, steps, time);
        verdict.steps += minimal.steps;
        if minimal.proved_again == Some(false) {
            errors.push(format!(
                "{}: two search algorithms disagree about the same {} operations",
                object.name(),
                minimal.entries.len()
            ));
            continue;
        }
        verdict.findings.push(explain::explain_counterexample(&ErasedCase {
            events,
            operations,
            partition: &Partition::new(object.key.clone(), &object.entries),
            minimal: &minimal,
            reader,
        }));
    }
    sort_by_number(&mut verdict.findings, |finding| finding.time_ns);
    set_outcome_and_detail(&mut verdict, illegal.len(), &open, &errors);
    verdict
}

/// The decisions on a history, before they are explained.
pub(crate) struct ObjectDecisions {
    objects: Vec<ObjectDecision>,
    /// Operations that succeeded and observed a value.
    reads: usize,
    engines: BTreeSet<Engine>,
    steps: u64,
}

struct ObjectDecision {
    key: Option<String>,
    decision: Decision,
    /// Its operations in order of invocation; empty if the object is linearizable.
    entries: Vec<erased::Entry>,
}

/// Specifications with compiled code of their own for reading and deciding, since people have long histories of them:
/// by the common code, a million operations take 1.4 to 1.7 times as long.
static COMPILED: [(fn() -> TypeId, DecideFn); 3] = [
    (TypeId::of::<Register>, decide_as::<Register>),
    (TypeId::of::<CasRegister>, decide_as::<CasRegister>),
    (TypeId::of::<Kv>, decide_as::<Kv>),
];

type DecideFn = fn(&[Operation], Budget) -> Result<ObjectDecisions, ParseOperation>;

fn decide_as<S: Recorded>(operations: &[Operation], budget: Budget) -> Result<ObjectDecisions, ParseOperation> {
    Ok(ObjectDecisions::new(
        &entries::<S>(operations)?,
        S::observes,
        decide,
        budget,
    ))
}

impl ObjectDecisions {
    /// Decides all partitions within `budget`, whose time began before the operations were read.
    pub(crate) fn new<S: Spec>(
        entries: &Entries<S>,
        observes: impl Fn(&S::Op, &S::Ret) -> bool,
        decide: impl FnOnce(&[Partition<'_, S>], &mut Budget) -> Decisions,
        mut budget: Budget,
    ) -> Self {
        let partitions = entries.partitions();
        let Decisions { decisions, engines } = decide(&partitions, &mut budget);
        let reads = entries.done.iter().filter(|entry| {
            let ret = entry.ret.as_ref().filter(|_| entry.is_required());
            ret.is_some_and(|ret| observes(&entry.op, ret))
        });
        let objects = partitions
            .into_iter()
            .zip(decisions)
            .map(|(partition, decision)| ObjectDecision {
                key: partition.key,
                entries: match decision {
                    Decision::Linearizable(_) => Vec::new(),
                    _ => partition.entries.into_iter().map(erase).collect(),
                },
                decision,
            });
        Self {
            reads: reads.count(),
            objects: objects.collect(),
            engines,
            steps: budget.steps_used(),
        }
    }
}

impl ObjectDecision {
    fn name(&self) -> &str {
        self.key.as_deref().unwrap_or("the object")
    }

    /// Describes why the object is undecided: the hard spot, the steps spent, and the limit to raise.
    fn describe_undecided(
        &self,
        reader: &dyn Reader,
        operations: &[Operation],
        limit: Option<Limit>,
        steps: u64,
        hard_spot: &HardSpot,
    ) -> Text {
        let key = Text::data(self.name());
        let Some(limit) = limit else {
            return text!("{key} was skipped because another key already has a violation");
        };
        let raise = Text::of_part(Part::Limit(limit.field()), limit.flag().to_owned());
        if steps == 0 {
            return text!("{key} was not checked: raise {raise}");
        }
        let index = hard_spot.blocked.map(|entry| {
            let operation = &operations[self.entries[entry as usize].id];
            let time = moment(operation.completed_ns.unwrap_or(operation.invoked_ns));
            text!(
                " (stuck at {time} on {}, with {} and {} indeterminate)",
                reader.label(operation),
                plural(hard_spot.open, "concurrent operation"),
                grouped(hard_spot.in_doubt)
            )
        });
        text!(
            "{key} is undecided after {}{}: raise {raise}",
            plural(steps, "step"),
            index.unwrap_or_default()
        )
    }
}

/// Sets the outcome and the detail. A violation outweighs an error of the checker, which outweighs everything else.
fn set_outcome_and_detail(verdict: &mut HistoryVerdict, illegal: usize, open: &[Text], errors: &[String]) {
    let verified = verdict.certificates_verified;
    let violated = match (illegal, verdict.partitions) {
        (_, 1) => "the history is not linearizable".to_owned(),
        (1, all) => format!("1 of {} is not linearizable", format_key_count(all)),
        (_, all) => format!("{} of {} are not linearizable", grouped(illegal), format_key_count(all)),
    };
    verdict.detail = verdict.describe_counts();
    if !verdict.findings.is_empty() {
        let key = |finding: &Finding| finding.key.clone();
        // If some keys are only counted, those without a known anomaly are counted too.
        let is_known = |finding: &&Finding| finding.class != AnomalyClass::NotLinearizable;
        let only_known = illegal > verdict.findings.len() && verdict.findings.iter().any(|one| is_known(&one));
        let listed = verdict.findings.iter().filter(|one| !only_known || is_known(one));
        let unlisted = illegal - listed.clone().count();
        let by_class = listed.chunk_by(|finding| finding.class);
        let named = by_class.into_iter().map(|(class, findings)| {
            let keys = findings.filter_map(key).map(Text::data).join(", ");
            match class {
                AnomalyClass::NotLinearizable => keys,
                class if keys.is_empty() => class.title().to_owned(),
                class => format!("{keys} ({})", class.title()),
            }
        });
        let separator = if unlisted > 0 { ", " } else { " and " };
        let named = named.filter(|named| !named.is_empty()).join(separator);
        let named = phrase_if_nonzero(named.len(), |_| format!(": {named}"));
        let more = phrase_if_nonzero(unlisted, |n| format!(" and {} more", grouped(n)));
        let left = phrase_if_nonzero(open.len(), |n| format!("; {} undecided", grouped(n)));
        verdict.set_outcome(Outcome::Fail, &format!("{violated}{named}{more}{left}"));
    } else if !errors.is_empty() {
        verdict.record_internal_disagreement(&errors.join("; "));
    } else if illegal > 0 {
        verdict.set_outcome(Outcome::Fail, &violated);
    } else if !open.is_empty() {
        const SHOWN: usize = 3;
        let more = phrase_if_nonzero(open.len().saturating_sub(SHOWN), |n| format!("; and {n} more"));
        verdict.set_outcome(Outcome::Unknown, &(Text::join(open.iter().take(SHOWN), "; ") + more));
    } else if verdict.reads == 0 {
        verdict.set_outcome(Outcome::Vacuous, NOTHING_OBSERVED);
    } else {
        verdict.detail += &format!(
            "; {verified} verified by replay",
            verified = plural(verified, "linearization")
        );
    }
}
