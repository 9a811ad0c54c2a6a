//! Turns a history and the runner's own observations into properties.

pub(crate) mod activity;
pub mod agreement;
pub(crate) mod availability;
mod conditions;
pub(crate) mod coverage;
pub mod evidence;
pub(crate) mod exercised;
pub(crate) mod liveness;
pub(crate) mod load;
pub(crate) mod observations;
pub mod replica_dumps;
mod response_rules;
pub(crate) mod run;
pub(crate) mod servers;
pub mod streamed;
#[cfg(test)]
pub(crate) mod tests;
