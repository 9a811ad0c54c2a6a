//! Assigns the processes of a history to lanes. The timeline uses them when it has no room for a row for each process.
//!
//! After an indeterminate operation a client continues as a new process, and the history does not record which. So a
//! new process takes over the lane of the process that was retired first, preferably one on the same node.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Ending, NodeId, Operation, ProcessId, Seq};

/// Number of lanes from which the lane of any finished process is reused, however many clients there were.
const CROWDED: usize = 48;

/// Returns the lane of each operation. Lanes are in the order of their first processes.
///
/// Once there are as many lanes as `clients`, further processes, such as those of the final reads, also take over the
/// lanes of processes that ended normally.
pub(crate) fn assign_lanes(operations: &[Operation], clients: usize) -> Vec<usize> {
    let last: BTreeMap<ProcessId, &Operation> = operations.iter().map(|one| (one.process, one)).collect();
    // The first process of each lane.
    let mut firsts: Vec<ProcessId> = Vec::new();
    let mut lanes: BTreeMap<ProcessId, usize> = BTreeMap::new();
    // Lanes by the completion of their last operation: those where it was indeterminate, and the others.
    let [mut retired, mut ended]: [BTreeSet<(Seq, NodeId, usize)>; 2] = Default::default();
    for one in operations {
        if lanes.contains_key(&one.process) {
            continue;
        }
        let take = |free: &mut BTreeSet<(Seq, NodeId, usize)>| {
            let mut before = free.iter().take_while(|(end, ..)| *end < one.invoked).take(CROWDED);
            let found = *before
                .clone()
                .find(|(_, node, _)| *node == one.node)
                .or(before.next())?;
            free.take(&found).map(|(.., lane)| lane)
        };
        let free = take(&mut retired).or_else(|| (firsts.len() >= clients.min(CROWDED)).then(|| take(&mut ended))?);
        let lane = free.unwrap_or_else(|| {
            firsts.push(one.process);
            firsts.len() - 1
        });
        lanes.insert(one.process, lane);
        let last = last[&one.process];
        let free = if last.ending == Ending::Info {
            &mut retired
        } else {
            &mut ended
        };
        free.extend(last.completed.map(|end| (end, last.node, lane)));
    }
    let mut sorted = firsts.clone();
    sorted.sort_unstable();
    let rank = |one: &Operation| sorted.partition_point(|first| *first < firsts[lanes[&one.process]]);
    operations.iter().map(rank).collect()
}
