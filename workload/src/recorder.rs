//! The interface for recording operations.

use std::time::Duration;

use tribunal_history::{Cause, MemberId, NodeId, ProcessId, Revision, Seq, Term, Value};

/// The contents of a response.
#[derive(Clone, Debug, Default, PartialEq, Eq)]
pub struct Reply {
    /// The result, in the form that the specification parses.
    pub output: Value,
    /// The revision in the header.
    pub revision: Option<Revision>,
    /// The Raft term in the header.
    pub term: Option<Term>,
    /// The member that answered.
    pub member: Option<MemberId>,
}

/// The result of an operation, as far as its client can know.
#[derive(Clone, Debug, PartialEq, Eq)]
pub enum Completion {
    /// It took effect exactly once, between its invocation and its completion.
    Ok(Reply),
    /// It took no effect and never will.
    Fail(Cause),
    /// Indeterminate: it may have taken effect, may still do so, or never will.
    Info(Cause),
}

/// Records operations in the total order of a run. Each method takes the next [`Seq`].
pub trait Recorder: Clone + Send + Sync + 'static {
    /// Records an invocation, and returns its number. Must be called before the first byte is sent.
    fn invoked(&self, process: ProcessId, node: NodeId, function: &str, input: &Value) -> Seq;

    /// Records a completion. Must be called after the response was decoded or the client gave up.
    fn completed(&self, process: ProcessId, completion: &Completion);

    /// Notes that `node` has acknowledged a write that began at this time of the monotonic clock. This is not an event.
    fn write_acknowledged(&self, _node: NodeId, _began: Duration) {}

    /// Notes the key of the write that `node` has just acknowledged. This is not an event.
    #[doc(hidden)]
    fn key_written(&self, _node: NodeId, _key: &str) {}

    /// Returns an unused process number, for a client whose process retired with `info`.
    fn new_process(&self) -> ProcessId;
}
