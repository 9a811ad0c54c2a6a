//! Shows that a client works before the first fault, so that a mistake in its setup is not blamed on the store.
//!
//! Through each node, one request at a time, a client reads a key that was never written, writes another one, and reads that.
//! Requests are repeated until the start timeout, since a node that accepts connections may still be electing a leader.
//!
//! They are part of the history. Only their form is examined here, so a wrong number is left to the checker. A response
//! that is no value at all is recorded as a failure, because the client has not yet shown that it understands the store.

mod error;

use std::sync::atomic::Ordering;
use std::time::Duration;

use tribunal_env::{AsyncRuntime as _, Clock as _, Env};
use tribunal_history::{Cause, CauseCode, Value};
use tribunal_workload::classify::{Access, classify};
use tribunal_workload::definition::Protocol;
use tribunal_workload::drive::perform_unrecorded;
use tribunal_workload::{Client, Completion, Generator, Op, Recorder, Worker};
use tribunal_world_process::Cluster;

pub(crate) use self::error::SetupError;
use self::error::{FailedRequest, Problem};
use crate::config::spec::RunSpec;

/// The pause between two rounds grows with the time spent, so that a slow start leaves few indeterminate writes.
const PAUSE_MIN: Duration = Duration::from_millis(20);
const PAUSE_MAX: Duration = Duration::from_secs(1);

/// Time after which the user is told what fails. Most elections are over by then.
const NOTICE_AFTER: Duration = Duration::from_secs(3);

/// Number of rounds with unusable values after which a store that accepts writes gets no more time.
const UNUSABLE_ROUNDS_MAX: u32 = 20;

/// The settings of the first requests.
pub(crate) struct FirstRequests<'a> {
    pub workload: &'a str,
    pub protocol: Protocol,
    pub is_declared: bool,
    /// True if clients move to the leader, so that one of them stands for all.
    pub is_routed: bool,
    /// True if any data must be left over from an earlier run.
    pub starts_empty: bool,
    pub timeout: Duration,
    pub cluster: Option<&'a Cluster>,
    pub notice: &'a dyn Fn(&str),
}

/// The requests for each node, in their order.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum Step {
    ReadMissing,
    Write,
    ReadWritten,
}

/// A request that has not succeeded yet.
struct PendingRequest {
    step: Step,
    /// The index of its worker.
    worker: usize,
    failure: Option<FailedRequest>,
}

/// The first requests while they are sent.
struct Trial<'a, 'w, E, C, R> {
    settings: &'a FirstRequests<'a>,
    workers: Vec<Worker<'w, E, C, R>>,
    generator: &'a mut dyn Generator,
    missing_key: String,
    written_key: String,
    pending: Vec<PendingRequest>,
    /// The values of the writes that may have taken effect.
    written: Vec<Value>,
    /// An acknowledged write whose response looks like an error. It gets the blame if no read finds a value.
    doubtful_write: Option<FailedRequest>,
    has_read_value: bool,
}

impl<'a> FirstRequests<'a> {
    /// Returns `None` if the user has set up no client, or if the workload has no plain write and read.
    pub fn of_run(spec: &'a RunSpec, cluster: Option<&'a Cluster>, notice: &'a dyn Fn(&str)) -> Option<Self> {
        let system = &spec.system;
        let workload = spec.clients.workload.name();
        let protocol = spec.clients.factory.protocol();
        let applies = match protocol {
            Protocol::Etcd => system.has_configured_client && matches!(workload, "register" | "append"),
            _ => spec.clients.workload.profile().is_built_in,
        };
        applies.then_some(Self {
            workload,
            protocol,
            is_declared: system.has_declared_client,
            is_routed: system.routes_to_leader,
            starts_empty: system.has_configured_client && !system.may_hold_old_data,
            timeout: system.start_timeout,
            cluster,
            notice,
        })
    }

    /// Returns the number of clients that [`FirstRequests::send`] needs for so many nodes.
    pub fn client_count(&self, nodes: usize) -> usize {
        if self.is_routed { nodes.min(1) } else { nodes }
    }

    /// Sends the requests through each client, and returns the keys that were written. The first generator supplies all
    /// values. A stop or a node's crash ends this early, and is left to the caller to report.
    pub async fn send<'w, E: Env, C: Client, R: Recorder>(
        &self,
        clients: impl IntoIterator<Item = (Worker<'w, E, C, R>, &'w mut dyn Generator)>,
    ) -> Result<Vec<String>, SetupError> {
        let (mut workers, generators): (Vec<_>, Vec<_>) = clients.into_iter().unzip();
        let Some(generator) = generators.into_iter().next() else {
            return Ok(Vec::new());
        };
        for worker in &mut workers {
            worker.process = worker.recorder.new_process();
        }

        let mut pending = Vec::new();
        for step in [Step::ReadMissing, Step::Write, Step::ReadWritten] {
            pending.extend((0..workers.len()).map(|worker| PendingRequest {
                step,
                worker,
                failure: None,
            }));
        }

        // The first key is the most contended one, where indeterminate writes would slow the checker down.
        let keys = generator.keys();
        let mut trial = Trial {
            settings: self,
            workers,
            generator,
            missing_key: keys.first().cloned().unwrap_or_default(),
            written_key: keys.last().cloned().unwrap_or_default(),
            pending,
            written: Vec::new(),
            doubtful_write: None,
            has_read_value: false,
        };
        trial.run().await?;
        Ok(trial.generator.touched(&trial.generator.read(&trial.written_key)))
    }
}

