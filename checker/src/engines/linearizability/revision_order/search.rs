//! Searches for the operations that created the revisions that no one acknowledged.
//!
//! The gaps are divided into segments. Between two of them answers determine each key, so the fillers of one segment
//! matter to the others only because a request takes effect once. Each segment is searched by itself (`segment`), and
//! may take a request from another one, which is then searched again. A request that has gone back and forth stays
//! where it is, and a segment that finds nothing without such requests *needs* one of them. Each need is given a
//! request of its own, by augmenting paths (Kuhn 1955). If there are too few requests, no order exists.

use std::collections::BTreeSet;
use std::mem;
use std::ops::Range;

use super::facts::KeyObservations;
use super::segment::{AttemptResult, GapGroupAttempt};
use super::{ForcedOrder, RejectedRequest};
use crate::spec::etcd_kv::{EtcdKv, Op};

/// The result of the search.
pub(crate) enum GapSearchOutcome {
    /// The operation that fills each gap.
    Found(Vec<u32>),
    /// No choice explains the whole history.
    Nothing(Option<FurthestFailure>),
    /// The search took too long.
    TooHard {
        /// Steps spent.
        steps: u64,
        /// The revision of the furthest gap.
        revision: u64,
    },
}

/// The furthest point that no choice could explain.
#[derive(Clone, Debug)]
pub(crate) struct FurthestFailure {
    /// Position in the forced order.
    pub at: usize,
    /// The gap, entry or refusal that did not fit.
    pub what: Mismatch,
    /// The reason, for people.
    pub why: Option<String>,
}

/// A gap, entry or refusal that does not fit.
#[derive(Clone, Copy, Debug)]
pub(crate) enum Mismatch {
    /// The revision of a gap that nothing can have filled.
    Gap(u64),
    /// An entry whose response does not fit.
    Entry(u32),
    /// The index of a refusal without a reason.
    Refusal(u32),
}

/// Consecutive gaps whose fillers make no difference to any state after them.
#[derive(Clone, Debug, Default)]
pub(crate) struct IndependentGapGroup {
    pub gaps: Range<usize>,
    /// Refusals, by index, whose reason may depend on these fillers.
    pub refusals: BTreeSet<u32>,
}

/// A segment, given by one of its gaps, that cannot be filled without one of these requests.
struct FillerShortage {
    gap: usize,
    requests: Vec<u32>,
}

/// Steps of a search that takes no request from another segment.
const ISOLATED_STEPS: u64 = 200_000;

/// The number of times that a request may be taken from another segment before it stays where it is.
const TAKEN_MAX: u8 = 4;

pub(crate) struct GapFillSearch<'a> {
    pub frame: &'a ForcedOrder<'a>,
    pub facts: &'a KeyObservations<'a>,
    pub refused: &'a [RejectedRequest<'a>],
    pub steps: u64,
    pub steps_max: u64,
    /// For each gap, the filler that was planned or fitted last. It is tried first.
    pub preferred: Vec<Option<u32>>,
    /// By entry: the gap that it is reserved for. Each gap whose possible makers are known has one.
    pub reserved: Vec<Option<usize>>,
    /// By entry: the gap that it fills.
    pub fills: Vec<Option<usize>>,
    /// By entry: the number of times that it was taken from a segment.
    taken: Vec<u8>,
    /// By entry: the index in `needs` that it is kept for. Only the segment of that need may take it. This matching of
    /// requests to needs is separate from `reserved`, which matches requests to gaps.
    kept: Vec<Option<usize>>,
    needs: Vec<FillerShortage>,
    segments: Vec<IndependentGapGroup>,
    /// The state after the last segment that was searched, with everything before it.
    state: EtcdKv,
}

