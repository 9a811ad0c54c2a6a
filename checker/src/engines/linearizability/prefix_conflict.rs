//! Refutes a history by two operations, where operations add to the current value.
//!
//! The values that an object holds at two moments are related: the later one grew out of the earlier one, or out of one
//! that was written between them. So if a read returns `b` after the object held `a`, and neither `a` nor any value
//! that can have been written since may grow to `b`, no legal order exists, whatever else happened. Most stale reads
//! and lost writes are of this kind, and a search would meet them again in all orders of what was open before.
//!
//! ```text
//! |- read "xy" -|  ...  |- read "xz" -|      no appends turn "xy" into "xz"
//! ```
//!
//! Tokens may repeat, writes may stand between appends, and operations may be indeterminate. Only operations around the
//! one where the greedy linearization got stuck are checked, so this is cheap, and finding nothing proves nothing.
//! The general search reaches the same verdicts, but takes up to six times as long on histories with lost writes.

use tribunal_history::Value;

use super::Entry;
use crate::spec::{Class, Spec};

/// The number of operations that are checked before the hard spot, and after it.
pub const AROUND: usize = 512;

/// Maximum number of writes that are compared with observed values.
const COMPARED_MAX: usize = 1 << 12;

/// Returns true if two operations around the entry `blocked` contradict each other. Entries are in order of invocation.
pub fn refutes<S: Spec>(entries: &[&Entry<S>], blocked: u32) -> bool {
    ConflictFinder::new(entries).find_near(blocked).is_some()
}

/// Finds contradictions in one history, at one hard spot after the other.
pub(super) struct ConflictFinder<'a, S: Spec> {
    /// In order of invocation.
    entries: &'a [&'a Entry<S>],
    /// Collected once two operations contradict each other unless something was written between them.
    writes: Option<Writes>,
}

impl<'a, S: Spec> ConflictFinder<'a, S> {
    pub(super) fn new(entries: &'a [&'a Entry<S>]) -> Self {
        Self { entries, writes: None }
    }

    /// Returns the later one of two operations around the entry `blocked` that contradict each other.
    pub(super) fn find_near(&mut self, blocked: u32) -> Option<u32> {
        let blocked = blocked as usize;
        let around = blocked.saturating_sub(AROUND)..self.entries.len().min(blocked + AROUND);
        let first = around.start;
        let around = &self.entries[around];
        let classes: Vec<Class> = around.iter().map(|entry| entry.class()).collect();
        if !classes.iter().any(|class| matches!(class, Class::Grow(_))) {
            return None;
        }
        let held = |index: usize| value_after(around[index], &classes[index]);
        let mut compared = 0;
        for (index, later) in around.iter().enumerate() {
            let Some((seen, end)) = classes[index].observed().zip(later.end).filter(|_| later.ret.is_some()) else {
                continue;
            };
            let mut before = (0..index).rev().filter(|&other| around[other].precedes(later));
            let Some((earlier, value)) = before.find_map(|other| held(other).map(|value| (around[other], value)))
            else {
                continue;
            };
            if S::grows_by(&later.op, value, seen) {
                continue;
            }
            let writes = self.writes.get_or_insert_with(|| Writes::from_entries(self.entries));
            if writes.has_opaque {
                return None;
            }
            let mut between = writes
                .values_written_between(earlier.call, end)
                .inspect(|_| compared += 1);
            if !between.any(|made| S::grows_by(&later.op, made, seen)) {
                return Some((first + index) as u32);
            }
            if compared > COMPARED_MAX {
                return None;
            }
        }
        None
    }
}

/// Returns the value that the object held right after an entry that took effect, if known.
fn value_after<'a, S: Spec>(entry: &Entry<S>, class: &'a Class) -> Option<&'a Value> {
    match class {
        Class::Write(value) => entry.end.map(|_| value),
        _ => entry.end.and(entry.ret.as_ref()).and(class.made().or(class.observed())),
    }
}

/// All operations that may have replaced the value of the object, in order of invocation.
#[derive(Default)]
struct Writes {
    /// Writes that ended.
    ended: Vec<Write>,
    indeterminate: Vec<Write>,
    /// True if the effect of some operation is not known.
    has_opaque: bool,
}

struct Write {
    call: u64,
    end: u64,
    /// The last end of this write and those before it.
    last_end: u64,
    value: Value,
}

impl Writes {
    fn from_entries<S: Spec>(entries: &[&Entry<S>]) -> Self {
        let mut writes = Self::default();
        for entry in entries {
            let value = match entry.class() {
                Class::Write(value) | Class::Update { to: value, .. } => value,
                Class::Opaque => {
                    writes.has_opaque = true;
                    break;
                }
                Class::Read(_) | Class::Differs(_) | Class::Grow(_) => continue,
            };
            let (among, end) = match entry.end {
                Some(end) => (&mut writes.ended, end),
                None => (&mut writes.indeterminate, u64::MAX),
            };
            let last_end = among.last().map_or(end, |before| end.max(before.last_end));
            among.push(Write {
                call: entry.call,
                end,
                last_end,
                value,
            });
        }
        writes
    }

    /// Returns the values that may have been written after the call `from` and before the end `until`.
    fn values_written_between(&self, from: u64, until: u64) -> impl Iterator<Item = &Value> {
        let of = move |writes: &'_ [Write]| writes.partition_point(|write| write.call <= until);
        let ended = self.ended[..of(&self.ended)].iter().rev();
        let indeterminate = self.indeterminate[..of(&self.indeterminate)].iter().rev();
        ended
            .take_while(move |write| write.last_end >= from)
            .chain(indeterminate)
            .filter(move |write| write.end >= from)
            .map(|write| &write.value)
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::spec::kv::{Action, Kv, Op, Ret};

    #[test]
    fn finds_intervening_writes_of_any_duration() {
        // In order of calls. The second one takes longer than all that follow, and one is indeterminate.
        let ends = [
            Some(2),
            Some(90),
            Some(21),
            None,
            Some(42),
            Some(51),
            Some(62),
            Some(72),
        ];
        let entries: Vec<Entry<Kv>> = ends
            .iter()
            .zip((0..).step_by(10))
            .map(|(&end, call)| Entry {
                id: 0,
                op: Op {
                    key: "k".into(),
                    action: Action::Put(call.to_string().as_str().into()),
                },
                ret: end.map(|_| Ret::Done),
                call,
                end,
            })
            .collect();
        let writes = Writes::from_entries(&entries.iter().collect::<Vec<_>>());
        for (from, until) in (0..100).flat_map(|from| (from..100).map(move |until| (from, until))) {
            let mut found: Vec<&Value> = writes.values_written_between(from, until).collect();
            let mut expected: Vec<Value> = Vec::new();
            for entry in &entries {
                if entry.call <= until && entry.end.is_none_or(|end| end >= from) {
                    expected.extend(entry.class().made().cloned());
                }
            }
            found.sort();
            expected.sort();
            assert_eq!(found, expected.iter().collect::<Vec<_>>(), "from {from} until {until}");
        }
    }
}
