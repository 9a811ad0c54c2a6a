//! The results of a test as data, and the file that keeps them beside its report.

use std::path::Path;

use anyhow::Context as _;
use serde::{Deserialize, Serialize};
use tribunal_history::crash::NodeExit;
use tribunal_history::finding::stored::{Reasons, StoredReasons};
use tribunal_history::report::{FaultSummary, FunctionCounts, LeaderSpan, RunOutcome, RunSummary};
use tribunal_history::{Event, FaultKind, Finding, Record, Report, Sequence};
use tribunal_reports::{Annotate, NodeLanes};

use super::exceptions::SurvivedException;
use super::run_dir::RunDir;
use super::{RunError, Sources, write_report};
use crate::verdict::outcome::{ExitPolicy, decide};
use crate::verdict::{Assessed, Cause, StoredAssessment, TestFailure};
use tribunal_history::file::replace;

/// Everything that a test has found. [`TestResults::render`] turns it into a report.
#[derive(Clone, Debug)]
pub struct TestResults {
    pub run: RunSummary,
    pub properties: Vec<Assessed>,
    pub findings: Vec<Finding>,
    /// The causes of the first findings, where their anomalies say too little.
    pub causes: Vec<Option<Cause>>,
    pub operations: Vec<FunctionCounts>,
    pub faults: Vec<FaultSummary>,
    pub leaders: Vec<LeaderSpan>,
    /// Requested kinds of faults that had no turn.
    pub not_tried: Vec<FaultKind>,
    /// The commands that repeat the test.
    pub commands: Vec<String>,
    pub headline: String,
    pub interrupted: bool,
    pub course: Course,
}

/// How a run has gone, apart from its properties.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
#[serde(default)]
pub struct Course {
    /// True if it ended before its time, so that it had less chance to show a failure.
    pub is_cut_short: bool,
    pub has_final_restart: bool,
    /// The openings that its walk has completed.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub walk_openings: Vec<String>,
    /// The situations that its walk has reached.
    #[serde(skip_serializing_if = "Vec::is_empty")]
    pub situations: Vec<String>,
    pub exits: Vec<NodeExit>,
    pub exceptions: Vec<SurvivedException>,
}

impl TestResults {
    /// Starts the results, with the faults and leaders in `events` until `end_ns`.
    pub fn new(run: RunSummary, events: &[Event], end_ns: u64) -> Self {
        Self {
            run,
            properties: Vec::new(),
            findings: Vec::new(),
            causes: Vec::new(),
            operations: Vec::new(),
            faults: tribunal_reports::fault_summaries(events, end_ns),
            leaders: tribunal_reports::leader_spans(events, end_ns),
            not_tried: Vec::new(),
            commands: Vec::new(),
            headline: String::new(),
            interrupted: false,
            course: Course::default(),
        }
    }

    pub fn outcome(&self) -> RunOutcome {
        decide(&self.properties, self.interrupted)
    }

    /// Returns the usual headline: what failed, or `passed` if nothing did.
    pub fn usual_headline(&self, passed: impl FnOnce() -> String) -> String {
        super::headline(self.outcome(), &self.properties, &self.findings, passed)
    }

    /// Identifies the failures, and then writes the report.
    pub fn render(mut self, policy: &ExitPolicy, sources: Sources<'_>) -> RenderedTest {
        let failures = self.identify(sources);
        self.into_report(failures, policy, sources)
    }
}

/// A report, with the results that it was rendered from.
#[derive(Clone, Debug)]
pub struct RenderedTest {
    pub report: Report,
    /// In the order of the report's.
    pub properties: Vec<Assessed>,
    pub failures: Vec<TestFailure>,
    /// The lanes of the first findings, until they are written.
    pub lanes: Vec<Option<NodeLanes>>,
    pub course: Course,
}

/// The contents of `results.json`.
#[derive(Serialize, Deserialize)]
struct ResultsFile {
    properties: Vec<StoredAssessment>,
    failures: Vec<TestFailure>,
    course: Course,
    findings: Vec<Reasons>,
}

impl Record for ResultsFile {
    const FORMAT: &'static str = StoredReasons::FORMAT;
    const VERSION: u32 = StoredReasons::VERSION;
}

impl RenderedTest {
    /// Reads the results of a report that this release has written into `dir`.
    pub fn load(report: Report, dir: &Path) -> anyhow::Result<Self> {
        let file = ResultsFile::load_within(dir, StoredReasons::FILE)?;
        let properties = Assessed::restore(&report.properties, file.properties)
            .with_context(|| format!("{} in {} belongs to another report", StoredReasons::FILE, dir.display()))?;
        Ok(Self {
            report,
            properties,
            failures: file.failures,
            lanes: Vec::new(),
            course: file.course,
        })
    }

    /// Writes the results and every file of the report. `traces` has the steps that led to each finding, if they are known.
    pub fn write(&mut self, dir: &RunDir, events: &[Event], traces: &[Option<Sequence>]) -> Result<(), RunError> {
        self.write_annotated(dir, (events, super::report::annotate), traces)
    }

    pub(super) fn write_annotated(
        &mut self,
        dir: &RunDir,
        timeline: (&[Event], Annotate),
        traces: &[Option<Sequence>],
    ) -> Result<(), RunError> {
        let file = ResultsFile {
            properties: self.properties.iter().map(Assessed::to_stored).collect(),
            failures: self.failures.clone(),
            course: self.course.clone(),
            findings: self.report.findings.iter().map(Reasons::of).collect(),
        };
        let path = dir.path().join(StoredReasons::FILE);
        file.save(&path).map_err(RunError::write(path))?;
        for (number, lanes) in (1..).zip(std::mem::take(&mut self.lanes)) {
            let Some(lanes) = lanes else { continue };
            let directory = dir.path().join(format!("findings/{number}"));
            let path = directory.join(NodeLanes::FILE);
            let written =
                std::fs::create_dir_all(&directory).and_then(|()| replace(&path, lanes.to_json_line().as_bytes()));
            written.map_err(RunError::write(path))?;
        }
        write_report(&mut self.report, dir, timeline, traces)
    }
}
