//! The connection to an agent: sends orders, and matches replies to them.

use std::collections::BTreeMap;
use std::fmt;
use std::fs::File;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::os::unix::net::UnixDatagram;
use std::path::{Path, PathBuf};
use std::sync::atomic::{AtomicUsize, Ordering};
use std::sync::mpsc::{self, RecvTimeoutError};
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError};
use std::time::{Duration, Instant};

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
use socket2::SockRef;
use tokio::sync::oneshot;
use tribunal_agent::wire::{self, GREETING, Id, Order, Reply, Setup};
use tribunal_agent::{Mirror, Skew};
use tribunal_history::ClockEffect;

use super::{ClockChange, CommandLimits, CommandOutput, Job, ProcessState, RunningProgram};
use crate::support::children::{ExitStatus, Process};
use crate::support::error::WorldError;
use crate::support::harness::Harness;
use crate::support::log_tail::log_tail;

/// Time for an agent to reply to an order that takes milliseconds, on a machine that is overloaded.
const REPLY_TIMEOUT: Duration = Duration::from_secs(30);

/// Interval between the heartbeats that renew the lease of an agent on another machine.
const HEARTBEAT: Duration = Duration::from_millis(200);

/// Maximum number of bytes before the greeting, such as the output of a login script.
const PREAMBLE_MAX: u64 = 64 << 10;

/// Number of packets that may wait for the connection. More are lost, as on a full link.
const FRAMES_MAX: usize = 512;

/// Size of the largest Ethernet frame.
const FRAME_BYTES_MAX: usize = 1 << 16;

/// The name of the connection's threads in harness errors.
const NAME: &str = "the connection to an agent";

/// Receives the replies to one order, and returns whether more will follow.
type ReplyListener = Box<dyn FnMut(Reply) -> bool + Send>;

/// A connection to an agent. Clones share it.
#[derive(Clone)]
pub(crate) struct Connection {
    state: Arc<Mutex<ConnectionState>>,
    /// Number of packets that wait to be written.
    frames: Arc<AtomicUsize>,
}

struct ConnectionState {
    /// None once the connection is closed or lost.
    orders: Option<mpsc::Sender<(Id, Order)>>,
    listeners: BTreeMap<Id, ReplyListener>,
    last_id: Id,
    /// The log with the agent's own errors.
    log: PathBuf,
    /// The reason why the connection ended before it was closed.
    loss: Option<String>,
    /// The receiver of failures, and the name of the other side in their messages.
    harness: Option<(Harness, String)>,
    /// The time of the last reply.
    last_reply: Instant,
    /// For an agent on another machine: the controls of its disk, and the socket for its packets.
    mirror: Option<Mirror>,
    tunnel: Option<UnixDatagram>,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    /// Starts the threads that write to the agent's input and read from its output.
    pub(crate) fn new(
        input: impl Write + Send + 'static,
        output: impl Read + Send + 'static,
        log: &Path,
    ) -> io::Result<Self> {
        let (orders, outbox) = mpsc::channel();
        let connection = Self {
            state: Arc::new(Mutex::new(ConnectionState {
                orders: Some(orders),
                listeners: BTreeMap::new(),
                last_id: 0,
                log: log.to_owned(),
                loss: None,
                harness: None,
                last_reply: Instant::now(),
                mirror: None,
                tunnel: None,
            })),
            frames: Arc::default(),
        };
        let frames = Arc::clone(&connection.frames);
        let reader = connection.clone();
        // If a write fails, the agent has gone, and the reader finds out why.
        Harness::current().spawn_thread(NAME, move || write_orders(&outbox, input, &frames))?;
        Harness::current().spawn_thread(NAME, move || reader.receive_replies(output))?;
        Ok(connection)
    }

    /// Reports failures from now on as harness errors. `peer` names the other side, such as `SSH host db1`. A connection
    /// that only probes a host reports nothing.
    pub(crate) fn report_failures_to(&self, harness: Harness, peer: String) {
        self.lock().harness = Some((harness, peer));
    }

