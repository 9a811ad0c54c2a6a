//! Observes running nodes: their readiness, their status, their leader and their logs.

mod leaders;
pub mod logs;
pub(crate) mod monitor;
mod named_leaders;
pub(crate) mod probes;
mod sampling;
pub(crate) mod status;
