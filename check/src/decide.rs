//! Checks the events of a history against its settings.

use std::time::Duration;

use anyhow::{Context as _, anyhow};
use tribunal_checker::initial::{self, InitialError};
use tribunal_checker::{Consistency, HistoryVerdict, watches};
use tribunal_history::{CheckSettings, Event, Outcome, Value, import};
use tribunal_reports::FaultSuccesses;

use super::resolve::ResolvedHistory;
use super::source::has_single_client;
use super::streaming::ReadHistory;
use super::witness::MissingWitness;
use super::{CheckEvent, HistoryCheck};
use tribunal_harness::checks::streamed::{HistoryCounts, supersedes_stream};
use tribunal_harness::config::ModelResult;
use tribunal_harness::output::recheck::TimelinePart;
use tribunal_harness::support::grouped;

/// Largest initial revision of a store: each revision costs an operation.
const REVISIONS_MAX: u32 = 100_000;

/// The results of checking a history, with what its report shows.
pub struct Decision {
    pub(super) settings: CheckSettings,
    pub(super) verdict: HistoryVerdict,
    /// The verdicts on further models of a run, and on the watches in etcd's reports.
    pub(super) other_verdicts: Vec<HistoryVerdict>,
    pub(super) model_result: Option<ModelResult>,
    /// All events if `is_whole`. Otherwise, those that are not part of operations, and perhaps those of one key.
    pub(super) events: Vec<Event>,
    pub(super) is_whole: bool,
    pub(super) counts: HistoryCounts,
    pub(super) fault_successes: FaultSuccesses,
    /// The events that errors are injected into, if not `events`.
    pub(super) sample: Option<Vec<Event>>,
    /// The operations on the page, if not those in `events`.
    pub(super) timeline: Option<TimelinePart>,
    /// The reason why any store would have passed, if that is so.
    pub(super) missing_witness: Option<MissingWitness>,
    /// The entries that the user's mapping lacks for this decision, as the flag `--mapping`.
    pub(super) added_mapping: Option<String>,
    /// The time that checking the loaded events took.
    pub(super) check_time: Duration,
}

impl Decision {
    /// Returns the parts of a valid history that were not checked, if there are any.
    #[doc(hidden)]
    pub fn gap(&self) -> Option<&str> {
        self.verdict.gap()
    }

    /// Returns the outcome, which is a pass only with a witness.
    pub(super) fn witnessed_outcome(&self) -> Outcome {
        match self.verdict.outcome {
            Outcome::Pass if self.missing_witness.is_some() => Outcome::Vacuous,
            outcome => outcome,
        }
    }

    pub(super) fn new(settings: &CheckSettings, verdict: HistoryVerdict, events: Vec<Event>) -> Self {
        Self {
            settings: settings.clone(),
            verdict,
            other_verdicts: Vec::new(),
            model_result: None,
            counts: HistoryCounts::of(&events),
            events,
            is_whole: true,
            fault_successes: FaultSuccesses::default(),
            sample: None,
            timeline: None,
            missing_witness: None,
            added_mapping: None,
            check_time: Duration::ZERO,
        }
    }
}