    /// Closes the agent's input, after the orders so far. The agent then kills everything that it started.
    pub(crate) fn close(&self) {
        self.lock().orders = None;
    }

    /// Returns the reason why the connection ended, if it did so before it was closed.
    pub(crate) fn disconnect_reason(&self) -> Option<String> {
        self.lock().loss.clone()
    }

    pub(crate) fn start_program(&self, job: Job, is_local: bool) -> Result<Arc<dyn RunningProgram>, WorldError> {
        let failed = spawn_error_mapper(&job);
        let ending = Arc::new(OnceLock::new());
        let (started, answer) = mpsc::channel();
        let ended = Arc::clone(&ending);
        let id = self.send(Order::Start(job), move |reply| {
            let status = match reply {
                Reply::Started { .. } => None,
                Reply::Ended { status, .. } => status,
                // When an agent dies, the kernel kills its node.
                _ => Some(Signal::SIGKILL as i32),
            };
            if let Some(status) = status {
                ended.get_or_init(|| ExitStatus::from_raw(status));
            }
            // Only the first reply is awaited.
            let _ = started.send(reply);
            status.is_none()
        });
        match answer.recv_timeout(REPLY_TIMEOUT).ok() {
            Some(Reply::Started { root, pid }) => Ok(Arc::new(AgentProgram {
                connection: self.clone(),
                id,
                pid,
                root: is_local.then(|| Process::with_pid(root).ok()).flatten(),
                ending,
            })),
            other => Err(failed(describe_unexpected_reply(other))),
        }
    }

    pub(crate) async fn run_command(&self, job: Job, limits: CommandLimits) -> Result<CommandOutput, WorldError> {
        let failed = spawn_error_mapper(&job);
        let CommandLimits { within, output_max } = limits;
        let (id, reply) = self.call_async(
            Order::Run {
                job,
                within,
                output_max,
            },
            within.saturating_add(REPLY_TIMEOUT),
        );
        // The agent ignores the signal if the command has exited.
        let _killed_if_dropped = std::mem::DropGuard::new(id, |id| self.signal(id, Signal::SIGKILL));
        match reply.await {
            Some(Reply::Ended { status, output }) => Ok(CommandOutput {
                ending: status.map(ExitStatus::from_raw),
                stdout: output,
            }),
            other => Err(failed(describe_unexpected_reply(other))),
        }
    }

    /// Runs a short command and blocks until it has exited.
    pub(crate) fn run_blocking(&self, job: Job) -> io::Result<ExitStatus> {
        let within = REPLY_TIMEOUT;
        let output_max = 0;
        match self.call_blocking(Order::Run {
            job,
            within,
            output_max,
        }) {
            Some(Reply::Ended {
                status: Some(status), ..
            }) => Ok(ExitStatus::from_raw(status)),
            other => Err(io::Error::other(describe_unexpected_reply(other))),
        }
    }

    pub(crate) fn write_file(&self, path: &Path, contents: &[u8], replaces: bool) -> Result<(), WorldError> {
        match self.call_blocking(Order::WriteFile(path.into(), contents.to_vec(), replaces)) {
            Some(Reply::Done) => Ok(()),
            other => Err(WorldError::file_error_mapper("write", path)(io::Error::other(
                describe_unexpected_reply(other),
            ))),
        }
    }

    /// Sets up an agent on another machine. Heartbeats follow from then on.
    pub(crate) fn set_up_remote_agent(&self, setup: Setup) -> Option<Reply> {
        self.call_blocking(Order::Open(setup))
    }

    /// Mirrors the controls of the node's disk at each [`Connection::sync_mirror_and_check_alive`], and before each start and signal.
    pub(crate) fn set_disk_mirror(&self, mirror: Mirror) {
        self.lock().mirror = Some(mirror);
    }

    /// Mirrors the controls of the disk, and gives up on an agent that has been silent for too long. Returns whether
    /// the connection is still open.
    pub(crate) fn sync_mirror_and_check_alive(&self, silence_max: Duration) -> bool {
        let mut state = self.lock();
        if state.last_reply.elapsed() > silence_max {
            state.disconnect(format!("no response for {} s", silence_max.as_secs()));
        }
        state.send_mirror_changes();
        state.orders.is_some()
    }

