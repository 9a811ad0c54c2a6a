//! Target and strength of the fault in a step.

use rand::RngExt as _;
use rand::seq::{IndexedRandom as _, SliceRandom as _};
use rand_chacha::ChaCha8Rng;
use tribunal_history::{
    ClockEffect, Direction, DiskEffect, Fault, FaultKind, FolderEffect, FolderPart, LinkEffect, Moment, NodeId, Outage,
    Select,
};

use crate::plan::{DrawPurpose, Plan};

/// Most polls before a crash: a busy node of the bundled store is polled some thousand times a second, so the crash
/// comes while its fault lasts.
const POLLS_MAX: u64 = 3_000;

/// Most passes of a point before a crash.
const PASSES_MAX: u64 = 3;

/// Share of the faults on one node that hit the node that was started last, if that is known.
const RESTARTED: f64 = 0.2;

/// Share of the link faults that hit a single directed link, if the plan has them.
const SINGLE_LINKS: f64 = 0.3;

/// Share of the crashes at a point that wait at a rarely passed one.
const RARE_POINTS: f64 = 0.6;

/// Returns the fault of `kind` for the step with this label; `earlier` faults of the kind precede it.
pub(crate) fn draw_fault(plan: &Plan, kind: FaultKind, label: u32, earlier: u32) -> Fault {
    let fault = draw_node_fault(plan, kind, label, earlier);
    match fault {
        Fault::Link { effect, .. } if plan.aims_at_single_links && plan.nodes > 1 => {
            draw_directed_link_fault(plan, label, effect).unwrap_or(fault)
        }
        _ => fault,
    }
}

/// Returns a fault of one directed link between the leader and a follower, for some of the steps.
fn draw_directed_link_fault(plan: &Plan, label: u32, effect: LinkEffect) -> Option<Fault> {
    // A separate stream, so that schedules without it stay the same.
    let rng = &mut plan.rng(label, DrawPurpose::SingleLink);
    if !rng.random_bool(SINGLE_LINKS) {
        return None;
    }
    let otherwise = plan.random_node(rng);
    let leader = Select::Leader { otherwise };
    let follower = Select::Follower {
        place: rng.random_range(1..plan.nodes),
        otherwise,
    };
    let (from, to) = if rng.random_bool(0.5) {
        (leader, follower)
    } else {
        (follower, leader)
    };
    Some(Fault::DirectedLink { from, to, effect })
}

