//! The files of a run, in any world: the settings at its beginning, the history and the report at its end.

use std::io::{self, BufWriter};
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use tribunal_history::file::replace;
use tribunal_history::jsonl::{self, ReadError, Writer};
use tribunal_history::report::RunOutcome;
use tribunal_history::{CheckSettings, Event, Manifest, Phase, Record as _, Report, Schedule, status};
use tribunal_reports::probes::ProbeTable;
use tribunal_world_process::{own_executable, sha256_file};

use crate::backend::{Test, recording, system_copy};
use crate::checks::history::CheckedHistory;
use crate::checks::observations::Observations;
use crate::checks::retries;
use crate::checks::run::FinishedRun;
use crate::config::RunConfig;
use crate::config::settings::stored::SEQUENCE_FILE;
use crate::config::spec::RunSpec;
use crate::execution::recorder::Recorder;
use crate::execution::{Progress, Stage};
use crate::output::ClusterTraces;
use crate::output::run_dir::RunDir;
use crate::output::{RealNodes, RunError, Sources, evidence};
use crate::verdict::outcome::ExitPolicy;
use tribunal_world_process::system::file::moves::MadeMoves;

/// Creates the run directory, and saves the settings and the schedule before anything is started.
pub fn create_run_dir(test: &Test) -> Result<(RunDir, Schedule, PendingDigests), RunError> {
    let spec = &test.spec;
    let RunConfig { runs_dir, name, .. } = &spec.config;
    let dir = match spec.config.is_nested {
        true => RunDir::create_within(runs_dir, name)?,
        false => RunDir::create(runs_dir, name, &spec.record.started, spec.seed)?,
    };
    let dir = dir.hiding_secrets();

    let schedule = test.schedule();
    let manifest = Manifest {
        argv: spec.record.argv.clone(),
        config: spec.record.flags.clone(),
        seed: spec.seed,
        started: spec.record.started.clone(),
        tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
        tribunal_sha256: String::new(),
        system: ["system", "url"]
            .iter()
            .find_map(|flag| spec.record.flags.get(*flag).cloned())
            .unwrap_or_default(),
        system_version: spec.system.title.clone(),
        system_sha256: spec.system.file.as_ref().map(|file| file.sha256()),
        host: format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
    };
    let path = dir.path().join("run.json");
    manifest.save(&path).map_err(RunError::write(&path))?;
    let digests = PendingDigests::spawn(manifest, spec.system.program.as_deref(), path);

    let path = dir.path().join("schedule.json");
    schedule.save(&path).map_err(RunError::write(path))?;
    save_check_settings(spec, &dir)?;
    if let Some(text) = &spec.record.sequence {
        let path = dir.path().join(SEQUENCE_FILE);
        replace(&path, text.as_bytes()).map_err(RunError::write(path))?;
    }

    test.backend.driver().prepare(spec, dir.path(), &schedule)?;
    Ok((dir, schedule, digests))
}

fn save_check_settings(spec: &RunSpec, dir: &RunDir) -> Result<(), RunError> {
    let path = dir.path().join(CheckSettings::FILE);
    spec.checks.settings().save(&path).map_err(RunError::write(path))
}

/// Records the wall-clock time at which the run's clock started, for lining the run up with logs from elsewhere.
pub(crate) fn write_start_timestamp(dir: &RunDir, elapsed: Duration) -> Result<(), RunError> {
    let origin = format!("{:.6}\n", jiff::Timestamp::now() - elapsed);
    let path = dir.path().join(tribunal_reports::ORIGIN_FILE);
    replace(&path, origin.as_bytes()).map_err(RunError::write(path))
}

/// Computes the digests of the programs for the manifest. That takes a second or two, so it happens during the run.
pub struct PendingDigests(JoinHandle<io::Result<()>>, PathBuf);

impl PendingDigests {
    #[expect(
        clippy::disallowed_methods,
        reason = "the run may have no runtime, and nothing in it depends on this"
    )]
    fn spawn(mut manifest: Manifest, system: Option<&Path>, path: PathBuf) -> Self {
        let system = system.map(Path::to_owned);
        let file = path.clone();
        let compute = move || {
            let own = own_executable();
            // A program can be executable and not readable; then it has no digest.
            manifest.tribunal_sha256 = sha256_file(&own).unwrap_or_default();
            manifest.system_sha256 = match system {
                Some(system) if system == own => Some(manifest.tribunal_sha256.clone()),
                Some(system) => sha256_file(&system).ok(),
                None => manifest.system_sha256,
            };
            manifest.save(&file)
        };
        Self(std::thread::spawn(compute), path)
    }

    /// Waits until the manifest is written.
    pub fn wait_for_manifest(self) -> Result<(), RunError> {
        let Self(thread, path) = self;
        let result = thread.join();
        result
            .unwrap_or_else(|_| Err(io::Error::other("the thread that computes the digests panicked")))
            .map_err(RunError::write(path))
    }
}

