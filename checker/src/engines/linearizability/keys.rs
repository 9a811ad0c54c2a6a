//! Splits a history into the operations on each object.

use std::panic::resume_unwind;
use std::sync::LazyLock;
use std::thread;

use super::{Entry, FastHashMap, Partition};
use crate::spec::Spec;

/// The number of operations from which a second thread is worth its start.
const SHARED_FROM: usize = 1 << 14;

/// Maximum number of parts that are read in parallel: one thread merges the results.
const PARTS_MAX: usize = 4;

/// Returns the number of processors. Finding out takes as long as reading thousands of operations, so it is done once.
pub(crate) fn cpu_count() -> usize {
    static PROCESSORS: LazyLock<usize> = LazyLock::new(|| thread::available_parallelism().map_or(1, usize::from));
    *PROCESSORS
}

/// Returns the length of the parts in which a history of this many operations is read.
fn chunk_length(operations: usize) -> usize {
    let parts = match operations {
        0..SHARED_FROM => 1,
        _ => cpu_count().min(PARTS_MAX),
    };
    operations.div_ceil(parts).max(1)
}

/// Calls `read` for all parts of a history in parallel, each with the index where it begins.
pub(crate) fn map_chunks_in_parallel<'a, T: Sync, R: Send>(
    history: &'a [T],
    read: impl Fn(usize, &'a [T]) -> R + Sync,
) -> Vec<R> {
    let length = chunk_length(history.len());
    let read = &read;
    let mut parts = (0..).step_by(length).zip(history.chunks(length));
    let Some((_, first)) = parts.next() else {
        return Vec::new();
    };
    thread::scope(|scope| {
        let later: Vec<_> = parts
            .map(|(begin, part)| scope.spawn(move || read(begin, part)))
            .collect();
        let mut all = vec![read(0, first)];
        let joined = later.into_iter().map(|part| part.join());
        all.extend(joined.map(|read| read.unwrap_or_else(|panic| resume_unwind(panic))));
        all
    })
}

/// Returns the operations on each object of a history, by key.
///
/// ```
/// use tribunal_checker::generate::{Shape, Wrong, hundred_keys};
/// use tribunal_checker::linearizability::by_key;
///
/// let history = hundred_keys(&Shape { operations: 3_000, clients: 5, info: 0, wrong: Wrong::Nothing, seed: 1 });
/// assert_eq!(by_key(&history).len(), 100);
/// ```
pub fn by_key<S: Spec>(history: &[Entry<S>]) -> Vec<Partition<'_, S>> {
    let parts = map_chunks_in_parallel(history, |_, part| {
        let mut by_key = EntriesByKey::new(part.len());
        for entry in part {
            by_key.push(entry);
        }
        by_key
    });
    let all = parts.into_iter().reduce(EntriesByKey::append);
    all.map_or_else(Vec::new, EntriesByKey::into_partitions)
}

/// The operations on each object.
struct EntriesByKey<'a, S: Spec> {
    objects: Vec<ObjectEntries<'a, S>>,
    /// The index of the object under each key.
    indexes: FastHashMap<Option<&'a str>, usize>,
    /// The same for short keys, each in a slot. It serves nearly every operation, without comparing strings.
    known: Vec<Option<(PackedKey, usize)>>,
}

struct ObjectEntries<'a, S: Spec> {
    key: Option<&'a str>,
    entries: Vec<&'a Entry<S>>,
    /// The call of the last entry.
    last: u64,
    /// True if all are in order of their calls, as nearly always. Checking later takes long, since they lie far apart.
    is_in_order: bool,
}

/// Maximum number of slots for short keys: among so many, a hundred keys hardly collide.
const SLOTS_MAX: usize = 1 << 10;

/// A short key as numbers: its beginning, its end and its length, which together determine it.
#[derive(Clone, Copy, PartialEq, Eq)]
struct PackedKey {
    first: u64,
    last: u64,
    length: usize,
}

impl PackedKey {
    /// Returns `None` for a key of more than sixteen bytes.
    #[inline]
    fn from_key(key: &str) -> Option<Self> {
        let bytes = key.as_bytes();
        let length = key.len();
        let (first, last) = if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
            (u64::from_le_bytes(*first), u64::from_le_bytes(*last))
        } else if let (Some(first), Some(last)) = (bytes.first_chunk(), bytes.last_chunk()) {
            (u32::from_le_bytes(*first).into(), u32::from_le_bytes(*last).into())
        } else {
            let byte = |index: usize| bytes.get(index).map_or(0, |byte| u64::from(*byte));
            (byte(0) | byte(1) << 8 | byte(2) << 16, 0)
        };
        (length <= 2 * size_of::<u64>()).then_some(Self { first, last, length })
    }

    /// Returns its slot among `slots`, which are a power of two.
    fn slot(&self, slots: usize) -> usize {
        // Knuth, The Art of Computer Programming, 6.4: multiplicative hashing.
        let mixed = (self.first ^ self.last.rotate_left(32)).wrapping_mul(0x9E37_79B9_7F4A_7C15);
        (mixed >> 32) as usize & (slots - 1)
    }
}

