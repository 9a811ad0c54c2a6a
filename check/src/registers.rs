//! Confirms a long history of registers in compact form, which is several times as fast as loading it.

use tribunal_checker::Consistency;
use tribunal_checker::long_registers::LongRegisters;
use tribunal_history::import::Stream;
use tribunal_history::{Event, EventView};
use tribunal_reports::{Counting, FaultSuccesses};

use super::HistoryCheck;
use super::decide::Decision;
use super::resolve::ResolvedHistory;
use tribunal_harness::checks::streamed::HistoryCounts;
use tribunal_harness::checks::ties::TieDetector;

impl HistoryCheck<'_> {
    /// Returns the pass of the history that `open` returns. `None` if it must be checked in another way.
    pub(super) fn confirm_registers(
        &self,
        history: &ResolvedHistory<'_>,
        specification: &str,
        open: impl FnOnce() -> anyhow::Result<Stream>,
    ) -> anyhow::Result<Option<Decision>> {
        let is_plain = history.models.iter().all(|model| *model == Consistency::Linearizable)
            && history.models.len() <= 1
            && !history.has_initial_state(specification)
            && !self.may_be_one_part();
        let Some(mut registers) = LongRegisters::new(specification).filter(|_| is_plain) else {
            return Ok(None);
        };

        let mut stream = open()?;
        // If the operations fit into memory, the page shows all of them next to the faults.
        let can_be_held = stream
            .length()
            .is_some_and(|length| length <= self.request.thresholds.events_held_max);
        let mut marks = Vec::new();
        let mut counting = Counting::default();
        let mut successes = FaultSuccesses::default();
        let mut ties = TieDetector::default();
        let mut end_ns = 0;
        let is_accepted = stream.all_transactions(&mut |event, value| {
            end_ns = event.time_ns();
            counting.event(event);
            successes.add(event);
            let mut view = EventView::from(event);
            match &mut view {
                EventView::Invoke(call) => call.input = value.unwrap_or(call.input),
                EventView::End(end) => end.output = value.unwrap_or(end.output),
                // Phases ask for the check of lost writes.
                EventView::Other(_) if can_be_held || matches!(event, Event::Phase(_)) => return false,
                EventView::Other(_) => marks.push(event.clone()),
            }
            ties.add(&view);
            !ties.has_tie && registers.add(view).is_some()
        })?;
        let Some(confirmed) = is_accepted.then(|| registers.finish(&self.monitor.limits())).flatten() else {
            return Ok(None);
        };

        let mut settings = history.settings.clone();
        settings.specification = Some(specification.to_owned());
        Ok(Some(Decision {
            is_whole: false,
            counts: HistoryCounts {
                clients: counting.clients(),
                nodes: counting.nodes(),
                functions: counting.finish(),
                end_ns,
            },
            fault_successes: successes,
            sample: Some(confirmed.sample),
            ..Decision::new(&settings, confirmed.verdict, marks)
        }))
    }
}
