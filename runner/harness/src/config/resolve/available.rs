//! Decides whether a test could have a feature, on its system and on this machine.
//!
//! A run rejects a flag for a feature with the error from here. A default run and a search leave the feature out instead.

use anyhow::{bail, ensure};
use tribunal_history::FaultKind;
use tribunal_nemesis::walk;

use super::triggers;
use crate::config::capabilities::BackendFeature;
use crate::config::nemesis::trigger::Trigger;
use crate::config::nemesis::trigger_set::TriggerSet;
use crate::config::spec::RunSpec;

/// The smallest cluster in which a majority can be connected without all links.
pub(super) const PARTIAL_PARTITION_NODES_MIN: u16 = 3;

/// A part of a test that not every system or machine allows.
#[derive(Clone, Copy, Debug)]
pub enum Feature<'a> {
    /// Kills lose unsynced writes.
    VolatileDisk,
    /// A value of `--trigger`.
    Trigger(&'a str),
    /// The walk between majorities.
    Walk,
    PartialPartitions,
    /// Faults wait for the store.
    AdaptiveTiming,
    FinalRestart,
}

impl RunSpec {
    /// Returns the reason, with its remedy, if this test could not have a feature.
    pub fn available(&self, feature: Feature<'_>) -> anyhow::Result<()> {
        let has_fault = |kind| self.capabilities.faults.contains(&kind);
        let nodes = self.cluster.nodes;
        match feature {
            Feature::VolatileDisk => {
                self.capabilities.require(BackendFeature::VolatileDisk)?;
                if !self.system.disk.loses_unsynced_writes() {
                    self.require_own_file_system()?;
                }
            }
            Feature::Trigger(text) => {
                let set = TriggerSet {
                    triggers: vec![Trigger::parse(text, &self.nemesis.registered.custom_names())?],
                    ..TriggerSet::default()
                };
                triggers::check(self, &set)?;
            }
            Feature::Walk => {
                let name = walk::NAME;
                let nodes_min = walk::NODES_MIN;
                ensure!(
                    nodes >= nodes_min,
                    "{name} needs at least {nodes_min} nodes; raise --nodes"
                );
                ensure!(
                    has_fault(FaultKind::Isolate) || has_fault(FaultKind::Pause),
                    "{name} needs the fault isolate or pause, and this system supports neither"
                );
                ensure!(
                    !self.checks.extensions.faults.contains_key(name),
                    "the system file has its own fault named {name}; rename it"
                );
            }
            Feature::PartialPartitions => {
                ensure!(
                    nodes >= PARTIAL_PARTITION_NODES_MIN,
                    "--partial-partitions needs at least {PARTIAL_PARTITION_NODES_MIN} nodes; raise --nodes"
                );
                ensure!(
                    has_fault(FaultKind::LinkLoss),
                    "--partial-partitions needs control of the links between the nodes, as for the fault link-loss"
                );
                ensure!(
                    self.clients.workload.profile().checks_liveness,
                    "--partial-partitions needs a built-in workload; use --workload register"
                );
            }
            // A trigger must be answered at once, and a built-in sequence depends on its times.
            Feature::AdaptiveTiming => ensure!(
                !self.kind.is_simulated()
                    && self.nemesis.triggers.is_empty()
                    && (self.nemesis.fixed_schedule.is_none() || self.nemesis.sequence.is_some()),
                "--fault-timing adaptive does not apply to simulations, triggers or built-in sequences; leave it out"
            ),
            Feature::FinalRestart => {
                ensure!(
                    has_fault(FaultKind::Kill),
                    "--final-restart needs nodes that Tribunal can kill; leave it out"
                );
                ensure!(
                    self.may_kill_all(),
                    "--final-restart kills all nodes, which an exclusion rules out; leave it out, or add --exclude none"
                );
            }
        }
        Ok(())
    }

    /// Returns an error if the nodes cannot use Tribunal's file system, unless the backend models its disks itself.
    pub(super) fn require_own_file_system(&self) -> anyhow::Result<()> {
        let probe = self.capabilities.volatile_disks.as_ref();
        match probe.and_then(|probe| probe.failure_reason()) {
            Some(reason) => bail!("this machine does not support volatile disks or disk faults: {reason}"),
            None => Ok(()),
        }
    }
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::config::capabilities::{Capabilities, LazyCapabilityProbe};
    use crate::fixtures::resolved;

    /// A search asks about a test that lacks the feature, and must get the answer that a run with its flag would get.
    #[test]
    fn feature_is_available_exactly_where_its_flag_is_accepted() {
        type Machine = fn(&mut Capabilities);
        let limits: [(&str, Machine); 6] = [
            ("--nodes=3", |_| {}),
            ("--nodes=1", |_| {}),
            ("--exclude=all", |_| {}),
            ("--trigger=pause on log ready", |_| {}),
            ("--nodes=3", |machine| {
                machine.volatile_disks = Some(LazyCapabilityProbe::new(|| Some("no FUSE".to_owned())));
            }),
            ("--nodes=3", |machine| {
                machine.faults.retain(|kind| *kind == FaultKind::Pause);
                machine.defaults.nemesis = "pause";
            }),
        ];
        for (feature, flag) in [
            (Feature::VolatileDisk, "--disk=volatile"),
            (Feature::Trigger("crash-points"), "--trigger=crash-points"),
            (Feature::Trigger("stall"), "--trigger=stall"),
            (Feature::Walk, "--nemesis=majority-walk"),
            (Feature::PartialPartitions, "--partial-partitions"),
            (Feature::AdaptiveTiming, "--fault-timing=adaptive"),
            (Feature::FinalRestart, "--final-restart"),
        ] {
            let mut answers = Vec::new();
            for (limit, machine) in limits {
                let usual = resolved(&[limit], machine).expect(limit);
                let answer = usual.available(feature).map_err(|error| error.to_string());
                assert_eq!(answer, resolved(&[limit, flag], machine).map(drop), "{limit} {flag}");
                answers.push(answer.is_ok());
            }
            assert!(answers.contains(&true) && answers.contains(&false), "{flag}");
        }
    }
}
