//! Objects that start in another state than the default of their specification.
//!
//! Engines ask an operation for the initial state of its object, so wrapping the operations changes it for all of them.

use std::any::{Any, TypeId};
use std::collections::BTreeSet;
use std::sync::Arc;

use tribunal_history::{Operation, Value};

use super::{DynState, DynValue, Erased, ErasedRequest, Op, Reader, Ret, reader};
use crate::spec::{Class, ParseOperation, Passage, Recorded};

/// A reader whose objects all start in the same given state.
pub(crate) struct PresetReader {
    inner: &'static dyn Reader,
    state: Arc<dyn DynState>,
    refine_result: fn(&Op, Ret) -> Ret,
}

impl PresetReader {
    pub(crate) fn new<S: Recorded>(state: S) -> Self {
        Self {
            inner: reader::<S>(),
            state: Arc::new(state),
            refine_result: |_, ret| ret,
        }
    }

    /// Converts each result, for a specification whose results say more once the initial state is known.
    pub(crate) fn refining_results(self, refine_result: fn(&Op, Ret) -> Ret) -> Self {
        Self { refine_result, ..self }
    }
}

impl Reader for PresetReader {
    fn specification(&self) -> TypeId {
        // The code that is compiled for the inner specification would start from its default.
        TypeId::of::<Self>()
    }

    fn name(&self) -> &'static str {
        self.inner.name()
    }

    fn parse(&self, operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let (op, ret) = self.inner.parse(operation)?;
        let ret = ret.map(|ret| (self.refine_result)(&op, ret));
        Ok((preset(op, &self.state), ret))
    }

    fn observes(&self, op: &Op, ret: &Ret) -> bool {
        self.inner.observes(op, ret)
    }

    fn may_be_stale(&self, op: &Op) -> bool {
        self.inner.may_be_stale(op)
    }

    fn may_follow(&self, operation: &Operation) -> Option<Op> {
        Some(preset(self.inner.may_follow(operation)?, &self.state))
    }

    fn answer_as_told(&self, state: &mut Erased, op: &Op, recorded: &Ret) -> Ret {
        self.inner.answer_as_told(state, op, recorded)
    }

    fn corrected(&self, state: &mut Erased, op: &Op, recorded: &Ret) -> Option<Ret> {
        self.inner.corrected(state, op, recorded)
    }

    fn label(&self, operation: &Operation) -> String {
        self.inner.label(operation)
    }

    fn refusal(&self, state: &Erased, op: &Op, ret: &Ret) -> Option<String> {
        self.inner.refusal(state, op, ret)
    }
}

/// An operation with the initial state of its object.
pub(super) struct PresetOperation {
    inner: Arc<dyn ErasedRequest>,
    state: Arc<dyn DynState>,
}

fn preset(op: Op, state: &Arc<dyn DynState>) -> Op {
    Op(Arc::new(PresetOperation {
        inner: op.0,
        state: Arc::clone(state),
    }))
}

impl PresetOperation {
    /// Returns the operation that `op` wraps, if it is of this type.
    #[cold]
    pub(super) fn inner_of(op: &dyn Any) -> Option<&dyn Any> {
        Some(&*op.downcast_ref::<Self>()?.inner)
    }
}

impl ErasedRequest for PresetOperation {
    fn initial(&self) -> Box<dyn DynState> {
        self.state.clone_box()
    }

    fn as_dyn_value(&self) -> &dyn DynValue {
        self.inner.as_dyn_value()
    }

    fn partition(&self) -> Option<&str> {
        self.inner.partition()
    }

    fn class(&self, ret: Option<&Ret>) -> Class {
        self.inner.class(ret)
    }

    fn is_read(&self, ret: Option<&Ret>) -> bool {
        self.inner.is_read(ret)
    }

    fn witness(&self, ret: &Ret) -> Option<u64> {
        self.inner.witness(ret)
    }

    fn weaken(&self, ret: Option<&Ret>) -> Option<(Op, Option<Ret>)> {
        let (op, ret) = self.inner.weaken(ret)?;
        Some((preset(op, &self.state), ret))
    }

    fn passage(&self, ret: Option<&Ret>) -> Option<Passage> {
        self.inner.passage(ret)
    }

    fn parts(&self, ret: Option<&Ret>) -> Vec<Value> {
        self.inner.parts(ret)
    }

    fn within(&self, ret: Option<&Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Ret>)> {
        let (op, ret) = self.inner.within(ret, kept)?;
        Some((preset(op, &self.state), ret))
    }

    fn looks_back(&self) -> bool {
        self.inner.looks_back()
    }

    fn grows_by(&self, from: &Value, to: &Value) -> bool {
        self.inner.grows_by(from, to)
    }
}
