//! The search for crash points: which scenario comes next, and at which points it interrupts a recovery.

use std::collections::{BTreeMap, BTreeSet};
use std::sync::{Arc, Mutex, MutexGuard, PoisonError};

use itertools::Itertools as _;
use rand::Rng;
use rand::seq::IteratorRandom as _;
use tribunal_world_process::disk::ClusterNames;

use super::points::{CrashPointCounts, is_log_point};
use super::scenario::{Scenario, ScenarioLimits, ScenarioSetup, ScenarioStep};
use crate::config::nemesis::trigger::Event;

/// Number of log lines that are armed in a recovery. With more, only the banner of a starting node would be hit.
const LOGS_ARMED: usize = 3;

/// Number of points that the runs of a search remember together.
const REMEMBERED_MAX: usize = 5_000;

/// Number of recent clusters whose file names are compared.
const COMPARED_CLUSTERS: usize = 8;

/// The classes of points that successive recoveries from one setup wait for.
const ROUND: [PointClass; 6] = {
    use PointClass::{Destructive, File, Log};
    [Destructive, File, Destructive, File, Destructive, Log]
};

/// A point in a recovery: true if it is on a restarted node, and its name.
pub(super) type RecoveryPoint = (bool, String);

#[derive(Clone, Copy, Debug, PartialEq, Eq)]
enum PointClass {
    /// The moment after a restarted node has renamed or deleted a file. There are few of these, and the old state is gone.
    Destructive,
    /// Any other file operation.
    File,
    Log,
}

impl PointClass {
    fn from_point((is_restarted, name): &RecoveryPoint) -> Self {
        // The name of a point is the event of a trigger.
        match name.parse() {
            _ if is_log_point(name) => Self::Log,
            Ok(Event::File {
                is_before: false,
                operation: "rename" | "delete",
                ..
            }) if *is_restarted => Self::Destructive,
            _ => Self::File,
        }
    }
}

/// The crash points that have been tried. A short run reaches only a few, so the runs of `tribunal search` share one
/// history, and each continues where the others have stopped.
#[derive(Clone, Debug, Default)]
pub struct CrashPointHistory(Arc<Mutex<CrashPointTries>>);

#[derive(Debug, Default)]
struct CrashPointTries {
    /// For each known point, the number of times that it was tried on a healthy cluster.
    when_healthy: BTreeMap<String, u64>,
    /// Number of recoveries from each setup in which a point was awaited.
    recoveries: BTreeMap<ScenarioSetup, usize>,
    /// How much each point has been used in the recoveries from each setup. The least used ones are armed.
    turns: BTreeMap<(ScenarioSetup, RecoveryPoint), u64>,
    /// The number of stalls at each point.
    stalls: BTreeMap<String, u64>,
    /// The file operations of the last clusters, and the random names that were found in them.
    clusters: Vec<BTreeSet<String>>,
    names: ClusterNames,
}

impl CrashPointHistory {
    fn lock(&self) -> MutexGuard<'_, CrashPointTries> {
        self.0.lock().unwrap_or_else(PoisonError::into_inner)
    }

    /// Returns the known points, with the number of times that each was tried on a healthy cluster.
    pub(super) fn tries_when_healthy(&self) -> BTreeMap<String, u64> {
        self.lock().when_healthy.clone()
    }

    pub(super) fn cluster_names(&self) -> ClusterNames {
        self.lock().names.clone()
    }

    pub(super) fn stall_counts(&self) -> BTreeMap<String, u64> {
        self.lock().stalls.clone()
    }

    pub(super) fn add_stall(&self, point: &str) {
        *self.lock().stalls.entry(point.to_owned()).or_default() += 1;
    }

    /// Adds the points of a run that has ended.
    pub(super) fn add(&self, points: &CrashPointCounts) {
        let CrashPointTries {
            when_healthy: known,
            clusters,
            names,
            ..
        } = &mut *self.lock();
        clusters.insert(0, points.0.keys().filter(|name| !is_log_point(name)).cloned().collect());
        clusters.truncate(COMPARED_CLUSTERS);
        names.learn(clusters);

        let added = points
            .0
            .iter()
            .map(|(name, point)| (name.clone(), point.tried_when_healthy()));
        for (name, tries) in std::mem::take(known).into_iter().chain(added) {
            let name = if is_log_point(&name) {
                name
            } else {
                names.generalize(&name)
            };
            if known.len() < REMEMBERED_MAX || known.contains_key(&name) {
                *known.entry(name).or_default() += tries;
            }
        }
    }
}

/// The state of the search.
#[derive(Debug)]
pub(super) struct CrashPointSearch {
    limits: ScenarioLimits,
    scenario: Scenario,
    history: CrashPointHistory,
    awaited: Option<AwaitedPoints>,
}

/// The points at which the current recovery is interrupted. Points that were unknown when it began count too.
#[derive(Debug)]
struct AwaitedPoints {
    of_logs: bool,
    armed: BTreeSet<RecoveryPoint>,
    known: BTreeSet<String>,
}

impl CrashPointSearch {
    pub(crate) fn new(limits: ScenarioLimits, history: CrashPointHistory, rng: &mut impl Rng) -> Self {
        Self {
            scenario: limits.generate_scenario(rng),
            limits,
            history,
            awaited: None,
        }
    }

    /// Returns the step that follows `count` earlier ones in the current scenario.
    pub(crate) fn scenario_step(&self, count: usize) -> Option<ScenarioStep> {
        self.scenario.steps.get(count).copied()
    }

