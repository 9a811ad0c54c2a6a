//! Detects operations of one session that overlap in the order of events, because they had equal times.
//!
//! A check that knows only the order of events lets them take effect in either order, so its pass proves too little.

use std::collections::BTreeMap;

use tribunal_history::operation::continued_session;
use tribunal_history::{Ending, Event, EventView, ProcessId};

/// Follows the sessions that have several processes.
#[derive(Default)]
pub(super) struct TieDetector {
    /// The process that began the latest operation of each such session.
    latest: BTreeMap<ProcessId, ProcessId>,
    /// The session of each open operation that continues one.
    sessions: BTreeMap<ProcessId, ProcessId>,
    pub has_tie: bool,
}

impl TieDetector {
    pub(super) fn add(&mut self, event: &EventView<'_>) {
        match event {
            EventView::Invoke(call) => {
                if let Some(session) = continued_session(call.input) {
                    self.sessions.insert(call.process, session);
                    self.latest.insert(session, call.process);
                } else if let Some(latest) = self.latest.get_mut(&call.process) {
                    *latest = call.process;
                }
            }
            EventView::End(end) if !self.latest.is_empty() => {
                let session = self.sessions.remove(&end.process).unwrap_or(end.process);
                let has_moved_on = self.latest.get(&session).is_some_and(|latest| *latest != end.process);
                self.has_tie |= has_moved_on && end.ending == Ending::Ok;
            }
            EventView::End(_) | EventView::Other(_) => {}
        }
    }
}

/// Returns true if two operations of one session overlap.
pub fn has_ties(events: &[Event]) -> bool {
    let mut detector = TieDetector::default();
    events.iter().for_each(|event| detector.add(&event.into()));
    detector.has_tie
}
