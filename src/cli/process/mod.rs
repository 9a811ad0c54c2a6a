//! Tribunal's own processes: Ctrl-C, resource limits, and the hidden commands that helper processes run.

pub(super) mod child;
pub(super) mod interrupt;
pub(super) mod limits;
pub(super) mod network;