/// Checks the recorded history and writes the report.
pub(crate) fn check_and_report(
    test: &Test,
    dir: &RunDir,
    recorder: &Recorder,
    finished: FinishedRun<'_>,
    policy: &ExitPolicy,
    progress: &dyn Progress,
) -> Result<Report, RunError> {
    let FinishedRun { spec, seen, .. } = finished;
    progress.stage(Stage::Check);
    recorder.phase(Phase::End);
    // A server may have revealed its model since the run began.
    if spec.checks.model() != test.spec.checks.model() {
        save_check_settings(spec, dir)?;
    }

    let history = dir.path().join("history.jsonl");
    let closed = recorder.close().map_err(RunError::write(&history))?;
    let unreadable = |error| RunError::write(&history)(io::Error::other::<ReadError>(error));

    let evaluate = |checked: CheckedHistory<'_>| test.evaluate(dir.path(), finished, checked);

    // A long history takes seconds to compress and to read.
    let (evaluated, compressed) = std::thread::scope(|scope| {
        let compressing = scope.spawn(|| jsonl::compress(&history));
        (recording::evaluate(spec, closed, evaluate), compressing.join())
    });
    let (results, events) = evaluated.map_err(unreadable)?;

    progress.stage(Stage::Report);
    compressed
        .unwrap_or_else(|_| Err(io::Error::other("its compression panicked")))
        .and_then(|_| std::fs::remove_file(&history))
        .map_err(RunError::write(&history))?;
    if !spec.config.keep_data && results.outcome() == RunOutcome::Pass {
        remove_node_data(dir);
    }
    write_panics(dir, seen)?;
    write_statuses_and_moves(dir, finished.seen, results.outcome())?;
    if let Some((probes, promise)) = finished.seen.quorum.as_ref().zip(spec.config.quorum) {
        let path = dir.path().join(ProbeTable::FILE);
        let table = probes.table(spec.clients.workload.name(), promise);
        table.save(&path).map_err(RunError::write(path))?;
    }
    if let Some(dumps) = &seen.holdings {
        evidence::save_dumps(dumps, |node| dir.path().join(format!("nodes/{node}")))?;
    }

    let real_nodes = (!spec.kind.is_simulated()).then_some(RealNodes {
        dir: dir.path(),
        events: &events,
        power_losses: &finished.seen.power_losses,
        inspections: &finished.seen.inspections,
        traffic: seen.traffic.as_ref(),
    });
    let mut rendered = results.render(
        policy,
        Sources {
            is_live: real_nodes.is_some(),
            real_nodes,
            cluster: Some(ClusterTraces {
                events: &events,
                statuses: &finished.seen.statuses,
                checks: spec.system.status_checks,
            }),
            ..test.report_sources()
        },
    );

    // On a full disk, the report matters more than the files that go with it.
    let note = |written: Result<(), RunError>| written.unwrap_or_else(|error| progress.notice(&format!("{error:#}")));
    if let Some(capture) = &seen.traffic {
        note(evidence::save_traffic(capture, &rendered.report.findings, dir.path()));
    }
    test.backend.driver().attach(spec, dir.path(), &rendered.report, seen)?;
    note(system_copy::keep_for_run(
        spec,
        dir.path(),
        rendered.report.verdict.outcome,
    ));
    rendered.write(dir, &events, &[])?;
    Ok(rendered.report)
}

/// Writes the changes of the nodes' statuses, and the moves from which `tribunal shrink` chooses.
fn write_statuses_and_moves(dir: &RunDir, seen: &Observations, outcome: RunOutcome) -> Result<(), RunError> {
    let changes = seen.statuses.changes();
    if !changes.is_empty() {
        let path = dir.path().join(status::FILE);
        let lines = status::to_json_lines(changes).map_err(io::Error::from);
        lines
            .and_then(|lines| replace(&path, &lines))
            .map_err(RunError::write(path))?;
    }

    if let Some(events) = seen.set_history.as_ref().filter(|_| outcome == RunOutcome::Violation) {
        let path = dir.path().join(retries::HISTORY_FILE);
        write_history(&path, events).map_err(RunError::write(path))?;
    }

    if outcome == RunOutcome::Violation && !seen.walk_moves.is_empty() {
        let path = dir.path().join(MadeMoves::FILE);
        MadeMoves::new(&seen.walk_moves)
            .save(&path)
            .map_err(RunError::write(path))?;
    }
    Ok(())
}

fn write_history(path: &Path, events: &[Event]) -> io::Result<()> {
    let mut writer = Writer::new(BufWriter::new(tribunal_history::file::create(path)?))?;
    events.iter().try_for_each(|event| writer.write(event))?;
    writer.flush()
}

/// Writes the backtraces of the panics, if there were any.
fn write_panics(dir: &RunDir, seen: &Observations) -> Result<(), RunError> {
    let found = seen.faulty_code.as_deref().unwrap_or_default();
    if found.is_empty() {
        return Ok(());
    }
    let texts: Vec<String> = found
        .iter()
        .map(|code| format!("{}\n{}\n", code.title, code.backtrace.as_deref().unwrap_or_default()))
        .collect();
    let path = dir.path().join("panics.txt");
    replace(&path, texts.join("\n").as_bytes()).map_err(RunError::write(path))
}

/// Removes the data of the nodes after a pass. Data that cannot be removed stays, and the report lists it.
fn remove_node_data(dir: &RunDir) {
    for name in dir.files() {
        if name.ends_with("/data/") {
            let _ = std::fs::remove_dir_all(dir.path().join(name));
        }
    }
}
