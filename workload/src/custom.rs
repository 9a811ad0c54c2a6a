//! Workloads of your own JSON requests.

use rand::RngExt as _;
use rand_chacha::ChaCha8Rng;
use tribunal_history::Value;
use tribunal_maelstrom::{Body, Value as Json};

use crate::classify::Access;
use crate::client::{Call, Response};
use crate::definition::{GeneratorContext, Profile, Protocol, Workload};
use crate::generator::{BadReply, Generator, Next, Op, UniqueValues};
use crate::recorder::Completion;
use crate::roles::FunctionRoles;
use crate::rpc;

/// A workload that sends JSON requests to the system's client. Every such type is a [`Workload`].
///
/// Each client works with a clone of its own. The history records a request's fields as the operation's input, and the
/// fields of the `…_ok` response as its output.
pub trait MessageWorkload: Clone + Send + Sync + 'static {
    /// Returns the name in flags and reports.
    fn name(&self) -> &str;

    /// Returns the client's next request.
    fn next(&mut self, draw: &mut Draw<'_>) -> Request;

    /// Returns the requests that one client sends before all others start. Each is repeated until it succeeds.
    fn setup(&self) -> Vec<Request> {
        Vec::new()
    }

    /// Returns the requests that are sent through each node after all faults have ended. Each is repeated until it
    /// succeeds.
    fn final_reads(&self) -> Vec<Request> {
        Vec::new()
    }

    /// Receives the output of each of the client's successful requests.
    fn observe(&mut self, _function: &str, _output: &Value) {}

    /// Returns true if the client has no more requests.
    fn is_exhausted(&self) -> bool {
        false
    }
}

/// Random numbers that derive from the seed of the run.
#[derive(Debug)]
pub struct Draw<'a> {
    rng: &'a mut ChaCha8Rng,
    values: &'a mut UniqueValues,
}

impl Draw<'_> {
    /// Returns true with this probability, from 0 to 1.
    pub fn chance(&mut self, probability: f64) -> bool {
        self.rng.random::<f64>() < probability
    }

    /// Returns a number below `count`, or 0 if `count` is 0.
    pub fn below(&mut self, count: u32) -> u32 {
        self.rng.random_range(0..count.max(1))
    }

    /// Returns a positive number that no other call returns, on any client of the run.
    pub fn unique(&mut self) -> i64 {
        self.values.next_value()
    }
}

/// A request: a message type and its fields.
#[derive(Clone, Debug)]
pub struct Request {
    function: &'static str,
    access: Access,
    body: Body,
}

impl Request {
    /// Creates a request that changes nothing. If it times out, it is recorded as failed.
    pub fn read(function: &'static str) -> Self {
        Self {
            access: Access::Read,
            ..Self::write(function)
        }
    }

    /// Creates a request that may change the store. If it times out, it is recorded as indeterminate.
    pub fn write(function: &'static str) -> Self {
        Self {
            function,
            access: Access::Write,
            body: Body::of_type(function),
        }
    }

    /// Adds a field.
    #[must_use]
    pub fn with(mut self, name: &str, value: impl Into<Json>) -> Self {
        self.body = self.body.with(name, value);
        self
    }

    /// Returns the message type.
    pub fn function(&self) -> &'static str {
        self.function
    }

    fn into_op(self, roles: &FunctionRoles) -> Op {
        roles.declare(self.function, self.access);
        Op {
            function: self.function,
            input: payload_fields(&self.body).unwrap_or_else(|error| panic!("request {}: {error}", self.function)),
            key: String::new(),
            access: self.access,
            call: Call::Message(self.body),
        }
    }
}

/// Returns the fields of a message without those of the protocol.
fn payload_fields(body: &Body) -> Result<Value, BadReply> {
    let mut fields = body.0.clone();
    fields.retain(|name, _| !["type", "msg_id", "in_reply_to"].contains(&name.as_str()));
    rpc::recordable_value(Json::Object(fields))
        .map_err(|error| BadReply(format!("its fields cannot be recorded: {error}")))
}

impl<W: MessageWorkload> Workload for W {
    fn name(&self) -> &str {
        MessageWorkload::name(self)
    }

    fn profile(&self) -> Profile {
        // Only the user knows whether a correct system may reject a write.
        Profile {
            checks_liveness: false,
            ..Profile::default()
        }
    }

    fn supports(&self, protocol: Protocol) -> bool {
        protocol == Protocol::Messages
    }

    fn generator(&self, context: &GeneratorContext) -> Box<dyn Generator> {
        Box::new(MessageGenerator {
            workload: self.clone(),
            values: UniqueValues::new(context.lane),
            finals: self.final_reads(),
            roles: context.roles.clone(),
        })
    }
}

struct MessageGenerator<W> {
    workload: W,
    values: UniqueValues,
    /// The final requests. The driver reads every key at the end, so each of them has its index as a key.
    finals: Vec<Request>,
    roles: FunctionRoles,
}

impl<W: MessageWorkload> Generator for MessageGenerator<W> {
    fn next(&mut self, rng: &mut ChaCha8Rng) -> Op {
        let values = &mut self.values;
        self.workload.next(&mut Draw { rng, values }).into_op(&self.roles)
    }

    fn setup(&self) -> Vec<Op> {
        let requests = self.workload.setup().into_iter();
        requests.map(|request| request.into_op(&self.roles)).collect()
    }

    fn is_exhausted(&self) -> bool {
        self.workload.is_exhausted()
    }

    fn read(&self, key: &str) -> Op {
        let index: usize = key.parse().expect("a key is an index");
        self.finals[index].clone().into_op(&self.roles)
    }

    fn write(&mut self, key: &str) -> Op {
        self.read(key)
    }

    fn touched(&self, _: &Op) -> Vec<String> {
        self.keys()
    }

    fn understand(&self, op: &Op, response: &Response) -> Result<Value, BadReply> {
        payload_fields(rpc::expect_ok_body(op, response)?)
    }

    fn proceed(&self, op: &Op, responses: &[Response]) -> Result<Next, BadReply> {
        rpc::complete_single_request(self, op, responses, |_| None)
    }

    fn observe(&mut self, op: &Op, completion: &Completion) {
        if let Completion::Ok(reply) = completion {
            self.workload.observe(op.function, &reply.output);
        }
    }

    fn keys(&self) -> Vec<String> {
        // Padded, so that the keys sort in the order of the requests.
        (0..self.finals.len()).map(|index| format!("{index:06}")).collect()
    }
}
