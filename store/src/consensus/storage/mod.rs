//! A member's data: openraft's log and state machine, and how they are opened, trimmed, exported and restored.

mod audit_log;
pub(super) mod countdowns;
mod export;
pub(super) mod header;
pub(super) mod log;
pub(super) mod machine;
pub(super) mod opening;
mod planted;
pub(super) mod restore;
pub(super) mod space;
