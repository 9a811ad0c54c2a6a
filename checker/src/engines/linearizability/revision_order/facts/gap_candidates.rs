//! Finds the operations that can have created the unacknowledged revisions, whatever the state.

use std::collections::{BTreeMap, BTreeSet};

use tribunal_history::Value;

use super::{FEW_KEYS, KeyObservation, KeyObservations, KeyState};
use crate::engines::linearizability::FastHashMap;
use crate::engines::linearizability::revision_order::ForcedOrder;
use crate::spec::etcd_kv::{Request, Txn};

/// The keys that a request may put, those that it may delete, and those that it puts in any case: a bit for each.
#[derive(Clone, Copy, Debug, Default)]
pub(crate) struct WriteFootprint {
    pub puts: u64,
    pub deletes: u64,
    pub(super) certain: u64,
}

impl WriteFootprint {
    pub(super) const ANY: Self = Self {
        puts: u64::MAX,
        deletes: u64::MAX,
        certain: 0,
    };
}

impl<'a> KeyObservations<'a> {
    /// Determines from versions in which gaps each key was changed, and in which it was not.
    pub(super) fn infer_changes_from_versions(&mut self) {
        let mut all_kept = Vec::with_capacity(self.of.len());
        let mut pins: Vec<(usize, u32)> = Vec::new();
        for (key, of) in (0..).zip(&self.of) {
            // By mod revision: each state that was read, and when it was last read.
            let mut seen: BTreeMap<u64, (u64, u64, u64)> = BTreeMap::new();
            let mut acknowledged: BTreeSet<u64> = BTreeSet::new();
            for fact in of {
                match fact.what {
                    KeyState::Changed(_) | KeyState::Kept => {
                        acknowledged.insert(fact.revision);
                    }
                    KeyState::Here(_, Some(kv)) => {
                        if let (Some(created), Some(modified), Some(version)) = (kv.created, kv.modified, kv.version) {
                            let state = seen.entry(modified).or_insert((created, version, modified));
                            state.2 = state.2.max(fact.revision);
                        }
                    }
                    KeyState::Here(..) | KeyState::Absent => {}
                }
            }
            let among = |from: u64, to: u64| -> Vec<usize> {
                let behind = |revision| self.gaps.partition_point(|gap| *gap <= revision);
                (behind(from)..behind(to - 1))
                    .filter(|gap| self.may_change(key, *gap))
                    .collect()
            };
            let mut kept = Vec::new();
            let mut before = (0, 0, 0);
            for (modified, (created, version, last)) in seen {
                if before.0 != created {
                    pins.extend(self.gaps.binary_search(&created).map(|gap| (gap, key)));
                    before = (created, created, 1);
                }
                let (_, from, counted) = before;
                if from < modified {
                    let known = acknowledged.range(from + 1..modified).count() as u64;
                    let gaps = among(from, modified);
                    let missing = version.checked_sub(counted + 1 + known);
                    // The key exists, so an operation that changes no other key puts it.
                    let puts = |gap: &usize| {
                        self.is_put_in_gap(key, *gap)
                            || self.keys.len() <= FEW_KEYS
                                && (0..self.keys.len() as u32)
                                    .all(|other| other == key || !self.may_change(other, *gap))
                    };
                    let (certain, possible): (Vec<usize>, Vec<usize>) = gaps.into_iter().partition(puts);
                    let is_all = missing == Some((certain.len() + possible.len()) as u64);
                    if missing == Some(certain.len() as u64) {
                        kept.extend(possible.iter().map(|gap| (self.gaps[*gap], self.gaps[*gap])));
                    }
                    let changed = certain.into_iter().chain(possible.into_iter().filter(|_| is_all));
                    pins.extend(changed.map(|gap| (gap, key)));
                }
                kept.push((modified + 1, last));
                before = (created, modified, version);
            }
            all_kept.push(kept);
        }
        self.kept = all_kept;
        let changed = KeyObservation {
            revision: 0,
            at: 0,
            what: KeyState::Here(None, None),
        };
        for (gap, key) in pins {
            if !self.is_put_in_gap(key, gap) {
                self.pins[gap].push((key, changed));
            }
        }
    }