fn draw_node_fault(plan: &Plan, kind: FaultKind, label: u32, earlier: u32) -> Fault {
    let rng = &mut plan.rng(label, DrawPurpose::Target);
    let node = plan.random_node(rng);
    let one = Select::Nodes { nodes: vec![node] };
    let leader = Select::Leader { otherwise: node };
    // A separate stream, so that schedules without it stay the same.
    let is_recent = plan.aims_at_restarted && plan.rng(label, DrawPurpose::Restarted).random_bool(RESTARTED);
    let leader_or_one = if is_recent {
        Select::Restarted { otherwise: node }
    } else if rng.random_bool(0.5) && plan.targetable_node_count() > 1 {
        leader.clone()
    } else {
        one.clone()
    };
    let shaped = |shape| match shape {
        KillTargets::One => one.clone(),
        KillTargets::Leader => leader.clone(),
        KillTargets::Majority => Select::Majority { first: node },
        KillTargets::All => Select::All,
    };
    let strength = &mut plan.rng(label, DrawPurpose::Strength);
    match kind {
        FaultKind::Kill if plan.targetable_node_count() == 1 => Fault::Kill { select: one },
        FaultKind::Kill => Fault::Kill {
            select: shaped(kill_targets(plan, earlier, DrawPurpose::ShapesOfKills)),
        },
        FaultKind::Crash => Fault::Crash {
            select: if plan.nodes == 1 {
                one
            } else {
                shaped(kill_targets(plan, earlier, DrawPurpose::ShapesOfCrashes))
            },
            outage: *pick(strength, &[Outage::Machine, Outage::Machine, Outage::Reboot]),
            moment: Moment::Now,
        },
        FaultKind::CrashAfterPolls => Fault::Crash {
            outage: random_outage(strength),
            moment: Moment::Polls {
                polls: strength.random_range(0..=POLLS_MAX),
            },
            select: pick_favoring_first(strength, leader_or_one, Select::All),
        },
        FaultKind::CrashAtPoint => {
            let is_rare = strength.random_bool(RARE_POINTS) && !plan.rare_points.is_empty();
            let points = if is_rare { &plan.rare_points } else { &plan.points };
            let point = points.choose(strength).cloned().unwrap_or_default();
            let passes = strength.random_range(0..=PASSES_MAX);
            Fault::Crash {
                outage: random_outage(strength),
                moment: Moment::Point {
                    point,
                    passes: if is_rare { 0 } else { passes },
                },
                select: if is_rare {
                    pick_favoring_first(strength, Select::All, leader_or_one)
                } else {
                    pick_favoring_first(strength, leader_or_one, Select::All)
                },
            }
        }
        FaultKind::Pause => Fault::Pause { select: leader_or_one },
        FaultKind::SlowProcess => Fault::Slow {
            select: leader_or_one,
            percent: *pick(strength, &[50, 80, 95]),
        },
        FaultKind::Restart => Fault::Restart {
            select: pick_favoring_first(strength, Select::All, leader_or_one),
        },
        FaultKind::Upgrade => Fault::Upgrade { select: leader_or_one },
        // The only fault in which an old leader still believes that it leads while a new one is elected, so the first
        // isolation of a run always hits the leader.
        FaultKind::Isolate if earlier == 0 => Fault::Isolate {
            select: leader,
            direction: Direction::Both,
        },
        FaultKind::Isolate => isolation_fault(leader_or_one, Direction::Both),
        FaultKind::IsolateInbound => isolation_fault(leader_or_one, Direction::Inbound),
        FaultKind::IsolateOutbound => isolation_fault(leader_or_one, Direction::Outbound),
        FaultKind::CutClients => Fault::CutClients {
            select: leader_or_one,
            direction: *pick(strength, &[Direction::Both, Direction::Inbound, Direction::Outbound]),
        },
        FaultKind::Split => Fault::Split {
            select: pick_favoring_first(strength, select_up_to_half(plan, rng), Select::Majority { first: node }),
        },
        // If the leader hears both halves, only links between followers are cut, on which nothing may be sent.
        FaultKind::Bridge if earlier == 0 && plan.aims_at_single_links => Fault::Bridge {
            select: Select::Follower {
                place: rng.random_range(1..plan.nodes.max(2)),
                otherwise: node,
            },
        },
        FaultKind::Bridge => Fault::Bridge { select: leader_or_one },
        FaultKind::Ring => Fault::Ring { select: Select::All },
        FaultKind::LinkDelay => draw_link_fault(strength, leader_or_one, |rng| {
            let max_ms = *pick(rng, &[20, 100, 400, 1500]);
            LinkEffect::Delay {
                min_ms: rng.random_range(0..=max_ms / 2),
                max_ms,
            }
        }),
        FaultKind::LinkLoss => draw_link_fault(strength, leader_or_one, |rng| LinkEffect::Loss {
            percent: *pick(rng, &[5, 20, 50, 90]),
        }),
        FaultKind::LinkDuplicate => draw_link_fault(strength, leader_or_one, |rng| LinkEffect::Duplicate {
            percent: *pick(rng, &[10, 50, 100]),
        }),
        FaultKind::LinkReorder => draw_link_fault(strength, leader_or_one, |rng| LinkEffect::Reorder {
            percent: *pick(rng, &[10, 50]),
            max_ms: *pick(rng, &[20, 200, 1000]),
        }),
        FaultKind::LinkSlow => draw_link_fault(strength, leader_or_one, |rng| LinkEffect::Slow {
            bytes_per_second: *pick(rng, &[2_000, 20_000, 200_000]),
        }),
        FaultKind::LinkHold => draw_link_fault(strength, leader_or_one, |_| LinkEffect::Hold),
        FaultKind::LinkRefuse => draw_link_fault(strength, leader_or_one, |_| LinkEffect::Refuse),
        FaultKind::SlowSync => {
            let max_ms = *pick(strength, &[30, 200, 1000]);
            let min_ms = strength.random_range(0..=max_ms / 2);
            Fault::Disk {
                effect: DiskEffect::SlowSync { min_ms, max_ms },
                select: pick_favoring_first(strength, leader_or_one, Select::All),
            }
        }
        FaultKind::SyncError => {
            let percent = *pick(strength, &[5, 100]);
            disk_fault(leader_or_one, DiskEffect::SyncError { percent })
        }
        FaultKind::WriteError => {
            let percent = *pick(strength, &[5, 100]);
            disk_fault(leader_or_one, DiskEffect::WriteError { percent })
        }
        FaultKind::DiskFull => disk_fault(leader_or_one, DiskEffect::Full),
        // These faults lose acknowledged data, so they may only hit nodes without which a quorum still keeps it.
        FaultKind::BitRot => {
            let sectors = strength.random_range(1..=4);
            disk_fault(one_of_faulty_minority(plan, rng, node), DiskEffect::BitRot { sectors })
        }
        FaultKind::LatentSector => {
            let sectors = strength.random_range(1..=4);
            disk_fault(
                one_of_faulty_minority(plan, rng, node),
                DiskEffect::LatentSector { sectors },
            )
        }
        FaultKind::LyingSync => {
            let percent = *pick(strength, &[10, 100]);
            disk_fault(
                one_of_faulty_minority(plan, rng, node),
                DiskEffect::LyingSync { percent },
            )
        }
        FaultKind::WipedFolder => Fault::Folder {
            select: one_of_faulty_minority(plan, rng, node),
            effect: FolderEffect::Wiped,
        },
        FaultKind::DeletedFiles => Fault::Folder {
            select: one_of_faulty_minority(plan, rng, node),
            effect: FolderEffect::Deleted {
                part: draw_disk_part(strength),
            },
        },
        FaultKind::CutFile => Fault::Folder {
            select: one_of_faulty_minority(plan, rng, node),
            effect: FolderEffect::Cut {
                part: draw_disk_part(strength),
                percent: strength.random_range(0..100),
            },
        },
        FaultKind::OldFiles => Fault::Folder {
            select: one_of_faulty_minority(plan, rng, node),
            effect: FolderEffect::Restored {
                part: draw_disk_part(strength),
            },
        },
        // Drifts far beyond those of real clocks, and jumps as after a suspend or a manual change.
        FaultKind::ClockDrift => {
            let ppm = strength.random_range(20_000..=300_000) * pick(strength, &[-1, 1]);
            clock_fault(leader_or_one, ClockEffect::Drift { ppm })
        }
        FaultKind::ClockJump => {
            let by_ms = *pick(strength, &[50, 500, 3_000, 60_000]);
            clock_fault(leader_or_one, ClockEffect::Jump { by_ms })
        }
        FaultKind::WallJump => {
            let by_ms = *pick(strength, &[500, 60_000, 86_400_000]) * pick(strength, &[-1, 1]);
            clock_fault(leader_or_one, ClockEffect::WallJump { by_ms })
        }
        FaultKind::MemberReplace => Fault::MemberReplace { select: leader_or_one },
        FaultKind::MemberGrow => Fault::MemberGrow { select: Select::Spare },
        FaultKind::MemberShrink => Fault::MemberShrink { select: leader_or_one },
        FaultKind::TransferLeader => Fault::TransferLeader { select: one },
        FaultKind::Compact => Fault::Compact {
            select: one,
            keep: strength.random_range(0..=100),
        },
        FaultKind::Recorded => unreachable!("no schedule has a fault of another tool"),
        FaultKind::Snapshot => Fault::Snapshot {
            select: pick_favoring_first(strength, leader_or_one, Select::All),
        },
    }
}

