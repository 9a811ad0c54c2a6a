//! Child processes: started through a trampoline, signalled and reaped.
//!
//! Every child gets the death signal SIGKILL from its parent *thread* (prctl(2)). So one thread, the spawner, starts
//! them all and lives as long as they may: neither a killed Tribunal nor a dropped [`Spawner`] leaves a child behind. A
//! pid is only signalled before it is reaped; until then the kernel does not reuse it.
//!
//! Each child leads its own process group. Signals reach the group and all descendants, and the rest of the group is
//! killed when its leader has exited. A daemon escapes from that, unless the child has a keeper
//! ([`Spawner::of_trees`]). The nodes of a cluster are not children of this kind: an agent runs them (`tribunal-agent`).

use std::ffi::OsString;
use std::fmt;
use std::fs::OpenOptions;
use std::io;
use std::os::unix::process::{CommandExt, ExitStatusExt};
use std::path::{Path, PathBuf};
use std::process::{self, Stdio};
use std::sync::{Once, mpsc};
use std::thread;
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
pub use tribunal_agent::{CANNOT_EXECUTE, NOT_FOUND};
use tribunal_agent::{Shape, Tree};
use tribunal_history::crash::Termination;

use super::error::WorldError;
pub use super::procfs::Process;

/// Returns the path of the running binary. It can be started at any time and is always the same program, even if the
/// file has been replaced or deleted, as by a build during a run.
pub fn own_executable() -> PathBuf {
    PathBuf::from("/proc/self/exe")
}

/// A program to start.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Launch {
    /// The program.
    pub program: PathBuf,
    /// Its arguments, without its name.
    pub arguments: Vec<OsString>,
    /// The file to which standard output and standard error are appended.
    pub log: PathBuf,
}

/// Options for starting a child, in addition to its [`Launch`].
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct SpawnOptions {
    /// The working directory; `None` for that of Tribunal.
    pub directory: Option<PathBuf>,
    /// True if its standard input and output are pipes to us, and only standard error goes to the log.
    pub is_piped: bool,
    /// True if processes that it leaves behind continue to run: a command may start a server.
    pub leaves_others: bool,
    /// The data directory and the directory with the control files, if the child has a volatile disk.
    pub disk: Option<(PathBuf, PathBuf)>,
}

/// The thread that starts all children. Dropping it kills those that still run.
#[derive(Debug)]
pub struct Spawner {
    requests: mpsc::Sender<SpawnRequest>,
    /// The file that identifies the host on the private network where the children start.
    host: Option<PathBuf>,
}

#[derive(Debug)]
struct SpawnRequest {
    launch: Launch,
    options: SpawnOptions,
    host: Option<PathBuf>,
    reply: mpsc::Sender<Result<Child, WorldError>>,
}

impl Spawner {
    /// Starts the thread. `trampoline` is the [helper](crate::helper).
    ///
    /// # Errors
    /// Returns an error if no thread can be created.
    pub fn new(trampoline: PathBuf) -> Result<Self, WorldError> {
        Self::start_thread(trampoline, false)
    }

    /// Like [`Spawner::new`], but each child is a keeper that runs the program. Signals then reach daemons too, and no
    /// descendant outlives the program or Tribunal. This needs the `tribunal` program as the helper, and does not apply
    /// to a child that leaves others or has a disk.
    ///
    /// # Errors
    /// Returns an error if no thread can be created.
    pub fn of_trees(trampoline: PathBuf) -> Result<Self, WorldError> {
        let has_keepers = crate::support::helper::is_tribunal(&trampoline);
        Self::start_thread(trampoline, has_keepers)
    }

    fn start_thread(trampoline: PathBuf, has_keepers: bool) -> Result<Self, WorldError> {
        // Every child inherits these, and may print them.
        static MARKED_VARIABLES: Once = Once::new();
        MARKED_VARIABLES.call_once(|| {
            for (name, value) in std::env::vars_os() {
                tribunal_secrets::mark_setting(&name.to_string_lossy(), &value.to_string_lossy());
            }
        });

        let (requests, inbox) = mpsc::channel::<SpawnRequest>();
        let program = trampoline.clone();
        thread::Builder::new()
            .name("tribunal-spawner".to_owned())
            .spawn(move || {
                for request in inbox {
                    let host = request.host.as_deref();
                    let child = spawn(&trampoline, host, &request.launch, &request.options, has_keepers);
                    // If the caller is gone, the child dies with this thread.
                    let _ = request.reply.send(child);
                }
            })
            .map_err(|source| WorldError::Spawn { program, source })?;
        Ok(Self { requests, host: None })
    }

    /// Returns a spawner with the same thread whose children start on the host that this file identifies.
    pub(crate) fn on_host(&self, host: Option<PathBuf>) -> Self {
        let requests = self.requests.clone();
        Self { requests, host }
    }

    /// Starts a child in its own process group, so that Ctrl-C on a terminal only reaches us. If the program cannot be
    /// executed, the child ends with [`CANNOT_EXECUTE`] or [`NOT_FOUND`].
    ///
    /// # Errors
    /// Returns an error if the log cannot be opened or no process can be created.
    pub fn start(&self, launch: Launch) -> Result<Child, WorldError> {
        self.start_in(launch, SpawnOptions::default())
    }

