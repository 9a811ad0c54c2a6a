//! Clients that are separate processes and use Maelstrom's messages.
//!
//! Each client has a process. An `init` message names its node, and then it gets one request at a time. A client's
//! error only affects the current operation: a response to another request, a second response, a line that is not a
//! message, an exit, or silence make the operation indeterminate, and the process is replaced. Violations of the
//! protocol are also collected in [`Troubles`], since there may be no operation at that moment.
//!
//! A request timeout does not yet replace the process: the late response is awaited before the next request, for
//! clients whose own timeout is a little longer than ours. Blocking is not a violation, because a client may wait for
//! its store for as long as a fault lasts. The same goes for a replacement process that cannot connect during `init`.

mod routing;

use std::collections::BTreeMap;
use std::io;
use std::os::fd::OwnedFd;
use std::path::PathBuf;
use std::sync::{Arc, Mutex, PoisonError};
use std::time::{Duration, Instant};

use nix::sys::signal::Signal;
use tokio::io::{AsyncReadExt as _, AsyncWriteExt as _};
use tokio::net::unix::pipe;
use tribunal_history::{CauseCode, NodeId};
use tribunal_maelstrom::{BadLine, Body, ErrorCode, Lines, Message};
use tribunal_workload::{Call, Client, Failure, Response};

use crate::children::{Child, Launch, Spawner, Surroundings};
use crate::cluster::log_tail;
pub(crate) use routing::KnownLeader;
use routing::Router;

/// Time for a late response before the process is replaced.
const LATE_WITHIN: Duration = Duration::from_secs(5);

/// Maximum number of different errors; further ones are only counted.
const TROUBLES_MAX: usize = 20;

/// Protocol errors of clients, with their numbers.
#[derive(Clone, Debug, Default)]
pub struct Troubles(Arc<Mutex<BTreeMap<String, u64>>>);

impl Troubles {
    /// Counts an error.
    pub fn note(&self, what: String) {
        let mut known = self.0.lock().unwrap_or_else(PoisonError::into_inner);
        let what = if known.len() < TROUBLES_MAX || known.contains_key(&what) {
            what
        } else {
            "something else".to_owned()
        };
        *known.entry(what).or_default() += 1;
    }

    /// Returns each error with its number of occurrences.
    pub fn all(&self) -> BTreeMap<String, u64> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner).clone()
    }
}

/// The configuration of a client's process.
#[derive(Clone, Debug)]
pub(crate) struct ClientStart {
    pub(crate) launch: Launch,
    pub(crate) directory: PathBuf,
    pub(crate) nodes: Vec<NodeId>,
    /// Time that the process has to respond to `init`.
    pub(crate) init_within: Duration,
}

/// A client of one node.
#[derive(Debug)]
pub struct MessageClient {
    node: NodeId,
    /// The client's name in messages.
    name: String,
    start: ClientStart,
    spawner: Arc<Spawner>,
    troubles: Troubles,
    running: Option<Running>,
    /// True once a process of this client has accepted `init`.
    has_started: bool,
    /// True once a process of this client has exited, or has violated the protocol.
    has_crashed: bool,
    router: Option<Router>,
}

/// The running process of a client.
#[derive(Debug)]
struct Running {
    child: Child,
    input: pipe::Sender,
    output: pipe::Receiver,
    lines: Lines,
    log: PathBuf,
    /// The number of the last request.
    last_id: i64,
    /// The time at which it was sent, until it is answered.
    open: Option<Instant>,
    is_ready: bool,
}

/// The reason why there is no response.
#[derive(Debug)]
struct Trouble {
    code: CauseCode,
    text: String,
    /// True if it violates the protocol.
    is_wrong: bool,
}

impl Trouble {
    fn wrong(text: String) -> Self {
        Self {
            code: CauseCode::BadReply,
            text,
            is_wrong: true,
        }
    }

    /// Describes a client that blocks or cannot connect. A fault may be the cause if it has worked before.
    fn unavailable(text: String, has_worked: bool) -> Self {
        Self {
            code: CauseCode::Timeout,
            text,
            is_wrong: !has_worked,
        }
    }
}

impl From<BadLine> for Trouble {
    fn from(line: BadLine) -> Self {
        Self::wrong(format!("the client printed {line}"))
    }
}

impl MessageClient {
    pub(crate) fn new(
        node: NodeId,
        number: u32,
        start: ClientStart,
        spawner: Arc<Spawner>,
        troubles: Troubles,
    ) -> Self {
        Self {
            node,
            name: format!("c{number}"),
            start,
            spawner,
            troubles,
            running: None,
            has_started: false,
            has_crashed: false,
            router: None,
        }
    }

