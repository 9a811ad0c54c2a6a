use std::time::Duration;

use tribunal_history::report::RunOutcome;
use tribunal_history::{Outcome, Seq};
use tribunal_workload::WriteKind;

use super::Means::{HoldSyncs, Pause};
use super::ProbeResponse::Waited;
use super::QuorumPromise::{Durable, Replicated};
use super::*;
use crate::fixtures::resolved;
use crate::verdict::outcome::decide;

const REJECTED: ProbeResponse = ProbeResponse::Rejected { after: Duration::ZERO };

fn acknowledged() -> ProbeResponse {
    ProbeResponse::Acknowledged(Acknowledgment {
        invoked: Seq(0),
        node: NodeId(1),
        kind: WriteKind::Plain,
        disks: BTreeMap::new(),
    })
}

fn probed(voters: u16, probes: &[(Means, u16, ProbeResponse)]) -> QuorumProbes {
    let nodes = |count| (1..=count).map(NodeId).collect();
    let probes = probes.iter().cloned().map(|(means, able, response)| Probe {
        means,
        able: nodes(able),
        leader: Some(NodeId(1)),
        kinds: vec![WriteKind::Plain],
        delay: Duration::ZERO,
        window: Duration::ZERO,
        response,
    });
    QuorumProbes {
        voters: nodes(voters),
        replicas: voters.into(),
        probes: probes.collect(),
        has_served: true,
        ..QuorumProbes::default()
    }
}

fn assess(probes: &QuorumProbes, promise: QuorumPromise) -> Vec<Assessed> {
    probes.properties(&resolved(&[], |_| {}).expect("valid flags"), promise, false)
}

#[test]
fn run_that_ended_before_its_probes_has_a_gap() {
    let spec = resolved(&["--quorum=replicated"], |machine| {
        machine.system.can_probe_quorum = true
    });
    let properties = properties(&spec.expect("valid flags"), None, false);
    assert_eq!(decide(&properties, false), RunOutcome::InsufficientCoverage);
}

#[test]
fn only_a_blocked_write_is_a_witness() {
    let row = |index: usize| {
        move |response| {
            assess(
                &probed(3, &[(Pause, 2, acknowledged()), (Pause, 1, response)]),
                Replicated,
            )
            .remove(index)
        }
    };
    BuiltInProperty::Quorum.assert_expected_outcomes([Waited, acknowledged(), REJECTED].map(row(0)));
    BuiltInProperty::QuorumProbes.assert_expected_outcomes([Waited, REJECTED].map(row(1)));
}

#[test]
fn half_of_the_voters_is_no_quorum() {
    for (voters, able, is_violated) in [(2, 1, true), (4, 2, true), (4, 3, false), (5, 2, true), (5, 3, false)] {
        let probes = probed(voters, &[(Pause, able, acknowledged())]);
        assert_eq!(probes.violation(Durable).is_some(), is_violated, "{able} of {voters}");
    }
}

#[test]
fn failed_control_and_unpromised_syncs_are_only_measured() {
    let probes = probed(
        3,
        &[(Pause, 2, Waited), (Pause, 1, Waited), (HoldSyncs, 0, acknowledged())],
    );
    let property = assess(&probes, Replicated).remove(0);
    assert_eq!(property.verdict(), Outcome::Pass);
    assert!(
        property
            .detail()
            .contains("each write waited for 3 of 3 nodes to receive it, and 0 of 3 nodes to sync it"),
        "{property:?}"
    );
    assert_eq!(assess(&probes, Durable)[0].verdict(), Outcome::Fail);
}

#[test]
fn store_that_cannot_be_held_is_neither_accused_nor_passed() {
    let mut probes = probed(3, &[(Pause, 1, Waited), (HoldSyncs, 1, Waited)]);
    probes.obstacles.insert(Durable, Obstacle::NeverSynced);
    let verdicts = |promise| assess(&probes, promise).iter().map(|one| one.verdict()).collect_vec();
    assert_eq!(verdicts(Durable), [Outcome::Vacuous, Outcome::Fail]);
    assert_eq!(verdicts(Replicated), [Outcome::Pass; 2]);
}

#[test]
fn gap_in_durability_still_reports_replication() {
    for (response, unprobed, is_reported) in [
        (Waited, Durable, true),
        (REJECTED, Durable, false),
        (Waited, Replicated, false),
    ] {
        let mut probes = probed(3, &[(Pause, 2, Waited), (Pause, 1, response)]);
        probes.obstacles.insert(unprobed, Obstacle::DataUnchanged);
        let gap = assess(&probes, Durable).remove(1);
        assert_eq!(gap.verdict(), Outcome::Fail);
        assert_eq!(
            gap.detail().starts_with("writes are replicated on a majority"),
            is_reported,
            "{gap:?}"
        );
    }
}

#[test]
fn promised_failover_needs_a_majority_that_serves() {
    for (promises_failover, control, verdict) in [
        (true, acknowledged(), Outcome::Pass),
        (true, Waited, Outcome::Fail),
        (false, Waited, Outcome::Pass),
    ] {
        let mut probes = probed(3, &[(Pause, 1, Waited), (Pause, 2, control)]);
        probes.promises_failover = promises_failover;
        assert_eq!(assess(&probes, Replicated)[1].verdict(), verdict);
    }
}

#[test]
fn promised_failover_covers_every_kind_of_write() {
    for (last_try, verdict) in [(acknowledged(), Outcome::Pass), (Waited, Outcome::Fail)] {
        let mut probes = probed(
            3,
            &[
                (Pause, 1, Waited),
                (Pause, 2, acknowledged()),
                (Pause, 2, Waited),
                (Pause, 2, last_try),
            ],
        );
        probes.promises_failover = true;
        for probe in &mut probes.probes[2..] {
            probe.kinds = vec![WriteKind::Remove];
        }
        assert_eq!(assess(&probes, Replicated)[1].verdict(), verdict);
    }
}
