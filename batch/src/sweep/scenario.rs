//! Seeds that follow a scenario of their own, instead of a workload and a schedule.

use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};

use itertools::Itertools as _;
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{AnomalyClass, Event, Finding, SeedOutcome, file, jsonl};

use super::{restored, slow_links};
use tribunal_harness::checks::streamed::HistoryCounts;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::output::{RunError, Sources, TestResults};
use tribunal_harness::support::STAMP;
use tribunal_harness::support::program::program;
use tribunal_harness::verdict::outcome::ExitPolicy;
use tribunal_harness::verdict::{Assessment, BuiltInProperty};

/// What a seed tests.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Scenario {
    /// The cluster makes progress on slow links.
    SlowLinks,
    /// The nodes agree after older copies have replaced some data directories.
    OldCopies,
}

impl Scenario {
    /// Runs a seed. With `runs_dir`, a violation gets a run directory.
    ///
    /// # Errors
    /// Returns an error if `defect` is not the name of a planted bug, or the directory cannot be written.
    pub fn run_seed(self, seed: u64, defect: Option<&str>, runs_dir: Option<&Path>) -> anyhow::Result<SeedOutcome> {
        let (mut result, events) = match self {
            Self::SlowLinks => slow_links::run_seed(seed, defect)?,
            Self::OldCopies => restored::run_seed(seed, defect)?,
        };
        if let Some(runs_dir) = runs_dir.filter(|_| result.outcome == RunOutcome::Violation) {
            let dir = self.write_violation(&result, defect, &events, runs_dir)?;
            result.dir = Some(dir.display().to_string());
        }
        Ok(result)
    }

    fn write_violation(
        self,
        result: &SeedOutcome,
        defect: Option<&str>,
        events: &[Event],
        runs_dir: &Path,
    ) -> Result<PathBuf, RunError> {
        let (name, promise) = match self {
            Self::SlowLinks => ("slow-links", "Every node serves its clients on slow links"),
            Self::OldCopies => ("old-copies", "The nodes agree after restarts from older copies"),
        };
        let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
        let dir = RunDir::create(runs_dir, name, &stamp, result.seed)?;
        let history = dir.path().join("history.jsonl");
        write_history(&history, events).map_err(RunError::write(history))?;

        let nodes = events.iter().filter_map(|event| match event {
            Event::Node(change) => Some(change.node),
            _ => None,
        });
        let nodes = nodes.unique().count();
        let run = RunSummary {
            name: dir.name().to_owned(),
            seed: Some(result.seed),
            workload: name.to_owned(),
            system: "the bundled store".to_owned(),
            nodes,
            clients: nodes,
            defect: defect.map(str::to_owned),
            started: None,
            duration_ns: result.lasted_ns,
            disk: None,
        };

        let mut draft = TestResults::new(run, events, result.lasted_ns);
        let violation = &result.headline;
        draft.operations = HistoryCounts::of(events).functions;
        draft.properties.push(BuiltInProperty::Consistency.property_with_name(
            name,
            promise,
            Assessment::violated(violation),
        ));
        draft.findings.push(Finding {
            time_ns: result.lasted_ns,
            ..Finding::new(
                name,
                AnomalyClass::BrokenPromise,
                format!("{}.", violation.trim_end_matches('.')),
            )
        });
        let defect = defect.map(|defect| format!(" --defect={defect}")).unwrap_or_default();
        draft.commands = vec![format!(
            "{} simulate --seed {} --{name}{defect}",
            program(),
            result.seed
        )];

        draft.headline.clone_from(&result.headline);
        draft
            .render(&ExitPolicy::default(), Sources::default())
            .write(&dir, events, &[])?;
        Ok(dir.path().to_owned())
    }
}

fn write_history(path: &Path, events: &[Event]) -> io::Result<()> {
    let mut writer = jsonl::Writer::new(BufWriter::new(file::create(path)?))?;
    events.iter().try_for_each(|event| writer.write(event))?;
    writer.flush()
}
