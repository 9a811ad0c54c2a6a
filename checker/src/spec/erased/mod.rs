//! One type that stands for any specification, so that generic code is compiled once.
//!
//! Searching, minimising and explaining are written for any [`Spec`]. Compiled for each of a dozen specifications they
//! would be most of this crate, and hardly any of that would ever run. [`Erased`] is a specification whose states,
//! operations and results are those of another one, behind pointers. A [`Reader`] is the same for the methods of
//! [`Recorded`], which parse and describe operations.
//!
//! The price is a few nanoseconds per step, and one allocation each per operation and per result.
//!
//! ```
//! use tribunal_checker::spec::{Counter, Erased, Spec, counter, erased::{Op, Ret}};
//!
//! let add = Op::new::<Counter>(counter::Op::Add(3));
//! let mut state = Erased::initial(&add);
//! state.invoke(&add);
//! assert_eq!(state.value(), 3.into());
//! assert!(state.is_valid_step(&Op::new::<Counter>(counter::Op::Read), &Ret::new(counter::Ret::Sum(3))));
//! ```
//!
//! Registers, `kv` and `etcd-kv` have their own copies of the engines, because erasure makes them measurably slower.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::marker::PhantomData;
use std::sync::Arc;

use tribunal_history::text::shorten_phrase;
use tribunal_history::{Ending, Operation, Value};

use super::{Class, ParseOperation, Passage, Recorded, Spec};

mod preset;

use preset::PresetOperation;
pub(crate) use preset::PresetReader;

/// An operation of any specification, with its result and its times.
pub type Entry = super::Entry<Erased>;

/// The operations on one object of any specification.
pub type Partition<'a> = super::Partition<'a, Erased>;

/// The state of an object of any specification. The default is an unknown object; the first operation determines its
/// specification.
#[derive(Default)]
pub struct Erased(Option<Box<dyn DynState>>);

/// An operation of any specification.
#[derive(Clone)]
pub struct Op(Arc<dyn ErasedRequest>);

/// The result of an operation.
#[derive(Clone)]
pub struct Ret(Arc<dyn DynValue>);

impl Erased {
    /// Erases a state of the specification `S`.
    pub fn new<S: Spec>(state: S) -> Self {
        if let Some(erased) = (&state as &dyn Any).downcast_ref::<Self>() {
            return erased.clone();
        }
        Self(Some(Box::new(state)))
    }

    /// Returns the state, if it is one of `S`.
    pub fn get<S: Spec>(&self) -> Option<&S> {
        if let Some(erased) = (self as &dyn Any).downcast_ref::<S>() {
            return Some(erased);
        }
        let state: &dyn Any = self.0.as_deref()?;
        state.downcast_ref()
    }

    /// Returns the state. If it is unknown, it becomes the initial state of the object that `op` concerns.
    fn state_or_initial(&mut self, op: &Op) -> &mut dyn DynState {
        &mut **self.0.get_or_insert_with(|| op.0.initial())
    }
}

impl Op {
    /// Erases an operation of the specification `S`.
    pub fn new<S: Spec>(op: S::Op) -> Self {
        Self::with_key::<S>(op, None)
    }

    /// Erases an operation on the object under `key`, if the specification itself has no keys.
    fn with_key<S: Spec>(op: S::Op, key: Option<Arc<str>>) -> Self {
        Self(Arc::new(SpecOperation::<S> { op, key }))
    }

    /// Returns the operation, if it is one of `S`.
    pub fn get<S: Spec>(&self) -> Option<&S::Op> {
        let op: &dyn Any = &*self.0;
        let typed = op
            .downcast_ref()
            .or_else(|| PresetOperation::inner_of(op)?.downcast_ref());
        typed.map(|of: &SpecOperation<S>| &of.op)
    }

    fn downcast<S: Spec>(&self) -> &S::Op {
        self.get::<S>().expect(ONE_SPECIFICATION)
    }
}

impl Ret {
    /// Erases a result.
    pub fn new(ret: impl Eq + Hash + fmt::Debug + Send + Sync + 'static) -> Self {
        Self(Arc::new(ret))
    }

    /// Returns the result, if it is of this type.
    pub fn get<R: 'static>(&self) -> Option<&R> {
        let ret: &dyn Any = &*self.0;
        ret.downcast_ref()
    }

    fn downcast<R: 'static>(&self) -> &R {
        self.get().expect(ONE_SPECIFICATION)
    }
}

/// Erases the specification of an entry.
pub(crate) fn erase<S: Spec>(entry: &super::Entry<S>) -> Entry {
    if let Some(erased) = (entry as &dyn Any).downcast_ref::<Entry>() {
        return erased.clone();
    }
    entry.with_operation((Op::new::<S>(entry.op.clone()), entry.ret.clone().map(Ret::new)))
}

