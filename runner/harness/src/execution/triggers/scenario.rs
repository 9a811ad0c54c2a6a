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
pub(super) enum AwaitedEvent {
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
    pub cue: AwaitedEvent,
    pub target: Target,
    /// True if the fault lasts until the other nodes have moved on without its targets.
    pub is_long: bool,
    /// The duration of a long fault, in multiples of the time that a failover takes.
    pub failovers: u32,
}

/// The way in which a scenario weakens the cluster first.
#[derive(Clone, Copy, Debug, PartialEq, Eq, PartialOrd, Ord)]
pub(super) enum ScenarioSetup {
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
    pub setup: ScenarioSetup,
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
    pub(crate) fn generate_scenario(&self, rng: &mut impl Rng) -> Scenario {
        let lag = if self.has_heavy_load { 18 } else { 5 };
        let setups = [
            (ScenarioSetup::Crash, 1),
            (ScenarioSetup::Outage, 3 * u32::from(self.may_hit_multiple_nodes())),
            (ScenarioSetup::Lag, lag * u32::from(self.is_replicated)),
            (ScenarioSetup::NeededLag, 6 * u32::from(self.may_hit_multiple_nodes())),
            (
                ScenarioSetup::Election,
                2 * u32::from(self.is_replicated && self.may_hit_leader),
            ),
        ];
        let setup = choose_weighted(rng, &setups).unwrap_or(ScenarioSetup::Crash);
        let mut steps = match setup {
            ScenarioSetup::Crash => vec![crash_point_step(Target::Node, false)],
            ScenarioSetup::Outage => vec![crash_point_step(draw_multi_node_target(rng), false)],
            ScenarioSetup::Lag => vec![crash_point_step(Target::Node, true)],
            ScenarioSetup::NeededLag => vec![
                crash_point_step(Target::Node, true),
                outage_on_restart_step(Target::Other),
            ],
            ScenarioSetup::Election => vec![crash_point_step(Target::Leader, false)],
        };
        if setup == ScenarioSetup::Lag && self.has_heavy_load && rng.random_bool(0.3) {
            // The leader may then have discarded the entries that the node needs, and has to send a snapshot.
            steps[0].failovers = FAR_BEHIND;
        }
        if setup == ScenarioSetup::Outage && rng.random_bool(0.5) {
            // The node of the crash point may have entries that no other has. The others go on without them.
            let first = if rng.random_bool(0.5) {
                Target::Node
            } else {
                Target::Other
            };
            steps.push(outage_on_restart_step(first));
            add_rolling_outage_steps(&mut steps, 1.0, rng);
            return Scenario { setup, steps };
        }
        let interruption = self.draw_recovery_interruption(setup, rng);
        steps.push(interruption);
        // Only a node that has lagged catches up, and only the loss of a leader is followed by an election.
        let can_repeat = match interruption.cue {
            AwaitedEvent::CatchUp => interruption.is_long,
            AwaitedEvent::LeaderChange => !interruption.is_long,
            AwaitedEvent::Point | AwaitedEvent::Restart => !self.is_replicated || !interruption.is_long,
        };
        if interruption.cue == AwaitedEvent::Point && self.may_hit_multiple_nodes() && rng.random_bool(0.85) {
            add_rolling_outage_steps(&mut steps, 0.5, rng);
        } else if can_repeat && rng.random_bool(if self.is_replicated { 0.85 } else { 0.2 }) {
            steps.resize(FAULTS_IN_A_ROW, interruption);
        }
        Scenario { setup, steps }
    }

    fn may_hit_multiple_nodes(&self) -> bool {
        self.is_replicated && self.may_kill_all
    }