fn isolation_fault(select: Select, direction: Direction) -> Fault {
    Fault::Isolate { select, direction }
}

/// Returns a fault of links. Effects range from barely noticeable to fatal for a cluster with etcd's timeouts.
fn draw_link_fault(rng: &mut ChaCha8Rng, select: Select, effect: impl FnOnce(&mut ChaCha8Rng) -> LinkEffect) -> Fault {
    let directions = [
        Direction::Both,
        Direction::Both,
        Direction::Inbound,
        Direction::Outbound,
    ];
    Fault::Link {
        direction: *pick(rng, &directions),
        effect: effect(rng),
        select,
    }
}

fn disk_fault(select: Select, effect: DiskEffect) -> Fault {
    Fault::Disk { select, effect }
}

fn clock_fault(select: Select, effect: ClockEffect) -> Fault {
    Fault::Clock { select, effect }
}

/// Returns mostly the log, which has the data that was acknowledged last.
fn draw_disk_part(rng: &mut ChaCha8Rng) -> FolderPart {
    *pick(
        rng,
        &[
            FolderPart::Log,
            FolderPart::Log,
            FolderPart::Snapshot,
            FolderPart::Identity,
        ],
    )
}

fn one_of_faulty_minority(plan: &Plan, rng: &mut ChaCha8Rng, otherwise: NodeId) -> Select {
    Select::Nodes {
        nodes: vec![plan.faulty_minority().choose(rng).copied().unwrap_or(otherwise)],
    }
}

