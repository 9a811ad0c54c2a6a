//! What the operations of a workload do to the store. A history records only the names of their functions.

use std::collections::BTreeMap;
use std::sync::{Arc, PoisonError, RwLock};

use tribunal_history::Value;

use crate::classify::Access;

/// The part that an operation plays in a workload.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
#[non_exhaustive]
pub enum Role {
    /// It stores no new data.
    Read,
    /// A read that waits for data by design, so that a slow one shows no outage.
    WaitingRead,
    /// It stores new data.
    Write,
    /// A write that deletes its key or its element.
    Removal,
}

impl Role {
    /// Returns true if a success shows that the store accepts writes.
    pub fn is_write(self) -> bool {
        matches!(self, Self::Write | Self::Removal)
    }

    fn in_built_in_workload(function: &str, input: &Value) -> Self {
        let is_read =
            |step: &Value| step.as_elements().and_then(<[Value]>::first).and_then(Value::as_text) == Some("r");
        match (function, input) {
            ("txn", Value::List(steps)) if steps.iter().all(is_read) => Self::Read,
            ("read" | "get" | "range" | "look" | "list" | "ack" | "defragment", _) => Self::Read,
            ("poll" | "watch" | "dequeue" | "receive" | "drain", _) => Self::WaitingRead,
            ("remove" | "delete", _) => Self::Removal,
            _ => Self::Write,
        }
    }
}

/// The roles of one workload's functions. A user's workload declares them with each request that it makes, so the
/// generators of a run share this.
#[derive(Clone, Debug, Default)]
pub struct FunctionRoles(Arc<RwLock<BTreeMap<&'static str, Access>>>);

impl FunctionRoles {
    /// Notes a request. A function is a write if any of its requests is.
    pub(crate) fn declare(&self, function: &'static str, access: Access) {
        let mut declared = self.0.write().unwrap_or_else(PoisonError::into_inner);
        if access == Access::Write || !declared.contains_key(function) {
            declared.insert(function, access);
        }
    }

    /// Returns the role of a recorded operation.
    pub fn of(&self, function: &str, input: &Value) -> Role {
        let declared = self.0.read().unwrap_or_else(PoisonError::into_inner);
        let usual = Role::in_built_in_workload(function, input);

        // Declaring reads is optional, and a workload that has none sends everything as a write.
        let declares_reads = || declared.values().any(|access| *access == Access::Read);
        match declared.get(function) {
            Some(Access::Read) if usual.is_write() => Role::Read,
            Some(Access::Write) if !usual.is_write() && declares_reads() => Role::Write,
            _ => usual,
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn declared_access_overrides_the_name() {
        let roles = FunctionRoles::default();
        let writes = || ["length", "get"].map(|function| roles.of(function, &Value::Null).is_write());

        roles.declare("get", Access::Write);
        assert_eq!(writes(), [true, false]);

        roles.declare("length", Access::Read);
        roles.declare("get", Access::Read);
        assert_eq!(writes(), [false, true]);
    }
}