impl<E: Env, C: Client, R: Recorder> Trial<'_, '_, E, C, R> {
    async fn run(&mut self) -> Result<(), SetupError> {
        let settings = self.settings;
        let clock = self.workers[0].env.clock();
        let began = clock.monotonic();
        let mut has_notified = false;
        let mut unusable_rounds = 0;

        loop {
            self.send_round().await;
            let Some((failure, works_elsewhere)) = self.first_failure().filter(|_| !self.must_end()) else {
                return Ok(());
            };

            let waited = clock.monotonic().saturating_sub(began);
            let error = failure.to_error(settings, works_elsewhere);
            unusable_rounds += u32::from(
                matches!(failure.problem, Problem::NotAValue(_) | Problem::NoVersion) && !self.is_pending(Step::Write),
            );
            if waited >= settings.timeout
                || unusable_rounds >= UNUSABLE_ROUNDS_MAX
                || matches!(failure.problem, Problem::OldData(_))
            {
                return Err(error);
            }

            if waited >= NOTICE_AFTER && !std::mem::replace(&mut has_notified, true) {
                let timeout = settings.timeout;
                (settings.notice)(&format!(
                    "waiting for {} to serve, for up to {timeout:?}: {}",
                    failure.node, error.detail
                ));
            }
            E::Runtime::sleep((waited / 8).clamp(PAUSE_MIN, PAUSE_MAX)).await;
        }
    }

    fn must_end(&self) -> bool {
        let has_crashed = self
            .settings
            .cluster
            .is_some_and(|cluster| !cluster.unexpected_exits().is_empty());
        has_crashed || self.workers[0].stop.load(Ordering::SeqCst)
    }

    fn is_pending(&self, step: Step) -> bool {
        self.pending.iter().any(|request| request.step == step)
    }

    /// Returns the failure that best explains the others, and whether its request has succeeded on another node.
    fn first_failure(&self) -> Option<(&FailedRequest, bool)> {
        let failures = self.pending.iter().filter_map(|request| request.failure.as_ref());
        let failure = failures.min_by_key(|failure| match failure.problem {
            Problem::OldData(_) => 0,
            // Followers reject even the requests that the leader finds malformed.
            _ => 1 + 2 * u8::from(failure.step == Step::ReadMissing) + u8::from(!failure.has_own_advice()),
        })?;

        let failing = self
            .pending
            .iter()
            .filter(|request| request.step == failure.step)
            .count();
        Some((failure, (1..self.workers.len()).contains(&failing)))
    }

    /// Tries each pending request whose turn has come.
    async fn send_round(&mut self) {
        let mut index = 0;
        while let Some(&PendingRequest { step, worker, .. }) = self.pending.get(index) {
            if self.is_due(step) && !self.must_end() {
                let Err(failure) = self.attempt(step, worker).await else {
                    self.pending.remove(index);
                    continue;
                };

                // A routed client moves on after a failure, and a follower's rejection says less than the leader's response.
                let kept = &mut self.pending[index].failure;
                if !self.settings.is_routed
                    || failure.has_own_advice()
                    || !kept.as_ref().is_some_and(FailedRequest::has_own_advice)
                {
                    *kept = Some(*failure);
                }
            }
            index += 1;
        }
    }

    fn is_due(&self, step: Step) -> bool {
        // After a write, these cannot show how the store reports that it has no data. Other collections never become empty again.
        let reads_first =
            self.missing_key == self.written_key && matches!(self.settings.workload, "register" | "queue" | "bank");
        match step {
            // A node that does not serve writes may also serve stale reads, which must not hide the setup error.
            Step::ReadMissing => {
                self.missing_key != self.written_key || self.written.is_empty() || !self.is_pending(Step::Write)
            }
            Step::Write => !reads_first || !self.is_pending(Step::ReadMissing),
            Step::ReadWritten => !self.is_pending(Step::Write),
        }
    }

