//! Determines which state each key must still reach, and whether it still can.

use std::collections::BTreeMap;

use tribunal_history::Value;

use super::{FEW_KEYS, KeyObservation, KeyObservations, KeyState, WriteFootprint};
use crate::engines::linearizability::revision_order::ForcedOrder;
use crate::spec::etcd_kv::{EtcdKv, Kv};

/// The value that a key is read with next.
#[derive(Debug)]
pub(crate) struct NextReadValue<'a> {
    /// This applies to revisions after `after`, up to `until`.
    after: u64,
    until: u64,
    pub value: &'a Value,
    /// Operations that can have put the value, each with the last gap that it can fill for that.
    pub writers: Vec<(u32, usize)>,
}

/// The reason why a key does not fit.
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyMismatch<'f> {
    /// No operation is left that puts the value that it is read with next.
    Source(&'f NextReadValue<'f>),
    /// It was changed too few or too many times since it was created.
    Count { created: u64, is_low: bool },
    /// This part of its state is wrong.
    Key(KeyAspect),
}

/// The part of a key's state that matters, from the least to all of it.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(crate) enum KeyAspect {
    /// It exists, and must not.
    Gone,
    /// It does not exist, and must.
    There,
    /// Its value, and the revision that put it.
    Value,
    /// Its version, create revision and lease too.
    Numbers,
}

/// An existing key, up to the next read that shows its version.
struct VersionCount {
    created: u64,
    /// The version that it is read with.
    version: u64,
    /// The number of changes that are certain.
    certain: u64,
    /// Other gaps in which it may be changed.
    possible: Vec<usize>,
}

/// The changes that a gap must make to the keys as they are before it, since no later gap can.
#[derive(Clone, Debug, Default)]
pub(crate) struct RequiredChanges<'f> {
    puts: u64,
    deletes: u64,
    kept: u64,
    /// Values that it must put.
    dues: Vec<&'f NextReadValue<'f>>,
    /// The reasons, by key.
    pub keys: Vec<(u32, KeyMismatch<'f>)>,
}

impl RequiredChanges<'_> {
    pub(crate) fn is_met_by(&self, filler: u32, reach: WriteFootprint) -> bool {
        let puts = |due: &&NextReadValue<'_>| due.writers.iter().any(|(writer, _)| *writer == filler);
        self.dues.iter().all(puts)
            && self.puts & !reach.puts == 0
            && self.deletes & !reach.deletes == 0
            && self.kept & reach.certain == 0
            && (reach.puts | reach.deletes) & !self.kept != 0
    }
}

