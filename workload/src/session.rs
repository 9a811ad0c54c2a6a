//! The part that all drivers share: connect, wait, and perform one operation with its invocation and completion
//! recorded.

use std::collections::BTreeSet;
use std::sync::atomic::{AtomicBool, Ordering};
use std::time::Duration;

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_env::{AsyncRuntime as _, Clock as _, Env, Purpose, Stream};
use tribunal_history::{Cause, CauseCode, MemberId, ProcessId, Revision, Term, Value};
use tribunal_proto::etcdserverpb::ResponseHeader;

use crate::classify::classify;
use crate::client::{Client, Failure, Response};
use crate::generator::{BadReply, ClientIndex, Generator, Next, Op};
use crate::recorder::{Completion, Recorder, Reply};

/// Longest sleep between two checks of the stop flag, short enough that an interrupted run seems to end at once.
const STOP_POLL_INTERVAL: Duration = Duration::from_millis(50);

/// First and longest wait between two connection attempts. A node needs some hundred milliseconds to restart, and its
/// first operations afterwards reveal lost data, so the waits stay short.
const BACKOFF_FIRST: Duration = Duration::from_millis(20);
const BACKOFF_MAX: Duration = Duration::from_millis(250);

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

/// A client and its environment.
pub struct Worker<'a, E, C, R> {
    /// The environment.
    pub env: &'a E,
    /// The connection to the node.
    pub client: &'a mut C,
    /// The recorder of the client's operations.
    pub recorder: &'a R,
    /// The client's process number, replaced after an indeterminate operation; no other client uses it.
    pub process: ProcessId,
    /// The client's index, which selects its streams of random numbers.
    pub lane: ClientIndex,
    /// Pace and timeouts.
    pub settings: Settings,
    /// Ends the work early when set.
    pub stop: &'a AtomicBool,
    /// Indices, from 0, of the operations that the client may send; `None` for all. The others are skipped as if they
    /// had been performed, so that a run can be shrunk without moving anything else.
    pub kept: Option<&'a BTreeSet<u32>>,
}

/// A worker with an end time.
pub(crate) struct Session<'a, E, C, R> {
    worker: Worker<'a, E, C, R>,
    until: Duration,
    retired: bool,
    backoff: ChaCha8Rng,
    /// Numbers of operations so far, by result.
    pub(crate) counts: Counts,
    /// Number of process numbers used, one after the other.
    pub(crate) processes: u32,
    /// Failed connection attempts.
    pub(crate) connects_failed: u64,
    /// The longest time by which a sleep overran: stalls of our own scheduling.
    pub(crate) stall: Duration,
    /// Number of operations so far, including skipped ones.
    index: u32,
}

impl<'a, E: Env, C: Client, R: Recorder> Session<'a, E, C, R> {
    /// Creates a session that lasts for `limit`, or until the worker is told to stop.
    pub(crate) fn new(worker: Worker<'a, E, C, R>, limit: Duration) -> Self {
        Self {
            until: worker.env.clock().monotonic().saturating_add(limit),
            retired: false,
            // Separate from the pace, so that the number of failed connection attempts, which depends on timing, does
            // not change the pace.
            backoff: worker.env.rng(Stream {
                purpose: Purpose::Pace,
                a: u64::from(worker.lane.index),
                b: 1,
            }),
            worker,
            counts: Counts::default(),
            processes: 1,
            connects_failed: 0,
            stall: Duration::ZERO,
            index: 0,
        }
    }

    /// Makes the session last for `limit` from now.
    pub(crate) fn reset_deadline(&mut self, limit: Duration) {
        self.until = self.now().saturating_add(limit);
    }

    pub(crate) fn now(&self) -> Duration {
        self.worker.env.clock().monotonic()
    }

    /// Returns whether the session has ended.
    pub(crate) fn is_over(&self) -> bool {
        self.worker.stop.load(Ordering::Relaxed) || self.now() >= self.until
    }

    /// Sleeps until `moment` or the end of the session.
    pub(crate) async fn sleep_until(&mut self, moment: Duration) {
        let moment = moment.min(self.until);
        while !self.is_over() {
            let now = self.now();
            let left = moment.saturating_sub(now);
            if left.is_zero() {
                return;
            }
            let requested = left.min(STOP_POLL_INTERVAL);
            E::Runtime::sleep(requested).await;
            let slept = self.now().saturating_sub(now);
            self.stall = self.stall.max(slept.saturating_sub(requested));
        }
    }

