//! Commands that take a recorded run, and show, repeat or reduce it.

pub(super) mod replay;
pub(super) mod report;
pub(super) mod rerun;
pub(super) mod reseed;
mod save;
mod selection;
pub(super) mod shrink;
