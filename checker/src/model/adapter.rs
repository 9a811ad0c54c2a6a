//! Presents a [`Model`] to the engines, which know only [`Spec`] and [`Reader`].
//!
//! The engines need one next state for each step. So the state of the specification is the set of all states that the
//! model may be in, which has one element unless the model is nondeterministic.

use std::any::TypeId;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;
use std::sync::atomic::{AtomicBool, Ordering};

use itertools::Itertools;
use tribunal_history::{Operation, Value};

use super::Model;
use super::history::{History, NAME};
use crate::spec::erased::{self, Reader};
use crate::spec::fields::abbreviate_string;
use crate::spec::{Class, Erased, ParseOperation, Spec, fingerprint_of};

/// Maximum number of states or results in a description.
const DESCRIBED_MAX: usize = 4;

/// A model during one check.
pub(super) struct SharedModel<M> {
    pub model: M,
    /// Set when a declared read changes the state, or when several states become possible: a read then rules out some
    /// of them, which changes the set.
    reads_are_unsafe: AtomicBool,
}

impl<M> SharedModel<M> {
    pub(crate) fn new(model: M) -> Arc<Self> {
        let reads_are_unsafe = AtomicBool::new(false);
        Arc::new(Self {
            model,
            reads_are_unsafe,
        })
    }
}

/// An operation of a model.
#[derive(Clone)]
pub(super) struct ModelOperation<M: Model> {
    pub shared: Arc<SharedModel<M>>,
    pub op: M::Op,
    key: Option<String>,
    is_read: bool,
}

impl<M: Model> ModelOperation<M> {
    /// Creates a step that is neither partitioned nor declared a read.
    pub(crate) fn new(shared: &Arc<SharedModel<M>>, op: M::Op) -> Self {
        let shared = Arc::clone(shared);
        Self {
            shared,
            op,
            key: None,
            is_read: false,
        }
    }
}

/// The states that a model may be in.
#[derive(Clone)]
pub(super) struct PossibleStates<M: Model> {
    /// Only the default has none, and the engines replace that by [`Spec::initial`].
    shared: Option<Arc<SharedModel<M>>>,
    /// Distinct, and sorted by fingerprint.
    pub all: Vec<M::State>,
}

impl<M: Model> PossibleStates<M> {
    pub(crate) fn from_initial_state(shared: &Arc<SharedModel<M>>) -> Self {
        Self {
            shared: Some(Arc::clone(shared)),
            all: vec![shared.model.initial()],
        }
    }

    fn outcomes(&self, step: &ModelOperation<M>, recorded: Option<&M::Ret>) -> Vec<(M::State, M::Ret)> {
        let mut outcomes = Vec::with_capacity(1);
        for state in &self.all {
            step.shared.model.outcomes(state, &step.op, recorded, &mut outcomes);
        }
        outcomes
    }

    /// Moves to those `outcomes` that have the result `ret`, or to all if there is none. Returns false, and stays where
    /// it is, if no outcome is left.
    fn advance(
        &mut self,
        step: &ModelOperation<M>,
        mut outcomes: Vec<(M::State, M::Ret)>,
        ret: Option<&M::Ret>,
    ) -> bool {
        outcomes.retain(|(_, result)| ret.is_none_or(|ret| ret == result));
        if outcomes.is_empty() {
            return false;
        }
        if outcomes.len() > 1 {
            outcomes.sort_by_cached_key(|(state, _)| fingerprint_of(state));
            outcomes.dedup_by(|one, other| one.0 == other.0);
        }
        let is_changed = || outcomes[0].0 != self.all[0];
        if outcomes.len() > 1 || step.is_read && is_changed() {
            step.shared.reads_are_unsafe.store(true, Ordering::Relaxed);
        }
        self.all.clear();
        self.all.extend(outcomes.into_iter().map(|(state, _)| state));
        true
    }