    /// Carries the datagrams of a socket to and from the node's network device, until the connection ends.
    pub(crate) fn start_tunnel(&self, socket: UnixDatagram) -> io::Result<()> {
        socket.set_read_timeout(Some(HEARTBEAT))?;
        self.lock().tunnel = Some(socket.try_clone()?);
        let connection = self.clone();
        let carry = move || {
            let mut frame = vec![0; FRAME_BYTES_MAX];
            loop {
                let received = socket.recv(&mut frame);
                let state = connection.lock();
                match received {
                    _ if state.orders.is_none() => return,
                    Ok(length) if connection.frames.load(Ordering::Relaxed) < FRAMES_MAX => {
                        connection.frames.fetch_add(1, Ordering::Relaxed);
                        state.enqueue(0, Order::Frame(frame[..length].to_vec()));
                    }
                    Err(error) if !matches!(error.kind(), io::ErrorKind::WouldBlock | io::ErrorKind::Interrupted) => {
                        return state.report_error(format_args!("cannot read from the tunnel: {error}"));
                    }
                    Ok(_) | Err(_) => {}
                }
            }
        };
        Harness::current().spawn_thread(NAME, carry).map(drop)
    }

    /// Sends an order and blocks until its reply arrives.
    pub(crate) fn call_blocking(&self, order: Order) -> Option<Reply> {
        let (sender, reply) = mpsc::channel();
        self.send(order, move |reply| {
            // The caller may have timed out.
            let _ = sender.send(reply);
            false
        });
        reply.recv_timeout(REPLY_TIMEOUT).ok()
    }

    /// Sends an order, and returns its id and its reply.
    fn call_async(&self, order: Order, within: Duration) -> (Id, impl Future<Output = Option<Reply>> + use<>) {
        let (sender, reply) = oneshot::channel();
        let mut sender = Some(sender);
        let id = self.send(order, move |reply| {
            // The caller may have timed out.
            let _ = sender.take().map(|sender| sender.send(reply));
            false
        });
        (id, async move { tokio::time::timeout(within, reply).await.ok()?.ok() })
    }

    fn send(&self, order: Order, listener: impl FnMut(Reply) -> bool + Send + 'static) -> Id {
        let mut state = self.lock();
        let mut listener: ReplyListener = match &order {
            Order::Start(job) | Order::Run { job, .. } => {
                state.send_mirror_changes();
                Box::new(logging_listener(
                    job,
                    state.harness.clone().unwrap_or_default().0,
                    listener,
                ))
            }
            _ => Box::new(listener),
        };
        state.last_id += 1;
        let id = state.last_id;
        if state.orders.is_some() {
            state.enqueue(id, order);
            state.listeners.insert(id, listener);
        } else {
            listener(Reply::Failed(
                state.loss.clone().unwrap_or_else(|| WorldError::Closed.to_string()),
            ));
        }
        id
    }

    fn signal(&self, job: Id, signal: Signal) {
        let mut state = self.lock();
        state.send_mirror_changes();
        state.enqueue(0, Order::Signal(job, signal as i32));
    }

    fn receive_replies(&self, output: impl Read) {
        let mut output = BufReader::new(output);
        let mut lines = output.by_ref().take(PREAMBLE_MAX).split(b'\n').map_while(Result::ok);
        let greeting = GREETING.trim_end();
        let greeted = lines.find_map(|line| {
            let line = String::from_utf8_lossy(&line);
            line.find("tribunal agent ").map(|at| line[at..].to_owned())
        });
        if let Some(other) = greeted.as_ref().filter(|greeted| *greeted != greeting) {
            return self
                .lock()
                .disconnect(format!("the agent is {other:?}, but {greeting:?} is needed"));
        }
        while greeted.is_some()
            && let Ok((id, reply)) = wire::read(&mut output)
        {
            self.lock().dispatch(id, reply);
        }
        let mut state = self.lock();
        let reason = match log_tail(&state.log, 1).trim() {
            "" => "the agent has exited".to_owned(),
            last => format!("the agent has exited: {last}"),
        };
        state.disconnect(reason);
    }

