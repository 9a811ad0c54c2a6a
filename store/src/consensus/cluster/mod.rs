//! Cluster membership: IDs, admission of members, membership changes and mixed versions.

pub(super) mod admission;
pub(super) mod capability;
mod details;
pub(super) mod force_new;
pub(super) mod identity;
mod membership;
pub(super) mod replaced;
mod transfer;