    async fn attempt(&mut self, step: Step, index: usize) -> Result<(), Box<FailedRequest>> {
        let worker = &mut self.workers[index];
        let within = worker.settings.connect_timeout.max(worker.settings.operation_timeout);
        if let Err(failure) = worker.client.connect(within).await
            && let Completion::Fail(cause) | Completion::Info(cause) = classify(Access::Read, &failure)
        {
            return Err(Box::new(FailedRequest::unsent(step, worker.client.node(), cause)));
        }

        let op = match step {
            Step::ReadMissing => self.generator.read(&self.missing_key),
            Step::Write => self.generator.write(&self.written_key),
            Step::ReadWritten => self.generator.read(&self.written_key),
        };
        let completion = self.perform(step, index, &op).await?;

        // A queue's consumer must acknowledge what it has received. The generator learns nothing else, so that the workload
        // does not depend on these requests.
        if op.function == "receive" && matches!(&completion, Completion::Ok(reply) if !reply.output.is_null()) {
            self.generator.observe(&op, &completion);
            let ack = self.generator.read(&self.written_key);

            // A value without an acknowledgment is delivered again, and an `ack` that never succeeds is a gap in the coverage.
            let _ = self.perform(step, index, &ack).await;
            self.generator.observe(&ack, &completion);
        }
        Ok(())
    }

    /// Performs and records an operation. Returns its completion if that shows a client that works.
    async fn perform(&mut self, step: Step, index: usize, op: &Op) -> Result<Completion, Box<FailedRequest>> {
        let worker = &mut self.workers[index];
        let node = worker.client.node();
        worker.recorder.invoked(worker.process, node, op.function, &op.input);
        let borrowed = Worker {
            client: &mut *worker.client,
            ..*worker
        };
        let mut completion = perform_unrecorded(borrowed, self.generator, op).await;

        let exchange = worker.client.last_exchange().unwrap_or_default();
        let failed = |problem| FailedRequest::new(step, node, op, exchange.clone(), problem);
        let failure = match &completion {
            Completion::Fail(cause) | Completion::Info(cause) => Some(failed(Problem::Unsuccessful(cause.clone()))),
            Completion::Ok(_) if step == Step::Write => {
                self.doubtful_write = exchange.flaw.is_some().then(|| failed(Problem::NothingFound));
                None
            }
            Completion::Ok(reply) if is_empty(&reply.output) && self.is_value(&reply.output) => {
                let doubt = self
                    .doubtful_write
                    .clone()
                    .or(exchange.flaw.is_some().then(|| failed(Problem::NothingFound)));
                doubt.filter(|_| step == Step::ReadWritten && !self.has_read_value)
            }
            Completion::Ok(reply) => {
                let problem = self.examine_data(step, &reply.output);
                self.has_read_value |= problem.is_none();
                problem
                    .or(exchange.lacks_version.then_some(Problem::NoVersion))
                    .map(failed)
            }
        };

        if failure.is_some()
            && let Completion::Ok(reply) = &completion
        {
            let cause = Cause {
                code: CauseCode::BadReply,
                text: format!("a first request returned {}", tribunal_reports::brief(&reply.output)),
            };
            completion = match op.access {
                Access::Write if step == Step::ReadWritten => Completion::Info(cause),
                Access::Read | Access::Write => Completion::Fail(cause),
            };
        }
        if step == Step::Write && !matches!(completion, Completion::Fail(_)) {
            self.written.push(op.input.get("value").cloned().unwrap_or_default());
        }

        let worker = &mut self.workers[index];
        worker.recorder.completed(worker.process, &completion);
        if let Completion::Info(_) = completion {
            worker.process = worker.recorder.new_process();
        }
        failure.map_or(Ok(completion), |failure| Err(Box::new(failure)))
    }

    /// Returns true if an output has the form of the workload's data.
    fn is_value(&self, output: &Value) -> bool {
        // Workloads write only positive numbers, and many stores return 0 or -1 for a missing key.
        let is_element = |value: &Value| value.as_int().is_some_and(|number| number > 0);
        match self.settings.workload {
            _ if self.settings.protocol == Protocol::Etcd => true,
            "register" | "queue" => output.is_null() || is_element(output),
            "counter" => output.is_null() || output.as_int().is_some(),
            "set" | "listing" => output.is_null() || output.as_elements().is_some_and(|all| all.iter().all(is_element)),
            _ => true,
        }
    }

    fn examine_data(&self, step: Step, output: &Value) -> Option<Problem> {
        if !self.is_value(output) {
            // The store has claimed a wrong number for a key that it has.
            let is_wrong_number =
                step == Step::ReadWritten && self.settings.workload == "register" && output.as_int().is_some();
            return (!is_wrong_number).then(|| Problem::NotAValue(output.clone()));
        }

        let is_old = match self.settings.workload {
            "register" => output.as_int().is_some() && !self.written.contains(output),
            "set" | "listing" | "counter" | "queue" => self.written.is_empty(),
            _ => false,
        };
        (is_old && step == Step::ReadMissing && self.settings.starts_empty).then(|| Problem::OldData(output.clone()))
    }
}

fn is_empty(output: &Value) -> bool {
    output.is_null() || output.as_int() == Some(0) || output.as_elements().is_some_and(<[Value]>::is_empty)
}
