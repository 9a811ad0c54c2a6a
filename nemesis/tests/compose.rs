//! Faults that compose: overlap, exclusions, roles and sequences, driven against a model of a cluster.

use std::collections::BTreeSet;
use std::sync::atomic::AtomicBool;
use std::time::Duration;

use tribunal_history::{Direction, Fault, FaultKind, Needs, NodeId, Schedule, Select, Step};
use tribunal_nemesis::sequence::{Parameter, Sequence, SequenceStep};
use tribunal_nemesis::{
    Effect, Exclusion, FaultError, Footprint, Nemesis, Permit, Plan, Retarget, StepEnd, StepOutcome, Target, draw,
    drive, exclude, kinds_in, links, overlap,
};

use crate::support::{self, World};

const MINUTE: Duration = Duration::from_secs(60);

/// A cluster that records which faults were active together. The first running node leads, unless it is isolated.
#[derive(Default)]
struct Model {
    count: u16,
    protected: Vec<NodeId>,
    retargets: Vec<(Step, Retarget)>,
    /// True if it does not tell the driver what its faults occupy.
    hides_footprints: bool,
    active: Vec<(Fault, Vec<NodeId>)>,
    /// The active faults after each start.
    moments: Vec<Vec<(Fault, Vec<NodeId>)>>,
}

impl Target for Model {
    fn nodes(&self) -> Vec<NodeId> {
        (1..=self.count).map(NodeId).collect()
    }

    fn abilities(&self) -> BTreeSet<FaultKind> {
        kinds_in("process")
    }

    async fn leader(&mut self) -> Option<NodeId> {
        let deposes = |fault: &Fault| [FaultKind::Kill, FaultKind::Pause, FaultKind::Isolate].contains(&fault.kind());
        let is_out = |node: &NodeId| {
            self.active
                .iter()
                .any(|(fault, hit)| deposes(fault) && hit.contains(node))
        };
        self.nodes().into_iter().find(|node| !is_out(node))
    }

    fn retarget(&mut self, step: &Step) -> Option<Retarget> {
        let found = self.retargets.iter().find(|(other, _)| other == step);
        found.map(|(_, retarget)| retarget.clone())
    }

    fn may_hit(&self, _: &Fault, node: NodeId) -> bool {
        !self.protected.contains(&node)
    }

    fn footprint(&self, fault: &Fault, nodes: &[NodeId]) -> Footprint {
        match self.hides_footprints {
            true => Footprint::default(),
            false => Footprint::of(fault, nodes, &self.nodes()),
        }
    }

    async fn start(&mut self, fault: &Fault, nodes: &[NodeId], _: Permit) -> Result<(), FaultError> {
        self.active.push((fault.clone(), nodes.to_vec()));
        self.moments.push(self.active.clone());
        Ok(())
    }

    async fn effect(&mut self, _: &Fault, _: &[NodeId]) -> Effect {
        Effect::Proved("seen".to_owned())
    }

    async fn stop(&mut self, fault: &Fault, nodes: &[NodeId]) -> Result<(), FaultError> {
        let index = self
            .active
            .iter()
            .position(|(other, hit)| other == fault && hit == nodes);
        self.active.remove(index.expect("only active faults are stopped"));
        Ok(())
    }

    async fn heal(&mut self) -> Result<(), FaultError> {
        assert_eq!(self.active, [], "every fault was stopped before");
        Ok(())
    }
}

impl Model {
    fn of(count: u16) -> Self {
        Self {
            count,
            ..Self::default()
        }
    }

    fn run(&mut self, schedule: &Schedule) -> Vec<StepOutcome> {
        let stop = AtomicBool::new(false);
        support::run(async {
            let mut nemesis = Nemesis::new(World::new(1), std::mem::take(self), ());
            let driven = drive(&mut nemesis, (schedule, None), None, MINUTE, &stop).await;
            *self = nemesis.target;
            driven.steps
        })
    }

