//! Assembles reports. Runs, `tribunal check` and commands without a history all end here.

use std::path::{Path, PathBuf};
use std::time::Duration;

use jiff::Timestamp;
use tribunal_history::file::replace;
use tribunal_history::report::{FunctionCounts, RunOutcome, RunSummary};
use tribunal_history::{Event, Finding, Outcome, Record as _, Report, Sequence};
use tribunal_reports::TraceStates;

use crate::checks::evaluate::ObservedTest;
use crate::checks::history::CheckedHistory;
use crate::checks::run::{FinishedRun, LiveRun};
use crate::config::settings::CoverageFlags;
use crate::output::run_dir::RunDir;
use crate::output::{Course, RunError, Sources, TestResults};
use crate::support::{STAMP, nanos};
use crate::verdict::Assessed;
use crate::verdict::outcome::{ExitPolicy, decide};
use crate::verdict::untested::{CoverageGap, allow_coverage_gaps, describe_untested};
use crate::verdict::{Assessment, BuiltInProperty, Excuse, severity};

mod annotations;

pub use annotations::annotate;
pub(super) use annotations::annotate_without_states;

/// Evaluates a run with this name. `commands` repeat it.
pub(crate) fn evaluate_run(
    finished: FinishedRun<'_>,
    checked: CheckedHistory<'_>,
    name: String,
    commands: Vec<String>,
    node_names: &[String],
) -> TestResults {
    let FinishedRun { spec, seen, load, .. } = finished;
    let end_ns = checked.events.last().map_or(0, Event::time_ns);
    let run = RunSummary {
        name,
        seed: Some(spec.seed),
        workload: spec.clients.workload.name().to_owned(),
        system: spec.system.title.clone(),
        nodes: usize::from(spec.cluster.nodes),
        clients: spec.clients.count as usize,
        defect: spec
            .record
            .flags
            .get("defect")
            .or_else(|| spec.record.flags.get("lie"))
            .cloned(),
        started: (!spec.kind.is_simulated()).then(|| spec.record.started.clone()),
        duration_ns: end_ns,
        disk: Some(spec.disk_model().description().to_owned()),
    };

    let mut draft = TestResults::new(run, checked.events, end_ns);
    checked.fault_successes.apply_to(&mut draft.faults);

    let live = LiveRun::new(finished, &checked, &draft.faults, &draft.leaders);
    let mut results = ObservedTest::of_live_run(&live).evaluate();
    results.properties.sort_by_key(|property| severity(property.verdict()));
    let summary = live.summary(&results.properties);
    let not_tried = live.faults_not_tried();

    let mut draft = TestResults {
        course: Course {
            is_cut_short: seen.is_cut_short,
            has_final_restart: seen.has_final_restart,
            situations: seen.situations.iter().map(ToString::to_string).collect(),
            walk_openings: seen.walk_openings.clone(),
            exits: seen.exits.clone(),
            exceptions: Vec::new(),
        },
        properties: results.properties,
        findings: results.findings,
        operations: checked.counts,
        not_tried,
        commands,
        interrupted: seen.interrupted,
        ..draft
    };

    // The headline is made of the findings and the notes, and needs their names.
    draft.name_nodes(node_names);

    // The error of a failed start has its own note.
    let verdict = draft.outcome();
    let is_incomplete =
        verdict == RunOutcome::InsufficientCoverage || verdict == RunOutcome::HarnessError && seen.started;
    draft.headline = draft.usual_headline(|| summary);
    if let Some(overload) = load.describe_overload().filter(|_| is_incomplete) {
        draft.headline += &format!(" · {overload}");
    }
    draft
}

/// The result of a task that records no history, such as an exploration.
#[derive(Clone, Debug)]
#[must_use]
pub struct ReportWithoutHistory {
    /// Name of its directory below the directory for runs.
    pub name: &'static str,
    /// That directory, if the task has already put files into it.
    pub dir: Option<RunDir>,
    pub workload: String,
    pub system: String,
    /// Number of nodes of the largest cluster.
    pub nodes: usize,
    pub defect: Option<String>,
    pub started: Timestamp,
    pub took: Duration,
    pub headline: String,
    pub properties: Vec<Assessed>,
    pub findings: Vec<Finding>,
    /// The operations of the runs that it consists of, if any.
    pub operations: Vec<FunctionCounts>,
    /// The steps of the model that led to each finding, and the states after them.
    pub traces: Vec<(Sequence, TraceStates)>,
    pub interrupted: bool,
}

impl ReportWithoutHistory {
    /// Returns the worst outcome of the properties.
    pub fn outcome(&self) -> RunOutcome {
        decide(&self.properties, self.interrupted)
    }

