//! The table `[status_checks]`.

use schemars::JsonSchema;
use serde::Deserialize;

/// The checks of the nodes' statuses. Turn off those that your store does not promise.
#[derive(Clone, Copy, Debug, Deserialize, JsonSchema, PartialEq, Eq)]
#[serde(deny_unknown_fields, default)]
#[non_exhaustive]
pub struct StatusChecks {
    /// All nodes have the same digest at the same applied index. Default: true.
    pub digests: bool,
    /// No two nodes claim to lead in the same term. Default: true.
    pub leaders: bool,
    /// A connected follower catches up with a serving leader within `timeouts.recovery`. Default: true.
    pub followers: bool,
}

impl StatusChecks {
    /// No checks.
    pub const NONE: Self = Self {
        digests: false,
        leaders: false,
        followers: false,
    };

    /// Returns those that the status of etcd's API allows. It has no digest, and its term can lag behind its leader.
    #[must_use]
    pub fn for_etcd_api(self) -> Self {
        Self {
            followers: self.followers,
            ..Self::NONE
        }
    }
}

impl Default for StatusChecks {
    fn default() -> Self {
        Self {
            digests: true,
            leaders: true,
            followers: true,
        }
    }
}
