//! An id generator, which never returns the same id twice.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `generate` | null | the id |
//!
//! Each id is an object of its own that can be returned once. An indeterminate request says nothing, since its id is
//! not known.
//!
//! ```
//! use tribunal_checker::spec::{Spec, UniqueIds, unique_ids::{Op, Ret}};
//!
//! let mut id = UniqueIds::default();
//! assert!(id.is_valid_step(&Op::generate(17.into()), &Ret::Fresh));
//! assert!(!id.is_valid_step(&Op::generate(17.into()), &Ret::Fresh), "it was given out");
//! ```

use std::sync::Arc;

use tribunal_history::{Operation, Value, format_short};

use super::fields::format_object_name;
use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The state of one id.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct UniqueIds {
    is_given: bool,
}

/// A request, with the id that it returned.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub struct Op(Option<Arc<str>>);

impl Op {
    /// Creates a request that returned this id.
    pub fn generate(id: Value) -> Self {
        Self(Some(format_object_name(&id).into()))
    }
}

/// The result of a request.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// An unused id.
    Fresh,
    /// An id that had been returned before.
    Again,
}

impl Spec for UniqueIds {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, _: &Op) -> Ret {
        match std::mem::replace(&mut self.is_given, true) {
            false => Ret::Fresh,
            true => Ret::Again,
        }
    }

    fn partition(op: &Op) -> Option<&str> {
        op.0.as_deref()
    }

    fn class(op: &Op, _: Option<&Ret>) -> Class {
        match op.0 {
            Some(_) => Class::Opaque,
            None => Class::Read(None),
        }
    }

    fn value(&self) -> Value {
        if self.is_given { "given out" } else { "unused" }.into()
    }
}

impl Recorded for UniqueIds {
    const NAME: &'static str = "unique-ids";
    const SUMMARY: &'static str = "a generator of unique IDs: generate";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        match (operation.function.as_str(), fields.is_done()) {
            ("generate", false) => Ok((Op(None), None)),
            ("generate", true) if operation.output.is_null() => Err(fields.wrong_output("an ID as output")),
            ("generate", true) => Ok((Op::generate(operation.output.clone()), Some(Ret::Fresh))),
            _ => Err(fields.wrong_function("generate")),
        }
    }

    fn observes(_: &Op, _: &Ret) -> bool {
        true
    }

    fn refusal(&self, op: &Op, _: &Ret) -> Option<String> {
        let id = op.0.as_deref().filter(|_| self.is_given)?;
        Some(format_short!("the ID {id} had already been issued"))
    }
}
