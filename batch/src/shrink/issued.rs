//! The operations that the clients of a run issued.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::{Event, Seq, SimulatedPlan};

use super::TrialRun;

/// An operation that a client issued.
#[derive(Clone, Debug)]
pub(super) struct IssuedOperation {
    pub client: u32,
    /// Its index in the sequence that the client would issue.
    pub index: u32,
    pub seq: Seq,
    pub time_ns: u64,
}

/// Returns the operations of a run, in order.
pub(super) fn issued_operations(plan: &SimulatedPlan, tried: &TrialRun) -> Vec<IssuedOperation> {
    let mut counts: BTreeMap<u32, usize> = BTreeMap::new();
    let mut issued = Vec::new();
    for event in &tried.events {
        let Event::Invoke(invoked) = event else { continue };
        let Some(client) = tried.clients.get(invoked.process.0 as usize).copied() else {
            continue;
        };
        let count = counts.entry(client).or_default();
        let nth = *count;
        *count += 1;
        let index = match &plan.kept {
            Some(kept) => kept.get(&client).and_then(|indexes| nth_index(indexes, nth)),
            None => u32::try_from(nth).ok(),
        };
        issued.extend(index.map(|index| IssuedOperation {
            client,
            index,
            seq: invoked.seq,
            time_ns: invoked.time_ns,
        }));
    }
    issued
}

/// Returns the `nth` of these indexes. Operations beyond the last
/// index repeat it because it failed, and get the next ones.
fn nth_index(indexes: &[u32], nth: usize) -> Option<u32> {
    let again = u32::try_from((nth + 1).saturating_sub(indexes.len())).ok()?;
    indexes.get(nth).copied().or(Some(indexes.last()? + again))
}

pub(super) fn operation_indexes_by_client<'a>(
    issued: impl Iterator<Item = &'a IssuedOperation>,
) -> BTreeMap<u32, Vec<u32>> {
    let mut kept: BTreeMap<u32, BTreeSet<u32>> = BTreeMap::new();
    for operation in issued {
        kept.entry(operation.client).or_default().insert(operation.index);
    }
    let lists = kept.into_iter();
    lists
        .map(|(client, indexes)| (client, indexes.into_iter().collect()))
        .collect()
}
