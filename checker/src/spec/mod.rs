//! Sequential specifications: trait [`Spec`].
//!
//! A specification is the state of one object together with the rule by which an operation changes it and what it
//! returns. The engines know nothing else of an object. A specification that also parses recorded operations implements
//! [`Recorded`] and can be selected by name; see [`register`].
//!
//! Where operations name a key, the object is the one under that key: linearizability is local (Herlihy and Wing 1990,
//! theorem 1), so each key is checked separately.

use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};

use tribunal_history::{Operation, Seq, Value};

pub mod cas_register;
pub mod counter;
pub(crate) mod entry;
pub mod erased;
pub mod etcd_kv;
pub(crate) mod fields;
pub mod fifo_queue;
pub mod kv;
pub mod multi_register;
pub mod mutex;
pub(crate) mod named_mutex;
#[doc(hidden)]
pub mod numbered;
pub mod reentrant_mutex;
pub mod register;
pub mod set;
mod text;
pub mod unique_ids;
pub mod unordered_queue;
pub(crate) mod versioned_kv;
pub mod words;

pub use cas_register::CasRegister;
pub use counter::Counter;
pub(crate) use entry::{Entry, Partition};
pub use erased::Erased;
pub use etcd_kv::EtcdKv;
pub use fields::Fields;
pub use fifo_queue::FifoQueue;
pub use kv::Kv;
pub use multi_register::MultiRegister;
pub use mutex::Mutex;
pub use reentrant_mutex::ReentrantMutex;
pub use register::Register;
pub use set::Set;
pub use text::Text;
pub use unique_ids::UniqueIds;
pub use unordered_queue::UnorderedQueue;

/// A sequential object; the implementing type is its state, and `Default` is its initial state.
///
/// Five methods define an object. [`invoke`](Spec::invoke) is required. Implement
/// [`is_valid_step`](Spec::is_valid_step) if an operation can have more than one correct result,
/// [`partition`](Spec::partition) if operations name a key, and [`class`](Spec::class) and [`value`](Spec::value) so
/// that large histories are decided fast. Each of the others serves one engine or one specification.
///
/// Shaped like stateright's `SequentialSpec`, so that an adapter takes three lines.
pub trait Spec: Clone + Eq + Hash + Default + Send + Sync + 'static {
    /// An operation. Two equal operations are interchangeable.
    type Op: Clone + Eq + Hash + fmt::Debug + Send + Sync;
    /// The result of an operation.
    type Ret: Clone + Eq + Hash + fmt::Debug + Send + Sync;

    /// Applies `op` and returns its result.
    fn invoke(&mut self, op: &Self::Op) -> Self::Ret;

    /// Applies `op` and returns whether `ret` is a correct result of it. If it is not, the state is unspecified
    /// afterwards: callers work on a copy, unless `op` [is a read](Spec::is_read) whatever it returns.
    fn is_valid_step(&mut self, op: &Self::Op, ret: &Self::Ret) -> bool {
        self.invoke(op) == *ret
    }

    /// Returns the key of the object that `op` concerns; none if all operations concern one object.
    fn partition(op: &Self::Op) -> Option<&str> {
        let _ = op;
        None
    }

    /// Classifies the effect of `op` with this result on the value of the object. Searches prune by this, and
    /// counterexamples are shrunk by it, so it must be true; [`Class::Opaque`] always is.
    fn class(op: &Self::Op, ret: Option<&Self::Ret>) -> Class {
        let _ = (op, ret);
        Class::Opaque
    }

    /// Returns the value of the object, as it appears in [`Class`] and in reports.
    fn value(&self) -> Value {
        Value::Null
    }

    // The methods below make searches faster or counterexamples smaller. Every default is correct.

    /// Returns the initial state of the object that `op` concerns: the default, unless the type stands for objects of
    /// different kinds, as [`Erased`] does.
    fn initial(op: &Self::Op) -> Self {
        let _ = op;
        Self::default()
    }

    /// Returns whether `op` with this result leaves every state unchanged. An override that builds no [`Class`] is
    /// faster.
    fn is_read(op: &Self::Op, ret: Option<&Self::Ret>) -> bool {
        Self::class(op, ret).is_read()
    }

    /// Returns the revision in the result, if the store numbers its states.
    fn witness(op: &Self::Op, ret: &Self::Ret) -> Option<u64> {
        let _ = (op, ret);
        None
    }

    /// Returns a weaker operation: legal wherever `op` with `ret` is legal, with the same state after it. For example,
    /// a compare-and-set that succeeded becomes a plain write. Only used for shrinking.
    fn weaken(op: &Self::Op, ret: Option<&Self::Ret>) -> Option<(Self::Op, Option<Self::Ret>)> {
        let _ = (op, ret);
        None
    }

    /// Returns the value that `op` with this result adds to or removes from a first-in, first-out queue. As binding as
    /// [`class`](Spec::class).
    fn passage(op: &Self::Op, ret: Option<&Self::Ret>) -> Option<Passage> {
        let _ = (op, ret);
        None
    }

    /// Returns the parts of the object that `op` with this result concerns, if the object consists of independent
    /// parts, such as the elements of a set. Only used for shrinking.
    fn parts(op: &Self::Op, ret: Option<&Self::Ret>) -> Vec<Value> {
        let _ = (op, ret);
        Vec::new()
    }

    /// Restricts `op` with this result to the `kept` parts of the object; none if nothing remains. A restricted legal
    /// history must be legal.
    fn within(op: &Self::Op, ret: Option<&Self::Ret>, kept: &BTreeSet<Value>) -> Option<(Self::Op, Option<Self::Ret>)> {
        let _ = kept;
        Some((op.clone(), ret.cloned()))
    }

    /// Returns whether [`Class::Grow`] operations alone can turn `from` into `to`. Searches prune by this; `true` is
    /// always correct.
    fn grows(from: &Value, to: &Value) -> bool {
        let _ = (from, to);
        true
    }

    /// Like [`grows`](Spec::grows), for the object that `op` concerns. Only a type that stands for objects of different
    /// kinds overrides it, as [`Erased`] does.
    fn grows_by(op: &Self::Op, from: &Value, to: &Value) -> bool {
        let _ = op;
        Self::grows(from, to)
    }

    /// Like [`grows`](Spec::grows), from this state. An override that builds no [`Value`] is faster.
    fn may_grow_to(&self, to: &Value) -> bool {
        Self::grows(&self.value(), to)
    }

    /// Returns whether `op` reads a state from before the current one.
    fn looks_back(op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// Drops the past states that only operations which [look back](Self::looks_back) need. Call it only if none
    /// follows.
    fn forget_past(&mut self) {}

    /// Returns a 128-bit fingerprint of the state. Two different states share one with a probability of about 2^-128.
    fn fingerprint(&self) -> u128 {
        fingerprint_of(self)
    }
}

