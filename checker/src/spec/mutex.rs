//! A lock that one client holds at a time: acquire, release.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `acquire` | null | null, or a token, which is not checked |
//! | `release` | null | null |
//!
//! The owner is not checked, as in Knossos' model of the same name: a release by another client frees the lock.
//!
//! ```
//! use tribunal_checker::spec::{Mutex, Spec, mutex::{Op, Ret}};
//!
//! let mut mutex = Mutex::default();
//! assert!(mutex.is_valid_step(&Op::Acquire, &Ret::Done));
//! assert!(!mutex.is_valid_step(&Op::Acquire, &Ret::Done), "it is held");
//! ```

use tribunal_history::{Operation, Value};

use super::{Fields, ParseOperation, Recorded, Spec, fields};

/// The state of the lock.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct Mutex {
    is_held: bool,
}

/// An operation on a lock.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Acquires the lock.
    Acquire,
    /// Releases the lock.
    Release,
}

/// The result of an operation.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Ret {
    /// The operation succeeded.
    Done,
    /// The operation is not possible in this state.
    Refused,
}

impl Spec for Mutex {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        let acquires = *op == Op::Acquire;
        if self.is_held == acquires {
            return Ret::Refused;
        }
        self.is_held = acquires;
        Ret::Done
    }

    fn value(&self) -> Value {
        if self.is_held { "held" } else { "free" }.into()
    }
}

impl Recorded for Mutex {
    const NAME: &'static str = "mutex";
    const SUMMARY: &'static str = "a lock that one client holds at a time: acquire, release";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        fields.validate_lock_output()?;
        let op = match operation.function.as_str() {
            "acquire" => Op::Acquire,
            "release" => Op::Release,
            _ => return Err(fields.wrong_function("acquire or release")),
        };
        Ok((op, fields.is_done().then_some(Ret::Done)))
    }

    fn observes(_: &Op, _: &Ret) -> bool {
        true
    }

    fn label(operation: &Operation) -> String {
        fields::describe_with_key(operation)
    }

    fn refusal(&self, op: &Op, _: &Ret) -> Option<String> {
        match op {
            Op::Acquire if self.is_held => Some("the lock was already held".to_owned()),
            Op::Release if !self.is_held => Some("the lock was not held".to_owned()),
            _ => None,
        }
    }
}
