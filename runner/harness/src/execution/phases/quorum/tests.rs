//! Runs the plan against clusters that are only functions from an order to its response.

use std::time::Duration;

use itertools::Itertools as _;
use tribunal_history::{NodeId, Seq};
use tribunal_workload::WriteKind;

use super::plan::{Plan, ProbeOrder, ProbeRules, Purpose, Step};
use crate::checks::quorum::{Acknowledgment, Means, Obstacle, Probe, ProbeResponse, QuorumProbes};
use crate::config::quorum::QuorumPromise::{Durable, Replicated};

const KINDS: [WriteKind; 4] = [
    WriteKind::Plain,
    WriteKind::Overwrite,
    WriteKind::CompareAndSet,
    WriteKind::Remove,
];
const SILENCE: Duration = Duration::from_secs(4);
const BOUND: Duration = Duration::from_secs(15);
const LEADER: NodeId = NodeId(2);
const REJECTED: ProbeResponse = ProbeResponse::Rejected { after: Duration::ZERO };

type Orders = Vec<(Purpose, ProbeOrder)>;

fn rules() -> ProbeRules {
    ProbeRules {
        promise: Durable,
        silence: SILENCE,
        kinds: KINDS.to_vec(),
        measures: false,
        forces_failover: false,
        failover_bound: None,
        has_one_leader: true,
        can_pause: true,
        can_cut: true,
        can_hold_syncs: true,
    }
}

fn acknowledged_if(is_acknowledged: bool) -> ProbeResponse {
    match is_acknowledged {
        true => ProbeResponse::Acknowledged(Acknowledgment {
            invoked: Seq(0),
            node: LEADER,
            kind: WriteKind::Plain,
            disks: [].into(),
        }),
        false => ProbeResponse::Waited,
    }
}

fn correct(order: &ProbeOrder) -> ProbeResponse {
    acknowledged_if(order.able.len() >= 2)
}

/// Follows the plan for a cluster of `voters`, in which a failover makes n1 the leader.
fn follow(
    rules: ProbeRules,
    voters: u16,
    mut leader: Option<NodeId>,
    mut respond: impl FnMut(&ProbeOrder) -> Result<ProbeResponse, Obstacle>,
) -> (Orders, QuorumProbes) {
    let cluster = QuorumProbes {
        voters: (1..=voters).map(NodeId).collect(),
        replicas: voters.into(),
        ..QuorumProbes::default()
    };
    let mut plan = Plan::new(rules, cluster);
    let mut orders = Vec::new();
    let mut has_rested = false;
    for _ in 0..1_000 {
        let step = plan.next();
        assert_eq!(
            std::mem::replace(&mut has_rested, step == Step::Rest),
            step != Step::Rest
        );
        match step {
            Step::Rest => plan.rested(Ok(leader)),
            Step::Probe(purpose, order) => {
                plan.probed(respond(&order).map(|response| Probe {
                    means: order.means,
                    able: order.able.clone(),
                    leader,
                    kinds: order.kinds.clone(),
                    delay: order.delay,
                    window: order.silence,
                    response,
                }));
                orders.push((purpose, order));
            }
            Step::Failover(_) => {
                leader = Some(NodeId(1));
                plan.failed_over(Ok(true));
            }
            Step::Done => return (orders, plan.finish()),
        }
    }
    panic!("the plan does not end: {orders:?}");
}

fn follow_three(rules: ProbeRules, mut respond: impl FnMut(&ProbeOrder) -> ProbeResponse) -> (Orders, QuorumProbes) {
    follow(rules, 3, Some(LEADER), |order| Ok(respond(order)))
}

fn with_purpose(orders: &Orders, wanted: Purpose) -> Vec<&ProbeOrder> {
    let found = orders.iter().filter(|(purpose, _)| *purpose == wanted);
    found.map(|(_, order)| order).collect()
}

