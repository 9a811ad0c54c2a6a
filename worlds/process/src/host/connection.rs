//! The connection to an agent: sends orders, and matches replies to them.

use std::collections::BTreeMap;
use std::fmt;
use std::io::{self, BufRead as _, BufReader, Read, Write};
use std::path::Path;
use std::sync::{Arc, Mutex, MutexGuard, OnceLock, PoisonError, mpsc};
use std::thread;
use std::time::Duration;

use futures_util::future::BoxFuture;
use nix::sys::signal::Signal;
use tokio::sync::oneshot;
use tribunal_agent::Skew;
use tribunal_agent::wire::{self, GREETING, Id, Order, Reply};
use tribunal_history::ClockEffect;

use super::{ClockChange, Job, Limits, Output, ProcessState, Running};
use crate::children::{Ending, Process};
use crate::error::WorldError;

/// Time for an agent to reply to an order that takes milliseconds, on a machine that is overloaded.
const REPLY_WITHIN: Duration = Duration::from_secs(30);

/// Maximum number of bytes before the greeting, such as the output of a login script.
const PREAMBLE_MAX: u64 = 64 << 10;

/// Receives the replies to one order, and returns whether more will follow.
type Listener = Box<dyn FnMut(Reply) -> bool + Send>;

/// A connection to an agent. Clones share it.
#[derive(Clone)]
pub(super) struct Connection(Arc<Mutex<State>>);

struct State {
    /// None once the connection is closed.
    orders: Option<mpsc::Sender<(Id, Order)>>,
    listeners: BTreeMap<Id, Listener>,
    last_id: Id,
    /// The log with the agent's own errors.
    log: std::path::PathBuf,
}

impl fmt::Debug for Connection {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        f.debug_struct("Connection").finish_non_exhaustive()
    }
}

impl Connection {
    /// Starts the threads that write to the agent's input and read from its output.
    pub(super) fn new(
        mut input: impl Write + Send + 'static,
        output: impl Read + Send + 'static,
        log: &Path,
    ) -> io::Result<Self> {
        let (orders, outbox) = mpsc::channel();
        let connection = Self(Arc::new(Mutex::new(State {
            orders: Some(orders),
            listeners: BTreeMap::new(),
            last_id: 0,
            log: log.to_owned(),
        })));
        let thread = |name: &str| thread::Builder::new().name(name.to_owned());
        thread("agent-orders").spawn(move || outbox.iter().try_for_each(|order| wire::write(&mut input, &order)))?;
        let reader = connection.clone();
        thread("agent-replies").spawn(move || reader.receive(output))?;
        Ok(connection)
    }

    /// Closes the agent's input, after the orders so far. The agent then kills everything that it started.
    pub(super) fn close(&self) {
        self.lock().orders = None;
    }

    pub(super) fn start(&self, job: Job, is_local: bool) -> Result<Arc<dyn Running>, WorldError> {
        let failed = failure(&job);
        let (ending, (started, answer)) = (Arc::new(OnceLock::new()), mpsc::channel());
        let ended = Arc::clone(&ending);
        let id = self.send(Order::Start(job), move |reply| {
            let is_started = matches!(reply, Reply::Started { .. });
            match reply {
                Reply::Started { .. } => {}
                Reply::Ended {
                    status: Some(status), ..
                } => drop(ended.set(Ending::from_raw(status))),
                // An agent takes its node with it.
                _ => drop(ended.set(Ending::from_raw(Signal::SIGKILL as i32))),
            }
            let _ = started.send(reply);
            is_started
        });
        match answer.recv_timeout(REPLY_WITHIN).ok() {
            Some(Reply::Started { root, pid }) => Ok(Arc::new(Program {
                connection: self.clone(),
                id,
                pid,
                root: is_local.then(|| Process::with_pid(root).ok()).flatten(),
                ending,
            })),
            other => Err(failed(reason(other))),
        }
    }

    pub(super) async fn run(&self, job: Job, limits: Limits) -> Result<Output, WorldError> {
        let failed = failure(&job);
        let Limits { within, output_max } = limits;
        let (id, reply) = self.ask(
            Order::Run {
                job,
                within,
                output_max,
            },
            within + REPLY_WITHIN,
        );
        let _killed_if_dropped = Guard(self, id);
        match reply.await {
            Some(Reply::Ended { status, output }) => Ok(Output {
                ending: status.map(Ending::from_raw),
                stdout: output,
            }),
            other => Err(failed(reason(other))),
        }
    }

    pub(super) fn write_new(&self, path: &Path, contents: &[u8]) -> Result<(), WorldError> {
        match self.call(Order::WriteNew(path.into(), contents.to_vec())) {
            Some(Reply::Done) => Ok(()),
            other => Err(WorldError::file("write", path)(io::Error::other(reason(other)))),
        }
    }

    /// Sends an order and blocks until its reply arrives.
    pub(super) fn call(&self, order: Order) -> Option<Reply> {
        let (sender, reply) = mpsc::channel();
        self.send(order, move |reply| {
            let _ = sender.send(reply);
            false
        });
        reply.recv_timeout(REPLY_WITHIN).ok()
    }

