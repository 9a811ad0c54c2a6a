//! The node agent: runs a node's program and commands as process trees, and applies faults to them.
//!
//! Tribunal starts one agent for each node and sends it [orders](wire) on a pipe. When the pipe closes, the agent kills
//! everything that it started and exits.
//!
//! ```text
//! agent                  takes orders; sees the machine's process ids
//! ├─ init                process 1 of the node's PID namespace; the kernel kills the namespace when it exits
//! ├─ keeper              one for each job; a subreaper, so daemons stay in its tree
//! │  └─ the program and its descendants
//! └─ keeper ─ disk server ─ keeper ─ the program of a job with a volatile disk
//! ```
//!
//! The PID, mount and IPC namespaces last as long as the agent. Pid files therefore stay valid across restarts and in
//! one-off commands. Where namespaces are not allowed, the keepers still find every descendant, but shared memory
//! segments can outlive the run.
//!
//! The same agent runs on an SSH host. There it also holds a [lease](wire::LEASE), and sends output and packets back.
//!
//! Not covered: processes that a program has another service start for it, such as systemd or a container engine.
//!
//! Each node's pids begin at a different number, so that temporary files named after a pid rarely collide. Reports show
//! the pids that `ps` shows outside. Clients, checks and Maelstrom nodes have a keeper but no namespaces.
//!
//! | Fault | What the agent does | Proof |
//! |---|---|---|
//! | `kill` | Stops every process, then kills them and the disk server, so that none sees another exit. | No process is left. |
//! | `pause` | Sends SIGSTOP until no new process appears. | Every thread is stopped. |
//! | `slow-process` | Stops and continues every process ten times per second. | They were stopped at least three times. |
//! | clock faults | Patches the time functions of every process (`vdso.rs`). | The patch is in place. |
//!
//! A disk server that only watches for triggers outlives a kill, and receives the mapped pages of the processes.
#![doc(hidden)]
#![expect(
    clippy::disallowed_methods,
    reason = "a process of its own, with real time and threads: it supervises other programs"
)]

mod assertions;
mod clocks;
mod job;
mod keeper;
mod listeners;
mod mirror;
mod mounts;
mod process;
mod remote;
mod root;
mod sandbox;
mod serve;
pub mod sockets;
mod stacks;
mod tree;
mod user;
mod vdso;
pub mod wire;

use std::ffi::OsString;
use std::io::{self, Write as _};
use std::os::unix::process::CommandExt as _;
use std::process::Command;

pub use assertions::AssertionInbox;
pub use job::Job;
pub use keeper::{CANNOT_EXECUTE, NOT_FOUND, keep};
pub use listeners::{Listener, ListenerScanner, SocketOwner};
pub use mirror::{Changes, Mirror};
pub use process::{Process, ProcessState, ThreadTimes};
pub use root::ImageOptions;
pub use serve::serve_embedded;
pub use stacks::Activity;
pub use tree::{Shape, Tree};
pub use vdso::{IS_POSSIBLE as CAN_SKEW_CLOCKS, Skew};

/// The first argument of a program that acts as the agent.
pub const VERB: &str = "__agent";

/// The running binary, even if its file has been replaced or deleted.
const OWN_EXECUTABLE: &str = "/proc/self/exe";

/// Exit code of a process of the agent that could not do its work.
const FAILED: u8 = 125;

/// Runs one of the agent's processes and returns its exit code. `words` are the arguments after [`VERB`].
///
/// The calling process must have no other threads, and must call this function whenever it is started with [`VERB`].
pub fn main(words: &[OsString]) -> u8 {
    // Tribunal notices a process that has exited, but not one that has lost a thread.
    std::panic::set_hook(Box::new(|panic| {
        let message = panic.to_string().replace('\n', " ");
        std::process::exit(exit_code(Err(io::Error::other(message))).into())
    }));
    let words: Vec<&str> = words.iter().filter_map(|word| word.to_str()).collect();
    let result = match words[..] {
        ["serve"] => serve::serve(sandbox::gain_namespace_privileges()),
        ["serve-open"] => serve::serve(Err(io::Error::other("the node is to have no namespaces"))),
        ["remote"] => remote::serve(),
        ["probe"] => sandbox::probe_support(),
        ["init"] => sandbox::run_init_process(),
        ["keep"] => keeper::run_job_keeper(),
        ["disk"] => keeper::serve_disk(),
        _ => Err(io::Error::other("the agent is started by Tribunal, not by hand")),
    };
    exit_code(result)
}

/// Prints the error, if there is one, and returns the exit code.
fn exit_code(result: io::Result<u8>) -> u8 {
    result.unwrap_or_else(|error| {
        // The exit code still shows the failure if the log cannot be written.
        let _ = writeln!(io::stderr(), "tribunal: {error}");
        FAILED
    })
}

/// Returns the command that starts another process of the agent.
fn agent_subcommand(name: &str) -> Command {
    let mut command = Command::new(OWN_EXECUTABLE);
    command.arg0("tribunal").args([VERB, name]);
    command
}

/// Returns a function that prefixes an error with the action that failed.
fn with_context<E: Into<io::Error>>(action: impl std::fmt::Display) -> impl FnOnce(E) -> io::Error {
    move |error| {
        let error = error.into();
        io::Error::new(error.kind(), format!("cannot {action}: {error}"))
    }
}