    /// Like [`Spawner::start`], with options.
    ///
    /// # Errors
    /// Returns the same errors as [`Spawner::start`].
    pub fn start_in(&self, launch: Launch, options: SpawnOptions) -> Result<Child, WorldError> {
        let (reply, replies) = mpsc::channel();
        let gone = |program| WorldError::Spawn {
            program,
            source: io::Error::other("the thread that starts children has ended"),
        };
        let program = launch.program.clone();
        self.requests
            .send(SpawnRequest {
                launch,
                options,
                host: self.host.clone(),
                reply,
            })
            .map_err(|_| gone(program.clone()))?;
        replies.recv().map_err(|_| gone(program))?
    }
}

fn spawn(
    trampoline: &Path,
    host: Option<&Path>,
    launch: &Launch,
    options: &SpawnOptions,
    has_keepers: bool,
) -> Result<Child, WorldError> {
    let open = || OpenOptions::new().create(true).append(true).open(&launch.log);
    let output = open().map_err(WorldError::file_error_mapper("open", &launch.log))?;
    let errors = output
        .try_clone()
        .map_err(WorldError::file_error_mapper("open", &launch.log))?;
    let disk = options.disk.as_ref();
    let mut command =
        crate::support::helper::base_command(trampoline, disk.map(|(data, control)| (&**data, &**control)));
    if let Some(ticket) = host {
        command.arg("--host").arg(ticket);
    }
    let shape = match (options.leaves_others, has_keepers && disk.is_none()) {
        (true, _) => Shape::OpenGroup,
        (false, true) => Shape::Kept,
        (false, false) => Shape::Group,
    };
    command
        .args((shape == Shape::Kept).then_some("--tree"))
        .arg("--")
        .arg(&launch.program)
        .args(&launch.arguments)
        .stdin(Stdio::null())
        .stdout(output)
        .stderr(errors)
        .process_group(0);
    if options.is_piped {
        command.stdin(Stdio::piped()).stdout(Stdio::piped());
    }
    if let Some(directory) = &options.directory {
        command.current_dir(directory);
    }
    // etcd also reads every setting from the environment; the user's own settings must not affect the nodes.
    for (name, _) in std::env::vars_os().filter(|(name, _)| name.as_encoded_bytes().starts_with(b"ETCD_")) {
        command.env_remove(name);
    }
    let child = command.spawn().map_err(|source| WorldError::Spawn {
        program: trampoline.to_owned(),
        source,
    })?;
    let child = Tree::new(child, shape).map(Child);
    child.map_err(|source| WorldError::Spawn {
        program: launch.program.clone(),
        source,
    })
}

/// A child process, and its exit status once it is reaped.
#[derive(Debug)]
pub struct Child(Tree);

impl Child {
    /// Returns the process, which may have ended. It is the keeper, if the child has one.
    pub fn process(&self) -> Process {
        self.0.root()
    }

    /// Reaps the child if it has ended, and returns its exit status.
    pub fn poll(&mut self) -> Option<ExitStatus> {
        self.0.poll().map(ExitStatus)
    }

    /// Returns whether every thread of the program and of its descendants is stopped.
    pub fn is_stopped(&self) -> bool {
        let states = self.0.states();
        !states.is_empty() && states.iter().all(|state| state.stopped_threads == state.threads)
    }

    /// Returns our ends of its standard input and output, if it was started with pipes and they have not been taken
    /// yet.
    pub(crate) fn take_pipes(&mut self) -> Option<(process::ChildStdin, process::ChildStdout)> {
        let (input, output) = self.0.take_pipes();
        input.zip(output)
    }

    /// Kills the child and its descendants, and waits a moment to reap the child.
    pub fn kill_and_reap(&mut self) {
        // A child that has been reaped, or has changed its user, cannot be killed.
        let is_killed = self.signal(Signal::SIGKILL).is_ok();
        let deadline = Instant::now() + Duration::from_secs(2);
        while self.poll().is_none() && is_killed && Instant::now() < deadline {
            thread::sleep(Duration::from_millis(1));
        }
    }

    /// Signals the child and its descendants, unless the child has been reaped; a signal to a zombie has no effect.
    ///
    /// # Errors
    /// Returns an error if it has been reaped, or if it has changed its user.
    pub fn signal(&mut self, signal: Signal) -> Result<(), WorldError> {
        let pid = self.process().pid;
        let failed = |reason: String| WorldError::Signal {
            signal: signal.as_str(),
            pid,
            reason,
        };
        if let Some(status) = self.0.status().map(ExitStatus) {
            return Err(failed(format!("it has ended: {status}")));
        }
        self.0.signal(signal).map_err(|error| failed(error.to_string()))
    }
}

/// The exit status of a child.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct ExitStatus(process::ExitStatus);

impl ExitStatus {
    /// Converts a status of wait(2).
    pub(crate) fn from_raw(status: i32) -> Self {
        Self(process::ExitStatus::from_raw(status))
    }

    /// Returns the signal that ended it, if any.
    pub fn signal(self) -> Option<i32> {
        self.0.signal()
    }

    pub(crate) fn termination(self) -> Termination {
        let ending = self
            .code()
            .map(Termination::Code)
            .or(self.signal().map(Termination::Signal));
        ending.unwrap_or(Termination::Unknown)
    }

    /// Returns its exit code, if it exited.
    pub fn code(self) -> Option<i32> {
        self.0.code()
    }
}

impl fmt::Display for ExitStatus {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match (self.code(), self.signal()) {
            (Some(code), _) => write!(f, "exit status {code}"),
            (None, Some(signal)) => write!(f, "killed by signal {signal}"),
            (None, None) => write!(f, "{}", self.0),
        }
    }
}
