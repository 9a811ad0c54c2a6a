//! The search within a segment: depth-first over its gaps in order, with one state that is reverted where a choice was
//! wrong. The entries between two gaps are forced, and replayed at once.
//!
//! A choice is first checked against what the history says about the keys that it changes (`facts`), so a wrong one is
//! mostly found where it is made. If nothing fits, the search goes back to the last gap that the failure depends on
//! (conflict-directed backjumping, Prosser 1993): one that was filled since the keys in question were last read as a
//! whole, or one that holds an operation which would have fitted. If there is none, nothing fills the segment.

use std::collections::{BTreeMap, BTreeSet};
use std::mem;

use super::ForcedOrder;
use super::facts::{self, FEW_KEYS, KeyAspect, KeyObservations, NextReadValue, RequiredChanges, WriteFootprint};
use super::search::{FurthestFailure, GapFillSearch, IndependentGapGroup, Mismatch};
use crate::spec::Spec;
use crate::spec::etcd_kv::{Answer, EtcdKv, Op, Request, Txn, TxnRet};
use crate::support::random::Draw;

/// The result of an attempt.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum AttemptResult {
    /// Every gap is filled.
    Found,
    /// No choice fills them, except perhaps with the requests in `wanted`.
    Nothing,
    /// It took too long; this is the furthest gap.
    TooHard(usize),
}

/// A gap on the path.
#[derive(Default)]
struct DecisionLevel<'a> {
    /// The changes that it must make to the keys.
    needed: RequiredChanges<'a>,
    /// The operation that is tried first.
    first: Option<u32>,
    /// The next operation to try, counted from an offset `from` among those that can fill the gap.
    next: usize,
    from: Option<usize>,
    tried: BTreeSet<u32>,
    /// The choices that can help, once something was tried.
    alternatives: Option<AlternativeFillers>,
    chosen: Option<u32>,
    /// Gaps that the failures so far depend on.
    conflicts: ConflictSet,
}

/// The other choices in a gap that could resolve a failure.
#[derive(Clone, Debug, Default)]
struct AlternativeFillers {
    /// All of them.
    any: bool,
    /// Requests that put one of these keys: a bit for each.
    puts: u64,
    /// Requests that delete one of these keys.
    deletes: u64,
    /// These requests.
    requests: BTreeSet<u32>,
}

impl AlternativeFillers {
    const ANY: Self = Self {
        any: true,
        puts: 0,
        deletes: 0,
        requests: BTreeSet::new(),
    };

    /// Returns this request as the only alternative.
    fn only_request(request: u32) -> Self {
        Self {
            requests: BTreeSet::from([request]),
            ..Self::default()
        }
    }

    /// Returns all requests that change one of these keys in a way that could fit.
    fn changing_keys(keys: impl Iterator<Item = (u32, KeyAspect)>, facts: &KeyObservations<'_>) -> Self {
        let mut alternatives = Self {
            any: facts.keys.len() > FEW_KEYS,
            ..Self::default()
        };
        for (key, aspect) in keys {
            let bit = 1u64.wrapping_shl(key);
            alternatives.puts |= if aspect == KeyAspect::Gone { 0 } else { bit };
            alternatives.deletes |= if aspect == KeyAspect::There { 0 } else { bit };
        }
        alternatives
    }

    fn contains_filler(&self, filler: u32, reach: WriteFootprint) -> bool {
        self.any || reach.puts & self.puts != 0 || reach.deletes & self.deletes != 0 || self.requests.contains(&filler)
    }

    /// Adds more alternatives, and returns whether any of them is new.
    fn merge(&mut self, other: Self) -> bool {
        let before = (self.any, self.puts, self.deletes, self.requests.len());
        self.any |= other.any;
        self.puts |= other.puts;
        self.deletes |= other.deletes;
        self.requests.extend(other.requests);
        before != (self.any, self.puts, self.deletes, self.requests.len())
    }
}

/// The gaps that a failure depends on, each with the alternatives that could avoid it. The failure recurs unless one
/// of these alternatives is chosen, so the search can jump over all other gaps.
#[derive(Debug, Default)]
pub(super) struct ConflictSet(BTreeMap<usize, AlternativeFillers>);

impl ConflictSet {
    fn with_any_alternative(gaps: impl IntoIterator<Item = usize>) -> Self {
        Self(gaps.into_iter().map(|gap| (gap, AlternativeFillers::ANY)).collect())
    }

