//! The keeper: the parent of one program, and of every orphan that the program leaves.
//!
//! A keeper is a subreaper (prctl(2), `PR_SET_CHILD_SUBREAPER`), so a daemon stays its descendant. It kills all of its
//! descendants when the program exits, when its own parent dies, and on [`SWEEP`]. It exits like the program did, but
//! only when no descendant is left.
//!
//! An exit status therefore does not show whether the program ended, or the keeper or the disk server above it. So each
//! of these two writes a receipt once the program has ended, to a pipe that the agent passes as its standard input.

use std::ffi::OsString;
use std::fs::File;
use std::io::{self, Read as _, Write as _};
use std::os::fd::AsFd;
use std::os::unix::net::UnixStream;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::Path;
use std::process::{self, Command, ExitStatus};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use nix::errno::Errno;
use nix::sys::prctl::{set_child_subreaper, set_dumpable, set_pdeathsig};
use nix::sys::signal::Signal;
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};
use nix::unistd::{Pid, dup2_stdin, dup2_stdout, getppid};
use serde::{Deserialize, Serialize};
use signal_hook::consts::{SIGCHLD, SIGHUP, SIGINT, SIGTERM};
use tribunal_disk::Control;

use crate::job::Job;
use crate::process::Process;
use crate::user::{self, UidGid};
use crate::{FAILED, OWN_EXECUTABLE, agent_subcommand, exit_code, mounts, root, with_context};

/// Exit code if the program exists but cannot be executed, as in a shell.
pub const CANNOT_EXECUTE: u8 = 126;

/// Exit code if the program does not exist, as in a shell.
pub const NOT_FOUND: u8 = 127;

/// The signal that makes a keeper kill its descendants.
pub(crate) const SWEEP: Signal = Signal::SIGUSR1;

/// The receipt of the keeper that is the program's parent.
pub(crate) const KEEPER_RECEIPT: u8 = b'k';

/// The receipt of the disk server.
pub(crate) const DISK_RECEIPT: u8 = b'd';

/// The environment variable with a keeper's [`KeeperTask`]. On the command line it would make `pgrep -f` in a user's
/// command find the keeper in place of the program.
const VARIABLE: &str = "TRIBUNAL_AGENT_ASSIGNMENT";

/// Interval between rounds of killing while descendants are left.
const SWEEP_INTERVAL: Duration = Duration::from_millis(10);

/// The work of a keeper or a disk server.
#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct KeeperTask {
    pub(crate) job: Job,
    /// True for a node's program, which may exit with 0 and leave a daemon to do the work.
    pub(crate) is_node: bool,
    /// The user's real ids, if the agent appears as root in a user namespace.
    pub(crate) real_ids: Option<UidGid>,
    /// The pid of the process that starts this one.
    pub(crate) parent: u32,
    /// For a command, the pid of the process that serves the node's volatile disk, as the keeper sees it.
    pub(crate) disk_server: Option<u32>,
}

impl KeeperTask {
    /// Returns the command that starts a process of the agent with this task.
    pub(crate) fn into_command(mut self, name: &str) -> io::Result<Command> {
        self.parent = process::id();
        let bytes = postcard::to_vec(&self).map_err(io::Error::other)?;
        let mut command = agent_subcommand(name);
        command.env(VARIABLE, hex::encode(bytes));
        Ok(command)
    }

    fn from_env() -> io::Result<Self> {
        let text = std::env::var(VARIABLE).map_err(io::Error::other)?;
        postcard::from_bytes(&hex::decode(text).map_err(io::Error::other)?).map_err(io::Error::other)
    }
}

/// Runs a program as its keeper, and returns the exit code. If a signal ended the program, it ends this process too.
/// `parent` is the pid of the process that started this one.
pub fn keep(parent: u32, words: &[OsString]) -> u8 {
    exit_code(supervise_command(parent, command_from_argv(words), LeftoverPolicy::Killed).map(propagate_exit_status))
}

