//! Tests of nodes that were written for Maelstrom: their settings, their cluster, and the properties that Maelstrom
//! reports for every workload.

use std::collections::BTreeMap;
use std::path::Path;
use std::sync::Arc;
use std::sync::atomic::Ordering;
use std::time::Duration;

use anyhow::{Context as _, bail, ensure};
use futures_util::future::LocalBoxFuture;
use itertools::Itertools as _;
use tribunal_checker::Consistency;
use tribunal_history::{CauseCode, Ending, Operation, Report};
use tribunal_nemesis::walk;
use tribunal_reports::{function_counts, plural, shell_word};
use tribunal_workload::definition::Protocol;
use tribunal_workload::maelstrom::MaelstromWorkload;
use tribunal_world_maelstrom::{Cluster, Config, Faults, Printer, Statistics, journal, schedule};

use super::{BackendDriver, command_for_run_dir, directory_name};
use crate::backend::{Backend, Test};
use crate::checks::observations::{Observations, troubles};
use crate::config::capabilities::{Capabilities, DiskModel, Leadership, ReplicaComparison, SystemTraits};
use crate::config::check::SpecificationUnderModel;
use crate::config::resolve::CallerOptions;
use crate::config::settings::draw_seed;
use crate::config::settings::maelstrom::MaelstromSettings;
use crate::config::spec::walk::time_before_walk;
use crate::config::spec::{RunRecord, RunSpec};
use crate::config::{Check, CheckResult, History, Registry, RunConfig};
use crate::execution::phases::PhaseRunner;
use crate::execution::{ActiveRun, Stage};
use crate::output::RunError;
use crate::support::grouped;
use crate::support::program::program;
use crate::support::waiting::unless_stopped;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty, harness_status, measurement_property};

/// Time limit for the final reads of an eventually consistent workload, whose verdict depends on them.
const CONVERGENCE_WITHIN: Duration = Duration::from_secs(30);

/// Time limit for the final reads of the other workloads.
const FINAL_READS_WITHIN: Duration = Duration::from_secs(5);

impl MaelstromSettings {
    /// Returns a test for one run. `print` receives the logs and messages that the settings ask for.
    ///
    /// # Errors
    /// Returns an error if the program does not exist, or if a setting is invalid.
    pub fn test(&self, print: Printer) -> anyhow::Result<Test> {
        let kind = self.workload;
        let cluster = self.cluster_config(print)?;
        ensure!(cluster.nodes.iter().all_unique(), "--nodes names a node twice");
        let nodes = u16::try_from(cluster.nodes.len()).context("--nodes names too many nodes")?;
        let mut models = self.consistency_models.iter().copied().unique().collect_vec();
        if let Some(model) = models.iter().find(|model| !model.is_of_transactions()) {
            let hint = format!("see `{} list consistency`", program());
            bail!("--consistency-models: {model} is not a transactional model; {hint}");
        }
        models.retain(|_| kind.is_transactional());
        let mut kinds = Faults::kinds();
        kinds.retain(|kind| self.nemesis.iter().any(|name| name == kind.group()));
        let seed = self.seed.map_or_else(draw_seed, Ok)?;
        let draw = |time| schedule(seed, &cluster.nodes, &kinds, time, self.nemesis_interval);
        let mut faults = draw(self.time_limit);
        if self.nemesis.iter().any(|name| name == walk::NAME) {
            ensure!(
                nodes >= walk::NODES_MIN,
                "{} needs at least {} nodes; raise --node-count",
                walk::NAME,
                walk::NODES_MIN
            );
            let start = if kinds.is_empty() {
                Duration::ZERO
            } else {
                time_before_walk(self.time_limit)
            };
            faults = draw(start);
            walk::add_to(&mut faults, start..self.time_limit);
        }

        let mut workload = MaelstromWorkload::new(kind, self.key_count, self.max_writes_per_key, self.max_txn_length);
        if kind.is_eventually_consistent() || models.iter().any(|model| *model != Consistency::StrictSerializable) {
            workload.set_recovery_time(self.recovery_time);
        }
        let mut registry = Registry::default();
        let specification = kind.specification();
        registry.add_workload(workload);
        let config = RunConfig {
            runs_dir: self.runs_dir.clone(),
            name: format!("maelstrom-{kind}"),
            workload: Some(kind.name().to_owned()),
            nodes: Some(nodes),
            keys: Some(self.key_count.unwrap_or(1)),
            concurrency: Some(self.concurrency),
            // For clients, a rate of 0 means no limit. At this one, the first operation is centuries away.
            rate: Some(self.rate.max(1e-10)),
            time_limit: Some(self.time_limit),
            op_timeout: Some(kind.timeout(cluster.latency)),
            // Maelstrom's own schedule replaces the one that would be drawn.
            nemesis: Some("none".to_owned()),
            consistency: models.first().map(|model| model.name().to_owned()),
            liveness_bound: Some(match kind.is_eventually_consistent() {
                true => CONVERGENCE_WITHIN,
                false => FINAL_READS_WITHIN,
            }),
            min_ok: Some(1),
            ..RunConfig::default().allowing(&self.coverage)
        };
        let mut flags = BTreeMap::from([
            ("workload".to_owned(), specification.to_owned()),
            ("system".to_owned(), cluster.program.display().to_string()),
        ]);
        flags.extend((!models.is_empty()).then(|| ("consistency".to_owned(), models.iter().join(","))));

        let mut selection = CallerOptions::default();
        for model in models.iter().skip(1) {
            register_and_select_check(
                SpecificationUnderModel {
                    specification: specification.to_owned(),
                    model: *model,
                },
                &mut registry,
                &mut selection,
            );
        }
        register_and_select_check(FunctionSuccessCheck, &mut registry, &mut selection);
        if let Some(wanted) = self.availability {
            register_and_select_check(AvailabilityCheck(wanted), &mut registry, &mut selection);
        }

        // Such a run is repeated with Maelstrom's flags, not with those of `tribunal run`.
        let argv = self.argv(seed);
        selection.command = Some(format!(
            "{} {}",
            program(),
            argv.iter().map(|word| shell_word(word)).join(" ")
        ));
        let test = Test::resolve_on_backend(
            Backend::Maelstrom(Box::new(cluster)),
            &config,
            seed,
            &registry,
            &selection,
        )?;
        let record = RunRecord {
            argv,
            flags,
            ..test.spec.record.clone()
        };
        let spec = test.spec.with_fault_kinds(kinds).with_schedule(faults, self.time_limit);
        Ok(test.with_spec(spec.with_record(record)))
    }
}

