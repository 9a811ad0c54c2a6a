//! Crash points: the kinds of file operations and log lines that a run has seen, and the order in which they are tried.
//!
//! Nothing can make a node reach a point, so the order is a matter of patience. Once the cluster has recovered from a
//! crash, the rarest untried points are armed first. The longer none of them occurs, the more points are armed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};

use crate::config::nemesis::trigger::LOG_PREFIX;

/// Number of kinds of log lines that are counted.
const LOG_KINDS_MAX: usize = 2_000;

/// Longest time for which points are awaited before those of a lower priority are armed.
const PATIENCE: Duration = Duration::from_secs(2);

/// Shortest head start of a priority over the next one.
const HEAD_START_MIN: Duration = Duration::from_millis(20);

/// A point that occurs less often than this is armed, but not awaited. It may only occur when a node starts.
const PERIOD_MAX: Duration = Duration::from_secs(5);

/// Time after which file operations are armed when it is the turn of log lines.
const OUT_OF_TURN: Duration = Duration::from_millis(600);

/// One in so many crashes prefers a log line. File operations are exact, and more often matter.
const LOG_EVERY: u64 = 4;

/// The counts of one kind of point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct PointCounts {
    /// Number of times that any node passed it.
    pub seen: u64,
    /// Number of faults that started at it.
    pub tried: u64,
    /// Number of those that interrupted a recovery, where the same point may be harmless.
    pub tried_in_recovery: u64,
}

impl PointCounts {
    pub(super) fn tried_when_healthy(&self) -> u64 {
        self.tried.saturating_sub(self.tried_in_recovery)
    }
}

/// The points of a run by name. A name is the event of a trigger that fires at that point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub struct CrashPointCounts(pub BTreeMap<String, PointCounts>);

pub(super) fn is_log_point(name: &str) -> bool {
    name.starts_with(LOG_PREFIX)
}

/// Returns true if the point is a rename or a delete, which destroy the old state.
fn is_destructive(name: &str) -> bool {
    matches!(name.split(' ').nth(1), Some("rename" | "delete"))
}

impl CrashPointCounts {
    /// Counts a log line, and returns false if there are too many kinds already.
    pub(super) fn count_log_line(&mut self, name: &str) -> bool {
        if self.0.len() >= LOG_KINDS_MAX && !self.0.contains_key(name) {
            return false;
        }
        self.0.entry(name.to_owned()).or_default().seen += 1;
        true
    }

    /// Returns the log lines or the file operations that are not armed once the cluster has been healthy for `waited`,
    /// or `None` if none is armed. Points that have not been seen yet are armed first. `elapsed` is the time over which
    /// the points were counted, and `earlier` has the points of earlier runs with their numbers of tries.
    pub(super) fn unarmed_points(
        &self,
        of_logs: bool,
        waited: Duration,
        elapsed: Duration,
        earlier: &BTreeMap<String, u64>,
    ) -> Option<BTreeSet<String>> {
        let own = self.0.values().map(PointCounts::tried_when_healthy);
        let crashes: u64 = own.chain(earlier.values().copied()).sum();
        let has_files = self.0.keys().any(|name| !is_log_point(name));
        let has_turn = of_logs == (crashes % LOG_EVERY == LOG_EVERY - 1 || !has_files);
        let class = self.0.iter().filter(|(name, _)| is_log_point(name) == of_logs);
        let waited = match has_turn {
            true => waited,
            false => waited.checked_sub(if of_logs { PATIENCE } else { OUT_OF_TURN })?,
        };
        let mut unarmed = BTreeSet::new();
        let mut delay = Duration::ZERO;
        let unseen = earlier
            .iter()
            .filter(|(name, tries)| **tries > 0 && is_log_point(name) == of_logs && !self.0.contains_key(*name));
        let class = class
            .map(|(name, point)| (name, *point))
            .chain(unseen.map(|(name, _)| (name, PointCounts::default())))
            .map(|(name, point)| (priority(name, &point, earlier), name, point.seen))
            .sorted()
            .collect_vec();
        for tier in class.chunk_by(|one, other| one.0 == other.0) {
            if waited < delay {
                unarmed.extend(tier.iter().map(|(_, name, _)| (*name).clone()));
            }
            let period = elapsed.div_f64(tier[0].2.max(1) as f64);
            let head_start = if period <= PERIOD_MAX {
                (period * 2).min(PATIENCE / 2)
            } else {
                Duration::ZERO
            };
            delay = (delay + head_start).min(PATIENCE.max(delay)) + HEAD_START_MIN;
        }
        Some(unarmed)
    }
}