/// Runs the keeper of a job.
pub(crate) fn run_job_keeper() -> io::Result<u8> {
    let task = KeeperTask::from_env()?;
    let job = &task.job;
    let parent = task.parent;
    if let Some(server) = task.disk_server {
        mounts::join_disk_namespace(server, job).map_err(with_context("enter the node's volatile disk"))?;
    }
    root::prepare_image(job)?;
    if task.is_node || job.user.is_some() {
        user::chown_data_directory(job, task.is_node)?;
    }
    if job.disk_control.is_some() {
        return supervise_command(parent, task.into_command("disk")?, LeftoverPolicy::Killed)
            .map(propagate_exit_status);
    }
    let receipts = io::stdin().as_fd().try_clone_to_owned()?;
    let mut command = command_from_argv(&job.words);
    command.stdin(File::open("/dev/null")?);
    mounts::protect_directory(job)?;
    mounts::mount_data(job)?;
    if let Some(image) = &job.image {
        root::enter_image(Path::new(image), job)?;
        command.env_clear();
    }
    user::switch_user(job, task.real_ids, &mut command)?;
    // After the mounts, which may cover the directory.
    if let Some(directory) = job.image_options.working_directory.as_ref().or(job.directory.as_ref()) {
        std::env::set_current_dir(directory).map_err(with_context(format_args!("enter {directory:?}")))?;
    }
    command.env_remove(VARIABLE).envs(job.variables.iter().cloned());
    let leftovers = match (task.is_node, job.leaves_others) {
        (true, _) => LeftoverPolicy::Awaited,
        (false, true) => LeftoverPolicy::Released,
        (false, false) => LeftoverPolicy::Killed,
    };
    let status = supervise_command(parent, command, leftovers)?;
    write_receipt(receipts, KEEPER_RECEIPT);
    Ok(propagate_exit_status(status))
}

/// Serves a job's volatile disk for as long as the job's second keeper runs.
pub(crate) fn serve_disk() -> io::Result<u8> {
    let mut task = KeeperTask::from_env()?;
    let (Some(data), Some(control)) = (task.job.data.clone(), task.job.disk_control.take()) else {
        return Err(io::Error::other("a volatile disk needs a data directory"));
    };
    set_pdeathsig(Signal::SIGKILL)?;
    let mut keeper = task.into_command("keep")?;
    let status = tribunal_disk::run(Path::new(&data), Control::new(control), &mut keeper).map_err(io::Error::other)?;
    write_receipt(io::stdin(), DISK_RECEIPT);
    Ok(propagate_exit_status(status))
}

fn write_receipt(pipe: impl AsFd, receipt: u8) {
    // Only a node's program has the pipe, and only while its agent lives.
    let _ = nix::unistd::write(pipe, &[receipt]);
}

/// What happens to the processes that are left when the program exits.
#[derive(Clone, Copy, PartialEq, Eq)]
enum LeftoverPolicy {
    Killed,
    /// If the program exited with 0, they take its place.
    Awaited,
    /// They go to the agent.
    Released,
}

fn command_from_argv(words: &[OsString]) -> Command {
    let name = words.first().cloned().unwrap_or_default();
    let mut command = Command::new(&name);
    command.args(words.iter().skip(1));
    if name == OWN_EXECUTABLE {
        // Otherwise process lists would show nodes under the name of a link in /proc.
        command.arg0("tribunal");
    }
    command
}

