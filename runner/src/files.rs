//! The files of a run, in any world: the plan at its beginning, the history and the report at its end.

use std::io;
use std::path::{Path, PathBuf};
use std::thread::JoinHandle;
use std::time::Duration;

use tribunal_checker::Judgement;
use tribunal_history::file::replace;
use tribunal_history::jsonl::{self, ReadError, Reader};
use tribunal_history::report::{FunctionCounts, RunOutcome};
use tribunal_history::{AnomalyClass, Event, Manifest, Phase, Record as _, Report, Schedule};

use super::judge::{Checked, Observed};
use super::nemesis::triggers;
use super::outcome::ExitPolicy;
use super::recorder::{Closed, Recorder};
use super::run_dir::RunDir;
use super::streamed::{self, EVENTS_HELD_MAX, Followed};
use super::{Progress, RunError, Stage, Test, record, reproduce, write_report};
use tribunal_world_maelstrom::journal;
use tribunal_world_process::{System, own_executable, sha256_file};

/// Makes the run directory, and saves the plan before anything is started.
pub(super) fn begin(test: &Test) -> Result<(RunDir, Schedule, Digests), RunError> {
    let plan = &test.plan;
    let dir = RunDir::create(&plan.runs_dir, &plan.name, &plan.started, plan.seed)?;
    let schedule = test.schedule();
    let manifest = Manifest {
        argv: plan.argv.clone(),
        config: plan.config.clone(),
        seed: plan.seed,
        started: plan.started.clone(),
        tribunal_version: env!("CARGO_PKG_VERSION").to_owned(),
        tribunal_sha256: String::new(),
        system: plan.config.get("system").cloned().unwrap_or_default(),
        system_version: test.backend.title(),
        system_sha256: None,
        host: format!("{} {}", std::env::consts::OS, std::env::consts::ARCH),
    };
    let path = dir.path().join("run.json");
    manifest.save(&path).map_err(RunError::write(&path))?;
    let digests = Digests::begin(manifest, test.backend.program(), path);
    let path = dir.path().join("schedule.json");
    schedule.save(&path).map_err(RunError::write(path))?;
    if let Some(record) = test.to_plan().and_then(|plan| record::of(&plan, &schedule)) {
        let path = dir.path().join(record::PLAN_FILE);
        record.save(&path).map_err(RunError::write(path))?;
    }
    Ok((dir, schedule, digests))
}

/// Records the wall-clock time at which the run's clock started, for lining the run up with logs from elsewhere.
pub(super) fn write_origin(dir: &RunDir, elapsed: Duration) -> Result<(), RunError> {
    let origin = format!("{:.6}\n", jiff::Timestamp::now() - elapsed);
    let path = dir.path().join(tribunal_reports::ORIGIN_FILE);
    replace(&path, origin.as_bytes()).map_err(RunError::write(path))
}

/// Computes the digests of the programs for the manifest. That takes a second or two, so it happens during the run.
pub(super) struct Digests(JoinHandle<io::Result<()>>, PathBuf);

impl Digests {
    #[expect(
        clippy::disallowed_methods,
        reason = "the run may have no runtime, and nothing in it depends on this"
    )]
    fn begin(mut manifest: Manifest, system: Option<&Path>, path: PathBuf) -> Self {
        let (system, file) = (system.map(Path::to_owned), path.clone());
        let take = move || {
            let own = own_executable();
            // A program can be executable and not readable; then it has no digest.
            manifest.tribunal_sha256 = sha256_file(&own).unwrap_or_default();
            manifest.system_sha256 = match system {
                Some(system) if system == own => Some(manifest.tribunal_sha256.clone()),
                system => system.and_then(|system| sha256_file(&system).ok()),
            };
            manifest.save(&file)
        };
        Self(std::thread::spawn(take), path)
    }

    /// Waits until the manifest is written.
    pub fn end(self) -> Result<(), RunError> {
        let Self(taking, path) = self;
        let taken = taking.join();
        taken
            .unwrap_or_else(|_| Err(io::Error::other("the thread that computes the digests panicked")))
            .map_err(RunError::write(path))
    }
}

