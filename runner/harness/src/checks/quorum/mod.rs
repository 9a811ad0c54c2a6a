//! Decides from the probes of a run whether writes commit only on a quorum.
//!
//! A violation rests on order alone: the fault was confirmed, the write was sent, it was acknowledged, the fault ended.
//! Time decides only whether a probe without an acknowledgment counts as a witness.
//!
//! A rejected write is no witness, and neither is one that times out about as fast as others succeed. Three such
//! attempts leave a gap, unless writes do wait for the syncs of a majority.

mod finding;
mod probe;
#[cfg(test)]
mod tests;

use std::collections::BTreeMap;

use itertools::Itertools as _;
use tribunal_history::NodeId;
use tribunal_reports::probes::ProbeTable;

pub(crate) use self::finding::{MissedWrite, identify_writes};
pub(crate) use self::probe::{Acknowledgment, Means, Obstacle, Probe, ProbeResponse};
use crate::config::quorum::QuorumPromise;
use crate::config::spec::RunSpec;
use crate::support::counted;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// What the probes of a run have observed.
#[derive(Debug, Default)]
pub struct QuorumProbes {
    pub voters: Vec<NodeId>,
    /// The number of them that hold each key.
    pub replicas: usize,
    /// The other nodes, which keep running.
    pub bystanders: Vec<NodeId>,
    /// True if the system promises that any majority serves.
    pub promises_failover: bool,
    pub probes: Vec<Probe>,
    /// The first reason why each promise was not probed as planned.
    pub obstacles: BTreeMap<QuorumPromise, Obstacle>,
    /// True if the whole cluster has acknowledged a write.
    pub has_served: bool,
    /// Whether another node has served while the leader was paused, if that was tried.
    pub has_failed_over: Option<bool>,
}

/// Returns the property, and the coverage of its probes if the run has any. `has_evidence` is true if the nodes' own
/// records are checked too.
pub(super) fn properties(spec: &RunSpec, probes: Option<&QuorumProbes>, has_evidence: bool) -> Vec<Assessed> {
    let reason = match (spec.config.quorum, probes, spec.system.quorum) {
        (Some(promise), Some(probes), _) => return probes.properties(spec, promise, has_evidence),
        _ if has_evidence || !spec.system.can_probe_quorum || spec.cluster.nodes < 2 => return Vec::new(),
        (Some(_), None, _) => {
            let gap = Assessment::untested("the quorum was not probed")
                .with_remedy("fix the failure that came first, or probe with `tribunal quorum`");
            return vec![
                BuiltInProperty::Quorum.property(Assessment::untested("the run ended before its probes")),
                BuiltInProperty::QuorumProbes.property(gap.fail_if_untested()),
            ];
        }
        (None, _, Some(promise)) => format!("not probed; add --quorum {}", promise.name()),
        (None, _, None) => r#"not declared; add quorum = "replicated" or "durable" to the system file"#.to_owned(),
    };

    // The verdict names a promise of the user's file that this run has left out.
    let is_promised = spec.system.quorum.is_some() && spec.system.has_configured_client();
    let is_left_out = is_promised && spec.config.quorum.is_none() && spec.config.quorum_experiment.is_none();
    let gap = is_left_out
        .then(|| BuiltInProperty::QuorumProbes.property(Assessment::untested("only a default run probes it unasked")));
    [BuiltInProperty::Quorum.property(Assessment::untested(reason))]
        .into_iter()
        .chain(gap)
        .collect()
}

impl QuorumProbes {
    pub(crate) fn majority(&self) -> usize {
        self.replicas / 2 + 1
    }

    /// Returns the clearest probe that violates this promise or a weaker one.
    pub(crate) fn violation(&self, promise: QuorumPromise) -> Option<(&Probe, &Acknowledgment)> {
        self.acknowledged()
            .filter(|(probe, _)| self.could_violate(probe, promise))
            .min_by_key(|(probe, _)| (probe.means.promise(), probe.able.len()))
    }

    /// Returns the probes for the run directory.
    pub(crate) fn table(&self, workload: &str, promise: QuorumPromise) -> ProbeTable {
        let records = self.probes.iter().map(|probe| {
            let is_acknowledged = matches!(probe.response, ProbeResponse::Acknowledged(_));
            probe.to_record(self.voters.len(), is_acknowledged && self.could_violate(probe, promise))
        });
        ProbeTable::new(workload, records.collect())
    }

    fn could_violate(&self, probe: &Probe, promise: QuorumPromise) -> bool {
        probe.means.promise() <= promise && probe.able.len() < self.majority()
    }

    fn acknowledged(&self) -> impl Iterator<Item = (&Probe, &Acknowledgment)> {
        self.probes.iter().filter_map(|probe| match &probe.response {
            ProbeResponse::Acknowledged(acknowledgment) => Some((probe, acknowledgment)),
            _ => None,
        })
    }

