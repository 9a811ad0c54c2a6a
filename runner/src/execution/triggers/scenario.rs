//! Scenarios: short sequences of faults, in which each one interrupts the recovery from the one before.
//!
//! Replicas hide what one node loses, so a single fault rarely shows a bug. A scenario takes away more of the
//! cluster's redundancy with each step. It is generated from three parts: a setup that leaves the cluster fragile, a
//! fault at an event of the recovery, and an ending that repeats that fault or makes the quorum depend on its victim.
//! Some scenarios skip the second part, and take one node after another away.

use rand::seq::IndexedRandom as _;
use rand::{Rng, RngExt as _};

use crate::config::nemesis::trigger::Target;

/// Largest number of faults before the cluster is left to recover.
pub(super) const FAULTS_IN_A_ROW: usize = 4;

/// Number of failover times for which a node is away if it has to fall far behind.
const FAR_BEHIND: u32 = 3;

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
    pub target: Target,
    /// True if the fault lasts until the other nodes have moved on without its targets.
    pub is_long: bool,
    /// The duration of a long fault, in multiples of the time that a failover takes.
    pub failovers: u32,
}

/// The way in which a scenario weakens the cluster first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum Setup {
    /// One node crashes, and restarts at once.
    Crash,
    /// All nodes or a majority crash.
    Outage,
    /// One node falls behind.
    Lag,
    /// One node falls behind, and another goes down as it returns.
    NeededLag,
    /// The leader crashes.
    Election,
}

/// A generated scenario.
#[derive(Clone, Debug)]
pub(super) struct Scenario {
    pub setup: Setup,
    pub steps: Vec<ScenarioStep>,
}

/// What generated scenarios may do to a cluster.
#[derive(Clone, Debug, Default)]
pub(super) struct ScenarioLimits {
    pub is_replicated: bool,
    /// True if more than one node may be down or recovering at a time.
    pub may_kill_all: bool,
    /// True if the leader is known, and faults may hit it.
    pub may_hit_leader: bool,
    /// True if a node that falls behind gets a large backlog, which makes its catch-up worth interrupting.
    pub has_heavy_load: bool,
}

impl ScenarioLimits {
    pub fn generate(&self, rng: &mut impl Rng) -> Scenario {
        let lag = if self.has_heavy_load { 18 } else { 5 };
        let setups = [
            (Setup::Crash, 1),
            (Setup::Outage, 3 * u32::from(self.may_spread())),
            (Setup::Lag, lag * u32::from(self.is_replicated)),
            (Setup::NeededLag, 6 * u32::from(self.may_spread())),
            (
                Setup::Election,
                2 * u32::from(self.is_replicated && self.may_hit_leader),
            ),
        ];
        let setup = weighted(rng, &setups).unwrap_or(Setup::Crash);
        let mut steps = match setup {
            Setup::Crash => vec![kill(Target::Node, false)],
            Setup::Outage => vec![kill(draw_multi_node_target(rng), false)],
            Setup::Lag => vec![kill(Target::Node, true)],
            Setup::NeededLag => vec![kill(Target::Node, true), on_restart(Target::Other)],
            Setup::Election => vec![kill(Target::Leader, false)],
        };
        if setup == Setup::Lag && self.has_heavy_load && rng.random_bool(0.3) {
            // The leader may then have discarded the entries that the node needs, and has to send a snapshot.
            steps[0].failovers = FAR_BEHIND;
        }
        if setup == Setup::Outage && rng.random_bool(0.5) {
            // The node of the crash point may have entries that no other has. The others go on without them.
            let first = if rng.random_bool(0.5) {
                Target::Node
            } else {
                Target::Other
            };
            steps.push(on_restart(first));
            hand_over(&mut steps, 1.0, rng);
            return Scenario { setup, steps };
        }
        let interruption = self.interruption(setup, rng);
        steps.push(interruption);
        // Only a node that has lagged catches up, and only the loss of a leader is followed by an election.
        let can_repeat = match interruption.cue {
            Cue::CatchUp => interruption.is_long,
            Cue::LeaderChange => !interruption.is_long,
            Cue::Point | Cue::Restart => !self.is_replicated || !interruption.is_long,
        };
        if interruption.cue == Cue::Point && self.may_spread() && rng.random_bool(0.85) {
            hand_over(&mut steps, 0.5, rng);
        } else if can_repeat && rng.random_bool(if self.is_replicated { 0.85 } else { 0.2 }) {
            steps.resize(FAULTS_IN_A_ROW, interruption);
        }
        Scenario { setup, steps }
    }