impl<'a> KeyObservations<'a> {
    /// Finds for all gaps the value that each key is read with next, unless a known change comes before that.
    pub(super) fn find_next_read_values(&self, frame: &ForcedOrder<'a>) -> Vec<Vec<NextReadValue<'a>>> {
        let writers = self.writers_by_key_and_value(frame);
        let behind = |revision: u64| self.gaps.partition_point(|gap| *gap <= revision);
        let of_key = |(key, of): (u32, &Vec<KeyObservation<'a>>)| {
            let mut dues = Vec::new();
            // With the last revision that can have put it.
            let mut next: Option<(&Value, u64)> = None;
            for (at, fact) in of.iter().enumerate().rev() {
                next = match fact.what {
                    KeyState::Changed(_) | KeyState::Absent => None,
                    // An operation in between may have put it.
                    KeyState::Kept => next
                        .filter(|(_, last)| behind(*last) <= behind(fact.revision))
                        .map(|(value, last)| (value, last.min(fact.revision - 1))),
                    KeyState::Here(Some(value), _) => Some((value, fact.mod_revision().unwrap_or(fact.revision))),
                    KeyState::Here(None, _) => next,
                };
                let after = at.checked_sub(1).map_or(0, |before| of[before].revision);
                let Some((value, last)) = next.filter(|_| behind(after) < behind(fact.revision)) else {
                    continue;
                };
                let last_of = |writer: &u32| {
                    let call = frame.timings[*writer as usize].call;
                    let begun = (0..behind(last))
                        .rev()
                        .take_while(|gap| call < frame.gaps[*gap].call_before);
                    let mut fitting = begun.filter(|gap| self.can_fill(frame, *writer, *gap));
                    Some((*writer, fitting.next()?))
                };
                let writers = writers.get(&(key, Some(value))).map_or(&[][..], Vec::as_slice);
                dues.push(NextReadValue {
                    after,
                    until: fact.revision,
                    value,
                    writers: writers.iter().filter_map(last_of).collect(),
                });
            }
            dues.reverse();
            dues
        };
        (0..).zip(&self.of).map(of_key).collect()
    }

    /// Returns the value that a key is read with next, if the key lacks it here and no operation is left to put it.
    fn unwritable_value(
        &self,
        key: u32,
        now: Option<&Kv>,
        gap: usize,
        used: &BTreeMap<u32, usize>,
    ) -> Option<&NextReadValue<'a>> {
        let revision = self.gaps[gap];
        let dues = &self.dues[key as usize];
        let due = dues.get(dues.partition_point(|due| due.until < revision))?;
        let is_left = |(writer, last): &(u32, usize)| *last > gap && !used.contains_key(writer);
        let has_value = now.is_some_and(|now| now.value.as_ref() == Some(due.value));
        (due.after < revision && !has_value && !due.writers.iter().any(is_left)).then_some(due)
    }

