//! Optional settings of a member.

use super::config::Upkeep;

/// The settings of a member that have defaults. [`Upkeep`] holds some of them, and methods set the others.
#[derive(Clone, Debug, Default)]
pub struct NodeOptions {
    pub(super) upkeep: Upkeep,
    pub(super) basic_metrics: bool,
}

impl NodeOptions {
    /// Leaves the durations of gRPC requests out of the metrics, as etcd's `--metrics basic` does.
    #[must_use]
    pub fn basic_metrics(self, basic_metrics: bool) -> Self {
        Self { basic_metrics, ..self }
    }
}

impl From<Upkeep> for NodeOptions {
    fn from(upkeep: Upkeep) -> Self {
        Self {
            upkeep,
            ..Self::default()
        }
    }
}
