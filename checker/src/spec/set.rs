//! A set that only grows: add an element, read them all.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `add` | `{"value":3}` | null |
//! | `read` | null | the elements as a list, in any order; a duplicate is a violation |
//!
//! ```
//! use tribunal_checker::spec::{Set, Spec, set::{Op, Ret}};
//!
//! let mut set = Set::default();
//! set.invoke(&Op::Add(3.into()));
//! assert!(set.is_valid_step(&Op::Read, &Ret::elements([3.into()])));
//! ```

use std::collections::BTreeSet;
use std::sync::Arc;

use tribunal_history::{Operation, Value, format_short};

use super::{Class, Fields, ParseOperation, Recorded, Spec};

/// The elements.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Set(Arc<BTreeSet<Value>>);

/// An operation on a set.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Adds this element.
    Add(Value),
    /// Returns all elements.
    Read,
}

/// The result of an operation.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The result of an add.
    Added,
    /// The result of a read.
    Elements(Arc<BTreeSet<Value>>),
}

impl Ret {
    /// Creates the result of a read that returned these elements.
    pub fn elements(elements: impl IntoIterator<Item = Value>) -> Self {
        Self::Elements(Arc::new(elements.into_iter().collect()))
    }
}

impl Spec for Set {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match op {
            Op::Add(element) => {
                if !self.0.contains(element) {
                    Arc::make_mut(&mut self.0).insert(element.clone());
                }
                Ret::Added
            }
            Op::Read => Ret::Elements(self.0.clone()),
        }
    }

    fn class(op: &Op, ret: Option<&Ret>) -> Class {
        match (op, ret) {
            (Op::Read, Some(Ret::Elements(elements))) => {
                Class::Read(Some(Value::List(elements.iter().cloned().collect())))
            }
            (Op::Read, _) => Class::Read(None),
            (Op::Add(_), _) => Class::Grow(Value::Null),
        }
    }

    fn is_read(op: &Op, _: Option<&Ret>) -> bool {
        *op == Op::Read
    }

    /// The elements are independent of each other.
    fn parts(op: &Op, ret: Option<&Ret>) -> Vec<Value> {
        match (op, ret) {
            (Op::Add(element), _) => vec![element.clone()],
            (Op::Read, Some(Ret::Elements(elements))) => elements.iter().cloned().collect(),
            (Op::Read, _) => Vec::new(),
        }
    }

    fn within(op: &Op, ret: Option<&Ret>, kept: &BTreeSet<Value>) -> Option<(Op, Option<Ret>)> {
        match (op, ret) {
            (Op::Add(element), _) if !kept.contains(element) => None,
            (Op::Read, Some(Ret::Elements(elements))) => {
                let seen = kept.iter().filter(|element| elements.contains(element)).cloned();
                Some((Op::Read, Some(Ret::elements(seen))))
            }
            _ => Some((op.clone(), ret.cloned())),
        }
    }

    fn grows(from: &Value, to: &Value) -> bool {
        match (from, to) {
            // Both lists are sorted.
            (Value::List(from), Value::List(to)) => from.iter().all(|element| to.binary_search(element).is_ok()),
            _ => true,
        }
    }

    fn may_grow_to(&self, to: &Value) -> bool {
        match to {
            Value::List(to) => self.0.len() <= to.len() && self.0.iter().all(|one| to.binary_search(one).is_ok()),
            _ => true,
        }
    }

    fn value(&self) -> Value {
        Value::List(self.0.iter().cloned().collect())
    }
}

impl Recorded for Set {
    const NAME: &'static str = "set";
    const SUMMARY: &'static str = "a grow-only set: add an element, read all elements";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        match operation.function.as_str() {
            "add" | "insert" | "write" => {
                fields.no_output()?;
                Ok((Op::Add(fields.value()?.clone()), fields.is_done().then_some(Ret::Added)))
            }
            "read" if fields.is_done() => {
                let list = operation
                    .output
                    .as_elements()
                    .or(operation.output.is_null().then_some(&[]));
                let list = list.ok_or_else(|| fields.wrong_output("a list as output"))?;
                let mut elements: BTreeSet<Value> = list.iter().cloned().collect();
                if elements.len() < list.len() {
                    // No operation can add this element, so no state explains the read.
                    elements.insert(Value::Literal("(a duplicate)".to_owned()));
                }
                Ok((Op::Read, Some(Ret::Elements(Arc::new(elements)))))
            }
            "read" => Ok((Op::Read, None)),
            _ => Err(fields.wrong_function("add, insert, write or read")),
        }
    }

    /// Each operation has only one possible result, so there is no need to try it on a copy of the state.
    fn corrected(&mut self, op: &Op, recorded: &Ret) -> Option<Ret> {
        Some(self.invoke(op)).filter(|ret| ret != recorded)
    }

    fn refusal(&self, op: &Op, ret: &Ret) -> Option<String> {
        let (Op::Read, Ret::Elements(seen)) = (op, ret) else {
            return None;
        };
        if let Some(missing) = self.0.difference(seen).next() {
            return Some(format_short!("the result is missing {missing}"));
        }
        let extra = seen.difference(&self.0).next()?;
        Some(format_short!("the result contains {extra}, which was not in the set"))
    }
}
