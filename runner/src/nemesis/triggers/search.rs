//! The search for crash points: which scenario comes next, and at which points it interrupts a recovery.

use std::collections::{BTreeMap, BTreeSet};

use itertools::Itertools as _;
use rand::Rng;
use rand::seq::{IteratorRandom as _, SliceRandom as _};

use super::points::{CrashPointCounts, LOG_EVERY, is_destructive, is_log};
use super::scenario::{CRASH_SCENARIOS, ScenarioLimits, ScenarioStep};

/// In a recovery, the moment after a rename or a delete on a restarted node is tried this many times as often as another
/// point.
const PREFERENCE: u64 = 3;

/// Number of log lines that are armed in a recovery. With more, only the banner of a starting node would be hit.
const LOGS_ARMED: usize = 3;

/// A point in a recovery: true if it is on a restarted node, and its name.
pub(super) type RecoveryPoint = (bool, String);

/// The state of the search.
#[derive(Debug)]
pub(super) struct CrashPointSearch {
    /// The indexes of the scenarios that this run uses.
    permitted: &'static [usize],
    /// The scenarios that remain of this cycle. The last one is the current one.
    cycle: Vec<usize>,
    /// Number of recoveries of each scenario in which a point was awaited.
    recoveries: [u64; CRASH_SCENARIOS.len()],
    /// Number of times that each point was tried, or awaited in vain, in the recoveries of each scenario.
    turns: BTreeMap<(usize, RecoveryPoint), u64>,
    awaited: Option<AwaitedPoints>,
    /// If scenarios are generated, their limits and the current one. They share the counts of the first fixed scenario.
    generated: Option<(ScenarioLimits, Vec<ScenarioStep>)>,
}

/// The points at which the current recovery is interrupted. Points that were unknown when it began count too.
#[derive(Debug)]
struct AwaitedPoints {
    of_logs: bool,
    armed: BTreeSet<RecoveryPoint>,
    known: Vec<String>,
}

impl CrashPointSearch {
    /// Creates a search. If `may_kill_all` is false, only one node is down at a time.
    pub fn new(is_replicated: bool, may_kill_all: bool, rng: &mut impl Rng) -> Self {
        let mut search = Self {
            permitted: match (is_replicated, may_kill_all) {
                (false, _) => &[0],
                (true, false) => &[0, 1],
                (true, true) => &[1, 2, 3, 4],
            },
            cycle: Vec::new(),
            recoveries: [0; CRASH_SCENARIOS.len()],
            turns: BTreeMap::new(),
            awaited: None,
            generated: None,
        };
        search.advance(rng);
        search
    }

    /// Creates a search that generates each of its scenarios.
    pub fn generating(limits: ScenarioLimits, rng: &mut impl Rng) -> Self {
        let first = limits.generate(rng);
        Self {
            generated: Some((limits, first)),
            ..Self::new(false, false, rng)
        }
    }

    fn scenario(&self) -> usize {
        self.cycle.last().copied().unwrap_or_default()
    }

    /// Returns the step that follows `count` earlier ones in the current scenario.
    pub fn step(&self, count: usize) -> Option<ScenarioStep> {
        let generated = self.generated.as_ref().map(|(_, steps)| steps.as_slice());
        generated
            .unwrap_or(CRASH_SCENARIOS[self.scenario()])
            .get(count)
            .copied()
    }

    /// Moves on to the next scenario.
    pub fn advance(&mut self, rng: &mut impl Rng) {
        // Points that did not occur make way for others.
        for place in self.awaited.take().into_iter().flat_map(|awaited| awaited.armed) {
            self.count_turn(place);
        }
        if let Some((limits, steps)) = &mut self.generated {
            *steps = limits.generate(rng);
        }
        self.cycle.pop();
        if self.cycle.is_empty() {
            self.cycle = self.permitted.to_vec();
            self.cycle.shuffle(rng);
        }
    }