fn supervise_command(parent: u32, mut command: Command, leftovers: LeftoverPolicy) -> io::Result<ExitStatus> {
    let (mut wakeups, is_swept) = watch_signals()?;
    set_child_subreaper(true).map_err(with_context("become a subreaper"))?;
    set_pdeathsig(SWEEP).map_err(with_context("request a death signal"))?;
    // A parent outside of the PID namespace has the pid 0. Its death ends the whole namespace.
    if ![0, parent].contains(&getppid().as_raw().cast_unsigned()) {
        return Err(io::Error::other("the parent process has exited"));
    }
    let own = Process::with_pid(process::id()).map_err(with_context("read /proc"))?;
    // A script that signals its own group must not reach the keeper.
    let main = match command.process_group(0).spawn() {
        Ok(child) => Pid::from_raw(child.id().cast_signed()),
        Err(error) => {
            // The exit code still shows the failure if the log cannot be written.
            let _ = writeln!(
                io::stderr(),
                "tribunal: cannot execute {:?}: {error}",
                command.get_program()
            );
            let is_missing = error.kind() == io::ErrorKind::NotFound;
            return Ok(status_from_code(if is_missing { NOT_FOUND } else { CANNOT_EXECUTE }));
        }
    };
    // The other side of a pipe must notice when the program closes it.
    if let Ok(null) = File::options().read(true).write(true).open("/dev/null") {
        dup2_stdin(&null).and_then(|()| dup2_stdout(&null))?;
    }

    let mut status = None;
    let mut is_daemon = false;
    loop {
        let (pid, ended) = match waitpid(None, Some(WaitPidFlag::WNOHANG)) {
            Ok(WaitStatus::Exited(pid, code)) => (pid, ExitStatus::from_raw(code << 8)),
            Ok(WaitStatus::Signaled(pid, signal, _)) => (pid, ExitStatus::from_raw(signal as i32)),
            Ok(WaitStatus::StillAlive) => {
                if is_swept.load(Ordering::SeqCst) || status.is_some() && !is_daemon {
                    let killed = own.descendants().into_iter().map(|one| one.signal(Signal::SIGKILL));
                    // Processes that changed their user, as with sudo, cannot be killed and are not waited for.
                    if killed.map(|killed| killed.is_err()).reduce(|all, one| all && one) == Some(true) {
                        break;
                    }
                    wakeups.set_read_timeout(Some(SWEEP_INTERVAL))?;
                }
                // A signal and a timeout both mean that the children must be checked again.
                let _ = wakeups.read(&mut [0; 64]);
                continue;
            }
            Err(Errno::ECHILD) => break,
            _ => continue,
        };
        if pid == main && status.is_none() {
            status = Some(ended);
            is_daemon = leftovers == LeftoverPolicy::Awaited && ended.success();
            if leftovers == LeftoverPolicy::Released {
                break;
            }
        } else if is_daemon {
            status = Some(ended);
        }
    }
    Ok(status.unwrap_or(status_from_code(FAILED)))
}

fn status_from_code(code: u8) -> ExitStatus {
    ExitStatus::from_raw(i32::from(code) << 8)
}

/// Returns a socket that becomes readable on SIGCHLD and [`SWEEP`], and a flag that the latter sets.
fn watch_signals() -> io::Result<(UnixStream, Arc<AtomicBool>)> {
    let (wakeups, waker) = UnixStream::pair()?;
    let is_swept = Arc::new(AtomicBool::new(false));
    signal_hook::flag::register(SWEEP as i32, Arc::clone(&is_swept))?;
    // The last three are meant for the program. It inherits ignored signals, but not handlers.
    for signal in [SWEEP as i32, SIGCHLD, SIGTERM, SIGINT, SIGHUP] {
        signal_hook::low_level::pipe::register(signal, waker.try_clone()?)?;
    }
    Ok((wakeups, is_swept))
}

/// Returns the exit code of a program, or ends this process by the signal that ended the program.
fn propagate_exit_status(status: ExitStatus) -> u8 {
    let Some(signal) = status.signal() else {
        return status.code().map_or(FAILED, |code| code as u8);
    };
    // A core dump of this process would replace the program's.
    let _ = set_dumpable(false);
    // If the signal does not end this process, the exit code of a shell stands for it.
    let _ = signal_hook::low_level::emulate_default_handler(signal);
    128 + signal as u8
}
