//! Cluster membership: IDs, admission of members, membership changes and mixed versions.
//!
//! In openraft, a change applies as soon as the leader appends it. Adding a voter to a one-member cluster would
//! therefore deadlock, because the new member is started only after `MemberAdd` returns. So every new member begins as
//! a learner, and the leader promotes it unless the request sets `isLearner`. In etcd's strict reconfiguration checks,
//! it counts as a voter that has not started.

pub(super) mod admission;
pub(super) mod capability;
mod details;
pub(super) mod force_new;
mod foreign;
pub(super) mod identity;
mod membership;
pub(super) mod replaced;
mod transfer;