    /// Finds the operations that can have filled each gap in which a key is known to have been put.
    pub(super) fn find_gap_candidates(&mut self, frame: &ForcedOrder<'a>) {
        let writers = self.writers_by_key_and_value(frame);
        let mut of_key: FastHashMap<u32, Vec<u32>> = FastHashMap::default();
        #[expect(clippy::iter_over_hash_type, reason = "they are sorted below")]
        for ((key, _), writers) in &writers {
            of_key.entry(*key).or_default().extend(writers);
        }
        let makers = |gap: usize| {
            let value = |(key, fact): &(u32, KeyObservation<'a>)| Some((*key, Some(fact.value()?)));
            let mut all: Vec<u32> = match self.pins[gap].iter().find_map(value) {
                Some((key, value)) => {
                    let all = [value, None].into_iter().filter_map(|value| writers.get(&(key, value)));
                    all.flatten().copied().collect()
                }
                None => of_key.get(&self.pins[gap].first()?.0)?.clone(),
            };
            all.retain(|filler| self.can_fill(frame, *filler, gap));
            all.sort_unstable_by_key(|filler| frame.entries[*filler as usize].call);
            all.dedup();
            Some(all)
        };
        self.makers = (0..frame.gaps.len()).map(makers).collect();
        let keys = |makers: &Vec<u32>| {
            let txns = makers.iter().filter_map(|filler| frame.filler_txn(*filler));
            txns.flat_map(|txn| self.key_ids_changed_by(txn)).collect()
        };
        self.changeable = self.makers.iter().map(|makers| makers.as_ref().map(keys)).collect();
    }

    /// Returns the operations that put each key, by value; those that keep the value are listed under `None`.
    pub(super) fn writers_by_key_and_value(
        &self,
        frame: &ForcedOrder<'a>,
    ) -> FastHashMap<(u32, Option<&'a Value>), Vec<u32>> {
        let mut writers: FastHashMap<(u32, Option<&Value>), Vec<u32>> = FastHashMap::default();
        for (filler, txn) in frame.filler_transactions() {
            txn.for_each_request(&mut |request| {
                let Some((key, value)) = request.as_put() else { return };
                let Some(key) = self.find_key_id(key) else { return };
                let writers = writers.entry((key, value)).or_default();
                if writers.last() != Some(&filler) {
                    writers.push(filler);
                }
            });
        }
        writers
    }

    /// Returns true if a filler can have filled a gap, whatever the state.
    pub(crate) fn can_fill(&self, frame: &ForcedOrder<'_>, filler: u32, gap: usize) -> bool {
        frame.real_time_allows(filler, &frame.gaps[gap]) && self.can_produce_state(frame, filler, gap)
    }

    /// Does the same regardless of time.
    pub(super) fn can_produce_state(&self, frame: &ForcedOrder<'_>, filler: u32, gap: usize) -> bool {
        let Some(txn) = frame.filler_txn(filler) else {
            return true;
        };
        let revision = self.gaps[gap];
        let is_untouched = |key| self.is_untouched(key, revision);
        let changes_kept = |request: &Request| match request {
            Request::Put { key, .. } | Request::Edit { key, .. } | Request::Delete { key, end: None } => {
                self.find_key_id(key).is_some_and(is_untouched)
            }
            Request::Delete { key, end } => self.key_ids_in_range(key, end.as_ref()).any(is_untouched),
            _ => false,
        };
        if txn.compares.is_empty() && txn.then.iter().any(changes_kept) {
            return false;
        }
        self.pins[gap].iter().all(|(key, fact)| {
            let pinned = self.keys[*key as usize];
            let seen = fact.value();
            let fits = |value: Option<&Value>| value.zip(seen).is_none_or(|(value, seen)| value == seen);
            txn.any_request(|request| {
                request
                    .as_put()
                    .is_some_and(|(key, value)| key == pinned && fits(value))
            })
        })
    }

    /// Returns true if a key was certainly put in a gap.
    pub(super) fn is_put_in_gap(&self, key: u32, gap: usize) -> bool {
        self.pins[gap].iter().any(|(pinned, _)| *pinned == key)
    }

    /// Returns true if a key can have been changed in a gap.
    pub(crate) fn may_change(&self, key: u32, gap: usize) -> bool {
        !self.is_untouched(key, self.gaps[gap])
            && self.unchanged[gap].binary_search(&key).is_err()
            && self
                .changeable
                .get(gap)
                .and_then(Option::as_ref)
                .is_none_or(|keys| keys.contains(&key))
    }

    /// Returns true if a key was certainly not changed in a revision that no one acknowledged.
    pub(super) fn is_untouched(&self, key: u32, revision: u64) -> bool {
        let kept = self.kept.get(key as usize).map_or(&[][..], Vec::as_slice);
        let before = kept.partition_point(|(first, _)| *first <= revision);
        before.checked_sub(1).is_some_and(|before| kept[before].1 >= revision)
    }

    /// Returns the keys that a transaction reaches if its comparisons hold, and if they do not.
    pub(super) fn write_footprints(&self, txn: &Txn) -> [WriteFootprint; 2] {
        [true, txn.compares.is_empty()].map(|held| self.branch_write_footprint(txn.branch(held)))
    }

    fn branch_write_footprint(&self, requests: &[Request]) -> WriteFootprint {
        let txn = Txn {
            then: requests.to_vec().into(),
            ..Txn::default()
        };
        let mut reach = WriteFootprint::default();
        txn.for_each_request(&mut |request| {
            let bits = |(first, end)| self.key_ids_in_range(first, end).fold(0, |bits, key| bits | 1 << key);
            match request {
                Request::Put { .. } | Request::Edit { .. } => reach.puts |= request.key_range().map_or(0, bits),
                Request::Delete { .. } => reach.deletes |= request.key_range().map_or(0, bits),
                _ => {}
            }
        });
        let puts = (0..)
            .zip(&self.keys)
            .filter(|(_, key)| txn.certain_put_or_delete(key) == Some(true));
        reach.certain = puts.fold(0, |bits, (key, _): (u32, _)| bits | 1 << key);
        reach
    }

    /// Returns the keys that a transaction may change.
    pub(crate) fn key_ids_changed_by(&self, txn: &Txn) -> Vec<u32> {
        let mut spans = Vec::new();
        txn.for_each_request(&mut |request| spans.extend(request.key_range().filter(|_| request.range().is_none())));
        self.key_ids_in_spans(spans)
    }
}