    /// Sends an order, and returns its id and its reply.
    fn ask(&self, order: Order, within: Duration) -> (Id, impl Future<Output = Option<Reply>> + use<>) {
        let (sender, reply) = oneshot::channel();
        let mut sender = Some(sender);
        let id = self.send(order, move |reply| {
            let _ = sender.take().map(|sender| sender.send(reply));
            false
        });
        (id, async move { tokio::time::timeout(within, reply).await.ok()?.ok() })
    }

    fn send(&self, order: Order, mut listener: impl FnMut(Reply) -> bool + Send + 'static) -> Id {
        let mut state = self.lock();
        state.last_id += 1;
        let id = state.last_id;
        if state
            .orders
            .as_ref()
            .is_some_and(|orders| orders.send((id, order)).is_ok())
        {
            state.listeners.insert(id, Box::new(listener));
        } else {
            listener(state.loss());
        }
        id
    }

    /// Sends an order that has no reply.
    fn tell(&self, order: Order) {
        let _ = self.lock().orders.as_ref().map(|orders| orders.send((0, order)));
    }

    fn receive(&self, output: impl Read) {
        let mut output = BufReader::new(output);
        let mut lines = output.by_ref().take(PREAMBLE_MAX).split(b'\n').map_while(Result::ok);
        if lines.any(|line| line.ends_with(GREETING.trim_end().as_bytes())) {
            while let Ok((id, reply)) = wire::read::<(Id, Reply)>(&mut output) {
                let mut state = self.lock();
                if state.listeners.get_mut(&id).is_some_and(|listener| !listener(reply)) {
                    state.listeners.remove(&id);
                }
            }
        }
        let mut state = self.lock();
        state.orders = None;
        for mut listener in std::mem::take(&mut state.listeners).into_values() {
            listener(state.loss());
        }
    }

    fn lock(&self) -> MutexGuard<'_, State> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }
}

impl State {
    /// Returns the reply to an order that the agent will not carry out.
    fn loss(&self) -> Reply {
        Reply::Failed(match crate::cluster::log_tail(&self.log, 1).as_str() {
            "" => "the node's agent has exited".to_owned(),
            last => format!("the node's agent has exited: {last}"),
        })
    }
}

/// Kills a command when it is dropped. The agent ignores this if the command has exited.
struct Guard<'a>(&'a Connection, Id);

impl Drop for Guard<'_> {
    fn drop(&mut self) {
        self.0.tell(Order::Signal(self.1, Signal::SIGKILL as i32));
    }
}

/// A node's program that an agent runs.
#[derive(Debug)]
struct Program {
    connection: Connection,
    id: Id,
    pid: u32,
    root: Option<Process>,
    ending: Arc<OnceLock<Ending>>,
}

impl Running for Program {
    fn pid(&self) -> u32 {
        self.pid
    }

    fn root(&self) -> Option<Process> {
        self.root
    }

    fn poll(&self) -> Option<Ending> {
        self.ending.get().copied()
    }

    fn signal(&self, signal: Signal) -> Result<(), WorldError> {
        self.connection.tell(Order::Signal(self.id, signal as i32));
        Ok(())
    }

    fn processes(&self) -> BoxFuture<'_, Result<Vec<ProcessState>, String>> {
        let (_, reply) = self.connection.ask(Order::Inspect(self.id), REPLY_WITHIN);
        Box::pin(async {
            match reply.await {
                Some(Reply::Processes(processes)) => Ok(processes),
                other => Err(reason(other)),
            }
        })
    }

    fn clocks(&self, change: ClockChange) -> BoxFuture<'_, Result<Vec<u32>, String>> {
        let order = match change {
            ClockChange::Skew(ClockEffect::Drift { ppm }) => Order::SkewClocks(self.id, Skew::Drift(ppm)),
            ClockChange::Skew(ClockEffect::Jump { by_ms }) => Order::SkewClocks(self.id, Skew::Jump(by_ms)),
            ClockChange::Skew(ClockEffect::WallJump { by_ms }) => Order::SkewClocks(self.id, Skew::WallJump(by_ms)),
            ClockChange::Restore => Order::RestoreClocks(self.id),
            ClockChange::Nothing => Order::InspectClocks(self.id),
        };
        let (_, reply) = self.connection.ask(order, REPLY_WITHIN);
        Box::pin(async {
            match reply.await {
                Some(Reply::Skewed(pids)) => Ok(pids),
                other => Err(reason(other)),
            }
        })
    }
}

/// Returns the reason why a reply is not the expected one.
pub(super) fn reason(reply: Option<Reply>) -> String {
    match reply {
        Some(Reply::Failed(reason)) => reason,
        Some(_) => "the node's agent sent an unexpected reply".to_owned(),
        None => "the node's agent does not respond".to_owned(),
    }
}

/// Returns a function that makes the error of a job that did not start.
fn failure(job: &Job) -> impl FnOnce(String) -> WorldError + use<> {
    let program = job.program().to_owned();
    move |reason| WorldError::Spawn {
        program,
        source: io::Error::other(reason),
    }
}
