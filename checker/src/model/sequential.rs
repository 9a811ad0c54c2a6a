//! Adapts a model to stateright.

use std::collections::BTreeMap;
use std::fmt;
use std::hash::{Hash, Hasher};
use std::sync::Arc;

use stateright::semantics::SequentialSpec;

use super::Model;
use super::adapter::{ModelOperation, PossibleStates, SharedModel};

/// A model as stateright's `SequentialSpec`: `LinearizabilityTester::new(Sequential::new(Stack))`. It needs the
/// `stateright` feature.
///
/// Like [`check`](super::check), it keeps a separate state for each [partition](Model::partition), and follows all
/// [outcomes](Model::outcomes) of a nondeterministic step.
#[derive(Clone)]
pub struct Sequential<M: Model> {
    shared: Arc<SharedModel<M>>,
    /// The objects that operations have concerned, by key.
    objects: BTreeMap<Option<String>, PossibleStates<M>>,
}

impl<M: Model> Sequential<M> {
    /// Wraps a model in its initial state.
    pub fn new(model: M) -> Self {
        Self {
            shared: SharedModel::new(model),
            objects: BTreeMap::new(),
        }
    }

    fn states_and_step_for(&mut self, op: &M::Op) -> (&mut PossibleStates<M>, ModelOperation<M>) {
        let object = self.objects.entry(self.shared.model.partition(op));
        let object = object.or_insert_with(|| PossibleStates::from_initial_state(&self.shared));
        (object, ModelOperation::new(&self.shared, op.clone()))
    }
}

impl<M: Model> SequentialSpec for Sequential<M> {
    type Op = M::Op;
    type Ret = M::Ret;

    fn invoke(&mut self, op: &M::Op) -> M::Ret {
        let (object, step) = self.states_and_step_for(op);
        // Stateright needs a result even for an operation in flight that is impossible here, and so has no effect.
        let ret = object.step_with_any_result(&step);
        ret.unwrap_or_else(|| step.shared.model.step(&mut object.all[0].clone(), op))
    }

    fn is_valid_step(&mut self, op: &M::Op, ret: &M::Ret) -> bool {
        let (object, step) = self.states_and_step_for(op);
        object.try_step(&step, Some(ret))
    }
}

impl<M: Model + Default> Default for Sequential<M> {
    fn default() -> Self {
        Self::new(M::default())
    }
}

impl<M: Model> PartialEq for Sequential<M> {
    fn eq(&self, other: &Self) -> bool {
        self.objects == other.objects
    }
}

impl<M: Model> Eq for Sequential<M> {}

impl<M: Model> Hash for Sequential<M> {
    fn hash<H: Hasher>(&self, hasher: &mut H) {
        self.objects.hash(hasher);
    }
}

impl<M: Model> fmt::Debug for Sequential<M> {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        let objects = self.objects.iter().map(|(key, object)| (key, &object.all));
        f.debug_map().entries(objects).finish()
    }
}
