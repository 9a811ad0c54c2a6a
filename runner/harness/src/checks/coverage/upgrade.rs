//! The claims of `--upgrade-to`: each node was upgraded, and each one then served every key.
//!
//! Those reads are part of the history, so the checker finds the keys that a migration has damaged.

use std::collections::BTreeMap;

use tribunal_history::report::FaultSummary;
use tribunal_history::{FaultKind, NodeId};
use tribunal_workload::NodeReads;

use crate::support::counted;
use crate::verdict::{Assessed, Assessment, BuiltInProperty};

/// Largest number of characters of an error that a gap quotes.
const ERROR_CHARS_MAX: usize = 100;

/// The nodes at the end of the faults, and the audits that followed their upgrades.
#[derive(Debug, Default)]
pub struct Rollout {
    pub(crate) nodes: Vec<NodeId>,
    /// Those of `nodes` that have clients.
    pub(crate) serving: Vec<NodeId>,
    pub(crate) audits: BTreeMap<NodeId, Audit>,
}

/// The reads on a node after its upgrade.
#[derive(Clone, Debug, Default)]
pub(crate) struct Audit {
    read: usize,
    unread: usize,
    obstacle: Option<AuditObstacle>,
}

/// The reason why an audit has left keys unread.
#[derive(Clone, Debug)]
pub(crate) enum AuditObstacle {
    /// The node served no read for the liveness bound. This is the last error.
    NotServed(String),
    Crashed,
    RunEnded,
    /// Their reads would look like violations.
    StaleFollowers,
    /// The final reads stood in for the audit, and did not read everything on the node.
    FinalReads,
}

impl Audit {
    pub(crate) fn complete(read: usize) -> Self {
        Self {
            read,
            ..Self::default()
        }
    }

    pub(crate) fn given_up(read: usize, unread: usize, obstacle: AuditObstacle) -> Self {
        Self {
            read,
            unread,
            obstacle: Some(obstacle),
        }
    }

    fn from_final_reads(node: NodeId, reads: &[NodeReads]) -> Self {
        let own = reads.iter().find(|reads| reads.node == node && reads.unread.is_empty());
        own.map_or_else(
            || Self::given_up(0, 0, AuditObstacle::FinalReads),
            |reads| Self::complete(reads.read.len()),
        )
    }

    fn assess(&self, node: NodeId) -> Assessment {
        let unread = format!(
            "{node} did not serve {} of {} after its upgrade",
            self.unread,
            counted(self.read + self.unread, "key")
        );
        let gap = |reason: String, remedy: &str| Assessment::untested(reason).with_remedy(remedy);
        match &self.obstacle {
            None => {
                let reason = format!("no key was written before the upgrade of {node}");
                Assessment::pass_if_observed(self.read, |_| String::new(), reason)
            }
            Some(AuditObstacle::NotServed(error)) => {
                let error = String::from_iter(tribunal_secrets::hide(error).chars().take(ERROR_CHARS_MAX));
                gap(
                    format!("{unread} ({})", error.trim()),
                    "let followers serve reads, or raise timeouts.recovery if the node needs longer",
                )
            }
            Some(AuditObstacle::Crashed) => Assessment::untested(format!("{unread}, because it crashed")),
            Some(AuditObstacle::RunEnded) => Assessment::untested(format!("{unread}, because the run ended")),
            Some(AuditObstacle::StaleFollowers) => {
                Assessment::untested("the system file declares the followers stale, so no upgraded node was read")
            }
            Some(AuditObstacle::FinalReads) => gap(
                format!("the final reads did not read all data on {node}"),
                "use the workload register, whose keys are read after each upgrade",
            ),
        }
    }
}