#[test]
fn each_set_gets_the_whole_silence_with_every_kind() {
    let (orders, found) = follow_three(
        ProbeRules {
            measures: true,
            ..rules()
        },
        correct,
    );
    assert!(found.obstacles.is_empty() && found.violation(Durable).is_none());

    let long = with_purpose(&orders, Purpose::Minority);
    let long = long
        .into_iter()
        .filter(|order| order.silence == SILENCE && order.kinds == KINDS);
    assert_eq!(
        long.map(|order| (order.means, order.able == [LEADER])).collect_vec(),
        [
            (Means::Pause, true),
            (Means::Pause, false),
            (Means::HoldSyncs, true),
            (Means::HoldSyncs, false)
        ]
    );
}

#[test]
fn any_kind_that_skips_any_set_is_found() {
    for (promise, means) in [(Replicated, Means::Pause), (Durable, Means::HoldSyncs)] {
        for (kind, has_leader) in KINDS.into_iter().cartesian_product([true, false]) {
            // The write is held up by whichever is sent before it.
            let (_, found) = follow_three(ProbeRules { promise, ..rules() }, |order| {
                let is_affected = order.means == means && order.able.contains(&LEADER) == has_leader;
                acknowledged_if(order.able.len() >= 2 || is_affected && order.kinds[0] == kind)
            });
            assert!(found.violation(promise).is_some(), "{means:?} {kind:?} {has_leader}");
        }
    }
}

#[test]
fn probe_without_a_witness_is_tried_again() {
    let too_brief = ProbeResponse::TooBrief {
        after: Duration::from_millis(600),
        usual: Duration::from_millis(250),
    };
    let replicated = || ProbeRules {
        promise: Replicated,
        can_hold_syncs: false,
        ..rules()
    };

    for response in [REJECTED, too_brief, ProbeResponse::Unsent] {
        for (failures, has_gap) in [(2, false), (3, true)] {
            let mut responses = vec![response.clone(); failures];
            let (orders, found) = follow_three(replicated(), |order| responses.pop().unwrap_or_else(|| correct(order)));
            assert_eq!(with_purpose(&orders, Purpose::Retry).len(), 2);
            assert_eq!(found.obstacles.contains_key(&Replicated), has_gap, "{response:?}");
        }
    }
}

#[test]
fn follower_may_reject_while_its_leader_is_paused() {
    let (orders, found) = follow_three(
        ProbeRules {
            promise: Replicated,
            ..rules()
        },
        |order| match order.able.contains(&LEADER) {
            false if order.means == Means::Pause => REJECTED,
            _ => correct(order),
        },
    );
    assert!(found.obstacles.is_empty() && with_purpose(&orders, Purpose::Retry).is_empty());
}

#[test]
fn rejections_count_only_if_writes_wait_for_syncs() {
    for waits_for_syncs in [true, false] {
        let (_, found) = follow_three(
            ProbeRules {
                promise: Replicated,
                ..rules()
            },
            |order| match order.means {
                Means::Pause if order.able.len() < 2 => REJECTED,
                Means::HoldSyncs if !waits_for_syncs => acknowledged_if(order.able.contains(&LEADER)),
                _ => correct(order),
            },
        );
        assert!(found.violation(Replicated).is_none());
        assert_eq!(found.obstacles.is_empty(), waits_for_syncs);
    }
}

#[test]
fn unknown_leader_cannot_hide_behind_its_followers() {
    for (rejecting, has_gap) in [(None, false), (Some(LEADER), true)] {
        let rules = ProbeRules {
            promise: Replicated,
            can_hold_syncs: false,
            ..rules()
        };
        let (_, found) = follow(rules, 3, None, |order| {
            let is_asked = |node| order.able == [node] || order.means == Means::Cut && order.needs_every_node;
            Ok(if rejecting.is_some_and(is_asked) {
                REJECTED
            } else {
                correct(order)
            })
        });
        assert_eq!(!found.obstacles.is_empty(), has_gap);
    }
}

