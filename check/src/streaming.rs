//! Checks a long history while it is read. That only saves memory and time: a stream gives the verdict that the loaded
//! history would get, or the history is loaded after all.

use tribunal_checker::transactions::LongHistory;
use tribunal_history::Event;
use tribunal_history::import::Stream;
use tribunal_history::import::guess::guess_own;
use tribunal_reports::FaultSuccesses;

use super::decide::Decision;
use super::resolve::ResolvedHistory;
use super::source::has_single_client;
use super::{CheckEvent, HistoryCheck, transactions};
use tribunal_harness::checks::streamed::{self, OnlineCheck, StreamedHistory, StreamingResult};

/// Number of events at the beginning of a long history that errors are injected into. A shorter one is always loaded.
pub(super) const SAMPLE_EVENTS: u64 = 10_000;

/// A history that was read to its end.
pub(super) enum ReadHistory {
    Decided(Decision),
    /// A stream has found a violation, but no counterexample.
    Violated(Decision),
    Loaded(Vec<Event>),
}

enum StreamEngine {
    Transactions(Box<LongHistory>),
    Revisions,
    Online(Box<OnlineCheck>),
}

impl HistoryCheck<'_> {
    pub(super) fn read_or_stream(&self, history: &mut ResolvedHistory<'_>) -> anyhow::Result<ReadHistory> {
        if history.is_of_watches() {
            return Ok(ReadHistory::Loaded(self.input.read_watches()?));
        }

        let held_max = self.request.thresholds.events_held_max;
        let is_long = history.stream.length() > Some(held_max);
        if is_long {
            self.monitor.notify(CheckEvent::Long);
        }
        if history.stream.length() > Some(SAMPLE_EVENTS.min(held_max))
            && let Some(specification) = &history.settings.specification
            && let Some(decision) = self.confirm_registers(history, specification, || self.reopen(history))?
        {
            return Ok(ReadHistory::Decided(decision));
        }

        // A history that is known to be long is not loaded beyond the sample.
        let first_max = if is_long { SAMPLE_EVENTS.min(held_max) } else { held_max } as usize;
        let mut events: Vec<Event> = history.stream.by_ref().take(first_max + 1).collect::<Result<_, _>>()?;

        if events.len() > first_max {
            if !is_long {
                self.monitor.notify(CheckEvent::Long);
            }
            if let Some((specification, engine)) = self.select_engine(history, &events) {
                let mut read = self.stream(history, specification.clone(), engine, events)?;
                // Tribunal's own formats try the stream first, whose memory does not grow with the history.
                if read.is_none() && history.stream.format().is_own() {
                    let confirmed = self.confirm_registers(history, &specification, || self.reopen(history))?;
                    read = confirmed.map(ReadHistory::Decided);
                }
                return read.map_or_else(|| self.load_again(history, None).map(ReadHistory::Loaded), Ok);
            }
            while let Some(event) = history.stream.next_event()? {
                events.push(event);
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

    /// Returns the specification and the engine for a history that begins with `first`, if a stream can check it.
    fn select_engine(&self, history: &ResolvedHistory<'_>, first: &[Event]) -> Option<(String, StreamEngine)> {
        let suggested = || guess_own(first).certain().filter(|_| history.stream.format().is_own());
        let specification = history.settings.specification.as_deref().or_else(suggested)?;
        let model = history.model();

        // Only the whole history can confirm what its beginning suggests about the clients.
        let needs_clients = self.may_be_one_part() && has_single_client(first)
            || history.origin.needs_all_clients(specification, model, first);
        if needs_clients || history.has_initial_state(specification) || history.models.len() > 1 {
            return None;
        }

        let engine = match LongHistory::new(specification, model) {
            Some(long) => StreamEngine::Transactions(Box::new(long)),
            None if specification == "etcd-kv" && model.is_none() => StreamEngine::Revisions,
            None => StreamEngine::Online(Box::new(OnlineCheck::new(specification, model)?)),
        };
        Some((specification.to_owned(), engine))
    }

    /// Checks the events `first` and the rest of the stream. Returns `None` if that does not decide the history.
    fn stream(
        &self,
        history: &mut ResolvedHistory<'_>,
        specification: String,
        engine: StreamEngine,
        first: Vec<Event>,
    ) -> anyhow::Result<Option<ReadHistory>> {
        let mut settings = history.settings.clone();
        settings.specification = Some(specification.clone());
        let to_decision = |streamed: StreamedHistory, fault_successes, sample| Decision {
            is_whole: false,
            counts: streamed.counted,
            fault_successes,
            sample,
            ..Decision::new(&settings, streamed.judgement, streamed.marks)
        };

        let limits = self.monitor.limits();
        let rest = &mut history.stream;
        let mut successes = FaultSuccesses::default();
        let streamed = match engine {
            StreamEngine::Transactions(mut long) => {
                long.reserve(rest.length().unwrap_or(0) as usize);
                let checked = transactions::check_streaming(*long, &first, rest, &limits)?;
                let checked =
                    checked.filter(|(streamed, _)| !transactions::needs_lost_write_check(&specification, streamed));
                return Ok(checked
                    .map(|(streamed, successes)| ReadHistory::Decided(to_decision(streamed, successes, Some(first)))));
            }
            StreamEngine::Revisions => {
                match streamed::check_etcd(successes.observe(first.into_iter().map(Ok).chain(rest)), &limits)? {
                    StreamingResult::Holds(streamed) => Some(*streamed),
                    StreamingResult::Violated(_) | StreamingResult::Open => None,
                }
            }
            StreamEngine::Online(online) => {
                online.check_all(successes.observe(first.into_iter().map(Ok).chain(rest)))?
            }
        };

        let Some(decision) = streamed.map(|streamed| to_decision(streamed, successes, None)) else {
            return Ok(None);
        };
        let Some(finding) = decision.verdict.findings.first() else {
            return Ok(Some(ReadHistory::Decided(decision)));
        };
        if !self.has_other_readings(history) {
            self.monitor
                .notify(CheckEvent::Violated(finding.full_sentence().as_str()));
        }
        Ok(Some(ReadHistory::Violated(decision)))
    }
}