    /// Starts the process if necessary, sends a request that is not part of a workload, and returns the response. The
    /// error is human-readable.
    pub(crate) async fn request(&mut self, body: Body, deadline: Instant) -> Result<Body, String> {
        let left = || deadline.saturating_duration_since(Instant::now());
        let response = match self.prepare(left()).await {
            Ok(()) => self.ask(body, left()).await,
            Err(failure) => Err(failure),
        };
        response.map_err(|failure| match failure {
            Failure::NotSent(text) | Failure::Broken(text) | Failure::Indefinite { text, .. } => text,
            Failure::Status { message, .. } => message,
            Failure::Deadline => "the client did not respond in time".to_owned(),
        })
    }

    /// Returns true once a process of this client has exited, or has violated the protocol.
    pub(crate) fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    /// Sends a request and waits for the response, which may be an error message.
    ///
    /// # Errors
    /// Returns an error if there is none in time, or something else arrives.
    async fn ask(&mut self, body: Body, within: Duration) -> Result<Body, Failure> {
        let until = Instant::now() + within;
        // Taken out, so that an abandoned call leaves no process with an open request.
        let Some(mut running) = self.running.take() else {
            return Err(Failure::NotSent("the client is not running".to_owned()));
        };
        running.last_id += 1;
        let message = Message::new(&*self.name, self.node.to_string(), body.with("msg_id", running.last_id));
        match tokio::time::timeout(within, running.input.write_all(message.to_line().as_bytes())).await {
            Ok(Ok(())) => {}
            Ok(Err(_)) => {
                let ended = running.ended().await;
                return Err(self.given_up(ended));
            }
            Err(_) => {
                let text = "the client did not read its request".to_owned();
                return Err(self.given_up(Trouble::wrong(text)));
            }
        }
        running.open = Some(Instant::now());
        let left = until.saturating_duration_since(Instant::now());
        match tokio::time::timeout(left, running.answer()).await {
            Ok(Ok(answer)) => {
                self.running = Some(running);
                Ok(answer)
            }
            Ok(Err(trouble)) => Err(self.given_up(trouble)),
            Err(_) => {
                self.running = Some(running);
                Err(Failure::Deadline)
            }
        }
    }

    fn given_up(&mut self, trouble: Trouble) -> Failure {
        self.has_crashed |= trouble.code != CauseCode::Timeout;
        if trouble.is_wrong {
            self.troubles.note(trouble.text.clone());
        }
        Failure::Indefinite {
            code: trouble.code,
            text: trouble.text,
        }
    }

    fn begin(&self) -> Result<Running, String> {
        let surroundings = Surroundings {
            directory: Some(self.start.directory.clone()),
            is_piped: true,
            leaves_others: false,
            disk: None,
        };
        let launch = self.start.launch.clone();
        let log = launch.log.clone();
        let child = self.spawner.start_in(launch, surroundings);
        let mut child = child.map_err(|error| error.to_string())?;
        let (input, output) = child.take_pipes().ok_or("the client has no pipes")?;
        let pipes = || -> io::Result<_> {
            let input = pipe::Sender::from_owned_fd(OwnedFd::from(input))?;
            Ok((input, pipe::Receiver::from_owned_fd(OwnedFd::from(output))?))
        };
        let (input, output) = pipes().map_err(|error| error.to_string())?;
        Ok(Running {
            child,
            input,
            output,
            lines: Lines::default(),
            log,
            last_id: 0,
            open: None,
            is_ready: false,
        })
    }

    /// Makes sure that a process is ready for a request. If it needs more time, the error is [`Failure::NotSent`].
    async fn prepare(&mut self, within: Duration) -> Result<(), Failure> {
        let until = Instant::now() + within;
        if self.running.is_none() {
            let mut running = self.begin().map_err(Failure::NotSent)?;
            let nodes = self.start.nodes.iter().map(NodeId::to_string);
            let init = Body::init(&self.node.to_string(), nodes).with("msg_id", 0);
            let line = Message::new(&*self.name, self.node.to_string(), init).to_line();
            running.open = Some(Instant::now());
            // An empty pipe accepts it at once.
            if running.input.write_all(line.as_bytes()).await.is_err() {
                let ended = running.ended().await;
                return Err(self.given_up(ended));
            }
            self.running = Some(running);
        }
        let Some(running) = &mut self.running else {
            return Ok(());
        };
        let patience = if running.is_ready {
            LATE_WITHIN
        } else {
            self.start.init_within
        };
        let (trouble, answer) = match running.open {
            None => (running.unasked().await, None),
            Some(since) => {
                let left = until.saturating_duration_since(Instant::now());
                match tokio::time::timeout(left, running.answer()).await {
                    Ok(Ok(answer)) => (None, Some(answer)),
                    Ok(Err(trouble)) => (Some(trouble), None),
                    Err(_) if since.elapsed() < patience => {
                        let what = match running.is_ready {
                            true => "the client is still busy with its last request",
                            false => "the client has not responded to `init` yet; does it flush its output?",
                        };
                        return Err(Failure::NotSent(what.to_owned()));
                    }
                    Err(_) => {
                        let text = match running.is_ready {
                            true => format!("the client did not respond within {} s", patience.as_secs()),
                            false => format!("the client did not respond to `init` within {} s", patience.as_secs()),
                        };
                        (Some(Trouble::unavailable(text, self.has_started)), None)
                    }
                }
            }
        };
        let refused = answer.filter(|answer| !running.is_ready && answer.kind() != Some("init_ok"));
        let refused = refused.map(|answer| {
            let text = format!("the client responded to `init` with {:?}", answer.kind());
            Trouble::unavailable(text, self.has_started && answer.as_error().is_some())
        });
        running.is_ready = true;
        match trouble.or(refused) {
            None => {
                self.has_started = true;
                Ok(())
            }
            Some(trouble) => {
                self.running = None;
                Err(self.given_up(trouble))
            }
        }
    }
}

