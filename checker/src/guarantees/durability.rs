//! Checks that acknowledged writes are present at the end of a run, whatever the consistency model.
//!
//! Weak models accept a history that loses writes: a serializable store may order every later read before them. So the
//! final reads of a run, which go through each node after all faults were healed, are compared with the writes that were
//! acknowledged before the heal. A write is lost only if *no* node returns it, so a replica that lags is not accused.
//! Neither is a store that has acknowledged no write since the heal, because it may not have replayed its log.
//!
//! | specification | a write is lost if |
//! |---|---|
//! | `set`, `list-append` | no final read has its element |
//! | `register` | every final read is empty, or returns a value that a client had seen and then overwritten |
//! | `rw-register` | every final read is empty, or returns a value that a transaction had read and then overwritten |
//! | `counter` | every final read is less than the acknowledged additions allow |
//! | `bank` | no final read is within what the acknowledged and the indeterminate transfers allow |
//!
//! `total-queue` uses its own drain to find lost values, and the checks of eventual consistency have their own rules.

use std::collections::{BTreeMap, HashMap, HashSet};

use itertools::Itertools as _;
use tribunal_history::operation::pair;
use tribunal_history::text::{grouped, plural};
use tribunal_history::time::moment;
use tribunal_history::{
    AnomalyClass, Ending, Event, Finding, Operation, Outcome, Phase, Property, PropertyClass, Seq, Text, Value,
    format_short, text,
};

use crate::explanations::explain::recovery::has_failed_to_recover;
use crate::explanations::explain::{Anomaly, describe_client, labelled};
use crate::guarantees::invariants::bank::for_each_balance;
use crate::spec::fields::{self, abbreviate_value};

/// The id of the property.
pub const ID: &str = "durability";

/// Maximum number of findings. Each is about another key.
const FINDINGS_MAX: usize = 3;

/// The result of [`check`].
#[derive(Clone, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub struct Durability {
    /// The property. It is vacuous if the final reads cover no acknowledged write.
    pub property: Property,
    /// The number of acknowledged writes that the final reads had to show.
    pub witnesses: usize,
    /// The first lost writes.
    pub findings: Vec<Finding>,
}

/// Checks a history by the rule for its specification. Returns `None` if there is no such rule, if the history has no
/// successful final read, or if every written register also has a delete.
pub fn check(specification: &str, events: &[Event]) -> Option<Durability> {
    let rule = loss_finder_for(specification)?;
    let phases = RunPhases::from_events(events)?;
    let operations = pair(events).ok()?;
    let LostWrites {
        due,
        unchecked,
        lost,
        mut shown,
    } = rule(&operations, phases)?;
    let is_down = !shown.is_empty() && has_failed_to_recover(events, &operations);
    if is_down {
        shown.clear();
    }

    let (verdict, detail) = match (due, shown.first()) {
        _ if is_down => (
            Outcome::Vacuous,
            "the final reads lack writes, but the store had not recovered; fix its outage first".to_owned(),
        ),
        (0, _) if unchecked == 0 => (Outcome::Vacuous, "no write was acknowledged".to_owned()),
        (0, _) => (
            Outcome::Vacuous,
            "no key with an acknowledged write has a final read".to_owned(),
        ),
        (_, None) => (
            Outcome::Pass,
            format!(
                "the final reads reflect every acknowledged write {scope}{limit}",
                scope = match unchecked {
                    0 => format!("({})", grouped(due)),
                    _ => format!("that they can show ({} of {})", grouped(due), grouped(due + unchecked)),
                },
                limit = match specification {
                    "register" | "rw-register" => ", if real-time order between clients is ignored",
                    _ => "",
                }
            ),
        ),
        (_, Some(first)) if first.class != AnomalyClass::LostWrite => (
            Outcome::Fail,
            format!(
                "the final reads are inconsistent with the {due}",
                due = plural(due, "acknowledged write")
            ),
        ),
        _ => (
            Outcome::Fail,
            format!(
                "at least {lost} of {due} lost",
                lost = grouped(lost),
                due = plural(due, "acknowledged write")
            ),
        ),
    };
    shown.sort_by_key(|anomaly| (anomaly.end(&operations), anomaly.shown.first().copied()));
    let findings = shown.into_iter().take(FINDINGS_MAX).map(|anomaly| {
        let draw = |index: usize| labelled(&operations[index], operation_label(&operations[index]));
        anomaly
            .with_confirmation(true)
            .into_finding(ID, events, operations.len(), draw)
    });
    Some(Durability {
        witnesses: due,
        findings: findings.collect(),
        property: Property {
            id: ID.to_owned(),
            title: "Acknowledged writes are present at the end".to_owned(),
            class: PropertyClass::Safety,
            verdict,
            detail,
        },
    })
}

