//! The objects of all keys as one object: the slow way to check a history with keys.
//!
//! The checker checks each key separately because linearizability is local. This type does not, which is what
//! stateright's tester needs, and a test that checks that very claim.

use std::collections::BTreeMap;

use tribunal_checker::spec::Spec;
use tribunal_history::Value;

/// One `S` per key. Operations without a key share one object.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub(crate) struct Many<S>(BTreeMap<Option<String>, S>);

impl<S> Default for Many<S> {
    fn default() -> Self {
        Self(BTreeMap::new())
    }
}

impl<S: Spec> Many<S> {
    /// Runs `step` on the object that `op` concerns. An object in its initial state is not stored, so that equal states
    /// compare equal.
    fn with_object<T>(&mut self, op: &S::Op, step: impl FnOnce(&mut S) -> T) -> T {
        let key = S::partition(op).map(str::to_owned);
        let mut object = self.0.remove(&key).unwrap_or_default();
        let result = step(&mut object);
        if object != S::default() {
            self.0.insert(key, object);
        }
        result
    }
}

impl<S: Spec> Spec for Many<S> {
    type Op = S::Op;
    type Ret = S::Ret;

    fn invoke(&mut self, op: &Self::Op) -> Self::Ret {
        self.with_object(op, |object| object.invoke(op))
    }

    fn is_valid_step(&mut self, op: &Self::Op, ret: &Self::Ret) -> bool {
        self.with_object(op, |object| object.is_valid_step(op, ret))
    }

    fn value(&self) -> Value {
        Value::Map(
            self.0
                .iter()
                .map(|(key, object)| (key.clone().unwrap_or_default(), object.value()))
                .collect(),
        )
    }
}
