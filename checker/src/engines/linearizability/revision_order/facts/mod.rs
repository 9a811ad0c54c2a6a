//! Collects what a history says about each key, in the order of revisions.
//!
//! For many revisions that no one acknowledged, this determines what created them: a key that was read with such a
//! revision was changed in it, and one that was read later with an earlier revision was not.

use std::collections::BTreeSet;
use std::mem;

use tribunal_history::Value;

mod gap_candidates;
mod required_state;

use super::{ForcedOrder, IsKeyUnchanged};
use crate::engines::linearizability::FastHashMap;
use crate::spec::etcd_kv::{Answer, Compare, Comparison, Key, Kv, Op, Request, Ret, Target, Txn, TxnRet, is_in_range};

pub(crate) use gap_candidates::WriteFootprint;
pub(crate) use required_state::{KeyAspect, KeyMismatch, NextReadValue, RequiredChanges};

/// The state of a key at a revision, as a response shows it.
#[derive(Clone, Copy, Debug)]
pub(crate) struct KeyObservation<'a> {
    pub revision: u64,
    /// Position in the forced order of the response that shows it.
    pub at: u32,
    pub what: KeyState<'a>,
}

/// The state of a key in a [`KeyObservation`].
#[derive(Clone, Copy, Debug)]
pub(crate) enum KeyState<'a> {
    /// It was changed to this value, or deleted.
    Changed(Option<&'a Value>),
    /// It was changed, and kept its value.
    Kept,
    /// It existed, with this value if known, and was read like this if it was read.
    Here(Option<&'a Value>, Option<&'a Kv>),
    /// It did not exist.
    Absent,
}

impl<'a> KeyObservation<'a> {
    /// Returns the value that the key was read with.
    pub(crate) fn value(&self) -> Option<&'a Value> {
        match self.what {
            KeyState::Here(value, _) => value,
            _ => None,
        }
    }

    /// Returns the mod revision that the key was read with.
    pub(crate) fn mod_revision(&self) -> Option<u64> {
        match self.what {
            KeyState::Here(_, kv) => kv?.modified,
            _ => None,
        }
    }
}

/// A read of an earlier revision than the request's own.
#[derive(Debug)]
pub(crate) struct HistoricalRead {
    pub revision: u64,
    /// Position of the request in the forced order.
    pub at: u32,
    pub op: Op,
    pub ret: Ret,
}