/// The effect of an operation on the value of an object. Every variant but `Opaque` is a guarantee. If no operation is
/// `Opaque` or `Grow`, two states with the same value must allow the same results.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Class {
    /// Leaves the state unchanged. With a value: legal only where the object holds it.
    Read(Option<Value>),
    /// Leaves the state unchanged, and is legal only where the object holds another value than this one.
    Differs(Value),
    /// Sets this value: legal in every state, and the state after it does not depend on the state before it.
    Write(Value),
    /// With a result: legal only where the object holds `from`, and sets `to`. Without a result: the same where the
    /// object holds `from`, and no effect elsewhere.
    Update {
        /// The expected value.
        from: Value,
        /// The new value.
        to: Value,
    },
    /// Adds to the current value: appends to a string, or adds an element to a set. Legal in every state. Holds the
    /// appended string, and null for anything else. See [`Spec::grows`].
    Grow(Value),
    /// Any other effect.
    Opaque,
}

/// The effect of an operation on a queue.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Passage {
    /// Adds this value.
    In(Value),
    /// Removed this value; none if the queue was empty.
    Out(Option<Value>),
    /// Removed the next value, if there was one; it is not known which.
    OutUnseen,
}

impl Class {
    /// Returns the value that the object must hold before the operation.
    pub(crate) fn observed(&self) -> Option<&Value> {
        match self {
            Self::Read(value) => value.as_ref(),
            Self::Update { from, .. } => Some(from),
            Self::Differs(_) | Self::Write(_) | Self::Grow(_) | Self::Opaque => None,
        }
    }

    /// Returns the string that the operation read.
    pub(crate) fn into_read_string(self) -> Option<String> {
        match self {
            Self::Read(Some(Value::Text(string))) => Some(string),
            _ => None,
        }
    }

    /// Returns the string that the operation writes or appends, unless it is empty.
    pub(crate) fn into_written_string(self) -> Option<String> {
        match self {
            Self::Write(Value::Text(token)) | Self::Grow(Value::Text(token)) if !token.is_empty() => Some(token),
            _ => None,
        }
    }

    /// Returns whether the value after the operation is unknown.
    pub(crate) fn hides_values(&self) -> bool {
        matches!(self, Self::Grow(_) | Self::Opaque)
    }