    /// Returns true if two active faults ever signaled the same node or cut the same link.
    fn collided(&self) -> bool {
        self.moments.iter().any(|active| {
            let mut signaled = BTreeSet::new();
            let mut cut = BTreeSet::new();
            active.iter().any(|(fault, nodes)| match fault.kind().group() {
                "kill" | "pause" | "load" | "clock" | "restart" => nodes.iter().any(|node| !signaled.insert(*node)),
                "partition" => links::pairs(fault, nodes, &self.nodes())
                    .iter()
                    .any(|pair| !cut.insert(*pair)),
                _ => false,
            })
        })
    }
}

fn plan(seed: u64, nodes: u16, list: &str) -> Plan {
    let kinds = tribunal_nemesis::parse_kinds(list, &kinds_in("process")).expect("known faults");
    Plan::new(seed, nodes, kinds, MINUTE)
}

fn overlapping(plan: &Plan, most: u16) -> Schedule {
    let mut schedule = draw(plan, &[]);
    overlap(&mut schedule, plan, most);
    schedule
}

fn schedule<const N: usize>(steps: [(u64, u64, Fault); N]) -> Schedule {
    let steps = steps.map(|(at_ms, duration_ms, fault)| Step {
        at_ms,
        duration_ms,
        fault,
    });
    Schedule {
        steps: steps.into(),
        ..Schedule::default()
    }
}

fn node(number: u16) -> Select {
    let nodes = vec![NodeId(number)];
    Select::Nodes { nodes }
}

const EVERYTHING: &str = "kill,pause,load,restart,partition,link,disk,folder,clock,client";

#[test]
fn overlapping_faults_keep_base_schedule_and_respect_limits() {
    for (seed, most) in (0..40).flat_map(|seed| [(seed, 2), (seed, 4)]) {
        let plan = plan(seed, 3 + seed as u16 % 3, EVERYTHING);
        let alone = draw(&plan, &[]);
        let together = overlapping(&plan, most);
        assert!(alone.steps.iter().all(|step| together.steps.contains(step)));
        for step in &together.steps {
            let covers = |other: &&Step| other.at_ms < step.at_ms && step.at_ms <= other.at_ms + other.duration_ms;
            let earlier = together.steps.iter().filter(covers).count();
            assert_eq!(earlier == 0, alone.steps.contains(step), "rounds stay apart: {step:?}");
        }
        let mut model = Model::of(plan.nodes);
        model.run(&together);
        assert!(!model.collided(), "seed {seed}");
        let peak = model.moments.iter().map(Vec::len).max().expect("faults");
        assert!((2..=usize::from(most)).contains(&peak), "seed {seed}: {peak}");
        let damages = |(fault, _): &(Fault, _)| fault.kind().declaration().needs == Needs::FaultyMinority;
        assert!(
            model
                .moments
                .iter()
                .all(|active| active.len() == 1 || !active.iter().any(damages))
        );
    }
}

#[test]
fn driver_avoids_fault_conflicts_only_with_known_footprints() {
    for hides_footprints in [true, false] {
        let mut model = Model {
            hides_footprints,
            ..Model::of(3)
        };
        for seed in 0..10 {
            model.run(&overlapping(&plan(seed, 3, "kill,pause"), 2));
        }
        assert!(model.moments.iter().any(|active| active.len() == 2));
        assert_eq!(model.collided(), hides_footprints);
    }
}

#[test]
fn conflicting_fault_moves_to_free_follower_or_preempts_named_node() {
    let follower = Select::Follower {
        place: 1,
        otherwise: NodeId(1),
    };
    let mut model = Model::of(3);
    let outcomes = model.run(&schedule([
        (0, 5_000, Fault::Pause { select: node(2) }),
        (1_000, 500, Fault::Kill { select: follower }),
        (2_000, 500, Fault::Kill { select: node(2) }),
    ]));
    assert_eq!(outcomes[1].nodes, [NodeId(3)]);
    assert_eq!(model.moments.iter().map(Vec::len).collect::<Vec<_>>(), [1, 2, 1]);
}

#[test]
fn isolating_killed_node_is_effective_only_if_it_restarts() {
    for (lasts, expected) in [(500, StepEnd::NoEffect), (2_000, StepEnd::Effective)] {
        let select = node(2);
        let direction = Direction::Both;
        let outcomes = Model::of(3).run(&schedule([
            (0, 2_000, Fault::Kill { select: node(2) }),
            (1_000, lasts, Fault::Isolate { select, direction }),
        ]));
        assert_eq!(outcomes[1].end, expected, "{outcomes:?}");
    }
}

