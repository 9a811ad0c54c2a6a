//! The commands that run many tests: campaigns, searches, sweeps of seeds, shrinking and rediscovery. Each returns data,
//! and reports its progress through a callback.
#![doc(hidden)]

pub mod batch;
pub mod campaigns;
pub mod rediscover;
pub mod reseed;
pub mod search;
pub mod shrink;
pub mod sweep;
#[cfg(test)]
mod tests;
