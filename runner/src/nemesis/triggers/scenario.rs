//! Scenarios: short sequences of faults, in which each one interrupts the recovery from the one before.
//!
//! Replicas hide what one node loses, so a single fault rarely shows a bug. A scenario takes away more of the
//! cluster's redundancy with each step.

use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};
use tribunal_history::FaultKind;

use super::syntax::Target;

/// Largest number of faults before the cluster is left to recover.
pub(super) const FAULTS_IN_A_ROW: usize = 4;

/// The faults from which scenarios are generated, with their weights. Only a kill loses state, so it is the most common.
pub(crate) const SCENARIO_FAULTS: [(FaultKind, u32); 4] = [
    (FaultKind::Kill, 6),
    (FaultKind::Isolate, 2),
    (FaultKind::Pause, 1),
    (FaultKind::Restart, 1),
];

/// The event that a step waits for.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) enum Cue {
    /// A crash point.
    Point,
    /// The restart of a node, before it has caught up.
    Restart,
    /// A moment shortly after a node has received its backlog, while it applies it at full speed.
    CatchUp,
    /// The election of a leader.
    LeaderChange,
}

/// One fault of a scenario.
#[derive(Clone, Copy, Debug, PartialEq, Eq)]
pub(super) struct ScenarioStep {
    pub cue: Cue,
    /// `None` for the fault that the trigger names.
    pub fault: Option<FaultKind>,
    pub target: Target,
    /// True if the fault lasts until the other nodes have moved on without its targets.
    pub is_long: bool,
    /// True if the clients pause while the step waits for its cue, so that no new write repairs the recovering nodes.
    pub pauses_load: bool,
}

const fn crash(cue: Cue, target: Target, is_long: bool) -> ScenarioStep {
    ScenarioStep {
        cue,
        fault: None,
        target,
        is_long,
        pauses_load: false,
    }
}

/// The scenarios of `crash-points`, which only kill.
pub(super) const CRASH_SCENARIOS: [&[ScenarioStep]; 5] = {
    use Cue::{CatchUp, Point, Restart};
    use Target::{All, Node, Other};
    [
        &[crash(Point, Node, false), crash(Point, Node, false)],
        &[
            crash(Point, Node, true),
            crash(CatchUp, Node, true),
            crash(CatchUp, Node, true),
            crash(CatchUp, Node, false),
        ],
        &[crash(Point, All, false), crash(Point, All, false)],
        // A lagging node is needed for the quorum, crashes as it catches up, and returns without its leader.
        &[
            crash(Point, Node, true),
            crash(Restart, Other, true),
            crash(Point, All, false),
            crash(Restart, Other, true),
        ],
        // A node that has just caught up must pass on what it received.
        &[
            crash(Point, Node, true),
            crash(Point, Other, true),
            crash(Restart, Other, true),
        ],
    ]
};

/// What generated scenarios may do to a cluster.
#[derive(Clone, Debug)]
pub(super) struct ScenarioLimits {
    /// The usable ones of [`SCENARIO_FAULTS`].
    pub faults: Vec<(FaultKind, u32)>,
    pub is_replicated: bool,
    /// True if more than one node may be down or recovering at a time.
    pub may_kill_all: bool,
    /// True if the leader is known, and faults may hit it.
    pub may_hit_leader: bool,
}

impl ScenarioLimits {
    pub fn generate(&self, rng: &mut impl Rng) -> Vec<ScenarioStep> {
        let mut steps: Vec<ScenarioStep> = Vec::new();
        for _ in 0..rng.random_range(2..=FAULTS_IN_A_ROW) {
            let step = self.step(steps.last(), rng);
            steps.push(step);
        }
        steps
    }

    fn step(&self, previous: Option<&ScenarioStep>, rng: &mut impl Rng) -> ScenarioStep {
        let fault = weighted(rng, &self.faults).unwrap_or(FaultKind::Kill);
        let is_kill = fault == FaultKind::Kill;
        let may_spread = self.is_replicated && self.may_kill_all;
        let may_hit_leader = self.is_replicated && self.may_hit_leader && (may_spread || previous.is_none());
        let targets = [
            (Target::Node, 4),
            (Target::Other, 3 * u32::from(may_spread && previous.is_some())),
            (Target::Leader, 3 * u32::from(may_hit_leader)),
            (Target::Majority, u32::from(may_spread && is_kill)),
            (Target::All, 2 * u32::from(may_spread && is_kill)),
        ];
        let target = weighted(rng, &targets).unwrap_or(Target::Node);
        let leaves_quorum = self.is_replicated && !matches!(target, Target::Majority | Target::All);
        let cue = previous.and_then(|previous| {
            // A cue that cannot follow the previous step would only end the scenario early.
            let was_killed = previous.fault == Some(FaultKind::Kill);
            let lost_leader = matches!(previous.target, Target::Majority | Target::All);
            let cues = [
                (Cue::Point, 3),
                (Cue::Restart, 2 * u32::from(was_killed)),
                (Cue::CatchUp, 2 * u32::from(previous.is_long)),
                (Cue::LeaderChange, 2 * u32::from(lost_leader && self.may_hit_leader)),
            ];
            weighted(rng, &cues)
        });
        ScenarioStep {
            cue: cue.unwrap_or(Cue::Point),
            fault: Some(fault),
            target,
            // A graceful restart has no duration, and a short pause or isolation changes nothing.
            is_long: leaves_quorum && fault != FaultKind::Restart && (!is_kill || rng.random_bool(0.6)),
            pauses_load: previous.is_some() && rng.random_bool(0.25),
        }
    }
}

fn weighted<T: Copy>(rng: &mut impl Rng, choices: &[(T, u32)]) -> Option<T> {
    let chosen = choices.choose_weighted(rng, |(_, weight)| *weight);
    chosen.ok().map(|(choice, _)| *choice)
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    use super::*;

    fn scenarios(may_kill_all: bool, may_hit_leader: bool) -> Vec<Vec<ScenarioStep>> {
        let limits = ScenarioLimits {
            faults: SCENARIO_FAULTS.to_vec(),
            is_replicated: true,
            may_kill_all,
            may_hit_leader,
        };
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        (0..2_000).map(|_| limits.generate(&mut rng)).collect()
    }

    #[test]
    fn exclusions_limit_the_targets() {
        let steps = scenarios(false, false).concat();
        assert!(steps.iter().all(|step| step.target == Target::Node));
        assert!(steps.iter().all(|step| step.cue != Cue::LeaderChange));
    }

    #[test]
    fn both_ends_of_a_catch_up_are_hit_by_every_fault() {
        let steps = scenarios(true, true).concat();
        for (fault, _) in SCENARIO_FAULTS {
            for target in [Target::Node, Target::Leader] {
                let wanted = (Cue::CatchUp, Some(fault), target);
                assert!(steps.iter().any(|step| (step.cue, step.fault, step.target) == wanted));
            }
        }
    }

    #[test]
    fn a_step_waits_for_a_restart_only_after_a_kill() {
        for scenario in scenarios(true, true) {
            assert_eq!(scenario[0].cue, Cue::Point);
            for pair in scenario.windows(2).filter(|pair| pair[1].cue == Cue::Restart) {
                assert_eq!(pair[0].fault, Some(FaultKind::Kill));
            }
        }
    }
}