/// Judges the recorded history and writes the report.
pub(super) fn end(
    test: &Test,
    dir: &RunDir,
    schedule: &Schedule,
    recorder: &Recorder,
    seen: &Observed,
    policy: &ExitPolicy,
    shown: &dyn Progress,
) -> Result<Report, RunError> {
    shown.stage(Stage::Check);
    recorder.phase(Phase::End);
    let history = dir.path().join("history.jsonl");
    let closed = recorder.close().map_err(RunError::write(&history))?;
    let unreadable = |error| RunError::write(&history)(io::Error::other::<ReadError>(error));
    // A long history takes seconds to compress and to read.
    let (read, compressed) = std::thread::scope(|scope| {
        let compressing = scope.spawn(|| jsonl::compress(&history));
        (read(test, closed), compressing.join())
    });
    let (events, streamed) = read.map_err(unreadable)?;
    let mut checked = match streamed {
        Some((counts, judgement)) => Checked {
            events: &events,
            counts,
            results: vec![judgement.into()],
        },
        None => test.check(&events),
    };
    checked.results.extend(test.extensions.inspect_nodes(dir.path()));
    let of_triggers = triggers::record::properties(dir.path(), schedule);
    checked.results.extend(of_triggers.into_iter().map(Into::into));

    shown.stage(Stage::Report);
    compressed
        .unwrap_or_else(|_| Err(io::Error::other("its compression panicked")))
        .and_then(|_| std::fs::remove_file(&history))
        .map_err(RunError::write(&history))?;
    let mut report = test.report(dir.path(), schedule, checked, seen, policy);
    if !test.plan.keep_data && report.verdict.outcome == RunOutcome::Pass {
        remove_data(dir);
    }
    write_panics(dir, seen)?;
    write_reproduction(test, dir, &report, seen)?;
    if test.backend.is_maelstrom() {
        let marked = report.findings.first().map_or(&[][..], |finding| &finding.operations);
        journal::finish(dir.path(), test.client_count(), marked).map_err(RunError::write(dir.path()))?;
    }
    write_report(&mut report, dir, &events, &[])?;
    Ok(report)
}

/// The counts of operations and the judgement of a history that was judged while it was read.
type Summed = (Vec<FunctionCounts>, Judgement);

/// Reads the events of a history. If it is long and valid, only the events that are not part of operations are
/// returned, with the counts and the judgement of the operations.
fn read(test: &Test, closed: Closed) -> Result<(Vec<Event>, Option<Summed>), ReadError> {
    let (path, count) = match closed {
        Closed::Memory(events) => return Ok((events, None)),
        Closed::File { path, count } => (path, count),
    };
    if let Some(specification) = test.specification()
        && test.checks.len() == 1
        && count > EVENTS_HELD_MAX
    {
        let mut reader = Reader::open(&path)?;
        let events = std::iter::from_fn(|| reader.next_event().transpose());
        let followed = streamed::judge(specification, test.plan.check.consistency, events)?;
        if let Followed::Holds(streamed) = followed {
            return Ok((streamed.marks, Some((streamed.counted.functions, streamed.judgement))));
        }
    }
    Ok((jsonl::read(&path)?, None))
}

/// Writes the backtraces of the panics, if there were any.
fn write_panics(dir: &RunDir, seen: &Observed) -> Result<(), RunError> {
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

/// Writes how to reproduce the first finding without Tribunal, if etcd and etcdctl are enough for that.
fn write_reproduction(test: &Test, dir: &RunDir, report: &Report, seen: &Observed) -> Result<(), RunError> {
    let Some(system @ System::Etcd(_)) = test.backend.system() else {
        return Ok(());
    };
    let name = format!("etcd {}", system.version());
    let tested = reproduce::Tested {
        name: &name,
        program: system.program(),
    };
    let ended = report
        .findings
        .iter()
        .find(|finding| finding.class == AnomalyClass::LeaseEndedEarly);
    let text = match (&seen.narrowed, ended) {
        (Some(small), _) => {
            let key = small.finding.key.as_deref().unwrap_or_default();
            reproduce::members_differ(tested, &small.finding.sentence, &small.asked, key)
        }
        (None, Some(finding)) => reproduce::lease_ended(tested, &finding.sentence),
        (None, None) => return Ok(()),
    };
    let path = dir.path().join(reproduce::FILE);
    replace(&path, text.as_bytes()).map_err(RunError::write(path))
}

/// Removes the data of the nodes after a pass. Data that cannot be removed stays and is listed with the files.
fn remove_data(dir: &RunDir) {
    for name in dir.files() {
        if name.ends_with("/data/") {
            let _ = std::fs::remove_dir_all(dir.path().join(name));
        }
    }
}
