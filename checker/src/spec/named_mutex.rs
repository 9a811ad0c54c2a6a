//! Several locks, each named by the value of its operations.
//!
//! | function | input | output when ok |
//! |---|---|---|
//! | `acquire` | `{"value":"door"}`, or a pair that begins with the name | null, or a token |
//! | `release` | the same | the same |
//!
//! Each lock is a [`Mutex`].

use std::sync::Arc;

use tribunal_history::{Operation, Value};

use super::mutex::{Op, Ret};
use super::{Fields, Mutex, ParseOperation, Recorded, Spec, fields};

/// The state of one of the locks.
#[derive(Clone, Debug, Default, PartialEq, Eq, Hash)]
pub(crate) struct NamedMutex(Mutex);

/// Members of a response that identify the request or its client.
const IDS: [&str; 7] = ["id", "uid", "uuid", "request", "client", "owner", "holder"];

impl Spec for NamedMutex {
    type Op = (Arc<str>, Op);
    type Ret = Ret;

    fn invoke(&mut self, (_, op): &Self::Op) -> Ret {
        self.0.invoke(op)
    }

    fn partition((name, _): &Self::Op) -> Option<&str> {
        Some(name)
    }

    fn value(&self) -> Value {
        self.0.value()
    }
}

impl Recorded for NamedMutex {
    const NAME: &'static str = "named-mutex";
    const SUMMARY: &'static str = "locks that are named by the value of each operation: acquire, release";

    fn parse(operation: &Operation) -> Result<(Self::Op, Option<Ret>), ParseOperation> {
        let (op, ret) = Mutex::parse(operation).map_err(|error| ParseOperation {
            specification: Self::NAME,
            ..error
        })?;
        let fields = Fields::of::<Self>(operation);
        let value = fields.value()?;
        let is_id = |(name, member): (&str, &Value)| member == value && IDS.contains(&name.trim_start_matches(':'));
        let has_id = matches!(&operation.output, Value::Map(members) if members.iter().any(is_id));
        if has_id || operation.input.get("key").is_some() {
            return Err(fields.wrong_input("a value that names the lock, not a client or a request"));
        }
        let name = fields::as_list(value).and_then(<[Value]>::first).unwrap_or(value);
        Ok(((name.to_string().into(), op), ret))
    }

    fn observes(_: &Self::Op, _: &Ret) -> bool {
        true
    }

    fn refusal(&self, (_, op): &Self::Op, ret: &Ret) -> Option<String> {
        self.0.refusal(op, ret)
    }
}
