//! Counts how many nodes a write needs, from outside.
//!
//! Each cluster size gets a short run without a fault schedule, which ends with the probes or with a [`Quorum::recall`].
#![expect(clippy::disallowed_methods, reason = "it waits for real processes")]

use std::ops::RangeInclusive;
use std::path::PathBuf;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::{Duration, Instant};

use anyhow::Context as _;
use futures_util::FutureExt as _;
use futures_util::future::{AbortHandle, Abortable, pending};
use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Property, PropertyClass, Report};
use tribunal_reports::plural;
use tribunal_world_process::System;

use crate::backend::{Backend, BackendDriver as _, Test};
use crate::checks::quorum::is_from_probe;
use crate::config::capabilities::Defaults;
use crate::config::quorum::{QuorumExperiment, QuorumPromise, suitable_workloads};
use crate::config::resolve::CallerOptions;
use crate::config::{Registry, RunConfig};
use crate::execution::Quiet;
use crate::output::report::ReportWithoutHistory;
use crate::support::threads::{block_on, wait_until_set};
use crate::verdict::headline::headline;
use crate::verdict::outcome::{ExitPolicy, outcome};
use crate::verdict::{Assessment, BuiltInProperty};

/// The run before the experiment only has to show that the client works.
const RUN_FLAGS: [&str; 9] = [
    "--nemesis=none",
    "--trigger=none",
    "--time-limit=100ms",
    "--concurrency=1",
    "--min-ok=1",
    "--no-sensitivity",
    "--no-pile-ups",
    "--fault-timing=fixed",
    "--name=quorum-nodes",
];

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
        self.sizes.clone().try_for_each(|nodes| self.test(nodes).map(drop))
    }

    /// Tests a cluster of each size, and passes each result to `on_result`.
    ///
    /// # Errors
    /// Returns an error if the settings do not suit the system, if a cluster does not start, or if a fault cannot be undone.
    pub fn run(&self, interrupted: &AtomicBool, on_result: &dyn Fn(&Property)) -> anyhow::Result<ReportWithoutHistory> {
        let started = jiff::Timestamp::now();
        let began = Instant::now();
        let mut properties = Vec::new();
        let mut findings = Vec::new();
        let mut was_interrupted = false;
        for nodes in self.sizes.clone() {
            let (mut report, dir) = run_until(&self.test(nodes)?, interrupted)?;
            anyhow::ensure!(
                report.verdict.outcome != RunOutcome::HarnessError,
                "{}",
                report.verdict.headline
            );
            was_interrupted = interrupted.load(Ordering::SeqCst);

            for finding in report.findings.iter_mut().filter(|finding| is_from_probe(finding)) {
                finding.context += &format!(" The timeline and the logs are in {}.", dir.display());
            }
            self.keep_results(&mut report, nodes, on_result);
            properties.extend(report.properties);
            findings.extend(report.findings);
            if was_interrupted {
                break;
            }
        }

        // A recall has no finding, and its title would read like a pass.
        let lost = properties
            .iter()
            .find(|one| one.id.starts_with(BuiltInProperty::MajorityRecall.id()) && one.verdict == Outcome::Fail);
        let headline = match lost {
            Some(recall) => recall.detail.clone(),
            None => headline(outcome(&properties, was_interrupted), &properties, &findings, || {
                self.describe_pass(&properties)
            }),
        };
        Ok(ReportWithoutHistory {
            name: "quorum",
            workload: "single writes".to_owned(),
            system: self.system.to_string(),
            nodes: usize::from(*self.sizes.end()),
            defect: match &self.system {
                System::Builtin(store) => store.defects.first().cloned(),
                _ => None,
            },
            started,
            took: began.elapsed(),
            headline,
            properties,
            findings,
            traces: Vec::new(),
            interrupted: was_interrupted,
        })
    }

    fn test(&self, nodes: u16) -> anyhow::Result<Test> {
        let experiment = match self.recall {
            true => {
                self.system
                    .require_local_nodes()
                    .context("--recall copies the data of nodes on this machine")?;
                QuorumExperiment::Recall
            }
            false => QuorumExperiment::Measure { silence: self.silence },
        };

        let traits = self.system.traits();
        let mut workloads = suitable_workloads(Some(experiment)).iter();
        let (system, defect) = match &self.system {
            System::Builtin(store) => (None, store.defects.clone()),
            System::Etcd(etcd) => (Some(format!("etcd:{}", etcd.binary.display())), Vec::new()),
            System::File(file) => (Some(file.path.display().to_string()), Vec::new()),
        };
        let config = RunConfig {
            system,
            defect,
            nodes: Some(nodes),
            workload: workloads
                .find(|name| traits.functions.contains_key(**name))
                .map(ToString::to_string),
            quorum: (!self.recall).then(|| self.promise()),
            // A system file has its own time limits. These leave room for a busy machine.
            op_timeout: traits.takes_etcd_flags().then_some(Duration::from_secs(3)),
            liveness_bound: traits.takes_etcd_flags().then_some(Duration::from_secs(30)),
            quorum_experiment: Some(experiment),
            runs_dir: self.runs_dir.clone(),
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

    /// Keeps the result of the experiment under the name of this size, and whatever else went wrong. The run is too short for
    /// its other passes and its coverage to mean anything.
    fn keep_results(&self, report: &mut Report, nodes: u16, on_result: &dyn Fn(&Property)) {
        let (main, id) = match self.recall {
            true => (BuiltInProperty::MajorityRecall, format!("majority-recall-of-{nodes}")),
            false => (BuiltInProperty::Quorum, format!("quorum-of-{nodes}")),
        };
        let result = report.properties.iter().find(|one| main.matches(one)).cloned();
        let mut result = result.unwrap_or_else(|| main.property(Assessment::untested("the run ended early")));
        result.title = format!("With {}, {}", plural(nodes.into(), "node"), result.title.to_lowercase());
        result.id = id;
        on_result(&result);

        for finding in report
            .findings
            .iter_mut()
            .filter(|finding| finding.property == main.id())
        {
            finding.property.clone_from(&result.id);
        }
        report.findings.sort_by_key(|finding| finding.property != result.id);
        report.properties.retain(|one| match (one.class, one.verdict) {
            (_, Outcome::Pass) => BuiltInProperty::NoCrash.matches(one) && nodes == *self.sizes.end(),
            (PropertyClass::Coverage, _) => BuiltInProperty::QuorumProbes.matches(one),
            (_, verdict) => verdict != Outcome::Vacuous && !main.matches(one),
        });

        // Another size must not earn the pass.
        if result.verdict == Outcome::Vacuous && !report.properties.iter().any(|one| one.verdict == Outcome::Fail) {
            let gap = Assessment::untested(&result.detail).fail_if_untested();
            report.properties.push(BuiltInProperty::QuorumProbes.property(gap));
        }
        report.properties.insert(0, result);
    }

    fn describe_pass(&self, properties: &[Property]) -> String {
        let (sizes, numbers) = match self.sizes.clone().into_inner() {
            (first, last) if first == last => (plural(last.into(), "node"), format!(" · {}", properties[0].detail)),
            (first, last) => (format!("{first} to {last} nodes"), String::new()),
        };
        let (promise, gap) = match properties.iter().any(|one| BuiltInProperty::QuorumProbes.matches(one)) {
            true => (QuorumPromise::Replicated, "; not tested: syncs"),
            false => (self.promise(), ""),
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
fn run_until(test: &Test, interrupted: &AtomicBool) -> anyhow::Result<(Report, PathBuf)> {
    let (handle, registration) = AbortHandle::new_pair();
    let interrupt = Abortable::new(pending::<()>(), registration).map(drop).boxed();
    let policy = ExitPolicy::default();
    block_on(async {
        let mut running = test.run_processes(&policy, &Quiet, interrupt);
        tokio::select! {
            ended = &mut running => ended,
            () = wait_until_set(interrupted) => {
                handle.abort();
                running.await
            }
        }
    })
}