impl<'a> GapFillSearch<'a> {
    pub(crate) fn new(
        frame: &'a ForcedOrder<'a>,
        facts: &'a KeyObservations<'a>,
        planned: Vec<Option<u32>>,
        refused: &'a [RejectedRequest<'a>],
        steps_max: u64,
    ) -> Self {
        let entries = frame.entries.len();
        let mut reserved = vec![None; entries];
        for (gap, filler) in planned.iter().enumerate() {
            if let Some(filler) = filler.filter(|_| facts.makers[gap].is_none()) {
                reserved[filler as usize] = Some(gap);
            }
        }

        let mut segments: Vec<IndependentGapGroup> = Vec::new();
        for gap in 0..frame.gaps.len() {
            match segments
                .last_mut()
                .filter(|_| !facts.determines_state_before(gap, frame))
            {
                Some(last) => last.gaps.end = gap + 1,
                None => segments.push(IndependentGapGroup {
                    gaps: gap..gap + 1,
                    ..IndependentGapGroup::default()
                }),
            }
        }
        Self {
            frame,
            facts,
            refused,
            steps: 0,
            steps_max,
            preferred: planned,
            reserved,
            fills: vec![None; entries],
            taken: vec![0; entries],
            kept: vec![None; entries],
            needs: Vec::new(),
            segments,
            state: EtcdKv::default(),
        }
    }

    /// Searches every segment, then again those that lost a request, and those that concern a refusal without a reason.
    pub(crate) fn run(mut self) -> GapSearchOutcome {
        // The entries before the first gap depend on no choice.
        let mut start = GapGroupAttempt::new(&mut self, IndependentGapGroup::default(), EtcdKv::default());
        if start.replay_until_gap(0).is_err() {
            return GapSearchOutcome::Nothing(start.failure);
        }
        self.state = start.state;

        // Each gap with known makers needs a different one of them.
        for gap in 0..self.frame.gaps.len() {
            if self.facts.makers[gap].is_some() && !self.reserve_filler_for_gap(gap, &|_| false, &mut BTreeSet::new()) {
                let at = self.frame.gaps[gap].at;
                let revision = self.gap_revision(gap);
                let what = Mismatch::Gap(revision);
                return GapSearchOutcome::Nothing(Some(FurthestFailure { at, what, why: None }));
            }
        }

        let mut due: BTreeSet<usize> = (0..self.segments.len()).collect();
        loop {
            while let Some(index) = due.pop_first() {
                if let Err(outcome) = self.solve_gap_group(index, &mut due) {
                    return outcome;
                }
            }

            // Other fillers may justify a refusal, so merge the segments that it depends on and search them again.
            let is_unfounded = |refusal: &u32| {
                let refused = &self.refused[*refusal as usize];
                !self.is_rejection_justified(refused, &self.state, &|filler| self.fills[filler as usize].is_some())
            };
            let unfounded: BTreeSet<u32> = (0..self.refused.len() as u32).filter(is_unfounded).collect();
            for refusal in &unfounded {
                if !self.merge_gap_groups(*refusal) {
                    let what = Mismatch::Refusal(*refusal);
                    return GapSearchOutcome::Nothing(Some(FurthestFailure { at: 0, what, why: None }));
                }
            }
            due.extend(
                (0..self.segments.len()).filter(|index| !self.segments[*index].refusals.is_disjoint(&unfounded)),
            );
            if due.is_empty() {
                break;
            }
        }

        let mut found = vec![0; self.frame.gaps.len()];
        for (filler, gap) in (0..).zip(&self.fills) {
            if let Some(gap) = gap {
                found[*gap] = filler;
            }
        }
        GapSearchOutcome::Found(found)
    }

    /// Returns the revision of a gap, or the highest number after the last gap.
    pub(crate) fn gap_revision(&self, gap: usize) -> u64 {
        self.frame.gaps.get(gap).map_or(u64::MAX, |gap| gap.revision)
    }

    fn group_of_gap(&self, gap: usize) -> usize {
        self.segments.partition_point(|segment| segment.gaps.end <= gap)
    }

    /// Fills the gaps of a segment. The segments that lose a request to it are due again.
    fn solve_gap_group(&mut self, index: usize, due: &mut BTreeSet<usize>) -> Result<(), GapSearchOutcome> {
        let segment = self.segments[index].clone();
        let gaps = segment.gaps.clone();

        // Release the fillers that an earlier search of this segment chose.
        for filler in self.preferred[gaps.clone()].iter().flatten() {
            let fills = &mut self.fills[*filler as usize];
            *fills = fills.filter(|gap| !gaps.contains(gap));
        }

        let begin = self.gap_revision(gaps.start);
        let end = self.gap_revision(gaps.end);
        // If the state ends before this segment, the search extends it. Otherwise the search works on a copy, and only
        // the revisions of this segment are replaced afterwards.
        let extends_state = self.state.revision() < begin;
        let mut state = match extends_state {
            true => mem::take(&mut self.state),
            false => self.state.clone(),
        };
        state.revert_to(begin - 1);

        let mut attempt = GapGroupAttempt::new(self, segment, state);
        // Taking a request from another segment forces a new search there, so that is the last resort.
        let mut ended = attempt.run(false, ISOLATED_STEPS);
        if ended != AttemptResult::Found {
            ended = attempt.run(true, u64::MAX / 2);
        }

        let state = attempt.state;
        let fills = attempt.fills;
        let wanted = attempt.wanted;
        let failure = attempt.failure;
        match ended {
            AttemptResult::Found => {
                match extends_state {
                    true => self.state = state,
                    false => self.state.replace_revisions(&state, begin..end),
                }
                for (filler, gap) in fills {
                    self.preferred[gap] = Some(filler);
                    if let Some(other) = self.fills[filler as usize].replace(gap) {
                        self.taken[filler as usize] += 1;
                        due.insert(self.group_of_gap(other));
                    }
                }
                return Ok(());
            }
            AttemptResult::TooHard(gap) => return Err(self.budget_exhausted(gap)),
            AttemptResult::Nothing if wanted.is_empty() => return Err(GapSearchOutcome::Nothing(failure)),
            AttemptResult::Nothing => {}
        }

        // The segment needs a request that it was not allowed to take. Keep one for it, and try again.
        if extends_state {
            self.state = state;
            self.state.revert_to(begin - 1);
        }
        self.needs.push(FillerShortage {
            gap: gaps.start,
            requests: wanted.into_iter().collect(),
        });
        let mut visited = BTreeSet::new();
        if !self.keep_request_for_need(self.needs.len() - 1, &mut visited) {
            let segments: BTreeSet<usize> = visited
                .iter()
                .map(|need| self.group_of_gap(self.needs[*need].gap))
                .collect();
            // Two needs of one segment may ask for the same single request.
            return Err(match segments.len() == visited.len() {
                true => GapSearchOutcome::Nothing(failure),
                false => self.budget_exhausted(gaps.start),
            });
        }

        due.insert(index);
        let lost = self.kept.iter().zip(&self.fills).filter_map(|(need, gap)| {
            let need = self.group_of_gap(self.needs[(*need)?].gap);
            let loses = self.group_of_gap((*gap)?);
            (need != loses).then_some(loses)
        });
        due.extend(lost);
        Ok(())
    }

    /// Reserves a request for a gap. If another gap loses it and gets no other one, returns the requests considered.
    pub(crate) fn assign_filler(
        &mut self,
        gap: usize,
        filler: u32,
        is_used: &dyn Fn(u32) -> bool,
    ) -> Result<(), BTreeSet<u32>> {
        let holder = self.reserved[filler as usize].filter(|holder| *holder != gap);
        let before = self.preferred[gap].filter(|before| self.reserved[*before as usize] == Some(gap));
        if let Some(before) = before {
            self.reserved[before as usize] = None;
        }
        let mut seen = BTreeSet::from([filler]);
        if holder.is_some_and(|holder| !self.reserve_filler_for_gap(holder, is_used, &mut seen)) {
            if let Some(before) = before {
                self.reserved[before as usize] = Some(gap);
            }
            return Err(seen);
        }
        self.reserved[filler as usize] = Some(gap);
        self.preferred[gap] = Some(filler);
        Ok(())
    }

    /// Reserves a request for a gap, if need be by giving another gap a new one. `seen` has the requests considered.
    pub(crate) fn reserve_filler_for_gap(
        &mut self,
        gap: usize,
        is_used: &dyn Fn(u32) -> bool,
        seen: &mut BTreeSet<u32>,
    ) -> bool {
        let facts = self.facts;
        let Some(makers) = &facts.makers[gap] else { return true };
        for &maker in makers {
            if !seen.insert(maker) || is_used(maker) {
                continue;
            }
            let holder = self.reserved[maker as usize];
            if holder.is_none_or(|holder| holder == gap || self.reserve_filler_for_gap(holder, is_used, seen)) {
                self.reserved[maker as usize] = Some(gap);
                self.preferred[gap] = Some(maker);
                return true;
            }
        }
        false
    }

    fn budget_exhausted(&self, gap: usize) -> GapSearchOutcome {
        GapSearchOutcome::TooHard {
            steps: self.steps,
            revision: self.gap_revision(gap),
        }
    }

    /// Keeps one of its requests for a need, if need be by giving another need a new one.
    fn keep_request_for_need(&mut self, need: usize, visited: &mut BTreeSet<usize>) -> bool {
        visited.insert(need);
        for at in 0..self.needs[need].requests.len() {
            let request = self.needs[need].requests[at] as usize;
            if self.kept[request]
                .is_none_or(|other| !visited.contains(&other) && self.keep_request_for_need(other, visited))
            {
                self.kept[request] = Some(need);
                return true;
            }
        }
        false
    }

    /// Returns true if a segment may take a request.
    pub(crate) fn may_take_request(&self, filler: u32, segment: &IndependentGapGroup, takes: bool) -> bool {
        match self.kept[filler as usize] {
            Some(need) => segment.gaps.contains(&self.needs[need].gap),
            None => self.fills[filler as usize].is_none() || takes && self.taken[filler as usize] < TAKEN_MAX,
        }
    }

    /// Merges the segments that a refusal may depend on; returns false if there are none.
    fn merge_gap_groups(&mut self, refusal: u32) -> bool {
        let refused = &self.refused[refusal as usize];
        let begun_by = |revision| {
            self.segments
                .partition_point(|segment| self.gap_revision(segment.gaps.start) <= revision)
        };
        // An unused filler may justify this refusal by taking effect after the last known revision. Any gap may have
        // used up that filler, so all of them matter.
        let first = match refused.last > self.state.revision() {
            true => 0,
            false => begun_by(refused.first).saturating_sub(1),
        };
        let joined: Vec<IndependentGapGroup> = self.segments.drain(first..begun_by(refused.last)).collect();
        let (Some(one), Some(last)) = (joined.first(), joined.last()) else {
            return false;
        };

        let refusals = joined.iter().flat_map(|segment| segment.refusals.iter().copied());
        self.segments.insert(
            first,
            IndependentGapGroup {
                gaps: one.gaps.start..last.gaps.end,
                refusals: refusals.chain([refusal]).collect(),
            },
        );
        true
    }

    /// Returns true if a request was refused for a reason, in a state with all revisions up to a newest one. `is_used`
    /// tells which requests created one of them.
    pub(crate) fn is_rejection_justified(
        &self,
        refused: &RejectedRequest<'_>,
        state: &EtcdKv,
        is_used: &dyn Fn(u32) -> bool,
    ) -> bool {
        let newest = refused.last.min(state.revision());
        let may = |revision| state.may_reject(refused.txn, refused.reason, revision, refused.compacted);
        (refused.first..=newest).any(may)
            || refused.last > newest && {
                // An operation whose effect no one observed may have made a difference.
                let concerned = self.facts.accessed_key_ids(refused.txn);
                self.frame.fillers.iter().any(|&filler| {
                    let entry = self.frame.entries[filler as usize];
                    let meets = match &entry.op {
                        Op::Txn(txn) => self
                            .facts
                            .accessed_key_ids(txn)
                            .iter()
                            .any(|key| concerned.contains(key)),
                        Op::End { .. } => true,
                    };
                    entry.call < refused.end && meets && !is_used(filler)
                })
            }
    }
}
