//! Runs the commands of a system file: its build, its `init` and `setup` steps, its probes and its faults.

use std::ffi::OsString;
use std::io;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock};
use std::time::Duration;

use tokio::io::AsyncReadExt as _;
use tokio::net::unix::pipe;
use tribunal_history::NodeId;

use super::launcher::Launcher;
use super::log_summary::log_summary;
use crate::hosts::host::{CommandLimits, CommandOutput};
use crate::support::children::{Child, ExitStatus, Launch, NOT_FOUND, SpawnOptions, Spawner};
use crate::support::error::WorldError;
use crate::support::harness::Harness;
use crate::support::log_tail::log_tail;
use crate::system::file::SystemFile;
use crate::system::layout::{Layout, make_directory};
use crate::system::template::{Template, Values};

/// Maximum size of a command's output, in bytes. It has room for a page of metrics.
const OUTPUT_MAX: usize = 4 << 20;

/// Interval between checks whether a command without output has exited.
const EXIT_POLL_INTERVAL: Duration = Duration::from_millis(10);

/// The failure of a command.
#[derive(Debug, thiserror::Error)]
pub(crate) enum CommandError {
    #[error(transparent)]
    Start(#[from] WorldError),
    #[error(transparent)]
    Pipe(#[from] io::Error),
    #[error("{program:?} failed with {status}: {output}")]
    Failed {
        program: String,
        status: ExitStatus,
        output: String,
    },
    #[error("{program:?} timed out after {timeout:?}; see [timeouts]")]
    TimedOut { program: String, timeout: Duration },
    #[error("{program:?} printed {} MiB or more, which is the limit", .limit >> 20)]
    TooLong { program: String, limit: usize },
}

/// One run of a command.
pub(crate) struct Invocation<'a> {
    pub(super) file: &'a SystemFile,
    pub(super) command: &'a Template,
    pub(crate) values: Values,
    /// The node on which it runs. Without one, it runs on this machine.
    pub(super) node: Option<NodeId>,
    pub(super) log: PathBuf,
    pub(crate) limits: CommandLimits,
    /// True if processes that it leaves behind continue to run.
    pub(crate) leaves_others: bool,
    /// True if it undoes a fault.
    pub(crate) is_cleanup: bool,
}

/// A failure that waiting cannot fix, such as a missing program.
#[derive(Clone, Debug)]
pub(crate) struct FatalError {
    pub(crate) node: NodeId,
    pub(crate) reason: String,
    pub(crate) log: PathBuf,
}

impl From<FatalError> for WorldError {
    fn from(FatalError { node, reason, log }: FatalError) -> Self {
        Self::DiedAtStart {
            node,
            status: reason,
            tail: log_summary(&log),
            log,
        }
    }
}

/// Runs commands on the nodes' hosts or on this machine.
#[derive(Debug)]
pub(crate) struct CommandRunner {
    pub(crate) launcher: Arc<Launcher>,
    /// Starts the commands that belong to no started node.
    spawner: Arc<Spawner>,
    /// The first fatal error of a command or a client. It ends the start of the cluster early.
    pub(crate) fatal: OnceLock<FatalError>,
    ignores_fatal_errors: AtomicBool,
}

impl CommandRunner {
    pub(crate) fn new(launcher: Arc<Launcher>, spawner: Arc<Spawner>) -> Self {
        Self {
            launcher,
            spawner,
            fatal: OnceLock::new(),
            ignores_fatal_errors: AtomicBool::new(false),
        }
    }

    pub(crate) fn layout(&self) -> &Layout {
        &self.launcher.layout
    }

