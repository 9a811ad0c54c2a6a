//! Decides whether the faults of a run adapt to the store, and how long they may wait for it.

use std::time::Duration;

use super::{DEFAULT_LIVENESS_BOUND, Feature};
use crate::config::capabilities::Leadership;
use crate::config::settings::values::FaultTiming;
use crate::config::spec::{RunSpec, TimingBounds};

/// The wait for a failover, unless the system needs longer to recover. It covers a leader lease of 30 s, as Patroni has.
const FAILOVER_WITHIN: Duration = Duration::from_secs(45);

/// The name of the flag.
const FLAG: &str = "fault-timing";

/// Chooses the timing of a run whose faults and triggers are resolved, and records it.
pub(super) fn resolve(spec: &mut RunSpec) -> anyhow::Result<()> {
    let config = &spec.config;
    let leadership = spec.system.leadership;
    let available = spec.available(Feature::AdaptiveTiming);
    // A sequence keeps its times, unless the flag says otherwise.
    let can_adapt = available.is_ok() && spec.nemesis.sequence.is_none();
    if config.fault_timing == Some(FaultTiming::Adaptive) {
        available?;
    }

    // The schedule already outlasts the elections of a store whose timeout Tribunal sets.
    let needs_it = can_adapt && matches!(leadership, Leadership::Named | Leadership::Unknown);
    let has_times = config.time_limit.is_some() || config.nemesis_interval.is_some();
    let is_adaptive = config
        .fault_timing
        .map_or(needs_it && !has_times, |it| it == FaultTiming::Adaptive);

    // `run.json` always has a time limit. The command that repeats the run has one unless it is the default.
    let record = &mut spec.record;
    // A limit on outages sets the interval.
    let shows_times =
        ["time-limit", "nemesis-interval", "max-outage"].map(|flag| record.changed_flags.contains_key(flag));
    record.changed_flags.remove(FLAG);
    if is_adaptive != (needs_it && !shows_times.contains(&true)) {
        record.set_flag(FLAG, if is_adaptive { "adaptive" } else { "fixed" });
    } else if is_adaptive {
        record.flags.insert(FLAG.to_owned(), "adaptive".to_owned());
    }

    let recovery = spec.checks.liveness_bound;
    let failover = match leadership {
        // Many systems without a `leader` command cannot fail over, and waiting for that would only cost time.
        Leadership::Unknown => Some(recovery).filter(|recovery| *recovery > DEFAULT_LIVENESS_BOUND),
        _ => Some(recovery.max(FAILOVER_WITHIN)),
    };
    let failover = failover.filter(|_| spec.cluster.nodes > 1);
    let is_users_choice = spec.config.fault_timing.is_some() && !spec.config.is_part_of_search;
    let spare_time = spec.config.spare_time.filter(|_| !is_users_choice);
    spec.nemesis.adaptive_timing = is_adaptive.then_some(TimingBounds {
        recovery,
        failover,
        delay_max: spare_time.unwrap_or(Duration::MAX),
    });
    Ok(())
}
