//! A process that runs seeds for a sweep, one after the other (`tribunal __seeds`).

use std::io::{self, BufRead as _, BufReader, Write as _};
use std::path::Path;
use std::process::{Child, ChildStdin, ChildStdout, Command, ExitStatus, Stdio};
use std::sync::Mutex;

use tribunal_history::Record as _;
use tribunal_world_process::helper;

use super::Workers;
use super::seed::SeedResult;
use tribunal_harness::support::program;
use tribunal_harness::support::threads::lock;

/// Variable for the time after which mimalloc returns freed memory, in milliseconds; negative for never.
const PURGE_DELAY: &str = "MIMALLOC_PURGE_DELAY";

/// The reason why a seed has no result.
#[derive(Debug, thiserror::Error)]
pub(super) enum WorkerError {
    #[error("cannot start a worker process: {0}")]
    Start(io::Error),
    #[error("cannot read the result of a job: {0}")]
    Response(String),
    #[error("the worker process exited: {0}")]
    Exited(ExitStatus),
    #[error("lost contact with the worker process: {0}")]
    Wait(io::Error),
}

/// The process of a job.
pub(super) struct Worker<'a> {
    sweep: &'a Workers<'a>,
    child: Child,
    to: ChildStdin,
    from: BufReader<ChildStdout>,
}

impl<'a> Worker<'a> {
    /// Starts a process, which writes the run directories of its seeds into `write`, if given.
    pub(crate) fn start(sweep: &'a Workers<'a>, write: Option<&Path>) -> Result<Self, WorkerError> {
        // Between fork and exec, a second child would inherit the first one's ends of its pipes.
        static ONE_AT_A_TIME: Mutex<()> = Mutex::new(());
        let mut command = Command::new(helper::path());
        // A sweep that is killed takes its jobs along.
        command.args(["__child", "--parent", &std::process::id().to_string(), "--"]);
        command.arg(helper::path()).arg("__seeds").args(&sweep.settings.flags);
        if let Some(dir) = write {
            command.arg("--write").arg(dir);
        }
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
        command.env(program::VARIABLE, program::program());
        // The next seed needs the memory that this one frees. Returning it to
        // the system and having it cleared again takes a twentieth of the time.
        if std::env::var_os(PURGE_DELAY).is_none() {
            command.env(PURGE_DELAY, "-1");
        }
        let one_at_a_time = lock(&ONE_AT_A_TIME);
        let spawned = command.spawn();
        drop(one_at_a_time);
        let mut child = spawned.map_err(WorkerError::Start)?;
        lock(&sweep.processes).insert(child.id());
        let pipes = child.stdin.take().zip(child.stdout.take());
        let (to, from) = pipes.expect("both are piped");
        Ok(Self {
            sweep,
            child,
            to,
            from: BufReader::new(from),
        })
    }

    /// Runs a seed in the process, and returns its result.
    pub(crate) fn run(&mut self, seed: u64) -> Result<SeedResult, WorkerError> {
        let mut line = String::new();
        let sent = writeln!(self.to, "{seed}");
        if let Ok(1..) = sent.and_then(|()| self.from.read_line(&mut line)) {
            return SeedResult::from_json(&line).map_err(|error| WorkerError::Response(error.to_string()));
        }
        lock(&self.sweep.processes).remove(&self.child.id());
        Err(self.child.wait().map_or_else(WorkerError::Wait, WorkerError::Exited))
    }
}

impl Drop for Worker<'_> {
    fn drop(&mut self) {
        lock(&self.sweep.processes).remove(&self.child.id());
        // The worker has saved every result that it reported. Both calls fail only if it has already exited.
        let _ = self.child.kill();
        let _ = self.child.wait();
    }
}
