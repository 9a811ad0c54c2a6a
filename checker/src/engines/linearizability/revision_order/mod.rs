//! Decides histories of [`EtcdKv`] by the revisions in them.
//!
//! The header of a response has the newest revision at the moment when its request took effect, and each change creates
//! a revision of its own. So the order of all completed operations is forced: by revision, first the change that
//! created it, then the reads, by call. What is left to decide:
//!
//! 1. **Revisions that no completed operation created.** An indeterminate operation created each of them, or a lease
//!    that expired. A `plan` assigns the operations that are needed: a recorded mod revision names one exactly; a value
//!    that was read and that no known change explains needs its writer between two moments. The plan is a guess, with
//!    which a `search` begins that tries everything at every gap. Its result counts once the whole order was replayed.
//! 2. **Real time**: one pass, each end after the last call so far.
//! 3. **Contents**: a replay.
//! 4. **Refusals**: each had a reason at some revision between its request and its response.
//!
//! ```text
//! put x = 1    ok, revision 2
//! put x = 2    timed out
//! get x -> 2   ok, revision 3      revision 3 is a gap, and the put that timed out is its filler
//! ```
//!
//! *Conflict* means that no order exists, and gives the reason. A gap that no recorded operation explains is a conflict
//! only if no one else used the store; otherwise the response is *unknown*. Where a change carries no revision at all, or
//! the search would take too long, nothing is decided here and another engine may try.

use crate::engines::linearizability::{Entry, FastHashMap, Linearization};
use crate::spec::Spec;
use crate::spec::etcd_kv::{EtcdKv, Key, Op, RejectionReason, Request, Txn};
use crate::support::running_extrema::{PrefixMax, SuffixMin};

mod facts;
mod plan;
mod search;
mod segment;

use facts::KeyObservations;
use search::{GapFillSearch, Mismatch};

/// The verdict on the revisions of a history.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Verdict {
    /// This order of indexes into the entries explains them.
    Linearizable(Linearization),
    /// No order explains them.
    Conflict(Conflict),
    /// It stays open: a client that is not in the history may have created this revision.
    Unexplained {
        /// The revision.
        revision: u64,
    },
    /// The search for the operations that created the unacknowledged revisions took too long.
    TooHard {
        /// Steps spent.
        steps: u64,
        /// The first revision that it could not get past.
        revision: u64,
    },
    /// The entries lack the revisions that are needed here.
    NotApplicable,
}

/// The reason why no order exists. Entries are given by their indexes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub enum Conflict {
    /// Two changes claim the same revision.
    SameRevision {
        /// One change.
        one: u32,
        /// The other change.
        other: u32,
    },
    /// An operation began after another one had ended, and shows an older state than that one.
    Backwards {
        /// The operation that ended first.
        first: u32,
        /// The operation that began afterwards.
        second: u32,
    },
    /// No requested change can have created the revision.
    Unmade {
        /// The revision.
        revision: u64,
        /// An operation that shows that the revision exists.
        shown_by: u32,
    },
    /// The response does not fit the state at its revision.
    Contents {
        /// The operation.
        entry: u32,
    },
    /// A request was refused without a reason.
    Refused {
        /// The index of the refusal.
        refusal: u32,
    },
}

/// A request that was refused, and so changed nothing.
#[derive(Clone, Copy, Debug)]
pub(crate) struct RejectedRequest<'a> {
    /// Its index in the list of recorded operations.
    pub id: usize,
    pub txn: &'a Txn,
    pub reason: RejectionReason,
    /// Positions of the request and of its refusal, as in an [`Entry`].
    pub call: u64,
    pub end: u64,
    /// All revisions before this one may have been compacted by then.
    pub compacted: u64,
    /// The first and the last revision at which it may have been evaluated; both are determined here.
    pub first: u64,
    pub last: u64,
}

/// The properties of an entry that determine its position. They are needed often, so they are kept together here, apart
/// from the entries, which are large.
#[derive(Clone, Copy, Debug)]
struct EntryTiming {
    /// Twice the revision that it shows, and one more if it only reads: the operations took effect in this order.
    slot: u64,
    call: u64,
    /// The highest number if it never ended.
    end: u64,
}

impl EntryTiming {
    fn revision(&self) -> u64 {
        self.slot / 2
    }

