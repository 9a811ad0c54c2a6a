//! Decides whether a run tests that a connected majority serves, and for how long.

use std::time::Duration;

use super::available::{Feature, PARTIAL_PARTITION_NODES_MIN};
use crate::config::capabilities::Capabilities;
use crate::config::spec::{RunSpec, TestKind};
use crate::config::{RunConfig, planted};

/// The name of the flag.
pub(crate) const FLAG: &str = "partial-partitions";

/// With three nodes, a leader that reaches one follower still has a quorum.
const DEFAULT_NODES: u16 = 5;

/// The workload before the partitions, if the run has no other faults.
pub const DEFAULT_TIME_LIMIT: Duration = Duration::from_secs(3);

/// Election timeouts that a majority gets at least: to notice the loss of its leader, and for a few split votes.
const BOUND_ELECTIONS: u32 = 15;

/// Election timeouts after which every node has reacted to a partition.
const HOLD_ELECTIONS: u32 = 4;

/// Makes the flag a short run of its own, unless other flags choose its faults.
pub(super) fn apply_implied_settings(config: &mut RunConfig, kind: TestKind, capabilities: &Capabilities, seed: u64) {
    let is_single_run = !config.is_part_of_search && !kind.is_crash() && config.bandwidth.is_none();
    config.partial_partitions |= is_single_run && planted::needs_partial_partitions(&config.defect);
    if !config.partial_partitions {
        return;
    }

    if config.nemesis.is_none() && config.trigger.is_empty() {
        config.nemesis = Some("none".to_owned());
        config.time_limit.get_or_insert(DEFAULT_TIME_LIMIT);
    }
    if capabilities.defaults.depend_on_seed {
        config
            .nodes
            .get_or_insert(PARTIAL_PARTITION_NODES_MIN + (seed % 3) as u16);
    } else if capabilities.system.takes_etcd_flags() {
        config.nodes.get_or_insert(DEFAULT_NODES);
    }
}

/// Rejects the flag where it cannot work, and adds it to the default run of a system file that makes the claim.
pub(super) fn resolve(spec: &mut RunSpec) -> anyhow::Result<()> {
    let config = &spec.config;
    let is_default_run = spec.kind.is_live()
        && config.probes_usual_quorum
        && !config.is_part_of_search
        && !config.is_short_of_time
        && config.quorum_experiment.is_none();
    let is_claimed = spec.checks.extensions.search.tolerates_partial_partitions;

    if config.partial_partitions {
        spec.available(Feature::PartialPartitions)?;
    }
    if is_claimed && is_default_run && spec.available(Feature::PartialPartitions).is_ok() {
        spec.config.partial_partitions = true;
        spec.record.flags.insert(FLAG.to_owned(), true.to_string());
    }
    Ok(())
}

impl RunSpec {
    /// Returns the longest time for which a connected majority may not serve.
    pub(crate) fn partial_partition_bound(&self) -> Duration {
        self.failover_bound()
            .max(self.cluster.election_timeout * BOUND_ELECTIONS)
    }

    /// Returns the time for which a partition lasts even if the cluster serves. The first requests may succeed before
    /// any node has noticed it. The election timeout of a system file is unknown, so its bound has to stand in.
    pub(crate) fn partial_partition_hold(&self) -> Duration {
        (self.failover_bound() / 5).max(self.cluster.election_timeout * HOLD_ELECTIONS)
    }

    /// Returns the time for which one partition of the run lasts, if Tribunal does not know the system's timeouts. The
    /// system may give up on a link only after the longest of them, which the bound has to cover anyway.
    pub(crate) fn partial_partition_long_hold(&self) -> Option<Duration> {
        (!self.sets_timers()).then(|| self.failover_bound().max(self.partial_partition_hold()))
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::{describe, resolved};

    #[test]
    fn only_system_with_unknown_timeouts_gets_a_long_hold() {
        let flags = ["--partial-partitions", "--liveness-bound=40s"];
        let long_hold = |change: fn(&mut Capabilities)| {
            let spec = resolved(&flags, change);
            spec.expect("valid flags").partial_partition_long_hold()
        };
        assert_eq!(
            long_hold(|machine| describe(machine, "")),
            Some(Duration::from_secs(40))
        );
        assert_eq!(long_hold(|_| {}), None);

        #[cfg(feature = "bundled")]
        {
            let simulated = RunConfig::from_words(&["--world=simulation", flags[0]]).test(&Default::default());
            assert_eq!(simulated.expect("valid flags").spec.partial_partition_long_hold(), None);
        }
    }

    #[test]
    fn flag_replaces_only_default_faults() {
        let alone = resolved(&["--partial-partitions"], |_| {}).expect("valid flags");
        assert!(alone.schedule().steps.is_empty() && !alone.has_walk());

        let combined = resolved(&["--partial-partitions", "--nemesis=kill"], |_| {}).expect("valid flags");
        assert!(combined.config.partial_partitions && !combined.schedule().steps.is_empty());
        assert!(!resolved(&[], |_| {}).expect("valid flags").config.partial_partitions);
    }

    #[test]
    fn flag_rejects_two_nodes() {
        let error = resolved(&["--partial-partitions", "--nodes=2"], |_| {}).err();
        let expected = "--partial-partitions needs at least 3 nodes; raise --nodes";
        assert_eq!(error.as_deref(), Some(expected));
    }
}