/// The reverse of `erase`.
///
/// # Panics
///
/// If the entry is of another specification.
pub fn restore<S: Spec>(entry: &Entry) -> super::Entry<S> {
    if let Some(restored) = (entry as &dyn Any).downcast_ref::<super::Entry<S>>() {
        return restored.clone();
    }
    entry.with_operation((
        entry.op.downcast::<S>().clone(),
        downcast_result::<S>(entry.ret.as_ref()).cloned(),
    ))
}

/// The assumption behind the downcasts in this module.
const ONE_SPECIFICATION: &str = "states, operations and results of a history are of one specification";

impl Spec for Erased {
    type Op = Op;
    type Ret = Ret;

    fn initial(op: &Op) -> Self {
        Self(Some(op.0.initial()))
    }

    fn invoke(&mut self, op: &Op) -> Ret {
        self.state_or_initial(op).invoke(op)
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        self.state_or_initial(op).is_valid_step(op, ret)
    }

    fn partition(op: &Op) -> Option<&str> {
        op.0.partition()
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        op.0.class(ret)
    }

    fn is_read(op: &Op, ret: Option<&Ret>) -> bool {
        op.0.is_read(ret)
    }

    fn witness(op: &Op, ret: &Ret) -> Option<u64> {
        op.0.witness(ret)
    }

    fn weaken(op: &Op, ret: Option<&Ret>) -> Option<(Op, Option<Ret>)> {
        op.0.weaken(ret)
    }

    fn passage(op: &Op, ret: Option<&Ret>) -> Option<Passage> {
        op.0.passage(ret)
    }

    fn parts(op: &Op, ret: Option<&Ret>) -> Vec<Value> {
        op.0.parts(ret)
    }

    fn within(op: &Op, ret: Option<&Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Ret>)> {
        op.0.within(ret, kept)
    }

    fn value(&self) -> Value {
        self.0.as_ref().map_or(Value::Null, |state| state.value())
    }

    fn grows_by(op: &Op, from: &Value, to: &Value) -> bool {
        op.0.grows_by(from, to)
    }

    fn may_grow_to(&self, to: &Value) -> bool {
        self.0.as_ref().is_none_or(|state| state.may_grow_to(to))
    }

    fn looks_back(op: &Op) -> bool {
        op.0.looks_back()
    }

    fn forget_past(&mut self) {
        if let Some(state) = &mut self.0 {
            state.forget_past();
        }
    }

    fn fingerprint(&self) -> u128 {
        self.0.as_ref().map_or(0, |state| state.fingerprint())
    }
}

impl Clone for Erased {
    fn clone(&self) -> Self {
        Self(self.0.as_ref().map(|state| state.clone_box()))
    }
}

impl PartialEq for Erased {
    fn eq(&self, other: &Self) -> bool {
        match (&self.0, &other.0) {
            (Some(state), Some(other)) => state.dyn_eq(&**other),
            (state, other) => state.is_none() && other.is_none(),
        }
    }
}

impl Eq for Erased {}

impl Hash for Erased {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        if let Some(state) = &self.0 {
            state.dyn_hash(hasher);
        }
    }
}

impl fmt::Debug for Erased {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        Spec::value(self).fmt(f)
    }
}

impl PartialEq for Op {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.as_dyn_value().dyn_eq(other.0.as_dyn_value())
    }
}

impl Eq for Op {}

impl Hash for Op {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.as_dyn_value().dyn_hash(hasher);
    }
}

impl fmt::Debug for Op {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.as_dyn_value().fmt(f)
    }
}

impl PartialEq for Ret {
    fn eq(&self, other: &Self) -> bool {
        Arc::ptr_eq(&self.0, &other.0) || self.0.dyn_eq(&*other.0)
    }
}

impl Eq for Ret {}

impl Hash for Ret {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.0.dyn_hash(hasher);
    }
}

impl fmt::Debug for Ret {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.0.fmt(f)
    }
}

/// Equality and hashing behind a pointer.
trait DynEqHash: Any + Send + Sync {
    fn dyn_eq(&self, other: &dyn Any) -> bool;
    fn dyn_hash(&self, hasher: &mut dyn Hasher);
}

impl<T: Eq + Hash + Send + Sync + 'static> DynEqHash for T {
    fn dyn_eq(&self, other: &dyn Any) -> bool {
        other.downcast_ref() == Some(self)
    }

    fn dyn_hash(&self, mut hasher: &mut dyn Hasher) {
        self.hash(&mut hasher);
    }
}

/// An operation or a result behind a pointer.
trait DynValue: DynEqHash + fmt::Debug {}

impl<T: DynEqHash + fmt::Debug> DynValue for T {}

