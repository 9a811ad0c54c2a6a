//! What a single pass over the sessions of one key shows, even if its values repeat.

use std::collections::BTreeMap;

use tribunal_history::{Operation, ProcessId, Value};

use crate::consistency::Consistency::{
    self, MonotonicReads, MonotonicWrites, ReadYourWrites, Sequential, WritesFollowReads,
};
use crate::engines::linearizability::initial;
use crate::spec::erased::{Partition, Reader};
use crate::spec::{Class, Erased, Spec as _};

/// The writes that can give a key one value.
#[derive(Clone, Copy)]
enum ValueSource {
    /// There are none: it is only the initial value.
    Initial,
    /// All are successful writes of one client, of which this is the last.
    Client(ProcessId, usize),
    Unordered,
}

/// Finds a client that moved past a value and then read it, although no write can have restored it. Returns the indexes
/// of both operations.
pub(super) fn find_return_to_replaced_value(
    model: Consistency,
    operations: &[Operation],
    partition: &Partition<'_>,
) -> Option<[usize; 2]> {
    let start = initial::<Erased>(&partition.entries).value();
    let sources = value_sources(&start, operations, partition)?;

    let mut last_writes: BTreeMap<ProcessId, usize> = BTreeMap::new();
    let mut newer_reads: BTreeMap<ProcessId, usize> = BTreeMap::new();
    for entry in partition.entries.iter().filter(|entry| entry.is_required()) {
        let client = operations[entry.id].process;
        let class = entry.class();

        let own_write = last_writes.get(&client);
        let earlier = match class.observed().and_then(|value| sources.get(value)) {
            Some(ValueSource::Initial) => own_write.or(newer_reads.get(&client)),
            Some(ValueSource::Client(writer, last)) if *writer == client => own_write.filter(|write| *write > last),
            _ => None,
        };
        if let Some(earlier) = earlier {
            return Some([*earlier, entry.id]);
        }

        if matches!(model, Sequential | ReadYourWrites) && !class.is_read() && class != Class::Grow("".into()) {
            last_writes.insert(client, entry.id);
        }
        if matches!(model, Sequential | MonotonicReads) && class.observed().is_some_and(|value| *value != start) {
            newer_reads.insert(client, entry.id);
        }
    }
    None
}

/// Returns the values whose sources are all known.
fn value_sources(
    start: &Value,
    operations: &[Operation],
    partition: &Partition<'_>,
) -> Option<BTreeMap<Value, ValueSource>> {
    let mut sources = BTreeMap::from([(start.clone(), ValueSource::Initial)]);
    let mut grows = false;
    for entry in &partition.entries {
        let client = operations[entry.id].process;
        match entry.class() {
            Class::Opaque => return None,
            Class::Grow(_) => grows = true,
            Class::Read(_) | Class::Differs(_) => {}
            Class::Write(value) | Class::Update { to: value, .. } => {
                let source = sources.entry(value).or_insert(ValueSource::Initial);
                *source = match *source {
                    ValueSource::Client(other, _) if other != client => ValueSource::Unordered,
                    ValueSource::Initial | ValueSource::Client(..) if entry.is_required() => {
                        ValueSource::Client(client, entry.id)
                    }
                    _ => ValueSource::Unordered,
                };
            }
        }
    }

    // Appending or adding can produce any value but an empty one.
    sources.retain(|value, _| {
        !grows || value.as_text() == Some("") || value.as_elements().is_some_and(<[Value]>::is_empty)
    });
    Some(sources)
}

/// Returns the reason why no results of these operations could have violated a session guarantee, if that is so.
pub(crate) fn untested_reason(
    reader: &dyn Reader,
    model: Consistency,
    operations: &[Operation],
    partitions: &[Partition<'_>],
) -> Option<String> {
    let lack = match model {
        MonotonicReads => "no client read a written key twice",
        ReadYourWrites => "no client read a key after writing it",
        WritesFollowReads => "no client wrote a key after reading it",
        MonotonicWrites => {
            "no compare-and-set or append shows the order of a client's writes (`sequential` uses plain reads too)"
        }
        _ => return None,
    };
    let is_tested = partitions
        .iter()
        .any(|partition| can_violate(reader, model, operations, partition));
    (!is_tested).then(|| format!("{lack}, so {model} was not tested"))
}

fn can_violate(reader: &dyn Reader, model: Consistency, operations: &[Operation], partition: &Partition<'_>) -> bool {
    let mut has_pair = false;
    let mut has_read = false;
    let mut has_write = false;
    let mut can_begin_pair: BTreeMap<ProcessId, bool> = BTreeMap::new();
    partition.entries.iter().any(|entry| {
        let class = entry.class();
        let reads = entry.ret.as_ref().is_some_and(|ret| reader.observes(&entry.op, ret));
        let writes = !class.is_read();
        let (is_first, is_second) = match model {
            MonotonicReads => (reads, reads),
            ReadYourWrites => (writes, reads),
            WritesFollowReads => (reads, writes),
            _ => (writes, writes),
        };

        let has_first = can_begin_pair.entry(operations[entry.id].process).or_default();
        has_pair |= *has_first && is_second;
        *has_first |= is_first && entry.is_required();
        has_read |= reads;
        // A plain write leaves no trace of the value that it replaced.
        has_write |= writes && !(model == MonotonicWrites && matches!(class, Class::Write(_)));
        has_pair && has_read && has_write
    })
}
