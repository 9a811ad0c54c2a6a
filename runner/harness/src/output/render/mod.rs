//! Writes the sentences of a report. This is the last step, and nothing reads or edits what it returns.

mod failures;
mod headline;
mod lanes;
mod node_names;
mod node_setup;
mod power_failures;

use std::path::Path;

use itertools::Itertools as _;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, Finding, Property, Report, Text};
use tribunal_reports::log_clues::{self, Warnings};
use tribunal_reports::outage::Inspection;
use tribunal_reports::{EXCEPTIONS_PROPERTY, EXCEPTIONS_TITLE, VERSION_PROPERTY};
use tribunal_world_process::cluster::PowerLoss;
use tribunal_world_process::network::Capture;
use tribunal_world_process::system::file::SystemFile;

pub use self::headline::describe_finding;
pub use self::headline::headline;
use self::lanes::ClusterView;
use self::power_failures::PowerFailures;
use super::results::{RenderedTest, TestResults};
use crate::checks::status::StatusLog;
use crate::verdict::outcome::ExitPolicy;
use crate::verdict::{Assessed, Cause, Excuse, Note, TestFailure, harness_status};
use tribunal_reports::NodeLanes;
use tribunal_world_process::system::file::StatusChecks;

/// Number of findings that get evidence. Further ones nearly always have the same.
const FINDINGS_MAX: usize = 20;

/// What a report can draw on beside the results.
#[derive(Clone, Copy, Default)]
pub struct Sources<'a> {
    /// The system file.
    pub file: Option<&'a SystemFile>,
    /// The names that n1, n2 and so on have outside of Tribunal.
    pub node_names: &'a [String],
    pub real_nodes: Option<RealNodes<'a>>,
    pub cluster: Option<ClusterTraces<'a>>,
    /// True for a live run, and for a later check of its history. The auditor of a simulation names the cause itself.
    pub is_live: bool,
}

/// What a run has recorded about its nodes, in any world.
#[derive(Clone, Copy)]
pub struct ClusterTraces<'a> {
    pub events: &'a [Event],
    pub statuses: &'a StatusLog,
    pub checks: StatusChecks,
}

/// The traces that real processes have left.
#[derive(Clone, Copy)]
pub struct RealNodes<'a> {
    /// The run directory, with their logs.
    pub dir: &'a Path,
    pub events: &'a [Event],
    pub power_losses: &'a [PowerLoss],
    pub inspections: &'a [Inspection],
    pub traffic: Option<&'a Capture>,
}

/// The findings of a report.
#[derive(Default)]
struct ExplainedFindings {
    findings: Vec<Finding>,
    lanes: Vec<Option<NodeLanes>>,
    /// For each finding of the results, the index of the one that stands for it.
    positions: Vec<usize>,
}

/// Returns the row of a report.
pub fn property(assessed: &Assessed) -> Property {
    Property {
        id: assessed.id().to_owned(),
        title: assessed.title().as_text_to_render().to_string(),
        class: assessed.class(),
        verdict: assessed.verdict(),
        detail: detail_from(assessed.note(), assessed),
    }
}

impl From<Assessed> for Property {
    fn from(assessed: Assessed) -> Self {
        property(&assessed)
    }
}

/// Returns a note on its own, for an error or a notice.
pub fn sentence(note: &Note) -> String {
    note.as_text_to_render().to_string()
}

/// Returns a note as a part of another sentence.
pub(super) fn note_text(note: &Note) -> &Text {
    note.as_text_to_render()
}

/// Completes a note with what the user can do about the gap, if the property has one.
fn detail_from(note: &Note, assessed: &Assessed) -> String {
    let mut detail = sentence(note);
    let Some(gap) = assessed.gap() else { return detail };

    // Whatever ended the run is the true reason, so no other remedy applies.
    if gap.excuse() == Some(Excuse::EndedEarly) {
        return format!("the run ended early: {detail}");
    }
    detail.extend(gap.remedy().map(|remedy| format!("; {}", remedy.as_text_to_render())));
    if gap.can_be_allowed() {
        detail += &format!(" (to accept this, use --allow-untested {})", assessed.id());
    }
    detail
}

