//! Passes one run of the nodes to the evaluator, and turns its worst violation into a symptom.

use anyhow::bail;
use tribunal_history::{Event, Finding, Outcome, Phase, PropertyClass};

use super::execute::ClusterExecutor;
use super::execution_record::ExecutionRecord;
use super::results::UNDECIDED_FILE;
use super::symptom::{CHECK_FAILS, REPORTS_PROBLEM, STOPS_SERVING};
use super::symptom::{EXITS, Symptom};
use tribunal_harness::checks::activity::ClientActivity;
use tribunal_harness::checks::evaluate::{Evaluation, ObservedTest, RecordedExecution};
use tribunal_harness::checks::history::run_checks;
use tribunal_harness::checks::observations::Observations;
use tribunal_harness::checks::responses::Responses;
use tribunal_harness::config::check::{run_check, with_distinct_ids};
use tribunal_harness::config::extensions::NodeOutput;
use tribunal_harness::config::spec::RunSpec;
use tribunal_harness::config::{CheckResult, History};
use tribunal_harness::output::sentence;
use tribunal_harness::support::nanos;
use tribunal_harness::support::threads::lock;
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::BuiltInProperty;

/// The checks that can be trusted with a history. The user's own may rely on reads that it never got to.
#[derive(Clone, Copy, PartialEq, Eq)]
pub(super) enum HistoryChecks {
    All,
    BuiltIn,
    None,
}

/// What one run of the nodes has shown.
pub(super) struct ExecutionVerdict {
    pub symptom: Option<Symptom>,
    /// True if the workload's own check has passed with a witness.
    pub has_held: bool,
    pub responses: Responses,
    /// The reason why a property could not be decided.
    undecided: Option<String>,
    of_history: Vec<CheckResult>,
    /// Whether a tour has seen the status of each node.
    statuses: Option<Assessed>,
}

impl ClusterExecutor<'_> {
    /// Evaluates the run that has just ended, and adds its output to the test's.
    pub(crate) fn evaluate(
        &self,
        execution: &ExecutionRecord,
        events: &[Event],
        checks: HistoryChecks,
    ) -> anyhow::Result<ExecutionVerdict> {
        let output = self.spec.checks.extensions.read_node_output(&self.dir);
        let verdict = evaluate_execution(&self.spec, execution, events, checks, &output)?;

        let mut results = lock(&self.shared.results);
        results.totals.output.add(output);
        for result in verdict.of_history.iter().skip(1) {
            results.add_check_result(&result.property);
        }
        results.add_declared_check(BuiltInProperty::Statuses, verdict.statuses.clone());

        // A run with a symptom is tried again, or becomes a finding.
        if let Some(reason) = verdict.undecided.as_ref().filter(|_| verdict.symptom.is_none()) {
            results.undecided.add(&format!("{reason} (see {UNDECIDED_FILE})"));
            results.undecided_history = events.to_vec();
        }
        Ok(verdict)
    }

    /// Returns true if a variant of a history alone shows a violation.
    pub(crate) fn is_invalid(&self, events: &[Event]) -> anyhow::Result<bool> {
        let execution = ExecutionRecord::default();
        let verdict = evaluate_execution(
            &self.spec,
            &execution,
            events,
            HistoryChecks::All,
            &NodeOutput::default(),
        )?;
        Ok(verdict.symptom.is_some())
    }
}

