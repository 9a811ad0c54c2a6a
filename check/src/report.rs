//! Passes the results of a check to the evaluator, and writes their report.

use std::iter;
use std::path::{Path, PathBuf};

use tribunal_checker::{HistoryVerdict, initial};
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{AnomalyClass, Outcome, Report};

use super::decide::Decision;
use super::source::has_single_client;
use super::{CheckEvent, HistoryCheck, InitialState};
use tribunal_harness::output::headline;
use tribunal_harness::output::recheck::{self, ReportExtras, Source};
use tribunal_harness::output::{Sources, TestResults, sentence};
use tribunal_harness::verdict::outcome::{ExitPolicy, decide};
use tribunal_harness::verdict::{Assessment, BuiltInProperty, sensitivity};

impl HistoryCheck<'_> {
    /// Returns the outcome that the report would have, with the reason unless it is a pass.
    pub fn evaluate(&self, decision: &Decision) -> (RunOutcome, String) {
        let (source, extras) = self.report_inputs(decision);
        let results = (decision.verdict.clone(), decision.other_verdicts.clone());
        let (found, _) = recheck::evaluate(&source, (&decision.events, &decision.counts), results, &extras);
        let outcome = decide(&found.properties, false);
        (
            outcome,
            headline(outcome, &found.properties, &found.findings, String::new),
        )
    }

    /// Writes the report into a new directory below `runs_dir`, and returns both. `stamp` is the current time.
    pub fn write_report(
        &self,
        decision: &Decision,
        runs_dir: &Path,
        stamp: &str,
        policy: &ExitPolicy,
    ) -> anyhow::Result<(Report, PathBuf)> {
        let (mut source, extras) = self.report_inputs(decision);
        source.stamp = stamp;
        if self.request.measures_sensitivity
            && decision.model_result.is_none()
            && (decision.is_whole || decision.sample.is_some())
        {
            let time_left = self.monitor.limits().time;
            source.sensitivity = time_left.and_then(|left| sensitivity::time_in_check(left, decision.check_time));
        }

        let verdicts: Vec<HistoryVerdict> = iter::once(&decision.verdict)
            .chain(&decision.other_verdicts)
            .cloned()
            .collect();
        let (report, dir) = recheck::write(
            runs_dir,
            &source,
            (&decision.events, decision.counts.clone()),
            verdicts,
            extras,
            policy,
        )?;
        self.give_hints(decision, &source, &report);
        Ok((report, dir))
    }

    fn report_inputs<'a>(&'a self, decision: &'a Decision) -> (Source<'a>, ReportExtras<'a>) {
        let request = self.request;
        let specification = request
            .own_model
            .as_deref()
            .or(decision.settings.specification.as_deref());
        let source = Source {
            history: self.input.path(),
            specification: specification.unwrap_or_default(),
            initial: decision.settings.initial.as_ref(),
            manifest: self.input.manifest.as_ref(),
            sensitivity: None,
            stamp: "",
        };
        let extras = ReportExtras {
            sample: decision.sample.as_deref(),
            model: decision.model_result.clone(),
            mapping: request.mapping_argument.as_deref(),
            merged_files: &request.merged_files,
            is_stated_excerpt: request.initial == Some(InitialState::Unknown)
                || decision.settings.is_excerpt && source.initial.is_some(),
            must_be_exercised: decision.verdict.outcome == Outcome::Vacuous,
            coverage: request.coverage.as_ref(),
            fault_successes: decision.fault_successes.clone(),
            timeline: decision.timeline.as_ref(),
        };
        (source, extras)
    }

    fn give_hints(&self, decision: &Decision, source: &Source<'_>, report: &Report) {
        let hint = |text: &str| self.monitor.notify(CheckEvent::Note(&format!("hint: {text}")));
        let is_unwritten = report
            .findings
            .first()
            .is_some_and(|finding| finding.class == AnomalyClass::PhantomValue);
        if is_unwritten
            && source.manifest.is_none()
            && source.initial.is_none()
            && initial::SPECIFICATIONS.contains(&source.specification)
        {
            hint(&format!(
                "{} reads a value that it never writes; if that is the initial value, pass it to --initial",
                self.input
            ));
        }
        if self.may_be_one_part() && (is_unwritten || has_single_client(&decision.events)) {
            hint("if the files are parts of one history, such as one for each client, add --merge");
        }
    }
}

/// Returns the report of a check that a limit has ended for this `reason`. A violation that it had found still counts.
pub fn unfinished_report(history: &Path, reason: &str, violation: Option<&str>, policy: &ExitPolicy) -> Report {
    let run = RunSummary {
        name: history.display().to_string(),
        seed: None,
        workload: String::new(),
        system: "a recorded history".to_owned(),
        nodes: 0,
        clients: 0,
        defect: None,
        started: None,
        duration_ns: 0,
        disk: None,
    };
    let assessment = match violation {
        Some(violation) => Assessment::violated(format!("{reason}; before that, it found a violation: {violation}")),
        None => Assessment::undecided(reason),
    };
    let property =
        BuiltInProperty::Consistency.property_with_name("consistency", "The history is consistent", assessment);

    let mut draft = TestResults::new(run, &[], 0);
    draft.headline = sentence(property.note());
    draft.properties.push(property);
    draft.render(policy, Sources::default()).report
}
