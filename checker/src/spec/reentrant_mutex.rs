//! A lock that its owner may acquire again: it is free once it was released as often as it was acquired.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `acquire` | null, or `{"value":"me"}` to name the owner | null, or a token, which is not checked |
//! | `release` | the same | null |
//!
//! The owner is the client of the operation unless the input names another: a test in which an owner continues as
//! another process, as it does after an indeterminate operation, has to name its owners. It is illegal to acquire a
//! lock that another owner holds, or to release it.
//!
//! ```
//! use tribunal_checker::spec::{ReentrantMutex, Spec, reentrant_mutex::{Op, Ret}};
//!
//! let mut mutex = ReentrantMutex::default();
//! assert!(mutex.is_valid_step(&Op::Acquire(1.into()), &Ret::Done));
//! assert!(mutex.is_valid_step(&Op::Acquire(1.into()), &Ret::Done), "its owner may acquire it again");
//! assert!(!mutex.clone().is_valid_step(&Op::Acquire(2.into()), &Ret::Done), "another one may not");
//! assert!(mutex.is_valid_step(&Op::Release(1.into()), &Ret::Done));
//! assert!(!mutex.is_valid_step(&Op::Acquire(2.into()), &Ret::Done), "it is held once more");
//! ```

use tribunal_history::text::plural;
use tribunal_history::{Operation, Value};

pub use super::mutex::Ret;
use super::{Fields, ParseOperation, Recorded, Spec, fields};

/// The owner of the lock, and how often it acquired it.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub struct ReentrantMutex {
    owner: Value,
    /// 0 if the lock is free.
    times: u64,
}

/// An operation on a lock, with the owner that performs it.
#[derive(Clone, Debug, PartialEq, Eq, Hash)]
pub enum Op {
    /// Acquires the lock once more.
    Acquire(Value),
    /// Releases the lock once.
    Release(Value),
}

impl Spec for ReentrantMutex {
    type Op = Op;
    type Ret = Ret;

    fn invoke(&mut self, op: &Op) -> Ret {
        match op {
            Op::Acquire(who) if self.times == 0 || self.owner == *who => {
                self.owner.clone_from(who);
                self.times += 1;
            }
            Op::Release(who) if self.times > 0 && self.owner == *who => {
                self.times -= 1;
                if self.times == 0 {
                    self.owner = Value::Null;
                }
            }
            Op::Acquire(_) | Op::Release(_) => return Ret::Refused,
        }
        Ret::Done
    }

    fn value(&self) -> Value {
        match self.times {
            0 => "free".into(),
            times => format!("held {times} by {}", self.owner, times = plural(times, "time")).into(),
        }
    }
}

impl Recorded for ReentrantMutex {
    const NAME: &'static str = "reentrant-mutex";
    const SUMMARY: &'static str = "a lock that its owner may acquire again: acquire, release";
    const HAS_KEYS: bool = true;

    fn parse(operation: &Operation) -> Result<(Op, Option<Ret>), ParseOperation> {
        let fields = Fields::of::<Self>(operation);
        fields.validate_lock_output()?;
        let client = Value::Int(i64::from(operation.process.0));
        let who = fields::non_null_field(&operation.input, "value")
            .cloned()
            .unwrap_or(client);
        let op = match operation.function.as_str() {
            "acquire" => Op::Acquire(who),
            "release" => Op::Release(who),
            _ => return Err(fields.wrong_function("acquire or release")),
        };
        Ok((op, fields.is_done().then_some(Ret::Done)))
    }

    fn observes(_: &Op, _: &Ret) -> bool {
        true
    }

    fn label(operation: &Operation) -> String {
        match operation.input.get("value") {
            // The client is shown beside the label.
            None | Some(Value::Null) => fields::describe_with_key(operation),
            Some(_) => fields::describe_with_result(operation),
        }
    }

    fn refusal(&self, op: &Op, _: &Ret) -> Option<String> {
        match op {
            Op::Release(_) if self.times == 0 => Some("the lock was not held".to_owned()),
            Op::Acquire(who) | Op::Release(who) if self.times > 0 && self.owner != *who => {
                Some(format!("the lock was held by {}", self.owner))
            }
            _ => None,
        }
    }
}
