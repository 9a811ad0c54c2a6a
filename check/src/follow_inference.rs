//! Infers the specification of a history while it arrives.
//!
//! The first events are held. Each new function, and each event that the check cannot read, may change the specification.
//! The check then starts again from the first event.

use std::collections::BTreeSet;

use tribunal_checker::online::Violation;
use tribunal_history::import::guess::guess_own;
use tribunal_history::{Event, Seq};

use super::HistoryCheck;
use super::infer::infer_specification;
use super::resolve::ResolvedHistory;
use tribunal_checker::incremental::OnlineCheck;

/// Number of events from which the specification is inferred.
const EVENTS_MAX: usize = 10_000;

/// The first events of a history, and their check.
pub(super) struct Inferred {
    pub specification: String,
    pub check: OnlineCheck,
    pub events: Vec<Event>,
}

impl HistoryCheck<'_> {
    /// Follows the beginning of a history in one of Tribunal's formats that does not name its specification.
    pub(super) fn follow_beginning(
        &self,
        history: &mut ResolvedHistory<'_>,
        violated: &mut dyn FnMut(&Violation),
    ) -> anyhow::Result<Inferred> {
        let mut events = Vec::new();
        let mut functions = BTreeSet::new();
        let mut current: Option<(&str, OnlineCheck)> = None;
        let mut reported: BTreeSet<Seq> = BTreeSet::new();
        let mut report = |violation: Violation| {
            if reported.insert(violation.seq) {
                violated(&violation);
            }
        };

        while events.len() < EVENTS_MAX
            && let Some(event) = history.stream.next_event()?
        {
            let is_new = matches!(&event, Event::Invoke(call) if functions.insert(call.function.clone()));
            let looked = current
                .as_mut()
                .filter(|_| !is_new)
                .map(|(_, check)| check.look((&event).into()));
            events.push(event);
            match looked {
                Some(Ok(violation)) => violation.into_iter().for_each(&mut report),
                None if !is_new && !events.len().is_power_of_two() => {}
                // Reads alone fit many specifications, which disagree about the first value.
                _ if functions
                    .iter()
                    .all(|function| matches!(function.as_str(), "read" | "get")) => {}
                _ => {
                    let name = guess_own(&events).certain();
                    current = name.and_then(|name| {
                        let mut check = OnlineCheck::new(name, None)?;
                        let found: Result<Vec<_>, _> = events.iter().map(|event| check.look(event.into())).collect();
                        found.ok()?.into_iter().flatten().for_each(&mut report);
                        Some((name, check))
                    });
                }
            }
        }

        let specification = infer_specification(guess_own(&events), &events, &history.origin)?;
        let check = match current {
            Some((name, check)) if name == specification => check,
            _ => {
                let mut check = self.select_online_check(history, &specification)?;
                for event in &events {
                    let violation = check.look(event.into());
                    let violation = violation.map_err(|error| history.origin.add_location_to_error(error))?;
                    violation.into_iter().for_each(&mut report);
                }
                check
            }
        };
        Ok(Inferred {
            specification,
            check,
            events,
        })
    }
}
