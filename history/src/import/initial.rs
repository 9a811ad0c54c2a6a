//! Initial values of objects.
//!
//! Many tests write a first value before they record anything, and tell only their checker about it. Here, an operation
//! before all others writes it to each key.

use std::collections::BTreeSet;

use crate::event::{Completion, Event, Invocation, invocations};
use crate::id::{NodeId, ProcessId, Revision, Seq};
use crate::value::Value;

/// Inserts an operation `function` that writes `value` to each key before all `events`. Returns the number by which
/// their sequence numbers grew.
pub fn put_first(events: &mut Vec<Event>, function: &str, value: &Value) -> u64 {
    let keys = invocations(events).map(|invocation| invocation.input.get("key").cloned());
    let keys: BTreeSet<Option<Value>> = keys.collect();
    let writes = keys.into_iter().map(|key| {
        let input = key
            .map(|key| ("key", key))
            .into_iter()
            .chain([("value", value.clone())]);
        (Value::Map(input.collect()), Value::Null, None)
    });
    prepend_operations(events, function, writes)
}

/// Makes a history of `etcd-kv` begin with an empty store at `revision`, for stores that write internal data before
/// their first client connects. Each of these revisions comes from a transaction that leaves no keys behind. Returns
/// the number by which the sequence numbers of the events grew.
pub fn begin_at(events: &mut Vec<Event>, revision: u32) -> u64 {
    let key = || Value::map([("key", "before the history".into())]);
    let put = Value::map([("key", "before the history".into()), ("value", 1.into())]);
    let requests = vec![Value::map([("put", put)]), Value::map([("delete", key())])];
    let input = Value::map([("then", Value::List(requests))]);
    let responses = Value::List(vec![Value::Null, Value::map([("deleted", 1.into())])]);
    let output = Value::map([("responses", responses), ("succeeded", true.into())]);
    // A new store is at revision 1.
    let revisions = (2..=i64::from(revision)).map(Revision);
    let transactions = revisions.map(|revision| (input.clone(), output.clone(), Some(revision)));
    prepend_operations(events, "txn", transactions)
}

/// Inserts successful operations of a new process before all `events`, each given by input, output and revision.
/// Returns the number of inserted events.
fn prepend_operations(
    events: &mut Vec<Event>,
    function: &str,
    operations: impl Iterator<Item = (Value, Value, Option<Revision>)>,
) -> u64 {
    let last = invocations(events).map(|invocation| invocation.process).max();
    let process = ProcessId(last.map_or(0, |last| last.0.saturating_add(1)));
    let mut first = Vec::new();
    for (seq, (input, output, revision)) in (0..).step_by(2).zip(operations) {
        first.push(Event::Invoke(Invocation {
            seq: Seq(seq),
            time_ns: 0,
            process,
            node: NodeId::UNKNOWN,
            function: function.to_owned(),
            input,
        }));
        first.push(Event::Ok(Completion {
            output,
            revision,
            ..Completion::new(Seq(seq + 1), 0, process)
        }));
    }
    let inserted = first.len() as u64;
    for event in events.iter_mut() {
        event.seq_mut().0 += inserted;
    }
    events.splice(0..0, first);
    inserted
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::operation::pair;

    #[test]
    fn initial_value_write_precedes_all_operations() {
        let read = |seq, key: &str| {
            Event::Invoke(Invocation {
                seq: Seq(seq),
                time_ns: 5,
                process: ProcessId(seq as u32),
                node: NodeId(1),
                function: "read".to_owned(),
                input: Value::map([("key", key.into())]),
            })
        };
        let mut events = vec![read(0, "x"), read(1, "y"), read(2, "x")];
        assert_eq!(put_first(&mut events, "write", &Value::Int(0)), 4);
        let operations = pair(&events).expect("well formed");
        let described = operations
            .iter()
            .map(|operation| format!("{} {}", operation.function, operation.input));
        assert_eq!(
            described.collect::<Vec<_>>(),
            [
                "write {key x, value 0}",
                "write {key y, value 0}",
                "read {key x}",
                "read {key y}",
                "read {key x}"
            ]
        );
        assert!(operations[1].completed < Some(operations[2].invoked));
    }
}