fn pick<'a, T>(rng: &mut ChaCha8Rng, choices: &'a [T]) -> &'a T {
    &choices[rng.random_range(0..choices.len())]
}

/// Returns `first` three times out of four, and otherwise `other`.
fn pick_favoring_first(rng: &mut ChaCha8Rng, first: Select, other: Select) -> Select {
    if rng.random_bool(0.75) { first } else { other }
}

fn random_outage(rng: &mut ChaCha8Rng) -> Outage {
    *pick(
        rng,
        &[Outage::Machine, Outage::Machine, Outage::Reboot, Outage::Process],
    )
}

/// Selects some nodes, at least one and at most half.
fn select_up_to_half(plan: &Plan, rng: &mut ChaCha8Rng) -> Select {
    let mut nodes: Vec<NodeId> = (1..=plan.nodes).map(NodeId).collect();
    nodes.shuffle(rng);
    nodes.truncate(rng.random_range(1..=usize::from(plan.nodes / 2).max(1)));
    nodes.sort_unstable();
    Select::Nodes { nodes }
}

/// Targets of a kill or a crash.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum KillTargets {
    One,
    Leader,
    Majority,
    All,
}

/// Returns the target of the kill that follows `earlier` others. Every four kills have the four targets, and each pair
/// of them one that leaves a majority up and one that does not: unsynced data that was acknowledged is lost permanently
/// only if a majority dies at once. All nodes are in the first pair: after a majority died, the survivor may still lead
/// the others to the data that it has.
fn kill_targets(plan: &Plan, earlier: u32, aspect: DrawPurpose) -> KillTargets {
    let rng = &mut plan.rng(earlier / 4, aspect);
    let mut small = [KillTargets::One, KillTargets::Leader];
    small.shuffle(rng);
    let mut shapes = [[small[0], KillTargets::All], [small[1], KillTargets::Majority]];
    for pair in &mut shapes {
        pair.shuffle(rng);
    }
    shapes[(earlier % 4 / 2) as usize][(earlier % 2) as usize]
}
