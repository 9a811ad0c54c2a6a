//! One run in virtual time: start, the phases, the checks, the report.
//!
//! The run is a function of its settings and its seed. Its history, its trace and everything in its directory but `run.json` are the
//! same bytes whenever and wherever it is run, by one version of the program.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_env::Env as _;
use tribunal_history::{Event, Phase, Record as _, Report, Schedule, TraceSummary};
use tribunal_simulation::{FindingKind, Host, Settings, SimClock, Simulation, StopReason};
use tribunal_world_simulation::{Heard, SimulatedCluster, SimulationWorld};

use super::record;
use crate::backend::{Backend, Test, files};
use crate::checks::history::CheckedHistory;
use crate::checks::load::MachineLoad;
use crate::checks::observations::{FaultyCode, Observations};
use crate::checks::run::FinishedRun;
use crate::execution::inspection::Inspector;
use crate::execution::phases::{PhaseRunner, partial_partitions};
use crate::execution::recorder::{ClosedRecording, Recorder};
use crate::execution::{Progress, Quiet, Stage};
use crate::output::{ClusterTraces, RenderedTest, RunError, Sources};
use crate::support::nanos;
use crate::verdict::Cause;
use crate::verdict::outcome::ExitPolicy;

/// Virtual time between updates of the display and checks for Ctrl-C.
const SLICE: Duration = Duration::from_secs(1);

/// Virtual time beyond the limits of the phases: for the start, requests in flight, and undoing faults.
const SLACK: Duration = Duration::from_secs(300);

/// The result of a simulation, without its history.
#[derive(Debug)]
pub struct SimulationResult {
    /// Observations of the runner.
    pub seen: Observations,
    /// The summary of its trace.
    pub summary: TraceSummary,
    /// The complete trace, if it was kept.
    pub trace: Option<Vec<u8>>,
}

/// The result of a run that left nothing on disk.
#[derive(Debug)]
pub struct InMemoryRun {
    /// The report, whose directory does not exist, and the results behind it.
    pub test: RenderedTest,
    /// The history.
    pub events: Vec<Event>,
    /// The client of each process, by the process's number.
    pub clients: Vec<u32>,
    /// All other results.
    pub ended: SimulationResult,
}

/// Runs a test in virtual time, checks it, and writes its directory. If `interrupted` is set, the run ends early and is
/// still reported.
///
/// # Errors
/// Returns an error if a file cannot be written.
///
/// # Panics
/// Like every function here, it panics if the test runs on processes.
pub fn run_test(
    test: &Test,
    policy: &ExitPolicy,
    progress: &dyn Progress,
    interrupted: &AtomicBool,
    keep_trace: bool,
) -> Result<(Report, PathBuf, SimulationResult), RunError> {
    let (dir, schedule, digests) = files::create_run_dir(test)?;
    let mut simulation = new_simulation(test, keep_trace);
    let recorder = Recorder::create(
        dir.path(),
        Box::new(harness_clock(&simulation)),
        test.spec.total_clients(),
    )
    .map_err(RunError::write(dir.path().join("history.jsonl")))?;
    let options = RunOptions {
        progress,
        ..RunOptions::new(interrupted)
    };
    let ended = simulate(test, &schedule, &mut simulation, &recorder, options);
    // The simulation is not needed any more, and the next steps take as much memory.
    drop(simulation);
    let path = dir.path().join(record::TRACE_FILE);
    ended.summary.save(&path).map_err(RunError::write(path))?;
    digests.wait_for_manifest()?;
    let finished = FinishedRun {
        spec: &test.spec,
        schedule: &schedule,
        seen: &ended.seen,
        load: &MachineLoad::default(),
    };
    let report = files::check_and_report(test, &dir, &recorder, finished, policy, progress)?;
    Ok((report, dir.path().to_owned(), ended))
}

