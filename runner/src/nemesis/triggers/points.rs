//! Crash points: the kinds of file operations and log lines that a run has seen, and the order in which they are tried.
//!
//! Nothing can make a node reach a point, so the order is a matter of patience. Once the cluster has recovered from a
//! crash, the rarest untried points are armed first. The longer none of them occurs, the more points are armed.

use std::collections::{BTreeMap, BTreeSet};
use std::time::Duration;

use serde::{Deserialize, Serialize};

/// The beginning of the name of a point that is a log line.
pub(super) const LOG_PREFIX: &str = "on log-kind ";

/// Number of kinds of log lines that are counted.
const LOG_KINDS_MAX: usize = 2_000;

/// Time over which points of equal priority are armed, from the rarest to the most frequent.
const SPREAD: Duration = Duration::from_millis(300);

/// Time for which untried points are awaited before others are tried again.
const PATIENCE: Duration = Duration::from_secs(2);

/// One in so many crashes prefers a log line. File operations are exact, and more often matter.
const LOG_EVERY: u64 = 4;

/// The counts of one kind of point.
#[derive(Clone, Copy, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Point {
    /// Number of times that any node passed it.
    pub seen: u64,
    /// Number of faults that started at it.
    pub tried: u64,
}

/// The points of a run by name. A name is the event of a trigger that fires at that point.
#[derive(Clone, Debug, Default, PartialEq, Eq, Serialize, Deserialize)]
pub(crate) struct Points(pub BTreeMap<String, Point>);

/// The state of the cluster, which decides what is armed.
#[derive(Clone, Copy, Debug)]
pub(super) enum Moment {
    /// Nodes are restarting. Only untried points that were seen at most this often are armed.
    Recovery { rare: u64 },
    /// The cluster has been healthy for this long.
    Healthy(Duration),
}

/// The armed points of one class.
#[derive(Clone, Debug, PartialEq, Eq)]
pub(super) struct Armed {
    /// All other points are armed, including those that have not been seen yet.
    pub except: BTreeSet<String>,
}

pub(super) fn is_log(name: &str) -> bool {
    name.starts_with(LOG_PREFIX)
}

impl Points {
    /// Counts a log line, and returns false if there are too many kinds already.
    pub(super) fn see_line(&mut self, name: &str) -> bool {
        if self.0.len() >= LOG_KINDS_MAX && !self.0.contains_key(name) {
            return false;
        }
        self.0.entry(name.to_owned()).or_default().seen += 1;
        true
    }

    /// Returns the armed log lines or file operations, or `None` if none is armed.
    pub(super) fn armed(&self, of_logs: bool, moment: Moment) -> Option<Armed> {
        let crashes: u64 = self.0.values().map(|point| point.tried).sum();
        let has_files = self.0.keys().any(|name| !is_log(name));
        let has_turn = of_logs == (crashes % LOG_EVERY == LOG_EVERY - 1 || !has_files);
        let mut class: Vec<_> = self.0.iter().filter(|(name, _)| is_log(name) == of_logs).collect();
        class.sort_by_key(|(_, point)| (point.tried, point.seen));
        let untried = class.partition_point(|(_, point)| point.tried == 0);
        let awaits_files = self.0.iter().any(|(name, point)| !is_log(name) && point.tried == 0);
        let offset = match (has_turn, of_logs && awaits_files) {
            (true, _) => Duration::ZERO,
            (false, true) => PATIENCE,
            (false, false) => SPREAD * 2,
        };
        let is_armed = |rank: usize, point: &Point| match moment {
            Moment::Recovery { rare } => point.tried == 0 && point.seen <= rare,
            Moment::Healthy(waited) => {
                let (begin, rank, of) = match rank.checked_sub(untried) {
                    None => (Duration::ZERO, rank, untried),
                    Some(rank) if untried > 0 || awaits_files => (PATIENCE, rank, class.len() - untried),
                    Some(rank) => (Duration::ZERO, rank, class.len()),
                };
                waited >= offset + begin + SPREAD.mul_f64(rank as f64 / of as f64)
            }
        };
        let is_open = match moment {
            Moment::Recovery { .. } => has_turn,
            Moment::Healthy(waited) => waited >= offset,
        };
        let others = class
            .iter()
            .enumerate()
            .filter(|(rank, (_, point))| !is_armed(*rank, point));
        is_open.then(|| Armed {
            except: others.map(|(_, (name, _))| (*name).clone()).collect(),
        })
    }
}

#[cfg(test)]
mod tests {
    use super::*;

    fn points(all: &[(&str, u64, u64)]) -> Points {
        let point = |&(name, seen, tried): &(&str, u64, u64)| (name.to_owned(), Point { seen, tried });
        Points(all.iter().map(point).collect())
    }

    fn armed(points: &Points, moment: Moment) -> Vec<&str> {
        let is_armed = |name: &&str| {
            points
                .armed(is_log(name), moment)
                .is_some_and(|armed| !armed.except.contains(*name))
        };
        points.0.keys().map(String::as_str).filter(is_armed).collect()
    }

    #[test]
    fn untried_points_come_first_and_the_rarest_of_them_at_once() {
        let points = points(&[("frequent", 900, 0), ("rare", 2, 0), ("tried", 1, 1)]);
        assert_eq!(armed(&points, Moment::Recovery { rare: 3 }), ["rare"]);
        assert_eq!(armed(&points, Moment::Healthy(Duration::ZERO)), ["rare"]);
        assert_eq!(armed(&points, Moment::Healthy(SPREAD)), ["frequent", "rare"]);
        assert_eq!(armed(&points, Moment::Healthy(PATIENCE)), ["frequent", "rare", "tried"]);
    }

    #[test]
    fn log_lines_and_file_operations_take_turns() {
        let at_once = Moment::Healthy(Duration::ZERO);
        let mut points = points(&[("file", 9, 0), ("on log-kind a", 1, 0), ("tried", 9, 1)]);
        assert_eq!(armed(&points, at_once), ["file"]);
        points.0.entry("tried".to_owned()).or_default().tried = LOG_EVERY - 1;
        assert_eq!(armed(&points, at_once), ["on log-kind a"]);
        assert_eq!(armed(&points, Moment::Healthy(SPREAD * 2)), ["file", "on log-kind a"]);
    }
}
