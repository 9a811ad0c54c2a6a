//! Runs a user's model, generator or check as a supervised child process, for callers that block.
//!
//! Each error quotes the end of the program's standard error.
#![expect(clippy::disallowed_methods, reason = "child processes run in real time")]

use std::ffi::OsString;
use std::fmt::Display;
use std::path::Path;
use std::sync::mpsc::{self, Receiver};
use std::time::Instant;

use itertools::Itertools as _;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use tokio::io::AsyncWriteExt as _;
use tokio::sync::mpsc::{UnboundedSender, unbounded_channel};
use tribunal_maelstrom::{BadLine, Lines, excerpt};
use tribunal_secrets::hide;
use tribunal_world_process::supervisor::{ChildError, SupervisedChild};
use tribunal_world_process::{Launch, Spawner, helper, log_tail};

/// Maximum size of a program's standard error.
const STDERR_BYTES_MAX: u64 = 64 << 20;

/// Number of output lines that are read ahead. A program that prints more blocks until they are consumed.
const LINES_AHEAD: usize = 16;

/// A running program. Its errors are complete sentences for a report.
pub(crate) struct UserProgram {
    /// Its role and its command, such as "the check `python3 check.py`".
    title: String,
    input: Option<UnboundedSender<Vec<u8>>>,
    lines: Receiver<Result<Vec<u8>, ChildError>>,
    stderr: NamedTempFile,
    /// The child lives only as long as its spawner.
    _child: (SupervisedChild, Spawner),
}

impl UserProgram {
    /// Starts `command` in `directory`. `role` is what errors call it, such as "check".
    pub(crate) fn start(role: &str, command: &[OsString], directory: &Path) -> Result<Self, String> {
        let line = command.iter().map(|word| word.display()).join(" ");
        let title = format!("the {role} `{}`", hide(&line));
        let cannot_start = |error: &dyn Display| format!("cannot start {title}: {error}");
        let (program, arguments) = command
            .split_first()
            .ok_or_else(|| cannot_start(&"the command is empty"))?;
        let stderr = NamedTempFile::new().map_err(|error| cannot_start(&error))?;
        let launch = Launch {
            program: program.into(),
            arguments: arguments.to_vec(),
            log: stderr.path().to_owned(),
        };
        let spawner = Spawner::of_trees(helper::path()).map_err(|error| cannot_start(&error))?;
        let runtime = tokio::runtime::Builder::new_current_thread().enable_all().build();
        let runtime = runtime.map_err(|error| cannot_start(&error))?;
        let context = runtime.enter();
        let started = SupervisedChild::start(&spawner, launch, Some(directory.to_owned()));
        drop(context);
        let (child, mut stdin, mut stdout) = match started {
            Ok(started) => started,
            Err(error) => {
                // Dropping a runtime panics if the caller is inside another one.
                runtime.shutdown_background();
                return Err(cannot_start(&error));
            }
        };
        stdout.log_bytes_max = STDERR_BYTES_MAX;
        stdout.accepts_unfinished_line = true;
        let (input, mut chunks) = unbounded_channel::<Vec<u8>>();
        runtime.spawn(async move {
            while let Some(chunk) = chunks.recv().await
                && stdin.write_all(&chunk).await.is_ok()
            {}
        });
        let (output, lines) = mpsc::sync_channel(LINES_AHEAD);
        let forward = async move { while output.send(stdout.next(Lines::next_bytes).await).is_ok() {} };
        std::thread::spawn(move || runtime.block_on(forward));
        Ok(Self {
            title,
            input: Some(input),
            lines,
            stderr,
            _child: (child, spawner),
        })
    }

    /// Queues bytes for its standard input. It never blocks.
    pub(crate) fn send(&self, bytes: Vec<u8>) {
        // If the program has stopped reading, the next read reports why.
        let _ = self.input.as_ref().map(|input| input.send(bytes));
    }

    /// Closes its standard input after everything that was sent.
    pub(crate) fn close_input(&mut self) {
        self.input = None;
    }

    /// Returns the next line of its output, or `None` once it has closed its output and exited 0. Skips blank lines.
    pub(crate) fn read<T: DeserializeOwned>(&mut self, deadline: Instant) -> Result<Option<T>, String> {
        loop {
            let left = deadline.checked_duration_since(Instant::now());
            let what = match left.and_then(|left| self.lines.recv_timeout(left).ok()) {
                None => "did not respond in time".to_owned(),
                Some(Ok(line)) => match serde_json::from_slice(&line) {
                    Ok(value) => return Ok(Some(value)),
                    Err(error) => format!(
                        "printed an invalid line ({}): {}",
                        hide(&error.to_string()),
                        excerpt(&line)
                    ),
                },
                // It has until the deadline to exit.
                Some(Err(ChildError::ClosedOutput)) => continue,
                Some(Err(ChildError::Exited(status))) if status.code() == Some(0) => return Ok(None),
                Some(Err(ChildError::BadLine(BadLine::TooLong { max }))) => {
                    format!("printed a line of more than {max} bytes")
                }
                Some(Err(error)) => format!("failed ({error})"),
            };
            return Err(self.error(what));
        }
    }

    /// Returns a sentence that names the program, says `what` it did, and quotes the end of its standard error.
    pub(crate) fn error(&self, what: impl Display) -> String {
        let tail = log_tail(self.stderr.path(), 3);
        match tail.lines().map(|line| excerpt(line.as_bytes())).join(" | ") {
            tail if tail.is_empty() => format!("{} {what}", self.title),
            tail => format!("{} {what}; its standard error ends with: {tail}", self.title),
        }
    }
}