    /// Returns the usual invocation of a command on a node.
    pub(crate) fn invocation_on_node<'a>(
        &self,
        file: &'a SystemFile,
        command: &'a Template,
        node: NodeId,
        timeout: Duration,
    ) -> Invocation<'a> {
        Invocation {
            file,
            command,
            values: self.launcher.placeholder_values(file, node),
            node: Some(node),
            log: self.layout().command_log(node),
            limits: CommandLimits {
                within: timeout,
                output_max: OUTPUT_MAX,
            },
            leaves_others: false,
            is_cleanup: false,
        }
    }

    /// Runs a command whose output does not matter.
    pub(crate) async fn run_for_effect(&self, call: Invocation<'_>) -> Result<(), CommandError> {
        match self.run(call).await {
            Ok(_) | Err(CommandError::TooLong { .. }) => Ok(()),
            Err(error) => Err(error),
        }
    }

    /// Runs a command to its end, and returns its whole output.
    pub(crate) async fn run(&self, call: Invocation<'_>) -> Result<String, CommandError> {
        // The command that undoes a fault must run even after a conflict.
        if !call.is_cleanup {
            self.launcher.ports.check_all().await?;
        }

        let program = call.command.program().to_owned();
        let words = call.command.render(&call.values);
        let output = match call.node.filter(|_| !self.layout().config.system.is_running()) {
            Some(node) => {
                let job = self.launcher.build_job(call.file, node, words, call.log.clone());
                let job = if call.leaves_others { job.leaves_others() } else { job };
                self.launcher.host(node).run(job, call.limits).await?
            }
            None => self.run_locally(&call, words).await?,
        };
        let printed = String::from_utf8_lossy(&output.stdout).trim().to_owned();
        let status = match output.ending {
            Some(status) if status.code() == Some(0) => {
                let limit = call.limits.output_max;
                return match output.stdout.len() < limit {
                    true => Ok(printed),
                    false => Err(CommandError::TooLong { program, limit }),
                };
            }
            Some(status) => status,
            None => {
                return Err(CommandError::TimedOut {
                    program,
                    timeout: call.limits.within,
                });
            }
        };
        let logged = log_tail(&call.log, 1);
        let output = tribunal_maelstrom::excerpt(if logged.is_empty() { printed } else { logged }.as_bytes());
        let error = CommandError::Failed {
            program,
            status,
            output,
        };
        if let Some(node) = call.node.filter(|_| status.code() == Some(NOT_FOUND.into())) {
            self.set_fatal(node, &error, self.layout().command_log(node));
        }
        Err(error)
    }

    /// Makes no error fatal until the result is dropped. A probe that the run needs fails again afterward.
    pub(crate) fn ignore_fatal_errors(&self) -> impl Sized {
        self.ignores_fatal_errors.store(true, Ordering::SeqCst);
        std::mem::DropGuard::new(&self.ignores_fatal_errors, |flag| flag.store(false, Ordering::SeqCst))
    }

    pub(crate) fn set_fatal(&self, node: NodeId, error: &impl ToString, log: PathBuf) {
        if self.ignores_fatal_errors.load(Ordering::SeqCst) {
            return;
        }
        self.fatal.get_or_init(|| FatalError {
            node,
            reason: error.to_string(),
            log,
        });
    }

    /// Runs a command on this machine, outside of any node. What it leaves running, such as a server that it restarted,
    /// is the user's.
    async fn run_locally(&self, call: &Invocation<'_>, words: Vec<OsString>) -> Result<CommandOutput, CommandError> {
        let options = SpawnOptions {
            directory: Some(call.file.folder.clone()),
            is_piped: true,
            leaves_others: call.leaves_others,
            disk: None,
        };
        let child = self.spawner.start_in(launch_from_argv(words, &call.log), options)?;
        let mut child = std::mem::DropGuard::new(child, |mut child| {
            child.kill_and_reap();
        });
        let (input, output) = child.take_pipes().ok_or_else(|| io::Error::other("it has no pipes"))?;
        drop(input);
        let output = pipe::Receiver::from_owned_fd(output.into())?;
        let mut stdout = Vec::new();
        let exited = read_to_end(&mut child, output, call.limits.output_max, &mut stdout);
        let ending = tokio::time::timeout(call.limits.within, exited).await.ok();
        Ok(CommandOutput { ending, stdout })
    }

    /// Runs the system's build command, if its file has one.
    pub(crate) async fn run_build_command(&self) -> Result<(), WorldError> {
        for file in self.layout().system_files() {
            if let Some(build) = &file.build {
                self.build(file, build).await?;
            }
        }
        Ok(())
    }

    async fn build(&self, file: &SystemFile, build: &Template) -> Result<(), WorldError> {
        let layout = self.layout();
        make_directory(&layout.config.run_dir)?;
        let log = layout.config.run_dir.join("build.log");
        Harness::current().record_start_step(format_args!("`build`; its output is in {}", log.display()));
        let call = Invocation {
            values: Values::of_endpoint(NodeId(1), &file.folder, ""),
            node: None,
            log: log.clone(),
            ..self.invocation_on_node(file, build, NodeId(1), file.timeouts.build)
        };
        self.run_for_effect(call).await.map_err(|error| WorldError::Build {
            reason: error.to_string(),
            tail: log_tail(&log, 15),
            log,
        })
    }

    /// Prepares the empty data directory of a node: writes its files and runs `init`. No volatile disk is mounted yet,
    /// so all of it is durable.
    pub(crate) async fn prepare_node(&self, file: &SystemFile, node: NodeId) -> Result<(), WorldError> {
        self.launcher.ports.claim(node)?;

        let layout = self.layout();
        layout.make_directories(node)?;
        self.launcher
            .write_files(file, node, &self.launcher.placeholder_values(file, node))?;
        for step in &layout.roles.role_of(node).init {
            self.run_step(file, "init", step, node).await?;
        }
        Ok(())
    }

    /// Runs a command of the key `init` or `setup`.
    pub(crate) async fn run_step(
        &self,
        file: &SystemFile,
        key: &str,
        step: &Template,
        node: NodeId,
    ) -> Result<(), WorldError> {
        let log = self.layout().directory(node).join(format!("{key}.log"));
        Harness::current().record_start_step(format_args!("`{key}` on {node} ({})", step.program()));
        let mut call = self.invocation_on_node(file, step, node, self.layout().config.start_timeout);
        call.log.clone_from(&log);
        let reason = self
            .run_for_effect(call)
            .await
            .err()
            .map(|error| format!("`{key}`: {error}"));
        reason.map_or(Ok(()), |reason| Err(FatalError { node, reason, log }.into()))
    }
}

/// Returns the launch of a command line.
pub(crate) fn launch_from_argv(words: Vec<OsString>, log: &Path) -> Launch {
    let mut words = words.into_iter();
    Launch {
        program: words.next().unwrap_or_default().into(),
        arguments: words.collect(),
        log: log.to_owned(),
    }
}

/// Reads the output of a command until the command exits. Processes that it leaves behind may keep the pipe open
/// forever.
async fn read_to_end(
    child: &mut Child,
    mut output: pipe::Receiver,
    output_max: usize,
    printed: &mut Vec<u8>,
) -> ExitStatus {
    let mut buffer = vec![0; 1 << 14];
    let mut status = None;
    loop {
        let read = tokio::time::timeout(EXIT_POLL_INTERVAL, output.read(&mut buffer)).await;
        if let Ok(Ok(length @ 1..)) = read {
            let room = output_max.saturating_sub(printed.len());
            printed.extend_from_slice(&buffer[..length.min(room)]);
            continue;
        }
        // All output from before its exit has been read.
        if let Some(status) = status {
            return status;
        }
        status = child.poll();
        if status.is_none() && read.is_ok() {
            tokio::time::sleep(EXIT_POLL_INTERVAL).await;
        }
    }
}
