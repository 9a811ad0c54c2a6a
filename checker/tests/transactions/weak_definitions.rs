//! The models below snapshot isolation, each as a condition on the order of commits (Adya 1999; Biswas and Enea 2019).

use itertools::Itertools;
use tribunal_checker::Consistency;
use tribunal_history::Ending;

use super::against_brute_force::{ObjectKind, SmallTxn, Step};

/// Returns whether some order of the successful transactions and some of the indeterminate ones satisfies a model.
pub(crate) fn satisfies(objects: ObjectKind, model: Consistency, txns: &[SmallTxn]) -> bool {
    let with = |ending| txns.iter().filter(move |txn| txn.ending == ending);
    with(Ending::Info).powerset().any(|happened| {
        let committed = with(Ending::Ok).chain(happened).collect_vec();
        let mut orders = committed.iter().copied().permutations(committed.len());
        orders.any(|order| match model {
            Consistency::ReadUncommitted => has_no_dirty_writes(objects, txns, &order),
            _ => external_reads(objects, &order).is_some_and(|reads| respects_visibility(model, &order, &reads)),
        })
    })
}

fn values_written(steps: &[Step], key: char) -> Vec<u8> {
    let written = |step: &Step| match *step {
        Step::Write(of, value) if of == key => Some(value),
        _ => None,
    };
    steps.iter().filter_map(written).collect()
}

/// Returns the reads of a transaction that succeeded: the index of the step, the key, and the result.
fn reads(txn: &SmallTxn) -> impl Iterator<Item = (usize, char, &[u8])> {
    txn.steps.iter().enumerate().filter_map(|(at, step)| match step {
        Step::Read(key, result) if txn.ending == Ending::Ok => Some((at, *key, &result[..])),
        _ => None,
    })
}

/// Read uncommitted: every value was written, and where the reads agree on the order of a list, it is that of commits.
fn has_no_dirty_writes(objects: ObjectKind, txns: &[SmallTxn], order: &[&SmallTxn]) -> bool {
    "xyz".chars().all(|key| {
        let results = txns.iter().flat_map(reads).filter(|(_, of, _)| *of == key);
        let results = results.map(|(.., result)| result).collect_vec();
        let wrote = |txn: &SmallTxn, value: &u8| values_written(&txn.steps, key).contains(value);
        let is_written = |value: &u8| {
            let mut failed = txns.iter().filter(|txn| txn.ending == Ending::Fail);
            failed.any(|txn| wrote(txn, value)) || order.iter().any(|txn| wrote(txn, value))
        };
        let longest = results
            .iter()
            .copied()
            .max_by_key(|result| result.len())
            .unwrap_or_default();
        let has_order = objects == ObjectKind::Lists && results.iter().all(|result| longest.starts_with(result));
        let rank = |value: &u8| order.iter().position(|txn| wrote(txn, value));
        let unseen = order.iter().flat_map(|txn| values_written(&txn.steps, key));
        let unseen = unseen.filter(|value| !longest.contains(value)).collect_vec();
        results
            .iter()
            .all(|result| result.iter().all(is_written) && result.iter().all_unique())
            && (!has_order || longest.iter().chain(&unseen).filter_map(rank).is_sorted())
    })
}

/// A read from other transactions, which are given by their positions in the order.
struct ExternalRead {
    reader: usize,
    key: char,
    /// The writers of the values that it returned, in order.
    writers: Vec<usize>,
}

/// Read committed: each read returns a state that earlier transactions left, with the transaction's own writes on top.
/// Returns the reads, or `None` if one of them does not.
fn external_reads(objects: ObjectKind, order: &[&SmallTxn]) -> Option<Vec<ExternalRead>> {
    let mut external = Vec::new();
    for (reader, txn) in order.iter().enumerate() {
        for (at, key, result) in reads(txn) {
            let own = values_written(&txn.steps[..at], key);
            let written = |writer: &usize| values_written(&order[*writer].steps, key);
            let earlier = (0..reader).filter(|writer| !written(writer).is_empty()).collect_vec();
            // A transaction writes on top of the newest state, but it may read any earlier one.
            let oldest = if own.is_empty() { 0 } else { earlier.len() };
            let count = (oldest..=earlier.len()).find(|count| {
                let state = earlier[..*count]
                    .iter()
                    .flat_map(written)
                    .chain(own.clone())
                    .collect_vec();
                match objects {
                    ObjectKind::Lists => state == result,
                    ObjectKind::Registers => state.last() == result.last(),
                }
            })?;
            let writers = match objects {
                ObjectKind::Lists => earlier[..count].to_vec(),
                ObjectKind::Registers if own.is_empty() => earlier[count.saturating_sub(1)..count].to_vec(),
                ObjectKind::Registers => continue,
            };
            external.push(ExternalRead { reader, key, writers });
        }
    }
    Some(external)
}

/// Whatever is visible to a transaction commits before it, and no read returns an older state than a visible one left.
fn respects_visibility(model: Consistency, order: &[&SmallTxn], reads: &[ExternalRead]) -> bool {
    if model == Consistency::ReadCommitted {
        return true;
    }
    let pairs = || (0..order.len()).cartesian_product(0..order.len());
    let is_direct = |&(one, other): &(usize, usize)| {
        let earlier = order[one];
        let later = order[other];
        let in_session =
            earlier.process == later.process && earlier.ending == Ending::Ok && earlier.began < later.began;
        in_session && model != Consistency::ReadAtomic
            || reads
                .iter()
                .any(|read| read.reader == other && read.writers.contains(&one))
    };
    let mut visible = pairs().filter(is_direct).collect_vec();
    for via in (0..order.len()).filter(|_| model == Consistency::Causal) {
        let more = pairs().filter(|&(one, other)| visible.contains(&(one, via)) && visible.contains(&(via, other)));
        visible.extend(more.collect_vec());
    }
    visible.iter().all(|&(writer, reader)| {
        let concerns =
            |read: &&ExternalRead| read.reader == reader && !values_written(&order[writer].steps, read.key).is_empty();
        writer < reader
            && reads
                .iter()
                .filter(concerns)
                .all(|read| read.writers.last() >= Some(&writer))
    })
}
