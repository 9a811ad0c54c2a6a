//! Checks a history while it is being written.

use anyhow::{Context as _, bail, ensure};
use tribunal_checker::Consistency;
use tribunal_checker::incremental::OnlineCheck;
use tribunal_checker::online::{self, Followed, Reason, Violation};
use tribunal_history::report::RunOutcome;
use tribunal_history::text::listed;
use tribunal_history::text::shorten;
use tribunal_history::{EventView, Finding, Outcome};

use super::HistoryCheck;
use super::decide::Decision;
use super::follow_inference::Inferred;

use super::resolve::ResolvedHistory;
use super::witness::WitnessSearch;
use tribunal_harness::checks::streamed::HistoryCounts;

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
    gap: Option<String>,
}

impl FollowResult {
    /// Returns the parts of a valid history that were not checked, if there are any.
    #[doc(hidden)]
    pub fn gap(&self) -> Option<&str> {
        self.gap.as_deref()
    }
}

impl HistoryCheck<'_> {
    /// Follows the history to its end, and passes on each violation as soon as it is certain.
    pub fn follow(&self, violated: &mut dyn FnMut(&Violation)) -> anyhow::Result<FollowResult> {
        let violated = &mut |violation: &Violation| {
            let operation = shorten(violation.operation.clone());
            violated(&Violation {
                operation,
                ..violation.clone()
            });
        };
        let mut history = self.resolve(&self.request.read_options())?;
        self.reject_missing_own_model(&history.settings)?;
        let Inferred {
            specification,
            mut check,
            events,
        } = match history.settings.specification.clone() {
            Some(specification) => Inferred {
                check: self.select_online_check(&history, &specification)?,
                specification,
                events: Vec::new(),
            },
            None if history.stream.format().is_own() => {
                // These do not depend on the specification, and the first events may take long to arrive.
                self.select_online_check(&history, "register")?;
                self.follow_beginning(&mut history, violated)?
            }
            None => bail!("{}: cannot infer the specification; pass --spec", self.input),
        };
        self.require_self_contained(&history, "--follow")?;

        let mut witness = WitnessSearch::default();
        let mut count = events.len() as u64;
        events.into_iter().for_each(|event| _ = witness.add((&event).into()));
        let held_max = self.request.thresholds.events_held_max;
        let mut look = |event: EventView<'_>| -> anyhow::Result<()> {
            count += 1;
            if count == held_max + 1 {
                self.input.stop_copying();
            }
            witness.add(event);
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
        if history.stream.format().is_own() {
            self.warn_about_omissions(&history.stream, "--follow");
        }
        check.finish().iter().for_each(&mut *violated);

        let (mut verdict, mut followed) = check.verdict();
        if verdict.outcome == Outcome::Unknown
            && count <= held_max
            && let Some(whole) =
                self.decide_briefly_with(true, |request| request.specification = Some(specification.clone()))?
            && matches!(whole.verdict.outcome, Outcome::Pass | Outcome::Fail)
        {
            // A short history can still be searched once it has ended.
            whole
                .verdict
                .findings
                .iter()
                .filter_map(to_violation)
                .for_each(|violation| violated(&violation));
            verdict = whole.verdict;
            followed.given_up = 0;
        }
        let needs_witness = WitnessSearch::applies_to(&verdict) && self.input.manifest.is_none();
        if let Some(missing) = witness.missing().filter(|_| needs_witness) {
            missing.limit(&mut verdict);
        }

        let unchecked = history.stream.unchecked();
        if verdict.outcome == Outcome::Pass && !unchecked.is_empty() {
            verdict.add_gap(&listed(unchecked));
        }
        let gap = verdict.gap().map(str::to_owned);

        history.settings.specification = Some(specification.clone());
        let (outcome, reason) = self.evaluate(&Decision {
            counts: HistoryCounts::of_totals(check.totals()),
            ..Decision::new(&history.settings, verdict, Vec::new())
        });
        Ok(FollowResult {
            specification,
            outcome,
            reason,
            followed,
            gap,
        })
    }

    /// Returns the online check of a specification, or the reason why that could give another verdict.
    pub(super) fn select_online_check(
        &self,
        history: &ResolvedHistory<'_>,
        specification: &str,
    ) -> anyhow::Result<OnlineCheck> {
        let input = self.input;
        let check = OnlineCheck::new(specification, None)
            .filter(|_| !history.origin.needs_all_clients(specification, None, &[]));
        let check = check.with_context(|| {
            format!("{specification:?} needs the complete history; remove --follow, or choose another --spec")
        })?;
        if let Some(model) = history.models.iter().find(|model| **model != Consistency::Linearizable) {
            bail!("{input}: {model} needs the complete history; remove --follow, or pass --consistency linearizable");
        }
        ensure!(
            !history.has_initial_state(specification),
            "{input}: an initial value needs the complete history; remove --follow"
        );
        Ok(check)
    }
}

/// Returns the operation that completes a finding.
fn to_violation(finding: &Finding) -> Option<Violation> {
    let last = finding.operations.iter().max_by_key(|operation| operation.completed)?;
    Some(Violation {
        seq: last.completed?,
        time_ns: finding.time_ns,
        key: finding.key.clone(),
        operation: last.label.clone(),
        reason: Reason::NoOrder,
    })
}
