//! Adds overlapping faults to a schedule for real processes.
//!
//! Each fault of the schedule opens a round. Its companions start while it lasts and end before the next round, so the
//! cluster still recovers between rounds: a cluster that is always broken serves no requests, and reveals no bugs. The
//! first fault keeps its time and its target, and has the cluster to itself at first, so that its effect can be proved.

use std::time::Duration;

use rand::RngExt as _;
use rand::seq::SliceRandom as _;
use tribunal_history::{Fault, FaultKind, Needs, Schedule, Select, Step};

use crate::fault_parameters::draw_fault;
use crate::footprint::ResourceKind;
use crate::plan::{DrawPurpose, Plan};
use crate::schedule::{TAIL, TRACK_SHIFT, WARM_UP, millis};

/// Largest number of simultaneous faults that can be requested.
pub const OVERLAP_MAX: u16 = 4;

/// The track of the first companion, above those of any other schedule.
const FIRST_TRACK: u32 = 64;

/// Every round with a multiple of this number has a single fault, which leaves clients more time to work.
const SINGLE_EVERY: u32 = 4;

/// Share of a round that stays free of companions at its end, in percent.
const RECOVERY_PERCENT: u64 = 25;

/// Shortest duration of a companion, in milliseconds; a shorter one would rarely have a provable effect.
const DURATION_MIN_MS: u64 = 150;

/// Longest default length of a round. Overlapping faults often cost the quorum, so a round needs time for an election
/// after its last fault; the six default kinds still fit into 30 seconds.
const ROUND_DEFAULT: Duration = Duration::from_millis(4_500);

/// Lengthens the default interval of `plan` for rounds of overlapping faults, as long as three rounds fit.
pub fn make_room_for_overlap(plan: &mut Plan) {
    let round = (plan.time_limit.saturating_sub(WARM_UP + TAIL) / 3).min(ROUND_DEFAULT);
    plan.interval = plan.interval.or(Some(round.max(plan.interval())));
}

/// Adds companions to `schedule`, so that up to `most` faults are active at a time. Their kinds are those that the
/// schedule already has. Membership changes run alongside the rounds, and do not count.
pub fn overlap(schedule: &mut Schedule, plan: &Plan, most: u16) {
    let is_round = |step: &&Step| step.fault.kind().group() != "membership";
    let rounds: Vec<Step> = schedule.steps.iter().filter(is_round).cloned().collect();
    let mut pool: Vec<&Fault> = Vec::new();
    for fault in rounds.iter().map(|step| &step.fault) {
        if can_overlap(fault.kind()) && !pool.iter().any(|other| fault_name(other) == fault_name(fault)) {
            pool.push(fault);
        }
    }
    let nexts = rounds.iter().skip(1).map(|step| step.at_ms);
    let nexts = nexts.chain([millis(plan.time_limit.saturating_sub(TAIL))]);
    for ((number, first), next_ms) in (1..).zip(&rounds).zip(nexts) {
        if number % SINGLE_EVERY == 0 || !can_overlap(first.fault.kind()) {
            continue;
        }
        let limit_ms = next_ms - next_ms.saturating_sub(first.at_ms) * RECOVERY_PERCENT / 100;
        let mut round = vec![first.clone()];
        for track in 1..u32::from(most.min(OVERLAP_MAX)) {
            let label = ((FIRST_TRACK + track) << TRACK_SHIFT) | number;
            round.extend(draw_overlapping_fault(plan, &pool, &round, label, limit_ms));
        }
        schedule.steps.extend(round.into_iter().skip(1));
    }
    schedule.steps.sort_by_key(|step| step.at_ms);
}

/// Returns true if faults of this kind overlap with others. Damage to durable data is fair only while the other copies
/// are available, and a rolling restart is meant to keep a majority up.
pub(crate) fn can_overlap(kind: FaultKind) -> bool {
    kind.declaration().needs != Needs::FaultyMinority && kind.group() != "restart"
}

/// Draws a fault that can be active together with all of `round`, and that ends by `limit_ms`.
fn draw_overlapping_fault(plan: &Plan, pool: &[&Fault], round: &[Step], label: u32, limit_ms: u64) -> Option<Step> {
    let first = round.first()?;
    let rng = &mut plan.rng(label, DrawPurpose::Time);
    let at_ms = first.at_ms + first.duration_ms * rng.random_range(20..=50) / 100;
    // It ends before the first fault or after it, so a node may restart into a partition or out of one.
    let duration_ms = limit_ms.saturating_sub(at_ms) * rng.random_range(40..=100) / 100;
    let mut pool = pool.to_vec();
    pool.shuffle(&mut plan.rng(label, DrawPurpose::Kind));
    // Different groups reveal more than the same one twice.
    pool.sort_by_key(|fault| fault.kind().group() == first.fault.kind().group());
    let fault = pool
        .into_iter()
        .find_map(|like| compatible_fault(plan, like, round, label))?;
    (duration_ms >= DURATION_MIN_MS).then_some(Step {
        at_ms,
        duration_ms,
        fault,
    })
}

/// Returns a fault of the same kind as `like` that leaves the resources of `round` alone, if there is one.
fn compatible_fault(plan: &Plan, like: &Fault, round: &[Step], label: u32) -> Option<Fault> {
    let kind = like.kind();
    let layer = ResourceKind::from_fault_kind(like.kind());
    let fault = match like {
        _ if !like.injected().is_built_in() => like.clone(),
        _ => draw_fault(plan, kind, label, label),
    };
    let is_disk = |kind: FaultKind| kind.group() == "disk";
    let competes =
        |other: &&Fault| ResourceKind::from_fault_kind(other.kind()) == layer || is_disk(kind) && is_disk(other.kind());
    let rivals: Vec<&Fault> = round.iter().map(|step| &step.fault).filter(competes).collect();
    if rivals.is_empty() {
        return Some(fault);
    }
    // Faults of nodes can use different nodes, but any two partitions share links. One node always keeps running.
    let is_wide = |other: &&Fault| matches!(other.select(), Select::Majority { .. } | Select::All);
    let has_room =
        layer == ResourceKind::Process && !rivals.iter().any(is_wide) && rivals.len() + 2 <= plan.nodes.into();
    let is_repeated = !like.injected().is_built_in() && rivals.contains(&like);
    (has_room && !is_repeated).then(|| {
        let rng = &mut plan.rng(label, DrawPurpose::SingleLink);
        let place = rng.random_range(1..plan.nodes);
        let otherwise = plan.random_node(rng);
        crate::resolve::with_target(fault, Select::Follower { place, otherwise })
    })
}

/// Returns the name of a fault in flags: that of its kind, or the one that its author gave it.
pub fn fault_name(fault: &Fault) -> &str {
    fault.injected().name()
}
