//! The faults that a user describes: sequences, exclusions and triggers.

pub mod tables;
#[cfg(test)]
mod tests;
pub mod trigger;
pub mod trigger_set;
