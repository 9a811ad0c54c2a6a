//! Optional settings of a member.

use super::config::Upkeep;

/// The settings of a member that have defaults. [`Upkeep`] holds some of them, and methods set the others.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    pub(super) upkeep: Upkeep,
}

impl From<Upkeep> for NodeOptions {
    fn from(upkeep: Upkeep) -> Self {
        Self { upkeep }
    }
}