    fn add(&mut self, gap: usize, alternatives: AlternativeFillers) {
        self.0.entry(gap).or_default().merge(alternatives);
    }

    fn extend(&mut self, other: Self) {
        for (gap, alternatives) in other.0 {
            self.add(gap, alternatives);
        }
    }
}

/// The restart schedule. Where many requests fit a gap, one bad early choice can cost a long time. So a search that
/// makes no progress goes back and tries the requests in another order.
#[derive(Clone, Copy)]
struct RestartSchedule {
    count: u64,
    /// Restarts since the search last made progress: the more, the more the order differs.
    since: u32,
    /// Steps between two restarts.
    interval: u64,
    /// The step at which the next one is due.
    due: u64,
}

/// Steps before the first restart.
const RESTART_AFTER: u64 = 1_000;

/// A request that takes effect was mostly sent no more than this many requests ago.
const RECENT: usize = 64;

/// The number of gaps that a restart goes back from the furthest one.
const RESTART_BACK: usize = 30;

impl DecisionLevel<'_> {
    /// Learns why a choice was wrong.
    fn learn_from_conflict(&mut self, conflicts: ConflictSet, alternatives: AlternativeFillers) {
        self.conflicts.extend(conflicts);
        // Candidates that were skipped as useless may resolve the new conflict, so the scan starts over.
        if self.alternatives.get_or_insert_default().merge(alternatives) {
            self.next = 0;
        }
    }
}

pub(crate) struct GapGroupAttempt<'s, 'a> {
    pub search: &'s mut GapFillSearch<'a>,
    segment: IndependentGapGroup,
    pub state: EtcdKv,
    /// By request that is used here: the gap that it fills.
    pub fills: BTreeMap<u32, usize>,
    /// Requests that would have fitted, but that other segments keep.
    pub wanted: BTreeSet<u32>,
    pub failure: Option<FurthestFailure>,
    /// True if requests may be taken from other segments.
    may_steal: bool,
    path: Vec<DecisionLevel<'a>>,
    deepest: usize,
    restarts: RestartSchedule,
}

impl<'s, 'a> GapGroupAttempt<'s, 'a> {
    /// Creates an attempt; `state` is the one before the first gap.
    pub(crate) fn new(search: &'s mut GapFillSearch<'a>, segment: IndependentGapGroup, state: EtcdKv) -> Self {
        let restarts = RestartSchedule {
            count: 0,
            since: 0,
            interval: RESTART_AFTER,
            due: search.steps + RESTART_AFTER,
        };
        Self {
            search,
            deepest: segment.gaps.start,
            segment,
            state,
            fills: BTreeMap::new(),
            wanted: BTreeSet::new(),
            failure: None,
            may_steal: false,
            path: Vec::new(),
            restarts,
        }
    }

    /// Tries everything, beginning with the preferred choices.
    pub(crate) fn run(&mut self, may_steal: bool, steps: u64) -> AttemptResult {
        self.may_steal = may_steal;
        let steps_max = self.search.steps_max.min(self.search.steps + steps);
        self.wanted.clear();
        self.path.clear();
        self.fills.clear();
        self.state
            .revert_to(self.search.gap_revision(self.segment.gaps.start) - 1);
        self.descend();
        loop {
            let gap = self.segment.gaps.start + self.path.len() - 1;
            if gap == self.segment.gaps.end {
                return AttemptResult::Found;
            }
            if self.search.steps > steps_max {
                return AttemptResult::TooHard(self.deepest);
            }

            if gap > self.deepest {
                self.deepest = gap;
                self.restarts.since = 0;
                self.restarts.due = self.search.steps + self.restarts.interval;
            } else if self.search.steps > self.restarts.due {
                self.restart();
                continue;
            }

            let conflicts = match self.next_candidate(gap) {
                Some(filler) => match self.fill_gap(gap, filler) {
                    Ok(()) => {
                        self.descend();
                        continue;
                    }
                    Err(mut conflicts) => {
                        self.undo_from(gap);
                        if let Some(alternatives) = conflicts.0.remove(&gap) {
                            self.decision_level_mut(gap)
                                .learn_from_conflict(conflicts, alternatives);
                            continue;
                        }
                        // No choice here makes a difference.
                        conflicts
                    }
                },
                None => mem::take(&mut self.decision_level_mut(gap).conflicts),
            };
            let at = self.search.frame.gaps[gap].at;
            let revision = self.search.gap_revision(gap);
            self.record_conflict(at, Mismatch::Gap(revision), |_| None);
            if !self.backjump(conflicts) {
                return AttemptResult::Nothing;
            }
        }
    }

