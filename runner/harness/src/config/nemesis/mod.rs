//! The faults that a run plans: its schedule, sequences, exclusions and triggers.

pub(crate) mod pauses;
pub mod schedule;
pub mod tables;
#[cfg(test)]
mod tests;
pub mod trigger;
pub mod trigger_set;
pub(crate) mod walk;
