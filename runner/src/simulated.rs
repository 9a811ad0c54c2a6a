//! One run in virtual time: start, the phases, judge, report.
//!
//! The run is a function of its plan. Its history, its trace and everything in its directory but `run.json` are the
//! same bytes whenever and wherever it is run, by one version of the program.

use std::path::{Path, PathBuf};
use std::pin::pin;
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use tribunal_env::Env as _;
use tribunal_history::{Event, Phase, Record as _, Report, Schedule, TraceSummary};
use tribunal_simulation::{FindingKind, Host, Settings, SimClock, Simulation, Stopped};

use super::judge::{FaultyCode, Observed};
use super::outcome::ExitPolicy;
use super::phases::Phases;
use super::plan::Simulated;
use super::recorder::{Closed, Recorder};
use super::{Plan, Progress, ProgressRef, Quiet, RunError, Stage, Test, files, nanos, record};
use tribunal_world_simulation::{Heard, SimulatedCluster, SimulationWorld};

/// Virtual time between updates of the display and checks for Ctrl-C.
const SLICE: Duration = Duration::from_secs(1);

/// Virtual time beyond the limits of the phases: for the start, requests in flight, and undoing faults.
const SLACK: Duration = Duration::from_secs(300);

/// The result of a simulation, without its history.
#[derive(Clone, Debug)]
pub struct Ended {
    /// Observations of the runner.
    pub seen: Observed,
    /// The summary of its trace.
    pub summary: TraceSummary,
    /// The complete trace, if it was kept.
    pub trace: Option<Vec<u8>>,
}

/// The result of a run that left nothing on disk.
#[derive(Clone, Debug)]
pub struct Looked {
    /// The report; its directory does not exist.
    pub report: Report,
    /// The history.
    pub events: Vec<Event>,
    /// The client of each process, by the process's number.
    pub clients: Vec<u32>,
    /// All other results.
    pub ended: Ended,
}

/// Runs the plan of a simulation, judges it and writes its directory.
/// If `interrupted` is set, the run ends early and is still reported.
///
/// # Errors
/// If a file cannot be written.
///
/// # Panics
/// If the plan is one of a run on processes.
pub fn run(
    plan: &Plan,
    policy: &ExitPolicy,
    shown: &(impl Progress + ?Sized),
    interrupted: &AtomicBool,
    keep_trace: bool,
) -> Result<(Report, PathBuf, Ended), RunError> {
    run_test(&plan.into(), policy, &ProgressRef(shown), interrupted, keep_trace)
}

/// Like [`run`], for any test in simulation.
///
/// # Errors
/// If a file cannot be written.
///
/// # Panics
/// If the test runs on processes.
pub fn run_test(
    test: &Test,
    policy: &ExitPolicy,
    shown: &dyn Progress,
    interrupted: &AtomicBool,
    keep_trace: bool,
) -> Result<(Report, PathBuf, Ended), RunError> {
    let (dir, schedule, digests) = files::begin(test)?;
    let mut simulation = simulation(test, keep_trace);
    let recorder = Recorder::create(dir.path(), Box::new(clock(&simulation)), test.client_count())
        .map_err(RunError::write(dir.path().join("history.jsonl")))?;
    let watched = Watched::new(shown, interrupted);
    let ended = simulate(test, &schedule, &mut simulation, &recorder, watched);
    // The simulation is not needed any more, and the next steps take as much memory.
    drop(simulation);
    let path = dir.path().join(record::TRACE_FILE);
    ended.summary.save(&path).map_err(RunError::write(path))?;
    digests.end()?;
    let report = files::end(test, &dir, &schedule, &recorder, &ended.seen, policy, shown)?;
    Ok((report, dir.path().to_owned(), ended))
}

/// Runs the plan of a simulation and judges it without leaving anything on disk.
///
/// # Panics
/// If the plan is one of a run on processes.
pub fn look(
    plan: &Plan,
    policy: &ExitPolicy,
    shown: &(impl Progress + ?Sized),
    interrupted: &AtomicBool,
    keep_trace: bool,
) -> Looked {
    look_until(
        &plan.into(),
        policy,
        Watched::new(&ProgressRef(shown), interrupted),
        keep_trace,
    )
}

/// Like [`look`], for a test, and without progress or a trace.
pub(crate) fn run_in_memory(test: &Test, interrupted: &AtomicBool) -> Looked {
    look_until(test, &ExitPolicy::default(), Watched::new(&Quiet, interrupted), false)
}

/// Like [`look`], but the run ends soon after the auditor has found this property violated.
///
/// # Panics
/// If the plan is one of a run on processes.
pub fn look_until_found(plan: &Plan, property: &str, interrupted: &AtomicBool) -> Looked {
    let watched = Watched {
        until: Some(property),
        ..Watched::new(&Quiet, interrupted)
    };
    look_until(&plan.into(), &ExitPolicy::default(), watched, false)
}

/// Like [`look_until_found`], but from an instant on, delays, losses and the order of tasks come from another seed.
///
/// # Panics
/// If the plan is one of a run on processes.
pub fn look_reseeded(plan: &Plan, property: &str, reseed: (Duration, u64), interrupted: &AtomicBool) -> Looked {
    let watched = Watched {
        until: Some(property),
        reseed: Some(reseed),
        ..Watched::new(&Quiet, interrupted)
    };
    look_until(&plan.into(), &ExitPolicy::default(), watched, false)
}

