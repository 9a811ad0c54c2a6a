//! Guesses which operations created the revisions that no one acknowledged.
//!
//! If a key was read with a value that no acknowledged change left there, an indeterminate operation must have changed
//! it: at the mod revision that was read with it, or at some point since the key was known to be different. Of the
//! operations that are needed, the one with the earliest deadline goes first. The other gaps are left to the search.

use std::collections::BTreeSet;

use tribunal_history::Value;

use super::ForcedOrder;
use super::facts::{KeyObservations, KeyState};
use crate::engines::linearizability::FastHashMap;
use crate::spec::etcd_kv::Request;

/// An operation that must have taken effect, with the indexes of the first and the last gap that it can fill.
#[derive(Clone, Copy, Debug)]
struct RequiredOperation {
    filler: u32,
    from: usize,
    to: usize,
}

/// Returns the operation that fills each gap, as far as the guess goes.
pub(crate) fn guess_gap_fillers(frame: &ForcedOrder<'_>, facts: &KeyObservations<'_>) -> Vec<Option<u32>> {
    let mut demands = required_operations(frame, facts);
    demands.sort_by_key(|demand| std::cmp::Reverse(demand.from));
    let mut due: BTreeSet<(usize, u32)> = BTreeSet::new();
    let fill = |gap| {
        while let Some(demand) = demands.pop_if(|demand| demand.from <= gap) {
            due.insert((demand.to, demand.filler));
        }
        due.pop_first().map(|(_, filler)| filler)
    };
    (0..frame.gaps.len()).map(fill).collect()
}

fn required_operations(frame: &ForcedOrder<'_>, facts: &KeyObservations<'_>) -> Vec<RequiredOperation> {
    // The operations that can change each key to each value, in order of call.
    let mut makers: FastHashMap<(u32, Option<&Value>), Vec<u32>> = FastHashMap::default();
    for (filler, txn) in frame.filler_transactions() {
        txn.for_each_request(&mut |request| {
            let (key, value) = match (request.as_put(), request) {
                (Some(put @ (_, Some(_))), _) => put,
                (_, Request::Delete { key, end: None }) => (key, None),
                _ => return,
            };
            if let Some(key) = facts.find_key_id(key) {
                makers.entry((key, value)).or_default().push(filler);
            }
        });
    }

    let mut demands = Vec::new();
    // By entry.
    let mut is_taken = vec![false; frame.entries.len()];
    for (key, of) in (0..).zip(&facts.of) {
        // The key's value, the last revision at which it is known, and the last mod revision that was read with it.
        let mut value = None;
        let mut since = 0;
        let mut seen_with = None;
        for fact in of {
            let now = match fact.what {
                KeyState::Changed(now) => {
                    value = now;
                    since = fact.revision;
                    continue;
                }
                KeyState::Kept | KeyState::Here(None, _) => continue,
                KeyState::Here(now, _) => now,
                KeyState::Absent => None,
            };

            let gap = fact.mod_revision().and_then(|modified| frame.gap_index(modified));
            let is_new = gap.is_some() && seen_with != fact.mod_revision();
            seen_with = fact.mod_revision().or(seen_with);
            let after = std::mem::replace(&mut since, fact.revision);
            // No filler is needed if the value is unchanged and no new mod revision points to a gap, or if the mod
            // revision is not a gap.
            if now == std::mem::replace(&mut value, now) && !is_new || fact.mod_revision().is_some() && gap.is_none() {
                continue;
            }

            // A mod revision names the exact gap. Otherwise any gap since the key was last known will do.
            let behind = |revision| frame.gaps.partition_point(|gap| gap.revision <= revision);
            let gaps = gap.map_or(behind(after)..behind(fact.revision), |gap| gap..gap + 1);
            let makers = makers.get(&(key, now)).map_or(&[][..], Vec::as_slice);
            let free = makers.iter().copied().filter(|&filler| !is_taken[filler as usize]);
            let in_time = |filler| {
                gaps.clone()
                    .find(|&gap| frame.real_time_allows(filler, &frame.gaps[gap]))
            };
            if let Some((filler, from)) = free.filter_map(|filler| Some((filler, in_time(filler)?))).next() {
                is_taken[filler as usize] = true;
                let to = gaps.end - 1;
                demands.push(RequiredOperation { filler, from, to });
            }
        }
    }
    demands
}