/// Returns the order in which points are tried on a healthy cluster. Of those that are about equally rare, renames and
/// deletes come first.
fn priority(name: &str, point: &PointCounts, earlier: &BTreeMap<String, u64>) -> (u64, u32, bool) {
    (
        point.tried_when_healthy() + earlier.get(name).copied().unwrap_or(0),
        point.seen.max(1).ilog2(),
        !is_destructive(name),
    )
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(all: &[(&str, u64, u64, u64)]) -> CrashPointCounts {
        let point = |&(name, seen, tried, tried_in_recovery): &(&str, _, _, _)| {
            (
                name.to_owned(),
                PointCounts {
                    seen,
                    tried,
                    tried_in_recovery,
                },
            )
        };
        CrashPointCounts(all.iter().map(point).collect())
    }

    fn armed(points: &CrashPointCounts, waited: Duration) -> Vec<&str> {
        let unarmed =
            |name: &str| points.unarmed_points(is_log_point(name), waited, Duration::from_secs(20), &BTreeMap::new());
        let names = points.0.keys().map(String::as_str);
        names
            .filter(|name| unarmed(name).is_some_and(|unarmed| !unarmed.contains(*name)))
            .collect()
    }

    fn after(ms: u64) -> Duration {
        Duration::from_millis(ms)
    }

    #[test]
    fn rarest_untried_crash_point_is_armed_first() {
        let points = points(&[("frequent", 900, 0, 0), ("rare", 10, 0, 0), ("tried", 1, 1, 0)]);
        assert_eq!(armed(&points, after(900)), ["rare"]);
        assert_eq!(armed(&points, after(1_050)), ["frequent", "rare"]);
        assert_eq!(armed(&points, after(2_000)), ["frequent", "rare", "tried"]);
    }

    #[test]
    fn crash_points_tried_in_earlier_runs_are_armed_later() {
        let points = points(&[("frequent", 900, 0, 0), ("rare", 10, 0, 0)]);
        let earlier = ["rare", "unseen"].map(|name| (name.to_owned(), 1)).into();
        let unarmed = points.unarmed_points(false, Duration::ZERO, Duration::from_secs(20), &earlier);
        assert_eq!(unarmed, Some(earlier.into_keys().collect()));
    }

    #[test]
    fn very_rare_crash_point_does_not_delay_others() {
        let points = points(&[("frequent", 900, 0, 0), ("startup", 2, 0, 0)]);
        assert_eq!(armed(&points, after(100)), ["frequent", "startup"]);
    }

    #[test]
    fn rename_crash_point_wins_ties_even_if_tried_during_recovery() {
        let points = points(&[("after create a", 8, 0, 0), ("after rename a", 9, 1, 1)]);
        assert_eq!(armed(&points, after(500)), ["after rename a"]);
    }

    #[test]
    fn arming_alternates_between_log_and_file_crash_points() {
        let mut points = points(&[("file", 9, 0, 0), ("on log-kind a", 1, 0, 0), ("tried", 9, 1, 0)]);
        assert_eq!(armed(&points, after(0)), ["file"]);
        points.0.entry("tried".to_owned()).or_default().tried = LOG_EVERY - 1;
        assert_eq!(armed(&points, after(0)), ["on log-kind a"]);
        assert_eq!(armed(&points, OUT_OF_TURN), ["file", "on log-kind a"]);
    }
}
