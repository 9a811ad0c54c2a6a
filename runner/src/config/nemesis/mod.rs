//! The faults that a run plans: its schedule, sequences, exclusions and triggers.

pub(crate) mod moves;
pub(crate) mod pauses;
pub(crate) mod schedule;
pub(crate) mod tables;
#[cfg(test)]
mod tests;
pub(crate) mod trigger;
pub(crate) mod trigger_set;
pub(crate) mod walk;
