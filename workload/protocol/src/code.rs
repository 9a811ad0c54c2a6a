//! Error codes, and which of them prove that the operation did not happen.

use std::fmt;

/// The `code` of an error.
#[derive(Clone, Copy, Debug, PartialEq, Eq, Hash, PartialOrd, Ord)]
pub struct ErrorCode(pub i64);

impl ErrorCode {
    /// The operation did not complete in time.
    pub const TIMEOUT: Self = Self(0);
    /// No node has this name.
    pub const NODE_NOT_FOUND: Self = Self(1);
    /// The operation is not implemented.
    pub const NOT_SUPPORTED: Self = Self(10);
    /// The operation cannot be done at the moment, and was not done.
    pub const TEMPORARILY_UNAVAILABLE: Self = Self(11);
    /// The request could not be understood.
    pub const MALFORMED_REQUEST: Self = Self(12);
    /// Any failure after which the operation may have happened.
    pub const CRASH: Self = Self(13);
    /// Any failure after which the operation has not happened.
    pub const ABORT: Self = Self(14);
    /// The key does not exist.
    pub const KEY_DOES_NOT_EXIST: Self = Self(20);
    /// The key exists already.
    pub const KEY_ALREADY_EXISTS: Self = Self(21);
    /// A condition of the operation did not hold, such as the old value of a compare-and-set.
    pub const PRECONDITION_FAILED: Self = Self(22);
    /// The transaction conflicted with another and was aborted.
    pub const TXN_CONFLICT: Self = Self(30);

    /// Returns Maelstrom's name of the code; `None` if its table does not have the code.
    pub fn name(self) -> Option<&'static str> {
        TABLE.iter().find(|(code, ..)| *code == self).map(|(_, name, _)| *name)
    }

    /// Returns true if the operation has not happened and never will. A code that is not in Maelstrom's table proves
    /// nothing.
    pub fn is_definite(self) -> bool {
        TABLE.iter().any(|(code, _, is_definite)| *code == self && *is_definite)
    }
}

impl fmt::Display for ErrorCode {
    fn fmt(&self, f: &mut fmt::Formatter<'_>) -> fmt::Result {
        match self.name() {
            Some(name) => write!(f, "{} ({name})", self.0),
            None => write!(f, "{}", self.0),
        }
    }
}

/// Code, name, and true if the code is definite.
const TABLE: [(ErrorCode, &str, bool); 11] = [
    (ErrorCode::TIMEOUT, "timeout", false),
    (ErrorCode::NODE_NOT_FOUND, "node-not-found", true),
    (ErrorCode::NOT_SUPPORTED, "not-supported", true),
    (ErrorCode::TEMPORARILY_UNAVAILABLE, "temporarily-unavailable", true),
    (ErrorCode::MALFORMED_REQUEST, "malformed-request", true),
    (ErrorCode::CRASH, "crash", false),
    (ErrorCode::ABORT, "abort", true),
    (ErrorCode::KEY_DOES_NOT_EXIST, "key-does-not-exist", true),
    (ErrorCode::KEY_ALREADY_EXISTS, "key-already-exists", true),
    (ErrorCode::PRECONDITION_FAILED, "precondition-failed", true),
    (ErrorCode::TXN_CONFLICT, "txn-conflict", true),
];

#[cfg(test)]
mod tests {
    use super::*;

    #[test]
    fn only_known_error_codes_can_be_definite() {
        let definite: Vec<i64> = (-5..2_000).filter(|code| ErrorCode(*code).is_definite()).collect();
        assert_eq!(definite, [1, 10, 11, 12, 14, 20, 21, 22, 30]);
        assert_eq!(ErrorCode(13).to_string(), "13 (crash)");
        assert_eq!(ErrorCode(1000).to_string(), "1000");
    }
}
