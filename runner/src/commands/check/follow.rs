//! Checks a history while it is being written.

use anyhow::{Context as _, bail, ensure};
use tribunal_checker::Consistency;
use tribunal_checker::online::{self, Followed, Violation};
use tribunal_history::EventView;
use tribunal_history::report::RunOutcome;

use super::HistoryCheck;
use super::decide::Decision;
use super::resolve::ResolvedHistory;
use crate::checks::streamed::OnlineCheck;

/// The result of following a history to its end.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct FollowResult {
    /// The specification that was checked.
    pub specification: String,
    /// The outcome.
    pub outcome: RunOutcome,
    /// The reason why the outcome is not a pass.
    pub reason: String,
    /// The counts of operations and keys.
    pub followed: Followed,
}

impl HistoryCheck<'_> {
    /// Follows the history to its end, and passes on each violation as soon as it is certain.
    pub fn follow(&self, violated: &mut dyn FnMut(&Violation)) -> anyhow::Result<FollowResult> {
        let mut history = self.resolve(&self.request.read_options())?;
        let (specification, mut check) = self.select_online_check(&history)?;
        self.require_self_contained(&history, "--follow")?;
        self.input.stop_copying();

        let mut look = |event: EventView<'_>| -> anyhow::Result<()> {
            let violation = check
                .look(event)
                .map_err(|error| history.origin.add_location_to_error(error))?;
            violation.iter().for_each(&mut *violated);
            Ok(())
        };
        // If the source is written slowly, reading ahead would wait for it even after an error.
        match history.stream.binary().filter(|_| !self.input.is_pipe()) {
            Some(reader) => online::read_ahead(reader, look)?,
            None => {
                while let Some(event) = history.stream.next_view()? {
                    look(event)?;
                }
            }
        }
        self.warn_if_truncated(&history.stream);
        check.finish().iter().for_each(violated);

        let (verdict, followed) = check.verdict();
        history.settings.specification = Some(specification.clone());
        let (outcome, reason) = self.evaluate(&Decision {
            counts: check.totals(),
            ..Decision::new(&history.settings, verdict, Vec::new())
        });
        Ok(FollowResult {
            specification,
            outcome,
            reason,
            followed,
        })
    }

    /// Returns the specification with its online check, or the reason why that could give another verdict.
    fn select_online_check(&self, history: &ResolvedHistory<'_>) -> anyhow::Result<(String, OnlineCheck)> {
        let input = self.input;
        self.reject_missing_own_model(&history.settings)?;
        let specification = match history.settings.specification.as_deref() {
            Some(name) => name,
            // The events are not known yet. Those of any other specification are an error.
            None if history.stream.format().is_own() => "register",
            None => bail!("{input}: cannot infer the specification; pass --spec"),
        };

        let check = OnlineCheck::new(specification, None)
            .filter(|_| !history.origin.needs_all_clients(specification, None, &[]));
        let check = check.with_context(|| {
            format!("{specification:?} needs the complete history; remove --follow, or choose another --spec")
        })?;
        if let Some(model) = history
            .models
            .iter()
            .find(|model| model.basic() != Some(Consistency::Linearizable))
        {
            bail!("{input}: {model} needs the complete history; remove --follow, or pass --consistency linearizable");
        }
        ensure!(
            !history.has_initial_state(specification),
            "{input}: an initial value needs the complete history; remove --follow"
        );
        Ok((specification.to_owned(), check))
    }
}
