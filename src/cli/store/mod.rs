//! Commands that operate the bundled store.

pub(super) mod node;
pub(super) mod snapshot;