impl TestResults {
    /// Returns the report of results with these failures.
    pub(super) fn into_report(
        mut self,
        mut failures: Vec<TestFailure>,
        policy: &ExitPolicy,
        sources: Sources<'_>,
    ) -> RenderedTest {
        self.name_nodes(sources.node_names);

        let is_live = sources.is_live && self.outcome() == RunOutcome::Violation;
        if is_live {
            self.lead_with_simplest(&mut failures);
        }

        let explained = self.explain_findings(sources);
        let list = self.list_failures(&failures, &explained.positions).filter(|_| is_live);
        for failure in &mut failures {
            failure.finding = failure.finding.map(|index| explained.positions[index]);
        }

        let mut properties = [&self.properties[..], &self.notes(sources)].concat();
        properties.extend(list);
        properties.extend(node_names::legend(sources.node_names));

        let report = Report {
            verdict: policy.verdict(self.outcome(), self.headline.clone()),
            run: self.run,
            properties: properties.iter().map(property).collect(),
            findings: explained.findings,
            operations: self.operations,
            faults: self.faults,
            leaders: self.leaders,
            not_tried: self.not_tried,
            commands: self.commands,
            files: Vec::new(),
        };
        RenderedTest {
            report,
            properties,
            failures,
            lanes: explained.lanes,
            course: self.course,
        }
    }

    /// Returns the findings, each with the evidence around it.
    fn explain_findings(&self, sources: Sources<'_>) -> ExplainedFindings {
        if self.findings.is_empty() {
            return ExplainedFindings::default();
        }

        let cluster = ClusterView::new(self, sources);
        let leading = match &cluster {
            Some(cluster) => cluster.leading_findings(&self.findings),
            None => (0..self.findings.len()).collect(),
        };
        let kept = leading.iter().copied().unique().collect_vec();
        let mut findings = kept.iter().map(|index| self.findings[*index].clone()).collect_vec();

        let explained = findings.iter_mut().zip(&kept).take(FINDINGS_MAX).map(|(finding, own)| {
            let merged = (0..leading.len()).filter(|index| index != own && leading[*index] == *own);
            cluster
                .as_ref()?
                .explain(finding, &merged.map(|index| &self.findings[index]).collect_vec())
        });
        let lanes = explained.collect();
        self.add_traces_of_processes(&mut findings, kept.iter().map(|index| &self.causes[*index]), sources);
        ExplainedFindings {
            findings,
            lanes,
            positions: leading
                .iter()
                .filter_map(|own| kept.iter().position(|index| index == own))
                .collect(),
        }
    }

    /// Adds the likely mistakes, power failures, exceptions and warnings to the findings, which have these causes.
    fn add_traces_of_processes<'a>(
        &self,
        findings: &mut [Finding],
        causes: impl Iterator<Item = &'a Option<Cause>>,
        sources: Sources<'_>,
    ) {
        if let Some(nodes) = sources.real_nodes {
            if let Some(file) = sources.file {
                node_setup::add_likely_mistakes(findings, &self.faults, file, nodes.events);
            }
            let power_failures = PowerFailures::new(nodes, self.run.nodes);
            let first_fault = self.faults.first().filter(|_| self.outcome() == RunOutcome::Violation);
            let warnings = first_fault.map(|fault| Warnings::read(nodes.dir, self.run.nodes, fault.start_ns));

            for (finding, cause) in findings.iter_mut().zip(causes).take(FINDINGS_MAX) {
                let mut exits = self.course.exits.iter();
                let crashed = exits.find(|exit| cause.as_ref() == Some(&Cause::of_exit(exit)));
                power_failures.add_to(finding, crashed.map(|exit| exit.process().0));

                let exceptions = self
                    .course
                    .exceptions
                    .iter()
                    .filter(|one| one.is_before(finding.time_ns));
                finding.add_excerpt(EXCEPTIONS_TITLE, &exceptions.map(ToString::to_string).collect_vec());
                warnings.iter().for_each(|warnings| warnings.add_to(finding));
            }
        }
    }

    /// Returns the rows that only inform, and that the reader of a failure needs.
    fn notes(&self, sources: Sources<'_>) -> Vec<Assessed> {
        let exceptions = &self.course.exceptions;
        let mut notes = Vec::from_iter(
            (!exceptions.is_empty())
                .then(|| harness_status(EXCEPTIONS_PROPERTY, EXCEPTIONS_TITLE, Ok(exceptions.iter().join("\n")))),
        );
        if self.outcome() == RunOutcome::Violation {
            let version = sources.real_nodes.and_then(|nodes| log_clues::version_line(nodes.dir));
            notes.extend(version.map(|line| harness_status(VERSION_PROPERTY, "Version in the log", Ok(line))));
            notes.extend(sources.file.and_then(node_setup::note));
        }
        notes
    }
}

impl Assessed {
    /// Returns the rendered sentence, for tests.
    pub fn detail(&self) -> String {
        property(self).detail
    }
}

/// Shortens an error for a summary.
#[cfg(feature = "bundled")]
pub fn first_line(message: &str) -> String {
    message.lines().next().unwrap_or_default().to_owned()
}
