//! The one client: it connects, and performs one operation at a time with its invocation and completion recorded.

use std::collections::BTreeSet;
use std::sync::Arc;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tribunal_env::{AsyncRuntime as _, Clock as _, Env};
use tribunal_history::{Cause, CauseCode, MemberId, NodeId, ProcessId, Revision, Seq, Term, Value};
use tribunal_proto::etcdserverpb::ResponseHeader;

use crate::classify::classify;
use crate::client::{Client, Failure, Response};
use crate::generator::{BadReply, ClientIndex, Generator, Next, Op};
use crate::recorder::{Completion, Recorder, Reply};

/// Extra time beyond a client's deadline before the driver stops waiting, so that a client that ignores its deadline
/// cannot hang a run.
const GRACE: Duration = Duration::from_millis(500);

/// Pace and timeouts of clients.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub struct Settings {
    /// Mean time between the starts of two operations of one client; zero starts the next one as soon as the last has
    /// ended.
    pub gap_mean: Duration,
    /// Timeout of an operation.
    pub operation_timeout: Duration,
    /// Timeout of one connection attempt.
    pub connect_timeout: Duration,
}

impl Settings {
    /// Default of [`Settings::operation_timeout`]. As long as an election with etcd's timeouts, so that most operations
    /// survive one, and much shorter than a fault, so that the client of a partitioned node sends several operations
    /// during the fault, when the responses reveal the most.
    pub const OPERATION_TIMEOUT: Duration = Duration::from_secs(1);

    /// Default of [`Settings::connect_timeout`]: a node on the same machine accepts at once or is stopped.
    pub const CONNECT_TIMEOUT: Duration = Duration::from_millis(500);

    /// Returns settings with the default timeouts and a pace at which `clients` clients together start `per_second`
    /// operations per second. A rate that is not a positive number means no pause between operations.
    pub fn at_rate(per_second: f64, clients: u32) -> Self {
        Self {
            gap_mean: Duration::try_from_secs_f64(f64::from(clients) / per_second).unwrap_or_default(),
            operation_timeout: Self::OPERATION_TIMEOUT,
            connect_timeout: Self::CONNECT_TIMEOUT,
        }
    }
}

/// Numbers of operations by result.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq)]
pub struct Counts {
    /// Successful operations.
    pub ok: u64,
    /// Operations that definitely had no effect.
    pub fail: u64,
    /// Indeterminate operations.
    pub info: u64,
}

impl Counts {
    /// Counts one more operation.
    pub fn count(&mut self, completion: &Completion) {
        match completion {
            Completion::Ok(_) => self.ok += 1,
            Completion::Fail(_) => self.fail += 1,
            Completion::Info(_) => self.info += 1,
        }
    }

    /// Returns the number of all operations.
    pub fn total(self) -> u64 {
        self.ok + self.fail + self.info
    }
}

impl std::ops::AddAssign for Counts {
    fn add_assign(&mut self, other: Self) {
        self.ok += other.ok;
        self.fail += other.fail;
        self.info += other.info;
    }
}

/// A client with all that it needs to work. Every operation of every phase and command goes through one.
pub struct Worker<E, C, R> {
    /// The environment.
    pub env: E,
    /// The connection to the node.
    pub client: C,
    /// The source of the client's operations.
    pub generator: Box<dyn Generator>,
    /// The recorder of the client's operations.
    pub recorder: R,
    /// The process of the next operation, which no other client uses; `None` for a new one.
    pub process: Option<ProcessId>,
    /// The client's index, which selects its streams of random numbers.
    pub lane: ClientIndex,
    /// Pace and timeouts.
    pub settings: Settings,
    /// Ends the work early when set.
    pub stop: Arc<AtomicBool>,
    /// Indices, from 0, of the operations that the client may send; `None` for all. The others are skipped as if they
    /// had been performed, so that a run can be shrunk without moving anything else.
    pub kept: Option<BTreeSet<u32>>,
}

/// An operation that has ended.
#[derive(Clone, Debug, PartialEq, Eq)]
pub struct Performed {
    /// Its result.
    pub completion: Completion,
    /// The number of its invocation in the history.
    pub invoked: Seq,
    /// The node that has responded, which differs from the client's own after a redirect.
    pub node: NodeId,
    /// The time from its invocation to its completion.
    pub took: Duration,
}

impl Performed {
    /// Returns true if it succeeded.
    pub fn is_ok(&self) -> bool {
        matches!(self.completion, Completion::Ok(_))
    }
}

impl<E: Env, C: Client, R: Recorder> Worker<E, C, R> {
    /// Creates a client with the default settings, which nothing stops.
    pub fn new(env: E, client: C, generator: Box<dyn Generator>, recorder: R) -> Self {
        Self {
            env,
            client,
            generator,
            recorder,
            process: None,
            lane: ClientIndex { index: 0, count: 1 },
            settings: Settings::at_rate(0.0, 1),
            stop: Arc::default(),
            kept: None,
        }
    }

