//! Clients that are separate processes and use Maelstrom's messages.
//!
//! Each client has a process. An `init` message names its node, and then it gets one request at a time. A client's
//! error only affects the current operation: a response to another request, a second response, a line that is not a
//! message, an exit, or silence make the operation indeterminate, and the process is replaced. Violations of the
//! protocol are also collected in [`ProtocolErrors`], since there may be no operation at that moment.
//!
//! A request timeout does not yet replace the process: the late response is awaited before the next request, for
//! clients whose own timeout is a little longer than ours. Blocking is not a violation, because a client may wait for
//! its store for as long as a fault lasts. The same goes for a replacement process that cannot connect during `init`.

use std::path::PathBuf;
use std::sync::Arc;
use std::time::Duration;

use futures_util::FutureExt as _;
use tokio::io::AsyncWriteExt as _;
use tokio::net::unix::pipe;
use tokio::time::{Instant, timeout, timeout_at};
use tribunal_history::{CauseCode, NodeId};
use tribunal_maelstrom::{Body, Lines, Message};
use tribunal_workload::Failure;

use super::ProtocolErrors;
use crate::hosts::network::PortGuard;
use crate::support::children::{Launch, Spawner};
use crate::support::error::WorldError;
use crate::support::log_tail::log_tail;
use crate::support::supervisor::{ChildError, ChildOutput, SupervisedChild};

/// Time for a late response before the process is replaced.
const LATE_RESPONSE_TIMEOUT: Duration = Duration::from_secs(5);

const NO_INIT_RESPONSE: &str = "has not responded to `init` yet; does it flush its output?";

/// The configuration of a client's process.
#[derive(Clone, Debug)]
pub(crate) struct ClientProcessConfig {
    pub(crate) launch: Launch,
    pub(crate) directory: PathBuf,
    pub(crate) nodes: Vec<NodeId>,
    /// Time that the process has to respond to `init`.
    pub(crate) init_within: Duration,
    pub(crate) ports: Arc<PortGuard>,
}

/// The process of a client for one node, which is started again when necessary.
#[derive(Debug)]
pub(crate) struct CommandClient {
    node: NodeId,
    /// The client's name in messages.
    name: String,
    start: ClientProcessConfig,
    spawner: Arc<Spawner>,
    protocol_errors: ProtocolErrors,
    running: Option<ClientProcess>,
    /// True once a process of this client has accepted `init`.
    has_started: bool,
    /// True once a process of this client has exited, or has violated the protocol.
    has_crashed: bool,
    /// The name of the workload, which `init` announces.
    pub(super) workload: Option<String>,
}

/// The running process of a client.
#[derive(Debug)]
struct ClientProcess {
    _child: SupervisedChild,
    input: pipe::Sender,
    output: ChildOutput,
    log: PathBuf,
    /// The `msg_id` of the last request.
    last_id: i64,
    /// The time at which the last request was sent; `None` once it has a response.
    pending_since: Option<Instant>,
    is_ready: bool,
}

/// The reason why there is no response.
#[derive(Debug)]
struct ClientError {
    code: CauseCode,
    text: String,
    /// True if it violates the protocol.
    violates_protocol: bool,
}

impl ClientError {
    fn protocol_violation(text: String) -> Self {
        Self {
            code: CauseCode::BadReply,
            text,
            violates_protocol: true,
        }
    }

    /// Describes a client that blocks or cannot connect. A fault may be the cause if it has worked before.
    fn unavailable(text: String, has_worked: bool) -> Self {
        Self {
            code: CauseCode::Timeout,
            text,
            violates_protocol: !has_worked,
        }
    }
}

impl CommandClient {
    pub(crate) fn new(
        node: NodeId,
        number: u32,
        start: ClientProcessConfig,
        spawner: Arc<Spawner>,
        protocol_errors: ProtocolErrors,
    ) -> Self {
        Self {
            node,
            name: format!("c{number}"),
            start,
            spawner,
            protocol_errors,
            running: None,
            has_started: false,
            has_crashed: false,
            workload: None,
        }
    }

    /// Returns true once a process of this client has exited, or has violated the protocol.
    pub(crate) fn has_crashed(&self) -> bool {
        self.has_crashed
    }

    /// Sends a request and waits for the response, which may be an error message.
    pub(super) async fn send_request(&mut self, body: Body, within: Duration) -> Result<Body, Failure> {
        self.check_ports().await?;

        let until = Instant::now() + within;
        // Taken out, so that an abandoned call leaves no process with an open request.
        let Some(mut running) = self.running.take() else {
            return Err(Failure::NotSent("the client is not running".to_owned()));
        };
        running.last_id += 1;
        let sent = running.send(&self.name, self.node, body, within).await;
        sent.map_err(|error| self.record_error(error))?;
        let response = match timeout_at(until, running.read_response()).await {
            Ok(response) => Ok(response.map_err(|error| self.record_error(error))?),
            Err(_) => Err(Failure::Deadline),
        };
        self.running = Some(running);
        response
    }

    async fn check_ports(&self) -> Result<(), Failure> {
        let checked = self.start.ports.check_all().await;
        checked.map_err(|error| Failure::NotSent(error.to_string()))
    }