    /// Returns the changes that a gap must make to the keys. If there are many keys, nothing is known.
    pub(crate) fn required_changes(
        &self,
        state: &EtcdKv,
        gap: usize,
        used: &BTreeMap<u32, usize>,
    ) -> RequiredChanges<'_> {
        let mut needed = RequiredChanges::default();
        if self.keys.len() > FEW_KEYS {
            return needed;
        }
        let revision = self.gaps[gap];
        for key in 0..self.keys.len() as u32 {
            if !self.may_change(key, gap) {
                needed.kept |= 1 << key;
                continue;
            }
            let now = state.kv(self.keys[key as usize]);
            if let Some(due) = self.unwritable_value(key, now.as_ref(), gap, used) {
                needed.dues.push(due);
                needed.keys.push((key, KeyMismatch::Source(due)));
            }
            if let Some(count) = self.count_missing_puts(key, revision - 1)
                && let Some(version) = now.as_ref().and_then(|now| now.version)
                && count.possible.first() == Some(&gap)
            {
                let created = count.created;
                let least = version + count.certain;
                if least + count.possible.len() as u64 == count.version {
                    needed.puts |= 1 << key;
                    needed.keys.push((key, KeyMismatch::Count { created, is_low: true }));
                } else if least == count.version {
                    needed.kept |= 1 << key;
                    needed.keys.push((key, KeyMismatch::Count { created, is_low: false }));
                }
            }
            let Some(fact) = self
                .next_observation(key, revision)
                .filter(|fact| self.is_last_chance_to_change(key, gap, fact))
            else {
                continue;
            };
            let (field, aspect) = match fact.what {
                KeyState::Absent if now.is_some() => (&mut needed.deletes, KeyAspect::Gone),
                KeyState::Here(..) | KeyState::Kept
                    if now.is_none() && fact.mod_revision().is_none_or(|modified| modified == revision) =>
                {
                    (&mut needed.puts, KeyAspect::There)
                }
                _ => continue,
            };
            *field |= 1 << key;
            needed.keys.push((key, KeyMismatch::Key(aspect)));
        }
        needed
    }

    /// Returns true if no gap between this one and a fact can change the key.
    fn is_last_chance_to_change(&self, key: u32, gap: usize, fact: &KeyObservation<'_>) -> bool {
        let mut until = self.gaps[gap + 1..]
            .iter()
            .zip(gap + 1..)
            .take_while(|(gap, _)| **gap <= fact.revision);
        !until.any(|(_, gap)| self.may_change(key, gap)) && !self.may_hide_deletes(self.gaps[gap], fact.revision)
    }

    /// Returns why a key does not fit in a state whose newest revision is that of a gap; `None` if it fits.
    pub(crate) fn find_key_mismatch(
        &self,
        key: u32,
        state: &EtcdKv,
        gap: usize,
        used: &BTreeMap<u32, usize>,
    ) -> Option<KeyMismatch<'_>> {
        let revision = state.revision();
        let fact = self.next_observation(key, revision)?;
        let now = state.kv(self.keys[key as usize]);
        if let Some(due) = self.unwritable_value(key, now.as_ref(), gap, used) {
            return Some(KeyMismatch::Source(due));
        }
        let miscount = self.version_count_conflict(key, now.as_ref(), revision);
        if miscount.is_some() {
            return miscount;
        }
        let aspect = match (fact.what, &now) {
            (KeyState::Absent, _) => KeyAspect::Gone,
            (_, None) => KeyAspect::There,
            _ => KeyAspect::Value,
        };
        let is_last = self.is_last_chance_to_change(key, gap, fact);
        let agrees = match fact.what {
            KeyState::Changed(_) => true,
            KeyState::Kept => now.is_some() || !is_last,
            KeyState::Absent => now.is_none() || !is_last,
            KeyState::Here(value, kv) => match kv.and_then(|kv| Some((kv, kv.modified?))) {
                Some((kv, modified)) if modified <= revision => {
                    return (!now.is_some_and(|now| now.agrees_with(kv)))
                        .then_some(KeyMismatch::Key(KeyAspect::Numbers));
                }
                Some(_) => true,
                None => !is_last || now.is_some_and(|now| value.is_none() || now.value.as_ref() == value),
            },
        };
        (!agrees).then_some(KeyMismatch::Key(aspect))
    }

    /// Returns a misfit if too few or too many revisions are left for the version that a key is read with next.
    fn version_count_conflict(&self, key: u32, now: Option<&Kv>, revision: u64) -> Option<KeyMismatch<'_>> {
        let count = self.count_missing_puts(key, revision)?;
        let created = count.created;
        let Some(now) = now.filter(|now| now.created == Some(created)) else {
            return Some(KeyMismatch::Key(KeyAspect::Numbers));
        };
        let least = now.version.unwrap_or(count.version) + count.certain;
        let is_low = least + (count.possible.len() as u64) < count.version;
        (is_low || least > count.version).then_some(KeyMismatch::Count { created, is_low })
    }

    /// Determines how an existing key gets from a revision to the version that it is read with next.
    fn count_missing_puts(&self, key: u32, revision: u64) -> Option<VersionCount> {
        // Otherwise every gap would scan the rest of a history that shows no versions.
        if !self.has_numbers {
            return None;
        }
        let of = &self.of[key as usize];
        // Changes that were acknowledged.
        let mut known = 0;
        for fact in &of[of.partition_point(|fact| fact.revision <= revision)..] {
            match fact.what {
                KeyState::Changed(None) | KeyState::Absent => return None,
                KeyState::Changed(Some(_)) | KeyState::Kept => known += 1,
                KeyState::Here(_, kv) => {
                    let numbers = kv.and_then(|kv| Some((kv.created?, kv.modified?, kv.version?)));
                    let Some((created, modified, version)) = numbers else {
                        continue;
                    };
                    if created > revision {
                        return None;
                    }
                    let until = |revision| self.gaps.partition_point(|gap| *gap <= revision);
                    let left = (until(revision)..until(modified)).filter(|gap| self.may_change(key, *gap));
                    let (certain, possible): (Vec<usize>, Vec<usize>) =
                        left.partition(|gap| self.is_put_in_gap(key, *gap));
                    return Some(VersionCount {
                        created,
                        version,
                        certain: known + certain.len() as u64,
                        possible,
                    });
                }
            }
        }
        None
    }
}