/// Returns true if finding lost writes is the purpose of the specification itself, so that it needs no rule here.
pub fn is_part_of(specification: &str) -> bool {
    specification.starts_with("eventual-") || specification == "total-queue"
}

/// Returns true if [`check`] would fail on these operations, which may differ from those in `events`.
pub(crate) fn is_violated(specification: &str, events: &[Event], operations: &[Operation]) -> bool {
    let losses = || loss_finder_for(specification)?(operations, RunPhases::from_events(events)?);
    losses().is_some_and(|losses| !losses.shown.is_empty())
}

/// Finds the lost writes. Returns `None` if the history lacks the reads that this takes.
type LossFinder = fn(&[Operation], RunPhases) -> Option<LostWrites>;

fn loss_finder_for(specification: &str) -> Option<LossFinder> {
    Some(match specification {
        "bank" => find_lost_transfers,
        "counter" => find_lost_additions,
        "list-append" | "set" => find_lost_elements,
        "register" => find_lost_register_writes,
        "rw-register" => find_lost_transactional_writes,
        _ => return None,
    })
}

/// The phases of a run that matter here.
#[derive(Clone, Copy)]
struct RunPhases {
    heal: Seq,
    final_reads: Seq,
}

impl RunPhases {
    fn from_events(events: &[Event]) -> Option<Self> {
        let begin = |wanted: &dyn Fn(Phase) -> bool| {
            events.iter().find_map(|event| match event {
                Event::Phase(event) if wanted(event.phase) => Some(event.seq),
                _ => None,
            })
        };
        Some(Self {
            final_reads: begin(&|phase| phase == Phase::FinalReads)?,
            heal: begin(&|phase| phase >= Phase::Heal)?,
        })
    }

    /// Returns true if the final reads must show the effect of an operation.
    fn must_be_in_final_reads(self, operation: &Operation) -> bool {
        operation.ending == Ending::Ok && operation.completed < Some(self.heal)
    }

    /// Returns the successful final reads with their indexes.
    fn final_reads(self, operations: &[Operation]) -> impl Iterator<Item = (usize, &Operation)> {
        let is_final =
            move |operation: &Operation| operation.ending == Ending::Ok && operation.invoked > self.final_reads;
        operations.iter().enumerate().filter(move |(_, read)| is_final(read))
    }
}

/// The lost writes of a history.
#[derive(Default)]
struct LostWrites {
    /// The number of writes that must be present.
    due: usize,
    /// The number of further acknowledged writes, whose keys have no final read, or a delete.
    unchecked: usize,
    /// A lower bound on the number of lost writes.
    lost: usize,
    /// One example for each key.
    shown: Vec<Anomaly>,
}

/// Checks sets and lists.
fn find_lost_elements(operations: &[Operation], phases: RunPhases) -> Option<LostWrites> {
    // For each key: its last final read, and the elements that any final read shows.
    let mut present: HashMap<&Value, (usize, HashSet<&Value>)> = HashMap::new();
    for (index, read) in phases.final_reads(operations) {
        for (key, list) in element_accesses(read, false) {
            let (last, elements) = present.entry(key).or_default();
            *last = index;
            elements.extend(list.as_elements().unwrap_or_default());
        }
    }
    let mut losses = LostWrites::default();
    let mut reported = HashSet::new();
    for (index, write) in operations
        .iter()
        .enumerate()
        .filter(|(_, write)| phases.must_be_in_final_reads(write))
    {
        for (key, element) in element_accesses(write, true) {
            let Some((read, elements)) = present.get(key) else {
                losses.unchecked += 1;
                continue;
            };
            losses.due += 1;
            if elements.contains(element) {
                continue;
            }
            losses.lost += 1;
            if reported.insert(key) {
                let object = if key.is_null() {
                    "the set".to_owned()
                } else {
                    key.to_string()
                };
                let sentence = text!(
                    "The element {element} was added to {object} by {}, but no node returned it at the end of \
                     the run. This is a lost write.",
                    describe_acknowledgement(write)
                );
                let anomaly = Anomaly::new(AnomalyClass::LostWrite, [index, *read], sentence);
                losses
                    .shown
                    .push(anomaly.with_key(Some(key).filter(|key| !key.is_null())));
            }
        }
    }
    (!present.is_empty()).then_some(losses)
}