#[test]
fn faults_skip_protected_nodes_and_damage_only_minority() {
    for seed in 0..20 {
        let mut plan = plan(seed, 5, EVERYTHING);
        plan.aims_at_single_links = true;
        plan.aims_at_restarted = true;
        let mut model = Model {
            protected: vec![NodeId(1), NodeId(4)],
            ..Model::of(5)
        };
        let mut damaged = BTreeSet::new();
        for outcome in model.run(&overlapping(&plan, 2)) {
            assert_ne!(outcome.end, StepEnd::Error, "{outcome:?}");
            assert!(
                outcome.nodes.iter().all(|node| !model.protected.contains(node)),
                "{outcome:?}"
            );
            if outcome.kind.declaration().needs == Needs::FaultyMinority {
                damaged.extend(outcome.nodes);
            }
        }
        assert_eq!(damaged.len(), 1);
    }
}

#[test]
fn exclusions_limit_how_many_nodes_are_down_at_once() {
    let most_killed = |exclusion: Option<&str>, nodes| {
        let exclusions: Vec<Exclusion> = exclusion.iter().map(|text| text.parse().expect("valid")).collect();
        let mut model = Model::of(nodes);
        for seed in 0..10 {
            let mut schedule = overlapping(&plan(seed, nodes, "kill"), 4);
            exclude(&mut schedule, &exclusions, nodes);
            model.run(&schedule);
        }
        let down = |active: &Vec<(Fault, Vec<NodeId>)>| active.iter().map(|(_, nodes)| nodes.len()).sum();
        let hits_leader = model
            .moments
            .iter()
            .flatten()
            .any(|(_, nodes)| nodes.contains(&NodeId(1)));
        (model.moments.iter().map(down).max().unwrap_or(0), hits_leader)
    };
    assert_eq!(most_killed(None, 3), (3, true));
    assert_eq!(most_killed(Some("pause:all"), 3), (3, true));
    assert_eq!(most_killed(Some("kill:all"), 3), (2, true));
    assert_eq!(most_killed(Some("all"), 2), (1, true));
    assert_eq!(most_killed(Some("kill:majority"), 3), (1, true));
    assert_eq!(most_killed(Some("majority"), 5), (2, true));
    assert_eq!(most_killed(Some("leader"), 3), (2, false));
    assert_eq!(most_killed(Some("all"), 1), (0, false));
}

#[test]
fn sequence_targets_old_leader_and_repeats() {
    let step = |fault: &str, target: &str, at_ms| {
        let mut step = SequenceStep::new(fault.to_owned());
        step.target = Some(target.parse().expect("a target"));
        step.at_ms = at_ms;
        step
    };
    let mut hold = step("link-hold", "leader", None);
    hold.parameters
        .push(Parameter::To("follower 2".parse().expect("a target")));
    let sequence = Sequence::new(vec![
        step("isolate", "leader", None),
        step("kill", "step 1", Some(500..=900)),
        step("mine", "leader", Some(1_000..=1_000)),
        hold,
    ]);
    let drawn = sequence.draw(&plan(1, 3, "none"));
    assert_eq!(drawn.schedule, sequence.draw(&plan(1, 3, "none")).schedule);
    assert_ne!(drawn.schedule.steps, sequence.draw(&plan(2, 3, "none")).schedule.steps);
    let mut model = Model {
        retargets: drawn.retargets,
        ..Model::of(3)
    };
    let outcomes = model.run(&drawn.schedule);
    assert_eq!(outcomes.len(), 8 * 4, "rounds of five seconds, with two of rest");
    for round in outcomes.chunks(4) {
        let hit = |step: &StepOutcome| step.nodes.iter().map(|node| node.0).collect::<Vec<_>>();
        assert_eq!(
            round.iter().map(hit).collect::<Vec<_>>(),
            [vec![1], vec![1], vec![2], vec![1, 3]]
        );
    }
}