/// The methods of [`Spec`] that concern a state.
trait DynState: DynEqHash {
    fn clone_box(&self) -> Box<dyn DynState>;
    fn invoke(&mut self, op: &Op) -> Ret;
    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool;
    fn value(&self) -> Value;
    fn may_grow_to(&self, to: &Value) -> bool;
    fn forget_past(&mut self);
    fn fingerprint(&self) -> u128;
}

impl<S: Spec> DynState for S {
    fn clone_box(&self) -> Box<dyn DynState> {
        Box::new(self.clone())
    }

    fn invoke(&mut self, op: &Op) -> Ret {
        Ret::new(Spec::invoke(self, op.downcast::<S>()))
    }

    fn is_valid_step(&mut self, op: &Op, ret: &Ret) -> bool {
        Spec::is_valid_step(self, op.downcast::<S>(), ret.downcast())
    }

    fn value(&self) -> Value {
        Spec::value(self)
    }

    fn may_grow_to(&self, to: &Value) -> bool {
        Spec::may_grow_to(self, to)
    }

    fn forget_past(&mut self) {
        Spec::forget_past(self);
    }

    fn fingerprint(&self) -> u128 {
        Spec::fingerprint(self)
    }
}

/// The methods of [`Spec`] that concern an operation and its result.
trait ErasedRequest: Any + Send + Sync {
    fn as_dyn_value(&self) -> &dyn DynValue;
    fn initial(&self) -> Box<dyn DynState>;
    fn partition(&self) -> Option<&str>;
    fn class(&self, ret: Option<&Ret>) -> Class;
    fn is_read(&self, ret: Option<&Ret>) -> bool;
    fn witness(&self, ret: &Ret) -> Option<u64>;
    fn weaken(&self, ret: Option<&Ret>) -> Option<(Op, Option<Ret>)>;
    fn passage(&self, ret: Option<&Ret>) -> Option<Passage>;
    fn parts(&self, ret: Option<&Ret>) -> Vec<Value>;
    fn within(&self, ret: Option<&Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Ret>)>;
    fn looks_back(&self) -> bool;
    fn grows_by(&self, from: &Value, to: &Value) -> bool;
}

/// An operation of the specification `S`, which the operation's type alone does not determine.
struct SpecOperation<S: Spec> {
    op: S::Op,
    /// The key of the object, where the specification itself has no keys.
    key: Option<Arc<str>>,
}

impl<S: Spec> SpecOperation<S> {
    /// Erases another operation on the same object.
    fn erase_on_same_object(&self, (op, ret): (S::Op, Option<S::Ret>)) -> (Op, Option<Ret>) {
        (Op::with_key::<S>(op, self.key.clone()), ret.map(Ret::new))
    }
}

impl<S: Spec> ErasedRequest for SpecOperation<S> {
    fn as_dyn_value(&self) -> &dyn DynValue {
        &self.op
    }

    fn initial(&self) -> Box<dyn DynState> {
        Box::new(S::initial(&self.op))
    }

    fn partition(&self) -> Option<&str> {
        self.key.as_deref().or_else(|| S::partition(&self.op))
    }

    fn class(&self, ret: Option<&Ret>) -> Class {
        S::class(&self.op, downcast_result::<S>(ret))
    }

    fn is_read(&self, ret: Option<&Ret>) -> bool {
        S::is_read(&self.op, downcast_result::<S>(ret))
    }

    fn witness(&self, ret: &Ret) -> Option<u64> {
        S::witness(&self.op, ret.downcast())
    }

    fn weaken(&self, ret: Option<&Ret>) -> Option<(Op, Option<Ret>)> {
        S::weaken(&self.op, downcast_result::<S>(ret)).map(|weaker| self.erase_on_same_object(weaker))
    }

    fn passage(&self, ret: Option<&Ret>) -> Option<Passage> {
        S::passage(&self.op, downcast_result::<S>(ret))
    }

    fn parts(&self, ret: Option<&Ret>) -> Vec<Value> {
        S::parts(&self.op, downcast_result::<S>(ret))
    }

    fn within(&self, ret: Option<&Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Ret>)> {
        S::within(&self.op, downcast_result::<S>(ret), kept).map(|weaker| self.erase_on_same_object(weaker))
    }

    fn looks_back(&self) -> bool {
        S::looks_back(&self.op)
    }

    fn grows_by(&self, from: &Value, to: &Value) -> bool {
        S::grows_by(&self.op, from, to)
    }
}

fn downcast_result<S: Spec>(ret: Option<&Ret>) -> Option<&S::Ret> {
    ret.map(|ret| ret.downcast())
}

