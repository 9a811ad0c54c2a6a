//! Parses recorded operations into the entries that the engines work on.

use std::collections::BTreeSet;

use tribunal_history::{Ending, Operation};

use crate::engines::linearizability::by_key;
use crate::engines::linearizability::keys::map_chunks_in_parallel;
use crate::spec::erased::Reader;
use crate::spec::{Entry, Erased, ParseOperation, Partition, Recorded, Spec};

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
    parse_entries_with(operations, &|operation| {
        let (op, ret) = S::parse(operation)?;
        Ok(ParsedOperation {
            may_be_stale: S::may_be_stale(&op),
            follows: S::may_follow(operation),
            op,
            ret,
        })
    })
}

/// Reads the operations with the reader of any specification.
pub(crate) fn parse_erased_entries(
    reader: &dyn Reader,
    operations: &[Operation],
) -> Result<Entries<Erased>, ParseOperation> {
    parse_entries_with(operations, &|operation| {
        let (op, ret) = reader.parse(operation)?;
        Ok(ParsedOperation {
            may_be_stale: reader.may_be_stale(&op),
            follows: reader.may_follow(operation),
            op,
            ret,
        })
    })
}

/// An operation as a specification reads it.
struct ParsedOperation<S: Spec> {
    op: S::Op,
    ret: Option<S::Ret>,
    /// See [`Recorded::may_be_stale`].
    may_be_stale: bool,
    /// See [`Recorded::may_follow`].
    follows: Option<S::Op>,
}

fn parse_entries_with<S: Spec>(
    operations: &[Operation],
    read: &(impl Fn(&Operation) -> Result<ParsedOperation<S>, ParseOperation> + Sync),
) -> Result<Entries<S>, ParseOperation> {
    let mut parts = map_chunks_in_parallel(operations, |first, part| parse_chunk(first, part, read)).into_iter();
    let mut all = parts.next().unwrap_or_else(|| Ok(Entries::default()))?;
    for part in parts {
        let mut part = part?;
        all.done.append(&mut part.done);
        all.failed.append(&mut part.failed);
    }
    Ok(all)
}

/// Reads a part of the operations, whose first one has the index `first`.
fn parse_chunk<S: Spec>(
    first: usize,
    part: &[Operation],
    read: &impl Fn(&Operation) -> Result<ParsedOperation<S>, ParseOperation>,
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
