//! Turns recorded events into a judgement: pair, parse, split by key, search, re-check, shrink, explain.

use std::any::TypeId;
use std::collections::BTreeSet;
use std::time::Duration;

use itertools::Itertools;
use tribunal_history::operation::{PairError, pair};
use tribunal_history::{AnomalyClass, Ending, Event, Finding, Operation, Outcome, Seq};

use crate::budget::{Budget, Limit};
use crate::consistency::Consistency::{self, Invariant, Linearizable};
use crate::explain::{self, Facts, if_any};
use crate::linearizability::keys::by_parts;
use crate::linearizability::rounds::{Decision, Decisions, Engine, decide};
use crate::linearizability::{Entry, HardSpot, Partition, by_key};
use crate::minimise::minimise_erased;
use crate::online::{self, Follow};
use crate::sensitivity::{self, Sensitivity};
use crate::sort::sort_by_number;
use crate::spec::erased::{self, Reader, erase, reader};
use crate::spec::invariants::{self, Bank, CausalReverse, TotalQueue};
use crate::spec::{
    CasRegister, Counter, Erased, EtcdKv, FifoQueue, Kv, MultiRegister, Mutex, ParseOperation, Recorded,
    ReentrantMutex, Register, Set, Spec, UniqueIds, UnorderedQueue,
};
use crate::transactions::{self, Kind};
use crate::{leases, locks, requests, watches, weaker};

/// Limits and options of a judgement.
#[derive(Clone, Debug)]
pub struct Options {
    /// Maximum number of search steps for all partitions together; a step is one attempt to linearize an operation.
    pub steps: u64,
    /// Time limit for the search and for shrinking what it finds; `None` for no limit. At least one counterexample is
    /// shrunk for a twentieth of it, however long the search took.
    pub time: Option<Duration>,
    /// Memory limit of the search, in bytes, roughly.
    pub memory_bytes: u64,
    /// Maximum number of steps for shrinking one counterexample.
    pub minimise_steps: u64,
    /// Maximum number of counterexamples that are shrunk and explained.
    pub findings_max: usize,
    /// True if the history has every change since the store was created, so that a revision that no operation can have
    /// made is a violation. Otherwise such a revision leaves the verdict open. Only `etcd-kv` uses it.
    pub owns_store: bool,
    /// The model to judge by; `None` for the strongest that the specification knows.
    pub consistency: Option<Consistency>,
}

impl Default for Options {
    /// One minute, 4 GiB, and more steps than fit into a minute.
    fn default() -> Self {
        Self {
            steps: 10_000_000_000,
            time: Some(Duration::from_secs(60)),
            memory_bytes: 4 << 30,
            minimise_steps: 20_000_000,
            findings_max: 8,
            owns_store: false,
            consistency: None,
        }
    }
}

/// The verdict on a history, with its evidence.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Judgement {
    /// The outcome for the property that [`Judgement::consistency`] names.
    pub outcome: Outcome,
    /// The model that the history was judged by.
    pub consistency: Consistency,
    /// The specification that the history was judged by.
    pub specification: String,
    /// The number of objects, each judged by itself.
    pub partitions: usize,
    /// The number of recorded operations.
    pub operations: usize,
    /// The number of operations that ended ok and observed a value.
    pub reads: usize,
    /// The number of indeterminate operations.
    pub indeterminate: usize,
    /// The number of definite failures.
    pub failed: usize,
    /// The number of partitions whose linearization was replayed and found right.
    pub certificates_verified: usize,
    /// Search steps, including those for shrinking.
    pub steps: u64,
    /// The engines that decided.
    pub engine: String,
    /// A summary for people: the counts, or why the verdict is open and which limit to raise.
    pub detail: String,
    /// The findings, in the order in which they became complete; those without a narrow name come last.
    pub findings: Vec<Finding>,
}

impl From<Judgement> for Vec<Judgement> {
    fn from(only: Judgement) -> Self {
        vec![only]
    }
}

