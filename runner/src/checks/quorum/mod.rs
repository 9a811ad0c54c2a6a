//! Decides from the probes of a run whether writes commit only on a quorum.
//!
//! A violation rests on order alone: the fault was confirmed, the write was sent, it was acknowledged, the fault ended.
//! Time decides only whether a probe without an acknowledgment counts as a witness.

mod finding;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;
use std::path::PathBuf;
use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::{NodeId, Property, Seq};
use tribunal_world_process::cluster::observer::DiskProgress;

pub(crate) use self::finding::{identify_writes, is_from_probe};
use crate::config::quorum::QuorumPromise;
use crate::config::spec::RunSpec;
use crate::support::counted;
use crate::verdict::{Assessment, BuiltInProperty};

/// What the probes of a run have observed.
#[derive(Debug, Default)]
pub(crate) struct QuorumProbes {
    pub voters: Vec<NodeId>,
    /// The number of them that hold each key.
    pub replicas: usize,
    /// The other nodes, which keep running.
    pub bystanders: Vec<NodeId>,
    pub probes: Vec<Probe>,
    /// The first reason why each promise was not probed as planned.
    pub obstacles: BTreeMap<QuorumPromise, Obstacle>,
    /// True if the whole cluster has acknowledged a write.
    pub has_served: bool,
}

/// Fresh writes that were sent while only some voters were able to take part.
#[derive(Clone, Debug)]
pub(crate) struct Probe {
    pub means: Means,
    pub able: Vec<NodeId>,
    pub leader: Option<NodeId>,
    /// The time after which the fault ended, unless a write was acknowledged.
    pub window: Duration,
    pub response: ProbeResponse,
}

/// The way in which a probe disables nodes.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(crate) enum Means {
    Pause,
    Cut,
    HoldSyncs,
}

impl Means {
    pub fn promise(self) -> QuorumPromise {
        match self {
            Self::Pause | Self::Cut => QuorumPromise::Replicated,
            Self::HoldSyncs => QuorumPromise::Durable,
        }
    }

    pub fn describe(self) -> &'static str {
        match self {
            Self::Pause => "paused",
            Self::Cut => "cut off from all other nodes",
            Self::HoldSyncs => "syncs held",
        }
    }
}

#[derive(Clone, Debug)]
pub(crate) enum ProbeResponse {
    Acknowledged(Acknowledgment),
    /// The write had to wait, which makes the probe a witness.
    Blocked,
    /// The write failed at once, as it does without a leader.
    Rejected,
}

#[derive(Clone, Debug)]
pub(crate) struct Acknowledgment {
    pub invoked: Seq,
    pub node: NodeId,
    /// Empty unless syncs were held.
    pub disks: BTreeMap<NodeId, DiskProgress>,
}

/// The reason why a probe has no result.
#[derive(Clone, Debug, PartialEq, Eq, thiserror::Error)]
pub(crate) enum Obstacle {
    #[error("the exclusions or the system rule out the faults that a probe needs")]
    Forbidden,
    #[error("the voters are not known after changes of the members")]
    MembersChanged,
    #[error("holding syncs needs the volatile disk, which these nodes do not have; see `tribunal doctor`")]
    NoDisks,
    #[error(
        "fewer than two nodes count as voters; name them, as in quorum = {{ promise = \"durable\", voters = [\"ROLE\"] }}"
    )]
    TooFewVoters,
    #[error("the cluster did not acknowledge writes before a probe")]
    NotServing,
    #[error("the leader rejected each write at once, which it also would without a majority's support")]
    Rejected,
    #[error("a fault could not be confirmed: {0}")]
    Unconfirmed(String),
    #[error("a write did not wait for held syncs, but the nodes also write to {}; move that file into {{data}}", .0.display())]
    FileOutsideData(PathBuf),
    #[error(
        "a write was acknowledged, and no node changed a file in {{data}}; either it is not durable, or the files are elsewhere"
    )]
    DataUnchanged,
    #[error(
        "a write was acknowledged, and no node has ever called fsync; either it is not durable, or the store uses sync(2) or syncfs(2), which Tribunal cannot hold"
    )]
    NeverSynced,
}

/// Returns the property, and the coverage of its probes if the run has any. `has_evidence` is true if the nodes' own
/// records are checked too.
pub(super) fn properties(spec: &RunSpec, probes: Option<&QuorumProbes>, has_evidence: bool) -> Vec<Property> {
    let reason = match (spec.config.quorum, probes, spec.system.quorum) {
        (Some(promise), Some(probes), _) => return probes.properties(spec, promise, has_evidence),
        _ if has_evidence || !spec.system.can_probe_quorum || spec.cluster.nodes < 2 => return Vec::new(),
        (Some(_), None, _) => "the run ended before its probes".to_owned(),
        (None, _, Some(promise)) => format!("not probed; add --quorum {}", promise.name()),
        (None, _, None) => r#"not declared; add quorum = "replicated" or "durable" to the system file"#.to_owned(),
    };
    vec![BuiltInProperty::Quorum.property(Assessment::untested(reason))]
}

impl QuorumProbes {
    pub fn majority(&self) -> usize {
        self.replicas / 2 + 1
    }

