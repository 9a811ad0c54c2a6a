//! The namespaces of a node, and the thread that starts processes in them.
//!
//! PID, mount and IPC namespaces belong to a thread. One thread of the agent creates them and starts every job. Its
//! first child becomes process 1. The other threads keep the machine's `/proc`, and so use the machine's pids.

use std::fs;
use std::io::{self, Read as _, Write as _};
use std::path::PathBuf;
use std::process::{Child, Command, Stdio};
use std::sync::mpsc;
use std::thread;

use nix::errno::Errno;
use nix::sched::{CloneFlags, unshare};
use nix::sys::prctl::set_pdeathsig;
use nix::sys::signal::{SigSet, Signal};
use nix::sys::wait::{WaitPidFlag, WaitStatus, waitpid};

use crate::user::UidGid;
use crate::{agent_subcommand, mounts, with_context};

/// The environment variable that turns the namespaces of nodes off, if it is `off`.
pub(crate) const NAMESPACES_VARIABLE: &str = "TRIBUNAL_NAMESPACES";

/// The environment variable with the paths that a new `/dev/shm` must not hide.
const NEEDED_VARIABLE: &str = "TRIBUNAL_AGENT_PATHS";

type SpawnRequest = (Command, mpsc::Sender<io::Result<Child>>);

/// The thread that starts all jobs. They get their death signal when it ends, which is when this is dropped.
#[derive(Debug)]
pub(crate) struct Sandbox {
    requests: mpsc::Sender<SpawnRequest>,
    /// Process 1, if there are namespaces. It exits when its standard input closes.
    init: Option<Child>,
}

/// Gives this process the right to create namespaces, and returns its real ids if it now appears as root. The process
/// must have no other threads.
///
/// # Errors
/// Returns the reason why nodes cannot have namespaces. The process is unchanged then.
pub(crate) fn gain_namespace_privileges() -> io::Result<Option<UidGid>> {
    if std::env::var_os(NAMESPACES_VARIABLE).is_some_and(|value| value == "off") {
        return Err(io::Error::other(format!("{NAMESPACES_VARIABLE} is off")));
    }
    let own = UidGid::effective();
    if own.user == 0 {
        return Ok(None);
    }
    // A process cannot leave a user namespace that turns out to be useless, as under Ubuntu's AppArmor rule.
    let probe = agent_subcommand("probe").stdin(Stdio::null()).output()?;
    if !probe.status.success() {
        let stderr = String::from_utf8_lossy(&probe.stderr);
        return Err(io::Error::other(stderr.trim().trim_start_matches("tribunal: ")));
    }
    UidGid::ROOT.enter_user_namespace()?;
    Ok(Some(own))
}

/// Tries every step that an ordinary user's node needs.
pub(crate) fn probe_support() -> io::Result<u8> {
    let own = UidGid::effective();
    UidGid::ROOT
        .enter_user_namespace()
        .map_err(with_context("create a user namespace"))?;
    let mut init = create_namespaces(&[])?;
    let nested = own.enter_user_namespace();
    drop(init.stdin.take());
    init.wait()?;
    match nested {
        // This process has no entry in the new `/proc`. It is enough that the namespace was created.
        Err(error) if error.kind() != io::ErrorKind::NotFound => Err(with_context("nest user namespaces")(error)),
        _ => Ok(0),
    }
}

impl Sandbox {
    /// Starts the thread without namespaces.
    pub(crate) fn without_namespaces() -> io::Result<Self> {
        Self::start(|| Ok(None))
    }

    /// Starts the thread with namespaces. `needed` are paths that must stay reachable.
    pub(crate) fn with_namespaces(needed: Vec<PathBuf>) -> io::Result<Self> {
        Self::start(move || create_namespaces(&needed).map(Some))
    }

    fn start(set_up: impl FnOnce() -> io::Result<Option<Child>> + Send + 'static) -> io::Result<Self> {
        let (requests, inbox) = mpsc::channel::<SpawnRequest>();
        let (report, reported) = mpsc::channel();
        thread::Builder::new().name("agent-spawner".to_owned()).spawn(move || {
            // Each receiver waits for its result, unless the agent is exiting.
            let _ = report.send(set_up());
            for (mut command, answer) in inbox {
                let _ = answer.send(command.spawn());
            }
        })?;
        let init = reported.recv().map_err(io::Error::other)??;
        Ok(Self { requests, init })
    }