#[test]
fn pauses_replace_a_cut_that_does_not_work() {
    let (_, found) = follow(
        ProbeRules {
            promise: Replicated,
            ..rules()
        },
        3,
        None,
        |order| match order.means {
            Means::Cut => Err(Obstacle::Unconfirmed(String::new())),
            _ if order.kinds == [WriteKind::Remove] => Ok(acknowledged_if(order.able == [LEADER])),
            _ => Ok(correct(order)),
        },
    );
    assert!(found.violation(Replicated).is_some());
}

#[test]
fn only_a_measurement_goes_on_after_a_violation() {
    for (measures, sizes) in [(false, vec![2]), (true, vec![2, 1, 2, 1, 0])] {
        let (orders, _) = follow(ProbeRules { measures, ..rules() }, 5, Some(LEADER), |_| {
            Ok(acknowledged_if(true))
        });
        assert_eq!(orders.iter().map(|(_, order)| order.able.len()).collect_vec(), sizes);
        assert_eq!(
            with_purpose(&orders, Purpose::Smaller).len(),
            sizes.len().saturating_sub(2)
        );
    }
}

#[test]
fn controls_end_at_the_first_acknowledgment() {
    let promised = ProbeRules {
        promise: Replicated,
        kinds: vec![WriteKind::Plain],
        failover_bound: Some(BOUND),
        ..rules()
    };
    for (needed, silences) in [(2, vec![SILENCE]), (3, vec![SILENCE, SILENCE, BOUND])] {
        let (orders, _) = follow_three(promised.clone(), |order| acknowledged_if(order.able.len() >= needed));
        let controls = with_purpose(&orders, Purpose::Control);
        assert!(controls.iter().all(|order| order.able.contains(&LEADER)));
        assert_eq!(controls.iter().map(|order| order.silence).collect_vec(), silences);
    }
}

#[test]
fn promised_failover_gets_controls_of_every_kind_and_a_late_one() {
    let promised = ProbeRules {
        measures: true,
        failover_bound: Some(BOUND),
        can_hold_syncs: false,
        ..rules()
    };
    let (orders, _) = follow_three(promised, |order| match order.kinds[0] {
        WriteKind::CompareAndSet => ProbeResponse::Waited,
        _ => correct(order),
    });

    let controls = with_purpose(&orders, Purpose::Control).into_iter();
    assert_eq!(
        controls
            .map(|order| (order.kinds[0], order.delay, order.silence))
            .collect_vec(),
        [
            (WriteKind::Plain, Duration::ZERO, SILENCE),
            (WriteKind::Overwrite, Duration::ZERO, Duration::ZERO),
            (WriteKind::CompareAndSet, Duration::ZERO, Duration::ZERO),
            (WriteKind::CompareAndSet, Duration::ZERO, BOUND),
            (WriteKind::Remove, Duration::ZERO, Duration::ZERO),
            (WriteKind::Plain, SILENCE, Duration::ZERO),
        ]
    );
}

#[test]
fn new_leader_is_probed_too() {
    let (_, found) = follow_three(
        ProbeRules {
            forces_failover: true,
            ..rules()
        },
        |order| acknowledged_if(order.able.len() >= 2 || order.able == [NodeId(1)] && order.means == Means::Cut),
    );
    let (probe, _) = found.violation(Durable).expect("a violation");
    assert_eq!(probe.leader, Some(NodeId(1)));
}

#[test]
fn obstacle_ends_only_its_own_promise() {
    let (orders, found) = follow(rules(), 3, Some(LEADER), |order| match order.means {
        Means::Pause => Err(Obstacle::Unconfirmed(String::new())),
        _ => Ok(correct(order)),
    });
    assert_eq!(
        orders.iter().filter(|(_, order)| order.means == Means::Pause).count(),
        1
    );
    assert!(found.probes.len() > 2 && found.obstacles.keys().eq([&Replicated]));
}

#[test]
fn cluster_that_does_not_serve_ends_the_plan() {
    let mut plan = Plan::new(rules(), QuorumProbes::default());
    assert_eq!(plan.next(), Step::Rest);
    plan.rested(Err(Obstacle::NotServing));
    assert_eq!(plan.next(), Step::Done);
    assert_eq!(plan.finish().obstacles[&Replicated], Obstacle::NotServing);
}
