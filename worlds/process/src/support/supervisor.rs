//! Supervises a child that exchanges JSON lines: a client, a Maelstrom node, or a user's model, generator or check.
//!
//! The child is not trusted to behave. It may crash, close its output, print an endless line or fill its log, and each
//! of these becomes a [`ChildError`] in bounded memory.

use std::path::PathBuf;
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};
use std::time::{Duration, Instant};

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tokio::time::{sleep, timeout};
use tribunal_maelstrom::{BadLine, Lines};

use crate::support::children::{Child, ExitStatus, Launch, SpawnOptions, Spawner};
use crate::support::error::WorldError;

/// Interval between checks of a child's state and log.
const POLL_INTERVAL: Duration = Duration::from_millis(50);

/// Time for a child to exit after its output has closed. The pipe closes a moment before the child can be reaped.
const EXIT_TIMEOUT: Duration = Duration::from_millis(500);

/// The reason why a child has no next line.
#[derive(Debug, thiserror::Error)]
pub enum ChildError {
    /// It printed something invalid. The lines after it can still be read.
    #[error(transparent)]
    BadLine(#[from] BadLine),
    /// It exited, and all of its output has been read.
    #[error("{0}")]
    Exited(ExitStatus),
    /// It closed its output, and is still running.
    #[error("it closed its standard output")]
    ClosedOutput,
    /// Its standard error exceeds this limit, in bytes.
    #[error("its log grew beyond {} MiB", .0 >> 20)]
    LogTooLarge(u64),
}

/// A supervised child. Dropping it kills the child and its descendants.
#[derive(Debug)]
pub struct SupervisedChild(Arc<Mutex<Child>>);

/// The standard output of a [`SupervisedChild`].
#[derive(Debug)]
pub struct ChildOutput {
    child: Arc<Mutex<Child>>,
    pipe: pipe::Receiver,
    lines: Lines,
    log: PathBuf,
    checked_at: Instant,
    /// Maximum size of the child's log. By default, there is no limit.
    pub log_bytes_max: u64,
    /// True if the last line counts even without a line break.
    pub accepts_unfinished_line: bool,
}

impl SupervisedChild {
    /// Starts a child, and returns it with its standard input and output. Must be called in a Tokio runtime.
    ///
    /// # Errors
    /// Returns an error if the log cannot be opened or no process can be created.
    pub fn start(
        spawner: &Spawner,
        launch: Launch,
        directory: Option<PathBuf>,
    ) -> Result<(Self, pipe::Sender, ChildOutput), WorldError> {
        let program = launch.program.clone();
        let log = launch.log.clone();
        let options = SpawnOptions {
            directory,
            is_piped: true,
            ..SpawnOptions::default()
        };
        let child = Self(Arc::new(Mutex::new(spawner.start_in(launch, options)?)));
        let (input, output) = child.lock().take_pipes().expect("the child was started with pipes");
        let pipes = pipe::Sender::from_owned_fd(input.into())
            .and_then(|input| Ok((input, pipe::Receiver::from_owned_fd(output.into())?)));
        let (input, pipe) = pipes.map_err(|source| WorldError::Spawn { program, source })?;
        let output = ChildOutput {
            child: Arc::clone(&child.0),
            pipe,
            lines: Lines::default(),
            log,
            checked_at: Instant::now(),
            log_bytes_max: u64::MAX,
            accepts_unfinished_line: false,
        };
        Ok((child, input, output))
    }

    /// Returns the process, to signal or inspect it.
    pub fn lock(&self) -> MutexGuard<'_, Child> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl Drop for SupervisedChild {
    fn drop(&mut self) {
        self.lock().kill_and_reap();
    }
}

impl ChildOutput {
    /// Waits for the next line, in the form that `take` returns, such as [`Lines::next`]. Cancellation loses nothing.
    ///
    /// # Errors
    /// Returns an error if the line is invalid, or if there will be no more lines.
    pub async fn next<T>(&mut self, take: fn(&mut Lines) -> Option<Result<T, BadLine>>) -> Result<T, ChildError> {
        loop {
            if let Some(line) = take(&mut self.lines) {
                return Ok(line?);
            }
            if self.checked_at.elapsed() >= POLL_INTERVAL {
                self.checked_at = Instant::now();
                // Reaping the child also kills its descendants, which may hold the pipe open.
                self.poll();
                if self.log.metadata().is_ok_and(|log| log.len() > self.log_bytes_max) {
                    return Err(ChildError::LogTooLarge(self.log_bytes_max));
                }
            }
            let mut buffer = [0; 1 << 14];
            match timeout(POLL_INTERVAL, self.pipe.read(&mut buffer)).await {
                Err(_) => {}
                Ok(Ok(length @ 1..)) => self.lines.push(&buffer[..length]),
                Ok(_) if std::mem::take(&mut self.accepts_unfinished_line) => self.lines.push(b"\n"),
                Ok(_) => return Err(self.end().await),
            }
        }
    }

    /// Returns the reason why a child has closed one of its pipes.
    pub async fn end(&mut self) -> ChildError {
        if let Some(line) = self.lines.finish() {
            return line.into();
        }
        let deadline = Instant::now() + EXIT_TIMEOUT;
        while self.poll().is_none() && Instant::now() < deadline {
            sleep(Duration::from_millis(1)).await;
        }
        self.poll().map_or(ChildError::ClosedOutput, ChildError::Exited)
    }

    fn poll(&self) -> Option<ExitStatus> {
        self.child.lock().unwrap_or_else(PoisonError::into_inner).poll()
    }
}