impl Judgement {
    /// Returns a judgement that passes and has only the counts of the operations.
    pub(crate) fn counted(specification: &str, consistency: Consistency, operations: &[Operation]) -> Self {
        let count = |ending| operations.iter().filter(|operation| operation.ending == ending).count();
        Self {
            outcome: Outcome::Pass,
            consistency,
            specification: specification.to_owned(),
            partitions: 1,
            operations: operations.len(),
            reads: 0,
            indeterminate: count(Ending::Info),
            failed: count(Ending::Fail),
            certificates_verified: 0,
            steps: operations.len() as u64,
            engine: String::new(),
            detail: String::new(),
            findings: Vec::new(),
        }
    }

    /// Describes the numbers of operations and keys.
    pub(crate) fn counts(&self) -> String {
        let keys = explain::keys(self.partitions);
        format!(
            "{} operations on {keys}, {} of them observed a value, {} indeterminate, {} failed",
            self.operations, self.reads, self.indeterminate, self.failed
        )
    }

    /// Sets the outcome, and puts its reason before the detail.
    pub(crate) fn conclude(&mut self, outcome: Outcome, why: &str) {
        self.outcome = outcome;
        self.detail = format!("{why}; {}", self.detail);
    }

    /// Records that two parts of the checker disagree.
    pub(crate) fn contradicted(&mut self, error: &str) {
        self.outcome = Outcome::Error;
        self.detail = format!("the checker contradicts itself, please report it: {error}");
    }

    /// Concludes from the findings of an engine that checked `reads` results. The detail is the sentence of the first
    /// finding, or `passed` if there is none.
    pub(crate) fn found(self, engine: &str, reads: usize, findings: Vec<Finding>, passed: String) -> Self {
        let (outcome, detail) = match findings.first() {
            Some(first) => (Outcome::Fail, first.sentence.clone()),
            None if reads == 0 => (Outcome::Vacuous, passed),
            None => (Outcome::Pass, passed),
        };
        Self {
            outcome,
            reads,
            engine: engine.to_owned(),
            detail,
            findings,
            ..self
        }
    }
}

