//! Reports of commands that record no history: properties, findings, and the command to repeat them.

use std::path::PathBuf;
use std::time::Duration;

use clap::Args;
use jiff::Timestamp;
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{Finding, Property, Sequence};

use super::output;
use tribunal_runner::nanos;
use tribunal_runner::outcome::ExitPolicy;
use tribunal_runner::report::{Draft, write_without_history};

/// Flags of every such command.
#[derive(Clone, Debug, Args)]
pub struct ReportArgs {
    /// Folder for the report
    #[arg(long, default_value = "runs", value_name = "DIR")]
    pub runs_dir: PathBuf,
    /// Expect a violation: swap the exit codes 0 and 1
    #[arg(long)]
    pub expect_fail: bool,
    /// Print the report as one JSON object instead of text
    #[arg(long)]
    pub json: bool,
}

/// The contents of such a report.
pub struct Bare<'a> {
    /// The flags for the report.
    pub report: &'a ReportArgs,
    /// Name of its folder below the runs folder.
    pub name: &'a str,
    /// The workload, for people.
    pub workload: String,
    /// The system under test.
    pub system: String,
    /// Number of nodes of the largest cluster.
    pub nodes: usize,
    /// The planted bugs, if there are any.
    pub defect: Option<String>,
    /// Start time.
    pub started: Timestamp,
    /// Duration.
    pub took: Duration,
    /// The command that repeats it.
    pub command: String,
    /// The properties that were checked.
    pub properties: Vec<Property>,
    /// The violations that were found.
    pub findings: Vec<Finding>,
    /// The steps that led to each finding, as far as they are known.
    pub traces: Vec<Option<Sequence>>,
    /// True if it was interrupted.
    pub is_interrupted: bool,
    /// Returns the headline for an outcome.
    pub headline: &'a dyn Fn(RunOutcome) -> String,
}

impl Bare<'_> {
    /// Writes the report, prints it or its closing lines, and returns the exit code.
    pub fn finish(self) -> anyhow::Result<u8> {
        let policy = ExitPolicy::new(self.report.expect_fail);
        let run = RunSummary {
            name: String::new(),
            seed: None,
            workload: self.workload,
            system: self.system,
            nodes: self.nodes,
            clients: 0,
            defect: self.defect,
            started: None,
            duration_ns: nanos(self.took),
            disk: None,
        };
        let mut draft = Draft::new(run, &[], 0);
        (draft.properties, draft.findings) = (self.properties, self.findings);
        (draft.commands, draft.interrupted) = (vec![self.command], self.is_interrupted);
        let headline = (self.headline)(draft.outcome());
        let mut report = draft.finish(&policy, headline);
        let dir = write_without_history(
            &mut report,
            (&self.report.runs_dir, self.name),
            self.started,
            &self.traces,
        )?;
        output::report(&report, &dir, self.report.json);
        Ok(report.verdict.exit_code)
    }
}