    fn lock(&self) -> MutexGuard<'_, ConnectionState> {
        self.state.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl ConnectionState {
    fn dispatch(&mut self, id: Id, reply: Reply) {
        self.last_reply = Instant::now();
        match (reply, &self.tunnel, &mut self.mirror) {
            (Reply::Frame(frame), Some(tunnel), _) => {
                // A full buffer loses the packet, as a full link does.
                let _ = SockRef::from(tunnel).send_with_flags(&frame, nix::libc::MSG_DONTWAIT);
            }
            (Reply::Mirror(changes), _, Some(mirror)) => {
                mirror
                    .write_changes(changes)
                    .unwrap_or_else(|error| self.report_error(error));
            }
            (Reply::Failed(reason), ..) if id == 0 => match log_tail(&self.log, 1).strip_prefix("tribunal: ") {
                Some(cause) => self.report_error(format_args!("{reason}: {cause}")),
                None => self.report_error(reason),
            },
            (reply, ..) => {
                if self.listeners.get_mut(&id).is_some_and(|listener| !listener(reply)) {
                    self.listeners.remove(&id);
                }
            }
        }
    }

    /// Sends the changes to the controls of the disk, and so asks for those on the other side.
    fn send_mirror_changes(&mut self) {
        match self.mirror.as_mut().map(Mirror::read_changes) {
            Some(Ok(changes)) => self.enqueue(0, Order::Mirror(changes)),
            Some(Err(error)) => self.report_error(error),
            None => {}
        }
    }

    /// Queues an order, unless the connection has ended.
    fn enqueue(&self, id: Id, order: Order) {
        if let Some(orders) = &self.orders {
            // If the writer has ended, the reader is about to, and then fails all listeners.
            let _ = orders.send((id, order));
        }
    }

    /// Reports a harness error, unless the connection is closed: the agent is then stopping its processes.
    fn report_error(&self, error: impl fmt::Display) {
        if let (Some((harness, peer)), Some(_)) = (&self.harness, &self.orders) {
            harness.report(format_args!("{peer}: {error}"));
        }
    }

    /// Ends the connection, and fails the orders that have no reply yet.
    fn disconnect(&mut self, reason: String) {
        if self.orders.take().is_some() {
            self.loss = Some(reason.clone());
            if let Some((harness, peer)) = &self.harness {
                harness.report(format_args!("lost the connection to {peer}: {reason}"));
            }
        }
        for mut listener in std::mem::take(&mut self.listeners).into_values() {
            listener(Reply::Failed(reason.clone()));
        }
    }
}

/// Writes orders until the connection is closed. This thread also writes the heartbeats, because it takes no lock and
/// touches no file, and so does not stall with the rest of Tribunal.
fn write_orders(orders: &mpsc::Receiver<(Id, Order)>, mut input: impl Write, frames: &AtomicUsize) -> io::Result<()> {
    let mut next_beat: Option<Instant> = None;
    loop {
        if next_beat.is_some_and(|next| next <= Instant::now()) {
            wire::write(&mut input, &(0 as Id, Order::Ping))?;
            next_beat = Some(Instant::now() + HEARTBEAT);
        }
        let order = match orders.recv_timeout(next_beat.map_or(Duration::MAX, |_| HEARTBEAT)) {
            Ok(order) => order,
            Err(RecvTimeoutError::Timeout) => continue,
            Err(RecvTimeoutError::Disconnected) => return Ok(()),
        };
        match order.1 {
            Order::Open(_) => next_beat = Some(Instant::now()),
            Order::Frame(_) => drop(frames.fetch_sub(1, Ordering::Relaxed)),
            _ => {}
        }
        wire::write(&mut input, &order)?;
    }
}

/// Returns a listener that appends a job's output and its assertions to their files, and passes all other replies on.
fn logging_listener<L: FnMut(Reply) -> bool>(
    job: &Job,
    harness: Harness,
    mut listener: L,
) -> impl FnMut(Reply) -> bool + use<L> {
    let mut log = (job.log().to_owned(), None);
    let mut assertions = job.assertions_file().map(|path| (path.to_owned(), None));
    let append = move |(path, file): &mut (PathBuf, Option<io::Result<File>>), bytes: &[u8]| {
        let file = file.get_or_insert_with(|| File::options().create(true).append(true).open(&path));
        if let Ok(Err(error)) | Err(error) = &file
            .as_mut()
            .map(|file| file.write_all(bytes))
            .map_err(|error| error.kind().into())
        {
            harness.report(format_args!("cannot write {path:?}: {error}"));
        }
    };
    move |reply| {
        match (&reply, &mut assertions) {
            (Reply::Log(bytes), _) => {
                append(&mut log, bytes);
                return true;
            }
            (Reply::Ended { output, .. }, Some(assertions)) if !output.is_empty() => append(assertions, output),
            _ => {}
        }
        listener(reply)
    }
}

/// A node's program that an agent runs.
#[derive(Debug)]
struct AgentProgram {
    connection: Connection,
    id: Id,
    pid: u32,
    root: Option<Process>,
    ending: Arc<OnceLock<ExitStatus>>,
}

impl RunningProgram for AgentProgram {
    fn pid(&self) -> u32 {
        self.pid
    }

