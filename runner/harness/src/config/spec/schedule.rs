//! Draws the faults of a run in real time from its seed.

use std::collections::BTreeSet;

use tribunal_history::{FaultKind, Schedule};
use tribunal_nemesis::{Exclusion, Plan, Retarget, cover_any_node, cover_leader, make_room_for_pauses, together};

use super::{RunSpec, pauses};
use crate::config::capabilities::Leadership;

/// Number of members that a cluster grows to: two of five may fail.
const GROWN_TO: u16 = 5;

/// Number of spare nodes if the cluster starts with [`GROWN_TO`] members or more.
const SPARES_MIN: u16 = 2;

/// Returns the number of nodes that membership changes can add.
pub(super) fn spare_node_count(spec: &RunSpec) -> u16 {
    match GROWN_TO.saturating_sub(spec.cluster.nodes) {
        // A walk only needs one, to let a member join before another leaves.
        _ if !spec.nemesis.kinds.contains(&FaultKind::MemberGrow) => {
            u16::from(spec.system.can_add_nodes && spec.has_walk() && spec.may_operate())
        }
        0 => SPARES_MIN,
        spares => spares,
    }
}

/// Returns the parameters from which any backend draws its faults.
pub fn nemesis_plan(spec: &RunSpec) -> Plan {
    Plan {
        interval: spec.config.nemesis_interval,
        election_timeout_max: spec.cluster.election_timeout * 2,
        spares: spec.spare_node_count(),
        ..Plan::new(
            spec.seed,
            spec.cluster.nodes,
            spec.nemesis.kinds.clone(),
            spec.time_limit,
        )
    }
}

/// Draws one fault at a time, then adds the overlapping ones, and moves all of them away from excluded targets.
pub(super) fn draw(spec: &RunSpec) -> Schedule {
    let mut plan = nemesis_plan(spec);
    let overlap = spec.nemesis.overlap;
    if overlap > 1 {
        tribunal_nemesis::make_room_for_overlap(&mut plan);
    }
    let mut schedule = draw_sequential_faults(spec, plan.clone());
    if overlap > 1 {
        plan.aims_at_spares = plan.spares > 0;
        tribunal_nemesis::overlap(&mut schedule, &plan, overlap);
    }
    tribunal_nemesis::exclude(&mut schedule, &spec.nemesis.exclusions, plan.nodes);
    schedule
}

/// Returns the exclusions that the steps of the run's sequence can break.
pub(crate) fn exclusions_broken_by_sequence(spec: &RunSpec) -> impl Iterator<Item = &Exclusion> {
    let nodes = spec.cluster.nodes;
    let mut written = spec.nemesis.fixed_schedule.clone().unwrap_or_default();
    // The target of a custom fault is not part of its step.
    written.steps.retain(|step| step.fault.injected().is_built_in());

    let overridden = spec
        .nemesis
        .exclusions
        .iter()
        .filter(|exclusion| exclusion.node().is_none());
    overridden.filter(move |exclusion| {
        let mut aimed = written.clone();
        tribunal_nemesis::exclude(&mut aimed, std::slice::from_ref(exclusion), nodes);

        let mut retargets = spec.nemesis.sequence.iter().flat_map(|drawn| &drawn.retargets);
        let is_excluded = |select| exclusion.instead_of(select, nodes).as_ref() != Some(select);
        aimed.steps != written.steps
            || retargets.any(|(step, target)| {
                exclusion.applies_to(&step.fault) && matches!(target, Retarget::To(select) if is_excluded(select))
            })
    })
}

fn draw_sequential_faults(spec: &RunSpec, mut plan: Plan) -> Schedule {
    let names: Vec<&str> = spec.nemesis.custom.iter().map(String::as_str).collect();
    // Keeps the schedules of the usual faults independent of the other kinds.
    let is_usual = |kind: &FaultKind| ["kill", "pause", "partition", "membership"].contains(&kind.group());
    plan.aims_at_restarted = !plan.kinds.iter().all(is_usual);
    // Without a known leader, a single link may be one between two followers, which carries nothing.
    let is_leader_unknown = spec.system.leadership == Leadership::Unknown;
    plan.aims_at_single_links = !is_leader_unknown;
    if let Some(longer_than) = spec.clients.workload.profile().pause_longer_than
        && plan.kinds.remove(&FaultKind::Pause)
    {
        let pauses = |time| pauses::draw_pause_schedule(spec.seed, spec.cluster.nodes, time, longer_than);
        if plan.kinds.is_empty() && names.is_empty() {
            return pauses(spec.time_limit);
        }
        // Other faults have no effect on a paused node, so they get the second half of the time.
        let half = spec.time_limit / 2;
        plan.time_limit = half;
        let mut others = tribunal_nemesis::draw(&plan, &names);
        for step in &mut others.steps {
            step.at_ms += half.as_millis() as u64;
        }
        return together([pauses(half), others]);
    }
    // Membership changes run beside the other faults, not in turn with them.
    let (changes, others): (BTreeSet<FaultKind>, BTreeSet<FaultKind>) =
        plan.kinds.iter().partition(|kind| kind.group() == "membership");
    if changes.is_empty() {
        if is_leader_unknown && names.is_empty() {
            make_room_for_pauses(&mut plan);
        }
        return ensure_leader_is_targeted(spec, tribunal_nemesis::draw(&plan, &names));
    }
    plan.aims_at_spares = plan.spares > 0;
    let membership = Plan {
        kinds: changes,
        climbs: true,
        first_track: 1,
        ..plan.clone()
    };
    plan.kinds = others;
    let faults = ensure_leader_is_targeted(spec, tribunal_nemesis::draw(&plan, &names));
    together([faults, tribunal_nemesis::draw(&membership, &[])])
}

/// Makes sure that the node which does the work is among the targets.
fn ensure_leader_is_targeted(spec: &RunSpec, mut schedule: Schedule) -> Schedule {
    match spec.system.leadership {
        Leadership::Elected | Leadership::Ignored => cover_leader(&mut schedule),
        leadership => cover_any_node(&mut schedule, spec.cluster.nodes, leadership == Leadership::Named),
    }
    schedule
}
