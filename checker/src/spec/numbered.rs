//! A register whose values are numbers that stand for recorded values. Its operations need no allocation.

use tribunal_history::Value;

use super::{Class, Spec};

/// The number of a value.
pub type Number = u32;

/// The value of a new register.
pub(crate) const ABSENT: Number = 0;

/// The number of the current value.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Hash)]
pub struct NumberedRegister(pub(crate) Number);

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Operation {
    Read,
    Write(Number),
    /// The expected value, and the new one.
    Cas(Number, Number),
    /// A delete that reports whether there was a value.
    Delete,
}

#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash)]
pub enum Return {
    Changed,
    /// The operation changed nothing, and found this value.
    Found(Number),
    /// A compare-and-set changed nothing, and did not return the value.
    Rejected,
}

pub(crate) fn to_value(number: Number) -> Value {
    Value::Int(number.into())
}

impl Spec for NumberedRegister {
    type Op = Operation;
    type Ret = Return;

    fn invoke(&mut self, op: &Operation) -> Return {
        self.0 = match *op {
            Operation::Write(value) => value,
            Operation::Cas(expect, value) if self.0 == expect => value,
            Operation::Delete if self.0 != ABSENT => ABSENT,
            Operation::Read | Operation::Cas(..) | Operation::Delete => return Return::Found(self.0),
        };
        Return::Changed
    }

    fn is_valid_step(&mut self, op: &Operation, ret: &Return) -> bool {
        match (op, ret) {
            (Operation::Cas(expect, _), Return::Rejected) => self.0 != *expect,
            _ => self.invoke(op) == *ret,
        }
    }

    fn class(op: &Operation, ret: Option<&Return>) -> Class {
        match (*op, ret) {
            (_, Some(Return::Found(value))) => Class::Read(Some(to_value(*value))),
            (Operation::Read, _) => Class::Read(None),
            (Operation::Write(value), _) => Class::Write(to_value(value)),
            (Operation::Cas(expect, _), Some(Return::Rejected)) => Class::Differs(to_value(expect)),
            (Operation::Cas(expect, value), _) => Class::Update {
                from: to_value(expect),
                to: to_value(value),
            },
            (Operation::Delete, None) => Class::Write(to_value(ABSENT)),
            (Operation::Delete, Some(_)) => Class::Opaque,
        }
    }

    fn is_read(op: &Operation, ret: Option<&Return>) -> bool {
        *op == Operation::Read || ret.is_some_and(|ret| *ret != Return::Changed)
    }

    fn value(&self) -> Value {
        to_value(self.0)
    }
}