/// Returns the keys that an operation writes or reads, each with the element that is added or the list that is read.
fn element_accesses(operation: &Operation, writes: bool) -> Vec<(&Value, &Value)> {
    let key = operation.input.get("key").unwrap_or(&Value::Null);
    match (operation.function.as_str(), writes) {
        ("add", true) => Vec::from_iter(operation.input.get("value").map(|element| (key, element))),
        ("read", false) => vec![(key, &operation.output)],
        ("txn", _) => {
            let steps = fields::transaction_steps(if writes { &operation.input } else { &operation.output });
            let steps = steps.unwrap_or_default().iter().filter_map(fields::split_step);
            let steps = steps.filter(|(function, ..)| (*function != "r") == writes);
            steps.map(|(_, key, value)| (key, value)).collect()
        }
        _ => Vec::new(),
    }
}

/// Checks registers. Real time does not order the writes of different clients under every model, so a write counts as
/// newer only than the value that its own client had seen.
fn find_lost_register_writes(operations: &[Operation], phases: RunPhases) -> Option<LostWrites> {
    let mut by_key: BTreeMap<&str, Vec<(usize, &Operation)>> = BTreeMap::new();
    for (index, read) in phases.final_reads(operations) {
        by_key
            .entry(fields::operation_key(read))
            .or_default()
            .push((index, read));
    }
    if by_key.is_empty() {
        return None;
    }

    // A delete can explain an empty final read, whenever it was sent.
    let mut has_deletes = false;
    for operation in operations {
        if matches!(operation.function.as_str(), "delete" | "remove") {
            has_deletes |= by_key.remove(fields::operation_key(operation)).is_some();
        }
    }

    let mut losses = LostWrites::default();
    let mut last_seen = HashMap::new();
    let mut overwritten_by: HashMap<(&str, &Value), usize> = HashMap::new();
    for (index, operation) in operations.iter().enumerate() {
        let key = fields::operation_key(operation);
        if !phases.must_be_in_final_reads(operation) {
            continue;
        }
        let has_written = operation.output.get("swapped").and_then(Value::as_bool) != Some(false);
        let written = operation.input.get("value").filter(|_| has_written);
        let Some(seen) = written.or((operation.function == "read").then_some(&operation.output)) else {
            continue;
        };
        let before = last_seen.insert((operation.process, key), seen);
        if written.is_some() && !by_key.contains_key(key) {
            losses.unchecked += 1;
        } else if written.is_some() {
            losses.due += 1;
            let older = [Some(&Value::Null), before, operation.input.get("expect")];
            // A value that is written twice does not replace itself.
            let older = older.into_iter().flatten().filter(|older| *older != seen);
            overwritten_by.extend(older.map(|older| ((key, older), index)));
        }
    }

    for (key, reads) in &by_key {
        let newer = |(index, read): &(usize, &Operation)| Some((*overwritten_by.get(&(*key, &read.output))?, *index));
        let stale: Option<Vec<(usize, usize)>> = reads.iter().map(newer).collect();
        let Some((write, read)) = stale.into_iter().flatten().max() else {
            continue;
        };
        let written = operations[write].input.get("value").unwrap_or(&Value::Null);
        let sentence = describe_lost_value(key, written, &operations[write], &operations[read].output);
        losses.lost += 1;
        let anomaly = Anomaly::new(AnomalyClass::LostWrite, [write, read], sentence);
        losses.shown.push(anomaly.with_key(Some(key)));
    }

    // If deletes leave no write to check, the rule does not apply. That is no gap in the test.
    let applies = !has_deletes || losses.due > 0 || losses.unchecked == 0;
    applies.then_some(losses)
}