    /// Applies `--allow-untested`. Such a task has no fault schedule, so `exercised` covers all of its gaps.
    pub fn allow_untested(&mut self, flags: &CoverageFlags) {
        let was_insufficient = self.outcome() == RunOutcome::InsufficientCoverage;
        self.accept_gaps(flags);

        // The task wrote its headline for the earlier outcome.
        if was_insufficient && self.outcome() == RunOutcome::Pass {
            self.headline = format!("no violation was found{}", describe_untested(&self.properties, ""));
        }
    }

    fn accept_gaps(&mut self, flags: &CoverageFlags) {
        allow_coverage_gaps(&flags.allow_untested, &mut self.properties);
        let has_own_gap = self
            .properties
            .iter()
            .any(|one| BuiltInProperty::QuorumProbes.matches(one) && one.gap().is_some())
            && !flags.allow_untested.contains(&CoverageGap::Exercised);
        if self.outcome() != RunOutcome::InsufficientCoverage || has_own_gap {
            return;
        }

        let first = |verdict| self.properties.iter().find(|property| property.verdict() == verdict);
        let gap = first(Outcome::Fail).or(first(Outcome::Vacuous));
        let gap = gap.map_or_else(|| Assessment::untested("nothing was checked"), Assessed::to_gap);
        let mut exercised = [BuiltInProperty::Exercised.property(gap.fail_if_untested())];
        allow_coverage_gaps(&flags.allow_untested, &mut exercised);

        self.properties.retain(|one| !BuiltInProperty::Exercised.matches(one));
        if exercised[0].verdict() != Outcome::Fail {
            let gaps = self.properties.iter_mut().filter(|one| one.verdict() == Outcome::Fail);
            gaps.for_each(|gap| gap.excuse(Excuse::Allowed));
        }
        self.properties.extend(exercised);
    }

    /// Writes the report into its run directory below `runs_dir`, and returns both. `command` repeats the task.
    ///
    /// # Errors
    /// Returns an error if the directory cannot be written.
    pub fn write(self, runs_dir: &Path, command: String, policy: &ExitPolicy) -> Result<(Report, PathBuf), RunError> {
        let dir = match self
            .dir
            .filter(|dir| dir.path().parent() == Some(&runs_dir.join(self.name)))
        {
            Some(dir) => dir,
            None => RunDir::create_unlinked(runs_dir, self.name, &self.started.strftime(STAMP).to_string(), 0)?,
        };
        dir.link_latest()?;
        let run = RunSummary {
            name: dir.name().to_owned(),
            seed: None,
            workload: self.workload,
            system: self.system,
            nodes: self.nodes,
            clients: 0,
            defect: self.defect,
            started: Some(self.started.to_string()),
            duration_ns: nanos(self.took),
            disk: None,
        };
        let results = TestResults {
            headline: self.headline,
            properties: self.properties,
            findings: self.findings,
            operations: self.operations,
            commands: vec![command],
            interrupted: self.interrupted,
            ..TestResults::new(run, &[], 0)
        };
        let mut rendered = results.render(policy, Sources::default());

        let mut sequences = Vec::new();
        for (number, (sequence, states)) in (1..).zip(self.traces) {
            let directory = dir.path().join(format!("findings/{number}"));
            std::fs::create_dir_all(&directory).map_err(RunError::write(&directory))?;
            let path = directory.join(TraceStates::FILE);
            replace(&path, states.to_json().as_bytes()).map_err(RunError::write(&path))?;
            sequences.push(Some(sequence));
        }
        rendered.write(&dir, &[], &sequences)?;
        Ok((rendered.report, dir.path().to_owned()))
    }
}

#[cfg(test)]
mod tests {
    use clap::Parser;

    use super::*;

    #[derive(Parser)]
    struct CommandLine {
        #[command(flatten)]
        coverage: CoverageFlags,
    }

    #[test]
    fn accepted_gap_changes_the_headline() {
        const SHORT: &str = "not enough was tested";
        for (allowed, outcome, headline) in [
            (CoverageGap::Faults, RunOutcome::InsufficientCoverage, SHORT),
            (
                CoverageGap::Quorum,
                RunOutcome::Pass,
                "no violation was found; not tested: the quorum",
            ),
        ] {
            let gap = BuiltInProperty::QuorumProbes.property(Assessment::untested("no disk").fail_if_untested());
            let held = BuiltInProperty::MajorityRecall.property(Assessment::from_observation_count(1, String::new()));
            let mut report = ReportWithoutHistory {
                name: "quorum",
                dir: None,
                workload: String::new(),
                system: String::new(),
                nodes: 3,
                defect: None,
                started: Timestamp::UNIX_EPOCH,
                took: Duration::ZERO,
                headline: SHORT.to_owned(),
                properties: vec![held, gap],
                findings: Vec::new(),
                operations: Vec::new(),
                traces: Vec::new(),
                interrupted: false,
            };

            report.allow_untested(&CommandLine::parse_from(["quorum", "--allow-untested", allowed.id()]).coverage);
            assert_eq!((report.outcome(), report.headline.as_str()), (outcome, headline));
        }
    }
}