    /// Chooses the points at which to interrupt a recovery, unless they have been chosen. On nodes that have not
    /// restarted, only points that were seen at most `rare` times count: the others occur before the recovery has begun.
    pub fn await_points(&mut self, points: &CrashPointCounts, rare: u64, rng: &mut impl Rng) {
        if self.awaited.is_some() {
            return;
        }
        let scenario = self.scenario();
        self.recoveries[scenario] += 1;
        let of_logs = self.recoveries[scenario].is_multiple_of(LOG_EVERY) || points.0.keys().all(|name| is_log(name));
        let class = points.0.iter().filter(|(name, _)| is_log(name) == of_logs);
        let elsewhere = class.clone().filter(|(_, point)| point.seen <= rare);
        let places = class.clone().map(|(name, _)| (true, name.clone()));
        let places = places.chain(elsewhere.map(|(name, _)| (false, name.clone())));
        let cheapest = places.min_set_by_key(|place| {
            let turns = self.turns.get(&(scenario, place.clone())).copied().unwrap_or(0);
            let is_preferred = place.0 && place.1.starts_with("after ") && is_destructive(&place.1);
            (turns + 1) * if is_preferred { 1 } else { PREFERENCE }
        });
        let count = if of_logs { LOGS_ARMED } else { cheapest.len() };
        self.awaited = Some(AwaitedPoints {
            of_logs,
            armed: cheapest.into_iter().sample(rng, count).into_iter().collect(),
            known: class.map(|(name, _)| name.clone()).collect(),
        });
    }

    /// Returns the log lines or the file operations that are not armed on a node, or `None` if none is armed.
    pub fn unarmed(&self, of_logs: bool, is_restarted: bool) -> Option<BTreeSet<String>> {
        let awaited = self.awaited.as_ref().filter(|awaited| awaited.of_logs == of_logs)?;
        let places = awaited.known.iter().map(|name| (is_restarted, name.clone()));
        let unarmed = places.filter(|place| !awaited.armed.contains(place));
        Some(unarmed.map(|(_, name)| name).collect())
    }

    /// Notes that a crash at this place has interrupted the recovery.
    pub fn tried(&mut self, place: RecoveryPoint) {
        self.awaited = None;
        self.count_turn(place);
    }

    fn count_turn(&mut self, place: RecoveryPoint) {
        *self.turns.entry((self.scenario(), place)).or_default() += 1;
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    use super::super::points::PointCounts;
    use super::super::scenario::FAULTS_IN_A_ROW;
    use super::super::syntax::Target;
    use super::*;

    /// Returns the targets of each scenario of one cycle.
    fn cycle(is_replicated: bool, may_kill_all: bool) -> Vec<Vec<Target>> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut search = CrashPointSearch::new(is_replicated, may_kill_all, &mut rng);
        let targets = |_| {
            let crashes = (0..).map_while(|count| search.step(count));
            let targets = crashes.map(|crash| crash.target).collect();
            search.advance(&mut rng);
            targets
        };
        (0..4).map(targets).collect()
    }

    #[test]
    fn other_nodes_crash_only_if_a_majority_may() {
        let all = cycle(true, true);
        assert!(all.contains(&vec![Target::Node, Target::Other, Target::All, Target::Other]));
        assert!(all.contains(&vec![Target::Node, Target::Other, Target::Other]));
        assert!(all.iter().all(|targets| targets.len() <= FAULTS_IN_A_ROW));
        for restricted in [cycle(true, false), cycle(false, true)] {
            assert!(restricted.iter().flatten().all(|target| *target == Target::Node));
        }
    }

    #[test]
    fn recoveries_try_renames_first_and_every_point_in_the_end() {
        // A recovery passes the first three points in this order, and never the others.
        let passed = ["before write a", "after rename a", "after rename b"];
        let names = passed.iter().chain(&["after delete never", "on log-kind never"]);
        let point = PointCounts {
            seen: 1,
            ..PointCounts::default()
        };
        let points = CrashPointCounts(names.map(|name| ((*name).to_owned(), point)).collect());
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut search = CrashPointSearch::new(false, true, &mut rng);
        let mut recover = || {
            search.await_points(&points, 0, &mut rng);
            let unarmed = search.unarmed(false, true);
            let hit = unarmed.and_then(|unarmed| passed.into_iter().find(|name| !unarmed.contains(*name)));
            if let Some(name) = hit {
                search.tried((true, name.to_owned()));
            }
            search.advance(&mut rng);
            hit
        };
        let hits: Vec<_> = (0..12).filter_map(|_| recover()).collect();
        assert_eq!(hits[..2], ["after rename a", "after rename b"]);
        assert!(hits.contains(&"before write a"), "{hits:?}");
    }
}
