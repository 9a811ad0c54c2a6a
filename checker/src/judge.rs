//! Checks a history against a specification: the entry points, their options and their results.

pub use crate::entries::{Entries, entries};
pub use crate::registry::{Specification, judge, judge_as, judge_under, specifications};
pub use crate::verdict::{JudgeError, Judgement, Options};
