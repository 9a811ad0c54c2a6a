//! Seeds that follow a scenario of their own, instead of a workload and a schedule.

use std::collections::BTreeMap;
use std::io::{self, BufWriter};
use std::path::Path;
use std::time::Duration;

use anyhow::Context as _;
use itertools::Itertools as _;
use tribunal_history::report::{RunOutcome, RunSummary};
use tribunal_history::{AnomalyClass, Event, Finding, Outcome, file, jsonl};
use tribunal_store::defect::Defect;

use super::seed::SeedResult;
use super::{old_copies, restores, slow_links};
use crate::batch::record::RunRecord;
use tribunal_harness::checks::streamed::HistoryCounts;
use tribunal_harness::output::run_dir::RunDir;
use tribunal_harness::output::{RunError, Sources, TestResults, sentence};
use tribunal_harness::support::program::program;
use tribunal_harness::support::{STAMP, nanos};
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
    /// A majority that is restored from a snapshot ignores the nodes that still have their old data.
    Restores,
}

/// What a scenario has shown under one seed.
pub(super) struct ScenarioRun {
    pub assessment: Assessment,
    pub events: Vec<Event>,
    pub hash: u128,
    /// The number of acknowledged writes.
    pub written: u64,
    pub lasted: Duration,
    pub counters: BTreeMap<String, u64>,
}

impl Scenario {
    /// All scenarios.
    pub const ALL: [Self; 3] = [Self::SlowLinks, Self::OldCopies, Self::Restores];

    /// Returns the scenario that a planted bug implies, because it shows nowhere else.
    pub fn implied_by(defect: &str) -> Option<Self> {
        match defect.parse().ok()? {
            Defect::FixedAppendDeadline => Some(Self::SlowLinks),
            Defect::OldClusterObeyed => Some(Self::Restores),
            _ => None,
        }
    }

    /// Returns the flag of `tribunal simulate` that selects it.
    pub fn flag(self) -> String {
        format!("--{}", self.name())
    }

    /// Runs a seed. With `runs_dir`, a violation gets a run directory.
    ///
    /// # Errors
    /// Returns an error if `defect` is not the name of a planted bug, or the directory cannot be written.
    pub fn run_seed(self, seed: u64, defect: Option<&str>, runs_dir: Option<&Path>) -> anyhow::Result<SeedResult> {
        let planted: Option<Defect> = defect.map(str::parse).transpose().context("--defect")?;
        let ran = match self {
            Self::SlowLinks => slow_links::run_seed(seed, planted),
            Self::OldCopies => old_copies::run_seed(seed, planted),
            Self::Restores => restores::run_seed(seed, planted),
        };
        let mut results = self.results(seed, defect, &ran);
        let command = results.commands.concat();

        let stamp = jiff::Timestamp::now().strftime(STAMP).to_string();
        let runs_dir = runs_dir.filter(|_| results.outcome() == RunOutcome::Violation);
        let dir = runs_dir
            .map(|runs_dir| RunDir::create(runs_dir, self.name(), &stamp, seed))
            .transpose()?;
        results.run.name.extend(dir.as_ref().map(RunDir::name));

        let mut rendered = results.render(&ExitPolicy::default(), Sources::default());
        if let Some(dir) = &dir {
            let history = dir.path().join("history.jsonl");
            write_history(&history, &ran.events).map_err(RunError::write(history))?;
            rendered.write(dir, &ran.events, &[])?;
        }

        Ok(SeedResult {
            run: RunRecord {
                ok: ran.written,
                dir: dir.map(|dir| dir.path().display().to_string()),
                ..RunRecord::new(rendered, command, |_| "all".to_owned())
            },
            hash: format!("{:032x}", ran.hash),
            lasted_ns: nanos(ran.lasted),
            faults: BTreeMap::new(),
            counters: ran.counters,
        })
    }

    /// Returns the name of its flag, its property and its directory.
    fn name(self) -> &'static str {
        match self {
            Self::SlowLinks => "slow-links",
            Self::OldCopies => "old-copies",
            Self::Restores => "restores",
        }
    }

    fn results(self, seed: u64, defect: Option<&str>, ran: &ScenarioRun) -> TestResults {
        let name = self.name();
        let nodes = ran.events.iter().filter_map(|event| match event {
            Event::Node(change) => Some(change.node),
            _ => None,
        });
        let nodes = nodes.unique().count();
        let run = RunSummary {
            name: String::new(),
            seed: Some(seed),
            workload: name.to_owned(),
            system: "the bundled store".to_owned(),
            nodes,
            clients: nodes,
            defect: defect.map(str::to_owned),
            started: None,
            duration_ns: nanos(ran.lasted),
            disk: None,
        };

        let promise = match self {
            Self::SlowLinks => "Every node serves its clients on slow links",
            Self::OldCopies => "The nodes agree after restarts from older copies",
            Self::Restores => "A restored cluster ignores the nodes of the old one",
        };
        let property = BuiltInProperty::Consistency.property_with_name(name, promise, ran.assessment.clone());
        let headline = sentence(property.note());
        let finding = (property.verdict() == Outcome::Fail).then(|| Finding {
            time_ns: nanos(ran.lasted),
            ..Finding::new(name, AnomalyClass::BrokenPromise, headline.as_str())
        });

        let defect = defect.map(|defect| format!(" --defect={defect}")).unwrap_or_default();
        let mut results = TestResults::new(run, &ran.events, nanos(ran.lasted));
        results.operations = HistoryCounts::of(&ran.events).functions;
        results.properties.push(property);
        results.findings.extend(finding);
        results.commands = vec![format!("{} simulate --seed {seed} --{name}{defect}", program())];
        results.headline = headline;
        results
    }
}

fn write_history(path: &Path, events: &[Event]) -> io::Result<()> {
    let mut writer = jsonl::Writer::new(BufWriter::new(file::create(path)?))?;
    events.iter().try_for_each(|event| writer.write(event))?;
    writer.flush()
}