    /// Connects, with growing and jittered waits between attempts. Returns false if the session ended first.
    pub(crate) async fn connect(&mut self) -> bool {
        let mut wait = BACKOFF_FIRST;
        while !self.is_over() {
            if self.connect_once().await {
                return true;
            }
            self.connects_failed += 1;
            let jittered = wait.mul_f64(self.backoff.random_range(0.5..=1.0));
            self.sleep_until(self.now().saturating_add(jittered)).await;
            wait = (wait * 2).min(BACKOFF_MAX);
        }
        false
    }

    pub(crate) async fn connect_once(&mut self) -> bool {
        let within = self.worker.settings.connect_timeout;
        let attempt = E::Runtime::timeout(within + GRACE, self.worker.client.connect(within)).await;
        matches!(attempt, Ok(Ok(())))
    }

    /// Counts the next operation and returns whether it is skipped.
    pub(crate) fn skips_next(&mut self) -> bool {
        let index = self.index;
        self.index = index.saturating_add(1);
        self.worker.kept.is_some_and(|kept| !kept.contains(&index))
    }

    /// Returns whether all remaining operations are skipped.
    pub(crate) fn skips_rest(&self) -> bool {
        let last = self.worker.kept.map(|kept| kept.last());
        last.is_some_and(|last| last.is_none_or(|last| *last < self.index))
    }

    /// Sends the requests of an operation, one after the other, all within the given time.
    pub(crate) async fn send_requests(
        &mut self,
        generator: &mut dyn Generator,
        op: &Op,
        within: Duration,
    ) -> Completion {
        if let Some(service) = generator.service(op) {
            let answer = E::Runtime::timeout(within + GRACE, self.worker.client.serve(service, within)).await;
            return match answer.unwrap_or(Err(Failure::Deadline)) {
                Ok(answer) => match generator.served(op, &answer) {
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
            let answer = E::Runtime::timeout(left + GRACE, self.worker.client.call(call, left)).await;
            match answer.unwrap_or(Err(Failure::Deadline)) {
                Ok(response) => responses.push(response),
                Err(failure) => return classify(access, &failure),
            }
            match generator.proceed(op, &responses) {
                Ok(Next::Done(output)) => {
                    return Completion::Ok(reply_with_header(output, responses.last().and_then(Response::header)));
                }
                Ok(Next::Ask(next, effect)) => (call, access) = (next, effect),
                Ok(Next::Failed(cause)) => return Completion::Fail(cause),
                Err(bad) => return bad_reply_completion(&bad),
            }
        }
    }

    /// Performs one operation on the established connection, even if it outlasts the session. Returns whether it
    /// succeeded.
    pub(crate) async fn perform(&mut self, generator: &mut dyn Generator, op: &Op) -> bool {
        if self.retired {
            self.worker.process = self.worker.recorder.new_process();
            self.processes += 1;
            self.retired = false;
        }
        let within = self.worker.settings.operation_timeout;
        let began = self.now();
        self.worker
            .recorder
            .invoked(self.worker.process, self.worker.client.node(), op.function, &op.input);
        let mut completion = self.send_requests(generator, op, within).await;
        let redirect = self.worker.client.redirected_to();
        if let (Completion::Ok(reply), Some(node)) = (&mut completion, redirect) {
            reply.member = Some(MemberId(node.0.into()));
        }
        self.worker.recorder.completed(self.worker.process, &completion);
        match completion {
            Completion::Ok(_) => self.counts.ok += 1,
            Completion::Fail(_) => self.counts.fail += 1,
            Completion::Info(_) => {
                self.counts.info += 1;
                self.retired = true;
            }
        }
        if generator.is_write(op) && matches!(completion, Completion::Ok(_)) {
            let node = redirect.unwrap_or(self.worker.client.node());
            self.worker.recorder.write_acknowledged(node, began);
            self.worker.recorder.key_written(node, &op.key);
        }
        generator.observe(op, &completion);
        matches!(completion, Completion::Ok(_))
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
