//! Counts how many nodes a write needs, from outside.
//!
//! Each cluster size gets a short run without a fault schedule, which ends with the probes or with a [`Quorum::recall`]. If
//! the client has further workloads, each gets such a run too. These runs are subdirectories of the test's own directory.
#![expect(clippy::disallowed_methods, reason = "it waits for real processes")]

use std::ops::RangeInclusive;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::FutureExt as _;
use futures_util::future::{AbortHandle, Abortable, pending};
use tribunal_history::Property;
use tribunal_history::report::{FunctionCounts, RunOutcome};
use tribunal_history::{Finding, Outcome, PropertyClass, Record as _, Report};
use tribunal_reports::plural;
use tribunal_reports::probes::ProbeTable;
use tribunal_world_process::System;

use tribunal_harness::backend::{Backend, BackendDriver as _, Test, system_copy};
use tribunal_harness::config::capabilities::Defaults;
use tribunal_harness::config::quorum::{QuorumExperiment, QuorumPromise, suitable_workloads};
use tribunal_harness::config::resolve::CallerOptions;
use tribunal_harness::config::{Registry, RunConfig};
use tribunal_harness::execution::Progress;
use tribunal_harness::output::headline;
use tribunal_harness::output::report::ReportWithoutHistory;
use tribunal_harness::output::run_dir::{RunDir, STAMP};
use tribunal_harness::output::{self, RenderedTest, RunError, sentence};
use tribunal_harness::support::threads::{block_on, wait_until_set};
use tribunal_harness::verdict::Assessed;
use tribunal_harness::verdict::outcome::{ExitPolicy, decide};
use tribunal_harness::verdict::{Assessment, BuiltInProperty};

use crate::run::run_processes;

/// The run before the experiment only has to show that the client works.
const RUN_FLAGS: [&str; 8] = [
    "--nemesis=none",
    "--trigger=none",
    "--time-limit=100ms",
    "--concurrency=1",
    "--min-ok=1",
    "--no-sensitivity",
    "--no-pile-ups",
    "--fault-timing=fixed",
];

/// The name of the directory for these tests, below the directory for runs.
const NAME: &str = "quorum";

/// The settings of a quorum test.
#[derive(Clone, Debug)]
#[non_exhaustive]
pub struct Quorum {
    /// The system under test.
    pub system: System,
    /// The sizes of the clusters.
    pub sizes: RangeInclusive<u16>,
    /// Time without a majority during which no write may be acknowledged.
    pub silence: Duration,
    /// Test durability: after writes under faults, all nodes are killed at once, and each majority alone must have
    /// every acknowledged write.
    pub recall: bool,
    /// Directory for logs and data.
    pub runs_dir: PathBuf,
}

/// One run of a test.
struct Part {
    nodes: u16,
    /// `None` for the default of a system without a file.
    workload: Option<String>,
    /// False for a further workload.
    is_first: bool,
}

/// The results of the runs so far.
#[derive(Default)]
struct Results {
    /// The answer for each size.
    answers: Vec<Assessed>,
    /// Whatever else went wrong.
    others: Vec<Assessed>,
    findings: Vec<Finding>,
    operations: Vec<FunctionCounts>,
    probes: ProbeTable,
}

impl Results {
    /// Returns true if a run could not do all of its probes.
    fn has_probe_gap(&self) -> bool {
        self.others
            .iter()
            .any(|one| BuiltInProperty::QuorumProbes.matches(one) && one.gap().is_some())
    }

    fn add_operations(&mut self, run: Vec<FunctionCounts>) {
        for counts in run {
            match self.operations.iter_mut().find(|sum| sum.function == counts.function) {
                Some(sum) => {
                    sum.ok += counts.ok;
                    sum.fail += counts.fail;
                    sum.info += counts.info;
                    // Percentiles do not add up. Each run has its own.
                    sum.latency_us = None;
                }
                None => self.operations.push(counts),
            }
        }
    }
}

