//! The parts of the nemesis that users configure in files: sequences, exclusions and triggers.

pub(crate) mod tables;
#[cfg(test)]
mod tests;
pub(crate) mod timing;
pub(crate) mod triggers;
