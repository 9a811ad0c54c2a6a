//! Chooses the operations that the page of a long history shows. Drawing an operation takes longer than checking it.

use std::borrow::Borrow;
use std::collections::BTreeSet;
use std::ops::Range;

use tribunal_history::{Event, Finding, Seq};

use super::HistoryCheck;
use super::decide::Decision;
use super::resolve::ResolvedHistory;
use super::streaming::{SHOWN_EVENTS_MAX, is_operation};
use tribunal_harness::checks::streamed::EVENTS_HELD_MAX;
use tribunal_harness::output::recheck::TimelinePart;

/// Number of events around the first finding, or at the beginning of a valid history.
const MAIN_EVENTS: u64 = 4_000;

/// Number of events around each further finding.
const FURTHER_EVENTS: u64 = 400;

impl HistoryCheck<'_> {
    /// Returns the part of the history for the timeline; `None` if it shows the events of the decision.
    pub(super) fn choose_timeline(
        &self,
        history: &ResolvedHistory<'_>,
        decision: &Decision,
    ) -> anyhow::Result<Option<TimelinePart>> {
        let findings = &decision.verdict.findings;
        if decision.is_whole || decision.events.iter().any(is_operation) {
            // Faults and phases are drawn with the operations during them, as long as those are not too many.
            let shown_max = match decision.events.iter().all(is_operation) {
                true => SHOWN_EVENTS_MAX,
                false => EVENTS_HELD_MAX,
            };
            if decision.events.len() as u64 <= shown_max {
                return Ok(None);
            }
        }

        let mut part = match decision.events.iter().any(is_operation) {
            true => select(decision.events.iter().map(Ok::<_, !>), findings)?,
            false => select(self.reopen(history)?, findings)?,
        };
        let marks = decision.events.iter().filter(|event| !is_operation(event));
        part.events.extend(marks.cloned());
        part.events.sort_by_key(Event::seq);
        Ok(Some(part))
    }
}

/// Returns the operations of the findings and those that begin near them, or else the first ones.
fn select<E>(
    events: impl Iterator<Item = Result<impl Borrow<Event>, E>>,
    findings: &[Finding],
) -> Result<TimelinePart, E> {
    let operations = || findings.iter().flat_map(|finding| &finding.operations);
    let named: BTreeSet<Seq> = operations().map(|operation| operation.invoked).collect();
    let ends = findings
        .iter()
        .filter_map(|finding| finding.operations.iter().map(|one| one.invoked.0).max());
    let mut ranges: Vec<Range<u64>> = Vec::new();
    for end in ends {
        let length = if ranges.is_empty() { MAIN_EVENTS } else { FURTHER_EVENTS };
        ranges.push(end.saturating_sub(length / 2)..end.saturating_add(length / 2));
    }

    let mut part = TimelinePart {
        events: Vec::new(),
        is_beginning: true,
    };
    let mut open = BTreeSet::new();
    let mut has_skipped = false;
    for event in events {
        let event = event?;
        let event = event.borrow();
        let seq = event.seq();
        if ranges.is_empty() {
            ranges.push(seq.0..seq.0.saturating_add(MAIN_EVENTS));
        }
        if open.is_empty() && ranges.iter().all(|range| range.end <= seq.0) {
            break;
        }

        let is_shown = match event {
            Event::Invoke(call) if named.contains(&seq) || ranges.iter().any(|range| range.contains(&seq.0)) => {
                part.is_beginning &= !has_skipped;
                open.insert(call.process)
            }
            Event::Invoke(_) => {
                has_skipped = true;
                false
            }
            Event::Ok(end) | Event::Fail(end) | Event::Info(end) => open.remove(&end.process),
            _ => false,
        };
        part.events.extend(is_shown.then(|| event.clone()));
    }
    Ok(part)
}