    /// Returns `recorded` if the model allows it here, otherwise a result that it allows, if there is one.
    pub(crate) fn expected_result(&self, step: &ModelOperation<M>, recorded: &M::Ret) -> Option<M::Ret> {
        let results = self.outcomes(step, Some(recorded)).into_iter().map(|(_, ret)| ret);
        results.find_or_first(|ret| ret == recorded)
    }

    /// Takes a step with a known or unknown result. Returns false, and changes nothing, if the model does not allow it.
    pub(crate) fn try_step(&mut self, step: &ModelOperation<M>, ret: Option<&M::Ret>) -> bool {
        let outcomes = self.outcomes(step, ret);
        self.advance(step, outcomes, ret)
    }

    /// Takes a step, and returns one of its results; none if it is impossible here.
    pub(crate) fn step_with_any_result(&mut self, step: &ModelOperation<M>) -> Option<M::Ret> {
        let outcomes = self.outcomes(step, None);
        let ret = outcomes.first().map(|(_, ret)| ret.clone());
        self.advance(step, outcomes, None);
        ret
    }

    pub(crate) fn describe(&self) -> String {
        let describe = |state| Some(self.shared.as_ref()?.model.describe_state(state));
        join_with_or(self.all.iter().filter_map(describe))
    }
}

/// Joins the first few descriptions with "or".
fn join_with_or(descriptions: impl Iterator<Item = String>) -> String {
    let mut shown = descriptions.unique().take(DESCRIBED_MAX + 1).collect_vec();
    if let Some(last) = shown.get_mut(DESCRIBED_MAX) {
        "others".clone_into(last);
    }
    shown.join(" or ")
}

/// Shortens a description to its end, where states that grow differ.
pub(super) fn truncate_start(text: String) -> String {
    abbreviate_string(&text).unwrap_or(text)
}

impl<M: Model> Spec for PossibleStates<M> {
    type Op = ModelOperation<M>;
    /// None is the result of an operation that is impossible.
    type Ret = Option<M::Ret>;

    fn initial(step: &ModelOperation<M>) -> Self {
        Self::from_initial_state(&step.shared)
    }

    fn invoke(&mut self, step: &ModelOperation<M>) -> Self::Ret {
        self.step_with_any_result(step)
    }

    fn is_valid_step(&mut self, step: &ModelOperation<M>, ret: &Self::Ret) -> bool {
        ret.is_some() && self.try_step(step, ret.as_ref())
    }

    fn partition(step: &ModelOperation<M>) -> Option<&str> {
        step.key.as_deref()
    }

    fn class(step: &ModelOperation<M>, _: Option<&Self::Ret>) -> Class {
        if step.is_read { Class::Read(None) } else { Class::Opaque }
    }

    fn value(&self) -> Value {
        Value::Literal(self.describe())
    }
}

/// Reads the operations of one history for one model.
pub(super) struct ModelReader<'a, M: Model> {
    shared: Arc<SharedModel<M>>,
    pub history: &'a History<M::Op, M::Ret>,
    trusts_reads: bool,
}

impl<'a, M: Model> ModelReader<'a, M> {
    /// Runs `check`. If its result relied on [`Model::is_read`] and that turned out not to hold, runs it again without.
    pub(crate) fn run_check_with_fallback<T>(
        model: &M,
        history: &'a History<M::Op, M::Ret>,
        check: impl Fn(&Self) -> T,
        is_proved: impl Fn(&T) -> bool,
    ) -> T {
        let mut reader = Self {
            shared: SharedModel::new(model.clone()),
            history,
            trusts_reads: history.calls.iter().any(|(op, _)| model.is_read(op)),
        };
        let result = check(&reader);
        if !reader.trusts_reads || is_proved(&result) || !reader.shared.reads_are_unsafe.load(Ordering::Relaxed) {
            return result;
        }
        reader.trusts_reads = false;
        check(&reader)
    }
}

