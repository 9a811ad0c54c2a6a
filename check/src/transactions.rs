//! Checks a long history of transactions while it is read, within the limits of the command.

use tribunal_checker::Options;
use tribunal_checker::transactions::LongHistory;
use tribunal_history::import::{ImportError, Stream};
use tribunal_history::view::ValueView;
use tribunal_history::{Event, Phase};
use tribunal_reports::{Counting, FaultSuccesses};

use tribunal_harness::checks::streamed::{HistoryCounts, StreamedHistory};

/// Checks the events `first`, and then the rest of `stream`. Returns `None` if the whole history must be loaded after
/// all: it needs a search of its events, or one of them is malformed, which is then reported with its line.
pub(crate) fn check_streaming(
    long: LongHistory,
    first: &[Event],
    stream: &mut Stream,
    options: &Options,
) -> Result<Option<(StreamedHistory, FaultSuccesses)>, ImportError> {
    let mut feed = TransactionFeed {
        long,
        marks: Vec::new(),
        counting: Counting::default(),
        successes: FaultSuccesses::default(),
        end_ns: 0,
    };
    let is_accepted = first.iter().all(|event| feed.add(event, None))
        && stream.all_transactions(&mut |event, steps| feed.add(event, steps))?;
    Ok(is_accepted.then(|| feed.finish(options)).flatten())
}

/// Returns true if a run's final reads must be compared with its appends. A weak model does not notice their loss.
pub(super) fn needs_lost_write_check(specification: &str, history: &StreamedHistory) -> bool {
    let is_final = |event: &Event| matches!(event, Event::Phase(event) if event.phase == Phase::FinalReads);
    matches!(specification, "list-append" | "rw-register") && history.marks.iter().any(is_final)
}

/// A history that is being read, with what its report needs.
struct TransactionFeed {
    long: LongHistory,
    /// The events that are not part of operations.
    marks: Vec<Event>,
    counting: Counting,
    successes: FaultSuccesses,
    end_ns: u64,
}

impl TransactionFeed {
    /// Adds an event, with its `steps` unless it holds them itself. Returns false if it is malformed or out of order.
    fn add(&mut self, event: &Event, steps: Option<ValueView<'_>>) -> bool {
        self.end_ns = event.time_ns();
        self.counting.event(event);
        self.successes.add(event);
        if !matches!(event, Event::Invoke(_) | Event::Ok(_) | Event::Fail(_) | Event::Info(_)) {
            self.marks.push(event.clone());
        }
        match steps {
            Some(steps) => self.long.event_with_steps(event, steps).is_ok(),
            None => self.long.event(event).is_ok(),
        }
    }

    fn finish(self, options: &Options) -> Option<(StreamedHistory, FaultSuccesses)> {
        let streamed = StreamedHistory {
            judgement: self.long.finish(&self.marks, options).ok()??,
            marks: self.marks,
            counted: HistoryCounts {
                clients: self.counting.clients(),
                nodes: self.counting.nodes(),
                functions: self.counting.finish(),
                end_ns: self.end_ns,
            },
        };
        Some((streamed, self.successes))
    }
}