/// Runs a test in virtual time and checks it, without leaving anything on disk.
pub fn run_in_memory(test: &Test, policy: &ExitPolicy, options: RunOptions<'_>) -> InMemoryRun {
    let schedule = test.schedule();
    let mut simulation = new_simulation(test, options.keep_trace);
    let recorder = Recorder::in_memory(Box::new(harness_clock(&simulation)), test.spec.total_clients());
    let progress = options.progress;
    let ended = simulate(test, &schedule, &mut simulation, &recorder, options);
    drop(simulation);
    progress.stage(Stage::Check);
    recorder.phase(Phase::End);
    let clients = recorder.clients();
    let Ok(ClosedRecording::Memory(events)) = recorder.close() else {
        panic!("a recorder in memory writes no file");
    };
    let checked = CheckedHistory::check_in_memory(&test.spec, &events);
    let finished = FinishedRun {
        spec: &test.spec,
        schedule: &schedule,
        seen: &ended.seen,
        load: &MachineLoad::default(),
    };
    let results = test.evaluate(Path::new(""), finished, checked);
    let sources = Sources {
        cluster: Some(ClusterTraces {
            events: &events,
            statuses: &ended.seen.statuses,
            checks: test.spec.system.status_checks,
        }),
        ..Sources::default()
    };
    InMemoryRun {
        test: results.render(policy, sources),
        events,
        clients,
        ended,
    }
}

/// Runs a test in virtual time, and passes every event that its nodes record to `observer`. It checks nothing.
pub fn run_with_observer(test: &Test, interrupted: &AtomicBool, observer: Heard) -> SimulationResult {
    let mut simulation = new_simulation(test, false);
    let recorder = Recorder::in_memory(Box::new(harness_clock(&simulation)), test.spec.total_clients());
    let options = RunOptions {
        observer: Some(observer),
        ..RunOptions::new(interrupted)
    };
    simulate(test, &test.schedule(), &mut simulation, &recorder, options)
}

/// The options of a run in virtual time.
pub struct RunOptions<'a> {
    /// The receiver of the run's progress.
    pub progress: &'a dyn Progress,
    /// True if the complete trace is kept.
    pub keep_trace: bool,
    until_violated: Option<&'a str>,
    /// An instant from which delays, losses and the order of tasks come from another seed, and that seed.
    pub reseed: Option<(Duration, u64)>,
    interrupted: &'a AtomicBool,
    observer: Option<Heard>,
}

impl<'a> RunOptions<'a> {
    /// Returns the options of a quiet run, which ends early if `interrupted` is set.
    pub fn new(interrupted: &'a AtomicBool) -> Self {
        Self {
            progress: &Quiet,
            keep_trace: false,
            until_violated: None,
            reseed: None,
            interrupted,
            observer: None,
        }
    }

    /// Returns the options of a quiet run that ends soon after the auditor has found `property` violated.
    pub fn until_violated(property: &'a str, interrupted: &'a AtomicBool) -> Self {
        Self {
            until_violated: Some(property),
            ..Self::new(interrupted)
        }
    }
}

/// Returns the harness's clock, which has the true time.
fn harness_clock(simulation: &Simulation) -> SimClock {
    let env = simulation.world().env(Host::Harness);
    env.unwrap_or_else(|| panic!("the harness lives")).clock().clone()
}

fn new_simulation(test: &Test, keep_trace: bool) -> Simulation {
    Simulation::new(Settings {
        seed: test.seed(),
        keep_trace,
        forget_evidence: true,
        ..Settings::default()
    })
}

