//! Runs a user's model, generator or check as a child process that exchanges JSON lines.
//!
//! The program is not trusted to behave. It may crash, hang, stop reading or flood its output, and each of these becomes
//! an error that quotes the end of its standard error. It is killed when the [`UserProgram`] is dropped, and by the
//! kernel if Tribunal dies.
#![expect(clippy::disallowed_methods, reason = "child processes run in real time")]

use std::ffi::OsString;
use std::fmt::Display;
use std::io::{BufRead as _, BufReader, Read as _, Write as _};
use std::path::Path;
use std::sync::mpsc::{self, Receiver, RecvTimeoutError, Sender};
use std::thread;
use std::time::{Duration, Instant};

use itertools::Itertools as _;
use serde::de::DeserializeOwned;
use tempfile::NamedTempFile;
use tribunal_maelstrom::{LINE_BYTES_MAX, excerpt};
use tribunal_world_process::{Child, Launch, Spawner, Surroundings, helper, log_tail};

/// Maximum size of a program's standard error.
const STDERR_BYTES_MAX: u64 = 64 << 20;

/// Number of output lines that are read ahead. A program that prints more blocks until they are consumed.
const LINES_AHEAD: usize = 16;

/// Interval at which a silent program is inspected.
const POLL_INTERVAL: Duration = Duration::from_millis(20);

/// A running program. Its errors are complete sentences for a report.
pub struct UserProgram {
    /// Its role and its command, such as "the check `python3 check.py`".
    title: String,
    child: Child,
    input: Option<Sender<Vec<u8>>>,
    lines: Receiver<Vec<u8>>,
    stderr: NamedTempFile,
    /// The child lives only as long as this.
    _spawner: Spawner,
}

impl UserProgram {
    /// Starts `command` in `directory`. `role` is what errors call it, such as "check".
    pub fn start(role: &str, command: &[OsString], directory: &Path) -> Result<Self, String> {
        let title = format!("the {role} `{}`", command.iter().map(|word| word.display()).join(" "));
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
        let options = Surroundings {
            directory: Some(directory.to_owned()),
            is_piped: true,
            ..Surroundings::default()
        };
        let spawner = Spawner::of_trees(helper::path()).map_err(|error| cannot_start(&error))?;
        let mut child = spawner
            .start_in(launch, options)
            .map_err(|error| cannot_start(&error))?;
        let (mut stdin, stdout) = child.take_pipes().expect("the child was started with pipes");

        // Both threads end when the child's end of their pipe closes.
        let (input, chunks) = mpsc::channel::<Vec<u8>>();
        thread::spawn(move || chunks.iter().try_for_each(|chunk| stdin.write_all(&chunk)));
        let (output, lines) = mpsc::sync_channel(LINES_AHEAD);
        thread::spawn(move || {
            let mut stdout = BufReader::new(stdout);
            loop {
                let mut line = Vec::new();
                let read = (&mut stdout)
                    .take(LINE_BYTES_MAX as u64 + 1)
                    .read_until(b'\n', &mut line);
                if !matches!(read, Ok(1..)) || output.send(line).is_err() {
                    return;
                }
            }
        });
        Ok(Self {
            title,
            child,
            input: Some(input),
            lines,
            stderr,
            _spawner: spawner,
        })
    }

    /// Queues bytes for its standard input. It never blocks.
    pub fn send(&self, bytes: Vec<u8>) {
        if let Some(input) = &self.input {
            // If the program has stopped reading, the next read reports why.
            let _ = input.send(bytes);
        }
    }

    /// Closes its standard input after everything that was sent.
    pub fn close_input(&mut self) {
        self.input = None;
    }

    /// Returns the next line of its output, or `None` once it has closed its output and exited 0. Skips blank lines.
    pub fn read<T: DeserializeOwned>(&mut self, deadline: Instant) -> Result<Option<T>, String> {
        loop {
            if Instant::now() >= deadline {
                return Err(self.error("did not respond in time"));
            }
            match self.lines.recv_timeout(POLL_INTERVAL) {
                Ok(line) if line.len() > LINE_BYTES_MAX => {
                    return Err(self.error(format_args!("printed a line of more than {LINE_BYTES_MAX} bytes")));
                }
                Ok(line) if line.trim_ascii().is_empty() => {}
                Ok(line) => {
                    let invalid =
                        |error| self.error(format_args!("printed an invalid line ({error}): {}", excerpt(&line)));
                    return serde_json::from_slice(&line).map(Some).map_err(invalid);
                }
                Err(silence) => {
                    let size = self.stderr.as_file().metadata().map_or(0, |metadata| metadata.len());
                    if size > STDERR_BYTES_MAX {
                        return Err(self.error(format_args!(
                            "wrote more than {STDERR_BYTES_MAX} bytes to standard error"
                        )));
                    }
                    // Reaping it also kills its descendants, which may hold the pipe open.
                    match (self.child.poll(), silence) {
                        (Some(exit), RecvTimeoutError::Disconnected) if exit.code() == Some(0) => return Ok(None),
                        (Some(exit), RecvTimeoutError::Disconnected) => {
                            return Err(self.error(format_args!("failed ({exit})")));
                        }
                        (None, RecvTimeoutError::Disconnected) => thread::sleep(Duration::from_millis(1)),
                        (_, RecvTimeoutError::Timeout) => {}
                    }
                }
            }
        }
    }

    /// Returns a sentence that names the program, says `what` it did, and quotes the end of its standard error.
    pub fn error(&self, what: impl Display) -> String {
        let tail = log_tail(self.stderr.path(), 3);
        match tail.lines().map(|line| excerpt(line.as_bytes())).join(" | ") {
            tail if tail.is_empty() => format!("{} {what}", self.title),
            tail => format!("{} {what}; its standard error ends with: {tail}", self.title),
        }
    }
}

impl Drop for UserProgram {
    fn drop(&mut self) {
        self.child.kill_and_reap();
    }
}