impl HistoryCheck<'_> {
    /// Checks the history. Returns an error that asks for a flag if the verdict depends on a guess.
    pub fn decide(&self) -> anyhow::Result<Decision> {
        if let Some(model) = self.request.parse_own_model()? {
            return self.decide_by_own_model(&model);
        }
        let mut history = self.resolve(&self.request.read_options())?;
        let decided = self.decide_reading(&mut history);
        if let Some((history, decided)) = self.decide_as_rows(&history, &decided) {
            let as_rows = Self {
                is_recording_as_rows: true,
                ..*self
            };
            return as_rows.complete_decision(&history, decided?);
        }
        let decision = decided.map_err(|error| self.offer_other_reading(&history, error))?;
        self.complete_decision(&history, decision)
    }

    /// Compares a decision with the other readings of its history, and adds the further verdicts.
    fn complete_decision(&self, history: &ResolvedHistory<'_>, mut decision: Decision) -> anyhow::Result<Decision> {
        self.compare_readings(history, &mut decision)?;
        if let Some(missing) = decision
            .missing_witness
            .filter(|_| decision.verdict.outcome == Outcome::Pass)
        {
            missing.limit(&mut decision.verdict);
        }

        if self.may_be_one_part() && has_single_client(&decision.events) && decision.verdict.outcome == Outcome::Pass {
            decision
                .verdict
                .add_gap("conflicts with the clients in the other files");
        }
        history.origin.annotate_findings(&mut decision.verdict);
        if decision.verdict.outcome == Outcome::Fail {
            self.monitor
                .notify(CheckEvent::Violated(decision.verdict.detail.as_str()));
        }

        if self.checks_watches_too(history) {
            let checked = tribunal_checker::check(
                watches::SPECIFICATION,
                &self.input.read_watches()?,
                &self.monitor.limits(),
            );
            decision
                .other_verdicts
                .push(checked.with_context(|| format!("{}: cannot be checked", self.input))?);
        }
        for model in history.models.iter().skip(1) {
            decision
                .other_verdicts
                .push(self.check_events(history, Some(*model), &decision.events)?);
        }
        self.monitor.notify(CheckEvent::SelfTimed);
        decision.timeline = self.choose_timeline(history, &decision)?;
        Ok(decision)
    }

    /// Returns true if the other files of the command may hold more clients of this history.
    pub(super) fn may_be_one_part(&self) -> bool {
        self.request.is_one_of_several && self.input.manifest.is_none()
    }

    pub(super) fn checks_watches_too(&self, history: &ResolvedHistory<'_>) -> bool {
        history.stream.has_watches() && self.request.specification.is_none() && self.request.consistency.is_none()
    }

    /// Checks the history as it was read, against its main model.
    pub(super) fn decide_reading(&self, history: &mut ResolvedHistory<'_>) -> anyhow::Result<Decision> {
        self.reject_missing_own_model(&history.settings)?;
        let read = self.read_or_stream(history)?;
        self.warn_if_truncated(&history.stream);

        let mut decision = match read {
            ReadHistory::Decided(decision) => decision,
            ReadHistory::Loaded(events) => self.decide_loaded(history, events)?,
            ReadHistory::Violated(streamed) => self.explain_violation(history, streamed)?,
        };
        history
            .origin
            .limit_verdict_to_known_sessions(&mut decision.verdict, &decision.events);
        decision.missing_witness = self.find_missing_witness(history, &decision)?;
        Ok(decision)
    }

    fn decide_loaded(&self, history: &mut ResolvedHistory<'_>, mut events: Vec<Event>) -> anyhow::Result<Decision> {
        let specification = history.complete_specification(&events)?;
        history.origin.assign_lock_owners(&specification, &mut events);

        let time_left = || self.monitor.limits().time.unwrap_or_default();
        let time_before = time_left();
        let verdict = self.check_events(history, history.model(), &events)?;

        // The injection of errors and the check for lost writes begin with empty objects.
        let initial = history
            .settings
            .initial
            .as_ref()
            .filter(|value| !value.is_null() && verdict.outcome == Outcome::Pass);
        let sample = initial
            .zip(initial::write_function(&specification))
            .map(|(value, write)| {
                let mut sample = events.clone();
                import::initial::put_first(&mut sample, write, value);
                sample
            });
        Ok(Decision {
            sample,
            check_time: time_before.saturating_sub(time_left()),
            ..Decision::new(&history.settings, verdict, events)
        })
    }

    /// Looks for a counterexample to a history that a stream has found invalid. Without one, it stays invalid.
    fn explain_violation(&self, history: &mut ResolvedHistory<'_>, mut streamed: Decision) -> anyhow::Result<Decision> {
        let operations_max = self.request.thresholds.operations_explained_max;
        let key = streamed
            .verdict
            .findings
            .first()
            .and_then(|finding| finding.key.clone());
        let key = key.filter(|_| streamed.counts.operations() > operations_max);
        let events = self.load_again(history, key.as_deref())?;

        let Some(key) = key else {
            let mut whole = self.decide_loaded(history, events)?;
            if whole.settings == streamed.settings
                && !supersedes_stream(whole.verdict.outcome, whole.verdict.consistency)
            {
                whole.verdict = streamed.verdict;
            }
            return Ok(whole);
        };

        history.settings.clone_from(&streamed.settings);
        let verdict = self.check_events(history, history.model(), &events)?;
        if verdict.outcome == Outcome::Fail {
            streamed.verdict = verdict;
            streamed.verdict.detail += &format!(
                "; only the operations on {key} were checked, because the history has more than {} operations",
                grouped(operations_max)
            );
        }
        Ok(Decision { events, ..streamed })
    }

    fn check_events(
        &self,
        history: &ResolvedHistory<'_>,
        model: Option<Consistency>,
        events: &[Event],
    ) -> anyhow::Result<HistoryVerdict> {
        let specification = history.settings.specification.as_deref().unwrap_or_default();
        let check = |initial, events: &[Event]| {
            initial::check_from(specification, model, initial, events, &self.monitor.limits())
        };
        let located = |error| match error {
            InitialError::Check(error) => history.origin.add_location_to_error(error),
            other => anyhow!(
                "--initial: {other}; it works with {} and etcd-kv",
                initial::SPECIFICATIONS.join(", ")
            ),
        };

        match &history.settings.initial {
            Some(revision) if specification == "etcd-kv" && !revision.is_null() => {
                let mut preceded = events.to_vec();
                let inserted = import::initial::begin_at(&mut preceded, initial_revision(revision)?);
                // An error must name an event by its own number.
                let verdict =
                    check(None, &preceded).map_err(|error| located(check(None, events).err().unwrap_or(error)))?;
                Ok(without_inserted_events(verdict, inserted))
            }
            initial => check(initial.as_ref(), events).map_err(located),
        }
    }
}

fn initial_revision(value: &Value) -> anyhow::Result<u32> {
    let revision = value.as_int().and_then(|revision| u32::try_from(revision).ok());
    let revision = revision.filter(|revision| (1..=REVISIONS_MAX).contains(revision));
    revision
        .with_context(|| format!("for etcd-kv, --initial must be a revision from 1 to {REVISIONS_MAX}, not {value}"))
}

/// Removes the transactions that brought a store to its initial revision from the numbers in a verdict.
fn without_inserted_events(mut verdict: HistoryVerdict, inserted: u64) -> HistoryVerdict {
    let transactions = (inserted / 2) as usize;
    verdict.operations -= transactions;
    verdict.reads = verdict.reads.saturating_sub(transactions);
    for operation in verdict.findings.iter_mut().flat_map(|finding| &mut finding.operations) {
        for seq in operation.completed.iter_mut().chain([&mut operation.invoked]) {
            seq.0 = seq.0.saturating_sub(inserted);
        }
    }
    verdict
}
