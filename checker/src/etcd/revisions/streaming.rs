//! Histories of an etcd that are too long to be held in memory as recorded. Each operation is parsed when it has ended,
//! which takes a fifth of the memory, and its events are dropped.
//!
//! This can only show that a history is linearizable, by the order of its revisions. Anything else needs the events,
//! and is left to [`check`](super::check).

use std::collections::BTreeSet;

use tribunal_history::operation::pair;
use tribunal_history::{Event, Outcome, Seq};

use super::{SEARCH_STEPS_MAX, complete_verdict, default_model, verdict_with_counts};
use crate::engines::entries::entries;
use crate::engines::linearizability::revision_order::{self, Verdict};
use crate::engines::linearizability::{Entry, Partition};
use crate::spec::EtcdKv;
use crate::verdict::{CheckError, HistoryVerdict, Options};

/// Number of events that are parsed together.
const TOGETHER: usize = 1 << 16;

/// A history that is read event by event.
#[derive(Debug, Default)]
pub struct LongHistory {
    /// Events that were not parsed yet, and invocations of open operations.
    events: Vec<Event>,
    /// Number of open operations after events were last parsed.
    open: usize,
    entries: Vec<Entry<EtcdKv>>,
    /// The counts of the operations that were parsed.
    counted: Option<HistoryVerdict>,
}

impl LongHistory {
    /// Takes the next event.
    pub fn event(&mut self, event: Event) -> Result<(), CheckError> {
        self.events.push(event);
        if self.events.len() >= 2 * self.open + TOGETHER {
            self.parse_buffered_events(false)?;
        }
        Ok(())
    }

    fn parse_buffered_events(&mut self, is_over: bool) -> Result<(), CheckError> {
        let mut operations = pair(&self.events)?;
        let is_open = |completed: Option<Seq>| !is_over && completed.is_none();
        let open: BTreeSet<Seq> = operations
            .iter()
            .filter(|operation| is_open(operation.completed))
            .map(|operation| operation.invoked)
            .collect();
        self.events
            .retain(|event| matches!(event, Event::Invoke(_)) && open.contains(&event.seq()));
        self.open = self.events.len();
        operations.retain(|operation| !is_open(operation.completed));
        self.entries.append(&mut entries::<EtcdKv>(&operations)?.done);
        let all = self.counted.get_or_insert_with(|| verdict_with_counts(&[]));
        let more = verdict_with_counts(&operations);
        all.operations += more.operations;
        all.indeterminate += more.indeterminate;
        all.failed += more.failed;
        Ok(())
    }

    /// Returns the verdict if the history is linearizable by its revisions; none if that is not known.
    pub fn finish(mut self, options: &Options) -> Result<Option<HistoryVerdict>, CheckError> {
        self.parse_buffered_events(true)?;
        self.events = Vec::new();
        let Partition { entries, .. } = Partition::new(None, &self.entries);
        let steps = options.steps.min(SEARCH_STEPS_MAX);
        let Verdict::Linearizable(_) = revision_order::decide(&entries, options.owns_store, steps) else {
            return Ok(None);
        };
        let detail = "the revision order was verified by replay";
        let counted = self.counted.expect("the last events were just read");
        let mut verdict = complete_verdict(&entries, counted, Outcome::Pass, detail);
        verdict.consistency = default_model(&entries);
        Ok(Some(verdict).filter(|verdict| verdict.reads > 0))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::etcd::revisions::check;
    use crate::synthetic::generate::{self, Shape, Wrong};

    #[test]
    fn streaming_check_matches_in_memory_check() {
        for (wrong, info) in [(Wrong::Nothing, 1), (Wrong::Stale, 0)] {
            let shape = Shape {
                operations: 100_000,
                clients: 20,
                info,
                wrong,
                seed: 4,
            };
            let events = generate::events_with_revisions(&generate::revisions(&shape));
            let options = Options::default();
            let whole = check(&events, &options).expect("it is of an etcd");
            let mut long = LongHistory::default();
            let mut most = 0;
            for event in events {
                long.event(event).expect("an event of an etcd");
                most = most.max(long.events.len());
            }
            assert!(most < 2 * TOGETHER, "{most} events are held");
            let found = long.finish(&options).expect("it is of an etcd");
            assert_eq!(found, Some(whole).filter(|whole| whole.outcome == Outcome::Pass));
            assert_eq!(found.is_some(), matches!(wrong, Wrong::Nothing));
        }
    }
}
