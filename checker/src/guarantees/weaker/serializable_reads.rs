//! The model of etcd's serializable reads: all writes are linearizable, and so are all reads but those marked
//! `serializable`.
//!
//! Such a read is answered by one member from its applied state, without a quorum. So it may show an earlier state of
//! the store, but a consistent one: all of its keys as of one revision, which is in its header, and no revision made by
//! a write that began after the read had ended. A txn counts as such a read if it only reads and all of its ranges are
//! marked, as in etcd.
//!
//! The engines decide this by [`Recorded::may_be_stale`](crate::spec::Recorded::may_be_stale): only the end of such a
//! read counts. This model reports their verdict under its own name. Under linearizability the marks are removed first
//! ([`without_serializable_marks`]).
//!
//! Left out: successive reads of a client through one node. The state of a running member never goes back, so neither
//! may such reads during one incarnation of the member, but they may after a restart. A history does not tell the
//! incarnation, so going back is allowed here.
//!
//! Source: etcd's documentation, "KV API guarantees".

use tribunal_history::{Event, Finding, Value};

/// Removes the `serializable` marks from all reads.
pub(crate) fn without_serializable_marks(events: &[Event]) -> Vec<Event> {
    let mut events = events.to_vec();
    for event in &mut events {
        if let Event::Invoke(invocation) = event {
            invocation.input = without_marks(&invocation.input);
        }
    }
    events
}

/// Restores the original requests, with their marks, in `findings`.
pub(crate) fn restore_serializable_marks(findings: &mut [Finding], events: &[Event]) {
    for drawn in findings.iter_mut().flat_map(|finding| &mut finding.operations) {
        let invocation = events.iter().find_map(|event| match event {
            Event::Invoke(invocation) if invocation.seq == drawn.invoked => Some(invocation),
            _ => None,
        });
        if let Some(invocation) = invocation {
            drawn.input = invocation.input.clone();
        }
    }
}

/// Removes the marks from a request. Values that are put are left unchanged, whatever they contain.
fn without_marks(request: &Value) -> Value {
    let Value::Map(fields) = request else {
        return request.clone();
    };
    let kept = fields.iter().filter(|(name, _)| *name != "serializable");
    let kept = kept.map(|(name, value)| match (name, value) {
        ("then" | "else", Value::List(requests)) => {
            (name, Value::List(requests.iter().map(nested_without_marks).collect()))
        }
        _ => (name, value.clone()),
    });
    Value::Map(kept.collect())
}

/// Does the same for a request in a txn, which is wrapped in its kind.
fn nested_without_marks(request: &Value) -> Value {
    match request {
        Value::Map(kinds) => Value::Map(kinds.iter().map(|(kind, input)| (kind, without_marks(input))).collect()),
        other => other.clone(),
    }
}