/// Runs the plan of a simulation, and passes every event that its nodes
/// record to `heard`. Nothing is judged, and nothing is left on disk.
///
/// # Panics
/// If the plan is one of a run on processes.
pub fn hear(plan: &Plan, interrupted: &AtomicBool, heard: Heard) -> Ended {
    observe(&plan.into(), interrupted, heard)
}

/// Like [`hear`], for a test.
pub(crate) fn observe(test: &Test, interrupted: &AtomicBool, heard: Heard) -> Ended {
    let mut simulation = simulation(test, false);
    let recorder = Recorder::in_memory(Box::new(clock(&simulation)), test.client_count());
    let watched = Watched {
        heard: Some(heard),
        ..Watched::new(&Quiet, interrupted)
    };
    simulate(test, &test.schedule(), &mut simulation, &recorder, watched)
}

/// Options of a run: the display, the interruption, the property whose violation ends it, the time and the seed with
/// which chance is drawn anew, and the receiver of the nodes' events.
struct Watched<'a> {
    shown: &'a dyn Progress,
    interrupted: &'a AtomicBool,
    until: Option<&'a str>,
    reseed: Option<(Duration, u64)>,
    heard: Option<Heard>,
}

impl<'a> Watched<'a> {
    fn new(shown: &'a dyn Progress, interrupted: &'a AtomicBool) -> Self {
        Self {
            shown,
            interrupted,
            until: None,
            reseed: None,
            heard: None,
        }
    }
}

fn look_until(test: &Test, policy: &ExitPolicy, watched: Watched<'_>, keep_trace: bool) -> Looked {
    let schedule = test.schedule();
    let mut simulation = simulation(test, keep_trace);
    let recorder = Recorder::in_memory(Box::new(clock(&simulation)), test.client_count());
    let shown = watched.shown;
    let ended = simulate(test, &schedule, &mut simulation, &recorder, watched);
    drop(simulation);
    shown.stage(Stage::Check);
    recorder.phase(Phase::End);
    let clients = recorder.clients();
    let Ok(Closed::Memory(events)) = recorder.close() else {
        panic!("nothing was written");
    };
    let report = test.report(Path::new(""), &schedule, test.check(&events), &ended.seen, policy);
    Looked {
        report,
        events,
        clients,
        ended,
    }
}

/// Returns the harness's clock, which has the true time.
fn clock(simulation: &Simulation) -> SimClock {
    let env = simulation.world().env(Host::Harness);
    env.unwrap_or_else(|| panic!("the harness lives")).clock().clone()
}

fn simulation(test: &Test, keep_trace: bool) -> Simulation {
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
    watched: Watched<'_>,
) -> Ended {
    let Watched {
        shown,
        interrupted,
        until,
        mut reseed,
        heard,
    } = watched;
    let plan = &test.plan;
    let Some(Simulated { defects, weather, .. }) = test.backend.simulated() else {
        panic!("the plan is for a run on real processes");
    };
    let cluster = SimulatedCluster {
        nodes: plan.nodes,
        spares: test.spares(),
        heartbeat: plan.heartbeat,
        election: plan.election,
        defects: defects.clone(),
        weather: weather.clone(),
    };
    let simulator = simulation.world();
    let stop = Arc::new(AtomicBool::new(false));
    shown.stage(Stage::Start);
    let world = SimulationWorld::boot_heard(&simulator, &cluster, Arc::new(recorder.clone()), heard);
    let running = async {
        let mut seen = Observed::default();
        match world.ready().await {
            Ok(()) => {
                seen.started = true;
                let phases = Phases {
                    test,
                    world: &world,
                    recorder,
                    stop: &stop,
                    shown,
                };
                phases.run(schedule, &mut seen).await;
            }
            Err(error) => seen.harness_errors.push(format!("the system did not start: {error}")),
        }
        seen
    };
    let mut running = pin!(running);
    let limit =
        plan.time_limit + plan.liveness_bound * 2 + tribunal_world::operator::settled_within(plan.election) + SLACK;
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
        shown.counts(recorder.elapsed(), &recorder.counts());
        // The receiver already has these events, and in a long run they would fill the memory.
        drop(simulator.take_evidence());
        if interrupted.load(Ordering::SeqCst) {
            stop.store(true, Ordering::SeqCst);
        }
        if until.is_some_and(|property| world.has_found(property)) {
            break Observed {
                started: true,
                ..Observed::default()
            };
        }
        let error = match stopped {
            Stopped::NotInTime { .. } if simulator.now() < limit => match recorder.flush() {
                Ok(()) => continue,
                Err(error) => format!("cannot write the history: {error}; is the disk full?"),
            },
            Stopped::NotInTime { .. } => format!("the run did not finish within {} s of virtual time", limit.as_secs()),
            other => format!("the simulation stopped: {other}"),
        };
        break Observed {
            started: true,
            harness_errors: vec![error],
            ..Observed::default()
        };
    };
    seen.unexpected_exits = world.unexpected_exits();
    seen.audited = Some(world.audited());
    seen.faulty_code = Some(simulator.findings().0.iter().map(faulty_code).collect());
    seen.interrupted = interrupted.load(Ordering::SeqCst);
    seen.is_cut_short = seen.interrupted || !seen.harness_errors.is_empty();
    let digest = simulation.digest();
    Ended {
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

fn faulty_code(finding: &tribunal_simulation::Finding) -> FaultyCode {
    FaultyCode {
        title: finding.to_string(),
        backtrace: match &finding.kind {
            FindingKind::Panic { backtrace, .. } => Some(backtrace.clone()),
            FindingKind::ForeignWake | FindingKind::ActsAfterDeath { .. } => None,
        },
    }
}
