//! The released functions that take or return a rendered [`Property`], outside of [`crate::verdict`] itself.

use std::path::Path;
use std::time::Duration;

use tribunal_checker::HistoryVerdict;
use tribunal_history::report::RunOutcome;
use tribunal_history::{Event, Property};

use crate::checks::agreement::Agreement;
use crate::checks::evidence::{Snapshots, check_acknowledged_writes};
use crate::checks::replica_dumps::NodeDumps;
use crate::output::property;
use crate::verdict::outcome::decide;
use crate::verdict::{Assessed, sensitivity};

/// Returns the outcome of a command with these properties.
pub fn outcome(properties: &[Property], interrupted: bool) -> RunOutcome {
    decide(&Vec::from_iter(properties.iter().map(Assessed::from)), interrupted)
}

/// Returns the property that says how many injected errors a valid history would reveal.
pub fn sensitivity_property(
    judgement: &HistoryVerdict,
    events: &[Event],
    check_time: Option<Duration>,
) -> Option<Property> {
    sensitivity::assess(judgement, events, check_time)
        .as_ref()
        .map(property)
}

/// Returns the property that each acknowledged write of the run in `dir` was durable on a majority.
pub fn acknowledged(dir: &Path) -> Property {
    property(&check_acknowledged_writes(dir).0)
}

impl Agreement {
    /// Returns the property for a cluster of so many nodes.
    pub fn property(&self, nodes: usize) -> Property {
        property(&self.assess(nodes))
    }
}

impl NodeDumps {
    /// Returns the property that all nodes hold the same data.
    pub fn property(&self) -> Property {
        property(&self.assess())
    }
}

impl Snapshots {
    /// Returns the property that snapshots were used.
    pub fn property(self) -> Property {
        property(&self.assess())
    }
}
