//! A node that is a container.
//!
//! The engine takes up to seconds for each command, and the cluster must not wait for that. So each incarnation has a
//! thread, which starts the container, attaches the switch, sends the signals in order, and notices the exit.

use std::ffi::OsString;
use std::fs::{self, File};
use std::io::{self, Write as _};
use std::os::unix::process::ExitStatusExt as _;
use std::path::Path;
use std::sync::atomic::{AtomicBool, Ordering};
use std::sync::{Arc, OnceLock, mpsc};
use std::time::{Duration, SystemTime, UNIX_EPOCH};

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
use tokio::sync::oneshot;
use tribunal_history::{FaultKind, NodeId};

use super::{Project, engine};
use crate::children::{Ending, Process};
use crate::error::WorldError;
use crate::host::{ClockChange, Host, Job, Limits, Output, ProcessState, Running};
use crate::network::Dialer;

/// Interval between checks whether the container has exited.
const POLL_INTERVAL: Duration = Duration::from_millis(10);

/// Time for the last lines of the log to arrive after the exit.
const LOG_TIMEOUT: Duration = Duration::from_secs(2);

/// The exit code of a container that Tribunal could not start or attach.
const FAILED: i32 = 125;

/// The container of one node.
#[derive(Debug)]
pub(crate) struct Container {
    project: Arc<Project>,
    node: NodeId,
    dialer: Dialer,
    /// True once the first incarnation, which Compose starts, has been taken over.
    has_run: AtomicBool,
    is_attached: Arc<AtomicBool>,
}

impl Container {
    pub(crate) fn new(project: Arc<Project>, node: NodeId, dialer: Dialer) -> Self {
        Self {
            project,
            node,
            dialer,
            has_run: AtomicBool::new(false),
            is_attached: Arc::default(),
        }
    }

    fn failure(&self) -> impl Fn(io::Error) -> WorldError + use<> {
        let program = self.project.engine.kind.program();
        move |source| WorldError::Spawn {
            program: program.into(),
            source,
        }
    }
}

fn append_to(log: &Path) -> Result<File, WorldError> {
    let file = File::options().create(true).append(true).open(log);
    file.map_err(WorldError::file("open", log))
}

impl Host for Container {
    /// Starts the container. The Compose file has its command, so only the job's log is used.
    fn start(&self, job: Job) -> Result<Arc<dyn Running>, WorldError> {
        let (sender, orders) = mpsc::channel();
        let status = Arc::<Status>::default();
        let supervisor = Supervisor {
            id: self.project.container(self.node).ok_or(WorldError::Closed)?.to_owned(),
            project: Arc::clone(&self.project),
            node: self.node,
            dialer: self.dialer.clone(),
            log: append_to(job.log())?,
            status: Arc::clone(&status),
            is_attached: Arc::clone(&self.is_attached),
        };
        let is_restart = self.has_run.swap(true, Ordering::SeqCst);
        let thread = std::thread::Builder::new().name("tribunal-container".to_owned());
        let thread = thread.spawn(move || supervisor.run(is_restart, &orders));
        thread.map_err(self.failure())?;
        Ok(Arc::new(Incarnation { sender, status }))
    }

    fn run(&self, job: Job, limits: Limits) -> BoxFuture<'_, Result<Output, WorldError>> {
        Box::pin(async move {
            let id = self.project.container(self.node);
            let id = id.filter(|_| self.is_attached.load(Ordering::SeqCst));
            let id = id.ok_or_else(|| self.failure()(io::Error::other("the container is not up")))?;
            let words = [&[OsString::from("exec"), id.into()], job.words()].concat();
            let (project, log) = (Arc::clone(&self.project), append_to(job.log())?);
            let ran = tokio::task::spawn_blocking(move || {
                let engine = &project.engine;
                engine.execute(engine.command(&words), log, limits.within, limits.output_max as u64)
            });
            let (status, stdout) = ran
                .await
                .unwrap_or_else(|panic| Err(panic.into()))
                .map_err(self.failure())?;
            let ending = status.map(|status| Ending::from_raw(status.into_raw()));
            Ok(Output { ending, stdout })
        })
    }

    fn write_new(&self, path: &Path, _: &[u8]) -> Result<(), WorldError> {
        Err(WorldError::file("write", path)(io::ErrorKind::Unsupported.into()))
    }

    fn lacks(&self, fault: FaultKind) -> Option<String> {
        super::lacks(fault)
    }

    fn close(&self) {
        self.project.close();
    }
}