    /// Gives the next operation a new process. An indeterminate operation does that by itself, so it is needed only for a
    /// new connection, or if another client has had the same process.
    pub fn retire_process(&mut self) {
        self.process = None;
    }

    /// Returns the node that has served the last request.
    pub fn serving_node(&self) -> NodeId {
        self.client.redirected_to().unwrap_or(self.client.node())
    }

    /// Tries once to connect, unless the client is connected. This is not an operation.
    ///
    /// # Errors
    /// Returns the reason if there is no connection.
    pub async fn connect(&mut self) -> Result<(), Failure> {
        let within = self.settings.connect_timeout;
        let connected = E::Runtime::timeout(within + GRACE, self.client.connect(within)).await;
        connected.unwrap_or(Err(Failure::Deadline))
    }

    /// Tries once to connect, and then performs an operation.
    ///
    /// # Errors
    /// Returns the reason if there is no connection. Nothing was sent or recorded then.
    pub async fn connect_and_perform(&mut self, op: &Op) -> Result<Performed, Failure> {
        self.connect().await?;
        Ok(self.perform(op).await)
    }

    /// Performs and records an operation on the established connection, and tells the generator its result.
    pub async fn perform(&mut self, op: &Op) -> Performed {
        let began = self.now();
        let name_member = |client: &C, completion: &mut Completion| {
            if let (Completion::Ok(reply), Some(node)) = (completion, client.redirected_to()) {
                reply.member = Some(MemberId(node.0.into()));
            }
        };
        let performed = self.perform_and_examine(op, name_member).await;

        if performed.is_ok() && self.generator.is_write(op) {
            self.recorder.write_acknowledged(performed.node, began);
            self.recorder.key_written(performed.node, &op.key);
        }
        self.generator.observe(op, &performed.completion);
        performed
    }

    /// Performs an operation, and lets `examine` change its completion before that is recorded. The generator learns
    /// nothing of it.
    pub async fn perform_and_examine(&mut self, op: &Op, examine: impl FnOnce(&C, &mut Completion)) -> Performed {
        // The process is taken while the operation is open, so it also retires if this future is dropped.
        let process = self.process.take().unwrap_or_else(|| self.recorder.new_process());
        let began = self.now();
        let invoked = self
            .recorder
            .invoked(process, self.client.node(), op.function, &op.input);

        let mut completion = self.send_requests(op).await;
        examine(&self.client, &mut completion);
        self.recorder.completed(process, &completion);

        // An indeterminate operation may still be running.
        self.process = (!matches!(completion, Completion::Info(_))).then_some(process);
        Performed {
            completion,
            invoked,
            node: self.serving_node(),
            took: self.now().saturating_sub(began),
        }
    }

    /// Sends the requests of an operation, one after the other, all within its timeout.
    async fn send_requests(&mut self, op: &Op) -> Completion {
        let within = self.settings.operation_timeout;
        if let Some(service) = self.generator.service(op) {
            let answer = E::Runtime::timeout(within + GRACE, self.client.serve(service, within)).await;
            return match answer.unwrap_or(Err(Failure::Deadline)) {
                Ok(answer) => match self.generator.served(op, &answer) {
                    Ok(output) => Completion::Ok(reply_with_header(output, answer.header())),
                    Err(bad) => bad_reply_completion(&bad),
                },
                Err(failure) => classify(op.access, &failure),
            };
        }
        let until = self.now().saturating_add(within);
        let mut call = op.call.clone();
        let mut access = op.access;
        let mut responses: Vec<Response> = Vec::new();
        loop {
            let left = until.saturating_sub(self.now());
            let answer = E::Runtime::timeout(left + GRACE, self.client.call(call, left)).await;
            match answer.unwrap_or(Err(Failure::Deadline)) {
                Ok(response) => responses.push(response),
                Err(failure) => return classify(access, &failure),
            }
            match self.generator.proceed(op, &responses) {
                Ok(Next::Done(output)) => {
                    return Completion::Ok(reply_with_header(output, responses.last().and_then(Response::header)));
                }
                Ok(Next::Ask(next, effect)) => (call, access) = (next, effect),
                Ok(Next::Failed(cause)) => return Completion::Fail(cause),
                Err(bad) => return bad_reply_completion(&bad),
            }
        }
    }

    pub(crate) fn now(&self) -> Duration {
        self.env.clock().monotonic()
    }
}

fn bad_reply_completion(bad: &BadReply) -> Completion {
    Completion::Info(Cause {
        code: CauseCode::BadReply,
        text: bad.to_string(),
    })
}

/// Adds the header's fields to `output`; zeros mean that etcd did not set them.
fn reply_with_header(output: Value, header: Option<&ResponseHeader>) -> Reply {
    Reply {
        output,
        revision: header
            .map(|header| Revision(header.revision))
            .filter(|revision| revision.0 != 0),
        term: header.map(|header| Term(header.raft_term)).filter(|term| term.0 != 0),
        member: header
            .map(|header| MemberId(header.member_id))
            .filter(|member| member.0 != 0),
    }
}