    /// Draws the fault that interrupts the recovery from a setup.
    fn draw_recovery_interruption(&self, setup: ScenarioSetup, rng: &mut impl Rng) -> ScenarioStep {
        let cues: &[_] = match setup {
            ScenarioSetup::Crash | ScenarioSetup::NeededLag => &[(AwaitedEvent::Point, 1)],
            ScenarioSetup::Outage => &[
                (AwaitedEvent::Point, 2),
                (AwaitedEvent::LeaderChange, u32::from(self.may_hit_leader)),
            ],
            ScenarioSetup::Lag if self.has_heavy_load => &[(AwaitedEvent::Point, 1), (AwaitedEvent::CatchUp, 2)],
            ScenarioSetup::Lag => &[(AwaitedEvent::Point, 4), (AwaitedEvent::CatchUp, 1)],
            ScenarioSetup::Election => &[(AwaitedEvent::Point, 1), (AwaitedEvent::LeaderChange, 3)],
        };
        let cue = choose_weighted(rng, cues).unwrap_or(AwaitedEvent::Point);
        let spread = u32::from(self.may_hit_multiple_nodes());
        // The node of the event is the receiver of a catch-up or the new leader. The sender is the leader, if one is known.
        let sender = match self.may_hit_leader && rng.random_bool(0.5) {
            true => Target::Leader,
            false => Target::Other,
        };
        let [of_node, of_sender, of_many] = match (cue, setup) {
            (AwaitedEvent::CatchUp, _) => [4, 2, 1],
            (AwaitedEvent::LeaderChange, _) => [3, 0, 1],
            (_, ScenarioSetup::Lag) => [1, 3, 1],
            _ => [1, 1, 4],
        };
        let targets = [
            (Target::Node, of_node),
            (sender, of_sender * spread),
            (draw_multi_node_target(rng), of_many * spread),
        ];
        match choose_weighted(rng, &targets).unwrap_or(Target::Node) {
            target @ (Target::Majority | Target::All) => ScenarioStep {
                cue,
                ..crash_point_step(target, false)
            },
            target => {
                let is_long = setup == ScenarioSetup::Lag && rng.random_bool(0.8);
                ScenarioStep {
                    cue,
                    ..crash_point_step(target, is_long)
                }
            }
        }
    }
}

/// Takes another node away as soon as the last victim restarts, so that the quorum needs the victim. While the scenario
/// has room, that repeats with the given chance.
fn add_rolling_outage_steps(steps: &mut Vec<ScenarioStep>, chance: f64, rng: &mut impl Rng) {
    steps.push(outage_on_restart_step(Target::Other));
    while steps.len() < FAULTS_IN_A_ROW && rng.random_bool(chance) {
        steps.push(outage_on_restart_step(Target::Other));
    }
}

/// Returns a step with the trigger's own fault, at a crash point.
const fn crash_point_step(target: Target, is_long: bool) -> ScenarioStep {
    ScenarioStep {
        cue: AwaitedEvent::Point,
        target,
        is_long,
        failovers: 1,
    }
}

/// Returns a step that keeps a node down from the moment at which the last victim restarts.
const fn outage_on_restart_step(target: Target) -> ScenarioStep {
    ScenarioStep {
        cue: AwaitedEvent::Restart,
        ..crash_point_step(target, true)
    }
}

fn draw_multi_node_target(rng: &mut impl Rng) -> Target {
    match rng.random_bool(0.8) {
        true => Target::All,
        false => Target::Majority,
    }
}

fn choose_weighted<T: Copy>(rng: &mut impl Rng, choices: &[(T, u32)]) -> Option<T> {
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
        (0..2_000).map(|_| limits.generate_scenario(&mut rng).steps).collect()
    }

    #[test]
    fn exclusions_limit_the_targets() {
        let steps = scenarios(false, false).concat();
        assert!(steps.iter().all(|step| step.target == Target::Node));
        assert!(steps.iter().all(|step| step.cue != AwaitedEvent::LeaderChange));
    }

    #[test]
    fn single_node_scenarios_only_kill_at_crash_points() {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut steps = (0..100).flat_map(|_| ScenarioLimits::default().generate_scenario(&mut rng).steps);
        assert!(steps.all(|step| step == crash_point_step(Target::Node, false)));
    }

    #[test]
    fn catch_up_scenarios_target_leader_and_lagging_node() {
        let steps = scenarios(true, true).concat();
        for target in [Target::Node, Target::Leader] {
            assert!(
                steps
                    .iter()
                    .any(|step| step.cue == AwaitedEvent::CatchUp && step.target == target)
            );
        }
    }

    #[test]
    fn scenario_starts_at_a_crash_point_and_has_two_to_four_steps() {
        for scenario in scenarios(true, true) {
            assert_eq!(scenario[0].cue, AwaitedEvent::Point);
            assert!((2..=FAULTS_IN_A_ROW).contains(&scenario.len()), "{scenario:?}");
        }
    }
}