    fn properties(&self, spec: &RunSpec, promise: QuorumPromise, has_evidence: bool) -> Vec<Assessed> {
        if let Some((probe, _)) = self.violation(promise) {
            let measured = self.describe_fewest("a write was acknowledged with as few as", "able to");
            return vec![
                BuiltInProperty::Quorum
                    .property(Assessment::violated(measured).with_promise(probe.means.promise().name())),
            ];
        }

        let measured = self.describe_fewest("each write waited for", "to");
        let refuting = self.probes.iter().filter(|probe| probe.able.len() < self.majority());
        let refuting = refuting
            .filter(|probe| !matches!(probe.response, ProbeResponse::Acknowledged(_)))
            .collect_vec();
        let blocked = refuting
            .iter()
            .filter(|probe| matches!(probe.response, ProbeResponse::Waited))
            .count();
        let kinds = refuting.iter().flat_map(|probe| &probe.kinds).sorted().dedup();
        let counts = match refuting.len() {
            0 => "the only node has every write".to_owned(),
            all => format!(
                "writes waited in {blocked} of {} without a quorum ({})",
                counted(all, "probe"),
                kinds.map(|kind| kind.name()).join(", ")
            ),
        };

        // The only node of a cluster has received whatever it acknowledges.
        let witnesses = blocked + usize::from(self.voters.len() == 1 && self.has_served);
        let unpromised = self
            .obstacles
            .iter()
            .find(|(other, obstacle)| **other > promise && **obstacle != Obstacle::NeverSynced);
        let longest = refuting.iter().map(|probe| probe.window).max();
        let waited = longest.map(|time| format!("; probes lasted up to {:.1} s", time.as_secs_f64()));
        let note = unpromised.map(|(_, obstacle)| format!("; syncs were not measured: {obstacle}"));
        let failover =
            (self.has_failed_over == Some(false)).then(|| "; no node took over from the paused leader".to_owned());
        let sentence = [Some(measured), waited, failover, note].into_iter().flatten().collect();
        let held = Assessment::from_observation_count(witnesses, sentence);

        let is_command = spec.config.quorum_experiment.is_some();
        let (property, coverage) = match self.obstacles.range(..=promise).next() {
            _ if let Some(gap) = self.describe_unavailable_majority() => {
                (Assessment::untested(&gap), Assessment::untested(gap).fail_if_untested())
            }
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
                (gap.clone(), gap.fail_if_required_and_untested(is_command || !is_chosen))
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
                && matches!(probe.response, ProbeResponse::Waited)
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

    /// Explains why waiting writes show nothing, if they also wait with a majority that should serve.
    fn describe_unavailable_majority(&self) -> Option<String> {
        let voters = self.voters.len();
        let majority = voters / 2 + 1;
        let controls = self.probes.iter().filter(|probe| {
            probe.means.promise() == QuorumPromise::Replicated
                && (self.majority()..=majority).contains(&probe.able.len())
        });
        let is_checked = self.promises_failover && !self.obstacles.contains_key(&QuorumPromise::Replicated);

        // The controls for each kind of write, and those that begin late, end at their first acknowledgment.
        let groups = controls
            .filter(|_| is_checked)
            .chunk_by(|probe| (probe.kinds[0], probe.delay));
        let mut last_tries = groups.into_iter().filter_map(|(_, tries)| tries.last());
        let failed = last_tries
            .find(|probe| probe.able.len() == majority && !matches!(probe.response, ProbeResponse::Acknowledged(_)))?;
        Some(format!(
            "the store promises failover, but {majority} of {voters} nodes {} {} within {:.0} s; fix that, or remove `failover` \
             if it needs more than a majority",
            if failed.delay.is_zero() {
                "acknowledged no"
            } else {
                "soon stopped serving, and acknowledged no further"
            },
            failed.kinds[0].name(),
            failed.window.as_secs_f64()
        ))
    }

    /// Says with how few able voters a write was acknowledged, after these words and with `link` before each verb.
    fn describe_fewest(&self, beginning: &str, link: &str) -> String {
        let voters = self.voters.len();
        let fewest = |promise: QuorumPromise| {
            if self.obstacles.get(&promise) == Some(&Obstacle::NeverSynced) {
                return Some(format!(
                    "0 of {voters} nodes {link} sync it (none has ever called fsync)"
                ));
            }

            let sizes = self
                .acknowledged()
                .filter(|(probe, _)| probe.means.promise() == promise);
            let fewest = sizes.map(|(probe, _)| probe.able.len()).min().unwrap_or(voters);

            let was_probed = self.probes.iter().any(|probe| probe.means.promise() == promise)
                || voters == 1 && promise == QuorumPromise::Replicated;
            let is_known = was_probed && !self.obstacles.contains_key(&promise) || fewest < self.majority();
            (is_known && self.has_served).then(|| format!("{fewest} of {voters} nodes {link} {} it", promise.verb()))
        };
        match QuorumPromise::ALL
            .into_iter()
            .filter_map(fewest)
            .join(", and ")
            .as_str()
        {
            "" => "no probe gave a result".to_owned(),
            parts => format!("{beginning} {parts}"),
        }
    }
}