    fn record_error(&mut self, error: ClientError) -> Failure {
        self.has_crashed |= error.code != CauseCode::Timeout;
        if error.violates_protocol {
            self.protocol_errors.note(error.text.clone());
        }
        Failure::Indefinite {
            code: error.code,
            text: error.text,
        }
    }

    fn spawn(&self) -> Result<ClientProcess, WorldError> {
        let ClientProcessConfig { launch, directory, .. } = self.start.clone();
        let log = launch.log.clone();
        let (_child, input, output) = SupervisedChild::start(&self.spawner, launch, Some(directory))?;
        Ok(ClientProcess {
            _child,
            input,
            output,
            log,
            last_id: 0,
            pending_since: None,
            is_ready: false,
        })
    }

    /// Makes sure that a process is ready for a request. If it needs more time, the error is [`Failure::NotSent`].
    pub(super) async fn ensure_process_ready(&mut self, within: Duration) -> Result<(), Failure> {
        let until = Instant::now() + within;
        if self.running.is_none() {
            self.check_ports().await?;
            let mut running = self.spawn().map_err(|error| Failure::NotSent(error.to_string()))?;
            let init = Body::init(&self.node.to_string(), self.start.nodes.iter().map(NodeId::to_string));
            let init = self
                .workload
                .iter()
                .fold(init, |init, name| init.with("workload", name.as_str()));
            let sent = running.send(&self.name, self.node, init, self.start.init_within).await;
            sent.map_err(|error| self.record_error(error))?;
            self.running = Some(running);
        }
        let running = self.running.as_mut().expect("it was just started");
        let (time_limit, subject, still_waiting) = match running.is_ready {
            true => (LATE_RESPONSE_TIMEOUT, "", "is still busy with its last request"),
            false => (self.start.init_within, " to `init`", NO_INIT_RESPONSE),
        };
        let error = match running.pending_since {
            // Without a pending request, any output is an error.
            None => running.read_response().now_or_never().and_then(Result::err),
            Some(since) => match timeout_at(until, running.read_response()).await {
                Ok(Ok(response)) if running.is_ready || response.kind() == Some("init_ok") => None,
                Ok(Ok(response)) => Some(ClientError::unavailable(
                    format!("the client responded to `init` with {:?}", response.kind()),
                    self.has_started && response.as_error().is_some(),
                )),
                Ok(Err(error)) => Some(error),
                Err(_) if since.elapsed() < time_limit => {
                    return Err(Failure::NotSent(format!("the client {still_waiting}")));
                }
                Err(_) => Some(ClientError::unavailable(
                    format!("the client did not respond{subject} within {} s", time_limit.as_secs()),
                    self.has_started,
                )),
            },
        };
        if let Some(error) = error {
            self.running = None;
            return Err(self.record_error(error));
        }
        running.is_ready = true;
        self.has_started = true;
        Ok(())
    }
}

impl ClientProcess {
    /// Writes a request with the `msg_id` in `last_id`.
    async fn send(&mut self, client: &str, node: NodeId, body: Body, within: Duration) -> Result<(), ClientError> {
        let line = Message::new(client, node.to_string(), body.with("msg_id", self.last_id)).to_line();
        let Ok(written) = timeout(within, self.input.write_all(line.as_bytes())).await else {
            return Err(ClientError::protocol_violation(
                "the client did not read its request".to_owned(),
            ));
        };
        if written.is_err() {
            let error = self.output.end().await;
            return Err(self.to_client_error(&error));
        }
        self.pending_since = Some(Instant::now());
        Ok(())
    }

    /// Returns the response to the last request. Earlier requests have had theirs, or their process was replaced.
    async fn read_response(&mut self) -> Result<Body, ClientError> {
        let message = self.output.next(Lines::next).await;
        let message = message.map_err(|error| self.to_client_error(&error))?;
        if self.pending_since.take().is_none() || message.body.in_reply_to() != Some(self.last_id) {
            return Err(self.unexpected_message_error(&message));
        }
        Ok(message.body)
    }

    fn unexpected_message_error(&self, message: &Message) -> ClientError {
        let kind = message.body.kind().unwrap_or_default();
        let kind: String = kind.chars().take(40).flat_map(char::escape_debug).collect();
        ClientError::protocol_violation(match message.body.in_reply_to() {
            None => format!("the client sent {kind} without in_reply_to"),
            Some(reply) if (0..=self.last_id).contains(&reply) => {
                format!("the client responded to a request twice, with {kind}")
            }
            Some(_) => format!("the client responded to a request that it was never sent, with {kind}"),
        })
    }

    fn to_client_error(&self, error: &ChildError) -> ClientError {
        if let ChildError::BadLine(line) = error {
            return ClientError::protocol_violation(format!("the client printed {line}"));
        }
        ClientError {
            code: CauseCode::ConnectionLost,
            text: match log_tail(&self.log, 1).as_str() {
                "" => format!("the client exited ({error})"),
                last => format!("the client exited ({error}); the last line of its log: {last}"),
            },
            violates_protocol: false,
        }
    }
}