fn register_and_select_check(check: impl Check, registry: &mut Registry, selection: &mut CallerOptions) {
    selection.checks.push(check.name().to_owned());
    registry.add_check(check);
}

impl BackendDriver for Config {
    fn traits(&self) -> SystemTraits {
        SystemTraits {
            program: Some(self.program.clone()),
            protocol: Protocol::Messages,
            leadership: Leadership::Ignored,
            replica_comparison: ReplicaComparison::Never,
            disk: DiskModel::Unused,
            // Stored reports of Maelstrom tests have this id.
            final_reads_id: "last-reads",
            ..SystemTraits::new(self.program.display().to_string())
        }
    }

    fn probe(&self, _config: &RunConfig, _seed: u64) -> anyhow::Result<Capabilities> {
        Ok(Capabilities::new(self.traits(), Faults::kinds()))
    }

    fn run_cluster<'a>(&'a self, run: ActiveRun<'a>) -> LocalBoxFuture<'a, Observations> {
        Box::pin(run_cluster(self, run))
    }

    fn name_and_commands(&self, spec: &RunSpec, dir: &Path) -> (String, Vec<String>) {
        let commands = vec![spec.record.command(), command_for_run_dir("check", dir)];
        (directory_name(dir), commands)
    }

    /// Completes the journal of messages, in which the operations of the first finding are marked.
    fn attach(&self, spec: &RunSpec, dir: &Path, report: &Report, _seen: &Observations) -> Result<(), RunError> {
        let marked = report.findings.first().map_or(&[][..], |finding| &finding.operations);
        journal::finish(dir, spec.total_clients(), marked).map_err(RunError::write(dir))
    }
}

/// Does everything between the start and the end of the cluster.
async fn run_cluster(config: &Config, run: ActiveRun<'_>) -> Observations {
    let recorder = run.recorder;
    let stop = run.stop;
    let mut seen = Observations::default();
    let not_started = |error: String| format!("the nodes could not be started: {error}");
    run.progress.stage(Stage::Start);
    let world = match Cluster::start(
        config,
        (run.env.clone(), recorder.start_time()),
        run.dir.path(),
        run.spec.total_clients(),
        Arc::new(recorder.clone()),
    ) {
        Ok(cluster) => cluster,
        Err(error) => {
            seen.harness_errors.push(not_started(error.to_string()));
            return seen;
        }
    };
    match unless_stopped(stop, world.ready()).await {
        Some(Ok(())) => {
            seen.started = true;
            let phases = PhaseRunner::new(run, &world);
            // As in Maelstrom, a node that exits ends the test.
            let supervised = async {
                world.supervise().await;
                stop.store(true, Ordering::SeqCst);
                std::future::pending().await
            };
            tokio::select! {
                () = phases.run(run.schedule, &mut seen) => {}
                () = supervised => {}
            }
            seen.unexpected_exits = world.failures().into_iter().map(Into::into).collect();
            seen.exits = world.crashes();
        }
        Some(Err(error)) => seen.harness_errors.push(not_started(error)),
        None => {}
    }
    let counts = recorder.counts();
    let statistics = world
        .shutdown()
        .map_err(|error| seen.harness_errors.push(error.to_string()));
    let properties =
        statistics.map(|statistics| network_properties(&statistics, counts.ok + counts.fail + counts.info));
    seen.properties.extend(properties.unwrap_or_default());
    seen
}

