//! `tribunal __child --parent PID [--disk FOLDER --disk-control FOLDER] -- PROGRAM ARGUMENTS…`: starts every child
//! process of Tribunal.
//!
//! It requests SIGKILL at the death of the thread that started it (prctl(2), `PR_SET_PDEATHSIG`), then becomes the
//! program. The setting survives `exec`, except into a program with set-user-id or capabilities. Doing this between
//! `fork` and `exec` in the parent would need `unsafe`; a program of its own needs none.
//!
//! The parent may die before the request is made. This process then has another parent already, detects that, and
//! exits. If the program cannot be executed, the exit status is that of a shell.
//!
//! With `--disk` it keeps running, serves the program a disk of its own (`tribunal-disk`), and exits like the program.
//! With `--tree` it keeps running as the program's keeper (`tribunal-agent`), so that no descendant outlives the program.

use std::ffi::OsString;
use std::io;
use std::os::unix::process::{CommandExt as _, ExitStatusExt as _};
use std::path::{Path, PathBuf};
use std::process::Command;

use clap::Args;
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::Signal;
use nix::unistd::getppid;
use tribunal_disk::{Control, DiskError};

use tribunal_world_process::{CANNOT_EXECUTE, NOT_FOUND, own_executable};

/// Exit code if the parent is gone or the system refuses the death signal: the harness could not start a child.
const NO_PARENT: u8 = 4;

/// Exit code if the program cannot get a disk of its own.
const NO_DISK: u8 = 125;

/// Arguments of `tribunal __child`.
#[derive(Clone, Debug, Args)]
pub(crate) struct ChildArgs {
    /// Process that starts this one
    #[arg(long, value_name = "PID")]
    parent: i32,
    /// Ticket of the host of a private network on which the program runs
    #[arg(long, value_name = "FILE")]
    host: Option<PathBuf>,
    /// Folder that the program sees as a disk which loses unsynced writes when it is killed
    #[arg(long, value_name = "FOLDER", requires = "disk_control")]
    disk: Option<PathBuf>,
    /// Folder with the control files of that disk
    #[arg(long, value_name = "FOLDER")]
    disk_control: Option<PathBuf>,
    /// Kill all descendants of the program when it exits
    #[arg(long, conflicts_with = "disk")]
    tree: bool,
    /// Program to execute, with its arguments
    #[arg(last = true, required = true, value_name = "PROGRAM")]
    program: Vec<OsString>,
}

/// Runs the program. Returns if it did not start, or, with a disk of its own, when it has ended.
pub(crate) fn run(args: ChildArgs) -> u8 {
    let (code, message) = match die_with_parent(&args) {
        Err(failed) => failed,
        Ok(()) if args.tree => return tribunal_agent::keep(args.parent.cast_unsigned(), &args.program),
        Ok(()) => match (&args.disk, &args.disk_control) {
            (Some(disk), Some(control)) => match serve_disk(disk, control, &args.program) {
                Ok(code) => return code,
                Err(error) => (NO_DISK, error.to_string()),
            },
            _ => exec_program(&args),
        },
    };
    say!("tribunal __child: {message}");
    code
}

/// Makes this process end with the one that started it.
fn die_with_parent(args: &ChildArgs) -> Result<(), (u8, String)> {
    // This comes first, because joining a user namespace clears the death signal.
    if let Some(ticket) = &args.host {
        tribunal_switch::enter(ticket).map_err(|error| (NO_PARENT, error.to_string()))?;
    }
    if let Err(errno) = set_pdeathsig(Signal::SIGKILL) {
        return Err((NO_PARENT, format!("the system refuses a death signal: {errno}")));
    }
    let parent = args.parent;
    let now = getppid().as_raw();
    if now != parent {
        return Err((
            NO_PARENT,
            format!("the parent is process {now} and not {parent}: it died meanwhile"),
        ));
    }
    Ok(())
}

/// Runs the program as a child process that dies with this one.
/// Returns its exit status, or that of a shell if a signal ended it.
fn serve_disk(disk: &Path, control: &Path, program: &[OsString]) -> Result<u8, DiskError> {
    let mut child = Command::new(own_executable());
    child
        .arg0("tribunal")
        .args(["__child", "--parent", &std::process::id().to_string(), "--"])
        .args(program);
    let ended = tribunal_disk::run(disk, Control::new(control), &mut child)?;
    let code = ended.code().or_else(|| ended.signal().map(|signal| 128 + signal));
    Ok(code.and_then(|code| u8::try_from(code).ok()).unwrap_or(NO_PARENT))
}

fn exec_program(args: &ChildArgs) -> (u8, String) {
    let (program, arguments) = args.program.split_first().expect("clap requires one");
    let mut command = Command::new(program);
    command.args(arguments);
    if Path::new(program) == own_executable() {
        // Otherwise process lists would show nodes under the name of a link in /proc.
        command.arg0("tribunal");
    }
    let error = command.exec();
    let code = match error.kind() {
        io::ErrorKind::NotFound => NOT_FOUND,
        _ => CANNOT_EXECUTE,
    };
    (code, format!("cannot execute {program:?}: {error}"))
}