pub(super) fn evaluate_execution(
    spec: &RunSpec,
    execution: &ExecutionRecord,
    events: &[Event],
    checks: HistoryChecks,
    output: &NodeOutput,
) -> anyhow::Result<ExecutionVerdict> {
    // The reads of a liveness check do not wait for replicas to converge, so no check may take them for final ones.
    let is_liveness = |event: &Event| matches!(event, Event::Phase(event) if event.phase == Phase::Liveness);
    let checked = events.split(is_liveness).next().unwrap_or_default();
    let history = History::new(checked, &spec.checks.options);
    let results = match checks {
        HistoryChecks::All => run_checks(spec, &history),
        HistoryChecks::BuiltIn if spec.checks.specification().is_some() => {
            vec![run_check(&*spec.checks.history[0], &history)]
        }
        HistoryChecks::BuiltIn | HistoryChecks::None => Vec::new(),
    };
    let results = Vec::from_iter(with_distinct_ids(results));

    // Only a workload's activity counts, and recoveries repeat it thousands of times.
    let counted = if execution.was_ready { events } else { &[] };
    let activity = ClientActivity::from_events(counted, &spec.clients.roles);
    let mut seen = Observations {
        started: true,
        progress: execution.progress.clone(),
        ..Observations::default()
    };
    if let Some(sampled) = &execution.sampled {
        seen.statuses.clone_from(&sampled.statuses);
        seen.members.clone_from(&sampled.members);
        seen.is_cut_short = sampled.is_cut_short;
    }
    let recorded = RecordedExecution {
        events,
        results: &results,
        activity: &activity,
        output,
        seen: &seen,
        load: &execution.load,
    };
    let evaluation = ObservedTest::of_recorded_execution(spec, recorded).evaluate();

    let with = |verdict| evaluation.properties.iter().find(|one| one.verdict() == verdict);
    if let Some(error) = with(Outcome::Error).filter(|_| evaluation.findings.is_empty()) {
        bail!(sentence(error.note()));
    }
    let mut properties = evaluation.properties.iter();
    Ok(ExecutionVerdict {
        symptom: worst_symptom(
            &evaluation,
            &results,
            execution.symptom.clone(),
            status_symptom(spec, execution, &evaluation),
        ),
        statuses: properties.find(|one| BuiltInProperty::Statuses.matches(one)).cloned(),
        has_held: results.first().is_some_and(|main| main.outcome() == Outcome::Pass),
        undecided: with(Outcome::Unknown).map(|property| sentence(property.note())),
        responses: activity.responses.counts,
        of_history: results,
    })
}

/// Returns the violation that the statuses of a tour show. The tour has ended right after it.
fn status_symptom(spec: &RunSpec, execution: &ExecutionRecord, evaluation: &Evaluation) -> Option<Symptom> {
    let first_ns = execution.steps.first()?.invoked_ns;
    let time_ns = execution.end_ns.saturating_sub(first_ns);
    let find = |property: BuiltInProperty| {
        let finding = evaluation.findings.iter().find(|one| one.property == property.id())?;
        Some(Symptom::from_finding(Finding {
            time_ns,
            ..finding.clone()
        }))
    };
    let stuck_follower = || {
        let wait_ns = execution.end_ns.saturating_sub(nanos(spec.checks.liveness_bound))..execution.end_ns;
        Some(Symptom {
            starvation: execution.load.describe_cpu_starvation(&wait_ns).map(Box::from),
            ..find(BuiltInProperty::FollowersCatchUp)?
        })
    };
    find(BuiltInProperty::OneLeader)
        .or_else(|| find(BuiltInProperty::MembersAgree))
        .or_else(stuck_follower)
}

/// Chooses between the violations of a run and the symptom that has `ended` it, such as an exit or a timeout. That one may
/// be excused later, so it must not stand for a violation that cannot.
fn worst_symptom(
    evaluation: &Evaluation,
    of_history: &[CheckResult],
    ended: Option<Symptom>,
    of_statuses: Option<Symptom>,
) -> Option<Symptom> {
    let is_of_history =
        |id: &str| id == BuiltInProperty::Durability.id() || of_history.iter().any(|one| one.property.id() == id);
    if let Some(finding) = evaluation
        .findings
        .iter()
        .find(|one| !one.operations.is_empty() || is_of_history(&one.property))
    {
        return Some(Symptom::from_finding(finding.clone()));
    }

    let is_violated = |one: &&Assessed| one.verdict() == Outcome::Fail && one.class() != PropertyClass::Coverage;
    let Some(violated) = evaluation.properties.iter().find(is_violated) else {
        return ended;
    };
    let detail = sentence(violated.note());
    Some(match ended {
        _ if is_of_history(violated.id()) => Symptom::with_message(CHECK_FAILS, &detail, violated.quote()),
        // The exit says more than the line that the node has logged about it.
        Some(exit) if exit.kind == EXITS => Symptom {
            is_outage: false,
            ..exit
        },
        _ if let Some(symptom) = of_statuses => symptom,
        _ if violated.class() == PropertyClass::Liveness => Symptom::new(STOPS_SERVING, &detail).into_outage(),
        _ => Symptom::with_message(REPORTS_PROBLEM, &detail, violated.quote()),
    })
}