/// What the supervisor knows about its incarnation.
#[derive(Debug, Default)]
struct Status {
    /// The container's first process, as this machine sees it.
    root: OnceLock<Process>,
    is_paused: AtomicBool,
    ending: OnceLock<Ending>,
}

/// An order to the supervisor.
#[derive(Debug)]
enum Order {
    Signal(Signal),
    /// Responds once the engine has carried out every earlier order.
    Confirm(oneshot::Sender<()>),
}

#[derive(Debug)]
struct Incarnation {
    sender: mpsc::Sender<Order>,
    status: Arc<Status>,
}

impl Running for Incarnation {
    fn pid(&self) -> u32 {
        1
    }

    fn root(&self) -> Option<Process> {
        self.status.root.get().copied()
    }

    fn poll(&self) -> Option<Ending> {
        self.status.ending.get().copied()
    }

    fn signal(&self, signal: Signal) -> Result<(), WorldError> {
        // The supervisor is gone only if the container is.
        let _ = self.sender.send(Order::Signal(signal));
        Ok(())
    }

    fn processes(&self) -> BoxFuture<'_, Result<Vec<ProcessState>, String>> {
        Box::pin(async move {
            // A slow engine must not make a short pause look as if it had no effect.
            let (confirm, confirmed) = oneshot::channel();
            let _ = self.sender.send(Order::Confirm(confirm));
            let _ = confirmed.await;
            let all = self.root().map(|root| [vec![root], root.descendants()].concat());
            let mut states: Vec<ProcessState> = all.iter().flatten().filter_map(Process::state).collect();
            // The engine pauses with the cgroup freezer, which the state of a thread does not show.
            if self.status.is_paused.load(Ordering::SeqCst) {
                for state in &mut states {
                    state.stopped_threads = state.threads;
                }
            }
            Ok(states)
        })
    }

    fn clocks(&self, change: ClockChange) -> BoxFuture<'_, Result<Vec<u32>, String>> {
        Box::pin(std::future::ready(match change {
            ClockChange::Skew(_) => Err("the clocks of a container cannot be changed".to_owned()),
            ClockChange::Restore | ClockChange::Nothing => Ok(Vec::new()),
        }))
    }
}

/// Runs one incarnation of a container.
struct Supervisor {
    project: Arc<Project>,
    id: String,
    node: NodeId,
    dialer: Dialer,
    log: File,
    status: Arc<Status>,
    is_attached: Arc<AtomicBool>,
}

impl Supervisor {
    fn run(self, is_restart: bool, orders: &mpsc::Receiver<Order>) {
        if let Err(error) = self.supervise(is_restart, orders) {
            self.report(&error);
            let _ = self.engine(&["kill"]);
            self.exited(FAILED);
        }
    }

    /// Records the exit, unless it is already known. Engines report a signal as a shell does.
    fn exited(&self, code: i32) {
        self.status.ending.get_or_init(|| {
            self.is_attached.store(false, Ordering::SeqCst);
            let is_signal = (129..=159).contains(&code);
            Ending::from_raw(if is_signal { code - 128 } else { code << 8 })
        });
    }

    fn report(&self, error: &str) {
        if !self.project.engine.is_closed() {
            let _ = writeln!(&self.log, "tribunal: {error}");
        }
    }

    /// Runs a command of the engine on the container.
    fn engine(&self, arguments: &[&str]) -> Result<String, String> {
        self.project.engine.run(&[arguments, &[&self.id]].concat())
    }

