//! Checks a history against a specification: the entry points, their options and their results.

pub use crate::engines::entries::{Entries, entries};
pub use crate::registry::{Specification, check, check_as, check_under, specifications};
pub use crate::verdict::{CheckError, HistoryVerdict, Options};