/// Restores the types of a state, an operation and a result.
fn downcast_step<'a, M: Model>(
    state: &'a Erased,
    op: &'a erased::Op,
    ret: &'a erased::Ret,
) -> Option<(&'a PossibleStates<M>, &'a ModelOperation<M>, &'a M::Ret)> {
    Some((
        state.get()?,
        op.get::<PossibleStates<M>>()?,
        ret.get::<Option<M::Ret>>()?.as_ref()?,
    ))
}

impl<M: Model> Reader for ModelReader<'_, M> {
    fn specification(&self) -> TypeId {
        TypeId::of::<PossibleStates<M>>()
    }

    fn name(&self) -> &'static str {
        NAME
    }

    fn parse(&self, operation: &Operation) -> Result<(erased::Op, Option<erased::Ret>), ParseOperation> {
        let (op, ret) = self.history.typed_call(operation);
        let step = ModelOperation {
            key: self.shared.model.partition(op),
            is_read: self.trusts_reads && self.shared.model.is_read(op),
            ..ModelOperation::new(&self.shared, op.clone())
        };
        let ret = ret.is_some().then(|| erased::Ret::new(ret.clone()));
        Ok((erased::Op::new::<PossibleStates<M>>(step), ret))
    }

    fn observes(&self, _: &erased::Op, _: &erased::Ret) -> bool {
        true
    }

    fn may_be_stale(&self, _: &erased::Op) -> bool {
        false
    }

    fn may_follow(&self, _: &Operation) -> Option<erased::Op> {
        None
    }

    fn answer_as_told(&self, state: &mut Erased, op: &erased::Op, recorded: &erased::Ret) -> erased::Ret {
        let expected =
            downcast_step::<M>(state, op, recorded).and_then(|(states, step, ret)| states.expected_result(step, ret));
        let ret = expected.map_or_else(|| recorded.clone(), |ret| erased::Ret::new(Some(ret)));
        state.is_valid_step(op, &ret);
        ret
    }

    fn corrected(&self, state: &mut Erased, op: &erased::Op, recorded: &erased::Ret) -> Option<erased::Ret> {
        Some(self.answer_as_told(state, op, recorded)).filter(|ret| ret != recorded)
    }

    fn label(&self, operation: &Operation) -> String {
        let (op, ret) = self.history.typed_call(operation);
        self.shared.model.describe_operation(op, ret.as_ref())
    }

    fn refusal(&self, state: &Erased, op: &erased::Op, ret: &erased::Ret) -> Option<String> {
        let (states, step, ret) = downcast_step::<M>(state, op, ret)?;
        let outcomes = states.outcomes(step, Some(ret));
        if outcomes.iter().any(|(_, allowed)| allowed == ret) {
            return None;
        }
        let state = truncate_start(states.describe());
        let allowed = outcomes
            .iter()
            .map(|(_, allowed)| truncate_start(format!("{allowed:?}")));
        Some(match outcomes.is_empty() {
            true => format!("the model does not allow it in state {state}"),
            false => format!("the model returns {} in state {state}", join_with_or(allowed)),
        })
    }
}

impl<M: Model> Default for PossibleStates<M> {
    fn default() -> Self {
        Self {
            shared: None,
            all: Vec::new(),
        }
    }
}

impl<M: Model> PartialEq for PossibleStates<M> {
    fn eq(&self, other: &Self) -> bool {
        self.all == other.all
    }
}

impl<M: Model> Eq for PossibleStates<M> {}

impl<M: Model> Hash for PossibleStates<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.all.hash(hasher);
    }
}

impl<M: Model> PartialEq for ModelOperation<M> {
    fn eq(&self, other: &Self) -> bool {
        self.op == other.op
    }
}

impl<M: Model> Eq for ModelOperation<M> {}

impl<M: Model> Hash for ModelOperation<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.op.hash(hasher);
    }
}

impl<M: Model> fmt::Debug for ModelOperation<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        self.op.fmt(f)
    }
}