/// Runs a simulation to its end.
fn simulate(
    test: &Test,
    schedule: &Schedule,
    simulation: &mut Simulation,
    recorder: &Recorder,
    options: RunOptions<'_>,
) -> SimulationResult {
    let RunOptions {
        progress,
        interrupted,
        until_violated,
        mut reseed,
        observer,
        ..
    } = options;
    let spec = &test.spec;
    let Backend::Simulation(simulated) = &test.backend else {
        panic!("the test is for a run on real processes");
    };
    let cluster = SimulatedCluster {
        nodes: spec.cluster.nodes,
        spares: spec.spare_node_count(),
        heartbeat: spec.cluster.heartbeat,
        election: spec.cluster.election_timeout,
        defects: simulated.defects.clone(),
        weather: simulated.weather.clone(),
    };
    let simulator = simulation.world();
    let stop = Arc::new(AtomicBool::new(false));
    progress.stage(Stage::Start);
    let world = SimulationWorld::boot(&simulator, &cluster, Arc::new(recorder.clone()), observer);
    let running = async {
        let mut seen = Observations::default();
        match world.ready().await {
            Ok(()) => {
                seen.started = true;
                let phases = PhaseRunner {
                    load: None,
                    cluster: None,
                    inspector: Inspector::default(),
                    spec,
                    world: &world,
                    recorder,
                    stop: &stop,
                    ends_workload: &stop,
                    progress,
                };
                phases.run(schedule, &mut seen).await;
            }
            Err(error) => seen.harness_errors.push(format!("the system did not start: {error}")),
        }
        seen
    };
    let mut running = pin!(running);
    let limit = spec.time_limit
        + spec.checks.liveness_bound * 2
        + tribunal_world::operator::settled_within(spec.cluster.election_timeout)
        + partial_partitions::duration_max(spec)
        + SLACK;
    let mut time_for_walk_keys = None;
    let mut seen = loop {
        let slice = match reseed {
            Some((at, seed)) if simulator.now() >= at => {
                simulator.reseed(seed);
                reseed = None;
                SLICE
            }
            Some((at, _)) => SLICE.min(at - simulator.now()),
            None => SLICE,
        };
        let stopped = match simulation.run_until(slice, running.as_mut()) {
            Ok(seen) => break seen,
            Err(stopped) => stopped,
        };
        progress.counts(recorder.elapsed(), &recorder.counts());
        // The receiver already has these events, and in a long run they would fill the memory.
        drop(simulator.take_evidence());
        if interrupted.load(Ordering::SeqCst) {
            stop.store(true, Ordering::SeqCst);
        }
        if until_violated.is_some_and(|property| world.has_found(property)) {
            break Observations {
                started: true,
                ..Observations::default()
            };
        }

        // The final reads of a walk grow with its operations, whose number is known only now.
        if spec.has_walk() && simulator.now() >= limit {
            let counts = recorder.counts();
            let operations = u32::try_from(counts.ok + counts.fail + counts.info).unwrap_or(u32::MAX);
            time_for_walk_keys.get_or_insert(spec.config.op_timeout().saturating_mul(operations));
        }
        let limit = limit.saturating_add(time_for_walk_keys.unwrap_or_default());
        let error = match stopped {
            StopReason::NotInTime { .. } if simulator.now() < limit => match recorder.flush() {
                Ok(()) => continue,
                Err(error) => format!("cannot write the history: {error}; is the disk full?"),
            },
            StopReason::NotInTime { .. } => {
                format!("the run did not finish within {} s of virtual time", limit.as_secs())
            }
            other => format!("the simulation stopped: {other}"),
        };
        break Observations {
            started: true,
            harness_errors: vec![error],
            ..Observations::default()
        };
    };
    seen.unexpected_exits = world.unexpected_exits().into_iter().map(Into::into).collect();
    seen.audited = Some(world.audited());
    seen.faulty_code = Some(simulator.findings().0.iter().map(faulty_code).collect());
    seen.interrupted = interrupted.load(Ordering::SeqCst);
    seen.is_cut_short = seen.interrupted || !seen.harness_errors.is_empty();
    seen.exits = world.crashes();
    seen.statuses = recorder.with_statuses(std::mem::take);
    seen.panic_cause = simulator.findings().0.first().map(panic_cause);

    let digest = simulation.digest();
    SimulationResult {
        seen,
        summary: TraceSummary {
            hash: format!("{:032x}", digest.hash),
            records: digest.records,
            lasted_ns: nanos(simulator.now()),
            counters: world.counters(),
        },
        trace: simulation.trace(),
    }
}

fn panic_cause(finding: &tribunal_simulation::Finding) -> Cause {
    match &finding.kind {
        FindingKind::Panic { message, location, .. } => {
            Cause::of_error(Some(&format!(" panicked at {location}: {message}")))
        }
        FindingKind::ForeignWake => Cause::named("foreign-wake"),
        FindingKind::ActsAfterDeath { .. } => Cause::named("acts-after-death"),
    }
}

fn faulty_code(finding: &tribunal_simulation::Finding) -> FaultyCode {
    FaultyCode {
        title: finding.to_string(),
        backtrace: match &finding.kind {
            FindingKind::Panic { backtrace, .. } => Some(backtrace.clone()),
            FindingKind::ForeignWake | FindingKind::ActsAfterDeath { .. } => None,
        },
    }
}