    fn decision_level_mut(&mut self, gap: usize) -> &mut DecisionLevel<'a> {
        &mut self.path[gap - self.segment.gaps.start]
    }

    /// Goes on with the next gap.
    fn descend(&mut self) {
        let next = self.segment.gaps.start + self.path.len();
        // After restarts that led nowhere, the preferred choice is not always the first.
        let RestartSchedule { count, since, .. } = self.restarts;
        let is_preferred = |_: &u32| Draw::new(count << 32 | next as u64).below(1 + u64::from(since)) < 2;
        let preferred = self.search.preferred.get(next).copied().flatten().filter(is_preferred);
        let mut needed = RequiredChanges::default();
        let mut conflicts = ConflictSet::default();
        if next < self.segment.gaps.end {
            let gap = self.search.frame.gaps[next];
            needed = self.search.facts.required_changes(&self.state, next, &self.fills);
            for (key, mismatch) in mem::take(&mut needed.keys) {
                conflicts.extend(self.conflicts_for_mismatch(key, mismatch, next, gap.revision - 1, gap.at));
            }
        }
        self.path.push(DecisionLevel {
            needed,
            conflicts,
            first: preferred.filter(|filler| self.search.fills[*filler as usize].is_none()),
            ..DecisionLevel::default()
        });
    }

    /// Empties a gap and all gaps after it.
    fn undo_from(&mut self, gap: usize) {
        let from = gap - self.segment.gaps.start;
        for level in &mut self.path[from..] {
            if let Some(chosen) = level.chosen.take() {
                self.fills.remove(&chosen);
            }
        }
        self.path.truncate(from + 1);
        self.state.revert_to(self.search.gap_revision(gap) - 1);
    }

    /// Goes back a little and begins again there, in another order.
    fn restart(&mut self) {
        let restarts = &mut self.restarts;
        restarts.count += 1;
        restarts.since += 1;
        // The interval grows without bound, so some attempt runs to its end, and the search stays complete.
        restarts.interval += restarts.interval / 8;
        restarts.due = self.search.steps + restarts.interval;
        let start = self.segment.gaps.start;
        let newest = start + self.path.len() - 1;
        let from = self.deepest.saturating_sub(RESTART_BACK).clamp(start, newest);
        self.undo_from(from);
        self.path.pop();
        self.descend();
    }

    /// Goes back to the last of these gaps; returns false if there is none.
    fn backjump(&mut self, mut conflicts: ConflictSet) -> bool {
        let Some((last, alternatives)) = conflicts.0.pop_last() else {
            return false;
        };
        self.undo_from(last);
        self.decision_level_mut(last)
            .learn_from_conflict(conflicts, alternatives);
        true
    }

    /// Returns the next choice: the preferred one or one that can resolve the failure, then unused ones, then the rest.
    fn next_candidate(&mut self, gap: usize) -> Option<u32> {
        let frame = self.search.frame;
        let facts = self.search.facts;
        let fillers = facts.makers[gap].as_ref().unwrap_or(&frame.fillers);
        let begun = count_invoked_before(frame, fillers, frame.gaps[gap].call_before);
        let level = &self.path[gap - self.segment.gaps.start];
        let from = level.from.unwrap_or_else(|| self.first_offset(gap, fillers));
        let fits = |filler: &u32| {
            !level.tried.contains(filler)
                && facts.reach[*filler as usize].iter().any(|reach| {
                    level.needed.is_met_by(*filler, *reach)
                        && level
                            .alternatives
                            .as_ref()
                            .is_none_or(|alternatives| alternatives.contains_filler(*filler, *reach))
                })
                && facts.can_fill(frame, *filler, gap)
        };

        let mut found = match &level.alternatives {
            None => level.first.filter(fits),
            Some(alternatives) => alternatives.requests.iter().copied().find(fits),
        };

        // Two passes over the fillers that have begun: first those that are neither used nor reserved, then all.
        let mut next = level.next;
        while found.is_none() && next < 2 * begun {
            let filler = fillers[(from + next) % begun];
            let is_due = next >= begun || !self.is_used(filler) && self.search.reserved[filler as usize].is_none();
            if is_due {
                found = Some(filler).filter(fits);
            }
            next += 1;
        }

        let level = self.decision_level_mut(gap);
        level.next = next;
        level.from = Some(from);
        level.tried.extend(found);
        found
    }

    /// Returns the offset at which a gap begins among its fillers: after the request that filled the gap before it,
    /// since a leader mostly proposes requests in the order in which they were sent.
    fn first_offset(&self, gap: usize, fillers: &[u32]) -> usize {
        let frame = self.search.frame;
        let before = gap.checked_sub(1).and_then(|before| self.search.preferred[before]);
        let after = before.map_or(0, |before| frame.entries[before as usize].call + 1);
        let recent = frame.gaps[gap].at.checked_sub(RECENT);
        let after = recent.map_or(0, |at| frame.timing_at(at).call).max(after);
        let RestartSchedule { count, since, .. } = self.restarts;
        let drawn = Draw::new(count << 32 | gap as u64).below(1 << since.min(10));
        count_invoked_before(frame, fillers, after) + drawn as usize
    }

    fn is_used(&self, filler: u32) -> bool {
        self.fills.contains_key(&filler) || self.search.fills[filler as usize].is_some()
    }

    /// Fills a gap with an operation, and replays the entries after it.
    fn fill_gap(&mut self, gap: usize, filler: u32) -> Result<(), ConflictSet> {
        self.search.steps += 1;
        let known = self.search.facts;
        let revision = self.search.gap_revision(gap);
        let op = &self.search.frame.acts[&filler];
        let ret = self.state.invoke(op);
        let mut changed = Vec::new();
        match (op, &ret.txn) {
            (Op::Txn(txn), Some(ret)) => collect_changed_keys(known, txn, ret, &mut changed),
            _ => changed.extend(0..known.keys.len() as u32),
        }
        let at = self.search.frame.gaps[gap].at;
        let is_forbidden_change =
            |key: &u32| !known.may_change(*key, gap) && self.state.has_changed(known.keys[*key as usize], revision);
        // The filler must create this revision, and change only keys that the history allows to change in it.
        if self.state.revision() != revision || changed.iter().any(is_forbidden_change) {
            let keys = self.decisive_keys(op.txn(), revision - 1, true);
            let mut conflicts = self.gaps_affecting_keys(&keys, gap, revision - 1, at);
            conflicts.add(gap, AlternativeFillers::ANY);
            return Err(conflicts);
        }

        match known.keys.len() as u32 {
            all if all as usize <= FEW_KEYS => changed = (0..all).collect(),
            _ => changed.extend(known.pins[gap].iter().map(|(key, _)| *key)),
        }
        let mismatches: Vec<(u32, facts::KeyMismatch)> = changed
            .into_iter()
            .filter_map(|key| Some((key, known.find_key_mismatch(key, &self.state, gap, &self.fills)?)))
            .collect();
        if !mismatches.is_empty() {
            self.decision_level_mut(gap).chosen = Some(filler);
            // Any one mismatch refutes the choice. The smallest conflict set leaves the fewest gaps to revisit.
            let conflict_sets = mismatches
                .into_iter()
                .map(|(key, mismatch)| self.conflicts_for_mismatch(key, mismatch, gap + 1, revision, at));
            let conflicts = conflict_sets.min_by_key(|conflicts| conflicts.0.len());
            self.decision_level_mut(gap).chosen = None;
            return Err(conflicts.unwrap_or_default());
        }

        // A request takes effect only once. This is tested late, so that only a request that fits causes a conflict.
        if let Some(&other) = self.fills.get(&filler) {
            // If the search returns to the other gap, it should try another request there and leave this one.
            if known.makers[gap].is_none() {
                self.search.preferred[gap] = Some(filler);
            }
            if known.makers[other].is_none() {
                self.search.preferred[other] = None;
            }
            return Err(ConflictSet::with_any_alternative([other, gap]));
        }

        if !self.search.may_take_request(filler, &self.segment, self.may_steal) {
            self.wanted.insert(filler);
            return Err(ConflictSet::with_any_alternative([gap]));
        }

        let fills = &self.fills;
        if let Err(seen) = self
            .search
            .assign_filler(gap, filler, &|other| fills.contains_key(&other))
        {
            let blocking = seen.iter().filter_map(|seen| self.fills.get(seen).copied());
            return Err(ConflictSet::with_any_alternative(blocking.chain([gap])));
        }
        self.decision_level_mut(gap).chosen = Some(filler);
        self.fills.insert(filler, gap);
        self.replay_until_gap(gap + 1)
    }

    /// Replays the forced entries between the gap before `next` and that one.
    pub(crate) fn replay_until_gap(&mut self, next: usize) -> Result<(), ConflictSet> {
        let frame = self.search.frame;
        let from = next.checked_sub(1).map_or(0, |gap| frame.gaps[gap].at);
        let until = frame.gaps.get(next).map_or(frame.forced.len(), |gap| gap.at);
        for at in from..until {
            self.search.steps += 1;
            let index = frame.forced[at];
            let entry = frame.entries[index as usize];
            if entry.step(&mut self.state) {
                continue;
            }

            let before = frame.timing_at(at).revision_before();
            self.state.revert_to(before);
            let (keys, oldest) = self.accessed_keys(entry.op.txn(), before);
            self.record_conflict(at, Mismatch::Entry(index), |state| {
                state.explain_mismatch(&entry.op, entry.ret.as_ref()?)
            });
            return Err(self.gaps_affecting_keys(&keys, next, oldest, at));
        }
        self.check_historical_reads(next, until)?;
        self.check_rejections(next, until)
    }

    /// Checks what later requests read of the revisions since the last gap.
    fn check_historical_reads(&mut self, next: usize, until: usize) -> Result<(), ConflictSet> {
        let frame = self.search.frame;
        let facts = self.search.facts;
        let reads_before = |revision| facts.past.partition_point(|past| past.revision < revision);
        let begin = next.checked_sub(1).map_or(0, |gap| self.search.gap_revision(gap));
        for past in &facts.past[reads_before(begin)..reads_before(self.search.gap_revision(next))] {
            self.search.steps += 1;
            if !self.state.is_valid_step(&past.op, &past.ret) {
                let (keys, oldest) = self.accessed_keys(past.op.txn(), past.revision);
                let entry = frame.forced[past.at as usize];
                self.record_conflict(until, Mismatch::Entry(entry), |state| {
                    state.explain_mismatch(&past.op, &past.ret)
                });
                return Err(self.gaps_affecting_keys(&keys, next, oldest, until));
            }
        }
        Ok(())
    }

    /// Notes what did not fit, unless something later did not fit either.
    fn record_conflict(&mut self, at: usize, what: Mismatch, why: impl FnOnce(&EtcdKv) -> Option<String>) {
        if self.failure.as_ref().is_none_or(|failure| failure.at < at) {
            let why = why(&self.state);
            self.failure = Some(FurthestFailure { at, what, why });
        }
    }

    /// Checks that each refusal between the gap before `next` and that one had a reason.
    fn check_rejections(&mut self, next: usize, until: usize) -> Result<(), ConflictSet> {
        let begin = next.checked_sub(1).map_or(0, |gap| self.search.gap_revision(gap));
        let end = self.search.gap_revision(next);
        for &refusal in &self.segment.refusals {
            let refused = &self.search.refused[refusal as usize];
            if refused.last < begin || refused.last >= end && end < u64::MAX {
                continue;
            }
            self.search.steps += 1;
            if self
                .search
                .is_rejection_justified(refused, &self.state, &|filler| self.is_used(filler))
            {
                continue;
            }
            let conflicts = match refused.last > self.state.revision() {
                // An unused filler may justify this refusal by taking effect after the last known revision. Any gap may
                // have used up that filler, so all of them matter.
                true => ConflictSet::with_any_alternative(self.segment.gaps.start..next),
                false => {
                    let (keys, oldest) = self.accessed_keys(Some(refused.txn), refused.first);
                    self.gaps_affecting_keys(&keys, next, oldest, until)
                }
            };
            self.record_conflict(until, Mismatch::Refusal(refusal), |_| None);
            return Err(conflicts);
        }
        Ok(())
    }

    /// Returns the keys that a transaction concerns, and the oldest revision that it reads, if it finds a state of this
    /// revision. Without a transaction it is the end of a lease, which may concern every key.
    fn accessed_keys(&self, txn: Option<&Txn>, revision: u64) -> (Vec<(u32, KeyAspect)>, u64) {
        let facts = self.search.facts;
        let Some(txn) = txn else {
            return (
                (0..facts.keys.len() as u32)
                    .map(|key| (key, KeyAspect::Numbers))
                    .collect(),
                1,
            );
        };
        let keys = facts
            .accessed_key_ids(txn)
            .into_iter()
            .map(|key| (key, KeyAspect::Numbers));
        (keys.collect(), txn.oldest_revision().unwrap_or(revision).min(revision))
    }

    /// Returns the gaps before `next` that are responsible for what is wrong with a key at a revision.
    fn conflicts_for_mismatch(
        &mut self,
        key: u32,
        mismatch: facts::KeyMismatch,
        next: usize,
        revision: u64,
        position: usize,
    ) -> ConflictSet {
        let (created, is_low) = match mismatch {
            facts::KeyMismatch::Key(aspect) => {
                return self.gaps_affecting_keys(&[(key, aspect)], next, revision, position);
            }
            facts::KeyMismatch::Source(due) => return self.conflicts_for_missing(key, due, next, revision, position),
            facts::KeyMismatch::Count { created, is_low } => (created, is_low),
        };

        // A version that is too low could be raised where the key was not changed, and one that is too high elsewhere.
        let search = &self.search;
        let start = self.segment.gaps.start;
        let name = search.facts.keys[key as usize];
        let is_conflicting = |gap: &usize| {
            let revision = search.gap_revision(*gap);
            revision > created && search.facts.may_change(key, *gap) && self.state.has_changed(name, revision) != is_low
        };
        let alternatives = match is_low {
            true => AlternativeFillers::changing_keys([(key, KeyAspect::There)].into_iter(), search.facts),
            false => AlternativeFillers::ANY,
        };
        let gaps: Vec<usize> = (start..next).filter(is_conflicting).collect();
        let mut conflicts = ConflictSet::default();
        for gap in gaps {
            conflicts.add(gap, alternatives.clone());
            let chosen = self.path.get(gap - start).and_then(|level| level.chosen);
            let txn = chosen.and_then(|chosen| self.search.frame.filler_txn(chosen));
            if let Some(txn) = txn.filter(|txn| !txn.is_unconditional()) {
                let before = self.search.gap_revision(gap) - 1;
                let at = self.search.frame.gaps[gap].at;
                let keys = self.decisive_keys(Some(txn), before, true);
                conflicts.extend(self.gaps_affecting_keys(&keys, gap, before, at));
            }
        }
        conflicts
    }

    /// Does the same for a value that nothing is left to put: the gaps in which another choice could have put it.
    fn conflicts_for_missing(
        &mut self,
        key: u32,
        due: &NextReadValue<'_>,
        next: usize,
        revision: u64,
        position: usize,
    ) -> ConflictSet {
        let search = &self.search;
        let start = self.segment.gaps.start;
        let name = search.facts.keys[key as usize];
        let was_there = self
            .state
            .values_since(name, search.gap_revision(start) - 1)
            .any(|value| value == due.value);

        // A writer that is used may have taken its other branch, also the last one, which is not among `fills` yet.
        let newest = self.path.last().and_then(|level| level.chosen);
        let used = due
            .writers
            .iter()
            .filter_map(|(writer, _)| match newest == Some(*writer) {
                true => Some(start + self.path.len() - 1),
                false => self.fills.get(writer).copied(),
            });
        let mut conflicts = ConflictSet::with_any_alternative(used);
        if was_there || !conflicts.0.is_empty() {
            conflicts.extend(self.gaps_affecting_keys(&[(key, KeyAspect::Value)], next, revision, position));
            return conflicts;
        }
        for &(writer, last) in &due.writers {
            let gaps = (start..next.min(last + 1)).filter(|gap| search.facts.can_fill(search.frame, writer, *gap));
            gaps.for_each(|gap| conflicts.add(gap, AlternativeFillers::only_request(writer)));
        }
        conflicts
    }

    /// Returns the keys that decide what a transaction does at a revision. Without a transaction it is the end of a
    /// lease, which may concern every key. `include_deletes` adds the keys of its deletes, whose existence decides
    /// whether a delete changes anything.
    fn decisive_keys(&self, txn: Option<&Txn>, revision: u64, include_deletes: bool) -> Vec<(u32, KeyAspect)> {
        let facts = self.search.facts;
        let Some(txn) = txn else {
            return (0..facts.keys.len() as u32)
                .map(|key| (key, KeyAspect::Numbers))
                .collect();
        };
        let mut keys = Vec::new();
        self.state
            .visit_decisive_keys(txn, revision, include_deletes, &mut |first, end, is_counted| {
                let aspect = if is_counted {
                    KeyAspect::Numbers
                } else {
                    KeyAspect::Value
                };
                keys.extend(
                    facts
                        .key_ids_in_spans(vec![(first, end)])
                        .into_iter()
                        .map(|key| (key, aspect)),
                );
            });
        keys
    }

    /// Returns the gaps of this segment before `next` that affect these keys at a revision, as far as answers before a
    /// position do not determine them. With each key comes the part of its state that matters.
    fn gaps_affecting_keys(
        &mut self,
        keys: &[(u32, KeyAspect)],
        next: usize,
        revision: u64,
        position: usize,
    ) -> ConflictSet {
        let frame = self.search.frame;
        let facts = self.search.facts;
        let start = self.segment.gaps.start;

        // By key: the last revision at which answers determine it, the one at which it matters, and what of it matters.
        let mut open: BTreeMap<u32, (u64, u64, KeyAspect)> = BTreeMap::new();
        let require =
            |open: &mut BTreeMap<u32, (u64, u64, KeyAspect)>, keys: &[(u32, KeyAspect)], revision, position| {
                for &(key, aspect) in keys {
                    let settled = facts.last_determined_revision(key, revision, position, aspect == KeyAspect::Numbers);
                    let required = open.entry(key).or_insert((settled, revision, aspect));
                    *required = (
                        required.0.min(settled),
                        required.1.min(revision),
                        required.2.max(aspect),
                    );
                }
            };
        require(&mut open, keys, revision, position);
        let mut conflicts = ConflictSet::default();
        for at in (start..next).rev() {
            let gap = &frame.gaps[at];
            open.retain(|_, (settled, ..)| *settled < gap.revision);
            if open.is_empty() {
                break;
            }
            if !open.keys().any(|key| facts.may_change(*key, at)) {
                continue;
            }
            let Some(chosen) = self.path.get(at - start).and_then(|level| level.chosen) else {
                conflicts.add(at, AlternativeFillers::ANY);
                continue;
            };

            let txn = frame.filler_txn(chosen);
            let mut changed = txn.map(|txn| facts.key_ids_changed_by(txn)).into_iter().flatten();
            let has_changed = txn.is_none() || changed.any(|key| open.contains_key(&key));
            if !has_changed {
                let keys = open.iter().map(|(key, (.., aspect))| (*key, *aspect));
                conflicts.add(at, AlternativeFillers::changing_keys(keys, facts));
                continue;
            }
            conflicts.add(at, AlternativeFillers::ANY);
            match txn.filter(|txn| txn.is_unconditional()) {
                // A key that it deletes is gone, and one that it puts exists, whatever was there.
                Some(txn) => open.retain(|key, (_, required, aspect)| {
                    let puts = txn.certain_put_or_delete(facts.keys[*key as usize]);
                    gap.revision > *required || puts.is_none_or(|puts| puts && *aspect == KeyAspect::Numbers)
                }),
                None => {
                    let keys = self.decisive_keys(txn, gap.revision - 1, false);
                    require(&mut open, &keys, gap.revision - 1, gap.at);
                }
            }
        }
        self.search.steps += conflicts.0.len() as u64 / 4;
        conflicts
    }
}

/// Returns the number of these requests that were sent before a moment.
fn count_invoked_before(frame: &ForcedOrder<'_>, fillers: &[u32], moment: u64) -> usize {
    fillers.partition_point(|&filler| frame.entries[filler as usize].call < moment)
}

/// Collects the keys that a request changed, according to its response.
fn collect_changed_keys(facts: &KeyObservations<'_>, txn: &Txn, ret: &TxnRet, changed: &mut Vec<u32>) {
    for (request, answer) in txn.branch(ret.succeeded).iter().zip(&ret.answers) {
        match (request, answer) {
            (Request::Put { key, .. } | Request::Edit { key, .. }, _) => changed.extend(facts.find_key_id(key)),
            (_, Answer::Delete { prev: Some(prev), .. }) => {
                changed.extend(prev.iter().filter_map(|kv| facts.find_key_id(&kv.key)))
            }
            (Request::Txn(txn), Answer::Txn(ret)) => collect_changed_keys(facts, txn, ret, changed),
            _ => {}
        }
    }
}