    pub(crate) fn spawn(&self, command: Command) -> io::Result<Child> {
        let (answer, answers) = mpsc::channel();
        self.requests
            .send((command, answer))
            .map_err(|_| io::Error::other("the sandbox has ended"))?;
        answers.recv().map_err(io::Error::other)?
    }

    pub(crate) fn has_namespaces(&self) -> bool {
        self.init.is_some()
    }
}

/// Creates the namespaces for the calling thread's children, and returns their process 1.
fn create_namespaces(needed: &[PathBuf]) -> io::Result<Child> {
    mounts::enter_private_namespace().map_err(with_context("create a mount namespace"))?;
    unshare(CloneFlags::CLONE_NEWPID | CloneFlags::CLONE_NEWIPC).map_err(with_context("create a PID namespace"))?;
    let needed = needed.iter().filter(|path| path.starts_with("/dev/shm"));
    let mut init = agent_subcommand("init")
        .env(NEEDED_VARIABLE, std::env::join_paths(needed).unwrap_or_default())
        .stdin(Stdio::piped())
        .stdout(Stdio::piped())
        .spawn()?;
    let mut failure = Vec::new();
    if let Some(mut output) = init.stdout.take() {
        let mut byte = [0];
        if output.read(&mut byte)? == 1 && byte == *b"\n" {
            return Ok(init);
        }
        failure.extend(byte);
        output.read_to_end(&mut failure)?;
    }
    init.wait()?;
    Err(io::Error::other(String::from_utf8_lossy_owned(failure)))
}

/// Runs process 1. It prints an empty line when the namespaces are ready, or else the reason.
pub(crate) fn run_init_process() -> io::Result<u8> {
    set_pdeathsig(Signal::SIGKILL)?;
    let needed = std::env::var_os(NEEDED_VARIABLE).unwrap_or_default();
    let needed: Vec<PathBuf> = std::env::split_paths(&needed).collect();
    let outer_pid = fs::read_link("/proc/self")
        .ok()
        .and_then(|link| link.to_str()?.parse().ok());
    let mounted = mounts::mount_proc().map_err(with_context("mount /proc"));
    if let Err(error) =
        mounted.and_then(|()| mounts::mount_shared_memory(&needed).map_err(with_context("mount /dev/shm")))
    {
        write!(io::stdout(), "{error}")?;
        return Ok(1);
    }
    // Without this, the node still runs, and its pids start at 2.
    let _ = set_first_pid(outer_pid.unwrap_or(0));
    let children = SigSet::from(Signal::SIGCHLD);
    children.thread_block()?;
    thread::spawn(move || {
        while children.wait().is_ok() {
            let reap = || waitpid(None, Some(WaitPidFlag::WNOHANG));
            while !matches!(reap(), Ok(WaitStatus::StillAlive) | Err(Errno::ECHILD)) {}
        }
    });
    writeln!(io::stdout())?;
    io::copy(&mut io::stdin(), &mut io::sink())?;
    Ok(0)
}

/// Makes the pids of this PID namespace begin at a number of its own. Nodes share `/tmp`, and many programs put their
/// pid into the names of temporary files.
fn set_first_pid(outer_pid: u32) -> io::Result<()> {
    // The setting belongs to the caller's PID namespace, which must be the new one.
    if std::process::id() != 1 {
        return Ok(());
    }
    let pid_max = fs::read_to_string("/proc/sys/kernel/pid_max")?;
    let pid_max: u32 = pid_max.trim().parse().map_err(io::Error::other)?;
    fs::write(
        "/proc/sys/kernel/ns_last_pid",
        first_pid(outer_pid, pid_max).to_string(),
    )
}

/// Returns a pid below `pid_max`. Multiples of the golden ratio put the results for nearby `outer_pid`s far apart.
fn first_pid(outer_pid: u32, pid_max: u32) -> u32 {
    let fraction = u64::from(outer_pid.wrapping_mul(0x9e37_79b9));
    (((fraction * u64::from(pid_max)) >> 32) as u32).max(1)
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn nodes_that_start_together_get_distant_pids() {
        let mut pids: Vec<u32> = (7_000..7_100).map(|outer| first_pid(outer, 32_768)).collect();
        pids.sort_unstable();
        assert!(pids.windows(2).all(|pair| pair[1] - pair[0] > 100), "{pids:?}");
        assert!(pids[99] < 32_768);
    }
}