    fn root(&self) -> Option<Process> {
        self.root
    }

    fn poll(&self) -> Option<ExitStatus> {
        self.ending.get().copied()
    }

    fn signal(&self, signal: Signal) -> Result<(), WorldError> {
        self.connection.signal(self.id, signal);
        Ok(())
    }

    fn processes(&self) -> BoxFuture<'_, io::Result<Vec<ProcessState>>> {
        let (_, reply) = self.connection.call_async(Order::Inspect(self.id), REPLY_TIMEOUT);
        Box::pin(async {
            match reply.await {
                Some(Reply::Processes(processes)) => Ok(processes),
                other => Err(io::Error::other(describe_unexpected_reply(other))),
            }
        })
    }

    fn observe(&self, interval: Duration) -> BoxFuture<'_, Option<super::Activity>> {
        let (_, reply) = self
            .connection
            .call_async(Order::Observe(self.id, interval), REPLY_TIMEOUT);
        Box::pin(async {
            match reply.await? {
                Reply::Activity(activity) => Some(activity),
                _ => None,
            }
        })
    }

    fn clocks(&self, change: ClockChange) -> BoxFuture<'_, io::Result<Vec<u32>>> {
        let order = match change {
            ClockChange::Skew(ClockEffect::Drift { ppm }) => Order::SkewClocks(self.id, Skew::Drift(ppm)),
            ClockChange::Skew(ClockEffect::Jump { by_ms }) => Order::SkewClocks(self.id, Skew::Jump(by_ms)),
            ClockChange::Skew(ClockEffect::WallJump { by_ms }) => Order::SkewClocks(self.id, Skew::WallJump(by_ms)),
            ClockChange::Restore => Order::RestoreClocks(self.id),
            ClockChange::Nothing => Order::InspectClocks(self.id),
        };
        let (_, reply) = self.connection.call_async(order, REPLY_TIMEOUT);
        Box::pin(async {
            match reply.await {
                Some(Reply::Skewed(pids)) => Ok(pids),
                other => Err(io::Error::other(describe_unexpected_reply(other))),
            }
        })
    }
}

/// Returns the reason why a reply is not the expected one.
pub(crate) fn describe_unexpected_reply(reply: Option<Reply>) -> String {
    match reply {
        Some(Reply::Failed(reason)) => reason,
        Some(_) => "the node's agent sent an unexpected reply".to_owned(),
        None => "the node's agent does not respond".to_owned(),
    }
}

/// Returns a function that makes the error of a job that did not start.
fn spawn_error_mapper(job: &Job) -> impl FnOnce(String) -> WorldError + use<> {
    let program = job.program().to_owned();
    move |reason| WorldError::Spawn {
        program,
        source: io::Error::other(reason),
    }
}
