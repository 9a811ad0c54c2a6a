//! The periods in which faults were active, for checks that only hold without them.

use std::collections::BTreeMap;

use tribunal_history::{Event, FaultKind, NemesisAction};

use crate::support::running_extrema::PrefixMax;

/// Returns the sequence numbers at which each matching fault started and stopped; `u64::MAX` if it never stopped.
pub(crate) fn fault_intervals(events: &[Event], matches: impl Fn(FaultKind) -> bool) -> Vec<(u64, u64)> {
    let mut spans: Vec<(u64, u64)> = Vec::new();
    // By step of the schedule: the index of its span.
    let mut open: BTreeMap<u32, usize> = BTreeMap::new();
    for event in events {
        let Event::Nemesis(event) = event else { continue };
        if event.action == NemesisAction::Start && matches(event.kind) {
            open.insert(event.step, spans.len());
            spans.push((event.seq.0, u64::MAX));
        } else if event.action == NemesisAction::Stop
            && let Some(index) = open.remove(&event.step)
        {
            spans[index].1 = event.seq.0;
        }
    }
    spans
}

/// A set of periods, given by sequence numbers.
pub(crate) struct Periods(PrefixMax);

impl Periods {
    /// Indexes pairs of a start and an end.
    pub(crate) fn new(spans: Vec<(u64, u64)>) -> Self {
        Self(PrefixMax::new(spans))
    }

    /// Returns true if a period overlaps the time between two sequence numbers.
    pub(crate) fn overlaps(&self, from: u64, to: u64) -> bool {
        self.0.max_before(to).is_some_and(|end| end >= from)
    }
}