impl<'a, S: Spec> EntriesByKey<'a, S> {
    /// Creates an empty map with room for this many operations.
    fn new(operations: usize) -> Self {
        Self {
            objects: Vec::new(),
            indexes: FastHashMap::default(),
            known: vec![None; operations.next_power_of_two().min(SLOTS_MAX)],
        }
    }

    fn object_for_key(&mut self, key: Option<&'a str>) -> &mut ObjectEntries<'a, S> {
        let name = key.and_then(PackedKey::from_key);
        let slot = name.map_or(0, |name| name.slot(self.known.len()));
        let index = match self.known[slot] {
            Some((other, index)) if Some(other) == name => index,
            _ => {
                let index = self.find_or_create_object(key);
                if let Some(name) = name {
                    self.known[slot] = Some((name, index));
                }
                index
            }
        };
        &mut self.objects[index]
    }

    /// Returns the index of the object under a key, and creates the object if there is none.
    fn find_or_create_object(&mut self, key: Option<&'a str>) -> usize {
        *self.indexes.entry(key).or_insert_with(|| {
            self.objects.push(ObjectEntries {
                key,
                entries: Vec::new(),
                last: 0,
                is_in_order: true,
            });
            self.objects.len() - 1
        })
    }

    fn push(&mut self, entry: &'a Entry<S>) {
        let object = self.object_for_key(S::partition(&entry.op));
        object.is_in_order &= object.last <= entry.call;
        object.last = entry.call;
        object.entries.push(entry);
    }

    /// Appends a later part of the same history.
    fn append(mut self, later: Self) -> Self {
        for mut more in later.objects {
            let object = self.object_for_key(more.key);
            let follows = more.entries.first().is_none_or(|first| object.last <= first.call);
            object.is_in_order &= more.is_in_order && follows;
            object.last = more.last;
            object.entries.append(&mut more.entries);
        }
        self
    }

    fn into_partitions(mut self) -> Vec<Partition<'a, S>> {
        self.objects.sort_by_key(|object| object.key);
        let objects = self.objects.into_iter();
        objects.map(ObjectEntries::into_partition).collect()
    }
}

impl<'a, S: Spec> ObjectEntries<'a, S> {
    fn into_partition(self) -> Partition<'a, S> {
        let key = self.key.map(str::to_owned);
        match self.is_in_order {
            true => Partition {
                key,
                entries: self.entries,
            },
            false => Partition::new(key, self.entries),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::{Kv, kv};
    use crate::synthetic::generate::{Draw, Shape, Wrong, hundred_keys};

    #[test]
    fn partitioning_by_key_preserves_operation_order() {
        let shape = Shape {
            // Enough for several parts.
            operations: 2 * SHARED_FROM,
            clients: 5,
            info: 1,
            wrong: Wrong::Nothing,
            seed: 1,
        };
        let mut history = hundred_keys(&shape);
        let mut draw = Draw::new(1);
        for is_shuffled in [false, true] {
            if is_shuffled {
                for index in (1..history.len()).rev() {
                    history.swap(index, draw.below(index as u64 + 1) as usize);
                }
            }
            let partitions = by_key(&history);
            assert!(partitions.is_sorted_by_key(|partition| partition.key.clone()));
            assert_eq!(partitions.len(), 100);
            for partition in &partitions {
                let of_key = history
                    .iter()
                    .filter(|entry| *entry.op.key == **partition.key.as_ref().expect("a key"));
                let mut of_key: Vec<_> = of_key.collect();
                of_key.sort_by_key(|entry| entry.call);
                assert_eq!(partition.entries, of_key);
            }
        }
    }

    #[test]
    fn keys_that_differ_in_one_byte_are_different_objects() {
        let mut keys = vec![String::new()];
        for length in 1..20 {
            let plain = "a".repeat(length);
            keys.extend((0..length).map(|index| [&plain[..index], "b", &plain[index + 1..]].concat()));
            keys.push(plain);
        }
        let get = |key: &String| Entry::<Kv> {
            id: 0,
            op: kv::Op {
                key: key.into(),
                action: kv::Action::Get,
            },
            ret: None,
            call: 0,
            end: None,
        };
        // Each key occurs twice, the second time when all are known.
        let history: Vec<_> = keys.iter().chain(&keys).map(get).collect();
        let partitions = by_key(&history);
        keys.sort();
        let found: Vec<_> = partitions
            .iter()
            .map(|partition| partition.key.clone().unwrap())
            .collect();
        assert_eq!(found, keys);
        for partition in &partitions {
            assert_eq!(partition.entries.len(), 2);
            let is_own = |entry: &&Entry<Kv>| Some(&*entry.op.key) == partition.key.as_deref();
            assert!(partition.entries.iter().all(is_own));
        }
    }
}