/// Describes the traffic of a run. None of these properties can fail: a new leader, for example, may repeat a response
/// of its predecessor, and correct nodes need not send each other anything.
fn network_properties(statistics: &Statistics, operations: u64) -> Vec<Assessed> {
    let per_op = |messages: u64| messages as f64 / operations.max(1) as f64;
    let traffic = format!(
        "msgs-per-op {:.2} between servers, {:.2} in all; {} between servers, {} with clients",
        per_op(statistics.servers),
        per_op(statistics.servers + statistics.clients),
        plural(statistics.servers, "message"),
        grouped(statistics.clients),
    );
    let ignored = match statistics.protocol_errors.all() {
        errors if errors.is_empty() => "none".to_owned(),
        errors => troubles(&errors),
    };
    let mut properties = vec![
        measurement_property("network", "Messages", traffic),
        harness_status("left-out", "Node output that was not a valid message", Ok(ignored)),
    ];
    if statistics.partitions > 0 {
        let partitions = plural(statistics.partitions, "partition");
        let dropped = plural(statistics.dropped, "message");
        let detail = format!("{partitions} dropped {dropped}");
        properties
            .push(BuiltInProperty::Partitions.property(Assessment::from_observation_count(statistics.dropped, detail)));
    }
    properties
}

/// The check that each function succeeded at least once. It also reports latencies.
struct FunctionSuccessCheck;

impl Check for FunctionSuccessCheck {
    fn name(&self) -> &str {
        "operations"
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let operations = history.operations();
        let counts = function_counts(operations);
        let functions = counts.iter().map(|count| {
            let first_cause = || {
                let first = operations.iter().find(|operation| operation.function == count.function);
                Some(format!(" ({})", first?.cause.as_ref()?.text))
            };
            let more = match count.latency_us.filter(|_| count.ok > 0) {
                Some(latency) => {
                    let [median, late, most] = latency.map(|us| us as f64 / 1_000.0);
                    format!(" in {median:.1} ms (median), {late:.1} ms (p99), {most:.1} ms (max)")
                }
                None => first_cause().unwrap_or_default(),
            };
            format!(
                "{}: {} of {}{more}",
                count.function,
                grouped(count.ok),
                grouped(count.total())
            )
        });
        let timed_out = |one: &&Operation| one.cause.as_ref().is_some_and(|cause| cause.code == CauseCode::Timeout);
        let by_node = operations
            .iter()
            .into_group_map_by(|operation| operation.node)
            .into_iter();
        let silent = by_node.filter(|(_, operations)| operations.iter().all(timed_out));
        let silent = silent.map(|(node, all)| {
            format!(
                "{node} responded to none of its {}",
                plural(all.len() as u64, "request")
            )
        });
        let detail = functions.chain(silent.sorted()).join("; ");
        let assessment = match counts.iter().map(|count| count.ok).min() {
            None => Assessment::untested("no operation was sent"),
            Some(fewest) => Assessment::from_observation_count(fewest, detail)
                .with_remedy("see the errors in the report, and the logs of the nodes")
                .fail_if_untested(),
        };
        BuiltInProperty::EveryFunction.property(assessment).into()
    }
}

/// The check that at least this fraction of operations succeeded.
struct AvailabilityCheck(f64);

impl Check for AvailabilityCheck {
    fn name(&self) -> &str {
        "availability"
    }

    fn check(&self, history: &History<'_>) -> CheckResult {
        let total = history.operations().len();
        let operations = history.operations().iter();
        let ok = operations.filter(|operation| operation.ending == Ending::Ok).count();
        let all = plural(total as u64, "operation");
        let detail = format!(
            "{} of {all} succeeded (minimum {}%)",
            grouped(ok as u64),
            self.0 * 100.0
        );
        let assessment = if total > 0 && (ok as f64 / total as f64) < self.0 {
            Assessment::violated(detail)
        } else {
            Assessment::from_observation_count(total, detail)
        };
        BuiltInProperty::SuccessRate.property(assessment).into()
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::checks::tests::history;

    #[test]
    fn maelstrom_properties_pass_only_if_exercised() {
        let checked = |check: &dyn Check, steps| {
            check
                .check(&History::new(&history(steps), &tribunal_checker::Options::default()))
                .property
        };
        BuiltInProperty::SuccessRate.assert_expected_outcomes(
            ["write 1", "timeout 1", ""].map(|steps| checked(&AvailabilityCheck(0.5), steps)),
        );
        BuiltInProperty::EveryFunction.assert_expected_outcomes(
            ["write 1, read 1", "timeout 1, read 1"].map(|steps| checked(&FunctionSuccessCheck, steps)),
        );
        BuiltInProperty::Partitions.assert_expected_outcomes([3, 0].map(|dropped| {
            let mut statistics = Statistics::default();
            statistics.partitions = 1;
            statistics.dropped = dropped;
            network_properties(&statistics, 1).pop().expect("a property")
        }));
    }
}