    fn may_spread(&self) -> bool {
        self.is_replicated && self.may_kill_all
    }

    /// Draws the fault that interrupts the recovery from a setup.
    fn interruption(&self, setup: Setup, rng: &mut impl Rng) -> ScenarioStep {
        let cues: &[_] = match setup {
            Setup::Crash | Setup::NeededLag => &[(Cue::Point, 1)],
            Setup::Outage => &[(Cue::Point, 2), (Cue::LeaderChange, u32::from(self.may_hit_leader))],
            Setup::Lag if self.has_heavy_load => &[(Cue::Point, 1), (Cue::CatchUp, 2)],
            Setup::Lag => &[(Cue::Point, 4), (Cue::CatchUp, 1)],
            Setup::Election => &[(Cue::Point, 1), (Cue::LeaderChange, 3)],
        };
        let cue = weighted(rng, cues).unwrap_or(Cue::Point);
        let spread = u32::from(self.may_spread());
        // The node of the event is the receiver of a catch-up or the new leader. The sender is the leader, if one is known.
        let sender = match self.may_hit_leader && rng.random_bool(0.5) {
            true => Target::Leader,
            false => Target::Other,
        };
        let [of_node, of_sender, of_many] = match (cue, setup) {
            (Cue::CatchUp, _) => [4, 2, 1],
            (Cue::LeaderChange, _) => [3, 0, 1],
            (_, Setup::Lag) => [1, 3, 1],
            _ => [1, 1, 4],
        };
        let targets = [
            (Target::Node, of_node),
            (sender, of_sender * spread),
            (draw_multi_node_target(rng), of_many * spread),
        ];
        match weighted(rng, &targets).unwrap_or(Target::Node) {
            target @ (Target::Majority | Target::All) => ScenarioStep {
                cue,
                ..kill(target, false)
            },
            target => {
                let is_long = setup == Setup::Lag && rng.random_bool(0.8);
                ScenarioStep {
                    cue,
                    ..kill(target, is_long)
                }
            }
        }
    }
}

/// Takes another node away as soon as the last victim restarts, so that the quorum needs the victim. While the scenario
/// has room, that repeats with the given chance.
fn hand_over(steps: &mut Vec<ScenarioStep>, chance: f64, rng: &mut impl Rng) {
    steps.push(on_restart(Target::Other));
    while steps.len() < FAULTS_IN_A_ROW && rng.random_bool(chance) {
        steps.push(on_restart(Target::Other));
    }
}

/// Returns a step with the trigger's own fault, at a crash point.
const fn kill(target: Target, is_long: bool) -> ScenarioStep {
    ScenarioStep {
        cue: Cue::Point,
        target,
        is_long,
        failovers: 1,
    }
}

/// Returns a step that keeps a node down from the moment at which the last victim restarts.
const fn on_restart(target: Target) -> ScenarioStep {
    ScenarioStep {
        cue: Cue::Restart,
        ..kill(target, true)
    }
}

fn draw_multi_node_target(rng: &mut impl Rng) -> Target {
    match rng.random_bool(0.8) {
        true => Target::All,
        false => Target::Majority,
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
            is_replicated: true,
            may_kill_all,
            may_hit_leader,
            has_heavy_load: true,
        };
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        (0..2_000).map(|_| limits.generate(&mut rng).steps).collect()
    }

    #[test]
    fn exclusions_limit_the_targets() {
        let steps = scenarios(false, false).concat();
        assert!(steps.iter().all(|step| step.target == Target::Node));
        assert!(steps.iter().all(|step| step.cue != Cue::LeaderChange));
    }

    #[test]
    fn a_single_node_only_crashes_at_its_points() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut steps = (0..100).flat_map(|_| ScenarioLimits::default().generate(&mut rng).steps);
        assert!(steps.all(|step| step == kill(Target::Node, false)));
    }

    #[test]
    fn scenarios_target_both_nodes_of_catch_up() {
        let steps = scenarios(true, true).concat();
        for target in [Target::Node, Target::Leader] {
            assert!(
                steps
                    .iter()
                    .any(|step| step.cue == Cue::CatchUp && step.target == target)
            );
        }
    }

    #[test]
    fn scenario_starts_at_a_crash_point_and_has_two_to_four_steps() {
        for scenario in scenarios(true, true) {
            assert_eq!(scenario[0].cue, Cue::Point);
            assert!((2..=FAULTS_IN_A_ROW).contains(&scenario.len()), "{scenario:?}");
        }
    }
}