/// Checks the registers of transactions. Most isolation levels do not even order the transactions of one client, so a
/// write counts as newer only than what its own transaction had seen.
fn find_lost_transactional_writes(operations: &[Operation], phases: RunPhases) -> Option<LostWrites> {
    let mut final_values: BTreeMap<&Value, Vec<(usize, &Value)>> = BTreeMap::new();
    for (index, read) in phases.final_reads(operations) {
        for (key, value) in element_accesses(read, false) {
            final_values.entry(key).or_default().push((index, value));
        }
    }

    // A value that no transaction wrote is not an older one. The check of the model explains such a read.
    let attempted: HashSet<_> = operations.iter().flat_map(|txn| element_accesses(txn, true)).collect();

    let mut losses = LostWrites::default();
    let mut overwritten_by = HashMap::new();
    let transactions = operations.iter().enumerate();
    for (index, txn) in transactions.filter(|(_, txn)| phases.must_be_in_final_reads(txn)) {
        let mut last_seen = HashMap::new();
        let steps = fields::transaction_steps(&txn.output).unwrap_or_default();
        for (function, key, value) in steps.iter().filter_map(fields::split_step) {
            let before = last_seen
                .insert(key, value)
                .filter(|seen| attempted.contains(&(key, *seen)));
            if function != "r" && !final_values.contains_key(key) {
                losses.unchecked += 1;
            } else if function != "r" {
                losses.due += 1;
                let older = before.into_iter().chain([&Value::Null]).filter(|older| *older != value);
                overwritten_by.extend(older.map(|older| ((key, older), (index, value))));
            }
        }
    }

    for (&key, reads) in &final_values {
        let stale = reads
            .iter()
            .map(|&(read, held)| Some((*overwritten_by.get(&(key, held))?, read, held)));
        let stale: Option<Vec<_>> = stale.collect();
        if let Some(((write, written), read, held)) = stale.into_iter().flatten().max() {
            let sentence = describe_lost_value(&key.to_string(), written, &operations[write], held);
            losses.lost += 1;
            let anomaly = Anomaly::new(AnomalyClass::LostWrite, [write, read], sentence);
            losses.shown.push(anomaly.with_key(Some(key)));
        }
    }
    (!final_values.is_empty()).then_some(losses)
}

fn describe_lost_value(key: &str, written: &Value, write: &Operation, held: &Value) -> Text {
    let key = Text::data(key);
    let held = match held {
        Value::Null => "had no value".into(),
        value => text!("held the older value {value}"),
    };
    text!(
        "The value {written} was written to {key} by {}, but at the end of the run {key} {held}, and no node \
         returned a newer one. This is a lost write.",
        describe_acknowledgement(write)
    )
}

/// Checks a counter.
fn find_lost_additions(operations: &[Operation], phases: RunPhases) -> Option<LostWrites> {
    let sums = phases.final_reads(operations);
    let (sum, read) = sums.map(|(at, read)| (read.output.as_int().unwrap_or(0), at)).max()?;
    let mut losses = LostWrites::default();
    let mut least = 0_i128;
    let mut largest = 1;
    let mut last = read;
    for (index, add) in operations.iter().enumerate() {
        let Some(delta) = add.input.get("value").and_then(Value::as_int) else {
            continue;
        };
        if phases.must_be_in_final_reads(add) {
            losses.due += 1;
            least += i128::from(delta);
            largest = largest.max(delta.unsigned_abs());
            last = index;
        } else if add.ending != Ending::Fail {
            least += i128::from(delta.min(0));
        }
    }
    if let Ok(missing @ 1..) = u128::try_from(least - i128::from(sum)) {
        losses.lost = usize::try_from(missing.div_ceil(largest.into())).unwrap_or(usize::MAX);
        let sentence = format!(
            "The acknowledged increments add up to {least}, but no node returned more than {sum} at the end of \
             the run. This is a lost write."
        );
        losses
            .shown
            .push(Anomaly::new(AnomalyClass::LostWrite, [last, read], sentence));
    }
    Some(losses)
}