impl Rollout {
    /// Returns the two properties. The final reads stand in for the audits of a workload that has no other plain reads.
    pub(super) fn properties(&self, faults: &[FaultSummary], final_reads: Option<&[NodeReads]>) -> [Assessed; 2] {
        let upgrades = |node: NodeId| {
            let all = faults.iter();
            all.filter(move |fault| fault.kind == FaultKind::Upgrade && fault.nodes.contains(&node))
        };
        let is_upgraded = |node| upgrades(node).any(|fault| fault.effective);

        let upgraded = self.nodes.iter().map(|&node| {
            let reason = match upgrades(node).next_back() {
                Some(failed) => format!("the upgrade of {node} failed: {}", failed.detail),
                None => format!("{node} was not upgraded"),
            };
            let assessment = Assessment::pass_if_observed(u64::from(is_upgraded(node)), |_| String::new(), reason);
            let remedy = "an upgrade needs a cluster that serves, and a node that no exclusion protects";
            (node, assessment.with_remedy(remedy))
        });
        let upgraded = Assessment::of_subjects(
            upgraded,
            |nodes| format!("{} moved to the other version", nodes.format_with_noun("node")),
            "no node was upgraded",
        );

        // A node that was not upgraded is already a gap of the other property.
        let audited = self.serving.iter().map(|&node| {
            let at_end = || final_reads.map(|reads| Audit::from_final_reads(node, reads));
            let audit = self.audits.get(&node).cloned().or_else(at_end);
            let assessment = match audit.filter(|_| is_upgraded(node)) {
                Some(audit) => audit.assess(node).fail_if_untested(),
                None => Assessment::untested(format!("{node} was not read after an upgrade"))
                    .fail_if_required_and_untested(is_upgraded(node)),
            };
            (node, assessment)
        });
        let audited = Assessment::of_subjects(
            audited,
            |reads| format!("the upgraded nodes served {}", reads.format_with_noun("key")),
            "no node was upgraded",
        );

        [
            BuiltInProperty::Upgraded.property(upgraded.fail_if_untested()),
            BuiltInProperty::Audited.property(audited),
        ]
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::{Fault, Outcome, Select};

    use super::*;

    const NODES: [NodeId; 2] = [NodeId(1), NodeId(2)];

    /// Returns the properties of a run in which n1 is upgraded and audited, and n2 fares as given.
    fn properties(is_upgraded: bool, audit: Option<Audit>, final_reads: Option<&[NodeReads]>) -> [Assessed; 2] {
        let upgrade = FaultSummary {
            step: 0,
            kind: FaultKind::Upgrade,
            fault: Fault::Upgrade { select: Select::All },
            nodes: NODES[..=usize::from(is_upgraded)].to_vec(),
            start_ns: 0,
            stop_ns: None,
            effective: true,
            detail: String::new(),
            ok_meanwhile: 0,
        };
        let audits = NODES.into_iter().zip([Some(Audit::complete(5)), audit]);
        let rollout = Rollout {
            nodes: NODES.to_vec(),
            serving: NODES.to_vec(),
            audits: audits.filter_map(|(node, audit)| Some((node, audit?))).collect(),
        };
        rollout.properties(&[upgrade], final_reads)
    }

    #[test]
    fn upgrade_of_one_node_covers_no_other() {
        let [all, all_audited] = properties(true, Some(Audit::complete(7)), None);
        let [one, one_audited] = properties(false, None, None);
        assert_eq!(one.verdict(), Outcome::Fail);
        assert_eq!(all_audited.witnesses(), 12);

        BuiltInProperty::Upgraded.assert_expected_outcomes([all, one]);
        BuiltInProperty::Audited.assert_expected_outcomes([all_audited, one_audited]);
    }

    #[test]
    fn key_that_one_node_did_not_serve_is_a_gap() {
        let rejected = || AuditObstacle::NotServed("busy".to_owned());
        for audit in [
            None,
            Some(Audit::complete(0)),
            Some(Audit::given_up(0, 7, rejected())),
            Some(Audit::given_up(99, 1, rejected())),
            Some(Audit::given_up(3, 4, AuditObstacle::Crashed)),
            Some(Audit::given_up(3, 4, AuditObstacle::RunEnded)),
            Some(Audit::given_up(0, 7, AuditObstacle::StaleFollowers)),
        ] {
            let [_, audited] = properties(true, audit, None);
            assert_eq!(audited.verdict(), Outcome::Fail, "{audited:?}");
            assert_eq!(audited.gap().expect("a gap").subjects(), ["n2"]);
        }
    }

    #[test]
    fn final_reads_stand_in_for_an_audit_only_on_their_own_node() {
        let verdicts = NODES.map(|node| {
            let reads = NodeReads {
                node,
                read: ["k0".to_owned()].into(),
                unread: [].into(),
                counts: tribunal_workload::Counts::default(),
            };
            properties(true, None, Some(&[reads]))[1].verdict()
        });
        assert_eq!(verdicts, [Outcome::Fail, Outcome::Pass]);
    }
}
