//! Checks a long history while it is read. That only saves memory and time: a stream gives the verdict that the loaded
//! history would get, or the history is loaded after all.

use tribunal_checker::incremental::IncrementalCheck;
use tribunal_history::Event;
use tribunal_history::import::Stream;
use tribunal_history::import::guess::guess_own;

use super::decide::Decision;
use super::resolve::ResolvedHistory;
use super::source::has_single_client;
use super::{CheckEvent, HistoryCheck};
use tribunal_harness::checks::streamed::{self, StreamedHistory, StreamingResult};

/// Most events of a history whose page shows all operations in any case. Such a history is loaded.
pub(super) const SHOWN_EVENTS_MAX: u64 = 10_000;

/// Number of events at the beginning of a longer history that tell what it is. Errors are injected into them.
const FIRST_EVENTS: u64 = 2_000;

/// A history that was read to its end.
pub(super) enum ReadHistory {
    Decided(Decision),
    /// A stream has found a violation, but no counterexample.
    Violated(Decision),
    Loaded(Vec<Event>),
}

impl HistoryCheck<'_> {
    pub(super) fn read_or_stream(&self, history: &mut ResolvedHistory<'_>) -> anyhow::Result<ReadHistory> {
        if history.is_of_watches() {
            return Ok(ReadHistory::Loaded(self.input.read_watches()?));
        }

        let held_max = self.request.thresholds.events_held_max;
        let length = history.stream.length();
        let first_max = match length > Some(SHOWN_EVENTS_MAX.min(held_max)) {
            true => FIRST_EVENTS.min(held_max),
            false => held_max,
        };
        let first = history.stream.by_ref().take(first_max as usize + 1);
        let mut events: Vec<Event> = first.collect::<Result<_, _>>()?;
        if length.unwrap_or(events.len() as u64) > held_max {
            self.monitor.notify(CheckEvent::Long);
        }

        if events.len() as u64 > first_max {
            match self.incremental_check(history, &events) {
                Some(check) => match self.stream(history, check, events)? {
                    ReadHistory::Loaded(all) => events = all,
                    decided => return Ok(decided),
                },
                None => {
                    while let Some(event) = history.stream.next_event()? {
                        events.push(event);
                    }
                }
            }
        }
        if !events.is_sorted_by_key(Event::seq) {
            events.sort_by_key(Event::seq);
        }
        Ok(ReadHistory::Loaded(events))
    }

    /// Opens the history at its beginning. That of another tool is not parsed again.
    pub(super) fn reopen(&self, history: &ResolvedHistory<'_>) -> anyhow::Result<Stream> {
        let again = history.stream.again();
        again.map_or_else(|| self.open(&self.request.read_options()), Ok)
    }

    /// Loads the history from its beginning, with the operations on one key or on all.
    pub(super) fn load_again(
        &self,
        history: &mut ResolvedHistory<'_>,
        key: Option<&str>,
    ) -> anyhow::Result<Vec<Event>> {
        history.stream = self.reopen(history)?;
        Ok(match key {
            Some(key) => streamed::on_key(&mut history.stream, key)?.0,
            None => history.stream.read_all()?,
        })
    }

    /// Returns the check of a history that begins with `first`, unless all events are needed.
    fn incremental_check(&self, history: &ResolvedHistory<'_>, first: &[Event]) -> Option<IncrementalCheck> {
        let suggested = || guess_own(first).certain().filter(|_| history.stream.format().is_own());
        let specification = history.settings.specification.as_deref().or_else(suggested)?;
        let model = history.model();

        // Only the whole history can confirm what its beginning suggests about the clients.
        let needs_clients = self.may_be_one_part() && has_single_client(first)
            || history.origin.needs_all_clients(specification, model, first);
        if needs_clients || history.has_initial_state(specification) || history.models.len() > 1 {
            return None;
        }

        let memory_bytes = self.monitor.limits().memory_bytes;
        let memory_bytes = memory_bytes.min(self.request.thresholds.memory_bytes_max);
        let mut check = IncrementalCheck::new(specification, model, memory_bytes)?;
        check.announce_length(history.stream.length().unwrap_or(0));
        Some(check)
    }

    /// Checks the events `first` and the rest of the stream, or loads them if that does not decide the history.
    fn stream(
        &self,
        history: &mut ResolvedHistory<'_>,
        check: IncrementalCheck,
        mut first: Vec<Event>,
    ) -> anyhow::Result<ReadHistory> {
        let mut settings = history.settings.clone();
        settings.specification = Some(check.specification().to_owned());
        let held_max = self.request.thresholds.events_held_max;
        let shows_faults = history.stream.length().is_some_and(|length| length <= held_max);

        let mut unread = Some(&first[..]);
        let result = streamed::check::<anyhow::Error>(check, &|| self.monitor.limits(), &mut |accept| {
            let first = unread.take();
            if first.is_none() {
                history.stream = self.reopen(history)?;
            }
            let is_accepted = first
                .into_iter()
                .flatten()
                .all(|event| (is_operation(event) || !shows_faults) && accept(event, None));
            Ok(is_accepted
                && history.stream.all_transactions(&mut |event, value| {
                    (is_operation(event) || !shows_faults) && accept(event, value)
                })?)
        })?;

        let to_decision = |streamed: StreamedHistory| Decision {
            is_whole: false,
            counts: streamed.counted,
            fault_successes: streamed.fault_successes,
            sample: streamed.sample,
            ..Decision::new(&settings, streamed.judgement, streamed.marks)
        };
        Ok(match result {
            StreamingResult::NeedsEvents(Some(events)) => ReadHistory::Loaded(events),
            StreamingResult::NeedsEvents(None) => ReadHistory::Loaded(self.load_again(history, None)?),
            StreamingResult::Decided(mut streamed) => {
                // Errors in transactions are injected into short windows, so any part of the history will do.
                if streamed.judgement.consistency.is_of_transactions() {
                    first.truncate(SHOWN_EVENTS_MAX as usize);
                    streamed.sample = Some(first);
                }
                ReadHistory::Decided(to_decision(*streamed))
            }
            StreamingResult::Violated(streamed) => {
                let finding = streamed.judgement.findings.first();
                if let Some(finding) = finding.filter(|_| !self.has_other_readings(history)) {
                    self.monitor
                        .notify(CheckEvent::Violated(finding.full_sentence().as_str()));
                }
                ReadHistory::Violated(to_decision(*streamed))
            }
        })
    }
}

/// Returns true for an invocation or a completion.
pub(super) fn is_operation(event: &Event) -> bool {
    matches!(event, Event::Invoke(_) | Event::Ok(_) | Event::Fail(_) | Event::Info(_))
}