    /// Returns the revision of the state before the operation.
    fn revision_before(&self) -> u64 {
        self.revision() - u64::from(!self.is_read())
    }

    fn is_read(&self) -> bool {
        self.slot % 2 == 1
    }
}

/// The operations whose order is forced, and those that may fill its gaps.
#[derive(Debug)]
struct ForcedOrder<'a> {
    entries: &'a [&'a Entry<EtcdKv>],
    /// By entry.
    timings: Vec<EntryTiming>,
    /// The entries whose position is forced, in their order.
    forced: Vec<u32>,
    gaps: Vec<RevisionGap>,
    /// Entries that may have created an unacknowledged revision, in order of call.
    fillers: Vec<u32>,
    /// By filler: its operation, without the parts that do not matter.
    acts: FastHashMap<u32, Op>,
    /// Entries that ended and say nothing about revisions, in order of call.
    loose: Vec<u32>,
}

/// A revision that no completed operation created.
#[derive(Clone, Copy, Debug)]
struct RevisionGap {
    revision: u64,
    /// Its position in the forced order.
    at: usize,
    /// The operation that created it began before this.
    call_before: u64,
    /// The operation that created it did not end before this.
    end_after: u64,
}

impl<'a> ForcedOrder<'a> {
    /// Returns the index of the gap with this revision.
    fn gap_index(&self, revision: u64) -> Option<usize> {
        self.gaps.binary_search_by_key(&revision, |gap| gap.revision).ok()
    }

    /// Returns the timing of the entry at a position of the forced order.
    fn timing_at(&self, at: usize) -> &EntryTiming {
        &self.timings[self.forced[at] as usize]
    }

    /// Returns the fillers that are transactions, as they were requested.
    fn filler_transactions(&self) -> impl Iterator<Item = (u32, &'a Txn)> {
        let request = |&filler: &u32| Some((filler, self.entries[filler as usize].op.txn()?));
        self.fillers.iter().filter_map(request)
    }

    /// Returns true if real time allows a filler in a gap.
    fn real_time_allows(&self, filler: u32, gap: &RevisionGap) -> bool {
        let timing = &self.timings[filler as usize];
        timing.call < gap.call_before && timing.end > gap.end_after
    }

    /// Returns the whole order, with `fills` in the gaps.
    fn order_with_gaps_filled(&self, fills: &[u32]) -> Vec<u32> {
        let mut order = Vec::with_capacity(self.forced.len() + fills.len() + self.loose.len());
        let mut begin = 0;
        for (gap, filler) in self.gaps.iter().zip(fills) {
            order.extend_from_slice(&self.forced[begin..gap.at]);
            order.push(*filler);
            begin = gap.at;
        }
        order.extend_from_slice(&self.forced[begin..]);
        if self.loose.is_empty() {
            return order;
        }

        let filling: std::collections::BTreeSet<u32> = fills.iter().copied().collect();
        let loose = self.loose.iter().copied().filter(|entry| !filling.contains(entry));
        self.insert_unordered_entries(order, loose)
    }

    /// Inserts each of `loose`, in order of call, after the last operation that ended before it began.
    fn insert_unordered_entries(&self, order: Vec<u32>, loose: impl Iterator<Item = u32>) -> Vec<u32> {
        // By position: the first end from there on. These only grow, so the operations that ended before a moment all
        // come before one position.
        let mut ends: Vec<u64> = order.iter().map(|&entry| self.timings[entry as usize].end).collect();
        for at in (1..ends.len()).rev() {
            ends[at - 1] = ends[at - 1].min(ends[at]);
        }
        let mut loose = loose
            .map(|entry| {
                let call = self.timings[entry as usize].call;
                (ends.partition_point(|end| *end < call), entry)
            })
            .peekable();

        let mut all = Vec::with_capacity(order.len());
        for (at, entry) in order.iter().enumerate() {
            while let Some((_, loose)) = loose.next_if(|(index, _)| *index <= at) {
                all.push(loose);
            }
            all.push(*entry);
        }
        all.extend(loose.map(|(_, entry)| entry));
        all
    }
}

/// Decides these entries by their revisions, in at most `steps_max` steps of search. `is_exclusive` means that no one
/// else changed the store, so that it began at revision 1 and every revision was created by an entry.
pub fn decide(entries: &[&Entry<EtcdKv>], is_exclusive: bool, steps_max: u64) -> Verdict {
    decide_with_rejections(entries, &mut [], &|_, _| false, is_exclusive, steps_max).0
}

