//! The file `triggers.json`, and the properties of the report that summarize it.

use std::path::Path;

use itertools::Itertools as _;
use serde::{Deserialize, Serialize};
use tribunal_history::{NodeId, Outcome, Property, Record, Schedule};
use tribunal_reports::plural;

use super::points::{CrashPointCounts, is_log};
use crate::verdict::coverage;

/// The name of the file in the run directory.
pub(crate) const FILE: &str = "triggers.json";

/// Number of untried points that the report names.
const NAMED_MAX: usize = 5;

/// What the triggers of a run did.
#[derive(Clone, Debug, Default, Serialize, Deserialize)]
pub(crate) struct TriggerRecord {
    pub triggers: Vec<TriggerCount>,
    /// The triggered faults, in order.
    pub firings: Vec<FiringRecord>,
    /// True if file operations could be seen.
    pub sees_files: bool,
    pub points: CrashPointCounts,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct TriggerCount {
    pub trigger: String,
    /// Number of faults that it started.
    pub fired: u64,
    /// Number of events that started no fault, because another fault was in the way.
    pub skipped: u64,
}

#[derive(Clone, Debug, Serialize, Deserialize)]
pub(crate) struct FiringRecord {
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
pub(crate) fn properties(dir: &Path, schedule: &Schedule) -> Vec<Property> {
    let Ok(record) = TriggerRecord::load_within(dir, FILE) else {
        return Vec::new();
    };
    let has_points = record
        .triggers
        .iter()
        .any(|count| count.trigger.ends_with(" at crash-points"));
    let fired = (!record.triggers.is_empty()).then(|| record.fired(!schedule.steps.is_empty()));
    fired
        .into_iter()
        .chain(has_points.then(|| record.crash_points()))
        .collect()
}

impl TriggerRecord {
    /// A trigger that never fired is not exercised. If the run had no fault at all for that reason, it tested nothing.
    fn fired(&self, has_other_faults: bool) -> Property {
        let (fired, idle): (Vec<_>, Vec<_>) = self.triggers.iter().partition(|count| count.fired > 0);
        let verdict = match (idle.is_empty(), fired.is_empty() && !has_other_faults) {
            (true, _) => Outcome::Pass,
            (false, false) => Outcome::Vacuous,
            (false, true) => Outcome::Fail,
        };
        let idle = idle.iter().map(|count| match count.skipped {
            0 => format!("not tried: `{}` never fired", count.trigger),
            _ => format!(
                "not tried: `{}` was skipped, because another fault was in the way each time",
                count.trigger
            ),
        });
        let fired = fired
            .iter()
            .map(|count| format!("`{}` fired {}", count.trigger, plural(count.fired, "time")));
        coverage("triggers", "Triggers fired", verdict, idle.chain(fired).join("; "))
    }

    fn crash_points(&self) -> Property {
        let share = |of_logs: bool| {
            let class = self.points.0.iter().filter(|(name, _)| is_log(name) == of_logs);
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
            .sorted_by_key(|(name, point)| (is_log(name), point.seen))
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
        let verdict = if untried.len() < self.points.0.len() {
            Outcome::Pass
        } else {
            Outcome::Vacuous
        };
        coverage("crash-points", "Crash points tried", verdict, detail)
    }
}