impl Quorum {
    /// Creates a test of clusters of these sizes, with default settings.
    pub fn new(system: System, sizes: RangeInclusive<u16>) -> Self {
        Self {
            system,
            sizes,
            silence: Duration::from_secs(4),
            recall: false,
            runs_dir: "runs".into(),
        }
    }

    /// Returns the size of the cluster that a system file describes.
    #[doc(hidden)]
    pub fn usual_size(system: &System) -> Option<u16> {
        Some(system.file()?.count().unwrap_or(Defaults::default().nodes))
    }

    /// Checks the settings without starting anything.
    #[doc(hidden)]
    pub fn validate(&self) -> anyhow::Result<()> {
        if let System::Builtin(store) = &self.system {
            tribunal_harness::config::planted::require_reachable(&store.defects, "register", false)?;
        }
        let mut parts = self.sizes.clone().flat_map(|nodes| self.parts(nodes));
        parts.try_for_each(|part| self.test(&part, &self.runs_dir).map(drop))
    }

    /// Tests a cluster of each size, and passes each result to `on_result`. `progress` gets a notice for each run and each
    /// long probe.
    ///
    /// # Errors
    /// Returns an error if the settings do not suit the system, if a cluster does not start, or if a fault cannot be undone.
    pub fn run(
        &self,
        interrupted: &AtomicBool,
        on_result: &dyn Fn(&Property),
        progress: &dyn Progress,
    ) -> anyhow::Result<ReportWithoutHistory> {
        let started = jiff::Timestamp::now();
        let began = Instant::now();
        let dir = RunDir::create_unlinked(&self.runs_dir, NAME, &started.strftime(STAMP).to_string(), 0)?;

        let mut results = Results::default();
        for nodes in self.sizes.clone() {
            let answer = self.test_size(nodes, dir.path(), &mut results, interrupted, progress)?;
            on_result(&output::property(&answer));
            results.answers.push(answer);
            if interrupted.load(Ordering::SeqCst) {
                break;
            }
        }
        if !results.probes.is_empty() {
            let path = dir.path().join(ProbeTable::FILE);
            results.probes.save(&path).map_err(RunError::write(path))?;
        }

        let is_about_quorum = |finding: &Finding| results.answers.iter().any(|answer| answer.id() == finding.property);
        results.findings.sort_by_key(|finding| !is_about_quorum(finding));
        let mut properties = [&results.answers[..], &results.others].concat();

        // This closes the gap that the other runs of a campaign leave.

        if !self.recall && !results.has_probe_gap() && results.answers.iter().all(|one| one.verdict() == Outcome::Pass)
        {
            let sizes = results.answers.len();
            let probed = Assessment::from_observation_count(sizes, format!("in {}", plural(sizes as u64, "cluster")));
            properties.push(BuiltInProperty::QuorumProbes.property(probed));
        }

        let was_interrupted = interrupted.load(Ordering::SeqCst);
        let file = self
            .system
            .file()
            .filter(|file| System::names_program(&file.path.to_string_lossy()));
        let files = Vec::from_iter(file.map(|file| ("system", file)));
        system_copy::keep(&files, dir.path(), decide(&properties, was_interrupted))?;

        Ok(ReportWithoutHistory {
            name: NAME,
            dir: Some(dir),
            workload: "single writes".to_owned(),
            system: self.system.to_string(),
            nodes: usize::from(*self.sizes.end()),
            defect: match &self.system {
                System::Builtin(store) => store.defects.first().cloned(),
                _ => None,
            },
            started,
            took: began.elapsed(),
            headline: self.headline(decide(&properties, was_interrupted), &properties, &results),
            properties,
            findings: results.findings,
            operations: results.operations,
            traces: Vec::new(),
            interrupted: was_interrupted,
        })
    }

