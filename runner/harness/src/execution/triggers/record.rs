//! The file `triggers.json`, and the properties of the report that summarize it.

use std::path::Path;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::{NodeId, Record, Report};
use tribunal_reports::plural;
use tribunal_world_process::disk::ClusterNames;

use super::points::{CrashPointCounts, is_log_point};
use crate::config::nemesis::trigger::TOUR;
use crate::verdict::Assessed;
use crate::verdict::{Assessment, BuiltInProperty};

/// The name of the file in the run directory.
pub const FILE: &str = "triggers.json";

/// Number of untried points that the report names.
const NAMED_MAX: usize = 5;

/// What the triggers of a run did.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub struct TriggerRecord {
    pub triggers: Vec<TriggerCount>,
    /// The triggered faults, in order.
    pub firings: Vec<FiringRecord>,
    /// True if file operations could be seen.
    pub sees_files: bool,
    pub points: CrashPointCounts,
    /// The random parts of file names that the search has learned so far.
    #[serde(default, skip_serializing_if = "ClusterNames::is_empty")]
    pub cluster_names: ClusterNames,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct TriggerCount {
    pub trigger: String,
    /// Number of faults that it started.
    pub fired: u64,
    /// Number of events that started no fault, because another fault was in the way.
    pub skipped: u64,
}

impl TriggerCount {
    pub(super) fn new(trigger: impl ToString) -> Self {
        Self {
            trigger: trigger.to_string(),
            fired: 0,
            skipped: 0,
        }
    }
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub struct FiringRecord {
    pub time_ns: u64,
    pub node: NodeId,
    /// A description of the event.
    pub event: String,
    /// A trigger that does the same again; `None` for a step of a sequence.
    pub trigger: Option<String>,
    /// True if it interrupted the recovery from the fault before it.
    #[serde(default)]
    pub in_recovery: bool,
}

impl Record for TriggerRecord {
    const FORMAT: &'static str = "tribunal-triggers";
    const VERSION: u32 = 1;
}

/// Returns the properties of the triggers of the run in `dir`; none if it had no triggers.
pub(crate) fn properties(dir: &Path) -> Vec<Assessed> {
    let Ok(record) = TriggerRecord::load_within(dir, FILE) else {
        return Vec::new();
    };
    let has_points = record
        .triggers
        .iter()
        .any(|count| count.trigger.ends_with(" at crash-points"));
    let fired = (!record.triggers.is_empty()).then(|| record.triggers_fired_property());
    fired
        .into_iter()
        .chain(has_points.then(|| record.crash_points_property()))
        .collect()
}

impl TriggerRecord {
    /// Returns the kinds of file operation, each with whether a fault started at it.
    pub fn file_points(&self) -> impl Iterator<Item = (&String, bool)> {
        let files = self.points.0.iter().filter(|(name, _)| !is_log_point(name));
        files.map(|(name, point)| (name, point.tried > 0))
    }

    /// Returns triggers that repeat the faults up to the first violation in `report`: those of the last scenario, and
    /// all of them.
    pub fn reproducing_triggers(&self, report: &Report) -> [Vec<&str>; 2] {
        let found_ns = report.findings.first().map_or(u64::MAX, |finding| finding.time_ns);
        let earlier = self.firings.iter().filter(|firing| firing.time_ns <= found_ns);
        let earlier = earlier.collect_vec();
        let last_scenario = earlier.iter().rposition(|firing| !firing.in_recovery).unwrap_or(0);
        let texts = |first: usize| earlier[first..].iter().filter_map(|firing| firing.trigger.as_deref());

        // The tour leaves no firings, since it follows from the seed.
        let tour = self.triggers.iter().any(|count| count.trigger == TOUR).then_some(TOUR);
        [
            texts(last_scenario).chain(tour).collect(),
            texts(0).unique().chain(tour).collect(),
        ]
    }