/// The methods of [`Recorded`], for any specification.
pub trait Reader: Send + Sync {
    /// The type of the specification.
    fn specification(&self) -> TypeId;
    /// See [`Recorded::NAME`].
    fn name(&self) -> &'static str;
    /// See [`Recorded::parse`].
    fn parse(&self, operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation>;
    /// See [`Recorded::observes`].
    fn observes(&self, op: &Op, ret: &Ret) -> bool;
    /// See [`Recorded::may_be_stale`].
    fn may_be_stale(&self, op: &Op) -> bool;
    /// See [`Recorded::may_follow`].
    fn may_follow(&self, operation: &Operation) -> Option<Op>;
    /// See [`Recorded::answer_as_told`].
    fn answer_as_told(&self, state: &mut Erased, op: &Op, recorded: &Ret) -> Ret;
    /// See [`Recorded::corrected`].
    fn corrected(&self, state: &mut Erased, op: &Op, recorded: &Ret) -> Option<Ret>;
    /// See [`Recorded::label`].
    fn label(&self, operation: &Operation) -> String;
    /// See [`Recorded::refusal`].
    fn refusal(&self, state: &Erased, op: &Op, ret: &Ret) -> Option<String>;
}

/// Returns the [`Reader`] of the specification `S`.
pub fn reader<S: Recorded>() -> &'static dyn Reader {
    const { &SpecReader::<S>(PhantomData) }
}

impl dyn Reader + '_ {
    /// Returns the definite failures on the object of a partition, as if they were indeterminate.
    pub(crate) fn failed_entries(
        &self,
        operations: &[Operation],
        partition: &Partition<'_>,
    ) -> impl Iterator<Item = Entry> {
        let failed = (0..).zip(operations).filter(|(_, one)| one.ending == Ending::Fail);
        failed.filter_map(|(id, operation)| {
            let entry = Entry::indeterminate(id, self.parse(operation).ok()?.0, operation.invoked.0);
            (Erased::partition(&entry.op) == partition.key.as_deref()).then_some(entry)
        })
    }
}

struct SpecReader<S>(PhantomData<fn() -> S>);

/// Returns the key that the operation names.
fn operation_key(operation: &Operation) -> Option<&str> {
    operation.input.get("key").and_then(Value::as_text)
}

impl<S: Recorded> SpecReader<S> {
    /// Returns the key of the object, if the specification itself has no keys. If the specification partitions that
    /// object again, each part has a key of its own.
    fn partition_key(operation: &Operation, op: &S::Op) -> Option<Arc<str>> {
        let key = operation_key(operation).filter(|_| S::HAS_KEYS)?;
        Some(match S::partition(op) {
            None => key.into(),
            Some(part) => format!("{key}: {part}").into(),
        })
    }

    /// Returns the state as one of `S`. An unknown state becomes the initial one.
    fn downcast_state<'a>(state: &'a mut Erased, op: &Op) -> &'a mut S {
        let state: &mut dyn Any = state.state_or_initial(op);
        state.downcast_mut().expect(ONE_SPECIFICATION)
    }
}

impl<S: Recorded> Reader for SpecReader<S> {
    fn specification(&self) -> TypeId {
        TypeId::of::<S>()
    }

    fn name(&self) -> &'static str {
        S::NAME
    }

    fn parse(&self, operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let (op, ret) = S::parse(operation)?;
        let key = Self::partition_key(operation, &op);
        Ok((Op::with_key::<S>(op, key), ret.map(Ret::new)))
    }

    fn observes(&self, op: &Op, ret: &Ret) -> bool {
        S::observes(op.downcast::<S>(), ret.downcast())
    }

    fn may_be_stale(&self, op: &Op) -> bool {
        S::may_be_stale(op.downcast::<S>())
    }

    fn may_follow(&self, operation: &Operation) -> Option<Op> {
        S::may_follow(operation).map(|op| {
            let key = Self::partition_key(operation, &op);
            Op::with_key::<S>(op, key)
        })
    }

    fn answer_as_told(&self, state: &mut Erased, op: &Op, recorded: &Ret) -> Ret {
        let state = Self::downcast_state(state, op);
        Ret::new(state.answer_as_told(op.downcast::<S>(), recorded.downcast()))
    }

    fn corrected(&self, state: &mut Erased, op: &Op, recorded: &Ret) -> Option<Ret> {
        let state = Self::downcast_state(state, op);
        state.corrected(op.downcast::<S>(), recorded.downcast()).map(Ret::new)
    }

    fn label(&self, operation: &Operation) -> String {
        shorten_phrase(S::label(operation))
    }

    fn refusal(&self, state: &Erased, op: &Op, ret: &Ret) -> Option<String> {
        state.get::<S>()?.refusal(op.downcast::<S>(), ret.downcast())
    }
}