    /// Moves on to the next scenario.
    pub(crate) fn start_next_scenario(&mut self, rng: &mut impl Rng) {
        // Waiting for points that do not occur wastes a scenario, so each such wait doubles the time until the next one.
        for place in self.awaited.take().into_iter().flat_map(|awaited| awaited.armed) {
            self.update_turn_count(place, |turns| turns.saturating_mul(2).saturating_add(2));
        }
        self.scenario = self.limits.generate_scenario(rng);
    }

    /// Chooses the points at which to interrupt a recovery, unless they have been chosen. On nodes that have not
    /// restarted, only points that this run has seen at most `rare` times count: the others occur before the recovery
    /// has begun.
    pub(crate) fn choose_recovery_points(&mut self, points: &CrashPointCounts, rare: u64, rng: &mut impl Rng) {
        if self.awaited.is_some() {
            return;
        }
        let setup = self.scenario.setup;
        let history = &mut *self.history.lock();
        let known: BTreeSet<String> = points.0.keys().chain(history.when_healthy.keys()).cloned().collect();
        let elsewhere = points.0.iter().filter(|(_, point)| point.seen <= rare);
        let places = known.iter().map(|name| (true, name.clone()));
        let places = places.chain(elsewhere.map(|(name, _)| (false, name.clone())));
        let places = places.collect_vec();

        let recoveries = history.recoveries.entry(setup).or_default();
        let upcoming = ROUND.into_iter().cycle().skip(*recoveries % ROUND.len());
        let exists = |class: &PointClass| places.iter().any(|place| PointClass::from_point(place) == *class);
        let class = upcoming.take(ROUND.len()).find(exists).unwrap_or(PointClass::Log);
        *recoveries += 1;

        let places = places
            .into_iter()
            .filter(|place| PointClass::from_point(place) == class);
        let least_used = places.min_set_by_key(|place| history.turns.get(&(setup, place.clone())).copied());
        let of_logs = class == PointClass::Log;
        let count = if of_logs { LOGS_ARMED } else { least_used.len() };
        self.awaited = Some(AwaitedPoints {
            of_logs,
            armed: least_used.into_iter().sample(rng, count).into_iter().collect(),
            known: known.into_iter().filter(|name| is_log_point(name) == of_logs).collect(),
        });
    }

    /// Returns the log lines or the file operations that are not armed on a node, or `None` if none is armed.
    pub(crate) fn unarmed_points(&self, of_logs: bool, is_restarted: bool) -> Option<BTreeSet<String>> {
        let awaited = self.awaited.as_ref().filter(|awaited| awaited.of_logs == of_logs)?;
        let places = awaited.known.iter().map(|name| (is_restarted, name.clone()));
        let unarmed = places.filter(|place| !awaited.armed.contains(place));
        Some(unarmed.map(|(_, name)| name).collect())
    }

    /// Notes that a crash at this place has interrupted the recovery.
    pub(crate) fn mark_tried(&mut self, place: RecoveryPoint) {
        self.awaited = None;
        self.update_turn_count(place, |turns| turns.saturating_add(1));
    }

    fn update_turn_count(&self, place: RecoveryPoint, change: impl Fn(u64) -> u64) {
        let mut history = self.history.lock();
        let turns = history.turns.entry((self.scenario.setup, place)).or_default();
        *turns = change(*turns);
    }
}

#[cfg(test)]
mod tests {
    use rand::SeedableRng as _;
    use rand_chacha::ChaCha8Rng;

    use super::super::points::PointCounts;
    use super::*;

    /// The points that a recovery passes, in this order.
    const PASSED: [&str; 4] = ["before write a", "after rename a", "after rename b", "after sync a"];

    fn points(names: &[&str]) -> CrashPointCounts {
        let point = PointCounts {
            seen: 1,
            ..PointCounts::default()
        };
        CrashPointCounts(names.iter().map(|name| ((*name).to_owned(), point)).collect())
    }

    /// Runs one scenario in a run that has seen these points, and returns the point that interrupts its recovery.
    fn recover(history: &CrashPointHistory, seen: &CrashPointCounts) -> Option<&'static str> {
        let mut rng = ChaCha8Rng::seed_from_u64(1);
        let mut search = CrashPointSearch::new(ScenarioLimits::default(), history.clone(), &mut rng);
        search.choose_recovery_points(seen, 0, &mut rng);
        let unarmed = search.unarmed_points(false, true);
        let hit = unarmed.and_then(|unarmed| PASSED.into_iter().find(|name| !unarmed.contains(*name)));
        if let Some(name) = hit {
            search.mark_tried((true, name.to_owned()));
        }
        search.start_next_scenario(&mut rng);
        hit
    }

    #[test]
    fn search_resumes_with_untried_crash_points_of_earlier_runs() {
        let history = CrashPointHistory::default();
        history.add(&points(&PASSED));
        let hits = [(); 4].map(|()| recover(&history, &points(&[])).expect("a hit"));
        assert_eq!(
            hits,
            ["after rename a", "before write a", "after rename b", "after sync a"]
        );
    }

    #[test]
    fn clusters_share_crash_points_despite_random_names() {
        let history = CrashPointHistory::default();
        for name in ["qzkwpa", "hxmtuv", "mnopqr"] {
            history.add(&points(&[&format!("after sync group-{name}/wal")]));
        }
        assert_eq!(
            Vec::from_iter(history.tries_when_healthy().keys()),
            ["after sync group-*/wal"]
        );
    }

    #[test]
    fn backs_off_from_crash_point_that_no_recovery_reaches() {
        let history = CrashPointHistory::default();
        let seen = points(&[&PASSED[..], &["after delete never"]].concat());
        let misses = |count: usize| (0..count).filter(|_| recover(&history, &seen).is_none()).count();
        assert_eq!([misses(60), misses(60)], [4, 1]);
    }
}