/// Returns true if an unacknowledged revision is known to have left a key unchanged, for example because a watch of
/// the key received no event for it.
pub(crate) type IsKeyUnchanged<'a> = dyn Fn(&Key, u64) -> bool + 'a;

/// Returns the completed entries in the order of their revisions, after checking that order against real time. Gaps
/// and contents are not checked. `None` if an entry lacks its revision.
pub(crate) fn entries_in_revision_order(entries: &[&Entry<EtcdKv>]) -> Option<Result<Vec<u32>, Conflict>> {
    match build_forced_order(entries) {
        Ok(frame) => Some(Ok(frame.forced)),
        Err(Verdict::Conflict(conflict)) => Some(Err(conflict)),
        Err(_) => None,
    }
}

/// Like `decide`, but also checks the refused requests. If a response does not fit, also returns a description of the
/// mismatch.
pub(crate) fn decide_with_rejections(
    entries: &[&Entry<EtcdKv>],
    refused: &mut [RejectedRequest<'_>],
    unchanged: &IsKeyUnchanged<'_>,
    is_exclusive: bool,
    steps_max: u64,
) -> (Verdict, Option<String>) {
    let mut frame = match build_forced_order(entries) {
        Ok(frame) => frame,
        Err(verdict) => return (verdict, None),
    };
    if let Err(verdict) = frame.find_gaps(is_exclusive) {
        return (verdict, None);
    }
    frame.bound_rejection_revisions(refused);
    frame.fill_gaps_and_replay(refused, unchanged, is_exclusive, steps_max)
}

/// Returns the forced order, or the verdict if that decides it.
fn build_forced_order<'a>(entries: &'a [&'a Entry<EtcdKv>]) -> Result<ForcedOrder<'a>, Verdict> {
    let mut frame = ForcedOrder {
        entries,
        timings: Vec::with_capacity(entries.len()),
        forced: Vec::with_capacity(entries.len()),
        gaps: Vec::new(),
        fillers: Vec::new(),
        acts: FastHashMap::default(),
        loose: Vec::new(),
    };

    for (index, entry) in (0u32..).zip(entries) {
        let is_nothing = || matches!(&entry.op, Op::Txn(txn) if txn.then.is_empty() && txn.otherwise.is_empty());
        let mut slot = 0;
        match (entry.end, entry.ret.as_ref()) {
            (Some(_), Some(ret)) => match (ret.revision, &ret.txn) {
                (Some(revision), Some(txn)) => {
                    // No store reaches this revision.
                    let Some(twice) = revision.checked_mul(2) else {
                        return Err(Verdict::NotApplicable);
                    };
                    slot = twice + u64::from(!txn.has_written());
                    frame.forced.push(index);
                }
                _ if is_nothing() => frame.loose.push(index),
                // A completed lease revocation. It created a revision only if the lease had keys, so it may fill a gap.
                // Otherwise it is placed by real time alone.
                (None, None) => {
                    frame.loose.push(index);
                    frame.fillers.push(index);
                }
                _ => return Err(Verdict::NotApplicable),
            },
            (Some(_), None) => return Err(Verdict::NotApplicable),
            (None, ret) if is_nothing() || EtcdKv::class(&entry.op, ret).is_read() => {}
            (None, _) => frame.fillers.push(index),
        }
        frame.timings.push(EntryTiming {
            slot,
            call: entry.call,
            end: entry.end.unwrap_or(u64::MAX),
        });
    }

    sort_by_revision(&mut frame.forced, &frame.timings);
    if let Some(conflict) = frame.check_real_time() {
        return Err(Verdict::Conflict(conflict));
    }
    Ok(frame)
}

/// Sorts entries into the forced order: by revision, the change first, then reads by call.
fn sort_by_revision(forced: &mut Vec<u32>, timings: &[EntryTiming]) {
    let of = |index: &u32| &timings[*index as usize];
    let is_by_call = forced.is_sorted_by_key(|index| (of(index).call, *index));
    let slots = forced.iter().map(|index| of(index).slot);
    let first = slots.clone().min().unwrap_or_default();
    // If one store is checked from its beginning, there are about as many revisions as changes. Then each revision gets
    // an index, and no comparisons are needed.
    let span = usize::try_from(slots.max().unwrap_or_default() - first).unwrap_or(usize::MAX);
    if !is_by_call || span > 8 * forced.len() {
        forced.sort_unstable_by_key(|index| (of(index).slot, of(index).call, *index));
        return;
    }

    // Counting sort. It is stable, so reads of one revision stay in order of call.
    let mut begins = vec![0u32; span + 2];
    for index in &*forced {
        begins[(of(index).slot - first) as usize + 1] += 1;
    }
    for at in 1..begins.len() {
        begins[at] += begins[at - 1];
    }

    let mut ordered = vec![0; forced.len()];
    for index in &*forced {
        let at = &mut begins[(of(index).slot - first) as usize];
        ordered[*at as usize] = *index;
        *at += 1;
    }
    *forced = ordered;
}

impl ForcedOrder<'_> {
    /// Finds changes with the same revision, and violations of real time, regardless of gaps.
    fn check_real_time(&self) -> Option<Conflict> {
        let mut before = None;
        // The latest call so far, and its entry.
        let mut call = 0;
        let mut latest = None;
        for &entry in &self.forced {
            let one = &self.timings[entry as usize];
            if let Some((slot, before)) = before
                && slot == one.slot
                && !one.is_read()
            {
                return Some(Conflict::SameRevision {
                    one: before,
                    other: entry,
                });
            }
            before = Some((one.slot, entry));
            if let Some(latest) = latest.filter(|_| one.end < call) {
                return Some(Conflict::Backwards {
                    first: entry,
                    second: latest,
                });
            }
            if latest.is_none() || call < one.call {
                call = one.call;
                latest = Some(entry);
            }
        }
        None
    }

    /// Finds the revisions that no completed operation created; returns an error if that decides the verdict.
    fn find_gaps(&mut self, is_exclusive: bool) -> Result<(), Verdict> {
        let mut newest = 1;
        let mut latest_call = 0;
        for (at, &entry) in self.forced.iter().enumerate() {
            let one = &self.timings[entry as usize];
            // A change creates the revision that it shows, a read needs it to exist.
            let missing_to = one.revision() + u64::from(one.is_read());
            let missing = newest + 1..missing_to;

            // Each gap needs its own filler. Counting first also keeps a huge revision from allocating its gaps.
            if missing.end.saturating_sub(missing.start) + self.gaps.len() as u64 > self.fillers.len() as u64 {
                let revision = missing.start + self.fillers.len().saturating_sub(self.gaps.len()) as u64;
                return Err(match is_exclusive {
                    true => Verdict::Conflict(Conflict::Unmade {
                        revision,
                        shown_by: entry,
                    }),
                    false => Verdict::Unexplained { revision },
                });
            }

            self.gaps.extend(missing.map(|revision| RevisionGap {
                revision,
                at,
                call_before: u64::MAX,
                end_after: latest_call,
            }));
            newest = newest.max(one.revision());
            latest_call = latest_call.max(one.call);
        }

        // A filler must have begun before the earliest end of the operations that follow its gap.
        let mut first_end = u64::MAX;
        let mut behind = self.forced.len();
        for gap in self.gaps.iter_mut().rev() {
            while behind > gap.at {
                behind -= 1;
                first_end = first_end.min(self.timings[self.forced[behind] as usize].end);
            }
            gap.call_before = first_end;
        }
        Ok(())
    }

    /// Determines what each filler can change, and drops those that can change nothing.
    fn compute_filler_effects(&mut self) {
        let attaches = |request: &Request| matches!(request, Request::Put { lease, .. } if *lease != 0);
        let has_lease = |op: &Op| op.txn().is_none_or(|txn| txn.any_request(attaches));
        let has_leases = self.entries.iter().any(|entry| has_lease(&entry.op));
        let entries = self.entries;
        self.fillers.retain(|&filler| {
            let act = match &entries[filler as usize].op {
                Op::Txn(txn) => Op::Txn(txn.without_reads(has_leases)),
                end => end.clone(),
            };
            let may_change = !matches!(&act, Op::Txn(txn) if txn.is_read_only() || txn.is_always_rejected());
            if may_change {
                self.acts.insert(filler, act);
            }
            may_change
        });
    }

    /// Returns the transaction of a filler; `None` for the end of a lease.
    fn filler_txn(&self, filler: u32) -> Option<&Txn> {
        self.acts[&filler].txn()
    }

    /// Determines between which revisions each refused request was evaluated, and sorts the requests by the last one.
    fn bound_rejection_revisions(&self, refused: &mut [RejectedRequest<'_>]) {
        if refused.is_empty() {
            return;
        }
        // By end: the newest revision shown by then. By call: the oldest revision that a request from then on found.
        let timings = || self.forced.iter().map(|&entry| &self.timings[entry as usize]);
        let shown = PrefixMax::new(timings().map(|one| (one.end, one.revision())).collect());
        let found = SuffixMin::new(timings().map(|one| (one.call, one.revision_before())).collect());
        for one in &mut *refused {
            one.first = shown
                .max_before(one.call)
                .filter(|_| !one.txn.may_be_stale())
                .unwrap_or(1);
            one.last = found.min_after(one.end);
        }
        refused.sort_by_key(|refused| refused.last);
    }

    /// Explains the gaps, and replays the whole order.
    fn fill_gaps_and_replay(
        &mut self,
        refused: &[RejectedRequest<'_>],
        unchanged: &IsKeyUnchanged<'_>,
        is_exclusive: bool,
        steps_max: u64,
    ) -> (Verdict, Option<String>) {
        if self.gaps.is_empty()
            && refused.is_empty()
            && let Ok(order) = Linearization::new(self.entries, self.order_with_gaps_filled(&[]))
        {
            return (Verdict::Linearizable(order), None);
        }

        self.compute_filler_effects();
        let facts = KeyObservations::new(self, unchanged);
        let planned = plan::guess_gap_fillers(self, &facts);
        let verdict = match GapFillSearch::new(self, &facts, planned, refused, steps_max).run() {
            search::GapSearchOutcome::Found(fills) => {
                match Linearization::new(self.entries, self.order_with_gaps_filled(&fills)) {
                    Ok(order) => Verdict::Linearizable(order),
                    // A revoked lease may have had no keys, at a moment that was not tried.
                    Err(_) => Verdict::NotApplicable,
                }
            }
            search::GapSearchOutcome::Nothing(failure) => {
                let failure = failure.expect("what did not fit was noted");
                let conflict = match failure.what {
                    Mismatch::Entry(entry) => Conflict::Contents { entry },
                    Mismatch::Refusal(refusal) => Conflict::Refused { refusal },
                    Mismatch::Gap(revision) => Conflict::Unmade {
                        revision,
                        shown_by: self.entry_showing_revision(revision),
                    },
                };
                let verdict = match self.gaps.first().filter(|_| !is_exclusive) {
                    Some(gap) => Verdict::Unexplained { revision: gap.revision },
                    None => Verdict::Conflict(conflict),
                };
                return (verdict, failure.why);
            }
            search::GapSearchOutcome::TooHard { steps, revision } => Verdict::TooHard { steps, revision },
        };
        (verdict, None)
    }

    /// Returns an entry that shows that a revision was created.
    fn entry_showing_revision(&self, revision: u64) -> u32 {
        let is_before = |entry: &u32| self.timings[*entry as usize].revision() < revision;
        let at = self.forced.partition_point(is_before);
        self.forced[at.min(self.forced.len() - 1)]
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::synthetic::generate::Draw;

    #[test]
    fn counting_sort_matches_comparison_sort() {
        for seed in 0..300 {
            let mut draw = Draw::new(seed);
            let revisions = [5, 40, 100_000][draw.below(3) as usize];
            let is_by_call = draw.percent(80);
            let timings: Vec<EntryTiming> = (0..draw.below(40))
                .map(|index| EntryTiming {
                    slot: 6 + draw.below(2 * revisions),
                    call: if is_by_call { index / 2 } else { draw.below(9) },
                    end: 100,
                })
                .collect();
            let mut forced: Vec<u32> = (0..timings.len() as u32).filter(|_| draw.percent(90)).collect();
            let mut compared = forced.clone();
            sort_by_revision(&mut forced, &timings);
            compared.sort_by_key(|&index| {
                let timing = &timings[index as usize];
                (timing.revision(), timing.is_read(), timing.call, index)
            });
            assert_eq!(forced, compared, "seed {seed}");
        }
    }
}
