//! Refutes a history by a part of it that begins with a write.
//!
//! A write that overwrites the object leaves one state, whatever was there before, and everything invoked after its end
//! must be explained from that state on. What was open at its end may have taken effect before or after it, and so may
//! indeterminate operations. If nothing explains such a part, nothing explains the history; otherwise an earlier
//! beginning is tried.
//!
//! ```text
//! ... a million operations ...  |- write 1 -|  |- read 2 -|
//!                               [========= window ========]   illegal, unless an open operation writes 2
//! ```
//!
//! Each part has all indeterminate operations to itself. A search through the whole history must also try all ways of
//! saving them up earlier.

use super::{Answer, Entry, Partition, Search, Wgl, queues, strings, zones};
use crate::spec::erased::{self, erase};
use crate::spec::{Class, Spec};

/// Maximum number of writes to go back.
pub const WRITES_MAX: usize = 64;

/// Returns a part of the history around the end of the entry `blocked` that cannot be explained, if one was found, and
/// the steps taken, hardly more than `steps_max`. The first part begins with the last write before that entry, the next
/// ones with the second last, the fourth last and so on, up to the `writes_max`-th.
pub fn refutes<S: Spec>(
    entries: &[&Entry<S>],
    blocked: u32,
    writes_max: usize,
    steps_max: u64,
) -> (Option<Vec<Entry<S>>>, u64) {
    let (before, rest) = entries.split_at(blocked as usize);
    let overwrites = |entry: &&&Entry<S>| entry.precedes(rest[0]) && matches!(entry.class(), Class::Write(_));
    let writes = before.iter().rev().filter(overwrites).take(writes_max).zip(1usize..);

    let mut steps = 0;
    for (write, _) in writes.filter(|(_, number)| number.is_power_of_two()) {
        let Some(part) = window_from_write(entries, write, rest[0]) else {
            break;
        };
        let erased: Vec<erased::Entry> = part.iter().map(erase).collect();
        let (is_illegal, taken) = proves_illegal(&erased, steps_max - steps);
        steps += taken;
        if is_illegal {
            return (Some(part), steps);
        }
        if steps >= steps_max {
            break;
        }
    }
    (None, steps)
}

/// Returns true if an engine proves within about `steps_max` that a part of a history has no linearization, and the steps
/// of its search.
pub(crate) fn proves_illegal(part: &[erased::Entry], steps_max: u64) -> (bool, u64) {
    let partition = Partition::new(None, part);
    let entries = &partition.entries;
    if let Some(answer) = zones::decide(entries).or_else(|| queues::decide(entries)) {
        return (answer == Answer::NotLinearizable, 0);
    }
    if let Some(register) = strings::as_register(entries) {
        return proves_illegal(&register.iter().map(erase).collect::<Vec<_>>(), steps_max);
    }

    let mut search = Wgl::new(&partition);
    let answer = search.advance(steps_max);
    (answer == Some(Answer::NotLinearizable), search.steps())
}

/// Returns the part that begins with `write` and goes on after the end of `blocked` for as long as it took to get
/// there; `None` if the effect of an operation that was open at either end is not known.
fn window_from_write<S: Spec>(entries: &[&Entry<S>], write: &Entry<S>, blocked: &Entry<S>) -> Option<Vec<Entry<S>>> {
    let begin = write.end?;
    let end = blocked.end?;
    let until = end.saturating_add(end.saturating_sub(begin));

    let mut part = vec![write.clone()];
    let others = entries.iter().filter(|entry| !std::ptr::eq(**entry, write));
    for entry in others.filter(|entry| entry.call < until && !entry.precedes(write)) {
        let is_within = entry.call > begin && entry.end.is_some_and(|end| end <= until);
        let mut entry = Entry::clone(entry);

        // An operation that crosses a boundary may have taken effect outside the window. Dropping it if it only reads,
        // or making it indeterminate if it writes, can only allow more orders.
        if !is_within && entry.is_required() {
            match entry.class() {
                Class::Read(_) | Class::Differs(_) => continue,
                Class::Write(_) | Class::Update { .. } | Class::Grow(_) => (entry.end, entry.ret) = (None, None),
                Class::Opaque => return None,
            }
        }
        part.push(entry);
    }
    Some(part)
}