    /// Returns whether the operation leaves every state unchanged.
    pub(crate) fn is_read(&self) -> bool {
        matches!(self, Self::Read(_) | Self::Differs(_))
    }

    /// Returns the value that the object holds after the operation.
    pub(crate) fn made(&self) -> Option<&Value> {
        match self {
            Self::Write(value) | Self::Update { to: value, .. } => Some(value),
            Self::Read(_) | Self::Differs(_) | Self::Grow(_) | Self::Opaque => None,
        }
    }
}

/// A specification that parses recorded operations, so that histories can be checked by its name.
pub trait Recorded: Spec {
    /// The name in flags and files.
    const NAME: &'static str;
    /// A description in one line.
    const SUMMARY: &'static str;
    /// True if there may be several objects, told apart by the `"key"` in the input, which the specification itself
    /// ignores. Each of them is checked separately.
    const HAS_KEYS: bool = false;

    /// Parses the operation, and its result if it succeeded.
    fn parse(operation: &Operation) -> Result<(Self::Op, Option<Self::Ret>), ParseOperation>;

    /// Parses the result of an operation that was [parsed](Self::parse) as `op` before it ended, if it succeeded. An
    /// override that does not parse the input again is faster; only with one may `parse` call this.
    fn answer(op: &Self::Op, operation: &Operation) -> Result<Option<Self::Ret>, ParseOperation> {
        let _ = op;
        Ok(Self::parse(operation)?.1)
    }

    /// Returns whether this result could have been wrong, so that it says something about the object. A history without
    /// any such result proves nothing. By default, the result of every [opaque](Class::Opaque) operation counts.
    fn observes(op: &Self::Op, ret: &Self::Ret) -> bool {
        let class = Self::class(op, Some(ret));
        class.observed().is_some() || matches!(class, Class::Differs(_) | Class::Opaque)
    }

    /// Returns whether the operation may see any state from before its end, like a serializable read of etcd. Then only
    /// its end counts.
    fn may_be_stale(op: &Self::Op) -> bool {
        let _ = op;
        false
    }

    /// Returns an effect without a request that may happen once, at any time after this operation began, such as the
    /// expiry of a lease.
    fn may_follow(operation: &Operation) -> Option<Self::Op> {
        let _ = operation;
        None
    }

    /// Applies `op` and returns the result that its client would have recorded, with only those fields that `recorded`
    /// has.
    fn answer_as_told(&mut self, op: &Self::Op, recorded: &Self::Ret) -> Self::Ret {
        let _ = recorded;
        self.invoke(op)
    }

    /// Applies `op`. Returns the result that its client would have recorded, if `recorded` is not correct in this
    /// state. An override that does not copy the state is faster.
    fn corrected(&mut self, op: &Self::Op, recorded: &Self::Ret) -> Option<Self::Ret> {
        let mut after = self.clone();
        if after.is_valid_step(op, recorded) {
            *self = after;
            return None;
        }
        Some(self.answer_as_told(op, recorded))
    }

    /// Describes the operation for people, such as `read k2 → 17`. It names the key, if there is one.
    fn label(operation: &Operation) -> String {
        fields::describe_with_result(operation)
    }

    /// Explains to people why `op` with `ret` is not legal in this state; none if it is.
    fn refusal(&self, op: &Self::Op, ret: &Self::Ret) -> Option<String>;
}

/// The error for a recorded operation that a specification cannot parse.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
#[error("event {seq}: {function:?} of specification {specification}: expected {expected}, found {found}")]
pub struct ParseOperation {
    /// Position of the invocation, or of the completion if its output is at fault.
    pub seq: Seq,
    /// The specification.
    pub specification: &'static str,
    /// The operation's function.
    pub function: String,
    /// A description of what was expected.
    pub expected: &'static str,
    /// The input, output or function that was found.
    pub found: String,
}

/// Returns a 128-bit fingerprint of the bytes that `state` hashes: the default of [`Spec::fingerprint`].
pub(crate) fn fingerprint_of(state: &impl Hash) -> u128 {
    let mut bytes = HashedBytes(Vec::with_capacity(64));
    state.hash(&mut bytes);
    xxhash_rust::xxh3::xxh3_128(&bytes.0)
}

/// Collects the bytes that a `Hash` implementation feeds to its hasher.
struct HashedBytes(Vec<u8>);

impl Hasher for HashedBytes {
    fn write(&mut self, bytes: &[u8]) {
        self.0.extend_from_slice(bytes);
    }

    fn finish(&self) -> u64 {
        xxhash_rust::xxh3::xxh3_64(&self.0)
    }
}
