//! Draws the faults of a test from its seed.

use std::collections::BTreeSet;

use tribunal_history::{FaultKind, Schedule};
use tribunal_nemesis::{cover_any_node, cover_leader, draw, draw_with, make_room_for_pauses, together};
use tribunal_store::points;
use tribunal_world_simulation::swarm;

use crate::{Test, pauses};

impl Test {
    /// Returns the faults of the run: those of the plan, or else those that the seed draws.
    pub fn schedule(&self) -> Schedule {
        let (plan, names) = (&self.plan, self.fault_names());
        if let Some(schedule) = self
            .backend
            .simulated()
            .and_then(|simulated| simulated.schedule.clone())
        {
            return schedule;
        }
        if let Some(schedule) = &plan.faults {
            return schedule.clone();
        }
        let kinds = plan.kinds.iter().copied().collect();
        let mut drawn = tribunal_nemesis::Plan::new(plan.seed, plan.nodes, kinds, plan.time_limit);
        drawn.interval = plan.interval;
        drawn.election_timeout_max = plan.election * 2;
        drawn.spares = self.spares();
        if self.backend.is_simulated() {
            let mix = swarm::faults(plan.seed, &plan.kinds);
            drawn.kinds = mix.kinds;
            drawn.tracks = mix.tracks;
            drawn.interval = plan.interval.or(Some(mix.interval));
            let named =
                |points: &mut dyn Iterator<Item = &points::Point>| points.map(|point| point.name.to_owned()).collect();
            drawn.points = named(&mut points::ALL.iter());
            drawn.rare_points = named(&mut points::ALL.iter().filter(|point| point.is_rare));
            let faults = draw(&drawn);
            if !plan.kinds.contains(&FaultKind::Compact) {
                return faults;
            }
            return together([faults, swarm::upkeep(plan.seed, plan.time_limit)]);
        }
        if self.composition.overlap > 1 {
            tribunal_nemesis::make_room_for_overlap(&mut drawn);
        }
        let mut whole = drawn.clone();
        let schedule = self.for_processes(drawn, &names);
        whole.aims_at_spares = whole.spares > 0;
        self.composition.apply(schedule, &whole)
    }

    /// Draws the faults of a run on processes, one at a time.
    fn for_processes(&self, mut drawn: tribunal_nemesis::Plan, names: &[&str]) -> Schedule {
        let plan = &self.plan;
        // Keeps the schedules of the usual faults independent of the other kinds.
        let is_usual = |kind: &FaultKind| ["kill", "pause", "partition", "membership"].contains(&kind.group());
        drawn.aims_at_restarted = !plan.kinds.iter().all(is_usual);
        // Without a known leader, a single link may be one between two followers, which carries nothing.
        let is_leader_unknown = self.backend.file().is_some_and(|file| file.leader.is_none());
        drawn.aims_at_single_links = !is_leader_unknown;
        if let Some(longer_than) = self.workload.profile().pause_longer_than
            && drawn.kinds.remove(&FaultKind::Pause)
        {
            let pauses = |time| pauses::schedule(plan.seed, plan.nodes, time, longer_than);
            if drawn.kinds.is_empty() && names.is_empty() {
                return pauses(plan.time_limit);
            }
            // Other faults have no effect on a paused node, so they get the second half of the time.
            let half = plan.time_limit / 2;
            drawn.time_limit = half;
            let mut others = draw_with(&drawn, names);
            for step in &mut others.steps {
                step.at_ms += half.as_millis() as u64;
            }
            return together([pauses(half), others]);
        }
        // Membership changes run beside the other faults, not in turn with them.
        let (changes, others): (BTreeSet<FaultKind>, BTreeSet<FaultKind>) =
            drawn.kinds.iter().partition(|kind| kind.group() == "membership");
        if changes.is_empty() {
            if is_leader_unknown && names.is_empty() {
                make_room_for_pauses(&mut drawn);
            }
            return self.covering(draw_with(&drawn, names));
        }
        drawn.aims_at_spares = drawn.spares > 0;
        let beside = tribunal_nemesis::Plan {
            kinds: changes,
            climbs: true,
            first_track: 1,
            ..drawn.clone()
        };
        drawn.kinds = others;
        together([self.covering(draw_with(&drawn, names)), draw(&beside)])
    }

    /// Makes sure that the node which does the work is among the targets.
    fn covering(&self, mut schedule: Schedule) -> Schedule {
        match self.backend.file() {
            Some(file) => cover_any_node(&mut schedule, self.plan.nodes, file.leader.is_some()),
            None => cover_leader(&mut schedule),
        }
        schedule
    }
}
