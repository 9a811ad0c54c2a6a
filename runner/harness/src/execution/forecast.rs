//! Estimates how long a run takes.
//!
//! Most of what a run waits for is an election or a restart. The start of the cluster has both, on this machine and under its
//! present load, so its length is the unit of the estimate.

use std::time::Duration;

use crate::config::spec::RunSpec;

/// Each part has a fixed time, and a number of starts: the faults' waits for the store, the probes of the quorum or partial
/// partitions, and the rest, from the recovery to the report.
const WAITS: (Duration, u32) = (Duration::from_secs(1), 3);
const PROBES: (Duration, u32) = (Duration::from_secs(6), 5);
const REST: (Duration, u32) = (Duration::from_secs(3), 3);

/// The times of a run whose cluster has started.
pub(crate) struct Forecast {
    /// The time that adaptive timing may add to the faults.
    pub allowance: Duration,
    /// The time until the verdict.
    pub total: Duration,
}

impl Forecast {
    pub(crate) fn new(spec: &RunSpec, start: Duration) -> Self {
        let time = |(fixed, starts): (Duration, u32)| fixed + start * starts;

        // A walk may take twice as long, so that all of its moves fit.
        let is_drawn_walk = spec.has_walk() && spec.nemesis.walk_moves.is_empty();
        let walk = is_drawn_walk.then(|| spec.time_limit.saturating_sub(spec.walk_start()));
        let allowance = match spec.nemesis.adaptive_timing {
            Some(bounds) => time(WAITS)
                .saturating_add(walk.unwrap_or_default())
                .min(bounds.delay_max),
            None => Duration::ZERO,
        };

        let probes = u32::from(spec.config.quorum.is_some()) + u32::from(spec.config.partial_partitions);
        let after_faults = time(PROBES) * probes + time(REST);
        Self {
            allowance,
            total: spec.time_limit.saturating_add(allowance).saturating_add(after_faults),
        }
    }
}

/// Returns the line that announces a time, rounded as coarsely as an estimate deserves.
pub(crate) fn announcement(time: Duration) -> String {
    let rounded = match time.as_secs() {
        seconds @ ..20 => format!("{} s", seconds.max(1)),
        seconds @ ..300 => format!("{} s", (seconds + 2) / 5 * 5),
        seconds @ ..7_200 => format!("{} minutes", (seconds + 30) / 60),
        seconds => format!("{} hours", seconds.saturating_add(1_800) / 3_600),
    };
    format!("this takes about {rounded}")
}

#[cfg(test)]
mod tests {
    use super::*;
    use crate::fixtures::resolved;

    fn forecast(flags: &str, start: u64) -> (u64, u64) {
        let spec = resolved(&Vec::from_iter(flags.split(' ')), |_| {}).expect("valid flags");
        let Forecast { allowance, total } = Forecast::new(&spec, Duration::from_secs(start));
        (allowance.as_secs(), total.as_secs())
    }

    #[test]
    fn slow_start_lengthens_only_what_waits_for_the_store() {
        let fixed = "--nemesis=kill --time-limit=60s";
        assert_eq!([0, 10].map(|start| forecast(fixed, start)), [(0, 63), (0, 93)]);

        let walk = "--nemesis=majority-walk --time-limit=60s --fault-timing=adaptive";
        assert_eq!([0, 10].map(|start| forecast(walk, start)), [(61, 124), (91, 184)]);
    }

    #[test]
    fn rounding_stays_within_a_tenth() {
        let lines = [7, 22, 149, 329].map(|seconds| announcement(Duration::from_secs(seconds)));
        let times = ["7 s", "20 s", "150 s", "5 minutes"];
        assert_eq!(lines, times.map(|time| format!("this takes about {time}")));
    }
}