/// Reasons why a history cannot be judged.
#[derive(Debug, thiserror::Error, PartialEq, Eq)]
pub enum JudgeError {
    /// No specification has this name.
    #[error("no specification is called {name:?}; there are: {known}")]
    NoSuchSpecification {
        /// The name.
        name: String,
        /// The names that exist.
        known: String,
    },
    /// The specification cannot be judged by this model.
    #[error("{specification} cannot be judged by the model {consistency}; it can be by: {known}")]
    NoSuchConsistency {
        /// The specification.
        specification: String,
        /// The model.
        consistency: String,
        /// The models that it can be judged by.
        known: String,
    },
    /// The events contradict each other.
    #[error(transparent)]
    Pair(#[from] PairError),
    /// The specification cannot read an operation.
    #[error(transparent)]
    Parse(#[from] ParseOperation),
}

impl JudgeError {
    /// Returns the event that is at fault, if there is one.
    pub fn event(&self) -> Option<Seq> {
        match self {
            Self::Pair(error) => Some(error.event()),
            Self::Parse(error) => Some(error.seq),
            Self::NoSuchSpecification { .. } | Self::NoSuchConsistency { .. } => None,
        }
    }
}

/// A specification that histories can be judged by.
#[derive(Clone, Copy, Debug)]
pub struct Specification {
    /// Its name.
    pub name: &'static str,
    /// A one-line summary.
    pub summary: &'static str,
    /// The default model: the strongest that the specification knows. An etcd history with reads marked serializable is
    /// judged by [`Consistency::SerializableReads`] instead.
    pub consistency: Consistency,
    pub(crate) judge: Judge,
    /// Creates the online checker, if the specification has one.
    pub(crate) follow: Option<fn() -> Box<dyn Follow>>,
    /// See [`sensitivity`](crate::sensitivity::sensitivity).
    pub(crate) sensitivity: Sense,
}

/// Judges a history.
type Judge = fn(&[Event], &Options) -> Result<Judgement, JudgeError>;

/// Injects a number of errors of each kind into a history, and reports which ones would have been detected.
type Sense = fn(&[Event], usize, &Options) -> Result<Option<Sensitivity>, JudgeError>;

/// Returns a specification that is neither followed online nor measured for sensitivity.
const fn offline(name: &'static str, summary: &'static str, consistency: Consistency, judge: Judge) -> Specification {
    Specification {
        name,
        summary,
        consistency,
        judge,
        follow: None,
        sensitivity: |_, _, _| Ok(None),
    }
}

const fn specification<S: Recorded>() -> Specification {
    Specification {
        follow: Some(online::searched::<S>),
        sensitivity: sensitivity::of::<S>,
        ..offline(S::NAME, S::SUMMARY, Linearizable, judge_as::<S>)
    }
}

const fn invariant<I: invariants::Invariant>() -> Specification {
    offline(I::NAME, I::SUMMARY, Invariant, invariants::judge::<I>)
}

/// All specifications, by name. A constant would be compiled again, with all that it names, wherever it is used.
static ALL: [Specification; 22] = [
    invariant::<Bank>(),
    Specification {
        follow: Some(online::zones::<CasRegister>),
        ..specification::<CasRegister>()
    },
    invariant::<CausalReverse>(),
    specification::<Counter>(),
    Specification {
        judge: crate::revisions::judge,
        sensitivity: sensitivity::of_etcd,
        ..specification::<EtcdKv>()
    },
    offline(
        requests::SPECIFICATION,
        requests::SUMMARY,
        Linearizable,
        requests::judge,
    ),
    Specification {
        follow: Some(online::fifo),
        ..specification::<FifoQueue>()
    },
    specification::<Kv>(),
    offline(leases::SPECIFICATION, leases::SUMMARY, Linearizable, leases::judge),
    Specification {
        name: transactions::LIST_APPEND,
        summary: "transactions that append to lists and read them",
        consistency: Consistency::StrictSerializable,
        judge: transactions::judge_lists,
        follow: None,
        sensitivity: |events, each, options| sensitivity::transactions::of(Kind::Lists, events, each, options),
    },
    offline(locks::SPECIFICATION, locks::SUMMARY, Invariant, locks::judge),
    offline(
        transactions::LONG_FORK,
        "transactions that write one register or read several, as of one snapshot each",
        Consistency::SnapshotIsolation,
        transactions::judge_long_fork,
    ),
    specification::<MultiRegister>(),
    specification::<Mutex>(),
    specification::<ReentrantMutex>(),
    Specification {
        follow: Some(online::zones::<Register>),
        ..specification::<Register>()
    },
    Specification {
        name: transactions::RW_REGISTER,
        summary: "transactions that write registers and read them",
        consistency: Consistency::StrictSerializable,
        judge: transactions::judge_registers,
        follow: None,
        sensitivity: |events, each, options| sensitivity::transactions::of(Kind::Registers, events, each, options),
    },
    Specification {
        follow: Some(online::set),
        ..specification::<Set>()
    },
    invariant::<TotalQueue>(),
    specification::<UniqueIds>(),
    specification::<UnorderedQueue>(),
    offline(watches::SPECIFICATION, watches::SUMMARY, Invariant, watches::judge),
];

/// Returns all specifications, by name.
pub fn specifications() -> &'static [Specification] {
    &ALL
}

/// Judges `events` by the specification with this name.
pub fn judge(specification: &str, events: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
    match specifications().iter().find(|known| known.name == specification) {
        Some(known) => (known.judge)(events, options),
        None => Err(JudgeError::NoSuchSpecification {
            name: specification.to_owned(),
            known: specifications().iter().map(|known| known.name).join(", "),
        }),
    }
}

/// Judges `events` by the specification `S`, which may be your own.
pub fn judge_as<S: Recorded>(events: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
    judge_by(reader::<S>(), events, options)
}

fn judge_by(reader: &dyn Reader, events: &[Event], options: &Options) -> Result<Judgement, JudgeError> {
    if let Some(model) = options.consistency.filter(|model| model.is_weaker()) {
        return weaker::judge(reader, model, events, options);
    }
    only(&Consistency::OF_OBJECTS, reader.name(), options)?;
    judge_paired(reader, events, &pair(events)?, options)
}

/// Judges linearizability, given the `operations` that were paired from `events`.
pub(crate) fn judge_paired(
    reader: &dyn Reader,
    events: &[Event],
    operations: &[Operation],
    options: &Options,
) -> Result<Judgement, JudgeError> {
    let clock = Budget::new(options.steps, options.time, options.memory_bytes);
    let judged = match COMPILED.iter().find(|(own, _)| own() == reader.specification()) {
        Some((_, decide)) => decide(operations, clock.clone())?,
        None => {
            let observes = |op: &erased::Op, ret: &erased::Ret| reader.observes(op, ret);
            Judged::new(&read(reader, operations)?, observes, clock.clone())
        }
    };
    let mut judgement = Judgement {
        partitions: judged.objects.len(),
        reads: judged.reads,
        steps: judged.steps,
        engine: judged.engines.iter().join(", "),
        ..Judgement::counted(reader.name(), Linearizable, operations)
    };
    let mut errors: Vec<String> = Vec::new();
    let mut open: Vec<String> = Vec::new();
    let mut illegal: Vec<&Object> = Vec::new();
    for object in &judged.objects {
        match &object.decision {
            // Only a replay makes this decision.
            Decision::Linearizable(_) => judgement.certificates_verified += 1,
            Decision::Refuted(error) => errors.push(format!("{}: {error}", object.name())),
            Decision::NotLinearizable => illegal.push(object),
            Decision::Unknown {
                limit,
                steps,
                hard_spot,
            } => open.push(object.undecided(reader, operations, *limit, *steps, hard_spot)),
        }
    }
    let shown = illegal.len().min(options.findings_max);
    for (index, object) in illegal.iter().take(shown).enumerate() {
        let time = match (options.time, clock.time_left()) {
            (Some(_), Some(Duration::ZERO)) if index > 0 => break,
            (Some(time), Some(left)) => (left / (shown - index) as u32).max(time / 20),
            _ => Duration::MAX,
        };
        let minimal = minimise_erased(&object.entries, options.minimise_steps, time);
        judgement.steps += minimal.steps;
        if minimal.proved_again == Some(false) {
            errors.push(format!(
                "{}: one search finds no order and another finds one for the same {} operations",
                object.name(),
                minimal.entries.len()
            ));
            continue;
        }
        judgement.findings.push(explain::explain(&Facts {
            events,
            operations,
            partition: &Partition::new(object.key.clone(), &object.entries),
            minimal: &minimal,
            reader,
        }));
    }
    // A finding with a narrow name says most, so it comes before those without one.
    sort_by_number(&mut judgement.findings, |finding| finding.time_ns);
    sort_by_number(&mut judgement.findings, |finding| {
        u64::from(finding.class == AnomalyClass::NotLinearizable)
    });
    conclude(&mut judgement, illegal.len(), &open, &errors);
    Ok(judgement)
}

/// The decisions on a history, before they are explained.
struct Judged {
    objects: Vec<Object>,
    /// Operations that ended ok and observed a value.
    reads: usize,
    engines: BTreeSet<Engine>,
    steps: u64,
}

struct Object {
    key: Option<String>,
    decision: Decision,
    /// Its operations in order of invocation; empty if the object is linearizable.
    entries: Vec<erased::Entry>,
}

/// Specifications with compiled code of their own for reading and deciding, since people have long histories of them:
/// by the common code, a million operations take 1.4 to 1.7 times as long.
static COMPILED: [(fn() -> TypeId, Decide); 3] = [
    (TypeId::of::<Register>, decide_as::<Register>),
    (TypeId::of::<CasRegister>, decide_as::<CasRegister>),
    (TypeId::of::<Kv>, decide_as::<Kv>),
];

type Decide = fn(&[Operation], Budget) -> Result<Judged, ParseOperation>;

fn decide_as<S: Recorded>(operations: &[Operation], budget: Budget) -> Result<Judged, ParseOperation> {
    Ok(Judged::new(&entries::<S>(operations)?, S::observes, budget))
}

impl Judged {
    /// Decides all partitions within `budget`, whose time began before the operations were read.
    fn new<S: Spec>(entries: &Entries<S>, observes: impl Fn(&S::Op, &S::Ret) -> bool, mut budget: Budget) -> Self {
        let partitions = entries.partitions();
        let Decisions { decisions, engines } = decide(&partitions, &mut budget);
        let reads = entries.done.iter().filter(|entry| {
            let ret = entry.ret.as_ref().filter(|_| entry.is_required());
            ret.is_some_and(|ret| observes(&entry.op, ret))
        });
        let objects = partitions
            .into_iter()
            .zip(decisions)
            .map(|(partition, decision)| Object {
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

/// Returns an error if the requested model is not one of `known`.
pub(crate) fn only(known: &[Consistency], specification: &str, options: &Options) -> Result<(), JudgeError> {
    match options.consistency.filter(|model| !known.contains(model)) {
        None => Ok(()),
        Some(other) => Err(JudgeError::NoSuchConsistency {
            specification: specification.to_owned(),
            consistency: other.to_string(),
            known: known.iter().map(|model| model.name()).join(", "),
        }),
    }
}

/// The operations of a history as a specification reads them.
#[derive(Clone, Debug, Default)]
pub struct Entries<S: Spec> {
    /// The operations that took effect or may have, in recorded order; an entry's id is the index of its operation.
    pub done: Vec<Entry<S>>,
    /// The keys of definite failures: their objects count, even if nothing happened to them.
    failed: BTreeSet<Option<String>>,
}

impl<S: Spec> Entries<S> {
    /// Returns the operations on each object, by key.
    pub fn partitions(&self) -> Vec<Partition<'_, S>> {
        let mut partitions = by_key(&self.done);
        let is_missing = |key: &&Option<String>| partitions.binary_search_by(|known| known.key.cmp(key)).is_err();
        let missing: Vec<_> = self.failed.iter().filter(is_missing).cloned().collect();
        if !missing.is_empty() {
            partitions.extend(missing.into_iter().map(|key| Partition::new(key, [])));
            partitions.sort_by(|one, other| one.key.cmp(&other.key));
        }
        partitions
    }
}

/// Reads the operations. Definite failures are read too, since a malformed one is still an error, and then left out.
pub fn entries<S: Recorded>(operations: &[Operation]) -> Result<Entries<S>, ParseOperation> {
    read_by(operations, &|operation| {
        let (op, ret) = S::parse(operation)?;
        Ok(Read {
            may_be_stale: S::may_be_stale(&op),
            follows: S::may_follow(operation),
            op,
            ret,
        })
    })
}

/// Reads the operations with the reader of any specification.
pub(crate) fn read(reader: &dyn Reader, operations: &[Operation]) -> Result<Entries<Erased>, ParseOperation> {
    read_by(operations, &|operation| {
        let (op, ret) = reader.parse(operation)?;
        Ok(Read {
            may_be_stale: reader.may_be_stale(&op),
            follows: reader.may_follow(operation),
            op,
            ret,
        })
    })
}

/// An operation as a specification reads it.
struct Read<S: Spec> {
    op: S::Op,
    ret: Option<S::Ret>,
    /// See [`Recorded::may_be_stale`].
    may_be_stale: bool,
    /// See [`Recorded::may_follow`].
    follows: Option<S::Op>,
}

fn read_by<S: Spec>(
    operations: &[Operation],
    read: &(impl Fn(&Operation) -> Result<Read<S>, ParseOperation> + Sync),
) -> Result<Entries<S>, ParseOperation> {
    let mut parts = by_parts(operations, |first, part| read_part(first, part, read)).into_iter();
    let mut all = parts.next().unwrap_or_else(|| Ok(Entries::default()))?;
    for part in parts {
        let mut part = part?;
        all.done.append(&mut part.done);
        all.failed.append(&mut part.failed);
    }
    Ok(all)
}

/// Reads a part of the operations, whose first one has the index `first`.
fn read_part<S: Spec>(
    first: usize,
    part: &[Operation],
    read: &impl Fn(&Operation) -> Result<Read<S>, ParseOperation>,
) -> Result<Entries<S>, ParseOperation> {
    let mut entries = Vec::with_capacity(part.len());
    let mut failed = BTreeSet::new();
    for (id, operation) in (first..).zip(part) {
        let read = read(operation)?;
        if operation.ending == Ending::Fail {
            failed.insert(S::partition(&read.op).map(str::to_owned));
            continue;
        }
        let end = operation.completed.filter(|_| operation.ending == Ending::Ok);
        entries.push(Entry {
            id,
            op: read.op,
            ret: read.ret,
            call: if read.may_be_stale { 0 } else { operation.invoked.0 },
            end: end.map(|seq| seq.0),
        });
        entries.extend(read.follows.map(|op| Entry::indeterminate(id, op, operation.invoked.0)));
    }
    Ok(Entries { done: entries, failed })
}

impl Object {
    fn name(&self) -> &str {
        self.key.as_deref().unwrap_or("the object")
    }

    /// Describes why the object is undecided: the hard spot, the steps spent, and the limit to raise.
    fn undecided(
        &self,
        reader: &dyn Reader,
        operations: &[Operation],
        limit: Option<Limit>,
        steps: u64,
        hard_spot: &HardSpot,
    ) -> String {
        let key = self.name();
        let Some(limit) = limit else {
            return format!("{key} was not decided, since another key is violated already");
        };
        let raise = limit.flag();
        if steps == 0 {
            return format!("{key} was not looked at: raise {raise}");
        }
        let index = hard_spot.blocked.map(|entry| {
            let operation = &operations[self.entries[entry as usize].id];
            let time = explain::seconds(operation.completed_ns.unwrap_or(operation.invoked_ns));
            format!(
                " at {time}, where {} ends with {} operations open and {} indeterminate",
                reader.label(operation),
                hard_spot.open,
                hard_spot.in_doubt
            )
        });
        format!(
            "{key} is undecided after {steps} steps{}: raise {raise}",
            index.unwrap_or_default()
        )
    }
}

/// The reason why a history of objects proves nothing.
pub(crate) const NOTHING_OBSERVED: &str = "no operation observed a value, so nothing could have been wrong";

/// Sets the outcome and the detail. A violation outweighs an error of the checker, which outweighs everything else.
fn conclude(judgement: &mut Judgement, illegal: usize, open: &[String], errors: &[String]) {
    let (keys, verified) = (explain::keys(judgement.partitions), judgement.certificates_verified);
    judgement.detail = judgement.counts();
    if !judgement.findings.is_empty() {
        let name = |finding: &Finding| {
            let key = finding.key.as_deref().unwrap_or("the object");
            match finding.class {
                AnomalyClass::NotLinearizable => key.to_owned(),
                class => format!("{key} ({})", class.title()),
            }
        };
        let named = judgement.findings.iter().map(name).join(", ");
        let more = if_any(illegal - judgement.findings.len(), |n| format!(" and {n} more"));
        let left = if_any(open.len(), |n| format!(", {n} not decided"));
        let why = format!("no legal order for {named}{more}; {verified} of {keys} have one{left}");
        judgement.conclude(Outcome::Fail, &why);
    } else if !errors.is_empty() {
        judgement.contradicted(&errors.join("; "));
    } else if illegal > 0 {
        judgement.conclude(Outcome::Fail, &format!("no legal order for {illegal} of {keys}"));
    } else if !open.is_empty() {
        const SHOWN: usize = 3;
        let more = if_any(open.len().saturating_sub(SHOWN), |n| format!("; and {n} more"));
        judgement.conclude(Outcome::Unknown, &(open.iter().take(SHOWN).join("; ") + &more));
    } else if judgement.reads == 0 {
        judgement.conclude(Outcome::Vacuous, NOTHING_OBSERVED);
    } else {
        judgement.detail += &format!("; {verified} linearizations replayed");
    }
}
