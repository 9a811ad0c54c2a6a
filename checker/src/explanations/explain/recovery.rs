//! Decides whether a store had recovered when it missed a write. Before that, it may only have to replay its log.

use std::collections::BTreeSet;

use tribunal_history::{Ending, Event, NodeState, Operation, Phase};

use super::ErasedCase;
use crate::spec::erased::Entry;
use crate::spec::{Erased, Spec as _};

/// Returns true if a run has tried to write after its faults, and no node has acknowledged that.
pub(crate) fn has_failed_to_recover(events: &[Event], operations: &[Operation]) -> bool {
    let liveness = events.iter().find_map(|event| match event {
        Event::Phase(event) if event.phase == Phase::Liveness => Some(event.seq),
        _ => None,
    });
    let Some(liveness) = liveness else { return false };

    let mut writes = operations
        .iter()
        .filter(|operation| operation.invoked > liveness && !["read", "get"].contains(&operation.function.as_str()))
        .peekable();
    writes.peek().is_some() && writes.all(|write| write.ending != Ending::Ok)
}

/// Returns true if the store acknowledged a new write after the first of these reads, and every node that was serving then
/// still returned the old value.
pub(super) fn is_missing_after_recovery(case: &ErasedCase<'_>, reverted: &[&Entry]) -> bool {
    let reads = || reverted.iter().map(|entry| case.recorded_operation(entry));
    let first_end = reads().filter_map(|read| read.completed).min();
    let last_start = reads().map(|read| read.invoked).max();

    let is_between = |one: &&Operation| Some(one.invoked) > first_end && Some(one.invoked) <= last_start;
    let served = || {
        case.operations
            .iter()
            .filter(is_between)
            .filter(|one| one.ending == Ending::Ok)
    };
    let is_write = |operation: &&Operation| {
        let parsed = case.reader.parse(operation);
        parsed.is_ok_and(|(op, ret)| Erased::class(&op, ret.as_ref()).made().is_some())
    };
    let writes = Vec::from_iter(served().filter(is_write));

    // After each start of a node, the store has to recover again.
    let starts = Vec::from_iter(case.events.iter().filter_map(|event| match event {
        Event::Node(change) if change.state == NodeState::Started => Some(change.seq),
        _ => None,
    }));
    let follows_recovery = |read: &&Operation| {
        let earlier_starts = starts.partition_point(|start| Some(*start) < read.completed);
        let start = starts[..earlier_starts].last();
        let since_start = &writes[writes.partition_point(|write| Some(&write.invoked) < start)..];
        let mut earlier = since_start.iter().take_while(|write| write.invoked < read.invoked);
        earlier.any(|write| write.completed < Some(read.invoked))
    };

    let lacking = BTreeSet::from_iter(reads().filter(follows_recovery).map(|read| read.node));
    !lacking.is_empty() && served().all(|operation| lacking.contains(&operation.node))
}
