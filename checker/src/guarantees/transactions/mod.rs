//! Checks transactions by the cycles in their dependency graph.
//!
//! A transaction is a list of steps on keys, which hold lists (`lists`: append and read) or registers (`registers`:
//! write and read). The values read determine the ww, wr and rw dependencies; with the order of each client's
//! transactions and with real time, they form a graph (`graph`). A cycle in it is an anomaly, named by its edges
//! (`cycles`), and each isolation model forbids some of them ([`Consistency::forbids`]). Other anomalies need no cycle
//! (`direct_anomalies`). The names and the method are those of Adya (1999) and of Kingsbury and Alvaro (Elle, VLDB
//! 2020).
//!
//! ```text
//! T1: read x = [], append 1 to y        T1 --rw--> T2    T1 missed the append to x
//! T2: read y = [], append 2 to x        T2 --rw--> T1    T2 missed the append to y
//! ```
//!
//! This cycle is write skew (G2-item). Serializability forbids it, and snapshot isolation allows it.
//!
//! Read atomic and causal consistency are checked by what is visible to each transaction (`visibility`). Where the
//! reads leave the order of versions open, snapshot isolation and serializability need a search (`versions`, `order`),
//! which has a budget. Everything else takes polynomial time, and usually linear time.
//!
//! A range is a read of each of its keys ([`tribunal_history::phantom`]).
//!
//! Left out: other predicates; deletes; registers in which a value is written twice.

use tribunal_history::operation::pair_without_values;
use tribunal_history::{Event, Operation};

use crate::consistency::Consistency;
use crate::spec::{MultiRegister, ParseOperation, Recorded as _, fields};
use crate::verdict::{CheckError, HistoryVerdict, Options, ensure_supported_model};

mod accesses;
mod certificate;
mod cycles;
mod decide;
mod direct_anomalies;
mod explain_edges;
mod findings;
pub(crate) mod graph;
mod groups;
mod lists;
mod nodes;
mod order;
mod parse;
mod per_key;
mod recording;
mod registers;
mod streaming;
mod time_estimate;
mod versions;
mod visibility;

pub(crate) use decide::short_search_steps;
use decide::{Observations, TransactionCheck};
use direct_anomalies::DirectAnomalies;
pub(crate) use parse::ObjectKind;
use parse::{RecordedValues, Transactions};
use recording::PackedTransactions;
pub use streaming::LongHistory;

/// The name of the specification for lists.
pub(crate) const LIST_APPEND: &str = "list-append";
/// The name of the specification for registers.
pub(crate) const RW_REGISTER: &str = "rw-register";

/// The name of the specification for registers whose transactions either write one or read several.
pub(crate) const LONG_FORK: &str = "long-fork";

/// Checks transactions over lists.
pub(crate) fn check_lists(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    check_transactions(ObjectKind::Lists, events, options)
}

/// Checks transactions over registers.
pub(crate) fn check_registers(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    check_transactions(ObjectKind::Registers, events, options)
}

/// Checks transactions over registers by snapshot isolation, unless another model is requested.
pub(crate) fn check_long_fork(events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    let options = Options {
        consistency: options.consistency.or(Some(Consistency::SnapshotIsolation)),
        ..options.clone()
    };
    let result = check_transactions(ObjectKind::Registers, events, &options).map_err(|error| match error {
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
        for step in fields::transaction_steps(&invocation.input)? {
            let specification = match fields::split_step(step)?.0 {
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

fn check_transactions(kind: ObjectKind, events: &[Event], options: &Options) -> Result<HistoryVerdict, CheckError> {
    let operations = pair_without_values(events)?;
    let model = options.consistency.unwrap_or(Consistency::StrictSerializable);
    let models = Vec::from_iter(Consistency::ALL.into_iter().filter(|model| model.is_of_transactions()));
    ensure_supported_model(&models, kind.specification_name(), options)?;

    let values = RecordedValues::from_events(events, &operations);
    if model == Consistency::SerializableLinearizablePerKey {
        return per_key::check_each_key(kind, events, (&operations, &values), options);
    }
    check_parsed(kind, events, (&operations, &values), model, options)
}

/// Checks operations as transactions. They may differ from the recorded ones.
pub(crate) fn check_operations(
    kind: ObjectKind,
    events: &[Event],
    operations: &[Operation],
    model: Consistency,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let values = RecordedValues::from_operations(operations);
    check_parsed(kind, events, (operations, &values), model, options)
}

/// Checks operations on registers, each of which has been converted to a transaction.
pub(crate) fn check_single_operations(
    events: &[Event],
    operations: &[Operation],
    model: Consistency,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let values = RecordedValues::from_operations(operations);
    let mut recording = PackedTransactions::from_operations(ObjectKind::Registers, operations, &values)?;
    recording.noun = "operation";
    check_recording(&recording, events, (operations, &values), model, options)
}

fn check_parsed(
    kind: ObjectKind,
    events: &[Event],
    (operations, values): (&[Operation], &[RecordedValues<'_>]),
    model: Consistency,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let mut recording = PackedTransactions::from_operations(kind, operations, values)?;
    recording.allow_phantoms(model);
    check_recording(&recording, events, (operations, values), model, options)
}

fn check_recording(
    recording: &PackedTransactions,
    events: &[Event],
    (operations, values): (&[Operation], &[RecordedValues<'_>]),
    requested: Consistency,
    options: &Options,
) -> Result<HistoryVerdict, CheckError> {
    let parsed = Transactions::new(recording, operations)?;
    let mut anomalies = DirectAnomalies::new(&parsed, options.findings_max);
    let observations = Observations::new(&parsed, &mut anomalies);

    let check = TransactionCheck {
        events,
        operations,
        values,
        parsed: &parsed,
        nodes: &observations.committed_transactions(operations),
        observations: &observations,
        anomalies: &anomalies,
        model: requested.of_graph(),
        options,
    };

    Ok(match requested {
        Consistency::ReadAtomic | Consistency::StrongSessionReadAtomic | Consistency::Causal => {
            check.check_visibility_model(requested).for_model(requested)
        }
        Consistency::RepeatableRead => check.check_graph_model().for_model(requested),
        _ => check.check_graph_model(),
    })
}