    /// Every trigger was requested, so each must fire.
    fn triggers_fired_property(&self) -> Assessed {
        let (fired, idle): (Vec<_>, Vec<_>) = self.triggers.iter().partition(|count| count.fired > 0);
        let fewest = self.triggers.iter().map(|count| count.fired).min().unwrap_or(0);
        let idle = idle.iter().map(|count| match count.skipped {
            _ if count.trigger == TOUR => {
                "no step of the tour had an effect; raise --time-limit, or see the reasons in tribunal.log".to_owned()
            }
            0 => format!("not tried: `{}` never fired", count.trigger),
            _ => format!(
                "not tried: `{}` was skipped, because another fault was in the way each time",
                count.trigger
            ),
        });
        let fired = fired
            .iter()
            .map(|count| format!("`{}` fired {}", count.trigger, plural(count.fired, "time")));
        BuiltInProperty::Triggers.property(
            Assessment::from_observation_count(fewest, idle.chain(fired).join("; "))
                .with_remedy("check the trigger, or raise --time-limit")
                .fail_if_untested(),
        )
    }

    /// A search must try half of the file operations that it saw. It cannot try all: some occur only at the first
    /// start, and there is no end to the kinds of log lines.
    fn crash_points_property(&self) -> Assessed {
        let share = |of_logs: bool| {
            let class = self.points.0.iter().filter(|(name, _)| is_log_point(name) == of_logs);
            let tried = class.clone().filter(|(_, point)| point.tried > 0);
            format!("{} of {}", tried.count(), class.count())
        };
        let mut detail = match self.sees_files {
            true => format!(
                "tried {} kinds of file operation and {} kinds of log line",
                share(false),
                share(true)
            ),
            false => format!(
                "tried {} kinds of log line; file operations need /dev/fuse and were not seen",
                share(true)
            ),
        };
        let untried = self.points.0.iter().filter(|(_, point)| point.tried == 0);
        let untried = untried
            .sorted_by_key(|(name, point)| (is_log_point(name), point.seen))
            .collect_vec();
        if !untried.is_empty() {
            let named = untried
                .iter()
                .take(NAMED_MAX)
                .map(|(name, _)| format!("`{name:.60}`"))
                .join(", ");
            detail += &format!("; not tried: {named}");
        }
        if untried.len() > NAMED_MAX {
            detail += &format!(" and {} more in {FILE}", untried.len() - NAMED_MAX);
        }
        let has_files = self.points.0.keys().any(|name| !is_log_point(name));
        let decisive = self.points.0.iter().filter(|(name, _)| is_log_point(name) != has_files);
        let tried = decisive.clone().filter(|(_, point)| point.tried > 0).count();
        let assessment = if !self.sees_files {
            Assessment::untested(detail)
        } else if tried == 0 || tried * 2 < decisive.count() {
            Assessment::untested(detail).with_remedy("raise --time-limit")
        } else {
            Assessment::from_observation_count(tried, detail)
        };
        BuiltInProperty::CrashPoints.property(assessment.fail_if_untested())
    }
}

#[cfg(test)]
mod tests {
    use tribunal_history::Outcome;

    use super::super::points::PointCounts;
    use super::*;
    use crate::config::nemesis::trigger::LOG_PREFIX;

    #[test]
    fn crash_point_coverage_requires_half_of_file_operations() {
        let verdict = |tried_files: u64, sees_files| {
            let point = |tried| PointCounts {
                seen: 1,
                tried,
                tried_in_recovery: 0,
            };
            let files = (0..12).map(|index| (format!("after write {index}"), point(u64::from(index < tried_files))));
            let logs = (0..50).map(|index| (format!("{LOG_PREFIX}{index}"), point(0)));
            let record = TriggerRecord {
                sees_files,
                points: CrashPointCounts(files.chain(logs).collect()),
                ..TriggerRecord::default()
            };
            record.crash_points_property().verdict()
        };
        assert_eq!(
            [2, 5, 6].map(|tried| verdict(tried, true)),
            [Outcome::Fail, Outcome::Fail, Outcome::Pass]
        );
        assert_eq!(verdict(12, false), Outcome::Fail);
    }

    #[test]
    fn every_trigger_must_fire() {
        BuiltInProperty::Triggers.assert_expected_outcomes([[2, 1], [2, 0]].map(|counts| {
            let count = |fired| TriggerCount {
                trigger: "kill on restart".to_owned(),
                fired,
                skipped: 0,
            };
            let record = TriggerRecord {
                triggers: counts.map(count).into(),
                ..TriggerRecord::default()
            };
            record.triggers_fired_property()
        }));
    }
}