    /// Returns once the container has exited.
    fn supervise(&self, is_restart: bool, orders: &mpsc::Receiver<Order>) -> Result<(), String> {
        let engine = &self.project.engine;
        let mut logs = engine.command(&["logs", "--follow"]);
        if is_restart {
            // The engine would ignore a start until it has noticed the exit.
            self.engine(&["wait"])?;
            let now = SystemTime::now().duration_since(UNIX_EPOCH).unwrap_or_default();
            logs.arg(format!("--since={}.{:09}", now.as_secs(), now.subsec_nanos()));
            self.engine(&["start"])?;
        }
        let root = self.attach()?;
        let follow = || {
            engine::spawn(
                logs.arg(&self.id)
                    .stdout(self.log.try_clone()?)
                    .stderr(self.log.try_clone()?),
            )
        };
        let logs = { follow }().map_err(|error| format!("cannot follow the log: {error}"))?;
        let mut is_killed = false;
        while root.is_some_and(|root| root.is_alive()) && !engine.is_closed() {
            match orders.recv_timeout(POLL_INTERVAL) {
                Ok(Order::Signal(signal)) => match self.send(signal) {
                    Ok(()) => is_killed |= signal == Signal::SIGKILL,
                    Err(error) => self.report(&error),
                },
                Ok(Order::Confirm(confirm)) => _ = confirm.send(()),
                Err(mpsc::RecvTimeoutError::Timeout) => {}
                Err(mpsc::RecvTimeoutError::Disconnected) => break,
            }
        }
        if is_killed && !root.is_some_and(|root| root.is_alive()) {
            self.exited(128 + Signal::SIGKILL as i32);
            let _ = engine.finish(logs, LOG_TIMEOUT);
            return Ok(());
        }
        let code = self.engine(&["wait"]);
        // The last line of the log explains a crash.
        let _ = engine.finish(logs, LOG_TIMEOUT);
        let code = code?;
        let invalid = |_| format!("the engine returned the exit code {code:?}");
        self.exited(code.parse().map_err(invalid)?);
        Ok(())
    }

    /// Attaches the switch to the container's new network namespace. Returns its first process, unless it has exited.
    fn attach(&self) -> Result<Option<Process>, String> {
        let pid = self.engine(&["inspect", "--format", "{{.State.Pid}}"])?;
        let Some(root) = pid.parse().ok().and_then(|pid| Process::with_pid(pid).ok()) else {
            let is_running = self.engine(&["inspect", "--format", "{{.State.Running}}"])? == "true";
            return if is_running {
                Err(ELSEWHERE.to_owned())
            } else {
                Ok(None)
            };
        };
        let namespace = File::open(format!("/proc/{pid}/ns/net"));
        let cgroup = fs::read_to_string(format!("/proc/{pid}/cgroup")).unwrap_or_default();
        if !root.is_alive() {
            return Ok(None);
        }
        // With an engine in a virtual machine, this pid belongs to an unrelated process, whose network is not ours.
        if !cgroup.contains(&self.id) {
            return Err(ELSEWHERE.to_owned());
        }
        let namespace = namespace.map_err(|error| format!("cannot open the container's network: {error}"))?;
        let network = self.dialer.network().ok_or("the run has ended")?;
        network
            .attach(self.node, &namespace)
            .map_err(|error| error.to_string())?;
        self.is_attached.store(true, Ordering::SeqCst);
        Ok(Some(*self.status.root.get_or_init(|| root)))
    }

    fn send(&self, signal: Signal) -> Result<(), String> {
        let is_paused = self.status.is_paused.load(Ordering::SeqCst);
        match signal {
            Signal::SIGSTOP if !is_paused => {
                self.engine(&["pause"])?;
                self.status.is_paused.store(true, Ordering::SeqCst);
            }
            Signal::SIGCONT if is_paused => {
                self.status.is_paused.store(false, Ordering::SeqCst);
                self.engine(&["unpause"])?;
            }
            Signal::SIGSTOP | Signal::SIGCONT => {}
            signal => {
                let kill = || self.engine(&["kill", "--signal", signal.as_str()]);
                // Some engines do not signal a paused container.
                if let Err(error) = kill() {
                    is_paused.then(|| self.send(Signal::SIGCONT)).ok_or(error)??;
                    kill()?;
                }
            }
        }
        Ok(())
    }
}

const ELSEWHERE: &str = "the container's process is not visible here, so the switch cannot be attached; use an engine that \
                         runs on this machine, not in a virtual machine as Docker Desktop does";