    /// Performs the runs of one size while they pass, and returns the answer for that size.
    fn test_size(
        &self,
        nodes: u16,
        dir: &Path,
        results: &mut Results,
        interrupted: &AtomicBool,
        progress: &dyn Progress,
    ) -> anyhow::Result<Assessed> {
        let mut first_answer = None;
        for part in self.parts(nodes) {
            let test = self.test(&part, dir)?;
            let name = &test.spec.config.name;
            let workload = test.spec.clients.workload.name();
            progress.notice(&format!(
                "testing {} with the workload {workload}; the logs are in {}",
                plural(nodes.into(), "node"),
                dir.join(name).display()
            ));

            let (report, run_dir) = run_until(&test, interrupted, progress)?;
            anyhow::ensure!(
                report.verdict.outcome != RunOutcome::HarnessError,
                "{}",
                report.verdict.headline
            );
            if report.files.iter().any(|file| file == ProbeTable::FILE) {
                results
                    .probes
                    .add(name, ProbeTable::load_within(&run_dir, ProbeTable::FILE)?);
            }

            let answer = self.keep_results(RenderedTest::load(report, &run_dir)?, &part, results);
            if answer.verdict() != Outcome::Pass || interrupted.load(Ordering::SeqCst) {
                return Ok(answer);
            }
            first_answer.get_or_insert(answer);
        }
        Ok(first_answer.expect("each size has a run"))
    }

    fn parts(&self, nodes: u16) -> Vec<Part> {
        let traits = self.system.traits();
        let suitable = suitable_workloads(self.recall.then_some(QuorumExperiment::Recall));
        let mut workloads = suitable.into_iter().filter(|name| traits.functions.contains_key(name));
        let first = Part {
            nodes,
            workload: workloads.next(),
            is_first: true,
        };

        // A built-in client commits all its workloads in the same way, and a recall is about files, not requests.
        let further = workloads.filter(|_| !self.recall && traits.built_in_client.is_none());
        let further = further.map(|workload| Part {
            nodes,
            workload: Some(workload),
            is_first: false,
        });
        [first].into_iter().chain(further).collect()
    }

    fn test(&self, part: &Part, dir: &Path) -> anyhow::Result<Test> {
        let nodes = part.nodes;
        let experiment = match self.recall {
            true => {
                self.system
                    .require_local_nodes()
                    .context("--recall copies the data of nodes on this machine")?;
                QuorumExperiment::Recall
            }
            false if part.is_first => QuorumExperiment::Measure { silence: self.silence },
            false => QuorumExperiment::Confirm { silence: self.silence },
        };
        let mut name = format!("{nodes}-node{}", if nodes == 1 { "" } else { "s" });
        name.extend(
            part.workload
                .as_ref()
                .filter(|_| !part.is_first)
                .map(|workload| format!("-{workload}")),
        );

        let traits = self.system.traits();
        let (system, defect) = match &self.system {
            System::Builtin(store) => (None, store.defects.clone()),
            System::Etcd(etcd) => (Some(format!("etcd:{}", etcd.binary.display())), Vec::new()),
            System::File(file) => (Some(file.path.display().to_string()), Vec::new()),
        };
        let config = RunConfig {
            system,
            defect,
            nodes: Some(nodes),
            workload: part.workload.clone(),
            quorum: (!self.recall).then(|| self.promise()),
            // A system file has its own time limits. These leave room for a busy machine.
            op_timeout: traits.takes_etcd_flags().then_some(Duration::from_secs(3)),
            liveness_bound: traits.takes_etcd_flags().then_some(Duration::from_secs(30)),
            quorum_experiment: Some(experiment),
            runs_dir: dir.to_owned(),
            name,
            is_nested: true,
            ..RunConfig::from_words(&RUN_FLAGS)
        };
        let backend = Backend::Process(self.system.clone());
        Test::resolve_on_backend(
            backend,
            &config,
            nodes.into(),
            &Registry::default(),
            &CallerOptions::for_generated_test(),
        )
    }

    fn promise(&self) -> QuorumPromise {
        self.system.traits().quorum.unwrap_or(QuorumPromise::Durable)
    }