/// Checks accounts against the balances that were read before the first transfer.
fn find_lost_transfers(operations: &[Operation], phases: RunPhases) -> Option<LostWrites> {
    let transfers: Vec<Transfer> = operations
        .iter()
        .filter_map(|one| Transfer::from_operation(one, phases))
        .collect();
    let first = operations.iter().find(|operation| operation.function == "transfer");
    let is_opening = |read: &&Operation| {
        read.ending == Ending::Ok
            && read.function == "read"
            && first.is_none_or(|first| read.completed < Some(first.invoked))
    };
    let opening = parse_balances(operations.iter().find(is_opening)?)?;
    let accounts = transfers.iter().flat_map(|transfer| [&transfer.from, &transfer.to]);
    let accounts: Vec<&String> = accounts.sorted().dedup().take(ACCOUNTS_MAX).collect();
    // Each account alone, and all from each one on: the workload moves money toward the later accounts, so that losses
    // add up instead of canceling out.
    let groups = (0..accounts.len()).flat_map(|at| [&accounts[at..=at], &accounts[at..]]);
    let groups: Vec<_> = groups
        .map(|group| (group, AccountInflow::from_transfers(group, &transfers)))
        .collect();
    let mut losses = LostWrites {
        due: transfers.iter().filter(|transfer| transfer.is_due).count(),
        ..LostWrites::default()
    };
    let mut shown = None;
    for (index, read) in phases.final_reads(operations) {
        let closing = parse_balances(read)?;
        let excesses = groups.iter().map(|(group, inflow)| {
            let sum =
                |balances: &BTreeMap<String, i128>| group.iter().filter_map(|name| balances.get(*name)).sum::<i128>();
            let gain = sum(&closing) - sum(&opening);
            (gain - gain.clamp(inflow.least, inflow.most), gain, *group, inflow)
        });
        let worst = excesses.max_by_key(|(excess, ..)| excess.abs());
        let Some((excess, gain, group, inflow)) = worst.filter(|(excess, ..)| *excess != 0) else {
            return Some(losses);
        };
        let largest = transfers.iter().map(|transfer| transfer.amount).fold(1, i128::max);
        losses.lost = usize::try_from(excess.unsigned_abs().div_ceil(largest.unsigned_abs())).unwrap_or(usize::MAX);
        let (class, cause) = if excess.signum() == -inflow.due.signum() {
            (AnomalyClass::LostWrite, "This is a lost write")
        } else {
            (
                AnomalyClass::WrongAnswer,
                "A transfer was applied twice, or was applied although it failed",
            )
        };
        let sentence = text!(
            "The transfers should have changed the balance of {} {} by between {} and {}, but {} read a change \
             of {gain} at the end of the run, and no other node returned a correct balance. {cause}.",
            if group.len() == 1 { "account" } else { "accounts" },
            group.iter().join(", "),
            inflow.least,
            inflow.most,
            describe_client(read),
        );
        shown = Some(Anomaly::new(class, [index], sentence));
    }
    losses.shown.push(shown?);
    Some(losses)
}

/// Maximum number of accounts that are checked, which keeps the cost linear.
const ACCOUNTS_MAX: usize = 16;

/// A transfer that took effect, or may have.
struct Transfer {
    from: String,
    to: String,
    amount: i128,
    is_due: bool,
}

impl Transfer {
    fn from_operation(operation: &Operation, phases: RunPhases) -> Option<Self> {
        let value = operation
            .input
            .get("value")
            .filter(|_| operation.ending != Ending::Fail)?;
        Some(Self {
            from: value.get("from")?.to_string(),
            to: value.get("to")?.to_string(),
            amount: value.get("amount")?.as_int()?.into(),
            is_due: phases.must_be_in_final_reads(operation),
        })
    }
}

/// The money that transfers move into a group of accounts.
#[derive(Default)]
struct AccountInflow {
    /// The sum of the transfers that are due.
    due: i128,
    /// The bounds that the other transfers leave.
    least: i128,
    most: i128,
}

impl AccountInflow {
    fn from_transfers(group: &[&String], transfers: &[Transfer]) -> Self {
        let mut inflow = Self::default();
        for transfer in transfers {
            let direction = i128::from(group.contains(&&transfer.to)) - i128::from(group.contains(&&transfer.from));
            let amount = direction * transfer.amount;
            let certain = if transfer.is_due { amount } else { 0 };
            inflow.due += certain;
            inflow.least += amount.min(certain);
            inflow.most += amount.max(certain);
        }
        inflow
    }
}

fn parse_balances(read: &Operation) -> Option<BTreeMap<String, i128>> {
    let mut balances = BTreeMap::new();
    for_each_balance(read, |name, balance| {
        balances.insert(name.to_string(), balance.unwrap_or(0).into());
    })
    .ok()?;
    Some(balances)
}

/// Names the client of a write and the time of its acknowledgement.
fn describe_acknowledgement(write: &Operation) -> Text {
    let time = moment(write.completed_ns.unwrap_or(write.invoked_ns));
    text!("{} and acknowledged at {time}", describe_client(write))
}

/// Describes an operation, which may be a transaction.
fn operation_label(operation: &Operation) -> String {
    if operation.function != "txn" {
        return fields::describe_with_result(operation);
    }
    let steps = fields::transaction_steps(&operation.output).unwrap_or_default();
    let mut steps = steps
        .iter()
        .filter_map(fields::split_step)
        .map(|(function, key, value)| match function {
            "r" => format_short!("r {key} → {}", abbreviate_value(value)),
            _ => format_short!("{function} {key} {value}"),
        });
    steps.join(", ")
}
