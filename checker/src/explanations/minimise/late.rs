//! Finds the last moment at which one state can replace everything that happened before.
//!
//! Where operations do not name the values that they make, as those of a lock, none can be removed from the middle. But
//! a whole prefix can be, if only one state is possible after it, which [`Configurations`] tells.
//!
//! Two such moments are looked for: one with any state, and one with the initial state, after which the operations are
//! wrong by themselves.

use crate::engines::linearizability::initial;
use crate::engines::online::configurations::Configurations;
use crate::engines::online::delayed::ObjectChecker as _;
use crate::spec::Erased;
use crate::spec::erased::Entry;

/// A starting point: the state, and the operations that follow.
#[derive(Clone, Debug)]
pub(crate) struct SuffixStart {
    pub start: Erased,
    pub entries: Vec<Entry>,
}

/// Returns the last starting points that leave at least `least` entries that certainly changed something: one with any
/// state, then one with the initial state, as far as there are any. The entries are in order of their calls.
pub(crate) fn suffix_starting_points(entries: &[Entry], least: usize) -> Vec<SuffixStart> {
    let fresh: Erased = initial(entries);
    let calls = entries
        .iter()
        .enumerate()
        .map(|(index, entry)| (entry.call, false, index));
    let ends = entries.iter().enumerate();
    let ends = ends.filter_map(|(index, entry)| Some((entry.end?, true, index)));
    let mut moments: Vec<(u64, bool, usize)> = calls.chain(ends).collect();
    moments.sort_unstable();
    let mut followed = Configurations::resume(fresh.clone());
    let changed = |entry: &Entry| entry.is_required() && !entry.class().is_read();
    let mut to_come = entries.iter().filter(|entry| changed(entry)).count();
    let mut latest: [Option<(u64, Vec<u64>, Erased)>; 2] = [None, None];
    for (moment, is_end, index) in moments {
        let entry = &entries[index];
        if !is_end {
            to_come -= usize::from(changed(entry));
            if followed.begin(entry.clone()).is_err() {
                break;
            }
            continue;
        }
        if followed.on_operation_ended(entry.call).is_err() {
            break;
        }
        if let Some((state, left)) = followed.sole_configuration() {
            let called_at = |call: &u64| &entries[entries.partition_point(|entry| entry.call < *call)];
            if left.iter().filter(|call| changed(called_at(call))).count() + to_come >= least {
                if *state == fresh {
                    latest[1] = Some((moment, left.clone(), state.clone()));
                }
                latest[0] = Some((moment, left, state.clone()));
            }
        }
    }
    let late = latest.into_iter().flatten().map(|(moment, left, start)| {
        let entries = entries.iter();
        let entries = entries.filter(|entry| entry.call > moment || left.contains(&entry.call));
        SuffixStart {
            start,
            entries: entries.cloned().collect(),
        }
    });
    late.collect()
}