    /// Returns the result of the experiment under the name of this size, and keeps whatever else went wrong. The run is too
    /// short for its other passes and its coverage to mean anything, but it must have seen a declared `status` and `holds`.
    fn keep_results(&self, mut test: RenderedTest, part: &Part, results: &mut Results) -> Assessed {
        let nodes = part.nodes;
        let (main, id) = match self.recall {
            true => (BuiltInProperty::MajorityRecall, format!("majority-recall-of-{nodes}")),
            false => (BuiltInProperty::Quorum, format!("quorum-of-{nodes}")),
        };
        let answer = test.properties.iter().find(|one| main.matches(one)).cloned();
        let mut answer = answer.unwrap_or_else(|| main.property(Assessment::untested("the run ended early")));
        answer.set_title(format!(
            "With {}, {}",
            plural(nodes.into(), "node"),
            main.title().to_lowercase()
        ));
        answer.set_id(&id);

        results.add_operations(test.report.operations);
        for mut finding in test.report.findings {
            if finding.property == main.id() {
                finding.property.clone_from(&id);
            }
            results.findings.push(finding);
        }
        let is_declared =
            |one: &Assessed| BuiltInProperty::Statuses.matches(one) || BuiltInProperty::Replicas.matches(one);
        test.properties.retain(|one| match (one.class(), one.verdict()) {
            (_, Outcome::Pass) => BuiltInProperty::NoCrash.matches(one) && part.is_first && nodes == *self.sizes.end(),
            (PropertyClass::Coverage, Outcome::Fail) if is_declared(one) => true,
            (PropertyClass::Coverage, _) => BuiltInProperty::QuorumProbes.matches(one),
            (_, verdict) => verdict != Outcome::Vacuous && !main.matches(one),
        });

        // Another size must not earn the pass.
        if answer.verdict() == Outcome::Vacuous && !test.properties.iter().any(|one| one.verdict() == Outcome::Fail) {
            let gap = answer.to_gap().fail_if_untested();
            test.properties.push(BuiltInProperty::QuorumProbes.property(gap));
        }
        results.others.extend(test.properties);
        answer
    }

    fn headline(&self, outcome: RunOutcome, properties: &[Assessed], results: &Results) -> String {
        let usual = headline(outcome, properties, &results.findings, || self.describe_pass(results));

        let first_with = |verdict| results.answers.iter().find(|answer| answer.verdict() == verdict);
        match (first_with(Outcome::Fail), outcome) {
            // The finding of a recall has only one of its writes.
            (Some(answer), _) if self.recall => sentence(answer.note()),
            (None, RunOutcome::Violation) => {
                match results.answers.iter().find(|answer| answer.verdict() != Outcome::Pass) {
                    Some(gap) => format!("{usual} · no result for the quorum: {}", output::property(gap).detail),
                    None => format!("{usual} · the quorum test itself passed"),
                }
            }
            _ => usual,
        }
    }

    fn describe_pass(&self, results: &Results) -> String {
        let sizes = match self.sizes.clone().into_inner() {
            (first, last) if first == last => plural(last.into(), "node"),
            (first, last) => format!("{first} to {last} nodes"),
        };
        let (promise, gap) = match results.has_probe_gap() {
            true => (QuorumPromise::Replicated, "; not tested: syncs"),
            false => (self.promise(), ""),
        };
        let numbers = match &results.answers[..] {
            [only] => format!(" · {}", sentence(only.note())),
            _ => String::new(),
        };
        match self.recall {
            true => format!("with {sizes}, every majority has all acknowledged writes"),
            false => format!(
                "with {sizes}, writes are {} on a majority{numbers}{gap}",
                promise.name()
            ),
        }
    }
}

/// An interrupted run still undoes its faults and writes its report.
fn run_until(test: &Test, interrupted: &AtomicBool, progress: &dyn Progress) -> anyhow::Result<(Report, PathBuf)> {
    let (handle, registration) = AbortHandle::new_pair();
    let interrupt = Abortable::new(pending::<()>(), registration).map(drop).boxed();
    let policy = ExitPolicy::default();
    block_on(async {
        let mut running = run_processes(test, &policy, progress, interrupt);
        tokio::select! {
            ended = &mut running => ended,
            () = wait_until_set(interrupted) => {
                handle.abort();
                running.await
            }
        }
    })
}