/// All facts, by key.
#[derive(Debug, Default)]
pub(crate) struct KeyObservations<'a> {
    pub keys: Vec<&'a Key>,
    numbers: FastHashMap<&'a Key, u32>,
    /// The facts about each key, by revision.
    pub of: Vec<Vec<KeyObservation<'a>>>,
    /// Position in the forced order of the response that is being read.
    at: u32,
    /// Revisions in which keys were deleted that no response names.
    hidden: Vec<u64>,
    /// Revisions that no one acknowledged.
    gaps: Vec<u64>,
    /// The keys that were created in such revisions, as far as they are noted.
    begun: BTreeSet<(&'a Key, u64)>,
    /// True if a transaction may delete a key and put it again, so that it is created in the revision that deletes it.
    may_renew: bool,
    /// True if more than values is shown or compared, so that a put does not determine all of a key's state.
    has_numbers: bool,
    /// For each gap, the keys that were read with its revision, each with one of the facts.
    pub pins: Vec<Vec<(u32, KeyObservation<'a>)>>,
    /// For each key, the first and the last of revisions in which it was not changed.
    kept: Vec<Vec<(u64, u64)>>,
    /// For each gap, the keys that it left unchanged according to the caller, sorted. They need not exist.
    unchanged: Vec<Vec<u32>>,
    /// For each gap with keys in `pins`, the operations that can have created it, in order of call.
    pub makers: Vec<Option<Vec<u32>>>,
    /// For each of those gaps, the keys that may have been changed in it.
    changeable: Vec<Option<BTreeSet<u32>>>,
    /// The values that each key must still reach, by revision.
    dues: Vec<Vec<NextReadValue<'a>>>,
    /// By entry, if there are few keys.
    pub reach: Vec<[WriteFootprint; 2]>,
    /// By revision.
    pub past: Vec<HistoricalRead>,
}

/// Returns true if a comparison needs more than the value of a key, or its existence.
fn compares_metadata(compare: &Compare) -> bool {
    compare.target == Target::Lease || compare.target != Target::Value && compare.value != Value::Int(0)
}

/// The revision of a response.
struct ResponseRevision {
    revision: u64,
    /// The revision of the state before it: the same if nothing was changed.
    before: u64,
    /// True if a single request was executed in it.
    is_single: bool,
}

/// Up to this many keys, each is checked: whether a range lacks it, and whether it can still become what is read next.
pub(crate) const FEW_KEYS: usize = 64;

impl<'a> KeyObservations<'a> {
    pub(crate) fn new(frame: &ForcedOrder<'a>, unchanged: &IsKeyUnchanged<'_>) -> Self {
        let mut facts = Self {
            gaps: frame.gaps.iter().map(|gap| gap.revision).collect(),
            ..Self::default()
        };
        let deletes_all =
            |request: &Request| matches!(request, Request::Delete { end: Some(end), .. } if &**end == "\0");
        facts.may_renew = frame
            .entries
            .iter()
            .any(|entry| matches!(&entry.op, Op::Txn(txn) if txn.any_request(deletes_all)));
        for (_, txn) in frame.filler_transactions() {
            txn.visit_requests_and_compares(&mut |_| {}, &mut |compare| {
                facts.has_numbers |= compares_metadata(compare)
            });
            txn.for_each_request(&mut |request| {
                if let Request::Put { key, .. } | Request::Edit { key, .. } | Request::Delete { key, .. } = request {
                    facts.intern_key(key);
                }
            });
        }
        for (at, &entry) in (0..).zip(&frame.forced) {
            facts.at = at;
            let revision = frame.timings[entry as usize].revision();
            let entry = frame.entries[entry as usize];
            if let (Op::Txn(txn), Some(ret)) = (&entry.op, entry.response()) {
                let change = ResponseRevision {
                    revision,
                    before: revision - u64::from(ret.has_written()),
                    is_single: true,
                };
                facts.record_response(txn, ret, &change);
            }
        }
        facts.past.sort_by_key(|past| past.revision);
        facts.pins = vec![Vec::new(); frame.gaps.len()];
        for (number, of) in (0..).zip(&mut facts.of) {
            if !of.is_sorted_by_key(|fact| fact.revision) {
                of.sort_by_key(|fact| fact.revision);
            }
            for fact in of.iter() {
                let gap = fact.mod_revision().and_then(|modified| frame.gap_index(modified));
                if let Some(gap) = gap
                    && facts.pins[gap].last().is_none_or(|(last, _)| *last != number)
                {
                    facts.pins[gap].push((number, *fact));
                }
            }
        }
        let unchanged_in = |revision: &u64| {
            let keys = (0..).zip(&facts.keys).filter(|(_, key)| unchanged(key, *revision));
            keys.map(|(number, _)| number).collect()
        };
        facts.unchanged = facts.gaps.iter().map(unchanged_in).collect();
        facts.reach = vec![[WriteFootprint::ANY; 2]; frame.entries.len()];
        if facts.keys.len() <= FEW_KEYS {
            for &filler in &frame.fillers {
                facts.reach[filler as usize] = match frame.filler_txn(filler) {
                    Some(txn) => facts.write_footprints(txn),
                    None => {
                        [WriteFootprint {
                            puts: 0,
                            ..WriteFootprint::ANY
                        }; 2]
                    }
                };
            }
        }
        // Facts about one gap may say more about others.
        let mut known = 0;
        loop {
            facts.infer_changes_from_versions();
            facts.find_gap_candidates(frame);
            let pins = facts.pins.iter().map(Vec::len).sum();
            if mem::replace(&mut known, pins) == pins {
                break;
            }
        }
        facts.dues = facts.find_next_read_values(frame);
        facts
    }

    /// Returns the number of a key, and assigns one to a new key.
    fn intern_key(&mut self, key: &'a Key) -> u32 {
        let next = self.keys.len() as u32;
        let number = *self.numbers.entry(key).or_insert(next);
        if number == next {
            self.keys.push(key);
            self.of.push(Vec::new());
        }
        number
    }

    pub(crate) fn find_key_id(&self, key: &Key) -> Option<u32> {
        self.numbers.get(key).copied()
    }

    fn add_observation(&mut self, key: &'a Key, revision: u64, what: KeyState<'a>) {
        let number = self.intern_key(key);
        let at = self.at;
        self.of[number as usize].push(KeyObservation { revision, at, what });
    }

    /// Notes what a response says.
    fn record_response(&mut self, txn: &'a Txn, ret: &'a TxnRet, change: &ResponseRevision) {
        let &ResponseRevision { revision, before, .. } = change;
        for compare in &txn.compares {
            self.has_numbers |= compares_metadata(compare);
            if !ret.succeeded || compare.is != Comparison::Equal || compare.key.end.is_some() {
                continue;
            }
            match compare.target {
                Target::Value => self.add_observation(&compare.key, before, KeyState::Here(Some(&compare.value), None)),
                Target::Lease => {}
                _ if compare.value == Value::Int(0) => self.add_observation(&compare.key, before, KeyState::Absent),
                _ => {}
            }
        }
        let requests = txn.branch(ret.succeeded);
        let is_single = change.is_single && requests.len() == 1;
        for (request, answer) in requests.iter().zip(&ret.answers) {
            match (request, answer) {
                (Request::Range(_) | Request::Select(_), answer) => match request.revision() {
                    None if before < revision => {
                        // It may show the result of the change itself.
                        for kv in answer.kvs() {
                            self.record_previous_state(&kv.key, kv, revision);
                        }
                    }
                    None => self.record_range_response(request, answer, revision),
                    Some(revision) => {
                        self.record_range_response(request, answer, revision);
                        self.record_historical_read(request, answer, revision);
                    }
                },
                (Request::Txn(inner), Answer::Txn(ret)) => {
                    self.record_response(inner, ret, &ResponseRevision { is_single, ..*change })
                }
                (Request::Put { key, .. } | Request::Edit { key, .. }, answer) => {
                    if let Answer::Put { prev: Some(prev) } = answer {
                        match prev {
                            Some(kv) => self.record_previous_state(key, kv, revision),
                            None if is_single => self.add_observation(key, before, KeyState::Absent),
                            None => {}
                        }
                    }
                    let value = request.as_put().and_then(|(_, value)| value);
                    self.add_observation(
                        key,
                        revision,
                        value.map_or(KeyState::Kept, |_| KeyState::Changed(value)),
                    );
                }
                (Request::Delete { .. }, Answer::Delete { prev: Some(prev), .. }) => {
                    for kv in prev {
                        self.record_previous_state(&kv.key, kv, revision);
                        self.add_observation(&kv.key, revision, KeyState::Changed(None));
                    }
                }
                (Request::Delete { key, end }, Answer::Delete { deleted, .. }) => {
                    if is_single {
                        self.record_key_count(key, end.as_ref(), *deleted, before);
                    }
                    match end {
                        _ if *deleted == 0 => {}
                        None => self.add_observation(key, revision, KeyState::Changed(None)),
                        Some(_) => self.hidden.push(revision),
                    }
                }
                _ => {}
            }
        }
    }

    fn record_historical_read(&mut self, request: &Request, answer: &Answer, revision: u64) {
        // Without a gap the request itself shows whether the response is right.
        if self.gaps.is_empty() {
            return;
        }
        self.past.push(HistoricalRead {
            revision,
            at: self.at,
            op: Op::Txn(Txn::one(request.clone())),
            ret: Ret {
                revision: None,
                txn: Some(TxnRet::from_response(true, answer.clone())),
            },
        });
    }

    /// Notes the state of a key before a change, unless the change itself produced it.
    fn record_previous_state(&mut self, key: &'a Key, kv: &'a Kv, revision: u64) {
        self.has_numbers |= kv.version.is_some();
        if kv.modified.is_some_and(|modified| modified < revision) {
            self.record_key_state(key, kv, revision - 1);
        }
    }

    /// Notes the state of a key, and its creation if no one acknowledged that.
    fn record_key_state(&mut self, key: &'a Key, kv: &'a Kv, revision: u64) {
        self.has_numbers |= kv.version.is_some();
        self.add_observation(key, revision, KeyState::Here(kv.value.as_ref(), Some(kv)));
        let created = kv.created.filter(|created| self.gaps.binary_search(created).is_ok());
        if let Some(created) = created.filter(|_| !self.may_renew)
            && self.begun.insert((key, created))
        {
            self.add_observation(key, created - 1, KeyState::Absent);
            self.add_observation(key, created, KeyState::Here(None, None));
        }
    }

    fn record_range_response(&mut self, request: &'a Request, answer: &'a Answer, revision: u64) {
        let (Some(range), kvs) = (request.range(), answer.kvs()) else {
            return;
        };
        for kv in kvs {
            self.record_key_state(&kv.key, kv, revision);
        }
        let is_filtered = matches!(request, Request::Select(select) if select.bounds != [0; 4]);
        let shows_all = !range.count_only && range.limit == 0 && !is_filtered;
        if shows_all && (range.end.is_none() || self.keys.len() <= FEW_KEYS) {
            for key in self.keys_in_range(&range.key, range.end.as_ref()) {
                if kvs.iter().all(|kv| kv.key != *key) {
                    self.add_observation(key, revision, KeyState::Absent);
                }
            }
        } else if let Some(count) = answer.count() {
            self.record_key_count(&range.key, range.end.as_ref(), count, revision);
        }
    }

    /// Notes what follows from the number of keys that existed: none of them, or all.
    fn record_key_count(&mut self, first: &'a Key, end: Option<&'a Key>, count: u64, revision: u64) {
        if end.is_some() && self.keys.len() > FEW_KEYS {
            return;
        }
        let keys = self.keys_in_range(first, end);
        let what = match count {
            0 => KeyState::Absent,
            all if all == keys.len() as u64 => KeyState::Here(None, None),
            _ => return,
        };
        keys.into_iter()
            .for_each(|key| self.add_observation(key, revision, what));
    }

    /// Returns the known keys from `first` on, up to but without `end`.
    fn keys_in_range(&mut self, first: &'a Key, end: Option<&'a Key>) -> Vec<&'a Key> {
        match end {
            None => vec![first],
            Some(_) => self
                .key_ids_in_range(first, end)
                .map(|key| self.keys[key as usize])
                .collect(),
        }
    }

    /// Returns the numbers of the known keys in a range.
    fn key_ids_in_range(&self, first: &Key, end: Option<&Key>) -> impl Iterator<Item = u32> {
        (0..self.keys.len() as u32).filter(move |key| is_in_range(first, end, self.keys[*key as usize]))
    }

    /// Returns the next fact about a key, at this revision or later.
    pub(crate) fn next_observation(&self, key: u32, revision: u64) -> Option<&KeyObservation<'a>> {
        let of = &self.of[key as usize];
        of.get(of.partition_point(|fact| fact.revision < revision))
    }

    /// Returns the last revision up to this one at which answers before a position determine the whole key, or 1.
    pub(crate) fn last_determined_revision(&self, key: u32, revision: u64, position: usize, has_numbers: bool) -> u64 {
        let of = &self.of[key as usize];
        let until = of.partition_point(|fact| fact.revision <= revision);
        let has_all = |kv: &Kv| {
            kv.modified.is_some()
                && (!has_numbers || kv.created.is_some() && kv.version.is_some() && kv.lease.is_some())
        };
        let is_whole = |fact: &&KeyObservation<'_>| match fact.what {
            KeyState::Absent | KeyState::Changed(None) => true,
            KeyState::Changed(Some(_)) => !has_numbers || !self.has_numbers,
            KeyState::Kept => false,
            KeyState::Here(value, kv) => value.is_some() && (!self.has_numbers || kv.is_some_and(has_all)),
        };
        let mut said = of[..until].iter().filter(|fact| (fact.at as usize) < position);
        said.rfind(is_whole).map_or(1, |fact| fact.revision)
    }

    /// Returns true if keys may have been deleted after a revision, up to another one, without being named.
    fn may_hide_deletes(&self, after: u64, until: u64) -> bool {
        let next = self.hidden.partition_point(|revision| *revision <= after);
        self.hidden.get(next).is_some_and(|revision| *revision <= until)
    }

    /// Returns the keys that a request concerns.
    pub(crate) fn accessed_key_ids(&self, txn: &Txn) -> Vec<u32> {
        self.key_ids_in_spans(txn.key_ranges())
    }

    pub(crate) fn key_ids_in_spans(&self, spans: Vec<(&Key, Option<&Key>)>) -> Vec<u32> {
        let mut found = Vec::new();
        for (first, end) in spans {
            match end {
                None => found.extend(self.find_key_id(first)),
                Some(_) => found.extend(self.key_ids_in_range(first, end)),
            }
        }
        found
    }

    /// Returns true if the responses before a gap determine the whole state there, whatever fills the gaps before it.
    pub(crate) fn determines_state_before(&self, gap: usize, frame: &ForcedOrder<'_>) -> bool {
        let before = self.gaps[gap] - 1;
        let at = frame.gaps[gap].at;
        (0..self.keys.len() as u32)
            .all(|key| self.last_determined_revision(key, before, at, true) >= self.gaps[gap - 1])
    }
}