impl Running {
    /// Returns the response to the last request. Earlier requests have been answered, or their process has been
    /// replaced.
    async fn answer(&mut self) -> Result<Body, Trouble> {
        loop {
            if let Some(line) = self.lines.next() {
                let message = line?;
                if self.open.is_some() && message.body.in_reply_to() == Some(self.last_id) {
                    self.open = None;
                    return Ok(message.body);
                }
                return Err(self.unexpected(&message));
            }
            let mut buffer = [0; 1 << 14];
            match self.output.read(&mut buffer).await {
                Ok(0) | Err(_) => return Err(self.ended().await),
                Ok(length) => self.lines.push(&buffer[..length]),
            }
        }
    }

    /// Returns an error if the client printed something without a request.
    async fn unasked(&mut self) -> Option<Trouble> {
        let mut buffer = [0; 1 << 14];
        match self.output.try_read(&mut buffer) {
            Ok(0) => return Some(self.ended().await),
            Ok(length) => self.lines.push(&buffer[..length]),
            Err(_) => {}
        }
        match self.lines.next()? {
            Ok(message) => Some(self.unexpected(&message)),
            Err(line) => Some(line.into()),
        }
    }

    fn unexpected(&self, message: &Message) -> Trouble {
        let kind = message.body.kind().unwrap_or_default();
        let kind: String = kind.chars().take(40).flat_map(char::escape_debug).collect();
        Trouble::wrong(match message.body.in_reply_to() {
            None => format!("the client sent {kind} without in_reply_to"),
            Some(reply) if (0..=self.last_id).contains(&reply) => {
                format!("the client responded to a request twice, with {kind}")
            }
            Some(_) => format!("the client responded to a request that it was never sent, with {kind}"),
        })
    }

    /// Returns the reason for the end of a process.
    async fn ended(&mut self) -> Trouble {
        if let Some(line) = self.lines.finish() {
            return line.into();
        }
        // Its pipes are closed shortly before it can be reaped.
        let deadline = Instant::now() + Duration::from_millis(20);
        let mut ending = self.child.poll();
        while ending.is_none() && Instant::now() < deadline {
            tokio::time::sleep(Duration::from_millis(1)).await;
            ending = self.child.poll();
        }
        let how = ending.map_or_else(|| "it closed its output".to_owned(), |ending| ending.to_string());
        let last = log_tail(&self.log, 1);
        let last = if last.is_empty() {
            String::new()
        } else {
            format!("; the last line of its log: {last}")
        };
        Trouble {
            code: CauseCode::ConnectionLost,
            text: format!("the client exited ({how}){last}"),
            is_wrong: false,
        }
    }
}

impl Drop for Running {
    fn drop(&mut self) {
        // If it still runs, it is killed, and can be reaped shortly after.
        let _ = self.child.signal(Signal::SIGKILL);
        let deadline = Instant::now() + Duration::from_millis(100);
        while self.child.poll().is_none() && Instant::now() < deadline {
            std::thread::sleep(Duration::from_millis(1));
        }
    }
}

impl Client for MessageClient {
    fn node(&self) -> NodeId {
        self.node
    }

    async fn connect(&mut self, within: Duration) -> Result<(), Failure> {
        self.route();
        self.prepare(within).await
    }

    async fn call(&mut self, call: Call, within: Duration) -> Result<Response, Failure> {
        let Call::Message(body) = call else {
            return Err(Failure::NotSent(
                "this client only supports the message protocol".to_owned(),
            ));
        };
        let response = self.ask(body, within).await;
        if let Some(router) = &mut self.router {
            let is_unavailable = |code: ErrorCode| code == ErrorCode::TEMPORARILY_UNAVAILABLE || !code.is_definite();
            let has_failed = |body: &Body| body.as_error().is_some_and(|(code, _)| is_unavailable(code));
            router.must_choose = response.as_ref().map_or(true, has_failed);
        }
        tribunal_workload::classify::of_message(response?)
    }
}