    /// Returns the clearest probe that violates this promise or a weaker one.
    pub fn violation(&self, promise: QuorumPromise) -> Option<(&Probe, &Acknowledgment)> {
        self.acknowledged()
            .filter(|(probe, _)| probe.means.promise() <= promise && probe.able.len() < self.majority())
            .min_by_key(|(probe, _)| (probe.means.promise(), probe.able.len()))
    }

    fn acknowledged(&self) -> impl Iterator<Item = (&Probe, &Acknowledgment)> {
        self.probes.iter().filter_map(|probe| match &probe.response {
            ProbeResponse::Acknowledged(acknowledgment) => Some((probe, acknowledgment)),
            _ => None,
        })
    }

    fn properties(&self, spec: &RunSpec, promise: QuorumPromise, has_evidence: bool) -> Vec<Property> {
        let measured = self.describe_fewest();
        if self.violation(promise).is_some() {
            return vec![BuiltInProperty::Quorum.property(Assessment::violated(measured))];
        }

        let checked = self.probes.iter().filter(|probe| probe.means.promise() <= promise);
        let refuting = checked.filter(|probe| probe.able.len() < self.majority()).collect_vec();
        let blocked = refuting
            .iter()
            .filter(|probe| matches!(probe.response, ProbeResponse::Blocked))
            .count();
        let counts = format!(
            "of {} without a quorum, {blocked} blocked their writes, and any others rejected them",
            counted(refuting.len(), "probe")
        );

        // The only node of a cluster has received whatever it acknowledges.
        let witnesses = blocked + usize::from(self.voters.len() == 1 && self.has_served);
        let unpromised = self
            .obstacles
            .iter()
            .find(|(other, obstacle)| **other > promise && **obstacle != Obstacle::NeverSynced);
        let longest = refuting.iter().map(|probe| probe.window).max();
        let waited = longest.map(|time| format!("; probes lasted up to {:.1} s", time.as_secs_f64()));
        let note = unpromised.map(|(_, obstacle)| format!("; syncs were not measured: {obstacle}"));
        let held = Assessment::from_observation_count(
            witnesses,
            measured + &waited.unwrap_or_default() + &note.unwrap_or_default(),
        );

        let is_command = spec.config.quorum_experiment.is_some();
        let (property, coverage) = match self.obstacles.range(..=promise).next() {
            None if spec.system.quorum > Some(promise) && !has_evidence => (
                held,
                Assessment::untested("no syncs were held; that needs --quorum durable, and FUSE"),
            ),
            None => (
                held,
                Assessment::from_observation_count(witnesses, counts).fail_if_untested(),
            ),
            // No file has asked for the disk.
            Some((_, obstacle @ Obstacle::NoDisks)) if spec.system.takes_etcd_flags() => {
                (held, Assessment::untested(obstacle.to_string()))
            }
            Some((unprobed, obstacle)) => {
                let is_chosen = matches!(obstacle, Obstacle::Forbidden | Obstacle::MembersChanged);
                let gap = Assessment::untested(self.describe_gap(*unprobed, obstacle));
                (
                    Assessment::untested(self.describe_fewest()),
                    gap.fail_if_required_and_untested(is_command || !is_chosen),
                )
            }
        };
        vec![
            BuiltInProperty::Quorum.property(property),
            BuiltInProperty::QuorumProbes.property(coverage),
        ]
    }

    /// Explains the first promise without a result. A user who cannot test `durable` still learns that `replicated` holds.
    fn describe_gap(&self, unprobed: QuorumPromise, obstacle: &Obstacle) -> String {
        let is_replicated = self.probes.iter().any(|probe| {
            probe.means.promise() == QuorumPromise::Replicated
                && probe.able.len() < self.majority()
                && matches!(probe.response, ProbeResponse::Blocked)
        });
        if unprobed != QuorumPromise::Durable || !is_replicated {
            return obstacle.to_string();
        }

        // The other obstacles have remedies that keep the promise.
        let remedy = match obstacle {
            Obstacle::NoDisks => r#"; if the store promises no syncs, set quorum = "replicated" in its system file"#,
            _ => "",
        };
        format!("writes are replicated on a majority, but their syncs were not tested: {obstacle}{remedy}")
    }

    /// Says with how few able voters a write was acknowledged.
    fn describe_fewest(&self) -> String {
        let voters = self.voters.len();
        let fewest = |promise: QuorumPromise| {
            if self.obstacles.get(&promise) == Some(&Obstacle::NeverSynced) {
                return Some(format!("0 of {voters} nodes that had ever called fsync"));
            }

            let sizes = self
                .acknowledged()
                .filter(|(probe, _)| probe.means.promise() == promise);
            let fewest = sizes.map(|(probe, _)| probe.able.len()).min().unwrap_or(voters);

            let was_probed = self.probes.iter().any(|probe| probe.means.promise() == promise)
                || voters == 1 && promise == QuorumPromise::Replicated;
            let is_known = was_probed && !self.obstacles.contains_key(&promise) || fewest < self.majority();
            (is_known && self.has_served).then(|| format!("{fewest} of {voters} nodes able to {} it", promise.verb()))
        };
        match QuorumPromise::ALL
            .into_iter()
            .filter_map(fewest)
            .join(", and ")
            .as_str()
        {
            "" => "no probe gave a result".to_owned(),
            parts => format!("a write was acknowledged with as few as {parts}"),
        }
    }
}
